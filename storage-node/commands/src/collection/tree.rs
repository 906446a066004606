//! Reads and changes of one tree, by key or by rank.

use std::ops::{ControlFlow, Range};

use bytes::Bytes;

use super::Entry;
use crate::node::{Child, MIN_PAGE_BYTES, Node, PAGE_BYTES, Pages};
use crate::{Context, Error, Result, Store};

/// The first searches of a read leave the pages encoded. Decoding costs more, and pays only if they are used again.
const MAX_DIRECT_SEARCHES: usize = 2;
/// Once a command holds this much memory, its searches keep only their last leaf.
const MAX_SEARCH_BYTES: usize = 16 << 20;
/// The work of an insertion into pages that are decoded already.
const INSERT_WORK_BYTES: usize = 256;

/// A tree of a collection. It is ordered either by its keys, or only by rank: then all keys are empty.
pub struct Tree<'t, 'c> {
    pub(super) root: &'t mut Node,
    pub(super) pages: &'t mut Pages,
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
    pub fn len(&self) -> u64 {
        self.root.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The value of a key.
    pub fn get(&mut self, key: &[u8]) -> Result<Option<Bytes>> {
        Ok(self.search(key)?.1)
    }

    /// The number of entries with a smaller key.
    pub fn rank(&mut self, key: &[u8]) -> Result<u64> {
        Ok(self.search(key)?.0)
    }

    /// The rank and the value of a key.
    pub fn search(&mut self, key: &[u8]) -> Result<(u64, Option<Bytes>)> {
        self.pages.searches += 1;
        let keeps_pages = !self.context.only_reads() || self.pages.searches > MAX_DIRECT_SEARCHES;
        let (mut node, mut rank) = (&mut *self.root, 0);
        while !node.is_leaf() {
            let at = child_with_key(node, key);
            rank += node.children.iter().take(at).map(|child| child.len).sum::<u64>();
            if !keeps_pages && node.children[at].node.is_none() {
                let (within, value) =
                    self.pages.search(&node.children[at], node.height, key, self.context.store)?;
                return Ok((rank.saturating_add(within), value));
            }
            let child = &mut node.children[at];
            if node.height == 1 && child.node.is_none() && self.context.store.held_bytes() > MAX_SEARCH_BYTES
            {
                node = self.pages.read_leaf(child, self.context.store)?;
                break;
            }
            node = child.load(self.pages, node.height, self.context.store)?;
        }
        let at = node.entries.partition_point(|(other, _)| other[..] < *key);
        let found = node.entries.get(at).filter(|(other, _)| other == key);
        Ok((rank + at as u64, found.map(|(_, value)| value.clone())))
    }

    /// The entry with a rank.
    pub fn at(&mut self, mut rank: u64) -> Result<Option<Entry>> {
        let mut node = &mut *self.root;
        while !node.is_leaf() {
            let at = child_with_rank(node, &mut rank);
            node = node.children[at].load(self.pages, node.height, self.context.store)?;
        }
        Ok(usize::try_from(rank).ok().and_then(|rank| node.entries.get(rank)).cloned())
    }

    /// The entries with these ranks. They count towards the memory of the command.
    pub fn range(&mut self, ranks: Range<u64>, reverse: bool) -> Result<Vec<Entry>> {
        let mut entries = Vec::new();
        self.scan(ranks, reverse, |context, entry| {
            context.hold(entry.0.len() + entry.1.len())?;
            entries.push(entry.clone());
            Ok(ControlFlow::Continue(()))
        })?;
        Ok(entries)
    }

    /// Visits the entries with these ranks, until the visitor breaks. Their pages do not stay in memory.
    pub fn scan(
        &mut self,
        ranks: Range<u64>,
        reverse: bool,
        mut visit: impl FnMut(&mut Context<'c>, &Entry) -> Result<ControlFlow<()>>,
    ) -> Result<()> {
        scan(self.root, ranks, reverse, self.pages, self.context, &mut visit).map(drop)
    }

    /// Sets the value of a key. Returns the previous one.
    pub fn insert(&mut self, key: Bytes, value: Bytes) -> Result<Option<Bytes>> {
        self.write(Position::Key, (key, value))
    }

    /// Inserts a value before a rank, in a tree without keys. The length as the rank appends it.
    pub fn insert_at(&mut self, rank: u64, value: Bytes) -> Result<()> {
        self.write(Position::Rank(rank), (Bytes::new(), value)).map(drop)
    }

    /// Removes a key. Returns its value.
    pub fn remove(&mut self, key: &[u8]) -> Result<Option<Bytes>> {
        let (rank, value) = self.search(key)?;
        if value.is_some() {
            self.remove_range(rank..rank + 1)?;
        }
        Ok(value)
    }

    /// Removes the entries with these ranks. Only the leaves at both ends are read.
    pub fn remove_range(&mut self, ranks: Range<u64>) -> Result<()> {
        remove(self.root, ranks, self.pages, self.context.store)?;
        while !self.root.is_leaf() && self.root.children.len() < 2 {
            *self.root = match self.root.children.pop() {
                Some(mut only) => {
                    self.pages.free_page(&only);
                    std::mem::take(only.load(self.pages, self.root.height, self.context.store)?)
                }
                None => Node::default(),
            };
        }
        Ok(())
    }

    fn write(&mut self, position: Position, entry: Entry) -> Result<Option<Bytes>> {
        // Keys and values have a few bytes in addition to those of the element.
        let limit = self.context.environment.max_value_bytes;
        if entry.0.len() + entry.1.len() > limit + PAGE_BYTES {
            return Err(Error::over_limit(format!("an element has at most {limit} bytes")));
        }
        let bytes = entry.0.len() + entry.1.len();
        self.context.store.charge(INSERT_WORK_BYTES + bytes)?;
        self.context.hold(bytes)?;
        let before = insert(self.root, position, entry, self.pages, self.context.store)?;
        loop {
            let mut children = self.root.split();
            if children.is_empty() {
                return Ok(before);
            }
            let height = self.root.height + 1;
            children.insert(0, Child::new(Bytes::new(), std::mem::take(self.root)));
            *self.root = Node { height, entries: Vec::new(), children };
        }
    }
}

/// The index of the child that may have a key. An inner node has at least one child.
fn child_with_key(node: &Node, key: &[u8]) -> usize {
    node.children.get(1..).unwrap_or_default().partition_point(|child| child.separator[..] <= *key)
}

/// The index of the child that has a rank, or of the last one. The rank becomes that within the child.
fn child_with_rank(node: &Node, rank: &mut u64) -> usize {
    let mut at = 0;
    while at + 1 < node.children.len() && *rank >= node.children[at].len {
        *rank -= node.children[at].len;
        at += 1;
    }
    at
}

/// The children that have some of these ranks, by index, with the ranks within them.
fn children_with_ranks(node: &Node, ranks: &Range<u64>) -> Vec<(usize, Range<u64>)> {
    let mut first = 0;
    let within = node.children.iter().map(|child| {
        let within = ranks.start.saturating_sub(first)..ranks.end.saturating_sub(first).min(child.len);
        first += child.len;
        within
    });
    within.enumerate().filter(|(_, within)| !within.is_empty()).collect()
}

fn entries_with_ranks(leaf: &Node, ranks: &Range<u64>) -> Range<usize> {
    let end = ranks.end.min(leaf.entries.len() as u64);
    ranks.start.min(end) as usize..end as usize
}

fn scan<'c>(
    node: &Node,
    ranks: Range<u64>,
    reverse: bool,
    pages: &Pages,
    context: &mut Context<'c>,
    visit: &mut Visitor<'_, 'c>,
) -> Result<ControlFlow<()>> {
    let mut entries = node.entries[entries_with_ranks(node, &ranks)].iter();
    while let Some(entry) = if reverse { entries.next_back() } else { entries.next() } {
        if visit(context, entry)?.is_break() {
            return Ok(ControlFlow::Break(()));
        }
    }
    let mut children = children_with_ranks(node, &ranks).into_iter();
    while let Some((at, ranks)) = if reverse { children.next_back() } else { children.next() } {
        let child = &node.children[at];
        let flow = match &child.node {
            Some(loaded) => scan(loaded, ranks, reverse, pages, context, visit)?,
            None => {
                scan(&pages.read(child, node.height, context.store)?, ranks, reverse, pages, context, visit)?
            }
        };
        if flow.is_break() {
            return Ok(flow);
        }
    }
    Ok(ControlFlow::Continue(()))
}

fn insert(
    node: &mut Node,
    mut position: Position,
    entry: Entry,
    pages: &Pages,
    store: &mut dyn Store,
) -> Result<Option<Bytes>> {
    if node.is_leaf() {
        let at = match position {
            Position::Rank(rank) => rank.min(node.entries.len() as u64) as usize,
            Position::Key => match node.entries.binary_search_by(|(key, _)| key.cmp(&entry.0)) {
                Ok(at) => return Ok(Some(std::mem::replace(&mut node.entries[at].1, entry.1))),
                Err(at) => at,
            },
        };
        node.entries.insert(at, entry);
        return Ok(None);
    }
    let at = match &mut position {
        Position::Key => child_with_key(node, &entry.0),
        Position::Rank(rank) => child_with_rank(node, rank),
    };
    let child = node.children[at].load(pages, node.height, store)?;
    let width = child.width();
    let before = insert(child, position, entry, pages, store)?;
    // An inner node grows only by a new child, and measuring it takes time.
    let parts = if child.is_leaf() || child.width() > width { child.split() } else { Vec::new() };
    node.children[at].mark_dirty();
    let next = at + 1;
    node.children.splice(next..next, parts);
    Ok(before)
}

fn remove(node: &mut Node, ranks: Range<u64>, pages: &mut Pages, store: &mut dyn Store) -> Result<()> {
    node.entries.drain(entries_with_ranks(node, &ranks));
    // From the end, so that the indexes stay valid.
    for (at, ranks) in children_with_ranks(node, &ranks).into_iter().rev() {
        if ranks == (0..node.children[at].len) {
            pages.free(node.children.remove(at), node.height, store)?;
            continue;
        }
        remove(node.children[at].load(pages, node.height, store)?, ranks, pages, store)?;
        node.children[at].mark_dirty();
        // The first child is not merged: a queue is about to empty it.
        if at > 0 {
            merge_with_next(node, at, pages, store)?;
        }
    }
    Ok(())
}

/// Merges a loaded child with the next one, if it is small and both fit into a page.
fn merge_with_next(node: &mut Node, at: usize, pages: &mut Pages, store: &mut dyn Store) -> Result<()> {
    let Some([child, next]) = node.children.get_mut(at..at + 2) else { return Ok(()) };
    let small = child.load(pages, node.height, store)?;
    let bytes = small.bytes();
    if bytes >= MIN_PAGE_BYTES || bytes + next.load(pages, node.height, store)?.bytes() > PAGE_BYTES {
        return Ok(());
    }
    small.merge(next.separator.clone(), std::mem::take(next.load(pages, node.height, store)?));
    child.mark_dirty();
    pages.free_page(&node.children.remove(at + 1));
    Ok(())
}
