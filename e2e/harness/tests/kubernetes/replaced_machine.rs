//! Scenario 18. One machine of a cluster with three nodes fails, and the volumes are bound to their
//! machines. No other pod may be evicted. The status quotes the scheduler. Once there is a machine, a new node
//! takes over the replicas, and the cluster is complete without the lost machine.

use std::time::{Duration, Instant};

use anyhow::ensure;
use crds::KVCluster;
use e2e::kubernetes::machines::{self, MachineResult};
use e2e::kubernetes::{Stage, pods, samples};
use e2e::limit;
use k8s_openapi::api::core::v1::Pod;

use crate::lost_machine::{await_rebuilt, choose_node};

/// Kubernetes itself needs at least 20 seconds to notice a dead machine.
const MAX_BUDGET_DELAY: Duration = Duration::from_secs(10);

pub async fn run(stage: &mut Stage) -> anyhow::Result<()> {
    let orders = samples::with_repair_delay(samples::cluster("orders", 3), "10s");
    let checker = stage.start_cluster(&orders, &samples::table("default", "orders")).await?;
    checker.await_more_writes(300).await?;

    stage.await_min_available("orders", 2).await?;
    stage.kube.schedule_only_on(&stage.machines_of("orders").await?).await?;
    let auditor = stage.start_auditor("orders", &checker);
    let (lost, machine) = choose_node(stage, &checker).await?;
    ensure!(
        machines::kill(&machine).await? == MachineResult::Done,
        "machines of this cluster cannot be killed"
    );
    let killed = Instant::now();
    stage.log(format_args!("{machine} was killed, with {}", lost.name));
    stage
        .await_check("the dead pod is not ready", &lost.name, |pod: &Pod| {
            ensure!(!pods::is_ready(pod), "it is ready");
            Ok(())
        })
        .await?;
    stage.await_allowed_evictions("orders", 0).await?;
    limit::check("the update of the budget", killed.elapsed(), MAX_BUDGET_DELAY)?;
    ensure!(stage.kube.is_machine_ready(&machine).await?, "Kubernetes noticed the dead machine first");
    stage.record("budget follows a dead machine after", format!("{} ms", killed.elapsed().as_millis()));

    let why = ("Reconciling", "True", "PodPending", "node(s) were unschedulable");
    stage.await_reason::<KVCluster>("orders", why).await?;
    stage.log("the status quotes the scheduler");
    stage.kube.uncordon_all().await?;
    let added = Instant::now();
    await_rebuilt(&checker, &lost).await?;
    stage.record_since("replaced on an added machine after", added);

    stage.await_node_deleted(&lost.name).await?;
    stage.await_settled("orders").await?;
    stage.await_min_available("orders", 2).await?;
    let used = stage.machines_of("orders").await?;
    ensure!(used.len() == 3, "the nodes run on {used:?}");
    let claims = stage.claims("orders").await?.len();
    ensure!(claims == 3, "the cluster has {claims} claims");
    auditor.check()?;
    checker.finish().await?;
    stage.kube.restore_machine(&machine).await
}
