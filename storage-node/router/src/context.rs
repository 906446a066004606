//! The context of an operation: caller, protocol, deadline and trace.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;
use std::time::Duration;

use parking_lot::Mutex;
use proto::v1::{Failure, TopRow};
use runtime::observability::Protocol;
use runtime::observability::traces::Trace;
use runtime::seams::clock;
use runtime::security::access::{AccessControl, Action, Caller};
use safety_rules::Rule;
use tokio::time::Instant;
use tonic::metadata::MetadataMap;

/// Timeout of a request without a deadline.
pub const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);
pub const TIMEOUT_HEADER: &str = "grpc-timeout";
/// The name of a client is cut after this many characters.
pub const MAX_NAME_CHARACTERS: usize = 64;
/// A client that has closed only its side looks as if it had left. So its read may still take this long.
const HALF_CLOSED_READ_TIMEOUT: Duration = Duration::from_secs(2);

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
    /// Absent for requests of the node itself.
    pub client: Option<ClientPresence>,
    /// The first operations of the request, which rate limits have counted already with an earlier one.
    pub counted_operations: usize,
}

/// The client of a connection, and whether it still waits for its request. Only Redis reports that: the other
/// protocols drop the request of a client that leaves. Clones share the state.
#[derive(Debug, Clone, Default)]
pub struct ClientPresence(Arc<ClientState>);

#[derive(Debug, Default)]
struct ClientState {
    has_left: AtomicBool,
    address: String,
    /// The name that the client has given to its connection, or its user agent.
    name: Mutex<String>,
}

impl ClientPresence {
    pub fn at(address: String) -> Self {
        Self(Arc::new(ClientState { address, ..ClientState::default() }))
    }

    pub fn address(&self) -> &str {
        &self.0.address
    }

    pub fn name(&self) -> String {
        self.0.name.lock().clone()
    }

    pub fn set_name(&self, name: String) {
        *self.0.name.lock() = name;
    }

    /// The sender of a request, for the sample of requests.
    pub fn describe(&self, protocol: Protocol, caller: &Caller) -> TopRow {
        TopRow {
            protocol: protocol.label().to_owned(),
            user: Some(caller.user_name().to_owned()),
            client_address: self.address().rsplit_once(':').map_or_default(|(host, _)| host.to_owned()),
            client_name: self.0.name.lock().chars().take(MAX_NAME_CHARACTERS).collect(),
            ..TopRow::default()
        }
    }

    pub fn set_left(&self, has_left: bool) {
        self.0.has_left.store(has_left, Ordering::Relaxed);
    }

    /// Whether no further attempt may begin.
    pub fn has_left(&self) -> bool {
        self.0.has_left.load(Ordering::Relaxed) && safety_rules::is_enabled(Rule::AttemptsNeedTheirClient)
    }
}

impl Context {
    /// The context of a gRPC request.
    pub fn from_metadata(metadata: &MetadataMap, caller: Caller) -> Self {
        let timeout = metadata.get(TIMEOUT_HEADER).and_then(|value| value.to_str().ok());
        Self::with_timeout(Protocol::Grpc, grpc_timeout(timeout), caller)
    }

    /// The context of a caller that waits for `timeout`.
    pub fn with_timeout(protocol: Protocol, timeout: Duration, caller: Caller) -> Self {
        let received_at = clock::now();
        let deadline = received_at + timeout;
        Self {
            caller,
            protocol,
            received_at,
            deadline,
            trace: Trace::None,
            client: None,
            counted_operations: 0,
        }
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
    pub(crate) fn with_deadline(self, deadline: Instant) -> Self {
        Self { deadline, ..self }
    }

    /// Whether the client has closed its connection, so that no attempt may begin.
    pub(crate) fn has_client_left(&self) -> bool {
        self.client.as_ref().is_some_and(ClientPresence::has_left)
    }

    /// Runs a read until its client has left. The task that notices that also polls the read.
    pub(crate) async fn while_client_waits<T>(&self, read: impl Future<Output = T>) -> Option<T> {
        let has_left = async {
            poll_fn(|_| if self.has_client_left() { Poll::Ready(()) } else { Poll::Pending }).await;
            Box::pin(tokio::time::sleep_until(self.received_at + HALF_CLOSED_READ_TIMEOUT)).await;
        };
        tokio::select! {
            biased;
            output = read => Some(output),
            () = has_left => None,
        }
    }

    /// The timeout of an attempt at a read on another node. It grows, so that a read gets through a long queue.
    pub(crate) fn attempt_timeout(&self, first: Duration) -> Duration {
        first.max(self.received_at.elapsed()).min(self.remaining())
    }

    /// The time until the deadline.
    pub fn remaining(&self) -> Duration {
        self.deadline.saturating_duration_since(clock::now())
    }
}

/// The timeout of a gRPC call with this header. It is slightly shorter than the caller's, so that the response arrives
/// in time.
pub fn grpc_timeout(header: Option<&str>) -> Duration {
    header.and_then(parse_timeout).map_or(DEFAULT_TIMEOUT, |timeout| timeout.mul_f64(0.95))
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

    #[tokio::test(start_paused = true)]
    async fn a_long_read_ends_only_if_its_client_has_left() {
        for (has_left, seconds, is_complete) in [(false, 9, true), (true, 1, true), (true, 9, false)] {
            let client = ClientPresence::default();
            client.set_left(has_left);
            let context = Context::with_timeout(Protocol::Redis, DEFAULT_TIMEOUT, Caller::Anonymous);
            let context = Context { client: Some(client), ..context };
            let read = context.while_client_waits(tokio::time::sleep(Duration::from_secs(seconds)));
            assert_eq!(read.await.is_some(), is_complete);
        }
    }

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
