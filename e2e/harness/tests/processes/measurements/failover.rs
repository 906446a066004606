//! Measures how long writes fail after the leader is killed, with the default timeouts of a node.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use e2e::open_loop::OpenLoopLoad;
use e2e::{Cluster, ClusterOptions, Scenario, limit, until};

const ROUNDS: usize = 3;
const MAX_GAP: Duration = Duration::from_secs(2);
const WRITE_INTERVAL: Duration = Duration::from_millis(10);
/// The number of writes that show that the partition is available.
const WRITES: u64 = 100;
const TABLE: &str = "one";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-load"]
async fn writes_recover_within_two_seconds_of_a_killed_leader() -> anyhow::Result<()> {
    let scenario = Scenario::start("failover")?;
    let mut cluster = Cluster::form(ClusterOptions { partitions: 0, ..ClusterOptions::default() }).await?;
    cluster.create_table(TABLE, 1).await?;
    let partition = *cluster.partitions(TABLE).await?.first().context("the table has no partition")?;
    let table = cluster.client()?.table(TABLE).with_deadline(Duration::from_secs(5));
    let load = OpenLoopLoad::start(table, Arc::default(), WRITE_INTERVAL);
    for round in 0..ROUNDS {
        cluster.await_healthy().await?;
        await_writes(&load).await?;
        let leader = cluster.leader_of(partition).await?;
        load.reset();
        cluster.kill9(leader)?;
        await_writes(&load).await?;
        // Its return must not disturb the writes either.
        cluster.start(leader).await?;
        until("the killed node has caught up", async || cluster.check_ready(leader).await).await?;
        let gap = load.reset().longest_gap;
        scenario.log(format_args!(
            "round {round}: leader {leader} was killed; {} ms without a write, {} errors",
            gap.as_millis(),
            load.take_errors().len()
        ));
        limit::check("the longest gap between writes", gap, MAX_GAP)?;
    }
    load.finish().await?;
    cluster.finish()
}

/// Waits until there are enough writes since the last reset.
async fn await_writes(load: &OpenLoopLoad) -> anyhow::Result<()> {
    until("there are writes", async || {
        let writes = load.measurements().acknowledged;
        ensure!(writes >= WRITES, "{writes} of {WRITES} writes");
        Ok(())
    })
    .await
}
