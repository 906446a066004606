//! Estimates the reads from the disk that a replay of the log would need after a crash.
//!
//! The size of the log does not tell: a delete reads the item whose index entries it removes, and one entry of an
//! index build reads a thousand items. The estimate changes no state.

use crate::item::StoredItem;

/// A network disk transfers about this much in the time of one read.
const BYTES_PER_READ: usize = 32 << 10;
/// The claims of unique values are not prefetched, so each takes as long as this many parallel reads.
const READS_PER_CLAIM: usize = 4;

#[derive(Debug, Default)]
pub struct ReplayReads {
    /// A replay writes the later versions itself, and then finds them in the memtable.
    pub flushed_revision: u64,
    count: u64,
}

impl ReplayReads {
    /// The reads since the last call.
    pub fn take(&mut self) -> u64 {
        std::mem::take(&mut self.count)
    }

    /// Records the read of an item that a write replaces.
    pub(super) fn record_item(&mut self, item: &StoredItem, unique_indexes: usize) {
        if item.version <= self.flushed_revision {
            self.count += (1 + item.value.len() / BYTES_PER_READ + unique_indexes * READS_PER_CLAIM) as u64;
        }
    }

    /// Records a step of an index build.
    pub(super) fn record_build(&mut self, max_items: u32) {
        self.count += u64::from(max_items);
    }
}
