//! Limits for gRPC clients: the number of connections, and the memory and time for incomplete
//! request messages.
//!
//! ```text
//!   accept ─▶ AdmittedStream ─▶ HTTP/2 ─▶ ReceivingBody ─▶ decoder, once a message is complete
//!             limited number              accounts for incomplete messages, with a timeout
//! ```
//!
//! Complete messages do not count, and a message that arrives in one piece never does. So a client
//! that exhausts the memory limit blocks other large messages, while small ones are still served.

use std::future::ready;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::{Bytes, HttpBody};
use axum::http::Request;
use futures::{Stream, StreamExt as _};
use hyper::body::{Frame, SizeHint};
use proto::failure;
use storage_node::observability::Protocol;
use storage_node::seams::clock;
use storage_node::tls::{ServerStream, Tls};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::Sleep;
use tonic::Status;
use tonic::body::Body;
use tonic::transport::server::Connected;

use crate::connection_memory::{ConnectionMemory, MemoryReservation};
use crate::connections::{ClientConnection, Connections};

/// Timeout for a message to be complete after its first bytes. 16 MiB take that long at 2 Mbit/s.
const MESSAGE_TIMEOUT: Duration = Duration::from_secs(60);
/// The retry delay reported to clients when incomplete messages exceed the memory limit.
const RETRY_AFTER_MS: u64 = 100;
/// The length of a message's prefix: one byte of flags and four bytes of length.
const PREFIX_BYTES: u8 = 5;

/// A connection that counts towards the connection limit until it is dropped.
pub struct AdmittedStream {
    stream: ServerStream,
    held: ConnectionMemory,
    has_written: bool,
}

/// Applies the connection limit to accepted connections, and serves them with TLS if they use it. A
/// connection over the limit is closed, so that its client tries another node.
pub fn limit_connections(
    incoming: impl Stream<Item = io::Result<TcpStream>>,
    connections: Arc<Connections>,
    tls: Arc<Tls>,
) -> impl Stream<Item = io::Result<AdmittedStream>> {
    incoming.filter_map(move |accepted| {
        let admit = |stream: TcpStream| {
            let (stream, client) = ClientConnection::accept(Protocol::Grpc, stream, &tls);
            let held = ConnectionMemory::new(connections.admit(client)?);
            Some(AdmittedStream { stream, held, has_written: false })
        };
        ready(accepted.map(admit).transpose())
    })
}

impl AdmittedStream {
    /// Fails once another client has taken the place of this one. Writes check it too, because a client
    /// that reads no responses also stops the reads.
    fn check_replaced(&self, context: &mut Context<'_>) -> io::Result<()> {
        match self.held.client().poll_replaced(context) {
            Poll::Ready(()) => Err(io::ErrorKind::ConnectionAborted.into()),
            Poll::Pending => Ok(()),
        }
    }
}

impl Connected for AdmittedStream {
    type ConnectInfo = ConnectionMemory;

    fn connect_info(&self) -> ConnectionMemory {
        self.held.clone()
    }
}

impl AsyncRead for AdmittedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.check_replaced(context)?;
        Pin::new(&mut self.stream).poll_read(context, into)
    }
}

impl AsyncWrite for AdmittedStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.check_replaced(context)?;
        self.has_written = true;
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.check_replaced(context)?;
        Pin::new(&mut self.stream).poll_write_vectored(context, parts)
    }

    /// h2 asks before its first write. With vectored writes, it would then send each response of 256 bytes or
    /// more with its own system call and TLS record. Without them, it combines responses of up to 1 KiB. It
    /// asks again for each write, so a larger response still needs only one.
    fn is_write_vectored(&self) -> bool {
        self.has_written && self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

/// Applies the limits for incomplete messages to a request. Its connection must be an
/// [`AdmittedStream`]; other requests are unchanged.
pub fn limit_request(request: Request<Body>) -> Request<Body> {
    let Some(held) = request.extensions().get::<ConnectionMemory>() else { return request };
    let portion = held.empty_reservation();
    request.map(|body| {
        Body::new(ReceivingBody { body, portion, message: PartialMessage::default(), timeout: None })
    })
}

/// The body of a request: a sequence of messages.
struct ReceivingBody {
    body: Body,
    portion: MemoryReservation,
    message: PartialMessage,
    /// Set while the rest of a message is awaited.
    timeout: Option<Pin<Box<Sleep>>>,
}

impl HttpBody for ReceivingBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = &mut *self;
        let Poll::Ready(frame) = Pin::new(&mut this.body).poll_frame(context) else {
            // Between messages, a stream may be idle for any time.
            if this.message.arrived == 0 {
                return Poll::Pending;
            }
            let wait = || Box::pin(tokio::time::sleep_until(clock::now() + MESSAGE_TIMEOUT));
            ready!(this.timeout.get_or_insert_with(wait).as_mut().poll(context));
            let seconds = MESSAGE_TIMEOUT.as_secs();
            let message = format!("the request message was incomplete after {seconds} s; nothing was done");
            return Poll::Ready(Some(Err(Status::deadline_exceeded(message))));
        };
        if let Some(Ok(frame)) = &frame
            && let Some(data) = frame.data_ref()
        {
            this.message.count(data);
            // The timeout can elapse here only while the node did not read the stream. That is not
            // the client's fault, so the timeout starts again.
            let elapsed = this.timeout.as_ref().is_some_and(|timeout| timeout.is_elapsed());
            if this.message.arrived == 0 || elapsed {
                this.timeout = None;
            }
            if this.portion.resize(this.message.arrived).is_err() {
                let message = "this node is receiving too many large requests; nothing was done";
                return Poll::Ready(Some(Err(failure::retry_after(message, RETRY_AFTER_MS).into_status())));
            }
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// An incomplete message.
#[derive(Debug, Default)]
struct PartialMessage {
    /// The bytes that have arrived, including the prefix.
    arrived: usize,
    /// The bytes of the prefix that have arrived.
    prefix: u8,
    /// The missing bytes. Valid when the prefix is complete.
    missing: u32,
}

impl PartialMessage {
    /// Counts received bytes. They may contain the rest of this message, further messages, and the
    /// start of the next one.
    fn count(&mut self, mut data: &[u8]) {
        while let Some((&first, rest)) = data.split_first() {
            if self.prefix < PREFIX_BYTES {
                // The first byte, the flags, is shifted out.
                self.missing = self.missing << 8 | u32::from(first);
                self.prefix += 1;
                self.arrived += 1;
                data = rest;
            } else {
                let taken = data.len().min(self.missing as usize);
                self.missing -= taken as u32;
                self.arrived += taken;
                data = data.get(taken..).unwrap_or_default();
            }
            if self.prefix == PREFIX_BYTES && self.missing == 0 {
                *self = Self::default();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::net::SocketAddr;

    use futures::stream;
    use http_body_util::BodyExt as _;
    use tokio::io::AsyncReadExt as _;
    use tokio::net::TcpListener;
    use tokio::sync::mpsc;
    use tokio_stream::wrappers::ReceiverStream;
    use tonic::Code;
    use tonic::transport::server::TcpIncoming;
    use tonic::transport::{Channel, Endpoint};
    use tower::ServiceExt as _;

    use super::*;
    use crate::grpc;
    use crate::node_for_tests::tls_without_certificates;

    /// The timeout of a message would also free its memory, so a test must end earlier.
    const TEST_TIMEOUT: Duration = MESSAGE_TIMEOUT.saturating_sub(Duration::from_secs(5));

    /// A message with this length in its prefix, of which only `arrived` bytes follow.
    fn message(length: u32, arrived: usize) -> Bytes {
        [&[0], length.to_be_bytes().as_slice(), &vec![0; arrived]].concat().into()
    }

    /// A body that never ends after this data.
    fn unfinished(data: Bytes) -> Body {
        let data = stream::iter([Ok::<_, Infallible>(data)]).chain(stream::pending());
        Body::new(axum::body::Body::from_stream(data))
    }

    async fn serve(connections: &Arc<Connections>) -> (SocketAddr, Channel) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let incoming = limit_connections(
            TcpIncoming::from(listener),
            Arc::clone(connections),
            tls_without_certificates(),
        );
        let (_, health) = tonic_health::server::health_reporter();
        tokio::spawn(grpc::builder().add_service(health).serve_with_incoming(incoming));
        let channel = Endpoint::from_shared(format!("http://{address}")).unwrap().connect().await.unwrap();
        (address, channel)
    }

    /// Sends a request with this body. Returns the status code if it is rejected.
    async fn rejection(channel: &Channel, body: Body) -> Option<Code> {
        let request =
            Request::post("/grpc.health.v1.Health/Check").header("content-type", "application/grpc");
        let response = channel.clone().oneshot(request.body(body).unwrap());
        let response = tokio::time::timeout(TEST_TIMEOUT, response).await.unwrap().unwrap();
        Status::from_header_map(response.headers()).map(|status| status.code())
    }

    async fn wait_until(condition: impl Fn() -> bool) {
        let poll = async {
            while !condition() {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        tokio::time::timeout(TEST_TIMEOUT, poll).await.unwrap();
    }

    #[tokio::test]
    async fn incomplete_messages_have_a_common_limit_and_do_not_block_small_messages() {
        let connections = Connections::new(10, 100_000);
        let (_, channel) = serve(&connections).await;
        let large = || unfinished(message(90_000, 60_000));
        let first = tokio::spawn({
            let (channel, large) = (channel.clone(), large());
            async move { rejection(&channel, large).await }
        });
        wait_until(|| connections.reserved_bytes() >= 60_000).await;
        assert_eq!(rejection(&channel, large()).await, Some(Code::Unavailable));
        assert_eq!(rejection(&channel, Body::new(axum::body::Body::from(message(0, 0)))).await, None);
        first.abort();
        wait_until(|| connections.reserved_bytes() == 0).await;
    }

    #[tokio::test]
    async fn a_connection_over_the_limit_is_closed() {
        let connections = Connections::new(1, 100_000);
        let (address, channel) = serve(&connections).await;
        let mut another = TcpStream::connect(address).await.unwrap();
        let read = tokio::time::timeout(TEST_TIMEOUT, another.read(&mut [0])).await.unwrap();
        assert!(!matches!(read, Ok(1..)), "the connection is served");
        assert_eq!((connections.open(), connections.rejected()), (1, 1));
        drop(channel);
        wait_until(|| connections.open() == 0).await;
    }

    fn received(body: Body) -> Body {
        let slot = Connections::new(1, 1000).admit(ClientConnection::local(Protocol::Grpc)).unwrap();
        let request = Request::builder().extension(ConnectionMemory::new(slot));
        limit_request(request.body(body).unwrap()).into_body()
    }

    #[tokio::test(start_paused = true)]
    async fn an_incomplete_message_times_out_and_an_idle_stream_does_not() {
        let mut idle = received(unfinished(message(3, 3)));
        assert!(idle.frame().await.unwrap().is_ok());
        assert!(tokio::time::timeout(100 * MESSAGE_TIMEOUT, idle.frame()).await.is_err());

        let mut incomplete = received(unfinished(message(3, 2)));
        assert!(incomplete.frame().await.unwrap().is_ok());
        let start = clock::now();
        let frame = tokio::time::timeout(2 * MESSAGE_TIMEOUT, incomplete.frame()).await.unwrap();
        assert_eq!(frame.unwrap().unwrap_err().code(), Code::DeadlineExceeded);
        assert!(start.elapsed() >= MESSAGE_TIMEOUT);
    }

    #[tokio::test(start_paused = true)]
    async fn time_without_reading_the_stream_does_not_count_towards_the_timeout() {
        let (send, data) = mpsc::channel(1);
        let data = ReceiverStream::new(data).map(Ok::<Bytes, Infallible>);
        let mut body = received(Body::new(axum::body::Body::from_stream(data)));
        send.send(message(3, 1)).await.unwrap();
        assert!(body.frame().await.unwrap().is_ok());
        assert!(tokio::time::timeout(MESSAGE_TIMEOUT / 2, body.frame()).await.is_err());
        tokio::time::sleep(MESSAGE_TIMEOUT).await;
        send.send(Bytes::from_static(b"a")).await.unwrap();
        assert!(body.frame().await.unwrap().is_ok());
        assert!(tokio::time::timeout(MESSAGE_TIMEOUT / 2, body.frame()).await.is_err());
        send.send(Bytes::from_static(b"a")).await.unwrap();
        assert!(body.frame().await.unwrap().is_ok());
    }

    #[test]
    fn message_boundaries_are_found_in_any_fragmentation() {
        let whole = [message(0, 0), message(3, 3), message(300, 300)].concat();
        let starts = [0, 5, 13, 318];
        assert_eq!(whole.len(), 318);
        for size in 1..=whole.len() {
            let (mut message, mut received) = (PartialMessage::default(), 0);
            for data in whole.chunks(size) {
                message.count(data);
                received += data.len();
                let start = starts.into_iter().filter(|start| *start <= received).max().unwrap();
                assert_eq!(message.arrived, received - start, "{received} bytes in fragments of {size}");
            }
        }
    }
}
