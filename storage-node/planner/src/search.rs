//! Evens out a weight over the nodes: processor time or bytes.
//!
//! The node with the highest utilisation gives one leader or replica to a node with a lower one, again and
//! again. A step is made only if the receiver ends clearly below where the giver began. So each step lowers
//! the sum of the squared utilisations, and the search ends.

use std::collections::BTreeSet;

use super::draft::{Draft, DraftPartition};
use super::nodes::{NodeIndex, Nodes, PerNode};

/// A search ends after this number of steps. The cluster is planned again long before it has made them all, so
/// a complete search would be repeated for each few moves.
const MAX_STEPS: usize = 512;

/// What a partition puts on the nodes of its replicas.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(super) struct Weight {
    pub leader: f64,
    pub follower: f64,
}

/// The steps that a search may make.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Steps {
    /// Transfers of leadership, which copy nothing.
    Transfers,
    /// Moves of followers.
    Followers,
    All,
}

/// The rules of a search.
#[derive(Debug, Clone, Copy)]
pub(super) struct Goal<'a> {
    /// The weight of each partition of the draft.
    pub weights: &'a [Weight],
    /// The utilisation of a node is its weight divided by this.
    pub capacity: &'a PerNode<f64>,
    /// The receiver must end this much below where the giver began.
    pub margin: f64,
    /// A node with at most this utilisation gives nothing away.
    pub floor: f64,
    pub steps: Steps,
}

/// A change of one partition.
#[derive(Debug, Clone, Copy)]
struct Step {
    partition: usize,
    to: NodeIndex,
    /// The node whose replica moves. None: the receiver has one already.
    replaced: Option<NodeIndex>,
    /// Whether the receiver becomes the leader.
    leads: bool,
}

struct Search<'a> {
    nodes: &'a Nodes,
    partitions: &'a mut [DraftPartition],
    goal: Goal<'a>,
    weight: PerNode<f64>,
    replicas: PerNode<usize>,
    /// The partitions on each node that may change and have a weight.
    movable: PerNode<BTreeSet<usize>>,
    steps_left: usize,
}

/// The sum of the weights on each node.
pub(super) fn weigh(draft: &Draft<'_>, weights: &[Weight]) -> PerNode<f64> {
    let mut sums = draft.nodes.table(0.0);
    for (partition, weight) in draft.partitions.iter().zip(weights) {
        partition.replicas.iter().for_each(|node| sums[*node] += weight.on(partition, *node));
    }
    sums
}

/// Changes the draft until no step is left.
pub(super) fn even_out(draft: &mut Draft<'_>, goal: Goal<'_>) {
    let nodes = draft.nodes;
    let mut replicas = nodes.table(0);
    let mut movable = nodes.table(BTreeSet::new());
    for (at, (partition, weight)) in draft.partitions.iter().zip(goal.weights).enumerate() {
        for node in &partition.replicas {
            replicas[*node] += 1;
            movable[*node].extend((!partition.is_fixed && weight.leader > 0.0).then_some(at));
        }
    }
    let weight = weigh(draft, goal.weights);
    let mut search = Search {
        nodes,
        partitions: &mut draft.partitions,
        goal,
        weight,
        replicas,
        movable,
        steps_left: MAX_STEPS,
    };
    while search.pass() {}
}

impl Weight {
    fn on(self, partition: &DraftPartition, node: NodeIndex) -> f64 {
        if partition.is_led_by(node) { self.leader } else { self.follower }
    }
}

impl Search<'_> {
    /// Relieves each node as far as it can. Returns whether anything changed.
    fn pass(&mut self) -> bool {
        let mut order: Vec<NodeIndex> = self.nodes.available.iter().collect();
        let mut open = self.nodes.available.clone();
        let mut has_changed = false;
        loop {
            order.sort_by(|one, other| self.utilisation(*one).total_cmp(&self.utilisation(*other)));
            let giver = order.iter().rev().copied().find(|node| open.contains(*node));
            let Some(giver) =
                giver.filter(|node| self.utilisation(*node) > self.goal.floor && self.steps_left > 0)
            else {
                return has_changed;
            };
            match self.next_step(giver, &order) {
                Some(step) => {
                    self.apply(step);
                    self.steps_left -= 1;
                    has_changed = true;
                }
                None => open.remove(giver),
            }
        }
    }

    /// A transfer if there is one, and else a move to the first of the receivers that can take one.
    fn next_step(&self, giver: NodeIndex, receivers: &[NodeIndex]) -> Option<Step> {
        let held = || self.movable[giver].iter().filter_map(|at| Some((*at, self.partitions.get(*at)?)));
        let led = held().filter(|(_, held)| held.is_led_by(giver) && self.goal.steps != Steps::Followers);
        let transfers = led.flat_map(|(partition, held)| {
            let followers = held.replicas.iter().skip(1);
            followers.map(move |to| Step { partition, to: *to, replaced: None, leads: true })
        });
        let transfer = self.best(giver, transfers);
        if transfer.is_some() || self.goal.steps == Steps::Transfers {
            return transfer;
        }
        let limit = self.utilisation(giver) - self.goal.margin;
        let receivers = receivers.iter().copied().take_while(|to| self.utilisation(*to) < limit);
        receivers.filter(|to| self.replicas[*to] < self.nodes.max_replicas[*to]).find_map(|to| {
            let moves =
                held().filter(|(_, held)| !held.replicas.contains(&to)).flat_map(|(partition, held)| {
                    // A new leader may replace any replica: its zone may leave no choice.
                    let leads = held.is_led_by(giver);
                    let replaced = held.replicas.iter().filter(move |node| leads || **node == giver);
                    replaced.map(move |node| Step { partition, to, replaced: Some(*node), leads })
                });
            self.best(giver, moves.filter(|step| !step.leads || self.goal.steps == Steps::All))
        })
    }

    /// The step with the highest gain. Among equals, one that changes a planned copy, and then one that takes
    /// a replica from the node with the most.
    fn best(&self, giver: NodeIndex, steps: impl Iterator<Item = Step>) -> Option<Step> {
        let mut best: Option<((f64, bool, usize), Step)> = None;
        for step in steps {
            let (Some(gain), Some(held)) = (self.gain(giver, step), self.partitions.get(step.partition))
            else {
                continue;
            };
            let is_planned = step.replaced.is_some_and(|node| !held.before.contains(&node));
            let rank = (gain, is_planned, step.replaced.map_or(0, |node| self.replicas[node]));
            let keeps_separation = |from| self.nodes.keeps_separation(&held.replicas, from, step.to);
            if best.is_none_or(|(best, _)| rank > best) && step.replaced.is_none_or(keeps_separation) {
                best = Some((rank, step));
            }
        }
        best.map(|(_, step)| step)
    }

    /// By how much a step lowers the sum of the squared utilisations. None: it does not help enough.
    fn gain(&self, giver: NodeIndex, step: Step) -> Option<f64> {
        let Weight { leader, follower } = *self.goal.weights.get(step.partition)?;
        let (removed, added) = match step {
            Step { replaced: None, .. } => (leader - follower, leader - follower),
            Step { leads: false, .. } => (follower, follower),
            Step { replaced, .. } if replaced == Some(giver) => (leader, leader),
            Step { .. } => (leader - follower, leader),
        };
        let after = self.utilisation(step.to) + added / self.goal.capacity[step.to];
        if removed <= 0.0 || after >= self.utilisation(giver) - self.goal.margin {
            return None;
        }
        let change = |node: NodeIndex, added: f64| {
            added * (2.0 * self.weight[node] + added) / self.goal.capacity[node]
        };
        let third = step.replaced.filter(|node| *node != giver).map_or(0.0, |node| change(node, -follower));
        Some(-change(giver, -removed) - change(step.to, added) - third).filter(|gain| *gain > 0.0)
    }

    fn apply(&mut self, Step { partition: at, to, replaced, leads }: Step) {
        let (Some(partition), Some(weight)) = (self.partitions.get_mut(at), self.goal.weights.get(at)) else {
            return;
        };
        partition.replicas.iter().for_each(|node| self.weight[*node] -= weight.on(partition, *node));
        if let Some(from) = replaced {
            partition.replace(from, to);
            self.movable[from].remove(&at);
            self.movable[to].insert(at);
            self.replicas[from] -= 1;
            self.replicas[to] += 1;
        }
        if leads {
            partition.transfer(to);
        }
        partition.replicas.iter().for_each(|node| self.weight[*node] += weight.on(partition, *node));
    }

    fn utilisation(&self, node: NodeIndex) -> f64 {
        self.weight[node] / self.goal.capacity[node]
    }
}
