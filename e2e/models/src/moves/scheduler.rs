//! The decisions of a scheduler. They correspond to `next_step` and `repair_step` in
//! `storage-node/meta/src/moves.rs`, and to the rules in `voter_change.rs`.

use super::ids::Ids;
use super::{Cluster, GroupRequest, LeaderReport, MoveRecord, SchedulerAction, Stage};

enum Switch {
    Reached,
    Ask(GroupRequest),
    Wait,
}

/// The next action of a move, or of the cleanup if there is no move.
pub fn next_step(cluster: &Cluster, view: &LeaderReport) -> Option<SchedulerAction> {
    let MoveRecord { stage, new, .. } = cluster.order;
    let record =
        |to| Some(SchedulerAction::Record { order: cluster.orders_left, from: stage, to, fails: false });
    let ask = |ask| Some(SchedulerAction::Ask(ask, view.number));
    match stage {
        Stage::Queued => record(Stage::CatchingUp),
        Stage::CatchingUp => {
            let new = new?;
            if !view.voters.and(view.learners).has(new) {
                return ask(GroupRequest::AddLearner(new));
            }
            if view.healthy.has(new) { record(Stage::Switching) } else { None }
        }
        Stage::Switching => match view.switch_to(cluster, target_voters(&cluster.order)) {
            Switch::Reached => record(Stage::CleaningUp),
            Switch::Ask(step) => ask(step),
            Switch::Wait => None,
        },
        Stage::CleaningUp | Stage::Ended => {
            let voters = cluster.map_voters();
            match view.switch_to(cluster, voters) {
                Switch::Reached if !view.learners.is_empty() => ask(GroupRequest::SetVoters(voters)),
                Switch::Reached if stage == Stage::CleaningUp => record(Stage::Ended),
                Switch::Ask(step) => ask(step),
                Switch::Reached | Switch::Wait => None,
            }
        }
    }
}

/// The record that aborts a move whose target node is considered lost.
pub fn abort(cluster: &Cluster) -> Option<SchedulerAction> {
    let order = cluster.orders_left;
    let from = cluster.order.stage;
    let to = Stage::CleaningUp;
    let may_fail = matches!(from, Stage::CatchingUp | Stage::Switching);
    may_fail.then_some(SchedulerAction::Record { order, from, to, fails: true })
}

fn target_voters(order: &MoveRecord) -> Ids {
    let voters = order.voters_before.without([order.old].into_iter().collect());
    order.new.map_or(voters, |new| voters.with(new))
}

impl LeaderReport {
    fn switch_to(&self, cluster: &Cluster, target: Ids) -> Switch {
        if target.is_empty() {
            return Switch::Wait;
        }
        if !self.joint && self.voters == target {
            return Switch::Reached;
        }
        if let Some(unknown) = target.without(self.voters.and(self.learners)).iter().next() {
            let is_in_map = cluster.map.iter().flatten().any(|member| member.id == unknown);
            return if is_in_map { Switch::Ask(GroupRequest::AddLearner(unknown)) } else { Switch::Wait };
        }
        let all_new_are_healthy = self.healthy.has_all(target.without(self.voters));
        if !all_new_are_healthy || !self.healthy.is_majority_of(target) {
            return Switch::Wait;
        }
        if target.has(self.leader) {
            return Switch::Ask(GroupRequest::SetVoters(target));
        }
        let successor = target.iter().find(|voter| self.voters.has(*voter) && self.healthy.has(*voter));
        successor.map_or(Switch::Wait, |successor| Switch::Ask(GroupRequest::TransferTo(successor)))
    }
}
