//! Tests that a small cluster keeps serving in a tenfold overload, stays observable, and recovers.
//!
//! The clients start puts at a fixed rate, whatever the cluster does. `E2E_SECONDS` is the duration of the overload.

use std::time::Duration;

use anyhow::ensure;
use e2e::commands::trilith;
use e2e::http_connection::HttpConnection;
use e2e::{Cluster, Scenario, limit, scenario};
use pod::ControlGroup;
use tokio::time::{Instant, interval, timeout};

use super::default_pods;
use super::load::{Client, Load};

const CORES_PER_NODE: f64 = 0.17;
const TABLES: [&str; 4] = ["1", "2", "3", "4"];
const PARTITIONS_PER_TABLE: u32 = 50;
/// Each client has its own connections. Together, their pools fit the puts in flight of the capacity.
const CLIENTS: [&str; 4] = ["-clients=16", "-pool-size=11", "-concurrency=512", "-deadline=2s"];
const CAPACITY_TIME: Duration = Duration::from_secs(8);
const OVERLOAD_FACTOR: f64 = 10.0;
/// The successful puts in the overload, as a fraction of the capacity.
const MIN_GOODPUT: f64 = 0.6;
const LIGHT_LOAD_TIME: Duration = Duration::from_secs(2);
const MAX_RECOVERY_TIME: Duration = Duration::from_secs(15);
const PROBE_INTERVAL: Duration = Duration::from_secs(2);
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make bench-limits"]
async fn a_cluster_serves_an_overload_by_our_library() -> anyhow::Result<()> {
    overload(Client::Library).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make bench-limits"]
async fn a_cluster_serves_an_overload_by_grpc_stubs() -> anyhow::Result<()> {
    overload(Client::Grpc).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make bench-limits"]
async fn a_cluster_serves_an_overload_by_redis_clients() -> anyhow::Result<()> {
    overload(Client::Redis).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make bench-limits"]
async fn a_cluster_serves_an_overload_by_rest_clients() -> anyhow::Result<()> {
    overload(Client::Rest).await
}

async fn overload(client: Client) -> anyhow::Result<()> {
    let scenario = Scenario::start("overload")?;
    // They must outlive the nodes.
    let mut control_groups = Vec::new();
    let cluster = Cluster::form(default_pods(&["--worker-threads=1"])?).await?;
    for table in TABLES {
        cluster.create_table(table, PARTITIONS_PER_TABLE).await?;
    }
    let tables = format!("-tables={}", TABLES.join(","));
    // With 0, a put waits for a connection until its deadline.
    let pool_timeout = format!("-pool-timeout={}ms", scenario::size_or("E2E_POOL_TIMEOUT_MS", 500)?);
    let load = Load::new(&cluster, client, &[&CLIENTS[..], &[&tables, &pool_timeout]].concat()).await?;
    for node in cluster.running() {
        let control_group = ControlGroup::for_processor_quota()?;
        control_group.set_processor_quota(CORES_PER_NODE)?;
        control_group.add(cluster.process_id(node)?)?;
        control_groups.push(control_group);
    }
    let capacity = load.run(CAPACITY_TIME, &["-warm-up=3s"]).await?.successful_per_second;
    scenario.log(format_args!("the capacity is {capacity:.0} puts per second"));

    let duration = scenario::duration_or(60);
    let rate = capacity * OVERLOAD_FACTOR;
    let flags = ["-warm-up=1s", &format!("-rate={rate}")];
    let (report, ()) = tokio::try_join!(load.run(duration, &flags), probe(&cluster, duration))?;
    let goodput = report.successful_per_second / capacity;
    scenario.log(format_args!("the overloaded cluster served {goodput:.2} times its capacity: {report:.0?}"));
    ensure!(report.started_per_second > rate * 0.95, "this machine cannot start {rate:.0} puts a second");

    let began = Instant::now();
    limit::until("all puts of a light load succeed", MAX_RECOVERY_TIME, async || {
        let report = load.run(LIGHT_LOAD_TIME, &["-rate=20"]).await?;
        ensure!(report.failures == 0, "{}", report.first_failure);
        Ok(())
    })
    .await?;
    scenario.log(format_args!("the cluster has recovered after {:.1?}", began.elapsed()));
    ensure!(goodput >= MIN_GOODPUT, "too few puts have succeeded");
    cluster.finish()
}

/// Each node must respond to the liveness probe of Kubernetes, and the cluster to `trilith status`.
async fn probe(cluster: &Cluster, duration: Duration) -> anyhow::Result<()> {
    let end = Instant::now() + duration;
    let mut ticks = interval(PROBE_INTERVAL);
    while Instant::now() < end {
        ticks.tick().await;
        for node in cluster.running() {
            let mut connection = HttpConnection::open(cluster.http_address(node)?).await?;
            let exchange = connection.exchange("GET /livez HTTP/1.1\r\nhost: localhost\r\n\r\n");
            let (head, body) = timeout(PROBE_TIMEOUT, exchange).await??;
            ensure!(head.starts_with("HTTP/1.1 200"), "node {node} is not alive: {body}");
        }
        // The exit status also says whether the cluster is healthy.
        let status = trilith(&cluster.endpoints(), &["status"]).await?;
        ensure!(status.stdout.contains("node-1"), "`trilith status` has failed: {}", status.stderr);
    }
    Ok(())
}
