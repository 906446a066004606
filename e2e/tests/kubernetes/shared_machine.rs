//! Scenario 17. A pod has to share a machine, because all others are cordoned. Once they are free
//! again, this is reported, and one pod is moved. No request of an application may fail.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use crds::KVCluster;
use crds::cluster::RebalanceMode;
use e2e::kubernetes::{Stage, pods, samples};
use e2e::until::until_every;
use k8s_openapi::api::core::v1::Node;
use kube::{Api, ResourceExt as _};

const POLL_INTERVAL: Duration = Duration::from_millis(300);

pub async fn run(stage: &mut Stage) -> anyhow::Result<()> {
    let orders = samples::cluster("orders", 3);
    let checker = stage.start_cluster(&orders, &samples::table("default", "orders")).await?;
    checker.await_more_writes(300).await?;
    ensure!(machines(stage).await?.len() == 3, "the nodes are not spread: {:?}", machines(stage).await?);
    // So that the report can be seen.
    stage.declare(&samples::with_rebalance_mode(orders.clone(), RebalanceMode::Disabled)).await?;

    let all = stage.pods("orders").await?;
    let (first, last) = (all.first().context("no pods")?, all.last().context("no pods")?);
    let shared = pods::machine(first)?;
    let nodes: Api<Node> = Api::all(stage.kube.client.clone());
    for machine in stage.kube.machines.iter().filter(|machine| **machine != shared) {
        nodes.cordon(machine).await?;
    }
    let (name, before) = (last.name_any(), last.uid());
    stage.delete::<k8s_openapi::api::core::v1::Pod>(&name).await?;
    let (client, namespace) = (&stage.kube.client, &stage.namespace);
    pods::await_replacement(client, namespace, &name, before.as_deref()).await?;
    for machine in &stage.kube.machines {
        nodes.uncordon(machine).await?;
    }
    let phrase = format!("shares machine {shared}");
    let reason = ("Degraded", "True", "SharedMachine", phrase.as_str());
    stage.await_reason::<KVCluster>("orders", reason).await?;
    stage.log(format_args!("{name} has to share {shared}, and this is reported"));

    let before = stage.pod_uids("orders").await?;
    let began = Instant::now();
    stage.declare(&orders).await?;
    until_every("every node has its own machine", POLL_INTERVAL, async || {
        let machines = machines(stage).await?;
        ensure!(machines.len() == 3, "they run on {machines:?}");
        Ok(())
    })
    .await?;
    stage.await_settled("orders").await?;
    stage.record_since("spread again after", began);
    let after = stage.pod_uids("orders").await?;
    let moved = after.iter().filter(|(name, uid)| before.get(*name) != Some(*uid)).count();
    ensure!(moved == 1, "{moved} pods were restarted, not one");
    checker.finish_without_failures().await?;
    Ok(())
}

/// The machines that the pods run on.
async fn machines(stage: &Stage) -> anyhow::Result<BTreeSet<String>> {
    stage.pods("orders").await?.iter().map(pods::machine).collect()
}
