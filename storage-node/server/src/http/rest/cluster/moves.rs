//! Rebalancing: the plan, and the moves of replicas and leaders between nodes.

use axum::extract::Request;
use axum::http::StatusCode;
use axum::response::IntoResponse as _;
use bytes::Bytes;
use proto::v1::r#move::Kind as MoveKind;
use proto::v1::{
    AddReplica, CancelMoveRequest, ListMovesRequest, Move, MoveStage, MoveStatus, PlanRebalanceRequest,
    RemoveReplica, ReplaceReplica, StartMovesRequest, TransferLeader,
};
use serde::Serialize;
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use crate::http::rest::api_docs::{ClusterChangeProblems, ClusterReadProblems};
use crate::http::rest::problem::{Kind, Problem};
use crate::http::rest::stats::{NodeName, NodeNames};
use crate::http::rest::url::{self, Query};
use crate::http::rest::values::seconds;
use crate::http::rest::{Api, ApiResult, json};

/// The stage of a move.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
#[schema(as = MoveStage)]
pub enum Stage {
    /// The move waits for other moves.
    Queued,
    /// The new replica is catching up with the leader.
    CatchingUp,
    /// The new replica becomes a voter and replaces the old one.
    Switching,
    /// The old replica is being deleted.
    CleaningUp,
    /// The move has succeeded.
    Done,
    /// The move has failed.
    Failed,
    /// The move was cancelled.
    Cancelled,
    /// A stage that this version of the node does not know.
    Unknown,
}

/// A move of a replica or of the leadership of a partition.
#[derive(Debug, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(as = Move)]
pub struct MoveView {
    /// The ID of the move.
    pub id: u64,
    /// The ID of the partition.
    pub partition: u64,
    /// The current stage.
    pub stage: Stage,
    /// A description of the move.
    pub description: String,
    /// Details of the current stage, such as the reason of a failure; may be empty.
    pub detail: String,
    /// The progress of the snapshot transfer to the new replica; null if none is active.
    pub snapshot_transfer: Option<SnapshotProgress>,
    /// The number of log entries that the new replica still has to apply.
    pub entries_behind: u64,
}

/// The progress of a snapshot transfer.
#[derive(Debug, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(as = SnapshotProgress)]
pub struct SnapshotProgress {
    /// The size of the snapshot in bytes.
    pub bytes: u64,
    /// The number of bytes sent so far.
    pub sent_bytes: u64,
    /// The estimated remaining time in seconds; null if it is not known yet.
    pub seconds_left: Option<f64>,
}

/// A list of moves.
#[derive(Debug, Serialize, ToSchema)]
pub struct Moves {
    /// Active moves first, then recently ended ones.
    pub moves: Vec<MoveView>,
}

/// A plan for rebalancing the cluster.
#[derive(Debug, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Plan {
    /// The revision of the partition map that the plan is based on.
    pub map_revision: u64,
    /// Whether the cluster is balanced, so that the plan is empty.
    pub balanced: bool,
    /// A description of each move.
    pub moves: Vec<String>,
    /// The same moves in machine-readable form.
    pub changes: Vec<Change>,
}

/// The change that a planned move makes.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = PlannedChange)]
pub struct Change {
    /// The ID of the partition.
    pub partition: u64,
    /// Whether a replica or the leadership moves.
    pub kind: MovedPart,
    /// The source node; null if a replica is added.
    pub from: Option<NodeName>,
    /// The destination node; null if a replica is removed.
    pub to: Option<NodeName>,
}

/// The part of a partition that moves.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "lowercase")]
#[schema(as = MovedPart)]
pub enum MovedPart {
    /// A replica.
    Replica,
    /// The leadership.
    Leadership,
}

impl Change {
    fn of(order: &Move, names: &NodeNames) -> Option<Self> {
        let (what, from, to) = match order.kind.as_ref()? {
            MoveKind::Replace(ReplaceReplica { from, to, .. }) => (MovedPart::Replica, Some(from), Some(to)),
            MoveKind::Add(AddReplica { to }) => (MovedPart::Replica, None, Some(to)),
            MoveKind::Remove(RemoveReplica { from, .. }) => (MovedPart::Replica, Some(from), None),
            MoveKind::Transfer(TransferLeader { from, to }) => (MovedPart::Leadership, Some(from), Some(to)),
        };
        let named = |node: Option<&Bytes>| node.map(|node| names.required_node(node));
        Some(Self { partition: order.partition, kind: what, from: named(from), to: named(to) })
    }
}

/// A rebalance that has started.
#[derive(Debug, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(as = StartedRebalance)]
pub struct StartedRebalance {
    /// The revision of the partition map that the plan was based on.
    pub map_revision: u64,
    /// A description of each move.
    pub moves: Vec<String>,
    /// The IDs of the moves, in the same order.
    pub started: Vec<u64>,
}

/// The move in the path.
#[derive(Debug, IntoParams)]
#[into_params(parameter_in = Path)]
pub struct MoveInPath {
    /// The ID of the move.
    pub id: u64,
}

/// The routes.
pub fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::new().routes(routes!(list)).routes(routes!(cancel)).routes(routes!(plan, apply))
}

impl From<MoveStatus> for MoveView {
    fn from(status: MoveStatus) -> Self {
        let stage = match MoveStage::try_from(status.stage) {
            Ok(MoveStage::Queued) => Stage::Queued,
            Ok(MoveStage::CatchingUp) => Stage::CatchingUp,
            Ok(MoveStage::Switching) => Stage::Switching,
            Ok(MoveStage::CleaningUp) => Stage::CleaningUp,
            Ok(MoveStage::Done) => Stage::Done,
            Ok(MoveStage::Failed) => Stage::Failed,
            Ok(MoveStage::Cancelled) => Stage::Cancelled,
            Err(_) => Stage::Unknown,
        };
        let partition = status.r#move.map_or(0, |order| order.partition);
        let copying = status.snapshot_transfer.map(|copy| SnapshotProgress {
            bytes: copy.bytes,
            sent_bytes: copy.sent_bytes,
            seconds_left: (copy.left_ms > 0).then(|| seconds(copy.left_ms)),
        });
        let entries_behind = status.entries_behind;
        let (description, detail) = (status.line, status.detail);
        Self {
            id: status.id,
            partition,
            stage,
            description,
            detail,
            snapshot_transfer: copying,
            entries_behind,
        }
    }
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
    let names = NodeNames::load(&api)?;
    let changes = plan.moves.iter().filter_map(|order| Change::of(order, &names)).collect();
    let balanced = plan.moves.is_empty();
    json(StatusCode::OK, &Plan { map_revision: plan.map_revision, balanced, moves: plan.lines, changes })
}

/// The parameters for starting a rebalance.
#[derive(Debug, IntoParams)]
#[into_params(parameter_in = Query, rename_all = "camelCase")]
pub struct ApplyParams {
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
        return Err(Problem::new(Kind::FailedPrecondition, detail).with("mapRevision", plan.map_revision));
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
