//! Moves replicas and leaders for a better balance, according to the rebalance mode.
//!
//! Missing replicas are added and surplus ones removed in every mode.

use crds::cluster::RebalanceMode;

use super::moves::{is_for_balance, max_moves, required_moves, start_moves};
use crate::cluster::intent::Intent;
use crate::cluster::observed::ObservedCluster;
use crate::dataplane::{ClusterView, ProposedMove};

use super::{Decision, Step};

/// Starts the proposed moves.
pub(super) fn decide(intent: &Intent, observed: &ObservedCluster) -> Decision {
    let Some(view) = observed.data.known() else { return Decision::Nothing };
    let mode = intent.rebalance.mode;
    if mode == RebalanceMode::Disabled && !is_merging_partitions(view) {
        let unwanted: Vec<Step> = view
            .moves
            .iter()
            .filter(|moving| is_for_balance(view, &moving.order))
            .map(|moving| Step::CancelMove { id: moving.id })
            .collect();
        if !unwanted.is_empty() {
            return Decision::Act(unwanted);
        }
    }
    if !view.moves.is_empty() {
        return Decision::Wait(format!("waiting for {}", units::counted(view.moves.len(), "move")));
    }
    // An unreachable node may return soon, and then has its share again.
    if view.nodes.values().any(|node| !node.alive) {
        return Decision::Nothing;
    }
    if let Some(duties) = required_moves(intent, view) {
        return Decision::Act(vec![duties]);
    }
    let balance = view.proposal.iter();
    let moves: Vec<&ProposedMove> = match mode {
        RebalanceMode::Auto => balance.take(max_moves(intent)).collect(),
        // All moves at once: after the first one, the proposal would have another id.
        RebalanceMode::Manual if is_approved(intent, view) => balance.collect(),
        RebalanceMode::Manual | RebalanceMode::Disabled => Vec::new(),
    };
    if view.proposal.is_empty() && !view.balanced && mode != RebalanceMode::Disabled {
        Decision::Wait("partitions are being split or merged".to_owned())
    } else if moves.is_empty() {
        Decision::Nothing
    } else {
        Decision::Act(vec![start_moves(view, moves.into_iter())])
    }
}

/// The id of a proposal, for its approval. It changes with every move in the proposal, so an
/// approval never applies to other moves than those that were shown.
pub fn plan_id(view: &ClusterView) -> Option<String> {
    let lines = view.proposal.iter().map(|proposed| proposed.line.as_str());
    let text = lines.collect::<Vec<_>>().join("\n");
    (!text.is_empty()).then(|| format!("{:08x}", crc32c::crc32c(text.as_bytes())))
}

fn is_approved(intent: &Intent, view: &ClusterView) -> bool {
    let approved = intent.rebalance.approved.as_ref();
    approved.is_some() && approved == plan_id(view).as_ref()
}

/// Whether partitions are being merged. Their replicas are first moved to the same nodes.
fn is_merging_partitions(view: &ClusterView) -> bool {
    view.tables.iter().any(|table| (1..table.partitions).contains(&table.target_partitions))
}
