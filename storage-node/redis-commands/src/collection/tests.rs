use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use proptest::prelude::*;

use super::*;
use crate::memory::MemoryStore;
use crate::transcript::{check, words_of};
use crate::tree_node::TREE_NODE_BYTES;
use crate::{Error, Reply};

static KEY: Bytes = Bytes::from_static(b"k");

/// A change of a tree. Ranks are taken modulo its length.
#[derive(Debug, Clone)]
enum Change {
    /// Inserts entries with consecutive numbers and values of this size.
    Insert {
        first: u16,
        count: u16,
        bytes: usize,
    },
    Remove {
        first: u16,
        count: u16,
    },
    RemoveRange {
        first: u16,
        count: u16,
    },
}

/// Changes in groups, each of which is saved.
fn commands() -> impl Strategy<Value = Vec<Vec<Change>>> {
    let sizes = prop_oneof![4 => 0..40_usize, 3 => 300..1200_usize, 1 => 2000..6000_usize];
    let counts = || prop_oneof![1..4_u16, 1..300_u16];
    let change = prop_oneof![
        4 => (0..2000_u16, counts(), sizes)
            .prop_map(|(first, count, bytes)| Change::Insert { first, count, bytes }),
        2 => (0..2000_u16, counts()).prop_map(|(first, count)| Change::Remove { first, count }),
        1 => (0..2000_u16, 0..900_u16).prop_map(|(first, count)| Change::RemoveRange { first, count }),
    ];
    prop::collection::vec(prop::collection::vec(change, 1..4), 1..20)
}

/// Keys with a long common prefix make long separators, and so high trees.
fn key_of(number: u16, prefix_bytes: usize) -> Bytes {
    [&vec![b'k'; prefix_bytes][..], &number.to_be_bytes()].concat().into()
}

fn value_of(number: u16, bytes: usize) -> Bytes {
    [&number.to_be_bytes()[..], &vec![0; bytes]].concat().into()
}

fn ranks_of(first: u16, count: u16, length: usize) -> Range<usize> {
    let first = usize::from(first) % (length + 1);
    first..length.min(first + usize::from(count))
}

fn context_of(store: &mut MemoryStore) -> Context<'_> {
    store.work_bytes = 0;
    store.held_bytes = 0;
    Context::new(store, MemoryStore::environment(None), 0)
}

/// Opens the collection, changes its tree, and saves it.
fn change_tree(store: &mut MemoryStore, change: impl FnOnce(&mut Tree<'_, '_>)) {
    let mut context = context_of(store);
    let mut collection = Collection::open(&mut context, &KEY, Kind::Set).unwrap();
    change(&mut collection.tree(&mut context, 0));
    collection.save(&mut context).unwrap();
}

/// Checks that the stored tree nodes are exactly the reachable ones. Returns the height of the tree.
fn check_tree_nodes(store: &MemoryStore) -> u8 {
    let mut unreached: BTreeSet<_> = store.tree_nodes.keys().map(|(_, number)| *number).collect();
    let Some(item) = store.items.get(&KEY) else {
        assert!(unreached.is_empty());
        return 0;
    };
    let mut body = item.value.slice(HEADER_BYTES..);
    let root = take_block(&mut body).and_then(|_| TreeNode::decode(take_block(&mut body)?)).unwrap();
    let header = Header::of(&item.value).unwrap();
    let height = root.height();
    assert_eq!(header.length, root.len());
    let mut nodes = vec![root];
    while let Some(node) = nodes.pop() {
        assert!(node.width() > 0);
        assert!(!node.is_leaf() || node.width() == 1 || node.encoded().len() <= TREE_NODE_BYTES);
        for child in (0..node.lengths().len()).map(|at| node.child(at)) {
            assert!(child.number <= header.tree_node_count && unreached.remove(&child.number));
            nodes.push(TreeNode::decode(store.tree_nodes[&(KEY.clone(), child.number)].clone()).unwrap());
        }
    }
    assert_eq!(unreached, BTreeSet::new());
    height
}

/// Checks the tree nodes and the entries, in both directions and by rank.
fn check_entries(store: &mut MemoryStore, expected: &[Entry]) {
    check_tree_nodes(store);
    let mut context = context_of(store);
    let mut collection = Collection::open(&mut context, &KEY, Kind::Set).unwrap();
    let mut tree = collection.tree(&mut context, 0);
    let length = expected.len();
    assert_eq!(tree.range(0..u64::MAX, false).unwrap(), expected);
    let middle = tree.range(length as u64 / 3..length as u64 / 2, true).unwrap();
    assert!(middle.iter().rev().eq(&expected[length / 3..length / 2]));
    for rank in [0, length / 2, length] {
        assert_eq!(tree.at(rank as u64).unwrap().as_ref(), expected.get(rank));
    }
}

/// Runs a command with 100,000 further arguments, or groups of them.
fn fill(store: &mut MemoryStore, command: &str, arguments: impl Fn(u32) -> String) {
    let words: Vec<_> =
        words_of(command).into_iter().chain((0..100_000).flat_map(|n| words_of(&arguments(n)))).collect();
    assert_eq!(store.run(MemoryStore::environment(None), &words), Ok(Reply::Integer(100_000)));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn a_tree_with_keys_is_a_map(commands in commands(), prefix in prop_oneof![Just(0), 100..900_usize]) {
        let mut store = MemoryStore::default();
        let mut model = BTreeMap::new();
        for changes in commands {
            change_tree(&mut store, |tree| changes.iter().for_each(|change| match *change {
                Change::Insert { first, count, bytes } => for number in first..first + count {
                    let key = key_of(number, prefix);
                    let value = value_of(number, bytes);
                    assert_eq!(tree.insert(key.clone(), value.clone()).unwrap(), model.insert(key, value));
                },
                Change::Remove { first, count } => {
                    let key = key_of(first, prefix);
                    assert_eq!(tree.rank(&key).unwrap(), model.range(..key).count() as u64);
                    for key in (first..first + count).map(|number| key_of(number, prefix)) {
                        assert_eq!(tree.remove(&key).unwrap(), model.remove(&key));
                    }
                }
                Change::RemoveRange { first, count } => {
                    let ranks = ranks_of(first, count, model.len());
                    let mut rank = 0..;
                    tree.remove_range(ranks.start as u64..ranks.end as u64).unwrap();
                    model.retain(|_, _| !ranks.contains(&rank.next().unwrap()));
                }
            }));
            check_entries(&mut store, &model.clone().into_iter().collect::<Vec<_>>());
            for key in (0..2400).step_by(7).map(|number| key_of(number, prefix)) {
                let mut context = context_of(&mut store);
                context.access = crate::spec::Access::Read;
                let mut collection = Collection::open(&mut context, &KEY, Kind::Set).unwrap();
                let found = collection.tree(&mut context, 0).search(&key).unwrap();
                assert_eq!(found, (model.range(..key.clone()).count() as u64, model.get(&key).cloned()));
            }
        }
    }

    #[test]
    fn a_tree_without_keys_is_a_vector(commands in commands()) {
        let mut store = MemoryStore::default();
        let mut model = Vec::new();
        for changes in commands {
            change_tree(&mut store, |tree| changes.iter().for_each(|change| match *change {
                Change::Insert { first, count, bytes } => for number in first..first + count {
                    let rank = ranks_of(number, 0, model.len()).start;
                    tree.insert_at(rank as u64, value_of(number, bytes)).unwrap();
                    model.insert(rank, (Bytes::new(), value_of(number, bytes)));
                },
                Change::Remove { first, count } => for number in first..first + count {
                    let ranks = ranks_of(number, 1, model.len());
                    tree.remove_range(ranks.start as u64..ranks.end as u64).unwrap();
                    model.drain(ranks);
                },
                Change::RemoveRange { first, count } => {
                    let ranks = ranks_of(first, count, model.len());
                    tree.remove_range(ranks.start as u64..ranks.end as u64).unwrap();
                    model.drain(ranks);
                }
            }));
            check_entries(&mut store, &model);
        }
    }
}

#[test]
#[ignore = "make test-exhaustive"]
fn the_work_for_one_element_does_not_depend_on_the_length() {
    let mut store = MemoryStore::default();
    fill(&mut store, "RPUSH list", |number| format!("element-{number}"));
    fill(&mut store, "HSET hash", |number| format!("field-{number} value"));
    fill(&mut store, "SADD set", |number| format!("member-{number}"));
    let lines = "LPUSH list a, RPOP list, LINDEX list 50000, LSET list 70000 a, LMOVE list list LEFT RIGHT, \
        LREM list 1 element-1, LTRIM list 1 -1, LLEN list, HGET hash field-7, HSET hash new a, \
        HDEL hash field-8, HRANDFIELD hash, HSCAN hash 99999999999, SADD set a, SMOVE set small a, SPOP set, \
        SINTER set small, SDIFF small set, EXPIRE set 9, MEMORY USAGE hash, DEL hash";
    for line in lines.split(", ") {
        let reply = store.run_line(line);
        assert!(!matches!(reply, Reply::Error(_) | Reply::Null), "{line}: {reply:?}");
        // Each collection has more than a megabyte, and its elements count as six more.
        assert!(store.work_bytes < 100_000, "{line}: {}", store.work_bytes);
    }
}

#[test]
fn a_queue_does_not_grow_with_its_age() {
    for (push, pop) in [("LPUSH", "RPOP"), ("RPUSH", "LPOP")] {
        let mut store = MemoryStore::default();
        let job = "j".repeat(1100);
        for round in 0..1500 {
            store.run_line(&format!("{push} k {job}{round}"));
            if let Some(oldest) = usize::checked_sub(round, 700) {
                assert_eq!(store.run_line(&format!("{pop} k")), Reply::bulk(format!("{job}{oldest}")));
                assert!(
                    store.tree_nodes.len() < 750,
                    "{} tree nodes in round {round}",
                    store.tree_nodes.len()
                );
            }
        }
        assert_eq!(check_tree_nodes(&store), 2);
        store.run_line(&format!("{pop} k 699"));
        assert!(store.tree_nodes.is_empty());
    }
}

#[test]
fn scattered_removals_merge_tree_nodes() {
    let mut store = MemoryStore::default();
    let members: Vec<_> = (0..10_000).map(|number| format!("member-{number}")).collect();
    let removed = 9_800;
    store.run_line(&format!("SADD k {}", members.join(" ")));
    let tree_nodes_before = store.tree_nodes.len();
    check(&mut store, &format!("SREM k {} -> {removed}", members[..removed].join(" ")));
    check_tree_nodes(&store);
    assert!(
        store.tree_nodes.len() < tree_nodes_before / 10,
        "{} of {tree_nodes_before}",
        store.tree_nodes.len()
    );
}

#[test]
fn a_search_notices_a_tree_node_that_has_lost_entries() {
    let mut intact = MemoryStore::default();
    let fields: Vec<_> = (0..12).map(|number| format!("{number} {}", "v".repeat(400))).collect();
    intact.run_line(&format!("HSET k {}", fields.join(" ")));
    for (number, tree_node) in &intact.tree_nodes {
        let mut store = intact.clone();
        // Only the height is left.
        store.tree_nodes.insert(number.clone(), tree_node.slice(..1));
        let get = |field| store.run(MemoryStore::environment(None), &words_of(&format!("HGET k {field}")));
        assert!((0..12).map(get).any(|reply| reply == Err(Error::Interrupted)));
    }
}

#[test]
fn damage_causes_no_panic() {
    let mut intact = MemoryStore::default();
    let fields: Vec<_> = (0..12).map(|number| format!("{number} {}", "v".repeat(400))).collect();
    intact.run_line(&format!("HSET k {}", fields.join(" ")));
    let run = |mut store: MemoryStore| {
        let lines = [
            "HGETALL k",
            "HGET k 7",
            "HRANDFIELD k -3",
            "COPY k copy",
            "HSET k a b 3 c",
            "HDEL k 0 1 2 3 4 5 6 7 8",
        ];
        lines.map(|line| store.run(MemoryStore::environment(None), &words_of(line)))
    };
    let damaged = |bytes: &Bytes| {
        let bytes = bytes.clone();
        (0..bytes.len().min(48)).flat_map(move |at| {
            let with = |byte: u8| Bytes::from([&bytes[..at], &[byte], &bytes[at + 1..]].concat());
            [bytes.slice(..at), with(0), with(1), with(0x7F), with(0xFF)]
        })
    };
    for value in damaged(&intact.items[&KEY].value) {
        let mut store = intact.clone();
        store.items.get_mut(&KEY).unwrap().value = value;
        drop(run(store));
    }
    assert!(intact.tree_nodes.len() > 2);
    for (number, tree_node) in &intact.tree_nodes {
        for bytes in damaged(tree_node) {
            let mut store = intact.clone();
            let is_truncated = bytes.len() < tree_node.len();
            store.tree_nodes.insert(number.clone(), bytes);
            let [all, ..] = run(store);
            assert!(!is_truncated || all == Err(Error::Interrupted));
        }
    }
}
