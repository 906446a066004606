//! Creates a cluster once, or restarts it from existing claims.
//!
//! One claim is marked before any pod starts, and the cluster is only ever created on the pod of
//! that claim. So every operator at any time chooses the same pod, and a claim with data is never
//! overwritten. A cluster that has existed is not created again, even if all its volumes are lost:
//! an empty cluster in its place would hide the loss.

use std::collections::BTreeSet;

use crds::conditions::Reason;
use placement::NodeId;

use crate::cluster::intent::Intent;
use crate::cluster::observed::{Claim, Identity, NodeRecord, ObservedCluster, Pod, Seat};
use crate::dataplane::DataPlane;

use super::{Decision, MAX_LISTED_NODES, Problem, Step, claim_size, declared_volume};

/// If the meta group has no leader for this many seconds while all remaining nodes run, it has lost
/// its majority.
const ELECTION_SECONDS: i64 = 60;

/// Starts missing pods until the data plane responds, and then waits until the meta group has all
/// its voters.
pub(super) fn decide(intent: &Intent, observed: &ObservedCluster) -> Decision {
    if let Some(problem) = find_foreign_data(observed) {
        return Decision::Block(problem);
    }
    match &observed.data {
        DataPlane::Known(_) => await_first_nodes(intent, observed),
        DataPlane::Unknown | DataPlane::Uninitialised => match observed.was_created() {
            true => restart_nodes(intent, observed),
            false => bootstrap(intent, observed),
        },
    }
}

/// Creates what a seat lacks for its pod. Without the spec of its pool, only an existing `StatefulSet` can start.
pub(super) fn start_node(
    intent: &Intent,
    observed: &ObservedCluster,
    seat: &Seat,
    own: NodeRecord,
) -> Vec<Step> {
    let mut steps = Vec::new();
    let pool = intent.pool(&seat.pool);
    if let Some(pool) = pool.filter(|_| observed.claim(seat).is_none()) {
        let first = !observed.was_created() && first_seat(intent, observed).as_ref() == Some(seat);
        steps.push(Step::CreateClaim {
            seat: seat.clone(),
            claim: intent.claim_name(seat),
            size: claim_size(pool, observed),
            declared: declared_volume(pool, observed),
            first,
        });
    }
    match observed.sets.get(seat) {
        None if pool.is_some() => {
            steps.push(Step::CreateStatefulSet { seat: seat.clone(), name: intent.set_name(seat), own });
        }
        Some(set) if set.replicas != 1 => {
            steps.push(Step::ScaleStatefulSet { seat: seat.clone(), name: intent.set_name(seat), to: 1 });
        }
        _ => {}
    }
    steps
}

/// The seats of a new cluster.
fn initial_seats(intent: &Intent) -> BTreeSet<Seat> {
    intent.pools.iter().flat_map(|pool| Seat::of_pool(&pool.name, pool.replicas)).collect()
}

/// The seat on which the cluster is created.
fn first_seat(intent: &Intent, observed: &ObservedCluster) -> Option<Seat> {
    let marked = observed.claims.iter().find(|claim| claim.first);
    marked.map(|claim| claim.seat.clone()).or_else(|| initial_seats(intent).pop_first())
}

fn find_foreign_data(observed: &ObservedCluster) -> Option<Problem> {
    observed.pods.iter().find_map(|pod| match pod.identity {
        Identity::OtherCluster(cluster) => Some(Problem {
            reason: Reason::Blocked,
            message: format!(
                "{} holds data of another cluster, {cluster}: give it an empty claim, or set the label \
                 kv.trilith.dev/cluster-id of all claims to that id",
                pod.name
            ),
        }),
        _ => None,
    })
}

/// Creates a cluster that never existed: claims, pods, then one `init`. The spec may still change
/// in any way, because there is no data to lose.
fn bootstrap(intent: &Intent, observed: &ObservedCluster) -> Decision {
    let Some(first) = first_seat(intent, observed) else { return Decision::Nothing };
    let seats = initial_seats(intent);
    let marked = observed.claims.iter().find(|claim| claim.first);
    if let Some(claim) = marked.filter(|claim| !seats.contains(&claim.seat)) {
        return Decision::Block(Problem {
            reason: Reason::Blocked,
            message: format!(
                "the cluster should be created on claim {}, but the spec no longer declares its pod: delete the \
                 claim if you do not need its data",
                claim.name
            ),
        });
    }
    let surplus = observed.sets.keys().filter(|seat| !seats.contains(seat));
    let mut steps: Vec<Step> =
        seats.iter().flat_map(|seat| start_node(intent, observed, seat, NodeRecord::default())).collect();
    steps.extend(surplus.map(|seat| Step::DeleteStatefulSet {
        seat: seat.clone(),
        name: intent.set_name(seat),
        unchecked: false,
    }));
    if !steps.is_empty() {
        return Decision::Act(steps);
    }
    let rescued = super::roll::restart_stuck_pods(intent, observed);
    if !matches!(rescued, Decision::Nothing) {
        return rescued;
    }
    if let (None, Some(claim)) = (marked, observed.claim(&first)) {
        // A claim that was created for this resource and never used can be marked. Any other claim
        // existed before and must not be overwritten.
        return match claim.cluster == Some(intent.uid) {
            true => Decision::Act(vec![Step::MarkClaim { claim: claim.name.clone() }]),
            false => Decision::Block(Problem {
                reason: Reason::Blocked,
                message: format!(
                    "claim {} existed before the cluster and its content is unknown: delete it, or add the \
                     labels of a claim with data",
                    claim.name
                ),
            }),
        };
    }
    // If a quota admits only two pods, neither of their nodes could restart to make room for the third.
    if let Some(seat) = seats.iter().find(|seat| observed.pod(seat).is_none()) {
        let restarts = super::roll::restart_unused_pods(intent, observed);
        return match restarts.is_empty() {
            true => Decision::Wait(format!("{} does not exist yet", intent.pod_name(seat))),
            false => Decision::Act(restarts),
        };
    }
    match observed.pod(&first) {
        Some(pod) if pod.identity == Identity::NoCluster => {
            Decision::Act(vec![Step::Init { pod: pod.name.clone() }])
        }
        Some(pod) if !pod.problem.is_empty() => {
            Decision::Wait(format!("{} does not start: {}", pod.name, pod.problem))
        }
        _ => Decision::Wait(format!("{} does not respond yet", intent.pod_name(&first))),
    }
}

/// The cluster exists, but the meta group does not respond. Every claim with data gets its pod, and
/// nothing else changes.
fn restart_nodes(intent: &Intent, observed: &ObservedCluster) -> Decision {
    if let Some(problem) = find_lost_volumes(intent, observed) {
        return Decision::Block(problem);
    }
    let seats = seats_with_data(intent, observed);
    let mut steps: Vec<Step> =
        seats.iter().flat_map(|seat| start_node(intent, observed, seat, NodeRecord::default())).collect();
    // A new pod may have taken the room of a node while that restarted, on its machine or in a quota.
    let lacks_room = |seat: &Seat| match observed.pod(seat) {
        Some(pod) => pod.is_unschedulable() && !observed.is_stranded(pod),
        None => observed.overdue_pod(&seat.pool).is_some(),
    };
    if seats.iter().any(lacks_room) {
        let others = observed.sets.iter().filter(|(seat, set)| set.replicas > 0 && !seats.contains(seat));
        steps.extend(others.map(|(seat, _)| Step::ScaleStatefulSet {
            seat: seat.clone(),
            name: intent.set_name(seat),
            to: 0,
        }));
    }
    if !steps.is_empty() {
        return Decision::Act(steps);
    }
    let rescued = super::roll::restart_stuck_pods(intent, observed);
    if !matches!(rescued, Decision::Nothing) {
        return rescued;
    }
    if observed.is_operator_cut_off() {
        let message =
            "the pods are ready, but the operator cannot reach them: `Available` has the error".to_owned();
        return Decision::Block(Problem { reason: Reason::Unreachable, message });
    }
    let hint = undeclared_pool_hint(intent, observed);
    let members = || observed.pods.iter().filter(|pod| observed.has_member_data(&pod.seat));
    let lacks_machine = |pod: &Pod| observed.is_on_lost_machine(pod) || observed.is_stranded(pod);
    // A survivor may be slow to respond, so it is not named if lost machines explain the outage.
    let is_explained = members().filter(|pod| lacks_machine(pod)).count() * 2 >= members().count();
    let is_lost = |pod: &&Pod| {
        let is_late =
            pod.is_overdue(observed.now, intent.update.timeout) && !pod.is_starting() && !pod.fenced;
        let is_silent = is_late && (pod.problem.is_empty() || pod.is_unschedulable());
        !pod.responds() && (lacks_machine(pod) || (is_silent && !is_explained))
    };
    let lost = members().filter(is_lost).map(|pod| pod.name.as_str());
    match Problem::failing_member(observed).or_else(|| Problem::lost_majority(observed, lost)) {
        Some(problem) => Decision::Block(Problem { message: problem.message + &hint, ..problem }),
        None => Decision::Wait(format!("no majority of the nodes responds yet{hint}")),
    }
}

/// The problem if too few volumes are left for the cluster to start. Pods with new, empty volumes do
/// not count, and neither do the claims of removed nodes.
fn find_lost_volumes(intent: &Intent, observed: &ObservedCluster) -> Option<Problem> {
    let members: Vec<(NodeId, &str)> = seated_members(observed).collect();
    let lost: Vec<&str> =
        members.iter().filter(|(node, _)| !observed.has_data_of(*node)).map(|(_, name)| *name).collect();
    // If the claims are older than the `KVCluster`, only the spec suggests how many nodes there were.
    let (expected, left) = match members.len() {
        0 => {
            (intent.nodes() as usize, observed.claims.iter().filter(|claim| claim.member().is_some()).count())
        }
        all => (all, all - lost.len()),
    };
    // The lost nodes may have been the majority of the meta group, which has fewer members.
    let has_waited = || {
        let nodes = observed.pods.iter().filter(|pod| matches!(pod.identity, Identity::Node(_)));
        let since = observed.recorded.unavailable_since;
        nodes.filter(|pod| pod.has_run_for(ELECTION_SECONDS, observed.now)).count() >= left
            && since.is_some_and(|since| observed.now - since > ELECTION_SECONDS)
    };
    let is_certain = left == 0 || (!members.is_empty() && left * 2 <= expected);
    if !is_certain && (left >= expected || !has_waited()) {
        return None;
    }
    let named = if lost.is_empty() { String::new() } else { format!(" (lost: {})", lost.join(", ")) };
    let advice = match left {
        0 => {
            "restore all of them from volume snapshots; or, to start again, delete this KVCluster and its claims, and \
             create it again"
        }
        _ => {
            "bring the others back; if they are lost for good, continue from these with `trilith cluster recover \
             --metadata`, as in the runbook"
        }
    };
    let message = format!(
        "the volumes of {left} of {expected} nodes are left{named}, which is not enough for a quorum: {advice}"
    );
    Some(Problem { reason: Reason::VolumesMissing, message })
}

/// Names the nodes that could not start after hibernation. An autoscaler removes the machines of local volumes
/// once they have no pods.
pub(super) fn lost_while_hibernating(observed: &ObservedCluster) -> Option<Problem> {
    let lacks_machine = |node: NodeId| {
        let claim = observed.claims.iter().find(|claim| claim.node == Some(node));
        claim.is_some_and(|claim| claim.is_local && claim.machines.as_ref().is_some_and(BTreeSet::is_empty))
    };
    let lost =
        seated_members(observed).filter(|(node, _)| !observed.has_data_of(*node) || lacks_machine(*node));
    let names: Vec<&str> = lost.map(|(_, name)| name).take(MAX_LISTED_NODES).collect();
    (!names.is_empty()).then(|| Problem {
        reason: Reason::VolumesMissing,
        message: format!(
            "the volume or its machine no longer exists for {}: set hibernate to Disabled, so that the other nodes \
             can rebuild the replicas",
            names.join(", ")
        ),
    })
}

/// The recorded nodes, without those that gave their names to new ones and are listed as `NAME~ID`.
fn seated_members(observed: &ObservedCluster) -> impl Iterator<Item = (NodeId, &str)> {
    let members = observed.recorded.members.iter().filter(|(_, name)| !name.contains('~'));
    members.map(|(node, name)| (*node, name.as_str()))
}

/// A hint for claims with data of a pool that is not declared and has no `StatefulSet`: the
/// operator has no template for its pods.
fn undeclared_pool_hint(intent: &Intent, observed: &ObservedCluster) -> String {
    let unknown = |pool: &str| intent.pool(pool).is_none() && !observed.templates.contains_key(pool);
    let claim = observed.claims.iter().find(|claim| claim.member().is_some() && unknown(&claim.seat.pool));
    claim.map_or_else(String::new, |claim| {
        format!(
            "; claim {} may have the data of a node: to use it, declare pool {} again",
            claim.name, claim.seat.pool
        )
    })
}

/// The meta group responds. Waits until it has all its voters.
fn await_first_nodes(intent: &Intent, observed: &ObservedCluster) -> Decision {
    let Some(view) = observed.data.known() else { return Decision::Nothing };
    // Only while the first nodes join. Later, a missing voter is replaced like any node.
    let young = view.tables.is_empty() && view.nodes.values().all(|node| !node.is_leaving());
    let joined = view.nodes.len() as u32;
    let awaited = intent.nodes().min(observed.sets.values().map(|set| set.replicas).sum());
    let joining = observed.pods.iter().any(|pod| pod.can_join() && view.node_named(&pod.name).is_none());
    if young && joining && joined < awaited {
        return Decision::Wait(format!("{joined} of {awaited} nodes have joined"));
    }
    if young && !view.has_all_meta_voters() && view.nodes.values().all(|node| node.alive) {
        return Decision::Wait("the meta group does not have all its voters yet".to_owned());
    }
    Decision::Nothing
}

/// The seats that may have the data of a node. A removed node leaves its label on a claim that is kept, and a
/// node that has just joined has none yet.
fn seats_with_data(intent: &Intent, observed: &ObservedCluster) -> BTreeSet<Seat> {
    let members = &observed.recorded.members;
    let is_needed = |claim: &&Claim| {
        members.is_empty() && !claim.deleting && (claim.node.is_none() || claim.member().is_some())
    };
    let claimed = observed.claims.iter().filter(is_needed).map(|claim| &claim.seat);
    let started = observed.sets.iter().filter(|(seat, set)| {
        set.own.placement.is_none()
            || observed.has_member_data(seat)
            || observed.pod(seat).is_some_and(Pod::responds)
    });
    let recorded = members.values().filter_map(|name| intent.seat_of(name));
    claimed.chain(started.map(|(seat, _)| seat)).cloned().chain(recorded).collect()
}
