//! The errors that clients can receive. Each message says what to do.
//!
//! Each failure has a [`Reason`]. Its [`Row`] in `failure/table.rs` says whether anything was done, whether to
//! retry, and how each protocol reports it. Decide by these, never by a message, a code or a delay.
//!
//! A failed call returns a gRPC status, with the details that `errors.proto` describes. In batches and streams
//! the same error is sent as a [`Failure`].

use std::time::Duration;

use keys::{NodeId, PartitionId};

use crate::code::Code;
use crate::redact::redact;
use crate::v1::error_detail::Detail;
use crate::v1::{
    BadCursor, BadToken, Compacted, ConditionNotMet, ErrorDetail, Failure, IndexNotReady, Limit, NotLeader,
    OutcomeUnknown, OverLimit, Reason, UniqueViolation, UnknownIndex, UnknownTable, User, WrongEpoch,
};

pub use row::{ClientError, Outcome, Redis, Retry, Row};

mod limit;
mod row;
#[cfg(feature = "grpc")]
mod status;
mod table;

/// A failure that quotes nothing long fits into this size.
const MIN_TRUNCATED_BYTES: usize = 512;

impl Reason {
    /// The name for programs, such as `DISK_FULL`.
    pub fn name(self) -> &'static str {
        self.as_str_name().trim_start_matches("REASON_")
    }
}

impl Failure {
    /// Creates a failure with the status code and the retry delay of its reason.
    pub fn new(reason: Reason, message: impl Into<String>) -> Self {
        debug_assert_ne!(reason, Reason::Unspecified);
        let row = reason.row();
        let detail = ErrorDetail {
            reason: reason.into(),
            retry_after_ms: row.retry.delay_ms(),
            ..ErrorDetail::default()
        };
        Self {
            code: row.grpc as i32,
            message: redact(&message.into()).into_owned(),
            detail: Some(Box::new(detail)),
        }
    }

    /// Adds the details of the reason.
    #[must_use]
    pub fn with_detail(mut self, detail: Detail) -> Self {
        self.detail.get_or_insert_default().detail = Some(detail);
        self
    }

    /// Replaces the retry delay of the reason.
    #[must_use]
    pub fn with_retry_delay(mut self, delay: Duration) -> Self {
        debug_assert!(self.retry_delay().is_some(), "{:?} has no retry delay", self.reason());
        self.detail.get_or_insert_default().retry_after_ms =
            u32::try_from(delay.as_millis()).unwrap_or(u32::MAX).max(1);
        self
    }

    /// Limits the size of a failure that quotes long keys or names. The message and the details get half of
    /// `max_bytes` each.
    pub fn truncate(&mut self, max_bytes: usize) {
        let max_bytes = max_bytes.max(MIN_TRUNCATED_BYTES) / 2;
        let truncate = |text: &mut String| text.truncate(text.floor_char_boundary(max_bytes));
        truncate(&mut self.message);
        match self.detail.as_mut().and_then(|detail| detail.detail.as_mut()) {
            // A part of the key would be another key.
            Some(Detail::UniqueViolation(violation)) if violation.key.len() > max_bytes => {
                violation.key.clear();
            }
            Some(
                Detail::UnknownTable(UnknownTable { table: text })
                | Detail::UnknownIndex(UnknownIndex { index: text })
                | Detail::IndexNotReady(IndexNotReady { failed: text, .. })
                | Detail::BadCursor(BadCursor { why: text })
                | Detail::BadToken(BadToken { why: text })
                | Detail::OutcomeUnknown(OutcomeUnknown { why: text, .. }),
            ) => truncate(text),
            _ => {}
        }
    }

    /// The status code. As in gRPC, a number without a meaning is [`Code::Unknown`].
    pub fn status_code(&self) -> Code {
        Code::try_from(self.code).unwrap_or(Code::Unknown)
    }

    /// The cause. It is unspecified if the failure is not from a node, or from a newer one with a new reason.
    pub fn reason(&self) -> Reason {
        self.detail.as_ref().map_or(Reason::Unspecified, |detail| detail.reason())
    }

    /// The row of the reason in the table of errors.
    pub fn row(&self) -> &'static Row {
        self.reason().row()
    }

    /// The details of the reason, if it has any.
    pub fn details(&self) -> Option<&Detail> {
        self.detail.as_ref()?.detail.as_ref()
    }

    /// Converts the failure of an operation, such as `then[1]`, to that of its transaction or atomic batch.
    #[must_use]
    pub fn in_transaction(mut self, operation: &str) -> Self {
        self.message =
            format!("the transaction changed nothing, because {operation} failed: {}", self.message);
        operation.clone_into(&mut self.detail.get_or_insert_default().failed_operation);
        self
    }

    /// The operation at which a transaction was rolled back. No attempt of that transaction is ever
    /// applied.
    pub fn failed_operation(&self) -> Option<&str> {
        Some(self.detail.as_ref()?.failed_operation.as_str()).filter(|operation| !operation.is_empty())
    }

    /// Whether the partition stores this failure like a response, so that all attempts at the write get it.
    pub fn is_final(&self) -> bool {
        self.reason() == Reason::ConditionNotMet || self.failed_operation().is_some()
    }

    /// The version of the key whose condition does not hold, if that is the cause. 0: the key is absent.
    pub fn current_version(&self) -> Option<u64> {
        if let Some(Detail::ConditionNotMet(unmet)) = self.details() {
            Some(unmet.current_version)
        } else {
            None
        }
    }

    /// Whether the operation may have been applied, or may still be applied.
    pub fn is_unknown(&self) -> bool {
        self.row().outcome == Outcome::Unknown
    }

    /// Whether nothing was done, and the same request may succeed soon without the help of a person.
    pub fn is_transient(&self) -> bool {
        self.row().retry.is_transient()
    }

    /// The minimum delay before a retry. It does not say whether to retry: a redirect has none.
    pub fn retry_delay(&self) -> Option<Duration> {
        let milliseconds = self.detail.as_ref()?.retry_after_ms;
        (milliseconds > 0).then(|| Duration::from_millis(milliseconds.into()))
    }

    /// Whether the operation was rejected because the caller's partition map is stale.
    pub fn is_wrong_epoch(&self) -> bool {
        self.reason() == Reason::WrongEpoch
    }
}

/// The caller has not authenticated.
pub fn unauthenticated() -> Failure {
    let message = "authentication is required: log in with a user name and a secret (`trilith login`)";
    Failure::new(Reason::Unauthenticated, message)
}

/// The connection is not encrypted.
pub fn tls_required() -> Failure {
    Failure::new(Reason::Unauthenticated, "this cluster accepts secrets only over TLS")
}

/// The credentials are wrong, or were revoked. The message does not say whether the user exists.
pub fn wrong_credentials() -> Failure {
    Failure::new(Reason::Unauthenticated, "the user name or the secret is wrong")
}

/// The token of the caller has expired since it authenticated.
pub fn token_expired() -> Failure {
    Failure::new(Reason::Unauthenticated, "the token has expired: authenticate with a new one")
}

/// The user lacks a right.
pub fn permission_denied(user: &User, action: &str) -> Failure {
    // The operator reverts other changes to a user that it owns.
    let how = if user.owner.is_empty() { "with `trilith user`" } else { "in the KVUser" };
    let message = format!("user {:?} has no right to {action}: an admin can grant it {how}", user.name);
    Failure::new(Reason::PermissionDenied, message)
}

/// The request is invalid.
pub fn invalid(message: impl Into<String>) -> Failure {
    Failure::new(Reason::InvalidRequest, message)
}

/// The present state of the cluster does not allow the request. Nothing was done.
pub fn rejected(why: impl Into<String>) -> Failure {
    Failure::new(Reason::FailedPrecondition, why)
}

/// The condition of a write does not hold. The version of an absent key is 0.
pub fn condition_not_met(current_version: u64) -> Failure {
    let message = match current_version {
        0 => "the condition does not hold: the key does not exist".to_owned(),
        version => format!("the condition does not hold: the key has version {version}"),
    };
    Failure::new(Reason::ConditionNotMet, message)
        .with_detail(Detail::ConditionNotMet(ConditionNotMet { current_version }))
}

/// A limit is exceeded.
pub fn over_limit(what: Limit, limit: u64, actual: u64) -> Failure {
    let message = format!("the {} is {actual}; the limit is {limit}", what.description());
    Failure::new(Reason::OverLimit, message).with_detail(Detail::OverLimit(OverLimit {
        what: what.into(),
        limit,
        actual,
    }))
}

/// The table does not exist.
pub fn unknown_table(table: &str) -> Failure {
    let message = format!(
        "there is no table {table:?}: `trilith table create {table}` makes one, `trilith table list` shows all"
    );
    Failure::new(Reason::UnknownTable, message)
        .with_detail(Detail::UnknownTable(UnknownTable { table: table.to_owned() }))
}

/// The cluster has no node with this name or UUID.
pub fn unknown_node(node: &str) -> Failure {
    let message = format!("there is no node {node:?}: `trilith cluster nodes` lists all nodes");
    Failure::new(Reason::NotFound, message)
}

/// The table is not in the map cache, and the metadata leader did not respond in time.
pub fn table_lookup_timed_out(table: &str) -> Failure {
    let message = format!(
        "table {table:?} is unknown to this node, and the metadata leader did not respond in time; nothing was done"
    );
    Failure::new(Reason::NoMetadataLeader, message)
}

/// The index does not exist.
pub fn unknown_index(table: &str, index: &str) -> Failure {
    let message =
        format!("table {table:?} has no index {index:?}: `trilith table describe {table}` shows its indexes");
    let detail = UnknownIndex { index: index.to_owned() };
    Failure::new(Reason::UnknownIndex, message).with_detail(Detail::UnknownIndex(detail))
}

/// Another key has the same value in a unique index. An empty key: the caller may not read it.
pub fn unique_violation(index: &str, key: bytes::Bytes) -> Failure {
    let owner = match key.is_empty() {
        true => "another key".to_owned(),
        false => format!("key {:?}", String::from_utf8_lossy(&key)),
    };
    let message = format!("{owner} has the same value in the unique index {index}");
    let detail = UniqueViolation { index: index.to_owned(), key };
    Failure::new(Reason::UniqueViolation, message).with_detail(Detail::UniqueViolation(detail))
}

/// The index was dropped after the query began.
pub fn index_was_dropped() -> Failure {
    let detail = UnknownIndex::default();
    Failure::new(Reason::UnknownIndex, "the index was dropped while the query ran")
        .with_detail(Detail::UnknownIndex(detail))
}

/// The index is still being built, or its build failed.
pub fn index_not_ready(index: &str, percent: u32, failed: String) -> Failure {
    let message = match failed.as_str() {
        "" => format!("index {index} is being built: {percent} %"),
        why => format!(
            "index {index} could not be built: {why}; drop the index, fix the cause and create it again"
        ),
    };
    let detail = IndexNotReady { index: index.to_owned(), percent, failed };
    Failure::new(Reason::IndexNotReady, message).with_detail(Detail::IndexNotReady(detail))
}

/// The keys of an atomic operation are in several slots.
pub fn cross_slot() -> Failure {
    let message = "an atomic batch or transaction needs keys of one slot: give them a common {tag}, \
                   as in {user7}.name and {user7}.email, or allow any keys with \
                   `trilith table alter NAME --transactions any-keys`";
    Failure::new(Reason::CrossSlot, message)
}

/// This node cannot serve requests at present, but another one may; nothing was done.
pub fn not_ready(message: impl Into<String>) -> Failure {
    Failure::new(Reason::NodeNotReady, message)
}

/// This node is shutting down or cut off; nothing was done.
pub fn shutting_down() -> Failure {
    Failure::new(Reason::ShuttingDown, "this node is shutting down or cut off: use another node")
}

/// A request of a pipeline was not executed, so that it does not overtake an earlier one.
pub fn earlier_request_failed() -> Failure {
    let message =
        "an earlier request of this pipeline was refused or has an unknown outcome; nothing was done";
    Failure::new(Reason::EarlierRequestFailed, message)
}

/// The processors of this node are overloaded; nothing was done.
pub fn overloaded() -> Failure {
    Failure::new(Reason::Overloaded, "this node is overloaded; nothing was done")
}

/// The write queue of this node is full; nothing was done.
pub fn write_queue_full() -> Failure {
    Failure::new(Reason::WriteQueueFull, "too many writes are queued on this node")
}

/// This node has no memory for a request, or for the response to a read; nothing was done.
pub fn memory_limit_reached() -> Failure {
    Failure::new(
        Reason::MemoryLimit,
        "this node holds too many large requests and responses; nothing was done",
    )
}

/// This node has no memory for the response to a write.
pub fn response_dropped() -> Failure {
    outcome_unknown("the node had no memory for the response")
}

/// The user has reached its limit of operations per second on this node. Nothing was done.
pub fn rate_limit_exceeded(limit: u32, wait: Duration) -> Failure {
    let message = format!("this user may run {limit} operations per second on each node: try again later");
    Failure::new(Reason::RateLimit, message).with_retry_delay(wait)
}

/// Clients exceed the rate quota of a table. Nothing was done.
pub fn rate_quota_exceeded(table: &str, limit: u32, wait: Duration) -> Failure {
    let message = format!("table {table:?} has a quota of {limit} operations per second: try again later");
    Failure::new(Reason::RateQuota, message).with_retry_delay(wait)
}

/// The disk of a node with a replica is nearly full.
pub fn disk_nearly_full(node: &str) -> Failure {
    let message = format!(
        "writes are rejected: the disk of node {node}, which has a replica, is nearly full; delete data, enlarge \
         the disk or add nodes (reads and deletes still work)"
    );
    Failure::new(Reason::DiskFull, message)
}

/// It is unknown whether the write was applied. It may still be applied later.
pub fn outcome_unknown(why: &str) -> Failure {
    let message = format!("the outcome of this write is unknown: {why}; read the key to see");
    Failure::new(Reason::OutcomeUnknown, message)
        .with_detail(Detail::OutcomeUnknown(OutcomeUnknown { why: why.to_owned(), is_final: false }))
}

/// Some partitions of a table were cleared, others were not.
pub fn partly_cleared(table: &str) -> Failure {
    let why = format!("only a part of table {table:?} was cleared");
    Failure::new(Reason::OutcomeUnknown, format!("{why}: clear it again"))
        .with_detail(Detail::OutcomeUnknown(OutcomeUnknown { why, is_final: false }))
}

/// This node is not the leader of the partition; nothing was done.
pub fn not_leader(partition: PartitionId, leader: Option<NodeId>, leader_address: String) -> Failure {
    let message = format!("this node is not the leader of partition {partition}");
    let detail = NotLeader {
        partition: partition.0,
        leader_node: leader.map_or_default(|node| node.to_bytes().to_vec().into()),
        leader_address,
    };
    Failure::new(Reason::NotLeader, message).with_detail(Detail::NotLeader(detail))
}

/// The partition map of the caller or of this node is stale; nothing was done.
pub fn wrong_epoch(detail: WrongEpoch) -> Failure {
    Failure::new(Reason::WrongEpoch, "the partition map has changed").with_detail(Detail::WrongEpoch(detail))
}

/// No leader could be reached before the deadline; nothing was done.
pub fn no_leader_in_time(partition: PartitionId) -> Failure {
    let message =
        format!("no leader of partition {partition} could be reached before the deadline; nothing was done");
    Failure::new(Reason::NoLeader, message)
}

/// The read snapshot of a cursor is gone.
pub fn snapshot_expired() -> Failure {
    let message = "the cursor's read snapshot has expired, or the nodes that held it have stopped or lost the \
                   partition; restart without a cursor";
    Failure::new(Reason::SnapshotExpired, message)
}

/// A node holds the maximum number of read snapshots.
pub fn too_many_snapshots(limit: usize) -> Failure {
    Failure::new(
        Reason::TooManySnapshots,
        format!("this user or table has its share of the {limit} read snapshots of a node"),
    )
}

/// The cursor is invalid or does not belong to this request.
pub fn bad_cursor(why: &str) -> Failure {
    let message = format!("the cursor cannot be used: {why}; restart the scan without a cursor");
    Failure::new(Reason::BadCursor, message).with_detail(Detail::BadCursor(BadCursor { why: why.to_owned() }))
}

/// The resume token is invalid or does not belong to this watch.
pub fn bad_token(why: &str) -> Failure {
    let message = format!("the resume token cannot be used: {why}; restart the watch without a token");
    Failure::new(Reason::BadToken, message).with_detail(Detail::BadToken(BadToken { why: why.to_owned() }))
}

/// The changes after a watch's position are no longer in the history.
pub fn compacted(partition: PartitionId, wanted: u64, oldest: u64) -> Failure {
    let message = format!(
        "changes of partition {partition} after revision {wanted} are no longer available, only those after {oldest}: \
         restart the watch with all current items"
    );
    let detail = Compacted { partition: partition.0, requested: wanted, oldest };
    Failure::new(Reason::Compacted, message).with_detail(Detail::Compacted(detail))
}

/// The table keeps no history of changes, so it cannot be watched.
pub fn no_history(table: &str) -> Failure {
    let message = format!(
        "table {table:?} keeps no history, so it cannot be watched: `trilith table alter {table} --history default` \
         enables it"
    );
    Failure::new(Reason::FailedPrecondition, message)
}

/// A bug or a fault in this node. The request may have been applied.
pub fn internal(message: impl Into<String>) -> Failure {
    Failure::new(Reason::Internal, message)
}

/// A result does not match its operation. This is a bug.
pub fn mismatched_result() -> Failure {
    internal("the result does not match the operation")
}
