//! The pages of a collection that a command has loaded, added or freed.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::node::{Child, Node};
use crate::store::ELEMENT_OVERHEAD_BYTES;
use crate::{Result, Store};

/// Once a command holds this much memory, its searches keep only their last leaf.
const MAX_SEARCH_BYTES: usize = 16 << 20;

#[derive(Debug, Default)]
pub(crate) struct Pages {
    pub key: Bytes,
    /// The highest number that was allocated.
    pub count: u64,
    loaded: BTreeMap<u64, LoadedPage>,
    /// Pages that are no longer used. A collection that this one replaces may have stored even the new ones.
    freed: Vec<u64>,
    /// The members of another set are in the same order, so they search each leaf many times in a row.
    last_leaf: Option<Box<(Child, Node)>>,
}

#[derive(Debug)]
struct LoadedPage {
    node: Node,
    /// Its content in the store. None: the page is new.
    stored: Option<Bytes>,
}

impl Pages {
    pub fn new(key: &Bytes, count: u64) -> Self {
        Self { key: key.clone(), count, ..Self::default() }
    }

    /// The node of a child, if it is in memory.
    pub fn loaded(&self, child: Child) -> Option<&Node> {
        self.loaded.get(&child.page).map(|page| &page.node).filter(|node| fits(node, child))
    }

    /// Reads the stored node of a child, and does not keep it.
    pub fn read(&self, child: Child, store: &mut dyn Store) -> Result<Node> {
        let node = Node::decode(store.page(&self.key, child.page)?).filter(|node| fits(node, child));
        let node = node.ok_or_else(|| store.damaged(&self.key))?;
        store.charge(node.width() * ELEMENT_OVERHEAD_BYTES)?;
        Ok(node)
    }

    /// The node of a child. It stays in memory.
    pub fn load(&mut self, child: Child, store: &mut dyn Store) -> Result<&mut Node> {
        if !self.loaded.contains_key(&child.page) {
            let node = self.read(child, store)?;
            store.hold(node.memory_bytes())?;
            self.loaded.insert(child.page, LoadedPage { stored: Some(node.page().clone()), node });
        }
        let node = self.loaded.get_mut(&child.page).map(|page| &mut page.node);
        node.filter(|node| fits(node, child)).ok_or_else(|| store.damaged(&self.key))
    }

    /// The same, unless the command holds much memory already.
    pub fn load_for_search(&mut self, child: Child, store: &mut dyn Store) -> Result<&Node> {
        if child.height > 0 || store.held_bytes() <= MAX_SEARCH_BYTES || self.loaded.contains_key(&child.page)
        {
            return Ok(self.load(child, store)?);
        }
        let leaf = match self.last_leaf.take().filter(|leaf| leaf.0 == child) {
            Some(leaf) => leaf,
            None => Box::new((child, self.read(child, store)?)),
        };
        Ok(&self.last_leaf.insert(leaf).1)
    }

    /// Takes the node of a child for a change. The caller must put it back, or free its page.
    pub fn take(&mut self, child: Child, store: &mut dyn Store) -> Result<Node> {
        self.load(child, store).map(std::mem::take)
    }

    /// Sets the node of a page. Returns the reference for its parent.
    pub fn put(&mut self, page: u64, node: Node) -> Child {
        let child = Child { page, height: node.height(), len: node.len() };
        self.loaded.entry(page).or_insert_with(|| LoadedPage { node: Node::default(), stored: None }).node =
            node;
        child
    }

    /// Allocates a page.
    pub fn add(&mut self, node: Node) -> Child {
        self.count += 1;
        self.put(self.count, node)
    }

    pub fn free(&mut self, page: u64) {
        self.loaded.remove(&page);
        self.freed.push(page);
    }

    /// Frees all pages of a subtree. Leaves are not read.
    pub fn free_subtree(&mut self, child: Child, store: &mut dyn Store) -> Result<()> {
        if child.height > 0 {
            let node = self.take(child, store)?;
            (0..node.width()).try_for_each(|at| self.free_subtree(node.child(at), store))?;
        }
        self.free(child.page);
        Ok(())
    }

    /// Adds all pages below a node to those of another key. The node then refers to them.
    pub fn copy_subtree(&mut self, node: &mut Node, target: &mut Self, store: &mut dyn Store) -> Result<()> {
        for at in 0..node.lengths().len() {
            let mut child = self.take(node.child(at), store)?;
            self.copy_subtree(&mut child, target, store)?;
            node.set_child(at, target.add(child));
        }
        Ok(())
    }

    /// Writes the changes.
    pub fn save(&mut self, store: &mut dyn Store) -> Result<()> {
        for number in std::mem::take(&mut self.freed) {
            store.set_page(&self.key, number, None, None)?;
        }
        for (number, LoadedPage { node, stored }) in std::mem::take(&mut self.loaded) {
            if node.is_changed() || stored.is_none() {
                store.set_page(&self.key, number, Some(node.page().clone()), stored)?;
            }
        }
        Ok(())
    }
}

/// The height is checked, so that damage cannot cause an endless descent.
fn fits(node: &Node, child: Child) -> bool {
    node.height() == child.height && node.len() == child.len
}
