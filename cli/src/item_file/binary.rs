//! The binary format: blocks of items with checksums. All numbers are big-endian.
//!
//! ```text
//! file   magic "TRILITH\n" │ version u32 │ block … │ end
//! block  1 u8 │ length u32 │ preceding items u64 │ CRC32C u32 │ item … (length bytes of items)
//! end    2 u8 │ 0 u32      │ total items u64     │ CRC32C u32
//! item   flags u8 │ key length u32 │ value length u32 │ [ttl in ms u64] │ key │ value
//! part   type u8 │ number u64 │ more u8 │ (word count u32 │ (length u32 │ word) …) …     the value of a collection
//! ```
//!
//! A checksum covers the items of its block and the header fields before the checksum. The count of
//! preceding items reveals missing and duplicate blocks. A collection counts with its last part. A
//! file without an end record is truncated.

use std::io::{self, BufRead, Read, Seek, SeekFrom};

use bytes::{Buf as _, BufMut as _, Bytes};
use trilith_client::ContentKind;

use super::position::{Location, Position, ReadError};
use super::{FileItem, ItemReader, ItemWriter, MAX_ITEM_BYTES, Part};

const MAGIC: &[u8; 8] = b"TRILITH\n";
/// The supported version of the format.
const VERSION: u32 = 1;
/// The length of magic and version.
const FILE_HEADER_BYTES: usize = 12;
/// The length of a block's header.
const BLOCK_HEADER_BYTES: usize = 17;
/// The part of the header that the checksum covers.
const CHECKSUMMED_HEADER_BYTES: usize = 13;
const BLOCK: u8 = 1;
const END: u8 = 2;
/// A block ends with the item that exceeds this size.
const TARGET_BLOCK_BYTES: usize = 128 << 10;
/// The maximum length of a block: its last item can be the largest possible one.
const MAX_BLOCK_BYTES: usize = TARGET_BLOCK_BYTES + MAX_ITEM_BYTES + MAX_ITEM_HEADER_BYTES;
/// The maximum length of the fixed fields of an item and its part.
const MAX_ITEM_HEADER_BYTES: usize = 27;
/// The bits of an item's flags that hold its content kind.
const CONTENT_MASK: u8 = 0b011;
/// The flag of an item with a TTL.
const HAS_TTL: u8 = 0b100;
/// The flag of an item whose value is a part of a collection.
const IS_PART: u8 = 0b1000;

/// A reader of the binary format.
#[derive(Debug)]
pub struct BlockReader<R> {
    input: R,
    /// The remaining items of the current block.
    items: Bytes,
    /// The position of the current block.
    block: Position,
    next: Position,
    /// Whether the number of items before the next block is known.
    is_count_known: bool,
    ended: bool,
}

/// A writer of the binary format.
#[derive(Debug)]
pub struct BlockWriter {
    /// The encoded items of the current block.
    items: Vec<u8>,
    /// The number of items in the current block, without the parts that another one follows.
    count: u64,
    /// The number of items in earlier blocks.
    preceding_items: u64,
}

impl<R: BufRead> BlockReader<R> {
    /// Reads the header at the beginning of an input.
    pub fn begin(mut input: R) -> Result<Self, ReadError> {
        let mut head = [0; FILE_HEADER_BYTES];
        let at = Location::Block(0);
        read_exactly(&mut input, &mut head, at)?;
        let (magic, mut version) = head.split_at(MAGIC.len());
        if magic != MAGIC {
            return Err(ReadError::File { at, why: "not a binary file of `trilith export`".to_owned() });
        }
        let version = version.get_u32();
        if version != VERSION {
            let why = format!("unsupported format version {version}: this program supports {VERSION}");
            return Err(ReadError::File { at, why });
        }
        let first = Position { offset: FILE_HEADER_BYTES as u64, number: 0 };
        Ok(Self { input, items: Bytes::new(), block: first, next: first, is_count_known: true, ended: false })
    }

    /// Reads the next block. Returns `None` at the end of the file.
    fn read_block(&mut self) -> Result<Option<Bytes>, ReadError> {
        let at = Location::Block(self.next.offset);
        let invalid = |why: String| ReadError::File { at, why };
        let mut head = [0; BLOCK_HEADER_BYTES];
        read_exactly(&mut self.input, &mut head, at)?;
        let mut fields = &head[..];
        let kind = fields.get_u8();
        let length = fields.get_u32() as usize;
        let before = fields.get_u64();
        let checksum = fields.get_u32();
        if length > MAX_BLOCK_BYTES {
            return Err(invalid(format!("damaged: the length of {length} bytes is over the maximum")));
        }
        let mut items = vec![0; length];
        read_exactly(&mut self.input, &mut items, at)?;
        let (checked, _) = head.split_at(CHECKSUMMED_HEADER_BYTES);
        let actual = crc32c::crc32c_append(crc32c::crc32c(checked), &items);
        if actual != checksum {
            let why = format!("damaged: checksum {actual:08x} does not match the expected {checksum:08x}");
            return Err(invalid(why));
        }
        if self.is_count_known && before != self.next.number {
            let count = self.next.number;
            return Err(invalid(format!(
                "missing or duplicate blocks: expected {before} preceding items, found {count}"
            )));
        }
        self.is_count_known = true;
        self.next.number = before;
        match kind {
            BLOCK => {
                self.block = self.next;
                self.next.offset += (BLOCK_HEADER_BYTES + length) as u64;
                Ok(Some(items.into()))
            }
            END if self.input.fill_buf()?.is_empty() => Ok(None),
            END => Err(invalid("unexpected data after the end of the file".to_owned())),
            _ => Err(invalid(format!("unknown block type {kind}"))),
        }
    }
}

impl<R: BufRead + Seek> BlockReader<R> {
    /// Moves the reader to a block.
    pub fn seek_to(&mut self, position: Position) -> io::Result<()> {
        if position.offset > 0 {
            self.input.seek(SeekFrom::Start(position.offset))?;
            self.block = position;
            self.next = position;
            self.is_count_known = false;
        }
        Ok(())
    }
}

impl<R: BufRead + Send> ItemReader for BlockReader<R> {
    fn next_item(&mut self) -> Result<Option<(Position, FileItem)>, ReadError> {
        while self.items.is_empty() {
            if self.ended {
                return Ok(None);
            }
            match self.read_block()? {
                Some(items) => self.items = items,
                None => self.ended = true,
            }
        }
        let item = take_item(&mut self.items).and_then(|item| item.validated());
        let at = Location::Block(self.block.offset);
        let item = item.map_err(|why| ReadError::File { at, why })?;
        self.next.number += u64::from(!item.has_more());
        Ok(Some((self.block, item)))
    }

    fn position(&self) -> Position {
        if self.items.is_empty() { self.next } else { self.block }
    }

    fn skip_to_line(&mut self, _line: u64) -> Result<(), ReadError> {
        Ok(())
    }
}

impl BlockWriter {
    /// Creates a writer that appends to a file with this many items.
    pub fn after(items: u64) -> Self {
        Self { items: Vec::new(), count: 0, preceding_items: items }
    }

    fn write_block(&mut self, kind: u8, out: &mut Vec<u8>) {
        let start = out.len();
        out.put_u8(kind);
        out.put_u32(self.items.len() as u32);
        out.put_u64(self.preceding_items);
        let head = crc32c::crc32c(out.get(start..).unwrap_or_default());
        out.put_u32(crc32c::crc32c_append(head, &self.items));
        out.extend_from_slice(&self.items);
        self.preceding_items += self.count;
        self.count = 0;
        self.items.clear();
    }
}

impl ItemWriter for BlockWriter {
    fn begin(&mut self, out: &mut Vec<u8>) {
        out.put_slice(MAGIC);
        out.put_u32(VERSION);
    }

    fn write(&mut self, item: &FileItem, out: &mut Vec<u8>) {
        let ttl = if item.ttl_ms.is_some() { HAS_TTL } else { 0 };
        let part = item.part.as_ref().map(|part| encode_part(item.content, part));
        let (kind, value) = match &part {
            Some(part) => (IS_PART, &part[..]),
            None => (item.content as u8 & CONTENT_MASK, &item.value[..]),
        };
        self.items.put_u8(kind | ttl);
        self.items.put_u32(item.key.len() as u32);
        self.items.put_u32(value.len() as u32);
        if let Some(ttl) = item.ttl_ms {
            self.items.put_u64(ttl);
        }
        self.items.put_slice(&item.key);
        self.items.put_slice(value);
        self.count += u64::from(!item.has_more());
        // An import is resumed at the block of a later item. That must not begin in the middle of a collection.
        let ends_parts = item.part.as_ref().is_some_and(|part| part.number > 0 && !part.has_more);
        if self.items.len() >= TARGET_BLOCK_BYTES || ends_parts {
            self.flush(out);
        }
    }

    fn flush(&mut self, out: &mut Vec<u8>) {
        if !self.items.is_empty() {
            self.write_block(BLOCK, out);
        }
    }

    fn finish(&mut self, out: &mut Vec<u8>) {
        self.flush(out);
        self.write_block(END, out);
    }
}

/// Removes the first item from a block. The checksum of the block has been verified.
fn take_item(block: &mut Bytes) -> Result<FileItem, String> {
    let short = |_| "an item is truncated".to_owned();
    let flags = block.try_get_u8().map_err(short)?;
    let key = block.try_get_u32().map_err(short)? as usize;
    let value = block.try_get_u32().map_err(short)? as usize;
    let has_ttl = flags & HAS_TTL != 0;
    let ttl_ms = has_ttl.then(|| block.try_get_u64()).transpose().map_err(short)?;
    let content = ContentKind::try_from(i32::from(flags & CONTENT_MASK))
        .ok()
        .filter(|content| !content.is_collection() && flags <= CONTENT_MASK | HAS_TTL | IS_PART);
    let content = content.ok_or_else(|| format!("an item has invalid flags {flags:#04x}"))?;
    if key.saturating_add(value) > block.len() {
        return Err("an item is truncated".to_owned());
    }
    let key = block.split_to(key);
    let value = block.split_to(value);
    if flags & IS_PART == 0 {
        return Ok(FileItem { key, value, content, ttl_ms, expires_at_ms: None, part: None });
    }
    let (content, part) = decode_part(value).ok_or("a part of a collection is invalid")?;
    Ok(FileItem { key, value: Bytes::new(), content, ttl_ms, expires_at_ms: None, part: Some(part) })
}

fn encode_part(content: ContentKind, part: &Part) -> Vec<u8> {
    let mut out = vec![content as u8];
    out.put_u64(part.number);
    out.put_u8(part.has_more.into());
    for element in &part.elements {
        out.put_u32(element.len() as u32);
        for word in element {
            out.put_u32(word.len() as u32);
            out.put_slice(word);
        }
    }
    out
}

fn decode_part(mut value: Bytes) -> Option<(ContentKind, Part)> {
    let content = ContentKind::try_from(i32::from(value.try_get_u8().ok()?)).ok()?;
    let number = value.try_get_u64().ok()?;
    let has_more = value.try_get_u8().ok()? != 0;
    let mut elements = Vec::new();
    while !value.is_empty() {
        let mut element = Vec::new();
        for _ in 0..value.try_get_u32().ok()? {
            let length = value.try_get_u32().ok()? as usize;
            element.push((length <= value.len()).then(|| value.split_to(length))?);
        }
        elements.push(element);
    }
    content.is_collection().then_some((content, Part { number, has_more, elements }))
}

fn read_exactly(input: &mut impl Read, to: &mut [u8], at: Location) -> Result<(), ReadError> {
    input.read_exact(to).map_err(|error| match error.kind() {
        io::ErrorKind::UnexpectedEof => {
            ReadError::File { at, why: "the file is truncated: its end record is missing".to_owned() }
        }
        _ => ReadError::Io(error),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn items() -> Vec<FileItem> {
        let large = FileItem {
            key: "large".into(),
            value: vec![7; TARGET_BLOCK_BYTES].into(),
            ..FileItem::default()
        };
        let small = |n: u8| FileItem {
            expires_at_ms: None,
            key: vec![n, 0xff].into(),
            value: vec![n; usize::from(n)].into(),
            content: ContentKind::Json,
            ttl_ms: n.is_multiple_of(2).then_some(u64::from(n)),
            part: None,
        };
        (1..4).map(small).chain([large]).chain((4..6).map(small)).collect()
    }

    fn file() -> Vec<u8> {
        let mut writer = BlockWriter::after(0);
        let mut out = Vec::new();
        writer.begin(&mut out);
        items().iter().for_each(|item| writer.write(item, &mut out));
        writer.finish(&mut out);
        out
    }

    fn read(file: &[u8]) -> Result<Vec<FileItem>, String> {
        let mut reader = BlockReader::begin(file).map_err(|fault| fault.to_string())?;
        let next = std::iter::from_fn(move || reader.next_item().transpose());
        next.map(|found| found.map(|(_, item)| item).map_err(|fault| fault.to_string())).collect()
    }

    #[test]
    fn the_layout_is_stable() {
        let mut writer = BlockWriter::after(0);
        let mut out = Vec::new();
        writer.begin(&mut out);
        writer.write(
            &FileItem { key: "k".into(), value: "v".into(), ttl_ms: Some(5), ..FileItem::default() },
            &mut out,
        );
        writer.finish(&mut out);
        let (head, rest) = out.split_at(FILE_HEADER_BYTES);
        assert_eq!(head, b"TRILITH\n\0\0\0\x01");
        let (block, rest) = rest.split_at(CHECKSUMMED_HEADER_BYTES);
        assert_eq!(block, [1, 0, 0, 0, 19, 0, 0, 0, 0, 0, 0, 0, 0]);
        assert_eq!(rest[4..23], *b"\x04\0\0\0\x01\0\0\0\x01\0\0\0\0\0\0\0\x05kv");
        assert_eq!(rest[23..36], [2, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1]);
        assert_eq!(rest.len(), 40);
    }

    #[test]
    fn every_truncation_is_detected() {
        let file = file();
        assert_eq!(read(&file), Ok(items()));
        // All lengths near the boundaries of items and blocks, and some within the large value.
        for length in
            (0..400).chain((400..file.len() - 400).step_by(4099)).chain(file.len() - 400..file.len())
        {
            let error = read(&file[..length]).unwrap_err();
            assert!(error.contains("truncated"), "{length}: {error}");
        }
    }

    #[test]
    fn every_corrupt_byte_is_detected() {
        let file = file();
        for at in (0..400).chain((400..file.len() - 400).step_by(4099)).chain(file.len() - 400..file.len()) {
            for bits in [0x01, 0x80, 0xff] {
                let mut damaged = file.clone();
                damaged[at] ^= bits;
                assert!(read(&damaged).is_err(), "byte {at} with {bits:02x}");
            }
        }
    }

    #[test]
    fn missing_and_duplicate_blocks_are_detected() {
        let file = file();
        let first = FILE_HEADER_BYTES
            ..FILE_HEADER_BYTES
                + BLOCK_HEADER_BYTES
                + u32::from_be_bytes(file[13..17].try_into().unwrap()) as usize;
        let without = [&file[..first.start], &file[first.end..]].concat();
        assert!(read(&without).unwrap_err().contains("missing or duplicate"));
        let twice = [&file[..first.end], &file[first.start..]].concat();
        assert!(read(&twice).unwrap_err().contains("missing or duplicate"));
        assert!(read(&[&file[..], b"\0"].concat()).unwrap_err().contains("unexpected data"));
    }

    #[test]
    fn other_versions_and_formats_are_rejected() {
        let mut newer = file();
        newer[11] = 9;
        assert!(read(&newer).unwrap_err().contains("version 9: this program supports 1"));
        assert!(read(b"{\"key\":\"k\",\"value\":\"v\"}").unwrap_err().contains("not a binary file"));
    }

    #[test]
    fn the_item_after_a_collection_in_parts_begins_a_block() {
        let part = |number, has_more| FileItem {
            key: "k".into(),
            content: ContentKind::List,
            part: Some(Part { number, has_more, elements: Vec::new() }),
            ..FileItem::default()
        };
        let mut writer = BlockWriter::after(0);
        let mut out = Vec::new();
        writer.begin(&mut out);
        [part(0, true), part(1, false), part(0, false)].iter().for_each(|item| writer.write(item, &mut out));
        writer.finish(&mut out);
        let mut reader = BlockReader::begin(&out[..]).unwrap();
        let positions =
            std::iter::from_fn(|| reader.next_item().unwrap()).map(|(position, _)| position.number);
        assert_eq!(positions.collect::<Vec<_>>(), [0, 0, 1]);
    }

    #[test]
    fn reading_resumes_at_a_block() {
        let file = file();
        let mut reader = BlockReader::begin(io::Cursor::new(file.clone())).unwrap();
        while reader.next_item().unwrap().unwrap().1.key != "large" {}
        let position = reader.position();
        assert_eq!(position.number, 4);
        let mut again = BlockReader::begin(io::Cursor::new(file)).unwrap();
        again.seek_to(position).unwrap();
        let rest: Vec<_> = std::iter::from_fn(|| again.next_item().unwrap()).map(|(_, item)| item).collect();
        assert_eq!(rest, items()[4..]);
    }
}
