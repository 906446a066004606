//! Stores a large entry in chunks.
//!
//! RocksDB never splits a value. It keeps a copy in the write batch and in a memtable, and a compaction or a read
//! keeps one for each file. With whole entries, that is more memory than a small node has.
//!
//! ```text
//! head    00 │ length of the commands u32 │ the entry without its commands
//! ```
//!
//! The head has the key of the entry, and is written last. So a crash can leave chunks without a head. Reads skip
//! them, and the purge of their index deletes them.

use bytes::{Buf, Bytes};
use openraft::EntryPayload;
use openraft::entry::RaftEntry;
use placement::ReplicaId;
use rocksdb::DBRawIterator;

use crate::entry::{BadEntry, decode_entry, encode_entry, without_commands};
use crate::error::LogError;
use crate::keys;
use crate::type_config::{Entry, EntryData, LogId};

const CHUNK_BYTES: usize = 256 << 10;
/// No entry begins with this byte.
const HEAD_MARKER: u8 = 0;

/// The value under the key of an entry.
pub(crate) struct Head {
    entry: Entry,
    /// Zero if the entry is complete.
    pub chunk_bytes: usize,
}

impl Head {
    pub(crate) fn decode(replica: ReplicaId, index: u64, mut value: &[u8]) -> Result<Self, LogError> {
        let damaged = |source| LogError::Entry { replica, index, source };
        let mut chunk_bytes = 0;
        if let Some(rest) = value.strip_prefix(&[HEAD_MARKER]) {
            value = rest;
            chunk_bytes = value.try_get_u32().map_err(|_| damaged(BadEntry::Damaged("a truncated head")))?;
        }
        let entry = decode_entry(Bytes::copy_from_slice(value)).map_err(damaged)?;
        Ok(Self { entry, chunk_bytes: chunk_bytes as usize })
    }

    pub(crate) fn log_id(&self) -> LogId {
        self.entry.log_id
    }

    /// Returns the whole entry. The iterator moves from this head to its last chunk.
    pub(crate) fn read_chunks(
        self,
        replica: ReplicaId,
        iterator: &mut DBRawIterator<'_>,
    ) -> Result<Entry, LogError> {
        if self.chunk_bytes == 0 {
            return Ok(self.entry);
        }
        let index = self.log_id().index();
        let mut commands = Vec::with_capacity(self.chunk_bytes);
        for number in (0..u16::MAX).take(self.chunk_bytes.div_ceil(CHUNK_BYTES)) {
            iterator.next();
            match iterator.item() {
                Some((key, chunk)) if key == keys::chunk_key(replica, index, number) => {
                    commands.extend_from_slice(chunk);
                }
                _ => break,
            }
        }
        iterator.status().map_err(LogError::Read)?;
        if commands.len() != self.chunk_bytes {
            return Err(LogError::Entry { replica, index, source: BadEntry::Damaged("a chunk is missing") });
        }
        Ok(Entry::new(self.log_id(), EntryPayload::Normal(EntryData(commands.into()))))
    }
}

/// Calls `put` with each key and value of an entry.
pub(crate) fn write(
    replica: ReplicaId,
    entry: &Entry,
    mut put: impl FnMut(&[u8], &[u8]) -> Result<(), LogError>,
) -> Result<(), LogError> {
    let index = entry.log_id.index();
    let key = keys::entry_key(replica, index);
    let commands = match &entry.payload {
        EntryPayload::Normal(data) if data.0.len() > CHUNK_BYTES => &data.0,
        _ => return put(&key, &encode_entry(entry)),
    };
    for (number, chunk) in (0..).zip(commands.chunks(CHUNK_BYTES)) {
        put(&keys::chunk_key(replica, index, number), chunk)?;
    }
    let length = (commands.len() as u32).to_be_bytes();
    let empty = without_commands(entry.clone());
    put(&key, &[&[HEAD_MARKER][..], &length, &encode_entry(&empty)].concat())
}

#[cfg(test)]
mod tests {
    use rocksdb::IteratorMode;
    use tempfile::TempDir;

    use super::*;
    use crate::engine::{LogEngine, Record};
    use crate::rocks::RocksEngine;

    const REPLICA: ReplicaId = ReplicaId(1);

    fn entry(term: u64, index: u64, size: usize) -> Entry {
        let commands = (0..size).map(|at| ((at as u64 + term) % 251) as u8).collect();
        Entry::new(LogId::new_term_index(term, index), EntryPayload::Normal(EntryData(commands)))
    }

    fn log_with(entries: &[Entry]) -> (TempDir, RocksEngine) {
        let folder = TempDir::new().unwrap();
        let log = RocksEngine::open(folder.path(), 1 << 20, None).unwrap();
        append(&log, entries);
        (folder, log)
    }

    fn append(log: &RocksEngine, entries: &[Entry]) {
        log.store_checkpoint(&[Record::Append { replica: REPLICA, entries: entries.to_vec() }], None)
            .unwrap();
    }

    fn assert_entries(log: &RocksEngine, expected: &[Entry]) {
        assert!(log.read_entries(REPLICA, 0..100, usize::MAX).unwrap() == expected, "the entries differ");
        assert_eq!(log.positions(REPLICA).unwrap().last, expected.last().map(|entry| entry.log_id));
    }

    fn value_sizes(log: &RocksEngine) -> impl Iterator<Item = usize> {
        log.db.iterator(IteratorMode::Start).map(|item| item.unwrap().1.len())
    }

    #[test]
    fn entries_of_any_size_are_stored_in_small_values() {
        let sizes = [0, CHUNK_BYTES, CHUNK_BYTES + 1, 1, 2 * CHUNK_BYTES, 17 << 20];
        let entries: Vec<_> = (0..).zip(sizes).map(|(index, size)| entry(1, index, size)).collect();
        let (_folder, log) = log_with(&entries);
        assert_entries(&log, &entries);
        assert!(value_sizes(&log).all(|size| size < CHUNK_BYTES + 100));
        assert_eq!(log.read_entries(REPLICA, 2..100, 3 * CHUNK_BYTES).unwrap().len(), 3);
    }

    #[test]
    fn a_purge_and_a_truncation_delete_the_chunks_of_their_entries() {
        let entries = [0, 1, 2].map(|index| entry(1, index, 2 * CHUNK_BYTES));
        let (_folder, log) = log_with(&entries);
        let purge = Record::Purge { replica: REPLICA, log_id: entries[0].log_id };
        log.store_checkpoint(&[purge, Record::Truncate { replica: REPLICA, from: 2 }], None).unwrap();
        assert_entries(&log, &entries[1..2]);
        assert_eq!(value_sizes(&log).filter(|size| *size == CHUNK_BYTES).count(), 2);
    }

    #[test]
    fn the_chunks_of_an_interrupted_write_belong_to_no_entry() {
        for size in [1, CHUNK_BYTES + 1, 4 * CHUNK_BYTES] {
            let entries = [entry(1, 0, 1), entry(2, 1, size), entry(2, 2, 1)];
            let (_folder, log) = log_with(&entries[..1]);
            let mut before_crash = 0..3;
            let interrupted = write(REPLICA, &entry(1, 1, 3 * CHUNK_BYTES), |key, value| {
                before_crash.next().ok_or(LogError::Closed)?;
                log.db.put(key, value).map_err(LogError::Write)
            });
            assert!(interrupted.is_err());
            assert_entries(&log, &entries[..1]);
            append(&log, &entries[1..]);
            assert_entries(&log, &entries);
        }
    }

    #[test]
    fn a_missing_chunk_is_an_error() {
        let (_folder, log) = log_with(&[0, 1].map(|index| entry(1, index, 2 * CHUNK_BYTES)));
        log.db.delete(keys::chunk_key(REPLICA, 0, 1)).unwrap();
        assert!(matches!(log.read_entries(REPLICA, 0..2, 0), Err(LogError::Entry { index: 0, .. })));
    }
}
