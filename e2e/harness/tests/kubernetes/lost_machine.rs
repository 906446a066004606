//! Scenario 4. One of four machines fails, and no other one is free. Writes must continue, the replicas must
//! be rebuilt on the other nodes after the delay, and the machine must be used again when it returns.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use e2e::kubernetes::machines::{self, MachineResult};
use e2e::kubernetes::workload_checker::WorkloadChecker;
use e2e::kubernetes::{Stage, pods, samples};
use e2e::limit;
use e2e::until::until_every;
use e2e::workload_checker::report::{ClusterReport, NodeReport};
use kube::ResourceExt as _;

const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// The time for detection, election and retries.
const MAX_WRITE_TIME: Duration = Duration::from_secs(5);

pub async fn run(stage: &mut Stage) -> anyhow::Result<()> {
    let orders = samples::with_repair_delay(samples::cluster("orders", 4), "10s");
    let checker = stage.start_cluster(&orders, &samples::table("default", "orders")).await?;
    checker.await_more_writes(300).await?;

    stage.kube.schedule_only_on(&stage.machines_of("orders").await?).await?;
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
    let (name, held) = until_every("a new node on the machine has replicas", POLL_INTERVAL, async || {
        let cluster = checker.cluster().await?;
        let new = cluster.nodes.iter().find(|node| node.host == machine && node.id != lost.id);
        let new = new.with_context(|| format!("the nodes are {:?}", cluster.nodes))?;
        let held = cluster.partitions.iter().filter(|partition| partition.nodes.contains(&new.id)).count();
        ensure!(new.alive && new.state == "serving" && held > 0, "the node is not used: {new:?}");
        Ok((new.name.clone(), held))
    })
    .await?;
    stage.await_node_deleted(&lost.name).await?;
    stage.await_settled("orders").await?;
    check_removed(&checker.cluster().await?, &lost)?;
    stage.log(format_args!("{machine} is back, and {name} has {held} replicas"));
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

/// Waits until other nodes have all replicas of a lost node, and it is removed.
pub async fn await_rebuilt(checker: &WorkloadChecker, lost: &NodeReport) -> anyhow::Result<()> {
    until_every("no replica is left on the killed machine", POLL_INTERVAL, async || {
        let cluster = checker.cluster().await?;
        let left = cluster.partitions.iter().filter(|partition| partition.nodes.contains(&lost.id)).count();
        ensure!(
            left == 0 && cluster.under_replicated == 0,
            "{left} replicas are left; {} partitions are under-replicated",
            cluster.under_replicated
        );
        check_removed(&cluster, lost)
    })
    .await
}

fn check_removed(cluster: &ClusterReport, lost: &NodeReport) -> anyhow::Result<()> {
    let listed = cluster.nodes.iter().find(|node| node.id == lost.id && node.state != "REMOVED");
    ensure!(listed.is_none(), "the lost node is a member: {listed:?}");
    Ok(())
}
