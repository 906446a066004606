//! Moves the items of a partition to another [layout](super::layout), a few with each entry.
//!
//! An entry that changes the layout moves no item. So a read that still has the previous layout finds all items,
//! until the replica has published the new one.

use bytes::Bytes;
use internal::Reorder;

use super::layout::{ItemOrder, SHARED_BUCKET};
use super::{Descriptor, PartitionState};
use crate::engine::{StateResult, StateView};
use crate::keys::{self, GroupRecord};

impl PartitionState {
    /// The changes of earlier entries must have been written.
    pub(super) fn reorder(&mut self, step: Reorder, state: &dyn StateView) -> StateResult<()> {
        let order = if step.single_order { ItemOrder::Single } else { ItemOrder::ByBucket };
        let layout = self.descriptor.layout;
        if layout.is(order) || !self.descriptor.has_all_buckets() {
            return Ok(());
        }
        let record = keys::group_record(self.group, GroupRecord::ReorderPosition);
        let layout = if layout.target() != order {
            self.indexes.restart_builds();
            layout.reversed()
        } else if let Some(position) =
            self.move_items(state.get(&record)?.unwrap_or_default(), step, state)?
        {
            self.direct.put(record, position);
            return Ok(());
        } else {
            layout.completed()
        };
        self.direct.delete(record);
        self.set_descriptor(Descriptor { layout, ..self.descriptor });
        Ok(())
    }

    /// Moves the first items from a record on. Returns where to continue. None: no item was left.
    fn move_items(
        &mut self,
        from: Bytes,
        step: Reorder,
        state: &dyn StateView,
    ) -> StateResult<Option<Bytes>> {
        let Descriptor { table, buckets, bucket_count, .. } = self.descriptor;
        let old_places = buckets.iter().filter(|bucket| (*bucket != SHARED_BUCKET) == step.single_order);
        let mut last_moved = None;
        let mut items = 0;
        let mut bytes = 0;
        for range in old_places.filter_map(|bucket| keys::items_of(table, bucket).starting_at(&from)) {
            let mut records = state.iterate(&range, false)?;
            while let Some((record, value)) = records.current() {
                let old = Bytes::copy_from_slice(record);
                if items == step.items || bytes >= step.bytes as usize {
                    return Ok(Some(old));
                }
                items += 1;
                bytes += record.len() + value.len();
                let key = keys::user_key(record);
                let new = self.descriptor.item_record(bucket_count.bucket_of_key(key), key);
                if new != old {
                    // The order cache knows a key without its bucket, so the put must come last.
                    self.direct.delete(old.clone());
                    self.direct.put(new, Bytes::copy_from_slice(value));
                    last_moved = Some(old);
                }
                records.advance()?;
            }
        }
        Ok(last_moved)
    }
}
