//! The columns of the table of errors.

use crate::code::Code;

/// What a reason means, and how each protocol reports it.
#[derive(Debug, PartialEq, Eq)]
pub struct Row {
    /// One sentence without a full stop. It is also the title of the REST problem.
    pub summary: &'static str,
    pub outcome: Outcome,
    pub retry: Retry,
    pub client: ClientError,
    pub grpc: Code,
    pub http_status: u16,
    /// The last part of the URI of the REST problem.
    pub problem_type: &'static str,
    pub redis: Redis,
    /// The code in the text protocol.
    pub text: &'static str,
}

/// Whether the request has changed anything.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// This attempt has changed nothing, and never will. That says nothing about earlier attempts.
    NotApplied,
    /// It may have been applied, or may still be applied.
    Unknown,
    Applied,
}

/// Whether to send the same request again. A number is the delay in milliseconds, unless a failure has its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Retry {
    /// Every node rejects every attempt, so no earlier attempt was applied either.
    Never,
    /// Only after someone has changed the data, the settings or the cluster.
    AfterChange,
    /// A few times, because not all nodes learn of a change at once.
    FewTimes,
    /// At once, at the node or with the partition map in the details.
    Redirect,
    /// The cause passes by itself.
    Soon(u32),
    /// The cause passes when the node has joined. The clients report it at once, because they also set up
    /// clusters.
    AfterJoin(u32),
    /// The cause may pass by itself, but usually needs a person.
    Later(u32),
    /// Only a request that has no additional effect if it runs twice.
    IfRepeatable,
    /// Only a write with a sequence number, to learn its outcome.
    IfSequenced,
}

/// What happens on a Redis connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Redis {
    /// The command gets an error reply with this code.
    Error(&'static str),
    /// The command waits, or the connection is closed.
    Wait,
    /// The connection is closed.
    Close,
}

/// The class of the error in the clients of all languages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClientError {
    AlreadyExists,
    BadCursor,
    BadToken,
    Compacted,
    ConditionNotMet,
    CrossSlot,
    DeadlineExceeded,
    FailedPrecondition,
    Internal,
    InvalidArgument,
    NotFound,
    OutcomeUnknown,
    OverLimit,
    PermissionDenied,
    ResourceExhausted,
    SequenceReused,
    SnapshotExpired,
    Unavailable,
    UniqueViolation,
    UnknownTable,
    Unsuitable,
    WrongType,
}

impl Retry {
    /// Whether the same request may succeed soon, without the help of a person.
    pub const fn is_transient(self) -> bool {
        matches!(self, Self::Redirect | Self::Soon(_) | Self::AfterJoin(_))
    }

    /// The delay of a failure that does not have its own. 0: none.
    pub const fn delay_ms(self) -> u32 {
        match self {
            Self::Soon(delay) | Self::AfterJoin(delay) | Self::Later(delay) => delay,
            Self::Never
            | Self::AfterChange
            | Self::FewTimes
            | Self::Redirect
            | Self::IfRepeatable
            | Self::IfSequenced => 0,
        }
    }
}
