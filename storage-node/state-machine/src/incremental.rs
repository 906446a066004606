//! Changes in incremental backups.
//!
//! ```text
//!   history ─▶ UnsavedChanges ─▶ BackupChange … in the store ─▶ RestoredChanges ─▶ a new partition
//! ```
//!
//! What is saved already is known by run of buckets, as the position of a watch is. So it stays valid
//! after a split or merge, and for any leader.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use internal::backup_change::Change;
use internal::{BackupChange, BackupTreeNodeChange, PartitionSettings, SavedHistory};
use placement::{Bucket, BucketRange, PartitionId, TableId, convert};
use prost::Message;
use proto::v1::TableRestore;

use crate::change::{ChangeKind, ChangeRef, ChangeSet};
use crate::engine::{Changes, StateEngine, StateError, StateIterator, StateResult, StateView};
use crate::item::StoredItem;
use crate::keys::{self, GroupRecord};
use crate::partition::history::{effective_retention, has_continuous_backup};
use crate::partition::layout::SHARED_BUCKET;
use crate::partition::restore::{RestoredItem, restored_item};
use crate::partition::{Descriptor, ItemOrder, Progress};
use crate::tree_nodes::StoredTreeNodes;
use crate::watch::interest::Interest;
use crate::watch::reader::{HistoryError, read};
use crate::watch::resume_token::RangePosition;

/// The memory of a restored item or tree node in addition to its contents, which can be a few bytes.
pub const ITEM_OVERHEAD_BYTES: usize = 256;
const MAX_DELETE_BATCH_BYTES: usize = 1 << 20;

/// The changes of a partition that are not saved yet.
#[derive(Debug)]
pub struct UnsavedChanges {
    group: PartitionId,
    table: TableId,
    /// The last revision of the partition.
    counter: u64,
    /// No later change has an earlier time.
    clock_ms: u64,
    /// How far the changes are read.
    runs: Vec<(BucketRange, SavedHistory)>,
    /// The last revision of the entries of which changes were read.
    entry_end: u64,
    /// Whether only the rest of these entries is read.
    is_ending: bool,
}

/// Changes that are restored together. Only the last one of each item and of each tree node counts.
#[derive(Debug, Default)]
pub struct RestoredChanges {
    /// The buckets whose earlier items are removed.
    cleared: BTreeSet<Bucket>,
    items: BTreeMap<(Bucket, Bytes), KeyChanges>,
    bytes: usize,
    /// The number of all changes of tree nodes that were added.
    tree_node_changes: usize,
}

/// The result of the changes of a key. It does not depend on the earlier state, so changes can be restored
/// again after a crash.
#[derive(Debug)]
struct KeyChanges {
    /// The new item. None: the key is removed.
    item: Option<RestoredItem>,
    /// The lowest tree node count after any of the changes. Earlier tree nodes with higher numbers are dropped.
    lowest_tree_node_count: u64,
    /// The new tree nodes. None: the tree node is removed.
    tree_nodes: BTreeMap<u64, Option<Bytes>>,
}

impl UnsavedChanges {
    /// The changes of some buckets after those in `saved`, which can have other buckets too. `clock_ms` is
    /// the leader's clock at a time before the state was pinned.
    pub fn new(
        view: &dyn StateView,
        group: PartitionId,
        table: TableId,
        buckets: BucketRange,
        clock_ms: u64,
        saved: &[SavedHistory],
    ) -> StateResult<Self> {
        let progress = Progress::read(view, group)?;
        let clock_ms = clock_ms.max(progress.clock_ms);
        let recorded_after = recorded_after(view, group)?;
        let mut runs = Vec::new();
        for known in saved.iter().filter(|known| known.table == table.0) {
            let first = known.first_bucket.max(buckets.first.0.into());
            let last = known.last_bucket.min(buckets.last.0.into());
            let Ok(run) = convert::bucket_range(first, last) else { continue };
            let mut known = SavedHistory { first_bucket: first, last_bucket: last, ..*known };
            // After a recovery without a majority, revisions are used again. Their changes are later than
            // everything that was saved.
            let is_recovered = known.revision > progress.counter
                || last_change_ms(view, group, table, run, known.revision)? > known.read_ms;
            if is_recovered {
                known.interrupted_ms = clock_ms;
            }
            let is_incomplete = known.complete_after > known.revision;
            if is_recovered || is_incomplete || recorded_after.is_none_or(|after| known.revision < after) {
                restart(&mut known, progress.counter);
            }
            if recorded_after.is_none() && progress.counter > 0 {
                // Deadlines are renewed without a revision, so no backup fits yet. A new partition has none.
                known.complete_after = u64::MAX;
            }
            runs.push((run, known));
        }
        Ok(Self { group, table, counter: progress.counter, clock_ms, runs, entry_end: 0, is_ending: false })
    }

    /// The next changes by revision, up to about `max_bytes`. A page can end within an entry. None: the
    /// increment is complete.
    pub fn next_page(
        &mut self,
        view: &dyn StateView,
        max_bytes: usize,
    ) -> StateResult<Option<Vec<BackupChange>>> {
        let all = Interest::Prefix(Bytes::new());
        while self.runs.iter().any(|(_, run)| run.revision < self.last_revision()) {
            let positions = self.runs.iter().map(|(buckets, run)| {
                let buckets = *buckets;
                let after = run.revision;
                RangePosition { buckets, after }
            });
            let positions: Vec<_> = positions.collect();
            let page = match read(view, self.group, self.table, &positions, &[&all], max_bytes) {
                Ok(page) => page,
                Err(HistoryError::Compacted { oldest, .. }) => {
                    let missing = self.runs.iter_mut().filter(|(_, run)| run.revision < oldest);
                    missing.for_each(|(_, run)| restart(run, oldest));
                    continue;
                }
                Err(HistoryError::State(error)) => return Err(error),
            };
            let mut changes = Vec::new();
            for change in &page.changes {
                if change.revision() > self.last_revision() {
                    break;
                }
                // After a merge, the entries of both partitions overlap in their revisions.
                self.entry_end = self.entry_end.max(change.entry_end());
                changes.extend(saved_change(change));
            }
            let up_to = page.up_to.min(self.last_revision());
            for (buckets, run) in &mut self.runs {
                run.revision = run.revision.max(up_to);
                if run.revision < self.counter {
                    let next_ms = next_change_ms(view, self.group, self.table, *buckets, run.revision)?;
                    run.clock_ms = run.clock_ms.max(next_ms.unwrap_or(self.clock_ms));
                }
            }
            return Ok(Some(changes));
        }
        Ok(None)
    }

    /// Ends the increment early. The remaining pages have only the rest of the current entry: without it, a
    /// restore would have a part of a transaction or of a collection.
    pub fn end_after_entry(&mut self) {
        self.is_ending = true;
    }

    /// Whether changes are left that no page had.
    pub fn has_backlog(&self) -> bool {
        self.runs.iter().any(|(_, run)| run.revision < self.counter)
    }

    /// How far the changes are saved, if all pages were.
    pub fn into_saved(self) -> Vec<SavedHistory> {
        let Self { counter, clock_ms, runs, .. } = self;
        let saved = runs.into_iter().map(|(_, run)| {
            let read_ms = run.read_ms.max(clock_ms);
            let clock_ms = if run.revision >= counter { clock_ms } else { 0 };
            SavedHistory { clock_ms: run.clock_ms.max(clock_ms), read_ms, ..run }
        });
        saved.collect()
    }

    /// The revision at which the increment ends.
    fn last_revision(&self) -> u64 {
        if self.is_ending { self.entry_end } else { self.counter }
    }
}

impl RestoredChanges {
    /// Adds the next change. Those after the restored time, and of other partitions, are left out.
    pub fn add(&mut self, change: BackupChange, owned: &Descriptor, restore: &TableRestore) {
        let bucket = u16::try_from(change.bucket).ok().map(Bucket);
        let Some(bucket) = bucket.filter(|bucket| owned.buckets.contains(*bucket)) else { return };
        if change.clock_ms > restore.until_ms {
            return;
        }
        match change.change {
            Some(Change::Put(item)) => {
                self.bytes += item.key.len() + item.value.len();
                // A copy, because the key shares the memory of its block.
                let key = Bytes::copy_from_slice(&item.key);
                let restored = restored_item(item, owned, bucket, restore.until_ms, restore);
                self.set(bucket, key, restored, change.tree_nodes);
            }
            Some(Change::Removed(key)) => {
                self.bytes += key.len();
                self.set(bucket, Bytes::copy_from_slice(&key), None, Vec::new());
            }
            Some(Change::Cleared(_)) => {
                self.items.retain(|(of, _), _| *of != bucket);
                self.cleared.insert(bucket);
            }
            None => {}
        }
    }

    /// The size of all changes that were added.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The approximate size in memory.
    pub fn memory_bytes(&self) -> usize {
        self.bytes + (self.items.len() + self.tree_node_changes) * ITEM_OVERHEAD_BYTES
    }

    /// The size of the largest value or tree node.
    pub fn largest_value_bytes(&self) -> u64 {
        let items = self.items.values().filter_map(|changed| Some(&changed.item.as_ref()?.value));
        let tree_nodes = self.items.values().flat_map(|changed| changed.tree_nodes.values().flatten());
        items.chain(tree_nodes).map(|value| value.len() as u64).max().unwrap_or(0)
    }

    /// Writes them to the state, after all earlier ones.
    pub fn write(self, state: &dyn StateEngine, owned: &Descriptor) -> StateResult<()> {
        let Self { cleared, items, .. } = self;
        let table = owned.table;
        let mut changes = clear(&cleared, state, owned)?;
        for ((bucket, key), KeyChanges { item, lowest_tree_node_count, tree_nodes }) in items {
            let record = owned.item_record(bucket, &key);
            let before = if cleared.contains(&bucket) { None } else { state.get(&record)? };
            let stored_tree_nodes = StoredTreeNodes { table, bucket, key: &key };
            if let Some(before) = before {
                let before = StoredItem::decode(before).map_err(|why| {
                    let what = format!("a restored item in bucket {} of table {table}", bucket.0);
                    StateError::Damaged { what, why: why.to_string() }
                })?;
                if before.expires_at_ms > 0 {
                    changes.delete(keys::expiry(table, bucket, before.expires_at_ms, &key));
                }
                stored_tree_nodes.truncate(before.tree_node_count(), lowest_tree_node_count, &mut changes);
            }
            tree_nodes.into_iter().for_each(|tree_node| stored_tree_nodes.change(tree_node, &mut changes));
            match item {
                Some(item) => {
                    changes.put(item.key, item.value);
                    if let Some(entry) = item.expiry {
                        changes.put(entry, Bytes::new());
                    }
                }
                None => changes.delete(record),
            }
        }
        state.write(changes)
    }

    /// Replaces or removes the item of a key, and changes its tree nodes.
    fn set(
        &mut self,
        bucket: Bucket,
        key: Bytes,
        item: Option<RestoredItem>,
        tree_nodes: Vec<BackupTreeNodeChange>,
    ) {
        let tree_node_count = item.as_ref().map_or(0, |item| item.tree_node_count);
        let key_bytes = key.len();
        let unchanged =
            KeyChanges { item: None, lowest_tree_node_count: u64::MAX, tree_nodes: BTreeMap::new() };
        let changed = self.items.entry((bucket, key)).or_insert(unchanged);
        changed.item = item;
        changed.lowest_tree_node_count = changed.lowest_tree_node_count.min(tree_node_count);
        drop(changed.tree_nodes.split_off(&tree_node_count.saturating_add(1)));
        for BackupTreeNodeChange { number, content } in tree_nodes {
            self.bytes += key_bytes + content.as_ref().map_or(0, Bytes::len);
            self.tree_node_changes += 1;
            // A key outside of the restored range has no item, and so no tree nodes.
            if (1..=tree_node_count).contains(&number) {
                changed.tree_nodes.insert(number, content.as_deref().map(Bytes::copy_from_slice));
            }
        }
    }
}

/// The changes that remove all data of some buckets. If their items share a single order with those of other buckets,
/// this deletes them one by one first.
fn clear(buckets: &BTreeSet<Bucket>, state: &dyn StateEngine, owned: &Descriptor) -> StateResult<Changes> {
    let is_partial = (1..usize::from(owned.buckets.count())).contains(&buckets.len());
    let shared = keys::items_of(owned.table, SHARED_BUCKET);
    let keeps_shared = is_partial && owned.layout.is(ItemOrder::Single);
    let mut changes = Changes::default();
    if keeps_shared {
        let mut items = state.iterate(&shared, false)?;
        while let Some((record, _)) = items.current() {
            if buckets.contains(&owned.bucket_count.bucket_of_key(keys::user_key(record))) {
                changes.delete(Bytes::copy_from_slice(record));
            }
            if changes.bytes() > MAX_DELETE_BATCH_BYTES {
                state.write(std::mem::take(&mut changes))?;
            }
            items.advance()?;
        }
    }
    for bucket in buckets {
        let data = keys::data_of(owned.table, BucketRange { first: *bucket, last: *bucket });
        let rest = if keeps_shared { data.starting_at(&shared.end) } else { Some(data) };
        rest.into_iter().for_each(|range| changes.delete_range(range));
    }
    Ok(changes)
}

/// Continues after a gap: a restore needs a backup from after this revision.
fn restart(run: &mut SavedHistory, revision: u64) {
    run.complete_after = revision;
    run.previous_revision = revision;
    run.revision = revision;
}

/// The revision after which the partition records all changes that a backup needs. None: it does not, and
/// may not have received the settings of its table yet.
fn recorded_after(view: &dyn StateView, group: PartitionId) -> StateResult<Option<u64>> {
    let Some(settings) = view.get(&keys::group_record(group, GroupRecord::Settings))? else {
        return Ok(None);
    };
    let settings = PartitionSettings::decode(settings).map_err(|why| StateError::Damaged {
        what: format!("the settings of partition {group}"),
        why: why.to_string(),
    })?;
    let is_recorded = has_continuous_backup(&settings) && effective_retention(&settings).is_some();
    Ok(is_recorded.then_some(settings.backup_after))
}

/// The time of the last change up to a revision, by the clock of the partition. 0: there is none.
fn last_change_ms(
    view: &dyn StateView,
    group: PartitionId,
    table: TableId,
    buckets: BucketRange,
    revision: u64,
) -> StateResult<u64> {
    let mut last_ms = 0;
    for bucket in buckets.iter() {
        let found = view.iterate(&keys::changes_up_to(table, bucket, revision), true)?;
        last_ms = last_ms.max(current_changes(&*found, group)?.map_or(0, |set| set.clock_ms));
    }
    Ok(last_ms)
}

/// The time of the first change after a revision, by the clock of the partition. After a merge, it need not
/// be the one with the lowest revision. None: there is none.
fn next_change_ms(
    view: &dyn StateView,
    group: PartitionId,
    table: TableId,
    buckets: BucketRange,
    revision: u64,
) -> StateResult<Option<u64>> {
    let mut next_ms = None::<u64>;
    for bucket in buckets.iter() {
        let found = view.iterate(&keys::changes_after(table, bucket, revision), false)?;
        let Some(set) = current_changes(&*found, group)? else { continue };
        next_ms = next_ms.into_iter().chain([set.clock_ms]).min();
    }
    Ok(next_ms)
}

/// A record of the history. None: the iterator has ended.
fn current_changes(records: &dyn StateIterator, group: PartitionId) -> StateResult<Option<ChangeSet>> {
    let Some((_, record)) = records.current() else { return Ok(None) };
    let changes = ChangeSet::decode(Bytes::copy_from_slice(record)).map_err(|why| StateError::Damaged {
        what: format!("the history of partition {group}"),
        why: why.to_string(),
    })?;
    Ok(Some(changes))
}

fn saved_change(seen: &ChangeRef) -> Option<BackupChange> {
    let stored = seen.change()?;
    let (change, tree_nodes) = match &stored.kind {
        ChangeKind::Put { key, item, tree_nodes, .. } => {
            (Change::Put(item.clone().into_raw_item(key.clone(), 0)), tree_nodes.clone())
        }
        ChangeKind::Removed { key, .. } => (Change::Removed(key.clone()), Vec::new()),
        ChangeKind::Cleared => (Change::Cleared(true), Vec::new()),
        ChangeKind::Message(_) => return None,
    };
    Some(BackupChange {
        bucket: seen.bucket.0.into(),
        clock_ms: seen.clock_ms(),
        revision: seen.revision(),
        change: Some(change),
        tree_nodes: tree_nodes
            .into_iter()
            .map(|(number, content)| BackupTreeNodeChange { number, content })
            .collect(),
    })
}

#[cfg(test)]
mod tests;
#[cfg(test)]
mod tree_node_tests;
