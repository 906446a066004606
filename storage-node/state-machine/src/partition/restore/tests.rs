use std::collections::BTreeSet;

use placement::{BucketCount, BucketRange, NodeId, ReplicaId, Role, TableId};
use proto::v1::ContentKind;
use uuid::Uuid;

use super::*;
use crate::LogPosition;
use crate::engine::{Changes, StateEngine};
use crate::membership::MembershipRecord;
use crate::memory::MemoryState;
use crate::partition::PartitionState;
use crate::partition::read::{ReadResult, read_key};

const GROUP: PartitionId = PartitionId(4);
/// The clock of the partition at the moment of the backup, and at the start of the restore.
const SAVED_MS: u64 = 1_000;
const STARTED_MS: u64 = 50_000;

fn owned() -> Descriptor {
    let bucket_count = BucketCount::new(4).unwrap();
    let buckets = BucketRange { first: Bucket(0), last: Bucket(3) };
    Descriptor::new(TableId(9), bucket_count, buckets)
}

fn restore(start: &'static str, end: &'static str) -> TableRestore {
    TableRestore { start: start.into(), end: end.into(), started_ms: STARTED_MS, ..TableRestore::default() }
}

fn item(key: &'static str, expires_at_ms: u64) -> Item {
    Item {
        key: key.into(),
        value: "v".into(),
        version: 3,
        content: ContentKind::Json.into(),
        expires_at_ms: Some(expires_at_ms).filter(|deadline_ms| *deadline_ms > 0),
        ..Item::default()
    }
}

fn replicas() -> Vec<Replica> {
    let replica = |number: u64| Replica {
        id: ReplicaId(number),
        node: NodeId(Uuid::from_u128(number.into())),
        role: Role::Voter,
    };
    (1..=3).map(replica).collect()
}

#[test]
fn the_bytes_of_an_item_are_pinned() {
    let restored = restored_item(item("k", 1_007), &owned(), Bucket(2), SAVED_MS, &restore("", "")).unwrap();
    let deadline = (STARTED_MS + 7).to_be_bytes();
    assert_eq!(&restored.key[..], [0, 0, 0, 9, 0, 2, 1, b'k']);
    assert_eq!(restored.value, [&[0x12, 0, 0, 0, 0, 0, 0, 0, 3][..], &deadline, b"v"].concat());
    assert_eq!(restored.expiry.unwrap(), [&[0, 0, 0, 9, 0, 2, 2][..], &deadline, b"k"].concat());
}

#[test]
fn expired_items_and_keys_outside_of_the_range_are_left_out() {
    let deadline = |expires_at_ms, restore: &TableRestore| {
        let restored = restored_item(item("key", expires_at_ms), &owned(), Bucket(0), SAVED_MS, restore)?;
        assert_eq!(restored.expiry.is_some(), expires_at_ms > 0);
        Some(StoredItem::decode(restored.value).unwrap().expires_at_ms)
    };
    let all = restore("", "");
    assert_eq!(deadline(0, &all), Some(0), "it never expires");
    assert_eq!(deadline(SAVED_MS, &all), None);
    assert_eq!(deadline(SAVED_MS + 1, &all), Some(STARTED_MS + 1));
    assert_eq!(deadline(u64::MAX, &all), Some(u64::MAX));
    assert_eq!(deadline(INCOMPLETE_MS.start, &all), Some(INCOMPLETE_MS.start), "it marks an import");
    assert_eq!(deadline(0, &restore("key", "key0")), Some(0));
    assert_eq!(deadline(0, &restore("key0", "")), None);
    assert_eq!(deadline(0, &restore("a", "key")), None, "the end is not included");
    let test = TableRestore { test: "20261223T030000Z-1f0c".to_owned(), ..restore("", "") };
    for unchanged in [0, SAVED_MS, SAVED_MS + 1] {
        assert_eq!(deadline(unchanged, &test), Some(unchanged), "a restore test changed the item");
    }
}

#[test]
fn a_partition_has_tree_nodes_only_if_one_is_in_the_restored_range() {
    for (restore, has_tree_nodes_or_deadlines) in [(restore("", ""), true), (restore("l", ""), false)] {
        let engine = MemoryState::new();
        let mut changes = Changes::default();
        let tree_node = Item::backup_tree_node("k".into(), 7, "leaf".into());
        if let Some(tree_node) = restored_item(tree_node, &owned(), Bucket(2), SAVED_MS, &restore) {
            assert_eq!(tree_node.key, keys::tree_node(owned().table, Bucket(2), b"k", 7));
            changes.put(tree_node.key, tree_node.value);
        }
        engine.write(changes).unwrap();
        let mut changes = Changes::default();
        for (key, value) in
            restored_group(&*engine, GROUP, &RestoreMarker::new(owned()), &replicas(), 70, &restore).unwrap()
        {
            changes.put(key, value);
        }
        engine.write(changes).unwrap();
        assert_eq!(
            Progress::read(&*engine, GROUP).unwrap().has_tree_nodes_or_deadlines,
            has_tree_nodes_or_deadlines
        );
    }
}

#[test]
fn the_marker_is_pinned_and_read_back() {
    let mut marker = RestoreMarker::new(owned());
    let descriptor = owned().encode();
    let head = [&[1, descriptor.len() as u8][..], &descriptor].concat();
    assert_eq!(marker.encode(), [&head[..], &[0; 11]].concat());
    marker.bucket = Bucket(3);
    marker.largest_value_bytes = 7;
    for after in [None, Some((Bytes::new(), 0)), Some((Bytes::from_static(b"key"), 9))] {
        marker.after = after;
        assert_eq!(RestoreMarker::decode(marker.encode()), Ok(marker.clone()));
    }
    let position = [&[0, 3][..], &7_u64.to_be_bytes(), &[1], &9_u64.to_be_bytes(), b"key"].concat();
    assert_eq!(marker.encode(), [&head[..], &position].concat());
    assert!(!marker.is_complete());
    marker.bucket = Bucket(4);
    assert!(marker.is_complete());
    for length in 0..head.len() + 19 {
        assert!(RestoreMarker::decode(marker.encode().slice(..length)).is_err(), "{length}");
    }
    assert!(RestoreMarker::decode(Bytes::from_static(&[2, 0])).unwrap_err().contains("format 2"));
}

#[test]
fn a_restored_partition_serves_reads_and_removes_expired_items() {
    let engine = MemoryState::new();
    let owned = owned();
    let restore = restore("", "");
    let mut changes = Changes::default();
    for item in [item("stays", 0), item("expires", 1_007), item("has expired", 900)] {
        let bucket = owned.bucket_count.bucket_of_key(&item.key);
        let Some(restored) = restored_item(item, &owned, bucket, SAVED_MS, &restore) else { continue };
        changes.put(restored.key, restored.value);
        restored.expiry.into_iter().for_each(|entry| changes.put(entry, Bytes::new()));
    }
    for (key, value) in
        restored_group(&*engine, GROUP, &RestoreMarker::new(owned), &replicas(), 70, &restore).unwrap()
    {
        changes.put(key, value);
    }
    engine.write(changes).unwrap();

    let mut partition = PartitionState::load(GROUP, owned, &*engine).unwrap();
    let counter = STARTED_MS * 1_000;
    let expected = Progress {
        applied: Some(LogPosition::new(0, 0)),
        clock_ms: STARTED_MS,
        counter,
        history_from: counter,
        ..Progress::default()
    };
    assert_eq!(partition.progress, expected);
    assert_eq!(partition.next_due_ms, STARTED_MS + 7);
    let membership = engine.get(&keys::group_record(GROUP, GroupRecord::Membership)).unwrap().unwrap();
    let membership = MembershipRecord::decode(&membership).unwrap();
    assert_eq!(membership.membership.configurations, [BTreeSet::from([1, 2, 3])]);

    let read = |key: &str, clock_ms| match read_key(&*engine, &owned, key.as_bytes(), clock_ms, clock_ms) {
        Ok(ReadResult::Item(item)) => Some((item.version, item.expires_at_ms)),
        Ok(ReadResult::Absent) => None,
        _ => panic!("{key} cannot be read"),
    };
    assert_eq!(read("stays", STARTED_MS), Some((3, 0)));
    assert_eq!(read("expires", STARTED_MS), Some((3, STARTED_MS + 7)));
    assert_eq!(read("has expired", STARTED_MS), None);

    let clock_ms = STARTED_MS + 7;
    partition.propose(&[partition.expiry(clock_ms, &*engine)], clock_ms, &*engine, &mut Vec::new()).unwrap();
    let expires = keys::item(owned.table, owned.bucket_count.bucket_of_key(b"expires"), b"expires");
    assert_eq!(engine.get(&expires).unwrap(), None);
    assert_eq!(read("stays", clock_ms), Some((3, 0)));
}
