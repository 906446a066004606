//! The change feed of a group: recent changes, dispatched to the queues of matching interests.
//!
//! Applying an entry only adds its changes to an inbox. While there are subscribers, a task matches
//! each change against the interests, once per distinct interest, and appends it to the matching
//! queues. A queue that exceeds its limit drops its oldest changes. Subscribers that have not read
//! them use history instead.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use placement::PartitionId;
use state_machine::change::{ChangeKind, ChangeRef};
use state_machine::partition::history::FeedChanges;
use state_machine::watch::interest::Interest;
use tokio::sync::Notify;

use super::signal::Signal;
use crate::memory::Reservation;

/// The maximum size of changes that are not dispatched yet.
const MAX_INBOX_BYTES: usize = 8 << 20;
/// The maximum size of one interest's queue.
const MAX_QUEUE_BYTES: usize = 256 << 10;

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

/// The queues by type of interest.
#[derive(Debug, Default)]
struct Index {
    keys: HashMap<Bytes, Arc<Queue>>,
    /// By length, so that a key needs one lookup for each distinct prefix length.
    prefixes: BTreeMap<usize, HashMap<Bytes, Arc<Queue>>>,
    /// Ranges, and messages.
    others: Vec<Arc<Queue>>,
    running: bool,
    /// Changes up to this revision may be missing in all queues.
    complete_since: u64,
}

/// The changes that match one interest.
#[derive(Debug)]
struct Queue {
    interest: Interest,
    state: Mutex<QueueState>,
}

#[derive(Debug)]
struct QueueState {
    /// The queue has all matching changes after this revision.
    since: u64,
    changes: VecDeque<ChangeRef>,
    bytes: usize,
    memory: Reservation,
    wake_pending: bool,
    subscribers: HashMap<u64, (PartitionId, Arc<Signal>)>,
    next_subscriber: u64,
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
    pub fn publish(&self, fresh: Vec<FeedChanges>, counter: u64) {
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
    pub fn mark_incomplete(&self, counter: u64) {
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
    pub fn close(&self) {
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
        let subscriber = {
            let mut state = queue.state.lock();
            state.next_subscriber += 1;
            let subscriber = state.next_subscriber;
            state.subscribers.insert(subscriber, (partition, Arc::clone(signal)));
            subscriber
        };
        if !std::mem::replace(&mut index.running, true) {
            tokio::spawn(Arc::clone(self).dispatch());
        }
        Subscription { feed: Arc::clone(self), queue, subscriber }
    }

    /// Dispatches changes as long as there are subscribers.
    async fn dispatch(self: Arc<Self>) {
        while !self.is_closed() {
            self.arrived.notified().await;
            let mut matched: Vec<Arc<Queue>> = Vec::new();
            let mut index = self.index.lock();
            let (fresh, counter, gap) = {
                let mut inbox = self.inbox.lock();
                inbox.has_subscribers = !index.is_empty();
                if !inbox.has_subscribers {
                    // Under the lock, so before the next change arrives: without subscribers a
                    // change counts as dispatched immediately.
                    self.dispatched_up_to.store(inbox.counter, Ordering::Release);
                }
                inbox.bytes = 0;
                (std::mem::take(&mut inbox.changes), inbox.counter, std::mem::take(&mut inbox.gap))
            };
            if index.is_empty() {
                index.running = false;
                return;
            }
            if gap {
                index.queues().for_each(|queue| queue.clear_up_to(counter));
                matched.extend(index.queues().cloned());
            } else {
                for change in sort_changes(fresh) {
                    index.for_each_match(&change, |queue| {
                        if queue.push(change.clone()) {
                            matched.push(Arc::clone(queue));
                        }
                    });
                }
            }
            self.dispatched_up_to.store(counter, Ordering::Release);
            drop(index);
            matched.iter().for_each(|queue| queue.wake());
        }
    }

    fn unsubscribe(&self, queue: &Arc<Queue>, subscriber: u64) {
        let mut index = self.index.lock();
        let mut state = queue.state.lock();
        state.subscribers.remove(&subscriber);
        if state.subscribers.is_empty() {
            state.clear();
            drop(state);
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

impl Index {
    fn is_empty(&self) -> bool {
        self.keys.is_empty() && self.prefixes.is_empty() && self.others.is_empty()
    }

    fn queues(&self) -> impl Iterator<Item = &Arc<Queue>> {
        let prefixes = self.prefixes.values().flat_map(HashMap::values);
        self.keys.values().chain(prefixes).chain(&self.others)
    }

    fn queue_for(&mut self, interest: &Interest, since: u64, memory: Reservation) -> Arc<Queue> {
        let since = since.max(self.complete_since);
        let make = || {
            let state = Mutex::new(QueueState {
                since,
                changes: VecDeque::new(),
                bytes: 0,
                memory,
                wake_pending: false,
                subscribers: HashMap::new(),
                next_subscriber: 0,
            });
            Arc::new(Queue { interest: interest.clone(), state })
        };
        match interest {
            Interest::Key(key) => Arc::clone(self.keys.entry(key.clone()).or_insert_with(make)),
            Interest::Prefix(prefix) => {
                let of_length = self.prefixes.entry(prefix.len()).or_default();
                Arc::clone(of_length.entry(prefix.clone()).or_insert_with(make))
            }
            Interest::Range(..) | Interest::Messages => {
                match self.others.iter().find(|queue| queue.interest == *interest) {
                    Some(queue) => Arc::clone(queue),
                    None => {
                        let queue = make();
                        self.others.push(Arc::clone(&queue));
                        queue
                    }
                }
            }
        }
    }

    fn remove(&mut self, interest: &Interest) {
        match interest {
            Interest::Key(key) => drop(self.keys.remove(key)),
            Interest::Prefix(prefix) => {
                if let Some(of_length) = self.prefixes.get_mut(&prefix.len()) {
                    of_length.remove(prefix);
                    if of_length.is_empty() {
                        self.prefixes.remove(&prefix.len());
                    }
                }
            }
            Interest::Range(..) | Interest::Messages => {
                self.others.retain(|queue| queue.interest != *interest);
            }
        }
    }

    fn for_each_match(&self, seen: &ChangeRef, mut met: impl FnMut(&Arc<Queue>)) {
        let Some(change) = seen.change() else { return };
        let selects = |queue: &&Arc<Queue>| queue.interest.selects(&change.kind);
        let Some(key) = change.key() else {
            match change.kind {
                ChangeKind::Message(_) => self.others.iter().filter(selects).for_each(met),
                _ => self.queues().filter(selects).for_each(met),
            }
            return;
        };
        if let Some(queue) = self.keys.get(key) {
            met(queue);
        }
        for (length, of_length) in self.prefixes.range(..=key.len()) {
            if let Some(queue) = key.get(..*length).and_then(|prefix| of_length.get(prefix)) {
                met(queue);
            }
        }
        self.others.iter().filter(selects).for_each(met);
    }
}

impl Queue {
    /// Appends a change. Returns whether it is the first since the subscribers were last woken.
    fn push(&self, seen: ChangeRef) -> bool {
        let mut state = self.state.lock();
        state.bytes += seen.size();
        state.changes.push_back(seen);
        state.trim();
        !std::mem::replace(&mut state.wake_pending, true)
    }

    fn clear_up_to(&self, counter: u64) {
        let mut state = self.state.lock();
        state.clear();
        state.since = counter;
    }

    fn wake(&self) {
        let mut state = self.state.lock();
        state.wake_pending = false;
        state.subscribers.values().for_each(|(partition, signal)| signal.raise(*partition));
    }
}

impl QueueState {
    fn clear(&mut self) {
        self.memory.force_resize(0);
        self.bytes = 0;
        self.changes.clear();
    }

    /// Drops the older half of the changes while they exceed the limit of a queue, or find no memory.
    fn trim(&mut self) {
        while self.bytes > MAX_QUEUE_BYTES || self.memory.resize(self.bytes).is_err() {
            self.drop_oldest(self.bytes.div_ceil(2));
        }
    }

    /// Drops the oldest changes, at least `bytes` of them, and never only a part of a revision.
    fn drop_oldest(&mut self, bytes: usize) {
        let wanted = self.bytes.saturating_sub(bytes.min(self.bytes));
        while let Some(front) = self.changes.front() {
            if self.bytes <= wanted && front.revision() > self.since {
                return;
            }
            self.since = self.since.max(front.revision());
            self.bytes -= front.size();
            self.changes.pop_front();
        }
    }
}

impl Subscription {
    /// The matching changes after one revision and up to another, which must be dispatched. None:
    /// the oldest of them are only in history.
    pub fn between(&self, after: u64, up_to: u64) -> Option<Vec<ChangeRef>> {
        let state = self.queue.state.lock();
        if state.since > after {
            return None;
        }
        let from = state.changes.partition_point(|seen| seen.revision() <= after);
        let wanted = state.changes.range(from..).take_while(|seen| seen.revision() <= up_to);
        Some(wanted.cloned().collect())
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.feed.unsubscribe(&self.queue, self.subscriber);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use placement::Bucket;
    use state_machine::change::{ChangeSet, StoredChange};

    use super::*;
    use crate::memory::{Pool, Purpose, UserId};

    const PARTITION: PartitionId = PartitionId(7);

    fn memory() -> Reservation {
        Pool::new(1 << 20).empty_reservation(UserId::SYSTEM.holder(Purpose::Peers))
    }

    fn fresh(revision: u64, key: &'static str) -> Vec<FeedChanges> {
        let kind = ChangeKind::Removed { key: key.into(), expired: false, before: None };
        let set =
            ChangeSet { clock_ms: 1, entry_end: revision, changes: vec![StoredChange::new(revision, kind)] };
        vec![FeedChanges { bucket: Bucket(0), set: Arc::new(set) }]
    }

    fn revisions(followed: &Subscription, after: u64, up_to: u64) -> Option<Vec<u64>> {
        Some(followed.between(after, up_to)?.iter().map(ChangeRef::revision).collect())
    }

    async fn sorted(feed: &Feed, revision: u64) {
        let sorted = async {
            while feed.dispatched_up_to() < revision {
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(Duration::from_mins(4), sorted).await.expect("the change is dispatched in time");
    }

    #[tokio::test]
    async fn subscribers_receive_exactly_the_matching_changes() {
        let feed = Arc::new(Feed::default());
        let signal = Arc::new(Signal::default());
        feed.publish(fresh(1, "before"), 1);
        let subscribe = |interest| feed.subscribe(&interest, PARTITION, &signal, memory());
        let of_a = subscribe(Interest::Prefix("a".into()));
        let also_of_a = subscribe(Interest::Prefix("a".into()));
        let all = subscribe(Interest::Prefix(Bytes::new()));
        let key = subscribe(Interest::Key("b".into()));
        let range = subscribe(Interest::Range("b".into(), "c".into()));
        for (revision, name) in [(2, "a"), (3, "ab"), (4, "b"), (5, "c")] {
            feed.publish(fresh(revision, name), revision);
        }
        sorted(&feed, 5).await;
        assert_eq!(signal.take().await.into_iter().collect::<Vec<_>>(), [PARTITION]);
        assert_eq!(revisions(&of_a, 1, 5), Some(vec![2, 3]));
        assert_eq!(revisions(&also_of_a, 2, 5), Some(vec![3]));
        assert_eq!(revisions(&all, 1, 4), Some(vec![2, 3, 4]));
        assert_eq!(revisions(&key, 1, 5), Some(vec![4]));
        assert_eq!(revisions(&range, 1, 5), Some(vec![4]));
        assert_eq!(revisions(&all, 0, 5), None, "earlier changes are only in history");
    }

    #[tokio::test]
    async fn a_full_queue_drops_its_oldest_changes_and_reports_it() {
        let feed = Arc::new(Feed::default());
        let signal = Arc::new(Signal::default());
        let all = feed.subscribe(&Interest::Prefix(Bytes::new()), PARTITION, &signal, memory());
        let count = 10_000;
        for revision in 1..=count {
            feed.publish(fresh(revision, "key"), revision);
            if revision % 100 == 0 {
                sorted(&feed, revision).await;
            }
        }
        sorted(&feed, count).await;
        assert_eq!(all.between(0, count).map(|seen| seen.len()), None);
        assert_eq!(revisions(&all, count - 2, count), Some(vec![count - 1, count]));
        assert!((1..=MAX_QUEUE_BYTES).contains(&all.queue.state.lock().memory.bytes()));
    }

    #[tokio::test]
    async fn after_a_gap_all_subscribers_must_use_history() {
        let feed = Arc::new(Feed::default());
        let signal = Arc::new(Signal::default());
        let all = feed.subscribe(&Interest::Prefix(Bytes::new()), PARTITION, &signal, memory());
        feed.publish(fresh(1, "a"), 1);
        feed.mark_incomplete(50);
        // The first change has woken the dispatcher.
        sorted(&feed, 1).await;
        feed.publish(Vec::new(), 50);
        sorted(&feed, 50).await;
        assert_eq!(revisions(&all, 1, 50), None);
        feed.publish(fresh(51, "a"), 51);
        sorted(&feed, 51).await;
        assert_eq!(revisions(&all, 50, 51), Some(vec![51]));
    }

    #[tokio::test]
    async fn queues_are_removed_with_the_last_subscriber_and_created_again() {
        let feed = Arc::new(Feed::default());
        let signal = Arc::new(Signal::default());
        for round in 0..3_u64 {
            let base = round * 10;
            let all = feed.subscribe(&Interest::Prefix(Bytes::new()), PARTITION, &signal, memory());
            let since = feed.dispatched_up_to();
            feed.publish(fresh(base + 1, "a"), base + 1);
            sorted(&feed, base + 1).await;
            assert_eq!(revisions(&all, since, base + 1), Some(vec![base + 1]));
            drop(all);
            feed.publish(fresh(base + 2, "a"), base + 2);
            sorted(&feed, base + 2).await;
        }
        assert!(feed.index.lock().is_empty());
    }
}
