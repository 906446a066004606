//! The tree nodes of a collection are restored from its changes, however these are divided into steps.

use std::sync::Arc;

use placement::BucketCount;
use proptest::prelude::*;
use proto::v1::ContentKind;

use super::*;
use crate::change::StoredChange;
use crate::memory::MemoryState;
use crate::tree_nodes::TreeNodeChange;

const TABLE: TableId = TableId(2);
const BUCKET: Bucket = Bucket(0);
const KEY: Bytes = Bytes::from_static(b"list");
const UNTIL_MS: u64 = 1_000;
const STARTED_MS: u64 = 50_000;

type TreeNodes = BTreeMap<u64, Bytes>;

fn put(tree_node_count: u64, expires_at_ms: u64, tree_nodes: Vec<TreeNodeChange>) -> ChangeKind {
    let value = [tree_node_count.to_be_bytes(), 1_u64.to_be_bytes()].concat().into();
    let item = StoredItem { version: 1, expires_at_ms, content: ContentKind::List, value };
    ChangeKind::Put { key: KEY, item, before: None, tree_nodes }
}

fn tree_node(number: u64, content: &'static str) -> TreeNodeChange {
    (number, Some(content.into()))
}

/// Saves changes, and restores them in one step. Only keys from `start` on are restored.
fn restore(engine: &MemoryState, changes: &[ChangeKind], start: &'static str) {
    let owned =
        Descriptor::new(TABLE, BucketCount::new(4).unwrap(), BucketRange { first: BUCKET, last: BUCKET });
    let restore = TableRestore {
        start: start.into(),
        started_ms: STARTED_MS,
        until_ms: UNTIL_MS,
        ..TableRestore::default()
    };
    let mut restored = RestoredChanges::default();
    for kind in changes {
        let set = ChangeSet { clock_ms: 1, entry_end: 1, changes: vec![StoredChange::new(1, kind.clone())] };
        let saved = saved_change(&ChangeRef::new(BUCKET, Arc::new(set), 0).unwrap()).unwrap();
        restored.add(BackupChange::decode(&saved.encode_to_vec()[..]).unwrap(), &owned, &restore);
    }
    restored.write(engine, &owned).unwrap();
}

fn stored_tree_nodes(engine: &MemoryState) -> TreeNodes {
    let mut records = engine.iterate(&keys::tree_nodes_of(TABLE, BUCKET), false).unwrap();
    let mut tree_nodes = TreeNodes::new();
    while let Some((key, content)) = records.current() {
        tree_nodes.insert(keys::parse_tree_node(key).unwrap().1, Bytes::copy_from_slice(content));
        records.advance().unwrap();
    }
    tree_nodes
}

fn stored_deadline(engine: &MemoryState) -> Option<u64> {
    let item = engine.get(&keys::item(TABLE, BUCKET, &KEY)).unwrap()?;
    Some(StoredItem::decode(item).unwrap().expires_at_ms)
}

#[test]
fn an_expired_collection_keeps_its_tree_nodes_for_a_later_renewal() {
    let engine = MemoryState::new();
    restore(&engine, &[put(1, UNTIL_MS - 5, vec![tree_node(1, "one")])], "");
    assert_eq!(stored_deadline(&engine), Some(STARTED_MS), "it is due from the start");
    assert!(engine.get(&keys::expiry(TABLE, BUCKET, STARTED_MS, &KEY)).unwrap().is_some());

    restore(&engine, &[put(1, UNTIL_MS + 7, Vec::new())], "");
    assert_eq!(stored_deadline(&engine), Some(STARTED_MS + 7));
    assert_eq!(stored_tree_nodes(&engine), TreeNodes::from([(1, "one".into())]));
    assert!(engine.get(&keys::expiry(TABLE, BUCKET, STARTED_MS, &KEY)).unwrap().is_none());
}

#[test]
fn tree_nodes_stay_dropped_when_the_tree_node_count_rises_again() {
    let engine = MemoryState::new();
    restore(&engine, &[put(3, 0, vec![tree_node(1, "old"), tree_node(2, "old"), tree_node(3, "old")])], "");
    restore(&engine, &[put(1, 0, Vec::new()), put(3, 0, vec![tree_node(3, "new")])], "");
    assert_eq!(stored_tree_nodes(&engine), TreeNodes::from([(1, "old".into()), (3, "new".into())]));
}

#[test]
fn a_collection_outside_of_the_range_leaves_no_tree_nodes() {
    let engine = MemoryState::new();
    restore(&engine, &[put(1, 0, vec![tree_node(1, "one")])], "m");
    assert_eq!((stored_deadline(&engine), stored_tree_nodes(&engine)), (None, TreeNodes::new()));
}

fn any_change() -> impl Strategy<Value = ChangeKind> {
    // The largest count makes a range deletion.
    let count = prop_oneof![9 => 0..8_u64, 1 => Just(1_000_u64)];
    let tree_nodes = prop::collection::btree_map(1..8_u64, any::<Option<u8>>(), 0..5);
    let collection = (count, tree_nodes, 0..2 * UNTIL_MS).prop_map(|(count, tree_nodes, expires_at_ms)| {
        let tree_nodes = tree_nodes.into_iter().filter(|(number, _)| *number <= count);
        let tree_nodes = tree_nodes.map(|(number, byte)| (number, byte.map(|byte| Bytes::from(vec![byte]))));
        put(count, expires_at_ms, tree_nodes.collect())
    });
    let item =
        StoredItem { version: 1, expires_at_ms: 0, content: ContentKind::Text, value: vec![1; 16].into() };
    prop_oneof![
        9 => collection,
        1 => Just(ChangeKind::Put { key: KEY, item, before: None, tree_nodes: Vec::new() }),
        1 => Just(ChangeKind::Removed { key: KEY, expired: false, before: None }),
        1 => Just(ChangeKind::Cleared),
    ]
}

proptest! {
    #[test]
    fn the_tree_nodes_do_not_depend_on_steps_or_crashes(
        changes in prop::collection::vec(any_change(), 1..20),
        step in 1..8_usize,
        before_crash in 0..20_usize,
    ) {
        let mut expected = TreeNodes::new();
        for change in &changes {
            let ChangeKind::Put { item, tree_nodes, .. } = change else {
                expected.clear();
                continue;
            };
            expected.retain(|number, _| *number <= item.tree_node_count());
            for (number, content) in tree_nodes.clone() {
                expected.remove(&number);
                expected.extend(content.map(|content| (number, content)));
            }
        }
        let engine = MemoryState::new();
        restore(&engine, &changes[..before_crash.min(changes.len())], "");
        changes.chunks(step).for_each(|changes| restore(&engine, changes, ""));
        prop_assert_eq!(stored_tree_nodes(&engine), expected);
    }
}
