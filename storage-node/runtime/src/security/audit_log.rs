//! The audit log: lines of the node's log with the target `audit`. They say who did what, and never
//! contain secrets, keys or values.
//!
//! A client can repeat a refused request thousands of times per second. So only the first refusal is
//! logged at once, and the number of further ones at the end of the interval.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::Duration;

use proto::Code;
use proto::v1::Failure;
use state_machine::access::Caller;
use tokio::time::Instant;

use crate::observability::Protocol;

/// The interval in which equal refusals are counted.
const INTERVAL: Duration = Duration::from_secs(60);
/// The number of different refusals in an interval. Further ones are only counted.
const MAX_REFUSALS: usize = 1_000;
/// The maximum length of a reason or an object, in characters.
const MAX_REASON_LENGTH: usize = 512;

/// A refused request or login.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Refusal {
    /// `access refused` or `login failed`.
    pub event: &'static str,
    /// The name of the user.
    pub user: String,
    /// The address of the client, if it is known.
    pub client: Option<IpAddr>,
    pub protocol: &'static str,
    /// The message that the client gets.
    pub reason: String,
}

impl Refusal {
    /// Logs the refusal. `count` is how often it happened since the last line.
    pub(crate) fn log(&self, count: u64) {
        let Self { event, user, client, protocol, reason } = self;
        let client = client.map(|client| client.to_string());
        tracing::info!(target: "audit", user, client, protocol, reason, count, "{event}");
    }
}

/// The refusals of the current interval.
#[derive(Debug, Default)]
pub(crate) struct Refusals {
    start: Option<Instant>,
    /// How often each refusal was repeated.
    repeated: HashMap<Refusal, u64>,
    others: u64,
}

impl Refusals {
    /// Counts a refusal. Returns whether it must be logged now.
    pub(crate) fn record(&mut self, refusal: &Refusal, now: Instant) -> bool {
        self.start.get_or_insert(now);
        if let Some(count) = self.repeated.get_mut(refusal) {
            *count += 1;
            return false;
        }
        if self.repeated.len() >= MAX_REFUSALS {
            self.others += 1;
            return false;
        }
        self.repeated.insert(refusal.clone(), 0);
        true
    }

    /// The repeated refusals and the number of all others, once the interval is over.
    pub(crate) fn take_repeated(&mut self, now: Instant) -> (Vec<(Refusal, u64)>, u64) {
        if self.start.is_none_or(|start| now.saturating_duration_since(start) < INTERVAL) {
            return (Vec::new(), 0);
        }
        let Self { repeated, others, .. } = std::mem::take(self);
        (repeated.into_iter().filter(|(_, count)| *count > 0).collect(), others)
    }
}

/// Runs a call that changes the cluster, and logs its start and its result. `object` is the name of what
/// it changes.
///
/// The change may be committed although the client cancels the call or the node crashes. So the first
/// line is written before the call begins.
pub async fn audited<T>(
    caller: &Caller,
    protocol: Protocol,
    call: &str,
    object: &str,
    change: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    let object = object.chars().take(MAX_REASON_LENGTH).collect();
    let mut record = ChangeRecord { caller, protocol, call, object, result: Code::Unknown };
    record.log("Started");
    let result = change.await;
    record.result = result.as_ref().map_or_else(Failure::status_code, |_| Code::Ok);
    result
}

/// A running change. Dropping it logs the result.
struct ChangeRecord<'a> {
    caller: &'a Caller,
    protocol: Protocol,
    call: &'a str,
    object: String,
    result: Code,
}

impl ChangeRecord<'_> {
    fn log(&self, result: &str) {
        let Self { caller, protocol, call, object, .. } = self;
        let (user, client) = identity(caller);
        let client = client.map(|client| client.to_string());
        let protocol = protocol.label();
        tracing::info!(target: "audit", user, client, protocol, call, object, result, "admin change");
    }
}

impl Drop for ChangeRecord<'_> {
    fn drop(&mut self) {
        self.log(&format!("{:?}", self.result));
    }
}

/// The refusal of a request. The address is that of the connection, if the caller has none.
pub(crate) fn refusal(
    protocol: Protocol,
    client: Option<IpAddr>,
    caller: &Caller,
    failure: &Failure,
) -> Refusal {
    let (user, address) = identity(caller);
    Refusal {
        event: "access refused",
        user: user.to_owned(),
        client: address.or(client),
        protocol: protocol.label(),
        // The message may contain the name of a table, of any length.
        reason: failure.message.chars().take(MAX_REASON_LENGTH).collect(),
    }
}

/// The refusal of a connection to the peer port that does not use TLS.
pub(crate) fn refusal_of_plain_peer(client: IpAddr) -> Refusal {
    Refusal {
        event: "access refused",
        user: identity(&Caller::Anonymous).0.to_owned(),
        client: Some(client),
        protocol: "peer",
        reason: "connections to the peer port must use TLS".to_owned(),
    }
}

/// The name and the address of a caller. Names of users have no parentheses.
fn identity(caller: &Caller) -> (&str, Option<IpAddr>) {
    match caller {
        Caller::Anonymous => ("(anonymous)", None),
        Caller::System => ("(system)", None),
        Caller::User(login) => (&login.name, login.client),
    }
}

#[cfg(test)]
mod tests {
    use proto::failure;

    use super::*;
    use crate::seams::clock;

    #[test]
    fn repeated_refusals_are_counted_and_logged_once_per_interval() {
        let mut refusals = Refusals::default();
        let start = clock::now();
        let refused = |table: usize| {
            let user = proto::v1::User { name: "ann".to_owned(), ..Default::default() };
            let failure = failure::permission_denied(&user, &format!("read table {table}"));
            refusal(Protocol::Redis, None, &Caller::Anonymous, &failure)
        };
        assert_eq!((0..500).filter(|_| refusals.record(&refused(0), start)).count(), 1);
        assert_eq!(
            (1..5_000).filter(|table| refusals.record(&refused(*table), start)).count(),
            MAX_REFUSALS - 1
        );
        assert_eq!(refusals.take_repeated(start + INTERVAL / 2), (Vec::new(), 0));
        let others = 5_000 - MAX_REFUSALS as u64;
        assert_eq!(refusals.take_repeated(start + INTERVAL), (vec![(refused(0), 499)], others));
        assert!(refusals.record(&refused(0), start + INTERVAL), "a new interval begins");
    }
}
