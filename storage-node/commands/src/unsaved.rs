//! Collections that are changed, but not written to the store yet.
//!
//! A transaction keeps them open. Otherwise each of its commands would decode and encode the same pages again. A
//! command borrows such a collection when it opens its key. Any other use of the key saves the collection first.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::{BufMut, Bytes, BytesMut};

use crate::node::{Node, Pages, put_block};
use crate::{Item, Kind, Result, Store};

/// The page count and the length at the start of a collection's item.
pub const HEADER_BYTES: usize = 16;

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
            for number in std::mem::take(&mut self.pages.freed) {
                store.set_page(&self.pages.key, number, None)?;
            }
        }
        let mut body = BytesMut::new();
        put_block(&mut body, &self.metadata);
        for root in &mut self.roots {
            put_block(&mut body, &root.save(&mut self.pages, store)?);
        }
        let mut value = BytesMut::with_capacity(HEADER_BYTES + body.len());
        value.put_u64(self.pages.count);
        value.put_u64(length);
        value.put_slice(&body);
        let item =
            Item { kind: self.kind, expires_at_ms: self.expires_at_ms, value: value.freeze(), content: 0 };
        store.set(&self.pages.key, Some(item))
    }
}
