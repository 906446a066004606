//! Compacts a node on request: old files get the new compression, and the space of deleted items is
//! freed.

use anyhow::ensure;
use e2e::commands::trilith;
use e2e::redis::Connection;
use e2e::{Cluster, ClusterOptions, Scenario, TIMEOUT, key_count, until};
use trilith_client::PutOptions;

const SESSIONS: usize = 10_000;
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

/// `TRILITH_RENEWALS` sets their number.
#[tokio::test(flavor = "multi_thread")]
async fn renewed_ttls_take_no_space_after_a_compaction() -> anyhow::Result<()> {
    let scenario = Scenario::start("renewed TTLs")?;
    let renewals = std::env::var("TRILITH_RENEWALS").map_or(Ok(10 * SESSIONS), |count| count.parse())?;
    let cluster =
        Cluster::form(ClusterOptions { nodes: 1, partitions: 1, ..ClusterOptions::default() }).await?;
    let mut redis = Connection::open(cluster.redis_address(0)?).await?;
    let keys: Vec<_> = (0..SESSIONS).map(|_| uuid::Uuid::new_v4()).collect();
    let for_all = |command: &str, arguments: &str| {
        keys.iter().map(|key| format!("{command} session:{key} {arguments}\r\n")).collect::<Vec<_>>().concat()
    };
    let compacted_bytes = async || {
        trilith(&cluster.endpoints(), &["node", "compact", "node-1"]).await?.success()?;
        cluster.metric(0, "trilith_state_file_bytes").await
    };
    redis.pipeline(for_all("SETEX", "2592000 1").as_bytes(), SESSIONS).await?;
    let first = compacted_bytes().await?;
    let renew = for_all("EXPIRE", "2592000");
    for _ in 0..renewals / SESSIONS {
        let replies = redis.pipeline(renew.as_bytes(), SESSIONS).await?;
        ensure!(replies.iter().all(|reply| reply == b":1\r\n"), "a TTL was not renewed");
    }
    let last = compacted_bytes().await?;
    scenario.log(format_args!("{first} bytes at first, and {last} after {renewals} renewals"));
    ensure!(first > 16 * SESSIONS as u64 && last <= 3 * first, "{first} bytes have become {last}");
    cluster.finish()
}
