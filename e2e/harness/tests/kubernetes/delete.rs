//! Scenario 10. A cluster that was deleted with Retain finds its data when it is created again. It
//! starts no pod for the claim of a removed node. After a deletion with Delete nothing is left.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use crds::cluster::Retention;
use crds::{KVCluster, KVTable};
use e2e::kubernetes::{Stage, events, objects, samples};
use e2e::until::until_every;
use k8s_openapi::api::core::v1::PersistentVolume;
use kube::api::ListParams;
use kube::{Api, Resource, ResourceExt as _};
use serde_json::json;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

pub async fn run(stage: &mut Stage) -> anyhow::Result<()> {
    let checker = stage.start_cluster(&orders(4), &samples::table("default", "orders")).await?;
    let four_sets = stage.stateful_sets("orders").await?;
    stage.declare(&orders(3)).await?;
    stage.await_settled("orders").await?;
    checker.await_more_writes(300).await?;
    let before = checker.cluster().await?;
    let sets = stage.stateful_sets("orders").await?;
    let removed = four_sets.iter().find(|set| !sets.contains(set)).context("no StatefulSet was deleted")?;
    let created = created_pods(stage, removed).await?;
    ensure!(created > 0, "{removed} has no Event about its pod");

    delete_both(stage).await?;
    until_every("the storage pods are deleted", POLL_INTERVAL, async || {
        let left = stage.pods("orders").await?.len();
        ensure!(left == 0, "{left} pods are left");
        Ok(())
    })
    .await?;
    ensure!(stage.claims("orders").await?.len() == 4, "claims were deleted although they should be retained");
    stage.log("the cluster is deleted, and its claims are retained");

    // The workload checker keeps running: earlier acknowledged writes must exist afterwards.
    stage.declare(&orders(3)).await?;
    stage.declare(&samples::table("default", "orders")).await?;
    stage.await_ready("orders", "default").await?;
    checker.await_more_writes(300).await?;
    let now = stage.stateful_sets("orders").await?;
    ensure!(now == sets, "the StatefulSets are {now:?}, and were {sets:?}");
    ensure!(created_pods(stage, removed).await? == created, "the kept claim of {removed} got a pod");
    let after = checker.cluster().await?;
    ensure!(
        after.cluster == before.cluster,
        "the cluster has a new id: {}, it was {}",
        after.cluster,
        before.cluster
    );
    let verdict = checker.finish().await?;
    ensure!(verdict.keys > 0, "there are no keys");
    stage.record("keys found again", verdict.keys);

    let delete = json!({ "spec": { "claimRetention": { "whenDeleted": Retention::Delete } } });
    stage.patch::<KVCluster>("orders", &delete).await?;
    stage.patch::<KVTable>("default", &json!({ "spec": { "deletionPolicy": Retention::Delete } })).await?;
    stage.await_check("it has a finalizer", "orders", has_finalizer::<KVCluster>).await?;
    stage.await_check("it has a finalizer", "default", has_finalizer::<KVTable>).await?;
    // The table has no finalizer of its own while its cluster is deleted: its data is deleted with
    // the claims.
    delete_both(stage).await?;
    await_nothing_left(stage).await
}

fn orders(nodes: i32) -> KVCluster {
    samples::keeping_claims(samples::cluster("orders", nodes))
}

/// The number of Events that say that a `StatefulSet` of this name has created its pod.
async fn created_pods(stage: &Stage, set: &str) -> anyhow::Result<usize> {
    let events = events::about(&stage.kube.client, &stage.namespace, set).await?;
    Ok(events.iter().filter(|event| event.contains("SuccessfulCreate")).count())
}

async fn delete_both(stage: &Stage) -> anyhow::Result<()> {
    stage.delete::<KVCluster>("orders").await?;
    stage.delete::<KVTable>("default").await?;
    stage.await_gone::<KVCluster>("orders").await?;
    stage.await_gone::<KVTable>("default").await
}

fn has_finalizer<K: Resource>(resource: &K) -> anyhow::Result<()> {
    ensure!(!resource.finalizers().is_empty(), "there is no finalizer yet");
    Ok(())
}

/// Waits until no object has the cluster's label, and no volume belongs to its claims.
async fn await_nothing_left(stage: &Stage) -> anyhow::Result<()> {
    let volumes: Api<PersistentVolume> = Api::all(stage.kube.client.clone());
    until_every("nothing of the cluster is left", POLL_INTERVAL, async || {
        let label = "app.kubernetes.io/instance=orders";
        let mut left = objects::list_labelled(&stage.kube.client, &stage.namespace, label).await?;
        let all = volumes.list(&ListParams::default()).await?;
        left.extend(
            all.iter().filter(|volume| belongs_to(volume, &stage.namespace)).map(|volume| volume.name_any()),
        );
        ensure!(left.is_empty(), "{} are left", left.join(", "));
        Ok(())
    })
    .await
    .context("after a deletion with Delete")
}

fn belongs_to(volume: &PersistentVolume, namespace: &str) -> bool {
    let claim = volume.spec.as_ref().and_then(|spec| spec.claim_ref.as_ref());
    claim.is_some_and(|claim| claim.namespace.as_deref() == Some(namespace))
}
