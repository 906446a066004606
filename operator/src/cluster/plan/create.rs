//! Creates a cluster once, or restarts it from existing claims.
//!
//! One claim is marked before any pod starts, and the cluster is only ever created on the pod of
//! that claim. So every operator at any time chooses the same pod, and a claim with data is never
//! overwritten. A cluster that has existed is not created again, even if all its volumes are lost:
//! an empty cluster in its place would hide the loss.

use std::collections::BTreeMap;

use crds::conditions::Reason;

use crate::cluster::intent::Intent;
use crate::cluster::observed::{Claim, Identity, Observed, Seat};
use crate::dataplane::DataPlane;

use super::{Decision, Problem, Step};

/// If the meta group has no leader for this many seconds while all remaining nodes run, it has lost
/// its majority.
const ELECTION_SECONDS: i64 = 60;

/// Starts missing pods until the data plane responds, and then waits until the meta group has all
/// its voters.
pub(super) fn decide(intent: &Intent, observed: &Observed) -> Decision {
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

/// Joins pods that belong to no cluster, if their names are free.
pub(super) fn join(intent: &Intent, observed: &Observed) -> Vec<Step> {
    let Some(view) = observed.data.known() else { return Vec::new() };
    let joining = observed.pods.iter().filter(|pod| {
        pod.identity == Identity::NoCluster
            && !pod.deleting
            && intent.wants(&pod.seat)
            // The name of a leaving node is free if the node is unreachable: the data plane gives
            // the name to the new node.
            && view.node_named(&pod.name).is_none_or(|holder| holder.is_leaving() && !holder.alive)
    });
    joining.map(|pod| Step::Join { pod: pod.name.clone() }).collect()
}

fn find_foreign_data(observed: &Observed) -> Option<Problem> {
    observed.pods.iter().find_map(|pod| match pod.identity {
        Identity::OtherCluster(cluster) => Some(Problem {
            reason: Reason::Blocked,
            message: format!(
                "{} holds data of another cluster, {cluster}: give it an empty claim, or declare that cluster",
                pod.name
            ),
        }),
        _ => None,
    })
}

/// Creates a cluster that never existed: claims, pods, then one `init`. The spec may still change
/// in any way, because there is no data to lose.
fn bootstrap(intent: &Intent, observed: &Observed) -> Decision {
    let Some(lowest) = intent.seats().min() else { return Decision::Nothing };
    let marked = observed.claims.iter().find(|claim| claim.first);
    if let Some(claim) = marked.filter(|claim| !intent.wants(&claim.seat)) {
        return Decision::Block(Problem {
            reason: Reason::Blocked,
            message: format!(
                "the cluster should be created on claim {}, but the spec no longer declares its pod: delete the \
                 claim if you do not need its data",
                claim.name
            ),
        });
    }
    let first = marked.map_or(lowest, |claim| claim.seat.clone());
    let mut steps = missing_claims(intent, observed, intent.seats(), Some(&first));
    steps.extend(set_sizes(intent, observed, &declared_sizes(intent, observed)));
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
    if let Some(seat) = intent.seats().find(|seat| observed.pod(seat).is_none()) {
        let restarts = super::roll::restart_unused_pods(intent, observed);
        return match restarts.is_empty() {
            true => Decision::Wait(format!("{} does not exist yet", intent.pod_name(&seat))),
            false => Decision::Act(restarts),
        };
    }
    if let Some(decision) = super::spread::move_unused_pod(intent, observed) {
        return decision;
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
fn restart_nodes(intent: &Intent, observed: &Observed) -> Decision {
    if let Some(problem) = find_lost_volumes(observed) {
        return Decision::Block(problem);
    }
    let held = claimed_sizes(observed);
    let stopped = observed.sets.values().all(|set| set.replicas == 0);
    let sizes =
        if stopped { all_sizes(intent, observed, held) } else { unstarted_sizes(intent, observed, held) };
    let seats = sizes.iter().flat_map(|(pool, replicas)| Seat::of_pool(pool, *replicas)).collect::<Vec<_>>();
    let mut steps = missing_claims(intent, observed, seats.into_iter(), None);
    steps.extend(set_sizes(intent, observed, &sizes));
    if !steps.is_empty() {
        return Decision::Act(steps);
    }
    let rescued = super::roll::restart_stuck_pods(intent, observed);
    if !matches!(rescued, Decision::Nothing) {
        return rescued;
    }
    Decision::Wait(format!("no majority of the nodes responds yet{}", undeclared_pool_hint(intent, observed)))
}

/// The problem if too few volumes are left for the cluster to start. Pods with new, empty volumes do
/// not count, and neither do the claims of removed nodes. A node that gave its name to a new one, and is
/// listed as `NAME~ID`, is not counted beside it.
fn find_lost_volumes(observed: &Observed) -> Option<Problem> {
    let mut members = observed.recorded.members.clone();
    members.retain(|_, name| !name.contains('~'));
    let lost: Vec<&str> =
        members.iter().filter(|(id, _)| !observed.has_data_of(**id)).map(|(_, name)| name.as_str()).collect();
    // If the claims are older than the `KVCluster`, only they show how many nodes there were.
    let (expected, left) = match members.len() {
        0 => (
            claimed_sizes(observed).values().sum::<u32>() as usize,
            observed.claims.iter().filter(|claim| claim.member().is_some()).count(),
        ),
        all => (all, all - lost.len()),
    };
    // The lost nodes may have been the majority of the meta group, which has fewer members.
    let has_waited = || {
        let nodes = observed.pods.iter().filter(|pod| matches!(pod.identity, Identity::Node(_)));
        let since = observed.recorded.unavailable_since;
        nodes.filter(|pod| pod.has_run_for(ELECTION_SECONDS, observed.now)).count() >= left
            && since.is_some_and(|since| observed.now - since > ELECTION_SECONDS)
    };
    if left * 2 > expected && (lost.is_empty() || !has_waited()) {
        return None;
    }
    let named = if lost.is_empty() { String::new() } else { format!(" (lost: {})", lost.join(", ")) };
    Some(Problem {
        reason: Reason::VolumesMissing,
        message: format!(
            "the volumes of {left} of {expected} nodes are left{named}, which is not enough for a quorum: restore \
             the others from volume snapshots; or, to start again without the data, delete this KVCluster and its \
             claims, and create it again"
        ),
    })
}

/// A hint for claims with data of a pool that is not declared and has no `StatefulSet`: the
/// operator has no template for its pods.
fn undeclared_pool_hint(intent: &Intent, observed: &Observed) -> String {
    let unknown = |pool: &str| intent.pool(pool).is_none() && !observed.sets.contains_key(pool);
    let claim = observed.claims.iter().find(|claim| claim.member().is_some() && unknown(&claim.seat.pool));
    claim.map_or_else(String::new, |claim| {
        format!(
            "; claim {} may have the data of a node: to use it, declare pool {} again",
            claim.name, claim.seat.pool
        )
    })
}

/// The meta group responds. Waits until it has all its voters.
fn await_first_nodes(intent: &Intent, observed: &Observed) -> Decision {
    let Some(view) = observed.data.known() else { return Decision::Nothing };
    // Only while the first nodes join. Later, `heal` handles a missing voter.
    let young = view.tables.is_empty() && view.nodes.values().all(|node| !node.is_leaving());
    let joined = view.nodes.len() as u32;
    let awaited = intent.nodes().min(observed.sets.values().map(|set| set.replicas).sum());
    let joining = observed.pods.iter().any(|pod| {
        pod.identity == Identity::NoCluster && intent.wants(&pod.seat) && view.node_named(&pod.name).is_none()
    });
    if young && joining && joined < awaited {
        return Decision::Wait(format!("{joined} of {awaited} nodes have joined"));
    }
    if young && !view.has_all_meta_voters() && view.nodes.values().all(|node| node.alive) {
        return Decision::Wait("the meta group does not have all its voters yet".to_owned());
    }
    Decision::Nothing
}

/// Creates the missing claims of these seats.
pub(super) fn missing_claims(
    intent: &Intent,
    observed: &Observed,
    seats: impl Iterator<Item = Seat>,
    first: Option<&Seat>,
) -> Vec<Step> {
    let missing = seats.filter(|seat| observed.claim(seat).is_none());
    missing
        .map(|seat| Step::CreateClaim {
            claim: intent.claim_name(&seat),
            size: intent.pool(&seat.pool).map_or(0, |pool| pool.storage),
            first: first == Some(&seat),
            seat,
        })
        .collect()
}

/// The number of pods for each pool when all pods are stopped: enough for all claims with data and
/// for the declared replicas.
fn all_sizes(intent: &Intent, observed: &Observed, held: BTreeMap<String, u32>) -> BTreeMap<String, u32> {
    let mut sizes = held;
    for (pool, replicas) in declared_sizes(intent, observed) {
        let size = sizes.entry(pool).or_default();
        *size = replicas.max(*size);
    }
    sizes
}

/// The same when some pods are running: for declared pools without pods, whose start was
/// interrupted, and for pools that were scaled below the number of their nodes.
fn unstarted_sizes(
    intent: &Intent,
    observed: &Observed,
    held: BTreeMap<String, u32>,
) -> BTreeMap<String, u32> {
    let sizes = all_sizes(intent, observed, held.clone()).into_iter();
    let lacking = sizes.filter_map(|(pool, all)| {
        let (wanted, present) = (intent.replicas(&pool), observed.replicas(&pool));
        let needed = wanted.min(held.get(&pool).copied().unwrap_or(0));
        match present {
            0 if wanted > 0 => Some((pool, all)),
            _ if present < needed => Some((pool, needed)),
            _ => None,
        }
    });
    lacking.collect()
}

/// The declared number of pods for each pool. Pools that are not in the spec get 0.
fn declared_sizes(intent: &Intent, observed: &Observed) -> BTreeMap<String, u32> {
    let gone = observed.sets.keys().map(|pool| (pool.clone(), 0));
    gone.chain(intent.pools.iter().map(|pool| (pool.name.clone(), pool.replicas))).collect()
}

/// The number of pods for each pool so that every claim with data has a pod.
fn claimed_sizes(observed: &Observed) -> BTreeMap<String, u32> {
    let mut sizes = BTreeMap::new();
    let members = &observed.recorded.members;
    // A removed node leaves its label on a claim that is kept.
    let is_needed =
        |claim: &&Claim| claim.member().is_some_and(|node| members.is_empty() || members.contains_key(&node));
    for claim in observed.claims.iter().filter(is_needed) {
        let size = sizes.entry(claim.seat.pool.clone()).or_insert(0);
        *size = (*size).max(claim.seat.ordinal + 1);
    }
    sizes
}

/// Scales pools to these sizes. Pools that are not declared come first: if the operator is
/// interrupted, the state of the declared pools shows that their start is not complete.
fn set_sizes(intent: &Intent, observed: &Observed, sizes: &BTreeMap<String, u32>) -> Vec<Step> {
    let known =
        sizes.iter().filter(|(pool, _)| observed.sets.contains_key(*pool) || intent.pool(pool).is_some());
    let (declared, undeclared): (Vec<_>, Vec<_>) = known.partition(|(pool, _)| intent.pool(pool).is_some());
    undeclared
        .into_iter()
        .chain(declared)
        .filter_map(|(pool, to)| {
            let from = observed.sets.get(pool).map(|set| set.replicas);
            (from != Some(*to)).then(|| Step::ScaleStatefulSet { pool: pool.clone(), from, to: *to })
        })
        .collect()
}
