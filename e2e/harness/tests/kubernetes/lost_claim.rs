//! Scenario 5. A claim and its pod are deleted: the pod is recreated with an empty volume, joins as
//! a new node, and receives its replicas.

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use crds::annotations::NODE_ID;
use e2e::kubernetes::workload_checker::WorkloadChecker;
use e2e::kubernetes::{Stage, samples};
use e2e::until::until_every;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::ResourceExt as _;

const POLL_INTERVAL: Duration = Duration::from_millis(300);
const POD: &str = "orders-main-1-0";
const CLAIM: &str = "data-orders-main-1-0";

pub async fn run(stage: &mut Stage) -> anyhow::Result<()> {
    let checker =
        stage.start_cluster(&samples::cluster("orders", 3), &samples::table("default", "orders")).await?;
    checker.await_more_writes(300).await?;

    let lost = checker.cluster().await?.node(POD).context("there is no such node")?.id.clone();
    let claim = stage.api::<PersistentVolumeClaim>().get(CLAIM).await?.uid();
    // If the operator saw the deleted claim while the node still ran, it would add a node with another name.
    stage.kube.stop_operator().await?;
    let began = Instant::now();
    stage.delete::<PersistentVolumeClaim>(CLAIM).await?;
    stage.delete::<Pod>(POD).await?;
    stage.log(format_args!("{CLAIM} and {POD} are deleted"));
    let is_new = |found: &PersistentVolumeClaim| {
        ensure!(found.uid() != claim, "it is the old claim");
        Ok(())
    };
    stage.await_check("the claim is recreated", CLAIM, is_new).await?;
    stage.ensure_operator().await?;
    let (fresh, held) = await_successor(&checker, POD, &lost).await?;
    stage.record_since("replaced after", began);
    stage.await_settled("orders").await?;
    let labelled = await_claim_of(stage, POD, &fresh).await?;
    ensure!(labelled != claim, "the claim has not been replaced");
    stage.record("replicas on the new node", held);
    let verdict = checker.finish().await?;
    stage.record("failed requests", verdict.report.failed_requests);
    stage.record("longest gap", format!("{} ms", verdict.report.longest_gap_ms));
    Ok(())
}

/// Waits until the node of a pod has replaced an old node, in a cluster of three. Returns its id, and the
/// number of its replicas.
pub async fn await_successor(
    checker: &WorkloadChecker,
    pod: &str,
    old: &str,
) -> anyhow::Result<(String, usize)> {
    until_every("a new node holds all replicas", POLL_INTERVAL, async || {
        let cluster = checker.cluster().await?;
        let nodes: Vec<_> = cluster.nodes.iter().filter(|node| node.state != "REMOVED").collect();
        ensure!(nodes.len() == 3 && nodes.iter().all(|node| node.id != old), "the nodes are {nodes:?}");
        let fresh = cluster.node(pod).context("no node has this name")?;
        ensure!(fresh.alive && fresh.state == "serving", "the new node is {fresh:?}");
        // With three nodes and three replicas, each node holds a replica of every partition.
        let held = cluster.partitions.iter().filter(|partition| partition.nodes.contains(&fresh.id)).count();
        let all = cluster.partitions.len();
        ensure!(held == all && cluster.under_replicated == 0, "it holds {held} of {all} partitions");
        Ok((fresh.id.clone(), held))
    })
    .await
}

/// Waits until the label of a pod's claim names this node. Returns the UID of the claim.
pub async fn await_claim_of(stage: &Stage, pod: &str, node: &str) -> anyhow::Result<Option<String>> {
    let check = |claim: &PersistentVolumeClaim| {
        let holds = claim.labels().get(NODE_ID).map(String::as_str);
        ensure!(holds == Some(node), "its label names the node {holds:?}, expected {node}");
        Ok(claim.uid())
    };
    stage.await_check("the claim names the new node", &format!("data-{pod}"), check).await
}
