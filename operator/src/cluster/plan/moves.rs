//! The moves that the data plane proposes, as steps.

use placement::{Move, NodeState};

use super::Step;
use crate::cluster::intent::Intent;
use crate::dataplane::{ClusterView, ProposedMove};

/// Starts moves that add missing replicas or remove surplus ones. If a node is unreachable, the
/// replicas may still exist there.
pub(super) fn required_moves(intent: &Intent, view: &ClusterView) -> Option<Step> {
    if view.nodes.values().any(|node| !node.alive) {
        return None;
    }
    let required = view.proposal.iter().filter(|proposed| !is_for_balance(view, &proposed.order));
    let mut required = required.take(max_moves(intent)).peekable();
    required.peek().is_some().then(|| start_moves(view, required))
}

/// The step that starts these moves.
pub(super) fn start_moves<'a>(view: &ClusterView, moves: impl Iterator<Item = &'a ProposedMove>) -> Step {
    let (orders, lines) = moves.map(|proposed| (proposed.order, proposed.line.clone())).unzip();
    Step::StartMoves { orders, lines, revision: view.revision }
}

/// The maximum number of moves to start at once.
pub(super) fn max_moves(intent: &Intent) -> usize {
    intent.rebalance.concurrent.max(1)
}

/// Whether the only purpose of a move is a better balance.
pub(super) fn is_for_balance(view: &ClusterView, order: &Move) -> bool {
    let leaves = |node| view.nodes.get(&node).is_none_or(|node| node.state != NodeState::Serving);
    let is_full = |node| view.nodes.get(&node).is_some_and(|node| node.disk_room == Some(0));
    match order {
        Move::Add { .. } | Move::Remove { .. } => false,
        Move::Replace { from, .. } => !leaves(*from) && !is_full(*from),
        Move::TransferLeader { from, .. } => !leaves(*from),
    }
}
