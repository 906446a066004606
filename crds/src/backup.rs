//! `KVBackup`: a backup on request.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::CustomResource;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::cluster::policies::Retention;

/// The desired state of a backup.
#[derive(Debug, Clone, PartialEq, Eq, CustomResource, Serialize, Deserialize, JsonSchema)]
#[kube(
    group = "kv.trilith.dev",
    version = "v1beta1",
    kind = "KVBackup",
    namespaced,
    status = "KVBackupStatus",
    derive = "PartialEq",
    shortname = "kvb",
    category = "all",
    category = "trilith",
    doc = "A backup of a KVCluster in the same namespace, to the store in its spec.backup. It is created once.",
    printcolumn(name = "Cluster", type_ = "string", json_path = ".spec.cluster"),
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
    printcolumn(name = "Backup", type_ = "string", json_path = ".status.id"),
    printcolumn(name = "Size", type_ = "string", json_path = ".status.size"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp")
)]
#[serde(rename_all = "camelCase")]
pub struct KVBackupSpec {
    /// The KVCluster, in the same namespace. Cannot change.
    #[schemars(
        regex(pattern = r"^[a-z]([-a-z0-9]*[a-z0-9])?$"),
        length(min = 1, max = 43),
        extend("x-kubernetes-validations" = [{
            "rule": "self == oldSelf",
            "message": "a backup cannot move to another cluster: create another KVBackup",
        }])
    )]
    pub cluster: String,
    /// What happens to the backup when this resource is deleted: Retain or Delete.
    #[serde(default)]
    pub deletion_policy: Retention,
}

/// The observed state of a backup.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct KVBackupStatus {
    /// The generation of the spec that this status describes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// The conditions Ready, Reconciling and Stalled. Ready means that the backup is complete.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(max = 16),
        extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"])
    )]
    pub conditions: Vec<Condition>,
    /// The id of the backup in the store.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    /// The progress in percent. It is an estimate.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 100))]
    pub percent: Option<i32>,
    /// The time of the data.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub moment: Option<Time>,
    /// The size of all files that the backup needs, in bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes: Option<i64>,
    /// The same size in readable form, such as 1.2 GiB.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub size: Option<String>,
    /// When the backup started.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub started_at: Option<Time>,
    /// When the backup was complete or has failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ended_at: Option<Time>,
}
