//! Collections that are changed, but not written to the store yet.
//!
//! A transaction keeps them open. Otherwise each of its commands would read and write the same tree nodes again. A
//! command borrows such a collection when it opens its key. Any other use of the key saves the collection first.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::{BufMut, Bytes, BytesMut};

use crate::tree_node::{TreeNode, put_block};
use crate::tree_nodes::TreeNodes;
use crate::{Item, Kind, Result, Store};

/// The tree node count and the length at the start of a collection's item.
pub(crate) const HEADER_BYTES: usize = 16;
/// The length of a root or of the metadata takes at most this much.
const LENGTH_BYTES: usize = 4;

pub(crate) struct UnsavedCollection {
    pub kind: Kind,
    pub expires_at_ms: u64,
    pub metadata: Bytes,
    pub roots: Vec<TreeNode>,
    pub tree_nodes: TreeNodes,
}

/// By key.
pub(crate) type OpenCollections = Rc<RefCell<BTreeMap<Bytes, UnsavedCollection>>>;

impl UnsavedCollection {
    /// Writes the changed tree nodes and the item.
    pub(crate) fn save(mut self, store: &mut dyn Store) -> Result<()> {
        let length = self.roots.first().map_or(0, TreeNode::len);
        if length == 0 && self.kind != Kind::Stream {
            return store.set(&self.tree_nodes.key, None);
        }
        if self.roots.iter().all(TreeNode::is_leaf) {
            // The store drops all tree nodes.
            self.tree_nodes.count = 0;
        } else {
            self.tree_nodes.save(store)?;
        }
        let blocks = [&self.metadata].into_iter().chain(self.roots.iter().map(TreeNode::encoded));
        let block_bytes: usize = blocks.clone().map(|block| LENGTH_BYTES + block.len()).sum();
        let mut value = BytesMut::with_capacity(HEADER_BYTES + block_bytes);
        value.put_u64(self.tree_nodes.count);
        value.put_u64(length);
        blocks.for_each(|block| put_block(&mut value, block));
        let item =
            Item { kind: self.kind, expires_at_ms: self.expires_at_ms, value: value.freeze(), content: 0 };
        store.set(&self.tree_nodes.key, Some(item))
    }
}
