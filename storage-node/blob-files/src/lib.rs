//! What the Rust bindings of RocksDB lack for blob files: their list, the size of the blobs in a key range, and
//! the verification of a file. They also lack an option of flushes, and one of compactions. The tests are those of
//! the state database.

mod deletions;
mod flush;
mod sizes;
mod verify;

pub use deletions::{DeletionLimits, open_with_compact_on_deletion, set_compact_on_deletion_in_level0};
pub use flush::flush_allowing_write_stall;
pub use sizes::{all_file_bytes, list, record_sizes, sizes};
pub use verify::verify;
