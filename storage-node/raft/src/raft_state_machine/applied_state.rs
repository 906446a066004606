//! What the state machine publishes to the rest of the node.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use internal::{IndexReport, PartitionSettings};
use meta::MetaState;
use parking_lot::{Mutex, RwLock};
use placement::PartitionId;
use proto::v1::index_status;
use state_machine::keys::KeyRange;
use state_machine::partition::removals::Removals;
use state_machine::partition::sessions::{SessionUsage, SharedSessions};
use state_machine::partition::{Descriptor, Progress};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::feed::Feed;
use crate::group_state::GroupState;
use crate::health::ReplicaHealth;
use crate::waiters::Waiters;

/// A group's applied state, as the rest of the node sees it.
#[derive(Debug)]
pub struct AppliedState {
    progress: RwLock<Progress>,
    descriptor: RwLock<Option<Descriptor>>,
    settings: RwLock<Option<PartitionSettings>>,
    /// The progress of the partition's indexes.
    indexes: RwLock<Vec<IndexReport>>,
    reads_replaced_items: AtomicBool,
    /// Recent changes, for watchers.
    feed: Arc<Feed>,
    removals: Mutex<Arc<Removals>>,
    waiters: Waiters,
    deletion_waiters: Waiters,
    next_due_ms: AtomicU64,
    sessions: Mutex<SharedSessions>,
    /// The size of all commands that were applied since the start.
    bytes: AtomicU64,
    /// The moving average of an entry's size.
    entry_bytes: AtomicU64,
    flushed_revision: AtomicU64,
    replay_reads: AtomicU64,
    /// The state of the meta group; none for other groups.
    meta: watch::Sender<Option<Arc<MetaState>>>,
    ranges: RwLock<Vec<KeyRange>>,
    health: ReplicaHealth,
    /// Cancelled when the state machine is dropped.
    ended: CancellationToken,
}

impl AppliedState {
    pub(super) fn new() -> Self {
        Self {
            progress: RwLock::default(),
            descriptor: RwLock::default(),
            settings: RwLock::default(),
            indexes: RwLock::default(),
            reads_replaced_items: AtomicBool::new(false),
            feed: Arc::new(Feed::default()),
            removals: Mutex::new(Arc::new(Removals::new(u64::MAX))),
            waiters: Waiters::default(),
            deletion_waiters: Waiters::default(),
            next_due_ms: AtomicU64::new(u64::MAX),
            sessions: Mutex::default(),
            bytes: AtomicU64::new(0),
            entry_bytes: AtomicU64::new(0),
            flushed_revision: AtomicU64::new(0),
            replay_reads: AtomicU64::new(0),
            meta: watch::Sender::new(None),
            ranges: RwLock::default(),
            health: ReplicaHealth::default(),
            ended: CancellationToken::new(),
        }
    }

    /// Records that no more entries are applied.
    pub(super) fn close(&self) {
        self.health.release_pin();
        self.feed.close();
        self.ended.cancel();
    }

    /// Waits until no more entries of the group are applied. The shutdown of Raft does not wait for
    /// that: queued entries are still applied, and must not write to data that is being deleted.
    pub(crate) async fn ended(&self) {
        self.ended.cancelled().await;
    }

    /// Whether the state is damaged.
    pub fn health(&self) -> &ReplicaHealth {
        &self.health
    }

    /// Gives up the buckets of a stopped replica, so that reads that are still in progress fail.
    pub(crate) fn take_descriptor(&self) -> Option<Descriptor> {
        self.descriptor.write().take()
    }

    /// Lets reads look for an item in both places, while a snapshot replaces the state.
    pub(super) fn expect_any_layout(&self) {
        if let Some(owned) = &mut *self.descriptor.write() {
            owned.layout = owned.layout.reversed();
        }
    }

    /// The applied position of the group. The written state is never behind it.
    pub fn progress(&self) -> Progress {
        *self.progress.read()
    }

    /// The table, buckets and epoch of the partition. None for the meta group.
    pub fn descriptor(&self) -> Option<Descriptor> {
        *self.descriptor.read()
    }

    /// The settings of the partition's table. None until the group has received them.
    pub fn settings(&self) -> Option<PartitionSettings> {
        self.settings.read().clone()
    }

    /// Whether the partition records its changes for watchers, as far as its table keeps history.
    pub fn is_watchable(&self) -> bool {
        self.settings.read().as_ref().is_some_and(|settings| !settings.unwatched)
    }

    /// The progress of each index.
    pub(crate) fn indexes(&self) -> Vec<IndexReport> {
        self.indexes.read().clone()
    }

    /// Whether the leader reads the item that a plain put replaces.
    pub(crate) fn reads_replaced_items(&self) -> bool {
        self.reads_replaced_items.load(Ordering::Relaxed)
    }

    /// Whether the partition is frozen, so that another partition can absorb it.
    pub fn is_frozen(&self) -> bool {
        self.descriptor().is_some_and(|owned| owned.frozen_for.is_some())
    }

    /// An index that is being built.
    pub fn building(&self) -> Option<u32> {
        let building = |report: &&IndexReport| report.state() == index_status::State::Building;
        let index = self.indexes.read().iter().find(building).map(|report| report.index);
        index.filter(|_| !self.is_frozen())
    }

    /// Recent changes, for watchers.
    pub fn feed(&self) -> &Arc<Feed> {
        &self.feed
    }

    /// Recent removals of keys, for WATCH.
    pub fn removals(&self) -> Arc<Removals> {
        Arc::clone(&self.removals.lock())
    }

    /// The blocking commands that wait for changes.
    pub fn waiters(&self) -> &Waiters {
        &self.waiters
    }

    /// The reads that wait for the deletion of a key.
    pub fn deletion_waiters(&self) -> &Waiters {
        &self.deletion_waiters
    }

    /// The earliest time at which an item may expire.
    pub(crate) fn next_due_ms(&self) -> u64 {
        self.next_due_ms.load(Ordering::Acquire)
    }

    /// Resets the earliest expiry before the expiry index is searched for it. Entries that are
    /// applied during the search record their own. Returns the previous value.
    pub(crate) fn reset_next_due(&self) -> u64 {
        self.next_due_ms.swap(u64::MAX, Ordering::AcqRel)
    }

    /// Records the earliest expiry that a search of the expiry index found.
    pub(crate) fn note_due(&self, expires_at_ms: u64) {
        self.next_due_ms.fetch_min(expires_at_ms, Ordering::AcqRel);
    }

    /// The client sessions of the partition.
    pub fn sessions(&self) -> SessionUsage {
        self.shared_sessions().lock().usage()
    }

    /// The sessions themselves. They are never behind the written state of a leader.
    pub fn shared_sessions(&self) -> SharedSessions {
        Arc::clone(&self.sessions.lock())
    }

    /// The size of all commands that were applied since this replica was started.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// The moving average of an entry's size.
    pub(crate) fn entry_bytes(&self) -> u64 {
        self.entry_bytes.load(Ordering::Relaxed)
    }

    pub(super) fn count(&self, entries: u64, bytes: u64) {
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        let average = bytes / entries.max(1);
        self.entry_bytes.store((7 * self.entry_bytes() + average).div_ceil(8), Ordering::Relaxed);
    }

    /// The reads from the disk that a replay of the log would need after a crash.
    pub(crate) fn replay_reads(&self) -> u64 {
        self.replay_reads.load(Ordering::Relaxed)
    }

    /// The revision at the last flush of the state.
    pub(super) fn flushed_revision(&self) -> u64 {
        self.flushed_revision.load(Ordering::Relaxed)
    }

    /// Records that the state is flushed, or is about to be.
    pub(crate) fn reset_replay_reads(&self) {
        self.flushed_revision.store(self.progress().counter, Ordering::Relaxed);
        self.replay_reads.store(0, Ordering::Relaxed);
    }

    /// The state of the meta group, as it changes.
    pub fn meta(&self) -> watch::Receiver<Option<Arc<MetaState>>> {
        self.meta.subscribe()
    }

    /// The key ranges of the group's state.
    pub fn ranges(&self) -> Vec<KeyRange> {
        self.ranges.read().clone()
    }

    /// Publishes what was just written.
    pub(super) fn publish(&self, group: PartitionId, state: &mut GroupState) {
        if state.take_feed_reset() {
            self.feed.mark_incomplete(state.progress().counter);
        }
        let ranges = state.ranges(group);
        if *self.ranges.read() != ranges {
            *self.ranges.write() = ranges;
        }
        match state {
            GroupState::Partition(partition) => {
                *self.descriptor.write() = Some(partition.descriptor);
                if *self.settings.read() != partition.settings {
                    self.settings.write().clone_from(&partition.settings);
                }
                if let Some(indexes) = partition.take_indexes() {
                    *self.indexes.write() = indexes;
                }
                self.reads_replaced_items.store(partition.leader_reads_replaced_items(), Ordering::Relaxed);
                self.removals.lock().clone_from(&partition.removals);
                self.sessions.lock().clone_from(&partition.sessions);
                let earliest = std::mem::replace(&mut partition.next_due_ms, u64::MAX);
                self.next_due_ms.fetch_min(earliest, Ordering::AcqRel);
                self.replay_reads.fetch_add(partition.replay_reads.take(), Ordering::Relaxed);
            }
            GroupState::Meta(meta) => {
                if meta.take_changed() {
                    self.meta.send_replace(Some(Arc::new(meta.state.clone())));
                }
            }
        }
        *self.progress.write() = *state.progress();
        let counter = state.progress().counter;
        self.feed.publish(state.take_feed_changes(), counter);
    }
}
