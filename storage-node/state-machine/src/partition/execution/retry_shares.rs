//! Limits the rate at which each user adds retry records to a partition.
//!
//! A request id is never forgotten early, so a write that exceeds the share is refused before it runs. Client
//! sessions can be dropped early, but only once a second. Their share bounds what arrives in between.
//!
//! Only the leader counts, and a new leader begins again.

use std::collections::BTreeMap;
use std::time::Duration;

use proto::v1::{Failure, Reason, TableSettings};

use crate::partition::Descriptor;
use crate::partition::request_ids::REQUEST_ID_TTL_MS;

/// The request ids that a user may add to a partition within their lifetime: those of 9,000 puts a second.
const MAX_REQUEST_ID_BYTES: u64 = 256 << 20;
/// The same as a part of a storage quota. A table stores at most three times that: a burst, and two periods.
const QUOTA_DIVISOR: u64 = 16;
const SESSION_INTERVAL_MS: u64 = 1_000;
/// Each retry costs a log entry.
const MIN_RETRY_DELAY_MS: u64 = 100;

#[derive(Debug)]
pub(super) struct RetryShares {
    pub request_ids: LeakyBuckets,
    pub sessions: LeakyBuckets,
}

/// A leaky bucket for each user. It holds one share, and drains in one interval.
#[derive(Debug)]
pub(super) struct LeakyBuckets {
    /// None: there is no limit.
    pub share_bytes: Option<u64>,
    interval_ms: u64,
    /// What the buckets count, for errors.
    what: &'static str,
    /// When the bucket of each user is empty.
    empty_at_ms: BTreeMap<u64, f64>,
}

impl Default for RetryShares {
    fn default() -> Self {
        let buckets = |interval_ms, what| LeakyBuckets {
            share_bytes: None,
            interval_ms,
            what,
            empty_at_ms: BTreeMap::new(),
        };
        Self {
            request_ids: buckets(REQUEST_ID_TTL_MS, "request ids or idempotency keys"),
            sessions: buckets(SESSION_INTERVAL_MS, "clients"),
        }
    }
}

impl RetryShares {
    /// Gives the partition its part of the table's quota.
    pub(crate) fn configure(&mut self, settings: Option<&TableSettings>, descriptor: &Descriptor) {
        let quota =
            settings.map(|settings| settings.max_bytes).filter(|bytes| *bytes > 0).unwrap_or(u64::MAX);
        let buckets = u64::from(descriptor.buckets.last.0 - descriptor.buckets.first.0) + 1;
        let bytes = quota / QUOTA_DIVISOR / u64::from(descriptor.bucket_count.get()) * buckets;
        self.request_ids.share_bytes = Some(bytes.min(MAX_REQUEST_ID_BYTES));
    }
}

impl LeakyBuckets {
    /// Refuses a user whose bucket is full.
    pub(crate) fn check(&self, user: u64, now_ms: u64) -> Result<(), Failure> {
        let empty_at_ms = self.empty_at_ms.get(&user).map_or(0, |at_ms| *at_ms as u64);
        let Some(wait_ms) = empty_at_ms.checked_sub(now_ms.saturating_add(self.interval_ms)) else {
            return Ok(());
        };
        let message = format!(
            "this user has more new {} than the partition can remember; nothing was done: try again later",
            self.what
        );
        let delay = Duration::from_millis(wait_ms.max(MIN_RETRY_DELAY_MS));
        Err(Failure::new(Reason::RateLimit, message).with_retry_delay(delay))
    }

    pub(crate) fn add(&mut self, user: u64, bytes: usize, now_ms: u64) {
        let Some(share_bytes) = self.share_bytes else { return };
        let now_ms = now_ms as f64;
        if !self.empty_at_ms.contains_key(&user) {
            self.empty_at_ms.retain(|_, at_ms| *at_ms > now_ms);
        }
        let at_ms = self.empty_at_ms.entry(user).or_default();
        let shares = (bytes as f64 / share_bytes as f64).min(1.0);
        *at_ms = at_ms.max(now_ms) + shares * self.interval_ms as f64;
    }
}
