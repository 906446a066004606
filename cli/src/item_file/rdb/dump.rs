//! Reads a collection from the reply to DUMP while it arrives.
//!
//! ```text
//! dump   type u8 │ value, as in a file │ version u16 │ CRC-64
//! ```

use std::io::{self, BufRead};

use bytes::Bytes;

use super::collection::{CollectionReader, collection_encoding};
use super::input::{RdbInput, invalid};
use super::layout::{Part, value_layout};
use crate::item_file::{FileItem, ReadError};

/// The length of the version and the checksum.
const TRAILER_BYTES: u64 = 10;
/// The only type that Valkey has and Redis has not. A dump does not name its server.
const VALKEY_TYPE: u8 = 22;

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
        ttl_ms: Option<u64>,
    ) -> Result<Self, ReadError> {
        let mut input = RdbInput::new(input.take(length));
        let [code] = input.array()?;
        let Some(encoding) = collection_encoding(code, code == VALKEY_TYPE) else {
            input.skip(&[Part::Bytes(length - input.offset())])?;
            let why = match value_layout(code, code == VALKEY_TYPE) {
                Some((name, _)) => format!("of type {name}"),
                None => format!("with the unknown encoding {code}"),
            };
            return Err(ReadError::LeftOut { key, why });
        };
        let collection = CollectionReader::begin(&mut input, key, encoding, ttl_ms)?;
        Ok(Self { collection, remaining_bytes: length - input.offset() })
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
