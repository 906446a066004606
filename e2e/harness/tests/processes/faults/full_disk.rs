//! Tests nodes with a full disk: writes are rejected, reads and deletes still work.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use e2e::commands::trilith;
use e2e::disk::Disk;
use e2e::workload::Load;
use e2e::{Cluster, ClusterOptions, Scenario, TIMEOUT, bulk_data, limit, until};
use futures::{StreamExt as _, TryStreamExt as _};
use proto::v1::Reason;
use rand::RngExt as _;
use trilith_client::{Error, Options, PutOptions, ScanOptions, Table, WatchOptions};

const DISK_MIB: u64 = 256;
/// The free space below which the disk is nearly full. It leaves room for the files of the node
/// itself.
const NEARLY_FULL_PERCENT: &str = "50";
/// The free space during the test: nearly full, but far from full.
const FREE_BYTES: u64 = (DISK_MIB << 20) * 4 / 10;
const MAX_DETECTION_TIME: Duration = Duration::from_secs(10);

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-faults"]
async fn a_nearly_full_disk_rejects_only_writes() -> anyhow::Result<()> {
    let scenario = Scenario::start("full disk")?;
    let disk = Disk::mount(DISK_MIB)?;
    let arguments = ["--min-free-disk-percent", NEARLY_FULL_PERCENT, "--write-buffer-bytes", "8MiB"];
    let shape = ClusterOptions {
        nodes: 0,
        partitions: 0,
        arguments: arguments.map(str::to_owned).to_vec(),
        ..ClusterOptions::default()
    };
    let mut cluster = Cluster::start_nodes(shape).await?;
    let node = cluster.start_node(Some(disk.path().join("node")), &[]).await?;
    cluster.init(node).await?;
    cluster.create_table("default", 2).await?;
    let client = cluster.client_with(Options { deadline: Duration::from_secs(2), ..Options::default() })?;
    let table = client.table("default");
    for key in ["keep", "drop"] {
        table.put(key.to_owned(), "value", PutOptions::default()).await?;
    }

    disk.fill(FREE_BYTES)?;
    let error = await_rejection(&table, "more").await?;
    ensure!(
        error.reason() == Some(Reason::DiskFull) && error.to_string().contains("writes are rejected"),
        "unexpected error: {error:?}"
    );
    scenario.log(format_args!("nearly full: {error}"));
    ensure!(table.get("keep").await?.is_some(), "reads fail");
    ensure!(table.delete("drop", None).await?.deleted, "deletes fail");
    ensure!(table.get("drop").await?.is_none(), "a deleted item exists");
    limit::until("the status reports a nearly full disk", MAX_DETECTION_TIME, async || {
        let status = cluster.status_of(node).await?;
        let load = status.nodes.first().and_then(|node| node.load).context("the status has no load")?;
        ensure!(load.disk_nearly_full, "the status does not report it");
        Ok(())
    })
    .await?;
    scenario.log("reads and deletes work, and the status explains the rejected writes");

    disk.clear()?;
    limit::until("writes are accepted again", MAX_DETECTION_TIME, async || {
        Ok(table.put("more", "value", PutOptions::default()).await?)
    })
    .await?;
    scenario.log("with free space, writes are accepted again");
    cluster.finish()
}

/// The overwritten values would fill the disk twice.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-faults"]
async fn read_snapshots_and_a_watch_give_way_before_the_disk_is_full() -> anyhow::Result<()> {
    const MEBIBYTES: u64 = 512;
    const VALUE_BYTES: usize = 64 << 10;
    const ROUND_MIB: u64 = 8;
    let scenario = Scenario::start("a reader fills the disk")?;
    let disk = [Disk::mount(MEBIBYTES)?];
    let cluster = cluster_on(&disk, 8).await?;
    let table = cluster.client()?.table("default").with_deadline(TIMEOUT);
    table.watch(WatchOptions::default()).begin().await?;
    let mut value = vec![0_u8; VALUE_BYTES];
    rand::rng().fill(&mut value[..]);
    let value = Bytes::from(value);
    let mut rejections = 0;
    for _ in 0..MEBIBYTES / ROUND_MIB {
        for key in 0..(ROUND_MIB << 20) / VALUE_BYTES as u64 {
            // These writes are faster than a compaction frees space. Without the limits, they would wait for minutes.
            until("the write is accepted", async || {
                let put = table.put(format!("key-{key}"), value.clone(), PutOptions::default()).await;
                Ok(put.inspect_err(|_| rejections += 1)?)
            })
            .await?;
        }
        let snapshot = Some(Duration::from_mins(5));
        let mut scan = table.scan(ScanOptions { limit: Some(1), snapshot, ..ScanOptions::default() });
        scan.next_page().await.context("the scan has no page")??;
    }
    scenario.log(format_args!("{rejections} attempts were rejected"));
    cluster.finish()
}

/// Each of them is small, but the queued ones would write several times the size of the disk.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-faults"]
async fn queued_copies_stop_when_the_disk_is_nearly_full() -> anyhow::Result<()> {
    let _scenario = Scenario::start("copies fill the disk")?;
    let disk = [Disk::mount(600)?];
    let mut cluster = cluster_on(&disk, 1).await?;
    let table = cluster.client()?.table("default").with_deadline(TIMEOUT);
    let mut value = vec![0_u8; 1 << 20];
    rand::rng().fill(&mut value[..]);
    table.put("{a}source", value, PutOptions::default()).await?;
    let copies =
        (0..2_000).map(async |number| table.command(["COPY", "{a}source", &format!("{{a}}{number}")]).await);
    let results = futures::future::join_all(copies).await;
    ensure!(results.iter().any(Result::is_err), "all copies have succeeded");
    ensure!(cluster.exit_status(0)?.is_none(), "the node has exited");
    ensure!(table.delete("{a}source", None).await?.deleted, "deletes fail");
    cluster.finish()
}

/// Neither adds an item, but each would write more than the disk has left.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-faults"]
async fn new_ttls_and_an_index_build_do_not_fill_a_nearly_full_disk() -> anyhow::Result<()> {
    let _scenario = Scenario::start("rewrites on a full disk")?;
    let disk = [Disk::mount(1024)?];
    let mut cluster = cluster_on(&disk, 1).await?;
    let table = cluster.client()?.table("default").with_deadline(TIMEOUT);
    let mut random = vec![0_u8; 1 << 20];
    rand::rng().fill(&mut random[..]);
    let long_key = |number: usize| random[number..][..4_000].to_vec();
    let numbers = serde_json::to_string(&(0..64).collect::<Vec<_>>())?;
    let puts = futures::stream::iter(0..4_000)
        .map(|number| table.put(long_key(number), numbers.clone(), PutOptions::default()));
    puts.buffer_unordered(16).try_for_each(async |_| Ok(())).await?;
    // A put waits for space until its deadline.
    let impatient = table.clone().with_deadline(Duration::from_secs(2));
    let mut keys = Vec::new();
    for key in (0..1024).map(|number| format!("key-{number}")) {
        let put = impatient.put(key.clone(), random.clone(), PutOptions::default()).await;
        keys.push(key);
        if put.is_err_and(|error| error.reason() == Some(Reason::DiskFull)) {
            break;
        }
    }

    trilith(&cluster.endpoints(), &["table", "alter", "default", "--index", "numbers=$[*]:number"])
        .await?
        .success()?;
    for key in &keys {
        // Most are rejected.
        let _ = table.command(&["EXPIRE", key, "3600"]).await;
    }
    ensure!(cluster.exit_status(0)?.is_none(), "the node has exited");
    trilith(&cluster.endpoints(), &["table", "alter", "default", "--drop-index", "numbers"])
        .await?
        .success()?;
    for key in keys {
        table.delete(key, None).await?;
    }
    until("writes are accepted again", async || Ok(table.put("k", "v", PutOptions::default()).await?))
        .await?;
    cluster.finish()
}

/// The leaders are on other nodes. Without this check they would replicate to the node until its
/// disk is full and it stops.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-faults"]
async fn partitions_with_a_follower_on_a_nearly_full_disk_reject_writes() -> anyhow::Result<()> {
    let scenario = Scenario::start("full disk of a follower")?;
    let disk = Disk::mount(DISK_MIB)?;
    let arguments = ["--write-buffer-bytes", "8MiB"].map(str::to_owned).to_vec();
    let mut cluster =
        Cluster::start_nodes(ClusterOptions { nodes: 2, arguments, ..ClusterOptions::default() }).await?;
    let arguments = ["--min-free-disk-percent", NEARLY_FULL_PERCENT];
    let small = cluster.start_node(Some(disk.path().join("node")), &arguments).await?;
    cluster.create_cluster().await?;
    cluster.create_table("default", 4).await?;
    cluster.await_healthy().await?;
    let client = cluster.client_with(Options { deadline: Duration::from_secs(2), ..Options::default() })?;
    let table = client.table("default");
    let mut key_on_other_leader = None;
    for number in 0..100 {
        let key = format!("key-{number}");
        let partition = cluster.partition_of("default", key.as_bytes()).await?;
        if cluster.leader_of(partition).await? != small {
            key_on_other_leader = Some(key);
            break;
        }
    }
    let key = key_on_other_leader.context("one node leads all partitions")?;
    table.put(key.clone(), "value", PutOptions::default()).await?;

    disk.fill(FREE_BYTES)?;
    let error = await_rejection(&table, &key).await?.to_string();
    scenario.log(format_args!("the leader has free space, and rejects the write: {error}"));
    ensure!(
        error.contains(&format!("node-{}", small + 1)),
        "the error does not name the node with the nearly full disk"
    );
    ensure!(table.get(key.clone()).await?.is_some(), "reads fail");
    ensure!(table.delete(key.clone(), None).await?.deleted, "deletes fail");
    ensure!(cluster.exit_status(small)?.is_none(), "the node has exited");

    disk.clear()?;
    limit::until("writes are accepted again", MAX_DETECTION_TIME, async || {
        Ok(table.put(key.clone(), "value", PutOptions::default()).await?)
    })
    .await?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-faults"]
async fn replicas_leave_a_disk_that_fills_while_other_nodes_have_room() -> anyhow::Result<()> {
    const MEBIBYTES: u64 = 1024;
    let scenario = Scenario::start("full disk, others have room")?;
    let disks = (0..4).map(|_| Disk::mount(MEBIBYTES)).collect::<anyhow::Result<Vec<_>>>()?;
    let cluster = cluster_on(&disks, 4).await?;
    let client = cluster.client()?;
    let table = "default".to_owned();
    let deadline = limit::timeout(MAX_DETECTION_TIME);
    let seed = scenario.seed();
    let load = Load { table, keys: 200, writers: 2, readers: 1, deadline, seed, bug: None }.start(&client);

    let full = cluster.id_of(1).await?.context("the node has no id")?.to_bytes();
    let replicas_on_it = async || {
        let map = client.admin().map().await?;
        let replicas = map.partitions.iter().filter(|partition| partition.partition != 0);
        anyhow::Ok(
            replicas
                .flat_map(|partition| &partition.replicas)
                .filter(|replica| replica.node == full[..])
                .count(),
        )
    };
    ensure!(replicas_on_it().await? == 3, "the replicas are not spread evenly");
    // The node reserves 20 % of this disk.
    disks[1].fill((MEBIBYTES << 20) * 27 / 100)?;
    until("its replicas have moved", async || {
        ensure!(replicas_on_it().await? == 0, "it has replicas");
        Ok(())
    })
    .await?;
    scenario.log("all replicas have moved to other nodes");
    disks[1].fill((MEBIBYTES << 20) / 10)?;
    limit::until("the status reports a nearly full disk", MAX_DETECTION_TIME, async || {
        let nodes = cluster.status_of(0).await?.nodes;
        ensure!(nodes.iter().filter_map(|node| node.load).any(|load| load.disk_nearly_full), "{nodes:?}");
        Ok(())
    })
    .await?;
    bulk_data::write(&client.table("default"), 4).await?;
    let (_, errors) = load.finish().await?;
    ensure!(errors.is_empty(), "requests have failed: {errors:?}");
    ensure!(replicas_on_it().await? == 0, "replicas have moved back");
    cluster.finish()
}

/// Compaction needs free space. Writes must be rejected early enough, or deletes could never free
/// any.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-faults"]
async fn deletes_free_space_on_a_small_disk_that_was_full() -> anyhow::Result<()> {
    const MEBIBYTES: u64 = 1024;
    const ITEM_BYTES: usize = 512 << 10;
    let scenario = Scenario::start("full disk, emptied")?;
    let disk = Disk::mount(MEBIBYTES)?;
    let mut cluster =
        Cluster::start_nodes(ClusterOptions { nodes: 0, partitions: 0, ..ClusterOptions::default() }).await?;
    let node = cluster.start_node(Some(disk.path().join("node")), &[]).await?;
    cluster.init(node).await?;
    cluster.create_table("default", 2).await?;
    let client = cluster.client_with(Options { deadline: Duration::from_secs(2), ..Options::default() })?;
    let table = client.table("default");
    let mut value = vec![0; ITEM_BYTES];
    scenario.random(0).fill(&mut value[..]);
    let value = Bytes::from(value);
    let mut written = 0;
    let error = loop {
        match table.put(written.to_string(), value.clone(), PutOptions::default()).await {
            Ok(_) => written += 1,
            Err(error) => break error.to_string(),
        }
        ensure!(
            written * ITEM_BYTES < (MEBIBYTES << 20) as usize,
            "more data was accepted than the disk can hold"
        );
    };
    ensure!(error.contains("writes are rejected"), "after {written} items: {error}");
    scenario.log(format_args!("{} MiB were written", (written * ITEM_BYTES) >> 20));
    // The node reserves 20 % of this disk.
    ensure!(written * ITEM_BYTES > (MEBIBYTES << 20) as usize * 7 / 10, "the Raft log takes too much space");
    for number in 0..written {
        ensure!(table.delete(number.to_string(), None).await?.deleted, "item {number} is missing");
    }
    until("writes are accepted again", async || {
        Ok(table.put("more", value.clone(), PutOptions::default()).await?)
    })
    .await?;
    ensure!(cluster.exit_status(node)?.is_none(), "the node has exited");
    cluster.finish()
}

/// Other nodes keep log entries for a stopped node only while they have enough free space.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-faults"]
async fn a_stopped_node_does_not_fill_the_disks_of_others() -> anyhow::Result<()> {
    const MEBIBYTES: u64 = 1024;
    const ITEM_BYTES: usize = 512 << 10;
    const ITEMS: usize = 600;
    // Together, the items and their log entries do not fit on a disk.
    const ROUNDS: usize = 3;
    const CONCURRENT_WRITES: usize = 8;
    let scenario = Scenario::start("full disks of others")?;
    let disks = (0..3).map(|_| Disk::mount(MEBIBYTES)).collect::<anyhow::Result<Vec<_>>>()?;
    let mut cluster = cluster_on(&disks, 2).await?;
    let client = cluster.client()?;
    let table = client.table("default");
    let mut random = vec![0; ITEM_BYTES + ITEMS];
    scenario.random(0).fill(&mut random[..]);
    let random = Bytes::from(random);
    let write_all = async |round: usize| {
        let put = |number: usize| {
            let value = random.slice(number..number + ITEM_BYTES);
            table.put(number.to_string(), value, PutOptions::default())
        };
        let puts = futures::stream::iter(0..ITEMS).map(put).buffer_unordered(CONCURRENT_WRITES);
        let written = puts.try_fold(0, async |written, _| Ok(written + 1)).await;
        written.with_context(|| format!("in round {round}"))
    };
    write_all(0).await?;
    let stopped = 2;
    cluster.kill9(stopped)?;
    limit::until("the other nodes are the leaders", MAX_DETECTION_TIME, async || {
        for partition in cluster.partitions("default").await? {
            ensure!(cluster.leader_of(partition).await? != stopped, "the stopped node is still the leader");
        }
        Ok(())
    })
    .await?;
    for round in 1..=ROUNDS {
        write_all(round).await?;
    }
    scenario.log(format_args!(
        "{} MiB were written while the node was stopped",
        (ROUNDS * ITEMS * ITEM_BYTES) >> 20
    ));
    cluster.start(stopped).await?;
    cluster.await_healthy().await?;
    write_all(ROUNDS + 1).await?;
    cluster.finish()
}

/// A cluster with one node on each disk, and the table `default`.
async fn cluster_on(disks: &[Disk], partitions: u32) -> anyhow::Result<Cluster> {
    let mut cluster = Cluster::start_nodes(ClusterOptions { nodes: 0, ..ClusterOptions::default() }).await?;
    for disk in disks {
        cluster.start_node(Some(disk.path().join("node")), &[]).await?;
    }
    cluster.create_cluster().await?;
    cluster.create_table("default", partitions).await?;
    cluster.await_healthy().await?;
    Ok(cluster)
}

/// Writes until a write is rejected, and returns the error.
async fn await_rejection(table: &Table, key: &str) -> anyhow::Result<Error> {
    limit::until("a write is rejected", MAX_DETECTION_TIME, async || {
        match table.put(key.to_owned(), "value", PutOptions::default()).await {
            Err(error) => Ok(error),
            Ok(_) => anyhow::bail!("writes are still accepted"),
        }
    })
    .await
}
