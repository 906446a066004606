//! `e2e-client-driver`: the driver of the Rust client. It runs calls that it reads from standard input,
//! as the drivers of the other clients do: see `clients/contract/README.md`.

#![expect(clippy::print_stdout, reason = "standard output has the results")]

use std::time::Duration;

use anyhow::Context as _;
use e2e::driver::JsonBytes;
use futures::TryStreamExt as _;
use placement::Slot;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::task::JoinSet;
use trilith_client::{
    Client, Compare, Condition, ContentKind, Error, Event, GetOptions, Interest, Item, Keys, Operation,
    OperationResult, Options, Patch, PutOptions, QueryFilter, QueryOptions, Reply, Result, ScanOptions,
    Table, Txn, WatchOptions,
};

/// A line of standard input.
#[derive(Debug, Deserialize)]
struct Request {
    id: u64,
    #[serde(default)]
    table: String,
    cancel_after_ms: Option<u64>,
    #[serde(flatten)]
    call: Call,
}

#[derive(Debug, Deserialize)]
#[serde(tag = "op", rename_all = "snake_case")]
enum Call {
    Get {
        key: JsonBytes,
        #[serde(default)]
        stale: bool,
        #[serde(default)]
        paths: Vec<String>,
    },
    Put {
        key: JsonBytes,
        value: JsonBytes,
        ttl_ms: Option<u64>,
        content: Option<Content>,
        r#if: Option<If>,
    },
    Delete {
        key: JsonBytes,
        r#if: Option<If>,
    },
    Exists {
        key: JsonBytes,
    },
    Add {
        key: JsonBytes,
        by: i64,
    },
    Patch {
        key: JsonBytes,
        merge: Option<String>,
        json_patch: Option<String>,
        r#if: Option<If>,
    },
    Batch {
        operations: Vec<Call>,
        #[serde(default)]
        atomic: bool,
    },
    Txn {
        r#if: Vec<When>,
        then: Vec<Call>,
        #[serde(default)]
        r#else: Vec<Call>,
    },
    Command {
        arguments: Vec<Argument>,
    },
    Scan {
        #[serde(default)]
        start: JsonBytes,
        #[serde(default)]
        end: JsonBytes,
        #[serde(default)]
        prefix: JsonBytes,
        limit: Option<u64>,
        #[serde(default)]
        reverse: bool,
        #[serde(default)]
        keys_only: bool,
        #[serde(default)]
        filter: String,
    },
    Query {
        index: String,
        equals: Option<String>,
        prefix: Option<String>,
        from: Option<String>,
        to: Option<String>,
        limit: Option<u64>,
        #[serde(default)]
        reverse: bool,
    },
    Watch {
        #[serde(default)]
        prefix: JsonBytes,
        #[serde(default)]
        with_items: bool,
        events: usize,
    },
    Slot {
        key: JsonBytes,
    },
    /// A call that this client does not support.
    #[serde(other)]
    Unsupported,
}

#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Content {
    Text,
    Json,
}

/// An argument of a command.
#[derive(Debug, Deserialize)]
#[serde(untagged)]
enum Argument {
    Number(serde_json::Number),
    Bytes(JsonBytes),
}

/// The condition of a write.
#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(rename_all = "snake_case")]
enum If {
    Absent(bool),
    Exists(bool),
    Version(u64),
}

/// A condition of a transaction.
#[derive(Debug, Deserialize)]
struct When {
    key: JsonBytes,
    #[serde(flatten)]
    that: That,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
enum That {
    Absent(bool),
    Exists(bool),
    Version(u64),
    Value(JsonBytes),
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let endpoints = std::env::args().nth(1).context("usage: e2e-client-driver ENDPOINT[,ENDPOINT...]")?;
    let mut options = match std::env::var_os("TRILITH_USER_FOLDER") {
        Some(folder) => Options::from_secret(folder.as_ref())?,
        None => Options::default(),
    };
    let milliseconds = |name: &str| std::env::var(name).ok()?.parse().ok().map(Duration::from_millis);
    options.deadline = milliseconds("TRILITH_DRIVER_DEADLINE_MS").unwrap_or(options.deadline);
    options.attempt_timeout = milliseconds("TRILITH_DRIVER_ATTEMPT_MS").unwrap_or(options.attempt_timeout);
    let client = Client::connect_lazy(endpoints.split(',').map(str::to_owned).collect(), options)?;
    let mut lines = BufReader::new(tokio::io::stdin()).lines();
    let mut calls = JoinSet::new();
    while let Some(line) = lines.next_line().await? {
        let request: Request = serde_json::from_str(&line).with_context(|| format!("bad call: {line}"))?;
        calls.spawn(answer(client.table(&request.table), request));
        while calls.try_join_next().is_some() {}
    }
    while let Some(ended) = calls.join_next().await {
        ended?;
    }
    Ok(())
}

/// Runs a call and prints its result.
async fn answer(table: Table, request: Request) {
    let Request { id, cancel_after_ms, call, .. } = request;
    if matches!(call, Call::Unsupported) {
        println!("{}", json!({ "id": id, "error": "Unsupported", "message": "the call is not supported" }));
        return;
    }
    let cancelled = if call.is_write() { "OutcomeUnknown" } else { "Cancelled" };
    let result = call.run(&table, id);
    let result = match cancel_after_ms {
        Some(time) => tokio::time::timeout(Duration::from_millis(time), result).await.ok(),
        None => Some(result.await),
    };
    let line = match result {
        Some(Ok(value)) => json!({ "id": id, "ok": value }),
        Some(Err(Error::Command { code, message })) => {
            json!({ "id": id, "error": "Command", "code": code, "message": message })
        }
        Some(Err(error)) => json!({ "id": id, "error": name(&error), "message": error.to_string() }),
        None => json!({ "id": id, "error": cancelled, "message": "the call was cancelled" }),
    };
    println!("{line}");
}

impl Call {
    fn is_write(&self) -> bool {
        match self {
            Self::Put { .. }
            | Self::Delete { .. }
            | Self::Add { .. }
            | Self::Patch { .. }
            | Self::Command { .. } => true,
            Self::Batch { operations, .. } => operations.iter().any(Self::is_write),
            Self::Txn { then, r#else, .. } => then.iter().chain(r#else).any(Self::is_write),
            _ => false,
        }
    }

    async fn run(self, table: &Table, id: u64) -> Result<Value> {
        Ok(match self {
            Self::Get { key, stale, paths } => {
                let options = GetOptions { stale, paths, ..GetOptions::default() };
                item(table.get_with(key.0, options).await?)
            }
            Self::Put { key, value, ttl_ms, content, r#if } => {
                let put = table.put(key.0, value.0, put_options(ttl_ms, content, r#if)).await?;
                json!({ "applied": put.applied, "version": put.version })
            }
            Self::Delete { key, r#if } => {
                let delete = table.delete(key.0, r#if.map(Into::into)).await?;
                json!({ "deleted": delete.deleted, "version": delete.version })
            }
            Self::Exists { key } => table.exists(key.0).await?.into(),
            Self::Add { key, by } => {
                let added = table.add(key.0, by).await?;
                json!({ "number": added.number, "version": added.version })
            }
            Self::Patch { key, merge, json_patch, r#if } => {
                let patch = match (merge, json_patch) {
                    (Some(patch), None) => Patch::Merge(patch.into()),
                    (None, Some(patch)) => Patch::Json(patch.into()),
                    _ => return Err(Error::InvalidArgument("give `merge` or `json_patch`".to_owned())),
                };
                let patched = table.patch(key.0, patch, r#if.map(Into::into)).await?;
                json!({ "applied": patched.applied, "version": patched.version })
            }
            Self::Batch { operations: calls, atomic } => {
                let calls = operations(calls)?;
                let batch = if atomic { table.batch_atomic(calls).await? } else { table.batch(calls).await };
                json!({ "applied": batch.applied, "results": results(batch.results) })
            }
            Self::Txn { r#if, then, r#else } => {
                let txn = r#if.into_iter().fold(Txn::new(), |txn, when| txn.when(when.into()));
                let txn = operations(then)?.into_iter().fold(txn, Txn::then);
                let txn = operations(r#else)?.into_iter().fold(txn, Txn::otherwise);
                let txn = table.txn(txn).await?;
                let results = results(txn.results.into_iter().map(Ok).collect());
                json!({ "succeeded": txn.succeeded, "results": results })
            }
            Self::Command { arguments } => {
                let encode = |argument: Argument| match argument {
                    Argument::Number(number) => number.to_string().into_bytes(),
                    Argument::Bytes(bytes) => bytes.0.to_vec(),
                };
                let arguments: Vec<_> = arguments.into_iter().map(encode).collect();
                reply_json(table.command(arguments).await?)
            }
            Self::Scan { start, end, prefix, limit, reverse, keys_only, filter } => {
                let (start, end, prefix) = (start.0, end.0, prefix.0);
                let options = ScanOptions {
                    start,
                    end,
                    prefix,
                    limit,
                    reverse,
                    keys_only,
                    filter,
                    ..ScanOptions::default()
                };
                table.scan(options).items().map_ok(item_with_key).try_collect::<Vec<_>>().await?.into()
            }
            Self::Query { index, equals, prefix, from, to, limit, reverse } => {
                let filter = match (equals, prefix) {
                    (Some(value), _) => QueryFilter::Equals(value),
                    (None, Some(prefix)) => QueryFilter::Prefix(prefix),
                    (None, None) => QueryFilter::Range(from, to),
                };
                let options = QueryOptions { filter, limit, reverse, ..QueryOptions::default() };
                table
                    .query(&index, &options)
                    .items()
                    .map_ok(item_with_key)
                    .try_collect::<Vec<_>>()
                    .await?
                    .into()
            }
            Self::Watch { prefix, with_items, events } => {
                let interests = vec![Interest::new(0, Keys::Prefix(prefix.0))];
                let options = WatchOptions { interests, with_items, ..WatchOptions::default() };
                let mut watch = table.watch(options);
                watch.begin().await?;
                println!("{}", json!({ "id": id, "watching": true }));
                let mut received = Vec::new();
                while received.len() < events {
                    received.extend(watch.next().await?.events.into_iter().map(event));
                }
                received.truncate(events);
                received.into()
            }
            Self::Slot { key } => Slot::of_key(&key.0).number().into(),
            Self::Unsupported => Value::Null,
        })
    }
}

/// The operations of a batch or a transaction.
fn operations(calls: Vec<Call>) -> Result<Vec<Operation>> {
    let operation = |call: Call| match call {
        Call::Get { key, .. } => Ok(Operation::get(key.0)),
        Call::Put { key, value, ttl_ms, content, r#if } => {
            Ok(Operation::put(key.0, value.0, put_options(ttl_ms, content, r#if)))
        }
        Call::Delete { key, r#if } => Ok(Operation::delete(key.0, r#if.map(Into::into))),
        Call::Exists { key } => Ok(Operation::exists(key.0)),
        other => Err(Error::InvalidArgument(format!("not possible in a batch: {other:?}"))),
    };
    calls.into_iter().map(operation).collect()
}

fn put_options(ttl_ms: Option<u64>, content: Option<Content>, condition: Option<If>) -> PutOptions {
    let content = match content {
        None => ContentKind::Bytes,
        Some(Content::Text) => ContentKind::Text,
        Some(Content::Json) => ContentKind::Json,
    };
    PutOptions { ttl: ttl_ms.map(Duration::from_millis), condition: condition.map(Into::into), content }
}

fn results(results: Vec<Result<OperationResult>>) -> Vec<Value> {
    let value = |result: OperationResult| match result {
        OperationResult::Get(found) => item(found),
        OperationResult::Put(put) => json!({ "applied": put.applied, "version": put.version }),
        OperationResult::Delete(delete) => json!({ "deleted": delete.deleted, "version": delete.version }),
        OperationResult::Exists(exists) => exists.into(),
    };
    let result = |result: Result<OperationResult>| match result {
        Ok(result) => json!({ "ok": value(result) }),
        Err(error) => json!({ "error": name(&error), "message": error.to_string() }),
    };
    results.into_iter().map(result).collect()
}

fn item(item: Option<Item>) -> Value {
    let Some(item) = item else { return Value::Null };
    let mut json = json!({ "value": JsonBytes(item.value), "version": item.version });
    if let Some(ttl) = item.ttl_ms {
        json["ttl_ms"] = ttl.into();
    }
    json
}

fn reply_json(reply: Reply) -> Value {
    match reply {
        Reply::Null => Value::Null,
        Reply::Data(data) => json!(JsonBytes(data)),
        Reply::Status(status) => json!({ "status": status }),
        Reply::Integer(integer) => json!({ "integer": integer.to_string() }),
        Reply::Number(number) => json!({ "number": number.to_string() }),
        Reply::Boolean(boolean) => boolean.into(),
        Reply::Array(elements) => elements.into_iter().map(reply_json).collect(),
        Reply::Map(pairs) => {
            pairs.into_iter().map(|(key, value)| json!([reply_json(key), reply_json(value)])).collect()
        }
        Reply::Error(error) => json!({ "error": error }),
    }
}

fn item_with_key(item: Item) -> Value {
    let content = item.content().as_str_name().to_lowercase();
    json!({
        "key": JsonBytes(item.key), "value": JsonBytes(item.value), "version": item.version,
        "content": content,
    })
}

fn event(event: Event) -> Value {
    let kind = event.kind().as_str_name().to_lowercase();
    let mut json = json!({ "kind": kind, "key": JsonBytes(event.key) });
    if let Some(item) = event.item {
        json["content"] = item.content().as_str_name().to_lowercase().into();
        json["value"] = json!(JsonBytes(item.value));
    }
    json
}

impl From<If> for Condition {
    fn from(condition: If) -> Self {
        match condition {
            If::Absent(true) | If::Exists(false) => Self::Absent,
            If::Absent(false) | If::Exists(true) => Self::Exists,
            If::Version(version) => Self::Version(version),
        }
    }
}

impl From<When> for Compare {
    fn from(When { key, that }: When) -> Self {
        match that {
            That::Absent(true) | That::Exists(false) => Self::absent(key.0),
            That::Absent(false) | That::Exists(true) => Self::exists(key.0),
            That::Version(version) => Self::version_equals(key.0, version),
            That::Value(value) => Self::value_equals(key.0, value.0),
        }
    }
}

/// The name of an error in the contract.
fn name(error: &Error) -> &'static str {
    match error {
        Error::BadEndpoint { .. } | Error::InvalidArgument(_) => "InvalidArgument",
        Error::NotGrpc { .. } | Error::Unreachable { .. } | Error::Unavailable(_) => "Unavailable",
        Error::OverLimit { .. } => "OverLimit",
        Error::UnknownTable(_) => "UnknownTable",
        Error::RolledBack { cause, .. } => name(cause),
        Error::ConditionNotMet => "ConditionNotMet",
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
        Error::WrongCluster(_) | Error::FailedPrecondition(_) => "FailedPrecondition",
        Error::ResourceExhausted(_) => "ResourceExhausted",
        Error::PermissionDenied(_) => "PermissionDenied",
        Error::DeadlineExceeded(_) => "DeadlineExceeded",
        Error::OutcomeUnknown(_) => "OutcomeUnknown",
        Error::SequenceReused(_) => "SequenceReused",
        Error::Internal(_) => "Internal",
    }
}
