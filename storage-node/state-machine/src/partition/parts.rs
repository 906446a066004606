//! Reads of parts of JSON values, selected by paths.

use bytes::Bytes;
use json::projection::{Projection, ProjectionError};
use proto::failure;
use proto::v1::{ContentKind, Failure, GetRequest, Item, Reason};

use crate::item::StoredItem;

/// Limit on the work of a filter, or of the paths of a read, for one value. It takes a few seconds at most.
const MAX_VALUE_WORK: usize = 1 << 30;

/// The item as a get requests it. A part of a value may have at most `max_bytes` bytes.
pub fn show(item: StoredItem, get: &GetRequest, clock_ms: u64, max_bytes: usize) -> Result<Item, Failure> {
    let key = get.key.clone();
    if get.without_value {
        return Ok(item.into_item_without_value(key, clock_ms));
    }
    if item.collection().is_some() {
        return Err(super::operations::unsuitable(Reason::WrongType));
    }
    let projection = projection_of(&get.paths)?;
    match projection {
        None => Ok(item.into_item(key, clock_ms)),
        Some(projection) => {
            check_work(projection.max_work(item.value.len()))?;
            let part = projection.apply(&item.value, max_bytes).map_err(|why| match why {
                ProjectionError::NotJson(why) => {
                    let message =
                        format!("paths select parts of JSON values, and this value is not JSON: {why}");
                    Failure::new(Reason::NotJson, message)
                }
                ProjectionError::TooLarge(_) => too_large(why),
            })?;
            Ok(part_of(item, part).into_item(key, clock_ms))
        }
    }
}

/// The most work of [`show`] for a value of this length, in addition to its read.
pub fn work_of(get: &GetRequest, length: usize) -> usize {
    let projection = projection_of(&get.paths).ok().flatten().filter(|_| !get.without_value);
    projection.map_or(0, |projection| projection.max_work(length))
}

/// Rejects a filter or paths that would take too long for one value, or for one batch.
pub fn check_work(work: usize) -> Result<(), Failure> {
    if work > MAX_VALUE_WORK {
        let message = "the paths have too many steps for values of this size: request fewer at once, or use a shorter filter";
        return Err(failure::invalid(message));
    }
    Ok(())
}

/// The error of a read whose paths select too much.
pub(crate) fn too_large(why: ProjectionError) -> Failure {
    failure::invalid(format!("{why}: request fewer paths at once"))
}

/// The item with a part of its value in place of the value.
pub(crate) fn part_of(item: StoredItem, part: Vec<u8>) -> StoredItem {
    StoredItem { value: Bytes::from(part), content: ContentKind::Json, ..item }
}

/// Parses the paths of a request.
pub fn projection_of(paths: &[String]) -> Result<Option<Projection>, Failure> {
    Projection::parse(paths).map_err(failure::invalid)
}
