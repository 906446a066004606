//! The log in its own segments, in front of a database for the entries that stay long.
//!
//! ```text
//! write ─▶ segment (synced) ─▶ memory ── purged entries ──▶ dropped
//!                                 └── entries that remain when the segments are full ──▶ database
//! ```
//!
//! Nearly all entries are purged before their segment is checkpointed, so they are written only
//! once. A checkpoint moves the remaining entries of a segment to the database, in steps, and the
//! file is reused. Opening reads the segments after the last checkpoint. Start reading in
//! [`Segments::open`], which decides what a crash may leave.

pub mod batch;
mod files;
mod synced_file;
mod tail;

#[cfg(test)]
mod tests;

use std::collections::{BTreeSet, VecDeque};
use std::ops::Range;
use std::path::Path;

use encryption::Cipher;
use parking_lot::{Mutex, RwLock};
use placement::ReplicaId;

use self::files::Files;
use self::synced_file::{BLOCK_BYTES, MAX_KEPT_BUFFER_BYTES, SyncedFile};
use self::tail::Tail;
use super::engine::{LogEngine, Positions, Record, ReplicaRecord};
use super::error::LogError;
use super::replica::extend_within;
use super::rocks::{Checkpoint, NewestSegment, RocksEngine};
use crate::type_config::Entry;

/// The folder of the segments, inside that of the database.
const FOLDER: &str = "segments";
/// Without this file, RocksDB creates an empty database.
const DATABASE_ROOT_FILE: &str = "CURRENT";
/// The size of one of the database's four write buffers, which are rarely used.
const DATABASE_BUFFER_BYTES: usize = 2 << 20;
/// This many segments have the size of one buffer of the log, so that space is freed in small
/// steps.
const SEGMENTS_PER_BUFFER: usize = 4;
/// This many buffers may wait for a checkpoint. By then, a node has purged most entries.
const MAX_WAITING_BUFFERS: usize = 3;
/// With more than this in the database, it is worth looking for purged entries to delete.
const MIN_BYTES_TO_FREE: u64 = 64 << 20;
/// After each write, at least one part in this many of a segment is checkpointed, or twice the size
/// of the write if that is more.
const CHECKPOINT_STEPS_PER_SEGMENT: u64 = 16;

/// Stores the logs of all replicas in segments, memory and a database.
pub(crate) struct Segments {
    database: RocksEngine,
    tail: RwLock<Tail>,
    writer: Mutex<Writer>,
}

struct Writer {
    files: Files,
    secret: u64,
    cipher: Option<Cipher>,
    current: Segment,
    file: SyncedFile,
    /// The position of the next batch, and its number.
    offset: u64,
    next: u64,
    /// Full segments, oldest first.
    full: VecDeque<Segment>,
    /// Limit on the size of the full segments. Above it, the oldest one is checkpointed.
    max_full_bytes: u64,
    /// The existing contents of the block in which the next batch begins.
    begun: Vec<u8>,
}

#[derive(Debug, Default)]
struct Segment {
    number: u64,
    length: u64,
    /// The replicas with entries in this segment.
    replicas: BTreeSet<ReplicaId>,
    /// The number of its last batch.
    last: u64,
}

impl Segments {
    /// Like [`Self::open`], for a log that must exist. An empty one in its place would forget votes and
    /// acknowledged entries.
    pub(crate) fn reopen(
        path: &Path,
        buffer_bytes: usize,
        cipher: Option<&Cipher>,
    ) -> Result<Self, LogError> {
        let file = path.join(DATABASE_ROOT_FILE);
        if !file.try_exists().map_err(|source| LogError::File { path: file.clone(), source })? {
            return Err(LogError::MissingFile { file });
        }
        let database = RocksEngine::open(path, DATABASE_BUFFER_BYTES, cipher)?;
        database.checkpoint()?.ok_or(LogError::Checkpoint)?;
        Self::with_database(database, path, buffer_bytes, cipher)
    }

    /// Opens the log in a folder, or creates it. At least `buffer_bytes` of entries stay in memory
    /// before any of them go to the database. At most, it is slightly more than three times as much.
    ///
    /// A batch is synced before the next one is written. So a crash can only leave the last batch
    /// incomplete. It was never acknowledged, and is overwritten. Anything invalid before a later
    /// batch is damage, and an error.
    pub(crate) fn open(path: &Path, buffer_bytes: usize, cipher: Option<&Cipher>) -> Result<Self, LogError> {
        let database = RocksEngine::open(path, DATABASE_BUFFER_BYTES, cipher)?;
        Self::with_database(database, path, buffer_bytes, cipher)
    }

    fn with_database(
        database: RocksEngine,
        path: &Path,
        buffer_bytes: usize,
        cipher: Option<&Cipher>,
    ) -> Result<Self, LogError> {
        let segment_bytes = (buffer_bytes / SEGMENTS_PER_BUFFER).next_multiple_of(BLOCK_BYTES);
        let (mut files, numbers) = Files::open(path.join(FOLDER), segment_bytes as u64)?;
        let mut tail = Tail::load(&database)?;
        let known = database.checkpoint()?;
        // Without a checkpoint, nothing was ever written to a segment. Existing files are left over
        // from an interrupted creation of the log.
        let settled = known.unwrap_or_else(Checkpoint::begin);
        let is_free = |number: &u64| known.is_none() || *number <= settled.segment;
        let (free, numbers): (Vec<_>, Vec<_>) = numbers.into_iter().partition(is_free);
        for number in free {
            files.free(number)?;
        }
        let mut read =
            SegmentReader { settled, cipher, next: settled.batch + 1, end: None, begun: Vec::new() };
        let mut segments = VecDeque::new();
        for number in numbers {
            segments.push_back(read.segment(&files, number, &mut tail)?);
        }
        let newest = database.newest_segment()?;
        if let Some(newest) = newest.filter(|newest| newest.number > settled.segment) {
            check_newest(newest, &segments, &files)?;
        }
        let (current, file, at) = match (segments.pop_back(), read.end) {
            (Some(last), Some((_, at))) => {
                let file = files.existing(last.number)?;
                (last, file, at)
            }
            _ => {
                let number = settled.segment + 1;
                if known.is_some() {
                    return Err(LogError::MissingFile { file: files.path(number) });
                }
                let (file, length) = files.create(number, 0)?;
                database.store_checkpoint(&[], Some(settled))?;
                database.flush()?;
                (Segment { number, length, ..Segment::default() }, file, 0)
            }
        };
        if newest.is_none_or(|newest| newest.number != current.number) {
            database
                .store_newest_segment(NewestSegment { number: current.number, length: current.length })?;
        }
        let full_bytes = (buffer_bytes * MAX_WAITING_BUFFERS) as u64;
        let SegmentReader { next, begun, .. } = read;
        let secret = settled.secret;
        let writer = Writer {
            files,
            secret,
            cipher: cipher.cloned(),
            current,
            file,
            offset: at,
            next,
            full: segments,
            max_full_bytes: full_bytes,
            begun,
        };
        Ok(Self { database, tail: RwLock::new(tail), writer: Mutex::new(writer) })
    }

    /// Checkpoints a part of the oldest segment, if the full segments take too much space.
    fn checkpoint_oldest(&self, writer: &mut Writer, written: usize) -> Result<(), LogError> {
        loop {
            let waiting: u64 = writer.full.iter().map(|segment| segment.length).sum();
            let Some(oldest) = writer.full.front().filter(|_| waiting > writer.max_full_bytes) else {
                return Ok(());
            };
            let bytes = ((oldest.length / CHECKPOINT_STEPS_PER_SEGMENT) as usize).max(2 * written);
            let debt = self.tail.read().next_checkpoint_step(oldest.number, &oldest.replicas, bytes);
            let settled = Checkpoint { secret: writer.secret, segment: oldest.number, batch: oldest.last };
            let is_last = debt.is_last();
            self.database.store_checkpoint(&debt.records, is_last.then_some(settled))?;
            self.tail.write().apply_checkpoint_step(debt);
            if !is_last {
                return Ok(());
            }
            // This segment had no entries left, so continue with the next one. If a single write
            // fills a segment, one checkpoint per write would not keep up.
            writer.files.free(settled.segment)?;
            writer.full.pop_front();
        }
    }
}

/// The loss of the end of the log would otherwise look like a log that ends earlier.
fn check_newest(newest: NewestSegment, segments: &VecDeque<Segment>, files: &Files) -> Result<(), LogError> {
    let file = files.path(newest.number);
    match segments.iter().find(|segment| segment.number == newest.number) {
        None => Err(LogError::MissingFile { file }),
        Some(segment) if segment.length < newest.length => {
            Err(LogError::Damaged { file, offset: segment.length, what: "the file is truncated" })
        }
        Some(_) => Ok(()),
    }
}

/// Reads the segments, one after another.
struct SegmentReader<'a> {
    settled: Checkpoint,
    cipher: Option<&'a Cipher>,
    /// The number of the next batch.
    next: u64,
    /// The last segment that was read, and the end of its last batch.
    end: Option<(u64, u64)>,
    /// The part of its last block that belongs to that batch.
    begun: Vec<u8>,
}

impl SegmentReader<'_> {
    fn segment(&mut self, files: &Files, number: u64, tail: &mut Tail) -> Result<Segment, LogError> {
        let file = files.path(number);
        let expected = self.end.map_or(self.settled.segment, |(number, _)| number) + 1;
        if number != expected {
            return Err(LogError::MissingFile { file: files.path(expected) });
        }
        let bytes = std::fs::read(&file).map_err(|source| LogError::File { path: file.clone(), source })?;
        let mut segment = Segment { number, length: bytes.len() as u64, ..Segment::default() };
        let mut rest = &bytes[..];
        let secret = self.settled.secret;
        while let Some(batch) = batch::first(rest, secret, self.next) {
            let offset = (bytes.len() - rest.len()) as u64;
            let damaged =
                || LogError::Damaged { file: file.clone(), offset, what: "records that do not parse" };
            let records = batch::decode(batch.records, self.cipher).ok_or_else(damaged)?;
            segment.note(&records, self.next);
            tail.apply(&records, number);
            self.next += 1;
            rest = rest.get(batch.length..).unwrap_or_default();
        }
        let offset = (bytes.len() - rest.len()) as u64;
        if batch::holds_later(rest, secret, self.next) {
            // If a segment begins with a later batch, the end of the previous segment is missing.
            let (file, offset) = match self.end {
                Some((before, end)) if offset == 0 => (files.path(before), end),
                _ => (file, offset),
            };
            return Err(LogError::Damaged { file, offset, what: "a batch that is not whole" });
        }
        self.end = Some((number, offset));
        let block = offset as usize / BLOCK_BYTES * BLOCK_BYTES;
        self.begun = bytes.get(block..offset as usize).unwrap_or_default().to_vec();
        Ok(segment)
    }
}

impl Segment {
    fn note(&mut self, records: &[Record], number: u64) {
        let appends = records.iter().filter(|record| matches!(record, Record::Append { .. }));
        self.replicas.extend(appends.map(Record::replica));
        self.last = number;
    }
}

impl Writer {
    /// Writes a batch. Returns its size in bytes.
    fn write(&mut self, records: &[Record], database: &RocksEngine) -> Result<usize, LogError> {
        let mut blocks = std::mem::take(&mut self.begun);
        let mut begin = blocks.len();
        batch::encode(records, self.secret, self.next, self.cipher.as_ref(), &mut blocks)
            .map_err(LogError::Encryption)?;
        let length = blocks.len() - begin;
        // A batch that is longer than a segment extends its segment.
        if self.offset > 0 && self.offset + length as u64 > self.current.length {
            let (file, length) = self.files.create(self.current.number + 1, self.current.length)?;
            let next = Segment { number: self.current.number + 1, length, ..Segment::default() };
            database.store_newest_segment(NewestSegment { number: next.number, length })?;
            self.full.push_back(std::mem::replace(&mut self.current, next));
            self.file = file;
            self.offset = 0;
            blocks.drain(..std::mem::take(&mut begin));
        }
        let written = self.file.write(&blocks, self.offset - begin as u64);
        written.map_err(|source| LogError::File { path: self.files.path(self.current.number), source })?;
        self.current.note(records, self.next);
        self.offset += length as u64;
        self.current.length = self.current.length.max(self.offset.next_multiple_of(BLOCK_BYTES as u64));
        self.next += 1;
        blocks.drain(..blocks.len() / BLOCK_BYTES * BLOCK_BYTES);
        blocks.shrink_to(MAX_KEPT_BUFFER_BYTES);
        self.begun = blocks;
        Ok(length)
    }
}

impl LogEngine for Segments {
    fn write(&self, records: &[Record]) -> Result<(), LogError> {
        let mut writer = self.writer.lock();
        let written = writer.write(records, &self.database)?;
        self.tail.write().apply(records, writer.current.number);
        self.checkpoint_oldest(&mut writer, written)
    }

    fn read_entries(
        &self,
        replica: ReplicaId,
        range: Range<u64>,
        max_bytes: usize,
    ) -> Result<Vec<Entry>, LogError> {
        let (settled, here) = self.tail.read().entries(replica, &range, max_bytes);
        if settled.is_empty() {
            return Ok(here);
        }
        let mut entries = self.database.read_entries(replica, settled.clone(), max_bytes)?;
        if entries.last().is_some_and(|last| last.log_id.index() + 1 == settled.end) {
            extend_within(&mut entries, here.into_iter(), max_bytes);
        }
        Ok(entries)
    }

    fn positions(&self, replica: ReplicaId) -> Result<Positions, LogError> {
        let (positions, last_there) = self.tail.read().positions(replica);
        let Some(index) = last_there else { return Ok(positions) };
        let last = self.database.read_entries(replica, index..index + 1, 0)?;
        let last = last.first().map(|entry| entry.log_id).ok_or(LogError::Missing { replica, index })?;
        Ok(Positions { last: positions.last.max(Some(last)), ..positions })
    }

    fn replica_records(&self) -> Result<Vec<ReplicaRecord>, LogError> {
        Ok(self.tail.read().replica_records())
    }

    fn replicas(&self) -> Result<Vec<ReplicaId>, LogError> {
        Ok(self.tail.read().replicas())
    }

    fn reads_block(&self) -> bool {
        true
    }

    fn may_free_space(&self) -> bool {
        self.database.file_bytes() > MIN_BYTES_TO_FREE
    }

    fn free_space(&self) -> Result<(), LogError> {
        let purged = {
            // This blocks writes. Entries are not included: they are moved when their segment is
            // checkpointed.
            let _writer = self.writer.lock();
            let debt = self.tail.read().next_checkpoint_step(0, &BTreeSet::new(), 0);
            self.database.store_checkpoint(&debt.records, None)?;
            let mut tail = self.tail.write();
            tail.apply_checkpoint_step(debt);
            tail.purged()
        };
        purged.into_iter().try_for_each(|(replica, last)| self.database.drop_files(replica, last))
    }
}
