//! A state for tests, which reports when it is read and written.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use state_machine::engine::{
    Changes, PinnedState, StateEngine, StateError, StateIterator, StateResult, StateView,
};
use state_machine::keys::KeyRange;
use state_machine::memory::MemoryState;

/// The rate of large writes that an observed state allows.
pub const WRITE_BYTES_PER_SECOND: u64 = 8 << 20;

/// An access to the state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// A value was read. The caller does not have it yet.
    Read,
    /// Changes are about to be written.
    BeforeWrite,
    /// Changes were written. The caller does not know that yet.
    AfterWrite,
}

/// A state in memory, with an observer. It reports a slow disk, and no cache.
pub struct ObservedState<W> {
    state: Arc<MemoryState>,
    watcher: W,
}

impl<W: Fn(Access, &MemoryState) + Send + Sync + 'static> ObservedState<W> {
    /// An empty state.
    pub fn with_observer(watcher: W) -> Arc<dyn StateEngine> {
        Self::over(MemoryState::new(), watcher)
    }

    /// An existing state.
    pub fn over(state: Arc<MemoryState>, watcher: W) -> Arc<dyn StateEngine> {
        Arc::new(Self { state, watcher })
    }
}

impl<W> fmt::Debug for ObservedState<W> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Watched").field("state", &self.state).finish_non_exhaustive()
    }
}

impl<W: Fn(Access, &MemoryState) + Send + Sync + 'static> StateView for ObservedState<W> {
    fn get(&self, key: &[u8]) -> StateResult<Option<Bytes>> {
        let found = self.state.get(key);
        (self.watcher)(Access::Read, &self.state);
        found
    }

    fn iterate<'a>(&'a self, range: &KeyRange, reverse: bool) -> StateResult<Box<dyn StateIterator + 'a>> {
        self.state.iterate(range, reverse)
    }
}

impl<W: Fn(Access, &MemoryState) + Send + Sync + 'static> StateEngine for ObservedState<W> {
    fn write(&self, changes: Changes) -> StateResult<()> {
        (self.watcher)(Access::BeforeWrite, &self.state);
        self.state.write(changes)?;
        (self.watcher)(Access::AfterWrite, &self.state);
        Ok(())
    }

    fn has_slow_reads(&self) -> bool {
        true
    }

    fn max_write_rate(&self) -> Option<u64> {
        Some(WRITE_BYTES_PER_SECOND)
    }

    fn try_get(&self, _key: &[u8]) -> StateResult<Option<Bytes>> {
        Err(StateError::WouldBlock)
    }

    fn get_flushed(&self, key: &[u8]) -> StateResult<Option<Bytes>> {
        self.state.get_flushed(key)
    }

    fn pin(&self) -> Arc<dyn PinnedState> {
        self.state.pin()
    }

    fn flush(&self) -> StateResult<()> {
        self.state.flush()
    }

    fn key_ranges_of(&self, files: &[PathBuf]) -> StateResult<Vec<KeyRange>> {
        self.state.key_ranges_of(files)
    }

    fn replace(&self, files: &[PathBuf]) -> StateResult<()> {
        self.state.replace(files)
    }

    fn import(&self, sorted: &[(Bytes, Bytes)], folder: &Path) -> StateResult<()> {
        self.state.import(sorted, folder)
    }

    fn approximate_bytes(&self, ranges: &[KeyRange]) -> u64 {
        self.state.approximate_bytes(ranges)
    }

    fn ranges_to_compact(&self, min_bytes: u64, max_range_bytes: u64) -> StateResult<Vec<KeyRange>> {
        self.state.ranges_to_compact(min_bytes, max_range_bytes)
    }

    fn compact_range(&self, range: &KeyRange) {
        self.state.compact_range(range);
    }

    fn first_part(&self, range: &KeyRange, max_bytes: u64) -> StateResult<KeyRange> {
        self.state.first_part(range, max_bytes)
    }

    fn rewrite_range(&self, range: &KeyRange) -> StateResult<()> {
        self.state.rewrite_range(range)
    }
}
