use std::collections::BTreeSet;

use proto::v1::condition::Is;
use proto::v1::lifetime::Lasts;
use proto::v1::{
    BatchRequest, ContentKind, CopyRequest, DeleteRequest, ExistsRequest, GetRequest, Lifetime,
    ModifyRequest, Overwrite, PutRequest, Renew, Replace, Take, TxnRequest,
};

use super::*;
use crate::touch;

fn put(key: &'static str, value: &'static str) -> PutRequest {
    PutRequest { key: key.into(), value: value.into(), ..PutRequest::default() }
}

fn get(key: &'static str) -> GetRequest {
    GetRequest { key: key.into(), ..GetRequest::default() }
}

fn then(operation: impl Into<Operation>) -> TxnRequest {
    TxnRequest { then: vec![operation.into()], ..TxnRequest::default() }
}

/// Writes that differ from each other.
fn writes() -> Vec<OperationKind> {
    let lifetime = Some(Lifetime { lasts: Some(Lasts::TtlMs(1)) });
    let modify = |change| ModifyRequest { key: "k".into(), change: Some(change), ..ModifyRequest::default() };
    let delete = || DeleteRequest { key: "k".into(), ..DeleteRequest::default() };
    let copy = || CopyRequest { source: "k".into(), destination: "l".into(), ..CopyRequest::default() };
    let batch =
        |atomic| BatchRequest { operations: vec![put("k", "v").into()], atomic, ..BatchRequest::default() };
    let mut all: Vec<OperationKind> = vec![
        put("k", "v").into(),
        put("kv", "").into(),
        put("", "kv").into(),
        PutRequest { ttl_ms: 1, ..put("k", "v") }.into(),
        PutRequest { expires_at_ms: 1, ..put("k", "v") }.into(),
        PutRequest { content: ContentKind::Text.into(), ..put("k", "v") }.into(),
        delete().into(),
        ModifyRequest { return_before: true, ..modify(Change::Add(1)) }.into(),
        copy().into(),
        CopyRequest { replace: true, ..copy() }.into(),
        CopyRequest { remove_source: true, ..copy() }.into(),
        then(get("k")).into(),
        then(get("l")).into(),
        then(GetRequest { paths: vec!["$.a".to_owned()], ..get("k") }).into(),
        then(ExistsRequest { key: "k".into(), ..ExistsRequest::default() }).into(),
        then(put("k", "v")).into(),
        TxnRequest { otherwise: vec![put("k", "v").into()], ..TxnRequest::default() }.into(),
        batch(true).into(),
        batch(false).into(),
    ];
    for is in [Is::Exists(false), Is::Exists(true), Is::Version(1), Is::Version(2)] {
        let condition = Some(is.into());
        all.push(PutRequest { condition, ..put("k", "v") }.into());
        all.push(DeleteRequest { condition, ..delete() }.into());
        all.push(ModifyRequest { condition, ..modify(Change::Add(1)) }.into());
    }
    let changes = [
        Change::Replace(Replace { value: "1".into(), ..Replace::default() }),
        Change::Replace(Replace { value: "1".into(), lifetime, ..Replace::default() }),
        Change::Take(Take {}),
        Change::Renew(Renew::default()),
        Change::Renew(Renew { lifetime, ..Renew::default() }),
        Change::Add(1),
        Change::Add(-1),
        Change::AddDecimal("1".into()),
        Change::Append("1".into()),
        Change::Overwrite(Overwrite { offset: 0, value: "1".into() }),
        Change::Overwrite(Overwrite { offset: 1, value: "1".into() }),
        Change::MergePatch("1".into()),
        Change::JsonPatch("1".into()),
    ];
    all.extend(changes.map(|change| modify(change).into()));
    let compares = [
        That::Exists(false),
        That::Exists(true),
        That::VersionEquals(1),
        That::VersionBelow(1),
        That::ValueEquals("1".into()),
        That::Matches("1".into()),
    ];
    let put_if = |that| TxnRequest {
        compares: vec![Compare { key: "k".into(), that: Some(that) }],
        ..then(put("k", "v"))
    };
    all.extend(compares.map(|that| put_if(that).into()));
    all
}

fn fingerprint(write: OperationKind) -> u32 {
    Fingerprint::of_request(&write.into())
}

fn identified(write: impl Into<PartitionRequest>) -> Result<Retry, String> {
    let mut request = write.into();
    identify(&mut request, &Caller::Anonymous).map_err(|failure| failure.message)?;
    Ok(request.retry.unwrap())
}

fn sequence() -> Sequence {
    Sequence { client_id: vec![7; 16].into(), number: 3, ..Sequence::default() }
}

#[test]
fn each_write_has_its_own_fingerprint_with_any_settings() {
    let mut seen = BTreeSet::new();
    for write in writes() {
        let mut touching = write.clone();
        touch::fill_in(&mut touching, 500);
        assert_eq!(fingerprint(touching), fingerprint(write.clone()), "{write:?}");
        assert!(
            seen.insert(fingerprint(write.clone())),
            "another write has the same fingerprint as {write:?}"
        );
    }
}

/// All releases must compute the same fingerprints.
#[test]
fn fingerprints_never_change() {
    let all: Vec<u8> = writes().into_iter().map(fingerprint).flat_map(u32::to_le_bytes).collect();
    assert_eq!(crc32c::crc32c(&all), 596_923_107);
}

#[test]
fn the_request_id_selects_the_record_and_the_write_the_fingerprint() {
    let write = |id: &str, value| identified(PutRequest { request_id: id.to_owned(), ..put("k", value) });
    let first = write("a", "1").unwrap();
    assert_eq!(write("a", "1"), Ok(first.clone()));
    assert_ne!(write("b", "1").unwrap().client, first.client);
    let other = write("a", "2").unwrap();
    assert!(other.client == first.client && other.fingerprint != first.fingerprint);
    for invalid in ["a b".to_owned(), "é".to_owned(), "a".repeat(256)] {
        assert!(write(&invalid, "1").is_err_and(|message| message.contains("`request_id`")));
    }
}

#[test]
fn a_write_has_one_valid_identity() {
    let both = PutRequest { request_id: "a".to_owned(), sequence: Some(sequence()), ..put("k", "v") };
    assert!(identified(both).is_err());
    assert!(identified(PutRequest { sequence: Some(Sequence::default()), ..put("k", "v") }).is_err());
}

#[test]
fn only_a_retried_write_is_older_after_it_has_waited() {
    for (attempt, age_ms) in [(0, 100), (1, 3_100)] {
        let retry = Some(Retry { attempt, age_ms: 100, ..Retry::default() });
        let write = PartitionRequest { retry, ..put("k", "v").into() };
        assert_eq!(with_waiting_time(&write, Duration::from_secs(3)).retry.unwrap().age_ms, age_ms);
    }
}

#[test]
fn an_operation_of_a_sequenced_batch_keeps_its_fingerprint_if_others_are_replaced() {
    let last = OperationKind::from(put("l", "v"));
    let position = |first: Operation, last: &OperationKind| {
        let operations = vec![first, last.clone().into()];
        let batch = BatchRequest { operations, sequence: Some(sequence()), ..BatchRequest::default() };
        position_in_batch(&identified(batch).unwrap(), 1, last)
    };
    assert_eq!(position(put("k", "v").into(), &last), position(get("k").into(), &last));
    assert_ne!(position(get("k").into(), &last), position(get("k").into(), &put("l", "w").into()));
}
