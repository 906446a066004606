//! Merges the sorted keys of buckets, for scans and queries.

use bytes::Bytes;

use crate::engine::{StateIterator, StateResult, StateView};
use crate::keys::KeyRange;

/// One iterator over a range in each of many buckets. `F` returns the part of a key that determines the order.
pub struct MergingIterator<'a, F> {
    state: &'a dyn StateView,
    reverse: bool,
    sort_key: F,
    /// The ranges with further keys.
    sources: Vec<(KeyRange, Position<'a>)>,
    /// The source of the last result.
    current: Option<usize>,
}

enum Position<'a> {
    Open(Box<dyn StateIterator + 'a>),
    /// The iterator took too much memory. It is opened again when this key is the next one.
    Closed(Bytes),
}

impl<'a, F: Fn(&[u8]) -> &[u8]> MergingIterator<'a, F> {
    /// Creates an iterator without ranges.
    pub fn new(state: &'a dyn StateView, reverse: bool, sort_key: F) -> Self {
        Self { state, reverse, sort_key, sources: Vec::new(), current: None }
    }

    /// Adds the rest of an iterator over a range.
    pub fn add(&mut self, iterator: Box<dyn StateIterator + 'a>, range: KeyRange) {
        self.sources.push((range, Position::Open(iterator)));
        self.close_if_needed(self.sources.len() - 1);
    }

    /// The next key and value.
    pub fn next(&mut self) -> StateResult<Option<(&[u8], &[u8])>> {
        if let Some(last) = self.current.take()
            && let Some((_, Position::Open(iterator))) = self.sources.get_mut(last)
        {
            iterator.advance()?;
            self.close_if_needed(last);
        }
        loop {
            self.current = self.first_source();
            let source = self.current.and_then(|next| self.sources.get_mut(next));
            let Some((range, position)) = source else { break };
            let Position::Closed(key) = position else { break };
            match self.reverse {
                true => range.end = [key, &[0][..]].concat().into(),
                false => range.start = key.clone(),
            }
            *position = Position::Open(self.state.iterate(range, self.reverse)?);
        }
        Ok(match self.current.and_then(|next| self.sources.get(next)) {
            Some((_, Position::Open(iterator))) => iterator.current(),
            _ => None,
        })
    }

    fn first_source(&self) -> Option<usize> {
        let keys = self.sources.iter().enumerate().filter_map(|(index, (_, position))| {
            let key = match position {
                Position::Open(iterator) => iterator.current()?.0,
                Position::Closed(key) => key,
            };
            Some(((self.sort_key)(key), index))
        });
        if self.reverse { keys.max() } else { keys.min() }.map(|(_, index)| index)
    }

    fn close_if_needed(&mut self, index: usize) {
        let Some((_, position)) = self.sources.get_mut(index) else { return };
        let Position::Open(iterator) = position else { return };
        match iterator.current() {
            None => drop(self.sources.swap_remove(index)),
            Some((key, _)) if iterator.exceeds_cache() => {
                *position = Position::Closed(Bytes::copy_from_slice(key));
            }
            Some(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::{Changes, StateEngine};
    use crate::memory::MemoryState;

    /// An iterator that must be closed at its second key.
    struct Large<'a>(Box<dyn StateIterator + 'a>, bool);

    impl StateIterator for Large<'_> {
        fn current(&self) -> Option<(&[u8], &[u8])> {
            self.0.current()
        }

        fn advance(&mut self) -> StateResult<()> {
            assert!(!std::mem::replace(&mut self.1, true), "the iterator is still open");
            self.0.advance()
        }

        fn exceeds_cache(&self) -> bool {
            self.1
        }
    }

    #[test]
    fn closed_iterators_continue_at_their_key() {
        let (state, mut changes) = (MemoryState::new(), Changes::default());
        (0..12).for_each(|key| changes.put(vec![key % 3, key].into(), vec![key].into()));
        state.write(changes).unwrap();
        for reverse in [false, true] {
            let mut merged = MergingIterator::new(&*state, reverse, |key| &key[1..]);
            for bucket in 0..4 {
                let range = KeyRange { start: vec![bucket].into(), end: vec![bucket + 1].into() };
                merged.add(Box::new(Large(state.iterate(&range, reverse).unwrap(), false)), range);
            }
            let values = std::iter::from_fn(|| Some(merged.next().unwrap()?.1[0]));
            assert!(values.eq((0..12).map(|key| if reverse { 11 - key } else { key })));
        }
    }
}
