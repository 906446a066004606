//! The timers of all replicas of a node. `docs/internals/timers.md` describes the design.
//!
//! ```text
//!   requests, messages, pings ──▶ policy ──▶ need ──▶ budget ──▶ tick: a heartbeat, or an election timer
//!                                 (each replica)      (the node)
//! ```
//!
//! openraft sends no heartbeat and starts no election by itself. Once per heartbeat interval, the [`ticker`] asks each
//! replica what it needs, and grants as many ticks as the node has processor time for. The others wait. The node
//! announces this delay in its responses to pings, so followers wait as much longer.
//!
//! Safety does not depend on this module: a replica without ticks behaves like one with a slow clock. Leases count
//! from acknowledged messages.

mod budget;
pub(crate) mod endpoint;
pub(crate) mod lag;
mod policy;
pub(crate) mod ticker;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver;
use parking_lot::Mutex;
use peer_network::leader_lease::{LeaderLease, is_quorum};
use peer_network::liveness::Contact;
use peer_network::peers::Peers;
use peer_network::timer_signals::TimerSignals;
use peer_network::vote_guard::VoteGuard;
use placement::{PartitionId, ReplicaId};
use raft_log::type_config::{LogId, StoredMembership, position_of};
use runtime::seams::clock;
use tokio::time::Instant;

use self::budget::{Claim, Tick};
use self::lag::{Indexes, Lag, LagMeter};
use self::policy::{FollowerView, LeaderMessages, Need};
use super::group::{RaftHandle, Timing};

/// The timers of one replica.
pub struct Timers {
    parts: Parts,
    state: Mutex<State>,
    /// As of the last check.
    hibernates: AtomicBool,
}

/// The dependencies of [`Timers`].
pub(super) struct Parts {
    pub group: PartitionId,
    pub replica: ReplicaId,
    pub raft: RaftHandle,
    pub guard: Arc<VoteGuard>,
    pub lease: Arc<LeaderLease>,
    pub signals: Arc<TimerSignals>,
    pub peers: Arc<Peers>,
    pub timing: Timing,
}

struct State {
    started_at: Instant,
    /// The last check that has found a new request.
    requested_at: Option<Instant>,
    /// When any message has last arrived.
    message_at: Instant,
    leader: LeaderMessages,
    lag: LagMeter,
    /// Nothing changes before this time, except by a request, a message or the state of a node.
    next_check: Instant,
    /// The tick that this replica waits for.
    claim: Option<Claim>,
    election: Election,
    /// Whether this leader has got a tick since it last needed none.
    has_sent_heartbeat: bool,
    /// How often nodes had recovered when this leader last ended the backoff of its replication.
    recoveries: u64,
}

/// The election timer of a replica that is not the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Election {
    /// The replica may claim a tick from this time on.
    PausedUntil(Instant),
    /// It has got a tick, and has not asked for votes yet.
    Running,
    /// It has granted a vote since the last check.
    Voted,
}

/// What the policy needs of Raft's state.
struct RaftView {
    leads: bool,
    term: u64,
    /// The leader, if it is another replica.
    leader: Option<u64>,
    may_campaign: bool,
    /// The end of the log, if all of it is applied.
    applied_end: Option<LogId>,
    indexes: Indexes,
    membership: Arc<StoredMembership>,
}

impl Timers {
    pub(super) fn new(parts: Parts) -> Self {
        let now = clock::now();
        let state = State {
            started_at: now,
            requested_at: None,
            message_at: now,
            leader: LeaderMessages::default(),
            lag: LagMeter::default(),
            next_check: now,
            claim: None,
            election: Election::PausedUntil(now),
            has_sent_heartbeat: false,
            recoveries: 0,
        };
        Self { parts, state: Mutex::new(state), hibernates: AtomicBool::new(false) }
    }

    /// Records a request. It keeps a leader awake, and lets a replica without a leader campaign before idle ones.
    pub fn record_request(&self) {
        self.parts.signals.record_request();
    }

    /// As the leader: ends the hibernation of the group, without waiting for a tick.
    pub async fn wake(&self) {
        self.record_request();
        self.send_heartbeat().await;
    }

    /// Whether the group is idle, and relies on the pings between the nodes.
    pub fn is_hibernating(&self) -> bool {
        self.hibernates.load(Ordering::Relaxed) && !self.parts.signals.has_request()
    }

    /// How far this follower is behind. One that has caught up need not wait for the next check.
    pub(super) fn lag(&self) -> Lag {
        if self.state.lock().lag.lag() == Lag::Short {
            return Lag::Short;
        }
        let indexes = self.raft_view().indexes;
        let mut state = self.state.lock();
        state.lag.record(indexes, clock::now());
        state.lag.lag()
    }

    /// False for a replica whose last check still holds, if no node has failed or recovered since.
    fn needs_check(&self, now: Instant) -> bool {
        self.parts.signals.has_request() || now >= self.state.lock().next_check
    }

    /// Returns the tick that the replica needs. Its election timer pauses for `backoff` after each attempt or vote.
    fn check(&self, now: Instant, backoff: impl FnOnce() -> Duration) -> Option<Claim> {
        let Parts { group, replica, signals, guard, timing, .. } = &self.parts;
        let raft = self.raft_view();
        let mut state = self.state.lock();
        state.lag.record(raft.indexes, now);
        let has_request = signals.has_request();
        if has_request {
            state.requested_at = Some(now);
        }
        let is_recent = |at: Instant| now < at + timing.hibernate_after;
        let is_requested = state.requested_at.is_some_and(is_recent);
        let is_idle = !is_requested && !is_recent(state.started_at);
        let (need, hibernates) = if raft.leads {
            self.check_leader(&raft, is_idle, state.has_sent_heartbeat, now)
        } else {
            let need = policy::follower(&state.leader, raft.term, self.leader_contact(&raft), timing, now);
            (need, need != Need::Tick && state.leader.hibernates(raft.term))
        };
        self.hibernates.store(hibernates, Ordering::Relaxed);
        signals.record_check(has_request, is_idle);

        // Raft publishes its state only after it has responded to a message.
        let is_settled = hibernates && now >= state.message_at + timing.election_timeout_max;
        state.next_check = match need {
            Need::NothingUntil(time) if is_settled && !state.lag.is_measuring() => time,
            _ => now,
        };
        state.has_sent_heartbeat &= need == Need::Tick;
        let needs_election = need == Need::Tick
            && !raft.leads
            && raft.may_campaign
            && !guard.is_active()
            && !state.leader.awaits_transfer(timing, now);
        if signals.take_has_campaigned() || state.election == Election::Voted {
            state.election = Election::PausedUntil(now + backoff());
        } else if state.election == Election::Running && !needs_election {
            state.election = Election::PausedUntil(now);
        }
        // The timer of a leader fires only after a leadership transfer has failed.
        self.run_election_timer(raft.leads || state.election == Election::Running);
        let tick = match state.election {
            _ if raft.leads && need == Need::Tick => Some((Tick::Heartbeat, has_request)),
            Election::PausedUntil(end) if needs_election && now >= end => {
                Some((Tick::Election, is_requested || state.leader.was_awake()))
            }
            _ => None,
        };
        state.claim = tick.map(|(tick, is_urgent)| Claim {
            tick,
            is_urgent,
            is_exempt: *group == PartitionId::META,
            since: state.claim.filter(|claim| claim.tick == tick).map_or(now, |claim| claim.since),
            replica: *replica,
        });
        state.claim
    }

    /// Also returns whether the leader hibernates.
    fn check_leader(
        &self,
        raft: &RaftView,
        is_idle: bool,
        has_sent_heartbeat: bool,
        now: Instant,
    ) -> (Need, bool) {
        let Parts { group, replica, lease, signals, timing, .. } = &self.parts;
        if lease.is_released(raft.term) {
            return (Need::NothingUntil(now), false);
        }
        let others = raft.membership.nodes().map(|(other, _)| *other).filter(|other| *other != replica.0);
        let followers = others.filter_map(|follower| {
            let contact = self.contact(raft, follower)?;
            Some(FollowerView {
                replica: follower,
                acknowledged: lease.last_acknowledged(follower, raft.term),
                response: signals.response(follower, raft.term).filter(|last| contact.covers(last.sent)),
            })
        });
        let followers: Vec<_> = followers.collect();
        if !self.does_quorum_respond(raft) {
            return (Need::Tick, false);
        }
        let was_hibernating = self.hibernates.load(Ordering::Relaxed);
        // A leader wakes up for a follower that is behind, but only with its tick.
        let is_replicated = followers.iter().all(|follower| follower.hibernates_at(raft.applied_end));
        let agrees = |voter| {
            voter == replica.0 || followers.iter().any(|view| view.replica == voter && view.hibernates())
        };
        let hibernates = is_idle
            && is_quorum(raft.membership.membership(), agrees)
            && (is_replicated || was_hibernating && !has_sent_heartbeat);
        if hibernates && !was_hibernating {
            let unresponsive = raft.membership.nodes().count().saturating_sub(followers.len() + 1);
            tracing::trace!(partition = %group, unresponsive, "the group hibernates");
        }
        (policy::leader(&followers, is_idle, raft.applied_end, timing, now), hibernates)
    }

    /// Grants the claim, unless a message has ended it since the check. Returns whether a heartbeat must be sent.
    fn grant(&self) -> bool {
        let mut state = self.state.lock();
        let tick = state.claim.take().map(|claim| claim.tick);
        match tick {
            Some(Tick::Heartbeat) => state.has_sent_heartbeat = true,
            Some(Tick::Election) => {
                state.election = Election::Running;
                self.run_election_timer(true);
            }
            None => {}
        }
        tick == Some(Tick::Heartbeat)
    }

    /// Sends a heartbeat, and resumes the replication to nodes that have recovered. A stopped replica does neither.
    async fn send_heartbeat(&self) {
        let recoveries = self.parts.peers.liveness().recoveries();
        let trigger = self.parts.raft.trigger();
        if self.state.lock().recoveries != recoveries && trigger.reset_backoff([]).await.is_ok() {
            self.state.lock().recoveries = recoveries;
        }
        let _ = trigger.heartbeat().await;
    }

    /// openraft's timer is a deadline. One that has passed fires as soon as the timer runs again.
    fn run_election_timer(&self, runs: bool) {
        let config = self.parts.raft.runtime_config();
        // Each change of the switch wakes the task of Raft.
        if config.is_elect_enabled() != runs {
            config.elect(runs);
        }
    }

    /// Records a message, so that the next check looks at this replica.
    fn record_message(&self, record: impl FnOnce(&mut State, Instant)) {
        let now = clock::now();
        let mut state = self.state.lock();
        state.message_at = now;
        state.next_check = state.next_check.min(now);
        record(&mut state, now);
    }

    fn raft_view(&self) -> RaftView {
        let own = self.parts.replica.0;
        let metrics = self.parts.raft.metrics();
        let metrics = metrics.borrow_watched();
        let memberships = [&metrics.membership_config, &metrics.committed_membership_config];
        let is_running = metrics.running_state.is_ok();
        RaftView {
            leads: is_running && metrics.state == ServerState::Leader,
            term: metrics.current_term,
            leader: metrics.current_leader.filter(|leader| *leader != own),
            may_campaign: is_running && memberships.iter().any(|known| known.voter_ids().any(|id| id == own)),
            applied_end: metrics.last_applied.filter(|last| Some(last.index()) == metrics.last_log_index),
            indexes: Indexes {
                applied: metrics.last_applied.map(|id| id.index()),
                committed: metrics.cluster_committed.map(|id| id.index()),
                is_of_current_term: metrics
                    .cluster_committed
                    .is_some_and(|id| position_of(&id).term == metrics.current_term),
            },
            membership: Arc::clone(&metrics.membership_config),
        }
    }

    /// What the pings say about the node of a replica. None if it does not respond.
    fn contact(&self, raft: &RaftView, replica: u64) -> Option<Contact> {
        let node = raft.membership.get_node(&replica)?.node;
        let contact = self.parts.peers.liveness().contact(node, self.parts.timing.node_timeout())?;
        if contact.process_since.is_none() {
            // Registers the node, so that it is pinged from now on.
            self.parts.peers.peer(node);
        }
        Some(contact)
    }

    fn does_quorum_respond(&self, raft: &RaftView) -> bool {
        self.parts.peers.liveness().does_quorum_respond(&raft.membership, self.parts.timing.node_timeout())
    }

    fn leader_contact(&self, raft: &RaftView) -> Option<Contact> {
        let contact = self.contact(raft, raft.leader?)?;
        let is_exempt = self.parts.group == PartitionId::META;
        Some(if is_exempt { Contact { heartbeat_delay: Duration::ZERO, ..contact } } else { contact })
    }
}
