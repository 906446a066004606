//! The writes of items in a draft, in their order.
//!
//! ```text
//!   entries in flight │ next entry │ current unit
//! ```
//!
//! Each write links to the previous one of its key, so a rollback only removes writes from the end.

use std::collections::HashMap;

use bytes::Bytes;
use internal::item_write::Kind;
use placement::Bucket;

use super::{EffectSize, events};
use crate::engine::{StateResult, StateView};
use crate::item::StoredItem;
use crate::partition::Descriptor;
use crate::partition::overlay::{PendingItems, read_item};

/// The size of a write in an entry, without its key and value. Its memory is a few times more.
const WRITE_OVERHEAD_BYTES: usize = 56;

#[derive(Debug)]
pub(in super::super) struct Items {
    keeps: RetainedWrites,
    /// None: a later write has replaced it.
    writes: Vec<Option<Write>>,
    /// The position of the last write of each key.
    last: HashMap<Bytes, usize>,
    entry_start: usize,
    unit_start: usize,
}

/// The writes that stay in an entry although a later one replaces their key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RetainedWrites {
    None,
    /// Watchers see each value and each removal. The events of a collection have no elements.
    AllButCollections,
    /// A write may release a unique value, which a later one takes.
    All,
}

#[derive(Debug)]
pub(in super::super) struct Write {
    pub kind: Kind,
    pub key: Bytes,
    pub revision: u64,
    pub item: Option<StoredItem>,
    /// The replaced value, if the log may have a delta.
    pub base: Option<Bytes>,
    pub replaced_tree_node_count: u64,
    pub replaced_expires_at_ms: u64,
    /// The size of a stored value that replicas copy for this write.
    pub copied_bytes: usize,
    /// They are counted when they are announced.
    pub redis_events: Option<String>,
    /// The position of the previous write of the key.
    pub previous: Option<usize>,
}

impl Items {
    pub(super) fn new(keeps: RetainedWrites) -> Self {
        Self { keeps, writes: Vec::new(), last: HashMap::new(), entry_start: 0, unit_start: 0 }
    }

    /// The last write of a key.
    pub(crate) fn last(&self, key: &[u8]) -> Option<&Write> {
        self.at(*self.last.get(key)?)
    }

    /// The last write of each key, in any order.
    pub(crate) fn all_last(&self) -> impl Iterator<Item = &Write> {
        self.last.values().filter_map(|position| self.at(*position))
    }

    /// The writes of the current unit that no later one has replaced.
    pub(super) fn of_unit(&self) -> impl Iterator<Item = &Write> {
        self.writes.iter().skip(self.unit_start).flatten()
    }

    /// The keys that the current unit has changed: their last write, and the last one before the unit.
    pub(super) fn changed_by_unit(&self) -> impl Iterator<Item = (&Write, Option<&Write>)> {
        let first =
            self.of_unit().filter(|write| write.previous.is_none_or(|previous| previous < self.unit_start));
        first.filter_map(|write| Some((self.last(&write.key)?, write.previous.and_then(|at| self.at(at)))))
    }

    /// Adds a write to the current unit, which has this size.
    pub(super) fn push(&mut self, mut write: Write, size: &mut EffectSize) {
        let position = self.writes.len();
        *size += write.size();
        size.logged += WRITE_OVERHEAD_BYTES;
        write.previous = self.last.insert(write.key.clone(), position);
        self.writes.push(Some(write));
        if let Some(replaced) = self.replace_previous(position, self.unit_start) {
            *size -= replaced;
        }
    }

    /// Adds the current unit to the next entry. `size` is that of both.
    pub(super) fn commit(&mut self, size: &mut EffectSize) {
        for position in self.unit_start..self.writes.len() {
            if let Some(replaced) = self.replace_previous(position, self.entry_start) {
                *size -= replaced;
            }
        }
        self.unit_start = self.writes.len();
    }

    pub(super) fn roll_back(&mut self) {
        for write in self.writes.drain(self.unit_start..).rev().flatten() {
            match write.previous {
                Some(previous) => self.last.insert(write.key, previous),
                None => self.last.remove(&write.key),
            };
        }
    }

    /// The writes of the next entry, which is in flight from now on.
    pub(super) fn take_entry(&mut self) -> &[Option<Write>] {
        let start = std::mem::replace(&mut self.entry_start, self.writes.len());
        self.writes.split_at(start).1
    }

    fn at(&self, position: usize) -> Option<&Write> {
        self.writes.get(position)?.as_ref()
    }

    /// Drops the previous write of a key if it is not before `start`, and nothing needs it. Returns its size.
    fn replace_previous(&mut self, position: usize, start: usize) -> Option<EffectSize> {
        let (earlier, later) = self.writes.split_at_mut(position);
        let write = later.first_mut()?.as_mut().filter(|write| !write.keeps_value())?;
        let previous = write.previous.filter(|previous| *previous >= start)?;
        let mut replaced = earlier.get_mut(previous)?.take_if(|write| !write.is_kept(self.keeps))?;
        write.previous = replaced.previous;
        if let Some(earlier) = replaced.redis_events.take() {
            let later = (write.kind, write.redis_events.take());
            write.redis_events = Some(events::joined((replaced.kind, Some(earlier)), later));
        }
        write.base = super::base_for(replaced.base.as_ref(), write.logged_value());
        write.replaced_tree_node_count = replaced.replaced_tree_node_count;
        write.replaced_expires_at_ms = replaced.replaced_expires_at_ms;
        std::mem::swap(&mut write.copied_bytes, &mut replaced.copied_bytes);
        Some(replaced.size())
    }
}

impl PendingItems for Items {
    fn get(
        &self,
        key: &[u8],
        bucket: Bucket,
        descriptor: &Descriptor,
        state: &dyn StateView,
    ) -> StateResult<Option<StoredItem>> {
        self.last(key)
            .map_or_else(|| read_item(state, descriptor, bucket, key), |write| Ok(write.item.clone()))
    }
}

impl Write {
    /// Whether replicas take the value from the stored item.
    pub(crate) fn keeps_value(&self) -> bool {
        matches!(self.kind, Kind::Renew | Kind::Touch)
    }

    pub(crate) fn tree_node_count(&self) -> u64 {
        self.item.as_ref().map_or(0, StoredItem::tree_node_count)
    }

    /// The value in the log, unless that has a delta.
    pub(crate) fn logged_value(&self) -> Option<&Bytes> {
        self.item.as_ref().filter(|_| !self.keeps_value()).map(|item| &item.value)
    }

    fn size(&self) -> EffectSize {
        EffectSize {
            logged: self.key.len() + self.logged_value().map_or(0, Bytes::len),
            derived: self.copied_bytes,
        }
    }

    fn is_kept(&self, keeps: RetainedWrites) -> bool {
        let is_collection = self.item.as_ref().is_some_and(|item| item.content.is_collection());
        keeps == RetainedWrites::All || keeps == RetainedWrites::AllButCollections && !is_collection
    }
}
