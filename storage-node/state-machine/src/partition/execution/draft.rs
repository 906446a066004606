//! The changes that the leader has evaluated, and that its pinned state does not have.
//!
//! ```text
//!   current unit ─ commit ─▶ next entry ─ take ─▶ entries in flight ─▶ pinned state
//! ```
//!
//! A read looks at them in this order. A tree node that changes several times within an entry is logged once.
//!
//! A small change of a large record is logged as a [delta](crate::delta). The limits count whole records, so they do
//! not depend on that choice.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::{AddAssign, SubAssign};

use bytes::Bytes;
use internal::item_write::Kind;
use internal::{ChannelMessage, ItemWrite, MessagePosition, MessageWrite, PartitionSettings, TreeNodeWrite};
use json::tree::max_tree_bytes;
use placement::Bucket;
use proto::v1::{Failure, Reason};

use self::events::PendingEvents;
use self::items::{Items, RetainedWrites, Write};
use super::ReadView;
use super::meter::{Cost, Meter, MeteredResult};
use crate::delta::{Delta, MIN_RECORD_BYTES};
use crate::item::StoredItem;
use crate::partition::history::{Retention, effective_retention, has_continuous_backup};
use crate::partition::indexes::{Indexes, PartitionView, Replacement};
use crate::partition::progress::Progress;
use crate::partition::value_constraint::ValueConstraint;
use crate::tree_nodes::truncation_bytes;

mod events;
mod growth;
mod items;

/// The work of finding a record.
pub(super) const LOOKUP_BYTES: usize = 512;
/// The work of parsing one byte of JSON.
pub(crate) const JSON_WORK_PER_BYTE: usize = 4;
const TREE_NODE_OVERHEAD_BYTES: usize = 24;
const MESSAGE_OVERHEAD_BYTES: usize = 96;
/// A smaller value is logged again with a new deadline or a small change. That is cheaper than a read on each replica.
const MIN_KEPT_VALUE_BYTES: usize = 1 << 10;

/// The key of a collection, and the number of a tree node.
type TreeNodeId = (Bytes, u64);
type TreeNodes = BTreeMap<TreeNodeId, PendingTreeNode>;

#[derive(Debug)]
struct PendingTreeNode {
    /// None: the tree node is removed.
    content: Option<Bytes>,
    /// The content before the first change, if the log may have a delta.
    base: Option<Bytes>,
}

/// The pending changes of a leader.
#[derive(Debug)]
pub(super) struct Draft {
    /// The partition's counter after all changes.
    pub counter: u64,
    committed_counter: u64,
    constraint: ValueConstraint,
    indexes: Indexes,
    /// None: the partition keeps no history.
    retention: Option<Retention>,
    /// Whether the history has tree nodes and touches.
    has_continuous_backup: bool,
    /// Whether the history has the replaced items.
    keeps_before: bool,
    has_tree_nodes_or_deadlines: bool,
    pub items: Items,
    /// None: the partition is not watched.
    events: Option<PendingEvents>,
    /// Those of the next entry and of the current unit.
    pub messages: Vec<MessageWrite>,
    unit_tree_nodes: TreeNodes,
    entry_tree_nodes: TreeNodes,
    tree_nodes_in_flight: HashMap<TreeNodeId, Option<Bytes>>,
    pub unit_size: EffectSize,
    /// Without the current unit.
    pub entry_size: EffectSize,
}

/// What effects cost each replica.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct EffectSize {
    /// The bytes in the log.
    pub logged: usize,
    /// The bytes that follow from them: index entries, deletes of tree nodes, and stored values that are copied.
    pub derived: usize,
}

/// A change of a key.
#[derive(Debug)]
pub(super) enum ItemChange {
    /// The item gets the next version.
    Put(StoredItem),
    /// The same for the value of another key, which may be older than the table's constraint.
    Copy(StoredItem),
    /// The same item with another deadline.
    Touch(StoredItem),
    Delete,
    Expire,
}

impl Draft {
    pub(crate) fn new(
        progress: &Progress,
        settings: Option<&PartitionSettings>,
        constraint: ValueConstraint,
        indexes: Indexes,
    ) -> Self {
        let retention = settings.and_then(effective_retention);
        let keeps = match (indexes.has_active(), retention) {
            (true, _) => RetainedWrites::All,
            (false, Some(_)) => RetainedWrites::AllButCollections,
            (false, None) => RetainedWrites::None,
        };
        Self {
            counter: progress.counter,
            committed_counter: progress.counter,
            constraint,
            retention,
            has_continuous_backup: retention.is_some() && settings.is_some_and(has_continuous_backup),
            keeps_before: retention.is_some_and(|retention| retention.before),
            has_tree_nodes_or_deadlines: progress.has_tree_nodes_or_deadlines,
            indexes,
            items: Items::new(keeps),
            events: settings
                .filter(|settings| retention.is_some() && !settings.unwatched)
                .map(|_| PendingEvents::default()),
            messages: Vec::new(),
            unit_tree_nodes: TreeNodes::new(),
            entry_tree_nodes: TreeNodes::new(),
            tree_nodes_in_flight: HashMap::new(),
            unit_size: EffectSize::default(),
            entry_size: EffectSize::default(),
        }
    }

    /// Whether a write must know the item that it replaces. Otherwise a put reads nothing.
    pub(crate) fn needs_replaced_items(&self) -> bool {
        self.has_tree_nodes_or_deadlines || self.keeps_before || self.indexes.has_active()
    }

    /// A tree node that has changed. The inner value is absent if it was removed.
    pub(crate) fn tree_node(&self, key: &Bytes, number: u64) -> Option<&Option<Bytes>> {
        let id = (key.clone(), number);
        self.unit_tree_nodes
            .get(&id)
            .map(|pending| &pending.content)
            .or_else(|| self.committed_tree_node(&id))
    }

    /// Begins a unit.
    pub(crate) fn begin(&mut self) {
        self.committed_counter = self.counter;
        self.indexes.begin();
        self.events.iter_mut().for_each(PendingEvents::clear);
    }

    pub(crate) fn commit(&mut self) {
        self.indexes.commit();
        self.entry_size += std::mem::take(&mut self.unit_size);
        self.items.commit(&mut self.entry_size);
        while let Some((id, content)) = self.unit_tree_nodes.pop_first() {
            self.entry_size.logged -= insert_tree_node(&mut self.entry_tree_nodes, id, content);
        }
    }

    pub(crate) fn roll_back(&mut self) {
        self.indexes.roll_back();
        self.items.roll_back();
        self.unit_tree_nodes.clear();
        self.unit_size = EffectSize::default();
        self.counter = self.committed_counter;
        self.messages.truncate(self.committed_message_count());
    }

    /// Adds keyspace events to the next write of a key.
    pub(crate) fn notify(&mut self, key: &Bytes, events: &str) {
        if let Some(pending) = &mut self.events {
            pending.add(key, events);
            self.unit_size.logged += events.len() + 1;
        }
    }

    /// Adds a message with the next revision.
    pub(crate) fn publish(&mut self, bucket: Bucket, message: ChannelMessage) -> MessagePosition {
        self.counter += 1;
        self.unit_size.logged += MESSAGE_OVERHEAD_BYTES + message.channel.len() + message.payload.len();
        let position = MessagePosition { bucket: bucket.0.into(), revision: self.counter };
        self.messages.push(MessageWrite { position: Some(position), message: Some(message) });
        position
    }

    /// Changes a key, unless the table rejects that. See [`Draft::needs_replaced_items`] for `before`. In an
    /// update, the command has read that item. Other writes rarely keep any of it.
    pub(crate) fn write(
        &mut self,
        key: &Bytes,
        change: ItemChange,
        before: Option<&StoredItem>,
        is_update: bool,
        view: ReadView<'_>,
        meter: &mut Meter,
    ) -> MeteredResult<()> {
        let has_revision = self.has_continuous_backup || !matches!(change, ItemChange::Touch(_));
        let revision = self.counter + u64::from(has_revision);
        let (kind, item) = match change {
            ItemChange::Put(item) => {
                (self.check_put(&item, before, meter)?, Some(StoredItem { version: revision, ..item }))
            }
            ItemChange::Copy(item) => (Kind::Put, Some(StoredItem { version: revision, ..item })),
            ItemChange::Touch(item) => (Kind::Touch, Some(item)),
            ItemChange::Delete => (Kind::Delete, None),
            ItemChange::Expire => (Kind::Expire, None),
        };
        if self.indexes.has_active() {
            let replacement = Replacement { bucket: view.bucket_of(key), key, before, after: item.as_ref() };
            self.update_indexes(kind, &replacement, view, meter)?;
        }
        let replaced_tree_node_count = before.map_or(0, StoredItem::tree_node_count);
        let tree_node_count = item.as_ref().map_or(0, StoredItem::tree_node_count);
        self.unit_size.derived += truncation_bytes(key, replaced_tree_node_count, tree_node_count);
        self.has_tree_nodes_or_deadlines |= item.as_ref().is_some_and(StoredItem::has_tree_nodes_or_deadline);
        self.counter = revision;
        let is_copied = self.keeps_before || matches!(kind, Kind::Renew | Kind::Touch);
        let base =
            before.filter(|item| is_update && kind == Kind::Put && item.value.len() >= MIN_KEPT_VALUE_BYTES);
        let has_expired = || before.is_some_and(|item| item.is_due(view.clocks.partition_ms));
        let write = Write {
            redis_events: self.events.as_mut().and_then(|events| events.take(key, kind, has_expired())),
            base: base_for(base.map(|item| &item.value), item.as_ref().map(|item| &item.value)),
            kind,
            key: key.clone(),
            revision,
            item,
            replaced_tree_node_count,
            replaced_expires_at_ms: before.map_or(0, |item| item.expires_at_ms),
            copied_bytes: before.filter(|_| is_copied).map_or(0, |item| item.value.len()),
            previous: None,
        };
        self.items.push(write, &mut self.unit_size);
        Ok(())
    }

    pub(crate) fn write_tree_node(
        &mut self,
        key: &Bytes,
        number: u64,
        content: Option<Bytes>,
        before: Option<Bytes>,
    ) {
        let base = base_for(before.filter(|_| !self.has_continuous_backup).as_ref(), content.as_ref());
        self.unit_size.logged += tree_node_bytes(key.len(), content.as_ref());
        self.unit_size.logged -= insert_tree_node(
            &mut self.unit_tree_nodes,
            (key.clone(), number),
            PendingTreeNode { content, base },
        );
    }

    /// The writes for the next entry. The last put of a collection has its tree nodes.
    pub(crate) fn take_entry(&mut self, random: &dyn Fn() -> u64) -> Vec<ItemWrite> {
        let pending = self.items.take_entry();
        // Replicas drop the old tree nodes of these keys before they get the new ones.
        let truncated: BTreeSet<&Bytes> = pending
            .iter()
            .flatten()
            .filter(|write| write.tree_node_count() < write.replaced_tree_node_count)
            .map(|write| &write.key)
            .collect();
        let mut writes = Vec::with_capacity(pending.len());
        for write in pending.iter().rev().flatten() {
            let item = write.item.as_ref();
            let mut tree_nodes = Vec::new();
            if !write.keeps_value() && !self.entry_tree_nodes.is_empty() {
                let of_key = (write.key.clone(), 0)..=(write.key.clone(), u64::MAX);
                let changed = self.entry_tree_nodes.extract_if(of_key, |_, _| true);
                for (id, PendingTreeNode { content, base }) in
                    changed.filter(|(id, _)| id.1 <= write.tree_node_count())
                {
                    let versions = base.filter(|_| !truncated.contains(&write.key)).zip(content.as_ref());
                    let delta =
                        versions.and_then(|(old, new)| Delta::between(&old, new)?.for_tree_node(random()));
                    let is_delta = delta.is_some();
                    tree_nodes.push(TreeNodeWrite {
                        number: id.1,
                        content: delta.or_else(|| content.clone()),
                        is_delta,
                    });
                    self.tree_nodes_in_flight.insert(id, content);
                }
            }
            let versions = write.base.as_ref().zip(item);
            let delta =
                versions.and_then(|(old, new)| Delta::between(old, &new.value)).map(Delta::into_bytes);
            writes.push(ItemWrite {
                kind: write.kind.into(),
                key: write.key.clone(),
                revision: write.revision,
                is_delta: delta.is_some(),
                value: delta.or_else(|| write.logged_value().cloned()).unwrap_or_default(),
                content: item.map_or(0, |item| item.content.into()),
                expires_at_ms: item.map_or(0, |item| item.expires_at_ms),
                tree_nodes,
                replaced_tree_node_count: write.replaced_tree_node_count,
                replaced_expires_at_ms: write.replaced_expires_at_ms,
                redis_events: write.redis_events.clone(),
            });
        }
        assert!(self.entry_tree_nodes.is_empty(), "a command that writes tree nodes also sets their item");
        self.entry_size = EffectSize::default();
        writes.reverse();
        writes
    }

    /// The number of messages before those of the current unit.
    fn committed_message_count(&self) -> usize {
        self.messages
            .partition_point(|write| write.position.is_some_and(|at| at.revision <= self.committed_counter))
    }

    fn committed_tree_node(&self, id: &TreeNodeId) -> Option<&Option<Bytes>> {
        self.entry_tree_nodes
            .get(id)
            .map(|pending| &pending.content)
            .or_else(|| self.tree_nodes_in_flight.get(id))
    }

    /// Checks a new value against the table's constraint. Returns how the put is logged.
    fn check_put(
        &self,
        item: &StoredItem,
        before: Option<&StoredItem>,
        meter: &mut Meter,
    ) -> MeteredResult<Kind> {
        let value = &item.value[..];
        let is_string = !item.content.is_collection();
        if before.is_some_and(|before| {
            before.content == item.content && std::ptr::eq(&raw const *before.value, value)
        }) {
            return Ok(if is_string && value.len() >= MIN_KEPT_VALUE_BYTES {
                Kind::Renew
            } else {
                Kind::Put
            });
        }
        match &self.constraint {
            ValueConstraint::Any => return Ok(Kind::Put),
            _ if !is_string => return Err(collections_not_allowed().into()),
            ValueConstraint::Schema(schema) => {
                let tree_bytes = max_tree_bytes(value);
                // Patterns and alternatives can take long for a short value.
                meter.announce(Cost { work_bytes: usize::MAX, memory_bytes: tree_bytes + value.len() })?;
                meter.charge(schema.compiled()?.work_bytes(value.len()))?;
            }
            _ => {}
        }
        meter.charge(JSON_WORK_PER_BYTE * value.len())?;
        self.constraint.check(value)?;
        Ok(Kind::Put)
    }

    fn update_indexes(
        &mut self,
        kind: Kind,
        replacement: &Replacement<'_>,
        view: ReadView<'_>,
        meter: &mut Meter,
    ) -> MeteredResult<()> {
        let values = [replacement.before, replacement.after].into_iter().flatten();
        meter.charge(values.map(|item| JSON_WORK_PER_BYTE * item.visible_value().len()).sum())?;
        let ReadView { state, descriptor, clocks, .. } = view;
        let view = PartitionView { descriptor, overlay: &self.items, state, clock_ms: clocks.partition_ms };
        let before = self.indexes.bytes();
        match self.indexes.replace(replacement, &view)? {
            // An index that is being built may reject an existing value. Then the build fails.
            Err(_) if kind == Kind::Touch => {}
            result => result?,
        }
        let added = self.indexes.bytes() - before;
        self.unit_size.derived += added;
        meter.charge(added)
    }
}

impl EffectSize {
    pub fn total(self) -> usize {
        self.logged + self.derived
    }
}

impl AddAssign for EffectSize {
    fn add_assign(&mut self, other: Self) {
        self.logged += other.logged;
        self.derived += other.derived;
    }
}

impl SubAssign for EffectSize {
    fn sub_assign(&mut self, other: Self) {
        self.logged -= other.logged;
        self.derived -= other.derived;
    }
}

/// Keeps an old record for a delta, if both are large and have a similar size.
fn base_for(old: Option<&Bytes>, new: Option<&Bytes>) -> Option<Bytes> {
    let bytes = new?.len();
    old.filter(|old| bytes >= MIN_RECORD_BYTES && (bytes / 2..=2 * bytes).contains(&old.len())).cloned()
}

/// Returns the size of the change that it replaces.
fn insert_tree_node(tree_nodes: &mut TreeNodes, id: TreeNodeId, change: PendingTreeNode) -> usize {
    let Some(earlier) = tree_nodes.get_mut(&id) else {
        tree_nodes.insert(id, change);
        return 0;
    };
    earlier.base = base_for(earlier.base.as_ref(), change.content.as_ref());
    tree_node_bytes(id.0.len(), std::mem::replace(&mut earlier.content, change.content).as_ref())
}

/// Each replica writes the key with each tree node.
fn tree_node_bytes(key_bytes: usize, content: Option<&Bytes>) -> usize {
    TREE_NODE_OVERHEAD_BYTES + key_bytes + content.map_or(0, Bytes::len)
}

fn collections_not_allowed() -> Failure {
    let message = "rejected by the table's value constraint: a collection is not JSON";
    Failure::new(Reason::ViolatesConstraint, message)
}
