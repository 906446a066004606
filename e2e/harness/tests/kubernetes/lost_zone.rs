//! Scenario 31. A zone with two of five nodes is lost for good, while the spec is invalid. The dead pods leave
//! the Service before Kubernetes notices. All replicas are rebuilt, no acknowledged write is lost, and the
//! status says at each stage what the cluster survives.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use crds::KVCluster;
use crds::cluster::status::Survives;
use e2e::kubernetes::machines::{self, MachineResult};
use e2e::kubernetes::workload_checker::WorkloadChecker;
use e2e::kubernetes::{Stage, samples};
use e2e::until::until_every;
use e2e::workload_checker::report::NodeReport;
use futures::future::try_join_all;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::api::ListParams;
use serde_json::json;

use crate::lost_machine::await_rebuilt;

const POLL_INTERVAL: Duration = Duration::from_millis(300);
const INVALID: (&str, &str, &str, &str) = ("Ready", "False", "Invalid", "memory");

pub async fn run(stage: &mut Stage) -> anyhow::Result<()> {
    let five = stage.kube.machines.get(..5).context("this scenario needs five machines")?;
    stage.kube.schedule_only_on(five).await?;
    let orders = samples::with_memory(samples::cluster("orders", 5), "512Mi");
    let orders = samples::with_repair_delay(orders, "20s");
    let checker = stage.start_cluster(&orders, &samples::table("default", "orders")).await?;
    checker.await_more_writes(300).await?;
    stage.patch::<KVCluster>("orders", &json!({ "spec": { "config": { "memory": "1GiB" } } })).await?;
    stage.await_reason::<KVCluster>("orders", INVALID).await?;
    stage.await_survives("orders", Survives::Zone).await?;
    await_endpoints(stage, &[]).await?;

    let lost = choose_zone(stage, &checker).await?;
    let results = try_join_all(lost.iter().map(|node| machines::kill(&node.host))).await?;
    ensure!(!results.contains(&MachineResult::NotAllowed), "machines of this cluster cannot be killed");
    let killed = Instant::now();
    stage.log(format_args!("{} is lost, with {} and {}", lost[0].zone, lost[0].name, lost[1].name));
    await_endpoints(stage, &lost).await?;
    stage.record_since("out of the Service after", killed);
    for node in &lost {
        ensure!(stage.kube.is_machine_ready(&node.host).await?, "Kubernetes noticed {} first", node.host);
    }
    stage.await_survives("orders", Survives::Nothing).await?;

    for node in &lost {
        await_rebuilt(&checker, node).await?;
    }
    stage.record_since("all replicas rebuilt after", killed);
    stage.await_survives("orders", Survives::Machine).await?;
    stage.await_condition::<KVCluster>("orders", "Available", "True").await?;
    stage.await_reason::<KVCluster>("orders", INVALID).await?;
    checker.await_more_writes(300).await?;
    let verdict = checker.finish().await?;
    stage.record("writes", verdict.report.acknowledged);
    stage.record("failed requests", verdict.report.failed_requests);
    stage.record("longest gap", format!("{} ms", verdict.report.longest_gap_ms));

    // The next scenario needs the machines.
    for node in &lost {
        stage.kube.restore_machine(&node.host).await?;
    }
    Ok(())
}

/// Both nodes of a zone with two machines, ordered by machine. The operator does not run in this zone.
async fn choose_zone(stage: &Stage, checker: &WorkloadChecker) -> anyhow::Result<[NodeReport; 2]> {
    let stable = stage.kube.stable_machine()?;
    let mut nodes = checker.cluster().await?.nodes;
    nodes.retain(|node| node.state == "serving");
    nodes.sort_by_key(|node| (node.zone.clone(), node.host.clone()));
    let zones = nodes.chunk_by(|one, other| one.zone == other.zone);
    let mut pairs = zones.filter_map(|zone| <&[NodeReport; 2]>::try_from(zone).ok());
    let pair =
        pairs.find(|[one, other]| one.host != other.host && one.host != stable && other.host != stable);
    pair.cloned().with_context(|| format!("no zone has two machines that may be killed: {nodes:?}"))
}

/// Waits until the Service sends clients to all five pods, except those of the lost nodes.
async fn await_endpoints(stage: &Stage, lost: &[NodeReport]) -> anyhow::Result<()> {
    let of_service = ListParams::default().labels("kubernetes.io/service-name=orders");
    until_every("the Service has exactly the live pods", POLL_INTERVAL, async || {
        let slices = stage.api::<EndpointSlice>().list(&of_service).await?.items;
        let ready: BTreeSet<String> = slices
            .into_iter()
            .flat_map(|slice| slice.endpoints)
            .filter(|endpoint| endpoint.conditions.as_ref().and_then(|state| state.ready) != Some(false))
            .filter_map(|endpoint| endpoint.target_ref?.name)
            .collect();
        let has_lost = lost.iter().any(|node| ready.contains(&node.name));
        ensure!(!has_lost && ready.len() + lost.len() == 5, "it has {ready:?}");
        Ok(())
    })
    .await
}
