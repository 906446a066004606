//! The metrics of the last two weeks, over time: of the cluster, of its nodes, tables and partitions.
//!
//! ```text
//!     History of each node ─▶ MetricsStep ─▶ Sums over nodes ─▶ columns with rates and percentiles
//! ```

use std::cmp::Reverse;
use std::collections::HashMap;

use axum::extract::Request;
use axum::http::StatusCode;
use futures::stream::{self, StreamExt as _};
use instance::Member;
use internal::metrics_request::Detail;
use internal::{MetricsRequest, MetricsStep, NodeUsage, PartitionOperations};
use placement::{NodeId, PartitionId};
use proto::failure;
use runtime::observability::history::STEP_MS;
use serde::Serialize;
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use self::sums::{MINUTE_MS, Period, Sums};
use super::nodes::{NodeInPath, node_name_in};
use crate::http::rest::api_docs::ClusterReadProblems;
use crate::http::rest::problem::Problem;
use crate::http::rest::tables::TableInPath;
use crate::http::rest::url::{self, Query};
use crate::http::rest::{Api, ApiResult, json};

mod sums;

/// The number of nodes whose series are created at the same time.
const MAX_PARALLEL_NODES: usize = 4;

/// The time steps of metrics.
#[derive(Debug, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct TimeAxis {
    /// The length of a step in seconds.
    pub step_seconds: u64,
    /// The end of each step, in milliseconds since 1970. Each column of the metrics has a value for it.
    pub times: Vec<u64>,
    /// For each step, whether the part of a node is not known. The rates are then a lower bound.
    pub incomplete: Vec<bool>,
    /// The names of the nodes that did not respond.
    pub missing_nodes: Vec<String>,
}

/// The operations of clients, in columns with a value for each step.
///
/// The values are those of the nodes that responded. A rate is null if none of them was running, and a latency
/// if there were no operations.
#[derive(Debug, Default, PartialEq, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct OperationSeries {
    /// The number of reads per second.
    pub reads_per_second: Vec<Option<f64>>,
    /// The number of all other operations per second.
    pub writes_per_second: Vec<Option<f64>>,
    /// The number of operations per second that failed, or whose outcome is unknown.
    pub failed_per_second: Vec<Option<f64>>,
    /// The median latency of reads in seconds.
    pub read_p50_seconds: Vec<Option<f64>>,
    /// The p95 latency of reads in seconds.
    pub read_p95_seconds: Vec<Option<f64>>,
    /// The p99 latency of reads in seconds.
    pub read_p99_seconds: Vec<Option<f64>>,
    /// The median latency of writes in seconds.
    pub write_p50_seconds: Vec<Option<f64>>,
    /// The p95 latency of writes in seconds.
    pub write_p95_seconds: Vec<Option<f64>>,
    /// The p99 latency of writes in seconds.
    pub write_p99_seconds: Vec<Option<f64>>,
}

/// The operations of the cluster, or of each node or table.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct ClusterMetrics {
    /// The time steps.
    pub axis: TimeAxis,
    /// The series, busiest first.
    pub series: Vec<NamedSeries>,
}

/// The operations of a node or table.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct NamedSeries {
    /// The name of the node or table; null for the whole cluster, and for the sum of all other tables.
    pub name: Option<String>,
    /// The operations.
    pub operations: OperationSeries,
}

/// The operations that a node received, and the resources that it used. All columns have a value for each
/// step, which is null while the node was not running.
#[derive(Debug, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct NodeMetrics {
    /// The time steps.
    pub axis: TimeAxis,
    /// The operations that the node received.
    pub operations: OperationSeries,
    /// The processor time that the node used, in cores.
    pub processor_used_cores: Vec<Option<f64>>,
    /// The processor time that it could have used in addition, in cores.
    pub processor_free_cores: Vec<Option<f64>>,
    /// The memory of the process in bytes.
    pub memory_bytes: Vec<Option<u64>>,
    /// The size of the node's data on disk in bytes.
    pub disk_used_bytes: Vec<Option<u64>>,
    /// The free space of the disk in bytes.
    pub disk_free_bytes: Vec<Option<u64>>,
    /// The median duration of a sync of the Raft log in seconds.
    pub sync_p50_seconds: Vec<Option<f64>>,
    /// The p99 duration of a sync of the Raft log in seconds.
    pub sync_p99_seconds: Vec<Option<f64>>,
    /// The number of committed log entries that the node had not applied yet.
    pub entries_behind: Vec<Option<u64>>,
}

/// The operations on a table.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct TableMetrics {
    /// The time steps.
    pub axis: TimeAxis,
    /// The operations on the table.
    pub operations: OperationSeries,
}

/// The operations on the busiest partitions.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct HotPartitions {
    /// The time steps.
    pub axis: TimeAxis,
    /// The partitions, busiest first.
    pub partitions: Vec<PartitionSeries>,
}

/// The operations on a partition, in columns with a value for each step. A value is null if none of the
/// nodes that responded was running.
#[derive(Debug, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PartitionSeries {
    /// The ID of the partition.
    pub id: u64,
    /// The name of the table.
    pub table: String,
    /// The first bucket of the partition.
    pub first_bucket: u32,
    /// The last bucket of the partition, inclusive.
    pub last_bucket: u32,
    /// The number of reads per second.
    pub reads_per_second: Vec<Option<f64>>,
    /// The number of writes per second.
    pub writes_per_second: Vec<Option<f64>>,
}

/// The period of metrics.
#[derive(Debug, IntoParams)]
#[into_params(parameter_in = Query)]
#[expect(dead_code, reason = "it only describes the API")]
pub(crate) struct PeriodParams {
    /// The length of a step in seconds: `10` or `60` for the last hour, `300` or `3600` for the last two
    /// weeks. Default: `60` for partitions, otherwise `10`.
    #[param(pattern = "^(10|60|300|3600)$")]
    pub step: Option<String>,
    /// Return only steps that end after this time, in milliseconds since 1970. Default: all. With many
    /// series, the first steps are left out.
    pub after: Option<u64>,
    /// Return only steps that end at this time or before, in milliseconds since 1970. Default: all.
    pub until: Option<u64>,
}

/// The selection of series.
#[derive(Debug, IntoParams)]
#[into_params(parameter_in = Query)]
#[expect(dead_code, reason = "it only describes the API")]
pub(crate) struct SeriesParams {
    /// `cluster`: one series for the whole cluster. `node` or `table`: a series for each. Default: `cluster`.
    #[param(pattern = "^(cluster|node|table)$")]
    pub by: Option<String>,
    /// The maximum number of nodes or tables. Default: 10.
    #[param(minimum = 1, maximum = 100)]
    pub limit: Option<u64>,
}

/// The selection of partitions.
#[derive(Debug, IntoParams)]
#[into_params(parameter_in = Query)]
#[expect(dead_code, reason = "it only describes the API")]
pub(crate) struct HotPartitionsParams {
    /// Return only partitions of this table.
    #[param(min_length = 1, max_length = 128)]
    pub table: Option<String>,
    /// The maximum number of partitions. Default: 50.
    #[param(minimum = 1, maximum = 256)]
    pub limit: Option<u64>,
}

pub(crate) fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::new()
        .routes(routes!(cluster_metrics))
        .routes(routes!(node_metrics))
        .routes(routes!(table_metrics))
        .routes(routes!(hot_partitions))
}

/// Show the operations of the cluster over time
///
/// The operations of clients, with their latencies: of the whole cluster, or of the busiest nodes or tables.
#[utoipa::path(
    get, path = "/cluster/metrics", tag = "cluster", operation_id = "clusterMetrics",
    params(PeriodParams, SeriesParams),
    responses((status = 200, body = ClusterMetrics, description = "The operations in each step"), ClusterReadProblems)
)]
async fn cluster_metrics(api: Api, request: Request) -> ApiResult {
    let query = Query::parse(&request.into_parts().0, &["step", "after", "until", "by", "limit"])?;
    let limit = limit(&query, 10, 100)?;
    let by = query.text("by")?;
    let member = api.member()?;
    let is_divided = by.as_ref().is_some_and(|by| by != "cluster");
    let series = if is_divided { limit + 1 } else { 1 };
    let period = Period::parse(&query, STEP_MS, series, member.clocks.wall_ms())?;
    let limit = limit as usize;
    let shown = match by.as_deref() {
        None | Some("cluster") => {
            let sums = Sums::of(&member, period, member.node_ids(), period.request(Detail::Node)).await;
            let series = vec![NamedSeries { name: None, operations: sums.operations("") }];
            ClusterMetrics { axis: sums.axis(), series }
        }
        Some("node") => by_node(&member, period, limit).await,
        Some("table") => by_table(&member, period, limit).await,
        Some(_) => return Err(Problem::invalid("metrics are shown by cluster, node or table")),
    };
    json(StatusCode::OK, &shown)
}

async fn by_node(member: &Member, period: Period, limit: usize) -> ClusterMetrics {
    let of_node = |node: NodeId| async move {
        let sums = Sums::of(member, period, vec![node], period.request(Detail::Node)).await;
        let series =
            NamedSeries { name: Some(member.router.map().name_of(node)), operations: sums.operations("") };
        (sums.count(), series, sums.axis())
    };
    let nodes = stream::iter(member.node_ids()).map(of_node).buffer_unordered(MAX_PARALLEL_NODES);
    let mut nodes: Vec<_> = nodes.collect().await;
    nodes.sort_by_key(|(count, ..)| Reverse(*count));
    let mut axis = Sums::new(period).axis();
    let mut series = Vec::new();
    for (_, of_node, steps) in nodes {
        series.push(of_node);
        axis.incomplete.iter_mut().zip(steps.incomplete).for_each(|(any, this)| *any |= this);
        axis.missing_nodes.extend(steps.missing_nodes);
    }
    axis.missing_nodes.sort_unstable();
    series.truncate(limit);
    ClusterMetrics { axis, series }
}

async fn by_table(member: &Member, period: Period, limit: usize) -> ClusterMetrics {
    let whole = period.whole();
    let totals = Sums::of(member, whole, member.node_ids(), whole.request(Detail::Tables)).await;
    let mut tables: Vec<_> = totals.steps.into_iter().flat_map(|step| step.sum.tables).collect();
    tables.retain(|table| !table.table.is_empty());
    tables.sort_by_key(|table| Reverse(table.count()));
    let tables: Vec<String> = tables.into_iter().map(|table| table.table).take(limit).collect();
    let request = MetricsRequest { tables: tables.clone(), ..period.request(Detail::Tables) };
    let sums = Sums::of(member, period, member.node_ids(), request).await;
    let named = tables.into_iter().map(|table| (sums.operations(&table), Some(table)));
    let all = named.chain([(sums.operations(""), None)]);
    let series = all.map(|(operations, name)| NamedSeries { name, operations }).collect();
    ClusterMetrics { axis: sums.axis(), series }
}

/// Show the metrics of a node over time
///
/// The operations that it received, and its processor, memory, disk and replication lag. For a node that does
/// not respond, the last hour comes from a copy on another node.
#[utoipa::path(
    get, path = "/cluster/nodes/{node}/metrics", tag = "cluster", operation_id = "nodeMetrics",
    params(NodeInPath, PeriodParams),
    responses((status = 200, body = NodeMetrics, description = "The metrics in each step"), ClusterReadProblems)
)]
async fn node_metrics(api: Api, request: Request) -> ApiResult {
    let (parts, _) = request.into_parts();
    let query = Query::parse(&parts, &["step", "after", "until"])?;
    let name = node_name_in(&parts)?;
    let member = api.member()?;
    let node = member.find_node(&name).ok_or_else(|| failure::unknown_node(&name))?;
    let period = Period::parse(&query, STEP_MS, 1, member.clocks.wall_ms())?;
    let sums = Sums::of(&member, period, vec![node], period.request(Detail::Node)).await;
    let usage = || sums.steps.iter().map(|step| step.sum.usage.as_ref());
    let cores = |of: fn(&NodeUsage) -> u64| {
        let milliseconds = sums.rates(|step| step.usage.as_ref().map_or(0, of));
        milliseconds.into_iter().map(|rate| Some(rate?.round() / 1_000.0)).collect()
    };
    let syncs = |quantile| sums.quantiles(quantile, |step| Some(&step.usage.as_ref()?.syncs));
    let shown = NodeMetrics {
        axis: sums.axis(),
        operations: sums.operations(""),
        processor_used_cores: cores(|usage| usage.processor_used_ms),
        processor_free_cores: cores(|usage| usage.processor_free_ms),
        memory_bytes: usage().map(|usage| Some(usage?.memory_bytes)).collect(),
        disk_used_bytes: usage().map(|usage| Some(usage?.disk_used_bytes)).collect(),
        disk_free_bytes: usage().map(|usage| Some(usage?.disk_free_bytes)).collect(),
        sync_p50_seconds: syncs(0.5),
        sync_p99_seconds: syncs(0.99),
        entries_behind: usage().map(|usage| Some(usage?.entries_behind)).collect(),
    };
    json(StatusCode::OK, &shown)
}

/// Show the operations on a table over time
#[utoipa::path(
    get, path = "/tables/{table}/metrics", tag = "tables", operation_id = "tableMetrics",
    params(TableInPath, PeriodParams),
    responses((status = 200, body = TableMetrics, description = "The operations in each step"), ClusterReadProblems)
)]
async fn table_metrics(api: Api, request: Request) -> ApiResult {
    let (parts, _) = request.into_parts();
    let query = Query::parse(&parts, &["step", "after", "until"])?;
    let member = api.member()?;
    let table = member.router.find_table(&url::table_in(url::full_path(&parts))?)?.name.to_string();
    let period = Period::parse(&query, STEP_MS, 1, member.clocks.wall_ms())?;
    let request = MetricsRequest { tables: vec![table.clone()], ..period.request(Detail::Tables) };
    let sums = Sums::of(&member, period, member.node_ids(), request).await;
    json(StatusCode::OK, &TableMetrics { axis: sums.axis(), operations: sums.operations(&table) })
}

/// Show the busiest partitions over time
///
/// In each step, a node counts the operations on its 100 busiest partitions.
#[utoipa::path(
    get, path = "/cluster/hot-partitions", tag = "cluster", operation_id = "hotPartitions",
    params(PeriodParams, HotPartitionsParams),
    responses((status = 200, body = HotPartitions, description = "The partitions with their operations in each step"), ClusterReadProblems)
)]
async fn hot_partitions(api: Api, request: Request) -> ApiResult {
    let query = Query::parse(&request.into_parts().0, &["step", "after", "until", "table", "limit"])?;
    let limit = limit(&query, 50, 256)?;
    let member = api.member()?;
    let table = query.text("table")?.map(|name| member.router.find_table(&name)).transpose()?;
    let period = Period::parse(&query, MINUTE_MS, limit, member.clocks.wall_ms())?;

    let mut found = partition_totals(&member, period).await;
    found.sort_by_key(|partition| Reverse(partition.reads + partition.writes));
    let map = member.router.map();
    let existing = found.iter().filter_map(|found| map.map().partitions.get(&PartitionId(found.partition)));
    let selected = existing.filter(|found| table.as_ref().is_none_or(|table| table.id == found.table));
    let selected: Vec<_> = selected.take(limit as usize).collect();

    let partitions = selected.iter().map(|partition| partition.id.0).collect();
    let request = MetricsRequest { partitions, ..period.request(Detail::Partitions) };
    let sums = Sums::of(&member, period, member.node_ids(), request).await;
    let series = selected.into_iter().map(|partition| {
        let rates = |count: fn(&PartitionOperations) -> u64| {
            let find = |step: &MetricsStep| {
                let at = step.partitions.binary_search_by_key(&partition.id.0, |found| found.partition);
                at.map_or(0, |at| count(&step.partitions[at]))
            };
            sums.rates(find)
        };
        let table = map.map().tables.get(&partition.table).map(|table| table.name.to_string());
        PartitionSeries {
            id: partition.id.0,
            table: table.unwrap_or_default(),
            first_bucket: partition.buckets.first.0.into(),
            last_bucket: partition.buckets.last.0.into(),
            reads_per_second: rates(|found| found.reads),
            writes_per_second: rates(|found| found.writes),
        }
    });
    json(StatusCode::OK, &HotPartitions { axis: sums.axis(), partitions: series.collect() })
}

/// The number of operations on the busiest partitions in the last complete minute, by their IDs.
pub(crate) async fn operations_in_last_minute(member: &Member) -> HashMap<u64, u64> {
    let totals = partition_totals(member, Period::last_minute(member.clocks.wall_ms())).await;
    totals.into_iter().map(|total| (total.partition, total.reads + total.writes)).collect()
}

async fn partition_totals(member: &Member, period: Period) -> Vec<PartitionOperations> {
    let whole = period.whole();
    let totals = Sums::of(member, whole, member.node_ids(), whole.request(Detail::Partitions)).await;
    totals.steps.into_iter().flat_map(|step| step.sum.partitions).collect()
}

fn limit(query: &Query, default: u64, maximum: u64) -> Result<u64, Problem> {
    let limit = query.parsed::<u64>("limit", "a number")?.unwrap_or(default);
    let is_valid = (1..=maximum).contains(&limit);
    is_valid
        .then_some(limit)
        .ok_or_else(|| Problem::invalid(format!("the limit must be between 1 and {maximum}")))
}
