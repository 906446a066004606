//! The request messages of one call, with their memory.
//!
//! ```text
//!   HTTP/2 ─▶ Inbox ─────────────▶ Requests ─────────────────────────────▶ decoder
//!             counts data that     reserves the length of a message before
//!             is not read yet      it is read, and then its decoded size
//! ```
//!
//! A large message of the service `KV` first waits for the share of its table. A compressed message passes
//! `Requests` twice: as it arrives, and decompressed.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use axum::body::HttpBody as _;
use bytes::{Bytes, BytesMut};
use futures::future::RemoteHandle;
use futures::{FutureExt as _, Stream, StreamExt as _};
use parking_lot::Mutex;
use prost::Message;
use prost::encoding::{WireType, decode_key, decode_varint};
use proto::failure;
use proto::v1::{Failure, Limit, Reason};
use runtime::admission::RequestTurn;
use runtime::admission::fair_share::MIN_SHARED_BYTES;
use runtime::seams::clock;
use tokio::sync::Notify;
use tokio::time::Sleep;
use tonic::Status;
use tonic::body::Body;

use super::connection::GrpcConnection;
use super::decoded_size::MessageType;
use super::gzip::{DECODER_BYTES, Decompression};
use super::{PREFIX_BYTES, STREAM_WINDOW_BYTES, no_memory, status};
use crate::Operations;
use crate::connection_memory::MemoryReservation;

/// Timeout for a message to be complete after its first bytes. 16 MiB take that long at 2 Mbit/s.
const MESSAGE_TIMEOUT: Duration = Duration::from_secs(60);
/// With this much unread data, further data is left to flow control.
const MAX_BACKLOG_BYTES: usize = 256 << 10;

/// The start of a message, which has the name of its table.
const HEAD_BYTES: usize = PREFIX_BYTES + 256;

/// Lets the client of a call send more. Without it, the body does that for all data that is taken from it.
#[derive(Clone)]
pub(crate) struct CallFlow(pub h2::FlowControl);

/// The turn of a large message.
enum TurnState {
    Unknown,
    /// A task waits, because a stream is not polled while its client reads no responses.
    Waiting(RemoteHandle<Option<RequestTurn>>),
    Granted,
}

/// The received data of a call.
pub(crate) struct Inbox {
    body: Body,
    flow: Option<CallFlow>,
    /// The size of the data that the reader has taken last.
    unacknowledged: usize,
    backlog: BytesMut,
    error: Option<Status>,
    memory: MemoryReservation,
    reader: Waker,
}

/// The messages of a call, each with its prefix and its memory.
pub(crate) struct Requests {
    inbox: Arc<Mutex<Inbox>>,
    message_type: Option<MessageType>,
    max_bytes: usize,
    /// Data that follows `message`.
    unread: Bytes,
    message: Vec<u8>,
    memory: MemoryReservation,
    /// Set while the rest of a message is awaited.
    timeout: Option<Pin<Box<Sleep>>>,
    /// The operations of the caller, and the number of messages around the one whose first field is the table.
    turns: Option<(Operations, usize)>,
    turn: TurnState,
    has_waiting_request: Arc<Notify>,
    /// While it is set, the data comes from it.
    decompression: Option<Box<Decompression>>,
}

impl Inbox {
    /// Reserves memory for the data that waits in the HTTP/2 library, or fails the call. The library does
    /// not say how much that is. So the data is taken from it, or else counts as a full window.
    pub(crate) fn count_unread(&mut self) {
        let reader = self.reader.clone();
        // With a flow of our own, the window limits the backlog.
        let max_bytes = if self.flow.is_some() { usize::MAX } else { MAX_BACKLOG_BYTES };
        while self.backlog.len() < max_bytes
            && let Poll::Ready(Some(data)) = self.poll_body(&mut Context::from_waker(&reader))
        {
            self.backlog.extend_from_slice(&data);
        }
        let rest =
            if self.backlog.len() < max_bytes { self.unacknowledged } else { STREAM_WINDOW_BYTES as usize };
        if let Err(error) = self.memory.resize(self.memory.bytes().max(self.backlog.len() + rest)) {
            self.body = Body::empty();
            self.backlog = BytesMut::new();
            self.error = Some(no_memory(error));
            self.flow = None;
            reader.wake();
        }
    }

    /// Lets the client send this many more bytes.
    pub(crate) fn acknowledge(&mut self, bytes: usize) {
        if let Some(CallFlow(flow)) = &mut self.flow {
            // This fails only for more than was received.
            let _ = flow.release_capacity(bytes);
        }
    }

    fn poll_data(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<Bytes, Status>>> {
        if let read @ 1.. = std::mem::take(&mut self.unacknowledged) {
            self.acknowledge(read);
        }
        let data = match self.backlog.is_empty() {
            true => self.poll_body(context),
            false => Poll::Ready(Some(std::mem::take(&mut self.backlog).freeze())),
        };
        if let Poll::Ready(Some(data)) = &data {
            self.unacknowledged = data.len();
        } else {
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
    pub(crate) fn new(
        (body, flow): (Body, Option<CallFlow>),
        connection: &GrpcConnection,
        message_type: Option<MessageType>,
        max_bytes: usize,
    ) -> Self {
        let memory = || connection.memory.empty_reservation();
        let reader = Waker::noop().clone();
        let inbox = Arc::new(Mutex::new(Inbox {
            body,
            flow,
            unacknowledged: 0,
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
            turns: None,
            turn: TurnState::Unknown,
            has_waiting_request: Arc::clone(&connection.has_waiting_request),
            decompression: None,
        }
    }

    /// Lets large messages wait for the share of their table. It is their first field, or that of a message at
    /// this depth.
    pub(crate) fn with_turns(self, operations: Operations, depth: usize) -> Self {
        Self { turns: Some((operations, depth)), ..self }
    }

    /// The message of a call that has only one.
    pub(crate) async fn single<T: Message + Default>(mut self) -> Result<(T, MemoryReservation), Status> {
        let missing = || status(failure::invalid("the call has no request message"));
        let (message, memory) = self.next().await.ok_or_else(missing)??;
        // Without the end of the stream, the client would get a reset after the response.
        if self.next().await.transpose()?.is_some() {
            return Err(status(failure::invalid("the call has more than one request message")));
        }
        Ok((decode(message)?, memory))
    }

    /// Moves unread data into the message. Returns whether it is complete.
    fn poll_fill(&mut self, context: &mut Context<'_>) -> Poll<Result<bool, Status>> {
        self.fill_to(PREFIX_BYTES);
        let Some(&[flags, ref length @ ..]) = self.message.first_chunk::<PREFIX_BYTES>() else {
            return Poll::Ready(Ok(false));
        };
        let length = u32::from_be_bytes(*length) as usize;
        if length > self.max_bytes {
            let failure = failure::over_limit(Limit::RequestBytes, self.max_bytes as u64, length as u64);
            return Poll::Ready(Err(status(failure)));
        }
        let total = PREFIX_BYTES + length;
        if length >= MIN_SHARED_BYTES && self.turns.is_some() && flags == 0 {
            self.fill_to(HEAD_BYTES);
            if self.message.len() < HEAD_BYTES {
                return Poll::Ready(Ok(false));
            }
            ready!(self.poll_turn(context, total));
        }
        self.memory.resize(total).map_err(no_memory)?;
        self.message.reserve_exact(total - self.message.len());
        self.fill_to(total);
        Poll::Ready(Ok(self.message.len() == total))
    }

    /// Waits until the table of the current message may have this many more bytes.
    fn poll_turn(&mut self, context: &mut Context<'_>, bytes: usize) -> Poll<()> {
        if let (TurnState::Unknown, Some((operations, depth))) = (&self.turn, &self.turns) {
            let table =
                first_text(self.message.get(PREFIX_BYTES..).unwrap_or_default(), *depth).unwrap_or_default();
            // Without the right, the message takes no turn. Only the router knows all its tables, and rejects it.
            let waiting = operations.await_turn(&String::from_utf8_lossy(table), bytes);
            let mut waiting = waiting.unwrap_or_else(|_| std::future::ready(None).boxed());
            self.turn = if let Some(turn) = (&mut waiting).now_or_never() {
                self.memory.turn = turn;
                TurnState::Granted
            } else {
                self.has_waiting_request.notify_one();
                let (task, turn) = waiting.remote_handle();
                tokio::spawn(task);
                TurnState::Waiting(turn)
            };
        }
        if let TurnState::Waiting(task) = &mut self.turn {
            self.memory.turn = ready!(task.poll_unpin(context));
            self.turn = TurnState::Granted;
        }
        Poll::Ready(())
    }

    fn fill_to(&mut self, length: usize) {
        let count = length.saturating_sub(self.message.len()).min(self.unread.len());
        self.message.extend_from_slice(&self.unread.split_to(count));
    }

    /// Takes the complete message. None: it is compressed, and will be read again.
    fn take_message(&mut self) -> Result<Option<(Bytes, MemoryReservation)>, Status> {
        self.timeout = None;
        self.turn = TurnState::Unknown;
        let empty = self.memory.connection().empty_reservation();
        let message = std::mem::take(&mut self.message);
        let mut memory = std::mem::replace(&mut self.memory, empty);
        if let Some(decompression) = self.decompression.take() {
            self.unread = decompression.finish().map_err(status)?;
        } else if message.first() != Some(&0) {
            memory.grow(DECODER_BYTES).map_err(no_memory)?;
            let rest = std::mem::take(&mut self.unread);
            let (decompression, prefix) =
                Decompression::begin(message.into(), rest, memory).map_err(status)?;
            self.decompression = Some(decompression);
            self.unread = prefix;
            return Ok(None);
        }
        let content = message.get(PREFIX_BYTES..).unwrap_or_default();
        let decoded =
            self.message_type.map_or(Ok(0), |known| known.decoded_bytes(content)).map_err(status)?;
        if let Err(error) = memory.grow(decoded) {
            let limit = memory.connection().connections().max_bytes();
            let bytes = message.len() + decoded;
            return Err(match bytes > limit {
                true => status(failure::over_limit(Limit::DecodedRequestBytes, limit as u64, bytes as u64)),
                false => no_memory(error),
            });
        }
        Ok(Some((message.into(), memory)))
    }
}

impl Stream for Requests {
    type Item = Result<(Bytes, MemoryReservation), Status>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        let mut has_decompressed = false;
        loop {
            if ready!(this.poll_fill(context))? {
                let Some(message) = this.take_message()? else { continue };
                return Poll::Ready(Some(Ok(message)));
            }
            if let Some(decompression) = &mut this.decompression {
                if std::mem::replace(&mut has_decompressed, true) {
                    context.waker().wake_by_ref();
                    return Poll::Pending;
                }
                this.unread = decompression.step().map_err(status)?;
                continue;
            }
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
                    return Poll::Ready(Some(Err(status(Failure::new(Reason::DeadlineExceeded, message)))));
                }
            }
        }
    }
}

/// The text in field 1, if a message begins with it. `depth` is the number of messages around that message.
fn first_text(mut message: &[u8], depth: usize) -> Option<&[u8]> {
    let mut last = None;
    for _ in 0..=depth {
        last = Some((decode_key(&mut message).ok()?, decode_varint(&mut message).ok()?));
    }
    let Some(((1, WireType::LengthDelimited), length)) = last else { return None };
    message.get(..usize::try_from(length).ok()?)
}

/// Decodes a message with its prefix.
pub(crate) fn decode<T: Message + Default>(mut message: impl bytes::Buf) -> Result<T, Status> {
    message.advance(PREFIX_BYTES);
    T::decode(message).map_err(|error| status(failure::invalid(error.to_string())))
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::io::Write as _;

    use flate2::Compression;
    use flate2::write::GzEncoder;
    use proto::v1::{PutRequest, StreamRequest};
    use tokio::sync::mpsc;
    use tokio_stream::wrappers::ReceiverStream;
    use tonic::Code;

    use super::*;

    /// A message with this length in its prefix, of which only `arrived` bytes follow.
    fn message(length: u32, arrived: usize) -> Bytes {
        [&[0], length.to_be_bytes().as_slice(), &vec![0; arrived]].concat().into()
    }

    fn connection() -> GrpcConnection {
        GrpcConnection::shared(runtime::memory::Pool::new(1_400_000))
    }

    fn call(connection: &GrpcConnection, first: Bytes) -> (mpsc::Sender<Bytes>, Requests) {
        let (send, data) = mpsc::channel(1000);
        send.try_send(first).unwrap();
        let body = axum::body::Body::from_stream(ReceiverStream::new(data).map(Ok::<_, Infallible>));
        (send, Requests::new((Body::new(body), None), connection, None, 1 << 20))
    }

    #[test]
    fn the_table_is_found_at_the_start_of_a_request() {
        let put = |table: &str| PutRequest { table: table.into(), key: "k".into(), ..PutRequest::default() };
        assert_eq!(first_text(&put("orders").encode_to_vec(), 0), Some(&b"orders"[..]));
        assert_eq!(first_text(&put("").encode_to_vec(), 0), None);
        let stream = StreamRequest { operations: vec![put("orders").into()] };
        assert_eq!(first_text(&stream.encode_to_vec(), 2), Some(&b"orders"[..]));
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

    /// A message with this many zeros. `edit` changes its compressed bytes.
    fn compressed(length: usize, edit: fn(&mut Vec<u8>)) -> Bytes {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(&vec![0; length]).unwrap();
        let mut data = encoder.finish().unwrap();
        edit(&mut data);
        [&[1][..], &(data.len() as u32).to_be_bytes(), &data].concat().into()
    }

    #[tokio::test]
    async fn compressed_and_plain_messages_can_be_mixed() {
        let connection = connection();
        let whole = [compressed(300_000, |_| {}), message(3, 3), compressed(0, |_| {})].concat();
        let (_, requests) = call(&connection, whole.into());
        let messages: Vec<_> = requests.map(|next| next.unwrap().0).collect().await;
        assert_eq!(messages, [message(300_000, 300_000), message(3, 3), message(0, 0)]);
        assert_eq!(connection.memory.connections().reserved_bytes(), 0);
    }

    #[tokio::test]
    async fn decompression_lets_other_calls_run_also_while_it_gives_no_data() {
        const HEADER_BYTES: usize = 10;
        let with_empty_blocks = compressed(1, |data| {
            data.splice(HEADER_BYTES..HEADER_BYTES, [0, 0, 0, 0xff, 0xff].repeat(100_000));
        });
        let (_, mut requests) = call(&connection(), with_empty_blocks);
        assert!((0..20).all(|_| requests.next().now_or_never().is_none()));
        assert_eq!(requests.next().await.unwrap().unwrap().0, message(1, 1));
    }

    #[tokio::test]
    async fn a_compressed_message_has_the_limit_of_its_content() {
        let failure_of = async |first| {
            let (_, mut requests) = call(&connection(), first);
            Failure::from_status(&requests.next().await.unwrap().unwrap_err()).reason()
        };
        assert_eq!(failure_of(compressed(2 << 20, |_| {})).await, Reason::OverLimit);
        let edits: [fn(&mut Vec<u8>); 4] = [
            // The trailer claims less, or more.
            |data| *data.iter_mut().nth_back(1).unwrap() = 0,
            |data| *data.iter_mut().nth_back(1).unwrap() = 5,
            |data| *data.iter_mut().nth_back(4).unwrap() ^= 1,
            |data| data.truncate(3),
        ];
        for edit in edits {
            assert_eq!(failure_of(compressed(300_000, edit)).await, Reason::InvalidRequest);
        }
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
