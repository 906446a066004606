//! Scenario 19. All nodes restart once on request: of `kubectl rollout restart`, and of the
//! annotation of the `KVCluster`. No request of an application may fail.

use anyhow::ensure;
use crds::KVCluster;
use crds::annotations::{POOL, RESTARTED_AT};
use e2e::kubernetes::{Stage, samples};
use serde_json::json;

pub async fn run(stage: &mut Stage) -> anyhow::Result<()> {
    let orders = samples::cluster("orders", 3);
    let checker = stage.start_cluster(&orders, &samples::table("default", "orders")).await?;
    checker.await_more_writes(300).await?;
    let auditor = stage.start_auditor("orders", &checker);

    let before = stage.pod_uids("orders").await?;
    stage.kubectl(&format!("rollout restart statefulset --selector={POOL}=main")).await?;
    stage.await_restarted("orders", &before).await?;
    stage.await_settled("orders").await?;
    stage.log("all nodes restarted for `kubectl rollout restart`");

    let before = stage.pod_uids("orders").await?;
    let annotations = json!({ RESTARTED_AT: "the first time" });
    stage.patch::<KVCluster>("orders", &json!({ "metadata": { "annotations": annotations } })).await?;
    stage.await_restarted("orders", &before).await?;
    stage.await_settled("orders").await?;
    stage.log("all nodes restarted for the annotation");

    let after = stage.pod_uids("orders").await?;
    checker.await_more_writes(500).await?;
    ensure!(stage.pod_uids("orders").await? == after, "nodes are restarted again without a request");
    auditor.check()?;
    let verdict = checker.finish_without_failures().await?;
    stage.record("writes", verdict.report.acknowledged);
    Ok(())
}
