//! Plans the splits, merges and moves of a whole cluster.
//!
//! ```text
//!   1. required   missing replicas, leaving nodes, shared hosts and zones      planner::plan
//!   2. load       relieve busy nodes                                           by_load, then target
//!   3. size       equal bytes on all nodes                                     by_size
//!   4. number     equal numbers of small replicas and of leaders               planner::plan
//!   5. quiet      merge small neighbours without operations
//! ```
//!
//! The first goal that needs a change makes the plan. No goal undoes an earlier one, so a constant load leads to
//! a layout that stays.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use placement::{Bucket, Leaders, Move, NodeId, PartitionId, PartitionMap, Policy, TableId};

use super::by_size::{self, MIN_PART_BYTES, max_partition_bytes};
use super::cost_model::CostModel;
use super::draft::{Draft, DraftPartition};
use super::nodes::Nodes;
use super::target::Target;
use super::{by_load, idle, plan};
use crate::load::{LOAD_WINDOW_MS, Loads};

/// The time between two searches by load.
const SEARCH_INTERVAL_MS: u64 = 2_000;
/// A target is given up after this time, and the load is measured again.
const TARGET_TIMEOUT_MS: u64 = 10 * 60 * 1_000;
/// A node receives at most this for a load that has just begun, and more for each second that it lasts. So a
/// short peak copies little.
const FIRST_COPY_BYTES: u64 = 1 << 30;
const COPY_BYTES_PER_SECOND: u64 = 100 << 20;
/// A partition with fewer operations per second is quiet.
const QUIET_OPERATIONS: f64 = 4.0;
/// Two partitions are merged after they have been quiet for this long.
const QUIET_BEFORE_MERGE_MS: u64 = 30 * 60 * 1_000;
/// Quiet partitions on the same nodes are merged up to this size.
const MAX_MERGED_BYTES: u64 = 1 << 30;
/// How often a plan is made again without the moves that overload a node.
const MAX_ATTEMPTS: usize = 3;

/// Everything that a plan depends on.
#[derive(Debug, Clone, Copy)]
pub struct Cluster<'a> {
    pub map: &'a PartitionMap,
    pub leaders: &'a Leaders,
    /// With the size of each partition.
    pub policy: &'a Policy,
    pub loads: &'a Loads,
    /// The tables that may be split and merged now, with their least and their most partitions.
    pub limits: &'a BTreeMap<TableId, RangeInclusive<usize>>,
    /// The partitions that are being moved, split or merged.
    pub busy: &'a BTreeSet<PartitionId>,
    /// Whether partitions may be split and merged for a better balance.
    pub may_reshard: bool,
}

/// The changes that can start now. A partition has at most one.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Plan {
    /// The most urgent ones come first.
    pub moves: Vec<Move>,
    pub splits: Vec<Split>,
    pub merges: Vec<Merge>,
    /// Whether further changes follow that cannot start yet.
    pub is_waiting: bool,
    /// The nodes without a replica, and the reason. Empty: there are none, or the plan is not empty.
    pub idle_nodes: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Split {
    pub partition: PartitionId,
    /// The first bucket of the new partition.
    pub at: Bucket,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Merge {
    /// The surviving partition.
    pub lower: PartitionId,
    pub upper: PartitionId,
}

/// Makes plans. Its memory only saves work and delays decisions, so a new metadata leader starts with a new one.
#[derive(Debug, Clone, Default)]
pub struct Rebalancer {
    /// The available nodes, and since when they are the same.
    available: Option<(Vec<NodeId>, u64)>,
    /// The layout that relieves busy nodes, and when it was chosen.
    target: Option<(Target, u64)>,
    /// No search by load starts earlier.
    next_search_ms: u64,
    /// Since when a layout that copies much would be better.
    overloaded_since_ms: Option<u64>,
    quiet_since_ms: BTreeMap<PartitionId, u64>,
}

impl Plan {
    /// Whether nothing is left to do.
    pub fn is_balanced(&self) -> bool {
        self.moves.is_empty() && !self.has_more_than_moves()
    }

    /// Whether the cluster makes changes by itself, after which there may be further moves.
    pub fn has_more_than_moves(&self) -> bool {
        self.is_waiting || !self.splits.is_empty() || !self.merges.is_empty()
    }
}

impl Rebalancer {
    /// The next changes. `now_ms` is the time on a monotonic clock.
    pub fn plan(&mut self, cluster: &Cluster<'_>, now_ms: u64) -> Plan {
        let nodes = Nodes::of(cluster.map, cluster.policy);
        let current = Draft::of(cluster, &nodes);
        let model = CostModel::of(&current, cluster.loads);
        let is_steady = self.observe(cluster, &current, now_ms);

        let no_limits = BTreeMap::new();
        let for_balance =
            Cluster { limits: if cluster.may_reshard { cluster.limits } else { &no_limits }, ..*cluster };
        let mut plan = self.balance(&for_balance, &current, model.as_ref(), is_steady, now_ms);
        // Nodes often join one after the other, and each number of nodes needs other splits.
        if !is_steady && !plan.splits.is_empty() {
            plan = Plan { is_waiting: true, ..Plan::default() };
        }
        plan.moves.retain(|order| !cluster.busy.contains(&order.partition()));
        if plan.is_balanced() {
            plan.merges = self.quiet_merges(cluster, &current, now_ms);
            plan.idle_nodes = idle::describe(&for_balance, &current, model.as_ref());
        }
        // The parts of a split may be placed better than the whole, so it comes first.
        let oversized = oversized(cluster, &current);
        if !oversized.is_empty() {
            let is_free = |partition: PartitionId| oversized.iter().all(|split| split.partition != partition);
            plan.moves.retain(|order| is_free(order.partition()));
            plan.splits = oversized;
            plan.merges = Vec::new();
        }
        plan
    }

    /// Notes changes of the nodes, and quiet partitions. Returns whether the nodes were the same for a while.
    fn observe(&mut self, cluster: &Cluster<'_>, current: &Draft<'_>, now_ms: u64) -> bool {
        let available: Vec<NodeId> =
            current.nodes.available.iter().map(|node| current.nodes.id(node)).collect();
        if self.available.as_ref().is_none_or(|(known, _)| *known != available) {
            self.available = Some((available, now_ms));
            self.target = None;
            self.next_search_ms = now_ms + LOAD_WINDOW_MS;
        }
        let rate = |partition: &DraftPartition| cluster.loads.of_range(partition.table, partition.buckets);
        let quiet =
            current.partitions.iter().filter(|partition| rate(partition).operations() < QUIET_OPERATIONS);
        let since = |id| (id, self.quiet_since_ms.get(&id).copied().unwrap_or(now_ms));
        self.quiet_since_ms = quiet.map(|partition| since(partition.origin)).collect();
        self.available.as_ref().is_some_and(|(_, since_ms)| now_ms >= since_ms + LOAD_WINDOW_MS)
    }

    fn balance(
        &mut self,
        cluster: &Cluster<'_>,
        current: &Draft<'_>,
        model: Option<&CostModel<'_>>,
        is_steady: bool,
        now_ms: u64,
    ) -> Plan {
        let by_number = |pinned: &BTreeSet<PartitionId>| {
            let policy = Policy { pinned: pinned | &cluster.policy.pinned, ..cluster.policy.clone() };
            let moves = plan(cluster.map, cluster.leaders, &policy);
            (current.after(&moves), Plan { moves, ..Plan::default() })
        };
        let only_required =
            Policy { balance_replicas: false, balance_leaders: false, ..cluster.policy.clone() };
        if !plan(cluster.map, cluster.leaders, &only_required).is_empty() {
            self.target = None;
            return without_overload(current, model, by_number);
        }
        // New nodes are planned by load first, as soon as their load is known.
        if !is_steady && model.is_some_and(|model| by_load::has_busy_node(current, model)) {
            return Plan { is_waiting: true, ..Plan::default() };
        }
        if let Some(plan) = self.by_load(cluster, current, model, now_ms) {
            return plan;
        }
        let plan = without_overload(current, model, |pinned| {
            let layout = by_size::even_layout(cluster, &current.with_fixed(pinned));
            let plan = by_size::first_steps(cluster, &layout);
            (layout, plan)
        });
        if plan.is_balanced() { without_overload(current, model, by_number) } else { plan }
    }

    /// The next steps towards the target. Chooses one if there is none and a node can be relieved.
    fn by_load(
        &mut self,
        cluster: &Cluster<'_>,
        current: &Draft<'_>,
        model: Option<&CostModel<'_>>,
        now_ms: u64,
    ) -> Option<Plan> {
        if self.target.is_none() && now_ms >= self.next_search_ms && cluster.busy.is_empty() {
            self.next_search_ms = now_ms + SEARCH_INTERVAL_MS;
            let since_ms = self.overloaded_since_ms.take().unwrap_or(now_ms);
            let budget = FIRST_COPY_BYTES + (now_ms - since_ms) / 1_000 * COPY_BYTES_PER_SECOND;
            let outcome = by_load::balance_load(cluster, current, model?, budget);
            self.overloaded_since_ms = outcome.needs_more_bytes.then_some(since_ms);
            self.target = outcome.layout.map(|layout| (Target::of(cluster, &layout), now_ms));
        }
        let (target, since_ms) = self.target.as_ref()?;
        let plan = target.next_steps(cluster, current).filter(|_| now_ms < since_ms + TARGET_TIMEOUT_MS);
        if plan.is_none() {
            // The next search must not see the processor time of the old layout, or of the copies.
            self.target = None;
            self.next_search_ms = now_ms + LOAD_WINDOW_MS;
        }
        plan
    }

    /// One merge for each table. Partitions on different nodes are merged only if they are too small to be split
    /// for their size again.
    fn quiet_merges(&self, cluster: &Cluster<'_>, current: &Draft<'_>, now_ms: u64) -> Vec<Merge> {
        let is_quiet = |partition: &DraftPartition| {
            let since_ms = self.quiet_since_ms.get(&partition.origin);
            !partition.is_fixed && since_ms.is_some_and(|since_ms| now_ms >= since_ms + QUIET_BEFORE_MERGE_MS)
        };
        let max_merged_bytes = MAX_MERGED_BYTES.min(max_partition_bytes(cluster.policy) / 2);
        let merge = |(table, limits): (&TableId, &RangeInclusive<usize>)| {
            let partitions =
                Some(current.table(*table)).filter(|partitions| partitions.len() > *limits.start())?;
            let pairs = partitions.iter().zip(partitions.iter().skip(1));
            let pairs = pairs.filter(|(lower, upper)| is_quiet(lower) && is_quiet(upper)).filter_map(
                |(lower, upper)| {
                    let apart = upper.replicas.iter().filter(|node| !lower.replicas.contains(node)).count();
                    let bytes = lower.bytes + upper.bytes;
                    let most = if apart == 0 { max_merged_bytes } else { MIN_PART_BYTES };
                    (bytes <= most).then_some((
                        apart,
                        bytes,
                        Merge { lower: lower.origin, upper: upper.origin },
                    ))
                },
            );
            pairs.min_by_key(|(apart, bytes, _)| (*apart, *bytes)).map(|(.., merge)| merge)
        };
        cluster.limits.iter().filter_map(merge).collect()
    }
}

/// Plans again without the partitions whose change overloads a node, and at last without all that have load.
fn without_overload<'a>(
    current: &Draft<'a>,
    model: Option<&CostModel<'_>>,
    attempt: impl Fn(&BTreeSet<PartitionId>) -> (Draft<'a>, Plan),
) -> Plan {
    let mut pinned = BTreeSet::new();
    let Some(model) = model else { return attempt(&pinned).1 };
    for _ in 0..MAX_ATTEMPTS {
        let (layout, plan) = attempt(&pinned);
        let overloading = by_load::overloading(current, &layout, model);
        // A required move is made although its partition is pinned.
        if overloading.is_subset(&pinned) {
            return plan;
        }
        pinned.extend(overloading);
    }
    let loaded = current.partitions.iter().filter(|partition| model.weight(partition).leader > 0.0);
    attempt(&loaded.map(|partition| partition.origin).collect()).1
}

/// Splits in the middle for partitions above the maximum size, the largest first.
fn oversized(cluster: &Cluster<'_>, current: &Draft<'_>) -> Vec<Split> {
    let mut splits = Vec::new();
    for (table, limits) in cluster.limits {
        let partitions = current.table(*table);
        let mut large: Vec<_> = partitions
            .iter()
            .filter(|partition| partition.bytes > max_partition_bytes(cluster.policy))
            .collect();
        large.retain(|partition| partition.buckets.count() > 1 && partition.has_room && !partition.is_fixed);
        large.sort_by_key(|partition| std::cmp::Reverse(partition.bytes));
        splits.extend(large.iter().take(limits.end().saturating_sub(partitions.len())).map(|partition| {
            Split {
                partition: partition.origin,
                at: Bucket(partition.buckets.first.0 + partition.buckets.count() / 2),
            }
        }));
    }
    splits
}

#[cfg(test)]
mod tests;
#[cfg(test)]
mod world;
