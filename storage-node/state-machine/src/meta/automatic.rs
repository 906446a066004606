//! Splits and merges that were not requested: by load and size, within the limits of each table.
//!
//! The rules are in [`placement::load`]. A split by load changes the load of several nodes, so there is
//! one at a time, and the next one waits until the loads have been measured again.

use std::cmp::Reverse;

use placement::load::split_off;
use placement::{Bucket, Move, NodeId, Partition, ProcessorTime, TableId, Thresholds};
use proto::convert;
use proto::v1::{GroupReport, StartMerge, StartSplit};

use super::capacity::is_on_any;
use super::merges::nodes_of;
use super::reports::{Groups, ObservedReports};
use super::splits::{MAX_CONCURRENT_RESHAPES, max_partitions};
use super::state::{MetaState, PendingSplit, TableDetails};
use super::tables::MAX_PARTITIONS;

/// Two partitions are merged after they have been quiet for this long.
const QUIET_BEFORE_MERGE_MS: u64 = 30 * 60 * 1_000;

/// The splits to start now because of size or load. Partitions without room for more replicas are not
/// split.
pub fn automatic_splits(state: &MetaState, observed: &ObservedReports<'_>) -> Vec<StartSplit> {
    let alive = observed.alive();
    let groups = observed.reports.groups(&alive);
    let (busy, full) = (state.busy_partitions(), state.full_nodes());
    let under_way = state.active_splits().count();
    // Both with the most important split first.
    let (mut by_size, mut by_load) = (Vec::new(), Vec::new());
    for (table, details, partitions) in settled_tables(state) {
        let Some(known) = state.map.tables.get(&table) else { continue };
        let most = max_partitions(details.max_partitions, known.buckets.get().into());
        let room = (most as usize).saturating_sub(state.planned_count(&partitions));
        let mut due = Vec::new();
        for partition in partitions {
            if busy.contains(&partition.id) || is_on_any(partition, &full) {
                continue;
            }
            let Some(group) = current_report(&groups, partition) else { continue };
            let Some(first_bucket) = split_off(partition.buckets, 2) else { continue };
            if group.approximate_bytes > Thresholds::default().max_bytes {
                due.push((group.approximate_bytes, order(partition, first_bucket)));
            } else if room > 0
                && let Some((load, first_bucket)) = split_by_load(observed, &groups, partition)
            {
                by_load.push((load, order(partition, first_bucket)));
            }
        }
        due.sort_by_key(|(bytes, _)| Reverse(*bytes));
        by_size.extend(due.into_iter().take(room));
    }
    by_size.sort_by_key(|(bytes, _)| Reverse(*bytes));
    let room = MAX_PARTITIONS.saturating_sub(state.map.partitions.len() + under_way);
    if by_size.is_empty() && under_way == 0 && room > 0 {
        let largest = by_load.into_iter().max_by_key(|(load, order)| (*load, Reverse(order.partition)));
        return largest.map(|(_, order)| order).into_iter().collect();
    }
    let room = room.min(MAX_CONCURRENT_RESHAPES.saturating_sub(under_way));
    by_size.into_iter().take(room).map(|(_, order)| order).collect()
}

/// The merges of small partitions that have been quiet for long.
pub fn automatic_merges(state: &MetaState, observed: &ObservedReports<'_>) -> Vec<StartMerge> {
    let alive = observed.alive();
    let groups = observed.reports.groups(&alive);
    let busy = state.busy_partitions();
    let mut orders = Vec::new();
    for (_, details, partitions) in settled_tables(state) {
        if state.planned_count(&partitions) <= details.min_partitions as usize {
            continue;
        }
        // The size of a partition, if it can be merged.
        let bytes = |partition: &Partition| {
            let (leader, group) = (groups.leader(partition.id)?, current_report(&groups, partition)?);
            let quiet_ms = observed.reports.load(leader)?.quiet_ms(partition.id, observed.now_ms)?;
            let is_free = !busy.contains(&partition.id) && nodes_of(partition).is_subset(&alive);
            (is_free && quiet_ms >= QUIET_BEFORE_MERGE_MS).then_some(group.approximate_bytes)
        };
        let pairs = partitions.windows(2).filter_map(|pair| {
            let [lower, upper] = pair else { return None };
            let together = bytes(lower)? + bytes(upper)?;
            let fits = together <= Thresholds::default().max_merged_bytes;
            // Prefer partitions with many nodes in common: they need the fewest moves.
            let apart = nodes_of(upper).difference(&nodes_of(lower)).count();
            let order = StartMerge { partition: lower.id.0, source: upper.id.0 };
            (fits && state.can_gather(lower, upper).is_ok()).then_some((apart, together, order))
        });
        orders.extend(pairs.min_by_key(|(apart, together, _)| (*apart, *together)).map(|(.., order)| order));
    }
    orders.truncate(MAX_CONCURRENT_RESHAPES.saturating_sub(state.active_merges().count()));
    orders
}

/// The transfer that gives a partition that was split off the leader with the most free processor time.
/// None: the leader of the old partition has the most, or the split was requested.
pub fn first_transfer(
    state: &MetaState,
    observed: &ObservedReports<'_>,
    (parent, pending): (&Partition, &PendingSplit),
    leader: NodeId,
) -> Option<Move> {
    state.tables.get(&parent.table).filter(|details| details.wanted_partitions == 0)?;
    let free = |node: NodeId| processor(observed, node).free;
    let nodes = pending.replicas.iter().map(|replica| replica.node).filter(|node| state.is_serving(*node));
    let to = nodes.max_by_key(|node| (free(*node), Reverse(*node)))?;
    (free(to) > free(leader)).then_some(Move::TransferLeader { partition: pending.child, from: leader, to })
}

/// The tables whose number of partitions is within their limits. Requested splits and merges come first.
fn settled_tables(state: &MetaState) -> impl Iterator<Item = (TableId, &TableDetails, Vec<&Partition>)> {
    let tables = state.map.partitions_by_table().into_iter();
    let tables =
        tables.filter_map(|(table, partitions)| Some((table, state.tables.get(&table)?, partitions)));
    tables.filter(|(_, details, _)| details.restore.is_none() && details.wanted_partitions == 0)
}

/// The report of a partition's leader. None: it is from before the last split or merge.
fn current_report<'a>(groups: &Groups<'a>, partition: &Partition) -> Option<&'a GroupReport> {
    let group = groups.group(partition.id)?;
    let owned = group.descriptor?;
    let owned = convert::bucket_range(owned.first_bucket, owned.last_bucket);
    owned.is_ok_and(|owned| owned == partition.buckets).then_some(group)
}

/// How to split a partition by load, if it should be: its load, and the first bucket of the new
/// partition.
fn split_by_load(
    observed: &ObservedReports<'_>,
    groups: &Groups<'_>,
    partition: &Partition,
) -> Option<(u64, Bucket)> {
    let leader = groups.leader(partition.id)?;
    let load = observed.reports.load(leader)?.partition(partition.id)?;
    let others = partition.voters().map(|voter| voter.node).filter(|node| *node != leader);
    let others: Vec<ProcessorTime> = others.map(|node| processor(observed, node)).collect();
    let parts = Thresholds::default().parts(load, processor(observed, leader), &others)?;
    Some((load.processor_ms, split_off(partition.buckets, parts)?))
}

/// The measured processor time of a node. Without a recent measurement, it has no free time.
fn processor(observed: &ObservedReports<'_>, node: NodeId) -> ProcessorTime {
    let is_alive = observed.reports.silence_ms(node, observed.now_ms) <= observed.alive_within_ms;
    let measured = observed.reports.load(node).filter(|_| is_alive);
    measured.and_then(|load| load.processor()).unwrap_or_default()
}

fn order(partition: &Partition, first_bucket: Bucket) -> StartSplit {
    StartSplit { partition: partition.id.0, first_bucket: first_bucket.0.into() }
}

#[cfg(test)]
mod tests;
