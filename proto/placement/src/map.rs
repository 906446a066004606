//! The partition map: which partition owns which buckets, and which nodes have its replicas.

use std::collections::{BTreeMap, BTreeSet};

use keys::bucket::{BucketCount, BucketRange};
use keys::id::{Epoch, NodeId, PartitionId, ReplicaId, Revision, TableId, TableName};

/// The partition map of a cluster at one revision.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct PartitionMap {
    /// The revision. It increases with each change of the map.
    pub revision: Revision,
    /// The nodes, including removed ones.
    pub nodes: BTreeMap<NodeId, Node>,
    pub tables: BTreeMap<TableId, Table>,
    /// The partitions of all tables, without the meta group.
    pub partitions: BTreeMap<PartitionId, Partition>,
}

/// A storage node, with the attributes that placement needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Node {
    /// The node's id.
    pub id: NodeId,
    /// The display name.
    pub name: String,
    /// The lifecycle state.
    pub state: NodeState,
    /// The availability zone. Empty: unknown.
    pub zone: String,
    /// The host machine. Empty: a machine of its own.
    pub host: String,
    /// The number of replicas that the node's memory allows. 0: no limit.
    pub max_replicas: u32,
}

/// The lifecycle of a node. Until it is removed, it can return to `Serving`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum NodeState {
    /// The node has replicas and can receive more.
    Serving,
    /// The node's replicas are being moved away.
    Draining,
    /// The node has no replicas and can be removed.
    Drained,
    /// The node has been removed permanently.
    Removed,
}

impl NodeState {
    /// Whether the node is draining or drained.
    pub fn is_leaving(self) -> bool {
        matches!(self, Self::Draining | Self::Drained)
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Table {
    /// The table's id. It is part of the table's keys on disk.
    pub id: TableId,
    pub name: TableName,
    /// The number of buckets. It never changes.
    pub buckets: BucketCount,
    /// The replication factor: 1, 3, 5 or 7.
    pub replicas: u8,
    /// The default TTL of items. 0: they do not expire.
    pub default_ttl_ms: u64,
    pub transactions: Transactions,
}

/// The keys that a transaction, an atomic batch or a copy may use together.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Transactions {
    /// Keys of one slot. No split separates them.
    OneSlot,
    /// Any keys of the table. It has exactly one partition, and is never split.
    AnyKeys,
}

impl Table {
    /// Whether a transaction may use keys of different slots. The table then stays in one partition.
    pub fn allows_any_keys(&self) -> bool {
        self.transactions == Transactions::AnyKeys
    }
}

impl Transactions {
    /// The option of a new table whose request has none. `partitions` is the greater of the requested
    /// minimum and maximum. Redis clients use `default` and numbers, and expect any keys to work.
    pub fn default_for(name: &TableName, partitions: u32) -> Self {
        let name = name.as_str();
        let is_database = name == TableName::DEFAULT || name.bytes().all(|byte| byte.is_ascii_digit());
        if is_database && partitions <= 1 { Self::AnyKeys } else { Self::OneSlot }
    }
}

/// A partition: a range of a table's buckets, replicated by its own Raft group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Partition {
    /// The id of the partition and of its Raft group.
    pub id: PartitionId,
    pub table: TableId,
    /// The buckets that it owns.
    pub buckets: BucketRange,
    /// The epoch. It increases when the buckets or the replicas change.
    pub epoch: Epoch,
    pub replicas: Vec<Replica>,
}

/// A replica of a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Replica {
    /// The replica's id in Raft. Ids are never reused.
    pub id: ReplicaId,
    /// The node that has the replica.
    pub node: NodeId,
    /// The role in Raft.
    pub role: Role,
}

/// The role of a replica in Raft.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// It votes and counts for the quorum.
    Voter,
    /// It is catching up and does not vote.
    Learner,
}

impl PartitionMap {
    /// Finds a node by its UUID, or by the name of a node that was not removed.
    pub fn find_node(&self, text: &str) -> Option<&Node> {
        if let Ok(id) = text.parse::<NodeId>()
            && let Some(node) = self.nodes.get(&id)
        {
            return Some(node);
        }
        self.nodes.values().find(|node| node.name == text && node.state != NodeState::Removed)
    }

    /// The table with this name.
    pub fn table_named(&self, name: &TableName) -> Option<&Table> {
        self.tables.values().find(|table| &table.name == name)
    }

    /// The partitions of a table, in bucket order.
    pub fn partitions_of(&self, table: TableId) -> Vec<&Partition> {
        let mut found: Vec<_> = self.partitions.values().filter(|part| part.table == table).collect();
        found.sort_by_key(|part| part.buckets.first);
        found
    }

    /// The partitions of each table, in bucket order.
    pub fn partitions_by_table(&self) -> BTreeMap<TableId, Vec<&Partition>> {
        let mut tables: BTreeMap<_, Vec<_>> = BTreeMap::new();
        self.partitions.values().for_each(|part| tables.entry(part.table).or_default().push(part));
        tables.values_mut().for_each(|found| found.sort_by_key(|part| part.buckets.first));
        tables
    }
}

impl Partition {
    /// The replicas that vote.
    pub fn voters(&self) -> impl Iterator<Item = &Replica> {
        self.replicas.iter().filter(|replica| replica.role == Role::Voter)
    }

    /// Whether a majority of the voters is on these nodes.
    pub fn has_majority(&self, nodes: &BTreeSet<NodeId>) -> bool {
        self.voters().filter(|voter| nodes.contains(&voter.node)).count() * 2 > self.voters().count()
    }

    /// The replica on a node.
    pub fn replica_on(&self, node: NodeId) -> Option<&Replica> {
        self.replicas.iter().find(|replica| replica.node == node)
    }
}
