//! The state with which a partition begins that is restored from a backup.
//!
//! ```text
//!   item in the backup       ─▶ item record, entry of the expiry index     with a later deadline
//!   tree node in the backup  ─▶ tree node record
//!   after the last item      ─▶ progress, membership, descriptor           as after a split
//!
//!   marker until then:   format u8 (1) │ length u8 │ descriptor │ next bucket u16 │ largest value u64
//!                        │ is started? u8 │ after
//!   after:               tree node u64 │ key                           only if the bucket is started
//! ```
//!
//! All bytes follow from the backup and from [`TableRestore`]. So all replicas begin with the same
//! state, and a step can be repeated after a crash.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use placement::{Bucket, PartitionId, Replica};
use proto::v1::{Item, TableRestore};
use redis_commands::INCOMPLETE_MS;

use super::descriptor::Descriptor;
use super::progress::Progress;
use super::split::first_records;
use super::versions::version_floor;
use crate::engine::{StateError, StateResult, StateView};
use crate::item::{StoredItem, is_due};
use crate::keys::{self, GroupRecord};

const FORMAT: u8 = 1;

/// The records of a restored item or tree node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestoredItem {
    /// The key of the record.
    pub key: Bytes,
    /// The record.
    pub value: Bytes,
    /// The key of its entry in the expiry index; none: it does not expire.
    pub expiry: Option<Bytes>,
    /// The tree node count of a collection. Otherwise 0.
    pub(crate) tree_node_count: u64,
}

/// The position of a restore. It is stored beside the data until the partition has all of it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestoreMarker {
    /// The partition that is being restored.
    pub owned: Descriptor,
    /// The next bucket. All buckets before it are complete.
    pub bucket: Bucket,
    /// The last restored key of this bucket, and its last restored tree node or 0; none: the bucket is not
    /// started.
    pub after: Option<(Bytes, u64)>,
    /// See [`Progress::largest_value_bytes`].
    pub largest_value_bytes: u64,
}

/// Converts an item or a tree node of a bucket. `clock_ms` is the clock of the partition when it was saved. None:
/// it is a string that had expired by then, or the restore does not include its key. A restore test changes
/// nothing, so that the records can be compared with the backup.
pub fn restored_item(
    item: Item,
    owned: &Descriptor,
    bucket: Bucket,
    clock_ms: u64,
    restore: &TableRestore,
) -> Option<RestoredItem> {
    let is_included = restore.start <= item.key && (restore.end.is_empty() || item.key < restore.end);
    if !is_included {
        return None;
    }
    if let Some(number) = item.backup_tree_node_number() {
        let key = keys::tree_node(owned.table, bucket, &item.key, number);
        return Some(RestoredItem { key, value: item.value, expiry: None, tree_node_count: 0 });
    }
    let content = item.content();
    let deadline_ms = item.expires_at_ms.unwrap_or_default();
    let expires_at_ms =
        if deadline_ms == 0 || INCOMPLETE_MS.contains(&deadline_ms) || !restore.test.is_empty() {
            deadline_ms
        } else if is_due(deadline_ms, clock_ms) && !content.is_collection() {
            return None;
        } else {
            // The item keeps the time to live that it had at the moment of the backup. An expired collection
            // is restored too, because a later change can extend its deadline and has only the changed tree nodes.
            // Otherwise it is due from the start: no client sees it, and expiry removes it.
            restore.started_ms.saturating_add(deadline_ms.saturating_sub(clock_ms))
        };
    let expiry = (expires_at_ms > 0).then(|| keys::expiry(owned.table, bucket, expires_at_ms, &item.key));
    let key = owned.item_record(bucket, &item.key);
    let stored = StoredItem { version: item.version, expires_at_ms, content, value: item.value };
    Some(RestoredItem { key, value: stored.encode(), expiry, tree_node_count: stored.tree_node_count() })
}

/// The first records of a partition whose data is complete. `revision` is the greatest one of the
/// backup. `view` must have all the data.
pub fn restored_group(
    view: &dyn StateView,
    group: PartitionId,
    marker: &RestoreMarker,
    replicas: &[Replica],
    revision: u64,
    restore: &TableRestore,
) -> StateResult<[(Bytes, Bytes); 3]> {
    let owned = &marker.owned;
    let mut has_tree_nodes_or_deadlines = false;
    for bucket in owned.buckets.iter() {
        for range in [keys::tree_nodes_of(owned.table, bucket), keys::due_by(owned.table, bucket, u64::MAX)] {
            has_tree_nodes_or_deadlines =
                has_tree_nodes_or_deadlines || view.iterate(&range, false)?.current().is_some();
        }
    }
    let counter = version_floor(revision, restore.started_ms);
    let progress = Progress {
        clock_ms: restore.started_ms,
        counter,
        // The backup has no history.
        history_from: counter,
        has_tree_nodes_or_deadlines,
        largest_value_bytes: marker.largest_value_bytes,
        ..Progress::default()
    };
    Ok(first_records(group, progress, owned, replicas))
}

impl RestoreMarker {
    /// The marker of a restore that begins.
    pub fn new(owned: Descriptor) -> Self {
        Self { owned, bucket: owned.buckets.first, after: None, largest_value_bytes: 0 }
    }

    /// Whether all buckets are complete.
    pub fn is_complete(&self) -> bool {
        self.bucket > self.owned.buckets.last
    }

    /// Reads the marker of a partition; none: it is not being restored.
    pub fn read(view: &dyn StateView, group: PartitionId) -> StateResult<Option<Self>> {
        let Some(bytes) = view.get(&keys::group_record(group, GroupRecord::Restore))? else {
            return Ok(None);
        };
        let damaged =
            |why| StateError::Damaged { what: format!("the restore marker of partition {group}"), why };
        Self::decode(bytes).map(Some).map_err(damaged)
    }

    pub fn encode(&self) -> Bytes {
        let owned = self.owned.encode();
        let mut out = BytesMut::new();
        out.put_u8(FORMAT);
        // At most 8 integers of 11 bytes.
        out.put_u8(owned.len() as u8);
        out.put_slice(&owned);
        out.put_u16(self.bucket.0);
        out.put_u64(self.largest_value_bytes);
        out.put_u8(self.after.is_some().into());
        if let Some((key, number)) = &self.after {
            out.put_u64(*number);
            out.put_slice(key);
        }
        out.freeze()
    }

    /// Decodes the result of [`RestoreMarker::encode`].
    pub(crate) fn decode(mut bytes: Bytes) -> Result<Self, String> {
        let truncated = |_| "it is truncated".to_owned();
        let format = bytes.try_get_u8().map_err(truncated)?;
        if format != FORMAT {
            return Err(format!("format {format}, but this program knows only format {FORMAT}"));
        }
        let length = usize::from(bytes.try_get_u8().map_err(truncated)?);
        if length > bytes.len() {
            return Err("it is truncated".to_owned());
        }
        let owned = Descriptor::decode(&bytes.split_to(length))?;
        let bucket = Bucket(bytes.try_get_u16().map_err(truncated)?);
        let largest_value_bytes = bytes.try_get_u64().map_err(truncated)?;
        let is_started = bytes.try_get_u8().map_err(truncated)? != 0;
        let number = is_started.then(|| bytes.try_get_u64()).transpose().map_err(truncated)?;
        Ok(Self { owned, bucket, after: number.map(|number| (bytes, number)), largest_value_bytes })
    }
}

#[cfg(test)]
mod tests;
