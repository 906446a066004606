//! Partitions that are restored from a backup, while they have no replica on this node.
//!
//! ```text
//!   begin_restore ─▶ marker ─▶ data, written by `backups::Restorer` ─▶ state without a marker ─▶ create
//!        └──────────────── cancelled: erase_restore ◀──────────────────────┘
//! ```
//!
//! They own their buckets from the marker on, so new replicas of other partitions wait for them.

use std::sync::Arc;

use placement::PartitionId;
use runtime::seams::threads;
use state_machine::engine::{Changes, StateResult};
use state_machine::keys::{self, GroupRecord};
use state_machine::partition::Descriptor;
use state_machine::partition::restore::RestoreMarker;

use super::split::{CreationGuard, descriptor_in, erase_buckets};
use super::{Groups, GroupsError};

impl Groups {
    /// Finds the restored partitions without a replica after a start, and reserves their buckets.
    pub(super) fn find_restores(&self) -> StateResult<()> {
        let engine = &*self.parts.engine;
        for group in self.groups_without_replica()? {
            let owned = match RestoreMarker::read(engine, group)? {
                Some(marker) => Some(marker.owned),
                // The partition was split off.
                None if engine.get(&keys::group_record(group, GroupRecord::Origin))?.is_some() => None,
                None => descriptor_in(group, engine)?,
            };
            if let Some(owned) = owned {
                self.restores.lock().insert(group, owned);
            }
        }
        Ok(())
    }

    /// The restored partitions that have no replica on this node, and whether each has all its data.
    pub fn restores(&self) -> StateResult<Vec<(PartitionId, bool)>> {
        let groups: Vec<PartitionId> = self.restores.lock().keys().copied().collect();
        groups.into_iter().map(|group| Ok((group, self.has_state(group)?))).collect()
    }

    /// Has the replica of a restored partition created, now that it has all its data.
    pub fn end_restore(&self) {
        self.work_available.notify_one();
    }

    /// Whether a partition needs no data from a backup: it has its first state, or a replica.
    pub fn is_restored(&self, group: PartitionId) -> StateResult<bool> {
        Ok(self.has_replica(group) || self.has_state(group)?)
    }

    /// Begins or continues to restore a partition, and returns its marker. None: it is restored, or its
    /// replica is being created or erased.
    pub async fn begin_restore(
        &self,
        group: PartitionId,
        owned: Descriptor,
    ) -> Result<Option<RestoreMarker>, GroupsError> {
        let Some(_turn) = CreationGuard::take(self, group) else { return Ok(None) };
        let _ownership = self.ownership.read().await;
        if self.is_restored(group)? {
            return Ok(None);
        }
        if let Some(marker) = RestoreMarker::read(&*self.parts.engine, group)? {
            return Ok(Some(marker));
        }
        self.restores.lock().insert(group, owned);
        let marker = RestoreMarker::new(owned);
        let engine = Arc::clone(&self.parts.engine);
        let others = self.owned_by_others(group)?;
        let first = marker.encode();
        threads::blocking(move || -> StateResult<()> {
            let mut changes = Changes::default();
            erase_buckets(&owned, &others, &mut changes);
            changes.delete_range(keys::records_of(group));
            changes.put(keys::group_record(group, GroupRecord::Restore), first);
            engine.write(changes)?;
            // Imported data is on disk at once. Without the marker, the next start would not find it.
            engine.flush()
        })
        .await?;
        Ok(Some(marker))
    }

    /// Erases the data of a restored partition that has no replica. If its replica is being created at
    /// this moment, nothing happens.
    pub async fn erase_restore(&self, group: PartitionId) -> Result<(), GroupsError> {
        let owned = self.restores.lock().get(&group).copied();
        if let Some(owned) = owned {
            self.erase_child(group, &owned).await?;
            self.work_available.notify_one();
        }
        Ok(())
    }
}
