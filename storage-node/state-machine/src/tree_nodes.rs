//! The tree nodes of collections, as replicas store them. Only the leader interprets them.

use bytes::Bytes;
use placement::{Bucket, TableId};

use crate::engine::Changes;
use crate::keys;

/// Beyond this size of their deletes, tree nodes are dropped by a range deletion. Those slow down all reads
/// until they are compacted.
const MAX_SINGLE_DELETE_BYTES: usize = 32 << 10;
/// The memory of a delete without its key.
const DELETE_OVERHEAD_BYTES: usize = 96;

/// The number of a tree node, and its new content. None: the tree node is removed.
pub(crate) type TreeNodeChange = (u64, Option<Bytes>);

/// The tree nodes of the collection under a key.
#[derive(Debug, Clone, Copy)]
pub(crate) struct StoredTreeNodes<'a> {
    pub table: TableId,
    pub bucket: Bucket,
    pub key: &'a [u8],
}

impl StoredTreeNodes<'_> {
    /// Drops the tree nodes that are left over when an item with `old_count` tree nodes is replaced by one
    /// with `new_count`.
    pub(crate) fn truncate(self, old_count: u64, new_count: u64, changes: &mut Changes) {
        let Self { table, bucket, key } = self;
        if single_delete_bytes(key, old_count, new_count) > MAX_SINGLE_DELETE_BYTES {
            changes.delete_range(keys::tree_nodes_between(table, bucket, key, new_count, old_count));
        } else {
            (new_count..old_count)
                .for_each(|before| changes.delete(keys::tree_node(table, bucket, key, before + 1)));
        }
    }

    /// Writes or removes a tree node.
    pub(crate) fn change(self, (number, content): TreeNodeChange, changes: &mut Changes) {
        let key = keys::tree_node(self.table, self.bucket, self.key, number);
        match content {
            Some(content) => changes.put(key, content),
            None => changes.delete(key),
        }
    }
}

/// An upper bound for the changes of [`StoredTreeNodes::truncate`]. It also holds if a later write keeps more
/// tree nodes.
pub(crate) fn truncation_bytes(key: &[u8], old_count: u64, new_count: u64) -> usize {
    single_delete_bytes(key, old_count, new_count).min(MAX_SINGLE_DELETE_BYTES)
}

fn single_delete_bytes(key: &[u8], old_count: u64, new_count: u64) -> usize {
    let count = usize::try_from(old_count.saturating_sub(new_count)).unwrap_or(usize::MAX);
    count.saturating_mul(DELETE_OVERHEAD_BYTES + key.len().min(keys::MAX_OWNER_BYTES))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::Change;

    #[test]
    fn a_range_deletion_is_small_and_replaces_many_deletes_with_any_key() {
        for key in [vec![b'k'], vec![b'k'; keys::MAX_OWNER_BYTES], vec![b'k'; 4_000]] {
            let delete = |count| {
                let mut changes = Changes::default();
                StoredTreeNodes { table: TableId(1), bucket: Bucket(0), key: &key }.truncate(
                    count,
                    0,
                    &mut changes,
                );
                changes.changes
            };
            assert_eq!(delete(128).len(), 128);
            let [Change::DeleteRange(range)] = &delete(1_000)[..] else {
                panic!("there is no range deletion")
            };
            assert!(range.start.len() + range.end.len() < 300);
        }
    }
}
