//! Rate limits: a token bucket for each key. A bucket holds the tokens of one second.

use std::collections::HashMap;
use std::hash::Hash;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// The time in which an empty bucket fills.
const FILL_TIME: Duration = Duration::from_secs(1);
/// The number of buckets in memory. At the limit, all are forgotten, which makes them full.
const MAX_BUCKETS: usize = 10_000;

/// The rate limits of all keys. For each bucket, they have the time at which it will be full.
#[derive(Debug)]
pub struct RateLimits<K>(Mutex<HashMap<K, Instant>>);

impl<K> Default for RateLimits<K> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<K: Eq + Hash> RateLimits<K> {
    /// Takes tokens from a bucket that gets `rate` per second. A bucket that is not empty can give more
    /// than it has, so that a large batch is possible, and has to make up for it. If it is empty,
    /// returns the time until it has tokens again.
    pub fn take(&self, key: K, rate: u32, tokens: u32, now: Instant) -> Result<(), Duration> {
        let mut buckets = self.0.lock();
        if buckets.len() >= MAX_BUCKETS && !buckets.contains_key(&key) {
            buckets.clear();
        }
        let full_at = buckets.entry(key).or_insert(now);
        let missing = full_at.saturating_duration_since(now);
        if missing >= FILL_TIME {
            return Err(missing.saturating_sub(FILL_TIME));
        }
        *full_at = now + missing + FILL_TIME * tokens / rate.max(1);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::seams::clock;

    #[test]
    fn a_bucket_fills_at_its_rate_and_makes_up_for_a_large_batch() {
        let limits = RateLimits::default();
        let start = clock::now();
        let taken = |now| (0..100).filter(|_| limits.take("ann", 10, 1, now).is_ok()).count();
        assert_eq!(taken(start), 10);
        assert_eq!(taken(start + FILL_TIME / 2), 5);
        assert_eq!(limits.take("bob", 10, 1, start), Ok(()), "each key has its own bucket");
        let later = start + FILL_TIME * 10;
        assert_eq!(limits.take("ann", 10, 30, later), Ok(()));
        assert_eq!(limits.take("ann", 10, 1, later), Err(FILL_TIME * 2));
    }

    #[test]
    fn the_number_of_buckets_is_limited() {
        let limits = RateLimits::default();
        let now = clock::now();
        for key in 0..3 * MAX_BUCKETS {
            limits.take(key, 1, 1, now).unwrap();
        }
        assert!(limits.0.lock().len() <= MAX_BUCKETS);
    }
}
