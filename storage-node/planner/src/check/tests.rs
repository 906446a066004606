//! One invalid move for each rule.

use super::*;
use crate::test_cluster::{TestCluster, node};

/// Three replicas on nodes 1, 3 and 5 in zones a, b and c. Node 1 is the leader.
fn cluster() -> TestCluster {
    let mut sketch = TestCluster::with_zones(&["a", "a", "b", "b", "c", "c"]);
    sketch.add_table_at("orders", 3, &[vec![node(1), node(3), node(5)]]);
    sketch
}

const PARTITION: PartitionId = PartitionId(1);

fn replica(sketch: &TestCluster, number: usize) -> ReplicaId {
    sketch.map.partitions[&PARTITION].replica_on(node(number)).map_or(ReplicaId(0), |replica| replica.id)
}

fn replace(sketch: &TestCluster, from: usize, to: usize) -> Move {
    let replica = replica(sketch, from);
    Move::Replace { partition: PARTITION, replica, from: node(from), to: node(to) }
}

fn remove(sketch: &TestCluster, from: usize) -> Move {
    Move::Remove { partition: PARTITION, replica: replica(sketch, from), from: node(from) }
}

fn faults(sketch: &TestCluster, moves: &[Move]) -> Vec<Fault> {
    let violations = check(&sketch.map, &sketch.leaders, moves, &sketch.policy).err().unwrap_or_default();
    violations.iter().map(|violation| violation.fault).collect()
}

#[test]
fn a_drain_within_the_zone_is_valid() {
    let mut sketch = cluster();
    sketch.set_state(1, NodeState::Draining);
    assert_eq!(faults(&sketch, &[replace(&sketch, 1, 2)]), []);
}

#[test]
fn replicas_are_in_separate_zones_and_on_separate_hosts() {
    let mut sketch = cluster();
    sketch.set_state(1, NodeState::Draining);
    assert_eq!(faults(&sketch, &[replace(&sketch, 1, 4)]), [Fault::SharesZone { rather: node(2) }]);
    for number in [2, 3] {
        sketch.map.nodes.get_mut(&node(number)).unwrap().host = "x".to_owned();
    }
    sketch.add_node("a", "");
    assert_eq!(faults(&sketch, &[replace(&sketch, 1, 2)]), [Fault::SharesHost { rather: node(4) }]);
    assert_eq!(faults(&sketch, &[replace(&sketch, 1, 7)]), []);
}

#[test]
fn only_a_serving_node_without_a_replica_can_receive_one() {
    let mut sketch = cluster();
    assert_eq!(faults(&sketch, &[replace(&sketch, 1, 3)]), [Fault::SharesNode(node(3))]);
    sketch.policy.unreachable.insert(node(2));
    assert_eq!(faults(&sketch, &[replace(&sketch, 1, 2)]), [Fault::Unreachable(node(2))]);
    sketch.set_state(2, NodeState::Drained);
    assert_eq!(faults(&sketch, &[replace(&sketch, 1, 2)]), [Fault::NotServing(node(2))]);
    assert_eq!(faults(&sketch, &[replace(&sketch, 1, 99)]), [Fault::NotServing(node(99))]);
}

#[test]
fn moves_must_approach_the_replication_factor() {
    let mut sketch = cluster();
    let add = Move::Add { partition: PARTITION, to: node(2) };
    assert_eq!(faults(&sketch, &[add]), [Fault::TooManyReplicas { have: 3, wanted: 3 }]);
    assert_eq!(faults(&sketch, &[remove(&sketch, 1)]), [Fault::TooFewReplicas { have: 3, wanted: 3 }]);
    sketch.set_replicas(5);
    assert_eq!(faults(&sketch, &[add]), []);
    sketch.set_replicas(1);
    assert_eq!(faults(&sketch, &[remove(&sketch, 1)]), []);
    sketch.set_state(5, NodeState::Draining);
    assert_eq!(faults(&sketch, &[remove(&sketch, 1)]), [Fault::WrongReplica { rather: node(5) }]);
}

#[test]
fn a_partition_is_changed_once_and_not_during_another_move() {
    let mut sketch = cluster();
    sketch.set_state(1, NodeState::Draining);
    let twice =
        [replace(&sketch, 1, 2), Move::TransferLeader { partition: PARTITION, from: node(1), to: node(3) }];
    assert_eq!(faults(&sketch, &twice), [Fault::SecondMove]);
    let learner = sketch.map.partitions.get_mut(&PARTITION).unwrap().replicas.last_mut().unwrap();
    learner.role = Role::Learner;
    let learner = learner.id;
    assert_eq!(faults(&sketch, &[replace(&sketch, 1, 2)]), [Fault::MoveInProgress(learner)]);
}

#[test]
fn a_move_without_benefit_is_rejected() {
    let sketch = cluster();
    let no_benefit = Fault::NoBenefit { from: node(1), left: 0, to: node(2), given: 1 };
    assert_eq!(faults(&sketch, &[replace(&sketch, 1, 2)]), [no_benefit]);
    let transfer = Move::TransferLeader { partition: PARTITION, from: node(1), to: node(3) };
    let no_benefit = Fault::NoBenefit { from: node(1), left: 0, to: node(3), given: 1 };
    assert_eq!(faults(&sketch, &[transfer]), [no_benefit]);
}

#[test]
fn leadership_is_transferred_only_from_the_leader_to_a_voter() {
    let mut sketch = cluster();
    let transfer = |from, to| Move::TransferLeader { partition: PARTITION, from: node(from), to: node(to) };
    assert_eq!(faults(&sketch, &[transfer(3, 1)]), [Fault::NotLeader(node(3))]);
    assert_eq!(faults(&sketch, &[transfer(1, 1)]), [Fault::AlreadyLeader(node(1))]);
    assert_eq!(faults(&sketch, &[transfer(1, 2)]), [Fault::NotVoter(node(2))]);
    sketch.set_state(3, NodeState::Draining);
    assert_eq!(faults(&sketch, &[transfer(1, 3)]), [Fault::NotServing(node(3))]);
    sketch.set_state(1, NodeState::Draining);
    assert_eq!(faults(&sketch, &[transfer(1, 5)]), []);
}

#[test]
fn a_move_of_something_that_does_not_exist_is_rejected() {
    let mut sketch = cluster();
    let gone = Move::Add { partition: PartitionId(9), to: node(2) };
    assert_eq!(faults(&sketch, &[gone]), [Fault::NoSuchPartition]);
    let wrong = remove(&sketch, 2);
    assert_eq!(faults(&sketch, &[wrong]), [Fault::NoSuchReplica(ReplicaId(0), node(2))]);
    sketch.map.tables.clear();
    assert_eq!(faults(&sketch, &[remove(&sketch, 1)]), [Fault::NoSuchTable(TableId(1))]);
}

#[test]
fn a_violation_names_the_move_and_the_reason() {
    let sketch = cluster();
    let moves = [Move::Add { partition: PARTITION, to: node(2) }];
    let violations = check(&sketch.map, &sketch.leaders, &moves, &sketch.policy).unwrap_err();
    assert_eq!(
        violations.first().map(ToString::to_string).as_deref(),
        Some(
            "partition 1: add a replica on 00000000-0000-0000-0000-000000000002: \
             the partition has 3 of 3 replicas: no replica can be added"
        )
    );
}
