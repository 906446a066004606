use internal::meta_command::Command;
use internal::{CancelMove, DropTable, MetaCommand, RecordSplit, RejectionKind, StartMoves};
use placement::{Bucket, ReplicaId, Revision, TableId};
use proptest::prelude::*;
use proto::v1::{MoveStage, NodeState};

use super::*;
use crate::moves::{MoveObservation, MovePolicy, next_step};
use crate::splits::next_splits;
use crate::testing::{
    assert_consistent, bucket_ranges, cluster, group, must, node, node_state, rejected, set_partitions,
    start_move, table,
};

fn start(partition: u64, source: u64) -> Command {
    Command::StartMerge(StartMerge { partition, source })
}

fn advance(source: u64, from: Stage, to: Stage) -> Command {
    Command::AdvanceMerge(AdvanceMerge { source, from: from.into(), to: to.into(), log_index: 41, epoch: 0 })
}

fn all(state: &MetaState) -> BTreeSet<NodeId> {
    state.map().nodes.keys().copied().collect()
}

/// Executes all stages of the active move.
fn carry_out(state: &mut MetaState) {
    use proto::v1::MoveStage::{CatchingUp, CleaningUp, Done, Queued, Switching};
    let id = state.active_moves().next().unwrap().id.0;
    for (from, to) in
        [(Queued, CatchingUp), (CatchingUp, Switching), (Switching, CleaningUp), (CleaningUp, Done)]
    {
        let from = from.into();
        let to = to.into();
        let ending = Done.into();
        let advance = internal::AdvanceMove { id, from, to, ending, ..internal::AdvanceMove::default() };
        must(state, Command::AdvanceMove(advance));
    }
}

/// Simulates one pass of the scheduler, with leaders that execute all requests.
fn drive(state: &mut MetaState) -> bool {
    let alive = all(state);
    for order in next_merges(state, &alive) {
        must(state, Command::StartMerge(order));
    }
    for order in next_splits(state) {
        must(state, Command::StartSplit(order));
    }
    let splits: Vec<_> =
        state.active_splits().map(|(partition, pending)| (partition.id.0, pending.child.0)).collect();
    for (partition, child) in &splits {
        must(state, Command::RecordSplit(RecordSplit { partition: *partition, child: *child, log_index: 7 }));
    }
    let joins: Vec<_> = state.active_merges().map(|(upper, join)| (upper.clone(), join)).collect();
    for (upper, join) in &joins {
        let lower = state.map().partitions[&join.into].clone();
        let report = |partition: &Partition| {
            let voters: Vec<u64> = partition.replicas.iter().map(|replica| replica.id.0).collect();
            group(partition.id.0, voters[0], &voters, &[])
        };
        let below = report(&lower);
        let above = report(upper);
        let pair = Pair { lower: (&lower, Some(&below)), upper: (upper, Some(&above)) };
        let id = upper.id.0;
        match (join.stage, gather(state, pair, &alive, 10)) {
            (Stage::Gathering, GatherStep::Move(order)) => {
                let moves = vec![(&order).into()];
                must(state, Command::StartMoves(StartMoves { moves, expected_revision: 0 }));
                carry_out(state);
            }
            (Stage::Gathering, GatherStep::Ready) => {
                must(state, advance(id, Stage::Gathering, Stage::Freezing));
                must(state, advance(id, Stage::Freezing, Stage::Absorbing));
                must(state, advance(id, Stage::Absorbing, Stage::Merged));
            }
            (Stage::Gathering, GatherStep::Abort(_)) => {
                must(state, advance(id, Stage::Gathering, Stage::Aborted));
            }
            (Stage::Freezing, _) => drop(must(state, advance(id, Stage::Freezing, Stage::Thawing))),
            (Stage::Thawing, _) => drop(must(state, advance(id, Stage::Thawing, Stage::Aborted))),
            (Stage::Absorbing, _) => drop(must(state, advance(id, Stage::Absorbing, Stage::Merged))),
            (stage, other) => panic!("{stage:?}: {other:?}"),
        }
    }
    !splits.is_empty() || !joins.is_empty()
}

#[test]
fn a_table_is_merged_to_the_requested_number_of_partitions() {
    let mut state = cluster(5);
    let places: [&[u8]; 6] = [&[1, 2, 3], &[2, 3, 4], &[3, 4, 5], &[4, 5, 1], &[5, 1, 2], &[1, 2, 3]];
    must(&mut state, table("orders", &places));
    must(&mut state, set_partitions(2));
    assert_eq!(state.table_entry(TableId(1)).unwrap().wanted_partitions, 2);
    let mut rounds = 0;
    while drive(&mut state) {
        assert_consistent(&state);
        rounds += 1;
        assert!(rounds < 40);
    }
    assert_eq!(bucket_ranges(&state).len(), 2);
    let entry = state.table_entry(TableId(1)).unwrap();
    assert_eq!((entry.partitions, entry.wanted_partitions), (2, 0));
    for partition in state.map().partitions.values() {
        let bootstrap = state.bootstrap(partition.id).unwrap();
        assert_eq!(bootstrap.buckets, partition.buckets, "a later replica starts with these buckets");
        assert_eq!(bootstrap.reshaped_at, 41);
        assert_eq!(partition.voters().count(), 3);
    }
    must(&mut state, set_partitions(1));
    while drive(&mut state) {}
    assert_eq!(bucket_ranges(&state), [(0, 63)]);
    must(&mut state, set_partitions(8));
    while drive(&mut state) {}
    assert_eq!(
        bucket_ranges(&state),
        (0..8).map(|at| (at * 8, at * 8 + 7)).collect::<Vec<_>>(),
        "it can be split again"
    );
}

#[test]
fn a_merge_reaches_all_watchers_and_the_surviving_partition_wins() {
    let mut state = cluster(3);
    must(&mut state, table("orders", &[&[1, 2, 3], &[2, 3, 1], &[1, 2, 3]]));
    let mut followed = crate::MapCache::default();
    crate::map_cache::apply_changes(&mut followed, &state.changes_since(Revision(0))).unwrap();
    must(&mut state, start(1, 2));
    assert_eq!(state.reshaping(), [PartitionId(1), PartitionId(2)].into());
    let before = state.map().partitions[&PartitionId(2)].epoch;
    for (from, to) in [
        (Stage::Gathering, Stage::Freezing),
        (Stage::Freezing, Stage::Absorbing),
        (Stage::Absorbing, Stage::Merged),
    ] {
        must(&mut state, advance(2, from, to));
    }
    assert!(state.map().partitions[&PartitionId(1)].epoch > before);
    assert_eq!(bucket_ranges(&state).len(), 2);
    let news = state.changes_since(followed.revision());
    assert_eq!(news.dropped_partitions, [2]);
    crate::map_cache::apply_changes(&mut followed, &news).unwrap();
    let upper = state.map().partitions[&PartitionId(1)].buckets.last;
    assert_eq!(followed.owner_of(TableId(1), upper).unwrap().id, PartitionId(1));
    assert_eq!(followed.owner_of(TableId(1), Bucket(upper.0 + 1)).unwrap().id, PartitionId(3));
}

#[test]
fn a_merge_can_be_aborted_only_until_the_partition_is_absorbed() {
    let mut state = cluster(3);
    must(&mut state, table("orders", &[&[1, 2, 3], &[2, 3, 1]]));
    let goes = |state: &MetaState, from, to| {
        let mut state = state.clone();
        !matches!(
            crate::testing::apply(&mut state, advance(2, from, to)).outcome,
            Some(internal::meta_result::Outcome::Rejected(_))
        )
    };
    must(&mut state, start(1, 2));
    let stages =
        [Stage::Gathering, Stage::Freezing, Stage::Absorbing, Stage::Thawing, Stage::Merged, Stage::Aborted];
    let ways = |state: &MetaState| {
        let pairs = stages.iter().flat_map(|from| stages.iter().map(move |to| (*from, *to)));
        pairs.filter(|(from, to)| goes(state, *from, *to)).collect::<Vec<_>>()
    };
    assert_eq!(ways(&state), [(Stage::Gathering, Stage::Freezing), (Stage::Gathering, Stage::Aborted)]);
    must(&mut state, advance(2, Stage::Gathering, Stage::Freezing));
    assert_eq!(ways(&state), [(Stage::Freezing, Stage::Absorbing), (Stage::Freezing, Stage::Thawing)]);
    let mut back = state.clone();
    must(&mut back, advance(2, Stage::Freezing, Stage::Thawing));
    assert_eq!(ways(&back), [(Stage::Thawing, Stage::Aborted)]);
    let thawed = back.epoch_once_thawed(PartitionId(2));
    must(&mut back, advance(2, Stage::Thawing, Stage::Aborted));
    let bootstrap = back.bootstrap(PartitionId(2)).unwrap();
    assert_eq!((bootstrap.epoch, bootstrap.reshaped_at), (thawed, 41), "new replicas start after the thaw");
    assert!(back.next_epoch(PartitionId(2)) > thawed, "delayed requests have no effect");
    assert!(back.reshaping().is_empty());
    let freeze = |of: &MetaState| {
        let from = Stage::Gathering.into();
        let to = Stage::Freezing.into();
        let epoch = of.next_epoch(PartitionId(2)).0;
        Command::AdvanceMerge(AdvanceMerge { source: 2, from, to, epoch, log_index: 0 })
    };
    must(&mut back, start(1, 2));
    assert_eq!(
        rejected(&mut back, freeze(&state)),
        RejectionKind::MergeRejected,
        "the epoch is that of the first attempt"
    );
    let again = freeze(&back);
    must(&mut back, again);
    must(&mut state, advance(2, Stage::Freezing, Stage::Absorbing));
    assert_eq!(ways(&state), [(Stage::Absorbing, Stage::Merged)]);
    must(&mut state, Command::DropTable(DropTable { name: "orders".to_owned() }));
    assert!(state.reshaping().is_empty());
}

#[test]
fn impossible_merges_and_unrelated_moves_during_a_merge_are_rejected() {
    let mut state = cluster(5);
    must(&mut state, table("orders", &[&[1, 2, 3], &[1, 2, 4], &[1, 2, 3], &[1, 2, 3]]));
    must(&mut state, table("others", &[&[1, 2, 3]]));
    for (partition, source) in [(2, 1), (1, 3), (4, 5), (1, 1)] {
        assert_eq!(rejected(&mut state, start(partition, source)), RejectionKind::MergeRejected);
    }
    assert_eq!(rejected(&mut state, start(1, 99)), RejectionKind::UnknownPartition);
    let add = Move::Add { partition: PartitionId(4), to: node(5) };
    let id = start_move(&mut state, add);
    assert_eq!(
        rejected(&mut state, start(3, 4)),
        RejectionKind::MergeRejected,
        "the partition is being moved"
    );
    must(&mut state, Command::CancelMove(CancelMove { id: id.0 }));

    must(&mut state, start(1, 2));
    assert_eq!(
        rejected(&mut state, start(2, 3)),
        RejectionKind::MergeRejected,
        "the partition is being merged"
    );
    assert_eq!(rejected(&mut state, start(1, 2)), RejectionKind::MergeRejected);
    let split = Command::StartSplit(internal::StartSplit { partition: 1, first_bucket: 3 });
    assert_eq!(rejected(&mut state, split), RejectionKind::SplitRejected);
    assert_eq!(
        rejected(&mut state, advance(2, Stage::Gathering, Stage::Freezing)),
        RejectionKind::MergeRejected
    );

    let replica = |state: &MetaState, partition, number| {
        let partition = &state.map().partitions[&PartitionId(partition)];
        partition.replica_on(node(number)).unwrap().id
    };
    let replace = |partition, replica: ReplicaId, from, to| {
        let partition = PartitionId(partition);
        Move::Replace { partition, replica, from: node(from), to: node(to) }
    };
    let moves =
        |order: Move| Command::StartMoves(StartMoves { moves: vec![(&order).into()], expected_revision: 0 });
    for bad in [
        replace(1, replica(&state, 1, 3), 3, 5),
        replace(2, replica(&state, 2, 4), 4, 5),
        replace(2, replica(&state, 2, 1), 1, 3),
        Move::Add { partition: PartitionId(2), to: node(3) },
    ] {
        assert_eq!(rejected(&mut state, moves(bad)), RejectionKind::MoveRejected, "{bad:?}");
    }
    for partition in [1, 2] {
        let leads = Move::TransferLeader { partition: PartitionId(partition), from: node(1), to: node(2) };
        let id = start_move(&mut state, leads);
        must(&mut state, Command::CancelMove(CancelMove { id: id.0 }));
    }
    let gathering_move = replace(2, replica(&state, 2, 4), 4, 3);
    must(&mut state, moves(gathering_move));
    assert_eq!(
        rejected(&mut state, advance(2, Stage::Gathering, Stage::Freezing)),
        RejectionKind::MergeRejected,
        "the replica has not moved yet"
    );
    carry_out(&mut state);
    must(&mut state, advance(2, Stage::Gathering, Stage::Freezing));
}

#[test]
fn a_leader_transfer_fails_once_its_partition_was_absorbed() {
    for begun in [false, true] {
        let mut state = cluster(3);
        must(&mut state, table("orders", &[&[1, 2, 3], &[1, 2, 3]]));
        must(&mut state, start(1, 2));
        must(&mut state, advance(2, Stage::Gathering, Stage::Freezing));
        let leads = Move::TransferLeader { partition: PartitionId(2), from: node(1), to: node(2) };
        let id = start_move(&mut state, leads);
        let voters: Vec<u64> =
            state.map().partitions[&PartitionId(2)].voters().map(|voter| voter.id.0).collect();
        let report = group(2, voters[0], &voters, &[]);
        let step = |state: &MetaState| {
            let alive = all(state);
            let gone = BTreeSet::new();
            let observed = MoveObservation { group: Some(&report), alive: &alive, gone: &gone, attempts: 0 };
            let record = state.move_record(id).unwrap();
            next_step(state, record, &observed, &MovePolicy::default()).to_command(record)
        };
        if begun {
            let begin = step(&state).unwrap();
            must(&mut state, begin.command.unwrap());
        }
        must(&mut state, advance(2, Stage::Freezing, Stage::Absorbing));
        must(&mut state, advance(2, Stage::Absorbing, Stage::Merged));
        let end = step(&state).expect("the transfer must end");
        must(&mut state, end.command.unwrap());
        assert_eq!(state.move_record(id).unwrap().stage, MoveStage::Failed);
        assert_eq!(state.active_moves().count(), 0);
    }
}

#[test]
fn a_merge_waits_while_a_replica_is_being_moved_for_it() {
    let mut state = cluster(4);
    must(&mut state, table("orders", &[&[1, 2, 3], &[1, 2, 4]]));
    must(&mut state, set_partitions(1));
    must(&mut state, start(1, 2));
    let next = |state: &MetaState| {
        let partition = |id| &state.map().partitions[&PartitionId(id)];
        gather(state, Pair { lower: (partition(1), None), upper: (partition(2), None) }, &all(state), 10)
    };
    let GatherStep::Move(gathering_move) = next(&state) else { panic!("{:?}", next(&state)) };
    let placement::Move::Replace { to, .. } = gathering_move else { panic!("{gathering_move:?}") };
    let alive = all(&state).into_iter().filter(|node| *node != to).collect();
    let partition = |id| &state.map().partitions[&PartitionId(id)];
    let report = group(1, 1, &[1], &[]);
    for (report_of_lower, aborts) in [(Some(&report), true), (None, false)] {
        let pair = Pair { lower: (partition(1), report_of_lower), upper: (partition(2), None) };
        let next = gather(&state, pair, &alive, 10);
        assert_eq!(matches!(next, GatherStep::Abort(_)), aborts, "{next:?}");
    }
    let id = start_move(&mut state, gathering_move).0;
    assert!(matches!(next(&state), GatherStep::Wait(_)), "the move is queued");
    let from = MoveStage::Queued.into();
    let to = MoveStage::CatchingUp.into();
    let ending = MoveStage::Done.into();
    let begin = internal::AdvanceMove { id, from, to, ending, detail: String::new() };
    must(&mut state, Command::AdvanceMove(begin));
    assert!(matches!(next(&state), GatherStep::Wait(_)), "the move has started");
}

#[test]
fn a_merge_waits_for_lagging_replicas_and_is_aborted_if_impossible() {
    let mut state = cluster(4);
    must(&mut state, table("orders", &[&[1, 2, 3], &[1, 2, 3]]));
    must(&mut state, set_partitions(1));
    assert!(next_merges(&state, &[node(1), node(2)].into()).is_empty(), "a node is unreachable");
    must(&mut state, start(1, 2));
    let decide = |state: &MetaState, alive: &BTreeSet<NodeId>, behind: bool| {
        let partition = |id| &state.map().partitions[&PartitionId(id)];
        let report = |id| {
            let voters: Vec<u64> = partition(id).replicas.iter().map(|replica| replica.id.0).collect();
            let mut report = group(id, voters[0], &voters, &[]);
            if behind && id == 2 {
                report.followers[0].matched_index = 1;
            }
            report
        };
        let lower = report(1);
        let upper = report(2);
        let pair = Pair { lower: (partition(1), Some(&lower)), upper: (partition(2), Some(&upper)) };
        gather(state, pair, alive, 10)
    };
    let all_nodes = all(&state);
    assert_eq!(decide(&state, &all_nodes, false), GatherStep::Ready);
    assert!(matches!(decide(&state, &all_nodes, true), GatherStep::Wait(_)));
    assert!(matches!(decide(&state, &[node(1), node(2)].into(), false), GatherStep::Wait(_)));
    let mut draining = state.clone();
    must(&mut draining, node_state(3, NodeState::Draining));
    assert!(matches!(decide(&draining, &all_nodes, false), GatherStep::Abort(_)));
    must(&mut state, set_partitions(2));
    assert!(
        matches!(decide(&state, &all_nodes, false), GatherStep::Abort(_)),
        "the merge is no longer wanted"
    );
}

proptest! {
    /// After any sequence of commands, each bucket has one owner, and finally the table has the
    /// last requested number of partitions.
    #[test]
    fn every_bucket_has_one_owner_throughout(steps in prop::collection::vec((0_u8..4, any::<u8>(), any::<u8>()), 1..50)) {
        let mut state = cluster(4);
        must(&mut state, table("orders", &[&[1, 2, 3], &[2, 3, 4], &[3, 4, 1], &[1, 2, 3]]));
        for (kind, one, other) in steps {
            let command = match kind {
                0 => set_partitions(u32::from(one) % 12),
                1 => start(u64::from(one) % 12, u64::from(one) % 12 + 1),
                2 => {
                    let stage = |number: u8| Stage::try_from(i32::from(number) % 6).unwrap();
                    advance(u64::from(one) % 12, stage(one / 12), stage(other))
                }
                _ => {
                    drive(&mut state);
                    assert_consistent(&state);
                    continue;
                }
            };
            state.apply(MetaCommand { command: Some(command) }).unwrap();
            assert_consistent(&state);
        }
        let mut rounds = 0;
        while drive(&mut state) {
            rounds += 1;
            prop_assert!(rounds < 200);
        }
        let entry = state.table_entry(TableId(1)).unwrap();
        prop_assert_eq!(entry.wanted_partitions, 0);
        prop_assert_eq!(entry.partitions as usize, bucket_ranges(&state).len());
        prop_assert!(state.reshaping().is_empty());
    }
}
