//! `trilith-bench compare`: compares Trilith with etcd and prints one table.

use std::time::Duration;

use anyhow::bail;
use bench::report::{Machine, Metric, Report};

use super::{
    Launcher, ReportFiles, failover, idle, large, progress, restart,
    speed::{self, SpeedOptions},
    system::DEFAULT_CONNECTIONS,
};

/// A part of the comparison.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Part {
    /// Throughput and latency.
    Speed,
    /// The write outage after a leader is killed.
    Failover,
    /// The resource usage of idle tables.
    Idle,
    /// Random reads of many keys.
    Large,
    /// The restart time of a node with many keys.
    Restart,
}

/// Flags of `compare`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  trilith-bench compare --markdown results.md --json results.json
  trilith-bench compare --quick
  trilith-bench compare --only speed,failover --rounds 5")]
pub struct CompareArguments {
    #[command(flatten)]
    launcher: Launcher,
    /// Run one short round with fewer keys, in about two minutes. This shows whether everything
    /// works. The results are not precise enough to quote.
    #[arg(long)]
    quick: bool,
    /// Number of rounds. The table shows medians over them.
    #[arg(long)]
    rounds: Option<usize>,
    /// Measured seconds per load.
    #[arg(long)]
    seconds: Option<u64>,
    /// TCP connections in total, the same number for both systems.
    #[arg(long, default_value_t = DEFAULT_CONNECTIONS)]
    connections: usize,
    /// Run only these parts, separated by commas.
    #[arg(long, value_delimiter = ',')]
    only: Vec<Part>,
    #[command(flatten)]
    files: ReportFiles,
}

/// The number and the length of the measurements.
struct RunSettings {
    rounds: usize,
    seconds: u64,
    warm_up: u64,
    idle_seconds: u64,
    many_keys: u64,
}

const FULL: RunSettings =
    RunSettings { rounds: 3, seconds: 10, warm_up: 2, idle_seconds: 20, many_keys: 5_000_000 };
const QUICK: RunSettings =
    RunSettings { rounds: 1, seconds: 2, warm_up: 1, idle_seconds: 5, many_keys: 100_000 };

/// Runs `compare`.
pub async fn run(arguments: CompareArguments) -> anyhow::Result<()> {
    let launcher = &arguments.launcher;
    let settings = if arguments.quick { QUICK } else { FULL };
    let rounds = arguments.rounds.unwrap_or(settings.rounds).max(1);
    let mut report = Report {
        baseline: "etcd".to_owned(),
        machine: Machine::detect(&launcher.work_dir),
        metrics: Vec::new(),
        notes: vec![format!(
            "Values are medians over {rounds} rounds. A ratio is Trilith divided by etcd: the median of the \
             ratios within each round. Both systems run three nodes on this machine with their default \
             durability."
        )],
        failures: Vec::new(),
    };
    let selected = |part| arguments.only.is_empty() || arguments.only.contains(&part);
    let duration = Duration::from_secs(arguments.seconds.unwrap_or(settings.seconds).max(1));
    if selected(Part::Speed) {
        let options = SpeedOptions {
            rounds,
            duration,
            warm_up: Duration::from_secs(settings.warm_up),
            connections: arguments.connections,
        };
        match speed::measure(launcher, options).await {
            Ok(speed) => {
                report.metrics.extend(speed.metrics);
                report.notes.extend(speed.notes);
                report.machine.versions = speed.versions;
            }
            Err(error) => report.fail("speed", &error),
        }
    }
    if selected(Part::Failover) {
        let metrics = failover::measure(launcher, rounds).await.map(|metric| vec![metric]);
        report.add("failover", metrics);
    }
    if selected(Part::Idle) {
        let over = Duration::from_secs(settings.idle_seconds);
        report.add("idle", idle::measure(launcher, idle::TABLES, over).await);
    }
    if selected(Part::Large) {
        report.add("large", large::measure(launcher, settings.many_keys * 2, rounds, duration).await);
    }
    if selected(Part::Restart) {
        report.add("restart", restart::measure(launcher, settings.many_keys, rounds).await);
    }
    arguments.files.write(&report)?;
    if report.failures.is_empty() {
        return Ok(());
    }
    bail!("{} parts of the comparison failed", report.failures.len())
}

/// Collects results and errors, so that a failed part does not discard the results of the others.
trait Collect {
    fn add(&mut self, part: &str, measured: anyhow::Result<Vec<Metric>>);
    fn fail(&mut self, part: &str, error: &anyhow::Error);
}

impl Collect for Report {
    fn add(&mut self, part: &str, measured: anyhow::Result<Vec<Metric>>) {
        match measured {
            Ok(metrics) => self.metrics.extend(metrics),
            Err(error) => self.fail(part, &error),
        }
    }

    fn fail(&mut self, part: &str, error: &anyhow::Error) {
        let failure = format!("{part}: {error:#}");
        progress(&failure);
        self.failures.push(failure);
    }
}
