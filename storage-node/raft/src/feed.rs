//! The change feed of a group: recent changes, dispatched to the queues of matching interests.
//!
//! Applying an entry only adds its changes to an inbox. While there are subscribers, a task empties it:
//! it matches each change against the interests, once per distinct interest, and appends one copy to the
//! matching queues. Changes are missing in a queue if it is full, if there is no memory, or if the task
//! has no steps left for them. Subscribers that have not read them use history instead.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;
use placement::PartitionId;
use state_machine::change::ChangeRef;
use state_machine::partition::history::FeedChanges;
use state_machine::watch::interest::Interest;
use tokio::sync::Notify;

use self::index::Index;
use self::queue::Queue;
pub use self::queue::QueuedChange;
use runtime::memory::Reservation;

use super::signal::Signal;

mod index;
mod queue;

/// The maximum size of changes that are not dispatched yet.
const MAX_INBOX_BYTES: usize = 8 << 20;

/// The recent changes of a group.
#[derive(Debug, Default)]
pub struct Feed {
    inbox: Mutex<Inbox>,
    arrived: Notify,
    /// All changes up to this revision are in the queues of the matching interests.
    dispatched_up_to: AtomicU64,
    index: Mutex<Index>,
    closed: AtomicBool,
}

#[derive(Debug, Default)]
struct Inbox {
    /// Whether there are subscribers. Without them the inbox stays empty.
    has_subscribers: bool,
    changes: Vec<FeedChanges>,
    bytes: usize,
    /// The partition's revision after these changes.
    counter: u64,
    /// Changes are missing, because the inbox was full or a snapshot was installed.
    gap: bool,
}

/// A subscription to an interest. It ends when this is dropped.
#[derive(Debug)]
pub struct Subscription {
    feed: Arc<Feed>,
    queue: Arc<Queue>,
    subscriber: u64,
}

impl Feed {
    /// Publishes the changes of applied entries and the partition's new revision. Never waits.
    pub(crate) fn publish(&self, fresh: Vec<FeedChanges>, counter: u64) {
        let mut inbox = self.inbox.lock();
        inbox.counter = counter;
        if !inbox.has_subscribers {
            self.dispatched_up_to.store(counter, Ordering::Release);
            return;
        }
        // Most entries of a table that is watched only for its messages have none.
        if fresh.is_empty() && !inbox.gap {
            return;
        }
        inbox.bytes += fresh.iter().map(FeedChanges::size).sum::<usize>();
        if inbox.bytes > MAX_INBOX_BYTES {
            inbox.changes.clear();
            inbox.gap = true;
        }
        if !inbox.gap {
            inbox.changes.extend(fresh);
        }
        drop(inbox);
        self.arrived.notify_one();
    }

    /// Marks changes up to this revision as missing in all queues: a snapshot was installed, another
    /// partition was merged into this one, or history has just been enabled. Watches that have not sent
    /// them yet read them from history, or learn that they are not available.
    pub(crate) fn mark_incomplete(&self, counter: u64) {
        let mut index = self.index.lock();
        index.complete_since = counter;
        // Immediately, not with the next dispatch: the new ownership is published before that.
        index.queues().for_each(|queue| queue.clear_up_to(counter));
        let mut inbox = self.inbox.lock();
        inbox.changes.clear();
        inbox.gap = inbox.has_subscribers;
        // The dispatcher may take the gap before the next call of `publish`.
        inbox.counter = counter;
    }

    /// Closes the feed. There will be no more changes.
    pub(crate) fn close(&self) {
        self.closed.store(true, Ordering::Release);
        self.arrived.notify_one();
        self.index.lock().queues().for_each(|queue| queue.wake());
    }

    pub fn is_closed(&self) -> bool {
        self.closed.load(Ordering::Acquire)
    }

    /// All changes up to this revision are in the queues of the matching interests.
    pub fn dispatched_up_to(&self) -> u64 {
        self.dispatched_up_to.load(Ordering::Acquire)
    }

    /// Subscribes to an interest. From now on matching changes raise the signal. A new queue counts its
    /// changes in `memory`.
    pub fn subscribe(
        self: &Arc<Self>,
        interest: &Interest,
        partition: PartitionId,
        signal: &Arc<Signal>,
        memory: Reservation,
    ) -> Subscription {
        let mut index = self.index.lock();
        // Earlier changes are on disk. Later ones arrive through the inbox.
        self.inbox.lock().has_subscribers = true;
        let queue = index.queue_for(interest, self.dispatched_up_to(), memory);
        let subscriber = queue.subscribe(partition, signal);
        if !std::mem::replace(&mut index.running, true) {
            tokio::spawn(Arc::clone(self).dispatch());
        }
        Subscription { feed: Arc::clone(self), queue, subscriber }
    }

    /// Dispatches changes as long as there are subscribers.
    async fn dispatch(self: Arc<Self>) {
        while !self.is_closed() {
            self.arrived.notified().await;
            if !self.dispatch_inbox() {
                return;
            }
            // Otherwise a steady stream of writes would keep this task on its thread.
            tokio::task::yield_now().await;
        }
        self.inbox.lock().changes = Vec::new();
    }

    /// Empties the inbox. Returns whether there are still subscribers.
    fn dispatch_inbox(&self) -> bool {
        let mut index = self.index.lock();
        let (fresh, counter, gap) = {
            let mut inbox = self.inbox.lock();
            inbox.has_subscribers = !index.is_empty();
            index.running = inbox.has_subscribers;
            if !inbox.has_subscribers {
                // Under the lock, so before the next change arrives: without subscribers a
                // change counts as dispatched immediately.
                self.dispatched_up_to.store(inbox.counter, Ordering::Release);
            }
            inbox.bytes = 0;
            (std::mem::take(&mut inbox.changes), inbox.counter, std::mem::take(&mut inbox.gap))
        };
        if !index.running {
            return false;
        }
        let changed =
            if gap { index.skip_to(counter) } else { index.dispatch(&sort_changes(fresh), counter) };
        self.dispatched_up_to.store(counter, Ordering::Release);
        drop(index);
        changed.iter().for_each(|queue| queue.wake());
        true
    }

    fn unsubscribe(&self, queue: &Queue, subscriber: u64) {
        let mut index = self.index.lock();
        if queue.unsubscribe(subscriber) {
            index.remove(&queue.interest);
            if index.is_empty() {
                self.arrived.notify_one();
            }
        }
    }
}

/// The changes of several entries and buckets, ordered by revision.
fn sort_changes(fresh: Vec<FeedChanges>) -> Vec<ChangeRef> {
    let mut all: Vec<ChangeRef> = fresh
        .into_iter()
        .flat_map(|FeedChanges { bucket, set }| {
            (0..set.changes.len()).filter_map(move |at| ChangeRef::new(bucket, Arc::clone(&set), at))
        })
        .collect();
    all.sort_by_key(ChangeRef::position);
    all
}

impl Subscription {
    /// The matching changes after one revision and up to another, which must be dispatched. None:
    /// the oldest of them are only in history.
    pub fn between(&self, after: u64, up_to: u64) -> Option<Vec<Arc<QueuedChange>>> {
        self.queue.between(after, up_to)
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.feed.unsubscribe(&self.queue, self.subscriber);
    }
}

#[cfg(test)]
mod tests;
