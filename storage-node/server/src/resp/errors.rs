//! Maps failures of operations to errors of the Redis protocol. This happens only here.
//!
//! The first word of an error is its code, for programs. Redis' own codes are used where they fit,
//! so that clients react correctly: `TRYAGAIN` means that nothing was done and the command can be
//! retried. `UNKNOWN` is specific to Trilith: the write may or may not have been applied.

use proto::failure::Redis;
use proto::v1::{Failure, Reason};

use commands::reply::Reply;

const CROSS_SLOT: &str = "CROSSSLOT Keys in request don't hash to the same slot";
const CROSS_SLOT_REMEDIES: &str =
    "give them a common {tag}, or allow any keys with `trilith table alter NAME --transactions any-keys`";

/// The error for a failure.
pub fn from_failure(failure: &Failure) -> Reply {
    if failure.reason() == Reason::CrossSlot {
        return Reply::Error(format!("{CROSS_SLOT}: {CROSS_SLOT_REMEDIES}"));
    }
    let code = match failure.row().redis {
        Redis::Error(code) => code,
        Redis::Wait => "TRYAGAIN",
        Redis::Close => "UNKNOWN",
    };
    Reply::Error(format!("{code} {}", failure.message))
}

/// The error for an atomic command whose keys are in different slots, in cluster mode. No option of the
/// table helps there.
pub fn cross_slot() -> Reply {
    Reply::Error(CROSS_SLOT.to_owned())
}
