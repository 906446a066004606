use internal::meta_command::Command;
use internal::meta_result::Outcome;
use internal::{
    AdvanceMove, Descriptor, GroupReport, RecordSplit, RegisterNode, RejectionKind, ReportRequest,
    StartMerge, StartSplit,
};
use placement::{BucketRange, Move, PartitionId, ReplicaId};
use proto::v1::{AlterTableRequest, MoveStage, NodeEntry, NodeState as StateMessage, TableOptions};

use super::*;
use crate::rebalancing::{plan, reshapes};
use crate::reports::{ObservedReports, Reports};
use crate::splits::next_splits;
use crate::testing::{
    apply, assert_consistent, cluster, entry, group, must, node, node_state, rejected, set_partitions,
    start_move, table,
};

/// Sets the limit of all nodes, as after a restart with another memory limit.
fn set_limit(state: &mut MetaState, max_replicas: u32) {
    for number in 1..=state.map().nodes.len() as u8 {
        let memory_limit_bytes = 768 << 20;
        let entry =
            NodeEntry { max_replicas, memory_limit_bytes, ..entry(number, &format!("zone-{number}")) };
        must(state, Command::RegisterNode(RegisterNode { node: Some(entry) }));
    }
}

fn cluster_with_limit(nodes: u8, max_replicas: u32) -> MetaState {
    let mut state = cluster(nodes);
    set_limit(&mut state, max_replicas);
    state
}

/// The command that creates a table whose partitions are all on these nodes.
fn table_on(name: &str, nodes: &[u8], partitions: usize) -> Command {
    table(name, &vec![nodes; partitions])
}

fn alter(change: AlterTableRequest) -> Command {
    Command::AlterTable(AlterTableRequest { name: "orders".to_owned(), ..change })
}

/// The message of a rejection for lack of room.
fn no_room(state: &mut MetaState, command: &Command) -> String {
    assert_eq!(rejected(state, command.clone()), RejectionKind::NoRoom);
    match apply(state, command.clone()).outcome.unwrap() {
        Outcome::Rejected(rejection) => rejection.failure.unwrap().message,
        outcome => panic!("not rejected: {outcome:?}"),
    }
}

#[test]
fn a_new_table_needs_room_on_the_nodes() {
    let mut state = cluster_with_limit(3, 10);
    must(&mut state, table_on("orders", &[1, 2, 3], 8));
    assert_eq!(
        no_room(&mut state, &table_on("users", &[1, 2, 3], 4)),
        "table users needs 12 more replicas, and the nodes have room for 6. Each of the 3 serving nodes holds at \
         most 10, because its memory limit is 768 MiB: raise the memory limit, add nodes, or use fewer partitions"
    );
    must(&mut state, table_on("users", &[1, 2, 3], 2));
    no_room(&mut state, &table_on("more", &[1], 1));
    set_limit(&mut state, 11);
    must(&mut state, table_on("more", &[1, 2, 3], 1));

    // Together, the nodes have room, but one of them has none.
    let mut state = cluster_with_limit(4, 10);
    must(&mut state, table_on("orders", &[1, 2, 3], 9));
    let message = no_room(&mut state, &table_on("users", &[1], 2));
    assert!(
        message.starts_with("table users needs 2 more replicas on node-1, which has room for 1. It holds")
    );
}

#[test]
fn more_partitions_need_room_and_reserve_it() {
    let mut state = cluster_with_limit(3, 10);
    must(&mut state, table_on("orders", &[1, 2, 3], 4));
    let message = no_room(&mut state, &set_partitions(11));
    assert!(
        message.starts_with("table orders needs 21 more replicas, and the nodes have room for 18."),
        "{message}"
    );
    must(&mut state, set_partitions(9));
    no_room(&mut state, &table_on("users", &[1, 2, 3], 2));
    must(&mut state, table_on("users", &[1, 2, 3], 1));
    loop {
        for order in next_splits(&state) {
            must(&mut state, Command::StartSplit(order));
        }
        let split =
            state.active_splits().next().map(|(partition, pending)| (partition.id.0, pending.child.0));
        let Some((partition, child)) = split else { break };
        must(&mut state, Command::RecordSplit(RecordSplit { partition, child, log_index: 7 }));
    }
    assert_eq!(state.map().partitions.len(), 10);
    assert_eq!(state.full_nodes().len(), 3);
}

#[test]
fn automatic_splits_need_room() {
    let mut state = cluster_with_limit(3, 3);
    must(&mut state, table_on("orders", &[1, 2, 3], 2));
    let due = |state: &MetaState| {
        let large = state.map().partitions.values().map(|partition| {
            let BucketRange { first, last } = partition.buckets;
            let first_bucket = first.0.into();
            let last_bucket = last.0.into();
            let descriptor = Some(Descriptor { first_bucket, last_bucket, ..Descriptor::default() });
            let id = partition.id.0;
            GroupReport { approximate_bytes: 1 << 40, descriptor, ..group(id, id, &[id], &[]) }
        });
        let mut reports = Reports::starting_at(0);
        reports.record(node(1), ReportRequest { groups: large.collect(), ..ReportRequest::default() }, 0);
        (2..=3).for_each(|number| reports.record(node(number), ReportRequest::default(), 0));
        let observed = ObservedReports { reports: &reports, now_ms: 0, alive_within_ms: 1, max_lag: 0 };
        reshapes(state, &plan(&mut planner::Rebalancer::default(), state, &observed, true))
    };
    assert_eq!(due(&state).len(), 2);
    let split = due(&state).remove(0);
    must(&mut state, split);
    assert!(due(&state).is_empty(), "the started split needs the last room");
    no_room(&mut state, &Command::StartSplit(StartSplit { partition: 2, first_bucket: 40 }));
}

#[test]
fn more_replicas_of_each_partition_need_room_and_reserve_it() {
    let mut state = cluster_with_limit(5, 10);
    must(&mut state, table_on("orders", &[1, 2, 3], 8));
    let set_replicas =
        |replicas| alter(AlterTableRequest { replicas: Some(replicas), ..AlterTableRequest::default() });
    must(&mut state, set_replicas(5));
    let message = no_room(&mut state, &table_on("users", &[4, 5, 1], 4));
    assert!(message.contains("the nodes have room for 10."), "{message}");
    must(&mut state, set_replicas(3));
    set_limit(&mut state, 7);
    no_room(&mut state, &set_replicas(5));
}

/// The limit may also be lower than what exists.
#[test]
fn existing_replicas_moves_drains_repairs_and_merges_are_never_rejected() {
    let mut state = cluster_with_limit(4, 100);
    must(&mut state, table_on("orders", &[1, 2, 3], 8));
    set_limit(&mut state, 1);
    no_room(&mut state, &set_partitions(9));
    must(
        &mut state,
        alter(AlterTableRequest {
            options: Some(TableOptions { default_ttl_ms: Some(1_000), ..TableOptions::default() }),
            ..AlterTableRequest::default()
        }),
    );
    must(&mut state, set_partitions(4));
    must(&mut state, Command::StartMerge(StartMerge { partition: 3, source: 4 }));

    // A repair is a move too.
    let replica = state.map().partitions[&PartitionId(1)].replica_on(node(1)).unwrap().id;
    let replace = |partition, replica: ReplicaId| Move::Replace {
        partition: PartitionId(partition),
        replica,
        from: node(1),
        to: node(4),
    };
    let id = start_move(&mut state, replace(1, replica)).0;
    let from = MoveStage::Queued.into();
    let to = MoveStage::CatchingUp.into();
    must(&mut state, Command::AdvanceMove(AdvanceMove { id, from, to, ..AdvanceMove::default() }));
    must(&mut state, node_state(1, StateMessage::Draining));
    let replica = state.map().partitions[&PartitionId(2)].replica_on(node(1)).unwrap().id;
    start_move(&mut state, replace(2, replica));
    assert_consistent(&state);
}

#[test]
fn a_node_without_a_limit_has_room() {
    let mut state = cluster_with_limit(3, 1);
    must(&mut state, Command::RegisterNode(RegisterNode { node: Some(entry(3, "zone-3")) }));
    must(&mut state, table_on("orders", &[3], 8));
    assert!(state.full_nodes().is_empty());
    no_room(&mut state, &table_on("users", &[1], 2));
}
