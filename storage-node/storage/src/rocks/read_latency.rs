//! Whether reads wait for the disk.
//!
//! A miss of the block cache is usually a hit in the page cache of the system, which is faster than a switch to
//! another thread. RocksDB cannot tell the two apart, but the time of its reads does.
//!
//! A few misses hardly change the mean, but each would stop a worker thread for as long as the disk needs. So the
//! latency also counts as high while the process reads anything from its disk.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Above this mean, another thread costs less than the wait.
const HIGH_LATENCY_NANOS: u64 = 30_000;
/// A single read counts as at most this long: its thread may have been preempted.
const MAX_SAMPLE: Duration = Duration::from_micros(500);
/// Copying a byte from the page cache and verifying it takes less than this.
const NANOS_PER_BYTE: u64 = 1;
/// The mean covers about this many reads.
const WINDOW: u64 = 64;
/// After this time without a read from the disk, the page cache probably has all data that is in use.
const QUIET_TIME: Duration = Duration::from_secs(10);

/// The moving average of the time that reads have waited.
#[derive(Debug, Default)]
pub(crate) struct ReadLatency {
    mean_nanos: AtomicU64,
    reads_disk: AtomicBool,
    /// The bytes that the process has read from disks, and when that number last changed.
    disk_reads: Mutex<Option<(u64, Option<Instant>)>>,
}

impl ReadLatency {
    /// Records a read. One of two concurrent calls may be lost.
    pub(crate) fn record(&self, elapsed: Duration, value_bytes: usize) {
        let copying = Duration::from_nanos(value_bytes as u64 * NANOS_PER_BYTE);
        let sample = elapsed.saturating_sub(copying).min(MAX_SAMPLE).as_nanos() as u64;
        let mean = self.mean_nanos.load(Ordering::Relaxed);
        self.mean_nanos.store((mean * (WINDOW - 1) + sample) / WINDOW, Ordering::Relaxed);
    }

    /// Records how much the process has read from disks since its start. Call this regularly.
    pub(crate) fn record_disk_reads(&self, bytes: u64, now: Instant) {
        let mut last = self.disk_reads.lock();
        let changed_at =
            last.and_then(|(known, changed_at)| if known == bytes { changed_at } else { Some(now) });
        *last = Some((bytes, changed_at));
        self.reads_disk.store(changed_at.is_some_and(|at| now < at + QUIET_TIME), Ordering::Relaxed);
    }

    pub(crate) fn is_high(&self) -> bool {
        self.reads_disk.load(Ordering::Relaxed)
            || self.mean_nanos.load(Ordering::Relaxed) > HIGH_LATENCY_NANOS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latency_is_high_for_a_while_after_any_read_from_the_disk() {
        let latency = ReadLatency::default();
        let start = runtime::seams::clock::now();
        let after = |(seconds, bytes)| {
            latency.record_disk_reads(bytes, start + Duration::from_secs(seconds));
            latency.is_high()
        };
        let samples = [(0, 500), (1, 500), (2, 504), (11, 504), (12, 504), (13, 508)];
        assert_eq!(samples.map(after), [false, false, true, true, false, true]);
    }

    #[test]
    fn only_repeated_waits_are_a_high_latency() {
        let latency = ReadLatency::default();
        let after = |count, micros, bytes| {
            (0..count).for_each(|_| latency.record(Duration::from_micros(micros), bytes));
            latency.is_high()
        };
        assert!(!after(1_000, 10, 100), "the page cache");
        assert!(!after(1, 100_000, 100), "a preempted thread");
        assert!(!after(1_000, 500, 1 << 20), "large values");
        assert!(after(20, 200, 100), "a disk");
        assert!(!after(200, 10, 100), "the page cache again");
    }
}
