//! Starts with the data that a crash has left.

use std::sync::Arc;

use openraft::EntryPayload;
use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::type_config::TypeConfigExt;
use peer_network::testing::node::{Node, TestAddressBook};
use placement::ReplicaId;
use raft_log::Log;
use raft_log::log_store::LogStore;
use raft_log::type_config::{Entry, LogId, TypeConfig, log_id_of};
use state_machine::LogPosition;
use state_machine::engine::{Changes, StateEngine};
use state_machine::keys::{self, GroupRecord};
use state_machine::memory::MemoryState;
use state_machine::partition::Progress;

use crate::testing::host::open_groups;
use crate::testing::replica_node::{GROUP, record};

async fn append(store: &mut LogStore, term: u64, indexes: std::ops::Range<u64>) {
    let entries = indexes.map(|index| Entry::new(LogId::new_term_index(term, index), EntryPayload::Blank));
    let (sender, receiver) = TypeConfig::oneshot();
    store.append(entries.collect::<Vec<_>>(), IOFlushed::signal(sender)).await.unwrap();
    receiver.await.unwrap().unwrap();
}

/// A replica accepted entries from a deposed leader, then entries from its successor, which were
/// committed and applied. The crash lost the last writes of the log, but not those of the state.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_log_that_conflicts_with_the_state_is_truncated() {
    for last in [8, 10] {
        let log = Log::in_memory().unwrap();
        log.put_replica_record(record(1)).await.unwrap();
        let mut store = log.store(GROUP, ReplicaId(1)).unwrap();
        append(&mut store, 1, 0..last + 1).await;
        let engine = MemoryState::new();
        let applied = Some(LogPosition::new(2, 8));
        let progress = Progress { applied, ..Progress::default() };
        let mut changes = Changes::default();
        changes.put(keys::group_record(GROUP, GroupRecord::Progress), progress.encode());
        engine.write(changes).unwrap();
        engine.flush().unwrap();

        let node = Node::start(1, &Arc::new(TestAddressBook::default())).await;
        let groups = open_groups(&node, &log, &(engine as _)).await;
        let state = store.get_log_state().await.unwrap();
        let applied = applied.map(log_id_of);
        assert_eq!((state.last_purged_log_id, state.last_log_id), (applied, applied));
        // The new leader continues from there.
        append(&mut store, 2, 9..12).await;
        groups.stop().await;
    }
}

#[tokio::test]
async fn a_log_that_agrees_with_the_state_stays() {
    let log = Log::in_memory().unwrap();
    log.put_replica_record(record(1)).await.unwrap();
    let mut store = log.store(GROUP, ReplicaId(1)).unwrap();
    append(&mut store, 1, 0..11).await;
    for applied in [None, Some(LogId::new_term_index(1, 3)), Some(LogId::new_term_index(1, 10))] {
        store.drop_superseded(applied).unwrap();
        assert_eq!(store.get_log_state().await.unwrap().last_log_id, Some(LogId::new_term_index(1, 10)));
    }
    // Raft handles this gap by itself.
    store.drop_superseded(Some(LogId::new_term_index(2, 20))).unwrap();
    assert_eq!(store.get_log_state().await.unwrap().last_log_id, Some(LogId::new_term_index(1, 10)));
}
