//! Merges of partitions: the replicas of the upper partition move to the nodes of the lower one,
//! then it is frozen and absorbed.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use futures::stream::{self, StreamExt};
use internal::change_replicas_request::Step as Asked;
use internal::meta_command::Command;
use internal::pending_merge::Stage;
use internal::{
    Absorb, AdvanceMerge, ChangeReplicasRequest, ChangeReplicasResponse, Freeze, MetaCommand, StartMoves,
    Thaw,
};
use meta::MetaState;
use meta::merges::{GatherStep, Pair, gather, next_merges};
use meta::reports::Groups;
use placement::{NodeId, Partition, PartitionId};
use runtime::seams::clock;
use tokio::time::Instant;

use super::{MAX_CONCURRENT_STEPS, Scheduler};
use crate::meta_leader::{ClusterView, MAX_LAG};

/// Operations on a frozen partition wait. If it is not absorbed within this time, it is thawed.
const FREEZE_TIMEOUT: Duration = Duration::from_secs(1);
/// After a merge was aborted this way, no new one starts for this long, because the cause may
/// persist.
const MERGE_BACKOFF: Duration = Duration::from_secs(10);

/// The scheduler's own state of merges.
#[derive(Default)]
pub(super) struct MergeState {
    /// Since when partitions are being frozen.
    freezing: HashMap<PartitionId, Instant>,
    paused_until: Option<Instant>,
}

/// An active merge, with the observed state.
struct Merge<'a> {
    state: &'a MetaState,
    known: &'a Groups<'a>,
    alive: &'a BTreeSet<NodeId>,
    /// The surviving partition.
    lower: &'a Partition,
    upper: &'a Partition,
    stage: Stage,
    /// The partition was frozen for too long.
    timed_out: bool,
}

impl MergeState {
    /// Whether no merge may start now.
    pub(super) fn is_paused(&self) -> bool {
        self.paused_until.is_some_and(|until| until > clock::now())
    }
}

impl Scheduler {
    /// Advances the active merges, and starts new ones. Returns whether there are any.
    pub(super) async fn merge(&mut self, state: &Arc<MetaState>, view: &ClusterView) -> bool {
        let alive = view.alive();
        let known = state.active_merges().next().map_or_default(|_| view.reports().groups(&alive));
        let now = clock::now();
        let mut merges = Vec::new();
        let mut freezing = HashMap::new();
        let recovering: BTreeSet<PartitionId> =
            state.active_recoveries().map(|(partition, _)| partition.id).collect();
        for (upper, merge) in state.active_merges() {
            if recovering.contains(&upper.id) || recovering.contains(&merge.into) {
                continue;
            }
            let Some(lower) = state.map().partitions.get(&merge.into) else { continue };
            let mut late = false;
            if merge.stage == Stage::Freezing {
                let since = self.merges.freezing.get(&upper.id).copied().unwrap_or(now);
                freezing.insert(upper.id, since);
                late = now.duration_since(since) >= FREEZE_TIMEOUT;
            }
            merges.push(Merge {
                state,
                known: &known,
                alive: &alive,
                lower,
                upper,
                stage: merge.stage,
                timed_out: late,
            });
        }
        self.merges.freezing = freezing;
        let any_active = !merges.is_empty();
        let steps: Vec<_> = merges.iter().map(|merge| self.advance_merge(merge)).collect();
        let thawed: Vec<bool> = stream::iter(steps).buffer_unordered(MAX_CONCURRENT_STEPS).collect().await;
        if thawed.contains(&true) {
            self.merges.paused_until = Some(clock::now() + MERGE_BACKOFF);
        }
        if self.merges.is_paused() {
            return any_active;
        }
        let orders = next_merges(state, &alive);
        let any_new = !orders.is_empty();
        for order in orders {
            self.propose(Command::StartMerge(order)).await;
        }
        any_active || any_new
    }

    /// Advances a merge as far as possible in one pass, because operations on its keys are waiting.
    /// Returns whether it was aborted after the freeze.
    async fn advance_merge(&self, merge: &Merge<'_>) -> bool {
        let mut stage = merge.stage;
        while let Some((to, since)) = self.next_stage(merge, stage).await {
            let upper = merge.upper.id;
            let lower = merge.lower.id;
            tracing::info!(partition = %upper, into = %lower, stage = to.as_str_name(), "advancing a merge");
            let epoch = merge.state.next_epoch(upper).0;
            let advance =
                AdvanceMerge { source: upper.0, from: stage.into(), to: to.into(), log_index: since, epoch };
            let command = MetaCommand { command: Some(Command::AdvanceMerge(advance)) };
            if let Err(error) = self.meta.propose(command).await {
                tracing::info!(partition = %upper, why = error.message, "the meta group rejected a step of a merge");
                return false;
            }
            if stage == Stage::Thawing {
                return true;
            }
            stage = to;
        }
        false
    }

    /// Executes the current stage. Returns the next stage, and the index of the log entry that
    /// absorbed or thawed the upper partition. None: the stage is not complete yet, or the merge
    /// has ended.
    async fn next_stage(&self, merge: &Merge<'_>, stage: Stage) -> Option<(Stage, u64)> {
        match stage {
            Stage::Gathering => Some((self.gather(merge).await?, 0)),
            Stage::Freezing => Some((self.freeze(merge).await?, 0)),
            Stage::Absorbing => Some((Stage::Merged, self.absorb(merge).await?)),
            Stage::Thawing => Some((Stage::Aborted, self.thaw(merge).await?)),
            Stage::Merged | Stage::Aborted => None,
        }
    }

    /// Moves the replicas of both partitions to the same nodes.
    async fn gather(&self, merge: &Merge<'_>) -> Option<Stage> {
        let observe = async |partition: &Partition| match merge.known.leader(partition.id) {
            Some(leader) => self.meta_client.observe(leader, partition.id).await,
            None => None,
        };
        let (lower, upper) = tokio::join!(observe(merge.lower), observe(merge.upper));
        let pair = Pair { lower: (merge.lower, lower.as_ref()), upper: (merge.upper, upper.as_ref()) };
        match gather(merge.state, pair, merge.alive, MAX_LAG) {
            GatherStep::Move(order) => {
                let moves = vec![(&order).into()];
                self.propose(Command::StartMoves(StartMoves { moves, expected_revision: 0 })).await;
                None
            }
            GatherStep::Ready => {
                // After a flush, the freeze has little left to write while operations wait. It also
                // detects a node that has just failed.
                let flushed = self.flush_replicas(merge.upper, merge.alive).await;
                (flushed.len() == merge.upper.replicas.len()).then_some(Stage::Freezing)
            }
            GatherStep::Wait(why) => {
                tracing::debug!(partition = %merge.upper.id, why, "a merge is waiting");
                None
            }
            GatherStep::Abort(why) => {
                tracing::info!(partition = %merge.upper.id, why, "a merge is aborted");
                Some(Stage::Aborted)
            }
        }
    }

    /// Freezes the upper partition on all its replicas.
    async fn freeze(&self, merge: &Merge<'_>) -> Option<Stage> {
        let upper = merge.upper;
        let freeze = Freeze { into: merge.lower.id.0, epoch: merge.state.next_epoch(upper.id).0 };
        let frozen = async {
            self.request_leader(merge.known, upper.id, Asked::Freeze(freeze)).await?;
            let each = upper.replicas.iter().map(|replica| {
                let step = Some(Asked::AwaitFrozen(freeze));
                self.request_change(
                    replica.node,
                    ChangeReplicasRequest { group: upper.id.0, step, configuration: None },
                )
            });
            let responses = join_all(each).await;
            responses.iter().all(|response| response.as_ref().is_some_and(is_accepted)).then_some(())
        };
        match tokio::time::timeout(FREEZE_TIMEOUT, frozen).await {
            Ok(Some(())) => Some(Stage::Absorbing),
            _ => merge.timed_out.then_some(Stage::Thawing),
        }
    }

    /// Lets the lower partition absorb the upper one. Returns the index of the log entry.
    async fn absorb(&self, merge: &Merge<'_>) -> Option<u64> {
        let lower = merge.lower;
        let upper = merge.upper;
        let absorb = Absorb {
            source: upper.id.0,
            first_bucket: upper.buckets.first.0.into(),
            last_bucket: upper.buckets.last.0.into(),
            epoch: merge.state.next_epoch(lower.id).0,
        };
        let response = self.request_leader(merge.known, lower.id, Asked::Absorb(absorb)).await?;
        Some(response.group?.descriptor?.reshaped_at)
    }

    /// Thaws the upper partition. Returns the index of the log entry.
    async fn thaw(&self, merge: &Merge<'_>) -> Option<u64> {
        let thaw = Thaw { epoch: merge.state.epoch_once_thawed(merge.upper.id).0 };
        let response = self.request_leader(merge.known, merge.upper.id, Asked::Thaw(thaw)).await?;
        Some(response.group?.descriptor?.reshaped_at)
    }

    /// Sends a request to a partition's leader. None: it was not executed, as far as is known.
    async fn request_leader(
        &self,
        known: &Groups<'_>,
        partition: PartitionId,
        step: Asked,
    ) -> Option<ChangeReplicasResponse> {
        let leader = known.leader(partition)?;
        let request = ChangeReplicasRequest { group: partition.0, step: Some(step), configuration: None };
        let response = self.request_change(leader, request).await?;
        if !is_accepted(&response) {
            tracing::info!(%partition, why = response.rejection, "a partition's leader rejected a step of a merge");
        }
        Some(response).filter(is_accepted)
    }
}

fn is_accepted(response: &ChangeReplicasResponse) -> bool {
    response.rejection.is_empty()
}
