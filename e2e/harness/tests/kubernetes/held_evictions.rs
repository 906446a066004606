//! Scenario 37. With local volumes, evictions wait for the operator, but no drain hangs: not without a free machine,
//! and not while the operator is down. The evicted node keeps its claim. A short taint copies nothing.

use std::time::Instant;

use anyhow::{Context as _, ensure};
use crds::KVCluster;
use e2e::kubernetes::{Stage, pods, samples};
use kube::ResourceExt as _;
use serde_json::json;

use crate::drained_machines::drain;

const TAINT: &str = "example.com/agent-not-ready";

pub async fn run(stage: &mut Stage) -> anyhow::Result<()> {
    let checker =
        stage.start_cluster(&samples::cluster("orders", 3), &samples::table("default", "orders")).await?;
    stage.await_settled("orders").await?;
    let claims = pods::uids(&stage.claims("orders").await?);
    let pod = stage.pods("orders").await?.pop().context("there is no pod")?;
    let machine = pods::machine(&pod)?;

    stage.await_allowed_evictions("orders", 0).await?;
    ensure!(pods::evict(&stage.namespace, &pod.name_any()).await.is_err(), "the eviction was not held");

    // The operator has seen the taint when it has applied a later change.
    stage.kubectl(&format!("taint node {machine} {TAINT}:NoSchedule")).await?;
    let annotations = json!({ "listeners": { "service": { "annotations": { "changed": "yes" } } } });
    stage.patch::<KVCluster>("orders", &json!({ "spec": annotations })).await?;
    let settled = stage.await_settled("orders").await;
    stage.kubectl(&format!("taint node {machine} {TAINT}-")).await?;
    settled?;
    ensure!(pods::uids(&stage.claims("orders").await?) == claims, "a short taint has replaced a node");
    stage.log("a short taint has copied nothing");

    stage.kube.schedule_only_on(&stage.machines_of("orders").await?).await?;
    for (case, stops_operator) in [("drain without room", false), ("drain without the operator", true)] {
        // The wait for a replacement is five minutes, or else the shorter delay.
        stage.patch::<KVCluster>("orders", &json!({ "spec": { "repair": { "delay": "40s" } } })).await?;
        stage.await_settled("orders").await?;
        stage.await_allowed_evictions("orders", 0).await?;
        if stops_operator {
            stage.kube.stop_operator().await?;
        }
        let began = Instant::now();
        drain(stage, &machine).await?;
        stage.record_since(case, began);
        checker.await_more_writes(300).await?;
        stage.kubectl(&format!("uncordon {machine}")).await?;
        if stops_operator {
            stage.kube.uncordon_all().await?;
            stage.ensure_operator().await?;
        }
        stage.await_condition::<KVCluster>("orders", "FaultTolerant", "True").await?;
        stage.await_settled("orders").await?;
        let now = pods::uids(&stage.claims("orders").await?);
        ensure!(claims.iter().all(|(name, uid)| now.get(name) == Some(uid)), "the {case} has cost a claim");
    }
    checker.finish_without_failures().await.map(drop)
}
