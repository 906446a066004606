//! Compacts a node on request: old files get the new compression, and the space of deleted items is
//! freed.

use anyhow::ensure;
use e2e::commands::trilith;
use e2e::{Cluster, ClusterOptions, Scenario, TIMEOUT, key_count, until};
use trilith_client::PutOptions;

const ITEMS: usize = 900;
/// Larger values would be in blob files, which a compaction does not rewrite.
const ITEM_BYTES: usize = 3 << 10;

#[tokio::test(flavor = "multi_thread")]
async fn a_node_is_compacted_on_request() -> anyhow::Result<()> {
    let scenario = Scenario::start("compaction")?;
    let mut cluster = Cluster::form(ClusterOptions { nodes: 1, ..ClusterOptions::default() }).await?;
    let client = cluster.client()?;
    let table = client.table("default").with_deadline(TIMEOUT);
    for number in 0..ITEMS {
        table.put(format!("key-{number}"), vec![b'v'; ITEM_BYTES], PutOptions::default()).await?;
    }
    // The state is flushed when a node stops.
    cluster.stop(0).await?;
    cluster.start_with(0, &["--compression", "zstd"]).await?;
    until("the node is ready", async || cluster.check_ready(0).await).await?;
    let before = cluster.metric(0, "trilith_state_file_bytes").await?;
    ensure!(before > (ITEMS * ITEM_BYTES / 2) as u64, "only {before} bytes, without a compaction");

    let endpoints = cluster.endpoints();
    let run =
        async |arguments: &[&str]| trilith(&endpoints, &[&["node", "compact"][..], arguments].concat()).await;
    run(&["node-7"]).await?.failed_with(3, "there is no node")?;
    run(&["node-1", "--table", "none"]).await?.failed_with(1, "none")?;
    run(&["node-1", "--table", "default"]).await?.success()?;
    let compressed = cluster.metric(0, "trilith_state_file_bytes").await?;
    ensure!(compressed < before / 5, "{compressed} of {before} bytes are left");
    let shown = run(&["node-1"]).await?.success()?;
    ensure!(shown.contains("node-1 is compacted"), "{shown}");
    key_count::check(&client.admin(), "default", ITEMS).await?;
    let described = trilith(&endpoints, &["table", "describe", "default"]).await?.success()?;
    ensure!(described.contains(&format!("keys: {ITEMS};")), "{described}");
    scenario.log(format_args!("{before} bytes were compacted to {compressed}"));
    cluster.finish()
}
