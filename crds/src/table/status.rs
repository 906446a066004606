//! The status of a table.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::TableRestore;

/// The observed state of a table.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct KVTableStatus {
    /// The generation of the spec that this status describes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// The conditions Ready, Reconciling, Stalled and Degraded.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(max = 16),
        extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"])
    )]
    pub conditions: Vec<Condition>,
    /// The name of the table for clients.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// The id of the table in its cluster. Ids are never reused. It stays if the table is dropped.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub table_id: Option<i64>,
    /// If the table is from a backup: the restored time, the number of items, and what was left out.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restored: Option<String>,
    /// The value of spec.restore when the table last existed. It does not bring back old data again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_restore: Option<TableRestore>,
    /// The number of partitions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub partitions: Option<i64>,
    /// The number of partitions with a leader and all replicas.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub healthy_partitions: Option<i64>,
    /// Unhealthy partitions, at most 32.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(max = 32),
        extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["id"])
    )]
    pub unhealthy_partitions: Vec<UnhealthyPartition>,
    /// The limits of the change history: time, and bytes in each partition.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub history: Option<String>,
    /// The keys that a transaction may use together: OneSlot or AnyKeys.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub transactions: Option<super::Transactions>,
    /// The status of each index.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(max = 16),
        extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"])
    )]
    pub indexes: Vec<IndexStatus>,
    /// The approximate size of the data in bytes, without replication.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes: Option<i64>,
    /// The same size in readable form, such as 1.2 GiB.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub size: Option<String>,
    /// The number of keys.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keys: Option<i64>,
    /// Whether the number of keys is Exact or Estimated. In partitions with more than 100,000 keys or
    /// 256 MiB, it is estimated.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_count: Option<KeyCount>,
    /// The number of operations of clients that succeeded since the start of each node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub operations: Option<i64>,
    /// When the frequently changing metrics (bytes, size, keys and operations) were read. They are
    /// updated at most once a minute.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub metrics_updated_at: Option<Time>,
}

/// How the number of keys was determined.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum KeyCount {
    /// All keys were counted.
    Exact,
    /// The keys of large partitions are estimated.
    Estimated,
}

/// The status of an index.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct IndexStatus {
    /// The name of the index in queries.
    pub name: String,
    /// Building, Ready or Failed.
    pub state: IndexState,
    /// The build progress in percent.
    #[schemars(range(min = 0, max = 100))]
    pub percent: i32,
    /// Why the index could not be built.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<String>,
}

/// Whether an index can be queried.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum IndexState {
    /// Not yet: existing items are still being indexed.
    Building,
    /// The index can be queried.
    Ready,
    /// Never: an existing item violates the index.
    Failed,
}

/// An unhealthy partition.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct UnhealthyPartition {
    /// The id of the partition.
    pub id: i64,
    /// The node with the partition's leader, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader: Option<String>,
    /// The number of live replicas.
    pub live_replicas: i32,
    /// The problem of the partition.
    pub problem: String,
}
