//! Finds the layout with which the busiest nodes need the least processor time.
//!
//! ```text
//!   a node is half busy     transfer leaders; move replicas                          ┐ the first layout wins,
//!   a node is nearly full   also divide a busy table into 1, 2, 3, … equal loads,    ├ unless a later one is
//!                           by splits alone or by splits and merges, and place them  ┘ clearly better
//! ```
//!
//! A layout is compared as a whole. So a partition is split only if its parts find a place that raises the
//! capacity, and partitions that cost more than they gain are merged.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use placement::{Bucket, BucketRange, PartitionId, TableId};

use super::by_size::max_partition_bytes;
use super::cost_model::CostModel;
use super::draft::{Draft, DraftPartition, divide};
use super::rebalancer::Cluster;
use super::search::{Goal, Steps, Weight, even_out};
use crate::load::Loads;

/// A node with this utilisation is relieved by transfers and moves.
const BUSY_UTILISATION: f64 = 0.5;
/// A node with this utilisation is also relieved by splits and merges.
pub(super) const SATURATED_UTILISATION: f64 = 0.85;
/// Moves for size or number may raise the utilisation of a node up to this, or slightly above the mean. It is
/// below [`BUSY_UTILISATION`], so that they cause no moves for load.
const LOW_UTILISATION: f64 = 0.4;
/// A layout must relieve a busy node by this share, besides the error of the measurement.
const MIN_GAIN: f64 = 0.05;
/// Smaller differences between utilisations are ignored.
const TOLERANCE: f64 = 0.02;
/// The demand on a saturated node is unknown. So a table grows by at most this factor, and is measured again.
const MAX_GROWTH: f64 = 3.0;
/// A node counts as at most this number of the smallest ones when a table is divided.
const MAX_RELATIVE_CAPACITY: f64 = 4.0;
/// The number of tables that are tried in one plan, the busiest first.
const MAX_DIVIDED_TABLES: usize = 3;

/// The outcome of a search.
#[derive(Debug)]
pub(super) struct SearchOutcome<'a> {
    /// The best layout within the budget. None: the current one is good enough.
    pub layout: Option<Draft<'a>>,
    /// Whether a better layout exceeds the budget.
    pub needs_more_bytes: bool,
}

/// Searches for a better layout in which no node receives more than `max_copied_bytes`.
pub(super) fn balance_load<'a>(
    cluster: &Cluster<'_>,
    current: &Draft<'a>,
    model: &CostModel<'_>,
    max_copied_bytes: u64,
) -> SearchOutcome<'a> {
    let mut outcome = SearchOutcome { layout: None, needs_more_bytes: false };
    let available = &current.nodes.available;
    if !has_busy_node(current, model) {
        return outcome;
    }
    let before = model.bottlenecks(&model.utilisation(current));
    let min_gain = MIN_GAIN + model.sampling_error();
    let mut best: Option<Vec<f64>> = None;
    let mut consider = |draft: Draft<'a>| {
        let after = model.bottlenecks(&model.utilisation(&draft));
        let beats = |best: &Vec<f64>| is_better(&after, best, 0.0, MIN_GAIN);
        if !is_better(&after, &before, BUSY_UTILISATION, min_gain) || !best.as_ref().is_none_or(beats) {
            return;
        }
        let copied = draft.copied_bytes();
        if available.iter().any(|node| copied[node] > max_copied_bytes) {
            outcome.needs_more_bytes = true;
        } else {
            outcome.layout = Some(draft);
            best = Some(after);
        }
    };
    for steps in [Steps::Transfers, Steps::All] {
        let mut draft = current.clone();
        search(&mut draft, model, &model.weights(current), steps);
        consider(draft);
    }
    consider(place(current.clone(), model));
    let smallest = available.iter().map(|node| model.capacity[node]).fold(f64::MAX, f64::min);
    let capacities: Vec<usize> = available
        .iter()
        .map(|node| (model.capacity[node] / smallest).round().min(MAX_RELATIVE_CAPACITY) as usize)
        .collect();
    for (table, limits) in saturating_tables(cluster, current, model) {
        for partitions in divisions(current.table(table), cluster, limits, &capacities) {
            consider(place(current.with_table(table, partitions), model));
        }
    }
    outcome
}

pub(super) fn has_busy_node(current: &Draft<'_>, model: &CostModel<'_>) -> bool {
    current.nodes.available.iter().any(|node| model.measured_utilisation(node) >= BUSY_UTILISATION)
}

/// The partitions whose change raises the utilisation of a node so far that it might have to be relieved again.
pub(super) fn overloading(
    current: &Draft<'_>,
    planned: &Draft<'_>,
    model: &CostModel<'_>,
) -> BTreeSet<PartitionId> {
    let before = model.utilisation(current);
    let after = model.utilisation(planned);
    let mean = model.mean_utilisation(current, &model.weights(current));
    // A hot key raises the mean. The way back may then relieve a node that is below it.
    let may_be_undone =
        is_better(&model.bottlenecks(&before), &model.bottlenecks(&after), LOW_UTILISATION, TOLERANCE);
    let ceiling = if may_be_undone { LOW_UTILISATION } else { LOW_UTILISATION.max(mean * (1.0 + TOLERANCE)) };
    let is_overloaded = |node| after[node] > ceiling.max(before[node] * (1.0 + TOLERANCE / 2.0));
    let harms = |partition: &&DraftPartition| {
        let leader = partition.replicas.first().filter(|leader| partition.before.first() != Some(leader));
        partition.gained().chain(leader.copied()).any(is_overloaded) && model.weight(partition).leader > 0.0
    };
    planned.partitions.iter().filter(harms).map(|partition| partition.origin).collect()
}

/// Compares utilisations, the highest first. One of at least `min` must fall by `gain`, and no higher one may
/// rise. So a node that cannot be relieved, because of a hot key, does not hide the others.
fn is_better(after: &[f64], before: &[f64], min: f64, gain: f64) -> bool {
    let pairs = after.iter().zip(before).take_while(|(_, before)| **before >= min);
    let mut kept = pairs.take_while(|(after, before)| **after <= **before * (1.0 + TOLERANCE / 2.0));
    kept.any(|(after, before)| *after < before * (1.0 - gain))
}

/// Places the leaders first, and the followers around them. A search for both at once ends early: a node with
/// two leaders cannot give one to a node with five followers.
fn place<'a>(mut draft: Draft<'a>, model: &CostModel<'_>) -> Draft<'a> {
    let weights = model.weights(&draft);
    let of_leaders: Vec<_> = weights.iter().map(|weight| Weight { follower: 0.0, ..*weight }).collect();
    search(&mut draft, model, &of_leaders, Steps::All);
    search(&mut draft, model, &weights, Steps::Followers);
    search(&mut draft, model, &weights, Steps::All);
    draft
}

fn search(draft: &mut Draft<'_>, model: &CostModel<'_>, weights: &[Weight], steps: Steps) {
    let mean = model.mean_utilisation(draft, weights);
    let margin = mean * (TOLERANCE + model.sampling_error());
    even_out(draft, Goal { weights, capacity: &model.capacity, margin, floor: mean, steps });
}

/// The tables that put the most work on saturated nodes and may be resharded, with their limits.
fn saturating_tables<'a>(
    cluster: &'a Cluster<'_>,
    draft: &Draft<'_>,
    model: &CostModel<'_>,
) -> Vec<(TableId, &'a RangeInclusive<usize>)> {
    let mut work: BTreeMap<TableId, f64> = BTreeMap::new();
    for partition in &draft.partitions {
        if partition.replicas.iter().any(|node| model.measured_utilisation(*node) >= SATURATED_UTILISATION) {
            *work.entry(partition.table).or_default() += model.weight(partition).leader;
        }
    }
    let mut tables: Vec<_> = work.into_iter().filter(|(_, work)| *work > 0.0).collect();
    tables.retain(|(table, _)| draft.table(*table).iter().all(|partition| !partition.is_fixed));
    tables.sort_by(|(_, one), (_, other)| other.total_cmp(one));
    let limited = tables.into_iter().filter_map(|(table, _)| Some((table, cluster.limits.get(&table)?)));
    limited.take(MAX_DIVIDED_TABLES).collect()
}

/// Other partitions for a table, the fewest first. `capacities` has the capacity of each node, as a multiple of the
/// smallest one.
fn divisions(
    old: &[DraftPartition],
    cluster: &Cluster<'_>,
    limits: &RangeInclusive<usize>,
    capacities: &[usize],
) -> Vec<Vec<DraftPartition>> {
    let (Some(first), Some(last)) = (old.first(), old.last()) else { return Vec::new() };
    let loads = cluster.loads;
    let max_bytes = max_partition_bytes(cluster.policy);
    let whole = BucketRange { first: first.buckets.first, last: last.buckets.last };
    let work = |range| CostModel::leader_work(loads.of_range(first.table, range));
    let total = work(whole);
    let largest = old.iter().map(|old| work(old.buckets)).fold(0.0, f64::max);
    let nodes = capacities.iter().sum::<usize>();
    let largest_node = capacities.iter().max().copied().unwrap_or(1);
    let most = ((MAX_GROWTH * total / largest).ceil() as usize * largest_node).min(2 * nodes);
    // Each node leads one or two partitions, or each second node, each third, and so on.
    let counts = (1..=nodes).map(|step| nodes.div_ceil(step)).filter(|count| *count < most).chain([most]);
    let old_starts: Vec<Bucket> = old.iter().map(|old| old.buckets.first).collect();
    let mut tried = BTreeSet::from([old_starts.clone()]);
    let mut found = Vec::new();
    for count in counts.collect::<BTreeSet<_>>() {
        let starts = |range, parts| equal_starts(loads, first.table, range, parts);
        let parts = |old: &DraftPartition| {
            if old.has_room { (work(old.buckets) / total * count as f64).round() as usize } else { 1 }
        };
        let split: Vec<Bucket> = old.iter().flat_map(|old| starts(old.buckets, parts(old))).collect();
        for starts in [split, starts(whole, count)] {
            // All splits come before the merges.
            let at_most = starts.iter().chain(&old_starts).collect::<BTreeSet<_>>().len();
            let new = divide(old, &starts);
            let is_old = |new: &DraftPartition| {
                old.iter().any(|old| old.buckets.overlap(new.buckets) == new.buckets.count())
            };
            let fits = new.iter().all(|new| (new.has_room && new.bytes <= max_bytes / 2) || is_old(new));
            if fits && limits.contains(&new.len()) && limits.contains(&at_most) && tried.insert(starts) {
                found.push(new);
            }
        }
    }
    found
}

/// The first buckets of parts with about the same work. There are fewer parts if single buckets have more.
fn equal_starts(loads: &Loads, table: TableId, range: BucketRange, parts: usize) -> Vec<Bucket> {
    let work_per_part = CostModel::leader_work(loads.of_range(table, range)) / parts.max(1) as f64;
    let mut starts = vec![range.first];
    let mut before = 0.0;
    let mut last_part = None;
    for (bucket, rate) in range.iter().zip(loads.of_buckets(table, range)) {
        let work = CostModel::leader_work(*rate);
        if work > 0.0 {
            // A bucket belongs to the part in which the middle of its work lies.
            let part = ((before + work / 2.0) / work_per_part) as usize;
            starts.extend(last_part.replace(part).is_some_and(|last| last != part).then_some(bucket));
            before += work;
        }
    }
    starts
}
