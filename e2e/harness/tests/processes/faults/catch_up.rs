//! Tests followers that are so far behind that they need a snapshot.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use e2e::disk::Disk;
use e2e::until::until_every;
use e2e::{Cluster, ClusterOptions, Scenario, bulk_data, replicas, reshape, until};
use proto::v1::problem::Kind;
use proto::v1::{ChangeSettingsRequest, SettingUpdate};

use crate::redis_transcript::{open, read_until, run};

const TABLE: &str = "default";
const DISK_MIB: u64 = 256;
const DATA_MIB: usize = 96;
const FREE_BYTES: u64 = (DISK_MIB << 20) / 4;
/// The lowest rate of snapshots. `DATA_MIB` take more than a minute.
const CRAWL: &str = "1MiB";
const FULL_SPEED: &str = "200MiB";
/// Short, to meet steps that take only a moment.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
const RECEIVED_BYTES: &str = "trilith_snapshot_received_bytes_total";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-faults"]
async fn a_follower_catches_up_without_room_for_a_second_copy() -> anyhow::Result<()> {
    let scenario = Scenario::start("no room for a snapshot")?;
    let disks = (0..3).map(|_| Disk::mount(DISK_MIB)).collect::<anyhow::Result<Vec<_>>>()?;
    // So small a disk would be nearly full with a quarter of it free.
    let arguments = ["--min-free-disk-percent", "0"].map(str::to_owned).to_vec();
    let mut cluster =
        Cluster::start_nodes(ClusterOptions { nodes: 0, arguments, ..ClusterOptions::default() }).await?;
    for disk in &disks {
        cluster.start_node(Some(disk.path().join("node")), &[]).await?;
    }
    cluster.create_cluster().await?;
    cluster.create_table(TABLE, 1).await?;
    cluster.await_healthy().await?;
    cluster.await_meta_voters().await?;
    let table = cluster.client()?.table(TABLE);
    let partition = cluster.partition_of(TABLE, b"key").await?;
    let mut keys = bulk_data::write(&table, DATA_MIB * 3 / 4).await?;
    keys += bulk_data::write_small(&table, DATA_MIB / 4).await?;
    replicas::check_equal(&cluster, TABLE).await?;
    let leader = cluster.leader_of(partition).await?;
    let follower = (leader + 1) % 3;
    let other = (leader + 2) % 3;
    cluster.stop(follower).await?;
    // This exceeds what the leader retains, and leaves little garbage.
    for _ in 0..24 {
        bulk_data::write_small(&table, 2).await?;
    }
    cluster.stop(other).await?;
    for disk in &disks {
        disk.fill(FREE_BYTES)?;
    }
    scenario.log("the follower has missed writes, and all disks are 75 % full");

    cluster.start(follower).await?;
    until("the status asks for space", async || {
        let problems = cluster.status_of(leader).await?.problems;
        ensure!(problems.iter().any(|problem| problem.kind() == Kind::NoSpaceToCatchUp), "{problems:?}");
        Ok(())
    })
    .await?;
    let old = cluster.group_at(follower, partition).await?.context("the follower has stopped its replica")?;
    ensure!(old.applied_index > 0 && !old.is_current, "{old:?}");
    scenario.log("without a majority of the others, it keeps its state");

    // It cannot get past the transfer, however late a kill comes.
    set_snapshot_rate(&cluster, CRAWL).await?;
    cluster.start(other).await?;
    until_every("the replica stops", POLL_INTERVAL, async || {
        ensure!(cluster.log_of(follower)?.contains("gives up its old state"), "it is not in the log");
        Ok(())
    })
    .await?;
    restart(&mut cluster, follower).await?;
    scenario.log("killed at the deletion");
    for (step, free_bytes) in [("during", FREE_BYTES * 9 / 8), ("after", FREE_BYTES * 2)] {
        await_free(&disks[follower], free_bytes).await?;
        restart(&mut cluster, follower).await?;
        scenario.log(format_args!("killed {step} the compaction"));
    }
    set_snapshot_rate(&cluster, "4MiB").await?;
    await_received(&cluster, follower, 1).await?;
    restart(&mut cluster, follower).await?;
    scenario.log("killed during the transfer");
    set_snapshot_rate(&cluster, FULL_SPEED).await?;
    await_received(&cluster, follower, (DATA_MIB as u64) << 20).await?;
    restart(&mut cluster, follower).await?;
    scenario.log("killed at the installation");

    cluster.await_healthy().await?;
    ensure!(replicas::check_equal(&cluster, TABLE).await?.len() == keys, "keys are missing");
    let problems = cluster.status_of(leader).await?.problems;
    let is_about_damage = |kind| matches!(kind, Kind::DamagedData | Kind::DataRepaired);
    ensure!(!problems.iter().any(|problem| is_about_damage(problem.kind())), "{problems:?}");
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-faults"]
async fn other_replicas_serve_in_place_of_one_that_waits_for_its_snapshot() -> anyhow::Result<()> {
    let scenario = Scenario::start("a replica that is far behind")?;
    let arguments = ["--raft-log-buffer-bytes", "1MiB"].map(str::to_owned).to_vec();
    let mut cluster =
        Cluster::form(ClusterOptions { partitions: 1, arguments, ..ClusterOptions::default() }).await?;
    cluster.await_meta_voters().await?;
    let client = cluster.client()?;
    let table = client.table(TABLE);
    let keys = bulk_data::write(&table, DATA_MIB / 3).await?;
    let leader = cluster.leader_of(cluster.partition_of(TABLE, b"key").await?).await?;
    let follower = (leader + 1) % 3;
    cluster.stop(follower).await?;
    reshape::set_partition_count(&client.admin(), TABLE, 2).await?;
    reshape::await_partition_count(&cluster, TABLE, 2).await?;
    until("the follower is unreachable", async || {
        let problems = cluster.status_of(leader).await?.problems;
        ensure!(problems.iter().any(|problem| problem.kind() == Kind::UnderReplicated), "{problems:?}");
        Ok(())
    })
    .await?;
    // The leader keeps entries until a snapshot would be smaller.
    for _ in 0..8 {
        bulk_data::write(&table, DATA_MIB / 3).await?;
    }
    set_snapshot_rate(&cluster, CRAWL).await?;
    cluster.start(follower).await?;
    scenario.log("the follower has missed a split, and waits for snapshots");

    cluster.await_table(TABLE).await?;
    let writer = &mut open(&cluster, leader).await?;
    let cache = &mut open(&cluster, follower).await?;
    cache.send(b"HELLO 3\r\nCLIENT TRACKING ON\r\nGET a\r\nGET b\r\n").await?;
    read_until(cache, "+OK\r\n_\r\n_\r\n").await?;
    // These keys are in different partitions.
    for key in ["a", "b"] {
        run(writer, &format!("SET {key} new")).await?;
        read_until(cache, &format!(">2\r\n$10\r\ninvalidate\r\n*1\r\n$1\r\n{key}\r\n")).await?;
    }
    until("a stale scan has the new keys", async || {
        let items = replicas::scan_node(&cluster, follower, TABLE).await?;
        ensure!(items.len() == keys + 2, "it has {} keys", items.len());
        Ok(())
    })
    .await?;
    for partition in cluster.partitions(TABLE).await? {
        let replica = cluster.group_at(follower, partition).await?;
        ensure!(replica.is_none_or(|replica| !replica.is_current), "the follower has caught up too early");
    }
    until("the follower counts its lag", async || {
        ensure!(cluster.metric(follower, "trilith_replicas_behind").await? > 0, "no replica is behind");
        Ok(())
    })
    .await?;
    ensure!(cluster.check_ready(follower).await.is_err(), "the follower is ready");
    scenario.log("invalidations and stale reads come from other replicas");

    set_snapshot_rate(&cluster, FULL_SPEED).await?;
    // A piece that waits for the old rate keeps waiting.
    restart(&mut cluster, follower).await?;
    cluster.await_healthy().await?;
    cluster.finish()
}

async fn restart(cluster: &mut Cluster, node: usize) -> anyhow::Result<()> {
    cluster.kill9(node)?;
    cluster.start(node).await
}

async fn set_snapshot_rate(cluster: &Cluster, rate: &str) -> anyhow::Result<()> {
    let admin = cluster.client()?.admin();
    let setting =
        SettingUpdate { name: "snapshot_bytes_per_second".to_owned(), value: Some(rate.to_owned()) };
    let request = ChangeSettingsRequest { settings: vec![setting], ..ChangeSettingsRequest::default() };
    until("the rate is changed", async || Ok(admin.change_settings(request.clone()).await?)).await?;
    Ok(())
}

async fn await_free(disk: &Disk, bytes: u64) -> anyhow::Result<()> {
    until_every("space is freed", POLL_INTERVAL, async || {
        let space = rustix::fs::statvfs(disk.path())?;
        let free = space.f_bavail * space.f_frsize;
        ensure!(free >= bytes, "{free} of {bytes} bytes are free");
        Ok(())
    })
    .await
}

async fn await_received(cluster: &Cluster, node: usize, bytes: u64) -> anyhow::Result<()> {
    until_every("the snapshot arrives", POLL_INTERVAL, async || {
        let received = cluster.metric(node, RECEIVED_BYTES).await?;
        ensure!(received >= bytes, "{received} of {bytes} bytes have arrived");
        Ok(())
    })
    .await
}
