//! Splits of partitions on several nodes.

use std::collections::BTreeMap;

use internal::meta_command::Command;
use internal::{StartMoves, command};
use peer_network::testing::node::node_id;
use placement::ReplicaId;
use proto::ResultKind;
use proto::v1::TableSettings;
use runtime::seams::clock;
use state_machine::engine::StateEngine;
use state_machine::partition::{CommandResult, ItemOrder};

use crate::groups::StopCause;
use crate::testing::cluster::{CHILD, PARENT, SPLIT_BUCKET, TestCluster, key_of, write_all};
use crate::testing::replica_node::{dump, put};
use crate::testing::{HISTORY_LIMITS, eventually, step_timeout};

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
        world.apply_meta(Command::AdvanceMove(internal::AdvanceMove {
            id: id.0,
            from: from.into(),
            to: proto::v1::MoveStage::CatchingUp.into(),
            ..internal::AdvanceMove::default()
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
