//! Maps errors to HTTP responses: `application/problem+json` (RFC 9457) with stable types for
//! programs.

use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use proto::failure;
use proto::v1::{Failure, error_detail::Detail, unsuitable::Why};
use serde_json::{Map, Value, json};
use tonic::Code;

pub use kind::Kind;

mod kind;

/// The media type of a problem.
pub const MEDIA_TYPE: &str = "application/problem+json";

/// An error response.
#[derive(Debug, Clone, PartialEq)]
pub struct Problem {
    /// The type of the problem.
    pub kind: Kind,
    detail: String,
    members: Map<String, Value>,
    /// A member that is already serialized. It stays as it is, because numbers may have more digits
    /// than `Value` keeps.
    serialized_member: Option<(&'static str, String)>,
    retry_after_ms: Option<u64>,
}

impl Problem {
    /// Creates a problem of a type, with a sentence about this occurrence.
    pub fn new(kind: Kind, detail: impl Into<String>) -> Self {
        Self {
            kind,
            detail: detail.into(),
            members: Map::new(),
            serialized_member: None,
            retry_after_ms: None,
        }
    }

    /// The request is invalid.
    pub fn invalid(detail: impl Into<String>) -> Self {
        Self::new(Kind::InvalidRequest, detail)
    }

    /// The key does not exist.
    pub fn no_such_key() -> Self {
        Self::new(Kind::NoSuchKey, "there is no such key in this table")
    }

    /// A condition was not met, so nothing was changed. `version` is the current version of the
    /// key, 0 if it does not exist.
    pub fn condition_not_met(version: u64) -> Self {
        let detail = match version {
            0 => "the condition is not met: the key does not exist".to_owned(),
            version => format!("the condition is not met: the version of the key is {version}"),
        };
        let current = if version == 0 { Value::Null } else { version.into() };
        Self::new(Kind::ConditionNotMet, detail).with("currentVersion", current)
    }

    /// A change was made, but reading the new state failed. The plain error would make clients
    /// retry the change.
    #[must_use]
    pub fn after_change(self) -> Self {
        let detail = format!("the change was made, but the new state cannot be read: {}", self.detail);
        Self::new(Kind::OutcomeUnknown, detail)
    }

    /// The node belongs to no cluster yet, so it has no data.
    pub fn no_cluster(failure: Failure) -> Self {
        Self { retry_after_ms: Some(1_000), ..Self::new(Kind::NoCluster, failure.message) }
    }

    /// A limit is exceeded.
    pub fn over_limit(kind: Kind, what: &str, limit: u64) -> Self {
        Self::new(kind, format!("the {what} exceeds the limit of {limit}")).with("limit", limit)
    }

    /// Adds a member to those of the RFC.
    #[must_use]
    pub fn with(mut self, name: &str, value: impl Into<Value>) -> Self {
        self.members.insert(name.to_owned(), value.into());
        self
    }

    /// Adds a member that is already serialized as JSON.
    #[must_use]
    pub fn with_serialized(self, name: &'static str, json: String) -> Self {
        Self { serialized_member: Some((name, json)), ..self }
    }

    /// Sets the delay after which a retry can succeed.
    #[must_use]
    pub fn retry_after(mut self, milliseconds: u64) -> Self {
        self.retry_after_ms = Some(milliseconds);
        self
    }

    /// Removes the retry delay, because a retry cannot succeed.
    #[must_use]
    pub fn without_retry(self) -> Self {
        Self { retry_after_ms: None, ..self }
    }

    /// The response body.
    pub fn to_text(&self) -> String {
        let mut text = self.to_json().to_string();
        if let Some((name, json)) = &self.serialized_member {
            text.pop();
            text = format!(r#"{text},"{name}":{json}}}"#);
        }
        text
    }

    /// The problem as a JSON object, without the member that is already serialized.
    pub fn to_json(&self) -> Value {
        let mut object = self.members.clone();
        object.insert("type".to_owned(), self.kind.type_uri().into());
        object.insert("title".to_owned(), self.kind.title().into());
        object.insert("status".to_owned(), self.kind.status().as_u16().into());
        object.insert("detail".to_owned(), self.detail.clone().into());
        if let Some(milliseconds) = self.retry_after_ms {
            object.insert("retryAfterMilliseconds".to_owned(), milliseconds.into());
        }
        Value::Object(object)
    }
}

impl From<Failure> for Problem {
    fn from(failed: Failure) -> Self {
        let code = Code::from(failed.code);
        let is_queue_full = failed == failure::write_queue_full();
        let plain = |kind| Self::new(kind, failed.message.clone());
        match failed.reason() {
            Some(Detail::OverLimit(over)) => {
                let problem = plain(kind_of_limit(&over.what)).with("what", over.what.clone());
                problem.with("limit", over.limit).with("actual", over.actual)
            }
            Some(Detail::RetryAfter(later)) => {
                let kind = match code {
                    _ if is_queue_full => Kind::ResourceExhausted,
                    Code::ResourceExhausted => Kind::ResourceExhausted,
                    _ => Kind::Unavailable,
                };
                plain(kind).retry_after(later.milliseconds)
            }
            Some(Detail::NotLeader(other)) => {
                let leader = match other.leader_address.as_str() {
                    "" => Value::Null,
                    address => json!(address),
                };
                plain(Kind::NotLeader)
                    .with("partition", other.partition)
                    .with("leaderAddress", leader)
                    .retry_after(100)
            }
            Some(Detail::WrongEpoch(_)) => plain(Kind::MapChanged).retry_after(100),
            Some(Detail::OutcomeUnknown(unknown)) => {
                plain(Kind::OutcomeUnknown).with("why", unknown.why.clone())
            }
            Some(Detail::CrossSlot(_)) => plain(Kind::CrossSlot),
            Some(Detail::UnknownTable(unknown)) => {
                plain(Kind::NoSuchTable).with("table", unknown.table.clone())
            }
            Some(Detail::SnapshotExpired(_)) => plain(Kind::SnapshotExpired),
            Some(Detail::BadCursor(bad)) => plain(Kind::BadCursor).with("why", bad.why.clone()),
            Some(Detail::BadToken(bad)) => plain(Kind::BadToken).with("why", bad.why.clone()),
            Some(Detail::Compacted(gone)) => {
                plain(Kind::Compacted).with("partition", gone.partition).with("oldest", gone.oldest)
            }
            Some(Detail::AlreadyExists(exists)) => {
                plain(Kind::AlreadyExists).with("what", exists.what.clone())
            }
            Some(Detail::UniqueViolation(clash)) => {
                let key = String::from_utf8_lossy(&clash.key).into_owned();
                plain(Kind::NotUnique).with("index", clash.index.clone()).with("key", key)
            }
            Some(Detail::IndexNotReady(index)) => plain(Kind::IndexNotReady)
                .with("index", index.index.clone())
                .with("percent", index.percent)
                .with("failed", !index.failed.is_empty()),
            Some(Detail::UnknownIndex(index)) => plain(Kind::NoSuchIndex).with("index", index.index.clone()),
            Some(Detail::Unsuitable(unsuitable)) => plain(kind_of_why(unsuitable.why())),
            Some(Detail::SequenceReused(_)) => plain(Kind::IdempotencyKeyReused),
            Some(Detail::ConditionNotMet(_)) => plain(Kind::ConditionNotMet),
            Some(Detail::WrongCluster(_)) => plain(Kind::FailedPrecondition),
            None => plain(kind_of_code(code)),
        }
    }
}

fn kind_of_why(why: Why) -> Kind {
    match why {
        Why::NotJson => Kind::ValueNotJson,
        Why::NoSuchKey => Kind::NoSuchKey,
        Why::NoSuchPath | Why::TestFailed | Why::TooDeep => Kind::PatchFailed,
        Why::TooLong => Kind::ValueTooLarge,
        Why::TooMuchWork => Kind::OverLimit,
        Why::ViolatesConstraint => Kind::ViolatesConstraint,
        // These have no kind of their own: the message of the failure explains them.
        Why::Unspecified
        | Why::WrongType
        | Why::NotAnInteger
        | Why::NotANumber
        | Why::Overflow
        | Why::NotFinite => Kind::FailedPrecondition,
    }
}

fn kind_of_limit(what: &str) -> Kind {
    match what {
        "length of the key in bytes" => Kind::KeyTooLong,
        "length of the value in bytes" => Kind::ValueTooLarge,
        "number of operations" => Kind::TooManyOperations,
        "size of the batch in bytes" => Kind::BatchTooLarge,
        _ => Kind::OverLimit,
    }
}

fn kind_of_code(code: Code) -> Kind {
    match code {
        Code::InvalidArgument | Code::OutOfRange => Kind::InvalidRequest,
        Code::Unauthenticated => Kind::Unauthenticated,
        Code::PermissionDenied => Kind::PermissionDenied,
        Code::NotFound => Kind::NotFound,
        Code::AlreadyExists => Kind::AlreadyExists,
        // Data loss: a backup is damaged.
        Code::FailedPrecondition | Code::Aborted | Code::DataLoss => Kind::FailedPrecondition,
        Code::ResourceExhausted => Kind::ResourceExhausted,
        Code::Unavailable | Code::Cancelled => Kind::Unavailable,
        Code::DeadlineExceeded => Kind::DeadlineExceeded,
        Code::Unimplemented => Kind::NotSupported,
        // `Unknown` without a typed reason is a bug: an unknown outcome always has its own reason.
        _ => Kind::Internal,
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let mut response = (self.kind.status(), self.to_text()).into_response();
        let headers = response.headers_mut();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(MEDIA_TYPE));
        // Caches must not store temporary errors.
        headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
        if let Some(milliseconds) = self.retry_after_ms {
            headers.insert(header::RETRY_AFTER, milliseconds.div_ceil(1_000).max(1).into());
        }
        if self.kind == Kind::Unauthenticated {
            // Programs such as wget send their secret only after this challenge.
            let challenge = HeaderValue::from_static("Basic realm=\"Trilith\"");
            headers.insert(header::WWW_AUTHENTICATE, challenge);
        }
        if self.kind.status() == StatusCode::REQUEST_TIMEOUT {
            headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        response
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kind(failure: Failure) -> Kind {
        Problem::from(failure).kind
    }

    #[test]
    fn failures_map_to_their_problem_types() {
        assert_eq!(kind(failure::over_limit("length of the key in bytes", 8, 9)), Kind::KeyTooLong);
        assert_eq!(kind(failure::over_limit("length of the value in bytes", 8, 9)), Kind::ValueTooLarge);
        assert_eq!(kind(failure::over_limit("number of operations", 8, 9)), Kind::TooManyOperations);
        assert_eq!(kind(failure::over_limit("size of the batch in bytes", 8, 9)), Kind::BatchTooLarge);
        assert_eq!(kind(failure::unknown_table("t")), Kind::NoSuchTable);
        assert_eq!(kind(failure::cross_slot()), Kind::CrossSlot);
        assert_eq!(kind(failure::write_queue_full()), Kind::ResourceExhausted);
        assert_eq!(kind(failure::disk_nearly_full("a")), Kind::ResourceExhausted);
        assert_eq!(kind(failure::no_leader_in_time(placement::PartitionId(3))), Kind::Unavailable);
        assert_eq!(kind(failure::bad_cursor("it is old")), Kind::BadCursor);
        assert_eq!(kind(failure::permission_denied("ann", "write")), Kind::PermissionDenied);
        assert_eq!(kind(failure::internal("no")), Kind::Internal);
    }

    #[test]
    fn an_unknown_outcome_is_not_reported_as_a_failure() {
        let problem = Problem::from(failure::outcome_unknown("the leader went away"));
        assert_eq!(problem.kind, Kind::OutcomeUnknown);
        let text = problem.to_json().to_string();
        assert!(text.contains("/problems/outcome-unknown") && !text.contains("fail"), "{text}");
    }

    #[test]
    fn typed_details_become_members() {
        let problem = Problem::from(failure::over_limit("length of the key in bytes", 8, 9)).to_json();
        assert_eq!(
            (&problem["limit"], &problem["actual"], &problem["status"]),
            (&8.into(), &9.into(), &413.into())
        );
        let response = Problem::from(failure::write_queue_full()).into_response();
        assert_eq!(response.status(), StatusCode::TOO_MANY_REQUESTS);
        assert_eq!(response.headers()[header::RETRY_AFTER], "1");
    }
}
