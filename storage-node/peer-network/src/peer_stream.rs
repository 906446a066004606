//! One stream of frames to a peer, and the requests that wait for a response on it.

use std::collections::{HashMap, HashSet};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::task::{Context, Poll};

use internal::message::Body;
use internal::{AppendResponse, Frame, Message};
use parking_lot::Mutex;
use prost::Message as _;
use runtime::admission::Load;
use runtime::memory::{Purpose, Reservation, UserId, reserve_result};
use runtime::observability::waits::WaitCause;
use tokio::sync::{mpsc, oneshot};

use super::large_appends::LargeAppends;
use super::send_queue::{PushError, SendQueue};

/// Why a request has no response.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum CallError {
    /// The request was not delivered.
    #[error("not sent: {0}")]
    NotSent(String),
    /// The request may have been delivered and processed.
    #[error("sent, but no response was received: {0}")]
    Unknown(String),
    /// The peer rejected the request: it does not have the replica, or the replica has failed.
    #[error("rejected: {0}")]
    Rejected(String),
}

/// The response to one append of a pipeline.
pub(crate) struct PipelineResponse {
    /// The sequence number of the append.
    pub sequence: u64,
    pub response: AppendResponse,
}

/// One stream of frames to a peer.
pub(crate) struct PeerStream {
    send_queue: SendQueue,
    /// The size of all entries, of all pipelines, that are sent and not acknowledged.
    pub in_flight: AtomicUsize,
    pub(super) large_appends: LargeAppends,
    waiting: Mutex<PendingCalls>,
    /// The results of forwarded operations count in its pool `requests`, until their callers take them.
    pub(super) load: Arc<Load>,
}

/// The outcome of a request, and the memory of a large response.
type Outcome = Result<(Body, Option<Reservation>), CallError>;

struct PendingCall {
    sender: oneshot::Sender<Outcome>,
    user: UserId,
}

#[derive(Default)]
struct PendingCalls {
    end_reason: Option<String>,
    calls: HashMap<u64, PendingCall>,
    pipelines: HashMap<u64, mpsc::Sender<PipelineResponse>>,
}

impl PeerStream {
    pub(crate) fn new(send_queue: SendQueue, load: &Arc<Load>) -> Self {
        Self {
            send_queue,
            in_flight: AtomicUsize::new(0),
            large_appends: LargeAppends::default(),
            waiting: Mutex::default(),
            load: Arc::clone(load),
        }
    }

    pub(crate) fn send_queue(&self) -> &SendQueue {
        &self.send_queue
    }

    pub(crate) fn send(&self, message: Message) -> Result<(), PushError> {
        let rejections = |error: &PushError| u64::from(*error == PushError::Full);
        let counters = &self.load.waits[WaitCause::SendQueue];
        self.send_queue.push(message).inspect_err(|error| counters.count_rejections(rejections(error)))
    }

    /// Why the stream has ended. None while it is open.
    pub(crate) fn end_reason(&self) -> Option<String> {
        self.waiting.lock().end_reason.clone()
    }

    /// Sends a request. The returned future is the response; dropping it discards the response.
    pub(crate) fn call(self: &Arc<Self>, message: Message) -> Result<Call, CallError> {
        let id = message.id;
        let user = match &message.body {
            Some(Body::Forward(request)) => UserId(request.user),
            _ => UserId::SYSTEM,
        };
        let (sender, receiver) = oneshot::channel();
        {
            let mut waiting = self.waiting.lock();
            if let Some(why) = &waiting.end_reason {
                return Err(CallError::NotSent(why.clone()));
            }
            waiting.calls.insert(id, PendingCall { sender, user });
        }
        let call = Call { session: Arc::clone(self), id, receiver };
        self.send(message).map_err(|why| CallError::NotSent(why.to_string()))?;
        Ok(call)
    }

    /// Registers a pipeline. At most `max_responses` responses are buffered, which is also the
    /// maximum number of appends in flight.
    pub(crate) fn open_pipeline(
        &self,
        id: u64,
        max_responses: usize,
    ) -> Result<mpsc::Receiver<PipelineResponse>, CallError> {
        let (sender, receiver) = mpsc::channel(max_responses);
        let mut waiting = self.waiting.lock();
        if let Some(why) = &waiting.end_reason {
            return Err(CallError::NotSent(why.clone()));
        }
        waiting.pipelines.insert(id, sender);
        Ok(receiver)
    }

    /// Removes a pipeline.
    pub(crate) fn close_pipeline(&self, id: u64) {
        self.waiting.lock().pipelines.remove(&id);
    }

    /// Passes the responses in a frame to the callers that wait for them. Other responses are
    /// dropped.
    pub(crate) fn receive(&self, frame: Frame) {
        let mut waiting = self.waiting.lock();
        for message in frame.messages {
            match message.body {
                Some(Body::AppendResponse(answer)) if answer.pipeline != 0 => {
                    waiting.pipeline_response(PipelineResponse { sequence: message.id, response: answer });
                }
                Some(body) => {
                    if let Some(PendingCall { sender, user }) = waiting.calls.remove(&message.id) {
                        // The caller may have just given up.
                        let _ = sender.send(self.outcome_of(body, user));
                    }
                }
                None => {
                    tracing::debug!(id = message.id, "unknown kind of response from a peer");
                }
            }
        }
    }

    fn outcome_of(&self, body: Body, user: UserId) -> Outcome {
        let bytes = match body {
            Body::Rejected(refused) => return Err(CallError::Rejected(refused.why)),
            Body::ForwardResponse(ref response) => response.encoded_len(),
            _ => 0,
        };
        match reserve_result(&self.load.pools.requests, user.holder(Purpose::Peers), bytes) {
            Ok(memory) => Ok((body, memory)),
            Err(_) => Err(CallError::Unknown("the node had no memory for the response".to_owned())),
        }
    }

    /// Ends the stream. Each waiting caller gets an error that says whether its request was sent.
    pub(crate) fn fail_all(&self, why: &str) {
        let unsent = self.send_queue.close();
        let (calls, pipelines) = {
            let mut waiting = self.waiting.lock();
            if waiting.end_reason.is_none() {
                waiting.end_reason = Some(why.to_owned());
            }
            (std::mem::take(&mut waiting.calls), std::mem::take(&mut waiting.pipelines))
        };
        // The end of its channel stops a pipeline.
        drop(pipelines);
        let unsent: HashSet<u64> = unsent.iter().map(|message| message.id).collect();
        for (id, PendingCall { sender, .. }) in calls {
            let error = if unsent.contains(&id) {
                CallError::NotSent(why.to_owned())
            } else {
                CallError::Unknown(why.to_owned())
            };
            let _ = sender.send(Err(error));
        }
    }
}

impl PendingCalls {
    fn pipeline_response(&mut self, answer: PipelineResponse) {
        let id = answer.response.pipeline;
        let Some(sender) = self.pipelines.get(&id) else { return };
        if sender.try_send(answer).is_err() {
            // More responses than requests, or the pipeline does not read them: it ends.
            self.pipelines.remove(&id);
        }
    }
}

/// A request that waits for its response.
pub(crate) struct Call {
    session: Arc<PeerStream>,
    id: u64,
    receiver: oneshot::Receiver<Outcome>,
}

impl Future for Call {
    type Output = Result<Body, CallError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.receiver).poll(context).map(|outcome| match outcome {
            Ok(outcome) => outcome.map(|(body, _memory)| body),
            Err(_) => Err(CallError::Unknown("the stream was dropped".to_owned())),
        })
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        self.session.waiting.lock().calls.remove(&self.id);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use internal::{ForwardRequest, ForwardResponse};
    use runtime::config::MemoryBudget;
    use runtime::observability::metrics::Metrics;
    use units::ByteSize;

    use super::*;
    use crate::send_queue::QueueLimits;

    fn message(id: u64, body: Body) -> Message {
        Message { id, body: Some(body), ..Message::default() }
    }

    #[test]
    fn responses_count_for_their_user_until_their_callers_take_them() {
        let limits = QueueLimits { bytes: 1 << 20, messages: 100 };
        let (send_queue, _frames) = SendQueue::new(limits, None, Arc::default());
        let budget = MemoryBudget { requests: ByteSize::mib(5), ..MemoryBudget::DEFAULT };
        let load = Load::new(&budget, &Metrics::new());
        let pool = &load.pools.requests;
        let stream = Arc::new(PeerStream::new(send_queue, &load));
        let user = UserId::named(b"eve");
        let request = Body::Forward(ForwardRequest { user: user.0, ..ForwardRequest::default() });
        let calls: Vec<_> = (1..=5).map(|id| stream.call(message(id, request.clone())).unwrap()).collect();

        let response = ForwardResponse { result: vec![0; 1 << 20].into(), ..ForwardResponse::default() };
        let messages = (1..=5).map(|id| message(id, Body::ForwardResponse(response.clone()))).collect();
        stream.receive(Frame { messages, hello: None });
        assert_eq!(pool.used_by(user), 3 * response.encoded_len());

        let outcomes: Vec<_> = calls.into_iter().map(|call| call.now_or_never().unwrap().map(drop)).collect();
        assert!(
            matches!(
                outcomes[..],
                [Ok(()), Ok(()), Ok(()), Err(CallError::Unknown(_)), Err(CallError::Unknown(_))]
            ),
            "{outcomes:?}"
        );
        assert_eq!(pool.used(), 0);
    }
}
