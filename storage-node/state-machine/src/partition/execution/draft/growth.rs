//! By how much the effects of a unit make the stored data grow. Only a table without space needs to know.
//!
//! Items, tree nodes, index entries, the history and messages count. But a delete must always pass. So the last
//! change of a key that shrinks counts only up to the bytes that the key has freed.

use bytes::Bytes;
use internal::item_write::Kind;

use super::Draft;
use super::items::Write;
use crate::item::StoredItem;
use crate::keys;
use crate::partition::execution::ReadView;
use crate::partition::execution::meter::{Meter, MeteredResult, Tier};
use crate::partition::overlay::read_item;

/// The size of a record without the key of its item and without its contents.
const RECORD_OVERHEAD_BYTES: usize = 24;
/// The same for a change or a message that is alone in its record of the history.
const CHANGE_OVERHEAD_BYTES: usize = 96;

/// Further dropped tree nodes are not read. A collection that can be renamed has fewer.
const MAX_DROPPED_TREE_NODES: usize = 1 << 16;

/// A growth in bytes. It is negative if the data shrinks.
#[derive(Debug, Clone, Copy, Default)]
pub(in super::super) struct Growth {
    /// Items, tree nodes and index entries.
    pub data: isize,
    /// Changes and messages.
    pub history: isize,
}

/// What a unit has done to a key.
struct KeyGrowth<'a> {
    last_write: &'a Write,
    old_tree_node_count: u64,
    /// Without the dropped tree nodes, and without earlier changes in the unit.
    growth: Growth,
}

impl Growth {
    pub(crate) fn total(self) -> isize {
        self.data + self.history
    }
}

impl Draft {
    /// The growth by the current unit. Dropped tree nodes count only until they make up for the earlier growth.
    pub(crate) fn growth(
        &self,
        view: ReadView<'_>,
        earlier_growth: usize,
        meter: &Meter,
    ) -> MeteredResult<Growth> {
        // The reads are not charged, so that a delete has the same limits as with space.
        meter.require(Tier::Thread)?;
        let changed =
            self.items.changed_by_unit().map(|(last, previous)| self.key_growth(last, previous, view));
        let changed = changed.collect::<MeteredResult<Vec<_>>>()?;
        let mut growth = Growth {
            data: self.indexes.growth() + changed.iter().map(|key| key.growth.data).sum::<isize>(),
            history: self.unit_history_bytes(),
        };
        let mut dropped = 0;
        for KeyGrowth { last_write, old_tree_node_count, growth: mut own } in changed {
            // The tree nodes of a queue have the highest numbers, and the others no longer exist.
            for number in (last_write.tree_node_count() + 1..=old_tree_node_count).rev() {
                if growth.total() + earlier_growth.cast_signed() <= 0 || dropped == MAX_DROPPED_TREE_NODES {
                    break;
                }
                let bytes = self.committed_tree_node_bytes(&last_write.key, number, view)?;
                own.data -= bytes;
                growth.data -= bytes;
                dropped += 1;
            }
            if own.data < 0 {
                growth.history -= own.total().max(0);
            }
        }
        Ok(growth)
    }

    /// Whether the current unit writes a value, even without growth: as an item, or as a deleted one in the history.
    pub(crate) fn stores_value(&self) -> bool {
        self.items.of_unit().any(|write| write.item.is_some() || self.keeps_before && write.copied_bytes > 0)
    }

    /// Whether a new deadline of an item adds its value to the history.
    pub(crate) fn records_touches(&self) -> bool {
        self.has_continuous_backup
    }

    fn key_growth<'a>(
        &self,
        last_write: &'a Write,
        previous: Option<&Write>,
        view: ReadView<'_>,
    ) -> MeteredResult<KeyGrowth<'a>> {
        let key = &last_write.key;
        let before = match previous {
            Some(previous) => previous.item.clone(),
            None => read_item(view.state, view.descriptor, view.bucket_of(key), key)?,
        };
        let old_tree_node_count = before.as_ref().map_or(0, StoredItem::tree_node_count);
        let mut growth = Growth {
            data: item_bytes(key, last_write.item.as_ref()) - item_bytes(key, before.as_ref()),
            history: self.change_bytes(last_write),
        };
        let written = (key.clone(), 0)..=(key.clone(), last_write.tree_node_count());
        for ((_, number), tree_node) in self.unit_tree_nodes.range(written) {
            growth.data += tree_node_bytes(key, tree_node.content.as_deref());
            growth.history += self.changed_tree_node_bytes(tree_node.content.as_deref());
            if *number <= old_tree_node_count {
                growth.data -= self.committed_tree_node_bytes(key, *number, view)?;
            }
        }
        Ok(KeyGrowth { last_write, old_tree_node_count, growth })
    }

    /// All that the current unit adds to the history.
    fn unit_history_bytes(&self) -> isize {
        let changes = self.items.of_unit().map(|write| self.change_bytes(write));
        let tree_nodes = self.unit_tree_nodes.iter().filter(|((key, number), _)| {
            self.items.last(key).is_some_and(|write| *number <= write.tree_node_count())
        });
        let tree_nodes =
            tree_nodes.map(|(_, tree_node)| self.changed_tree_node_bytes(tree_node.content.as_deref()));
        let messages = self.messages.iter().skip(self.committed_message_count());
        let messages = messages.filter_map(|write| write.message.as_ref()).map(|message| {
            (CHANGE_OVERHEAD_BYTES + message.channel.len() + message.payload.len()).cast_signed()
        });
        changes.chain(tree_nodes).chain(messages).sum()
    }

    /// The size of a write in the history, without its tree nodes.
    fn change_bytes(&self, write: &Write) -> isize {
        let is_touch = write.kind == Kind::Touch;
        if self.retention.is_none() || is_touch && !self.records_touches() {
            return 0;
        }
        let events = write.redis_events.as_ref().map_or(0, String::len);
        let after = write.item.as_ref().map_or(0, |item| item.value.len());
        let before = if self.keeps_before && !is_touch { write.copied_bytes } else { 0 };
        (CHANGE_OVERHEAD_BYTES + events + write.key.len() + after + before).cast_signed()
    }

    /// The size of a changed tree node in the history.
    fn changed_tree_node_bytes(&self, content: Option<&[u8]>) -> isize {
        if self.has_continuous_backup { record_bytes(&[], content.or(Some(&[]))) } else { 0 }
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
        Ok(tree_node_bytes(key, content.as_deref()))
    }
}

/// An entry in the expiry index does not count: a TTL is a way to free space, and each item has at most one.
fn item_bytes(key: &[u8], item: Option<&StoredItem>) -> isize {
    record_bytes(key, item.map(|item| &item.value[..]))
}

fn tree_node_bytes(key: &[u8], content: Option<&[u8]>) -> isize {
    record_bytes(&keys::tree_node_owner(key), content)
}

fn record_bytes(key: &[u8], content: Option<&[u8]>) -> isize {
    content.map_or(0, |content| RECORD_OVERHEAD_BYTES + key.len() + content.len()).cast_signed()
}
