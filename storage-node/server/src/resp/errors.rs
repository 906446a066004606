//! Decides what a failure means for a Redis connection. This happens only here.
//!
//! Redis has no reply for a transient failure or an unknown outcome, so its clients expect none. The command waits
//! instead ([`super::retry`]), or the connection closes (decision 0084).

use proto::failure::Redis;
use proto::v1::{Failure, Reason};
use redis_commands::reply::Reply;
use safety_rules::Rule;

const CROSS_SLOT: &str = "CROSSSLOT Keys in request don't hash to the same slot";
const CROSS_SLOT_REMEDIES: &str =
    "give them a common {tag}, or allow any keys with `trilith table alter NAME --transactions any-keys`";

/// Why a command did not succeed.
#[derive(Debug)]
pub(crate) enum CommandError {
    /// The client gets this error, and the connection continues.
    Reply(Reply),
    /// Nothing was done. The command must run again, or the connection must close.
    Transient(Box<Failure>),
    /// The connection must close.
    Close(Box<Failure>),
}

impl CommandError {
    /// An error with the code `ERR`.
    pub(crate) fn new(message: impl AsRef<str>) -> Self {
        Self::Reply(Reply::err(message.as_ref()))
    }

    /// An error whose first word is its code.
    pub(crate) fn with_code(message: String) -> Self {
        Self::Reply(Reply::Error(message))
    }

    /// The reply, or the failure that closes the connection.
    pub(crate) fn into_reply(self) -> Result<Reply, Box<Failure>> {
        match self {
            Self::Reply(reply) => Ok(reply),
            Self::Transient(failure) | Self::Close(failure) => Err(failure),
        }
    }

    /// Turns any error into a reply if a simulation has disabled the rule.
    #[must_use]
    pub(crate) fn under_rule(self, rule: Rule) -> Self {
        match self {
            Self::Transient(failure) | Self::Close(failure) if !safety_rules::is_enabled(rule) => {
                Self::new(failure.message)
            }
            error => error,
        }
    }
}

impl From<Failure> for CommandError {
    fn from(failure: Failure) -> Self {
        if failure.reason() == Reason::CrossSlot {
            return Self::with_code(format!("{CROSS_SLOT}: {CROSS_SLOT_REMEDIES}"));
        }
        match failure.row().redis {
            Redis::Error(code) => Self::with_code(format!("{code} {}", failure.message)),
            Redis::Wait => Self::Transient(Box::new(failure)),
            Redis::Close => Self::Close(Box::new(failure)),
        }
    }
}

impl From<Reply> for CommandError {
    fn from(reply: Reply) -> Self {
        Self::Reply(reply)
    }
}

impl From<redis_commands::Error> for CommandError {
    fn from(error: redis_commands::Error) -> Self {
        Self::Reply(error.into_reply())
    }
}

/// The error for an atomic command whose keys are in different slots, in cluster mode. No option of the
/// table helps there.
pub(crate) fn cross_slot() -> Reply {
    Reply::Error(CROSS_SLOT.to_owned())
}
