use internal::{Configure, OperationEnvironment, Retry, TypedOperation, command};
use proto::ResultKind;
use proto::v1::condition::Is;
use proto::v1::modify_request::Change;
use proto::v1::renew::Only;
use proto::v1::{
    Condition, CopyRequest, DeleteRequest, GetRequest, IndexSettings, ModifyRequest, Operation, PutRequest,
    Renew, Replace, TableSettings,
};

use super::*;
use crate::keys;
use crate::partition::state::tests::{ENVIRONMENT, Fixture, fixture, with_environment, with_retry};

const EXISTS: Option<Condition> = Some(Condition { is: Some(Is::Exists(true)) });
const ABSENT: Option<Condition> = Some(Condition { is: Some(Is::Exists(false)) });

fn put(key: &'static str, value: &'static str) -> PutRequest {
    PutRequest { key: key.into(), value: value.into(), ..PutRequest::default() }
}

fn modify(key: &'static str, change: Change) -> ModifyRequest {
    ModifyRequest { key: key.into(), change: Some(change), ..ModifyRequest::default() }
}

fn delete(key: &'static str, condition: Option<Condition>) -> Operation {
    DeleteRequest { key: key.into(), condition, ..DeleteRequest::default() }.into()
}

/// Two accounts, in a partition with history and a unique index.
fn bank() -> Fixture {
    let mut it = fixture();
    let index = IndexSettings {
        id: 1,
        name: "m".into(),
        path: "$.m".into(),
        unique: true,
        ..IndexSettings::default()
    };
    let settings =
        Some(TableSettings { version: 1, indexes: vec![index], ..TableSettings::default() }.into());
    it.entry(1, vec![command::Command::Configure(Configure { settings }).into()]);
    it.run(1, put("{b}a", "100"));
    it.run(1, put("{b}b", "12.50"));
    it
}

/// A debit, an indexed item, and this operation.
fn transfer(last: impl Into<Operation>) -> TxnRequest {
    let then =
        vec![modify("{b}a", Change::Add(-10)).into(), put("{b}new", r#"{"m":"x"}"#).into(), last.into()];
    TxnRequest { then, ..TxnRequest::default() }
}

/// The counter, and all stored items, index entries and changes.
fn contents(it: &Fixture) -> (u64, Vec<[Vec<u8>; 2]>) {
    let owned = it.partition().descriptor;
    let mut iterator = it.engine().iterate(&keys::data_of(owned.table, owned.buckets), false).unwrap();
    let mut records = Vec::new();
    while let Some((key, value)) = iterator.current() {
        records.push([key.to_vec(), value.to_vec()]);
        iterator.advance().unwrap();
    }
    (it.partition().progress.counter, records)
}

fn failure_of(result: ResultKind) -> Failure {
    let ResultKind::Failure(failure) = result else { panic!("{result:?}") };
    failure
}

#[test]
fn a_failed_operation_or_condition_changes_nothing_and_is_named() {
    let copy = |from: &'static str| CopyRequest {
        source: from.into(),
        destination: "{b}b".into(),
        ..CopyRequest::default()
    };
    let renew = Change::Renew(Renew { only: Only::IfTtl.into(), ..Renew::default() });
    let replace = Change::Replace(Replace::default());
    let cases: [(Operation, &str); 10] = [
        (modify("{b}b", Change::Add(10)).into(), "integer"),
        (put("{b}twin", r#"{"m":"x"}"#).into(), "unique"),
        (ModifyRequest { condition: EXISTS, ..modify("{b}gone", Change::Add(10)) }.into(), "condition"),
        (PutRequest { condition: ABSENT, ..put("{b}b", "1") }.into(), "condition"),
        (delete("{b}gone", EXISTS), "condition"),
        (ModifyRequest { condition: ABSENT, ..modify("{b}b", replace) }.into(), "condition"),
        (modify("{b}b", renew.clone()).into(), "condition"),
        (modify("{b}gone", renew).into(), "condition"),
        (copy("{b}a").into(), "condition"),
        (copy("{b}gone").into(), "source of the copy does not exist"),
    ];
    let mut it = bank();
    let before = contents(&it);
    for (operation, reason) in cases {
        let txn = transfer(operation);
        let failure = failure_of(it.run(1, txn.clone()));
        assert_eq!(failure.failed_operation(), Some("then[2]"));
        assert!(failure.message.contains("then[2]") && failure.message.contains(reason), "{failure:?}");

        let batch = BatchRequest { operations: txn.then, atomic: true, ..BatchRequest::default() };
        let ResultKind::Batch(batch) = it.run(1, batch) else { panic!() };
        assert_eq!(batch.results.len(), 3);
        assert_eq!(batch.last_failure().unwrap().clone().in_transaction("then[2]"), failure);
        assert_eq!(contents(&it), before, "{failure:?}");
    }
}

#[test]
fn a_failed_condition_has_no_version_that_was_rolled_back() {
    let mut it = bank();
    for (key, version) in [("{b}b", Some(2)), ("{b}a", None), ("{b}new", None)] {
        let txn = transfer(delete(key, ABSENT));
        let batch = BatchRequest { operations: txn.then.clone(), atomic: true, ..BatchRequest::default() };
        let batch = it.call(1, batch).unwrap();
        for failure in [&it.call(1, txn).unwrap_err(), batch.last_failure().unwrap()] {
            assert_eq!((failure.reason(), failure.current_version()), (Reason::ConditionNotMet, version));
        }
    }
}

#[test]
fn an_absent_key_has_version_0_in_a_compare() {
    let mut it = bank();
    for (that, if_absent, if_version_1) in [
        (That::Exists(false), true, false),
        (That::Exists(true), false, true),
        (That::VersionEquals(0), true, false),
        (That::VersionEquals(1), false, true),
        (That::VersionBelow(0), false, false),
        (That::VersionBelow(1), true, false),
        (That::VersionBelow(2), true, true),
    ] {
        for (key, holds) in [("{b}gone", if_absent), ("{b}a", if_version_1)] {
            let compares = vec![Compare { key: key.into(), that: Some(that.clone()) }];
            let response = it.call(1, TxnRequest { compares, ..TxnRequest::default() }).unwrap();
            assert_eq!(response.succeeded, Some(holds), "{key}: {that:?}");
        }
    }
}

#[test]
fn reads_beyond_max_read_bytes_roll_back_but_a_single_larger_item_passes() {
    let mut it = bank();
    let before = contents(&it);
    let reading = |keys: &[&'static str], max_read_bytes| {
        let mut txn = transfer(delete("{b}gone", None));
        txn.then
            .extend(keys.iter().map(|key| GetRequest { key: (*key).into(), ..GetRequest::default() }.into()));
        with_environment(txn, OperationEnvironment { max_read_bytes, ..ENVIRONMENT })
    };
    // The key and the value have 9 bytes.
    let failure = failure_of(it.run(1, reading(&["{b}b", "{b}b"], 17)));
    assert_eq!((failure.reason(), failure.failed_operation()), (Reason::OverLimit, Some("then[4]")));
    assert_eq!(contents(&it), before);

    for request in [reading(&["{b}b", "{b}b"], 18), reading(&["{b}b"], 1)] {
        let read = TxnRequest::response(it.run(1, request)).unwrap().results.pop().unwrap();
        assert_eq!(GetRequest::response(read).unwrap().item.unwrap().value, "12.50");
    }
    assert_eq!(it.value(b"{b}a").unwrap(), "80");
}

#[test]
fn a_failure_in_a_nested_transaction_rolls_back_the_outer_one() {
    let mut it = bank();
    let before = contents(&it);
    let inner = TxnRequest {
        compares: vec![Compare { key: "{b}a".into(), that: Some(That::Exists(false)) }],
        otherwise: vec![delete("{b}gone", EXISTS)],
        ..TxnRequest::default()
    };
    assert_eq!(failure_of(it.run(1, transfer(inner))).failed_operation(), Some("then[2].otherwise[0]"));
    assert_eq!(contents(&it), before);
}

fn if_matches(key: &'static str, filter: &str) -> TxnRequest {
    let compares = vec![Compare { key: key.into(), that: Some(That::Matches(filter.to_owned())) }];
    TxnRequest { compares, ..TxnRequest::default() }
}

#[test]
fn a_filter_compares_numbers_exactly() {
    let mut it = bank();
    it.run(1, put("{b}c", r#"{"balance":9007199254740993}"#));
    it.run(1, put("{b}text", "ten"));
    for (key, filter, holds) in [
        ("{b}a", "$ >= 100", true),
        ("{b}a", "$ > 100", false),
        ("{b}a", "$ > 99", true),
        ("{b}b", "$ == 12.5", true),
        ("{b}c", "$.balance > 9007199254740992", true),
        ("{b}c", "$.other < 1", false),
        ("{b}text", "$ != 1", false),
        ("{b}gone", "not ($ > 1)", false),
    ] {
        let expected = TxnResponse { succeeded: Some(holds), results: Vec::new() };
        assert_eq!(it.run(1, if_matches(key, filter)), expected.into(), "{key}: {filter}");
    }
}

#[test]
fn the_work_of_filters_is_limited() {
    let mut it = bank();
    it.run(1, PutRequest { value: "1".repeat(1 << 20).into(), ..put("{b}large", "") });
    let failure = failure_of(it.run(1, if_matches("{b}large", &["$ < 1"; 16].join(" or "))));
    assert_eq!(failure.failed_operation(), Some("compares[0]"));
    assert_eq!(failure.reason(), Reason::OverLimit, "{failure:?}");
}

#[test]
fn deleting_a_missing_key_is_no_failure() {
    for condition in [None, ABSENT] {
        let mut it = bank();
        it.run(1, transfer(delete("{b}gone", condition)));
        assert_eq!(it.value(b"{b}a").unwrap(), "90");
    }
}

#[test]
fn a_retry_gets_the_same_failure_although_it_could_succeed_now() {
    let mut it = bank();
    let attempt = |attempt| {
        let retry = Retry { client: vec![7; 16].into(), sequence: 1, attempt, ..Retry::default() };
        with_retry(transfer(modify("{b}b", Change::Add(10))), retry)
    };
    let first = failure_of(it.run(1, attempt(0)));
    it.run(1, put("{b}b", "12"));
    it.reload();
    assert_eq!(failure_of(it.run(2, attempt(1))), first);
    assert_eq!(it.value(b"{b}a").unwrap(), "100");
}
