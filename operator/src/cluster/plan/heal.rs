//! Replaces lost nodes: their replicas are rebuilt on other nodes first, and only then are they
//! removed from the cluster.
//!
//! An unreachable node is *explained* if the cause is known: its pod is being replaced, the node is
//! being removed, or its pod runs a new node because the claim was lost. Only a single unexplained
//! failure is repaired. Several at once are more likely a network failure, and removing nodes would
//! make it worse.
//!
//! If the other nodes are too few, a [temporary node](super::temporary) is added first. The volume
//! of the lost node may be bound to its machine. Then its pod gets a new claim, once the node was
//! removed and another machine is free.

use std::collections::BTreeMap;

use crds::conditions::Reason;
use placement::NodeState;
use units::counted;

use crate::cluster::intent::Intent;
use crate::cluster::observed::{Claim, Identity, Observed, Seat};
use crate::dataplane::{ClusterView, NodeView};

use super::create::missing_claims;
use super::spread::untried_machines;
use super::{Decision, DrainReason, Problem, Step, failing_disk, temporary};

/// Why a node is unreachable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum UnreachableCause {
    /// The cause is known and temporary: the pod is starting, terminating, or part of a failed
    /// change.
    Expected,
    /// The pod runs with an empty data folder: the data of the node is lost.
    IdentityLost,
    /// The cause is unknown.
    Unexplained,
}

/// A node must be unreachable for this many seconds to count as failed. It may have just joined or
/// be overloaded for a moment.
const MIN_UNREACHABLE_SECONDS: u64 = 5;

/// Replaces lost nodes.
pub(super) fn decide(intent: &Intent, observed: &Observed) -> Decision {
    let Some(view) = observed.data.known() else { return Decision::Nothing };
    let restored = restore_pods(intent, observed, view);
    if !restored.is_empty() {
        return Decision::Act(restored);
    }
    if let Some(step) = force_delete_pod(observed, view) {
        return Decision::Act(vec![step]);
    }
    let unusable = unusable_claim(intent, observed, view);
    if let Some(claim) = unusable.filter(|claim| !untried_machines(observed, &claim.seat.pool).is_empty()) {
        let (claim, uid, node) = (claim.name.clone(), claim.uid.clone(), claim.node);
        return Decision::Act(vec![Step::DeleteClaim { claim, uid, node, unchecked: false }]);
    }
    let unreachable: Vec<(&NodeView, UnreachableCause)> = unreachable_nodes(intent, observed, view)
        .map(|node| (node, classify(intent, observed, node)))
        .collect();
    let unexplained: Vec<&NodeView> = unreachable
        .iter()
        .filter(|(_, why)| *why == UnreachableCause::Unexplained)
        .map(|(node, _)| *node)
        .collect();
    if unexplained.len() > 1 {
        let names: Vec<&str> = unexplained.iter().take(5).map(|node| node.name.as_str()).collect();
        return Decision::Block(Problem {
            reason: Reason::SeveralFailures,
            message: format!(
                "{} nodes are unreachable for unknown reasons ({}): no node is replaced until all but one \
                 respond again",
                unexplained.len(),
                names.join(", ")
            ),
        });
    }
    let lost = unreachable.iter().find(|(_, why)| *why == UnreachableCause::IdentityLost);
    // Other lost nodes come first: a failing disk still has replicas that work.
    let mut failed = unexplained.iter().chain(lost.map(|(node, _)| node));
    if failed.all(|node| node.disk_failing)
        && let Some(decision) = failing_disk::decide(intent, observed, view)
    {
        return decision;
    }
    if let Some((node, _)) = lost {
        return replace(intent, observed, view, node, DrainReason::IdentityLost);
    }
    let Some(node) = unexplained.first() else {
        return unusable.map_or(Decision::Nothing, |claim| {
            Decision::CannotAct(Problem {
                reason: Reason::NodesNotReady,
                message: format!(
                    "{} cannot start: its volume is on a machine that is not ready, and no other machine is free; \
                     recover that machine, or add one",
                    intent.pod_name(&claim.seat)
                ),
            })
        });
    };
    if node.is_leaving() {
        return replace(intent, observed, view, node, DrainReason::Unreachable);
    }
    if !intent.repair.enabled || node.unreachable_seconds < intent.repair.delay {
        return Decision::Nothing;
    }
    replace(intent, observed, view, node, DrainReason::Unreachable)
}

/// Restores the pod of every listed node. Pods are missing if the start of the pools was
/// interrupted, or if another client scaled down or deleted a `StatefulSet`.
fn restore_pods(intent: &Intent, observed: &Observed, view: &ClusterView) -> Vec<Step> {
    let mut sizes: BTreeMap<String, u32> = BTreeMap::new();
    for seat in view.nodes.values().filter_map(|node| super::drain::seat_of(intent, observed, &node.name)) {
        let size = sizes.entry(seat.pool).or_default();
        *size = (*size).max(seat.ordinal + 1);
    }
    let mut steps = Vec::new();
    for (pool, needed) in sizes {
        let from = observed.sets.get(&pool).map(|set| set.replicas);
        // If a pool is not declared, its `StatefulSet` is the only source of the pod template.
        if from.is_some_and(|from| from >= needed) || (from.is_none() && intent.pool(&pool).is_none()) {
            continue;
        }
        let to = needed.max(intent.replicas(&pool));
        steps.extend(missing_claims(intent, observed, Seat::of_pool(&pool, to), None));
        steps.push(Step::ScaleStatefulSet { pool, from, to });
    }
    steps
}

/// The seconds until the next unreachable node is replaced.
pub(super) fn next_repair_in(intent: &Intent, observed: &Observed) -> Option<u64> {
    let view = observed.data.known().filter(|_| intent.repair.enabled)?;
    let waiting = unreachable_nodes(intent, observed, view)
        .filter(|node| node.unreachable_seconds < intent.repair.delay);
    waiting.map(|node| (intent.repair.delay - node.unreachable_seconds).max(1)).min()
}

/// The unreachable nodes of declared seats. Other nodes are being removed anyway.
fn unreachable_nodes<'a>(
    intent: &'a Intent,
    observed: &'a Observed,
    view: &'a ClusterView,
) -> impl Iterator<Item = &'a NodeView> {
    let wanted = |node: &&NodeView| {
        super::drain::seat_of(intent, observed, &node.name).is_some_and(|seat| intent.wants(&seat))
    };
    view.nodes.values().filter(|node| !node.alive).filter(wanted)
}

fn classify(intent: &Intent, observed: &Observed, node: &NodeView) -> UnreachableCause {
    let Some(pod) = observed.pods.iter().find(|pod| pod.name == node.name) else {
        // A fenced node was unreachable for long. Its pod is recreated to start it again.
        let was_fenced = observed.recorded.fenced.contains(&node.name);
        return if was_fenced { UnreachableCause::Expected } else { UnreachableCause::Unexplained };
    };
    match pod.identity {
        Identity::NoCluster => return UnreachableCause::IdentityLost,
        Identity::Node(other) if other != node.id => return UnreachableCause::IdentityLost,
        // The node responds but has no replicas yet: it has just joined, and the metadata leader
        // does not know it yet.
        Identity::Node(_) if node.replicas == 0 => return UnreachableCause::Expected,
        _ => {}
    }
    let set = observed.sets.get(&pod.seat.pool);
    let failed = set.is_some_and(|set| set.failed_inputs.as_ref() == Some(&pod.inputs));
    let young = observed.now - pod.created < intent.update.timeout;
    let brief = node.unreachable_seconds < MIN_UNREACHABLE_SECONDS;
    // After a crash, a node may open its data for hours. On a lost machine, a starting or terminating
    // pod stays in that state forever.
    let temporary =
        pod.deleting || (young && !pod.ready && !pod.has_lost_readiness()) || pod.is_starting() || brief;
    if (failed || temporary) && !observed.is_on_lost_machine(pod) {
        UnreachableCause::Expected
    } else {
        UnreachableCause::Unexplained
    }
}

fn replace(
    intent: &Intent,
    observed: &Observed,
    view: &ClusterView,
    node: &NodeView,
    why: DrainReason,
) -> Decision {
    match node.state {
        NodeState::Serving => {
            let others = view.serving_alive().count() as u32;
            // A new node replaces the lost one, so no spare node is needed.
            let newcomer =
                u32::from(why == DrainReason::IdentityLost && has_replacement(intent, observed, node));
            if others + newcomer < view.max_replicas() {
                return match why {
                    // The pod of a temporary node would be rejected too, or would take its room in a quota.
                    DrainReason::Unreachable if is_pod_rejected(intent, observed, node) => Decision::Nothing,
                    DrainReason::Unreachable => temporary::replace(intent, observed, view, node),
                    _ => Decision::CannotAct(temporary::cannot_rebuild(view, node, false)),
                };
            }
            Decision::Act(vec![Step::Drain { node: node.id, name: node.name.clone(), why }])
        }
        NodeState::Draining => Decision::Wait(format!(
            "other nodes are rebuilding {} of {}",
            counted(node.replicas, "replica"),
            node.name
        )),
        NodeState::Drained => Decision::Act(vec![Step::Remove { node: node.id, name: node.name.clone() }]),
        NodeState::Removed => Decision::Nothing,
    }
}

fn is_pod_rejected(intent: &Intent, observed: &Observed, node: &NodeView) -> bool {
    let seat =
        super::drain::seat_of(intent, observed, &node.name).filter(|seat| observed.pod(seat).is_none());
    let missing = seat.and_then(|seat| observed.overdue_pod(&seat.pool));
    missing.is_some_and(|missing| observed.why_missing(&missing).is_some())
}

fn has_replacement(intent: &Intent, observed: &Observed, node: &NodeView) -> bool {
    let pod = observed.pods.iter().find(|pod| pod.name == node.name);
    pod.is_some_and(|pod| intent.wants(&pod.seat) && !pod.deleting)
}

/// Force-deletes a pod that cannot terminate because its machine is lost. The node must have been
/// removed, so that it cannot return with its old identity, or must never have joined.
fn force_delete_pod(observed: &Observed, view: &ClusterView) -> Option<Step> {
    let stuck = observed.pods.iter().filter(|pod| pod.deleting && observed.is_on_lost_machine(pod));
    let mut unnamed = stuck.filter(|pod| view.node_named(&pod.name).is_none());
    unnamed.find_map(|pod| {
        let node = match pod.identity {
            Identity::Node(node) => Some(node),
            Identity::OtherCluster(_) => return None,
            Identity::NoCluster | Identity::Unknown => claimed_node(observed, &pod.seat),
        };
        let is_removed = node.is_none_or(|node| view.tombstones.contains(&node));
        is_removed.then(|| Step::ForceDeletePod {
            pod: pod.name.clone(),
            uid: pod.uid.clone(),
            node,
            unchecked: false,
        })
    })
}

/// The claim of a declared pod whose volume is only on lost machines. Its node was removed, so its
/// data is not needed.
fn unusable_claim<'a>(intent: &Intent, observed: &'a Observed, view: &ClusterView) -> Option<&'a Claim> {
    let is_ready = |name: &String| observed.machines.get(name).is_some_and(|machine| machine.ready);
    observed.claims.iter().find(|claim| {
        intent.repair.enabled
            && intent.wants(&claim.seat)
            && !claim.deleting
            && claim.cluster == Some(view.cluster)
            && claim.node.is_some_and(|node| view.tombstones.contains(&node))
            && claim.machines.as_ref().is_some_and(|machines| !machines.iter().any(is_ready))
            && view.node_named(&intent.pod_name(&claim.seat)).is_none()
            // A pod on the lost machine is force-deleted first.
            && observed.pod(&claim.seat).is_none_or(|pod| pod.machine.is_none())
    })
}

fn claimed_node(observed: &Observed, seat: &Seat) -> Option<placement::NodeId> {
    observed.claim(seat).and_then(|claim| claim.node)
}
