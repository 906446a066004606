//! The HTTP API of the workload checker. Scenarios reach it through the API server's proxy.

use std::sync::Arc;

use anyhow::{Context as _, bail};
use axum::Router;
use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, State};
use axum::http::StatusCode;
use axum::routing::{get, post};
use placement::{Leaders, Move, PartitionId, PartitionMap, Policy, apply, convert};
use planner::plan;
use proto::v1::r#move::Kind;
use proto::v1::{ListMovesRequest, MoveStatus, NodeState, NodeStatus, PartitionEntry, StatusRequest};
use serde::Serialize;
use tokio::sync::{Notify, watch};
use uuid::Uuid;

use super::checker::Checker;
use super::data_types::DataTypes;
use super::data_types::restore::RestorePoint;
use super::isolated_reader::IsolatedReader;
use super::report::{ClusterReport, CounterValue, MoveReport, NodeReport, PartitionReport, Verdict};
use super::{bulk, random_items};

/// The maximum number of planning rounds. A correct planner needs fewer.
const MAX_PLANS: usize = 30;

/// The state of the HTTP server.
#[derive(Clone)]
pub struct ServerState {
    /// The workload checker.
    pub checker: Arc<Checker>,
    /// Notified when the checker should stop.
    pub stop: Arc<Notify>,
    /// The verdict, once the checker has stopped.
    pub verdict: watch::Receiver<Option<Verdict>>,
}

type Response = Result<String, (StatusCode, String)>;
type DataTypesState = State<Arc<DataTypes>>;

/// The routes of the workload checker.
pub fn checker_routes(state: ServerState) -> Router {
    Router::new()
        .route("/report", get(async |State(state): State<ServerState>| json(&state.checker.report())))
        .route(
            "/reset-gaps",
            post(async |State(state): State<ServerState>| json(&state.checker.reset_gaps())),
        )
        .route("/cluster", get(get_cluster))
        .route("/planned-moves", get(get_forecast))
        // A reader on another machine may have seen very much.
        .route("/stale", post(find_stale).layer(DefaultBodyLimit::disable()))
        .route("/load", post(load_items))
        .route("/count-by-index", post(count_by_index))
        .route("/write-random", post(write_random))
        .route("/verify-random", post(verify_random))
        .route("/finish", post(finish))
        .with_state(state)
}

pub fn isolated_reader_routes(reader: Arc<IsolatedReader>) -> Router {
    let observations = async |State(reader): State<Arc<IsolatedReader>>| json(&reader.report());
    Router::new().route("/observations", get(observations)).with_state(reader)
}

/// The routes of the load with all data types. Each returns a `Result` with the status 200, because the
/// client of Kubernetes would repeat a request after an error.
pub fn data_types_routes(load: Arc<DataTypes>) -> Router {
    Router::new()
        .route("/report", post(async |State(load): DataTypesState| outcome(Ok(load.report()))))
        .route("/stop", post(async |State(load): DataTypesState| outcome(load.stop().await)))
        .route("/memory", post(async |State(load): DataTypesState| outcome(load.memory().await)))
        .route("/back-up", post(async |State(load): DataTypesState| outcome(load.back_up().await)))
        .route("/present-state", post(present_state))
        .route("/restore", post(restore))
        .with_state(load)
}

async fn present_state(State(load): DataTypesState, body: Bytes) -> Response {
    let tables: Vec<String> = serde_json::from_slice(&body).map_err(|error| unavailable(error.into()))?;
    outcome(load.present_state(&tables).await)
}

async fn restore(State(load): DataTypesState, body: Bytes) -> Response {
    let point: RestorePoint = serde_json::from_slice(&body).map_err(|error| unavailable(error.into()))?;
    outcome(load.restore(&point).await)
}

async fn get_cluster(State(state): State<ServerState>) -> Response {
    cluster_report(&state).await.map_err(unavailable).and_then(|report| json(&report))
}

async fn get_forecast(State(state): State<ServerState>) -> Response {
    planned_moves(&state).await.map_err(unavailable).and_then(|moves| json(&moves))
}

async fn find_stale(State(state): State<ServerState>, body: Bytes) -> Response {
    let observations: Vec<CounterValue> =
        serde_json::from_slice(&body).map_err(|error| unavailable(error.into()))?;
    json(&state.checker.find_stale(&observations))
}

async fn load_items(State(state): State<ServerState>, body: Bytes) -> Response {
    let load = serde_json::from_slice(&body).map_err(|error| unavailable(error.into()))?;
    bulk::load(state.checker.client(), &load).await.map_err(unavailable).and_then(|()| json(&()))
}

async fn count_by_index(State(state): State<ServerState>, body: Bytes) -> Response {
    let question = serde_json::from_slice(&body).map_err(|error| unavailable(error.into()))?;
    bulk::count_by_index(state.checker.client(), &question)
        .await
        .map_err(unavailable)
        .and_then(|found| json(&found))
}

async fn write_random(State(state): State<ServerState>, body: Bytes) -> Response {
    let items = serde_json::from_slice(&body).map_err(|error| unavailable(error.into()))?;
    random_items::write(state.checker.client(), items).await.map_err(unavailable).and_then(|()| json(&()))
}

async fn verify_random(State(state): State<ServerState>, body: Bytes) -> Response {
    let items = serde_json::from_slice(&body).map_err(|error| unavailable(error.into()))?;
    random_items::verify(state.checker.client(), items).await.map_err(unavailable).and_then(|()| json(&()))
}

/// Stops the checker, and returns its verdict.
async fn finish(State(mut state): State<ServerState>) -> Response {
    state.stop.notify_one();
    let verdict = state.verdict.wait_for(Option::is_some).await;
    let verdict = verdict.map_err(|error| unavailable(error.into()))?.clone();
    json(&verdict)
}

async fn cluster_report(state: &ServerState) -> anyhow::Result<ClusterReport> {
    let admin = state.checker.client().admin();
    let status = admin.status(StatusRequest::default()).await.context("cannot read the cluster status")?;
    let map = admin.map().await.context("cannot read the partition map")?;
    let moves = admin.list_moves(ListMovesRequest {}).await.context("cannot list the moves")?.moves;
    let leader = status.nodes.iter().filter_map(|node| node.entry.as_ref());
    let leader = leader.clone().find(|entry| entry.node == status.meta_leader);
    Ok(ClusterReport {
        cluster: format_id(&status.cluster),
        cluster_version: status.cluster_version,
        meta_leader: leader.map(|entry| entry.name.clone()),
        nodes: status.nodes.iter().map(node_report).collect(),
        moves: moves.iter().map(move_report).collect(),
        partitions: map
            .partitions
            .iter()
            .map(|partition| PartitionReport {
                id: partition.partition,
                nodes: partition.replicas.iter().map(|replica| format_id(&replica.node)).collect(),
                leader: (!partition.leader.is_empty()).then(|| format_id(&partition.leader)),
            })
            .collect(),
        balanced: status.balanced,
        under_replicated: status.partitions_under_replicated,
        without_leader: status.partitions_without_leader,
    })
}

/// The number of replicas that the planner moves until it returns an empty plan. A plan moves at
/// most one replica per partition, so several may be needed.
async fn planned_moves(state: &ServerState) -> anyhow::Result<usize> {
    let response = state.checker.client().admin().map().await.context("cannot read the partition map")?;
    let mut map = PartitionMap::try_from(&response)?;
    let led = |entry: &PartitionEntry| Some((PartitionId(entry.partition), convert::leader_of(entry)?));
    let mut leaders: Leaders = response.partitions.iter().filter_map(led).collect();
    let mut needed = 0;
    for _ in 0..MAX_PLANS {
        let mut moves = plan(&map, &leaders, &Policy::default());
        moves.retain(Move::moves_replica);
        if moves.is_empty() {
            return Ok(needed);
        }
        needed += moves.len();
        map = apply(&map, &moves);
        leaders.retain(|partition, node| {
            map.partitions.get(partition).is_some_and(|held| held.replica_on(*node).is_some())
        });
    }
    bail!("the planner does not reach an empty plan")
}

fn node_report(node: &NodeStatus) -> NodeReport {
    let entry = node.entry.clone().unwrap_or_default();
    let load = node.load.unwrap_or_default();
    let state = NodeState::try_from(entry.state).map_or("unknown".to_owned(), NodeState::name);
    NodeReport {
        id: format_id(&entry.node),
        name: entry.name,
        state,
        alive: node.alive,
        version: node.version.clone(),
        supports_version: entry.supports_version,
        zone: entry.zone,
        host: entry.host,
        replicas: load.replicas,
        leaders: load.leaders,
        disk_used_bytes: load.disk_used_bytes,
    }
}

fn move_report(status: &MoveStatus) -> MoveReport {
    let kind = status.r#move.as_ref().and_then(|order| order.kind.as_ref());
    MoveReport {
        id: status.id,
        moves_replica: !matches!(kind, Some(Kind::Transfer(_))),
        stage: status.stage().name(),
        line: status.line.clone(),
    }
}

fn format_id(bytes: &[u8]) -> String {
    Uuid::from_slice(bytes).map_or_default(|id| id.to_string())
}

fn json(value: &impl Serialize) -> Response {
    serde_json::to_string(value).map_err(|error| unavailable(error.into()))
}

fn outcome(result: anyhow::Result<impl Serialize>) -> Response {
    json(&result.map_err(|error| format!("{error:#}")))
}

fn unavailable(error: anyhow::Error) -> (StatusCode, String) {
    (StatusCode::SERVICE_UNAVAILABLE, format!("{error:#}"))
}
