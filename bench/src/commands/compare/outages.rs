//! Write outages after all nodes or the leader are killed: the longest time without a successful write.
//!
//! Writes start at a steady rate (open loop) on the two surviving nodes, and time out after half a
//! second. So the result does not depend on how long a client waits for a lost request, nor on how
//! it detects that a node is down. Trilith has one table with one partition, like etcd's single
//! Raft group.

use std::time::Duration;

use anyhow::bail;
use bench::{
    cluster::{UnderTest, wait_until},
    load::{Distribution, Keys, Load, LoadModel, LoadResult, Workload},
    target::Routing,
};
use tokio::time::{Instant, sleep};

use crate::commands::system::{DEFAULT_CONNECTIONS, LoadTarget, System};

const RECOVERY_TIMEOUT: Duration = Duration::from_mins(1);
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

/// Kills all nodes at once, and starts them again. Returns the milliseconds until a put succeeds.
pub async fn kill_all<C: UnderTest>(system: System, cluster: &mut C) -> anyhow::Result<f64> {
    let began = Instant::now();
    cluster.kill_and_restart_all().await?;
    let nodes = cluster.node_endpoints();
    let target =
        LoadTarget { endpoints: &nodes, connections: DEFAULT_CONNECTIONS, table: "", routing: Routing::Any };
    let one_put = Load {
        operations: Some(1),
        timeout: WRITE_TIMEOUT,
        ..Load::closed(1, Duration::from_secs(1), puts())
    };
    let put = || async { system.load(&target, &one_put).await.ok() };
    wait_until(&format!("{system} to accept a put after the restart"), RECOVERY_TIMEOUT, put).await?;
    let outage = began.elapsed();
    // After a restart there may be a second election. Wait until it has finished.
    cluster.load_endpoints().await?;
    Ok(outage.as_secs_f64() * 1_000.0)
}

/// Kills the leader of a running cluster and does not restart it. Returns the write outage in
/// milliseconds, or `None` if no other node could take over.
pub async fn kill_leader<C: UnderTest>(system: System, cluster: &mut C) -> anyhow::Result<Option<f64>> {
    let Some(leader) = cluster.leader_node().await? else { return Ok(None) };
    let survivors = without(cluster.node_endpoints(), leader);
    let target =
        LoadTarget { endpoints: &survivors, connections: CONNECTIONS, table: "", routing: Routing::Any };
    let after = if system == System::Nats { TIME_AFTER_NATS_KILL } else { TIME_AFTER_KILL };
    let writes = Load {
        model: LoadModel::Open { per_second: WRITES_PER_SECOND },
        timeout: WRITE_TIMEOUT,
        ..Load::closed(CLIENTS, TIME_BEFORE_KILL + after, puts())
    };
    let kill = async {
        sleep(TIME_BEFORE_KILL).await;
        cluster.kill_node(leader).await
    };
    let (measured, killed) = tokio::join!(system.load(&target, &writes), kill);
    killed?;
    longest_gap_ms(&measured?).map(Some)
}

fn puts() -> Workload {
    Workload::new(Keys::new(1_000, 16, Distribution::Uniform), (256, 256), 0.0, 1)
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
    use crate::commands::Launcher;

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
            round_trip: None,
            memory: None,
        };
        let mut etcd = launcher.start_etcd(None).await.unwrap();
        let gap = kill_leader(System::Etcd, &mut etcd.cluster).await.unwrap().unwrap();
        // A new leader is elected only after an election timeout, which is one second in etcd.
        assert!((300.0..6_000.0).contains(&gap), "{gap}");
    }
}
