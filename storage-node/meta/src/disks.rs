//! Full and failing disks: which replica leaves a node, and which node is drained.
//!
//! ```text
//!    80 %   the node gets no more replicas, if others have room
//!    90 %   its replicas move to nodes with room, the largest first
//!   100 %   it is nearly full: partitions with a replica on it reject writes that need space
//! ```
//!
//! These are parts of the usable space, without the node's reserve. The operator enlarges a volume earlier.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use internal::GroupReport;
use placement::{Move, Node, NodeId, NodeState, Partition, PartitionId};
use proto::v1::NodeLoad;

use super::meta_voters::desired_voters;
use super::reports::{ObservedReports, Reports};
use super::state::MetaState;

const MAX_RECEIVING_PERCENT: u64 = 80;
/// Nodes on the same disk report its usage at different times.
const MARGIN_PERCENT: u64 = 2;

/// The next move of a replica off a disk that is getting full. The previous one must have ended, so that this
/// one is based on the usage after it.
pub fn next_eviction(state: &MetaState, observed: &ObservedReports<'_>) -> Option<Move> {
    let reports = observed.reports;
    let alive = observed.alive();
    let full = state.serving_nodes().filter(|node| alive.contains(node) && is_full(reports, *node));
    let mut full: Vec<NodeId> = full.collect();
    if full.is_empty() {
        return None;
    }
    full.sort_by_key(|node| load_of(reports, *node).and_then(|load| load.disk_room_below(100)));
    let busy = state.busy_partitions();
    let without_memory = state.full_nodes();
    let targets = state.serving_nodes().filter(|node| alive.contains(node) && !without_memory.contains(node));
    let targets: Vec<NodeId> = targets.collect();
    let groups = reports.groups(&alive);
    full.into_iter().find_map(|from| {
        let mut held: Vec<_> = replicas_of(reports, from).collect();
        held.sort_by_key(|group| (Reverse(group.approximate_bytes), group.partition));
        held.into_iter().find_map(|group| {
            let partition = state.map().partitions.get(&PartitionId(group.partition))?;
            let is_movable = !busy.contains(&partition.id) && !state.is_being_restored(partition.table);
            groups.leader(partition.id).filter(|_| is_movable)?;
            let replica = partition.replica_on(from)?.id;
            let fitting = targets.iter().copied().filter(|to| {
                partition.replica_on(*to).is_none()
                    && !is_failing(reports, *to)
                    && fits_below(reports, *to, MAX_RECEIVING_PERCENT, group.approximate_bytes)
                    && colocation(state, partition, from, *to) <= colocation(state, partition, from, from)
            });
            let to = fitting.max_by_key(|to| room_of(reports, *to))?;
            Some(Move::Replace { partition: partition.id, replica, from, to })
        })
    })
}

/// Whether a replica is being moved off a disk that is getting full.
pub fn is_evicting(state: &MetaState, observed: &ObservedReports<'_>) -> bool {
    let mut orders = state.active_moves().map(|record| &record.order);
    orders.any(|order| matches!(order, Move::Replace { from, .. } if is_full(observed.reports, *from)))
}

/// The node to drain because its disk is failing. The other nodes must be able to take its replicas. If two
/// nodes report errors, the disks are probably not the cause, and none is drained.
pub fn failing_node_to_drain(state: &MetaState, observed: &ObservedReports<'_>) -> Option<NodeId> {
    let nodes = || state.map().nodes.values();
    let is_used = |node: &&Node| matches!(node.state, NodeState::Serving | NodeState::Draining);
    let mut failing = nodes().filter(is_used).filter(|node| is_failing(observed.reports, node.id));
    let node = failing.next()?.id;
    if failing.next().is_some() || nodes().any(|node| node.state == NodeState::Draining) {
        return None;
    }
    let alive = observed.alive();
    let others: BTreeSet<NodeId> =
        state.serving_nodes().filter(|other| *other != node && alive.contains(other)).collect();
    let held = state.map().partitions.values().filter(|partition| partition.replica_on(node).is_some());
    let needed = held.map(|partition| partition.voters().count()).max().unwrap_or_default();
    // The meta group must not have to shrink.
    let needed = needed.max(desired_voters(state.serving_nodes().count()).min(3));
    let bytes: u64 = replicas_of(observed.reports, node).map(|group| group.approximate_bytes).sum();
    let room = others.iter().try_fold(0, |room, other| Some(room + room_of(observed.reports, *other)?));
    (others.len() >= needed && room.is_none_or(|room| room >= bytes)).then_some(node)
}

/// The nodes that should get no more replicas. Among them are those that would have to give the largest one
/// away again. If no node has clearly more room, as on a shared disk, only those count that it would fill.
pub fn nodes_without_room(reports: &Reports, alive: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
    let all = alive.iter().flat_map(|node| replicas_of(reports, *node));
    let largest = all.map(|group| group.approximate_bytes).max().unwrap_or_default();
    let is_preferred = |node, margin| {
        fits_below(reports, node, MAX_RECEIVING_PERCENT - margin, 0)
            && fits_below(reports, node, NodeLoad::EVICTION_PERCENT - margin, largest)
    };
    let has_choice = alive.iter().any(|node| is_preferred(*node, MARGIN_PERCENT));
    let has_room =
        |node| if has_choice { is_preferred(node, 0) } else { fits_below(reports, node, 100, largest) };
    alive.iter().copied().filter(|node| is_failing(reports, *node) || !has_room(*node)).collect()
}

/// Whether this many more bytes leave a disk below a part of its usable space. True if its size is unknown.
fn fits_below(reports: &Reports, node: NodeId, percent: u64, bytes: u64) -> bool {
    load_of(reports, node).and_then(|load| load.disk_room_below(percent)).is_none_or(|room| room > bytes)
}

fn is_failing(reports: &Reports, node: NodeId) -> bool {
    reports.damage(node).is_some_and(|damage| damage.is_disk_failing)
}

fn is_full(reports: &Reports, node: NodeId) -> bool {
    room_of(reports, node) == Some(0)
}

fn room_of(reports: &Reports, node: NodeId) -> Option<u64> {
    load_of(reports, node)?.disk_room()
}

fn replicas_of(reports: &Reports, node: NodeId) -> impl Iterator<Item = &GroupReport> {
    reports.last_report(node).into_iter().flat_map(|last| &last.report.groups)
}

/// The median size of the disks of these nodes. So one wrong disk does not change the size of all partitions.
pub(crate) fn median_disk_bytes(reports: &Reports, nodes: &BTreeSet<NodeId>) -> Option<u64> {
    let sizes = nodes.iter().filter_map(|node| Some(load_of(reports, *node)?.disk_total_bytes));
    let mut sizes: Vec<_> = sizes.filter(|bytes| *bytes > 0).collect();
    sizes.sort_unstable();
    sizes.get(sizes.len() / 2).copied()
}

fn load_of(reports: &Reports, node: NodeId) -> Option<NodeLoad> {
    reports.last_report(node)?.report.load
}

/// How many of the replicas that stay share the host and the zone of a node.
fn colocation(state: &MetaState, partition: &Partition, leaving: NodeId, node: NodeId) -> (usize, usize) {
    let nodes = &state.map().nodes;
    let staying = partition.replicas.iter().filter(|replica| replica.node != leaving);
    let staying: Vec<&Node> = staying.filter_map(|replica| nodes.get(&replica.node)).collect();
    let sharing = |domain: fn(&Node) -> &str| {
        let own = nodes.get(&node).map(domain).filter(|own| !own.is_empty());
        staying.iter().filter(|other| Some(domain(other)) == own).count()
    };
    (sharing(|node| &node.host), sharing(|node| &node.zone))
}

#[cfg(test)]
mod tests;
