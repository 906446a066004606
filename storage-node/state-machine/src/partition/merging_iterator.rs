//! Merges the sorted keys of buckets.
//!
//! A short page needs only the first key of most buckets. One seeker finds them all, because an iterator costs
//! several times as much as a seek. A long page has an iterator for each bucket.

use bytes::Bytes;

use crate::engine::{SeekResult, StateIterator, StateResult, StateSeeker, StateView};
use crate::keys::{self, KeyRange};

/// A seek copies values up to this size. Most of them are not on the page.
const MAX_COPIED_VALUE_BYTES: usize = 2 << 10;
/// With more keys from each range, iterators are cheaper than seeks.
const MAX_SEEKS_PER_RANGE: usize = 3;

/// One iterator over a range in each of many buckets.
pub(crate) struct MergingIterator<'a> {
    state: &'a dyn StateView,
    reverse: bool,
    /// The ranges with further keys, as a binary heap: the first one has the next key.
    heap: Vec<Source<'a>>,
    /// Whether that key was returned already.
    has_started: bool,
    seeker: Option<Box<dyn StateSeeker + 'a>>,
    seeks_left: usize,
}

struct Source<'a> {
    /// The keys that are left, or more.
    range: KeyRange,
    position: Position<'a>,
}

enum Position<'a> {
    Open(Box<dyn StateIterator + 'a>),
    /// The key and the value that a seek has found, and the length of the key.
    Copied(Vec<u8>, usize),
    /// The value or the iterator takes too much memory. An iterator is opened when this key is the next one.
    Closed(Bytes),
}

impl<'a> MergingIterator<'a> {
    /// Merges ranges, which must be in order. The caller reads about `expected_keys`.
    pub(crate) fn new(
        state: &'a dyn StateView,
        ranges: Vec<KeyRange>,
        reverse: bool,
        expected_keys: u64,
    ) -> StateResult<Self> {
        let seeks_left = ranges.len() * (1 + MAX_SEEKS_PER_RANGE);
        let seeker = match &ranges[..] {
            [first, .., last] if expected_keys <= (ranges.len() * MAX_SEEKS_PER_RANGE) as u64 => {
                state.seeker(&KeyRange { start: first.start.clone(), end: last.end.clone() })?
            }
            _ => None,
        };
        let heap = Vec::with_capacity(ranges.len());
        let mut merged = Self { state, reverse, heap, has_started: false, seeker, seeks_left };
        for range in ranges {
            let position = merged.first_of(&range)?;
            merged.heap.extend(position.map(|position| Source { range, position }));
        }
        (0..merged.heap.len() / 2).rev().for_each(|index| merged.sift_down(index));
        Ok(merged)
    }

    /// The next key and value.
    pub(crate) fn next(&mut self) -> StateResult<Option<(&[u8], &[u8])>> {
        if std::mem::replace(&mut self.has_started, true) {
            self.advance()?;
        }
        while let Some(Source { range, position: Position::Closed(key) }) = self.heap.first_mut() {
            match self.reverse {
                true => range.end = [key, &[0][..]].concat().into(),
                false => range.start = key.clone(),
            }
            let iterator = self.state.iterate(range, self.reverse)?;
            self.replace_first(iterator.current().is_some().then_some(Position::Open(iterator)));
        }
        Ok(self.heap.first().and_then(|first| match &first.position {
            Position::Open(iterator) => iterator.current(),
            Position::Copied(entry, key_bytes) => entry.split_at_checked(*key_bytes),
            Position::Closed(_) => None,
        }))
    }

    fn advance(&mut self) -> StateResult<()> {
        let Some(Source { range, position }) = self.heap.first_mut() else { return Ok(()) };
        let next = if let Position::Open(iterator) = position {
            iterator.advance()?;
            match iterator.current() {
                Some((key, _)) if iterator.exceeds_cache() => {
                    Some(Position::Closed(Bytes::copy_from_slice(key)))
                }
                Some(_) => {
                    self.sift_down(0);
                    return Ok(());
                }
                None => None,
            }
        } else {
            let range = range.after(position.key(), self.reverse);
            self.first_of(&range)?
        };
        self.replace_first(next);
        Ok(())
    }

    /// The position at the start of a range. None: it has no keys.
    fn first_of(&mut self, range: &KeyRange) -> StateResult<Option<Position<'a>>> {
        if range.is_empty() {
            return Ok(None);
        }
        if let Some(seeker) = self.seeker.as_mut().filter(|_| self.seeks_left > 0) {
            self.seeks_left -= 1;
            match seeker.seek(range, self.reverse)? {
                SeekResult::Found(key, value) if value.len() <= MAX_COPIED_VALUE_BYTES => {
                    return Ok(Some(Position::Copied([key, value].concat(), key.len())));
                }
                SeekResult::Found(key, _) => return Ok(Some(Position::Closed(Bytes::copy_from_slice(key)))),
                SeekResult::Empty => return Ok(None),
                SeekResult::Unknown => {}
            }
        }
        let iterator = self.state.iterate(range, self.reverse)?;
        Ok(match iterator.current() {
            Some((key, _)) if iterator.exceeds_cache() => Some(Position::Closed(Bytes::copy_from_slice(key))),
            Some(_) => Some(Position::Open(iterator)),
            None => None,
        })
    }

    fn replace_first(&mut self, position: Option<Position<'a>>) {
        match (self.heap.first_mut(), position) {
            (Some(first), Some(position)) => first.position = position,
            (Some(_), None) => drop(self.heap.swap_remove(0)),
            (None, _) => {}
        }
        self.sift_down(0);
    }

    /// Moves a source down the heap, until its key precedes those below it.
    fn sift_down(&mut self, mut index: usize) {
        loop {
            let family = [index, 2 * index + 1, 2 * index + 2].into_iter();
            let keys =
                family.filter_map(|at| Some((keys::within_bucket(self.heap.get(at)?.position.key()), at)));
            match if self.reverse { keys.max() } else { keys.min() } {
                Some((_, first)) if first != index => {
                    self.heap.swap(std::mem::replace(&mut index, first), first);
                }
                _ => return,
            }
        }
    }
}

impl Position<'_> {
    fn key(&self) -> &[u8] {
        match self {
            Self::Open(iterator) => iterator.current().map_or(&[], |(key, _)| key),
            Self::Copied(entry, key_bytes) => entry.get(..*key_bytes).unwrap_or_default(),
            Self::Closed(key) => key,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use placement::{Bucket, BucketRange, TableId};
    use proptest::prelude::*;

    use super::*;
    use crate::engine::{Changes, StateEngine};
    use crate::memory::MemoryState;

    /// A state whose iterators must be closed at some keys, and whose seeker gives up at others.
    struct LimitedState<'a>(&'a MemoryState);
    struct LargeValueIterator<'a>(Box<dyn StateIterator + 'a>);
    struct Seeker<'a>(&'a MemoryState, Option<Box<dyn StateIterator + 'a>>);

    impl StateView for LimitedState<'_> {
        fn get(&self, key: &[u8]) -> StateResult<Option<Bytes>> {
            self.0.get(key)
        }

        fn iterate<'a>(
            &'a self,
            range: &KeyRange,
            reverse: bool,
        ) -> StateResult<Box<dyn StateIterator + 'a>> {
            Ok(Box::new(LargeValueIterator(self.0.iterate(range, reverse)?)))
        }

        fn seeker<'a>(&'a self, _: &KeyRange) -> StateResult<Option<Box<dyn StateSeeker + 'a>>> {
            Ok(Some(Box::new(Seeker(self.0, None))))
        }
    }

    impl StateIterator for LargeValueIterator<'_> {
        fn current(&self) -> Option<(&[u8], &[u8])> {
            self.0.current()
        }

        fn advance(&mut self) -> StateResult<()> {
            self.0.advance()
        }

        fn exceeds_cache(&self) -> bool {
            self.current().is_some_and(|(key, _)| key[6] % 3 == 0)
        }
    }

    impl StateSeeker for Seeker<'_> {
        fn seek(&mut self, range: &KeyRange, reverse: bool) -> StateResult<SeekResult<'_>> {
            Ok(match self.1.insert(self.0.iterate(range, reverse)?).current() {
                Some((key, _)) if key[6] % 7 == 0 => SeekResult::Unknown,
                Some((key, value)) => SeekResult::Found(key, value),
                None => SeekResult::Empty,
            })
        }
    }

    proptest! {
        #[test]
        fn all_keys_are_returned_in_order(keys: BTreeSet<u8>, buckets in 1..9_u8, reverse: bool, is_short: bool) {
            let value_of = |key: u8| vec![key; if key.is_multiple_of(5) { MAX_COPIED_VALUE_BYTES + 1 } else { 1 }];
            let state = MemoryState::new();
            let mut changes = Changes::default();
            for key in &keys {
                changes.put(keys::join(TableId(1), Bucket((key % buckets).into()), &[*key]), value_of(*key).into());
            }
            state.write(changes).unwrap();
            let ranges = (0..9).map(|bucket| keys::data_of(TableId(1), BucketRange { first: Bucket(bucket), last: Bucket(bucket) }));
            let state = LimitedState(&state);
            let expected = if is_short { 1 } else { 1_000 };
            let mut merged = MergingIterator::new(&state, ranges.collect(), reverse, expected).unwrap();
            let mut values = Vec::new();
            while let Some((_, value)) = merged.next().unwrap() {
                values.insert(if reverse { 0 } else { values.len() }, value.to_vec());
                let mut others = merged.heap.iter().skip(1).map(|source| &source.position);
                assert!(!others.any(|other| matches!(other, Position::Open(open) if open.exceeds_cache())));
            }
            assert_eq!(values, keys.into_iter().map(value_of).collect::<Vec<_>>());
        }
    }
}
