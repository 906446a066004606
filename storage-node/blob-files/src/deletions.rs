//! Compactions of files with many deleted keys in a row, with a switch for the files of level 0.
#![expect(unsafe_code, reason = "RocksDB offers this only in C++")]

use librocksdb_sys::{rocksdb_options_t, rocksdb_t};
use rocksdb::{AsRawPtr as _, DB, Options};

unsafe extern "C" {
    fn trilith_compact_on_deletion(options: *mut rocksdb_options_t, window: usize, deletions: usize);
    fn trilith_set_compact_on_deletion_in_level0(db: *mut rocksdb_t, is_enabled: bool);
}

/// Makes the database compact a new file if any `window` keys in a row have this many deletions.
pub fn compact_on_deletion(options: &mut Options, window: usize, deletions: usize) {
    // SAFETY: the options are borrowed exclusively, and C++ does not keep the pointer.
    unsafe { trilith_compact_on_deletion(options.as_raw_ptr(), window, deletions) }
}

/// Sets whether that applies to the next files of level 0. At first it does.
pub fn set_compact_on_deletion_in_level0(db: &DB, is_enabled: bool) {
    // SAFETY: the pointer is valid during the call, and the switch is atomic.
    unsafe { trilith_set_compact_on_deletion_in_level0(db.as_raw_ptr(), is_enabled) }
}
