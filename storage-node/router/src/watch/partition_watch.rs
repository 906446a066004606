//! Watches one partition through a replica on this node.
//!
//! While a watch keeps up, it reads the queues of the group's change feed. If it has fallen behind
//! or starts at an earlier revision, it reads history until it has caught up. The events are the
//! same in both cases. History and initial items are read like the pages of a scan: with memory of the
//! pool `reads`, and while other threads take over the tasks of this one.

use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::sync::Arc;

use internal::WatchPartitionRequest;
use placement::{BucketCount, BucketRange, PartitionId, TableId};
use prost::Message as _;
use proto::failure;
use proto::v1::event::Kind;
use proto::v1::{Event, Failure, Interest as Wire};
use raft::Group;
use raft::feed::{QueuedChange, Subscription};
use raft::groups::descriptor_in;
use raft::signal::Signal;
use runtime::memory::{Holder, Purpose, Reservation, UserId};
use runtime::seams::threads;
use state_machine::change::{ChangeKind, OwnedChange};
use state_machine::engine::{StateError, StateView};
use state_machine::item::StoredItem;
use state_machine::partition::Descriptor;
use state_machine::watch::interest::{Interest, MAX_MATCH_STEPS, match_steps};
use state_machine::watch::reader::{self, HistoryError};
use state_machine::watch::resume_token::RangePosition;

use self::initial_items::InitialItems;
use super::Subject;
use super::remote::decode_position;
use crate::Router;
use crate::read_snapshots::ReadSnapshots;

mod initial_items;

/// The range of buckets that positions cover. None if there are no positions.
fn span_of(positions: &[RangePosition]) -> Option<BucketRange> {
    let first = positions.iter().map(|position| position.buckets.first).min()?;
    let last = positions.iter().map(|position| position.buckets.last).max()?;
    Some(BucketRange { first, last })
}

fn continues_clear(last: &Event, next: &Event) -> bool {
    last.kind() == Kind::Clear && next.kind() == Kind::Clear && last.last_slot + 1 == next.first_slot
}

/// The approximate size of one batch of events.
const PAGE_BYTES: usize = 256 << 10;
/// The memory of a read from disk on a node that has met no large value.
const SMALL_READ_BYTES: usize = 8 << 20;
/// The memory of one interest in one partition, without its keys.
const SUBSCRIPTION_BYTES: usize = 768;
/// The most pairs of an event and an interest in a batch. Each event can match thousands of interests.
const MAX_PAGE_MATCHES: usize = 32 << 10;

/// The approximate memory of the interests of one partition watch. `encoded_bytes` is their size in a request.
pub(super) fn interests_bytes(count: usize, encoded_bytes: usize) -> usize {
    count * SUBSCRIPTION_BYTES + 2 * encoded_bytes
}

/// The approximate memory of events.
pub(super) fn events_bytes(events: &[Event]) -> usize {
    let of = |event: &Event| size_of::<Event>() + event.encoded_len() + size_of_val(&event.interests[..]);
    events.iter().map(of).sum()
}

/// An interest, and the content of its events.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct WatchedInterest {
    /// The selected keys.
    pub interest: Interest,
    /// Whether events contain values.
    pub values: bool,
    /// Whether events contain the previous item.
    pub before: bool,
}

impl WatchedInterest {
    /// Validates an interest of a request.
    pub(crate) fn parse(wire: &Wire, longest_key: usize) -> Result<Self, Failure> {
        let interest = Interest::parse(wire, longest_key)?;
        Ok(Self { interest, values: !wire.without_values, before: wire.before })
    }
}

/// A partition as the watch sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct WatchedPartition {
    /// The partition's id.
    pub id: PartitionId,
    pub table: TableId,
    /// The number of buckets of the table.
    pub bucket_count: BucketCount,
    pub buckets: BucketRange,
    pub subject: Subject,
    /// The user of the watch.
    pub user: UserId,
}

impl WatchedPartition {
    /// Whether a replica records what the watch needs.
    pub(crate) fn is_recorded_by(&self, group: &Group) -> bool {
        self.subject == Subject::Messages || group.applied().is_watchable()
    }

    pub(crate) fn holder(&self) -> Holder {
        self.user.holder(Purpose::Waits(self.table))
    }
}

#[derive(Debug, Default)]
pub(crate) struct EventBatch {
    /// The events in order.
    pub events: Vec<Event>,
    /// The initial items are complete with this batch.
    pub items_given: bool,
    /// When to read the next batch.
    pub next: NextRead,
    /// The events were read from history on disk.
    pub from_history: bool,
}

/// When to read the next batch of a partition.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum NextRead {
    /// When the signal is raised.
    #[default]
    Signalled,
    /// Immediately. There may be more events.
    Immediately,
    /// After a short delay. The replica is behind, and no signal is raised when it catches up.
    AfterDelay,
}

/// The watch of one partition.
pub(crate) struct PartitionWatch {
    partition: WatchedPartition,
    group: Arc<Group>,
    signal: Arc<Signal>,
    positions: Vec<RangePosition>,
    interests: BTreeMap<u64, WatchedInterest>,
    subscriptions: BTreeMap<u64, Subscription>,
    /// The initial items, which are sent before any change. None: none are requested, or all have been sent.
    initial_items: Option<InitialItems>,
}

/// Why a partition watch has ended.
#[derive(Debug)]
pub(crate) enum WatchEnd {
    /// This replica cannot be used any more. Another one may be.
    ReplicaLost,
    /// No replica can provide the events.
    Failed(Failure),
}

impl From<StateError> for WatchEnd {
    fn from(error: StateError) -> Self {
        match error {
            StateError::Corrupt { .. } => Self::ReplicaLost,
            error => Self::Failed(failure::internal(error.to_string())),
        }
    }
}

impl PartitionWatch {
    /// Creates a partition watch at a position. The signal is raised when there are new events.
    pub(crate) fn new(
        partition: WatchedPartition,
        group: Arc<Group>,
        signal: &Arc<Signal>,
        positions: Vec<RangePosition>,
    ) -> Self {
        let mut watch = Self {
            partition,
            group,
            signal: Arc::clone(signal),
            positions,
            interests: BTreeMap::new(),
            subscriptions: BTreeMap::new(),
            initial_items: None,
        };
        if partition.subject == Subject::Messages {
            watch.add(0, WatchedInterest { interest: Interest::Messages, values: false, before: false });
        }
        watch
    }

    /// Creates a partition watch for a watch on another node.
    pub(crate) fn for_remote(
        router: &Router,
        request: &WatchPartitionRequest,
        signal: &Arc<Signal>,
    ) -> Result<Self, Failure> {
        let partition = PartitionId(request.partition);
        let not_here = || failure::not_leader(partition, router.leader_of(partition), String::new());
        let group = router.groups().get(partition).ok_or_else(not_here)?;
        let applied = Arc::clone(group.applied());
        let owned = applied.descriptor().ok_or_else(not_here)?;
        let Descriptor { table, bucket_count, .. } = owned;
        let positions: Option<Vec<RangePosition>> = request.positions.iter().map(decode_position).collect();
        let positions = positions.ok_or_else(not_here)?;
        // The buckets that the partition has according to the watch. A replica that is behind may
        // own more.
        let buckets = span_of(&positions).filter(|buckets| owned.covers(*buckets)).ok_or_else(not_here)?;
        let subject = if request.messages { Subject::Messages } else { Subject::Changes };
        let user = UserId(request.user);
        let watched = WatchedPartition { id: partition, table, bucket_count, buckets, subject, user };
        if applied.feed().is_closed() || !watched.is_recorded_by(&group) {
            return Err(not_here());
        }
        let mut watch = Self::new(watched, group, signal, positions);
        if request.with_items {
            watch = watch.with_items(router.read_snapshots(), request.items_from);
        }
        for wire in &request.interests {
            watch.add(wire.id, WatchedInterest::parse(wire, router.limits().key_bytes)?);
        }
        Ok(watch)
    }

    /// Sends all items first, from a snapshot at this revision or later.
    #[must_use]
    pub(crate) fn with_items(mut self, snapshots: &Arc<ReadSnapshots>, at_least: u64) -> Self {
        self.initial_items = Some(InitialItems::new(snapshots, at_least));
        self
    }

    pub(crate) fn holder(&self) -> Holder {
        self.partition.holder()
    }

    /// The group of the local replica.
    pub(crate) fn group(&self) -> &Arc<Group> {
        &self.group
    }

    /// Adds an interest. It applies from the current position.
    pub(crate) fn add(&mut self, id: u64, wanted: WatchedInterest) {
        let feed = self.group.applied().feed();
        // The watches of all users share their queues, so their memory counts for the table.
        let holder = UserId::WATCHES.holder(Purpose::Waits(self.partition.table));
        let memory = self.group.load.pools.watch_queues.empty_reservation(holder);
        self.subscriptions
            .insert(id, feed.subscribe(&wanted.interest, self.partition.id, &self.signal, memory));
        self.interests.insert(id, wanted);
        self.signal.raise(self.partition.id);
    }

    /// Removes an interest.
    pub(crate) fn remove(&mut self, id: u64) {
        self.subscriptions.remove(&id);
        self.interests.remove(&id);
    }

    pub(crate) fn positions(&self) -> &[RangePosition] {
        &self.positions
    }

    /// Reads the next batch. If it is empty, `next` says when to read again. Cancel safe.
    pub(crate) async fn read_batch(&mut self) -> Result<EventBatch, WatchEnd> {
        let mut batch = match self.initial_items {
            Some(_) => {
                let _memory = self.reserve_read().await;
                threads::block_in_place(|| self.read_items())?
            }
            None => self.read_changes().await?,
        };
        batch.events.shrink_to_fit();
        Ok(batch)
    }

    /// Waits for the memory of a read from disk.
    async fn reserve_read(&self) -> Reservation {
        let bytes =
            if self.group.engine().has_large_values() { reader::MAX_OPEN_BYTES } else { SMALL_READ_BYTES };
        self.group.load.pools.reads.reserve(self.holder(), bytes).await
    }

    async fn read_changes(&mut self) -> Result<EventBatch, WatchEnd> {
        let feed = self.group.applied().feed();
        if feed.is_closed() {
            return Err(WatchEnd::ReplicaLost);
        }
        let up_to = feed.dispatched_up_to();
        let Some(first) = self.positions.first().map(|position| position.after) else {
            return Ok(EventBatch::default());
        };
        let at_one_revision = self.positions.iter().all(|position| position.after == first);
        if at_one_revision && up_to <= first {
            return Ok(EventBatch::default());
        }
        // Ownership and retention are never published before the corresponding changes are in the
        // feed.
        let applied = self.group.applied();
        let owned = applied.descriptor();
        if !owned.is_some_and(|owned| owned.covers(self.partition.buckets))
            || !self.partition.is_recorded_by(&self.group)
        {
            return Err(WatchEnd::ReplicaLost);
        }
        if let Some(changes) = at_one_revision.then(|| self.read_queues(first, up_to)).flatten() {
            return Ok(self.batch_of(changes.iter().map(|queued| &queued.owned), up_to));
        }
        let _memory = self.reserve_read().await;
        threads::block_in_place(|| self.read_history())
    }

    /// Turns the changes up to a revision into events, as many as fit into a batch, and moves the position.
    fn batch_of(
        &mut self,
        changes: impl Iterator<Item = impl Borrow<OwnedChange>>,
        mut up_to: u64,
    ) -> EventBatch {
        let mut events = Vec::<Event>::new();
        let mut last_revision = u64::MAX;
        let mut matches = 0;
        let mut steps = 0;
        let mut bytes = 0;
        for seen in changes {
            let seen = seen.borrow();
            let is_full = matches > MAX_PAGE_MATCHES || steps > MAX_MATCH_STEPS || bytes > PAGE_BYTES;
            if is_full && last_revision < seen.change.revision {
                up_to = last_revision;
                break;
            }
            last_revision = seen.change.revision;
            // A replica that is behind may own more buckets than the partition has according to the
            // watch.
            if !self.partition.buckets.contains(seen.bucket) {
                continue;
            }
            steps += self.interests.len() * seen.change.key().map_or(1, |key| match_steps(key));
            bytes += seen.change.size();
            let Some(event) = self.event_of(seen) else { continue };
            // A batch cannot end within a clear, whose event for each bucket names all interests.
            if matches > MAX_PAGE_MATCHES
                && let Some(last) = events.last_mut().filter(|last| continues_clear(last, &event))
            {
                last.last_slot = event.last_slot;
                continue;
            }
            matches += event.interests.len();
            events.push(event);
        }
        // The position never moves back, even if the replica is behind.
        for position in &mut self.positions {
            position.after = position.after.max(up_to);
        }
        if self.positions.iter().all(|position| position.after == up_to) {
            self.set_position(up_to);
        }
        let more = up_to < self.group.applied().feed().dispatched_up_to();
        let next = if more { NextRead::Immediately } else { NextRead::Signalled };
        EventBatch { events, next, ..EventBatch::default() }
    }

    /// After a split, another partition's revisions apply to some of these buckets. The watch of
    /// this partition then ends at its position, and two new ones continue. Returns the stored descriptor.
    fn check_ownership(&self, view: &dyn StateView) -> Result<Option<Descriptor>, WatchEnd> {
        // The state of a stopped replica may have been deleted before it was pinned.
        if self.group.applied().feed().is_closed() {
            return Err(WatchEnd::ReplicaLost);
        }
        match descriptor_in(self.partition.id, view)? {
            Some(owned) if !owned.covers(self.partition.buckets) => Err(WatchEnd::ReplicaLost),
            owned => Ok(owned),
        }
    }

    fn set_position(&mut self, revision: u64) {
        self.positions = vec![RangePosition { buckets: self.partition.buckets, after: revision }];
    }

    /// Reads the changes from the queues, each change once. None: some of them are only in history.
    fn read_queues(&self, after: u64, up_to: u64) -> Option<Vec<Arc<QueuedChange>>> {
        let mut changes = Vec::new();
        for subscription in self.subscriptions.values() {
            changes.extend(subscription.between(after, up_to)?);
            if changes.len() > MAX_PAGE_MATCHES {
                return None;
            }
        }
        if self.subscriptions.len() > 1 {
            changes.sort_by_key(|queued| queued.owned.position());
            changes.dedup_by_key(|queued| queued.owned.position());
        }
        Some(changes)
    }

    fn read_history(&mut self) -> Result<EventBatch, WatchEnd> {
        let WatchedPartition { id: partition, table, .. } = self.partition;
        let interests: Vec<&Interest> = self.interests.values().map(|wanted| &wanted.interest).collect();
        let pinned = self.group.pin();
        self.check_ownership(&*pinned)?;
        let page = match reader::read(&*pinned, partition, table, &self.positions, &interests, PAGE_BYTES) {
            Ok(page) => page,
            Err(HistoryError::Compacted { wanted, oldest }) => {
                return Err(WatchEnd::Failed(failure::compacted(partition, wanted, oldest)));
            }
            Err(HistoryError::State(error)) => return Err(error.into()),
        };
        let changes = page.changes.into_iter().filter_map(|seen| seen.to_owned_change());
        Ok(EventBatch { from_history: true, ..self.batch_of(changes, page.up_to) })
    }

    fn matching_interests(&self, key: &[u8]) -> Vec<(u64, &WatchedInterest)> {
        let matching = self.interests.iter().filter(|(_, wanted)| wanted.interest.matches(key));
        matching.map(|(id, wanted)| (*id, wanted)).collect()
    }

    fn event_of(&self, seen: &OwnedChange) -> Option<Event> {
        let change = Some(&seen.change).filter(|change| !change.is_renewal())?;
        let clock_ms = seen.clock_ms;
        let event =
            Event { revision: change.revision, partition: self.partition.id.0, clock_ms, ..Event::default() };
        if let ChangeKind::Message(message) = &change.kind {
            return Some(message.clone().into_event(event));
        }
        let Some(key) = change.key().cloned() else {
            let slots = self.partition.bucket_count.slots_of(seen.bucket);
            return Some(Event {
                kind: Kind::Clear.into(),
                interests: self.interests.keys().copied().collect(),
                first_slot: u32::from(*slots.start()),
                last_slot: u32::from(*slots.end()),
                ..event
            });
        };
        let matching = self.matching_interests(&key);
        if matching.is_empty() {
            return None;
        }
        let values = matching.iter().any(|(_, wanted)| wanted.values);
        let wants_before = matching.iter().any(|(_, wanted)| wanted.before);
        let interests = matching.iter().map(|(id, _)| *id).collect();
        let show = |item: &StoredItem| match values {
            true => item.clone().into_item(key.clone(), clock_ms),
            false => item.clone().into_item_without_value(key.clone(), clock_ms),
        };
        let (kind, item, before) = match &change.kind {
            ChangeKind::Put { item, before, .. } => (Kind::Put, Some(show(item)), before),
            ChangeKind::Removed { expired: true, before, .. } => (Kind::Expire, None, before),
            ChangeKind::Removed { expired: false, before, .. } => (Kind::Delete, None, before),
            ChangeKind::Cleared | ChangeKind::Message(_) => return None,
        };
        let before = before.as_ref().filter(|_| wants_before).map(show);
        let redis_events = change.redis_events.clone();
        Some(Event { kind: kind.into(), key, item, before, interests, redis_events, ..event })
    }
}
