//! Whether reads wait for the disk.
//!
//! A miss of the block cache is usually a hit in the page cache of the system, which is faster than a switch to
//! another thread. RocksDB cannot tell the two apart, but the time of its reads does.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Above this mean, another thread costs less than the wait.
const HIGH_LATENCY_NANOS: u64 = 30_000;
/// A single read counts as at most this long: its thread may have been preempted.
const MAX_SAMPLE: Duration = Duration::from_micros(500);
/// Copying a byte from the page cache and verifying it takes less than this.
const NANOS_PER_BYTE: u64 = 1;
/// The mean covers about this many reads.
const WINDOW: u64 = 64;

/// The moving average of the time that reads have waited.
#[derive(Debug, Default)]
pub struct ReadLatency {
    mean_nanos: AtomicU64,
}

impl ReadLatency {
    /// Records a read. One of two concurrent calls may be lost.
    pub fn record(&self, elapsed: Duration, value_bytes: usize) {
        let copying = Duration::from_nanos(value_bytes as u64 * NANOS_PER_BYTE);
        let sample = elapsed.saturating_sub(copying).min(MAX_SAMPLE).as_nanos() as u64;
        let mean = self.mean_nanos.load(Ordering::Relaxed);
        self.mean_nanos.store((mean * (WINDOW - 1) + sample) / WINDOW, Ordering::Relaxed);
    }

    pub fn is_high(&self) -> bool {
        self.mean_nanos.load(Ordering::Relaxed) > HIGH_LATENCY_NANOS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
