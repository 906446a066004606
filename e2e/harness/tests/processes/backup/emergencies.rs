//! The emergency commands of `docs/operating/backup.md`, as they are written there.

use anyhow::{Context as _, ensure};
use e2e::commands::CommandResult;
use e2e::{Cluster, until};
use k8s_openapi::jiff::Timestamp;

use super::store::CREATE_ORDERS;
use super::{BackupStore, admin, backup_ids, run, run_all};

const DOCUMENT: &str = include_str!("../../../../../docs/operating/backup.md");

#[tokio::test(flavor = "multi_thread")]
async fn a_dropped_table_returns_with_its_last_write() -> anyhow::Result<()> {
    let store = BackupStore::start().await?;
    let cluster = store.node_with_orders().await?;
    let restore = command_for("A table was dropped.")?;
    for items in [2, 3] {
        run_all(&cluster, &[&format!("put -t orders late-{items} 1"), "table drop orders --yes"]).await?;
        let restored = shell(&cluster, restore).await?.success()?;
        run_all(
            &cluster,
            &[&format!("get -t orders late-{items}"), &format!("backup mark m{items}"), "backup now"],
        )
        .await?;
        ensure!(restored.contains(&format!("{items} items as of 20")), "{restored}");
    }
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_continue_a_backup_that_follows_the_start_of_continuous_backup_at_once() -> anyhow::Result<()>
{
    let store = BackupStore::start().await?;
    let cluster = store.node_with_orders().await?;
    run_all(
        &cluster,
        &["table create t", "put -t t early 1", "table alter t --history-backup", "backup now"],
    )
    .await?;
    run_all(&cluster, &["put -t t late 1", "table drop t --yes", "restore t", "get -t t late"]).await?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_mark_survives_the_automatic_backups_after_a_restore() -> anyhow::Result<()> {
    let store = BackupStore::start().await?;
    let cluster = Cluster::form(store.node_options()).await?;
    run_all(&cluster, &["config set backup_keep daily=7", CREATE_ORDERS, "put -t orders key 1"]).await?;
    run_all(&cluster, &[&format!("backup store {}", store.url())]).await?;
    until("the node uses the store", async || run_all(&cluster, &["backup mark good"]).await).await?;
    run_all(&cluster, &["table drop orders --yes", "restore orders", "backup mark later", "backup now"])
        .await?;
    run_all(&cluster, &["restore orders --as copy --to good", "get -t copy key"]).await?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_table_of_the_same_name_does_not_hide_the_data() -> anyhow::Result<()> {
    let store = BackupStore::start().await?;
    let cluster = store.node_with_orders().await?;
    let drop = "table drop orders --yes";
    run_all(&cluster, &["put -t orders late 1", drop, CREATE_ORDERS, "backup now", drop]).await?;
    let ambiguous = shell(&cluster, command_for("A table was dropped.")?).await?;
    ambiguous.failed_with(1, "items: 0")?;
    let earlier = ambiguous.stderr.split('`').nth(3).context("there is no second choice")?;
    run_all(&cluster, &[&format!("restore orders {earlier}"), "get -t orders late"]).await?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn wrong_data_is_repaired_from_a_backup_or_a_time() -> anyhow::Result<()> {
    let store = BackupStore::start().await?;
    let cluster = store.node_with_orders().await?;
    run_all(&cluster, &["put -t orders customer-7/a backup", "backup now"]).await?;
    let backup = backup_ids(&admin(&cluster)?).await?.remove(0);
    run_all(&cluster, &["put -t orders customer-7/a time", "backup mark before"]).await?;
    let time = Timestamp::now().to_string();
    run_all(&cluster, &["backup mark between", "put -t orders customer-7/a wrong", "backup mark after"])
        .await?;
    for (emergency, expected) in [("A table has wrong data.", "backup\n"), ("The same, with", "time\n")] {
        let restore = command_for(emergency)?.replace("ID", &backup).replace("2026-12-21T11:59:00Z", &time);
        for command in [restore.as_str()].into_iter().chain(commands_in("### Repair a table")) {
            shell(&cluster, command).await?.success()?;
        }
        let value = run_all(&cluster, &["get -t orders customer-7/a"]).await?;
        ensure!(value == expected, "{emergency} The value is {value:?}");
    }
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_cluster_returns_with_its_last_saved_changes() -> anyhow::Result<()> {
    let store = BackupStore::start().await?;
    let lost = store.node_with_orders().await?;
    run_all(&lost, &[&CREATE_ORDERS.replace("orders", "tmp"), "backup now", "table drop tmp --yes"]).await?;
    run_all(&lost, &["put -t orders late 1", "user create ann --role reader", "backup mark m"]).await?;
    lost.finish()?;
    let emergency = command_for("The cluster is lost.")?.replace("URL", &format!("'{}'", store.url()));
    for options in ["", " --to m"] {
        let cluster = Cluster::start_nodes(store.node_options()).await?;
        let restored = shell(&cluster, &(emergency.replace("NODE", &cluster.endpoint(0)?) + options))
            .await?
            .success()?;
        ensure!(run_all(&cluster, &["get -t orders late", "user list"]).await?.contains("ann"));
        ensure!(
            restored.contains("orders: 2 items as of") && restored.contains("tmp was left out"),
            "{restored}"
        );
        cluster.finish()?;
    }

    let cluster = Cluster::start_nodes(store.cluster_options()).await?;
    for command in commands_in("## Restore a cluster") {
        let mut command = command.replace("s3://company/backups?region=eu-central-1", &store.url());
        for node in 0..cluster.node_count() {
            command = command.replace(&format!("10.0.0.{}:7400", node + 1), &cluster.endpoint(node)?);
        }
        shell(&cluster, &command).await?.success()?;
    }
    run_all(&cluster, &["get -t orders late", &format!("backup store {}", store.url())]).await?;
    until("the first backup starts by itself", async || run_all(&cluster, &["backup verify"]).await).await?;
    cluster.finish()?;

    let cluster = Cluster::start_nodes(store.node_options()).await?;
    let ambiguous = shell(&cluster, &emergency.replace("NODE", &cluster.endpoint(0)?)).await?;
    ambiguous.failed_with(1, "(no name, saved until 20")?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_backups_of_another_cluster_are_used_only_on_request() -> anyhow::Result<()> {
    let store = BackupStore::start().await?;
    store.node_with_orders().await?.finish()?;
    let cluster = Cluster::form(store.node_options()).await?;
    run_all(&cluster, &[&format!("backup store {}", store.url())]).await?;
    ensure!(backup_ids(&admin(&cluster)?).await?.is_empty(), "the backups of the other cluster are listed");
    for command in ["backup verify", "backup test", "restore orders"] {
        run(&cluster, command).await?.failed_with(3, "has no backup")?;
        let requested = run(&cluster, &format!("{command} --store {}", store.url())).await?;
        ensure!(
            requested.status == Some(0) && requested.stderr.contains("backups of cluster"),
            "{requested:?}"
        );
    }
    cluster.finish()
}

/// The command in a row of the first table.
fn command_for(emergency: &str) -> anyhow::Result<&'static str> {
    let row = DOCUMENT.lines().find(|line| line.starts_with(&format!("| {emergency}")));
    row.and_then(|row| row.split('`').nth(1)).with_context(|| format!("no command for {emergency:?}"))
}

/// The first block of commands after a heading.
fn commands_in(heading: &str) -> impl Iterator<Item = &str> {
    let lines = DOCUMENT.lines().skip_while(move |line| *line != heading);
    lines.skip_while(|line| !line.starts_with("    ")).map_while(|line| line.strip_prefix("    "))
}

async fn shell(cluster: &Cluster, line: &str) -> anyhow::Result<CommandResult> {
    e2e::commands::shell(&cluster.endpoints(), line).await
}
