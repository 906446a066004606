//! The secondary indexes of a partition, maintained together with its items.
//!
//! ```text
//!   declared ─▶ building ─▶ ready           new writes are indexed at once; the build adds the
//!                  │                        existing items step by step
//!                  └─▶ failed               an existing item cannot be indexed
//! ```
//!
//! The index entries of an item follow from the JSON in its value. So the old item tells which
//! entries to delete. A unique value has a claim beside its entry, which names the owner. Only
//! claims must be read before a write. All changes of indexes come through the log, so all replicas
//! have the same entries, and no replica builds an index on its own.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{BufMut, Bytes, BytesMut};
use internal::index_record::State;
use internal::{IndexRecord, IndexReport};
use placement::slot::partition_key;
use placement::{Bucket, BucketRange, PartitionId};
use prost::Message;
use proto::failure;
use proto::v1::error_detail::Detail;
use proto::v1::{Failure, Limit, OverLimit, Reason, TableSettings, index_status};

use self::build::MergeProgress;
use super::descriptor::Descriptor;
use super::overlay::PendingItems;
use crate::engine::{Changes, StateError, StateResult, StateView};
use crate::index::Definition;
use crate::index::extract::{MAX_VALUES, Values, extract};
use crate::index::value::{MAX_STRING_BYTES, Value};
use crate::item::StoredItem;
use crate::keys::{self, KeyRange};

mod build;

/// The item has more than one value in the index.
pub(crate) const ENTRY_IS_ONE_OF_MANY: u8 = 1;
/// The entry has only the beginning of a longer string.
pub(crate) const ENTRY_IS_TRUNCATED: u8 = 2;
/// The memory of a pending change without its key and value. It is part of the format, like the limit that
/// it counts towards.
const CHANGE_OVERHEAD_BYTES: usize = 96;

/// The indexes of a partition.
#[derive(Debug)]
pub(crate) struct Indexes {
    group: PartitionId,
    /// Sorted by id.
    list: Vec<Index>,
    pending: PendingChanges,
    changed: bool,
}

/// One index.
#[derive(Debug)]
struct Index {
    definition: Definition,
    record: IndexRecord,
}

/// Changes that are not written yet.
#[derive(Debug, Default)]
struct PendingChanges {
    changes: Changes,
    /// Changed claims on unique values.
    claims: BTreeMap<Bytes, Claim>,
    /// The size of all changes of claims, also of those that were replaced.
    claim_bytes: usize,
    /// The size of added entries, minus that of deleted ones.
    growth: isize,
    /// Buckets whose stored claims are all deleted.
    cleared: BTreeSet<Bucket>,
    undo: Option<Undo>,
}

/// The owner of a unique value.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Claim {
    /// This key owns it.
    Of(Bytes),
    /// No key owns it any more.
    Free,
}

/// What is needed to roll back to the beginning of a command.
#[derive(Debug)]
struct Undo {
    growth: isize,
    changes: usize,
    claims: Vec<(Bytes, Option<Claim>)>,
}

/// The partition's state, including its pending changes.
pub(crate) struct PartitionView<'a> {
    /// What the partition owns.
    pub descriptor: &'a Descriptor,
    /// Pending changes.
    pub overlay: &'a dyn PendingItems,
    /// The stored state.
    pub state: &'a dyn StateView,
    /// The partition's clock.
    pub clock_ms: u64,
}

/// An item before and after a change.
pub(crate) struct Replacement<'a> {
    pub bucket: Bucket,
    pub key: &'a Bytes,
    /// The old item, even if it has expired.
    pub before: Option<&'a StoredItem>,
    pub after: Option<&'a StoredItem>,
}

/// Why an item cannot be indexed.
enum IndexViolation {
    TooMany,
    TooLong,
    Clash(Bytes),
}

impl Indexes {
    pub(crate) fn load(
        group: PartitionId,
        settings: Option<&TableSettings>,
        state: &dyn StateView,
    ) -> StateResult<Self> {
        let declared = settings.map_or_default(|settings| Definition::all(&settings.indexes));
        let mut kept = Vec::with_capacity(declared.len());
        for definition in declared {
            let record = read_record(group, definition.id, state)?.unwrap_or_default();
            kept.push(Index { definition, record });
        }
        kept.sort_by_key(|kept| kept.definition.id);
        Ok(Self { group, list: kept, pending: PendingChanges::default(), changed: true })
    }

    /// Whether any index must be maintained.
    pub(crate) fn has_active(&self) -> bool {
        self.list.iter().any(Index::is_active)
    }

    pub(crate) fn unique_count(&self) -> usize {
        self.list.iter().filter(|index| index.definition.unique).count()
    }

    /// The progress of each index, as it is stored.
    pub(crate) fn records(&self) -> impl Iterator<Item = (Bytes, Bytes)> {
        let record = |kept: &Index| {
            let key = keys::index_record(self.group, kept.definition.id);
            (key, kept.record.encode_to_vec().into())
        };
        self.list.iter().map(record)
    }

    /// Begins changes that can be rolled back together.
    pub(crate) fn begin(&mut self) {
        self.pending.undo = Some(Undo {
            growth: self.pending.growth,
            changes: self.pending.changes.count(),
            claims: Vec::new(),
        });
    }

    /// Keeps the changes since [`Indexes::begin`].
    pub(crate) fn commit(&mut self) {
        self.pending.undo = None;
    }

    /// By about how many bytes the entries have grown since [`Indexes::begin`].
    pub(crate) fn growth(&self) -> isize {
        let Some(undo) = &self.pending.undo else { return 0 };
        self.pending.growth - undo.growth
    }

    /// Reverts the changes since [`Indexes::begin`].
    pub(crate) fn roll_back(&mut self) {
        let Some(undo) = self.pending.undo.take() else { return };
        self.pending.changes.truncate(undo.changes);
        for (claim, before) in undo.claims.into_iter().rev() {
            match before {
                Some(before) => self.pending.claims.insert(claim, before),
                None => self.pending.claims.remove(&claim),
            };
        }
    }

    /// Updates the index entries of an item. If an index rejects the new item, nothing is changed.
    pub(crate) fn replace(
        &mut self,
        replacement: &Replacement<'_>,
        view: &PartitionView<'_>,
    ) -> StateResult<Result<(), Failure>> {
        if !self.has_active() {
            return Ok(Ok(()));
        }
        let counting: Vec<&Index> = self.list.iter().filter(|kept| kept.is_active()).collect();
        let definitions: Vec<&Definition> = counting.iter().map(|kept| &kept.definition).collect();
        let none = || vec![Values::default(); definitions.len()];
        let before = replacement.before.map_or_else(none, |item| extract(&definitions, item.visible_value()));
        let after = match (replacement.before, replacement.after) {
            (Some(before_item), Some(item)) if before_item.visible_value() == item.visible_value() => {
                before.clone()
            }
            (_, Some(item)) => extract(&definitions, item.visible_value()),
            (_, None) => none(),
        };
        for (definition, values) in definitions.iter().zip(&after) {
            if let Err(unfit) =
                self.pending.check(definition, replacement.bucket, replacement.key, values, view)?
            {
                return Ok(Err(unfit.into_failure(definition)));
            }
        }
        let deadlines =
            [replacement.before, replacement.after].map(|item| item.map_or(0, |item| item.expires_at_ms));
        for ((definition, before), after) in definitions.into_iter().zip(&before).zip(&after) {
            let table = view.descriptor.table;
            let key = |value: &Bytes| {
                keys::index_entry(table, replacement.bucket, definition.id, value, replacement.key)
            };
            let old = entries(before, deadlines[0]);
            let new = entries(after, deadlines[1]);
            let size = |entries: &BTreeMap<Bytes, Bytes>| {
                let sizes =
                    entries.iter().map(|(value, entry)| value.len() + replacement.key.len() + entry.len());
                // A unique value also has a claim.
                (sizes.sum::<usize>() << u32::from(definition.unique)).cast_signed()
            };
            self.pending.growth += size(&new) - size(&old);
            for value in old.keys().filter(|value| !new.contains_key(*value)) {
                self.pending.changes.delete(key(value));
            }
            for (value, entry) in &new {
                if old.get(value) != Some(entry) {
                    self.pending.changes.put(key(value), entry.clone());
                }
            }
            if definition.unique {
                self.pending.move_claims(definition, replacement, before, after, view)?;
            }
        }
        Ok(Ok(()))
    }

    /// Deletes everything in a bucket. This cannot be rolled back.
    pub(crate) fn clear(&mut self, bucket: Bucket, descriptor: &Descriptor) {
        if self.list.is_empty() {
            return;
        }
        self.pending.delete_range(keys::indexes_of(descriptor.table, bucket));
        self.pending.cleared.insert(bucket);
    }

    /// Applies changed settings. If the partition has no items, new indexes are ready at once. An
    /// index whose definition has changed counts as a new one, even if it has the same id.
    pub(crate) fn configure(
        &mut self,
        settings: &TableSettings,
        descriptor: &Descriptor,
        empty: impl FnOnce() -> StateResult<bool>,
    ) -> StateResult<()> {
        let declared = Definition::all(&settings.indexes);
        let goes = |kept: &Index| !declared.contains(&kept.definition);
        let (gone, kept): (Vec<_>, Vec<_>) = std::mem::take(&mut self.list).into_iter().partition(goes);
        self.list = kept;
        for Index { definition, .. } in gone {
            self.pending.delete_index(definition.id, descriptor);
            self.pending.changes.delete(keys::index_record(self.group, definition.id));
            self.changed = true;
        }
        let known = |definition: &Definition| self.list.iter().any(|kept| kept.definition == *definition);
        let new: Vec<_> = declared.into_iter().filter(|definition| !known(definition)).collect();
        if new.is_empty() {
            return Ok(());
        }
        let state = if empty()? { State::Ready } else { State::Building };
        for definition in new {
            let record = IndexRecord { state: state.into(), ..IndexRecord::default() };
            self.pending.put_record(self.group, definition.id, &record);
            self.list.push(Index { definition, record });
        }
        self.list.sort_by_key(|kept| kept.definition.id);
        self.changed = true;
        Ok(())
    }

    /// Merges the indexes of an absorbed partition, whose buckets follow this one's. The settings
    /// of this partition count: an index that the other one does not know yet is built for its
    /// buckets.
    pub(crate) fn absorb(&mut self, other: &Self, owned: &Descriptor, theirs: &Descriptor) {
        let known = |id: u32| self.list.iter().any(|kept| kept.definition.id == id);
        for gone in other.list.iter().filter(|kept| !known(kept.definition.id)) {
            self.pending.delete_index(gone.definition.id, theirs);
        }
        for kept in &mut self.list {
            let id = kept.definition.id;
            let upper = other.list.iter().find(|other| other.definition.id == id);
            kept.record.absorb(upper.map(|upper| &upper.record), theirs.buckets.first);
            if kept.record.state() == State::Failed {
                self.pending.delete_index(id, owned);
                self.pending.delete_index(id, theirs);
            }
            self.pending.put_record(self.group, id, &kept.record);
        }
        self.changed = true;
    }

    /// The progress of each index, or `None` if nothing has changed since the last call.
    pub(crate) fn take_changed(&mut self, descriptor: &Descriptor) -> Option<Vec<IndexReport>> {
        let report = |kept: &Index| kept.report(descriptor);
        std::mem::take(&mut self.changed).then(|| self.list.iter().map(report).collect())
    }

    /// The approximate size of the pending changes. A replacement adds the same on every replica.
    pub(crate) fn bytes(&self) -> usize {
        self.pending.bytes()
    }

    /// Moves all pending changes into a write batch.
    pub(crate) fn drain_into(&mut self, changes: &mut Changes) {
        changes.append(std::mem::take(&mut self.pending.changes));
        self.pending.cleared.clear();
        self.pending.claim_bytes = 0;
        for (key, claim) in std::mem::take(&mut self.pending.claims) {
            match claim {
                Claim::Of(owner) => changes.put(key, owner),
                Claim::Free => changes.delete(key),
            }
        }
    }
}

impl Index {
    /// Whether the index must be maintained.
    fn is_active(&self) -> bool {
        self.record.state() != State::Failed
    }

    fn report(&self, descriptor: &Descriptor) -> IndexReport {
        let state = match self.record.state() {
            State::Building => index_status::State::Building,
            State::Ready => index_status::State::Ready,
            State::Failed => index_status::State::Failed,
        };
        IndexReport {
            index: self.definition.id,
            state: state.into(),
            percent: percent(&self.record, descriptor.buckets),
            failure: self.record.failure.clone(),
        }
    }
}

impl PendingChanges {
    fn bytes(&self) -> usize {
        self.changes.bytes() + CHANGE_OVERHEAD_BYTES * self.changes.count() + self.claim_bytes
    }

    /// Checks whether an item with these values may be in the index.
    fn check(
        &self,
        definition: &Definition,
        bucket: Bucket,
        key: &Bytes,
        values: &Values,
        view: &PartitionView<'_>,
    ) -> StateResult<Result<(), IndexViolation>> {
        if values.too_many {
            return Ok(Err(IndexViolation::TooMany));
        }
        if !definition.unique {
            return Ok(Ok(()));
        }
        if values.values.iter().any(|value| value.whole.is_some()) {
            return Ok(Err(IndexViolation::TooLong));
        }
        let table = view.descriptor.table;
        for value in values.values.iter().filter(|value| !value.is_missing()) {
            let claim = keys::index_claim(table, bucket, definition.id, partition_key(key), &value.encoded);
            let Some(owner) = self.owner(&claim, bucket, view)?.filter(|owner| owner != key) else {
                continue;
            };
            // An expired item no longer owns its value, even if it has not been removed yet.
            let item = view.overlay.get(&owner, bucket, view.descriptor, view.state)?;
            if item.is_some_and(|item| !item.is_due(view.clock_ms)) {
                return Ok(Err(IndexViolation::Clash(owner)));
            }
        }
        Ok(Ok(()))
    }

    /// Releases the unique values of the old item and claims those of the new one.
    fn move_claims(
        &mut self,
        definition: &Definition,
        replacement: &Replacement<'_>,
        before: &Values,
        after: &Values,
        view: &PartitionView<'_>,
    ) -> StateResult<()> {
        let there = |values: &Values| -> BTreeSet<Bytes> {
            let there = values.values.iter().filter(|value| !value.is_missing());
            there.map(|value| value.encoded.clone()).collect()
        };
        let before = there(before);
        let after = there(after);
        let tag = partition_key(replacement.key);
        let claim = |value: &Bytes| {
            keys::index_claim(view.descriptor.table, replacement.bucket, definition.id, tag, value)
        };
        for value in before.difference(&after) {
            let claim = claim(value);
            // Another key may have claimed it since this item expired.
            if self.owner(&claim, replacement.bucket, view)?.as_ref() == Some(replacement.key) {
                self.claim(claim, Claim::Free);
            }
        }
        for value in &after {
            let claim = claim(value);
            if self.owner(&claim, replacement.bucket, view)?.as_ref() != Some(replacement.key) {
                self.claim(claim, Claim::Of(replacement.key.clone()));
            }
        }
        Ok(())
    }

    fn owner(&self, claim: &Bytes, bucket: Bucket, view: &PartitionView<'_>) -> StateResult<Option<Bytes>> {
        match self.claims.get(claim) {
            Some(Claim::Of(owner)) => Ok(Some(owner.clone())),
            Some(Claim::Free) => Ok(None),
            None if self.cleared.contains(&bucket) => Ok(None),
            None => view.state.get(claim),
        }
    }

    fn claim(&mut self, key: Bytes, claim: Claim) {
        let owner_bytes = if let Claim::Of(owner) = &claim { owner.len() } else { 0 };
        self.claim_bytes += CHANGE_OVERHEAD_BYTES + key.len() + owner_bytes;
        let before = self.claims.insert(key.clone(), claim);
        if let Some(undo) = &mut self.undo {
            undo.claims.push((key, before));
        }
    }

    fn put_record(&mut self, group: PartitionId, index: u32, record: &IndexRecord) {
        self.changes.put(keys::index_record(group, index), record.encode_to_vec().into());
    }

    /// Deletes everything of an index.
    fn delete_index(&mut self, index: u32, descriptor: &Descriptor) {
        for bucket in descriptor.buckets.iter() {
            self.delete_range(keys::index_of(descriptor.table, bucket, index));
        }
    }

    fn delete_range(&mut self, range: KeyRange) {
        self.claims.retain(|claim, _| *claim < range.start || *claim >= range.end);
        self.changes.delete_range(range);
    }
}

impl IndexViolation {
    fn into_failure(self, definition: &Definition) -> Failure {
        let name = &definition.name;
        match self {
            Self::TooMany => {
                let message = format!("the item has more than {MAX_VALUES} values in index {name}");
                let limit = OverLimit {
                    what: Limit::IndexValues.into(),
                    limit: MAX_VALUES as u64,
                    actual: MAX_VALUES as u64 + 1,
                };
                Failure::new(Reason::OverLimit, message).with_detail(Detail::OverLimit(limit))
            }
            Self::TooLong => {
                let message =
                    format!("values of the unique index {name} are limited to {MAX_STRING_BYTES} bytes");
                failure::invalid(message)
            }
            Self::Clash(key) => proto::failure::unique_violation(name, key),
        }
    }
}

/// The index entries of an item: encoded values and what is stored with each.
fn entries(values: &Values, expires_at_ms: u64) -> BTreeMap<Bytes, Bytes> {
    let many = if values.values.len() > 1 { ENTRY_IS_ONE_OF_MANY } else { 0 };
    let entry = |value: &Value| {
        let flags = many | if value.whole.is_some() { ENTRY_IS_TRUNCATED } else { 0 };
        let mut out = BytesMut::new();
        if flags != 0 || expires_at_ms > 0 {
            out.put_u8(flags);
        }
        if expires_at_ms > 0 {
            out.put_u64(expires_at_ms);
        }
        (value.encoded.clone(), out.freeze())
    };
    values.values.iter().map(entry).collect()
}

/// The flags of an entry, and the deadline of its item (0: it never expires).
pub(crate) fn parse_entry(entry: &[u8]) -> (u8, u64) {
    match entry.split_first() {
        None => (0, 0),
        Some((flags, rest)) => {
            (*flags, rest.first_chunk::<8>().map_or(0, |deadline| u64::from_be_bytes(*deadline)))
        }
    }
}

/// The progress of a group with an index; `None` if the group does not know the index.
pub fn read_record(
    group: PartitionId,
    index: u32,
    state: &dyn StateView,
) -> StateResult<Option<IndexRecord>> {
    let Some(bytes) = state.get(&keys::index_record(group, index))? else { return Ok(None) };
    IndexRecord::decode(bytes).map(Some).map_err(|why| StateError::Damaged {
        what: format!("the record of index {index} of partition {group}"),
        why: why.to_string(),
    })
}

/// How much of an index is built, in percent.
pub fn percent(record: &IndexRecord, buckets: BucketRange) -> u32 {
    if record.state() == State::Ready {
        return 100;
    }
    if !record.begun {
        return 0;
    }
    let all = u32::from(buckets.last.0 - buckets.first.0) + 1;
    let done = record.bucket.saturating_sub(u32::from(buckets.first.0)).min(all);
    (done * 100 / all).max(record.estimated_percent).min(99)
}

#[cfg(test)]
mod tests;
