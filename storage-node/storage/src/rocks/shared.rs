//! What the database shares with its snapshots and iterators.
//!
//! All their reads pass through here. While the disk is slow, a worker thread hands its other tasks to another
//! thread before it reads a file. That is only the last resort: callers with many keys [prefetch] them.
//!
//! [prefetch]: crate::prefetch

use std::sync::Arc;

use bytes::Bytes;
use rocksdb::{DBPinnableSlice, Options, ReadOptions, ReadTier};
use runtime::seams::{clock, threads};
use state_machine::engine::{StateError, StateResult};

use super::blobs::BlobSizes;
use super::read_latency::ReadLatency;
use crate::errors::Errors;
use crate::options::RocksStateOptions;

type Lookup = Result<Option<Bytes>, rocksdb::Error>;

pub(super) struct Shared {
    pub errors: Arc<Errors>,
    /// The options for files that are exported or imported.
    pub file_options: Options,
    pub export_file_bytes: u64,
    pub blob_sizes: BlobSizes,
    pub read_latency: ReadLatency,
}

impl Shared {
    pub(crate) fn new(
        errors: Arc<Errors>,
        database: Options,
        chosen: &RocksStateOptions,
        export_file_bytes: u64,
    ) -> Arc<Self> {
        Arc::new(Self {
            errors,
            file_options: chosen.external_files(database),
            export_file_bytes,
            blob_sizes: BlobSizes::default(),
            read_latency: ReadLatency::default(),
        })
    }

    /// Reads a key, from a file if need be.
    pub(crate) fn get(
        &self,
        options: impl Fn() -> ReadOptions,
        read: impl Fn(ReadOptions) -> Lookup,
    ) -> StateResult<Option<Bytes>> {
        if !self.must_leave_worker() {
            return self.timed(|| read(options()));
        }
        match self.timed(|| read(cached(options()))) {
            Err(StateError::WouldBlock) => threads::block_in_place(|| self.timed(|| read(options()))),
            found => found,
        }
    }

    /// Moves an iterator that may read a file.
    pub(crate) fn step(&self, step: impl FnOnce()) {
        if self.must_leave_worker() { threads::block_in_place(step) } else { step() }
    }

    /// Reads a key, and records how long that took.
    pub(crate) fn timed(&self, read: impl FnOnce() -> Lookup) -> StateResult<Option<Bytes>> {
        let began = clock::now();
        let found = read().map_err(|why| self.errors.of("cannot be read", why))?;
        self.read_latency.record(began.elapsed(), found.as_ref().map_or(0, Bytes::len));
        Ok(found)
    }

    fn must_leave_worker(&self) -> bool {
        self.read_latency.is_high() && threads::is_worker()
    }
}

/// With these options, a read fails if it needs a file.
pub(super) fn cached(mut options: ReadOptions) -> ReadOptions {
    options.set_read_tier(ReadTier::BlockCache);
    options
}

/// Releases the block that has the value.
pub(super) fn copy(found: Option<DBPinnableSlice<'_>>) -> Option<Bytes> {
    found.map(|value| Bytes::copy_from_slice(&value))
}
