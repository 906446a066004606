//! Scenario 16. Two of three volumes are lost, and the advice of the status recovers the data. Then all are lost.
//! The status says so, and no empty cluster takes the place of the lost one. A new `KVCluster` and a new `KVTable` start again.

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use crds::annotations::{NODE_ID, PAUSED};
use crds::{KVCluster, KVTable};
use e2e::kubernetes::conditions::HasConditions as _;
use e2e::kubernetes::{Stage, pods, samples};
use e2e::until::until_every;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::ResourceExt as _;
use serde_json::json;

const POLL_INTERVAL: Duration = Duration::from_millis(300);

pub async fn run(stage: &mut Stage) -> anyhow::Result<()> {
    stage.ensure_operator().await?;
    let orders = samples::cluster("orders", 3);
    stage.declare(&orders).await?;
    stage.declare(&samples::table("default", "orders")).await?;
    stage.await_ready("orders", "default").await?;
    stage.await_settled("orders").await?;

    recover_from_one_volume(stage).await?;

    lose_volumes(stage, &stage.pods("orders").await?).await?;
    let began = Instant::now();
    let why = ("Degraded", "True", "VolumesMissing", "0 of 3 nodes");
    stage.await_reason::<KVCluster>("orders", why).await?;
    stage.record_since("reported after", began);
    let check = |cluster: &KVCluster| cluster.check_reason("Available", "False", "VolumesMissing", "delete");
    stage.await_check("it is reported as unavailable", "orders", check).await?;
    stage.await_event("orders", "VolumesMissing").await?;
    let claims = stage.claims("orders").await?;
    let used = claims.iter().filter(|claim| claim.labels().contains_key(NODE_ID)).count();
    ensure!(used == 0, "{used} empty nodes have joined a new cluster");
    stage.log("the loss of all volumes is reported, and no new cluster was created");

    stage.delete::<KVCluster>("orders").await?;
    stage.await_gone::<KVCluster>("orders").await?;
    // A StatefulSet that still exists would create the claims again.
    until_every("the pods are gone", POLL_INTERVAL, async || {
        let left = stage.pods("orders").await?.len();
        ensure!(left == 0, "{left} pods are left");
        Ok(())
    })
    .await?;
    delete_claims(stage).await?;
    until_every("the claims are gone", POLL_INTERVAL, async || {
        let left = stage.claims("orders").await?.len();
        ensure!(left == 0, "{left} claims are left");
        Ok(())
    })
    .await?;
    stage.declare(&orders).await?;
    stage.await_reason::<KVTable>("default", ("Ready", "False", "TableMissing", "")).await?;
    stage.delete::<KVTable>("default").await?;
    stage.await_gone::<KVTable>("default").await?;
    stage.declare(&samples::table("default", "orders")).await?;
    stage.await_ready("orders", "default").await?;
    stage.log("a new KVCluster starts again without the data");
    Ok(())
}

/// Runs the command of the runbook, and then each one that the previous one prints.
async fn recover_from_one_volume(stage: &Stage) -> anyhow::Result<()> {
    let pods = stage.pods("orders").await?;
    let (survivor, lost) = pods.split_first().context("there is no pod")?;
    let exec =
        async |command: &str| stage.kubectl(&format!("exec {} -- {command}", survivor.name_any())).await;
    exec("trilith put key 1234567").await?;
    until_every("the survivor has the item", POLL_INTERVAL, async || exec("trilith get key --stale").await)
        .await?;
    let is_lost = |claim: &&PersistentVolumeClaim| !claim.name_any().ends_with(&survivor.name_any());
    let claims = stage.claims("orders").await?;
    let ids = claims.iter().filter(is_lost).filter_map(|claim| claim.labels().get(NODE_ID).cloned());
    let ids = ids.collect::<Vec<_>>().join(",");

    lose_volumes(stage, lost).await?;
    let why = ("Stalled", "True", "VolumesMissing", "trilith cluster recover --metadata");
    stage.await_reason::<KVCluster>("orders", why).await?;
    let mut command = format!("trilith cluster recover --metadata --lost {ids}");
    for _ in 0..3 {
        let output = until_every(&command, POLL_INTERVAL, async || exec(&command).await).await?;
        output.lines().last().unwrap_or_default().trim().clone_into(&mut command);
    }
    ensure!(command == "trilith rebalance --apply", "the recovery ends with {command:?}");
    stage.await_ready("orders", "default").await?;
    stage.await_settled("orders").await?;
    ensure!(exec("trilith get key").await?.contains("1234567"), "the item is lost");
    stage.log("the cluster has recovered from one volume");
    Ok(())
}

/// Deletes pods with their claims, and waits until they run again with empty volumes.
async fn lose_volumes(stage: &Stage, lost: &[Pod]) -> anyhow::Result<()> {
    // Otherwise the first new node could join before the last old one is gone.
    pause(stage, true).await?;
    let before = stage.pod_uids("orders").await?;
    for pod in lost {
        stage.delete::<PersistentVolumeClaim>(&format!("data-{}", pod.name_any())).await?;
    }
    for pod in lost {
        stage.delete::<Pod>(&pod.name_any()).await?;
    }
    until_every("new, empty nodes run", POLL_INTERVAL, async || {
        let now = stage.pods("orders").await?;
        let is_new = |pod: &&Pod| before.get(&pod.name_any()) != pod.metadata.uid.as_ref();
        let started = now.iter().filter(is_new).filter(|pod| has_started(pod)).count();
        ensure!(started == lost.len(), "{started} new nodes run");
        Ok(())
    })
    .await?;
    pause(stage, false).await
}

async fn pause(stage: &Stage, paused: bool) -> anyhow::Result<()> {
    let value = paused.then_some("true");
    stage.patch::<KVCluster>("orders", &json!({ "metadata": { "annotations": { PAUSED: value } } })).await
}

async fn delete_claims(stage: &Stage) -> anyhow::Result<()> {
    for claim in stage.claims("orders").await? {
        stage.delete::<PersistentVolumeClaim>(&claim.name_any()).await?;
    }
    Ok(())
}

/// Whether the node in a pod serves requests.
fn has_started(pod: &Pod) -> bool {
    let statuses = pod.status.as_ref().and_then(|status| status.container_statuses.as_ref());
    pods::address(pod).is_ok() && statuses.into_iter().flatten().any(|node| node.started == Some(true))
}
