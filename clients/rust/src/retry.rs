//! Decides what to do after a failed attempt. Pure functions: no clock, no randomness, no network.
//!
//! The decision depends on three things: the effect of running the call twice ([`Effect`]), the
//! failure of this attempt ([`AttemptFailure`]), and whether an earlier attempt may have been
//! applied ([`AttemptHistory::is_ambiguous`]). If a retried write is rejected, its first attempt
//! may still have been applied. So an ambiguous outcome stays ambiguous until a node returns the
//! result.

use std::error::Error as _;
use std::time::Duration;

use proto::failure::Retry;
use proto::v1::{Failure, Reason, error_detail::Detail};
use tonic::{Code, ConnectError, Status};

use crate::error::Error;

/// The minimum delay between attempts, before jitter.
const MIN_BACKOFF: Duration = Duration::from_millis(20);
/// The maximum delay between attempts, before jitter.
const MAX_BACKOFF: Duration = Duration::from_secs(1);
/// The number of redirects that are followed immediately. Later ones are delayed, because nodes
/// that redirect in circles are still electing a leader.
const MAX_IMMEDIATE_REDIRECTS: u32 = 3;
/// How often an unknown table is retried before the error is returned. A new table is not known to
/// all nodes immediately.
const MAX_UNKNOWN_TABLE_RETRIES: u32 = 4;

/// The effect of running a call twice.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    /// The same as running it once, without side effects: reads.
    ReadOnly,
    /// The same as running it once: idempotent admin calls.
    Idempotent,
    /// The same as running it once, because the write has a sequence number.
    Sequenced,
    /// Different. The call is retried only if it was certainly not applied.
    NotIdempotent,
}

/// The failure of an attempt.
#[derive(Debug, Clone, PartialEq)]
pub enum AttemptFailure {
    /// There was no connection, so the request was not sent.
    NotSent(String),
    /// The request may have been sent, and there was no response.
    NoResponse(String),
    /// A node responded with an error.
    Rejected(Failure),
}

/// The failures of earlier attempts at the same call.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct AttemptHistory {
    /// Attempts that may have been applied. The next attempt sends this number.
    pub ambiguous: u32,
    /// All failed attempts.
    pub failed: u32,
    /// Responses that named another leader or returned newer map entries.
    pub redirects: u32,
    /// Responses that the table does not exist.
    pub unknown_table: u32,
}

/// How long to wait before the next attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Delay {
    /// No delay.
    None,
    /// The delay of [`backoff`].
    Backoff,
    /// The delay of [`backoff`], but at least this long.
    AtLeast(Duration),
}

/// The next step.
#[derive(Debug, Clone, PartialEq)]
pub enum Decision {
    /// Retry after a delay.
    Retry(Delay),
    /// Return the error to the caller.
    GiveUp(Error),
}

/// What a failure says about whether the attempt was applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Verdict {
    /// Not applied. Every node would reject it again, whatever the state and the settings.
    Invalid,
    /// This attempt was not applied, because of the cluster's state, or of the settings or version
    /// of this node. An earlier attempt at another node may have been applied, for example while
    /// limits are being changed node by node.
    Rejected,
    /// This attempt was not applied. Retry it later or at another node.
    Retryable(Delay),
    /// This attempt was not applied. Another node may know the table.
    UnknownTable,
    /// It may have been applied.
    Ambiguous,
    /// The node had an internal error. The attempt may have been applied, but a retry is of no use.
    Failed,
}

impl AttemptHistory {
    /// Whether an earlier attempt may have been applied.
    pub fn is_ambiguous(&self) -> bool {
        self.ambiguous > 0
    }

    /// Records a failed attempt.
    pub fn record(&mut self, failure: &AttemptFailure) {
        self.failed += 1;
        self.ambiguous += u32::from(failure.is_ambiguous());
        if let AttemptFailure::Rejected(rejection) = failure {
            match rejection.reason() {
                Reason::NotLeader | Reason::WrongEpoch => self.redirects += 1,
                Reason::UnknownTable => self.unknown_table += 1,
                _ => {}
            }
        }
    }
}

impl AttemptFailure {
    /// Interprets the status of a failed call. A status that the local transport created has a
    /// source, one from a node has none.
    pub fn of(status: &Status) -> Self {
        let mut source = status.source();
        if source.is_none() {
            return Self::Rejected(Failure::from_status(status));
        }
        let mut cause = status.message().to_owned();
        while let Some(error) = source {
            if error.downcast_ref::<ConnectError>().is_some() {
                return Self::NotSent(innermost(error));
            }
            cause = error.to_string();
            source = error.source();
        }
        Self::NoResponse(cause)
    }

    /// Whether the attempt may have been applied.
    pub fn is_ambiguous(&self) -> bool {
        matches!(self.verdict(), Verdict::Ambiguous | Verdict::Failed)
    }

    /// Whether the node did not get a result in time, from its own replica or from other nodes. It
    /// may be running but cut off from the nodes that it needs, so another node should be tried.
    pub fn is_without_result(&self) -> bool {
        match self {
            Self::NotSent(_) | Self::NoResponse(_) => true,
            Self::Rejected(failure) => {
                self.verdict() == Verdict::Ambiguous || failure.reason() == Reason::DeadlineExceeded
            }
        }
    }

    fn verdict(&self) -> Verdict {
        let failure = match self {
            Self::NotSent(_) => return Verdict::Retryable(Delay::Backoff),
            Self::NoResponse(_) => return Verdict::Ambiguous,
            // The partition gives this answer to every attempt.
            Self::Rejected(failure) if failure.failed_operation().is_some() => return Verdict::Invalid,
            Self::Rejected(failure) => failure,
        };
        if failure.reason() == Reason::Unspecified {
            // The status is from a proxy, from the gRPC library or from a newer node.
            return match Code::from(failure.code) {
                Code::InvalidArgument
                | Code::OutOfRange
                | Code::Unimplemented
                | Code::PermissionDenied
                | Code::Unauthenticated
                | Code::NotFound
                | Code::AlreadyExists
                | Code::FailedPrecondition
                | Code::ResourceExhausted => Verdict::Rejected,
                Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled | Code::Aborted => {
                    Verdict::Ambiguous
                }
                Code::Ok | Code::Unknown | Code::Internal | Code::DataLoss => Verdict::Failed,
            };
        }
        match failure.row().retry {
            Retry::Never => Verdict::Invalid,
            Retry::AfterChange | Retry::AfterJoin(_) => Verdict::Rejected,
            Retry::FewTimes => Verdict::UnknownTable,
            Retry::Redirect => Verdict::Retryable(match failure.details() {
                Some(Detail::NotLeader(hint))
                    if hint.leader_address.is_empty() && hint.leader_node.is_empty() =>
                {
                    Delay::Backoff
                }
                _ => Delay::None,
            }),
            Retry::Soon(_) | Retry::Later(_) => {
                Verdict::Retryable(failure.retry_delay().map_or(Delay::Backoff, Delay::AtLeast))
            }
            Retry::IfRepeatable => Verdict::Ambiguous,
            Retry::IfSequenced => Verdict::Failed,
        }
    }

    /// The error for the caller if there are no other attempts.
    pub(crate) fn error(&self) -> Error {
        match self {
            Self::NotSent(why) | Self::NoResponse(why) => Error::Unavailable(why.clone().into()),
            Self::Rejected(failure) => Error::from_failure(failure),
        }
    }

    fn message(&self) -> &str {
        match self {
            Self::NotSent(why) | Self::NoResponse(why) => why,
            Self::Rejected(failure) => match failure.details() {
                Some(Detail::OutcomeUnknown(unknown)) if !unknown.why.is_empty() => &unknown.why,
                _ => &failure.message,
            },
        }
    }
}

/// Decides what to do after a failed attempt. `history` includes it.
pub fn decide(effect: Effect, history: &AttemptHistory, failure: &AttemptFailure) -> Decision {
    match failure.verdict() {
        Verdict::Invalid => Decision::GiveUp(failure.error()),
        Verdict::Retryable(Delay::None) if history.redirects > MAX_IMMEDIATE_REDIRECTS => {
            Decision::Retry(Delay::Backoff)
        }
        // Another endpoint may accept the connection.
        Verdict::Retryable(Delay::Backoff)
            if history.failed == 1 && matches!(failure, AttemptFailure::NotSent(_)) =>
        {
            Decision::Retry(Delay::None)
        }
        Verdict::Retryable(delay) => Decision::Retry(delay),
        Verdict::UnknownTable if history.unknown_table <= MAX_UNKNOWN_TABLE_RETRIES => {
            Decision::Retry(Delay::Backoff)
        }
        Verdict::Rejected | Verdict::UnknownTable => Decision::GiveUp(final_error(effect, history, failure)),
        Verdict::Ambiguous if effect == Effect::NotIdempotent => {
            Decision::GiveUp(final_error(effect, history, failure))
        }
        Verdict::Failed if effect != Effect::Sequenced => {
            Decision::GiveUp(final_error(effect, history, failure))
        }
        Verdict::Ambiguous | Verdict::Failed => Decision::Retry(Delay::Backoff),
    }
}

/// The error for the caller if there is no time for another attempt. `history` includes the last
/// one.
pub fn final_error(effect: Effect, history: &AttemptHistory, failure: &AttemptFailure) -> Error {
    let is_answer = match effect {
        Effect::ReadOnly => true,
        // If a repeated idempotent call is rejected, its effect has certainly not been reached.
        Effect::Idempotent => {
            matches!(
                failure.verdict(),
                Verdict::Invalid | Verdict::Rejected | Verdict::UnknownTable | Verdict::Failed
            )
        }
        Effect::Sequenced | Effect::NotIdempotent => failure.verdict() == Verdict::Invalid,
    };
    if history.is_ambiguous() && !is_answer {
        // The message of the last attempt may say that nothing was done.
        let earlier = "an earlier attempt may have been applied; the last attempt failed: ";
        let prefix = if failure.verdict() == Verdict::Ambiguous { "" } else { earlier };
        return Error::OutcomeUnknown(format!("{prefix}{}", failure.message()));
    }
    match failure {
        AttemptFailure::NoResponse(why) => Error::DeadlineExceeded(why.clone().into()),
        // An operation without side effects has no unknown outcome.
        AttemptFailure::Rejected(_) => match failure.error() {
            Error::OutcomeUnknown(why) => Error::Unavailable(why.into()),
            error => error,
        },
        AttemptFailure::NotSent(_) => failure.error(),
    }
}

/// The delay after this number of failed attempts. It grows exponentially. `jitter` (from 0 to 1)
/// spreads it from half to one and a half times its value, so that callers that failed together do
/// not retry together.
pub fn backoff(failed: u32, jitter: f64) -> Duration {
    let doubled = MIN_BACKOFF.saturating_mul(1 << failed.saturating_sub(1).min(10));
    doubled.min(MAX_BACKOFF).mul_f64(0.5 + jitter.clamp(0.0, 1.0))
}

fn innermost(error: &(dyn std::error::Error + 'static)) -> String {
    let mut inner = error;
    while let Some(source) = inner.source() {
        inner = source;
    }
    inner.to_string()
}

#[cfg(test)]
mod tests;
