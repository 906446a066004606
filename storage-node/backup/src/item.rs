//! Items and tree nodes as they are in backups. The tree nodes of a collection follow its item.

use bytes::Bytes;
use placement::{Bucket, BucketRange};
use proto::v1::Item;
use state_machine::engine::{StateError, StateResult, StateView, UncachedView};
use state_machine::item::StoredItem;
use state_machine::keys;
use state_machine::partition::ordered_keys::OrderedKeys;
use state_machine::partition::{Descriptor, ItemOrder};

/// The tree nodes of a smaller collection share their blocks with those of the next ones, so they are cached.
const MIN_UNCACHED_TREE_NODES: u64 = 64;

/// Reads the items and tree nodes of some buckets in key order. It can stop in the middle of a collection.
pub(super) struct BucketScan {
    part: Descriptor,
    /// No earlier key is left.
    next_key: Bytes,
    /// The next tree node of this key. 0: its item is next.
    next_tree_node: u64,
}

impl BucketScan {
    fn of_bucket(owned: Descriptor, bucket: Bucket) -> Self {
        Self::new(Descriptor { buckets: BucketRange { first: bucket, last: bucket }, ..owned })
    }

    /// The scans that read a part of a partition in one pass.
    pub(crate) fn all_of(part: Descriptor) -> Vec<Self> {
        match part.layout.is(ItemOrder::ByBucket) {
            true => part.buckets.iter().map(|bucket| Self::of_bucket(part, bucket)).collect(),
            false => vec![Self::new(part)],
        }
    }

    /// Reads the items of all its buckets in one order.
    pub(crate) fn new(part: Descriptor) -> Self {
        Self { part, next_key: Bytes::new(), next_tree_node: 0 }
    }

    /// The bucket under which a backup has these items.
    pub(crate) fn first_bucket(&self) -> Bucket {
        self.part.buckets.first
    }

    /// Visits the next items and tree nodes until `bytes_left` is used up. Returns whether there are more. The
    /// state must be the same in all calls.
    pub(crate) fn read(
        &mut self,
        view: &dyn StateView,
        bytes_left: &mut usize,
        mut visit: impl FnMut(&Item),
    ) -> StateResult<bool> {
        let table = self.part.table;
        let damaged = |why: String| StateError::Damaged { what: format!("an item of table {table}"), why };
        let uncached = &UncachedView(view);
        let mut items = OrderedKeys::items(uncached, &self.part, [&self.next_key, &[]], false, u64::MAX);
        while let Some((record, value)) = items.next()? {
            let key = Bytes::copy_from_slice(keys::user_key(record));
            self.next_key = key.clone();
            if *bytes_left == 0 {
                return Ok(true);
            }
            if !self.part.includes(&key) {
                *bytes_left = bytes_left.saturating_sub(record.len() + value.len());
                continue;
            }
            let BucketRange { first, last } = self.part.buckets;
            let bucket = if first == last { first } else { self.part.bucket_count.bucket_of_key(&key) };
            let item =
                StoredItem::decode(Bytes::copy_from_slice(value)).map_err(|why| damaged(why.to_string()))?;
            let tree_node_count = item.tree_node_count();
            if self.next_tree_node == 0 {
                *bytes_left = bytes_left.saturating_sub(record.len() + value.len());
                visit(&item.into_raw_item(key.clone(), 0));
            }
            if tree_node_count > 0 {
                let rest = keys::tree_nodes_between(
                    table,
                    bucket,
                    &key,
                    self.next_tree_node.saturating_sub(1),
                    tree_node_count,
                );
                let view = if tree_node_count < MIN_UNCACHED_TREE_NODES { view } else { uncached };
                let mut tree_nodes = view.iterate(&rest, false)?;
                while let Some((record, content)) = tree_nodes.current() {
                    let (_, number) = keys::parse_tree_node(record)
                        .filter(|_| !content.is_empty())
                        .ok_or_else(|| damaged("a tree node is invalid".to_owned()))?;
                    if *bytes_left == 0 {
                        self.next_tree_node = number;
                        return Ok(true);
                    }
                    *bytes_left = bytes_left.saturating_sub(record.len() + content.len());
                    visit(&Item::backup_tree_node(key.clone(), number, Bytes::copy_from_slice(content)));
                    tree_nodes.advance()?;
                }
            }
            self.next_tree_node = 0;
        }
        Ok(false)
    }
}

#[cfg(test)]
mod tests {
    use proto::v1::ContentKind;
    use state_machine::engine::{Changes, StateEngine};
    use state_machine::memory::MemoryState;

    use super::*;

    #[test]
    fn tree_nodes_follow_their_item_with_steps_of_any_size() {
        let owned = raft::testing::replica_node::descriptor();
        let table = owned.table;
        let bucket = Bucket(2);
        let state = MemoryState::new();
        let header = Bytes::from([3_u64.to_be_bytes(), 9_u64.to_be_bytes()].concat());
        let mut changes = Changes::default();
        for (key, content) in [("", ContentKind::Hash), ("aa", ContentKind::List), ("b", ContentKind::Bytes)]
        {
            let item = StoredItem { version: 1, expires_at_ms: 0, content, value: header.clone() };
            changes.put(keys::item(table, bucket, key.as_bytes()), item.encode());
        }
        for (key, number) in [("", 1), ("", 3), ("aa", 1), ("aa", 2)] {
            changes.put(keys::tree_node(table, bucket, key.as_bytes(), number), header.clone());
        }
        state.write(changes).unwrap();
        for step_bytes in [1, 50, 100, usize::MAX] {
            let mut scan = BucketScan::of_bucket(owned, bucket);
            let mut found = Vec::new();
            let mut has_more = true;
            while has_more {
                let mut bytes_left = step_bytes;
                has_more = scan.read(&*state, &mut bytes_left, |item| found.push(item.clone())).unwrap();
            }
            let expected = [("", 0), ("", 1), ("", 3), ("aa", 0), ("aa", 1), ("aa", 2), ("b", 0)];
            let expected = expected.map(|(key, number)| (key.as_bytes(), number));
            assert!(found.iter().map(Item::backup_position).eq(expected), "{found:?}");
            assert!(found.iter().all(|item| item.value == header), "a value is hidden");
        }
    }
}
