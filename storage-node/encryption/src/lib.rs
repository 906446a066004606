//! Encryption of the data files of a node.
//!
//! ```text
//! key of the user ─▶ data key ─▶ Cipher ─▶ env         RocksDB databases
//!                                      ├─▶ DataFile    snapshots, and files of RocksDB
//!                                      └─▶ records     batches in segments of the Raft log
//! ```
//!
//! The cipher hides contents, but does not detect changes: all of these files have checksums. The
//! unsafe code is in [`env`] and its C++ part, which also has [`verify_sst`].

mod cipher;
mod env;
mod file;
mod key;

#[cfg(test)]
mod tests;

pub use cipher::{Cipher, NONCE_BYTES, NoRandomness};
pub use env::verify_sst;
pub use file::{DataFile, PREFIX_BYTES};
pub use key::{KeyError, OpenedKey, UserKeys};
