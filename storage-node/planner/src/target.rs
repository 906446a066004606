//! A layout that the cluster is changing to, and the next steps towards it.
//!
//! ```text
//!   split at its boundaries ─▶ move the parts to its nodes ─▶ merge the parts ─▶ transfer leadership
//! ```
//!
//! Each partition takes these steps by itself. They follow from the map, so a failed one is planned again.

use placement::{Bucket, BucketRange, Move, NodeId, TableId};

use super::draft::{Draft, DraftPartition, next_replacement};
use super::rebalancer::{Cluster, Merge, Plan, Split};

/// The partitions that differ from the map at the time of the decision.
#[derive(Debug, Clone)]
pub(super) struct Target(Vec<TargetPartition>);

#[derive(Debug, Clone)]
struct TargetPartition {
    table: TableId,
    buckets: BucketRange,
    /// The voters, with the leader first.
    nodes: Vec<NodeId>,
}

impl Target {
    pub(super) fn of(cluster: &Cluster<'_>, layout: &Draft<'_>) -> Self {
        let differs = |partition: &&DraftPartition| {
            let origin = cluster.map.partitions.get(&partition.origin);
            partition.replicas != partition.before
                || origin.is_none_or(|origin| origin.buckets != partition.buckets)
        };
        let target = |partition: &DraftPartition| TargetPartition {
            table: partition.table,
            buckets: partition.buckets,
            nodes: partition.replicas.iter().map(|node| layout.nodes.id(*node)).collect(),
        };
        Self(layout.partitions.iter().filter(differs).map(target).collect())
    }

    /// The steps that can start now. None: the target was reached, or can no longer be reached.
    pub(super) fn next_steps(&self, cluster: &Cluster<'_>, current: &Draft<'_>) -> Option<Plan> {
        let mut plan = Plan::default();
        for wanted in &self.0 {
            let nodes =
                wanted.nodes.iter().map(|node| current.nodes.index(*node)).collect::<Option<Vec<_>>>()?;
            let table = current.table(wanted.table);
            let parts: Vec<_> =
                table.iter().filter(|part| part.buckets.overlap(wanted.buckets) > 0).collect();
            // A part that is in place, and may absorb the next one.
            let mut lower = None;
            for part in &parts {
                let partition = cluster.map.partitions.get(&part.origin)?;
                let is_whole = part.buckets == wanted.buckets;
                let boundaries = [wanted.buckets.first, Bucket(wanted.buckets.last.0 + 1)];
                let boundary =
                    boundaries.into_iter().find(|at| part.buckets.first < *at && *at <= part.buckets.last);
                let previous = lower.take();
                if part.is_fixed {
                    plan.is_waiting = true;
                } else if part.before.len() != nodes.len() {
                    return None;
                } else if let Some(at) = boundary {
                    cluster
                        .limits
                        .get(&wanted.table)
                        .filter(|limits| part.has_room && table.len() < *limits.end())?;
                    if plan.splits.iter().all(|split| split.partition != partition.id) {
                        plan.splits.push(Split { partition: partition.id, at });
                    }
                } else if let Some(order) = next_replacement(current.nodes, partition, &part.before, &nodes) {
                    if order.to().is_some_and(|to| cluster.policy.full.contains(&to)) {
                        return None;
                    }
                    plan.moves.push(order);
                } else if let Some(into) = previous {
                    cluster.limits.get(&wanted.table).filter(|limits| table.len() > *limits.start())?;
                    plan.merges.push(Merge { lower: into, upper: partition.id });
                } else if !is_whole {
                    lower = Some(partition.id);
                } else if let (Some(from), Some(to)) = (part.before.first(), nodes.first())
                    && from != to
                {
                    let from = current.nodes.id(*from);
                    let to = current.nodes.id(*to);
                    plan.moves.push(Move::TransferLeader { partition: partition.id, from, to });
                }
            }
        }
        (!plan.is_balanced()).then_some(plan)
    }
}
