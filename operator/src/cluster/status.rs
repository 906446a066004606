//! Builds the status of a cluster from the spec, the observed state, the plan and its outcome.
//! Pure.

use crds::KVClusterStatus;
use crds::cluster::RebalanceMode;
use crds::cluster::status::{
    MAX_LISTED_MOVES, MAX_LISTED_PARTITIONS, NodeState, NodeStatus, Operation as Shown, OperationKind,
    Partitions, PoolStatus, ProposedPlan, RolledBack,
};
use crds::conditions::{ConditionStatus, ConditionType, Reason, merge_conditions};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use k8s_openapi::jiff::Timestamp;

use super::apply::Outcome;
use super::intent::Intent;
use super::objects::labels;
use super::observe::ClusterState;
use super::observed::{Identity, Pod};
use super::plan::{Operation, Plan, Step, plan_id};
use super::validate::{InvalidSpec, ValidCluster};
use crate::runtime::status_metrics;

mod fault_tolerance;
mod findings;
mod progress;

pub use fault_tolerance::survives;
pub use findings::{Report, deletion_report, findings, invalid_report};

/// The inputs of a status.
#[derive(Clone, Copy)]
pub struct Facts<'a> {
    /// The validated spec.
    pub cluster: &'a ValidCluster,
    /// The desired state for planning.
    pub intent: &'a Intent,
    /// The observed state.
    pub found: &'a ClusterState,
    pub plan: &'a Plan,
    /// The result of executing the plan.
    pub outcome: &'a Outcome,
    /// The mistakes of the spec, if `cluster` is the last valid one.
    pub invalid: Option<&'a InvalidSpec>,
    /// An error of the API server that is not related to a step.
    pub api_error: Option<(Reason, &'a str)>,
}

/// Builds the status from the previous one.
pub fn status(before: &KVClusterStatus, facts: Facts<'_>, now: Timestamp) -> KVClusterStatus {
    let Facts { cluster, intent, found, plan, .. } = facts;
    let observed = &found.observed;
    let view = observed.data.known();
    let fresh = status_metrics::due_in(before.metrics_updated_at.as_ref(), now) == 0 && view.is_some();
    let ready = || observed.pods.iter().filter(|pod| pod.ready && observed.sets.contains_key(&pod.seat));
    let report = findings(facts);
    let current = ready().count() >= intent.nodes() as usize
        && ready().all(|pod| intent.pool(&pod.seat.pool).is_some_and(|pool| pool.inputs == pod.inputs));
    let nodes = nodes(before, found, fresh);
    // Unchanged metrics do not update the time, since that would be another write.
    let metrics_updated_at = if fresh && (nodes != before.nodes || before.metrics_updated_at.is_none()) {
        Some(Time(now))
    } else {
        before.metrics_updated_at.clone()
    };
    // An unfinished restore is no longer wanted without a store.
    let is_wanted = |known: &&Condition| {
        intent.restore.is_some()
            || known.type_ != ConditionType::Restored.as_str()
            || known.status == ConditionStatus::True.as_str()
    };
    let known: Vec<Condition> = before.conditions.iter().filter(is_wanted).cloned().collect();
    let pools = pools(intent, found);
    let scaled = pools.iter().filter(|pool| cluster.scaled_pools.contains(&pool.name));
    KVClusterStatus {
        observed_generation: Some(cluster.generation),
        conditions: merge_conditions(&known, &report.findings, cluster.generation, now),
        summary: Some(report.summary),
        ca_rotation: None,
        cluster_id: Some(found.cluster_id.to_string()),
        image: Some(cluster.image.clone()),
        current_image: if current { Some(cluster.image.clone()) } else { before.current_image.clone() },
        version: if current { Some(tag(&cluster.image)) } else { before.version.clone() },
        cluster_version: view.map(|view| view.cluster_version.into()).or(before.cluster_version),
        ready_nodes: Some(format!("{}/{}", ready().count(), intent.nodes())),
        survives: survives(observed),
        replicas: Some(scaled.map(|pool| pool.replicas).sum()),
        selector: (!cluster.scaled_pools.is_empty())
            .then(|| labels::query_of_pools(&cluster.name, &cluster.scaled_pools)),
        meta_leader: view
            .and_then(|view| view.nodes.get(view.meta_leader.as_ref()?))
            .map(|node| node.name.clone())
            .or_else(|| before.meta_leader.clone().filter(|_| view.is_none())),
        pools,
        nodes,
        partitions: partitions(found).or_else(|| before.partitions.clone()),
        operation: operation(before, plan, found, now),
        proposed_plan: proposed(intent, found),
        rolled_back: rolled_back(facts),
        metrics_updated_at,
    }
}

/// The seconds until the metrics in the status may be updated, if the numbers of leaders or
/// replicas have changed. Byte counts are updated at the same time, but do not trigger an update.
pub fn metrics_refresh_in(after: &KVClusterStatus, found: &ClusterState, now: Timestamp) -> Option<u64> {
    let view = found.observed.data.known()?;
    let differs = |node: &NodeStatus| {
        let known = view.node_named(&node.name);
        let number = |number: u64| i64::try_from(number).ok();
        known.is_some_and(|known| {
            node.leaders != number(known.leaders) || node.replicas != number(known.replicas)
        })
    };
    let left = status_metrics::due_in(after.metrics_updated_at.as_ref(), now);
    after.nodes.iter().any(differs).then_some(left.max(1))
}

/// The version in an image reference, as shown in the status.
pub(super) fn tag(image: &str) -> String {
    let last = image.rsplit('/').next().unwrap_or(image);
    let named = last.split_once('@').map_or(last, |(named, _)| named);
    named.split_once(':').map_or_else(|| last.to_owned(), |(_, tag)| tag.to_owned())
}

fn pools(intent: &Intent, found: &ClusterState) -> Vec<PoolStatus> {
    let declared = intent.pools.iter().map(|pool| pool.name.clone());
    let leaving = found.observed.templates.keys().filter(|name| intent.pool(name).is_none()).cloned();
    let count = |number: usize| i32::try_from(number).unwrap_or(i32::MAX);
    declared
        .chain(leaving)
        .map(|name| {
            let pods: Vec<&Pod> = found.observed.pods.iter().filter(|pod| pod.seat.pool == name).collect();
            let inputs = intent.pool(&name).map(|pool| &pool.inputs);
            PoolStatus {
                declared: count(intent.replicas(&name) as usize),
                replicas: count(pods.len()),
                ready: count(pods.iter().filter(|pod| pod.ready).count()),
                updated: count(pods.iter().filter(|pod| Some(&pod.inputs) == inputs).count()),
                name,
            }
        })
        .collect()
}

fn nodes(before: &KVClusterStatus, found: &ClusterState, fresh: bool) -> Vec<NodeStatus> {
    let observed = &found.observed;
    let view = observed.data.known();
    let mut all: Vec<NodeStatus> = Vec::new();
    for pod in &observed.pods {
        let old = before.nodes.iter().find(|node| node.name == pod.name);
        let id = match pod.identity {
            Identity::Node(node) => Some(node),
            _ => view.and_then(|view| view.node_named(&pod.name)).map(|node| node.id),
        };
        let node = view.and_then(|view| view.nodes.get(&id?));
        let state = match (node, pod.identity, view) {
            _ if pod.fenced => NodeState::Fenced,
            (Some(node), ..) if !node.alive => NodeState::Lost,
            (Some(node), ..) => state(node.state),
            (None, Identity::Node(id), Some(view)) if view.tombstones.contains(&id) => NodeState::Removed,
            (None, _, None) | (None, Identity::Node(_) | Identity::OtherCluster(_), _) => NodeState::Unknown,
            (None, Identity::NoCluster | Identity::Unknown, Some(_)) => NodeState::Joining,
        };
        let metric = |now: Option<u64>, old: Option<i64>| match (fresh || old.is_none(), now) {
            (true, Some(now)) => Some(i64::try_from(now).unwrap_or(i64::MAX)),
            _ => old,
        };
        let some = |text: &str| (!text.is_empty()).then(|| text.to_owned());
        all.push(NodeStatus {
            name: pod.name.clone(),
            id: id
                .map(|id| id.to_string())
                .or_else(|| old.filter(|_| view.is_none()).and_then(|old| old.id.clone())),
            pool: Some(pod.seat.pool.clone()),
            state,
            zone: some(observed.zone(pod)),
            host: pod.machine.clone(),
            version: node
                .and_then(|node| some(&node.program))
                .or_else(|| old.and_then(|old| old.version.clone())),
            leaders: metric(node.map(|node| node.leaders), old.and_then(|old| old.leaders)),
            replicas: metric(node.map(|node| node.replicas), old.and_then(|old| old.replicas)),
            disk_used_bytes: shown_disk_usage(
                metric(node.map(|node| node.disk_used), old.and_then(|old| old.disk_used_bytes)),
                old.and_then(|old| old.disk_used_bytes),
                node.map(|node| node.disk_total),
            ),
            disk_total_bytes: metric(
                node.map(|node| node.disk_total),
                old.and_then(|old| old.disk_total_bytes),
            ),
            problem: some(&pod.problem),
        });
    }
    // Nodes without a pod. They are unreachable or being removed.
    for node in view.into_iter().flat_map(|view| view.nodes.values()) {
        if all.iter().all(|shown| shown.name != node.name) {
            let was_fenced =
                before.nodes.iter().any(|old| old.name == node.name && old.state == NodeState::Fenced);
            all.push(NodeStatus {
                name: node.name.clone(),
                id: Some(node.id.to_string()),
                state: match node.alive {
                    true => state(node.state),
                    false if was_fenced => NodeState::Fenced,
                    false => NodeState::Lost,
                },
                ..NodeStatus::default()
            });
        }
    }
    // While the cluster does not respond, its last known nodes stay listed: lost volumes are found by
    // them.
    if view.is_none() {
        let is_gone = |old: &&NodeStatus| {
            let is_member = old.id.is_some() && old.state != NodeState::Removed;
            is_member && all.iter().all(|shown| shown.name != old.name)
        };
        let gone = before.nodes.iter().filter(is_gone).cloned();
        let gone: Vec<_> = gone.map(|old| NodeStatus { state: NodeState::Unknown, ..old }).collect();
        all.extend(gone);
    }
    all.truncate(200);
    all
}

/// The disk usage to show. Changes below 1% of the disk are ignored, to avoid frequent updates.
fn shown_disk_usage(now: Option<i64>, old: Option<i64>, total: Option<u64>) -> Option<i64> {
    let (Some(new), Some(known), Some(total)) = (now, old, total) else { return now };
    if new.abs_diff(known) < total / 100 { old } else { now }
}

fn state(state: placement::NodeState) -> NodeState {
    match state {
        placement::NodeState::Serving => NodeState::Serving,
        placement::NodeState::Draining => NodeState::Draining,
        placement::NodeState::Drained => NodeState::Drained,
        placement::NodeState::Removed => NodeState::Removed,
    }
}

fn partitions(found: &ClusterState) -> Option<Partitions> {
    let view = found.observed.data.known()?;
    let number = |number: u64| i64::try_from(number).unwrap_or(i64::MAX);
    Some(Partitions {
        total: number(view.partitions),
        without_leader: number(view.without_leader),
        under_replicated: number(view.under_replicated),
        unhealthy: view
            .unhealthy
            .iter()
            .take(MAX_LISTED_PARTITIONS)
            .map(|partition| number(*partition))
            .collect(),
    })
}

fn operation(before: &KVClusterStatus, plan: &Plan, found: &ClusterState, now: Timestamp) -> Option<Shown> {
    let kind = kind(plan)?;
    let old = before.operation.as_ref().filter(|old| old.kind == kind);
    let moves = found.observed.data.known().map_or_default(|view| view.moves.as_slice());
    let left = i64::try_from(moves.len()).unwrap_or(i64::MAX);
    // Moves that are no longer in the list are done.
    let done = old.map_or(0, |old| old.moves_done + (old.moves_left - left).max(0));
    let step = plan.steps.last().map(ToString::to_string);
    let waits = plan.waiting_for.as_ref().map(|why| format!("waiting: {why}"));
    Some(Shown {
        kind,
        step: waits.or(step).unwrap_or_default(),
        node: plan.steps.iter().rev().find_map(node_of),
        moves_done: done,
        moves_left: left,
        moves: moves.iter().take(MAX_LISTED_MOVES).map(|moving| moving.line.clone()).collect(),
        started_at: old.and_then(|old| old.started_at.clone()).or(Some(Time(now))),
    })
}

/// The kind of the current operation, as shown in the status.
pub(super) fn kind(plan: &Plan) -> Option<OperationKind> {
    Some(match plan.operation? {
        Operation::Fence => OperationKind::Fence,
        Operation::Create => OperationKind::Create,
        Operation::Repair => OperationKind::Repair,
        Operation::ScaleUp => OperationKind::ScaleUp,
        Operation::ScaleDown => OperationKind::ScaleDown,
        Operation::CleanUp => OperationKind::CleanUp,
        Operation::Roll => OperationKind::Roll,
        Operation::Rebalance => OperationKind::Rebalance,
        Operation::Hibernate => OperationKind::Hibernate,
        Operation::Delete => OperationKind::Delete,
    })
}

fn node_of(step: &Step) -> Option<String> {
    match step {
        Step::Drain { name, .. }
        | Step::Undrain { name, .. }
        | Step::Remove { name, .. }
        | Step::TransferLeaders { name, .. } => Some(name.clone()),
        Step::RestartPod { pod, .. }
        | Step::FencePod { pod, .. }
        | Step::Init { pod }
        | Step::Join { pod } => Some(pod.clone()),
        _ => None,
    }
}

fn proposed(intent: &Intent, found: &ClusterState) -> Option<ProposedPlan> {
    let view = found.observed.data.known().filter(|view| view.moves.is_empty())?;
    if intent.rebalance.mode != RebalanceMode::Manual {
        return None;
    }
    Some(ProposedPlan {
        id: plan_id(view)?,
        total_moves: i64::try_from(view.proposal.len()).unwrap_or(i64::MAX),
        moves: view.proposal.iter().take(MAX_LISTED_MOVES).map(|proposed| proposed.line.clone()).collect(),
    })
}

fn rolled_back(facts: Facts<'_>) -> Option<RolledBack> {
    let planned = facts.plan.steps.iter().find_map(|step| match step {
        Step::RollBackTemplate { pool, failed, .. } => Some((pool, failed)),
        _ => None,
    });
    let recorded = facts.intent.pools.iter().find_map(|pool| {
        Some((&pool.name, facts.found.observed.templates.get(&pool.name)?.update.failure_of(&pool.inputs)?))
    });
    let (pool, failed) = planned.or(recorded)?;
    Some(RolledBack { pool: pool.clone(), pod: failed.pod.clone(), message: failed.message.clone() })
}
