//! The keys of a partition, as one unit sees them: a command, an operation or a transaction.
//!
//! All their reads and writes pass through here. So this counts work, memory and growth, and no command can
//! forget that.

use std::cell::Cell;
use std::collections::BTreeMap;

use bytes::Bytes;
use internal::{ChannelMessage, MessagePosition, WatchedKey};
use placement::Slot;
use placement::prefix::after_prefix;
use proto::v1::{Failure, Limit};
use redis_commands::COPIED_BYTES_PER_WORK;

use super::draft::{Draft, EffectSize, ItemChange, LOOKUP_BYTES};
use super::meter::{Cost, MAX_DERIVED_BYTES, Meter, MeteredResult, Stop, Tier, check_limit};
use super::{Interruption, NoSpace, ReadView};
use crate::engine::StateError;
use crate::item::{self, StoredItem};
use crate::keys::{self, KeyRange};
use crate::partition::operations::is_worth_a_touch;
use crate::partition::overlay::read_item;
use crate::partition::removals::Removals;
use crate::partition::request_ids;
use crate::partition::sessions::MAX_RESPONSE_BYTES;
use crate::sizes::MAX_WRITTEN_BYTES;

/// By how much a partition may grow while it has no space. Consumers need that to empty their queues.
pub const GROWTH_ALLOWANCE_BYTES: usize = 1 << 20;
/// The largest record of a request id.
const MAX_REQUEST_ID_BYTES: usize = request_ids::RECORD_OVERHEAD_BYTES + MAX_RESPONSE_BYTES;
/// The memory of a key in a list of keys, without its contents.
const LISTED_KEY_BYTES: usize = 128;

/// A store for one unit. If it is dropped without a commit, its changes are rolled back.
pub(super) struct PartitionStore<'a> {
    pub view: ReadView<'a>,
    pub meter: Meter,
    /// None for a read.
    writer: Option<Writer<'a>>,
    /// The key that was last read for a write, and its item.
    last_read: Option<(Bytes, Option<StoredItem>)>,
    /// The replies of the request so far.
    reply_bytes: usize,
}

/// What the units of a writing request share.
pub(super) struct Writer<'a> {
    pub draft: &'a mut Draft,
    /// Why the data must not grow: a disk is nearly full, or the table has reached its quota.
    pub no_space: Option<&'a NoSpace>,
    /// The growth of the partition since it has no space.
    pub growth_bytes: &'a Cell<usize>,
    /// Whether the response of the current operation is stored for its request id.
    pub stores_request_id: bool,
    /// Receives the cost of each unit.
    pub cost: &'a mut Cost,
}

impl Writer<'_> {
    /// Begins a unit.
    pub(crate) fn begin<'a>(&'a mut self, view: ReadView<'a>) -> PartitionStore<'a> {
        self.draft.begin();
        let mut store = PartitionStore::for_read(ReadView { revision: self.draft.counter, ..view });
        store.writer = Some(Writer {
            draft: self.draft,
            no_space: self.no_space,
            growth_bytes: self.growth_bytes,
            stores_request_id: self.stores_request_id,
            cost: self.cost,
        });
        store
    }

    /// The error if the table has no space for the request id of an operation that deletes nothing.
    pub(crate) fn no_space_for_request_id(&self, growth_bytes: usize) -> Option<&Failure> {
        self.no_space.map(|no_space| &no_space.failure).filter(|_| {
            self.stores_request_id && growth_bytes + MAX_REQUEST_ID_BYTES > GROWTH_ALLOWANCE_BYTES
        })
    }

    /// Counts a stored request id. That of a delete passes also if the allowance is used up.
    pub(crate) fn charge_request_id(&self, bytes: usize) {
        if self.no_space.is_some() {
            self.growth_bytes.set((self.growth_bytes.get() + bytes).min(GROWTH_ALLOWANCE_BYTES));
        }
    }
}

impl<'a> PartitionStore<'a> {
    pub(crate) fn for_read(view: ReadView<'a>) -> Self {
        Self { view, meter: Meter::new(view.tier), writer: None, last_read: None, reply_bytes: 0 }
    }

    pub(crate) fn now_ms(&self) -> u64 {
        self.view.clocks.leader_ms
    }

    pub(crate) fn no_space(&self) -> Option<&'a Failure> {
        Some(&self.writer.as_ref()?.no_space?.failure)
    }

    /// The size of the changes so far.
    pub(crate) fn effect_size(&self) -> EffectSize {
        self.draft().map_or_default(|draft| draft.unit_size)
    }

    /// Counts the replies of a write, which stay in memory until its entry is applied.
    pub(crate) fn add_reply(&mut self, bytes: usize) -> MeteredResult<()> {
        self.reply_bytes += bytes;
        self.check_output()
    }

    /// Keeps the changes, unless they need space that the table does not have.
    pub(crate) fn commit(&mut self) -> MeteredResult<()> {
        let Some(writer) = &mut self.writer else { return Ok(()) };
        if let Some(NoSpace { failure, allows_only_deletes }) = writer.no_space {
            if *allows_only_deletes && writer.draft.stores_value() {
                return Err(failure.clone().into());
            }
            let growth = writer.draft.growth(self.view, writer.growth_bytes.get(), &self.meter)?;
            let total = writer.growth_bytes.get().saturating_add_signed(growth.total());
            if total > GROWTH_ALLOWANCE_BYTES
                || growth.data >= 0 && writer.no_space_for_request_id(total).is_some()
            {
                return Err(failure.clone().into());
            }
            writer.growth_bytes.set(total);
        }
        writer.draft.commit();
        writer.cost.add(self.meter.cost());
        self.writer = None;
        Ok(())
    }

    /// Discards the changes so far.
    pub(crate) fn roll_back(&mut self) {
        self.last_read = None;
        if let Some(writer) = &mut self.writer {
            writer.draft.roll_back();
        }
    }

    /// The item of a key, unless it has expired.
    pub(crate) fn item(&mut self, key: &Bytes) -> MeteredResult<Option<StoredItem>> {
        let Some(item) = self.stored_item(key)? else { return Ok(None) };
        Ok(self.is_live(item.expires_at_ms)?.then_some(item))
    }

    /// Writes an item with the next version, and returns that. An item that has expired removes the key.
    pub(crate) fn put(&mut self, key: &Bytes, item: StoredItem) -> MeteredResult<u64> {
        self.meter.charge(item.value.len())?;
        self.write(key, if item.is_due(self.now_ms()) { ItemChange::Delete } else { ItemChange::Put(item) })
    }

    /// The same for the live item of another key.
    pub(crate) fn copy(&mut self, key: &Bytes, item: StoredItem) -> MeteredResult<u64> {
        self.meter.charge(item.value.len())?;
        self.write(key, ItemChange::Copy(item))
    }

    /// Removes a key. That takes a version too: a key that is put again must have a greater one than ever before.
    pub(crate) fn delete(&mut self, key: &Bytes) -> MeteredResult<()> {
        self.write(key, ItemChange::Delete).map(drop)
    }

    /// Removes a key if it has expired.
    pub(crate) fn expire(&mut self, key: &Bytes) -> MeteredResult<()> {
        if self.stored_item(key)?.is_some_and(|item| item.is_due(self.now_ms())) {
            self.write(key, ItemChange::Expire)?;
        }
        Ok(())
    }

    /// Changes the deadline of the item of a key. The version stays, and watchers are not notified.
    pub(crate) fn set_deadline(
        &mut self,
        key: &Bytes,
        item: StoredItem,
        expires_at_ms: u64,
    ) -> MeteredResult<StoredItem> {
        let item = StoredItem { expires_at_ms, ..item };
        self.write(key, ItemChange::Touch(item.clone()))?;
        Ok(item)
    }

    /// Extends the TTL of an item that is read, if that is worth a write.
    pub(crate) fn touch(
        &mut self,
        key: &Bytes,
        item: StoredItem,
        touch_ms: u64,
    ) -> MeteredResult<StoredItem> {
        let left_ms = item.expires_at_ms.saturating_sub(self.now_ms());
        if item.expires_at_ms == 0 || !is_worth_a_touch(left_ms, touch_ms) {
            return Ok(item);
        }
        // A read must not fail for lack of space.
        let no_space = self.writer.as_ref().and_then(|writer| writer.no_space);
        if no_space
            .is_some_and(|it| it.allows_only_deletes || self.draft().is_some_and(Draft::records_touches))
        {
            return Ok(item);
        }
        self.set_deadline(key, item, self.now_ms().saturating_add(touch_ms))
    }

    /// The unit sees all changes up to this revision, its own included.
    pub(crate) fn revision(&self) -> u64 {
        self.draft().map_or(self.view.revision, |draft| draft.counter)
    }

    /// Adds keyspace events to the next write of a key.
    pub(crate) fn notify(&mut self, key: &Bytes, events: &str) {
        if let Some(writer) = &mut self.writer {
            writer.draft.notify(key, events);
        }
    }

    /// Publishes a message. It keeps its order with the others of this key, also through a split.
    pub(crate) fn publish(&mut self, key: &[u8], message: ChannelMessage) -> MeteredResult<MessagePosition> {
        self.meter.charge(LOOKUP_BYTES + message.channel.len() + message.payload.len())?;
        let bucket = self.view.bucket_of(key);
        let position = self.writer.as_mut().ok_or(Interruption::NeedsWrite)?.draft.publish(bucket, message);
        self.check_output().map(|()| position)
    }

    /// A tree node of a collection. It must exist.
    pub(crate) fn tree_node(&mut self, key: &Bytes, number: u64) -> MeteredResult<Bytes> {
        let tree_node = match self.draft().and_then(|draft| draft.tree_node(key, number)) {
            Some(pending) => pending.clone(),
            None => {
                let record =
                    keys::tree_node(self.view.descriptor.table, self.view.bucket_of(key), key, number);
                self.view.state.get(&record)?.map(|tree_node| self.meter.track(tree_node)).transpose()?
            }
        };
        let tree_node = tree_node.ok_or_else(|| self.damaged(key))?;
        self.meter.charge(LOOKUP_BYTES + key.len() + tree_node.len())?;
        Ok(tree_node)
    }

    pub(crate) fn set_tree_node(
        &mut self,
        key: &Bytes,
        number: u64,
        content: Option<Bytes>,
        before: Option<Bytes>,
    ) -> MeteredResult<()> {
        self.meter.charge(LOOKUP_BYTES + key.len() + content.as_ref().map_or(0, Bytes::len))?;
        self.writer
            .as_mut()
            .ok_or(Interruption::NeedsWrite)?
            .draft
            .write_tree_node(key, number, content, before);
        self.check_output()
    }

    /// All keys with a prefix. Other keys are not charged.
    pub(crate) fn keys(&mut self, prefix: &[u8]) -> MeteredResult<Vec<Bytes>> {
        let ReadView { descriptor, state, .. } = self.view;
        let mut deadlines = BTreeMap::new();
        for bucket in descriptor.item_places().iter() {
            self.meter.charge(LOOKUP_BYTES + prefix.len())?;
            let start = keys::item(descriptor.table, bucket, prefix);
            let range = KeyRange { end: after_prefix(&start), start };
            let mut items = state.iterate(&range, false)?;
            while let Some((key, value)) = items.current() {
                let key = Bytes::copy_from_slice(keys::user_key(key));
                self.meter.charge(LOOKUP_BYTES + key.len() + value.len())?;
                self.meter.hold(LISTED_KEY_BYTES + key.len())?;
                let (_, expires_at_ms) = StoredItem::decode_head(value).map_err(|_| self.damaged(&key))?;
                deadlines.insert(key, Some(expires_at_ms));
                items.advance()?;
            }
        }
        let pending = self.writer.iter().flat_map(|writer| writer.draft.items.all_last());
        for write in pending.filter(|write| write.key.starts_with(prefix)) {
            self.meter.charge(LOOKUP_BYTES)?;
            self.meter.hold(LISTED_KEY_BYTES)?;
            deadlines.insert(write.key.clone(), write.item.as_ref().map(|item| item.expires_at_ms));
        }
        let mut found = Vec::new();
        for (key, expires_at_ms) in deadlines {
            if expires_at_ms.map(|expires_at_ms| self.is_live(expires_at_ms)).transpose()? == Some(true) {
                found.push(key);
            }
        }
        Ok(found)
    }

    /// Whether a key has changed since it was watched. In doubt it has.
    pub(crate) fn has_changed(&mut self, watched: &WatchedKey, removals: &Removals) -> MeteredResult<bool> {
        let WatchedKey { key, version, revision } = watched;
        Ok(match self.stored_item(key)? {
            Some(item) if !item.is_due(self.now_ms()) => item.version != *version,
            _ if *version > 0 => true,
            Some(expired) => expired.version > *revision,
            None => {
                let removal = self.draft().and_then(|draft| draft.items.last(key));
                removals.may_have_removed(key, *revision)
                    || removal.is_some_and(|write| write.revision > *revision)
            }
        })
    }

    /// The error for a collection that cannot be decoded.
    pub(crate) fn damaged(&self, key: &[u8]) -> Stop {
        let what =
            format!("a collection in slot {} of table {}", Slot::of_key(key), self.view.descriptor.table);
        StateError::Damaged { what, why: "a tree node is missing or invalid".to_owned() }.into()
    }

    fn draft(&self) -> Option<&Draft> {
        self.writer.as_ref().map(|writer| &*writer.draft)
    }

    /// The item of a key, even if it has expired.
    fn stored_item(&mut self, key: &Bytes) -> MeteredResult<Option<StoredItem>> {
        self.last_read = None;
        let pending = self.draft().and_then(|draft| draft.items.last(key));
        let is_pending = pending.is_some();
        let mut item = match pending {
            Some(write) => write.item.clone(),
            None => read_item(self.view.state, self.view.descriptor, self.view.bucket_of(key), key)?,
        };
        // One large value is no reason to repeat a read on another thread.
        let is_exempt = self.writer.is_none()
            && self.view.tier == Tier::Inline
            && self.meter.cost().work_bytes < LOOKUP_BYTES;
        if let Some(item) = item.as_mut().filter(|_| !is_exempt) {
            if !is_pending {
                item.value = self.meter.track(std::mem::take(&mut item.value))?;
            }
            self.meter.charge(item.value.len() / COPIED_BYTES_PER_WORK)?;
        }
        self.meter.charge(LOOKUP_BYTES + key.len())?;
        if self.writer.is_some() {
            self.last_read = Some((key.clone(), item.clone()));
        }
        Ok(item)
    }

    fn is_live(&self, expires_at_ms: u64) -> MeteredResult<bool> {
        let is_due = item::is_due(expires_at_ms, self.view.clocks.partition_ms);
        if !is_due && item::is_due(expires_at_ms, self.view.clocks.leader_ms) {
            return Err(Interruption::Expiring.into());
        }
        Ok(!is_due)
    }

    /// Returns the revision of the change.
    fn write(&mut self, key: &Bytes, change: ItemChange) -> MeteredResult<u64> {
        check_limit(Limit::DerivedBytes, MAX_DERIVED_BYTES, self.effect_size().derived)?;
        self.meter.charge(LOOKUP_BYTES + key.len())?;
        let last_read = self.last_read.take().filter(|(read, _)| read == key);
        let is_update = last_read.is_some();
        let before = match last_read {
            Some((_, item)) => item,
            _ if self.draft().is_some_and(Draft::needs_replaced_items) => self.stored_item(key)?,
            _ => None,
        };
        self.last_read = None;
        let draft = &mut *self.writer.as_mut().ok_or(Interruption::NeedsWrite)?.draft;
        draft.write(key, change, before.as_ref(), is_update, self.view, &mut self.meter)?;
        let revision = draft.counter;
        self.check_output().map(|()| revision)
    }

    fn check_output(&mut self) -> MeteredResult<()> {
        let Some(&Draft { unit_size, entry_size, .. }) = self.draft() else { return Ok(()) };
        self.meter.set_output(entry_size.total() + unit_size.total() + self.reply_bytes)?;
        check_limit(Limit::WrittenBytes, MAX_WRITTEN_BYTES, unit_size.logged)
    }
}

impl Drop for PartitionStore<'_> {
    fn drop(&mut self) {
        if let Some(writer) = &mut self.writer {
            writer.draft.roll_back();
            writer.cost.add(self.meter.cost());
        }
    }
}
