//! The rate limit for sending snapshots, shared by all snapshots of a node.

use std::time::Duration;

use parking_lot::Mutex;
use runtime::seams::clock;
use tokio::time::Instant;

/// A token bucket of bytes.
#[derive(Debug)]
pub struct SnapshotThrottle {
    bucket: Mutex<Bucket>,
}

#[derive(Debug)]
struct Bucket {
    per_second: u64,
    /// Negative while callers wait for bytes that they have already taken.
    bytes: f64,
    filled: Instant,
}

impl SnapshotThrottle {
    /// The maximum burst, in seconds at the full rate.
    const BURST_SECONDS: f64 = 0.1;

    /// A limit in bytes per second. 0: no limit.
    pub fn new(bytes_per_second: u64) -> Self {
        let bucket = Bucket { per_second: bytes_per_second, bytes: 0.0, filled: clock::now() };
        Self { bucket: Mutex::new(bucket) }
    }

    /// Changes the limit, also for snapshots that are being sent. 0: no limit.
    pub fn set(&self, bytes_per_second: u64) {
        let mut bucket = self.bucket.lock();
        bucket.fill();
        bucket.per_second = bytes_per_second;
        bucket.bytes = bucket.bytes.max(0.0);
    }

    /// Waits until this many bytes may be sent. Each caller waits for its own bytes, so callers are
    /// served in order.
    pub async fn take(&self, bytes: usize) {
        let pause = self.bucket.lock().take(bytes);
        if !pause.is_zero() {
            tokio::time::sleep(pause).await;
        }
    }
}

impl Bucket {
    fn fill(&mut self) {
        let now = clock::now();
        let rate = self.per_second as f64;
        let gained = now.saturating_duration_since(self.filled).as_secs_f64() * rate;
        self.bytes = (self.bytes + gained).min(rate * SnapshotThrottle::BURST_SECONDS);
        self.filled = now;
    }

    fn take(&mut self, bytes: usize) -> Duration {
        if self.per_second == 0 {
            return Duration::ZERO;
        }
        self.fill();
        self.bytes -= bytes as f64;
        if self.bytes >= 0.0 {
            return Duration::ZERO;
        }
        Duration::from_secs_f64(-self.bytes / self.per_second as f64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn callers_wait_for_their_bytes_in_order() {
        let throttle = SnapshotThrottle::new(1 << 20);
        let mut bucket = throttle.bucket.lock();
        let first = bucket.take(1 << 20);
        let second = bucket.take(1 << 20);
        assert!(first > Duration::from_millis(800), "{first:?}");
        assert!(second > first + Duration::from_millis(800), "{second:?}");
    }

    #[test]
    fn a_rate_of_zero_is_no_limit() {
        assert_eq!(SnapshotThrottle::new(0).bucket.lock().take(usize::MAX), Duration::ZERO);
    }
}
