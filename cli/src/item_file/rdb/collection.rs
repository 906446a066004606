//! Reads a collection part by part. Only one part and one packed string are in memory.

use std::io::{self, BufRead};

use bytes::Bytes;
use trilith_client::ContentKind;

use super::input::{RdbInput, invalid};
use super::packed::{PackedWords, Packing};
use super::stream::StreamReader;
use crate::item_file::{Element, FileItem, PartBuilder};

/// The state of the collection that is being read.
#[derive(Debug)]
pub struct CollectionReader {
    builder: PartBuilder,
    elements: Elements,
}

/// How a collection is stored.
#[derive(Debug, Clone, Copy)]
pub enum Encoding {
    /// A count, and as many blocks.
    Blocks(Block),
    /// One packed string.
    Packed(Packing),
    /// A stream in this version of its format, from 1.
    Stream(u8),
}

/// One or more elements.
#[derive(Debug, Clone, Copy)]
pub enum Block {
    /// An element whose words are strings.
    Words,
    /// A member, and its score as text.
    TextScore,
    /// A member, and its score in 8 bytes.
    BinaryScore,
    Packed(Packing),
    /// The number 1 and an element, or the number 2 and a listpack.
    QuicklistNode,
}

#[derive(Debug)]
enum Elements {
    Blocks(BlockReader),
    Stream(Box<StreamReader>),
}

#[derive(Debug)]
struct BlockReader {
    block: Block,
    remaining_blocks: u64,
    /// The number of words in an element.
    width: usize,
    packed: PackedWords,
}

/// The type and the encoding for the code of a value. `None`: such a value is no collection that can be imported.
pub fn collection_encoding(code: u8, is_valkey: bool) -> Option<(ContentKind, Encoding)> {
    use ContentKind::{Hash, List, Set, SortedSet, Stream};
    use Encoding::{Blocks, Packed};
    Some(match code {
        1 => (List, Blocks(Block::Words)),
        2 => (Set, Blocks(Block::Words)),
        3 => (SortedSet, Blocks(Block::TextScore)),
        4 => (Hash, Blocks(Block::Words)),
        5 => (SortedSet, Blocks(Block::BinaryScore)),
        10 => (List, Packed(Packing::Ziplist)),
        11 => (Set, Packed(Packing::Intset)),
        12 => (SortedSet, Packed(Packing::Ziplist)),
        13 => (Hash, Packed(Packing::Ziplist)),
        14 => (List, Blocks(Block::Packed(Packing::Ziplist))),
        15 => (Stream, Encoding::Stream(1)),
        16 => (Hash, Packed(Packing::Listpack)),
        17 => (SortedSet, Packed(Packing::Listpack)),
        18 => (List, Blocks(Block::QuicklistNode)),
        19 => (Stream, Encoding::Stream(2)),
        20 => (Set, Packed(Packing::Listpack)),
        21 => (Stream, Encoding::Stream(3)),
        26 if !is_valkey => (Stream, Encoding::Stream(4)),
        27 if !is_valkey => (Stream, Encoding::Stream(5)),
        _ => return None,
    })
}

impl CollectionReader {
    /// Begins to read a value.
    pub fn begin(
        input: &mut RdbInput<impl BufRead>,
        key: Bytes,
        (content, encoding): (ContentKind, Encoding),
        ttl_ms: Option<u64>,
    ) -> io::Result<Self> {
        let width = if matches!(content, ContentKind::Hash | ContentKind::SortedSet) { 2 } else { 1 };
        let blocks = |block, remaining_blocks| {
            Elements::Blocks(BlockReader { block, remaining_blocks, width, packed: PackedWords::default() })
        };
        let elements = match encoding {
            Encoding::Blocks(block) => blocks(block, input.length()?),
            Encoding::Packed(packing) => blocks(Block::Packed(packing), 1),
            Encoding::Stream(version) => Elements::Stream(Box::new(StreamReader::begin(input, version)?)),
        };
        Ok(Self { builder: PartBuilder::new(key, content, ttl_ms), elements })
    }

    /// Reads the next part. It must not be called after the last one.
    pub fn next_part(&mut self, input: &mut RdbInput<impl BufRead>) -> io::Result<FileItem> {
        loop {
            let element = match &mut self.elements {
                Elements::Blocks(blocks) => blocks.next_element(input)?,
                Elements::Stream(stream) => stream.next_element(input)?,
            };
            let Some(element) = element else { return Ok(self.builder.finish()) };
            if let Some(part) = self.builder.push(element) {
                return Ok(part);
            }
        }
    }
}

impl BlockReader {
    fn next_element(&mut self, input: &mut RdbInput<impl BufRead>) -> io::Result<Option<Element>> {
        while self.packed.is_empty() {
            let Some(remaining) = self.remaining_blocks.checked_sub(1) else { return Ok(None) };
            self.remaining_blocks = remaining;
            let packing = match self.block {
                Block::Words => {
                    return (0..self.width).map(|_| input.word()).collect::<io::Result<Element>>().map(Some);
                }
                Block::TextScore => return Ok(Some(vec![input.word()?, input.text_score()?])),
                Block::BinaryScore => {
                    let (member, score) = (input.word()?, f64::from_le_bytes(input.array()?));
                    return Ok(Some(vec![member, format!("{score:e}").into()]));
                }
                Block::Packed(packing) => packing,
                Block::QuicklistNode => match input.length()? {
                    1 => return Ok(Some(vec![input.word()?])),
                    2 => Packing::Listpack,
                    code => return Err(invalid(format!("damaged: unknown type {code} of a node in a list"))),
                },
            };
            self.packed = PackedWords::open(packing, input.word()?)?;
        }
        (0..self.width).map(|_| self.packed.word()).collect::<io::Result<Element>>().map(Some)
    }
}
