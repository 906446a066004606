//! The encrypted environment of RocksDB, and the verification of its files. RocksDB calls the functions of
//! the cipher from any thread.
#![expect(unsafe_code, reason = "RocksDB offers both only in C++")]

use std::ffi::{CStr, CString, c_char, c_void};
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;
use std::{ptr, slice};

use aes::Aes256;
use librocksdb_sys::rocksdb_env_t;
use rocksdb::Env;

use crate::cipher::{Cipher, Nonce};
use crate::file::{PREFIX_BYTES, create_prefix, read_prefix};

/// `trilith_cipher` in env.cc.
#[repr(C)]
struct Functions {
    state: *const c_void,
    prefix_bytes: usize,
    release: unsafe extern "C" fn(*const c_void),
    create_prefix: unsafe extern "C" fn(*mut u8) -> bool,
    read_prefix: unsafe extern "C" fn(*const u8, usize, *mut u8) -> bool,
    apply: unsafe extern "C" fn(*const c_void, *const u8, u64, *mut u8, usize),
}

unsafe extern "C" {
    fn trilith_encrypted_env(functions: *const Functions) -> *mut rocksdb_env_t;
    fn trilith_verify_sst(
        functions: *const Functions,
        path: *const c_char,
        direct_reads: bool,
        error: *mut u8,
        error_bytes: usize,
    ) -> bool;
}

/// Verifies the checksums of all blocks in an SST file. Direct reads bypass the page cache, but not all
/// file systems support them. The error is the message of RocksDB.
pub fn verify_sst(path: &Path, cipher: Option<&Cipher>, direct_reads: bool) -> Result<(), String> {
    let path = CString::new(path.as_os_str().as_bytes()).map_err(|error| error.to_string())?;
    let functions = cipher.map(Cipher::functions);
    let functions = functions.as_ref().map_or(ptr::null(), ptr::from_ref);
    let mut error = [0; 1024];
    // SAFETY: all pointers are valid during the call, and C++ keeps none. It owns and releases the state.
    if unsafe { trilith_verify_sst(functions, path.as_ptr(), direct_reads, error.as_mut_ptr(), error.len()) }
    {
        return Ok(());
    }
    Err(CStr::from_bytes_until_nul(&error).unwrap_or_default().to_string_lossy().into_owned())
}

impl Cipher {
    /// An environment for databases whose files are all encrypted. They cannot be memory-mapped.
    pub fn env(&self) -> Env {
        let functions = self.functions();
        // SAFETY: C++ copies the functions and owns the state, until it releases it. The environment
        // is new, and only `Env` deletes it.
        unsafe { Env::from_raw(trilith_encrypted_env(&raw const functions)) }
    }

    /// The receiver must release the state.
    fn functions(&self) -> Functions {
        Functions {
            state: self.clone().into_raw().cast(),
            prefix_bytes: PREFIX_BYTES,
            release,
            create_prefix: create,
            read_prefix: read,
            apply,
        }
    }
}

/// SAFETY: `state` is from `Cipher::into_raw`, and is not used afterwards.
unsafe extern "C" fn release(state: *const c_void) {
    drop(unsafe { Cipher::from_raw(state.cast::<Aes256>()) });
}

/// SAFETY: `prefix` has `PREFIX_BYTES` bytes.
unsafe extern "C" fn create(prefix: *mut u8) -> bool {
    let Ok((created, _)) = create_prefix() else { return false };
    unsafe { slice::from_raw_parts_mut(prefix, PREFIX_BYTES) }.copy_from_slice(&created);
    true
}

/// SAFETY: `prefix` has `length` bytes, and `nonce` has as many as a [`Nonce`].
unsafe extern "C" fn read(prefix: *const u8, length: usize, nonce: *mut u8) -> bool {
    if prefix.is_null() {
        return false;
    }
    let prefix = unsafe { slice::from_raw_parts(prefix, length) };
    // A power failure can leave zeros in a file that has no contents yet.
    let is_new = length == PREFIX_BYTES && prefix.iter().all(|byte| *byte == 0);
    let Some(found) = read_prefix(prefix).or(is_new.then_some(Nonce::default())) else { return false };
    unsafe { nonce.cast::<Nonce>().write_unaligned(found) };
    true
}

/// SAFETY: `state` is from `Cipher::into_raw`, `nonce` points to a [`Nonce`], and only this call
/// uses the `length` bytes of `data`.
unsafe extern "C" fn apply(
    state: *const c_void,
    nonce: *const u8,
    offset: u64,
    data: *mut u8,
    length: usize,
) {
    if length > 0 {
        let (key, nonce) = unsafe { (&*state.cast::<Aes256>(), nonce.cast::<Nonce>().read_unaligned()) };
        crate::cipher::apply(key, &nonce, offset, unsafe { slice::from_raw_parts_mut(data, length) });
    }
}
