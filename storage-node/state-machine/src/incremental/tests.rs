//! A partition is restored to any time, although it was split and merged, and some results were lost.

use std::sync::Arc;

use internal::{Absorb, ClearRequest, Configure, Freeze, PartitionRequest, Split, TrimHistory, command};
use placement::BucketCount;
use proptest::prelude::*;
use proto::v1::{BatchRequest, DeleteRequest, GetRequest, HistorySettings, Item, PutRequest, TableSettings};

use super::*;
use crate::memory::MemoryState;
use crate::partition::PartitionState;
use crate::partition::execution::Proposal;
use crate::partition::read::{ReadResult, read_key};

const LOWER: PartitionId = PartitionId(4);
const TABLE: TableId = TableId(1);
const KEYS: u8 = 12;
const TTL_MS: u64 = 40;
/// The restored table has another id, and its time begins later.
const RESTORED: TableId = TableId(2);
const STARTED_MS: u64 = 1_000_000;

/// The values of all keys.
type Contents = BTreeMap<u8, Bytes>;

#[derive(Debug, Clone)]
enum Step {
    Put {
        key: u8,
        has_ttl: bool,
    },
    /// Writes those of the keys that are in the partition of the first one.
    Transaction(Vec<u8>),
    Delete(u8),
    /// A read that extends the TTL.
    Touch(u8),
    Clear(u16),
    Expire,
    Split,
    Merge,
    /// Saves an increment, in small pages. Its result can be lost, as after a failure of a node.
    Save {
        is_lost: bool,
    },
    /// Saves an increment that reaches its time limit after some pages.
    SavePart {
        pages: usize,
        page_bytes: usize,
    },
}

fn any_step() -> impl Strategy<Value = Step> {
    prop_oneof![
        8 => (0..KEYS, any::<bool>()).prop_map(|(key, has_ttl)| Step::Put { key, has_ttl }),
        6 => prop::collection::vec(0..KEYS, 2..8).prop_map(Step::Transaction),
        4 => (0..6_usize, 1..500_usize).prop_map(|(pages, page_bytes)| Step::SavePart { pages, page_bytes }),
        2 => (0..KEYS).prop_map(Step::Delete),
        3 => (0..KEYS).prop_map(Step::Touch),
        1 => (0..4_u16).prop_map(Step::Clear),
        2 => Just(Step::Expire),
        1 => Just(Step::Split),
        1 => Just(Step::Merge),
        3 => any::<bool>().prop_map(|is_lost| Step::Save { is_lost }),
    ]
}

fn descriptor(table: TableId, first: u16, last: u16) -> Descriptor {
    Descriptor::new(
        table,
        BucketCount::new(4).unwrap(),
        BucketRange { first: Bucket(first), last: Bucket(last) },
    )
}

fn operation(request: impl Into<PartitionRequest>) -> Proposal {
    Proposal::operation(request)
}

fn name(key: u8) -> Bytes {
    format!("key-{key}").into()
}

fn contents(view: &dyn StateView, table: TableId, clock_ms: u64) -> Contents {
    let whole = descriptor(table, 0, 3);
    let read = |key| match read_key(view, &whole, &name(key), clock_ms, clock_ms).unwrap() {
        ReadResult::Item(item) => Some((key, item.value)),
        ReadResult::Absent | ReadResult::Expiring => None,
    };
    (0..KEYS).filter_map(read).collect()
}

/// A table with one or two partitions, and its increments.
struct Table {
    engine: Arc<MemoryState>,
    partitions: BTreeMap<PartitionId, PartitionState>,
    clock_ms: u64,
    next_partition: u64,
    saved: Vec<SavedHistory>,
    changes: Vec<BackupChange>,
}

impl Table {
    fn new() -> Self {
        let mut table = Self::without_settings();
        table.configure(1, true);
        table
    }

    fn without_settings() -> Self {
        let engine = MemoryState::new();
        let lower = PartitionState::load(LOWER, descriptor(TABLE, 0, 3), &*engine).unwrap();
        let saved = SavedHistory { table: TABLE.0, last_bucket: 3, ..SavedHistory::default() };
        Self {
            engine,
            partitions: BTreeMap::from([(LOWER, lower)]),
            clock_ms: 1_000,
            next_partition: 10,
            saved: vec![saved],
            changes: Vec::new(),
        }
    }

    fn configure(&mut self, version: u64, backup: bool) {
        let history = Some(HistorySettings { backup, ..HistorySettings::default() });
        let table = TableSettings { version, history, ..TableSettings::default() };
        let settings = PartitionSettings { unwatched: true, ..table.into() };
        self.apply(LOWER, command::Command::Configure(Configure { settings: Some(settings) }).into());
    }

    fn apply(&mut self, group: PartitionId, command: Proposal) {
        self.clock_ms += 1;
        let partition = self.partitions.get_mut(&group).unwrap();
        partition.propose(&[command], self.clock_ms, &*self.engine, &mut Vec::new()).unwrap();
    }

    /// The partition with a bucket.
    fn owner(&self, bucket: Bucket) -> PartitionId {
        let mut partitions = self.partitions.iter();
        *partitions.find(|(_, partition)| partition.descriptor.buckets.contains(bucket)).unwrap().0
    }

    fn run(&mut self, step: &Step) {
        let owner_of = |table: &Self, key| {
            let bucket = descriptor(TABLE, 0, 3).bucket_of(&name(key)).unwrap();
            table.owner(bucket)
        };
        let upper = self.partitions.keys().find(|group| **group != LOWER).copied();
        match step {
            Step::Put { key, has_ttl } => {
                let key = *key;
                let ttl_ms = if *has_ttl { TTL_MS } else { 0 };
                let value = self.clock_ms.to_string().into();
                let put = PutRequest { key: name(key), value, ttl_ms, ..PutRequest::default() };
                self.apply(owner_of(self, key), operation(put));
            }
            Step::Transaction(keys) => {
                let owner = owner_of(self, keys[0]);
                let value = Bytes::from(self.clock_ms.to_string());
                let put = |key: &u8| {
                    PutRequest { key: name(*key), value: value.clone(), ..PutRequest::default() }.into()
                };
                let operations = keys.iter().filter(|key| owner_of(self, **key) == owner).map(put).collect();
                self.apply(
                    owner,
                    operation(BatchRequest { operations, atomic: true, ..BatchRequest::default() }),
                );
            }
            Step::Delete(key) => {
                let delete = DeleteRequest { key: name(*key), ..DeleteRequest::default() };
                self.apply(owner_of(self, *key), operation(delete));
            }
            Step::Touch(key) => {
                let get = GetRequest { key: name(*key), touch_ms: 2 * TTL_MS, ..GetRequest::default() };
                self.apply(owner_of(self, *key), operation(get));
            }
            Step::Clear(bucket) => {
                let first_bucket = u32::from(*bucket);
                let last_bucket = u32::from(*bucket);
                let clear = ClearRequest { first_bucket, last_bucket, ..ClearRequest::default() };
                self.apply(self.owner(Bucket(*bucket)), operation(clear));
            }
            Step::Expire => {
                let groups: Vec<_> = self.partitions.keys().copied().collect();
                for group in groups {
                    self.apply(group, self.partitions[&group].expiry(u64::MAX, &*self.engine));
                }
            }
            Step::Split if upper.is_none() => {
                let child = PartitionId(self.next_partition);
                self.next_partition += 1;
                let epoch = self.partitions[&LOWER].descriptor.epoch.0 + 1;
                let replica = proto::v1::ReplicaEntry::from(&placement::Replica {
                    id: placement::ReplicaId(1),
                    node: placement::NodeId(uuid::Uuid::from_u128(1)),
                    role: placement::Role::Voter,
                });
                let split = Split {
                    child: child.0,
                    first_bucket: 2,
                    last_bucket: 3,
                    replicas: vec![replica],
                    epoch,
                    map_revision: 1,
                };
                self.apply(LOWER, command::Command::Split(split).into());
                let partition = PartitionState::load(child, descriptor(TABLE, 2, 3), &*self.engine).unwrap();
                assert_eq!(partition.descriptor.epoch.0, epoch, "the partition was not split");
                self.partitions.insert(child, partition);
            }
            Step::Merge => {
                let Some(upper) = upper else { return };
                let epoch = self.partitions[&upper].descriptor.epoch.0 + 1;
                self.apply(upper, command::Command::Freeze(Freeze { into: LOWER.0, epoch }).into());
                let epoch = self.partitions[&LOWER].descriptor.epoch.0 + 1;
                let absorb = Absorb { source: upper.0, first_bucket: 2, last_bucket: 3, epoch };
                self.apply(LOWER, command::Command::Absorb(absorb).into());
                assert_eq!(self.partitions[&LOWER].descriptor.buckets.last, Bucket(3), "not merged");
                self.partitions.remove(&upper);
            }
            Step::Save { is_lost } => self.save(*is_lost),
            Step::SavePart { pages, page_bytes } => self.save_pages(*pages, *page_bytes, false),
            Step::Split => {}
        }
    }

    fn save(&mut self, is_lost: bool) {
        self.save_pages(usize::MAX, 1, is_lost);
    }

    fn save_pages(&mut self, pages: usize, page_bytes: usize, is_lost: bool) {
        let mut saved = Vec::new();
        let mut changes = Vec::new();
        for (group, partition) in &self.partitions {
            let buckets = partition.descriptor.buckets;
            let unsaved =
                UnsavedChanges::new(&*self.engine, *group, TABLE, buckets, self.clock_ms, &self.saved);
            let mut unsaved = unsaved.unwrap();
            for number in 0.. {
                if number == pages {
                    unsaved.end_after_entry();
                }
                let Some(page) = unsaved.next_page(&*self.engine, page_bytes).unwrap() else { break };
                changes.extend(page);
            }
            saved.extend(unsaved.into_saved());
        }
        if !is_lost {
            self.saved = saved;
            self.changes.extend(changes);
        }
    }
}

/// Restores a backup and all changes up to a time, a few changes at once.
fn restore(items: &[(Bucket, Item)], backup_ms: u64, changes: &[BackupChange], until_ms: u64) -> Contents {
    let engine = MemoryState::new();
    let owned = descriptor(RESTORED, 0, 3);
    let restore = TableRestore { started_ms: STARTED_MS, until_ms, ..TableRestore::default() };
    let mut base = RestoredChanges::default();
    for (bucket, item) in items {
        let change = Some(Change::Put(item.clone()));
        let bucket = bucket.0.into();
        base.add(
            BackupChange { bucket, clock_ms: backup_ms, change, ..BackupChange::default() },
            &owned,
            &restore,
        );
    }
    base.write(&*engine, &owned).unwrap();
    for step in changes.chunks(5) {
        let mut restored = RestoredChanges::default();
        step.iter().for_each(|change| restored.add(change.clone(), &owned, &restore));
        restored.write(&*engine, &owned).unwrap();
    }
    let mut entries = 0;
    let mut deadlines = 0;
    for bucket in owned.buckets.iter() {
        let mut due = engine.iterate(&keys::due_by(RESTORED, bucket, u64::MAX), false).unwrap();
        while due.current().is_some() {
            entries += 1;
            due.advance().unwrap();
        }
        let mut items = engine.iterate(&keys::items_of(RESTORED, bucket), false).unwrap();
        while let Some((_, item)) = items.current() {
            deadlines += usize::from(StoredItem::decode_head(item).unwrap().1 > 0);
            items.advance().unwrap();
        }
    }
    assert_eq!(entries, deadlines, "the expiry index does not match the items");
    contents(&*engine, RESTORED, STARTED_MS)
}

proptest! {
    #[test]
    fn a_table_is_restored_as_it_was_at_any_time(
        before in prop::collection::vec(any_step(), 0..20),
        after in prop::collection::vec(any_step(), 1..60),
    ) {
        let mut table = Table::new();
        table.save(false);
        before.iter().for_each(|step| table.run(step));
        // The backup.
        let whole = descriptor(TABLE, 0, 3);
        let mut items = Vec::new();
        for key in 0..KEYS {
            let name = name(key);
            let bucket = whole.bucket_of(&name).unwrap();
            if let Some(item) = table.engine.get(&keys::item(TABLE, bucket, &name)).unwrap() {
                items.push((bucket, StoredItem::decode(item).unwrap().into_raw_item(name, 0)));
            }
        }
        let backup_ms = table.clock_ms;
        let mut states = Vec::new();
        states.push((backup_ms, contents(&*table.engine, TABLE, backup_ms)));
        for step in &after {
            table.run(step);
            states.push((table.clock_ms, contents(&*table.engine, TABLE, table.clock_ms)));
        }
        table.save(false);
        prop_assert!(table.saved.iter().all(|run| run.clock_ms >= table.clock_ms));
        // A gap would need another backup.
        prop_assert!(table.saved.iter().all(|run| run.complete_after == 0), "{:?}", table.saved);
        for (until_ms, expected) in states {
            prop_assert_eq!(restore(&items, backup_ms, &table.changes, until_ms), expected, "at {}", until_ms);
        }
    }

    #[test]
    fn an_increment_has_all_changes_of_an_entry_or_none(steps in prop::collection::vec(any_step(), 1..60)) {
        let mut table = Table::new();
        let mut ends = BTreeSet::new();
        let mut split_ms = 0;
        for step in &steps {
            if matches!(step, Step::Split) && table.partitions.len() == 1 {
                split_ms = table.clock_ms;
            }
            table.run(step);
            ends.insert((table.changes.len(), split_ms));
        }
        table.save(false);
        for (end, split_ms) in ends {
            // Each entry has its own time. After a split, each partition saves its half of earlier entries.
            let entry_of = |change: &BackupChange| {
                (change.clock_ms, change.clock_ms <= split_ms && change.bucket >= 2)
            };
            let (saved, later) = table.changes.split_at(end);
            let saved: BTreeSet<_> = saved.iter().map(entry_of).collect();
            prop_assert_eq!(later.iter().find(|change| saved.contains(&entry_of(change))), None);
        }
    }
}

#[test]
fn a_late_increment_ends_with_its_current_entry() {
    let mut table = Table::new();
    (0..3).for_each(|_| table.run(&Step::Transaction((0..KEYS).collect())));
    for entries in 1..=3 {
        table.run(&Step::SavePart { pages: 1, page_bytes: 500 });
        assert_eq!(table.changes.len(), entries * usize::from(KEYS));
    }
}

#[test]
fn a_late_increment_after_a_merge_leaves_no_gap() {
    let mut table = Table::new();
    table.run(&Step::Split);
    // Both partitions use the same revisions, one after the other.
    for buckets in [descriptor(TABLE, 0, 1), descriptor(TABLE, 2, 3)] {
        let key = (0..KEYS).find(|key| buckets.bucket_of(&name(*key)).is_some()).unwrap();
        (0..3).for_each(|_| put(&mut table, key));
    }
    table.run(&Step::Merge);
    table.run(&Step::SavePart { pages: 1, page_bytes: 1 });
    table.save(false);
    assert_eq!((table.saved[0].complete_after, table.changes.len()), (0, 6));
}

fn put(table: &mut Table, key: u8) {
    table.run(&Step::Put { key, has_ttl: false });
}

#[test]
fn earlier_backups_lack_deadlines_that_were_renewed_before_continuous_backup() {
    let mut table = Table::new();
    table.configure(2, false);
    table.run(&Step::Put { key: 1, has_ttl: true });
    let backup = table.partitions[&LOWER].progress.counter;
    table.run(&Step::Touch(1));
    assert_eq!(table.partitions[&LOWER].progress.counter, backup);
    table.save(false);
    assert!(table.saved[0].complete_after > backup, "{:?}", table.saved);
    table.configure(3, true);
    table.save(false);
    assert!(table.saved[0].complete_after > backup, "{:?}", table.saved);
    // Backups from now on fit.
    assert_eq!(table.saved[0].complete_after, table.partitions[&LOWER].progress.counter);
}

#[test]
fn an_increment_before_the_settings_of_a_new_partition_leaves_no_gap() {
    let mut table = Table::without_settings();
    table.save(false);
    table.configure(1, true);
    (0..4).for_each(|key| put(&mut table, key));
    table.save(false);
    assert_eq!((table.saved[0].complete_after, table.changes.len()), (0, 4));
}

#[test]
fn large_records_in_all_buckets_are_read_in_order() {
    let mut table = Table::new();
    // The entry has small changes in all buckets, and after them a large one in each bucket.
    let in_bucket =
        |bucket| (0..=u8::MAX).find(|key| descriptor(TABLE, bucket, bucket).bucket_of(&name(*key)).is_some());
    let keys = [2, 0, 3, 1].map(|bucket| name(in_bucket(bucket).unwrap()));
    let puts = [1, 4_200 << 10].into_iter().flat_map(|bytes| {
        keys.clone()
            .map(|key| PutRequest { key, value: vec![0; bytes].into(), ..PutRequest::default() }.into())
    });
    table.apply(LOWER, operation(BatchRequest { operations: puts.collect(), ..Default::default() }));
    let all = [RangePosition { buckets: descriptor(TABLE, 0, 3).buckets, after: 0 }];
    let page =
        read(&*table.engine, LOWER, TABLE, &all, &[&Interest::Prefix(Bytes::new())], usize::MAX).unwrap();
    assert_eq!((page.changes.len(), page.up_to), (3, 3), "only three records are open at a time");
    table.save(false);
    assert!(table.changes.iter().map(|change| change.revision).eq(1..=8));
}

#[test]
fn a_gap_is_noticed() {
    let mut table = Table::new();
    table.save(false);
    (0..4).for_each(|key| put(&mut table, key));
    table.save(false);
    assert_eq!((table.saved[0].complete_after, table.saved[0].revision), (0, 4));

    // The store was away for too long.
    (0..4).for_each(|key| put(&mut table, key));
    table.apply(LOWER, command::Command::TrimHistory(TrimHistory { up_to: 6 }).into());
    table.save(false);
    assert_eq!((table.saved[0].complete_after, table.saved[0].revision), (6, 8));
    assert_eq!(table.changes.len(), 6);

    // The partition continues from a replica that lacked saved changes, and their revisions are used again.
    let mut recovered = Table::new();
    recovered.clock_ms = table.clock_ms + 5_000;
    (0..9).for_each(|key| put(&mut recovered, key));
    recovered.saved = table.saved;
    recovered.save(false);
    assert_eq!((recovered.saved[0].complete_after, recovered.saved[0].revision), (9, 9));
    assert_eq!(recovered.saved[0].interrupted_ms, recovered.clock_ms, "earlier backups do not fit");
    assert!(recovered.changes.is_empty());
}

#[test]
fn a_clear_of_some_buckets_keeps_the_other_items_of_a_single_order() {
    let owned = Descriptor { layout: crate::partition::ItemLayout::SINGLE, ..descriptor(RESTORED, 0, 3) };
    let restore = TableRestore { until_ms: 1, ..TableRestore::default() };
    let engine = MemoryState::new();
    let write = |changes: Vec<(Bucket, Change)>| {
        let mut restored = RestoredChanges::default();
        for (bucket, change) in changes {
            let change = BackupChange { bucket: bucket.0.into(), change: Some(change), ..Default::default() };
            restored.add(change, &owned, &restore);
        }
        restored.write(&*engine, &owned).unwrap();
    };
    let keys = (0..40).map(|key| Bytes::from(key.to_string()));
    let keys: Vec<_> = keys.map(|key| (owned.bucket_count.bucket_of_key(&key), key)).collect();
    let put = |key: &Bytes| Change::Put(proto::v1::Item { key: key.clone(), ..Default::default() });
    write(keys.iter().map(|(bucket, key)| (*bucket, put(key))).collect());
    for cleared in [&[0][..], &[0, 2], &[0, 1, 2, 3]] {
        write(cleared.iter().map(|bucket| (Bucket(*bucket), Change::Cleared(true))).collect());
        for (bucket, key) in &keys {
            let exists = engine.get(&keys::item(RESTORED, SHARED_BUCKET, key)).unwrap().is_some();
            assert_eq!(exists, !cleared.contains(&bucket.0), "{key:?} after a clear of {cleared:?}");
        }
    }
}
