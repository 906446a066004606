//! `KVTable`: a table of a cluster.

use kube::CustomResource;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::cluster::policies::Retention;
use crate::time_span::TimeSpan;

pub mod history;
pub mod index;
pub mod quota;
pub mod restore;
pub mod splitting;
pub mod status;
pub mod transactions;
pub mod values;

pub use history::{History, HistoryRetention};
pub use index::{Index, IndexType};
pub use quota::Quota;
pub use restore::TableRestore;
pub use splitting::Splitting;
pub use status::KVTableStatus;
pub use transactions::Transactions;
pub use values::{ValueConstraint, Values};

/// The desired state of a table.
#[derive(Debug, Clone, PartialEq, Eq, CustomResource, Serialize, Deserialize, JsonSchema)]
#[kube(
    group = "kv.trilith.dev",
    version = "v1beta1",
    kind = "KVTable",
    namespaced,
    status = "KVTableStatus",
    derive = "PartialEq",
    shortname = "kvt",
    category = "all",
    category = "trilith",
    doc = "A replicated key-value table in a KVCluster of the same namespace.",
    printcolumn(name = "Cluster", type_ = "string", json_path = ".spec.cluster"),
    printcolumn(name = "Partitions", type_ = "integer", json_path = ".status.partitions"),
    printcolumn(name = "Replicas", type_ = "integer", json_path = ".spec.replicas"),
    printcolumn(
        name = "Size",
        type_ = "string",
        json_path = ".status.size",
        description = "The approximate size of the data, without replication."
    ),
    printcolumn(
        name = "Keys",
        type_ = "integer",
        json_path = ".status.keys",
        description = "The number of keys. It is an estimate if status.keyCount is Estimated."
    ),
    printcolumn(
        name = "Ready",
        type_ = "string",
        json_path = r#".status.conditions[?(@.type=="Ready")].status"#
    ),
    printcolumn(
        name = "Reason",
        type_ = "string",
        json_path = r#".status.conditions[?(@.type=="Ready")].reason"#,
        priority = 1
    ),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp")
)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("x-kubernetes-validations" = [
    {
        "rule": "self.partitions <= self.buckets",
        "message": "a table cannot have more partitions than buckets: each partition owns whole buckets",
    },
    {
        "rule": "!has(self.split) || !has(self.split.upTo) || self.partitions <= self.split.upTo",
        "message": "split.upTo is the maximum number of partitions, so it cannot be lower than partitions",
    },
    {
        "rule": "!has(self.transactions) || self.transactions != 'AnyKeys' || (self.partitions == 1 && (!has(self.split) || !has(self.split.upTo) || self.split.upTo == 1))",
        "message": "transactions: AnyKeys keeps the table in one partition: use OneSlot for more partitions",
    },
    {
        "rule": "has(self.name) == has(oldSelf.name) && (!has(self.name) || self.name == oldSelf.name)",
        "message": "the name of a table cannot change: create another KVTable",
    },
]))]
pub struct KVTableSpec {
    /// The KVCluster that stores the table, in the same namespace. Cannot change.
    #[schemars(
        regex(pattern = r"^[a-z]([-a-z0-9]*[a-z0-9])?$"),
        length(min = 1, max = 43),
        extend("x-kubernetes-validations" = [{
            "rule": "self == oldSelf",
            "message": "a table cannot move to another cluster: create another KVTable there",
        }])
    )]
    pub cluster: String,
    /// The name of the table for clients. Cannot change. Default: the name of this resource.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^[A-Za-z0-9_][A-Za-z0-9_.-]*$"), length(min = 1, max = 128))]
    pub name: Option<String>,
    /// Creates a missing table from a backup, {} for the newest saved state. A table that exists is not
    /// changed. Any other value than {} applies only if it is set while the table is missing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore: Option<TableRestore>,
    /// The minimum number of partitions. Each has its own leader. The cluster splits a partition when
    /// its leader needs more processor time than its node has, and merges quiet ones.
    #[serde(default = "partitions")]
    #[schemars(range(min = 1, max = 1024))]
    pub partitions: i32,
    /// The number of buckets that keys are hashed to: a power of two. It is the maximum number of
    /// partitions. Cannot change.
    #[serde(default = "buckets")]
    #[schemars(extend(
        "enum" = [1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 1024],
        "x-kubernetes-validations" = [{
            "rule": "self == oldSelf",
            "message": "the number of buckets cannot change, because keys are stored by bucket: create another table and copy the data",
        }],
    ))]
    pub buckets: i32,
    /// The number of replicas of each partition: 1, 3, 5 or 7. With 3, one can fail; with 5, two
    /// can fail.
    #[serde(default = "replicas")]
    #[schemars(extend("enum" = [1, 3, 5, 7]))]
    pub replicas: i32,
    /// The TTL of items that are written without one, such as 24h. Default: items do not expire.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub default_ttl: Option<TimeSpan>,
    /// How long the table keeps its changes for watchers. History starts with the first watch.
    #[serde(default)]
    pub history: History,
    /// Constraints on the values of the table.
    #[serde(default)]
    pub values: Values,
    /// Each read extends the remaining TTL of an expiring item to at least this time, such as 30m.
    /// Default: reads do not change the TTL.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub touch_on_read: Option<TimeSpan>,
    /// Limits for the stored bytes and the operations per second. Default: none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quota: Option<Quota>,
    /// The keys that a transaction may use together: OneSlot, or AnyKeys, which merges the table into one
    /// partition. Default: an existing table is not changed. A new one gets AnyKeys if its name is default or
    /// a number and neither partitions nor split.upTo is above 1, and otherwise OneSlot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub transactions: Option<Transactions>,
    /// Secondary indexes over JSON values. A new index is built while the table is in use. The
    /// status shows its progress.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(max = 16),
        extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"])
    )]
    pub indexes: Vec<Index>,
    /// How far partitions are split by load and size.
    #[serde(default)]
    pub split: Splitting,
    /// What happens to the table when this resource is deleted: Retain or Delete.
    #[serde(default)]
    pub deletion_policy: Retention,
}

impl KVTableSpec {
    /// A table of this cluster with the schema's defaults.
    pub fn of_cluster(cluster: &str) -> Self {
        Self {
            cluster: cluster.to_owned(),
            name: None,
            restore: None,
            partitions: partitions(),
            buckets: buckets(),
            replicas: replicas(),
            default_ttl: None,
            history: History::default(),
            values: Values::default(),
            touch_on_read: None,
            quota: None,
            transactions: None,
            indexes: Vec::new(),
            split: Splitting::default(),
            deletion_policy: Retention::Retain,
        }
    }
}

impl KVTable {
    /// The name of the table for clients.
    pub fn table_name(&self) -> &str {
        let own = self.metadata.name.as_deref().unwrap_or_default();
        self.spec.name.as_deref().unwrap_or(own)
    }
}

fn partitions() -> i32 {
    1
}

fn buckets() -> i32 {
    64
}

fn replicas() -> i32 {
    3
}
