//! Scenario 24. One volume of four fills up, and no request fails. First the operator enlarges the volumes.
//! At their maximum size, the replicas move to the other nodes. They return when there is room again.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use crds::{ByteQuantity, KVCluster};
use e2e::disk;
use e2e::kubernetes::workload_checker::WorkloadChecker;
use e2e::kubernetes::{Stage, samples};
use e2e::until::until_every;
use rustix::fs::statvfs;

const POLL_INTERVAL: Duration = Duration::from_millis(300);
const BYTES: u64 = 1024 << 20;
const MAX_BYTES: u64 = 1280 << 20;
const NODES: usize = 4;
const PARTITIONS: usize = 8;
const REPLICAS: usize = 3;

pub async fn run(stage: &mut Stage) -> anyhow::Result<()> {
    let mut orders = samples::cluster("orders", NODES.try_into()?);
    let storage = &mut orders.spec.pools[0].storage;
    storage.size = ByteQuantity::from(BYTES);
    storage.max_size = Some(ByteQuantity::from(MAX_BYTES));
    storage.storage_class_name = Some("limited".to_owned());
    let checker = stage.start_cluster(&orders, &samples::table("default", "orders")).await?;
    let (pod, replica_count) =
        until_every("all nodes have joined", POLL_INTERVAL, async || choose_node(&checker).await).await?;
    await_replicas(&checker, &pod, replica_count).await?;
    let volume = stage.volume_of(&pod).await?;
    let pods = stage.pod_uids("orders").await?;
    let moves = async || {
        anyhow::Ok(checker.cluster().await?.moves.iter().filter(|order| order.moves_replica).count())
    };
    let before = moves().await?;

    // A node reserves a fifth of such a volume. Its replicas leave when 28 % are free.
    disk::fill(&volume, BYTES * 36 / 100)?;
    let began = Instant::now();
    until_every("the volume has grown", POLL_INTERVAL, async || {
        let bytes = statvfs(&volume).map(|disk| disk.f_blocks * disk.f_frsize)?;
        ensure!(bytes == MAX_BYTES, "it has {bytes} bytes");
        Ok(())
    })
    .await?;
    stage.record_since("enlarged after", began);
    ensure!(moves().await? == before, "replicas have moved, although the volume could grow");

    disk::fill(&volume, MAX_BYTES * 25 / 100)?;
    let began = Instant::now();
    await_replicas(&checker, &pod, 0).await?;
    stage.record_since("replicas moved after", began);
    disk::fill(&volume, MAX_BYTES / 10)?;
    stage.await_reason::<KVCluster>("orders", ("Degraded", "True", "DiskNearlyFull", &pod)).await?;
    checker.await_more_writes(1_000).await?;
    stage.log("the volume is nearly full, and writes continue");

    disk::clear(&volume)?;
    await_replicas(&checker, &pod, replica_count).await?;
    stage.await_settled("orders").await?;
    ensure!(stage.pod_uids("orders").await? == pods, "a pod was replaced");
    let verdict = checker.finish_without_failures().await?;
    stage.record("longest gap", format!("{} ms", verdict.report.longest_gap_ms));
    Ok(())
}

/// Returns a node that shares its zone, so that its replicas can move, and the number of replicas that
/// it should have. With three zones, each zone has one replica of every partition.
async fn choose_node(checker: &WorkloadChecker) -> anyhow::Result<(String, usize)> {
    let nodes = checker.cluster().await?.nodes;
    ensure!(nodes.len() == NODES, "there are {} nodes", nodes.len());
    let mut zones: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for node in nodes {
        zones.entry(node.zone).or_default().push(node.name);
    }
    let largest = zones.values().max_by_key(|names| names.len()).context("there is no node")?;
    let replica_count =
        if zones.len() == REPLICAS { PARTITIONS / largest.len() } else { PARTITIONS * REPLICAS / NODES };
    Ok((largest[0].clone(), replica_count))
}

/// Waits until the node has this many replicas of the table.
async fn await_replicas(checker: &WorkloadChecker, pod: &str, expected: usize) -> anyhow::Result<()> {
    until_every(&format!("{pod} has {expected} replicas"), POLL_INTERVAL, async || {
        let cluster = checker.cluster().await?;
        let id = &cluster.node(pod).context("the pod has no node")?.id;
        let of_table = cluster.partitions.iter().filter(|partition| partition.id != 0);
        let held = of_table.filter(|partition| partition.nodes.contains(id)).count();
        ensure!(held == expected && cluster.under_replicated == 0, "it has {held}");
        Ok(())
    })
    .await
}
