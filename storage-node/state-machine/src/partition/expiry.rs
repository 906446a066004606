//! The expiry index. It has exactly one entry for each item with a deadline.

use std::ops::RangeInclusive;

use bytes::Bytes;

use super::descriptor::Descriptor;
use crate::engine::{StateResult, StateView};
use crate::item::StoredItem;
use crate::keys;

/// Counting stops at this number.
const MAX_COUNT: usize = 100_000;

/// The first keys whose deadlines are in this range, bucket by bucket.
pub fn due_keys(
    state: &dyn StateView,
    descriptor: &Descriptor,
    deadlines: &RangeInclusive<u64>,
    max_keys: usize,
) -> StateResult<Vec<Bytes>> {
    let mut found = Vec::new();
    visit_due(state, descriptor, deadlines, max_keys, |key| found.push(Bytes::copy_from_slice(key)))?;
    Ok(found)
}

/// The number of items whose deadlines are in this range, up to a limit.
pub fn count_due(
    state: &dyn StateView,
    descriptor: &Descriptor,
    deadlines: &RangeInclusive<u64>,
) -> StateResult<u64> {
    visit_due(state, descriptor, deadlines, MAX_COUNT, |_| {}).map(|count| count as u64)
}

/// The earliest deadline in a range, or else its end.
pub fn earliest_deadline(
    state: &dyn StateView,
    descriptor: &Descriptor,
    deadlines: &RangeInclusive<u64>,
) -> StateResult<u64> {
    let mut earliest = *deadlines.end();
    for bucket in descriptor.buckets.iter() {
        let entries = state
            .iterate(&keys::due_between(descriptor.table, bucket, *deadlines.start(), earliest), false)?;
        if let Some((expires_at_ms, _)) = entries.current().and_then(|(entry, _)| keys::parse_expiry(entry)) {
            earliest = expires_at_ms;
        }
    }
    Ok(earliest)
}

/// Whether the expiry index has the deadlines of all items, and nothing else. It reads the whole partition.
pub fn is_exact(state: &dyn StateView, descriptor: &Descriptor) -> StateResult<bool> {
    let mut expected = 0;
    for bucket in descriptor.buckets.iter() {
        let mut items = state.iterate(&keys::items_of(descriptor.table, bucket), false)?;
        while let Some((key, value)) = items.current() {
            if let Ok((_, deadline @ 1..)) = StoredItem::decode_head(value) {
                expected += 1;
                let bucket = descriptor.bucket_count.bucket_of_key(keys::user_key(key));
                if state
                    .get(&keys::expiry(descriptor.table, bucket, deadline, keys::user_key(key)))?
                    .is_none()
                {
                    return Ok(false);
                }
            }
            items.advance()?;
        }
    }
    Ok(visit_due(state, descriptor, &(0..=u64::MAX), usize::MAX, |_| {})? == expected)
}

/// Returns the number of visited keys.
fn visit_due(
    state: &dyn StateView,
    descriptor: &Descriptor,
    deadlines: &RangeInclusive<u64>,
    max_keys: usize,
    mut visit: impl FnMut(&[u8]),
) -> StateResult<usize> {
    let mut count = 0;
    for bucket in descriptor.buckets.iter() {
        let range = keys::due_between(descriptor.table, bucket, *deadlines.start(), *deadlines.end());
        let mut entries = state.iterate(&range, false)?;
        while let Some((_, key)) = entries.current().and_then(|(entry, _)| keys::parse_expiry(entry)) {
            visit(key);
            count += 1;
            if count >= max_keys {
                return Ok(count);
            }
            entries.advance()?;
        }
    }
    Ok(count)
}
