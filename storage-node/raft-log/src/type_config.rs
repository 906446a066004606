//! The types that openraft is instantiated with.

use std::fmt;

use bytes::Bytes;
use placement::NodeId;
use state_machine::LogPosition;
use state_machine::partition::CommandResult;

use crate::async_runtime::NodeRuntime;

openraft::declare_raft_types!(
    /// The types of all Raft groups of this node.
    pub TypeConfig:
        D = EntryData,
        R = EntryResults,
        // A replica id: see `placement::ReplicaId`.
        NodeId = u64,
        Node = ReplicaLocation,
        LeaderId = openraft::impls::leader_id_std::LeaderId<u64, u64>,
        AsyncRuntime = NodeRuntime,
);

/// The position of an entry: the term of its leader, and its index.
pub type LogId = openraft::type_config::alias::LogIdOf<TypeConfig>;
/// The position of a log id.
pub fn position_of(id: &LogId) -> LogPosition {
    LogPosition { term: **id.committed_leader_id(), index: id.index() }
}

/// The log id of a position.
pub fn log_id_of(position: LogPosition) -> LogId {
    LogId::new_term_index(position.term, position.index)
}

/// A term, and the candidate that the replica voted for in it.
pub type Vote = openraft::type_config::alias::VoteOf<TypeConfig>;
/// A log entry.
pub type Entry = openraft::type_config::alias::EntryOf<TypeConfig>;
/// The payload of an entry.
pub(crate) type Payload = openraft::EntryPayload<EntryData, Membership>;
/// The replicas of a group, in one configuration, or in two during a joint change.
pub type Membership = openraft::Membership<u64, ReplicaLocation>;
/// A membership and the id of its entry.
pub type StoredMembership = openraft::type_config::alias::StoredMembershipOf<TypeConfig>;
/// The last entry and the membership of a snapshot.
pub type SnapshotMeta = openraft::type_config::alias::SnapshotMetaOf<TypeConfig>;

/// The commands of one entry. The leader encodes them once; log and network carry the same bytes
/// until they are applied.
#[derive(Clone, PartialEq, Eq)]
pub struct EntryData(pub Bytes);

impl fmt::Debug for EntryData {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for EntryData {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes of commands", self.0.len())
    }
}

/// The results of an entry's commands, in the same order.
#[derive(Debug, Clone, Default)]
pub struct EntryResults(pub Vec<CommandResult>);

/// The location of a replica: the node that holds it. The node's address is looked up for each
/// connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ReplicaLocation {
    pub node: NodeId,
}

impl fmt::Display for ReplicaLocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.node.fmt(f)
    }
}
