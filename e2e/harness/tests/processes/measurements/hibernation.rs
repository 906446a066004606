//! Tests that idle partitions cost little while a node is down.
//!
//! With `E2E_SECONDS=900`, the node is down for that long, and there are a thousand partitions.

use std::time::Duration;

use anyhow::ensure;
use e2e::{Cluster, ClusterOptions, Scenario, limit, scenario, until};
use proto::v1::{GetRequest, PutRequest};

/// How soon a partition hibernates. The default is longer.
const HIBERNATION_DELAY: &str = "1s";
/// The processor time with all nodes is measured for as long as the outage, but at most this long.
const MAX_BASELINE: Duration = Duration::from_secs(60);
/// Processor time that does not depend on the partitions, and differs between measurements. Without
/// hibernation, the partitions use several times as much.
const MAX_NOISE: Duration = Duration::from_millis(250);
/// How long the partitions may take to elect leaders, and then to become idle.
const MAX_HIBERNATION_TIME: Duration = Duration::from_secs(60);
const SURVIVORS: [usize; 2] = [0, 1];

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-load"]
async fn idle_partitions_hibernate_while_a_node_is_down() -> anyhow::Result<()> {
    let scenario = Scenario::start("hibernation")?;
    let arguments = ["--hibernate-after", HIBERNATION_DELAY].map(str::to_owned).to_vec();
    let outage = scenario::duration_or(5);
    let partitions = if outage > MAX_BASELINE { 1_000 } else { 300 };
    let options = ClusterOptions { partitions, arguments, ..ClusterOptions::default() };
    let mut cluster = Cluster::form(options).await?;
    await_hibernation(&cluster, partitions).await?;
    let before = Usage::measure(&cluster, outage.min(MAX_BASELINE)).await?;
    scenario.log(format_args!("with all nodes: {before:?}"));

    cluster.kill9(2)?;
    // By then, the partitions have elected new leaders.
    cluster.await_health(SURVIVORS.len()).await?;
    let put = PutRequest { key: "a".into(), value: "1".into(), ..PutRequest::default() };
    cluster.kv_at(0)?.put(put).await?;
    await_hibernation(&cluster, partitions).await?;
    let after = Usage::measure(&cluster, outage).await?;
    scenario.log(format_args!("without one node: {after:?}"));
    let noise = MAX_NOISE.div_duration_f64(outage);
    ensure!(!limit::is_enforced() || after.cores <= 2.0 * before.cores + noise, "{before:?}, then {after:?}");
    ensure!(after.memory_bytes <= before.memory_bytes / 10 * 13, "{before:?}, then {after:?}");

    cluster.start(2).await?;
    let get = GetRequest { key: "a".into(), stale: true, ..GetRequest::default() };
    until("the restarted node has the write", async || {
        let item = cluster.kv_at(2)?.get(get.clone()).await?.into_inner().item;
        ensure!(item.as_ref().is_some_and(|item| item.value == "1"), "{item:?}");
        Ok(())
    })
    .await?;
    cluster.await_healthy().await?;
    await_hibernation(&cluster, partitions).await?;
    scenario.log("the restarted node has caught up, and all partitions hibernate again");
    cluster.finish()
}

/// Waits until all partitions of the table hibernate on all running nodes. The metadata group is
/// always in use.
pub(super) async fn await_hibernation(cluster: &Cluster, partitions: u32) -> anyhow::Result<()> {
    limit::until("all partitions hibernate", MAX_HIBERNATION_TIME, async || {
        for node in cluster.running() {
            let hibernating = cluster.metric(node, "trilith_replicas_hibernating").await?;
            ensure!(hibernating >= u64::from(partitions), "only {hibernating} on node {node}");
        }
        Ok(())
    })
    .await
}

/// Measures how many cores these nodes use together.
pub(super) async fn used_cores(cluster: &Cluster, nodes: &[usize], over: Duration) -> anyhow::Result<f64> {
    let processor_time =
        || -> anyhow::Result<Duration> { nodes.iter().map(|node| cluster.processor_time_of(*node)).sum() };
    let before = processor_time()?;
    tokio::time::sleep(over).await;
    Ok(processor_time()?.saturating_sub(before).div_duration_f64(over))
}

/// What the surviving nodes use together.
#[derive(Debug)]
struct Usage {
    cores: f64,
    memory_bytes: u64,
}

impl Usage {
    async fn measure(cluster: &Cluster, over: Duration) -> anyhow::Result<Self> {
        let cores = used_cores(cluster, &SURVIVORS, over).await?;
        let memory: anyhow::Result<u64> = SURVIVORS.iter().map(|node| cluster.memory_of(*node)).sum();
        Ok(Self { cores, memory_bytes: memory? })
    }
}
