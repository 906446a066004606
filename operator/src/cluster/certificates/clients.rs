//! Replaces the certificate for clients, without a moment in which a client with the Secret of a `KVUser`
//! rejects a node. Pure.
//!
//! ```text
//!     trusted     old  ──▶  new, old  ──────────────▶  new, old  ───────────▶  new
//!     in use      old       old     all users have     new     all nodes       new
//!                                   both CAs for the           serve it
//!                                   grace period
//! ```

use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt as _;

use super::authority::validity;
use super::rollover::{authorities, trusting_both};
use super::{AUTHORITIES, CERTIFICATE, Data, READ_INTERVAL_SECONDS, bytes};

/// How long a rotation waits for a Secret that cannot be updated. The old CA may have leaked.
const DISTRIBUTION_TIMEOUT_SECONDS: i64 = 3_600;
/// On the Secret that the nodes load: since when the rotation waits for the users.
pub const PUBLISHED_AT: &str = "kv.trilith.dev/published-at";
/// On the same Secret: when that wait ended, and the grace period began.
pub const DISTRIBUTED_AT: &str = "kv.trilith.dev/distributed-at";

/// What the nodes serve, and what users get.
#[derive(Clone, PartialEq)]
pub struct ServedCertificates {
    pub data: Data,
    pub published_at: Option<Timestamp>,
    pub distributed_at: Option<Timestamp>,
}

/// What must hold before the next state is stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Gate {
    Open,
    /// The Secrets of all users, and their copies, have the CAs.
    UsersTrust,
    /// All nodes serve the certificate.
    NodesServe,
    /// The grace period has ended at this time, in seconds since 1970.
    Time(i64),
}

impl ServedCertificates {
    pub fn read(secret: &Secret) -> Self {
        let time = |key: &str| secret.annotations().get(key).and_then(|at| at.parse().ok());
        Self {
            data: secret.data.clone().unwrap_or_default(),
            published_at: time(PUBLISHED_AT),
            distributed_at: time(DISTRIBUTED_AT),
        }
    }

    /// The state without a rotation.
    pub fn settled(data: Data) -> Self {
        Self { data, published_at: None, distributed_at: None }
    }

    /// Whether the rotation has waited long enough for the Secrets of the users.
    pub fn is_overdue(&self, now: i64) -> bool {
        self.published_at.is_some_and(|at| now >= at.as_second() + DISTRIBUTION_TIMEOUT_SECONDS)
    }

    /// The next state on the way to the declared certificate.
    pub fn next(&self, declared: &Data, grace_seconds: i64, now: i64) -> (Gate, Self) {
        let current = &self.data;
        let time = Timestamp::from_second(now).ok();
        let trusted = authorities(current).unwrap_or_default();
        let is_same = |key: &str| current.get(key) == declared.get(key);
        if trusted.is_empty() || is_same(AUTHORITIES) {
            return (Gate::Open, Self::settled(declared.clone()));
        }
        if authorities(declared).unwrap_or_default().iter().any(|needed| !trusted.contains(needed)) {
            let mut data = current.clone();
            data.insert(AUTHORITIES.to_owned(), trusting_both(declared, current));
            return (Gate::Open, Self { published_at: time, ..Self::settled(data) });
        }
        if is_same(CERTIFICATE) {
            return (Gate::NodesServe, Self::settled(declared.clone()));
        }
        // All clients would reject an expired certificate.
        let deadline =
            validity(bytes(current, CERTIFICATE)).map_or(0, |(_, until)| until - READ_INTERVAL_SECONDS);
        if self.distributed_at.is_none() && now < deadline {
            return match self.published_at {
                Some(_) => (Gate::UsersTrust, Self { distributed_at: time, ..self.clone() }),
                None => (Gate::Open, Self { published_at: time, ..self.clone() }),
            };
        }
        let due = self.distributed_at.map_or(deadline, |at| deadline.min(at.as_second() + grace_seconds));
        let mut data = declared.clone();
        data.extend(current.get(AUTHORITIES).map(|both| (AUTHORITIES.to_owned(), both.clone())));
        let gate = if now < due { Gate::Time(due) } else { Gate::Open };
        (gate, Self { data, ..*self })
    }
}
