//! Reads the keys of a running Redis.
//!
//! ```text
//!   SCAN ─▶ keys ─▶ TYPE, STRLEN ─┬─▶ strings ─▶ GET, PTTL ─▶ items
//!                                 └─▶ collections ─▶ MEMORY USAGE ─▶ PTTL, DUMP ─▶ parts
//! ```
//!
//! DUMP has a whole collection as it was at one moment, also the groups of a stream.

use std::collections::VecDeque;
use std::io;

use bytes::Bytes;

use self::connection::{RedisConnection, add_command};
use crate::item_file::{
    DumpReader, FileItem, ItemReader, Location, MAX_ITEM_BYTES, Position, ReadError, collection_type,
};

mod connection;

/// About how many keys a reply of SCAN has.
const SCAN_KEYS: &[u8] = b"1000";
/// Values are requested together until they exceed this size.
const VALUES_BYTES: usize = 4 << 20;

/// A reader of the keys in a database of a running Redis.
pub struct RedisReader {
    connection: RedisConnection,
    /// The cursor of the next SCAN; `None` after the last one.
    cursor: Option<Bytes>,
    /// The number of keys that SCAN has returned.
    scanned: u64,
    /// Strings whose values have not been requested yet, and their lengths.
    strings: VecDeque<(Bytes, usize)>,
    /// The same for collections, with their memory in the server.
    collections: VecDeque<(Bytes, usize)>,
    /// Collections whose replies have not been read yet.
    requested: VecDeque<Bytes>,
    /// The reply that is being read.
    dump: Option<DumpReader>,
    /// Items and errors that have not been returned yet.
    found: VecDeque<Result<FileItem, ReadError>>,
}

impl RedisReader {
    /// Connects to the URL of a Redis.
    pub fn connect(url: &str) -> anyhow::Result<Self> {
        Ok(Self {
            connection: RedisConnection::open(url)?,
            cursor: Some(Bytes::from_static(b"0")),
            scanned: 0,
            strings: VecDeque::new(),
            collections: VecDeque::new(),
            requested: VecDeque::new(),
            dump: None,
            found: VecDeque::new(),
        })
    }

    /// The name of the server for messages.
    pub fn name(&self) -> &str {
        self.connection.name()
    }

    /// The number of the database.
    pub fn database(&self) -> u64 {
        self.connection.database
    }

    /// The other databases with keys, and their numbers of keys.
    pub fn other_databases(&mut self) -> io::Result<Vec<(u64, u64)>> {
        let mut command = Vec::new();
        add_command(&mut command, &[b"INFO", b"keyspace"]);
        self.connection.send(&command)?;
        let info = self.connection.string()?;
        // A line is `db2:keys=7,expires=0,avg_ttl=0`.
        let parse = |line: &str| {
            let (database, counts) = line.strip_prefix("db")?.split_once(":keys=")?;
            Some((database.parse().ok()?, counts.split(',').next()?.parse().ok()?))
        };
        let is_other = |(database, _): &(u64, u64)| *database != self.database();
        Ok(String::from_utf8_lossy(&info).lines().filter_map(parse).filter(is_other).collect())
    }

    /// The number of keys in the database.
    pub fn key_count(&mut self) -> io::Result<u64> {
        let mut command = Vec::new();
        add_command(&mut command, &[b"DBSIZE"]);
        self.connection.send(&command)?;
        self.connection.integer().map(i64::unsigned_abs)
    }

    /// Requests the next keys and their types.
    fn scan(&mut self, cursor: &[u8]) -> io::Result<()> {
        let mut commands = Vec::new();
        add_command(&mut commands, &[b"SCAN", cursor, b"COUNT", SCAN_KEYS]);
        self.connection.send(&commands)?;
        self.connection.array()?;
        let next = self.connection.string()?;
        let count = self.connection.array()?;
        let keys = (0..count).map(|_| self.connection.string()).collect::<io::Result<Vec<_>>>()?;
        self.cursor = (next != "0").then_some(next);
        self.scanned += count;

        commands.clear();
        for key in &keys {
            add_command(&mut commands, &[b"TYPE", key]);
            add_command(&mut commands, &[b"STRLEN", key]);
        }
        self.connection.send(&commands)?;
        let mut collections = Vec::new();
        for key in keys {
            let name = self.connection.string()?;
            // This is an error for other types.
            let length = self.connection.integer();
            match &name[..] {
                // The key was deleted, or it has expired.
                b"none" => {}
                b"string" => self.strings.push_back((key, length?.unsigned_abs() as usize)),
                name if collection_type(name).is_some() => collections.push(key),
                name => {
                    let why = format!("of type {}", String::from_utf8_lossy(name));
                    self.found.push_back(Err(ReadError::LeftOut { key, why }));
                }
            }
        }

        commands.clear();
        for key in &collections {
            add_command(&mut commands, &[b"MEMORY", b"USAGE", key]);
        }
        self.connection.send(&commands)?;
        for key in collections {
            // Some hosted servers lack the command.
            let bytes = self.connection.optional_integer()?;
            self.collections
                .push_back((key, bytes.map_or(VALUES_BYTES, |bytes| bytes.unsigned_abs() as usize)));
        }
        Ok(())
    }

    /// Requests the next collections. The server holds their dumps in memory until they are read.
    fn request_dumps(&mut self) -> io::Result<()> {
        let (mut commands, mut bytes) = (Vec::new(), 0);
        while bytes < VALUES_BYTES
            && let Some((key, size)) = self.collections.pop_front()
        {
            add_command(&mut commands, &[b"PTTL", &key]);
            add_command(&mut commands, &[b"DUMP", &key]);
            self.requested.push_back(key);
            bytes += size;
        }
        self.connection.send(&commands)
    }

    /// Reads the TTL of a requested collection, and the beginning of its dump.
    fn begin_dump(&mut self, key: Bytes) -> Result<(), ReadError> {
        let ttl = self.connection.integer()?;
        let Some(length) = self.connection.string_length()? else { return Ok(()) };
        // The key was created between the two commands, so its TTL is unknown.
        if ttl < -1 {
            return Ok(self.connection.skip_string(length)?);
        }
        let begun = DumpReader::begin(self.connection.input(), length, key, u64::try_from(ttl).ok());
        if matches!(begun, Err(ReadError::LeftOut { .. })) {
            self.connection.skip_string(0)?;
        }
        self.dump = Some(begun?);
        Ok(())
    }

    fn read_part(&mut self, mut dump: DumpReader) -> io::Result<()> {
        let item = dump.next_part(self.connection.input())?;
        if item.has_more() {
            self.dump = Some(dump);
        } else {
            self.connection.skip_string(0)?;
        }
        let at = Location::ScannedKeys(self.scanned);
        self.found.push_back(item.validated().map_err(|why| ReadError::Item { at, why }));
        Ok(())
    }

    /// Requests the next values and their TTLs.
    fn read_values(&mut self) -> io::Result<()> {
        let at = Location::ScannedKeys(self.scanned);
        let (mut commands, mut keys, mut bytes) = (Vec::new(), Vec::new(), 0);
        while bytes < VALUES_BYTES
            && let Some((key, length)) = self.strings.pop_front()
        {
            if length > MAX_ITEM_BYTES {
                self.found.push_back(Err(ReadError::too_large(at, &key)));
                continue;
            }
            add_command(&mut commands, &[b"GET", &key]);
            add_command(&mut commands, &[b"PTTL", &key]);
            keys.push(key);
            bytes += length;
        }
        self.connection.send(&commands)?;
        for key in keys {
            let (value, ttl) = (self.connection.optional_string()?, self.connection.integer()?);
            // The TTL is -1 if the key has none, and -2 if the key no longer exists.
            if let Some(value) = value
                && ttl >= -1
            {
                let item = FileItem { key, value, ttl_ms: u64::try_from(ttl).ok(), ..FileItem::default() };
                self.found.push_back(item.validated().map_err(|why| ReadError::Item { at, why }));
            }
        }
        Ok(())
    }
}

impl ItemReader for RedisReader {
    fn next_item(&mut self) -> Result<Option<(Position, FileItem)>, ReadError> {
        loop {
            if let Some(found) = self.found.pop_front() {
                return found.map(|item| Some((self.position(), item)));
            }
            if let Some(dump) = self.dump.take() {
                self.read_part(dump)?;
            } else if let Some(key) = self.requested.pop_front() {
                self.begin_dump(key)?;
            } else if !self.strings.is_empty() {
                self.read_values()?;
            } else if !self.collections.is_empty() {
                self.request_dumps()?;
            } else if let Some(cursor) = self.cursor.take() {
                self.scan(&cursor)?;
            } else {
                return Ok(None);
            }
        }
    }

    fn position(&self) -> Position {
        Position { offset: self.scanned, number: self.scanned }
    }

    fn skip_to_line(&mut self, _line: u64) -> Result<(), ReadError> {
        Ok(())
    }
}
