//! The messages of the workload checker, as JSON lines and in its HTTP API.

use serde::{Deserialize, Serialize};

/// The current state of the workload.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Report {
    /// When the first write was acknowledged, as a Unix time in milliseconds.
    pub first_write_at: Option<u64>,
    /// The last error of the first write, until it succeeds.
    pub waiting: Option<String>,
    /// Acknowledged writes.
    pub acknowledged: u64,
    /// Writes that were certainly not applied, mostly because their condition did not hold.
    pub not_done: u64,
    /// Writes with an unknown outcome, including pending ones.
    pub unknown: u64,
    pub reads: u64,
    /// Requests that failed after all retries of the client.
    pub failed_requests: u64,
    /// The first error messages.
    pub errors: Vec<String>,
    /// Writes of the HTTP client without retries since the last reset.
    pub http_writes: u64,
    /// The first errors of that client since the last reset. They are normal if a node fails.
    pub http_errors: Vec<String>,
    /// The longest time without a successful write since the last reset.
    pub longest_gap_ms: u64,
    /// The longest duration of a write since the last reset.
    pub slowest_write_ms: u64,
}

/// The result of the final check.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Verdict {
    /// The final state of the workload.
    pub report: Report,
    /// The number of keys at the end.
    pub keys: u64,
    /// At most 20 violations: lost writes, stale reads, values that were never written.
    pub violations: Vec<String>,
    /// Why the history could not be checked.
    pub check_error: Option<String>,
}

impl Verdict {
    /// Whether the check ran and found no violation.
    pub fn is_clean(&self) -> bool {
        self.violations.is_empty() && self.check_error.is_none()
    }
}

/// The state of the cluster as its nodes report it.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct ClusterReport {
    /// The id.
    pub cluster: String,
    /// The active cluster version.
    pub cluster_version: u32,
    /// The name of the metadata leader.
    pub meta_leader: Option<String>,
    pub nodes: Vec<NodeReport>,
    /// The active moves and the last finished ones.
    pub moves: Vec<MoveReport>,
    /// The replicas of each partition.
    pub partitions: Vec<PartitionReport>,
    /// Whether no move would improve the balance.
    pub balanced: bool,
    /// Partitions with missing replicas.
    pub under_replicated: u64,
    /// Partitions without a leader.
    pub without_leader: u64,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct NodeReport {
    /// The UUID.
    pub id: String,
    /// The name, which is that of its pod.
    pub name: String,
    /// The lifecycle state.
    pub state: String,
    /// Whether the node is reachable.
    pub alive: bool,
    /// The release that it runs.
    pub version: String,
    /// The highest cluster version that it supports.
    pub supports_version: u32,
    /// The zone; empty if unknown.
    pub zone: String,
    /// The machine; empty if unknown.
    pub host: String,
    /// The number of replicas on the node.
    pub replicas: u64,
    /// The number of partitions that it leads.
    pub leaders: u64,
    /// The size of its files.
    pub disk_used_bytes: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MoveReport {
    /// The id. Ids increase.
    pub id: u64,
    /// Whether a replica moves, and not only the leadership.
    pub moves_replica: bool,
    /// The current stage.
    pub stage: String,
    /// A description.
    pub line: String,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct PartitionReport {
    pub id: u64,
    /// The UUIDs of the nodes with a replica.
    pub nodes: Vec<String>,
    /// The UUID of the leader's node.
    pub leader: Option<String>,
}

impl ClusterReport {
    /// The node of this name.
    pub fn node(&self, name: &str) -> Option<&NodeReport> {
        self.nodes.iter().find(|node| node.name == name)
    }
}

/// The result of an isolated reader.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct IsolatedReaderReport {
    /// The successful reads.
    pub observations: Vec<CounterValue>,
    /// The number of failed reads.
    pub failures: u64,
}

/// A value of the counter, as it was read or acknowledged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct CounterValue {
    /// When the read began, or the write was acknowledged, as a Unix time in milliseconds.
    pub began: u64,
    /// The value of the counter.
    pub count: u64,
}
