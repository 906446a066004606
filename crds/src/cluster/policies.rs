//! Policies: which changes the operator may make to a cluster, and when.

use std::collections::BTreeMap;

use k8s_openapi::api::networking::v1::NetworkPolicyPeer;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::byte_quantity::ByteQuantity;
use crate::switch::Switch;
use crate::time_span::TimeSpan;

/// When the kubelet pulls an image.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum ImagePullPolicy {
    /// Each time a pod starts.
    Always,
    /// If the machine does not have the image.
    #[default]
    IfNotPresent,
    /// Never: the machine must already have the image.
    Never,
}

/// How nodes are restarted for updates. Nodes are restarted one at a time, each only after the
/// previous one has caught up.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct UpdatePolicy {
    /// Auto restarts nodes that need it. Paused restarts and replaces no nodes for a change, even
    /// in the middle of an update.
    #[serde(default)]
    pub rollout: Rollout,
    /// When nodes may be restarted for changes of the spec, or on request. Default: at any time. Nodes
    /// that do not work are restarted and replaced at any time.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), extend("x-kubernetes-list-type" = "atomic"))]
    pub windows: Vec<MaintenanceWindow>,
    /// How long a restarted node may take to become ready. After that the change is rolled back. The
    /// time in which a node opens its data does not count.
    #[serde(default = "timeout")]
    pub timeout: TimeSpan,
    /// What to do with a node if its leaders could not be transferred in time: Wait indefinitely,
    /// or Proceed and let its partitions elect new leaders, which makes them unavailable for about
    /// a second.
    #[serde(default)]
    pub on_leader_transfer_timeout: LeaderTransferTimeoutAction,
    /// What a restart may make unavailable: None, or SingleReplica for tables with one replica.
    /// With None, a node that holds the only replica of a partition is not restarted.
    #[serde(default)]
    pub allow_unavailable: Unavailability,
    /// Auto raises the cluster version (the version of the data formats and of the protocol between
    /// nodes) once all nodes support a newer one. After that, older releases cannot join the
    /// cluster. Keep leaves the cluster version unchanged, so that a downgrade stays possible.
    #[serde(default)]
    pub cluster_version: ClusterVersion,
}

impl Default for UpdatePolicy {
    fn default() -> Self {
        Self {
            rollout: Rollout::default(),
            windows: Vec::new(),
            timeout: timeout(),
            on_leader_transfer_timeout: LeaderTransferTimeoutAction::default(),
            allow_unavailable: Unavailability::default(),
            cluster_version: ClusterVersion::default(),
        }
    }
}

/// Whether nodes are restarted for updates.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Rollout {
    /// Nodes that need a restart are restarted.
    #[default]
    Auto,
    /// No nodes are restarted or replaced for a change.
    Paused,
}

/// A weekly time in which nodes may be restarted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MaintenanceWindow {
    /// The days on which the window opens. Default: every day.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 7), extend("x-kubernetes-list-type" = "set"))]
    pub days: Vec<Weekday>,
    /// When the window opens, in UTC, such as 02:00.
    #[schemars(regex(pattern = r"^([01][0-9]|2[0-3]):[0-5][0-9]$"), length(max = 5))]
    pub start: String,
    /// How long the window stays open.
    pub duration: TimeSpan,
}

/// A day of the week.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Weekday {
    /// The first day.
    Monday,
    /// The second day.
    Tuesday,
    /// The third day.
    Wednesday,
    /// The fourth day.
    Thursday,
    /// The fifth day.
    Friday,
    /// The sixth day.
    Saturday,
    /// The seventh day.
    Sunday,
}

impl Weekday {
    /// All days, from Monday on.
    pub const ALL: [Self; 7] = [
        Self::Monday,
        Self::Tuesday,
        Self::Wednesday,
        Self::Thursday,
        Self::Friday,
        Self::Saturday,
        Self::Sunday,
    ];
}

/// What to do with a node if its leaders could not be transferred in time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum LeaderTransferTimeoutAction {
    /// Wait until they have been transferred.
    #[default]
    Wait,
    /// Restart the node anyway, if its partitions keep a quorum.
    Proceed,
}

/// What a restart may make unavailable.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Unavailability {
    /// Nothing.
    #[default]
    None,
    /// Partitions with one replica.
    SingleReplica,
}

/// How the cluster version is raised.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum ClusterVersion {
    /// By the operator, as soon as all nodes support a newer one.
    #[default]
    Auto,
    /// Only by `trilith cluster version --raise`.
    Keep,
}

/// How strictly nodes are spread over zones and machines.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Spread {
    /// As evenly as possible. If there is no other place, nodes share a machine.
    #[default]
    Preferred,
    /// Evenly. A node that would have to share a machine is not started.
    Required,
}

/// How replicas and leaders are balanced across nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Rebalance {
    /// Auto executes planned moves, and replaces a node that shares its machine although another
    /// one is free. Manual shows the plan in the status and waits for the annotation
    /// kv.trilith.dev/approved-plan with the id of the plan. Disabled makes no moves and no
    /// splits for the balance.
    #[serde(default)]
    pub mode: RebalanceMode,
    /// The maximum number of moves that the operator starts at once. It does not limit the drain
    /// of a node.
    #[serde(default = "concurrent_moves")]
    #[schemars(range(min = 1, max = 64))]
    pub concurrent_moves: i32,
    /// The rate limit of each node for sending replicas to other nodes, in bytes per second. 0
    /// means unlimited.
    #[serde(default = "bytes_per_second")]
    pub bytes_per_second: ByteQuantity,
}

impl Default for Rebalance {
    fn default() -> Self {
        Self {
            mode: RebalanceMode::default(),
            concurrent_moves: concurrent_moves(),
            bytes_per_second: bytes_per_second(),
        }
    }
}

/// How moves are started. There is no `Off`, because YAML parses an unquoted `Off` as a boolean.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum RebalanceMode {
    /// By the operator.
    #[default]
    Auto,
    /// By the operator, after a user has approved the plan.
    Manual,
    /// Not at all.
    Disabled,
}

/// When nodes are replaced.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Repair {
    /// Enabled replaces a node that does not serve, or cannot stay on its machine or volume, also after a
    /// change of the spec: a node is added, the replicas move, and the old node is removed. Disabled does not.
    #[serde(default = "Switch::on")]
    pub mode: Switch,
    /// How long a node may not serve before it is replaced. Its machine may have a taint, or lack a
    /// selected label, for as long.
    #[serde(default = "repair_delay")]
    pub delay: TimeSpan,
}

impl Default for Repair {
    fn default() -> Self {
        Self { mode: Switch::Enabled, delay: repair_delay() }
    }
}

/// What happens to the volume claims of removed nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClaimRetention {
    /// For nodes that were removed after all their replicas had moved, in a scale-down or a replacement:
    /// Delete or Retain. A kept claim is never used again.
    #[serde(default = "when_scaled")]
    pub when_scaled: Retention,
    /// For all nodes when the KVCluster is deleted: Retain or Delete. With Retain, a new KVCluster
    /// of the same name uses the existing data.
    #[serde(default)]
    pub when_deleted: Retention,
}

impl Default for ClaimRetention {
    fn default() -> Self {
        Self { when_scaled: when_scaled(), when_deleted: Retention::Retain }
    }
}

/// What happens to data that is no longer referenced.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Retention {
    /// It is kept.
    #[default]
    Retain,
    /// It is deleted.
    Delete,
}

/// How metrics are collected.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Monitoring {
    /// Enabled creates a ServiceMonitor for the Prometheus operator, once its
    /// CustomResourceDefinition is installed.
    #[serde(default)]
    pub service_monitor: Switch,
    /// The scrape interval.
    #[serde(default = "scrape_interval")]
    pub interval: TimeSpan,
    /// Labels of the ServiceMonitor, for the selector of a Prometheus.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 32))]
    pub labels: BTreeMap<String, String>,
}

impl Default for Monitoring {
    fn default() -> Self {
        Self { service_monitor: Switch::Disabled, interval: scrape_interval(), labels: BTreeMap::new() }
    }
}

/// Which peers may connect to the nodes.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NetworkAccess {
    /// Enabled creates a NetworkPolicy that admits only nodes, the operator and the peers in
    /// clients and collectors. The network plugin must support it.
    #[serde(default)]
    pub mode: Switch,
    /// Peers that may connect to the client ports. Default: all pods in this namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32), extend("x-kubernetes-list-type" = "atomic"))]
    pub clients: Option<Vec<NetworkPolicyPeer>>,
    /// Peers that may collect metrics if monitoring.serviceMonitor is Enabled. Metrics and the REST
    /// API share a port, so these peers have full access to the data. Default: Prometheus pods of
    /// the Prometheus operator, in any namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32), extend("x-kubernetes-list-type" = "atomic"))]
    pub collectors: Option<Vec<NetworkPolicyPeer>>,
}

/// The ServiceAccount of the pods. They do not use the Kubernetes API and get no token.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("x-kubernetes-validations" = [{
    "rule": "!(has(self.name) && has(self.annotations))",
    "message": "set name or annotations, not both: the operator does not change the annotations of an existing ServiceAccount",
}]))]
pub struct ServiceAccount {
    /// The name of an existing ServiceAccount. Default: the operator creates one with the name of
    /// the cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub name: Option<String>,
    /// Annotations of the ServiceAccount that the operator creates.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 32))]
    pub annotations: BTreeMap<String, String>,
}

fn timeout() -> TimeSpan {
    TimeSpan::new("10m")
}

fn concurrent_moves() -> i32 {
    2
}

fn bytes_per_second() -> ByteQuantity {
    ByteQuantity::new("100Mi")
}

fn when_scaled() -> Retention {
    Retention::Delete
}

fn repair_delay() -> TimeSpan {
    TimeSpan::new("10m")
}

fn scrape_interval() -> TimeSpan {
    TimeSpan::new("30s")
}
