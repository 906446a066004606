//! The list of blob files, and the sizes of blobs by key. RocksDB's own estimate assumes that all values have the
//! same size. So each SST file records samples, as in `TiKV`.
#![expect(unsafe_code, reason = "RocksDB offers this only in C++")]

use std::ffi::c_void;
use std::slice;

use librocksdb_sys::{rocksdb_options_t, rocksdb_t};
use rocksdb::{AsRawPtr as _, DB, Options};

type Append = unsafe extern "C" fn(*mut c_void, *const u8, usize);
type Push = unsafe extern "C" fn(*mut c_void, u64, u64);

unsafe extern "C" {
    fn trilith_all_file_bytes(db: *mut rocksdb_t) -> u64;
    fn trilith_record_blob_sizes(options: *mut rocksdb_options_t, prefix_bytes: usize);
    fn trilith_blob_sizes(db: *mut rocksdb_t, append: Append, out: *mut c_void) -> bool;
    fn trilith_blob_files(db: *mut rocksdb_t, push: Push, out: *mut c_void);
}

/// Makes new SST files record the sizes of their blobs. The sizes are exact for each key prefix of this length.
pub fn record_sizes(options: &mut Options, prefix_bytes: usize) {
    // SAFETY: the options are borrowed exclusively, and C++ does not keep the pointer.
    unsafe { trilith_record_blob_sizes(options.as_raw_ptr(), prefix_bytes) }
}

/// Samples of the keys in all SST files, unsorted. Each has the bytes of the blobs of its file since the previous
/// one, up to about 4 MiB. Long keys are shortened. None: a file cannot be read.
pub fn sizes(db: &DB) -> Option<Vec<(Vec<u8>, u64)>> {
    /// SAFETY: `out` is the vector below, and `data` has `length` bytes.
    unsafe extern "C" fn append(out: *mut c_void, data: *const u8, length: usize) {
        unsafe { (*out.cast::<Vec<u8>>()).extend_from_slice(slice::from_raw_parts(data, length)) }
    }
    let mut encoded = Vec::<u8>::new();
    // SAFETY: all pointers are valid during the call, and C++ keeps none.
    unsafe { trilith_blob_sizes(db.as_raw_ptr(), append, (&raw mut encoded).cast()) }.then_some(())?;
    let mut rest = &encoded[..];
    let mut samples = Vec::new();
    while let Some(length) = rest.split_off_first() {
        let key = rest.split_off(..usize::from(*length))?.to_vec();
        samples.push((key, u64::from_le_bytes(rest.split_off(..8)?.try_into().ok()?)));
    }
    Some(samples)
}

/// The number and the size of each blob file that is in use.
pub fn list(db: &DB) -> Vec<(u64, u64)> {
    /// SAFETY: `out` is the vector below.
    unsafe extern "C" fn push(out: *mut c_void, number: u64, bytes: u64) {
        unsafe { (*out.cast::<Vec<(u64, u64)>>()).push((number, bytes)) }
    }
    let mut files = Vec::<(u64, u64)>::new();
    // SAFETY: all pointers are valid during the call, and C++ keeps none.
    unsafe { trilith_blob_files(db.as_raw_ptr(), push, (&raw mut files).cast()) };
    files
}

/// The size of all complete SST and blob files, also of those that no version of the database has.
pub fn all_file_bytes(db: &DB) -> u64 {
    // SAFETY: the pointer is valid during the call, and the file manager has a lock.
    unsafe { trilith_all_file_bytes(db.as_raw_ptr()) }
}
