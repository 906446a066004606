//! Reads a collection from the reply to DUMP while it arrives.
//!
//! ```text
//! dump   type u8 │ value, as in a file │ version u16 │ CRC-64
//! ```

use std::io::{self, BufRead};

use bytes::Bytes;
use redis_commands::rdb::{
    ElementReader, Part, RdbInput, VALKEY_TYPE, collection_encoding, invalid, value_layout,
};

use super::collection::CollectionReader;
use crate::item_file::{FileItem, Omission, ReadError};

/// The length of the version and the checksum.
const TRAILER_BYTES: u64 = 10;

/// The state of the dump that is being read.
#[derive(Debug)]
pub struct DumpReader {
    collection: CollectionReader,
    remaining_bytes: u64,
}

impl DumpReader {
    /// Begins to read a dump with this length. One that cannot be imported is skipped.
    pub fn begin(
        input: impl BufRead,
        length: u64,
        key: Bytes,
        expires_at_ms: Option<u64>,
    ) -> Result<Self, ReadError> {
        let mut input = RdbInput::new(input.take(length));
        let [code] = input.array()?;
        if let Some(encoding) = collection_encoding(code, code == VALKEY_TYPE)
            && let Some(elements) = ElementReader::begin(&mut input, encoding)?
        {
            let collection = CollectionReader::new(key, encoding.0, expires_at_ms, elements);
            return Ok(Self { collection, remaining_bytes: length - input.offset() });
        }
        input.skip(&[Part::Bytes(length - input.offset())])?;
        let name = value_layout(code, code == VALKEY_TYPE)
            .map_or_else(|| format!("number {code}"), |(name, _)| name.to_owned());
        Err(ReadError::LeftOut { key, why: Omission::Type(name) })
    }

    /// Reads the next part. After the last one, the input is at the end of the dump.
    pub fn next_part(&mut self, input: impl BufRead) -> io::Result<FileItem> {
        let mut input = RdbInput::new(input.take(self.remaining_bytes));
        let item = self.collection.next_part(&mut input)?;
        self.remaining_bytes -= input.offset();
        if !item.has_more() {
            if self.remaining_bytes != TRAILER_BYTES {
                return Err(invalid("the reply to DUMP has an unknown format".to_owned()));
            }
            input.skip(&[Part::Bytes(TRAILER_BYTES)])?;
        }
        Ok(item)
    }
}
