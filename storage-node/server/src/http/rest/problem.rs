//! Maps errors to HTTP responses: `application/problem+json` (RFC 9457) with stable types for
//! programs.

use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use proto::v1::{Failure, Limit, Reason, error_detail::Detail};
use serde_json::{Map, Value};

pub(crate) use kind::Kind;

mod kind;

/// The media type of a problem.
pub(crate) const MEDIA_TYPE: &str = "application/problem+json";

/// REST clients do not follow redirects between nodes. They retry after this time.
const REDIRECT_DELAY_MS: u64 = 100;
const MAX_DETAIL_BYTES: usize = 16 << 10;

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
    pub(crate) fn new(kind: impl Into<Kind>, detail: impl Into<String>) -> Self {
        // A detail may repeat a part of the request.
        let mut detail = detail.into();
        detail.truncate(detail.floor_char_boundary(MAX_DETAIL_BYTES));
        Self { kind: kind.into(), detail, members: Map::new(), serialized_member: None, retry_after_ms: None }
    }

    /// The request is invalid.
    pub(crate) fn invalid(detail: impl Into<String>) -> Self {
        Self::new(Reason::InvalidRequest, detail)
    }

    /// The key does not exist.
    pub(crate) fn no_such_key() -> Self {
        Self::new(Reason::NoSuchKey, "there is no such key in this table")
    }

    /// A condition was not met, so nothing was changed. `version` is the current version of the
    /// key, 0 if it does not exist.
    pub(crate) fn condition_not_met(version: u64) -> Self {
        let detail = match version {
            0 => "the condition is not met: the key does not exist".to_owned(),
            version => format!("the condition is not met: the version of the key is {version}"),
        };
        let current = if version == 0 { Value::Null } else { version.into() };
        Self::new(Reason::ConditionNotMet, detail).with("currentVersion", current)
    }

    /// A change was made, but reading the new state failed. The plain error would make clients
    /// retry the change.
    #[must_use]
    pub(crate) fn after_change(self) -> Self {
        let detail = format!("the change was made, but the new state cannot be read: {}", self.detail);
        Self::new(Reason::OutcomeUnknown, detail)
    }

    /// A limit is exceeded by an unknown amount.
    pub(crate) fn over_limit(what: Limit, limit: u64) -> Self {
        let detail = format!("the {} exceeds the limit of {limit}", what.description());
        Self::new(Reason::OverLimit, detail).with("what", what.name()).with("limit", limit)
    }

    /// Adds a member to those of the RFC.
    #[must_use]
    pub(crate) fn with(mut self, name: &str, value: impl Into<Value>) -> Self {
        self.members.insert(name.to_owned(), value.into());
        self
    }

    /// Adds a member that is already serialized as JSON.
    #[must_use]
    pub(crate) fn with_serialized(self, name: &'static str, json: String) -> Self {
        Self { serialized_member: Some((name, json)), ..self }
    }

    /// Removes the retry delay, because a retry cannot succeed.
    #[must_use]
    pub(crate) fn without_retry(self) -> Self {
        Self { retry_after_ms: None, ..self }
    }

    /// The response body.
    pub(crate) fn to_text(&self) -> String {
        let mut text = self.to_json().to_string();
        if let Some((name, json)) = &self.serialized_member {
            text.pop();
            text = format!(r#"{text},"{name}":{json}}}"#);
        }
        text
    }

    /// The problem as a JSON object, without the member that is already serialized.
    pub(crate) fn to_json(&self) -> Value {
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
    fn from(failure: Failure) -> Self {
        if let Some(version) = failure.current_version() {
            return Self::condition_not_met(version);
        }
        let is_condition = failure.reason() == Reason::ConditionNotMet;
        let delay_ms = failure.retry_delay().and_then(|delay| u64::try_from(delay.as_millis()).ok());
        let problem = Self {
            retry_after_ms: delay_ms.or(failure.is_transient().then_some(REDIRECT_DELAY_MS)),
            ..Self::new(failure.reason(), failure.message)
        };
        match failure.detail.and_then(|detail| detail.detail) {
            // The version was rolled back.
            None if is_condition => problem.with("currentVersion", Value::Null),
            Some(Detail::OverLimit(over)) => {
                problem.with("what", over.what().name()).with("limit", over.limit).with("actual", over.actual)
            }
            Some(Detail::NotLeader(other)) => {
                let leader = Some(other.leader_address).filter(|address| !address.is_empty());
                problem.with("partition", other.partition).with("leaderAddress", leader)
            }
            Some(Detail::OutcomeUnknown(unknown)) => problem.with("why", unknown.why),
            Some(Detail::UnknownTable(unknown)) => problem.with("table", unknown.table),
            Some(Detail::BadCursor(bad)) => problem.with("why", bad.why),
            Some(Detail::BadToken(bad)) => problem.with("why", bad.why),
            Some(Detail::Compacted(gone)) => {
                problem.with("partition", gone.partition).with("oldest", gone.oldest)
            }
            Some(Detail::AlreadyExists(exists)) => problem.with("what", exists.what),
            Some(Detail::UniqueViolation(clash)) => {
                problem.with("index", clash.index).with("key", String::from_utf8_lossy(&clash.key))
            }
            Some(Detail::IndexNotReady(index)) => problem
                .with("index", index.index)
                .with("percent", index.percent)
                .with("failed", !index.failed.is_empty()),
            Some(Detail::UnknownIndex(index)) => problem.with("index", index.index),
            Some(Detail::WrongEpoch(_) | Detail::ConditionNotMet(_) | Detail::WrongCluster(_)) | None => {
                problem
            }
        }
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
        if self.kind == Kind::Of(Reason::Unauthenticated) {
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
    use std::time::Duration;

    use proto::failure;

    use super::*;

    #[test]
    fn each_shortage_has_its_own_type_and_delay() {
        for (failure, name, delay_ms) in [
            (failure::disk_nearly_full("a"), "disk-full", Some(5_000)),
            (Failure::new(Reason::StorageQuota, "why"), "storage-quota", None),
            (failure::rate_quota_exceeded("t", 1, Duration::from_secs(7)), "rate-quota", Some(7_000)),
            (failure::write_queue_full(), "write-queue-full", Some(20)),
        ] {
            let problem = Problem::from(failure);
            assert_eq!((problem.kind.name(), problem.retry_after_ms), (name, delay_ms));
        }
    }

    #[test]
    fn an_unknown_outcome_is_not_reported_as_a_failure() {
        let problem = Problem::from(failure::outcome_unknown("the leader went away"));
        assert_eq!(problem.kind, Kind::Of(Reason::OutcomeUnknown));
        let text = problem.to_json().to_string();
        assert!(text.contains("/problems/outcome-unknown") && !text.contains("fail"), "{text}");
    }

    #[test]
    fn typed_details_become_members() {
        let problem = Problem::from(failure::over_limit(Limit::KeyBytes, 8, 9)).to_json();
        assert_eq!(
            (&problem["limit"], &problem["actual"], &problem["status"]),
            (&8.into(), &9.into(), &413.into())
        );
        assert_eq!(problem["what"], "KEY_BYTES");
        let response = Problem::from(failure::write_queue_full()).into_response();
        assert_eq!(response.status(), StatusCode::TOO_MANY_REQUESTS);
        assert_eq!(response.headers()[header::RETRY_AFTER], "1");
    }
}
