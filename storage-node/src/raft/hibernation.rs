//! Groups without requests hibernate. So the load of a node depends on the groups in use, not on
//! the number of groups.
//!
//! The leader of an idle group sends its followers a request to hibernate. A follower agrees if its
//! log ends where the leader's log ends, and the leader has confirmed since the follower's start
//! that all of it is committed. The follower then stops its election timer. Once all followers have
//! agreed, the leader stops its own timer, and with it the heartbeats.
//!
//! A heartbeat that was sent before that can wake the followers afterwards. They receive no more
//! heartbeats, and would elect one of them. So the leader renews the hibernation at its next check. It
//! also does when a follower asks for votes.
//!
//! Followers whose node does not respond need not agree, if the others and the leader are a
//! majority. The leader wakes up when one of these nodes responds again. So the replicas there
//! receive the entries that they are missing, and learn what is committed. The [`monitor`] wakes only
//! as many of these leaders at a time as the node has room for. The others wake up when the replica
//! there asks for votes, or when it does not agree to the next renewal.
//!
//! # Deferred timers
//!
//! If a thousand replicas started their timers at once, all messages would be late, no election would
//! succeed, and no group could hibernate. So a replica that starts on a node with many awake ones
//! defers its timers. The [`monitor`] starts them when others have hibernated, and a request or a
//! message from a leader starts them at once. A replica needs no timer to vote.
//!
//! # Safety
//!
//! Safety does not depend on this module: a hibernating replica behaves like one with a slow clock.
//! The leader's lease expires during hibernation, so the first read needs a quorum.
//!
//! # What wakes a replica
//!
//! - Any request to the leader: a write, a read, a membership change, a leadership transfer.
//! - Entries, heartbeats and snapshots from the leader. So a leader that wakes up also wakes its
//!   followers, once they have processed its first append or heartbeat.
//! - The leader wakes up if a node responds again that did not when the group started to hibernate.
//! - A follower wakes up if the leader's node stops responding or restarts; see
//!   [`liveness`](super::network::liveness). The leader's lease has expired by then, so the
//!   follower starts an election at once.
//! - A vote request, unless the leader's node responds. In that case the candidate was isolated or
//!   has just started. Its request is rejected, as during a leader's lease. The leader receives the
//!   same request and renews the hibernation. If a follower does not agree, the leader wakes up and
//!   sends a heartbeat to all.
//! - A follower wakes up if its leader has not renewed the hibernation for a long time, or if a
//!   leadership transfer has not succeeded within an election timeout.

pub mod endpoint;
pub mod monitor;
mod timers;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use futures::future::join_all;
use openraft::async_runtime::watch::WatchReceiver;
use parking_lot::Mutex;
use placement::{NodeId, PartitionId, ReplicaId};
use proto::v1::HibernateRequest;
use proto::v1::message::Body;
use tokio::time::Instant;

use self::timers::{Role, Timers};
use super::group::{RaftHandle, Timing};
use super::network::connection::{ConnectionKind, Route};
use super::network::leader_lease::LeaderLease;
use super::network::liveness::{Process, STARVED_TIMEOUT};
use super::network::peers::Peers;
use super::network::vote_guard::VoteGuard;
use super::network::wire;
use super::type_config::{LogId, Vote};
use crate::seams::clock;

/// How often a hibernating leader renews the hibernation of its followers.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(20);
/// A follower wakes up if its hibernation is not renewed for this long.
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(60);
/// A leader on a starved node may be silent for this long. Its timers may be throttled too.
const MAX_SLOW_SILENCE: Duration = STARVED_TIMEOUT.saturating_mul(2);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// With more awake replicas on a node, idle groups hibernate sooner. Otherwise, the heartbeats of a
/// thousand new groups could use all processor time, and late heartbeats would cause elections.
/// Replicas that start then defer their timers.
const MANY_AWAKE_REPLICAS: usize = 128;

/// The hibernation of one replica. No other type starts or stops its timers.
pub struct Hibernation {
    group: PartitionId,
    replica: ReplicaId,
    raft: RaftHandle,
    guard: Arc<VoteGuard>,
    lease: Arc<LeaderLease>,
    peers: Arc<Peers>,
    timing: Timing,
    /// Counts requests and messages. The replica is idle while the count does not change.
    uses: AtomicU64,
    idle: Mutex<(u64, Instant)>,
    timers: Mutex<Timers>,
    /// A copy of [`Timers::start_on_use`], so that requests take no lock.
    starts_on_use: AtomicBool,
    /// When the last append or heartbeat arrived.
    heard_at: Mutex<Option<Instant>>,
    /// The last term whose leader has announced a leadership transfer.
    transferred_term: AtomicU64,
    /// Whether this leader has paused its heartbeats since its last entry.
    has_paused: AtomicBool,
}

/// What a periodic check does.
enum Step {
    Wait,
    Wake,
    /// Wakes the leader, because the node of a follower responds again.
    CatchUp,
    /// Starts or renews the hibernation of the group, if it is idle.
    Hibernate,
}

/// An idle group, as its leader sees it.
struct IdleGroup {
    vote: Vote,
    last: LogId,
    /// The followers whose node responds.
    followers: Vec<(u64, NodeId)>,
    /// The nodes of the other followers.
    unresponsive: Vec<NodeId>,
}

impl Hibernation {
    /// Must be called before the replica runs, so that it starts no election during its guard.
    pub(super) fn new(
        group: PartitionId,
        replica: ReplicaId,
        raft: RaftHandle,
        guard: Arc<VoteGuard>,
        lease: Arc<LeaderLease>,
        peers: Arc<Peers>,
        timing: Timing,
    ) -> Self {
        let hibernation = Self {
            group,
            replica,
            raft,
            guard,
            lease,
            peers,
            timing,
            uses: AtomicU64::new(0),
            idle: Mutex::new((0, clock::now())),
            timers: Mutex::new(Timers::Running),
            starts_on_use: AtomicBool::new(false),
            heard_at: Mutex::default(),
            transferred_term: AtomicU64::new(0),
            has_paused: AtomicBool::new(false),
        };
        hibernation.configure_raft(&Timers::Running);
        hibernation
    }

    /// Waits for the end of the vote guard, and then lets the election timer run.
    pub(super) async fn allow_elections_after_guard(self: Arc<Self>) {
        self.guard.ended().await;
        self.configure_raft(&self.timers.lock());
    }

    /// Counts a request. Wakes the replica and keeps it awake for a while.
    pub fn touch(&self) {
        self.uses.fetch_add(1, Ordering::SeqCst);
        if self.starts_on_use.load(Ordering::SeqCst) {
            self.change_timers(|timers| timers.start_on_use().then_some(Timers::Running));
        }
    }

    /// Defers the timers of a replica that has just started, if this many others are awake.
    pub(in crate::raft) fn defer_if_busy(&self, awake: usize) {
        if awake >= MANY_AWAKE_REPLICAS && self.group != PartitionId::META {
            self.change_timers(|_| Some(Timers::Deferred));
        }
    }

    /// Whether the timers of the replica have not been started yet.
    pub(in crate::raft) fn is_deferred(&self) -> bool {
        *self.timers.lock() == Timers::Deferred
    }

    /// Whether this leader has paused its heartbeats since the last call. It must then renew its lease before
    /// Raft accepts a write.
    pub(super) fn take_has_paused(&self) -> bool {
        if !self.has_paused.load(Ordering::SeqCst) {
            return false;
        }
        let timers = self.timers.lock();
        self.has_paused.store(*timers != Timers::Running, Ordering::SeqCst);
        true
    }

    /// Counts a message of the leader, like a request.
    fn record_append(&self) {
        *self.heard_at.lock() = Some(clock::now());
        self.touch();
    }

    /// Whether a message has arrived within this time, and the leader of this term has not given up its role.
    pub(super) fn has_heard_within(&self, time: Duration, term: u64) -> bool {
        self.transferred_term.load(Ordering::SeqCst) < term
            && self.heard_at.lock().is_some_and(|at| at.elapsed() <= time)
    }

    /// Whether the replica is awake, but relies on the pings between the nodes instead of its timers.
    pub fn is_coalescing(&self) -> bool {
        *self.timers.lock() == Timers::Coalescing
    }

    /// Stops or restarts the timers of an awake replica; see [`Timers::after_check`].
    pub(super) fn adapt_timers(&self, is_coalescing: bool, pause_until: Option<Instant>) {
        self.change_timers(|timers| timers.after_check(is_coalescing, pause_until, clock::now()));
    }

    /// Whether the replica hibernates.
    pub fn is_hibernating(&self) -> bool {
        matches!(*self.timers.lock(), Timers::Hibernating { .. })
    }

    fn wake(&self) {
        self.change_timers(|timers| matches!(timers, Timers::Hibernating { .. }).then_some(Timers::Running));
    }

    fn hibernate(&self, role: Role, duration: Duration) {
        self.change_timers(|_| Some(Timers::Hibernating { until: clock::now() + duration, role }));
    }

    fn change_timers(&self, next: impl FnOnce(&Timers) -> Option<Timers>) {
        let mut timers = self.timers.lock();
        let Some(next) = next(&timers) else { return };
        tracing::trace!(partition = %self.group, replica = %self.replica, ?next, "the timers change");
        *timers = next;
        // Before a request can find the replica awake.
        self.has_paused.store(true, Ordering::SeqCst);
        self.starts_on_use.store(timers.start_on_use(), Ordering::SeqCst);
        self.configure_raft(&timers);
    }

    /// Starts or stops the timers of Raft. Each change of a switch wakes its task.
    fn configure_raft(&self, timers: &Timers) {
        let config = self.raft.runtime_config();
        let sends_heartbeats = *timers == Timers::Running;
        let starts_elections = sends_heartbeats && !self.guard.is_active();
        if config.is_tick_enabled() != sends_heartbeats {
            config.tick(sends_heartbeats);
        }
        if config.is_elect_enabled() != starts_elections {
            config.elect(starts_elections);
        }
    }

    /// How long the replica has been idle, as precisely as this is called.
    fn idle_for(&self) -> Duration {
        let uses = self.uses.load(Ordering::SeqCst);
        let mut idle = self.idle.lock();
        if idle.0 != uses {
            *idle = (uses, clock::now());
        }
        idle.1.elapsed()
    }

    /// Starts or ends hibernation if it is time to do so. Called periodically, with the number of awake
    /// replicas on this node.
    pub(in crate::raft) async fn tick(&self, awake: usize) {
        match self.next_step() {
            Step::Wait => {}
            Step::Wake | Step::CatchUp => self.touch(),
            Step::Hibernate => {
                let is_due = self.is_hibernating() || self.idle_for() >= idle_time(&self.timing, awake);
                if is_due && !self.hibernate_as_leader().await {
                    self.wake();
                    self.idle.lock().1 = clock::now();
                }
            }
        }
    }

    /// False for a hibernating replica that has nothing to do.
    pub(in crate::raft) fn needs_check(&self) -> bool {
        !matches!(self.next_step(), Step::Wait)
    }

    /// Whether the next check wakes this leader, so that a follower can catch up.
    fn must_catch_up(&self) -> bool {
        matches!(self.next_step(), Step::CatchUp)
    }

    fn next_step(&self) -> Step {
        let liveness = self.peers.liveness();
        let responds = |node: &NodeId| !liveness.is_unresponsive(*node, Duration::ZERO);
        let timers = self.timers.lock();
        let Timers::Hibernating { until, role } = &*timers else { return Step::Hibernate };
        let is_due = clock::now() >= *until;
        match role {
            Role::Follower { leader, process } => {
                let is_gone = liveness.is_gone(*leader, *process, self.timing.node_timeout());
                if is_gone || is_due { Step::Wake } else { Step::Wait }
            }
            Role::Leader { .. } if is_due => Step::Hibernate,
            Role::Leader { unresponsive } if unresponsive.iter().any(responds) => Step::CatchUp,
            Role::Leader { .. } => Step::Wait,
        }
    }

    /// As the leader: has all followers hibernate whose node responds, then this replica. Returns false
    /// if it must be awake: a follower does not agree, or a request has arrived.
    async fn hibernate_as_leader(&self) -> bool {
        let uses = self.uses.load(Ordering::SeqCst);
        let Some(IdleGroup { vote, last, followers, unresponsive }) = self.idle_group() else { return false };
        let requests = followers.into_iter().map(|(replica, node)| async move {
            let route = Route { group: self.group.0, from: self.replica.0, to: replica };
            let (vote, last) = (Some(wire::encode_vote(&vote)), Some(wire::encode_log_id(&last)));
            let body = Body::Hibernate(HibernateRequest { vote, last });
            let peer = self.peers.peer(node);
            let call = peer.connection(ConnectionKind::Control).call(route, body);
            matches!(
                tokio::time::timeout(REQUEST_TIMEOUT, call).await,
                Ok(Ok(Body::HibernateResponse(answer))) if answer.hibernating
            )
        });
        if join_all(requests).await.contains(&false) {
            return false;
        }
        // The first renewal is due at once, because a late heartbeat may wake a follower.
        let duration = if self.is_hibernating() { RENEWAL_INTERVAL } else { Duration::ZERO };
        self.hibernate(Role::Leader { unresponsive }, duration);
        // `touch` first counts and then checks whether the replica hibernates. This is the opposite
        // order, so one of them always notices the other.
        self.uses.load(Ordering::SeqCst) == uses
    }

    /// None unless this replica is the leader of an idle group. A majority of the voters must
    /// respond and have the whole log, and the nodes of the others must have been silent for a
    /// while. All of the log must be applied, and no membership change or leadership transfer may be
    /// in progress.
    fn idle_group(&self) -> Option<IdleGroup> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let last = metrics.last_applied?;
        let membership = metrics.membership_config.membership();
        let settled = metrics.membership_config.log_id() == metrics.committed_membership_config.log_id()
            && membership.get_joint_config().len() == 1
            && membership.non_write_voter_ids().next().is_none();
        let leads = metrics.vote.is_committed()
            && metrics.vote.leader_id().voted_for == self.replica.0
            && !self.lease.is_released(metrics.current_term);
        if !leads || !settled || metrics.last_log_index != Some(last.index()) {
            return None;
        }
        let replication = metrics.replication.as_ref()?;
        let (mut followers, mut unresponsive) = (Vec::new(), Vec::new());
        for voter in membership.voter_ids().filter(|voter| *voter != self.replica.0) {
            let node = membership.get_node(&voter)?.node;
            let caught_up = replication.get(&voter).copied().flatten() == Some(last);
            if self.peers.liveness().is_unresponsive(node, self.timing.node_timeout()) {
                unresponsive.push(node);
            } else if caught_up {
                followers.push((voter, node));
            } else {
                return None;
            }
        }
        let has_majority = followers.len() + 1 > unresponsive.len();
        has_majority.then_some(IdleGroup { vote: metrics.vote, last, followers, unresponsive })
    }

    /// As a follower: hibernates if no entries are missing. Returns whether it does.
    ///
    /// Messages that arrive meanwhile do not prevent it. On a busy node, there is always a heartbeat
    /// among them. A leader that stays awake wakes this replica with the next one.
    async fn hibernate_as_follower(&self, vote: Vote, last: LogId) -> Result<bool, String> {
        let leader = {
            let metrics = self.raft.server_metrics();
            let metrics = metrics.borrow_watched();
            metrics.membership_config.get_node(&vote.leader_id().voted_for).map(|place| place.node)
        };
        let role = leader.and_then(|leader| Some(Role::Follower { leader, process: self.alive(leader)? }));
        let Some(role) = role else { return Ok(false) };
        let follows = self
            .raft
            .with_raft_state(move |state| {
                *state.vote_ref() == vote
                    && vote.is_committed()
                    && state.log_ids.last() == Some(&last)
                    && state.local_committed() == Some(&last)
                    // openraft does not store this value. So a restarted follower hibernates only
                    // after the leader has sent it. It then reports that it has caught up.
                    && state.cluster_committed() == Some(&last)
            })
            .await
            .map_err(|fatal| fatal.to_string())?;
        if follows {
            self.hibernate(role, RENEWAL_TIMEOUT);
        }
        Ok(follows)
    }

    fn alive(&self, node: NodeId) -> Option<Process> {
        // Registers the node if this one has never contacted it, so that it is pinged from now on.
        self.peers.peer(node);
        self.peers.liveness().alive(node, self.timing.node_timeout())
    }

    /// Whether vote requests are rejected: the leader sends no heartbeats because it hibernates,
    /// few because it coalesces them, or late ones, but its node responds. A leader that asks for votes
    /// itself has given up its role.
    fn rejects_votes_for(&self, candidate: u64) -> bool {
        if self.raft.server_metrics().borrow_watched().current_leader == Some(candidate) {
            return false;
        }
        let is_leader_slow = self.is_leader_slow(candidate);
        match &*self.timers.lock() {
            Timers::Hibernating { role: Role::Follower { leader, process }, .. } => {
                let liveness = self.peers.liveness();
                self.alive(*leader) == Some(*process)
                    || liveness.is_slow(*leader) && !liveness.is_gone(*leader, *process, Duration::ZERO)
            }
            Timers::Hibernating { role: Role::Leader { .. }, .. } | Timers::Coalescing => true,
            Timers::Running | Timers::Deferred | Timers::Throttled { .. } => is_leader_slow,
        }
    }

    /// Whether a lack of processor time explains why a candidate has missed the heartbeats.
    fn is_leader_slow(&self, candidate: u64) -> bool {
        let metrics = self.raft.server_metrics().borrow_watched().clone();
        let term = metrics.vote.leader_id().term;
        let is_slow = |replica| {
            let place = metrics.membership_config.get_node(&replica);
            place.is_some_and(|place| self.peers.liveness().is_slow(place.node))
        };
        // The stored vote would still name this replica after its restart.
        match metrics.current_leader {
            Some(leader) if leader == self.replica.0 => !self.lease.is_released(term) && is_slow(candidate),
            Some(leader) => is_slow(leader) && self.has_heard_within(MAX_SLOW_SILENCE, term),
            None => false,
        }
    }

    /// Tells why this replica has given up its leader.
    fn log_pre_vote(&self) {
        let leader = self.raft.server_metrics().borrow_watched().current_leader;
        let silence = self.heard_at.lock().map(|at| at.elapsed());
        let timers = self.timers.lock();
        tracing::debug!(partition = %self.group, replica = %self.replica, ?leader, ?silence, ?timers, "a pre-vote is granted");
    }

    /// As a hibernating leader: renews the hibernation at the next check.
    fn renew_soon(&self) {
        if let Timers::Hibernating { until, role: Role::Leader { .. } } = &mut *self.timers.lock() {
            *until = clock::now();
        }
    }

    /// Records that the leader of a term transfers its leadership. If that fails, the followers must
    /// elect a leader. A hibernating one first leaves an election timeout to the chosen candidate.
    fn record_transfer(&self, term: u64) {
        self.transferred_term.fetch_max(term, Ordering::SeqCst);
        if let Timers::Hibernating { until, .. } = &mut *self.timers.lock() {
            *until = (clock::now() + self.timing.election_timeout_min).min(*until);
        }
    }
}

/// How long a group must be idle before it hibernates, on a node with this many awake replicas.
fn idle_time(timing: &Timing, awake: usize) -> Duration {
    let share = MANY_AWAKE_REPLICAS as f64 / awake.max(MANY_AWAKE_REPLICAS) as f64;
    let shortest = timing.election_timeout_max.min(timing.hibernate_after);
    timing.hibernate_after.mul_f64(share).max(shortest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_awake_replicas_hibernate_sooner_but_not_during_an_election() {
        let timing = Timing {
            heartbeat_interval: Duration::from_millis(100),
            election_timeout_min: Duration::from_millis(250),
            election_timeout_max: Duration::from_millis(400),
            hibernate_after: Duration::from_secs(5),
        };
        let times = [1, 128, 256, 1024, 100_000].map(|awake| idle_time(&timing, awake).as_millis());
        assert_eq!(times, [5000, 5000, 2500, 625, 400]);
    }
}
