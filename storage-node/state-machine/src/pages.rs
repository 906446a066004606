//! The pages of collections, as replicas store them. Only the leader interprets them.

use bytes::Bytes;
use placement::{Bucket, TableId};

use crate::engine::Changes;
use crate::keys;

/// Beyond this size of their deletes, pages are dropped by a range deletion. Those slow down all reads until they
/// are compacted.
const MAX_SINGLE_DELETE_BYTES: usize = 32 << 10;
/// The memory of a delete without its key.
const DELETE_OVERHEAD_BYTES: usize = 96;

/// The number of a page, and its new content. None: the page is removed.
pub type PageChange = (u64, Option<Bytes>);

/// The pages of the collection under a key.
#[derive(Debug, Clone, Copy)]
pub struct PagesOf<'a> {
    pub table: TableId,
    pub bucket: Bucket,
    pub key: &'a [u8],
}

impl PagesOf<'_> {
    /// Drops the pages that are left over when an item with `old_count` pages is replaced by one with `new_count`.
    pub fn truncate(self, old_count: u64, new_count: u64, changes: &mut Changes) {
        let Self { table, bucket, key } = self;
        if single_delete_bytes(key, old_count, new_count) > MAX_SINGLE_DELETE_BYTES {
            changes.delete_range(keys::pages_between(table, bucket, key, new_count, old_count));
        } else {
            (new_count..old_count)
                .for_each(|before| changes.delete(keys::page(table, bucket, key, before + 1)));
        }
    }

    /// Writes or removes a page.
    pub fn change(self, (number, content): PageChange, changes: &mut Changes) {
        let key = keys::page(self.table, self.bucket, self.key, number);
        match content {
            Some(content) => changes.put(key, content),
            None => changes.delete(key),
        }
    }
}

/// An upper bound for the changes of [`PagesOf::truncate`]. It also holds if a later write keeps more pages.
pub fn truncation_bytes(key: &[u8], old_count: u64, new_count: u64) -> usize {
    single_delete_bytes(key, old_count, new_count).min(MAX_SINGLE_DELETE_BYTES)
}

fn single_delete_bytes(key: &[u8], old_count: u64, new_count: u64) -> usize {
    let count = usize::try_from(old_count.saturating_sub(new_count)).unwrap_or(usize::MAX);
    count.saturating_mul(DELETE_OVERHEAD_BYTES + key.len())
}
