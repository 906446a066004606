use internal::meta_command::Command;
use internal::{CancelMove, DropTable, MetaCommand, RejectionKind, StartMoves};
use placement::Move;
use proptest::prelude::*;
use proto::v1::AlterTableRequest;

use super::*;
use crate::testing::{
    apply, assert_consistent, bucket_ranges, cluster, must, node, rejected, set_partitions, start_move, table,
};

fn start(partition: u64, first_bucket: u32) -> Command {
    Command::StartSplit(StartSplit { partition, first_bucket })
}

/// Simulates one pass of the scheduler. All groups split at once.
fn split_on(state: &mut MetaState) -> bool {
    for order in next_splits(state) {
        must(state, Command::StartSplit(order));
    }
    let active: Vec<_> =
        state.active_splits().map(|(partition, pending)| (partition.id.0, pending.child.0)).collect();
    for (partition, child) in &active {
        let record = RecordSplit { partition: *partition, child: *child, log_index: 7 };
        must(state, Command::RecordSplit(record));
    }
    !active.is_empty()
}

#[test]
fn a_table_is_split_to_the_requested_number_of_partitions() {
    let mut state = cluster(3);
    must(&mut state, table("orders", &[&[1, 2, 3], &[2, 3, 1]]));
    must(&mut state, set_partitions(16));
    let mut rounds = 0;
    while split_on(&mut state) {
        assert_consistent(&state);
        rounds += 1;
        assert!(rounds < 20);
    }
    assert_eq!(bucket_ranges(&state), (0..16).map(|at| (at * 4, at * 4 + 3)).collect::<Vec<_>>());
    let entry = state.table_entry(TableId(1)).unwrap();
    assert_eq!((entry.partitions, entry.wanted_partitions), (16, 0));
    for partition in state.map().partitions.values() {
        assert_eq!(partition.voters().count(), 3);
        let bootstrap = state.bootstrap(partition.id).unwrap();
        assert_eq!(bootstrap.buckets, partition.buckets, "a later replica starts with these buckets");
    }
    assert!(next_splits(&state).is_empty());
    assert!(apply(&mut state, set_partitions(16)).already);
}

#[test]
fn a_split_is_in_the_map_before_it_is_done_and_recorded_once() {
    let mut state = cluster(3);
    must(&mut state, table("orders", &[&[1, 2, 3]]));
    let before = state.map().revision;
    must(&mut state, start(1, 20));
    let (_, pending) = state.active_splits().next().unwrap();
    let child = pending.child;
    let revision = pending.revision;
    assert_eq!((child, revision), (PartitionId(2), Revision(before.0 + 1)));
    assert_eq!(revision, state.map().revision);
    let mut followed = crate::MapCache::default();
    crate::map_cache::apply_changes(&mut followed, &state.changes_since(Revision(0))).unwrap();
    assert_eq!(followed.pending_split_replicas(node(2)).count(), 1);
    assert!(followed.partition(child).is_none());

    let record = Command::RecordSplit(RecordSplit { partition: 1, child: child.0, log_index: 41 });
    must(&mut state, record.clone());
    assert!(apply(&mut state, record).already);
    assert_eq!(bucket_ranges(&state), [(0, 19), (20, 63)]);
    let lower = state.bootstrap(PartitionId(1)).unwrap();
    let upper = state.bootstrap(child).unwrap();
    assert_eq!((lower.epoch, lower.reshaped_at, lower.has_initial_state), (Epoch(2), 41, false));
    assert_eq!((upper.epoch, upper.reshaped_at, upper.has_initial_state), (Epoch(2), 0, true));
    let map = state.map();
    let epoch = |id| map.partitions.get(&id).unwrap().epoch;
    assert_eq!((epoch(PartitionId(1)), epoch(child)), (Epoch(2), Epoch(2)));
    let news = state.changes_since(followed.revision());
    crate::map_cache::apply_changes(&mut followed, &news).unwrap();
    assert_eq!(followed.owner_of(TableId(1), Bucket(20)).unwrap().id, child);
    assert_eq!(followed.owner_of(TableId(1), Bucket(19)).unwrap().id, PartitionId(1));
    assert_eq!(followed.pending_split_replicas(node(2)).count(), 0);
}

#[test]
fn impossible_splits_and_moves_during_a_split_are_rejected() {
    let mut state = cluster(4);
    must(&mut state, table("orders", &[&[1, 2, 3], &[2, 3, 1]]));
    assert_eq!(rejected(&mut state, set_partitions(65)), RejectionKind::Invalid);
    assert_eq!(rejected(&mut state, set_partitions(0)), RejectionKind::Invalid);
    assert_eq!(rejected(&mut state, start(9, 3)), RejectionKind::UnknownPartition);
    for first_bucket in [0, 32, 63, 70_000] {
        assert_eq!(rejected(&mut state, start(1, first_bucket)), RejectionKind::SplitRejected);
    }
    let add = Move::Add { partition: PartitionId(1), to: node(4) };
    let id = start_move(&mut state, add);
    assert_eq!(rejected(&mut state, start(1, 16)), RejectionKind::SplitRejected);
    must(&mut state, set_partitions(4));
    let orders: Vec<u64> = next_splits(&state).iter().map(|order| order.partition).collect();
    assert_eq!(orders, [2], "a moving partition is postponed");
    must(&mut state, Command::CancelMove(CancelMove { id: id.0 }));
    must(&mut state, start(1, 16));
    assert_eq!(rejected(&mut state, start(1, 8)), RejectionKind::SplitRejected);
    let moves = vec![proto::v1::Move::from(&add)];
    let start_moves = Command::StartMoves(StartMoves { moves, expected_revision: 0 });
    assert_eq!(rejected(&mut state, start_moves), RejectionKind::MoveRejected);
    let other = Command::RecordSplit(RecordSplit { partition: 1, child: 77, log_index: 1 });
    assert_eq!(rejected(&mut state, other), RejectionKind::SplitRejected);
    must(&mut state, Command::DropTable(DropTable { name: "orders".to_owned() }));
    assert_eq!(state.active_splits().count(), 0);
}

proptest! {
    /// After any sequence of commands, each bucket has one owner, and finally the table has at
    /// least the requested number of partitions.
    #[test]
    fn every_bucket_has_one_owner_throughout(steps in prop::collection::vec((0_u8..5, any::<u8>()), 1..60)) {
        let mut state = cluster(4);
        must(&mut state, table("orders", &[&[1, 2, 3], &[2, 3, 1]]));
        for (kind, argument) in steps {
            let command = match kind {
                0 => set_partitions(u32::from(argument) % 70),
                1 => start(u64::from(argument) % 20, u32::from(argument) % 64),
                2 => {
                    let mut active = state.active_splits();
                    let Some((partition, pending)) = active.next() else { continue };
                    let partition = partition.id.0;
                    let child = pending.child.0;
                    drop(active);
                    Command::RecordSplit(RecordSplit { partition, child, log_index: u64::from(argument) })
                }
                3 => {
                    let add = Move::Add { partition: PartitionId(u64::from(argument) % 20), to: node(4) };
                    let moves = vec![proto::v1::Move::from(&add)];
                    Command::StartMoves(StartMoves { moves, expected_revision: 0 })
                }
                _ => Command::CancelMove(CancelMove { id: u64::from(argument) % 8 }),
            };
            state.apply(MetaCommand { command: Some(command) }).unwrap();
            assert_consistent(&state);
        }
        let moves: Vec<u64> = state.active_moves().map(|record| record.id.0).collect();
        for id in moves {
            must(&mut state, Command::CancelMove(CancelMove { id }));
        }
        let wanted = state.table_entry(TableId(1)).unwrap();
        let wanted = wanted.wanted_partitions.max(wanted.partitions) as usize;
        while split_on(&mut state) {
            assert_consistent(&state);
        }
        prop_assert!(bucket_ranges(&state).len() >= wanted);
    }
}

#[test]
fn the_number_of_partitions_changes_only_if_it_is_outside_of_the_limits() {
    let mut state = cluster(3);
    must(&mut state, table("orders", &[&[1, 2, 3][..]; 4]));
    let set = |min, max| {
        let name = "orders".to_owned();
        let partitions = Some(min);
        let max_partitions = Some(max);
        Command::AlterTable(AlterTableRequest {
            name,
            partitions,
            max_partitions,
            ..AlterTableRequest::default()
        })
    };
    for ((min, max), wanted) in [((1, 0), 0), ((1, 2), 2), ((1, 0), 0), ((6, 9), 6), ((2, 4), 0)] {
        must(&mut state, set(min, max));
        let entry = state.table_entry(TableId(1)).unwrap();
        assert_eq!((entry.min_partitions, entry.max_partitions, entry.wanted_partitions), (min, max, wanted));
    }
    for (min, max) in [(0, 0), (5, 4), (65, 0), (1, 65)] {
        assert_eq!(rejected(&mut state, set(min, max)), RejectionKind::Invalid, "{min} to {max}");
    }
}
