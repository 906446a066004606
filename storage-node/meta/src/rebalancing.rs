//! Splits, merges and moves that were not requested: the inputs of [`planner::Rebalancer`], and the part of its
//! plan that starts now.

use std::collections::BTreeMap;

use internal::meta_command::Command;
use internal::{GroupReport, StartMerge, StartMoves, StartSplit};
use placement::{BucketRange, Move, NodeId, PartitionId, PartitionMap, Policy, TableId, convert};
use planner::{Cluster, Plan, Rebalancer};

use super::reports::ObservedReports;
use super::splits::{MAX_CONCURRENT_RESHAPES, max_partitions};
use super::state::MetaState;
use super::tables::MAX_PARTITIONS;
use super::{damage, disks};

/// A node that is unreachable may return soon, and then has its share again. The cluster is balanced without it
/// after this time.
const RETURN_TIMEOUT_MS: u64 = 5 * 60 * 1_000;
/// For this long after the start of a node, the others may still report its links as broken.
const LINK_RECOVERY_MS: u64 = 10_000;
/// A node takes part in at most this number of replica moves before the cluster is planned again.
const MAX_MOVES_PER_NODE: usize = 4;
/// The same for all moves together, including leader transfers.
const MAX_MOVES: usize = 256;

/// Plans the next changes. `may_reshard`: whether partitions are split and merged for a better balance.
pub fn plan(
    rebalancer: &mut Rebalancer,
    state: &MetaState,
    observed: &ObservedReports<'_>,
    may_reshard: bool,
) -> Plan {
    let map = state.map_without_tests();
    let alive = observed.alive();
    let has_room = state.map.partitions.len() < MAX_PARTITIONS;
    // Requested splits and merges come first.
    let settled = state
        .tables
        .iter()
        .filter(|(_, details)| details.restore.is_none() && details.wanted_partitions == 0);
    let limits = settled.filter_map(|(id, details)| {
        let table = map.tables.get(id)?;
        let most = match table.allows_any_keys() {
            true => 1,
            false => max_partitions(details.max_partitions, table.buckets.get().into()),
        };
        Some((
            *id,
            details.min_partitions as usize..=if has_room { most } else { details.partitions } as usize,
        ))
    });
    let mut policy = policy(state, observed);
    policy.unreachable.extend(blocked_nodes(observed));
    let cluster = Cluster {
        map: &map,
        leaders: &observed.reports.groups(&alive).leaders(),
        policy: &policy,
        loads: &observed.reports.loads(&alive),
        limits: &limits.collect(),
        busy: &state.busy_partitions(),
        may_reshard: may_reshard && !awaits_node(state, observed),
    };
    rebalancer.plan(&cluster, observed.now_ms)
}

/// What the planner must know besides the map and the leaders.
pub fn policy(state: &MetaState, observed: &ObservedReports<'_>) -> Policy {
    let map = state.map();
    let alive = observed.alive();
    let restored = map.partitions.values().filter(|partition| state.is_being_restored(partition.table));
    let damaged = damage::damaged_replicas(state, observed.reports).map(|(partition, _)| partition);
    Policy {
        unreachable: map.nodes.keys().filter(|node| !alive.contains(node)).copied().collect(),
        full: disks::nodes_without_room(observed.reports, &alive),
        bytes: partition_bytes(map, observed, |group| group.approximate_bytes),
        disk_bytes: disks::median_disk_bytes(observed.reports, &alive),
        pinned: restored.map(|partition| partition.id).chain(damaged).collect(),
        ..Policy::default()
    }
}

/// The splits and merges of a plan that start now.
pub fn reshapes(state: &MetaState, plan: &Plan) -> Vec<Command> {
    let splits = plan
        .splits
        .iter()
        .map(|split| StartSplit { partition: split.partition.0, first_bucket: split.at.0.into() });
    let merges =
        plan.merges.iter().map(|merge| StartMerge { partition: merge.lower.0, source: merge.upper.0 });
    let under_way = state.active_splits().count() + state.active_merges().count();
    let all = splits.map(Command::StartSplit).chain(merges.map(Command::StartMerge));
    all.take(MAX_CONCURRENT_RESHAPES.saturating_sub(under_way)).collect()
}

/// The moves of a plan that start now if the cluster moves by itself. The last ones must have ended.
pub fn next_moves(state: &MetaState, observed: &ObservedReports<'_>, plan: &Plan) -> Option<StartMoves> {
    if state.active_moves().next().is_some() || awaits_node(state, observed) {
        return None;
    }
    let mut counts: BTreeMap<NodeId, usize> = BTreeMap::new();
    let fits = |order: &&Move| {
        let nodes = || order.from().into_iter().chain(order.to()).filter(|_| order.moves_replica());
        let fits = nodes().all(|node| counts.get(&node).is_none_or(|count| *count < MAX_MOVES_PER_NODE));
        nodes().filter(|_| fits).for_each(|node| *counts.entry(node).or_default() += 1);
        fits
    };
    let moves: Vec<_> = plan.moves.iter().filter(fits).take(MAX_MOVES).map(Into::into).collect();
    (!moves.is_empty()).then(|| StartMoves { moves, expected_revision: state.map().revision.0 })
}

/// The nodes that report, but to which several others cannot connect, and none can. They would give up each
/// leadership at once.
fn blocked_nodes(observed: &ObservedReports<'_>) -> Vec<NodeId> {
    let alive = observed.alive();
    let groups = observed.reports.groups(&alive);
    let is_blocked = |node: &NodeId| {
        let callers = groups.broken_links().iter().filter(|(_, target)| target == node).count();
        let load = observed.reports.last_report(*node).and_then(|last| last.report.load);
        callers > 1
            && callers + 1 == alive.len()
            && load.is_some_and(|load| load.uptime_ms > LINK_RECOVERY_MS)
    };
    alive.iter().copied().filter(is_blocked).collect()
}

/// Whether a serving node is unreachable, and may return soon.
fn awaits_node(state: &MetaState, observed: &ObservedReports<'_>) -> bool {
    let alive = observed.alive();
    let mut missing = state.serving_nodes().filter(|node| !alive.contains(node));
    missing.any(|node| observed.reports.silence_ms(node, observed.now_ms) < RETURN_TIMEOUT_MS)
}

/// The size of each partition: the median of its replicas, which compact at different times. Right after a split
/// or merge, it is estimated from the reports about the former partitions.
pub(super) fn partition_bytes(
    map: &PartitionMap,
    observed: &ObservedReports<'_>,
    size: fn(&GroupReport) -> u64,
) -> BTreeMap<PartitionId, u64> {
    let mut current: BTreeMap<PartitionId, Vec<u64>> = BTreeMap::new();
    let mut former: BTreeMap<TableId, Vec<(BucketRange, u64)>> = BTreeMap::new();
    for node in observed.alive() {
        for group in observed.reports.last_report(node).iter().flat_map(|last| &last.report.groups) {
            let Some(owned) = group.descriptor else { continue };
            let Ok(buckets) = convert::bucket_range(owned.first_bucket, owned.last_bucket) else { continue };
            match map.partitions.get(&PartitionId(group.partition)).filter(|known| known.buckets == buckets) {
                Some(known) if known.voters().any(|voter| voter.node == node) => {
                    current.entry(known.id).or_default().push(size(group));
                }
                Some(_) => {}
                None => {
                    former.entry(TableId(owned.table)).or_default().push((buckets, size(group)));
                }
            }
        }
    }
    let sizes = map.partitions.values().filter_map(|partition| {
        if let Some(sizes) = current.get_mut(&partition.id) {
            sizes.sort_unstable();
            return Some((partition.id, *sizes.get(sizes.len() / 2)?));
        }
        let (buckets, bytes) =
            former.get(&partition.table)?.iter().find(|(old, _)| old.overlap(partition.buckets) > 0)?;
        Some((partition.id, bytes / u64::from(buckets.count()) * u64::from(partition.buckets.count())))
    });
    sizes.collect()
}

#[cfg(test)]
mod tests;
