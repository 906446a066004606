//! Watches one partition through a replica on this node.
//!
//! While a watch keeps up, it reads the queues of the group's change feed. If it has fallen behind
//! or starts at an earlier revision, it reads history until it has caught up. The events are the
//! same in both cases.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use placement::{BucketCount, BucketRange, PartitionId, TableId};
use proto::failure;
use proto::v1::event::Kind;
use proto::v1::{Event, Failure, Interest as Wire, WatchPartitionRequest};
use state_machine::change::ChangeKind;
use state_machine::change::ChangeRef;
use state_machine::engine::{PinnedState, StateError, StateView};
use state_machine::item::StoredItem;
use state_machine::keys;
use state_machine::partition::{Descriptor, Progress};
use state_machine::watch::interest::Interest;
use state_machine::watch::reader::{self, HistoryError, Page};
use state_machine::watch::resume_token::RangePosition;

use super::Subject;
use super::remote::decode_position;
use crate::memory::{Holder, Purpose, UserId};
use crate::raft::Group;
use crate::raft::feed::Subscription;
use crate::raft::groups::descriptor_in;
use crate::raft::signal::Signal;
use crate::router::Router;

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
/// The work to examine an item, without its value and a byte for each interest.
const EXAMINED_ITEM_BYTES: usize = 256;
/// This much of such work counts as one byte of a batch.
const EXAMINED_BYTES_PER_BYTE: usize = 16;
/// The most pairs of an event and an interest in a batch. Each event can match thousands of interests.
const MAX_PAGE_MATCHES: usize = 32 << 10;

/// An interest, and the content of its events.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WatchedInterest {
    /// The selected keys.
    pub interest: Interest,
    /// Whether events contain values.
    pub values: bool,
    /// Whether events contain the previous item.
    pub before: bool,
}

impl WatchedInterest {
    /// Validates an interest of a request.
    pub fn parse(wire: &Wire, longest_key: usize) -> Result<Self, Failure> {
        let interest = Interest::parse(wire, longest_key)?;
        Ok(Self { interest, values: !wire.without_values, before: wire.before })
    }
}

/// A partition as the watch sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WatchedPartition {
    /// The partition's id.
    pub id: PartitionId,
    pub table: TableId,
    /// The number of buckets of the table.
    pub bucket_count: BucketCount,
    pub buckets: BucketRange,
    pub subject: Subject,
}

impl WatchedPartition {
    /// Whether a replica records what the watch needs.
    pub fn is_recorded_by(&self, group: &Group) -> bool {
        self.subject == Subject::Messages || group.applied().is_watchable()
    }

    /// The watches of all users share their queues, so their memory counts for the table.
    pub fn holder(&self) -> Holder {
        UserId::WATCHES.holder(Purpose::Waits(self.table))
    }
}

#[derive(Debug, Default)]
pub struct EventBatch {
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
pub enum NextRead {
    /// When the signal is raised.
    #[default]
    Signalled,
    /// Immediately. There may be more events.
    Immediately,
    /// After a short delay. The replica is behind, and no signal is raised when it catches up.
    AfterDelay,
}

/// The watch of one partition.
pub struct PartitionWatch {
    partition: WatchedPartition,
    group: Arc<Group>,
    signal: Arc<Signal>,
    positions: Vec<RangePosition>,
    interests: BTreeMap<u64, WatchedInterest>,
    subscriptions: BTreeMap<u64, Subscription>,
    /// The initial items, which are sent before any change.
    initial_items: InitialItems,
}

/// The progress of sending the initial items.
enum InitialItems {
    /// None are requested, or all have been sent.
    None,
    /// They will be read from a snapshot, once the replica has reached this revision.
    Pending(u64),
    /// They are being read from a snapshot.
    Reading(ItemSnapshot),
}

/// A snapshot of the items, and the position up to which it has been read.
struct ItemSnapshot {
    pinned: Arc<dyn PinnedState>,
    clock_ms: u64,
    /// The revision of the snapshot.
    counter: u64,
    /// The watched buckets and their layout. None: the partition has never changed.
    watched: Option<Descriptor>,
    /// The buckets that remain, and the key at which to continue in the first of them.
    remaining: BucketRange,
    next_key: Bytes,
}

/// Why a partition watch has ended.
#[derive(Debug)]
pub enum WatchEnd {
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
    pub fn new(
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
            initial_items: InitialItems::None,
        };
        if partition.subject == Subject::Messages {
            watch.add(0, WatchedInterest { interest: Interest::Messages, values: false, before: false });
        }
        watch
    }

    /// Creates a partition watch for a watch on another node.
    pub fn for_remote(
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
        let watched = WatchedPartition { id: partition, table, bucket_count, buckets, subject };
        if applied.feed().is_closed() || !watched.is_recorded_by(&group) {
            return Err(not_here());
        }
        let mut watch = Self::new(watched, group, signal, positions);
        if request.with_items {
            watch = watch.with_items(request.items_from);
        }
        for wire in &request.interests {
            watch.add(wire.id, WatchedInterest::parse(wire, router.limits().key_bytes)?);
        }
        Ok(watch)
    }

    /// Sends all items first, from a snapshot at this revision or later.
    #[must_use]
    pub fn with_items(mut self, at_least: u64) -> Self {
        self.initial_items = InitialItems::Pending(at_least);
        self
    }

    pub fn holder(&self) -> Holder {
        self.partition.holder()
    }

    /// The group of the local replica.
    pub fn group(&self) -> &Arc<Group> {
        &self.group
    }

    /// Adds an interest. It applies from the current position.
    pub fn add(&mut self, id: u64, wanted: WatchedInterest) {
        let feed = self.group.applied().feed();
        let memory = self.group.pools.watch_queues.empty_reservation(self.partition.holder());
        self.subscriptions
            .insert(id, feed.subscribe(&wanted.interest, self.partition.id, &self.signal, memory));
        self.interests.insert(id, wanted);
        self.signal.raise(self.partition.id);
    }

    /// Removes an interest.
    pub fn remove(&mut self, id: u64) {
        self.subscriptions.remove(&id);
        self.interests.remove(&id);
    }

    pub fn positions(&self) -> &[RangePosition] {
        &self.positions
    }

    /// Reads the next batch. If it is empty, `next` says when to read again.
    pub fn read_batch(&mut self) -> Result<EventBatch, WatchEnd> {
        match std::mem::replace(&mut self.initial_items, InitialItems::None) {
            InitialItems::None => self.read_changes(),
            InitialItems::Pending(at_least) => match self.take_snapshot(at_least)? {
                Some(snapshot) => self.read_items(snapshot),
                None => {
                    self.initial_items = InitialItems::Pending(at_least);
                    Ok(EventBatch { next: NextRead::AfterDelay, ..EventBatch::default() })
                }
            },
            InitialItems::Reading(snapshot) => self.read_items(snapshot),
        }
    }

    fn take_snapshot(&self, at_least: u64) -> Result<Option<ItemSnapshot>, WatchEnd> {
        let pinned = self.group.pin();
        let buckets = self.partition.buckets;
        let watched = self.check_ownership(&*pinned)?.map(|owned| Descriptor { buckets, ..owned });
        let progress = Progress::read(&*pinned, self.partition.id)?;
        let clock_ms = progress.clock_ms;
        let counter = progress.counter;
        let snapshot = ItemSnapshot {
            pinned,
            clock_ms,
            counter,
            watched,
            remaining: watched.as_ref().map_or(buckets, Descriptor::item_places),
            next_key: Bytes::new(),
        };
        Ok((counter >= at_least).then_some(snapshot))
    }

    fn read_changes(&mut self) -> Result<EventBatch, WatchEnd> {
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
        let from_queues = at_one_revision.then(|| self.read_queues(first, up_to)).flatten();
        let from_history = from_queues.is_none();
        let mut page = match from_queues {
            Some(page) => page,
            None => self.read_history()?,
        };
        // A replica that is behind may own more buckets than the partition has according to the
        // watch.
        let changes = page.changes.iter().filter(|seen| self.partition.buckets.contains(seen.bucket));
        let mut events = Vec::<Event>::new();
        let mut matches = 0;
        for event in changes.filter_map(|seen| self.event_of(seen)) {
            if let Some(last) =
                events.last().filter(|last| matches > MAX_PAGE_MATCHES && last.revision < event.revision)
            {
                page.up_to = last.revision;
                break;
            }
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
            position.after = position.after.max(page.up_to);
        }
        if self.positions.iter().all(|position| position.after == page.up_to) {
            self.set_position(page.up_to);
        }
        let more = page.up_to < self.group.applied().feed().dispatched_up_to();
        let next = if more { NextRead::Immediately } else { NextRead::Signalled };
        Ok(EventBatch { events, next, from_history, ..EventBatch::default() })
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
    fn read_queues(&self, after: u64, up_to: u64) -> Option<Page> {
        let mut changes = Vec::new();
        for subscription in self.subscriptions.values() {
            changes.extend(subscription.between(after, up_to)?);
            if changes.len() > MAX_PAGE_MATCHES {
                return None;
            }
        }
        if self.subscriptions.len() > 1 {
            changes.sort_by_key(ChangeRef::position);
            changes.dedup_by_key(|change| change.position());
        }
        Some(Page { changes, up_to })
    }

    fn read_history(&self) -> Result<Page, WatchEnd> {
        let WatchedPartition { id: partition, table, .. } = self.partition;
        let interests: Vec<&Interest> = self.interests.values().map(|wanted| &wanted.interest).collect();
        let pinned = self.group.pin();
        self.check_ownership(&*pinned)?;
        reader::read(&*pinned, partition, table, &self.positions, &interests, PAGE_BYTES).map_err(|missing| {
            match missing {
                HistoryError::Compacted { wanted, oldest } => {
                    WatchEnd::Failed(failure::compacted(partition, wanted, oldest))
                }
                HistoryError::State(error) => error.into(),
            }
        })
    }

    fn read_items(&mut self, mut items: ItemSnapshot) -> Result<EventBatch, WatchEnd> {
        let bounds = self.bounds();
        let mut events = Vec::new();
        let mut bytes = 0;
        loop {
            let bucket = items.remaining.first;
            let bucket_range = keys::items_of(self.partition.table, bucket);
            let from = items.next_key.clone().max(bounds.0.clone());
            let start = keys::item(self.partition.table, bucket, &from);
            let end = match bounds.1.is_empty() {
                true => bucket_range.end,
                false => keys::item(self.partition.table, bucket, &bounds.1).min(bucket_range.end),
            };
            let range = keys::KeyRange { start: start.min(end.clone()), end };
            let pinned = Arc::clone(&items.pinned);
            let mut iterator = pinned.iterate(&range, false)?;
            while let Some((key, value)) = iterator.current() {
                let key = keys::user_key(key);
                if bytes >= PAGE_BYTES {
                    items.next_key = Bytes::copy_from_slice(key);
                    self.initial_items = InitialItems::Reading(items);
                    return Ok(EventBatch { events, next: NextRead::Immediately, ..EventBatch::default() });
                }
                let matching = self.matching_interests(key);
                bytes += (EXAMINED_ITEM_BYTES + value.len() + self.interests.len()) / EXAMINED_BYTES_PER_BYTE;
                if !matching.is_empty() && items.watched.is_none_or(|watched| watched.includes(key)) {
                    let item = StoredItem::decode(Bytes::copy_from_slice(value)).map_err(|why| {
                        let what = format!("the item {:?}", String::from_utf8_lossy(key));
                        StateError::Damaged { what, why: why.to_string() }
                    })?;
                    if !item.is_due(items.clock_ms) {
                        bytes += key.len() + item.value.len() + 64 + 8 * matching.len();
                        events.push(self.item_event(key, item, &matching, items.clock_ms));
                    }
                }
                iterator.advance()?;
            }
            items.next_key = Bytes::new();
            if items.remaining.first == items.remaining.last {
                self.set_position(items.counter);
                return Ok(EventBatch {
                    events,
                    items_given: true,
                    next: NextRead::Immediately,
                    ..EventBatch::default()
                });
            }
            items.remaining.first.0 += 1;
        }
    }

    /// The smallest range of keys that covers all interests.
    fn bounds(&self) -> (Bytes, Bytes) {
        let bounds = self.interests.values().map(|wanted| wanted.interest.bounds());
        let wider = |all: (Bytes, Bytes), one: (Bytes, Bytes)| {
            let end = if all.1.is_empty() || one.1.is_empty() { Bytes::new() } else { all.1.max(one.1) };
            (all.0.min(one.0), end)
        };
        bounds.reduce(wider).unwrap_or_default()
    }

    fn matching_interests(&self, key: &[u8]) -> Vec<(u64, &WatchedInterest)> {
        let matching = self.interests.iter().filter(|(_, wanted)| wanted.interest.matches(key));
        matching.map(|(id, wanted)| (*id, wanted)).collect()
    }

    fn item_event(
        &self,
        key: &[u8],
        item: StoredItem,
        matching: &[(u64, &WatchedInterest)],
        clock_ms: u64,
    ) -> Event {
        let values = matching.iter().any(|(_, wanted)| wanted.values);
        let key = Bytes::copy_from_slice(key);
        let revision = item.version;
        let item = if values {
            item.into_item(key.clone(), clock_ms)
        } else {
            item.into_item_without_value(key.clone(), clock_ms)
        };
        Event {
            kind: Kind::Item.into(),
            key,
            item: Some(item),
            revision,
            partition: self.partition.id.0,
            clock_ms,
            interests: matching.iter().map(|(id, _)| *id).collect(),
            ..Event::default()
        }
    }

    fn event_of(&self, seen: &ChangeRef) -> Option<Event> {
        let change = seen.change().filter(|change| !change.is_renewal())?;
        let clock_ms = seen.clock_ms();
        let event =
            Event { revision: change.revision, partition: self.partition.id.0, clock_ms, ..Event::default() };
        if let ChangeKind::Message(message) = &change.kind {
            return Some(Event { message: Some(Box::new(message.clone())), ..event });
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
