//! Encoding of responses: one line, or `OK|n` and n lines.

use proto::Code as GrpcCode;
use proto::v1::{Failure, error_detail::Detail};

use super::line::{escape, escaped_len};

/// The error codes, for programs. They never change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Code {
    /// The line is not a valid command.
    BadRequest,
    /// The line contains an unescaped control character. The connection is closed.
    BadBytes,
    /// The line, a key, a value or the number of pairs exceeds its limit.
    TooLarge,
    /// The value violates a constraint of the table, or a unique index contains it already.
    Refused,
    /// The range exceeds the limit of a response.
    RangeTooLarge,
    /// The client has not authenticated, or its name or secret is wrong.
    Unauthenticated,
    /// The user lacks a right.
    PermissionDenied,
    /// The table `default` does not exist.
    NoTable,
    /// The node does not belong to a cluster.
    NoCluster,
    /// The node has too many connections, or they exceed their memory limit.
    Busy,
    /// Nothing was done, and the command can be retried. There is no leader, the node is
    /// overloaded, or a disk is nearly full; the message says which.
    TryAgain,
    /// A read timed out.
    TimedOut,
    /// The write may or may not have been applied, or may still be applied.
    OutcomeUnknown,
    /// Some pairs of a batch were written and some were not.
    PartlyDone,
    /// An internal error.
    Internal,
}

impl Code {
    /// The code as it is sent.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::BadRequest => "BAD_REQUEST",
            Self::BadBytes => "BAD_BYTES",
            Self::TooLarge => "TOO_LARGE",
            Self::Refused => "REFUSED",
            Self::RangeTooLarge => "RANGE_TOO_LARGE",
            Self::Unauthenticated => "UNAUTHENTICATED",
            Self::PermissionDenied => "PERMISSION_DENIED",
            Self::NoTable => "NO_TABLE",
            Self::NoCluster => "NO_CLUSTER",
            Self::Busy => "BUSY",
            Self::TryAgain => "TRY_AGAIN",
            Self::TimedOut => "TIMED_OUT",
            Self::OutcomeUnknown => "OUTCOME_UNKNOWN",
            Self::PartlyDone => "PARTLY_DONE",
            Self::Internal => "INTERNAL",
        }
    }

    /// Maps the failure of an operation to a code. This happens only here.
    pub fn from_failure(failure: &Failure) -> Self {
        match (failure.reason(), failure.status_code()) {
            (Some(Detail::OutcomeUnknown(_)), _) | (None, GrpcCode::Unknown) => Self::OutcomeUnknown,
            (Some(Detail::OverLimit(_)), _) => Self::TooLarge,
            (Some(Detail::Unsuitable(_) | Detail::UniqueViolation(_) | Detail::SequenceReused(_)), _) => {
                Self::Refused
            }
            (Some(Detail::UnknownTable(_)), _) => Self::NoTable,
            (Some(Detail::RetryAfter(_) | Detail::NotLeader(_) | Detail::WrongEpoch(_)), _)
            | (_, GrpcCode::Unavailable | GrpcCode::Aborted | GrpcCode::ResourceExhausted) => Self::TryAgain,
            (_, GrpcCode::Unauthenticated) => Self::Unauthenticated,
            (_, GrpcCode::PermissionDenied) => Self::PermissionDenied,
            (_, GrpcCode::FailedPrecondition) => Self::NoCluster,
            (_, GrpcCode::InvalidArgument) => Self::BadRequest,
            (_, GrpcCode::DeadlineExceeded) => Self::TimedOut,
            _ => Self::Internal,
        }
    }
}

/// `OK`
pub const OK: &[u8] = b"OK\n";
/// `PONG`
pub const PONG: &[u8] = b"PONG\n";
/// `NOT_FOUND`
pub const NOT_FOUND: &[u8] = b"NOT_FOUND\n";
/// The response to a connection over the limit.
pub const TOO_MANY_CONNECTIONS: &[u8] =
    b"ERROR|BUSY|the node has reached its connection limit: connect to another node or try again later\n";

/// `OK|field|field…`
pub fn found<const N: usize>(fields: [&[u8]; N]) -> Vec<u8> {
    let length = fields.iter().map(|field| escaped_len(field) + 1).sum::<usize>();
    let mut response = Vec::with_capacity(length + 3);
    response.extend_from_slice(b"OK");
    for field in fields {
        response.push(b'|');
        escape(field, &mut response);
    }
    response.push(b'\n');
    response
}

/// `field|field…`, one of the lines after `OK|n`.
pub fn put_line<const N: usize>(out: &mut Vec<u8>, fields: [&[u8]; N]) {
    for (index, field) in fields.into_iter().enumerate() {
        if index > 0 {
            out.push(b'|');
        }
        escape(field, out);
    }
    out.push(b'\n');
}

/// `OK|n`, before n lines.
pub fn count(lines: usize) -> Vec<u8> {
    format!("OK|{lines}\n").into_bytes()
}

/// `ERROR|code|message`
pub fn error(code: Code, message: &str) -> Vec<u8> {
    let mut response = format!("ERROR|{}|", code.as_str()).into_bytes();
    escape(message.as_bytes(), &mut response);
    response.push(b'\n');
    response
}

/// The error response for a failed operation.
pub fn from_failure(failure: &Failure) -> Vec<u8> {
    error(Code::from_failure(failure), &failure.message)
}

#[cfg(test)]
mod tests {
    use proto::failure;
    use storage_node::router::operations::deadline_exceeded;

    use super::*;

    #[test]
    fn failures_have_stable_codes() {
        let unsuitable = Detail::Unsuitable(proto::v1::Unsuitable::default());
        for (failure, code) in [
            (failure::invalid("x"), "BAD_REQUEST"),
            (failure::over_limit("x", 1, 2), "TOO_LARGE"),
            (Failure::new(GrpcCode::FailedPrecondition, "x", Some(unsuitable)), "REFUSED"),
            (failure::unknown_table("default"), "NO_TABLE"),
            (failure::retry_after("x", 20), "TRY_AGAIN"),
            (failure::write_queue_full(), "TRY_AGAIN"),
            (failure::disk_nearly_full("a"), "TRY_AGAIN"),
            (failure::outcome_unknown("x"), "OUTCOME_UNKNOWN"),
            (failure::not_leader(placement::PartitionId(1), None, String::new()), "TRY_AGAIN"),
            (failure::no_leader_in_time(placement::PartitionId(1)), "TRY_AGAIN"),
            (Failure::new(GrpcCode::FailedPrecondition, "no cluster", None), "NO_CLUSTER"),
            (deadline_exceeded(), "TIMED_OUT"),
            (failure::unauthenticated(), "UNAUTHENTICATED"),
            (failure::permission_denied("ann", "write"), "PERMISSION_DENIED"),
            (failure::internal("x"), "INTERNAL"),
        ] {
            assert_eq!(Code::from_failure(&failure).as_str(), code, "{failure:?}");
        }
    }

    #[test]
    fn fields_of_responses_are_escaped() {
        assert_eq!(found([b"a|b\nc\\"]), b"OK|a\\|b\\nc\\\\\n");
        assert_eq!(error(Code::BadRequest, "use GET|key"), b"ERROR|BAD_REQUEST|use GET\\|key\n");
        let mut lines = count(2);
        put_line(&mut lines, [b"k", b"\0"]);
        put_line(&mut lines, [b"", b"\xff"]);
        assert_eq!(lines, b"OK|2\nk|\\x00\n|\xff\n");
    }
}
