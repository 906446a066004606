//! Rebalancing: the plan, and the moves of replicas and leaders between nodes.

use axum::extract::Request;
use axum::http::StatusCode;
use axum::response::IntoResponse as _;
use proto::v1::{CancelMoveRequest, ListMovesRequest, PlanRebalanceRequest, Reason, StartMovesRequest};
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;
use views::{MoveView, Moves, Plan, StartedRebalance};

use crate::http::rest::api_docs::{ClusterChangeProblems, ClusterReadProblems};
use crate::http::rest::problem::Problem;
use crate::http::rest::url::{self, Query};
use crate::http::rest::{Api, ApiResult, json};

/// The move in the path.
#[derive(Debug, IntoParams)]
#[into_params(parameter_in = Path)]
#[expect(dead_code, reason = "it only describes the API")]
pub(crate) struct MoveInPath {
    /// The ID of the move.
    pub id: u64,
}

pub(crate) fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::new().routes(routes!(list)).routes(routes!(cancel)).routes(routes!(plan, apply))
}

/// List moves
#[utoipa::path(
    get, path = "/cluster/moves", tag = "cluster", operation_id = "listMoves",
    responses((status = 200, body = Moves, description = "Active moves first, then recently ended ones"), ClusterReadProblems)
)]
async fn list(api: Api, request: Request) -> ApiResult {
    Query::parse(&request.into_parts().0, &[])?;
    let listed = api.admin(ListMovesRequest {}).await?;
    json(StatusCode::OK, &Moves { moves: listed.moves.into_iter().map(MoveView::from).collect() })
}

/// Cancel a move
#[utoipa::path(
    delete, path = "/cluster/moves/{id}", tag = "cluster", operation_id = "cancelMove",
    params(MoveInPath),
    responses((status = 204, description = "The move is cancelled"), ClusterChangeProblems)
)]
async fn cancel(api: Api, request: Request) -> ApiResult {
    let (parts, _) = request.into_parts();
    Query::parse(&parts, &[])?;
    let segment = url::full_path(&parts).rsplit('/').next().unwrap_or_default();
    let id = url::segment_text(segment, "move")?;
    let id = id.parse().map_err(|_| Problem::invalid(format!("{id:?} is not the ID of a move")))?;
    api.admin(CancelMoveRequest { id }).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// Plan a rebalance
///
/// Returns the moves that would balance the cluster, without starting them.
#[utoipa::path(
    get, path = "/cluster/rebalance", tag = "cluster", operation_id = "planRebalance",
    responses((status = 200, body = Plan, description = "The plan"), ClusterReadProblems)
)]
async fn plan(api: Api, request: Request) -> ApiResult {
    Query::parse(&request.into_parts().0, &[])?;
    let plan = api.admin(PlanRebalanceRequest {}).await?;
    json(StatusCode::OK, &Plan::new(plan, &api.node_names()?))
}

/// The parameters for starting a rebalance.
#[derive(Debug, IntoParams)]
#[into_params(parameter_in = Query, rename_all = "camelCase")]
#[expect(dead_code, reason = "it only describes the API")]
pub(crate) struct ApplyParams {
    /// Start only if the partition map still has this revision, which the plan returned.
    #[param(minimum = 1)]
    pub map_revision: Option<u64>,
}

/// Start a rebalance
///
/// Makes a new plan and starts its moves. They continue if the client disconnects.
#[utoipa::path(
    post, path = "/cluster/rebalance", tag = "cluster", operation_id = "applyRebalance",
    params(ApplyParams),
    responses((status = 202, body = StartedRebalance, description = "The moves have started"), ClusterChangeProblems)
)]
async fn apply(api: Api, request: Request) -> ApiResult {
    let query = Query::parse(&request.into_parts().0, &["mapRevision"])?;
    let expected = query.parsed::<u64>("mapRevision", "a revision of the partition map")?;
    let plan = api.admin(PlanRebalanceRequest {}).await?;
    if let Some(expected) = expected.filter(|expected| *expected != plan.map_revision) {
        let detail = format!(
            "the partition map has changed from revision {expected} to {}: review the new plan and try again",
            plan.map_revision
        );
        return Err(Problem::new(Reason::Conflict, detail).with("mapRevision", plan.map_revision));
    }
    let mut applied =
        StartedRebalance { map_revision: plan.map_revision, moves: plan.lines, started: Vec::new() };
    if !plan.moves.is_empty() {
        let start = StartMovesRequest { moves: plan.moves, map_revision: plan.map_revision };
        let started = api.admin(start).await?;
        applied.started = started.moves;
    }
    json(StatusCode::ACCEPTED, &applied)
}
