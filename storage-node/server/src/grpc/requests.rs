//! The request messages of one call, with their memory.
//!
//! ```text
//!   HTTP/2 ─▶ Inbox ─────────────▶ Requests ─────────────────────────────▶ decoder
//!             counts data that     reserves the length of a message before
//!             is not read yet      it is read, and then its decoded size
//! ```

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use axum::body::HttpBody as _;
use bytes::{Bytes, BytesMut};
use futures::{Stream, StreamExt as _};
use parking_lot::Mutex;
use prost::Message;
use proto::failure;
use storage_node::seams::clock;
use tokio::time::Sleep;
use tonic::Status;
use tonic::body::Body;

use super::connection::GrpcConnection;
use super::decoded_size::MessageType;
use super::{PREFIX_BYTES, STREAM_WINDOW_BYTES, no_memory, status};
use crate::connection_memory::MemoryReservation;

/// Timeout for a message to be complete after its first bytes. 16 MiB take that long at 2 Mbit/s.
const MESSAGE_TIMEOUT: Duration = Duration::from_secs(60);
/// With this much unread data, further data is left to flow control.
const MAX_BACKLOG_BYTES: usize = 256 << 10;

/// The received data of a call.
pub struct Inbox {
    body: Body,
    backlog: BytesMut,
    error: Option<Status>,
    memory: MemoryReservation,
    reader: Waker,
}

/// The messages of a call, each with its prefix and its memory.
pub struct Requests {
    inbox: Arc<Mutex<Inbox>>,
    message_type: Option<MessageType>,
    max_bytes: usize,
    /// Data that follows `message`.
    unread: Bytes,
    message: Vec<u8>,
    memory: MemoryReservation,
    /// Set while the rest of a message is awaited.
    timeout: Option<Pin<Box<Sleep>>>,
}

impl Inbox {
    /// Reserves memory for the data that waits in the HTTP/2 library, or fails the call. The library does
    /// not say how much that is. So the data is taken from it, or else counts as a full window.
    pub fn count_unread(&mut self) {
        let reader = self.reader.clone();
        while self.backlog.len() < MAX_BACKLOG_BYTES
            && let Poll::Ready(Some(data)) = self.poll_body(&mut Context::from_waker(&reader))
        {
            self.backlog.extend_from_slice(&data);
        }
        let window = if self.backlog.len() < MAX_BACKLOG_BYTES { 0 } else { STREAM_WINDOW_BYTES as usize };
        if let Err(error) = self.memory.resize(self.memory.bytes().max(self.backlog.len() + window)) {
            (self.body, self.backlog, self.error) = (Body::empty(), BytesMut::new(), Some(no_memory(error)));
            reader.wake();
        }
    }

    fn poll_data(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<Bytes, Status>>> {
        if !self.backlog.is_empty() {
            return Poll::Ready(Some(Ok(std::mem::take(&mut self.backlog).freeze())));
        }
        let data = self.poll_body(context);
        if !matches!(data, Poll::Ready(Some(_))) {
            self.reader.clone_from(context.waker());
            // Releasing memory never fails.
            let _ = self.memory.resize(0);
        }
        data.map(|data| data.map(Ok).or_else(|| self.error.take().map(Err)))
    }

    fn poll_body(&mut self, context: &mut Context<'_>) -> Poll<Option<Bytes>> {
        match ready!(Pin::new(&mut self.body).poll_frame(context)) {
            Some(Ok(frame)) if frame.is_data() => return Poll::Ready(frame.into_data().ok()),
            Some(Err(error)) => self.error = Some(error),
            Some(Ok(_)) | None => {}
        }
        self.body = Body::empty();
        Poll::Ready(None)
    }
}

impl Requests {
    /// The messages in a body, of at most `max_bytes` each. Without a type, they have no repeated fields.
    pub fn new(
        body: Body,
        connection: &GrpcConnection,
        message_type: Option<MessageType>,
        max_bytes: usize,
    ) -> Self {
        let memory = || connection.memory.empty_reservation();
        let reader = Waker::noop().clone();
        let inbox = Arc::new(Mutex::new(Inbox {
            body,
            backlog: BytesMut::new(),
            error: None,
            memory: memory(),
            reader,
        }));
        connection.add_inbox(&inbox);
        Self {
            inbox,
            message_type,
            max_bytes,
            unread: Bytes::new(),
            message: Vec::new(),
            memory: memory(),
            timeout: None,
        }
    }

    /// The message of a call that has only one.
    pub async fn single<T: Message + Default>(mut self) -> Result<(T, MemoryReservation), Status> {
        let missing = || status(failure::invalid("the call has no request message"));
        let (message, memory) = self.next().await.ok_or_else(missing)??;
        // Without the end of the stream, the client would get a reset after the response.
        if self.next().await.transpose()?.is_some() {
            return Err(status(failure::invalid("the call has more than one request message")));
        }
        Ok((decode(message)?, memory))
    }

    /// Moves unread data into the message. Returns whether it is complete.
    fn fill(&mut self) -> Result<bool, Status> {
        self.fill_to(PREFIX_BYTES);
        let Some(&[flags, ref length @ ..]) = self.message.first_chunk::<PREFIX_BYTES>() else {
            return Ok(false);
        };
        let length = u32::from_be_bytes(*length) as usize;
        if flags != 0 {
            return Err(Status::unimplemented("compressed messages are not supported"));
        }
        if length > self.max_bytes {
            let message =
                format!("the request is too large: it has {length} bytes; the limit is {}", self.max_bytes);
            return Err(Status::out_of_range(message));
        }
        let total = PREFIX_BYTES + length;
        self.memory.resize(total).map_err(no_memory)?;
        self.message.reserve_exact(total - self.message.len());
        self.fill_to(total);
        Ok(self.message.len() == total)
    }

    fn fill_to(&mut self, length: usize) {
        let count = length.saturating_sub(self.message.len()).min(self.unread.len());
        self.message.extend_from_slice(&self.unread.split_to(count));
    }

    fn take_message(&mut self) -> Result<(Bytes, MemoryReservation), Status> {
        let empty = self.memory.connection().empty_reservation();
        let (message, mut memory) =
            (std::mem::take(&mut self.message), std::mem::replace(&mut self.memory, empty));
        let content = message.get(PREFIX_BYTES..).unwrap_or_default();
        let decoded =
            self.message_type.map_or(Ok(0), |known| known.decoded_bytes(content)).map_err(status)?;
        if let Err(error) = memory.grow(decoded) {
            let (limit, bytes) = (memory.connection().connections().max_bytes(), message.len() + decoded);
            return Err(match bytes > limit {
                true => status(failure::over_limit(
                    "memory of the decoded request in bytes",
                    limit as u64,
                    bytes as u64,
                )),
                false => no_memory(error),
            });
        }
        Ok((message.into(), memory))
    }
}

impl Stream for Requests {
    type Item = Result<(Bytes, MemoryReservation), Status>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        while !this.fill()? {
            let data = this.inbox.lock().poll_data(context)?;
            match data {
                Poll::Ready(Some(data)) => {
                    this.unread = data;
                    // The timeout can elapse here only while the node did not read the stream. That is not
                    // the client's fault, so the timeout starts again.
                    this.timeout.take_if(|timeout| timeout.is_elapsed());
                }
                // Between messages, a stream may end, or be idle for any time.
                _ if this.message.is_empty() => return data.map(|_| None),
                Poll::Ready(None) => {
                    return Poll::Ready(Some(Err(status(failure::invalid(
                        "the request message is incomplete",
                    )))));
                }
                Poll::Pending => {
                    let wait = || Box::pin(tokio::time::sleep_until(clock::now() + MESSAGE_TIMEOUT));
                    ready!(this.timeout.get_or_insert_with(wait).as_mut().poll(context));
                    let seconds = MESSAGE_TIMEOUT.as_secs();
                    let message =
                        format!("the request message was incomplete after {seconds} s; nothing was done");
                    return Poll::Ready(Some(Err(Status::deadline_exceeded(message))));
                }
            }
        }
        this.timeout = None;
        Poll::Ready(Some(this.take_message()))
    }
}

/// Decodes a message with its prefix.
pub fn decode<T: Message + Default>(mut message: impl bytes::Buf) -> Result<T, Status> {
    message.advance(PREFIX_BYTES);
    T::decode(message).map_err(|error| status(failure::invalid(error.to_string())))
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use futures::FutureExt as _;
    use tokio::sync::mpsc;
    use tokio_stream::wrappers::ReceiverStream;
    use tonic::Code;

    use super::*;

    /// A message with this length in its prefix, of which only `arrived` bytes follow.
    fn message(length: u32, arrived: usize) -> Bytes {
        [&[0], length.to_be_bytes().as_slice(), &vec![0; arrived]].concat().into()
    }

    fn connection() -> GrpcConnection {
        GrpcConnection::shared(1 << 20)
    }

    fn call(connection: &GrpcConnection, first: Bytes) -> (mpsc::Sender<Bytes>, Requests) {
        let (send, data) = mpsc::channel(1000);
        send.try_send(first).unwrap();
        let body = axum::body::Body::from_stream(ReceiverStream::new(data).map(Ok::<_, Infallible>));
        (send, Requests::new(Body::new(body), connection, None, 1 << 20))
    }

    #[tokio::test]
    async fn incomplete_messages_have_a_common_limit() {
        let connection = connection();
        let (_open, mut first) = call(&connection, message(900_000, 1));
        assert!(first.next().now_or_never().is_none());
        let (_open, mut second) = call(&connection, message(900_000, 1));
        assert_eq!(second.next().await.unwrap().unwrap_err().code(), Code::Unavailable);
        drop(first);
        assert_eq!(connection.memory.connections().reserved_bytes(), 0);
    }

    #[tokio::test]
    async fn data_that_nobody_reads_counts_too() {
        let connection = connection();
        let (send, mut requests) = call(&connection, message(200_000, 200_000));
        requests.inbox.lock().count_unread();
        assert!(connection.memory.connections().reserved_bytes() > 100_000);
        assert_eq!(requests.next().await.unwrap().unwrap().0, message(200_000, 200_000));
        send.try_send(message(300_000, 300_000)).unwrap();
        requests.inbox.lock().count_unread();
        assert_eq!(requests.next().await.unwrap().unwrap_err().code(), Code::Unavailable);
    }

    #[tokio::test(start_paused = true)]
    async fn an_incomplete_message_times_out_and_an_idle_stream_does_not() {
        let (send, mut requests) = call(&connection(), message(3, 3));
        assert!(requests.next().await.unwrap().is_ok());
        assert!(tokio::time::timeout(100 * MESSAGE_TIMEOUT, requests.next()).await.is_err());
        send.try_send(message(3, 2)).unwrap();
        let start = clock::now();
        assert_eq!(requests.next().await.unwrap().unwrap_err().code(), Code::DeadlineExceeded);
        assert!((MESSAGE_TIMEOUT..2 * MESSAGE_TIMEOUT).contains(&start.elapsed()));
    }

    #[tokio::test(start_paused = true)]
    async fn time_without_reading_the_stream_does_not_count_towards_the_timeout() {
        let (send, mut requests) = call(&connection(), message(3, 1));
        assert!(tokio::time::timeout(MESSAGE_TIMEOUT / 2, requests.next()).await.is_err());
        tokio::time::sleep(MESSAGE_TIMEOUT).await;
        send.try_send(Bytes::from_static(b"a")).unwrap();
        assert!(tokio::time::timeout(MESSAGE_TIMEOUT / 2, requests.next()).await.is_err());
        send.try_send(Bytes::from_static(b"a")).unwrap();
        assert!(requests.next().await.unwrap().is_ok());
    }

    #[tokio::test]
    async fn message_boundaries_are_found_in_any_fragmentation() {
        let messages = [message(0, 0), message(3, 3), message(300, 300)];
        let whole = messages.concat();
        for size in 1..=whole.len() {
            let (send, requests) = call(&connection(), Bytes::new());
            whole.chunks(size).for_each(|part| send.try_send(Bytes::copy_from_slice(part)).unwrap());
            drop(send);
            assert_eq!(requests.map(|next| next.unwrap().0).collect::<Vec<_>>().await, messages);
        }
    }
}
