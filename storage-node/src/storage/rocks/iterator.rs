//! Iterators over the state database.

use std::cell::Cell;

use rocksdb::perf::{PerfContext, PerfMetric};
use rocksdb::{DB, DBRawIterator};
use state_machine::engine::{StateIterator, StateResult};

use crate::storage::errors::Errors;

/// How much pinned blocks may add to the capacity of the block cache.
const MAX_CACHE_EXCESS_BYTES: u64 = 16 << 20;

thread_local! {
    /// The counters of this thread, and how many blocks it had read at its last look at the cache.
    static BLOCK_READS: (PerfContext, Cell<u64>) = Default::default();
}

pub struct RocksIterator<'a> {
    db: &'a DB,
    inner: DBRawIterator<'a>,
    reverse: bool,
    errors: &'a Errors,
}

impl<'a> RocksIterator<'a> {
    pub fn start(
        db: &'a DB,
        mut inner: DBRawIterator<'a>,
        reverse: bool,
        errors: &'a Errors,
    ) -> StateResult<Box<dyn StateIterator + 'a>> {
        if reverse {
            inner.seek_to_last();
        } else {
            inner.seek_to_first();
        }
        let iterator = Self { db, inner, reverse, errors };
        iterator.check()?;
        Ok(Box::new(iterator))
    }

    /// An iterator stops at an error as it does at its end. So its status must be checked.
    fn check(&self) -> StateResult<()> {
        self.inner.status().map_err(|why| self.errors.of("cannot be read", why))
    }
}

impl StateIterator for RocksIterator<'_> {
    fn current(&self) -> Option<(&[u8], &[u8])> {
        self.inner.item()
    }

    fn advance(&mut self) -> StateResult<()> {
        if self.reverse {
            self.inner.prev();
        } else {
            self.inner.next();
        }
        if self.inner.valid() { Ok(()) } else { self.check() }
    }

    fn exceeds_cache(&self) -> bool {
        // The properties take locks, and the cache grows only when a block is read.
        let has_read = BLOCK_READS.with(|(counters, last)| {
            let reads = counters.metric(PerfMetric::BlockReadCount);
            last.replace(reads) != reads
        });
        let property = |name: &str| self.db.property_int_value(name).ok().flatten().unwrap_or(0);
        has_read
            && property("rocksdb.block-cache-usage")
                > property("rocksdb.block-cache-capacity") + MAX_CACHE_EXCESS_BYTES
    }
}
