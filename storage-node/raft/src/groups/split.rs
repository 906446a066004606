//! Replicas of partitions that are split off.
//!
//! ```text
//!   the parent applies the split ─▶ the child's state is written ─▶ flush ─▶ record ─▶ start
//! ```
//!
//! State is flushed in the order in which it was written, and the record is written after the
//! flush. So if the child's replica has a record, its initial state is on disk, and so is the fact
//! that the parent has applied the split. A replay of the parent's log then never creates the
//! child's state again. If the node stops in between, its next start finds state without a record,
//! or applies the split again.
//!
//! If no parent on this node has applied the split, the child's replica starts empty and receives a
//! snapshot. It must wait until no other replica on this node owns its buckets: a parent that is
//! behind still writes there.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use internal::Origin;
use parking_lot::Mutex;
use placement::{BucketRange, Epoch, PartitionId, ReplicaId, Revision, convert};
use prost::Message;
use raft_log::engine::ReplicaRecord;
use runtime::seams::{fatal, threads};
use state_machine::engine::{Changes, StateEngine, StateError, StateResult, StateView};
use state_machine::keys::{self, GroupRecord, KeyRange};
use state_machine::partition::Descriptor;
use state_machine::partition::split::SplitChild;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::{Groups, GroupsError, RETRY_INTERVAL, ReplicaOrigin};
use crate::group::Group;
use crate::group_state::Bootstrap;

/// How a new replica starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum InitialState {
    /// Without state.
    Empty,
    /// With the state that a split or a restore has written on this node, if there is any.
    FromSplit,
    /// With the state that a restore writes on this node. The replica is not created before.
    FromBackup,
}

/// Partitions that were split off and have no replica on this node yet. They own their buckets from
/// the write that creates them. New replicas of other partitions must wait for them.
#[derive(Debug)]
pub(crate) struct SplitChildren {
    waiting: Mutex<HashMap<PartitionId, Descriptor>>,
    to_adopt: mpsc::UnboundedSender<SplitChild>,
}

impl SplitChildren {
    /// Sends the partitions to the task that creates their replicas.
    pub(super) fn new(to_adopt: mpsc::UnboundedSender<SplitChild>) -> Self {
        Self { waiting: Mutex::default(), to_adopt }
    }

    /// Registers a partition that is about to be written.
    pub(crate) fn register(&self, child: &SplitChild) {
        self.waiting.lock().insert(child.group, child.descriptor);
    }

    /// Has the replica created. The partition's state is written.
    pub(crate) fn create_replica(&self, child: SplitChild) {
        // If the node is shutting down, its next start finds the partition.
        let _ = self.to_adopt.send(child);
    }

    /// The partitions that wait for their replica.
    pub(super) fn waiting(&self) -> Vec<(PartitionId, Descriptor)> {
        self.waiting.lock().iter().map(|(group, owned)| (*group, *owned)).collect()
    }

    /// Removes a partition that has a replica now, or was erased.
    pub(super) fn remove(&self, group: PartitionId) {
        self.waiting.lock().remove(&group);
    }
}

/// The exclusive right to create the replica of a group.
pub(super) struct CreationGuard<'a> {
    groups: &'a Groups,
    group: PartitionId,
}

impl<'a> CreationGuard<'a> {
    /// None if the replica is being created already.
    pub(super) fn take(groups: &'a Groups, group: PartitionId) -> Option<Self> {
        let free = groups.in_creation.lock().insert(group);
        // Constructed only on success, because dropping it releases the group.
        free.then(|| Self { groups, group })
    }

    /// Waits until nothing else creates the replica.
    pub(super) async fn wait(groups: &'a Groups, group: PartitionId) -> Self {
        loop {
            if let Some(guard) = Self::take(groups, group) {
                return guard;
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }
}

impl Drop for CreationGuard<'_> {
    fn drop(&mut self) {
        self.groups.in_creation.lock().remove(&self.group);
    }
}

/// Creates replicas of partitions that are split off, until the groups are dropped.
pub(super) async fn run(groups: Weak<Groups>, mut to_adopt: mpsc::UnboundedReceiver<SplitChild>) {
    let mut creations = JoinSet::new();
    loop {
        tokio::select! {
            child = to_adopt.recv() => {
                let (Some(child), Some(groups)) = (child, groups.upgrade()) else { return };
                creations.spawn(fatal::stop_on_panic(async move {
                    let group = child.group;
                    while let Err(error) = groups.create_child(child.clone()).await {
                        if !error.is_damage() {
                            fatal::stop(
                                "cannot create the replica of a partition that was split off",
                                &format!("partition {group}: {error}"),
                            );
                        }
                        tokio::time::sleep(RETRY_INTERVAL).await;
                    }
                }));
            }
            Some(_) = creations.join_next() => {}
        }
    }
}

/// Whether a group has state in an engine.
pub(super) fn has_state(engine: &dyn StateEngine, group: PartitionId) -> StateResult<bool> {
    Ok(engine.get(&keys::group_record(group, GroupRecord::Progress))?.is_some())
}

impl Groups {
    /// Creates the replica of a partition that was split off from one of this node's partitions.
    async fn create_child(&self, child: SplitChild) -> Result<(), GroupsError> {
        let SplitChild { group, origin, descriptor } = child;
        let revision = Revision(origin.map_revision);
        let parent = self.get(PartitionId(origin.parent));
        let leads = parent.as_ref().is_some_and(|parent| parent.is_leader());
        match self.own_replica(&origin).filter(|replica| self.is_still_assigned(group, *replica, revision)) {
            Some(replica) => {
                let bootstrap = Bootstrap::Partition(descriptor);
                self.create(group, replica, revision, bootstrap, InitialState::FromSplit).await?;
            }
            None => self.erase_child(group, &descriptor).await?,
        }
        if let Some(child) = self.get(group).filter(|_| leads) {
            child.campaign().await;
        }
        if let Some(parent) = parent {
            purge_log(&parent).await;
        }
        Ok(())
    }

    /// Finds split-off partitions that have state but no replica, because the node stopped in
    /// between. Reserves their buckets.
    pub(super) fn find_children_without_replica(&self) -> Result<Vec<SplitChild>, GroupsError> {
        let mut left = Vec::new();
        for group in self.groups_without_replica()? {
            if let Some(child) = split_child_in(group, &*self.parts.engine)? {
                self.split_children.register(&child);
                left.push(child);
            }
        }
        Ok(left)
    }

    /// The partitions that have records in the state, but no replica.
    pub(super) fn groups_without_replica(&self) -> StateResult<Vec<PartitionId>> {
        let records = self.parts.log.replica_records();
        let known: HashSet<_> = records.into_iter().map(|record| record.group).collect();
        let mut groups = groups_in(&*self.parts.engine)?;
        groups.retain(|group| !known.contains(group));
        Ok(groups)
    }

    fn own_replica(&self, origin: &Origin) -> Option<ReplicaId> {
        let own = |entry: &&proto::v1::ReplicaEntry| convert::node_id(&entry.node) == Ok(self.parts.node);
        origin.replicas.iter().find(own).map(|entry| ReplicaId(entry.replica))
    }

    /// Whether no newer map has removed the replica from this node.
    pub(super) fn is_still_assigned(
        &self,
        group: PartitionId,
        replica: ReplicaId,
        made_from: Revision,
    ) -> bool {
        let followed = self.applied_map.lock();
        followed.revision <= made_from || followed.replicas.contains(&(group, replica))
    }

    /// Erases a partition that has data but no replica on this node.
    pub(super) async fn erase_child(
        &self,
        group: PartitionId,
        descriptor: &Descriptor,
    ) -> Result<(), GroupsError> {
        let Some(_turn) = CreationGuard::take(self, group) else { return Ok(()) };
        let _ownership = self.ownership.read().await;
        if self.has_replica(group) {
            return Ok(());
        }
        tracing::info!(partition = %group, "erasing data of a partition that has no replica on this node: the partition map does not need it");
        let engine = Arc::clone(&self.parts.engine);
        let others = self.owned_by_others(group)?;
        let descriptor = *descriptor;
        threads::blocking(move || -> StateResult<()> {
            let mut changes = Changes::default();
            erase_buckets(&descriptor, &others, &mut changes);
            changes.delete_range(keys::records_of(group));
            engine.write(changes)
        })
        .await?;
        self.release_buckets(group);
        Ok(())
    }

    /// Removes the reservation of a partition that has a replica now, or was erased.
    pub(super) fn release_buckets(&self, group: PartitionId) {
        self.split_children.remove(group);
        self.restores.lock().remove(&group);
    }

    /// Whether the group has state on this node.
    pub(super) fn has_state(&self, group: PartitionId) -> StateResult<bool> {
        has_state(&*self.parts.engine, group)
    }

    /// Whether another replica of this node owns some of the new replica's buckets.
    pub(super) fn has_other_owner(
        &self,
        group: PartitionId,
        record: &ReplicaRecord,
    ) -> Result<bool, GroupsError> {
        let Some(initial) = ReplicaOrigin::of(record)?.descriptor() else { return Ok(false) };
        // The buckets of a partition that was never split or merged have had no other owner.
        if initial.epoch == Epoch(1) {
            return Ok(false);
        }
        Ok(!self.overlapping(group, &initial)?.is_empty())
    }

    /// The descriptors of the other partitions on this node that own some of these buckets.
    pub(super) fn overlapping(
        &self,
        group: PartitionId,
        wanted: &Descriptor,
    ) -> Result<Vec<Descriptor>, GroupsError> {
        // After a snapshot, a replica publishes its new descriptor only once it has erased the
        // buckets that it lost. So the published descriptors count as well.
        let shown = self.all().into_iter().filter(|other| other.group != group);
        let shown = shown.filter_map(|other| other.applied().descriptor());
        Ok(self
            .owned_by_others(group)?
            .into_iter()
            .chain(shown)
            .filter(|owned| owned.overlaps(wanted))
            .collect())
    }

    /// The descriptors of all other partitions on this node, whether they are running or not. A replica whose
    /// state was deleted owns nothing.
    pub(super) fn owned_by_others(&self, group: PartitionId) -> Result<Vec<Descriptor>, GroupsError> {
        // A partition stays in this list until it has a record. While the list is locked, no
        // partition can be split off, so the descriptors below still contain its buckets.
        let waiting = self.split_children.waiting.lock();
        let mut owned = waiting.clone();
        owned.extend(self.restores.lock().iter().map(|(group, owned)| (*group, *owned)));
        owned.remove(&group);
        for record in self.parts.log.replica_records() {
            if record.group == group || record.state.needs_copy() {
                continue;
            }
            let Some(initial) = ReplicaOrigin::of(&record)?.descriptor() else { continue };
            let now = descriptor_in(record.group, &*self.parts.engine)?.unwrap_or(initial);
            owned.insert(record.group, now);
        }
        drop(waiting);
        Ok(owned.into_values().collect())
    }
}

/// New replicas of the parent must not use the log from before the split. Slow followers of a
/// leader still need it.
async fn purge_log(parent: &Arc<Group>) {
    if parent.has_follower_before_reshaping() {
        return;
    }
    if let Err(error) = parent.purge_log_before_reshaping().await {
        tracing::debug!(partition = %parent.group, %error, "the log from before the split was not purged yet");
    }
}

/// The descriptor of a partition, by its record. None if it has never changed.
pub fn descriptor_in(group: PartitionId, state: &dyn StateView) -> StateResult<Option<Descriptor>> {
    let Some(bytes) = state.get(&keys::group_record(group, GroupRecord::Descriptor))? else {
        return Ok(None);
    };
    let damaged = |why| StateError::Damaged { what: format!("the descriptor of partition {group}"), why };
    Descriptor::decode(&bytes).map(Some).map_err(damaged)
}

/// Erases the buckets that a partition owns and no other partition does.
pub(super) fn erase_buckets(owned: &Descriptor, others: &[Descriptor], changes: &mut Changes) {
    for range in exclusive_ranges(owned, others) {
        changes.delete_range(range);
    }
}

/// The keys of those buckets.
pub(super) fn exclusive_ranges(owned: &Descriptor, others: &[Descriptor]) -> Vec<KeyRange> {
    let mut runs = Vec::new();
    let mut free: Option<BucketRange> = None;
    for bucket in owned.buckets.iter() {
        let is_owned =
            others.iter().any(|other| other.table == owned.table && other.buckets.contains(bucket));
        match &mut free {
            _ if is_owned => runs.extend(free.take()),
            Some(range) => range.last = bucket,
            None => free = Some(BucketRange { first: bucket, last: bucket }),
        }
    }
    runs.into_iter().chain(free).map(|buckets| keys::data_of(owned.table, buckets)).collect()
}

/// The partitions that have records.
fn groups_in(state: &dyn StateView) -> StateResult<Vec<PartitionId>> {
    let mut found = Vec::new();
    let mut next = PartitionId(1);
    loop {
        // Seeks to the next group instead of reading all records.
        let walk = state.iterate(&keys::records_from(next), false)?;
        let Some(group) = walk.current().and_then(|(key, _)| keys::record_group(key)) else {
            return Ok(found);
        };
        found.push(group);
        next = PartitionId(group.0 + 1);
    }
}

/// A partition that was created by a split, by its records. None: it was created otherwise.
fn split_child_in(group: PartitionId, state: &dyn StateView) -> StateResult<Option<SplitChild>> {
    let Some(bytes) = state.get(&keys::group_record(group, GroupRecord::Origin))? else { return Ok(None) };
    let origin = decode_origin(group, bytes)?;
    Ok(descriptor_in(group, state)?.map(|descriptor| SplitChild { group, origin, descriptor }))
}

fn decode_origin(group: PartitionId, bytes: Bytes) -> StateResult<Origin> {
    Origin::decode(bytes).map_err(|error| StateError::Damaged {
        what: format!("the origin of partition {group}"),
        why: error.to_string(),
    })
}
