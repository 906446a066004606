//! Scenario 4. One of four machines fails. Writes must continue, the replicas must be rebuilt
//! elsewhere after the delay, and the machine must be used again when it returns.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use e2e::kubernetes::machines::{self, MachineResult};
use e2e::kubernetes::workload_checker::WorkloadChecker;
use e2e::kubernetes::{Stage, pods, samples};
use e2e::limit;
use e2e::until::until_every;
use e2e::workload_checker::report::NodeReport;
use kube::ResourceExt as _;

const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// The time for detection, election and retries.
const MAX_WRITE_TIME: Duration = Duration::from_secs(5);

pub async fn run(stage: &mut Stage) -> anyhow::Result<()> {
    let orders = samples::with_repair_delay(samples::cluster("orders", 4), "10s");
    let checker = stage.start_cluster(&orders, &samples::table("default", "orders")).await?;
    checker.await_more_writes(300).await?;

    let (lost, machine) = choose_node(stage, &checker).await?;
    checker.reset_gaps().await?;
    ensure!(
        machines::kill(&machine).await? == MachineResult::Done,
        "machines of this cluster cannot be killed"
    );
    stage.log(format_args!(
        "{machine} was killed, with {}, the leader of {} partitions",
        lost.name, lost.leaders
    ));
    await_rebuilt(&checker, &lost).await?;
    let report = checker.reset_gaps().await?;
    stage.record("longest gap of a dead machine", format!("{} ms", report.longest_gap_ms));
    stage.record("slowest write meanwhile", format!("{} ms", report.slowest_write_ms));
    stage.log("its replicas were rebuilt on other nodes, and its node was removed");

    ensure!(machines::start(&machine).await? == MachineResult::Done, "{machine} cannot be started");
    stage.kube.await_machine(&machine, true).await?;
    stage.await_settled("orders").await?;
    let cluster = checker.cluster().await?;
    let back = cluster.node(&lost.name).context("the node did not return")?;
    let held = cluster.partitions.iter().filter(|partition| partition.nodes.contains(&back.id)).count();
    ensure!(back.alive && back.state == "SERVING" && held > 0, "the node is not used again: {back:?}");
    ensure!(back.id != lost.id, "a removed identity came back");
    stage.log(format_args!("{} is back with {held} replicas", lost.name));
    let verdict = checker.finish().await?;
    stage.record("failed requests", verdict.report.failed_requests);
    // The slowest write was to a partition whose leader was on the killed machine.
    limit::check("the slowest write", Duration::from_millis(report.slowest_write_ms), MAX_WRITE_TIME)
}

/// A node to kill, and its machine. It is the only node on that machine, and leads some partitions.
pub async fn choose_node(stage: &Stage, checker: &WorkloadChecker) -> anyhow::Result<(NodeReport, String)> {
    let quiet = stage.kube.stable_machine()?.to_owned();
    let pods = stage.pods("orders").await?;
    let mut locations = Vec::new();
    for pod in &pods {
        locations.push((pod.name_any(), pods::machine(pod)?));
    }
    let alone = |machine: &str| locations.iter().filter(|(_, other)| other == machine).count() == 1;
    let cluster = checker.cluster().await?;
    let mut candidates: Vec<(NodeReport, String)> = locations
        .iter()
        .filter(|(_, machine)| *machine != quiet && alone(machine))
        .filter_map(|(name, machine)| Some((cluster.node(name)?.clone(), machine.clone())))
        .collect();
    candidates.sort_by_key(|(node, _)| node.leaders);
    let (node, machine) =
        candidates.pop().with_context(|| format!("the nodes are not spread: {locations:?}"))?;
    ensure!(node.leaders > 0, "{} leads no partition", node.name);
    Ok((node, machine))
}

async fn await_rebuilt(checker: &WorkloadChecker, lost: &NodeReport) -> anyhow::Result<()> {
    until_every("no replica is left on the killed machine", POLL_INTERVAL, async || {
        let cluster = checker.cluster().await?;
        let left = cluster.partitions.iter().filter(|partition| partition.nodes.contains(&lost.id)).count();
        ensure!(
            left == 0 && cluster.under_replicated == 0,
            "{left} replicas are left; {} partitions are under-replicated",
            cluster.under_replicated
        );
        let listed = cluster.nodes.iter().find(|node| node.id == lost.id && node.state != "REMOVED");
        ensure!(listed.is_none(), "its node is still {listed:?}");
        Ok(())
    })
    .await
}
