//! `KVCluster`: a cluster of storage nodes.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::LocalObjectReference;
use kube::CustomResource;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::switch::Switch;

pub mod backup;
pub mod inherited_metadata;
pub mod listeners;
pub mod pod_template;
pub mod policies;
pub mod pool;
pub mod security;
pub mod setting;
mod size;
pub mod status;

pub use backup::{Backup, Restore};
pub use inherited_metadata::InheritedMetadata;
pub use listeners::{ExternalTrafficPolicy, IpFamilyPolicy, Listeners, Service, ServiceType};
pub use pod_template::{PodMetadata, PodTemplate};
pub use policies::{
    ClaimRetention, ClusterVersion, ImagePullPolicy, LeaderTransferTimeoutAction, MaintenanceWindow,
    Monitoring, NetworkAccess, Rebalance, RebalanceMode, Repair, Retention, Rollout, ServiceAccount, Spread,
    Unavailability, UpdatePolicy, Weekday,
};
pub use pool::{Pool, Storage};
pub use security::{Certificates, EncryptionKey, Security, SecurityMode};
pub use setting::SettingValue;
pub use status::KVClusterStatus;

/// The maximum length of a cluster name. The names of all owned objects begin with it.
pub const MAX_CLUSTER_NAME_LEN: usize = 43;
/// The maximum length of a cluster name and a pool name together. A pod name consists of both and
/// an ordinal, and Kubernetes derives labels from it that are limited to 63 characters.
pub const MAX_CLUSTER_AND_POOL_NAME_LEN: usize = 45;
/// The maximum number of nodes in a cluster.
pub const MAX_NODES: i32 = 100;
/// The name suffix of the headless Service that gives each node its DNS name. Cluster names must
/// not end with it: the client Service of such a cluster would have the name of another cluster's
/// headless Service.
pub const NODES_SUFFIX: &str = "-nodes";

/// The desired state of a cluster.
#[derive(Debug, Clone, PartialEq, CustomResource, Serialize, Deserialize, JsonSchema)]
#[kube(
    group = "kv.trilith.dev",
    version = "v1beta1",
    kind = "KVCluster",
    namespaced,
    status = "KVClusterStatus",
    scale(
        spec_replicas_path = ".spec.replicas",
        status_replicas_path = ".status.replicas",
        label_selector_path = ".status.selector"
    ),
    derive = "PartialEq",
    shortname = "kvc",
    category = "all",
    category = "trilith",
    doc = "A cluster of storage nodes for replicated key-value tables.",
    printcolumn(
        name = "Ready",
        type_ = "string",
        json_path = ".status.readyNodes",
        description = "Ready nodes and declared nodes."
    ),
    printcolumn(
        name = "Survives",
        type_ = "string",
        json_path = ".status.survives",
        description = "The largest failure after which all partitions stay available: Zone, Machine or Nothing."
    ),
    printcolumn(
        name = "Version",
        type_ = "string",
        json_path = ".status.version",
        description = "The version that all nodes run. During an update, the previous version."
    ),
    printcolumn(
        name = "Balanced",
        type_ = "string",
        json_path = r#".status.conditions[?(@.type=="Balanced")].status"#,
        description = "Whether replicas and leaders are balanced across nodes."
    ),
    printcolumn(
        name = "Status",
        type_ = "string",
        json_path = ".status.summary",
        description = "The current operation or problem."
    ),
    printcolumn(
        name = "Image",
        type_ = "string",
        json_path = ".status.currentImage",
        description = "The image that all nodes run. During an update, the previous image.",
        priority = 1
    ),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp")
)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("x-kubernetes-validations" = [
    {
        "rule": "!(has(self.image) && has(self.version))",
        "message": "set image or version, not both: version selects a tag of the operator's own image, image replaces the whole reference",
    },
    {
        "rule": "has(self.security.encryptionKey) == has(oldSelf.security.encryptionKey)",
        "message": "security.encryptionKey can only be set when the cluster is created, because existing files stay as they are: create a new cluster, and copy the data",
    },
    {
        "rule": "!has(self.restore) || has(self.restore.store) || has(self.backup)",
        "message": "restore needs a store: set backup.store or restore.store",
    },
    {
        "rule": "[self.pools.map(p, has(p.replicas) ? p.replicas : 0).sum() + (self.pools.all(p, has(p.replicas)) ? 0 : self.replicas)].all(nodes, nodes >= 1 && nodes <= 100)",
        "message": "a cluster has between 1 and 100 nodes in all pools; to stop all pods and keep the data, set hibernate: Enabled",
    },
    {
        "rule": "self.replicas == oldSelf.replicas || self.pools.exists(p, !has(p.replicas)) || oldSelf.pools.exists(p, !has(p.replicas))",
        "message": "each pool has its own replicas, so spec.replicas and kubectl scale have no effect: change the replicas of a pool, or remove them",
    },
]))]
pub struct KVClusterSpec {
    /// The version to run: a tag of the image that the operator was installed with. If neither
    /// version nor image is set, the cluster runs the image that it last had without them, initially
    /// the operator's default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^[A-Za-z0-9_][A-Za-z0-9_.-]*$"), length(max = 128))]
    pub version: Option<String>,
    /// The full image reference to run instead of a version: registry, repository and tag or
    /// digest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^[^\s]+$"), length(min = 1, max = 512))]
    pub image: Option<String>,
    /// The image pull policy: Always, IfNotPresent or Never.
    #[serde(default)]
    pub image_pull_policy: ImagePullPolicy,
    /// Secrets in this namespace for pulling images.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), extend("x-kubernetes-list-type" = "atomic"))]
    pub image_pull_secrets: Vec<LocalObjectReference>,

    /// Pools of storage nodes with the same configuration. A pool that is removed from this list is
    /// drained before its pods are deleted.
    #[schemars(
        length(min = 1, max = 16),
        extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"])
    )]
    pub pools: Vec<Pool>,
    /// The number of nodes in the pools that have no replicas of their own. It is divided evenly
    /// among them. kubectl scale and autoscalers change this field.
    #[serde(default = "default_replicas")]
    #[schemars(range(min = 0, max = 100))]
    pub replicas: i32,
    /// How strictly nodes are spread over zones and machines: Preferred starts a node also if it
    /// has to share a machine. Required does not start it then. Nodes that already run are not
    /// restarted. Pools with their own topologySpreadConstraints are not affected.
    #[serde(default)]
    pub spread: Spread,

    /// Encryption and authentication.
    #[serde(default)]
    pub security: Security,
    /// Backups of the cluster. A cluster without tables first restores the newest data of its namespace and
    /// name, if the store has any. It is not Ready until then. Default: none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<Backup>,
    /// Selects other data than the newest of this namespace and name: an earlier state, another store, or
    /// none. It never replaces tables.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore: Option<Restore>,
    /// Listeners for clients, and their Service.
    #[serde(default)]
    pub listeners: Listeners,
    /// Settings of the storage nodes by name, such as compression: zstd. If a node cannot apply a
    /// changed setting at runtime, the nodes are restarted one at a time.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend(
        "maxProperties" = 64,
        "x-kubernetes-validations" = [{
            "rule": "self.all(k, !(k in ['data', 'name', 'zone', 'host', 'join', 'port_offset', 'exit_with_parent', 'backup_name', 'backup_store', 'backup_credentials', 'backup_schedule', 'backup_keep', 'backup_test_schedule', 'certificates', 'encryption_key', 'security', 'plaintext_clients', 'snapshot_bytes_per_second', 'rebalance']) && !k.startsWith('listen_') && !k.startsWith('advertise_'))",
            "message": "data, name, zone, host, join, port_offset, exit_with_parent, backup_name, listen_* and advertise_* are set by the operator; for the store, credentials, schedules and retention of backups use spec.backup, for certificates, encryption_key, security and plaintext_clients spec.security, for rebalance and snapshot_bytes_per_second spec.rebalance",
        }],
    ))]
    pub config: BTreeMap<String, SettingValue>,

    /// Enabled creates a PodDisruptionBudget that lets Kubernetes evict at most one node at a time,
    /// and none while a partition would lose its quorum. With local volumes, an eviction needs a
    /// cordon, and waits until the replicas have moved. A single node with a network volume has no budget.
    #[serde(default = "Switch::on")]
    pub pod_disruption_budget: Switch,
    /// How nodes are restarted for updates.
    #[serde(default)]
    pub updates: UpdatePolicy,
    /// Enabled stops all pods and keeps all volume claims. Disabled starts the pods again. The
    /// declared pools do not change.
    #[serde(default)]
    pub hibernate: Switch,
    /// How replicas and leaders are balanced across nodes.
    #[serde(default)]
    pub rebalance: Rebalance,
    /// When nodes are replaced.
    #[serde(default)]
    pub repair: Repair,
    /// What happens to the volume claims of removed nodes.
    #[serde(default)]
    pub claim_retention: ClaimRetention,
    /// How metrics are collected.
    #[serde(default)]
    pub monitoring: Monitoring,
    /// Which peers may connect to the nodes.
    #[serde(default)]
    pub network_policy: NetworkAccess,
    /// The ServiceAccount of the pods.
    #[serde(default)]
    pub service_account: ServiceAccount,
    /// Labels and annotations for all objects that the operator creates for this cluster, including
    /// pods, volume claims and the Secrets of users. A change also applies to existing objects, and
    /// restarts no nodes.
    #[serde(default, skip_serializing_if = "pod_template::is_default")]
    pub inherited_metadata: InheritedMetadata,
}

impl KVClusterSpec {
    /// A spec with these pools and the schema's defaults.
    pub fn of_pools(pools: Vec<Pool>) -> Self {
        Self {
            version: None,
            image: None,
            image_pull_policy: ImagePullPolicy::default(),
            image_pull_secrets: Vec::new(),
            pools,
            replicas: default_replicas(),
            spread: Spread::default(),
            security: Security::default(),
            backup: None,
            restore: None,
            listeners: Listeners::default(),
            config: BTreeMap::new(),
            pod_disruption_budget: Switch::Enabled,
            updates: UpdatePolicy::default(),
            hibernate: Switch::Disabled,
            rebalance: Rebalance::default(),
            repair: Repair::default(),
            claim_retention: ClaimRetention::default(),
            monitoring: Monitoring::default(),
            network_policy: NetworkAccess::default(),
            service_account: ServiceAccount::default(),
            inherited_metadata: InheritedMetadata::default(),
        }
    }
}

fn default_replicas() -> i32 {
    3
}
