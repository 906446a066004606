//! The restart time of a node with many keys.
//!
//! `trilith dev` restarts a node that exits. The time is measured from the `pid` file of the new
//! process until `/readyz` reports success: the node has joined and caught up. The node is stopped
//! once with `SIGTERM` and once with `SIGKILL`. After `SIGKILL` it has to replay the end of its
//! log.

use std::{sync::Arc, time::Duration};

use bench::{
    cluster::{TrilithCluster, process::wait_until_idle, trilith::is_ready, wait_until},
    load::{self, Distribution, Keys, Load, Workload},
    report::{
        Metric, Unit,
        metric::{Sample, thousands},
        table,
    },
    target::{Routing, TrilithStream},
};
use tokio::time::Instant;

use super::{Launcher, print, progress};

const VALUE_SIZE: usize = 100;
const RESTART_TIMEOUT: Duration = Duration::from_mins(10);
/// The node that is restarted.
const NODE: usize = 1;

/// Flags of `restart`.
#[derive(Debug, clap::Args)]
pub struct RestartArguments {
    #[command(flatten)]
    launcher: Launcher,
    /// Number of keys on the node.
    #[arg(long, default_value_t = 5_000_000)]
    keys: u64,
    /// Number of restarts after each signal.
    #[arg(long, default_value_t = 3)]
    rounds: usize,
}

/// Runs `restart`.
pub async fn run(arguments: RestartArguments) -> anyhow::Result<()> {
    let metrics = measure(&arguments.launcher, arguments.keys, arguments.rounds).await?;
    let header = ["measurement", "Trilith"].map(str::to_owned).to_vec();
    let rows = metrics.iter().map(|metric| metric.cells().into_iter().take(2).collect());
    let rows: Vec<Vec<String>> = std::iter::once(header).chain(rows).collect();
    print(&(table::aligned(&rows).join("\n") + "\n"))
}

/// Measures the restart time after `SIGTERM` and after `SIGKILL`.
async fn measure(launcher: &Launcher, keys: u64, rounds: usize) -> anyhow::Result<Vec<Metric>> {
    let started = launcher.start_trilith(1, true).await?;
    let cluster = started.cluster;
    progress(&format!("writing {} keys", thousands(keys as f64)));
    fill(&cluster, "", keys).await?;
    let name = |signal: &str| format!("restart with {} keys after {signal}", thousands(keys as f64));
    let mut terminated = Metric::new(name("SIGTERM"), Unit::Seconds);
    let mut killed = Metric::new(name("SIGKILL"), Unit::Seconds);
    for round in 0..rounds {
        progress(&format!("round {} of {rounds}: restarting a node", round + 1));
        terminated.trilith.push(Sample::from(restart(&cluster, false).await?));
        killed.trilith.push(Sample::from(restart(&cluster, true).await?));
    }
    cluster.stop().await?;
    Ok(vec![terminated, killed])
}

/// Puts of small values.
fn workload(keys: u64, distribution: Distribution, seed: u64) -> Workload {
    Workload::new(Keys::new(keys, 16, distribution), (VALUE_SIZE, VALUE_SIZE), 0.0, seed)
}

/// Writes each key once.
async fn fill(cluster: &TrilithCluster, table: &str, keys: u64) -> anyhow::Result<()> {
    let mut load = Load::closed(4, Duration::from_hours(1), workload(keys, Distribution::Sequential, 1))
        .with_window(256);
    load.operations = Some(keys);
    let target = TrilithStream::open(&cluster.endpoints(), 4, table, Routing::Leader).await?;
    let measured = load::run(&Arc::new(target), &load).await?;
    anyhow::ensure!(
        measured.failed == 0,
        "{} of {keys} keys could not be written: {}",
        measured.failed,
        measured.last_failure.unwrap_or_default()
    );
    Ok(())
}

async fn restart(cluster: &TrilithCluster, kill: bool) -> anyhow::Result<f64> {
    wait_until_idle(&cluster.process_ids()?, Duration::from_mins(1)).await?;
    let old = cluster.process_id(NODE)?;
    cluster.signal_node(NODE, kill)?;
    let new_process = || async { cluster.process_id(NODE).ok().filter(|id| *id != old) };
    wait_until("the node to be restarted", RESTART_TIMEOUT, new_process).await?;
    let begin = Instant::now();
    let address = cluster.http_address(NODE);
    let ready = || async { is_ready(&address).await.then_some(()) };
    wait_until("the node to be ready", RESTART_TIMEOUT, ready).await?;
    let seconds = begin.elapsed().as_secs_f64();
    cluster.wait_for_leaders("default").await?;
    Ok(seconds)
}
