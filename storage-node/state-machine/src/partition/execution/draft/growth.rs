//! By how much the effects of a unit make the stored data grow. Only a table without space needs to know.

use bytes::Bytes;

use super::Draft;
use crate::item::StoredItem;
use crate::keys;
use crate::partition::execution::ReadView;
use crate::partition::execution::meter::{Meter, MeteredResult, Tier};
use crate::partition::overlay::read_item;

/// The size of a record without the key of its item and without its contents.
const RECORD_OVERHEAD_BYTES: usize = 24;

/// Further dropped tree nodes are not read. A collection that can be renamed has fewer.
const MAX_DROPPED_TREE_NODES: usize = 1 << 16;

impl Draft {
    /// The growth in bytes, which is negative if the data shrinks. Dropped tree nodes count only until they
    /// make up for the earlier growth.
    pub fn growth(&self, view: ReadView<'_>, earlier_growth: usize, meter: &Meter) -> MeteredResult<isize> {
        // The reads are not charged, so that a delete has the same limits as with space.
        meter.require(Tier::Thread)?;
        let mut growth = self.indexes.growth();
        let mut dropped = Vec::new();
        for (write, previous) in self.items.changed_by_unit() {
            let key = &write.key;
            let before = match previous {
                Some(previous) => previous.item.clone(),
                None => read_item(view.state, view.descriptor, view.bucket_of(key), key)?,
            };
            growth += item_bytes(key, write.item.as_ref()) - item_bytes(key, before.as_ref());
            let old_count = before.as_ref().map_or(0, StoredItem::tree_node_count);
            let new_count = write.tree_node_count();
            for ((_, number), tree_node) in
                self.unit_tree_nodes.range((key.clone(), 0)..=(key.clone(), new_count))
            {
                growth += record_bytes(key, tree_node.content.as_deref());
                if *number <= old_count {
                    growth -= self.committed_tree_node_bytes(key, *number, view)?;
                }
            }
            dropped.push((key, new_count + 1..=old_count));
        }
        // The tree nodes of a queue have the highest numbers, and the others no longer exist.
        let dropped =
            dropped.into_iter().flat_map(|(key, numbers)| numbers.rev().map(move |number| (key, number)));
        for (key, number) in dropped.take(MAX_DROPPED_TREE_NODES) {
            if growth + earlier_growth.cast_signed() <= 0 {
                break;
            }
            growth -= self.committed_tree_node_bytes(key, number, view)?;
        }
        Ok(growth)
    }

    fn committed_tree_node_bytes(
        &self,
        key: &Bytes,
        number: u64,
        view: ReadView<'_>,
    ) -> MeteredResult<isize> {
        let content = match self.committed_tree_node(&(key.clone(), number)) {
            Some(pending) => pending.clone(),
            None => {
                view.state.get(&keys::tree_node(view.descriptor.table, view.bucket_of(key), key, number))?
            }
        };
        Ok(record_bytes(key, content.as_deref()))
    }
}

/// An entry in the expiry index does not count: a TTL is a way to free space, and each item has at most one.
fn item_bytes(key: &[u8], item: Option<&StoredItem>) -> isize {
    record_bytes(key, item.map(|item| &item.value[..]))
}

fn record_bytes(key: &[u8], content: Option<&[u8]>) -> isize {
    content.map_or(0, |content| RECORD_OVERHEAD_BYTES + key.len() + content.len()).cast_signed()
}
