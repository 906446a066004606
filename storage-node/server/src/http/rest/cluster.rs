//! The state of the cluster: its status and its metadata leader.

use axum::extract::Request;
use axum::http::StatusCode;
use proto::v1::{Failure, Reason, StatusRequest, StatusSource};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;
use views::{NodeView, StatusView};

use super::api_docs::ClusterReadProblems;
use super::url::Query;
use super::{Api, ApiResult, json};

pub(crate) mod backups;
pub(crate) mod events;
pub(crate) mod metrics;
pub(crate) mod moves;
pub(crate) mod nodes;
pub(crate) mod partitions;
pub(crate) mod settings;
pub(crate) mod slow_operations;
pub(crate) mod top;

pub(crate) fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::new()
        .routes(routes!(status))
        .routes(routes!(leader))
        .merge(partitions::routes())
        .merge(nodes::routes())
        .merge(moves::routes())
        .merge(metrics::routes())
        .merge(slow_operations::routes())
        .merge(top::routes())
        .merge(events::routes())
        .merge(settings::routes())
        .merge(backups::routes())
}

/// Show the cluster status
#[utoipa::path(
    get, path = "/cluster/status", tag = "cluster", operation_id = "clusterStatus",
    responses((status = 200, body = StatusView, description = "The cluster status"), ClusterReadProblems)
)]
async fn status(api: Api, request: Request) -> ApiResult {
    Query::parse(&request.into_parts().0, &[])?;
    let request = StatusRequest { source: StatusSource::AnyNode.into() };
    // A node responds to this also while it belongs to no cluster.
    let status = api.operations.node().admin(&api.context(), request).await?;
    json(StatusCode::OK, &StatusView::from(status))
}

/// Show the metadata leader
#[utoipa::path(
    get, path = "/cluster/leader", tag = "cluster", operation_id = "clusterLeader",
    responses((status = 200, body = NodeView, description = "The metadata leader"), ClusterReadProblems)
)]
async fn leader(api: Api, request: Request) -> ApiResult {
    Query::parse(&request.into_parts().0, &[])?;
    let status = api.admin(StatusRequest::default()).await?;
    let is_leader = |node: &proto::v1::NodeStatus| {
        node.entry.as_ref().is_some_and(|entry| entry.node == status.meta_leader)
    };
    match status.nodes.iter().find(|node| is_leader(node)) {
        Some(node) => json(StatusCode::OK, &NodeView::from(node.clone())),
        None => Err(Failure::new(Reason::NoMetadataLeader, "the cluster has no metadata leader").into()),
    }
}
