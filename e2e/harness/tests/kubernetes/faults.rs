//! Scenario 7. The operator crashes at each step of a scale-down and of a rolling update. It must
//! continue from there, and must never delete a pod or a claim too early.
//!
//! An operator that crashes *before* a step crashes there again after each restart, so the cluster
//! stays in this state until an operator with a later fault point starts. An operator that crashes
//! *after* a step finds it done after the restart, and continues.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use crds::KVCluster;
use e2e::kubernetes::{Stage, samples};
use e2e::until::until_every;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// In the order of the steps of a scale-down.
const SCALE_DOWN: [&str; 5] = [
    "before:drain",
    "before:remove",
    "before:delete-stateful-set",
    "before:delete-claim",
    "after:delete-claim",
];
/// In the order of the steps of a rolling update.
const ROLL: [&str; 4] =
    ["before:switch-template", "before:transfer-leaders", "before:restart-pod", "after:restart-pod"];

pub async fn run(stage: &mut Stage) -> anyhow::Result<()> {
    let mut orders = samples::deleting_claims(samples::cluster("orders", 5));
    let checker = stage.start_cluster(&orders, &samples::table("default", "orders")).await?;
    let auditor = stage.start_auditor("orders", &checker);

    // The operator crashes while the node is drained. Kubernetes restarts it without help from the
    // test.
    set_replicas(&mut orders, 4)?;
    crash_at_each(stage, &["after:drain"], &orders).await?;
    stage.await_settled("orders").await?;
    await_claims(stage, 4).await?;

    set_replicas(&mut orders, 3)?;
    crash_at_each(stage, &SCALE_DOWN, &orders).await?;
    stage.await_settled("orders").await?;
    await_claims(stage, 3).await?;
    stage.log("the scale-down is done");

    let before = stage.pod_uids("orders").await?;
    orders.spec.pools.first_mut().context("the cluster has no pool")?.resources =
        samples::requests("60m", "528Mi");
    crash_at_each(stage, &ROLL, &orders).await?;
    // An operator without fault points takes over, once the Lease of the crashed one has expired.
    stage.ensure_operator().await?;
    stage.await_settled("orders").await?;
    let now = stage.pod_uids("orders").await?;
    ensure!(
        now.iter().all(|(name, uid)| before.get(name) != Some(uid)),
        "not every pod was replaced: {now:?}"
    );

    auditor.check()?;
    stage.record("deaths of the operator", 1 + SCALE_DOWN.len() + ROLL.len());
    stage.record("pods and claims deleted, none early", auditor.deletions().all.len());
    let verdict = checker.finish_without_failures().await?;
    stage.record("longest gap", format!("{} ms", verdict.report.longest_gap_ms));
    Ok(())
}

/// Applies a change with an operator that crashes at the first fault point, then runs one that
/// crashes at the second, and so on.
async fn crash_at_each(stage: &Stage, faults: &[&str], orders: &KVCluster) -> anyhow::Result<()> {
    for (number, fault) in faults.iter().enumerate() {
        stage.kube.set_fault(fault).await?;
        if number == 0 {
            stage.declare(orders).await?;
        }
        stage.kube.await_fault(fault).await?;
        stage.log(format_args!("the operator crashed {}", fault.replace(':', " ")));
    }
    Ok(())
}

fn set_replicas(orders: &mut KVCluster, replicas: i32) -> anyhow::Result<()> {
    orders.spec.pools.first_mut().context("the cluster has no pool")?.replicas = Some(replicas);
    Ok(())
}

async fn await_claims(stage: &Stage, expected: usize) -> anyhow::Result<()> {
    until_every("the claims of removed nodes are gone", POLL_INTERVAL, async || {
        let count = stage.claims("orders").await?.len();
        ensure!(count == expected, "there are {count} claims");
        Ok(())
    })
    .await
}
