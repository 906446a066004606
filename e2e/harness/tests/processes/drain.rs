//! Tests draining a node whose replicas cannot be moved.

use e2e::commands::trilith;
use e2e::{Cluster, ClusterOptions, Scenario};

#[tokio::test(flavor = "multi_thread")]
async fn an_impossible_drain_is_rejected_and_a_forced_one_times_out() -> anyhow::Result<()> {
    let scenario = Scenario::start("drain without room")?;
    let cluster = Cluster::form(ClusterOptions { partitions: 1, ..ClusterOptions::default() }).await?;
    let endpoints = cluster.endpoints();
    // A command that does not finish fails the test.
    let drain = async |more: &[&str]| {
        trilith(&endpoints, &[&["node", "drain", "node-2", "--wait"], more].concat()).await
    };
    let message = "table default has 3 replicas, but only 2 other nodes can hold them";
    drain(&[]).await?.failed_with(1, message)?;
    let nodes = trilith(&endpoints, &["cluster", "nodes"]).await?.success()?;
    anyhow::ensure!(!nodes.contains("draining"), "the node is draining:\n{nodes}");
    scenario.log("a drain that cannot finish is rejected");
    drain(&["--force", "--timeout", "2s"]).await?.failed_with(1, "node-2 is not drained within 2s")?;
    scenario.log("a forced drain stops at --timeout");
    cluster.finish()
}
