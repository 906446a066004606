//! Merges of partitions on several nodes.

use std::collections::BTreeMap;
use std::sync::Arc;

use internal::meta_command::Command;
use internal::pending_merge::Stage;
use internal::{Absorb, AdvanceMerge, DropTable, Freeze, StartMerge, StartMoves, Thaw, command};
use peer_network::testing::node::node_id;
use placement::PartitionId;
use proto::ResultKind;
use proto::v1::MoveStage;
use state_machine::engine::StateEngine;
use state_machine::partition::CommandResult;

use crate::Group;
use crate::groups::StopCause;
use crate::testing::cluster::{
    CHILD as UPPER, PARENT as LOWER, SPLIT_BUCKET, TestCluster, key_of, write_all,
};
use crate::testing::eventually;
use crate::testing::host::Host;
use crate::testing::replica_node::{dump, put};

type WrittenItems = BTreeMap<String, String>;

impl TestCluster {
    fn advance(&mut self, from: Stage, to: Stage, since: u64) {
        let epoch = self.meta.next_epoch(UPPER).0;
        let advance =
            AdvanceMerge { source: UPPER.0, from: from.into(), to: to.into(), log_index: since, epoch };
        self.apply_meta(Command::AdvanceMerge(advance));
    }

    /// Freezes the upper partition on all hosts.
    async fn freeze(&mut self) {
        self.apply_meta(Command::StartMerge(StartMerge { partition: LOWER.0, source: UPPER.0 }));
        self.advance(Stage::Gathering, Stage::Freezing, 0);
        let freeze = Freeze { into: LOWER.0, epoch: self.meta.next_epoch(UPPER).0 };
        self.leader(UPPER).await.reshape(command::Command::Freeze(freeze)).await.unwrap();
        for group in self.running_hosts().filter_map(|host| host.groups.get(UPPER)) {
            group.await_frozen(&freeze).await.unwrap();
        }
        self.advance(Stage::Freezing, Stage::Absorbing, 0);
    }

    /// Freezes and thaws the upper partition. A write is rejected while it is frozen.
    async fn freeze_and_thaw(&mut self) {
        self.apply_meta(Command::StartMerge(StartMerge { partition: LOWER.0, source: UPPER.0 }));
        self.advance(Stage::Gathering, Stage::Freezing, 0);
        let freeze = command::Command::Freeze(Freeze { into: LOWER.0, epoch: self.meta.next_epoch(UPPER).0 });
        let leader = self.leader(UPPER).await;
        leader.reshape(freeze.clone()).await.unwrap();
        assert!(leader.applied().is_frozen());
        let rejected = leader.propose(put(&key_of(UPPER), "rejected"), None).await.unwrap();
        let CommandResult::Operation(rejected) = rejected else { panic!("{rejected:?}") };
        assert!(matches!(rejected.result(), Some(ResultKind::Failure(_))), "{rejected:?}");
        self.advance(Stage::Freezing, Stage::Thawing, 0);
        let thaw = Thaw { epoch: self.meta.epoch_once_thawed(UPPER).0 };
        let leader = self.leader(UPPER).await;
        leader.reshape(command::Command::Thaw(thaw)).await.unwrap();
        leader.reshape(freeze).await.unwrap_err();
        self.advance(Stage::Thawing, Stage::Aborted, leader.applied().descriptor().unwrap().reshaped_at);
    }

    /// Creates a replica on the fourth host and adds it as a learner. Returns the leader.
    async fn add_replica(&mut self, partition: PartitionId) -> Arc<Group> {
        let order = placement::Move::Add { partition, to: node_id(4) };
        self.apply_meta(Command::StartMoves(StartMoves {
            moves: vec![(&order).into()],
            expected_revision: 0,
        }));
        let id = self.meta.active_moves().next().unwrap().id;
        self.apply_meta(Command::AdvanceMove(internal::AdvanceMove {
            id: id.0,
            from: MoveStage::Queued.into(),
            to: MoveStage::CatchingUp.into(),
            ..internal::AdvanceMove::default()
        }));
        self.settle().await;
        let learner = self.meta.move_record(id).unwrap().new_replica.unwrap();
        let leader = self.leader(partition).await;
        leader.add_learner(learner, node_id(4), None).await.unwrap();
        leader
    }

    /// Waits until the fourth host has caught up, and checks that it received a snapshot.
    async fn check_caught_up(&self, leader: &Group) {
        eventually("the replica has caught up", || {
            let index = leader.applied().progress().applied.map(|id| id.index);
            self.hosts[3].applied(leader.group) >= index
        })
        .await;
        assert!(self.hosts[3].node.received.read().snapshot_bytes_received > 0);
    }

    fn absorb(&self) -> command::Command {
        let epoch = self.meta.next_epoch(LOWER).0;
        command::Command::Absorb(Absorb { source: UPPER.0, first_bucket: 32, last_bucket: 63, epoch })
    }

    /// Merges the upper partition into the lower one and records that in the map.
    async fn merge(&mut self) {
        let leader = self.leader(LOWER).await;
        leader.reshape(self.absorb()).await.unwrap();
        self.advance(Stage::Absorbing, Stage::Merged, leader.applied().descriptor().unwrap().reshaped_at);
    }

    /// Checks that only the merged partition is left, with all writes.
    async fn check_merged(&self, written: &WrittenItems) {
        let holders: Vec<_> = self.running_hosts().filter(|host| host.groups.get(LOWER).is_some()).collect();
        assert!(holders.len() >= 3, "{} replicas", holders.len());
        eventually("all replicas have applied the same entries", || {
            let applied: Vec<_> = holders.iter().map(|host| host.applied(LOWER)).collect();
            applied[0].is_some() && applied.iter().all(|index| *index == applied[0])
        })
        .await;
        let first = dump(&holders[0].groups.get(LOWER).unwrap());
        for host in &holders {
            assert!(host.groups.get(UPPER).is_none(), "the absorbed partition still exists");
            assert!(first == dump(&host.groups.get(LOWER).unwrap()), "the replicas differ");
            for (key, value) in written {
                assert_eq!(host.value(key).as_deref(), Some(value.as_bytes()), "{key}");
            }
        }
    }
}

/// Two adjacent partitions with data, on three of these nodes.
async fn two_partitions_on(nodes: u8) -> (TestCluster, WrittenItems) {
    let world = TestCluster::with_partitions(nodes, 2).await;
    let mut written = WrittenItems::new();
    world.leader(UPPER).await;
    write_all(&world, &mut written, "before", true).await;
    (world, written)
}

#[tokio::test]
async fn a_merged_partition_has_the_data_of_both() {
    let (mut world, mut written) = two_partitions_on(3).await;
    world.freeze().await;
    let counters = [LOWER, UPPER].map(|group| world.hosts[0].groups.get(group).unwrap().applied().progress());
    world.merge().await;
    let now = world.leader(LOWER).await.applied().progress().counter;
    assert_eq!(now, counters.iter().map(|progress| progress.counter).max().unwrap());
    world.leader(LOWER).await.reshape(world.absorb()).await.unwrap_err();
    // Before all nodes have the new map.
    write_all(&world, &mut written, "between", false).await;
    world.settle().await;
    write_all(&world, &mut written, "after", false).await;
    world.check_merged(&written).await;
    world.stop().await;
}

#[tokio::test]
async fn a_partition_continues_after_an_aborted_merge() {
    let (mut world, mut written) = two_partitions_on(3).await;
    world.freeze_and_thaw().await;
    write_all(&world, &mut written, "after", true).await;
    // A later merge succeeds.
    world.freeze().await;
    world.merge().await;
    world.settle().await;
    write_all(&world, &mut written, "after the merge", false).await;
    world.check_merged(&written).await;
    world.stop().await;
}

/// The node needs the data of the absorbed partition, although its map may no longer list that
/// partition.
#[tokio::test]
async fn a_node_that_was_down_completes_the_merge() {
    for by_snapshot in [false, true] {
        let (mut world, mut written) = two_partitions_on(3).await;
        world.freeze().await;
        let away = world.stop_a_follower_of(LOWER).await;
        world.merge().await;
        world.settle().await;
        write_all(&world, &mut written, "while it is down", false).await;
        if by_snapshot {
            for host in world.running_hosts() {
                // Purges the entries that the stopped node would need.
                host.groups.get(LOWER).unwrap().purge_log_before_reshaping().await.unwrap();
            }
        }
        world.stopped.clear();
        world.hosts[away].start_again().await;
        world.apply_map().await;
        world.settle().await;
        write_all(&world, &mut written, "after", false).await;
        let received = world.hosts[away].node.received.read().snapshot_bytes_received;
        assert_eq!(received > 0, by_snapshot, "it came as a snapshot");
        world.check_merged(&written).await;
        world.stop().await;
    }
}

/// The absorbed replica is destroyed while the copy is on its way.
#[tokio::test]
async fn a_survivor_without_state_rejects_a_copy_from_before_the_merge() {
    let (mut world, _) = two_partitions_on(3).await;
    world.freeze().await;
    let follower = world.hosts.iter().find(|host| !host.groups.get(LOWER).unwrap().is_leader());
    let groups = Arc::clone(&follower.unwrap().groups);
    let ownership = groups.stop_damaged(&[LOWER].into(), &[], StopCause::NoSpace).await.unwrap();
    groups.erase_stopped(&[]).await.unwrap();
    drop(ownership);
    let outdated = groups.damaged()[0];
    let copy = groups.copy_from_log(&outdated, &world.map()).unwrap();
    world.merge().await;
    world.apply_map().await;
    assert!(groups.get(UPPER).is_none(), "the absorbed replica keeps its space");
    let error = groups.install(&outdated, copy).await.unwrap_err();
    assert!(error.to_string().contains("has absorbed another one"), "{error}");
    drop(groups);
    world.stop().await;
}

/// When the node restarts, the surviving partition has been split again and owns fewer buckets than
/// it absorbed.
#[tokio::test]
async fn a_node_that_was_down_during_a_merge_and_a_split_destroys_the_absorbed_replica() {
    let (mut world, mut written) = two_partitions_on(3).await;
    world.freeze().await;
    let away = world.stop_a_follower_of(LOWER).await;
    world.merge().await;
    world.settle().await;
    write_all(&world, &mut written, "after the merge", false).await;
    let cut_off = world.split(LOWER, SPLIT_BUCKET).await;
    world.stopped.clear();
    world.hosts[away].start_again().await;
    world.settle().await;
    for host in &world.hosts {
        assert!(host.groups.get(UPPER).is_none(), "the absorbed partition still exists");
        assert!(host.groups.get(cut_off).is_some());
    }
    eventually("the node has all writes", || {
        let has = |(key, value): (&String, &String)| {
            world.hosts[away].value(key).as_deref() == Some(value.as_bytes())
        };
        written.iter().all(has)
    })
    .await;
    world.stop().await;
}

/// The surviving partition's replica may still apply the merge as long as it exists.
#[tokio::test]
async fn when_a_table_is_dropped_the_surviving_partition_is_destroyed_first() {
    let (mut world, _) = two_partitions_on(3).await;
    world.freeze().await;
    world.apply_meta(Command::DropTable(DropTable { name: "orders".to_owned() }));
    world.apply_map().await;
    for host in &world.hosts {
        assert!(host.groups.get(LOWER).is_none() || host.groups.get(UPPER).is_some());
    }
    world.settle().await;
    let is_left = |host: &Host| [LOWER, UPPER].iter().any(|group| host.groups.get(*group).is_some());
    assert!(!world.hosts.iter().any(is_left));
    world.stop().await;
}

/// After the restart the new partition has state but no replica, while a replica with the same
/// buckets is being erased.
#[tokio::test]
async fn a_new_partition_keeps_its_data_when_the_absorbed_one_is_erased() {
    let (mut world, written) = two_partitions_on(3).await;
    world.freeze().await;
    world.merge().await;
    let split = world.order_split_of(LOWER, SPLIT_BUCKET);
    let cut_off = PartitionId(split.child);
    world.leader(LOWER).await.reshape(command::Command::Split(split)).await.unwrap();
    eventually("the new partition has a replica", || world.hosts[0].groups.get(cut_off).is_some()).await;
    let host = &mut world.hosts[0];
    let [new, old] = [cut_off, UPPER].map(|group| host.groups.get(group).unwrap().replica);
    host.stop().await;
    // Simulates a crash before the record of the new replica was written, and during the deletion
    // of the old one.
    host.log.begin_destroy(new).await.unwrap();
    host.log.finish_destroy(new).await.unwrap();
    host.log.begin_destroy(old).await.unwrap();
    host.state.flush().unwrap();
    host.start_again().await;
    for (key, value) in &written {
        assert_eq!(host.value(key).as_deref(), Some(value.as_bytes()), "{key}");
    }
    world.stop().await;
}

#[tokio::test]
async fn a_merge_survives_crashes_of_all_nodes() {
    let (mut world, mut written) = two_partitions_on(3).await;
    world.freeze().await;
    for host in &mut world.hosts {
        host.crash().await;
    }
    let leader = world.leader(LOWER).await;
    leader.reshape(world.absorb()).await.unwrap();
    drop(leader);
    write_all(&world, &mut written, "not flushed by any node", false).await;
    for host in &mut world.hosts {
        host.crash().await;
    }
    // The scheduler repeats the merge, because it does not know that it succeeded.
    world.merge().await;
    world.settle().await;
    // One node after the other, under load.
    for at in 0..3 {
        write_all(&world, &mut written, &format!("before crash {at}"), false).await;
        world.hosts[at].crash().await;
        world.settle().await;
        write_all(&world, &mut written, &format!("after crash {at}"), false).await;
    }
    world.check_merged(&written).await;
    world.stop().await;
}

/// The log of the merged partition begins when half of its keys belonged to another partition.
#[tokio::test]
async fn a_replica_added_after_a_merge_starts_from_a_snapshot() {
    let (mut world, mut written) = two_partitions_on(4).await;
    world.freeze().await;
    world.merge().await;
    world.settle().await;
    write_all(&world, &mut written, "after", false).await;
    let leader = world.add_replica(LOWER).await;
    write_all(&world, &mut written, "while it catches up", false).await;
    world.check_caught_up(&leader).await;
    drop(leader);
    world.check_merged(&written).await;
    world.stop().await;
}

/// A new replica starts with the current epoch. From the log alone, it would accept writes that the
/// other replicas rejected.
#[tokio::test]
async fn a_replica_added_after_an_aborted_merge_skips_rejected_writes() {
    let (mut world, mut written) = two_partitions_on(4).await;
    world.freeze_and_thaw().await;
    write_all(&world, &mut written, "after", true).await;
    let leader = world.add_replica(UPPER).await;
    world.check_caught_up(&leader).await;
    drop(leader);
    world.check_all_data(&written).await;
    world.stop().await;
}
