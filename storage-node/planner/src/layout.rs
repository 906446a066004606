//! The location of all replicas, before and after the plan.

use std::collections::{BTreeMap, BTreeSet};

use placement::{Leaders, Move, PartitionId, PartitionMap, Policy, Replica, TableId, large_bytes};

use super::nodes::{Colocation, NodeIndex, NodeSet, Nodes, PerNode};

/// All partitions, and the load of each node after the plan.
pub(super) struct Layout<'a> {
    pub nodes: &'a Nodes,
    partitions: Vec<PartitionReplicas>,
    by_node: PerNode<BTreeSet<usize>>,
    count_by_table: PerNode<BTreeMap<TableId, usize>>,
    large_bytes: PerNode<u64>,
}

/// The replicas of one partition.
#[derive(Debug, Clone)]
pub(super) struct PartitionReplicas {
    pub partition: PartitionId,
    pub table: TableId,
    /// The replication factor.
    pub wanted: usize,
    pub allowed_change: AllowedChange,
    /// The nodes before the plan.
    pub before: Vec<NodeIndex>,
    /// The nodes after the plan.
    pub after: Vec<NodeIndex>,
    pub leader: Option<NodeIndex>,
    /// Its size if it is large, and else 0.
    pub large_bytes: u64,
    /// Whether it gets only required moves.
    pub is_pinned: bool,
}

/// How far a plan may change the replicas of a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum AllowedChange {
    /// Not at all: a move is in progress, or the replication factor is unknown.
    Fixed,
    /// By one move.
    OneMove,
    /// Freely: the replicas do not exist yet.
    New,
}

impl<'a> Layout<'a> {
    pub(super) fn of(map: &PartitionMap, leaders: &Leaders, policy: &Policy, nodes: &'a Nodes) -> Self {
        let mut layout = Self {
            nodes,
            partitions: Vec::with_capacity(map.partitions.len()),
            by_node: nodes.table(BTreeSet::new()),
            count_by_table: nodes.table(BTreeMap::new()),
            large_bytes: nodes.table(0),
        };
        for partition in map.partitions.values() {
            let table = map.tables.get(&partition.table);
            let is_settled = partition.voters().count() == partition.replicas.len();
            let mut replica_nodes: Vec<NodeIndex> =
                partition.replicas.iter().filter_map(|replica: &Replica| nodes.index(replica.node)).collect();
            replica_nodes.sort_unstable();
            replica_nodes.dedup();
            let leader = leaders.get(&partition.id).and_then(|leader| nodes.index(*leader));
            layout.push(PartitionReplicas {
                partition: partition.id,
                table: partition.table,
                wanted: table.map_or(0, |table| usize::from(table.replicas)),
                allowed_change: if is_settled && table.is_some() {
                    AllowedChange::OneMove
                } else {
                    AllowedChange::Fixed
                },
                leader: leader.filter(|leader| replica_nodes.contains(leader)),
                before: replica_nodes.clone(),
                after: replica_nodes,
                large_bytes: large_bytes(policy.bytes_of(partition.id)),
                is_pinned: policy.pinned.contains(&partition.id),
            });
        }
        layout
    }

    /// Adds a partition. Returns its index.
    pub(super) fn push(&mut self, replicas: PartitionReplicas) -> usize {
        let at = self.partitions.len();
        for &node in &replicas.after {
            self.by_node[node].insert(at);
            self.large_bytes[node] += replicas.large_bytes;
            *self.count_by_table[node].entry(replicas.table).or_default() += 1;
        }
        self.partitions.push(replicas);
        at
    }

    /// Keeps all replicas where they are.
    pub(super) fn fix(&mut self) {
        self.partitions.iter_mut().for_each(|replicas| replicas.allowed_change = AllowedChange::Fixed);
    }

    pub(super) fn len(&self) -> usize {
        self.partitions.len()
    }

    pub(super) fn get(&self, at: usize) -> Option<&PartitionReplicas> {
        self.partitions.get(at)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &PartitionReplicas> {
        self.partitions.iter()
    }

    /// The number of replicas on a node after the plan.
    pub(super) fn load(&self, node: NodeIndex) -> usize {
        self.by_node[node].len()
    }

    /// Whether a node has no memory for further replicas after the plan.
    pub(super) fn is_full(&self, node: NodeIndex) -> bool {
        self.load(node) >= self.nodes.max_replicas[node]
    }

    /// The indexes of the partitions with a replica on a node after the plan.
    pub(super) fn partitions_on(&self, node: NodeIndex) -> impl Iterator<Item = usize> {
        self.by_node[node].iter().copied()
    }

    /// The number of replicas of one table on a node after the plan.
    pub(super) fn load_of_table(&self, table: TableId, node: NodeIndex) -> usize {
        self.count_by_table[node].get(&table).copied().unwrap_or(0)
    }

    /// Removes a replica from one node, adds one on another, or both.
    pub(super) fn change(&mut self, at: usize, from: Option<NodeIndex>, to: Option<NodeIndex>) {
        let Some(replicas) = self.partitions.get_mut(at) else { return };
        if let Some(node) = from {
            replicas.after.retain(|held| *held != node);
            self.by_node[node].remove(&at);
            self.large_bytes[node] -= replicas.large_bytes;
            if let Some(count) = self.count_by_table[node].get_mut(&replicas.table) {
                *count = count.saturating_sub(1);
            }
        }
        if let Some(node) = to
            && !replicas.after.contains(&node)
        {
            replicas.after.push(node);
            replicas.after.sort_unstable();
            self.by_node[node].insert(at);
            self.large_bytes[node] += replicas.large_bytes;
            *self.count_by_table[node].entry(replicas.table).or_default() += 1;
        }
    }

    /// The least loaded node of a set, and a full one only if there is no other. For a large partition, bytes
    /// count first. Among equals, the one with the fewest replicas of this table.
    pub(super) fn lightest(&self, among: &NodeSet, replicas: &PartitionReplicas) -> Option<NodeIndex> {
        let bytes = |node| if replicas.large_bytes > 0 { self.large_bytes[node] } else { 0 };
        let load = |node| {
            (self.is_full(node), bytes(node), self.load(node), self.load_of_table(replicas.table, node), node)
        };
        among.iter().min_by_key(|node| load(*node))
    }

    /// The moves from the map to this layout.
    pub(super) fn moves(&self, map: &PartitionMap) -> Vec<Move> {
        self.partitions.iter().filter_map(|replicas| replicas.to_move(self.nodes, map)).collect()
    }
}

impl PartitionReplicas {
    pub(super) fn is_moved(&self) -> bool {
        self.before != self.after
    }

    /// The nodes of the other replicas.
    pub(super) fn others(&self, node: NodeIndex) -> Vec<NodeIndex> {
        self.after.iter().copied().filter(|other| *other != node).collect()
    }

    /// The node that loses a replica.
    pub(super) fn lost(&self) -> Option<NodeIndex> {
        self.before.iter().copied().find(|node| !self.after.contains(node))
    }

    /// The node that gains a replica.
    pub(super) fn gained(&self) -> Option<NodeIndex> {
        self.after.iter().copied().find(|node| !self.before.contains(node))
    }

    /// The nodes that the replica on `from` can move to: those that separate the replicas best, and
    /// that need at most one move from the current nodes.
    pub(super) fn alternatives(&self, from: NodeIndex, nodes: &Nodes) -> NodeSet {
        let lost = match self.allowed_change {
            _ if self.is_pinned || self.large_bytes > 0 => return NodeSet::default(),
            AllowedChange::Fixed => return NodeSet::default(),
            AllowedChange::New => None,
            AllowedChange::OneMove => match (self.lost(), self.gained()) {
                (None, None) => None,
                (_, Some(gained)) if gained == from => None,
                (Some(lost), _) => Some(lost),
                (None, Some(_)) => return NodeSet::default(),
            },
        };
        let mut found = nodes.least_colocated(&self.others(from));
        found.remove(from);
        if let Some(lost) = lost {
            // The partition already has its one move, so another replica can only take the place of
            // the removed one.
            found.intersect(&NodeSet::from_iter([lost]));
        }
        found
    }

    /// How many pairs of these replicas share a host or a zone.
    pub(super) fn colocation(places: &[NodeIndex], nodes: &Nodes) -> Colocation {
        places.iter().enumerate().fold((0, 0), |(hosts, zones), (at, node)| {
            let (host, zone) = nodes.colocation(*node, places.get(at + 1..).unwrap_or_default());
            (hosts + host, zones + zone)
        })
    }

    fn to_move(&self, nodes: &Nodes, map: &PartitionMap) -> Option<Move> {
        let partition = self.partition;
        let replica_on = |node| Some(map.partitions.get(&partition)?.replica_on(nodes.id(node))?.id);
        match (self.lost(), self.gained()) {
            (None, None) => None,
            (None, Some(to)) => Some(Move::Add { partition, to: nodes.id(to) }),
            (Some(from), None) => {
                Some(Move::Remove { partition, replica: replica_on(from)?, from: nodes.id(from) })
            }
            (Some(from), Some(to)) => Some(Move::Replace {
                partition,
                replica: replica_on(from)?,
                from: nodes.id(from),
                to: nodes.id(to),
            }),
        }
    }
}
