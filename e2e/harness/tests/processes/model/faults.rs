//! Injects faults into the cluster, one after another, and changes its partitions.

use std::sync::atomic::Ordering;

use anyhow::{Context as _, ensure};
use e2e::model_workload::ModelWorkload;
use e2e::{Cluster, Scenario, reshape, until};
use proto::v1::StatusRequest;
use rand::RngExt as _;
use rand::rngs::StdRng;
use trilith_client::{Admin, Keys};

use super::scans::ScannedTable;
use super::{TABLE, indexes, scans};

/// The number of writes, and of scans, that must succeed after each fault.
const WRITES_PER_FAULT: u64 = 100;
const SCANS_PER_FAULT: u64 = 3;

/// A fault, or a change of the partitions.
#[derive(Debug, Clone, Copy)]
pub enum Fault {
    LeaderKilled,
    NodePaused,
    /// A replica or a leader is moved.
    Moved,
    Split,
    Merged,
}

/// Injects faults while the clients work.
pub struct FaultInjector<'a> {
    pub scenario: &'a Scenario,
    pub admin: Admin,
    pub workload: ModelWorkload,
    pub scans: ScannedTable,
    pub random: StdRng,
}

impl Fault {
    /// The faults of the scenario.
    pub const ALL: [Self; 7] = [
        Self::LeaderKilled,
        Self::LeaderKilled,
        Self::NodePaused,
        Self::Moved,
        Self::Moved,
        Self::Split,
        Self::Merged,
    ];
}

impl FaultInjector<'_> {
    /// Injects a fault, and ends it when the clients have made progress.
    pub async fn inject(&mut self, fault: Fault, cluster: &mut Cluster) -> anyhow::Result<()> {
        match fault {
            Fault::LeaderKilled => {
                for keys in [Keys::All, Keys::Range("{w1-".into(), "{w3-".into())] {
                    self.workload.add_watcher(keys, self.scenario.random(70)).await?;
                }
                let partitions = cluster.partitions(TABLE).await?;
                let at = self.random.random_range(0..partitions.len());
                let node = cluster.leader_of(*partitions.get(at).context("no partition")?).await?;
                self.scenario.log(format_args!("leader {node} is killed"));
                cluster.kill9(node)?;
                self.restart(cluster, node).await?;
            }
            Fault::NodePaused => {
                let node = self.random.random_range(0..cluster.node_count());
                self.scenario.log(format_args!("node {node} is paused"));
                cluster.pause(node)?;
                self.await_progress().await?;
                cluster.resume(node)?;
                until("the paused node is ready", async || cluster.check_ready(node).await).await?;
            }
            Fault::Moved => self.start_move().await?,
            Fault::Split => {
                // The build continues in both halves.
                indexes::add(&self.admin).await?;
                let node = self.reshape(cluster, 10).await?;
                for table in [TABLE, scans::TABLE] {
                    reshape::await_partition_count(cluster, table, 10).await?;
                }
                self.restart(cluster, node).await?;
            }
            Fault::Merged => {
                indexes::remove(&self.admin).await?;
                // The merges wait for the node.
                let node = self.reshape(cluster, 1).await?;
                self.restart(cluster, node).await?;
                for table in [TABLE, scans::TABLE] {
                    reshape::await_partition_count(cluster, table, 1).await?;
                }
            }
        }
        self.await_progress().await
    }

    /// Waits until there are more writes and scans.
    pub async fn await_progress(&mut self) -> anyhow::Result<()> {
        let count = || (self.workload.write_count.load(Ordering::Acquire), self.scans.count());
        let before = count();
        let progress = until("writes and scans continue", async || {
            let now = count();
            let writes = now.0 - before.0;
            let scans = now.1 - before.1;
            ensure!(writes >= WRITES_PER_FAULT && scans >= SCANS_PER_FAULT, "{writes} writes, {scans} scans");
            Ok(())
        })
        .await;
        // Their errors explain why there is no progress.
        self.workload.check()?;
        self.scans.check().await?;
        progress
    }

    /// Starts a killed node when the clients have continued without it.
    async fn restart(&mut self, cluster: &mut Cluster, node: usize) -> anyhow::Result<()> {
        self.await_progress().await?;
        cluster.start(node).await?;
        until("the killed node has caught up", async || cluster.check_ready(node).await).await
    }

    /// Starts splits or merges in both tables, and kills a node in the meantime, which may be the leader
    /// of many partitions and of the meta group. Returns the node.
    async fn reshape(&mut self, cluster: &mut Cluster, partitions: u32) -> anyhow::Result<usize> {
        for table in [TABLE, scans::TABLE] {
            reshape::set_partition_count(&self.admin, table, partitions).await?;
        }
        let node = self.random.random_range(0..cluster.node_count());
        self.scenario.log(format_args!("setting {partitions} partitions, and node {node} is killed"));
        cluster.kill9(node)?;
        Ok(node)
    }

    /// Moves a random replica or leader. A busy cluster may reject the move.
    async fn start_move(&mut self) -> anyhow::Result<()> {
        self.scenario.log(reshape::start_random_move(&self.admin, &mut self.random).await?);
        until("no move is active", async || {
            let status = self.admin.status(StatusRequest::default()).await?;
            ensure!(status.active_moves == 0, "{} moves are active", status.active_moves);
            Ok(())
        })
        .await
    }
}
