//! One node with one copy of the data: the throughput, latency and processor time of each protocol.
//!
//! The load generator runs beside the node. On a machine with few cores they compete, and the node does
//! not reach the rates that it could. The processor time is that of the node alone.

use std::{fmt, sync::Arc, time::Duration};

use anyhow::{Context as _, ensure};
use bench::{
    cluster::{TrilithCluster, Usage, process::wait_until_idle},
    load::{self, Distribution, Keys, Load, LoadModel, LoadResult, Workload},
    report::{Machine, median, metric::thousands, table},
    target::{Rest, Routing},
};

use super::{
    Launcher, print, progress,
    system::{DEFAULT_CONNECTIONS, LoadTarget, System},
};

const KEYS: u64 = 10_000;
const KEY_SIZE: usize = 16;
const VALUE_SIZE: usize = 256;
/// Operations in flight.
const IN_FLIGHT: usize = 64;
/// Clients of the gRPC stream. Each has several operations in flight.
const STREAMS: usize = 4;
const WARM_UP: Duration = Duration::from_millis(500);
/// How long to wait for background work such as compaction.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);

/// Flags of `node`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  trilith-bench node --markdown
  trilith-bench node --rounds 1 --seconds 1
  trilith-bench node --put-rate 20000 --get-rate 100000")]
pub struct NodeArguments {
    #[command(flatten)]
    launcher: Launcher,
    /// Puts per second in the measurements at a fixed rate.
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..))]
    put_rate: u32,
    /// Gets per second in the measurements at a fixed rate.
    #[arg(long, default_value_t = 50_000, value_parser = clap::value_parser!(u32).range(1..))]
    get_rate: u32,
    /// Partitions of the table.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    partitions: u32,
    /// Number of rounds. The table shows medians over them.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Seconds of load per measurement. A node that does not reach the fixed rate takes longer.
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
    /// Print the table as Markdown.
    #[arg(long)]
    markdown: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Protocol {
    Grpc,
    GrpcStream,
    Redis,
    Rest,
}

/// One row of the table.
struct Row {
    protocol: Protocol,
    /// 0 for puts, 1 for gets.
    read_share: f64,
    in_flight: usize,
    /// Operations per second. `None`: as many as possible.
    rate: Option<u32>,
    samples: Vec<Sample>,
}

/// The result of one round.
#[derive(Debug, Clone, Copy)]
struct Sample {
    per_second: f64,
    p50_ms: f64,
    p99_ms: f64,
    /// The processor time of the node for one operation.
    cpu_us: f64,
}

/// Runs `node`.
pub async fn run(arguments: NodeArguments) -> anyhow::Result<()> {
    let mut machine = Machine::detect(&arguments.launcher.work_dir);
    let mut rows = rows(arguments.put_rate, arguments.get_rate);
    let launcher = Launcher { nodes: 1, ..arguments.launcher };
    progress("starting one node");
    let started = launcher.start_trilith(arguments.partitions, false).await?;
    let cluster = &started.cluster;
    cluster.wait_for_leaders("default").await?;
    machine.versions.push(format!("trilith {}", cluster.version().await?));
    // Every get must find a value.
    let write_all = Load { operations: Some(KEYS), ..load(Distribution::Sequential, 0.0, IN_FLIGHT) };
    Protocol::Redis.run(cluster, &write_all).await?;

    for round in 0..arguments.rounds {
        for row in &mut rows {
            let sample = row.measure(cluster, Duration::from_secs(arguments.seconds)).await?;
            progress(&format!(
                "round {} of {}: {}",
                round + 1,
                arguments.rounds,
                row.cells(&[sample]).join(", ")
            ));
            row.samples.push(sample);
        }
    }
    started.cluster.stop().await?;

    let header = ["protocol", "load", "operations", "p50", "p99", "CPU time per operation", "per core"];
    let mut cells = vec![header.map(str::to_owned).to_vec()];
    cells.extend(rows.iter().map(|row| row.cells(&row.samples)));
    let table = if arguments.markdown { table::markdown(&cells) } else { table::aligned(&cells) };
    print(&format!("{machine}\n\n{}\n", table.join("\n")))
}

/// For each protocol: the fixed rates, full speed, and the latency of one client.
fn rows(put_rate: u32, get_rate: u32) -> Vec<Row> {
    let row = |protocol, read_share, in_flight, rate| Row {
        protocol,
        read_share,
        in_flight,
        rate,
        samples: Vec::new(),
    };
    let of_protocol = |protocol| {
        [
            row(protocol, 0.0, IN_FLIGHT, Some(put_rate)),
            row(protocol, 1.0, IN_FLIGHT, Some(get_rate)),
            row(protocol, 0.0, IN_FLIGHT, None),
            row(protocol, 1.0, IN_FLIGHT, None),
            row(protocol, 0.0, 1, None),
            row(protocol, 1.0, 1, None),
        ]
    };
    let protocols = [Protocol::Grpc, Protocol::GrpcStream, Protocol::Redis, Protocol::Rest];
    protocols.into_iter().flat_map(of_protocol).collect()
}

/// A closed loop over all keys.
fn load(distribution: Distribution, read_share: f64, clients: usize) -> Load {
    let keys = Keys::new(KEYS, KEY_SIZE, distribution);
    let workload = Workload::new(keys, (VALUE_SIZE, VALUE_SIZE), read_share, 1);
    Load::closed(clients, Duration::from_mins(1), workload)
}

impl Row {
    async fn measure(&self, cluster: &TrilithCluster, duration: Duration) -> anyhow::Result<Sample> {
        let mut load = load(Distribution::Uniform, self.read_share, self.in_flight).with_warm_up(WARM_UP);
        load.duration = duration;
        if let Some(rate) = self.rate {
            load.model = LoadModel::Open { per_second: f64::from(rate) };
        }
        if self.protocol == Protocol::GrpcStream && self.in_flight > STREAMS {
            load.clients = STREAMS;
            load = load.with_window(self.in_flight / STREAMS);
        }
        let node = cluster.process_ids()?;
        wait_until_idle(&node, IDLE_TIMEOUT).await?;
        let before = Usage::of(&node)?.cpu_seconds;
        let context = || format!("{}, {}", self.protocol, self.load());
        let measured = self.protocol.run(cluster, &load).await.with_context(context)?;
        let cpu_seconds = Usage::of(&node)?.cpu_seconds - before;
        let why = measured.last_failure.as_deref().unwrap_or_default();
        ensure!(measured.failed == 0, "{}: {} operations failed: {why}", context(), measured.failed);
        ensure!(measured.missing == 0, "{}: {} keys are missing", context(), measured.missing);
        Ok(Sample {
            per_second: measured.per_second,
            p50_ms: measured.corrected.p50_us as f64 / 1_000.0,
            p99_ms: measured.corrected.p99_us as f64 / 1_000.0,
            cpu_us: cpu_seconds * 1e6 / measured.succeeded as f64,
        })
    }

    fn load(&self) -> String {
        let operation = if self.read_share > 0.0 { "get" } else { "put" };
        match self.rate {
            Some(rate) => format!("{operation}, {}/s", thousands(rate.into())),
            None if self.in_flight == 1 => format!("{operation}, one client"),
            None => format!("{operation}, {} in flight", self.in_flight),
        }
    }

    /// The cells of the row, with medians of these samples.
    fn cells(&self, samples: &[Sample]) -> Vec<String> {
        let median_of = |value: fn(&Sample) -> f64| {
            median(&samples.iter().map(value).collect::<Vec<_>>()).unwrap_or_default()
        };
        let cpu_us = median_of(|sample| sample.cpu_us);
        vec![
            self.protocol.to_string(),
            self.load(),
            format!("{}/s", thousands(median_of(|sample| sample.per_second))),
            format!("{:.2} ms", median_of(|sample| sample.p50_ms)),
            format!("{:.2} ms", median_of(|sample| sample.p99_ms)),
            format!("{cpu_us:.0} µs"),
            format!("{}/s", thousands(1e6 / cpu_us.max(1.0))),
        ]
    }
}

impl Protocol {
    async fn run(self, cluster: &TrilithCluster, load: &Load) -> anyhow::Result<LoadResult> {
        let (system, endpoints) = match self {
            Self::Grpc => (System::Trilith, cluster.endpoints()),
            Self::GrpcStream => (System::TrilithStream, cluster.endpoints()),
            Self::Redis => (System::Redis, vec![cluster.redis_address(0)]),
            Self::Rest => return Ok(load::run(&Arc::new(Rest::open(cluster.http_address(0))), load).await?),
        };
        let (connections, table, routing) = (DEFAULT_CONNECTIONS, "default", Routing::Leader);
        system.load(&LoadTarget { endpoints: &endpoints, connections, table, routing }, load).await
    }
}

impl fmt::Display for Protocol {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            Self::Grpc => "gRPC",
            Self::GrpcStream => "gRPC stream",
            Self::Redis => "Redis",
            Self::Rest => "REST",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_shows_medians_and_what_one_core_can_do() {
        let rows = rows(10_000, 50_000);
        let sample = |per_second, cpu_us| Sample { per_second, p50_ms: 0.5, p99_ms: 2.0, cpu_us };
        let samples = [sample(9_000.0, 40.0), sample(10_000.0, 50.0), sample(9_900.0, 90.0)];
        assert_eq!(
            rows[0].cells(&samples),
            ["gRPC", "put, 10,000/s", "9,900/s", "0.50 ms", "2.00 ms", "50 µs", "20,000/s"]
        );
        let loads: Vec<_> = rows.iter().take(6).map(Row::load).collect();
        assert_eq!(
            loads[1..],
            ["get, 50,000/s", "put, 64 in flight", "get, 64 in flight", "put, one client", "get, one client"]
        );
    }
}
