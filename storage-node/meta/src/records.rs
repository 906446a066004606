//! The binary format of the meta group's records.
//!
//! ```text
//! key:    kind u8 │ id            value:  format u8 (1) │ revision u64 │ message
//!
//! kind 1  the cluster as a whole  (no id)     StoredHead
//!      2  a node                  16 bytes    NodeEntry
//!      3  a table                 u32         TableEntry
//!      4  a partition             u64         StoredPartition
//!      5  the meta group itself   (no id)     PartitionEntry
//!      6  a move                  u64         StoredMove
//!      7  a dropped table         u32         (nothing)
//!      8  a dropped partition     u64         (nothing)
//!      9  cluster settings        (no id)     StoredSettings
//!     10  users                   (no id)     Users
//!     11  the last job            (no id)     BackupJob
//!     14  restore tests           (no id)     StoredRestoreTests
//!     15  an event                u64         ClusterEvent
//!     16  the scrub               (no id)     StoredScrub
//! ```
//!
//! Integers are big-endian, so records of one kind are sorted by id. The revision is that of the
//! last change of the record.

use std::collections::BTreeMap;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use internal::{
    StoredHead, StoredMove, StoredPartition, StoredRestoreTests, StoredScrub, StoredSettings, Users,
};
use placement::convert::BadMessage;
use placement::{NodeId, Partition, PartitionId, Revision, TableId};
use prost::Message;
use proto::v1::{BackupJob, ClusterEvent, NodeEntry, PartitionEntry, TableEntry};

use super::changes::ChangeIndex;
use super::state::{BootstrapData, Counters, MetaState, MoveId, MoveRecord, NodeDetails, TableDetails};
use super::users;

const FORMAT: u8 = 1;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum RecordKey {
    /// The cluster as a whole. This variant must be the first, because range queries start with it.
    Head,
    Node(NodeId),
    Table(TableId),
    Partition(PartitionId),
    /// The meta group's own replicas.
    Meta,
    Move(MoveId),
    DroppedTable(TableId),
    DroppedPartition(PartitionId),
    /// The cluster settings.
    Settings,
    Users,
    /// The running or last backup or restore of the cluster.
    Job,
    /// The running restore test and the last ones.
    RestoreTests,
    Event(u64),
    /// The running or last scrub.
    Scrub,
}

/// A new value of a record, or its deletion.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordChange {
    /// The key, without the prefix of the meta group.
    pub key: Vec<u8>,
    /// The value; none: the record is deleted.
    pub value: Option<Bytes>,
}

/// Records that cannot be loaded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LoadError {
    /// The record was written by a newer release.
    #[error(
        "a meta record has format {0}, but this release supports only format {FORMAT}: run a newer release"
    )]
    Format(u8),
    /// The record was written by a newer release, or is not a meta record.
    #[error("a meta record has the unknown kind {0}: run a newer release")]
    Kind(u8),
    /// The record is truncated or damaged.
    #[error("the meta record with key {key:02x?} is damaged: {why}")]
    Damaged {
        key: Vec<u8>,
        /// What is wrong.
        why: String,
    },
}

impl RecordKey {
    /// Whether nodes that watch the map get this record.
    pub(crate) fn is_watched(self) -> bool {
        self.is_drop()
            || matches!(
                self,
                Self::Node(_) | Self::Table(_) | Self::Partition(_) | Self::Settings | Self::Users
            )
    }

    /// Whether the record marks a dropped table or partition.
    pub(crate) fn is_drop(self) -> bool {
        matches!(self, Self::DroppedTable(_) | Self::DroppedPartition(_))
    }

    /// The key of the record that marks this one as dropped.
    pub(crate) fn dropped(self) -> Option<Self> {
        match self {
            Self::Table(table) => Some(Self::DroppedTable(table)),
            Self::Partition(partition) => Some(Self::DroppedPartition(partition)),
            _ => None,
        }
    }

    /// Encodes the key.
    pub(crate) fn to_bytes(self) -> Vec<u8> {
        let mut out = Vec::with_capacity(17);
        match self {
            Self::Head => out.put_u8(1),
            Self::Node(node) => {
                out.put_u8(2);
                out.put_slice(&node.to_bytes());
            }
            Self::Table(table) => {
                out.put_u8(3);
                out.put_u32(table.0);
            }
            Self::Partition(partition) => {
                out.put_u8(4);
                out.put_u64(partition.0);
            }
            Self::Meta => out.put_u8(5),
            Self::Move(id) => {
                out.put_u8(6);
                out.put_u64(id.0);
            }
            Self::DroppedTable(table) => {
                out.put_u8(7);
                out.put_u32(table.0);
            }
            Self::DroppedPartition(partition) => {
                out.put_u8(8);
                out.put_u64(partition.0);
            }
            Self::Settings => out.put_u8(9),
            Self::Users => out.put_u8(10),
            Self::Job => out.put_u8(11),
            Self::RestoreTests => out.put_u8(14),
            Self::Scrub => out.put_u8(16),
            Self::Event(id) => {
                out.put_u8(15);
                out.put_u64(id);
            }
        }
        out
    }

    /// Decodes a key.
    pub(crate) fn from_bytes(bytes: &[u8]) -> Result<Self, LoadError> {
        let damaged = |why: &str| LoadError::Damaged { key: bytes.to_vec(), why: why.to_owned() };
        let mut rest = bytes;
        let cut = |_| damaged("the key is truncated");
        let key = match rest.try_get_u8().map_err(cut)? {
            1 => Self::Head,
            2 => {
                let mut id = [0; 16];
                rest.try_copy_to_slice(&mut id).map_err(cut)?;
                Self::Node(NodeId::from_bytes(&id).ok_or_else(|| damaged("it has no valid node id"))?)
            }
            3 => Self::Table(TableId(rest.try_get_u32().map_err(cut)?)),
            4 => Self::Partition(PartitionId(rest.try_get_u64().map_err(cut)?)),
            5 => Self::Meta,
            6 => Self::Move(MoveId(rest.try_get_u64().map_err(cut)?)),
            7 => Self::DroppedTable(TableId(rest.try_get_u32().map_err(cut)?)),
            8 => Self::DroppedPartition(PartitionId(rest.try_get_u64().map_err(cut)?)),
            9 => Self::Settings,
            10 => Self::Users,
            11 => Self::Job,
            14 => Self::RestoreTests,
            15 => Self::Event(rest.try_get_u64().map_err(cut)?),
            16 => Self::Scrub,
            kind => return Err(LoadError::Kind(kind)),
        };
        if rest.is_empty() { Ok(key) } else { Err(damaged("the key is too long")) }
    }
}

fn encode_value(revision: Revision, message: &impl Message) -> Bytes {
    let mut out = BytesMut::with_capacity(9 + message.encoded_len());
    out.put_u8(FORMAT);
    out.put_u64(revision.0);
    out.extend_from_slice(&message.encode_to_vec());
    out.freeze()
}

impl MetaState {
    /// Encodes a record with a revision; none: the record does not exist.
    pub(super) fn record(&self, key: RecordKey, revision: Revision) -> Option<Bytes> {
        match key {
            RecordKey::Head => {
                self.cluster?;
                Some(encode_value(revision, &self.head()))
            }
            RecordKey::Node(node) => Some(encode_value(revision, &self.node_entry(node)?)),
            RecordKey::Table(table) => Some(encode_value(revision, &self.table_entry(table)?)),
            RecordKey::Partition(partition) => {
                let stored = StoredPartition {
                    entry: Some(self.map.partitions.get(&partition)?.into()),
                    bootstrap: Some(self.bootstraps.get(&partition)?.to_message(partition)),
                };
                Some(encode_value(revision, &stored))
            }
            RecordKey::Meta => {
                self.cluster?;
                Some(encode_value(revision, &PartitionEntry::from(&self.meta)))
            }
            RecordKey::Move(id) => Some(encode_value(revision, &self.moves.get(&id)?.to_message())),
            RecordKey::DroppedTable(_) | RecordKey::DroppedPartition(_) => {
                self.changes.changed_at(key).map(|at| encode_value(at, &()))
            }
            RecordKey::Settings => Some(encode_value(revision, &self.settings.stored()?)),
            RecordKey::Users => Some(encode_value(revision, &self.users_message()?)),
            RecordKey::Job => Some(encode_value(revision, self.job.as_ref()?)),
            RecordKey::RestoreTests => {
                let tests = self.restore_tests.clone();
                (!tests.is_empty()).then(|| encode_value(revision, &StoredRestoreTests { tests }))
            }
            RecordKey::Event(id) => Some(encode_value(revision, self.events.get(id)?)),
            RecordKey::Scrub => Some(encode_value(revision, self.scrub.as_ref()?)),
        }
    }

    fn head(&self) -> StoredHead {
        StoredHead {
            cluster: self.cluster.map_or_default(|id| Bytes::copy_from_slice(&id.to_bytes())),
            cluster_version: self.cluster_version,
            revision: self.map.revision.0,
            next_table: self.counters.table,
            next_partition: self.counters.partition,
            next_replica: self.counters.replica,
            next_move: self.counters.order,
            next_end: self.counters.end,
            pruned_revision: self.changes.pruned().0,
            timeline_position: Some(self.timeline_position),
            backup_folder: self.backup_folder.clone(),
        }
    }

    /// All records of the state, for a Raft snapshot and for tests.
    pub fn records(&self) -> Vec<RecordChange> {
        let mut keys = vec![
            RecordKey::Head,
            RecordKey::Meta,
            RecordKey::Settings,
            RecordKey::Users,
            RecordKey::Job,
            RecordKey::RestoreTests,
            RecordKey::Scrub,
        ];
        keys.extend(self.map.nodes.keys().map(|id| RecordKey::Node(*id)));
        keys.extend(self.map.tables.keys().map(|id| RecordKey::Table(*id)));
        keys.extend(self.map.partitions.keys().map(|id| RecordKey::Partition(*id)));
        keys.extend(self.moves.keys().map(|id| RecordKey::Move(*id)));
        keys.extend(self.events.all().map(|event| RecordKey::Event(event.id)));
        keys.extend(self.changes.since(Revision(0)).filter(|key| key.is_drop()));
        let record = |key: RecordKey| {
            let revision = self.changes.changed_at(key).unwrap_or(self.map.revision);
            self.record(key, revision).map(|value| RecordChange { key: key.to_bytes(), value: Some(value) })
        };
        keys.into_iter().filter_map(record).collect()
    }

    /// Loads the state from the result of [`MetaState::records`].
    pub fn load(records: impl IntoIterator<Item = (Vec<u8>, Bytes)>) -> Result<Self, LoadError> {
        let mut state = Self::default();
        let mut changed = BTreeMap::new();
        let mut head = None;
        for (key, mut value) in records {
            let damaged = |why: String| LoadError::Damaged { key: key.clone(), why };
            let short = |_| damaged("the value is truncated".to_owned());
            let record = RecordKey::from_bytes(&key)?;
            let format = value.try_get_u8().map_err(short)?;
            if format != FORMAT {
                return Err(LoadError::Format(format));
            }
            let revision = Revision(value.try_get_u64().map_err(short)?);
            if record.is_watched() {
                changed.insert(record, revision);
            }
            if record == RecordKey::Head {
                head = Some(StoredHead::decode(value).map_err(|error| damaged(error.to_string()))?);
            } else {
                state.restore(record, value).map_err(|bad| damaged(bad.to_string()))?;
            }
        }
        if let Some(head) = head {
            state.restore_head(&head);
        }
        for (key, revision) in changed {
            state.changes.record(key, revision);
        }
        Ok(state)
    }

    fn restore_head(&mut self, head: &StoredHead) {
        self.cluster = placement::ClusterId::from_bytes(&head.cluster);
        self.cluster_version = head.cluster_version;
        self.map.revision = Revision(head.revision);
        self.counters = Counters {
            table: head.next_table,
            partition: head.next_partition,
            replica: head.next_replica,
            order: head.next_move,
            end: head.next_end,
        };
        self.timeline_position = head.timeline_position.unwrap_or_default();
        self.backup_folder.clone_from(&head.backup_folder);
        self.changes = ChangeIndex::with_pruned(Revision(head.pruned_revision));
    }

    fn restore(&mut self, key: RecordKey, value: Bytes) -> Result<(), BadMessage> {
        match key {
            RecordKey::Node(id) => {
                let entry = parse::<NodeEntry>(value)?;
                self.map.nodes.insert(id, placement::Node::try_from(&entry)?);
                self.nodes.insert(id, NodeDetails::of(&entry));
            }
            RecordKey::Table(id) => {
                let entry = parse::<TableEntry>(value)?;
                self.map.tables.insert(id, placement::Table::try_from(&entry)?);
                self.tables.insert(id, TableDetails::of(&entry));
            }
            RecordKey::Partition(id) => {
                let stored = parse::<StoredPartition>(value)?;
                let entry = stored.entry.ok_or_else(|| BadMessage::new("the partition is missing"))?;
                let bootstrap = stored
                    .bootstrap
                    .ok_or_else(|| BadMessage::new("the bootstrap data of the partition is missing"))?;
                self.map.partitions.insert(id, Partition::try_from(&entry)?);
                self.bootstraps.insert(id, BootstrapData::try_from(&bootstrap)?);
            }
            RecordKey::Meta => self.meta = Partition::try_from(&parse::<PartitionEntry>(value)?)?,
            RecordKey::Move(id) => {
                let record = MoveRecord::try_from(&parse::<StoredMove>(value)?)?;
                if let Some(end) = record.ended {
                    self.ended.insert(end, id);
                }
                self.moves.insert(id, record);
            }
            RecordKey::Settings => self.settings = parse::<StoredSettings>(value)?.into(),
            RecordKey::Users => {
                let mut stored = parse::<Users>(value)?;
                self.token_issuer = stored.token_issuer.take();
                self.users = Some(users::by_name(stored));
            }
            RecordKey::Job => self.job = Some(parse::<BackupJob>(value)?),
            RecordKey::RestoreTests => self.restore_tests = parse::<StoredRestoreTests>(value)?.tests,
            RecordKey::Scrub => self.scrub = Some(parse::<StoredScrub>(value)?),
            RecordKey::Event(_) => self.events.load(parse::<ClusterEvent>(value)?),
            RecordKey::Head | RecordKey::DroppedTable(_) | RecordKey::DroppedPartition(_) => {}
        }
        Ok(())
    }
}

fn parse<M: Message + Default>(value: Bytes) -> Result<M, BadMessage> {
    M::decode(value).map_err(|error| BadMessage::new(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_encoding_of_keys_is_stable() {
        let node = NodeId::from_bytes(&[0xab; 16]).unwrap();
        let mut node_key = vec![2];
        node_key.extend([0xab; 16]);
        for (key, bytes) in [
            (RecordKey::Head, vec![1]),
            (RecordKey::Node(node), node_key),
            (RecordKey::Table(TableId(0x0102)), vec![3, 0, 0, 1, 2]),
            (RecordKey::Partition(PartitionId(0x0102)), vec![4, 0, 0, 0, 0, 0, 0, 1, 2]),
            (RecordKey::Meta, vec![5]),
            (RecordKey::Move(MoveId(9)), vec![6, 0, 0, 0, 0, 0, 0, 0, 9]),
            (RecordKey::DroppedTable(TableId(3)), vec![7, 0, 0, 0, 3]),
            (RecordKey::DroppedPartition(PartitionId(4)), vec![8, 0, 0, 0, 0, 0, 0, 0, 4]),
            (RecordKey::Settings, vec![9]),
            (RecordKey::Users, vec![10]),
            (RecordKey::Job, vec![11]),
            (RecordKey::RestoreTests, vec![14]),
            (RecordKey::Event(9), vec![15, 0, 0, 0, 0, 0, 0, 0, 9]),
        ] {
            assert_eq!(key.to_bytes(), bytes);
            assert_eq!(RecordKey::from_bytes(&bytes), Ok(key));
        }
    }

    #[test]
    fn the_encoding_of_values_is_stable() {
        let stored = StoredMove { id: 5, ..StoredMove::default() };
        assert_eq!(&encode_value(Revision(0x0304), &stored)[..], [1, 0, 0, 0, 0, 0, 0, 3, 4, 0x08, 5]);
    }

    #[test]
    fn an_invalid_record_is_rejected_with_its_key() {
        let load = |key: &[u8], value: &'static [u8]| {
            MetaState::load([(key.to_vec(), Bytes::from_static(value))]).unwrap_err()
        };
        assert_eq!(load(&[1], &[9, 0, 0, 0, 0, 0, 0, 0, 0]), LoadError::Format(9));
        assert_eq!(load(&[200], &[1]), LoadError::Kind(200));
        assert!(matches!(load(&[4, 1], &[1]), LoadError::Damaged { .. }));
        assert!(matches!(load(&[1], &[1, 0]), LoadError::Damaged { .. }));
        assert!(matches!(load(&[5, 0], &[1, 0]), LoadError::Damaged { .. }));
        assert!(load(&[5], &[1, 0, 0, 0, 0, 0, 0, 0, 0, 0xff]).to_string().contains("[05]"));
    }
}
