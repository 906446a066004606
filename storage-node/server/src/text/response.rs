//! Encoding of responses: one line, or `OK|n` and n lines.

use proto::v1::Failure;

use super::line::{escape, escaped_len};

/// The codes of the errors that this protocol finds itself. Those of operations are in the table of errors.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Code {
    /// The line is not a valid command.
    BadRequest,
    /// The line contains an unescaped control character. The connection is closed.
    BadBytes,
    /// The line, a key, a value or the number of pairs exceeds its limit.
    TooLarge,
    /// The range exceeds the limit of a response.
    RangeTooLarge,
    /// The node has too many connections, or they exceed their memory limit.
    Busy,
    /// The write may or may not have been applied, or may still be applied.
    OutcomeUnknown,
    /// Some pairs of a batch were written and some were not.
    PartlyDone,
}

impl Code {
    /// The code as it is sent.
    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::BadRequest => "BAD_REQUEST",
            Self::BadBytes => "BAD_BYTES",
            Self::TooLarge => "TOO_LARGE",
            Self::RangeTooLarge => "RANGE_TOO_LARGE",
            Self::Busy => "BUSY",
            Self::OutcomeUnknown => "OUTCOME_UNKNOWN",
            Self::PartlyDone => "PARTLY_DONE",
        }
    }
}

/// `OK`
pub(crate) const OK: &[u8] = b"OK\n";
/// `PONG`
pub(crate) const PONG: &[u8] = b"PONG\n";
/// `NOT_FOUND`
pub(crate) const NOT_FOUND: &[u8] = b"NOT_FOUND\n";
/// The response to a connection over the limit.
pub(crate) const TOO_MANY_CONNECTIONS: &[u8] =
    b"ERROR|BUSY|the node has reached its connection limit: connect to another node or try again later\n";

/// `OK|field|field…`
pub(crate) fn found<const N: usize>(fields: [&[u8]; N]) -> Vec<u8> {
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
pub(crate) fn put_line<const N: usize>(out: &mut Vec<u8>, fields: [&[u8]; N]) {
    for (index, field) in fields.into_iter().enumerate() {
        if index > 0 {
            out.push(b'|');
        }
        escape(field, out);
    }
    out.push(b'\n');
}

/// `OK|n`, before n lines.
pub(crate) fn count(lines: usize) -> Vec<u8> {
    format!("OK|{lines}\n").into_bytes()
}

/// `ERROR|code|message`
pub(crate) fn error(code: Code, message: &str) -> Vec<u8> {
    error_line(code.as_str(), message)
}

fn error_line(code: &str, message: &str) -> Vec<u8> {
    let mut response = format!("ERROR|{code}|").into_bytes();
    escape(message.as_bytes(), &mut response);
    response.push(b'\n');
    response
}

/// The error response for a failed operation.
pub(crate) fn from_failure(failure: &Failure) -> Vec<u8> {
    error_line(failure.row().text, &failure.message)
}

#[cfg(test)]
mod tests {
    use proto::v1::Reason;

    use super::*;

    #[test]
    fn only_a_transient_failure_asks_for_a_retry() {
        let response = |reason| from_failure(&Failure::new(reason, "why"));
        assert_eq!(response(Reason::RateQuota), b"ERROR|TRY_AGAIN|why\n");
        assert_eq!(response(Reason::StorageQuota), b"ERROR|STORAGE_QUOTA|why\n");
        assert_eq!(response(Reason::DiskFull), b"ERROR|DISK_FULL|why\n");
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
