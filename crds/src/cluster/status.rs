//! The status of a cluster. It is derived state: with a valid spec, the operator can rebuild all of it.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The maximum number of partitions listed in a status.
pub const MAX_LISTED_PARTITIONS: usize = 32;
/// The maximum number of moves listed in a status.
pub const MAX_LISTED_MOVES: usize = 20;

/// The observed state of a cluster.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct KVClusterStatus {
    /// The generation of the spec that this status describes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// The conditions Ready, Reconciling, Stalled, Available, Degraded, FaultTolerant, Balanced, Secure
    /// and BackedUp, and Restored if spec.backup or spec.restore was set.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(max = 16),
        extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"])
    )]
    pub conditions: Vec<Condition>,
    /// The current operation or problem, in a few words.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub summary: Option<String>,
    /// What the replacement of a CA waits for. Absent: none is in progress.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ca_rotation: Option<String>,
    /// The id of the cluster. All its volume claims carry it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster_id: Option<String>,
    /// The image for all nodes. If the spec sets none, it was chosen once, so that an operator
    /// upgrade restarts no nodes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub image: Option<String>,
    /// The image that all nodes run. During an update, the previous image.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub current_image: Option<String>,
    /// The version that all nodes run. During an update, the previous version.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// The version of the data formats and of the protocol between nodes.
    /// `spec.updates.clusterVersion` controls when it is raised.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster_version: Option<i64>,
    /// Ready nodes and declared nodes, such as 3/3.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ready_nodes: Option<String>,
    /// The largest failure after which all partitions keep a majority: Zone, Machine or Nothing.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub survives: Option<Survives>,
    /// The number of existing nodes in the pools that share spec.replicas.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replicas: Option<i32>,
    /// The label selector for the pods of these pools. Autoscalers read their metrics.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub selector: Option<String>,
    /// The leader of the meta group.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub meta_leader: Option<String>,
    /// The pools, including removed pools that are still being drained.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(max = 64),
        extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"])
    )]
    pub pools: Vec<PoolStatus>,
    /// The nodes, by name.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(max = 200),
        extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"])
    )]
    pub nodes: Vec<NodeStatus>,
    /// A summary of all partitions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub partitions: Option<Partitions>,
    /// The current operation on the cluster. There is at most one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub operation: Option<Operation>,
    /// The rebalancing plan that waits for approval.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub proposed_plan: Option<ProposedPlan>,
    /// The last change that was rolled back, because a node did not become ready with it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rolled_back: Option<RolledBack>,
    /// When the frequently changing metrics (leaders, replicas, bytes) were read. They are updated
    /// at most once a minute.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub metrics_updated_at: Option<Time>,
}

/// The largest failure after which all partitions keep a majority.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub enum Survives {
    /// The loss of one machine can make partitions unavailable.
    Nothing,
    /// The loss of any one machine.
    Machine,
    /// The loss of any one zone.
    Zone,
}

/// The status of a pool.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PoolStatus {
    /// The name of the pool.
    pub name: String,
    /// The number of declared nodes; 0 if the pool was removed from the spec.
    pub declared: i32,
    /// The number of existing nodes.
    pub replicas: i32,
    /// The number of ready nodes.
    pub ready: i32,
    /// The number of nodes that run with the current spec.
    pub updated: i32,
}

/// The status of a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NodeStatus {
    /// The name of the node's pod.
    pub name: String,
    /// The id of the node. The id of a removed node is never reused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    /// The pool of the node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pool: Option<String>,
    /// The lifecycle state of the node.
    pub state: NodeState,
    /// The zone of the node's machine.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    /// The machine that the node runs on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
    /// The version that the node runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// The number of partitions whose leader is on this node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leaders: Option<i64>,
    /// The number of replicas on this node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replicas: Option<i64>,
    /// Used disk space in bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk_used_bytes: Option<i64>,
    /// Total disk space in bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk_total_bytes: Option<i64>,
    /// The problem of the node, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}

/// The lifecycle state of a node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum NodeState {
    /// The node has not joined the cluster yet.
    Joining,
    /// The node has joined and holds data.
    Serving,
    /// The node is being drained.
    Draining,
    /// The node is empty according to the data plane, and can be removed.
    Drained,
    /// The node was removed from the cluster. Its id is never reused.
    Removed,
    /// The node has joined, but does not respond.
    Lost,
    /// The process of the node does not run, because the annotation kv.trilith.dev/fenced names it.
    Fenced,
    /// The state could not be determined. Such a node is never treated as empty.
    #[default]
    Unknown,
}

/// A summary of all partitions.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Partitions {
    /// The number of partitions.
    pub total: i64,
    /// The number of partitions without a leader. They serve only stale reads.
    pub without_leader: i64,
    /// The number of partitions with fewer live replicas than declared.
    pub under_replicated: i64,
    /// The ids of unhealthy partitions, at most 32.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32), extend("x-kubernetes-list-type" = "atomic"))]
    pub unhealthy: Vec<i64>,
}

/// An operation on the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Operation {
    /// The kind of the operation.
    pub kind: OperationKind,
    /// The current step, or what the operation waits for.
    pub step: String,
    /// The node that the current step affects.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// The number of finished moves.
    pub moves_done: i64,
    /// The number of remaining moves.
    pub moves_left: i64,
    /// Current and next moves, at most 20.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 20), extend("x-kubernetes-list-type" = "atomic"))]
    pub moves: Vec<String>,
    /// When the operation started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub started_at: Option<Time>,
}

/// The kinds of operations, by descending priority. Only one runs at a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub enum OperationKind {
    /// The processes of nodes are being stopped or started again, as the annotation
    /// kv.trilith.dev/fenced requests.
    Fence,
    /// The cluster is being created.
    Create,
    /// Nodes are being replaced.
    Repair,
    /// The objects of removed nodes are deleted.
    CleanUp,
    /// Nodes are being drained and removed.
    ScaleDown,
    /// Nodes are being added.
    ScaleUp,
    /// Nodes are being restarted for an update.
    Roll,
    /// Replicas and leaders are being rebalanced.
    Rebalance,
    /// The pods are being stopped. Their claims are kept.
    Hibernate,
    /// The cluster is being deleted.
    Delete,
}

/// A rebalancing plan that waits for approval.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ProposedPlan {
    /// The id of the plan. To approve it, set the annotation kv.trilith.dev/approved-plan to this
    /// id. Every plan has its own id.
    pub id: String,
    /// The number of moves in the plan.
    pub total_moves: i64,
    /// The first moves of the plan, at most 20.
    #[schemars(length(max = 20), extend("x-kubernetes-list-type" = "atomic"))]
    pub moves: Vec<String>,
}

/// A change that was rolled back.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RolledBack {
    /// The pool whose change was rolled back.
    pub pool: String,
    /// The pod that was rejected or did not become ready. It was restarted with the last good template.
    pub pod: String,
    /// Why the pod did not become ready, with its last log lines if it crashed.
    pub message: String,
}
