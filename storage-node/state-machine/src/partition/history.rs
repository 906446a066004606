//! The change history of a partition, for watchers.
//!
//! The changes of one entry to one bucket are one record. It is written in the same batch as the
//! data. A record never covers more than one entry, however many entries a replica applies
//! together, so all replicas store the same bytes.
//!
//! At intervals, a mark records how many bytes of history there were at a revision. From the marks,
//! the leader finds what exceeds the retention, and proposes to trim it. No replica trims its
//! history on its own.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use internal::{HistoryFloor, HistoryFloors, PartitionSettings};
use placement::{Bucket, BucketRange, PartitionId};
use prost::Message;
use proto::v1::HistorySettings;
use proto::v1::history_settings::Keep;

use super::descriptor::Descriptor;
use super::progress::Progress;
use crate::change::{ChangeKind, ChangeSet, StoredChange};
use crate::engine::{Changes, StateError, StateResult, StateView};
use crate::keys::{self, GroupRecord};

/// The minimum of history between two marks. This and the next constant are part of the format: all
/// replicas must set the same marks.
const MARK_INTERVAL_BYTES: u64 = 1 << 20;
/// The minimum time between two marks, by the partition's clock.
const MARK_INTERVAL_MS: u64 = 10_000;

/// How long a table's changes are kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Retention {
    /// How long changes are kept, while the size allows it.
    pub time: Duration,
    /// Limit on the size of the history.
    pub bytes: u64,
    /// Whether changes include the previous item.
    pub before: bool,
}

/// The retention of a table that does not configure it.
pub(crate) const DEFAULT_RETENTION: Retention = Retention {
    time: Duration::from_millis(HistorySettings::DEFAULT_KEEP_MS),
    bytes: HistorySettings::DEFAULT_KEEP_BYTES,
    before: false,
};

/// A history that has only messages is trimmed to the first size once it exceeds the second. Frequent range
/// deletions would slow down reads.
const KEPT_MESSAGES: Retention = Retention { time: Duration::from_secs(60), bytes: 16 << 20, before: false };
const MAX_MESSAGES: Retention = Retention { time: Duration::from_secs(600), bytes: 48 << 20, before: false };

/// The changes of one entry to one bucket, on their way to watchers.
#[derive(Debug, Clone)]
pub struct FeedChanges {
    pub bucket: Bucket,
    pub set: Arc<ChangeSet>,
}

impl FeedChanges {
    /// The approximate size in memory.
    pub fn size(&self) -> usize {
        self.set.changes.iter().map(StoredChange::size).sum()
    }
}

/// The size of the history at a revision.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Mark {
    /// The partition's clock at that revision.
    pub clock_ms: u64,
    /// How many bytes of history had been written.
    pub bytes: u64,
}

/// The start of the history of some buckets, if it is later than that of the whole partition. They
/// belonged to another partition before a merge.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Floor {
    buckets: BucketRange,
    /// Changes up to this revision are not kept.
    kept_after: u64,
}

/// The part of the history that is in memory.
#[derive(Debug)]
pub(crate) struct History {
    group: PartitionId,
    retention: Option<Retention>,
    /// Whether changes of deadlines are recorded too. Watchers do not see them, but a backup needs them.
    records_renewals: bool,
    /// The latest mark, with its revision; without a mark, the default. It is loaded again after a
    /// restart, so that all replicas continue to set the same marks.
    last_mark: (u64, Mark),
    floors: Vec<Floor>,
    /// Changes of the entry that is being applied.
    entry: Vec<(Bucket, StoredChange)>,
    /// Changes of entries that are not published yet.
    feed_changes: Vec<FeedChanges>,
}

/// The effective retention; `None` if the table keeps no history, or has neither a watcher yet nor
/// continuous backup.
pub fn effective_retention(settings: &PartitionSettings) -> Option<Retention> {
    let is_needed = !settings.unwatched || has_continuous_backup(settings);
    if is_needed { configured_retention(settings.table().history.as_ref()) } else { None }
}

/// Whether the changes of a table are saved in the backup store.
pub fn has_continuous_backup(settings: &PartitionSettings) -> bool {
    settings.table().history.is_some_and(|history| history.backup)
}

/// Whether the table has a history only because a reader has watched it. Its owner has planned no space for it.
pub fn has_implicit_history(settings: &PartitionSettings) -> bool {
    let is_default = settings.table().history.is_none_or(|history| history.keep() == Keep::Default);
    is_default && !settings.unwatched && !has_continuous_backup(settings)
}

/// The configured retention; `None` if the table keeps no history.
pub fn configured_retention(settings: Option<&HistorySettings>) -> Option<Retention> {
    let Some(settings) = settings else { return Some(DEFAULT_RETENTION) };
    match settings.keep() {
        Keep::Default => Some(Retention { before: settings.before, ..DEFAULT_RETENTION }),
        Keep::Off => None,
        Keep::Bounded => Some(Retention {
            time: Duration::from_millis(settings.keep_ms),
            bytes: settings.keep_bytes,
            before: settings.before,
        }),
    }
}

impl History {
    pub(crate) fn load(
        group: PartitionId,
        settings: Option<&PartitionSettings>,
        state: &dyn StateView,
    ) -> StateResult<Self> {
        let walk = state.iterate(&keys::history_marks_of(group), true)?;
        let last_mark = match walk.current() {
            Some((key, value)) => (mark_revision(group, key)?, Mark::decode(group, value)?),
            None => Default::default(),
        };
        let floors = floors_of(group, state)?;
        Ok(Self {
            group,
            retention: settings.and_then(effective_retention),
            records_renewals: settings.is_some_and(has_continuous_backup),
            last_mark,
            floors,
            entry: Vec::new(),
            feed_changes: Vec::new(),
        })
    }

    /// Whether changes are kept.
    pub(crate) fn is_on(&self) -> bool {
        self.retention.is_some()
    }

    /// Whether changes include the previous item.
    pub(crate) fn keeps_before(&self) -> bool {
        self.retention.is_some_and(|retention| retention.before)
    }

    /// Whether changes of deadlines are kept.
    pub(crate) fn records_renewals(&self) -> bool {
        self.is_on() && self.records_renewals
    }

    /// Applies changed settings.
    pub(crate) fn configure(&mut self, settings: &PartitionSettings) {
        self.retention = effective_retention(settings);
        self.records_renewals = has_continuous_backup(settings);
    }

    /// Records a change of the entry that is being applied. Messages are kept in all tables.
    pub(crate) fn record(&mut self, bucket: Bucket, change: StoredChange) {
        if self.is_on() || matches!(change.kind, ChangeKind::Message(_)) {
            self.entry.push((bucket, change));
        }
    }

    /// Turns the changes of the entry into records.
    pub(crate) fn end_entry(
        &mut self,
        descriptor: &Descriptor,
        progress: &mut Progress,
        changes: &mut Changes,
    ) {
        // Effects list their writes and their messages separately.
        self.entry.sort_by_key(|(_, change)| change.revision);
        let Some(entry_end) = self.entry.last().map(|(_, change)| change.revision) else { return };
        let clock_ms = progress.clock_ms;
        let mut sets: BTreeMap<Bucket, Vec<StoredChange>> = BTreeMap::new();
        for (bucket, change) in self.entry.drain(..) {
            sets.entry(bucket).or_default().push(change);
        }
        for (bucket, entry) in sets {
            let last = entry.last().map_or(progress.counter, |change| change.revision);
            let mut set = ChangeSet { clock_ms, entry_end, changes: entry };
            let key = keys::changes(descriptor.table, bucket, last);
            let record = set.encode();
            progress.history_bytes += (key.len() + record.len()) as u64;
            changes.put(key, record);
            set.changes.iter_mut().for_each(StoredChange::drop_tree_nodes);
            self.feed_changes.push(FeedChanges { bucket, set: Arc::new(set) });
        }
        let mark = Mark { clock_ms, bytes: progress.history_bytes };
        let (_, last) = self.last_mark;
        let due = mark.bytes - last.bytes >= MARK_INTERVAL_BYTES
            || clock_ms.saturating_sub(last.clock_ms) >= MARK_INTERVAL_MS;
        if due {
            self.set_mark(progress.counter, mark, changes);
        }
    }

    fn set_mark(&mut self, revision: u64, mark: Mark, changes: &mut Changes) {
        self.last_mark = (revision, mark);
        changes.put(keys::history_mark(self.group, revision), mark.encode());
    }

    /// Deletes changes up to a revision, which must be the end of an entry.
    pub(crate) fn trim(
        &mut self,
        up_to: u64,
        descriptor: &Descriptor,
        progress: &mut Progress,
        changes: &mut Changes,
    ) {
        let up_to = up_to.min(progress.counter);
        if !progress.has_history_up_to(up_to) {
            return;
        }
        for bucket in descriptor.buckets.iter() {
            changes.delete_range(keys::changes_up_to(descriptor.table, bucket, up_to));
        }
        let marks = keys::history_marks_of(self.group);
        let after = keys::history_mark(self.group, up_to.saturating_add(1));
        changes.delete_range(keys::KeyRange { start: marks.start, end: after });
        if self.last_mark.0 <= up_to {
            self.last_mark = Default::default();
        }
        progress.history_from = progress.history_from.max(up_to);
        progress.messages_from = progress.messages_from.max(up_to.min(progress.last_message));
        if !self.floors.is_empty() {
            let floors = std::mem::take(&mut self.floors);
            self.set_floors(floors, up_to, changes);
        }
    }

    /// The start of the history of these buckets, for a merge.
    pub(crate) fn floor(&self, buckets: BucketRange, progress: &Progress) -> Floor {
        Floor { buckets, kept_after: if self.is_on() { progress.history_from } else { progress.counter } }
    }

    /// Merges the history of an absorbed partition. Each part keeps its own start. All existing
    /// changes count as made now, so they are kept at least as long as configured.
    pub(crate) fn absorb(
        &mut self,
        other: &Self,
        floors: &[Floor],
        progress: &mut Progress,
        changes: &mut Changes,
    ) {
        progress.history_from = floors.iter().map(|floor| floor.kept_after).min().unwrap_or(0);
        let all = self.floors.iter().chain(&other.floors).chain(floors).copied().collect();
        self.set_floors(all, progress.history_from, changes);
        changes.delete_range(keys::history_marks_of(self.group));
        let mark = Mark { clock_ms: progress.clock_ms, bytes: progress.history_bytes };
        self.set_mark(progress.counter, mark, changes);
    }

    /// Stores the floors that are higher than the start of the whole history.
    fn set_floors(&mut self, mut floors: Vec<Floor>, kept_after: u64, changes: &mut Changes) {
        floors.retain(|floor| floor.kept_after > kept_after);
        let record = keys::group_record(self.group, GroupRecord::HistoryFloors);
        if floors.is_empty() {
            changes.delete(record);
        } else {
            let floors = floors.iter().map(HistoryFloor::from).collect();
            changes.put(record, HistoryFloors { floors }.encode_to_vec().into());
        }
        self.floors = floors;
    }

    /// The changes of entries since the last call.
    pub(crate) fn take_feed_changes(&mut self) -> Vec<FeedChanges> {
        std::mem::take(&mut self.feed_changes)
    }
}

impl Mark {
    fn encode(self) -> Bytes {
        let mut out = BytesMut::with_capacity(16);
        out.put_u64(self.clock_ms);
        out.put_u64(self.bytes);
        out.freeze()
    }

    fn decode(group: PartitionId, mut bytes: &[u8]) -> StateResult<Self> {
        if bytes.len() != 16 {
            return Err(StateError::Damaged {
                what: format!("a mark in the history of partition {group}"),
                why: format!("{} bytes instead of 16", bytes.len()),
            });
        }
        Ok(Self { clock_ms: bytes.get_u64(), bytes: bytes.get_u64() })
    }
}

impl Floor {
    /// The revision up to which changes of some of these buckets are missing, according to the
    /// floors; 0 if no floor applies.
    pub(crate) fn missing_up_to(floors: &[Self], buckets: BucketRange) -> u64 {
        let meets =
            |floor: &&Self| floor.buckets.first <= buckets.last && buckets.first <= floor.buckets.last;
        floors.iter().filter(meets).map(|floor| floor.kept_after).max().unwrap_or(0)
    }
}

impl From<&Floor> for HistoryFloor {
    fn from(floor: &Floor) -> Self {
        Self {
            first_bucket: floor.buckets.first.0.into(),
            last_bucket: floor.buckets.last.0.into(),
            kept_after: floor.kept_after,
        }
    }
}

/// The stored floors of a group's history.
pub(crate) fn floors_of(group: PartitionId, state: &dyn StateView) -> StateResult<Vec<Floor>> {
    let Some(bytes) = state.get(&keys::group_record(group, GroupRecord::HistoryFloors))? else {
        return Ok(Vec::new());
    };
    let damaged =
        |why: String| StateError::Damaged { what: format!("the history floors of partition {group}"), why };
    let known = HistoryFloors::decode(bytes).map_err(|error| damaged(error.to_string()))?;
    let floor = |floor: &HistoryFloor| {
        let buckets = placement::convert::bucket_range(floor.first_bucket, floor.last_bucket)
            .map_err(|error| damaged(error.to_string()))?;
        Ok(Floor { buckets, kept_after: floor.kept_after })
    };
    known.floors.iter().map(floor).collect()
}

/// The revision up to which the history exceeds its retention; `None` if it does not.
pub fn trim_revision(
    group: PartitionId,
    retention: Option<Retention>,
    progress: &Progress,
    now_ms: u64,
    state: &dyn StateView,
) -> StateResult<Option<u64>> {
    let Some(retention) = retention else {
        let surplus = |retention| trim_revision(group, Some(retention), progress, now_ms, state);
        let is_due = progress.last_message > progress.messages_from && surplus(MAX_MESSAGES)?.is_some();
        return if is_due { surplus(KEPT_MESSAGES) } else { Ok(None) };
    };
    let before_ms = now_ms.saturating_sub(u64::try_from(retention.time.as_millis()).unwrap_or(u64::MAX));
    let mut surplus = None;
    let mut walk = state.iterate(&keys::history_marks_of(group), false)?;
    while let Some((key, value)) = walk.current() {
        let mark = Mark::decode(group, value)?;
        let old = mark.clock_ms <= before_ms;
        if !old && progress.history_bytes.saturating_sub(mark.bytes) < retention.bytes {
            break;
        }
        surplus = keys::history_mark_revision(key);
        walk.advance()?;
    }
    Ok(surplus)
}

/// The size of the history after its first mark.
pub fn kept_bytes(group: PartitionId, progress: &Progress, state: &dyn StateView) -> StateResult<u64> {
    let marks = state.iterate(&keys::history_marks_of(group), false)?;
    let first = marks.current().map(|(_, mark)| Mark::decode(group, mark)).transpose()?;
    Ok(first.map_or(0, |mark| progress.history_bytes.saturating_sub(mark.bytes)))
}

/// The part of the history up to `surplus` that can be trimmed although a continuous backup has only the
/// changes up to `saved`. The others are kept while they use less than `max_bytes`.
pub fn trim_saved(
    group: PartitionId,
    surplus: u64,
    saved: u64,
    max_bytes: u64,
    progress: &Progress,
    state: &dyn StateView,
) -> StateResult<Option<u64>> {
    let mut up_to = None;
    let mut walk = state.iterate(&keys::history_marks_of(group), false)?;
    while let Some((key, value)) = walk.current() {
        let revision = mark_revision(group, key)?;
        let later_bytes = progress.history_bytes.saturating_sub(Mark::decode(group, value)?.bytes);
        if revision > surplus || revision > saved && later_bytes < max_bytes {
            break;
        }
        up_to = Some(revision);
        walk.advance()?;
    }
    Ok(up_to)
}

fn mark_revision(group: PartitionId, key: &[u8]) -> StateResult<u64> {
    keys::history_mark_revision(key).ok_or_else(|| StateError::Damaged {
        what: format!("a history mark of partition {group}"),
        why: "its key has no revision".to_owned(),
    })
}
