use internal::{
    OperationEnvironment, PartitionRequest, PartitionResponse, Retry, ScanPage, ScanPageRequest,
    TrimSessions, TypedOperation,
};
use placement::{Bucket, BucketCount, BucketRange, TableId};
use proto::v1::compare::That;
use proto::v1::condition::Is;
use proto::v1::{
    BatchRequest, Compare, Condition, DeleteRequest, Failure, GetRequest, Operation, PutRequest, Reason,
    TxnRequest,
};
use proto::{MAX_READ_BYTES, OperationKind, ResultKind};

use super::*;
use crate::change::{ChangeKind, StoredChange};
use crate::engine::StateEngine;
use crate::memory::MemoryState;
use crate::partition::execution::{Proposal, WriteRequest};
use crate::partition::expiry::{Sweep, is_exact};
use crate::partition::operations::MAX_OPERATION_READ_BYTES;
use crate::partition::read::{Clocks, ReadResult, read_key, scan_page};
use crate::partition::sessions::SessionUsage;

const GROUP: PartitionId = PartitionId(4);
pub(in crate::partition) const ENVIRONMENT: OperationEnvironment = OperationEnvironment {
    default_ttl_ms: 0,
    max_value_bytes: 8 << 20,
    max_read_bytes: MAX_READ_BYTES,
    read_limit_shares: 0,
};

pub(in crate::partition) struct Fixture {
    engine: std::sync::Arc<dyn StateEngine>,
    partition: PartitionState,
    pub log: Vec<Bytes>,
}

fn descriptor() -> Descriptor {
    let bucket_count = BucketCount::new(4).unwrap();
    let buckets = BucketRange { first: Bucket(0), last: Bucket(3) };
    Descriptor::new(TableId(1), bucket_count, buckets)
}

pub(in crate::partition) fn fixture() -> Fixture {
    let engine = MemoryState::new();
    let partition = PartitionState::load(GROUP, descriptor(), &*engine).unwrap();
    Fixture { engine, partition, log: Vec::new() }
}

impl Fixture {
    /// Applies proposals at this time, and writes the changes.
    #[expect(clippy::needless_pass_by_value, reason = "tests build the list for this call")]
    pub(in crate::partition) fn entry(
        &mut self,
        clock_ms: u64,
        proposals: Vec<Proposal>,
    ) -> Vec<CommandResult> {
        self.partition.propose(&proposals, clock_ms, &*self.engine, &mut self.log).unwrap()
    }

    /// Applies the next entry of a leader, if there is one. It writes only what applying requires.
    pub(in crate::partition) fn follow(&mut self, leader: &Self) -> bool {
        let Some(entry) = leader.log.get(self.log.len()) else { return false };
        self.log.push(entry.clone());
        self.partition.apply_next(entry.clone(), &*self.engine).unwrap();
        true
    }

    /// Removes expired items. Returns their number.
    pub(in crate::partition) fn expire(&mut self, clock_ms: u64) -> u64 {
        let before = self.partition.progress.counter;
        self.entry(clock_ms, vec![self.partition.expiry(clock_ms, &*self.engine)]);
        self.partition.progress.counter - before
    }

    /// All written records.
    pub(in crate::partition) fn records(&self) -> Vec<(Vec<u8>, Vec<u8>)> {
        let mut all = Vec::new();
        let mut records = self.engine.iterate(&keys::all(), false).unwrap();
        while let Some((key, value)) = records.current() {
            all.push((key.to_vec(), value.to_vec()));
            records.advance().unwrap();
        }
        all
    }

    pub(in crate::partition) fn write(&mut self) {
        self.engine.write(self.partition.take_changes()).unwrap();
    }

    pub(in crate::partition) fn engine(&self) -> &dyn StateEngine {
        &*self.engine
    }

    pub(in crate::partition) fn partition(&self) -> &PartitionState {
        &self.partition
    }

    /// Runs an operation of the public API.
    pub(in crate::partition) fn run(
        &mut self,
        clock_ms: u64,
        request: impl Into<PartitionRequest>,
    ) -> ResultKind {
        self.respond(clock_ms, request).result().unwrap().clone()
    }

    /// Runs any request. Returns the response of its type, or its failure.
    pub(in crate::partition) fn call<O: TypedOperation>(
        &mut self,
        clock_ms: u64,
        request: O,
    ) -> Result<O::Response, Failure> {
        O::response(self.respond(clock_ms, request))
    }

    fn respond(&mut self, clock_ms: u64, request: impl Into<PartitionRequest>) -> PartitionResponse {
        match self.entry(clock_ms, vec![operation(request)]).pop() {
            Some(CommandResult::Operation(response)) => response,
            other => panic!("{other:?}"),
        }
    }

    pub(in crate::partition) fn value(&self, key: &[u8]) -> Option<Bytes> {
        let clock_ms = self.partition.progress.clock_ms;
        match read_key(&*self.engine, &self.partition.descriptor, key, clock_ms, clock_ms).unwrap() {
            ReadResult::Item(item) => Some(item.value),
            ReadResult::Absent => None,
            ReadResult::Expiring => panic!("the clocks are the same"),
        }
    }

    /// A page of a scan by the partition's clock.
    pub(in crate::partition) fn scan(&self, request: &ScanPageRequest) -> ScanPage {
        let clocks = Clocks::at(self.partition.progress.clock_ms);
        scan_page(&*self.engine, &self.partition.descriptor, request, clocks).unwrap()
    }

    /// Loads the state again from the database.
    pub(in crate::partition) fn reload(&mut self) {
        self.partition = PartitionState::load(GROUP, descriptor(), &*self.engine).unwrap();
    }
}

pub(in crate::partition) fn operation(request: impl Into<PartitionRequest>) -> Proposal {
    Proposal::operation(request)
}

pub(in crate::partition) fn with_retry(
    request: impl Into<PartitionRequest>,
    retry: Retry,
) -> PartitionRequest {
    PartitionRequest { retry: Some(retry), ..request.into() }
}

pub(in crate::partition) fn with_environment(
    request: impl Into<PartitionRequest>,
    environment: OperationEnvironment,
) -> PartitionRequest {
    PartitionRequest { environment: Some(environment), ..request.into() }
}

/// The current version in the failure of a condition.
pub(in crate::partition) fn unmet_version(failure: &Failure) -> u64 {
    assert_eq!(failure.reason(), Reason::ConditionNotMet, "{failure:?}");
    failure.current_version().unwrap()
}

fn put(key: &'static str, value: &'static str) -> PutRequest {
    PutRequest { key: key.into(), value: value.into(), ..PutRequest::default() }
}

fn when(is: Is) -> Condition {
    Condition { is: Some(is) }
}

/// The new version of the key `a`, or its current one if the condition does not hold.
fn put_if(it: &mut Fixture, is: Is, value: &'static str) -> Result<u64, u64> {
    let response = it.call(1, PutRequest { condition: Some(when(is)), ..put("a", value) });
    response.map(|put| put.version).map_err(|failure| unmet_version(&failure))
}

#[test]
fn conditions_are_checked_when_a_write_is_evaluated() {
    let mut it = fixture();
    assert_eq!(put_if(&mut it, Is::Exists(true), "0"), Err(0));
    assert_eq!(put_if(&mut it, Is::Exists(false), "1"), Ok(1));
    assert_eq!(put_if(&mut it, Is::Exists(false), "2"), Err(1));
    assert_eq!(put_if(&mut it, Is::Version(1), "3"), Ok(2));
    assert_eq!(put_if(&mut it, Is::Version(1), "4"), Err(2));
    assert_eq!(it.value(b"a").unwrap(), "3");
}

#[test]
fn a_condition_on_version_0_holds_only_for_an_absent_key() {
    let mut it = fixture();
    assert_eq!(put_if(&mut it, Is::Version(1), "0"), Err(0));
    assert_eq!(put_if(&mut it, Is::Version(0), "1"), Ok(1));
    assert_eq!(put_if(&mut it, Is::Version(0), "2"), Err(1));
    it.run(1, DeleteRequest { key: "a".into(), ..DeleteRequest::default() });
    assert_eq!(put_if(&mut it, Is::Version(0), "3"), Ok(3));
}

#[test]
fn a_retry_gets_the_same_failed_condition_although_it_holds_now() {
    for of_request_id in [false, true] {
        let mut it = fixture();
        let write = |attempt| {
            let retry =
                Retry { client: vec![9; 16].into(), sequence: 1, attempt, of_request_id, ..Retry::default() };
            with_retry(PutRequest { condition: Some(when(Is::Version(2))), ..put("a", "retried") }, retry)
        };
        it.run(1, put("a", "1"));
        let first = PutRequest::response(it.run(1, write(0))).unwrap_err();
        assert_eq!(unmet_version(&first), 1);
        assert_eq!(it.call(1, put("a", "2")).unwrap().version, 2);
        it.reload();
        assert_eq!(it.run(1, write(1)), first.into());
        assert_eq!(it.value(b"a").unwrap(), "2");
    }
}

#[test]
fn later_commands_of_an_entry_see_the_earlier_ones() {
    let mut it = fixture();
    let answers = it.entry(
        1,
        vec![
            operation(put("a", "1")),
            operation(GetRequest { key: "a".into(), ..GetRequest::default() }),
            operation(DeleteRequest { key: "a".into(), ..DeleteRequest::default() }),
            operation(PutRequest { condition: Some(when(Is::Exists(false))), ..put("a", "2") }),
        ],
    );
    let [_, CommandResult::Operation(got), _, CommandResult::Operation(second)] = &answers[..] else {
        panic!("{answers:?}")
    };
    assert_eq!(GetRequest::response(got.clone()).unwrap().item.unwrap().value, "1");
    // The delete was a change of its own.
    assert_eq!(PutRequest::response(second.clone()).unwrap().version, 3);
    assert_eq!(it.value(b"a").unwrap(), "2");
}

#[test]
fn an_atomic_batch_is_all_or_nothing() {
    let mut it = fixture();
    it.run(1, put("{t}a", "old"));
    let batch = |condition| {
        let parts =
            vec![put("{t}a", "new"), put("{t}b", "new"), PutRequest { condition, ..put("{t}c", "new") }];
        let operations = parts.into_iter().map(Operation::from).collect();
        OperationKind::Batch(BatchRequest { operations, atomic: true, ..BatchRequest::default() })
    };
    let ResultKind::Batch(stopped) = it.run(1, batch(Some(when(Is::Exists(true))))) else { panic!() };
    assert_eq!(stopped.last_failure().map(unmet_version), Some(0));
    assert_eq!((it.value(b"{t}a").unwrap(), it.value(b"{t}b")), ("old".into(), None));
    let ResultKind::Batch(done) = it.run(1, batch(Some(when(Is::Exists(false))))) else { panic!() };
    assert!(done.last_failure().is_none() && done.results.len() == 3);
    assert_eq!(it.value(b"{t}b").unwrap(), "new");
}

#[test]
fn a_transaction_applies_one_of_its_two_lists() {
    let mut it = fixture();
    it.run(1, put("{t}stock", "1"));
    let buy = OperationKind::Txn(TxnRequest {
        compares: vec![Compare { key: "{t}stock".into(), that: Some(That::ValueEquals("1".into())) }],
        then: vec![Operation::from(put("{t}stock", "0"))],
        otherwise: vec![Operation::from(GetRequest { key: "{t}stock".into(), ..GetRequest::default() })],
        ..TxnRequest::default()
    });
    let ResultKind::Txn(first) = it.run(1, buy.clone()) else { panic!() };
    assert_eq!(first.succeeded, Some(true));
    let ResultKind::Txn(second) = it.run(1, buy) else { panic!() };
    assert_eq!(second.succeeded, Some(false));
    let Some(ResultKind::Get(got)) = &second.results[0].result else { panic!() };
    assert_eq!(got.item.as_ref().unwrap().value, "0");
}

/// A client that reads and deletes in one transaction must not lose items that the response did not
/// include.
#[test]
fn a_transaction_that_cannot_return_all_its_reads_changes_nothing() {
    let mut it = fixture();
    let large = "v".repeat(MAX_OPERATION_READ_BYTES / 2 + 1);
    for key in ["{t}a", "{t}b"] {
        it.run(1, PutRequest { value: large.clone().into(), ..put(key, "") });
    }
    let get = |key: &'static str| OperationKind::Get(GetRequest { key: key.into(), ..GetRequest::default() });
    let delete = OperationKind::Delete(DeleteRequest { key: "{t}b".into(), ..DeleteRequest::default() });
    let then = [get("{t}a"), get("{t}b"), delete].map(Operation::from).to_vec();
    let txn = TxnRequest { then, ..TxnRequest::default() };
    let counter = it.partition.progress.counter;
    let ResultKind::Failure(failure) = it.run(1, txn) else { panic!() };
    assert_eq!(failure.reason(), Reason::OverLimit, "{failure:?}");
    assert!(it.value(b"{t}b").is_some());
    assert_eq!(it.partition.progress.counter, counter);
}

#[test]
fn a_write_to_a_key_of_another_partition_is_rejected() {
    let mut it = fixture();
    it.partition.descriptor.buckets = BucketRange { first: Bucket(0), last: Bucket(0) };
    let foreign = ["a", "b", "c", "d", "e"]
        .into_iter()
        .find(|key| it.partition.descriptor.bucket_of(key.as_bytes()).is_none());
    let ResultKind::Failure(failure) = it.run(1, put(foreign.unwrap(), "1")) else { panic!() };
    assert_eq!(failure.reason(), Reason::WrongEpoch);
    assert_eq!(it.partition.progress.counter, 0);
}

#[test]
fn a_sweep_never_searches_before_the_first_key_that_it_has_found_last() {
    let mut it = fixture();
    for key in ["a", "b", "c", "d", "e"] {
        it.run(1000, PutRequest { ttl_ms: 500, ..put(key, "1") });
    }
    let owned = it.partition.descriptor;
    let mut sweep = Sweep::new(0..=1500);
    let all = sweep.clone().next_keys(&*it.engine, &owned, usize::MAX).unwrap();
    assert_eq!(sweep.next_keys(&*it.engine, &owned, 3).unwrap(), all[..3]);
    // An entry can have room for only some of the keys.
    it.entry(1500, vec![WriteRequest::Expire(all[..2].to_vec()).into()]);
    assert_eq!(sweep.next_keys(&*it.engine, &owned, 2).unwrap(), all[2..4]);

    let bucket = owned.bucket_of(&all[0]).unwrap();
    let mut passed = Changes::default();
    passed.put(keys::expiry(owned.table, bucket, 1500, &all[0]), Bytes::new());
    it.engine.write(passed).unwrap();
    assert_eq!(sweep.count_until(2000, &*it.engine, &owned).unwrap(), 3);
    assert_eq!(sweep.next_keys(&*it.engine, &owned, usize::MAX).unwrap(), all[2..]);
}

#[test]
fn a_key_expires_at_its_deadline_by_the_clock_of_the_entries() {
    let mut it = fixture();
    it.run(1000, PutRequest { ttl_ms: 500, ..put("a", "1") });
    assert_eq!(it.partition.next_due_ms, 1500);
    it.entry(1499, vec![Proposal::TICK]);
    assert!(it.value(b"a").is_some());
    // The leader's clock may be ahead. Then the key must not be reported as absent yet.
    let found = read_key(&*it.engine, &it.partition.descriptor, b"a", 1499, 1500).unwrap();
    assert_eq!(found, ReadResult::Expiring);
    it.entry(1500, vec![Proposal::TICK]);
    assert!(it.value(b"a").is_none());
    // A clock that goes back has no effect.
    it.entry(1, vec![Proposal::TICK]);
    assert!(it.value(b"a").is_none());
    // An expired key is absent to conditions, and its removal is a change.
    assert_eq!(it.expire(1500), 1);
    assert_eq!(it.expire(1500), 0);
    assert_eq!(earliest_deadline(&*it.engine, &it.partition.descriptor, &(0..=u64::MAX)).unwrap(), u64::MAX);
}

#[test]
fn a_key_that_was_put_again_outlives_its_old_deadline() {
    let mut it = fixture();
    it.run(1000, PutRequest { ttl_ms: 500, ..put("a", "1") });
    let expiry = it.partition.expiry(2000, &*it.engine);
    it.run(1100, put("a", "2"));
    it.entry(2000, vec![expiry]);
    assert_eq!(it.value(b"a").unwrap(), "2");
}

#[test]
fn a_retried_write_is_applied_once_even_after_a_restart() {
    let mut it = fixture();
    let retry = Retry { client: vec![9; 16].into(), sequence: 1, ..Retry::default() };
    let write = |attempt| with_retry(put("a", "1"), Retry { attempt, ..retry.clone() });
    let first = it.run(1, write(0));
    it.run(1, put("a", "2"));
    it.reload();
    assert_eq!(it.run(1, write(1)), first);
    assert_eq!(it.value(b"a").unwrap(), "2");
}

#[test]
fn a_dropped_session_makes_the_outcome_of_a_retry_unknown() {
    let mut it = fixture();
    let write = |attempt| {
        let retry = Retry { client: vec![9; 16].into(), sequence: 1, attempt, ..Retry::default() };
        with_retry(put("a", "1"), retry)
    };
    it.run(1_000, write(0));
    assert_eq!(it.partition().sessions.lock().usage().count, 1);
    it.entry(1_000, vec![command::Command::TrimSessions(TrimSessions::default()).into()]);
    it.reload();
    assert_eq!(it.partition().sessions.lock().usage(), SessionUsage::default());
    let ResultKind::Failure(unknown) = it.run(1_000, write(1)) else { panic!("the write was repeated") };
    assert_eq!(unknown.reason(), Reason::OutcomeUnknown);
}

#[test]
fn a_write_with_the_sequence_number_of_another_one_is_rejected() {
    let mut it = fixture();
    let write = |value, fingerprint| {
        let retry = Retry { client: vec![9; 16].into(), sequence: 1, fingerprint, ..Retry::default() };
        with_retry(put("a", value), retry)
    };
    let first = it.run(1, write("1", 7));
    it.reload();
    let ResultKind::Failure(failure) = it.run(1, write("2", 8)) else { panic!() };
    assert_eq!(failure.reason(), Reason::SequenceReused, "{failure:?}");
    assert_eq!(it.value(b"a").unwrap(), "1");
    assert_eq!(it.run(1, write("1", 7)), first);
}

#[test]
fn a_reloaded_state_has_the_same_progress() {
    let mut it = fixture();
    it.run(70, PutRequest { ttl_ms: 500, ..put("a", "1") });
    let progress = it.partition.progress;
    let next_due_ms = it.partition.next_due_ms;
    it.reload();
    assert_eq!((it.partition.progress, it.partition.next_due_ms), (progress, next_due_ms));
}

#[test]
fn a_page_has_the_remaining_ttl_by_the_leaders_clock() {
    let mut it = fixture();
    it.run(1000, PutRequest { ttl_ms: 500, ..put("a", "1") });
    let request = ScanPageRequest { limit: 1, max_bytes: 1, ..ScanPageRequest::default() };
    // The partition's clock does not advance. After its deadline an item has 1 ms left, not 0.
    for (now_ms, left_ms) in [(1000, 500), (1300, 200), (1600, 1)] {
        let clocks = Clocks { partition_ms: 1000, leader_ms: now_ms };
        let page = scan_page(&*it.engine, &it.partition.descriptor, &request, clocks).unwrap();
        assert_eq!(page.items[0].ttl_ms, Some(left_ms));
    }
}

#[test]
fn a_page_of_only_keys_ends_after_few_large_values() {
    let mut it = fixture();
    for key in ["a", "b", "c", "d", "e"] {
        it.run(1, PutRequest { value: vec![1; 4 << 20].into(), ..put(key, "") });
    }
    let page =
        it.scan(&ScanPageRequest { limit: 100, max_bytes: 1 << 20, keys_only: true, ..Default::default() });
    assert_eq!((page.items.len(), page.more), (4, true));
}

#[test]
fn a_scan_merges_buckets_in_key_order_both_ways() {
    let mut it = fixture();
    for at in 0..50 {
        let key: &'static str = Box::leak(format!("k{at:02}").into_boxed_str());
        it.run(1, put(key, "v"));
    }
    let page = |start: &'static str, end: &'static str, reverse, limit| {
        let request = ScanPageRequest {
            start: start.into(),
            end: end.into(),
            reverse,
            limit,
            max_bytes: 1 << 20,
            ..ScanPageRequest::default()
        };
        let page = scan_page(&*it.engine, &it.partition.descriptor, &request, Clocks::at(1)).unwrap();
        let keys: Vec<_> =
            page.items.iter().map(|item| String::from_utf8(item.key.to_vec()).unwrap()).collect();
        (keys, page.more)
    };
    let numbers = |run: &mut dyn Iterator<Item = i32>| run.map(|at| format!("k{at:02}")).collect::<Vec<_>>();
    assert_eq!(page("", "", false, 100), (numbers(&mut (0..50)), false));
    assert_eq!(page("k10", "k20", false, 5), (numbers(&mut (10..15)), true));
    assert_eq!(page("k10", "k20", true, 5), (numbers(&mut (15..20).rev()), true));
    assert_eq!(page("k10", "k15", false, 5), (numbers(&mut (10..15)), false));
    assert_eq!(page("k20", "k10", false, 5), (vec![], false));
}

#[test]
fn an_unknown_command_stops_the_replica() {
    let mut it = fixture();
    let data = CommandBatch { clock_ms: 1, commands: vec![Command { command: None }] }.encode_to_vec().into();
    let refused = it.partition.apply_commands(LogPosition::new(1, 1), data, &*it.engine);
    assert!(matches!(refused, Err(ApplyError::UnknownCommand { .. })));
}

#[test]
fn the_state_does_not_depend_on_how_many_entries_are_applied_together() {
    let mut leader = fixture();
    for (key, at) in ["a", "b", "c", "a", "b", "d", "a", "e"].into_iter().zip(0..) {
        leader.run(10 + at, PutRequest { ttl_ms: 20 - 2 * at, ..put(key, "1") });
    }
    leader.run(20, put("b", "2"));
    assert_eq!(leader.expire(24), 2);
    leader.run(24, PutRequest { ttl_ms: 1_000, ..put("c", "2") });
    assert_eq!(leader.expire(600), 1);
    assert!(is_exact(leader.engine(), &descriptor()).unwrap());
    for together in [2, 5, 8, 100] {
        let mut it = fixture();
        while it.follow(&leader) {
            if it.log.len().is_multiple_of(together) {
                it.write();
            }
        }
        it.write();
        assert_eq!(it.records(), leader.records(), "{together} together");
    }
}

mod history;
