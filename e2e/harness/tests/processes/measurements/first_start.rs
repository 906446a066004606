//! Measures how long `trilith-node --create` takes until it serves a client.

use std::time::{Duration, Instant};

use e2e::curl::curl;
use e2e::{Cluster, ClusterOptions, Scenario, until};

const MAX_START_TIME: Duration = Duration::from_secs(1);
/// Other processes may delay a start, so the fastest of several counts.
const MAX_STARTS: usize = 5;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make bench-limits"]
async fn a_new_node_serves_its_table_within_a_second() -> anyhow::Result<()> {
    let scenario = Scenario::start("first start")?;
    for _ in 0..MAX_STARTS {
        let took = time_first_start().await?;
        scenario.log(format_args!("a new node served its table after {} ms", took.as_millis()));
        if took <= MAX_START_TIME {
            return Ok(());
        }
    }
    anyhow::bail!("each of {MAX_STARTS} starts took more than {MAX_START_TIME:?}")
}

async fn time_first_start() -> anyhow::Result<Duration> {
    let mut cluster = Cluster::start_nodes(ClusterOptions { nodes: 0, ..ClusterOptions::default() }).await?;
    let node = cluster.add_stopped_node(None)?;
    let url = format!("http://{}/api/v1/kv/a", cluster.http_address(node)?);
    let began = Instant::now();
    cluster.spawn(node, &["--create"])?;
    until("the node serves its table", async || curl(&[&url]).await?.problem(404, "no-such-key").map(drop))
        .await?;
    let took = began.elapsed();
    cluster.finish()?;
    Ok(took)
}
