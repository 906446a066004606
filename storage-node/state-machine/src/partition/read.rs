//! Reads of a partition's items. They do not go through the log.

use bytes::Bytes;
use placement::{Bucket, BucketRange};
use proto::v1::{ScanPage, ScanPageRequest};

use super::descriptor::Descriptor;
use super::ordered_keys::OrderedKeys;
use super::overlay::{damaged, read_item};
use super::selection::{MAX_PAGE_WORK_BYTES, Selection};
use crate::engine::{PinnedState, StateResult, StateView};
use crate::item::{self, StoredItem};
use crate::keys::{self, KeyRange, MultiBucketRange};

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
    Ok(match read_item(state, descriptor.table, bucket, key)? {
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
    let only = request.bucket.and_then(|bucket| u16::try_from(bucket).ok()).map(Bucket);
    if only.is_some_and(|only| !descriptor.buckets.contains(only)) {
        return Ok(ScanPage::default());
    }
    let table = descriptor.table;
    let buckets = only.map_or(descriptor.buckets, |only| BucketRange { first: only, last: only });
    let mut range = scan_range(descriptor, buckets.first, request);
    if let Some(hash) = request.after_hash.filter(|_| only.is_some()) {
        range = after_hash(state, range, request.reverse, hash)?;
    }
    let range = MultiBucketRange { table, buckets, keys: range.within_bucket() };
    let mut items = OrderedKeys::new(state, range, request.reverse, request.limit);
    let mut page = ScanPage::default();
    let mut selection = match Selection::of_page(request) {
        Ok(selection) => selection,
        Err(refused) => return Ok(ScanPage { failure: Some(refused), ..page }),
    };
    let (mut bytes, mut last_examined_key) = (0, Vec::new());
    // A page of only keys reads their values too.
    let mut read_bytes = 0;
    while let Some((key, value)) = items.next()? {
        let key = keys::user_key(key);
        let head = StoredItem::decode_head(value).map_err(|why| damaged(descriptor.table, key, &why))?;
        if !item::is_due(head.1, clocks.partition_ms) {
            let full = page.items.len() as u64 == request.limit || bytes >= request.max_bytes;
            if full || read_bytes >= MAX_PAGE_WORK_BYTES || selection.is_exhausted() {
                page.more = true;
                page.last_examined_key = last_examined_key.into();
                break;
            }
            read_bytes += value.len();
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
    items.finish(|| keys::items_of(table, buckets.first).within_bucket());
    Ok(page)
}

/// Counts the partition's items that have not expired. The limits are numbers of items and of bytes; 0:
/// no limit. If there are more items, the count is an estimate, and `more` is set.
pub fn count_items(
    state: &dyn PinnedState,
    descriptor: &Descriptor,
    (max_items, max_bytes): (u64, u64),
    clock_ms: u64,
) -> StateResult<ScanPage> {
    let (mut count, mut bytes) = (0, 0);
    for bucket in descriptor.buckets.iter() {
        let mut items = state.iterate(&keys::items_of(descriptor.table, bucket), false)?;
        while let Some((key, value)) = items.current() {
            let (_, expires_at_ms) = StoredItem::decode_head(value)
                .map_err(|why| damaged(descriptor.table, keys::user_key(key), &why))?;
            if !item::is_due(expires_at_ms, clock_ms) {
                if (max_items > 0 && count >= max_items) || (max_bytes > 0 && bytes >= max_bytes) {
                    let count = estimate_items(state, descriptor, count, bucket, key);
                    return Ok(ScanPage { count, more: true, ..ScanPage::default() });
                }
                count += 1;
            }
            bytes += (key.len() + value.len()) as u64;
            items.advance()?;
        }
    }
    Ok(ScanPage { count, ..ScanPage::default() })
}

/// Estimates the number of items from those that were counted: the ones before a key in this bucket.
/// Keys are spread over the buckets by their hash, so the counted files are like the others. Without
/// files, the number of buckets decides.
fn estimate_items(
    state: &dyn PinnedState,
    descriptor: &Descriptor,
    counted: u64,
    bucket: Bucket,
    key: &[u8],
) -> u64 {
    let all: Vec<_> =
        descriptor.buckets.iter().map(|bucket| keys::items_of(descriptor.table, bucket)).collect();
    let mut read = all.clone();
    read.truncate(usize::from(bucket.0 - descriptor.buckets.first.0) + 1);
    if let Some(last) = read.last_mut() {
        last.end = Bytes::copy_from_slice(key);
    }
    let (part, whole) = match state.approximate_bytes(&read) {
        0 => (read.len() as u64, all.len() as u64),
        bytes => (bytes, state.approximate_bytes(&all)),
    };
    counted.saturating_mul(whole.max(part)) / part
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

/// The rest of a range after the first key with this hash. If there is none, the key has been
/// deleted meanwhile, and the whole range is left: repeating items is better than skipping some.
fn after_hash(state: &dyn StateView, range: KeyRange, reverse: bool, hash: u64) -> StateResult<KeyRange> {
    let mut iterator = state.iterate(&range, reverse)?;
    while let Some((key, _)) = iterator.current() {
        if key_hash(keys::user_key(key)) == hash {
            return Ok(range.after(key, reverse));
        }
        iterator.advance()?;
    }
    Ok(range)
}

/// The part of a bucket that a scan covers.
fn scan_range(descriptor: &Descriptor, bucket: Bucket, request: &ScanPageRequest) -> KeyRange {
    let whole = keys::items_of(descriptor.table, bucket);
    let start = keys::item(descriptor.table, bucket, &request.start);
    let end = match request.end.is_empty() {
        true => whole.end,
        false => keys::item(descriptor.table, bucket, &request.end),
    };
    // RocksDB does not accept a start after the end. Such a range is empty.
    if start > end { KeyRange { start: end.clone(), end } } else { KeyRange { start, end } }
}

#[cfg(test)]
mod tests {
    use placement::{BucketCount, BucketRange, Epoch, TableId};

    use super::*;
    use crate::engine::{Changes, StateEngine};
    use crate::memory::MemoryState;

    #[test]
    fn items_are_counted_up_to_a_limit_and_estimated_above_it() {
        const ITEMS: u64 = 8_000;
        let descriptor = Descriptor {
            table: TableId(1),
            bucket_count: BucketCount::DEFAULT,
            buckets: BucketRange { first: Bucket(8), last: Bucket(15) },
            epoch: Epoch(1),
            reshaped_at: 0,
            frozen_for: None,
            version_floor: 0,
        };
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
            let page = count_items(&*state.pin(), &descriptor, limits, 5).unwrap();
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
