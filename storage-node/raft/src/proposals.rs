//! Batches the commands of a group into log entries.
//!
//! While an entry is in flight, new commands are queued, and become the next entry together. So an idle
//! group responds at once, and a busy group writes large entries. Over a slow network, the next entry
//! does not wait for the result: see [`latency`]. Entries are proposed in the order of the commands, unless
//! a user delays others: see [`fair_order`].
//!
//! Writes are not logged. The leader evaluates them first, and the entry has their effects: see [`evaluation`].
//!
//! A [`QueueHold`] keeps new commands in the queue for a moment, so that the state does not change.

use std::collections::VecDeque;
use std::fmt;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use internal::{CommandBatch, PartitionResponse, command};
use openraft::errors::ClientWriteError;
use openraft::impls::ProgressResponder;
use parking_lot::{Mutex, MutexGuard};
use prost::Message;
use raft_log::type_config::{EntryData, ReplicaLocation, TypeConfig};
use redis_commands::scripts::ScriptEngine;
use runtime::memory::{Pool, Reservation, UserId, reserve_result};
use runtime::observability::waits::WaitCause;
use runtime::seams::clock;
use state_machine::partition::CommandResult;
use state_machine::partition::execution::{Proposal, Subscribers, WriteRequest};
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

use self::fair_order::FairOrder;
use super::group::RaftHandle;

mod decision;
mod evaluation;
mod fair_order;
mod latency;
mod proposer;
mod waits;

pub(crate) use evaluation::EvaluationDriver;
pub(crate) use proposer::Proposer;

/// Without a majority, an entry stays in flight. Commands that wait behind it for this long are rejected: their
/// clients have given up, and they occupy memory that writes to other partitions need.
const STALL_TIMEOUT: Duration = Duration::from_secs(5);
/// An idle queue keeps room for this many proposals. No pool counts it.
const IDLE_CAPACITY: usize = 64;

/// Added to the age of retried writes. It covers the way to this node, and the difference between
/// the clocks of two leaders.
const RETRY_AGE_MARGIN: Duration = Duration::from_secs(2);

/// Why a command has no result.
#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum ProposeError {
    /// The command was not proposed: this replica is not the leader. Contains the leader, if known.
    #[error("this replica is not the leader")]
    NotLeader(Option<ReplicaLocation>),
    /// The command was not proposed: the leader has lost its quorum, or transfers leadership.
    #[error("the leader cannot propose now: it has no quorum, or transfers leadership")]
    Unavailable,
    /// The command may or may not have been applied, or may be applied later.
    #[error("the outcome is unknown: {0}")]
    Unknown(&'static str),
}

/// The outcome of a proposal, and the memory of a large result.
type Outcome = Result<(CommandResult, Option<Reservation>), ProposeError>;
type EntryResult = Result<Vec<CommandResult>, ProposeError>;

/// What Redis commands need from the node.
pub struct CommandServices {
    /// None: scripts are disabled.
    pub scripts: Option<Arc<dyn ScriptEngine>>,
    pub subscribers: Arc<dyn Subscribers>,
}

struct QueuedProposal {
    proposal: Proposal,
    /// Its place in the order of all proposals.
    number: u64,
    bytes: usize,
    reply: oneshot::Sender<Outcome>,
    queued_at: Instant,
    /// Present for Redis commands.
    services: Option<CommandServices>,
    /// What was added to the age of a retried write. A write can return to the queue.
    added_age: Duration,
    /// The memory of the write of a client, until it has a result.
    reservation: Option<Arc<Reservation>>,
    _counted: Arc<()>,
}

impl QueuedProposal {
    fn is_write(&self) -> bool {
        self.proposal.write().is_some()
    }

    /// None for a command.
    fn user(&self) -> Option<UserId> {
        user_of(&self.proposal)
    }

    /// Whether the client of an operation has given up. Slow writes would otherwise build a backlog that never
    /// ends. A native client may leave without waiting for its response.
    fn is_abandoned(&self) -> bool {
        let Some(WriteRequest::Operation { request, .. }) = self.proposal.write() else { return false };
        self.reply.is_closed() && (request.execute().is_some() || self.queued_at.elapsed() >= STALL_TIMEOUT)
    }

    fn respond(self, result: Result<CommandResult, ProposeError>) {
        let _ = self.reply.send(result.map(|result| (result, None)));
    }

    /// Responds to a write that was applied. Its result may have values, which count in this pool until the client's
    /// task takes them.
    fn respond_applied(self, result: PartitionResponse, pool: &Arc<Pool>) {
        let holder = self.reservation.as_ref().map(|reservation| reservation.holder());
        let memory = holder.map_or(Ok(None), |holder| reserve_result(pool, holder, result.encoded_len()));
        let _ = self.reply.send(match memory {
            Ok(memory) => Ok((CommandResult::Operation(result), memory)),
            Err(_) => Err(ProposeError::Unknown("the node had no memory for the response")),
        });
    }

    /// Adds the time in the queue to the age of a retried write. The leader decides by it whether a write may be
    /// older than a client session that was dropped.
    fn add_waiting_time(&mut self, now: Instant) {
        if let Proposal::Write(WriteRequest::Operation { request, .. }) = &mut self.proposal {
            let age = now - self.queued_at + RETRY_AGE_MARGIN;
            let added = age.saturating_sub(std::mem::replace(&mut self.added_age, age));
            request.add_retry_age(u64::try_from(added.as_micros().div_ceil(1000)).unwrap_or(u64::MAX));
        }
    }
}

/// The proposals that may leave the queue.
#[derive(Debug, Clone, Copy)]
struct Backlog {
    bytes: usize,
    begins_with_write: bool,
}

/// The queued commands of a group.
#[derive(Default)]
pub(crate) struct Proposals {
    queue: Mutex<Queue>,
    /// Commands have arrived, or a hold has changed.
    arrived: Notify,
    /// The queued commands may fill an entry.
    filled: Notify,
    /// An entry has its result.
    completed: Notify,
    /// Each proposal has a clone until it has a result.
    pending: Arc<()>,
    /// What the proposer does or waits for, unless that is an entry in flight.
    activity: Mutex<Option<WaitCause>>,
}

#[derive(Default)]
struct Queue {
    commands: VecDeque<QueuedProposal>,
    /// Their size.
    bytes: usize,
    last_number: u64,
    fair_order: FairOrder,
    closed: bool,
    /// The number of entries that were taken from the queue and have no result yet.
    in_flight: usize,
    /// The number of the current hold, and its deadline.
    hold: Option<(u64, Instant)>,
    last_hold: u64,
}

impl Queue {
    fn is_held(&mut self) -> bool {
        self.hold.take_if(|(_, until)| *until <= clock::now());
        self.hold.is_some()
    }
}

/// Keeps new commands in the queue until its deadline, until it is dropped, or until another hold
/// replaces it.
pub(crate) struct QueueHold {
    proposals: Arc<Proposals>,
    number: u64,
}

impl QueueHold {
    /// Waits until the entries that were proposed before the hold have their results. A successful
    /// entry is applied by then.
    pub(crate) async fn entries_completed(&self) {
        loop {
            let completed = self.proposals.completed.notified();
            if self.proposals.queue.lock().in_flight == 0 {
                return;
            }
            completed.await;
        }
    }

    /// Whether no command has left the queue since the hold began.
    pub(crate) fn is_active(&self) -> bool {
        let hold = self.proposals.queue.lock().hold;
        hold.is_some_and(|(number, until)| number == self.number && clock::now() < until)
    }
}

impl Drop for QueueHold {
    fn drop(&mut self) {
        self.proposals.queue.lock().hold.take_if(|(number, _)| *number == self.number);
        self.proposals.arrived.notify_one();
    }
}

impl fmt::Debug for QueueHold {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "QueueHold({})", self.number)
    }
}

/// None: the proposal is a command.
fn user_of(proposal: &Proposal) -> Option<UserId> {
    proposal.write().map(|write| write.user().map_or(UserId::SYSTEM, UserId))
}

impl Proposals {
    /// Queues a command behind all earlier ones. It may be applied although the receiver is dropped.
    pub(crate) fn push(
        &self,
        proposal: Proposal,
        reservation: Option<Arc<Reservation>>,
        services: Option<CommandServices>,
    ) -> oneshot::Receiver<Outcome> {
        self.enqueue(self.queue.lock(), proposal, reservation, services)
    }

    /// The same for a write that must not leave the queue before its prefetch is complete. The writes that arrive
    /// together so wait for the disk at the same time, and not one after another in their evaluation.
    pub(crate) fn push_with_prefetch(
        self: &Arc<Self>,
        proposal: Proposal,
        reservation: Option<Arc<Reservation>>,
        services: Option<CommandServices>,
        prefetch: impl Future<Output = ()> + Send + 'static,
    ) -> oneshot::Receiver<Outcome> {
        let user = user_of(&proposal).unwrap_or(UserId::SYSTEM);
        let mut queue = self.queue.lock();
        let write = (user, queue.last_number + 1);
        queue.fair_order.prefetching.insert(write);
        let answer = self.enqueue(queue, proposal, reservation.clone(), services);
        let proposals = Arc::clone(self);
        tokio::spawn(async move {
            // A panic must not keep the later writes in the queue. The evaluation meets it again.
            let _ = AssertUnwindSafe(prefetch).catch_unwind().await;
            // The prefetch shares the memory of the request, which may have been rejected meanwhile.
            drop(reservation);
            proposals.queue.lock().fair_order.prefetching.remove(&write);
            proposals.arrived.notify_one();
        });
        answer
    }

    fn enqueue(
        &self,
        mut queue: MutexGuard<'_, Queue>,
        proposal: Proposal,
        reservation: Option<Arc<Reservation>>,
        services: Option<CommandServices>,
    ) -> oneshot::Receiver<Outcome> {
        let (reply, answer) = oneshot::channel();
        let bytes = proposal.bytes();
        if queue.closed {
            let _ = reply.send(Err(ProposeError::Unavailable));
            return answer;
        }
        queue.last_number += 1;
        let queued = QueuedProposal {
            proposal,
            number: queue.last_number,
            bytes,
            reply,
            queued_at: clock::now(),
            services,
            added_age: Duration::ZERO,
            reservation,
            _counted: Arc::clone(&self.pending),
        };
        queue.bytes += bytes;
        queue.commands.push_back(queued);
        let is_full = queue.bytes >= proposer::LIMITS_WITH_NEIGHBOUR.entry_bytes;
        drop(queue);
        self.arrived.notify_one();
        if is_full {
            self.filled.notify_one();
        }
        answer
    }

    /// Keeps commands in the queue from now on.
    pub(crate) fn hold(self: &Arc<Self>, until: Instant) -> QueueHold {
        let mut queue = self.queue.lock();
        queue.last_hold += 1;
        let number = queue.last_hold;
        queue.hold = Some((number, until));
        drop(queue);
        // An earlier hold may have a later deadline.
        self.arrived.notify_one();
        QueueHold { proposals: Arc::clone(self), number }
    }

    /// Rejects all queued and future commands.
    pub(crate) fn close(&self) {
        {
            let mut queue = self.queue.lock();
            queue.closed = true;
            queue.hold = None;
        }
        self.reject_queued();
        self.arrived.notify_one();
    }

    /// Rejects the queued commands, which Raft has not seen. The table's settings stay in the
    /// queue: they are proposed only once, and later commands depend on them.
    fn reject_queued(&self) {
        let mut queue = self.queue.lock();
        let is_kept = |waiting: &QueuedProposal| {
            matches!(waiting.proposal.command(), Some(command::Command::Configure(_)))
        };
        let all = std::mem::take(&mut queue.commands).into_iter();
        let (mut kept, mut rejected): (VecDeque<_>, VecDeque<_>) =
            all.partition(|waiting| !queue.closed && is_kept(waiting));
        // The newest settings replace all others.
        let newest = kept.pop_back();
        rejected.append(&mut kept);
        queue.bytes = newest.as_ref().map_or(0, |kept| kept.bytes);
        queue.commands.extend(newest);
        drop(queue);
        for waiting in rejected {
            waiting.respond(Err(ProposeError::Unavailable));
        }
    }

    fn is_closed(&self) -> bool {
        self.queue.lock().closed
    }

    /// Waits until commands arrive, or until a hold ends.
    async fn wait(&self) {
        // `backlog` removes a hold after its deadline.
        let hold = self.queue.lock().hold;
        match hold {
            Some((_, until)) => {
                let _ = tokio::time::timeout_at(until, self.arrived.notified()).await;
            }
            None => self.arrived.notified().await,
        }
    }

    fn complete_entry(&self) {
        let mut queue = self.queue.lock();
        queue.in_flight -= 1;
        if queue.in_flight == 0 && queue.commands.is_empty() {
            queue.commands.shrink_to(IDLE_CAPACITY);
        }
        drop(queue);
        self.completed.notify_waiters();
    }

    /// Lets the writes of other users pass those of a user whose evaluation has just taken this long.
    fn charge(&self, user: UserId, time: Duration) {
        self.queue.lock().fair_order.virtual_clocks.insert(user, clock::now() + time);
    }

    /// The writes of a user stay in the queue while it waits for memory.
    fn set_awaiting_memory(&self, user: UserId, is_waiting: bool) {
        let users = &mut self.queue.lock().fair_order.awaiting_memory;
        if is_waiting {
            users.insert(user);
        } else {
            users.remove(&user);
        }
    }

    /// None if the queue is held, or has nothing that may leave it.
    fn backlog(&self) -> Option<Backlog> {
        let mut queue = self.queue.lock();
        if queue.is_held() {
            return None;
        }
        let first = queue.commands.iter().find(|queued| queue.fair_order.is_ready(queued))?;
        Some(Backlog { bytes: queue.bytes, begins_with_write: first.is_write() })
    }

    /// Takes the proposals for one entry, up to `max_bytes` unless the first is larger. Either all of them are
    /// writes, or none. With `only`, they are the writes of that user. None while the queue is held.
    fn take(&self, max_bytes: usize, only: Option<UserId>) -> Option<Vec<QueuedProposal>> {
        let mut queue = self.queue.lock();
        if queue.is_held() {
            return None;
        }
        let Queue { commands, fair_order, .. } = &mut *queue;
        let skipped = if only.is_some() { Vec::new() } else { fair_order.skipped_users(commands) };
        let skips_none = only.is_none() && skipped.is_empty() && fair_order.prefetching.is_empty();
        let has_turn = |queued: &QueuedProposal| {
            let is_next = |user| only.map_or(!skipped.contains(&user), |only| only == user);
            skips_none || queued.user().is_none_or(is_next) && !fair_order.awaits_prefetch(queued)
        };
        let first = commands.iter().find(|queued| has_turn(queued))?;
        let mut bytes = 0;
        let mut count = 0;
        for next in commands.iter().filter(|queued| has_turn(queued)) {
            if next.is_write() != first.is_write() || count > 0 && bytes + next.bytes > max_bytes {
                break;
            }
            bytes += next.bytes;
            count += 1;
        }
        let mut taken =
            if skips_none { commands.drain(..count).collect() } else { extract(commands, count, has_turn) };
        queue.in_flight += 1;
        queue.bytes -= bytes;
        drop(queue);
        let now = clock::now();
        taken.iter_mut().for_each(|queued| queued.add_waiting_time(now));
        Some(taken)
    }

    /// Returns writes that had no effect to their places in the queue. Pipelines rely on their order.
    fn put_back(&self, writes: Vec<QueuedProposal>) {
        let Some((first, last)) = writes.first().zip(writes.last()) else { return };
        let mut queue = self.queue.lock();
        if queue.closed {
            writes.into_iter().for_each(|write| write.respond(Err(ProposeError::Unavailable)));
            return;
        }
        queue.bytes += writes.iter().map(|write| write.bytes).sum::<usize>();
        let earlier = queue.commands.partition_point(|queued| queued.number < first.number);
        let has_passed_others = queue.commands.get(earlier).is_some_and(|next| next.number < last.number);
        queue.commands.rotate_left(earlier);
        writes.into_iter().rev().for_each(|write| queue.commands.push_front(write));
        queue.commands.rotate_right(earlier);
        if has_passed_others {
            queue.commands.make_contiguous().sort_by_key(|queued| queued.number);
        }
    }
}

/// Removes the first `count` proposals that have their turn. The others keep their order.
fn extract(
    commands: &mut VecDeque<QueuedProposal>,
    count: usize,
    has_turn: impl Fn(&QueuedProposal) -> bool,
) -> Vec<QueuedProposal> {
    let mut taken = Vec::with_capacity(count);
    let mut skipped = Vec::new();
    while taken.len() < count
        && let Some(next) = commands.pop_front()
    {
        if has_turn(&next) { taken.push(next) } else { skipped.push(next) }
    }
    skipped.into_iter().rev().for_each(|queued| commands.push_front(queued));
    taken
}

/// Proposes an entry. The returned future is its result.
async fn submit(raft: &RaftHandle, entry: CommandBatch) -> impl Future<Output = EntryResult> + use<> {
    let (responder, outcome) = ProgressResponder::<TypeConfig, _>::complete_only();
    let data = EntryData(entry.encode_to_vec().into());
    let queued = raft.client_write_ff(data, Some(responder)).await;
    async move {
        match queued {
            // The group has stopped. It may have taken the entry before.
            Err(_) => Err(ProposeError::Unknown("the group stopped")),
            Ok(()) => match outcome.await {
                Ok(Ok(done)) => Ok(done.data.0),
                Ok(Err(error)) => Err(write_error(error)),
                Err(_) => Err(ProposeError::Unknown("the group stopped")),
            },
        }
    }
}

/// openraft did not propose a write that it rejects. A write that lost its place in the log may be
/// on some disks, and may still be committed.
fn write_error(error: ClientWriteError<TypeConfig>) -> ProposeError {
    match error {
        ClientWriteError::ForwardToLeader(forward) => match (forward.leader_id, forward.leader_node) {
            (None, None) => ProposeError::Unavailable,
            (_, location) => ProposeError::NotLeader(location),
        },
        ClientWriteError::LogEntryDiscarded(_) => ProposeError::Unknown("the leader changed"),
        ClientWriteError::ChangeMembershipError(_) | ClientWriteError::PreconditionFailed(_) => {
            ProposeError::Unavailable
        }
    }
}

#[cfg(test)]
mod tests {
    use internal::{PartitionRequest, Retry};
    use proto::v1::{GetResponse, Item, PutRequest};
    use runtime::memory::Purpose;
    use state_machine::partition::sessions::{Sessions, Verdict};
    use state_machine::sizes::MAX_ENTRY_BYTES;

    use super::*;

    #[tokio::test]
    async fn large_results_count_for_their_user_until_they_are_taken() {
        let user = UserId::named(b"eve");
        let write = Arc::new(Pool::new(1).empty_reservation(user.holder(Purpose::Peers)));
        let proposals = Proposals::default();
        let put = Proposal::operation(PutRequest::default());
        let receivers = [(); 5].map(|()| proposals.push(put.clone(), Some(Arc::clone(&write)), None));

        let pool = Pool::new(5 << 20);
        let item = Item { value: vec![0; 1 << 20].into(), ..Item::default() };
        let result = PartitionResponse::from(GetResponse { item: Some(item) });
        for queued in proposals.take(usize::MAX, None).unwrap() {
            queued.respond_applied(result.clone(), &pool);
        }
        assert_eq!(pool.used_by(user), 3 * result.encoded_len());

        let outcomes = receivers.map(|mut receiver| receiver.try_recv().unwrap().map(drop));
        assert!(
            matches!(
                outcomes,
                [Ok(()), Ok(()), Ok(()), Err(ProposeError::Unknown(_)), Err(ProposeError::Unknown(_))]
            ),
            "{outcomes:?}"
        );
        assert_eq!(pool.used(), 0);
    }

    #[tokio::test]
    async fn the_writes_of_rejected_entries_keep_their_order() {
        let proposals = Proposals::default();
        let put = Proposal::operation(PutRequest::default());
        (0..8).for_each(|_| drop(proposals.push(put.clone(), None, None)));
        let entries = [(); 3].map(|()| proposals.take(2 * put.bytes(), None).unwrap());
        entries.into_iter().for_each(|entry| proposals.put_back(entry));
        let numbers: Vec<u64> =
            proposals.take(usize::MAX, None).unwrap().iter().map(|write| write.number).collect();
        assert_eq!(numbers, [1, 2, 3, 4, 5, 6, 7, 8]);
    }

    /// The partition applied the first attempt, and dropped the client's session. The second
    /// attempt then waited for a leader.
    #[tokio::test(start_paused = true)]
    async fn a_retried_write_that_waited_in_the_queue_is_not_applied_again() {
        let applied_at_ms = 1_000_000;
        let waited_ms = 4_000;
        let proposals = Proposals::default();
        for attempt in [0, 1] {
            let retry = Retry { client: vec![7; 16].into(), sequence: 1, attempt, ..Retry::default() };
            let put = PartitionRequest { retry: Some(retry), ..PutRequest::default().into() };
            drop(proposals.push(Proposal::operation(put), None, None));
        }
        tokio::time::advance(Duration::from_millis(waited_ms)).await;
        let commands = proposals.take(MAX_ENTRY_BYTES, None).unwrap();

        let sessions = Sessions::from_watermark(0, applied_at_ms);
        let verdicts = commands.iter().map(|command| {
            let Some(WriteRequest::Operation { request, .. }) = command.proposal.write() else { panic!() };
            let retry = request.retry.as_ref().unwrap();
            sessions.judge(retry, 0, applied_at_ms + waited_ms)
        });
        let verdicts: Vec<_> = verdicts.collect();
        assert!(matches!(verdicts[..], [Verdict::BeginSession, Verdict::Unknown(_)]), "{verdicts:?}");
    }
}
