//! The RDB format, in which Redis and Valkey save their keys.
//!
//! ```text
//! file    "REDIS" or "VALKEY" │ version in digits │ record … │ key … │ 255 │ CRC-64 of the file
//! key     record … (its expiry, the number of the database) │ type u8 │ key │ value
//! ```
//!
//! `redis_commands::rdb` has the values. `dump` reads a single one that a running server sends.

use std::io::{self, BufRead};
use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use placement::empty_key::stored_key;
use redis_commands::rdb::{
    ElementReader, Part, RdbInput, STRING, collection_encoding, invalid, record_layout, value_layout,
};

use self::collection::CollectionReader;
pub use self::dump::DumpReader;
pub use self::writer::RdbWriter;
use super::position::{Location, Omission, Position, ReadError};
use super::{FileItem, ItemReader};

mod collection;
mod dump;
mod writer;

/// The first version with a checksum.
const CHECKSUM_VERSION: u32 = 5;
const FUNCTIONS: u8 = 245;
const MODULE_DATA: u8 = 247;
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

enum Record {
    Key(Entry),
    /// The description of something else that is not imported.
    Other(Bytes),
}

/// What has become of a key.
enum Outcome {
    Item(FileItem),
    /// A string that is larger than the largest item.
    TooLarge(Bytes),
    /// The key cannot be imported, for this reason.
    LeftOut(Bytes, Omission),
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

    /// The databases that have keys, in the order of the file.
    pub fn databases(mut self) -> Result<Vec<u64>, ReadError> {
        let mut databases = Vec::new();
        loop {
            let at = Location::Byte(self.input.offset());
            let Some(record) = self.read_record().map_err(|error| read_error(error, at))? else {
                return Ok(databases);
            };
            let Record::Key(entry) = record else { continue };
            self.input.skip(entry.layout).map_err(|error| read_error(error, at))?;
            if !databases.contains(&self.current_database) {
                databases.push(self.current_database);
            }
        }
    }

    /// Reads the next record, but not the value of a key. Returns `None` at the end of the file.
    fn read_record(&mut self) -> io::Result<Option<Record>> {
        let mut expiry = None;
        let code = loop {
            let [code] = self.input.array()?;
            match code {
                DATABASE => self.current_database = self.input.length()?,
                EXPIRY_SECONDS => expiry = Some(1_000 * u64::from(u32::from_le_bytes(self.input.array()?))),
                EXPIRY_MILLISECONDS => expiry = Some(u64::from_le_bytes(self.input.array()?)),
                FUNCTIONS => {
                    let source = self.input.text()?.unwrap_or_default();
                    let first_line = source.split(|byte| *byte == b'\n').next().unwrap_or_default();
                    return Ok(Some(Record::Other([b"the functions of ", first_line].concat().into())));
                }
                MODULE_DATA => {
                    self.input.skip(&[Part::Module])?;
                    return Ok(Some(Record::Other("the data of a module".into())));
                }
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
        let (name, layout) = value_layout(code, self.is_valkey).ok_or_else(|| {
            invalid(format!(
                "the record type {code} is not supported: import from the running server instead"
            ))
        })?;
        let key =
            self.input.text()?.ok_or_else(|| invalid("a key is larger than the largest item".to_owned()))?;
        Ok(Some(Record::Key(Entry { key: stored_key(key), expiry, code, name, layout })))
    }

    /// Reads or skips the value of the key at a position. Of a collection, it reads only the beginning.
    fn read_value(&mut self, entry: Entry, position: Position) -> io::Result<Outcome> {
        let Entry { key, expiry, code, name, layout } = entry;
        let now = (self.now)().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64;
        let skipped = match collection_encoding(code, self.is_valkey) {
            _ if self.current_database != self.database => {
                Outcome::LeftOut(key, Omission::OtherDatabase(self.current_database))
            }
            _ if expiry.is_some_and(|expiry| expiry <= now) => Outcome::LeftOut(key, Omission::Expired),
            None if code != STRING => Outcome::LeftOut(key, Omission::Type(name.to_owned())),
            _ if position.offset < self.from => Outcome::Nothing,
            None => {
                return Ok(match self.input.text()? {
                    Some(value) => {
                        Outcome::Item(FileItem { key, value, expires_at_ms: expiry, ..FileItem::default() })
                    }
                    None => Outcome::TooLarge(key),
                });
            }
            Some(encoding) => {
                let Some(elements) = ElementReader::begin(&mut self.input, encoding)? else {
                    return Ok(Outcome::LeftOut(key, Omission::Type(name.to_owned())));
                };
                let collection = CollectionReader::new(key, encoding.0, expiry, elements);
                self.collection = Some((position, collection));
                return Ok(Outcome::Nothing);
            }
        };
        self.input.skip(layout)?;
        Ok(skipped)
    }

    /// Reads the next part or key, which begins at this position. Returns `None` at the end of the file.
    fn read_next(&mut self, position: Position) -> io::Result<Option<Outcome>> {
        if let Some((_, collection)) = &mut self.collection {
            let item = collection.next_part(&mut self.input)?;
            if !item.has_more() {
                self.collection = None;
            }
            // Old versions of Redis could save an empty collection. New ones skip it when they load the file.
            let is_empty = item.part.as_ref().is_some_and(|part| part.elements.is_empty());
            return Ok(Some(match is_empty {
                true => Outcome::LeftOut(item.key, Omission::Empty),
                false => Outcome::Item(item),
            }));
        }
        let entry = match self.read_record()? {
            None => return Ok(None),
            Some(Record::Other(what)) => return Ok(Some(Outcome::LeftOut(what, Omission::NoKey))),
            Some(Record::Key(entry)) => entry,
        };
        self.keys += 1;
        self.read_value(entry, position).map(Some)
    }
}

impl<R: BufRead + Send> ItemReader for RdbReader<R> {
    fn next_item(&mut self) -> Result<Option<(Position, FileItem)>, ReadError> {
        loop {
            let position = self.position();
            let at = Location::Byte(position.offset);
            return match self.read_next(position).map_err(|error| read_error(error, at))? {
                None => Ok(None),
                Some(Outcome::Nothing) => continue,
                Some(Outcome::Item(item)) => item
                    .validated()
                    .map(|item| Some((position, item)))
                    .map_err(|why| ReadError::Item { at, why }),
                Some(Outcome::TooLarge(key)) => Err(ReadError::too_large(at, &key)),
                Some(Outcome::LeftOut(key, why)) => Err(ReadError::LeftOut { key, why }),
            };
        }
    }

    fn position(&self) -> Position {
        match &self.collection {
            Some((position, _)) => *position,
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
