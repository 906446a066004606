//! The encoding of a sorted set: two trees with the same elements.
//!
//! ```text
//!   tree 0   hash │ member  ─▶  score
//!   tree 1   score │ member
//! ```
//!
//! A score has 8 bytes that sort like the number. So a rank in tree 1 is the rank of the element.

use std::ops::Range;

use bytes::Bytes;

use super::End;
use crate::collection::Collection;
use crate::members::key_of;
use crate::{Context, Kind, Result};

const BY_MEMBER: usize = 0;
const BY_SCORE: usize = 1;
const SCORE_BYTES: usize = 8;
const SIGN_BIT: u64 = 1 << 63;

/// A member and its score.
pub(super) type Element = (Bytes, f64);

/// A sorted set that a command reads or changes.
pub(super) struct SortedSet {
    pub collection: Collection,
    is_changed: bool,
}

impl SortedSet {
    pub(crate) fn open(context: &mut Context<'_>, key: &Bytes) -> Result<Self> {
        Ok(Self { collection: Collection::open(context, key, Kind::SortedSet)?, is_changed: false })
    }

    /// A sorted set that is saved even if no element changes.
    pub(crate) fn changed(collection: Collection) -> Self {
        Self { collection, is_changed: true }
    }

    /// Replaces any value of a key with these elements. Returns their number.
    pub(crate) fn store(context: &mut Context<'_>, key: &Bytes, elements: &[Element]) -> Result<usize> {
        let is_changed = context.store.get(key)?.is_some();
        let mut set = Self { collection: Collection::new(context, key, Kind::SortedSet), is_changed };
        for (member, score) in elements {
            set.insert(context, member, *score)?;
        }
        set.save(context)?;
        Ok(elements.len())
    }

    pub(crate) fn len(&self) -> u64 {
        self.collection.len()
    }

    pub(crate) fn score(&mut self, context: &mut Context<'_>, member: &[u8]) -> Result<Option<f64>> {
        Ok(self.collection.tree(context, BY_MEMBER).get(&key_of(member))?.as_deref().map(decode_score))
    }

    /// The number of elements before this one, which need not exist.
    pub(crate) fn rank(&mut self, context: &mut Context<'_>, score: f64, member: &[u8]) -> Result<u64> {
        self.collection.tree(context, BY_SCORE).rank(&[&encode_score(score), member].concat())
    }

    /// The elements with these ranks, beginning at one end.
    pub(crate) fn range(
        &mut self,
        context: &mut Context<'_>,
        ranks: Range<u64>,
        from: End,
    ) -> Result<Vec<Element>> {
        let entries = self.collection.tree(context, BY_SCORE).range(ranks, from == End::Max)?;
        let element = |key: Bytes| (key.slice(SCORE_BYTES.min(key.len())..), decode_score(&key));
        Ok(entries.into_iter().map(|(key, _)| element(key)).collect())
    }

    /// Adds a member, or changes its score.
    pub(crate) fn insert(&mut self, context: &mut Context<'_>, member: &[u8], score: f64) -> Result<()> {
        self.is_changed = true;
        let key = Bytes::from([&encode_score(score), member].concat());
        let before =
            self.collection.tree(context, BY_MEMBER).insert(key_of(member), key.slice(..SCORE_BYTES))?;
        let mut by_score = self.collection.tree(context, BY_SCORE);
        if let Some(before) = before {
            by_score.remove(&[&before, member].concat())?;
        }
        by_score.insert(key, Bytes::new()).map(drop)
    }

    pub(crate) fn remove(&mut self, context: &mut Context<'_>, member: &[u8]) -> Result<()> {
        if let Some(score) = self.collection.tree(context, BY_MEMBER).remove(&key_of(member))? {
            self.is_changed = true;
            self.collection.tree(context, BY_SCORE).remove(&[&score, member].concat())?;
        }
        Ok(())
    }

    /// Removes the elements with these ranks. Returns them, beginning at one end.
    pub(crate) fn drain(
        &mut self,
        context: &mut Context<'_>,
        ranks: Range<u64>,
        from: End,
    ) -> Result<Vec<Element>> {
        let elements = self.range(context, ranks.clone(), from)?;
        for (member, _) in &elements {
            self.is_changed = true;
            self.collection.tree(context, BY_MEMBER).remove(&key_of(member))?;
        }
        self.collection.tree(context, BY_SCORE).remove_range(ranks)?;
        Ok(elements)
    }

    /// Saves the sorted set if it has changed.
    pub(crate) fn save(self, context: &mut Context<'_>) -> Result<()> {
        self.save_as(context.name, context)
    }

    /// The same with another keyspace event than the name of the command.
    pub(crate) fn save_as(self, event: &str, context: &mut Context<'_>) -> Result<()> {
        if self.is_changed { self.collection.save_as(event, context) } else { Ok(()) }
    }
}

/// The score at the start of these bytes.
pub(super) fn decode_score(bytes: &[u8]) -> f64 {
    let bits = u64::from_be_bytes(bytes.first_chunk().copied().unwrap_or_default());
    f64::from_bits(if bits & SIGN_BIT == 0 { !bits } else { bits ^ SIGN_BIT })
}

fn encode_score(score: f64) -> [u8; SCORE_BYTES] {
    // The addition turns -0 into 0. They are equal, so their members must sort together.
    let bits = (score + 0.0).to_bits();
    if bits & SIGN_BIT == 0 { bits | SIGN_BIT } else { !bits }.to_be_bytes()
}
