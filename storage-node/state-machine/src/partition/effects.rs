//! Applies the effects of writes, which only the leader has evaluated: see [`super::execution`].
//!
//! If the state is not the one that the leader has read, the entry changes nothing, and the leader evaluates its
//! requests again. Otherwise a replica decides nothing. It only derives the indexes, the expiry index and the history.

use bytes::Bytes;
use internal::effects::Base;
use internal::item_write::Kind;
use internal::{ChannelMessage, ClearBuckets, Effects, ItemWrite, MessagePosition, MessageWrite};
use placement::Bucket;
use proto::v1::ContentKind;

use super::command_result::CommandResult;
use super::indexes::{PartitionView, Replacement};
use super::overlay::{PendingItems, damaged};
use super::state::PartitionState;
use crate::change::{ChangeKind, StoredChange};
use crate::engine::{StateResult, StateView};
use crate::item::{BadItem, StoredItem};
use crate::tree_nodes::StoredTreeNodes;
use crate::{delta, keys};

impl PartitionState {
    /// `last_effects` is the id of the effects that the previous entry has applied, or 0. None: this program does
    /// not know one of the writes.
    pub(super) fn apply_effects(
        &mut self,
        effects: Effects,
        last_effects: u64,
        state: &dyn StateView,
    ) -> StateResult<Option<CommandResult>> {
        let has_base = match effects.base {
            Some(Base::AfterIndex(index)) => index == self.progress.applied_index(),
            Some(Base::AfterEffects(id)) => id > 0 && id == last_effects,
            None => false,
        };
        let revisions = self.progress.counter..=self.progress.counter.saturating_add(u32::MAX.into());
        let is_next = revisions.contains(&effects.counter)
            && effects.writes.iter().all(|write| write.revision <= effects.counter)
            && effects.messages.iter().all(|write| self.owns_message(write, effects.counter))
            && effects.request_ids.iter().all(|write| self.owns_bucket(write.bucket));
        let buckets: Option<Vec<Bucket>> =
            effects.writes.iter().map(|write| self.descriptor.bucket_of(&write.key)).collect();
        let Some(buckets) = buckets.filter(|_| has_base && is_next) else {
            return Ok(Some(CommandResult::EffectsRejected));
        };
        let mut collections = Vec::new();
        for (write, bucket) in effects.writes.into_iter().zip(buckets) {
            if Kind::try_from(write.kind).is_err() || ContentKind::try_from(write.content).is_err() {
                return Ok(None);
            }
            collections.extend(self.apply_write(write, bucket, state)?);
        }
        effects.messages.into_iter().for_each(|write| self.apply_message(write));
        if let Some(clear) = &effects.clear {
            self.apply_clear(clear, effects.counter);
        }
        effects.request_ids.into_iter().for_each(|write| self.store_request_id(write));
        let mut sessions = self.sessions.lock();
        for write in &effects.responses {
            if let Some(retry) = &write.retry {
                sessions.remember(retry, write.user, &write.response, self.progress.clock_ms);
            }
        }
        self.progress.counter = effects.counter;
        self.progress.last_effects = effects.id;
        Ok(Some(CommandResult::EffectsApplied(collections)))
    }

    /// Whether the leader reads the item that a plain put replaces.
    pub fn leader_reads_replaced_items(&self) -> bool {
        self.progress.has_tree_nodes_or_deadlines || self.indexes.has_active() || self.history.keeps_before()
    }

    /// Whether each replica reads the item that this write replaces.
    pub(super) fn needs_replaced_item(&self, write: &ItemWrite) -> bool {
        write.is_delta
            || self.indexes.has_active()
            || self.history.keeps_before()
            || matches!(write.kind(), Kind::Renew | Kind::Touch)
    }

    /// Whether a message is in a bucket of this partition, and has a revision of its entry.
    fn owns_message(&self, write: &MessageWrite, counter: u64) -> bool {
        let MessagePosition { bucket, revision } = write.position.unwrap_or_default();
        self.owns_bucket(bucket) && revision > self.progress.counter && revision <= counter
    }

    fn owns_bucket(&self, bucket: u32) -> bool {
        u16::try_from(bucket).is_ok_and(|bucket| self.descriptor.buckets.contains(Bucket(bucket)))
    }

    fn apply_message(&mut self, write: MessageWrite) {
        let MessagePosition { bucket, revision } = write.position.unwrap_or_default();
        let ChannelMessage { channel, payload, is_shard } = write.message.unwrap_or_default();
        // A queued message must not keep the whole entry.
        let [channel, payload] = [channel, payload].map(|bytes| Bytes::copy_from_slice(&bytes));
        let kind = ChangeKind::Message(ChannelMessage { channel, payload, is_shard });
        self.history.record(Bucket(bucket as u16), StoredChange::new(revision, kind));
        self.progress.last_message = self.progress.last_message.max(revision);
    }

    /// For a collection, returns its key and its [`wake_count`].
    fn apply_write(
        &mut self,
        mut write: ItemWrite,
        bucket: Bucket,
        state: &dyn StateView,
    ) -> StateResult<Option<(Bytes, u64)>> {
        let kind = write.kind();
        let has_indexes = self.indexes.has_active();
        let before = match self.needs_replaced_item(&write) {
            true => self.overlay.get(&write.key, bucket, &self.descriptor, state)?,
            false => None,
        };
        if let Some(item) = &before {
            self.replay_reads.record_item(item, self.indexes.unique_count());
        }
        if write.is_delta {
            let value = before.as_ref().and_then(|item| delta::apply(&item.value, &[&write.value]));
            write.value =
                value.ok_or_else(|| damaged(self.descriptor.table, &write.key, &BadItem::Damaged))?.into();
        }
        let tree_nodes = write.tree_nodes.iter().filter_map(|tree_node| tree_node.content.as_ref());
        tree_nodes.chain([&write.value]).for_each(|value| self.progress.record_value(value));
        let collection = wake_count(&write).map(|count| (write.key.clone(), count));
        let ItemWrite { revision: version, expires_at_ms, .. } = write;
        let item = match kind {
            Kind::Put => {
                let value = std::mem::take(&mut write.value);
                Some(StoredItem { version, expires_at_ms, content: write.content(), value })
            }
            Kind::Renew => before.clone().map(|item| StoredItem { version, expires_at_ms, ..item }),
            Kind::Touch => before.clone().map(|item| StoredItem { expires_at_ms, ..item }),
            Kind::Delete | Kind::Expire => None,
        };
        if has_indexes {
            let replacement =
                Replacement { bucket, key: &write.key, before: before.as_ref(), after: item.as_ref() };
            let clock_ms = self.progress.clock_ms;
            let view =
                PartitionView { descriptor: &self.descriptor, overlay: &self.overlay, state, clock_ms };
            // The leader has got the same answer. It logs a rejected write only if that is a touch.
            let _ = self.indexes.replace(&replacement, &view)?;
        }
        self.progress.has_tree_nodes_or_deadlines |=
            item.as_ref().is_some_and(StoredItem::has_tree_nodes_or_deadline);
        if self.progress.has_tree_nodes_or_deadlines {
            self.update_tree_nodes_and_deadline(&write, bucket, item.as_ref());
        }
        if self.history.is_on() && (kind != Kind::Touch || self.history.records_renewals()) {
            self.record_change(&write, bucket, before, item.clone());
        }
        self.overlay.set(write.key, bucket, item);
        Ok(collection)
    }

    fn update_tree_nodes_and_deadline(
        &mut self,
        write: &ItemWrite,
        bucket: Bucket,
        item: Option<&StoredItem>,
    ) {
        let table = self.descriptor.table;
        let changes = self.overlay.records();
        let tree_nodes = StoredTreeNodes { table, bucket, key: &write.key };
        tree_nodes.truncate(
            write.replaced_tree_node_count,
            item.map_or(0, StoredItem::tree_node_count),
            changes,
        );
        for tree_node in &write.tree_nodes {
            match tree_node.content.clone() {
                Some(delta) if tree_node.is_delta => {
                    changes.delta(keys::tree_node(table, bucket, &write.key, tree_node.number), delta);
                }
                content => tree_nodes.change((tree_node.number, content), changes),
            }
        }
        if write.expires_at_ms == write.replaced_expires_at_ms {
            return;
        }
        if write.replaced_expires_at_ms > 0 {
            changes.delete(keys::expiry(table, bucket, write.replaced_expires_at_ms, &write.key));
        }
        if write.expires_at_ms > 0 {
            changes.put(keys::expiry(table, bucket, write.expires_at_ms, &write.key), Bytes::new());
            self.next_due_ms = self.next_due_ms.min(write.expires_at_ms);
        }
    }

    fn record_change(
        &mut self,
        write: &ItemWrite,
        bucket: Bucket,
        before: Option<StoredItem>,
        item: Option<StoredItem>,
    ) {
        let before = before.filter(|_| self.history.keeps_before()).filter(|before| match write.kind() {
            Kind::Touch => false,
            Kind::Expire => true,
            Kind::Put | Kind::Delete | Kind::Renew => !before.is_due(self.progress.clock_ms),
        });
        // Only a continuous backup needs the tree nodes.
        let tree_nodes = write.tree_nodes.iter().filter(|_| self.history.records_renewals());
        let tree_nodes = tree_nodes.map(|tree_node| (tree_node.number, tree_node.content.clone())).collect();
        let key = write.key.clone();
        let kind = match item {
            Some(item) => ChangeKind::Put { key, item, before, tree_nodes },
            None => ChangeKind::Removed { key, expired: write.kind() == Kind::Expire, before },
        };
        let redis_events = write.redis_events.clone();
        self.history.record(bucket, StoredChange { revision: write.revision, kind, redis_events });
    }

    fn apply_clear(&mut self, clear: &ClearBuckets, revision: u64) {
        let table = self.descriptor.table;
        let range = clear.first_bucket..=clear.last_bucket;
        let mut occupied = Vec::new();
        for bucket in self.descriptor.buckets.iter().filter(|bucket| range.contains(&bucket.0.into())) {
            self.history.record(bucket, StoredChange::new(revision, ChangeKind::Cleared));
            if clear.occupied.binary_search(&bucket.0.into()).is_err() {
                continue;
            }
            occupied.push(bucket);
            self.indexes.clear(bucket, &self.descriptor);
            if self.progress.has_tree_nodes_or_deadlines {
                self.overlay.records().delete_range(keys::tree_nodes_of(table, bucket));
                self.overlay.records().delete_range(keys::due_by(table, bucket, u64::MAX));
            }
        }
        self.overlay.clear(&occupied, &self.descriptor);
    }
}

/// How many blocked clients a changed collection can serve. All of them may read a stream.
fn wake_count(write: &ItemWrite) -> Option<u64> {
    let content = Some(write.content()).filter(|content| content.is_collection())?;
    let header = redis_commands::collection::Header::of(&write.value)?;
    Some(if content == ContentKind::Stream { u64::MAX } else { header.length })
}
