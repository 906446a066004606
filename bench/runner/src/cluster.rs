//! Starts the servers of a system on loopback. Each child module has the settings of its system.

mod etcd;
mod pods;
mod process;
mod programs;
mod redis;
mod trilith;
mod usage;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use rustix::process::Signal;
use tempfile::TempDir;
use tokio::time::{Instant, sleep};

use crate::client::{Api, Target, grpc::Security};
use crate::row::{Row, Setup, System};
pub use pods::{PodCluster, PodLimits, Server};
use process::Process;
pub use process::output;
pub use programs::{Programs, kvrocks};
pub use usage::Usage;

const NODES: usize = 3;
/// The table of Trilith that gets the load.
const TABLE: &str = "bench";
/// A cluster that uses fewer cores for one interval is idle.
const IDLE_CORES: f64 = 0.2;
const IDLE_INTERVAL: Duration = Duration::from_millis(200);
/// After this time, the run continues although the cluster is busy.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);

/// Running servers. They are stopped on drop, and their data is removed afterwards.
pub struct Cluster {
    /// All nodes.
    nodes: Target,
    /// The process of each node.
    process_ids: Vec<u32>,
    leader: Leader,
    _processes: Vec<Process>,
    _folder: Option<TempDir>,
}

/// How the leader is found.
enum Leader {
    Unknown,
    FirstNode,
    Etcd,
    Trilith { program: PathBuf, folder: PathBuf },
}

impl Cluster {
    /// Starts a cluster without data in a new folder below `parent`, and waits until it serves.
    pub async fn start(
        system: System,
        row: &Row,
        programs: &Programs,
        parent: &Path,
    ) -> anyhow::Result<Self> {
        let program = programs.path(system)?;
        let folder = tempfile::tempdir_in(parent)?;
        match system {
            System::Trilith | System::Baseline => trilith::start(program, row, folder).await,
            System::Etcd => etcd::start(program, row.setup, folder).await,
            System::Valkey => redis::start(program, redis::VALKEY, NODES, folder).await,
            System::ValkeyAlone => redis::start(program, redis::VALKEY, 1, folder).await,
            System::Kvrocks => redis::start(program, redis::KVROCKS, NODES, folder).await,
        }
    }

    /// A cluster of Trilith that runs already.
    pub fn existing(row: &Row, endpoints: Vec<String>) -> anyhow::Result<Self> {
        let is_possible = matches!(row.setup, Setup::Plain | Setup::AnyNode);
        ensure!(is_possible, "this load needs a cluster of its own: run it without --endpoints");
        let api = Api::Trilith { protocol: row.protocol, table: TABLE };
        Ok(Self {
            nodes: Target { api, endpoints, security: Security::default() },
            process_ids: Vec::new(),
            leader: Leader::Unknown,
            _processes: Vec::new(),
            _folder: None,
        })
    }

    /// The nodes that the clients of this setup use now.
    pub async fn target(&self, setup: Setup) -> anyhow::Result<Target> {
        let mut target = self.nodes.clone();
        if !matches!(setup, Setup::AnyNode | Setup::Partitions(_))
            && let Some(leader) = self.leader().await?
        {
            target.endpoints = vec![target.endpoints.remove(leader)];
        }
        Ok(target)
    }

    /// The followers, and a function that kills the leader.
    pub async fn prepare_failover(&self) -> anyhow::Result<(Target, impl FnOnce() -> anyhow::Result<()>)> {
        let leader = self.leader().await?.context("the leader is unknown")?;
        let process_id = self.process_ids[leader];
        let mut followers = self.nodes.clone();
        followers.endpoints.remove(leader);
        Ok((followers, move || process::send_signal(process_id, Signal::KILL)))
    }

    /// None for an existing cluster.
    pub fn usage(&self) -> anyhow::Result<Option<Usage>> {
        (!self.process_ids.is_empty()).then(|| Usage::of(&self.process_ids)).transpose()
    }

    /// Waits for background work such as compactions, which would slow down the next system.
    pub async fn wait_until_idle(&self) -> anyhow::Result<()> {
        let deadline = Instant::now() + IDLE_TIMEOUT;
        while let Some(before) = self.usage()? {
            sleep(IDLE_INTERVAL).await;
            let cpu_seconds = Usage::of(&self.process_ids)?.cpu_seconds - before.cpu_seconds;
            if cpu_seconds < IDLE_CORES * IDLE_INTERVAL.as_secs_f64() || Instant::now() > deadline {
                break;
            }
        }
        Ok(())
    }

    /// The index of the leader among the nodes.
    async fn leader(&self) -> anyhow::Result<Option<usize>> {
        Ok(match &self.leader {
            Leader::Unknown => None,
            Leader::FirstNode => Some(0),
            Leader::Etcd => Some(process::retry(&mut [], async || etcd::leader(&self.nodes).await).await?),
            Leader::Trilith { program, folder } => {
                Some(process::retry(&mut [], async || trilith::leader(program, folder)).await?)
            }
        })
    }
}
