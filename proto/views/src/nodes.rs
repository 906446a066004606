//! Nodes.

use std::collections::BTreeMap;

use bytes::Bytes;
use proto::v1::{CanRestartResponse, DrainStatus, NodeEntry, NodeState, NodeStatus};
use serde::Serialize;
use utoipa::ToSchema;

use crate::{id, non_empty, seconds};

/// A list of nodes.
#[derive(Debug, Serialize, ToSchema)]
pub struct Nodes {
    /// All nodes except removed ones.
    pub nodes: Vec<NodeView>,
}

/// A node.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Node)]
#[serde(rename_all = "camelCase")]
#[expect(clippy::struct_excessive_bools, reason = "each is a member of the JSON")]
pub struct NodeView {
    /// The UUID of the node.
    pub id: String,
    /// The name of the node.
    pub name: String,
    /// The lifecycle state.
    pub state: LifecycleState,
    /// Whether recent heartbeats of the node arrived.
    pub alive: bool,
    /// Whether a report of the node is known. Otherwise its leaders, disk, memory and uptime are
    /// unknown, and shown as 0. For a node that is not alive, they are the last known values.
    pub has_report: bool,
    /// Seconds since the last heartbeat.
    pub last_heartbeat_seconds_ago: f64,
    /// Whether the node has a replica of the cluster's metadata.
    pub has_meta_replica: bool,
    /// The failure zone of the node; empty if it is not known.
    pub zone: String,
    /// The machine that the node runs on; empty if it shares the machine with no other node.
    pub host: String,
    /// The addresses of the node.
    pub addresses: AddressesView,
    /// The number of partition replicas on the node.
    pub replicas: u64,
    /// The number of replicas that the node's memory allows; null if there is no limit.
    pub max_replicas: Option<u32>,
    /// The number of partitions whose leader is on the node; 0 if it is not alive.
    pub leaders: u64,
    /// The replication lag: log entries that the node's replicas still have to receive, in total.
    pub entries_behind: u64,
    /// The size of the node's data on disk in bytes.
    pub disk_used_bytes: u64,
    /// The free space of the disk in bytes.
    pub disk_free_bytes: u64,
    /// The size of the disk in bytes.
    pub disk_total_bytes: u64,
    /// Whether the node rejects writes because its disk is nearly full.
    pub disk_nearly_full: bool,
    /// Whether its disk has damaged data or failed twice within a week.
    pub disk_failing: bool,
    /// The memory that the process uses, in bytes.
    pub memory_bytes: u64,
    /// Seconds since the process started.
    pub uptime_seconds: f64,
    /// The software version of the node; empty if it is not known.
    pub version: String,
    /// The highest cluster version that it supports.
    pub supports_version: u32,
    /// The security mode that it applies; null if it has not reported.
    pub security: Option<String>,
    /// When its first certificate expires, in milliseconds since 1970; null if it has none.
    pub certificate_expires: Option<u64>,
    /// The number of connections from other machines without TLS or without a user, in the last hour.
    pub insecure_connections: u64,
    /// Some of their addresses, with the protocol.
    pub insecure_clients: Vec<String>,
}

/// The lifecycle state of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "lowercase")]
#[schema(as = NodeState)]
pub enum LifecycleState {
    /// The node accepts replicas.
    Serving,
    /// The replicas of the node are moving to other nodes.
    Draining,
    /// The node has no replicas left.
    Drained,
    /// The node was removed and cannot return.
    Removed,
    /// A state that this version of the node does not know.
    Unknown,
}

/// The addresses of a node; null where a protocol is disabled.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Addresses)]
#[serde(rename_all = "camelCase")]
pub struct AddressesView {
    /// gRPC, for applications.
    pub grpc: Option<String>,
    /// The connections between nodes.
    pub peer: Option<String>,
    /// HTTP: the REST API and the console.
    pub http: Option<String>,
    /// Redis clients.
    pub redis: Option<String>,
    /// Redis clients in cluster mode.
    pub redis_cluster: Option<String>,
    /// The text protocol.
    pub text: Option<String>,
}

/// The progress of a drain.
#[derive(Debug, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(as = DrainProgress)]
pub struct DrainProgress {
    /// The UUID of the node.
    pub id: String,
    /// The name of the node.
    pub name: String,
    /// The lifecycle state.
    pub state: LifecycleState,
    /// The number of replicas that are still on the node.
    pub replicas_left: u64,
    /// The number of partitions whose leader is still on the node.
    pub leaders_left: u64,
}

/// Whether a node can be restarted safely.
#[derive(Debug, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct CanRestart {
    /// Whether all partitions keep an up-to-date quorum without the node.
    pub can_restart: bool,
    /// The reason in one sentence.
    pub reason: String,
    /// The IDs of partitions that would lose their quorum or whose state is unknown, at most 32.
    pub blocking: Vec<u64>,
}

/// The ID and the name of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[schema(as = NodeName)]
pub struct NodeName {
    /// The UUID of the node.
    pub id: String,
    /// The name of the node; empty if it is not known.
    pub name: String,
}

/// The names of the nodes, by their IDs in protobuf form.
pub struct NodeNames(BTreeMap<Bytes, String>);

impl From<NodeStatus> for NodeView {
    fn from(status: NodeStatus) -> Self {
        let entry = status.entry.unwrap_or_default();
        let load = status.load.unwrap_or_default();
        let addresses = entry.addresses.unwrap_or_default();
        let security = status.security.unwrap_or_default();
        Self {
            id: id(&entry.node),
            name: entry.name,
            state: LifecycleState::of(entry.state),
            alive: status.alive,
            has_report: status.load.is_some(),
            last_heartbeat_seconds_ago: seconds(status.last_heartbeat_ms_ago),
            has_meta_replica: status.has_meta_replica,
            zone: entry.zone,
            host: entry.host,
            addresses: AddressesView {
                grpc: non_empty(addresses.grpc),
                peer: non_empty(addresses.peer),
                http: non_empty(addresses.http),
                redis: non_empty(addresses.redis),
                redis_cluster: non_empty(addresses.redis_cluster),
                text: non_empty(addresses.text),
            },
            replicas: status.load.map_or(status.assigned_replicas, |load| load.replicas),
            max_replicas: (entry.max_replicas > 0).then_some(entry.max_replicas),
            leaders: if status.alive { load.leaders } else { 0 },
            entries_behind: status.entries_behind,
            disk_used_bytes: load.disk_used_bytes,
            disk_free_bytes: load.disk_free_bytes,
            disk_total_bytes: load.disk_total_bytes,
            disk_nearly_full: load.disk_nearly_full,
            disk_failing: status.damage.is_some_and(|damage| damage.is_disk_failing),
            memory_bytes: load.memory_bytes,
            uptime_seconds: seconds(load.uptime_ms),
            version: status.version,
            supports_version: entry.supports_version,
            security: non_empty(security.mode),
            certificate_expires: Some(security.certificate_expires_ms).filter(|at| *at > 0),
            insecure_connections: security.insecure_connections,
            insecure_clients: security.insecure_clients,
        }
    }
}

impl LifecycleState {
    fn of(state: i32) -> Self {
        match NodeState::try_from(state) {
            Ok(NodeState::Serving) => Self::Serving,
            Ok(NodeState::Draining) => Self::Draining,
            Ok(NodeState::Drained) => Self::Drained,
            Ok(NodeState::Removed) => Self::Removed,
            Err(_) => Self::Unknown,
        }
    }
}

impl NodeNames {
    pub fn new<'a>(nodes: impl IntoIterator<Item = &'a NodeEntry>) -> Self {
        Self(nodes.into_iter().map(|node| (node.node.clone(), node.name.clone())).collect())
    }

    /// Returns the node with this ID, or `None` if the ID is empty.
    pub fn node(&self, id: &Bytes) -> Option<NodeName> {
        let name = self.0.get(id).cloned().unwrap_or_default();
        placement::convert::node_id(id).ok().map(|id| NodeName { id: id.to_string(), name })
    }

    /// Returns the node with this ID, which must not be empty.
    pub fn required_node(&self, id: &Bytes) -> NodeName {
        self.node(id).unwrap_or_else(|| NodeName { id: String::new(), name: String::new() })
    }
}

impl From<DrainStatus> for DrainProgress {
    fn from(changed: DrainStatus) -> Self {
        let entry = changed.node.unwrap_or_default();
        Self {
            id: id(&entry.node),
            name: entry.name,
            state: LifecycleState::of(entry.state),
            replicas_left: changed.replicas_left,
            leaders_left: changed.leaders_left,
        }
    }
}

impl From<CanRestartResponse> for CanRestart {
    fn from(CanRestartResponse { can_restart, reason, blocking }: CanRestartResponse) -> Self {
        Self { can_restart, reason, blocking }
    }
}
