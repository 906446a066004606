//! Scenario 28. A quota, a limit range, Pod Security and a policy reject pods. The status has the message of
//! the API server, no healthy pod is deleted in vain, and a corrected spec is applied. A claim that a
//! quota rejects stops neither the other new nodes nor an update.

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use crds::KVCluster;
use e2e::kubernetes::conditions::HasConditions as _;
use e2e::kubernetes::workload_checker::WorkloadChecker;
use e2e::kubernetes::{Stage, pods, samples};
use e2e::until::until_every;
use k8s_openapi::api::core::v1::{LimitRange, ResourceQuota};
use serde_json::json;

const POLL_INTERVAL: Duration = Duration::from_millis(300);

pub async fn run(stage: &mut Stage) -> anyhow::Result<()> {
    stage.ensure_operator().await?;
    new_cluster(stage).await?;
    let checker = stage.start_checker("orders", "default").await?;
    checker.await_first_write().await?;
    Box::pin(rejected_updates(stage)).await?;
    Box::pin(rejected_claim(stage, &checker)).await?;
    scale_up(stage).await?;
    evicted_pod(stage).await?;
    let verdict = checker.finish_without_failures().await?;
    stage.record("longest gap", format!("{} ms", verdict.report.longest_gap_ms));
    stage.delete::<KVCluster>("orders").await?;

    let rolled_back = rollback(stage).await;
    // The policy is not in the namespace, so it would outlive the scenario.
    let kinds = "validatingadmissionpolicy,validatingadmissionpolicybinding";
    stage.kubectl(&format!("delete {kinds} {} --ignore-not-found", stage.namespace)).await?;
    rolled_back
}

/// A quota admits two of the three pods, and all three with less memory.
async fn new_cluster(stage: &Stage) -> anyhow::Result<()> {
    // The workload checker declares no memory.
    let limits =
        json!([{ "type": "Container", "default": { "memory": "512Mi" }, "max": { "memory": "4Gi" } }]);
    let range = json!({
        "apiVersion": "v1", "kind": "LimitRange", "metadata": { "name": "team" }, "spec": { "limits": limits },
    });
    stage.apply(&range.to_string()).await?;
    set_quota(stage, "2Gi").await?;
    stage.declare(&orders(3, "1Gi")).await?;
    stage.declare(&samples::table("default", "orders")).await?;
    let why = ("Ready", "False", "ObjectRejected", "exceeded quota: team");
    stage.await_reason::<KVCluster>("orders", why).await?;
    stage.declare(&orders(3, "480Mi")).await?;
    stage.await_ready("orders", "default").await?;
    stage.await_settled("orders").await?;
    stage.log("a new cluster reported the quota, and started with less memory");
    Ok(())
}

/// No pod is deleted for a change that is rejected. A change that fits only without the previous pod is
/// rolled out.
async fn rejected_updates(stage: &Stage) -> anyhow::Result<()> {
    let before = stage.pod_uids("orders").await?;
    let mut privileged = orders(3, "480Mi");
    privileged.spec.pools[0].security_context =
        Some(serde_json::from_value(json!({ "allowPrivilegeEscalation": true }))?);
    for (cluster, phrase) in [
        (orders(3, "1Gi"), "exceeded quota: team"),
        (orders(3, "5Gi"), "maximum memory usage per Container is 4Gi"),
        (privileged, "violates PodSecurity"),
    ] {
        stage.declare(&cluster).await?;
        stage.await_reason::<KVCluster>("orders", ("Stalled", "True", "ObjectRejected", phrase)).await?;
        stage.await_event("orders", phrase).await?;
        stage.await_condition::<KVCluster>("orders", "Available", "True").await?;
        ensure!(stage.pod_uids("orders").await? == before, "a pod was deleted in spite of {phrase:?}");
    }
    // With the workload checker, these pods fill the quota exactly.
    stage.declare(&orders(3, "512Mi")).await?;
    stage.await_settled("orders").await?;
    stage.log("three rejected changes deleted no pod, and the corrected one was rolled out");
    Ok(())
}

/// A quota has room for one of two further claims. Its node joins, and all four nodes are updated.
async fn rejected_claim(stage: &Stage, checker: &WorkloadChecker) -> anyhow::Result<()> {
    set_quota(stage, "3Gi").await?;
    apply_quota(stage, "volumes", "requests.storage", "4Gi").await?;
    stage.declare(&orders(5, "512Mi")).await?;
    await_rejection(stage, "exceeded quota: volumes").await?;
    until_every("the fourth node has joined", POLL_INTERVAL, async || {
        let nodes = checker.cluster().await?.nodes;
        let serving = nodes.iter().filter(|node| node.alive && node.state == "serving").count();
        ensure!(serving == 4, "the nodes are {nodes:?}");
        Ok(())
    })
    .await?;
    let before = stage.pod_uids("orders").await?;
    stage.declare(&orders(5, "500Mi")).await?;
    stage.await_restarted("orders", &before).await?;
    await_rejection(stage, "exceeded quota: volumes").await?;
    stage.log("the fifth claim was rejected, the fourth node joined, and all nodes were updated");
    Ok(())
}

/// Now the claim of the fifth node is admitted, but not its pod. It is added once the quota is raised.
async fn scale_up(stage: &Stage) -> anyhow::Result<()> {
    set_quota(stage, "2560Mi").await?;
    stage.delete::<ResourceQuota>("volumes").await?;
    await_rejection(stage, "exceeded quota: team").await?;
    let sets = stage.stateful_sets("orders").await?;
    ensure!(sets.len() == 4, "a pod waits for the room of a node that restarts: {sets:?}");
    set_quota(stage, "3Gi").await?;
    stage.await_settled("orders").await?;
    stage.declare(&orders(3, "500Mi")).await?;
    stage.await_settled("orders").await?;
    stage.log("a scale-up reported the quota, and continued with a higher one");
    Ok(())
}

/// The pod of a node cannot return under a lower quota. It returns when the quota is gone.
async fn evicted_pod(stage: &mut Stage) -> anyhow::Result<()> {
    set_quota(stage, "1536Mi").await?;
    let sets = stage.stateful_sets("orders").await?;
    let pod = pods::of_stateful_set(sets.first().context("there is no StatefulSet")?);
    pods::delete(&stage.kube.client, &stage.namespace, &pod).await?;
    await_rejection(stage, &format!("{pod} cannot be created")).await?;
    let began = Instant::now();
    stage.delete::<ResourceQuota>("team").await?;
    stage.delete::<LimitRange>("team").await?;
    stage.await_settled("orders").await?;
    stage.record_since("ready without the quota after", began);
    Ok(())
}

/// A policy that dry runs do not show rejects a changed pod. The change is rolled back. The cluster is a
/// new one, because Kubernetes drops the Events of a `StatefulSet` that has had many.
async fn rollback(stage: &mut Stage) -> anyhow::Result<()> {
    stage.declare(&samples::cluster("carts", 3)).await?;
    stage.await_settled("carts").await?;
    let name = stage.namespace.clone();
    let policy = format!(
        r#"
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {{name: {name}}}
spec:
  matchConstraints:
    resourceRules: [{{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods]}}]
    namespaceSelector: {{matchLabels: {{kubernetes.io/metadata.name: {name}}}}}
    objectSelector: {{matchLabels: {{tier: gold}}}}
  validations:
  - expression: request.dryRun && object.metadata.name != 'probe' || object.metadata.name.endsWith('preflight')
    message: this team has no gold tier
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {{name: {name}}}
spec: {{policyName: {name}, validationActions: [Deny]}}
"#
    );
    stage.apply(&policy).await?;
    until_every("the policy is active", POLL_INTERVAL, async || {
        // Pod Security would reject this pod first, so the probe has the spec of a node.
        let mut probe = stage.pod("carts-main-0-0").await?;
        probe.metadata = serde_json::from_value(json!({ "name": "probe", "labels": { "tier": "gold" } }))?;
        let dry_run = kube::api::PostParams { dry_run: true, field_manager: None };
        let result = stage.api().create(&dry_run, &probe).await.map(drop);
        ensure!(format!("{result:?}").contains("no gold tier"), "the result is {result:?}");
        Ok(())
    })
    .await?;

    let before = stage.pod_uids("carts").await?;
    let began = Instant::now();
    let labelled = |tier: &str| {
        let mut cluster = samples::cluster("carts", 3);
        cluster.spec.pools[0].pod_template.metadata.labels.insert("tier".to_owned(), tier.to_owned());
        cluster
    };
    stage.declare(&samples::with_update_timeout(labelled("gold"), "20s")).await?;
    let is_back = |cluster: &KVCluster| {
        cluster.check_reason("Degraded", "True", "RolledBack", "this team has no gold tier")?;
        let ready = cluster.status.as_ref().and_then(|status| status.ready_nodes.as_deref());
        ensure!(ready == Some("3/3"), "{ready:?} nodes are ready");
        Ok(())
    };
    stage.await_check("the change is rolled back", "carts", is_back).await?;
    stage.record_since("rolled back after", began);
    let now = stage.pod_uids("carts").await?;
    let replaced = now.iter().filter(|(name, uid)| before.get(*name) != Some(*uid)).count();
    ensure!(replaced == 1, "the change replaced {replaced} pods");
    stage.declare(&labelled("silver")).await?;
    stage.await_settled("carts").await
}

fn orders(replicas: i32, memory: &str) -> KVCluster {
    samples::with_memory(samples::cluster("orders", replicas), memory)
}

async fn await_rejection(stage: &Stage, phrase: &str) -> anyhow::Result<()> {
    stage.await_reason::<KVCluster>("orders", ("Degraded", "True", "ObjectRejected", phrase)).await
}

/// Limits the memory of all pods.
async fn set_quota(stage: &Stage, memory: &str) -> anyhow::Result<()> {
    apply_quota(stage, "team", "limits.memory", memory).await
}

/// Limits a resource, and waits until the API server enforces that.
async fn apply_quota(stage: &Stage, name: &str, resource: &str, limit: &str) -> anyhow::Result<()> {
    let quota = json!({
        "apiVersion": "v1", "kind": "ResourceQuota", "metadata": { "name": name },
        "spec": { "hard": { resource: limit } },
    });
    stage.apply(&quota.to_string()).await?;
    let is_active = |quota: &ResourceQuota| {
        let hard = quota.status.as_ref().and_then(|status| status.hard.as_ref()?.get(resource));
        ensure!(hard.is_some_and(|hard| hard.0 == limit), "its status has {hard:?}");
        Ok(())
    };
    stage.await_check("the quota is active", name, is_active).await
}
