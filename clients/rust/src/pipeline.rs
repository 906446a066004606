//! Pipelines: the interface with the highest throughput. Operations are sent in frames on one
//! long-lived stream to each node. Operations that arrive while a frame is being sent form the next
//! frame.

use std::collections::HashMap;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use proto::v1;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

use self::node_stream::{NodeStream, QueuedOperation, Reply};
use crate::attempts::{Attempt, Attempts, Target, timed_out};
use crate::client::Client;
use crate::error::Error;
use crate::operation::{Operation, OperationResult};
use crate::retry::{AttemptFailure, Effect};
use crate::route::Address;

mod node_stream;

/// Many operations in flight at the same time. Clones are cheap, and share the streams and the
/// limit.
///
/// Each operation is sent to the leader of its key and retried like a separate call. The order of
/// operations in flight is undefined, also for the same key: await an operation before you submit
/// one that must follow it.
#[derive(Debug, Clone)]
pub struct Pipeline {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    client: Client,
    table: Arc<str>,
    deadline: Duration,
    /// One permit for each operation that may be in flight.
    permits: Arc<Semaphore>,
    streams: Mutex<HashMap<Address, Arc<NodeStream>>>,
}

/// A submitted operation. It has already been sent, but retries happen only while this is polled.
/// Dropping it abandons the operation, which may still be applied.
#[must_use = "retries happen only while it is polled"]
pub struct Pending {
    outcome: BoxFuture<'static, Result<OperationResult, Error>>,
}

/// An attempt that was queued on a stream.
struct SentAttempt {
    stream: Option<Arc<NodeStream>>,
    address: Address,
    timeout: Duration,
    result: oneshot::Receiver<Result<v1::Result, AttemptFailure>>,
}

impl Client {
    /// A pipeline of operations on a table, for high throughput: see [`Pipeline`].
    pub fn pipeline(&self, table: &str) -> Pipeline {
        let client = self.clone();
        let options = &self.shared().options;
        let deadline = self.deadline();
        let bound = options.max_in_flight.clamp(1, Semaphore::MAX_PERMITS);
        let permits = Arc::new(Semaphore::new(bound));
        let shared = Shared { client, table: table.into(), deadline, permits, streams: Mutex::default() };
        Pipeline { shared: Arc::new(shared) }
    }
}

impl Pipeline {
    /// Submits an operation. Waits while too many operations are in flight.
    pub async fn submit(&self, operation: Operation) -> Result<Pending, Error> {
        operation.check()?;
        let shared = Arc::clone(&self.shared);
        // The semaphore is never closed, so this never fails.
        let permit = Arc::clone(&shared.permits).acquire_owned().await.ok();
        let effect = if operation.is_write() { Effect::Sequenced } else { Effect::ReadOnly };
        let target = Target::Key { table: Arc::clone(&shared.table), key: operation.key().clone() };
        let mut attempts = Attempts::new(&shared.client, target, effect, shared.deadline);
        let mut attempt_sent = shared.send(&operation, attempts.next()?, permit);
        let outcome = async move {
            loop {
                let failure = match shared.outcome(&operation, attempt_sent).await {
                    Ok(answer) => {
                        attempts.succeeded();
                        return Ok(answer);
                    }
                    Err(failure) => failure,
                };
                attempts.after_failure(&failure).await.map_err(Error::without_rollback)?;
                attempt_sent = shared.send(&operation, attempts.next()?, None);
            }
        };
        Ok(Pending { outcome: Box::pin(outcome) })
    }
}

impl Shared {
    fn send(
        &self,
        operation: &Operation,
        attempt: Attempt,
        permit: Option<OwnedSemaphorePermit>,
    ) -> SentAttempt {
        let (to, answer) = oneshot::channel();
        let reply = Reply { to, _permit: permit };
        let wire = operation.to_wire(&self.table, attempt.sequence.clone());
        let mut queued = QueuedOperation { operation: wire, size: operation.size(), reply };
        let address = Address::clone(&attempt.address);
        let mut streams = self.streams.lock();
        // A stream that has ended is replaced by a new one.
        for _ in 0..2 {
            let stream = streams
                .entry(Address::clone(&address))
                .or_insert_with(|| Arc::new(NodeStream::open(attempt.channel.clone())));
            match stream.push(queued) {
                Ok(()) => {
                    let stream = Some(Arc::clone(stream));
                    return SentAttempt { stream, address, timeout: attempt.timeout, result: answer };
                }
                Err(rejected) => queued = rejected,
            }
            streams.remove(&address);
        }
        // Dropping the operation tells the receiver that it was not sent.
        drop(queued);
        SentAttempt { stream: None, address, timeout: attempt.timeout, result: answer }
    }

    async fn outcome(
        &self,
        operation: &Operation,
        sent: SentAttempt,
    ) -> Result<OperationResult, AttemptFailure> {
        let SentAttempt { stream, address, timeout, result: response } = sent;
        match tokio::time::timeout(timeout, response).await {
            Ok(Ok(Ok(result))) => operation.result(result).map_err(AttemptFailure::Rejected),
            Ok(Ok(Err(failure))) => Err(failure),
            Ok(Err(_)) => Err(AttemptFailure::NotSent(format!(
                "the stream to {address} ended before the operation was sent"
            ))),
            Err(_) => {
                if let Some(stream) = stream {
                    self.close_stream(&address, &stream);
                }
                Err(timed_out(&address, timeout))
            }
        }
    }

    /// Closes a stream that does not respond. Results arrive in order, so the operations behind a
    /// late one are better retried on another stream.
    fn close_stream(&self, address: &Address, stream: &Arc<NodeStream>) {
        stream.close();
        let mut streams = self.streams.lock();
        if streams.get(address).is_some_and(|current| Arc::ptr_eq(current, stream)) {
            streams.remove(address);
        }
    }
}

impl Future for Pending {
    type Output = Result<OperationResult, Error>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        self.outcome.as_mut().poll(context)
    }
}

impl std::fmt::Debug for Pending {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Pending")
    }
}
