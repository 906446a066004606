//! The send queue of a connection, and the stream of frames that empties it.
//!
//! The connection polls the stream whenever it can send, and gets all messages that were queued
//! since the last poll. So a busy connection sends few full frames, an idle connection sends each
//! message at once, and no timer is involved.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use futures::Stream;
use internal::{Frame, Hello, Message};
use parking_lot::Mutex;
use prost::Message as _;
use runtime::memory::Reservation;
use state_machine::sizes::{MAX_FRAME_BYTES, MAX_MESSAGE_BYTES};

use super::counters::Counters;

/// The maximum number of messages in a frame.
const MAX_FRAME_MESSAGES: usize = 1024;
/// A frame with one message is longer than that by a tag and a length.
const FRAME_OVERHEAD_BYTES: usize = 8;

/// The maximum size of a send queue. Further messages are rejected at once.
#[derive(Debug, Clone, Copy)]
pub struct QueueLimits {
    /// The size of the encoded messages.
    pub bytes: usize,
    /// The number of messages.
    pub messages: usize,
}

/// Why a message was not queued.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum PushError {
    /// The queue is full.
    #[error("the send queue is full")]
    Full,
    /// The receiver would close the connection, which all users share.
    #[error("the message is too large")]
    TooLarge,
    /// The stream has ended.
    #[error("the stream has ended")]
    Closed,
}

/// The sending side of the queue. Clones share it.
#[derive(Clone)]
pub struct SendQueue {
    shared: Arc<Shared>,
}

/// The frames for the connection. Dropping this closes the queue.
pub struct Frames {
    shared: Arc<Shared>,
}

struct Shared {
    limits: QueueLimits,
    counters: Arc<Counters>,
    state: Mutex<State>,
}

struct State {
    hello: Option<Hello>,
    /// Messages are sent only once this is set. The hello is sent before that, in its own frame.
    open: bool,
    closed: bool,
    queue: VecDeque<QueuedMessage>,
    bytes: usize,
    waker: Option<Waker>,
}

struct QueuedMessage {
    message: Message,
    bytes: usize,
    _memory: Option<Reservation>,
}

impl SendQueue {
    /// Creates a queue whose messages wait until [`SendQueue::open`]. The hello, if there is one,
    /// does not wait. So if the peer rejects the stream, no message was delivered.
    pub fn new(limits: QueueLimits, hello: Option<Hello>, counters: Arc<Counters>) -> (Self, Frames) {
        let state =
            State { hello, open: false, closed: false, queue: VecDeque::new(), bytes: 0, waker: None };
        let shared = Arc::new(Shared { limits, counters, state: Mutex::new(state) });
        (Self { shared: Arc::clone(&shared) }, Frames { shared })
    }

    /// Starts to send messages.
    pub fn open(&self) {
        let mut state = self.shared.state.lock();
        state.open = true;
        state.wake();
    }

    /// Queues a message, unless the queue is full. An empty queue accepts any message, because one
    /// that is larger than the limit could otherwise never be sent.
    pub fn push(&self, message: Message) -> Result<(), PushError> {
        let bytes = message.encoded_len();
        let QueueLimits { bytes: most_bytes, messages: most_messages } = self.shared.limits;
        let mut state = self.shared.state.lock();
        let full = state.bytes.saturating_add(bytes) > most_bytes || state.queue.len() >= most_messages;
        if full && !state.queue.is_empty() {
            return Err(PushError::Full);
        }
        state.push(QueuedMessage { message, bytes, _memory: None })
    }

    /// Queues a response. The number of accepted requests limits the small ones, and a large one has its `memory`.
    pub(crate) fn push_response(
        &self,
        message: Message,
        memory: Option<Reservation>,
    ) -> Result<(), PushError> {
        let bytes = message.encoded_len();
        self.shared.state.lock().push(QueuedMessage { message, bytes, _memory: memory })
    }

    /// Whether the queue exceeds its limits.
    pub(crate) fn is_full(&self) -> bool {
        let state = self.shared.state.lock();
        state.bytes > self.shared.limits.bytes || state.queue.len() > self.shared.limits.messages
    }

    /// Ends the stream at once and returns the messages that were not sent.
    pub(crate) fn close(&self) -> Vec<Message> {
        self.shared.state.lock().close()
    }
}

impl State {
    fn push(&mut self, queued: QueuedMessage) -> Result<(), PushError> {
        if self.closed {
            return Err(PushError::Closed);
        }
        if queued.bytes + FRAME_OVERHEAD_BYTES > MAX_MESSAGE_BYTES {
            return Err(PushError::TooLarge);
        }
        self.bytes += queued.bytes;
        self.queue.push_back(queued);
        if self.open {
            self.wake();
        }
        Ok(())
    }

    fn wake(&mut self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }

    fn close(&mut self) -> Vec<Message> {
        self.closed = true;
        self.bytes = 0;
        self.wake();
        self.queue.drain(..).map(|queued| queued.message).collect()
    }

    /// The next frame and its size, if there is something to send.
    fn take_frame(&mut self) -> Option<(Frame, usize)> {
        if let Some(hello) = self.hello.take() {
            return Some((Frame { messages: Vec::new(), hello: Some(hello) }, 0));
        }
        if !self.open || self.queue.is_empty() {
            return None;
        }
        let mut messages = Vec::with_capacity(self.queue.len().min(MAX_FRAME_MESSAGES));
        let mut taken = 0;
        while let Some(QueuedMessage { bytes, .. }) = self.queue.front() {
            let fits = messages.len() < MAX_FRAME_MESSAGES && taken + bytes <= MAX_FRAME_BYTES;
            if !fits && !messages.is_empty() {
                break;
            }
            if let Some(QueuedMessage { bytes, message, .. }) = self.queue.pop_front() {
                taken += bytes;
                messages.push(message);
            }
        }
        self.bytes = self.bytes.saturating_sub(taken);
        Some((Frame { messages, hello: None }, taken))
    }
}

impl Stream for Frames {
    type Item = Frame;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Frame>> {
        let mut state = self.shared.state.lock();
        if state.closed {
            return Poll::Ready(None);
        }
        let Some((frame, bytes)) = state.take_frame() else {
            state.waker = Some(context.waker().clone());
            return Poll::Pending;
        };
        drop(state);
        self.shared.counters.frame_sent(frame.messages.len(), bytes);
        Poll::Ready(Some(frame))
    }
}

impl Drop for Frames {
    fn drop(&mut self) {
        // Messages that were not sent stay in the queue. The owner gets them from `close`, and so
        // knows what was never delivered.
        self.shared.state.lock().closed = true;
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use futures::{FutureExt, StreamExt};
    use internal::AppendRequest;
    use internal::message::Body;

    use super::*;

    fn message(id: u64, bytes: usize) -> Message {
        let append = AppendRequest { entries: vec![Bytes::from(vec![0; bytes])], ..Default::default() };
        Message { id, body: Some(Body::Append(append)), ..Default::default() }
    }

    fn new_queue(bounds: QueueLimits) -> (SendQueue, Frames, Arc<Counters>) {
        let counters = Arc::new(Counters::default());
        let (queue, frames) = SendQueue::new(bounds, None, Arc::clone(&counters));
        (queue, frames, counters)
    }

    const ROOMY: QueueLimits = QueueLimits { bytes: 64 << 20, messages: 10_000 };

    #[tokio::test]
    async fn queued_messages_are_sent_in_one_frame() {
        let (queue, mut frames, counters) = new_queue(ROOMY);
        queue.open();
        for id in 0..100 {
            queue.push(message(id, 10)).unwrap();
        }
        let frame = frames.next().await.unwrap();
        let ids: Vec<_> = frame.messages.iter().map(|message| message.id).collect();
        assert_eq!(ids, (0..100).collect::<Vec<_>>());
        assert!(frames.next().now_or_never().is_none());
        assert_eq!((counters.read().frames_sent, counters.read().messages_sent), (1, 100));
    }

    #[tokio::test]
    async fn frames_are_limited_but_a_larger_message_is_still_sent() {
        let (queue, mut frames, _) = new_queue(ROOMY);
        queue.open();
        queue.push(message(0, MAX_FRAME_BYTES + 1)).unwrap();
        queue.push(message(1, MAX_FRAME_BYTES / 2)).unwrap();
        queue.push(message(2, MAX_FRAME_BYTES / 2)).unwrap();
        for expected in 0..3 {
            let frame = frames.next().await.unwrap();
            assert_eq!(frame.messages.iter().map(|message| message.id).collect::<Vec<_>>(), [expected]);
        }
    }

    #[tokio::test]
    async fn a_message_that_the_receiver_would_reject_is_not_sent() {
        let (queue, mut frames, _) = new_queue(ROOMY);
        queue.open();
        assert_eq!(queue.push(message(0, MAX_MESSAGE_BYTES)), Err(PushError::TooLarge));
        queue.push(message(1, 10)).unwrap();
        assert_eq!(frames.next().await.unwrap().messages[0].id, 1);
    }

    #[tokio::test]
    async fn only_the_hello_is_sent_before_the_queue_is_open() {
        let (queue, mut frames) = SendQueue::new(ROOMY, Some(Hello::default()), Arc::default());
        queue.push(message(7, 1)).unwrap();
        assert!(frames.next().await.unwrap().hello.is_some());
        assert!(frames.next().now_or_never().is_none());
        queue.open();
        assert_eq!(frames.next().await.unwrap().messages.len(), 1);
    }

    #[tokio::test]
    async fn a_full_queue_rejects_messages_at_once() {
        let (queue, mut frames, _) = new_queue(QueueLimits { bytes: 1000, messages: 3 });
        queue.open();
        queue.push(message(0, 5000)).unwrap();
        assert_eq!(queue.push(message(1, 10)), Err(PushError::Full));
        frames.next().await.unwrap();
        for id in 0..3 {
            queue.push(message(id, 1)).unwrap();
        }
        assert_eq!(queue.push(message(3, 1)), Err(PushError::Full));
    }

    #[tokio::test]
    async fn messages_that_were_not_sent_are_returned() {
        let (queue, frames, _) = new_queue(ROOMY);
        queue.push(message(3, 1)).unwrap();
        drop(frames);
        assert_eq!(queue.push(message(4, 1)), Err(PushError::Closed));
        assert_eq!(queue.close().len(), 1);
    }
}
