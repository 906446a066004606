//! The table of errors. The codes of all protocols, the decisions of all clients, their contract cases and
//! the reference page are derived from it. `tests/error_files` writes the files.

use super::row::{ClientError, Outcome, Redis, Retry, Row};
use crate::code::Code;
use crate::v1::Reason;

macro_rules! table {
    ($(
        $reason:ident: $summary:literal,
        $outcome:ident, $retry:expr, $client:ident,
        [$grpc:ident, $http_status:literal $problem_type:literal, $redis:expr, $text:literal];
    )+) => {
        impl Reason {
            /// All reasons that a node sends.
            pub const ALL: &[Self] = &[$(Self::$reason),+];

            /// The row in the table of errors.
            pub const fn row(self) -> &'static Row {
                use Redis::{Close, Error, Wait};
                use Retry::{
                    AfterChange, AfterJoin, FewTimes, IfRepeatable, IfSequenced, Later, Never, Redirect, Soon,
                };
                match self {
                    // The failure of a proxy or of a newer release promises nothing.
                    Self::Unspecified => Self::Internal.row(),
                    $(Self::$reason => &Row {
                        summary: $summary,
                        outcome: Outcome::$outcome,
                        retry: $retry,
                        client: ClientError::$client,
                        grpc: Code::$grpc,
                        http_status: $http_status,
                        problem_type: $problem_type,
                        redis: $redis,
                        text: $text,
                    },)+
                }
            }
        }
    };
}

// reason: summary,
//     outcome, retry, error of the clients,
//     [gRPC, REST, Redis, text];
table! {
    // The request is wrong.
    InvalidRequest: "The request is invalid",
        NotApplied, AfterChange, InvalidArgument,
        [InvalidArgument, 400 "invalid-request", Error("ERR"), "BAD_REQUEST"];
    OverLimit: "A limit is exceeded",
        NotApplied, AfterChange, OverLimit,
        [InvalidArgument, 413 "over-limit", Error("ERR"), "TOO_LARGE"];
    CrossSlot: "The keys of an atomic request are in different slots",
        NotApplied, Never, CrossSlot,
        [InvalidArgument, 400 "cross-slot", Error("CROSSSLOT"), "BAD_REQUEST"];
    BadCursor: "The cursor does not belong to this scan or query",
        NotApplied, Never, BadCursor,
        [InvalidArgument, 400 "bad-cursor", Error("ERR"), "BAD_REQUEST"];
    BadToken: "The resume token does not belong to this watch",
        NotApplied, Never, BadToken,
        [InvalidArgument, 400 "bad-token", Error("ERR"), "BAD_REQUEST"];
    NotSupported: "The node does not support the request",
        NotApplied, AfterChange, InvalidArgument,
        [Unimplemented, 501 "not-supported", Error("ERR"), "BAD_REQUEST"];
    SequenceReused: "Another write has used the sequence number or the request id",
        NotApplied, AfterChange, SequenceReused,
        [FailedPrecondition, 422 "idempotency-key-reused", Error("ERR"), "REFUSED"];
    Unauthenticated: "The credentials are missing, wrong or expired",
        NotApplied, AfterChange, PermissionDenied,
        [Unauthenticated, 401 "unauthenticated", Error("NOAUTH"), "UNAUTHENTICATED"];
    PermissionDenied: "The user lacks a right",
        NotApplied, AfterChange, PermissionDenied,
        [PermissionDenied, 403 "permission-denied", Error("NOPERM"), "PERMISSION_DENIED"];

    // The state of the cluster does not allow the request.
    UnknownTable: "The table does not exist",
        NotApplied, FewTimes, UnknownTable,
        [NotFound, 404 "no-such-table", Error("ERR"), "NO_TABLE"];
    UnknownIndex: "The index does not exist",
        NotApplied, AfterChange, NotFound,
        [NotFound, 404 "no-such-index", Error("ERR"), "REFUSED"];
    NotFound: "The node, user, backup or other resource does not exist",
        NotApplied, AfterChange, NotFound,
        [NotFound, 404 "not-found", Error("ERR"), "REFUSED"];
    AlreadyExists: "The name is already in use",
        NotApplied, AfterChange, AlreadyExists,
        [AlreadyExists, 409 "already-exists", Error("ERR"), "REFUSED"];
    FailedPrecondition: "The current state of the cluster does not allow the request",
        NotApplied, AfterChange, FailedPrecondition,
        [FailedPrecondition, 409 "failed-precondition", Error("ERR"), "REFUSED"];
    Conflict: "The partition map or the settings have changed since the caller read them",
        NotApplied, AfterChange, FailedPrecondition,
        [Aborted, 409 "conflict", Error("ERR"), "REFUSED"];
    WrongCluster: "The node belongs to another cluster",
        NotApplied, AfterChange, FailedPrecondition,
        [FailedPrecondition, 409 "wrong-cluster", Error("ERR"), "REFUSED"];
    IndexNotReady: "The index is still being built, or its build has failed",
        NotApplied, AfterChange, FailedPrecondition,
        [FailedPrecondition, 409 "index-not-ready", Error("ERR"), "REFUSED"];
    SnapshotExpired: "The read snapshot of the cursor has expired",
        NotApplied, AfterChange, SnapshotExpired,
        [FailedPrecondition, 410 "snapshot-expired", Error("ERR"), "REFUSED"];
    Compacted: "The changes after the resume token are no longer stored",
        NotApplied, Never, Compacted,
        [OutOfRange, 410 "compacted", Error("ERR"), "REFUSED"];

    // The stored or the new value does not allow the request.
    ConditionNotMet: "The condition is not met",
        NotApplied, Never, ConditionNotMet,
        [Aborted, 412 "condition-not-met", Error("ERR"), "REFUSED"];
    UniqueViolation: "Another key already has this value in a unique index",
        NotApplied, AfterChange, UniqueViolation,
        [AlreadyExists, 409 "not-unique", Error("ERR"), "REFUSED"];
    ViolatesConstraint: "The value violates the value constraint of the table",
        NotApplied, AfterChange, Unsuitable,
        [FailedPrecondition, 422 "value-violates-constraint", Error("ERR"), "REFUSED"];
    WrongType: "The key holds a collection",
        NotApplied, AfterChange, WrongType,
        [FailedPrecondition, 409 "wrong-type", Error("WRONGTYPE"), "REFUSED"];
    NoSuchKey: "The key does not exist",
        NotApplied, AfterChange, Unsuitable,
        [FailedPrecondition, 404 "no-such-key", Error("ERR"), "REFUSED"];
    NotAnInteger: "The stored value is not a 64-bit integer",
        NotApplied, AfterChange, Unsuitable,
        [FailedPrecondition, 409 "not-an-integer", Error("ERR"), "REFUSED"];
    NotANumber: "The stored value is not a number",
        NotApplied, AfterChange, Unsuitable,
        [FailedPrecondition, 409 "not-a-number", Error("ERR"), "REFUSED"];
    Overflow: "The sum does not fit into a 64-bit integer",
        NotApplied, AfterChange, Unsuitable,
        [FailedPrecondition, 409 "overflow", Error("ERR"), "REFUSED"];
    NotFinite: "The sum is not finite",
        NotApplied, AfterChange, Unsuitable,
        [FailedPrecondition, 409 "not-finite", Error("ERR"), "REFUSED"];
    NotJson: "The stored value is not JSON",
        NotApplied, AfterChange, Unsuitable,
        [FailedPrecondition, 409 "value-not-json", Error("ERR"), "REFUSED"];
    NoSuchPath: "A path of the patch does not exist in the value",
        NotApplied, AfterChange, Unsuitable,
        [FailedPrecondition, 409 "no-such-path", Error("ERR"), "REFUSED"];
    PatchTestFailed: "A test of the patch has failed",
        NotApplied, AfterChange, Unsuitable,
        [FailedPrecondition, 409 "patch-test-failed", Error("ERR"), "REFUSED"];
    PatchTooExpensive: "The patch needs too much work for this value",
        NotApplied, AfterChange, Unsuitable,
        [FailedPrecondition, 413 "patch-too-expensive", Error("ERR"), "REFUSED"];
    ResultTooLarge: "The changed value would exceed the size limit",
        NotApplied, AfterChange, Unsuitable,
        [FailedPrecondition, 413 "result-too-large", Error("ERR"), "TOO_LARGE"];
    ResultTooDeep: "The changed value would be nested too deeply",
        NotApplied, AfterChange, Unsuitable,
        [FailedPrecondition, 409 "result-too-deep", Error("ERR"), "REFUSED"];

    // There is no space.
    DiskFull: "The disk of a node with a replica is nearly full",
        NotApplied, Later(5_000), Unavailable,
        [ResourceExhausted, 429 "disk-full", Error("MISCONF"), "DISK_FULL"];
    StorageQuota: "The table has reached its quota of stored bytes",
        NotApplied, AfterChange, ResourceExhausted,
        [ResourceExhausted, 429 "storage-quota", Error("OOM"), "STORAGE_QUOTA"];
    NoRoomForReplicas: "The nodes have no memory for more replicas",
        NotApplied, AfterChange, ResourceExhausted,
        [ResourceExhausted, 429 "no-room-for-replicas", Error("OOM"), "REFUSED"];

    // There is too much load.
    RateLimit: "The user has reached its limit of operations per second",
        NotApplied, Soon(1), Unavailable,
        [ResourceExhausted, 429 "rate-limit", Wait, "TRY_AGAIN"];
    RateQuota: "The table has reached its quota of operations per second",
        NotApplied, Soon(1), Unavailable,
        [ResourceExhausted, 429 "rate-quota", Wait, "TRY_AGAIN"];
    Overloaded: "The processors of the node are overloaded",
        NotApplied, Soon(1_000), Unavailable,
        [Unavailable, 503 "overloaded", Wait, "TRY_AGAIN"];
    WriteQueueFull: "Too many writes are queued on the node",
        NotApplied, Soon(20), Unavailable,
        [Unavailable, 429 "write-queue-full", Wait, "TRY_AGAIN"];
    ForwardQueueFull: "The leader has too many forwarded operations in progress",
        NotApplied, Soon(50), Unavailable,
        [Unavailable, 429 "forward-queue-full", Wait, "TRY_AGAIN"];
    MemoryLimit: "The node holds too many large requests and responses",
        NotApplied, Soon(100), Unavailable,
        [Unavailable, 503 "memory-limit", Wait, "TRY_AGAIN"];
    WriteDeferred: "The earlier operations of the batch have filled a log entry",
        NotApplied, Soon(20), Unavailable,
        [Unavailable, 503 "write-deferred", Wait, "TRY_AGAIN"];
    TooManySnapshots: "A node holds its maximum number of read snapshots",
        NotApplied, Soon(1_000), Unavailable,
        [Unavailable, 503 "too-many-snapshots", Wait, "TRY_AGAIN"];
    TooManyLogins: "The node has too many passwords to check",
        NotApplied, Soon(1_000), Unavailable,
        [Unavailable, 503 "too-many-logins", Wait, "TRY_AGAIN"];

    // The cluster is changing, or a part of it is unavailable.
    NotLeader: "This node is not the leader of the partition",
        NotApplied, Redirect, Unavailable,
        [Unavailable, 503 "not-leader", Wait, "TRY_AGAIN"];
    WrongEpoch: "The partition map has changed",
        NotApplied, Redirect, Unavailable,
        [Unavailable, 503 "map-changed", Wait, "TRY_AGAIN"];
    NoLeader: "No leader of the partition could be reached in time",
        NotApplied, Soon(200), Unavailable,
        [Unavailable, 503 "no-leader", Wait, "TRY_AGAIN"];
    NoMetadataLeader: "The metadata leader could not be reached in time",
        NotApplied, Soon(200), Unavailable,
        [Unavailable, 503 "no-metadata-leader", Wait, "TRY_AGAIN"];
    NodeUnreachable: "Another node that the call needs is unreachable",
        NotApplied, Soon(500), Unavailable,
        [Unavailable, 503 "node-unreachable", Wait, "TRY_AGAIN"];
    NodeNotReady: "This node cannot serve requests at present",
        NotApplied, Soon(50), Unavailable,
        [Unavailable, 503 "node-not-ready", Wait, "TRY_AGAIN"];
    ShuttingDown: "This node is shutting down, or is cut off from its cluster",
        NotApplied, Soon(50), Unavailable,
        [Unavailable, 503 "shutting-down", Wait, "TRY_AGAIN"];
    NoCluster: "This node belongs to no cluster yet",
        NotApplied, AfterJoin(1_000), FailedPrecondition,
        [FailedPrecondition, 503 "no-cluster", Wait, "NO_CLUSTER"];
    DeadlineExceeded: "The deadline passed during a read, or before the request was complete",
        NotApplied, Soon(1), DeadlineExceeded,
        [DeadlineExceeded, 504 "deadline-exceeded", Wait, "TIMED_OUT"];
    Interrupted: "A concurrent change has interrupted a read",
        NotApplied, Soon(50), Unavailable,
        [Unavailable, 503 "interrupted", Wait, "TRY_AGAIN"];
    BackupNotReady: "The call needs a step of a backup that is not complete",
        NotApplied, Soon(500), Unavailable,
        [Unavailable, 503 "backup-not-ready", Wait, "TRY_AGAIN"];
    EarlierRequestFailed: "An earlier request of the pipeline was refused, or has an unknown outcome",
        NotApplied, Soon(20), Unavailable,
        [Unavailable, 503 "earlier-request-failed", Wait, "TRY_AGAIN"];

    // The node has a fault.
    DataDamaged: "The stored data is damaged",
        NotApplied, AfterChange, Internal,
        [DataLoss, 500 "data-damaged", Error("ERR"), "INTERNAL"];
    ExecutionFailed: "The node had an internal error before it changed anything",
        NotApplied, AfterChange, Internal,
        [Internal, 500 "execution-failed", Error("ERR"), "INTERNAL"];

    // Something was done, or may have been done.
    OutcomeUnknown: "It is not known whether the request was executed",
        Unknown, IfRepeatable, OutcomeUnknown,
        [Unknown, 504 "outcome-unknown", Close, "OUTCOME_UNKNOWN"];
    Incomplete: "An admin call has begun, but a node did not complete its part in time",
        Unknown, IfRepeatable, Unavailable,
        [Unavailable, 504 "incomplete", Close, "OUTCOME_UNKNOWN"];
    Internal: "The node had an internal error",
        Unknown, IfSequenced, Internal,
        [Internal, 500 "internal", Close, "OUTCOME_UNKNOWN"];
    TableNotReady: "The table was created, but is not ready yet",
        Applied, AfterChange, FailedPrecondition,
        [FailedPrecondition, 409 "table-not-ready", Close, "PARTLY_DONE"];
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn only_a_request_without_effect_is_retried_unconditionally() {
        for reason in Reason::ALL {
            let row = reason.row();
            let is_conditional = matches!(row.retry, Retry::IfRepeatable | Retry::IfSequenced);
            assert_eq!(is_conditional, row.outcome == Outcome::Unknown, "{reason:?}");
            assert!(row.outcome != Outcome::Applied || row.retry == Retry::AfterChange, "{reason:?}");
        }
    }

    #[test]
    fn no_protocol_reports_an_unknown_outcome_as_a_rejection() {
        for row in Reason::ALL.iter().map(|reason| reason.row()).filter(|row| row.outcome == Outcome::Unknown)
        {
            // A client that does not know the reason has only the code.
            assert!(matches!(row.grpc, Code::Unknown | Code::Unavailable | Code::Internal), "{row:?}");
            assert!(matches!(row.http_status, 500 | 504), "{row:?}");
            assert_eq!(row.text, "OUTCOME_UNKNOWN", "{row:?}");
        }
    }

    #[test]
    fn redis_gets_an_error_reply_only_for_a_lasting_rejection() {
        for row in Reason::ALL.iter().map(|reason| reason.row()) {
            assert_eq!(row.redis == Redis::Wait, row.retry.is_transient(), "{row:?}");
            assert_eq!(row.redis == Redis::Close, row.outcome != Outcome::NotApplied, "{row:?}");
        }
    }

    #[test]
    fn the_status_code_is_enough_for_stock_clients() {
        for reason in Reason::ALL {
            let Row { grpc, retry, .. } = reason.row();
            let is_condition = matches!(reason, Reason::ConditionNotMet | Reason::Conflict);
            assert_eq!(*grpc == Code::Aborted, is_condition, "{reason:?}");
            // The service configs retry this code. They must not retry against a rate limit.
            if matches!(retry, Retry::Redirect | Retry::Soon(_)) && *grpc != Code::Unavailable {
                assert!(matches!(reason, Reason::RateLimit | Reason::RateQuota | Reason::DeadlineExceeded));
            }
        }
    }

    #[test]
    fn each_reason_has_its_own_problem_type() {
        let types: BTreeSet<_> = Reason::ALL.iter().map(|reason| reason.row().problem_type).collect();
        assert_eq!(types.len(), Reason::ALL.len());
    }
}
