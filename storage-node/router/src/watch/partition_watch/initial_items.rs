//! The initial items of a partition watch. They all come from one read snapshot.

use std::sync::Arc;

use bytes::Bytes;
use placement::BucketRange;
use proto::v1::event::Kind;
use proto::v1::{Event, Failure, Reason};
use runtime::seams::clock;
use state_machine::engine::{StateError, StateResult};
use state_machine::item::StoredItem;
use state_machine::keys;
use state_machine::partition::{Descriptor, Progress};
use state_machine::watch::interest::match_steps;

use super::{EventBatch, NextRead, PAGE_BYTES, PartitionWatch, WatchEnd, WatchedInterest};
use crate::read_snapshots::{MAX_SNAPSHOT_TTL, ReadSnapshot, ReadSnapshots, SnapshotLease};

/// The work to examine an item or a bucket, without the value and a byte for each step of the interests.
const EXAMINED_ITEM_BYTES: usize = 256;
/// This much of such work counts as one byte of a batch.
const EXAMINED_BYTES_PER_BYTE: usize = 16;

pub(super) struct InitialItems {
    snapshots: Arc<ReadSnapshots>,
    /// The snapshot is taken once the replica has reached this revision.
    min_revision: u64,
    /// After the first batch.
    reading: Option<(SnapshotLease, Cursor)>,
}

/// The buckets that remain, and the key at which to continue in the first of them.
struct Cursor {
    remaining: BucketRange,
    next_key: Bytes,
}

impl InitialItems {
    pub(crate) fn new(snapshots: &Arc<ReadSnapshots>, min_revision: u64) -> Self {
        Self { snapshots: Arc::clone(snapshots), min_revision, reading: None }
    }
}

impl PartitionWatch {
    /// Reads the next batch of items. Items that fit into one batch need no place among the held snapshots.
    pub(super) fn read_items(&mut self) -> Result<EventBatch, WatchEnd> {
        let Some(mut items) = self.initial_items.take() else { return Ok(EventBatch::default()) };
        let (snapshot, lease, cursor) = match items.reading.take() {
            Some((lease, cursor)) => (lease.get().ok_or_else(snapshot_expired)?, Some(lease), cursor),
            None => {
                let snapshot = self.take_snapshot()?;
                if snapshot.revision < items.min_revision {
                    self.initial_items = Some(items);
                    return Ok(EventBatch { next: NextRead::AfterDelay, ..EventBatch::default() });
                }
                let cursor = Cursor { remaining: snapshot.owned.item_places(), next_key: Bytes::new() };
                (Arc::new(snapshot), None, cursor)
            }
        };
        let mut batch = EventBatch { next: NextRead::Immediately, ..EventBatch::default() };
        let Some(cursor) = self.read_item_events(&snapshot, cursor, &mut batch.events)? else {
            self.set_position(snapshot.revision);
            return Ok(EventBatch { items_given: true, ..batch });
        };
        let lease = match lease {
            Some(lease) => lease,
            None => items
                .snapshots
                .lease(self.partition.user, snapshot, clock::now())
                .map_err(WatchEnd::Failed)?,
        };
        items.reading = Some((lease, cursor));
        self.initial_items = Some(items);
        Ok(batch)
    }

    fn take_snapshot(&self) -> Result<ReadSnapshot, WatchEnd> {
        let state = self.group.pin();
        // A partition that has never changed has no stored descriptor.
        let owned = self.check_ownership(&*state)?.or_else(|| self.group.applied().descriptor());
        let owned = Descriptor { buckets: self.partition.buckets, ..owned.ok_or(WatchEnd::ReplicaLost)? };
        let Progress { clock_ms, counter: revision, .. } = Progress::read(&*state, self.partition.id)?;
        Ok(ReadSnapshot { group: self.partition.id, state, owned, clock_ms, revision })
    }

    /// Adds the events of one batch, and returns the position after them. None: there are no further items.
    fn read_item_events(
        &self,
        snapshot: &ReadSnapshot,
        Cursor { mut remaining, mut next_key }: Cursor,
        events: &mut Vec<Event>,
    ) -> StateResult<Option<Cursor>> {
        let table = self.partition.table;
        let bounds = self.bounds();
        let mut bytes = 0;
        while bytes < PAGE_BYTES {
            let bucket = remaining.first;
            let bucket_end = keys::items_of(table, bucket).end;
            let start = keys::item(table, bucket, &std::mem::take(&mut next_key).max(bounds.0.clone()));
            let end = match bounds.1.is_empty() {
                true => bucket_end,
                false => keys::item(table, bucket, &bounds.1).min(bucket_end),
            };
            let range = keys::KeyRange { start: start.min(end.clone()), end };
            let mut iterator = snapshot.state.iterate(&range, false)?;
            while let Some((key, value)) = iterator.current() {
                let key = keys::user_key(key);
                if bytes >= PAGE_BYTES {
                    return Ok(Some(Cursor { remaining, next_key: Bytes::copy_from_slice(key) }));
                }
                let matching = self.matching_interests(key);
                let steps = self.interests.len() * match_steps(key);
                bytes += (EXAMINED_ITEM_BYTES + value.len() + steps) / EXAMINED_BYTES_PER_BYTE;
                if !matching.is_empty() && snapshot.owned.includes(key) {
                    let item = StoredItem::decode(Bytes::copy_from_slice(value)).map_err(|why| {
                        let what = format!("the item {:?}", String::from_utf8_lossy(key));
                        StateError::Damaged { what, why: why.to_string() }
                    })?;
                    if !item.is_due(snapshot.clock_ms) {
                        bytes += key.len() + item.value.len() + 64 + 8 * matching.len();
                        events.push(self.item_event(key, item, &matching, snapshot.clock_ms));
                    }
                }
                iterator.advance()?;
            }
            if remaining.first == remaining.last {
                return Ok(None);
            }
            remaining.first.0 += 1;
            bytes += EXAMINED_ITEM_BYTES / EXAMINED_BYTES_PER_BYTE;
        }
        Ok(Some(Cursor { remaining, next_key }))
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
}

fn snapshot_expired() -> WatchEnd {
    let minutes = MAX_SNAPSHOT_TTL.as_secs() / 60;
    let message =
        format!("the initial items of a partition were not read within {minutes} minutes: restart the watch");
    WatchEnd::Failed(Failure::new(Reason::Interrupted, message))
}
