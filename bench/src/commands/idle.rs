//! The CPU time and memory of idle tables.

use std::time::Duration;

use bench::{
    cluster::{
        NODES, UnderTest,
        process::{Usage, cpu_share},
    },
    report::{Metric, Unit, metric::Sample, table},
};
use futures::future::try_join_all;
use tokio::time::sleep;

use super::{Launcher, print, progress};

/// Time for elections to finish and for Raft groups to hibernate.
const SETTLE_TIME: Duration = Duration::from_secs(15);

/// The default number of tables.
const TABLES: u32 = 1_000;
const CONCURRENT_CREATIONS: usize = 25;

/// Flags of `idle`.
#[derive(Debug, clap::Args)]
pub struct IdleArguments {
    #[command(flatten)]
    launcher: Launcher,
    /// Number of idle tables.
    #[arg(long, default_value_t = TABLES)]
    tables: u32,
    /// Seconds over which CPU time is measured.
    #[arg(long, default_value_t = 20)]
    seconds: u64,
}

/// Runs `idle`.
pub async fn run(arguments: IdleArguments) -> anyhow::Result<()> {
    let over = Duration::from_secs(arguments.seconds.max(1));
    let metrics = measure(&arguments.launcher, arguments.tables, over).await?;
    let header = ["measurement", "Trilith", "etcd"].map(str::to_owned).to_vec();
    let rows = metrics.iter().map(|metric| metric.cells().into_iter().take(3).collect());
    let rows: Vec<Vec<String>> = std::iter::once(header).chain(rows).collect();
    print(&(table::aligned(&rows).join("\n") + "\n"))
}

/// Measures CPU time and memory of three nodes, without data and with idle tables. For
/// comparison it measures etcd without data.
async fn measure(launcher: &Launcher, tables: u32, over: Duration) -> anyhow::Result<Vec<Metric>> {
    progress(&format!("measuring {tables} idle tables"));
    let mut empty_cpu = Metric::new("idle, empty: CPU of all nodes", Unit::PercentOfCore);
    let mut empty_memory = Metric::new("idle, empty: memory per node", Unit::Mebibytes);
    let name = |what: &str| format!("idle, {tables} tables × {NODES} replicas: {what}");
    let mut full_cpu = Metric::new(name("CPU of all nodes"), Unit::PercentOfCore);
    let mut full_memory = Metric::new(name("memory per node"), Unit::Mebibytes);
    let mut per_replica = Metric::new(name("memory per replica"), Unit::Mebibytes);

    let etcd = launcher.start_etcd(None).await?;
    let members = etcd.cluster.processes()?;
    sleep(SETTLE_TIME).await;
    let (cpu, memory) = observe(&members, over).await?;
    empty_cpu.baseline.push(Sample::from(cpu));
    empty_memory.baseline.push(Sample::from(memory / NODES as f64));
    etcd.cluster.shut_down().await?;

    let trilith = launcher.start_trilith(1, false).await?;
    let nodes = trilith.cluster.process_ids()?;
    sleep(SETTLE_TIME).await;
    let (cpu, before) = observe(&nodes, over).await?;
    empty_cpu.trilith.push(Sample::from(cpu));
    empty_memory.trilith.push(Sample::from(before / NODES as f64));
    let names: Vec<String> = (0..tables).map(|number| format!("idle-{number}")).collect();
    for some in names.chunks(CONCURRENT_CREATIONS) {
        try_join_all(some.iter().map(|name| trilith.cluster.create_table(name, 1))).await?;
    }
    sleep(SETTLE_TIME).await;
    let (cpu, after) = observe(&nodes, over).await?;
    full_cpu.trilith.push(Sample::from(cpu));
    full_memory.trilith.push(Sample::from(after / NODES as f64));
    let replicas = f64::from(tables) * NODES as f64;
    per_replica.trilith.push(Sample::from((after - before).max(0.0) / replicas));
    trilith.cluster.stop().await?;

    Ok(vec![empty_cpu, empty_memory, full_cpu, full_memory, per_replica])
}

/// Returns the CPU usage over a time in percent of one core, and the memory at its end in MiB.
async fn observe(processes: &[u32], over: Duration) -> anyhow::Result<(f64, f64)> {
    let share = cpu_share(processes, over).await?;
    let resident = Usage::of(processes)?.resident_bytes;
    Ok((share * 100.0, resident as f64 / f64::from(1 << 20)))
}
