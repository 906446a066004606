//! Whether a replica is current. Readiness, stale reads, watches and the status all use this answer.

use safety_rules::Rule;

use super::Group;
use crate::timers::lag::Lag;

/// How the state of a replica compares with that of its leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Freshness {
    /// It keeps up with its group, except for a short delay.
    Current,
    /// It may miss entries without knowing it: it has no contact with a leader, or has just started.
    Unconfirmed,
    /// It has a leader, and is far behind it.
    Behind,
    /// It has no state yet. After a split, its partition never was that empty.
    Empty,
}

impl Freshness {
    /// Whether the replica may serve stale reads and watches. Without a leader, old data is the best there is.
    pub fn is_readable(self) -> bool {
        match self {
            Self::Current | Self::Unconfirmed => true,
            Self::Behind | Self::Empty => !safety_rules::is_enabled(Rule::LaggingReplicasServeNoReads),
        }
    }
}

impl Group {
    /// Whether this replica is current.
    pub fn freshness(&self) -> Freshness {
        // Followers apply only what the leader has applied, so no replica is ahead of it.
        let lag = if self.is_leader() { Lag::Short } else { self.timers.lag() };
        match (self.is_connected(), lag) {
            (true, Lag::Long) => Freshness::Behind,
            _ if !self.has_state() => Freshness::Empty,
            (true, Lag::Short) => Freshness::Current,
            (true, Lag::Unknown) | (false, _) => Freshness::Unconfirmed,
        }
    }

    /// Whether this replica has applied an entry or a snapshot.
    pub fn has_state(&self) -> bool {
        self.applied.progress().applied.is_some()
    }

    /// Whether this is a leader whose last heartbeats have reached a quorum, or a follower whose leader's node
    /// responds. A hibernating replica counts as connected: it wakes up when that changes.
    fn is_connected(&self) -> bool {
        if self.timers.is_hibernating() {
            return true;
        }
        if self.is_leader() {
            let recently = self.leadership.lease_duration + self.peers.liveness().heartbeat_delay();
            return self.leadership.serving_term().is_some_and(|term| {
                !self.leadership.lease.is_released(term)
                    && self.leadership.is_acknowledged_within(recently, term)
            });
        }
        self.leader().is_some_and(|node| self.peers.is_responsive(node))
    }
}
