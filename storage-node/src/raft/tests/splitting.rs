//! Splits of partitions on several nodes.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use placement::{Bucket, BucketCount, PartitionId, ReplicaId};
use proto::ResultKind;
use proto::internal::meta_command::Command;
use proto::internal::meta_result::Outcome;
use proto::internal::{
    CreateTable, InitCluster, MetaCommand, NodeList, RecordSplit, RegisterNode, Split, StartMoves,
    StartSplit, command,
};
use proto::v1::TableSettings;
use state_machine::engine::StateEngine;
use state_machine::meta::map_cache::apply_changes;
use state_machine::meta::{MapCache, MetaState};
use state_machine::partition::{CommandResult, Descriptor, ItemOrder};
use tokio::runtime::Handle;

use super::host::{Host, entry};
use super::replica_node::{dump, put};
use super::{HISTORY_LIMITS, eventually, step_timeout};
use crate::raft::groups::StopCause;
use crate::raft::network::tests::node::{TestAddressBook, cluster, node_id};
use crate::raft::{Group, GroupError, ReadOutcome};
use crate::router::local::reads::while_owned;
use crate::seams::clock;

pub(super) const PARENT: PartitionId = PartitionId(1);
pub(super) const CHILD: PartitionId = PartitionId(2);
pub(super) const SPLIT_BUCKET: u16 = 32;

/// A set of nodes and the metadata that they follow.
pub(super) struct TestCluster {
    pub(super) meta: MetaState,
    pub(super) hosts: Vec<Host>,
    /// The hosts that are stopped.
    pub(super) stopped: Vec<usize>,
}

impl TestCluster {
    /// Creates a table with one partition on the first three of this many nodes.
    async fn new(nodes: u8) -> Self {
        Self::with_partitions(nodes, 1).await
    }

    /// Creates a table with this many partitions.
    pub(super) async fn with_partitions(nodes: u8, partitions: usize) -> Self {
        let book = Arc::new(TestAddressBook::default());
        let mut hosts = Vec::new();
        for number in 1..=nodes {
            hosts.push(Host::start(number.into(), &book).await);
        }
        let mut world = Self { meta: MetaState::default(), hosts, stopped: Vec::new() };
        let cluster = Bytes::copy_from_slice(&cluster().to_bytes());
        world.apply_meta(Command::InitCluster(InitCluster {
            cluster,
            first_node: Some(entry(1)),
            first_meta_replica: 1,
            settings: None,
        }));
        for number in 2..=nodes {
            world.apply_meta(Command::RegisterNode(RegisterNode { node: Some(entry(number)) }));
        }
        let places = (1..=3).map(|number| Bytes::copy_from_slice(&node_id(number).to_bytes())).collect();
        world.apply_meta(Command::CreateTable(CreateTable {
            name: "orders".to_owned(),
            buckets: 64,
            replicas: 3,
            partitions: vec![NodeList { nodes: places }; partitions],
            ..CreateTable::default()
        }));
        world.apply_map().await;
        world.leader(PARENT).await;
        world
    }

    pub(super) fn apply_meta(&mut self, command: Command) {
        let answer = self.meta.apply(MetaCommand { command: Some(command) }).unwrap().result;
        if let Some(Outcome::Rejected(refused)) = answer.outcome {
            panic!("{}", refused.failure.unwrap().message);
        }
    }

    pub(super) fn map(&self) -> MapCache {
        let mut map = MapCache::default();
        apply_changes(&mut map, &self.meta.changes_since(placement::Revision(0))).unwrap();
        map
    }

    pub(super) fn running_hosts(&self) -> impl Iterator<Item = &Host> {
        self.hosts.iter().enumerate().filter(|(at, _)| !self.stopped.contains(at)).map(|(_, host)| host)
    }

    /// Applies the current map on all running nodes. The replica of the meta group is not part of
    /// it.
    pub(super) async fn apply_map(&self) {
        let map = self.map();
        for host in self.running_hosts() {
            host.groups.apply_map(&map).await.unwrap();
        }
    }

    /// Applies the current map until no work is left.
    pub(super) async fn settle(&self) {
        let deadline = clock::now() + step_timeout();
        loop {
            self.apply_map().await;
            if self.running_hosts().all(|host| !host.groups.has_pending_work()) {
                return;
            }
            assert!(clock::now() < deadline, "some replicas were not created");
            tokio::time::sleep(std::time::Duration::from_millis(10)).await;
        }
    }

    /// Stops a host whose replica is a follower. Returns its position.
    pub(super) async fn stop_a_follower_of(&mut self, group: PartitionId) -> usize {
        let away = (0..3).find(|at| !self.hosts[*at].groups.get(group).unwrap().is_leader()).unwrap();
        self.hosts[away].stop().await;
        self.stopped.push(away);
        away
    }

    pub(super) async fn leader(&self, group: PartitionId) -> Arc<Group> {
        let mut found = None;
        eventually("there is a leader", || {
            let groups = self.running_hosts().filter_map(|host| host.groups.get(group));
            found = groups.into_iter().find(|group| group.lease_holds());
            found.is_some()
        })
        .await;
        found.unwrap()
    }

    pub(super) async fn write(&self, group: PartitionId, key: &str, value: &str) {
        let deadline = clock::now() + step_timeout();
        loop {
            let leader = self.leader(group).await;
            match leader.propose(put(key, value), None).await {
                Ok(CommandResult::Operation(done)) => {
                    assert!(matches!(done.result(), Some(ResultKind::Put(_))), "{key}: {done:?}");
                    return;
                }
                Err(GroupError::Unavailable | GroupError::NotLeader(_)) if clock::now() < deadline => {}
                other => panic!("{other:?}"),
            }
        }
    }

    fn order_split(&mut self) -> Split {
        let split = self.order_split_of(PARENT, SPLIT_BUCKET);
        assert_eq!(split.child, CHILD.0);
        split
    }

    pub(super) fn order_split_of(&mut self, partition: PartitionId, at: u16) -> Split {
        self.apply_meta(Command::StartSplit(StartSplit { partition: partition.0, first_bucket: at.into() }));
        let (_, pending) = self.meta.active_splits().next().unwrap();
        Split {
            child: pending.child.0,
            first_bucket: at.into(),
            last_bucket: 63,
            replicas: pending.replicas.iter().map(Into::into).collect(),
            epoch: self.meta.next_epoch(partition).0,
            map_revision: pending.revision.0,
        }
    }

    fn record_split(&mut self, since: u64) {
        self.record_split_of(PARENT, CHILD.0, since);
    }

    /// Splits the partition at this bucket and records that in the map.
    pub(super) async fn split(&mut self, partition: PartitionId, at: u16) -> PartitionId {
        let split = self.order_split_of(partition, at);
        self.apply_map().await;
        let child = split.child;
        let leader = self.leader(partition).await;
        leader.reshape(command::Command::Split(split)).await.unwrap();
        self.record_split_of(partition, child, leader.applied().descriptor().unwrap().reshaped_at);
        self.settle().await;
        PartitionId(child)
    }

    fn record_split_of(&mut self, partition: PartitionId, child: u64, since: u64) {
        self.apply_meta(Command::RecordSplit(RecordSplit {
            partition: partition.0,
            child,
            log_index: since,
        }));
    }

    /// Checks that all replicas of both partitions are equal and have all writes.
    pub(super) async fn check_all_data(&self, written: &BTreeMap<String, String>) {
        for group in [PARENT, CHILD] {
            let holders: Vec<_> = self.hosts.iter().filter(|host| host.groups.get(group).is_some()).collect();
            assert!(holders.len() >= 3, "partition {group} has {} replicas", holders.len());
            eventually("all replicas have applied the same entries", || {
                let applied: Vec<_> = holders.iter().map(|host| host.applied(group)).collect();
                applied[0].is_some() && applied.iter().all(|index| *index == applied[0])
            })
            .await;
            let first = dump(&holders[0].groups.get(group).unwrap());
            for host in &holders[1..] {
                let other = dump(&host.groups.get(group).unwrap());
                assert!(first == other, "the replicas of partition {group} differ");
            }
        }
        for (key, value) in written {
            let group = owner_of(key);
            for host in self.hosts.iter().filter(|host| host.groups.get(group).is_some()) {
                assert_eq!(host.value(key).as_deref(), Some(value.as_bytes()), "{key}");
            }
        }
    }

    pub(super) async fn stop(self) {
        for host in &self.hosts {
            host.stop().await;
        }
    }
}

pub(super) fn owner_of(key: &str) -> PartitionId {
    let bucket = BucketCount::DEFAULT.bucket_of_key(key.as_bytes());
    if bucket < Bucket(SPLIT_BUCKET) { PARENT } else { CHILD }
}

pub(super) async fn write_all(
    world: &TestCluster,
    written: &mut BTreeMap<String, String>,
    value: &str,
    split: bool,
) {
    for number in 0..60 {
        let key = format!("key-{number}");
        let group = if split { owner_of(&key) } else { PARENT };
        world.write(group, &key, value).await;
        written.insert(key, value.to_owned());
    }
}

#[tokio::test]
async fn both_partitions_work_after_a_split() {
    let mut world = TestCluster::new(3).await;
    let mut written = BTreeMap::new();
    write_all(&world, &mut written, "before", false).await;
    let split = world.order_split();
    // Only one node knows about the split in advance.
    world.hosts[0].groups.apply_map(&world.map()).await.unwrap();
    let leader = world.leader(PARENT).await;
    let counter = leader.applied().progress().counter;
    leader.reshape(command::Command::Split(split.clone())).await.unwrap();
    let asked = clock::now();
    let child = world.leader(CHILD).await;
    assert!(
        asked.elapsed() < std::time::Duration::from_millis(900),
        "the new partition waited for an election timeout"
    );
    assert_eq!(child.applied().progress().counter, counter);
    leader.reshape(command::Command::Split(split)).await.unwrap();

    let lost = leader.propose(put(&key_of(CHILD), "x"), None).await.unwrap();
    let CommandResult::Operation(lost) = lost else { panic!("{lost:?}") };
    assert!(matches!(lost.result(), Some(ResultKind::Failure(_))), "{lost:?}");
    write_all(&world, &mut written, "between", true).await;
    let since = leader.applied().descriptor().unwrap().reshaped_at;
    world.record_split(since);
    world.settle().await;
    write_all(&world, &mut written, "after", true).await;
    world.check_all_data(&written).await;
    world.stop().await;
}

/// A key that belongs to this partition after the split.
pub(super) fn key_of(group: PartitionId) -> String {
    (0..1_000).map(|number| format!("key-{number}")).find(|key| owner_of(key) == group).unwrap()
}

/// A read may wait for the group to catch up. By then its key may belong to another partition.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_read_has_no_result_if_its_key_is_split_off_meanwhile() {
    let mut world = TestCluster::new(3).await;
    let split = world.order_split();
    world.apply_map().await;
    let leader = world.leader(PARENT).await;
    let read = |key: &str| {
        let owns = |owned: &Descriptor| owned.bucket_of(key.as_bytes()).is_some();
        let found = while_owned(&leader, owns, |_| {
            let splitting = leader.reshape(command::Command::Split(split.clone()));
            tokio::task::block_in_place(|| Handle::current().block_on(splitting)).unwrap();
            Ok(ReadOutcome::Read(()))
        });
        match found.unwrap() {
            ReadOutcome::Read(found) => found.is_some(),
            ReadOutcome::Due => panic!("nothing is due"),
        }
    };
    assert!(!read(&key_of(CHILD)));
    assert!(read(&key_of(PARENT)));
    world.stop().await;
}

#[tokio::test]
async fn a_node_that_was_down_applies_the_split_after_its_restart() {
    let mut world = TestCluster::new(3).await;
    let mut written = BTreeMap::new();
    write_all(&world, &mut written, "before", false).await;
    let away = world.stop_a_follower_of(PARENT).await;
    let split = world.order_split();
    world.apply_map().await;
    let leader = world.leader(PARENT).await;
    leader.reshape(command::Command::Split(split)).await.unwrap();
    write_all(&world, &mut written, "while it is down", true).await;
    world.record_split(leader.applied().descriptor().unwrap().reshaped_at);
    world.settle().await;

    world.stopped.clear();
    world.hosts[away].start_again().await;
    // The node may have the new map before its parent replica has applied the split. It must not
    // create the child over the parent's data.
    world.apply_map().await;
    world.settle().await;
    write_all(&world, &mut written, "after", true).await;
    world.check_all_data(&written).await;
    world.stop().await;
}

#[tokio::test]
async fn a_split_survives_crashes_of_all_nodes() {
    for flush in [false, true] {
        let mut world = TestCluster::new(3).await;
        let mut written = BTreeMap::new();
        write_all(&world, &mut written, "before", false).await;
        let split = world.order_split();
        world.apply_map().await;
        let leader = world.leader(PARENT).await;
        leader.reshape(command::Command::Split(split.clone())).await.unwrap();
        if flush {
            world.hosts.iter().for_each(|host| host.state.flush().unwrap());
        } else {
            world.leader(CHILD).await;
            write_all(&world, &mut written, "not flushed by any node", true).await;
        }
        drop(leader);
        for host in &mut world.hosts {
            host.crash().await;
        }
        world.apply_map().await;
        let leader = world.leader(PARENT).await;
        leader.reshape(command::Command::Split(split)).await.unwrap();
        world.leader(CHILD).await;
        world.record_split(leader.applied().descriptor().unwrap().reshaped_at);
        world.settle().await;
        world.check_all_data(&written).await;
        // One node after the other, under load.
        for at in 0..3 {
            write_all(&world, &mut written, &format!("before crash {at}"), true).await;
            world.hosts[at].crash().await;
            world.settle().await;
            write_all(&world, &mut written, &format!("after crash {at}"), true).await;
        }
        world.check_all_data(&written).await;
        world.stop().await;
    }
}

/// Both partitions get a replica on another node, the lower one last. Its log begins when it still
/// owned the keys of the other one.
#[tokio::test]
async fn a_replica_added_after_a_split_does_not_change_keys_of_the_other_partition() {
    let mut world = TestCluster::new(4).await;
    let mut written = BTreeMap::new();
    write_all(&world, &mut written, "before", false).await;
    let split = world.order_split();
    let leader = world.leader(PARENT).await;
    leader.reshape(command::Command::Split(split)).await.unwrap();
    world.leader(CHILD).await;
    world.record_split(leader.applied().descriptor().unwrap().reshaped_at);
    world.settle().await;
    write_all(&world, &mut written, "after", true).await;
    for (group, replica) in [(CHILD, 200), (PARENT, 100)] {
        let order = placement::Move::Add { partition: group, to: node_id(4) };
        let start = StartMoves { moves: vec![(&order).into()], expected_revision: 0 };
        world.apply_meta(Command::StartMoves(start));
        let (id, from) = {
            let record = world.meta.active_moves().find(|record| record.partition() == group).unwrap();
            (record.id, record.stage)
        };
        world.apply_meta(Command::AdvanceMove(proto::internal::AdvanceMove {
            id: id.0,
            from: from.into(),
            to: proto::v1::MoveStage::CatchingUp.into(),
            ..proto::internal::AdvanceMove::default()
        }));
        world.settle().await;
        let learner = world.meta.move_record(id).unwrap().new_replica.unwrap();
        assert_ne!(learner, ReplicaId(replica));
        let leader = world.leader(group).await;
        leader.add_learner(learner, node_id(4), None).await.unwrap();
        // The other partition is written to while this replica catches up.
        write_all(&world, &mut written, &format!("while {group} catches up"), true).await;
        eventually("the replica has caught up", || {
            let index = leader.applied().progress().applied.map(|id| id.index);
            world.hosts[3].applied(group) >= index
        })
        .await;
    }
    world.check_all_data(&written).await;
    assert!(world.hosts[3].node.received.read().snapshot_bytes_received > 0);
    world.stop().await;
}

#[tokio::test]
async fn after_a_snapshot_past_the_split_the_other_partition_gets_its_own() {
    let mut world = TestCluster::new(3).await;
    let mut written = BTreeMap::new();
    write_all(&world, &mut written, "before", false).await;
    let away = world.stop_a_follower_of(PARENT).await;
    let split = world.order_split();
    world.apply_map().await;
    let leader = world.leader(PARENT).await;
    leader.reshape(command::Command::Split(split)).await.unwrap();
    world.leader(CHILD).await;
    world.record_split(leader.applied().descriptor().unwrap().reshaped_at);
    world.settle().await;
    for host in world.running_hosts() {
        let group = host.groups.get(PARENT).unwrap();
        // Purges the entries that the stopped node would need.
        group.purge_log_before_reshaping().await.unwrap();
    }
    write_all(&world, &mut written, "while it is down", true).await;
    world.stopped.clear();
    world.hosts[away].start_again().await;
    world.settle().await;
    write_all(&world, &mut written, "after", true).await;
    assert!(world.hosts[away].node.received.read().snapshot_bytes_received > 0, "it came as a snapshot");
    world.check_all_data(&written).await;
    world.stop().await;
}

/// One follower has applied the split and purged the log before it. The other follower is behind.
#[tokio::test]
async fn a_split_is_completed_if_the_leader_is_lost_right_after_it() {
    let mut world = TestCluster::new(3).await;
    let mut written = BTreeMap::new();
    write_all(&world, &mut written, "before", false).await;
    let first = (0..3).find(|at| world.hosts[*at].groups.get(PARENT).unwrap().is_leader()).unwrap();
    let [split_by, behind] = [(first + 1) % 3, (first + 2) % 3];
    world.hosts[behind].stop().await;
    world.stopped.push(behind);
    let split = world.order_split();
    world.apply_map().await;
    let leader = world.leader(PARENT).await;
    leader.reshape(command::Command::Split(split)).await.unwrap();
    let since = leader.applied().descriptor().unwrap().reshaped_at;
    drop(leader);
    eventually("the follower has applied the split", || world.hosts[split_by].groups.get(CHILD).is_some())
        .await;
    let follower = world.hosts[split_by].groups.get(PARENT).unwrap();
    follower.purge_log_before_reshaping().await.unwrap();

    world.hosts[first].stop().await;
    world.stopped = vec![first];
    world.hosts[behind].start_again().await;
    world.apply_map().await;
    world.leader(PARENT).await;
    world.record_split(since);
    world.settle().await;
    write_all(&world, &mut written, "without the first leader", true).await;
    world.stopped.clear();
    world.hosts[first].start_again().await;
    world.settle().await;
    write_all(&world, &mut written, "after", true).await;
    world.check_all_data(&written).await;
    world.stop().await;
}

/// The node's replica of the new partition is empty. It must not apply entries from before the
/// second split.
#[tokio::test]
async fn a_node_that_was_down_during_two_splits_receives_a_snapshot() {
    let mut world = TestCluster::new(3).await;
    let mut written = BTreeMap::new();
    write_all(&world, &mut written, "before", false).await;
    let away = world.stop_a_follower_of(PARENT).await;
    for (partition, at) in [(PARENT, SPLIT_BUCKET), (CHILD, 48)] {
        world.split(partition, at).await;
    }
    world.stopped.clear();
    world.hosts[away].start_again().await;
    world.settle().await;
    let leader = world.leader(CHILD).await;
    let deadline = clock::now() + step_timeout();
    while world.hosts[away].applied(CHILD).is_none() {
        assert!(clock::now() < deadline, "the replica has received nothing");
        leader.maintain(TableSettings::default().into(), HISTORY_LIMITS).await.unwrap();
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    }
    world.stop().await;
}

/// With the last layout, it would write its first items there, and skip the entries that move them.
#[tokio::test]
async fn a_replica_that_is_rebuilt_from_its_log_begins_with_the_first_layout() {
    let world = TestCluster::new(3).await;
    let leader = world.leader(PARENT).await;
    for order in [ItemOrder::Single, ItemOrder::ByBucket, ItemOrder::Single] {
        world.write(PARENT, &format!("{order:?}"), "value").await;
        for _ in 0..4 {
            leader.reorder(order).await.unwrap();
        }
        assert!(leader.applied().descriptor().unwrap().layout.is(order));
    }
    let host = world.hosts.iter().find(|host| !host.groups.get(PARENT).unwrap().is_leader()).unwrap();
    let last = leader.applied().progress().applied.map(|id| id.index);
    eventually("the follower has applied all entries", || host.applied(PARENT) == last).await;

    let groups = &host.groups;
    let ownership = groups.stop_damaged(&[PARENT].into(), &[], StopCause::Damage).await.unwrap();
    groups.erase_stopped(&[]).await.unwrap();
    drop(ownership);
    let damaged = groups.damaged()[0];
    groups.install(&damaged, groups.copy_from_log(&damaged, &world.map()).unwrap()).await.unwrap();
    eventually("it has applied them again", || host.applied(PARENT) == last).await;
    assert_eq!(dump(&groups.get(PARENT).unwrap()), dump(&leader));
}
