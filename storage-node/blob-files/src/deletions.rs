//! Compactions of files with dense tombstones, with a switch for the files of level 0.
#![expect(unsafe_code, reason = "RocksDB offers this only in C++")]

use std::path::Path;

use librocksdb_sys::{rocksdb_options_t, rocksdb_t};
use rocksdb::{AsRawPtr as _, DB, Options};

/// A new file is compacted if one window of its keys is within these limits.
#[derive(Debug, Clone, Copy)]
#[repr(C)]
pub struct DeletionLimits {
    /// The number of keys in a row. The first one is a tombstone.
    pub window_keys: usize,
    /// How many of them may be live.
    pub max_live_keys: usize,
    /// About how many keys their range may have in all SST files. The compactions rewrite these.
    pub max_range_keys: u64,
    /// A range of at most this size may have more keys.
    pub small_range_bytes: u64,
}

unsafe extern "C" {
    fn trilith_add_deletion_collector(options: *mut rocksdb_options_t, limits: DeletionLimits);
    fn trilith_connect_deletion_collector(db: *mut rocksdb_t);
    fn trilith_set_compact_on_deletion_in_level0(db: *mut rocksdb_t, is_enabled: bool);
}

/// Opens a database that compacts its tombstones.
pub fn open_with_compact_on_deletion(
    options: &Options,
    path: &Path,
    limits: DeletionLimits,
) -> Result<DB, rocksdb::Error> {
    let options = options.clone();
    // SAFETY: the options are owned, and C++ does not keep the pointer.
    unsafe { trilith_add_deletion_collector(options.as_raw_ptr(), limits) }
    let db = DB::open(&options, path)?;
    // SAFETY: the database has the collector. The collector keeps the pointer, but no other database can use it,
    // because the options end here.
    unsafe { trilith_connect_deletion_collector(db.as_raw_ptr()) }
    Ok(db)
}

/// Sets whether that applies to the next files of level 0. At first it does.
pub fn set_compact_on_deletion_in_level0(db: &DB, is_enabled: bool) {
    // SAFETY: the pointer is valid during the call, and the switch is atomic.
    unsafe { trilith_set_compact_on_deletion_in_level0(db.as_raw_ptr(), is_enabled) }
}
