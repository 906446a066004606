//! The admin calls that move replicas and leaders.

use std::sync::Arc;

use control::meta_leader::{MetaLeader, REPORT_TIMEOUT};
use control::planner::Planner;
use internal::meta_command::Command;
use internal::meta_result::Outcome;
use internal::{CancelMove, StartMoves};
use meta::status;
use placement::describe;
use proto::failure;
use proto::v1::{
    CancelMoveRequest, CancelMoveResponse, Failure, ListMovesRequest, ListMovesResponse,
    PlanRebalanceRequest, PlanRebalanceResponse, StartMovesRequest, StartMovesResponse,
};
use runtime::seams::clock;

pub(crate) struct Moves {
    pub meta: Arc<MetaLeader>,
    pub planner: Arc<Planner>,
}

impl Moves {
    pub(crate) async fn plan_rebalance(
        &self,
        _: PlanRebalanceRequest,
    ) -> Result<PlanRebalanceResponse, Failure> {
        let state = self.meta.state().await?;
        let deadline = clock::now() + REPORT_TIMEOUT;
        self.meta.wait_for_reports(&state, deadline).await;
        self.meta.wait_for_leaders(&state, deadline).await;
        let plan = self.planner.plan(&state).await;
        Ok(PlanRebalanceResponse {
            map_revision: state.map().revision.0,
            is_changing: plan.has_more_than_moves() || !state.busy_partitions().is_empty(),
            lines: plan.moves.iter().map(|order| describe(state.map(), order)).collect(),
            moves: plan.moves.iter().map(Into::into).collect(),
        })
    }

    pub(crate) async fn start_moves(
        &self,
        request: StartMovesRequest,
    ) -> Result<StartMovesResponse, Failure> {
        let start = StartMoves { moves: request.moves, expected_revision: request.map_revision };
        match self.meta.propose(Command::StartMoves(start)).await?.outcome {
            Some(Outcome::Started(started)) => Ok(StartMovesResponse { moves: started.moves }),
            _ => Err(failure::internal("the response to the start of moves has no moves")),
        }
    }

    pub(crate) async fn list_moves(&self, _: ListMovesRequest) -> Result<ListMovesResponse, Failure> {
        let state = self.meta.state().await?;
        Ok(ListMovesResponse { moves: status::moves(&state, &self.meta.view().observed()) })
    }

    pub(crate) async fn cancel_move(
        &self,
        request: CancelMoveRequest,
    ) -> Result<CancelMoveResponse, Failure> {
        self.meta.propose(Command::CancelMove(CancelMove { id: request.id })).await?;
        Ok(CancelMoveResponse {})
    }
}
