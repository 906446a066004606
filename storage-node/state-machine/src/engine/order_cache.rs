//! The order cache: the keys of recently scanned ranges, in their order across buckets.
//!
//! The database sorts keys by bucket first, so a range needs a seek in each bucket, however few keys it has. With
//! this cache, it needs one read for each of its keys.
//!
//! The cache has no values. For each range that it covers, it has **at least** the keys of the snapshots that may
//! use it, and a reader skips the keys that its snapshot lacks. Three rules keep that true:
//!
//! - A write adds its keys before they reach the database.
//! - After a key was removed, only snapshots that contain this write use the cache.
//! - Only a snapshot that contains all writes to its buckets fills the cache.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use placement::{Bucket, BucketRange, TableId};

use crate::engine::{Change, Changes};
use crate::keys::{self, KeyRange, MultiBucketRange};

/// With fewer buckets, their seeks cost no more than the reads of a short page.
const MIN_BUCKETS: u16 = 8;
/// The memory for a key or a range besides its bytes.
const ENTRY_OVERHEAD_BYTES: usize = 64;
const SCOPE_OVERHEAD_BYTES: usize = 1 << 10;
/// A full cache is cleared after this many misses for each time it was filled. If the keys do not fit, filling
/// it again and again therefore takes only a few percent of the time.
const MISSES_PER_FILL: u64 = 64;

/// The order cache of a database. All writes must be announced to it.
#[derive(Debug)]
pub struct OrderCache {
    max_bytes: usize,
    state: Mutex<State>,
}

/// The cache for one snapshot of the database.
#[derive(Debug)]
pub struct OrderView {
    cache: Arc<OrderCache>,
    /// The snapshot contains this write and all earlier ones.
    write: u64,
}

/// A write in progress. It ends when this is dropped.
#[derive(Debug)]
#[must_use]
pub struct RunningWrite<'a> {
    cache: &'a OrderCache,
    number: u64,
}

#[derive(Debug, Default)]
struct State {
    scopes: BTreeMap<(TableId, BucketRange), Scope>,
    bytes: usize,
    /// Writes are numbered as they begin.
    last_write: u64,
    running_writes: Vec<u64>,
    fills: u64,
    misses_while_full: u64,
}

/// The keys in the buckets of a partition, each without its table and its bucket.
#[derive(Debug, Default)]
struct Scope {
    keys: BTreeMap<Box<[u8]>, Bucket>,
    /// The start and the end of each range whose keys are known. The ranges do not touch each other.
    covered: BTreeMap<Bytes, Bytes>,
    bytes: usize,
    last_write: u64,
    /// Snapshots from before this write may have keys that are not here.
    valid_from: u64,
}

impl OrderCache {
    /// An empty cache that uses at most this much memory.
    pub fn new(max_bytes: usize) -> Arc<Self> {
        Arc::new(Self { max_bytes, state: Mutex::default() })
    }

    /// The memory in use.
    pub fn bytes(&self) -> usize {
        self.state.lock().bytes
    }

    /// The cache for a snapshot that is taken **after** this call.
    pub fn view(self: &Arc<Self>) -> OrderView {
        let state = self.state.lock();
        let write = state.running_writes.first().map_or(state.last_write, |oldest| oldest - 1);
        OrderView { cache: Arc::clone(self), write }
    }

    /// Announces changes before they are written.
    pub fn begin_write(&self, changes: &Changes) -> RunningWrite<'_> {
        let mut state = self.state.lock();
        let number = state.begin_write();
        if !state.scopes.is_empty() {
            changes.changes.iter().for_each(|change| state.apply(change));
        }
        let evicted = (state.bytes > self.max_bytes).then(|| state.clear());
        drop((state, evicted));
        RunningWrite { cache: self, number }
    }

    /// Announces a write that may change any key.
    pub fn begin_any_write(&self) -> RunningWrite<'_> {
        let mut state = self.state.lock();
        let number = state.begin_write();
        let evicted = state.clear();
        drop((state, evicted));
        RunningWrite { cache: self, number }
    }

    /// The last quarter is for the keys that writes add.
    fn is_full(&self, state: &State) -> bool {
        state.bytes >= self.max_bytes / 4 * 3
    }
}

impl Drop for RunningWrite<'_> {
    fn drop(&mut self) {
        self.cache.state.lock().running_writes.retain(|running| *running != self.number);
    }
}

impl OrderView {
    /// The first keys of a range, or in reverse its last ones, and the rest of the range. The snapshot may lack
    /// some of these keys. None: the cache does not know how the range begins.
    pub(crate) fn first_keys(
        &self,
        range: &MultiBucketRange,
        reverse: bool,
        count: usize,
    ) -> Option<(Vec<Bytes>, KeyRange)> {
        let state = self.cache.state.lock();
        let scope = state.scopes.get(&(range.table, range.buckets))?;
        let known = scope.known_part(&range.keys, reverse).filter(|_| self.write >= scope.valid_from)?;
        let mut found = scope.keys.range::<[u8], _>((Included(&known.start[..]), Excluded(&known.end[..])));
        let next = || if reverse { found.next_back() } else { found.next() };
        let found = std::iter::from_fn(next).take(count);
        let found: Vec<_> = found.map(|(key, bucket)| keys::join(range.table, *bucket, key)).collect();
        let rest = match found.last().filter(|_| found.len() == count) {
            Some(last) => range.keys.after(keys::within_bucket(last), reverse),
            None if reverse => KeyRange { start: range.keys.start.clone(), end: known.start },
            None => KeyRange { start: known.end, end: range.keys.end.clone() },
        };
        Some((found, rest))
    }

    /// Counts a miss at the beginning of a range. If the caller should [fill](Self::fill) the cache, this returns
    /// the keys around it that are not covered, within `all`.
    pub(crate) fn record_miss(
        &self,
        range: &MultiBucketRange,
        reverse: bool,
        all: KeyRange,
    ) -> Option<KeyRange> {
        if range.buckets.count() < MIN_BUCKETS {
            return None;
        }
        let mut state = self.cache.state.lock();
        if self.cache.is_full(&state) {
            state.misses_while_full += 1;
            let evicted = (state.misses_while_full > state.fills * MISSES_PER_FILL).then(|| state.clear());
            drop((state, evicted));
            return None;
        }
        let State { scopes, bytes, last_write, .. } = &mut *state;
        let scope = scopes.entry((range.table, range.buckets)).or_insert_with(|| {
            *bytes += SCOPE_OVERHEAD_BYTES;
            Scope { bytes: SCOPE_OVERHEAD_BYTES, last_write: *last_write, ..Scope::default() }
        });
        if self.write < scope.last_write || scope.known_part(&range.keys, reverse).is_some() {
            return None;
        }
        let position = &(if reverse { &range.keys.end } else { &range.keys.start })[..];
        let before = scope.last_range_before(Excluded(position)).map(|(_, end)| end);
        let after =
            scope.covered.range::<[u8], _>((Included(position), Unbounded)).next().map(|(start, _)| start);
        Some(KeyRange {
            start: before.into_iter().fold(&all.start, Ord::max).clone(),
            end: after.into_iter().fold(&all.end, Ord::min).clone(),
        })
    }

    /// Adds a range with all keys that the snapshot has in it. Nothing is added after a concurrent write.
    pub(crate) fn fill(&self, range: MultiBucketRange, found: &[Bytes]) {
        let mut state = self.cache.state.lock();
        let added: usize = found.iter().map(|key| key.len() + ENTRY_OVERHEAD_BYTES).sum();
        if state.bytes + added > self.cache.max_bytes || range.keys.is_empty() {
            return;
        }
        let State { scopes, bytes, fills, .. } = &mut *state;
        let scope = scopes.get_mut(&(range.table, range.buckets));
        let Some(scope) = scope.filter(|scope| self.write >= scope.last_write) else { return };
        *bytes -= scope.bytes;
        for (_, bucket, key) in found.iter().filter_map(|key| keys::split(key)) {
            scope.insert(key, bucket);
        }
        scope.cover(&range.keys);
        scope.valid_from = scope.last_write;
        *bytes += scope.bytes;
        *fills += 1;
    }
}

impl State {
    fn begin_write(&mut self) -> u64 {
        self.last_write += 1;
        self.running_writes.push(self.last_write);
        self.last_write
    }

    /// Returns the contents, so that the caller can free them without the lock.
    fn clear(&mut self) -> impl Sized + use<> {
        self.bytes = 0;
        self.fills = 0;
        self.misses_while_full = 0;
        std::mem::take(&mut self.scopes)
    }

    fn apply(&mut self, change: &Change) {
        let key = match change {
            Change::Put(key, _) | Change::Delete(key) => key,
            Change::Delta(..) => return,
            Change::DeleteRange(range) => return self.delete_range(range),
        };
        let Some((table, bucket, key)) = keys::split(key) else { return };
        let scope = |first, last| (table, BucketRange { first, last });
        let candidates = self.scopes.range_mut(scope(Bucket(0), Bucket(0))..=scope(bucket, Bucket(u16::MAX)));
        for (_, scope) in candidates.filter(|((_, buckets), _)| buckets.contains(bucket)) {
            scope.last_write = self.last_write;
            self.bytes -= scope.bytes;
            match change {
                Change::Put(..) if scope.covers(key) => scope.insert(key, bucket),
                Change::Put(..) => {}
                _ => scope.remove(key),
            }
            self.bytes += scope.bytes;
        }
    }

    /// Drops the scopes that may have keys in a range. They would stay correct, but readers would skip each key.
    fn delete_range(&mut self, range: &KeyRange) {
        let only_table =
            keys::table_of(&range.start).filter(|table| keys::table_of(&range.end) == Some(*table));
        self.scopes.retain(|(table, buckets), scope| {
            if only_table.is_some_and(|only| only != *table)
                || !keys::data_of(*table, *buckets).overlaps(range)
            {
                return true;
            }
            scope.last_write = self.last_write;
            let is_kept = match (keys::split(&range.start), keys::split(&range.end)) {
                (Some((table, bucket, start)), Some(end)) if (table, bucket) == (end.0, end.1) => {
                    scope.last_range_before(Excluded(end.2)).is_none_or(|(_, covered)| covered <= start)
                }
                _ => false,
            };
            self.bytes -= if is_kept { 0 } else { scope.bytes };
            is_kept
        });
    }
}

impl Scope {
    fn last_range_before(&self, start: std::ops::Bound<&[u8]>) -> Option<(&Bytes, &Bytes)> {
        self.covered.range::<[u8], _>((Unbounded, start)).next_back()
    }

    fn covers(&self, key: &[u8]) -> bool {
        self.last_range_before(Included(key)).is_some_and(|(_, end)| key < end)
    }

    /// The covered part with which a range begins, or in reverse ends.
    fn known_part(&self, range: &KeyRange, reverse: bool) -> Option<KeyRange> {
        let (start, end) = match reverse {
            true => self.last_range_before(Excluded(&range.end)).filter(|(_, end)| range.end <= **end)?,
            false => self.last_range_before(Included(&range.start))?,
        };
        let part = KeyRange { start: start.max(&range.start).clone(), end: end.min(&range.end).clone() };
        Some(part).filter(|part| !part.is_empty())
    }

    fn insert(&mut self, key: &[u8], bucket: Bucket) {
        if self.keys.insert(key.into(), bucket).is_none() {
            self.bytes += key.len() + ENTRY_OVERHEAD_BYTES;
        }
    }

    fn remove(&mut self, key: &[u8]) {
        if self.keys.remove(key).is_some() {
            self.bytes -= key.len() + ENTRY_OVERHEAD_BYTES;
            self.valid_from = self.last_write;
        }
    }

    /// Adds a covered range, and joins it with those that it touches.
    fn cover(&mut self, range: &KeyRange) {
        let size = |start: &[u8], end: &[u8]| start.len() + end.len() + 2 * ENTRY_OVERHEAD_BYTES;
        // A bound may share the buffer of a whole request.
        let mut start = Bytes::copy_from_slice(&range.start);
        let mut end = Bytes::copy_from_slice(&range.end);
        while let Some((from, to)) = self.last_range_before(Included(&end)).filter(|(_, to)| start <= **to) {
            let from = from.clone();
            let to = to.clone();
            self.covered.remove(&from);
            self.bytes -= size(&from, &to);
            start = start.min(from);
            end = end.max(to);
        }
        self.bytes += size(&start, &end);
        self.covered.insert(start, end);
    }
}
