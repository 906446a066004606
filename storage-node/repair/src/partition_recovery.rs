//! The recovery of partitions, when the majority of their replicas is lost for good.

use std::collections::{BTreeSet, HashMap};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use control::meta_client::MetaClient;
use control::meta_leader::{ClusterView, MetaLeader, REPORT_TIMEOUT};
use internal::StartRecovery;
use internal::meta_command::Command;
use meta::recovery::{Survivor, absorbed_neighbour, plan_recovery};
use meta::{MetaState, rebalancing};
use placement::{Bucket, Epoch, NodeId, NodeState, Partition, PartitionId, ReplicaId, Revision, convert};
use proto::failure::{self, rejected};
use proto::v1::{Failure, PartitionRecovery, RecoverRequest, RecoverResponse};
use runtime::seams::clock;

pub struct PartitionRecoveries {
    pub meta: Arc<MetaLeader>,
    pub meta_client: Arc<MetaClient>,
}

impl PartitionRecoveries {
    /// Plans how partitions that lost their majority continue, or carries out such a plan. A repeated
    /// call returns the recoveries that are still active.
    pub async fn recover(&self, request: RecoverRequest) -> Result<RecoverResponse, Failure> {
        if request.accept_empty && request.plan == 0 {
            return Err(failure::invalid("`accept_empty` can only be set with `plan`"));
        }
        let view = self.current_reports().await?;
        let state = self.meta.state().await?;
        let lost = lost_nodes(&state, &request.lost)?;
        check_responses(&state, &view, &lost)?;
        self.check_moves(&state, &view, &lost).await?;

        let policy = rebalancing::policy(&state, &view.observed());
        let mut partitions = plan_recovery(&state, &lost, &policy, survivors(&state, &view));
        let ids = partitions.iter().map(|plan| PartitionId(plan.partition));
        let revision = state.last_change(ids);
        let is_started = partitions.is_empty() && lost.iter().all(|node| is_removed(&state, *node));
        let plan = if is_started { 0 } else { fingerprint(&lost, &partitions, revision) };
        if request.plan != 0 && !is_started {
            if request.plan != plan {
                return Err(rejected("the cluster has changed since the plan was made: make a new one"));
            }
            let empty = partitions.iter().filter(|plan| plan.replica == 0).count();
            if empty > 0 && !request.accept_empty {
                return Err(rejected(format!(
                    "{empty} partitions have no surviving replica: use --accept-empty to recreate them empty"
                )));
            }
            let start = StartRecovery {
                lost_nodes: lost.iter().copied().map(convert::node_bytes).collect(),
                partitions: partitions.clone(),
                expected_revision: revision.0,
            };
            self.meta.propose(Command::StartRecovery(start)).await?;
        }
        let planned: BTreeSet<u64> = partitions.iter().map(|plan| plan.partition).collect();
        let active = state.active_recoveries().filter(|(partition, _)| !planned.contains(&partition.id.0));
        partitions.extend(active.map(|(partition, survivor)| describe_active(&state, partition, survivor)));
        let unaffected = state.map().partitions.len().saturating_sub(partitions.len()) as u64;
        Ok(RecoverResponse { plan, partitions, unaffected })
    }

    /// Waits until all nodes that are alive have reported again. An older report may miss the last
    /// entries of a log.
    async fn current_reports(&self) -> Result<ClusterView, Failure> {
        let deadline = clock::now() + REPORT_TIMEOUT;
        let state = self.meta.state().await?;
        self.meta.wait_for_reports(&state, deadline).await;
        let began_ms = self.meta.view().observed().now_ms;
        loop {
            let new_report = self.meta.report_received.notified();
            let view = self.meta.view();
            let is_current = |node: &NodeId| {
                view.reports().last_report(*node).is_some_and(|last| last.received_at_ms >= began_ms)
            };
            if view.alive().iter().all(is_current) {
                return Ok(view);
            }
            if tokio::time::timeout_at(deadline, new_report).await.is_err() {
                return Ok(self.meta.view());
            }
        }
    }

    /// While a move changes the voters, the group may still have a majority, unlike the one in the map.
    async fn check_moves(
        &self,
        state: &MetaState,
        view: &ClusterView,
        lost: &BTreeSet<NodeId>,
    ) -> Result<(), Failure> {
        let moving = state.moving();
        let leaders = view.reports().groups(&view.alive()).leaders();
        let affected = state.without_majority(lost).map(|partition| partition.id);
        let affected: Vec<PartitionId> = affected.filter(|id| moving.contains(id)).collect();
        for id in affected {
            let Some(leader) = leaders.get(&id).filter(|_| may_have_quorum(view, id)) else { continue };
            if self.meta_client.observe(*leader, id).await.is_some() {
                return Err(rejected(format!("partition {id} still has a leader: wait until its move ends")));
            }
        }
        Ok(())
    }
}

/// Whether enough voters of a partition are alive, in the configuration of any of its replicas. A leader without
/// them would take longer to notice than a call may last.
fn may_have_quorum(view: &ClusterView, partition: PartitionId) -> bool {
    let reports = view.alive().into_iter().filter_map(|node| view.reports().last_report(node));
    let groups = reports.flat_map(|last| &last.report.groups);
    let alive: Vec<_> = groups.filter(|group| group.partition == partition.0).collect();
    alive.iter().any(|group| {
        let voting = alive.iter().filter(|other| group.voters.contains(&other.replica)).count();
        group.joint || voting * 2 > group.voters.len()
    })
}

/// The nodes with these UUIDs or names. Those that a previous call has removed are found too.
fn lost_nodes(state: &MetaState, names: &[String]) -> Result<BTreeSet<NodeId>, Failure> {
    let mut lost = BTreeSet::new();
    for name in names {
        if let Some(node) = state.find_node(name) {
            lost.insert(node);
            continue;
        }
        let before = lost.len();
        lost.extend(state.map().nodes.values().filter(|node| node.name == *name).map(|node| node.id));
        if lost.len() == before {
            return Err(failure::unknown_node(name));
        }
    }
    if lost.is_empty() {
        return Err(failure::invalid("name the lost nodes"));
    }
    Ok(lost)
}

fn is_removed(state: &MetaState, node: NodeId) -> bool {
    state.map().nodes.get(&node).is_none_or(|node| node.state == NodeState::Removed)
}

/// Checks that no lost node responds, and that all others with replicas of the affected partitions do.
fn check_responses(state: &MetaState, view: &ClusterView, lost: &BTreeSet<NodeId>) -> Result<(), Failure> {
    let alive = view.alive();
    if let Some(node) = lost.iter().find(|node| alive.contains(node) && !is_removed(state, **node)) {
        return Err(rejected(format!(
            "{} has responded in the last seconds: only permanently lost nodes can be declared lost",
            state.name_of(*node)
        )));
    }
    let replicas = state.without_majority(lost).flat_map(|partition| &partition.replicas);
    // An active recovery waits for its surviving replica.
    let survivors = state.active_recoveries().flat_map(|(partition, survivor)| {
        partition.replicas.iter().filter(move |replica| replica.id == survivor)
    });
    let nodes: BTreeSet<NodeId> = replicas.chain(survivors).map(|replica| replica.node).collect();
    let is_silent =
        |node: &&NodeId| !alive.contains(node) && !lost.contains(node) && !is_removed(state, **node);
    match nodes.iter().find(is_silent) {
        Some(node) => Err(rejected(format!(
            "{} does not respond either, and may have newer data: wait for it, or name it as lost too",
            state.name_of(*node)
        ))),
        None => Ok(()),
    }
}

/// Finds the replicas of a partition that have data, in the reports of the nodes that are alive.
fn survivors(state: &MetaState, view: &ClusterView) -> impl Fn(&Partition) -> Vec<Survivor> {
    let reports = view.alive().into_iter().filter_map(|node| view.reports().last_report(node));
    let groups = reports.flat_map(|last| last.report.groups.iter().map(|group| (group, &last.report.groups)));
    // A replica without a configuration has received nothing yet.
    let groups = groups.filter(|(group, _)| group.joint || !group.voters.is_empty());
    let groups: HashMap<_, _> = groups.map(|found| (ReplicaId(found.0.replica), found)).collect();
    move |partition| {
        let found = partition.replicas.iter().filter_map(|replica| {
            let (group, neighbours) = groups.get(&replica.id)?;
            let owned = group.descriptor?;
            let absorbed = absorbed_neighbour(state, partition.id, owned, neighbours);
            let last_bucket = absorbed.map_or(owned, |(_, upper)| upper).last_bucket;
            Some(Survivor {
                last_term: group.last_term,
                last_index: group.last_index,
                clock_ms: group.clock_ms,
                replica: replica.id,
                node: replica.node,
                epoch: Epoch(owned.epoch),
                last_bucket: Bucket(u16::try_from(last_bucket).ok()?),
            })
        });
        found.collect()
    }
}

/// A recovery that has started.
fn describe_active(state: &MetaState, partition: &Partition, survivor: ReplicaId) -> PartitionRecovery {
    let node = partition.replicas.iter().find(|replica| replica.id == survivor).map(|replica| replica.node);
    let table = state.map().tables.get(&partition.table);
    PartitionRecovery {
        partition: partition.id.0,
        replica: survivor.0,
        node: node.map_or_default(convert::node_bytes),
        table: table.map_or_default(|table| table.name.to_string()),
        ..PartitionRecovery::default()
    }
}

/// Identifies a plan. It has 32 bits, so that people can type it. Never 0.
fn fingerprint(lost: &BTreeSet<NodeId>, partitions: &[PartitionRecovery], revision: Revision) -> u64 {
    let mut hasher = DefaultHasher::new();
    (lost, revision).hash(&mut hasher);
    for plan in partitions {
        (plan.partition, plan.replica, &plan.new_nodes).hash(&mut hasher);
    }
    (hasher.finish() >> 32).max(1)
}
