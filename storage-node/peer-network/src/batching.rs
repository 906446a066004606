//! Delays the messages to a follower that no commit waits for.
//!
//! Each append costs a follower a sync and several wake-ups, however few entries it has. A commit needs only a
//! majority. So a follower whose response came after the commit gets its next entries later, several in one append.
//! If its response comes first, it gets them at once again.
//!
//! The delays grow with the time that an append takes, and so with the load.
//! `docs/internals/replication.md` has the gain and the costs.

use std::pin::Pin;
use std::sync::Arc;
use std::task::Context;
use std::time::Duration;

use futures::FutureExt as _;
use raft_log::type_config::LogId;
use runtime::seams::clock;
use tokio::time::{Instant, Sleep};

use super::leader_lease::LeaderLease;

/// Also the longest delay for a follower that must not lag.
pub(super) const MIN_DELAY: Duration = Duration::from_millis(4);
const MAX_DELAY: Duration = Duration::from_millis(50);
/// Without a commit in the time of this many appends, the group is idle or needs this follower.
const APPENDS_PER_CHECK: u32 = 4;
/// A new commit index waits for entries for the time of this many appends.
const APPENDS_PER_NOTICE: u32 = 8;

pub(super) struct Batching {
    lease: Arc<LeaderLease>,
    /// Whether all appends of openraft were taken. A backlog is sent without pauses.
    pub is_drained: bool,
    /// Whether the last entries were committed without this follower.
    is_behind_majority: bool,
    /// The moving average of the time from an append to its response.
    append_time: Duration,
    last_entries_at: Instant,
    /// When to check whether the leader has applied more than this. None: the wait has ended.
    next_check: Option<(Instant, Option<LogId>)>,
    timer: Pin<Box<Sleep>>,
}

impl Batching {
    pub(crate) fn new(lease: Arc<LeaderLease>) -> Self {
        let now = clock::now();
        Self {
            lease,
            is_drained: false,
            is_behind_majority: false,
            append_time: Duration::ZERO,
            last_entries_at: now,
            next_check: None,
            timer: Box::pin(tokio::time::sleep_until(now)),
        }
    }

    pub(crate) fn record_entries(&mut self, sent: Instant) {
        self.last_entries_at = sent;
        self.next_check = Some((sent + self.delay(APPENDS_PER_CHECK), self.lease.applied()));
    }

    /// Records the response to entries up to this one.
    pub(crate) fn record_response(&mut self, last: LogId, took: Duration) {
        self.is_behind_majority = self.lease.applied() >= Some(last);
        self.append_time = (self.append_time * 3 + took.min(MAX_DELAY)) / 4;
    }

    /// How long an append without entries waits for one with entries.
    pub(crate) fn notice_delay(&self) -> Duration {
        self.delay(APPENDS_PER_NOTICE)
    }

    /// Whether new entries wait.
    pub(crate) fn waits(&mut self, context: &mut Context<'_>) -> bool {
        while let Some((due, before)) = self.next_check.filter(|_| self.is_behind_majority && self.is_drained)
        {
            if self.timer.deadline() != due {
                self.timer.as_mut().reset(due);
            }
            if self.timer.poll_unpin(context).is_pending() {
                return true;
            }
            let applied = self.lease.applied();
            let latest = self.last_entries_at + MAX_DELAY;
            let continues = applied > before && due < latest && self.lease.followers_may_lag();
            self.next_check =
                continues.then(|| (latest.min(clock::now() + self.delay(APPENDS_PER_CHECK)), applied));
        }
        false
    }

    fn delay(&self, appends: u32) -> Duration {
        if self.lease.followers_may_lag() {
            (self.append_time * appends).clamp(MIN_DELAY, MAX_DELAY)
        } else {
            MIN_DELAY
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::task::Poll;

    use super::*;

    /// How long entries wait after the response to entry 1, if the leader applies one each millisecond up to `last`.
    async fn wait_of(first: u64, last: u64, is_drained: bool, may_lag: bool) -> Duration {
        let began = clock::now();
        let applied =
            move || Some(LogId::new_term_index(1, last.min(first + began.elapsed().as_millis() as u64)));
        let lease = Arc::new(LeaderLease::new(Box::new(applied)));
        lease.let_followers_lag(may_lag);
        let mut batching = Batching::new(lease);
        batching.is_drained = is_drained;
        batching.record_entries(began);
        batching.record_response(LogId::new_term_index(1, 1), Duration::ZERO);
        poll_fn(|context| if batching.waits(context) { Poll::Pending } else { Poll::Ready(()) }).await;
        began.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn entries_wait_only_while_the_others_commit() {
        assert_eq!(wait_of(1, 1_000, true, true).await, MAX_DELAY);
        assert_eq!(wait_of(1, 7, true, true).await, 3 * MIN_DELAY, "the other follower has stalled");
        assert_eq!(wait_of(1, 1_000, true, false).await, MIN_DELAY, "the follower may serve a watch");
        assert_eq!(wait_of(1, 1_000, false, true).await, Duration::ZERO, "there is a backlog");
        assert_eq!(
            wait_of(0, 1_000, true, true).await,
            Duration::ZERO,
            "the commit has needed this follower"
        );
    }
}
