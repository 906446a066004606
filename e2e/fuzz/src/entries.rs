//! Log entries of a partition, as its leader sends them. A replica that applies them without a
//! restart must get the same results and the same state as a replica that restarts after each
//! entry.

use std::sync::Arc;

use bytes::Bytes;
use internal::AppendRequest;
use openraft::EntryPayload;
use placement::{Bucket, BucketCount, BucketRange, PartitionId, TableId};
use prost::Message as _;
use raft_log::entry::decode_entry;
use raft_log::type_config::Entry;
use state_machine::LogPosition;
use state_machine::engine::{StateEngine, StateView};
use state_machine::keys::KeyRange;
use state_machine::memory::MemoryState;
use state_machine::partition::{CommandResult, Descriptor, PartitionState};

const GROUP: PartitionId = PartitionId(1);

/// A replica of the partition.
struct Replica {
    engine: Arc<MemoryState>,
    state: PartitionState,
}

pub fn run(bytes: &[u8]) {
    let Ok(append) = AppendRequest::decode(Bytes::copy_from_slice(bytes)) else { return };
    let mut uninterrupted = Replica::new();
    let mut restarted = Replica::new();
    for (index, entry) in append.entries.into_iter().enumerate() {
        let Ok(entry) = decode_entry(entry) else { break };
        let position = LogPosition::new(1, index as u64 + 1);
        let results = uninterrupted.apply(position, &entry);
        assert_eq!(results, restarted.apply(position, &entry));
        // A replica stops at an unknown command.
        if results.is_none() {
            return;
        }
        restarted.write();
        restarted.state = PartitionState::load(GROUP, initial_descriptor(), &*restarted.engine)
            .expect("the replica wrote this state");
    }
    uninterrupted.write();
    restarted.write();
    assert_eq!(uninterrupted.all_records(), restarted.all_records());
}

/// The initial buckets of the partition. There are few, because each bucket costs time in every
/// run.
fn initial_descriptor() -> Descriptor {
    let bucket_count = BucketCount::new(4).expect("a power of two");
    let buckets = BucketRange { first: Bucket(0), last: Bucket(3) };
    Descriptor::new(TableId(1), bucket_count, buckets)
}

impl Replica {
    fn new() -> Self {
        let engine = MemoryState::new();
        let state = PartitionState::load(GROUP, initial_descriptor(), &*engine).expect("the state is empty");
        Self { engine, state }
    }

    /// Returns the results of the commands, or `None` if a command is unknown.
    fn apply(&mut self, position: LogPosition, entry: &Entry) -> Option<Vec<CommandResult>> {
        match &entry.payload {
            EntryPayload::Normal(data) => {
                self.state.apply_commands(position, data.0.clone(), &*self.engine).ok()
            }
            _ => {
                self.state.progress.applied = Some(position);
                Some(Vec::new())
            }
        }
    }

    fn write(&mut self) {
        self.engine.write(self.state.take_changes()).expect("writes to memory do not fail");
    }

    fn all_records(&self) -> Vec<(Bytes, Bytes)> {
        let all_keys = KeyRange { start: Bytes::new(), end: Bytes::from_static(&[u8::MAX; 8]) };
        let mut iterator = self.engine.iterate(&all_keys, false).expect("reads from memory do not fail");
        let mut records = Vec::new();
        while let Some((key, value)) = iterator.current() {
            records.push((Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)));
            iterator.advance().expect("reads from memory do not fail");
        }
        records
    }
}
