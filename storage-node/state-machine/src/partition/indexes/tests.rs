use internal::{
    BuildIndex, ClearRequest, CommandBatch, Configure, IndexPageRequest, ScanPageRequest, command,
};
use proptest::prelude::*;
use proto::v1::query_request::Which;
use proto::v1::{
    BatchRequest, CopyRequest, DeleteRequest, IndexSettings, IndexType, Operation, PutRequest, TxnRequest,
};
use proto::{OperationKind, ResultKind};

use super::*;
use crate::index::bounds::ranges_of;
use crate::partition::execution::Proposal;
use crate::partition::expiry::is_exact;
use crate::partition::query::{IndexQuery, index_page};
use crate::partition::read::{Clocks, scan_page};
use crate::partition::state::tests::{Fixture, fixture, operation};

const GROUP: PartitionId = PartitionId(4);
const KEYS: [&str; 6] = ["a", "b", "{t}1", "{t}2", "{t}3", "{s}1"];

fn index(id: u32, path: &str, kind: IndexType) -> IndexSettings {
    let name = format!("i{id}");
    let path = path.to_owned();
    IndexSettings { id, name, path, r#type: kind.into(), unique: false, sparse: true }
}

fn unique(id: u32, path: &str) -> IndexSettings {
    IndexSettings { unique: true, ..index(id, path, IndexType::String) }
}

fn configure(version: u64, indexes: Vec<IndexSettings>) -> Proposal {
    let settings = TableSettings { version, indexes, ..TableSettings::default() };
    command::Command::Configure(Configure { settings: Some(settings.into()) }).into()
}

fn build(index: u32, items: u32) -> Proposal {
    command::Command::BuildIndex(BuildIndex { index, items, bytes: u32::MAX, estimated_percent: 0 }).into()
}

fn put(key: &str, value: &str) -> OperationKind {
    OperationKind::Put(PutRequest {
        key: key.to_owned().into(),
        value: value.to_owned().into(),
        ..PutRequest::default()
    })
}

fn delete(key: &str) -> OperationKind {
    OperationKind::Delete(DeleteRequest { key: key.to_owned().into(), ..DeleteRequest::default() })
}

fn atomic(kinds: Vec<OperationKind>) -> OperationKind {
    let operations = kinds.into_iter().map(Operation::from).collect();
    OperationKind::Batch(BatchRequest { operations, atomic: true, ..BatchRequest::default() })
}

fn violation_of(outcome: ResultKind) -> (Reason, Option<Bytes>) {
    match outcome {
        ResultKind::Failure(failure) => match failure.details() {
            Some(Detail::UniqueViolation(violation)) => (failure.reason(), Some(violation.key.clone())),
            _ => (failure.reason(), None),
        },
        other => panic!("{other:?}"),
    }
}

fn definition(it: &Fixture, id: u32) -> Definition {
    let settings = it.partition().settings.clone().unwrap();
    Definition::parse(settings.table().indexes.iter().find(|index| index.id == id).unwrap()).unwrap()
}

/// The keys that a query returns, in its order, read in pages of `limit` items.
fn ask(it: &Fixture, id: u32, which: Option<&Which>, reverse: bool, limit: u64) -> Vec<String> {
    let definition = definition(it, id);
    let runs = ranges_of(&definition, which).unwrap();
    let mut request =
        IndexPageRequest { index: id, reverse, limit, max_bytes: u64::MAX, ..IndexPageRequest::default() };
    let mut keys = Vec::new();
    loop {
        let clocks = Clocks::at(it.partition().progress.clock_ms);
        let query = IndexQuery { definition: &definition, ranges: &runs, request: &request, clocks };
        let page = index_page(it.engine(), &it.partition().descriptor, &query).unwrap();
        let hits = page.hits.iter().filter_map(|hit| hit.item.as_ref());
        keys.extend(hits.map(|item| String::from_utf8(item.key.to_vec()).unwrap()));
        if !page.more {
            return keys;
        }
        request.after = page.last;
    }
}

fn equals(value: &str) -> Which {
    Which::Equals(value.to_owned())
}

fn record(it: &Fixture, id: u32) -> IndexRecord {
    read_record(GROUP, id, it.engine()).unwrap().unwrap()
}

#[test]
fn an_index_with_a_changed_definition_is_rebuilt() {
    let mut it = fixture();
    let all = IndexSettings { sparse: false, ..index(1, "$.c", IndexType::String) };
    it.entry(1, vec![configure(1, vec![all.clone()])]);
    it.run(2, put("a", "{}"));
    assert_eq!(ask(&it, 1, None, false, 9), ["a"]);
    it.entry(3, vec![configure(2, vec![IndexSettings { sparse: true, ..all }])]);
    assert_eq!(record(&it, 1).state(), State::Building);
    it.entry(4, vec![build(1, 9)]);
    assert_eq!(record(&it, 1).state(), State::Ready);
    assert!(ask(&it, 1, None, false, 9).is_empty(), "the item has no value");
}

#[test]
fn entries_follow_their_items() {
    let mut it = fixture();
    let city = index(1, "$.c", IndexType::String);
    let tags = index(2, "$.t[*]", IndexType::String);
    it.entry(1, vec![configure(1, vec![city, tags])]);
    it.run(2, put("a", r#"{"c":"Bern","t":["x","y"]}"#));
    it.run(2, put("b", r#"{"c":"Bern","t":["y","z"]}"#));
    it.run(2, put("{t}1", "not JSON"));
    assert_eq!(ask(&it, 1, Some(&equals("Bern")), false, 9), ["a", "b"]);
    assert_eq!(ask(&it, 1, Some(&equals("Bern")), true, 1), ["b", "a"]);
    assert_eq!(ask(&it, 2, Some(&equals("y")), false, 9), ["a", "b"]);
    assert_eq!(ask(&it, 2, None, false, 1), ["a", "b"], "an item is returned once, at its first value");
    assert_eq!(ask(&it, 2, None, true, 1), ["b", "a"]);
    it.run(3, put("a", r#"{"c":"Genf"}"#));
    assert_eq!(ask(&it, 1, None, false, 9), ["b", "a"]);
    assert_eq!(ask(&it, 2, None, false, 9), ["b"]);
    it.run(4, delete("b"));
    assert_eq!(ask(&it, 1, None, false, 9), ["a"]);
    it.reload();
    it.run(5, put("a", "1"));
    assert!(ask(&it, 1, None, false, 9).is_empty());
}

#[test]
fn expired_items_are_not_found_and_are_removed_with_their_entries() {
    let mut it = fixture();
    it.entry(1, vec![configure(1, vec![index(1, "$.c", IndexType::String)])]);
    let short =
        PutRequest { key: "a".into(), value: r#"{"c":"x"}"#.into(), ttl_ms: 10, ..PutRequest::default() };
    it.run(1, short);
    assert_eq!(ask(&it, 1, None, false, 9), ["a"]);
    it.entry(11, vec![Proposal::TICK]);
    assert!(ask(&it, 1, None, false, 9).is_empty());
    assert_eq!(entries_on_disk(&it).len(), 1);
    it.expire(12);
    assert!(entries_on_disk(&it).is_empty());
}

#[test]
fn a_unique_clash_names_the_other_key_and_changes_nothing() {
    let mut it = fixture();
    it.entry(1, vec![configure(1, vec![unique(1, "$.m")])]);
    it.run(2, put("{t}1", r#"{"m":"x"}"#));
    assert_eq!(
        violation_of(it.run(3, put("{t}2", r#"{"m":"x"}"#))),
        (Reason::UniqueViolation, Some("{t}1".into()))
    );
    let counter = it.partition().progress.counter;
    assert_eq!(counter, 1, "the rejected write took no version");
    assert!(it.value(b"{t}2").is_none());
    // Keys of another tag may have the same value, and the key itself may be written again.
    it.run(4, put("{s}1", r#"{"m":"x"}"#));
    assert!(matches!(it.run(4, put("{t}1", r#"{"m":"x","n":1}"#)), ResultKind::Put(_)));
    // All or nothing, in a batch and in a transaction.
    let both = vec![put("{t}3", r#"{"m":"y"}"#), put("{t}2", r#"{"m":"x"}"#)];
    match it.run(5, atomic(both.clone())) {
        ResultKind::Batch(batch) => {
            let last = batch.last_failure().unwrap().clone().into();
            assert_eq!(violation_of(last).1, Some("{t}1".into()));
        }
        other => panic!("{other:?}"),
    }
    let then = both.into_iter().map(Operation::from).collect();
    let txn = OperationKind::Txn(TxnRequest { then, ..TxnRequest::default() });
    assert_eq!(violation_of(it.run(6, txn)).1, Some("{t}1".into()));
    assert!(it.value(b"{t}3").is_none() && ask(&it, 1, Some(&equals("y")), false, 9).is_empty());
    // A value can move to another key within a batch, and by a rename.
    let swap = atomic(vec![delete("{t}1"), put("{t}2", r#"{"m":"x"}"#)]);
    assert!(matches!(it.run(7, swap), ResultKind::Batch(batch) if batch.last_failure().is_none()));
    let rename = CopyRequest {
        source: "{t}2".into(),
        destination: "{t}9".into(),
        remove_source: true,
        ..CopyRequest::default()
    };
    assert!(matches!(it.run(8, rename), ResultKind::Copy(_)));
    let copy = CopyRequest { source: "{t}9".into(), destination: "{t}2".into(), ..CopyRequest::default() };
    assert_eq!(violation_of(it.run(8, copy)).1, Some("{t}9".into()));
    assert_eq!(ask(&it, 1, Some(&equals("x")), false, 9), ["{s}1", "{t}9"]);
}

#[test]
fn a_unique_value_is_free_when_its_item_has_expired() {
    let mut it = fixture();
    it.entry(1, vec![configure(1, vec![unique(1, "$.m")])]);
    let short =
        PutRequest { key: "{t}1".into(), value: r#"{"m":"x"}"#.into(), ttl_ms: 10, ..PutRequest::default() };
    it.run(1, short);
    assert_eq!(violation_of(it.run(10, put("{t}2", r#"{"m":"x"}"#))).1, Some("{t}1".into()));
    it.run(11, put("{t}2", r#"{"m":"x"}"#));
    it.expire(12);
    assert_eq!(
        violation_of(it.run(13, put("{t}3", r#"{"m":"x"}"#))).1,
        Some("{t}2".into()),
        "the new owner keeps it"
    );
}

#[test]
fn items_that_cannot_be_indexed_are_rejected() {
    let mut it = fixture();
    it.entry(1, vec![configure(1, vec![index(1, "$.t[*]", IndexType::Number), unique(2, "$.m")])]);
    let many = serde_json::json!({ "t": (0..=MAX_VALUES).collect::<Vec<_>>() }).to_string();
    assert_eq!(violation_of(it.run(2, put("a", &many))).0, Reason::OverLimit);
    let long = serde_json::json!({ "m": "x".repeat(MAX_STRING_BYTES + 1) }).to_string();
    assert_eq!(violation_of(it.run(2, put("a", &long))).0, Reason::InvalidRequest);
    assert!(it.value(b"a").is_none());
}

#[test]
fn a_build_resumes_and_includes_concurrent_writes() {
    let mut it = fixture();
    for number in 0..20 {
        it.run(1, put(&format!("k{number:02}"), &format!(r#"{{"n":{number}}}"#)));
    }
    it.entry(2, vec![configure(1, vec![index(1, "$.n", IndexType::Number)])]);
    assert_eq!(record(&it, 1).state(), State::Building);
    it.entry(3, vec![build(1, 7)]);
    let begun = record(&it, 1);
    assert_eq!((begun.state(), begun.items), (State::Building, 7));
    it.reload();
    it.run(4, put("k00", r#"{"n":100}"#));
    it.run(4, put("k19", r#"{"n":-1}"#));
    it.run(4, delete("k10"));
    // In the same entry as a write that the build must not index twice.
    it.entry(5, vec![operation(put("k11", r#"{"n":50}"#)), build(1, 7)]);
    it.entry(6, vec![build(1, 7)]);
    it.entry(7, vec![build(1, 7)]);
    assert_eq!(record(&it, 1).state(), State::Ready);
    let mut wanted: Vec<_> = (1..19).filter(|number| ![10, 11].contains(number)).collect::<Vec<_>>();
    wanted.insert(0, 19);
    wanted.extend([11, 0]);
    let wanted: Vec<_> = wanted.into_iter().map(|number| format!("k{number:02}")).collect();
    assert_eq!(ask(&it, 1, None, false, 3), wanted);
    it.entry(8, vec![configure(2, Vec::new())]);
    assert!(entries_on_disk(&it).is_empty());
    assert_eq!(read_record(GROUP, 1, it.engine()).unwrap(), None);
}

#[test]
fn a_build_that_finds_a_clash_fails_and_rejects_no_writes() {
    let mut it = fixture();
    it.run(1, put("{t}1", r#"{"m":"x"}"#));
    it.run(1, put("{t}2", r#"{"m":"x"}"#));
    it.entry(2, vec![configure(1, vec![unique(1, "$.m")])]);
    it.entry(3, vec![build(1, 100)]);
    let failed = record(&it, 1);
    assert_eq!(failed.state(), State::Failed);
    assert!(failed.failure.contains("{t}1") && failed.failure.contains("{t}2"), "{}", failed.failure);
    assert!(entries_on_disk(&it).is_empty());
    assert!(matches!(it.run(4, put("{t}3", r#"{"m":"x"}"#)), ResultKind::Put(_)));
    assert!(entries_on_disk(&it).is_empty());
    // After the clash is resolved, the index can be added again.
    it.run(5, delete("{t}1"));
    it.run(5, delete("{t}3"));
    it.entry(6, vec![configure(2, vec![unique(2, "$.m")])]);
    it.entry(7, vec![build(2, 100)]);
    assert_eq!(record(&it, 2).state(), State::Ready);
    assert_eq!(violation_of(it.run(8, put("{t}4", r#"{"m":"x"}"#))).1, Some("{t}2".into()));
}

#[test]
fn an_empty_partition_has_nothing_to_build() {
    let mut it = fixture();
    it.entry(1, vec![configure(1, vec![index(1, "$.n", IndexType::Number)])]);
    assert_eq!(record(&it, 1).state(), State::Ready);
    // This does not apply in the same entry as the first item, which was written without the index.
    let mut it = fixture();
    it.entry(
        1,
        vec![operation(put("a", r#"{"n":1}"#)), configure(1, vec![index(1, "$.n", IndexType::Number)])],
    );
    assert_eq!(record(&it, 1).state(), State::Building);
    it.entry(2, vec![build(1, 10)]);
    assert_eq!(ask(&it, 1, None, false, 9), ["a"]);
}

/// All index entries and claims in the database.
fn entries_on_disk(it: &Fixture) -> Vec<(Bytes, Bytes)> {
    let descriptor = it.partition().descriptor;
    let mut found = Vec::new();
    for bucket in descriptor.buckets.iter() {
        found.extend(all_in(it, &keys::indexes_of(descriptor.table, bucket)));
    }
    found
}

fn all_in(it: &Fixture, range: &KeyRange) -> Vec<(Bytes, Bytes)> {
    let mut walk = it.engine().iterate(range, false).unwrap();
    let mut found = Vec::new();
    while let Some((key, value)) = walk.current() {
        found.push((Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)));
        walk.advance().unwrap();
    }
    found
}

#[derive(Debug, Clone)]
enum Step {
    Put(usize, String, u64),
    Delete(usize),
    Both(usize, String, usize, String),
    Rename(usize, usize),
    Expire,
    Clear,
    Declare(Vec<u8>),
    Build(u32),
    Wait(u64),
}

fn any_value() -> impl Strategy<Value = String> {
    let city = prop_oneof![
        "[ab\0]{0,2}".prop_map(serde_json::Value::from),
        Just(serde_json::Value::Null),
        "[ab]".prop_map(|end| ("x".repeat(MAX_STRING_BYTES) + &end).into()),
    ];
    let tags = prop::collection::vec("[a-d]", 0..4);
    let parts = (city, tags, any::<i8>(), prop::option::of("[ab]"));
    let json = parts.prop_map(|(city, tags, number, mail)| {
        serde_json::json!({"c": city, "t": tags, "n": number, "m": mail}).to_string()
    });
    // Some indexes cannot read this.
    let odd = prop::sample::select(vec!["1e400", r#""\ud83d""#, r#"["a",1e400]"#]);
    let odd = odd.prop_map(|odd| format!(r#"{{"c":"a","t":{odd},"m":"b"}}"#));
    prop_oneof![8 => json, 1 => odd, 1 => Just("no JSON".to_owned()), 1 => Just("{}".to_owned())]
}

fn any_step() -> impl Strategy<Value = Step> {
    let key = || 0..KEYS.len();
    prop_oneof![
        8 => (key(), any_value(), 0_u64..20).prop_map(|(key, value, ttl)| Step::Put(key, value, ttl)),
        2 => key().prop_map(Step::Delete),
        2 => (key(), any_value(), key(), any_value()).prop_map(|(k, v, l, w)| Step::Both(k, v, l, w)),
        2 => (key(), key()).prop_map(|(from, to)| Step::Rename(from, to)),
        1 => Just(Step::Expire),
        1 => Just(Step::Clear),
        2 => prop::collection::vec(0_u8..4, 0..4).prop_map(Step::Declare),
        4 => (1_u32..4).prop_map(Step::Build),
        1 => (0_u64..15).prop_map(Step::Wait),
    ]
}

/// Turns steps into commands. Index ids are never reused.
struct Proposer {
    version: u64,
    last_index: u32,
    declared: Vec<(u8, IndexSettings)>,
}

impl Proposer {
    fn commands(&mut self, step: &Step, it: &Fixture) -> Vec<Proposal> {
        match step {
            Step::Put(key, value, ttl_ms) => {
                // Some items expire.
                let ttl_ms = if *ttl_ms > 15 { *ttl_ms } else { 0 };
                let key = KEYS[*key].into();
                let value = value.clone().into();
                vec![operation(PutRequest { key, value, ttl_ms, ..PutRequest::default() })]
            }
            Step::Delete(key) => vec![operation(delete(KEYS[*key]))],
            Step::Both(key, value, other, more) => {
                vec![operation(atomic(vec![put(KEYS[*key], value), put(KEYS[*other], more)]))]
            }
            Step::Rename(from, to) => {
                let source = KEYS[*from].into();
                let destination = KEYS[*to].into();
                let copy = CopyRequest {
                    source,
                    destination,
                    remove_source: true,
                    replace: true,
                    ..CopyRequest::default()
                };
                vec![operation(copy)]
            }
            Step::Expire => vec![it.partition().expiry(u64::MAX, it.engine())],
            Step::Clear => {
                let clear = ClearRequest { first_bucket: 1, last_bucket: 2, ..ClearRequest::default() };
                vec![operation(clear)]
            }
            Step::Declare(wanted) => {
                self.declared.retain(|(kind, _)| wanted.contains(kind));
                for kind in wanted {
                    if self.declared.iter().all(|(known, _)| known != kind) {
                        self.last_index += 1;
                        self.declared.push((*kind, one_of(*kind, self.last_index)));
                    }
                }
                self.version += 1;
                vec![configure(self.version, self.declared.iter().map(|(_, index)| index.clone()).collect())]
            }
            Step::Build(items) => self.declared.iter().map(|(_, index)| build(index.id, *items)).collect(),
            Step::Wait(_) => vec![Proposal::TICK],
        }
    }
}

fn one_of(kind: u8, id: u32) -> IndexSettings {
    match kind {
        0 => IndexSettings { sparse: false, ..index(id, "$.c", IndexType::String) },
        1 => index(id, "$.t[*]", IndexType::String),
        2 => index(id, "$.n", IndexType::Number),
        _ => unique(id, "$.m"),
    }
}

/// Each ready index returns the same items as a full scan, and the database has no other index
/// entries.
fn assert_indexes_match_items(it: &Fixture) {
    let descriptor = it.partition().descriptor;
    let clocks = Clocks::at(it.partition().progress.clock_ms);
    let request = ScanPageRequest { limit: u64::MAX, max_bytes: u64::MAX, ..ScanPageRequest::default() };
    let items = scan_page(it.engine(), &descriptor, &request, clocks).unwrap().items;
    let declared = it.partition().settings.clone().unwrap_or_default().table().indexes.clone();
    let mut known: Vec<u32> = Vec::new();
    for settings in &declared {
        let definition = Definition::parse(settings).unwrap();
        known.push(definition.id);
        if record(it, definition.id).state() != State::Ready {
            continue;
        }
        let values = |item: &proto::v1::Item| extract(&[&definition], &item.value).remove(0).values;
        let mut wanted: Vec<_> = items
            .iter()
            .filter_map(|item| Some((values(item).first()?.encoded.clone(), item.key.clone())))
            .collect();
        wanted.sort();
        let wanted: Vec<_> =
            wanted.into_iter().map(|(_, key)| String::from_utf8(key.to_vec()).unwrap()).collect();
        assert_eq!(ask(it, definition.id, None, false, 2), wanted, "{settings:?}");
        let long = "x".repeat(MAX_STRING_BYTES) + "a";
        for text in ["a", "b", "7", &long] {
            let which = equals(text);
            let Ok(runs) = ranges_of(&definition, Some(&which)) else { continue };
            let has = |item: &&proto::v1::Item| values(item).iter().any(|value| runs[0].contains(value));
            let mut wanted: Vec<_> = items.iter().filter(has).map(|item| item.key.clone()).collect();
            wanted.sort();
            let found = ask(it, definition.id, Some(&which), true, 1);
            assert_eq!(found.into_iter().rev().map(Bytes::from).collect::<Vec<_>>(), wanted, "{which:?}");
            if definition.unique {
                let mut tags: Vec<_> = wanted.iter().map(|key| partition_key(key).to_vec()).collect();
                tags.dedup();
                assert_eq!(tags.len(), wanted.len(), "two keys have the same unique value");
            }
        }
    }
    for (key, _) in entries_on_disk(it) {
        let id = u32::from_be_bytes(key[7..11].try_into().unwrap());
        assert!(known.contains(&id), "entries of the dropped index {id} are left");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 256, ..ProptestConfig::default() })]

    /// Replicas that write after different entries return the same results and end with the same
    /// bytes. At every step, the indexes match the items.
    #[test]
    fn indexes_match_the_items_on_every_replica(
        steps in prop::collection::vec((any_step(), any::<bool>(), any::<bool>()), 1..60),
    ) {
        let mut one = fixture();
        let mut other = fixture();
        let mut proposer = Proposer { version: 0, last_index: 0, declared: Vec::new() };
        let mut clock_ms = 1;
        let mut commands = Vec::new();
        for (step, joined, written) in steps {
            clock_ms += if let Step::Wait(time) = step { time } else { 1 };
            commands.extend(proposer.commands(&step, &one));
            // Some steps share an entry.
            if joined {
                continue;
            }
            let entry = std::mem::take(&mut commands);
            one.entry(clock_ms, entry);
            while other.follow(&one) {}
            assert_indexes_match_items(&one);
            if written {
                other.write();
                other.reload();
            }
        }
        other.write();
        one.write();
        prop_assert_eq!(one.records(), other.records());
        prop_assert!(is_exact(one.engine(), &one.partition().descriptor).unwrap());
    }
}

#[test]
fn the_bytes_of_index_commands_are_pinned() {
    // Nodes must always be able to read existing logs.
    let bytes = CommandBatch {
        clock_ms: 0,
        commands: vec![internal::Command { command: build(3, 4).command().cloned() }],
    };
    assert_eq!(&bytes.encode_to_vec()[..7], [18, 12, 58, 10, 8, 3, 16]);
}

#[test]
fn no_entry_writes_index_entries_without_a_limit() {
    let mut it = fixture();
    let value = Bytes::from(format!("{:?}", (0..MAX_VALUES).collect::<Vec<_>>()));
    let puts = (0..200).map(|key| {
        let key = format!("{{t}}{key:04000}").into();
        OperationKind::Put(PutRequest { key, value: value.clone(), ttl_ms: 10, ..PutRequest::default() })
    });
    let mut apply = |clock_ms, proposals| format!("{:?}", it.entry(clock_ms, proposals).last());
    apply(1, puts.clone().map(operation).collect());
    apply(1, vec![configure(1, vec![index(1, "$[*]", IndexType::Number)])]);
    for _ in 0..7 {
        apply(
            1,
            vec![
                command::Command::BuildIndex(BuildIndex {
                    index: 1,
                    items: 1000,
                    bytes: 8 << 20,
                    estimated_percent: 0,
                })
                .into(),
            ],
        );
    }
    assert!(apply(2, vec![operation(atomic(puts.clone().collect()))]).contains("OverLimit"));
    let batch = BatchRequest { operations: puts.map(Into::into).collect(), ..BatchRequest::default() };
    assert!(apply(2, vec![operation(batch)]).contains("WriteDeferred"));
    let expired: Vec<u64> = (0..4).map(|_| it.expire(20)).collect();
    assert!(expired.iter().all(|count| *count > 0), "{expired:?}");
    let mut follower = fixture();
    while follower.follow(&it) {
        assert!(follower.partition().pending_bytes() < 20 << 20);
        follower.write();
    }
}
