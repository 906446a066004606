//! Nodes: list, drain, undrain and remove them.

use axum::extract::Request;
use axum::http::StatusCode;
use axum::http::request::Parts;
use proto::v1::{
    CanRestartRequest, DrainNodeRequest, ListNodesRequest, NodeResponse, NodeState, NodeStatus,
    RemoveNodeRequest, UndrainNodeRequest,
};
use serde::Serialize;
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use crate::http::rest::api_docs::{ClusterChangeProblems, ClusterReadProblems};
use crate::http::rest::problem::{Kind, Problem};
use crate::http::rest::url::{self, Query};
use crate::http::rest::values::seconds;
use crate::http::rest::{Api, ApiResult, json};

/// The lifecycle state of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "lowercase")]
#[schema(as = NodeState)]
pub enum LifecycleState {
    /// The node accepts replicas.
    Serving,
    /// The replicas of the node are moving to other nodes.
    Draining,
    /// The node has no replicas left.
    Drained,
    /// The node was removed and cannot return.
    Removed,
    /// A state that this version of the node does not know.
    Unknown,
}

/// The addresses of a node; null where a protocol is disabled.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Addresses)]
#[serde(rename_all = "camelCase")]
pub struct AddressesView {
    /// gRPC, for applications.
    pub grpc: Option<String>,
    /// The connections between nodes.
    pub peer: Option<String>,
    /// HTTP: the REST API and the console.
    pub http: Option<String>,
    /// Redis clients.
    pub redis: Option<String>,
    /// Redis clients in cluster mode.
    pub redis_cluster: Option<String>,
    /// The text protocol.
    pub text: Option<String>,
}

/// A node.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Node)]
#[serde(rename_all = "camelCase")]
pub struct NodeView {
    /// The UUID of the node.
    pub id: String,
    /// The name of the node.
    pub name: String,
    /// The lifecycle state.
    pub state: LifecycleState,
    /// Whether recent heartbeats of the node arrived.
    pub alive: bool,
    /// Seconds since the last heartbeat.
    pub last_heartbeat_seconds_ago: f64,
    /// Whether the node has a replica of the cluster's metadata.
    pub has_meta_replica: bool,
    /// The failure zone of the node; empty if it is not known.
    pub zone: String,
    /// The machine that the node runs on; empty if it shares the machine with no other node.
    pub host: String,
    /// The addresses of the node.
    pub addresses: AddressesView,
    /// The number of partition replicas on the node.
    pub replicas: u64,
    /// The number of replicas that the node's memory allows; null if there is no limit.
    pub max_replicas: Option<u32>,
    /// The number of partitions whose leader is on the node.
    pub leaders: u64,
    /// The replication lag: log entries that the node's replicas still have to receive, in total.
    pub entries_behind: u64,
    /// The size of the node's data on disk in bytes.
    pub disk_used_bytes: u64,
    /// The free space of the disk in bytes.
    pub disk_free_bytes: u64,
    /// The size of the disk in bytes.
    pub disk_total_bytes: u64,
    /// Whether the node rejects writes because its disk is nearly full.
    pub disk_nearly_full: bool,
    /// The memory that the process uses, in bytes.
    pub memory_bytes: u64,
    /// Seconds since the process started.
    pub uptime_seconds: f64,
    /// The software version of the node; empty if it is not known.
    pub version: String,
}

/// A list of nodes.
#[derive(Debug, Serialize, ToSchema)]
pub struct Nodes {
    /// All nodes except removed ones.
    pub nodes: Vec<NodeView>,
}

/// The progress of a drain.
#[derive(Debug, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(as = DrainProgress)]
pub struct DrainProgress {
    /// The UUID of the node.
    pub id: String,
    /// The name of the node.
    pub name: String,
    /// The lifecycle state.
    pub state: LifecycleState,
    /// The number of replicas that are still on the node.
    pub replicas_left: u64,
    /// The number of partitions whose leader is still on the node.
    pub leaders_left: u64,
}

/// Whether a node can be restarted safely.
#[derive(Debug, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct CanRestart {
    /// Whether all partitions keep an up-to-date quorum without the node.
    pub can_restart: bool,
    /// The reason in one sentence.
    pub reason: String,
    /// The IDs of partitions that would lose their quorum or whose state is unknown, at most 32.
    pub blocking: Vec<u64>,
}

/// The node in the path.
#[derive(Debug, IntoParams)]
#[into_params(parameter_in = Path)]
pub struct NodeInPath {
    /// The UUID or the name of the node.
    #[param(min_length = 1, max_length = 253)]
    pub node: String,
}

impl LifecycleState {
    fn of(state: i32) -> Self {
        match NodeState::try_from(state) {
            Ok(NodeState::Serving) => Self::Serving,
            Ok(NodeState::Draining) => Self::Draining,
            Ok(NodeState::Drained) => Self::Drained,
            Ok(NodeState::Removed) => Self::Removed,
            Err(_) => Self::Unknown,
        }
    }
}

impl From<NodeStatus> for NodeView {
    fn from(status: NodeStatus) -> Self {
        let (entry, load) = (status.entry.unwrap_or_default(), status.load.unwrap_or_default());
        let addresses = entry.addresses.unwrap_or_default();
        let open = |address: String| (!address.is_empty()).then_some(address);
        Self {
            id: id_of(&entry.node),
            name: entry.name,
            state: LifecycleState::of(entry.state),
            alive: status.alive,
            last_heartbeat_seconds_ago: seconds(status.last_heartbeat_ms_ago),
            has_meta_replica: status.has_meta_replica,
            zone: entry.zone,
            host: entry.host,
            addresses: AddressesView {
                grpc: open(addresses.grpc),
                peer: open(addresses.peer),
                http: open(addresses.http),
                redis: open(addresses.redis),
                redis_cluster: open(addresses.redis_cluster),
                text: open(addresses.text),
            },
            replicas: load.replicas,
            max_replicas: (entry.max_replicas > 0).then_some(entry.max_replicas),
            leaders: load.leaders,
            entries_behind: status.entries_behind,
            disk_used_bytes: load.disk_used_bytes,
            disk_free_bytes: load.disk_free_bytes,
            disk_total_bytes: load.disk_total_bytes,
            disk_nearly_full: load.disk_nearly_full,
            memory_bytes: load.memory_bytes,
            uptime_seconds: seconds(load.uptime_ms),
            version: status.version,
        }
    }
}

fn id_of(node: &[u8]) -> String {
    proto::convert::node_id(node).map(|id| id.to_string()).unwrap_or_default()
}

/// The routes.
pub fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::new()
        .routes(routes!(list))
        .routes(routes!(one))
        .routes(routes!(can_restart))
        .routes(routes!(drain))
        .routes(routes!(undrain))
        .routes(routes!(remove))
}

/// List all nodes
#[utoipa::path(
    get, path = "/cluster/nodes", tag = "cluster", operation_id = "listNodes",
    responses((status = 200, body = Nodes, description = "All nodes"), ClusterReadProblems)
)]
async fn list(api: Api, request: Request) -> ApiResult {
    Query::parse(&request.into_parts().0, &[])?;
    json(StatusCode::OK, &Nodes { nodes: fetch_nodes(&api).await? })
}

async fn fetch_nodes(api: &Api) -> Result<Vec<NodeView>, Problem> {
    let listed = api.admin(ListNodesRequest {}).await?;
    Ok(listed.nodes.into_iter().map(NodeView::from).collect())
}

/// Show a node
#[utoipa::path(
    get, path = "/cluster/nodes/{node}", tag = "cluster", operation_id = "showNode",
    params(NodeInPath),
    responses((status = 200, body = NodeView, description = "The node"), ClusterReadProblems)
)]
async fn one(api: Api, request: Request) -> ApiResult {
    let wanted = node_in(&request.into_parts().0)?;
    let found = fetch_nodes(&api).await?.into_iter().find(|node| node.id == wanted || node.name == wanted);
    let found = found.ok_or_else(|| {
        Problem::new(
            Kind::NotFound,
            format!("there is no node {wanted:?}: /api/v1/cluster/nodes lists all nodes"),
        )
    })?;
    json(StatusCode::OK, &found)
}

/// Check whether a node can be restarted safely
#[utoipa::path(
    get, path = "/cluster/nodes/{node}/can-restart", tag = "cluster", operation_id = "canRestart",
    params(NodeInPath),
    responses((status = 200, body = CanRestart, description = "The result, with the reason"), ClusterReadProblems)
)]
async fn can_restart(api: Api, request: Request) -> ApiResult {
    let node = node_in(&request.into_parts().0)?;
    let response = api.admin(CanRestartRequest { node }).await?;
    let shown = CanRestart {
        can_restart: response.can_restart,
        reason: response.reason,
        blocking: response.blocking,
    };
    json(StatusCode::OK, &shown)
}

/// Drain a node
///
/// Moves all its replicas and leaders to other nodes.
#[utoipa::path(
    post, path = "/cluster/nodes/{node}/drain", tag = "cluster", operation_id = "drainNode",
    params(NodeInPath),
    responses((status = 200, body = DrainProgress, description = "The drain has started"), ClusterChangeProblems)
)]
async fn drain(api: Api, request: Request) -> ApiResult {
    progress(api.admin(DrainNodeRequest { node: node_in(&request.into_parts().0)? }).await?)
}

/// Undrain a node
///
/// The node accepts replicas again.
#[utoipa::path(
    post, path = "/cluster/nodes/{node}/undrain", tag = "cluster", operation_id = "undrainNode",
    params(NodeInPath),
    responses((status = 200, body = DrainProgress, description = "The node is in service again"), ClusterChangeProblems)
)]
async fn undrain(api: Api, request: Request) -> ApiResult {
    progress(api.admin(UndrainNodeRequest { node: node_in(&request.into_parts().0)? }).await?)
}

/// Remove a drained node
///
/// Its identity cannot be used again.
#[utoipa::path(
    post, path = "/cluster/nodes/{node}/remove", tag = "cluster", operation_id = "removeNode",
    params(NodeInPath),
    responses((status = 200, body = DrainProgress, description = "The node is removed"), ClusterChangeProblems)
)]
async fn remove(api: Api, request: Request) -> ApiResult {
    progress(api.admin(RemoveNodeRequest { node: node_in(&request.into_parts().0)? }).await?)
}

fn progress(changed: NodeResponse) -> ApiResult {
    let entry = changed.node.unwrap_or_default();
    let left = DrainProgress {
        id: id_of(&entry.node),
        name: entry.name,
        state: LifecycleState::of(entry.state),
        replicas_left: changed.replicas_left,
        leaders_left: changed.leaders_left,
    };
    json(StatusCode::OK, &left)
}

/// Parses the node in the path of a request without parameters.
fn node_in(parts: &Parts) -> Result<String, Problem> {
    Query::parse(parts, &[])?;
    node_name_in(parts)
}

/// Parses the node in the path.
pub fn node_name_in(parts: &Parts) -> Result<String, Problem> {
    let rest = url::full_path(parts).strip_prefix("/api/v1/cluster/nodes/").unwrap_or_default();
    url::segment_text(rest.split('/').next().unwrap_or_default(), "node")
}
