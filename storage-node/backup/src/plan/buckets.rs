//! Which buckets a backup has, and which it still needs. Everything here is pure.

use std::collections::BTreeMap;

use internal::{BackupFile, BackupManifest, BackupTable, BucketRun};
use placement::{Leaders, NodeId, PartitionMap};
use proto::v1::{TableEntry, Transactions};

/// The complete files of a backup. No bucket is in two of them.
#[derive(Debug)]
pub(crate) struct Collection {
    tables: BTreeMap<u32, TableEntry>,
    /// By table and first bucket.
    files: BTreeMap<(u32, u32), BackupFile>,
}

impl Collection {
    /// Starts with the files that the store has for the tables of a draft. A part of a table that allows any
    /// keys is left out, because the rest could get another moment. Its node reports it again with the rest.
    pub(crate) fn new(draft: &BackupManifest, files: Vec<BackupFile>) -> Self {
        let entries = draft.tables.iter().filter_map(|table| table.entry.clone());
        let tables = entries.map(|entry| (entry.table, entry)).collect();
        let mut collection = Self { tables, files: BTreeMap::new() };
        for file in files {
            let divides_transactions = collection.tables.get(&file.table).is_some_and(|entry| {
                entry.transactions() == Transactions::AnyKeys && bucket_run(&file) != all_buckets(entry)
            });
            if !divides_transactions {
                collection.add(file);
            }
        }
        collection
    }

    /// Adds a file, unless the backup has one of its buckets already. Returns whether it was added.
    pub(crate) fn add(&mut self, file: BackupFile) -> bool {
        let table = file.table;
        let first = file.first_bucket;
        let last = file.last_bucket;
        let is_valid = first <= last && self.tables.get(&table).is_some_and(|entry| last < entry.buckets);
        let before = self.files.range((table, 0)..=(table, last)).next_back();
        if !is_valid || before.is_some_and(|(_, other)| other.last_bucket >= first) {
            return false;
        }
        self.files.insert((table, first), file);
        true
    }

    /// The buckets that are in no file.
    pub(crate) fn missing(&self) -> Vec<BucketRun> {
        let all: Vec<_> = self.tables.values().map(all_buckets).collect();
        let saved: Vec<_> = self.files.values().map(bucket_run).collect();
        without(&all, &saved)
    }

    /// Leaves out a table. Returns its entry, if the backup had it.
    pub(crate) fn remove_table(&mut self, table: u32) -> Option<TableEntry> {
        self.files.retain(|(of, _), _| *of != table);
        self.tables.remove(&table)
    }

    /// The manifest. None: buckets are missing.
    pub(crate) fn manifest(&self, draft: &BackupManifest) -> Option<BackupManifest> {
        if !self.missing().is_empty() {
            return None;
        }
        let files_of = |table: u32| self.files.range((table, 0)..=(table, u32::MAX));
        let tables = self.tables.values().map(|entry| BackupTable {
            entry: Some(entry.clone()),
            files: files_of(entry.table).map(|(_, file)| file.clone()).collect(),
            timeline: draft.timeline,
        });
        let mut moments = self.files.values().map(|file| &file.moment);
        let first = moments.next();
        Some(BackupManifest {
            has_one_moment: moments.all(|moment| Some(moment) == first),
            tables: tables.collect(),
            ..draft.clone()
        })
    }
}

/// All buckets of a table.
pub(crate) fn all_buckets(entry: &TableEntry) -> BucketRun {
    BucketRun { table: entry.table, first_bucket: 0, last_bucket: entry.buckets.saturating_sub(1) }
}

/// The buckets that are not in `others`.
pub(crate) fn without(runs: &[BucketRun], others: &[BucketRun]) -> Vec<BucketRun> {
    let mut excluded: BTreeMap<u32, Vec<(u32, u32)>> = BTreeMap::new();
    for other in others.iter().filter(|other| other.first_bucket <= other.last_bucket) {
        excluded.entry(other.table).or_default().push((other.first_bucket, other.last_bucket));
    }
    excluded.values_mut().for_each(|ranges| ranges.sort_unstable());
    let mut rest = Vec::new();
    for run in runs {
        let mut next = run.first_bucket;
        let ranges = excluded.get(&run.table).into_iter().flatten();
        for (first, last) in ranges.take_while(|(first, _)| *first <= run.last_bucket) {
            if *first > next {
                rest.push(BucketRun { table: run.table, first_bucket: next, last_bucket: first - 1 });
            }
            next = next.max(last.saturating_add(1));
        }
        if next <= run.last_bucket {
            rest.push(BucketRun { first_bucket: next, ..*run });
        }
    }
    rest
}

/// The buckets that are in both lists.
pub(crate) fn common(runs: &[BucketRun], others: &[BucketRun]) -> Vec<BucketRun> {
    without(runs, &without(runs, others))
}

/// The buckets by the node that leads their partition. Those without a known leader are left out.
pub(crate) fn by_leader(
    map: &PartitionMap,
    leaders: &Leaders,
    runs: &[BucketRun],
) -> BTreeMap<NodeId, Vec<BucketRun>> {
    let mut led: BTreeMap<NodeId, Vec<BucketRun>> = BTreeMap::new();
    for (partition, node) in leaders {
        let Some(partition) = map.partitions.get(partition) else { continue };
        let owned = BucketRun {
            table: partition.table.0,
            first_bucket: partition.buckets.first.0.into(),
            last_bucket: partition.buckets.last.0.into(),
        };
        let wanted = common(&[owned], runs);
        if !wanted.is_empty() {
            led.entry(*node).or_default().extend(wanted);
        }
    }
    led
}

fn bucket_run(file: &BackupFile) -> BucketRun {
    BucketRun { table: file.table, first_bucket: file.first_bucket, last_bucket: file.last_bucket }
}

#[cfg(test)]
mod tests {
    use placement::{Bucket, BucketRange, Epoch, Partition, PartitionId, TableId};
    use proptest::prelude::*;

    use super::*;

    fn run(table: u32, first_bucket: u32, last_bucket: u32) -> BucketRun {
        BucketRun { table, first_bucket, last_bucket }
    }

    fn file(table: u32, first_bucket: u32, last_bucket: u32, moment: u8) -> BackupFile {
        let moment = vec![moment].into();
        BackupFile { table, first_bucket, last_bucket, moment, ..BackupFile::default() }
    }

    /// A draft with the tables 1 of 8 and 2 of 4 buckets.
    fn draft() -> BackupManifest {
        let table = |(table, buckets)| BackupTable {
            entry: Some(TableEntry { table, buckets, ..TableEntry::default() }),
            ..BackupTable::default()
        };
        BackupManifest { tables: [(1, 8), (2, 4)].map(table).to_vec(), ..BackupManifest::default() }
    }

    #[test]
    fn runs_are_subtracted_and_intersected() {
        for (runs, others, rest, both) in [
            (vec![run(1, 0, 7)], vec![], vec![run(1, 0, 7)], vec![]),
            (vec![run(1, 0, 7)], vec![run(2, 0, 7)], vec![run(1, 0, 7)], vec![]),
            (vec![run(1, 0, 7)], vec![run(1, 0, 7)], vec![], vec![run(1, 0, 7)]),
            (
                vec![run(1, 0, 7), run(2, 0, 3)],
                vec![run(1, 5, 5), run(1, 1, 2), run(2, 3, 9)],
                vec![run(1, 0, 0), run(1, 3, 4), run(1, 6, 7), run(2, 0, 2)],
                vec![run(1, 1, 2), run(1, 5, 5), run(2, 3, 3)],
            ),
            // An invalid run excludes nothing.
            (vec![run(1, 2, 7)], vec![run(1, 5, 3)], vec![run(1, 2, 7)], vec![]),
        ] {
            assert_eq!(without(&runs, &others), rest, "{runs:?} without {others:?}");
            assert_eq!(common(&runs, &others), both, "{runs:?} and {others:?}");
        }
    }

    #[test]
    fn files_that_overlap_or_belong_to_no_table_are_not_added() {
        let mut collection = Collection::new(&draft(), vec![file(1, 2, 3, 1)]);
        for (other, is_added) in [
            (file(1, 3, 5, 1), false),
            (file(1, 0, 7, 1), false),
            (file(1, 2, 3, 1), false),
            (file(1, 4, 8, 1), false),
            (file(3, 0, 0, 1), false),
            (file(1, 5, 4, 1), false),
            (file(1, 0, 1, 1), true),
            (file(1, 4, 7, 1), true),
        ] {
            assert_eq!(collection.add(other.clone()), is_added, "{other:?}");
        }
        assert_eq!(collection.missing(), [run(2, 0, 3)]);
        assert!(collection.manifest(&draft()).is_none());
    }

    #[test]
    fn a_split_and_a_lost_node_in_the_middle_leave_no_gap() {
        // One node saved half of a partition before it was lost. Two others lead the halves of the
        // rest, and save them at a new moment.
        let mut collection = Collection::new(&draft(), vec![file(1, 0, 3, 1), file(2, 0, 3, 1)]);
        assert_eq!(collection.missing(), [run(1, 4, 7)]);
        assert!(collection.add(file(1, 4, 5, 1)) && collection.add(file(1, 6, 7, 2)));
        let manifest = collection.manifest(&draft()).unwrap();
        assert!(!manifest.has_one_moment);
        assert_eq!(manifest.tables[0].files.len(), 3);

        // Without the table whose buckets differ, there is one moment.
        assert!(collection.remove_table(1).is_some() && collection.remove_table(1).is_none());
        let manifest = collection.manifest(&draft()).unwrap();
        assert!(manifest.has_one_moment && manifest.tables.len() == 1);
    }

    #[test]
    fn a_backup_does_not_continue_with_a_part_of_a_table_that_allows_any_keys() {
        let mut draft = draft();
        for table in &mut draft.tables {
            table.entry.as_mut().unwrap().set_transactions(Transactions::AnyKeys);
        }
        let collection = Collection::new(&draft, vec![file(1, 0, 3, 1), file(2, 0, 3, 1)]);
        assert_eq!(collection.missing(), [run(1, 0, 7)]);
    }

    #[test]
    fn buckets_go_to_the_leader_of_their_partition() {
        let node = |number: u8| NodeId::from_bytes(&[number; 16]).unwrap();
        let partition = |id: u64, first: u16, last: u16| Partition {
            id: PartitionId(id),
            table: TableId(1),
            buckets: BucketRange { first: Bucket(first), last: Bucket(last) },
            epoch: Epoch(1),
            replicas: Vec::new(),
        };
        let partitions = [partition(1, 0, 3), partition(2, 4, 5), partition(3, 6, 7)];
        let map = PartitionMap {
            partitions: partitions.into_iter().map(|partition| (partition.id, partition)).collect(),
            ..PartitionMap::default()
        };
        let leaders =
            [(PartitionId(1), node(1)), (PartitionId(2), node(2)), (PartitionId(9), node(3))].into();
        let led = by_leader(&map, &leaders, &[run(1, 2, 7), run(2, 0, 3)]);
        assert_eq!(led, [(node(1), vec![run(1, 2, 3)]), (node(2), vec![run(1, 4, 5)])].into());
    }

    proptest! {
        #[test]
        fn a_manifest_has_each_bucket_exactly_once(
            files in prop::collection::vec((0..4_u32, 0..10_u32, 0..10_u32, 0..3_u8), 0..40),
        ) {
            let mut collection = Collection::new(&draft(), Vec::new());
            for (table, first, last, moment) in files {
                collection.add(file(table, first, last, moment));
            }
            // Nodes save what is missing, each run by itself.
            let missing = collection.missing();
            prop_assert_eq!(collection.manifest(&draft()).is_none(), !missing.is_empty());
            for run in missing {
                prop_assert!(collection.add(file(run.table, run.first_bucket, run.last_bucket, 0)));
            }
            let manifest = collection.manifest(&draft()).unwrap();
            for table in manifest.tables {
                let entry = table.entry.unwrap();
                let buckets: Vec<u32> =
                    table.files.iter().flat_map(|file| file.first_bucket..=file.last_bucket).collect();
                prop_assert!(table.files.iter().all(|file| file.table == entry.table));
                prop_assert_eq!(buckets, (0..entry.buckets).collect::<Vec<_>>());
            }
        }
    }
}
