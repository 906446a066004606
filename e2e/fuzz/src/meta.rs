//! Log entries of the meta group, as its leader sends them. The state on disk and the partition
//! maps of other nodes must match the state in memory, and no node may have two replicas of a
//! partition.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use internal::command::Command;
use internal::{AppendRequest, CommandBatch, MetaCommand};
use meta::map_cache::apply_changes;
use meta::{MapCache, MetaState};
use openraft::EntryPayload;
use prost::Message as _;
use raft_log::entry::decode_entry;

pub fn run(bytes: &[u8]) {
    let Ok(append) = AppendRequest::decode(Bytes::copy_from_slice(bytes)) else { return };
    let mut state = MetaState::default();
    let mut disk: BTreeMap<Vec<u8>, Bytes> = BTreeMap::new();
    let mut cache = MapCache::default();
    for command in append.entries.into_iter().flat_map(commands) {
        let Ok(applied) = state.apply(command) else { break };
        for record in applied.changes {
            match record.value {
                Some(value) => disk.insert(record.key, value),
                None => disk.remove(&record.key),
            };
        }
        let changes = state.changes_since(cache.revision());
        apply_changes(&mut cache, &changes).expect("the changes are valid");
        assert_eq!(cache.map(), state.map());
        assert!(cache.users().values().eq(&state.users_message().unwrap_or_default().users));
        for partition in state.map().partitions.values() {
            let nodes: BTreeSet<_> = partition.replicas.iter().map(|replica| replica.node).collect();
            assert_eq!(nodes.len(), partition.replicas.len());
        }
    }
    assert_eq!(MetaState::load(disk).expect("the state wrote these records"), state);
}

/// Returns the commands of an entry up to the first that cannot be decoded.
fn commands(entry: Bytes) -> Vec<MetaCommand> {
    let Ok(EntryPayload::Normal(data)) = decode_entry(entry).map(|entry| entry.payload) else {
        return Vec::new();
    };
    let batch = CommandBatch::decode(data.0).unwrap_or_default();
    let meta = batch.commands.into_iter().map_while(|command| match command.command {
        Some(Command::Meta(bytes)) => MetaCommand::decode(bytes).ok(),
        _ => None,
    });
    meta.collect()
}
