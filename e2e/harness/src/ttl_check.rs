//! Checks that items with a TTL exist until they expire, and are gone afterwards.
//!
//! Time is measured by this process's monotonic clock, not by a clock of the cluster.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use anyhow::Context as _;
use rand::rngs::StdRng;
use rand::{Rng as _, RngExt as _};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep_until};
use trilith_client::{PutOptions, Table};

use crate::history::guarded::UnpoisonedMutex;

/// The range of TTLs.
const TTL_MS: std::ops::Range<u64> = 2_000..12_000;
/// The size of a value. Expired items that are never deleted then show in the disk usage.
const VALUE_BYTES: usize = 16 << 10;
/// How much earlier than its TTL an item may expire. The clocks of two leaders may each be off by
/// half a second before the clock skew is reported.
const MAX_EARLY: Duration = Duration::from_millis(1_500);
/// How much later than its TTL an item may expire. Two nodes that have just started and reach no
/// other node use the earlier of their clocks.
const MAX_LATE: Duration = Duration::from_secs(20);
/// How long after its expiry an item may be unreadable because the cluster is unavailable.
const MAX_UNAVAILABLE: Duration = Duration::from_secs(120);

/// A running check, which writes items with a TTL at a fixed rate.
#[derive(Debug)]
pub struct TtlCheck {
    results: Arc<Results>,
    stop: Arc<AtomicBool>,
    writes: JoinHandle<anyhow::Result<()>>,
}

#[derive(Debug, Default)]
struct Results {
    present: AtomicU64,
    expired: AtomicU64,
    violations: UnpoisonedMutex<Vec<String>>,
}

/// The result of the check.
#[derive(Debug)]
pub struct TtlReport {
    /// Items that were read before they expired.
    pub present: u64,
    /// Items that were found expired.
    pub expired: u64,
    /// Items that expired too early or were served too late.
    pub violations: Vec<String>,
}

impl TtlCheck {
    /// Starts the check. It writes one item per interval.
    pub fn begin(table: Table, period: Duration, mut random: StdRng) -> Self {
        let results = Arc::new(Results::default());
        let stop = Arc::new(AtomicBool::new(false));
        let task_results = Arc::clone(&results);
        let task_stop = Arc::clone(&stop);
        let writes = tokio::spawn(async move {
            let mut ticks = interval(period);
            ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            let mut items = JoinSet::new();
            for number in 0_u64.. {
                if task_stop.load(Ordering::Acquire) {
                    break;
                }
                ticks.tick().await;
                let mut value = vec![0; VALUE_BYTES];
                random.fill_bytes(&mut value);
                let item = Item {
                    key: format!("brief-{number}"),
                    ttl: Duration::from_millis(random.random_range(TTL_MS)),
                    read_at: random.random_range(0.1..1.0),
                };
                items.spawn(item.check(table.clone(), value, Arc::clone(&task_results)));
                while let Some(ended) = items.try_join_next() {
                    ended?;
                }
            }
            while let Some(ended) = items.join_next().await {
                ended?;
            }
            anyhow::Ok(())
        });
        Self { results, stop, writes }
    }

    /// Stops writing, and returns when every written item has been checked.
    pub async fn finish(self) -> anyhow::Result<TtlReport> {
        self.stop.store(true, Ordering::Release);
        self.writes.await?.context("an item failed")?;
        let [there, gone] =
            [&self.results.present, &self.results.expired].map(|count| count.load(Ordering::Acquire));
        Ok(TtlReport {
            present: there,
            expired: gone,
            violations: std::mem::take(&mut self.results.violations.lock()),
        })
    }
}

/// One item.
struct Item {
    key: String,
    ttl: Duration,
    /// The fraction of the TTL after which the item is read.
    read_at: f64,
}

impl Item {
    async fn check(self, table: Table, value: Vec<u8>, seen: Arc<Results>) {
        let start = Instant::now();
        let options = PutOptions { ttl: Some(self.ttl), ..PutOptions::default() };
        // If the write failed, the item may not exist, so there is nothing to check.
        if table.put(self.key.clone(), value, options).await.is_err() {
            return;
        }
        let acknowledged = Instant::now();
        sleep_until(start + self.ttl.mul_f64(self.read_at)).await;
        let result = table.get(self.key.clone()).await;
        let remaining = (start + self.ttl).checked_duration_since(Instant::now());
        match (result, remaining) {
            (Ok(Some(_)), _) => drop(seen.present.fetch_add(1, Ordering::AcqRel)),
            (Ok(None), Some(remaining)) if remaining > MAX_EARLY => {
                let line = format!("{} of {:?} expired {remaining:?} too early", self.key, self.ttl);
                seen.violations.lock().push(line);
                return;
            }
            (Ok(None) | Err(_), _) => {}
        }
        let end = acknowledged + self.ttl;
        sleep_until(end).await;
        loop {
            let read_at = Instant::now();
            match table.get(self.key.clone()).await {
                Ok(None) => {
                    seen.expired.fetch_add(1, Ordering::AcqRel);
                    return;
                }
                Ok(Some(_)) if read_at > end + MAX_LATE => {
                    let late = read_at - end;
                    seen.violations.lock().push(format!(
                        "{} of {:?} is still served {late:?} after its expiry",
                        self.key, self.ttl
                    ));
                    return;
                }
                Err(error) if read_at > end + MAX_UNAVAILABLE => {
                    seen.violations
                        .lock()
                        .push(format!("cannot read {} after its expiry: {error}", self.key));
                    return;
                }
                Ok(Some(_)) | Err(_) => sleep_until(read_at + Duration::from_millis(500)).await,
            }
        }
    }
}
