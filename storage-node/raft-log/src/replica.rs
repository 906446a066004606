//! The log of one replica: its positions and recent entries in memory, in front of the engine.

use std::ops::Range;
use std::sync::Arc;

use parking_lot::Mutex;
use placement::ReplicaId;
use runtime::seams::threads;

use super::cache::{CacheBudget, EntryCache, entry_size};
use super::engine::{LogEngine, Positions, Record};
use super::error::LogError;
use super::writer::{SyncCallback, WriteQueue};
use crate::type_config::{Entry, LogId, Vote};

/// The log of one replica.
///
/// The state in memory is always ahead of the disk. A change is made in memory and queued under one
/// lock. So both have the same order, and reads see the change at once.
pub struct ReplicaLog {
    replica: ReplicaId,
    engine: Arc<dyn LogEngine>,
    queue: Arc<WriteQueue>,
    state: Mutex<State>,
}

struct State {
    positions: Positions,
    /// The index of the first entry; `None` if there is no entry.
    first: Option<u64>,
    cache: EntryCache,
    /// Counts truncations, so that a read from disk notices one that happens meanwhile.
    truncations: u64,
    destroyed: bool,
}

/// Which entries of a read come from the engine, and which from the cache.
struct ReadPlan {
    /// Read these from the engine.
    uncached: Range<u64>,
    /// These follow, from the cache.
    cached: Vec<Entry>,
    truncations: u64,
}

impl ReplicaLog {
    /// Opens the log of a replica and reads its positions.
    pub(crate) fn open(
        replica: ReplicaId,
        engine: Arc<dyn LogEngine>,
        queue: Arc<WriteQueue>,
        cache_bytes: usize,
        budget: Arc<CacheBudget>,
    ) -> Result<Self, LogError> {
        let positions = engine.positions(replica)?;
        let first = match positions.last.filter(|_| positions.last > positions.purged) {
            Some(last) => engine.read_entries(replica, 0..last.index() + 1, 0)?,
            None => Vec::new(),
        };
        let first = first.first().map(|entry| entry.log_id.index());
        let cache = EntryCache::new(cache_bytes, budget);
        let state = State { positions, first, cache, truncations: 0, destroyed: false };
        Ok(Self { replica, engine, queue, state: Mutex::new(state) })
    }

    pub(crate) fn positions(&self) -> Positions {
        self.state.lock().positions
    }

    /// Stores a vote. `done` is called when it is durable.
    pub(crate) fn save_vote(&self, vote: Vote, done: SyncCallback) -> Result<(), LogError> {
        self.change(|state| {
            let stored = state.positions.vote;
            assert!(stored <= Some(vote), "replica {} replaces its vote {stored:?} by {vote}", self.replica);
            state.positions.vote = Some(vote);
            Ok(Some((Record::Vote { replica: self.replica, vote }, Some(done))))
        })
    }

    /// Stores the commit position, together with the next record that is synced.
    pub(crate) fn save_committed(&self, log_id: Option<LogId>) -> Result<(), LogError> {
        self.change(|state| {
            state.positions.committed = log_id;
            Ok(Some((Record::Committed { replica: self.replica, log_id }, None)))
        })
    }

    /// Appends entries, which can be read at once. `done` is called when they are durable.
    pub fn append(self: &Arc<Self>, entries: Vec<Entry>, done: SyncCallback) -> Result<(), LogError> {
        let replica = self.replica;
        self.change(|state| {
            let mut next = state.positions.last.map(|last| last.index() + 1);
            for entry in &entries {
                let found = entry.log_id.index();
                if let Some(expected) = next.filter(|next| *next != found) {
                    return Err(LogError::Gap { replica, expected, found });
                }
                next = Some(found + 1);
            }
            state.first = state.first.or(entries.first().map(|entry| entry.log_id.index()));
            state.positions.last = entries.last().map(|entry| entry.log_id).or(state.positions.last);
            let number = state.cache.append(&entries);
            let log = self.clone();
            let done: SyncCallback = Box::new(move || {
                log.state.lock().cache.durable(number);
                done();
            });
            Ok(Some((Record::Append { replica, entries }, Some(done))))
        })
    }

    /// Removes the entries after a position.
    pub(crate) fn truncate_after(&self, keep: Option<LogId>) -> Result<(), LogError> {
        self.change(|state| {
            let from = keep.map_or(0, |keep| keep.index() + 1);
            if state.positions.last.is_none_or(|last| last.index() < from) {
                return Ok(None);
            }
            state.truncations += 1;
            state.cache.truncate(from);
            state.positions.last = keep.max(state.positions.purged);
            state.first = state.first.filter(|first| *first < from);
            Ok(Some((Record::Truncate { replica: self.replica, from }, None)))
        })
    }

    /// Removes the entries up to a position, which is included and may be after the last entry.
    pub(crate) fn purge(&self, log_id: LogId) -> Result<(), LogError> {
        self.change(|state| {
            let through = log_id.index();
            if state.positions.purged.is_some_and(|purged| purged.index() >= through) {
                return Ok(None);
            }
            state.cache.purge(through);
            state.positions.purged = Some(log_id);
            if state.positions.last.is_none_or(|last| last.index() <= through) {
                state.positions.last = Some(log_id);
                state.first = None;
            }
            state.first = state.first.map(|first| first.max(through + 1));
            Ok(Some((Record::Purge { replica: self.replica, log_id }, None)))
        })
    }

    /// The entries in a range of indexes. The result ends early if the entries after the first one
    /// exceed `max_bytes`, but never with `usize::MAX`.
    pub(crate) async fn read(&self, range: Range<u64>, max_bytes: usize) -> Result<Vec<Entry>, LogError> {
        // This only repeats after a truncation, which is rare in Raft.
        loop {
            let plan = self.plan(&range, max_bytes);
            if plan.uncached.is_empty() {
                return Ok(plan.cached);
            }
            let cold = self.read_engine(plan.uncached.clone(), max_bytes).await?;
            if let Some(entries) = self.join_parts(plan, cold, max_bytes)? {
                return Ok(entries);
            }
        }
    }

    /// Drops all cached entries that are also on disk.
    pub(crate) fn evict_cache(&self) {
        self.state.lock().cache.evict();
    }

    /// Rejects all further changes, and drops everything in memory.
    pub(crate) fn destroy(&self) {
        let mut state = self.state.lock();
        state.destroyed = true;
        state.truncations += 1;
        state.cache.truncate(0);
        state.first = None;
        state.positions = Positions::default();
    }

    /// Changes the state in memory and queues the record in one step.
    fn change(
        &self,
        change: impl FnOnce(&mut State) -> Result<Option<(Record, Option<SyncCallback>)>, LogError>,
    ) -> Result<(), LogError> {
        let mut state = self.state.lock();
        if state.destroyed {
            return Err(LogError::UnknownReplica { replica: self.replica });
        }
        match change(&mut state)? {
            Some((record, done)) => self.queue.push(record, done),
            None => Ok(()),
        }
    }

    fn plan(&self, range: &Range<u64>, max_bytes: usize) -> ReadPlan {
        let state = self.state.lock();
        let held = match (state.first, state.positions.last) {
            (Some(first), Some(last)) => first..last.index() + 1,
            _ => 0..0,
        };
        let start = range.start.max(held.start);
        let end = range.end.min(held.end);
        let warm_from = state.cache.first_index().unwrap_or(held.end).clamp(start, end.max(start));
        let mut warm = Vec::new();
        if warm_from < end {
            extend_within(
                &mut warm,
                state.cache.from(warm_from).take((end - warm_from) as usize).cloned(),
                max_bytes,
            );
        }
        ReadPlan { uncached: start..warm_from, cached: warm, truncations: state.truncations }
    }

    async fn read_engine(&self, range: Range<u64>, max_bytes: usize) -> Result<Vec<Entry>, LogError> {
        let engine = self.engine.clone();
        let replica = self.replica;
        if engine.reads_block() {
            threads::blocking(move || engine.read_entries(replica, range, max_bytes)).await
        } else {
            engine.read_entries(replica, range, max_bytes)
        }
    }

    /// Joins both parts of a read. `None` if the log was truncated meanwhile: the parts may not fit
    /// together.
    fn join_parts(
        &self,
        plan: ReadPlan,
        cold: Vec<Entry>,
        max_bytes: usize,
    ) -> Result<Option<Vec<Entry>>, LogError> {
        let (truncations, purged) = {
            let state = self.state.lock();
            (state.truncations, state.positions.purged)
        };
        if truncations != plan.truncations {
            return Ok(None);
        }
        let missing = |index| Err(LogError::Missing { replica: self.replica, index });
        // Only a purge may have removed entries, and only from the beginning.
        let kept_from =
            purged.map_or(0, |purged| purged.index() + 1).clamp(plan.uncached.start, plan.uncached.end);
        let mut next = cold.first().map_or(plan.uncached.end, |entry| entry.log_id.index());
        if next > kept_from {
            return missing(kept_from);
        }
        for entry in &cold {
            if entry.log_id.index() != next {
                return missing(next);
            }
            next += 1;
        }
        if next < plan.uncached.end {
            // The engine stopped at the limit. The next read would notice a gap.
            return if max_bytes == usize::MAX { missing(next) } else { Ok(Some(cold)) };
        }
        let mut entries = cold;
        extend_within(&mut entries, plan.cached.into_iter(), max_bytes);
        Ok(Some(entries))
    }
}

/// Adds entries until the ones after the first exceed `max_bytes`.
pub(super) fn extend_within(entries: &mut Vec<Entry>, more: impl Iterator<Item = Entry>, max_bytes: usize) {
    let mut bytes: usize = entries.iter().skip(1).map(entry_size).sum();
    for entry in more {
        if !entries.is_empty() {
            bytes += entry_size(&entry);
            if bytes > max_bytes {
                break;
            }
        }
        entries.push(entry);
    }
}
