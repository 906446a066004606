//! The write outage after a leader is killed: the longest time without a successful write.
//!
//! Writes start at a steady rate (open loop) on the two surviving nodes, and time out after half a
//! second. So the result does not depend on how long a client waits for a lost request, nor on how
//! it detects that a node is down. Trilith has one table with one partition, like etcd's single
//! Raft group.

use std::time::Duration;

use anyhow::{Context as _, bail};
use bench::{
    cluster::UnderTest,
    load::{Distribution, Keys, Load, LoadModel, LoadResult, Workload},
    report::{Metric, Unit, metric::Sample, table},
    target::Routing,
};
use tokio::time::sleep;

use super::{
    Launcher, print, progress,
    system::{LoadTarget, System},
};

const WRITES_PER_SECOND: f64 = 500.0;
const WRITE_TIMEOUT: Duration = Duration::from_millis(500);
/// More than the number of writes that start within the timeout, so that no write waits for a free
/// client.
const CLIENTS: usize = 300;
const CONNECTIONS: usize = 8;
const TIME_BEFORE_KILL: Duration = Duration::from_secs(2);
const TIME_AFTER_KILL: Duration = Duration::from_secs(6);
/// NATS servers elect a new leader only after 4 to 9 s.
const TIME_AFTER_NATS_KILL: Duration = Duration::from_secs(20);

/// Flags of `failover`.
#[derive(Debug, clap::Args)]
pub struct FailoverArguments {
    #[command(flatten)]
    launcher: Launcher,
    /// Number of times a leader is killed, each time in a new cluster.
    #[arg(long, default_value_t = 3)]
    rounds: usize,
}

/// Runs `failover`.
pub async fn run(arguments: FailoverArguments) -> anyhow::Result<()> {
    let metric = measure(&arguments.launcher, arguments.rounds).await?;
    let mut rows = vec![["round", "Trilith", "etcd"].map(str::to_owned).to_vec()];
    for (round, (trilith, etcd)) in metric.trilith.iter().zip(&metric.baseline).enumerate() {
        let milliseconds = |sample: &Sample| format!("{:.0} ms", sample.value);
        rows.push(vec![(round + 1).to_string(), milliseconds(trilith), milliseconds(etcd)]);
    }
    print(&(table::aligned(&rows).join("\n") + "\n"))
}

/// Measures the write outage of both systems in each round.
pub async fn measure(launcher: &Launcher, rounds: usize) -> anyhow::Result<Metric> {
    let mut metric = Metric::new("leader killed: longest time without a write", Unit::Milliseconds);
    for round in 0..rounds {
        progress(&format!("round {} of {rounds}: killing a leader", round + 1));
        metric.trilith.push(Sample::from(trilith(launcher).await?));
        metric.baseline.push(Sample::from(etcd(launcher).await?));
    }
    Ok(metric)
}

async fn trilith(launcher: &Launcher) -> anyhow::Result<f64> {
    let mut started = launcher.start_trilith(1, false).await?;
    let gap = measure_write_outage(System::Trilith, &mut started.cluster).await?;
    started.cluster.stop().await?;
    gap.context("Trilith reported no leader")
}

async fn etcd(launcher: &Launcher) -> anyhow::Result<f64> {
    let mut started = launcher.start_etcd(None).await?;
    let gap = measure_write_outage(System::Etcd, &mut started.cluster).await?;
    started.cluster.shut_down().await?;
    gap.context("etcd reported no leader")
}

/// Kills the leader of a running cluster and does not restart it. Returns the write outage in
/// milliseconds, or `None` if no other node could take over.
pub async fn measure_write_outage<C: UnderTest>(
    system: System,
    cluster: &mut C,
) -> anyhow::Result<Option<f64>> {
    let Some(leader) = cluster.leader_node().await? else { return Ok(None) };
    let survivors = without(cluster.node_endpoints(), leader);
    let target =
        LoadTarget { endpoints: &survivors, connections: CONNECTIONS, table: "", routing: Routing::Any };
    let workload = Workload::new(Keys::new(1_000, 16, Distribution::Uniform), (256, 256), 0.0, 1);
    let after = if system == System::Nats { TIME_AFTER_NATS_KILL } else { TIME_AFTER_KILL };
    let writes = Load {
        model: LoadModel::Open { per_second: WRITES_PER_SECOND },
        timeout: WRITE_TIMEOUT,
        ..Load::closed(CLIENTS, TIME_BEFORE_KILL + after, workload)
    };
    let kill = async {
        sleep(TIME_BEFORE_KILL).await;
        cluster.kill_node(leader).await
    };
    let (measured, killed) = tokio::join!(system.load(&target, &writes), kill);
    killed?;
    longest_gap_ms(&measured?).map(Some)
}

fn longest_gap_ms(measured: &LoadResult) -> anyhow::Result<f64> {
    if measured.silence_at_end_ms > measured.longest_gap_ms {
        let why = measured.last_failure.as_deref().unwrap_or("no response");
        bail!("no write succeeded in the last {} ms of the load: {why}", measured.silence_at_end_ms);
    }
    Ok(measured.longest_gap_ms as f64)
}

fn without(mut endpoints: Vec<String>, gone: usize) -> Vec<String> {
    if gone < endpoints.len() {
        endpoints.remove(gone);
    }
    endpoints
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    #[ignore = "make bench-limits"]
    async fn etcd_recovers_after_its_leader_is_killed() {
        let work = tempfile::tempdir().unwrap();
        let launcher = Launcher {
            trilith: None,
            etcd: None,
            work_dir: work.path().to_owned(),
            port_offset: 20_000,
            requires_security: false,
            nodes: bench::cluster::NODES,
        };
        let gap = etcd(&launcher).await.unwrap();
        // A new leader is elected only after an election timeout, which is one second in etcd.
        assert!((300.0..6_000.0).contains(&gap), "{gap}");
    }
}
