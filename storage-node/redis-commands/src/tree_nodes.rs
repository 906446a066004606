//! The tree nodes of a collection that a command has loaded, added or freed.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::store::ELEMENT_OVERHEAD_BYTES;
use crate::tree_node::{Child, TreeNode};
use crate::{Result, Store};

/// Once a command holds this much memory, its searches keep only their last leaf.
const MAX_SEARCH_BYTES: usize = 16 << 20;

#[derive(Debug, Default)]
pub(crate) struct TreeNodes {
    pub key: Bytes,
    /// The highest number that was allocated.
    pub count: u64,
    loaded: BTreeMap<u64, LoadedTreeNode>,
    /// Tree nodes that are no longer used. A collection that this one replaces may have stored even the new ones.
    freed: Vec<u64>,
    /// The members of another set are in the same order, so they search each leaf many times in a row.
    last_leaf: Option<Box<(Child, TreeNode)>>,
}

#[derive(Debug)]
struct LoadedTreeNode {
    node: TreeNode,
    /// Its content in the store. None: the tree node is new.
    stored: Option<Bytes>,
}

impl TreeNodes {
    pub(crate) fn new(key: &Bytes, count: u64) -> Self {
        Self { key: key.clone(), count, ..Self::default() }
    }

    /// The node of a child, if it is in memory.
    pub(crate) fn loaded(&self, child: Child) -> Option<&TreeNode> {
        self.loaded.get(&child.number).map(|loaded| &loaded.node).filter(|node| fits(node, child))
    }

    /// Reads the stored node of a child, and does not keep it.
    pub(crate) fn read(&self, child: Child, store: &mut dyn Store) -> Result<TreeNode> {
        let node =
            TreeNode::decode(store.tree_node(&self.key, child.number)?).filter(|node| fits(node, child));
        let node = node.ok_or_else(|| store.damaged(&self.key))?;
        store.charge(node.width() * ELEMENT_OVERHEAD_BYTES)?;
        Ok(node)
    }

    /// The node of a child. It stays in memory.
    pub(crate) fn load(&mut self, child: Child, store: &mut dyn Store) -> Result<&mut TreeNode> {
        if !self.loaded.contains_key(&child.number) {
            let node = self.read(child, store)?;
            store.hold(node.memory_bytes())?;
            self.loaded.insert(child.number, LoadedTreeNode { stored: Some(node.encoded().clone()), node });
        }
        let node = self.loaded.get_mut(&child.number).map(|loaded| &mut loaded.node);
        node.filter(|node| fits(node, child)).ok_or_else(|| store.damaged(&self.key))
    }

    /// The same, unless the command holds much memory already.
    pub(crate) fn load_for_search(&mut self, child: Child, store: &mut dyn Store) -> Result<&TreeNode> {
        if child.height > 0
            || store.held_bytes() <= MAX_SEARCH_BYTES
            || self.loaded.contains_key(&child.number)
        {
            return Ok(self.load(child, store)?);
        }
        let leaf = match self.last_leaf.take().filter(|leaf| leaf.0 == child) {
            Some(leaf) => leaf,
            None => Box::new((child, self.read(child, store)?)),
        };
        Ok(&self.last_leaf.insert(leaf).1)
    }

    /// Takes the node of a child for a change. The caller must put it back, or free it.
    pub(crate) fn take(&mut self, child: Child, store: &mut dyn Store) -> Result<TreeNode> {
        self.load(child, store).map(std::mem::take)
    }

    /// Sets the node with this number. Returns the reference for its parent.
    pub(crate) fn put(&mut self, number: u64, node: TreeNode) -> Child {
        let child = Child { number, height: node.height(), len: node.len() };
        self.loaded
            .entry(number)
            .or_insert_with(|| LoadedTreeNode { node: TreeNode::default(), stored: None })
            .node = node;
        child
    }

    /// Adds a node under a new number.
    pub(crate) fn add(&mut self, node: TreeNode) -> Child {
        self.count += 1;
        self.put(self.count, node)
    }

    pub(crate) fn free(&mut self, number: u64) {
        self.loaded.remove(&number);
        self.freed.push(number);
    }

    /// Frees all tree nodes of a subtree. Leaves are not read.
    pub(crate) fn free_subtree(&mut self, child: Child, store: &mut dyn Store) -> Result<()> {
        if child.height > 0 {
            let node = self.take(child, store)?;
            (0..node.width()).try_for_each(|at| self.free_subtree(node.child(at), store))?;
        }
        self.free(child.number);
        Ok(())
    }

    /// Adds all descendants of a node to the tree nodes of another key. The node then refers to them.
    pub(crate) fn copy_subtree(
        &mut self,
        node: &mut TreeNode,
        target: &mut Self,
        store: &mut dyn Store,
    ) -> Result<()> {
        for at in 0..node.lengths().len() {
            let mut child = self.take(node.child(at), store)?;
            self.copy_subtree(&mut child, target, store)?;
            node.set_child(at, target.add(child));
        }
        Ok(())
    }

    /// Writes the changes.
    pub(crate) fn save(&mut self, store: &mut dyn Store) -> Result<()> {
        for number in std::mem::take(&mut self.freed) {
            store.set_tree_node(&self.key, number, None, None)?;
        }
        for (number, LoadedTreeNode { node, stored }) in std::mem::take(&mut self.loaded) {
            if node.is_changed() || stored.is_none() {
                store.set_tree_node(&self.key, number, Some(node.encoded().clone()), stored)?;
            }
        }
        Ok(())
    }
}

/// The height is checked, so that damage cannot cause an endless descent.
fn fits(node: &TreeNode, child: Child) -> bool {
    node.height() == child.height && node.len() == child.len
}
