//! The state machine of a group: the adapter for openraft.
//!
//! Entries are applied in batches. Each batch is written before its results are sent. A snapshot
//! copies nothing: it records how far the state is flushed, or pins the state. Files are made only
//! when a snapshot is sent.

mod applied_state;
mod pacing;

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use futures::{Stream, StreamExt};
use openraft::storage::{ApplyResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};
use parking_lot::Mutex;
use placement::{BucketRange, PartitionId};
use state_machine::engine::{Changes, PinnedState, StateEngine, StateError, StateResult, StateView};
use state_machine::keys::{self, GroupRecord};
use state_machine::partition::state::ApplyError;
use state_machine::partition::{CommandResult, Descriptor, Progress};

use crate::group_state::{Bootstrap, GroupState, ranges_of};

pub(crate) use self::applied_state::AppliedState;
use self::pacing::{Pacing, RecentChanges};
use peer_network::snapshot_files::{SnapshotFileIterator, SnapshotFiles, SnapshotSource, export};
use peer_network::wire::{decode_snapshot_meta, encode_snapshot_meta};
use raft_log::log_store::LogStore;
use raft_log::type_config::{
    Entry, EntryResults, LogId, SnapshotMeta, StoredMembership, TypeConfig, log_id_of, position_of,
};
use runtime::admission::Load;
use runtime::observability::metrics::Counter;
use runtime::seams::{clock, fatal, threads};

use super::groups::{Ownership, SplitChildren, descriptor_in};
use super::health::{Health, PinnedEntry};

/// The maximum size of a write when many entries are applied at once.
const MAX_WRITE_BYTES: usize = 4 << 20;

type Snapshot = openraft::type_config::alias::SnapshotOf<TypeConfig, SnapshotFiles>;

/// The position up to which a group's state is flushed.
#[derive(Debug, Clone)]
pub(crate) struct FlushPoint {
    /// The last applied entry and the membership at that position.
    pub meta: SnapshotMeta,
    /// The state at that position.
    pub pinned: Arc<dyn PinnedState>,
}

/// The state machine of a group.
pub(crate) struct StateMachine {
    group: PartitionId,
    bootstrap: Bootstrap,
    engine: Arc<dyn StateEngine>,
    state: GroupState,
    membership: StoredMembership,
    membership_changed: bool,
    applied: Arc<AppliedState>,
    flushed: Arc<Mutex<Option<FlushPoint>>>,
    /// False while the log is replayed at the start of the replica.
    started: Arc<AtomicBool>,
    entries_applied: Counter,
    load: Arc<Load>,
    recent_changes: RecentChanges,
    /// Creates replicas of partitions that are split off.
    split_children: Option<Arc<SplitChildren>>,
    ownership: Ownership,
    log: Option<LogStore>,
}

type PendingResponse = (ApplyResponder<TypeConfig>, Vec<CommandResult>);

impl StateMachine {
    /// Loads the written state of a group.
    pub(crate) fn load(
        group: PartitionId,
        bootstrap: Bootstrap,
        engine: Arc<dyn StateEngine>,
    ) -> StateResult<Self> {
        let mut state = GroupState::load(group, &bootstrap, &*engine)?;
        let membership = read_membership(group, &*engine)?;
        let applied = Arc::new(AppliedState::new());
        applied.publish(group, &mut state);
        applied.reset_replay_reads();
        Ok(Self {
            group,
            bootstrap,
            engine,
            state,
            membership,
            membership_changed: false,
            applied,
            flushed: Arc::default(),
            started: Arc::default(),
            entries_applied: Counter::default(),
            load: Arc::default(),
            recent_changes: RecentChanges::default(),
            split_children: None,
            ownership: Ownership::default(),
            log: None,
        })
    }

    /// Sets the receiver of partitions that are split off. It gets them once they are written.
    pub(crate) fn set_split_children(&mut self, children: Arc<SplitChildren>) {
        self.split_children = Some(children);
    }

    /// Sets the lock that a snapshot needs, because it can add buckets.
    pub(crate) fn set_ownership(&mut self, ownership: Ownership) {
        self.ownership = ownership;
    }

    /// Sets the log that has the commands of the entries from Raft.
    pub(crate) fn set_log(&mut self, log: LogStore) {
        self.log = Some(log);
    }

    /// Shares the limits of the node, and counts the applied entries.
    pub(crate) fn set_load(&mut self, load: Arc<Load>, entries_applied: Counter) {
        self.load = load;
        self.entries_applied = entries_applied;
    }

    /// The applied state, for the rest of the node.
    pub(crate) fn applied(&self) -> Arc<AppliedState> {
        Arc::clone(&self.applied)
    }

    /// The node's log collector stores the flush point here before it triggers a snapshot.
    pub(crate) fn flushed(&self) -> Arc<Mutex<Option<FlushPoint>>> {
        Arc::clone(&self.flushed)
    }

    /// A flag that must be set when the replica has started.
    pub(crate) fn started(&self) -> Arc<AtomicBool> {
        Arc::clone(&self.started)
    }

    fn write(&mut self, pending: &mut Vec<PendingResponse>) -> io::Result<()> {
        let mut changes = self.state.take_changes();
        if std::mem::take(&mut self.membership_changed) {
            let last_log_id = self.state.progress().applied.map(log_id_of);
            let meta = SnapshotMeta { last_log_id, last_membership: self.membership.clone() };
            let key = keys::group_record(self.group, GroupRecord::Membership);
            changes.put(key, encode_snapshot_meta(&meta));
        }
        let child = self.state.take_split_children();
        if let Some(children) = &self.split_children {
            child.iter().for_each(|child| children.register(child));
        }
        let deleted = self.applied.deletion_waiters().awaited(changes.deleted_items());
        self.engine.write(changes)?;
        self.applied.publish(self.group, &mut self.state);
        if !deleted.is_empty() {
            self.applied.deletion_waiters().wake(&deleted);
        }
        if let Some(children) = &self.split_children {
            child.into_iter().for_each(|child| children.create_replica(child));
        }
        for (responder, results) in pending.drain(..) {
            responder.send(EntryResults(results));
        }
        Ok(())
    }

    async fn apply_all<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = Result<openraft::storage::EntryResponder<TypeConfig>, io::Error>>
            + Unpin
            + OptionalSend,
    {
        let mut pending = Vec::new();
        let mut applied = 0;
        let mut bytes = 0;
        let load = Arc::clone(&self.load);
        let mut pacing = Pacing::new(&load);
        let mut reader = self.log.as_ref().map(LogStore::command_reader);
        if let GroupState::Partition(partition) = &mut self.state {
            partition.replay_reads.flushed_revision = self.applied.flushed_revision();
        }
        while let Some(next) = entries.next().await {
            let (mut entry, responder) = next?;
            if let Some(reader) = &mut reader {
                entry = reader.complete(entry, entries.size_hint().0).await?;
            }
            self.check_contiguous(entry.log_id)?;
            let is_large = pacing.wait(self, &mut entry, reader.as_ref(), &mut pending).await?;
            let layout = self.state.descriptor().map(|owned| owned.layout);
            let results = self.apply_entry(&entry, is_large);
            let results = results.map_err(|error| match error {
                ApplyError::State(error) => io::Error::from(error),
                error @ ApplyError::UnknownCommand { .. } => io::Error::other(error),
            })?;
            let digest = results.iter().rev().find_map(|result| match result {
                CommandResult::Digest(id) => Some(*id),
                _ => None,
            });
            match entry.payload {
                EntryPayload::Normal(data) => bytes += data.0.len() as u64,
                EntryPayload::Membership(membership) => {
                    self.membership = StoredMembership::new(Some(entry.log_id), membership);
                    self.membership_changed = true;
                }
                EntryPayload::Blank => {}
            }
            pending.extend(responder.map(|responder| (responder, results)));
            applied += 1;
            // A membership is written with its own entry. An index build writes pending changes by
            // itself, and no crash or pinned snapshot may contain entries past a membership that is
            // missing. A partition that is split off is written at once as well, because its keys
            // wait for it. Reads must know a new layout before any item has it.
            if self.membership_changed
                || self.state.has_split_children()
                || self.state.pending_bytes() > MAX_WRITE_BYTES
                || self.state.descriptor().map(|owned| owned.layout) != layout
                || self.recent_changes.need_pacing()
                || digest.is_some()
            {
                self.write(&mut pending)?;
                pacing.release();
            }
            if let Some(id) = digest.filter(|_| !self.applied.is_frozen()) {
                self.applied.health().pin(PinnedEntry {
                    id,
                    state: self.engine.pin(),
                    owned: self.state.descriptor(),
                });
            }
        }
        self.entries_applied.inc_by(applied);
        self.applied.count(applied, bytes);
        if let Some(owned) = self.state.descriptor().filter(|_| bytes > 0) {
            self.load.recent_writes.record(owned.table, clock::now());
        }
        self.write(&mut pending)
    }

    /// Leaves the worker thread for a large entry.
    fn apply_entry(&mut self, entry: &Entry, is_large: bool) -> Result<Vec<CommandResult>, ApplyError> {
        let before = self.state.pending_bytes();
        let commands = commands_of(entry).cloned();
        let entry_bytes = commands.as_ref().map(Bytes::len);
        let apply = || self.state.apply(position_of(&entry.log_id), commands, &*self.engine);
        let results = if is_large { threads::block_in_place(apply) } else { apply() };
        self.recent_changes.record(entry_bytes, self.state.pending_bytes().saturating_sub(before));
        results
    }

    /// Handles an error after which nothing more can be applied. With damaged state, this waits until the
    /// replica is stopped for its repair: until then Raft runs, and can transfer leadership.
    async fn fail(&self, what: &str, error: io::Error) -> io::Error {
        if !is_damage(&error) {
            fatal::stop(what, &error);
        }
        tracing::error!(partition = %self.group, %error, "{what}: this replica must be repaired");
        self.applied.health().set(Health::Failed);
        if self.started.load(Ordering::Acquire) {
            self.applied.health().stopping.cancelled().await;
        }
        error
    }

    /// A log that ends early yields fewer entries and no error. Missing entries must not be
    /// skipped.
    fn check_contiguous(&self, id: LogId) -> io::Result<()> {
        let applied = self.state.progress().applied;
        let next = applied.map_or(0, |applied| applied.index + 1);
        if self.started.load(Ordering::Acquire) && id.index() != next {
            return Err(io::Error::other(format!(
                "entry {} of partition {} arrived where {next} was expected",
                id.index(),
                self.group
            )));
        }
        Ok(())
    }

    async fn install(&mut self, meta: &SnapshotMeta, files: SnapshotFiles) -> io::Result<()> {
        let SnapshotFiles::Received(received) = files else {
            return Err(io::Error::other("a snapshot that this node made cannot be installed on it"));
        };
        let applied = self.state.progress().applied.map(log_id_of);
        assert!(meta.last_log_id >= applied, "the snapshot {meta} is older than the state at {applied:?}");
        let _ownership = Arc::clone(&self.ownership).read_owned().await;
        self.applied.expect_any_layout();
        let engine = Arc::clone(&self.engine);
        let group = self.group;
        let bootstrap = self.bootstrap.clone();
        let (state, membership) = threads::blocking(move || -> StateResult<_> {
            engine.replace(received.files())?;
            Ok((GroupState::load(group, &bootstrap, &*engine)?, read_membership(group, &*engine)?))
        })
        .await?;
        let found = state.progress().applied.map(log_id_of);
        if found != meta.last_log_id {
            return Err(io::Error::other(format!(
                "the snapshot of partition {group} contains entries up to {found:?} instead of {:?}",
                meta.last_log_id
            )));
        }
        if self.erase_lost_buckets(state.descriptor())? {
            // Nothing would erase these buckets after a crash: by its records, this replica never
            // owned them.
            let engine = Arc::clone(&self.engine);
            threads::blocking(move || engine.flush()).await?;
        }
        self.state = state;
        self.membership = membership;
        self.applied.feed().mark_incomplete(self.state.progress().counter);
        self.applied.publish(self.group, &mut self.state);
        if self.state.descriptor().is_some() {
            // Triggers a search for expired items. The meta group has none.
            self.applied.note_due(0);
        }
        Ok(())
    }

    /// Erases buckets that this replica no longer owns after a snapshot, which may be from after a
    /// split. The data is of no use: a replica of the other partition starts from its own snapshot,
    /// and only once this replica owns fewer buckets. Returns whether there were any.
    fn erase_lost_buckets(&self, new: Option<Descriptor>) -> StateResult<bool> {
        let (Some(old), Some(new)) = (self.state.descriptor(), new) else { return Ok(false) };
        let mut changes = Changes::default();
        for bucket in old.buckets.iter().filter(|bucket| !new.buckets.contains(*bucket)) {
            changes.delete_range(keys::data_of(old.table, BucketRange { first: bucket, last: bucket }));
        }
        let has_lost_buckets = !changes.changes.is_empty();
        if has_lost_buckets {
            self.engine.write(changes)?;
        }
        Ok(has_lost_buckets)
    }
}

impl Drop for StateMachine {
    fn drop(&mut self) {
        self.applied.close();
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotFiles;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        Ok((self.state.progress().applied.map(log_id_of), self.membership.clone()))
    }

    async fn apply<S>(&mut self, entries: S) -> Result<(), io::Error>
    where
        S: Stream<Item = Result<openraft::storage::EntryResponder<TypeConfig>, io::Error>>
            + Unpin
            + OptionalSend,
    {
        let Err(error) = self.apply_all(entries).await else { return Ok(()) };
        Err(self.fail("committed entries cannot be applied", error).await)
    }

    async fn try_create_snapshot_builder(&mut self, _force: bool) -> Option<Builder> {
        Some(self.get_snapshot_builder().await)
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        Builder {
            group: self.group,
            bootstrap: self.bootstrap.clone(),
            engine: Arc::clone(&self.engine),
            flushed: Arc::clone(&self.flushed),
        }
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: SnapshotFiles,
    ) -> Result<(), io::Error> {
        let Err(error) = self.install(meta, snapshot).await else { return Ok(()) };
        Err(self.fail("a snapshot cannot be installed", error).await)
    }

    /// During startup, openraft only needs to know how far the log may be purged. That is the state
    /// that would survive a crash. Later it needs a snapshot to send.
    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        let pinned = self.engine.pin();
        let view: &dyn StateView = &*pinned;
        let meta = if self.started.load(Ordering::Acquire) {
            meta_of(self.group, |key| view.get(key))?
        } else {
            meta_of(self.group, |key| self.engine.get_flushed(key))?
        };
        let data = lazy_snapshot(self.group, &self.bootstrap, pinned);
        Ok(meta.last_log_id.is_some().then_some(Snapshot { meta, snapshot: data }))
    }
}

/// Builds snapshots from flush points.
pub(crate) struct Builder {
    group: PartitionId,
    bootstrap: Bootstrap,
    engine: Arc<dyn StateEngine>,
    flushed: Arc<Mutex<Option<FlushPoint>>>,
}

impl RaftSnapshotBuilder<TypeConfig> for Builder {
    type SnapshotData = SnapshotFiles;

    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        let left = self.flushed.lock().take();
        let flushed = match left {
            Some(flushed) => flushed,
            None => {
                let meta = meta_of(self.group, |key| self.engine.get_flushed(key))?;
                FlushPoint { meta, pinned: self.engine.pin() }
            }
        };
        let data = lazy_snapshot(self.group, &self.bootstrap, flushed.pinned);
        Ok(Snapshot { meta: flushed.meta, snapshot: data })
    }
}

fn commands_of(entry: &Entry) -> Option<&Bytes> {
    match &entry.payload {
        EntryPayload::Normal(data) => Some(&data.0),
        EntryPayload::Blank | EntryPayload::Membership(_) => None,
    }
}

/// The last entry and the membership of a group, by its records in some state.
pub(crate) fn meta_of(
    group: PartitionId,
    get: impl Fn(&[u8]) -> StateResult<Option<Bytes>>,
) -> Result<SnapshotMeta, io::Error> {
    let progress = match get(&keys::group_record(group, GroupRecord::Progress))? {
        Some(bytes) => Progress::decode(&bytes).map_err(io::Error::other)?,
        None => Progress::default(),
    };
    let membership = match get(&keys::group_record(group, GroupRecord::Membership))? {
        Some(bytes) => decode_snapshot_meta(&bytes).map_err(io::Error::other)?.last_membership,
        None => StoredMembership::default(),
    };
    Ok(SnapshotMeta { last_log_id: progress.applied.map(log_id_of), last_membership: membership })
}

/// Whether an error is that of damaged state.
pub fn is_damage(error: &io::Error) -> bool {
    error.get_ref().and_then(|error| error.downcast_ref()).is_some_and(StateError::is_damage)
}

/// The last applied entry of a group, by its record. None without a record.
pub fn applied_in(group: PartitionId, state: &dyn StateView) -> StateResult<Option<LogId>> {
    Ok(Progress::read(state, group)?.applied.map(log_id_of))
}

fn read_membership(group: PartitionId, state: &dyn StateView) -> StateResult<StoredMembership> {
    let Some(bytes) = state.get(&keys::group_record(group, GroupRecord::Membership))? else {
        return Ok(StoredMembership::default());
    };
    let meta = decode_snapshot_meta(&bytes).map_err(|why| StateError::Damaged {
        what: format!("the membership of partition {group}"),
        why: why.to_string(),
    })?;
    Ok(meta.last_membership)
}

fn lazy_snapshot(group: PartitionId, bootstrap: &Bootstrap, pinned: Arc<dyn PinnedState>) -> SnapshotFiles {
    SnapshotFiles::Lazy(Arc::new(PinnedGroup { group, bootstrap: bootstrap.clone(), pinned }))
}

/// A group's part of a pinned state.
struct PinnedGroup {
    group: PartitionId,
    bootstrap: Bootstrap,
    pinned: Arc<dyn PinnedState>,
}

impl PinnedGroup {
    /// The partition's descriptor in the pinned state, which may differ from the current one. None
    /// for the meta group.
    fn owned(&self) -> StateResult<Option<Descriptor>> {
        Ok(match &self.bootstrap {
            Bootstrap::Partition(initial) => {
                Some(descriptor_in(self.group, &*self.pinned)?.unwrap_or(*initial))
            }
            Bootstrap::Meta => None,
        })
    }
}

impl SnapshotSource for PinnedGroup {
    fn approximate_bytes(&self) -> u64 {
        // The same error occurs again when the files are written.
        let owned = self.owned().ok();
        owned.map_or(0, |owned| self.pinned.approximate_bytes(&ranges_of(self.group, owned.as_ref())))
    }

    fn descriptor(&self) -> Option<Descriptor> {
        self.owned().ok().flatten()
    }

    fn files(&self, folder: &Path, from: &Bytes) -> io::Result<SnapshotFileIterator> {
        let owned = self.owned()?;
        if owned.is_some_and(|owned| owned.frozen_for.is_some()) {
            // The absorbing partition may have changed the data already, but only on this node.
            return Err(io::Error::other("a frozen partition cannot be sent as a snapshot"));
        }
        Ok(export(&self.pinned, ranges_of(self.group, owned.as_ref()), folder, from))
    }
}
