//! The scheduler on the node of the metadata leader. It advances moves, splits, merges, drains and
//! recoveries, and changes the voters of the meta group. Every step is derived from the records and
//! from the reports of the groups, so a new metadata leader continues where the old one stopped.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use futures::stream::{self, StreamExt};
use internal::change_replicas_request::Step as Asked;
use internal::meta_command::Command;
use internal::{ChangeReplicasRequest, ChangeReplicasResponse, LogId, StartMoves, command};
use meta::meta_voters::{self, MetaObservation};
use meta::move_records::MAX_ACTIVE_MOVES;
use meta::moves::{self, MoveObservation, MovePolicy, Step};
use meta::{MetaState, MoveId, MoveRecord, drain};
use peer_network::wire;
use placement::{NodeId, NodeState, PartitionId};
use proto::v1::MoveStage;
use raft::{Group, GroupError, Groups};
use runtime::seams::clock;
use tokio::time::Instant;

use self::merging::MergeState;
use self::rebalancing::RebalancingState;
use super::meta_client::{CHANGE_TIMEOUT, MetaClient};
use super::meta_leader::{ClusterView, MAX_LAG, MetaLeader};
use super::node_calls::NodeCalls;
use super::planner::Planner;

const BUSY_INTERVAL: Duration = Duration::from_millis(50);
const IDLE_INTERVAL: Duration = Duration::from_millis(500);
/// A node that was silent for this long is considered lost, and its meta replica is replaced.
const LOST_NODE_TIMEOUT: Duration = Duration::from_secs(30);
const MAX_CONCURRENT_STEPS: usize = 16;

mod disks;
mod merging;
mod rebalancing;
mod recovering;
mod splitting;

/// The scheduler of a cluster.
pub struct Scheduler {
    meta: Arc<MetaLeader>,
    meta_client: Arc<MetaClient>,
    groups: Arc<Groups>,
    node_calls: Arc<NodeCalls>,
    planner: Arc<Planner>,
    policy: MovePolicy,
    /// How many requests this scheduler has made for the current step of each move.
    attempts: HashMap<(MoveId, MoveStage), u32>,
    /// Since when each active split is known, by the id of its new partition.
    split_starts: HashMap<PartitionId, Instant>,
    merges: MergeState,
    rebalancing: RebalancingState,
    /// When the groups and the disks were last inspected.
    last_inspection: Option<Instant>,
    /// When a replica was last moved off a full disk, or such a move was active.
    last_eviction: Option<Instant>,
    /// Since when each moving partition has had no known leader.
    leaderless: HashMap<PartitionId, Instant>,
}

impl Scheduler {
    /// Creates a scheduler. It is active while this node is the metadata leader.
    pub fn new(
        meta: Arc<MetaLeader>,
        meta_client: Arc<MetaClient>,
        groups: Arc<Groups>,
        node_calls: Arc<NodeCalls>,
        planner: Arc<Planner>,
    ) -> Self {
        Self {
            meta,
            meta_client,
            groups,
            node_calls,
            planner,
            policy: MovePolicy::default(),
            attempts: HashMap::new(),
            split_starts: HashMap::new(),
            merges: MergeState::default(),
            rebalancing: RebalancingState::default(),
            last_inspection: None,
            last_eviction: None,
            leaderless: HashMap::new(),
        }
    }

    /// Runs until it is dropped.
    pub async fn run(mut self) {
        loop {
            let busy = match self.meta.group() {
                Some(group) => self.run_once(&group).await,
                None => {
                    self.attempts.clear();
                    self.leaderless.clear();
                    self.rebalancing = RebalancingState::default();
                    false
                }
            };
            tokio::select! {
                () = tokio::time::sleep(if busy { BUSY_INTERVAL } else { IDLE_INTERVAL }) => {}
                () = self.meta.work_available.notified(), if !busy => {}
            }
        }
    }

    /// One pass over all tasks. Returns whether more work is expected soon.
    async fn run_once(&mut self, group: &Arc<Group>) -> bool {
        let Ok(state) = self.meta.state().await else { return false };
        if state.cluster().is_none() {
            return false;
        }
        let view = self.meta.view();
        let grew = self.change_meta_voters(group, &state, &view).await;
        let moved = self.advance_moves(&state, &view).await;
        let split = self.split(&state, &view).await;
        let joined = self.merge(&state, &view).await;
        let drained = self.drain(&state).await;
        let recovered = self.recover(&state, &view).await;
        // These look at all partitions, so they do not run more often while the scheduler is busy.
        if self.last_inspection.is_none_or(|last| last.elapsed() >= IDLE_INTERVAL) {
            self.last_inspection = Some(clock::now());
            self.repair_groups(&state, &view).await;
            self.relieve_disks(&state, &view).await;
        }
        // After a step, the state is outdated.
        moved || split || joined || self.rebalance(&state).await || grew || drained || recovered
    }

    /// Changes the voters of the meta group.
    async fn change_meta_voters(&self, group: &Arc<Group>, state: &MetaState, view: &ClusterView) -> bool {
        let report = group.report();
        let alive = view.alive();
        let gone = view.silent_for(state, LOST_NODE_TIMEOUT);
        let observed = MetaObservation { group: &report, alive: &alive, gone: &gone, max_lag: MAX_LAG };
        let Some(change) = meta_voters::next_change(state, &observed) else { return false };
        if let Some(command) = change.to_command(state) {
            if let Err(error) = self.meta.propose(command).await {
                tracing::debug!(why = error.message, "the meta group rejected a change of its voters");
            }
        } else if let Some(request) = change.to_request(report.configuration) {
            let response = change_replicas(group, request).await;
            tracing::info!(?change, rejection = response.rejection, "changing the voters of the meta group");
        }
        true
    }

    async fn advance_moves(&mut self, state: &Arc<MetaState>, view: &ClusterView) -> bool {
        if state.active_moves().next().is_none() {
            self.attempts.clear();
            self.leaderless.clear();
            return false;
        }
        let alive = view.alive();
        let gone = view.silent_for(state, LOST_NODE_TIMEOUT);
        let known = view.reports().groups(&alive);
        // Elections and missing reports are normal for a short time.
        let now = clock::now();
        let leaderless = state.moving().into_iter().filter(|partition| known.leader(*partition).is_none());
        let since = |partition| (partition, self.leaderless.get(&partition).copied().unwrap_or(now));
        self.leaderless = leaderless.map(since).collect();
        let is_lost = |since: &Instant| now.duration_since(*since) >= LOST_NODE_TIMEOUT;
        let runnable = moves::runnable(state, &self.policy, |partition| {
            !self.leaderless.get(&partition).is_some_and(is_lost)
        });
        let records: Vec<MoveRecord> =
            runnable.iter().filter_map(|id| state.move_record(*id).cloned()).collect();
        self.attempts
            .retain(|(id, stage), _| state.move_record(*id).is_some_and(|record| record.stage == *stage));
        let mut steps = Vec::new();
        for record in &records {
            steps.push(self.advance_move(
                (state, view),
                record,
                known.leader(record.partition()),
                &alive,
                &gone,
            ));
        }
        let results: Vec<_> = stream::iter(steps).buffer_unordered(MAX_CONCURRENT_STEPS).collect().await;
        for (record, was_requested) in results {
            if was_requested {
                *self.attempts.entry((record.id, record.stage)).or_default() += 1;
            }
        }
        !records.is_empty()
    }

    /// Decides and executes the next step of a move.
    async fn advance_move<'a>(
        &self,
        (state, view): (&MetaState, &ClusterView),
        record: &'a MoveRecord,
        leader: Option<NodeId>,
        alive: &BTreeSet<NodeId>,
        gone: &BTreeSet<NodeId>,
    ) -> (&'a MoveRecord, bool) {
        let group = match leader {
            Some(leader) => self.meta_client.observe(leader, record.partition()).await,
            None => None,
        };
        let attempts = self.attempts.get(&(record.id, record.stage)).copied().unwrap_or(0);
        let observed = MoveObservation { group: group.as_ref(), alive, gone, attempts };
        let step = moves::damaged_successor(state, view.reports(), record)
            .unwrap_or_else(|| moves::next_step(state, record, &observed, &self.policy));
        let configuration = group.as_ref().and_then(|group| group.configuration);
        (record, self.execute(record, &step, leader, configuration).await)
    }

    /// Executes one step. Returns whether the partition's leader got a request.
    async fn execute(
        &self,
        record: &MoveRecord,
        step: &Step,
        leader: Option<NodeId>,
        configuration: Option<LogId>,
    ) -> bool {
        if let Some(command) = step.to_command(record) {
            tracing::info!(id = %record.id, order = %record.order, %step, "advancing a move");
            if let Err(error) = self.meta.propose(command).await {
                tracing::warn!(id = %record.id, %step, why = error.message, "the meta group rejected a step of a move");
            }
            return false;
        }
        let (Some(request), Some(leader)) = (step.to_request(record, configuration), leader) else {
            tracing::debug!(id = %record.id, %step, "a move is waiting");
            return false;
        };
        tracing::info!(id = %record.id, order = %record.order, %step, "advancing a move");
        match self.request_change(leader, request).await {
            Some(response) if response.rejection.is_empty() => {}
            Some(response) => {
                tracing::info!(id = %record.id, %step, why = response.rejection, "the partition's leader rejected a step of a move");
            }
            None => tracing::info!(id = %record.id, %step, "the partition's leader did not respond"),
        }
        true
    }

    async fn request_change(
        &self,
        leader: NodeId,
        request: ChangeReplicasRequest,
    ) -> Option<ChangeReplicasResponse> {
        if leader == self.groups.node() {
            let group = self.groups.get(PartitionId(request.group))?;
            return Some(change_replicas(&group, request).await);
        }
        self.meta_client.change_replicas(leader, request).await
    }

    /// Starts the moves that drain nodes and replace lost ones, and records which nodes are drained.
    async fn drain(&mut self, state: &Arc<MetaState>) -> bool {
        let leaving = drain::nodes_to_empty(state);
        let is_draining =
            |node: &NodeId| state.map().nodes.get(node).is_some_and(|node| node.state == NodeState::Draining);
        let draining: Vec<NodeId> = leaving.iter().copied().filter(is_draining).collect();
        for node in &draining {
            if drain::is_empty(state, *node) {
                self.set_node_state(*node, proto::v1::NodeState::Drained).await;
            }
        }
        if leaving.is_empty() {
            return false;
        }
        let plan = self.plan_if_due(state).await;
        let mut orders = plan.map_or_default(|plan| plan.moves.clone());
        orders.retain(|order| drain::helps_drain(state, &leaving, order));
        // The other moves are started when some of these have ended.
        orders.truncate(MAX_ACTIVE_MOVES.saturating_sub(state.active_moves().count()));
        let any_new = !orders.is_empty();
        if any_new {
            let moves = orders.iter().map(Into::into).collect();
            self.propose(Command::StartMoves(StartMoves { moves, expected_revision: 0 })).await;
        }
        // A removed node keeps its replicas until there are other nodes for them.
        !draining.is_empty() || any_new
    }

    async fn propose(&self, command: Command) {
        if let Err(error) = self.meta.propose(command).await {
            tracing::debug!(why = error.message, "the meta group rejected a command of the scheduler");
        }
    }

    /// Restores the replicas in the map for groups that a delayed request of a former scheduler has
    /// changed.
    async fn repair_groups(&self, state: &MetaState, view: &ClusterView) {
        let alive = view.alive();
        let gone = view.silent_for(state, LOST_NODE_TIMEOUT);
        let known = view.reports().groups(&alive);
        let recovering: BTreeSet<PartitionId> =
            state.active_recoveries().map(|(partition, _)| partition.id).collect();
        for partition in state.map().partitions.values() {
            if recovering.contains(&partition.id) {
                continue;
            }
            let observed =
                MoveObservation { group: known.group(partition.id), alive: &alive, gone: &gone, attempts: 0 };
            let Some(step) = moves::repair_step(state, partition, &observed, &self.policy) else { continue };
            let Some(leader) = known.leader(partition.id) else { continue };
            // The report may be older than the end of the last move, so read the current state.
            let Some(now) = self.meta_client.observe(leader, partition.id).await else { continue };
            let observed = MoveObservation { group: Some(&now), ..observed };
            if moves::repair_step(state, partition, &observed, &self.policy).as_ref() == Some(&step) {
                tracing::info!(partition = %partition.id, ?step, "restoring the replicas of a group as in the map");
                self.request_change(leader, step.to_request(partition.id, now.configuration)).await;
            }
        }
    }
}

/// Limits the time of a change, so that a group without a quorum does not block the others. The
/// step is requested again later.
async fn with_timeout(change: impl Future<Output = Result<(), GroupError>>) -> Result<(), String> {
    match tokio::time::timeout(CHANGE_TIMEOUT, change).await {
        Ok(changed) => changed.map_err(|error| error.to_string()),
        Err(_) => Err("the change was not committed in time".to_owned()),
    }
}

/// Executes one step of a move, split or merge on a group. This node should be its leader.
pub async fn change_replicas(group: &Arc<Group>, request: ChangeReplicasRequest) -> ChangeReplicasResponse {
    let decided_on = request.configuration.map(wire::decode_log_id);
    let result = match request.step {
        Some(Asked::AddLearner(entry)) => match placement::Replica::try_from(&entry) {
            Ok(replica) => with_timeout(group.add_learner(replica.id, replica.node, decided_on)).await,
            Err(error) => Err(error.to_string()),
        },
        Some(Asked::Voters(voters)) => {
            with_timeout(group.set_voters(voters.replicas.into_iter().collect(), decided_on)).await
        }
        Some(Asked::TransferTo(to)) => {
            let transferred = group.transfer_leader(placement::ReplicaId(to), decided_on).await;
            transferred.map_err(|error| error.to_string())
        }
        Some(Asked::Split(split)) => with_timeout(group.reshape(command::Command::Split(split))).await,
        Some(Asked::Freeze(freeze)) => with_timeout(group.reshape(command::Command::Freeze(freeze))).await,
        Some(Asked::Thaw(thaw)) => with_timeout(group.reshape(command::Command::Thaw(thaw))).await,
        Some(Asked::Absorb(absorb)) => with_timeout(group.reshape(command::Command::Absorb(absorb))).await,
        Some(Asked::AwaitFrozen(freeze)) => with_timeout(group.await_frozen(&freeze)).await,
        Some(Asked::Flush(_)) => with_timeout(group.flush()).await,
        None => Err("this release does not know the step".to_owned()),
    };
    ChangeReplicasResponse {
        group: Some(group.report()),
        rejection: result.err().unwrap_or_default(),
        not_leader: None,
    }
}
