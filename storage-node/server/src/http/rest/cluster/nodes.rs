//! Nodes: list, drain, undrain and remove them.

use axum::extract::Request;
use axum::http::StatusCode;
use axum::http::request::Parts;
use proto::v1::{
    CanRestartRequest, DrainNodeRequest, DrainStatus, ListNodesRequest, Reason, RemoveNodeRequest,
    UndrainNodeRequest,
};
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;
use views::{CanRestart, DrainProgress, NodeView, Nodes};

use crate::http::rest::api_docs::{ClusterChangeProblems, ClusterReadProblems};
use crate::http::rest::problem::Problem;
use crate::http::rest::url::{self, Query};
use crate::http::rest::{Api, ApiResult, json};

/// The node in the path.
#[derive(Debug, IntoParams)]
#[into_params(parameter_in = Path)]
#[expect(dead_code, reason = "it only describes the API")]
pub(crate) struct NodeInPath {
    /// The UUID or the name of the node.
    #[param(min_length = 1, max_length = 253)]
    pub node: String,
}

pub(crate) fn routes() -> OpenApiRouter<Api> {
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
            Reason::NotFound,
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
    json(StatusCode::OK, &CanRestart::from(response))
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
    progress(api.admin(DrainNodeRequest { node: node_in(&request.into_parts().0)? }).await?.status)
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
    progress(api.admin(UndrainNodeRequest { node: node_in(&request.into_parts().0)? }).await?.status)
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
    progress(api.admin(RemoveNodeRequest { node: node_in(&request.into_parts().0)? }).await?.status)
}

fn progress(changed: Option<DrainStatus>) -> ApiResult {
    json(StatusCode::OK, &DrainProgress::from(changed.unwrap_or_default()))
}

/// Parses the node in the path of a request without parameters.
fn node_in(parts: &Parts) -> Result<String, Problem> {
    Query::parse(parts, &[])?;
    node_name_in(parts)
}

/// Parses the node in the path.
pub(crate) fn node_name_in(parts: &Parts) -> Result<String, Problem> {
    let rest = url::full_path(parts).strip_prefix("/api/v1/cluster/nodes/").unwrap_or_default();
    url::segment_text(rest.split('/').next().unwrap_or_default(), "node")
}
