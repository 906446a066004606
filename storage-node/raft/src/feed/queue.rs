//! The recent changes that match one interest.
//!
//! All queues share one copy of a change, which has its own reservation. A queue reserves only its references.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use parking_lot::Mutex;
use placement::PartitionId;
use runtime::memory::Reservation;
use state_machine::change::{ChangeRef, OwnedChange};
use state_machine::watch::interest::Interest;

use crate::signal::Signal;

/// The maximum size of the changes in one queue.
pub(super) const MAX_QUEUE_BYTES: usize = 256 << 10;
/// The fewest references that a queue has room for.
const MIN_CAPACITY: usize = 4;

#[derive(Debug)]
pub(super) struct Queue {
    pub interest: Interest,
    state: Mutex<State>,
}

/// A change in one or more queues.
#[derive(Debug)]
pub struct QueuedChange {
    pub owned: OwnedChange,
    memory: Reservation,
}

#[derive(Debug)]
struct State {
    /// The queue has all matching changes after this revision.
    since: u64,
    changes: VecDeque<Arc<QueuedChange>>,
    /// The size of the changes.
    bytes: usize,
    /// The capacity of `changes`.
    memory: Reservation,
    wake_pending: bool,
    subscribers: HashMap<u64, (PartitionId, Arc<Signal>)>,
    next_subscriber: u64,
}

/// Appends a change to queues, or marks it as missing in them. Adds those that now need a wake-up to `changed`.
/// Returns how often it has visited a queue.
pub(super) fn push_to_all(seen: &ChangeRef, queues: &[&Arc<Queue>], changed: &mut Vec<Arc<Queue>>) -> usize {
    let Some(first) = queues.first() else { return 0 };
    let bytes = size_of::<QueuedChange>() + seen.size();
    let mut memory = first.state.lock().memory.empty_copy();
    let mut visits = queues.len();
    while bytes <= MAX_QUEUE_BYTES && memory.resize(bytes).is_err() {
        visits += queues.len();
        if queues.iter().filter(|queue| queue.state.lock().drop_older_half()).count() == 0 {
            break;
        }
    }
    let owned = (memory.bytes() > 0).then(|| seen.to_owned_change()).flatten();
    let change = owned.map(|owned| Arc::new(QueuedChange { owned, memory }));
    for queue in queues {
        let mut state = queue.state.lock();
        if !change.as_ref().is_some_and(|change| state.push(change)) {
            let since = state.since.max(seen.revision());
            state.clear_up_to(since);
        }
        if !std::mem::replace(&mut state.wake_pending, true) {
            changed.push(Arc::clone(queue));
        }
    }
    visits
}

impl Queue {
    pub(crate) fn new(interest: Interest, since: u64, memory: Reservation) -> Self {
        let state = State {
            since,
            changes: VecDeque::new(),
            bytes: 0,
            memory,
            wake_pending: false,
            subscribers: HashMap::new(),
            next_subscriber: 0,
        };
        Self { interest, state: Mutex::new(state) }
    }

    /// Returns the id of the new subscriber.
    pub(crate) fn subscribe(&self, partition: PartitionId, signal: &Arc<Signal>) -> u64 {
        let state = &mut *self.state.lock();
        state.next_subscriber += 1;
        state.subscribers.insert(state.next_subscriber, (partition, Arc::clone(signal)));
        state.next_subscriber
    }

    /// Returns whether it was the last subscriber.
    pub(crate) fn unsubscribe(&self, subscriber: u64) -> bool {
        let subscribers = &mut self.state.lock().subscribers;
        subscribers.remove(&subscriber);
        if subscribers.len() < subscribers.capacity() / 4 {
            subscribers.shrink_to_fit();
        }
        subscribers.is_empty()
    }

    pub(crate) fn between(&self, after: u64, up_to: u64) -> Option<Vec<Arc<QueuedChange>>> {
        let state = self.state.lock();
        if state.since > after {
            return None;
        }
        let from = state.changes.partition_point(|queued| queued.revision() <= after);
        Some(state.changes.range(from..).take_while(|queued| queued.revision() <= up_to).cloned().collect())
    }

    pub(crate) fn clear_up_to(&self, revision: u64) {
        self.state.lock().clear_up_to(revision);
    }

    pub(crate) fn wake(&self) {
        let mut state = self.state.lock();
        state.wake_pending = false;
        state.subscribers.values().for_each(|(partition, signal)| signal.raise(*partition));
    }
}

impl QueuedChange {
    fn revision(&self) -> u64 {
        self.owned.change.revision
    }
}

impl State {
    /// Returns false if there is no memory for the reference.
    fn push(&mut self, change: &Arc<QueuedChange>) -> bool {
        while self.bytes + change.memory.bytes() > MAX_QUEUE_BYTES && self.drop_older_half() {}
        if self.changes.len() == self.changes.capacity() && !self.grow() && !self.drop_older_half() {
            return false;
        }
        self.bytes += change.memory.bytes();
        self.changes.push_back(Arc::clone(change));
        true
    }

    fn grow(&mut self) -> bool {
        let capacity = MIN_CAPACITY.max(2 * self.changes.capacity());
        let has_memory = self.memory.resize(capacity * size_of::<Arc<QueuedChange>>()).is_ok();
        if has_memory {
            self.changes.reserve_exact(capacity - self.changes.len());
        }
        has_memory
    }

    /// Returns false if the queue was empty. The rest of a revision may stay, but no subscriber gets it.
    fn drop_older_half(&mut self) -> bool {
        let count = self.changes.len().div_ceil(2);
        for dropped in self.changes.drain(..count) {
            self.since = self.since.max(dropped.revision());
            self.bytes -= dropped.memory.bytes();
        }
        count > 0
    }

    fn clear_up_to(&mut self, revision: u64) {
        self.changes = VecDeque::new();
        self.bytes = 0;
        self.memory.force_resize(0);
        self.since = revision;
    }
}
