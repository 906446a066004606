//! Operations as values, for batches, transactions and pipelines, and their results.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use proto::ResultKind;
use proto::failure::mismatched_result;
use proto::v1::compare::That;
use proto::v1::condition::Is;
use proto::v1::modify_request::Change;
use proto::v1::{self, ContentKind, Item};

use crate::error::Error;
use crate::outcome::{AddOutcome, DeleteOutcome, Outcome as _, WriteOutcome};

/// The condition of a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Condition {
    /// The key must not exist.
    Absent,
    /// The key must exist.
    Exists,
    /// The key's version must be this one. 0: the key must not exist.
    Version(u64),
}

/// The options of a get.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct GetOptions {
    /// Read from any replica. The item may be stale.
    pub stale: bool,
    /// JSON paths to return instead of the whole value. Empty: the whole value.
    pub paths: Vec<String>,
    /// Extends the item's TTL to at least this time. None: the table's setting applies.
    pub touch: Option<Duration>,
}

/// A change to parts of a JSON value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Patch {
    /// A JSON Merge Patch (RFC 7396). A missing item counts as an empty object.
    Merge(Bytes),
    /// A JSON Patch (RFC 6902). The item must exist.
    Json(Bytes),
}

/// The options of a put.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PutOptions {
    /// The TTL of the item, greater than zero. None: the table's default.
    pub ttl: Option<Duration>,
    /// When the item expires. It excludes `ttl`. If that has passed, the put removes the key.
    pub expires_at: Option<SystemTime>,
    /// The condition of the write.
    pub condition: Option<Condition>,
    /// The content type of the value.
    pub content: ContentKind,
}

/// The options of an add. It can have a TTL or a condition, but not both.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct AddOptions {
    /// The TTL of the counter if this add creates it. None: the table's default. An add with a TTL
    /// cannot be in an atomic batch: use a transaction.
    pub ttl: Option<Duration>,
    /// The condition of the write.
    pub condition: Option<Condition>,
}

/// One operation on one key.
#[derive(Debug, Clone, PartialEq)]
pub enum Operation {
    /// Reads a key.
    Get {
        /// The key.
        key: Bytes,
        /// The options.
        options: GetOptions,
    },
    /// Writes a key.
    Put {
        /// The key.
        key: Bytes,
        /// The new value.
        value: Bytes,
        /// The options.
        options: PutOptions,
    },
    /// Deletes a key.
    Delete {
        /// The key.
        key: Bytes,
        /// The condition of the deletion.
        condition: Option<Condition>,
    },
    /// Checks whether a key exists.
    Exists {
        /// The key.
        key: Bytes,
    },
    /// Adds to an integer value.
    Add {
        /// The key.
        key: Bytes,
        /// The number to add.
        by: i64,
        /// The options.
        options: AddOptions,
    },
    /// Changes parts of a JSON value.
    Patch {
        /// The key.
        key: Bytes,
        /// The change.
        patch: Patch,
        /// The condition of the write.
        condition: Option<Condition>,
    },
}

/// The result of an operation.
#[derive(Debug, Clone, PartialEq)]
pub enum OperationResult {
    /// The item of a get, if it exists.
    Get(Option<Item>),
    /// The result of a put.
    Put(WriteOutcome),
    /// The result of a delete.
    Delete(DeleteOutcome),
    /// Whether the key exists.
    Exists(bool),
    /// The result of an add, with the new number.
    Add(AddOutcome),
    /// The result of a patch.
    Patch(WriteOutcome),
}

impl AddOptions {
    /// Rejects options that cannot be sent.
    pub(crate) fn check(&self) -> Result<(), Error> {
        if self.ttl.is_some() && self.condition.is_some() {
            return Err(Error::InvalidArgument("an add cannot have both a TTL and a condition".into()));
        }
        check_ttl(self.ttl)
    }
}

impl Operation {
    /// Reads a key.
    pub fn get(key: impl Into<Bytes>) -> Self {
        Self::get_with(key, GetOptions::default())
    }

    /// Reads a key or parts of its value.
    pub fn get_with(key: impl Into<Bytes>, options: GetOptions) -> Self {
        Self::Get { key: key.into(), options }
    }

    /// Writes a key.
    pub fn put(key: impl Into<Bytes>, value: impl Into<Bytes>, options: PutOptions) -> Self {
        Self::Put { key: key.into(), value: value.into(), options }
    }

    /// Deletes a key.
    pub fn delete(key: impl Into<Bytes>, condition: Option<Condition>) -> Self {
        Self::Delete { key: key.into(), condition }
    }

    /// Checks whether a key exists.
    pub fn exists(key: impl Into<Bytes>) -> Self {
        Self::Exists { key: key.into() }
    }

    /// Adds to an integer value. A missing item counts as 0.
    pub fn add(key: impl Into<Bytes>, by: i64) -> Self {
        Self::add_with(key, by, AddOptions::default())
    }

    /// Adds to an integer value, with a TTL or a condition.
    pub fn add_with(key: impl Into<Bytes>, by: i64, options: AddOptions) -> Self {
        Self::Add { key: key.into(), by, options }
    }

    /// Changes parts of a JSON value.
    pub fn patch(key: impl Into<Bytes>, patch: Patch, condition: Option<Condition>) -> Self {
        Self::Patch { key: key.into(), patch, condition }
    }

    /// The key of the operation.
    pub fn key(&self) -> &Bytes {
        match self {
            Self::Get { key, .. }
            | Self::Put { key, .. }
            | Self::Delete { key, .. }
            | Self::Exists { key }
            | Self::Add { key, .. }
            | Self::Patch { key, .. } => key,
        }
    }

    /// Whether the operation is a write.
    pub fn is_write(&self) -> bool {
        !matches!(self, Self::Get { .. } | Self::Exists { .. })
    }

    /// The approximate size in a request.
    pub fn size(&self) -> usize {
        const OVERHEAD_BYTES: usize = 64;
        let content = match self {
            Self::Put { value, .. } | Self::Patch { patch: Patch::Merge(value) | Patch::Json(value), .. } => {
                value.len()
            }
            Self::Get { options, .. } => options.paths.iter().map(String::len).sum(),
            Self::Add { key, .. } if self.is_transaction() => 2 * key.len() + OVERHEAD_BYTES,
            Self::Add { .. } | Self::Delete { .. } | Self::Exists { .. } => 0,
        };
        self.key().len() + content + OVERHEAD_BYTES
    }

    /// Whether the protocol needs a transaction for this operation.
    pub(crate) fn is_transaction(&self) -> bool {
        matches!(self, Self::Add { options: AddOptions { ttl: Some(_), .. }, .. })
    }

    /// Rejects invalid options.
    pub(crate) fn check(&self) -> Result<(), Error> {
        match self {
            Self::Get { options, .. } => check_ttl(options.touch),
            Self::Put { options, .. } => check_ttl(options.ttl),
            Self::Add { options, .. } => options.check(),
            Self::Delete { .. } | Self::Exists { .. } | Self::Patch { .. } => Ok(()),
        }
    }

    /// Converts to the protocol message. In a batch or a transaction, `table` and `sequence` belong to
    /// the outer request and are left out here.
    pub(crate) fn to_wire(&self, table: &str, sequence: Option<v1::Sequence>) -> v1::Operation {
        let table = table.to_owned();
        let key = self.key().clone();
        match self {
            Self::Get { options, .. } => get_request(table, key, options).into(),
            Self::Exists { .. } => v1::ExistsRequest { table, key, ..Default::default() }.into(),
            Self::Put { value, options, .. } => {
                put_request(table, key, value.clone(), options, sequence).into()
            }
            Self::Delete { condition, .. } => {
                let condition = condition.map(Into::into);
                v1::DeleteRequest { table, key, condition, sequence, ..Default::default() }.into()
            }
            Self::Add { by, options, .. } => match options.ttl {
                Some(ttl) => add_with_ttl_request(table, key, *by, ttl, sequence).into(),
                None => modify_request(table, key, Change::Add(*by), options.condition, sequence).into(),
            },
            Self::Patch { patch, condition, .. } => {
                modify_request(table, key, patch.clone().into(), *condition, sequence).into()
            }
        }
    }

    /// Converts the protocol result of this operation.
    pub(crate) fn result(&self, result: v1::Result) -> Result<OperationResult, v1::Failure> {
        match (result.result, self) {
            (Some(ResultKind::Get(got)), _) => Ok(OperationResult::Get(got.item)),
            (Some(ResultKind::Put(put)), _) => Ok(OperationResult::Put(WriteOutcome::written(put.version))),
            (Some(ResultKind::Delete(deleted)), _) => Ok(OperationResult::Delete(deleted.into())),
            (Some(ResultKind::Exists(exists)), _) => Ok(OperationResult::Exists(exists.exists)),
            (Some(ResultKind::Modify(added)), Self::Add { .. }) => Ok(OperationResult::Add(added.into())),
            (Some(ResultKind::Modify(patched)), Self::Patch { .. }) => {
                Ok(OperationResult::Patch(WriteOutcome::written(patched.version)))
            }
            (Some(ResultKind::Txn(txn)), Self::Add { by, .. }) => {
                add_with_ttl_response(txn, *by).map(OperationResult::Add)
            }
            (Some(ResultKind::Failure(failure)), _) => {
                failure.current_version().and_then(|version| self.unmet(version)).ok_or(failure)
            }
            _ => Err(mismatched_result()),
        }
    }

    /// The result of this operation if its condition does not hold.
    fn unmet(&self, version: u64) -> Option<OperationResult> {
        match self {
            Self::Put { .. } => Some(OperationResult::Put(WriteOutcome::unmet(version))),
            Self::Delete { .. } => Some(OperationResult::Delete(DeleteOutcome::unmet(version))),
            Self::Add { .. } => Some(OperationResult::Add(AddOutcome::unmet(version))),
            Self::Patch { .. } => Some(OperationResult::Patch(WriteOutcome::unmet(version))),
            Self::Get { .. } | Self::Exists { .. } => None,
        }
    }
}

impl From<Condition> for v1::Condition {
    fn from(condition: Condition) -> Self {
        let is = match condition {
            Condition::Absent => Is::Exists(false),
            Condition::Exists => Is::Exists(true),
            Condition::Version(version) => Is::Version(version),
        };
        Self { is: Some(is) }
    }
}

impl From<Patch> for Change {
    fn from(patch: Patch) -> Self {
        match patch {
            Patch::Merge(patch) => Self::MergePatch(patch),
            Patch::Json(patch) => Self::JsonPatch(patch),
        }
    }
}

/// The protocol message of a get.
pub(crate) fn get_request(table: String, key: Bytes, options: &GetOptions) -> v1::GetRequest {
    v1::GetRequest {
        table,
        key,
        stale: options.stale,
        paths: options.paths.clone(),
        touch_ms: options.touch.map_or(0, |ttl| to_ms(ttl).max(1)),
        ..v1::GetRequest::default()
    }
}

/// The protocol message of a put.
pub(crate) fn put_request(
    table: String,
    key: Bytes,
    value: Bytes,
    options: &PutOptions,
    sequence: Option<v1::Sequence>,
) -> v1::PutRequest {
    v1::PutRequest {
        table,
        key,
        value,
        condition: options.condition.map(Into::into),
        ttl_ms: options.ttl.map_or(0, |ttl| to_ms(ttl).max(1)),
        expires_at_ms: options
            .expires_at
            .map_or(0, |time| to_ms(time.duration_since(UNIX_EPOCH).unwrap_or_default()).max(1)),
        content: options.content.into(),
        sequence,
        request_id: String::new(),
    }
}

/// The protocol message of a change that depends on the current value.
pub(crate) fn modify_request(
    table: String,
    key: Bytes,
    change: Change,
    condition: Option<Condition>,
    sequence: Option<v1::Sequence>,
) -> v1::ModifyRequest {
    let condition = condition.map(Into::into);
    v1::ModifyRequest {
        table,
        key,
        change: Some(change),
        condition,
        sequence,
        ..v1::ModifyRequest::default()
    }
}

/// The transaction that creates a counter with a TTL, or adds to it if it exists.
pub(crate) fn add_with_ttl_request(
    table: String,
    key: Bytes,
    by: i64,
    ttl: Duration,
    sequence: Option<v1::Sequence>,
) -> v1::TxnRequest {
    let options = PutOptions { ttl: Some(ttl), ..PutOptions::default() };
    let then = vec![Operation::put(key.clone(), by.to_string(), options).to_wire("", None)];
    let otherwise = vec![Operation::add(key.clone(), by).to_wire("", None)];
    let compares = vec![v1::Compare { key, that: Some(That::Exists(false)) }];
    v1::TxnRequest { table, compares, then, otherwise, sequence, ..v1::TxnRequest::default() }
}

/// Converts the response to [`add_with_ttl_request`].
pub(crate) fn add_with_ttl_response(txn: v1::TxnResponse, by: i64) -> Result<AddOutcome, v1::Failure> {
    match txn.results.into_iter().next().and_then(|result| result.result) {
        Some(ResultKind::Modify(added)) => Ok(added.into()),
        Some(ResultKind::Put(put)) => Ok(AddOutcome { applied: true, number: by, version: put.version }),
        _ => Err(mismatched_result()),
    }
}

/// Rejects a TTL of zero. Other stores take it for "never", but the item would expire at once.
pub(crate) fn check_ttl(ttl: Option<Duration>) -> Result<(), Error> {
    match ttl {
        Some(Duration::ZERO) => Err(Error::InvalidArgument("a TTL must be greater than zero".into())),
        _ => Ok(()),
    }
}

/// A duration in milliseconds, as in protocol messages.
pub(crate) fn to_ms(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
