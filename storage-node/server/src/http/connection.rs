//! One HTTP connection, with timeouts for slow clients and memory accounting.
//!
//! ```text
//!     bytes ─▶ WriteTimeoutStream ─▶ hyper (header timeout) ─▶ router ─▶ AccountedBody
//!              closes the connection if                        reserves memory until
//!              the client does not read                        the response is sent
//! ```

use std::convert::Infallible;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::Router;
use axum::body::{Body, Bytes, HttpBody};
use axum::extract::Request;
use axum::http::{HeaderValue, header};
use hyper::body::{Frame, Incoming, SizeHint};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use parking_lot::Mutex;
use runtime::admission::RequestTurn;
use runtime::seams::clock;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Sleep;
use tokio_util::sync::CancellationToken;
use tower::ServiceExt as _;

use super::Shutdown;
use crate::connection_memory::{ConnectionMemory, MemoryReservation};
use crate::connections::{ClientConnection, ConnectionPermit, Duplex, MemoryLimitReached};

/// The timeout for the headers of a request, and for the next request on an idle connection.
const HEADER_TIMEOUT: Duration = Duration::from_secs(30);
/// The maximum size of the request line and the headers together. A percent-encoded key of 4 KiB
/// fits, together with the resume token of a watch on 1,024 partitions. These bytes are not part of
/// the memory accounting, and hyper's own limit is 400 KiB.
const MAX_HEADER_BYTES: usize = 32 << 10;
/// The maximum size of the read buffer, which a connection keeps after a large body.
const MAX_BUFFER_BYTES: usize = MAX_HEADER_BYTES + (8 << 10);
/// The timeout for a client that does not read its response.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);

/// The header timeout for the one request of a connection over the limit.
const OVER_LIMIT_HEADER_TIMEOUT: Duration = Duration::from_millis(500);
/// The timeout for that request and its response together.
const OVER_LIMIT_REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// The memory of one request, until it has a response.
#[derive(Debug, Clone)]
pub(crate) struct MemoryAccount {
    reservation: Arc<Mutex<MemoryReservation>>,
}

impl MemoryAccount {
    /// Adds to the memory of the request.
    pub(crate) fn grow(&self, bytes: usize) -> Result<(), MemoryLimitReached> {
        self.reservation.lock().grow(bytes)
    }

    /// Keeps the turn of a large request until it has a response.
    pub(crate) fn hold(&self, turn: Option<RequestTurn>) {
        self.reservation.lock().turn = turn;
    }

    /// Takes all memory out of the account.
    pub(crate) fn take(&self) -> MemoryReservation {
        let mut reservation = self.reservation.lock();
        let empty = reservation.connection().empty_reservation();
        std::mem::replace(&mut reservation, empty)
    }
}

/// Serves a connection until the client closes it. In a shutdown, the connection ends after the next
/// response.
pub(crate) async fn serve(
    stream: Box<dyn Duplex>,
    permit: ConnectionPermit,
    router: Router,
    Shutdown { leaving, stop }: Shutdown,
) {
    let client = Arc::clone(&permit.client);
    let disconnection = permit.connections().disconnection();
    let memory = ConnectionMemory::new(permit);
    let service = service_fn(move |mut request: Request<Incoming>| {
        let reservation = Arc::new(Mutex::new(memory.empty_reservation()));
        request.extensions_mut().insert(MemoryAccount { reservation });
        client.record_user_agent(request.headers());
        request.extensions_mut().insert(Arc::clone(&client));
        let router = router.clone();
        let is_last = leaving.is_cancelled();
        async move {
            let mut response = respond(router, request.map(Body::new)).await;
            if is_last {
                response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
            }
            Ok::<_, Infallible>(response)
        }
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEADER_TIMEOUT)
        .max_buf_size(MAX_BUFFER_BYTES)
        .max_header_size(MAX_HEADER_BYTES)
        .serve_connection(TokioIo::new(WriteTimeoutStream::new(stream)), service);
    let mut connection = std::pin::pin!(connection);
    let ended = tokio::select! {
        ended = connection.as_mut() => ended,
        _ = stop.run_until_cancelled(disconnection) => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    if let Err(error) = ended {
        tracing::debug!(%error, "an HTTP connection ended with an error");
    }
}

/// Serves a single request with short timeouts, then closes the connection.
pub(crate) async fn serve_one_request(
    stream: Box<dyn Duplex>,
    client: Arc<ClientConnection>,
    router: Router,
    stop: CancellationToken,
) {
    let service = service_fn(move |mut request: Request<Incoming>| {
        request.extensions_mut().insert(Arc::clone(&client));
        let router = router.clone();
        async move { Ok::<_, Infallible>(respond(router, request.map(Body::new)).await) }
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(OVER_LIMIT_HEADER_TIMEOUT)
        .max_header_size(MAX_HEADER_BYTES)
        .keep_alive(false)
        .serve_connection(TokioIo::new(WriteTimeoutStream::new(stream)), service);
    let _ = stop.run_until_cancelled(tokio::time::timeout(OVER_LIMIT_REQUEST_TIMEOUT, connection)).await;
}

async fn respond(router: Router, request: Request) -> axum::response::Response {
    match router.oneshot(request).await {
        Ok(response) => response,
        Err(never) => match never {},
    }
}

/// A response body whose memory stays reserved until it is sent or dropped.
pub(crate) struct AccountedBody {
    body: Body,
    /// For the next part of the body.
    memory: MemoryReservation,
}

impl AccountedBody {
    /// Turns the memory of a request into that of its response. Fails if the memory limit is reached. A
    /// stream reserves each part when it is ready, and ends with an error at the limit.
    pub(crate) fn reserve(body: Body, account: &MemoryAccount) -> Result<Self, MemoryLimitReached> {
        let mut memory = account.take();
        memory.resize(usize::try_from(body.size_hint().lower()).unwrap_or(usize::MAX))?;
        Ok(Self { body, memory })
    }
}

impl HttpBody for AccountedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let Some(frame) = ready!(Pin::new(&mut self.body).poll_frame(context)?) else {
            return Poll::Ready(None);
        };
        let empty = self.memory.connection().empty_reservation();
        let mut memory = std::mem::replace(&mut self.memory, empty);
        memory.resize(frame.data_ref().map_or(0, Bytes::len)).map_err(axum::Error::new)?;
        Poll::Ready(Some(Ok(frame.map_data(|data| memory.attach_to(data)))))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// A stream whose writes time out when the client does not read.
struct WriteTimeoutStream {
    stream: Box<dyn Duplex>,
    /// Set while a write is blocked.
    timeout: Option<Pin<Box<Sleep>>>,
}

impl WriteTimeoutStream {
    fn new(stream: Box<dyn Duplex>) -> Self {
        Self { stream, timeout: None }
    }

    fn poll_with_timeout<T>(
        &mut self,
        context: &mut Context<'_>,
        written: Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if written.is_ready() {
            self.timeout = None;
            return written;
        }
        let timeout = || Box::pin(tokio::time::sleep_until(clock::now() + WRITE_TIMEOUT));
        ready!(self.timeout.get_or_insert_with(timeout).as_mut().poll(context));
        Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, "the client does not read its response")))
    }
}

impl AsyncRead for WriteTimeoutStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for WriteTimeoutStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(context, bytes);
        self.poll_with_timeout(context, written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write_vectored(context, bytes);
        self.poll_with_timeout(context, written)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = Pin::new(&mut self.stream).poll_flush(context);
        self.poll_with_timeout(context, flushed)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let shut = Pin::new(&mut self.stream).poll_shutdown(context);
        self.poll_with_timeout(context, shut)
    }
}
