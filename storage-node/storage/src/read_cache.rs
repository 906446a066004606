//! A read cache: recently read items, in memory in front of the database.
//!
//! To find a key, a sorted database compares it with about a dozen others, which are rarely in the
//! processor's cache. Most reads are of items that were read shortly before.
//!
//! The cache is never stale. A write invalidates the key first, and a read that overlaps a write in
//! the same shard is not cached. Written items are not cached either: most of them are never read,
//! and all three replicas would spend memory on them.
//!
//! The tree nodes of collections are cached like items. A range deletion of only tree nodes leaves them in the
//! cache, because clearing it would cost all tables. Nothing refers to them any more, and a tree node is
//! written before its number is used again.
//!
//! All writes pass through here, so the [`OrderCache`] of scans is kept current here as well.

use std::collections::HashMap;
use std::fmt;
use std::hash::{BuildHasher, RandomState};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use state_machine::engine::order_cache::{OrderCache, OrderView};
use state_machine::engine::{
    Change, Changes, Export, PinnedState, StateEngine, StateIterator, StateResult, StateSeeker, StateView,
};
use state_machine::keys::{self, KeyRange};

use super::large_values::LargeValues;

/// So that concurrent reads and writes rarely wait for the same lock.
const SHARDS: usize = 64;
/// The memory for an item besides its bytes: the handles of its key and value, and the free part of
/// the hash table.
const ITEM_OVERHEAD_BYTES: usize = 160;
/// A generation must have room for this many items. A larger item is not cached, because it would
/// evict too many others.
const MIN_ITEMS_PER_GENERATION: usize = 16;
/// Once a shard is full, it admits one of this many missed items. Popular ones still get in soon, and reads of far
/// more items than fit do not each pay for an eviction.
const MISSES_PER_ADMISSION: u64 = 8;

/// A state database with a read cache.
pub struct ReadCache {
    engine: Arc<dyn StateEngine>,
    shards: [Mutex<Shard>; SHARDS],
    hasher: RandomState,
    order: Arc<OrderCache>,
    large_values: LargeValues,
}

/// A snapshot with its view of the order cache.
#[derive(Debug)]
struct OrderedSnapshot {
    order: OrderView,
    state: Arc<dyn PinnedState>,
}

/// A part of the cache, with two generations. When the young one is full, it replaces the old one.
/// A read moves an item from the old generation to the young one.
#[derive(Default)]
struct Shard {
    max_generation_bytes: usize,
    young: Generation,
    old: Generation,
    /// The number of writes in progress.
    writes_in_progress: usize,
    /// The number of writes that have begun. If it changes during a read from the database, the
    /// value may be stale.
    writes_begun: u64,
    misses: u64,
}

#[derive(Default)]
struct Generation {
    items: HashMap<Bytes, Bytes>,
    bytes: usize,
}

impl Generation {
    fn insert(&mut self, key: Bytes, value: Bytes) {
        self.bytes += size(&key, &value);
        self.items.insert(key, value);
    }

    fn remove(&mut self, key: &[u8]) -> Option<(Bytes, Bytes)> {
        let (key, value) = self.items.remove_entry(key)?;
        self.bytes -= size(&key, &value);
        Some((key, value))
    }

    /// Keeps the capacity of the hash table.
    fn clear(&mut self) {
        self.items.clear();
        self.bytes = 0;
    }
}

fn is_cacheable(key: &[u8]) -> bool {
    keys::is_item(key) || keys::is_tree_node(key)
}

fn size(key: &Bytes, value: &Bytes) -> usize {
    key.len() + value.len() + ITEM_OVERHEAD_BYTES
}

impl Shard {
    fn find(&mut self, key: &[u8]) -> Option<Bytes> {
        if let Some(value) = self.young.items.get(key) {
            return Some(value.clone());
        }
        let (key, value) = self.old.remove(key)?;
        self.keep(key, value.clone());
        Some(value)
    }

    fn keep(&mut self, key: Bytes, value: Bytes) {
        let bytes = size(&key, &value);
        if bytes > self.max_generation_bytes / MIN_ITEMS_PER_GENERATION || self.young.items.contains_key(&key)
        {
            return;
        }
        if self.young.bytes + bytes > self.max_generation_bytes {
            std::mem::swap(&mut self.young, &mut self.old);
            self.young.clear();
        }
        self.young.insert(key, value);
    }

    /// Counts a miss. Returns whether the item should be cached.
    fn admits(&mut self) -> bool {
        self.misses += 1;
        let has_room = self.young.bytes + self.old.bytes < self.max_generation_bytes;
        self.writes_in_progress == 0 && (has_room || self.misses.is_multiple_of(MISSES_PER_ADMISSION))
    }

    /// Begins a write of this key, or of any key if it is `None`.
    fn begin(&mut self, key: Option<&[u8]>) {
        for kept in [&mut self.young, &mut self.old] {
            match key {
                Some(key) => drop(kept.remove(key)),
                None => kept.clear(),
            }
        }
        self.writes_in_progress += 1;
        self.writes_begun += 1;
    }
}

impl ReadCache {
    /// Caches the items of a database in at most this many bytes, and their order in as many.
    pub fn of(engine: Arc<dyn StateEngine>, bytes: usize) -> Arc<Self> {
        let half = bytes / SHARDS / 2;
        let shards =
            std::array::from_fn(|_| Mutex::new(Shard { max_generation_bytes: half, ..Shard::default() }));
        Arc::new(Self {
            engine,
            shards,
            hasher: RandomState::new(),
            order: OrderCache::new(bytes),
            large_values: LargeValues::default(),
        })
    }

    /// The memory in use.
    pub fn bytes(&self) -> usize {
        self.shards.iter().map(|shard| shard.lock()).map(|shard| shard.young.bytes + shard.old.bytes).sum()
    }

    /// The memory that the order cache uses.
    pub fn order_bytes(&self) -> usize {
        self.order.bytes()
    }

    fn with_order(&self, pin: impl FnOnce() -> Arc<dyn PinnedState>) -> Arc<dyn PinnedState> {
        let order = self.order.view();
        Arc::new(OrderedSnapshot { order, state: pin() })
    }

    /// Calls `read` after a miss.
    fn get_with(
        &self,
        key: &[u8],
        read: impl FnOnce() -> StateResult<Option<Bytes>>,
    ) -> StateResult<Option<Bytes>> {
        if !is_cacheable(key) {
            return read();
        }
        let shard = self.shard(key);
        let begun = {
            let mut shard = shard.lock();
            if let Some(value) = shard.find(key) {
                return Ok(Some(value));
            }
            shard.admits().then_some(shard.writes_begun)
        };
        let found = read()?;
        self.large_values.record(key, found.as_ref().map_or(0, Bytes::len));
        if let (Some(value), Some(begun)) = (&found, begun) {
            let mut shard = shard.lock();
            if shard.writes_begun == begun {
                shard.keep(Bytes::copy_from_slice(key), value.clone());
            }
        }
        Ok(found)
    }

    fn shard(&self, key: &[u8]) -> &Mutex<Shard> {
        &self.shards[self.hasher.hash_one(key) as usize % SHARDS]
    }

    /// Begins a write that may change any item. Returns the affected shards.
    fn begin_any(&self) -> impl Iterator<Item = &Mutex<Shard>> {
        self.shards.iter().inspect(|shard| shard.lock().begin(None))
    }
}

/// Ends a write in these shards.
fn end(shards: Vec<&Mutex<Shard>>) {
    shards.into_iter().for_each(|shard| shard.lock().writes_in_progress -= 1);
}

impl StateView for ReadCache {
    fn get(&self, key: &[u8]) -> StateResult<Option<Bytes>> {
        self.get_with(key, || self.engine.get(key))
    }

    fn iterate<'a>(&'a self, range: &KeyRange, reverse: bool) -> StateResult<Box<dyn StateIterator + 'a>> {
        self.engine.iterate(range, reverse)
    }
}

impl StateEngine for ReadCache {
    fn is_stalled(&self) -> bool {
        self.engine.is_stalled()
    }

    fn write(&self, changes: Changes) -> StateResult<()> {
        let mut begun = Vec::new();
        for change in &changes.changes {
            match change {
                Change::Put(key, _) | Change::Delta(key, _) | Change::Delete(key) if is_cacheable(key) => {
                    let shard = self.shard(key);
                    shard.lock().begin(Some(key));
                    begun.push(shard);
                    if let Change::Put(_, value) = change {
                        self.large_values.record(key, value.len());
                    }
                }
                Change::DeleteRange(range) if keys::may_have_items(range) => begun.extend(self.begin_any()),
                _ => {}
            }
        }
        let _running = self.order.begin_write(&changes);
        let written = self.engine.write(changes);
        if written.is_err() {
            // The order cache has removed keys that still exist.
            drop(self.order.begin_any_write());
        }
        end(begun);
        written
    }

    fn has_slow_reads(&self) -> bool {
        self.engine.has_slow_reads()
    }

    fn has_large_values(&self) -> bool {
        !self.large_values.is_empty()
    }

    fn large_value_bytes(&self, key: &[u8]) -> Option<usize> {
        self.large_values.bytes(key)
    }

    fn try_get(&self, key: &[u8]) -> StateResult<Option<Bytes>> {
        self.get_with(key, || self.engine.try_get(key))
    }

    fn get_flushed(&self, key: &[u8]) -> StateResult<Option<Bytes>> {
        self.engine.get_flushed(key)
    }

    fn pin(&self) -> Arc<dyn PinnedState> {
        self.with_order(|| self.engine.pin())
    }

    fn pin_cached(&self) -> Arc<dyn PinnedState> {
        self.with_order(|| self.engine.pin_cached())
    }

    fn max_write_rate(&self) -> Option<u64> {
        self.engine.max_write_rate()
    }

    fn flush(&self) -> StateResult<()> {
        self.engine.flush()
    }

    fn flush_urgently(&self) -> StateResult<()> {
        self.engine.flush_urgently()
    }

    fn key_ranges_of(&self, files: &[PathBuf]) -> StateResult<Vec<KeyRange>> {
        self.engine.key_ranges_of(files)
    }

    fn replace(&self, files: &[PathBuf]) -> StateResult<()> {
        let begun = self.begin_any().collect();
        let _running = self.order.begin_any_write();
        let replaced = self.engine.replace(files);
        end(begun);
        replaced
    }

    fn import(&self, sorted: &[(Bytes, Bytes)], folder: &Path) -> StateResult<()> {
        // The cache of items has only existing ones, and these are new.
        let _running = self.order.begin_any_write();
        self.engine.import(sorted, folder)
    }

    fn approximate_bytes(&self, ranges: &[KeyRange]) -> u64 {
        self.engine.approximate_bytes(ranges)
    }

    fn ranges_to_compact(&self, min_bytes: u64, max_range_bytes: u64) -> StateResult<Vec<KeyRange>> {
        self.engine.ranges_to_compact(min_bytes, max_range_bytes)
    }

    fn compact_range(&self, range: &KeyRange) {
        self.engine.compact_range(range);
    }

    fn first_part(&self, range: &KeyRange, max_bytes: u64) -> StateResult<KeyRange> {
        self.engine.first_part(range, max_bytes)
    }

    fn rewrite_range(&self, range: &KeyRange) -> StateResult<()> {
        self.engine.rewrite_range(range)
    }
}

impl StateView for OrderedSnapshot {
    fn get(&self, key: &[u8]) -> StateResult<Option<Bytes>> {
        self.state.get(key)
    }

    fn iterate<'a>(&'a self, range: &KeyRange, reverse: bool) -> StateResult<Box<dyn StateIterator + 'a>> {
        self.state.iterate(range, reverse)
    }

    fn iterate_uncached<'a>(&'a self, range: &KeyRange) -> StateResult<Box<dyn StateIterator + 'a>> {
        self.state.iterate_uncached(range)
    }

    fn seeker<'a>(&'a self, within: &KeyRange) -> StateResult<Option<Box<dyn StateSeeker + 'a>>> {
        self.state.seeker(within)
    }

    fn order_cache(&self) -> Option<&OrderView> {
        Some(&self.order)
    }
}

impl PinnedState for OrderedSnapshot {
    fn export(self: Arc<Self>, ranges: Vec<KeyRange>, folder: &Path) -> Export {
        Arc::clone(&self.state).export(ranges, folder)
    }

    fn approximate_bytes(&self, ranges: &[KeyRange]) -> u64 {
        self.state.approximate_bytes(ranges)
    }
}

impl fmt::Debug for ReadCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} with a read cache", self.engine)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
    use std::thread;

    use placement::{Bucket, BucketRange, TableId};
    use rand::rngs::SmallRng;
    use rand::{RngExt, SeedableRng};
    use state_machine::memory::MemoryState;

    use super::*;
    use crate::testing::ObservedState;

    const TABLE: TableId = TableId(1);

    fn item(number: u64) -> Bytes {
        keys::item(TABLE, Bucket(number as u16 % 4), &number.to_be_bytes())
    }

    fn changes(put: impl IntoIterator<Item = (u64, Bytes)>) -> Changes {
        let mut changes = Changes::default();
        put.into_iter().for_each(|(number, value)| changes.put(item(number), value));
        changes
    }

    #[test]
    fn the_cache_returns_what_the_database_has_and_stays_within_its_size() {
        // Enough for less than half of the items.
        const CAPACITY: usize = SHARDS * 2 * MIN_ITEMS_PER_GENERATION * 256;
        const ITEMS: u64 = 6_000;
        let random = &mut SmallRng::seed_from_u64(1);
        let database = MemoryState::new();
        let cache = ReadCache::of(Arc::clone(&database) as _, CAPACITY);
        let mut most = 0;
        for turn in 0..40_000_u64 {
            let number = random.random_range(0..ITEMS);
            let value = Bytes::from(vec![turn as u8; random.random_range(0..40)]);
            match random.random_range(0..100) {
                0..30 => cache.write(changes([(number, value.clone()), (number + 1, value)])).unwrap(),
                30..35 => {
                    let mut changes = changes([(number, value)]);
                    changes.delete(item(number));
                    cache.write(changes).unwrap();
                }
                _ if turn % 10_000 == 9_999 => {
                    let bucket = Bucket(random.random_range(0..4));
                    let mut changes = Changes::default();
                    changes.delete_range(keys::data_of(TABLE, BucketRange { first: bucket, last: bucket }));
                    changes.put(item(number), value);
                    cache.write(changes).unwrap();
                }
                _ => {}
            }
            assert_eq!(cache.get(&item(number)).unwrap(), database.get(&item(number)).unwrap());
            most = most.max(cache.bytes());
        }
        assert!((CAPACITY / 2..=CAPACITY).contains(&most), "the cache held {most} of {CAPACITY} bytes");
    }

    #[test]
    fn a_read_never_returns_a_value_older_than_an_acknowledged_write() {
        const PAIRS: u64 = 4;
        const WRITES: u64 = 5_000;
        // Readers and writers yield between an access to the database and what follows it.
        let database = ObservedState::with_observer(|_, _| thread::yield_now());
        let cache = ReadCache::of(database, 1 << 20);
        let acknowledged: [AtomicU64; PAIRS as usize] = std::array::from_fn(|_| AtomicU64::new(0));
        let ended = AtomicBool::new(false);
        let number = |key: u64| {
            let found = cache.get(&item(key)).unwrap();
            found.map_or(0, |value| u64::from_be_bytes(value[..].try_into().unwrap()))
        };
        thread::scope(|threads| {
            let writers: Vec<_> = (0..2)
                .map(|writer| {
                    let cache = &cache;
                    let acknowledged = &acknowledged;
                    threads.spawn(move || {
                        for turn in 1..=WRITES {
                            let pair = 2 * (turn % (PAIRS / 2)) + writer;
                            let value = Bytes::copy_from_slice(&turn.to_be_bytes());
                            cache.write(changes([(2 * pair, value.clone()), (2 * pair + 1, value)])).unwrap();
                            acknowledged[pair as usize].store(turn, Ordering::SeqCst);
                        }
                    })
                })
                .collect();
            for reader in 0..3 {
                let acknowledged = &acknowledged;
                let ended = &ended;
                threads.spawn(move || {
                    let random = &mut SmallRng::seed_from_u64(reader);
                    while !ended.load(Ordering::SeqCst) {
                        let pair = random.random_range(0..PAIRS);
                        let least = acknowledged[pair as usize].load(Ordering::SeqCst);
                        let one = number(2 * pair + 1);
                        let other = number(2 * pair);
                        assert!(one >= least, "read {one} after {least} was acknowledged");
                        assert!(
                            other >= one,
                            "read {other} after {one}, although both are written in one batch"
                        );
                    }
                });
            }
            writers.into_iter().for_each(|writer| writer.join().unwrap());
            ended.store(true, Ordering::SeqCst);
        });
    }
}
