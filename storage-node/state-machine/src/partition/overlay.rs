//! Pending changes over the stored state. Later commands see the changes of earlier ones, and each
//! key is written once however often it changed.

use std::collections::{BTreeSet, HashMap};

use bytes::Bytes;
use placement::{Bucket, TableId};

use super::descriptor::Descriptor;
use super::layout::ItemOrder;
use super::removals::Removals;
use crate::engine::{Changes, StateError, StateResult, StateView};
use crate::item::StoredItem;
use crate::keys;

/// Changes that are not written to the database yet.
#[derive(Debug, Default)]
pub(crate) struct Overlay {
    pending: HashMap<Bytes, PendingItem>,
    /// Changes of tree nodes and of the expiry index, in their order. Replicas never read those.
    records: Changes,
    bytes: usize,
    /// Buckets whose stored items are all deleted.
    cleared: BTreeSet<Bucket>,
}

#[derive(Debug, Clone)]
struct PendingItem {
    bucket: Bucket,
    item: Option<StoredItem>,
}

/// Items that take the place of stored ones.
pub(crate) trait PendingItems {
    /// The item of a key, even if it has expired.
    fn get(
        &self,
        key: &[u8],
        bucket: Bucket,
        descriptor: &Descriptor,
        state: &dyn StateView,
    ) -> StateResult<Option<StoredItem>>;
}

impl PendingItems for Overlay {
    fn get(
        &self,
        key: &[u8],
        bucket: Bucket,
        descriptor: &Descriptor,
        state: &dyn StateView,
    ) -> StateResult<Option<StoredItem>> {
        match self.pending.get(key) {
            Some(pending) => Ok(pending.item.clone()),
            None if self.cleared.contains(&bucket) => Ok(None),
            None if !self.cleared.is_empty() && !descriptor.layout.is(ItemOrder::ByBucket) => Ok(None),
            None => read_item(state, descriptor, bucket, key),
        }
    }
}

impl Overlay {
    /// Removes all items of these buckets, which are in ascending order. Unless they are stored by bucket, these are
    /// all items.
    pub(crate) fn clear(&mut self, buckets: &[Bucket], descriptor: &Descriptor) {
        if descriptor.layout.is(ItemOrder::ByBucket) {
            self.pending.retain(|_, pending| buckets.binary_search(&pending.bucket).is_err());
        } else {
            self.pending.values_mut().for_each(|pending| pending.item = None);
        }
        self.cleared.extend(buckets);
        self.bytes += 64;
    }

    /// Sets the item of a key; `None` removes it.
    pub(crate) fn set(&mut self, key: Bytes, bucket: Bucket, item: Option<StoredItem>) {
        self.bytes += key.len() + item.as_ref().map_or(0, |item| item.value.len()) + 64;
        self.pending.insert(key, PendingItem { bucket, item });
    }

    /// The pending changes of tree nodes and of the expiry index.
    pub(crate) fn records(&mut self) -> &mut Changes {
        &mut self.records
    }

    /// Records the pending removals.
    pub(crate) fn record_removals(&self, removals: &Removals, revision: u64) {
        if !self.cleared.is_empty() {
            // A clear has its own revision. It removes a key that was absent only after a write in between.
            removals.record_all(revision.saturating_sub(1));
        }
        let removed = self.pending.iter().filter(|(_, pending)| pending.item.is_none());
        removed.for_each(|(key, _)| removals.record(key, revision));
    }

    /// Whether nothing is pending.
    pub(crate) fn is_empty(&self) -> bool {
        self.pending.is_empty() && self.cleared.is_empty()
    }

    /// The approximate size of the pending changes.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes + self.records.bytes()
    }

    /// Moves all pending changes into a write batch.
    pub(crate) fn drain_into(&mut self, descriptor: &Descriptor, changes: &mut Changes) {
        self.bytes = 0;
        changes.append(std::mem::take(&mut self.records));
        for bucket in std::mem::take(&mut self.cleared) {
            changes.delete_range(keys::items_of(descriptor.table, bucket));
        }
        for (key, PendingItem { bucket, item }) in self.pending.drain() {
            if let Some(old) = descriptor.layout.old_place_of(bucket) {
                changes.delete(keys::item(descriptor.table, old, &key));
            }
            let stored = descriptor.item_record(bucket, &key);
            match item {
                Some(item) => changes.put(stored, item.encode()),
                None => changes.delete(stored),
            }
        }
    }
}

/// The stored item of a key, even if it has expired.
pub fn read_item(
    state: &dyn StateView,
    descriptor: &Descriptor,
    bucket: Bucket,
    key: &[u8],
) -> StateResult<Option<StoredItem>> {
    let record = descriptor.item_record(bucket, key);
    let mut found = state.get(&record)?;
    if let Some(old) = descriptor.layout.old_place_of(bucket).filter(|_| found.is_none()) {
        found = match state.get(&keys::item(descriptor.table, old, key))? {
            // Without a snapshot, the item may have moved between the two reads.
            None => state.get(&record)?,
            found => found,
        };
    }
    found.map(StoredItem::decode).transpose().map_err(|why| damaged(descriptor.table, key, &why))
}

/// The error for an item that cannot be decoded. It does not name the key, because all users see damage
/// in the status.
pub(crate) fn damaged(table: TableId, key: &[u8], why: &dyn std::error::Error) -> StateError {
    StateError::Damaged {
        what: format!("an item in slot {} of table {table}", placement::Slot::of_key(key)),
        why: why.to_string(),
    }
}
