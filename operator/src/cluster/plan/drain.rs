//! Completes the removal of nodes: drained nodes are removed from the cluster, then their pods are
//! deleted one at a time from the highest ordinal, then their claims according to the policy. A
//! draining node that is declared again is undrained.
//!
//! Every step needs a confirmation from the data plane. A label or a missing response is not
//! enough. If the data plane neither lists a node nor has a tombstone for it, the node is unknown
//! and none of its data is deleted.

use crds::cluster::Retention;
use crds::conditions::Reason;
use placement::NodeState;
use units::counted;

use crate::cluster::intent::Intent;
use crate::cluster::observed::{Identity, Observed, Seat};
use crate::dataplane::ClusterView;

use super::{Decision, Problem, Step};

/// Takes the next step of removing nodes.
pub(super) fn decide(intent: &Intent, observed: &Observed) -> Decision {
    let Some(view) = observed.data.known() else { return Decision::Nothing };
    let mut steps = Vec::new();
    let mut remaining = Vec::new();
    for node in view.nodes.values().filter(|node| node.is_leaving()) {
        // A node without a seat gave its name to a new node, or its pool no longer exists.
        let seat = seat_of(intent, observed, &node.name);
        if seat.is_none() && node.alive {
            continue;
        }
        match (seat.is_some_and(|seat| intent.wants(&seat)), node.state) {
            // An unreachable node is being replaced, and so is a failing disk: `heal` handles them.
            (true, _) if node.alive && !node.disk_failing => {
                steps.push(Step::Undrain { node: node.id, name: node.name.clone() });
            }
            (false, NodeState::Drained) => {
                steps.push(Step::Remove { node: node.id, name: node.name.clone() });
            }
            (false, _) => remaining.push(format!("{} on {}", counted(node.replicas, "replica"), node.name)),
            (true, _) => {}
        }
    }
    if !steps.is_empty() {
        return Decision::Act(steps);
    }
    match remove_surplus_pod(intent, observed, view) {
        Decision::Nothing => {}
        turn => return turn,
    }
    let claims = surplus_claims(intent, observed, view);
    if !claims.is_empty() {
        return Decision::Act(claims);
    }
    if remaining.is_empty() {
        Decision::Nothing
    } else {
        Decision::Wait(format!("{} must be moved", remaining.join(", ")))
    }
}

/// The seat of a node, from its name.
pub(super) fn seat_of(intent: &Intent, observed: &Observed, name: &str) -> Option<Seat> {
    let pods = observed.pods.iter().map(|pod| &pod.seat);
    let claims = observed.claims.iter().map(|claim| &claim.seat);
    let known = pods.chain(claims).find(|seat| intent.pod_name(seat) == name).cloned();
    known.or_else(|| intent.seats().find(|seat| intent.pod_name(seat) == name))
}

/// Deletes the highest pod of a pool, if its node was removed or never joined.
fn remove_surplus_pod(intent: &Intent, observed: &Observed, view: &ClusterView) -> Decision {
    for (pool, set) in &observed.sets {
        let wanted = intent.replicas(pool);
        let surplus =
            observed.pods.iter().find(|pod| pod.seat.pool == *pool && pod.seat.ordinal >= set.replicas);
        if let Some(pod) = surplus {
            return Decision::Wait(format!("{} is terminating", pod.name));
        }
        if set.replicas <= wanted {
            if set.replicas == 0 && intent.pool(pool).is_none() {
                return match reason_to_keep(intent, observed, view, pool) {
                    None => Decision::Act(vec![Step::DeleteStatefulSet { pool: pool.clone() }]),
                    Some(why) => Decision::CannotAct(Problem {
                        reason: Reason::Blocked,
                        message: format!("pool {pool} is not deleted: {why}"),
                    }),
                };
            }
            continue;
        }
        let top = Seat { pool: pool.clone(), ordinal: set.replicas - 1 };
        let name = intent.pod_name(&top);
        if view.node_named(&name).is_some() {
            continue;
        }
        match seat_data(observed, view, &top) {
            SeatData::Unused => {
                let (from, to) = (Some(set.replicas), top.ordinal);
                return Decision::Act(vec![Step::ScaleStatefulSet { pool: pool.clone(), from, to }]);
            }
            SeatData::Unknown(why) => {
                return Decision::CannotAct(Problem {
                    reason: Reason::Blocked,
                    message: format!("{name} is not deleted: {why}"),
                });
            }
        }
    }
    Decision::Nothing
}

/// Why a pool without pods is still needed, or none. Its `StatefulSet` is the only source of the
/// template for its pods.
fn reason_to_keep(intent: &Intent, observed: &Observed, view: &ClusterView, pool: &str) -> Option<String> {
    let of_pool = |name: &str| seat_of(intent, observed, name).is_some_and(|seat| seat.pool == pool);
    if let Some(node) = view.nodes.values().find(|node| of_pool(&node.name)) {
        return Some(format!("node {} belongs to it and is still in the cluster", node.name));
    }
    let seats = observed.claims.iter().map(|claim| &claim.seat).filter(|seat| seat.pool == pool);
    seats.map(|seat| seat_data(observed, view, seat)).find_map(|holds| match holds {
        SeatData::Unused => None,
        SeatData::Unknown(why) => Some(why),
    })
}

enum SeatData {
    Unused,
    Unknown(String),
}

/// Whether a seat may have data that is still needed. No current node has the name of the seat.
fn seat_data(observed: &Observed, view: &ClusterView, seat: &Seat) -> SeatData {
    let identity = observed.pod(seat).map(|pod| pod.identity);
    let node = match identity {
        Some(Identity::NoCluster) => None,
        Some(Identity::Node(node)) => Some(node),
        Some(Identity::OtherCluster(cluster)) => {
            return SeatData::Unknown(format!("it holds data of cluster {cluster}"));
        }
        Some(Identity::Unknown) | None => observed.claim(seat).and_then(|claim| claim.node),
    };
    match node {
        None => SeatData::Unused,
        Some(node) if view.tombstones.contains(&node) => SeatData::Unused,
        Some(node) => SeatData::Unknown(format!(
            "it has the data of node {node}, which the cluster neither lists nor has removed"
        )),
    }
}

/// Deletes the claims of seats that are not declared and have no pod, if the policy allows it. The
/// claim of a temporary node is always deleted, because no one has declared it.
fn surplus_claims(intent: &Intent, observed: &Observed, view: &ClusterView) -> Vec<Step> {
    let gone = observed.claims.iter().filter(|claim| {
        (intent.claims_when_scaled == Retention::Delete || claim.temporary)
            && !claim.deleting
            && !intent.wants(&claim.seat)
            && claim.seat.ordinal >= observed.replicas(&claim.seat.pool)
            && observed.pod(&claim.seat).is_none()
            // A claim with the label of another cluster must not be deleted.
            && claim.cluster == Some(view.cluster)
            && view.node_named(&intent.pod_name(&claim.seat)).is_none()
            && claim.node.is_none_or(|node| view.tombstones.contains(&node))
    });
    gone.map(|claim| Step::DeleteClaim {
        claim: claim.name.clone(),
        uid: claim.uid.clone(),
        node: claim.node,
        unchecked: false,
    })
    .collect()
}
