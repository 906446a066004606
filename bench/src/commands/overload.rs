//! Whether a small cluster survives a long overload, stays observable, and recovers.
//!
//! ```text
//!   capacity ─▶ light load ─▶ a multiple of the capacity, with probes ─▶ light load for 10 s ─▶ light load
//! ```
//!
//! The clients use the client library with its retries. They start puts at a fixed rate, whatever the cluster does.

use std::time::Duration;

use anyhow::ensure;
use bench::{
    cluster::{NODES, TrilithCluster, Usage, http, quotas::QuotaCluster},
    load::{Latencies, LatencySummary},
};
use futures::future::{join_all, try_join_all};
use proto::v1::CreateTableRequest;
use tokio::{
    process::Command,
    task::JoinSet,
    time::{Instant, sleep, sleep_until},
};
use trilith_client::{Client, Options, PutOptions, Table};

use super::{print, progress, quota_nodes::QuotaNodes};

const TABLES: usize = 4;
const PARTITIONS_PER_TABLE: u32 = 50;
/// Each has its own connections.
const CLIENTS: usize = 16;
const KEYS: u64 = 100_000;
const DEADLINE: Duration = Duration::from_secs(2);
/// The puts in flight while the capacity is measured.
const CAPACITY_WINDOW: usize = 512;
/// The puts per second of the light load. They are not batched, and most wake a partition. Three times as many
/// use three quarters of the quota, and their latency then follows the changing speed of the machine.
const LIGHT_LOAD: f64 = 20.0;
const MEASURED_TIME: Duration = Duration::from_secs(10);
const RECOVERY_TIME: Duration = Duration::from_secs(10);
/// After the recovery, the p50 and the p99 may be this many times what they were before.
const MAX_LATENCY_RATIO: f64 = 2.0;
const PROBE_INTERVAL: Duration = Duration::from_secs(2);

/// Flags of `overload`.
#[derive(Debug, clap::Args)]
pub struct OverloadArguments {
    #[command(flatten)]
    nodes: QuotaNodes,
    /// The processor quota of all three nodes together.
    #[arg(long, default_value_t = 0.5)]
    cores: f64,
    /// The rate of puts, as a multiple of the capacity.
    #[arg(long, default_value_t = 10.0)]
    factor: f64,
    /// The duration of the overload.
    #[arg(long, default_value_t = 300)]
    seconds: u64,
}

/// The results of puts or of probes.
struct Outcomes {
    latencies: Latencies,
    failed: u64,
    last_failure: String,
}

/// Runs `overload`.
pub async fn run(arguments: OverloadArguments) -> anyhow::Result<()> {
    let mut started =
        arguments.nodes.start(0, NODES, arguments.cores / NODES as f64, &["--memory=512MiB"]).await?;
    let cluster = &mut started.cluster;
    let tables = create_tables(cluster).await?;
    let capacity = capacity(&tables).await;
    progress(&format!("the capacity is {capacity:.0} puts/s"));
    ensure!(capacity > 0.0, "no put has succeeded");
    let light = async |time| put_at_rate(&tables, LIGHT_LOAD, time).await;
    light(RECOVERY_TIME).await?;
    let before = light(MEASURED_TIME).await?;

    let time = Duration::from_secs(arguments.seconds);
    let (during, probes) =
        tokio::join!(put_at_rate(&tables, capacity * arguments.factor, time), probe(cluster, time));
    let (during, (status, liveness, resident_bytes)) = (during?, probes?);
    // The last puts of the overload have taken this long to end.
    light(RECOVERY_TIME.saturating_sub(DEADLINE)).await?;
    let after = light(MEASURED_TIME).await?;

    let rows = [
        ("puts before", &before),
        ("puts during the overload", &during),
        ("trilith status", &status),
        ("liveness probes", &liveness),
        ("puts after 10 s", &after),
    ];
    rows.iter().try_for_each(|(name, outcomes)| print(&format!("{name}: {outcomes}\n")))?;
    let share = during.latencies.count() as f64 / time.as_secs_f64() / capacity;
    print(&format!("successful puts in the overload: {share:.2} × the capacity\n"))?;
    print(&format!("largest node: {} MiB of 512\n", resident_bytes >> 20))?;

    cluster.check()?;
    ensure!(status.failed + liveness.failed == 0, "the cluster did not always respond");
    let (normal, now) = (before.latencies.summary(), after.latencies.summary());
    let is_normal =
        |of: fn(&LatencySummary) -> u64| of(&now) as f64 <= of(&normal) as f64 * MAX_LATENCY_RATIO;
    let has_recovered = is_normal(|latency| latency.p50_us) && is_normal(|latency| latency.p99_us);
    ensure!(after.failed == 0 && has_recovered, "the cluster has not recovered");
    Ok(())
}

/// Returns a table for each client.
async fn create_tables(cluster: &QuotaCluster) -> anyhow::Result<Vec<Table>> {
    let connect = || Client::connect(cluster.endpoints(), Options::default());
    let name = |number: usize| format!("table-{}", number % TABLES);
    let clients = try_join_all((0..CLIENTS).map(|_| connect())).await?;
    for (number, client) in clients.iter().enumerate().take(TABLES) {
        let request = CreateTableRequest {
            name: name(number),
            partitions: PARTITIONS_PER_TABLE,
            wait: true,
            ..CreateTableRequest::default()
        };
        client.admin().create_table(request).await?;
    }
    let tables = clients.iter().enumerate();
    Ok(tables.map(|(number, client)| client.table(&name(number)).with_deadline(DEADLINE)).collect())
}

/// Returns the latency, counted from `start`.
async fn put(table: Table, number: u64, start: Instant) -> Result<Duration, String> {
    let done = table.put(format!("key-{}", number % KEYS), vec![0; 256], PutOptions::default()).await;
    done.map(|_| start.elapsed()).map_err(|error| error.to_string())
}

/// The successful puts per second of a closed loop, after a warm-up.
async fn capacity(tables: &[Table]) -> f64 {
    let measured_from = Instant::now() + MEASURED_TIME / 2;
    let clients = tables.iter().cycle().take(CAPACITY_WINDOW).zip(0..).map(async |(table, client)| {
        let (table, mut number, mut succeeded) = (table.clone().with_deadline(2 * MEASURED_TIME), client, 0);
        while measured_from.elapsed() < MEASURED_TIME {
            let is_done = put(table.clone(), number, Instant::now()).await.is_ok();
            succeeded += u32::from(is_done && Instant::now() > measured_from);
            number += CAPACITY_WINDOW as u64;
        }
        succeeded
    });
    f64::from(join_all(clients).await.into_iter().sum::<u32>()) / measured_from.elapsed().as_secs_f64()
}

async fn put_at_rate(tables: &[Table], per_second: f64, time: Duration) -> anyhow::Result<Outcomes> {
    let (begin, mut running, mut outcomes) = (Instant::now(), JoinSet::new(), Outcomes::new()?);
    for (number, table) in (0..(per_second * time.as_secs_f64()) as u64).zip(tables.iter().cycle()) {
        let due = begin + Duration::from_secs_f64(number as f64 / per_second);
        sleep_until(due).await;
        running.spawn(put(table.clone(), number, due));
        while let Some(done) = running.try_join_next() {
            outcomes.record(done?);
        }
    }
    ensure!(begin.elapsed() < time + DEADLINE, "this machine cannot start {per_second:.0} puts per second");
    running.join_all().await.into_iter().for_each(|done| outcomes.record(done));
    Ok(outcomes)
}

/// Runs `trilith status` and the liveness probes of Kubernetes. Returns their outcomes, and the most memory that a
/// node has used.
async fn probe(cluster: &QuotaCluster, time: Duration) -> anyhow::Result<(Outcomes, Outcomes, u64)> {
    let (begin, program) = (Instant::now(), TrilithCluster::program(None)?);
    let (mut status, mut liveness, mut resident_bytes) = (Outcomes::new()?, Outcomes::new()?, 0);
    while begin.elapsed() + PROBE_INTERVAL < time {
        let (start, endpoints) = (Instant::now(), cluster.endpoints().join(","));
        let output = Command::new(&program).args(["status", "--endpoint", &endpoints]).output().await?;
        // The exit code also says whether the cluster is healthy.
        let has_responded = String::from_utf8_lossy(&output.stdout).contains("node-1");
        let failure = || String::from_utf8_lossy(&output.stderr).into_owned();
        status.record(has_responded.then(|| start.elapsed()).ok_or_else(failure));
        for address in cluster.http_addresses() {
            let start = Instant::now();
            liveness.record(match http::get(&address, "/livez").await {
                Ok(response) if response.status == 200 => Ok(start.elapsed()),
                Ok(response) => Err(response.body),
                Err(error) => Err(error.to_string()),
            });
        }
        for id in cluster.process_ids() {
            resident_bytes = resident_bytes.max(Usage::of(&[id])?.resident_bytes);
        }
        sleep(PROBE_INTERVAL).await;
    }
    Ok((status, liveness, resident_bytes))
}

impl Outcomes {
    fn new() -> anyhow::Result<Self> {
        Ok(Self { latencies: Latencies::new()?, failed: 0, last_failure: String::new() })
    }

    fn record(&mut self, outcome: Result<Duration, String>) {
        match outcome {
            Ok(latency) => self.latencies.record(latency),
            Err(why) => (self.failed, self.last_failure) = (self.failed + 1, why),
        }
    }
}

impl std::fmt::Display for Outcomes {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let LatencySummary { p50_us, p99_us, max_us, .. } = self.latencies.summary();
        let [p50, p99, max] = [p50_us, p99_us, max_us].map(|micros| micros as f64 / 1e3);
        write!(
            out,
            "{} succeeded, p50 {p50:.1} ms, p99 {p99:.1} ms, max {max:.1} ms",
            self.latencies.count()
        )?;
        match self.failed {
            0 => Ok(()),
            failed => write!(out, "; {failed} failed, the last with: {}", self.last_failure.trim()),
        }
    }
}
