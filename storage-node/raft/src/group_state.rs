//! The state that a group's log is applied to: a partition, or the records of the meta group.

use bytes::Bytes;
use internal::{CommandBatch, MetaCommand, command};
use meta::MetaState;
use placement::{Bucket, BucketRange, PartitionId};
use prost::Message;
use state_machine::LogPosition;
use state_machine::engine::{Changes, StateEngine, StateError, StateResult, StateView};
use state_machine::keys::{self, GroupRecord, KeyRange};
use state_machine::partition::history::FeedChanges;
use state_machine::partition::split::SplitChild;
use state_machine::partition::state::ApplyError;
use state_machine::partition::{CommandResult, Descriptor, PartitionState, Progress};

#[derive(Debug)]
pub(crate) enum GroupState {
    /// A partition of a table.
    Partition(Box<PartitionState>),
    /// The meta group, which has id 0.
    Meta(Box<MetaGroupState>),
}

/// The state of the meta group and its progress.
#[derive(Debug)]
pub(crate) struct MetaGroupState {
    /// The records.
    pub state: MetaState,
    progress: Progress,
    pending: Changes,
    changed: bool,
}

/// The initial state of a replica that has no records yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Bootstrap {
    /// A partition that owns these buckets.
    Partition(Descriptor),
    /// The meta group, empty.
    Meta,
}

impl Bootstrap {
    /// Encodes it for the replica's record in the log.
    pub(crate) fn encode(&self) -> Bytes {
        match self {
            Self::Partition(descriptor) => descriptor.encode(),
            Self::Meta => Bytes::new(),
        }
    }

    /// Decodes the result of [`Bootstrap::encode`].
    pub(crate) fn decode(group: PartitionId, bytes: &[u8]) -> Result<Self, String> {
        if group == PartitionId::META {
            Ok(Self::Meta)
        } else {
            Descriptor::decode(bytes).map(Self::Partition)
        }
    }
}

impl GroupState {
    /// Loads the state from its records.
    pub(crate) fn load(
        group: PartitionId,
        bootstrap: &Bootstrap,
        state: &dyn StateView,
    ) -> StateResult<Self> {
        Ok(match bootstrap {
            Bootstrap::Partition(descriptor) => {
                Self::Partition(Box::new(PartitionState::load(group, *descriptor, state)?))
            }
            Bootstrap::Meta => Self::Meta(Box::new(MetaGroupState::load(state)?)),
        })
    }

    /// The applied position and the clock.
    pub(crate) fn progress(&self) -> &Progress {
        match self {
            Self::Partition(partition) => &partition.progress,
            Self::Meta(meta) => &meta.progress,
        }
    }

    /// Applies one entry. Entries of Raft itself have no commands.
    pub(crate) fn apply(
        &mut self,
        position: LogPosition,
        commands: Option<Bytes>,
        engine: &dyn StateEngine,
    ) -> Result<Vec<CommandResult>, ApplyError> {
        let before = *self.progress();
        let results = match (&mut *self, commands) {
            (Self::Partition(partition), Some(data)) => partition.apply_commands(position, data, engine),
            (Self::Meta(meta), Some(data)) => meta.apply_commands(position, data),
            (Self::Partition(partition), None) => {
                partition.progress.applied = Some(position);
                Ok(Vec::new())
            }
            (Self::Meta(meta), None) => {
                meta.progress.applied = Some(position);
                Ok(Vec::new())
            }
        }?;
        let after = self.progress();
        assert_eq!(after.applied, Some(position), "the state must record its last entry");
        assert!(after.counter >= before.counter, "entry {position:?} lets versions be reused");
        assert!(after.clock_ms >= before.clock_ms, "entry {position:?} sets the clock back");
        Ok(results)
    }

    /// The approximate size of the changes that are not written yet.
    pub(crate) fn pending_bytes(&self) -> usize {
        match self {
            Self::Partition(partition) => partition.pending_bytes(),
            Self::Meta(meta) => meta.pending.bytes(),
        }
    }

    /// Takes all changes since the last call, including the progress record.
    pub(crate) fn take_changes(&mut self) -> Changes {
        match self {
            Self::Partition(partition) => partition.take_changes(),
            Self::Meta(meta) => meta.take_changes(),
        }
    }

    /// Takes the changes since the last call that go to the change feed.
    pub(crate) fn take_feed_changes(&mut self) -> Vec<FeedChanges> {
        match self {
            Self::Partition(partition) => partition.take_feed_changes(),
            Self::Meta(_) => Vec::new(),
        }
    }

    /// Whether the change feed must restart, because earlier changes are missing from it. Resets
    /// the flag.
    pub(crate) fn take_feed_reset(&mut self) -> bool {
        match self {
            Self::Partition(partition) => partition.take_feed_reset(),
            Self::Meta(_) => false,
        }
    }

    /// Takes the partitions that were split off since the last call.
    pub(crate) fn take_split_children(&mut self) -> Vec<SplitChild> {
        match self {
            Self::Partition(partition) => partition.take_split_children(),
            Self::Meta(_) => Vec::new(),
        }
    }

    /// Whether partitions were split off since the last call.
    pub(crate) fn has_split_children(&self) -> bool {
        match self {
            Self::Partition(partition) => partition.has_split_children(),
            Self::Meta(_) => false,
        }
    }

    /// The table, buckets and epoch of the partition. None for the meta group.
    pub(crate) fn descriptor(&self) -> Option<Descriptor> {
        match self {
            Self::Partition(partition) => Some(partition.descriptor),
            Self::Meta(_) => None,
        }
    }

    /// The key ranges of the group: its records and its data.
    pub(crate) fn ranges(&self, group: PartitionId) -> Vec<KeyRange> {
        ranges_of(group, self.descriptor().as_ref())
    }
}

/// The key ranges of a group with this descriptor. Without one: those of the meta group.
pub fn ranges_of(group: PartitionId, owned: Option<&Descriptor>) -> Vec<KeyRange> {
    let data = owned.map_or_else(keys::meta_records, |owned| keys::data_of(owned.table, owned.buckets));
    vec![keys::records_of(group), data]
}

/// All key ranges that a group can ever own. Merges can give a partition all buckets of its table.
pub(crate) fn max_ranges(group: PartitionId, owned: Option<Descriptor>) -> Vec<KeyRange> {
    let buckets = BucketRange { first: Bucket(0), last: Bucket(u16::MAX) };
    ranges_of(group, owned.map(|owned| Descriptor { buckets, ..owned }).as_ref())
}

impl MetaGroupState {
    fn load(state: &dyn StateView) -> StateResult<Self> {
        let damaged = |what: &str, why: String| StateError::Damaged { what: what.to_owned(), why };
        let progress = match state.get(&keys::group_record(PartitionId::META, GroupRecord::Progress))? {
            Some(bytes) => {
                Progress::decode(&bytes).map_err(|why| damaged("the meta group's progress", why))?
            }
            None => Progress::default(),
        };
        let mut records = Vec::new();
        let mut walk = state.iterate(&keys::meta_records(), false)?;
        while let Some((key, value)) = walk.current() {
            records.push((keys::parse_meta_record(key).to_vec(), Bytes::copy_from_slice(value)));
            walk.advance()?;
        }
        let state =
            MetaState::load(records).map_err(|why| damaged("a record of the meta group", why.to_string()))?;
        Ok(Self { state, progress, pending: Changes::default(), changed: true })
    }

    fn apply_commands(&mut self, id: LogPosition, data: Bytes) -> Result<Vec<CommandResult>, ApplyError> {
        let unknown =
            |why: String| ApplyError::UnknownCommand { group: PartitionId::META, index: id.index, why };
        let batch = CommandBatch::decode(data).map_err(|error| unknown(error.to_string()))?;
        self.progress.clock_ms = self.progress.clock_ms.max(batch.clock_ms);
        let mut results = Vec::with_capacity(batch.commands.len());
        for command in batch.commands {
            let bytes = match command.command {
                Some(command::Command::Meta(bytes)) => bytes,
                Some(command::Command::Digest(digest)) => {
                    results.push(CommandResult::Digest(digest.id));
                    continue;
                }
                _ => return Err(unknown("not a command of the meta group".to_owned())),
            };
            let command = MetaCommand::decode(bytes).map_err(|error| unknown(error.to_string()))?;
            let applied = self
                .state
                .apply_at(command, self.progress.clock_ms)
                .map_err(|error| unknown(error.to_string()))?;
            self.changed |= !applied.changes.is_empty();
            for change in applied.changes {
                match change.value {
                    Some(value) => self.pending.put(keys::meta_record(&change.key), value),
                    None => self.pending.delete(keys::meta_record(&change.key)),
                }
            }
            results.push(CommandResult::Meta(applied.result.encode_to_vec().into()));
        }
        self.progress.applied = Some(id);
        Ok(results)
    }

    /// Whether the state changed since the last call. Resets the flag.
    pub(crate) fn take_changed(&mut self) -> bool {
        std::mem::take(&mut self.changed)
    }

    fn take_changes(&mut self) -> Changes {
        let mut changes = std::mem::take(&mut self.pending);
        changes.put(keys::group_record(PartitionId::META, GroupRecord::Progress), self.progress.encode());
        changes
    }
}
