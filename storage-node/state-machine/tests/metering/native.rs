//! Native operations: alone, and repeated in batches and transactions.

use bytes::Bytes;
use internal::{ClearRequest, PartitionRequest};
use proto::OperationKind;
use proto::v1::compare::That;
use proto::v1::lifetime::Lasts;
use proto::v1::modify_request::Change;
use proto::v1::{
    BatchRequest, Compare, CopyRequest, DeleteRequest, ExistsRequest, GetRequest, Lifetime, ModifyRequest,
    Operation, Overwrite, PutRequest, Renew, Replace, Take, TxnRequest,
};

use crate::Generator;
use crate::arguments::Arguments;

const API: &str = include_str!("../../../../proto/trilith/v1/kv.proto");
const CONTAINERS: [&str; 3] = ["batch", "atomic batch", "txn"];

/// The names of all operations and changes in the API.
pub fn declared() -> Vec<String> {
    let mut names = [fields("operation"), fields("change"), fields("that")].concat();
    // It is generated with its changes.
    names.retain(|name| name != "modify");
    // The first is no part of the public API, and the second is `exists: false`.
    names.extend(["clear", "if absent"].map(str::to_owned));
    names
}

pub fn generators() -> Vec<Generator> {
    let mut all = Vec::new();
    for name in declared().into_iter().filter(|name| !CONTAINERS.contains(&name.as_str())) {
        let is_compare = name.starts_with("if ");
        let containers = match name.as_str() {
            "clear" => &[],
            _ if is_compare => &CONTAINERS[..1],
            _ => &CONTAINERS[..],
        };
        for key in ["S", "N", "L"] {
            for container in containers.iter().copied().map(Some).chain([None]) {
                let operation = name.clone();
                all.push(Generator {
                    name: container.unwrap_or(&name).to_owned(),
                    syntax: format!("{} with {name} of ${key}", container.unwrap_or("request")),
                    generate: Box::new(move |arguments| request(container, &operation, key, arguments)),
                });
            }
        }
    }
    all
}

/// The fields of a `oneof`.
fn fields(oneof: &str) -> Vec<String> {
    let (_, rest) = API.split_once(&format!("oneof {oneof} {{\n")).unwrap();
    let lines =
        rest.lines().map(str::trim).take_while(|line| *line != "}").filter(|line| !line.starts_with("//"));
    let prefix = if oneof == "that" { "if " } else { "" };
    lines.map(|line| format!("{prefix}{}", line.split(' ').nth(1).unwrap())).collect()
}

fn request(container: Option<&str>, name: &str, key: &str, arguments: &mut Arguments) -> PartitionRequest {
    if name == "clear" {
        return ClearRequest { last_bucket: u32::MAX, ..ClearRequest::default() }.into();
    }
    let key = Bytes::from(arguments.shape.key(key));
    let Some(container) = container else { return operation(name, key, arguments).into() };
    let operations: Vec<Operation> =
        (0..arguments.repetitions).map(|_| operation(name, key.clone(), arguments).into()).collect();
    match container {
        "txn" => TxnRequest { then: operations, ..TxnRequest::default() }.into(),
        _ => BatchRequest { operations, atomic: container != "batch", ..BatchRequest::default() }.into(),
    }
}

fn operation(name: &str, key: Bytes, arguments: &mut Arguments) -> OperationKind {
    let is_repeated = arguments.repetitions > 1;
    if let Some(name) = name.strip_prefix("if ") {
        let compares = vec![Compare { key, that: Some(compare(name, arguments)) }];
        return TxnRequest { compares, ..TxnRequest::default() }.into();
    }
    match name {
        "get" => {
            let paths = if is_repeated { vec!["$.a[*]".to_owned(); 4] } else { Vec::new() };
            GetRequest { key, paths, touch_ms: arguments.count().unsigned_abs(), ..GetRequest::default() }
                .into()
        }
        "put" => {
            PutRequest { key, value: arguments.new_element().into(), ttl_ms: 1, ..PutRequest::default() }
                .into()
        }
        "delete" => DeleteRequest { key, ..DeleteRequest::default() }.into(),
        "exists" => ExistsRequest { key, ..ExistsRequest::default() }.into(),
        "copy" => {
            let destination = arguments.new_key().into();
            CopyRequest { source: key, destination, remove_source: !is_repeated, ..CopyRequest::default() }
                .into()
        }
        _ => {
            let change = Some(change(name, arguments));
            ModifyRequest { key, change, return_before: is_repeated, ..ModifyRequest::default() }.into()
        }
    }
}

fn change(name: &str, arguments: &mut Arguments) -> Change {
    let lifetime = Some(Lifetime { lasts: Some(Lasts::TtlMs(arguments.count().unsigned_abs().max(1))) });
    match name {
        "replace" => Change::Replace(Replace { value: arguments.new_element().into(), ..Replace::default() }),
        "take" => Change::Take(Take {}),
        "renew" => {
            Change::Renew(Renew { lifetime, keep_version: arguments.repetitions > 1, ..Renew::default() })
        }
        "add" => Change::Add(arguments.index()),
        "add_decimal" => Change::AddDecimal(format!("1e{}", arguments.count().min(4_000))),
        "append" => Change::Append(arguments.new_element().into()),
        "overwrite" => Change::Overwrite(Overwrite {
            offset: arguments.offset().unsigned_abs(),
            value: arguments.new_element().into(),
        }),
        "merge_patch" => {
            Change::MergePatch(format!(r#"{{"b":{{"c":"{}"}}}}"#, arguments.new_element()).into())
        }
        "json_patch" => {
            // Each copy doubles the array.
            let copies =
                vec![r#"{"op":"copy","from":"/a","path":"/a/-"}"#; arguments.count().min(20) as usize];
            Change::JsonPatch(format!("[{}]", copies.join(",")).into())
        }
        _ => panic!("no request is generated for {name}"),
    }
}

fn compare(name: &str, arguments: &mut Arguments) -> That {
    match name {
        "absent" => That::Exists(false),
        "exists" => That::Exists(true),
        "version_equals" => That::VersionEquals(1),
        "version_below" => That::VersionBelow(u64::MAX),
        "value_equals" => That::ValueEquals(arguments.new_element().into()),
        "matches" => That::Matches(vec!["$.a[0] == 1"; arguments.repetitions].join(" || ")),
        _ => panic!("no compare is generated for {name}"),
    }
}
