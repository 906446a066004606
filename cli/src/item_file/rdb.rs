//! The RDB format, in which Redis and Valkey save their keys.
//!
//! ```text
//! file    "REDIS" or "VALKEY" │ version in digits │ record … │ key … │ 255 │ CRC-64 of the file
//! key     record … (its expiry, the number of the database) │ type u8 │ key │ value
//! ```
//!
//! `input` decodes numbers and strings, `collection` the other values, and `layout` describes what is skipped.
//! `dump` reads a single value that a running server sends.

use std::io::{self, BufRead};
use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;

use self::collection::{CollectionReader, collection_encoding};
pub use self::dump::DumpReader;
use self::input::{RdbInput, invalid};
use self::layout::{Part, record_layout, value_layout};
use super::position::{Location, Position, ReadError};
use super::{FileItem, ItemReader};

mod collection;
mod dump;
mod input;
mod layout;
mod packed;
mod stream;

/// The first version with a checksum.
const CHECKSUM_VERSION: u32 = 5;
const STRING: u8 = 0;
const STRING_LAYOUT: (&str, &[Part]) = ("string", &[Part::Text]);
const EXPIRY_MILLISECONDS: u8 = 252;
const EXPIRY_SECONDS: u8 = 253;
const DATABASE: u8 = 254;
const END: u8 = 255;

/// A reader of the keys in a database of an RDB file.
#[derive(Debug)]
pub struct RdbReader<R> {
    input: RdbInput<R>,
    has_checksum: bool,
    is_valkey: bool,
    /// The database to read.
    database: u64,
    /// The database of the next key.
    current_database: u64,
    /// The number of keys before the next one.
    keys: u64,
    /// Keys before this offset are skipped.
    from: u64,
    now: fn() -> SystemTime,
    /// The collection that has more parts, and its position.
    collection: Option<(Position, CollectionReader)>,
}

/// A key in the file.
#[derive(Debug)]
struct Entry {
    key: Bytes,
    /// In milliseconds since 1970.
    expiry: Option<u64>,
    /// The code of the value's type and encoding.
    code: u8,
    /// The name of the type.
    name: &'static str,
    layout: &'static [Part],
}

/// What has become of a key.
enum Outcome {
    Item(FileItem),
    /// A string that is larger than the largest item.
    TooLarge(Bytes),
    /// The key cannot be imported, for this reason.
    LeftOut(Bytes, String),
    /// The key was imported before, or its parts are read next.
    Nothing,
}

impl<R: BufRead> RdbReader<R> {
    /// Reads the header at the beginning of a file. An interrupted import continues at `from`. The
    /// part before is still read, because of the checksum and to report the keys that are left out.
    pub fn begin(
        input: R,
        database: u64,
        from: Option<Position>,
        now: fn() -> SystemTime,
    ) -> Result<Self, ReadError> {
        let mut input = RdbInput::new(input);
        let at = Location::Byte(0);
        let head: [u8; 9] = input.array().map_err(|error| read_error(error, at))?;
        let (is_valkey, version) = match (head.strip_prefix(b"REDIS"), head.strip_prefix(b"VALKEY")) {
            (Some(version), _) => (false, Some(version)),
            (_, version) => (true, version),
        };
        let version = version.and_then(|digits| std::str::from_utf8(digits).ok()?.parse::<u32>().ok());
        let version =
            version.ok_or_else(|| ReadError::File { at, why: "not an RDB file of Redis".to_owned() })?;
        Ok(Self {
            input,
            has_checksum: version >= CHECKSUM_VERSION,
            is_valkey,
            database,
            current_database: 0,
            keys: 0,
            from: from.map_or(0, |from| from.offset),
            now,
            collection: None,
        })
    }

    /// Reads the next key, up to its value. Returns `None` at the end of the file.
    fn read_entry(&mut self) -> io::Result<Option<Entry>> {
        let mut expiry = None;
        let code = loop {
            let [code] = self.input.array()?;
            match code {
                DATABASE => self.current_database = self.input.length()?,
                EXPIRY_SECONDS => expiry = Some(1_000 * u64::from(u32::from_le_bytes(self.input.array()?))),
                EXPIRY_MILLISECONDS => expiry = Some(u64::from_le_bytes(self.input.array()?)),
                END => {
                    if self.has_checksum {
                        self.input.verify_checksum()?;
                    }
                    return Ok(None);
                }
                code => match record_layout(code) {
                    Some(parts) => self.input.skip(parts)?,
                    None => break code,
                },
            }
        };
        let layout = if code == STRING { Some(STRING_LAYOUT) } else { value_layout(code, self.is_valkey) };
        let (name, layout) = layout.ok_or_else(|| {
            invalid(format!(
                "the record type {code} is not supported: import from the running server instead"
            ))
        })?;
        let key =
            self.input.text()?.ok_or_else(|| invalid("a key is larger than the largest item".to_owned()))?;
        Ok(Some(Entry { key, expiry, code, name, layout }))
    }

    /// Reads or skips the value of the key at a position. Of a collection, it reads only the beginning.
    fn read_value(&mut self, entry: Entry, place: Position) -> io::Result<Outcome> {
        let Entry { key, expiry, code, name, layout } = entry;
        let now = (self.now)().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64;
        let ttl_ms = expiry.map(|expiry| expiry.saturating_sub(now));
        let skipped = match collection_encoding(code, self.is_valkey) {
            _ if self.current_database != self.database => {
                Outcome::LeftOut(key, format!("in database {}", self.current_database))
            }
            _ if ttl_ms == Some(0) => Outcome::LeftOut(key, "with an expired TTL".to_owned()),
            None if code != STRING => Outcome::LeftOut(key, format!("of type {name}")),
            _ if place.offset < self.from => Outcome::Nothing,
            None => {
                return Ok(match self.input.text()? {
                    Some(value) => Outcome::Item(FileItem { key, value, ttl_ms, ..FileItem::default() }),
                    None => Outcome::TooLarge(key),
                });
            }
            Some(encoding) => {
                let collection = CollectionReader::begin(&mut self.input, key, encoding, ttl_ms)?;
                self.collection = Some((place, collection));
                return Ok(Outcome::Nothing);
            }
        };
        self.input.skip(layout)?;
        Ok(skipped)
    }

    /// Reads the next part or key, which begins at this position. Returns `None` at the end of the file.
    fn read_next(&mut self, place: Position) -> io::Result<Option<Outcome>> {
        if let Some((_, collection)) = &mut self.collection {
            let item = collection.next_part(&mut self.input)?;
            if !item.has_more() {
                self.collection = None;
            }
            // Old versions of Redis could save an empty collection. New ones skip it when they load the file.
            let is_empty = item.part.as_ref().is_some_and(|part| part.elements.is_empty());
            return Ok(Some(match is_empty {
                true => Outcome::LeftOut(item.key, "without elements".to_owned()),
                false => Outcome::Item(item),
            }));
        }
        let Some(entry) = self.read_entry()? else { return Ok(None) };
        self.keys += 1;
        self.read_value(entry, place).map(Some)
    }
}

impl<R: BufRead + Send> ItemReader for RdbReader<R> {
    fn next_item(&mut self) -> Result<Option<(Position, FileItem)>, ReadError> {
        loop {
            let place = self.position();
            let at = Location::Byte(place.offset);
            return match self.read_next(place).map_err(|error| read_error(error, at))? {
                None => Ok(None),
                Some(Outcome::Nothing) => continue,
                Some(Outcome::Item(item)) => item
                    .validated()
                    .map(|item| Some((place, item)))
                    .map_err(|why| ReadError::Item { at, why }),
                Some(Outcome::TooLarge(key)) => Err(ReadError::too_large(at, &key)),
                Some(Outcome::LeftOut(key, why)) => Err(ReadError::LeftOut { key, why }),
            };
        }
    }

    fn position(&self) -> Position {
        match &self.collection {
            Some((place, _)) => *place,
            None => Position { offset: self.input.offset(), number: self.keys },
        }
    }

    fn skip_to_line(&mut self, _line: u64) -> Result<(), ReadError> {
        Ok(())
    }
}

fn read_error(error: io::Error, at: Location) -> ReadError {
    match error.kind() {
        io::ErrorKind::UnexpectedEof => ReadError::File { at, why: "the file is truncated".to_owned() },
        io::ErrorKind::InvalidData => ReadError::File { at, why: error.to_string() },
        _ => ReadError::Io(error),
    }
}

#[cfg(test)]
mod tests;
