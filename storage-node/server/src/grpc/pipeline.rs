//! A stream of pipelined operations. Results are sent in operation order.
//!
//! Operations run concurrently, but operations on the same key take effect in order: an operation
//! that conflicts with an earlier one starts after the earlier result was sent. Two operations
//! conflict if they use the same key and at least one of them writes it. Results that are ready at
//! the same time are sent as one message.
//!
//! A client repeats an operation after a transient failure or an unknown outcome. So the later
//! operations of its message that conflict with it are not executed: they would overtake it.
//!
//! Results that wait for an earlier one have a size limit. Over the limit, values of reads are
//! dropped, and read again when they are due.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, VecDeque};
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt};
use futures::stream::{FuturesUnordered, Stream, StreamExt};
use prost::Message;
use proto::v1::{GetRequest, Operation, Result as OperationResult, StreamRequest, StreamResponse};
use proto::{OperationKind, ResultKind, failure};
use tonic::Status;

use crate::connection_memory::MemoryReservation;

/// The most operations of a stream that run concurrently. At this limit, the stream is not read.
const MAX_IN_FLIGHT: usize = 1024;
/// The stream is not read while its running requests take this much memory.
const MAX_REQUEST_BYTES: usize = 8 << 20;
/// The futures of an operation, and its place in the queues.
const RUNNING_OPERATION_BYTES: usize = 3 << 10;
/// The number of operations that an idle stream keeps room for.
const IDLE_CAPACITY: usize = 8;
/// The size of a response message, unless it has a single result.
const TARGET_RESPONSE_BYTES: usize = 1 << 20;
/// The approximate limit for results that wait for an earlier one.
const MAX_WAITING_BYTES: usize = 16 << 20;
/// The most values that are awaited at the same time, from another node or from a leader that must
/// confirm its lease first. They arrive even if the client reads no responses, and their size is
/// not known in advance.
const MAX_AWAITED_VALUES: usize = 32;
/// The number of values that a batch or a transaction counts as. Each of its partitions may return
/// as much as the limit for waiting results.
const VALUES_PER_BATCH: usize = 16;

/// A request or a result, and the memory that is reserved for it.
pub(crate) struct CountedMessage<T> {
    /// The request or result.
    pub value: T,
    /// None: it is too small to count.
    pub memory: Option<MemoryReservation>,
}

impl<T> From<T> for CountedMessage<T> {
    fn from(value: T) -> Self {
        Self { value, memory: None }
    }
}

/// One stream of operations.
pub(crate) struct OperationPipeline<I, B> {
    input: Option<I>,
    begin: B,
    arrived: VecDeque<Operation>,
    /// What the first of these waits for. Its keys can be large, so they are not examined after each result.
    obstacle: Option<Obstacle>,
    /// The memory of each request, with the number of the first operation after it.
    requests: VecDeque<(u64, MemoryReservation)>,
    request_bytes: usize,
    running: FuturesUnordered<BoxFuture<'static, FinishedOperation>>,
    /// The number of values that the running operations read.
    awaited: usize,
    /// Started operations whose results were not sent, oldest first.
    pending: VecDeque<PendingOperation>,
    /// The number of the oldest operation.
    first_number: u64,
    waiting_bytes: usize,
    /// The number of dropped values. No operation starts until they have been read again.
    dropped: usize,
    keys_in_use: HashMap<Bytes, KeyUse>,
    /// The number of the first operation of the message that `arrived` is from.
    first_of_message: u64,
    /// The keys of the failed operations of that message, and whether they write them.
    failed_keys: HashMap<Bytes, bool>,
    /// The error that ended the input.
    input_error: Option<Status>,
}

/// The result of an operation that did not finish immediately.
struct FinishedOperation {
    number: u64,
    values: usize,
    result: CountedMessage<OperationResult>,
}

/// A started operation whose result was not sent.
struct PendingOperation {
    keys: Vec<Bytes>,
    writes: bool,
    /// The request, if the operation is a read and can be repeated.
    repeatable_read: Option<GetRequest>,
    state: State,
}

#[expect(clippy::large_enum_variant, reason = "a box would be one more allocation for each operation")]
enum State {
    Running,
    /// The result and its size.
    Done(CountedMessage<OperationResult>, usize),
    /// The result was dropped and must be read again.
    Dropped,
}

#[derive(Clone, Copy)]
enum Obstacle {
    /// The result with this number must be sent first.
    Conflict(u64),
    /// Too many values are awaited.
    AwaitedValues,
}

/// The numbers of the last operations with a key.
#[derive(Default)]
struct KeyUse {
    last: u64,
    last_write: Option<u64>,
}

impl<I, B, F> OperationPipeline<I, B>
where
    I: Stream<Item = Result<CountedMessage<StreamRequest>, Status>> + Unpin,
    B: FnMut(OperationKind) -> F + Unpin,
    F: Future<Output = CountedMessage<OperationResult>> + Send + Unpin + 'static,
{
    /// Creates a pipeline. `begin` starts an operation.
    pub(crate) fn new(input: I, begin: B) -> Self {
        Self {
            input: Some(input),
            begin,
            arrived: VecDeque::new(),
            obstacle: None,
            requests: VecDeque::new(),
            request_bytes: 0,
            running: FuturesUnordered::new(),
            awaited: 0,
            pending: VecDeque::new(),
            first_number: 0,
            waiting_bytes: 0,
            dropped: 0,
            keys_in_use: HashMap::new(),
            first_of_message: 0,
            failed_keys: HashMap::new(),
            input_error: None,
        }
    }

    fn read(&mut self, context: &mut Context<'_>) {
        while self.arrived.is_empty()
            && self.pending.len() < MAX_IN_FLIGHT
            && self.request_bytes < MAX_REQUEST_BYTES
        {
            let Some(input) = &mut self.input else { return };
            match input.poll_next_unpin(context) {
                Poll::Ready(Some(Ok(CountedMessage { value, memory }))) => {
                    self.arrived = value.operations.into();
                    self.first_of_message = self.first_number + self.pending.len() as u64;
                    self.failed_keys.clear();
                    self.pending.reserve(self.arrived.len().min(MAX_IN_FLIGHT));
                    self.keys_in_use.reserve(self.arrived.len().min(MAX_IN_FLIGHT));
                    if let Some(memory) = memory.filter(|_| !self.arrived.is_empty()) {
                        let end = self.first_number + (self.pending.len() + self.arrived.len()) as u64;
                        self.request_bytes += memory.bytes();
                        self.requests.push_back((end, memory));
                    }
                }
                Poll::Ready(Some(Err(status))) => {
                    self.input = None;
                    self.input_error = Some(status);
                }
                Poll::Ready(None) => self.input = None,
                Poll::Pending => return,
            }
        }
    }

    fn is_blocked_by(&self, obstacle: Obstacle) -> bool {
        match obstacle {
            Obstacle::Conflict(number) => number >= self.first_number,
            Obstacle::AwaitedValues => self.awaited >= MAX_AWAITED_VALUES,
        }
    }

    fn find_obstacle(&self, kind: &OperationKind, keys: &[Bytes], writes: bool) -> Option<Obstacle> {
        let uses = keys.iter().filter_map(|key| self.keys_in_use.get(key));
        let conflict = uses.filter_map(|used| if writes { Some(used.last) } else { used.last_write }).max();
        if let Some(conflict) = conflict.map(Obstacle::Conflict).filter(|found| self.is_blocked_by(*found)) {
            return Some(conflict);
        }
        let must_wait = self.is_blocked_by(Obstacle::AwaitedValues) && value_count(kind) > 0;
        must_wait.then_some(Obstacle::AwaitedValues)
    }

    /// Starts received operations, up to the first that must wait.
    fn start_received(&mut self) {
        while self.pending.len() < MAX_IN_FLIGHT
            && self.waiting_bytes < MAX_WAITING_BYTES
            && self.dropped == 0
            && !self.obstacle.is_some_and(|obstacle| self.is_blocked_by(obstacle))
        {
            let Some(operation) = self.arrived.pop_front() else { return };
            let Some(kind) = operation.operation else {
                let message = "the operation is empty";
                let failure = failure::invalid(message);
                let state = State::Done(OperationResult::from(failure).into(), 0);
                self.pending.push_back(PendingOperation {
                    keys: Vec::new(),
                    writes: false,
                    repeatable_read: None,
                    state,
                });
                continue;
            };
            let writes = kind.is_write();
            let keys: Vec<Bytes> = kind.keys().into_iter().cloned().collect();
            self.obstacle = self.find_obstacle(&kind, &keys, writes);
            if self.obstacle.is_some() {
                self.arrived.push_front(Operation::from(kind));
                return;
            }
            let follows_failure =
                keys.iter().filter_map(|key| self.failed_keys.get(key)).any(|was_write| *was_write || writes);
            let number = self.first_number + self.pending.len() as u64;
            for key in &keys {
                let used = self.keys_in_use.entry(key.clone()).or_default();
                used.last = number;
                if writes {
                    used.last_write = Some(number);
                }
            }
            let read = match &kind {
                OperationKind::Get(get) => Some(get.clone()),
                _ => None,
            };
            self.pending.push_back(PendingOperation {
                keys,
                writes,
                repeatable_read: read,
                state: State::Running,
            });
            if follows_failure {
                self.record_result(number, OperationResult::from(failure::earlier_request_failed()).into());
            } else {
                self.run(number, kind);
            }
        }
    }

    fn run(&mut self, number: u64, kind: OperationKind) {
        let values = value_count(&kind);
        let mut running = (self.begin)(kind);
        // Poll once, so that the size of an immediate result counts before the next operation
        // starts. Otherwise a thousand large values could be held at the same time.
        match (&mut running).now_or_never() {
            Some(result) => self.record_result(number, result),
            None => {
                self.awaited += values;
                let ran = async move { FinishedOperation { number, values, result: running.await } };
                self.running.push(Box::pin(ran));
            }
        }
    }

    fn record_result(&mut self, number: u64, result: CountedMessage<OperationResult>) {
        let index = usize::try_from(number - self.first_number).ok();
        let Some(operation) = index.and_then(|index| self.pending.get_mut(index)) else { return };
        let bytes = result.value.encoded_len();
        let over_limit = self.waiting_bytes + bytes > MAX_WAITING_BYTES && number != self.first_number;
        operation.state = if over_limit && operation.repeatable_read.is_some() {
            self.dropped += 1;
            State::Dropped
        } else {
            self.waiting_bytes += bytes;
            State::Done(result, bytes)
        };
    }

    /// Whether the next result must wait for another response, if this one has `bytes` already. The size
    /// of a dropped one is not known.
    fn exceeds_response(&self, bytes: usize) -> bool {
        bytes > 0
            && self.pending.front().is_some_and(|oldest| match oldest.state {
                State::Running => false,
                State::Done(_, next) => bytes + next > TARGET_RESPONSE_BYTES,
                State::Dropped => true,
            })
    }

    /// The result of the oldest operation, if it is ready.
    fn next_result(&mut self) -> Option<(OperationResult, usize)> {
        let oldest = self.pending.front_mut()?;
        match std::mem::replace(&mut oldest.state, State::Running) {
            State::Running => None,
            State::Dropped => {
                let get = oldest.repeatable_read.clone()?;
                self.dropped -= 1;
                self.run(self.first_number, OperationKind::Get(get));
                self.next_result()
            }
            State::Done(result, bytes) => {
                self.waiting_bytes -= bytes;
                if self.first_number >= self.first_of_message && may_be_repeated(&result.value) {
                    for key in &oldest.keys {
                        *self.failed_keys.entry(key.clone()).or_default() |= oldest.writes;
                    }
                }
                self.release_oldest();
                Some((result.value, bytes))
            }
        }
    }

    fn release_oldest(&mut self) {
        let Some(oldest) = self.pending.pop_front() else { return };
        self.first_number += 1;
        if let Some((_, memory)) = self.requests.pop_front_if(|(end, _)| *end == self.first_number) {
            self.request_bytes -= memory.bytes();
        }
        for key in oldest.keys {
            if let Entry::Occupied(used) = self.keys_in_use.entry(key)
                && used.get().last < self.first_number
            {
                used.remove();
            }
        }
    }

    fn is_finished(&self) -> bool {
        self.pending.is_empty() && self.arrived.is_empty() && self.input.is_none()
    }
}

impl<I, B, F> Stream for OperationPipeline<I, B>
where
    I: Stream<Item = Result<CountedMessage<StreamRequest>, Status>> + Unpin,
    B: FnMut(OperationKind) -> F + Unpin,
    F: Future<Output = CountedMessage<OperationResult>> + Send + Unpin + 'static,
{
    type Item = Result<StreamResponse, Status>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        let mut results = Vec::new();
        let mut bytes = 0;
        while bytes < TARGET_RESPONSE_BYTES && results.len() < MAX_IN_FLIGHT {
            this.start_received();
            this.read(context);
            this.start_received();
            if this.exceeds_response(bytes) {
                break;
            }
            if let Some((result, size)) = this.next_result() {
                bytes += size;
                results.push(result);
                continue;
            }
            match this.running.poll_next_unpin(context) {
                Poll::Ready(Some(FinishedOperation { number, values, result })) => {
                    this.awaited -= values;
                    this.record_result(number, result);
                }
                Poll::Ready(None) | Poll::Pending => break,
            }
        }
        if this.pending.is_empty() && this.arrived.is_empty() {
            // An idle stream has no memory reserved for these.
            this.arrived = VecDeque::new();
            this.failed_keys = HashMap::new();
            this.pending.shrink_to(IDLE_CAPACITY);
            this.requests.shrink_to(IDLE_CAPACITY);
            this.keys_in_use.shrink_to(IDLE_CAPACITY);
        }
        if !results.is_empty() {
            return Poll::Ready(Some(Ok(StreamResponse { results })));
        }
        if this.is_finished() {
            return Poll::Ready(this.input_error.take().map(Err));
        }
        Poll::Pending
    }
}

/// Whether an operation, or a part of a batch, has a transient failure or an unknown outcome.
fn may_be_repeated(result: &OperationResult) -> bool {
    match &result.result {
        Some(ResultKind::Failure(failure)) => failure.is_transient() || failure.is_unknown(),
        Some(ResultKind::Batch(batch)) => batch.results.iter().any(may_be_repeated),
        _ => false,
    }
}

/// The memory of the operations of a request while they run, in addition to the decoded request. They keep it for as
/// long as the client reads nothing. Reads of values do not count, because only a few of them run at a time.
pub(crate) fn running_bytes(request: &StreamRequest) -> usize {
    let kinds = request.operations.iter().filter_map(|operation| operation.operation.as_ref());
    kinds.filter(|kind| value_count(kind) == 0).take(MAX_IN_FLIGHT).count() * RUNNING_OPERATION_BYTES
}

/// The number of values that the result of an operation counts as.
pub(crate) fn value_count(kind: &OperationKind) -> usize {
    match kind {
        OperationKind::Get(get) => usize::from(!get.without_value),
        OperationKind::Modify(modify) => usize::from(modify.returns_before()),
        _ if kind.inner().any(|inner| value_count(inner) > 0) => VALUES_PER_BATCH,
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use futures::stream;
    use proto::v1::{GetRequest, PutRequest};
    use tokio::sync::{mpsc, oneshot};

    use super::*;

    fn put(key: &'static str) -> Operation {
        Operation::from(PutRequest { key: key.into(), ..PutRequest::default() })
    }

    fn get(key: &'static str) -> Operation {
        Operation::from(GetRequest { key: key.into(), ..GetRequest::default() })
    }

    type StartedOperation = (OperationKind, oneshot::Sender<OperationResult>);

    fn pipeline(
        operations: Vec<Operation>,
    ) -> (mpsc::UnboundedReceiver<StartedOperation>, impl Stream<Item = Result<StreamResponse, Status>> + Unpin)
    {
        let (sender, started) = mpsc::unbounded_channel();
        let start = move |kind| -> BoxFuture<'static, CountedMessage<OperationResult>> {
            let (respond, result) = oneshot::channel();
            sender.send((kind, respond)).unwrap();
            Box::pin(async move { CountedMessage::from(result.await.unwrap()) })
        };
        (started, OperationPipeline::new(stream::iter(vec![Ok(StreamRequest { operations }.into())]), start))
    }

    fn numbered(number: i32) -> OperationResult {
        OperationResult::from(failure::invalid(number.to_string()))
    }

    #[tokio::test]
    async fn results_are_sent_in_operation_order() {
        let (mut started, mut responses) = pipeline(vec![put("a"), put("b"), get("c")]);
        assert!(futures::poll!(responses.next()).is_pending());
        let mut operations: Vec<StartedOperation> = Vec::new();
        while let Ok(next) = started.try_recv() {
            operations.push(next);
        }
        assert_eq!(operations.len(), 3, "operations on different keys run concurrently");
        for (number, (_, answer)) in operations.into_iter().enumerate().rev() {
            answer.send(numbered(number as i32)).unwrap();
        }
        let all = responses.next().await.unwrap().unwrap().results;
        assert_eq!(all, [numbered(0), numbered(1), numbered(2)]);
        assert!(responses.next().await.is_none());
    }

    #[tokio::test]
    async fn conflicting_operations_wait_and_reads_of_the_same_key_do_not() {
        let (mut started, mut responses) = pipeline(vec![get("a"), get("a"), put("a"), get("a")]);
        assert!(futures::poll!(responses.next()).is_pending());
        let first = [started.try_recv().unwrap(), started.try_recv().unwrap()];
        assert!(started.try_recv().is_err(), "the put waits for the reads");
        for (_, answer) in first {
            answer.send(numbered(0)).unwrap();
        }
        assert_eq!(responses.next().await.unwrap().unwrap().results.len(), 2);
        assert!(futures::poll!(responses.next()).is_pending());
        let (kind, answer) = started.try_recv().unwrap();
        assert!(
            matches!(kind, OperationKind::Put(_)) && started.try_recv().is_err(),
            "the read waits for the put"
        );
        answer.send(numbered(1)).unwrap();
        assert_eq!(responses.next().await.unwrap().unwrap().results.len(), 1);
        assert!(futures::poll!(responses.next()).is_pending());
        started.try_recv().unwrap().1.send(numbered(2)).unwrap();
        assert_eq!(responses.next().await.unwrap().unwrap().results, [numbered(2)]);
    }

    /// Each examination of an operation allocates a list of its keys.
    #[test]
    fn a_waiting_operation_is_not_examined_after_each_result() {
        let allocations = |last: Operation| {
            let mut operations: Vec<_> = (0..500_u32)
                .map(|key| PutRequest { key: key.to_string().into(), ..PutRequest::default() }.into())
                .collect();
            operations.push(last);
            let requests = stream::iter([Ok(StreamRequest { operations }.into())]);
            let mut responses = OperationPipeline::new(requests, |_| std::future::ready(value(0).into()));
            let run =
                || assert_eq!(responses.next().now_or_never().unwrap().unwrap().unwrap().results.len(), 501);
            allocation_counter::measure(run).count_total
        };
        assert!(allocations(put("499")) < allocations(put("other")) + 10);
    }

    #[tokio::test]
    async fn no_operation_of_a_message_overtakes_a_failed_one_on_its_key() {
        for failure in [failure::write_queue_full(), failure::outcome_unknown("no response")] {
            let messages = [vec![put("a"), put("a"), put("b"), get("a")], vec![put("a")]];
            let messages = messages.map(|operations| Ok(StreamRequest { operations }.into()));
            let mut first = Some(OperationResult::from(failure.clone()));
            let start = move |_| std::future::ready(first.take().unwrap_or_else(|| value(1)).into());
            let responses = OperationPipeline::new(stream::iter(messages), start);
            let results = responses.map(|response| response.unwrap().results).concat().await;
            let refused = || OperationResult::from(failure::earlier_request_failed());
            assert_eq!(results, [failure.into(), refused(), value(1), refused(), value(1)]);
        }
    }

    #[tokio::test]
    async fn the_number_of_awaited_values_is_limited() {
        let (mut started, mut responses) =
            pipeline([vec![get("a"); 2 * MAX_AWAITED_VALUES], vec![put("b")]].concat());
        assert!(futures::poll!(responses.next()).is_pending());
        let mut operations: Vec<StartedOperation> = Vec::new();
        while let Ok(next) = started.try_recv() {
            operations.push(next);
        }
        assert_eq!(operations.len(), MAX_AWAITED_VALUES);
        operations.remove(0).1.send(numbered(0)).unwrap();
        assert_eq!(responses.next().await.unwrap().unwrap().results.len(), 1);
        assert!(futures::poll!(responses.next()).is_pending());
        assert!(started.try_recv().is_ok() && started.try_recv().is_err(), "one finished, so one starts");
    }

    fn value(bytes: usize) -> OperationResult {
        let item = proto::v1::Item { value: vec![0; bytes].into(), ..Default::default() };
        OperationResult::from(proto::v1::GetResponse { item: Some(item) })
    }

    #[tokio::test]
    async fn a_large_result_has_a_response_to_itself() {
        let mut sizes = [900 << 10, 1, 3_500 << 10, 1].into_iter();
        let start = move |_| std::future::ready(value(sizes.next().unwrap()).into());
        let requests = stream::iter([Ok(StreamRequest { operations: vec![get("a"); 4] }.into())]);
        let counts = OperationPipeline::new(requests, start).map(|response| response.unwrap().results.len());
        assert_eq!(counts.collect::<Vec<_>>().await, [2, 1, 1]);
    }

    #[tokio::test]
    async fn the_size_of_waiting_values_is_limited() {
        let many = vec![Ok(StreamRequest { operations: vec![get("a"); MAX_IN_FLIGHT] }.into())];
        let started = std::rc::Rc::new(std::cell::Cell::new(0));
        let count = std::rc::Rc::clone(&started);
        let start = move |_| {
            count.set(count.get() + 1);
            std::future::ready(value(1 << 20).into()).boxed()
        };
        let mut responses = OperationPipeline::new(stream::iter(many), start);
        let first = responses.next().await.unwrap().unwrap().results.len();
        assert_eq!(first, 1);
        assert!(started.get() <= 1 + (MAX_WAITING_BYTES >> 20), "{}", started.get());
        let mut all = first;
        while let Some(more) = responses.next().await {
            all += more.unwrap().results.len();
        }
        assert_eq!(all, MAX_IN_FLIGHT);
        assert!(
            started.get() <= MAX_IN_FLIGHT + MAX_IN_FLIGHT / 8,
            "{} were read again",
            started.get() - MAX_IN_FLIGHT
        );
    }

    #[tokio::test]
    async fn large_waiting_values_are_dropped_and_read_again() {
        let keys = ["a", "b", "c", "d", "e"];
        let (mut started, mut responses) = pipeline(keys.map(get).to_vec());
        assert!(futures::poll!(responses.next()).is_pending());
        let first = started.try_recv().unwrap().1;
        while let Ok((_, answer)) = started.try_recv() {
            answer.send(value(6 << 20)).unwrap();
        }
        assert!(futures::poll!(responses.next()).is_pending(), "the other results wait for the first");
        first.send(numbered(0)).unwrap();
        let mut got = Vec::new();
        let mut again = 0;
        while got.len() < keys.len() {
            let next = responses.next();
            let mut next = std::pin::pin!(next);
            match futures::poll!(&mut next) {
                Poll::Ready(Some(message)) => got.extend(message.unwrap().results),
                Poll::Ready(None) => panic!("the stream ended early"),
                Poll::Pending => {
                    again += 1;
                    started.try_recv().unwrap().1.send(value(6 << 20)).unwrap();
                }
            }
        }
        assert_eq!(again, 2, "two values fit, two are read again");
        assert_eq!(got[0], numbered(0));
        assert!(got[1..].iter().all(|result| result.encoded_len() > 6 << 20));
    }
}
