//! Moves: changes of a partition's replicas or leader, as data that other modules execute.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use keys::id::{Epoch, NodeId, PartitionId, ReplicaId, Revision};

use crate::map::{Partition, PartitionMap, Replica, Role};

/// One change of a partition's replicas or leader.
///
/// `Display` shows nodes by id. [`describe`] shows them by name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Move {
    /// Moves a replica to another node. The new replica catches up and becomes a voter before the
    /// old one is removed. If the old replica is the leader, leadership is transferred first.
    Replace {
        partition: PartitionId,
        /// The replica to remove.
        replica: ReplicaId,
        /// The node of that replica.
        from: NodeId,
        /// The node of the new replica.
        to: NodeId,
    },
    /// Adds a replica.
    Add {
        partition: PartitionId,
        /// The node of the new replica.
        to: NodeId,
    },
    /// Removes a replica.
    Remove {
        partition: PartitionId,
        /// The replica to remove.
        replica: ReplicaId,
        /// The node of that replica.
        from: NodeId,
    },
    /// Transfers leadership to another voter.
    TransferLeader {
        partition: PartitionId,
        /// The current leader.
        from: NodeId,
        /// The new leader.
        to: NodeId,
    },
}

/// The known leaders of partitions.
pub type Leaders = BTreeMap<PartitionId, NodeId>;

/// The replicas of a partition with at least this size are balanced by their bytes, and others by their number.
pub const LARGE_PARTITION_BYTES: u64 = 64 << 20;

/// The bytes of a partition that count for the balance: all of a large one, and none of another.
pub fn large_bytes(bytes: u64) -> u64 {
    if bytes >= LARGE_PARTITION_BYTES { bytes } else { 0 }
}

/// The optional moves that a plan may contain, and what they depend on besides the map.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Policy {
    /// Move replicas to balance loads. Replicas are always moved off leaving nodes, added, removed
    /// and separated.
    pub balance_replicas: bool,
    /// Transfer leadership to balance loads. It is always transferred away from leaving nodes.
    pub balance_leaders: bool,
    /// Unreachable nodes. They keep their replicas unless they are leaving, and receive nothing.
    pub unreachable: BTreeSet<NodeId>,
    /// Nodes whose disks have little room or are failing. They receive a replica only if no other node
    /// can.
    pub full: BTreeSet<NodeId>,
    /// The known sizes of partitions.
    pub bytes: BTreeMap<PartitionId, u64>,
    /// The median size of the disks, if any is known.
    pub disk_bytes: Option<u64>,
    /// Partitions whose replicas and leaders get only required moves.
    pub pinned: BTreeSet<PartitionId>,
}

impl Default for Policy {
    fn default() -> Self {
        Self {
            balance_replicas: true,
            balance_leaders: true,
            unreachable: BTreeSet::new(),
            full: BTreeSet::new(),
            bytes: BTreeMap::new(),
            disk_bytes: None,
            pinned: BTreeSet::new(),
        }
    }
}

impl Policy {
    /// The size of a partition; 0: it is unknown.
    pub fn bytes_of(&self, partition: PartitionId) -> u64 {
        self.bytes.get(&partition).copied().unwrap_or(0)
    }
}

impl Move {
    /// The partition that the move changes.
    pub fn partition(&self) -> PartitionId {
        match *self {
            Self::Replace { partition, .. }
            | Self::Add { partition, .. }
            | Self::Remove { partition, .. }
            | Self::TransferLeader { partition, .. } => partition,
        }
    }

    /// The node that loses a replica or leadership, if any.
    pub fn from(&self) -> Option<NodeId> {
        match *self {
            Self::Replace { from, .. } | Self::Remove { from, .. } | Self::TransferLeader { from, .. } => {
                Some(from)
            }
            Self::Add { .. } => None,
        }
    }

    /// The node that gains a replica or leadership, if any.
    pub fn to(&self) -> Option<NodeId> {
        match *self {
            Self::Replace { to, .. } | Self::Add { to, .. } | Self::TransferLeader { to, .. } => Some(to),
            Self::Remove { .. } => None,
        }
    }

    /// Whether the move changes replicas, not only the leader.
    pub fn moves_replica(&self) -> bool {
        !matches!(self, Self::TransferLeader { .. })
    }

    /// Formats the move in one line, with the caller's names for the partition and nodes.
    fn line(&self, partition: impl fmt::Display, node: impl Fn(NodeId) -> String) -> String {
        match *self {
            Self::Replace { replica, from, to, .. } => {
                format!("{partition}: replica {replica} from {} to {}", node(from), node(to))
            }
            Self::Add { to, .. } => format!("{partition}: add a replica on {}", node(to)),
            Self::Remove { replica, from, .. } => {
                format!("{partition}: remove replica {replica} from {}", node(from))
            }
            Self::TransferLeader { from, to, .. } => {
                format!("{partition}: leader from {} to {}", node(from), node(to))
            }
        }
    }
}

impl fmt::Display for Move {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let partition = format_args!("partition {}", self.partition()).to_string();
        f.write_str(&self.line(partition, |node| node.to_string()))
    }
}

/// Formats the move in one line, with the names of its table and nodes. Objects that are not on the
/// map are shown by id.
pub fn describe(map: &PartitionMap, mv: &Move) -> String {
    let id = mv.partition();
    let table = map.partitions.get(&id).and_then(|partition| map.tables.get(&partition.table));
    let partition = match table {
        Some(table) => format!("partition {id} of {}", table.name),
        None => format!("partition {id}"),
    };
    mv.line(partition, |node| {
        map.nodes.get(&node).map_or_else(|| node.to_string(), |known| known.name.clone())
    })
}

/// Returns the map after the moves. New replicas get ids above all existing ones. A move that does
/// not match the map has no effect.
pub fn apply(map: &PartitionMap, moves: &[Move]) -> PartitionMap {
    let mut map = map.clone();
    let ids = map.partitions.values().flat_map(|partition| &partition.replicas).map(|replica| replica.id.0);
    let mut last = ids.max().unwrap_or(0);
    let mut changed = false;
    for mv in moves {
        let Some(partition) = map.partitions.get_mut(&mv.partition()) else { continue };
        if change(partition, mv, ReplicaId(last.saturating_add(1))) {
            last = last.saturating_add(1);
            partition.epoch = Epoch(partition.epoch.0.saturating_add(1));
            changed = true;
        }
    }
    if changed {
        map.revision = Revision(map.revision.0.saturating_add(1));
    }
    map
}

/// Applies a move to its partition. Returns whether replicas changed.
fn change(partition: &mut Partition, mv: &Move, fresh: ReplicaId) -> bool {
    let new = |node| Replica { id: fresh, node, role: Role::Voter };
    match *mv {
        Move::Replace { replica, from, to, .. } => {
            if partition.replica_on(to).is_some() {
                return false;
            }
            let old = partition.replicas.iter_mut().find(|held| held.id == replica && held.node == from);
            old.map(|old| *old = new(to)).is_some()
        }
        Move::Add { to, .. } => {
            let free = partition.replica_on(to).is_none();
            if free {
                partition.replicas.push(new(to));
            }
            free
        }
        Move::Remove { replica, from, .. } => {
            let held = partition.replicas.len();
            partition.replicas.retain(|held| !(held.id == replica && held.node == from));
            partition.replicas.len() < held
        }
        Move::TransferLeader { .. } => false,
    }
}
