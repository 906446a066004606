use internal::{Configure, OperationEnvironment, ScanPageRequest, command};
use proto::v1::condition::Is;
use proto::v1::lifetime::{Lasts, NoExpiry};
use proto::v1::value_settings::Constraint;
use proto::v1::{
    BatchRequest, ContentKind, CopyRequest, GetRequest, Lifetime, ModifyRequest, ModifyResponse, Operation,
    PutRequest, Reason, Renew, Replace, Result as OperationResult, TableSettings, TxnRequest, ValueSettings,
};
use proto::{OperationKind, ResultKind};

use super::*;
use crate::partition::state::tests::{ENVIRONMENT, Fixture, fixture, unmet_version, with_environment};

fn merge(key: &'static str, patch: &'static str) -> ModifyRequest {
    let change = Some(Change::MergePatch(patch.into()));
    ModifyRequest { key: key.into(), change, ..ModifyRequest::default() }
}

fn patch(key: &'static str, patch: &'static str) -> ModifyRequest {
    ModifyRequest { change: Some(Change::JsonPatch(patch.into())), ..merge(key, "") }
}

fn done(it: &mut Fixture, request: ModifyRequest) -> ModifyResponse {
    it.call(1, request).unwrap()
}

fn why(outcome: ResultKind) -> (Reason, String) {
    match outcome {
        ResultKind::Failure(failure) => (failure.reason(), failure.message),
        other => panic!("{other:?}"),
    }
}

fn put(key: &'static str, value: &'static str) -> OperationKind {
    OperationKind::Put(PutRequest { key: key.into(), value: value.into(), ..PutRequest::default() })
}

fn get(it: &mut Fixture, clock_ms: u64, get: GetRequest) -> Option<proto::v1::Item> {
    let operations = vec![Operation::from(get)];
    let batch = BatchRequest { operations, atomic: true, ..BatchRequest::default() };
    match it.run(clock_ms, batch) {
        ResultKind::Batch(batch) => match batch.results.into_iter().next() {
            Some(OperationResult { result: Some(ResultKind::Get(got)) }) => got.item,
            other => panic!("{other:?}"),
        },
        other => panic!("{other:?}"),
    }
}

fn configure(it: &mut Fixture, version: u64, values: ValueSettings) {
    let settings = TableSettings { version, values: Some(values), ..TableSettings::default() };
    it.entry(1, vec![command::Command::Configure(Configure { settings: Some(settings.into()) }).into()]);
}

fn json_only(schema: &'static str) -> ValueSettings {
    ValueSettings { constraint: Constraint::JsonOnly.into(), schema: schema.into() }
}

#[test]
fn patches_are_evaluated_when_they_are_applied() {
    let mut it = fixture();
    it.run(1, put("k", r#"{ "a" : 1.10, "n": 1 }"#));
    let merged = done(&mut it, merge("k", r#"{"n":null,"b":[1]}"#));
    assert_eq!(merged.version, 2);
    assert_eq!(it.value(b"k").unwrap(), r#"{"a":1.10,"b":[1]}"#);
    done(
        &mut it,
        patch("k", r#"[{"op":"test","path":"/b/0","value":1},{"op":"add","path":"/b/-","value":2}]"#),
    );
    assert_eq!(it.value(b"k").unwrap(), r#"{"a":1.10,"b":[1,2]}"#);
    let item = get(&mut it, 1, GetRequest { key: "k".into(), ..GetRequest::default() }).unwrap();
    assert_eq!(item.content(), ContentKind::Json);
    // For a merge patch, a missing item counts as an empty object.
    assert_eq!(done(&mut it, merge("new", r#"{"a":{"b":null}}"#)).size, 8);
    assert_eq!(it.value(b"new").unwrap(), r#"{"a":{}}"#);
}

#[test]
fn a_patch_that_fails_changes_nothing() {
    let mut it = fixture();
    it.run(1, put("text", "hello"));
    it.run(1, put("k", r#"{"a":1}"#));
    let test = r#"[{"op":"add","path":"/b","value":2},{"op":"test","path":"/a","value":2}]"#;
    let path = r#"[{"op":"add","path":"/b","value":2},{"op":"remove","path":"/c"}]"#;
    for (request, expected) in [
        (merge("text", "{}"), Reason::NotJson),
        (patch("text", "[]"), Reason::NotJson),
        (patch("absent", "[]"), Reason::NoSuchKey),
        (patch("k", test), Reason::PatchTestFailed),
        (patch("k", path), Reason::NoSuchPath),
    ] {
        let (found, message) = why(it.run(1, request));
        assert_eq!(found, expected, "{message}");
    }
    let small = OperationEnvironment { max_value_bytes: 8, ..ENVIRONMENT };
    assert_eq!(why(it.run(1, with_environment(merge("k", r#"{"b":1}"#), small))).0, Reason::ResultTooLarge);
    assert_eq!(it.value(b"k").unwrap(), r#"{"a":1}"#);
    assert_eq!(it.value(b"text").unwrap(), "hello");
    assert!(it.value(b"absent").is_none());
    assert_eq!(done(&mut it, merge("k", "{}")).version, 3, "failed patches take no version");
    // Invalid patches are rejected before they are proposed. One that is in the log anyway does no
    // harm.
    for request in [merge("k", "{"), patch("k", "{}")] {
        assert!(Patch::parse(request.change.as_ref().unwrap()).is_err());
        assert!(matches!(it.run(1, request), ResultKind::Failure(_)));
    }
}

#[test]
fn a_patch_can_have_a_condition() {
    let mut it = fixture();
    it.run(1, put("k", "{}"));
    let mut when = |is: Is, request| {
        let response = it.call(1, ModifyRequest { condition: Some(is.into()), ..request });
        response.map(|done| done.version).map_err(|failure| unmet_version(&failure))
    };
    assert_eq!(when(Is::Version(7), merge("k", r#"{"a":1}"#)), Err(1));
    assert_eq!(when(Is::Version(1), merge("k", r#"{"a":1}"#)), Ok(2));
    assert_eq!(when(Is::Exists(false), merge("k", r#"{"a":2}"#)), Err(2));
    assert_eq!(when(Is::Exists(true), merge("new", "{}")), Err(0));
    assert_eq!(it.value(b"k").unwrap(), r#"{"a":1}"#);
    assert!(it.value(b"new").is_none());
}

#[test]
fn a_patch_keeps_the_deadline_of_an_item() {
    let mut it = fixture();
    let put = PutRequest { key: "k".into(), value: "{}".into(), ttl_ms: 100, ..PutRequest::default() };
    it.run(1, put);
    done(&mut it, merge("k", r#"{"a":1}"#));
    let item = get(&mut it, 1, GetRequest { key: "k".into(), ..GetRequest::default() }).unwrap();
    assert_eq!(item.expires_at_ms, Some(101));
    it.run(
        1,
        with_environment(merge("new", "{}"), OperationEnvironment { default_ttl_ms: 50, ..ENVIRONMENT }),
    );
    let item = get(&mut it, 1, GetRequest { key: "new".into(), ..GetRequest::default() }).unwrap();
    assert_eq!(item.expires_at_ms, Some(51));
}

#[test]
fn a_table_rejects_values_that_violate_its_constraint() {
    let mut it = fixture();
    it.run(1, put("old", "text"));
    configure(&mut it, 1, json_only(r#"{"type":"object","required":["name"]}"#));
    let replace = Replace { value: "{}".into(), ..Replace::default() };
    let changes = [
        put("k", "text"),
        put("k", "{}"),
        put("k", "[]"),
        OperationKind::Modify(ModifyRequest { change: Some(Change::Replace(replace)), ..merge("k", "") }),
        OperationKind::Modify(ModifyRequest { change: Some(Change::Append("x".into())), ..merge("k", "") }),
        OperationKind::Modify(ModifyRequest { change: Some(Change::Add(1)), ..merge("k", "") }),
        OperationKind::Modify(merge("k", r#"{"a":1}"#)),
    ];
    for change in changes {
        let (found, message) = why(it.run(1, change));
        assert_eq!(found, Reason::ViolatesConstraint, "{message}");
    }
    let (_, message) = why(it.run(1, put("k", r#"{"nam":"Ann"}"#)));
    assert!(message.contains("\"name\" is a required property"), "{message}");
    assert!(it.value(b"k").is_none());
    done(&mut it, merge("k", r#"{"name":"Ann"}"#));
    // Existing items stay. They can be read, renewed, renamed and deleted.
    assert_eq!(it.value(b"old").unwrap(), "text");
    let forever = Some(Lifetime { lasts: Some(Lasts::NoExpiry(NoExpiry {})) });
    let renew = Change::Renew(Renew { lifetime: forever, ..Renew::default() });
    done(&mut it, ModifyRequest { change: Some(renew), ..merge("old", "") });
    let copy = CopyRequest { source: "old".into(), destination: "{old}2".into(), ..CopyRequest::default() };
    it.call(1, copy).unwrap();
    it.reload();
    assert_eq!(
        why(it.run(1, put("k", "{}"))).0,
        Reason::ViolatesConstraint,
        "the constraint survives a restart"
    );
    configure(&mut it, 2, ValueSettings::default());
    it.run(1, put("k", "text"));
    assert_eq!(it.value(b"k").unwrap(), "text");
}

#[test]
fn a_batch_or_transaction_with_an_invalid_value_is_rejected_as_a_whole() {
    let mut it = fixture();
    configure(&mut it, 1, json_only(""));
    let operations = |kinds: Vec<OperationKind>| kinds.into_iter().map(Operation::from).collect::<Vec<_>>();
    let both = || operations(vec![put("{t}a", "1"), put("{t}b", "text")]);
    let batch = BatchRequest { operations: both(), atomic: true, ..BatchRequest::default() };
    assert_eq!(it.call(1, batch).unwrap().last_failure().unwrap().reason(), Reason::ViolatesConstraint);
    let txn = TxnRequest { then: both(), ..TxnRequest::default() };
    assert_eq!(why(it.run(1, txn.clone())).0, Reason::ViolatesConstraint);
    let outer = TxnRequest {
        then: operations(vec![put("{t}a", "1"), OperationKind::Txn(txn)]),
        ..TxnRequest::default()
    };
    assert_eq!(why(it.run(1, outer)).0, Reason::ViolatesConstraint);
    assert!(it.value(b"{t}a").is_none() && it.value(b"{t}b").is_none());
}

#[test]
fn an_invalid_constraint_rejects_all_writes() {
    let mut it = fixture();
    configure(&mut it, 1, json_only("{"));
    let (found, message) = why(it.run(1, put("k", "{}")));
    assert_eq!(found, Reason::ViolatesConstraint);
    assert!(message.contains("cannot be checked"), "{message}");
}

#[test]
fn a_read_by_path_returns_a_part() {
    let mut it = fixture();
    it.run(1, put("k", r#"{"a":{"b": 1.10}}"#));
    let paths = |paths: &[&str]| GetRequest {
        key: "k".into(),
        paths: paths.iter().map(|path| (*path).to_owned()).collect(),
        ..GetRequest::default()
    };
    let item = get(&mut it, 1, paths(&["$.a"])).unwrap();
    assert_eq!((&item.value[..], item.content()), (&br#"{"b": 1.10}"#[..], ContentKind::Json));
    assert_eq!(get(&mut it, 1, paths(&["$.x"])).unwrap().value, "");
    assert_eq!(get(&mut it, 1, paths(&["$.a.b", "$.x"])).unwrap().value, r#"{"$.a.b":1.10}"#);
}

#[test]
fn a_touch_extends_the_ttl_without_a_new_version_and_only_if_worthwhile() {
    let mut it = fixture();
    let brief = PutRequest { key: "k".into(), value: "v".into(), ttl_ms: 1_000, ..PutRequest::default() };
    it.run(1_000, brief);
    it.run(1_000, put("endless", "v"));
    let touch = |key: &'static str| GetRequest { key: key.into(), touch_ms: 1_000, ..GetRequest::default() };
    let ends =
        |it: &mut Fixture, clock_ms, key| get(it, clock_ms, touch(key)).and_then(|item| item.expires_at_ms);
    assert_eq!(ends(&mut it, 1_100, "k"), Some(2_000), "a tenth of the TTL is not worth a write");
    assert_eq!(ends(&mut it, 1_101, "k"), Some(2_101));
    assert_eq!(ends(&mut it, 1_101, "endless"), None);
    let item = get(&mut it, 2_100, touch("k")).unwrap();
    assert_eq!((item.version, item.ttl_ms), (1, Some(1_000)), "the version stays");
    assert!(get(&mut it, 3_100, touch("k")).is_none(), "it has expired");
    assert_eq!(it.value(b"endless").unwrap(), "v");
}

#[test]
fn a_renewal_can_keep_the_version() {
    let mut it = fixture();
    let brief = PutRequest { key: "k".into(), value: "v".into(), ttl_ms: 100, ..PutRequest::default() };
    it.run(1, brief);
    let lifetime = Some(Lifetime { lasts: Some(Lasts::TtlMs(500)) });
    let renew = Renew { lifetime, keep_version: true, ..Renew::default() };
    let response = done(&mut it, ModifyRequest { change: Some(Change::Renew(renew)), ..merge("k", "") });
    assert_eq!(response.version, 1);
    let item = get(&mut it, 200, GetRequest { key: "k".into(), ..GetRequest::default() }).unwrap();
    assert_eq!((item.version, item.expires_at_ms), (1, Some(501)));
}

#[test]
fn a_page_has_the_matching_items_and_the_last_examined_key() {
    let mut it = fixture();
    for n in 0..50_u8 {
        let value = format!(r#"{{"n":{n},"odd":{}}}"#, n % 2 == 1);
        let key = format!("k{n:02}").into();
        it.run(1, PutRequest { key, value: value.into(), ..PutRequest::default() });
    }
    it.run(1, put("k99", "text"));
    let ask = |filter: &str, paths: &[&str]| ScanPageRequest {
        filter: filter.to_owned(),
        paths: paths.iter().map(|path| (*path).to_owned()).collect(),
        limit: 10,
        max_bytes: 1 << 20,
        ..ScanPageRequest::default()
    };
    let page = it.scan(&ask("$.odd == true and $.n >= 25", &["$.n"]));
    let values: Vec<_> =
        page.items.iter().map(|item| String::from_utf8(item.value.to_vec()).unwrap()).collect();
    assert_eq!(values, ["25", "27", "29", "31", "33", "35", "37", "39", "41", "43"]);
    assert!(page.more);
    assert_eq!(page.last_examined_key, "k43");
    let none = it.scan(&ask("$.n == 77", &[]));
    assert!(none.items.is_empty() && !none.more);
    let shown = it.scan(&ScanPageRequest { start: "k48".into(), ..ask("", &["$.odd"]) });
    let values: Vec<_> = shown.items.iter().map(|item| item.value.clone()).collect();
    assert_eq!(values, ["false", "true", ""], "a value that is not JSON has no parts");
    assert!(it.scan(&ask("$.n ==", &[])).failure.is_some());
}

#[test]
fn the_work_of_a_page_is_bounded() {
    let mut it = fixture();
    let value = format!(r#"{{"n":0,"filler":"{}"}}"#, "x".repeat(1 << 20));
    for n in 0..20_u8 {
        let key = format!("k{n:02}").into();
        it.run(1, PutRequest { key, value: value.clone().into(), ..PutRequest::default() });
    }
    let mut ask = ScanPageRequest {
        filter: "$.n == 1".to_owned(),
        limit: 10,
        max_bytes: 1 << 20,
        ..ScanPageRequest::default()
    };
    let mut pages = 0;
    loop {
        let page = it.scan(&ask);
        assert!(page.items.is_empty());
        pages += 1;
        if !page.more {
            break;
        }
        assert!(page.last_examined_key > ask.start, "each page makes progress");
        ask.start = [&page.last_examined_key[..], &[0]].concat().into();
    }
    assert_eq!(pages, 7, "each counts as 5.5 MiB, so a page of 16 MiB examines 3 of them");
}
