//! The keys of one table that the connections of this node have read.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hasher as _};
use std::ops::Bound::{Included, Unbounded};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use internal::KeyAccess;
use parking_lot::Mutex;
use placement::empty_key::redis_key;
use placement::{BucketCount, Slot};
use proto::v1::Event;
use proto::v1::event::Kind;
use router::watch::Subject;
use router::watch::shared::Consumer;
use runtime::admission::pacer::StepCount;
use runtime::seams::random;

use super::invalidations::Invalidations;
use super::memory::EvictableMemory;

/// With more tracked keys, a connection must drop its cache and begin again.
const MAX_TRACKED_BYTES: usize = 32 << 20;
const TRACKED_KEY_BYTES: usize = 208;
/// The time to pass a change to one connection, in the steps of a pattern.
const READER_STEPS: usize = 64;

pub(crate) struct TrackedTable {
    buckets: BucketCount,
    /// A client must not know which keys share a cell with its own.
    seed: u64,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// By the id of the connection.
    readers: BTreeMap<u64, Reader>,
    /// Each tracked key with each of its readers.
    keys: BTreeSet<(Bytes, u64)>,
    /// The prefixes of the readers that get broadcasts.
    prefixes: BTreeMap<u64, BTreeSet<Bytes>>,
    /// The revision of the last change in each cell of keys. A change can arrive before the response of a read.
    changed: Vec<u64>,
}

struct Reader {
    invalidations: Arc<Invalidations>,
    keys: BTreeMap<Bytes, FirstRead>,
    memory: EvictableMemory,
}

struct FirstRead {
    revision: u64,
    version: u64,
}

impl TrackedTable {
    pub(super) fn new(buckets: BucketCount) -> Self {
        let changed = vec![0; usize::from(Slot::COUNT)];
        Self { buckets, seed: random::next_u64(), state: Mutex::new(State { changed, ..State::default() }) }
    }

    /// Adds a connection, or changes its prefixes.
    pub(super) fn add(
        &self,
        id: u64,
        invalidations: &Arc<Invalidations>,
        memory: EvictableMemory,
        prefixes: &BTreeSet<Bytes>,
    ) {
        let mut state = self.state.lock();
        let reader = Reader { invalidations: Arc::clone(invalidations), keys: BTreeMap::new(), memory };
        state.readers.entry(id).or_insert(reader);
        if !prefixes.is_empty() {
            state.prefixes.insert(id, prefixes.clone());
        }
    }

    pub(super) fn remove(&self, id: u64) {
        let mut state = self.state.lock();
        state.invalidate_all(id);
        state.readers.remove(&id);
        state.prefixes.remove(&id);
    }

    /// Tracks a key that a connection has read.
    pub(super) fn record_read(&self, id: u64, read: &KeyAccess) {
        let KeyAccess { ref key, revision, version, .. } = *read;
        let state = &mut *self.state.lock();
        let Some(reader) = state.readers.get_mut(&id).filter(|reader| !reader.keys.contains_key(key)) else {
            return;
        };
        if let Some(changed) = state.changed.get(self.cell_of(key)).filter(|changed| **changed > revision) {
            reader.invalidations.add(key, *changed, Some(version));
        } else if let Some(reader) = state.reserve(id, TRACKED_KEY_BYTES + key.len()) {
            let key = Bytes::copy_from_slice(key);
            reader.keys.insert(key.clone(), FirstRead { revision, version });
            state.keys.insert((key, id));
        } else {
            state.invalidate_all(id);
        }
    }

    /// Invalidates a key for the connection that has written it.
    pub(super) fn record_write(&self, id: u64, write: &KeyAccess) {
        self.state.lock().invalidate(id, &write.key, write.revision);
    }

    /// Returns the number of connections that it has visited.
    fn apply(&self, event: &Event) -> usize {
        let state = &mut *self.state.lock();
        if event.kind() == Kind::Clear {
            let cells = state.changed.get_mut(event.first_slot as usize..=event.last_slot as usize);
            cells.unwrap_or_default().fill(event.revision);
            let readers: Vec<u64> = state.readers.keys().copied().collect();
            state.keys.clear();
            readers.iter().for_each(|id| state.invalidate_all(*id));
            return readers.len();
        }
        let key = redis_key(event.key.clone());
        if let Some(changed) = state.changed.get_mut(self.cell_of(&key)) {
            *changed = event.revision;
        }
        let readers: Vec<u64> =
            state.keys.range((key.clone(), 0)..=(key.clone(), u64::MAX)).map(|(_, id)| *id).collect();
        readers.iter().for_each(|id| state.invalidate(*id, &key, event.revision));
        for (id, prefixes) in &state.prefixes {
            let closest = prefixes.range::<[u8], _>((Unbounded, Included(&key[..]))).next_back();
            if closest.is_some_and(|prefix| key.starts_with(prefix))
                && let Some(reader) = state.readers.get(id)
            {
                reader.invalidations.add(&key, event.revision, None);
            }
        }
        readers.len() + state.prefixes.len()
    }

    /// Invalidates all keys of connections, as long as requests need their memory.
    fn evict(&self) {
        let mut state = self.state.lock();
        let must_evict = |reader: &Reader| reader.memory.must_evict() || reader.invalidations.must_evict();
        let mut next = 0;
        while let Some((&id, _)) = state.readers.range(next..).find(|(_, reader)| must_evict(reader)) {
            state.invalidate_all(id);
            next = id + 1;
        }
    }

    /// Revisions are comparable within a bucket. Its keys are spread over as many cells as it has slots.
    fn cell_of(&self, key: &[u8]) -> usize {
        let slots = self.buckets.slots_of(self.buckets.bucket_of_key(key));
        let mut hasher = DefaultHasher::new();
        hasher.write_u64(self.seed);
        hasher.write(key);
        usize::from(*slots.start()) + hasher.finish() as usize % slots.len()
    }
}

impl Consumer for TrackedTable {
    const SUBJECT: Subject = Subject::Changes;
    const CONTACT_INTERVAL: Duration = Duration::from_secs(3);
    const HELD_BYTES: usize = Slot::COUNT as usize * size_of::<u64>();

    async fn consume(&self, events: Vec<Event>) {
        for event in merge_clears(events) {
            StepCount(1 + self.apply(&event) * READER_STEPS).charge().await;
        }
        self.evict();
    }
}

/// A clear has an event for each bucket, but needs only one invalidation.
fn merge_clears(mut events: Vec<Event>) -> Vec<Event> {
    events.dedup_by(|next, last| {
        let continues = next.kind() == Kind::Clear
            && last.kind() == Kind::Clear
            && next.revision == last.revision
            && next.first_slot == last.last_slot + 1;
        if continues {
            last.last_slot = next.last_slot;
        }
        continues
    });
    events
}

impl State {
    /// Reserves the memory of a tracked key. At the share of a user, its connection with the most keys loses them.
    /// Otherwise idle connections would keep a new one from tracking any.
    fn reserve(&mut self, id: u64, bytes: usize) -> Option<&mut Reader> {
        let memory =
            &mut self.readers.get_mut(&id).filter(|own| own.memory.bytes() < MAX_TRACKED_BYTES)?.memory;
        if memory.grow(bytes) {
            return self.readers.get_mut(&id);
        }
        let holder = memory.holder();
        let of_user = self.readers.iter().filter(|(_, reader)| reader.memory.holder() == holder);
        let (&largest, _) = of_user
            .filter(|(_, reader)| !reader.keys.is_empty())
            .max_by_key(|(_, reader)| reader.memory.bytes())?;
        self.invalidate_all(largest);
        let reader = self.readers.get_mut(&id)?;
        reader.memory.grow(bytes).then_some(reader)
    }

    /// Invalidates a key for a connection, if it has read it before this revision.
    fn invalidate(&mut self, id: u64, key: &[u8], revision: u64) {
        if let Some(reader) = self.readers.get_mut(&id)
            && reader.keys.get(key).is_some_and(|read| read.revision < revision)
            && let Some((key, read)) = reader.keys.remove_entry(key)
        {
            reader.memory.release(TRACKED_KEY_BYTES + key.len());
            reader.invalidations.add(&key, revision, Some(read.version));
            self.keys.remove(&(key, id));
        }
    }

    fn invalidate_all(&mut self, id: u64) {
        let Some(reader) = self.readers.get_mut(&id) else { return };
        for key in std::mem::take(&mut reader.keys).into_keys() {
            self.keys.remove(&(key, id));
        }
        reader.memory.release_all();
        reader.invalidations.add_all();
    }
}

#[cfg(test)]
mod tests {
    use runtime::memory::{Holder, Pool, Purpose, UserId};

    use super::super::Invalidation;
    use super::*;

    const HOLDER: Holder = Holder { user: UserId::ANONYMOUS, purpose: Purpose::Peers };

    fn table(max_bytes: usize) -> (TrackedTable, Arc<Invalidations>) {
        let table = TrackedTable::new(BucketCount::new(4).unwrap());
        let invalidations = add_reader(&table, &Pool::new(max_bytes), 1);
        (table, invalidations)
    }

    fn add_reader(table: &TrackedTable, pool: &Arc<Pool>, id: u64) -> Arc<Invalidations> {
        let invalidations = Arc::new(Invalidations::new(EvictableMemory::new(pool, HOLDER)));
        table.add(id, &invalidations, EvictableMemory::new(pool, HOLDER), &BTreeSet::new());
        invalidations
    }

    fn read_keys(table: &TrackedTable, id: u64, count: u32) {
        (0..count).for_each(|number| table.record_read(id, &access(&number.to_be_bytes(), 1, 0)));
    }

    fn access(key: &[u8], revision: u64, version: u64) -> KeyAccess {
        KeyAccess { key: Bytes::copy_from_slice(key), revision, version, ..KeyAccess::default() }
    }

    #[test]
    fn noloop_keeps_the_invalidation_for_the_write_of_another_client() {
        // The key has version 5. At revision 6, another client leaves it, changes it or deletes it.
        for (replaced_version, next_change, expected) in [(5, 7, 0), (6, 6, 1), (0, 6, 1)] {
            for is_change_first in [false, true] {
                let (table, invalidations) = table(1 << 20);
                table.record_read(1, &access(b"k", 5, 5));
                if is_change_first {
                    table.apply(&Event { key: "k".into(), revision: next_change, ..Event::default() });
                }
                let own_write = access(b"k", 7, replaced_version);
                table.record_write(1, &own_write);
                invalidations.discard(&own_write);
                assert_eq!(invalidations.take().len(), expected);
            }
        }
    }

    #[test]
    fn only_a_later_change_invalidates_a_read_whichever_arrives_first() {
        for (revision, expected) in [(5, vec![]), (6, vec![Invalidation::Key("k".into())])] {
            for is_change_first in [false, true] {
                let (table, invalidations) = table(1 << 20);
                let change = Event { key: "k".into(), revision, ..Event::default() };
                if is_change_first {
                    table.apply(&change);
                }
                table.record_read(1, &access(b"k", 5, 0));
                if !is_change_first {
                    table.apply(&change);
                }
                assert_eq!(invalidations.take(), expected);
                table.apply(&Event { revision: 7, ..change });
                assert_eq!(invalidations.take().len(), 1 - expected.len(), "a read is invalidated once");
            }
        }
    }

    #[test]
    fn a_connection_without_memory_must_drop_its_cache() {
        let (table, invalidations) = table(1 << 20);
        read_keys(&table, 1, 20_000);
        assert_eq!(invalidations.take(), [Invalidation::All]);
        assert!(table.state.lock().keys.len() < 10_000);
    }

    #[test]
    fn at_the_share_of_a_user_its_largest_connection_drops_its_cache() {
        let pool = Pool::new(1 << 20);
        let table = TrackedTable::new(BucketCount::new(4).unwrap());
        let readers = [1, 2, 3].map(|id| add_reader(&table, &pool, id));
        for (id, count) in [(1, 100), (2, 700), (3, 300)] {
            read_keys(&table, id, count);
        }
        assert_eq!(readers.map(|reader| reader.take()), [vec![], vec![Invalidation::All], vec![]]);
    }

    #[tokio::test]
    async fn tracked_keys_give_their_memory_to_requests() {
        let pool = Pool::new(1 << 20);
        let table = TrackedTable::new(BucketCount::new(4).unwrap());
        let invalidations = add_reader(&table, &pool, 1);
        read_keys(&table, 1, 1000);
        assert!(pool.used() > 200_000);
        table.consume(Vec::new()).await;
        assert_eq!(invalidations.take(), []);
        let _request = pool.try_reserve(HOLDER, pool.capacity()).unwrap();
        table.consume(Vec::new()).await;
        assert_eq!(invalidations.take(), [Invalidation::All]);
        assert_eq!(pool.used(), pool.capacity());
    }
}
