//! Failures as gRPC statuses.

use prost::Message;
use prost_types::Any;
use tonic::{Code, Status};
use tonic_types::pb::{self, ErrorInfo, RetryInfo};

use crate::v1::{ErrorDetail, Failure};

const TYPE_URL: &str = "type.googleapis.com/trilith.v1.ErrorDetail";
/// The domain of our reasons in `google.rpc.ErrorInfo`.
const DOMAIN: &str = "trilith.dev";

/// The limit on the message and the details of a status. gRPC sends both in headers: the message with
/// percent-encoding, and again with the details in Base64. Most libraries reject more than 8 KiB of headers, and
/// report that instead of the error.
const MAX_STATUS_BYTES: usize = 2 << 10;

impl Failure {
    /// Converts to a gRPC status. A long message and long details are truncated.
    pub fn into_status(mut self) -> Status {
        self.truncate(MAX_STATUS_BYTES);
        let code = Code::from(self.code);
        let Some(detail) = &self.detail else {
            return Status::new(code, self.message);
        };
        let mut details = vec![any(tonic_types::ErrorInfo::TYPE_URL, &self.error_info())];
        if let Some(delay) = self.retry_delay() {
            let retry = RetryInfo { retry_delay: delay.try_into().ok() };
            details.push(any(tonic_types::RetryInfo::TYPE_URL, &retry));
        }
        details.push(any(TYPE_URL, detail));
        let wire = pb::Status { code: self.code, message: self.message.clone(), details };
        Status::with_details(code, self.message, wire.encode_to_vec().into())
    }

    /// Converts from a gRPC status, with its typed reason if it has one.
    pub fn from_status(status: &Status) -> Self {
        let detail = pb::Status::decode(status.details())
            .ok()
            .and_then(|wire| wire.details.into_iter().find(|any| any.type_url == TYPE_URL))
            .and_then(|any| ErrorDetail::decode(any.value.as_slice()).ok())
            .map(Box::new);
        Self { code: status.code() as i32, message: status.message().to_owned(), detail }
    }

    fn error_info(&self) -> ErrorInfo {
        let metadata = [
            ("currentVersion", self.current_version().map(|version| version.to_string())),
            ("failedOperation", self.failed_operation().map(str::to_owned)),
        ];
        let metadata = metadata.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?)));
        ErrorInfo {
            reason: self.reason().name().to_owned(),
            domain: DOMAIN.to_owned(),
            metadata: metadata.collect(),
        }
    }
}

fn any(type_url: &str, detail: &impl Message) -> Any {
    Any { type_url: type_url.to_owned(), value: detail.encode_to_vec() }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tonic_types::StatusExt as _;

    use super::*;
    use crate::v1::Reason;
    use crate::v1::error_detail::Detail;

    const MAX_MESSAGE_BYTES: usize = MAX_STATUS_BYTES / 2;

    #[test]
    fn each_reason_has_the_standard_details() {
        for reason in Reason::ALL {
            let status = Failure::new(*reason, "why").into_status();
            let info = status.get_details_error_info().unwrap();
            assert_eq!((info.reason.as_str(), info.domain.as_str()), (reason.name(), "trilith.dev"));
            let delay = status.get_details_retry_info().map(|info| info.retry_delay.unwrap());
            let expected = Duration::from_millis(reason.row().retry.delay_ms().into());
            assert_eq!(delay, Some(expected).filter(|delay| !delay.is_zero()), "{reason:?}");
        }
        let status = crate::failure::condition_not_met(0).in_transaction("then[1]").into_status();
        let metadata = status.get_details_error_info().unwrap().metadata;
        assert_eq!([&metadata["currentVersion"], &metadata["failedOperation"]], ["0", "then[1]"]);
    }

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
            assert!(status.details().len() < MAX_MESSAGE_BYTES + 300, "the details have it as well");
            assert_eq!(Failure::from_status(&status).detail, failure.detail);
        }
    }

    #[test]
    fn the_headers_of_a_status_are_smaller_than_8_kib() {
        for key_bytes in [10, 1_000, 4_096] {
            let failure = crate::failure::unique_violation("email", "é".repeat(key_bytes / 2).into());
            let mut headers = tonic::codegen::http::HeaderMap::new();
            failure.into_status().add_header(&mut headers).unwrap();
            assert!(headers.values().map(|value| value.len()).sum::<usize>() < 7 << 10);
            let received = Failure::from_status(&Status::from_header_map(&headers).unwrap());
            let Some(Detail::UniqueViolation(violation)) = received.details() else { panic!("{received:?}") };
            assert_eq!(violation.key.len(), if key_bytes <= 1_000 { key_bytes } else { 0 });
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
