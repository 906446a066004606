//! Reads of a partition's items. They do not go through the log.

use bytes::Bytes;
use internal::{ScanPage, ScanPageRequest};

use super::descriptor::Descriptor;
use super::ordered_keys::OrderedKeys;
use super::overlay::{damaged, read_item};
use super::selection::Selection;
use crate::engine::{StateResult, StateView};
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
    pub(crate) fn at(leader_ms: u64) -> Self {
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

/// The ranges of the database that have the items.
pub(crate) fn item_ranges(descriptor: &Descriptor) -> impl Iterator<Item = KeyRange> {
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
