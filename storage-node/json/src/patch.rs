//! The errors of both patch formats, and the encoding of the patched value.

use thiserror::Error;

use super::text::{JsonError, MAX_DEPTH};
use super::tree::Tree;

/// Why a patch failed. A failed patch changes nothing.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum PatchError {
    /// The key does not exist.
    #[error("the key does not exist: a JSON patch needs an existing value")]
    NoSuchKey,
    /// The current value is not JSON.
    #[error("the value is not JSON: {0}")]
    NotJson(JsonError),
    /// A path does not exist in the value.
    #[error("operation {operation} ({what}) failed: {why}")]
    NoSuchPath {
        /// The index of the operation, from 0.
        operation: usize,
        /// The operation and its path.
        what: String,
        /// What is missing.
        why: String,
    },
    /// The value at a path differs from the value of a `test` operation.
    #[error("operation {operation} (test {path}) failed: the value is different")]
    TestFailed {
        /// The index of the operation, from 0.
        operation: usize,
        path: String,
    },
    /// The new value would be too long.
    #[error("the patched value would exceed the size limit")]
    TooLong,
    /// The new value would have too many levels.
    #[error("the patched value would have more than {MAX_DEPTH} levels")]
    TooDeep,
    /// The patch would block other operations for too long.
    #[error("the patch takes too much work for a value of this length: split it into several patches")]
    TooMuchWork,
    /// The patch would take too much memory.
    #[error("the arrays and objects that the patch changes have too many parts: write the whole value")]
    TooManyParts,
}

/// Encodes the patched value, if it has at most `max_bytes` bytes and not too many levels.
pub(crate) fn encode(tree: &Tree<'_>, max_bytes: usize) -> Result<Vec<u8>, PatchError> {
    let extent = tree.size();
    if extent.bytes > max_bytes {
        return Err(PatchError::TooLong);
    }
    if extent.depth > MAX_DEPTH {
        return Err(PatchError::TooDeep);
    }
    let mut out = Vec::with_capacity(extent.bytes);
    tree.write(&mut out);
    Ok(out)
}
