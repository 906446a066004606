//! An open-loop write load: writes start at a fixed rate, whether or not earlier ones have
//! finished. It measures how long no write succeeded. A closed loop would stall during an outage,
//! and would then report one slow write instead of many delayed callers.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Context as _;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{Instant, MissedTickBehavior, interval};
use trilith_client::{PutOptions, Table};

use crate::history::guarded::UnpoisonedMutex;
use crate::history::{History, Outcome, Write};
use crate::workload::outcome_of;

/// The number of keys. Every partition of the table should own some.
const KEYS: u64 = 64;

/// A running open-loop load.
#[derive(Debug)]
pub struct OpenLoopLoad {
    progress: Arc<UnpoisonedMutex<Progress>>,
    stop: Arc<AtomicBool>,
    writes: JoinHandle<()>,
}

/// Measurements since the last reset.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Measurements {
    /// The number of acknowledged writes.
    pub acknowledged: u64,
    /// The longest time without a successful write, including the time since the last one.
    pub longest_gap: Duration,
    /// The longest time from the scheduled start of a write to its acknowledgement. It also shows a
    /// single unavailable partition.
    pub slowest: Duration,
}

#[derive(Debug)]
struct Progress {
    measurements: Measurements,
    last_success: Instant,
    errors: Vec<String>,
}

impl Default for Progress {
    fn default() -> Self {
        Self { measurements: Measurements::default(), last_success: Instant::now(), errors: Vec::new() }
    }
}

impl OpenLoopLoad {
    /// Starts the load with one write per interval.
    pub fn start(table: Table, history: Arc<History>, period: Duration) -> Self {
        let progress = Arc::new(UnpoisonedMutex::default());
        let stop = Arc::new(AtomicBool::new(false));
        let worker = Worker { table, history, progress: Arc::clone(&progress) };
        let writes = tokio::spawn(worker.run(period, Arc::clone(&stop)));
        Self { progress, stop, writes }
    }

    /// The measurements since the last reset.
    pub fn measurements(&self) -> Measurements {
        let seen = self.progress.lock();
        let open = seen.last_success.elapsed();
        Measurements { longest_gap: seen.measurements.longest_gap.max(open), ..seen.measurements }
    }

    /// Returns the measurements, and resets them.
    pub fn reset(&self) -> Measurements {
        let window = self.measurements();
        self.progress.lock().measurements = Measurements::default();
        window
    }

    /// The errors since the last call.
    pub fn take_errors(&self) -> Vec<String> {
        std::mem::take(&mut self.progress.lock().errors)
    }

    /// Stops the load, waits for pending writes, and returns their errors.
    pub async fn finish(self) -> anyhow::Result<Vec<String>> {
        self.stop.store(true, Ordering::Release);
        self.writes.await.context("the writes failed")?;
        Ok(std::mem::take(&mut self.progress.lock().errors))
    }
}

#[derive(Clone)]
struct Worker {
    table: Table,
    history: Arc<History>,
    progress: Arc<UnpoisonedMutex<Progress>>,
}

impl Worker {
    async fn run(self, period: Duration, stop: Arc<AtomicBool>) {
        let mut ticks = interval(period);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Burst);
        let mut writes = JoinSet::new();
        let mut number = 0_u64;
        while !stop.load(Ordering::Acquire) {
            let due = ticks.tick().await;
            number += 1;
            writes.spawn(self.clone().write(number, due));
            while writes.try_join_next().is_some() {}
        }
        while writes.join_next().await.is_some() {}
    }

    async fn write(self, number: u64, due: Instant) {
        let key = format!("pace-{}", number % KEYS);
        let value = format!("pace #{number}");
        let attempt = self.history.begin_write(&key, Write::Put(value.clone(), None));
        let result = self.table.put(key.clone(), value, PutOptions::default()).await;
        let outcome = match &result {
            Ok(put) => Outcome::Acknowledged(Some(put.version)),
            Err(error) => outcome_of(error),
        };
        self.history.end_write(&attempt, outcome);
        let mut seen = self.progress.lock();
        match result {
            Ok(_) => {
                let now = Instant::now();
                seen.measurements.acknowledged += 1;
                seen.measurements.longest_gap = seen.measurements.longest_gap.max(now - seen.last_success);
                seen.measurements.slowest = seen.measurements.slowest.max(now - due);
                seen.last_success = now;
            }
            Err(error) => seen.errors.push(format!("{key}: {error}")),
        }
    }
}
