//! `trilith-bench load`: puts load on a running cluster.

use std::time::Duration;

use anyhow::{Context as _, bail};
use bench::{
    load::{Distribution, Keys, Load, LoadModel, LoadResult, Workload},
    report::{metric::thousands, table},
    target::Routing,
};

use super::{
    print,
    system::{DEFAULT_CONNECTIONS, LoadTarget, System},
};

/// Flags of `load`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  trilith-bench load --target trilith --endpoints 127.0.0.1:7400,127.0.0.1:7410,127.0.0.1:7420
  trilith-bench load --target trilith-stream --endpoints 127.0.0.1:7400 --clients 4 --window 64
  trilith-bench load --target etcd --endpoints 127.0.0.1:2379 --rate 2000 --read-share 0.9")]
pub struct LoadArguments {
    /// The system under load, and the protocol.
    #[arg(long)]
    target: System,
    /// Addresses of its nodes, separated by commas.
    #[arg(long, value_delimiter = ',', required = true)]
    endpoints: Vec<String>,
    /// Number of concurrent clients.
    #[arg(long, default_value_t = 64)]
    clients: usize,
    /// TCP connections in total, shared by the clients. Each endpoint gets at least one.
    #[arg(long, default_value_t = DEFAULT_CONNECTIONS)]
    connections: usize,
    /// Operations in flight per client. More than 1 requires a target that pipelines.
    #[arg(long, default_value_t = 1)]
    window: usize,
    /// Start this many operations per second (open loop). By default the loop is closed.
    #[arg(long, value_name = "PER_SECOND")]
    rate: Option<f64>,
    /// Measured seconds.
    #[arg(long, default_value_t = 10.0)]
    duration: f64,
    /// Seconds of load before the measured time.
    #[arg(long, default_value_t = 1.0)]
    warm_up: f64,
    /// Stop after this many operations.
    #[arg(long)]
    operations: Option<u64>,
    /// Number of different keys.
    #[arg(long, default_value_t = 10_000)]
    keys: u64,
    /// Key size in bytes.
    #[arg(long, default_value_t = 16)]
    key_size: usize,
    /// Distribution of requests over the keys: uniform, zipf or sequential.
    #[arg(long, default_value = "uniform")]
    distribution: Distribution,
    /// Value size in bytes, or a range MIN-MAX.
    #[arg(long, default_value = "256", value_parser = sizes)]
    value_size: (usize, usize),
    /// Share of reads, from 0 to 1. Reads need existing keys: write them first with `--distribution
    /// sequential --operations KEYS`.
    #[arg(long, default_value_t = 0.0)]
    read_share: f64,
    /// Seed of all random choices.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Table of Trilith. Empty means `default`.
    #[arg(long, default_value = "")]
    table: String,
    /// Send requests to any node instead of the leader (Trilith).
    #[arg(long)]
    any_node: bool,
    /// Seconds after which an operation without a response counts as failed.
    #[arg(long, default_value_t = 10.0)]
    timeout: f64,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// Runs `load`.
pub async fn run(arguments: LoadArguments) -> anyhow::Result<()> {
    if arguments.window > 1 && !arguments.target.pipelines() {
        bail!("this target supports one operation in flight per client: use --clients instead of --window");
    }
    let seconds = |value: f64, flag: &str| {
        Duration::try_from_secs_f64(value).with_context(|| format!("{flag} {value} is not a valid duration"))
    };
    if arguments.rate.is_some_and(|rate| !rate.is_finite() || rate <= 0.0) {
        bail!("--rate must be greater than 0");
    }
    let keys = Keys::new(arguments.keys, arguments.key_size, arguments.distribution);
    let load = Load {
        clients: arguments.clients,
        window: arguments.window,
        model: arguments.rate.map_or(LoadModel::Closed, |per_second| LoadModel::Open { per_second }),
        warm_up: seconds(arguments.warm_up, "--warm-up")?,
        duration: seconds(arguments.duration, "--duration")?,
        operations: arguments.operations,
        timeout: seconds(arguments.timeout, "--timeout")?,
        workload: Workload::new(keys, arguments.value_size, arguments.read_share, arguments.seed),
    };
    let routing = if arguments.any_node { Routing::Any } else { Routing::Leader };
    let target = LoadTarget {
        endpoints: &arguments.endpoints,
        connections: arguments.connections,
        table: &arguments.table,
        routing,
    };
    let measured = arguments.target.load(&target, &load).await?;
    if arguments.json {
        return print(&(serde_json::to_string_pretty(&measured)? + "\n"));
    }
    print(&show(&measured, load.model))
}

fn show(measured: &LoadResult, model: LoadModel) -> String {
    let rate = thousands(measured.per_second);
    let done = thousands(measured.operations as f64);
    let mut lines = vec![format!("{rate} operations/s ({done} in {:.2} s)", measured.seconds)];
    let mut rows = vec![["latency, ms", "p50", "p90", "p99", "p99.9", "max"].map(str::to_owned).to_vec()];
    let mut row = |name: &str, latency: &bench::load::latency::LatencySummary| {
        let percentiles = [latency.p50_us, latency.p90_us, latency.p99_us, latency.p999_us, latency.max_us];
        let cells = percentiles.map(|microseconds| format!("{:.2}", microseconds as f64 / 1_000.0));
        rows.push(std::iter::once(name.to_owned()).chain(cells).collect());
    };
    match model {
        LoadModel::Closed => {
            row("as measured", &measured.latency);
            row("corrected for coordinated omission", &measured.corrected);
        }
        LoadModel::Pausing(_) => row("as measured", &measured.latency),
        LoadModel::Open { .. } => row("from the intended start", &measured.latency),
    }
    lines.extend(table::aligned(&rows));
    lines.push(format!("longest time without a success: {} ms", measured.longest_gap_ms));
    if measured.missing > 0 {
        lines.push(format!(
            "{} reads found no value: write the keys first with --distribution sequential --operations KEYS",
            measured.missing
        ));
    }
    if measured.failed > 0 {
        let why = measured.last_failure.as_deref().unwrap_or("unknown error");
        lines.push(format!("{} operations failed, the last one with: {why}", measured.failed));
    }
    lines.join("\n") + "\n"
}

fn sizes(text: &str) -> Result<(usize, usize), String> {
    const LARGEST: usize = 8 << 20;
    let number =
        |part: &str| part.trim().parse::<usize>().map_err(|_| format!("{part:?} is not a size in bytes"));
    let (smallest, largest) = text.split_once('-').unwrap_or((text, text));
    let (smallest, largest) = (number(smallest)?, number(largest)?);
    if smallest > largest {
        return Err(format!("{smallest} is larger than {largest}"));
    }
    if largest > LARGEST {
        return Err(format!("the maximum value size is {LARGEST} bytes"));
    }
    Ok((smallest, largest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_size_is_a_number_or_a_range() {
        assert_eq!(sizes("256"), Ok((256, 256)));
        assert_eq!(sizes("16-4096"), Ok((16, 4_096)));
        assert!(sizes("9-1").is_err());
        assert!(sizes("x").is_err());
        assert!(sizes("99999999").is_err());
    }
}
