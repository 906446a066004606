//! The errors of the client. All conversions from protocol failures are here.

use proto::Code;
use proto::failure::ClientError;
use proto::v1::{Failure, Limit, Reason, error_detail::Detail};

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
        /// The kind of the error of the last one.
        kind: ConnectErrorKind,
        /// The error of the last one.
        why: String,
    },
    /// The request is invalid, independent of the cluster's state.
    #[error("{0}")]
    InvalidArgument(Cause),
    /// A limit was exceeded.
    #[error("the {} is {actual}; the limit is {limit}", what.description())]
    OverLimit {
        /// What exceeds its limit.
        what: Limit,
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
    AlreadyExists(Cause),
    /// The object, such as a node or a move, does not exist.
    #[error("{0}")]
    NotFound(Cause),
    /// The node belongs to another cluster.
    #[error("the node belongs to another cluster: {0}")]
    WrongCluster(String),
    /// The new or the stored value has the wrong type for this operation, or violates a constraint
    /// of the table.
    #[error("{0}")]
    Unsuitable(Cause),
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
    ConditionNotMet {
        /// The version of the key. 0: it does not exist.
        current_version: u64,
    },
    /// The cluster's state does not allow the operation.
    #[error("{0}")]
    FailedPrecondition(Cause),
    /// A quota or the capacity of the cluster is reached. Nothing was done.
    #[error("{0}")]
    ResourceExhausted(Cause),
    /// The caller is not allowed to do this.
    #[error("{0}")]
    PermissionDenied(Cause),
    /// No node could run the operation within the deadline. Nothing was done.
    #[error("unavailable: {0}")]
    Unavailable(Cause),
    /// There was no response within the deadline. Only operations without side effects end this
    /// way.
    #[error("no response within the deadline: {0}")]
    DeadlineExceeded(Cause),
    /// It is unknown whether the write was applied. It may still be applied later.
    #[error("the outcome is unknown: {0}")]
    OutcomeUnknown(String),
    /// The write was not applied, because another write has used its client id and sequence number:
    /// two processes share one client. See [`crate::Client`].
    #[error("{0}")]
    SequenceReused(String),
    /// An unexpected error of the node.
    #[error("internal error of the node: {0}")]
    Internal(Cause),
}

/// Why a connection could not be opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConnectErrorKind {
    /// The certificate of the node is for other names.
    WrongName,
    /// The certificate of the node has expired, or is not valid yet.
    OutsideValidity,
    /// The certificate of the node is not from a trusted authority, or is invalid.
    Untrusted,
    /// A file with certificates or a key cannot be used.
    UnusableFile,
    /// Any other cause, such as a refused connection.
    Other,
}

/// The cause of an error that can have several reasons.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Cause {
    /// None: the error is not from a node, or this client does not know its reason.
    pub reason: Option<Reason>,
    /// The description for people.
    pub message: String,
}

impl From<String> for Cause {
    fn from(message: String) -> Self {
        Self { reason: None, message }
    }
}

impl From<&str> for Cause {
    fn from(message: &str) -> Self {
        message.to_owned().into()
    }
}

impl Error {
    /// The reason in the table of errors. None: the error is not from a node, or this client does not know its
    /// reason.
    pub fn reason(&self) -> Option<Reason> {
        match self {
            Self::BadEndpoint { .. }
            | Self::NotGrpc { .. }
            | Self::Unreachable { .. }
            | Self::Command { .. } => None,
            Self::InvalidArgument(cause)
            | Self::AlreadyExists(cause)
            | Self::NotFound(cause)
            | Self::Unsuitable(cause)
            | Self::FailedPrecondition(cause)
            | Self::ResourceExhausted(cause)
            | Self::PermissionDenied(cause)
            | Self::Unavailable(cause)
            | Self::DeadlineExceeded(cause)
            | Self::Internal(cause) => cause.reason,
            Self::RolledBack { cause, .. } => cause.reason(),
            Self::OverLimit { .. } => Some(Reason::OverLimit),
            Self::UnknownTable(_) => Some(Reason::UnknownTable),
            Self::CrossSlot => Some(Reason::CrossSlot),
            Self::BadCursor(_) => Some(Reason::BadCursor),
            Self::SnapshotExpired(_) => Some(Reason::SnapshotExpired),
            Self::BadToken(_) => Some(Reason::BadToken),
            Self::Compacted { .. } => Some(Reason::Compacted),
            Self::UniqueViolation { .. } => Some(Reason::UniqueViolation),
            Self::WrongCluster(_) => Some(Reason::WrongCluster),
            Self::WrongType(_) => Some(Reason::WrongType),
            Self::ConditionNotMet { .. } => Some(Reason::ConditionNotMet),
            Self::OutcomeUnknown(_) => Some(Reason::OutcomeUnknown),
            Self::SequenceReused(_) => Some(Reason::SequenceReused),
        }
    }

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
        let reason = failure.reason();
        if reason == Reason::Unspecified {
            return Self::from_code(failure.status_code(), message.into());
        }
        let cause = Cause { reason: Some(reason), message };
        match (reason.row().client, failure.details()) {
            (ClientError::OverLimit, Some(Detail::OverLimit(over))) => {
                Self::OverLimit { what: over.what(), limit: over.limit, actual: over.actual }
            }
            (ClientError::UnknownTable, Some(Detail::UnknownTable(unknown))) => {
                Self::UnknownTable(unknown.table.clone())
            }
            (ClientError::BadCursor, Some(Detail::BadCursor(bad))) => Self::BadCursor(bad.why.clone()),
            (ClientError::BadToken, Some(Detail::BadToken(bad))) => Self::BadToken(bad.why.clone()),
            (ClientError::Compacted, Some(Detail::Compacted(gone))) => {
                Self::Compacted { partition: gone.partition, wanted: gone.requested, oldest: gone.oldest }
            }
            (ClientError::UniqueViolation, Some(Detail::UniqueViolation(clash))) => {
                Self::UniqueViolation { index: clash.index.clone(), key: clash.key.clone() }
            }
            (ClientError::OutcomeUnknown, Some(Detail::OutcomeUnknown(unknown))) => {
                Self::OutcomeUnknown(unknown.why.clone())
            }
            (ClientError::FailedPrecondition, _) if reason == Reason::WrongCluster => {
                Self::WrongCluster(cause.message)
            }
            (ClientError::CrossSlot, _) => Self::CrossSlot,
            (ClientError::ConditionNotMet, _) => {
                Self::ConditionNotMet { current_version: failure.current_version().unwrap_or(0) }
            }
            (ClientError::OutcomeUnknown, _) => Self::OutcomeUnknown(cause.message),
            (ClientError::SnapshotExpired, _) => Self::SnapshotExpired(cause.message),
            (ClientError::WrongType, _) => Self::WrongType(cause.message),
            (ClientError::SequenceReused, _) => Self::SequenceReused(cause.message),
            (ClientError::InvalidArgument, _) => Self::InvalidArgument(cause),
            (ClientError::AlreadyExists, _) => Self::AlreadyExists(cause),
            (ClientError::NotFound, _) => Self::NotFound(cause),
            (ClientError::Unsuitable, _) => Self::Unsuitable(cause),
            (ClientError::FailedPrecondition, _) => Self::FailedPrecondition(cause),
            (ClientError::ResourceExhausted, _) => Self::ResourceExhausted(cause),
            (ClientError::PermissionDenied, _) => Self::PermissionDenied(cause),
            (ClientError::Unavailable, _) => Self::Unavailable(cause),
            (ClientError::DeadlineExceeded, _) => Self::DeadlineExceeded(cause),
            (ClientError::Internal, _) => Self::Internal(cause),
            // The details are missing.
            (
                ClientError::OverLimit
                | ClientError::UnknownTable
                | ClientError::BadCursor
                | ClientError::BadToken
                | ClientError::Compacted
                | ClientError::UniqueViolation,
                _,
            ) => Self::from_code(failure.status_code(), cause),
        }
    }

    /// The error for a status of a proxy, of the gRPC library or of a newer node.
    fn from_code(code: Code, cause: Cause) -> Self {
        match code {
            Code::InvalidArgument | Code::OutOfRange => Self::InvalidArgument(cause),
            Code::Unimplemented => {
                let why = "the node does not support this call: it may run an older version, or this is not its port for clients";
                Self::InvalidArgument(if cause.message.is_empty() {
                    why.into()
                } else {
                    format!("{why} ({cause})").into()
                })
            }
            Code::NotFound => Self::NotFound(cause),
            Code::AlreadyExists => Self::AlreadyExists(cause),
            Code::FailedPrecondition => Self::FailedPrecondition(cause),
            Code::ResourceExhausted => Self::ResourceExhausted(cause),
            Code::PermissionDenied | Code::Unauthenticated => Self::PermissionDenied(cause),
            Code::Unavailable | Code::Aborted | Code::Cancelled => Self::Unavailable(cause),
            Code::DeadlineExceeded => Self::DeadlineExceeded(cause),
            Code::Ok | Code::Unknown | Code::Internal | Code::DataLoss => Self::Internal(cause),
        }
    }
}
