//! Statistics of a table and its partitions: replicas, leaders and approximate sizes.

use std::collections::BTreeMap;

use axum::extract::Request;
use axum::http::StatusCode;
use bytes::Bytes;
use proto::v1::{
    DescribeTableRequest, KeyCount, KeyCounting, PartitionStatus, ReplicaRole, RestoreProgress, TableRestore,
};
use serde::Serialize;
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::api_docs::ClusterReadProblems;
use super::tables::TableView;
use super::url::{self, Query};
use super::values::seconds;
use super::{Api, ApiResult, json};

/// The ID and the name of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[schema(as = NodeName)]
pub struct NodeName {
    /// The UUID of the node.
    pub id: String,
    /// The name of the node; empty if it is not known.
    pub name: String,
}

/// A replica of a partition.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Replica)]
pub struct ReplicaView {
    /// The ID of the replica, which is never reused.
    pub id: u64,
    /// The node that has the replica.
    pub node: NodeName,
    /// Whether the replica is a voter. A learner, which is still catching up, is not.
    pub voter: bool,
}

/// A partition of a table. Each partition is a Raft group.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Partition)]
#[serde(rename_all = "camelCase")]
pub struct PartitionView {
    /// The ID of the partition.
    pub id: u64,
    /// The name of the table.
    pub table: String,
    /// The first bucket of the partition.
    pub first_bucket: u32,
    /// The last bucket of the partition, inclusive.
    pub last_bucket: u32,
    /// The epoch, which grows when the table or the bucket range of the partition changes.
    pub epoch: u64,
    /// The last known leader; null if there is none.
    pub leader: Option<NodeName>,
    /// The replicas.
    pub replicas: Vec<ReplicaView>,
    /// The approximate size of one replica on disk in bytes.
    pub approximate_bytes: u64,
    /// The number of expired keys that are not deleted yet, counted up to 100,000. Reads do not
    /// return them.
    pub expired_keys: u64,
    /// The index of the last log entry that the leader has applied.
    pub applied_index: u64,
    /// What is wrong with the partition, such as missing replicas; null if it is healthy.
    pub problem: Option<String>,
}

/// A table with the statistics of its partitions.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Stats)]
#[serde(rename_all = "camelCase")]
pub struct StatsView {
    /// The table.
    pub table: TableView,
    /// The number of keys. `/kv/stats` counts them; otherwise, or if a partition is unavailable, null.
    pub keys: Option<KeysView>,
    /// The number of operations of clients that succeeded since the start of each node. A node counts
    /// them for up to 1,000 tables.
    pub operations: u64,
    /// The approximate size of one replica of the whole table on disk in bytes.
    pub approximate_bytes: u64,
    /// The number of expired keys that are not deleted yet. Reads do not return them.
    pub expired_keys: u64,
    /// The number of partitions without a leader.
    pub partitions_without_leader: usize,
    /// The number of partition leaders on each node, by the name of the node or, if that is
    /// unknown, by its ID.
    pub leaders: BTreeMap<String, usize>,
    /// The partitions.
    pub partitions: Vec<PartitionView>,
    /// The progress of the restore from a backup, while the table is invisible to clients; otherwise null.
    pub restore: Option<RestoreView>,
    /// The state to which the table was restored; null if it was created empty.
    pub restored: Option<RestoredState>,
}

/// The number of keys in a table.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = KeyCount)]
pub struct KeysView {
    /// The number of keys.
    pub count: u64,
    /// Whether the number is exact. In partitions with more than 100,000 keys or 256 MiB, it is
    /// estimated.
    pub exact: bool,
}

impl From<KeyCount> for KeysView {
    fn from(count: KeyCount) -> Self {
        Self { count: count.keys, exact: !count.is_estimate }
    }
}

/// The parameters of the statistics.
#[derive(Debug, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct StatsParams {
    /// Count all keys, also in large partitions. This reads the whole table.
    pub exact: Option<bool>,
}

/// The parameters of the description of a table.
#[derive(Debug, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct DescribeParams {
    /// `false` leaves out the list of partitions. Default: `true`.
    pub partitions: Option<bool>,
}

/// The state to which a table is restored.
#[derive(Debug, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct RestoredState {
    /// The ID of the backup.
    pub backup: String,
    /// The table has all changes up to this time, in milliseconds since 1970.
    pub time: u64,
    /// The number of restored items; null until the restore is complete.
    pub items: Option<u64>,
    /// Why later changes are missing; null if none are known.
    pub left_out: Option<String>,
}

impl From<TableRestore> for RestoredState {
    fn from(table: TableRestore) -> Self {
        let left_out = Some(table.left_out).filter(|why| !why.is_empty());
        Self {
            backup: table.source.unwrap_or_default().backup,
            time: table.time_ms,
            items: table.items,
            left_out,
        }
    }
}

/// The progress of a restore.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = RestoreProgress)]
#[serde(rename_all = "camelCase")]
pub struct RestoreView {
    /// The number of bytes that are restored.
    pub bytes: u64,
    /// The number of bytes in the backup; 0 if it is not known yet.
    pub total_bytes: u64,
    /// The estimated remaining time in seconds; null if it is not known.
    pub seconds_left: Option<f64>,
    /// Why the restore makes no progress now, such as a damaged file; null if it does.
    pub problem: Option<String>,
}

impl From<RestoreProgress> for RestoreView {
    fn from(progress: RestoreProgress) -> Self {
        Self {
            bytes: progress.bytes,
            total_bytes: progress.total_bytes,
            seconds_left: (progress.left_ms > 0).then(|| seconds(progress.left_ms)),
            problem: Some(progress.problem).filter(|problem| !problem.is_empty()),
        }
    }
}

/// The names of the nodes, by their IDs in protobuf form.
pub struct NodeNames(BTreeMap<Bytes, String>);

impl NodeNames {
    /// Reads the names from this node's partition map.
    pub fn load(api: &Api) -> Result<Self, super::problem::Problem> {
        let nodes = api.member()?.map_response().nodes;
        Ok(Self(nodes.into_iter().map(|node| (node.node, node.name)).collect()))
    }

    /// Returns the node with this ID, or `None` if the ID is empty.
    pub fn node(&self, id: &Bytes) -> Option<NodeName> {
        let name = self.0.get(id).cloned().unwrap_or_default();
        proto::convert::node_id(id).ok().map(|id| NodeName { id: id.to_string(), name })
    }

    /// Returns the node with this ID, which must not be empty.
    pub fn required_node(&self, id: &Bytes) -> NodeName {
        self.node(id).unwrap_or_else(|| NodeName { id: String::new(), name: String::new() })
    }
}

/// The routes, relative to a table.
pub fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::new().routes(routes!(stats))
}

/// Show the statistics of a table
///
/// Sizes are approximate and about one second old. Keys are counted by the request.
#[utoipa::path(
    get, path = "/kv/stats", tag = "keys", operation_id = "stats",
    params(StatsParams, DescribeParams),
    responses((status = 200, body = StatsView, description = "The table and its partitions"), ClusterReadProblems)
)]
async fn stats(api: Api, request: Request) -> ApiResult {
    let (parts, _) = request.into_parts();
    let query = Query::parse(&parts, &["exact", "partitions"])?;
    let counting = if query.flag("exact")? { KeyCounting::Exact } else { KeyCounting::Quick };
    describe(&api, url::table_in(url::full_path(&parts))?, counting, &query).await
}

/// Responds with a table and the statistics of its partitions.
pub async fn describe(api: &Api, name: String, counting: KeyCounting, query: &Query) -> ApiResult {
    let with_partitions = query.parsed("partitions", "true or false")?.unwrap_or(true);
    let request = DescribeTableRequest { name, count_keys: counting.into() };
    let described = api.admin(request).await?;
    let names = NodeNames::load(api)?;
    let partitions: Vec<_> =
        described.partitions.iter().map(|status| partition_view(status, &names)).collect();
    let mut leaders = BTreeMap::new();
    for leader in partitions.iter().filter_map(|partition| partition.leader.as_ref()) {
        let label = if leader.name.is_empty() { &leader.id } else { &leader.name };
        *leaders.entry(label.clone()).or_default() += 1;
    }
    let restored = described.table.as_ref().and_then(|table| table.restored.clone()).map(Into::into);
    let shown = StatsView {
        table: TableView::from(described.table.unwrap_or_default()),
        approximate_bytes: partitions.iter().map(|partition| partition.approximate_bytes).sum(),
        expired_keys: partitions.iter().map(|partition| partition.expired_keys).sum(),
        keys: described.keys.map(Into::into),
        operations: described.operations,
        partitions_without_leader: partitions.iter().filter(|partition| partition.leader.is_none()).count(),
        leaders,
        partitions: if with_partitions { partitions } else { Vec::new() },
        restore: described.restore.map(Into::into),
        restored,
    };
    json(StatusCode::OK, &shown)
}

/// Converts the status of a partition.
pub fn partition_view(status: &PartitionStatus, names: &NodeNames) -> PartitionView {
    let entry = status.entry.clone().unwrap_or_default();
    let replica = |replica: &proto::v1::ReplicaEntry| ReplicaView {
        id: replica.replica,
        node: names.required_node(&replica.node),
        voter: replica.role() == ReplicaRole::Voter,
    };
    PartitionView {
        id: entry.partition,
        table: status.table_name.clone(),
        first_bucket: entry.first_bucket,
        last_bucket: entry.last_bucket,
        epoch: entry.epoch,
        leader: names.node(&entry.leader),
        replicas: entry.replicas.iter().map(replica).collect(),
        approximate_bytes: status.approximate_bytes,
        expired_keys: status.expired_keys,
        applied_index: status.applied_index,
        problem: (!status.problem.is_empty()).then(|| status.problem.clone()),
    }
}
