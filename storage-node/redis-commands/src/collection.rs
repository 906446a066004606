//! The encoding of hashes, lists, sets, sorted sets and streams: B+ trees whose inner nodes count their entries.
//!
//! ```text
//!   item        tree node count u64 │ length u64 │ metadata │ root │ root …     one root for each tree
//!   tree node   height │ entry │ entry …                                        under the key and a number from 1 on
//!   entry       of a leaf: key │ value      of an inner node: separator │ entry count │ number of the child
//! ```
//!
//! Other integers are varints, and byte strings begin with their length. The roots are part of the item, and
//! do not count as its tree nodes. So a small collection has none. Access by key and by rank takes
//! logarithmic time, and needs only point reads, which never step over tombstones.

use std::rc::Rc;

use bytes::Bytes;

pub(crate) use self::tree::Tree;
use crate::store::ELEMENT_OVERHEAD_BYTES;
pub(crate) use crate::tree_node::Entry;
use crate::tree_node::TreeNode;
pub(crate) use crate::tree_node::{put_block, take_block};
use crate::tree_nodes::TreeNodes;
use crate::unsaved::{HEADER_BYTES, OpenCollections, UnsavedCollection};
use crate::{Context, Error, Item, Kind, Result};

mod tree;

/// The memory of a collection that stays open, without its entries.
const OPEN_COLLECTION_BYTES: usize = 1 << 10;
/// A higher count is damage. Counting on from it could overflow.
const MAX_TREE_NODE_COUNT: u64 = 1 << 48;

/// The start of the item of a collection: all that other features need to know.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Header {
    /// No tree node of the collection has a higher number.
    pub tree_node_count: u64,
    /// The number of elements: the entries of the first tree.
    pub length: u64,
}

/// A collection that a command reads or changes. Changes are in memory until [`Collection::save`].
pub(crate) struct Collection {
    kind: Kind,
    /// The expiry time in milliseconds since 1970; 0: none.
    pub expires_at_ms: u64,
    /// A few bytes that belong to the whole collection, such as the last id of a stream.
    pub metadata: Bytes,
    exists: bool,
    roots: Vec<TreeNode>,
    tree_nodes: TreeNodes,
    /// Present while a command has borrowed it from a transaction. Dropping it returns it.
    returns_to: Option<OpenCollections>,
}

impl Header {
    /// Reads the header from the value of a collection's item.
    pub fn of(value: &[u8]) -> Option<Self> {
        let (tree_node_count, rest) = value.split_first_chunk()?;
        let tree_node_count = u64::from_be_bytes(*tree_node_count);
        let length = u64::from_be_bytes(*rest.first_chunk()?);
        (tree_node_count <= MAX_TREE_NODE_COUNT).then_some(Self { tree_node_count, length })
    }
}

impl Collection {
    /// Opens the collection of a key, which must have this type. It is empty if the key does not exist.
    pub(crate) fn open(context: &mut Context<'_>, key: &Bytes, kind: Kind) -> Result<Self> {
        if let Some(open) = Self::borrow_open(context, key) {
            return if open.kind == kind { Ok(open) } else { Err(Error::wrong_type()) };
        }
        context.store.hold(size_of::<Self>())?;
        match context.item_of(key, kind)? {
            Some(item) => {
                if context.only_reads() && item.expires_at_ms > 0 {
                    context.store.touch(key)?;
                }
                Self::of_item(context, key, item)
            }
            None => Ok(Self::new(context, key, kind)),
        }
    }

    /// The same for a key that a command may have waited for.
    pub(crate) fn open_awaited(context: &mut Context<'_>, key: &Bytes, kind: Kind) -> Result<Self> {
        if context.keeps_waiting_for(key, kind)? {
            return Ok(Self::new(context, key, kind));
        }
        Self::open(context, key, kind)
    }

    /// An empty collection. When it is saved, it replaces any value of the key.
    pub(crate) fn new(context: &Context<'_>, key: &Bytes, kind: Kind) -> Self {
        let expires_at_ms = context.default_expiry_ms();
        let tree_nodes = TreeNodes::new(key, 0);
        Self {
            kind,
            expires_at_ms,
            metadata: Bytes::new(),
            exists: false,
            roots: Vec::new(),
            tree_nodes,
            returns_to: None,
        }
    }

    /// The collection in an item that is not a string.
    pub(crate) fn of_item(context: &mut Context<'_>, key: &Bytes, item: Item) -> Result<Self> {
        let decode = || {
            let tree_nodes = TreeNodes::new(key, Header::of(&item.value)?.tree_node_count);
            let mut rest = item.value.slice(HEADER_BYTES..);
            let metadata = take_block(&mut rest)?;
            let mut roots = Vec::new();
            while !rest.is_empty() {
                roots.push(TreeNode::decode(take_block(&mut rest)?)?);
            }
            Some(Self {
                kind: item.kind,
                expires_at_ms: item.expires_at_ms,
                metadata,
                exists: true,
                roots,
                tree_nodes,
                returns_to: None,
            })
        };
        let collection = decode().ok_or_else(|| context.store.damaged(key))?;
        context
            .store
            .charge(collection.roots.iter().map(TreeNode::width).sum::<usize>() * ELEMENT_OVERHEAD_BYTES)?;
        context.store.hold(collection.roots.iter().map(TreeNode::memory_bytes).sum())?;
        Ok(collection)
    }

    pub(crate) fn kind(&self) -> Kind {
        self.kind
    }

    /// Whether the key existed when the collection was opened.
    pub(crate) fn exists(&self) -> bool {
        self.exists
    }

    /// The number of elements: the entries of the first tree.
    pub(crate) fn len(&self) -> u64 {
        self.roots.first().map_or(0, TreeNode::len)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// One of the trees, by its number from 0 on.
    pub(crate) fn tree<'t, 'c>(&'t mut self, context: &'t mut Context<'c>, number: usize) -> Tree<'t, 'c> {
        if self.roots.len() <= number {
            self.roots.resize_with(number + 1, TreeNode::default);
        }
        Tree { root: &mut self.roots[number], tree_nodes: &mut self.tree_nodes, context }
    }

    /// Writes the changed tree nodes and the item. A collection without elements is removed, unless it is a stream.
    /// Watchers see a change, so a command calls this only if it has made one.
    /// The keyspace event is the name of the command.
    pub(crate) fn save(self, context: &mut Context<'_>) -> Result<()> {
        self.save_as(context.name, context)
    }

    /// The same with other keyspace events.
    pub(crate) fn save_as(mut self, events: &str, context: &mut Context<'_>) -> Result<()> {
        let is_removed = self.is_empty() && self.kind != Kind::Stream;
        if self.exists || !is_removed {
            context.store.notify(&self.tree_nodes.key, events);
        }
        if is_removed {
            context.store.notify(&self.tree_nodes.key, "del");
        }
        if !context.may_keep_open() || self.is_empty() {
            self.returns_to = None;
            return self.take_unsaved().save(context.store);
        }
        if self.returns_to.is_none() {
            context.store.hold(OPEN_COLLECTION_BYTES + self.tree_nodes.key.len())?;
            self.returns_to = Some(Rc::clone(context.open_collections.get_or_insert_default()));
        }
        Ok(())
    }

    /// Saves a copy under another key. This reads and writes all tree nodes.
    pub(crate) fn copy_to(mut self, context: &mut Context<'_>, key: &Bytes, event: &str) -> Result<()> {
        let mut copies = TreeNodes::new(key, 0);
        for root in &mut self.roots {
            self.tree_nodes.copy_subtree(root, &mut copies, context.store)?;
        }
        self.tree_nodes = copies;
        self.save_as(event, context)
    }

    fn borrow_open(context: &Context<'_>, key: &Bytes) -> Option<Self> {
        let open = context.open_collections.as_ref()?;
        let UnsavedCollection { kind, expires_at_ms, metadata, roots, tree_nodes } =
            open.borrow_mut().remove(key)?;
        Some(Self {
            kind,
            expires_at_ms,
            metadata,
            exists: true,
            roots,
            tree_nodes,
            returns_to: Some(Rc::clone(open)),
        })
    }

    fn take_unsaved(&mut self) -> UnsavedCollection {
        UnsavedCollection {
            kind: self.kind,
            expires_at_ms: self.expires_at_ms,
            metadata: std::mem::take(&mut self.metadata),
            roots: std::mem::take(&mut self.roots),
            tree_nodes: std::mem::take(&mut self.tree_nodes),
        }
    }
}

impl Drop for Collection {
    fn drop(&mut self) {
        if let Some(open) = self.returns_to.take() {
            open.borrow_mut().insert(self.tree_nodes.key.clone(), self.take_unsaved());
        }
    }
}

#[cfg(test)]
mod tests;
