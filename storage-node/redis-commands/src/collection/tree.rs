//! Reads and changes of one tree, by key or by rank.

use std::ops::{ControlFlow, Range};

use bytes::Bytes;

use super::Entry;
use crate::tree_node::{MIN_TREE_NODE_BYTES, TREE_NODE_BYTES, TreeNode};
use crate::tree_nodes::TreeNodes;
use crate::{COPIED_BYTES_PER_WORK, Context, Error, Result, Store};

/// The work of an insertion into tree nodes that are loaded already.
const INSERT_WORK_BYTES: usize = 256;

/// A tree of a collection. It is ordered either by its keys, or only by rank: then all keys are empty.
#[expect(clippy::struct_field_names, reason = "a node is a storage node")]
pub(crate) struct Tree<'t, 'c> {
    pub(super) root: &'t mut TreeNode,
    pub(super) tree_nodes: &'t mut TreeNodes,
    pub(super) context: &'t mut Context<'c>,
}

/// Where an entry is written.
#[derive(Clone, Copy)]
enum Position {
    /// At its key.
    Key,
    /// Before the entry with this rank.
    Rank(u64),
}

type Visitor<'v, 'c> = dyn FnMut(&mut Context<'c>, &Entry) -> Result<ControlFlow<()>> + 'v;

impl<'c> Tree<'_, 'c> {
    /// The number of entries.
    pub(crate) fn len(&self) -> u64 {
        self.root.len()
    }

    /// The value of a key.
    pub(crate) fn get(&mut self, key: &[u8]) -> Result<Option<Bytes>> {
        Ok(self.search(key)?.1)
    }

    /// The number of entries with a smaller key.
    pub(crate) fn rank(&mut self, key: &[u8]) -> Result<u64> {
        Ok(self.search(key)?.0)
    }

    /// The rank and the value of a key.
    pub(crate) fn search(&mut self, key: &[u8]) -> Result<(u64, Option<Bytes>)> {
        let mut node = &*self.root;
        let mut rank = 0;
        while !node.is_leaf() {
            let at = node.child_with_key(key);
            rank += node.lengths()[..at].iter().sum::<u64>();
            let child = node.child(at);
            node = self.tree_nodes.load_for_search(child, self.context.store)?;
        }
        Ok(match node.search(key) {
            Ok(at) => (rank + at as u64, Some(node.value(at))),
            Err(at) => (rank + at as u64, None),
        })
    }

    /// The entry with a rank.
    pub(crate) fn at(&mut self, mut rank: u64) -> Result<Option<Entry>> {
        let mut node = &*self.root;
        while !node.is_leaf() {
            let child = node.child(child_with_rank(node, &mut rank));
            node = self.tree_nodes.load(child, self.context.store)?;
        }
        Ok((rank < node.len()).then(|| node.entry(rank as usize)))
    }

    /// The entries with these ranks. They count towards the memory of the command.
    pub(crate) fn range(&mut self, ranks: Range<u64>, reverse: bool) -> Result<Vec<Entry>> {
        let mut entries = Vec::new();
        self.scan(ranks, reverse, |context, entry| {
            context.hold(entry.0.len() + entry.1.len())?;
            entries.push(entry.clone());
            Ok(ControlFlow::Continue(()))
        })?;
        Ok(entries)
    }

    /// Visits the entries with these ranks, until the visitor breaks. Their tree nodes do not stay in memory.
    pub(crate) fn scan(
        &mut self,
        ranks: Range<u64>,
        reverse: bool,
        mut visit: impl FnMut(&mut Context<'c>, &Entry) -> Result<ControlFlow<()>>,
    ) -> Result<()> {
        scan(self.root, ranks, reverse, self.tree_nodes, self.context, &mut visit).map(drop)
    }

    /// Sets the value of a key. Returns the previous one.
    pub(crate) fn insert(&mut self, key: Bytes, value: Bytes) -> Result<Option<Bytes>> {
        self.write(Position::Key, (key, value))
    }

    /// Inserts a value before a rank, in a tree without keys. The length as the rank appends it.
    pub(crate) fn insert_at(&mut self, rank: u64, value: Bytes) -> Result<()> {
        self.write(Position::Rank(rank), (Bytes::new(), value)).map(drop)
    }

    /// Removes a key. Returns its value.
    pub(crate) fn remove(&mut self, key: &[u8]) -> Result<Option<Bytes>> {
        let (rank, value) = self.search(key)?;
        if value.is_some() {
            self.remove_range(rank..rank + 1)?;
        }
        Ok(value)
    }

    /// Removes the entries with these ranks. Only the leaves at both ends are read.
    pub(crate) fn remove_range(&mut self, ranks: Range<u64>) -> Result<()> {
        remove(self.root, ranks, self.tree_nodes, self.context.store)?;
        while !self.root.is_leaf() && self.root.width() == 1 {
            let only = self.root.child(0);
            *self.root = self.tree_nodes.take(only, self.context.store)?;
            self.tree_nodes.free(only.number);
        }
        if self.root.width() == 0 {
            *self.root = TreeNode::default();
        }
        Ok(())
    }

    fn write(&mut self, position: Position, entry: Entry) -> Result<Option<Bytes>> {
        // Keys and values have a few bytes in addition to those of the element.
        let limit = self.context.environment.max_value_bytes;
        if entry.0.len() + entry.1.len() > limit + TREE_NODE_BYTES {
            return Err(Error::over_limit(format!("an element has at most {limit} bytes")));
        }
        let bytes = entry.0.len() + entry.1.len();
        self.context.store.charge(INSERT_WORK_BYTES + bytes)?;
        self.context.hold(bytes)?;
        let before = insert(self.root, position, &entry, self.tree_nodes, self.context.store)?;
        loop {
            let parts = self.root.split();
            if parts.is_empty() {
                return Ok(before);
            }
            *self.root = TreeNode::above(self.tree_nodes.add(std::mem::take(self.root)));
            add_children(self.root, 1, parts, self.tree_nodes);
        }
    }
}

/// The index of the child that has a rank, or of the last one. The rank becomes that within the child.
fn child_with_rank(node: &TreeNode, rank: &mut u64) -> usize {
    let lengths = node.lengths();
    let mut at = 0;
    while at + 1 < lengths.len() && *rank >= lengths[at] {
        *rank -= lengths[at];
        at += 1;
    }
    at
}

/// The children that have some of these ranks, by index, with the ranks within them.
fn children_with_ranks(node: &TreeNode, ranks: &Range<u64>) -> Vec<(usize, Range<u64>)> {
    let mut first = 0;
    let within = node.lengths().iter().map(|length| {
        let within = ranks.start.saturating_sub(first)..ranks.end.saturating_sub(first).min(*length);
        first += length;
        within
    });
    within.enumerate().filter(|(_, within)| !within.is_empty()).collect()
}

/// An inner node has none.
fn entries_with_ranks(node: &TreeNode, ranks: &Range<u64>) -> Range<usize> {
    let end = if node.is_leaf() { ranks.end.min(node.len()) } else { 0 };
    ranks.start.min(end) as usize..end as usize
}

fn scan<'c>(
    node: &TreeNode,
    ranks: Range<u64>,
    reverse: bool,
    tree_nodes: &TreeNodes,
    context: &mut Context<'c>,
    visit: &mut Visitor<'_, 'c>,
) -> Result<ControlFlow<()>> {
    let mut entries = entries_with_ranks(node, &ranks);
    while let Some(at) = if reverse { entries.next_back() } else { entries.next() } {
        if visit(context, &node.entry(at))?.is_break() {
            return Ok(ControlFlow::Break(()));
        }
    }
    let mut children = children_with_ranks(node, &ranks).into_iter();
    while let Some((at, ranks)) = if reverse { children.next_back() } else { children.next() } {
        let child = node.child(at);
        let flow = match tree_nodes.loaded(child) {
            Some(loaded) => scan(loaded, ranks, reverse, tree_nodes, context, visit)?,
            None => {
                scan(&tree_nodes.read(child, context.store)?, ranks, reverse, tree_nodes, context, visit)?
            }
        };
        if flow.is_break() {
            return Ok(flow);
        }
    }
    Ok(ControlFlow::Continue(()))
}

fn insert(
    node: &mut TreeNode,
    mut position: Position,
    entry: &Entry,
    tree_nodes: &mut TreeNodes,
    store: &mut dyn Store,
) -> Result<Option<Bytes>> {
    charge_copy(node, store)?;
    let (key, value) = entry;
    if node.is_leaf() {
        let found = match position {
            Position::Rank(rank) => Err(rank.min(node.len()) as usize),
            Position::Key => node.search(key),
        };
        let before = found.ok().map(|at| node.value(at));
        node.set_entry(found.map_or_else(|at| at..at, |at| at..at + 1), key, value);
        return Ok(before);
    }
    let at = match &mut position {
        Position::Key => node.child_with_key(key),
        Position::Rank(rank) => child_with_rank(node, rank),
    };
    let reference = node.child(at);
    let mut child = tree_nodes.take(reference, store)?;
    let before = insert(&mut child, position, entry, tree_nodes, store)?;
    let parts = child.split();
    node.set_child(at, tree_nodes.put(reference.number, child));
    add_children(node, at + 1, parts, tree_nodes);
    Ok(before)
}

fn add_children(
    node: &mut TreeNode,
    first: usize,
    parts: Vec<(Bytes, TreeNode)>,
    tree_nodes: &mut TreeNodes,
) {
    for (at, (separator, part)) in (first..).zip(parts) {
        node.insert_child(at, &separator, tree_nodes.add(part));
    }
}

fn remove(
    node: &mut TreeNode,
    ranks: Range<u64>,
    tree_nodes: &mut TreeNodes,
    store: &mut dyn Store,
) -> Result<()> {
    charge_copy(node, store)?;
    node.remove(entries_with_ranks(node, &ranks));
    // From the end, so that the indexes stay valid.
    for (at, ranks) in children_with_ranks(node, &ranks).into_iter().rev() {
        let reference = node.child(at);
        if ranks == (0..reference.len) {
            tree_nodes.free_subtree(reference, store)?;
            node.remove(at..at + 1);
            continue;
        }
        let mut child = tree_nodes.take(reference, store)?;
        remove(&mut child, ranks, tree_nodes, store)?;
        // The first child is not merged: a queue is about to empty it.
        if at > 0 {
            merge_with_next(node, at, &mut child, tree_nodes, store)?;
        }
        node.set_child(at, tree_nodes.put(reference.number, child));
    }
    Ok(())
}

/// Merges a child with the next one, if it is small and both fit into one.
fn merge_with_next(
    node: &mut TreeNode,
    at: usize,
    child: &mut TreeNode,
    tree_nodes: &mut TreeNodes,
    store: &mut dyn Store,
) -> Result<()> {
    let bytes = child.encoded().len();
    if bytes >= MIN_TREE_NODE_BYTES || at + 1 == node.width() {
        return Ok(());
    }
    let next = node.child(at + 1);
    if bytes + tree_nodes.load(next, store)?.encoded().len() <= TREE_NODE_BYTES {
        child.merge(&node.key(at + 1), tree_nodes.take(next, store)?);
        tree_nodes.free(next.number);
        node.remove(at + 1..at + 2);
    }
    Ok(())
}

/// A node with a large element or separator is copied for each change.
fn charge_copy(node: &TreeNode, store: &mut dyn Store) -> Result<()> {
    let bytes = node.encoded().len();
    if bytes > TREE_NODE_BYTES { store.charge(bytes / COPIED_BYTES_PER_WORK) } else { Ok(()) }
}
