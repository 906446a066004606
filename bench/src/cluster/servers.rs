//! Clusters with a single leader.

use std::future::Future;

use super::{
    ClusterError,
    process::{Process, kill_and_restart},
    under_test::{ClusterResult, UnderTest},
};

/// Server processes, each with a loopback port for clients.
#[derive(Debug)]
pub struct Servers {
    pub processes: Vec<Process>,
    /// The client port of each process.
    pub ports: Vec<u16>,
}

impl Servers {
    /// The client address of each server.
    pub fn endpoints(&self) -> Vec<String> {
        self.ports.iter().map(|port| format!("127.0.0.1:{port}")).collect()
    }

    /// The client address of the first server.
    pub fn first_endpoint(&self) -> String {
        self.endpoints().into_iter().next().unwrap_or_default()
    }

    /// The ids of the running processes.
    pub fn process_ids(&self) -> Vec<u32> {
        self.processes.iter().filter_map(Process::id).collect()
    }

    /// Returns an error if a process has exited.
    pub fn check(&mut self) -> Result<(), ClusterError> {
        self.processes.iter_mut().try_for_each(Process::check)
    }

    /// Stops all processes.
    pub async fn stop(&mut self) -> Result<(), ClusterError> {
        for process in &mut self.processes {
            process.stop().await?;
        }
        Ok(())
    }
}

/// A cluster of [`Servers`] with one leader.
pub trait SingleLeaderCluster: Sized {
    fn servers(&self) -> &Servers;

    /// The servers, mutable.
    fn servers_mut(&mut self) -> &mut Servers;

    /// The version that the first server reports.
    fn version(&self) -> impl Future<Output = ClusterResult<String>>;

    /// The number of the leader.
    fn leader(&self) -> impl Future<Output = ClusterResult<usize>>;

    /// The number of log syncs on all servers since their start, or `None` if it is not reported.
    fn log_syncs(&self) -> impl Future<Output = ClusterResult<Option<f64>>> {
        async { Ok(None) }
    }
}

impl<C: SingleLeaderCluster> UnderTest for C {
    fn processes(&self) -> ClusterResult<Vec<u32>> {
        Ok(self.servers().process_ids())
    }

    async fn reported_version(&self) -> ClusterResult<String> {
        self.version().await
    }

    async fn load_endpoints(&self) -> ClusterResult<Vec<String>> {
        Ok(vec![self.node_endpoints().swap_remove(self.leader().await?)])
    }

    async fn total_log_syncs(&self) -> ClusterResult<Option<f64>> {
        self.log_syncs().await
    }

    fn node_endpoints(&self) -> Vec<String> {
        self.servers().endpoints()
    }

    async fn leader_node(&self) -> ClusterResult<Option<usize>> {
        self.leader().await.map(Some)
    }

    async fn kill_node(&mut self, node: usize) -> ClusterResult<()> {
        match self.servers_mut().processes.get_mut(node) {
            Some(process) => process.kill().await,
            None => Err(ClusterError::Unexpected(format!("there is no server {node}"))),
        }
    }

    async fn kill_and_restart_all(&mut self) -> ClusterResult<()> {
        kill_and_restart(&mut self.servers_mut().processes).await
    }

    async fn shut_down(mut self) -> ClusterResult<()> {
        self.servers_mut().stop().await
    }
}
