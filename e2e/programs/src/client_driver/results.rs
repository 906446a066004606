//! The results of calls, as JSON.

use e2e::driver::JsonBytes;
use serde_json::{Value, json};
use trilith_client::{Changes, Error, Event, EventKind, Item, Leader, OperationResult, Page, Reply, Result};

/// The result of a call or an operation.
pub fn outcome(result: Result<Value>) -> Value {
    match result {
        Ok(value) => json!({ "ok": value }),
        Err(Error::Command { code, message }) => {
            json!({ "error": "Command", "code": code, "message": message })
        }
        Err(error) => json!({ "error": name(&error), "message": error.to_string() }),
    }
}

pub fn operation(result: OperationResult) -> Value {
    match result {
        OperationResult::Get(None) => Value::Null,
        OperationResult::Get(Some(item)) => {
            let mut json = json!({ "value": JsonBytes(item.value), "version": item.version });
            if let Some(ttl) = item.ttl_ms {
                json["ttl_ms"] = ttl.into();
            }
            json
        }
        OperationResult::Put(put) => json!({ "applied": put.applied, "version": put.version }),
        OperationResult::Delete(delete) => json!({ "deleted": delete.deleted, "version": delete.version }),
        OperationResult::Exists(exists) => exists.into(),
        OperationResult::Add(add) => {
            json!({ "applied": add.applied, "number": add.number, "version": add.version })
        }
        OperationResult::Patch(patch) => json!({ "applied": patch.applied, "version": patch.version }),
    }
}

pub fn operations(results: impl IntoIterator<Item = Result<OperationResult>>) -> Value {
    results.into_iter().map(|result| outcome(result.map(operation))).collect()
}

pub fn reply(value: Reply) -> Value {
    match value {
        Reply::Null => Value::Null,
        Reply::Data(data) => json!(JsonBytes(data)),
        Reply::Status(status) => json!({ "status": status }),
        Reply::Integer(integer) => json!({ "integer": integer.to_string() }),
        Reply::Number(number) => json!({ "number": number.to_string() }),
        Reply::Boolean(boolean) => boolean.into(),
        Reply::Array(elements) => elements.into_iter().map(reply).collect(),
        Reply::Map(pairs) => {
            pairs.into_iter().map(|(key, value)| json!([reply(key), reply(value)])).collect()
        }
        Reply::Error(error) => json!({ "error": error }),
    }
}

pub fn items(items: Vec<Item>) -> Value {
    let item = |item: Item| {
        let content = item.content().name();
        json!({
            "key": JsonBytes(item.key), "value": JsonBytes(item.value), "version": item.version,
            "content": content, "size": item.size,
        })
    };
    items.into_iter().map(item).collect()
}

pub fn page(page: Option<Page>) -> Value {
    let (found, cursor) = page.map_or_default(|page| (page.items, page.cursor));
    json!({ "items": items(found), "cursor": JsonBytes(cursor) })
}

pub fn events(changes: Changes) -> impl Iterator<Item = Value> {
    let restart = changes.restarted.then(|| json!({ "kind": "restart" }));
    let synced = changes.items_sent.then(|| json!({ "kind": "synced" }));
    restart.into_iter().chain(changes.events.into_iter().map(event)).chain(synced)
}

pub fn leader(leader: Option<Leader>) -> Value {
    leader.map(|leader| json!({ "value": JsonBytes(leader.value), "token": leader.token })).into()
}

fn event(event: Event) -> Value {
    let kind = event.kind().name();
    if event.kind() == EventKind::Clear {
        return json!({ "kind": kind, "first_slot": event.first_slot, "last_slot": event.last_slot });
    }
    let mut json = json!({ "kind": kind, "key": JsonBytes(event.key), "revision": event.revision });
    if let Some(item) = event.item {
        json["content"] = item.content().name().into();
        json["size"] = item.size.into();
        json["value"] = json!(JsonBytes(item.value));
    }
    if let Some(before) = event.before {
        json["before"] = json!(JsonBytes(before.value));
    }
    json
}

/// The name of an error in the contract.
fn name(error: &Error) -> &'static str {
    match error {
        Error::BadEndpoint { .. } | Error::InvalidArgument(_) => "InvalidArgument",
        Error::NotGrpc { .. } | Error::Unreachable { .. } | Error::Unavailable(_) => "Unavailable",
        Error::OverLimit { .. } => "OverLimit",
        Error::UnknownTable(_) => "UnknownTable",
        Error::RolledBack { cause, .. } => name(cause),
        Error::ConditionNotMet { .. } => "ConditionNotMet",
        Error::Command { .. } => "Command",
        Error::CrossSlot => "CrossSlot",
        Error::BadCursor(_) => "BadCursor",
        Error::SnapshotExpired(_) => "SnapshotExpired",
        Error::BadToken(_) => "BadToken",
        Error::Compacted { .. } => "Compacted",
        Error::UniqueViolation { .. } => "UniqueViolation",
        Error::AlreadyExists(_) => "AlreadyExists",
        Error::NotFound(_) => "NotFound",
        Error::Unsuitable(_) => "Unsuitable",
        Error::WrongType(_) => "WrongType",
        Error::WrongCluster(_) | Error::FailedPrecondition(_) => "FailedPrecondition",
        Error::ResourceExhausted(_) => "ResourceExhausted",
        Error::PermissionDenied(_) => "PermissionDenied",
        Error::DeadlineExceeded(_) => "DeadlineExceeded",
        Error::OutcomeUnknown(_) => "OutcomeUnknown",
        Error::SequenceReused(_) => "SequenceReused",
        Error::Internal(_) => "Internal",
    }
}
