//! What the Rust bindings of RocksDB lack for blob files: their list, the size of the blobs in a key range, and
//! the verification of a file. They also lack one option of flushes. The tests are those of the state database.

mod flush;
mod sizes;
mod verify;

pub use flush::flush_allowing_write_stall;
pub use sizes::{list, record_sizes, sizes};
pub use verify::verify;
