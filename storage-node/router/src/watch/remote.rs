//! Watches a partition through a replica on another node.
//!
//! Both ends of a stream keep a buffer of the size of its largest response, and reserve memory for it. A
//! stream ends if there is none, or to release it. The watch then continues with a new stream.

use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::{self, BoxStream, StreamExt};
use internal::{WatchPartitionRequest, WatchPartitionResponse, WatchPosition};
use placement::{Bucket, BucketRange, ClusterId, NodeId};
use prost::Message as _;
use proto::v1::{Failure, Interest as Wire};
use raft::Freshness;
use raft::signal::Signal;
use runtime::memory::PartialResults;
use runtime::seams::clock;
use state_machine::sizes::MAX_MESSAGE_BYTES;
use state_machine::watch::resume_token::RangePosition;
use tokio::sync::mpsc;
use tokio::task::AbortHandle;
use tokio::time::Instant;

use super::Subject;
use super::partition_watch::{
    EventBatch, NextRead, PartitionWatch, WatchEnd, WatchedPartition, events_bytes, interests_bytes,
};
use crate::Router;

/// The memory of a connection with one stream, at each end.
pub(super) const STREAM_BYTES: usize = 48 << 10;
/// The window of a stream. The responses in it wait on this node while the watch does not read.
const WINDOW_BYTES: u32 = 64 << 10;
/// The delay before a stream ends for which there is no memory.
const MEMORY_RETRY_DELAY: Duration = Duration::from_secs(1);
/// A busy stream with large buffers ends after this time.
const LARGE_STREAM_LIFETIME: Duration = Duration::from_secs(10);
/// How often a node reports its position while it has no events.
pub(super) const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);
/// The poll interval for a replica that is behind.
const REPLICA_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A partition watch on another node.
pub(crate) struct RemoteWatch {
    responses: mpsc::Receiver<WatchPartitionResponse>,
    task: AbortHandle,
    /// When the last response was taken.
    responded_at: Option<Instant>,
    positions: Vec<RangePosition>,
}

/// The request to the other node.
pub(crate) struct RemoteWatchRequest {
    pub cluster: ClusterId,
    pub partition: WatchedPartition,
    pub interests: Vec<Wire>,
    pub positions: Vec<RangePosition>,
    /// If set, all items are sent first, as they are at this revision or later.
    pub items_from: Option<u64>,
}

impl RemoteWatch {
    /// Starts a watch on a node.
    pub(crate) fn begin(
        router: &Router,
        node: NodeId,
        request: RemoteWatchRequest,
        signal: &Arc<Signal>,
    ) -> Self {
        let (send, responses) = mpsc::channel(1);
        let RemoteWatchRequest { cluster, partition: watched, interests, positions, items_from } = request;
        let request = WatchPartitionRequest {
            cluster: cluster.to_bytes().to_vec().into(),
            partition: watched.id.0,
            interests,
            positions: positions.iter().map(encode_position).collect(),
            with_items: items_from.is_some(),
            items_from: items_from.unwrap_or(0),
            messages: watched.subject == Subject::Messages,
            user: watched.user.0,
        };
        let peers = Arc::clone(router.peers());
        let partition = watched.id;
        let signal = Arc::clone(signal);
        let pool = &router.admission().pools.requests;
        let mut memory = PartialResults::new(pool, watched.holder());
        let mut window = pool.empty_reservation(watched.holder());
        let receive = async move {
            // The signal is raised however the stream ends, so that the watch notices it.
            let _raise_on_end = RaiseOnDrop { signal: Arc::clone(&signal), partition };
            let Some(mut client) = peers.dial_with_window(node, WINDOW_BYTES).await else { return };
            let Ok(responses) = client.watch_partition(request).await else { return };
            let mut responses = responses.into_inner();
            let started = clock::now();
            let mut awaits_items = items_from.is_some();
            let mut delay = Duration::ZERO;
            while let Ok(permit) = send.reserve().await {
                window.force_resize(0);
                let mut response = match responses.message().await {
                    Ok(Some(response)) if memory.grow_to(buffered_bytes(&response)).is_ok() => response,
                    Ok(Some(_)) => {
                        delay = MEMORY_RETRY_DELAY;
                        break;
                    }
                    Ok(None) | Err(_) => break,
                };
                // A small response must not keep the buffer of an earlier one, which outlives its reservation then.
                if memory.is_large() && 2 * buffered_bytes(&response) < memory.bytes() {
                    let Ok(copy) = WatchPartitionResponse::decode(&response.encode_to_vec()[..]) else {
                        break;
                    };
                    response = copy;
                }
                response.events.shrink_to_fit();
                awaits_items &= !response.items_sent;
                let is_done = response.events.is_empty() || started.elapsed() > LARGE_STREAM_LIFETIME;
                permit.send(response);
                signal.raise(partition);
                if memory.is_large() && is_done && !awaits_items {
                    break;
                }
                window.force_resize(WINDOW_BYTES as usize);
            }
            drop(responses);
            // The memory stays reserved until the watch has taken the last response.
            let _ = send.reserve().await;
            drop(memory);
            tokio::time::sleep(delay).await;
        };
        Self { responses, task: tokio::spawn(receive).abort_handle(), responded_at: None, positions }
    }

    pub(crate) fn positions(&self) -> &[RangePosition] {
        &self.positions
    }

    /// Whether the other node has recently reported events or its position.
    pub(crate) fn is_connected(&self) -> bool {
        self.responded_at.is_some_and(|at| at.elapsed() < 2 * PROGRESS_INTERVAL)
    }

    /// Takes the next events. If there are none, the signal will be raised later.
    pub(crate) fn take(&mut self) -> Result<EventBatch, WatchEnd> {
        match self.responses.try_recv() {
            Ok(WatchPartitionResponse { failure: Some(failure), .. }) => Err(WatchEnd::Failed(failure)),
            Ok(response) => {
                self.responded_at = Some(clock::now());
                let positions: Option<Vec<RangePosition>> =
                    response.positions.iter().map(decode_position).collect();
                self.positions = positions.ok_or(WatchEnd::ReplicaLost)?;
                let WatchPartitionResponse { events, items_sent: items_given, .. } = response;
                Ok(EventBatch { events, items_given, next: NextRead::Immediately, ..EventBatch::default() })
            }
            Err(mpsc::error::TryRecvError::Empty) => Ok(EventBatch::default()),
            Err(mpsc::error::TryRecvError::Disconnected) => Err(WatchEnd::ReplicaLost),
        }
    }
}

impl Drop for RemoteWatch {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Raises the signal when it is dropped.
struct RaiseOnDrop {
    signal: Arc<Signal>,
    partition: placement::PartitionId,
}

impl Drop for RaiseOnDrop {
    fn drop(&mut self) {
        self.signal.raise(self.partition);
    }
}

/// Streams the events of a local partition watch to another node.
pub fn serve(
    router: &Router,
    request: &WatchPartitionRequest,
) -> Result<BoxStream<'static, WatchPartitionResponse>, Failure> {
    let signal = Arc::new(Signal::default());
    let watch = PartitionWatch::for_remote(router, request, &signal)?;
    let pool = &router.admission().pools.requests;
    let bytes = STREAM_BYTES + interests_bytes(request.interests.len(), request.encoded_len());
    let Ok(stream_memory) = pool.try_reserve(watch.holder(), bytes) else {
        return Ok(stream::once(tokio::time::sleep(MEMORY_RETRY_DELAY)).filter_map(|()| ready(None)).boxed());
    };
    let memory = PartialResults::new(pool, watch.holder());
    let response = |watch: &PartitionWatch, batch: EventBatch| WatchPartitionResponse {
        events: batch.events,
        positions: watch.positions().iter().map(encode_position).collect(),
        items_sent: batch.items_given,
        failure: None,
    };
    let is_current = |watch: &PartitionWatch| watch.group().freshness() == Freshness::Current;
    // The first response tells the other node that it has contact.
    let first_wait = if is_current(&watch) { Duration::ZERO } else { PROGRESS_INTERVAL };
    let responses = stream::unfold(Some((watch, signal, first_wait)), move |state| async move {
        let (mut watch, signal, wait) = state?;
        loop {
            // This sends the last response. A stream that waits for its window is not polled, so it must not be
            // waiting for memory then.
            tokio::task::yield_now().await;
            // The server polls the stream again at once after a response. Only this lets other tasks run.
            tokio::task::yield_now().await;
            if !watch.group().freshness().is_readable() {
                return None;
            }
            match watch.read_batch().await {
                Ok(batch) if !batch.events.is_empty() || batch.items_given => {
                    return Some((response(&watch, batch), Some((watch, signal, PROGRESS_INTERVAL))));
                }
                Ok(batch) if batch.next == NextRead::Immediately => {}
                Ok(batch) if batch.next == NextRead::AfterDelay => {
                    tokio::time::sleep(REPLICA_POLL_INTERVAL).await;
                }
                Ok(batch) => {
                    if tokio::time::timeout(wait, signal.take()).await.is_err() {
                        // A replica without contact to its leader does not know that it misses events.
                        if !is_current(&watch) {
                            return None;
                        }
                        return Some((response(&watch, batch), Some((watch, signal, PROGRESS_INTERVAL))));
                    }
                }
                Err(WatchEnd::ReplicaLost) => return None,
                Err(WatchEnd::Failed(failure)) => {
                    let failure = Some(failure);
                    return Some((WatchPartitionResponse { failure, ..Default::default() }, None));
                }
            }
        }
    });
    let responses = responses.scan((memory, stream_memory), |(memory, _), response| {
        let response = memory.grow_to(buffered_bytes(&response)).is_ok().then_some(response);
        async move {
            if response.is_none() {
                tokio::time::sleep(MEMORY_RETRY_DELAY).await;
            }
            response
        }
    });
    Ok(responses.boxed())
}

/// A stream holds three responses: in its codec, in the HTTP/2 library and in a channel. Larger ones count as
/// less, so that they fit into the smallest pool.
fn buffered_bytes(response: &WatchPartitionResponse) -> usize {
    (2 * response.encoded_len() + events_bytes(&response.events)).min(MAX_MESSAGE_BYTES)
}

fn encode_position(position: &RangePosition) -> WatchPosition {
    WatchPosition {
        first_bucket: position.buckets.first.0.into(),
        last_bucket: position.buckets.last.0.into(),
        after: position.after,
    }
}

/// Decodes a position from another node.
pub(crate) fn decode_position(position: &WatchPosition) -> Option<RangePosition> {
    let bucket = |number: u32| u16::try_from(number).ok().map(Bucket);
    let buckets = BucketRange { first: bucket(position.first_bucket)?, last: bucket(position.last_bucket)? };
    (buckets.first <= buckets.last).then_some(RangePosition { buckets, after: position.after })
}
