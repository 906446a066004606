//! Splits of partitions: the scheduler requests the split from the partition's leader, and records
//! the result.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::{self, StreamExt};
use internal::change_replicas_request::Step as Asked;
use internal::meta_command::Command;
use internal::{ChangeReplicasRequest, GroupReport, RecordSplit, Split, StartSplit};
use meta::reports::Groups;
use meta::splits::next_splits;
use meta::{MetaState, PendingSplit};
use placement::{BucketRange, NodeId, Partition, PartitionId};
use runtime::seams::clock;
use state_machine::partition::{ItemLayout, ItemOrder};

use super::{MAX_CONCURRENT_STEPS, Scheduler};
use crate::meta_leader::ClusterView;

/// How long a split waits for replicas that cannot flush. It blocks the moves of its partition meanwhile.
const MAX_FLUSH_WAIT: Duration = Duration::from_secs(60);

impl Scheduler {
    /// Advances the active splits, and starts new ones. Returns whether there are any.
    pub(super) async fn split(&mut self, state: &Arc<MetaState>, view: &ClusterView) -> bool {
        let start_of = |child| self.split_starts.get(&child).copied().unwrap_or_else(clock::now);
        self.split_starts =
            state.active_splits().map(|(_, split)| (split.child, start_of(split.child))).collect();
        let alive = view.alive();
        let orders = next_splits(state);
        if orders.is_empty() && state.active_splits().next().is_none() {
            return false;
        }
        let known = view.reports().groups(&alive);
        let mut steps = Vec::new();
        let recovering: BTreeSet<PartitionId> =
            state.active_recoveries().map(|(partition, _)| partition.id).collect();
        let splits = state.active_splits().filter(|(partition, _)| !recovering.contains(&partition.id));
        for (partition, pending) in splits {
            let leader = known.leader(partition.id);
            steps.push(self.advance_split(state, partition, pending, leader, &alive));
        }
        let any_active = !steps.is_empty();
        let _: Vec<()> = stream::iter(steps).buffer_unordered(MAX_CONCURRENT_STEPS).collect().await;
        let any_new = !orders.is_empty();
        for order in orders.into_iter().filter(|order| may_start(order, &known)) {
            self.propose(Command::StartSplit(order)).await;
        }
        any_active || any_new
    }

    async fn advance_split(
        &self,
        state: &MetaState,
        partition: &Partition,
        pending: &PendingSplit,
        leader: Option<NodeId>,
        alive: &BTreeSet<NodeId>,
    ) {
        let Some(leader) = leader else {
            tracing::debug!(partition = %partition.id, "a split is waiting: the partition has no reachable leader");
            return;
        };
        let epoch = state.next_epoch(partition.id);
        let split_at = |report: &GroupReport| {
            let owned = report.descriptor.filter(|owned| owned.epoch >= epoch.0)?;
            Some(owned.reshaped_at)
        };
        let Some(mut report) = self.meta_client.observe(leader, partition.id).await else { return };
        // The last report may have been from before a move began.
        if !is_stored_by_bucket(&report) {
            return;
        }
        if split_at(&report).is_none() {
            let flushed = self.flush_replicas(partition, alive).await;
            let waited = clock::now().duration_since(self.split_starts[&pending.child]);
            if waits_for_flushes(partition, alive, &flushed, waited) {
                tracing::debug!(partition = %partition.id, "a split is waiting: no majority has flushed");
                return;
            }
            let BucketRange { last, .. } = partition.buckets;
            let split = Split {
                child: pending.child.0,
                first_bucket: pending.first.0.into(),
                last_bucket: last.0.into(),
                replicas: pending.replicas.iter().map(Into::into).collect(),
                epoch: epoch.0,
                map_revision: pending.revision.0,
            };
            let step = Some(Asked::Split(split));
            tracing::info!(partition = %partition.id, child = %pending.child, "splitting a partition");
            let request = ChangeReplicasRequest { group: partition.id.0, step, configuration: None };
            let Some(response) = self.request_change(leader, request).await else { return };
            if !response.rejection.is_empty() {
                tracing::info!(partition = %partition.id, why = response.rejection, "the partition's leader rejected the split");
            }
            let Some(after) = response.group else { return };
            report = after;
        }
        // An entry that a replica has applied is committed, whichever node is the leader.
        if let Some(since) = split_at(&report) {
            let record = RecordSplit { partition: partition.id.0, child: pending.child.0, log_index: since };
            self.propose(Command::RecordSplit(record)).await;
        }
    }

    /// Flushes all replicas, so that the split or merge has little left to write while operations
    /// wait. Returns the nodes of the voters that have flushed what they had applied.
    pub(super) async fn flush_replicas(
        &self,
        partition: &Partition,
        alive: &BTreeSet<NodeId>,
    ) -> BTreeSet<NodeId> {
        let nodes = partition.voters().map(|voter| voter.node).filter(|node| alive.contains(node));
        let nodes: Vec<NodeId> = nodes.collect();
        let flushes = nodes.into_iter().map(|node| {
            let step = Some(Asked::Flush(true));
            let request = ChangeReplicasRequest { group: partition.id.0, step, configuration: None };
            async move {
                let response = self.request_change(node, request).await?;
                response.rejection.is_empty().then_some(node)
            }
        });
        let flushed: Vec<_> = stream::iter(flushes).buffer_unordered(MAX_CONCURRENT_STEPS).collect().await;
        flushed.into_iter().flatten().collect()
    }
}

/// The new partition is unavailable until a majority has flushed again, so a split waits while flushes are slow.
/// It never delays the replacement of a lost replica.
fn waits_for_flushes(
    partition: &Partition,
    alive: &BTreeSet<NodeId>,
    flushed: &BTreeSet<NodeId>,
    waited: Duration,
) -> bool {
    let are_all_alive = partition.voters().all(|voter| alive.contains(&voter.node));
    !partition.has_majority(flushed) && are_all_alive && waited < MAX_FLUSH_WAIT
}

/// Whether the items of a partition have moved to their buckets. A split cannot be aborted, and blocks the moves of
/// replicas. So it must not wait for that, which can take long and needs disk space.
pub(super) fn may_start(split: &StartSplit, known: &Groups<'_>) -> bool {
    known.group(PartitionId(split.partition)).is_none_or(is_stored_by_bucket)
}

fn is_stored_by_bucket(report: &GroupReport) -> bool {
    report.descriptor.is_none_or(|owned| ItemLayout(owned.layout).is(ItemOrder::ByBucket))
}

#[cfg(test)]
mod tests {
    use internal::ReportRequest;
    use meta::reports::Reports;
    use placement::{Replica, ReplicaId, Role};
    use raft::testing::replica_node::descriptor;
    use state_machine::partition::Descriptor;

    use super::*;

    #[test]
    fn a_split_waits_for_flushes_only_for_a_limited_time_and_with_all_replicas() {
        let node = |number| NodeId::from_bytes(&[number; 16]).unwrap();
        let voter =
            |number: u8| Replica { id: ReplicaId(number.into()), node: node(number), role: Role::Voter };
        let Descriptor { table, buckets, epoch, .. } = descriptor();
        let replicas = (1..=3).map(voter).collect();
        let partition = Partition { id: PartitionId(1), table, buckets, epoch, replicas };
        let nodes = |count: u8| -> BTreeSet<NodeId> { (1..=count).map(node).collect() };
        let waits =
            |alive, flushed, waited| waits_for_flushes(&partition, &nodes(alive), &nodes(flushed), waited);
        assert!(waits(3, 1, Duration::ZERO));
        assert!(!waits(3, 2, Duration::ZERO));
        assert!(!waits(2, 1, Duration::ZERO));
        assert!(!waits(3, 1, MAX_FLUSH_WAIT));
    }

    #[test]
    fn a_split_starts_only_while_all_items_are_in_their_buckets() {
        let node = NodeId::default();
        let may_start_with = |layout| {
            let descriptor = Some(Descriptor { layout: ItemLayout(layout), ..descriptor() }.to_message());
            let leader = GroupReport { partition: 1, is_leader: true, descriptor, ..GroupReport::default() };
            let mut reports = Reports::starting_at(0);
            reports.record(node, ReportRequest { groups: vec![leader], ..ReportRequest::default() }, 0);
            may_start(&StartSplit { partition: 1, ..StartSplit::default() }, &reports.groups(&[node].into()))
        };
        // By bucket, moving, in a single order, moving back, and by bucket again.
        assert_eq!([0, 1, 2, 3, 4].map(may_start_with), [true, false, false, false, true]);
    }
}
