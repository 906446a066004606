//! The parts of a collection. Each is an item of a file, and one request of an import.
//!
//! The parts of a key follow each other. Their elements are those of the command IMPORTPART.

use bytes::Bytes;
use redis_commands::Kind;
pub use redis_commands::rdb::Element;
use trilith_client::ContentKind;

use super::FileItem;

/// A part has at most this many elements. Each can change tree nodes of its own, and the data that a command
/// writes is limited.
const MAX_PART_ELEMENTS: usize = 1000;
/// A part has at most this size, unless it has only one element.
const MAX_PART_BYTES: usize = 512 << 10;
/// The memory of an element or a word, apart from its bytes.
const OVERHEAD_BYTES: usize = 32;

/// The types of collections.
pub const COLLECTION_TYPES: [(ContentKind, Kind); 5] = [
    (ContentKind::Hash, Kind::Hash),
    (ContentKind::List, Kind::List),
    (ContentKind::Set, Kind::Set),
    (ContentKind::SortedSet, Kind::SortedSet),
    (ContentKind::Stream, Kind::Stream),
];

/// Some elements of a collection.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Part {
    /// The number of parts before this one.
    pub number: u64,
    /// Whether another part follows.
    pub has_more: bool,
    pub elements: Vec<Element>,
}

/// Divides the elements of a collection into parts.
#[derive(Debug)]
pub struct PartBuilder {
    /// The key, the type and the TTL.
    head: FileItem,
    number: u64,
    elements: Vec<Element>,
    bytes: usize,
}

impl Part {
    /// About the memory of the elements. No format needs more bytes for them, except for escapes.
    pub fn size(&self) -> usize {
        self.elements.iter().map(|element| size_of_element(element)).sum()
    }
}

impl PartBuilder {
    pub fn new(head: FileItem) -> Self {
        Self { head, number: 0, elements: Vec::new(), bytes: 0 }
    }

    /// Adds an element. Returns the previous part if the element begins a new one.
    pub fn push(&mut self, element: Element) -> Option<FileItem> {
        let size = size_of_element(&element);
        let is_full = self.elements.len() == MAX_PART_ELEMENTS || self.bytes + size > MAX_PART_BYTES;
        let previous = (is_full && !self.elements.is_empty()).then(|| self.take(true));
        self.elements.push(element);
        self.bytes += size;
        previous
    }

    /// Returns the last part.
    pub fn finish(&mut self) -> FileItem {
        self.take(false)
    }

    fn take(&mut self, has_more: bool) -> FileItem {
        let part = Part { number: self.number, has_more, elements: std::mem::take(&mut self.elements) };
        self.number += 1;
        self.bytes = 0;
        FileItem { part: Some(part), ..self.head.clone() }
    }
}

/// The type of a collection, by its name in Redis.
pub fn collection_type(name: &[u8]) -> Option<ContentKind> {
    COLLECTION_TYPES
        .into_iter()
        .find(|(_, known)| known.name().as_bytes() == name)
        .map(|(content, _)| content)
}

/// The Redis type of an item.
pub fn redis_type(content: ContentKind) -> Kind {
    COLLECTION_TYPES.into_iter().find(|(known, _)| *known == content).map_or(Kind::String, |(_, kind)| kind)
}

fn size_of_element(element: &[Bytes]) -> usize {
    OVERHEAD_BYTES + element.iter().map(|word| OVERHEAD_BYTES + word.len()).sum::<usize>()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_are_limited_by_number_and_size() {
        let mut builder = PartBuilder::new(FileItem::default());
        let lengths = [MAX_PART_BYTES].into_iter().chain([1; MAX_PART_ELEMENTS + 2]);
        let mut items: Vec<_> =
            lengths.filter_map(|length| builder.push(vec![Bytes::from(vec![0_u8; length])])).collect();
        items.push(builder.finish());
        let parts = items.into_iter().filter_map(|item| item.part);
        let parts: Vec<_> = parts.map(|part| (part.number, part.has_more, part.elements.len())).collect();
        assert_eq!(parts, [(0, true, 1), (1, true, MAX_PART_ELEMENTS), (2, false, 2)]);
    }
}
