//! Queries of a partition's indexes. They do not go through the log.
//!
//! The value ranges are read one after another. Each is read across all buckets,
//! as in a scan. To return keys or a count, the index entry is enough, except for items with
//! several values and for long strings: there the item itself is read.

use bytes::Bytes;
use internal::{IndexHit, IndexPage, IndexPageRequest, IndexPosition};
use proto::v1::{ContentKind, Item};

use super::descriptor::Descriptor;
use super::indexes::{ENTRY_IS_ONE_OF_MANY, ENTRY_IS_TRUNCATED, parse_entry};
use super::ordered_keys::OrderedKeys;
use super::overlay::read_item;
use super::read::Clocks;
use super::selection::MAX_PAGE_WORK_BYTES;
use crate::engine::{StateError, StateResult, StateView};
use crate::index::extract::extract;
use crate::index::value::length_in;
use crate::index::{Definition, ValueRange};
use crate::item::{StoredItem, is_due};
use crate::keys::{self, MultiBucketRange};

/// A page ends after this many entries, whether they match or not.
const MAX_PAGE_ENTRIES: u64 = 50_000;

pub struct IndexQuery<'a> {
    /// The index.
    pub definition: &'a Definition,
    /// The value ranges to read, in the order of the values.
    pub ranges: &'a [ValueRange],
    /// The requested page.
    pub request: &'a IndexPageRequest,
    /// The clocks of the read.
    pub clocks: Clocks,
}

/// The items that a page has read. An item with several values is read for each of them.
#[derive(Default)]
struct ItemReads {
    count: u64,
    bytes: usize,
}

/// One page of the partition's results, ordered by value and then by key.
pub fn index_page(
    state: &dyn StateView,
    descriptor: &Descriptor,
    question: &IndexQuery<'_>,
) -> StateResult<IndexPage> {
    let mut page = IndexPage::default();
    let mut bytes = 0;
    let mut reads = ItemReads::default();
    let reverse = question.request.reverse;
    let table = descriptor.table;
    let buckets = descriptor.buckets;
    let index = question.definition.id;
    for (start, end) in question.remaining_ranges() {
        let keys = keys::index_entries(table, buckets.first, index, &start, &end).within_bucket();
        let range = MultiBucketRange { table, buckets, keys };
        let mut entries = OrderedKeys::new(state, range, reverse, question.request.limit);
        while let Some((entry, value)) = entries.next()? {
            let request = question.request;
            let full = page.hits.len() as u64 == request.limit || bytes >= request.max_bytes;
            let is_exhausted = page.entries == MAX_PAGE_ENTRIES || reads.bytes >= MAX_PAGE_WORK_BYTES;
            if is_exhausted || (full && !request.count_only) {
                page.more = true;
                break;
            }
            page.entries += 1;
            let position = question.parse_position(keys::parse_index_entry(entry), descriptor)?;
            if let Some(item) = question.matching_item(state, descriptor, &position, value, &mut reads)? {
                page.count += 1;
                if !request.count_only {
                    bytes += (item.key.len() + item.value.len()) as u64 + 32;
                    page.hits.push(IndexHit { value: position.value.clone(), item: Some(item) });
                }
            }
            page.last = Some(position);
        }
        entries.finish(|| keys::all_index_entries(table, buckets.first, index).within_bucket());
        if page.more {
            break;
        }
    }
    Ok(IndexPage { items: reads.count, ..page })
}

impl IndexQuery<'_> {
    /// The ranges that are still to be read, as bounds of entries, in reading order.
    fn remaining_ranges(&self) -> Vec<(Bytes, Bytes)> {
        let mut ranges: Vec<(Bytes, Bytes)> =
            self.ranges.iter().map(|range| (range.start.clone(), range.end.clone())).collect();
        // Long strings that differ only after the indexed part have the same range.
        ranges.dedup();
        if self.request.reverse {
            ranges.reverse();
        }
        if let Some(IndexPosition { value, key }) = &self.request.after {
            // All ranges share these bounds, because a client can forge a long one.
            let next = Bytes::from([&value[..], key, &[0]].concat());
            let last = next.slice(..next.len() - 1);
            for (start, end) in &mut ranges {
                match self.request.reverse {
                    true => *end = end.clone().min(last.clone()),
                    false => *start = start.clone().max(next.clone()),
                }
            }
        }
        ranges.retain(|(start, end)| start < end);
        ranges
    }

    fn parse_position(&self, entry: &[u8], descriptor: &Descriptor) -> StateResult<IndexPosition> {
        let length = length_in(self.definition.kind, entry);
        let (value, key) =
            length.and_then(|length| entry.split_at_checked(length)).ok_or_else(|| StateError::Damaged {
                what: format!("an entry of index {} of table {}", self.definition.name, descriptor.table),
                why: "its value has no end".to_owned(),
            })?;
        Ok(IndexPosition { value: Bytes::copy_from_slice(value), key: Bytes::copy_from_slice(key) })
    }

    /// The item of an entry, as far as requested. `None`: it does not match, or it is returned at
    /// another one of its values.
    fn matching_item(
        &self,
        state: &dyn StateView,
        descriptor: &Descriptor,
        position: &IndexPosition,
        entry: &[u8],
        reads: &mut ItemReads,
    ) -> StateResult<Option<Item>> {
        let (flags, expires_at_ms) = parse_entry(entry);
        if is_due(expires_at_ms, self.clocks.partition_ms) {
            return Ok(None);
        }
        let must_read_item = flags & (ENTRY_IS_ONE_OF_MANY | ENTRY_IS_TRUNCATED) != 0;
        let whole = !self.request.keys_only && !self.request.count_only;
        let key = position.key.clone();
        if !must_read_item && !whole {
            let item =
                StoredItem { version: 0, expires_at_ms, content: ContentKind::Bytes, value: Bytes::new() };
            return Ok(Some(item.into_item(key, self.clocks.time_before(expires_at_ms))));
        }
        let bucket = descriptor.bucket_count.bucket_of_key(&key);
        let Some(item) = read_item(state, descriptor, bucket, &key)? else {
            return Err(StateError::Damaged {
                what: format!("an entry of index {} of table {}", self.definition.name, descriptor.table),
                why: format!("key {:?} does not exist", String::from_utf8_lossy(&key)),
            });
        };
        reads.count += 1;
        reads.bytes += item.value.len();
        if must_read_item && !self.is_first_match(position, &item) {
            return Ok(None);
        }
        let now_ms = self.clocks.time_before(item.expires_at_ms);
        Ok(Some(if whole { item.into_item(key, now_ms) } else { item.into_item_without_value(key, now_ms) }))
    }

    /// Whether this is the first value of the item that matches, in the order of the query.
    fn is_first_match(&self, position: &IndexPosition, item: &StoredItem) -> bool {
        let values = extract(&[self.definition], item.visible_value()).pop().unwrap_or_default().values;
        let mut wanted = values.iter().filter(|value| self.ranges.iter().any(|run| run.contains(value)));
        let first = if self.request.reverse { wanted.next_back() } else { wanted.next() };
        first.is_some_and(|value| value.encoded == position.value)
    }
}
