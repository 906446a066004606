//! Scenario 17. Three nodes start on two machines, because all others are cordoned. The cluster is ready, but
//! the status says that it survives nothing, and a pending pod asks for a machine. Once there is one, one
//! node is replaced, and no request of an application fails.
//!
//! This is the same with volumes that are bound to machines, and with those that are not.

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use crds::KVCluster;
use crds::cluster::status::Survives;
use e2e::kubernetes::{Stage, pods, samples};
use e2e::until::until_every;

const POLL_INTERVAL: Duration = Duration::from_millis(300);

pub async fn run(stage: &mut Stage) -> anyhow::Result<()> {
    stage.ensure_operator().await?;
    share_and_spread(stage, "bound volumes", None).await?;
    let Some(class) = stage.kube.network_storage_class().await? else {
        stage.record("network volumes", "skipped: there is no such storage class");
        return Ok(());
    };
    stage.recreate_namespace().await?;
    share_and_spread(stage, "network volumes", Some(class)).await
}

async fn share_and_spread(stage: &mut Stage, volumes: &str, class: Option<String>) -> anyhow::Result<()> {
    stage.kube.schedule_only_on(stage.kube.machines.get(..2).context("there is only one machine")?).await?;
    let mut orders = samples::cluster("orders", 3);
    orders.spec.pools[0].storage.storage_class_name = class;
    stage.declare(&orders).await?;
    stage.declare(&samples::table("default", "orders")).await?;
    let checker = stage.start_checker("orders", "default").await?;
    stage.await_ready("orders", "default").await?;
    checker.await_first_write().await?;
    checker.await_more_writes(300).await?;

    let before = until_every("a fourth pod waits for a machine", POLL_INTERVAL, async || {
        let (scheduled, pending): (Vec<_>, Vec<_>) =
            stage.pods("orders").await?.into_iter().partition(|pod| pods::machine(pod).is_ok());
        ensure!(scheduled.len() == 3, "{} pods are scheduled", scheduled.len());
        ensure!(pending.len() == 1, "{} pods are pending", pending.len());
        Ok(pods::uids(&scheduled))
    })
    .await?;
    stage.await_reason::<KVCluster>("orders", ("FaultTolerant", "False", "SharedMachine", "")).await?;
    stage.await_survives("orders", Survives::Nothing).await?;
    stage.await_condition::<KVCluster>("orders", "Ready", "True").await?;
    stage.log("two nodes share a machine, and this is reported");

    let auditor = stage.start_auditor("orders", &checker);
    stage.kube.uncordon_all().await?;
    let began = Instant::now();
    stage.await_survives("orders", Survives::Zone).await?;
    stage.await_settled("orders").await?;
    let after = until_every("three nodes have a machine each", POLL_INTERVAL, async || {
        let machines = stage.machines_of("orders").await?;
        let pods = stage.pod_uids("orders").await?;
        ensure!(pods.len() == 3 && machines.len() == 3, "{} pods run on {machines:?}", pods.len());
        Ok(pods)
    })
    .await?;
    stage.record_since(&format!("spread with {volumes} after"), began);
    let replaced = after.iter().filter(|(name, uid)| before.get(*name) != Some(*uid)).count();
    ensure!(replaced == 1, "{replaced} pods were replaced, not one");
    auditor.check()?;
    checker.finish_without_failures().await?;
    Ok(())
}
