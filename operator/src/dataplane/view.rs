//! The state of a Trilith cluster as plain data: the input of planning.

use std::collections::{BTreeMap, BTreeSet};

use placement::{ClusterId, Move, NodeId, NodeState};
use proto::v1::{ClusterEvent, IndexSettings, IndexType, JobStatus, Problem, TableOptions};

/// The state of a data plane.
#[derive(Debug, Clone, PartialEq, Default)]
pub enum DataPlane {
    /// No node with a current view has responded. No decision may be based on this: an unknown node
    /// is never drained, empty or uninitialised.
    #[default]
    Unknown,
    /// A node reported that it belongs to no cluster, and no node contradicted.
    Uninitialised,
    /// The meta group's view, read linearizably.
    Known(Box<ClusterView>),
}

/// The meta group's view of a cluster.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct ClusterView {
    pub cluster: ClusterId,
    /// The version of the data formats and of the protocol between nodes.
    pub cluster_version: u32,
    /// The leader of the meta group.
    pub meta_leader: Option<NodeId>,
    /// All nodes that were not removed.
    pub nodes: BTreeMap<NodeId, NodeView>,
    /// Known removed nodes. Tombstones are permanent, so they never become outdated.
    pub tombstones: BTreeSet<NodeId>,
    pub tables: Vec<TableView>,
    /// The cluster-wide settings, by name.
    pub settings: BTreeMap<String, SettingView>,
    /// The number of partitions.
    pub partitions: u64,
    /// The nodes with the voters of a partition. Partitions with the same nodes appear once.
    pub voter_sets: BTreeSet<BTreeSet<NodeId>>,
    /// The number of partitions without a leader.
    pub without_leader: u64,
    /// The number of partitions with fewer healthy replicas than declared.
    pub under_replicated: u64,
    /// The number of groups, including the meta group, that would lose their quorum with one more
    /// node.
    pub not_fault_tolerant: u64,
    /// The ids of some unhealthy partitions, at most 32.
    pub unhealthy: Vec<u64>,
    /// The active moves.
    pub moves: Vec<MoveView>,
    /// The moves that would balance the cluster.
    pub proposal: Vec<ProposedMove>,
    /// The revision of the partition map that the proposal is for.
    pub revision: u64,
    /// Whether the data plane considers the cluster balanced.
    pub balanced: bool,
    /// The nodes without a replica, and the reason. Empty: there are none.
    pub idle_nodes: String,
    /// The running or last backup, or restore of the cluster.
    pub job: Option<JobStatus>,
    /// The problems that the metadata leader reports, most severe first.
    pub problems: Vec<Problem>,
    /// The newest events about problems, newest first.
    pub events: Vec<ClusterEvent>,
    /// A summary for humans.
    pub summary: String,
}

/// A storage node.
#[expect(clippy::struct_excessive_bools, reason = "they are independent observations")]
#[derive(Debug, Clone, PartialEq)]
pub struct NodeView {
    pub id: NodeId,
    /// The name of the node and its pod.
    pub name: String,
    /// The release that the node runs, or an empty string if unknown.
    pub program: String,
    /// The newest cluster version that the node supports.
    pub supports_version: u32,
    /// The lifecycle state.
    pub state: NodeState,
    /// Whether the metadata leader can reach the node.
    pub alive: bool,
    /// How long the node has been unreachable, in seconds.
    pub unreachable_seconds: u64,
    /// The zone that the node reports.
    pub zone: String,
    /// The machine that the node reports.
    pub host: String,
    /// The number of leaders on the node.
    pub leaders: u64,
    /// The number of replicas on the node.
    pub replicas: u64,
    /// The committed entries that its replicas have not applied yet.
    pub entries_behind: u64,
    /// Whether the node has a voter of the meta group.
    pub has_meta_replica: bool,
    /// Used disk space in bytes.
    pub disk_used: u64,
    /// Total disk space in bytes.
    pub disk_total: u64,
    /// The free bytes until the cluster moves replicas off this disk. None: its size is unknown.
    pub disk_room: Option<u64>,
    /// Whether its disk has failed twice within a week.
    pub disk_failing: bool,
    /// When the first certificate of the node expires, in seconds since 1970; 0: it has none.
    pub certificate_expires: i64,
    /// The checksum of the certificates between nodes that the node has loaded; 0: it has none.
    pub peers_checksum: u32,
    /// Whether the node rejects clients without TLS or a user.
    pub requires_security: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TableView {
    /// The id of the table. Ids are never reused.
    pub id: u32,
    pub name: String,
    /// The number of replicas of each partition.
    pub replicas: u32,
    /// The number of partitions.
    pub partitions: u32,
    /// The target number of partitions during a split or merge, otherwise 0.
    pub target_partitions: u32,
    /// The number of buckets.
    pub buckets: u32,
    /// All of them are set.
    pub options: TableOptions,
    /// The secondary indexes.
    pub indexes: Vec<Index>,
    /// The minimum number of partitions.
    pub min_partitions: u32,
    /// The maximum number of partitions; 0: the number of buckets.
    pub max_partitions: u32,
    /// The UID of the `KVTable` that declares the table, or an empty string.
    pub owner: String,
}

/// A secondary index.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Index {
    /// The name of the index in queries.
    pub name: String,
    /// The JSON path of the indexed value.
    pub path: String,
    /// The type of the indexed values.
    pub kind: IndexType,
    /// Whether a value may occur only once for each `{tag}`.
    pub unique: bool,
    /// Whether items without an indexed value are omitted.
    pub sparse: bool,
}

/// A cluster-wide setting.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SettingView {
    pub value: String,
    /// The resource that declares the setting, or an empty string.
    pub declared_in: String,
    /// When it was changed, in seconds since 1970.
    pub changed_at: i64,
}

/// An active move.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MoveView {
    pub id: u64,
    pub order: Move,
    /// A description for humans.
    pub line: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProposedMove {
    pub order: Move,
    /// A description for humans.
    pub line: String,
}

/// The progress of a backup or restore in percent.
pub fn percent(bytes: u64, total_bytes: u64) -> u8 {
    let percent = bytes.saturating_mul(100).checked_div(total_bytes).unwrap_or(0);
    u8::try_from(percent.min(100)).unwrap_or(100)
}

/// The state that a restore asks for, in words.
pub fn restore_target(backup: &str, to: &str) -> String {
    match (backup, to) {
        ("", "") => "the newest saved state".to_owned(),
        ("", to) => format!("the state at {to}"),
        (backup, "") => format!("backup {backup}"),
        (backup, to) => format!("backup {backup} with the changes up to {to}"),
    }
}

impl DataPlane {
    /// The meta group's view, if it is known.
    pub fn known(&self) -> Option<&ClusterView> {
        match self {
            Self::Known(view) => Some(view),
            Self::Unknown | Self::Uninitialised => None,
        }
    }
}

impl ClusterView {
    /// The node with this name, unless it was removed.
    pub fn node_named(&self, name: &str) -> Option<&NodeView> {
        self.nodes.values().find(|node| node.name == name)
    }

    /// The maximum number of replicas of any table.
    pub fn max_replicas(&self) -> u32 {
        self.tables.iter().map(|table| table.replicas).max().unwrap_or(1)
    }

    /// The nodes that are serving and reachable.
    pub fn serving_alive(&self) -> impl Iterator<Item = &NodeView> {
        self.nodes.values().filter(|node| node.alive && node.state == NodeState::Serving)
    }

    /// Whether the voters that meet a condition are a majority.
    pub fn has_majority(&self, voters: &BTreeSet<NodeId>, counts: impl Fn(&NodeView) -> bool) -> bool {
        let nodes = voters.iter().filter_map(|voter| self.nodes.get(voter));
        nodes.filter(|node| counts(node)).count() * 2 > voters.len()
    }

    /// The number of voters that the meta group should have, from the number of serving nodes.
    pub fn expected_meta_voters(&self) -> usize {
        match self.nodes.values().filter(|node| node.state == NodeState::Serving).count() {
            0..3 => 1,
            3..9 => 3,
            _ => 5,
        }
    }

    /// Whether the meta group has a leader and all its voters.
    pub fn has_all_meta_voters(&self) -> bool {
        let voters = self.nodes.values().filter(|node| node.has_meta_replica).count();
        self.meta_leader.is_some() && voters >= self.expected_meta_voters()
    }
}

impl From<IndexSettings> for Index {
    fn from(settings: IndexSettings) -> Self {
        let kind = settings.r#type();
        let IndexSettings { name, path, unique, sparse, .. } = settings;
        Self { name, path, kind, unique, sparse }
    }
}

impl Index {
    /// The index as a setting of the Admin service.
    pub fn settings(&self) -> IndexSettings {
        let name = self.name.clone();
        let path = self.path.clone();
        let kind = self.kind.into();
        let Self { unique, sparse, .. } = *self;
        IndexSettings { id: 0, name, path, r#type: kind, unique, sparse }
    }
}

impl NodeView {
    /// Whether the node is draining or drained.
    pub fn is_leaving(&self) -> bool {
        self.state.is_leaving()
    }
}
