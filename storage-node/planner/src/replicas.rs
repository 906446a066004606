//! Balances replicas: the load of a node is the number of its replicas.

use super::balance::{Cost, Loads};
use super::layout::{AllowedChange, Layout, PartitionReplicas};
use super::nodes::{NodeIndex, NodeSet, Nodes};

impl Loads for Layout<'_> {
    fn nodes(&self) -> &Nodes {
        self.nodes
    }

    fn load(&self, node: NodeIndex) -> usize {
        Layout::load(self, node)
    }

    fn is_full(&self, node: NodeIndex) -> bool {
        Layout::is_full(self, node)
    }

    fn reachable(&self, from: NodeIndex, price: Cost) -> NodeSet {
        let mut all = self.nodes.available.clone();
        all.remove(from);
        let mut found = NodeSet::default();
        for replicas in self.partitions_on(from).filter_map(|at| self.get(at)) {
            if price_of(replicas) == price {
                found.union(&replicas.alternatives(from, self.nodes));
                if found.is_superset(&all) {
                    break;
                }
            }
        }
        found
    }

    fn affected_nodes(&self, at: usize) -> Vec<NodeIndex> {
        self.get(at).map_or_default(|replicas| replicas.after.clone())
    }

    /// Prefers the table of which `from` has the largest surplus, so that each table is balanced
    /// too. Then it prefers a replica that is not the leader.
    fn pick_item(&self, from: NodeIndex, to: NodeIndex, price: Cost, spent: &[usize]) -> Option<usize> {
        let candidates =
            self.partitions_on(from).filter_map(|at| Some((at, self.get(at)?))).filter(|(at, replicas)| {
                price_of(replicas) == price
                    && !spent.contains(at)
                    && replicas.alternatives(from, self.nodes).contains(to)
            });
        let best = candidates.min_by_key(|(at, replicas)| {
            let surplus = self.load_of_table(replicas.table, from) as i64
                - self.load_of_table(replicas.table, to) as i64;
            (-surplus, replicas.leader == Some(from), *at)
        });
        best.map(|(at, _)| at)
    }

    fn move_item(&mut self, at: usize, from: NodeIndex, to: NodeIndex) {
        self.change(at, Some(from), Some(to));
    }

    fn balancing_moves(&self) -> Vec<(usize, NodeIndex, NodeIndex)> {
        let balancing_move = |(at, replicas): (usize, &PartitionReplicas)| {
            let from = replicas.lost()?;
            let to = replicas.gained()?;
            let is_as_separated = || {
                PartitionReplicas::colocation(&replicas.before, self.nodes)
                    == PartitionReplicas::colocation(&replicas.after, self.nodes)
            };
            (self.nodes.available.contains(from) && is_as_separated()).then_some((at, from, to))
        };
        self.iter().enumerate().filter_map(balancing_move).collect()
    }
}

fn price_of(replicas: &PartitionReplicas) -> Cost {
    if replicas.allowed_change == AllowedChange::New || replicas.is_moved() {
        Cost::Nothing
    } else {
        Cost::OneMove
    }
}
