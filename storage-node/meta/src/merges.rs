//! Merges of partitions: their records, and which partitions are merged next.
//!
//! ```text
//!   AlterTableRequest    lowers the maximum number of partitions of the table
//!        │ next_merges, rebalancing: two neighbours; the lower survives and absorbs the upper
//!        ▼
//!   GATHERING     the upper one's replicas move to the nodes of the lower one ──────────▶ aborted
//!        ▼
//!   FREEZING      the upper one accepts no changes on any replica ──▶ THAWING ──────────▶ aborted
//!        ▼
//!   ABSORBING     the lower one absorbs the upper one; from here on, the merge cannot be aborted
//!        ▼
//!   MERGED        the map has one partition less
//! ```
//!
//! Every change of the stage is a compare-and-set, so only one of two schedulers can freeze and
//! thaw, or start to absorb. The change and the requests to the groups name the epoch that they
//! lead to. So a delayed message of an earlier attempt has no effect.

use std::collections::BTreeSet;

use internal::pending_merge::Stage;
use internal::{AdvanceMerge, GroupReport, StartMerge};
use placement::{BucketRange, Epoch, Move, NodeId, Partition, PartitionId};
use planner::resharding;

use super::records::RecordKey;
use super::rejection::Rejection;
use super::splits::MAX_CONCURRENT_RESHAPES;
use super::state::{CommandOutcome, MetaState, PendingMerge};
use super::voter_change::{GroupView, VoterChange};

impl MetaState {
    pub(super) fn start_merge(&mut self, start: StartMerge) -> Result<CommandOutcome, Rejection> {
        let id = PartitionId(start.partition);
        let source = PartitionId(start.source);
        let lower = self.map.partitions.get(&id).ok_or(Rejection::UnknownPartition(id))?;
        let upper = self.map.partitions.get(&source).ok_or(Rejection::UnknownPartition(source))?;
        let reject = |why: &str| {
            Err(Rejection::MergeRejected(format!(
                "partition {id} cannot be merged with partition {source}: {why}"
            )))
        };
        if !are_adjacent(lower, upper) {
            return reject("their buckets are not adjacent");
        }
        for partition in [id, source] {
            if let Some(why) = self.busy_reason(partition) {
                return reject(&format!("partition {partition} {why}"));
            }
        }
        if let Err(why) = self.can_gather(lower, upper) {
            return reject(&why);
        }
        if let Some(bootstrap) = self.bootstraps.get_mut(&source) {
            bootstrap.merge = Some(PendingMerge { into: id, stage: Stage::Gathering });
        }
        self.mark_changed(RecordKey::Partition(source));
        Ok(CommandOutcome::done())
    }

    pub(super) fn advance_merge(&mut self, advance: AdvanceMerge) -> Result<CommandOutcome, Rejection> {
        let source = PartitionId(advance.source);
        let from = advance.from();
        let to = advance.to();
        let reject = |why: &str| Err(Rejection::MergeRejected(format!("partition {source} {why}")));
        let bootstrap = self.bootstraps.get(&source).ok_or(Rejection::UnknownPartition(source))?;
        let table = bootstrap.table;
        let Some(merge) = bootstrap.merge.filter(|merge| merge.stage == from) else {
            return reject("is not at this stage of the merge: another scheduler has advanced it");
        };
        if ![0, self.next_epoch(source).0].contains(&advance.epoch) {
            return reject("has a newer merge attempt");
        }
        match (from, to) {
            (Stage::Gathering, Stage::Freezing) => {
                let both = [source, merge.into].map(|id| self.map.partitions.get(&id));
                let [Some(upper), Some(lower)] = both else {
                    return reject("has no partition to merge with");
                };
                let moving = self.moving();
                if nodes_of(lower) != nodes_of(upper)
                    || [source, merge.into].iter().any(|id| moving.contains(id))
                {
                    return reject("has replicas on other nodes than the surviving partition");
                }
            }
            (Stage::Gathering | Stage::Thawing, Stage::Aborted)
            | (Stage::Freezing, Stage::Absorbing | Stage::Thawing) => {}
            (Stage::Absorbing, Stage::Merged) => {
                self.merge_in_map(source, merge.into, advance.log_index);
                return Ok(CommandOutcome::done());
            }
            _ => return reject("does not allow this change of the stage"),
        }
        if let Some(bootstrap) = self.bootstraps.get_mut(&source) {
            bootstrap.merge = (to != Stage::Aborted).then_some(PendingMerge { stage: to, ..merge });
            if from == Stage::Thawing {
                bootstrap.epoch = epoch_after_thaw(bootstrap.epoch);
                bootstrap.reshaped_at = bootstrap.reshaped_at.max(advance.log_index);
            }
        }
        self.mark_changed(RecordKey::Partition(source));
        if to == Stage::Aborted {
            // The table may already have the desired number of partitions.
            self.count_partitions(table);
        }
        Ok(CommandOutcome::done())
    }

    /// Updates the map: the surviving partition owns the buckets of both.
    fn merge_in_map(&mut self, source: PartitionId, into: PartitionId, since: u64) {
        let Some(upper) = self.map.partitions.remove(&source) else { return };
        self.bootstraps.remove(&source);
        if let (Some(lower), Some(bootstrap)) =
            (self.map.partitions.get_mut(&into), self.bootstraps.get_mut(&into))
        {
            lower.buckets.last = upper.buckets.last;
            // If two entries claim a bucket, the one with the greater epoch wins.
            lower.epoch = Epoch(lower.epoch.max(upper.epoch).0 + 1);
            bootstrap.buckets = lower.buckets;
            bootstrap.epoch.0 += 1;
            bootstrap.reshaped_at = since;
        }
        self.mark_changed(RecordKey::Partition(source));
        self.mark_changed(RecordKey::Partition(into));
        self.count_partitions(upper.table);
        self.count_reshape(upper.table, "merged");
    }

    /// The absorbed partitions of active merges, with the stage of each merge.
    pub fn active_merges(&self) -> impl Iterator<Item = (&Partition, PendingMerge)> {
        self.bootstraps.iter().filter_map(|(id, bootstrap)| {
            let pending = bootstrap.merge?;
            Some((self.map.partitions.get(id)?, pending))
        })
    }

    /// The epoch of a frozen partition's group after it was thawed.
    pub fn epoch_once_thawed(&self, partition: PartitionId) -> Epoch {
        epoch_after_thaw(self.bootstraps.get(&partition).map_or(Epoch(1), |bootstrap| bootstrap.epoch))
    }

    /// Whether an active merge allows a move of the partition: a replica may move to a node of the
    /// other partition, and leadership may always be transferred.
    pub(super) fn is_allowed_in_merge(&self, order: &Move) -> bool {
        let Some(bootstrap) = self.bootstraps.get(&order.partition()) else { return false };
        match *order {
            Move::TransferLeader { .. } => bootstrap.split.is_none(),
            Move::Replace { from, to, .. } => bootstrap.merge.is_some_and(|merge| {
                let into = self.map.partitions.get(&merge.into);
                let has = |node| into.is_some_and(|into| into.replica_on(node).is_some());
                merge.stage == Stage::Gathering && has(to) && !has(from)
            }),
            Move::Add { .. } | Move::Remove { .. } => false,
        }
    }

    /// Whether the replicas of both partitions can be moved to the same nodes.
    pub(super) fn can_gather(&self, lower: &Partition, upper: &Partition) -> Result<(), String> {
        // Count voters only: a replica that is moving for this merge is still a learner.
        if lower.voters().count() != upper.voters().count() {
            return Err("their numbers of replicas differ".to_owned());
        }
        match nodes_of(lower).into_iter().find(|node| !self.is_serving(*node)) {
            Some(node) => Err(format!("{} is not a serving node", self.name_of(node))),
            None => Ok(()),
        }
    }
}

/// Freezing and thawing each increase the epoch by one.
fn epoch_after_thaw(epoch: Epoch) -> Epoch {
    Epoch(epoch.0 + 2)
}

fn are_adjacent(lower: &Partition, upper: &Partition) -> bool {
    lower.table == upper.table && u32::from(lower.buckets.last.0) + 1 == u32::from(upper.buckets.first.0)
}

pub(super) fn nodes_of(partition: &Partition) -> BTreeSet<NodeId> {
    partition.replicas.iter().map(|replica| replica.node).collect()
}

/// The merges to start now. Partitions that are moving or have an unreachable replica are
/// postponed.
pub fn next_merges(state: &MetaState, alive: &BTreeSet<NodeId>) -> Vec<StartMerge> {
    let under_way = state.active_merges().count();
    let moving = state.moving();
    let mut orders = Vec::new();
    for (table, details) in &state.tables {
        let wanted = details.wanted_partitions as usize;
        if wanted == 0 {
            continue;
        }
        let runs = state.planned_ranges(*table);
        let free = |at: usize| {
            let (_, partition) = runs.get(at)?;
            state.map.partitions.get(partition.as_ref()?).filter(|partition| !moving.contains(&partition.id))
        };
        let ranges: Vec<BucketRange> = runs.iter().map(|(range, _)| *range).collect();
        // Prefer partitions with many nodes in common: they need the fewest moves.
        let apart = |at: usize| match (free(at), free(at + 1)) {
            (Some(lower), Some(upper)) => nodes_of(upper).difference(&nodes_of(lower)).count(),
            _ => usize::MAX,
        };
        for at in resharding::merges(&ranges, wanted, apart) {
            let (Some(lower), Some(upper)) = (free(at), free(at + 1)) else { continue };
            let all_alive = nodes_of(lower).union(&nodes_of(upper)).all(|node| alive.contains(node));
            if all_alive && state.can_gather(lower, upper).is_ok() {
                orders.push(StartMerge { partition: lower.id.0, source: upper.id.0 });
            }
        }
    }
    orders.truncate(MAX_CONCURRENT_RESHAPES.saturating_sub(under_way));
    orders
}

/// The next step to place the replicas of both partitions on the same nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GatherStep {
    /// Move a replica.
    Move(Move),
    /// All replicas are in place and healthy.
    Ready,
    /// No step is possible now, with the reason.
    Wait(&'static str),
    /// The merge is no longer wanted or possible, with the reason.
    Abort(String),
}

/// The two partitions of a merge, with their leaders' reports.
#[derive(Debug, Clone, Copy)]
pub struct Pair<'a> {
    /// The surviving partition.
    pub lower: (&'a Partition, Option<&'a GroupReport>),
    /// The absorbed partition.
    pub upper: (&'a Partition, Option<&'a GroupReport>),
}

/// Decides the next step.
pub fn gather(state: &MetaState, pair: Pair<'_>, alive: &BTreeSet<NodeId>, max_lag: u64) -> GatherStep {
    let Pair { lower: (lower, _), upper: (upper, _) } = pair;
    if let Err(why) = state.can_gather(lower, upper) {
        return GatherStep::Abort(why);
    }
    // Without a requested number, the merge was started by the rebalancer.
    let needed = state.tables.get(&lower.table).map_or(0, |details| match details.wanted_partitions {
        0 => details.min_partitions,
        wanted => wanted,
    });
    if state.planned_ranges(lower.table).len() < needed as usize {
        return GatherStep::Abort("the table needs more partitions again".to_owned());
    }
    let moving = state.moving();
    if moving.contains(&lower.id) || moving.contains(&upper.id) {
        return GatherStep::Wait("a replica is being moved");
    }
    let here = nodes_of(lower);
    let there = nodes_of(upper);
    let stray = upper.replicas.iter().find(|replica| !here.contains(&replica.node));
    if let (Some(replica), Some(to)) = (stray, here.difference(&there).next()) {
        if !alive.contains(to) {
            // A new metadata leader has no reports yet.
            return match pair.lower.1 {
                Some(_) => GatherStep::Abort("a node for the merged partition is unreachable".to_owned()),
                None => GatherStep::Wait("a partition has no reachable leader"),
            };
        }
        let partition = upper.id;
        let from = replica.node;
        let replica = replica.id;
        return GatherStep::Move(Move::Replace { partition, replica, from, to: *to });
    }
    for (partition, report) in [pair.lower, pair.upper] {
        let Some(report) = report else { return GatherStep::Wait("a partition has no reachable leader") };
        let view = GroupView::new(partition, report, alive, max_lag);
        let voters = state.voters_of(partition.id);
        if view.next_change_to(&voters) != VoterChange::Done || !view.learners().is_empty() {
            return GatherStep::Wait("the replicas of a group differ from the map");
        }
        let all_alive = partition.replicas.iter().all(|replica| alive.contains(&replica.node));
        if !all_alive || !voters.iter().all(|voter| view.is_healthy(*voter)) {
            return GatherStep::Wait("a replica is behind or unreachable");
        }
    }
    GatherStep::Ready
}

#[cfg(test)]
mod tests;
