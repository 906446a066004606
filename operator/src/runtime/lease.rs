//! Leader election with a Lease.
//!
//! The leader renews the Lease every few seconds. Another replica takes over if the Lease has not
//! changed for its whole duration, measured by the replica's own clock. A leader that cannot renew
//! the Lease in time exits before another replica can take over.

use std::time::Duration;

use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use k8s_openapi::jiff::Timestamp;
use kube::api::{ObjectMeta, PostParams};
use kube::{Api, Client};
use tokio::time::{Instant, sleep};

/// How long a Lease is valid after a renewal. With the usual 15 s, a busy API server makes the leader exit again
/// and again, and the kubelet then delays its restart by minutes.
const LEASE_DURATION: Duration = Duration::from_secs(45);
/// How often the leader renews the Lease, and other replicas read it.
const RENEW_INTERVAL: Duration = Duration::from_secs(5);
/// The delay after a failed renewal.
const RETRY_DELAY: Duration = Duration::from_secs(1);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The leader exits if it could not renew the Lease for this long. This is shorter than the
/// duration of the Lease.
const RENEW_DEADLINE: Duration = Duration::from_secs(35);

/// A participant of the leader election.
#[derive(Clone)]
pub struct LeaderElection {
    api: Api<Lease>,
    name: String,
    identity: String,
}

/// Why the operator is no longer the leader.
#[derive(Debug, thiserror::Error)]
pub enum LeaseLost {
    /// Another replica holds the Lease.
    #[error("the Lease {name} is now held by {holder}")]
    Taken { name: String, holder: String },
    /// The Lease could not be renewed in time.
    #[error("the Lease {name} could not be renewed for {} s", RENEW_DEADLINE.as_secs())]
    Unrenewed {
        name: String,
        /// The last error.
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
}

/// The holder of a Lease.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Holder {
    Free,
    Mine,
    Other { holder: String, renewed: Option<Timestamp> },
}

impl LeaderElection {
    /// Creates a participant with this identity.
    pub fn new(client: Client, namespace: &str, name: &str, identity: &str) -> Self {
        let api = Api::namespaced(client, namespace);
        Self { api, name: name.to_owned(), identity: identity.to_owned() }
    }

    /// Waits until this replica holds the Lease. Calls `heard` each time the Lease was read.
    pub async fn acquire(&self, on_read: impl Fn()) {
        let mut seen: Option<(Holder, Instant)> = None;
        loop {
            // A request without a response in time counts as failed.
            let tried = tokio::time::timeout(REQUEST_TIMEOUT, self.try_take(seen.as_ref())).await;
            let tried = tried.unwrap_or_else(|elapsed| Err(kube::Error::Service(elapsed.into())));
            if tried.is_ok() {
                on_read();
            }
            match tried {
                Ok(Holder::Mine) => {
                    tracing::info!(
                        lease = self.name,
                        identity = self.identity,
                        "this replica is the leader now"
                    );
                    return;
                }
                // Only the local clock is used, because the clocks of other machines may differ.
                Ok(held) if seen.as_ref().is_none_or(|(before, _)| *before != held) => {
                    if let Holder::Other { holder, .. } = &held {
                        tracing::info!(lease = self.name, holder, "another replica is the leader; waiting");
                    }
                    seen = Some((held, Instant::now()));
                }
                Ok(_) => {}
                Err(error) => tracing::warn!(%error, lease = self.name, "cannot read or acquire the Lease"),
            }
            sleep(if seen.is_none() { RETRY_DELAY } else { RENEW_INTERVAL }).await;
        }
    }

    /// Renews the Lease until that fails. Returns the cause.
    pub async fn renew_until_lost(&self) -> LeaseLost {
        let mut renewed = Instant::now();
        let mut pause = RENEW_INTERVAL;
        loop {
            sleep(pause).await;
            let began = Instant::now();
            let left = attempt_timeout(renewed.elapsed());
            let error: Box<dyn std::error::Error + Send + Sync> =
                match tokio::time::timeout(left, self.renew()).await {
                    Ok(Ok(Holder::Other { holder, .. })) => {
                        return LeaseLost::Taken { name: self.name.clone(), holder };
                    }
                    Ok(Ok(_)) => {
                        renewed = began;
                        pause = RENEW_INTERVAL;
                        continue;
                    }
                    Ok(Err(error)) => error.into(),
                    Err(elapsed) => elapsed.into(),
                };
            tracing::warn!(%error, lease = self.name, "cannot renew the Lease");
            pause = retry_delay(renewed.elapsed());
            if pause.is_zero() {
                return LeaseLost::Unrenewed { name: self.name.clone(), source: error };
            }
        }
    }

    /// Releases the Lease, so that another replica can take over at once.
    pub async fn release(&self) {
        let released = async {
            let Some(mut lease) = self.api.get_opt(&self.name).await? else { return Ok(()) };
            if self.held(&lease) != Holder::Mine {
                return Ok(());
            }
            if let Some(spec) = &mut lease.spec {
                spec.holder_identity = None;
                spec.renew_time = None;
            }
            self.api.replace(&self.name, &PostParams::default(), &lease).await.map(drop)
        };
        if let Err(error) = released.await {
            let error: kube::Error = error;
            tracing::warn!(%error, lease = self.name, "cannot release the Lease; it will expire");
        }
    }

    /// Acquires the Lease if it is free or has expired.
    async fn try_take(&self, seen: Option<&(Holder, Instant)>) -> Result<Holder, kube::Error> {
        let Some(lease) = self.api.get_opt(&self.name).await? else {
            let metadata = ObjectMeta { name: Some(self.name.clone()), ..ObjectMeta::default() };
            let fresh = Lease { metadata, spec: Some(self.spec(None)) };
            return match self.api.create(&PostParams::default(), &fresh).await {
                Ok(_) => Ok(Holder::Mine),
                Err(kube::Error::Api(status)) if status.code == 409 => Ok(Holder::Free),
                Err(error) => Err(error),
            };
        };
        let held = self.held(&lease);
        let expired =
            seen.is_some_and(|(before, since)| *before == held && since.elapsed() >= LEASE_DURATION);
        match held {
            Holder::Other { .. } if !expired => Ok(held),
            _ => self.write(lease).await,
        }
    }

    async fn renew(&self) -> Result<Holder, kube::Error> {
        let lease = self.api.get(&self.name).await?;
        match self.held(&lease) {
            Holder::Mine => self.write(lease).await,
            // Only this replica releases its Lease, so another client has changed it.
            Holder::Free => Ok(Holder::Other { holder: "no replica".to_owned(), renewed: None }),
            other @ Holder::Other { .. } => Ok(other),
        }
    }

    /// Writes this replica as the holder, unless the Lease was changed in the meantime.
    async fn write(&self, mut lease: Lease) -> Result<Holder, kube::Error> {
        lease.spec = Some(self.spec(lease.spec.as_ref()));
        match self.api.replace(&self.name, &PostParams::default(), &lease).await {
            Ok(_) => Ok(Holder::Mine),
            Err(kube::Error::Api(status)) if status.code == 409 => {
                let lease = self.api.get(&self.name).await?;
                Ok(self.held(&lease))
            }
            Err(error) => Err(error),
        }
    }

    fn spec(&self, before: Option<&LeaseSpec>) -> LeaseSpec {
        let now = MicroTime(Timestamp::now());
        let mine = before.is_some_and(|spec| spec.holder_identity.as_ref() == Some(&self.identity));
        let transitions = before.and_then(|spec| spec.lease_transitions).unwrap_or(0);
        LeaseSpec {
            holder_identity: Some(self.identity.clone()),
            lease_duration_seconds: Some(LEASE_DURATION.as_secs() as i32),
            acquire_time: before
                .filter(|_| mine)
                .and_then(|spec| spec.acquire_time.clone())
                .or(Some(now.clone())),
            renew_time: Some(now),
            lease_transitions: Some(transitions + i32::from(!mine)),
            ..LeaseSpec::default()
        }
    }

    fn held(&self, lease: &Lease) -> Holder {
        let spec = lease.spec.as_ref();
        match spec.and_then(|spec| spec.holder_identity.clone()).filter(|holder| !holder.is_empty()) {
            None => Holder::Free,
            Some(holder) if holder == self.identity => Holder::Mine,
            Some(holder) => {
                let renewed = spec.and_then(|spec| spec.renew_time.as_ref()).map(|time| time.0);
                Holder::Other { holder, renewed }
            }
        }
    }
}

/// The timeout of a renewal attempt, this long after the last successful one. It ends before
/// another replica may take over.
fn attempt_timeout(since: Duration) -> Duration {
    REQUEST_TIMEOUT.min(RENEW_DEADLINE.saturating_sub(since))
}

/// The delay after a failed attempt. Zero means that the deadline has passed.
fn retry_delay(since: Duration) -> Duration {
    RETRY_DELAY.min(RENEW_DEADLINE.saturating_sub(since))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_that_cannot_renew_exits_before_another_takes_over() {
        // For attempts that take 10% to 100% of their timeout.
        for taken in 1..=10 {
            let mut since = RENEW_INTERVAL;
            loop {
                since += attempt_timeout(since) * taken / 10;
                let pause = retry_delay(since);
                if pause.is_zero() {
                    break;
                }
                since += pause;
            }
            // The API server may have stored the last renewal up to one request timeout before the
            // response.
            assert!(since >= RENEW_DEADLINE && since + REQUEST_TIMEOUT <= LEASE_DURATION, "{since:?}");
        }
    }
}
