//! Extreme values for each field of a scan, a query and a watch.
//!
//! A variant is a message with one field. Encoded messages are merged by concatenation.

use bytes::Bytes;
use prost::Message as _;
use prost::encoding::decode_key;
use prost_types::FileDescriptorSet;
use proto::v1::{
    BeginWatch, IndexRange, IndexValues, Interest, KeyRange, QueryRequest, ScanRequest, interest,
    query_request,
};

pub(crate) const TABLE: &str = "items";
pub(crate) const TABLE_WITH_PARTITIONS: &str = "partitions";
pub(crate) const INDEX: &str = "a";

/// The test `metering` of the state machine generates the operations of these methods.
const METERED_METHODS: [&str; 10] =
    ["Batch", "Command", "Copy", "Delete", "Exists", "Get", "Modify", "Put", "Stream", "Txn"];

/// A request without its prefix. That of a watch is the content of `begin`.
#[derive(Clone)]
pub(crate) struct Call {
    pub method: String,
    pub name: String,
    pub message: Vec<u8>,
}

type Variant = (&'static str, Vec<u8>);

macro_rules! variants {
    ($message:ident { $($field:ident: $value:expr),* $(,)? }) => {
        vec![$((stringify!($field: $value), $message { $field: $value, ..$message::default() }.encode_to_vec())),*]
    };
}

/// Each pair of variants, for each method of `KV` that is not metered. `token` is that of an early watch.
pub(crate) fn calls(token: &Bytes) -> Vec<Call> {
    let files = FileDescriptorSet::decode(proto::FILE_DESCRIPTOR_SET).unwrap().file;
    let service = files.iter().flat_map(|file| &file.service).find(|service| service.name() == "KV").unwrap();
    let mut calls = Vec::new();
    for method in service.method.iter().filter(|method| !METERED_METHODS.contains(&method.name())) {
        let (type_name, base, variants) = match method.name() {
            "Scan" => ("ScanRequest", variants!(ScanRequest { table: TABLE.into() }), scans()),
            "Query" => (
                "QueryRequest",
                variants!(QueryRequest { table: TABLE.into(), index: INDEX.into() }),
                queries(),
            ),
            "Watch" => (
                "BeginWatch",
                variants!(BeginWatch { table: TABLE.into(), progress_ms: 100 }),
                watches(token),
            ),
            other => panic!("no request is generated for {other}"),
        };
        let declared = files.iter().flat_map(|file| &file.message_type).find(|own| own.name() == type_name);
        for field in &declared.unwrap().field {
            let has_field =
                |(_, bytes): &Variant| decode_key(&mut &bytes[..]).unwrap().0 == field.number() as u32;
            assert!(
                base.iter().chain(&variants).any(has_field),
                "{type_name}.{} has no variant",
                field.name()
            );
        }
        let base: Vec<u8> = base.into_iter().flat_map(|(_, bytes)| bytes).collect();
        for (at, (first_name, first)) in variants.iter().enumerate() {
            for (second_name, second) in variants[..at].iter().chain([&("", Vec::new())]) {
                calls.push(Call {
                    method: method.name().to_owned(),
                    name: format!("{} {{ {first_name}, {second_name} }}", method.name()),
                    message: [&base[..], first, second].concat(),
                });
            }
        }
    }
    calls
}

fn scans() -> Vec<Variant> {
    variants!(ScanRequest {
        table: TABLE_WITH_PARTITIONS.into(),
        start: text(1_000).into(),
        start: text(1 << 20).into(),
        end: "own/z".into(),
        end: "zz".into(),
        prefix: "own/".into(),
        limit: 1,
        limit: u64::MAX,
        reverse: true,
        keys_only: true,
        cursor: text(1 << 20).into(),
        stale: true,
        filter: vec!["$.a[0] == 1"; 250].join(" || "),
        paths: vec!["$.b".to_owned(); 4],
        paths: (0..64).map(|number| format!("$.a{number:01000}")).collect(),
        paths: vec!["$.b".to_owned(); 64],
        paths: vec![String::new(); 100_000],
        snapshot_ms: 1_000,
    })
}

fn queries() -> Vec<Variant> {
    use query_request::Which::{AnyOf, Equals, Missing, Prefix, Range};
    let values =
        |count, width| IndexValues { values: (0..count).map(|value| format!("{value:0width$}")).collect() };
    variants!(QueryRequest {
        table: TABLE_WITH_PARTITIONS.into(),
        index: text(60_000),
        which: Some(Equals(text(60_000))),
        which: Some(AnyOf(values(1_000, 1))),
        which: Some(AnyOf(values(1_000, 1_000))),
        which: Some(AnyOf(values(100_000, 1))),
        which: Some(Prefix("\0".repeat(60_000))),
        which: Some(Range(IndexRange { start: None, end: Some(text(60_000)) })),
        which: Some(Missing(query_request::Missing {})),
        reverse: true,
        limit: 1,
        limit: u64::MAX,
        keys_only: true,
        count: true,
        cursor: text(1 << 20).into(),
        stale: true,
        explain: true,
        snapshot_ms: 1_000,
    })
}

fn watches(token: &Bytes) -> Vec<Variant> {
    use interest::Which::{Key, Prefix, Range};
    variants!(BeginWatch {
        table: TABLE_WITH_PARTITIONS.into(),
        token: token.clone(),
        token: text(1 << 20).into(),
        with_items: true,
        interests: interests(10_000, |_| Prefix("own/".into())),
        interests: interests(1_000, |id| Key(format!("own/{id:01000}").into())),
        interests: interests(2, |id| Key(["own/", "own/z"][id as usize].into())),
        interests: interests(1, |_| Range(KeyRange { start: "own/".into(), end: "zz".into() })),
        interests: vec![Interest::default(); 100_000],
        max_events: 1,
    })
}

fn interests(count: u64, which: impl Fn(u64) -> interest::Which) -> Vec<Interest> {
    (0..count).map(|id| Interest { id, which: Some(which(id)), ..Interest::default() }).collect()
}

fn text(length: usize) -> String {
    format!("own/{}", "0".repeat(length))
}
