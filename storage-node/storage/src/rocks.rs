//! The state in RocksDB: one column family for all tables, no write-ahead log.

use std::borrow::Borrow;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::{fmt, fs};

use bytes::Bytes;
use encryption::Cipher;
use parking_lot::Mutex;
use rocksdb::properties::AGGREGATED_TABLE_PROPERTIES;
use rocksdb::{
    BottommostLevelCompaction, CompactOptions, DB, ErrorKind, IngestExternalFileOptions, LiveFile, Options,
    ReadOptions, SstFileWriter, WriteBatch, WriteOptions,
};
use runtime::seams::threads;
use state_machine::engine::{
    Change, Changes, PinnedState, StateEngine, StateError, StateIterator, StateResult, StateView,
};
use state_machine::keys::{self, KeyRange};

use self::blobs::BlobSizes;
use self::flushes::FlushQueue;
use self::iterator::{ReadBudget, RocksIterator};
use self::pinned::{RocksPinned, bounded};
use self::shared::{Shared, cached, copy};
use super::errors::Errors;
use super::level0::{Level0, StallLimits};
use super::options::{DELETION_LIMITS, RocksStateOptions, file_bytes};

mod blobs;
mod files;
mod flushes;
mod iterator;
mod pinned;
mod read_latency;
mod shared;
mod tuning;

const FORMAT: u8 = 1;
/// A larger write leaves its worker thread. So do the writes that would wait for it.
const MAX_INLINE_WRITE_BYTES: usize = 2 << 20;
/// Limit on the files of the last level that one compaction of deleted keys takes. A node that
/// stops waits for that compaction.
const MAX_COMPACTED_FILES: usize = 4;
/// The folder of the temporary database that reads the key ranges of a snapshot's files. It is
/// beside these files, whose names never begin with a dot.
const RANGES_FOLDER: &str = ".ranges";
/// The property with the number of failed flushes and compactions.
const BACKGROUND_ERRORS: &str = "rocksdb.background-errors";

/// The rates of large writes when one more file in level 0, two more, or three more would slow down all writes.
const PACED_BYTES_PER_SECOND: [u64; 3] = [2 << 20, 8 << 20, 32 << 20];

/// The state database of a node.
pub struct RocksState {
    db: Arc<DB>,
    errors: Arc<Errors>,
    cipher: Option<Cipher>,
    /// False while a file is damaged.
    compactions: AtomicBool,
    no_wal: WriteOptions,
    /// The same, but these writes fail instead of waiting.
    no_wait: WriteOptions,
    /// Whether the last write would have had to wait.
    stalled: AtomicBool,
    delayed_writes: AtomicU64,
    /// The number of running writes that may wait.
    blocking_writes: AtomicU64,
    shared: Arc<Shared>,
    /// The bytes of all writes and imports.
    written_bytes: AtomicU64,
    level0: Mutex<Level0>,
    flushes: FlushQueue,
    urgent_flushes: FlushQueue,
    blob_collection: Mutex<blobs::GarbageCollection>,
}

impl RocksState {
    /// Opens the database, or creates it in an empty folder. RocksDB checks that every file exists
    /// and has its recorded size.
    pub fn open(path: &Path, chosen: RocksStateOptions) -> StateResult<Arc<Self>> {
        let options = chosen.database();
        Self::open_with(path, chosen, options)
    }

    fn open_with(path: &Path, chosen: RocksStateOptions, options: Options) -> StateResult<Arc<Self>> {
        let errors = Arc::new(Errors::new(path, Arc::clone(&chosen.damage)));
        let db = blob_files::open_with_compact_on_deletion(&options, path, DELETION_LIMITS);
        let db = Arc::new(db.map_err(|why| errors.of_open(why))?);
        let mut no_wal = WriteOptions::default();
        no_wal.disable_wal(true);
        let mut at_once = WriteOptions::default();
        at_once.disable_wal(true);
        at_once.set_no_slowdown(true);
        let slowed_down = AtomicBool::new(false);
        let export_file_bytes = chosen.export_file_bytes.min(chosen.disk_bytes.map_or(u64::MAX, file_bytes));
        let state = Self {
            db,
            cipher: chosen.cipher.clone(),
            compactions: AtomicBool::new(!chosen.damage.has_state_damage()),
            no_wal,
            no_wait: at_once,
            stalled: slowed_down,
            delayed_writes: AtomicU64::new(0),
            blocking_writes: AtomicU64::new(0),
            written_bytes: AtomicU64::new(0),
            level0: Mutex::new(Level0::new(chosen.level0_limits())),
            flushes: FlushQueue::default(),
            urgent_flushes: FlushQueue::default(),
            blob_collection: Mutex::default(),
            errors: Arc::clone(&errors),
            shared: Shared::new(errors, options, &chosen, export_file_bytes),
        };
        state.update_blob_sizes();
        state.check_format()?;
        state.tolerate_level0()?;
        Ok(Arc::new(state))
    }

    /// Opens a state that was set aside, without changing it. Reads of its damaged files fail.
    pub fn open_read_only(path: &Path, chosen: &RocksStateOptions) -> StateResult<Arc<dyn PinnedState>> {
        let mut options = chosen.database();
        options.set_paranoid_checks(false);
        let errors = Arc::new(Errors::new(path, Arc::default()));
        let db = DB::open_for_read_only(&options, path, false).map_err(|why| errors.of_open(why))?;
        let shared = Shared::new(errors, options, chosen, chosen.export_file_bytes);
        shared.blob_sizes.update(&db);
        Ok(RocksPinned::of(Arc::new(db), shared, None))
    }

    fn check_format(&self) -> StateResult<()> {
        match self.get(&keys::format())? {
            Some(found) if found[..] == [FORMAT] => Ok(()),
            Some(found) => Err(StateError::Format {
                path: self.errors.path.clone(),
                found: format!("{:?}", &found[..]),
                known: FORMAT,
            }),
            None => {
                let mut changes = Changes::default();
                changes.put(keys::format(), Bytes::from_static(&[FORMAT]));
                self.write(changes)?;
                self.flush()
            }
        }
    }

    /// The memory used by the block cache. It includes the memtables if they share its memory.
    pub fn block_cache_bytes(&self) -> u64 {
        self.property("rocksdb.block-cache-usage")
    }

    /// The memory used by memtables, including those that are being flushed.
    pub fn memtable_bytes(&self) -> u64 {
        self.property("rocksdb.cur-size-all-mem-tables")
    }

    /// The size of the live SST and blob files. Obsolete files are not counted.
    pub fn file_bytes(&self) -> u64 {
        self.property("rocksdb.live-sst-files-size") + self.property("rocksdb.live-blob-file-size")
    }

    /// The number of open snapshots. Each keeps the data that was deleted after it.
    pub fn snapshots(&self) -> u64 {
        self.property("rocksdb.num-snapshots")
    }

    /// Compacts all files.
    pub fn compact(&self) {
        let mut options = CompactOptions::default();
        options.set_bottommost_level_compaction(BottommostLevelCompaction::Force);
        self.db.compact_range_opt(None::<&[u8]>, None::<&[u8]>, &options);
    }

    /// The approximate number of bytes that compactions must still rewrite.
    pub fn pending_compaction_bytes(&self) -> u64 {
        self.property("rocksdb.estimate-pending-compaction-bytes")
    }

    /// The number of compactions that are running.
    pub fn running_compactions(&self) -> u64 {
        self.property("rocksdb.num-running-compactions")
    }

    /// The number of files in level 0. RocksDB slows writes down if there are too many.
    pub fn level0_files(&self) -> u64 {
        let files = self.db.property_value("rocksdb.num-files-at-level0").ok().flatten();
        files.and_then(|files| files.parse().ok()).unwrap_or(0)
    }

    /// The number of writes that had to wait because compactions were behind.
    pub fn delayed_writes(&self) -> u64 {
        self.delayed_writes.load(Ordering::Relaxed)
    }

    /// The files of the last level, and how many of them one compaction takes to rewrite not much more
    /// than `max_bytes`.
    fn last_level(&self, max_bytes: u64) -> StateResult<(Vec<LiveFile>, usize)> {
        let mut files = self.db.live_files().map_err(self.failed("does not return its files"))?;
        let last_level = files.iter().map(|file| file.level).max();
        files.retain(|file| Some(file.level) == last_level);
        let bytes: u64 = files.iter().map(|file| file.size as u64).sum();
        let bytes_of_each = (bytes / (files.len() as u64).max(1)).max(1);
        let together =
            usize::try_from(max_bytes / bytes_of_each).unwrap_or(usize::MAX).clamp(1, MAX_COMPACTED_FILES);
        Ok((files, together))
    }

    /// Whether writes are stalled. RocksDB counts each attempted write as one more to slow down, so
    /// this reads its properties instead.
    fn has_write_stall(&self) -> bool {
        if !self.stalled.load(Ordering::Relaxed) {
            return false;
        }
        let is = ["rocksdb.actual-delayed-write-rate", "rocksdb.is-write-stopped"];
        let is = is.into_iter().any(|name| self.property(name) > 0);
        self.stalled.store(is, Ordering::Relaxed);
        is
    }

    fn property(&self, name: &str) -> u64 {
        self.db.property_int_value(name).ok().flatten().unwrap_or(0)
    }

    fn failed(&self, what: &'static str) -> impl Fn(rocksdb::Error) -> StateError + '_ {
        move |why| self.errors.of(what, why)
    }

    fn write_failed(&self, what: &'static str) -> impl Fn(rocksdb::Error) -> StateError + '_ {
        move |why| self.errors.of_write(what, why)
    }
}

fn failed_at(path: &Path, what: &'static str, why: rocksdb::Error) -> StateError {
    StateError::Database { path: path.to_owned(), what, why: why.into_string() }
}

fn batch_of(changes: impl ExactSizeIterator<Item: Borrow<Change>>, bytes: usize) -> WriteBatch {
    let mut batch = WriteBatch::with_capacity_bytes(bytes + 16 * (changes.len() + 1));
    for change in changes {
        match change.borrow() {
            Change::Put(key, value) => batch.put(key, value),
            Change::Delta(key, delta) => batch.merge(key, delta),
            Change::Delete(key) => batch.delete(key),
            Change::DeleteRange(range) => batch.delete_range(&range.start, &range.end),
        }
    }
    batch
}

impl StateView for RocksState {
    fn get(&self, key: &[u8]) -> StateResult<Option<Bytes>> {
        self.shared.get(ReadOptions::default, |options| self.db.get_pinned_opt(key, &options).map(copy))
    }

    fn iterate<'a>(&'a self, range: &KeyRange, reverse: bool) -> StateResult<Box<dyn StateIterator + 'a>> {
        let inner = self.db.raw_iterator_opt(bounded(ReadOptions::default(), range));
        RocksIterator { db: &self.db, inner, reverse, shared: &self.shared, budget: None }.start()
    }
}

impl StateEngine for RocksState {
    fn write(&self, changes: Changes) -> StateResult<()> {
        let failed = self.write_failed("cannot be written");
        let bytes = changes.bytes();
        self.written_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        if bytes <= MAX_INLINE_WRITE_BYTES && !self.is_stalled() && !self.has_write_stall() {
            match self.db.write_opt(batch_of(changes.changes.iter(), bytes), &self.no_wait) {
                Err(why) if why.kind() == ErrorKind::Incomplete => {
                    self.stalled.store(true, Ordering::Relaxed);
                }
                written => return written.map_err(failed),
            }
        }
        // If compactions are behind, this write waits for them: for seconds, or minutes.
        self.delayed_writes.fetch_add(self.stalled.load(Ordering::Relaxed).into(), Ordering::Relaxed);
        self.blocking_writes.fetch_add(1, Ordering::Relaxed);
        let batch = || batch_of(changes.changes.into_iter(), bytes);
        let written = threads::block_in_place(|| self.db.write_opt(batch(), &self.no_wal));
        self.blocking_writes.fetch_sub(1, Ordering::Relaxed);
        written.map_err(failed)
    }

    fn is_stalled(&self) -> bool {
        self.blocking_writes.load(Ordering::Relaxed) > 0
    }

    fn has_slow_reads(&self) -> bool {
        self.shared.read_latency.is_high()
    }

    fn try_get(&self, key: &[u8]) -> StateResult<Option<Bytes>> {
        let options =
            if self.has_slow_reads() { cached(ReadOptions::default()) } else { ReadOptions::default() };
        self.shared.timed(|| self.db.get_pinned_opt(key, &options).map(copy))
    }

    fn get_flushed(&self, key: &[u8]) -> StateResult<Option<Bytes>> {
        let mut options = ReadOptions::default();
        options.set_read_tier(rocksdb::ReadTier::Persisted);
        self.db
            .get_opt(key, &options)
            .map(|found| found.map(Bytes::from))
            .map_err(self.failed("cannot be read"))
    }

    fn pin(&self) -> Arc<dyn PinnedState> {
        RocksPinned::of(Arc::clone(&self.db), Arc::clone(&self.shared), None)
    }

    fn pin_cached(&self) -> Arc<dyn PinnedState> {
        RocksPinned::of(Arc::clone(&self.db), Arc::clone(&self.shared), Some(ReadBudget::default()))
    }

    fn max_write_rate(&self) -> Option<u64> {
        let StallLimits { level0_files, pending_compaction_bytes, .. } = self.stall_limits();
        let compacts = self.compactions.load(Ordering::Relaxed);
        let level0 = level0_files.saturating_sub(self.level0_files() + 1) as usize;
        let steps_left = [
            // RocksDB slows down all writes with three.
            (self.property("rocksdb.num-immutable-mem-table") >= 2).then_some(1),
            compacts.then_some(level0),
            (compacts && self.pending_compaction_bytes() > pending_compaction_bytes / 4 * 3).then_some(1),
        ];
        PACED_BYTES_PER_SECOND.get(steps_left.into_iter().flatten().min()?).copied()
    }

    fn flush(&self) -> StateResult<()> {
        self.flushes.run(|| self.flush_memtables(false))
    }

    fn flush_urgently(&self) -> StateResult<()> {
        self.urgent_flushes.run(|| self.flush_memtables(!self.would_flush_stop_writes()))
    }

    /// The Rust bindings cannot read a single SST file. So a temporary database ingests hard links
    /// to the files and lists their key ranges. RocksDB reads the index and the first and last
    /// block of each file.
    fn key_ranges_of(&self, files: &[PathBuf]) -> StateResult<Vec<KeyRange>> {
        let Some(folder) = files.first().and_then(|file| file.parent()) else { return Ok(Vec::new()) };
        let folder = folder.join(RANGES_FOLDER);
        let failed = |why| failed_at(&folder, "cannot ingest a snapshot's files", why);
        let mut options = self.shared.file_options.clone();
        options.set_disable_auto_compactions(true);
        let db = DB::open(&options, &folder).map_err(failed)?;
        let mut links = Vec::with_capacity(files.len());
        for (number, file) in files.iter().enumerate() {
            let link = folder.join(format!("{number}.link"));
            fs::hard_link(file, &link).or_else(|_| fs::copy(file, &link).map(drop)).map_err(|why| {
                StateError::Database { path: file.clone(), what: "cannot be linked", why: why.to_string() }
            })?;
            links.push(link);
        }
        ingest(&db, links).map_err(failed)?;
        // The last key is exclusive if it ends a range deletion, and otherwise inclusive. Both are
        // correct here, because no record can have the key at which a group's range ends.
        let covered = db.live_files().map_err(failed)?.into_iter().map(|file| KeyRange {
            start: file.start_key.unwrap_or_default().into(),
            end: file.end_key.unwrap_or_default().into(),
        });
        Ok(covered.collect())
    }

    fn replace(&self, files: &[PathBuf]) -> StateResult<()> {
        self.flush()?;
        ingest(&self.db, files.to_vec()).map_err(self.failed("cannot ingest a snapshot's files"))
    }

    fn import(&self, sorted: &[(Bytes, Bytes)], folder: &Path) -> StateResult<()> {
        if sorted.is_empty() {
            return Ok(());
        }
        let failed = self.failed("cannot import keys");
        let file = folder.join("import.sst");
        let mut writer = SstFileWriter::create(&self.shared.file_options);
        writer.open(&file).map_err(&failed)?;
        for (key, value) in sorted {
            writer.put(key, value).map_err(&failed)?;
        }
        writer.finish().map_err(&failed)?;
        self.written_bytes.fetch_add(writer.file_size(), Ordering::Relaxed);
        ingest(&self.db, vec![file]).map_err(&failed)
    }

    fn approximate_bytes(&self, ranges: &[KeyRange]) -> u64 {
        size_of(&self.db, &self.shared.blob_sizes, ranges)
    }

    /// A delete is a record, until it is compacted with the record that it deletes. RocksDB starts
    /// such compactions by the fraction of deletes among all records. In a watched table, each delete
    /// also writes a change record, so RocksDB never starts one.
    fn ranges_to_compact(&self, min_bytes: u64, max_range_bytes: u64) -> StateResult<Vec<KeyRange>> {
        let known = self.db.property_value(AGGREGATED_TABLE_PROPERTIES);
        let known = known.map_err(self.failed("does not return its properties"))?.unwrap_or_default();
        let records = parse_property(&known, "# entries");
        let deletes = parse_property(&known, "# deletions");
        let bytes_of_each = self.file_bytes() / records.saturating_sub(deletes).max(1);
        if deletes.saturating_mul(bytes_of_each) < min_bytes {
            return Ok(Vec::new());
        }
        let (files, together) = self.last_level(max_range_bytes)?;
        let mut starts: Vec<_> =
            files.into_iter().filter_map(|file| file.start_key).map(Bytes::from).collect();
        starts.sort_unstable();
        let mut bounds = vec![Bytes::new()];
        bounds.extend(starts.into_iter().skip(together).step_by(together));
        bounds.push(keys::all().end);
        let ranges = bounds.iter().zip(bounds.iter().skip(1));
        Ok(ranges.map(|(start, end)| KeyRange { start: start.clone(), end: end.clone() }).collect())
    }

    fn compact_range(&self, range: &KeyRange) {
        if !self.compactions.load(Ordering::Relaxed) {
            return;
        }
        let mut options = CompactOptions::default();
        // Other compactions can range at the same time.
        options.set_exclusive_manual_compaction(false);
        self.db.compact_range_opt(Some(&range.start), Some(&range.end), &options);
        self.update_blob_sizes();
    }

    fn first_part(&self, range: &KeyRange, max_bytes: u64) -> StateResult<KeyRange> {
        let (files, together) = self.last_level(max_bytes)?;
        let after = |last: Vec<u8>| Bytes::from([&last[..], &[0]].concat());
        let ends = files.into_iter().filter_map(|file| file.end_key).map(after);
        let mut ends: Vec<_> = ends.filter(|end| *end > range.start && *end < range.end).collect();
        ends.sort_unstable();
        let end = ends.into_iter().nth(together - 1).unwrap_or_else(|| range.end.clone());
        Ok(KeyRange { start: range.start.clone(), end })
    }

    fn rewrite_range(&self, range: &KeyRange) -> StateResult<()> {
        if !self.compactions.load(Ordering::Relaxed) {
            return Err(self.errors.of("cannot be compacted", "it has a damaged file"));
        }
        let mut options = CompactOptions::default();
        options.set_exclusive_manual_compaction(false);
        // `ForceOptimized` would rewrite only the first run of old files, if new ones lie between them.
        options.set_bottommost_level_compaction(BottommostLevelCompaction::Force);
        let errors = self.property(BACKGROUND_ERRORS);
        self.db.compact_range_opt(Some(&range.start), Some(&range.end), &options);
        // The bindings do not return the result of a compaction.
        if self.property(BACKGROUND_ERRORS) == errors {
            self.update_blob_sizes();
            return Ok(());
        }
        let why = "a compaction or flush failed, and the file LOG in this folder has the reason";
        Err(self.errors.of("cannot be compacted", why))
    }
}

/// A number from the properties that RocksDB returns as text.
fn parse_property(properties: &str, name: &str) -> u64 {
    let values = properties.split("; ").filter_map(|property| property.split_once('='));
    values.filter(|(of, _)| *of == name).find_map(|(_, value)| value.parse().ok()).unwrap_or(0)
}

fn ingest(db: &DB, files: Vec<PathBuf>) -> Result<(), rocksdb::Error> {
    let mut options = IngestExternalFileOptions::default();
    options.set_move_files(true);
    db.ingest_external_file_opts(&options, files)
}

fn size_of(db: &DB, blobs: &BlobSizes, ranges: &[KeyRange]) -> u64 {
    let in_blobs: u64 = ranges.iter().map(|range| blobs.of(range)).sum();
    let ranges: Vec<_> = ranges.iter().map(|range| rocksdb::Range::new(&range.start, &range.end)).collect();
    db.get_approximate_sizes(&ranges).iter().sum::<u64>() + in_blobs
}

impl fmt::Debug for RocksState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RocksState({})", self.errors.path.display())
    }
}

impl Drop for RocksState {
    fn drop(&mut self) {
        // This saves the next start a replay. The log has all of the data anyway.
        if let Err(error) = self.flush() {
            tracing::warn!(%error, "could not flush the state database at shutdown");
        }
    }
}
