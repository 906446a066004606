//! Adds the existing items to a new index, a few with each log entry.

use bytes::Bytes;
use internal::index_record::State;
use internal::{BuildIndex, IndexRecord};
use placement::Bucket;
use placement::slot::partition_key;

use super::{Claim, Index, IndexViolation, Indexes, PartitionView, PendingChanges, entries};
use crate::engine::StateResult;
use crate::index::Definition;
use crate::index::extract::{MAX_VALUES, extract};
use crate::index::value::MAX_STRING_BYTES;
use crate::item::StoredItem;
use crate::keys;
use crate::partition::overlay::damaged;

impl Indexes {
    /// Continues a build with some of the existing items. The changes of earlier entries must have
    /// been written, because the build iterates over the stored state.
    pub(crate) fn build(&mut self, build: &BuildIndex, view: &PartitionView<'_>) -> StateResult<()> {
        let group = self.group;
        let building =
            |kept: &&mut Index| kept.definition.id == build.index && kept.record.state() == State::Building;
        let Some(kept) = self.list.iter_mut().find(building) else { return Ok(()) };
        if view.descriptor.layout.is_moving() {
            return Ok(());
        }
        kept.record.estimated_percent = kept.record.estimated_percent.max(build.estimated_percent);
        match kept.walk(build, &mut self.pending, view)? {
            Ok(true) => kept.record.set_state(State::Ready),
            Ok(false) => {}
            Err(why) => {
                kept.record.set_state(State::Failed);
                kept.record.failure = why;
                self.pending.delete_index(build.index, view.descriptor);
            }
        }
        self.pending.put_record(group, build.index, &kept.record);
        self.changed = true;
        Ok(())
    }

    /// Lets all builds begin again once the items have another layout. Their positions mean nothing there.
    pub(crate) fn restart_builds(&mut self) {
        for index in self.list.iter_mut().filter(|index| index.record.state() == State::Building) {
            index.record = IndexRecord::default();
            self.pending.put_record(self.group, index.definition.id, &index.record);
            self.changed = true;
        }
    }
}

/// The progress of an index over two adjacent bucket ranges.
pub(super) trait MergeProgress {
    /// Merges the progress for the upper range, which begins at bucket `from`. `upper` is `None` if
    /// the upper partition does not know the index.
    fn absorb(&mut self, upper: Option<&IndexRecord>, from: Bucket);
}

impl MergeProgress for IndexRecord {
    fn absorb(&mut self, upper: Option<&IndexRecord>, from: Bucket) {
        let begin = IndexRecord { begun: true, bucket: from.0.into(), ..IndexRecord::default() };
        let upper = match upper {
            Some(upper) if upper.begun || upper.state() != State::Building => upper.clone(),
            _ => begin,
        };
        let items = self.items + upper.items;
        match (self.state(), upper.state()) {
            // Items of the upper range that are indexed already are indexed again, which changes
            // nothing.
            (State::Failed, _) | (State::Building, State::Building | State::Ready) => {}
            (_, State::Failed) | (State::Ready, _) => *self = upper,
        }
        self.items = items;
    }
}

impl Index {
    /// Continues the build. Returns whether it is complete, or why the index cannot be built.
    fn walk(
        &mut self,
        build: &BuildIndex,
        pending: &mut PendingChanges,
        view: &PartitionView<'_>,
    ) -> StateResult<Result<bool, String>> {
        let definition = &self.definition;
        let record = &mut self.record;
        let table = view.descriptor.table;
        let mut items = 0;
        let mut bytes = 0;
        let before = pending.bytes();
        for bucket in view.descriptor.item_places().iter() {
            // After a split, the stored position may be before or after this partition's buckets.
            let number = u32::from(bucket.0);
            if record.begun && number < record.bucket {
                continue;
            }
            let mut range = keys::items_of(table, bucket);
            if record.begun && number == record.bucket && !record.after.is_empty() {
                range.start = [&keys::item(table, bucket, &record.after)[..], &[0]].concat().into();
            } else {
                record.begun = true;
                record.bucket = number;
                record.after = Bytes::new();
            }
            let mut walk = view.state.iterate(&range, false)?;
            while let Some((key, value)) = walk.current() {
                if items == build.items || bytes + pending.bytes() - before >= build.bytes as usize {
                    return Ok(Ok(false));
                }
                let key = Bytes::copy_from_slice(keys::user_key(key));
                items += 1;
                record.items += 1;
                bytes += value.len();
                let item = StoredItem::decode(Bytes::copy_from_slice(value))
                    .map_err(|why| damaged(table, &key, &why))?;
                if !item.is_due(view.clock_ms)
                    && let Err(unfit) = index_existing_item(definition, pending, &key, &item, view)?
                {
                    return Ok(Err(unfit.build_failure(&key)));
                }
                record.after = key;
                walk.advance()?;
            }
        }
        Ok(Ok(true))
    }
}

/// Adds an existing item to an index.
fn index_existing_item(
    definition: &Definition,
    pending: &mut PendingChanges,
    key: &Bytes,
    item: &StoredItem,
    view: &PartitionView<'_>,
) -> StateResult<Result<(), IndexViolation>> {
    let bucket = view.descriptor.bucket_count.bucket_of_key(key);
    let values = extract(&[definition], item.visible_value()).pop().unwrap_or_default();
    if let Err(unfit) = pending.check(definition, bucket, key, &values, view)? {
        return Ok(Err(unfit));
    }
    let table = view.descriptor.table;
    for (value, entry) in entries(&values, item.expires_at_ms) {
        pending.changes.put(keys::index_entry(table, bucket, definition.id, &value, key), entry);
    }
    if definition.unique {
        for value in values.values.iter().filter(|value| !value.is_missing()) {
            let claim = keys::index_claim(table, bucket, definition.id, partition_key(key), &value.encoded);
            pending.claim(claim, Claim::Of(key.clone()));
        }
    }
    Ok(Ok(()))
}

impl IndexViolation {
    /// Why an existing item prevents the build of the index.
    fn build_failure(&self, key: &Bytes) -> String {
        let key = String::from_utf8_lossy(key);
        match self {
            Self::TooMany => format!("key {key:?} has more than {MAX_VALUES} values"),
            Self::TooLong => {
                format!(
                    "the value of key {key:?} has more than {MAX_STRING_BYTES} bytes, too many to be unique"
                )
            }
            Self::Clash(other) => {
                format!("keys {key:?} and {:?} have the same value", String::from_utf8_lossy(other))
            }
        }
    }
}
