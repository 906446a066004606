//! The service `trilith.v1.KV`.
//!
//! It does not use tonic's codec, which keeps the buffers of a stream's largest messages until the stream
//! ends. Here each message has its own buffer, which counts as memory of the connection while it exists.

use std::convert::Infallible;
use std::future::ready;

use axum::http::{HeaderMap, HeaderValue, Response, header};
use bytes::{BufMut as _, Bytes};
use futures::future::{BoxFuture, FutureExt as _};
use futures::stream::{self, Stream, StreamExt as _, TryStreamExt as _};
use http_body_util::StreamBody;
use hyper::body::Frame;
use internal::TypedOperation;
use prost::Message;
use proto::v1::{
    BatchRequest, CommandRequest, CommandResponse, CopyRequest, DeleteRequest, ExistsRequest, Failure,
    GetRequest, ModifyRequest, PutRequest, QueryRequest, QueryResponse, Reason, Result as OperationResult,
    ScanRequest, ScanResponse, TxnRequest,
};
use proto::{OperationKind, ResultKind, failure};
use router::context::{DEFAULT_TIMEOUT, TIMEOUT_HEADER, grpc_timeout};
use router::{Context, PagedRead};
use runtime::observability::traces::Trace;
use tokio::task::JoinSet;
use tonic::Status;
use tonic::body::Body;
use tonic::metadata::MetadataMap;

use super::pipeline::{CountedMessage, OperationPipeline, running_bytes, value_count};
use super::requests::{Requests, decode};
use super::validation::{check_operation, check_scan};
use super::{MAX_MESSAGE_BYTES, PREFIX_BYTES, no_memory, status};
use crate::connection_memory::{ConnectionMemory, MemoryReservation, OPERATION_BYTES};
use crate::{Operations, redis_calls};

/// The memory of a response message in the HTTP/2 library, without its bytes.
const FRAME_BYTES: usize = 512;

type CallResult = Result<Response<Body>, Status>;

/// An authenticated call.
pub(crate) struct KvCall {
    /// The operations of its caller.
    pub operations: Operations,
    /// Its headers.
    pub metadata: MetadataMap,
    /// Its memory without messages.
    pub memory: MemoryReservation,
}

impl KvCall {
    /// Runs a method.
    pub(crate) fn serve(self, method: &str, requests: Requests) -> BoxFuture<'static, CallResult> {
        match method {
            "Get" => self.run::<GetRequest>(requests).boxed(),
            "Exists" => self.run::<ExistsRequest>(requests).boxed(),
            "Put" => self.run::<PutRequest>(requests).boxed(),
            "Delete" => self.run::<DeleteRequest>(requests).boxed(),
            "Modify" => self.run::<ModifyRequest>(requests).boxed(),
            "Copy" => self.run::<CopyRequest>(requests).boxed(),
            "Txn" => self.run::<TxnRequest>(requests).boxed(),
            "Batch" => self.run::<BatchRequest>(requests).boxed(),
            "Command" => self.command(requests).boxed(),
            "Scan" => self.pages::<ScanRequest, ScanResponse>(requests, check_scan).boxed(),
            "Query" => self.pages::<QueryRequest, QueryResponse>(requests, |_| Ok(())).boxed(),
            "Stream" => ready(self.stream(requests)).boxed(),
            "Watch" => self.watch(requests).boxed(),
            _ => ready(Err(status(Failure::new(
                Reason::NotSupported,
                "this node does not support the method",
            ))))
            .boxed(),
        }
    }

    fn trace(&self) -> Trace {
        self.operations.node().traces.from_headers(|name| self.metadata.get(name)?.to_str().ok())
    }

    fn context(&self) -> Context {
        let timeout = self.metadata.get(TIMEOUT_HEADER).and_then(|value| value.to_str().ok());
        self.operations.context(grpc_timeout(timeout)).in_trace(self.trace())
    }

    async fn run<O>(mut self, requests: Requests) -> CallResult
    where
        O: TypedOperation<Response: Message> + Into<OperationKind> + Message + Default,
    {
        let (operation, request_memory) = requests.single::<O>().await?;
        let kind: OperationKind = operation.into();
        check_operation(&kind).map_err(status)?;
        let dropped = if kind.is_write() { failure::response_dropped } else { failure::memory_limit_reached };
        let is_atomic_batch = is_atomic_batch(&kind);
        let result = self.operations.run(&self.context(), kind).await.map_err(status)?;
        let response = O::response(fail_if_rolled_back(result, is_atomic_batch)).map_err(status)?;
        // The response takes the place of the request, so one without values always fits.
        let more = response.encoded_len().saturating_sub(request_memory.bytes() + OPERATION_BYTES);
        self.memory.grow(more).map_err(|_| status(dropped()))?;
        let message = self.memory.attach_to(request_memory.attach_to(encode(&response)));
        Ok(respond(stream::iter([Ok(message)])))
    }

    async fn command(self, requests: Requests) -> CallResult {
        let (request, _request_memory) = requests.single::<CommandRequest>().await?;
        let context = self.context();
        let mut reply_memory = self.memory.connection().empty_reservation();
        let reply = redis_calls::run(&self.operations, &context, request, |bytes| reply_memory.grow(bytes));
        let message = encode(&CommandResponse { reply: Some(reply.await.map_err(status)?.into()) });
        // The library of the client would reject it with a status that means that nothing was done.
        if message.len() > MAX_MESSAGE_BYTES {
            return Err(status(failure::outcome_unknown("the reply is too large for a message")));
        }
        // The message takes the place of the request and the reply.
        let message = self.memory.connection().reserve_anyway(message.len()).attach_to(message);
        Ok(respond(stream::iter([Ok(self.memory.attach_to(message))])))
    }

    /// Streams all pages of a scan or a query.
    async fn pages<R: PagedRead + Default, T: From<QueryResponse> + Message>(
        self,
        requests: Requests,
        check: fn(&R) -> Result<(), Failure>,
    ) -> CallResult {
        let (read, request_memory) = requests.single::<R>().await?;
        check(&read).map_err(status)?;
        let operations = self.operations.clone();
        let trace = self.trace();
        let context = self.metadata.contains_key(TIMEOUT_HEADER).then(|| self.context());
        let pages = stream::try_unfold(Some((read, request_memory)), move |next| {
            let operations = operations.clone();
            let context = context.clone();
            let trace = trace.clone();
            async move {
                let Some((read, memory)) = next else { return Ok(None) };
                // Without a deadline for the whole stream, each page gets the default timeout.
                let context = context.unwrap_or_else(|| operations.context(DEFAULT_TIMEOUT).in_trace(trace));
                let page = operations.member()?.router.read_page(&context, &read).await?;
                let next = read.next_page(&page).map(|read| (read, memory));
                Ok(Some((page, next)))
            }
        });
        let memory = self.memory;
        Ok(respond(pages.map(move |page| encode_read(&T::from(page.map_err(status)?), &memory))))
    }

    fn stream(self, requests: Requests) -> CallResult {
        // One caller and one trace for the whole stream, because its messages have no headers.
        let trace = self.trace();
        let Self { operations, memory, .. } = self;
        let closing = operations.member().map_err(status)?.client_stream_end();
        let renewal = operations.node().access.until_renewal(operations.caller());
        let rotation = operations.node().access.until_rotation(operations.caller());
        let connection = memory.connection().clone();
        let start = move |kind: OperationKind| {
            let context = operations.context(super::STREAM_OPERATION_TIMEOUT).in_trace(trace.clone());
            let writes = kind.is_write();
            let is_small_write =
                writes && value_count(&kind) == 0 && kind.encoded_len() <= 2 * OPERATION_BYTES;
            let is_atomic_batch = is_atomic_batch(&kind);
            let running = match check_operation(&kind) {
                Ok(()) => operations.begin(&context, kind),
                Err(failure) => ready(failure.into()).boxed(),
            };
            let mut running = running.map(move |result| fail_if_rolled_back(result, is_atomic_batch));
            if is_small_write {
                return running.map(CountedMessage::from).left_future();
            }
            if let Some(result) = (&mut running).now_or_never() {
                return ready(count_result(result, writes, &connection)).left_future().right_future();
            }
            // The stream does not run while its client reads nothing. So a task counts the values when they
            // arrive, and releases what the operation holds of the pools.
            let connection = connection.clone();
            // The set aborts it with the stream, so that no attempt begins for a client that has left.
            let mut task = JoinSet::new();
            task.spawn(async move { count_result(running.await, writes, &connection) });
            let stopped = || OperationResult::from(failure::outcome_unknown("the node is stopping")).into();
            let result = async move { task.join_next().await.and_then(Result::ok).unwrap_or_else(stopped) };
            result.boxed().right_future().right_future()
        };
        let requests = requests.map(|next| {
            let (message, mut memory) = next?;
            let request = decode(message)?;
            memory.grow(running_bytes(&request)).map_err(no_memory)?;
            Ok(CountedMessage { value: request, memory: Some(memory) })
        });
        // Operations that were already received still get a response.
        let requests = requests.take_until(async move {
            tokio::select! {
                () = closing.cancelled_owned() => {}
                () = renewal => {}
                () = rotation => {}
            }
        });
        Ok(respond(OperationPipeline::new(requests.boxed(), start).map_ok(move |response| {
            let message = encode(&response);
            memory.connection().reserve_anyway(FRAME_BYTES + message.len()).attach_to(message)
        })))
    }

    async fn watch(self, requests: Requests) -> CallResult {
        let Self { operations, memory, .. } = self;
        let responses = super::watch::begin(&operations, requests).await?;
        let renewal = operations.node().access.until_renewal(operations.caller());
        Ok(respond(responses.take_until(renewal).map(move |response| encode_read(&response?, &memory))))
    }
}

fn is_atomic_batch(kind: &OperationKind) -> bool {
    matches!(kind, OperationKind::Batch(batch) if batch.atomic)
}

/// An atomic batch fails like a transaction. Its partition returns the results up to the failure, which REST shows.
fn fail_if_rolled_back(result: OperationResult, is_atomic_batch: bool) -> OperationResult {
    if let Some(ResultKind::Batch(batch)) = &result.result
        && let Some(failure) = batch.last_failure().filter(|_| is_atomic_batch)
    {
        return failure.clone().in_transaction(&format!("operations[{}]", batch.results.len() - 1)).into();
    }
    result
}

/// Reserves the memory of a result, or replaces it by an error. The request has reserved enough for a small one.
fn count_result(
    value: OperationResult,
    writes: bool,
    connection: &ConnectionMemory,
) -> CountedMessage<OperationResult> {
    let bytes = value.encoded_len();
    match (bytes > OPERATION_BYTES).then(|| connection.reserve(bytes)).transpose() {
        Ok(memory) => CountedMessage { value, memory },
        Err(_) if writes => OperationResult::from(failure::response_dropped()).into(),
        Err(_) => OperationResult::from(failure::memory_limit_reached()).into(),
    }
}

/// Encodes a response that the client can request again, if there is memory for it.
fn encode_read(response: &impl Message, call: &MemoryReservation) -> Result<Bytes, Status> {
    let memory = call.connection().reserve(FRAME_BYTES + response.encoded_len()).map_err(no_memory)?;
    Ok(memory.attach_to(encode(response)))
}

fn encode(response: &impl Message) -> Bytes {
    let length = response.encoded_len();
    let mut message = Vec::with_capacity(PREFIX_BYTES + length);
    message.put_u8(0);
    message.put_u32(u32::try_from(length).unwrap_or(u32::MAX));
    response.encode_raw(&mut message);
    message.into()
}

/// A response with these messages. Their end or their first error becomes the status in the trailers.
fn respond(messages: impl Stream<Item = Result<Bytes, Status>> + Send + 'static) -> Response<Body> {
    let frames = messages.chain(stream::once(async { Err(Status::ok("")) })).map(|message| {
        Ok::<_, Infallible>(message.map_or_else(|status| Frame::trailers(trailers(&status)), Frame::data))
    });
    let mut response = Response::new(Body::new(StreamBody::new(frames)));
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    response
}

fn trailers(status: &Status) -> HeaderMap {
    let mut trailers = HeaderMap::new();
    // The code comes first, and the rest is encoded so that it is always a valid header.
    let _ = status.add_header(&mut trailers);
    trailers
}
