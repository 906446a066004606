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
//! # Early end
//!
//! Only the leader that holds the lease can release it. It does so when it transfers leadership:
//! from then on it serves no reads and accepts no writes for the rest of its term. It informs all
//! voters by a transfer message with its own vote. A replica stores a leader's vote before it first
//! acknowledges a message of that leader. So if the vote in the message equals the stored committed
//! vote, the message is from the leader that holds the lease, and the guard ends.
//!
//! A vote request that belongs to a transfer does **not** end the guard, although a replica without
//! a guard grants such a request in spite of a lease. The request carries the vote of the candidate
//! and not of the leader that started the transfer, so a guarded replica cannot tell *which*
//! transfer it belongs to. A leader that was deposed without knowing it may transfer leadership
//! that it no longer has. Its candidate, whose term may well be the highest, would then get a vote
//! that violates the lease of the real leader.
//!
//! Rejecting the request costs at most the rest of the guard's time, and only if the leader's own
//! message is lost or late. The leader sends that message to the voters and to the candidate at the
//! same time.

use std::sync::Arc;
use std::time::Duration;

use openraft::Raft;
use openraft::storage::RaftStateMachine;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::raft::type_config::{TypeConfig, Vote};
use crate::seams::clock;

/// The vote guard of one replica.
#[derive(Debug)]
pub struct VoteGuard {
    until: watch::Sender<Option<Instant>>,
}

impl VoteGuard {
    /// For a new replica, which has acknowledged nothing yet.
    pub fn none() -> Self {
        Self { until: watch::Sender::new(None) }
    }

    /// For a replica that existed before. `started` is the start of the process, or the time at
    /// which the replica was last stopped: it has acknowledged nothing since.
    pub fn after_restart(started: Instant, election_timeout_max: Duration) -> Self {
        Self { until: watch::Sender::new(Some(started + election_timeout_max)) }
    }

    /// Whether the replica must not vote or start an election.
    pub fn is_active(&self) -> bool {
        self.until.borrow().is_some_and(|until| clock::now() < until)
    }

    /// Ends the guard if the transfer is from the leader whose vote the replica has stored.
    pub fn end_by_transfer(&self, from_leader: &Vote, stored: &Vote) {
        if stored.is_committed() && from_leader == stored && self.is_active() {
            tracing::info!(leader = %from_leader, "the leader has transferred leadership: the vote guard ends early");
            self.until.send_replace(None);
        }
    }

    /// Waits until the guard has ended.
    pub async fn ended(&self) {
        let mut changes = self.until.subscribe();
        loop {
            let until = *changes.borrow_and_update();
            let Some(until) = until else { return };
            tokio::select! {
                () = tokio::time::sleep_until(until) => return,
                changed = changes.changed() => {
                    if changed.is_err() {
                        return;
                    }
                }
            }
        }
    }

    /// Prevents elections by this replica until the guard has ended. The call disables them at
    /// once. The returned future enables them again and must run to its end.
    ///
    /// A running replica may start an election at once, so this must be called before `Raft::run`.
    /// The order is: `Raft::build`, this function, `Raft::run`, then spawn the future. A call
    /// inside the spawned future would be too late.
    pub fn suppress_elections<SM>(
        self: &Arc<Self>,
        raft: &Raft<TypeConfig, SM>,
    ) -> impl Future<Output = ()> + Send + 'static + use<SM>
    where
        SM: RaftStateMachine<TypeConfig>,
    {
        raft.runtime_config().elect(!self.is_active());
        let (guard, raft) = (Arc::clone(self), raft.clone());
        async move {
            guard.ended().await;
            raft.runtime_config().elect(true);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LONG: Duration = Duration::from_secs(3600);

    #[tokio::test(start_paused = true)]
    async fn it_ends_after_the_timeout() {
        let guard = VoteGuard::after_restart(clock::now(), Duration::from_millis(30));
        assert!(guard.is_active());
        guard.ended().await;
        assert!(!guard.is_active());
        assert!(!VoteGuard::none().is_active());
        VoteGuard::none().ended().await;
    }

    #[tokio::test]
    async fn only_the_stored_leader_ends_it_early() {
        let guard = Arc::new(VoteGuard::after_restart(clock::now(), LONG));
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
        let waiting = tokio::spawn({
            let guard = Arc::clone(&guard);
            async move { guard.ended().await }
        });
        guard.end_by_transfer(&leader, &leader);
        assert!(!guard.is_active());
        waiting.await.unwrap();
    }
}
