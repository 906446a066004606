//! Who causes the load, and where requests wait.

use proto::v1::{TopNode, TopResponse, TopRow, TopUsage, TopWait};
use serde::Serialize;
use utoipa::ToSchema;

use crate::{all, key_members, non_empty};

/// The load of the cluster, as estimated from a sample of the requests in the last ten seconds. Each list has
/// the busiest rows by each member of their usage, and begins with the most calls.
#[derive(Debug, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(as = Top)]
pub struct TopView {
    /// The names of the nodes that did not respond. The requests that they received are missing.
    pub missing_nodes: Vec<String>,
    /// All requests.
    pub total: TopUsageView,
    /// The busiest tables.
    pub tables: Vec<TopRowView>,
    /// The busiest keys, with their tables. Keys are missing that the user may not read, or that were sampled too
    /// rarely for an estimate.
    pub keys: Vec<TopRowView>,
    /// The busiest operations, with their protocols and scripts.
    pub operations: Vec<TopRowView>,
    /// The busiest users.
    pub users: Vec<TopRowView>,
    /// The busiest clients, with their users and protocols.
    pub clients: Vec<TopRowView>,
    /// The nodes that responded.
    pub nodes: Vec<TopNodeView>,
}

/// The load of some requests.
#[derive(Debug, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(as = TopUsage)]
pub struct TopUsageView {
    /// The number of calls. Each operation of a batch counts, and each command of a pipeline.
    pub calls_per_second: f64,
    /// The size of the requests and their responses.
    pub bytes_per_second: f64,
    /// The sum of their latencies, which is the mean number of requests in flight.
    pub seconds_per_second: f64,
    /// The time in which leaders executed writes and scripts. The other writes of a partition wait meanwhile.
    pub execution_seconds_per_second: f64,
}

/// A table, key, operation, user or client. The members that do not apply are null.
#[derive(Debug, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(as = TopRow)]
pub struct TopRowView {
    /// The table.
    pub table: Option<String>,
    /// The first 256 bytes of the key, if they are UTF-8.
    pub key: Option<String>,
    /// The same in base64url, if it is not UTF-8.
    pub key64: Option<String>,
    /// The protocol, such as `grpc`.
    pub protocol: Option<String>,
    /// The operation, such as `put`, or a Redis command, such as `EVALSHA`.
    pub operation: Option<String>,
    /// The SHA-1 digest of its script. Only administrators see it.
    pub script: Option<String>,
    /// The user; empty for anonymous clients. Null for the sum of all other users, unless an administrator asks.
    pub user: Option<String>,
    /// The address of the client, without its port.
    pub client_address: Option<String>,
    /// The name of the Redis connection, or the user agent.
    pub client_name: Option<String>,
    /// The load.
    pub usage: TopUsageView,
}

/// The load of a node.
#[derive(Debug, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(as = TopNode)]
pub struct TopNodeView {
    /// The name of the node.
    pub name: String,
    /// The calls that it received.
    pub calls_per_second: f64,
    /// The processor time that it used, in cores.
    pub processor_used_cores: f64,
    /// The processor time that it could have used in addition, in cores.
    pub processor_free_cores: f64,
    /// The mean wait of a task that is ready to run, in seconds.
    pub processor_delay_seconds: f64,
    /// The mean duration of a sync of the log in seconds; null if there was none.
    pub sync_seconds: Option<f64>,
    /// The present states of its load, such as `starved`.
    pub states: Vec<String>,
    /// The causes with waits or rejections, those with the most requests first.
    pub waits: Vec<TopWaitView>,
}

/// A place where requests wait, or are rejected.
#[derive(Debug, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(as = TopWait)]
pub struct TopWaitView {
    /// `processor`, `disk`, `replication`, `execution`, `election`, or the name of a limit.
    pub cause: String,
    /// Whether the cause is a limit.
    pub is_limit: bool,
    /// The cause in one sentence.
    pub description: String,
    /// The mean number of requests that waited.
    pub requests: f64,
    /// The rate at which the limit rejected requests.
    pub rejections_per_second: f64,
}

impl From<TopResponse> for TopView {
    fn from(top: TopResponse) -> Self {
        Self {
            missing_nodes: top.missing_nodes,
            total: top.total.unwrap_or_default().into(),
            tables: all(top.tables),
            keys: all(top.keys),
            operations: all(top.operations),
            users: all(top.users),
            clients: all(top.clients),
            nodes: all(top.nodes),
        }
    }
}

impl From<TopUsage> for TopUsageView {
    fn from(usage: TopUsage) -> Self {
        Self {
            calls_per_second: usage.calls,
            bytes_per_second: usage.bytes,
            seconds_per_second: usage.seconds,
            execution_seconds_per_second: usage.execution_seconds,
        }
    }
}

impl From<TopRow> for TopRowView {
    fn from(row: TopRow) -> Self {
        let (key, key64) = row.key.map_or((None, None), |key| key_members(&key));
        Self {
            table: non_empty(row.table),
            key,
            key64,
            protocol: non_empty(row.protocol),
            operation: non_empty(row.operation),
            script: non_empty(row.script),
            user: row.user,
            client_address: non_empty(row.client_address),
            client_name: non_empty(row.client_name),
            usage: row.usage.unwrap_or_default().into(),
        }
    }
}

impl From<TopNode> for TopNodeView {
    fn from(node: TopNode) -> Self {
        Self {
            name: node.name,
            calls_per_second: node.calls,
            processor_used_cores: node.processor_used_cores,
            processor_free_cores: node.processor_free_cores,
            processor_delay_seconds: node.processor_delay_seconds,
            sync_seconds: node.sync_seconds,
            states: node.states,
            waits: all(node.waits),
        }
    }
}

impl From<TopWait> for TopWaitView {
    fn from(wait: TopWait) -> Self {
        Self {
            cause: wait.cause,
            is_limit: wait.is_limit,
            description: wait.description,
            requests: wait.requests,
            rejections_per_second: wait.rejections,
        }
    }
}
