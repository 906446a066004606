//! The calls on standard input, and their conversion to arguments of the client.

use std::time::Duration;

use e2e::driver::JsonBytes;
use serde::Deserialize;
use serde_json::Value;
use trilith_client::{
    AddOptions, Condition, ContentKind, Error, GetOptions, IndexType, Interest, Keys, LockOptions, Operation,
    Patch, PutOptions, QueryFilter, QueryOptions, Result, ScanOptions, WatchOptions,
};

/// A line of standard input.
#[derive(Debug, Deserialize)]
pub struct Request {
    pub id: u64,
    #[serde(default)]
    pub table: String,
    pub cancel_after_ms: Option<u64>,
    pub deadline_ms: Option<u64>,
    #[serde(flatten)]
    pub call: Call,
}

#[derive(Debug, Deserialize)]
#[serde(tag = "op", rename_all = "snake_case")]
pub enum Call {
    Get(Get),
    Put(Put),
    Delete {
        key: JsonBytes,
        r#if: Option<WriteCondition>,
    },
    Exists {
        key: JsonBytes,
    },
    Add(Add),
    Patch(Change),
    Batch {
        operations: Vec<Call>,
        #[serde(default)]
        atomic: bool,
    },
    Txn {
        r#if: Vec<TxnCompare>,
        then: Vec<Call>,
        #[serde(default)]
        r#else: Vec<Call>,
    },
    Command {
        arguments: Vec<Argument>,
    },
    DeletePrefix {
        prefix: JsonBytes,
    },
    Scan(Scan),
    Query(Query),
    Count(Query),
    Watch(Watch),
    Lock(Acquire),
    Campaign(Acquire),
    LockScope(Acquire),
    Held {
        handle: String,
    },
    Lost {
        handle: String,
    },
    Release {
        handle: String,
    },
    Leader {
        key: JsonBytes,
    },
    Observe {
        key: JsonBytes,
        events: usize,
    },
    CreateTable {
        partitions: Option<u32>,
        default_ttl_ms: Option<u64>,
        #[serde(default)]
        json_only: bool,
        #[serde(default)]
        if_absent: bool,
    },
    ListTables,
    DeleteTable,
    CreateIndex {
        index: String,
        path: String,
        r#type: Option<Type>,
        #[serde(default)]
        unique: bool,
    },
    DeleteIndex {
        index: String,
    },
    Slot {
        key: JsonBytes,
    },
    Memory,
    /// A call that this client does not support.
    #[serde(other)]
    Unsupported,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Get {
    pub key: JsonBytes,
    stale: bool,
    paths: Vec<String>,
    touch_ms: Option<u64>,
    pub json: bool,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Put {
    pub key: JsonBytes,
    pub value: JsonBytes,
    pub json: Option<Value>,
    ttl_ms: Option<u64>,
    content: Option<Content>,
    r#if: Option<WriteCondition>,
}

#[derive(Debug, Deserialize)]
pub struct Add {
    pub key: JsonBytes,
    pub by: i64,
    ttl_ms: Option<u64>,
    r#if: Option<WriteCondition>,
}

#[derive(Debug, Deserialize)]
pub struct Change {
    pub key: JsonBytes,
    merge: Option<String>,
    json_patch: Option<String>,
    r#if: Option<WriteCondition>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Scan {
    start: JsonBytes,
    end: JsonBytes,
    prefix: JsonBytes,
    filter: String,
    paths: Vec<String>,
    #[serde(flatten)]
    pub paging: Paging,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Query {
    pub index: String,
    equals: Option<String>,
    r#in: Option<Vec<String>>,
    prefix: Option<String>,
    from: Option<String>,
    to: Option<String>,
    missing: bool,
    #[serde(flatten)]
    pub paging: Paging,
}

#[expect(clippy::struct_excessive_bools, reason = "these are the fields of the contract")]
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Paging {
    limit: Option<u64>,
    reverse: bool,
    keys_only: bool,
    stale: bool,
    snapshot_ms: Option<u64>,
    cursor: JsonBytes,
    pub page: bool,
}

#[expect(clippy::struct_excessive_bools, reason = "these are the fields of the contract")]
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Watch {
    key: Option<JsonBytes>,
    prefix: Option<JsonBytes>,
    start: Option<JsonBytes>,
    end: Option<JsonBytes>,
    pub events: usize,
    with_items: bool,
    token: JsonBytes,
    restart_if_compacted: bool,
    keys_only: bool,
    before: bool,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Acquire {
    pub key: JsonBytes,
    pub handle: String,
    ttl_ms: Option<u64>,
    value: Option<JsonBytes>,
    pub wait_ms: Option<u64>,
}

#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Content {
    Text,
    Json,
}

/// The type of an index.
#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Type {
    String,
    Number,
    Bool,
    Timestamp,
}

/// An argument of a command.
#[derive(Debug, Deserialize)]
#[serde(untagged)]
pub enum Argument {
    Number(serde_json::Number),
    Bytes(JsonBytes),
}

/// The condition of a write.
#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum WriteCondition {
    Absent(bool),
    Exists(bool),
    Version(u64),
}

/// A compare of a transaction.
#[derive(Debug, Deserialize)]
pub struct TxnCompare {
    #[serde(default)]
    pub key: JsonBytes,
    #[serde(flatten)]
    pub that: Predicate,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Predicate {
    Absent(bool),
    Exists(bool),
    Version(u64),
    VersionBelow(u64),
    Value(JsonBytes),
    Matches(String),
    Guard(String),
}

impl Call {
    pub fn is_write(&self) -> bool {
        match self {
            Self::Put(_)
            | Self::Delete { .. }
            | Self::Add(_)
            | Self::Patch(_)
            | Self::Command { .. }
            | Self::DeletePrefix { .. }
            | Self::Release { .. }
            | Self::CreateTable { .. }
            | Self::DeleteTable
            | Self::CreateIndex { .. }
            | Self::DeleteIndex { .. } => true,
            Self::Batch { operations, .. } => operations.iter().any(Self::is_write),
            Self::Txn { then, r#else, .. } => then.iter().chain(r#else).any(Self::is_write),
            _ => false,
        }
    }

    /// The call as an operation of a batch or a transaction.
    pub fn into_operation(self) -> Result<Operation> {
        Ok(match self {
            Self::Get(get) => Operation::get_with(get.key.0.clone(), get.options()),
            Self::Put(put) => {
                let options = put.options();
                match put.json {
                    Some(json) => Operation::put_json(put.key.0, &json, options)?,
                    None => Operation::put(put.key.0, put.value.0, options),
                }
            }
            Self::Delete { key, r#if } => Operation::delete(key.0, r#if.map(Into::into)),
            Self::Exists { key } => Operation::exists(key.0),
            Self::Add(add) => Operation::add_with(add.key.0.clone(), add.by, add.options()),
            Self::Patch(change) => {
                Operation::patch(change.key.0.clone(), change.patch()?, change.condition())
            }
            other => {
                return Err(Error::InvalidArgument(format!("not possible in a batch: {other:?}").into()));
            }
        })
    }
}

impl Get {
    pub fn options(&self) -> GetOptions {
        GetOptions { stale: self.stale, paths: self.paths.clone(), touch: duration(self.touch_ms) }
    }
}

impl Put {
    pub fn options(&self) -> PutOptions {
        let content = match self.content {
            None => ContentKind::Bytes,
            Some(Content::Text) => ContentKind::Text,
            Some(Content::Json) => ContentKind::Json,
        };
        PutOptions {
            ttl: duration(self.ttl_ms),
            condition: self.r#if.map(Into::into),
            content,
            ..PutOptions::default()
        }
    }
}

impl Add {
    pub fn options(&self) -> AddOptions {
        AddOptions { ttl: duration(self.ttl_ms), condition: self.r#if.map(Into::into) }
    }
}

impl Change {
    pub fn patch(&self) -> Result<Patch> {
        match (self.merge.clone(), self.json_patch.clone()) {
            (Some(patch), None) => Ok(Patch::Merge(patch.into())),
            (None, Some(patch)) => Ok(Patch::Json(patch.into())),
            _ => Err(Error::InvalidArgument("give `merge` or `json_patch`".into())),
        }
    }

    pub fn condition(&self) -> Option<Condition> {
        self.r#if.map(Into::into)
    }
}

impl Scan {
    pub fn into_options(self) -> ScanOptions {
        let Paging { limit, reverse, keys_only, stale, snapshot_ms, cursor, .. } = self.paging;
        ScanOptions {
            start: self.start.0,
            end: self.end.0,
            prefix: self.prefix.0,
            limit,
            reverse,
            keys_only,
            cursor: cursor.0,
            stale,
            snapshot: duration(snapshot_ms),
            filter: self.filter,
            paths: self.paths,
        }
    }
}

impl Query {
    pub fn options(&self) -> Result<QueryOptions> {
        let is_range = self.from.is_some() || self.to.is_some();
        let filters = [
            self.equals.clone().map(QueryFilter::Equals),
            self.r#in.clone().map(QueryFilter::In),
            self.prefix.clone().map(QueryFilter::Prefix),
            is_range.then(|| QueryFilter::Range(self.from.clone(), self.to.clone())),
            self.missing.then_some(QueryFilter::Missing),
        ];
        let Paging { limit, reverse, keys_only, stale, snapshot_ms, .. } = self.paging;
        Ok(QueryOptions {
            filter: at_most_one(filters)?,
            reverse,
            limit,
            keys_only,
            cursor: self.paging.cursor.0.clone(),
            stale,
            snapshot: duration(snapshot_ms),
            explain: false,
        })
    }
}

impl Watch {
    pub fn into_options(self) -> Result<WatchOptions> {
        let is_range = self.start.is_some() || self.end.is_some();
        let range = Keys::Range(self.start.unwrap_or_default().0, self.end.unwrap_or_default().0);
        let keys = at_most_one([
            self.key.map(|key| Keys::Key(key.0)),
            self.prefix.map(|prefix| Keys::Prefix(prefix.0)),
            is_range.then_some(range),
        ])?;
        Ok(WatchOptions {
            interests: vec![Interest { id: 0, keys, values: !self.keys_only, before: self.before }],
            token: self.token.0,
            with_items: self.with_items,
            restart_if_compacted: self.restart_if_compacted,
            // The resume token must not be beyond the last event of the result.
            max_events: Some(1),
            ..WatchOptions::default()
        })
    }
}

impl Acquire {
    pub fn options(&self) -> LockOptions {
        let default = LockOptions::default();
        let value = self.value.as_ref().map_or(default.value, |value| value.0.clone());
        LockOptions { ttl: duration(self.ttl_ms).unwrap_or(default.ttl), value }
    }
}

impl From<WriteCondition> for Condition {
    fn from(condition: WriteCondition) -> Self {
        match condition {
            WriteCondition::Absent(true) | WriteCondition::Exists(false) => Self::Absent,
            WriteCondition::Absent(false) | WriteCondition::Exists(true) => Self::Exists,
            WriteCondition::Version(version) => Self::Version(version),
        }
    }
}

impl From<Type> for IndexType {
    fn from(value_type: Type) -> Self {
        match value_type {
            Type::String => Self::String,
            Type::Number => Self::Number,
            Type::Bool => Self::Bool,
            Type::Timestamp => Self::Timestamp,
        }
    }
}

pub fn duration(milliseconds: Option<u64>) -> Option<Duration> {
    milliseconds.map(Duration::from_millis)
}

/// The types of the client cannot express several of these choices.
fn at_most_one<T: Default>(choices: impl IntoIterator<Item = Option<T>>) -> Result<T> {
    let mut given = choices.into_iter().flatten();
    match (given.next(), given.next()) {
        (choice, None) => Ok(choice.unwrap_or_default()),
        _ => Err(Error::InvalidArgument("the call has several conditions".into())),
    }
}
