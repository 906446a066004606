//! What the meta group stores about nodes, tables, partitions and moves, beside the partition map.

use std::collections::BTreeSet;
use std::fmt;

use internal::pending_merge::Stage;
use internal::{PartitionBootstrap, StoredMove};
use placement::convert::{self, BadMessage};
use placement::{
    Bucket, BucketRange, Epoch, Move, Node, PartitionId, Replica, ReplicaId, Revision, Table, TableId,
};
use proto::v1::{Addresses, MoveStage, NodeEntry, TableEntry, TableRestore, TableSettings};

/// The id of a move. It is never reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct MoveId(pub u64);

impl fmt::Display for MoveId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Node data that placement does not need.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeDetails {
    pub addresses: Addresses,
    /// The newest cluster version that its release supports.
    pub(crate) supports_version: u32,
    /// The memory that its maximum number of replicas follows from; 0: there is no maximum.
    pub(crate) memory_limit_bytes: u64,
}

/// Table data that placement does not need.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct TableDetails {
    /// A random number, which identifies it in backups.
    pub identity: u64,
    /// When it was last altered; 0: never.
    pub altered_ms: u64,
    /// The owner who declared it; may be empty.
    pub owner: String,
    /// The number of partitions.
    pub partitions: u32,
    /// The requested number of partitions until the table has it; else 0.
    pub wanted_partitions: u32,
    /// The minimum number of partitions.
    pub min_partitions: u32,
    /// The maximum number of partitions; 0: the number of buckets.
    pub max_partitions: u32,
    /// The settings that its partitions need; none: they were never changed.
    pub settings: Option<TableSettings>,
    /// How the table is being restored; none: it is complete.
    pub restore: Option<TableRestore>,
    /// How the table was restored; none: it was created empty.
    pub restored: Option<TableRestore>,
}

/// The bootstrap data of a partition: the state from which every new replica starts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BootstrapData {
    /// The table of the partition.
    pub table: TableId,
    pub buckets: BucketRange,
    /// Its first voters. The first of them initialises the Raft group.
    pub replicas: Vec<Replica>,
    /// The epoch of the group's own record of its buckets.
    pub epoch: Epoch,
    /// The log index of the last split or merge; 0: none. Buckets, epoch and this field are updated
    /// by each split and merge, because a new replica starts after it.
    pub reshaped_at: u64,
    /// The partition begins with the state of a split or a backup, and is not initialised by its
    /// first voters.
    pub has_initial_state: bool,
    /// The new partition of an active split.
    pub(crate) split: Option<PendingSplit>,
    /// The active merge that absorbs this partition.
    pub merge: Option<PendingMerge>,
    /// The surviving replica that is becoming the only voter.
    pub(crate) recovery: Option<ReplicaId>,
    /// The versions of a partition that a recovery has created again begin after this one.
    pub version_floor: u64,
}

/// An active merge, in the data of the absorbed partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PendingMerge {
    /// The surviving partition. Its buckets are directly before those of this one.
    pub into: PartitionId,
    pub stage: Stage,
}

/// The new partition of an active split. Its ids are allocated first, so that another scheduler can
/// continue the same split after a crash.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PendingSplit {
    pub child: PartitionId,
    /// Its first bucket. It gets all buckets from there to the end of the old partition.
    pub first: Bucket,
    pub replicas: Vec<Replica>,
    /// The first map revision that includes the split.
    pub revision: Revision,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MoveRecord {
    pub id: MoveId,
    /// The planned move.
    pub order: Move,
    /// The current stage.
    pub stage: MoveStage,
    /// The final stage after the clean-up.
    pub(crate) ending: MoveStage,
    /// The replica that was created for it.
    pub new_replica: Option<ReplicaId>,
    /// Details about the result, as text.
    pub(crate) detail: String,
    /// The voters before the move; empty until it starts.
    pub(crate) voters_before: BTreeSet<ReplicaId>,
    /// Its position in the order of ended moves; none: the move is active.
    pub(crate) ended: Option<u64>,
}

impl NodeDetails {
    pub(crate) fn of(entry: &NodeEntry) -> Self {
        Self {
            addresses: entry.addresses.clone().unwrap_or_default(),
            supports_version: entry.supports_version,
            memory_limit_bytes: entry.memory_limit_bytes,
        }
    }

    /// The complete entry of the node.
    pub(crate) fn entry(&self, node: &Node) -> NodeEntry {
        convert::node_entry(node, &self.addresses, self.supports_version, self.memory_limit_bytes)
    }
}

impl TableDetails {
    pub(crate) fn of(entry: &TableEntry) -> Self {
        Self {
            identity: entry.identity,
            altered_ms: entry.altered_ms,
            owner: entry.owner.clone(),
            partitions: entry.partitions,
            wanted_partitions: entry.wanted_partitions,
            min_partitions: entry.min_partitions,
            max_partitions: entry.max_partitions,
            settings: entry.settings.clone(),
            restore: entry.restore.clone(),
            restored: entry.restored.clone(),
        }
    }

    /// The complete entry of the table.
    pub(crate) fn entry(&self, table: &Table) -> TableEntry {
        TableEntry {
            identity: self.identity,
            altered_ms: self.altered_ms,
            wanted_partitions: self.wanted_partitions,
            min_partitions: self.min_partitions,
            max_partitions: self.max_partitions,
            restore: self.restore.clone(),
            restored: self.restored.clone(),
            ..convert::table_entry(table, self.partitions, &self.owner, self.settings.clone())
        }
    }
}

impl BootstrapData {
    pub(crate) fn to_message(&self, partition: PartitionId) -> PartitionBootstrap {
        PartitionBootstrap {
            partition: partition.0,
            table: self.table.0,
            first_bucket: u32::from(self.buckets.first.0),
            last_bucket: u32::from(self.buckets.last.0),
            replicas: self.replicas.iter().map(Into::into).collect(),
            epoch: self.epoch.0,
            reshaped_at: self.reshaped_at,
            version_floor: self.version_floor,
            has_initial_state: self.has_initial_state,
            split: self.split.as_ref().map(Into::into),
            merge: self
                .merge
                .map(|merge| internal::PendingMerge { into: merge.into.0, stage: merge.stage.into() }),
            recovery: self.recovery.map_or(0, |replica| replica.0),
        }
    }
}

impl From<&PendingSplit> for internal::PendingSplit {
    fn from(split: &PendingSplit) -> Self {
        Self {
            child: split.child.0,
            first_bucket: split.first.0.into(),
            replicas: split.replicas.iter().map(Into::into).collect(),
            map_revision: split.revision.0,
        }
    }
}

impl TryFrom<&internal::PendingSplit> for PendingSplit {
    type Error = BadMessage;

    fn try_from(split: &internal::PendingSplit) -> Result<Self, BadMessage> {
        Ok(Self {
            child: PartitionId(split.child),
            first: convert::bucket_range(split.first_bucket, split.first_bucket)?.first,
            replicas: split.replicas.iter().map(Replica::try_from).collect::<Result<_, _>>()?,
            revision: Revision(split.map_revision),
        })
    }
}

impl TryFrom<&internal::PendingMerge> for PendingMerge {
    type Error = BadMessage;

    fn try_from(merge: &internal::PendingMerge) -> Result<Self, BadMessage> {
        let stage = Stage::try_from(merge.stage)
            .map_err(|_| BadMessage::new(format!("unknown merge stage {}", merge.stage)))?;
        Ok(Self { into: PartitionId(merge.into), stage })
    }
}

impl TryFrom<&PartitionBootstrap> for BootstrapData {
    type Error = BadMessage;

    fn try_from(bootstrap: &PartitionBootstrap) -> Result<Self, BadMessage> {
        Ok(Self {
            table: TableId(bootstrap.table),
            buckets: convert::bucket_range(bootstrap.first_bucket, bootstrap.last_bucket)?,
            replicas: bootstrap.replicas.iter().map(Replica::try_from).collect::<Result<_, _>>()?,
            epoch: Epoch(bootstrap.epoch),
            reshaped_at: bootstrap.reshaped_at,
            version_floor: bootstrap.version_floor,
            has_initial_state: bootstrap.has_initial_state,
            split: bootstrap.split.as_ref().map(PendingSplit::try_from).transpose()?,
            merge: bootstrap.merge.as_ref().map(PendingMerge::try_from).transpose()?,
            recovery: Some(ReplicaId(bootstrap.recovery)).filter(|replica| replica.0 != 0),
        })
    }
}

impl MoveRecord {
    pub fn partition(&self) -> PartitionId {
        self.order.partition()
    }

    /// The replica that the move removes, if any.
    pub(crate) fn old_replica(&self) -> Option<ReplicaId> {
        match self.order {
            Move::Replace { replica, .. } | Move::Remove { replica, .. } => Some(replica),
            Move::Add { .. } | Move::TransferLeader { .. } => None,
        }
    }

    pub(crate) fn to_message(&self) -> StoredMove {
        StoredMove {
            id: self.id.0,
            r#move: Some((&self.order).into()),
            stage: self.stage.into(),
            ending: self.ending.into(),
            new_replica: self.new_replica.map_or(0, |replica| replica.0),
            detail: self.detail.clone(),
            voters_before: self.voters_before.iter().map(|replica| replica.0).collect(),
            ended: self.ended.unwrap_or(0),
        }
    }
}

impl TryFrom<&StoredMove> for MoveRecord {
    type Error = BadMessage;

    fn try_from(stored: &StoredMove) -> Result<Self, BadMessage> {
        let stage = |number: i32| {
            MoveStage::try_from(number).map_err(|_| BadMessage::new(format!("unknown move stage {number}")))
        };
        let order = stored.r#move.as_ref().ok_or_else(|| BadMessage::new("no move"))?;
        Ok(Self {
            id: MoveId(stored.id),
            order: order.try_into()?,
            stage: stage(stored.stage)?,
            ending: stage(stored.ending)?,
            new_replica: Some(ReplicaId(stored.new_replica)).filter(|replica| replica.0 != 0),
            detail: stored.detail.clone(),
            voters_before: stored.voters_before.iter().map(|replica| ReplicaId(*replica)).collect(),
            ended: Some(stored.ended).filter(|ended| *ended != 0),
        })
    }
}
