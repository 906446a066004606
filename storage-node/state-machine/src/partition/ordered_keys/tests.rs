use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use placement::{Bucket, BucketRange, TableId};
use proptest::prelude::*;

use super::*;
use crate::engine::order_cache::OrderCache;
use crate::engine::{Changes, PinnedState, StateEngine, StateIterator};
use crate::memory::MemoryState;

const TABLE: TableId = TableId(1);
const ALL: BucketRange = BucketRange { first: Bucket(0), last: Bucket(15) };
const HALF: BucketRange = BucketRange { first: Bucket(8), last: Bucket(15) };

struct Database {
    state: Arc<MemoryState>,
    cache: Arc<OrderCache>,
}

struct Snapshot {
    order: Option<OrderView>,
    state: Arc<dyn PinnedState>,
    iterators: AtomicUsize,
}

#[derive(Debug, Clone)]
enum Step {
    /// Puts or deletes keys. The write stays in progress until `EndWrite`.
    BeginWrite(Vec<(u8, bool)>),
    EndWrite,
    DeleteBucket(u8),
    Pin,
    /// Reads with the snapshot that has this many later ones.
    Read {
        age: usize,
        is_half: bool,
        range: (u8, u8),
        reverse: bool,
        limit: usize,
    },
}

fn item(number: u16) -> Bytes {
    keys::item(TABLE, Bucket(number % 16), &number.to_be_bytes())
}

/// A few values are so large that they end a read-ahead.
fn changes(keys: impl IntoIterator<Item = (u16, bool)>) -> Changes {
    static LARGE: [u8; READ_AHEAD_BYTES] = [0; READ_AHEAD_BYTES];
    let mut changes = Changes::default();
    for (number, exists) in keys {
        match exists {
            true if number < 64 && number % 5 == 0 => changes.put(item(number), Bytes::from_static(&LARGE)),
            true => changes.put(item(number), Bytes::new()),
            false => changes.delete(item(number)),
        }
    }
    changes
}

impl Database {
    fn new(cache_bytes: usize) -> Self {
        Self { state: MemoryState::new(), cache: OrderCache::new(cache_bytes) }
    }

    fn write(&self, changes: Changes) {
        let _running = self.cache.begin_write(&changes);
        self.state.write(changes).unwrap();
    }

    fn pin(&self) -> Snapshot {
        Snapshot { order: Some(self.cache.view()), state: self.state.pin(), iterators: 0.into() }
    }

    /// Reads ten keys. Returns the first one, and whether the cache had them all.
    fn read_from(&self, start: u16) -> (Bytes, bool) {
        let snapshot = self.pin();
        let first = snapshot.read(ALL, (start, u16::MAX), false, 10).swap_remove(0);
        (first, snapshot.iterators.into_inner() == 0)
    }
}

impl Snapshot {
    fn read(
        &self,
        buckets: BucketRange,
        (start, end): (u16, u16),
        reverse: bool,
        limit: usize,
    ) -> Vec<Bytes> {
        let keys = KeyRange { start: item(start), end: item(end) }.within_bucket();
        let range = MultiBucketRange { table: TABLE, buckets, keys };
        let mut ordered = OrderedKeys::new(self, range, reverse, limit as u64);
        let next = || ordered.next().unwrap().map(|(key, _)| Bytes::copy_from_slice(key));
        let found = std::iter::from_fn(next).take(limit).collect();
        ordered.finish(|| keys::items_of(TABLE, Bucket(0)).within_bucket());
        found
    }
}

impl StateView for Snapshot {
    fn get(&self, key: &[u8]) -> StateResult<Option<Bytes>> {
        self.state.get(key)
    }

    fn iterate<'a>(&'a self, range: &KeyRange, reverse: bool) -> StateResult<Box<dyn StateIterator + 'a>> {
        self.iterators.fetch_add(1, Ordering::Relaxed);
        self.state.iterate(range, reverse)
    }

    fn order_cache(&self) -> Option<&OrderView> {
        self.order.as_ref()
    }
}

fn step() -> impl Strategy<Value = Step> {
    let read = (0..3_usize, any::<bool>(), (0..40_u8, 20..65_u8), any::<bool>(), 1..20_usize);
    prop_oneof![
        8 => prop::collection::vec((0..64_u8, any::<bool>()), 1..8).prop_map(Step::BeginWrite),
        12 => Just(Step::EndWrite),
        1 => (0..16_u8).prop_map(Step::DeleteBucket),
        12 => Just(Step::Pin),
        24 => read.prop_map(|(age, is_half, range, reverse, limit)| Step::Read { age, is_half, range, reverse, limit }),
    ]
}

proptest! {
    #[test]
    fn each_snapshot_reads_the_same_keys_with_the_cache(steps in prop::collection::vec(step(), 1..150)) {
        let database = Database::new(12 << 10);
        database.write(changes((0..64).map(|number| (number, number % 3 > 0))));
        let mut snapshots = vec![database.pin()];
        let mut running = None;
        for step in steps {
            match step {
                Step::BeginWrite(keys) if running.is_none() => {
                    let changes = changes(keys.into_iter().map(|(key, exists)| (key.into(), exists)));
                    running = Some((database.cache.begin_write(&changes), changes));
                }
                Step::BeginWrite(_) | Step::EndWrite => {
                    if let Some((_running, changes)) = running.take() {
                        database.state.write(changes).unwrap();
                    }
                }
                Step::DeleteBucket(bucket) => {
                    let mut changes = Changes::default();
                    changes.delete_range(keys::items_of(TABLE, Bucket(bucket.into())));
                    database.write(changes);
                }
                Step::Pin => snapshots.push(database.pin()),
                Step::Read { age, is_half, range: (start, end), reverse, limit } => {
                    let cached = &snapshots[snapshots.len().saturating_sub(1 + age)];
                    let plain = Snapshot { order: None, state: Arc::clone(&cached.state), iterators: 0.into() };
                    let buckets = if is_half { HALF } else { ALL };
                    let range = (start.into(), end.into());
                    let read = |snapshot: &Snapshot| snapshot.read(buckets, range, reverse, limit);
                    assert_eq!(read(cached), read(&plain));
                }
            }
        }
    }
}

#[test]
fn a_range_needs_no_iterator_after_a_miss_even_if_its_keys_change() {
    let database = Database::new(1 << 20);
    database.write(changes((100..2_000).map(|number| (number, true))));
    assert_eq!(database.read_from(0), (item(100), false));
    assert_eq!(database.read_from(300), (item(300), true));
    database.write(changes((100..500).map(|number| (number, false))));
    assert_eq!(database.read_from(0), (item(500), true));
    database.write(changes([(99, true)]));
    assert_eq!(database.read_from(0), (item(99), true));
    assert_eq!(database.read_from(1_000), (item(1_000), false));
    // A miss at the end of a small gap closes all of it.
    assert_eq!(database.read_from(980), (item(980), false));
    assert_eq!(database.read_from(700), (item(700), true));
}

#[test]
fn the_cache_stays_within_its_size_and_follows_the_reads() {
    const BYTES: usize = 90 << 10;
    let database = Database::new(BYTES);
    database.write(changes((100..5_000).map(|number| (number, true))));
    let is_cached = |start| {
        assert!(database.cache.bytes() <= BYTES);
        database.read_from(start).1
    };
    assert_eq!([100, 1_000, 100, 1_000].map(is_cached), [false, false, true, true]);
    let misses = (0..1_000).take_while(|_| !is_cached(4_900)).count();
    assert!((100..200).contains(&misses), "the new range was cached after {misses} misses");
    // The cached range has no end now.
    database.write(changes((5_000..9_000).map(|number| (number, true))));
    assert!(!is_cached(4_900));
}
