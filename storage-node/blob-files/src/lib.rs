//! What the Rust bindings of RocksDB lack for blob files: their list, the size of the blobs in a key range, and
//! the verification of a file. The tests are those of the state database.

mod sizes;
mod verify;

pub use sizes::{list, record_sizes, sizes};
pub use verify::verify;
