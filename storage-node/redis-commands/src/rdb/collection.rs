//! Reads a collection element by element. Only one packed string is in memory.

use std::io::{self, BufRead};

use super::Element;
use super::input::{RdbInput, invalid};
use super::packed::{PackedWords, Packing};
use super::stream::StreamReader;
use crate::Kind;

/// The state of the collection that is being read.
#[derive(Debug)]
pub struct ElementReader(Elements);

/// How a collection is stored.
#[derive(Debug, Clone, Copy)]
pub enum Encoding {
    /// A count, and as many blocks.
    Blocks(Block),
    /// One packed string.
    Packed(Packing),
    /// A time, and a listpack with a deadline after each value of a hash.
    WithDeadlines,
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
    /// Whether an unused deadline follows each element.
    has_deadlines: bool,
}

/// The type and the encoding for the code of a value. `None`: such a value is no collection that can be imported.
pub fn collection_encoding(code: u8, is_valkey: bool) -> Option<(Kind, Encoding)> {
    use Encoding::{Blocks, Packed};
    use Kind::{Hash, List, Set, SortedSet, Stream};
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
        25 if !is_valkey => (Hash, Encoding::WithDeadlines),
        26 if !is_valkey => (Stream, Encoding::Stream(4)),
        27 if !is_valkey => (Stream, Encoding::Stream(5)),
        _ => return None,
    })
}

impl ElementReader {
    /// Begins to read a value. `None`: it is a hash with field TTLs, and was skipped.
    pub fn begin(
        input: &mut RdbInput<impl BufRead>,
        (kind, encoding): (Kind, Encoding),
    ) -> io::Result<Option<Self>> {
        let width = if matches!(kind, Kind::Hash | Kind::SortedSet) { 2 } else { 1 };
        let blocks = |block, remaining_blocks| BlockReader {
            block,
            remaining_blocks,
            width,
            packed: PackedWords::default(),
            has_deadlines: false,
        };
        Ok(Some(Self(match encoding {
            Encoding::Blocks(block) => Elements::Blocks(blocks(block, input.length()?)),
            Encoding::Packed(packing) => Elements::Blocks(blocks(Block::Packed(packing), 1)),
            Encoding::WithDeadlines => {
                input.array::<8>()?;
                let packed = PackedWords::open(Packing::Listpack, input.word()?)?;
                if has_field_ttl(packed.clone())? {
                    return Ok(None);
                }
                Elements::Blocks(BlockReader { packed, has_deadlines: true, ..blocks(Block::Words, 0) })
            }
            Encoding::Stream(version) => Elements::Stream(Box::new(StreamReader::begin(input, version)?)),
        })))
    }

    /// Reads the next element. It must not be called after it has returned `None`.
    pub fn next_element(&mut self, input: &mut RdbInput<impl BufRead>) -> io::Result<Option<Element>> {
        match &mut self.0 {
            Elements::Blocks(blocks) => blocks.next_element(input),
            Elements::Stream(stream) => stream.next_element(input),
        }
    }
}

/// A hash keeps this encoding after its last TTL was removed.
fn has_field_ttl(mut packed: PackedWords) -> io::Result<bool> {
    while !packed.is_empty() {
        packed.word()?;
        packed.word()?;
        if packed.integer()? != 0 {
            return Ok(true);
        }
    }
    Ok(false)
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
                    let member = input.word()?;
                    let score = f64::from_le_bytes(input.array()?);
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
        let element = (0..self.width).map(|_| self.packed.word()).collect::<io::Result<Element>>()?;
        if self.has_deadlines {
            self.packed.word()?;
        }
        Ok(Some(element))
    }
}
