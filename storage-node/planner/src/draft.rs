//! A layout that is being planned. Unlike a plan, it may differ from the map by any number of splits, merges
//! and moves.

use std::collections::BTreeSet;

use placement::{Bucket, BucketRange, Move, Partition, PartitionId, TableId};

use super::layout::PartitionReplicas;
use super::nodes::{NodeIndex, Nodes, PerNode};
use super::rebalancer::Cluster;

/// All partitions, ordered by table and buckets.
#[derive(Debug, Clone)]
pub(super) struct Draft<'a> {
    pub nodes: &'a Nodes,
    pub partitions: Vec<DraftPartition>,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) struct DraftPartition {
    /// The partition of the map that has most of its buckets.
    pub origin: PartitionId,
    pub table: TableId,
    pub buckets: BucketRange,
    /// The voters of the origin, with the leader first.
    pub before: Vec<NodeIndex>,
    /// The planned voters, with the leader first.
    pub replicas: Vec<NodeIndex>,
    pub bytes: u64,
    /// Whether it must stay as it is.
    pub is_fixed: bool,
    /// Whether the nodes of the origin have memory for the replicas of a split.
    pub has_room: bool,
}

impl<'a> Draft<'a> {
    /// The layout of the map. A partition is fixed while it changes, or while a replica or the leader is missing.
    pub(super) fn of(cluster: &Cluster<'_>, nodes: &'a Nodes) -> Self {
        let mut counts = nodes.table(0);
        for partition in cluster.map.partitions.values() {
            // A busy partition may be in a split, which needs room too.
            let count = 1 + u32::from(cluster.busy.contains(&partition.id));
            partition
                .replicas
                .iter()
                .filter_map(|replica| nodes.index(replica.node))
                .for_each(|node| counts[node] += count);
        }
        let has_room = |node: &NodeIndex| {
            let known = cluster.map.nodes.get(&nodes.id(*node));
            known.is_some_and(|known| known.max_replicas == 0 || counts[*node] < known.max_replicas)
        };
        let draft = |partition: &Partition| {
            let leader = cluster.leaders.get(&partition.id).and_then(|leader| nodes.index(*leader));
            let mut replicas: Vec<_> =
                partition.voters().filter_map(|voter| nodes.index(voter.node)).collect();
            replicas.sort_by_key(|node| (Some(*node) != leader, *node));
            let is_healthy = replicas.len() == partition.replicas.len()
                && leader.is_some_and(|leader| replicas.contains(&leader))
                && replicas.iter().all(|node| nodes.available.contains(*node));
            DraftPartition {
                origin: partition.id,
                table: partition.table,
                buckets: partition.buckets,
                has_room: replicas.iter().all(has_room),
                before: replicas.clone(),
                replicas,
                bytes: cluster.policy.bytes_of(partition.id),
                is_fixed: !is_healthy
                    || [cluster.busy, &cluster.policy.pinned].iter().any(|set| set.contains(&partition.id)),
            }
        };
        let mut partitions: Vec<_> = cluster.map.partitions.values().map(draft).collect();
        partitions.sort_by_key(|partition| (partition.table, partition.buckets.first));
        Self { nodes, partitions }
    }

    /// The partitions of a table.
    pub(super) fn table(&self, table: TableId) -> &[DraftPartition] {
        self.partitions.get(self.position_of(table)).unwrap_or_default()
    }

    /// The same layout with other partitions of one table.
    pub(super) fn with_table(&self, table: TableId, partitions: Vec<DraftPartition>) -> Self {
        let mut draft = self.clone();
        draft.partitions.splice(self.position_of(table), partitions);
        draft
    }

    /// The same layout, in which these partitions are fixed too.
    pub(super) fn with_fixed(&self, fixed: &BTreeSet<PartitionId>) -> Self {
        let mut draft = self.clone();
        draft
            .partitions
            .iter_mut()
            .for_each(|partition| partition.is_fixed |= fixed.contains(&partition.origin));
        draft
    }

    /// The layout after a plan.
    pub(super) fn after(&self, moves: &[Move]) -> Self {
        let mut moves = moves.to_vec();
        moves.sort_by_key(Move::partition);
        let mut draft = self.clone();
        for partition in &mut draft.partitions {
            let found = moves.binary_search_by_key(&partition.origin, Move::partition).ok();
            let Some(order) = found.and_then(|at| moves.get(at)) else { continue };
            let index = |node| self.nodes.index(node);
            let (Some(from), Some(to)) = (order.from().and_then(index), order.to().and_then(index)) else {
                continue;
            };
            if order.moves_replica() {
                partition.replace(from, to);
            } else {
                partition.transfer(to);
            }
        }
        draft
    }

    /// The bytes that each node must receive.
    pub(super) fn copied_bytes(&self) -> PerNode<u64> {
        let mut bytes = self.nodes.table(0);
        for partition in &self.partitions {
            partition.gained().for_each(|node| bytes[node] += partition.bytes);
        }
        bytes
    }

    fn position_of(&self, table: TableId) -> std::ops::Range<usize> {
        let start = self.partitions.partition_point(|partition| partition.table < table);
        start..self.partitions.partition_point(|partition| partition.table <= table)
    }
}

impl DraftPartition {
    pub(super) fn is_led_by(&self, node: NodeIndex) -> bool {
        self.replicas.first() == Some(&node)
    }

    /// The nodes that get a replica.
    pub(super) fn gained(&self) -> impl Iterator<Item = NodeIndex> {
        self.replicas.iter().copied().filter(|node| !self.before.contains(node))
    }

    pub(super) fn replace(&mut self, from: NodeIndex, to: NodeIndex) {
        self.replicas.iter_mut().filter(|node| **node == from).for_each(|node| *node = to);
    }

    pub(super) fn transfer(&mut self, to: NodeIndex) {
        self.replicas.sort_by_key(|node| *node != to);
    }
}

/// Divides the buckets of adjacent partitions anew. `starts` has the first bucket of each new partition,
/// ascending. Bytes are assumed to be spread evenly over the buckets of an old partition.
pub(super) fn divide(old: &[DraftPartition], starts: &[Bucket]) -> Vec<DraftPartition> {
    let Some(end) = old.last().map(|last| last.buckets.last) else { return Vec::new() };
    let ends = starts.iter().skip(1).map(|next| Bucket(next.0 - 1)).chain([end]);
    let new = starts.iter().zip(ends).filter_map(|(first, last)| {
        let buckets = BucketRange { first: *first, last };
        let from = old.partition_point(|partition| partition.buckets.last < *first);
        let parts = old.iter().skip(from).take_while(|partition| partition.buckets.first <= last);
        let common = |partition: &DraftPartition| u64::from(partition.buckets.overlap(buckets));
        let bytes =
            parts.clone().map(|part| part.bytes * common(part) / u64::from(part.buckets.count())).sum();
        Some(DraftPartition { buckets, bytes, ..parts.max_by_key(|part| common(part))?.clone() })
    });
    new.collect()
}

/// The next move of a replica from one set of nodes towards another. It keeps the replicas as separated as it
/// can. Among equals, the new leader comes first and the old one leaves last.
pub(super) fn next_replacement(
    nodes: &Nodes,
    partition: &Partition,
    current: &[NodeIndex],
    wanted: &[NodeIndex],
) -> Option<Move> {
    let gained = wanted.iter().filter(|node| !current.contains(node));
    let lost = || current.iter().rev().filter(|node| !wanted.contains(node));
    let (from, to) =
        gained.flat_map(|to| lost().map(move |from| (*from, *to))).min_by_key(|(from, to)| {
            let after: Vec<_> = current.iter().map(|node| if node == from { *to } else { *node }).collect();
            PartitionReplicas::colocation(&after, nodes)
        })?;
    let from = nodes.id(from);
    let to = nodes.id(to);
    Some(Move::Replace { partition: partition.id, replica: partition.replica_on(from)?.id, from, to })
}
