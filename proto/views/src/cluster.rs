//! The status of the cluster, its events and its slow operations.

use proto::v1::status_response::Health;
use proto::v1::{
    self, ClusterEvent, ListEventsResponse, ListSlowOperationsResponse, SlowOperation, StatusResponse,
};
use serde::Serialize;
use utoipa::ToSchema;

use crate::{NodeName, NodeNames, NodeView, all, id, key_members, non_empty, seconds};

/// The state of the cluster.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Status)]
#[serde(rename_all = "camelCase")]
pub struct StatusView {
    /// The UUID of the cluster; null if this node has not joined one yet.
    pub cluster: Option<String>,
    /// The health of the cluster.
    pub health: HealthView,
    /// The state of the cluster in one sentence, with the reason if it is not healthy.
    pub summary: String,
    /// The problems of the cluster, most severe first. There is at most one for each kind and
    /// severity.
    pub problems: Vec<ClusterProblemView>,
    /// The software version of the node that responds.
    pub version: String,
    /// The cluster version, which controls the features that all nodes support.
    pub cluster_version: u32,
    /// The revision of the partition map, which grows with each change.
    pub map_revision: u64,
    /// The node that responds.
    pub this_node: Option<NodeName>,
    /// The metadata leader (the leader of the meta group).
    pub leader: Option<NodeName>,
    /// All nodes.
    pub nodes: Vec<NodeView>,
    /// The number of tables.
    pub tables: u64,
    /// The number of partitions.
    pub partitions: u64,
    /// The number of partitions without a leader.
    pub partitions_without_leader: u64,
    /// The number of partitions with fewer live replicas than configured.
    pub partitions_under_replicated: u64,
    /// The IDs of partitions without a leader or with missing replicas, at most 32.
    pub unhealthy_partitions: Vec<u64>,
    /// The number of active moves.
    pub active_moves: u64,
    /// Whether the cluster is balanced, so that a rebalance would move nothing.
    pub balanced: bool,
    /// The serving nodes without a replica in a balanced cluster, and the reason; null if there are none.
    pub idle_nodes: Option<String>,
    /// Whether the metadata leader is unreachable, so that this node responds from its own view.
    ///
    /// Nodes, tables and partitions then come from the node's cached partition map. A node counts
    /// as alive if this one reaches it. A partition counts as leaderless if this node reaches no
    /// majority of its replicas. The load of nodes, moves and balance are unknown, and shown as 0
    /// or false.
    pub local: bool,
}

/// The health of the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "lowercase")]
#[schema(as = Health)]
pub enum HealthView {
    /// All nodes are alive, and nothing needs attention.
    Healthy,
    /// A node or a replica is missing, some operations fail, or there is a warning.
    Degraded,
    /// A partition has no majority, or there is a critical problem.
    Critical,
    /// The node belongs to no cluster.
    Unknown,
}

/// A problem of the cluster, with all nodes, tables or partitions that have it.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = ClusterProblem)]
#[serde(rename_all = "camelCase")]
pub struct ClusterProblemView {
    /// The kind, such as `node_unreachable`. Later versions may add kinds.
    pub kind: String,
    /// The severity.
    pub severity: SeverityView,
    /// How many seconds ago the problem began.
    pub since_seconds_ago: f64,
    /// The number of affected nodes, tables or partitions.
    pub affected: u64,
    /// The names of affected nodes or tables, or partitions as `table/id`, at most 8.
    pub names: Vec<String>,
    /// A description in one sentence.
    pub message: String,
    /// What to do.
    pub advice: String,
    /// Only if the metadata leader is unreachable: how many seconds ago it last reported this
    /// problem; null if the problem exists now.
    pub last_reported_seconds_ago: Option<f64>,
}

/// The severity of a problem.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "lowercase")]
#[schema(as = Severity)]
pub enum SeverityView {
    /// Normal for now, or for information.
    Info,
    /// Requests succeed, but another failure could change that.
    Warning,
    /// Requests fail, or the cluster cannot be changed.
    Critical,
}

/// Events of the cluster.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Events)]
pub struct EventsView {
    /// The events, newest first.
    pub events: Vec<EventView>,
    /// Whether the metadata leader is unreachable, so that this node responds with the events in its
    /// metadata replica, and with what it observes itself. Recent events may be missing.
    pub local: bool,
}

/// Something that happened to the cluster. Each occurrence of a problem is an event of its own. Repetitions
/// of a change within ten minutes are one event.
#[derive(Debug, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(as = ClusterEvent)]
pub struct EventView {
    /// The ID. Later events have higher ones.
    pub id: u64,
    /// The kind, such as `node`. Later versions may add kinds.
    pub kind: String,
    /// The name of the node, table or setting, `table/index` for an index, or the ID of a backup; null if
    /// the event has no single subject.
    pub subject: Option<String>,
    /// A description in one sentence.
    pub message: String,
    /// When it began, in milliseconds since 1970.
    pub began: u64,
    /// When it ended, in milliseconds since 1970; null if it continues.
    pub ended: Option<u64>,
    /// How often a change happened; 1 for a problem. For a drain, the number of moves that are done.
    pub count: u64,
    /// The kind of the problem that the event is about; null if it is a change.
    pub problem: Option<String>,
    /// The node that observed the event while no metadata leader responded; null if the metadata leader did.
    pub observed_by: Option<String>,
}

/// Slow operations.
#[derive(Debug, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(as = SlowOperations)]
pub struct SlowOperationsView {
    /// The names of the nodes that did not respond. Their operations are missing.
    pub missing_nodes: Vec<String>,
    /// The operations, newest first.
    pub operations: Vec<SlowOperationView>,
}

/// An operation that took at least as long as the setting `slow_operation`.
#[derive(Debug, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(as = SlowOperation)]
pub struct SlowOperationView {
    /// When it ended, in milliseconds since 1970.
    pub time: u64,
    /// The name of the node that received it.
    pub node: String,
    /// The protocol, such as `grpc`.
    pub protocol: String,
    /// The operation, such as `put`.
    pub operation: String,
    /// The table.
    pub table: String,
    /// The first 256 bytes of the key, if they are UTF-8. Of several keys, the first one is shown. Null if
    /// the user may not read the key, or if there is none.
    pub key: Option<String>,
    /// The same in base64url, if it is not UTF-8.
    pub key64: Option<String>,
    /// The size of the request in bytes.
    pub request_bytes: u64,
    /// The outcome: `done`, `redirected`, `rejected`, `failed` or `unknown`.
    pub outcome: String,
    /// The duration in seconds.
    pub seconds: f64,
    /// The time before the last attempt in seconds: failed attempts, and delays while the partition had no
    /// leader. Null if several partitions were involved.
    pub waited_seconds: Option<f64>,
    /// The number of attempts; null if several partitions were involved.
    pub attempts: Option<u32>,
    /// The name of the leader's node; null if it is `node`, or if several partitions were involved.
    pub forwarded_to: Option<String>,
    /// The Redis command. Of a pipeline or transaction, it is the one whose evaluation took longest.
    pub command: Option<String>,
    /// The SHA-1 digest of its script. Only administrators see this and the next members for other users.
    pub script: Option<String>,
    /// The user that sent the command.
    pub user: Option<String>,
    /// The address of the Redis connection.
    pub client_address: Option<String>,
    /// The name of the Redis connection, from `CLIENT SETNAME`.
    pub client_name: Option<String>,
}

impl From<v1::Problem> for ClusterProblemView {
    fn from(problem: v1::Problem) -> Self {
        let reported_ms_ago = problem.last_reported_ms_ago;
        Self {
            kind: problem.kind().name(),
            severity: match problem.severity() {
                v1::problem::Severity::Info => SeverityView::Info,
                v1::problem::Severity::Warning => SeverityView::Warning,
                v1::problem::Severity::Critical => SeverityView::Critical,
            },
            since_seconds_ago: seconds(problem.since_ms_ago),
            affected: problem.affected,
            names: problem.names,
            message: problem.message,
            advice: problem.advice,
            last_reported_seconds_ago: (reported_ms_ago > 0).then(|| seconds(reported_ms_ago)),
        }
    }
}

impl From<ClusterEvent> for EventView {
    fn from(event: ClusterEvent) -> Self {
        let problem = event.problem().name();
        Self {
            id: event.id,
            kind: event.kind().name(),
            began: event.began_ms,
            ended: Some(event.ended_ms).filter(|ended_ms| *ended_ms > 0),
            count: event.count,
            problem: (event.problem != 0).then_some(problem),
            subject: non_empty(event.subject),
            message: event.message,
            observed_by: non_empty(event.observed_by),
        }
    }
}

impl From<SlowOperation> for SlowOperationView {
    fn from(operation: SlowOperation) -> Self {
        let seconds = |microseconds: u64| microseconds as f64 / 1e6;
        let attempts = (operation.attempts > 0).then_some(operation.attempts);
        let present = |text: String| Some(text).filter(|text| !text.is_empty());
        let (key, key64) = operation.key.map_or((None, None), |key| key_members(&key));
        Self {
            time: operation.ended_ms,
            node: operation.node,
            protocol: operation.protocol,
            operation: operation.operation,
            table: operation.table,
            key,
            key64,
            request_bytes: operation.request_bytes,
            outcome: operation.outcome,
            seconds: seconds(operation.took_us),
            waited_seconds: attempts.map(|_| seconds(operation.waited_us)),
            attempts,
            forwarded_to: present(operation.forwarded_to),
            command: present(operation.command),
            script: present(operation.script),
            user: present(operation.user),
            client_address: present(operation.client_address),
            client_name: present(operation.client_name),
        }
    }
}

impl From<StatusResponse> for StatusView {
    fn from(status: StatusResponse) -> Self {
        let names = NodeNames::new(status.nodes.iter().flat_map(|node| &node.entry));
        Self {
            cluster: non_empty(id(&status.cluster)),
            health: match status.health() {
                Health::Healthy => HealthView::Healthy,
                Health::Degraded => HealthView::Degraded,
                Health::Critical => HealthView::Critical,
                Health::Unknown => HealthView::Unknown,
            },
            summary: status.summary,
            problems: status.problems.into_iter().map(ClusterProblemView::from).collect(),
            version: status.version,
            cluster_version: status.cluster_version,
            map_revision: status.map_revision,
            this_node: names.node(&status.this_node),
            leader: names.node(&status.meta_leader),
            nodes: status.nodes.into_iter().map(NodeView::from).collect(),
            tables: status.tables,
            partitions: status.partitions,
            partitions_without_leader: status.partitions_without_leader,
            partitions_under_replicated: status.partitions_under_replicated,
            unhealthy_partitions: status.unhealthy_partitions,
            active_moves: status.active_moves,
            balanced: status.balanced,
            idle_nodes: Some(status.idle_nodes).filter(|text| !text.is_empty()),
            local: status.local,
        }
    }
}

impl From<ListEventsResponse> for EventsView {
    fn from(listed: ListEventsResponse) -> Self {
        Self { events: all(listed.events), local: listed.local }
    }
}

impl From<ListSlowOperationsResponse> for SlowOperationsView {
    fn from(listed: ListSlowOperationsResponse) -> Self {
        Self { missing_nodes: listed.missing_nodes, operations: all(listed.operations) }
    }
}
