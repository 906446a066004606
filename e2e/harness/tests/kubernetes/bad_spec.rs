//! Scenario 8. Invalid specs are reported in the status and as Events, and a corrected spec is
//! applied.

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use crds::{ByteQuantity, KVCluster, KVTable};
use e2e::kubernetes::conditions::HasConditions as _;
use e2e::kubernetes::{Stage, chart, pods, samples};
use e2e::limit;
use e2e::until::until_every;
use k8s_openapi::api::core::v1::ResourceQuota;
use kube::ResourceExt as _;
use serde_json::json;

const POLL_INTERVAL: Duration = Duration::from_millis(300);

pub async fn run(stage: &mut Stage) -> anyhow::Result<()> {
    stage.ensure_operator().await?;
    table_without_cluster(stage).await?;
    full_quota(stage).await?;
    let checker = stage.start_checker("orders", "default").await?;
    checker.await_first_write().await?;
    stage.await_settled("orders").await?;
    two_tables_with_one_name(stage).await?;
    reverted_size(stage).await?;
    impossible_pool(stage).await?;
    pod_template(stage).await?;
    missing_image(stage).await?;
    failing_change(stage).await?;
    // Two of three nodes were unavailable for a moment, so requests may have failed, but no result
    // may be wrong.
    let verdict = checker.finish().await?;
    stage.record("failed requests", verdict.report.failed_requests);
    stage.record("longest gap", format!("{} ms", verdict.report.longest_gap_ms));
    Ok(())
}

async fn table_without_cluster(stage: &Stage) -> anyhow::Result<()> {
    stage.declare(&samples::table("default", "orders")).await?;
    let why = ("Ready", "False", "ClusterNotFound", "orders");
    stage.await_reason::<KVTable>("default", why).await?;
    stage.await_event("default", "ClusterNotFound").await?;
    stage.log("a table without a cluster reports that");
    Ok(())
}

/// The cluster cannot be created while the quota is exhausted, and is created after that.
async fn full_quota(stage: &Stage) -> anyhow::Result<()> {
    let quota = r#"{"apiVersion":"v1","kind":"ResourceQuota","metadata":{"name":"full"},
        "spec":{"hard":{"persistentvolumeclaims":"1"}}}"#;
    stage.apply(quota).await?;
    // The API server enforces a quota only after it has counted the existing objects.
    stage
        .await_check("the quota is active", "full", |quota: &ResourceQuota| {
            let status = quota.status.as_ref().and_then(|status| status.used.as_ref());
            status.map(|_| ()).context("the quota has no usage yet")
        })
        .await?;
    stage.declare(&samples::cluster("orders", 3)).await?;
    let why = ("Stalled", "True", "ObjectRejected", "quota");
    stage.await_reason::<KVCluster>("orders", why).await?;
    stage.await_event("orders", "quota").await?;
    stage.delete::<ResourceQuota>("full").await?;
    let began = Instant::now();
    stage.await_ready("orders", "default").await?;
    limit::check("the creation after the quota was removed", began.elapsed(), Duration::from_secs(90))?;
    stage.log("an exhausted quota is reported, and the cluster is created once there is room");
    Ok(())
}

async fn two_tables_with_one_name(stage: &Stage) -> anyhow::Result<()> {
    let mut second = samples::table("second", "orders");
    second.spec.name = Some("default".to_owned());
    stage.declare(&second).await?;
    let why = ("Ready", "False", "NameTaken", "default");
    stage.await_reason::<KVTable>("second", why).await?;
    stage.await_event("second", "NameTaken").await?;
    stage.await_condition::<KVTable>("default", "Ready", "True").await?;
    stage.delete::<KVTable>("second").await?;
    stage.await_gone::<KVTable>("second").await?;
    // A table's name is immutable. With another name the same YAML is valid.
    second.spec.name = Some("others".to_owned());
    second.spec.partitions = 1;
    stage.declare(&second).await?;
    stage.await_condition::<KVTable>("second", "Ready", "True").await?;
    stage.log("the second table with the same name reports that the name is taken");
    Ok(())
}

async fn impossible_pool(stage: &Stage) -> anyhow::Result<()> {
    let mut orders = samples::cluster("orders", 3);
    orders.spec.pools.first_mut().context("no pool")?.replicas = Some(0);
    let refused = stage.declare(&orders).await;
    let why = refused.err().map_or_default(|error| format!("{error:#}"));
    ensure!(
        why.contains("between 1 and 100 nodes"),
        "a cluster without nodes is accepted, or rejected with {why:?}"
    );

    // Fewer nodes than replicas: the spec is stored, but not applied.
    orders.spec.pools.first_mut().context("no pool")?.replicas = Some(2);
    stage.declare(&orders).await?;
    let why = ("Stalled", "True", "Blocked", "replicas");
    stage.await_reason::<KVCluster>("orders", why).await?;
    stage.await_event("orders", "a table has 3 replicas").await?;
    ensure!(stage.pods("orders").await?.len() == 3, "a node was removed although its replicas have no place");

    // A pool that does not fit on any machine.
    orders = samples::cluster("orders", 3);
    let mut huge = samples::pool("huge", 1);
    huge.resources = samples::requests("900", "128Mi");
    orders.spec.pools.push(huge);
    stage.declare(&orders).await?;
    let check = |cluster: &KVCluster| cluster.check_reason("Ready", "False", "PodFailing", "orders-huge-0-0");
    stage.await_check("the unschedulable pool is reported", "orders", check).await?;
    stage.await_event("orders-huge-0-0", "Insufficient cpu").await?;
    orders.spec.pools.pop();
    stage.declare(&orders).await?;
    stage.await_settled("orders").await?;
    stage.log("impossible pools are rejected or reported, and can be reverted");
    Ok(())
}

/// A size that no claim can get is reported, and can be reverted.
async fn reverted_size(stage: &Stage) -> anyhow::Result<()> {
    stage.kubectl("create quota storage --hard=requests.storage=40Gi").await?;
    let is_active = |quota: &ResourceQuota| {
        ensure!(quota.status.as_ref().is_some_and(|status| status.used.is_some()), "it has no usage");
        Ok(())
    };
    stage.await_check("the quota is active", "storage", is_active).await?;
    let mut mistaken = samples::cluster("orders", 3);
    mistaken.spec.pools[0].storage.size = ByteQuantity::new("120Gi");
    stage.declare(&mistaken).await?;
    let has_obstacle = |cluster: &KVCluster| {
        // The storage class of kind cannot expand volumes, so no request reaches the quota there.
        let obstacles = ["exceeded quota: storage", "does not allow volume expansion"];
        let mut conditions = cluster.status.iter().flat_map(|status| &status.conditions);
        conditions.any(|condition| obstacles.iter().any(|obstacle| condition.message.contains(obstacle)))
    };
    let is_reported =
        |cluster: &KVCluster| has_obstacle(cluster).then_some(()).context("no condition has it");
    stage.await_check("the obstacle is reported", "orders", is_reported).await?;
    stage.declare(&samples::cluster("orders", 3)).await?;
    let is_gone = |cluster: &KVCluster| (!has_obstacle(cluster)).then_some(()).context("a condition has it");
    stage.await_check("the obstacle is gone", "orders", is_gone).await?;
    stage.await_settled("orders").await?;
    stage.delete::<ResourceQuota>("storage").await?;
    stage.log("a wrong size of the volumes was reverted");
    Ok(())
}

/// A pool whose volume would hide the data is rejected. The corrected one runs with a sidecar, which
/// writes to the volume, and as another user.
async fn pod_template(stage: &Stage) -> anyhow::Result<()> {
    let mut orders = samples::cluster("orders", 3);
    let mut custom = samples::pool("custom", 1);
    let image = stage.kube.image("trilith-node", chart::TAG);
    // Another node without a cluster: it needs a folder that it can write to, and never exits.
    let settings = [
        ("DATA", "/scratch/data"),
        ("MEMORY", "256MiB"),
        ("LISTEN_GRPC", "127.0.0.1:8400"),
        ("LISTEN_PEER", "127.0.0.1:8401"),
        ("LISTEN_HTTP", "127.0.0.1:8402"),
    ];
    let variables =
        settings.map(|(name, value)| json!({ "name": format!("TRILITH_{name}"), "value": value }));
    custom.pod_template = serde_json::from_value(json!({ "spec": {
        "initContainers": [{
            "name": "prepare",
            "image": image,
            "command": ["/usr/local/bin/trilith", "--version"],
        }],
        "containers": [{
            "name": "sidecar",
            "image": image,
            "env": variables,
            "volumeMounts": [{ "name": "scratch", "mountPath": "/scratch" }],
            "securityContext": { "readOnlyRootFilesystem": true },
        }],
        "volumes": [{ "name": "scratch", "emptyDir": {} }],
        // The volumes of the test cluster belong to this group, because they do not support fsGroup.
        "securityContext": { "runAsUser": 20_000, "runAsGroup": 10_001, "fsGroup": 10_001 },
    } }))?;
    for (path, is_valid) in [("/var/lib", false), ("/scratch", true)] {
        let mounts = json!([{ "name": "scratch", "mountPath": path }]);
        custom.volume_mounts = serde_json::from_value(mounts)?;
        orders.spec.pools.truncate(1);
        orders.spec.pools.push(custom.clone());
        stage.declare(&orders).await?;
        if !is_valid {
            let why = ("Ready", "False", "Invalid", "/var/lib is at, above or below /var/lib/trilith");
            stage.await_reason::<KVCluster>("orders", why).await?;
        }
    }
    stage.await_settled("orders").await?;
    let pod = stage.pod("orders-custom-0-0").await?;
    let statuses = pod.status.as_ref().and_then(|status| status.container_statuses.as_ref());
    let running = statuses.into_iter().flatten().filter(|container| container.ready).count();
    ensure!(running == 2, "{running} containers are ready");
    let context = pod.spec.as_ref().and_then(|spec| spec.security_context.as_ref());
    ensure!(context.and_then(|context| context.run_as_user) == Some(20_000), "its context is {context:?}");
    orders.spec.pools.pop();
    stage.declare(&orders).await?;
    stage.await_settled("orders").await?;
    stage.log("a pool had a sidecar, a volume and a user of its own");
    Ok(())
}

/// A missing image stops no pod.
async fn missing_image(stage: &Stage) -> anyhow::Result<()> {
    let before = stage.pod_uids("orders").await?;
    let mut orders = samples::with_update_timeout(samples::cluster("orders", 3), "12s");
    orders.spec.image = Some(stage.kube.image("trilith-node", "there-is-none"));
    stage.declare(&orders).await?;
    stage.await_reason::<KVCluster>("orders", ("Stalled", "True", "PodFailing", "there-is-none")).await?;
    ensure!(stage.pod_uids("orders").await? == before, "a missing image has stopped a pod");
    stage.log("a missing image is reported, and has stopped no pod");
    Ok(())
}

/// A change that only fails in the pod of a node affects one pod, which then gets the old template back. So does a
/// healthy pod that is recreated.
async fn failing_change(stage: &Stage) -> anyhow::Result<()> {
    let before = stage.pod_uids("orders").await?;
    let mut orders = samples::with_update_timeout(samples::cluster("orders", 3), "20s");
    let image = stage.kube.image("trilith-node", "next");
    let failing = json!([{ "name": "prepare", "image": image, "args": ["--no-such-option"] }]);
    orders.spec.pools[0].pod_template.spec.init_containers = serde_json::from_value(failing)?;
    orders.spec.image = Some(image);
    stage.declare(&orders).await?;
    let why = ("Degraded", "True", "RolledBack", "container prepare: it exited with status");
    stage.await_reason::<KVCluster>("orders", why).await?;
    stage.await_event("orders", "RollBackTemplate").await?;
    let all_are_ready = until_every("all pods are ready again", POLL_INTERVAL, async || {
        let now = stage.pods("orders").await?;
        let ready = now.iter().filter(|pod| pods::is_ready(pod)).count();
        ensure!(ready == 3, "{ready} pods are ready");
        Ok(now)
    });
    let now = all_are_ready.await?;
    let replaced = now.iter().filter(|pod| before.get(&pod.name_any()) != pod.metadata.uid.as_ref()).count();
    ensure!(replaced == 1, "the change replaced {replaced} pods");
    stage.log("a failing change replaced one pod, which got the old template back");

    let healthy = now.first().context("there is no pod")?;
    let client = &stage.kube.client;
    let name = healthy.name_any();
    pods::delete(client, &stage.namespace, &name).await?;
    let returned =
        pods::await_replacement(client, &stage.namespace, &name, healthy.metadata.uid.as_deref()).await?;
    ensure!(
        pods::image(&returned) == pods::image(healthy),
        "{name} returned with {:?}",
        pods::image(&returned)
    );
    stage.log("a healthy pod was recreated with the old image");

    orders = samples::cluster("orders", 3);
    orders.spec.image = Some(stage.kube.image("trilith-node", "next"));
    stage.declare(&orders).await?;
    stage.await_settled("orders").await?;
    stage.log("the corrected change was rolled out");
    Ok(())
}
