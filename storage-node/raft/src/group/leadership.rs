//! Whether this replica may serve reads as the leader.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::type_config::TypeConfigExt;
use openraft::{RaftMetrics, ServerState};
use peer_network::leader_lease::LeaderLease;
use peer_network::liveness::{Liveness, STARVED_TIMEOUT};
use placement::ReplicaId;
use raft_log::type_config::TypeConfig;
use runtime::seams::clock;
use tokio::time::Instant;

use super::{GroupError, RaftHandle};
use crate::raft_state_machine::AppliedState;

/// A request waits for a quorum for this many times the lease.
const QUORUM_TIMEOUT_FACTOR: u32 = 2;
/// A heartbeat is triggered again after this time. Each follower has at most one in flight.
const HEARTBEAT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// The state that decides about reads at the leader.
pub(crate) struct Leadership {
    pub(super) replica: ReplicaId,
    pub(super) raft: RaftHandle,
    pub(super) applied: Arc<AppliedState>,
    /// The acknowledgements of the followers.
    pub lease: Arc<LeaderLease>,
    /// The time for which this replica votes for no other leader after an acknowledgement.
    pub(super) lease_duration: Duration,
    pub(super) node_timeout: Duration,
    pub(super) liveness: Arc<Liveness>,
}

impl Leadership {
    /// The term in which this replica is the leader.
    ///
    /// openraft's own value comes from the vote on disk. After a restart, that is still the vote of
    /// the replica's former term, although it is no longer the leader and may not have applied
    /// everything that it acknowledged.
    pub(super) fn leading_term(&self) -> Option<u64> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let on_disk = metrics.vote.leader_id();
        let leads = metrics.current_leader == Some(self.replica.0)
            && metrics.vote.is_committed()
            && on_disk.voted_for == self.replica.0
            && on_disk.term == metrics.current_term;
        leads.then_some(on_disk.term)
    }

    /// The term in which this replica is the leader, once everything from before the term is
    /// applied.
    pub(super) fn serving_term(&self) -> Option<u64> {
        let term = self.leading_term()?;
        let caught_up = self.applied.progress().applied.is_some_and(|applied| applied.term == term);
        caught_up.then_some(term)
    }

    /// Whether a quorum has acknowledged a message of this term that was sent at `since` or later.
    pub(super) fn is_acknowledged_since(&self, since: Instant, term: u64) -> bool {
        let membership = Arc::clone(&self.raft.server_metrics().borrow_watched().membership_config);
        self.lease.is_acknowledged_since(since, term, self.replica.0, membership.membership())
    }

    /// Whether a quorum has acknowledged a message of this term that was sent within this time.
    pub(super) fn is_acknowledged_within(&self, time: Duration, term: u64) -> bool {
        clock::now().checked_sub(time).is_some_and(|since| self.is_acknowledged_since(since, term))
    }

    /// The current term, if the lease is valid.
    pub(super) fn lease_term(&self) -> Option<u64> {
        let term = self.serving_term().filter(|term| !self.lease.is_released(*term))?;
        let membership = Arc::clone(&self.raft.server_metrics().borrow_watched().membership_config);
        self.lease
            .is_valid(self.lease_duration, term, self.replica.0, membership.membership())
            .then_some(term)
    }

    /// How long a request waits for a quorum. It is longer while a lack of processor time can explain the delay.
    pub(super) fn quorum_timeout(&self) -> Duration {
        let membership = Arc::clone(&self.raft.server_metrics().borrow_watched().membership_config);
        let is_slow = membership.nodes().any(|(_, location)| self.liveness.is_slow(location.node));
        let timeout = self.lease_duration * QUORUM_TIMEOUT_FACTOR;
        if is_slow { timeout.max(STARVED_TIMEOUT) } else { timeout }
    }

    /// Sends heartbeats until a quarter of Raft's own lease is left. Raft rejects writes without it.
    pub(crate) async fn renew_lease(&self) {
        let began = TypeConfig::now();
        let is_renewed = |metrics: &RaftMetrics<TypeConfig>| {
            metrics
                .last_quorum_acked
                .is_some_and(|sent| sent.into_inner() + self.lease_duration * 3 / 4 >= TypeConfig::now())
                || metrics.state != ServerState::Leader
                || self.lease.is_released(metrics.current_term)
                || metrics.membership_config.voter_ids().all(|voter| voter == self.replica.0)
        };
        while !is_renewed(&self.raft.metrics().borrow_watched())
            && self.does_quorum_respond()
            && TypeConfig::now() < began + self.quorum_timeout()
        {
            if self.raft.trigger().heartbeat().await.is_err() {
                return;
            }
            let _ = self.raft.wait(Some(HEARTBEAT_RETRY_DELAY)).metrics(is_renewed, "a renewed lease").await;
        }
    }

    /// Whether the nodes of a quorum respond to pings.
    fn does_quorum_respond(&self) -> bool {
        let membership = Arc::clone(&self.raft.server_metrics().borrow_watched().membership_config);
        self.liveness.does_quorum_respond(&membership, self.node_timeout)
    }

    fn not_leader_error(&self) -> GroupError {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        match metrics.current_leader.filter(|leader| *leader != self.replica.0) {
            Some(leader) => GroupError::NotLeader(
                metrics.membership_config.get_node(&leader).map(|location| location.node),
            ),
            None => GroupError::Unavailable,
        }
    }
}

/// Confirms with a quorum that this replica is still the leader. A valid lease does, or a message that is
/// sent after this call.
pub(super) async fn confirm(leadership: Arc<Leadership>) -> Result<(), GroupError> {
    let since = clock::now();
    let deadline = since + leadership.quorum_timeout();
    let mut next_heartbeat = since;
    loop {
        let acknowledgement = leadership.lease.next_acknowledgement();
        if leadership.leading_term().is_none() {
            return Err(leadership.not_leader_error());
        }
        if let Some(term) = leadership.serving_term() {
            if leadership.is_acknowledged_since(since, term) || leadership.lease_term() == Some(term) {
                return Ok(());
            }
            if clock::now() >= next_heartbeat {
                next_heartbeat = clock::now() + HEARTBEAT_RETRY_DELAY;
                leadership.raft.trigger().heartbeat().await.map_err(|_| GroupError::Unavailable)?;
            }
        }
        // A leader that still has to apply the first entry of its term gets there without an
        // acknowledgement.
        let next_check = next_heartbeat.max(clock::now() + Duration::from_millis(5));
        let _ = tokio::time::timeout_at(deadline.min(next_check), acknowledgement).await;
        if clock::now() >= deadline {
            return Err(GroupError::Unavailable);
        }
    }
}
