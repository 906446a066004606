//! The filter and the projection of a scan.
//!
//! A filter reads the value of each item, also of those that it rejects. So a page also ends after
//! a limited amount of work. It then reports the last key that was examined.

use bytes::Bytes;
use internal::ScanPageRequest;
use json::filter::Filter;
use json::projection::{Projection, ProjectionError};
use json::text::Json;
use proto::failure;
use proto::v1::{ContentKind, Failure};

use super::execution::JSON_WORK_PER_BYTE;
use super::parts;
use crate::item::StoredItem;

/// Limit on the items that one partition examines for a page.
const MAX_PAGE_ITEMS: u64 = 10_000;
/// Limit on the bytes of values that it reads for a page. The last item may exceed it.
pub(super) const MAX_PAGE_WORK_BYTES: usize = 16 << 20;

/// The filter and the projection of a scan, and the work done for the current page.
#[derive(Debug, Default)]
pub struct Selection {
    filter: Option<Filter>,
    projection: Option<Projection>,
    items: u64,
    work: usize,
}

impl Selection {
    /// Parses a filter and paths.
    pub fn of(filter: &str, paths: &[String]) -> Result<Self, Failure> {
        let invalid = |why: String| failure::invalid(why);
        let filter = match filter {
            "" => None,
            text => Some(Filter::parse(text).map_err(|error| invalid(error.to_string()))?),
        };
        Ok(Self { filter, projection: parts::projection_of(paths)?, items: 0, work: 0 })
    }

    /// Parses the filter and the paths of a page request.
    pub(crate) fn of_page(request: &ScanPageRequest) -> Result<Self, Failure> {
        Self::of(&request.filter, &request.paths)
    }

    /// Whether there is a filter or a projection.
    pub fn is_active(&self) -> bool {
        self.filter.is_some() || self.projection.is_some()
    }

    /// Whether the page has reached a limit on its work.
    pub(crate) fn is_exhausted(&self) -> bool {
        self.items >= MAX_PAGE_ITEMS || self.work >= MAX_PAGE_WORK_BYTES
    }

    /// Counts a value that needs no selection. A page of only keys reads them too.
    pub(crate) fn count_read(&mut self, bytes: usize) {
        self.work = self.work.saturating_add(bytes);
    }

    /// The selected part of an item; `None` if the filter rejects the item.
    pub(crate) fn select(&mut self, item: StoredItem) -> Result<Option<StoredItem>, Failure> {
        self.items += 1;
        let length = item.value.len();
        if let Some(filter) = &self.filter {
            self.work += checked_bytes(filter.max_work(length), &item)?;
            if !filter.matches(item.visible_value()) {
                return Ok(None);
            }
        }
        // A collection has no parts, and keeps its type and its length.
        let Some(projection) = self.projection.as_ref().filter(|_| item.collection().is_none()) else {
            return Ok(Some(item));
        };
        self.work += checked_bytes(projection.max_work(length), &item)?;
        Ok(Some(match projection.apply(&item.value, MAX_PAGE_WORK_BYTES) {
            Ok(part) if !part.is_empty() => parts::part_of(item, part),
            Err(why @ ProjectionError::TooLarge(_)) => return Err(parts::too_large(why)),
            Ok(_) | Err(ProjectionError::NotJson(_)) => {
                StoredItem { value: Bytes::new(), content: ContentKind::Bytes, ..item }
            }
        }))
    }
}

/// What the work for one value counts for its page.
fn checked_bytes(work: usize, item: &StoredItem) -> Result<usize, Failure> {
    match parts::check_work(work) {
        Ok(()) => Ok(work / JSON_WORK_PER_BYTE),
        // Such a value is only parsed.
        Err(_) if Json::parse(item.visible_value()).is_err() => Ok(item.value.len()),
        Err(failure) => Err(failure),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_json_value_can_need_too_much_work() {
        let mut selection = Selection::of(&["$.a == 1"; 100].join(" or "), &[]).unwrap();
        let mut select = |byte| {
            let value = vec![byte; 1 << 20].into();
            selection.select(StoredItem { version: 1, expires_at_ms: 0, content: ContentKind::Bytes, value })
        };
        assert!(matches!(select(b'x'), Ok(None)));
        assert!(select(b'1').is_err());
    }
}
