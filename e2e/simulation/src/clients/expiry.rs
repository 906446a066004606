//! Checks the expiry of items: each item with a TTL must expire neither too early nor too late.

use std::time::Duration;

use anyhow::ensure;
use rand::RngExt as _;
use rand::rngs::StdRng;
use tokio::time::Instant;
use trilith_client::{PutOptions, Table};

/// The tolerated deviation. Clocks are up to 400 ms off in either direction, and the clock that
/// decides at expiry can be another one than at the write.
pub const EXPIRY_TOLERANCE: Duration = Duration::from_millis(900);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Writes items with a TTL one after the other, and reads each until it has expired. Never returns,
/// except with an error if an item expires too early or too late.
pub async fn check_expiry(table: Table, mut random: StdRng) -> anyhow::Result<()> {
    for number in 0_u64.. {
        tokio::time::sleep(POLL_INTERVAL).await;
        let ttl = Duration::from_millis(random.random_range(100..3_000));
        let key = format!("brief-{number}");
        let write_started = Instant::now();
        let options = PutOptions { ttl: Some(ttl), ..PutOptions::default() };
        if table.put(key.clone(), "", options).await.is_err() {
            continue;
        }
        let written = Instant::now();
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let read_started = Instant::now();
            let Ok(item) = table.get(key.clone()).await else { continue };
            if item.is_none() {
                let age = write_started.elapsed();
                ensure!(
                    age + EXPIRY_TOLERANCE >= ttl,
                    "{key} has a TTL of {ttl:?}, but had expired after {age:?}"
                );
                break;
            }
            let age = read_started - written;
            ensure!(
                age <= ttl + EXPIRY_TOLERANCE,
                "{key} has a TTL of {ttl:?}, but was returned after {age:?}"
            );
        }
    }
    Ok(())
}
