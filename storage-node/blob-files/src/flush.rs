//! The flush option `allow_write_stall`.
#![expect(unsafe_code, reason = "the Rust bindings lack this option")]

use std::ffi::CStr;
use std::ptr;

use librocksdb_sys as ffi;
use rocksdb::{AsRawPtr as _, DB};

/// Flushes the memtables, and waits for that. [`DB::flush`] first waits until one more file in level 0 would
/// not slow down writes.
pub fn flush_allowing_write_stall(db: &DB) -> Result<(), String> {
    let mut error = ptr::null_mut();
    // SAFETY: all pointers are valid during the calls, and C++ keeps none.
    unsafe {
        let options = ffi::rocksdb_flushoptions_create();
        ffi::rocksdb_flushoptions_set_wait(options, 1);
        ffi::rocksdb_flushoptions_set_allow_write_stall(options, 1);
        ffi::rocksdb_flush(db.as_raw_ptr(), options, &raw mut error);
        ffi::rocksdb_flushoptions_destroy(options);
    }
    if error.is_null() {
        return Ok(());
    }
    // SAFETY: an error is a C string that the caller owns.
    unsafe {
        let message = CStr::from_ptr(error).to_string_lossy().into_owned();
        ffi::rocksdb_free(error.cast());
        Err(message)
    }
}
