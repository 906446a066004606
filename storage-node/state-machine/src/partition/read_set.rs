//! The keys that a request or some log entries are about to read, so that a node can prefetch them in parallel.
//!
//! A prefetch only fills the caches, and returns no value. The reader reads each key again. So a read set that
//! lacks a key, or has one too many, costs only time.

use bytes::Bytes;
use internal::command::Command;
use internal::{CommandBatch, ExecuteRequest, PartitionRequest};
use placement::empty_key::stored_key;
use prost::Message as _;
use proto::OperationKind;

use super::execution::{keys_of, rehearse};
use super::overlay::read_item;
use super::{Descriptor, PartitionState};
use crate::engine::{NonBlocking, StateEngine, StateError, StateView};

/// A worker thread looks for at most this many keys and bytes in the caches. The other keys count as cold.
const MAX_PROBED_KEYS: usize = 128;
const MAX_PROBED_BYTES: usize = 256 << 10;

/// Keys of one partition.
#[derive(Debug)]
pub struct ReadSet {
    descriptor: Descriptor,
    reads: Vec<KeyRead>,
    /// The commands to which the reads refer.
    request: Option<ExecuteRequest>,
}

#[derive(Debug)]
struct KeyRead {
    key: Bytes,
    /// The position of the command that begins with this key. Only it knows which tree nodes it needs.
    command: Option<usize>,
}

/// How far the read of a key has come.
#[derive(Debug, Clone, Copy)]
pub(super) struct ReadProgress {
    pub bytes: usize,
    pub is_complete: bool,
}

impl ReadProgress {
    pub(crate) fn complete(bytes: usize) -> Self {
        Self { bytes, is_complete: true }
    }
}

impl ReadSet {
    pub fn of_keys(descriptor: Descriptor, keys: impl IntoIterator<Item = Bytes>) -> Self {
        let reads = keys.into_iter().map(|key| KeyRead { key, command: None }).collect();
        Self { descriptor, reads, request: None }
    }

    /// The declared keys of a write. A plain put reads its key only if the partition `reads_replaced_items`.
    pub fn of_write(descriptor: Descriptor, request: &PartitionRequest, reads_replaced_items: bool) -> Self {
        if let Some(execute) = request.execute() {
            return Self::of_commands(descriptor, execute, reads_replaced_items);
        }
        let reader = request.operation().filter(|kind| reads_replaced_items || !is_plain_put(kind));
        Self::of_keys(descriptor, reader.map(OperationKind::keys).into_iter().flatten().cloned())
    }

    /// The same for Redis commands.
    pub fn of_commands(descriptor: Descriptor, request: &ExecuteRequest, reads_replaced_items: bool) -> Self {
        let watched = request.watched.iter().map(|watched| stored_key(watched.key.clone()));
        let mut set = Self::of_keys(descriptor, watched);
        for (position, line) in request.commands.iter().enumerate() {
            if reads_replaced_items || !is_plain_set(&line.words) {
                let mut command = Some(position);
                let keys = keys_of(&line.words).cloned().map(stored_key);
                set.reads.extend(keys.map(|key| KeyRead { key, command: command.take() }));
            }
        }
        set.request = (!set.is_empty()).then(|| request.clone());
        set
    }

    /// The keys that a replica reads when it applies entries with these commands.
    pub fn of_entries(partition: &PartitionState, entries: impl Iterator<Item = Bytes>) -> Self {
        // The apply reports an entry that cannot be decoded.
        let commands = entries.flat_map(|entry| CommandBatch::decode(entry).unwrap_or_default().commands);
        let writes = commands.flat_map(|command| match command.command {
            Some(Command::Effects(effects)) => effects.writes,
            _ => Vec::new(),
        });
        let readers = writes.filter(|write| partition.needs_replaced_item(write));
        Self::of_keys(partition.descriptor, readers.map(|write| write.key))
    }

    pub fn len(&self) -> usize {
        self.reads.len()
    }

    pub fn is_empty(&self) -> bool {
        self.reads.is_empty()
    }

    /// Drops the keys that are cached. It also drops those with a large value, for which a reader has its own
    /// thread and memory. This never waits for the disk.
    pub fn retain_cold(&mut self, engine: &dyn StateEngine) {
        let mut reads = std::mem::take(&mut self.reads);
        let mut probed_keys = 0;
        let mut probed_bytes = 0;
        reads.retain(|read| {
            if self.descriptor.large_value_bytes(&read.key, engine).is_some() {
                return false;
            }
            if probed_keys == MAX_PROBED_KEYS || probed_bytes > MAX_PROBED_BYTES {
                return true;
            }
            probed_keys += 1;
            let progress = self.read(read, engine, false);
            probed_bytes += progress.bytes;
            !progress.is_complete
        });
        self.reads = reads;
    }

    /// Reads the key at a position into the caches, and returns the bytes that it has read. This waits for the
    /// disk. The reader meets an error again.
    pub fn prefetch(&self, position: usize, engine: &dyn StateEngine) -> usize {
        self.reads.get(position).map_or(0, |read| self.read(read, engine, true).bytes)
    }

    fn read(&self, read: &KeyRead, engine: &dyn StateEngine, may_block: bool) -> ReadProgress {
        let Some(bucket) = self.descriptor.bucket_of(&read.key) else { return ReadProgress::complete(0) };
        let state: &dyn StateView = if may_block { engine } else { &NonBlocking(engine) };
        let item = match read_item(state, &self.descriptor, bucket, &read.key) {
            Ok(Some(item)) => item,
            Err(StateError::WouldBlock) => return ReadProgress { bytes: 0, is_complete: false },
            Ok(None) | Err(_) => return ReadProgress::complete(0),
        };
        let command = self.request.as_ref().zip(read.command).filter(|_| item.tree_node_count() > 0);
        let Some((request, position)) = command else { return ReadProgress::complete(item.value.len()) };
        // The tree nodes must belong to their item.
        let pinned = if may_block { engine.pin() } else { engine.pin_cached() };
        rehearse(request, position, &*pinned, &self.descriptor)
    }
}

fn is_plain_put(operation: &OperationKind) -> bool {
    match operation {
        OperationKind::Put(put) => put.condition.is_none(),
        OperationKind::Batch(_) => operation.inner().all(is_plain_put),
        _ => false,
    }
}

fn is_plain_set(words: &[Bytes]) -> bool {
    match words {
        [name, _key, _value] if name.eq_ignore_ascii_case(b"set") => true,
        [name, ..] => name.eq_ignore_ascii_case(b"mset"),
        [] => false,
    }
}
