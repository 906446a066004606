//! JSON patches of items, evaluated when they are applied.

use bytes::Bytes;
use proto::failure;
use proto::v1::modify_request::Change;
use proto::v1::{Failure, Reason};

use crate::item::StoredItem;
use crate::json::json_patch::JsonPatch;
use crate::json::merge_patch;
use crate::json::patch::PatchError;
use crate::json::text::Json;

/// Rejects an invalid patch before it is proposed.
pub fn check(change: &Change) -> Result<(), Failure> {
    match change {
        Change::MergePatch(patch) => parse_merge(patch).map(drop),
        Change::JsonPatch(patch) => parse_patch(patch).map(drop),
        _ => Ok(()),
    }
}

/// The value that results from a patch. `current` is `None` if there is no item.
pub(super) fn patched(
    current: Option<&StoredItem>,
    change: &Change,
    max_bytes: usize,
) -> Result<Bytes, Failure> {
    let value = current.map(|item| Json::parse(&item.value)).transpose().map_err(PatchError::NotJson);
    let done = match change {
        Change::MergePatch(patch) => {
            let patch = parse_merge(patch)?;
            value.and_then(|value| merge_patch::merge(value, patch, max_bytes))
        }
        Change::JsonPatch(patch) => {
            let patch = parse_patch(patch)?;
            value.and_then(|value| patch.apply(value.ok_or(PatchError::NoSuchKey)?, max_bytes))
        }
        _ => return Err(failure::invalid("the change is not a patch")),
    };
    done.map(Bytes::from).map_err(|error| patch_failure(&error))
}

fn parse_merge(patch: &[u8]) -> Result<Json<'_>, Failure> {
    Json::parse(patch).map_err(|error| failure::invalid(format!("the merge patch is not JSON: {error}")))
}

fn parse_patch(patch: &[u8]) -> Result<JsonPatch<'_>, Failure> {
    JsonPatch::parse(patch).map_err(failure::invalid)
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
