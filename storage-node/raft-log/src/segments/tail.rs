//! The state of each replica's log after the last checkpoint, in memory, over what is in the
//! database.
//!
//! ```text
//!            purged │ in the database ……… │ in memory ……… │ last
//! entries ──────────┼─────────────────────┼───────────────┼─────▶ index
//! ```
//!
//! Applying a batch twice has the same result as applying it once. After a crash, batches are read
//! again that are partly in the database already.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;

use placement::ReplicaId;

use crate::cache::entry_size;
use crate::engine::{LogEngine, Positions, Record, ReplicaRecord};
use crate::error::LogError;
use crate::replica::extend_within;
use crate::type_config::{Entry, LogId, Vote};

/// The state of all replicas.
#[derive(Debug, Default)]
pub(crate) struct Tail {
    replicas: BTreeMap<ReplicaId, Replica>,
    /// Replicas whose state in the database is outdated.
    changed: BTreeSet<ReplicaId>,
}

#[derive(Debug, Default)]
struct Replica {
    record: Option<ReplicaRecord>,
    vote: Option<Vote>,
    committed: Option<LogId>,
    purged: Option<LogId>,
    /// The valid entries in the database.
    in_database: Range<u64>,
    /// The first index from which entries in the database are invalid, because they were truncated.
    invalid_from: Option<u64>,
    /// The purged position in the database.
    purged_in_database: Option<LogId>,
    /// The newest entries, each with its segment. Segment numbers never decrease.
    entries: VecDeque<(u64, Entry)>,
    /// The replica was destroyed. Only its data in the database is left.
    destroyed: bool,
}

/// What must be written to the database before a segment can be reused.
#[derive(Debug, Default)]
pub(crate) struct CheckpointStep {
    /// The records to write.
    pub records: Vec<Record>,
    /// How many entries of each replica these are.
    moved: Vec<(ReplicaId, usize)>,
    /// The replicas whose other records are included.
    updated: Vec<ReplicaId>,
}

impl CheckpointStep {
    /// Whether no entries are left to move. Once this is written, the segment is no longer needed.
    pub(crate) fn is_last(&self) -> bool {
        self.moved.is_empty()
    }
}

impl Tail {
    /// Loads the state from the database.
    pub(crate) fn load(database: &impl LogEngine) -> Result<Self, LogError> {
        let mut replicas: BTreeMap<_, _> =
            database.replicas()?.into_iter().map(|replica| (replica, Replica::default())).collect();
        for record in database.replica_records()? {
            let id = record.replica;
            replicas.entry(id).or_default().record = Some(record);
        }
        for (id, replica) in &mut replicas {
            let Positions { vote, committed, purged, last } = database.positions(*id)?;
            let end = last.filter(|_| last > purged).map_or(0, |last| last.index() + 1);
            // Purged entries may reappear if the files with their deletion were removed first.
            let begin = purged.map_or(0, |purged| purged.index() + 1);
            let first = if end > begin { database.read_entries(*id, begin..end, 0)? } else { Vec::new() };
            let settled = first.first().map_or(0..0, |first| first.log_id.index()..end);
            *replica = Replica {
                record: replica.record.take(),
                vote,
                committed,
                purged,
                purged_in_database: purged,
                in_database: settled,
                ..Replica::default()
            };
        }
        Ok(Self { replicas, changed: BTreeSet::new() })
    }

    /// Applies records that were written to a segment.
    pub(crate) fn apply(&mut self, records: &[Record], segment: u64) {
        for record in records {
            let id = record.replica();
            let replica = self.replicas.entry(id).or_default();
            match record {
                Record::Append { entries, .. } => {
                    entries.iter().for_each(|entry| replica.append(entry.clone(), segment));
                    if replica.invalid_from.is_none() {
                        // Entries go to the database when their segment is checkpointed.
                        continue;
                    }
                }
                Record::Vote { vote, .. } => replica.vote = Some(*vote),
                Record::Committed { log_id, .. } => replica.committed = *log_id,
                Record::Truncate { from, .. } => replica.truncate(*from),
                Record::Purge { log_id, .. } => replica.purge(*log_id),
                Record::Replica(record) => {
                    replica.destroyed = false;
                    replica.record = Some(record.clone());
                }
                Record::Destroy { .. } => *replica = Replica { destroyed: true, ..Replica::default() },
            }
            self.changed.insert(id);
        }
    }

    /// What must be written to the database for a segment: about `max_bytes` of entries of these
    /// replicas and, once none are left, the state of all changed replicas.
    pub(crate) fn next_checkpoint_step(
        &self,
        segment: u64,
        replicas: &BTreeSet<ReplicaId>,
        max_bytes: usize,
    ) -> CheckpointStep {
        let mut debt = CheckpointStep::default();
        let mut bytes = 0;
        for id in replicas {
            let Some(replica) = self.replicas.get(id) else { continue };
            let due = replica.entries.iter().take_while(|(of, _)| *of <= segment);
            let mut entries = Vec::new();
            for (_, entry) in due {
                if bytes >= max_bytes {
                    break;
                }
                bytes += entry_size(entry);
                entries.push(entry.clone());
            }
            if !entries.is_empty() {
                // The replica's state goes first, so that its entries in the database never have a
                // gap.
                self.add_state(*id, &mut debt);
                debt.moved.push((*id, entries.len()));
                debt.records.push(Record::Append { replica: *id, entries });
            }
        }
        if debt.moved.is_empty() {
            self.changed.iter().for_each(|id| self.add_state(*id, &mut debt));
        }
        debt
    }

    /// Updates the state after the records were written to the database.
    pub(crate) fn apply_checkpoint_step(&mut self, debt: CheckpointStep) {
        for id in debt.updated {
            self.changed.remove(&id);
            let Some(replica) = self.replicas.get_mut(&id) else { continue };
            replica.invalid_from = None;
            replica.purged_in_database = replica.purged;
            if replica.destroyed {
                self.replicas.remove(&id);
            }
        }
        for (id, count) in debt.moved {
            let Some(replica) = self.replicas.get_mut(&id) else { continue };
            let moved = replica.entries.drain(..count).map(|(_, entry)| entry.log_id.index());
            for index in moved {
                let start = if replica.in_database.is_empty() { index } else { replica.in_database.start };
                replica.in_database = start..index + 1;
            }
        }
    }

    /// Splits a range of entries: the part in the database, and the entries in memory.
    pub(crate) fn entries(
        &self,
        id: ReplicaId,
        range: &Range<u64>,
        max_bytes: usize,
    ) -> (Range<u64>, Vec<Entry>) {
        let Some(replica) = self.replicas.get(&id) else { return (0..0, Vec::new()) };
        let settled = range.start.max(replica.in_database.start)..range.end.min(replica.in_database.end);
        let first = replica.entries.front().map_or(0, |(_, entry)| entry.log_id.index());
        let skipped = usize::try_from(range.start.saturating_sub(first)).unwrap_or(usize::MAX);
        let here = replica.entries.iter().skip(skipped).map(|(_, entry)| entry);
        let here = here.take_while(|entry| entry.log_id.index() < range.end);
        let mut entries = Vec::new();
        extend_within(&mut entries, here.cloned(), max_bytes);
        (settled, entries)
    }

    /// The positions of a replica's log. If its last entry is in the database, its index is
    /// returned as well.
    pub(crate) fn positions(&self, id: ReplicaId) -> (Positions, Option<u64>) {
        let Some(replica) = self.replicas.get(&id) else { return Default::default() };
        let last = replica.entries.back().map(|(_, entry)| entry.log_id);
        let there = (last.is_none() && !replica.in_database.is_empty()).then(|| replica.in_database.end - 1);
        let Replica { vote, committed, purged, .. } = *replica;
        (Positions { vote, committed, purged, last: last.max(purged) }, there)
    }

    /// The records of all replicas, ordered by id.
    pub(crate) fn replica_records(&self) -> Vec<ReplicaRecord> {
        self.replicas.values().filter_map(|replica| replica.record.clone()).collect()
    }

    /// All replicas with any data, ordered by id.
    pub(crate) fn replicas(&self) -> Vec<ReplicaId> {
        self.replicas.iter().filter(|(_, replica)| !replica.is_empty()).map(|(id, _)| *id).collect()
    }

    /// The last purged entry of each replica.
    pub(crate) fn purged(&self) -> Vec<(ReplicaId, LogId)> {
        self.replicas.iter().filter_map(|(id, replica)| Some((*id, replica.purged?))).collect()
    }

    /// Adds the state of a replica, without its entries.
    fn add_state(&self, id: ReplicaId, debt: &mut CheckpointStep) {
        if !self.changed.contains(&id) {
            return;
        }
        let Some(replica) = self.replicas.get(&id) else { return };
        debt.updated.push(id);
        if replica.destroyed {
            debt.records.push(Record::Destroy { replica: id });
            return;
        }
        debt.records.extend(replica.record.clone().map(Record::Replica));
        debt.records.extend(replica.vote.map(|vote| Record::Vote { replica: id, vote }));
        debt.records.push(Record::Committed { replica: id, log_id: replica.committed });
        debt.records.extend(replica.invalid_from.map(|from| Record::Truncate { replica: id, from }));
        let purged = replica.purged.filter(|_| replica.purged != replica.purged_in_database);
        debt.records.extend(purged.map(|log_id| Record::Purge { replica: id, log_id }));
    }
}

impl Replica {
    fn is_empty(&self) -> bool {
        self.record.is_none()
            && (self.vote, self.committed, self.purged) == (None, None, None)
            && self.in_database.is_empty()
            && self.entries.is_empty()
    }

    /// Appends an entry, which replaces those from its index on. When batches are read again after
    /// a crash, it may be purged already.
    fn append(&mut self, entry: Entry, segment: u64) {
        let index = entry.log_id.index();
        if self.purged.is_some_and(|purged| purged.index() >= index) {
            return;
        }
        self.truncate(index);
        self.entries.push_back((segment, entry));
    }

    fn truncate(&mut self, from: u64) {
        while self.entries.back().is_some_and(|(_, last)| last.log_id.index() >= from) {
            self.entries.pop_back();
        }
        if self.in_database.end > from {
            self.in_database.end = from.max(self.in_database.start);
            self.invalid_from = Some(self.invalid_from.map_or(from, |known| known.min(from)));
        }
    }

    fn purge(&mut self, log_id: LogId) {
        self.purged = self.purged.max(Some(log_id));
        let next = log_id.index().saturating_add(1);
        while self.entries.front().is_some_and(|(_, first)| first.log_id.index() < next) {
            self.entries.pop_front();
        }
        self.in_database = self.in_database.start.max(next)..self.in_database.end.max(next);
    }
}
