//! Balances leaders: the load of a node is the number of partitions that it leads.

use std::collections::BTreeSet;

use placement::{Move, PartitionId};

use super::balance::{Cost, Loads};
use super::layout::{AllowedChange, Layout, PartitionReplicas};
use super::nodes::{NodeIndex, NodeSet, Nodes, PerNode};

/// The leaders of all partitions after the plan.
pub(super) struct LeaderLayout<'a> {
    nodes: &'a Nodes,
    /// The partitions whose leader the plan can change.
    partitions: Vec<PartitionLeader>,
    by_node: PerNode<BTreeSet<usize>>,
    /// The number of other partitions that each node leads.
    fixed_counts: PerNode<usize>,
}

struct PartitionLeader {
    partition: PartitionId,
    /// The current leader. None if the partition does not exist yet.
    before: Option<NodeIndex>,
    after: NodeIndex,
    /// The nodes that can become the leader.
    voters: NodeSet,
}

impl<'a> LeaderLayout<'a> {
    /// The current leaders, except that leaving nodes have already handed over leadership. If a
    /// partition's replicas move, its leader does not change. If the leader's own replica moves, it
    /// counts for no node, because the next leader is only known after the move.
    pub(super) fn of(layout: &Layout<'a>) -> Self {
        let nodes = layout.nodes;
        let mut leading = Self::none(nodes);
        let mut leaving = Vec::new();
        for replicas in layout.iter() {
            let Some(leader) = replicas.leader.filter(|leader| replicas.after.contains(leader)) else {
                continue;
            };
            let fixed = replicas.allowed_change != AllowedChange::OneMove || replicas.is_moved();
            let is_leaving = nodes.leaving.contains(leader);
            if fixed || nodes.unreachable.contains(leader) || (replicas.is_pinned && !is_leaving) {
                leading.fixed_counts[leader] += 1;
            } else if is_leaving {
                leaving.push((replicas, leader));
            } else {
                leading.push(replicas, Some(leader), leader);
            }
        }
        for (replicas, leader) in leaving {
            let successor = leading.lightest(replicas);
            leading.push(replicas, Some(leader), successor.unwrap_or(leader));
        }
        leading
    }

    /// Chooses the first leaders of new partitions. The existing leaders are not known here. So
    /// `turn`, which differs for each table, decides which node comes first: otherwise the same
    /// node would lead all small tables.
    pub(super) fn first(layout: &Layout<'a>, turn: u32) -> Self {
        let mut leading = Self::none(layout.nodes);
        let taking: Vec<NodeIndex> = layout.nodes.available.iter().collect();
        let turn = turn as usize % taking.len().max(1);
        let (last, first) = taking.split_at(turn);
        let order: Vec<NodeIndex> = first.iter().chain(last).copied().collect();
        for replicas in layout.iter().filter(|replicas| replicas.allowed_change == AllowedChange::New) {
            let voters = order.iter().copied().filter(|node| replicas.after.contains(node));
            if let Some(leader) = voters.min_by_key(|node| leading.load(*node)) {
                leading.push(replicas, None, leader);
            }
        }
        leading
    }

    /// The leadership transfers of the plan.
    pub(super) fn moves(&self) -> impl Iterator<Item = Move> {
        self.partitions.iter().filter_map(|led| {
            let from = led.before.filter(|before| *before != led.after)?;
            let from = self.nodes.id(from);
            let to = self.nodes.id(led.after);
            Some(Move::TransferLeader { partition: led.partition, from, to })
        })
    }

    /// The leader of each partition, in the order in which the partitions were added.
    pub(super) fn leaders(&self) -> impl Iterator<Item = NodeIndex> {
        self.partitions.iter().map(|led| led.after)
    }

    fn none(nodes: &'a Nodes) -> Self {
        Self {
            nodes,
            partitions: Vec::new(),
            by_node: nodes.table(BTreeSet::new()),
            fixed_counts: nodes.table(0),
        }
    }

    fn push(&mut self, replicas: &PartitionReplicas, before: Option<NodeIndex>, now: NodeIndex) {
        self.by_node[now].insert(self.partitions.len());
        let partition = replicas.partition;
        let voters = self.voters(replicas);
        self.partitions.push(PartitionLeader { partition, before, after: now, voters });
    }

    fn voters(&self, replicas: &PartitionReplicas) -> NodeSet {
        replicas.after.iter().copied().filter(|node| self.nodes.available.contains(*node)).collect()
    }

    fn lightest(&self, replicas: &PartitionReplicas) -> Option<NodeIndex> {
        let voters = self.voters(replicas);
        voters.iter().min_by_key(|node| (self.load(*node), *node))
    }

    /// The partitions that a node leads.
    fn led_by(&self, node: NodeIndex, price: Cost) -> impl Iterator<Item = (usize, &PartitionLeader)> {
        let led = self.by_node[node].iter().filter_map(|at| Some((*at, self.partitions.get(*at)?)));
        led.filter(move |(_, led)| led.price() == price)
    }
}

impl PartitionLeader {
    fn price(&self) -> Cost {
        if self.before == Some(self.after) { Cost::OneMove } else { Cost::Nothing }
    }
}

impl Loads for LeaderLayout<'_> {
    fn nodes(&self) -> &Nodes {
        self.nodes
    }

    fn load(&self, node: NodeIndex) -> usize {
        self.fixed_counts[node] + self.by_node[node].len()
    }

    fn is_full(&self, _: NodeIndex) -> bool {
        false
    }

    fn reachable(&self, from: NodeIndex, price: Cost) -> NodeSet {
        let mut found = NodeSet::default();
        self.led_by(from, price).for_each(|(_, led)| found.union(&led.voters));
        found.remove(from);
        found
    }

    fn affected_nodes(&self, at: usize) -> Vec<NodeIndex> {
        self.partitions.get(at).map(|led| led.after).into_iter().collect()
    }

    fn pick_item(&self, from: NodeIndex, to: NodeIndex, price: Cost, spent: &[usize]) -> Option<usize> {
        let mut candidates =
            self.led_by(from, price).filter(|(at, led)| led.voters.contains(to) && !spent.contains(at));
        candidates.next().map(|(at, _)| at)
    }

    fn move_item(&mut self, at: usize, from: NodeIndex, to: NodeIndex) {
        if let Some(led) = self.partitions.get_mut(at) {
            led.after = to;
            self.by_node[from].remove(&at);
            self.by_node[to].insert(at);
        }
    }

    fn balancing_moves(&self) -> Vec<(usize, NodeIndex, NodeIndex)> {
        let balancing_move = |(at, led): (usize, &PartitionLeader)| {
            let from =
                led.before.filter(|before| *before != led.after && self.nodes.available.contains(*before))?;
            Some((at, from, led.after))
        };
        self.partitions.iter().enumerate().filter_map(balancing_move).collect()
    }
}
