//! A long-lived stream of operations to one node.
//!
//! ```text
//!   push ──▶ queue ──▶ Frames (tonic polls it when it can send) ──▶ the node
//!                         │ in order                                   │
//!                         ▼                                            ▼
//!                        InFlight ◀────────── results, in order ───────┘
//! ```
//!
//! An operation in the queue has certainly not been sent. An operation in `InFlight` may have
//! been applied. This distinction decides what happens when the stream fails.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::Stream;
use parking_lot::Mutex;
use proto::v1::{self, StreamRequest};
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot};
use tokio::task::AbortHandle;

use crate::channels::Connection;
use crate::core::kv_client;
use crate::retry::AttemptFailure;

/// The maximum number of operations in a frame.
const FRAME_OPERATIONS: usize = 512;
/// A frame ends with the operation that reaches this size.
const FRAME_BYTES: usize = 1024 * 1024;

/// The receiver of an operation's result. It holds the operation's permit, which is released when
/// the result arrives, even if the caller does not poll.
#[derive(Debug)]
pub(super) struct Reply {
    pub(super) to: oneshot::Sender<Result<v1::Result, AttemptFailure>>,
    /// None for a retry, which needs no further permit.
    pub(super) _permit: Option<OwnedSemaphorePermit>,
}

/// An operation in the queue.
#[derive(Debug)]
pub(super) struct QueuedOperation {
    pub(super) operation: v1::Operation,
    pub(super) size: usize,
    pub(super) reply: Reply,
}

/// The sending half of a stream. After it is dropped, the stream ends once all results have
/// arrived.
#[derive(Debug)]
pub(super) struct NodeStream {
    /// The length is limited by the pipeline's permits, apart from retries.
    queue: mpsc::UnboundedSender<QueuedOperation>,
    reader: AbortHandle,
}

/// The operations that were sent and have no result yet, in order. Closed when the stream has
/// failed: nothing may be sent after that.
#[derive(Debug, Default)]
struct InFlight {
    replies: VecDeque<Reply>,
    closed: bool,
}

/// The frames of a stream.
struct Frames {
    queue: mpsc::UnboundedReceiver<QueuedOperation>,
    in_flight: Arc<Mutex<InFlight>>,
}

/// Reads the results. When it ends, for whatever reason, it fails the operations without a result.
struct Reader {
    in_flight: Arc<Mutex<InFlight>>,
    why: AttemptFailure,
}

impl NodeStream {
    /// Opens a stream.
    pub(super) fn open(channel: Connection) -> Self {
        let (queue, queued) = mpsc::unbounded_channel();
        let in_flight = Arc::new(Mutex::new(InFlight::default()));
        let frames = Frames { queue: queued, in_flight: Arc::clone(&in_flight) };
        let why = AttemptFailure::NoResponse("the stream ended".to_owned());
        let reader = tokio::spawn(Reader { in_flight, why }.run(channel, frames)).abort_handle();
        Self { queue, reader }
    }

    /// Ends the stream immediately. The outcome of operations without a result is ambiguous.
    pub(super) fn close(&self) {
        self.reader.abort();
    }

    /// Queues an operation, or returns it if the stream has ended.
    pub(super) fn push(&self, queued: QueuedOperation) -> Result<(), QueuedOperation> {
        self.queue.send(queued).map_err(|error| error.0)
    }
}

impl Stream for Frames {
    type Item = StreamRequest;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<StreamRequest>> {
        let this = &mut *self;
        let mut in_flight = this.in_flight.lock();
        if in_flight.closed {
            return Poll::Ready(None);
        }
        let mut operations = Vec::new();
        let mut bytes = 0;
        while operations.len() < FRAME_OPERATIONS && bytes < FRAME_BYTES {
            match this.queue.poll_recv(context) {
                // The caller has given up, and the operation has not been sent yet.
                Poll::Ready(Some(queued)) if queued.reply.to.is_closed() => {}
                Poll::Ready(Some(queued)) => {
                    bytes += queued.size;
                    operations.push(queued.operation);
                    in_flight.replies.push_back(queued.reply);
                }
                Poll::Ready(None) if operations.is_empty() => return Poll::Ready(None),
                Poll::Pending if operations.is_empty() => return Poll::Pending,
                Poll::Ready(None) | Poll::Pending => break,
            }
        }
        Poll::Ready(Some(StreamRequest { operations }))
    }
}

impl Reader {
    async fn run(mut self, channel: Connection, frames: Frames) {
        if let Err(failure) = self.read(channel, frames).await {
            self.why = failure;
        }
    }

    async fn read(&mut self, channel: Connection, frames: Frames) -> Result<(), AttemptFailure> {
        let opened = kv_client(channel).stream(frames).await;
        let mut responses = opened.map_err(|status| AttemptFailure::of(&status))?.into_inner();
        while let Some(response) = responses.message().await.map_err(|status| AttemptFailure::of(&status))? {
            for result in response.results {
                let reply = self.in_flight.lock().replies.pop_front();
                match reply {
                    // The caller may have given up. The result is then dropped.
                    Some(reply) => drop(reply.to.send(Ok(result))),
                    None => {
                        return Err(AttemptFailure::NoResponse(
                            "the node returned more results than operations".to_owned(),
                        ));
                    }
                }
            }
        }
        Ok(())
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        let replies = {
            let mut in_flight = self.in_flight.lock();
            in_flight.closed = true;
            std::mem::take(&mut in_flight.replies)
        };
        // A node that rejects the stream may have applied some of its operations before.
        let failure = match &self.why {
            AttemptFailure::Rejected(failure) => AttemptFailure::NoResponse(failure.message.clone()),
            other => other.clone(),
        };
        for reply in replies {
            drop(reply.to.send(Err(failure.clone())));
        }
    }
}
