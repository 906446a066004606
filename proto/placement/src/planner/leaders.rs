//! Balances leaders: busy partitions by the processor time that they need, then all others by their
//! number.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::balance::{Cost, Loads};
use super::layout::{Freedom, Layout, PartitionReplicas};
use super::nodes::{NodeIndex, NodeSet, Nodes, PerNode};
use crate::id::PartitionId;
use crate::moves::{LeaderLoads, Move};

/// A busy partition moves only if its new node then has at most this percentage of the load that the
/// old one has now. So small changes of the load cause no moves.
const MAX_LOAD_AFTER_TRANSFER_PERCENT: u64 = 80;

/// The leaders of all partitions after the plan.
pub(super) struct LeaderLayout<'a> {
    nodes: &'a Nodes,
    /// The partitions whose leader the plan can change.
    partitions: Vec<PartitionLeader>,
    by_node: PerNode<BTreeSet<usize>>,
    /// The number of other partitions that each node leads.
    fixed_counts: PerNode<usize>,
    /// The processor time that busy partitions need on each node.
    busy_loads: PerNode<u64>,
}

struct PartitionLeader {
    partition: PartitionId,
    /// The current leader. None if the partition does not exist yet.
    before: Option<NodeIndex>,
    after: NodeIndex,
    /// The nodes that can become the leader.
    voters: NodeSet,
    /// The processor time that it needs; 0: it is not busy.
    load: u64,
}

impl<'a> LeaderLayout<'a> {
    /// The current leaders, except that leaving nodes have already handed over leadership. If a
    /// partition's replicas move, its leader does not change. If the leader's own replica moves, it
    /// counts for no node, because the next leader is only known after the move.
    pub(super) fn of(layout: &Layout<'a>, loads: &LeaderLoads) -> Self {
        let nodes = layout.nodes;
        let mut leading = Self::none(nodes);
        let mut leaving = Vec::new();
        for replicas in layout.iter() {
            let Some(leader) = replicas.leader.filter(|leader| replicas.after.contains(leader)) else {
                continue;
            };
            let fixed = replicas.freedom != Freedom::OneMove || replicas.is_moved();
            let load = loads.get(&replicas.partition).copied().unwrap_or(0);
            if fixed || nodes.unreachable.contains(leader) {
                leading.fixed_counts[leader] += 1;
                leading.busy_loads[leader] += load;
            } else if nodes.leaving.contains(leader) {
                leaving.push((replicas, leader, load));
            } else {
                leading.push(replicas, Some(leader), leader, load);
            }
        }
        for (replicas, leader, load) in leaving {
            let successor = leading.lightest(replicas);
            leading.push(replicas, Some(leader), successor.unwrap_or(leader), load);
        }
        leading
    }

    /// Moves the leaders of busy partitions until no transfer makes their loads clearly more even.
    pub(super) fn balance_busy(&mut self) {
        // Each transfer lowers the sum of the squared loads, and each return does not raise it and
        // saves a transfer. So this terminates.
        while let Some((at, to)) = self.best_transfer().or_else(|| self.useless_transfer()) {
            if let Some(from) = self.partitions.get(at).map(|led| led.after) {
                self.move_item(at, from, to);
            }
        }
    }

    /// The transfer of a busy partition that lowers the sum of the squared loads most.
    fn best_transfer(&self) -> Option<(usize, NodeIndex)> {
        let busy = self.partitions.iter().enumerate().filter(|(_, led)| led.load > 0);
        let transfers = busy.filter_map(|(at, led)| {
            let targets = led.voters.iter().filter(|node| *node != led.after);
            let to = targets.min_by_key(|node| (self.busy_loads[*node], *node))?;
            let (from_load, to_load) = (self.busy_loads[led.after], self.busy_loads[to] + led.load);
            let helps = to_load * 100 <= from_load * MAX_LOAD_AFTER_TRANSFER_PERCENT;
            helps.then(|| (led.load * (from_load - to_load), at, to))
        });
        let best = transfers.max_by_key(|(gain, at, _)| (*gain, Reverse(*at)));
        best.map(|(_, at, to)| (at, to))
    }

    /// A planned transfer of a busy partition without which the loads are just as even, and the node to
    /// which it returns.
    fn useless_transfer(&self) -> Option<(usize, NodeIndex)> {
        self.partitions.iter().enumerate().find_map(|(at, led)| {
            let before = led.before.filter(|before| {
                *before != led.after && led.load > 0 && self.nodes.available.contains(*before)
            })?;
            (self.busy_loads[before] + led.load <= self.busy_loads[led.after]).then_some((at, before))
        })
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
        for replicas in layout.iter().filter(|replicas| replicas.freedom == Freedom::New) {
            let voters = order.iter().copied().filter(|node| replicas.after.contains(node));
            if let Some(leader) = voters.min_by_key(|node| leading.load(*node)) {
                leading.push(replicas, None, leader, 0);
            }
        }
        leading
    }

    /// The leadership transfers of the plan.
    pub(super) fn moves(&self) -> impl Iterator<Item = Move> {
        self.partitions.iter().filter_map(|led| {
            let from = led.before.filter(|before| *before != led.after)?;
            let (from, to) = (self.nodes.id(from), self.nodes.id(led.after));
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
            busy_loads: nodes.table(0),
        }
    }

    fn push(&mut self, replicas: &PartitionReplicas, before: Option<NodeIndex>, now: NodeIndex, load: u64) {
        self.by_node[now].insert(self.partitions.len());
        self.busy_loads[now] += load;
        let (partition, voters) = (replicas.partition, self.voters(replicas));
        self.partitions.push(PartitionLeader { partition, before, after: now, voters, load });
    }

    fn voters(&self, replicas: &PartitionReplicas) -> NodeSet {
        replicas.after.iter().copied().filter(|node| self.nodes.available.contains(*node)).collect()
    }

    fn lightest(&self, replicas: &PartitionReplicas) -> Option<NodeIndex> {
        let voters = self.voters(replicas);
        voters.iter().min_by_key(|node| (self.busy_loads[*node], self.load(*node), *node))
    }

    /// The partitions that a node leads and that are balanced by their number.
    fn led_by(&self, node: NodeIndex, price: Cost) -> impl Iterator<Item = (usize, &PartitionLeader)> {
        let led = self.by_node[node].iter().filter_map(|at| Some((*at, self.partitions.get(*at)?)));
        led.filter(move |(_, led)| led.load == 0 && led.price() == price)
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
            self.busy_loads[from] -= led.load;
            self.busy_loads[to] += led.load;
        }
    }

    fn balancing_moves(&self) -> Vec<(usize, NodeIndex, NodeIndex)> {
        let balancing_move = |(at, led): (usize, &PartitionLeader)| {
            let from = led.before.filter(|before| {
                *before != led.after && led.load == 0 && self.nodes.available.contains(*before)
            })?;
            Some((at, from, led.after))
        };
        self.partitions.iter().enumerate().filter_map(balancing_move).collect()
    }
}
