//! Measures pods with more data than memory. All loads use the table `default`.
//!
//! A run is a list of [steps](Step), and the systems take turns with each. Loading takes long, so `--keep` leaves
//! the volumes for the next run.

mod data;
mod step;

use std::num::{NonZeroU64, NonZeroUsize};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use clap::ValueEnum as _;
use pod::{DiskModel, ModelledDisk};
use units::ByteSize;

use self::data::{Data, MIN_VALUE_BYTES};
use self::step::{Step, Subject};
use crate::cluster::{PodCluster, PodLimits, Server, kvrocks};
use crate::options::parse_seconds;
use crate::report::text::{number, table};
use crate::row::System;

const MIB: f64 = (1 << 20) as f64;
const FIGURES: [&str; 11] = [
    "seconds",
    "per second",
    "p50 ms",
    "p99 ms",
    "CPU µs",
    "reads",
    "KiB read",
    "MiB read",
    "MiB written",
    "MiB used",
    "MiB resident",
];
const LEGEND: &str = "CPU, reads and KiB read are for one key. All figures are sums over the nodes.";

#[derive(Debug, clap::Parser)]
pub struct Options {
    /// What to do, in this order. A system skips the steps that it does not have.
    #[arg(required = true)]
    steps: Vec<Step>,
    /// `trilith`, `baseline` or `kvrocks`, separated by commas.
    #[arg(long, value_delimiter = ',', default_value = "trilith")]
    systems: Vec<System>,
    #[arg(long, default_value = "1500000")]
    keys: NonZeroU64,
    #[arg(long, default_value = "1000", value_parser = clap::value_parser!(u64).range(MIN_VALUE_BYTES..))]
    value_bytes: u64,
    /// Load and delete the keys in their order, as an import or a scan would. That is faster than a random order.
    #[arg(long)]
    sorted: bool,
    /// The number of nodes of Trilith. Kvrocks always has one.
    #[arg(long, default_value = "1", value_parser = clap::value_parser!(u8).range(1..=9))]
    nodes: u8,
    /// The memory limit of a pod, with its page cache.
    #[arg(long, default_value = "512MiB")]
    memory: ByteSize,
    /// The size of a new volume.
    #[arg(long, default_value = "10GiB")]
    volume: ByteSize,
    /// `local`. `cold`: a read that misses the page cache takes a further millisecond. `network`: so does a sync,
    /// and the disk moves 125 MiB in a second.
    #[arg(long, default_value = "cold")]
    disk: DiskModel,
    /// The clients of the steps with one key in a request. The others have one.
    #[arg(long, default_value = "32")]
    clients: NonZeroUsize,
    /// The measured time of the steps that repeat a request.
    #[arg(long = "seconds", value_name = "SECONDS", value_parser = parse_seconds, default_value = "8")]
    duration: Duration,
    /// Keep the volumes. The next run with the same system, keys and size of values uses them again.
    #[arg(long)]
    keep: bool,
    /// A further argument of each node, such as `--compression=none`.
    #[arg(long = "node-argument", value_name = "ARGUMENT", allow_hyphen_values = true)]
    node_arguments: Vec<String>,
    /// The folder with `trilith` and `trilith-node`. Default: that of this program.
    #[arg(long, value_name = "FOLDER")]
    programs: Option<PathBuf>,
    /// The same for a second build.
    #[arg(long, value_name = "FOLDER")]
    baseline: Option<PathBuf>,
    /// The folder for the volumes. It must be on a real disk.
    #[arg(long, value_name = "FOLDER", env = "TRILITH_BENCH_FOLDER", default_value = ".trilith/bench")]
    folder: PathBuf,
}

pub async fn run(options: &Options) -> anyhow::Result<()> {
    let mut lines = Vec::new();
    let outcome = run_steps(options, &mut lines).await;
    println!("{}\n\n{LEGEND}", table(&["step", "system"], &FIGURES, lines));
    if outcome.is_ok() && !options.keep {
        options.systems.iter().try_for_each(|system| std::fs::remove_dir_all(options.folder_of(*system)))?;
    }
    outcome
}

async fn run_steps(options: &Options, lines: &mut Vec<Vec<String>>) -> anyhow::Result<()> {
    std::fs::create_dir_all(&options.folder)?;
    let disk = ModelledDisk::prepare(options.disk, &options.folder)?;
    let limits = PodLimits::Storage { memory_bytes: options.memory.0, volume_bytes: options.volume.0, disk };
    let mut subjects = Vec::new();
    for system in &options.systems {
        let nodes = if *system == System::Kvrocks { 1 } else { options.nodes.into() };
        let folder = options.folder_of(*system);
        let cluster = PodCluster::start(options.server(*system)?, limits.clone(), &folder, nodes).await?;
        let data = Data {
            keys: options.keys.get(),
            value_bytes: options.value_bytes as usize,
            is_sorted: options.sorted,
        };
        let clients = options.clients.get();
        subjects.push((system, Subject { cluster, data, clients, duration: options.duration }));
    }
    for step in &options.steps {
        let name = step.to_possible_value().context("the step has no name")?.get_name().to_owned();
        for (system, subject) in &mut subjects {
            if **system != System::Kvrocks || !step.needs_trilith() {
                let figures =
                    measure(*step, subject).await.with_context(|| format!("{name} failed on {system}"))?;
                eprintln!("{name} on {system}: {}", figures.join(" | "));
                lines.push([name.clone(), system.to_string()].into_iter().chain(figures).collect());
            }
        }
    }
    Ok(())
}

/// Returns the [`FIGURES`].
async fn measure(step: Step, subject: &mut Subject) -> anyhow::Result<Vec<String>> {
    let (disk_before, _) = subject.cluster.disk_usage()?;
    let before = subject.cluster.usage()?;
    let began = Instant::now();
    let load = step.run(subject).await?;
    let seconds = began.elapsed().as_secs_f64();
    let after = subject.cluster.usage()?;
    let (disk, used_bytes) = subject.cluster.disk_usage()?;
    let read_bytes = (disk.read_bytes - disk_before.read_bytes) as f64;
    let per_key = |total: f64| load.map(|load| total / load.operations as f64);
    let figures = [
        Some(seconds),
        load.map(|load| load.per_second),
        load.map(|load| load.p50_ms).filter(|ms| *ms > 0.0),
        load.map(|load| load.p99_ms).filter(|ms| *ms > 0.0),
        per_key((after.cpu_seconds - before.cpu_seconds) * 1e6),
        per_key((disk.reads - disk_before.reads) as f64),
        per_key(read_bytes / 1024.0),
        Some(read_bytes / MIB),
        Some((disk.written_bytes - disk_before.written_bytes) as f64 / MIB),
        Some(used_bytes as f64 / MIB),
        Some(after.resident_bytes as f64 / MIB),
    ];
    Ok(figures.map(|figure| figure.map_or_default(number)).into())
}

impl Options {
    fn folder_of(&self, system: System) -> PathBuf {
        self.folder.join(format!("size-{system}-{}-{}", self.keys, self.value_bytes).to_lowercase())
    }

    fn server(&self, system: System) -> anyhow::Result<Server> {
        let programs = match system {
            System::Trilith => self.programs.clone().map_or_else(Server::own_folder, Ok)?,
            System::Baseline => self.baseline.clone().context("--baseline is missing")?,
            System::Kvrocks => return Ok(Server::Kvrocks(kvrocks()?)),
            _ => bail!("{system} keeps all data in memory"),
        };
        Ok(Server::Trilith(programs, self.node_arguments.clone()))
    }
}
