//! Starts the splits, merges and moves of the plan.

use std::cell::LazyCell;
use std::sync::Arc;
use std::time::Duration;

use internal::meta_command::Command;
use meta::{MetaState, MoveId, rebalancing};
use planner::Plan;
use proto::v1::MoveStage;
use runtime::config::RebalanceMode;
use runtime::seams::clock;
use tokio::time::Instant;

use super::Scheduler;

/// A balanced cluster begins to move after this time. Until then, an election may still end, or a node whose
/// leaders were transferred may restart.
const SETTLE_TIME: Duration = Duration::from_secs(10);
/// The pause after a move that has failed or was cancelled. The next plan probably has it again.
const FAILURE_BACKOFF: Duration = Duration::from_secs(60);
/// The least time between two plans. The nodes report the results of the last one meanwhile.
const PLAN_INTERVAL: Duration = Duration::from_millis(400);
/// The pause after a plan, as a multiple of the time that it took.
const PLAN_PAUSE_FACTOR: u32 = 10;

/// The scheduler's own state of rebalancing.
#[derive(Default)]
pub(super) struct RebalancingState {
    next_plan: Option<Instant>,
    /// No move starts earlier. None: the cluster is balanced.
    next_moves: Option<Instant>,
    /// The newest move that had ended without success at the last plan.
    last_failure: Option<MoveId>,
}

impl RebalancingState {
    /// Whether the moves of the current plan may start. `failure` is the newest move that has not succeeded.
    fn may_move(&mut self, plan: &Plan, failure: Option<MoveId>, now: Instant) -> bool {
        let has_failed = std::mem::replace(&mut self.last_failure, failure) != failure && failure.is_some();
        self.next_moves = match self.next_moves {
            _ if plan.is_balanced() => None,
            Some(_) if has_failed => Some(now + FAILURE_BACKOFF),
            // A split is made for its moves, and the rebalancer has waited before it.
            _ if !plan.splits.is_empty() => Some(now),
            Some(next) => Some(next),
            None => Some(now + SETTLE_TIME),
        };
        self.next_moves.is_some_and(|next| now >= next)
    }
}

impl Scheduler {
    /// Returns whether it has started anything.
    pub(super) async fn rebalance(&mut self, state: &Arc<MetaState>) -> bool {
        if state.active_moves().next().is_some() {
            return false;
        }
        let Some(plan) = self.plan_if_due(state).await else { return false };
        let failure =
            state.ended_moves().find(|record| record.stage != MoveStage::Done).map(|record| record.id);
        let may_move = self.rebalancing.may_move(&plan, failure, clock::now());
        let mut commands = rebalancing::reshapes(state, &plan);
        let view = self.meta.view();
        let known = LazyCell::new(|| view.reports().groups(&view.alive()));
        commands.retain(|command| match command {
            Command::StartMerge(_) => !self.merges.is_paused(),
            Command::StartSplit(split) => super::splitting::may_start(split, &known),
            _ => true,
        });
        if self.planner.mode() == RebalanceMode::Auto && may_move {
            let moves = rebalancing::next_moves(state, &view.observed(), &plan);
            commands.extend(moves.map(Command::StartMoves));
        }
        let any_new = !commands.is_empty();
        for command in commands {
            self.propose(command).await;
        }
        any_new
    }

    /// The current plan, unless the last one was made just now.
    pub(super) async fn plan_if_due(&mut self, state: &Arc<MetaState>) -> Option<Arc<Plan>> {
        let started = clock::now();
        if self.rebalancing.next_plan.is_some_and(|next| started < next) {
            return None;
        }
        let plan = self.planner.plan(state).await;
        self.rebalancing.next_plan =
            Some(clock::now() + PLAN_INTERVAL.max(started.elapsed() * PLAN_PAUSE_FACTOR));
        Some(plan)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn moves_wait_for_the_cluster_to_settle_and_after_each_failure() {
        let mut state = RebalancingState::default();
        let start = clock::now();
        let balanced = Plan::default();
        let unbalanced = Plan { is_waiting: true, ..Plan::default() };
        let mut may_move = |plan, failure: Option<u64>, seconds| {
            state.may_move(plan, failure.map(MoveId), start + Duration::from_secs(seconds))
        };
        assert!(!may_move(&unbalanced, None, 0));
        assert!(may_move(&unbalanced, None, 10));
        assert!(!may_move(&unbalanced, Some(1), 20));
        assert!(!may_move(&unbalanced, Some(1), 79));
        assert!(may_move(&unbalanced, Some(1), 80));
        assert!(!may_move(&balanced, Some(1), 90));
        assert!(!may_move(&unbalanced, Some(1), 100));
        assert!(may_move(&unbalanced, Some(1), 110));
    }
}
