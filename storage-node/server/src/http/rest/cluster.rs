//! The state of the cluster: its status and its metadata leader.

use axum::extract::Request;
use axum::http::StatusCode;
use proto::v1::{self, StatusRequest, StatusSource};
use serde::Serialize;
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::api_docs::ClusterReadProblems;
use super::problem::{Kind, Problem};
use super::stats::{NodeName, NodeNames};
use super::url::Query;
use super::values::seconds;
use super::{Api, ApiResult, json};

pub mod backups;
pub mod events;
pub mod metrics;
pub mod moves;
pub mod nodes;
pub mod partitions;
pub mod settings;
pub mod slow_operations;

use nodes::NodeView;

/// The state of the cluster.
#[derive(Debug, Default, Serialize, ToSchema)]
#[schema(as = Status)]
#[serde(rename_all = "camelCase")]
pub struct StatusView {
    /// The UUID of the cluster; null if this node has not joined one yet.
    pub cluster: Option<String>,
    /// The state of the cluster in one sentence.
    pub summary: String,
    /// The problems of the cluster, most severe first. There is at most one for each kind and
    /// severity.
    pub problems: Vec<ClusterProblemView>,
    /// The software version of the node that responds.
    pub version: String,
    /// The cluster version, which controls the features that all nodes support.
    pub cluster_version: u32,
    /// The revision of the partition map, which grows with each change.
    pub map_revision: u64,
    /// The node that responds.
    pub this_node: Option<NodeName>,
    /// The metadata leader (the leader of the meta group).
    pub leader: Option<NodeName>,
    /// All nodes.
    pub nodes: Vec<NodeView>,
    /// The number of tables.
    pub tables: u64,
    /// The number of partitions.
    pub partitions: u64,
    /// The number of partitions without a leader.
    pub partitions_without_leader: u64,
    /// The number of partitions with fewer live replicas than configured.
    pub partitions_under_replicated: u64,
    /// The IDs of partitions without a leader or with missing replicas, at most 32.
    pub unhealthy_partitions: Vec<u64>,
    /// The number of active moves.
    pub active_moves: u64,
    /// Whether the cluster is balanced, so that a rebalance would move nothing.
    pub balanced: bool,
    /// Whether the metadata leader is unreachable, so that this node responds from its own view.
    ///
    /// Nodes, tables and partitions then come from the node's cached partition map. A node counts
    /// as alive if this one reaches it. A partition counts as leaderless if this node reaches no
    /// majority of its replicas. The load of nodes, moves and balance are unknown, and shown as 0
    /// or false.
    pub local: bool,
}

/// A problem of the cluster, with all nodes, tables or partitions that have it.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = ClusterProblem)]
#[serde(rename_all = "camelCase")]
pub struct ClusterProblemView {
    /// The kind, such as `node_unreachable`. Later versions may add kinds.
    pub kind: String,
    /// The severity.
    pub severity: SeverityView,
    /// How many seconds ago the problem began.
    pub since_seconds_ago: f64,
    /// The number of affected nodes, tables or partitions.
    pub affected: u64,
    /// The names of affected nodes or tables, or partitions as `table/id`, at most 8.
    pub names: Vec<String>,
    /// A description in one sentence.
    pub message: String,
    /// What to do.
    pub advice: String,
    /// Only if the metadata leader is unreachable: how many seconds ago it last reported this
    /// problem; null if the problem exists now.
    pub last_reported_seconds_ago: Option<f64>,
}

/// The severity of a problem.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "lowercase")]
#[schema(as = Severity)]
pub enum SeverityView {
    /// Normal for now, or for information.
    Info,
    /// Requests succeed, but another failure could change that.
    Warning,
    /// Requests fail, or the cluster cannot be changed.
    Critical,
}

impl From<v1::Problem> for ClusterProblemView {
    fn from(problem: v1::Problem) -> Self {
        let reported_ms_ago = problem.last_reported_ms_ago;
        Self {
            kind: problem.kind().as_str_name().to_ascii_lowercase(),
            severity: match problem.severity() {
                v1::problem::Severity::Info => SeverityView::Info,
                v1::problem::Severity::Warning => SeverityView::Warning,
                v1::problem::Severity::Critical => SeverityView::Critical,
            },
            since_seconds_ago: seconds(problem.since_ms_ago),
            affected: problem.affected,
            names: problem.names,
            message: problem.message,
            advice: problem.advice,
            last_reported_seconds_ago: (reported_ms_ago > 0).then(|| seconds(reported_ms_ago)),
        }
    }
}

/// The routes.
pub fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::new()
        .routes(routes!(status))
        .routes(routes!(leader))
        .merge(partitions::routes())
        .merge(nodes::routes())
        .merge(moves::routes())
        .merge(metrics::routes())
        .merge(slow_operations::routes())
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
    api.shared.operations.check_data()?;
    let Ok(member) = api.member() else {
        let shown = StatusView {
            summary: "this node belongs to no cluster yet".to_owned(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            ..StatusView::default()
        };
        return json(StatusCode::OK, &shown);
    };
    let names = NodeNames::load(&api)?;
    let request = StatusRequest { source: StatusSource::AnyNode.into() };
    let status = api.admin(request).await?;
    let shown = StatusView {
        cluster: Some(member.cluster.to_string()),
        summary: status.summary,
        problems: status.problems.into_iter().map(ClusterProblemView::from).collect(),
        version: status.version,
        cluster_version: status.cluster_version,
        map_revision: status.map_revision,
        this_node: names.node(&proto::convert::node_bytes(member.node)),
        leader: names.node(&status.meta_leader),
        nodes: status.nodes.into_iter().map(NodeView::from).collect(),
        tables: status.tables,
        partitions: status.partitions,
        partitions_without_leader: status.partitions_without_leader,
        partitions_under_replicated: status.partitions_under_replicated,
        unhealthy_partitions: status.unhealthy_partitions,
        active_moves: status.active_moves,
        balanced: status.balanced,
        local: status.local,
    };
    json(StatusCode::OK, &shown)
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
        None => Err(Problem::new(Kind::Unavailable, "the cluster has no metadata leader").retry_after(500)),
    }
}
