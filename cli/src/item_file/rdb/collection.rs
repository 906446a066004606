//! Reads a collection part by part. Only one part is in memory.

use std::io::{self, BufRead};

use bytes::Bytes;
use redis_commands::Kind;
use redis_commands::rdb::{ElementReader, RdbInput};

use crate::item_file::{FileItem, PartBuilder, collection_type};

/// The state of the collection that is being read.
#[derive(Debug)]
pub struct CollectionReader {
    builder: PartBuilder,
    elements: ElementReader,
}

impl CollectionReader {
    pub fn new(key: Bytes, kind: Kind, expires_at_ms: Option<u64>, elements: ElementReader) -> Self {
        let content = collection_type(kind.name().as_bytes()).expect("a string has no elements");
        Self {
            builder: PartBuilder::new(FileItem { key, content, expires_at_ms, ..FileItem::default() }),
            elements,
        }
    }

    /// Reads the next part. It must not be called after the last one.
    pub fn next_part(&mut self, input: &mut RdbInput<impl BufRead>) -> io::Result<FileItem> {
        while let Some(element) = self.elements.next_element(input)? {
            if let Some(part) = self.builder.push(element) {
                return Ok(part);
            }
        }
        Ok(self.builder.finish())
    }
}
