use internal::{ClearRequest, OperationEnvironment, TypedOperation};
use proto::v1::lifetime::NoExpiry;
use proto::v1::{BatchRequest, GetRequest, Operation, Overwrite, PutRequest, Take, TxnRequest};
use proto::{OperationKind, ResultKind};

use super::*;
use crate::partition::state::tests::{
    ENVIRONMENT, Fixture, fixture, operation, unmet_version, with_environment,
};

const SMALL_VALUES: OperationEnvironment = OperationEnvironment { max_value_bytes: 100, ..ENVIRONMENT };

fn modify(key: &'static str, change: Change) -> ModifyRequest {
    ModifyRequest { key: key.into(), change: Some(change), ..ModifyRequest::default() }
}

fn changed(it: &mut Fixture, clock_ms: u64, request: ModifyRequest) -> ModifyResponse {
    ModifyRequest::response(it.run(clock_ms, with_environment(request, SMALL_VALUES))).unwrap()
}

fn refused(it: &mut Fixture, request: ModifyRequest) -> Reason {
    ModifyRequest::response(it.run(1, with_environment(request, SMALL_VALUES))).unwrap_err().reason()
}

fn put(it: &mut Fixture, key: &'static str, value: &'static str, ttl_ms: u64) {
    let put = PutRequest { key: key.into(), value: value.into(), ttl_ms, ..PutRequest::default() };
    it.run(1, put);
}

fn lasting(lasts: Lasts) -> Lifetime {
    Lifetime { lasts: Some(lasts) }
}

fn renewed(key: &'static str, lasts: Lasts, only: Only) -> ModifyRequest {
    modify(
        key,
        Change::Renew(Renew { lifetime: Some(lasting(lasts)), only: only.into(), keep_version: false }),
    )
}

#[test]
fn sums_are_computed_when_they_are_applied() {
    let mut it = fixture();
    assert_eq!(changed(&mut it, 1, modify("n", Change::Add(5))).number, 5);
    assert_eq!(changed(&mut it, 1, modify("n", Change::Add(-7))).number, -2);
    assert_eq!(it.value(b"n").unwrap(), "-2");
    put(&mut it, "n", "9223372036854775807", 0);
    assert_eq!(refused(&mut it, modify("n", Change::Add(1))), Reason::Overflow);
    for bad in ["", " 1", "1 ", "01", "+1", "1.0", "-0", "x"] {
        put(&mut it, "n", bad, 0);
        assert_eq!(refused(&mut it, modify("n", Change::Add(1))), Reason::NotAnInteger, "{bad:?}");
        assert_eq!(it.value(b"n").unwrap(), bad, "a failed change has no effect");
    }
    put(&mut it, "n", "10.50", 0);
    let sum = changed(&mut it, 1, modify("n", Change::AddDecimal("0.1".to_owned())));
    assert_eq!(sum.decimal, "10.6");
}

#[test]
fn values_grow_up_to_their_limit() {
    let mut it = fixture();
    assert_eq!(changed(&mut it, 1, modify("v", Change::Append("ab".into()))).size, 2);
    assert_eq!(changed(&mut it, 1, modify("v", Change::Append("cd".into()))).size, 4);
    let over = |offset, value: &'static str| Change::Overwrite(Overwrite { offset, value: value.into() });
    assert_eq!(changed(&mut it, 1, modify("v", over(6, "x"))).size, 7);
    assert_eq!(it.value(b"v").unwrap(), "abcd\0\0x");
    assert_eq!(refused(&mut it, modify("v", over(100, "x"))), Reason::ResultTooLarge);
    assert_eq!(refused(&mut it, modify("v", over(u64::MAX, "x"))), Reason::ResultTooLarge);
    assert_eq!(refused(&mut it, modify("v", Change::Append(vec![b'x'; 94].into()))), Reason::ResultTooLarge);
    let nothing = changed(&mut it, 1, modify("absent", over(3, "")));
    assert!(nothing.version == 0 && it.value(b"absent").is_none());
}

#[test]
fn the_previous_item_is_returned() {
    let mut it = fixture();
    put(&mut it, "k", "old", 0);
    let replace = Replace { value: "new".into(), ..Replace::default() };
    let request = ModifyRequest { return_before: true, ..modify("k", Change::Replace(replace)) };
    assert_eq!(changed(&mut it, 1, request).before.unwrap().value, "old");
    let take = modify("k", Change::Take(Take {}));
    assert_eq!(changed(&mut it, 1, take.clone()).before.unwrap().value, "new");
    assert!(it.value(b"k").is_none());
    assert_eq!(changed(&mut it, 1, take), ModifyResponse::default());
}

#[test]
fn a_ttl_can_be_changed_under_conditions() {
    let mut it = fixture();
    put(&mut it, "k", "v", 0);
    let mut applied = |lasts, only| {
        let response = it.call(1, renewed("k", lasts, only));
        response.inspect_err(|failure| assert_ne!(unmet_version(failure), 0)).is_ok()
    };
    assert!(!applied(Lasts::TtlMs(50), Only::IfTtl));
    assert!(!applied(Lasts::TtlMs(50), Only::IfLater), "an item without a TTL lasts longest");
    assert!(!applied(Lasts::TtlMs(50), Only::IfTtlAndEarlier));
    assert!(applied(Lasts::TtlMs(50), Only::IfEarlier));
    assert!(!applied(Lasts::TtlMs(60), Only::IfNoTtl));
    assert!(!applied(Lasts::TtlMs(60), Only::IfEarlier));
    assert!(applied(Lasts::TtlMs(60), Only::IfLater));
    assert!(applied(Lasts::ExpiresAtMs(40), Only::IfTtlAndEarlier));
    assert!(applied(Lasts::NoExpiry(NoExpiry {}), Only::IfTtl));
    assert!(applied(Lasts::ExpiresAtMs(1), Only::Unspecified), "a time in the past");
    assert!(it.value(b"k").is_none());
    // A changed value keeps the deadline of its item. A replaced one does not.
    put(&mut it, "k", "1", 50);
    changed(&mut it, 2, modify("k", Change::Add(1)));
    assert!(it.value(b"k").is_some());
    changed(&mut it, 51, modify("other", Change::Add(1)));
    assert!(it.value(b"k").is_none());
    let environment = OperationEnvironment { default_ttl_ms: 10, ..ENVIRONMENT };
    it.run(60, with_environment(modify("made", Change::Add(1)), environment));
    assert!(it.value(b"made").is_some());
    changed(&mut it, 70, modify("other", Change::Add(1)));
    assert!(it.value(b"made").is_none(), "a new item gets the table's default TTL");
}

#[test]
fn copies_keep_the_value_and_its_deadline() {
    let mut it = fixture();
    let copied = |it: &mut Fixture, from: &'static str, to: &'static str, replace, remove_source| {
        let source = from.into();
        let destination = to.into();
        let copy = CopyRequest { source, destination, replace, remove_source, ..CopyRequest::default() };
        it.call(1, copy).map(drop).map_err(|failure| failure.reason())
    };
    assert_eq!(copied(&mut it, "{t}a", "{t}b", true, false), Err(Reason::NoSuchKey));
    put(&mut it, "{t}a", "v", 50);
    assert_eq!(copied(&mut it, "{t}a", "{t}b", false, false), Ok(()));
    assert_eq!(copied(&mut it, "{t}a", "{t}b", false, false), Err(Reason::ConditionNotMet));
    assert_eq!(copied(&mut it, "{t}a", "{t}b", true, true), Ok(()));
    assert!(it.value(b"{t}a").is_none() && it.value(b"{t}b").unwrap() == "v");
    assert_eq!(copied(&mut it, "{t}b", "{t}b", true, true), Ok(()), "renamed to itself");
    changed(&mut it, 51, modify("n", Change::Add(1)));
    assert!(it.value(b"{t}b").is_none());
}

#[test]
fn a_clear_deletes_what_was_written_before_it_in_its_buckets() {
    let mut it = fixture();
    put(&mut it, "a", "1", 0);
    put(&mut it, "b", "2", 1000);
    let all = vec![
        operation(PutRequest { key: "c".into(), value: "3".into(), ..PutRequest::default() }),
        operation(ClearRequest { first_bucket: 0, last_bucket: 3, ..ClearRequest::default() }),
        operation(GetRequest { key: "a".into(), ..GetRequest::default() }),
        operation(PutRequest { key: "d".into(), value: "4".into(), ..PutRequest::default() }),
    ];
    let answers = it.entry(2, all);
    let got = format!("{:?}", answers[2]);
    assert!(got.contains("item: None"), "{got}");
    for (key, wanted) in [("a", None), ("b", None), ("c", None), ("d", Some("4"))] {
        assert_eq!(it.value(key.as_bytes()).as_deref(), wanted.map(str::as_bytes), "{key}");
    }
    let beyond = ClearRequest { first_bucket: 4, last_bucket: 4, ..ClearRequest::default() };
    assert!(matches!(it.run(3, beyond), ResultKind::Failure(_)), "buckets of other partitions");
}

#[test]
fn operations_of_a_batch_that_is_not_atomic_succeed_or_fail_alone() {
    let mut it = fixture();
    put(&mut it, "x", "not a number", 0);
    let kinds = [
        OperationKind::Modify(modify("n", Change::Add(1))),
        OperationKind::Modify(modify("x", Change::Add(1))),
        OperationKind::Modify(modify("n", Change::Add(1))),
        OperationKind::Get(GetRequest { key: "n".into(), ..GetRequest::default() }),
    ];
    let operations = kinds.into_iter().map(Operation::from).collect();
    let batch = OperationKind::Batch(BatchRequest { operations, ..BatchRequest::default() });
    let ResultKind::Batch(batch) = it.run(1, batch) else { panic!("no batch") };
    let shown: Vec<_> = batch.results.into_iter().map(|result| result.result.unwrap()).collect();
    assert!(matches!(&shown[0], ResultKind::Modify(one) if one.number == 1));
    assert!(matches!(&shown[1], ResultKind::Failure(_)));
    assert!(matches!(&shown[2], ResultKind::Modify(two) if two.number == 2));
    assert!(matches!(&shown[3], ResultKind::Get(got) if got.item.as_ref().unwrap().value == "2"));
}

#[test]
fn a_transaction_can_contain_transactions_with_their_own_conditions() {
    let mut it = fixture();
    let inner = |key: &'static str| {
        let put = PutRequest { key: key.into(), value: "v".into(), ..PutRequest::default() };
        let absent =
            proto::v1::Compare { key: key.into(), that: Some(proto::v1::compare::That::Exists(false)) };
        let then = vec![Operation::from(put)];
        Operation::from(TxnRequest { compares: vec![absent], then, ..TxnRequest::default() })
    };
    let txn = TxnRequest { then: vec![inner("{t}a"), inner("{t}a")], ..TxnRequest::default() };
    let ResultKind::Txn(txn) = it.run(1, txn) else { panic!("no transaction") };
    let succeeded: Vec<_> = txn
        .results
        .into_iter()
        .map(|result| matches!(result.result, Some(ResultKind::Txn(inner)) if inner.succeeded.unwrap()))
        .collect();
    assert_eq!(succeeded, [true, false]);
}
