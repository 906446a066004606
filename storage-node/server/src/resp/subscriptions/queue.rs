//! The messages that wait for a subscriber. Publishers never wait for it.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;
use pub_sub::{Inbox, Message};
use redis_commands::reply::{Reply, Version};
use runtime::memory::{Account, Claim, SharedAllocation};
use runtime::security::access::Caller;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use super::message_reply;
use crate::connection_memory::MemoryReservation;
use crate::resp::tracking::Invalidation;

/// A queue of this size accepts no further message, and its subscriber is disconnected. Redis has the same
/// limit by default.
const MAX_QUEUE_BYTES: usize = 32 << 20;
/// The memory of a message without its text. The queue has up to twice the capacity that it needs.
const SLOT_BYTES: usize = 2 * size_of::<QueuedPush>();
/// An empty queue keeps room for this many messages.
const MIN_CAPACITY: usize = 16;

/// The published messages for one connection.
pub(crate) struct MessageQueue {
    state: Mutex<QueueState>,
    /// The queue reserves its own memory, because it grows while its connection is blocked.
    memory: Arc<QueueMemory>,
    has_messages: Notify,
    /// Closes the connection, also while it is blocked in a write.
    kill: CancellationToken,
}

/// What a subscriber gets without a request.
pub(crate) enum Push {
    Message(Message),
    /// Another connection has redirected it.
    Invalidation(Invalidation),
}

/// A message that has left the queue. A large one counts until its claim is dropped.
pub(crate) struct QueuedPush {
    pub push: Push,
    pub claim: Option<Claim>,
}

struct QueueMemory(Mutex<MemoryReservation>);

struct QueueState {
    caller: Caller,
    messages: VecDeque<QueuedPush>,
    /// The size of the messages, also of those that count for other connections.
    bytes: usize,
    /// Whether a message was rejected. No later one may be accepted.
    has_overflowed: bool,
}

impl MessageQueue {
    pub(crate) fn new(caller: Caller, memory: MemoryReservation, kill: CancellationToken) -> Self {
        let state = QueueState { caller, messages: VecDeque::new(), bytes: 0, has_overflowed: false };
        let memory = Arc::new(QueueMemory(Mutex::new(memory)));
        Self { state: Mutex::new(state), memory, has_messages: Notify::new(), kill }
    }

    /// Changes the caller, and returns whether it is another one.
    pub(crate) fn set_caller(&self, caller: &Caller) -> bool {
        std::mem::replace(&mut self.state.lock().caller, caller.clone()) != *caller
    }

    /// Returns false if the queue is full or the connection is closed.
    pub(crate) fn add(&self, push: Push) -> bool {
        self.add_shared(push, None)
    }

    /// Takes the oldest message.
    pub(crate) fn pop(&self) -> Option<QueuedPush> {
        let mut state = self.state.lock();
        let queued = state.messages.pop_front()?;
        state.bytes -= size_of::<Push>() + queued.push.bytes();
        self.memory.release(queued.own_bytes());
        let length = state.messages.len();
        if state.messages.capacity() > MIN_CAPACITY.max(3 * length) {
            state.messages.shrink_to(MIN_CAPACITY.max(2 * length));
        }
        Some(queued)
    }

    /// Takes the messages that are queued now.
    pub(crate) fn take_all(&self) -> Vec<Push> {
        let count = self.state.lock().messages.len();
        (0..count).map_while(|_| Some(self.pop()?.push)).collect()
    }

    /// Waits until there is a message. Cancel safe.
    pub(crate) async fn wait(&self) {
        while self.is_empty() {
            self.has_messages.notified().await;
        }
    }

    fn add_shared(&self, push: Push, allocation: Option<&Arc<SharedAllocation>>) -> bool {
        let mut state = self.state.lock();
        if state.has_overflowed || self.kill.is_cancelled() {
            return false;
        }
        let queued = (state.bytes < MAX_QUEUE_BYTES).then(|| self.reserve(push, allocation)).flatten();
        let Some(queued) = queued else {
            state.has_overflowed = true;
            return false;
        };
        state.bytes += size_of::<Push>() + queued.push.bytes();
        state.messages.push_back(queued);
        self.has_messages.notify_one();
        true
    }

    fn reserve(&self, push: Push, allocation: Option<&Arc<SharedAllocation>>) -> Option<QueuedPush> {
        let claim = match allocation {
            Some(allocation) => Some(allocation.claim(self.memory.clone())?),
            None => None,
        };
        Some(QueuedPush { push, claim }).filter(|queued| self.memory.reserve(queued.own_bytes()))
    }

    fn is_empty(&self) -> bool {
        self.state.lock().messages.is_empty()
    }
}

impl Inbox for MessageQueue {
    fn caller(&self) -> Caller {
        self.state.lock().caller.clone()
    }

    fn push(&self, message: Message, allocation: Option<&Arc<SharedAllocation>>) -> bool {
        self.add_shared(Push::Message(message), allocation)
    }

    fn disconnect(&self) -> bool {
        // With the lock, only one of several publishers finds the connection open.
        let _state = self.state.lock();
        let was_open = !self.kill.is_cancelled();
        self.kill.cancel();
        was_open
    }
}

impl Account for QueueMemory {
    fn reserve(&self, bytes: usize) -> bool {
        self.0.lock().grow(bytes).is_ok()
    }

    fn take_over(&self, bytes: usize) {
        self.0.lock().grow_anyway(bytes);
    }

    fn release(&self, bytes: usize) {
        let mut memory = self.0.lock();
        let rest = memory.bytes() - bytes;
        // Releasing memory never fails.
        let _ = memory.resize(rest);
    }
}

impl QueuedPush {
    /// The memory without that of the claim.
    fn own_bytes(&self) -> usize {
        SLOT_BYTES + if self.claim.is_some() { 0 } else { self.push.bytes() }
    }
}

impl Push {
    pub(crate) fn into_reply(self, version: Version) -> Reply {
        match self {
            Self::Message(message) => message_reply(message),
            Self::Invalidation(invalidation) => invalidation.into_reply(version),
        }
    }

    fn bytes(&self) -> usize {
        match self {
            Self::Message(message) => message.channel.len() + message.payload.len(),
            Self::Invalidation(Invalidation::Key(key)) => key.len(),
            Self::Invalidation(Invalidation::All) => 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use internal::SubscriptionKind;
    use runtime::observability::Protocol;

    use super::*;
    use crate::connection_memory::ConnectionMemory;
    use crate::connections::{ALLOWANCE_BYTES, ClientConnection, Connections};

    const MIB: usize = 1 << 20;

    fn queue(connections: &Arc<Connections>) -> MessageQueue {
        let permit = connections.admit(ClientConnection::local(Protocol::Redis)).unwrap();
        let memory = ConnectionMemory::new(permit).empty_reservation();
        MessageQueue::new(Caller::Anonymous, memory, CancellationToken::new())
    }

    /// Returns the number of queues that have accepted a large message.
    fn publish(queues: &[MessageQueue]) -> usize {
        let subscription = Bytes::new();
        let channel = Bytes::new();
        let payload = Bytes::from(vec![0; MIB]);
        let message = Message { kind: SubscriptionKind::Channel, subscription, channel, payload };
        let allocation = SharedAllocation::new(MIB);
        queues.iter().filter(|queue| queue.push(message.clone(), allocation.as_ref())).count()
    }

    #[test]
    fn a_queue_ends_at_its_own_limit_or_at_that_of_all_connections() {
        // One user gets three quarters of the pool.
        for (max_bytes, expected) in [(1 << 30, 32), (4 << 20, 3)] {
            let connections = Connections::new(1, max_bytes);
            let queues = [queue(&connections)];
            assert_eq!((0..100).map(|_| publish(&queues)).sum::<usize>(), expected);
            assert!(connections.reserved_bytes() > (expected - 1) << 20);
            assert_eq!(queues[0].take_all().len(), expected);
            assert_eq!(connections.reserved_bytes(), 0);
            assert_eq!(publish(&queues), 0, "a message after a gap is rejected");
        }
    }

    #[test]
    fn a_message_counts_once_until_its_last_subscriber_has_taken_it() {
        let connections = Connections::new(100, 4 * MIB);
        let queues: Vec<_> = (0..10).map(|_| queue(&connections)).collect();
        assert_eq!(publish(&queues), 10);
        for number in [0, 9, 4, 8, 1, 2, 7, 6, 5, 3] {
            let reserved = connections.reserved_bytes();
            assert!((MIB - ALLOWANCE_BYTES..MIB).contains(&reserved), "{reserved}");
            assert!(queues[number].pop().is_some());
        }
        assert_eq!(connections.reserved_bytes(), 0);
    }
}
