//! The moves that a plan must contain: the right number of replicas, none on leaving nodes, and
//! none that share a host or a zone if there is an alternative.

use std::cmp::Reverse;

use super::layout::{AllowedChange, Layout, PartitionReplicas};
use super::nodes::NodeIndex;

/// Gives each partition its most urgent move: add a missing replica, remove a surplus one, or move
/// one off a leaving node.
pub(super) fn fix_counts_and_drain(layout: &mut Layout<'_>) {
    for at in 0..layout.len() {
        let Some(replicas) =
            layout.get(at).filter(|replicas| replicas.allowed_change == AllowedChange::OneMove)
        else {
            continue;
        };
        if replicas.after.len() > replicas.wanted {
            let surplus = surplus_replica(replicas, layout);
            layout.change(at, surplus, None);
            continue;
        }
        if replicas.after.len() < replicas.wanted {
            let target = layout.lightest(&layout.nodes.least_colocated(&replicas.after), replicas);
            if target.is_some() {
                layout.change(at, None, target);
                continue;
            }
        }
        let nodes = layout.nodes;
        let leaving = replicas.after.iter().copied().filter(|node| nodes.leaving.contains(*node));
        // An unreachable replica is of no use already, so it is moved first.
        let Some(from) = leaving.min_by_key(|node| (!nodes.unreachable.contains(*node), *node)) else {
            continue;
        };
        let target = layout.lightest(&nodes.least_colocated(&replicas.others(from)), replicas);
        if target.is_some() {
            layout.change(at, Some(from), target);
        }
    }
}

/// Separates replicas that share a host or a zone if there is an alternative.
pub(super) fn spread(layout: &mut Layout<'_>) {
    for at in 0..layout.len() {
        let Some(replicas) = layout.get(at) else { continue };
        if replicas.allowed_change != AllowedChange::OneMove || replicas.is_moved() {
            continue;
        }
        if let Some((from, to)) = best_separating_move(replicas, layout) {
            layout.change(at, Some(from), Some(to));
        }
    }
}

/// The replica to remove if there are too many.
fn surplus_replica(replicas: &PartitionReplicas, layout: &Layout<'_>) -> Option<NodeIndex> {
    let nodes = layout.nodes;
    replicas.after.iter().copied().max_by_key(|&node| {
        (
            nodes.unreachable.contains(node),
            nodes.leaving.contains(node),
            nodes.colocation(node, &replicas.others(node)),
            replicas.leader != Some(node),
            layout.load(node),
            Reverse(node),
        )
    })
}

/// The move of one replica that separates the replicas best, if any move helps.
fn best_separating_move(replicas: &PartitionReplicas, layout: &Layout<'_>) -> Option<(NodeIndex, NodeIndex)> {
    let nodes = layout.nodes;
    let current = PartitionReplicas::colocation(&replicas.after, nodes);
    if current == (0, 0) {
        return None;
    }
    let candidates = replicas.after.iter().copied().filter(|node| nodes.available.contains(*node));
    let options = candidates.filter_map(|from| {
        let mut nodes_after = replicas.others(from);
        let to = layout.lightest(&nodes.least_colocated(&nodes_after), replicas)?;
        nodes_after.push(to);
        let colocation = PartitionReplicas::colocation(&nodes_after, nodes);
        let is_leader = replicas.leader == Some(from);
        (colocation < current).then_some(((colocation, Reverse(layout.load(from)), is_leader, from), to))
    });
    options.min().map(|((.., from), to)| (from, to))
}
