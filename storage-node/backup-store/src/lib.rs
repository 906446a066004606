//! Backups: their files, and the stores that hold them. Nodes write and read them, and the command line
//! reads them without a cluster.
//!
//! ```text
//!   STORE/<cluster>/
//!     backups/<id>                           BackupManifest: written last, so it only lists complete files
//!     started/<id>                           the same without files, until the backup is complete
//!     completed/<id>                         empty: the backup must have a manifest
//!     data/<id>/<table>/<first>-<last>       the items of these buckets
//!     increments/…, changes/…, marks/…       continuous backups: see [`increments`]
//!     damaged/<path>                         empty: a reader has found this file damaged or missing
//!     encrypted                              empty: nodes without a key must not write plain files
//!     mounted                                empty, only in folders: this is not a bare mount point
//!     names/<name>                           empty: the name of the cluster, for readers without its key
//!
//!   every file    header │ block … │ last block │ trailer
//!     header      "TRILITHB" │ format u8 (1) │ cipher u8 │ salt 16 bytes
//!     block       stored length u32 │ plain length u32 │ CRC32C u32 of lengths and content │ content
//!     last block  the manifest, or the BackupFooter of a data file
//!     trailer     offset of the last block u64 │ CRC32C u32 of these 8 bytes
//! ```
//!
//! Integers are big-endian. The blocks of a data file have items of one bucket each, as length-delimited
//! [`proto::v1::Item`] messages in key order, up to about 1 MiB before compression. The footer lists the
//! blocks of each bucket. A table with a single order has all items under its first bucket. A block is compressed with
//! LZ4 unless that would make it larger. The tree nodes of a collection follow its item, also across blocks: see
//! [`proto::v1::Item::backup_tree_node`].
//!
//! Cipher 0 means none, and the salt is zero. Cipher 1 is AES-256-GCM: the key of the file is the
//! HMAC-SHA256 of the salt with the key of the store, which is the SHA-256 hash of a line in its file.
//! The nonce is the number of the block, from 0, or 2^64 - 1 for the last block. The lengths of a block are
//! authenticated with it.
//!
//! **Every later release reads this format.** `e2e/fixtures/backup-1` is a backup of format 1.
//!
//! Start reading in [`catalog`]. [`Inventory`] knows what can be restored.

mod block;
mod bucket_digest;
mod catalog;
mod clusters;
mod damage;
mod data_file;
mod encryption;
mod file_format;
pub mod id;
mod increment_log;
pub mod increments;
mod inventory;
mod restore_plan;
mod retention;
mod schedule;
mod store;
mod store_url;
#[cfg(test)]
mod tests;

pub use bucket_digest::BucketDigest;
pub use catalog::Catalog;
pub use data_file::{BucketReader, DataFileEncoder, DataFileReader};
pub use increment_log::IncrementLog;
pub use internal::restore::format_time;
pub use inventory::Inventory;
pub use restore_plan::{ClusterPlan, SavedMetadata, TablePlan};
pub use retention::Retention;
pub use schedule::Schedule;
pub use store::{BackupError, Store};
pub use store_url::{BadStoreUrl, StoreUrl};
