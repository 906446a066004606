//! The interface of a cluster under test, the same for all systems.

use std::future::Future;

use super::{ClusterError, RedisServer, TrilithCluster};

/// The result of a cluster operation.
pub type ClusterResult<T> = Result<T, ClusterError>;

/// A running cluster under test.
pub trait UnderTest: Sized {
    /// The ids of the server processes.
    fn processes(&self) -> ClusterResult<Vec<u32>>;

    /// The version that the cluster reports.
    fn reported_version(&self) -> impl Future<Output = ClusterResult<String>>;

    /// The endpoints to which clients send requests, so that no node has to forward them.
    fn load_endpoints(&self) -> impl Future<Output = ClusterResult<Vec<String>>>;

    /// Creates a table. Systems without tables have one key space, and do nothing.
    fn add_table(&self, _name: &str, _partitions: u32) -> impl Future<Output = ClusterResult<()>> {
        async { Ok(()) }
    }

    /// The number of log syncs on all nodes since the start, or `None` if the system does not
    /// report it.
    fn total_log_syncs(&self) -> impl Future<Output = ClusterResult<Option<f64>>>;

    /// The client endpoint of each node.
    fn node_endpoints(&self) -> Vec<String>;

    /// The number of the leader, or `None` if no other node could take over.
    fn leader_node(&self) -> impl Future<Output = ClusterResult<Option<usize>>>;

    /// Kills a node without a restart.
    fn kill_node(&mut self, node: usize) -> impl Future<Output = ClusterResult<()>>;

    /// Kills all nodes at once and starts them again. Does not wait until they are ready.
    fn kill_and_restart_all(&mut self) -> impl Future<Output = ClusterResult<()>>;

    /// Stops the cluster.
    fn shut_down(self) -> impl Future<Output = ClusterResult<()>>;
}

impl UnderTest for TrilithCluster {
    fn processes(&self) -> ClusterResult<Vec<u32>> {
        self.process_ids()
    }

    async fn reported_version(&self) -> ClusterResult<String> {
        self.version().await
    }

    /// All nodes: the client knows the leader of each partition.
    async fn load_endpoints(&self) -> ClusterResult<Vec<String>> {
        self.wait_for_leaders("default").await?;
        Ok(self.endpoints())
    }

    async fn add_table(&self, name: &str, partitions: u32) -> ClusterResult<()> {
        self.create_table(name, partitions).await
    }

    async fn total_log_syncs(&self) -> ClusterResult<Option<f64>> {
        self.counter("trilith_log_fsyncs_total", &[]).await.map(Some)
    }

    fn node_endpoints(&self) -> Vec<String> {
        self.endpoints()
    }

    async fn leader_node(&self) -> ClusterResult<Option<usize>> {
        self.leader_of("default").await.map(Some)
    }

    async fn kill_node(&mut self, node: usize) -> ClusterResult<()> {
        self.signal_node(node, true)
    }

    async fn kill_and_restart_all(&mut self) -> ClusterResult<()> {
        self.kill_and_restart().await
    }

    async fn shut_down(self) -> ClusterResult<()> {
        self.stop().await
    }
}

impl UnderTest for RedisServer {
    fn processes(&self) -> ClusterResult<Vec<u32>> {
        Ok(self.process_id().into_iter().collect())
    }

    async fn reported_version(&self) -> ClusterResult<String> {
        self.version().await
    }

    async fn load_endpoints(&self) -> ClusterResult<Vec<String>> {
        Ok(vec![self.address()])
    }

    async fn total_log_syncs(&self) -> ClusterResult<Option<f64>> {
        Ok(None)
    }

    fn node_endpoints(&self) -> Vec<String> {
        vec![self.address()]
    }

    async fn leader_node(&self) -> ClusterResult<Option<usize>> {
        Ok(None)
    }

    async fn kill_node(&mut self, _node: usize) -> ClusterResult<()> {
        self.kill().await
    }

    async fn kill_and_restart_all(&mut self) -> ClusterResult<()> {
        self.kill_and_restart().await
    }

    async fn shut_down(self) -> ClusterResult<()> {
        self.stop().await
    }
}
