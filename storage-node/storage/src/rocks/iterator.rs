//! Iterators over the state database.

use std::cell::Cell;
use std::sync::atomic::{AtomicUsize, Ordering};

use rocksdb::perf::{PerfContext, PerfMetric};
use rocksdb::{DB, DBRawIterator};
use state_machine::engine::{SeekResult, StateError, StateIterator, StateResult, StateSeeker};
use state_machine::keys::KeyRange;

use super::shared::Shared;
use crate::options::MIN_BLOB_BYTES;

/// How much pinned blocks may add to the capacity of the block cache.
const MAX_CACHE_EXCESS_BYTES: u64 = 16 << 20;

/// This much takes about half a millisecond to read.
const READ_BUDGET_BYTES: usize = 256 << 10;
const KEY_BYTES: usize = 256;

thread_local! {
    /// The counters of this thread, and how many blocks it had read at its last look at the cache.
    static BLOCK_READS: (PerfContext, Cell<u64>) = Default::default();
}

/// How much was read without blocking. Each key, and each end of a range, counts as [`KEY_BYTES`].
#[derive(Debug, Default)]
pub(crate) struct ReadBudget(AtomicUsize);

pub(super) struct RocksIterator<'a> {
    pub db: &'a DB,
    pub inner: DBRawIterator<'a>,
    pub reverse: bool,
    pub shared: &'a Shared,
    pub budget: Option<&'a ReadBudget>,
}

/// An iterator that gives up after a few deleted keys.
pub(super) struct RocksSeeker<'a> {
    pub inner: DBRawIterator<'a>,
    pub shared: &'a Shared,
    pub may_block: bool,
}

impl ReadBudget {
    pub(crate) fn spend(&self, value: Option<&[u8]>) -> StateResult<()> {
        let spent = self.0.fetch_add(KEY_BYTES + value.map_or(0, <[u8]>::len), Ordering::Relaxed);
        if spent > READ_BUDGET_BYTES { Err(StateError::WouldBlock) } else { Ok(()) }
    }
}

impl<'a> RocksIterator<'a> {
    pub(crate) fn start(mut self) -> StateResult<Box<dyn StateIterator + 'a>> {
        self.step(if self.reverse { DBRawIterator::seek_to_last } else { DBRawIterator::seek_to_first })?;
        Ok(Box::new(self))
    }

    /// An iterator stops at an error as it does at its end. So its status must be checked.
    fn step(&mut self, step: fn(&mut DBRawIterator<'a>)) -> StateResult<()> {
        match self.budget {
            Some(_) => step(&mut self.inner),
            None => self.shared.step(|| step(&mut self.inner)),
        }
        if !self.inner.valid() {
            self.inner.status().map_err(|why| self.shared.errors.of("cannot be read", why))?;
        }
        self.budget.map_or(Ok(()), |budget| budget.spend(self.inner.value()))
    }
}

impl StateSeeker for RocksSeeker<'_> {
    fn seek(&mut self, range: &KeyRange, reverse: bool) -> StateResult<SeekResult<'_>> {
        let mut seek = || {
            if !reverse {
                return self.inner.seek(&range.start);
            }
            self.inner.seek_for_prev(&range.end);
            if self.inner.key() == Some(&range.end) {
                self.inner.prev();
            }
        };
        if self.may_block {
            self.shared.step(seek);
        } else {
            seek();
        }
        match self.inner.item() {
            Some((key, value)) if range.start <= key && key < range.end => Ok(SeekResult::Found(key, value)),
            Some(_) => Ok(SeekResult::Empty),
            None => match self.inner.status().map_err(|why| self.shared.errors.of("cannot be read", why)) {
                Err(StateError::WouldBlock) => Ok(SeekResult::Unknown),
                status => status.map(|()| SeekResult::Empty),
            },
        }
    }
}

impl StateIterator for RocksIterator<'_> {
    fn current(&self) -> Option<(&[u8], &[u8])> {
        self.inner.item()
    }

    fn advance(&mut self) -> StateResult<()> {
        self.step(if self.reverse { DBRawIterator::prev } else { DBRawIterator::next })
    }

    fn exceeds_cache(&self) -> bool {
        // The properties take locks, and the cache grows only when a block or a blob is read.
        let has_read = BLOCK_READS.with(|(counters, last)| {
            let reads = counters.metric(PerfMetric::BlockReadCount);
            last.replace(reads) != reads
        });
        let property = |name: &str| self.db.property_int_value(name).ok().flatten().unwrap_or(0);
        (has_read || self.inner.value().is_some_and(|value| value.len() as u64 >= MIN_BLOB_BYTES))
            && property("rocksdb.block-cache-usage")
                > property("rocksdb.block-cache-capacity") + MAX_CACHE_EXCESS_BYTES
    }
}
