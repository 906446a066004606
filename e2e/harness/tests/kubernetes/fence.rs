//! Scenario 20. A node is fenced: its process stops, its pod and its volume stay, and it is not
//! replaced. A second node cannot be fenced. When the fence is removed, the same node is back.
//! With two fenced nodes, the third one leaves the Service and cannot be evicted. The plugin still reaches it.

use anyhow::{Context as _, ensure};
use crds::KVCluster;
use crds::annotations::FENCED;
use e2e::kubernetes::{Stage, pods, samples};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::ResourceExt as _;
use serde_json::{Value, json};

const FENCED_POD: &str = "orders-main-1-0";
const CLAIM: &str = "data-orders-main-1-0";

pub async fn run(stage: &mut Stage) -> anyhow::Result<()> {
    // Without the fence, the node would be replaced soon.
    let orders = samples::with_repair_delay(samples::cluster("orders", 3), "5s");
    let checker = stage.start_cluster(&orders, &samples::table("default", "orders")).await?;
    checker.await_more_writes(300).await?;
    let node = checker.cluster().await?.node(FENCED_POD).context("there is no such node")?.id.clone();
    let claim = stage.api::<PersistentVolumeClaim>().get(CLAIM).await?.uid();

    fence(stage, &json!(FENCED_POD)).await?;
    let why = ("Degraded", "True", "Fenced", "orders-main-1-0 is fenced");
    stage.await_reason::<KVCluster>("orders", why).await?;
    let check = |pod: &Pod| {
        ensure!(pod.annotations().get(FENCED).is_some_and(|names| names == FENCED_POD), "it is the old pod");
        let phase = pod.status.as_ref().and_then(|status| status.phase.as_deref());
        ensure!(phase == Some("Running") && !pods::is_ready(pod), "its phase is {phase:?}");
        Ok(())
    };
    stage.await_check("its pod runs without its node", FENCED_POD, check).await?;
    let before = stage.pod_uids("orders").await?;
    stage.log("one node is fenced");

    fence(stage, &json!("all")).await?;
    let why = ("Degraded", "True", "Fenced", "orders-main-0-0 cannot be fenced");
    stage.await_reason::<KVCluster>("orders", why).await?;
    checker.await_more_writes(1_000).await?;
    ensure!(stage.pod_uids("orders").await? == before, "pods were added, removed or replaced");
    stage.log("no other node is fenced, and the fenced one is not replaced");

    fence(stage, &Value::Null).await?;
    stage.await_settled("orders").await?;
    let cluster = checker.cluster().await?;
    let now = cluster.node(FENCED_POD).context("there is no such node")?;
    ensure!(now.id == node && now.alive, "it was {node} before, and is now {now:?}");
    ensure!(stage.api::<PersistentVolumeClaim>().get(CLAIM).await?.uid() == claim, "the claim was replaced");
    let verdict = checker.finish_without_failures().await?;
    stage.record("writes", verdict.report.acknowledged);
    stage.record("longest gap", format!("{} ms", verdict.report.longest_gap_ms));
    lose_the_majority(stage).await
}

async fn lose_the_majority(stage: &mut Stage) -> anyhow::Result<()> {
    const SURVIVOR: &str = "orders-main-2-0";
    stage.kubectl_trilith(&["put", "survivor", "7"]).await?.success()?;
    let before = stage.pod(SURVIVOR).await?.uid();
    fence(stage, &json!("orders-main-0-0,orders-main-1-0,force")).await?;
    let check = |pod: &Pod| {
        ensure!(!pods::is_ready(pod), "it is ready");
        Ok(())
    };
    stage.await_check("the last node leaves the Service", SURVIVOR, check).await?;
    let value = stage.kubectl_trilith(&["get", "--stale", "survivor"]).await?.success()?;
    ensure!(value.trim() == "7", "the stale read returned {value:?}");
    stage.await_condition::<KVCluster>("orders", "Available", "Unknown").await?;
    let budget = stage.api::<PodDisruptionBudget>().get("orders").await?;
    let policy = budget.spec.and_then(|spec| spec.unhealthy_pod_eviction_policy);
    ensure!(policy.as_deref() == Some("IfHealthyBudget"), "a drain can evict the last node: {policy:?}");
    fence(stage, &Value::Null).await?;
    stage.await_settled("orders").await?;
    ensure!(stage.pod(SURVIVOR).await?.uid() == before, "the last node was restarted");
    Ok(())
}

/// Sets the annotation, or removes it.
pub async fn fence(stage: &Stage, nodes: &Value) -> anyhow::Result<()> {
    let patch = json!({ "metadata": { "annotations": { FENCED: nodes } } });
    stage.patch::<KVCluster>("orders", &patch).await
}
