//! Failures as gRPC statuses.

use prost::Message;
use tonic::{Code, Status};

use crate::v1::{ErrorDetail, Failure};

const TYPE_URL: &str = "type.googleapis.com/trilith.v1.ErrorDetail";

/// The maximum length of a status message. gRPC sends it in a header, and again in the header with
/// the details. Some clients reject more than 16 KiB of headers and report that instead of the
/// error.
const MAX_MESSAGE_BYTES: usize = 1 << 10;

/// `google.rpc.Status`, which has only these three fields.
#[derive(Clone, PartialEq, Message)]
struct RpcStatus {
    #[prost(int32, tag = "1")]
    code: i32,
    #[prost(string, tag = "2")]
    message: String,
    #[prost(message, repeated, tag = "3")]
    details: Vec<Any>,
}

/// `google.protobuf.Any`.
#[derive(Clone, PartialEq, Message)]
struct Any {
    #[prost(string, tag = "1")]
    type_url: String,
    #[prost(bytes = "vec", tag = "2")]
    value: Vec<u8>,
}

impl Failure {
    /// Converts to a gRPC status. A long message is truncated.
    pub fn into_status(mut self) -> Status {
        self.message.truncate(self.message.floor_char_boundary(MAX_MESSAGE_BYTES));
        let code = Code::from(self.code);
        let Some(detail) = self.detail else {
            return Status::new(code, self.message);
        };
        let any = Any { type_url: TYPE_URL.to_owned(), value: detail.encode_to_vec() };
        let wire = RpcStatus { code: self.code, message: self.message.clone(), details: vec![any] };
        Status::with_details(code, self.message, wire.encode_to_vec().into())
    }

    /// Converts from a gRPC status, with its typed reason if it has one.
    pub fn from_status(status: &Status) -> Self {
        let detail = RpcStatus::decode(status.details())
            .ok()
            .and_then(|wire| wire.details.into_iter().find(|any| any.type_url == TYPE_URL))
            .and_then(|any| ErrorDetail::decode(any.value.as_slice()).ok())
            .map(Box::new);
        Self { code: status.code() as i32, message: status.message().to_owned(), detail }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::v1::Reason;

    #[test]
    fn a_typed_reason_survives_the_status() {
        let failure = crate::failure::write_queue_full();
        let status = failure.clone().into_status();
        assert_eq!(status.code(), Code::Unavailable);
        assert_eq!(Failure::from_status(&status), failure);
    }

    #[test]
    fn a_long_message_is_truncated_between_two_characters() {
        let message = "é".repeat(MAX_MESSAGE_BYTES);
        for (before, kept) in [("", MAX_MESSAGE_BYTES), ("x", MAX_MESSAGE_BYTES - 1)] {
            let failure = Failure::new(Reason::NoLeader, format!("{before}{message}"));
            let status = failure.clone().into_status();
            assert_eq!(status.message().len(), kept);
            assert!(failure.message.starts_with(status.message()));
            assert!(status.details().len() < MAX_MESSAGE_BYTES + 100, "the details have it as well");
            assert_eq!(Failure::from_status(&status).detail, failure.detail);
        }
    }

    #[test]
    fn a_plain_status_has_no_reason() {
        let failure = Failure::from_status(&Status::unavailable("no"));
        assert_eq!(failure.message, "no");
        assert_eq!(failure.reason(), Reason::Unspecified);
        assert!(failure.is_unknown() && !failure.is_transient());
    }
}
