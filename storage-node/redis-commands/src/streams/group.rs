//! The encoding of consumer groups, in the further trees of their stream.
//!
//! ```text
//!   tree 1   group name             ─▶  last delivered id │ entries read u64, if known
//!   tree 2   group │ consumer name  ─▶  seen time u64
//!   tree 3   group │ id             ─▶  delivery time u64 │ delivery count u64 │ consumer name
//!   tree 4   group │ consumer │ id
//! ```
//!
//! Tree 3 has the pending entries, and tree 4 is their index by consumer. A name that is followed by more parts
//! of a key has its length before it, and a zero byte after it. So the keys of a group or consumer are adjacent,
//! and their number is a difference of ranks.

use std::ops::{Range, RangeInclusive};

use bytes::{Buf, BufMut, Bytes, BytesMut};

use super::id::Id;
use super::stream::{Stream, ranks_of};
use crate::collection::{put_block, take_block};
use crate::{Context, Result};

pub(super) const GROUPS: usize = 1;
pub(super) const CONSUMERS: usize = 2;
pub(super) const PENDING: usize = 3;
const PENDING_BY_CONSUMER: usize = 4;

/// A consumer group.
#[derive(Debug)]
pub(super) struct Group {
    pub name: Bytes,
    pub last_delivered_id: Id,
    /// The number of entries that were ever added up to the last delivered one, if it is known.
    pub entries_read: Option<u64>,
    /// The start of its keys in the other trees.
    prefix: Bytes,
}

/// An entry that was delivered, but not acknowledged.
#[derive(Debug, Clone)]
pub(super) struct PendingEntry {
    pub id: Id,
    pub consumer: Bytes,
    pub delivered_at_ms: u64,
    pub delivery_count: u64,
}

impl Group {
    pub(crate) fn new(name: &Bytes, last_delivered_id: Id, entries_read: Option<u64>) -> Self {
        Self { name: name.clone(), last_delivered_id, entries_read, prefix: extend_prefix(&[], name) }
    }

    pub(crate) fn decode(name: &Bytes, mut value: Bytes) -> Option<Self> {
        Some(Self::new(name, Id(value.try_get_u128().ok()?), value.try_get_u64().ok()))
    }

    fn consumer_key(&self, consumer: &[u8]) -> Bytes {
        [&self.prefix, consumer].concat().into()
    }

    /// The tree and the prefix of the pending entries of the group, or of one consumer.
    fn pending_keys(&self, consumer: Option<&Bytes>) -> (usize, Bytes) {
        match consumer {
            Some(consumer) => (PENDING_BY_CONSUMER, extend_prefix(&self.prefix, consumer)),
            None => (PENDING, self.prefix.clone()),
        }
    }

    fn index_key(&self, entry: &PendingEntry) -> Bytes {
        entry.id.key(&extend_prefix(&self.prefix, &entry.consumer))
    }
}

impl PendingEntry {
    /// The time since the delivery.
    pub(crate) fn idle_ms(&self, context: &Context<'_>) -> u64 {
        context.store.now_ms().saturating_sub(self.delivered_at_ms)
    }

    pub(crate) fn decode(id: Id, mut value: Bytes) -> Option<Self> {
        let delivered_at_ms = value.try_get_u64().ok()?;
        let delivery_count = value.try_get_u64().ok()?;
        Some(Self { id, consumer: value, delivered_at_ms, delivery_count })
    }
}

/// Groups.
impl Stream {
    pub(crate) fn group(&mut self, context: &mut Context<'_>, name: &Bytes) -> Result<Option<Group>> {
        let value = self.tree(context, GROUPS).get(name)?;
        value.map(|value| self.intact(context, Group::decode(name, value))).transpose()
    }

    pub(crate) fn group_count(&mut self, context: &mut Context<'_>) -> u64 {
        self.tree(context, GROUPS).len()
    }

    pub(crate) fn groups(&mut self, context: &mut Context<'_>) -> Result<Vec<Group>> {
        let entries = self.tree(context, GROUPS).range(0..u64::MAX, false)?;
        self.intact(context, entries.into_iter().map(|(name, value)| Group::decode(&name, value)).collect())
    }

    pub(crate) fn set_group(&mut self, context: &mut Context<'_>, group: &Group) -> Result<()> {
        let mut value = group.last_delivered_id.0.to_be_bytes().to_vec();
        value.extend(group.entries_read.into_iter().flat_map(u64::to_be_bytes));
        self.put(context, GROUPS, group.name.clone(), value.into())
    }

    /// Removes a group with its consumers and pending entries.
    pub(crate) fn remove_group(&mut self, context: &mut Context<'_>, group: &Group) -> Result<()> {
        for tree in [CONSUMERS, PENDING, PENDING_BY_CONSUMER] {
            let ranks = self.ranks_with_prefix(context, tree, &group.prefix)?;
            self.tree_to_change(context, tree).remove_range(ranks)?;
        }
        self.tree_to_change(context, GROUPS).remove(&group.name).map(drop)
    }

    /// Moves a group forward to the entry that follows its last delivered one.
    pub(crate) fn advance(&mut self, context: &mut Context<'_>, group: &mut Group, id: Id) -> Result<()> {
        group.entries_read = match group.entries_read {
            Some(read) if !self.has_deletions_from(context, id)? => Some(read.saturating_add(1)),
            _ => self.entries_added_until(context, id)?,
        };
        group.last_delivered_id = id;
        Ok(())
    }

    /// The number of entries that a group has not yet read. As in Redis, deletions can make it unknown.
    pub(crate) fn lag(&mut self, context: &mut Context<'_>, group: &Group) -> Result<Option<i64>> {
        let read = match group.entries_read {
            Some(read)
                if self.entries_added > 0
                    && !self.has_deletions_from(context, group.last_delivered_id)? =>
            {
                Some(read)
            }
            _ => self.entries_added_until(context, group.last_delivered_id)?,
        };
        Ok(read.map(|read| self.entries_added.wrapping_sub(read).cast_signed()))
    }

    /// Whether XDEL may have left a gap at or after an id.
    fn has_deletions_from(&mut self, context: &mut Context<'_>, id: Id) -> Result<bool> {
        let deleted = self.max_deleted_id;
        Ok(self.len() > 0 && deleted != Id::MIN && deleted >= id && deleted >= self.first_id(context)?)
    }

    /// The number of entries that were ever added up to an id. It is only known at the ends of the stream.
    fn entries_added_until(&mut self, context: &mut Context<'_>, id: Id) -> Result<Option<u64>> {
        if self.entries_added == 0 || id == self.last_id || (self.len() == 0 && id < self.last_id) {
            return Ok(Some(self.entries_added));
        }
        let first_id = self.first_id(context)?;
        let is_known = id <= first_id && self.max_deleted_id < first_id;
        Ok(is_known.then(|| self.entries_added.saturating_sub(self.len()) + u64::from(id == first_id)))
    }
}

/// Consumers.
impl Stream {
    pub(crate) fn has_consumer(
        &mut self,
        context: &mut Context<'_>,
        group: &Group,
        name: &[u8],
    ) -> Result<bool> {
        Ok(self.tree(context, CONSUMERS).get(&group.consumer_key(name))?.is_some())
    }

    pub(crate) fn consumer_count(&mut self, context: &mut Context<'_>, group: &Group) -> Result<u64> {
        self.ranks_with_prefix(context, CONSUMERS, &group.prefix).map(|ranks| ranks.end - ranks.start)
    }

    /// The name of each consumer, and the time at which it was last seen.
    pub(crate) fn consumers(
        &mut self,
        context: &mut Context<'_>,
        group: &Group,
    ) -> Result<Vec<(Bytes, u64)>> {
        let ranks = self.ranks_with_prefix(context, CONSUMERS, &group.prefix)?;
        let consumers =
            self.tree(context, CONSUMERS).range(ranks, false)?.into_iter().map(|(key, mut value)| {
                Some((key.slice_ref(key.strip_prefix(&group.prefix[..])?), value.try_get_u64().ok()?))
            });
        self.intact(context, consumers.collect())
    }

    /// Records that a consumer is seen now. This creates it if it is new.
    pub(crate) fn touch_consumer(
        &mut self,
        context: &mut Context<'_>,
        group: &Group,
        name: &[u8],
    ) -> Result<()> {
        if !self.has_consumer(context, group, name)? {
            context.store.notify(&self.key, "xgroup-createconsumer");
        }
        let now_ms = context.store.now_ms();
        self.set_consumer(context, group, name, now_ms)
    }

    pub(crate) fn set_consumer(
        &mut self,
        context: &mut Context<'_>,
        group: &Group,
        name: &[u8],
        seen_at_ms: u64,
    ) -> Result<()> {
        self.put(
            context,
            CONSUMERS,
            group.consumer_key(name),
            Bytes::copy_from_slice(&seen_at_ms.to_be_bytes()),
        )
    }

    /// Removes a consumer with its pending entries. Returns their number.
    pub(crate) fn remove_consumer(
        &mut self,
        context: &mut Context<'_>,
        group: &Group,
        name: &Bytes,
    ) -> Result<u64> {
        let ranks = self.pending_ranks(context, group, Some(name), Id::MIN..=Id::MAX)?;
        for (key, _) in self.tree(context, PENDING_BY_CONSUMER).range(ranks.clone(), false)? {
            self.tree_to_change(context, PENDING).remove(&Id::of_key(&key).key(&group.prefix))?;
        }
        self.tree_to_change(context, PENDING_BY_CONSUMER).remove_range(ranks.clone())?;
        self.tree_to_change(context, CONSUMERS).remove(&group.consumer_key(name))?;
        Ok(ranks.end - ranks.start)
    }
}

/// Pending entries. Methods with an optional consumer cover the whole group without one.
impl Stream {
    pub(crate) fn pending(
        &mut self,
        context: &mut Context<'_>,
        group: &Group,
        id: Id,
    ) -> Result<Option<PendingEntry>> {
        // The name of the group is copied for each id, and may be long.
        context.store.charge(group.prefix.len())?;
        let value = self.tree(context, PENDING).get(&id.key(&group.prefix))?;
        value.map(|value| self.intact(context, PendingEntry::decode(id, value))).transpose()
    }

    pub(crate) fn pending_count(
        &mut self,
        context: &mut Context<'_>,
        group: &Group,
        consumer: Option<&Bytes>,
    ) -> Result<u64> {
        self.pending_ranks(context, group, consumer, Id::MIN..=Id::MAX).map(|ranks| ranks.end - ranks.start)
    }

    /// The ranks of the pending entries with these ids, for [`Self::pending_at`].
    pub(crate) fn pending_ranks(
        &mut self,
        context: &mut Context<'_>,
        group: &Group,
        consumer: Option<&Bytes>,
        ids: RangeInclusive<Id>,
    ) -> Result<Range<u64>> {
        let (tree, prefix) = group.pending_keys(consumer);
        ranks_of(&mut self.tree(context, tree), &prefix, ids)
    }

    /// The pending entry with a rank. It counts towards the memory of the command, because its leaf stays loaded.
    pub(crate) fn pending_at(
        &mut self,
        context: &mut Context<'_>,
        group: &Group,
        consumer: Option<&Bytes>,
        rank: u64,
    ) -> Result<PendingEntry> {
        let tree = if consumer.is_some() { PENDING_BY_CONSUMER } else { PENDING };
        let (key, value) = self.tree(context, tree).at(rank)?.unwrap_or_default();
        context.hold(key.len() + value.len())?;
        let entry = match consumer {
            Some(_) => self.pending(context, group, Id::of_key(&key))?,
            None => PendingEntry::decode(Id::of_key(&key), value),
        };
        self.intact(context, entry)
    }

    /// The first `count` pending entries from an id on.
    pub(crate) fn pending_from(
        &mut self,
        context: &mut Context<'_>,
        group: &Group,
        consumer: Option<&Bytes>,
        start: Id,
        count: u64,
    ) -> Result<Vec<PendingEntry>> {
        let ranks = self.pending_ranks(context, group, consumer, start..=Id::MAX)?;
        ranks.take(count as usize).map(|rank| self.pending_at(context, group, consumer, rank)).collect()
    }

    /// Adds or replaces a pending entry.
    pub(crate) fn set_pending(
        &mut self,
        context: &mut Context<'_>,
        group: &Group,
        entry: &PendingEntry,
    ) -> Result<()> {
        let before = self.pending(context, group, entry.id)?;
        if let Some(before) = before.filter(|before| before.consumer != entry.consumer) {
            self.tree_to_change(context, PENDING_BY_CONSUMER).remove(&group.index_key(&before))?;
        }
        let time = entry.delivered_at_ms.to_be_bytes();
        let count = entry.delivery_count.to_be_bytes();
        let value = [&time[..], &count, &entry.consumer].concat();
        self.put(context, PENDING, entry.id.key(&group.prefix), value.into())?;
        self.put(context, PENDING_BY_CONSUMER, group.index_key(entry), Bytes::new())
    }

    /// Removes a pending entry. Returns whether it existed.
    pub(crate) fn remove_pending(
        &mut self,
        context: &mut Context<'_>,
        group: &Group,
        id: Id,
    ) -> Result<bool> {
        let Some(entry) = self.pending(context, group, id)? else { return Ok(false) };
        self.tree_to_change(context, PENDING).remove(&id.key(&group.prefix))?;
        self.tree_to_change(context, PENDING_BY_CONSUMER).remove(&group.index_key(&entry))?;
        Ok(true)
    }
}

impl Stream {
    /// Writes a record, unless it has this value already.
    fn put(&mut self, context: &mut Context<'_>, tree: usize, key: Bytes, value: Bytes) -> Result<()> {
        context.hold(key.len() + value.len())?;
        if self.tree(context, tree).get(&key)?.as_ref() != Some(&value) {
            self.tree_to_change(context, tree).insert(key, value)?;
        }
        Ok(())
    }

    fn ranks_with_prefix(
        &mut self,
        context: &mut Context<'_>,
        tree: usize,
        prefix: &[u8],
    ) -> Result<Range<u64>> {
        // The prefix ends with a zero byte.
        let end = [prefix.strip_suffix(&[0]).unwrap_or(prefix), &[1]].concat();
        let mut tree = self.tree(context, tree);
        let start = tree.rank(prefix)?;
        Ok(start..tree.rank(&end)?.max(start))
    }
}

/// Removes the first name from a key with several parts.
pub(super) fn take_name(key: &mut Bytes) -> Option<Bytes> {
    let name = take_block(key)?;
    key.try_get_u8().ok().map(|_| name)
}

fn extend_prefix(prefix: &[u8], name: &[u8]) -> Bytes {
    let mut extended = BytesMut::from(prefix);
    put_block(&mut extended, name);
    extended.put_u8(0);
    extended.freeze()
}
