//! Scenario 6. A machine is disconnected while its node is the leader. Clients there must not read
//! stale data, no write may be lost, and the node must follow again after the reconnection.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use e2e::kubernetes::machines::{self, MachineResult};
use e2e::kubernetes::workload_checker::WorkloadChecker;
use e2e::kubernetes::{Stage, pods, samples};
use e2e::until::until_every;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;

const POLL_INTERVAL: Duration = Duration::from_millis(300);

pub async fn run(stage: &mut Stage) -> anyhow::Result<()> {
    // No repair is needed, because the machine returns.
    let orders = samples::with_repair_delay(samples::cluster("orders", 3), "10m");
    let mut table = samples::table("default", "orders");
    // With one partition the disconnected node is the leader of the whole table.
    table.spec.partitions = 1;
    let checker = stage.start_cluster(&orders, &table).await?;

    leader_on_other_machine(stage, &checker).await?;
    stage.await_settled("orders").await?;
    // The leader after all moves have finished.
    let leader = leader_on_other_machine(stage, &checker).await?;
    let name = leader.name_any();
    let machine = pods::machine(&leader)?;
    let reader = stage.start_isolated_reader(&machine, &pods::address(&leader)?, "default").await?;
    until_every("the isolated reader reads", POLL_INTERVAL, async || {
        ensure!(reader.observations().await?.observations.len() > 50, "too few reads");
        Ok(())
    })
    .await?;
    let failures_before = reader.observations().await?.failures;

    checker.reset_gaps().await?;
    ensure!(
        machines::disconnect(&machine).await? == MachineResult::Done,
        "machines of this cluster cannot be disconnected"
    );
    stage.log(format_args!("{machine} is disconnected, with the leader {name}"));
    // These writes need a new leader, because there is only one partition.
    checker.await_more_writes(500).await?;
    let report = checker.reset_gaps().await?;
    stage.record("longest gap of a disconnected leader", format!("{} ms", report.longest_gap_ms));
    ensure!(machines::reconnect(&machine).await? == MachineResult::Done, "{machine} cannot be reconnected");
    stage.kube.await_machine(&machine, true).await?;
    stage.await_settled("orders").await?;
    until_every("the reconnected node follows the leader", POLL_INTERVAL, async || {
        let cluster = checker.cluster().await?;
        let back = cluster.node(&name).context("the node is missing")?;
        ensure!(
            back.alive && back.state == "serving" && cluster.under_replicated == 0,
            "the node is {back:?}"
        );
        Ok(())
    })
    .await?;

    let seen = reader.observations().await?;
    // The node keeps receiving reads, and must reject them once its lease has expired.
    ensure!(seen.failures > failures_before, "the disconnected node still served reads");
    let stale = checker.stale(&seen.observations).await?;
    let all = seen.observations.len();
    ensure!(stale.is_empty(), "{} of {all} reads were stale: {:?}", stale.len(), stale.first());
    stage.record("reads on the disconnected machine, none stale", all);
    stage.record("reads rejected there", seen.failures);
    let verdict = checker.finish().await?;
    stage.record("failed requests", verdict.report.failed_requests);
    Ok(())
}

/// The pod of the leader. If it is on the machine of the workload checker, the pod is deleted to
/// move the leader.
async fn leader_on_other_machine(stage: &Stage, checker: &WorkloadChecker) -> anyhow::Result<Pod> {
    let quiet = stage.kube.stable_machine()?;
    until_every("the leader is on another machine", POLL_INTERVAL, async || {
        let cluster = checker.cluster().await?;
        let id = cluster.partitions.first().and_then(|partition| partition.leader.as_ref());
        let leader = cluster.nodes.iter().find(|node| Some(&node.id) == id).context("there is no leader")?;
        let pod = stage.pod(&leader.name).await?;
        if pods::machine(&pod)? == quiet {
            // A node hands over its leaders when it stops.
            pods::delete(&stage.kube.client, &stage.namespace, &leader.name).await?;
            anyhow::bail!("the leader {} is on the machine of the workload checker", leader.name);
        }
        Ok(pod)
    })
    .await
}
