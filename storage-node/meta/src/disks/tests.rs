use internal::{GroupReport, ReportRequest};
use proto::v1::{DamageReport, NodeState as State};

use super::*;
use crate::testing::{cluster, group, must, node, node_state, start_move, table};

/// The reports of nodes whose disks with 100 usable bytes are this full. Partition n has n bytes, and is led by its
/// first replica.
fn reports(state: &MetaState, used: &[u64]) -> Reports {
    let mut reports = Reports::starting_at(0);
    for (number, used) in (1..).zip(used) {
        let groups = state.map().partitions.values().filter_map(|partition| {
            let own = partition.replica_on(node(number))?.id.0;
            let all: Vec<u64> = partition.replicas.iter().map(|replica| replica.id.0).collect();
            let report = group(partition.id.0, own, &all, &[]);
            Some(GroupReport { is_leader: own == all[0], approximate_bytes: partition.id.0, ..report })
        });
        let load = NodeLoad {
            disk_total_bytes: 120,
            disk_reserved_bytes: 20,
            disk_free_bytes: 120 - used,
            ..NodeLoad::default()
        };
        let report = ReportRequest { groups: groups.collect(), load: Some(load), ..ReportRequest::default() };
        reports.record(node(number), report, 0);
    }
    reports
}

fn observed(reports: &Reports) -> ObservedReports<'_> {
    ObservedReports { reports, now_ms: 0, alive_within_ms: 3_000, max_lag: 10 }
}

fn with_table(nodes: u8) -> MetaState {
    let mut state = cluster(nodes);
    must(&mut state, table("orders", &[&[1, 2, 3], &[2, 3, 1]]));
    state
}

/// The partition and the target of the next move.
fn eviction(state: &MetaState, used: &[u64]) -> Option<(u64, NodeId)> {
    match next_eviction(state, &observed(&reports(state, used)))? {
        Move::Replace { partition, to, .. } => Some((partition.0, to)),
        other => panic!("{other:?}"),
    }
}

fn to_drain(state: &MetaState, failing: &[u8], used: u64) -> Option<NodeId> {
    let mut reports = reports(state, &vec![used; state.map().nodes.len()]);
    for number in failing {
        let damage = DamageReport { is_disk_failing: true, ..DamageReport::default() };
        reports.record_damage(node(*number), Some(damage));
    }
    failing_node_to_drain(state, &observed(&reports))
}

#[test]
fn the_largest_replica_that_fits_moves_to_the_emptiest_disk() {
    let state = with_table(5);
    assert_eq!(eviction(&state, &[89, 0, 0, 0, 0]), None);
    assert_eq!(eviction(&state, &[90, 0, 0, 20, 10]), Some((2, node(5))));
    assert_eq!(eviction(&state, &[90, 0, 0, 78, 80]), Some((1, node(4))), "the larger one does not fit");
    assert_eq!(eviction(&state, &[90, 0, 0, 79, 80]), None, "the nodes with room have replicas already");
}

#[test]
fn an_eviction_is_recognized_until_it_ends() {
    let mut state = with_table(4);
    let reports = reports(&state, &[90, 0, 0, 0]);
    assert!(!is_evicting(&state, &observed(&reports)));
    let order = next_eviction(&state, &observed(&reports)).unwrap();
    start_move(&mut state, order);
    assert!(is_evicting(&state, &observed(&reports)));
}

#[test]
fn one_failing_node_at_a_time_is_drained_if_others_can_take_its_replicas() {
    assert_eq!(to_drain(&with_table(3), &[2], 0), None);
    let mut state = with_table(5);
    assert_eq!(to_drain(&state, &[], 0), None);
    assert_eq!(to_drain(&state, &[2], 0), Some(node(2)));
    assert_eq!(to_drain(&state, &[2, 3], 0), None, "two disks do not fail at once");
    assert_eq!(to_drain(&state, &[2], 90), None, "the others have no room");
    must(&mut state, node_state(5, State::Draining));
    assert_eq!(to_drain(&state, &[2], 0), None);
}

#[test]
fn the_balancer_gives_no_node_a_replica_that_it_would_have_to_evict() {
    let mut state = cluster(3);
    must(&mut state, table("orders", &[&[1][..]; 15]));
    let full = |used: &[u64]| crate::rebalancing::policy(&state, &observed(&reports(&state, used))).full;
    assert_eq!(full(&[80, 75, 72]), [node(1), node(2)].into());
    assert_eq!(full(&[85, 80, 79]), [node(1)].into(), "no node has clearly more room");
}
