//! Files of items, written by `trilith export` and read by `trilith import`.
//!
//! ```text
//!   item ──▶ ItemWriter ──▶ bytes      in four formats: json_lines, csv, binary, rdb
//!   bytes ──▶ ItemReader ──▶ item and its position
//! ```
//!
//! A collection consists of one or more items: see `part`.
//!
//! This module does not access clusters. Start with `json_lines`, the shortest format.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Seek as _, SeekFrom};
use std::path::Path;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use clap::ValueEnum;
use serde::{Deserialize, Serialize};
use trilith_client::{Condition, ContentKind, Item, Operation, PutOptions};

use self::binary::{BlockReader, BlockWriter};
pub use self::csv::ChosenColumns;
use self::csv::{CsvReader, CsvWriter};
use self::json_lines::{JsonLineReader, JsonLineWriter};
pub use self::part::{COLLECTION_TYPES, Element, Part, PartBuilder, collection_type, redis_type};
pub use self::position::{Location, Omission, Position, ReadError, show_key};
pub use self::rdb::DumpReader;
use self::rdb::{RdbReader, RdbWriter};
use crate::json;

mod binary;
mod csv;
mod csv_record;
mod json_lines;
mod lines;
mod part;
mod position;
mod rdb;

/// The maximum size of key and value together: that of the largest request to a node.
pub const MAX_ITEM_BYTES: usize = 16 << 20;
/// The maximum size of an item as text. JSON escapes a control character with six bytes.
const MAX_TEXT_BYTES: usize = 6 * MAX_ITEM_BYTES + 4096;
/// The maximum TTL, 35,000 years. JSON has TTLs in seconds as floating-point numbers, which are
/// exact to the millisecond up to here.
const MAX_TTL_MS: u64 = 1 << 50;
/// The size of the read buffer.
const READ_BUFFER_BYTES: usize = 1 << 20;

/// The format of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum FileFormat {
    /// One JSON object per line.
    Jsonl,
    /// Comma-separated values with a header (RFC 4180).
    Csv,
    /// Blocks with checksums, the smallest and fastest format.
    Binary,
    /// The format of Redis and Valkey.
    Rdb,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FileItem {
    pub key: Bytes,
    /// Empty for a collection.
    pub value: Bytes,
    /// The content kind of the value, or the type of the collection.
    pub content: ContentKind,
    /// The TTL, counted from the time of the import. `None` means the default of the table.
    pub ttl_ms: Option<u64>,
    /// The deadline in milliseconds since 1970. Redis and its files have it in place of the TTL.
    pub expires_at_ms: Option<u64>,
    /// Present for a collection.
    pub part: Option<Part>,
}

/// What is read of a file.
#[derive(Debug, Default)]
pub struct Selection {
    /// Of a CSV file.
    pub columns: Option<ChosenColumns>,
    /// Of an RDB file.
    pub database: u64,
}

/// Reads the items of a file in order.
pub trait ItemReader: Send {
    /// Reads the next item and its position. Returns `None` at the end of the file. After
    /// [`ReadError::Item`] and [`ReadError::LeftOut`], the caller can continue with the next item.
    fn next_item(&mut self) -> Result<Option<(Position, FileItem)>, ReadError>;

    /// The position at which reading continues.
    fn position(&self) -> Position;

    /// Skips the items that begin before a line. Has no effect on a binary file, which has no
    /// lines.
    fn skip_to_line(&mut self, line: u64) -> Result<(), ReadError>;
}

/// Encodes items as the bytes of a file.
pub trait ItemWriter: Send {
    /// Writes the header of the file.
    fn begin(&mut self, out: &mut Vec<u8>);

    /// Adds an item. It may be buffered. It may be a part only if the format holds collections.
    fn write(&mut self, item: &FileItem, out: &mut Vec<u8>);

    /// Writes all buffered items, so that an export can be resumed from here.
    fn flush(&mut self, out: &mut Vec<u8>);

    /// Writes all buffered items and the end of the file.
    fn finish(&mut self, out: &mut Vec<u8>);

    /// Begins the items of a Redis database, in a format that has several.
    fn select(&mut self, _database: u64, _out: &mut Vec<u8>) {}

    /// Fails if an item so far could not be encoded.
    fn check(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl FileFormat {
    /// The format that follows from the extension of a file. Standard input and output are JSON
    /// lines.
    pub fn from_extension(file: &Path) -> Option<Self> {
        if file == Path::new("-") {
            return Some(Self::Jsonl);
        }
        match file.extension().and_then(OsStr::to_str)? {
            "jsonl" | "ndjson" => Some(Self::Jsonl),
            "csv" => Some(Self::Csv),
            "trilith" => Some(Self::Binary),
            "rdb" => Some(Self::Rdb),
            _ => None,
        }
    }

    /// Whether positions in the file are line numbers.
    pub fn has_lines(self) -> bool {
        matches!(self, Self::Jsonl | Self::Csv)
    }

    /// Whether the format can hold collections.
    pub fn holds_collections(self) -> bool {
        self != Self::Csv
    }

    /// Converts a position to the form shown to users.
    pub fn location(self, position: Position) -> Location {
        match self {
            Self::Jsonl | Self::Csv => Location::Line(position.number),
            Self::Binary => Location::Block(position.offset),
            Self::Rdb => Location::Byte(position.offset),
        }
    }

    /// Creates a writer that appends to a file with this many items.
    pub fn writer(self, items: u64) -> Box<dyn ItemWriter> {
        match self {
            Self::Jsonl => Box::new(JsonLineWriter),
            Self::Csv => Box::new(CsvWriter),
            Self::Binary => Box::new(BlockWriter::after(items)),
            Self::Rdb => Box::new(RdbWriter::default()),
        }
    }

    /// Creates a reader for a file, from its beginning or from a position.
    pub fn read_file(
        self,
        mut file: File,
        from: Option<Position>,
        selection: &Selection,
    ) -> Result<Box<dyn ItemReader>, ReadError> {
        file.seek(SeekFrom::Start(0))?;
        let mut input = BufReader::with_capacity(READ_BUFFER_BYTES, file);
        Ok(match (self, from) {
            (_, None) => return self.read_stream(input, selection),
            (Self::Jsonl, Some(from)) => {
                input.seek(SeekFrom::Start(from.offset))?;
                Box::new(JsonLineReader::at(input, from))
            }
            (Self::Csv, Some(from)) => {
                let mut reader = CsvReader::begin(input, selection.columns.as_ref())?;
                reader.seek_to(from)?;
                Box::new(reader)
            }
            (Self::Rdb, from) => {
                Box::new(RdbReader::begin(input, selection.database, from, SystemTime::now)?)
            }
            (Self::Binary, Some(from)) => {
                let mut reader = BlockReader::begin(input)?;
                reader.seek_to(from)?;
                Box::new(reader)
            }
        })
    }

    /// Creates a reader for a stream, such as a pipe.
    pub fn read_stream(
        self,
        input: impl BufRead + Send + 'static,
        selection: &Selection,
    ) -> Result<Box<dyn ItemReader>, ReadError> {
        Ok(match self {
            Self::Jsonl => Box::new(JsonLineReader::at(input, Position::FIRST)),
            Self::Csv => Box::new(CsvReader::begin(input, selection.columns.as_ref())?),
            Self::Binary => Box::new(BlockReader::begin(input)?),
            Self::Rdb => Box::new(RdbReader::begin(input, selection.database, None, SystemTime::now)?),
        })
    }

    /// Creates a reader for standard input.
    pub fn read_standard_input(self, selection: &Selection) -> Result<Box<dyn ItemReader>, ReadError> {
        self.read_stream(BufReader::with_capacity(READ_BUFFER_BYTES, io::stdin()), selection)
    }
}

/// The databases of an RDB file that have keys. It reads the whole file, and verifies the checksum.
pub fn databases_of_rdb(file: impl Read + Send) -> Result<Vec<u64>, ReadError> {
    RdbReader::begin(BufReader::with_capacity(READ_BUFFER_BYTES, file), 0, None, SystemTime::now)?.databases()
}

impl FileItem {
    /// Checks the hard limits of an item. Nodes can have lower limits.
    pub fn validated(self) -> Result<Self, String> {
        let bytes = self.size();
        if self.key.is_empty() {
            return Err("the key is empty".to_owned());
        }
        if bytes > MAX_ITEM_BYTES {
            return Err(format!("key and value have {bytes} bytes, but the maximum is {MAX_ITEM_BYTES}"));
        }
        Ok(Self { ttl_ms: self.ttl_ms.map(|ttl| ttl.min(MAX_TTL_MS)), ..self })
    }

    /// The size of the key, and of the value or the elements.
    pub fn size(&self) -> usize {
        self.key.len() + self.value.len() + self.part.as_ref().map_or(0, Part::size)
    }

    /// Whether another part of the same collection follows.
    pub fn has_more(&self) -> bool {
        self.part.as_ref().is_some_and(|part| part.has_more)
    }

    /// Converts the item to an operation that writes it.
    pub fn into_put(self, condition: Option<Condition>) -> Operation {
        // An item that expired while it was exported expires immediately.
        let ttl =
            self.ttl_ms.filter(|_| self.expires_at_ms.is_none()).map(|ttl| Duration::from_millis(ttl.max(1)));
        let expires_at = self.expires_at_ms.map(|time| SystemTime::UNIX_EPOCH + Duration::from_millis(time));
        // APPEND keeps the content kind of a value, even if the value no longer matches it.
        let content =
            if json::has_content(&self.value, self.content) { self.content } else { ContentKind::Bytes };
        Operation::put(self.key, self.value, PutOptions { ttl, expires_at, condition, content })
    }
}

impl From<Item> for FileItem {
    fn from(item: Item) -> Self {
        let content = item.content();
        Self {
            key: item.key,
            value: item.value,
            content,
            ttl_ms: item.ttl_ms,
            expires_at_ms: item.expires_at_ms,
            part: None,
        }
    }
}

#[cfg(test)]
mod tests;
