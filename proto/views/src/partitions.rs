//! A table with its partitions.

use std::collections::BTreeMap;

use proto::v1::{DescribeTableResponse, KeyCount, PartitionStatus, ReplicaRole};
use serde::Serialize;
use utoipa::ToSchema;

use crate::{IndexView, NodeName, NodeNames, RestoreView, RestoredState, TableView, all};

/// A table with the statistics of its partitions.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Stats)]
#[serde(rename_all = "camelCase")]
pub struct StatsView {
    /// The table.
    pub table: TableView,
    /// The state of its indexes.
    pub indexes: Vec<IndexView>,
    /// The number of keys. `/kv/stats` counts them; otherwise, or if a partition is unavailable, null.
    pub keys: Option<KeysView>,
    /// The number of operations of clients that succeeded since the start of each node. A node counts
    /// them for up to 1,000 tables.
    pub operations: u64,
    /// The approximate size of one replica of the whole table on disk in bytes.
    pub approximate_bytes: u64,
    /// The number of expired keys that are not deleted yet. Reads do not return them.
    pub expired_keys: u64,
    /// The number of partitions without a leader.
    pub partitions_without_leader: usize,
    /// The number of partition leaders on each node, by the name of the node or, if that is
    /// unknown, by its ID.
    pub leaders: BTreeMap<String, usize>,
    /// The partitions.
    pub partitions: Vec<PartitionView>,
    /// The progress of the restore from a backup, while the table is invisible to clients; otherwise null.
    pub restore: Option<RestoreView>,
    /// The state to which the table was restored; null if it was created empty.
    pub restored: Option<RestoredState>,
}

/// The number of keys in a table.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = KeyCount)]
pub struct KeysView {
    /// The number of keys.
    pub count: u64,
    /// Whether the number is exact. In partitions with more than 100,000 keys or 256 MiB, it is
    /// estimated.
    pub exact: bool,
}

/// A partition of a table. Each partition is a Raft group.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Partition)]
#[serde(rename_all = "camelCase")]
pub struct PartitionView {
    /// The ID of the partition.
    pub id: u64,
    /// The name of the table.
    pub table: String,
    /// The first bucket of the partition.
    pub first_bucket: u32,
    /// The last bucket of the partition, inclusive.
    pub last_bucket: u32,
    /// The epoch, which grows when the table or the bucket range of the partition changes.
    pub epoch: u64,
    /// The last known leader; null if there is none.
    pub leader: Option<NodeName>,
    /// The replicas.
    pub replicas: Vec<ReplicaView>,
    /// The approximate size of one replica on disk in bytes.
    pub approximate_bytes: u64,
    /// The number of expired keys that are not deleted yet, counted up to 100,000. Reads do not
    /// return them.
    pub expired_keys: u64,
    /// The index of the last log entry that the leader has applied.
    pub applied_index: u64,
    /// What is wrong with the partition, such as missing replicas; null if it is healthy.
    pub problem: Option<String>,
}

/// A replica of a partition.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Replica)]
pub struct ReplicaView {
    /// The ID of the replica, which is never reused.
    pub id: u64,
    /// The node that has the replica.
    pub node: NodeName,
    /// Whether the replica is a voter. A learner, which is still catching up, is not.
    pub voter: bool,
}

/// A part of the list of partitions.
#[derive(Debug, Serialize, ToSchema)]
pub struct Partitions {
    /// The selected partitions.
    pub partitions: Vec<PartitionView>,
    /// The number of partitions of the cluster, or of the table.
    pub total: usize,
    /// The number of partitions that match the filter.
    pub matching: usize,
}

/// Converts the status of a partition.
pub fn partition_view(status: &PartitionStatus, names: &NodeNames) -> PartitionView {
    let entry = status.entry.clone().unwrap_or_default();
    let replica = |replica: &proto::v1::ReplicaEntry| ReplicaView {
        id: replica.replica,
        node: names.required_node(&replica.node),
        voter: replica.role() == ReplicaRole::Voter,
    };
    PartitionView {
        id: entry.partition,
        table: status.table_name.clone(),
        first_bucket: entry.first_bucket,
        last_bucket: entry.last_bucket,
        epoch: entry.epoch,
        leader: names.node(&entry.leader),
        replicas: entry.replicas.iter().map(replica).collect(),
        approximate_bytes: status.approximate_bytes,
        expired_keys: status.expired_keys,
        applied_index: status.applied_index,
        problem: (!status.problem.is_empty()).then(|| status.problem.clone()),
    }
}

impl From<KeyCount> for KeysView {
    fn from(count: KeyCount) -> Self {
        Self { count: count.keys, exact: !count.is_estimate }
    }
}

impl StatsView {
    pub fn new(described: DescribeTableResponse, names: &NodeNames) -> Self {
        let partitions: Vec<_> =
            described.partitions.iter().map(|status| partition_view(status, names)).collect();
        let mut leaders = BTreeMap::new();
        for leader in partitions.iter().filter_map(|partition| partition.leader.as_ref()) {
            let label = if leader.name.is_empty() { &leader.id } else { &leader.name };
            *leaders.entry(label.clone()).or_default() += 1;
        }
        let restored = described.table.as_ref().and_then(|table| table.restored.clone()).map(Into::into);
        Self {
            table: TableView::from(described.table.unwrap_or_default()),
            approximate_bytes: partitions.iter().map(|partition| partition.approximate_bytes).sum(),
            expired_keys: partitions.iter().map(|partition| partition.expired_keys).sum(),
            keys: described.keys.map(Into::into),
            operations: described.operations,
            partitions_without_leader: partitions
                .iter()
                .filter(|partition| partition.leader.is_none())
                .count(),
            leaders,
            partitions,
            indexes: all(described.indexes),
            restore: described.restore.map(Into::into),
            restored,
        }
    }
}
