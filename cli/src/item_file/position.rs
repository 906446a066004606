//! Positions in a file, and read errors.

use std::fmt;
use std::io;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::MAX_ITEM_BYTES;
use crate::escape::escape_field;

/// Messages truncate longer keys.
const MAX_SHOWN_KEY_BYTES: usize = 100;

/// The position of an item. In a binary file, it is the position of the item's block. In a Redis, it
/// is the number of keys that SCAN has returned.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Position {
    /// The offset in bytes.
    pub offset: u64,
    /// The line number, from 1. In a binary file, it is the number of items before the block.
    pub number: u64,
}

/// A position in the form shown to users.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Location {
    /// A line number, from 1.
    Line(u64),
    /// A block, by the offset of its first byte.
    Block(u64),
    /// An offset in bytes.
    Byte(u64),
    /// The number of keys that SCAN has returned.
    ScannedKeys(u64),
}

/// An error while reading the next item.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The item is invalid. The next item can be read.
    #[error("{at}: {why}")]
    Item {
        /// The location of the item.
        at: Location,
        why: String,
    },
    /// The rest of the file cannot be read.
    #[error("{at}: {why}")]
    File { at: Location, why: String },
    /// The key cannot be imported, and is reported at the end. The next item can be read.
    #[error("the key {}: {why}", show_key(.key))]
    LeftOut { key: Bytes, why: Omission },
    /// An I/O error.
    #[error("read error: {0}")]
    Io(#[from] io::Error),
}

/// Why something in a Redis is not imported. The text follows the word "keys".
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum Omission {
    #[error("in database {0}")]
    OtherDatabase(u64),
    #[error("of type {0}")]
    Type(String),
    #[error("with an expired TTL")]
    Expired,
    #[error("without elements")]
    Empty,
    /// The "key" describes a library of functions, or the data of a module.
    #[error("outside of the databases")]
    NoKey,
}

impl Position {
    /// The beginning of a file of lines.
    pub const FIRST: Self = Self { offset: 0, number: 1 };
}

impl ReadError {
    /// The error for a value that is too large to be read.
    pub fn too_large(at: Location, key: &[u8]) -> Self {
        let why = format!("the key {}: key and value have more than {MAX_ITEM_BYTES} bytes", show_key(key));
        Self::Item { at, why }
    }
}

/// Formats a key for messages.
pub fn show_key(key: &[u8]) -> String {
    escape_field(key, MAX_SHOWN_KEY_BYTES)
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Line(line) => write!(f, "line {line}"),
            Self::Block(offset) => write!(f, "the block at byte {offset}"),
            Self::Byte(offset) => write!(f, "byte {offset}"),
            Self::ScannedKeys(count) => write!(f, "after {count} keys"),
        }
    }
}
