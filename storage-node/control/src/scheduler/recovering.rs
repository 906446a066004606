//! Recovery of partitions without a majority: the surviving replica becomes the only voter, and the
//! map records it.

use std::time::Duration;

use futures::stream::{self, StreamExt};
use internal::change_replicas_request::Step;
use internal::meta_command::Command;
use internal::{
    BecomeOnlyVoterRequest, BecomeOnlyVoterResponse, ChangeReplicasRequest, GroupReport, RecordRecovery,
};
use meta::MetaState;
use meta::recovery::{CatchUp, next_catch_up};
use placement::{NodeId, Partition, PartitionId, ReplicaId};

use super::{MAX_CONCURRENT_STEPS, Scheduler};
use crate::meta_leader::ClusterView;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

impl Scheduler {
    /// Advances the active recoveries. Returns whether there are any.
    pub(super) async fn recover(&self, state: &MetaState, view: &ClusterView) -> bool {
        if state.active_recoveries().next().is_none() {
            return false;
        }
        // Read again after the reports. If a recovery is still active then, no replica was added before
        // its report, and a later change makes the node reject the request.
        let Ok(state) = self.meta.state().await else { return true };
        let steps = state
            .active_recoveries()
            .map(|(partition, survivor)| self.advance_recovery(&state, view, partition, survivor));
        let steps: Vec<_> = steps.collect();
        let _: Vec<()> = stream::iter(steps).buffer_unordered(MAX_CONCURRENT_STEPS).collect().await;
        true
    }

    async fn advance_recovery(
        &self,
        state: &MetaState,
        view: &ClusterView,
        partition: &Partition,
        survivor: ReplicaId,
    ) {
        let id = partition.id;
        let Some(replica) = partition.replicas.iter().find(|replica| replica.id == survivor) else { return };
        let neighbours = view.reports().last_report(replica.node).map_or(&[][..], |last| &last.report.groups);
        let report = neighbours.iter().find(|group| group.partition == id.0 && group.replica == survivor.0);
        let Some(report) = report.filter(|_| view.alive().contains(&replica.node)) else {
            tracing::debug!(partition = %id, "a recovery is waiting: the surviving replica does not respond");
            return;
        };
        let request = BecomeOnlyVoterRequest {
            partition: id.0,
            replica: survivor.0,
            configuration: report.configuration,
            map_revision: state.map().revision.0,
            dropped_tables: Vec::new(),
        };
        let called = self.node_calls.call(replica.node, &request, REQUEST_TIMEOUT).await;
        match called {
            Ok(BecomeOnlyVoterResponse { group: Some(group) }) if leads_alone(&group, survivor) => {
                let Some(owned) = group.descriptor else { return };
                if let Some(command) = next_catch_up(state, partition, replica.node, owned, neighbours) {
                    return self.catch_up(id, replica.node, command).await;
                }
                tracing::info!(partition = %id, replica = %survivor, "a partition continues from its surviving replica");
                let reshaped_at = (owned.epoch < state.next_epoch(id).0).then_some(owned.reshaped_at);
                let record = RecordRecovery { partition: id.0, replica: survivor.0, reshaped_at };
                self.propose(Command::RecordRecovery(record)).await;
            }
            Ok(_) => tracing::debug!(partition = %id, "the surviving replica is not the leader yet"),
            Err(error) => {
                tracing::info!(partition = %id, why = error.message, "the surviving replica cannot continue yet");
            }
        }
    }

    /// A split is rejected until the replica has moved its items to their buckets. The next pass repeats it.
    async fn catch_up(&self, partition: PartitionId, node: NodeId, command: CatchUp) {
        tracing::debug!(%partition, ?command, "a surviving replica makes up for a split or merge");
        let step = Some(match command {
            CatchUp::Absorb(absorb) => Step::Absorb(absorb),
            CatchUp::Split(split) => Step::Split(split),
            CatchUp::Thaw(thaw) => Step::Thaw(thaw),
        });
        self.request_change(node, ChangeReplicasRequest { group: partition.0, step, configuration: None })
            .await;
    }
}

/// Whether a replica is the leader and the only voter, and that is committed.
fn leads_alone(group: &GroupReport, replica: ReplicaId) -> bool {
    group.is_leader && !group.joint && group.voters == [replica.0]
}
