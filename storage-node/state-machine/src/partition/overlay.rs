//! Pending changes over the stored state. Later commands see the changes of earlier ones, and each
//! key is written once however often it changed.

use std::collections::{BTreeSet, HashMap};

use bytes::Bytes;
use placement::{Bucket, BucketRange, TableId};

use super::descriptor::Descriptor;
use super::removals::Removals;
use crate::engine::{Changes, StateError, StateResult, StateView};
use crate::item::StoredItem;
use crate::keys;

/// Changes that are not written to the database yet.
#[derive(Debug, Default)]
pub struct Overlay {
    pending: HashMap<Bytes, Pending>,
    /// The pending items that were replaced since [`Overlay::begin`].
    undo: HashMap<Bytes, Option<Pending>>,
    /// Changes of pages, in their order. Replicas never read pages.
    pages: Changes,
    /// Their number at [`Overlay::begin`].
    committed_pages: usize,
    recording: bool,
    bytes: usize,
    /// Buckets whose stored items are all deleted.
    cleared: BTreeSet<Bucket>,
}

#[derive(Debug, Clone)]
struct Pending {
    bucket: Bucket,
    item: Option<StoredItem>,
}

impl Overlay {
    /// The item of a key, even if it has expired.
    pub fn get(
        &self,
        key: &[u8],
        bucket: Bucket,
        table: TableId,
        state: &dyn StateView,
    ) -> StateResult<Option<StoredItem>> {
        match self.pending.get(key) {
            Some(pending) => Ok(pending.item.clone()),
            None if self.cleared.contains(&bucket) => Ok(None),
            None => read_item(state, table, bucket, key),
        }
    }

    /// Removes all items of a bucket range. This cannot be rolled back.
    pub fn clear(&mut self, buckets: BucketRange) {
        self.pending.retain(|_, pending| !buckets.contains(pending.bucket));
        self.cleared.extend(buckets.iter());
        self.bytes += 64;
    }

    /// Sets the item of a key; `None` removes it.
    pub fn set(&mut self, key: Bytes, bucket: Bucket, item: Option<StoredItem>) {
        self.bytes += key.len() + item.as_ref().map_or(0, |item| item.value.len()) + 64;
        let before = self.pending.insert(key.clone(), Pending { bucket, item });
        if self.recording {
            self.undo.entry(key).or_insert(before);
        }
    }

    /// The pending items. None: the key is removed.
    pub fn items(&self) -> impl Iterator<Item = (&Bytes, Option<&StoredItem>)> {
        self.pending.iter().map(|(key, pending)| (key, pending.item.as_ref()))
    }

    /// The pending changes of pages.
    pub fn pages(&mut self) -> &mut Changes {
        &mut self.pages
    }

    /// Records the pending removals.
    pub fn record_removals(&self, removals: &Removals, revision: u64) {
        if !self.cleared.is_empty() {
            removals.record_all(revision);
        }
        self.items().filter(|(_, item)| item.is_none()).for_each(|(key, _)| removals.record(key, revision));
    }

    /// Begins a group of changes that can be rolled back together.
    pub fn begin(&mut self) {
        self.undo.clear();
        self.committed_pages = self.pages.count();
        self.recording = true;
    }

    /// Keeps the changes since [`Overlay::begin`].
    pub fn commit(&mut self) {
        self.undo.clear();
        self.recording = false;
    }

    /// Reverts the changes since [`Overlay::begin`].
    pub fn roll_back(&mut self) {
        self.recording = false;
        self.pages.truncate(self.committed_pages);
        for (key, before) in self.undo.drain() {
            match before {
                Some(before) => self.pending.insert(key, before),
                None => self.pending.remove(&key),
            };
        }
    }

    /// Whether nothing is pending.
    pub fn is_empty(&self) -> bool {
        self.pending.is_empty() && self.cleared.is_empty()
    }

    /// The approximate size of the pending changes.
    pub fn bytes(&self) -> usize {
        self.bytes + self.pages.bytes()
    }

    /// Moves all pending changes into a write batch.
    ///
    /// The expiry entry of an older item of the same key stays. When it is due, the item has
    /// another deadline, and only the entry is removed.
    pub fn drain_into(&mut self, descriptor: &Descriptor, changes: &mut Changes) {
        self.bytes = 0;
        changes.append(std::mem::take(&mut self.pages));
        for bucket in std::mem::take(&mut self.cleared) {
            changes.delete_range(keys::items_of(descriptor.table, bucket));
            changes.delete_range(keys::due_by(descriptor.table, bucket, u64::MAX));
        }
        for (key, Pending { bucket, item }) in self.pending.drain() {
            let stored = keys::item(descriptor.table, bucket, &key);
            let Some(item) = item else {
                changes.delete(stored);
                continue;
            };
            if item.expires_at_ms > 0 {
                changes.put(keys::expiry(descriptor.table, bucket, item.expires_at_ms, &key), Bytes::new());
            }
            changes.put(stored, item.encode());
        }
    }
}

/// The stored item of a key, even if it has expired.
pub fn read_item(
    state: &dyn StateView,
    table: TableId,
    bucket: Bucket,
    key: &[u8],
) -> StateResult<Option<StoredItem>> {
    let Some(bytes) = state.get(&keys::item(table, bucket, key))? else { return Ok(None) };
    StoredItem::decode(bytes).map(Some).map_err(|why| damaged(table, key, &why))
}

/// The error for an item that cannot be decoded. It does not name the key, because all users see damage
/// in the status.
pub fn damaged(table: TableId, key: &[u8], why: &dyn std::error::Error) -> StateError {
    StateError::Damaged {
        what: format!("an item in slot {} of table {table}", placement::Slot::of_key(key)),
        why: why.to_string(),
    }
}
