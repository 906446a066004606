//! The result of a split, which does not depend on how entries are applied.

use std::collections::BTreeMap;

use internal::index_record::State;
use internal::{BuildIndex, ClearRequest, ClearResponse, Configure, Retry, Session, command};
use placement::TableId;
use proto::ResultKind;
use proto::v1::{PutRequest, TableSettings};

use super::*;
use crate::engine::StateEngine;
use crate::memory::MemoryState;
use crate::partition::CommandResult;
use crate::partition::execution::{Proposal, WriteRequest};
use crate::partition::indexes::read_record;
use crate::partition::read::{ReadResult, read_key};
use crate::partition::state::tests::{operation, with_retry};

const PARENT: PartitionId = PartitionId(4);
const CHILD: PartitionId = PartitionId(9);

fn whole() -> Descriptor {
    let bucket_count = placement::BucketCount::new(4).unwrap();
    let buckets = BucketRange { first: Bucket(0), last: Bucket(3) };
    Descriptor::new(TableId(1), bucket_count, buckets)
}

fn split() -> Split {
    let replica = |number: u64| {
        proto::v1::ReplicaEntry::from(&Replica {
            id: placement::ReplicaId(number),
            node: placement::NodeId(uuid::Uuid::from_u128(number.into())),
            role: placement::Role::Voter,
        })
    };
    Split {
        child: CHILD.0,
        first_bucket: 2,
        last_bucket: 3,
        replicas: (11..14).map(replica).collect(),
        epoch: 2,
        map_revision: 30,
    }
}

fn put(key: &str, value: &str, sequence: u64) -> Proposal {
    let retry = Retry { client: Bytes::from_static(&[7; 16]), sequence, ..Retry::default() };
    let put = PutRequest {
        key: Bytes::copy_from_slice(key.as_bytes()),
        value: Bytes::copy_from_slice(value.as_bytes()),
        ttl_ms: if sequence.is_multiple_of(3) { 500 } else { 0 },
        ..PutRequest::default()
    };
    operation(with_retry(put, retry))
}

fn is_upper(key: &str) -> bool {
    whole().bucket_count.bucket_of_key(key.as_bytes()) >= Bucket(2)
}

fn key_of(upper: bool) -> String {
    (0..1_000).map(|number| format!("new-{number}")).find(|key| is_upper(key) == upper).unwrap()
}

/// The log of a partition, which includes a split: alone in its entry, or among other commands.
fn log(alone: bool) -> Vec<Bytes> {
    let settings = proto::v1::TableSettings { version: 1, ..proto::v1::TableSettings::default() };
    let configure =
        Proposal::from(command::Command::Configure(Configure { settings: Some(settings.into()) }));
    let mut entries = vec![(1_000, vec![configure])];
    for number in 0..20_u64 {
        entries.push((1_000 + number * 20, vec![put(&format!("key-{number}"), "first", number)]));
    }
    let cut = command::Command::Split(split()).into();
    if alone {
        entries.push((2_000, vec![cut]));
    } else {
        let trim = command::Command::TrimHistory(internal::TrimHistory { up_to: 3 }).into();
        entries.push((2_000, vec![cut, trim]));
    }
    entries.push((2_100, vec![Proposal::TICK]));
    entries.push((2_200, vec![put(&key_of(false), "after", 50)]));
    let keys = (0..20).map(|number| format!("key-{number}").into());
    entries.push((60_000, vec![WriteRequest::Expire(keys.collect()).into()]));
    log_of(&entries)
}

/// The entries that a leader creates from proposals and their times.
fn log_of(proposals: &[(u64, Vec<Proposal>)]) -> Vec<Bytes> {
    let mut leader = TestReplica::new(MemoryState::new());
    let mut log = Vec::new();
    for (clock_ms, proposals) in proposals {
        leader.partition.propose(proposals, *clock_ms, &*leader.engine, &mut log).unwrap();
    }
    log
}

/// A replica of the partition.
struct TestReplica {
    engine: std::sync::Arc<MemoryState>,
    partition: PartitionState,
}

impl TestReplica {
    fn new(engine: std::sync::Arc<MemoryState>) -> Self {
        let partition = PartitionState::load(PARENT, whole(), &*engine).unwrap();
        Self { engine, partition }
    }

    fn next(&self) -> usize {
        self.partition.progress.applied.map_or(0, |id| usize::try_from(id.index).unwrap())
    }

    /// Applies the next entry. Its changes are written now, or with later ones.
    fn apply(&mut self, log: &[Bytes], write: bool) -> Vec<CommandResult> {
        let answers = self.partition.apply_next(log[self.next()].clone(), &*self.engine).unwrap();
        if write {
            self.write();
        }
        answers
    }

    fn propose(&mut self, proposal: Proposal) -> CommandResult {
        self.partition.propose(&[proposal], 1, &*self.engine, &mut Vec::new()).unwrap().remove(0)
    }

    fn write(&mut self) {
        let changes = self.partition.take_changes();
        self.engine.write(changes).unwrap();
    }

    fn dump(&self) -> BTreeMap<Bytes, Bytes> {
        let all = keys::KeyRange { start: Bytes::new(), end: Bytes::from_static(&[255; 8]) };
        let mut found = BTreeMap::new();
        let mut walk = self.engine.iterate(&all, false).unwrap();
        while let Some((key, value)) = walk.current() {
            found.insert(Bytes::copy_from_slice(key), Bytes::copy_from_slice(value));
            walk.advance().unwrap();
        }
        found
    }

    fn child(&self) -> PartitionState {
        PartitionState::load(CHILD, whole(), &*self.engine).unwrap()
    }
}

fn read(engine: &MemoryState, owned: &Descriptor, key: &str) -> Option<Bytes> {
    match read_key(engine, owned, key.as_bytes(), 1_450, 1_450).unwrap() {
        ReadResult::Item(item) => Some(item.value),
        ReadResult::Absent | ReadResult::Expiring => None,
    }
}

#[test]
fn the_child_continues_from_the_state_of_the_parent() {
    let log = log(true);
    let mut it = TestReplica::new(MemoryState::new());
    for _ in 0..21 {
        it.apply(&log, true);
    }
    let before = it.partition.progress;
    assert_eq!(it.apply(&log, true).pop(), Some(CommandResult::Reshaped(true)));
    let [child] = &it.partition.take_split_children()[..] else { panic!() };
    assert_eq!((child.group, child.origin.parent), (CHILD, PARENT.0));

    let child = it.child();
    assert_eq!((child.descriptor.buckets.first, child.descriptor.buckets.last), (Bucket(2), Bucket(3)));
    assert_eq!((child.descriptor.epoch, it.partition.descriptor.epoch), (Epoch(2), Epoch(2)));
    assert_eq!(it.partition.descriptor.reshaped_at, 22);
    assert_eq!(child.progress.applied, Some(LogPosition::new(0, 0)));
    assert_eq!((child.progress.counter, child.progress.clock_ms), (before.counter, 2_000));
    assert_eq!(child.settings, it.partition.settings);
    assert_eq!(child.progress.history_bytes, it.partition.progress.history_bytes);
    for number in 0..20 {
        let key = format!("key-{number}");
        let owner = if is_upper(&key) { &child } else { &it.partition };
        assert_eq!(read(&it.engine, &owner.descriptor, &key).unwrap(), "first");
    }
    // A client whose response was lost retries with the child.
    let upper = (0..20).find(|number| is_upper(&format!("key-{number}"))).unwrap();
    let mut child = child;
    let again = put(&format!("key-{upper}"), "sent again", upper);
    let answers = child.propose(&[again], 2_500, &*it.engine, &mut Vec::new()).unwrap();
    let [CommandResult::Operation(answer)] = &answers[..] else { panic!("{answers:?}") };
    assert!(matches!(answer.result(), Some(ResultKind::Put(put)) if put.version == upper + 1), "{answer:?}");
    assert_eq!(child.progress.counter, before.counter, "it is not applied again");
}

#[test]
fn a_split_takes_effect_at_the_end_of_its_entry_and_once() {
    let log = log(false);
    let mut it = TestReplica::new(MemoryState::new());
    for _ in 0..21 {
        it.apply(&log, true);
    }
    let answers = it.apply(&log, true);
    assert_eq!(answers[0], CommandResult::Reshaped(true));
    assert_eq!(it.child().progress.history_from, 3);
    assert_eq!(it.child().progress.counter, it.partition.progress.counter);
    let answer = |it: &mut TestReplica, split: Split| it.propose(command::Command::Split(split).into());
    let before = it.partition.descriptor;
    assert_eq!(answer(&mut it, split()), CommandResult::Reshaped(true), "repeated");
    for bad in [
        Split { epoch: 5, ..split() },
        Split { epoch: 3, ..split() },
        Split { epoch: 3, first_bucket: 0, last_bucket: 1, ..split() },
        Split { epoch: 3, first_bucket: 1, last_bucket: 70_000, ..split() },
        Split { epoch: 3, first_bucket: 1, last_bucket: 1, replicas: Vec::new(), ..split() },
    ] {
        assert_eq!(answer(&mut it, bad), CommandResult::Reshaped(false));
        assert_eq!(it.partition.descriptor, before);
    }
}

#[test]
fn replicas_reach_the_same_state_however_they_apply_and_wherever_they_crash() {
    for alone in [true, false] {
        let log = log(alone);
        let mut plain = TestReplica::new(MemoryState::new());
        while plain.next() < log.len() {
            plain.apply(&log, true);
        }
        let expected = plain.dump();
        // With writes after every possible number of entries.
        for batch in 2..=log.len() {
            let mut it = TestReplica::new(MemoryState::new());
            while it.next() < log.len() {
                let write = (it.next() + 1).is_multiple_of(batch) || it.next() + 1 == log.len();
                it.apply(&log, write);
            }
            assert!(it.dump() == expected, "in batches of {batch}");
        }
        // With a flush after any entry, and a crash after any later one.
        for flushed in 0..log.len() {
            for crash in flushed..=log.len() {
                let mut it = TestReplica::new(MemoryState::new());
                while it.next() < crash {
                    it.apply(&log, true);
                    if it.next() == flushed {
                        it.engine.flush().unwrap();
                    }
                }
                it.engine.crash();
                let mut it = TestReplica::new(std::sync::Arc::clone(&it.engine));
                while it.next() < log.len() {
                    it.apply(&log, true);
                }
                assert!(it.dump() == expected, "flushed after {flushed}, crashed after {crash}");
            }
        }
    }
}

#[test]
fn a_child_that_has_a_newer_state_is_not_replaced() {
    let log = log(true);
    let mut it = TestReplica::new(MemoryState::new());
    for _ in 0..21 {
        it.apply(&log, true);
    }
    it.engine.flush().unwrap();
    it.apply(&log, true);
    let child = keys::group_record(CHILD, GroupRecord::Progress);
    let ahead = Progress { counter: 999, ..it.child().progress };
    // As if a replica of the child had been placed on this node before.
    it.engine.crash();
    let mut changes = crate::engine::Changes::default();
    changes.put(child.clone(), ahead.encode());
    it.engine.write(changes).unwrap();
    let mut it = TestReplica::new(std::sync::Arc::clone(&it.engine));
    assert_eq!(it.apply(&log, true).pop(), Some(CommandResult::Reshaped(true)));
    assert!(it.partition.take_split_children().is_empty());
    assert_eq!(it.engine.get(&child).unwrap().unwrap(), ahead.encode());
    assert_eq!(it.partition.descriptor.buckets.last, Bucket(1));
}

#[test]
fn sessions_are_copied_also_when_they_are_not_written_yet() {
    let log = log(false);
    let mut it = TestReplica::new(MemoryState::new());
    for entry in 1..=22 {
        it.apply(&log, entry == 22);
    }
    let session = |group| {
        let stored = it.engine.get(&keys::session(group, &[7; 16])).unwrap().unwrap();
        Session::decode(stored).unwrap()
    };
    assert_eq!(session(PARENT), session(CHILD));
    assert!(session(CHILD).responses.iter().any(|answer| answer.sequence == 19));
}

#[test]
fn an_index_build_continues_in_both_partitions() {
    let index = proto::v1::IndexSettings {
        id: 1,
        name: "city".to_owned(),
        path: "$.c".to_owned(),
        ..proto::v1::IndexSettings::default()
    };
    let settings = TableSettings { version: 1, indexes: vec![index], ..TableSettings::default() };
    let configure: Proposal =
        command::Command::Configure(Configure { settings: Some(settings.into()) }).into();
    let build = |items| {
        command::Command::BuildIndex(BuildIndex { index: 1, items, bytes: u32::MAX, estimated_percent: 0 })
            .into()
    };
    let cut = || command::Command::Split(split()).into();
    let puts = (0..20).map(|number| {
        let put = PutRequest {
            key: format!("key-{number}").into(),
            value: r#"{"c":"x"}"#.into(),
            ..PutRequest::default()
        };
        (1_000, vec![operation(put)])
    });
    let puts: Vec<_> = puts.collect();
    // The index is declared, and its build is begun, before the split or by the same entry.
    for cutting in [
        vec![(1_001, vec![configure.clone(), cut()])],
        vec![(1_001, vec![configure.clone()]), (1_002, vec![build(3), cut()])],
        vec![(1_001, vec![configure.clone()]), (1_002, vec![build(13)]), (1_003, vec![build(3), cut()])],
        vec![(1_001, vec![configure.clone()]), (1_002, vec![build(100), cut()])],
    ] {
        let log = log_of(&[puts.clone(), cutting].concat());
        let mut it = TestReplica::new(MemoryState::new());
        while it.next() < log.len() {
            it.apply(&log, true);
        }
        let record = |group| read_record(group, 1, &*it.engine).unwrap().unwrap();
        assert_eq!(record(PARENT), record(CHILD));
        let mut child = it.child();
        for _ in 0..10 {
            for partition in [&mut it.partition, &mut child] {
                partition.propose(&[build(4)], 2_000, &*it.engine, &mut Vec::new()).unwrap();
            }
        }
        for group in [PARENT, CHILD] {
            let record = read_record(group, 1, &*it.engine).unwrap().unwrap();
            assert_eq!(record.state(), State::Ready, "{group}");
        }
        let entries: usize = (0..4)
            .map(|bucket| {
                let mut walk =
                    it.engine.iterate(&keys::indexes_of(TableId(1), Bucket(bucket)), false).unwrap();
                let mut count = 0;
                while walk.current().is_some() {
                    count += 1;
                    walk.advance().unwrap();
                }
                count
            })
            .sum();
        assert_eq!(entries, 20);
    }
}

#[test]
fn a_clear_is_applied_once_and_says_which_buckets_it_has_cleared() {
    let clear = |sequence| {
        let retry = Retry { client: Bytes::from_static(&[7; 16]), sequence, ..Retry::default() };
        operation(with_retry(ClearRequest { last_bucket: 3, ..ClearRequest::default() }, retry))
    };
    let cleared = |last_bucket| CommandResult::Operation(ClearResponse { last_bucket }.into());
    let mut it = TestReplica::new(MemoryState::new());
    assert_eq!(it.propose(clear(1)), cleared(3));
    it.propose(command::Command::Split(split()).into());
    let revision = it.partition.progress.counter;
    assert_eq!(it.propose(clear(1)), cleared(3));
    assert_eq!(it.partition.progress.counter, revision, "the retry has changed nothing");
    assert_eq!(it.propose(clear(2)), cleared(1));
}

#[test]
fn a_partition_is_split_only_while_its_items_are_stored_by_bucket() {
    let mut it = crate::partition::state::tests::fixture();
    for (single_order, is_split) in [(true, false), (true, false), (false, false), (false, true)] {
        let step = command::Command::Reorder(internal::Reorder { single_order, items: 1, bytes: 1 });
        let results = it.entry(1, vec![step.into(), command::Command::Split(split()).into()]);
        assert!(matches!(results[1], CommandResult::Reshaped(done) if done == is_split), "{results:?}");
    }
}
