//! The encoding of a stream and its entries. The further trees are in [`group`](super::group).
//!
//! ```text
//!   metadata   last id │ highest deleted id │ entries added u64
//!   tree 0     id  ─▶  field │ value │ field │ value …        each behind its length
//! ```
//!
//! An id has 16 bytes. All numbers are big-endian.

use std::ops::{Range, RangeInclusive};

use bytes::{Buf, Bytes, BytesMut};

use super::id::Id;
use crate::collection::{Collection, Tree, put_block, take_block};
use crate::{Context, Error, Kind, Reply, Result};

const ENTRIES: usize = 0;

/// A stream that a command reads or changes.
pub(super) struct Stream {
    /// The highest id that was added, even if its entry is gone.
    pub last_id: Id,
    /// The highest id that XDEL has deleted.
    pub max_deleted_id: Id,
    /// The number of entries that were ever added.
    pub entries_added: u64,
    pub key: Bytes,
    collection: Collection,
    /// Whether a tree or the expiry time has changed.
    pub is_changed: bool,
}

impl Stream {
    /// Opens a stream. It is empty if the key does not exist.
    pub(crate) fn open(context: &mut Context<'_>, key: &Bytes) -> Result<Self> {
        let collection = Collection::open(context, key, Kind::Stream)?;
        Self::of_collection(context, key, collection)
    }

    pub(crate) fn of_collection(
        context: &mut Context<'_>,
        key: &Bytes,
        collection: Collection,
    ) -> Result<Self> {
        let metadata = if collection.exists() {
            decode_metadata(&collection.metadata)
        } else {
            Some(Default::default())
        };
        let (last_id, max_deleted_id, entries_added) = metadata.ok_or_else(|| context.store.damaged(key))?;
        Ok(Self { last_id, max_deleted_id, entries_added, key: key.clone(), collection, is_changed: false })
    }

    pub(crate) fn open_existing(context: &mut Context<'_>, key: &Bytes) -> Result<Self> {
        Some(Self::open(context, key)?).filter(Self::exists).ok_or_else(|| Error::new("no such key"))
    }

    pub(crate) fn exists(&self) -> bool {
        self.collection.exists()
    }

    /// The number of entries.
    pub(crate) fn len(&self) -> u64 {
        self.collection.len()
    }

    /// The id of the oldest entry; 0-0 if there is none.
    pub(crate) fn first_id(&mut self, context: &mut Context<'_>) -> Result<Id> {
        Ok(self.tree(context, ENTRIES).at(0)?.map_or(Id::MIN, |(key, _)| Id::of_key(&key)))
    }

    /// The number of entries with a smaller id.
    pub(crate) fn rank(&mut self, context: &mut Context<'_>, id: Id) -> Result<u64> {
        self.tree(context, ENTRIES).rank(&id.key(&[]))
    }

    /// The encoded fields of an entry.
    pub(crate) fn fields(&mut self, context: &mut Context<'_>, id: Id) -> Result<Option<Bytes>> {
        self.tree(context, ENTRIES).get(&id.key(&[]))
    }

    /// The ids and encoded fields of the first or last `count` entries in a range.
    pub(crate) fn entries(
        &mut self,
        context: &mut Context<'_>,
        ids: RangeInclusive<Id>,
        count: u64,
        reverse: bool,
    ) -> Result<Vec<(Id, Bytes)>> {
        let mut tree = self.tree(context, ENTRIES);
        let Range { start, end } = ranks_of(&mut tree, &[], ids)?;
        let count = count.min(end - start);
        let entries = tree.range(if reverse { end - count..end } else { start..start + count }, reverse)?;
        Ok(entries.into_iter().map(|(key, fields)| (Id::of_key(&key), fields)).collect())
    }

    /// Adds an entry. Its id must be above the last one.
    pub(crate) fn append(&mut self, context: &mut Context<'_>, id: Id, fields: &[Bytes]) -> Result<()> {
        let mut encoded = BytesMut::new();
        fields.iter().for_each(|field| put_block(&mut encoded, field));
        self.last_id = id;
        self.entries_added = self.entries_added.saturating_add(1);
        self.tree_to_change(context, ENTRIES).insert(id.key(&[]), encoded.freeze()).map(drop)
    }

    pub(crate) fn delete(&mut self, context: &mut Context<'_>, id: Id) -> Result<()> {
        if self.tree(context, ENTRIES).remove(&id.key(&[]))?.is_some() {
            self.max_deleted_id = self.max_deleted_id.max(id);
            self.is_changed = true;
        }
        Ok(())
    }

    pub(crate) fn remove_oldest(&mut self, context: &mut Context<'_>, count: u64) -> Result<()> {
        if count == 0 { Ok(()) } else { self.tree_to_change(context, ENTRIES).remove_range(0..count) }
    }

    /// A tree that is only read.
    pub(crate) fn tree<'t, 'c>(&'t mut self, context: &'t mut Context<'c>, number: usize) -> Tree<'t, 'c> {
        self.collection.tree(context, number)
    }

    /// A tree that the caller changes.
    pub(crate) fn tree_to_change<'t, 'c>(
        &'t mut self,
        context: &'t mut Context<'c>,
        number: usize,
    ) -> Tree<'t, 'c> {
        self.is_changed = true;
        self.collection.tree(context, number)
    }

    /// The result of decoding a record of this stream, which must succeed.
    pub(crate) fn intact<T>(&self, context: &mut Context<'_>, decoded: Option<T>) -> Result<T> {
        decoded.ok_or_else(|| context.store.damaged(&self.key))
    }

    /// Saves the stream if it has changed, with these keyspace events.
    pub(crate) fn save_as(mut self, events: &str, context: &mut Context<'_>) -> Result<()> {
        let last_id = self.last_id.0.to_be_bytes();
        let max_deleted_id = self.max_deleted_id.0.to_be_bytes();
        let metadata = [&last_id[..], &max_deleted_id, &self.entries_added.to_be_bytes()].concat();
        if !self.is_changed && (!self.exists() || metadata == self.collection.metadata) {
            return Ok(());
        }
        self.collection.metadata = metadata.into();
        self.collection.save_as(events, context)
    }
}

/// The last id, the highest deleted id, and the number of added entries.
pub(super) fn decode_metadata(mut bytes: &[u8]) -> Option<(Id, Id, u64)> {
    Some((Id(bytes.try_get_u128().ok()?), Id(bytes.try_get_u128().ok()?), bytes.try_get_u64().ok()?))
}

/// The ranks of the keys that consist of this prefix and one of these ids.
pub(super) fn ranks_of(
    tree: &mut Tree<'_, '_>,
    prefix: &[u8],
    ids: RangeInclusive<Id>,
) -> Result<Range<u64>> {
    let start = tree.rank(&ids.start().key(prefix))?;
    let (end, last) = tree.search(&ids.end().key(prefix))?;
    Ok(start..start.max(end + u64::from(last.is_some())))
}

/// The reply for an entry with these encoded fields.
pub(super) fn entry_reply(context: &mut Context<'_>, id: Id, fields: &Bytes) -> Result<Reply> {
    let mut rest = fields.clone();
    let mut replies = Vec::new();
    while let Some(field) = take_block(&mut rest) {
        context.hold(0)?;
        replies.push(Reply::Bulk(field));
    }
    Ok(Reply::Array(vec![id.reply(), Reply::Array(replies)]))
}
