//! The log of one replica: the adapter for openraft.

use std::collections::{BTreeMap, VecDeque};
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds};
use std::sync::Arc;

use futures::{Stream, TryStreamExt, stream};
use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::{EntryPayload, LogState, OptionalSend, RaftLogReader};
use placement::{PartitionId, ReplicaId};
use safety_rules::Rule;
use state_machine::LogPosition;
use tokio::sync::oneshot;

use super::entry::without_commands;
use super::type_config::{
    Entry, EntryData, LogId, Membership, ReplicaLocation, TypeConfig, Vote, log_id_of, position_of,
};
use crate::Log;
use crate::error::LogError;
use crate::replica::ReplicaLog;
use crate::writer::SyncCallback;

/// The maximum size of one read for replication or applying, not counting its first entry. An entry
/// may be as large as the largest batch of a client, 16 MiB. With this limit a message stays below
/// the 20 MiB that peers accept.
const READ_BYTES: usize = 1 << 20;

/// The log of one replica. Clones share it.
#[derive(Clone)]
pub struct LogStore {
    log: Arc<ReplicaLog>,
}

/// Reads the commands that `without_commands` has removed, for one batch of consecutive
/// entries. At most [`READ_BYTES`] are read ahead.
pub struct CommandReader {
    log: Arc<ReplicaLog>,
    read_ahead: VecDeque<Entry>,
}

impl CommandReader {
    /// The entries that follow the last complete one, as far as they are read.
    pub fn read_ahead(&self) -> impl Iterator<Item = &Entry> + Clone {
        self.read_ahead.iter()
    }

    /// Returns the entry with its commands. The batch has at least `following` further entries.
    pub async fn complete(&mut self, entry: Entry, following: usize) -> io::Result<Entry> {
        let mut stored = self.read_ahead.pop_front();
        if !matches!(&entry.payload, EntryPayload::Normal(data) if data.0.is_empty()) {
            return Ok(entry);
        }
        let id = entry.log_id;
        if stored.is_none() {
            let end = id.index() + 1 + following as u64;
            self.read_ahead = self.log.read(id.index()..end, READ_BYTES).await?.into();
            stored = self.read_ahead.pop_front();
        }
        let stored = stored.filter(|stored| stored.log_id == id);
        stored.ok_or_else(|| io::Error::other(format!("the entry {id} is not in the log")))
    }
}

impl Log {
    /// The log of an existing replica, for openraft.
    pub fn store(&self, group: PartitionId, replica: ReplicaId) -> Result<LogStore, LogError> {
        Ok(LogStore { log: self.replica(group, replica)? })
    }
}

impl LogStore {
    /// A reader for one batch of entries.
    pub fn command_reader(&self) -> CommandReader {
        CommandReader { log: Arc::clone(&self.log), read_ahead: VecDeque::new() }
    }

    /// The last vote. Does not wait.
    pub(crate) fn vote(&self) -> Option<Vote> {
        self.log.positions().vote
    }

    /// Removes entries that conflict with the applied state. A crash can leave them behind: an
    /// entry may be applied before the log has synced it, and an installed snapshot is on disk
    /// before the log is truncated. Raft does not start with such a log.
    ///
    /// Nothing is lost. The applied state contains all entries up to its position, and later
    /// entries of the deposed leader were never committed.
    pub fn drop_superseded(&self, applied: Option<LogId>) -> Result<(), LogError> {
        let positions = self.log.positions();
        let reaches = |last: LogId| applied.is_some_and(|applied| last.index() >= applied.index());
        if positions.last < applied && positions.last.is_some_and(reaches) {
            self.log.truncate_after(positions.purged)?;
        }
        Ok(())
    }

    /// The last entry that was purged.
    pub fn purged(&self) -> Option<LogId> {
        self.log.positions().purged
    }

    /// Makes the log of a stopped replica continue from a copy of the state with this last entry. The changes
    /// are durable with the next sync.
    ///
    /// The vote and the entries stay. If the log does not have the last entry of the copy, all of it is
    /// either contained in the copy, or was never committed.
    pub async fn continue_from(&self, replica: ReplicaId, applied: Option<LogId>) -> Result<(), LogError> {
        // The leader tells it again. An entry that could not be applied is then not applied during the start.
        self.log.save_committed(None)?;
        let Some(applied) = applied else { return Ok(()) };
        let term = position_of(&applied).term;
        // Raft requires that no entry has a later term than the vote.
        if self.vote().map_or(0, |vote| vote.leader_id().term) < term {
            synced(|done| self.log.save_vote(Vote::new(term, replica.0), done)).await?;
        }
        let index = applied.index();
        let entries = self.log.read(index.saturating_sub(1)..index + 1, usize::MAX).await?;
        let id_at = |index| entries.iter().map(|entry| entry.log_id).find(|id| Some(id.index()) == index);
        if id_at(Some(index)) != Some(applied) && self.purged() != Some(applied) {
            // The earlier entries stay until the purge, because a crash may come first.
            if id_at(Some(index)).is_some() {
                self.log.truncate_after(id_at(index.checked_sub(1)).or(self.purged()))?;
            }
            self.log.purge(applied)?;
        }
        Ok(())
    }

    /// The entries from an index on that the log has now.
    pub fn entries_from(&self, first: u64) -> impl Stream<Item = io::Result<Entry>> + use<> {
        let positions = self.log.positions();
        let after = |id: Option<LogId>| id.map_or(0, |id| id.index() + 1);
        self.entries(first.max(after(positions.purged))..after(positions.last))
    }

    /// Reads at most [`READ_BYTES`] at a time.
    fn entries(&self, indexes: Range<u64>) -> impl Stream<Item = io::Result<Entry>> + use<> {
        let steps = stream::try_unfold((Arc::clone(&self.log), indexes), |(log, rest)| async move {
            let entries = log.read(rest.clone(), READ_BYTES).await?;
            let next = entries.last().map(|entry| entry.log_id.index() + 1..rest.end);
            let entries = stream::iter(entries.into_iter().map(Ok));
            Ok::<_, io::Error>(next.map(|next| (entries, (log, next))))
        });
        steps.try_flatten()
    }

    /// Whether the log has never had an entry.
    pub fn is_empty(&self) -> bool {
        self.log.positions().last.is_none()
    }

    /// Appends a configuration in which this replica is the only voter. The replica must be stopped.
    /// `commands` come before it, so they are applied before any new write, also after a crash.
    ///
    /// The entry has a new term, so no other leader can have an entry with the same id. A vote for
    /// this replica in that term is stored first. After a crash in between, the replica only has a
    /// higher term.
    pub async fn append_only_voter(
        &self,
        replica: ReplicaId,
        location: ReplicaLocation,
        applied: Option<LogId>,
        commands: Option<EntryData>,
    ) -> Result<(), LogError> {
        self.drop_superseded(applied)?;
        // After a snapshot, the log may still end before the state.
        if let Some(applied) = applied.filter(|applied| self.log.positions().last < Some(*applied)) {
            self.log.purge(applied)?;
        }
        let positions = self.log.positions();
        let last = positions.last.as_ref().map(position_of);
        let voted = positions.vote.map_or(0, |vote| vote.leader_id().term);
        let term = voted.max(last.map_or(0, |last| last.term)) + 1;
        synced(|done| self.log.save_vote(Vote::new(term, replica.0), done)).await?;
        let ids =
            (last.map_or(0, |last| last.index + 1)..).map(|index| log_id_of(LogPosition::new(term, index)));
        let membership = Membership::from(BTreeMap::from([(replica.0, location)]));
        let payloads =
            commands.map(EntryPayload::Normal).into_iter().chain([EntryPayload::Membership(membership)]);
        let entries = ids.zip(payloads).map(|(id, payload)| Entry::new(id, payload)).collect();
        synced(|done| self.log.append(entries, done)).await
    }
}

/// Starts a write, and waits until it is durable.
async fn synced(write: impl FnOnce(SyncCallback) -> Result<(), LogError>) -> Result<(), LogError> {
    let (sender, synced) = oneshot::channel();
    write(Box::new(move || {
        // The caller may have been cancelled.
        let _ = sender.send(());
    }))?;
    synced.await.map_err(|_| LogError::Closed)
}

impl RaftLogReader<TypeConfig> for LogStore {
    /// The entries to apply, without their commands. openraft collects a thousand entries or more
    /// in memory, whatever their size. So the state machine uses a [`CommandReader`].
    async fn entries_stream<RB>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = Result<Entry, io::Error>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        Box::pin(self.entries(indexes(&range)).map_ok(without_commands))
    }

    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, io::Error> {
        Ok(self.log.read(indexes(&range), usize::MAX).await?)
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        if !safety_rules::is_enabled(Rule::RestartedFollowersKeepLease) {
            // Only a committed vote has a lease.
            return Ok(self.vote().map(|vote| Vote { committed: false, ..vote }));
        }
        Ok(self.vote())
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<Entry>, io::Error> {
        Ok(self.log.read(start..end, READ_BYTES).await?)
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, io::Error> {
        let positions = self.log.positions();
        Ok(LogState { last_purged_log_id: positions.purged, last_log_id: positions.last })
    }

    async fn get_log_reader(&mut self) -> Self::LogReader {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        Ok(synced(|done| self.log.save_vote(*vote, done)).await?)
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        Ok(self.log.save_committed(committed)?)
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        Ok(self.log.positions().committed)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries = entries.into_iter().collect();
        Ok(self.log.append(entries, Box::new(move || callback.io_completed(Ok(()))))?)
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> Result<(), io::Error> {
        let committed = self.log.positions().committed;
        assert!(
            last_log_id >= committed,
            "the log is truncated after {last_log_id:?}, but {committed:?} is committed"
        );
        Ok(self.log.truncate_after(last_log_id)?)
    }

    async fn purge(&mut self, log_id: LogId) -> Result<(), io::Error> {
        Ok(self.log.purge(log_id)?)
    }
}

fn indexes(range: &impl RangeBounds<u64>) -> Range<u64> {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(before) => before.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(last) => last.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    start..end
}
