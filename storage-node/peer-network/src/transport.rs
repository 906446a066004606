//! The framed transport between two nodes: a connection that carries only frames.
//!
//! ```text
//! greeting │ length u32 │ frame │ length u32 │ frame │ …      both ways
//! ```
//!
//! One task on each side sends and receives. HTTP/2 would pass each message through four tasks,
//! which costs more than the processing of small entries.
//!
//! An empty frame is a keepalive.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures::future::{BoxFuture, MaybeDone};
use futures::{FutureExt as _, Stream, StreamExt};
use internal::message::Body;
use internal::{Frame, Message, Rejected};
use placement::NodeId;
use prost::Message as _;
use runtime::memory::{Holder, Pool, Purpose, Reservation, UserId};
use runtime::seams::clock;
use runtime::seams::network::ByteStream;
use state_machine::sizes::{MAX_FRAME_BYTES, MAX_MESSAGE_BYTES};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Interval, MissedTickBehavior};

use super::rpc::{KEEPALIVE_INTERVAL, KEEPALIVE_TIMEOUT};
use super::send_queue::Frames;

/// The version of the peer protocol. Nodes reject peers with another one, so it must stay the same
/// during a rolling upgrade.
pub const PROTOCOL_VERSION: u8 = 1;
/// The first bytes in both directions: a magic number, and the version. HTTP/2 starts with other
/// bytes.
pub(crate) const GREETING: [u8; 8] = [b't', b'r', b'i', b'l', b'i', b't', b'h', PROTOCOL_VERSION];
const LENGTH_BYTES: usize = 4;
/// The maximum length of a frame until the sender is identified. The first one is a hello or a rejection.
const MAX_FIRST_FRAME_BYTES: usize = 4 << 10;
/// The initial size of the read buffer. Entries of a group with few writes keep this much in
/// memory.
const READ_BYTES: usize = 8 << 10;
/// The minimum free space in the buffer for a read.
const MIN_READ_BYTES: usize = 1 << 10;
/// A larger buffer is freed once it is empty.
const MAX_IDLE_BUFFER_BYTES: usize = 64 << 10;

/// Why a transport has ended.
#[derive(Debug, thiserror::Error)]
pub enum TransportError {
    /// The peer has closed the connection.
    #[error("the connection was closed")]
    Closed,
    /// The connection has failed.
    #[error(transparent)]
    Io(#[from] std::io::Error),
    /// The peer has sent another greeting.
    #[error(
        "the peer does not support version {PROTOCOL_VERSION} of the peer protocol: run the same release on all nodes"
    )]
    OtherProtocol,
    /// The peer is gone without closing the connection.
    #[error("no data received for {KEEPALIVE_TIMEOUT:?}")]
    TimedOut,
    /// The peer has sent invalid data.
    #[error("invalid frame: {0}")]
    InvalidFrame(String),
}

/// A connection that carries frames. It is a stream of the received frames. Polling it also sends
/// the queued frames.
pub struct FramedTransport {
    wire: Box<dyn ByteStream>,
    outgoing: Option<Frames>,
    unsent: BytesMut,
    received: BytesMut,
    /// Absent until the sender is identified.
    pool: Option<(Arc<Pool>, Holder)>,
    /// The memory of a large frame, until it is complete.
    frame_memory: Option<MaybeDone<BoxFuture<'static, Reservation>>>,
    /// The keepalive interval. Each tick checks whether data was sent and received since the last
    /// one.
    keepalive: Interval,
    has_sent: bool,
    has_received: bool,
    silence: Duration,
}

impl FramedTransport {
    /// Exchanges the greetings on a new connection to a node.
    pub(crate) async fn greet(mut wire: Box<dyn ByteStream>) -> Result<Self, TransportError> {
        wire.write_all(&GREETING).await?;
        wire.flush().await?;
        let mut reply = [0; GREETING.len()];
        wire.read_exact(&mut reply).await.map_err(|_| TransportError::Closed)?;
        if reply == GREETING { Ok(Self::new(wire)) } else { Err(TransportError::OtherProtocol) }
    }

    /// Wraps a connection after both sides have sent the greeting.
    pub(crate) fn new(wire: Box<dyn ByteStream>) -> Self {
        let mut keepalive = tokio::time::interval_at(clock::now() + KEEPALIVE_INTERVAL, KEEPALIVE_INTERVAL);
        keepalive.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self {
            wire,
            outgoing: None,
            unsent: BytesMut::new(),
            received: BytesMut::new(),
            pool: None,
            frame_memory: None,
            keepalive,
            has_sent: false,
            has_received: true,
            silence: Duration::ZERO,
        }
    }

    /// Sends the frames of this stream from now on.
    pub(crate) fn send_all(&mut self, frames: Frames) {
        self.outgoing = Some(frames);
    }

    /// Accepts frames of any size from an identified node. A large one is read once the pool has room for it.
    pub(crate) fn accept_large_frames(&mut self, pool: &Arc<Pool>, from: NodeId) {
        self.pool = Some((Arc::clone(pool), UserId::named(&from.to_bytes()).holder(Purpose::Peers)));
    }

    /// Rejects the stream and closes the connection.
    pub async fn reject(mut self, why: &str) {
        let rejected = Body::Rejected(Rejected { why: why.to_owned() });
        let rejection = Message { body: Some(rejected), ..Message::default() };
        encode_frame(&Frame { messages: vec![rejection], hello: None }, &mut self.unsent);
        // The peer may be gone already.
        let _ = self.wire.write_all(&self.unsent).await;
        let _ = self.wire.shutdown().await;
    }

    /// Sends the queued frames until the queue is empty or the connection is full.
    fn poll_send(&mut self, context: &mut Context<'_>) -> Result<(), TransportError> {
        loop {
            if self.unsent.is_empty() {
                // The capacity would not include the bytes that were sent.
                if self.unsent.try_reclaim(MAX_IDLE_BUFFER_BYTES + 1) {
                    self.unsent = BytesMut::new();
                }
                match self.outgoing.as_mut().map(|frames| frames.poll_next_unpin(context)) {
                    Some(Poll::Ready(Some(frame))) => encode_frame(&frame, &mut self.unsent),
                    Some(Poll::Ready(None)) => return Err(TransportError::Closed),
                    Some(Poll::Pending) | None => {
                        // With TLS, written data may still be in a buffer.
                        if let Poll::Ready(flushed) = Pin::new(&mut *self.wire).poll_flush(context) {
                            flushed?;
                        }
                        return Ok(());
                    }
                }
            }
            match Pin::new(&mut *self.wire).poll_write(context, &self.unsent) {
                Poll::Ready(Ok(0)) => return Err(TransportError::Closed),
                Poll::Ready(written) => self.unsent.advance(written?),
                Poll::Pending => return Ok(()),
            }
            self.has_sent = true;
        }
    }

    /// The next received frame.
    fn poll_receive(&mut self, context: &mut Context<'_>) -> Poll<Result<Frame, TransportError>> {
        loop {
            if let Some(frame) = ready!(self.poll_buffered(context))? {
                return Poll::Ready(Ok(frame));
            }
            let reading = std::pin::pin!(self.wire.read_buf(&mut self.received));
            if ready!(reading.poll(context))? == 0 {
                return Poll::Ready(Err(TransportError::Closed));
            }
            self.has_received = true;
        }
    }

    /// Takes a complete frame from the buffer. Otherwise reserves space for the rest of it.
    fn poll_buffered(&mut self, context: &mut Context<'_>) -> Poll<Result<Option<Frame>, TransportError>> {
        while let Some(length) = self.received.first_chunk::<LENGTH_BYTES>() {
            let length = u32::from_be_bytes(*length) as usize;
            let limit = if self.pool.is_some() { MAX_MESSAGE_BYTES } else { MAX_FIRST_FRAME_BYTES };
            if length > limit {
                return Poll::Ready(Err(TransportError::InvalidFrame(format!(
                    "its length is {length} bytes, the maximum is {limit}"
                ))));
            }
            if self.received.len() < LENGTH_BYTES + length {
                ready!(self.poll_memory(context, length));
                self.received.reserve(LENGTH_BYTES + length - self.received.len());
                return Poll::Ready(Ok(None));
            }
            self.received.advance(LENGTH_BYTES);
            if length > 0 {
                let frame = decode_frame(self.received.split_to(length));
                if self.frame_memory.take().is_some() {
                    // Later frames must not keep the buffer of this one.
                    self.received = BytesMut::from(&self.received[..]);
                }
                return Poll::Ready(
                    frame.map(Some).map_err(|error| TransportError::InvalidFrame(error.to_string())),
                );
            }
        }
        if self.received.spare_capacity_mut().len() < MIN_READ_BYTES {
            self.received.reserve(READ_BYTES);
        }
        Poll::Ready(Ok(None))
    }

    fn poll_memory(&mut self, context: &mut Context<'_>, length: usize) -> Poll<()> {
        let Some((pool, holder)) = self.pool.as_ref().filter(|_| length > MAX_IDLE_BUFFER_BYTES) else {
            return Poll::Ready(());
        };
        let memory = self.frame_memory.get_or_insert_with(|| {
            let pool = Arc::clone(pool);
            let holder = *holder;
            // A frame that fits must not wait behind a larger one, whose turn may depend on a failed node.
            match pool.try_reserve(holder, length) {
                Ok(memory) => MaybeDone::Done(memory),
                Err(_) => MaybeDone::Future(async move { pool.reserve(holder, length).await }.boxed()),
            }
        });
        let polled = memory.poll_unpin(context);
        // The peer is not silent while this node does not read.
        self.has_received |= polled.is_pending();
        polled
    }

    /// Sends a keepalive if nothing else was sent, and checks that the peer does the same.
    fn poll_keepalive(&mut self, context: &mut Context<'_>) -> Result<(), TransportError> {
        while self.keepalive.poll_tick(context).is_ready() {
            if !std::mem::take(&mut self.has_sent) && self.unsent.is_empty() {
                self.unsent.put_u32(0);
                self.poll_send(context)?;
            }
            self.silence = match std::mem::take(&mut self.has_received) {
                true => Duration::ZERO,
                false => self.silence + KEEPALIVE_INTERVAL,
            };
            if self.silence > KEEPALIVE_TIMEOUT {
                return Err(TransportError::TimedOut);
            }
        }
        Ok(())
    }
}

impl Stream for FramedTransport {
    type Item = Result<Frame, TransportError>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let transport = &mut *self;
        if let Err(broken) = transport.poll_send(context).and_then(|()| transport.poll_keepalive(context)) {
            return Poll::Ready(Some(Err(broken)));
        }
        transport.poll_receive(context).map(Some)
    }
}

/// The error for a peer with another version of the protocol.
pub fn other_protocol_error() -> String {
    format!(
        "this node supports only version {PROTOCOL_VERSION} of the peer protocol, and the caller another one: run the \
         same release on all nodes"
    )
}

fn decode_frame(bytes: BytesMut) -> Result<Frame, prost::DecodeError> {
    // A larger frame has only one message.
    if !(MAX_IDLE_BUFFER_BYTES..MAX_FRAME_BYTES + MAX_IDLE_BUFFER_BYTES).contains(&bytes.len()) {
        return Frame::decode(bytes.freeze());
    }
    Frame::decode(LargeFrame { length: bytes.len(), rest: bytes.freeze() })
}

/// Shares its buffer only with a field that takes most of it. A small cached entry would otherwise keep the whole
/// frame in memory.
struct LargeFrame {
    length: usize,
    rest: Bytes,
}

impl Buf for LargeFrame {
    fn remaining(&self) -> usize {
        self.rest.len()
    }

    fn chunk(&self) -> &[u8] {
        &self.rest
    }

    fn advance(&mut self, count: usize) {
        self.rest.advance(count);
    }

    fn copy_to_bytes(&mut self, length: usize) -> Bytes {
        let field = self.rest.split_to(length);
        if length > self.length / 4 * 3 { field } else { Bytes::copy_from_slice(&field) }
    }
}

fn encode_frame(frame: &Frame, into: &mut BytesMut) {
    let length = frame.encoded_len();
    into.reserve(LENGTH_BYTES + length);
    into.put_u32(u32::try_from(length).unwrap_or(u32::MAX));
    // Encoding fails only without enough space, and the space is reserved.
    let _ = frame.encode(into);
}

#[cfg(test)]
mod tests {
    use internal::{AppendRequest, Hello};
    use tokio::io::{DuplexStream, duplex};

    use super::*;
    use crate::send_queue::{QueueLimits, SendQueue};

    const ROOMY: QueueLimits = QueueLimits { bytes: 64 << 20, messages: 10_000 };

    fn links(room: usize) -> (FramedTransport, FramedTransport) {
        let (one, other) = duplex(room);
        (FramedTransport::new(Box::new(one)), FramedTransport::new(Box::new(other)))
    }

    fn with_raw_peer() -> (DuplexStream, FramedTransport) {
        let (one, other) = duplex(1 << 20);
        (one, FramedTransport::new(Box::new(other)))
    }

    fn message(id: u64, bytes: usize) -> Message {
        let append = AppendRequest { entries: vec![Bytes::from(vec![7; bytes])], ..Default::default() };
        Message { id, body: Some(Body::Append(append)), ..Default::default() }
    }

    /// Reads from one transport while the other one sends.
    async fn next(from: &mut FramedTransport, sender: &mut FramedTransport) -> Frame {
        tokio::select! {
            frame = from.next() => frame.unwrap().unwrap(),
            other = sender.next() => panic!("{other:?} was received, but nothing was sent"),
        }
    }

    #[tokio::test]
    async fn frames_arrive_complete_and_in_order_through_a_small_buffer() {
        let (mut one, mut other) = links(1000);
        let (send_queue, frames) = SendQueue::new(ROOMY, Some(Hello::default()), Arc::default());
        one.send_all(frames);
        assert!(next(&mut other, &mut one).await.hello.is_some());
        send_queue.open();
        other.accept_large_frames(&Pool::new(1 << 20), NodeId::default());
        for (id, bytes) in [(1, 10), (2, 3 << 20), (3, 0)] {
            send_queue.push(message(id, bytes)).unwrap();
            assert_eq!(next(&mut other, &mut one).await.messages, [message(id, bytes)]);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_transport_ends_if_the_other_side_is_silent() {
        let (mut one, mut other) = links(1000);
        let quiet = futures::future::select(one.next(), other.next());
        assert!(
            tokio::time::timeout(Duration::from_secs(60), quiet).await.is_err(),
            "a side closed an idle connection"
        );
        let began = clock::now();
        assert!(
            matches!(one.next().await, Some(Err(TransportError::TimedOut))),
            "the other side is not polled"
        );
        assert!(began.elapsed() <= KEEPALIVE_TIMEOUT + 2 * KEEPALIVE_INTERVAL);
        drop(other);
        assert!(matches!(one.next().await, Some(Err(_))));
    }

    #[tokio::test(start_paused = true)]
    async fn a_large_frame_waits_for_memory_without_a_timeout() {
        let (mut one, mut other) = links(1000);
        let (send_queue, frames) = SendQueue::new(ROOMY, None, Arc::default());
        one.send_all(frames);
        send_queue.open();
        let pool = Pool::new(1 << 20);
        other.accept_large_frames(&pool, NodeId::default());
        let all = pool.try_reserve(UserId::SYSTEM.holder(Purpose::Peers), usize::MAX).unwrap();
        send_queue.push(message(1, 1 << 19)).unwrap();
        assert!(tokio::time::timeout(10 * KEEPALIVE_TIMEOUT, next(&mut other, &mut one)).await.is_err());
        drop(all);
        assert_eq!(next(&mut other, &mut one).await.messages, [message(1, 1 << 19)]);
        assert_eq!(pool.used(), 0);
    }

    #[test]
    fn only_a_large_entry_shares_the_memory_of_a_large_frame() {
        let frame = Frame { messages: vec![message(1, 10), message(2, 1 << 20)], hello: None };
        let bytes = BytesMut::from(&frame.encode_to_vec()[..]);
        let buffer = bytes.as_ptr_range();
        let decoded = decode_frame(bytes).unwrap();
        let is_shared = |message: &Message| match &message.body {
            Some(Body::Append(append)) => buffer.contains(&append.entries[0].as_ptr()),
            _ => false,
        };
        assert_eq!(decoded, frame);
        assert_eq!(decoded.messages.iter().map(is_shared).collect::<Vec<_>>(), [false, true]);
    }

    #[tokio::test]
    async fn a_first_frame_that_is_too_long_is_rejected() {
        for (length, is_rejected) in [(MAX_FIRST_FRAME_BYTES, false), (MAX_FIRST_FRAME_BYTES + 1, true)] {
            let (mut peer, mut transport) = with_raw_peer();
            peer.write_all(&u32::try_from(length).unwrap().to_be_bytes()).await.unwrap();
            let rejected =
                matches!(transport.next().now_or_never(), Some(Some(Err(TransportError::InvalidFrame(_)))));
            assert_eq!(rejected, is_rejected, "{length} bytes");
        }
    }

    #[tokio::test]
    async fn an_invalid_frame_ends_the_transport() {
        for bytes in [&[0xff; 8][..], &[0, 0, 0, 4, 0xff, 0xff, 0xff, 0xff]] {
            let (mut peer, mut transport) = with_raw_peer();
            peer.write_all(bytes).await.unwrap();
            assert!(
                matches!(transport.next().await, Some(Err(TransportError::InvalidFrame(_)))),
                "{bytes:?}"
            );
        }
        let (mut peer, mut transport) = with_raw_peer();
        peer.write_all(&[0, 0, 0, 4, 1]).await.unwrap();
        assert!(transport.next().now_or_never().is_none(), "the rest may still arrive");
        drop(peer);
        assert!(matches!(transport.next().await, Some(Err(TransportError::Closed))));
    }
}
