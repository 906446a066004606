//! The expiry index. It has exactly one entry for each item with a deadline.

use std::ops::RangeInclusive;

use bytes::Bytes;

use super::descriptor::Descriptor;
use crate::engine::{StateResult, StateView};
use crate::item::StoredItem;
use crate::keys;

/// Counting stops at this number.
const MAX_COUNT: usize = 100_000;

/// A pass over the entries with some deadlines, bucket by bucket.
///
/// Removed entries stay as tombstones for a while. A search from the first bucket would step over all of them again.
#[derive(Debug, Clone)]
pub struct Sweep {
    deadlines: RangeInclusive<u64>,
    /// The first entry that the last search has found. Its item may not have been removed yet.
    position: Bytes,
}

impl Sweep {
    pub fn new(deadlines: RangeInclusive<u64>) -> Self {
        Self { deadlines, position: Bytes::new() }
    }

    pub fn position(&self) -> &Bytes {
        &self.position
    }

    /// The first keys from the position on. The position moves to the first of them.
    pub fn next_keys(
        &mut self,
        state: &dyn StateView,
        descriptor: &Descriptor,
        max_keys: usize,
    ) -> StateResult<Vec<Bytes>> {
        let mut first_entry = None;
        let mut found = Vec::new();
        self.visit(state, descriptor, max_keys, |entry, key| {
            first_entry.get_or_insert_with(|| Bytes::copy_from_slice(entry));
            found.push(Bytes::copy_from_slice(key));
        })?;
        if let Some(entry) = first_entry {
            self.position = entry;
        }
        Ok(found)
    }

    /// The number of keys from the position on that have expired by this time, up to a limit.
    pub fn count_until(&self, now_ms: u64, state: &dyn StateView, owned: &Descriptor) -> StateResult<u64> {
        let longer = Self { deadlines: *self.deadlines.start()..=now_ms, position: self.position.clone() };
        longer.visit(state, owned, MAX_COUNT, |_, _| {}).map(|count| count as u64)
    }

    /// Visits entries with their keys, and returns their number.
    fn visit(
        &self,
        state: &dyn StateView,
        descriptor: &Descriptor,
        max_keys: usize,
        mut visit: impl FnMut(&[u8], &[u8]),
    ) -> StateResult<usize> {
        let mut count = 0;
        for bucket in descriptor.buckets.iter() {
            let range =
                keys::due_between(descriptor.table, bucket, *self.deadlines.start(), *self.deadlines.end());
            let Some(range) = range.starting_at(&self.position) else { continue };
            let mut entries = state.iterate(&range, false)?;
            while let Some((entry, _)) = entries.current()
                && let Some((_, key)) = keys::parse_expiry(entry)
            {
                visit(entry, key);
                count += 1;
                if count >= max_keys {
                    return Ok(count);
                }
                entries.advance()?;
            }
        }
        Ok(count)
    }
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
    Ok(Sweep::new(0..=u64::MAX).visit(state, descriptor, usize::MAX, |_, _| {})? == expected)
}
