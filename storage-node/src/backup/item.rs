//! Items and pages as they are in backups. The pages of a collection follow its item.

use bytes::Bytes;
use placement::{Bucket, TableId};
use proto::v1::Item;
use state_machine::engine::{StateError, StateResult, StateView};
use state_machine::item::StoredItem;
use state_machine::keys::{self, KeyRange};

/// Reads the items and pages of a bucket. It can stop in the middle of a collection.
pub(super) struct BucketScan {
    table: TableId,
    pub bucket: Bucket,
    /// No earlier key is left.
    next_key: Bytes,
    /// The next page of this key. 0: its item is next.
    next_page: u64,
}

impl BucketScan {
    pub fn new(table: TableId, bucket: Bucket) -> Self {
        Self { table, bucket, next_key: Bytes::new(), next_page: 0 }
    }

    /// Visits the next items and pages until `bytes_left` is used up. Returns whether there are more. The
    /// state must be the same in all calls.
    pub fn read(
        &mut self,
        view: &dyn StateView,
        bytes_left: &mut usize,
        mut visit: impl FnMut(&Item),
    ) -> StateResult<bool> {
        let (table, bucket) = (self.table, self.bucket);
        let damaged = |why: String| {
            let what = format!("an item in bucket {} of table {table}", bucket.0);
            StateError::Damaged { what, why }
        };
        let start = keys::item(table, bucket, &self.next_key);
        let mut items = view.iterate(&KeyRange { start, ..keys::items_of(table, bucket) }, false)?;
        while let Some((record, value)) = items.current() {
            let key = Bytes::copy_from_slice(keys::user_key(record));
            self.next_key = key.clone();
            if *bytes_left == 0 {
                return Ok(true);
            }
            let item =
                StoredItem::decode(Bytes::copy_from_slice(value)).map_err(|why| damaged(why.to_string()))?;
            let page_count = item.page_count();
            if self.next_page == 0 {
                *bytes_left = bytes_left.saturating_sub(record.len() + value.len());
                visit(&item.into_raw_item(key.clone(), 0));
            }
            if page_count > 0 {
                let rest =
                    keys::pages_between(table, bucket, &key, self.next_page.saturating_sub(1), page_count);
                let mut pages = view.iterate(&rest, false)?;
                while let Some((record, content)) = pages.current() {
                    let (_, number) = keys::parse_page(record)
                        .ok_or_else(|| damaged("the key of a page is invalid".to_owned()))?;
                    if *bytes_left == 0 {
                        self.next_page = number;
                        return Ok(true);
                    }
                    *bytes_left = bytes_left.saturating_sub(record.len() + content.len());
                    visit(&Item::backup_page(key.clone(), number, Bytes::copy_from_slice(content)));
                    pages.advance()?;
                }
            }
            self.next_page = 0;
            items.advance()?;
        }
        Ok(false)
    }
}

#[cfg(test)]
mod tests {
    use proto::v1::ContentKind;
    use state_machine::engine::{Changes, StateEngine};
    use state_machine::memory::MemoryState;

    use super::*;

    #[test]
    fn pages_follow_their_item_with_steps_of_any_size() {
        let (table, bucket, state) = (TableId(1), Bucket(2), MemoryState::new());
        let header = Bytes::from([3_u64.to_be_bytes(), 9_u64.to_be_bytes()].concat());
        let mut changes = Changes::default();
        for (key, content) in [("", ContentKind::Hash), ("aa", ContentKind::List), ("b", ContentKind::Bytes)]
        {
            let item = StoredItem { version: 1, expires_at_ms: 0, content, value: header.clone() };
            changes.put(keys::item(table, bucket, key.as_bytes()), item.encode());
        }
        for (key, number) in [("", 1), ("", 3), ("aa", 1), ("aa", 2)] {
            changes.put(keys::page(table, bucket, key.as_bytes(), number), header.clone());
        }
        state.write(changes).unwrap();
        for step_bytes in [1, 50, 100, usize::MAX] {
            let (mut scan, mut found, mut has_more) = (BucketScan::new(table, bucket), Vec::new(), true);
            while has_more {
                let mut bytes_left = step_bytes;
                has_more = scan.read(&*state, &mut bytes_left, |item| found.push(item.clone())).unwrap();
            }
            let expected = [("", 0), ("", 1), ("", 3), ("aa", 0), ("aa", 1), ("aa", 2), ("b", 0)];
            let expected = expected.map(|(key, page)| (key.as_bytes(), page));
            assert!(found.iter().map(Item::backup_position).eq(expected), "{found:?}");
            assert!(found.iter().all(|item| item.value == header), "a value is hidden");
        }
    }
}
