//! The replicas that remain on a node, and whether it can restart or be removed.
//!
//! Unknown state counts as unsafe: a group without a reporting leader, or with a membership change
//! in progress, blocks a restart.

use std::collections::BTreeSet;

use placement::{Move, Node, NodeId, NodeState, Partition, PartitionId, ReplicaId};

use super::nodes::has_lost_name;
use super::reports::{Groups, ObservedReports};
use super::state::MetaState;
use super::voter_change::GroupView;

/// The maximum number of partitions in a result.
const MAX_BLOCKING_PARTITIONS: usize = 32;

/// The replicas and leaders that a node still has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RemainingReplicas {
    /// Replicas of partitions, including learners.
    pub replicas: usize,
    /// Partitions whose leader is on the node.
    pub leaders: usize,
    /// Whether it has a replica of the meta group.
    pub meta: bool,
}

/// Whether a node can restart while every group keeps its quorum.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CanRestart {
    /// Whether it can restart.
    pub yes: bool,
    /// The partitions that prevent it, at most 32. Those with several replicas come first. 0 is the
    /// meta group.
    pub blocking: Vec<PartitionId>,
    /// The reason, if it cannot restart.
    pub reason: String,
}

/// Counts the replicas and leaders that a node still has.
pub fn remaining(state: &MetaState, groups: &Groups<'_>, node: NodeId) -> RemainingReplicas {
    let held = state.map().partitions.values().filter(|partition| partition.replica_on(node).is_some());
    RemainingReplicas {
        replicas: held.count(),
        leaders: groups.leader_count(node),
        meta: state.meta().replica_on(node).is_some(),
    }
}

/// Whether a node has no replicas, and no active move gives it one.
pub fn is_empty(state: &MetaState, node: NodeId) -> bool {
    state.describe_contents(node).is_none()
}

/// The nodes whose replicas must be moved away: those that are being drained, and those that a
/// recovery has removed with replicas.
pub fn nodes_to_empty(state: &MetaState) -> Vec<NodeId> {
    let replicas = state.map().partitions.values().flat_map(|partition| &partition.replicas);
    let holders: BTreeSet<NodeId> = replicas.map(|replica| replica.node).collect();
    let leaves = |node: &&Node| match node.state {
        NodeState::Draining => true,
        NodeState::Removed => holders.contains(&node.id),
        NodeState::Serving | NodeState::Drained => false,
    };
    state.map().nodes.values().filter(leaves).map(|node| node.id).collect()
}

/// Whether a planned move helps to drain one of these nodes. An under-replicated partition gets an
/// additional replica before it loses one.
pub fn helps_drain(state: &MetaState, draining: &[NodeId], order: &Move) -> bool {
    match order {
        Move::Replace { from, .. } | Move::TransferLeader { from, .. } => draining.contains(from),
        Move::Add { partition, .. } | Move::Remove { partition, .. } => {
            let partition = state.map().partitions.get(partition);
            partition
                .is_some_and(|partition| draining.iter().any(|node| partition.replica_on(*node).is_some()))
        }
    }
}

/// Whether every group keeps a quorum of caught-up replicas while the node restarts.
pub fn can_restart(
    state: &MetaState,
    groups: &Groups<'_>,
    alive: &BTreeSet<NodeId>,
    node: NodeId,
    max_lag: u64,
) -> CanRestart {
    let all = std::iter::once(state.meta()).chain(state.map().partitions.values());
    // A restart only delays a restore.
    let all = all.filter(|partition| !state.is_being_restored(partition.table));
    let concerned = all.filter(|partition| partition.replica_on(node).is_some());
    let blocking = concerned.filter_map(|partition| {
        let why = blocking_reason(partition, groups, alive, node, max_lag)?;
        Some((partition.replicas.len() == 1, partition.id, why))
    });
    let mut blocking: Vec<_> = blocking.collect();
    // Partitions with a single replica come last: callers that accept their downtime only need to
    // look at the others.
    blocking.sort_by_key(|(single, ..)| *single);
    let Some((_, first, why)) = blocking.first().copied() else {
        return CanRestart { yes: true, blocking: Vec::new(), reason: String::new() };
    };
    let named = blocking.iter().map(|(_, partition, _)| *partition).take(MAX_BLOCKING_PARTITIONS).collect();
    let group =
        if first == PartitionId::META { "the meta group".to_owned() } else { format!("partition {first}") };
    CanRestart { yes: false, blocking: named, reason: format!("{group} {why}") }
}

/// Whether a node that cannot use its data may continue with a new id; otherwise the reason. One node at a
/// time may do so, and only if all groups with several voters keep a quorum of caught-up replicas. A
/// group with one voter never will, and does not keep the others from being repaired.
pub fn can_replace(state: &MetaState, observed: &ObservedReports<'_>, node: NodeId) -> Result<(), String> {
    let alive = observed.alive();
    if alive.contains(&node) {
        return Err("it has reported until just now".to_owned());
    }
    let groups = observed.reports.groups(&alive);
    let all = std::iter::once(state.meta()).chain(state.map().partitions.values());
    let all = all.filter(|partition| !state.is_being_restored(partition.table));
    for partition in all.filter(|partition| partition.voters().count() > 1) {
        let is_replaced =
            |other: &NodeId| *other != node && !state.is_serving(*other) && !alive.contains(other);
        if let Some(other) = partition.voters().map(|voter| voter.node).find(is_replaced) {
            return Err(format!("the replicas of {} are being rebuilt", state.name_of(other)));
        }
        let is_concerned = partition.replica_on(node).is_some();
        let why = blocking_reason(partition, &groups, &alive, node, observed.max_lag);
        if let Some(why) = why.filter(|_| is_concerned) {
            return Err(format!("partition {} {why}", partition.id));
        }
    }
    Ok(())
}

/// The drained nodes that do not report, and whose name a new node has taken. They will not return.
pub fn replaced_nodes(state: &MetaState, gone: &BTreeSet<NodeId>) -> Vec<NodeId> {
    let drained = state.map().nodes.values().filter(|node| node.state == NodeState::Drained);
    drained.filter(|node| gone.contains(&node.id) && has_lost_name(node)).map(|node| node.id).collect()
}

/// The reason why a group would lose its quorum without the node; none: it would not.
fn blocking_reason(
    partition: &Partition,
    groups: &Groups<'_>,
    alive: &BTreeSet<NodeId>,
    node: NodeId,
    max_lag: u64,
) -> Option<&'static str> {
    let Some(report) = groups.group(partition.id) else {
        return Some("has no known leader");
    };
    let view = GroupView::new(partition, report, alive, max_lag);
    if view.is_joint() {
        return Some("has a membership change in progress");
    }
    let voters = view.voters();
    let on_node: BTreeSet<ReplicaId> =
        partition.replicas.iter().filter(|replica| replica.node == node).map(|replica| replica.id).collect();
    if voters.is_disjoint(&on_node) {
        return None;
    }
    let healthy = voters.difference(&on_node).filter(|voter| view.is_healthy(**voter)).count();
    if healthy <= voters.len() / 2 {
        return Some("would lose its quorum of caught-up replicas");
    }
    needs_relay(partition, &view, groups, node)
        .then_some("could lose its quorum, because a network link is broken")
}

/// Whether no voter has direct links to a quorum without this node, which may be their only relay.
fn needs_relay(partition: &Partition, view: &GroupView<'_>, groups: &Groups<'_>, without: NodeId) -> bool {
    let broken = groups.broken_links();
    if broken.is_empty() {
        return false;
    }
    let remaining = || {
        let healthy = partition.voters().filter(|voter| view.is_healthy(voter.id));
        healthy.map(|voter| voter.node).filter(|node| *node != without)
    };
    remaining().all(|one| {
        let linked =
            remaining().filter(|other| !broken.contains(&(one, *other)) && !broken.contains(&(*other, one)));
        linked.count() <= partition.voters().count() / 2
    })
}

/// Counts the groups, including the meta group, that would lose their quorum with one more node.
/// Groups with one replica never tolerate a failure, and are not counted.
pub(crate) fn count_not_fault_tolerant(
    state: &MetaState,
    groups: &Groups<'_>,
    alive: &BTreeSet<NodeId>,
    max_lag: u64,
) -> u64 {
    let all = std::iter::once(state.meta()).chain(state.map().partitions.values());
    let all = all.filter(|partition| !state.is_being_restored(partition.table));
    let not_tolerant = all.filter(|partition| {
        let voters = partition.voters().count();
        voters > 1
            && groups.group(partition.id).is_none_or(|report| {
                let view = GroupView::new(partition, report, alive, max_lag);
                let healthy = partition.voters().filter(|voter| view.is_healthy(voter.id)).count();
                healthy <= voters / 2 + 1
                    || partition.voters().any(|voter| needs_relay(partition, &view, groups, voter.node))
            })
    });
    not_tolerant.count() as u64
}

#[cfg(test)]
mod tests {
    use internal::meta_command::Command;
    use internal::{GroupReport, ReportRequest};
    use placement::{Leaders, Policy};
    use planner::plan;
    use proto::v1::AlterTableRequest;

    use super::*;
    use crate::reports::Reports;
    use crate::testing::{cluster, group, must, node, node_state, table};

    /// Three nodes, one partition (replicas 2, 3 and 4), and the meta group on node 1.
    fn case(change: impl FnOnce(&mut GroupReport)) -> (MetaState, Reports) {
        let mut state = cluster(3);
        must(&mut state, table("t", &[&[2, 3, 1]]));
        let mut reports = Reports::starting_at(0);
        let mut led = group(1, 2, &[2, 3, 4], &[]);
        change(&mut led);
        reports.record(node(2), ReportRequest { groups: vec![led], ..ReportRequest::default() }, 0);
        let meta = ReportRequest { groups: vec![group(0, 1, &[1], &[])], ..ReportRequest::default() };
        reports.record(node(1), meta, 0);
        reports.record(node(3), ReportRequest::default(), 0);
        (state, reports)
    }

    fn ask(alive: &[u8], number: u8, change: impl FnOnce(&mut GroupReport)) -> CanRestart {
        let (state, reports) = case(change);
        let alive = alive.iter().map(|number| node(*number)).collect();
        can_restart(&state, &reports.groups(&alive), &alive, node(number), 10)
    }

    #[test]
    fn a_node_restarts_only_when_every_group_keeps_a_caught_up_quorum() {
        let blocked =
            |result: CanRestart| (result.blocking.iter().map(|id| id.0).collect::<Vec<_>>(), result.reason);
        assert!(ask(&[1, 2, 3], 3, |_| {}).yes);
        assert!(ask(&[1, 2, 3], 2, |_| {}).yes, "a leader can restart too: the others elect a new one");
        // The meta group has one voter.
        let alone = ask(&[1, 2, 3], 1, |_| {});
        assert_eq!(
            blocked(alone),
            (vec![0], "the meta group would lose its quorum of caught-up replicas".to_owned())
        );
        // Another node is unreachable, a replica is behind, or the leader is unknown.
        let away = ask(&[1, 2], 1, |_| {});
        assert_eq!(
            away.blocking,
            [PartitionId(1), PartitionId(0)],
            "the partition with one replica comes last"
        );
        let behind = ask(&[1, 2, 3], 2, |group| group.followers[0].matched_index = 50);
        assert_eq!(
            blocked(behind),
            (vec![1], "partition 1 would lose its quorum of caught-up replicas".to_owned())
        );
        let joint = ask(&[1, 2, 3], 3, |group| group.joint = true);
        assert_eq!(blocked(joint), (vec![1], "partition 1 has a membership change in progress".to_owned()));
        let unknown = ask(&[1, 2, 3], 3, |group| group.is_leader = false);
        assert_eq!(blocked(unknown), (vec![1], "partition 1 has no known leader".to_owned()));
    }

    #[test]
    fn the_relay_of_a_broken_link_does_not_restart() {
        let (state, mut reports) = case(|_| {});
        let broken_links = vec![placement::convert::node_bytes(node(1))];
        reports.record(node(3), ReportRequest { broken_links, ..ReportRequest::default() }, 0);
        let alive = [1, 2, 3].map(node).into();
        let groups = reports.groups(&alive);
        assert_eq!(can_restart(&state, &groups, &alive, node(2), 10).blocking, [PartitionId(1)]);
        assert!(can_restart(&state, &groups, &alive, node(3), 10).yes);
        assert_eq!(count_not_fault_tolerant(&state, &groups, &alive, 10), 1);
    }

    #[test]
    fn a_node_gets_a_new_id_only_when_every_group_keeps_a_caught_up_quorum() {
        let ask = |alive: &[u8], draining: Option<u8>, change: fn(&mut GroupReport)| {
            let (mut state, mut reports) = case(change);
            (1..=3).filter(|number| !alive.contains(number)).for_each(|number| reports.remove(node(number)));
            if let Some(number) = draining {
                must(&mut state, node_state(number, proto::v1::NodeState::Draining));
            }
            let observed = ObservedReports { reports: &reports, now_ms: 0, alive_within_ms: 1, max_lag: 10 };
            can_replace(&state, &observed, node(1)).err().unwrap_or_default()
        };
        assert_eq!(ask(&[2, 3], None, |_| {}), "", "a group with one voter does not prevent it");
        assert_eq!(ask(&[1, 2, 3], None, |_| {}), "it has reported until just now");
        let no_quorum = "partition 1 would lose its quorum of caught-up replicas";
        assert_eq!(ask(&[2, 3], None, |group| group.followers[0].matched_index = 50), no_quorum);
        assert_eq!(ask(&[2], None, |_| {}), no_quorum);
        assert_eq!(ask(&[2], Some(3), |_| {}), "the replicas of node-3 are being rebuilt");
    }

    #[test]
    fn a_group_tolerates_a_failure_while_more_than_a_quorum_is_healthy() {
        let count = |alive: &[u8], change: fn(&mut GroupReport)| {
            let (state, reports) = case(change);
            let alive = alive.iter().map(|number| node(*number)).collect();
            count_not_fault_tolerant(&state, &reports.groups(&alive), &alive, 10)
        };
        assert_eq!(count(&[1, 2, 3], |_| {}), 0, "the meta group has one replica, and is not counted");
        assert_eq!(count(&[1, 2], |_| {}), 1);
        assert_eq!(count(&[1, 2, 3], |group| group.followers[0].matched_index = 50), 1);
        assert_eq!(count(&[1, 2, 3], |group| group.is_leader = false), 1, "its state is unknown");
    }

    #[test]
    fn a_drain_also_moves_under_replicated_partitions() {
        let mut state = cluster(5);
        must(&mut state, table("t", &[&[1, 2, 3], &[2, 3, 4]]));
        let more =
            AlterTableRequest { name: "t".to_owned(), replicas: Some(5), ..AlterTableRequest::default() };
        must(&mut state, Command::AlterTable(more));
        must(&mut state, node_state(1, proto::v1::NodeState::Draining));
        let mut orders = plan(state.map(), &Leaders::new(), &Policy::default());
        orders.retain(|order| helps_drain(&state, &[node(1)], order));
        let [Move::Add { partition, .. }] = orders[..] else { panic!("{orders:?}") };
        assert_eq!(partition, PartitionId(1), "the other has no replica on the node");
    }

    #[test]
    fn remaining_replicas_and_leaders_are_counted() {
        let (state, reports) = case(|_| {});
        let alive = (1..=3).map(node).collect();
        let groups = reports.groups(&alive);
        assert_eq!(
            remaining(&state, &groups, node(1)),
            RemainingReplicas { replicas: 1, leaders: 0, meta: true }
        );
        assert_eq!(
            remaining(&state, &groups, node(2)),
            RemainingReplicas { replicas: 1, leaders: 1, meta: false }
        );
        assert!(!is_empty(&state, node(2)));
        assert!(is_empty(&cluster(2), node(2)));
    }
}
