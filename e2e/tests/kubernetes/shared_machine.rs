//! Scenario 17. A pod has to share a machine, because all others are cordoned. Once they are free
//! again, this is reported.
//!
//! 1. If its volume is bound to the machine, the status advises to replace the volume, and that helps.
//! 2. Otherwise one pod is moved, and no request of an application fails. kind has no such volumes.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use crds::KVCluster;
use crds::cluster::RebalanceMode;
use e2e::kubernetes::workload_checker::WorkloadChecker;
use e2e::kubernetes::{Stage, pods, samples};
use e2e::until::until_every;
use k8s_openapi::api::core::v1::{Node, PersistentVolumeClaim, Pod};
use kube::{Api, ResourceExt as _};

use crate::lost_claim::await_successor;

const POLL_INTERVAL: Duration = Duration::from_millis(300);
const STAYING_POD: &str = "orders-main-0";
const MOVING_POD: &str = "orders-main-2";

pub async fn run(stage: &mut Stage) -> anyhow::Result<()> {
    bound_volumes(stage).await?;
    let Some(class) = stage.kube.network_storage_class().await? else {
        stage.record("volumes that follow their pods", "skipped: there is no such storage class");
        return Ok(());
    };
    stage.recreate_namespace().await?;
    network_volumes(stage, class).await
}

async fn bound_volumes(stage: &mut Stage) -> anyhow::Result<()> {
    let checker = start(stage, &samples::cluster("orders", 3)).await?;
    share_machine(stage, async || replace_volume(stage, &checker).await).await?;
    stage.await_reason::<KVCluster>("orders", ("Degraded", "True", "SharedMachine", "replace it")).await?;

    let took = spread(stage, async || replace_volume(stage, &checker).await).await?;
    stage.record("spread with a new volume after", format!("{:.1} s", took.as_secs_f64()));
    checker.finish().await?;
    Ok(())
}

async fn network_volumes(stage: &mut Stage, class: String) -> anyhow::Result<()> {
    let mut orders = samples::cluster("orders", 3);
    let pool = orders.spec.pools.first_mut().context("the cluster has no pool")?;
    pool.storage.storage_class_name = Some(class);
    let checker = start(stage, &orders).await?;
    // So that the report can be seen.
    stage.declare(&samples::with_rebalance_mode(orders.clone(), RebalanceMode::Disabled)).await?;
    share_machine(stage, async || replace_pod(stage).await).await?;

    let took = spread(stage, async || stage.declare(&orders).await).await?;
    stage.record("spread by the operator after", format!("{:.1} s", took.as_secs_f64()));
    checker.finish_without_failures().await?;
    Ok(())
}

async fn start(stage: &Stage, orders: &KVCluster) -> anyhow::Result<WorkloadChecker> {
    let checker = stage.start_cluster(orders, &samples::table("default", "orders")).await?;
    checker.await_more_writes(300).await?;
    ensure!(machines(stage).await?.len() == 3, "the nodes are not spread: {:?}", machines(stage).await?);
    Ok(checker)
}

/// Replaces a pod while only the machine of another one is schedulable, and waits for the report.
async fn share_machine(
    stage: &Stage,
    replace: impl AsyncFnOnce() -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let shared = pods::machine(&stage.pod(STAYING_POD).await?)?;
    let nodes: Api<Node> = Api::all(stage.kube.client.clone());
    for machine in stage.kube.machines.iter().filter(|machine| **machine != shared) {
        nodes.cordon(machine).await?;
    }
    replace().await?;
    for machine in &stage.kube.machines {
        nodes.uncordon(machine).await?;
    }
    let phrase = format!("shares machine {shared}");
    stage.await_reason::<KVCluster>("orders", ("Degraded", "True", "SharedMachine", &phrase)).await?;
    stage.log(format_args!("{MOVING_POD} has to share {shared}, and this is reported"));
    Ok(())
}

/// Checks that an action gives every node its own machine, with one restart. Returns the time for that.
async fn spread(stage: &Stage, action: impl AsyncFnOnce() -> anyhow::Result<()>) -> anyhow::Result<Duration> {
    let before = stage.pod_uids("orders").await?;
    let began = Instant::now();
    action().await?;
    until_every("every node has its own machine", POLL_INTERVAL, async || {
        let machines = machines(stage).await?;
        ensure!(machines.len() == 3, "they run on {machines:?}");
        Ok(())
    })
    .await?;
    stage.await_settled("orders").await?;
    let after = stage.pod_uids("orders").await?;
    let moved = after.iter().filter(|(name, uid)| before.get(*name) != Some(*uid)).count();
    ensure!(moved == 1, "{moved} pods were restarted, not one");
    Ok(began.elapsed())
}

async fn replace_volume(stage: &Stage, checker: &WorkloadChecker) -> anyhow::Result<()> {
    let old = checker.cluster().await?.node(MOVING_POD).context("there is no such node")?.id.clone();
    stage.delete::<PersistentVolumeClaim>(&format!("data-{MOVING_POD}")).await?;
    replace_pod(stage).await?;
    await_successor(checker, MOVING_POD, &old).await?;
    Ok(())
}

async fn replace_pod(stage: &Stage) -> anyhow::Result<()> {
    let before = stage.pod(MOVING_POD).await?.uid();
    stage.delete::<Pod>(MOVING_POD).await?;
    pods::await_replacement(&stage.kube.client, &stage.namespace, MOVING_POD, before.as_deref()).await?;
    Ok(())
}

/// The machines that the pods run on.
async fn machines(stage: &Stage) -> anyhow::Result<BTreeSet<String>> {
    stage.pods("orders").await?.iter().map(pods::machine).collect()
}
