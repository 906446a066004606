//! All problem types. The name of a released type never changes.

use axum::http::StatusCode;

/// A type of problem.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// A parameter, a header or the body is invalid.
    InvalidRequest,
    /// The body is not valid JSON, or does not match the schema of the request.
    InvalidJson,
    /// The JSON is nested too deeply.
    JsonTooDeep,
    /// The cursor does not belong to this scan.
    BadCursor,
    /// The read snapshot of the cursor has expired.
    SnapshotExpired,
    /// The resume token belongs to another watch.
    BadToken,
    /// The keys of an atomic batch or a command are in different slots.
    CrossSlot,
    /// The client has not authenticated, or its name or secret is wrong.
    Unauthenticated,
    /// The user lacks a right.
    PermissionDenied,
    /// A web page of an origin that is not allowed tries to write.
    OriginNotAllowed,
    /// The host name of the request is not allowed.
    HostNotAllowed,
    /// The table does not exist.
    NoSuchTable,
    /// The key does not exist.
    NoSuchKey,
    /// The index does not exist.
    NoSuchIndex,
    /// The node, move or path does not exist.
    NotFound,
    /// The path does not support the method.
    MethodNotAllowed,
    /// The body did not arrive in time.
    BodyTooSlow,
    /// The name is already in use.
    AlreadyExists,
    /// Another key already has this value in a unique index.
    NotUnique,
    /// The index is still being built, or its build has failed.
    IndexNotReady,
    /// The current state of the cluster does not allow the request.
    FailedPrecondition,
    /// A condition of the request is not met.
    ConditionNotMet,
    /// The stored value is not JSON, so it has no paths.
    ValueNotJson,
    /// A path of the patch does not exist in the value, or a test of the patch failed.
    PatchFailed,
    /// A Redis command has replied with an error.
    CommandFailed,
    /// The value violates the value constraint of the table.
    ViolatesConstraint,
    /// Another operation of the atomic batch failed.
    NotApplied,
    /// The changes after the resume token are no longer stored.
    Compacted,
    KeyTooLong,
    ValueTooLarge,
    /// The batch has too many operations.
    TooManyOperations,
    /// The batch has too many bytes.
    BatchTooLarge,
    /// The body has too many bytes.
    BodyTooLarge,
    /// Another limit is exceeded.
    OverLimit,
    /// The media type of the body is not supported.
    UnsupportedMediaType,
    /// The idempotency key was already used for another request.
    IdempotencyKeyReused,
    /// A quota or a rate limit is reached, or the disk is nearly full.
    ResourceExhausted,
    /// An internal error, which is a bug.
    Internal,
    /// The metadata leader runs an older version.
    NotSupported,
    /// No node could execute the request in time.
    Unavailable,
    /// This node is shutting down, and another node is the leader.
    NotLeader,
    /// The node belongs to no cluster yet.
    NoCluster,
    /// The partition map changed during the request.
    MapChanged,
    /// The memory limit for connections is reached.
    Overloaded,
    /// The deadline passed, and the request had no effect.
    DeadlineExceeded,
    /// It is not known whether the request was executed.
    OutcomeUnknown,
}

impl Kind {
    /// All types, in the order of their declaration.
    pub const ALL: [Self; 46] = [
        Self::InvalidRequest,
        Self::InvalidJson,
        Self::JsonTooDeep,
        Self::BadCursor,
        Self::SnapshotExpired,
        Self::BadToken,
        Self::CrossSlot,
        Self::Unauthenticated,
        Self::PermissionDenied,
        Self::OriginNotAllowed,
        Self::HostNotAllowed,
        Self::NoSuchTable,
        Self::NoSuchKey,
        Self::NoSuchIndex,
        Self::NotFound,
        Self::MethodNotAllowed,
        Self::BodyTooSlow,
        Self::AlreadyExists,
        Self::NotUnique,
        Self::IndexNotReady,
        Self::FailedPrecondition,
        Self::ConditionNotMet,
        Self::ValueNotJson,
        Self::PatchFailed,
        Self::CommandFailed,
        Self::ViolatesConstraint,
        Self::NotApplied,
        Self::Compacted,
        Self::KeyTooLong,
        Self::ValueTooLarge,
        Self::TooManyOperations,
        Self::BatchTooLarge,
        Self::BodyTooLarge,
        Self::OverLimit,
        Self::UnsupportedMediaType,
        Self::IdempotencyKeyReused,
        Self::ResourceExhausted,
        Self::Internal,
        Self::NotSupported,
        Self::Unavailable,
        Self::NotLeader,
        Self::NoCluster,
        Self::MapChanged,
        Self::Overloaded,
        Self::DeadlineExceeded,
        Self::OutcomeUnknown,
    ];

    /// The name of the type, which is the last part of its URI.
    pub const fn name(self) -> &'static str {
        self.row().0
    }

    /// The URI reference that identifies the type.
    pub fn type_uri(self) -> String {
        format!("/problems/{}", self.name())
    }

    /// The HTTP status of the response.
    pub fn status(self) -> StatusCode {
        StatusCode::from_u16(self.row().1).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
    }

    /// The summary, the same for each occurrence.
    pub const fn title(self) -> &'static str {
        self.row().2
    }

    const fn row(self) -> (&'static str, u16, &'static str) {
        match self {
            Self::InvalidRequest => ("invalid-request", 400, "The request is invalid"),
            Self::InvalidJson => ("invalid-json", 400, "The body is not valid JSON for this request"),
            Self::JsonTooDeep => ("json-too-deep", 400, "The JSON is nested too deeply"),
            Self::BadCursor => ("bad-cursor", 400, "The cursor does not belong to this scan"),
            Self::SnapshotExpired => ("snapshot-expired", 410, "The read snapshot of the cursor has expired"),
            Self::BadToken => ("bad-token", 400, "The resume token belongs to another watch"),
            Self::CrossSlot => ("cross-slot", 400, "The keys of the request are in different slots"),
            Self::Unauthenticated => ("unauthenticated", 401, "A user name and a secret are required"),
            Self::PermissionDenied => ("permission-denied", 403, "The user lacks a right"),
            Self::OriginNotAllowed => {
                ("origin-not-allowed", 403, "Web pages of this origin are not allowed to write")
            }
            Self::HostNotAllowed => ("host-not-allowed", 421, "This host name is not allowed"),
            Self::NoSuchTable => ("no-such-table", 404, "The table does not exist"),
            Self::NoSuchKey => ("no-such-key", 404, "The key does not exist"),
            Self::NoSuchIndex => ("no-such-index", 404, "The index does not exist"),
            Self::NotFound => ("not-found", 404, "The resource does not exist"),
            Self::MethodNotAllowed => ("method-not-allowed", 405, "The path does not support this method"),
            Self::BodyTooSlow => ("body-too-slow", 408, "The body did not arrive in time"),
            Self::AlreadyExists => ("already-exists", 409, "The name is already in use"),
            Self::NotUnique => ("not-unique", 409, "Another key already has this value in a unique index"),
            Self::IndexNotReady => {
                ("index-not-ready", 409, "The index is still being built, or its build has failed")
            }
            Self::FailedPrecondition => {
                ("failed-precondition", 409, "The current state of the cluster does not allow the request")
            }
            Self::ValueNotJson => ("value-not-json", 409, "The stored value is not JSON"),
            Self::PatchFailed => ("patch-failed", 409, "The patch does not apply to the stored value"),
            Self::CommandFailed => ("command-failed", 409, "The command has replied with an error"),
            Self::ViolatesConstraint => {
                ("value-violates-constraint", 422, "The value violates the value constraint of the table")
            }
            Self::ConditionNotMet => {
                ("condition-not-met", 412, "The condition is not met; the request had no effect")
            }
            Self::NotApplied => ("not-applied", 424, "Another operation of the atomic batch failed"),
            Self::Compacted => ("compacted", 410, "The changes after the resume token are no longer stored"),
            Self::KeyTooLong => ("key-too-long", 413, "The key is too long"),
            Self::ValueTooLarge => ("value-too-large", 413, "The value is too large"),
            Self::TooManyOperations => ("too-many-operations", 413, "The batch has too many operations"),
            Self::BatchTooLarge => ("batch-too-large", 413, "The batch has too many bytes"),
            Self::BodyTooLarge => ("body-too-large", 413, "The body has too many bytes"),
            Self::OverLimit => ("over-limit", 413, "A limit is exceeded"),
            Self::UnsupportedMediaType => {
                ("unsupported-media-type", 415, "The media type of the body is not supported")
            }
            Self::IdempotencyKeyReused => {
                ("idempotency-key-reused", 422, "The idempotency key was already used for another request")
            }
            Self::ResourceExhausted => (
                "resource-exhausted",
                429,
                "A quota or a rate limit is reached, or a node has no room for more data or replicas; the request had no effect",
            ),
            Self::Internal => ("internal", 500, "Internal error"),
            Self::NotSupported => ("not-supported", 501, "The metadata leader runs an older version"),
            Self::Unavailable => ("unavailable", 503, "Temporarily unavailable; the request had no effect"),
            Self::NotLeader => ("not-leader", 503, "This node is not the leader; the request had no effect"),
            Self::NoCluster => ("no-cluster", 503, "This node belongs to no cluster yet"),
            Self::MapChanged => {
                ("map-changed", 503, "The partition map has changed; the request had no effect")
            }
            Self::Overloaded => ("overloaded", 503, "The memory limit for connections is reached"),
            Self::DeadlineExceeded => {
                ("deadline-exceeded", 504, "The deadline passed before there was a result")
            }
            Self::OutcomeUnknown => {
                ("outcome-unknown", 504, "It is not known whether the request was executed")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn type_names_are_unique_and_valid() {
        let names: BTreeSet<_> = Kind::ALL.iter().map(|kind| kind.name()).collect();
        assert_eq!(names.len(), Kind::ALL.len());
        assert!(Kind::ALL.is_sorted());
        assert!(
            names.iter().all(|name| name.chars().all(|c| c.is_ascii_lowercase() || c == '-')),
            "{names:?}"
        );
    }
}
