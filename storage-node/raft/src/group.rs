//! A replica of a group, as the rest of the node uses it. Modules outside `raft` do not name
//! openraft.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use internal::command;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{Fatal, RaftError};
use parking_lot::Mutex;
use placement::{NodeId, PartitionId, ReplicaId, TableId};
use state_machine::engine::{PinnedState, StateEngine, StateError, StateResult};
use state_machine::partition::execution::{Proposal, WriteRequest};
use state_machine::partition::expiry::Sweep;
use state_machine::partition::read::ReadResult;
use state_machine::partition::read_set::ReadSet;
use state_machine::partition::{CommandResult, Descriptor};
use tokio::task::JoinHandle;

pub use self::freshness::Freshness;
pub use self::hold::WriteHold;
use self::leadership::{Leadership, confirm};
pub use self::maintenance::HistoryLimits;
use self::retention::{Retention, RetentionLimits};
pub(crate) use self::start::{StartError, StartOptions};
use peer_network::endpoint::Endpoint;
use peer_network::peers::Peers;
use raft_log::type_config::{ReplicaLocation, SnapshotMeta, TypeConfig};
use runtime::admission::Load;
use runtime::memory::{Purpose, Reservation, UserId};
use runtime::observability::waits::WaitCause;
use runtime::seams::simulation;
use storage::prefetch::Prefetch;

use super::barrier::SharedBarrier;
use super::bucket_counters::BucketCounters;
use super::proposals::{CommandServices, Proposals, ProposeError};
use super::raft_state_machine::{AppliedState, FlushPoint, StateMachine, meta_of};
use super::timers::Timers;

mod freshness;
mod hold;
pub(super) mod leadership;
mod maintenance;
mod membership;
mod reports;
mod reshaping;
mod retention;
mod start;

/// The handle of a running replica.
pub(crate) type RaftHandle = openraft::Raft<TypeConfig, StateMachine>;

/// A leader counts as confirmed for this part of the quorum timeout after the last quorum acknowledgement.
const LEADER_CONFIRMATION_FACTOR: f64 = 0.8;

/// The timing of heartbeats, elections and hibernation.
#[derive(Debug, Clone, Copy)]
pub struct Timing {
    /// The interval between the heartbeats of a leader.
    pub heartbeat_interval: Duration,
    /// The minimum time from the end of a lease until a follower starts an election.
    pub election_timeout_min: Duration,
    /// The maximum of that time. It is also the length of a leader's lease.
    pub election_timeout_max: Duration,
    /// The time without requests after which a group hibernates.
    pub hibernate_after: Duration,
}

impl Timing {
    /// How long a node may be silent: as long as an awake follower waits for its leader.
    pub(super) fn node_timeout(&self) -> Duration {
        self.election_timeout_max + self.election_timeout_min
    }
}

/// Why a request to a group failed.
#[derive(Debug, Clone, thiserror::Error)]
pub enum GroupError {
    /// This replica is not the leader. Contains the leader's node, if known.
    #[error("this replica is not the leader")]
    NotLeader(Option<NodeId>),
    /// The leader has no quorum, or transfers leadership.
    #[error("the partition has no leader with a quorum at the moment")]
    Unavailable,
    /// The command may or may not have been applied, or may be applied later.
    #[error("the outcome is unknown: {0}")]
    Unknown(&'static str),
    /// The change is not possible in the current state of the group.
    #[error("{0}")]
    Rejected(&'static str),
    /// The state could not be read.
    #[error("{0}")]
    State(Arc<StateError>),
}

impl From<ProposeError> for GroupError {
    fn from(error: ProposeError) -> Self {
        match error {
            ProposeError::NotLeader(location) => Self::NotLeader(location.map(|location| location.node)),
            ProposeError::Unavailable => Self::Unavailable,
            ProposeError::Unknown(why) => Self::Unknown(why),
        }
    }
}

impl From<StateError> for GroupError {
    fn from(error: StateError) -> Self {
        Self::State(Arc::new(error))
    }
}

/// A running replica of a group.
pub struct Group {
    pub group: PartitionId,
    pub replica: ReplicaId,
    raft: RaftHandle,
    engine: Arc<dyn StateEngine>,
    applied: Arc<AppliedState>,
    /// The earliest expiry of the items that are being removed.
    expiring_from_ms: AtomicU64,
    /// How far their removal has come.
    sweep: Mutex<Option<Sweep>>,
    /// The maximum size of the history while a disk is nearly full. Otherwise `u64::MAX`.
    max_history_bytes: AtomicU64,
    /// The latest version of the table's settings that this replica has proposed.
    proposed_settings_version: AtomicU64,
    /// A continuous backup has all changes of these buckets up to this revision. None until this node saves some.
    saved_revision: Mutex<Option<(placement::BucketRange, u64)>>,
    /// The number of reads that this replica has served.
    reads: AtomicU64,
    pub operations: BucketCounters,
    /// That of the node.
    pub load: Arc<Load>,
    flushed: Arc<Mutex<Option<FlushPoint>>>,
    retention: Mutex<Retention>,
    proposals: Arc<Proposals>,
    barrier: SharedBarrier<GroupError>,
    endpoint: Arc<dyn Endpoint>,
    stamp: Arc<dyn Fn() -> u64 + Send + Sync>,
    leadership: Arc<Leadership>,
    timers: Arc<Timers>,
    peers: Arc<Peers>,
    proposer: JoinHandle<()>,
}

impl Group {
    /// The interface for messages from peers.
    pub(crate) fn endpoint(&self) -> Arc<dyn Endpoint> {
        Arc::clone(&self.endpoint)
    }

    /// For tests that keep Raft busy.
    #[cfg(test)]
    pub(crate) fn raft(&self) -> &RaftHandle {
        &self.raft
    }

    pub fn timers(&self) -> &Timers {
        &self.timers
    }

    /// The applied state.
    pub fn applied(&self) -> &Arc<AppliedState> {
        &self.applied
    }

    /// The node's state.
    pub fn engine(&self) -> &dyn StateEngine {
        &*self.engine
    }

    /// Pins the current state.
    pub fn pin(&self) -> Arc<dyn PinnedState> {
        self.engine.pin()
    }

    /// Initializes a new group with these voters. Any of its first replicas may do this, because
    /// all use the same membership.
    pub async fn initialize(&self, voters: BTreeMap<u64, ReplicaLocation>) -> Result<(), GroupError> {
        match self.raft.initialize(voters).await {
            Ok(()) | Err(RaftError::APIError(openraft::errors::InitializeError::NotAllowed(_))) => Ok(()),
            Err(_) => Err(GroupError::Unavailable),
        }
    }

    /// Whether the group is initialized, as far as this replica knows.
    pub(crate) fn is_initialized(&self) -> bool {
        let metrics = self.raft.server_metrics();
        metrics.borrow_watched().membership_config.voter_ids().next().is_some()
    }

    /// Proposes a command and waits until it is applied.
    ///
    /// The command is queued when this function returns; the returned future only waits for the
    /// result. So commands are applied in the order of the calls.
    ///
    /// The command's memory reservation is held until it has a result, even if the future is
    /// dropped.
    ///
    /// Replicas stop permanently when they apply an unknown command. So a command of the wrong kind
    /// is rejected: the meta group accepts only its own commands, and partitions accept all others. Both
    /// accept digests.
    pub fn propose<P: Into<Proposal>>(
        &self,
        proposal: P,
        reservation: Option<Arc<Reservation>>,
    ) -> impl Future<Output = Result<CommandResult, GroupError>> + use<P> {
        self.propose_with_services(proposal.into(), reservation, None)
    }

    /// Commits the leader's time as the partition's clock, unless the partition is frozen. This is also a read
    /// barrier.
    pub async fn advance_clock(&self) -> Result<(), GroupError> {
        match self.propose(Proposal::TICK, None).await? {
            CommandResult::Operation(response) if response.content.is_none() => Ok(()),
            _ if self.applied.is_frozen() => self.read_barrier().await,
            _ => Err(GroupError::Unavailable),
        }
    }

    /// As [`Group::propose`], for Redis commands.
    pub fn propose_with_services(
        &self,
        proposal: Proposal,
        reservation: Option<Arc<Reservation>>,
        services: Option<CommandServices>,
    ) -> impl Future<Output = Result<CommandResult, GroupError>> + use<> {
        let is_known = match proposal.command() {
            Some(command::Command::Digest(_)) => true,
            Some(command::Command::Meta(_)) => self.group == PartitionId::META,
            _ => self.group != PartitionId::META,
        };
        let answer = is_known.then(|| {
            self.timers.record_request();
            match self.prefetch_for(&proposal) {
                Some(prefetch) => {
                    self.proposals.push_with_prefetch(proposal, reservation, services, prefetch)
                }
                None => self.proposals.push(proposal, reservation, services),
            }
        });
        async move {
            let Some(answer) = answer else {
                return Err(GroupError::Rejected("this group does not support the command"));
            };
            match answer.await {
                Ok(outcome) => outcome.map(|(result, _memory)| result).map_err(GroupError::from),
                Err(_) => Err(GroupError::Unknown("the group stopped")),
            }
        }
    }

    /// Loads keys into the caches in parallel. None: no read of them would wait for the disk.
    pub fn prefetch<R: FnOnce(Descriptor) -> ReadSet>(
        &self,
        user: UserId,
        purpose: fn(TableId) -> Purpose,
        reads: R,
    ) -> Option<BoxFuture<'static, ()>> {
        let reads = || self.applied.descriptor().map(reads);
        let prefetch = Prefetch::plan(&self.engine, || self.applied.progress(), reads)?;
        let holder = user.holder(purpose(self.applied.descriptor()?.table));
        let load = Arc::clone(&self.load);
        Some(Box::pin(async move {
            load.waits[WaitCause::Disk].wait(prefetch.run(&load.pools.evaluations, holder)).await;
        }))
    }

    fn prefetch_for(&self, proposal: &Proposal) -> Option<BoxFuture<'static, ()>> {
        let WriteRequest::Operation { request, user, .. } = proposal.write()? else { return None };
        self.prefetch(UserId(*user), Purpose::Writes, |owned| {
            ReadSet::of_write(owned, request, self.applied.reads_replaced_items())
        })
    }

    /// Counts reads that this replica has served.
    pub fn count_reads(&self, reads: usize) {
        self.reads.fetch_add(reads as u64, Ordering::Relaxed);
    }

    /// Counts an operation that has written or read this many bytes as load of its buckets.
    pub fn count_operation(&self, kind: &proto::OperationKind, bytes: usize) {
        if let Some(owned) = self.applied.descriptor() {
            self.operations.count(&owned, kind, bytes);
        }
    }

    /// The reads that this replica has served since it started.
    pub fn reads(&self) -> u64 {
        self.reads.load(Ordering::Relaxed)
    }

    /// Waits until a read of the current state is linearizable.
    pub async fn read_barrier(&self) -> Result<(), GroupError> {
        self.timers.record_request();
        if self.lease_holds() {
            return Ok(());
        }
        let leadership = Arc::clone(&self.leadership);
        let check = move || confirm(leadership.clone());
        let passed = self.load.waits[WaitCause::Replication].wait(self.barrier.pass(check));
        passed.await.unwrap_or(Err(GroupError::Unavailable))
    }

    /// Whether the lease covers a read that was made just before this call. This replica must be
    /// the leader, a quorum must still be bound to it, and everything that was acknowledged before
    /// its term must be applied.
    ///
    /// The lease counts from the time at which an acknowledged message was *sent*, and ends when
    /// leadership is transferred. The leader applies a write before it acknowledges it.
    pub fn lease_holds(&self) -> bool {
        self.leadership.lease_term().is_some()
    }

    /// The leader's clock for reads. It is never behind the partition's clock.
    pub fn leader_clock_ms(&self) -> u64 {
        let applied = self.applied.progress().clock_ms;
        (self.stamp)().max(applied)
    }

    /// Makes a linearizable read through `read`, which gets the partition's clock and the leader's
    /// clock. If an item expires between the two, the partition's clock is advanced first. So an
    /// item that was reported as expired never reappears.
    pub async fn read<T>(
        &self,
        mut read: impl FnMut(&dyn StateEngine, u64, u64) -> StateResult<ReadOutcome<T>>,
    ) -> Result<T, GroupError> {
        self.timers.record_request();
        let mut confirmed = false;
        loop {
            let (found, is_covered) = self.try_read(&mut read)?;
            if !confirmed && !is_covered {
                self.read_barrier().await?;
                confirmed = true;
                continue;
            }
            match found {
                ReadOutcome::Read(value) => return Ok(value),
                // The clock of a frozen partition does not advance.
                ReadOutcome::Due if self.applied.is_frozen() => return Err(GroupError::Unavailable),
                ReadOutcome::Due => {
                    self.advance_clock().await?;
                    confirmed = false;
                }
            }
        }
    }

    /// Like [`Self::read`], without waiting. None if the lease does not cover the read, or if an
    /// item has just expired.
    pub fn read_at_once<T>(
        &self,
        mut read: impl FnMut(&dyn StateEngine, u64, u64) -> StateResult<ReadOutcome<T>>,
    ) -> Result<Option<T>, GroupError> {
        self.timers.record_request();
        Ok(match self.try_read(&mut read)? {
            (ReadOutcome::Read(value), true) => Some(value),
            _ => None,
        })
    }

    /// Reads, and returns whether the lease covers the read.
    fn try_read<T>(
        &self,
        read: &mut impl FnMut(&dyn StateEngine, u64, u64) -> StateResult<ReadOutcome<T>>,
    ) -> StateResult<(ReadOutcome<T>, bool)> {
        // If this replica became the leader during the read, the result may be stale.
        let term = self.leadership.serving_term();
        let now_ms = self.leader_clock_ms();
        let clock_ms = self.applied.progress().clock_ms;
        let found = read(&*self.engine, clock_ms, now_ms)?;
        Ok((found, term.is_some() && term == self.leadership.lease_term()))
    }

    /// Whether this replica is the leader, as far as it knows.
    pub fn is_leader(&self) -> bool {
        self.leading_term().is_some()
    }

    /// The term in which this replica is the leader. None if it is not.
    pub fn leading_term(&self) -> Option<u64> {
        self.leadership.leading_term()
    }

    /// Whether this replica is the leader and a quorum has acknowledged that recently. An isolated
    /// leader still considers itself the leader. If it was removed from the group, it does so
    /// until its replica is destroyed.
    pub fn is_confirmed_leader(&self) -> bool {
        let Some(term) = self.leading_term() else { return false };
        let recently = self.leadership.quorum_timeout().mul_f64(LEADER_CONFIRMATION_FACTOR);
        self.timers.is_hibernating() || self.leadership.is_acknowledged_within(recently, term)
    }

    /// Why the replica failed. None if it runs or was stopped.
    pub fn failure(&self) -> Option<String> {
        match &self.raft.metrics().borrow_watched().running_state {
            Ok(()) | Err(Fatal::Stopped) => None,
            Err(why) => Some(why.to_string()),
        }
    }

    /// The leader's node, as far as this replica knows.
    pub fn leader(&self) -> Option<NodeId> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let leader = metrics.current_leader?;
        metrics.membership_config.get_node(&leader).map(|location| location.node)
    }

    /// The nodes of all replicas of the group, as far as this replica knows.
    pub fn nodes(&self) -> Vec<NodeId> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        metrics.membership_config.nodes().map(|(_, location)| location.node).collect()
    }

    /// Waits until this replica knows a leader. Returns false after the timeout.
    pub async fn wait_for_leader(&self, timeout: Duration) -> bool {
        let wait = self.raft.wait(Some(timeout));
        wait.metrics(|metrics| metrics.current_leader.is_some(), "a leader").await.is_ok()
    }

    /// The group's position in a pinned state. It becomes a flush point once that state is flushed.
    pub(crate) fn flush_point(&self, pinned: &Arc<dyn PinnedState>) -> std::io::Result<FlushPoint> {
        let meta: SnapshotMeta = meta_of(self.group, |key| pinned.get(key))?;
        Ok(FlushPoint { meta, pinned: Arc::clone(pinned) })
    }

    /// Records a flush point. Then purges the log up to there, except for entries that followers
    /// may need. `spare` is this group's share of the space that may still be written to the disk.
    pub(crate) async fn record_flush(&self, flushed: FlushPoint, spare: u64) {
        simulation::check(|| self.assert_is_on_disk(&flushed));
        let entry = flushed.meta.last_log_id.map_or(0, |id| id.index());
        let snapshot_bytes = self.engine.approximate_bytes(&self.applied.ranges());
        let mut bounds = RetentionLimits { snapshot_bytes, spare_bytes: spare };
        if self.peers.snapshot_transfers().has_recent(self.group.0) {
            bounds = bounds.during_transfer(self.peers.disk().spare_bytes());
        }
        let purge_index =
            self.retention.lock().record_flush(entry, self.applied.bytes(), bounds, self.first_missing());
        *self.flushed.lock() = Some(flushed);
        let mut result = self.raft.trigger().snapshot().await;
        if let Some(purge_index) = purge_index {
            result = result.and(self.purge_log(purge_index).await);
            // Only after the purge: a follower that loses entries by it must find that it needs a
            // snapshot.
            self.leadership.lease.set_purge_index(purge_index);
        }
        if let Err(error) = result {
            tracing::debug!(partition = %self.group, %error, "the log was not purged: the group has stopped");
        }
    }

    fn assert_is_on_disk(&self, flushed: &FlushPoint) {
        // The state of a stopped replica may be deleted, and damaged state cannot be read.
        if !self.applied.health().stopping.is_cancelled()
            && let Ok(on_disk) = meta_of(self.group, |key| self.engine.get_flushed(key))
        {
            assert!(
                on_disk.last_log_id >= flushed.meta.last_log_id,
                "partition {} purges its log beyond its state on disk",
                self.group
            );
        }
    }

    /// Purges the log up to an entry. Raft keeps entries that it is sending until they arrive or an
    /// attempt fails. If the node does not respond, the next attempt would only be made after a long
    /// backoff.
    async fn purge_log(&self, last: u64) -> Result<(), Fatal<TypeConfig>> {
        self.raft.trigger().purge_log(last).await?;
        if self.first_missing().any <= last {
            self.raft.trigger().reset_backoff([]).await?;
        }
        Ok(())
    }

    /// Stops the replica. Its data stays on disk.
    pub(crate) async fn stop(&self) {
        self.proposals.close();
        self.applied.health().stopping.cancel();
        if let Err(error) = self.raft.shutdown().await {
            tracing::warn!(partition = %self.group, %error, "the group did not stop cleanly");
        }
        self.proposer.abort();
    }
}

/// The result of a read.
pub enum ReadOutcome<T> {
    /// The value.
    Read(T),
    /// An item has expired by the leader's clock, but not yet by the partition's clock.
    Due,
}

impl ReadOutcome<Option<state_machine::item::StoredItem>> {
    /// The result of reading a single key.
    pub fn of(found: ReadResult) -> Self {
        match found {
            ReadResult::Item(item) => Self::Read(Some(item)),
            ReadResult::Absent => Self::Read(None),
            ReadResult::Expiring => Self::Due,
        }
    }
}
