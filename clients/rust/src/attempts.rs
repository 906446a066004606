//! The attempts of one call, from the first one to the result.
//!
//! [`Attempts`] records the failures of a call and does what [`crate::retry`] decides. Unary calls
//! run in [`unary`]. Batches and pipelines use [`Attempts`] directly, because their attempts
//! differ.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use proto::failure;
use proto::v1::error_detail::Detail;
use proto::v1::{Reason, Sequence};
use tokio::time::Instant;
use tonic::{Request, Response, Status};

use crate::channels::{Connection, socket_path};
use crate::client::Client;
use crate::core::Core;
use crate::error::{ConnectErrorKind, Error};
use crate::retry::{self, AttemptFailure, AttemptHistory, Decision, Delay, Effect};
use crate::route::Address;
use crate::sequence::Ticket;

/// A write is not retried after this time. Nodes store responses for ten minutes by their own
/// clocks, and the difference allows for clock skew.
const MAX_WRITE_AGE: Duration = Duration::from_secs(5 * 60);
/// A retry starts only if this time is left, or a tenth of the call's time if that is less. A later
/// retry could time out before its response, and replace a definite error with an unknown outcome.
const RETRY_MARGIN: Duration = Duration::from_millis(200);

/// The node that a call is for.
#[derive(Debug, Clone)]
pub(crate) enum Target {
    /// Any node.
    Any,
    /// The leader of this key. Any node if the leader is unknown.
    Key { table: Arc<str>, key: Bytes },
    /// Only this node.
    Node(Address),
}

/// The state of one call.
#[derive(Debug)]
pub(crate) struct Attempts {
    core: Arc<Core>,
    target: Target,
    effect: Effect,
    ticket: Option<Ticket>,
    started: Instant,
    deadline: Instant,
    attempt_started: Instant,
    /// How long a node may take to respond.
    attempt_timeout: Duration,
    history: AttemptHistory,
    /// The node of the last attempt.
    last_node: Option<Address>,
    /// The leader that the last response named.
    redirect: Option<Address>,
    /// Whether the node of the last attempt asked for a pause, because it cannot reach the leader
    /// or its queue is full. Another node may be able to help.
    busy: bool,
}

/// One attempt: the node to call, and the metadata for the request.
#[derive(Debug)]
pub(crate) struct Attempt {
    pub(crate) address: Address,
    pub(crate) channel: Connection,
    pub(crate) sequence: Option<Sequence>,
    pub(crate) timeout: Duration,
}

impl Attempt {
    /// A request that contains the timeout.
    pub(crate) fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        request.set_timeout(self.timeout);
        request
    }
}

impl Attempts {
    pub(crate) fn new(client: &Client, target: Target, effect: Effect, timeout: Duration) -> Self {
        Self::of_batch(client, target, effect, timeout, 1)
    }

    /// For a call whose operations have a stored response each.
    pub(crate) fn of_batch(
        client: &Client,
        target: Target,
        effect: Effect,
        timeout: Duration,
        operations: usize,
    ) -> Self {
        let started = Instant::now();
        let allowed = if effect == Effect::Sequenced { timeout.min(MAX_WRITE_AGE) } else { timeout };
        Self {
            core: Arc::clone(client.shared()),
            target,
            effect,
            ticket: (effect == Effect::Sequenced).then(|| client.sequences().begin(operations as u64)),
            started,
            deadline: started + allowed,
            attempt_started: started,
            attempt_timeout: client.shared().options.attempt_timeout,
            history: AttemptHistory::default(),
            last_node: None,
            redirect: None,
            busy: false,
        }
    }

    /// The next attempt.
    pub(crate) fn next(&mut self) -> Result<Attempt, Error> {
        let address = self.choose()?;
        let channel = self.core.channels.get(&address)?;
        self.last_node = Some(Address::clone(&address));
        self.attempt_started = Instant::now();
        let timeout = match (self.effect, &self.target) {
            // A call that cannot be retried gains nothing from a shorter timeout.
            (Effect::NotIdempotent, _) | (_, Target::Node(_)) => self.remaining(),
            _ => self.attempt_timeout(),
        };
        let age = self.started.elapsed();
        let sequence = self.ticket.as_ref().map(|ticket| ticket.sequence(self.history.ambiguous, age));
        Ok(Attempt { address, channel, sequence, timeout })
    }

    /// Handles a failed attempt. Returns when it is time for the next one, or the error if there
    /// will be none.
    pub(crate) async fn after_failure(&mut self, failure: &AttemptFailure) -> Result<(), Error> {
        // A read that is slow on all nodes must get through.
        if self.effect == Effect::ReadOnly {
            let waited = self.attempt_started.elapsed().min(self.attempt_timeout);
            self.attempt_timeout = self.attempt_timeout.max(waited * 2);
        }
        self.history.record(failure);
        self.learn(failure).await;
        let delay = match retry::decide(self.effect, &self.history, failure) {
            Decision::GiveUp(error) => return Err(error),
            Decision::Retry(delay) => delay,
        };
        let backoff = retry::backoff(self.history.failed, rand::random());
        let delay = match delay {
            Delay::None => Duration::ZERO,
            Delay::Backoff => backoff,
            Delay::AtLeast(least) => least.max(backoff),
        };
        let margin = RETRY_MARGIN.min((self.deadline - self.started) / 10);
        if delay + margin >= self.remaining() {
            return Err(retry::final_error(self.effect, &self.history, failure));
        }
        tokio::time::sleep(delay).await;
        Ok(())
    }

    /// The timeout of an attempt that starts now.
    pub(crate) fn attempt_timeout(&self) -> Duration {
        self.attempt_timeout.min(self.remaining())
    }

    /// The time until the deadline.
    pub(crate) fn remaining(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now())
    }

    fn choose(&mut self) -> Result<Address, Error> {
        let redirect = self.redirect.take();
        let chosen = match &self.target {
            Target::Node(address) => Some(Address::clone(address)),
            Target::Key { table, key } => redirect.or_else(|| {
                let leader = self.core.leader_of(table, key);
                leader.filter(|leader| !self.busy || self.last_node.as_ref() != Some(leader))
            }),
            Target::Any => redirect,
        };
        let avoid = self.last_node.as_ref().filter(|_| self.history.failed > 0);
        chosen.or_else(|| self.core.any_node(avoid)).ok_or_else(|| Error::Unreachable {
            endpoints: "(none)".to_owned(),
            kind: ConnectErrorKind::Other,
            why: "no endpoint was given".to_owned(),
        })
    }

    async fn learn(&mut self, failure: &AttemptFailure) {
        if let Some(node) = self.last_node.as_ref().filter(|_| failure.is_without_result()) {
            self.core.channels.suspect(node);
        }
        self.busy = false;
        let AttemptFailure::Rejected(failure) = failure else { return };
        // The rights of a Unix socket do not apply to the nodes' own addresses.
        let uses_socket = self.last_node.as_deref().is_some_and(|address| socket_path(address).is_some());
        if uses_socket || self.core.options.is_local_only() {
            return;
        }
        match failure.details() {
            Some(Detail::NotLeader(hint)) => {
                self.core.learn_leader(hint);
                let address = Address::from(hint.leader_address.as_str());
                let usable = !address.is_empty() && self.core.channels.check(&address).is_ok();
                self.redirect = (usable && !self.core.channels.is_suspect(&address)).then_some(address);
            }
            Some(Detail::WrongEpoch(update)) => self.core.learn_entries(update),
            Some(Detail::UnknownTable(_)) if self.core.options.watch_map => self.core.refresh_map().await,
            // Another node would forward the call, which costs both of them more.
            _ if failure.reason() == Reason::Overloaded => {}
            _ => {
                self.busy = matches!(failure.row().retry, failure::Retry::Soon(_) | failure::Retry::Later(_));
            }
        }
    }

    /// Makes an attempt, unless it is for a key on an overloaded node that has enough calls of this client.
    async fn throttled<A, F, Fut>(
        &self,
        attempt: Attempt,
        send: &F,
    ) -> Result<Result<A, AttemptFailure>, Error>
    where
        F: Fn(Attempt) -> Fut,
        Fut: Future<Output = Result<Response<A>, Status>>,
    {
        let throttle = self.core.channels.throttle(&attempt.address)?;
        let _in_flight = match matches!(self.target, Target::Key { .. }).then(|| throttle.admit()) {
            Some(Err(rejection)) => return Ok(Err(AttemptFailure::Rejected(rejection))),
            admitted => admitted,
        };
        let result = attempt_once(attempt, send).await;
        if let Err(AttemptFailure::Rejected(failure)) = &result {
            throttle.record(failure);
        }
        Ok(result)
    }

    /// Records that the node of the last attempt responded.
    pub(crate) fn succeeded(&self) {
        if let Some(node) = &self.last_node {
            self.core.channels.trust(node);
        }
    }
}

/// Runs a unary call until it has a result. `send` makes one attempt.
pub(crate) async fn unary<A, F, Fut>(mut attempts: Attempts, send: F) -> Result<A, Error>
where
    F: Fn(Attempt) -> Fut,
    Fut: Future<Output = Result<Response<A>, Status>>,
{
    loop {
        let attempt = attempts.next()?;
        match attempts.throttled(attempt, &send).await? {
            Ok(response) => {
                attempts.succeeded();
                return Ok(response);
            }
            Err(failure) => attempts.after_failure(&failure).await?,
        }
    }
}

/// Makes one attempt, within its timeout.
pub(crate) async fn attempt_once<A, F, Fut>(attempt: Attempt, send: &F) -> Result<A, AttemptFailure>
where
    F: Fn(Attempt) -> Fut,
    Fut: Future<Output = Result<Response<A>, Status>>,
{
    let timeout = attempt.timeout;
    let address = Address::clone(&attempt.address);
    match tokio::time::timeout(timeout, send(attempt)).await {
        Ok(Ok(response)) => Ok(response.into_inner()),
        Ok(Err(status)) => Err(AttemptFailure::of(&status)),
        Err(_) => Err(timed_out(&address, timeout)),
    }
}

/// The failure of an attempt without a response in time.
pub(crate) fn timed_out(address: &Address, timeout: Duration) -> AttemptFailure {
    AttemptFailure::NoResponse(format!("{address} did not respond within {} ms", timeout.as_millis()))
}
