//! The messages that wait for a subscriber. Publishers never wait for it.

use std::collections::VecDeque;

use commands::reply::{Reply, Version};
use parking_lot::Mutex;
use storage_node::pub_sub::{Inbox, Message};
use storage_node::security::access::Caller;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use super::message_reply;
use crate::connection_memory::MemoryReservation;
use crate::resp::tracking::Invalidation;

/// A queue of this size accepts no further message, and its subscriber is disconnected. Redis has the same
/// limit by default.
const MAX_QUEUE_BYTES: usize = 32 << 20;

/// The published messages for one connection.
pub struct MessageQueue {
    state: Mutex<QueueState>,
    has_messages: Notify,
    /// Closes the connection, also while it is blocked in a write.
    kill: CancellationToken,
}

/// What a subscriber gets without a request.
pub enum Push {
    Message(Message),
    /// Another connection has redirected it.
    Invalidation(Invalidation),
}

struct QueueState {
    caller: Caller,
    messages: VecDeque<Push>,
    /// The queue reserves its own memory, because it grows while its connection is blocked.
    memory: MemoryReservation,
    /// Whether a message was rejected. No later one may be accepted.
    has_overflowed: bool,
}

impl MessageQueue {
    pub fn new(caller: Caller, memory: MemoryReservation, kill: CancellationToken) -> Self {
        let state = QueueState { caller, messages: VecDeque::new(), memory, has_overflowed: false };
        Self { state: Mutex::new(state), has_messages: Notify::new(), kill }
    }

    /// Changes the caller, and returns whether it is another one.
    pub fn set_caller(&self, caller: &Caller) -> bool {
        std::mem::replace(&mut self.state.lock().caller, caller.clone()) != *caller
    }

    /// Returns false if the queue is full or the connection is closed.
    pub fn add(&self, message: Push) -> bool {
        let mut state = self.state.lock();
        if state.has_overflowed || self.kill.is_cancelled() {
            return false;
        }
        if state.memory.bytes() >= MAX_QUEUE_BYTES || state.memory.grow(held_bytes(&message)).is_err() {
            state.has_overflowed = true;
            return false;
        }
        state.messages.push_back(message);
        self.has_messages.notify_one();
        true
    }

    /// Takes the oldest message.
    pub fn pop(&self) -> Option<Push> {
        let mut state = self.state.lock();
        let Some(message) = state.messages.pop_front() else {
            state.messages.shrink_to(16);
            return None;
        };
        let bytes = state.memory.bytes().saturating_sub(held_bytes(&message));
        // Releasing memory never fails.
        let _ = state.memory.resize(bytes);
        Some(message)
    }

    /// Takes all messages.
    pub fn take_all(&self) -> VecDeque<Push> {
        let mut state = self.state.lock();
        // Releasing memory never fails.
        let _ = state.memory.resize(0);
        std::mem::take(&mut state.messages)
    }

    /// Waits until there is a message. Cancel safe.
    pub async fn wait(&self) {
        while self.is_empty() {
            self.has_messages.notified().await;
        }
    }

    fn is_empty(&self) -> bool {
        self.state.lock().messages.is_empty()
    }
}

impl Inbox for MessageQueue {
    fn caller(&self) -> Caller {
        self.state.lock().caller.clone()
    }

    fn push(&self, message: Message) -> bool {
        self.add(Push::Message(message))
    }

    fn disconnect(&self) -> bool {
        // With the lock, only one of several publishers finds the connection open.
        let _state = self.state.lock();
        let was_open = !self.kill.is_cancelled();
        self.kill.cancel();
        was_open
    }
}

impl Push {
    pub fn into_reply(self, version: Version) -> Reply {
        match self {
            Self::Message(message) => message_reply(message),
            Self::Invalidation(invalidation) => invalidation.into_reply(version),
        }
    }
}

fn held_bytes(push: &Push) -> usize {
    size_of::<Push>()
        + match push {
            Push::Message(message) => message.channel.len() + message.payload.len(),
            Push::Invalidation(Invalidation::Key(key)) => key.len(),
            Push::Invalidation(Invalidation::All) => 0,
        }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bytes::Bytes;
    use proto::v1::SubscriptionKind;
    use storage_node::observability::Protocol;

    use super::*;
    use crate::connection_memory::ConnectionMemory;
    use crate::connections::{ClientConnection, Connections};

    fn queue(max_bytes: usize) -> (MessageQueue, Arc<Connections>) {
        let connections = Connections::new(1, max_bytes);
        let permit = connections.admit(ClientConnection::local(Protocol::Redis)).unwrap();
        let memory = ConnectionMemory::new(permit).empty_reservation();
        (MessageQueue::new(Caller::Anonymous, memory, CancellationToken::new()), connections)
    }

    #[test]
    fn a_queue_ends_at_its_own_limit_or_at_that_of_all_connections() {
        let subscription = Bytes::new();
        let channel = Bytes::new();
        let payload = Bytes::from(vec![0; 1 << 20]);
        let message = Message { kind: SubscriptionKind::Channel, subscription, channel, payload };
        // One user gets three quarters of the pool.
        for (max_bytes, expected) in [(1 << 30, 32), (4 << 20, 3)] {
            let (queue, connections) = queue(max_bytes);
            assert_eq!((0..100).filter(|_| queue.push(message.clone())).count(), expected);
            assert!(connections.reserved_bytes() > (expected - 1) << 20);
            assert_eq!(std::iter::from_fn(|| queue.pop()).count(), expected);
            assert_eq!(connections.reserved_bytes(), 0);
            assert!(!queue.push(message.clone()), "a message after a gap is rejected");
        }
    }
}
