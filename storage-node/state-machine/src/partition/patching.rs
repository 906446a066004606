//! JSON patches of items.

use bytes::Bytes;
use json::json_patch::JsonPatch;
use json::merge_patch;
use json::patch::PatchError;
use json::text::Json;
use json::tree::{MAX_TREE_BYTES, max_tree_bytes};
use proto::failure;
use proto::v1::modify_request::Change;
use proto::v1::{Failure, Reason};

/// A valid patch.
#[derive(Debug)]
pub enum Patch<'a> {
    Merge(Json<'a>),
    /// The operations, and their text.
    Operations(JsonPatch<'a>, &'a [u8]),
}

impl<'a> Patch<'a> {
    pub fn parse(change: &'a Change) -> Result<Self, Failure> {
        match change {
            Change::MergePatch(text) => Json::parse(text)
                .map(Self::Merge)
                .map_err(|error| failure::invalid(format!("the merge patch is not JSON: {error}"))),
            Change::JsonPatch(text) => {
                Ok(Self::Operations(JsonPatch::parse(text).map_err(failure::invalid)?, text))
            }
            _ => Err(failure::invalid("the change is not a patch")),
        }
    }

    pub(super) fn operations(&self) -> usize {
        match self {
            Self::Merge(_) => 1,
            Self::Operations(patch, _) => patch.operations(),
        }
    }

    /// An upper bound for the memory of the parsed value and of the result. Each copy can double them.
    pub(super) fn max_memory_bytes(&self, value: &[u8], max_bytes: usize) -> usize {
        let (text, copies) = match self {
            Self::Merge(patch) => (patch.text().as_bytes(), 0),
            Self::Operations(patch, text) => (*text, patch.copies()),
        };
        let factor = 2_usize.saturating_pow(u32::try_from(copies).unwrap_or(u32::MAX));
        let tree_bytes = (max_tree_bytes(value) + max_tree_bytes(text)).saturating_mul(factor);
        let result_bytes = (value.len() + text.len()).saturating_mul(factor);
        tree_bytes.min(MAX_TREE_BYTES).saturating_add(result_bytes.min(max_bytes))
    }

    /// The patched value. `value` is `None` if there is no item. `work` receives the bytes that were read and moved.
    pub(super) fn apply(
        &self,
        value: Option<&'a [u8]>,
        max_bytes: usize,
        work: &mut usize,
    ) -> Result<Bytes, Failure> {
        let value = value.map(Json::parse).transpose().map_err(PatchError::NotJson);
        let patched = value.and_then(|value| match self {
            Self::Merge(patch) => merge_patch::merge(value, *patch, max_bytes),
            Self::Operations(patch, _) => patch.apply(value.ok_or(PatchError::NoSuchKey)?, max_bytes, work),
        });
        patched.map(Bytes::from).map_err(|error| patch_failure(&error))
    }
}

fn patch_failure(error: &PatchError) -> Failure {
    let reason = match error {
        PatchError::NoSuchKey => Reason::NoSuchKey,
        PatchError::NotJson(_) => Reason::NotJson,
        PatchError::NoSuchPath { .. } => Reason::NoSuchPath,
        PatchError::TestFailed { .. } => Reason::PatchTestFailed,
        PatchError::TooLong => Reason::ResultTooLarge,
        PatchError::TooDeep => Reason::ResultTooDeep,
        PatchError::TooMuchWork | PatchError::TooManyParts => Reason::PatchTooExpensive,
    };
    Failure::new(reason, error.to_string())
}

#[cfg(test)]
mod tests;
