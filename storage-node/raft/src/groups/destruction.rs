//! Destroys replicas, and deletes their state and their log.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use raft_log::engine::{ReplicaRecord, ReplicaState};
use runtime::seams::threads;
use state_machine::engine::{Changes, StateError};
use state_machine::keys;

use super::split::{descriptor_in, erase_buckets};
use super::{Groups, GroupsError, ReplicaOrigin};
use crate::group_state::Bootstrap;
use crate::{Group, raft_state_machine};

impl Groups {
    /// Stops a replica and deletes its data. The record is marked first, then the state is deleted,
    /// then the log. So the next start completes the deletion after a crash.
    pub(super) async fn destroy(&self, group: &Arc<Group>) -> Result<(), GroupsError> {
        if !self.remove_running(group) {
            // It was stopped for a repair, which has the map applied again.
            return Ok(());
        }
        tracing::info!(partition = %group.group, replica = %group.replica, "destroying a replica that the partition map no longer lists");
        group.stop().await;
        group.applied().ended().await;
        if group.applied().is_frozen() {
            // After a crash, the absorbing partition must not have to repeat the merge without this
            // data.
            let engine = Arc::clone(&self.parts.engine);
            threads::blocking(move || engine.flush()).await?;
        }
        self.parts.log.begin_destroy(group.replica).await?;
        self.created_from.lock().remove(&group.replica);
        self.erase(&self.parts.log.replica_record(group.replica)?).await
    }

    /// Removes a replica from the running ones. False if another task has done so.
    pub(super) fn remove_running(&self, group: &Arc<Group>) -> bool {
        let mut running = self.running.write();
        let is_running = running.get(&group.group).is_some_and(|current| Arc::ptr_eq(current, group));
        if is_running {
            running.remove(&group.group);
        }
        drop(running);
        is_running
    }

    /// Completes the deletions that a crash or damaged state has interrupted.
    pub(super) async fn complete_deletions(&self) -> Result<(), GroupsError> {
        for record in self.parts.log.replica_records() {
            if record.state == ReplicaState::Destroying {
                self.erase(&record).await?;
            }
        }
        Ok(())
    }

    /// A new replica must start without state. It would take leftovers of its group for its own
    /// state, and never request the rest.
    pub(super) async fn remove_leftovers(&self, record: &ReplicaRecord) -> Result<(), GroupsError> {
        let group = record.group;
        let replica = record.replica;
        if raft_state_machine::applied_in(group, &*self.parts.engine)?.is_some() {
            tracing::warn!(partition = %group, %replica, "removing the state of an earlier replica");
            self.erase_state(record).await?;
        }
        Ok(())
    }

    async fn erase(&self, record: &ReplicaRecord) -> Result<(), GroupsError> {
        // A repair must not give these buckets to another replica between the check and the deletion.
        let _ownership = self.ownership.read().await;
        self.erase_state(record).await?;
        self.parts.log.finish_destroy(record.replica).await?;
        Ok(())
    }

    pub(super) async fn erase_state(&self, record: &ReplicaRecord) -> Result<(), GroupsError> {
        let group = record.group;
        let made = ReplicaOrigin::of(record)?;
        let engine = Arc::clone(&self.parts.engine);
        let others = self.owned_by_others(group)?;
        threads::blocking(move || -> Result<(), StateError> {
            let mut changes = Changes::default();
            match made.bootstrap {
                Bootstrap::Partition(initial) => {
                    // The last descriptor is on record, unless the replica never applied anything.
                    let owned = descriptor_in(group, &*engine)?.unwrap_or(initial);
                    erase_buckets(&owned, &others, &mut changes);
                }
                Bootstrap::Meta => changes.delete_range(keys::meta_records()),
            }
            changes.delete_range(keys::records_of(group));
            engine.write(changes)?;
            engine.flush()
        })
        .await?;
        self.has_erased_state.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Whether the state of a replica was deleted since the last call.
    pub fn take_erased_state(&self) -> bool {
        self.has_erased_state.swap(false, Ordering::Relaxed)
    }
}
