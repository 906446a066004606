//! The part of the log that is no longer in segments, in its own RocksDB.

mod chunks;

use std::fs::{self, File, OpenOptions, TryLockError};
use std::ops::Range;
use std::path::Path;

use bytes::Bytes;
use encryption::Cipher;
use parking_lot::Mutex;
use placement::ReplicaId;
use rocksdb::{
    BlockBasedOptions, Cache, DB, DBCompressionType, DBRecoveryMode, Direction, Env, IteratorMode, LogLevel,
    Options, ReadOptions, WriteBatch, WriteOptions,
};
use runtime::seams::random;

use self::chunks::Head;
use super::engine::{LogEngine, Positions, Record, ReplicaRecord};
use super::error::LogError;
use super::keys::{self, CHECKPOINT_KEY, FORMAT, FORMAT_KEY, KeySink, Kind, NEWEST_SEGMENT_KEY};
use super::wal;
use crate::type_config::{Entry, LogId};

/// The lock on this file marks the folder as in use. RocksDB has its own lock, but takes it too
/// late: the write-ahead files are checked before it is opened.
const OWNER_FILE: &str = "OWNER";
/// Recent entries come from the Raft entry cache. This cache is for followers that lag behind.
const BLOCK_CACHE_BYTES: usize = 4 << 20;
/// Small, because a file is deleted only if all of its entries are purged.
const FILE_BYTES: u64 = 8 << 20;
/// A checkpoint writes entries in batches of about this size, because a memtable takes a whole batch.
const BATCH_BYTES: usize = 2 << 20;
/// The threads for flushes, and those for compactions. All databases of a process share them, and the log must not
/// wait for the state.
const BACKGROUND_THREADS: i32 = 2;

/// How many of the segments are checkpointed into the database, see `segments`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Checkpoint {
    /// The seed of the checksums of batches.
    pub secret: u64,
    /// The last segment that is no longer needed.
    pub segment: u64,
    /// The last batch of that segment.
    pub batch: u64,
}

/// The segment that was created last. Nothing else would show that it is missing or truncated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct NewestSegment {
    pub number: u64,
    /// Its length before the first write.
    pub length: u64,
}

/// Stores the logs of all replicas in RocksDB.
pub struct RocksEngine {
    db: DB,
    synced: WriteOptions,
    /// One read of entries runs at a time. It holds a block of each file, and a whole entry.
    reading: Mutex<()>,
    /// Locked until the database is closed, so this field comes after it.
    _owner: File,
}

impl RocksEngine {
    /// Opens the log in a folder, or creates it. `memtable_bytes` is the size of one of four write
    /// buffers. Entries that are purged before two buffers are full never reach an SST file. The
    /// size also limits the write-ahead files, to about four times as much.
    pub fn open(path: &Path, memtable_bytes: usize, cipher: Option<&Cipher>) -> Result<Self, LogError> {
        let owner = own(path)?;
        wal::check_and_cut(path, cipher)?;
        let failed = |source| LogError::Open { path: path.to_owned(), source };
        let mut threads = Env::new().map_err(failed)?;
        threads.set_high_priority_background_threads(BACKGROUND_THREADS);
        threads.set_low_priority_background_threads(BACKGROUND_THREADS);
        let mut options = options(memtable_bytes);
        if let Some(cipher) = cipher {
            options.set_env(&cipher.env());
        }
        let db = DB::open(&options, path).map_err(failed)?;
        let mut synced = WriteOptions::default();
        synced.set_sync(true);
        check_format(&db, path, &synced)?;
        Ok(Self { db, synced, reading: Mutex::new(()), _owner: owner })
    }

    /// The last checkpoint; `None` if there were no segments yet.
    pub(crate) fn checkpoint(&self) -> Result<Option<Checkpoint>, LogError> {
        let Some(stored) = self.db.get(CHECKPOINT_KEY).map_err(LogError::Read)? else { return Ok(None) };
        let [secret, segment, batch] = decode_numbers(&stored)?;
        Ok(Some(Checkpoint { secret, segment, batch }))
    }

    pub(crate) fn newest_segment(&self) -> Result<Option<NewestSegment>, LogError> {
        let Some(stored) = self.db.get(NEWEST_SEGMENT_KEY).map_err(LogError::Read)? else { return Ok(None) };
        let [number, length] = decode_numbers(&stored)?;
        Ok(Some(NewestSegment { number, length }))
    }

    pub(crate) fn store_newest_segment(&self, newest: NewestSegment) -> Result<(), LogError> {
        let value = encode_numbers(&[newest.number, newest.length]);
        self.db.put_opt(NEWEST_SEGMENT_KEY, value, &self.synced).map_err(LogError::Write)
    }

    /// Moves all records out of the write-ahead files, whose last record is dropped if it is damaged.
    pub(crate) fn flush(&self) -> Result<(), LogError> {
        self.db.flush().map_err(LogError::Write)
    }

    /// Writes records of a segment. With a checkpoint, the segment is no longer needed.
    ///
    /// A crash may leave the records only up to any entry. The segment still has all of them.
    pub(crate) fn store_checkpoint(
        &self,
        records: &[Record],
        settled: Option<Checkpoint>,
    ) -> Result<(), LogError> {
        let mut batch = WriteBatch::default();
        for record in records {
            let Record::Append { replica, entries } = record else {
                keys::lower(record, &mut batch);
                continue;
            };
            for entry in entries {
                chunks::write(*replica, entry, |key, value| self.put(&mut batch, key, value))?;
            }
        }
        if let Some(Checkpoint { secret, segment, batch: number }) = settled {
            batch.put(CHECKPOINT_KEY, encode_numbers(&[secret, segment, number]));
        }
        self.db.write_opt(batch, &self.synced).map_err(LogError::Write)
    }

    /// The size of the live SST files.
    pub(crate) fn file_bytes(&self) -> u64 {
        self.db.property_int_value("rocksdb.live-sst-files-size").ok().flatten().unwrap_or(0)
    }

    /// Deletes the files that have only purged entries of a replica, up to `last`. Purged entries
    /// in other files are deleted by compaction.
    pub(crate) fn drop_files(&self, replica: ReplicaId, last: LogId) -> Result<(), LogError> {
        let from = keys::entry_key(replica, 0);
        let to = keys::entry_end(replica, last.index());
        self.db.delete_file_in_range(&from[..], &to[..]).map_err(LogError::Write)
    }

    /// Adds a value to a batch. A full batch is written first.
    fn put(&self, batch: &mut WriteBatch, key: &[u8], value: &[u8]) -> Result<(), LogError> {
        if batch.size_in_bytes() >= BATCH_BYTES {
            self.db.write_opt(std::mem::take(batch), &self.synced).map_err(LogError::Write)?;
        }
        batch.put(key, value);
        Ok(())
    }

    fn value<T>(
        &self,
        kind: Kind,
        replica: ReplicaId,
        what: &'static str,
        decode: impl Fn(&[u8]) -> Option<T>,
    ) -> Result<Option<T>, LogError> {
        let value = self.db.get_pinned(keys::replica_key(kind, replica)).map_err(LogError::Read)?;
        value.map(|value| decode(&value).ok_or(LogError::Record { replica, what })).transpose()
    }

    fn last_entry(&self, replica: ReplicaId) -> Result<Option<LogId>, LogError> {
        let mut within = ReadOptions::default();
        within.set_iterate_lower_bound(keys::entry_key(replica, 0));
        let end = keys::entries_end(replica);
        for item in self.db.iterator_opt(IteratorMode::From(&end, Direction::Reverse), within) {
            let (key, value) = item.map_err(LogError::Read)?;
            if let Some(index) = keys::index_of(replica, &key) {
                return Ok(Some(Head::decode(replica, index, &value)?.log_id()));
            }
        }
        Ok(None)
    }
}

impl Checkpoint {
    /// The checkpoint of a log without segments.
    pub(crate) fn begin() -> Self {
        Self { secret: random::next_u64(), segment: 0, batch: 0 }
    }
}

fn encode_numbers(numbers: &[u64]) -> Vec<u8> {
    numbers.iter().flat_map(|number| number.to_be_bytes()).collect()
}

fn decode_numbers<const COUNT: usize>(bytes: &[u8]) -> Result<[u64; COUNT], LogError> {
    let (numbers, []) = bytes.as_chunks() else { return Err(LogError::Checkpoint) };
    let numbers: [_; COUNT] = numbers.try_into().map_err(|_| LogError::Checkpoint)?;
    Ok(numbers.map(u64::from_be_bytes))
}

impl LogEngine for RocksEngine {
    fn write(&self, records: &[Record]) -> Result<(), LogError> {
        let size = records.iter().map(Record::size).sum();
        let mut batch = WriteBatch::with_capacity_bytes(size);
        for record in records {
            keys::lower(record, &mut batch);
        }
        self.db.write_opt(batch, &self.synced).map_err(LogError::Write)
    }

    fn read_entries(
        &self,
        replica: ReplicaId,
        range: Range<u64>,
        max_bytes: usize,
    ) -> Result<Vec<Entry>, LogError> {
        let mut within = ReadOptions::default();
        within.set_iterate_upper_bound(keys::entry_key(replica, range.end));
        let from = keys::entry_key(replica, range.start);
        let mut entries = Vec::new();
        let mut bytes = 0;
        let _turn = self.reading.lock();
        let mut iterator = self.db.raw_iterator_opt(within);
        iterator.seek(from);
        while let Some((key, value)) = iterator.item() {
            if let Some(index) = keys::index_of(replica, key) {
                let head = Head::decode(replica, index, value)?;
                if !entries.is_empty() {
                    bytes += value.len() + head.chunk_bytes;
                    if bytes > max_bytes {
                        break;
                    }
                }
                entries.push(head.read_chunks(replica, &mut iterator)?);
            }
            iterator.next();
        }
        iterator.status().map_err(LogError::Read)?;
        Ok(entries)
    }

    fn positions(&self, replica: ReplicaId) -> Result<Positions, LogError> {
        let purged = self.value(Kind::Purged, replica, "the purged position", keys::decode_log_id)?;
        Ok(Positions {
            vote: self.value(Kind::Vote, replica, "the vote", keys::decode_vote)?,
            committed: self.value(Kind::Committed, replica, "the commit position", keys::decode_log_id)?,
            purged,
            last: self.last_entry(replica)?.max(purged),
        })
    }

    fn replica_records(&self) -> Result<Vec<ReplicaRecord>, LogError> {
        let from = keys::replica_key(Kind::Replica, ReplicaId(0));
        let mut records = Vec::new();
        for item in self.db.iterator(IteratorMode::From(&from, Direction::Forward)) {
            let (key, value) = item.map_err(LogError::Read)?;
            let Some(replica) = keys::replica_of(Kind::Replica, &key) else { break };
            let record = keys::decode_replica_record(replica, &value);
            records.push(record.ok_or(LogError::Record { replica, what: "the replica's own record" })?);
        }
        Ok(records)
    }

    fn replicas(&self) -> Result<Vec<ReplicaId>, LogError> {
        let mut replicas = Vec::new();
        let mut iterator = self.db.raw_iterator();
        for kind in Kind::ALL {
            iterator.seek(keys::replica_key(kind, ReplicaId(0)));
            // Seek from one replica to the next, past all of its entries.
            while let Some(replica) = iterator.key().and_then(|key| keys::replica_of(kind, key)) {
                replicas.push(replica);
                let Some(next) = replica.0.checked_add(1) else { break };
                iterator.seek(keys::replica_key(kind, ReplicaId(next)));
            }
            iterator.status().map_err(LogError::Read)?;
        }
        replicas.sort_unstable();
        replicas.dedup();
        Ok(replicas)
    }

    fn reads_block(&self) -> bool {
        true
    }
}

impl KeySink for WriteBatch {
    fn put(&mut self, key: &[u8], value: Bytes) {
        Self::put(self, key, value);
    }

    fn delete(&mut self, key: &[u8]) {
        Self::delete(self, key);
    }

    fn delete_range(&mut self, from: &[u8], to: &[u8]) {
        Self::delete_range(self, from, to);
    }
}

/// Creates the folder and takes its lock.
fn own(path: &Path) -> Result<File, LogError> {
    fs::create_dir_all(path).map_err(|source| LogError::File { path: path.to_owned(), source })?;
    let file = path.join(OWNER_FILE);
    let failed = |source| LogError::File { path: file.clone(), source };
    let owner = OpenOptions::new().create(true).truncate(false).write(true).open(&file).map_err(failed)?;
    match owner.try_lock() {
        Ok(()) => Ok(owner),
        Err(TryLockError::WouldBlock) => Err(LogError::InUse { path: path.to_owned() }),
        Err(TryLockError::Error(source)) => Err(failed(source)),
    }
}

fn options(memtable_bytes: usize) -> Options {
    let mut options = Options::default();
    options.create_if_missing(true);
    // Torn records are cut off before (see `wal`), so anything unusual is damage.
    options.set_wal_recovery_mode(DBRecoveryMode::AbsoluteConsistency);
    // Opening fails if a write-ahead file is missing, or is shorter than when it was closed.
    options.set_track_and_verify_wals_in_manifest(true);
    options.set_paranoid_checks(true);
    // Each write is synced on its own, with fdatasync.
    options.set_use_fsync(false);
    options.set_wal_bytes_per_sync(0);
    // Only one thread writes.
    options.set_allow_concurrent_memtable_write(false);
    // Two buffers are merged when they are flushed, which drops entries that one appends and the
    // other purges. There is only one column family, so write-ahead files live exactly as long as
    // the buffers, and the buffers limit their size.
    options.set_write_buffer_size(memtable_bytes);
    options.set_max_write_buffer_number(4);
    options.set_min_write_buffer_number_to_merge(2);
    options.set_compression_type(DBCompressionType::None);
    options.set_target_file_size_base(FILE_BYTES);
    // A compaction of level 0 rewrites most of the next level, and needs its space twice. Files move
    // from there to lower levels without a rewrite, because their keys do not overlap.
    options.set_max_bytes_for_level_base(4 * FILE_BYTES);
    let mut table = BlockBasedOptions::default();
    table.set_block_cache(&Cache::new_lru_cache(BLOCK_CACHE_BYTES));
    options.set_block_based_table_factory(&table);
    options.set_log_level(LogLevel::Warn);
    options.set_keep_log_file_num(4);
    options.set_max_log_file_size(1 << 20);
    options
}

/// Rejects a log of another format, and sets the format of a new one.
fn check_format(db: &DB, path: &Path, synced: &WriteOptions) -> Result<(), LogError> {
    let stored = db.get(FORMAT_KEY).map_err(LogError::Read)?;
    if let Some(stored) = stored {
        let not_a_log = || LogError::NotALog { path: path.to_owned() };
        let found = u32::from_be_bytes(stored.try_into().map_err(|_| not_a_log())?);
        return match found {
            FORMAT => Ok(()),
            found => Err(LogError::Format { path: path.to_owned(), found }),
        };
    }
    if let Some(any) = db.iterator(IteratorMode::Start).next() {
        any.map_err(LogError::Read)?;
        return Err(LogError::NotALog { path: path.to_owned() });
    }
    db.put_opt(FORMAT_KEY, FORMAT.to_be_bytes(), synced).map_err(LogError::Write)
}
