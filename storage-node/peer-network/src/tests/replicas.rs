//! Replicas that openraft runs, connected by the peer network.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::errors::{ClientWriteError, RaftError};
use openraft::{Config, Raft, SnapshotPolicy};
use placement::{PartitionId, ReplicaId};
use raft_log::type_config::{EntryData, ReplicaLocation, TypeConfig};
use runtime::seams::clock;

use super::memory::{MemoryLog, MemoryMachine};
use super::{DEADLINE, eventually};
use crate::raft_endpoint::RaftEndpoint;
use crate::testing::node::{Node, TestAddressBook, node_id};
use crate::vote_guard::VoteGuard;

pub(crate) const GROUP: u64 = 7;

pub(crate) fn config() -> Arc<Config> {
    let config = Config {
        heartbeat_interval: 100,
        election_timeout_min: 500,
        election_timeout_max: 1000,
        enable_pre_vote: Some(true),
        enable_leader_restore: Some(false),
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: 0,
        ..Config::default()
    };
    Arc::new(config.validate().unwrap())
}

/// A replica of [`GROUP`] with its log and state machine.
pub(crate) struct Replica {
    pub raft: Raft<TypeConfig, MemoryMachine>,
    pub log: MemoryLog,
    pub machine: MemoryMachine,
}

impl Replica {
    /// Starts a replica on a node. Both have the same number.
    pub(crate) async fn start(node: &Node, number: u64, log: MemoryLog, guard: VoteGuard) -> Self {
        let machine = MemoryMachine::default();
        let shown = machine.clone();
        let applied_up_to = Box::new(move || shown.applied());
        let factory = node.peers.factory(PartitionId(GROUP), ReplicaId(number), applied_up_to);
        let raft = Raft::build(number, config(), factory, log.clone(), machine.clone()).await.unwrap();
        let guard = Arc::new(guard);
        node.add_replica(GROUP, number, Arc::new(RaftEndpoint::new(raft.clone(), guard)));
        raft.run();
        Self { raft, log, machine }
    }
}

/// Starts three nodes with one replica each. Also returns the number of the leader.
pub(crate) async fn group_of_three(book: &Arc<TestAddressBook>) -> (Vec<Node>, Vec<Replica>, u64) {
    let mut nodes = Vec::new();
    let mut replicas = Vec::new();
    for number in 1..=3 {
        let node = Node::start(number, book).await;
        replicas.push(Replica::start(&node, number, MemoryLog::default(), VoteGuard::none()).await);
        nodes.push(node);
    }
    let locations: BTreeMap<u64, ReplicaLocation> =
        (1..=3).map(|number| (number, ReplicaLocation { node: node_id(number) })).collect();
    replicas[0].raft.initialize(locations).await.unwrap();
    let leader = leader_of(&replicas[1]).await;
    for replica in &replicas {
        // The membership, and the first entry of the leader's term.
        replica.raft.wait(Some(DEADLINE)).log_index_at_least(Some(1), "a log").await.unwrap();
    }
    (nodes, replicas, leader)
}

pub(crate) async fn leader_of(replica: &Replica) -> u64 {
    let led = replica
        .raft
        .wait(Some(DEADLINE))
        .metrics(|metrics| metrics.current_leader.is_some(), "there is a leader")
        .await;
    led.unwrap().current_leader.unwrap()
}

pub(crate) fn command(number: usize) -> EntryData {
    EntryData(Bytes::from(format!("command {number}")))
}

/// Writes these commands concurrently.
pub(crate) async fn write(leader: &Replica, numbers: std::ops::Range<usize>) {
    futures::future::join_all(numbers.map(|number| write_one(leader, number))).await;
}

/// A leader without a confirmed lease, because it is new or was isolated, rejects a write before it
/// is proposed.
async fn write_one(leader: &Replica, number: usize) {
    let deadline = clock::now() + DEADLINE;
    loop {
        match leader.raft.client_write(command(number)).await {
            Ok(_) => return,
            Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_))) if clock::now() < deadline => {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            Err(error) => panic!("{error}"),
        }
    }
}

pub(crate) async fn check_all_have(replicas: &[Replica], count: usize) {
    for replica in replicas {
        eventually("a replica applies all commands", || replica.machine.commands().len() >= count).await;
    }
    let expected = replicas[0].machine.commands();
    assert_eq!(expected.len(), count);
    for replica in replicas {
        assert_eq!(replica.machine.commands(), expected);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_elects_a_leader_and_survives_broken_connections() {
    let book = Arc::new(TestAddressBook::default());
    let (nodes, replicas, leader) = group_of_three(&book).await;
    let at = usize::try_from(leader).unwrap() - 1;
    write(&replicas[at], 0..1000).await;
    check_all_have(&replicas, 1000).await;

    let sent = nodes[at].peers.counters().read();
    assert!(
        sent.messages_sent > 0 && sent.frames_sent <= sent.messages_sent + sent.streams_opened,
        "{sent:?}"
    );

    for other in (1..=3).filter(|other| *other != leader) {
        nodes[at].disconnect(node_id(other));
    }
    let leader = leader_of(&replicas[at]).await;
    let at = usize::try_from(leader).unwrap() - 1;
    write(&replicas[at], 1000..1200).await;
    check_all_have(&replicas, 1200).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_replica_catches_up_by_snapshot() {
    let book = Arc::new(TestAddressBook::default());
    let (mut nodes, mut replicas, leader) = group_of_three(&book).await;
    let at = usize::try_from(leader).unwrap() - 1;
    write(&replicas[at], 0..500).await;
    let raft = replicas[at].raft.clone();
    let applied = raft.wait(Some(DEADLINE)).applied_index_at_least(Some(500), "applied").await.unwrap();
    let applied = applied.last_applied.unwrap();
    raft.trigger().snapshot().await.unwrap();
    raft.wait(Some(DEADLINE)).snapshot(applied, "snapshot").await.unwrap();
    raft.trigger().purge_log(applied.index()).await.unwrap();
    raft.wait(Some(DEADLINE)).purged(Some(applied), "purged").await.unwrap();

    let node = Node::start(4, &book).await;
    replicas.push(Replica::start(&node, 4, MemoryLog::default(), VoteGuard::none()).await);
    nodes.push(node);
    raft.add_learner(4, ReplicaLocation { node: node_id(4) }, true).await.unwrap();
    check_all_have(&replicas, 500).await;
    assert!(nodes[at].peers.counters().read().snapshot_bytes_sent > 0);
    assert!(nodes[3].received.read().snapshot_bytes_received > 0);
}
