use bytes::Bytes;
use internal::meta_command::Command;
use internal::{AdvanceMerge, Descriptor, GroupReport, RecordSplit, RejectionKind, StartMerge, StartSplit};
use placement::Move;

use super::*;
use crate::drain::nodes_to_empty;
use crate::testing::{
    apply, assert_consistent, cluster, must, node, rejected, set_partitions, start_move, table,
};

fn lost(numbers: &[u8]) -> BTreeSet<NodeId> {
    numbers.iter().map(|number| node(*number)).collect()
}

/// Every replica has survived, except those on lost nodes. The one on the last node has the longest log.
fn plan(state: &MetaState, numbers: &[u8]) -> Vec<PartitionRecovery> {
    plan_recovery(state, &lost(numbers), &Policy::default(), |partition| {
        let survivor = |replica: &Replica| Survivor {
            last_term: 5,
            last_index: u64::from(replica.node.to_bytes()[0]),
            clock_ms: 1_000,
            replica: replica.id,
            node: replica.node,
            epoch: state.bootstrap(partition.id).unwrap().epoch,
            last_bucket: partition.buckets.last,
        };
        partition.replicas.iter().map(survivor).collect()
    })
}

fn start(state: &MetaState, numbers: &[u8], partitions: Vec<PartitionRecovery>) -> Command {
    let node = |node: &NodeId| Bytes::copy_from_slice(&node.to_bytes());
    let ids = partitions.iter().map(|plan| PartitionId(plan.partition));
    let expected_revision = state.last_change(ids).0;
    let lost_nodes = lost(numbers).iter().map(node).collect();
    Command::StartRecovery(StartRecovery { lost_nodes, partitions, expected_revision })
}

fn recover(state: &mut MetaState, numbers: &[u8]) {
    let partitions = plan(state, numbers);
    let command = start(state, numbers, partitions);
    must(state, command);
    assert_consistent(state);
}

/// Records all active recoveries, as the scheduler does.
fn finish(state: &mut MetaState) {
    let active = state.active_recoveries().map(|(partition, replica)| (partition.id.0, replica.0));
    for (partition, replica) in active.collect::<Vec<_>>() {
        must(state, Command::RecordRecovery(RecordRecovery { partition, replica, reshaped_at: None }));
    }
    assert_consistent(state);
}

fn nodes_of(state: &MetaState, partition: u64) -> Vec<NodeId> {
    let partition = &state.map().partitions[&PartitionId(partition)];
    partition.voters().map(|replica| replica.node).collect()
}

#[test]
fn a_partition_continues_from_the_replica_with_the_longest_log() {
    let mut state = cluster(5);
    must(&mut state, table("orders", &[&[1, 2, 3, 4, 5], &[1, 2, 3, 4, 5]]));
    must(&mut state, table("small", &[&[4, 5, 1]]));
    let planned = plan(&state, &[1, 2, 3]);
    let chosen: Vec<_> = planned.iter().map(|plan| (plan.partition, plan.node.clone())).collect();
    let last = convert::node_bytes(node(5));
    assert_eq!(chosen, [(1, last.clone()), (2, last)], "the third partition keeps its majority");

    let command = start(&state, &[1, 2, 3], planned);
    must(&mut state, command.clone());
    assert!(apply(&mut state, command).already, "a repeated command changes nothing");
    assert!((1..=3).all(|number| state.map().nodes[&node(number)].state == NodeState::Removed));
    assert_eq!(state.reshaping(), BTreeSet::from([PartitionId(1), PartitionId(2)]));
    assert!(plan(&state, &[1, 2, 3]).is_empty(), "the recovery has started");
    assert_eq!(nodes_to_empty(&state).len(), 3, "also the node with a replica of the third partition");

    let replica = state.active_recoveries().next().unwrap().1.0;
    finish(&mut state);
    assert_eq!((nodes_of(&state, 1), nodes_of(&state, 3).len()), (vec![node(5)], 3));
    assert_eq!(nodes_to_empty(&state), [node(1)]);
    assert!(
        apply(
            &mut state,
            Command::RecordRecovery(RecordRecovery { partition: 1, replica, reshaped_at: None })
        )
        .already
    );
    let other = Command::RecordRecovery(RecordRecovery { partition: 1, replica: 99, reshaped_at: None });
    assert_eq!(rejected(&mut state, other), RejectionKind::RecoveryRejected);
}

#[test]
fn a_plan_is_rejected_after_a_change() {
    let mut state = cluster(5);
    must(&mut state, table("orders", &[&[1, 2, 3], &[1, 2, 4]]));
    let planned = plan(&state, &[1, 2]);
    let outdated = start(&state, &[1, 2], planned.clone());
    let incomplete = start(&state, &[1, 2], planned[..1].to_vec());
    let mut dead = planned.clone();
    dead[0].replica = state.map().partitions[&PartitionId(1)].replicas[0].id.0;
    let dead = start(&state, &[1, 2], dead);
    let everything = start(&state, &[1, 2, 3, 4, 5], plan(&state, &[1, 2, 3, 4, 5]));
    for command in [incomplete, dead, everything] {
        assert_eq!(rejected(&mut state, command), RejectionKind::RecoveryRejected);
    }
    let unknown = start(&state, &[1, 9], planned);
    assert_eq!(rejected(&mut state, unknown), RejectionKind::UnknownNode);
    must(&mut state, Command::StartSplit(StartSplit { partition: 1, first_bucket: 9 }));
    assert_eq!(rejected(&mut state, outdated), RejectionKind::RecoveryRejected);
}

#[test]
fn a_partition_without_a_survivor_begins_empty_with_new_replicas() {
    let mut state = cluster(5);
    must(&mut state, table("orders", &[&[1, 2, 3], &[3, 4, 5]]));
    let before = state.map().partitions[&PartitionId(1)].clone();
    let planned = plan(&state, &[1, 2, 3]);
    assert_eq!((planned.len(), planned[0].replica), (1, 0));
    recover(&mut state, &[1, 2, 3]);
    assert_eq!(state.active_recoveries().count(), 0);
    let after = &state.map().partitions[&PartitionId(1)];
    let bootstrap = state.bootstrap(PartitionId(1)).unwrap();
    assert_eq!((after.buckets, &bootstrap.replicas), (before.buckets, &after.replicas));
    assert_eq!(after.replicas.len(), 1, "two nodes are left");
    assert!(after.epoch > before.epoch && !bootstrap.has_initial_state);
}

#[test]
fn new_replicas_avoid_full_disks_and_unreachable_nodes() {
    let mut state = cluster(8);
    must(&mut state, table("orders", &[&[1, 2, 3]]));
    let places = |full: &[u8]| {
        let policy = Policy { full: lost(full), unreachable: lost(&[4]), ..Policy::default() };
        let plan = plan_recovery(&state, &lost(&[1, 2, 3]), &policy, |_| Vec::new());
        plan[0].new_nodes.iter().map(|node| convert::node_id(node).unwrap()).collect::<BTreeSet<_>>()
    };
    assert_eq!(places(&[5]), lost(&[6, 7, 8]));
    assert_eq!(places(&[5, 6, 8]), lost(&[7]));
    assert_eq!(places(&[5, 6, 7, 8]).len(), 3, "without a choice, the recovery is still possible");
}

#[test]
fn a_survivor_on_a_full_disk_continues_only_with_a_longer_log() {
    let mut state = cluster(5);
    must(&mut state, table("orders", &[&[1, 2, 3, 4, 5]]));
    let policy = Policy { full: lost(&[5]), ..Policy::default() };
    for (lead, expected) in [(0, 4), (1, 5)] {
        let survivor = |replica: &Replica| {
            let last_index = if replica.node == node(5) { 9 + lead } else { 9 };
            Survivor {
                last_term: 1,
                last_index,
                clock_ms: 0,
                replica: replica.id,
                node: replica.node,
                epoch: Epoch(1),
                last_bucket: Bucket(63),
            }
        };
        let survivors = |partition: &Partition| partition.replicas.iter().map(survivor).collect();
        let plan = plan_recovery(&state, &lost(&[1, 2, 3]), &policy, survivors);
        assert_eq!(plan[0].node, convert::node_bytes(node(expected)));
    }
}

fn split(state: &mut MetaState, partition: u64, first_bucket: u32) {
    let child = state.counters.partition;
    must(state, Command::StartSplit(StartSplit { partition, first_bucket }));
    must(state, Command::RecordSplit(RecordSplit { partition, child, log_index: 70 }));
}

/// Recovers from node 3, whose partition 1 has epoch 1 and data up to a bucket. Returns its commands as text.
fn catch_up(
    state: &mut MetaState,
    own_last: u16,
    frozen: &[GroupReport],
    with_majority: &[u64],
) -> Vec<String> {
    for partition in with_majority {
        let replicas = &mut state.map.partitions.get_mut(&PartitionId(*partition)).unwrap().replicas;
        replicas[0].node = node(4);
        replicas[1].node = node(5);
    }
    let last_bucket = frozen.first().map_or(own_last, |upper| upper.descriptor.unwrap().last_bucket as u16);
    let planned = plan_recovery(state, &lost(&[1, 2]), &Policy::default(), |partition| {
        let replica = partition.replica_on(node(3)).filter(|_| partition.id == PartitionId(1));
        let survivor = |replica: &Replica| Survivor {
            last_term: 1,
            last_index: 5,
            clock_ms: 0,
            replica: replica.id,
            node: replica.node,
            epoch: Epoch(1),
            last_bucket: Bucket(last_bucket),
        };
        replica.map(survivor).into_iter().collect()
    });
    assert!(planned.iter().all(|plan| plan.replica != 0 && plan.missed_reshaping), "{planned:?}");
    let command = start(state, &[1, 2], planned);
    must(state, command);
    let partition = &state.map().partitions[&PartitionId(1)];
    let mut owned = Descriptor { last_bucket: own_last.into(), epoch: 1, ..Descriptor::default() };
    let mut commands = Vec::new();
    while let Some(command) = next_catch_up(state, partition, node(3), owned, frozen) {
        assert!(commands.len() < 10, "{commands:?}");
        let (text, epoch, last_bucket) = match command {
            CatchUp::Absorb(it) => (format!("absorb {}", it.source), it.epoch, it.last_bucket),
            CatchUp::Split(it) => {
                (format!("{} to {}", it.first_bucket, it.child), it.epoch, it.first_bucket - 1)
            }
            CatchUp::Thaw(it) => ("thaw".to_owned(), it.epoch, owned.last_bucket),
        };
        commands.push(text);
        owned = Descriptor { last_bucket, epoch, ..owned };
    }
    let listed = state.bootstrap(partition.id).unwrap();
    assert_eq!((owned.epoch, owned.last_bucket), (listed.epoch.0, listed.buckets.last.0.into()));
    commands
}

#[test]
fn a_survivor_makes_up_for_the_splits_that_it_has_missed() {
    let mut state = cluster(5);
    must(&mut state, table("orders", &[&[1, 2, 3]]));
    split(&mut state, 1, 32);
    split(&mut state, 2, 48);
    split(&mut state, 1, 16);
    let all = catch_up(&mut state.clone(), 63, &[], &[]);
    assert_eq!(all, ["thaw", "48 to 3", "32 to 2", "16 to 4", "thaw"]);
    let beside_newer_data = catch_up(&mut state, 63, &[], &[2]);
    assert_eq!(beside_newer_data, ["thaw", "48 to 3", "32 to 0", "16 to 4", "thaw"]);
}

#[test]
fn a_survivor_absorbs_a_frozen_partition_only_once() {
    let mut state = cluster(5);
    must(&mut state, table("orders", &[&[1, 2, 3], &[1, 2, 3]]));
    must(&mut state, Command::StartMerge(StartMerge { partition: 1, source: 2 }));
    let stages = [Stage::Gathering, Stage::Freezing, Stage::Absorbing, Stage::Merged];
    for (from, to) in stages.into_iter().zip(stages.into_iter().skip(1)) {
        let epoch = state.next_epoch(PartitionId(2)).0;
        let advance = AdvanceMerge { source: 2, from: from.into(), to: to.into(), log_index: 60, epoch };
        must(&mut state, Command::AdvanceMerge(advance));
    }
    split(&mut state, 1, 32);
    let upper = Descriptor { first_bucket: 32, last_bucket: 63, frozen_for: 1, ..Descriptor::default() };
    let frozen = GroupReport { partition: 2, descriptor: Some(upper), ..GroupReport::default() };
    assert_eq!(catch_up(&mut state, 31, &[frozen], &[]), ["absorb 2", "thaw", "32 to 3", "thaw"]);
}

#[test]
fn a_survivor_can_be_lost_too() {
    let mut state = cluster(6);
    must(&mut state, table("orders", &[&[1, 2, 3, 4, 5]]));
    recover(&mut state, &[1, 2, 3]);
    recover(&mut state, &[5]);
    finish(&mut state);
    assert_eq!(nodes_of(&state, 1), [node(4)]);
}

#[test]
fn moves_end_and_their_new_voters_count() {
    let mut state = cluster(5);
    must(&mut state, table("orders", &[&[1, 2, 3]]));
    let replica = state.map().partitions[&PartitionId(1)].replicas[0].id;
    let order = Move::Replace { partition: PartitionId(1), replica, from: node(1), to: node(4) };
    let id = start_move(&mut state, order);
    for (from, to) in
        [(MoveStage::Queued, MoveStage::CatchingUp), (MoveStage::CatchingUp, MoveStage::Switching)]
    {
        assert!(plan(&state, &[3, 4]).is_empty(), "the old voters keep their majority");
        let from = from.into();
        let to = to.into();
        let ending = MoveStage::Done.into();
        let advance = internal::AdvanceMove { id: id.0, from, to, ending, detail: String::new() };
        must(&mut state, Command::AdvanceMove(advance));
    }
    recover(&mut state, &[3, 4]);
    assert_eq!(state.active_moves().count(), 0);
    finish(&mut state);
    assert_eq!(nodes_of(&state, 1), [node(2)]);
}

#[test]
fn the_other_half_of_a_pending_split_is_recovered_too() {
    let mut state = cluster(3);
    must(&mut state, table("orders", &[&[1, 2, 3]]));
    must(&mut state, Command::StartSplit(StartSplit { partition: 1, first_bucket: 32 }));
    recover(&mut state, &[1, 3]);
    finish(&mut state);
    must(&mut state, Command::RecordSplit(RecordSplit { partition: 1, child: 2, log_index: 7 }));
    assert_eq!(
        state.active_recoveries().map(|(partition, _)| partition.id).collect::<Vec<_>>(),
        [PartitionId(2)]
    );
    finish(&mut state);
    assert_eq!((nodes_of(&state, 1), nodes_of(&state, 2)), (vec![node(2)], vec![node(2)]));
}

#[test]
fn merged_partitions_continue_on_the_same_node() {
    let merging = |frozen: bool| {
        let mut state = cluster(5);
        must(&mut state, table("orders", &[&[1, 2, 3, 4, 5], &[1, 2, 3, 4, 5]]));
        must(&mut state, set_partitions(1));
        must(&mut state, Command::StartMerge(StartMerge { partition: 1, source: 2 }));
        if frozen {
            let from = Stage::Gathering.into();
            let to = Stage::Freezing.into();
            must(
                &mut state,
                Command::AdvanceMerge(AdvanceMerge { source: 2, from, to, log_index: 0, epoch: 0 }),
            );
        }
        state
    };
    let mut state = merging(false);
    recover(&mut state, &[1, 2, 3]);
    assert_eq!(state.active_merges().count(), 0, "nothing was frozen yet");

    let mut state = merging(true);
    let mut apart = plan(&state, &[1, 2, 3]);
    let other = state.map().partitions[&PartitionId(2)].replica_on(node(4)).unwrap().id;
    apart[1].replica = other.0;
    let apart = start(&state, &[1, 2, 3], apart);
    assert_eq!(rejected(&mut state, apart), RejectionKind::RecoveryRejected);
    recover(&mut state, &[1, 2, 3]);
    assert_eq!(state.active_merges().count(), 1);
    finish(&mut state);
    assert_eq!(nodes_of(&state, 1), nodes_of(&state, 2));
}
