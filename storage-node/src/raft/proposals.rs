//! Batches the commands of a group into log entries.
//!
//! While an entry is in flight, new commands are queued, and become the next entry together. So an idle
//! group responds at once, and a busy group writes large entries. Over a slow network, the next entry
//! does not wait for the result: see [`pacer`]. Entries are proposed in the order of the commands.
//!
//! Redis commands are not logged. The leader runs them first, and the entry has their effects: see [`evaluation`].
//!
//! A [`QueueHold`] keeps new commands in the queue for a moment, so that the state does not change.

use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use commands::scripts::ScriptEngine;
use openraft::errors::ClientWriteError;
use openraft::impls::ProgressResponder;
use parking_lot::Mutex;
use prost::Message;
use proto::OperationKind;
use proto::v1::{Command, CommandBatch, ExecuteRequest, Operation, command};
use state_machine::partition::CommandResult;
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

use super::group::RaftHandle;
use super::type_config::{EntryData, ReplicaLocation, TypeConfig};
use crate::seams::clock;

mod entry_slots;
mod evaluation;
mod pacer;
mod proposer;
mod recent_writes;

pub use entry_slots::EntrySlots;
pub use evaluation::Evaluation;
pub use proposer::Proposer;
pub use recent_writes::RecentWrites;

/// The maximum size of an entry with more than one command.
const MAX_ENTRY_BYTES: usize = 1 << 20;

/// Added to the age of retried writes. It covers the way to this node, and the difference between
/// the clocks of two leaders.
const RETRY_AGE_MARGIN: Duration = Duration::from_secs(2);

/// Why a command has no result.
#[derive(Debug, Clone, thiserror::Error)]
pub enum ProposeError {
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

type Reply = oneshot::Sender<Result<CommandResult, ProposeError>>;
type EntryResult = Result<Vec<CommandResult>, ProposeError>;

/// The memory that a command occupies on the node. It is held until the command has a result.
pub type MemoryReservation = Option<Box<dyn Send>>;

struct QueuedCommand {
    command: Command,
    bytes: usize,
    reply: PendingReply,
    /// Runs the scripts among Redis commands.
    scripts: Option<Arc<dyn ScriptEngine>>,
    /// What was added to the age of a retried write. A request can return to the queue.
    added_age: Duration,
}

impl QueuedCommand {
    /// The Redis commands that the leader must evaluate.
    fn request(&self) -> Option<&ExecuteRequest> {
        match &self.command.command {
            Some(command::Command::Operation(Operation {
                operation: Some(OperationKind::Execute(request)),
            })) => Some(request),
            _ => None,
        }
    }

    fn is_operation(&self) -> bool {
        matches!(self.command.command, Some(command::Command::Operation(_)))
    }
}

/// The receiver of a command's result, and the memory that the command occupies.
struct PendingReply {
    reply: Reply,
    queued_at: Instant,
    _reservation: MemoryReservation,
}

/// The queued commands of a group.
#[derive(Default)]
pub struct Proposals {
    queue: Mutex<Queue>,
    /// Commands have arrived, or a hold has changed.
    arrived: Notify,
    /// The queued commands may fill an entry.
    filled: Notify,
    /// An entry has its result.
    completed: Notify,
}

#[derive(Default)]
struct Queue {
    commands: VecDeque<QueuedCommand>,
    /// Their size.
    bytes: usize,
    /// How many of them the leader must evaluate.
    requests: usize,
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
pub struct QueueHold {
    proposals: Arc<Proposals>,
    number: u64,
}

impl QueueHold {
    /// Waits until the entries that were proposed before the hold have their results. A successful
    /// entry is applied by then.
    pub async fn entries_completed(&self) {
        loop {
            let completed = self.proposals.completed.notified();
            if self.proposals.queue.lock().in_flight == 0 {
                return;
            }
            completed.await;
        }
    }

    /// Whether no command has left the queue since the hold began.
    pub fn is_active(&self) -> bool {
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

impl Proposals {
    /// Queues a command behind all earlier ones. Dropping the receiver does not cancel it.
    pub fn push(
        &self,
        command: Command,
        reservation: MemoryReservation,
        scripts: Option<Arc<dyn ScriptEngine>>,
    ) -> oneshot::Receiver<Result<CommandResult, ProposeError>> {
        let (reply, answer) = oneshot::channel();
        let bytes = command.encoded_len();
        let mut queue = self.queue.lock();
        if queue.closed {
            let _ = reply.send(Err(ProposeError::Unavailable));
            return answer;
        }
        let reply = PendingReply { reply, queued_at: clock::now(), _reservation: reservation };
        let queued = QueuedCommand { command, bytes, reply, scripts, added_age: Duration::ZERO };
        queue.requests += usize::from(queued.request().is_some());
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
    pub fn hold(self: &Arc<Self>, until: Instant) -> QueueHold {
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
    pub fn close(&self) {
        {
            let mut queue = self.queue.lock();
            (queue.closed, queue.hold) = (true, None);
        }
        self.reject_queued();
        self.arrived.notify_one();
    }

    /// Rejects the queued commands, which Raft has not seen. The table's settings stay in the
    /// queue: they are proposed only once, and later commands depend on them.
    fn reject_queued(&self) {
        let mut queue = self.queue.lock();
        let is_kept =
            |waiting: &QueuedCommand| matches!(waiting.command.command, Some(command::Command::Configure(_)));
        let all = std::mem::take(&mut queue.commands).into_iter();
        let (mut kept, mut rejected): (VecDeque<_>, VecDeque<_>) =
            all.partition(|waiting| !queue.closed && is_kept(waiting));
        // The newest settings replace all others.
        let newest = kept.pop_back();
        rejected.append(&mut kept);
        queue.bytes = newest.as_ref().map_or(0, |kept| kept.bytes);
        queue.requests = 0;
        queue.commands.extend(newest);
        drop(queue);
        for waiting in rejected {
            let _ = waiting.reply.reply.send(Err(ProposeError::Unavailable));
        }
    }

    fn is_closed(&self) -> bool {
        self.queue.lock().closed
    }

    /// Waits until commands arrive, or until a hold ends.
    async fn wait(&self) {
        // `ready_bytes` removes a hold after its deadline.
        let hold = self.queue.lock().hold;
        match hold {
            Some((_, until)) => {
                let _ = tokio::time::timeout_at(until, self.arrived.notified()).await;
            }
            None => self.arrived.notified().await,
        }
    }

    fn complete_entry(&self) {
        self.queue.lock().in_flight -= 1;
        self.completed.notify_waiters();
    }

    /// The size of the queued commands. None if there are none, or while they are held.
    fn ready_bytes(&self) -> Option<usize> {
        let mut queue = self.queue.lock();
        (!queue.is_held() && !queue.commands.is_empty()).then_some(queue.bytes)
    }

    fn has_requests(&self) -> bool {
        self.queue.lock().requests > 0
    }

    /// Takes the queued commands, up to `max_bytes` unless the first is larger. None while they are held.
    ///
    /// Effects come first in their entry. So Redis commands may overtake other operations, whose clients cannot
    /// depend on that order, but they share no entry with commands such as new settings.
    fn take(&self, max_bytes: usize, may_evaluate: bool) -> Option<Vec<QueuedCommand>> {
        let mut queue = self.queue.lock();
        if queue.is_held() {
            return None;
        }
        let (mut taken, mut bytes, mut requests, mut takes_requests) = (Vec::new(), 0, 0, may_evaluate);
        while let Some(next) = queue.commands.pop_front_if(|next| {
            let is_allowed =
                if next.request().is_some() { takes_requests } else { requests == 0 || next.is_operation() };
            is_allowed && (taken.is_empty() || bytes + next.bytes <= max_bytes)
        }) {
            bytes += next.bytes;
            requests += usize::from(next.request().is_some());
            takes_requests &= next.is_operation();
            taken.push(next);
        }
        if taken.is_empty() {
            return None;
        }
        queue.in_flight += 1;
        queue.bytes -= bytes;
        queue.requests -= requests;
        drop(queue);
        taken.iter_mut().for_each(add_waiting_time);
        Some(taken)
    }

    /// Returns Redis commands that had no effect to the front of the queue.
    fn put_back(&self, requests: Vec<QueuedCommand>) {
        let mut queue = self.queue.lock();
        for request in requests.into_iter().rev() {
            if queue.closed {
                let _ = request.reply.reply.send(Err(ProposeError::Unavailable));
            } else {
                (queue.bytes, queue.requests) = (queue.bytes + request.bytes, queue.requests + 1);
                queue.commands.push_front(request);
            }
        }
    }
}

/// Adds the time in the queue to the age of a retried write. All replicas decide by it whether a
/// write may be older than a client session that was dropped.
fn add_waiting_time(queued: &mut QueuedCommand) {
    if let Some(command::Command::Operation(operation)) = &mut queued.command.command
        && let Some(kind) = &mut operation.operation
    {
        let age = queued.reply.queued_at.elapsed() + RETRY_AGE_MARGIN;
        let added = age.saturating_sub(std::mem::replace(&mut queued.added_age, age));
        kind.add_retry_age(u64::try_from(added.as_micros().div_ceil(1000)).unwrap_or(u64::MAX));
    }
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
            (_, place) => ProposeError::NotLeader(place),
        },
        ClientWriteError::LogEntryDiscarded(_) => ProposeError::Unknown("the leader changed"),
        ClientWriteError::ChangeMembershipError(_) | ClientWriteError::PreconditionFailed(_) => {
            ProposeError::Unavailable
        }
    }
}

fn distribute(written: EntryResult, replies: Vec<PendingReply>) {
    match written {
        Ok(answers) => {
            for (reply, answer) in replies.into_iter().zip(answers) {
                let _ = reply.reply.send(Ok(answer));
            }
        }
        Err(error) => {
            for reply in replies {
                let _ = reply.reply.send(Err(error.clone()));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proto::v1::{PutRequest, Retry};
    use state_machine::partition::sessions::{Sessions, Verdict};

    use super::*;

    /// The partition applied the first attempt, and dropped the client's session. The second
    /// attempt then waited for a leader.
    #[tokio::test(start_paused = true)]
    async fn a_retried_write_that_waited_in_the_queue_is_not_applied_again() {
        let (applied_at_ms, waited_ms) = (1_000_000, 4_000);
        let proposals = Proposals::default();
        for attempt in [0, 1] {
            let retry = Retry { client: vec![7; 16].into(), sequence: 1, attempt, ..Retry::default() };
            let put = PutRequest { retry: Some(retry), ..PutRequest::default() };
            let command = Some(command::Command::Operation(put.into()));
            drop(proposals.push(Command { command }, None, None));
        }
        tokio::time::advance(Duration::from_millis(waited_ms)).await;
        let commands = proposals.take(MAX_ENTRY_BYTES, true).unwrap();

        let sessions = Sessions::from_watermark(applied_at_ms);
        let verdicts = commands.iter().map(|command| {
            let Some(command::Command::Operation(operation)) = &command.command.command else { panic!() };
            let retry = operation.operation.as_ref().unwrap().retry().unwrap();
            sessions.judge(retry, applied_at_ms + waited_ms)
        });
        let verdicts: Vec<_> = verdicts.collect();
        assert!(matches!(verdicts[..], [Verdict::Apply, Verdict::Unknown(_)]), "{verdicts:?}");
    }
}
