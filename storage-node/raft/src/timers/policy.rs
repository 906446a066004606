//! When a leader needs to send a heartbeat, and when a follower needs its election timer.

use std::time::Duration;

use peer_network::liveness::{Contact, STARVED_TIMEOUT};
use peer_network::timer_signals::HeartbeatResponse;
use raft_log::type_config::LogId;
use tokio::time::Instant;

use crate::Timing;

/// The interval between the heartbeats of a hibernating leader.
const HIBERNATION_INTERVAL: Duration = Duration::from_secs(20);
/// How long its followers wait for one. A leader can fail although its node responds.
const HIBERNATION_TIMEOUT: Duration = Duration::from_secs(60);
/// A follower waits this much longer while its own node or that of its leader is starved.
const STARVATION_GRACE_PERIOD: Duration = STARVED_TIMEOUT.saturating_mul(2);
/// It also waits for this multiple of the announced delay, which has grown since the last ping.
const DELAY_FACTOR: u32 = 2;
/// A heartbeat is sent a little after its check. So the next one is due earlier by this part of the interval.
const SLACK_DIVISOR: u32 = 8;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Need {
    NothingUntil(Instant),
    Tick,
}

/// What a leader knows of a follower whose node responds.
#[derive(Debug, Clone, Copy)]
pub(super) struct FollowerView {
    pub replica: u64,
    /// When the last message was sent that it has acknowledged.
    pub acknowledged: Option<Instant>,
    /// The last response of its current process to a heartbeat.
    pub response: Option<HeartbeatResponse>,
}

/// What a follower has heard from its leaders.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct LeaderMessages {
    /// When the last append, heartbeat or snapshot arrived.
    pub heard_at: Option<Instant>,
    /// The term of the last heartbeat, if this follower has agreed to hibernate.
    pub hibernation_term: Option<u64>,
    /// The last term whose leader has chosen a successor, and when.
    pub transfer: Option<(u64, Instant)>,
}

/// Appends replace the heartbeats of an awake leader. An idle one sends them until each follower hibernates, has the
/// whole log, and knows that it is committed.
pub(super) fn leader(
    followers: &[FollowerView],
    is_idle: bool,
    applied_end: Option<LogId>,
    timing: &Timing,
    now: Instant,
) -> Need {
    let interval = timing.heartbeat_interval.saturating_sub(timing.heartbeat_interval / SLACK_DIVISOR);
    let due = |follower: &FollowerView| {
        let response = follower.response?;
        if is_idle {
            follower.hibernates_at(applied_end).then_some(response.sent + HIBERNATION_INTERVAL)
        } else {
            (!response.hibernates).then_some(follower.acknowledged? + interval)
        }
    };
    let first = followers.iter().map(|follower| due(follower).unwrap_or(now)).min();
    Need::at(first.unwrap_or(now + HIBERNATION_INTERVAL), now)
}

/// A follower relies on its leader while the leader's process responds to pings, and no heartbeat is overdue. It then
/// needs no election timer, and rejects vote requests.
pub(super) fn follower(
    messages: &LeaderMessages,
    term: u64,
    leader: Option<Contact>,
    timing: &Timing,
    now: Instant,
) -> Need {
    let (Some(leader), Some(heard_at)) = (leader, messages.heard_at) else { return Need::Tick };
    if !leader.covers(heard_at) || messages.transfer.is_some_and(|(transferred, _)| transferred >= term) {
        return Need::Tick;
    }
    // Raft adds its random timeout to the shorter one, which is the lease.
    let timeout = if messages.hibernates(term) { HIBERNATION_TIMEOUT } else { timing.election_timeout_max };
    let grace = if leader.is_slow { STARVATION_GRACE_PERIOD } else { Duration::ZERO };
    Need::at(heard_at + timeout + grace + leader.heartbeat_delay * DELAY_FACTOR, now)
}

impl Need {
    fn at(due: Instant, now: Instant) -> Self {
        if now < due { Self::NothingUntil(due) } else { Self::Tick }
    }
}

impl FollowerView {
    pub(crate) fn hibernates(&self) -> bool {
        self.response.is_some_and(|response| response.hibernates)
    }

    /// Whether it hibernates, and knows that the log is committed up to this end.
    pub(crate) fn hibernates_at(&self, end: Option<LogId>) -> bool {
        self.hibernates() && end.is_some() && self.response.and_then(|response| response.committed) == end
    }
}

impl LeaderMessages {
    pub(crate) fn hibernates(&self, term: u64) -> bool {
        self.hibernation_term == Some(term)
    }

    /// Whether the last leader had requests.
    pub(crate) fn was_awake(&self) -> bool {
        self.heard_at.is_some() && self.hibernation_term.is_none()
    }

    /// Whether a chosen successor still has time to win. The deadlines of other followers may have passed long ago.
    pub(crate) fn awaits_transfer(&self, timing: &Timing, now: Instant) -> bool {
        self.transfer.is_some_and(|(_, at)| now < at + timing.election_timeout_min)
    }
}

#[cfg(test)]
mod tests {
    use runtime::seams::clock;

    use super::*;
    use crate::testing::replica_node::TIMING;

    const SECOND: Duration = Duration::from_secs(1);
    const TERM: u64 = 5;

    #[test]
    fn a_follower_waits_for_as_long_as_its_leader_may_be_silent() {
        let now = clock::now();
        let awake = LeaderMessages { heard_at: Some(now), ..LeaderMessages::default() };
        let hibernating = LeaderMessages { hibernation_term: Some(TERM), ..awake };
        let healthy = Contact { process_since: Some(now), ..Contact::default() };
        let cases = [
            (awake, Some(healthy), 1),
            (awake, Some(Contact { heartbeat_delay: SECOND * 5, ..healthy }), 11),
            (awake, Some(Contact { is_slow: true, ..healthy }), 7),
            (hibernating, Some(healthy), 60),
            (hibernating, None, 0),
            (hibernating, Some(Contact::default()), 0),
            (hibernating, Some(Contact { process_since: Some(now + SECOND), ..healthy }), 0),
            (LeaderMessages { hibernation_term: Some(TERM - 1), ..awake }, Some(healthy), 1),
            (LeaderMessages { transfer: Some((TERM - 1, now)), ..hibernating }, Some(healthy), 60),
            (LeaderMessages { transfer: Some((TERM, now)), ..hibernating }, Some(healthy), 0),
            (LeaderMessages::default(), Some(healthy), 0),
        ];
        for (messages, contact, seconds) in cases {
            let need = follower(&messages, TERM, contact, &TIMING, now);
            assert_eq!(need, Need::at(now + SECOND * seconds, now), "{messages:?}, {contact:?}");
        }
    }
}
