//! Copies of a group's state, for a replica whose own state was deleted because of damage, or to make room.
//!
//! A copy comes from a healthy replica, or from a state that this node has set aside. It may be older than
//! the deleted state, as after a crash, if all of this holds:
//!
//! 1. It has all entries that were purged from the log of the damaged replica.
//! 2. It has all splits and merges that this replica had applied. A repeated split would write to the keys
//!    of a partition that has moved on.
//! 3. No other replica on this node owns its buckets.
//!
//! Its source has verified the checksum of every block in it.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use internal::{FetchSnapshotRequest, SnapshotHead};
use meta::MapCache;
use peer_network::snapshot_fetch::{IncomingSnapshot, SnapshotStream};
use peer_network::snapshot_files::{ReceivedFiles, SnapshotFileIterator, SnapshotSource, export};
use peer_network::wire;
use placement::{Epoch, NodeId, PartitionId};
use prost::Message;
use raft_log::engine::{ReplicaRecord, ReplicaState};
use raft_log::error::LogError;
use raft_log::type_config::{LogId, SnapshotMeta};
use runtime::seams::threads;
use safety_rules::Rule;
use state_machine::engine::{PinnedState, StateError};
use state_machine::keys::KeyRange;
use state_machine::partition::Descriptor;
use tonic::Status;

use super::split::{CreationGuard, descriptor_in};
use super::{DamagedReplica, Groups, GroupsError, ReplicaOrigin};
use crate::group_state::ranges_of;
use crate::health::Health;
use crate::raft_state_machine::{applied_in, meta_of};

/// How long a complete copy waits for another change of its replica, before it is discarded.
const TURN_TIMEOUT: Duration = Duration::from_secs(30);

/// A copy of a group's state on this node.
#[derive(Debug)]
pub struct StateCopy {
    applied: Option<LogId>,
    /// None for the meta group.
    owned: Option<Descriptor>,
    /// None for the initial state of the group, which is empty.
    files: Option<ReceivedFiles>,
}

/// Why a replica was not repaired from a copy.
#[derive(Debug, thiserror::Error)]
pub enum RepairError {
    /// The copy cannot be used, or not now.
    #[error("{0}")]
    Unfit(String),
    /// This node has failed.
    #[error(transparent)]
    Groups(#[from] GroupsError),
}

impl From<StateError> for RepairError {
    fn from(error: StateError) -> Self {
        Self::Groups(error.into())
    }
}

impl From<LogError> for RepairError {
    fn from(error: LogError) -> Self {
        Self::Groups(error.into())
    }
}

pub(super) fn unfit(why: impl ToString) -> RepairError {
    RepairError::Unfit(why.to_string())
}

impl StateCopy {
    /// Receives the copy from another node.
    pub async fn receive(snapshot: IncomingSnapshot) -> Result<Self, RepairError> {
        let head = snapshot.head.clone();
        Self::of(&head, snapshot.receive().await.map_err(|status| unfit(status.message()))?)
    }

    pub(super) fn of(head: &SnapshotHead, files: ReceivedFiles) -> Result<Self, RepairError> {
        let applied = wire::decode_snapshot_meta(&head.meta).map_err(unfit)?.last_log_id;
        let owned = head.descriptor.map(|owned| Descriptor::decode(&owned.encode_to_vec()));
        Ok(Self { applied, owned: owned.transpose().map_err(unfit)?, files: Some(files) })
    }
}

impl Groups {
    /// What a copy for a damaged replica must contain.
    pub fn copy_request(
        &self,
        damaged: &DamagedReplica,
        map: &MapCache,
    ) -> Result<FetchSnapshotRequest, RepairError> {
        let (own, purged) = self.last_known(damaged)?;
        let listed = map.bootstrap(damaged.group);
        let absorber = listed.and_then(|listed| listed.merge).map(|merge| merge.into);
        let absorber_epoch = absorber.and_then(|absorber| map.bootstrap(absorber)).map(|listed| listed.epoch);
        Ok(FetchSnapshotRequest {
            group: damaged.group.0,
            replica: damaged.replica.0,
            min_index: purged.map_or(0, |id| id.index()),
            // If the whole state was set aside, only the map knows how far this replica may have been.
            min_epoch: own
                .map(|own| own.epoch)
                .max(listed.map(|listed| listed.epoch))
                .map_or(0, |epoch| epoch.0),
            absorber: absorber.map_or(0, |absorber| absorber.0),
            absorber_epoch: absorber_epoch.map_or(0, |epoch| epoch.0),
            ..FetchSnapshotRequest::default()
        })
    }

    /// Sends a copy to the node of a damaged replica.
    pub fn serve_copy(&self, request: &FetchSnapshotRequest) -> Result<SnapshotStream, Status> {
        let peers = &self.parts.peers;
        let to = NodeId::from_bytes(&request.node).filter(|node| !peers.removed_nodes().contains(*node));
        let to = to.ok_or_else(|| Status::permission_denied("the caller is no node of this cluster"))?;
        let group = self.get(PartitionId(request.group));
        let group = group.ok_or_else(|| Status::failed_precondition("it has no running replica"))?;
        let pinned = group.pin();
        // After the pin: the state of a replica is deleted only after it is stopped.
        let is_running = self.get(group.group).is_some_and(|running| Arc::ptr_eq(&running, &group));
        let is_damaged = group.applied().health().get() != Health::Healthy;
        if !is_running || is_damaged && safety_rules::is_enabled(Rule::CopiesAreFromHealthyReplicas) {
            return Err(Status::failed_precondition("its replica is damaged too"));
        }
        let source = PinnedCopy::select(pinned, group.applied().descriptor(), request);
        let source = source.map_err(|error| Status::failed_precondition(error.to_string()))?;
        let head = SnapshotHead {
            group: request.group,
            from_replica: group.replica.0,
            to_replica: request.replica,
            meta: wire::encode_snapshot_meta(&source.meta),
            descriptor: source.owned.map(|owned| owned.to_message()),
            bytes: source.approximate_bytes(),
            ..SnapshotHead::default()
        };
        Ok(peers.serve_snapshot(to, head, Arc::new(source)))
    }

    /// Copies a group from a state that this node has set aside. Fails if it reads a damaged block.
    pub async fn copy_from_quarantine(
        &self,
        damaged: &DamagedReplica,
        map: &MapCache,
        quarantined: Arc<dyn PinnedState>,
    ) -> Result<StateCopy, RepairError> {
        let (own, _) = self.last_known(damaged)?;
        // It is the state of this very replica, so it may be behind the map, as after a crash.
        let request = FetchSnapshotRequest {
            min_epoch: own.map_or(0, |own| own.epoch.0),
            ..self.copy_request(damaged, map)?
        };
        let source = PinnedCopy::select(quarantined, own, &request)?;
        if !self.parts.peers.disk().has_room_for_replica(source.approximate_bytes()) {
            return Err(unfit("the disk has no room for a copy"));
        }
        let applied = source.meta.last_log_id;
        let owned = source.owned;
        let files = self.parts.peers.export_snapshot(Arc::new(source)).await.map_err(unfit)?;
        Ok(StateCopy { applied, owned, files: Some(files) })
    }

    /// The empty state, for a replica whose log has all entries that its group ever had.
    pub fn copy_from_log(&self, damaged: &DamagedReplica, map: &MapCache) -> Result<StateCopy, RepairError> {
        let (owned, purged) = self.last_known(damaged)?;
        let began_empty = map
            .bootstrap(damaged.group)
            .is_some_and(|listed| !listed.has_initial_state && listed.reshaped_at == 0);
        if purged.is_some() || owned.is_some_and(|owned| !began_empty || !is_initial(&owned)) {
            return Err(unfit("the log does not have all entries"));
        }
        Ok(StateCopy { applied: None, owned, files: None })
    }

    /// Makes a copy the state of a damaged replica, and starts the replica.
    pub async fn install(&self, damaged: &DamagedReplica, copy: StateCopy) -> Result<(), RepairError> {
        let group = damaged.group;
        let StateCopy { applied, owned, files } = copy;
        let turn = tokio::time::timeout(TURN_TIMEOUT, CreationGuard::wait(self, group)).await;
        let _turn = turn.map_err(|_| unfit("the replica is being changed"))?;
        let stopped = self.stopped.lock().get(&group).cloned();
        let stopped = stopped
            .filter(|stopped| stopped.record.replica == damaged.replica && stopped.since == damaged.since);
        let stopped = stopped.ok_or_else(|| unfit("the replica was destroyed"))?;
        if owned.map(|owned| owned.epoch) < stopped.min_epoch {
            return Err(unfit("the partition has absorbed another one since the copy was made"));
        }
        let record = stopped.record;
        let engine = Arc::clone(&self.parts.engine);
        let files = files.map(Arc::new);
        if let Some(files) = files.clone() {
            let engine = Arc::clone(&engine);
            let covered =
                threads::blocking(move || engine.key_ranges_of(files.files())).await.map_err(unfit)?;
            let allowed = ranges_of(group, owned.as_ref());
            if !covered.iter().all(|file| allowed.iter().any(|range| range.covers(file))) {
                return Err(unfit("the copy has keys of other partitions"));
            }
        }
        let _ownership = self.ownership.write().await;
        let others = owned.map(|owned| self.overlapping(group, &owned)).transpose()?.unwrap_or_default();
        if others.iter().any(|other| other.frozen_for != Some(group)) {
            return Err(unfit("another replica on this node still owns some of its buckets"));
        }
        self.erase_remains(&record).await?;
        if let Some(files) = files {
            threads::blocking(move || engine.replace(files.files())).await?;
        }
        if applied_in(group, &*self.parts.engine)? != applied {
            self.erase_remains(&record).await?;
            return Err(unfit("the copy does not end with the announced entry"));
        }
        let log = self.parts.log.store(group, record.replica)?;
        log.continue_from(record.replica, applied).await?;
        let record = ReplicaRecord { state: ReplicaState::Alive, ..record };
        self.parts.log.put_replica_record(record.clone()).await?;
        self.start(record, self.restart_guard(damaged.since)).await?;
        self.work_available.notify_one();
        Ok(())
    }

    /// Checks the first two conditions for a copy that was not requested.
    pub(super) fn check_copy(&self, damaged: &DamagedReplica, copy: &StateCopy) -> Result<(), RepairError> {
        let (own, purged) = self.last_known(damaged)?;
        let epoch = |owned: Option<Descriptor>| owned.map(|owned| owned.epoch);
        if copy.applied < purged || epoch(copy.owned) < epoch(own) {
            return Err(unfit("the copy is older than the deleted state"));
        }
        Ok(())
    }

    /// The descriptor in the record of a damaged replica, and the last entry that was purged from its log.
    fn last_known(
        &self,
        damaged: &DamagedReplica,
    ) -> Result<(Option<Descriptor>, Option<LogId>), RepairError> {
        // The replica may have been destroyed.
        let record = self.parts.log.replica_record(damaged.replica).map_err(unfit)?;
        let log = self.parts.log.store(damaged.group, damaged.replica).map_err(unfit)?;
        Ok((ReplicaOrigin::of(&record)?.descriptor(), log.purged()))
    }
}

/// Whether a partition with this descriptor was never split, merged or frozen.
fn is_initial(owned: &Descriptor) -> bool {
    owned.reshaped_at == 0 && owned.frozen_for.is_none()
}

/// A group's part of a pinned state, which meets the conditions of a request.
struct PinnedCopy {
    pinned: Arc<dyn PinnedState>,
    meta: SnapshotMeta,
    owned: Option<Descriptor>,
    ranges: Vec<KeyRange>,
}

impl PinnedCopy {
    /// `known` is a descriptor that the partition had at some time. None for the meta group.
    fn select(
        pinned: Arc<dyn PinnedState>,
        known: Option<Descriptor>,
        request: &FetchSnapshotRequest,
    ) -> Result<Self, RepairError> {
        let group = PartitionId(request.group);
        let meta = meta_of(group, |key| pinned.get(key)).map_err(unfit)?;
        let min_index = if safety_rules::is_enabled(Rule::CopiesReachTheLog) { request.min_index } else { 0 };
        if meta.last_log_id.is_none_or(|last| last.index() < min_index) {
            return Err(unfit(format!("it has not applied entry {}", request.min_index)));
        }
        let stored = |group| descriptor_in(group, &*pinned).map_err(unfit);
        let owned = stored(group)?.or(known.filter(is_initial));
        if group != PartitionId::META && owned.is_none_or(|owned| owned.epoch < Epoch(request.min_epoch)) {
            return Err(unfit("it has not applied the last split or merge"));
        }
        if let Some(absorber) = owned.and_then(|owned| owned.frozen_for) {
            // Once the absorber has applied the merge, it changes the data of the frozen partition.
            let is_unchanged = absorber.0 == request.absorber
                && applied_in(absorber, &*pinned).map_err(unfit)?.is_some()
                && stored(absorber)?.is_none_or(|absorber| absorber.epoch <= Epoch(request.absorber_epoch));
            if !is_unchanged {
                return Err(unfit("the partition is being merged"));
            }
        }
        Ok(Self { ranges: ranges_of(group, owned.as_ref()), pinned, meta, owned })
    }
}

impl SnapshotSource for PinnedCopy {
    fn approximate_bytes(&self) -> u64 {
        self.pinned.approximate_bytes(&self.ranges)
    }

    fn descriptor(&self) -> Option<Descriptor> {
        self.owned
    }

    fn files(&self, folder: &Path, from: &Bytes) -> io::Result<SnapshotFileIterator> {
        Ok(export(&self.pinned, self.ranges.clone(), folder, from))
    }
}
