//! Measures the processor time of a scrub, and the latency of requests while it runs.

use std::time::{Duration, Instant};

use anyhow::ensure;
use e2e::commands::trilith;
use e2e::{Cluster, ClusterOptions, Scenario, TIMEOUT, bulk_data};
use futures::future::try_join_all;
use proto::v1::ScrubStatus;
use trilith_client::{PutOptions, Table};

const ROUNDS: usize = 5;
const CLIENTS: usize = 4;
const PAUSE: Duration = Duration::from_millis(2);
const TWO_WEEKS: Duration = Duration::from_hours(14 * 24);

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make bench-limits"]
async fn a_scrub_takes_little_processor_time() -> anyhow::Result<()> {
    let scenario = Scenario::start("scrub time")?;
    let mebibytes = 1024;
    let cluster = cluster_with(mebibytes).await?;
    let processor_time =
        || cluster.running().map(|node| cluster.processor_time_of(node)).sum::<anyhow::Result<Duration>>();
    let before = processor_time()?;
    let began = Instant::now();
    check_complete(&cluster.scrub().await?)?;
    let per_node = processor_time()?.saturating_sub(before) / 3;
    let duration = began.elapsed();
    let percent = 100.0 * per_node.div_duration_f64(TWO_WEEKS) * f64::from(100 << 10) / mebibytes as f64;
    scenario.log(format_args!(
        "{mebibytes} MiB take {duration:.1?}, and {per_node:.2?} of one core on each node; \
         100 GiB take {percent:.3} % of one core over two weeks"
    ));
    ensure!(percent < 2.0, "the scrub takes too much processor time");
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make bench-limits"]
async fn a_scrub_hardly_delays_requests() -> anyhow::Result<()> {
    let scenario = Scenario::start("scrub latency")?;
    let cluster = cluster_with(128).await?;
    let table = cluster.client()?.table("default");
    // The time for both phases, at 16 MiB/s.
    let duration = Duration::from_secs(16);
    let mut ratios = [Vec::new(), Vec::new()];
    for _ in 0..ROUNDS {
        let without = p99(&table, duration).await?;
        // Requests for its status would be a load of their own.
        cluster.start_scrub().await?;
        let with = p99(&table, duration).await?;
        check_complete(&cluster.await_scrub().await?)?;
        scenario
            .log(format_args!("p99 of puts and gets: {without:.2?} without a scrub, {with:.2?} with one"));
        for (ratios, (with, without)) in ratios.iter_mut().zip(with.into_iter().zip(without)) {
            ratios.push(with.div_duration_f64(without));
        }
    }
    let medians = ratios.map(|mut ratios| {
        ratios.sort_by(f64::total_cmp);
        ratios[ROUNDS / 2]
    });
    scenario.log(format_args!("the median ratios of puts and gets: {medians:.2?}"));
    ensure!(medians.iter().all(|ratio| *ratio <= 1.25), "the scrub delays requests");
    cluster.finish()
}

async fn cluster_with(mebibytes: usize) -> anyhow::Result<Cluster> {
    let cluster = Cluster::form(ClusterOptions::default()).await?;
    cluster.create_table("bulk", 8).await?;
    bulk_data::write(&cluster.client()?.table("bulk").with_deadline(TIMEOUT), mebibytes).await?;
    for node in ["node-1", "node-2", "node-3"] {
        trilith(&cluster.endpoints(), &["node", "compact", node]).await?.success()?;
    }
    Ok(cluster)
}

fn check_complete(status: &ScrubStatus) -> anyhow::Result<()> {
    ensure!(
        status.equal_partitions > 8 && status.skipped_partitions + status.skipped_nodes == 0,
        "{status:?}"
    );
    Ok(())
}

/// The p99 of puts and of gets during this time.
async fn p99(table: &Table, duration: Duration) -> anyhow::Result<[Duration; 2]> {
    let end = Instant::now() + duration;
    let run = async |client: usize| {
        let mut latencies = Vec::new();
        while Instant::now() < end {
            let key = format!("key-{client}-{}", latencies.len() % 100);
            let began = Instant::now();
            table.put(key.clone(), vec![b'v'; 256], PutOptions::default()).await?;
            let put = began.elapsed();
            let began = Instant::now();
            table.get(key).await?;
            latencies.push([put, began.elapsed()]);
            tokio::time::sleep(PAUSE).await;
        }
        anyhow::Ok(latencies)
    };
    let mut all = try_join_all((0..CLIENTS).map(run)).await?.concat();
    Ok([0, 1].map(|kind| {
        all.sort_unstable_by_key(|latencies| latencies[kind]);
        all[all.len() * 99 / 100][kind]
    }))
}
