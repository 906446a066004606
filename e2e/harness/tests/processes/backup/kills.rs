//! Nodes are killed during a backup and during restores. Both continue, and finished files are not
//! written again.

use std::fs;
use std::path::PathBuf;
use std::time::SystemTime;

use anyhow::ensure;
use e2e::{Cluster, Scenario, TIMEOUT, until};
use trilith_client::{Admin, Client};

use super::{
    BackupStore, admin, await_job, await_table, contents, create_tables, drop_table, limit_rate, progress,
    start_backup, start_restore,
};

/// The tables with their items of 16 KiB. At the lowest rate, backups and restores take some seconds. The
/// sizes differ, so that the files are not all complete at the same time.
const TABLES: [(&str, usize); 6] =
    [("one", 64), ("two", 128), ("three", 192), ("four", 256), ("five", 320), ("six", 384)];

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-backups"]
async fn backups_and_restores_survive_kills() -> anyhow::Result<()> {
    let scenario = Scenario::start("backup-kills")?;
    let store = BackupStore::start().await?;
    let mut cluster = store.cluster(0).await?;
    let client = cluster.client()?;
    let admin = admin(&cluster)?;
    create_tables(&cluster, &TABLES).await?;

    limit_rate(&admin, "1MiB").await?;
    let id = start_backup(&admin).await?;
    let files = await_files(&store, &id, 1).await?;
    ensure!(progress(&admin, &id).await?.1.ended_ms == 0, "the backup has ended before the first kill");
    restart_metadata_leader(&mut cluster).await?;
    scenario.log(format_args!("the metadata leader was killed after {} files", files.len()));
    let more_files = await_files(&store, &id, files.len() + 1).await?;
    restart_all(&mut cluster).await?;
    scenario.log(format_args!("all nodes were killed after {} files", more_files.len()));
    limit_rate(&admin, "0").await?;
    await_job(&admin, &id).await?;
    for (file, modified) in files.iter().chain(&more_files) {
        ensure!(fs::metadata(file)?.modified()? == *modified, "{} was written again", file.display());
    }

    limit_rate(&admin, "1MiB").await?;
    for (name, _) in TABLES {
        start_restore(&admin, name, &format!("{name}-copy")).await?;
    }
    restart_metadata_leader(&mut cluster).await?;
    restart_all(&mut cluster).await?;
    scenario.log("nodes were killed during the restore");
    limit_rate(&admin, "0").await?;
    for (name, items) in TABLES {
        check_copy(&client, &admin, name, items).await?;
    }

    // This one is cancelled, and the others are complete.
    limit_rate(&admin, "1MiB").await?;
    start_restore(&admin, "one", "cancelled").await?;
    drop_table(&admin, "cancelled").await?;
    for (name, _) in TABLES {
        drop_table(&admin, &format!("{name}-copy")).await?;
    }
    until("nothing is left of the dropped tables", async || {
        for node in cluster.running() {
            // Each node has one replica of every table, and one of the meta group.
            let replicas = cluster.metric(node, "trilith_replicas").await?;
            ensure!(replicas == TABLES.len() as u64 + 1, "node {node} has {replicas} replicas");
            let scratch = fs::read_dir(cluster.data(node)?.join("scratch"))?.count();
            ensure!(scratch == 0, "node {node} has {scratch} files of transfers");
        }
        Ok(())
    })
    .await?;
    // Remains of the cancelled restore would be in the way.
    limit_rate(&admin, "0").await?;
    start_restore(&admin, "one", "one-copy").await?;
    check_copy(&client, &admin, "one", 64).await?;
    cluster.finish()
}

async fn check_copy(client: &Client, admin: &Admin, name: &str, items: usize) -> anyhow::Result<()> {
    let copy = format!("{name}-copy");
    await_table(admin, &copy).await?;
    let expected = contents(&client.table(name).with_deadline(TIMEOUT)).await?;
    let found = contents(&client.table(&copy).with_deadline(TIMEOUT)).await?;
    ensure!(expected.len() == items, "{name} has {} items", expected.len());
    ensure!(found == expected, "{copy} has {} items, or some differ", found.len());
    Ok(())
}

/// Waits until a backup has this many complete files, and returns them with their modification time.
async fn await_files(
    store: &BackupStore,
    id: &str,
    count: usize,
) -> anyhow::Result<Vec<(PathBuf, SystemTime)>> {
    until("there are complete files", async || {
        let files = store.data_files(id)?;
        ensure!(files.len() >= count, "{} of {count} files", files.len());
        files.into_iter().map(|file| Ok((file.clone(), fs::metadata(&file)?.modified()?))).collect()
    })
    .await
}

/// The leader of the meta group also uploads files of its own partitions.
pub async fn restart_metadata_leader(cluster: &mut Cluster) -> anyhow::Result<()> {
    let leader = cluster.leader_of(0).await?;
    cluster.kill9(leader)?;
    cluster.start(leader).await
}

async fn restart_all(cluster: &mut Cluster) -> anyhow::Result<()> {
    cluster.kill9_all()?;
    for node in 0..cluster.node_count() {
        cluster.start(node).await?;
    }
    Ok(())
}
