//! The result of the validation: types that cannot hold an invalid cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use crds::cluster::{
    ClaimRetention, ClusterVersion, ImagePullPolicy, InheritedMetadata, Listeners, NetworkAccess, Pool,
    RebalanceMode, Security, ServiceAccount, SettingValue, Spread,
};
use k8s_openapi::api::core::v1::LocalObjectReference;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use placement::ClusterId;

use super::RestoreSources;
use crate::cluster::windows::Windows;

/// A validated cluster.
#[expect(clippy::struct_excessive_bools, reason = "they are independent choices")]
#[derive(Debug, Clone, PartialEq)]
pub struct ValidCluster {
    /// The name: a DNS label that is short enough to append pool names.
    pub name: String,
    pub namespace: String,
    /// The UID of the `KVCluster`. It becomes the id of a new cluster, unless existing claims carry
    /// another id.
    pub uid: ClusterId,
    /// The owner reference for all objects of the cluster.
    pub owner: OwnerReference,
    /// The generation of the spec.
    pub generation: i64,
    /// The image of the nodes.
    pub image: String,
    pub image_pull_policy: ImagePullPolicy,
    pub image_pull_secrets: Vec<LocalObjectReference>,
    /// The pools in the order of the spec. Names are unique, and at least one pool has replicas.
    pub pools: Vec<ValidPool>,
    /// The names of the pools that the scale subresource changes.
    pub scaled_pools: Vec<String>,
    /// How strictly the nodes are spread.
    pub spread: Spread,
    /// Encryption and authentication.
    pub security: Security,
    /// Whether nodes require security from their first second on. The controller leaves this out while the
    /// other nodes do not yet.
    pub starts_secure: bool,
    /// The Secret with the credentials of backup stores.
    pub backup_credentials: Option<String>,
    /// Where the cluster gets its data from.
    pub restore: Option<RestoreSources>,
    /// The listeners for clients, and their Service.
    pub listeners: Listeners,
    /// Settings that nodes read when they start. The operator sets none of them itself.
    pub config: BTreeMap<String, Setting>,
    /// Settings that nodes apply at runtime.
    pub runtime_settings: BTreeMap<String, String>,
    /// Whether there is a `PodDisruptionBudget`.
    pub disruption_budget: bool,
    /// How nodes are restarted for updates.
    pub updates: Updates,
    /// The request to restart all nodes. Each value is a new request.
    pub restarted_at: Option<String>,
    /// The nodes whose processes must not run.
    pub fence: Fence,
    /// Whether all pods are stopped.
    pub hibernate: bool,
    /// How replicas and leaders are balanced.
    pub rebalance: Rebalancing,
    /// How long a node must be gone before it is replaced. None: it is never replaced.
    pub repair_after: Option<Duration>,
    /// What happens to claims that are no longer needed.
    pub claim_retention: ClaimRetention,
    /// The `ServiceMonitor`, if it is enabled.
    pub service_monitor: Option<ServiceMonitoring>,
    /// Which peers may connect.
    pub network_policy: NetworkAccess,
    /// The `ServiceAccount` of the pods.
    pub service_account: ServiceAccount,
    /// The labels and annotations for all objects.
    pub inherited_metadata: InheritedMetadata,
    /// Whether the operator may only update the status.
    pub paused: bool,
}

/// A validated pool.
#[derive(Debug, Clone, PartialEq)]
pub struct ValidPool {
    /// The declared number of nodes.
    pub replicas: u32,
    /// The size of each volume in bytes.
    pub storage_bytes: u64,
    /// The size in bytes up to which full volumes grow.
    pub max_storage_bytes: Option<u64>,
    /// The declared pool, with its effective resources.
    pub spec: Pool,
}

/// The value of a setting. Strings that contain a number or a boolean are converted, because node
/// settings are typed.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
#[serde(untagged)]
pub enum Setting {
    /// A boolean.
    Bool(bool),
    /// An integer.
    Number(i64),
    Text(String),
}

/// How nodes are restarted for updates.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Updates {
    /// Whether no node is restarted.
    pub paused: bool,
    /// When nodes that work may be restarted.
    pub windows: Windows,
    /// How long a restarted node may take to become ready.
    pub timeout: Duration,
    /// Whether a node may be restarted while it has leaders.
    pub proceed_with_leaders: bool,
    /// Whether a restart may make partitions with one replica unavailable.
    pub allow_single_replica: bool,
    /// How the cluster version is raised.
    pub cluster_version: ClusterVersion,
}

/// The nodes whose processes must not run, although their pods do.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Fence {
    /// The names of the nodes.
    pub nodes: BTreeSet<String>,
    /// Whether it applies to all nodes.
    pub all: bool,
    /// Whether partitions may lose their quorum.
    pub forced: bool,
}

/// How replicas and leaders are balanced.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rebalancing {
    /// How moves are started.
    pub mode: RebalanceMode,
    /// The maximum number of moves that the operator starts at once.
    pub concurrent_moves: u32,
    /// The rate limit of each node for sending replicas, in bytes per second; 0 means unlimited.
    pub bytes_per_second: u64,
    /// The id of the approved plan.
    pub approved_plan: Option<String>,
}

/// The settings of a `ServiceMonitor`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServiceMonitoring {
    /// The scrape interval, in the notation of Prometheus.
    pub interval: String,
    /// The labels for the selector of a Prometheus.
    pub labels: BTreeMap<String, String>,
}

impl ValidCluster {
    /// The pool with this name.
    pub fn pool(&self, name: &str) -> Option<&ValidPool> {
        self.pools.iter().find(|pool| pool.spec.name == name)
    }

    /// The declared number of nodes.
    pub fn nodes(&self) -> u32 {
        self.pools.iter().map(|pool| pool.replicas).sum()
    }
}

impl Fence {
    /// Whether the process of this node must not run.
    pub fn includes(&self, node: &str) -> bool {
        self.all || self.nodes.contains(node)
    }
}

/// Parses the value of the annotation. The names of nodes have hyphens, so they differ from the
/// words.
impl From<&str> for Fence {
    fn from(text: &str) -> Self {
        let mut fence = Self::default();
        for word in text.split(',').map(str::trim).filter(|word| !word.is_empty()) {
            match word {
                "all" => fence.all = true,
                "force" => fence.forced = true,
                name => {
                    fence.nodes.insert(name.to_owned());
                }
            }
        }
        fence
    }
}

impl fmt::Display for Setting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Bool(truth) => f.write_str(if *truth { "on" } else { "off" }),
            Self::Number(number) => number.fmt(f),
            Self::Text(text) => text.fmt(f),
        }
    }
}

impl TryFrom<&SettingValue> for Setting {
    /// What is wrong with the value.
    type Error = String;

    fn try_from(value: &SettingValue) -> Result<Self, String> {
        match value {
            SettingValue::Number(number) => Ok(Self::Number(*number)),
            SettingValue::Text(text) => Ok(match (text.parse(), text.parse()) {
                (Ok(number), _) => Self::Number(number),
                (_, Ok(truth)) => Self::Bool(truth),
                _ => Self::Text(text.clone()),
            }),
            SettingValue::Other(other) => {
                Err(format!("{other} is neither a 64-bit integer nor a string: put it in quotes"))
            }
        }
    }
}
