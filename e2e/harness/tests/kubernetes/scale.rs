//! Scenario 2. Scales from three nodes to five and back, and cancels a scale-down halfway. No
//! unnecessary move may happen.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use crds::KVCluster;
use crds::cluster::RebalanceMode;
use e2e::kubernetes::workload_checker::WorkloadChecker;
use e2e::kubernetes::{Stage, samples};
use e2e::until::until_every;
use e2e::workload_checker::report::{ClusterReport, NodeReport};
use k8s_openapi::api::core::v1::Node;
use kube::{Api, ResourceExt as _};

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The replication factor of the table.
const REPLICAS: usize = 3;
/// The nodes that are added and removed.
const ADDED_NODES: [&str; 2] = ["orders-main-3-0", "orders-main-4-0"];

pub async fn run(stage: &mut Stage) -> anyhow::Result<()> {
    let mut orders = samples::deleting_claims(samples::cluster("orders", 3));
    let checker = stage.start_cluster(&orders, &samples::table("default", "orders")).await?;
    let auditor = stage.start_auditor("orders", &checker);

    let wide = scale_up(stage, &mut orders, &checker).await?;
    if are_zones_known(stage).await? {
        check_zones(stage, &wide).await?;
    }
    cancel_scale_down(stage, &mut orders, &checker, &wide).await?;
    scale_down(stage, &mut orders, &checker).await?;
    await_claims_deleted(stage).await?;
    auditor.check()?;
    let verdict = checker.finish_without_failures().await?;
    stage.record("writes", verdict.report.acknowledged);
    stage.record("longest gap", format!("{} ms", verdict.report.longest_gap_ms));
    Ok(())
}

/// An existing cluster may have no zones. Kubernetes can copy them to the labels of pods since 1.33.
async fn are_zones_known(stage: &Stage) -> anyhow::Result<bool> {
    if std::env::var("TRILITH_CLUSTER").as_deref() == Ok("existing") {
        return Ok(false);
    }
    let version = stage.kube.client.apiserver_version().await?;
    Ok(version.minor.trim_end_matches('+').parse::<u32>()? >= 33)
}

/// Each node must know the zone of its machine. Otherwise `check_balance` would not check zones.
async fn check_zones(stage: &Stage, cluster: &ClusterReport) -> anyhow::Result<()> {
    let zones: BTreeSet<&str> = cluster.nodes.iter().map(|node| node.zone.as_str()).collect();
    ensure!(zones.len() == REPLICAS, "the nodes are only in the zones {zones:?}");
    let machines: Api<Node> = Api::all(stage.kube.client.clone());
    for node in &cluster.nodes {
        let machine = machines.get(&node.host).await?;
        let zone = machine.labels().get("topology.kubernetes.io/zone").map_or("", String::as_str);
        ensure!(
            node.zone == zone,
            "{} has the zone {:?}, but its machine has {zone:?}",
            node.name,
            node.zone
        );
    }
    Ok(())
}

/// Scales from three nodes to five. The number of moves must match the plan, and no replica may
/// move twice. Moves are disabled until both nodes have joined, so that the plan is for five nodes.
async fn scale_up(
    stage: &mut Stage,
    orders: &mut KVCluster,
    checker: &WorkloadChecker,
) -> anyhow::Result<ClusterReport> {
    let before = checker.cluster().await?;
    *orders = samples::with_rebalance_mode(orders.clone(), RebalanceMode::Disabled);
    scale(stage, orders, 5).await?;
    until_every("five nodes serve", POLL_INTERVAL, async || {
        let serving = serving(&checker.cluster().await?).len();
        ensure!(serving == 5, "{serving} nodes serve");
        Ok(())
    })
    .await?;
    let planned = checker.planned_moves().await?;
    let moved = replica_moves(&before, &checker.cluster().await?);
    ensure!(moved == 0, "{moved} replicas were moved although moves were disabled");

    *orders = samples::with_rebalance_mode(orders.clone(), RebalanceMode::Auto);
    stage.declare(orders).await?;
    stage.await_settled("orders").await?;
    let after = checker.cluster().await?;
    let moved = replica_moves(&before, &after);
    ensure!(moved == planned, "{moved} replicas were moved from 3 to 5 nodes, the plan had {planned}");
    ensure!(moved > 0, "no replica was moved to the new nodes");
    let newly = newly_placed(&before, &after);
    ensure!(moved == newly, "{moved} replicas were moved, and {newly} are on new nodes: some moved twice");
    check_balance(&after, 5)?;
    stage.record("moves 3 to 5", format!("{moved} (planned {planned})"));
    Ok(after)
}

/// Starts to remove both added nodes, and cancels that after some of their replicas have moved.
async fn cancel_scale_down(
    stage: &Stage,
    orders: &mut KVCluster,
    checker: &WorkloadChecker,
    wide: &ClusterReport,
) -> anyhow::Result<()> {
    let held = replicas_on(wide, &ADDED_NODES);
    // A node takes part in two moves at a time, so the scale-down has several steps.
    scale(stage, orders, 3).await?;
    let left = until_every("some replicas have moved away", POLL_INTERVAL, async || {
        let cluster = checker.cluster().await?;
        let draining = cluster.nodes.iter().filter(|node| node.state == "draining").count();
        let left = replicas_on(&cluster, &ADDED_NODES);
        ensure!(
            draining > 0 && left < held,
            "{draining} nodes are draining, and hold {left} of {held} replicas"
        );
        Ok(left)
    })
    .await?;
    ensure!(left > 0, "all replicas had moved before the scale-down could be cancelled");
    scale(stage, orders, 5).await?;
    stage.await_settled("orders").await?;
    let back = checker.cluster().await?;
    ensure!(names(&back) == names(wide), "after the cancelled scale-down there are {:?}", back.nodes);
    ensure!(ids(&back) == ids(wide), "a node has another id: {:?}", back.nodes);
    check_balance(&back, 5)?;
    stage.log(format_args!(
        "the scale-down was cancelled with {left} of {held} replicas left, and all five nodes serve"
    ));
    Ok(())
}

/// Scales from five nodes to three. Only the replicas on the removed nodes may move, and only once.
async fn scale_down(
    stage: &mut Stage,
    orders: &mut KVCluster,
    checker: &WorkloadChecker,
) -> anyhow::Result<()> {
    let before = checker.cluster().await?;
    let held = replicas_on(&before, &ADDED_NODES);
    scale(stage, orders, 3).await?;
    stage.await_settled("orders").await?;
    let after = checker.cluster().await?;
    let moved = replica_moves(&before, &after);
    ensure!(moved == held, "{moved} replicas were moved from 5 to 3 nodes; {held} were on the removed nodes");
    check_balance(&after, 3)?;
    stage.record("moves 5 to 3", format!("{moved} (minimum {held})"));
    Ok(())
}

async fn scale(stage: &Stage, orders: &mut KVCluster, replicas: i32) -> anyhow::Result<()> {
    let pool = orders.spec.pools.first_mut().context("the cluster has no pool")?;
    pool.replicas = Some(replicas);
    stage.log(format_args!("scaling the cluster to {replicas} nodes"));
    stage.declare(orders).await
}

async fn await_claims_deleted(stage: &Stage) -> anyhow::Result<()> {
    until_every("the claims of removed nodes are gone", POLL_INTERVAL, async || {
        let left = stage.claims("orders").await?.len();
        ensure!(left == 3, "there are {left} claims");
        Ok(())
    })
    .await
}

/// The number of replica moves since `before`.
fn replica_moves(before: &ClusterReport, after: &ClusterReport) -> usize {
    let newest = before.moves.iter().map(|order| order.id).max().unwrap_or_default();
    let later = after.moves.iter().filter(|order| order.id > newest && order.moves_replica);
    later.filter(|order| order.stage == "done").count()
}

/// The number of replicas on nodes that had no replica of the same partition before.
fn newly_placed(before: &ClusterReport, after: &ClusterReport) -> usize {
    let places = |cluster: &ClusterReport| -> BTreeSet<(u64, String)> {
        let of =
            |id: u64, nodes: &[String]| nodes.iter().map(move |node| (id, node.clone())).collect::<Vec<_>>();
        cluster.partitions.iter().flat_map(|partition| of(partition.id, &partition.nodes)).collect()
    };
    places(after).difference(&places(before)).count()
}

fn serving(cluster: &ClusterReport) -> Vec<&NodeReport> {
    cluster.nodes.iter().filter(|node| node.state == "serving" && node.alive).collect()
}

fn names(cluster: &ClusterReport) -> BTreeSet<&str> {
    serving(cluster).iter().map(|node| node.name.as_str()).collect()
}

fn ids(cluster: &ClusterReport) -> BTreeSet<&str> {
    serving(cluster).iter().map(|node| node.id.as_str()).collect()
}

/// The number of replicas on some nodes.
fn replicas_on(cluster: &ClusterReport, names: &[&str]) -> usize {
    let ids: Vec<&str> =
        names.iter().filter_map(|name| cluster.node(name)).map(|node| node.id.as_str()).collect();
    let nodes = cluster.partitions.iter().flat_map(|partition| &partition.nodes);
    nodes.filter(|node| ids.contains(&node.as_str())).count()
}

/// Checks that the replicas of a partition are in different zones or on different machines, and
/// that equivalent nodes hold the same number of replicas. With three zones or more each zone has
/// one replica of a partition, so only nodes in the same zone are equivalent.
fn check_balance(cluster: &ClusterReport, nodes: usize) -> anyhow::Result<()> {
    let serving = serving(cluster);
    ensure!(serving.len() == nodes, "{serving:?} serve, expected {nodes} nodes");
    let zone_of: BTreeMap<&str, &str> =
        serving.iter().map(|node| (node.id.as_str(), node.zone.as_str())).collect();
    let zones: BTreeSet<&str> = zone_of.values().copied().collect();
    let apart = zones.len() >= REPLICAS;
    for partition in &cluster.partitions {
        let ids: BTreeSet<&str> = partition.nodes.iter().map(String::as_str).collect();
        ensure!(ids.len() == REPLICAS, "partition {} is on {ids:?}", partition.id);
        let held: BTreeSet<Option<&&str>> = ids.iter().map(|id| zone_of.get(id)).collect();
        ensure!(!apart || held.len() == REPLICAS, "partition {} has replicas only in {held:?}", partition.id);
    }
    let hosts: BTreeSet<&str> = serving.iter().map(|node| node.host.as_str()).collect();
    if !apart && hosts.len() < serving.len() {
        // Replicas are then spread over machines, so the number of nodes per machine matters.
        return Ok(());
    }
    for zone in zones {
        let alike = serving.iter().filter(|node| !apart || node.zone == zone);
        let held: Vec<usize> = alike.map(|node| replicas_on(cluster, &[node.name.as_str()])).collect();
        let max = held.iter().max();
        let min = held.iter().min();
        let spread = max.zip(min).map(|(max, min)| max - min);
        ensure!(
            spread.is_some_and(|spread| spread <= 1),
            "the nodes of zone {zone:?} hold {held:?} replicas"
        );
    }
    Ok(())
}
