//! Reads the keys of a running Redis.
//!
//! ```text
//!   SCAN ─▶ keys ─▶ TYPE, STRLEN ─┬─▶ strings ─▶ GET, deadline ─▶ items
//!                                 └─▶ collections ─▶ MEMORY USAGE ─▶ deadline, DUMP ─▶ parts
//! ```
//!
//! DUMP has a whole collection as it was at one moment, also the groups of a stream.

use std::collections::VecDeque;
use std::io;
use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use placement::empty_key::stored_key;

use self::connection::{RedisConnection, add_command};
use crate::item_file::{
    DumpReader, FileItem, ItemReader, Location, MAX_ITEM_BYTES, Omission, Position, ReadError,
    collection_type,
};

mod connection;

/// About how many keys a reply of SCAN has.
const SCAN_KEYS: &[u8] = b"1000";
/// Values are requested together until they exceed this size.
const VALUES_BYTES: usize = 4 << 20;

/// A reader of the keys in a database of a running Redis.
pub struct RedisReader {
    connection: RedisConnection,
    /// Redis 6 has no PEXPIRETIME. Its TTLs count from the time of the request.
    has_deadlines: bool,
    requested_at: SystemTime,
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
            has_deadlines: false,
            requested_at: SystemTime::now(),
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

    /// The database in the URL.
    pub fn named_database(&self) -> Option<u64> {
        self.connection.database
    }

    /// The databases with keys, and their numbers of keys.
    pub fn databases(&mut self) -> io::Result<Vec<(u64, u64)>> {
        // A line is `db2:keys=7,expires=0,avg_ttl=0`.
        let parse = |line: &str| {
            let (database, counts) = line.strip_prefix("db")?.split_once(":keys=")?;
            Some((database.parse().ok()?, counts.split(',').next()?.parse().ok()?))
        };
        Ok(self.info("keyspace")?.lines().filter_map(parse).collect())
    }

    /// The number of the libraries of functions.
    pub fn libraries(&mut self) -> io::Result<u64> {
        let parse = |line: &str| line.strip_prefix("number_of_libraries:")?.parse().ok();
        Ok(self.info("memory")?.lines().find_map(parse).unwrap_or(0))
    }

    /// Chooses the database to read. Returns the number of its keys.
    pub fn select(&mut self, database: u64) -> io::Result<u64> {
        self.connection.select(database)?;
        let mut commands = Vec::new();
        add_command(&mut commands, &[b"PEXPIRETIME", b"trilith"]);
        add_command(&mut commands, &[b"DBSIZE"]);
        self.connection.send(&commands)?;
        self.has_deadlines = self.connection.optional_integer()?.is_some();
        self.connection.integer().map(i64::unsigned_abs)
    }

    fn info(&mut self, section: &str) -> io::Result<String> {
        let mut command = Vec::new();
        add_command(&mut command, &[b"INFO", section.as_bytes()]);
        self.connection.send(&command)?;
        Ok(String::from_utf8_lossy(&self.connection.string()?).into_owned())
    }

    fn request_deadline(&mut self, commands: &mut Vec<u8>, key: &[u8]) {
        self.requested_at = SystemTime::now();
        add_command(commands, &[if self.has_deadlines { b"PEXPIRETIME" } else { b"PTTL" }, key]);
    }

    /// The deadline for the reply to [`Self::request_deadline`].
    fn deadline_of(&self, reply: i64) -> Option<u64> {
        let requested_at_ms =
            self.requested_at.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64;
        Some(u64::try_from(reply).ok()? + if self.has_deadlines { 0 } else { requested_at_ms })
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
                    let why = Omission::Type(String::from_utf8_lossy(name).into_owned());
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
        let mut commands = Vec::new();
        let mut bytes = 0;
        while bytes < VALUES_BYTES
            && let Some((key, size)) = self.collections.pop_front()
        {
            self.request_deadline(&mut commands, &key);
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
        let deadline = self.deadline_of(ttl);
        let begun = DumpReader::begin(self.connection.input(), length, stored_key(key), deadline);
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
        let mut commands = Vec::new();
        let mut keys = Vec::new();
        let mut bytes = 0;
        while bytes < VALUES_BYTES
            && let Some((key, length)) = self.strings.pop_front()
        {
            if length > MAX_ITEM_BYTES {
                self.found.push_back(Err(ReadError::too_large(at, &key)));
                continue;
            }
            add_command(&mut commands, &[b"GET", &key]);
            self.request_deadline(&mut commands, &key);
            keys.push(key);
            bytes += length;
        }
        self.connection.send(&commands)?;
        for key in keys {
            let value = self.connection.optional_string()?;
            let ttl = self.connection.integer()?;
            // The TTL is -1 if the key has none, and -2 if the key no longer exists.
            if let Some(value) = value
                && ttl >= -1
            {
                let item = FileItem {
                    key: stored_key(key),
                    value,
                    expires_at_ms: self.deadline_of(ttl),
                    ..FileItem::default()
                };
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
