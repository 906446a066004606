//! Prevents votes after a restart that would violate a leader's lease.
//!
//! A follower that acknowledges a message is bound by its leader's lease: until the lease ends, it
//! votes for no other candidate. The leader serves reads on that basis, without contacting a
//! quorum. The follower keeps the lease only in memory, so after a restart it does not know to
//! which leader it is bound. Therefore a replica that existed before the restart grants no vote or
//! pre-vote and starts no election for one `election_timeout_max` after the start of the process.
//! That is the maximum length of a lease. A new replica has acknowledged nothing and needs no
//! guard.
//!
//! openraft also renews the lease at the start of a follower, but with the current timeout. The
//! guard lasts longer if the previous process had a longer one.
//!
//! # Early end
//!
//! Only the leader that holds the lease can release it. It does so when it transfers leadership:
//! from then on it serves no reads and accepts no writes for the rest of its term. It informs all
//! voters by a transfer message with its own vote. A replica stores a leader's vote before it first
//! acknowledges a message of that leader. So if the vote in the message equals the stored committed
//! vote, the message is from the leader that holds the lease, and the guard ends.
//!
//! The vote request of the chosen candidate carries the same vote, and has the same effect.

use std::time::Duration;

use parking_lot::Mutex;
use raft_log::type_config::Vote;
use runtime::seams::clock;
use tokio::time::Instant;

/// The vote guard of one replica.
#[derive(Debug)]
pub struct VoteGuard {
    until: Mutex<Option<Instant>>,
}

impl VoteGuard {
    /// For a new replica, which has acknowledged nothing yet.
    pub fn none() -> Self {
        Self { until: Mutex::new(None) }
    }

    /// For a replica that existed before. `started` is the start of the process, or the time at
    /// which the replica was last stopped: it has acknowledged nothing since.
    pub fn after_restart(started: Instant, election_timeout_max: Duration) -> Self {
        Self { until: Mutex::new(Some(started + election_timeout_max)) }
    }

    /// Whether the replica must not vote or start an election.
    pub fn is_active(&self) -> bool {
        self.until.lock().is_some_and(|until| clock::now() < until)
    }

    /// Ends the guard if the transfer is from the leader whose vote the replica has stored.
    pub(crate) fn end_by_transfer(&self, from_leader: &Vote, stored: &Vote) {
        if stored.is_committed() && from_leader == stored && self.is_active() {
            tracing::info!(leader = %from_leader, "the leader has transferred leadership: the vote guard ends early");
            *self.until.lock() = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LONG_GUARD: Duration = Duration::from_secs(3600);

    #[tokio::test(start_paused = true)]
    async fn it_ends_after_the_timeout() {
        let guard = VoteGuard::after_restart(clock::now(), Duration::from_millis(30));
        assert!(guard.is_active());
        tokio::time::advance(Duration::from_millis(30)).await;
        assert!(!guard.is_active());
        assert!(!VoteGuard::none().is_active());
    }

    #[tokio::test]
    async fn only_the_stored_leader_ends_it_early() {
        let guard = VoteGuard::after_restart(clock::now(), LONG_GUARD);
        let leader = Vote::new_committed(3, 1);
        for (from, stored) in [
            (Vote::new_committed(2, 1), leader),
            (Vote::new_committed(3, 2), leader),
            (Vote::new_committed(4, 1), leader),
            (Vote::new(3, 1), Vote::new(3, 1)),
        ] {
            guard.end_by_transfer(&from, &stored);
            assert!(guard.is_active(), "{from} against {stored}");
        }
        guard.end_by_transfer(&leader, &leader);
        assert!(!guard.is_active());
    }
}
