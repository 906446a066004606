//! A group moves from one node to another.

use std::sync::Arc;

use bytes::Bytes;
use peer_network::scratch::Scratch;
use peer_network::snapshot_files::{ReceivedFiles, SnapshotFiles};
use peer_network::testing::node::{TestAddressBook, node_id};
use peer_network::wire;
use placement::{Bucket, PartitionId, ReplicaId, TableId};
use raft_log::type_config::{LogId, SnapshotMeta, Vote};
use state_machine::engine::{Changes, StateEngine};
use state_machine::keys::{self, KeyRange};
use state_machine::memory::MemoryState;
use storage::disk::DiskMonitor;
use storage::{RocksState, RocksStateOptions};

use crate::GroupError;
use crate::testing::eventually;
use crate::testing::replica_node::{GROUP, ReplicaNode, all_equal, descriptor, dump, members, voters, write};

#[tokio::test]
async fn a_group_moves_by_snapshot_without_changing_other_groups() {
    let book = Arc::new(TestAddressBook::default());
    let folders = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
    let engine = |at: usize| -> Arc<dyn StateEngine> {
        RocksState::open(&folders[at].path().join("state"), RocksStateOptions::default()).unwrap()
    };
    let old = ReplicaNode::start(1, &book, engine(0)).await;
    old.group.initialize(members([1])).await.unwrap();
    for number in 0..700 {
        write(&old, &format!("key-{number}"), &format!("value-{number}")).await;
    }
    let first = old.purge_log().await;

    // A write after the flush point is in the state, but not covered by the flush point.
    let flushed = old.group.flush_point(&old.group.pin()).unwrap();
    write(&old, "after the flush point", "x").await;
    old.engine.flush().unwrap();
    old.group.record_flush(flushed, u64::MAX).await;
    eventually("the log is purged", || old.purged() == Some(first)).await;

    // The new node has data of another table, and leftovers in the group's own key range.
    let target = engine(1);
    let neighbour = keys::item(TableId(2), Bucket(0), b"neighbour");
    let leftover = keys::item(TableId(1), Bucket(3), b"leftover");
    let mut changes = Changes::default();
    changes.put(neighbour.clone(), Bytes::from_static(b"stays"));
    changes.put(leftover.clone(), Bytes::from_static(b"goes"));
    target.write(changes).unwrap();
    let new = ReplicaNode::start(2, &book, target).await;
    old.group.add_learner(ReplicaId(2), node_id(2), None).await.unwrap();
    let sites = [old, new];
    all_equal(&sites).await;
    assert!(sites[1].node.received.read().snapshot_bytes_received > 0, "it came as a snapshot");
    assert_eq!(dump(&sites[0].group), dump(&sites[1].group));
    assert_eq!(sites[1].engine.get(&neighbour).unwrap().unwrap(), "stays");
    assert_eq!(sites[1].engine.get(&leftover).unwrap(), None);

    // The request is based on the membership before the learner was added, so it is rejected.
    let old = Some(LogId::new_term_index(0, 0));
    let rejected = sites[0].group.set_voters(voters([1, 2]), old).await;
    assert!(matches!(rejected, Err(GroupError::Rejected(_))), "{rejected:?}");
    let rejected = sites[0].group.transfer_leader(ReplicaId(2), old).await;
    assert!(matches!(rejected, Err(GroupError::Rejected(_))), "{rejected:?}");
    let now = sites[0].group.report().configuration.map(wire::decode_log_id);
    sites[0].group.set_voters(voters([1, 2]), now).await.unwrap();
    sites[0].group.transfer_leader(ReplicaId(2), None).await.unwrap();
    eventually("the new replica leads", || sites[1].group.lease_holds()).await;
    sites[1].group.set_voters(voters([2]), None).await.unwrap();
    sites[0].group.stop().await;
    write(&sites[1], "key-0", "from the new node").await;
    assert_eq!(sites[1].value("key-0").unwrap(), "from the new node");
    assert_eq!(sites[1].value("after the flush point").unwrap(), "x");
}

#[tokio::test]
async fn a_snapshot_with_keys_of_other_groups_is_rejected() {
    let book = Arc::new(TestAddressBook::default());
    let folder = tempfile::tempdir().unwrap();
    let disk = Arc::new(DiskMonitor::new(folder.path(), 0).unwrap());
    let scratch = Scratch::open(folder.path().join("scratch"), disk).unwrap();
    let on_disk = RocksState::open(&folder.path().join("state"), RocksStateOptions::default()).unwrap();
    let engines: [Arc<dyn StateEngine>; 2] = [on_disk, MemoryState::new()];
    for (number, engine) in (1..).zip(engines) {
        let site = ReplicaNode::start(number, &book, engine).await;
        site.group.initialize(members([number])).await.unwrap();
        write(&site, "key", "value").await;
        let install = async |range: KeyRange| {
            let received = scratch.folder("receive").unwrap();
            let ranges = vec![keys::records_of(GROUP), range];
            let files =
                site.engine.pin().export(ranges, received.path()).map(|file| file.unwrap().path).collect();
            let files = SnapshotFiles::Received(Arc::new(ReceivedFiles::new(files, Arc::new(received))));
            // With the vote of an earlier term, Raft does not read the files.
            let vote = Vote::new_committed(0, number);
            site.group.endpoint().install_snapshot(vote, SnapshotMeta::default(), files).await
        };
        let every = descriptor().buckets;
        let of_others =
            [keys::meta_records(), keys::records_of(PartitionId(8)), keys::data_of(TableId(2), every)];
        for range in of_others {
            let rejected = install(range).await.unwrap_err();
            assert!(rejected.contains("outside the ranges"), "{rejected}");
        }
        install(keys::data_of(TableId(1), every)).await.unwrap();
    }
}

/// Otherwise the learner would receive all entries forever, and a task that waits for its removal
/// would never finish.
#[tokio::test]
async fn a_learner_that_is_not_listed_is_removed() {
    let book = Arc::new(TestAddressBook::default());
    let sites = [
        ReplicaNode::start(1, &book, MemoryState::new()).await,
        ReplicaNode::start(2, &book, MemoryState::new()).await,
    ];
    sites[0].group.initialize(members([1])).await.unwrap();
    write(&sites[0], "key", "value").await;
    sites[0].group.add_learner(ReplicaId(2), node_id(2), None).await.unwrap();
    all_equal(&sites).await;
    assert_eq!(sites[0].group.report().learners, [2]);
    sites[0].group.set_voters(voters([1]), None).await.unwrap();
    eventually("the learner is removed", || sites[0].group.report().learners.is_empty()).await;
}
