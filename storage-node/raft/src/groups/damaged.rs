//! Replicas whose state is damaged, or is in the way of a newer one: they are stopped, and their state is deleted.
//!
//! ```text
//!   running ─ stop_damaged ─▶ stopped ─ erase_stopped ─▶ without state ─ copies::install ─▶ running
//!                             record: Alive              record: Damaged or Outdated
//! ```
//!
//! The log and the vote always stay. The record is marked before the state is deleted, so after a crash
//! the replica never starts with a part of its state. The marked record has the last descriptor in place of
//! the first one: a copy must not be older.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

use futures::future::try_join_all;
use meta::MapCache;
use placement::{Bucket, BucketRange, Epoch, PartitionId, ReplicaId};
use raft_log::Log;
use raft_log::engine::{ReplicaRecord, ReplicaState};
use raft_log::error::LogError;
use runtime::seams::{clock, threads};
use state_machine::engine::{Changes, StateEngine, StateResult};
use state_machine::keys::{self, KeyRange};
use state_machine::partition::{Descriptor, ItemLayout};
use tokio::sync::OwnedRwLockWriteGuard;
use tokio::time::Instant;

use super::split::{CreationGuard, descriptor_in, erase_buckets, exclusive_ranges, has_state};
use super::{Groups, GroupsError, RETRY_INTERVAL, ReplicaOrigin, first_descriptor};
use crate::group::Group;
use crate::group_state::{Bootstrap, ranges_of};

/// Why a replica gives up its state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StopCause {
    Damage,
    /// It needs a snapshot, and the disk has no room for both.
    NoSpace,
}

/// A replica that does not run until it has a copy.
#[derive(Debug, Clone)]
pub(super) struct StoppedReplica {
    pub record: ReplicaRecord,
    /// What it owned when it was stopped. None if it has not run, and for the meta group.
    published: Option<Descriptor>,
    pub since: Instant,
    pub cause: StopCause,
    /// When its leader has last offered or sent a snapshot.
    pub offered_at: Option<Instant>,
    /// A copy with a lower epoch would repeat a merge whose absorbed data is gone.
    pub min_epoch: Option<Epoch>,
}

/// The same for other modules.
#[derive(Debug, Clone, Copy)]
pub struct DamagedReplica {
    pub group: PartitionId,
    pub replica: ReplicaId,
    /// Whether its state is deleted, so that it waits for a copy.
    pub is_erased: bool,
    /// When it was stopped.
    pub since: Instant,
    pub cause: StopCause,
}

/// Marks all replicas as damaged, before the whole state is set aside.
pub async fn mark_all_damaged(log: &Log) -> Result<(), LogError> {
    let alive = log.replica_records().into_iter().filter(|record| record.state == ReplicaState::Alive);
    let marked =
        alive.map(|record| log.put_replica_record(ReplicaRecord { state: ReplicaState::Damaged, ..record }));
    try_join_all(marked).await.map(drop)
}

/// Whether a replica that is marked as damaged has a state. The start of the groups deletes it.
pub fn has_damaged_state(log: &Log, engine: &dyn StateEngine) -> StateResult<bool> {
    for record in log.replica_records().iter().filter(|record| record.state == ReplicaState::Damaged) {
        if has_state(engine, record.group)? {
            return Ok(true);
        }
    }
    Ok(false)
}

impl Groups {
    /// The replicas that do not run until they have a copy, ordered by group.
    pub fn damaged(&self) -> Vec<DamagedReplica> {
        let stopped = self.stopped.lock();
        let damaged = stopped.values().map(|StoppedReplica { record, since, cause, .. }| DamagedReplica {
            group: record.group,
            replica: record.replica,
            is_erased: record.state.needs_copy(),
            since: *since,
            cause: *cause,
        });
        damaged.collect()
    }

    /// Stops these replicas, and all that have keys in the ranges. No replica gets such keys until the result
    /// is dropped. None: a restore or a split has keys there, which only a new database gets rid of.
    pub async fn stop_damaged(
        &self,
        damaged: &BTreeSet<PartitionId>,
        ranges: &[KeyRange],
        cause: StopCause,
    ) -> Result<Option<OwnedRwLockWriteGuard<()>>, GroupsError> {
        let has_keys =
            |own: Vec<KeyRange>| own.iter().any(|own| ranges.iter().any(|range| range.overlaps(own)));
        loop {
            let ownership = Arc::clone(&self.ownership).write_owned().await;
            // A partition that absorbs a stopped one could take buckets whose data is about to be deleted.
            let mut selected = damaged.clone();
            for stopped in self.stopped_with_state() {
                selected.extend(self.last_descriptor(&stopped)?.and_then(|owned| owned.frozen_for));
            }
            let mut running = self.all();
            running.retain(|group| selected.contains(&group.group) || has_keys(group.applied().ranges()));
            running.sort_unstable_by_key(|group| group.group);
            if running.is_empty() {
                let mut others = self.split_children.waiting();
                others.extend(self.restores.lock().iter().map(|(group, owned)| (*group, *owned)));
                let is_needed = others.iter().any(|(group, owned)| has_keys(ranges_of(*group, Some(owned))));
                return Ok((!is_needed).then_some(ownership));
            }
            // A replica that installs a snapshot needs the lock before it can stop.
            drop(ownership);
            for group in running {
                self.stop_for_repair(&group, cause).await?;
            }
        }
    }

    /// Deletes the state of all stopped replicas, and all keys in the ranges. The result of
    /// [`Self::stop_damaged`] must still exist.
    pub async fn erase_stopped(&self, ranges: &[KeyRange]) -> Result<(), GroupsError> {
        // A frozen replica whose buckets were absorbed only waits for its destruction.
        let running = self.all().into_iter().filter_map(|group| group.applied().descriptor());
        let waiting = self.split_children.waiting().into_iter().map(|(_, owned)| owned);
        let others: Vec<Descriptor> =
            running.filter(|owned| owned.frozen_for.is_none()).chain(waiting).collect();
        let mut changes = Changes::default();
        let mut marked = Vec::new();
        for stopped in self.stopped_with_state() {
            let owned = self.last_descriptor(&stopped)?;
            match &owned {
                Some(owned) => erase_buckets(owned, &others, &mut changes),
                None => changes.delete_range(keys::meta_records()),
            }
            changes.delete_range(keys::records_of(stopped.record.group));
            // A state with another layout has its own descriptor. The log begins without one.
            let first = owned.map(|owned| Descriptor { layout: ItemLayout::default(), ..owned });
            let bootstrap = first.map_or(Bootstrap::Meta, Bootstrap::Partition);
            let bootstrap = ReplicaOrigin { bootstrap, ..ReplicaOrigin::of(&stopped.record)? }.encode();
            let state = match stopped.cause {
                StopCause::Damage => ReplicaState::Damaged,
                StopCause::NoSpace => ReplicaState::Outdated,
            };
            marked.push(ReplicaRecord { bootstrap, state, ..stopped.record });
        }
        ranges.iter().for_each(|range| changes.delete_range(range.clone()));
        try_join_all(marked.iter().map(|record| self.parts.log.put_replica_record(record.clone()))).await?;
        let engine = Arc::clone(&self.parts.engine);
        threads::blocking(move || -> StateResult<()> {
            engine.write(changes)?;
            engine.flush()
        })
        .await?;
        for record in marked {
            tracing::warn!(partition = %record.group, state = ?record.state, "the state of a replica was deleted; its log stays");
            if let Some(stopped) = self.stopped.lock().get_mut(&record.group) {
                stopped.record = record;
            }
        }
        self.work_available.notify_one();
        Ok(())
    }

    /// The keys that a replica without state could get, and that no other replica has. They are deleted, but may
    /// still take space. After splits and merges, they can be anywhere in its table.
    pub fn vacant_ranges(&self, partition: PartitionId, map: &MapCache) -> Vec<KeyRange> {
        if partition == PartitionId::META {
            return vec![keys::meta_records()];
        }
        let Some(listed) = first_descriptor(map, partition) else { return Vec::new() };
        let with_state = self.matching(Group::has_state);
        let owners: Vec<_> = with_state.iter().filter_map(|group| group.applied().descriptor()).collect();
        let buckets = BucketRange { first: Bucket(0), last: Bucket(listed.bucket_count.get() - 1) };
        exclusive_ranges(&Descriptor { buckets, ..listed }, &owners)
    }

    pub(super) fn add_stopped(&self, record: ReplicaRecord) {
        let cause =
            if record.state == ReplicaState::Outdated { StopCause::NoSpace } else { StopCause::Damage };
        let stopped = StoppedReplica {
            record,
            published: None,
            since: clock::now(),
            cause,
            offered_at: None,
            min_epoch: None,
        };
        self.stopped.lock().insert(stopped.record.group, stopped);
    }

    /// Deletes state that a replica with a marked record has nevertheless: after a crash, or because its
    /// parent has applied their split again.
    pub(super) async fn erase_remains(&self, record: &ReplicaRecord) -> Result<(), GroupsError> {
        if self.has_state(record.group)? {
            self.erase_state(record).await?;
        }
        self.release_buckets(record.group);
        Ok(())
    }

    /// Destroys the replicas without state that a newer map no longer lists. False if one has to wait.
    pub(super) async fn destroy_damaged(
        &self,
        map: &MapCache,
        listed: &HashSet<(PartitionId, ReplicaId)>,
    ) -> Result<bool, GroupsError> {
        let mut is_done = true;
        for DamagedReplica { group, replica, is_erased, .. } in self.damaged() {
            if !is_erased || listed.contains(&(group, replica)) {
                continue;
            }
            let turn = CreationGuard::take(self, group);
            is_done &= turn.is_some();
            let record = self.parts.log.replica_record(replica)?;
            let is_unlisted = map.revision() > ReplicaOrigin::of(&record)?.revision;
            if turn.is_some() && is_unlisted && record.state.needs_copy() {
                let _ownership = self.ownership.read().await;
                self.erase_remains(&record).await?;
                self.parts.log.begin_destroy(replica).await?;
                self.parts.log.finish_destroy(replica).await?;
                self.stopped.lock().remove(&group);
                self.created_from.lock().remove(&replica);
            }
        }
        Ok(is_done)
    }

    async fn stop_for_repair(&self, group: &Arc<Group>, cause: StopCause) -> Result<(), GroupsError> {
        // Until it is in the list of stopped replicas, it must not be created again.
        let Some(_turn) = CreationGuard::take(self, group.group) else {
            tokio::time::sleep(RETRY_INTERVAL).await;
            return Ok(());
        };
        if !self.remove_running(group) {
            return Ok(());
        }
        group.stop().await;
        group.applied().ended().await;
        let record = self.parts.log.replica_record(group.replica)?;
        let stopped = StoppedReplica {
            record,
            published: group.applied().take_descriptor(),
            since: clock::now(),
            cause,
            offered_at: None,
            min_epoch: None,
        };
        self.stopped.lock().insert(group.group, stopped);
        Ok(())
    }

    fn stopped_with_state(&self) -> Vec<StoppedReplica> {
        let stopped = self.stopped.lock();
        stopped.values().filter(|stopped| stopped.record.state == ReplicaState::Alive).cloned().collect()
    }

    /// What a stopped replica owns. The state may be ahead of what it has published, but may be unreadable.
    fn last_descriptor(&self, stopped: &StoppedReplica) -> Result<Option<Descriptor>, GroupsError> {
        let Some(initial) = ReplicaOrigin::of(&stopped.record)?.descriptor() else { return Ok(None) };
        match descriptor_in(stopped.record.group, &*self.parts.engine) {
            Ok(stored) => Ok(stored.or(stopped.published).or(Some(initial))),
            Err(error) => Ok(Some(stopped.published.ok_or(error)?)),
        }
    }
}
