//! Measures how long writes wait while their table is split and merged.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::ensure;
use e2e::reshape::{await_partition_count, set_partition_count};
use e2e::{Cluster, ClusterOptions, Scenario, TIMEOUT, limit, until};
use parking_lot::Mutex;
use tokio::task::JoinSet;
use trilith_client::{Error, PutOptions};

const TABLE: &str = "used";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-load"]
async fn splits_and_merges_delay_writes_only_briefly() -> anyhow::Result<()> {
    let scenario = Scenario::start("split-pause")?;
    let cluster =
        Cluster::form(ClusterOptions { nodes: 3, partitions: 0, ..ClusterOptions::default() }).await?;
    let client = cluster.client()?;
    let admin = client.admin().with_deadline(TIMEOUT);
    cluster.create_table(TABLE, 2).await?;
    let stop = Arc::new(AtomicBool::new(false));
    let longest = Arc::new(Mutex::new(vec![Duration::ZERO; 8]));
    let mut tasks = JoinSet::new();
    for number in 0..8 {
        let table = client.table(TABLE).with_deadline(TIMEOUT);
        let stop = Arc::clone(&stop);
        let longest = Arc::clone(&longest);
        tasks.spawn(async move {
            while !stop.load(Ordering::Acquire) {
                let began = Instant::now();
                table.put(format!("key-{number}"), "value", PutOptions::default()).await?;
                let took = began.elapsed();
                if let Some(longest) = longest.lock().get_mut(number) {
                    *longest = took.max(*longest);
                }
                tokio::time::sleep(Duration::from_millis(2)).await;
            }
            Ok::<(), Error>(())
        });
    }
    until("there are writes", async || {
        ensure!(longest.lock().iter().all(|longest| !longest.is_zero()), "some keys have no write");
        Ok(())
    })
    .await?;
    let take = || std::mem::replace(&mut *longest.lock(), vec![Duration::ZERO; 8]);
    let sorted_ms = |pauses: &[Duration]| {
        let mut pauses: Vec<u128> = pauses.iter().map(Duration::as_millis).collect();
        pauses.sort_unstable();
        pauses
    };
    scenario.log(format_args!("the longest write of each key without splits: {:?} ms", sorted_ms(&take())));
    for (description, expected) in [("6 splits", 8), ("6 merges", 2)] {
        set_partition_count(&admin, TABLE, expected).await?;
        let began = Instant::now();
        await_partition_count(&cluster, TABLE, expected).await?;
        let took = began.elapsed();
        let pauses = take();
        scenario.log(format_args!(
            "{description} took {took:?}; the longest write of each key: {:?} ms",
            sorted_ms(&pauses)
        ));
        let worst = pauses.into_iter().max().unwrap_or_default();
        // The goal is 100 ms. The rest is tolerance for busy machines.
        limit::check("a write", worst, Duration::from_secs(1))?;
    }
    stop.store(true, Ordering::Release);
    while let Some(task) = tasks.join_next().await {
        task??;
    }
    cluster.finish()
}
