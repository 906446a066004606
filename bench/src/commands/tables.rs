//! The cost of table features: each is compared with the same load without the feature.
//!
//! One cluster runs all the time. Loads with and without a feature alternate, and so does the one
//! that is measured first. The speed of the machine varies more between rounds than within one.

mod watching;

use std::{sync::Arc, time::Duration};

use anyhow::bail;
use bench::{
    cluster::{TrilithCluster, process::wait_until_idle},
    load::{self, Distribution, Keys, Load, LoadResult, Workload},
    report::{Machine, Metric, Report},
    target::{Routing, Trilith},
};

use super::{Launcher, ReportFiles, progress, system::DEFAULT_CONNECTIONS};

/// Number of different keys in each table.
const KEYS: u64 = 10_000;
const KEY_SIZE: usize = 16;
const VALUE_SIZE: usize = 256;
const CLIENTS: usize = 64;
const PARTITIONS: u32 = 8;
/// How long to wait for background work such as compaction.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);

/// Flags of `tables`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  trilith-bench tables --markdown .trilith/tables.md
  trilith-bench tables --rounds 1 --seconds 1")]
pub struct TablesArguments {
    #[command(flatten)]
    launcher: Launcher,
    /// Number of rounds. The table shows medians over them.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Measured seconds per load.
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
    #[command(flatten)]
    files: ReportFiles,
}

/// The cluster, and the options of the measurements.
struct Rig<'a> {
    cluster: &'a TrilithCluster,
    processes: Vec<u32>,
    rounds: usize,
    duration: Duration,
    notes: Vec<String>,
}

/// Runs `tables`.
pub async fn run(arguments: TablesArguments) -> anyhow::Result<()> {
    let launcher = &arguments.launcher;
    let mut report = Report {
        baseline: "baseline".to_owned(),
        machine: Machine::detect(&launcher.work_dir),
        metrics: Vec::new(),
        notes: vec![format!(
            "Values are medians over {} rounds. The baseline is the same load without the feature. A ratio \
             is the value with the feature divided by the baseline: the median of the ratios within each \
             round. Each measurement takes {} s. Three nodes on this machine, tables with {PARTITIONS} \
             partitions, {KEYS} keys of {KEY_SIZE} bytes, random values of {VALUE_SIZE} bytes, {CLIENTS} \
             clients in a closed loop, requests to the leaders.",
            arguments.rounds, arguments.seconds
        )],
        failures: Vec::new(),
    };
    progress("starting three nodes");
    let started = launcher.start_trilith(PARTITIONS, false).await?;
    report.machine.versions.push(format!("trilith {}", started.cluster.version().await?));
    let mut rig = Rig {
        cluster: &started.cluster,
        processes: started.cluster.process_ids()?,
        rounds: arguments.rounds as usize,
        duration: Duration::from_secs(arguments.seconds),
        notes: Vec::new(),
    };
    match watching::measure(&mut rig).await {
        Ok(metrics) => report.metrics.extend(metrics),
        Err(error) => report.failures.push(format!("watching: {error:#}")),
    }
    report.notes.append(&mut rig.notes);
    started.cluster.stop().await?;
    arguments.files.write(&report)?;
    if !report.failures.is_empty() {
        bail!("some measurements failed");
    }
    Ok(())
}

impl Rig<'_> {
    /// Measures puts into a table, after the cluster is idle.
    async fn put(&mut self, table: &str) -> anyhow::Result<LoadResult> {
        let load = Load::closed(CLIENTS, self.duration, workload()).with_warm_up(Duration::from_millis(500));
        self.load(table, &load).await
    }

    async fn load(&mut self, table: &str, load: &Load) -> anyhow::Result<LoadResult> {
        wait_until_idle(&self.processes, IDLE_TIMEOUT).await?;
        let endpoints = self.cluster.endpoints();
        let target = Trilith::open(&endpoints, DEFAULT_CONNECTIONS, table, Routing::Leader).await?;
        let measured = load::run(&Arc::new(target), load).await?;
        if measured.failed > 0 {
            let why = measured.last_failure.clone().unwrap_or_default();
            self.notes.push(format!("{} operations on {table} failed: {why}", measured.failed));
        }
        Ok(measured)
    }

    fn report_progress(&self, round: usize, metric: &Metric) {
        let values = metric.last_round("baseline");
        progress(&format!("round {} of {}: {}: {values}", round + 1, self.rounds, metric.name));
    }
}

fn workload() -> Workload {
    let keys = Keys::new(KEYS, KEY_SIZE, Distribution::Uniform);
    Workload::new(keys, (VALUE_SIZE, VALUE_SIZE), 0.0, 1)
}
