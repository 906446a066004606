//! How many changes a node saves in one increment.
//!
//! Uploads are buffered, so the time that the store needs for them is known only at their end. An increment that
//! takes too long is lost, and the next one begins with the same changes. So each attempt limits the size of the
//! next one.

use std::time::Duration;

use runtime::seams::clock;
use tokio::time::Instant;

use crate::increments::SAVE_TIMEOUT;

/// The time that an increment should take at most.
const TARGET_TIME: Duration = Duration::from_secs(SAVE_TIMEOUT.as_secs() / 2);
const MIN_BYTES: u64 = 16 << 10;
/// An attempt that has timed out does not tell the rate of the store. The next one is smaller by this factor.
const TIMEOUT_DIVISOR: u64 = 4;

/// The size of the changes in the next increment, before compression. It has no limit until the store is slow.
#[derive(Debug)]
pub(super) struct SaveBudget {
    bytes: u64,
}

/// An attempt to save changes. It updates the budget when it is dropped, also if it is cancelled.
#[derive(Debug)]
pub(super) struct SaveAttempt<'a> {
    budget: &'a mut SaveBudget,
    began: Instant,
    /// No further changes are read after this time.
    deadline: Option<Instant>,
    pub bytes: u64,
    pub has_succeeded: bool,
}

impl Default for SaveBudget {
    fn default() -> Self {
        Self { bytes: u64::MAX }
    }
}

impl SaveBudget {
    pub(crate) fn begin(&mut self, deadline: Option<Instant>) -> SaveAttempt<'_> {
        SaveAttempt { budget: self, began: clock::now(), deadline, bytes: 0, has_succeeded: false }
    }

    fn record(&mut self, bytes: u64, time: Duration, has_succeeded: bool) {
        let at_this_rate = u128::from(bytes) * TARGET_TIME.as_millis() / time.as_millis().max(1);
        let at_this_rate = u64::try_from(at_this_rate).unwrap_or(u64::MAX);
        let next = match (has_succeeded, time > TARGET_TIME) {
            // The time of a small increment is mostly latency, so it does not lower the budget.
            (true, false) => at_this_rate.max(self.bytes),
            (true, true) => at_this_rate,
            (false, false) => self.bytes,
            (false, true) => bytes / TIMEOUT_DIVISOR,
        };
        self.bytes = next.max(MIN_BYTES);
    }
}

impl SaveAttempt<'_> {
    /// Whether the remaining changes are left for the next increment.
    pub(crate) fn is_exhausted(&self) -> bool {
        self.bytes >= self.budget.bytes || self.deadline.is_some_and(|deadline| clock::now() >= deadline)
    }

    pub(crate) fn has_deadline(&self) -> bool {
        self.deadline.is_some()
    }

    /// The largest page with which the attempt stays near its budget.
    pub(crate) fn max_page_bytes(&self) -> usize {
        usize::try_from(self.budget.bytes / 4).unwrap_or(usize::MAX)
    }
}

impl Drop for SaveAttempt<'_> {
    fn drop(&mut self) {
        self.budget.record(self.bytes, self.began.elapsed(), self.has_succeeded);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BACKLOG_BYTES: u64 = 30 << 20;

    /// The seconds until a store with this rate has the backlog.
    fn seconds_to_save(budget: &mut SaveBudget, bytes_per_second: u64) -> u64 {
        let mut left = BACKLOG_BYTES;
        let mut total = Duration::ZERO;
        while left > 0 && total < Duration::from_hours(24) {
            let bytes = left.min(budget.bytes);
            let time = Duration::from_millis(100 + 1_000 * bytes / bytes_per_second).min(SAVE_TIMEOUT);
            let has_succeeded = time < SAVE_TIMEOUT;
            budget.record(bytes, time, has_succeeded);
            left -= if has_succeeded { bytes } else { 0 };
            total += time;
        }
        total.as_secs()
    }

    #[test]
    fn the_budget_follows_the_rate_of_the_store() {
        let mut budget = SaveBudget::default();
        for rate in [600_000, 5_000, 100_000_000] {
            let seconds = seconds_to_save(&mut budget, rate);
            assert!(
                seconds <= BACKLOG_BYTES / rate * 11 / 10 + 120,
                "{seconds} s at {rate} bytes per second"
            );
        }
        assert!(budget.bytes > BACKLOG_BYTES, "{budget:?}");
    }
}
