//! The running commands of one connection. Responses are sent in command order.
//!
//! Commands run concurrently, with the same effect as if they ran in order: a command that
//! conflicts with an earlier one starts after the earlier one has finished. Two commands conflict
//! if they use the same key and at least one of them writes it. A range read and an authentication
//! run alone.
//!
//! After a transient failure or an unknown outcome, the connection starts no further command. That
//! command would overtake the repetition of the failed one.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use futures::stream::{FuturesOrdered, StreamExt};
use internal::TypedOperation;
use proto::v1::{
    BatchRequest, DeleteRequest, DeleteResponse, Failure, GetRequest, PutRequest, Result as OperationResult,
};
use proto::{OperationKind, ResultKind, failure};
use runtime::admission::RequestTurn;

use super::command::Command;
use super::line::escaped_len;
use super::response::{self, Code, NOT_FOUND, OK, PONG};
use super::store::Store;
use super::{cluster, range};
use crate::connection_memory::{ConnectionMemory, MemoryReservation, OPERATION_BYTES};
use crate::operations::PendingTurn;

/// The most commands that run concurrently.
const MAX_RUNNING: usize = 64;
/// The target for the total size of responses to running commands. The number of concurrent
/// commands is derived from it and the size of recent responses.
const TARGET_RESPONSE_BYTES: usize = 1 << 20;
/// The assumed response size before the first response. It is so large that the first commands run
/// one at a time: twenty clients that all start with large reads must not overload the other nodes.
/// After thirty small responses the maximum number of commands runs concurrently.
const INITIAL_RESPONSE_ESTIMATE: usize = TARGET_RESPONSE_BYTES;

/// Responses up to this length are sent even if the node's connections exceed their memory limit.
/// They may be the outcome of a write.
pub(crate) const SHORT_RESPONSE_BYTES: usize = 8 << 10;

/// The running commands of a connection.
pub(crate) struct CommandPipeline<S> {
    store: S,
    held: ConnectionMemory,
    running: FuturesOrdered<BoxFuture<'static, FinishedCommand>>,
    keys_in_use: HashMap<Bytes, KeyUse>,
    /// The last command must run alone.
    exclusive: bool,
    /// An estimate of the response size, from recent responses.
    response_estimate: usize,
    failures: Failures,
}

/// Encodes failures, and records whether one of them ends the connection. Clones share the record.
#[derive(Clone, Default)]
struct Failures {
    must_close: Arc<AtomicBool>,
}

#[derive(Debug, Default)]
struct KeyUse {
    readers: usize,
    writers: usize,
}

/// A command that was received and has not started.
#[derive(Debug)]
pub(crate) struct PendingCommand {
    command: Command,
    /// The memory that its line takes.
    bytes: usize,
    reservation: MemoryReservation,
}

struct FinishedCommand {
    answer: Response,
    keys: Vec<Bytes>,
    writes: bool,
}

/// A response with its memory accounting.
#[derive(Debug)]
pub(crate) struct Response {
    bytes: Vec<u8>,
    reservation: MemoryReservation,
}

impl<S: Store> CommandPipeline<S> {
    /// Creates a pipeline without commands.
    pub(crate) fn new(store: S, held: ConnectionMemory) -> Self {
        Self {
            store,
            held,
            running: FuturesOrdered::new(),
            keys_in_use: HashMap::new(),
            exclusive: false,
            response_estimate: INITIAL_RESPONSE_ESTIMATE,
            failures: Failures::default(),
        }
    }

    /// Whether no command is running.
    pub(crate) fn is_empty(&self) -> bool {
        self.running.is_empty()
    }

    /// Whether a command has had a transient failure or an unknown outcome, so that no other may start.
    pub(crate) fn must_close(&self) -> bool {
        self.failures.must_close.load(Ordering::Relaxed)
    }

    /// Whether another command may start.
    pub(crate) fn has_room(&self) -> bool {
        self.running.len() < MAX_RUNNING
    }

    /// Checks whether the client may use this node.
    pub(crate) fn check_access(&self) -> Result<(), Failure> {
        self.store.check_access()
    }

    pub(crate) fn await_turn(&self) -> Option<PendingTurn> {
        self.store.await_turn()
    }

    /// Creates a pending command. `bytes` is the memory that its line takes.
    pub(crate) fn pending(
        &self,
        command: Command,
        bytes: usize,
        turn: Option<RequestTurn>,
    ) -> PendingCommand {
        let operations = if let Command::Batch(pairs) = &command { pairs.len() } else { 0 };
        let bytes = bytes + operations * OPERATION_BYTES;
        let mut reservation = self.held.empty_reservation();
        reservation.turn = turn;
        PendingCommand { command, bytes, reservation }
    }

    /// Starts a command, or returns it if it must wait for earlier commands.
    pub(crate) fn start(&mut self, mut arrived: PendingCommand) -> Result<(), PendingCommand> {
        // Accounted for before the command starts, because a waiting command takes memory too.
        if arrived.reservation.resize(arrived.bytes).is_err() {
            self.push_response(self.failures.encode(&failure::memory_limit_reached()));
            return Ok(());
        }
        let command = &arrived.command;
        let max_running = (TARGET_RESPONSE_BYTES / self.response_estimate.max(1)).clamp(1, MAX_RUNNING);
        let keys = keys_of(command);
        let writes = matches!(command, Command::Put(..) | Command::Delete(_) | Command::Batch(_));
        let alone = matches!(command, Command::Range(..) | Command::Auth(..));
        let conflicts =
            keys.iter().filter_map(|key| self.keys_in_use.get(key)).any(|used| used.writers > 0 || writes);
        if !self.is_empty() && (self.running.len() >= max_running || self.exclusive || alone || conflicts) {
            return Err(arrived);
        }
        if !matches!(command, Command::Auth(..))
            && let Err(failure) = self.store.check_access()
        {
            self.push_response(self.failures.encode(&failure));
            return Ok(());
        }
        for key in &keys {
            let used = self.keys_in_use.entry(key.clone()).or_default();
            *(if writes { &mut used.writers } else { &mut used.readers }) += 1;
        }
        self.exclusive = alone;
        let mut response = self.run(arrived.command, arrived.reservation);
        // Polled once, so that an immediate refusal is known before the next command starts.
        let response = match (&mut response).now_or_never() {
            Some(response) => std::future::ready(response).left_future(),
            None => response.right_future(),
        };
        let finished = response.map(move |answer| FinishedCommand { answer, keys, writes });
        self.running.push_back(finished.boxed());
        Ok(())
    }

    /// Adds a response after those of the running commands.
    pub(crate) fn push_response(&mut self, bytes: Vec<u8>) {
        let answer = Response { bytes, reservation: self.held.empty_reservation() };
        let finished = FinishedCommand { answer, keys: Vec::new(), writes: false };
        self.running.push_back(std::future::ready(finished).boxed());
    }

    /// Waits for the next response, in command order. Returns `None` if no command is running.
    /// Cancel safe: no response is lost if the future is dropped.
    pub(crate) async fn next(&mut self) -> Option<Response> {
        let FinishedCommand { answer, keys, writes } = self.running.next().await?;
        for key in keys {
            let Some(used) = self.keys_in_use.get_mut(&key) else { continue };
            let count = if writes { &mut used.writers } else { &mut used.readers };
            *count = count.saturating_sub(1);
            if used.readers + used.writers == 0 {
                self.keys_in_use.remove(&key);
            }
        }
        // Decays slowly, so that one large response among small ones still counts for a while.
        self.response_estimate =
            (self.response_estimate - self.response_estimate / 8).max(answer.bytes.len());
        Some(answer)
    }

    fn run(&self, command: Command, mut reservation: MemoryReservation) -> BoxFuture<'static, Response> {
        let failures = self.failures.clone();
        match command {
            Command::Auth(name, secret) => {
                let login = self.store.log_in(name, secret);
                async move { failures.complete(login.await.map(|()| OK.to_vec()), reservation) }.boxed()
            }
            Command::Ping => std::future::ready(failures.complete(Ok(PONG.to_vec()), reservation)).boxed(),
            Command::Range(first, end) => {
                let store = self.store.clone();
                async move {
                    let answer = range::range(&store, first, end, &mut reservation).await;
                    failures.complete(answer, reservation)
                }
                .boxed()
            }
            Command::ClusterStatus => self.cluster_status(cluster::status, reservation),
            Command::ClusterNodes => self.cluster_status(cluster::nodes, reservation),
            Command::ClusterLeader => self.cluster_status(cluster::leader, reservation),
            Command::Get(key) => {
                let started = self.store.begin(GetRequest { key, ..GetRequest::default() }.into());
                async move {
                    let answer = match GetRequest::response(started.await).map(|got| got.item) {
                        Ok(Some(item)) if !reserve_response(&item.value, &mut reservation) => {
                            Err(failure::memory_limit_reached())
                        }
                        Ok(Some(item)) => Ok(response::found([&item.value])),
                        Ok(None) => Ok(NOT_FOUND.to_vec()),
                        Err(failure) => Err(failure),
                    };
                    failures.complete(answer, reservation)
                }
                .boxed()
            }
            Command::Delete(key) => {
                let encode = |done: DeleteResponse| if done.deleted { OK } else { NOT_FOUND }.to_vec();
                self.operation(DeleteRequest { key, ..DeleteRequest::default() }, encode, reservation)
            }
            Command::Put(key, value) => self.operation(put(key, value), |_| OK.to_vec(), reservation),
            Command::Batch(pairs) => {
                let operations = pairs.into_iter().map(|(key, value)| put(key, value).into()).collect();
                let batch = BatchRequest { operations, ..BatchRequest::default() };
                self.operation(batch, move |batch| encode_batch(&batch.results, &failures), reservation)
            }
        }
    }

    fn operation<O: TypedOperation + Into<OperationKind> + 'static>(
        &self,
        operation: O,
        encode: impl FnOnce(O::Response) -> Vec<u8> + Send + 'static,
        reservation: MemoryReservation,
    ) -> BoxFuture<'static, Response> {
        // Started here and not at the first poll, so that writes keep their order.
        let started = self.store.begin(operation.into());
        let failures = self.failures.clone();
        async move { failures.complete(O::response(started.await).map(encode), reservation) }.boxed()
    }

    fn cluster_status(
        &self,
        encode: fn(&proto::v1::StatusResponse) -> Vec<u8>,
        reservation: MemoryReservation,
    ) -> BoxFuture<'static, Response> {
        let status = self.store.status();
        let failures = self.failures.clone();
        async move { failures.complete(status.await.map(|status| encode(&status)), reservation) }.boxed()
    }
}

impl Response {
    /// Returns the encoded response and releases its memory accounting. The caller must account for
    /// it.
    pub(crate) fn into_bytes(self) -> Vec<u8> {
        drop(self.reservation);
        self.bytes
    }
}

impl Failures {
    fn record(&self, failure: &Failure) {
        self.must_close.fetch_or(failure.is_transient() || failure.is_unknown(), Ordering::Relaxed);
    }

    fn encode(&self, failure: &Failure) -> Vec<u8> {
        self.record(failure);
        response::from_failure(failure)
    }

    /// A complete response. If the node's connections exceed their memory limit, a long response is
    /// replaced by an error: only reads have long responses, and a read can be repeated.
    fn complete(&self, result: Result<Vec<u8>, Failure>, mut reservation: MemoryReservation) -> Response {
        let mut bytes = result.unwrap_or_else(|failure| self.encode(&failure));
        // The request is already freed, so most writes take less memory now than before.
        if reservation.resize(bytes.capacity()).is_err() && bytes.len() > SHORT_RESPONSE_BYTES {
            bytes = self.encode(&failure::memory_limit_reached());
        }
        Response { bytes, reservation }
    }
}

/// Reserves the response to a read before it is encoded, because it can be four times as long as the value. The value
/// counts first, because it takes long to measure a large one. Returns whether there is room.
fn reserve_response(value: &[u8], reservation: &mut MemoryReservation) -> bool {
    value.len() <= SHORT_RESPONSE_BYTES
        || reservation.resize(value.len()).is_ok() && reservation.resize(escaped_len(value)).is_ok()
}

fn put(key: Bytes, value: Bytes) -> PutRequest {
    PutRequest { key, value, ..PutRequest::default() }
}

fn keys_of(command: &Command) -> Vec<Bytes> {
    match command {
        Command::Put(key, _) | Command::Get(key) | Command::Delete(key) => vec![key.clone()],
        Command::Batch(pairs) => pairs.iter().map(|(key, _)| key.clone()).collect(),
        _ => Vec::new(),
    }
}

/// The response to a batch, whose pairs were written separately. An unknown outcome takes
/// precedence over all others, because a client must not take it for a failure. A partial success
/// comes second.
fn encode_batch(results: &[OperationResult], record: &Failures) -> Vec<u8> {
    let failures: Vec<&Failure> = results
        .iter()
        .filter_map(|result| match &result.result {
            Some(ResultKind::Failure(failure)) => Some(failure),
            _ => None,
        })
        .collect();
    failures.iter().for_each(|failure| record.record(failure));
    let written = results.len() - failures.len();
    let unknown = failures.iter().filter(|failure| failure.is_unknown()).count();
    let Some(first) = failures.first() else { return OK.to_vec() };
    let all = results.len();
    if unknown > 0 {
        let message = format!(
            "{written} of {all} pairs were written and the outcome of {unknown} is unknown: read the keys"
        );
        return response::error(Code::OutcomeUnknown, &message);
    }
    if written > 0 {
        let message =
            format!("only {written} of {all} pairs were written; the first error: {}", first.message);
        return response::error(Code::PartlyDone, &message);
    }
    response::from_failure(first)
}
