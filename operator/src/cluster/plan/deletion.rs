//! Deletes a cluster. If the retention policy deletes data, a finalizer keeps the resource until
//! the data is gone. Otherwise there is no finalizer, and Kubernetes deletes the owned objects.

use crate::cluster::objects::names;
use crate::cluster::observed::ObservedCluster;

use super::Step;

/// The next steps of the deletion. The data plane is not asked, because an unreachable cluster must
/// be deletable too.
pub(super) fn steps(cluster: &str, observed: &ObservedCluster, delete_claims: bool) -> Vec<Step> {
    if !delete_claims {
        return vec![Step::ConfirmDeletion];
    }
    let sets = observed.sets.keys().map(|seat| Step::DeleteStatefulSet {
        seat: seat.clone(),
        name: names::stateful_set(cluster, &seat.pool, seat.ordinal),
        unchecked: true,
    });
    let sets: Vec<Step> = sets.collect();
    if !sets.is_empty() {
        return sets;
    }
    let claims: Vec<Step> = observed
        .claims
        .iter()
        .filter(|claim| !claim.deleting)
        .map(|claim| Step::delete_claim(claim, true))
        .collect();
    // Kubernetes keeps each claim until its pod is gone. A pod on a lost machine would never
    // terminate, so it is force-deleted.
    let stuck = observed.pods.iter().filter(|pod| pod.deleting && observed.is_on_lost_machine(pod));
    let force_deleted = stuck.map(|pod| Step::ForceDeletePod {
        pod: pod.name.clone(),
        uid: pod.uid.clone(),
        node: None,
        unchecked: true,
    });
    let steps: Vec<Step> = claims.into_iter().chain(force_deleted).collect();
    if !steps.is_empty() {
        return steps;
    }
    if observed.claims.is_empty() && observed.pods.is_empty() {
        return vec![Step::ConfirmDeletion];
    }
    Vec::new()
}
