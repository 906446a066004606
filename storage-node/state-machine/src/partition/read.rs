//! Reads of a partition's items. They do not go through the log.

use bytes::Bytes;
use proto::internal::{ScanPage, ScanPageRequest};

use super::descriptor::Descriptor;
use super::layout::ItemOrder;
use super::ordered_keys::OrderedKeys;
use super::overlay::{damaged, read_item};
use super::selection::Selection;
use crate::engine::{PinnedState, StateResult, StateView};
use crate::item::{self, StoredItem};
use crate::keys::{self, KeyRange};

/// The search for the hash of a key ends after this much work.
const MAX_SEARCH_BYTES: usize = 512 << 20;
/// The work of an item in that search, without its contents.
const SEARCHED_ITEM_BYTES: usize = 256;

/// The result of a read by the partition's clock.
#[derive(Debug, PartialEq)]
pub enum ReadResult {
    Item(StoredItem),
    /// There is no item.
    Absent,
    /// The item has expired by the leader's clock, but not by the partition's. The partition's
    /// clock must advance before the item may be reported as absent.
    Expiring,
}

/// The clocks of a read.
#[derive(Debug, Clone, Copy)]
pub struct Clocks {
    /// The partition's clock. Items that have expired by it are skipped. It advances only with
    /// entries.
    pub partition_ms: u64,
    /// The leader's clock, which may be ahead. It determines the remaining TTL of an item.
    pub leader_ms: u64,
}

impl Clocks {
    /// The time from which the remaining TTL of an item is computed. At least 1 ms is always left:
    /// a client that copies an item would take a TTL of 0 for no expiry.
    pub(super) fn time_before(self, expires_at_ms: u64) -> u64 {
        self.leader_ms.min(expires_at_ms.saturating_sub(1))
    }

    /// Both clocks at the same time.
    pub fn at(leader_ms: u64) -> Self {
        Self { partition_ms: leader_ms, leader_ms }
    }
}

/// Reads a key by the partition's clock and the leader's. A stale read passes the partition's clock
/// for both.
pub fn read_key(
    state: &dyn StateView,
    descriptor: &Descriptor,
    key: &[u8],
    clock_ms: u64,
    leader_ms: u64,
) -> StateResult<ReadResult> {
    let Some(bucket) = descriptor.bucket_of(key) else { return Ok(ReadResult::Absent) };
    Ok(match read_item(state, descriptor, bucket, key)? {
        None => ReadResult::Absent,
        Some(item) if item.is_due(clock_ms) => ReadResult::Absent,
        Some(item) if item.is_due(leader_ms) => ReadResult::Expiring,
        Some(item) => ReadResult::Item(item),
    })
}

/// One page of a scan over the partition's part of the table, in key order. Expired items are
/// skipped.
pub fn scan_page(
    state: &dyn StateView,
    descriptor: &Descriptor,
    request: &ScanPageRequest,
    clocks: Clocks,
) -> StateResult<ScanPage> {
    let start = match request.after_hash {
        Some(hash @ 1..) => after_hash(state, descriptor, request, hash)?,
        _ => request.start.clone(),
    };
    let mut items =
        OrderedKeys::items(state, descriptor, [&start, &request.end], request.reverse, request.limit);
    let mut page = ScanPage::default();
    let mut selection = match Selection::of_page(request) {
        Ok(selection) => selection,
        Err(refused) => return Ok(ScanPage { failure: Some(refused), ..page }),
    };
    let mut bytes = 0;
    let mut last_examined_key = Vec::new();
    while let Some((key, value)) = items.next()? {
        let key = keys::user_key(key);
        let head = StoredItem::decode_head(value).map_err(|why| damaged(descriptor.table, key, &why))?;
        if !item::is_due(head.1, clocks.partition_ms) && descriptor.includes(key) {
            let full = page.items.len() as u64 == request.limit || bytes >= request.max_bytes;
            if full || selection.is_exhausted() {
                page.more = true;
                page.last_examined_key = last_examined_key.into();
                break;
            }
            let stored = StoredItem::decode(Bytes::copy_from_slice(value))
                .map_err(|why| damaged(descriptor.table, key, &why))?;
            let picked = if selection.is_active() {
                last_examined_key.clear();
                last_examined_key.extend_from_slice(key);
                match selection.select(stored) {
                    Ok(picked) => picked,
                    Err(refused) => {
                        return Ok(ScanPage { failure: Some(refused), ..ScanPage::default() });
                    }
                }
            } else {
                selection.count_read(value.len());
                Some(stored)
            };
            if let Some(picked) = picked {
                let key = Bytes::copy_from_slice(key);
                let now_ms = clocks.time_before(picked.expires_at_ms);
                let shown = match request.keys_only {
                    true => picked.into_item_without_value(key, now_ms),
                    false => picked.into_item(key, now_ms),
                };
                bytes += (shown.key.len() + shown.value.len()) as u64 + 32;
                page.items.push(shown);
            }
        }
    }
    items.finish(|| keys::items_of(descriptor.table, descriptor.buckets.first).within_bucket());
    Ok(page)
}

/// Counts the partition's items that have not expired, from a position on. The limits are numbers of items and of
/// bytes; 0: no limit. If there are more items, `last_examined_key` is the next position.
pub fn count_items(
    state: &dyn StateView,
    descriptor: &Descriptor,
    position: &Bytes,
    (max_items, max_bytes): (u64, u64),
    clock_ms: u64,
) -> StateResult<ScanPage> {
    let mut page = ScanPage::default();
    let mut bytes = 0;
    for range in item_ranges(descriptor).filter_map(|range| range.starting_at(position)) {
        let mut items = state.iterate_uncached(&range)?;
        while let Some((record, value)) = items.current() {
            let key = keys::user_key(record);
            let (_, expires_at_ms) =
                StoredItem::decode_head(value).map_err(|why| damaged(descriptor.table, key, &why))?;
            if !item::is_due(expires_at_ms, clock_ms) && descriptor.includes(key) {
                if (max_items > 0 && page.count >= max_items) || (max_bytes > 0 && bytes >= max_bytes) {
                    let last_examined_key = Bytes::copy_from_slice(record);
                    return Ok(ScanPage { more: true, last_examined_key, ..page });
                }
                page.count += 1;
                page.expiring_count += u64::from(expires_at_ms > 0);
                page.deadline_sum_ms += expires_at_ms as f64;
            }
            bytes += (record.len() + value.len()) as u64;
            items.advance()?;
        }
    }
    Ok(page)
}

/// Counts the first items, and estimates the others by the sizes of their files. Then `more` is set.
pub fn estimate_items(
    state: &dyn PinnedState,
    descriptor: &Descriptor,
    limits: (u64, u64),
    clock_ms: u64,
) -> StateResult<ScanPage> {
    let all: Vec<_> = item_ranges(descriptor).collect();
    let mut position = Bytes::new();
    let mut counted = ScanPage::default();
    loop {
        let page = count_items(state, descriptor, &position, limits, clock_ms)?;
        counted.count += page.count;
        counted.expiring_count += page.expiring_count;
        counted.deadline_sum_ms += page.deadline_sum_ms;
        position = page.last_examined_key;
        if !page.more {
            return Ok(counted);
        }
        let begun = all.iter().filter(|range| range.start <= position).cloned();
        let read: Vec<_> =
            begun.map(|range| KeyRange { end: range.end.min(position.clone()), ..range }).collect();
        let (part, whole) = match state.approximate_bytes(&read) {
            // Keys are spread over the buckets by their hash.
            0 if descriptor.layout.is(ItemOrder::ByBucket) => (read.len() as u64, all.len() as u64),
            // These items are in the memtables, so there are few of them.
            0 => continue,
            bytes => (bytes, state.approximate_bytes(&all)),
        };
        let scaled = |count: u64| count.saturating_mul(whole.max(part)) / part;
        let expiring_count = scaled(counted.expiring_count);
        let mean_deadline_ms = counted.deadline_sum_ms / counted.expiring_count.max(1) as f64;
        return Ok(ScanPage {
            count: scaled(counted.count),
            expiring_count,
            deadline_sum_ms: mean_deadline_ms * expiring_count as f64,
            more: true,
            ..ScanPage::default()
        });
    }
}

/// The ranges of the database that have the items.
pub fn item_ranges(descriptor: &Descriptor) -> impl Iterator<Item = KeyRange> {
    descriptor.item_places().iter().map(|bucket| keys::items_of(descriptor.table, bucket))
}

/// The length of the key hash that a numeric scan cursor holds in place of the last key. Together
/// with a bucket number it fits into the integers of every language.
pub const KEY_HASH_BITS: u32 = 42;

/// The hash of a key, never 0.
pub fn key_hash(key: &[u8]) -> u64 {
    // FNV-1a; its high bits, which depend on every byte, are folded onto the low ones.
    let hash = key.iter().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3)
    });
    ((hash ^ hash >> KEY_HASH_BITS) & ((1 << KEY_HASH_BITS) - 1)).max(1)
}

/// The position after the first key with this hash. If the key has been deleted or is too far away, the scan begins
/// again: repeating items is better than skipping some.
fn after_hash(
    state: &dyn StateView,
    descriptor: &Descriptor,
    request: &ScanPageRequest,
    hash: u64,
) -> StateResult<Bytes> {
    let mut items = OrderedKeys::items(state, descriptor, [&request.start, &request.end], false, u64::MAX);
    let mut bytes = 0;
    while let Some((record, value)) = items.next()?.filter(|_| bytes < MAX_SEARCH_BYTES) {
        let key = keys::user_key(record);
        if key_hash(key) == hash {
            return Ok([key, &[0]].concat().into());
        }
        bytes += SEARCHED_ITEM_BYTES + record.len() + value.len();
    }
    Ok(request.start.clone())
}

#[cfg(test)]
mod tests {
    use placement::{Bucket, BucketCount, BucketRange, TableId};

    use super::*;
    use crate::engine::{Changes, StateEngine};
    use crate::memory::MemoryState;

    #[test]
    fn items_are_counted_up_to_a_limit_and_estimated_above_it() {
        const ITEMS: u64 = 8_000;
        let descriptor = Descriptor::new(
            TableId(1),
            BucketCount::DEFAULT,
            BucketRange { first: Bucket(8), last: Bucket(15) },
        );
        let state = MemoryState::new();
        let mut changes = Changes::default();
        for number in 0..ITEMS + 10 {
            let expires_at_ms = if number < ITEMS { 0 } else { 5 };
            let item = StoredItem {
                version: number,
                expires_at_ms,
                content: proto::v1::ContentKind::default(),
                value: Bytes::from_static(b"value"),
            };
            let bucket = Bucket(8 + (number % 8) as u16);
            changes.put(keys::item(descriptor.table, bucket, &number.to_be_bytes()), item.encode());
        }
        state.write(changes).unwrap();
        let count = |limits| {
            let page = estimate_items(&*state.pin(), &descriptor, limits, 5).unwrap();
            (page.count, page.more)
        };
        assert_eq!(count((0, 0)), (ITEMS, false), "without the expired items");
        assert_eq!(count((ITEMS, 0)), (ITEMS, false));
        for limits in [(ITEMS - 1, 0), (ITEMS / 3, 0), (10, 0), (0, 10_000)] {
            let (estimate, more) = count(limits);
            assert!(more && estimate.abs_diff(ITEMS) < ITEMS / 20, "{estimate} with {limits:?}");
        }
    }
}
