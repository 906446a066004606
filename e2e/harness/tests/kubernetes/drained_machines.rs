//! Scenario 30. All three machines of a cluster are replaced with `kubectl drain`, one after the other. The
//! volumes are bound to their machines, and the free machines have kept claims from a scale-down. No request
//! may fail, and no partition may ever lack a replica.

use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use crds::KVCluster;
use e2e::kubernetes::workload_checker::WorkloadChecker;
use e2e::kubernetes::{Stage, pods, samples};
use e2e::until::until_every;
use k8s_openapi::api::apps::v1::StatefulSet;
use kube::ResourceExt as _;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

pub async fn run(stage: &mut Stage) -> anyhow::Result<()> {
    let five = stage.kube.machines.get(..5).context("this scenario needs five machines")?;
    stage.kube.schedule_only_on(five).await?;
    let checker = stage.start_cluster(&orders(5), &samples::table("default", "orders")).await?;
    let old_sets = stage.stateful_sets("orders").await?;
    stage.declare(&orders(3)).await?;
    stage.await_settled("orders").await?;
    await_three_nodes(stage, &checker, &[]).await?;
    let claims = stage.claims("orders").await?.len();
    ensure!(claims >= 5, "only {claims} claims are left after the scale-down");

    let old_pods = stage.pods("orders").await?;
    let machines: Vec<String> = old_pods.iter().map(pods::machine).collect::<Result<_, _>>()?;
    let [first, second, third] = machines.as_slice() else { bail!("the pods run on {machines:?}") };
    let began = Instant::now();
    stage.await_allowed_evictions("orders", 0).await?;
    let drains = async {
        // Only the disruption budget makes a drain wait until the replicas have moved.
        drain(stage, first).await?;
        drain(stage, second).await?;
        // No machine is free for the third node. The first one stands for a new machine.
        stage.await_gone::<StatefulSet>(pods::stateful_set(&old_pods[0].name_any())?).await?;
        stage.kubectl(&format!("cordon {third}")).await?;
        stage.kubectl(&format!("uncordon {first}")).await?;
        drain(stage, third).await
    };
    checker.while_fully_replicated(drains).await?;

    await_three_nodes(stage, &checker, &old_sets).await?;
    stage.record_since("three machines replaced after", began);
    stage.await_settled("orders").await?;
    stage.await_condition::<KVCluster>("orders", "FaultTolerant", "True").await?;
    let used = stage.machines_of("orders").await?;
    ensure!(used.len() == 3 && !used.contains(second) && !used.contains(third), "the nodes run on {used:?}");
    checker.await_more_writes(300).await?;
    let verdict = checker.finish_without_failures().await?;
    stage.record("writes", verdict.report.acknowledged);
    stage.record("longest gap", format!("{} ms", verdict.report.longest_gap_ms));
    Ok(())
}

fn orders(nodes: i32) -> KVCluster {
    samples::keeping_claims(samples::cluster("orders", nodes))
}

/// Evicts only storage pods, because the operator and the workload checker are pinned to their machine.
pub async fn drain(stage: &Stage, machine: &str) -> anyhow::Result<()> {
    stage.kubectl(&format!("drain {machine} --pod-selector=app.kubernetes.io/component=storage")).await?;
    stage.log(format_args!("{machine} is drained"));
    Ok(())
}

/// Waits until there are exactly three nodes, none of them in an old `StatefulSet`, each with all partitions.
async fn await_three_nodes(
    stage: &Stage,
    checker: &WorkloadChecker,
    old_sets: &[String],
) -> anyhow::Result<()> {
    until_every("three nodes have all replicas", POLL_INTERVAL, async || {
        let sets = stage.stateful_sets("orders").await?;
        ensure!(sets.len() == 3 && !sets.iter().any(|set| old_sets.contains(set)), "there are {sets:?}");
        let pods = stage.pods("orders").await?;
        ensure!(pods.len() == 3, "there are {} pods", pods.len());
        let cluster = checker.cluster().await?;
        for pod in pods {
            let node = cluster.node(&pod.name_any()).context("a pod has no node")?;
            let has_all = cluster.partitions.iter().all(|partition| partition.nodes.contains(&node.id));
            ensure!(node.alive && node.state == "serving" && has_all, "a node lacks replicas: {node:?}");
        }
        ensure!(cluster.under_replicated == 0, "{} partitions lack replicas", cluster.under_replicated);
        Ok(())
    })
    .await
}
