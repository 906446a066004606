//! Pipelined appends from one replica to another.
//!
//! openraft provides a stream of appends and expects a stream of results. Each append gets a
//! sequence number, is sent at once together with other messages to the same peer, and waits here
//! for its response. The pipeline is a future of its caller and has no task of its own.
//!
//! An append without entries only advances the follower's commit index. It waits a moment for the
//! next append with entries, which carries the commit index too, and is then never sent. Under load
//! that saves every other message. Results are matched by log id, so the later response covers
//! both. The append also waits until the leader has applied as much: see
//! [`leader_lease`](super::leader_lease).
//!
//! Entries wait too if no commit needs this follower: see [`batching`](super::batching).
//!
//! The pipeline ends with an error if the connection fails, if its send queue is full, or if no
//! response arrives within the configured timeout. openraft then backs off and opens another one.
//! It also ends if entries that the follower is missing are about to be purged.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::{FutureExt, Stream, StreamExt};
use internal::PipelineEnd;
use internal::message::Body;
use openraft::entry::RaftEntry;
use openraft::errors::{RPCError, Unreachable};
use openraft::raft::{AppendEntriesRequest, AppendResult};
use raft_log::log_store::LogStore;
use raft_log::type_config::{Entry, TypeConfig};
use runtime::observability::waits::WaitCause;
use runtime::seams::clock;
use state_machine::sizes::{APPEND_WINDOW_BYTES, MAX_FRAME_BYTES, MIN_LARGE_APPEND_BYTES};
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio::time::{Instant, Sleep};

use super::batching::{Batching, MIN_DELAY};
use super::connection::{PeerConnection, Route};
use super::large_appends::WaitingAppend;
use super::leader_lease::LeaderLease;
use super::peer_stream::{CallError, PeerStream, PipelineResponse};
use super::wire;

/// The maximum number of appends in flight. The receiver has a queue of this size for each
/// pipeline, so a slow replica never delays others on the same stream.
pub(super) const MAX_APPENDS_IN_FLIGHT: usize = 64;
/// The maximum size of the entries in flight. A single append may be larger.
const MAX_BYTES_IN_FLIGHT: usize = 8 << 20;
/// The slowest supported connection, in bytes per second. The transfer of a large entry may take
/// longer than the timeout. Without this allowance the entry would be sent again and again.
const MIN_BYTES_PER_SECOND: usize = 1 << 20;

/// The result type that openraft expects.
pub(super) type RpcResult = Result<AppendResult<TypeConfig>, RPCError<TypeConfig>>;

/// A stream of results for a stream of appends.
pub(super) struct AppendPipeline<S> {
    input: S,
    input_ended: bool,
    /// Parts of split appends that are not sent yet.
    parts: VecDeque<AppendEntriesRequest<TypeConfig>>,
    /// A large part that comes before them.
    waiting: Option<WaitingAppend>,
    log: Option<LogStore>,
    route: Route,
    id: u64,
    stream: Arc<PeerStream>,
    responses: mpsc::Receiver<PipelineResponse>,
    /// An append without entries that waits for one with entries.
    notice: Option<AppendEntriesRequest<TypeConfig>>,
    notice_due: Pin<Box<Sleep>>,
    batching: Batching,
    lease: Arc<LeaderLease>,
    /// The appends in flight. The first one is acknowledged next.
    in_flight: VecDeque<AppendInFlight>,
    bytes_in_flight: usize,
    next_sequence: u64,
    next_response: u64,
    timeout: Duration,
    /// The last entry that the follower has acknowledged.
    matched: Option<u64>,
    /// The purge index when this pipeline was opened.
    initial_purge_index: u64,
    /// When a response last arrived, or when an append was sent with none in flight.
    last_progress: Instant,
    timer: Pin<Box<Sleep>>,
    ended: bool,
}

struct AppendInFlight {
    bytes: usize,
    term: u64,
    at: Instant,
    _window: Option<OwnedSemaphorePermit>,
}

impl<S> AppendPipeline<S>
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Unpin,
{
    /// Opens a pipeline over a connection. Returns the input if the connection rejects it.
    pub(crate) fn open(
        connection: &Arc<PeerConnection>,
        route: Route,
        input: S,
        timeout: Duration,
        lease: Arc<LeaderLease>,
        log: Option<LogStore>,
    ) -> Result<Self, (S, CallError)> {
        let id = connection.next_id();
        let opened = connection.stream().and_then(|stream| {
            let responses = stream.open_pipeline(id, MAX_APPENDS_IN_FLIGHT)?;
            Ok((stream, responses))
        });
        let (stream, responses) = match opened {
            Ok(opened) => opened,
            Err(error) => return Err((input, error)),
        };
        let now = clock::now();
        let initial_purge_index = lease.purge_index();
        Ok(Self {
            input,
            input_ended: false,
            parts: VecDeque::new(),
            waiting: None,
            log,
            route,
            id,
            stream,
            responses,
            notice: None,
            notice_due: Box::pin(tokio::time::sleep_until(now)),
            batching: Batching::new(Arc::clone(&lease)),
            lease,
            in_flight: VecDeque::new(),
            bytes_in_flight: 0,
            next_sequence: 0,
            next_response: 0,
            timeout,
            matched: None,
            initial_purge_index,
            last_progress: now,
            timer: Box::pin(tokio::time::sleep_until(now + timeout)),
            ended: false,
        })
    }

    /// Sends appends up to the limits.
    fn send_appends(&mut self, context: &mut Context<'_>) -> Result<(), String> {
        loop {
            if let Some(waiting) = &mut self.waiting {
                let Poll::Ready(admitted) = waiting.poll_unpin(context) else { return Ok(()) };
                self.waiting = None;
                let (part, window) = admitted.map_err(|error| error.to_string())?;
                self.send(part, Some(window))?;
            }
            let full =
                self.in_flight.len() >= MAX_APPENDS_IN_FLIGHT || self.bytes_in_flight >= MAX_BYTES_IN_FLIGHT;
            let is_peer_full = self.stream.in_flight.load(Ordering::Relaxed) >= APPEND_WINDOW_BYTES;
            if full || is_peer_full && !self.in_flight.is_empty() {
                return Ok(());
            }
            if let Some(part) = self.parts.pop_front() {
                let bytes = part.entries.iter().map(entry_bytes).sum();
                if bytes < MIN_LARGE_APPEND_BYTES {
                    self.send(part, None)?;
                } else {
                    let admitted = self.stream.large_appends.admit(part, bytes, self.log.clone());
                    let counters = self.stream.load.waits[WaitCause::LargeAppends].clone();
                    self.waiting = Some(async move { counters.wait(admitted).await }.boxed());
                }
                continue;
            }
            if self.input_ended || self.batching.waits(context) {
                return Ok(());
            }
            let next = self.input.poll_next_unpin(context);
            self.batching.is_drained = next.is_pending();
            match next {
                Poll::Ready(Some(append)) => self.take(append),
                Poll::Ready(None) => self.input_ended = true,
                Poll::Pending => {
                    let Some(notice) = &self.notice else { return Ok(()) };
                    if self.notice_due.poll_unpin(context).is_pending() {
                        return Ok(());
                    }
                    if self.lease.follower_commit(notice.leader_commit) < notice.leader_commit {
                        self.notice_due.as_mut().reset(clock::now() + MIN_DELAY);
                        continue;
                    }
                }
            }
            let due = self.input_ended || self.notice_due.deadline() <= clock::now();
            if due && let Some(notice) = self.notice.take() {
                self.parts.push_back(notice);
            }
        }
    }

    /// Takes an append from openraft. Until the first response, appends search for the end of the
    /// common log, and are sent at once.
    fn take(&mut self, append: AppendEntriesRequest<TypeConfig>) {
        if append.entries.is_empty() && self.next_response > 0 {
            if self.notice.is_none() {
                self.notice_due.as_mut().reset(clock::now() + self.batching.notice_delay());
            }
            self.notice = Some(append);
        } else {
            self.notice = None;
            self.parts = split(append, MAX_FRAME_BYTES);
        }
    }

    fn send(
        &mut self,
        mut append: AppendEntriesRequest<TypeConfig>,
        window: Option<OwnedSemaphorePermit>,
    ) -> Result<(), String> {
        append.leader_commit = self.lease.follower_commit(append.leader_commit);
        let bytes = append.entries.iter().map(entry_bytes).sum();
        let sequence = self.next_sequence;
        let body = Body::Append(wire::encode_append(&append, self.id, sequence));
        // Before the append can be sent: the follower's lease starts when it processes the append.
        let at = clock::now();
        if bytes > 0 {
            self.batching.record_entries(at);
        }
        self.stream.send(self.route.message(sequence, body)).map_err(|why| why.to_string())?;
        if self.in_flight.is_empty() {
            self.last_progress = at;
        }
        self.next_sequence += 1;
        let term = append.vote.leader_id().term;
        self.in_flight.push_back(AppendInFlight { bytes, term, at, _window: window });
        self.bytes_in_flight += bytes;
        self.stream.in_flight.fetch_add(bytes, Ordering::Relaxed);
        Ok(())
    }

    /// Processes a response. The pipeline ends after one that is not a success.
    fn process_response(&mut self, answer: PipelineResponse) -> RpcResult {
        let lease_ms = answer.response.lease_ms;
        let result = wire::decode_append_result(answer.response).map_err(|error| error.to_string());
        let result = result.and_then(|result| result).map_err(unreachable);
        let in_order = answer.sequence == self.next_response;
        let sent = self.in_flight.pop_front().filter(|_| in_order);
        match (&result, &sent) {
            (Ok(Ok(_)), None) => return Err(unreachable("the peer's responses are out of order")),
            (Ok(Ok(_)), Some(sent)) => {
                self.lease.record_acknowledgement(self.route.to, sent.term, sent.at, lease_ms);
            }
            _ => {}
        }
        let bytes = sent.as_ref().map_or(0, |sent| sent.bytes);
        if let Ok(Ok(Some(flushed))) = &result {
            self.matched = Some(flushed.index());
            if let Some(sent) = sent.filter(|_| bytes > 0) {
                self.batching.record_response(*flushed, sent.at.elapsed());
            }
        }
        self.bytes_in_flight -= bytes;
        self.stream.in_flight.fetch_sub(bytes, Ordering::Relaxed);
        self.next_response += 1;
        self.last_progress = clock::now();
        result
    }

    /// Whether the timeout has expired. The timer is reset only when it fires, not with each
    /// response.
    fn has_timed_out(&mut self, context: &mut Context<'_>) -> bool {
        if self.in_flight.is_empty() {
            return false;
        }
        while self.timer.poll_unpin(context).is_ready() {
            let transfer_seconds =
                self.stream.in_flight.load(Ordering::Relaxed).min(APPEND_WINDOW_BYTES) / MIN_BYTES_PER_SECOND;
            let deadline = self.last_progress + self.timeout + Duration::from_secs(transfer_seconds as u64);
            if deadline <= clock::now() {
                return true;
            }
            self.timer.as_mut().reset(deadline);
        }
        false
    }

    /// Whether entries that the follower is missing have been released for purging since this
    /// pipeline was opened. Each release ends the pipeline once. If the entries still exist when
    /// openraft opens another, that one continues with them.
    fn needs_purged_entries(&self) -> bool {
        let last = self.lease.purge_index();
        last > self.initial_purge_index && self.matched.is_some_and(|matched| matched < last)
    }

    fn end(&mut self, last: RpcResult) -> Poll<Option<RpcResult>> {
        self.ended = true;
        Poll::Ready(Some(last))
    }
}

impl<S> Stream for AppendPipeline<S>
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Unpin,
{
    type Item = RpcResult;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<RpcResult>> {
        let this = self.get_mut();
        if this.ended {
            return Poll::Ready(None);
        }
        if this.needs_purged_entries() {
            return this.end(Err(unreachable("the follower is so far behind that it needs a snapshot")));
        }
        if let Err(why) = this.send_appends(context) {
            return this.end(Err(unreachable(why)));
        }
        match this.responses.poll_recv(context) {
            Poll::Ready(Some(answer)) => {
                let result = this.process_response(answer);
                if matches!(result, Ok(Ok(_))) {
                    return Poll::Ready(Some(result));
                }
                return this.end(result);
            }
            Poll::Ready(None) => {
                let why = this.stream.end_reason().unwrap_or_else(|| "the pipeline was dropped".to_owned());
                return this.end(Err(unreachable(why)));
            }
            Poll::Pending => {}
        }
        let is_all_sent = this.waiting.is_none() && this.parts.is_empty() && this.notice.is_none();
        if this.input_ended && is_all_sent && this.in_flight.is_empty() {
            this.ended = true;
            return Poll::Ready(None);
        }
        if this.has_timed_out(context) {
            let why = format!("no response for {:?}", this.timeout);
            return this.end(Err(unreachable(why)));
        }
        Poll::Pending
    }
}

impl<S> Drop for AppendPipeline<S> {
    fn drop(&mut self) {
        self.stream.in_flight.fetch_sub(self.bytes_in_flight, Ordering::Relaxed);
        self.stream.close_pipeline(self.id);
        if self.next_sequence > 0 {
            let end = Body::PipelineEnd(PipelineEnd { pipeline: self.id });
            // If this cannot be sent, the peer drops the pipeline when the stream ends, or when the
            // same two replicas open another.
            let _ = self.stream.send_queue().push(self.route.message(0, end));
        }
    }
}

/// An error after which openraft backs off before it tries again.
pub(super) fn unreachable(why: impl ToString) -> RPCError<TypeConfig> {
    RPCError::Unreachable(Unreachable::from_string(why))
}

/// The approximate size of an entry in a message.
fn entry_bytes(entry: &Entry) -> usize {
    const HEAD: usize = 32;
    match &entry.payload {
        openraft::EntryPayload::Normal(data) => data.0.len() + HEAD,
        _ => HEAD,
    }
}

/// Splits an append so that no part exceeds the maximum message size. openraft matches results by
/// log id, so it accepts more results than it sent appends.
fn split(
    append: AppendEntriesRequest<TypeConfig>,
    most: usize,
) -> VecDeque<AppendEntriesRequest<TypeConfig>> {
    let AppendEntriesRequest { vote, prev_log_id, entries, leader_commit } = append;
    let part = |prev_log_id, entries| AppendEntriesRequest { vote, prev_log_id, entries, leader_commit };
    let mut parts = VecDeque::new();
    let mut previous = prev_log_id;
    let mut gathered = Vec::with_capacity(entries.len());
    let mut bytes = 0;
    for entry in entries {
        let size = entry_bytes(&entry);
        if bytes + size > most && !gathered.is_empty() {
            let last = gathered.last().map(Entry::log_id);
            parts.push_back(part(previous, std::mem::take(&mut gathered)));
            previous = last;
            bytes = 0;
        }
        bytes += size;
        gathered.push(entry);
    }
    // The last part may be empty: it carries the commit index.
    parts.push_back(part(previous, gathered));
    parts
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use openraft::EntryPayload;
    use raft_log::type_config::{EntryData, LogId, Vote};

    use super::*;

    #[test]
    fn a_large_append_is_split_into_consecutive_parts() {
        let id = |index| LogId::new_term_index(1, index);
        let entries: Vec<_> = (5..15)
            .map(|index| Entry::new(id(index), EntryPayload::Normal(EntryData(Bytes::from(vec![0; 100])))))
            .collect();
        let append = AppendEntriesRequest {
            vote: Vote::new_committed(1, 1),
            prev_log_id: Some(id(4)),
            entries,
            leader_commit: Some(id(3)),
        };
        let parts = split(append.clone(), 300);
        assert_eq!(parts.len(), 5);
        let mut expected = Some(id(4));
        for part in &parts {
            assert_eq!(part.prev_log_id, expected);
            expected = part.entries.last().map(Entry::log_id);
        }
        assert_eq!(expected, Some(id(14)));
        assert_eq!(split(append, usize::MAX).len(), 1);
        let heartbeat = AppendEntriesRequest {
            vote: Vote::new_committed(1, 1),
            prev_log_id: None,
            entries: Vec::new(),
            leader_commit: None,
        };
        assert_eq!(split(heartbeat, 300).len(), 1);
    }
}
