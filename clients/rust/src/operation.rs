//! Operations as values, for batches, transactions and pipelines, and their results.

use std::time::Duration;

use bytes::Bytes;
use proto::ResultKind;
use proto::failure::mismatched_result;
use proto::v1::condition::Is;
use proto::v1::modify_request::Change;
use proto::v1::{self, ContentKind, DeleteResponse, Item, PutResponse, Retry};

use crate::error::Error;

/// The condition of a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Condition {
    /// The key must not exist.
    Absent,
    /// The key must exist.
    Exists,
    /// The key's version must be this one.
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
    /// The condition of the write.
    pub condition: Option<Condition>,
    /// The content type of the value.
    pub content: ContentKind,
}

/// One operation on one key.
#[derive(Debug, Clone, PartialEq)]
pub enum Operation {
    /// Reads a key.
    Get {
        /// The key.
        key: Bytes,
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
}

/// The result of an operation.
#[derive(Debug, Clone, PartialEq)]
pub enum OperationResult {
    /// The item of a get, if it exists.
    Get(Option<Item>),
    /// The result of a put.
    Put(PutResponse),
    /// The result of a delete.
    Delete(DeleteResponse),
    /// Whether the key exists.
    Exists(bool),
}

impl PutOptions {
    /// Rejects a TTL of zero. Other stores take it for "never", but the item would expire at once.
    pub(crate) fn check(&self) -> Result<(), Error> {
        match self.ttl {
            Some(Duration::ZERO) => Err(Error::InvalidArgument("a TTL must be greater than zero".to_owned())),
            _ => Ok(()),
        }
    }
}

impl Operation {
    /// Reads a key.
    pub fn get(key: impl Into<Bytes>) -> Self {
        Self::Get { key: key.into() }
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

    /// The key of the operation.
    pub fn key(&self) -> &Bytes {
        match self {
            Self::Get { key } | Self::Put { key, .. } | Self::Delete { key, .. } | Self::Exists { key } => {
                key
            }
        }
    }

    /// Whether the operation is a write.
    pub fn is_write(&self) -> bool {
        matches!(self, Self::Put { .. } | Self::Delete { .. })
    }

    /// The approximate size in a request.
    pub fn size(&self) -> usize {
        const OVERHEAD_BYTES: usize = 64;
        let value = if let Self::Put { value, .. } = self { value.len() } else { 0 };
        self.key().len() + value + OVERHEAD_BYTES
    }

    /// Rejects invalid options.
    pub(crate) fn check(&self) -> Result<(), Error> {
        if let Self::Put { options, .. } = self { options.check() } else { Ok(()) }
    }

    /// Converts to the protocol message. In a batch or a transaction, `table` and `retry` belong to
    /// the outer request and are left out here.
    pub(crate) fn to_wire(&self, table: &str, retry: Option<Retry>) -> v1::Operation {
        let (table, key) = (table.to_owned(), self.key().clone());
        match self {
            Self::Get { .. } => v1::GetRequest { table, key, ..v1::GetRequest::default() }.into(),
            Self::Exists { .. } => v1::ExistsRequest { table, key, stale: false }.into(),
            Self::Put { value, options, .. } => put_request(table, key, value.clone(), options, retry).into(),
            Self::Delete { condition, .. } => {
                let condition = condition.map(Into::into);
                v1::DeleteRequest { table, key, condition, retry }.into()
            }
        }
    }
}

impl From<Condition> for v1::Condition {
    fn from(condition: Condition) -> Self {
        let is = match condition {
            Condition::Absent => Is::Absent(true),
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
        touch_ms: options.touch.map_or(0, to_ms),
        ..v1::GetRequest::default()
    }
}

/// The protocol message of a put.
pub(crate) fn put_request(
    table: String,
    key: Bytes,
    value: Bytes,
    options: &PutOptions,
    retry: Option<Retry>,
) -> v1::PutRequest {
    v1::PutRequest {
        table,
        key,
        value,
        condition: options.condition.map(Into::into),
        ttl_ms: options.ttl.map_or(0, |ttl| to_ms(ttl).max(1)),
        content: options.content.into(),
        retry,
    }
}

/// Converts a protocol result.
pub(crate) fn result_of(result: v1::Result) -> Result<OperationResult, v1::Failure> {
    match result.result {
        Some(ResultKind::Get(got)) => Ok(OperationResult::Get(got.item)),
        Some(ResultKind::Put(put)) => Ok(OperationResult::Put(put)),
        Some(ResultKind::Delete(deleted)) => Ok(OperationResult::Delete(deleted)),
        Some(ResultKind::Exists(exists)) => Ok(OperationResult::Exists(exists.exists)),
        Some(ResultKind::Failure(failure)) => Err(failure),
        _ => Err(mismatched_result()),
    }
}

/// A duration in milliseconds, as in protocol messages.
pub(crate) fn to_ms(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
