//! A node of a tree. It stays encoded, so a change copies some bytes and does no work for each entry.

use std::ops::Range;

use bytes::{Buf, Bytes, BytesMut};

/// A larger node is split. A larger element has a leaf to itself.
pub(crate) const TREE_NODE_BYTES: usize = 2048;
/// A smaller node is merged with its neighbour, if both fit into one.
pub(crate) const MIN_TREE_NODE_BYTES: usize = TREE_NODE_BYTES / 4;
/// A node that is copied for a change gets this much room for further ones.
const SPARE_BYTES: usize = 128;
/// Few leaves have shorter entries on average, and few inner nodes shorter cells.
const SHORT_ENTRY_BYTES: usize = 16;
const SHORT_CELL_BYTES: usize = 6;
/// A higher count is damage. Counting on from it could exceed a varint.
const MAX_ENTRIES: u64 = 1 << 48;
/// The cells follow the height.
const FIRST_CELL_OFFSET: usize = 1;

/// A key and a value in a tree. The keys of a list are empty.
pub(crate) type Entry = (Bytes, Bytes);

/// A leaf, or an inner node. A cell is an entry of a leaf, or a separator and a child.
///
/// No key under a child is smaller than its separator, and all keys before it are. The first separator has no meaning.
#[derive(Debug)]
pub(crate) struct TreeNode {
    encoded: Bytes,
    /// Where each cell begins.
    offsets: Vec<u32>,
    /// The number of entries under each child. Empty in a leaf.
    lengths: Vec<u64>,
    is_changed: bool,
}

/// The reference from an inner node to a subtree.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Child {
    pub number: u64,
    pub height: u8,
    /// The number of entries in the subtree.
    pub len: u64,
}

struct Varint {
    bytes: [u8; 10],
    length: usize,
}

impl Default for TreeNode {
    fn default() -> Self {
        Self {
            encoded: Bytes::from_static(&[0]),
            offsets: Vec::new(),
            lengths: Vec::new(),
            is_changed: false,
        }
    }
}

impl TreeNode {
    /// An inner node with one child.
    pub(crate) fn above(child: Child) -> Self {
        let mut node = Self { encoded: vec![child.height + 1].into(), ..Self::default() };
        node.insert_child(0, &[], child);
        node
    }

    /// Finds the cells of an encoded node. None: it is damaged.
    pub(crate) fn decode(encoded: Bytes) -> Option<Self> {
        let (&height, mut rest) = encoded.split_first()?;
        let capacity =
            rest.len().min(TREE_NODE_BYTES) / if height == 0 { SHORT_ENTRY_BYTES } else { SHORT_CELL_BYTES };
        let mut offsets = Vec::with_capacity(capacity);
        let mut lengths = Vec::with_capacity(if height == 0 { 0 } else { capacity });
        let mut total = 0_u64;
        while !rest.is_empty() {
            offsets.push(u32::try_from(encoded.len() - rest.len()).ok()?);
            take_slice(&mut rest)?;
            if height == 0 {
                take_slice(&mut rest)?;
            } else {
                let length = take_varint(&mut rest)?;
                total = total.saturating_add(length);
                lengths.push(length);
                take_varint(&mut rest)?;
            }
        }
        (height == 0 || !offsets.is_empty() && total <= MAX_ENTRIES).then_some(Self {
            encoded,
            offsets,
            lengths,
            is_changed: false,
        })
    }

    pub(crate) fn encoded(&self) -> &Bytes {
        &self.encoded
    }

    pub(crate) fn is_changed(&self) -> bool {
        self.is_changed
    }

    /// 0 for a leaf.
    pub(crate) fn height(&self) -> u8 {
        self.encoded[0]
    }

    pub(crate) fn is_leaf(&self) -> bool {
        self.height() == 0
    }

    /// The number of entries in the subtree.
    pub(crate) fn len(&self) -> u64 {
        if self.is_leaf() { self.width() as u64 } else { self.lengths.iter().sum() }
    }

    /// The number of entries under each child.
    pub(crate) fn lengths(&self) -> &[u64] {
        &self.lengths
    }

    /// The number of cells.
    pub(crate) fn width(&self) -> usize {
        self.offsets.len()
    }

    /// The memory of the node. The store counts that of its encoding.
    pub(crate) fn memory_bytes(&self) -> usize {
        size_of::<Self>()
            + self.offsets.capacity() * size_of::<u32>()
            + self.lengths.capacity() * size_of::<u64>()
    }

    /// The position of a key in a leaf, or where it would be.
    pub(crate) fn search(&self, key: &[u8]) -> Result<usize, usize> {
        self.offsets.binary_search_by(|offset| self.cell_at(*offset).0.cmp(key))
    }

    /// The position of the child that may have a key.
    pub(crate) fn child_with_key(&self, key: &[u8]) -> usize {
        self.offsets[1..].partition_point(|offset| self.cell_at(*offset).0 <= key)
    }

    /// The key of an entry, or the separator of a child.
    pub(crate) fn key(&self, at: usize) -> Bytes {
        self.slice_or_copy(self.cell_at(self.offsets[at]).0)
    }

    pub(crate) fn value(&self, at: usize) -> Bytes {
        let (_, mut rest) = self.cell_at(self.offsets[at]);
        self.slice_or_copy(take_slice(&mut rest).expect("the cells of a node are complete"))
    }

    pub(crate) fn entry(&self, at: usize) -> Entry {
        (self.key(at), self.value(at))
    }

    pub(crate) fn child(&self, at: usize) -> Child {
        let (_, mut rest) = self.cell_at(self.offsets[at]);
        let mut varint = || take_varint(&mut rest).expect("the cells of a node are complete");
        Child { len: varint(), number: varint(), height: self.height() - 1 }
    }

    /// Replaces these cells of a leaf by one entry.
    pub(crate) fn set_entry(&mut self, cells: Range<usize>, key: &[u8], value: &[u8]) {
        let [key_length, value_length] = [key, value].map(|block| Varint::of(block.len() as u64));
        self.replace(cells, &[key_length.as_slice(), key, value_length.as_slice(), value]);
    }

    pub(crate) fn insert_child(&mut self, at: usize, separator: &[u8], child: Child) {
        let [length, len, number] = [separator.len() as u64, child.len, child.number].map(Varint::of);
        self.replace(at..at, &[length.as_slice(), separator, len.as_slice(), number.as_slice()]);
        self.lengths.insert(at, child.len);
    }

    /// Replaces a child, and keeps its separator.
    pub(crate) fn set_child(&mut self, at: usize, child: Child) {
        if self.child(at) == child {
            return;
        }
        let [len, number] = [child.len, child.number].map(Varint::of);
        let after_separator = self.encoded.len() - self.cell_at(self.offsets[at]).1.len();
        self.splice(after_separator, at + 1, &[len.as_slice(), number.as_slice()]);
        self.lengths[at] = child.len;
    }

    pub(crate) fn remove(&mut self, cells: Range<usize>) {
        if cells.is_empty() {
            return;
        }
        if !self.is_leaf() {
            self.lengths.drain(cells.clone());
        }
        self.replace(cells, &[]);
    }

    /// Splits the node until no part is too large. Returns the parts after the first, with their separators.
    pub(crate) fn split(&mut self) -> Vec<(Bytes, Self)> {
        let min_width = if self.is_leaf() { 1 } else { 2 };
        if self.encoded.len() <= TREE_NODE_BYTES || self.width() < 2 * min_width {
            return Vec::new();
        }
        let middle = self.offsets[1..].partition_point(|offset| *offset as usize <= self.encoded.len() / 2);
        let middle = middle.clamp(min_width, self.width() - min_width);
        let [before, after] = [middle - 1, middle].map(|at| self.cell_at(self.offsets[at]).0);
        let separator =
            Bytes::copy_from_slice(if self.is_leaf() { shortest_separator(before, after) } else { after });
        let mut right = Self::of_parts(&[&[self.height()], &self.encoded[self.offset(middle)..]]);
        right.set_first_separator(&[]);
        self.remove(middle..self.width());

        let mut parts = self.split();
        let last_parts = right.split();
        parts.push((separator, right));
        parts.extend(last_parts);
        parts
    }

    /// Appends the cells of the next node, which has this separator.
    pub(crate) fn merge(&mut self, separator: &[u8], mut next: Self) {
        next.set_first_separator(separator);
        *self = Self::of_parts(&[&self.encoded, &next.encoded[FIRST_CELL_OFFSET..]]);
    }

    fn of_parts(parts: &[&[u8]]) -> Self {
        let node = Self::decode(parts.concat().into()).expect("the parts are a height and complete cells");
        Self { is_changed: true, ..node }
    }

    fn set_first_separator(&mut self, separator: &[u8]) {
        if !self.is_leaf() {
            let first = self.child(0);
            self.remove(0..1);
            self.insert_child(0, separator, first);
        }
    }

    /// Where a cell begins, or where the last one ends.
    fn offset(&self, at: usize) -> usize {
        self.offsets.get(at).map_or(self.encoded.len(), |offset| *offset as usize)
    }

    /// The key of a cell, and the bytes after it.
    fn cell_at(&self, offset: u32) -> (&[u8], &[u8]) {
        let mut rest = &self.encoded[offset as usize..];
        (take_slice(&mut rest).expect("the cells of a node are complete"), rest)
    }

    /// A slice of a changed node would keep that version in memory, which no store counts.
    fn slice_or_copy(&self, part: &[u8]) -> Bytes {
        if self.is_changed && part.len() <= TREE_NODE_BYTES {
            Bytes::copy_from_slice(part)
        } else {
            self.encoded.slice_ref(part)
        }
    }

    /// Replaces cells by the one with these parts, or by none.
    fn replace(&mut self, cells: Range<usize>, parts: &[&[u8]]) {
        let start = self.offset(cells.start);
        self.splice(start, cells.end, parts);
        self.offsets.splice(cells, (!parts.is_empty()).then_some(start as u32));
    }

    /// Replaces the bytes from `start` up to a cell.
    fn splice(&mut self, start: usize, next_cell: usize, parts: &[&[u8]]) {
        let old_end = self.offset(next_cell);
        let new_end = start + parts.iter().map(|part| part.len()).sum::<usize>();
        let old_length = self.encoded.len();
        let new_length = old_length - old_end + new_end;
        let mut encoded = match std::mem::take(&mut self.encoded).try_into_mut() {
            Ok(mut encoded) if (new_length..=2 * TREE_NODE_BYTES).contains(&encoded.capacity()) => {
                encoded.resize(old_length.max(new_length), 0);
                encoded.copy_within(old_end..old_length, new_end);
                encoded.truncate(new_length);
                encoded
            }
            other => {
                let old = other.map_or_else(|shared| shared, BytesMut::freeze);
                let mut encoded = BytesMut::with_capacity(new_length + SPARE_BYTES);
                encoded.extend_from_slice(&old[..start]);
                encoded.resize(new_end, 0);
                encoded.extend_from_slice(&old[old_end..]);
                encoded
            }
        };
        let mut position = start;
        for part in parts {
            encoded[position..position + part.len()].copy_from_slice(part);
            position += part.len();
        }
        if new_end != old_end {
            self.offsets[next_cell..]
                .iter_mut()
                .for_each(|offset| *offset = *offset - old_end as u32 + new_end as u32);
        }
        self.encoded = encoded.freeze();
        self.is_changed = true;
    }
}

impl Varint {
    fn of(mut number: u64) -> Self {
        let mut bytes = [0; 10];
        let mut last = 0;
        while number >= 0x80 {
            bytes[last] = number as u8 | 0x80;
            number >>= 7;
            last += 1;
        }
        bytes[last] = number as u8;
        Self { bytes, length: last + 1 }
    }

    fn as_slice(&self) -> &[u8] {
        &self.bytes[..self.length]
    }
}

/// The shortest prefix of `after` that is greater than `before`.
fn shortest_separator<'a>(before: &[u8], after: &'a [u8]) -> &'a [u8] {
    let common = before.iter().zip(after).take_while(|(one, other)| one == other).count();
    &after[..after.len().min(common + 1)]
}

/// Reads at most 49 bits, so that sums of counts cannot overflow.
fn take_varint(bytes: &mut impl Buf) -> Option<u64> {
    if let &[byte @ ..0x80, ..] = bytes.chunk() {
        bytes.advance(1);
        return Some(byte.into());
    }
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
    out.extend_from_slice(Varint::of(block.len() as u64).as_slice());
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
