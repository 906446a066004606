//! Balances loads with as few moves as possible.
//!
//! The nodes form a graph. It has an edge from one node to another if an item of the first node's
//! load could be on the other node. If a path leads to a node whose load is lower by at least two,
//! moving one item along each edge of the path makes the loads more even. When no such path is
//! left, the loads are as even as the rules allow. Each edge costs one move, unless a move that is
//! already planned can be redirected. The search takes the cheapest path, and among those the one
//! that ends at the lowest load.

use std::collections::BTreeSet;

use super::nodes::{NodeIndex, NodeSet, Nodes, PerNode};

/// The loads to balance: the replicas on nodes, or the partitions that they lead.
pub(super) trait Loads {
    fn nodes(&self) -> &Nodes;
    fn load(&self, node: NodeIndex) -> usize;
    /// Whether the node can get no further items.
    fn is_full(&self, node: NodeIndex) -> bool;
    /// The nodes that an item on `from` can move to at this cost.
    fn reachable(&self, from: NodeIndex, price: Cost) -> NodeSet;
    /// The nodes whose edges depend on the location of an item.
    fn affected_nodes(&self, at: usize) -> Vec<NodeIndex>;
    /// The best item to move, except those in `used`.
    fn pick_item(&self, from: NodeIndex, to: NodeIndex, price: Cost, used: &[usize]) -> Option<usize>;
    fn move_item(&mut self, at: usize, from: NodeIndex, to: NodeIndex);
    /// The planned moves whose only purpose is balance: item, source, target.
    fn balancing_moves(&self) -> Vec<(usize, NodeIndex, NodeIndex)>;
}

/// The cost of moving an item.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Cost {
    /// None: a planned move is redirected.
    Nothing,
    /// One additional move.
    OneMove,
}

/// Whether the plan may contain moves whose only purpose is balance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Budget {
    Nothing,
    Moves,
}

struct Step {
    from: NodeIndex,
    to: NodeIndex,
    price: Cost,
}

enum Search {
    Found(Vec<Step>),
    /// No path helps. These nodes cannot reach any others.
    NoPath(NodeSet),
}

/// The loads, with cached edges. Moving an item changes the edges of only a few nodes, and
/// recomputing all edges would dominate the run time.
struct Graph<'a, L> {
    loads: &'a mut L,
    reach: PerNode<[Option<NodeSet>; 2]>,
}

/// Balances the loads of all available nodes as far as the rules allow.
pub(super) fn balance_loads(loads: &mut impl Loads, spend: Budget) {
    let reach = loads.nodes().table([None, None]);
    let mut graph = Graph { loads, reach };
    // Each change lowers the sum of the squared loads, so this terminates.
    while graph.pass(spend) {}
    remove_useless_moves(loads);
}

impl<L: Loads> Graph<'_, L> {
    /// Starts with the most loaded nodes. Returns whether an item was moved.
    fn pass(&mut self, spend: Budget) -> bool {
        let mut changed = false;
        let mut unsettled = self.loads.nodes().available.clone();
        // Edges that would need the same partition twice on one path.
        let mut excluded = BTreeSet::new();
        while let Some(heaviest) = unsettled.iter().map(|node| self.loads.load(node)).max() {
            match self.search(&unsettled, heaviest, spend, &excluded) {
                Search::NoPath(seen) => unsettled.subtract(&seen),
                Search::Found(path) => match self.apply_path(&path) {
                    Ok(()) => changed = true,
                    Err(arrow) => {
                        excluded.insert(arrow);
                    }
                },
            }
        }
        changed
    }

    /// Finds the cheapest path from one of the most loaded nodes to a node whose load is lower by
    /// at least two. The search goes by cost: first all nodes that are reachable at no cost, then
    /// those at the cost of one move, and so on.
    fn search(
        &mut self,
        open: &NodeSet,
        heaviest: usize,
        spend: Budget,
        excluded: &BTreeSet<(NodeIndex, NodeIndex)>,
    ) -> Search {
        let mut unvisited = open.clone();
        let mut previous = self.loads.nodes().table(None);
        let mut layer: Vec<NodeIndex> =
            open.iter().filter(|node| self.loads.load(*node) == heaviest).collect();
        layer.iter().for_each(|node| unvisited.remove(*node));
        let mut visit = |from, price, to: &NodeSet| {
            let mut new = to.clone();
            new.intersect(&unvisited);
            let new: Vec<NodeIndex> = new.iter().filter(|to| !excluded.contains(&(from, *to))).collect();
            for &to in &new {
                unvisited.remove(to);
                previous[to] = Some((from, price));
            }
            new
        };
        while !layer.is_empty() {
            let mut next = 0;
            while let Some(&from) = layer.get(next) {
                next += 1;
                layer.extend(visit(from, Cost::Nothing, self.reach(from, Cost::Nothing)));
            }
            let can_take = |node| self.loads.load(node) + 2 <= heaviest && !self.loads.is_full(node);
            let ends = layer.iter().copied().filter(|node| can_take(*node));
            if let Some(mut to) = ends.min_by_key(|node| (self.loads.load(*node), *node)) {
                let mut path = Vec::new();
                while let Some((from, price)) = previous[to] {
                    path.push(Step { from, to, price });
                    to = from;
                }
                return Search::Found(path);
            }
            let last = std::mem::take(&mut layer);
            if spend == Budget::Moves {
                for from in last {
                    layer.extend(visit(from, Cost::OneMove, self.reach(from, Cost::OneMove)));
                }
            }
        }
        let mut seen = open.clone();
        seen.subtract(&unvisited);
        Search::NoPath(seen)
    }

    fn reach(&mut self, from: NodeIndex, price: Cost) -> &NodeSet {
        let [nothing, a_move] = &mut self.reach[from];
        let known = if price == Cost::Nothing { nothing } else { a_move };
        known.get_or_insert_with(|| self.loads.reachable(from, price))
    }

    /// Moves items along a path. If an edge cannot be used, undoes everything and returns that
    /// edge.
    fn apply_path(&mut self, path: &[Step]) -> Result<(), (NodeIndex, NodeIndex)> {
        let mut done: Vec<(usize, &Step)> = Vec::new();
        for step in path {
            let used: Vec<usize> = done.iter().map(|(at, _)| *at).collect();
            let Some(at) = self.loads.pick_item(step.from, step.to, step.price, &used) else {
                for (at, step) in done.into_iter().rev() {
                    self.shift(at, step.to, step.from);
                }
                return Err((step.from, step.to));
            };
            self.shift(at, step.from, step.to);
            done.push((at, step));
        }
        Ok(())
    }

    fn shift(&mut self, at: usize, from: NodeIndex, to: NodeIndex) {
        self.loads.move_item(at, from, to);
        for node in self.loads.affected_nodes(at).into_iter().chain([from]) {
            self.reach[node] = [None, None];
        }
    }
}

/// Removes moves without which the loads are just as even.
fn remove_useless_moves(loads: &mut impl Loads) {
    let mut changed = true;
    while changed {
        changed = false;
        for (at, from, to) in loads.balancing_moves() {
            if loads.load(to) > loads.load(from) {
                loads.move_item(at, to, from);
                changed = true;
            }
        }
    }
}
