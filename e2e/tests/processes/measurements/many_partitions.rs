//! Tests that a thousand partitions elect their leaders on two cores. If all elections ran at the same time,
//! their messages would arrive after the timeouts, and the elections would be repeated without end.

use std::time::{Duration, Instant};

use e2e::{Cluster, ClusterOptions, Scenario, until};
use proto::v1::CreateTableRequest;

/// About 20 s are usual.
const TIMEOUT: Duration = Duration::from_secs(90);

#[tokio::test(flavor = "multi_thread")]
async fn a_thousand_partitions_elect_leaders_when_created_and_after_a_power_failure() -> anyhow::Result<()> {
    let scenario = Scenario::start_alone("many partitions").await?;
    let mut cluster = Cluster::form(ClusterOptions { partitions: 0, ..ClusterOptions::default() }).await?;
    let began = Instant::now();
    let name = "big".to_owned();
    let request =
        CreateTableRequest { name, partitions: 1000, buckets: 1024, wait: true, ..Default::default() };
    cluster.client()?.admin().with_deadline(TIMEOUT).create_table(request).await?;
    cluster.await_healthy().await?;
    scenario.log(format_args!("the table was ready after {:.1?}", began.elapsed()));

    cluster.kill9_all()?;
    let began = Instant::now();
    for node in 0..cluster.node_count() {
        cluster.spawn(node, &[])?;
    }
    until("all partitions have leaders", TIMEOUT, async || cluster.await_healthy().await).await?;
    scenario.log(format_args!("the restarted nodes were ready after {:.1?}", began.elapsed()));
    cluster.finish()
}
