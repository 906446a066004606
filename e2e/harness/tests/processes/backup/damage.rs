//! Damaged backups are detected and replaced. Nothing of them is served.

use std::fs::{self, OpenOptions};

use anyhow::{Context as _, ensure};
use e2e::files::flip_in_the_middle;
use e2e::{Cluster, Scenario, TIMEOUT, until};
use proto::v1::problem::Kind;
use proto::v1::{BackupSource, ListBackupsRequest, VerifyBackupRequest};
use trilith_client::{Admin, Error};

use super::{BackupStore, admin, back_up, backup_ids, create_tables, describe, fill, id_of, run, run_all};

/// Each table is damaged in another way, except for the last one.
const TABLES: [&str; 4] = ["changed", "truncated", "missing", "whole"];

#[tokio::test(flavor = "multi_thread")]
async fn damaged_backups_are_not_restored() -> anyhow::Result<()> {
    let scenario = Scenario::start("backup-damage")?;
    let store = BackupStore::start().await?;
    let cluster = store.cluster(0).await?;
    let client = cluster.client()?;
    let admin = admin(&cluster)?;
    create_tables(&cluster, &TABLES.map(|name| (name, 64))).await?;
    let backup = id_of(&back_up(&admin).await?);
    ensure!(damages(&admin, &backup).await?.is_empty(), "a new backup is damaged");

    let map = admin.map().await?;
    for name in TABLES {
        let table = map.tables.iter().find(|table| table.name == name).context("there is no such table")?;
        let folder = format!("/data/{backup}/{}/", table.table);
        let files = store.data_files(&backup)?;
        let file = files.iter().find(|file| file.to_string_lossy().contains(&folder));
        let file = file.with_context(|| format!("{name} has no file"))?;
        match name {
            "changed" => {
                flip_in_the_middle(file)?;
            }
            "truncated" => {
                let half = fs::metadata(file)?.len() / 2;
                OpenOptions::new().write(true).open(file)?.set_len(half)?;
            }
            "missing" => fs::remove_file(file)?,
            _ => {}
        }
    }
    for name in ["changed", "truncated", "missing"] {
        let failed = run(&cluster, &format!("restore {name} --as {name}-copy --backup {backup}")).await?;
        failed.failed_with(1, &format!("/data/{backup}/"))?;
        let read = client.table(&format!("{name}-copy")).get("key-00000").await;
        ensure!(matches!(read, Err(Error::UnknownTable(_))), "{name} is visible: {read:?}");
    }
    run_all(&cluster, &[&format!("restore whole --as whole-copy --backup {backup}")]).await?;
    scenario.log("only the undamaged table can be restored");

    let found = damages(&admin, &backup).await?;
    ensure!(found.len() == 3, "{found:?}");
    for (name, damage) in TABLES.iter().zip(&found) {
        ensure!(damage.contains(&format!("table {name}, buckets 0 to 63")), "{damage}");
    }
    run(&cluster, &format!("backup verify {backup}")).await?.exited_with(1)?;
    await_replacement(&cluster, &backup).await?;
    // This also replaces the table whose restore has failed.
    let restored = run_all(&cluster, &["backup verify", "restore changed --as changed-copy"]).await?;
    ensure!(restored.contains("64 items"), "{restored}");

    run_all(&cluster, &[&format!("backup delete {backup}")]).await?;
    run(&cluster, "backup delete nonsense").await?.failed_with(3, "no backup")?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn retention_leaves_an_intact_backup_also_if_the_damage_is_unknown() -> anyhow::Result<()> {
    let store = BackupStore::start().await?;
    let cluster = Cluster::form(store.node_options()).await?;
    let admin = admin(&cluster)?;
    let set_store = format!("backup store {}", store.url());
    let create = "table create orders --partitions 1 --replicas 1";
    run_all(&cluster, &["config set backup_keep last=2", &set_store, create, "backup now"]).await?;
    fill(&cluster.client()?.table("orders").with_deadline(TIMEOUT), 4).await?;
    flip_in_the_middle(&store.data_files(&id_of(&back_up(&admin).await?))?[0])?;
    run_all(&cluster, &["backup now", "backup verify", "restore orders --as copy"]).await?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_changes_fail_a_restore_test_and_affect_no_later_time() -> anyhow::Result<()> {
    let store = BackupStore::start().await?;
    let cluster = store.node_with_orders().await?;
    let backup = backup_ids(&admin(&cluster)?).await?.remove(0);
    run_all(&cluster, &["put -t orders late 1", "backup mark lost"]).await?;
    store.files("changes")?.iter().try_for_each(fs::remove_file)?;
    run(&cluster, &format!("backup test {backup}")).await?.failed_with(1, "/changes/")?;
    await_replacement(&cluster, &backup).await?;
    run(&cluster, "restore orders --as copy --to lost").await?.failed_with(1, "the nearest times are")?;

    flip_in_the_middle(&store.files("increments")?[0])?;
    let delete = format!("backup delete {backup}");
    run_all(&cluster, &["backup mark later", "backup list", "backup verify", &delete]).await?;
    run_all(&cluster, &["restore orders --as copy --to later", "get -t copy late"]).await?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_cluster_notices_the_loss_of_its_last_increments_at_once() -> anyhow::Result<()> {
    let store = BackupStore::start().await?;
    let cluster = store.node_with_orders().await?;
    let earlier = store.files("increments")?;
    run_all(&cluster, &["put -t orders late 1", "table drop orders --yes"]).await?;
    store.files("increments")?.iter().filter(|file| !earlier.contains(file)).try_for_each(fs::remove_file)?;
    run(&cluster, "restore orders").await?.failed_with(1, "/increments/")?;
    cluster.finish()
}

/// Waits until a new backup has replaced a damaged one by itself. The list and the status still show the damage.
async fn await_replacement(cluster: &Cluster, damaged: &str) -> anyhow::Result<()> {
    until("the damaged backup is replaced", async || {
        let problems = cluster.status_of(0).await?.problems;
        ensure!(problems.iter().any(|problem| problem.kind() == Kind::OldBackupDamaged), "{problems:?}");
        Ok(())
    })
    .await?;
    let backups = admin(cluster)?.list_backups(ListBackupsRequest::default()).await?.backups;
    ensure!(id_of(&backups[0]).ends_with("-auto") && backups[0].damage.is_empty(), "{backups:?}");
    ensure!(!describe(&admin(cluster)?, damaged).await?.damage.is_empty(), "the damage is not listed");
    Ok(())
}

/// Verifies a backup.
async fn damages(admin: &Admin, backup: &str) -> anyhow::Result<Vec<String>> {
    let source = Some(BackupSource { backup: backup.to_owned(), ..BackupSource::default() });
    let mut request = VerifyBackupRequest { source, after_files: 0 };
    let mut damages = Vec::new();
    loop {
        let response = admin.verify_backup(request).await?;
        damages.extend(response.damages);
        if response.files == response.total_files {
            return Ok(damages);
        }
        request = VerifyBackupRequest { source: response.source, after_files: response.files };
    }
}
