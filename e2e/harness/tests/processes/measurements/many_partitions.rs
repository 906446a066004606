//! Tests that a thousand partitions elect their leaders on two cores. If all elections ran at the same time,
//! their messages would arrive after the timeouts, and the elections would be repeated without end.

use std::time::{Duration, Instant};

use anyhow::ensure;
use e2e::{Cluster, ClusterOptions, Scenario, limit};
use proto::v1::CreateTableRequest;

use super::hibernation::await_hibernation;

const PARTITIONS: u32 = 1000;
/// About 20 s are usual.
const MAX_STEP_TIME: Duration = Duration::from_secs(90);

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-load"]
async fn a_thousand_partitions_are_ready_when_created_and_after_restarts() -> anyhow::Result<()> {
    let scenario = Scenario::start("many partitions")?;
    let mut cluster = Cluster::form(ClusterOptions { partitions: 0, ..ClusterOptions::default() }).await?;
    let began = Instant::now();
    let name = "big".to_owned();
    let request =
        CreateTableRequest { name, partitions: PARTITIONS, buckets: 1024, wait: true, ..Default::default() };
    cluster.client()?.admin().with_deadline(limit::timeout(MAX_STEP_TIME)).create_table(request).await?;
    cluster.await_healthy().await?;
    scenario.log(format_args!("the table was ready after {:.1?}", began.elapsed()));

    cluster.kill9(2)?;
    cluster.await_health(2).await?;
    await_hibernation(&cluster, PARTITIONS).await?;
    let began = Instant::now();
    cluster.spawn(2, &[])?;
    let mut most_awake = 0;
    limit::until("the node has caught up", MAX_STEP_TIME, async || {
        let hibernating = cluster.metric(0, "trilith_replicas_hibernating").await?;
        most_awake = most_awake.max(u64::from(PARTITIONS).saturating_sub(hibernating));
        cluster.check_ready(2).await
    })
    .await?;
    scenario.log(format_args!("one node was ready after {:.1?}, {most_awake} awake", began.elapsed()));
    ensure!(most_awake <= u64::from(PARTITIONS / 2), "{most_awake} replicas were awake at the same time");
    cluster.await_healthy().await?;

    cluster.kill9_all()?;
    let began = Instant::now();
    for node in 0..cluster.node_count() {
        cluster.spawn(node, &[])?;
    }
    limit::until("all partitions have leaders", MAX_STEP_TIME, async || cluster.await_healthy().await)
        .await?;
    scenario.log(format_args!("the restarted nodes were ready after {:.1?}", began.elapsed()));
    cluster.finish()
}
