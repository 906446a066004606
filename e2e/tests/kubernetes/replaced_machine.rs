//! Scenario 18. One machine of a cluster with three nodes fails, and the volumes are bound to their
//! machines. No other pod may be evicted. A temporary node takes over the replicas, and is removed
//! once the machine is back.

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use e2e::kubernetes::machines::{self, MachineResult};
use e2e::kubernetes::{Stage, samples};
use e2e::limit;
use e2e::until::until_every;

use crate::lost_machine::choose_node;

const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// Kubernetes itself needs at least 20 seconds to notice a dead machine.
const MAX_BUDGET_DELAY: Duration = Duration::from_secs(10);

pub async fn run(stage: &mut Stage) -> anyhow::Result<()> {
    let orders = samples::with_repair_delay(samples::cluster("orders", 3), "10s");
    let checker = stage.start_cluster(&orders, &samples::table("default", "orders")).await?;
    checker.await_more_writes(300).await?;

    let (lost, machine) = choose_node(stage, &checker).await?;
    ensure!(
        machines::kill(&machine).await? == MachineResult::Done,
        "machines of this cluster cannot be killed"
    );
    let killed = Instant::now();
    stage.log(format_args!("{machine} was killed, with {}", lost.name));
    stage.await_budget("orders", 0).await?;
    limit::check("the update of the budget", killed.elapsed(), MAX_BUDGET_DELAY)?;
    stage.kube.await_machine(&machine, true).await.context("Kubernetes noticed the dead machine first")?;
    stage.record("budget follows a dead machine after", format!("{} ms", killed.elapsed().as_millis()));

    until_every("a temporary node has replaced the lost one", POLL_INTERVAL, async || {
        let cluster = checker.cluster().await?;
        let listed = cluster.nodes.iter().any(|node| node.id == lost.id && node.state != "REMOVED");
        let added = cluster.node("orders-main-3").is_some_and(|node| node.alive && node.replicas > 0);
        ensure!(
            added && !listed && cluster.under_replicated == 0,
            "the nodes are {:?}, and {} partitions are under-replicated",
            cluster.nodes,
            cluster.under_replicated
        );
        Ok(())
    })
    .await?;
    stage.record_since("lost node replaced after", killed);

    ensure!(machines::start(&machine).await? == MachineResult::Done, "{machine} cannot be started");
    stage.kube.await_machine(&machine, true).await?;
    stage.await_settled("orders").await?;
    let claims = stage.claims("orders").await?.len();
    ensure!(claims == 3, "the cluster has {claims} claims: that of the temporary node was not deleted");
    let cluster = checker.cluster().await?;
    ensure!(cluster.node(&lost.name).is_some_and(|node| node.alive), "{} did not return", lost.name);
    checker.finish().await?;
    Ok(())
}
