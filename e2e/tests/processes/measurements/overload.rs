//! Tests that a small cluster keeps serving in a tenfold overload, stays observable, and recovers.
//!
//! The clients use the client library with its retries. They start puts at a fixed rate, whatever the cluster does.
//! `E2E_SECONDS` is the duration of the overload.

use std::time::Duration;

use anyhow::ensure;
use e2e::commands::trilith;
use e2e::http_connection::HttpConnection;
use e2e::{Cluster, ClusterOptions, Scenario, limit, scenario};
use futures::future::join_all;
use pod::ControlGroup;
use tokio::task::JoinSet;
use tokio::time::{Instant, interval, sleep_until, timeout};
use trilith_client::{PutOptions, Table};

const CORES_PER_NODE: f64 = 0.17;
const TABLES: usize = 4;
const PARTITIONS_PER_TABLE: u32 = 50;
/// Each has its own connections.
const CLIENTS: usize = 16;
const KEYS: usize = 100_000;
const DEADLINE: Duration = Duration::from_secs(2);
/// The puts in flight while the capacity is measured.
const CAPACITY_WINDOW: usize = 512;
const CAPACITY_TIME: Duration = Duration::from_secs(10);
const OVERLOAD_FACTOR: f64 = 10.0;
/// The successful puts in the overload, as a fraction of the capacity.
const MIN_GOODPUT: f64 = 0.5;
const LIGHT_PUTS_PER_SECOND: f64 = 20.0;
const MAX_RECOVERY_TIME: Duration = Duration::from_secs(15);
const PROBE_INTERVAL: Duration = Duration::from_secs(2);
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make bench-limits"]
async fn an_overloaded_cluster_keeps_serving_and_recovers() -> anyhow::Result<()> {
    let scenario = Scenario::start("overload")?;
    // They must outlive the nodes.
    let mut control_groups = Vec::new();
    let arguments = vec!["--memory=512MiB".to_owned(), "--worker-threads=1".to_owned()];
    let cluster = Cluster::form(ClusterOptions { arguments, ..ClusterOptions::default() }).await?;
    let tables = create_tables(&cluster).await?;
    for node in cluster.running() {
        let control_group = ControlGroup::for_processor_quota()?;
        control_group.set_processor_quota(CORES_PER_NODE)?;
        control_group.add(cluster.process_id(node)?)?;
        control_groups.push(control_group);
    }
    let capacity = capacity(&tables).await;
    scenario.log(format_args!("the capacity is {capacity:.0} puts per second"));

    let duration = scenario::duration_or(60);
    let overload = put_at_rate(&tables, capacity * OVERLOAD_FACTOR, duration);
    let (successful_fraction, ()) = tokio::try_join!(overload, probe(&cluster, duration))?;
    let goodput = successful_fraction * OVERLOAD_FACTOR;
    scenario.log(format_args!("the overloaded cluster served {goodput:.2} times its capacity"));
    ensure!(goodput >= MIN_GOODPUT, "too few puts have succeeded");

    limit::until("all puts of a light load succeed", MAX_RECOVERY_TIME, async || {
        ensure!(put_at_rate(&tables, LIGHT_PUTS_PER_SECOND, DEADLINE).await? >= 1.0);
        Ok(())
    })
    .await?;
    scenario.log("the cluster has recovered");
    cluster.finish()
}

/// Returns a table for each client.
async fn create_tables(cluster: &Cluster) -> anyhow::Result<Vec<Table>> {
    let name = |number: usize| format!("table-{}", number % TABLES);
    for number in 0..TABLES {
        cluster.create_table(&name(number), PARTITIONS_PER_TABLE).await?;
    }
    (0..CLIENTS).map(|number| Ok(cluster.client()?.table(&name(number)))).collect()
}

async fn put_succeeds(table: Table, number: usize) -> bool {
    table.put(format!("key-{}", number % KEYS), vec![0; 256], PutOptions::default()).await.is_ok()
}

/// The successful puts per second of a closed loop, after a warm-up.
async fn capacity(tables: &[Table]) -> f64 {
    let measured_from = Instant::now() + CAPACITY_TIME / 2;
    let loops = tables.iter().cycle().zip(0..CAPACITY_WINDOW).map(async |(table, mut number)| {
        let mut successes = 0;
        while measured_from.elapsed() < CAPACITY_TIME {
            let has_succeeded = put_succeeds(table.clone(), number).await;
            successes += u32::from(has_succeeded && Instant::now() > measured_from);
            number += CAPACITY_WINDOW;
        }
        successes
    });
    let successes: u32 = join_all(loops).await.into_iter().sum();
    f64::from(successes) / measured_from.elapsed().as_secs_f64()
}

/// Returns the fraction of the puts that have succeeded.
async fn put_at_rate(tables: &[Table], per_second: f64, duration: Duration) -> anyhow::Result<f64> {
    let began = Instant::now();
    let count = (per_second * duration.as_secs_f64()) as usize;
    let mut running = JoinSet::new();
    let mut successes = 0;
    for (number, table) in (0..count).zip(tables.iter().cycle()) {
        sleep_until(began + Duration::from_secs_f64(number as f64 / per_second)).await;
        running.spawn(put_succeeds(table.clone().with_deadline(DEADLINE), number));
        while let Some(has_succeeded) = running.try_join_next() {
            successes += usize::from(has_succeeded?);
        }
    }
    ensure!(began.elapsed() < duration + DEADLINE, "this machine cannot start {per_second:.0} puts a second");
    successes += running.join_all().await.into_iter().map(usize::from).sum::<usize>();
    Ok(successes as f64 / count as f64)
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
