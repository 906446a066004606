//! The storage interface of the log: segments and RocksDB, or memory in simulations.

use std::ops::Range;

use bytes::Bytes;
use placement::{PartitionId, ReplicaId};

use super::error::LogError;
use crate::type_config::{Entry, LogId, Vote};

/// Stores the logs of all replicas of a node.
///
/// There is one writer, so two threads never call `write` at once. Any thread may read, and sees
/// every write that has returned.
pub trait LogEngine: Send + Sync + 'static {
    /// Writes the records in order and atomically. Returns when they are durable.
    ///
    /// After an error, the contents of the disk are unknown. The caller must end the process and
    /// never retry.
    fn write(&self, records: &[Record]) -> Result<(), LogError>;

    /// The entries of a replica in a range of indexes, beginning with the first one that exists.
    /// They are a consistent view. The result ends early if the entries after the first one exceed
    /// `max_bytes`.
    fn read_entries(
        &self,
        replica: ReplicaId,
        range: Range<u64>,
        max_bytes: usize,
    ) -> Result<Vec<Entry>, LogError>;

    /// The positions of a replica's log.
    fn positions(&self, replica: ReplicaId) -> Result<Positions, LogError>;

    /// The records of all replicas, ordered by id.
    fn replica_records(&self) -> Result<Vec<ReplicaRecord>, LogError>;

    /// All replicas with any stored data, ordered by id.
    fn replicas(&self) -> Result<Vec<ReplicaId>, LogError>;

    /// Whether reads may wait for a disk. Then they need a thread that may block.
    fn reads_block(&self) -> bool;

    /// Whether purged entries may take much disk space.
    fn may_free_space(&self) -> bool {
        false
    }

    /// Frees the disk space of purged entries. This may block, and may run during a write.
    fn free_space(&self) -> Result<(), LogError> {
        Ok(())
    }
}

/// One change of the log.
#[derive(Debug, Clone, PartialEq)]
pub enum Record {
    /// Appends entries, in the order of their indexes.
    Append { replica: ReplicaId, entries: Vec<Entry> },
    /// Stores the term, and the replica's vote in it.
    Vote { replica: ReplicaId, vote: Vote },
    /// Stores the commit position.
    Committed {
        replica: ReplicaId,
        /// The last committed entry.
        log_id: Option<LogId>,
    },
    /// Deletes the entries from an index on.
    Truncate {
        replica: ReplicaId,
        /// The first index to delete.
        from: u64,
    },
    /// Deletes the entries up to an id, which is included.
    Purge {
        replica: ReplicaId,
        /// The last entry to delete.
        log_id: LogId,
    },
    /// Creates a replica or marks it as being destroyed.
    Replica(ReplicaRecord),
    /// Deletes everything that is stored for a replica.
    Destroy { replica: ReplicaId },
}

impl Record {
    pub(crate) fn replica(&self) -> ReplicaId {
        match self {
            Self::Append { replica, .. }
            | Self::Vote { replica, .. }
            | Self::Committed { replica, .. }
            | Self::Truncate { replica, .. }
            | Self::Purge { replica, .. }
            | Self::Destroy { replica }
            | Self::Replica(ReplicaRecord { replica, .. }) => *replica,
        }
    }

    /// Whether this record must be synced.
    ///
    /// A lost commit position is learned again from the leader, and a lost purge is repeated. So
    /// these records are written with the next one that must be synced.
    pub(crate) fn needs_sync(&self) -> bool {
        match self {
            Self::Append { entries, .. } => !entries.is_empty(),
            Self::Vote { .. } | Self::Truncate { .. } | Self::Replica(_) | Self::Destroy { .. } => true,
            Self::Committed { .. } | Self::Purge { .. } => false,
        }
    }

    /// The approximate size in a batch.
    pub(crate) fn size(&self) -> usize {
        match self {
            Self::Append { entries, .. } => entries.iter().map(super::cache::entry_size).sum(),
            Self::Replica(record) => 64 + record.bootstrap.len(),
            _ => 64,
        }
    }
}

/// The positions of a replica's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Positions {
    /// The last vote.
    pub vote: Option<Vote>,
    /// The last stored commit position. It may lag behind.
    pub committed: Option<LogId>,
    /// The last purged entry.
    pub purged: Option<LogId>,
    /// The last entry, or `purged` if there is none.
    pub last: Option<LogId>,
}

/// The record of a replica on this node.
///
/// It is created when the meta group places the replica here. After a restart, it tells the node
/// which groups to run, and which replicas to finish destroying.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplicaRecord {
    pub group: PartitionId,
    /// The replica's id, which is never reused.
    pub replica: ReplicaId,
    /// The bootstrap data of the replica. The log does not interpret it.
    pub bootstrap: Bytes,
    /// Whether the replica is alive.
    pub state: ReplicaState,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReplicaState {
    /// It is a member of its group.
    Alive,
    /// It is a member, but its state was deleted because of damage. It keeps its log and its vote, and is
    /// not started until it has a copy of the state.
    Damaged,
    /// The same, but the state was deleted to make room for a newer one.
    Outdated,
    /// Its data is being deleted. After a restart, that continues.
    Destroying,
}

impl ReplicaState {
    /// Whether the replica is a member that waits for a copy of the state.
    pub fn needs_copy(self) -> bool {
        matches!(self, Self::Damaged | Self::Outdated)
    }
}
