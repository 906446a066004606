//! Restores while the cluster changes, and on a disk without room.

use anyhow::ensure;
use e2e::disk::Disk;
use e2e::reshape::{await_partition_count, set_partition_count};
use e2e::{Scenario, TIMEOUT, replicas};
use proto::v1::DrainNodeRequest;
use trilith_client::PutOptions;

use super::{
    BackupStore, admin, await_restore_problem, back_up, check_restored, contents, fill, limit_rate,
    restore_progress, start_restore,
};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-backups"]
async fn a_restore_continues_while_partitions_and_nodes_change() -> anyhow::Result<()> {
    let scenario = Scenario::start("restore-reshape")?;
    let store = BackupStore::start().await?;
    let mut cluster = store.cluster(4).await?;
    let admin = admin(&cluster)?;
    let table = cluster.client()?.table("default").with_deadline(TIMEOUT);
    // At the lowest rate, the restore takes a minute.
    fill(&table, 4_000).await?;
    let expected = contents(&table).await?;
    back_up(&admin).await?;

    limit_rate(&admin, "1MiB").await?;
    start_restore(&admin, "default", "copy").await?;
    for partitions in [8, 2] {
        set_partition_count(&admin, "default", partitions).await?;
        await_partition_count(&cluster, "default", partitions).await?;
    }
    cluster.add_node().await?;
    admin.drain_node(DrainNodeRequest { node: "node-1".to_owned() }).await?;
    ensure!(restore_progress(&admin, "copy").await?.is_some(), "the restore has ended too early");
    scenario.log("partitions were split and merged, a node has joined, and another one is being drained");
    limit_rate(&admin, "0").await?;
    cluster.drain("node-1").await?;
    check_restored(&cluster, "copy", &expected).await?;
    replicas::check_equal(&cluster, "copy").await?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-backups"]
async fn a_restore_without_room_waits_and_other_tables_accept_writes() -> anyhow::Result<()> {
    let scenario = Scenario::start("restore-full-disk")?;
    let disk = Disk::mount(1_024)?;
    let store = BackupStore::start().await?;
    let cluster = store.node_on(&disk).await?;
    cluster.create_table("default", 1).await?;
    let admin = admin(&cluster)?;
    let table = cluster.client()?.table("default").with_deadline(TIMEOUT);
    // 125 MiB.
    fill(&table, 8_000).await?;
    let expected = contents(&table).await?;
    back_up(&admin).await?;

    // 64 MiB are left until the disk is nearly full.
    disk.fill((512 + 64) << 20)?;
    start_restore(&admin, "default", "copy").await?;
    let problem = await_restore_problem(&admin, "copy").await?;
    ensure!(problem.contains("no room for the restore"), "{problem}");
    scenario.log(problem);
    table.put("a", "1", PutOptions::default()).await?;
    ensure!(!cluster.log_of(0)?.contains("writes are rejected"), "the restore has filled the disk");
    disk.clear()?;
    check_restored(&cluster, "copy", &expected).await?;
    cluster.finish()
}
