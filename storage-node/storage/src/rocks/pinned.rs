//! Snapshots of the state database, and their export as files.

use std::collections::VecDeque;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use rocksdb::{DB, DBRawIterator, ReadOptions, SnapshotWithThreadMode, SstFileWriter};
use self_cell::self_cell;
use state_machine::engine::{
    Export, ExportedFile, PinnedState, StateIterator, StateResult, StateSeeker, StateView,
};
use state_machine::keys::KeyRange;

use super::iterator::{ReadBudget, RocksIterator, RocksSeeker};
use super::shared::{Shared, cached, copy};
use super::{failed_at, size_of};

/// A seek that passes more deleted or overwritten keys gives up: they may be beyond the end of its range.
const MAX_SKIPPED_KEYS_OF_SEEK: u64 = 64;
/// The same for each move of an iterator that must not block.
const MAX_SKIPPED_KEYS_WITHOUT_BLOCKING: u64 = 128;

type Snapshot<'a> = SnapshotWithThreadMode<'a, DB>;

self_cell!(
    /// A snapshot, together with the database that it borrows from.
    struct SnapshotOfDatabase {
        owner: Arc<DB>,
        #[not_covariant]
        dependent: Snapshot,
    }
);

pub(super) struct RocksPinned {
    snapshot: SnapshotOfDatabase,
    shared: Arc<Shared>,
    /// The number of files that were removed before the snapshot.
    removed_files: usize,
    /// Set if reads must not block.
    budget: Option<ReadBudget>,
}

impl fmt::Debug for RocksPinned {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RocksPinned({})", self.shared.errors.path.display())
    }
}

impl StateView for RocksPinned {
    fn get(&self, key: &[u8]) -> StateResult<Option<Bytes>> {
        let read =
            |options| self.snapshot.with_dependent(|_, pinned| pinned.get_pinned_opt(key, options).map(copy));
        let found = match self.budget {
            Some(_) => self.shared.timed(|| read(self.read_options())),
            None => self.shared.get(ReadOptions::default, read),
        };
        self.shared
            .errors
            .check_snapshot(self.removed_files, |removed| removed.start <= key && key < removed.end)?;
        let found = found?;
        self.budget.iter().try_for_each(|budget| budget.spend(found.as_deref()))?;
        Ok(found)
    }

    fn iterate<'a>(&'a self, range: &KeyRange, reverse: bool) -> StateResult<Box<dyn StateIterator + 'a>> {
        self.iterate_with(self.read_options(), range, reverse)
    }

    fn iterate_uncached<'a>(&'a self, range: &KeyRange) -> StateResult<Box<dyn StateIterator + 'a>> {
        let mut options = self.read_options();
        options.fill_cache(false);
        self.iterate_with(options, range, false)
    }

    fn seeker<'a>(&'a self, within: &KeyRange) -> StateResult<Option<Box<dyn StateSeeker + 'a>>> {
        let mut options = self.read_options();
        options.set_max_skippable_internal_keys(MAX_SKIPPED_KEYS_OF_SEEK);
        let inner = self.raw_iterator(options, within)?;
        Ok(Some(Box::new(RocksSeeker { inner, shared: &self.shared, may_block: self.budget.is_none() })))
    }
}

impl PinnedState for RocksPinned {
    fn export(self: Arc<Self>, ranges: Vec<KeyRange>, folder: &Path) -> Export {
        Box::new(RocksExport { pinned: self, left: ranges.into(), folder: folder.to_owned(), written: 0 })
    }

    fn approximate_bytes(&self, ranges: &[KeyRange]) -> u64 {
        size_of(self.snapshot.borrow_owner(), &self.shared.blob_sizes, ranges)
    }
}

/// Exports key ranges of a pinned state. The ranges of the files are contiguous.
struct RocksExport {
    pinned: Arc<RocksPinned>,
    left: VecDeque<KeyRange>,
    folder: PathBuf,
    written: usize,
}

impl Iterator for RocksExport {
    type Item = StateResult<ExportedFile>;

    fn next(&mut self) -> Option<Self::Item> {
        let mut range = self.left.pop_front()?;
        let path = self.folder.join(format!("{:06}.sst", self.written));
        self.written += 1;
        let end = match self.pinned.export_file(&range, &path) {
            Ok(end) => end,
            Err(error) => return Some(Err(error)),
        };
        if end < range.end {
            range.start = end.clone();
            self.left.push_front(range);
        }
        Some(Ok(ExportedFile { path, end }))
    }
}

impl RocksPinned {
    pub(crate) fn of(db: Arc<DB>, shared: Arc<Shared>, budget: Option<ReadBudget>) -> Arc<dyn PinnedState> {
        let removed_files = shared.errors.removed_count();
        let snapshot = SnapshotOfDatabase::new(db, |db| db.snapshot());
        Arc::new(Self { snapshot, shared, removed_files, budget })
    }

    fn read_options(&self) -> ReadOptions {
        let mut options = ReadOptions::default();
        if self.budget.is_some() {
            options = cached(options);
            options.set_max_skippable_internal_keys(MAX_SKIPPED_KEYS_WITHOUT_BLOCKING);
        }
        options
    }

    fn raw_iterator(&self, options: ReadOptions, range: &KeyRange) -> StateResult<DBRawIterator<'_>> {
        let iterator = self.snapshot.with_dependent(|db, snapshot| {
            let mut options = bounded(options, range);
            options.set_snapshot(snapshot);
            db.raw_iterator_opt(options)
        });
        // An iterator keeps its files from now on.
        self.shared.errors.check_snapshot(self.removed_files, |removed| removed.overlaps(range))?;
        Ok(iterator)
    }

    fn iterate_with<'a>(
        &'a self,
        options: ReadOptions,
        range: &KeyRange,
        reverse: bool,
    ) -> StateResult<Box<dyn StateIterator + 'a>> {
        let db = self.snapshot.borrow_owner();
        let inner = self.raw_iterator(options, range)?;
        RocksIterator { db, inner, reverse, shared: &self.shared, budget: self.budget.as_ref() }.start()
    }

    /// Writes a range to a file until the file is full. Returns where it ends. The file also has
    /// a range deletion over its own range. A range deletion does not affect the keys of its own
    /// file, so ingesting the file replaces the range in one step.
    fn export_file(&self, range: &KeyRange, path: &Path) -> StateResult<Bytes> {
        let failed = |why| failed_at(&self.shared.errors.path, "cannot be exported", why);
        let mut writer = SstFileWriter::create(&self.shared.file_options);
        writer.open(path).map_err(failed)?;
        let mut records = self.iterate_uncached(range)?;
        let mut bytes = 0;
        let end = loop {
            let Some((key, value)) = records.current() else { break range.end.clone() };
            bytes += (key.len() + value.len()) as u64;
            if bytes > self.shared.export_file_bytes && key != &range.start[..] {
                break Bytes::copy_from_slice(key);
            }
            writer.put(key, value).map_err(failed)?;
            records.advance()?;
        };
        writer.delete_range(&range.start, &end).map_err(failed)?;
        writer.finish().map_err(failed)?;
        Ok(end)
    }
}

pub(super) fn bounded(mut options: ReadOptions, range: &KeyRange) -> ReadOptions {
    options.set_iterate_lower_bound(range.start.to_vec());
    options.set_iterate_upper_bound(range.end.to_vec());
    options
}
