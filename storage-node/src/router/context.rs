//! The context of an operation: caller, protocol, deadline and trace.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use proto::v1::Failure;
use tokio::time::Instant;
use tonic::metadata::MetadataMap;

use crate::observability::Protocol;
use crate::observability::traces::Trace;
use crate::seams::clock;
use crate::seams::simulation::{self, Rule};
use crate::security::access::{AccessControl, Action, Caller};

/// Timeout of a request without a deadline.
pub const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);

/// The context of an operation. It always names the caller, whose rights the router checks.
#[derive(Debug, Clone)]
pub struct Context {
    pub caller: Caller,
    /// The protocol of the request.
    pub protocol: Protocol,
    /// When this node received the request.
    pub received_at: Instant,
    /// When the caller stops waiting.
    pub deadline: Instant,
    /// The trace of the request.
    pub trace: Trace,
    /// Absent in protocols that drop the request of a client that leaves.
    pub client: Option<ClientPresence>,
    /// The Redis commands of the request that rate limits have counted already, with an earlier request.
    pub resent_commands: usize,
}

/// Whether the client of a connection still waits for its request. Clones share the state.
#[derive(Debug, Clone, Default)]
pub struct ClientPresence {
    has_left: Arc<AtomicBool>,
}

impl ClientPresence {
    pub fn set_left(&self, has_left: bool) {
        self.has_left.store(has_left, Ordering::Relaxed);
    }

    /// Whether no further attempt may begin.
    pub fn has_left(&self) -> bool {
        self.has_left.load(Ordering::Relaxed) && simulation::is_enabled(Rule::AttemptsNeedTheirClient)
    }
}

impl Context {
    /// The context of a gRPC request. Its deadline is slightly earlier than the caller's, so that
    /// the response arrives in time.
    pub fn from_metadata(metadata: &MetadataMap, caller: Caller) -> Self {
        let timeout =
            metadata.get("grpc-timeout").and_then(|value| value.to_str().ok()).and_then(parse_timeout);
        let timeout = timeout.map_or(DEFAULT_TIMEOUT, |timeout| timeout.mul_f64(0.95));
        Self::with_timeout(Protocol::Grpc, timeout, caller)
    }

    /// The context of a caller that waits for `timeout`.
    pub fn with_timeout(protocol: Protocol, timeout: Duration, caller: Caller) -> Self {
        let received_at = clock::now();
        let deadline = received_at + timeout;
        Self { caller, protocol, received_at, deadline, trace: Trace::None, client: None, resent_commands: 0 }
    }

    /// Checks whether the caller may do this. The rights of anonymous clients depend on the security mode
    /// of the cluster, so they wait until this node knows it. But a node that is alone still shows its
    /// state.
    pub async fn authorize(&self, access: &AccessControl, action: Action<'_>) -> Result<(), Failure> {
        if action != Action::Inspect {
            access.wait_for_rights_of(&self.caller, self.deadline).await?;
        }
        access.check(self.protocol, &self.caller, action)
    }

    /// The same context with another trace.
    #[must_use]
    pub fn in_trace(self, trace: Trace) -> Self {
        Self { trace, ..self }
    }

    /// The same context with another deadline.
    #[must_use]
    pub fn with_deadline(self, deadline: Instant) -> Self {
        Self { deadline, ..self }
    }

    /// Whether the client has closed its connection, so that no attempt may begin.
    pub fn has_client_left(&self) -> bool {
        self.client.as_ref().is_some_and(ClientPresence::has_left)
    }

    /// The time until the deadline.
    pub fn remaining(&self) -> Duration {
        self.deadline.saturating_duration_since(clock::now())
    }
}

/// Parses the header `grpc-timeout`: at most eight digits and a unit.
fn parse_timeout(text: &str) -> Option<Duration> {
    let (digits, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let count: u64 = digits.parse().ok().filter(|_| digits.len() <= 8)?;
    Some(match unit {
        "H" => Duration::from_secs(count * 3600),
        "M" => Duration::from_secs(count * 60),
        "S" => Duration::from_secs(count),
        "m" => Duration::from_millis(count),
        "u" => Duration::from_micros(count),
        "n" => Duration::from_nanos(count),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeouts_are_parsed_in_every_unit() {
        for (text, millis) in [("3S", 3_000), ("250m", 250), ("2M", 120_000), ("5000u", 5), ("9000000n", 9)] {
            assert_eq!(parse_timeout(text), Some(Duration::from_millis(millis)), "{text}");
        }
        for invalid in ["", "S", "3", "3x", "-3S", "é"] {
            assert_eq!(parse_timeout(invalid), None, "{invalid}");
        }
    }
}
