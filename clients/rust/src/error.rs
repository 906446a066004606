//! The errors of the client. All conversions from protocol failures are here.

use proto::v1::unsuitable::Why;
use proto::v1::{Failure, error_detail::Detail};
use tonic::Code;

/// The error of a call.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// An endpoint is not a valid address.
    #[error("invalid endpoint {endpoint:?}: {why}; use HOST:PORT")]
    BadEndpoint {
        /// The endpoint.
        endpoint: String,
        /// The reason.
        why: String,
    },
    /// Another server than a node's gRPC listener responds at an endpoint.
    #[error("{endpoint} does not speak gRPC; the gRPC port is 7400 by default")]
    NotGrpc {
        /// The endpoint.
        endpoint: String,
    },
    /// No endpoint accepted a connection.
    #[error("cannot connect to a node at {endpoints}: {why}")]
    Unreachable {
        /// The endpoints.
        endpoints: String,
        /// The error of the last one.
        why: String,
    },
    /// The request is invalid, independent of the cluster's state.
    #[error("{0}")]
    InvalidArgument(String),
    /// A limit was exceeded.
    #[error("the {what} is {actual}; the limit is {limit}")]
    OverLimit {
        /// What exceeds its limit.
        what: String,
        /// The limit.
        limit: u64,
        /// The actual size.
        actual: u64,
    },
    /// The table does not exist.
    #[error("there is no table {0:?}")]
    UnknownTable(String),
    /// The keys of an atomic batch or a transaction are in different slots.
    #[error(
        "the keys are in different slots: give keys that change together a common {{tag}}, or set the \
         table's option `transactions` to any keys"
    )]
    CrossSlot,
    /// The cursor is invalid or belongs to another request.
    #[error("the cursor cannot be used: {0}")]
    BadCursor(String),
    /// The read snapshot of the cursor has expired. Restart the scan or query.
    #[error("{0}")]
    SnapshotExpired(String),
    /// The resume token is invalid or belongs to another table.
    #[error("the resume token cannot be used: {0}")]
    BadToken(String),
    /// The history after the watch's position is no longer available. Restart the watch with all
    /// current items.
    #[error(
        "changes of partition {partition} after revision {wanted} are no longer available, only those after {oldest}"
    )]
    Compacted {
        /// The partition.
        partition: u64,
        /// The position of the watch.
        wanted: u64,
        /// Changes after this revision are available.
        oldest: u64,
    },
    /// The value is in a unique index, and another key with the same `{tag}` already has it.
    #[error("{}", proto::failure::unique_violation(index, key.clone()).message)]
    UniqueViolation {
        /// The index.
        index: String,
        /// The other key. It is empty if the user may not read it.
        key: bytes::Bytes,
    },
    /// The object to create exists already.
    #[error("{0}")]
    AlreadyExists(String),
    /// The object, such as a node or a move, does not exist.
    #[error("{0}")]
    NotFound(String),
    /// The node belongs to another cluster.
    #[error("the node belongs to another cluster: {0}")]
    WrongCluster(String),
    /// The new or the stored value has the wrong type for this operation, or violates a constraint
    /// of the table.
    #[error("{0}")]
    Unsuitable(String),
    /// The key holds a collection. Only [`crate::Table::command`] reads and changes its elements.
    #[error("{0}")]
    WrongType(String),
    /// A Redis command has replied with an error. It has changed nothing, but a script keeps the
    /// writes before its error.
    #[error("{message}")]
    Command {
        /// The first word of the message, such as `WRONGTYPE`.
        code: String,
        /// The whole error.
        message: String,
    },
    /// An operation of a transaction failed, so the transaction changed nothing.
    #[error("{message}")]
    RolledBack {
        /// The operation, such as `then[1]` or `otherwise[0]`.
        operation: String,
        /// Its error.
        cause: Box<Error>,
        /// The description of both.
        message: String,
    },
    /// The condition of an operation does not hold. This is only the cause of [`Error::RolledBack`].
    #[error("the condition does not hold")]
    ConditionNotMet,
    /// The cluster's state does not allow the operation.
    #[error("{0}")]
    FailedPrecondition(String),
    /// The cluster is overloaded or out of space. Nothing was done.
    #[error("{0}")]
    ResourceExhausted(String),
    /// The caller is not allowed to do this.
    #[error("{0}")]
    PermissionDenied(String),
    /// No node could run the operation within the deadline. Nothing was done.
    #[error("unavailable: {0}")]
    Unavailable(String),
    /// There was no response within the deadline. Only operations without side effects end this
    /// way.
    #[error("no response within the deadline: {0}")]
    DeadlineExceeded(String),
    /// It is unknown whether the write was applied. It may still be applied later.
    #[error("the outcome is unknown: {0}")]
    OutcomeUnknown(String),
    /// The write was not applied, because another write has used its client id and sequence number:
    /// two processes share one client. See [`crate::Client`].
    #[error("{0}")]
    SequenceReused(String),
    /// An unexpected error of the node.
    #[error("internal error of the node: {0}")]
    Internal(String),
}

impl Error {
    /// Whether the outcome is certain: nothing was done, except by a script before its error.
    pub fn is_definite(&self) -> bool {
        !matches!(self, Self::OutcomeUnknown(_))
    }

    /// Whether no node responded in time, as opposed to a rejection. A later call may succeed.
    pub fn is_unreachable(&self) -> bool {
        matches!(
            self,
            Self::Unreachable { .. }
                | Self::Unavailable(_)
                | Self::DeadlineExceeded(_)
                | Self::OutcomeUnknown(_)
        )
    }

    /// Whether a call that waits without a limit continues after this error.
    pub(crate) fn is_transient(&self) -> bool {
        self.is_unreachable() || matches!(self, Self::ResourceExhausted(_))
    }

    /// The error of a single operation. An add with a TTL is a transaction only in the protocol.
    pub(crate) fn without_rollback(self) -> Self {
        match self {
            Self::RolledBack { cause, .. } => *cause,
            error => error,
        }
    }

    /// Converts a protocol failure, without the history of the call.
    pub(crate) fn from_failure(failure: &Failure) -> Self {
        let cause = Self::from_reason(failure);
        let Some(operation) = failure.failed_operation() else { return cause };
        Self::RolledBack {
            operation: operation.to_owned(),
            cause: Box::new(cause),
            message: failure.message.clone(),
        }
    }

    fn from_reason(failure: &Failure) -> Self {
        let message = failure.message.clone();
        match failure.reason() {
            Some(Detail::OverLimit(over)) => {
                Self::OverLimit { what: over.what.clone(), limit: over.limit, actual: over.actual }
            }
            Some(Detail::UnknownTable(unknown)) => Self::UnknownTable(unknown.table.clone()),
            Some(Detail::CrossSlot(_)) => Self::CrossSlot,
            Some(Detail::BadCursor(bad)) => Self::BadCursor(bad.why.clone()),
            Some(Detail::SnapshotExpired(_)) => Self::SnapshotExpired(message),
            Some(Detail::BadToken(bad)) => Self::BadToken(bad.why.clone()),
            Some(Detail::Compacted(gone)) => {
                Self::Compacted { partition: gone.partition, wanted: gone.requested, oldest: gone.oldest }
            }
            Some(Detail::AlreadyExists(_)) => Self::AlreadyExists(message),
            Some(Detail::WrongCluster(_)) => Self::WrongCluster(message),
            Some(Detail::OutcomeUnknown(unknown)) => Self::OutcomeUnknown(unknown.why.clone()),
            Some(Detail::NotLeader(_) | Detail::WrongEpoch(_) | Detail::RetryAfter(_)) => {
                Self::Unavailable(message)
            }
            Some(Detail::Unsuitable(detail)) if detail.why() == Why::WrongType => Self::WrongType(message),
            Some(Detail::Unsuitable(_)) => Self::Unsuitable(message),
            Some(Detail::ConditionNotMet(_)) => Self::ConditionNotMet,
            Some(Detail::IndexNotReady(_)) => Self::FailedPrecondition(message),
            Some(Detail::UniqueViolation(clash)) => {
                Self::UniqueViolation { index: clash.index.clone(), key: clash.key.clone() }
            }
            Some(Detail::UnknownIndex(_)) => Self::NotFound(message),
            Some(Detail::SequenceReused(_)) => Self::SequenceReused(message),
            None => Self::from_code(Code::from(failure.code), message),
        }
    }

    fn from_code(code: Code, message: String) -> Self {
        match code {
            Code::InvalidArgument | Code::OutOfRange => Self::InvalidArgument(message),
            Code::Unimplemented => {
                let why = "the node does not support this call: it may run an older version, or this is not its port for clients";
                Self::InvalidArgument(if message.is_empty() {
                    why.to_owned()
                } else {
                    format!("{why} ({message})")
                })
            }
            Code::NotFound => Self::NotFound(message),
            Code::AlreadyExists => Self::AlreadyExists(message),
            Code::FailedPrecondition => Self::FailedPrecondition(message),
            Code::ResourceExhausted => Self::ResourceExhausted(message),
            Code::PermissionDenied | Code::Unauthenticated => Self::PermissionDenied(message),
            Code::Unavailable | Code::Aborted | Code::Cancelled => Self::Unavailable(message),
            Code::DeadlineExceeded => Self::DeadlineExceeded(message),
            Code::Ok | Code::Unknown | Code::Internal | Code::DataLoss => Self::Internal(message),
        }
    }
}
