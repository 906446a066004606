//! Reads a range across the buckets of a partition, in order, for scans and queries.
//!
//! ```text
//!   keys from the order cache, one read each ─▶ the rest: a merge of all buckets ─▶ fill the cache
//! ```

use bytes::Bytes;

use super::merging_iterator::MergingIterator;
use super::{Descriptor, ItemOrder};
use crate::engine::order_cache::OrderView;
use crate::engine::{StateResult, StateView};
use crate::keys::{self, KeyRange, MultiBucketRange};

/// For more keys, an iterator for each bucket is cheaper than a read for each key.
const MAX_CACHED_KEYS: usize = 128;
/// A reader may skip a few keys, and looks at one more than it returns.
const EXTRA_CACHED_KEYS: usize = 8;
/// After a miss, the cache gets this many keys. Reading them costs about as much as three further misses.
const READ_AHEAD_KEYS: usize = 512;
/// With large values, it gets fewer.
const READ_AHEAD_BYTES: usize = 256 << 10;

/// An iterator over a range in several buckets.
pub struct OrderedKeys<'a> {
    state: &'a dyn StateView,
    cache: Option<&'a OrderView>,
    reverse: bool,
    expected_keys: u64,
    cached: std::vec::IntoIter<Bytes>,
    current: (Bytes, Bytes),
    /// The part of the range that follows the cached keys.
    rest: MultiBucketRange,
    merged: Option<MergingIterator<'a>>,
    merged_keys: usize,
}

impl<'a> OrderedKeys<'a> {
    /// The caller reads about `expected_keys`, unless the range has fewer.
    pub(crate) fn new(
        state: &'a dyn StateView,
        range: MultiBucketRange,
        reverse: bool,
        expected_keys: u64,
    ) -> Self {
        Self::with_cache(state, state.order_cache(), range, reverse, expected_keys)
    }

    /// The items between two keys. An empty `end` is the end of the table. The caller skips those that the descriptor
    /// does not [include](Descriptor::includes).
    pub fn items(
        state: &'a dyn StateView,
        descriptor: &Descriptor,
        [start, end]: [&[u8]; 2],
        reverse: bool,
        expected_keys: u64,
    ) -> Self {
        let table = descriptor.table;
        let buckets = descriptor.item_places();
        let bound = |key| keys::item(table, buckets.first, key);
        let end = if end.is_empty() { keys::items_of(table, buckets.first).end } else { bound(end) };
        let keys = KeyRange { start: bound(start).min(end.clone()), end }.within_bucket();
        let cache = state.order_cache().filter(|_| descriptor.layout.is(ItemOrder::ByBucket));
        Self::with_cache(state, cache, MultiBucketRange { table, buckets, keys }, reverse, expected_keys)
    }

    fn with_cache(
        state: &'a dyn StateView,
        cache: Option<&'a OrderView>,
        range: MultiBucketRange,
        reverse: bool,
        expected_keys: u64,
    ) -> Self {
        let expected = usize::try_from(expected_keys).unwrap_or(usize::MAX);
        let count = expected.min(MAX_CACHED_KEYS) + EXTRA_CACHED_KEYS;
        let cached = cache.and_then(|cache| cache.first_keys(&range, reverse, count));
        let (cached, rest) = match cached {
            Some((found, keys)) if found.len() < count || expected < count => {
                (found, MultiBucketRange { keys, ..range })
            }
            _ => (Vec::new(), range),
        };
        let cached = cached.into_iter();
        let current = Default::default();
        Self { state, cache, reverse, expected_keys, cached, current, rest, merged: None, merged_keys: 0 }
    }

    /// The next key and value.
    #[expect(clippy::should_implement_trait, reason = "the result borrows from the iterator")]
    pub fn next(&mut self) -> StateResult<Option<(&[u8], &[u8])>> {
        for key in &mut self.cached {
            if let Some(value) = self.state.get(&key)? {
                self.current = (key, value);
                return Ok(Some((&self.current.0, &self.current.1)));
            }
        }
        if self.merged.is_none() && !self.rest.keys.is_empty() {
            let ranges = self.rest.in_each_bucket();
            self.merged = Some(MergingIterator::new(self.state, ranges, self.reverse, self.expected_keys)?);
        }
        self.merged_keys += 1;
        self.merged.as_mut().map_or(Ok(None), MergingIterator::next)
    }

    /// Ends a successful read. If it was short and has missed the cache, this reads ahead for later ones, within
    /// `all`: all items, or all entries of the index.
    pub(crate) fn finish(self, all: impl FnOnce() -> KeyRange) {
        let Self { state, cache, reverse, rest, merged, merged_keys, .. } = self;
        let has_missed = merged.is_some() && merged_keys <= MAX_CACHED_KEYS;
        drop(merged);
        let Some(cache) = cache.filter(|_| has_missed) else { return };
        let Some(gap) = cache.record_miss(&rest, reverse, all()) else { return };
        let ahead = match reverse {
            true => KeyRange { start: gap.start.clone(), end: rest.keys.end.clone() },
            false => KeyRange { start: rest.keys.start.clone(), end: gap.end.clone() },
        };
        let behind = remainder(&gap, &ahead, !reverse);
        // The rest of a small gap would otherwise take several further misses.
        for keys in [ahead, behind] {
            if keys.is_empty()
                || !read_ahead(state, cache, MultiBucketRange { keys, ..rest }, reverse, merged_keys)
            {
                return;
            }
        }
    }
}

/// What is left of a range without its first part, or in reverse without its last part.
fn remainder(range: &KeyRange, part: &KeyRange, reverse: bool) -> KeyRange {
    match reverse {
        true => KeyRange { start: range.start.clone(), end: part.start.clone() },
        false => KeyRange { start: part.end.clone(), end: range.end.clone() },
    }
}

/// Fills the cache with the beginning of a range, and returns whether that was all of it. An error only ends this: a
/// read that needs the key meets it again.
fn read_ahead(
    state: &dyn StateView,
    cache: &OrderView,
    mut range: MultiBucketRange,
    reverse: bool,
    min_keys: usize,
) -> bool {
    let Ok(mut merged) = MergingIterator::new(state, range.in_each_bucket(), reverse, u64::MAX) else {
        return false;
    };
    let mut found = Vec::new();
    let mut bytes = 0;
    let is_complete = loop {
        match merged.next() {
            Ok(Some((key, value))) => {
                bytes += key.len() + value.len();
                found.push(Bytes::copy_from_slice(key));
            }
            end => break end.is_ok(),
        }
        if found.len() >= READ_AHEAD_KEYS || (bytes >= READ_AHEAD_BYTES && found.len() >= min_keys) {
            break false;
        }
    };
    if !is_complete {
        let Some(last) = found.last() else { return false };
        let unread = range.keys.after(keys::within_bucket(last), reverse);
        range.keys = remainder(&range.keys, &unread, !reverse);
    }
    cache.fill(range, &found);
    is_complete
}

#[cfg(test)]
mod tests;
