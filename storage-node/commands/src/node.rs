//! The nodes of a tree: their encoding, and how they are loaded, split, merged and saved.

use std::cmp::Ordering;

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::store::ELEMENT_OVERHEAD_BYTES;
use crate::{Result, Store};

/// A larger node is split. A write logs whole pages, so they are small. A larger element has a leaf to itself.
pub(crate) const PAGE_BYTES: usize = 2048;
/// A smaller node is merged with its neighbour, if both fit into a page.
pub(crate) const MIN_PAGE_BYTES: usize = PAGE_BYTES / 4;
/// The approximate size of the integers of an entry, and of a child.
const ENTRY_OVERHEAD_BYTES: usize = 3;
const CHILD_OVERHEAD_BYTES: usize = 6;

/// A key and a value in a tree. The keys of a list are empty.
pub type Entry = (Bytes, Bytes);

/// A leaf, or an inner node.
#[derive(Debug, Default)]
pub(crate) struct Node {
    /// 0 for a leaf.
    pub height: u8,
    /// Empty in an inner node.
    pub entries: Vec<Entry>,
    /// Empty in a leaf.
    pub children: Vec<Child>,
}

/// The reference from an inner node to a subtree.
#[derive(Debug)]
pub(crate) struct Child {
    /// No key of the subtree is smaller, and all keys before it are. That of the first child has no meaning.
    pub separator: Bytes,
    /// The number of entries in the subtree.
    pub len: u64,
    /// 0: the node has no page yet.
    pub page: u64,
    /// Present once it is loaded.
    pub node: Option<Box<Node>>,
    is_dirty: bool,
}

/// The pages of a collection.
#[derive(Debug)]
pub(crate) struct Pages {
    pub key: Bytes,
    /// The highest number that was allocated.
    pub count: u64,
    /// Stored pages that are no longer used.
    pub freed: Vec<u64>,
    /// The number of searches by key so far.
    pub searches: usize,
    /// The last result of [`Pages::read_leaf`], and its number.
    last_leaf: Option<Box<(u64, Node)>>,
}

/// Where a search goes on from a page.
enum Step {
    /// The number of a page, and of the entries under it.
    Page(u64, u64),
    End(Option<Bytes>),
}

impl Pages {
    pub fn new(key: &Bytes, count: u64) -> Self {
        Self { key: key.clone(), count, freed: Vec::new(), searches: 0, last_leaf: None }
    }

    /// Reads the node of a child. Its height is checked, so that damage cannot cause an endless descent.
    pub fn read(&self, child: &Child, parent_height: u8, store: &mut dyn Store) -> Result<Node> {
        let node = Node::decode(store.page(&self.key, child.page)?);
        let node = node.filter(|node| node.height == parent_height - 1 && node.len() == child.len);
        let node = node.ok_or_else(|| store.damaged(&self.key))?;
        store.charge(node.width() * ELEMENT_OVERHEAD_BYTES)?;
        Ok(node)
    }

    /// Reads a leaf that is not loaded, and keeps it only until the next one. The members of another set are in the
    /// same order, so they search each leaf many times in a row.
    pub fn read_leaf(&mut self, child: &Child, store: &mut dyn Store) -> Result<&mut Node> {
        let leaf = match self.last_leaf.take().filter(|leaf| leaf.0 == child.page) {
            Some(leaf) => leaf,
            None => Box::new((child.page, self.read(child, 1, store)?)),
        };
        Ok(&mut self.last_leaf.insert(leaf).1)
    }

    /// The rank and the value of a key in the subtree of a child. No page is decoded or kept.
    pub fn search(
        &self,
        child: &Child,
        parent_height: u8,
        key: &[u8],
        store: &mut dyn Store,
    ) -> Result<(u64, Option<Bytes>)> {
        let (mut number, mut len, mut height, mut rank) = (child.page, child.len, parent_height, 0);
        loop {
            height -= 1;
            let step = search_page(&store.page(&self.key, number)?, height, len, key, &mut rank);
            match step.ok_or_else(|| store.damaged(&self.key))? {
                Step::Page(next, next_len) => (number, len) = (next, next_len),
                Step::End(value) => return Ok((rank, value)),
            }
        }
    }

    /// Frees all pages of a subtree. Leaves are not read.
    pub fn free(&mut self, mut child: Child, parent_height: u8, store: &mut dyn Store) -> Result<()> {
        if parent_height > 1 {
            for inner in std::mem::take(&mut child.load(self, parent_height, store)?.children) {
                self.free(inner, parent_height - 1, store)?;
            }
        }
        self.free_page(&child);
        Ok(())
    }

    pub fn free_page(&mut self, child: &Child) {
        self.freed.extend((child.page > 0).then_some(child.page));
    }
}

impl Child {
    pub fn new(separator: Bytes, node: Node) -> Self {
        Self { separator, len: node.len(), page: 0, node: Some(Box::new(node)), is_dirty: true }
    }

    pub fn load(&mut self, pages: &Pages, parent_height: u8, store: &mut dyn Store) -> Result<&mut Node> {
        let node = match self.node.take() {
            Some(node) => node,
            None => {
                let node = pages.read(self, parent_height, store)?;
                store.hold(node.memory_bytes())?;
                Box::new(node)
            }
        };
        Ok(self.node.insert(node))
    }

    /// Records that the loaded node has changed.
    pub fn mark_dirty(&mut self) {
        self.len = self.node.as_ref().map_or(self.len, |node| node.len());
        self.is_dirty = true;
    }
}

impl Node {
    pub fn is_leaf(&self) -> bool {
        self.height == 0
    }

    /// The number of entries in the subtree.
    pub fn len(&self) -> u64 {
        self.entries.len() as u64 + self.children.iter().map(|child| child.len).sum::<u64>()
    }

    /// The number of entries or children in this node.
    pub fn width(&self) -> usize {
        self.entries.len() + self.children.len()
    }

    /// The approximate size of each entry or child.
    fn sizes(&self) -> impl Iterator<Item = usize> {
        let entries = self.entries.iter().map(|(key, value)| key.len() + value.len() + ENTRY_OVERHEAD_BYTES);
        entries.chain(self.children.iter().map(|child| child.separator.len() + CHILD_OVERHEAD_BYTES))
    }

    pub fn bytes(&self) -> usize {
        self.sizes().sum()
    }

    /// The memory of the decoded node. The store counts that of its page.
    pub fn memory_bytes(&self) -> usize {
        size_of::<Self>()
            + self.entries.capacity() * size_of::<Entry>()
            + self.children.capacity() * size_of::<Child>()
    }

    /// Splits the node until all parts fit into a page. Returns the parts after the first.
    pub fn split(&mut self) -> Vec<Child> {
        let (bytes, min_width) = (self.bytes(), if self.is_leaf() { 1 } else { 2 });
        if bytes <= PAGE_BYTES || self.width() < 2 * min_width {
            return Vec::new();
        }
        let mut left_bytes = 0;
        let middle = self.sizes().take_while(|size| {
            left_bytes += size;
            left_bytes <= bytes / 2
        });
        let middle = middle.count().clamp(min_width, self.width() - min_width);
        let mut right = Self { height: self.height, ..Self::default() };
        let separator = if self.is_leaf() {
            right.entries = self.entries.split_off(middle);
            self.entries.shrink_to_fit();
            let keys = self.entries.last().zip(right.entries.first());
            keys.map(|((before, _), (after, _))| shortest_separator(before, after))
        } else {
            right.children = self.children.split_off(middle);
            right.children.first_mut().map(|first| std::mem::take(&mut first.separator))
        };
        let (mut parts, last_parts) = (self.split(), right.split());
        parts.push(Child::new(separator.unwrap_or_default(), right));
        parts.extend(last_parts);
        parts
    }

    /// Appends the contents of the next node, which has this separator.
    pub fn merge(&mut self, separator: Bytes, mut next: Self) {
        if let Some(first) = next.children.first_mut() {
            first.separator = separator;
        }
        self.entries.append(&mut next.entries);
        self.children.append(&mut next.children);
    }

    /// Loads the whole subtree, and forgets its page numbers.
    pub fn detach(&mut self, pages: &Pages, store: &mut dyn Store) -> Result<()> {
        for child in &mut self.children {
            child.load(pages, self.height, store)?.detach(pages, store)?;
            (child.page, child.is_dirty) = (0, true);
        }
        Ok(())
    }

    /// Writes the changed pages below this node. Returns its own encoding.
    pub fn save(&mut self, pages: &mut Pages, store: &mut dyn Store) -> Result<Bytes> {
        let mut out = BytesMut::with_capacity(self.bytes() + 16);
        out.put_u8(self.height);
        for (key, value) in &self.entries {
            put_block(&mut out, key);
            put_block(&mut out, value);
        }
        for child in &mut self.children {
            if let Some(node) = child.node.as_mut().filter(|_| child.is_dirty) {
                if child.page == 0 {
                    pages.count += 1;
                    child.page = pages.count;
                }
                let page = node.save(pages, store)?;
                store.set_page(&pages.key, child.page, Some(page))?;
            }
            put_block(&mut out, &child.separator);
            put_varint(&mut out, child.len);
            put_varint(&mut out, child.page);
        }
        Ok(out.freeze())
    }

    pub fn decode(mut bytes: Bytes) -> Option<Self> {
        let mut node = Self { height: bytes.try_get_u8().ok()?, ..Self::default() };
        while !bytes.is_empty() {
            let key = take_block(&mut bytes)?;
            if node.is_leaf() {
                node.entries.push((key, take_block(&mut bytes)?));
            } else {
                let (len, page) = (take_varint(&mut bytes)?, take_varint(&mut bytes)?);
                node.children.push(Child { separator: key, len, page, node: None, is_dirty: false });
            }
        }
        (node.is_leaf() || !node.children.is_empty()).then_some(node)
    }
}

/// Searches an encoded page with `len` entries under it, and adds the number of those before the key to `rank`.
/// None: it is damaged.
fn search_page(page: &Bytes, height: u8, len: u64, key: &[u8], rank: &mut u64) -> Option<Step> {
    let mut rest = page.strip_prefix(&[height])?;
    let (mut step, mut before, mut total, mut is_past_key) = (Step::End(None), 0, 0_u64, false);
    while !rest.is_empty() {
        let other = take_slice(&mut rest)?;
        let order = if is_past_key { Ordering::Greater } else { other.cmp(key) };
        if height == 0 {
            let value = take_slice(&mut rest)?;
            total += 1;
            match order {
                Ordering::Less => before = total,
                Ordering::Equal => (step, is_past_key) = (Step::End(Some(page.slice_ref(value))), true),
                Ordering::Greater => is_past_key = true,
            }
        } else {
            let (child_len, number) = (take_varint(&mut rest)?, take_varint(&mut rest)?);
            // The first child has all keys before the second one.
            is_past_key = order.is_gt() && matches!(step, Step::Page(..));
            if !is_past_key {
                (step, before) = (Step::Page(number, child_len), total);
            }
            total = total.checked_add(child_len)?;
        }
    }
    *rank = rank.checked_add(before)?;
    (total == len && (height == 0 || matches!(step, Step::Page(..)))).then_some(step)
}

/// The shortest prefix of `after` that is greater than `before`.
fn shortest_separator(before: &[u8], after: &Bytes) -> Bytes {
    let common = before.iter().zip(after).take_while(|(one, other)| one == other).count();
    after.slice(..after.len().min(common + 1))
}

fn put_varint(out: &mut BytesMut, mut number: u64) {
    while number >= 0x80 {
        out.extend_from_slice(&[number as u8 | 0x80]);
        number >>= 7;
    }
    out.extend_from_slice(&[number as u8]);
}

/// Reads at most 49 bits, so that sums of counts cannot overflow.
fn take_varint(bytes: &mut impl Buf) -> Option<u64> {
    let mut number = 0;
    for (at, &byte) in bytes.chunk().iter().take(7).enumerate() {
        number |= u64::from(byte & 0x7F) << (7 * at);
        if byte < 0x80 {
            bytes.advance(at + 1);
            return Some(number);
        }
    }
    None
}

/// Writes bytes behind their length.
pub(crate) fn put_block(out: &mut BytesMut, block: &[u8]) {
    put_varint(out, block.len() as u64);
    out.extend_from_slice(block);
}

fn take_slice<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = usize::try_from(take_varint(bytes)?).ok()?;
    bytes.split_off(..length)
}

/// Reads what [`put_block`] has written.
pub(crate) fn take_block(bytes: &mut Bytes) -> Option<Bytes> {
    let length = usize::try_from(take_varint(bytes)?).ok().filter(|length| *length <= bytes.len())?;
    Some(bytes.split_to(length))
}
