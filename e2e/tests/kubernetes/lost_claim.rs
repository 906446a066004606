//! Scenario 5. A claim and its pod are deleted: the pod is recreated with an empty volume, joins as
//! a new node, and receives its replicas.

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use crds::annotations::NODE_ID;
use e2e::kubernetes::{Stage, samples};
use e2e::until::until_every;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::ResourceExt as _;

const TIMEOUT: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_millis(300);
const POD: &str = "orders-main-1";
const CLAIM: &str = "data-orders-main-1";

pub async fn run(stage: &mut Stage) -> anyhow::Result<()> {
    let checker = stage
        .start_cluster(&samples::cluster("orders", 3), &samples::table("default", "orders"), TIMEOUT)
        .await?;
    checker.await_more_writes(300, TIMEOUT).await?;

    let lost = checker.cluster().await?.node(POD).context("there is no such node")?.id.clone();
    let claim = stage.api::<PersistentVolumeClaim>().get(CLAIM).await?.uid();
    stage.delete::<PersistentVolumeClaim>(CLAIM).await?;
    stage.delete::<Pod>(POD).await?;
    stage.log(format_args!("{CLAIM} and {POD} are deleted"));
    let began = Instant::now();
    let new_node_is_ready =
        until_every("a new node holds all replicas", TIMEOUT, POLL_INTERVAL, async || {
            let cluster = checker.cluster().await?;
            let old = cluster.nodes.iter().find(|node| node.id == lost && node.state != "REMOVED");
            ensure!(old.is_none(), "the old identity is {old:?}");
            let fresh = cluster.node(POD).context("no node has this name")?;
            ensure!(fresh.alive && fresh.state == "SERVING", "the new node is {fresh:?}");
            // With three nodes and three replicas, each node holds a replica of every partition.
            let held =
                cluster.partitions.iter().filter(|partition| partition.nodes.contains(&fresh.id)).count();
            let all = cluster.partitions.len();
            ensure!(held == all && cluster.under_replicated == 0, "it holds {held} of {all} partitions");
            Ok((fresh.id.clone(), held))
        });
    let (fresh, held) = new_node_is_ready.await?;
    stage.record_since("replaced after", began);
    stage.await_settled("orders", TIMEOUT).await?;
    let check = |found: &PersistentVolumeClaim| {
        ensure!(found.uid() != claim, "the claim has not been replaced");
        let holds = found.labels().get(NODE_ID);
        ensure!(holds == Some(&fresh), "its label names the node {holds:?}, expected {fresh}");
        Ok(())
    };
    stage.await_check("the new claim names the new node", CLAIM, TIMEOUT, check).await?;
    stage.record("replicas on the new node", held);
    let verdict = checker.finish().await?;
    stage.record("failed requests", verdict.report.failed_requests);
    stage.record("longest gap", format!("{} ms", verdict.report.longest_gap_ms));
    Ok(())
}
