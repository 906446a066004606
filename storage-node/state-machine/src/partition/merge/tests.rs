//! The result of a merge of two partitions, which does not depend on how entries are applied.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use internal::index_record::State;
use internal::{BuildIndex, Configure, PartitionSettings, Retry, Split, TrimHistory, TrimSessions};
use placement::{BucketCount, TableId};
use proto::ResultKind;
use proto::v1::history_settings::Keep;
use proto::v1::{HistorySettings, IndexSettings, PutRequest, Reason, ReplicaEntry, TableSettings};

use super::*;
use crate::engine::StateEngine;
use crate::memory::MemoryState;
use crate::partition::Progress;
use crate::partition::execution::Proposal;
use crate::partition::indexes::read_record;
use crate::partition::read::{ReadResult, read_key};
use crate::partition::request_ids::REQUEST_ID_TTL_MS;
use crate::partition::state::tests::{operation, with_retry};
use crate::watch::interest::Interest;
use crate::watch::reader::{HistoryError, read};
use crate::watch::resume_token::RangePosition;

const LOWER: PartitionId = PartitionId(4);
const UPPER: PartitionId = PartitionId(9);

fn owned(first: u16, last: u16) -> Descriptor {
    Descriptor::new(
        TableId(1),
        BucketCount::new(4).unwrap(),
        BucketRange { first: Bucket(first), last: Bucket(last) },
    )
}

fn freeze() -> Proposal {
    command::Command::Freeze(Freeze { into: LOWER.0, epoch: 2 }).into()
}

fn absorb() -> Proposal {
    command::Command::Absorb(Absorb { source: UPPER.0, first_bucket: 2, last_bucket: 3, epoch: 2 }).into()
}

fn bucket(key: &str) -> Bucket {
    BucketCount::new(4).unwrap().bucket_of_key(key.as_bytes())
}

/// The names of some keys in the upper or the lower partition.
fn names(upper: bool, count: usize) -> Vec<String> {
    let all = (0..1_000).map(|number| format!("key-{number}"));
    all.filter(|key| (bucket(key) >= Bucket(2)) == upper).take(count).collect()
}

fn put(key: &str, value: &str, sequence: u64) -> Proposal {
    let retry = Retry { client: Bytes::from_static(&[7; 16]), sequence, ..Retry::default() };
    let put = PutRequest {
        key: Bytes::copy_from_slice(key.as_bytes()),
        value: Bytes::copy_from_slice(value.as_bytes()),
        ttl_ms: if sequence.is_multiple_of(4) { 500 } else { 0 },
        ..PutRequest::default()
    };
    operation(with_retry(put, retry))
}

fn configure(settings: impl Into<PartitionSettings>) -> Proposal {
    command::Command::Configure(Configure { settings: Some(settings.into()) }).into()
}

fn with_history(version: u64) -> TableSettings {
    let history = HistorySettings { keep: Keep::Default.into(), ..HistorySettings::default() };
    TableSettings { version, history: Some(history), ..TableSettings::default() }
}

/// A node with a replica of both partitions.
struct ReplicaPair {
    engine: Arc<MemoryState>,
    lower: PartitionState,
    upper: PartitionState,
}

impl ReplicaPair {
    fn new(engine: Arc<MemoryState>) -> Self {
        let lower = PartitionState::load(LOWER, owned(0, 1), &*engine).unwrap();
        let upper = PartitionState::load(UPPER, owned(2, 3), &*engine).unwrap();
        Self { engine, lower, upper }
    }

    fn of(&mut self, group: PartitionId) -> &mut PartitionState {
        if group == LOWER { &mut self.lower } else { &mut self.upper }
    }

    fn next(&mut self, group: PartitionId) -> u64 {
        self.of(group).progress.applied.map_or(0, |id| id.index) + 1
    }

    fn entry(&mut self, group: PartitionId, clock_ms: u64, proposal: Proposal) -> CommandResult {
        let engine = Arc::clone(&self.engine);
        self.of(group).propose(&[proposal], clock_ms, &*engine, &mut Vec::new()).unwrap().remove(0)
    }

    fn write(&mut self, group: PartitionId) {
        let changes = self.of(group).take_changes();
        self.engine.write(changes).unwrap();
    }

    fn value(&self, key: &str, clock_ms: u64) -> Option<Bytes> {
        match read_key(&*self.engine, &self.lower.descriptor, key.as_bytes(), clock_ms, clock_ms).unwrap() {
            ReadResult::Item(item) => Some(item.value),
            ReadResult::Absent | ReadResult::Expiring => None,
        }
    }

    /// Everything in the database but the upper partition's own records.
    fn dump(&self) -> BTreeMap<Bytes, Bytes> {
        let all = keys::KeyRange { start: Bytes::new(), end: Bytes::from_static(&[255; 8]) };
        let mut found = BTreeMap::new();
        let mut walk = self.engine.iterate(&all, false).unwrap();
        while let Some((key, value)) = walk.current() {
            if keys::record_group(key) != Some(UPPER) || !keys::records_of(UPPER).start.starts_with(&key[..7])
            {
                found.insert(Bytes::copy_from_slice(key), Bytes::copy_from_slice(value));
            }
            walk.advance().unwrap();
        }
        found
    }
}

fn of_operation(answer: CommandResult) -> ResultKind {
    match answer {
        CommandResult::Operation(done) => done.result().unwrap().clone(),
        other => panic!("{other:?}"),
    }
}

#[test]
fn the_surviving_partition_serves_the_data_of_both() {
    let mut it = ReplicaPair::new(MemoryState::new());
    let lower = names(false, 10);
    let upper = names(true, 30);
    for group in [LOWER, UPPER] {
        it.entry(group, 1_000, configure(with_history(1)));
    }
    for (at, key) in lower.iter().enumerate() {
        it.entry(LOWER, 1_000, put(key, "lower", at as u64));
    }
    for (at, key) in upper.iter().enumerate() {
        it.entry(UPPER, 3_000, put(key, "upper", 100 + at as u64));
    }
    assert_eq!(it.entry(UPPER, 3_000, freeze()), CommandResult::Reshaped(true));
    let counter = it.upper.progress.counter;
    assert!(counter > it.lower.progress.counter);
    assert_eq!(it.entry(LOWER, 1_100, absorb()), CommandResult::Reshaped(true));
    let merged = it.lower.descriptor;
    assert_eq!((merged.buckets.first, merged.buckets.last), (Bucket(0), Bucket(3)));
    assert_eq!((merged.epoch, merged.reshaped_at), (Epoch(2), 12));
    assert_eq!((it.lower.progress.counter, it.lower.progress.clock_ms), (counter, 3_000));
    for key in &upper {
        assert_eq!(it.value(key, 3_000).unwrap(), "upper", "{key}");
    }
    assert_eq!(it.value(&lower[1], 3_000).unwrap(), "lower");

    // Clients whose response was lost retry with the surviving partition.
    let version = of_operation(it.entry(LOWER, 3_001, put(&upper[1], "sent again", 101)));
    assert!(matches!(version, ResultKind::Put(done) if done.version == 2), "the first response");
    of_operation(it.entry(LOWER, 3_001, put(&lower[1], "sent again", 1)));
    assert_eq!(it.value(&upper[1], 3_001).unwrap(), "upper");
    assert_eq!(it.value(&lower[1], 3_001).unwrap(), "lower");
    let new = of_operation(it.entry(LOWER, 3_002, put(&upper[1], "new", 201)));
    assert!(matches!(new, ResultKind::Put(done) if done.version == counter + 1), "no version is used twice");

    // Items of both partitions expire at their deadline, whichever clock was ahead.
    let due = it.lower.next_due_ms;
    assert!(due <= 3_500, "{due}");
    it.entry(LOWER, 9_000, it.lower.expiry(9_000, &*it.engine));
    let ended = lower.iter().enumerate().filter(|(at, _)| at % 4 == 0).count()
        + (100..130).filter(|sequence| sequence % 4 == 0).count();
    assert_eq!(it.lower.progress.counter, counter + 1 + ended as u64);

    // The merged partition can be loaded again.
    let again = PartitionState::load(LOWER, owned(0, 1), &*it.engine).unwrap();
    assert_eq!((again.descriptor, again.progress), (it.lower.descriptor, it.lower.progress));
}

#[test]
fn a_frozen_partition_does_not_change_until_it_is_thawed() {
    let mut it = ReplicaPair::new(MemoryState::new());
    let key = &names(true, 1)[0];
    it.entry(UPPER, 1_000, put(key, "before", 1));
    let freeze_in = |epoch| command::Command::Freeze(Freeze { into: LOWER.0, epoch }).into();
    let thaw = |epoch| command::Command::Thaw(Thaw { epoch }).into();
    assert_eq!(it.entry(UPPER, 1_000, freeze_in(3)), CommandResult::Reshaped(false), "not the next epoch");
    it.entry(UPPER, 1_000, put(key, "with it", 2));
    assert_eq!(it.entry(UPPER, 1_000, freeze_in(2)), CommandResult::Reshaped(true));
    assert_eq!(it.entry(UPPER, 1_000, freeze_in(2)), CommandResult::Reshaped(true), "repeated");
    let progress = it.upper.progress;
    let refused = of_operation(it.entry(UPPER, 5_000, put(key, "after", 3)));
    let ResultKind::Failure(refused) = refused else { panic!("{refused:?}") };
    assert_eq!(refused.reason(), Reason::WrongEpoch, "{refused:?}");
    for command in [
        Proposal::TICK,
        it.upper.expiry(9_000, &*it.engine),
        configure(with_history(7)),
        command::Command::TrimHistory(TrimHistory { up_to: 1 }).into(),
        command::Command::TrimSessions(TrimSessions::default()).into(),
        command::Command::BuildIndex(BuildIndex { index: 1, items: 1, bytes: 1, estimated_percent: 0 })
            .into(),
        absorb(),
    ] {
        it.entry(UPPER, 9_000, command);
    }
    let now = it.upper.progress;
    assert_eq!(Progress { applied: None, ..now }, Progress { applied: None, ..progress });
    assert!(it.upper.settings.is_none());
    assert_eq!(now.applied.unwrap().index, progress.applied.unwrap().index + 8);

    assert_eq!(it.entry(UPPER, 5_000, thaw(3)), CommandResult::Reshaped(true));
    assert_eq!(it.upper.descriptor.reshaped_at, it.upper.progress.applied.unwrap().index);
    assert_eq!(it.entry(UPPER, 5_000, thaw(3)), CommandResult::Reshaped(true), "repeated");
    assert_eq!(
        it.entry(UPPER, 5_000, freeze_in(2)),
        CommandResult::Reshaped(false),
        "it comes after the thaw"
    );
    assert!(matches!(of_operation(it.entry(UPPER, 5_000, put(key, "after", 3))), ResultKind::Put(_)));
    // A partition that is thawed before a freeze arrives rejects that freeze.
    assert_eq!(it.entry(LOWER, 1, thaw(3)), CommandResult::Reshaped(true));
    assert_eq!(it.entry(LOWER, 1, freeze_in(2)), CommandResult::Reshaped(false));
}

#[test]
fn only_a_frozen_neighbour_is_absorbed_and_only_once() {
    let mut it = ReplicaPair::new(MemoryState::new());
    let absorb_with = |first_bucket, epoch| {
        command::Command::Absorb(Absorb { source: UPPER.0, first_bucket, last_bucket: 3, epoch }).into()
    };
    it.entry(UPPER, 1, freeze());
    for bad in [absorb_with(3, 2), absorb_with(2, 3), absorb_with(70_000, 2), absorb_with(1, 2)] {
        assert_eq!(it.entry(LOWER, 1, bad), CommandResult::Reshaped(false));
        assert_eq!(it.lower.descriptor, owned(0, 1));
    }
    assert_eq!(it.entry(LOWER, 1, absorb()), CommandResult::Reshaped(true));
    let merged = it.lower.descriptor;
    assert_eq!(it.entry(LOWER, 1, absorb()), CommandResult::Reshaped(true), "repeated");
    assert_eq!(it.lower.descriptor, merged);

    // Continuing without the data of the other partition would lose it.
    let mut it = ReplicaPair::new(MemoryState::new());
    it.entry(UPPER, 1, put(&names(true, 1)[0], "x", 1));
    let error = it.lower.propose(&[absorb()], 1, &*it.engine, &mut Vec::new()).unwrap_err();
    assert!(error.to_string().contains("not frozen here"), "{error}");
}

/// The log of the lower partition, which includes the merge.
fn log() -> Vec<Bytes> {
    let lower = names(false, 8);
    let upper = names(true, 8);
    let mut entries = vec![(1_000, vec![configure(with_history(1))])];
    for (at, key) in lower.iter().enumerate() {
        entries.push((1_000 + at as u64 * 20, vec![put(key, "first", at as u64)]));
    }
    entries.push((1_400, vec![put(&lower[0], "with it", 30), absorb(), put(&lower[1], "with it", 31)]));
    entries.push((1_450, vec![put(&upper[2], "after", 40)]));
    entries.push((1_460, vec![put(&lower[2], "after", 41), put(&upper[3], "after", 42)]));
    let mut leader = ready();
    let mut log = Vec::new();
    for (clock_ms, proposals) in entries {
        leader.lower.propose(&proposals, clock_ms, &*leader.engine, &mut log).unwrap();
    }
    let expiry = leader.lower.expiry(60_000, &*leader.engine);
    leader.lower.propose(&[expiry], 60_000, &*leader.engine, &mut log).unwrap();
    log
}

/// Both partitions, with the upper one frozen and flushed.
fn ready() -> ReplicaPair {
    let mut it = ReplicaPair::new(MemoryState::new());
    it.entry(UPPER, 1_000, configure(with_history(1)));
    for (at, key) in names(true, 12).iter().enumerate() {
        it.entry(UPPER, 1_200, put(key, "first", 100 + at as u64));
    }
    it.entry(UPPER, 1_300, freeze());
    it.engine.flush().unwrap();
    it
}

#[test]
fn replicas_reach_the_same_state_however_they_apply_and_wherever_they_crash() {
    let log = log();
    let run = |it: &mut ReplicaPair, up_to: usize, write: &dyn Fn(usize) -> bool| {
        let applied = it.next(LOWER) as usize - 1;
        for (at, entry) in log.iter().enumerate().take(up_to).skip(applied) {
            it.lower.apply_next(entry.clone(), &*it.engine).unwrap();
            if write(at) {
                it.write(LOWER);
            }
        }
    };
    let mut plain = ready();
    run(&mut plain, log.len(), &|_| true);
    let expected = plain.dump();
    for batch in 2..=log.len() {
        let mut it = ready();
        run(&mut it, log.len(), &|at| (at + 1).is_multiple_of(batch));
        it.write(LOWER);
        assert!(it.dump() == expected, "in batches of {batch}");
    }
    for flushed in 0..log.len() {
        for crash in flushed..=log.len() {
            let mut it = ready();
            run(&mut it, flushed, &|_| true);
            it.engine.flush().unwrap();
            run(&mut it, crash, &|_| true);
            it.engine.crash();
            let mut it = ReplicaPair::new(Arc::clone(&it.engine));
            run(&mut it, log.len(), &|_| true);
            assert!(it.dump() == expected, "flushed after {flushed}, crashed after {crash}");
        }
    }
}

#[test]
fn watchers_continue_after_a_merge_and_learn_which_history_is_missing() {
    let mut it = ReplicaPair::new(MemoryState::new());
    for group in [LOWER, UPPER] {
        it.entry(group, 1_000, configure(with_history(1)));
    }
    let lower = names(false, 3);
    let upper = names(true, 9);
    for (at, key) in lower.iter().enumerate() {
        it.entry(LOWER, 1_000, put(key, "lower", 1 + 4 * at as u64));
    }
    for (at, key) in upper.iter().enumerate() {
        it.entry(UPPER, 1_000, put(key, "upper", 101 + 4 * at as u64));
    }
    it.entry(UPPER, 1_000, command::Command::TrimHistory(TrimHistory { up_to: 5 }).into());
    it.entry(UPPER, 1_000, freeze());
    it.entry(LOWER, 1_000, absorb());
    it.entry(LOWER, 1_001, put(&lower[0], "new", 201));
    it.entry(LOWER, 1_001, put(&upper[0], "new", 205));

    let run = |first, last, after| RangePosition { buckets: owned(first, last).buckets, after };
    let revisions = |runs: &[RangePosition]| {
        let all = Interest::Range(Bytes::new(), Bytes::new());
        let page = read(&*it.engine, LOWER, TableId(1), runs, &[&all], usize::MAX);
        page.map(|page| page.changes.iter().map(|seen| seen.revision()).collect::<Vec<_>>())
    };
    // From the positions of both watches, and from earlier ones, as after a change of the leader.
    assert_eq!(revisions(&[run(0, 1, 3), run(2, 3, 9)]).unwrap(), [10, 11]);
    assert_eq!(revisions(&[run(0, 1, 1), run(2, 3, 7)]).unwrap(), [2, 3, 8, 9, 10, 11]);
    assert_eq!(revisions(&[run(0, 1, 0), run(2, 3, 5)]).unwrap().len(), 3 + 4 + 2);
    // The upper part has no more history than its partition had.
    let gone = revisions(&[run(0, 1, 3), run(2, 3, 4)]).unwrap_err();
    assert!(matches!(gone, HistoryError::Compacted { wanted: 4, oldest: 5 }), "{gone:?}");

    // One mark covers all existing history. Trimming it removes the floor too.
    it.entry(LOWER, 1_002, command::Command::TrimHistory(TrimHistory { up_to: 9 }).into());
    let floors = keys::group_record(LOWER, GroupRecord::HistoryFloors);
    assert!(it.engine.get(&floors).unwrap().is_none());
    let page = read(&*it.engine, LOWER, TableId(1), &[run(0, 3, 9)], &[], usize::MAX).unwrap();
    assert_eq!(page.up_to, 11);
}

#[test]
fn a_merge_keeps_history_if_the_newer_settings_do() {
    let off = |version| {
        let history = HistorySettings { keep: Keep::Off.into(), ..HistorySettings::default() };
        TableSettings { version, history: Some(history), ..TableSettings::default() }
    };
    for (of_lower, of_upper, is_on) in
        [(with_history(2), off(1), true), (with_history(1), off(2), false), (off(2), with_history(1), false)]
    {
        let mut it = ReplicaPair::new(MemoryState::new());
        it.entry(LOWER, 1, configure(of_lower));
        it.entry(UPPER, 1, configure(of_upper));
        it.entry(LOWER, 1, put(&names(false, 1)[0], "x", 1));
        it.entry(UPPER, 1, put(&names(true, 1)[0], "x", 101));
        it.entry(UPPER, 1, freeze());
        it.entry(LOWER, 1, absorb());
        assert_eq!(it.lower.history.is_on(), is_on);
        let kept = (0..4).filter(|bucket| {
            let changes = keys::changes_after(TableId(1), Bucket(*bucket), 0);
            it.engine.iterate(&changes, false).unwrap().current().is_some()
        });
        assert_eq!(kept.count(), usize::from(is_on), "disabled history is deleted");
    }
}

#[test]
fn a_watcher_of_one_partition_enables_history_for_the_merged_one() {
    let unwatched = |version| PartitionSettings { unwatched: true, ..with_history(version).into() };
    let watched = |version| PartitionSettings::from(with_history(version));
    for (of_lower, of_upper, is_on) in [
        (watched(1), unwatched(1), true),
        (unwatched(1), watched(1), true),
        (unwatched(2), watched(1), true),
        (unwatched(1), watched(2), true),
        (watched(1), unwatched(2), true),
        (unwatched(1), unwatched(2), false),
    ] {
        let mut it = ReplicaPair::new(MemoryState::new());
        it.entry(LOWER, 1, configure(of_lower));
        it.entry(UPPER, 1, configure(of_upper));
        for (group, upper) in [(LOWER, false), (UPPER, true)] {
            it.entry(group, 1, put(&names(upper, 1)[0], "x", 1));
        }
        it.entry(UPPER, 1, freeze());
        it.entry(LOWER, 1, absorb());
        it.entry(LOWER, 1, put(&names(false, 1)[0], "y", 5));
        it.entry(LOWER, 1, put(&names(true, 1)[0], "y", 9));
        assert_eq!(it.lower.history.is_on(), is_on);
        let runs = [RangePosition { buckets: owned(0, 3).buckets, after: 1 }];
        let all = Interest::Range(Bytes::new(), Bytes::new());
        let page = read(&*it.engine, LOWER, TableId(1), &runs, &[&all], usize::MAX).unwrap();
        assert_eq!(page.changes.len(), if is_on { 2 } else { 0 });
    }
}

#[test]
fn an_index_is_ready_when_it_is_built_for_both_parts() {
    let index = IndexSettings { id: 1, name: "city".into(), path: "$.c".into(), ..IndexSettings::default() };
    let settings = |version, indexes| TableSettings { version, indexes, ..TableSettings::default() };
    let declared = || configure(settings(1, vec![index.clone()]));
    let build = |items| {
        command::Command::BuildIndex(BuildIndex { index: 1, items, bytes: u32::MAX, estimated_percent: 0 })
            .into()
    };
    // The state of the index in each partition: unknown, partly built or complete.
    for of_lower in [None, Some(0), Some(3), Some(100)] {
        for of_upper in [None, Some(0), Some(3), Some(100)] {
            let mut it = ReplicaPair::new(MemoryState::new());
            for (group, upper, far) in [(LOWER, false, of_lower), (UPPER, true, of_upper)] {
                for (at, key) in names(upper, 10).iter().enumerate() {
                    it.entry(group, 1, put(key, r#"{"c":"x"}"#, 1 + 4 * at as u64));
                }
                if let Some(items) = far {
                    it.entry(group, 1, declared());
                    it.entry(group, 1, build(items));
                }
            }
            it.entry(UPPER, 1, freeze());
            it.entry(LOWER, 1, absorb());
            it.entry(LOWER, 1, declared());
            let state = |it: &ReplicaPair| read_record(LOWER, 1, &*it.engine).unwrap().unwrap().state();
            let both = (of_lower, of_upper) == (Some(100), Some(100));
            assert_eq!(state(&it) == State::Ready, both, "{of_lower:?} and {of_upper:?}");
            for _ in 0..9 {
                it.entry(LOWER, 1, build(4));
            }
            assert_eq!(state(&it), State::Ready);
            let entries: usize = (0..4).map(|bucket| entries_in(&it.engine, bucket)).sum();
            assert_eq!(entries, 20, "{of_lower:?} and {of_upper:?}");
        }
    }

    // An index that was dropped meanwhile leaves no entries.
    let mut it = ReplicaPair::new(MemoryState::new());
    it.entry(UPPER, 1, declared());
    it.entry(UPPER, 1, put(&names(true, 1)[0], r#"{"c":"x"}"#, 1));
    it.entry(LOWER, 1, configure(settings(2, Vec::new())));
    it.entry(UPPER, 1, freeze());
    it.entry(LOWER, 1, absorb());
    assert_eq!((0..4).map(|bucket| entries_in(&it.engine, bucket)).sum::<usize>(), 0);
}

fn entries_in(engine: &MemoryState, bucket: u16) -> usize {
    let mut walk = engine.iterate(&keys::indexes_of(TableId(1), Bucket(bucket)), false).unwrap();
    let mut count = 0;
    while walk.current().is_some() {
        count += 1;
        walk.advance().unwrap();
    }
    count
}

#[test]
fn request_ids_follow_their_keys_through_a_merge_and_a_split() {
    let key = names(true, 1).remove(0);
    let retry = Retry { client: vec![7; 16].into(), of_request_id: true, ..Retry::default() };
    let write = || {
        operation(with_retry(PutRequest { key: key.clone().into(), ..PutRequest::default() }, retry.clone()))
    };
    let mut it = ReplicaPair::new(MemoryState::new());
    let first = it.entry(UPPER, 1, write());
    it.entry(UPPER, 1, freeze());
    it.entry(LOWER, 1, absorb());
    assert_eq!(it.entry(LOWER, 1, write()), first);

    let replicas = vec![ReplicaEntry { replica: 1, node: vec![1; 16].into(), ..ReplicaEntry::default() }];
    let split = Split { child: 10, first_bucket: 2, last_bucket: 3, replicas, epoch: 3, map_revision: 1 };
    assert_eq!(it.entry(LOWER, 1, command::Command::Split(split).into()), CommandResult::Reshaped(true));
    it.upper = PartitionState::load(PartitionId(10), owned(2, 3), &*it.engine).unwrap();
    assert_eq!(it.entry(UPPER, 1, write()), first);

    // The child has inherited the duty to delete the record.
    it.entry(UPPER, 2 * REQUEST_ID_TTL_MS, Proposal::TICK);
    let records = it.engine.iterate(&keys::request_ids_before(TableId(1), bucket(&key), u64::MAX), false);
    assert!(records.unwrap().current().is_none());
}
