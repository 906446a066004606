//! The interface to the state database: RocksDB, or memory in simulations.

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;

use self::order_cache::OrderView;
use crate::keys::{self, KeyRange};

pub mod order_cache;

/// Changes that are written atomically.
#[derive(Debug, Default)]
pub struct Changes {
    /// In order: the last change of a key counts.
    pub changes: Vec<Change>,
    bytes: usize,
}

/// One change.
#[derive(Debug)]
pub enum Change {
    /// Sets the value of a key.
    Put(Bytes, Bytes),
    /// Applies a [delta](crate::delta) to an existing tree node.
    Delta(Bytes, Bytes),
    /// Deletes a key.
    Delete(Bytes),
    DeleteRange(KeyRange),
}

impl Changes {
    /// Sets the value of a key.
    pub fn put(&mut self, key: Bytes, value: Bytes) {
        self.bytes += key.len() + value.len();
        self.changes.push(Change::Put(key, value));
    }

    /// See [`Change::Delta`].
    pub fn delta(&mut self, key: Bytes, delta: Bytes) {
        self.bytes += key.len() + delta.len();
        self.changes.push(Change::Delta(key, delta));
    }

    /// Deletes a key.
    pub fn delete(&mut self, key: Bytes) {
        self.bytes += key.len();
        self.changes.push(Change::Delete(key));
    }

    /// Deletes all keys of a range.
    pub fn delete_range(&mut self, range: KeyRange) {
        self.changes.push(Change::DeleteRange(range));
    }

    /// The user keys of the items that are deleted one by one.
    pub fn deleted_items(&self) -> impl Iterator<Item = &[u8]> {
        self.changes.iter().filter_map(|change| match change {
            Change::Delete(key) if keys::is_item(key) => Some(keys::user_key(key)),
            _ => None,
        })
    }

    /// The size of the changes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The number of changes.
    pub(crate) fn count(&self) -> usize {
        self.changes.len()
    }

    /// Drops the changes after the first `count` ones. Their bytes still count.
    pub(crate) fn truncate(&mut self, count: usize) {
        self.changes.truncate(count);
    }

    /// Appends other changes.
    pub(crate) fn append(&mut self, mut others: Self) {
        self.bytes += others.bytes;
        self.changes.append(&mut others.changes);
    }
}

/// Why the state could not be read or written.
#[derive(Debug, thiserror::Error)]
pub enum StateError {
    /// The database returned an error.
    #[error("the state database in {path} {what}: {why}")]
    Database {
        /// The folder of the database.
        path: PathBuf,
        /// What failed.
        what: &'static str,
        /// The message of the database.
        why: String,
    },
    /// A file of the database fails its checksum or cannot be read, or was removed because of that.
    #[error("the state database in {path} is damaged: {why}")]
    Corrupt {
        /// The folder of the database.
        path: PathBuf,
        /// The message of the database. It usually names the file.
        why: String,
    },
    /// The database was written by a newer version.
    #[error(
        "the state database in {path} has format {found}, but this program knows only format \
         {known}: upgrade this node"
    )]
    Format {
        /// The folder of the database.
        path: PathBuf,
        /// The format of the database.
        found: String,
        /// The format that this program knows.
        known: u8,
    },
    /// A read that must not block needs the disk, or too much time.
    #[error("the read would block")]
    WouldBlock,
    /// A record is damaged.
    #[error("{what} in the state database is damaged: {why}")]
    Damaged {
        /// The record.
        what: String,
        why: String,
    },
}

impl StateError {
    /// Whether stored data is wrong or unreadable, so that a copy from another replica would help.
    pub fn is_damage(&self) -> bool {
        matches!(self, Self::Corrupt { .. } | Self::Damaged { .. })
    }
}

impl From<StateError> for io::Error {
    fn from(error: StateError) -> Self {
        io::Error::other(error)
    }
}

/// A result of the state database.
pub type StateResult<T> = Result<T, StateError>;

/// Reads from the latest state, or from a pinned one.
pub trait StateView: Send + Sync {
    /// The value of a key.
    fn get(&self, key: &[u8]) -> StateResult<Option<Bytes>>;

    /// An iterator over a range of keys. In reverse, it starts at the end.
    fn iterate<'a>(&'a self, range: &KeyRange, reverse: bool) -> StateResult<Box<dyn StateIterator + 'a>>;

    /// An iterator over data that is read only once, and must not evict other data from caches.
    fn iterate_uncached<'a>(&'a self, range: &KeyRange) -> StateResult<Box<dyn StateIterator + 'a>> {
        self.iterate(range, false)
    }

    /// A seeker for ranges within this one, if that is cheaper than an iterator for each.
    fn seeker<'a>(&'a self, _within: &KeyRange) -> StateResult<Option<Box<dyn StateSeeker + 'a>>> {
        Ok(None)
    }

    /// The order cache, if this is a snapshot of a database that has one.
    fn order_cache(&self) -> Option<&OrderView> {
        None
    }
}

/// Finds the first keys of many ranges with one iterator of the database.
pub trait StateSeeker {
    /// The first key of a range, or in reverse its last one.
    fn seek(&mut self, range: &KeyRange, reverse: bool) -> StateResult<SeekResult<'_>>;
}

/// The result of a seek.
#[derive(Debug)]
pub enum SeekResult<'a> {
    /// The key and its value.
    Found(&'a [u8], &'a [u8]),
    /// The range has no key.
    Empty,
    /// The range needs an iterator of its own, for example to skip many deleted keys.
    Unknown,
}

/// An iterator over keys.
pub trait StateIterator {
    /// The current key and value; `None` after the last one.
    fn current(&self) -> Option<(&[u8], &[u8])>;

    /// Moves to the next key in its direction.
    fn advance(&mut self) -> StateResult<()>;

    /// Whether the last move has left the block cache over its limit. Each open iterator pins blocks, which
    /// can have the largest values. So a caller with many iterators must close this one.
    fn exceeds_cache(&self) -> bool {
        false
    }
}

/// Files that are written one by one as the iterator advances. Each step may block.
pub type Export = Box<dyn Iterator<Item = StateResult<ExportedFile>> + Send>;

#[derive(Debug)]
pub struct ExportedFile {
    pub path: PathBuf,
    /// The end of its range. An export of the keys from here on continues after this file.
    pub end: Bytes,
}

/// An immutable snapshot of the state.
pub trait PinnedState: StateView + fmt::Debug {
    /// Exports key ranges as files for [`StateEngine::replace`], none much larger than 64 MiB.
    /// Together they cover the whole ranges, including the parts without keys.
    fn export(self: Arc<Self>, ranges: Vec<KeyRange>, folder: &Path) -> Export;

    /// The approximate size of these files.
    fn approximate_bytes(&self, ranges: &[KeyRange]) -> u64;
}

/// A database for the state.
pub trait StateEngine: StateView + fmt::Debug + 'static {
    /// Writes all changes atomically. They are not synced.
    fn write(&self, changes: Changes) -> StateResult<()>;

    /// Whether writes wait for flushes or compactions.
    fn is_stalled(&self) -> bool {
        false
    }

    /// The bytes per second to which large writes must slow down, so that small ones never meet a write stall.
    /// None: flushes and compactions keep up.
    fn max_write_rate(&self) -> Option<u64> {
        None
    }

    /// Whether recent reads have waited for the disk.
    fn has_slow_reads(&self) -> bool {
        false
    }

    /// Whether [`Self::large_value_bytes`] can know any key.
    fn has_large_values(&self) -> bool {
        false
    }

    /// The size of a value, if it is known that its read would delay the other work of a thread.
    fn large_value_bytes(&self, _key: &[u8]) -> Option<usize> {
        None
    }

    /// Like `get`, but it fails with [`StateError::WouldBlock`] if it would probably wait for the disk.
    fn try_get(&self, key: &[u8]) -> StateResult<Option<Bytes>> {
        self.get(key)
    }

    /// The value of a key that a crash now would leave.
    fn get_flushed(&self, key: &[u8]) -> StateResult<Option<Bytes>>;

    /// Pins the latest state.
    fn pin(&self) -> Arc<dyn PinnedState>;

    /// The same for a short read on a thread that must not block. Reads fail with [`StateError::WouldBlock`]
    /// if they miss the caches, or once they have read much.
    fn pin_cached(&self) -> Arc<dyn PinnedState> {
        self.pin()
    }

    /// Flushes everything written before the call. It waits while compactions are behind.
    fn flush(&self) -> StateResult<()>;

    /// A flush for which operations wait. It may slow down writes instead of waiting for compactions.
    fn flush_urgently(&self) -> StateResult<()> {
        self.flush()
    }

    /// The key range that each of these files would replace, in any order. The files are not
    /// changed.
    fn key_ranges_of(&self, files: &[PathBuf]) -> StateResult<Vec<KeyRange>>;

    /// Replaces all keys in the ranges of these files by their contents. This is atomic and
    /// durable. The files are consumed.
    fn replace(&self, files: &[PathBuf]) -> StateResult<()>;

    /// Adds sorted keys from outside, without passing through the memory of the database. This is
    /// atomic and durable. `folder` is for a temporary file.
    fn import(&self, sorted: &[(Bytes, Bytes)], folder: &Path) -> StateResult<()>;

    /// The approximate size of key ranges.
    fn approximate_bytes(&self, ranges: &[KeyRange]) -> u64;

    /// Key ranges to compact one after another, to free the space of deleted keys. There are none
    /// if that would free less than about `min_bytes`. Compacting one range takes not much more
    /// than `max_range_bytes`, unless a single file is larger.
    fn ranges_to_compact(&self, min_bytes: u64, max_range_bytes: u64) -> StateResult<Vec<KeyRange>>;

    /// Compacts the files that have keys in a range. Blocks until that is done, which takes
    /// seconds.
    fn compact_range(&self, range: &KeyRange);

    /// The first part of a range whose files have not much more than `max_bytes`, unless a single
    /// file is larger.
    fn first_part(&self, range: &KeyRange, max_bytes: u64) -> StateResult<KeyRange>;

    /// As [`StateEngine::compact_range`], but also rewrites files that need no compaction. The new
    /// files have the current options, such as the compression.
    fn rewrite_range(&self, range: &KeyRange) -> StateResult<()>;
}

/// The latest state, as far as [`StateEngine::try_get`] reads it.
pub struct NonBlocking<'a>(pub &'a dyn StateEngine);

impl StateView for NonBlocking<'_> {
    fn get(&self, key: &[u8]) -> StateResult<Option<Bytes>> {
        self.0.try_get(key)
    }

    fn iterate<'a>(&'a self, _range: &KeyRange, _reverse: bool) -> StateResult<Box<dyn StateIterator + 'a>> {
        Err(StateError::WouldBlock)
    }
}

/// A view whose forward iterators are all [uncached](StateView::iterate_uncached).
pub struct UncachedView<'a>(pub &'a dyn StateView);

impl StateView for UncachedView<'_> {
    fn get(&self, key: &[u8]) -> StateResult<Option<Bytes>> {
        self.0.get(key)
    }

    fn iterate<'a>(&'a self, range: &KeyRange, reverse: bool) -> StateResult<Box<dyn StateIterator + 'a>> {
        if reverse { self.0.iterate(range, true) } else { self.0.iterate_uncached(range) }
    }
}
