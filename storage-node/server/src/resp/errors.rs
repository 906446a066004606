//! Maps failures of operations to errors of the Redis protocol. This happens only here.
//!
//! The first word of an error is its code, for programs. Redis' own codes are used where they fit,
//! so that clients react correctly: `TRYAGAIN` means that nothing was done and the command can be
//! retried. `UNKNOWN` is specific to Trilith: the write may or may not have been applied.

use proto::failure::DISK_FULL_RETRY_MS;
use proto::v1::Failure;
use proto::v1::error_detail::Detail;
use tonic::Code;

use commands::reply::Reply;

const CROSS_SLOT: &str = "CROSSSLOT Keys in request don't hash to the same slot";
const CROSS_SLOT_REMEDIES: &str =
    "give them a common {tag}, or allow any keys with `trilith table alter NAME --transactions any-keys`";

/// The error for a failure.
pub fn from_failure(failure: &Failure) -> Reply {
    let kind = match (failure.reason(), Code::from(failure.code)) {
        (Some(Detail::CrossSlot(_)), _) => {
            return Reply::Error(format!("{CROSS_SLOT}: {CROSS_SLOT_REMEDIES}"));
        }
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

/// The error for an atomic command whose keys are in different slots, in cluster mode. No option of the
/// table helps there.
pub fn cross_slot() -> Reply {
    Reply::Error(CROSS_SLOT.to_owned())
}
