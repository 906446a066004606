//! The HTTP/2 connections of gRPC clients.
//!
//! They use h2 without hyper, which offers no control over the flow of requests. The data of a call is
//! acknowledged only once it is read. While large requests of a connection wait for their turn, its streams get
//! a small window. So the rest of these requests stays with the client, and small calls pass them.

use std::convert::Infallible;
use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::HttpBody;
use axum::http::{Request, Response};
use bytes::Bytes;
use futures::{FutureExt as _, Stream, StreamExt as _};
use h2::server::SendResponse;
use h2::{Ping, PingPong, Reason, RecvStream};
use http_body_util::BodyExt as _;
use hyper::body::Frame;
use parking_lot::Mutex;
use proto::failure;
use router::context::{TIMEOUT_HEADER, grpc_timeout};
use runtime::admission::Call;
use runtime::seams::random;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tonic::Status;
use tonic::body::Body;
use tower::Service as _;

use super::connection::{AdmittedStream, GrpcConnection};
use super::gate::{GatedRoutes, is_health_watch, is_short_call};
use super::requests::CallFlow;
use super::{KEEPALIVE_INTERVAL, MAX_STREAMS, STREAM_WINDOW_BYTES, status};
use crate::connections::ACCEPT_RETRY_DELAY;

/// The window of each stream while requests wait.
const SMALL_WINDOW_BYTES: u32 = 32 << 10;
/// Unread data of some calls must never stop the others. It counts towards the memory limit instead.
const CONNECTION_WINDOW_BYTES: u32 = 1 << 30;
const MAX_HEADER_BYTES: u32 = 16 << 10;
/// h2 remembers the streams that the node has reset, in memory that no pool counts. Its default is thousands.
const MAX_RESET_STREAMS: usize = 50;
const RESET_STREAM_TIME: Duration = Duration::from_secs(1);
/// The shortest retry delay for a client of an overloaded node. Each retry costs processor time too.
const OVERLOAD_RETRY_DELAY_MS: u64 = 1_000;
/// The memory of a rejected call whose data has not arrived, and how long the node waits for that.
const DISCARD_BYTES: usize = 2 << 10;
const DISCARD_TIMEOUT: Duration = Duration::from_secs(1);
const PING_TIMEOUT: Duration = Duration::from_secs(20);
/// gRPC libraries look up the nodes again only when a connection closes. So a client that balances over the nodes
/// is asked to reconnect after a node was added. By this time, the DNS caches of Kubernetes have its address.
const RECONNECT_DELAY_MS: (u64, u64) = (30_000, 40_000);

/// Serves connections until `stop`, and then until their calls have ended.
pub(crate) async fn serve(
    routes: GatedRoutes,
    incoming: impl Stream<Item = io::Result<AdmittedStream>>,
    stop: CancellationToken,
) {
    let mut connections = JoinSet::new();
    {
        let mut incoming = pin!(incoming.take_until(stop.cancelled()));
        loop {
            tokio::select! {
                accepted = incoming.next() => match accepted {
                    Some(Ok(stream)) => {
                        let client = Arc::clone(stream.connection.memory.client());
                        let serving = serve_connection(routes.clone(), stream, stop.child_token());
                        connections.spawn(client.run_until_replaced(Box::pin(serving)));
                    }
                    Some(Err(_)) => tokio::time::sleep(ACCEPT_RETRY_DELAY).await,
                    None => break,
                },
                Some(_) = connections.join_next() => {}
            }
        }
    }
    while connections.join_next().await.is_some() {}
}

/// After an error, the client sees that the connection is closed.
async fn serve_connection(
    mut routes: GatedRoutes,
    stream: AdmittedStream,
    stop: CancellationToken,
) -> Option<()> {
    let shared = stream.connection.clone();
    let handshake = h2::server::Builder::new()
        .max_concurrent_streams(MAX_STREAMS)
        // A client whose deadlines pass cancels all its calls at once.
        .max_pending_accept_reset_streams(MAX_STREAMS as usize)
        .max_concurrent_reset_streams(MAX_RESET_STREAMS)
        .reset_stream_duration(RESET_STREAM_TIME)
        .max_header_list_size(MAX_HEADER_BYTES)
        .initial_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .handshake(stream);
    let mut connection = stop.run_until_cancelled(handshake).await?.ok()?;
    let pings = connection.ping_pong()?;
    let connection = Mutex::new(connection);
    let all = shared.memory.connections();
    let disconnection = all.disconnection();
    let mut stopped = pin!(stop.run_until_cancelled(disconnection));
    let mut is_stopping = false;
    let balances = Notify::new();
    let entrance = routes.clone();
    let mut rebalanced = pin!(async {
        balances.notified().await;
        Box::pin(entrance.node_added()).await;
        let delay_ms = random::between(RECONNECT_DELAY_MS.0, RECONNECT_DELAY_MS.1);
        tokio::time::sleep(Duration::from_millis(delay_ms)).await;
    });
    let short_calls = routes.connection_calls();
    // A rejection must be cheap. HTTP/2 compresses headers that are repeated.
    let mut rejection = None;
    let calls = poll_fn(|context| {
        let mut connection = connection.lock();
        // The previous poll has ended because there was no further call.
        shared.record_all_calls_accepted();
        if !is_stopping
            && (stopped.as_mut().poll(context).is_ready() || rebalanced.as_mut().poll(context).is_ready())
        {
            is_stopping = true;
            connection.graceful_shutdown();
        }
        while let Poll::Ready(accepted) = connection.poll_accept(context) {
            let Some(Ok((request, mut respond))) = accepted else { return Poll::Ready(()) };
            if is_health_watch(request.uri().path()) {
                balances.notify_one();
            }
            let timeout =
                || grpc_timeout(request.headers().get(TIMEOUT_HEADER).and_then(|value| value.to_str().ok()));
            let call = is_short_call(request.uri().path()).then(|| short_calls.begin(all.open(), timeout));
            if let Some(None) = call {
                shared.record_rejection();
                let _ = respond.send_response(rejection.get_or_insert_with(overloaded).clone(), true);
                discard(request.into_body(), &shared);
            } else {
                // This counts the memory of the call, before another connection is read.
                let response = routes.call(with_body(request, &shared));
                tokio::spawn(serve_call(response, respond, call.flatten()));
            }
        }
        Poll::Pending
    });
    let set_window = |bytes| connection.lock().set_initial_window_size(bytes).is_ok();
    tokio::select! {
        biased;
        () = calls => None,
        ended = adapt_windows(&shared, pings, set_window) => ended,
    }
}

fn overloaded() -> Response<()> {
    let delay_ms = random::between(OVERLOAD_RETRY_DELAY_MS, 2 * OVERLOAD_RETRY_DELAY_MS);
    status(failure::overloaded().with_retry_delay(Duration::from_millis(delay_ms))).into_http()
}

/// Drops the data of a rejected call. Data for a stream that was reset is an error to h2, and it closes a
/// connection with many errors.
fn discard(mut body: RecvStream, connection: &GrpcConnection) {
    let mut ended = Box::pin(async move { while let Some(Ok(_)) = body.data().await {} });
    if ended.as_mut().now_or_never().is_none()
        && let Ok(memory) = connection.memory.reserve(DISCARD_BYTES)
    {
        tokio::spawn(tokio::time::timeout(DISCARD_TIMEOUT, ended).map(|_| drop(memory)));
    }
}

/// Keeps the windows small while requests wait. Ends when the client no longer responds to pings.
async fn adapt_windows(
    shared: &GrpcConnection,
    mut pings: PingPong,
    set_window: impl Fn(u32) -> bool,
) -> Option<()> {
    let mut window = STREAM_WINDOW_BYTES;
    loop {
        let has_waited =
            tokio::time::timeout(KEEPALIVE_INTERVAL, shared.has_waiting_request.notified()).await.is_ok();
        let wanted = if has_waited { SMALL_WINDOW_BYTES } else { STREAM_WINDOW_BYTES };
        let is_changed = wanted != window && set_window(wanted);
        if is_changed {
            window = wanted;
        } else if has_waited {
            continue;
        }
        // The first ping may overtake the settings. After the second, the client has acknowledged them.
        for _ in 0..=u8::from(is_changed) {
            tokio::time::timeout(PING_TIMEOUT, pings.ping(Ping::opaque())).await.ok()?.ok()?;
        }
        if is_changed {
            shared.update_windows();
        }
    }
}

fn with_body(request: Request<RecvStream>, connection: &GrpcConnection) -> Request<Body> {
    let (mut parts, mut stream) = request.into_parts();
    parts.extensions.insert(connection.clone());
    parts.extensions.insert(CallFlow(stream.flow_control().clone()));
    Request::from_parts(parts, Body::new(RequestBody(stream)))
}

/// Runs a call and sends its response. Both end when the client cancels the call.
async fn serve_call(
    response: impl Future<Output = Result<Response<Body>, Infallible>>,
    mut respond: SendResponse<Bytes>,
    _counted: Option<Call>,
) -> Option<()> {
    let (parts, mut body) = tokio::select! {
        biased;
        Ok(response) = response => response.into_parts(),
        _ = poll_fn(|context| respond.poll_reset(context)) => return None,
    };
    let is_complete = body.is_end_stream();
    let mut stream =
        respond.send_response(Response::from_parts(parts, ()), is_complete).ok().filter(|_| !is_complete)?;
    loop {
        let frame = tokio::select! {
            biased;
            frame = body.frame() => frame,
            _ = poll_fn(|context| stream.poll_reset(context)) => return None,
        };
        match frame.map(|frame| frame.map(Frame::into_data)) {
            Some(Ok(Ok(data))) => {
                // The library would buffer any amount for a client that does not read.
                stream.reserve_capacity(1);
                while stream.capacity() == 0 {
                    poll_fn(|context| stream.poll_capacity(context)).await?.ok()?;
                }
                stream.send_data(data, false).ok()?;
            }
            Some(Ok(Err(other))) => return stream.send_trailers(other.into_trailers().ok()?).ok(),
            Some(Err(_)) => {
                stream.send_reset(Reason::INTERNAL_ERROR);
                return None;
            }
            None => return stream.send_data(Bytes::new(), true).ok(),
        }
    }
}

/// The data of a call. Its reader acknowledges it through [`CallFlow`].
struct RequestBody(RecvStream);

impl HttpBody for RequestBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        self.0.poll_data(context).map(|data| Some(data?.map(Frame::data).map_err(Status::from)))
    }
}
