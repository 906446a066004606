//! A connection to a peer with one stream of frames. It is opened when there is a message to send.
//!
//! After a failure it stays closed for a jittered delay, which doubles from 50 ms to 1 s. Messages
//! are rejected at once meanwhile, and their senders retry with their own backoff.

use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::StreamExt;
use internal::message::Body;
use internal::{Hello, Message};
use parking_lot::Mutex;
use placement::NodeId;
use runtime::admission::Load;
use runtime::seams::{clock, random};
use state_machine::sizes::SEND_QUEUE_BYTES;
use tokio::task::AbortHandle;
use tokio::time::Instant;

use super::counters::Counters;
use super::links::Links;
use super::peer_stream::{CallError, PeerStream};
use super::peers::{AddressBook, Identity};
use super::send_queue::{Frames, QueueLimits, SendQueue};
use super::transport::{FramedTransport, TransportError};

/// The kind of messages that a connection carries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum ConnectionKind {
    /// Appends of log entries.
    Log,
    /// Votes, heartbeats and leadership transfers. They are small and never wait behind large
    /// messages.
    Control,
    /// Operations that are forwarded to a leader.
    Operations,
}

impl ConnectionKind {
    fn queue_limits(self) -> QueueLimits {
        match self {
            Self::Log | Self::Operations => QueueLimits { bytes: SEND_QUEUE_BYTES, messages: 65_536 },
            Self::Control => QueueLimits { bytes: 8 << 20, messages: 65_536 },
        }
    }
}

impl fmt::Display for ConnectionKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Log => "log",
            Self::Control => "control",
            Self::Operations => "operations",
        })
    }
}

/// The minimum and maximum delay after a failure.
const BACKOFF: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(1));

/// The sender and the receiver of a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Route {
    pub group: u64,
    /// The sending replica.
    pub from: u64,
    /// The receiving replica.
    pub to: u64,
}

impl Route {
    /// A message on this route.
    pub(crate) fn message(self, id: u64, body: Body) -> Message {
        Message { group: self.group, from_replica: self.from, to_replica: self.to, id, body: Some(body) }
    }

    /// A response to a message on this route.
    pub(crate) fn response(self, id: u64, body: Body) -> Message {
        Self { group: self.group, from: self.to, to: self.from }.message(id, body)
    }
}

/// What is needed to connect to a peer.
#[derive(Clone)]
pub(crate) struct Dialer {
    /// The identity of this node.
    pub identity: Identity,
    /// The peer.
    pub to: NodeId,
    /// The addresses of all nodes.
    pub addresses: Arc<dyn AddressBook>,
    pub links: Arc<Links>,
    /// Set whenever responses of the peer arrive.
    pub has_responded: Arc<AtomicBool>,
    /// The connection timeout.
    pub timeout: Duration,
    /// The metrics of the peer network.
    pub counters: Arc<Counters>,
    pub load: Arc<Load>,
}

/// A connection to a peer.
pub(crate) struct PeerConnection {
    kind: ConnectionKind,
    dialer: Dialer,
    ids: AtomicU64,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    live: Option<ActiveStream>,
    failures: u32,
    refuse_until: Option<Instant>,
    last_failure: String,
    closed: bool,
}

struct ActiveStream {
    stream: Arc<PeerStream>,
    task: AbortHandle,
}

impl ActiveStream {
    fn end(self, why: &str) {
        self.task.abort();
        self.stream.fail_all(why);
    }
}

/// How a stream ended.
struct StreamEnd {
    /// Whether the peer had accepted the stream.
    accepted: bool,
    why: String,
}

impl PeerConnection {
    /// Creates a connection, which is opened when it is first used.
    pub(crate) fn new(kind: ConnectionKind, dialer: Dialer) -> Arc<Self> {
        Arc::new(Self { kind, dialer, ids: AtomicU64::new(1), state: Mutex::default() })
    }

    /// An id that this connection has not used before. Never 0.
    pub(crate) fn next_id(&self) -> u64 {
        self.ids.fetch_add(1, Ordering::Relaxed)
    }

    /// Sends a request to the peer and waits for the response, without a timeout.
    pub(crate) async fn call(self: &Arc<Self>, route: Route, body: Body) -> Result<Body, CallError> {
        let id = self.next_id();
        self.stream()?.call(route.message(id, body))?.await
    }

    /// The current stream. Opens a new one if there is none, unless the connection is in its
    /// backoff. Messages wait until the peer has accepted the stream.
    pub(crate) fn stream(self: &Arc<Self>) -> Result<Arc<PeerStream>, CallError> {
        let mut state = self.state.lock();
        if state.closed {
            return Err(CallError::NotSent("the connections to other nodes are closed".to_owned()));
        }
        if let Some(live) = &state.live {
            return Ok(Arc::clone(&live.stream));
        }
        if state.refuse_until.is_some_and(|until| clock::now() < until) {
            let why = format!("node {} is unreachable: {}", self.dialer.to, state.last_failure);
            return Err(CallError::NotSent(why));
        }
        let Identity { cluster, node } = self.dialer.identity;
        let hello = Hello {
            cluster: cluster.to_bytes().to_vec().into(),
            from_node: node.to_bytes().to_vec().into(),
            to_node: self.dialer.to.to_bytes().to_vec().into(),
        };
        let (send_queue, frames) =
            SendQueue::new(self.kind.queue_limits(), Some(hello), Arc::clone(&self.dialer.counters));
        let stream = Arc::new(PeerStream::new(send_queue, &self.dialer.load));
        let run = run(Arc::downgrade(self), self.dialer.clone(), Arc::clone(&stream), frames);
        let task = tokio::spawn(run).abort_handle();
        state.live = Some(ActiveStream { stream: Arc::clone(&stream), task });
        Ok(stream)
    }

    /// Ends the backoff after a failure, because the peer responds again.
    pub(crate) fn end_backoff(&self) {
        self.state.lock().refuse_until = None;
    }

    /// Closes the connection permanently.
    pub(crate) fn close(&self) {
        let live = {
            let mut state = self.state.lock();
            state.closed = true;
            state.live.take()
        };
        if let Some(live) = live {
            live.end("the connections to other nodes are closed");
        }
    }

    /// Breaks the connection, like a network failure. It is reopened when it is next used after its
    /// backoff.
    pub(crate) fn disconnect(&self) {
        let live = self.state.lock().live.take();
        if let Some(live) = live {
            live.end("closed by a test");
        }
    }

    fn stream_ended(&self, stream: &Arc<PeerStream>, ended: &StreamEnd) {
        let mut state = self.state.lock();
        // The stream may have been replaced or closed already.
        if !state.live.as_ref().is_some_and(|live| Arc::ptr_eq(&live.stream, stream)) {
            return;
        }
        state.live = None;
        state.failures = if ended.accepted { 1 } else { state.failures.saturating_add(1) };
        state.refuse_until = Some(clock::now() + backoff(state.failures));
        state.last_failure.clone_from(&ended.why);
        self.dialer.counters.stream_ended();
        tracing::debug!(peer = %self.dialer.to, connection = %self.kind, why = ended.why, "peer connection failed");
    }
}

impl Drop for PeerConnection {
    fn drop(&mut self) {
        self.close();
    }
}

/// A jittered delay before the next attempt: between half and all of a time that doubles.
pub(crate) fn backoff(failures: u32) -> Duration {
    let (shortest, longest) = BACKOFF;
    let full = shortest.saturating_mul(1 << failures.saturating_sub(1).min(8)).min(longest);
    let full = full.as_micros() as u64;
    Duration::from_micros(random::between(full / 2, full))
}

/// Runs one stream. The weak reference lets the stream end when the connection is dropped.
async fn run(connection: Weak<PeerConnection>, dialer: Dialer, stream: Arc<PeerStream>, frames: Frames) {
    let ended = exchange(&dialer, &stream, frames).await;
    // The connection first. A caller that fails with the stream and retries at once must find the
    // backoff, not this stream.
    if let Some(connection) = connection.upgrade() {
        connection.stream_ended(&stream, &ended);
    }
    stream.fail_all(&ended.why);
}

async fn exchange(dialer: &Dialer, stream: &PeerStream, frames: Frames) -> StreamEnd {
    let rejected = |why: String| StreamEnd { accepted: false, why };
    let Some(address) = dialer.addresses.peer_address(dialer.to) else {
        return rejected(format!("the address of node {} is unknown", dialer.to));
    };
    let opening = async {
        let transport = async { FramedTransport::greet(dialer.links.open(address.clone()).await?).await };
        let transport = tokio::time::timeout(dialer.timeout, transport).await;
        match transport.map_err(|_| format!("no connection within {:?}", dialer.timeout))? {
            Ok(transport) => greet(transport, frames).await,
            Err(error) => Err(error.to_string()),
        }
    };
    // The handshake may take as long as connecting.
    let mut transport = match tokio::time::timeout(dialer.timeout * 2, opening).await {
        Ok(Ok(transport)) => transport,
        Ok(Err(why)) => return rejected(format!("{address}: {why}")),
        Err(_) => return rejected(format!("{address}: no response within {:?}", dialer.timeout * 2)),
    };
    transport.accept_large_frames(&dialer.load.pools.peer_frames, dialer.to);
    dialer.counters.stream_opened();
    stream.send_queue().open();
    loop {
        match transport.next().await {
            Some(Ok(frame)) => {
                dialer.counters.frame_received(frame.messages.len());
                dialer.has_responded.store(true, Ordering::Relaxed);
                stream.receive(frame);
            }
            Some(Err(why)) => return StreamEnd { accepted: true, why: format!("{address}: {why}") },
            None => return StreamEnd { accepted: true, why: format!("{address} ended the stream") },
        }
    }
}

/// Exchanges the hellos. The error is the reason why the peer rejected the stream.
async fn greet(mut transport: FramedTransport, frames: Frames) -> Result<FramedTransport, String> {
    transport.send_all(frames);
    let first =
        transport.next().await.unwrap_or(Err(TransportError::Closed)).map_err(|broken| broken.to_string())?;
    if first.hello.is_some() {
        return Ok(transport);
    }
    let bodies = first.messages.into_iter().filter_map(|message| message.body);
    let rejections =
        bodies.filter_map(|body| if let Body::Rejected(rejected) = body { Some(rejected.why) } else { None });
    Err(rejections.last().unwrap_or_else(|| "the first frame of the response has no hello".to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_backoff_doubles_with_jitter_up_to_a_maximum() {
        for failures in 0..40 {
            let pause = backoff(failures);
            assert!(pause >= BACKOFF.0 / 2 && pause <= BACKOFF.1, "{pause:?} after {failures}");
        }
        assert!(backoff(1) <= BACKOFF.0);
        assert!(backoff(20) >= BACKOFF.1 / 2);
    }
}
