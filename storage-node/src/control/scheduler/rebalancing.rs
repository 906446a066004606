//! Starts the splits, merges and moves of the plan.

use std::sync::Arc;
use std::time::Duration;

use placement::Plan;
use proto::v1::MoveStage;
use proto::v1::meta_command::Command;
use state_machine::meta::{MetaState, MoveId, rebalancing};
use tokio::time::Instant;

use super::Scheduler;
use crate::config::RebalanceMode;
use crate::seams::clock;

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

impl Scheduler {
    /// Returns whether it has started anything.
    pub(super) async fn rebalance(&mut self, state: &Arc<MetaState>) -> bool {
        if state.active_moves().next().is_some() {
            return false;
        }
        let Some(plan) = self.plan_if_due(state).await else { return false };
        let (own, now) = (&mut self.rebalancing, clock::now());
        let failure =
            state.ended_moves().find(|record| record.stage != MoveStage::Done).map(|record| record.id);
        let has_failed = std::mem::replace(&mut own.last_failure, failure) != failure && failure.is_some();
        own.next_moves = match own.next_moves {
            _ if plan.is_balanced() => None,
            Some(_) if has_failed => Some(now + FAILURE_BACKOFF),
            Some(next) if plan.splits.is_empty() => Some(next),
            // A split is made for its moves, and the rebalancer has waited before it.
            _ if !plan.splits.is_empty() => Some(now),
            _ => Some(now + SETTLE_TIME),
        };
        let mut commands = rebalancing::reshapes(state, &plan);
        commands.retain(|command| !matches!(command, Command::StartMerge(_)) || !self.merges.is_paused());
        if self.planner.mode() == RebalanceMode::Auto && own.next_moves.is_some_and(|next| now >= next) {
            let moves = rebalancing::next_moves(state, &self.meta.view().observed(), &plan);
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
