//! Conversion of the results of a command's operations to its reply.

use bytes::Bytes;
use proto::v1::{CopyRequest, Failure, Item, ModifyRequest, Result as OperationResult};
use proto::{ResultKind, TypedOperation};

use super::errors;
use super::reply::Reply;

/// The form of a command's reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Shape {
    /// The value of one item, or null.
    Value,
    /// The previous value, or null.
    PreviousValue,
    /// `OK`, or null if a condition did not hold.
    OkOrNull,
    /// `OK` if all operations succeeded.
    AllOk,
    /// 1 if the operation was applied, else 0.
    Applied,
    /// The number of operations that were applied or found their key.
    Count,
    /// An array with the value of each key, or null.
    Values,
    Number,
    /// The new decimal number.
    Decimal,
    /// The length of the new value.
    NewLength,
    /// The length of the value that was read.
    Length,
    /// A range of the value, as in Redis: both ends included, negative offsets count from the end.
    Range(i64, i64),
    TtlSeconds,
    TtlMilliseconds,
    /// The expiry time, in seconds since 1970.
    ExpirySeconds,
    /// The expiry time, in milliseconds since 1970.
    ExpiryMilliseconds,
    /// The type of the value: `string` or `none`.
    Type,
    /// `OK`, or an error if the key does not exist.
    Renamed,
    /// 1 or 0, or an error if the key does not exist.
    RenamedIfNew,
    /// 1 if a transaction's conditions held, else 0.
    Succeeded,
    /// The approximate size of the item in bytes.
    MemoryUsage,
    /// The encoding that Redis would use for the value.
    Encoding,
    /// The reference count, which is always 1.
    RefCount,
    /// Null if the key does not exist, else the error for an invalid expiry time of GETEX.
    NullOr(InvalidExpiry),
}

/// Why an expiry time is invalid.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InvalidExpiry {
    NotAnInteger,
    /// It is in the past, or too far in the future.
    Invalid,
}

const NO_SUCH_KEY: &str = "no such key";
/// The bytes that an item takes in addition to its key and value.
const ITEM_OVERHEAD_BYTES: u64 = 17;

impl Shape {
    /// The reply to a command. `results` are the results of all its operations.
    pub fn reply(self, results: Vec<OperationResult>) -> Reply {
        let mut outcomes = Vec::with_capacity(results.len());
        let mut failures = Vec::new();
        for result in results {
            match result.result {
                Some(ResultKind::Failure(failure)) => failures.push(failure),
                Some(outcome) => outcomes.push(outcome),
                None => return Reply::err("an operation had no result"),
            }
        }
        if !failures.is_empty() {
            return failure_reply(&outcomes, &failures);
        }
        match self {
            Self::Count => {
                let done = outcomes.iter().filter(|outcome| is_applied(outcome)).count();
                Reply::count(done)
            }
            Self::Values => Reply::Array(outcomes.into_iter().map(|outcome| value(item(outcome))).collect()),
            Self::AllOk => Reply::OK,
            _ => match outcomes.pop() {
                Some(outcome) => self.single_reply(outcome),
                None => Reply::err("an operation had no result"),
            },
        }
    }

    fn single_reply(self, outcome: ResultKind) -> Reply {
        match self {
            Self::Value | Self::PreviousValue => value(item(outcome)),
            Self::OkOrNull if is_applied(&outcome) => Reply::OK,
            Self::OkOrNull => Reply::Null,
            Self::Applied | Self::Succeeded => Reply::Integer(is_applied(&outcome).into()),
            Self::Number | Self::Decimal | Self::NewLength => match ModifyRequest::response(outcome) {
                Ok(modified) => match self {
                    Self::Number => Reply::Integer(modified.number),
                    Self::Decimal => Reply::bulk(modified.decimal),
                    _ => length(modified.size),
                },
                Err(failure) => errors::from_failure(&failure),
            },
            Self::Renamed | Self::RenamedIfNew => match CopyRequest::response(outcome) {
                Ok(copied) if copied.source_absent => Reply::err(NO_SUCH_KEY),
                Ok(_) if self == Self::Renamed => Reply::OK,
                Ok(copied) => Reply::Integer(copied.applied.into()),
                Err(failure) => errors::from_failure(&failure),
            },
            Self::NullOr(_) if !is_applied(&outcome) => Reply::Null,
            Self::NullOr(InvalidExpiry::NotAnInteger) => {
                Reply::err("value is not an integer or out of range")
            }
            Self::NullOr(InvalidExpiry::Invalid) => Reply::err("invalid expire time in 'getex' command"),
            Self::Type if is_applied(&outcome) => Reply::Status("string"),
            Self::Type => Reply::Status("none"),
            _ => self.item_reply(item(outcome)),
        }
    }

    fn item_reply(self, item: Option<Item>) -> Reply {
        match self {
            Self::Length => length(item.map_or(0, |item| item.size)),
            Self::Range(start, end) => {
                let value = item.map(|item| item.value).unwrap_or_default();
                Reply::Bulk(value_range(&value, start, end))
            }
            Self::MemoryUsage => item
                .map_or(Reply::Null, |item| length(item.key.len() as u64 + item.size + ITEM_OVERHEAD_BYTES)),
            Self::RefCount => item.map_or(Reply::Null, |_| Reply::Integer(1)),
            Self::Encoding => item.map_or(Reply::Null, |item| {
                let whole = state_machine::partition::modify::parse_integer(&item.value).is_some();
                let short = item.value.len() <= 44;
                Reply::bulk(if whole {
                    "int"
                } else if short {
                    "embstr"
                } else {
                    "raw"
                })
            }),
            _ => {
                let Some(item) = item else { return Reply::Integer(-2) };
                let milliseconds = match self {
                    Self::TtlSeconds | Self::TtlMilliseconds => item.ttl_ms,
                    _ => item.expires_at_ms,
                };
                let Some(milliseconds) = milliseconds.and_then(|ms| i64::try_from(ms).ok()) else {
                    return Reply::Integer(-1);
                };
                match self {
                    Self::TtlSeconds | Self::ExpirySeconds => {
                        Reply::Integer(milliseconds.saturating_add(500) / 1000)
                    }
                    _ => Reply::Integer(milliseconds),
                }
            }
        }
    }
}

/// The error for a command with failed operations. If some operations were or may have been
/// applied, the error says that, and not why the others failed. A client must not take such a
/// command for one that had no effect.
fn failure_reply(outcomes: &[ResultKind], failures: &[Failure]) -> Reply {
    if let Some(unknown) = failures.iter().find(|failure| failure.is_unknown()) {
        return errors::from_failure(unknown);
    }
    let reads = |outcome: &&ResultKind| matches!(outcome, ResultKind::Get(_) | ResultKind::Exists(_));
    let done = outcomes.iter().filter(|outcome| !reads(outcome) && is_applied(outcome)).count();
    match failures.first() {
        Some(first) if done == 0 => errors::from_failure(first),
        _ => {
            let all = outcomes.len() + failures.len();
            Reply::Error(format!("UNKNOWN only {done} of {all} keys were changed: read them to see which"))
        }
    }
}

fn item(outcome: ResultKind) -> Option<Item> {
    match outcome {
        ResultKind::Get(got) => got.item,
        ResultKind::Modify(modified) => modified.before,
        _ => None,
    }
}

fn value(item: Option<Item>) -> Reply {
    item.map_or(Reply::Null, |item| Reply::Bulk(item.value))
}

fn is_applied(outcome: &ResultKind) -> bool {
    match outcome {
        ResultKind::Get(got) => got.item.is_some(),
        ResultKind::Put(put) => put.applied,
        ResultKind::Delete(deleted) => deleted.deleted,
        ResultKind::Exists(exists) => exists.exists,
        ResultKind::Modify(modified) => modified.applied,
        ResultKind::Copy(copied) => copied.applied,
        ResultKind::Txn(txn) => txn.succeeded,
        ResultKind::Batch(batch) => batch.applied,
        ResultKind::Clear(_) => true,
        ResultKind::Failure(_) => false,
    }
}

fn length(length: u64) -> Reply {
    Reply::Integer(i64::try_from(length).unwrap_or(i64::MAX))
}

/// A range of a value. Both ends are included, and negative offsets count from the end.
fn value_range(value: &Bytes, start: i64, end: i64) -> Bytes {
    let length = i64::try_from(value.len()).unwrap_or(i64::MAX);
    if start < 0 && end < 0 && start > end {
        return Bytes::new();
    }
    let absolute = |offset: i64| if offset < 0 { (length + offset).max(0) } else { offset };
    let (start, end) = (absolute(start), absolute(end).min(length - 1));
    if start > end || length == 0 {
        return Bytes::new();
    }
    match (usize::try_from(start), usize::try_from(end + 1)) {
        (Ok(start), Ok(end)) if end <= value.len() => value.slice(start..end),
        _ => Bytes::new(),
    }
}

#[cfg(test)]
mod tests {
    use proto::failure;
    use proto::v1::{DeleteResponse, PutResponse};

    use super::*;

    #[test]
    fn a_partly_applied_command_is_reported_as_unknown() {
        let put = || ResultKind::Put(PutResponse { applied: true, ..PutResponse::default() });
        let absent = || ResultKind::Delete(DeleteResponse::default());
        let retry = || ResultKind::Failure(failure::retry_after("retry later; nothing was done", 5));
        let unknown = || ResultKind::Failure(failure::outcome_unknown("the leader is gone"));
        let reply = |all: Vec<ResultKind>| {
            let results = all.into_iter().map(OperationResult::from).collect();
            match Shape::AllOk.reply(results) {
                Reply::Error(text) => text,
                other => format!("{other:?}"),
            }
        };
        assert!(reply(vec![retry(), retry()]).starts_with("TRYAGAIN"));
        assert!(reply(vec![absent(), retry()]).starts_with("TRYAGAIN"), "there was nothing to delete");
        assert_eq!(
            reply(vec![retry(), put(), retry()]),
            "UNKNOWN only 1 of 3 keys were changed: read them to see which"
        );
        assert!(reply(vec![put(), retry(), unknown()]).contains("the leader is gone"));
    }

    #[test]
    fn ranges_are_computed_as_in_redis() {
        let value = Bytes::from_static(b"This is a string");
        let range = |start, end| String::from_utf8(value_range(&value, start, end).to_vec()).unwrap();
        assert_eq!(range(0, 3), "This");
        assert_eq!(range(-3, -1), "ing");
        assert_eq!(range(0, -1), "This is a string");
        assert_eq!(range(10, 100), "string");
        assert_eq!(range(5, 3), "");
        assert_eq!(range(-1, -3), "");
        assert_eq!(range(-100, -100), "T");
        assert_eq!(range(i64::MIN, i64::MAX), "This is a string");
        assert_eq!(value_range(&Bytes::new(), 0, -1), "");
    }
}
