//! Scenario 9. A new operator has another pod template and another default image. No storage pod
//! may restart.

use anyhow::ensure;
use crds::KVCluster;
use e2e::kubernetes::chart::{self, InstallOptions};
use e2e::kubernetes::{Stage, pods, samples};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{Pod, PodSpec, Service};
use kube::ResourceExt as _;
use serde_json::json;

/// The termination grace period of an imaginary older operator. Users cannot set it, so it shows
/// which operator created a template.
const OLDER_GRACE_SECONDS: i64 = 45;

pub async fn run(stage: &mut Stage) -> anyhow::Result<()> {
    let checker =
        stage.start_cluster(&samples::cluster("orders", 3), &samples::table("default", "orders")).await?;
    recreate_with_older_template(stage).await?;
    let before = pod_generations(stage).await?;
    let failed = checker.reset_gaps().await?.failed_requests;

    let upgraded = upgrade(stage).await;
    let after = pod_generations(stage).await?;
    // Restore the expected operator for the next scenarios, also after a failure.
    stage.ensure_operator().await?;
    upgraded?;
    ensure!(before == after, "storage pods restarted with the operator: {before:?} became {after:?}");
    stage.await_settled("orders").await?;
    let back = pod_generations(stage).await?;
    ensure!(before == back, "storage pods restarted when the operator was changed back: {back:?}");
    let verdict = checker.finish().await?;
    let failed = verdict.report.failed_requests - failed;
    ensure!(failed == 0, "{failed} requests failed: {}", verdict.report.errors.join("; "));
    stage.record("longest gap", format!("{} ms", verdict.report.longest_gap_ms));
    stage.record("storage pods restarted", 0);
    Ok(())
}

/// Recreates the storage pods with the template of an older operator.
async fn recreate_with_older_template(stage: &Stage) -> anyhow::Result<()> {
    stage.kube.stop_operator().await?;
    let older = json!({
        "spec": { "template": { "spec": { "terminationGracePeriodSeconds": OLDER_GRACE_SECONDS } } }
    });
    for set in stage.stateful_sets("orders").await? {
        stage.patch::<StatefulSet>(&set, &older).await?;
    }
    for pod in stage.pods("orders").await? {
        let client = &stage.kube.client;
        let name = pod.name_any();
        pods::delete(client, &stage.namespace, &name).await?;
        let before = pod.metadata.uid.as_deref();
        let made = pods::await_replacement(client, &stage.namespace, &name, before).await?;
        ensure!(
            grace_period(made.spec.as_ref()) == Some(OLDER_GRACE_SECONDS),
            "{name} does not have the older template"
        );
    }
    stage.log("all pods have the template of an older operator");
    Ok(())
}

async fn upgrade(stage: &Stage) -> anyhow::Result<()> {
    let mut values: Vec<String> =
        ["operator.image.tag=next", "node.image.tag=next"].map(str::to_owned).into();
    values.push(format!("test.endpoint=orders.{}.svc:7400", stage.namespace));
    chart::install(&stage.kube, &InstallOptions { values, ..InstallOptions::default() }).await?;
    let operator = stage.kube.operator_pod().await?;
    let image = pods::image(&operator).unwrap_or_default();
    ensure!(image.ends_with(":next"), "the operator is still {image}");
    let check = |set: &StatefulSet| {
        let template = set.spec.as_ref().and_then(|spec| spec.template.spec.as_ref());
        ensure!(grace_period(template) != Some(OLDER_GRACE_SECONDS), "the template is still the older one");
        Ok(())
    };
    for set in stage.stateful_sets("orders").await? {
        stage.await_check("the template is that of the new operator", &set, check).await?;
    }
    // The new operator applies this change without a restart. After that it has also checked the
    // pods.
    let patch = json!({ "spec": { "listeners": { "service": { "annotations": { "by": "next" } } } } });
    stage.patch::<KVCluster>("orders", &patch).await?;
    let check = |service: &Service| {
        ensure!(service.annotations().contains_key("by"), "the annotation is missing");
        Ok(())
    };
    stage.await_check("the new operator has applied a change", "orders", check).await?;
    stage.await_settled("orders").await?;
    chart::test().await
}

/// The UID and the restart count of each pod. They change when a pod or its container restarts.
async fn pod_generations(stage: &Stage) -> anyhow::Result<Vec<(String, Option<String>, i32)>> {
    let live = |pod: &Pod| (pod.name_any(), pod.uid(), pods::restarts(pod));
    Ok(stage.pods("orders").await?.iter().map(live).collect())
}

fn grace_period(pod: Option<&PodSpec>) -> Option<i64> {
    pod.and_then(|pod| pod.termination_grace_period_seconds)
}
