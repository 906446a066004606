//! Native puts and expiry do not delay the Redis writes of their partition over a slow network.

use std::time::{Duration, Instant};

use e2e::network::Network;
use e2e::redis::Connection;
use e2e::{Cluster, ClusterOptions, Scenario, TIMEOUT};
use futures::future::try_join_all;
use trilith_client::PutOptions;

const ROUNDS: usize = 5;
const SETS: usize = 150;
const NATIVE_WRITERS: usize = 4;
/// Keys expire at this interval, for longer than the measured writes take.
const EXPIRY_STEP_MS: usize = 2;
const EXPIRING_KEYS: usize = 2_500;
const MAX_SLOWDOWN: f64 = 1.15;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make bench-limits"]
async fn a_set_is_as_fast_beside_native_puts_and_expiry() -> anyhow::Result<()> {
    let scenario = Scenario::start("mixed writes")?;
    let network = Network::with_namespaces()?;
    let options =
        ClusterOptions { network, partitions: 1, round_trip_ms: Some(10), ..ClusterOptions::default() };
    let cluster = Cluster::form(options).await?;
    let table = cluster.client()?.table("default").with_deadline(TIMEOUT);
    let mut redis = Connection::open(cluster.redis_address(cluster.leader_of(1).await?)?).await?;
    let put = async |writer: usize| -> anyhow::Result<()> {
        loop {
            table.put(format!("native-{writer}"), "1", PutOptions::default()).await?;
        }
    };
    let [mut alone, mut beside_puts, mut beside_expiry] = [const { Vec::new() }; 3];
    for _ in 0..ROUNDS {
        alone.push(median_set(&mut redis).await?);
        tokio::select! {
            median = median_set(&mut redis) => beside_puts.push(median?),
            failed = try_join_all((0..NATIVE_WRITERS).map(put)) => drop(failed?),
        }
        let sets = (1..=EXPIRING_KEYS).map(|key| format!("SET {key} 1 PX {}\r\n", key * EXPIRY_STEP_MS));
        redis.pipeline(sets.collect::<Vec<_>>().concat().as_bytes(), EXPIRING_KEYS).await?;
        beside_expiry.push(median_set(&mut redis).await?);
        redis.command(&["FLUSHDB"]).await?;
    }
    let [alone, beside_puts, beside_expiry] = [alone, beside_puts, beside_expiry].map(median);
    scenario.log(format_args!(
        "SET p50: {alone:.1?} alone, {beside_puts:.1?} beside puts, {beside_expiry:.1?} beside expiry"
    ));
    let slowdown = beside_puts.max(beside_expiry).div_duration_f64(alone);
    anyhow::ensure!(slowdown <= MAX_SLOWDOWN, "a SET takes {slowdown:.2} times as long");
    cluster.finish()
}

async fn median_set(redis: &mut Connection) -> anyhow::Result<Duration> {
    let mut times = Vec::new();
    for _ in 0..SETS {
        let began = Instant::now();
        redis.command(&["SET", "measured", "1"]).await?;
        times.push(began.elapsed());
    }
    Ok(median(times))
}

fn median(mut times: Vec<Duration>) -> Duration {
    times.sort_unstable();
    times[times.len() / 2]
}
