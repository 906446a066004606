//! The leader's lease: the acknowledgements of the followers, and how far the followers may commit.
//!
//! A follower that acknowledges an append or a heartbeat votes for no other leader for a while.
//! That time starts when the follower processes the message, so the leader may count it from when
//! it *sent* that message. openraft records such a time too, but infers the message from a log
//! id, and assumes that all nodes have the same timeout. Here each response counts only for its own
//! message, and for as long as its sender says.
//!
//! With a valid lease, a leader serves reads from its applied state without contacting a quorum. If
//! a follower applied an entry first, a client could see it there, by a watch or as the start of
//! another group, and then read older data from the leader. So followers may commit only what the
//! leader has applied.
//!
//! Raft does not purge entries that are being sent to a follower. The purge index ends the
//! pipelines of followers that are too slow, so that the log can be purged.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use raft_log::type_config::{LogId, Membership};
use runtime::seams::clock;
use safety_rules::Rule;
use tokio::sync::Notify;
use tokio::time::Instant;

/// The part of a follower's lease that the leader relies on, because clocks run at different
/// speeds.
const LEASE_SAFETY_FACTOR: f64 = 0.8;

/// Returns the last entry that a replica has applied.
pub(crate) type AppliedUpTo = Box<dyn Fn() -> Option<LogId> + Send + Sync>;

/// The lease of one replica as the leader of its group.
pub struct LeaderLease {
    applied_up_to: AppliedUpTo,
    acknowledgements: Mutex<HashMap<u64, Acknowledgement>>,
    acknowledged: Notify,
    /// The term in which leadership was transferred.
    released_term: AtomicU64,
    /// The last entry that is no longer retained for any follower.
    purge_index: AtomicU64,
    followers_may_lag: AtomicBool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Acknowledgement {
    term: u64,
    sent: Instant,
    /// How long the leader may rely on it.
    duration: Duration,
}

impl LeaderLease {
    /// Creates the lease of a replica. `applied_up_to` returns the last entry that it has applied.
    pub(crate) fn new(applied_up_to: AppliedUpTo) -> Self {
        Self {
            applied_up_to,
            acknowledgements: Mutex::default(),
            acknowledged: Notify::new(),
            released_term: AtomicU64::new(0),
            purge_index: AtomicU64::new(0),
            followers_may_lag: AtomicBool::new(false),
        }
    }

    /// Announces that entries up to this one will be purged. Followers that are missing some of
    /// them need a snapshot.
    pub fn set_purge_index(&self, last: u64) {
        self.purge_index.fetch_max(last, Ordering::SeqCst);
    }

    /// The last entry that is no longer retained for any follower.
    pub(crate) fn purge_index(&self) -> u64 {
        self.purge_index.load(Ordering::SeqCst)
    }

    /// The commit index for the followers: at most what the leader has applied.
    pub(crate) fn follower_commit(&self, committed: Option<LogId>) -> Option<LogId> {
        committed.min(self.applied())
    }

    /// The last entry that the leader has applied.
    pub(crate) fn applied(&self) -> Option<LogId> {
        (self.applied_up_to)()
    }

    /// Allows or forbids longer delays for messages that no commit waits for.
    pub fn let_followers_lag(&self, may_lag: bool) {
        self.followers_may_lag.store(may_lag, Ordering::Relaxed);
    }

    pub(crate) fn followers_may_lag(&self) -> bool {
        self.followers_may_lag.load(Ordering::Relaxed)
    }

    /// Records that a replica has acknowledged a message which was sent at `sent` in this term. The
    /// replica votes for no other leader for `lease_ms`.
    pub(crate) fn record_acknowledgement(&self, replica: u64, term: u64, sent: Instant, lease_ms: u32) {
        let duration = match safety_rules::is_enabled(Rule::FollowersLimitLease) {
            true => Duration::from_millis(lease_ms.into()).mul_f64(LEASE_SAFETY_FACTOR),
            false => Duration::MAX,
        };
        let acknowledgement = Acknowledgement { term, sent, duration };
        let mut acknowledgements = self.acknowledgements.lock();
        let known = acknowledgements.entry(replica).or_insert(acknowledgement);
        *known = acknowledgement.max(*known);
        drop(acknowledgements);
        self.acknowledged.notify_waiters();
    }

    /// Whether a quorum, including this leader, has acknowledged messages that were sent at `since`
    /// or later. During a joint membership change, both configurations need a quorum.
    pub fn is_acknowledged_since(
        &self,
        since: Instant,
        term: u64,
        own: u64,
        membership: &Membership,
    ) -> bool {
        self.quorum(own, membership, |known| known.term == term && known.sent >= since)
    }

    /// Whether a quorum, including this leader, is still bound to it. The leader relies on at most
    /// the time for which it would be bound itself, because nodes may be configured differently.
    pub fn is_valid(&self, own_lease: Duration, term: u64, own: u64, membership: &Membership) -> bool {
        let now = clock::now();
        let max_duration = own_lease.mul_f64(LEASE_SAFETY_FACTOR);
        self.quorum(own, membership, |known| {
            known.term == term && known.sent + known.duration.min(max_duration) >= now
        })
    }

    fn quorum(&self, own: u64, membership: &Membership, holds: impl Fn(&Acknowledgement) -> bool) -> bool {
        let acknowledgements = self.acknowledgements.lock();
        is_quorum(membership, |voter| voter == own || acknowledgements.get(&voter).is_some_and(&holds))
    }

    /// When the last message of this term was sent that a replica has acknowledged.
    pub fn last_acknowledged(&self, replica: u64, term: u64) -> Option<Instant> {
        self.acknowledgements.lock().get(&replica).filter(|known| known.term == term).map(|known| known.sent)
    }

    /// Ends the lease of a term, because leadership is about to be transferred. The followers are
    /// free to vote for another leader.
    pub(crate) fn release(&self, term: u64) {
        self.released_term.store(term, Ordering::SeqCst);
    }

    /// Whether the lease of this term has ended by a leadership transfer.
    pub fn is_released(&self, term: u64) -> bool {
        self.released_term.load(Ordering::SeqCst) == term
    }

    /// The next acknowledgement after this call.
    pub fn next_acknowledgement(&self) -> tokio::sync::futures::Notified<'_> {
        self.acknowledged.notified()
    }
}

/// Whether a majority of the voters passes a test, in each configuration.
pub fn is_quorum(membership: &Membership, test: impl Fn(u64) -> bool) -> bool {
    let configs = membership.get_joint_config();
    !configs.is_empty()
        && configs.iter().all(|voters| voters.iter().filter(|voter| test(**voter)).count() > voters.len() / 2)
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use raft_log::type_config::ReplicaLocation;

    use super::*;

    fn voters(configs: &[&[u64]]) -> Membership {
        let sets: Vec<BTreeSet<u64>> = configs.iter().map(|set| set.iter().copied().collect()).collect();
        let locations: BTreeMap<u64, ReplicaLocation> =
            sets.iter().flatten().map(|replica| (*replica, ReplicaLocation::default())).collect();
        Membership::new(sets, locations).unwrap()
    }

    #[tokio::test]
    async fn acknowledgements_count_from_when_the_message_was_sent() {
        let lease = LeaderLease::new(Box::new(|| None));
        let now = clock::now();
        let three = voters(&[&[1, 2, 3]]);
        assert!(!lease.is_acknowledged_since(now, 5, 1, &three));
        lease.record_acknowledgement(2, 5, now - Duration::from_secs(5), 1_000);
        assert!(!lease.is_acknowledged_since(now - Duration::from_secs(1), 5, 1, &three));
        lease.record_acknowledgement(3, 5, now, 1_000);
        assert!(lease.is_acknowledged_since(now, 5, 1, &three));
        assert!(
            !lease.is_acknowledged_since(now, 6, 1, &three),
            "acknowledgements of another term do not count"
        );
        lease.record_acknowledgement(3, 5, now - Duration::from_secs(9), 1_000);
        assert!(lease.is_acknowledged_since(now, 5, 1, &three), "a late response does not shorten the lease");
    }

    #[tokio::test]
    async fn the_lease_is_limited_by_the_followers_and_by_the_leader() {
        let lease = LeaderLease::new(Box::new(|| None));
        let three = voters(&[&[1, 2, 3]]);
        let is_valid = |own_ms| lease.is_valid(Duration::from_millis(own_ms), 5, 1, &three);
        let sent = clock::now() - Duration::from_millis(1_000);
        lease.record_acknowledgement(2, 5, sent, 1_100);
        assert!(!is_valid(60_000), "880 of 1,100 ms count");
        lease.record_acknowledgement(3, 5, sent, 60_000);
        assert!(is_valid(60_000));
        assert!(!is_valid(1_100));
    }

    #[tokio::test]
    async fn a_joint_membership_needs_both_quorums() {
        let lease = LeaderLease::new(Box::new(|| None));
        let now = clock::now();
        lease.record_acknowledgement(2, 1, now, 1_000);
        let joint = voters(&[&[1, 2, 3], &[1, 4, 5]]);
        assert!(!lease.is_acknowledged_since(now, 1, 1, &joint));
        lease.record_acknowledgement(5, 1, now, 1_000);
        assert!(lease.is_acknowledged_since(now, 1, 1, &joint));
        assert!(lease.is_acknowledged_since(now, 1, 1, &voters(&[&[1]])), "a sole voter is a quorum");
    }
}
