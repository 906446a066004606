//! A lost cluster is restored into a new one, with its tables, settings and users.

use anyhow::ensure;
use e2e::commands::trilith;
use e2e::{Cluster, Scenario, TIMEOUT, until};

use super::{BackupStore, admin, back_up, contents, fill};

#[tokio::test(flavor = "multi_thread")]
async fn a_new_cluster_gets_everything_from_a_backup() -> anyhow::Result<()> {
    let scenario = Scenario::start("backup-cluster")?;
    let store = BackupStore::start().await?;
    let lost = store.cluster(4).await?;
    let endpoints = lost.endpoints();
    lost.create_table("orders", 2).await?;
    let mut expected = Vec::new();
    for name in ["default", "orders"] {
        let table = lost.client()?.table(name).with_deadline(TIMEOUT);
        fill(&table, 50).await?;
        expected.push((name, contents(&table).await?));
    }
    trilith(&endpoints, &["config", "set", "slow_operation", "123ms"]).await?.exited_with(0)?;
    trilith(&endpoints, &["user", "create", "ann", "--role", "reader"]).await?.exited_with(0)?;
    back_up(&admin(&lost)?).await?;
    lost.finish()?;

    let mut cluster = Cluster::start_nodes(store.cluster_options()).await?;
    let first = cluster.endpoint(0)?;
    let url = store.url();
    let (missing, status, reason) = match store {
        BackupStore::Folder(_) => (format!("{url}/missing"), 1, "/missing: No such file"),
        BackupStore::S3(_) => (url.replace('?', "/missing?"), 3, "the backup store has no backup"),
    };
    trilith(&first, &["cluster", "init", "--restore", &missing]).await?.failed_with(status, reason)?;
    scenario.log("a restore from a wrong URL fails, and can be repeated with the right one");
    let init = ["cluster", "init", "--restore", &url];
    // The tables need three replicas, so the restore waits for the other nodes.
    let join = async {
        until("the restore waits", async || {
            let events = trilith(&first, &["cluster", "events"]).await?.success()?;
            ensure!(events.contains("restore of the cluster has started"), "{events}");
            Ok(())
        })
        .await?;
        let create = trilith(&first, &["table", "create", "orders", "--timeout", "2s"]).await?;
        ensure!(create.stderr.contains("is being restored with the cluster"), "{}", create.stderr);
        for node in 1..cluster.node_count() {
            until("the node joins", async || cluster.join(node, 0).await).await?;
        }
        anyhow::Ok(())
    };
    let (restored, joined) = tokio::join!(trilith(&first, &init), join);
    joined?;
    restored?.exited_with(0)?;
    scenario.log("the cluster is restored");

    cluster.await_healthy().await?;
    let endpoints = cluster.endpoints();
    for (name, expected) in expected {
        let found = contents(&cluster.client()?.table(name).with_deadline(TIMEOUT)).await?;
        ensure!(found == expected, "table {name} has {} items, or some differ", found.len());
    }
    let setting = trilith(&endpoints, &["config", "get", "slow_operation"]).await?.success()?;
    ensure!(setting.trim() == "123ms", "the setting is {setting:?}");
    let store = trilith(&endpoints, &["config", "list"]).await?.success()?;
    ensure!(!store.contains(&url), "the new cluster must not write to the old store by itself:\n{store}");
    let users = trilith(&endpoints, &["user", "list"]).await?.success()?;
    ensure!(users.contains("ann"), "the user is missing: {users}");
    let replicas = admin(&cluster)?.map().await?.tables.into_iter().map(|table| table.replicas);
    ensure!(replicas.eq([3, 3]), "some tables have fewer replicas");

    trilith(&endpoints, &["table", "drop", "orders", "--yes"]).await?.exited_with(0)?;
    trilith(&first, &init).await?.exited_with(0)?;
    let tables = trilith(&endpoints, &["table", "list"]).await?.success()?;
    ensure!(tables.contains("orders"), "the dropped table was not restored:\n{tables}");
    cluster.finish()
}
