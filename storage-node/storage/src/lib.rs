//! The state database: everything that the groups of a node have applied.
//!
//! Writes are not synced. A group's progress is written in the same batch as the data that it
//! belongs to, and memtables are flushed in order. So a crash always leaves a prefix of what was
//! applied. The log replays the rest: it is purged only up to what was flushed.

pub mod damage;
pub mod disk;
mod errors;
mod files;
mod large_values;
mod level0;
mod options;
pub mod prefetch;
mod read_cache;
mod rocks;
pub mod testing;

#[cfg(test)]
mod measurements;
#[cfg(test)]
mod tests;

pub use files::{StateFile, StateFiles};
pub(crate) use options::compaction_headroom;
pub use options::{MIN_BLOB_BYTES, RocksStateOptions};
pub use read_cache::ReadCache;
pub use rocks::RocksState;
