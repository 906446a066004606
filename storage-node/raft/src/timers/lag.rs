//! How far a follower is behind its leader, in time.
//!
//! Each append and each heartbeat announces the leader's commit index. Heartbeats are small, and have a connection of
//! their own. So a follower also knows its lag while it waits for a snapshot, or while large appends are lost.

use std::time::Duration;

use tokio::time::Instant;

/// A follower is far behind if it needs longer to apply an entry that it knows to be committed.
const MAX_LAG: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Lag {
    /// The replica has not kept up with a leader since its start, and has not had the time for it.
    #[default]
    Unknown,
    Short,
    Long,
}

/// The indexes of a replica at one time.
#[derive(Debug, Clone, Copy)]
pub(super) struct Indexes {
    pub applied: Option<u64>,
    /// The commit index that a leader has announced.
    pub committed: Option<u64>,
    /// Whether that entry is of the current term. Until then, earlier leaders may have committed more.
    pub is_of_current_term: bool,
}

/// Measures the time until one commit index is applied, and then that of the next one.
#[derive(Debug, Default)]
pub(super) struct LagMeter {
    lag: Lag,
    /// The commit index that is not applied yet, and since when it is known.
    target: Option<(u64, Instant)>,
}

impl LagMeter {
    pub(crate) fn lag(&self) -> Lag {
        self.lag
    }

    /// Whether the lag can change without a message.
    pub(crate) fn is_measuring(&self) -> bool {
        self.target.is_some()
    }

    pub(crate) fn record(&mut self, indexes: Indexes, now: Instant) {
        let Indexes { applied, committed, is_of_current_term } = indexes;
        let Some(committed) = committed else { return };
        let is_late = self.target.is_some_and(|(_, since)| now > since + MAX_LAG);
        if self.target.is_some_and(|(index, _)| applied < Some(index)) {
            if is_late {
                self.lag = Lag::Long;
            }
            return;
        }
        // A target that was reached late proves nothing: the replica may be slow, or this check may be late.
        let has_all = applied >= Some(committed);
        let keeps_up = has_all || self.target.is_some() && !is_late;
        self.target = (!has_all).then_some((committed, now));
        if keeps_up && is_of_current_term {
            self.lag = Lag::Short;
        } else if keeps_up && self.lag == Lag::Long {
            self.lag = Lag::Unknown;
        }
    }
}

#[cfg(test)]
mod tests {
    use runtime::seams::clock;

    use super::Lag::{Long, Short, Unknown};
    use super::*;

    /// Each step has the second, the applied index, the commit index, and the expected lag.
    fn check(is_of_current_term: bool, steps: &[(u64, u64, u64, Lag)]) {
        let start = clock::now();
        let mut meter = LagMeter::default();
        for (second, applied, committed, lag) in steps.iter().copied() {
            let indexes = Indexes { applied: Some(applied), committed: Some(committed), is_of_current_term };
            meter.record(indexes, start + Duration::from_secs(second));
            assert_eq!(meter.lag(), lag, "at second {second}");
        }
    }

    #[test]
    fn a_follower_of_a_busy_group_keeps_up_although_it_never_has_all_entries() {
        check(true, &[(0, 5, 10, Unknown), (1, 15, 20, Short), (2, 25, 30, Short), (9, 95, 99, Short)]);
    }

    #[test]
    fn a_follower_that_applies_nothing_is_behind_until_it_has_caught_up() {
        check(
            true,
            &[(0, 5, 5, Short), (1, 5, 6, Short), (3, 5, 6, Short), (4, 5, 6, Long), (5, 6, 6, Short)],
        );
    }

    #[test]
    fn a_slow_follower_stays_behind_when_it_reaches_an_old_commit_index() {
        check(true, &[(0, 1, 10, Unknown), (3, 5, 40, Long), (6, 10, 70, Long), (7, 60, 80, Long)]);
        check(true, &[(0, 1, 10, Unknown), (3, 5, 40, Long), (6, 65, 70, Long), (7, 75, 80, Short)]);
    }

    #[test]
    fn the_commit_index_of_an_earlier_term_confirms_nothing() {
        check(false, &[(0, 5, 5, Unknown), (1, 5, 9, Unknown), (4, 5, 9, Long), (5, 9, 9, Unknown)]);
    }
}
