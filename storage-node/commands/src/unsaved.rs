//! Collections that are changed, but not written to the store yet.
//!
//! A transaction keeps them open. Otherwise each of its commands would read and write the same pages again. A
//! command borrows such a collection when it opens its key. Any other use of the key saves the collection first.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::{BufMut, Bytes, BytesMut};

use crate::node::{Node, put_block};
use crate::pages::Pages;
use crate::{Item, Kind, Result, Store};

/// The page count and the length at the start of a collection's item.
pub const HEADER_BYTES: usize = 16;
/// The length of a root or of the metadata takes at most this much.
const LENGTH_BYTES: usize = 4;

pub struct UnsavedCollection {
    pub kind: Kind,
    pub expires_at_ms: u64,
    pub metadata: Bytes,
    pub roots: Vec<Node>,
    pub pages: Pages,
}

/// By key.
pub type OpenCollections = Rc<RefCell<BTreeMap<Bytes, UnsavedCollection>>>;

impl UnsavedCollection {
    /// Writes the changed pages and the item.
    pub fn save(mut self, store: &mut dyn Store) -> Result<()> {
        let length = self.roots.first().map_or(0, Node::len);
        if length == 0 && self.kind != Kind::Stream {
            return store.set(&self.pages.key, None);
        }
        if self.roots.iter().all(Node::is_leaf) {
            // The store drops all pages.
            self.pages.count = 0;
        } else {
            self.pages.save(store)?;
        }
        let blocks = [&self.metadata].into_iter().chain(self.roots.iter().map(Node::page));
        let block_bytes: usize = blocks.clone().map(|block| LENGTH_BYTES + block.len()).sum();
        let mut value = BytesMut::with_capacity(HEADER_BYTES + block_bytes);
        value.put_u64(self.pages.count);
        value.put_u64(length);
        blocks.for_each(|block| put_block(&mut value, block));
        let item =
            Item { kind: self.kind, expires_at_ms: self.expires_at_ms, value: value.freeze(), content: 0 };
        store.set(&self.pages.key, Some(item))
    }
}
