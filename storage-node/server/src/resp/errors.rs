//! Maps failures of operations to errors of the Redis protocol. This happens only here.
//!
//! The first word of an error is its code, for programs. Redis' own codes are used where they fit,
//! so that clients react correctly: `TRYAGAIN` means that nothing was done and the command can be
//! retried. `UNKNOWN` is specific to Trilith: the write may or may not have been applied.

use proto::failure::DISK_FULL_RETRY_MS;
use proto::v1::Failure;
use proto::v1::error_detail::Detail;
use proto::v1::unsuitable::Why;
use tonic::Code;

use super::reply::Reply;

/// The error for a failure.
pub fn from_failure(failure: &Failure) -> Reply {
    let kind = match (failure.reason(), Code::from(failure.code)) {
        (Some(Detail::CrossSlot(_)), _) => return cross_slot(),
        (Some(Detail::Unsuitable(unsuitable)), _) => match unsuitable_text(unsuitable.why()) {
            Some(text) => return Reply::err(text),
            None => "ERR",
        },
        (Some(Detail::OutcomeUnknown(_)), _) => "UNKNOWN",
        (None, Code::Unauthenticated) => "NOAUTH",
        (None, Code::PermissionDenied) => "NOPERM",
        // As Redis answers at its `maxmemory`.
        (None, Code::ResourceExhausted) => "OOM",
        // Clients treat this code as a problem that an administrator must solve.
        (Some(Detail::RetryAfter(retry)), Code::ResourceExhausted)
            if retry.milliseconds >= DISK_FULL_RETRY_MS =>
        {
            "MISCONF"
        }
        (Some(Detail::RetryAfter(_) | Detail::NotLeader(_) | Detail::WrongEpoch(_)), _)
        | (None, Code::Unavailable | Code::DeadlineExceeded) => "TRYAGAIN",
        _ => "ERR",
    };
    Reply::Error(format!("{kind} {}", failure.message))
}

/// The error for an atomic command whose keys are in different slots.
pub fn cross_slot() -> Reply {
    Reply::Error("CROSSSLOT Keys in request don't hash to the same slot".to_owned())
}

/// The error text of Redis; `None` if the failure's own message says more.
fn unsuitable_text(why: Why) -> Option<&'static str> {
    Some(match why {
        Why::NotAnInteger => "value is not an integer or out of range",
        Why::NotANumber => "value is not a valid float",
        Why::Overflow => "increment or decrement would overflow",
        Why::NotFinite => "increment would produce NaN or Infinity",
        Why::TooLong => "string exceeds maximum allowed size (proto-max-bulk-len)",
        Why::ViolatesConstraint => return None,
        _ => "the operation does not support this type of value",
    })
}
