//! Tests that a starved cluster gets slower, and never stops.
//!
//! The nodes enter one control group after their start, so they do not know its quota. It is a multiple of what they
//! use when idle, so that they starve on any machine.

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use e2e::{Cluster, ClusterOptions, Scenario, limit};
use pod::ControlGroup;
use proto::v1::{CreateTableRequest, GetRequest, PutRequest};
use tokio::time::{sleep, timeout};

use super::hibernation::{await_hibernation, used_cores};

const PARTITIONS: u32 = 420;
const QUOTA_FACTOR: f64 = 1.5;
const IDLE_TIME: Duration = Duration::from_secs(5);
/// Long enough for the other nodes to give up the leaders of the paused one.
const PAUSE: Duration = Duration::from_secs(3);
const READERS: usize = 16;
/// Together, the readers wake most partitions.
const KEYS_PER_READER: usize = 40;
const PUTS: usize = 20;
/// A node fails a put that has no result at its request timeout.
const MAX_FAILED_PUTS: usize = 2;
const MAX_PUT_TIME: Duration = Duration::from_secs(3);
const MAX_READ_TIME: Duration = Duration::from_secs(60);

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-load"]
async fn a_starved_cluster_serves_requests_and_becomes_idle_again() -> anyhow::Result<()> {
    let scenario = Scenario::start("starvation")?;
    // It must outlive the nodes.
    let control_group = ControlGroup::for_processor_quota()?;
    let mut cluster = Cluster::form(ClusterOptions { partitions: 1, ..ClusterOptions::default() }).await?;
    let name = "big".to_owned();
    let request =
        CreateTableRequest { name, partitions: PARTITIONS, buckets: 512, wait: true, ..Default::default() };
    cluster.client()?.admin().with_deadline(e2e::TIMEOUT).create_table(request).await?;
    await_hibernation(&cluster, PARTITIONS).await?;
    let nodes: Vec<_> = cluster.running().collect();
    let cores = used_cores(&cluster, &nodes, IDLE_TIME).await? * QUOTA_FACTOR;
    control_group.set_processor_quota(cores)?;
    for node in nodes {
        control_group.add(cluster.process_id(node)?)?;
    }
    scenario.log(format_args!("the nodes share {cores:.3} cores"));

    cluster.pause(2)?;
    sleep(PAUSE).await;
    cluster.resume(2)?;
    let (slowest, ()) = tokio::try_join!(put_each_second(&cluster), read_most_partitions(&cluster))?;
    scenario.log(format_args!("all keys were read, and the slowest put took {slowest:.1?}"));
    await_hibernation(&cluster, PARTITIONS).await?;
    scenario.log("all partitions hibernate again");

    cluster.kill9(2)?;
    read_most_partitions(&cluster).await?;
    scenario.log("all keys were read without one node");
    cluster.finish()
}

/// Returns the time of the slowest put.
async fn put_each_second(cluster: &Cluster) -> anyhow::Result<Duration> {
    let mut slowest = Duration::ZERO;
    let mut failures = Vec::new();
    let mut node = cluster.kv_at(0)?;
    for number in 0..PUTS {
        let began = Instant::now();
        let put = PutRequest { key: number.to_string().into(), value: "1".into(), ..PutRequest::default() };
        failures.extend(node.put(put).await.err());
        ensure!(failures.len() <= MAX_FAILED_PUTS, "the cluster has stopped serving: {failures:?}");
        slowest = slowest.max(began.elapsed());
        sleep(Duration::from_secs(1)).await;
    }
    limit::check("the slowest put", slowest, MAX_PUT_TIME)?;
    Ok(slowest)
}

async fn read_most_partitions(cluster: &Cluster) -> anyhow::Result<()> {
    let readers = (0..READERS).map(async |reader| {
        let mut node = cluster.kv_at(reader % 2)?;
        for number in 0..KEYS_PER_READER {
            let key = format!("{reader}/{number}").into();
            let get = GetRequest { table: "big".to_owned(), key, ..GetRequest::default() };
            let found =
                limit::until("a get succeeds", MAX_READ_TIME, async || Ok(node.get(get.clone()).await?))
                    .await?;
            ensure!(found.into_inner().item.is_none());
        }
        Ok(())
    });
    let all = timeout(limit::timeout(MAX_READ_TIME), futures::future::try_join_all(readers));
    all.await.context("the reads take too long")?.map(drop)
}
