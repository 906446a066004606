//! A prefetch reads what its request will read.

use std::collections::BTreeSet;

use parking_lot::Mutex;

use super::*;
use crate::engine::{StateIterator, StateResult};
use crate::keys::KeyRange;
use crate::partition::read_set::ReadSet;

/// Records the keys that are read.
struct Recorder<'a>(&'a dyn StateView, Mutex<BTreeSet<Vec<u8>>>);

impl StateView for Recorder<'_> {
    fn get(&self, key: &[u8]) -> StateResult<Option<Bytes>> {
        self.1.lock().insert(key.to_vec());
        self.0.get(key)
    }

    fn iterate<'a>(&'a self, range: &KeyRange, reverse: bool) -> StateResult<Box<dyn StateIterator + 'a>> {
        self.0.iterate(range, reverse)
    }
}

#[test]
fn a_rehearsal_reads_the_tree_nodes_that_a_write_changes_and_stops_at_its_limit() {
    let mut it = leader();
    let fields: Vec<_> = (0..2_000).map(|field| format!("{field} {}", "x".repeat(200))).collect();
    it.run(&format!("HSET h {}", fields.join(" ")));
    let descriptor = it.replica.partition().descriptor;
    let rehearsed = |it: &Leader, line: &str| {
        let recorder = Recorder(it.replica.engine(), Mutex::default());
        let is_complete = rehearse(&request(line), 0, &recorder, &descriptor).is_complete;
        let keys = recorder.1.into_inner();
        let numbers = keys.iter().filter_map(|key| Some(keys::parse_tree_node(key)?.1));
        (numbers.collect::<BTreeSet<u64>>(), is_complete)
    };
    let (read, is_complete) = rehearsed(&it, "HSET h 1234 new");
    let effects = it.evaluate(&[request("HSET h 1234 new")]).effects;
    let changed: BTreeSet<u64> = effects.writes[0].tree_nodes.iter().map(|node| node.number).collect();
    assert!(is_complete && !changed.is_empty() && read.is_superset(&changed), "{read:?}, {changed:?}");

    let (read, is_complete) = rehearsed(&it, "HGETALL h");
    assert!(!is_complete && read.len() < it.stored_tree_nodes() / 2, "{} tree nodes", read.len());
}

#[test]
fn a_plain_put_is_prefetched_only_if_it_reads() {
    let mut it = leader();
    let keys = |it: &mut Leader, lines: &str| {
        let partition = it.replica.partition();
        ReadSet::of_write(
            partition.descriptor,
            &request(lines).into(),
            partition.leader_reads_replaced_items(),
        )
        .len()
    };
    assert_eq!(keys(&mut it, "SET a 1; MSET b 2 c 3"), 0);
    assert_eq!(keys(&mut it, "SET a 1 NX; INCR b; DEL c d"), 4);
    it.run("SET session 1 EX 60");
    assert_eq!(keys(&mut it, "SET a 1; MSET b 2 c 3"), 3);
}

#[test]
fn a_replica_prefetches_the_items_that_it_keeps_and_knows_its_largest_value() {
    let mut it = leader();
    it.run(&format!("SET a {}", "x".repeat(5_000)));
    assert_eq!(it.replica.partition().progress.largest_value_bytes, 5_000);
    let effects = it.evaluate(&[request("SET b 1; EXPIRE a 60")]).effects;
    let entry = crate::partition::standalone::encode_entry(1, [LogCommand::Effects(effects)]);
    assert_eq!(ReadSet::of_entries(it.replica.partition(), [entry].into_iter()).len(), 1);
}
