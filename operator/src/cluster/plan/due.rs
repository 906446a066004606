//! Finds the pods that have to restart.

use super::timers::machine_closed_for;
use crate::cluster::intent::Intent;
use crate::cluster::observed::{ObservedCluster, Pod, RestartRequests, Seat};
use crate::dataplane::ClusterView;

pub(super) fn due_pods<'a>(
    intent: &'a Intent,
    observed: &'a ObservedCluster,
) -> impl Iterator<Item = &'a Pod> {
    outdated(intent, observed).chain(updated(intent, observed)).filter(|pod| is_due(intent, observed, pod))
}

/// Whether a pod has to restart: for a changed spec, on request, or to move to a machine that its pool selects.
pub(super) fn is_due(intent: &Intent, observed: &ObservedCluster, pod: &Pod) -> bool {
    intent.pool(&pod.seat.pool).is_some_and(|pool| pool.inputs != pod.inputs)
        || is_restart_requested(intent, observed, pod)
        || (intent.repair.enabled && pod.ready && has_lost_its_labels(intent, observed, &pod.seat))
}

pub(super) fn outdated<'a>(
    intent: &'a Intent,
    observed: &'a ObservedCluster,
) -> impl Iterator<Item = &'a Pod> {
    observed.pods.iter().filter(|pod| {
        observed.sets.contains_key(&pod.seat)
            && !observed.is_removed(&pod.seat)
            && intent.pool(&pod.seat.pool).is_some_and(|pool| pool.inputs != pod.inputs)
    })
}

pub(super) fn updated<'a>(
    intent: &'a Intent,
    observed: &'a ObservedCluster,
) -> impl Iterator<Item = &'a Pod> {
    observed.pods.iter().filter(|pod| {
        observed.sets.contains_key(&pod.seat)
            && intent.pool(&pod.seat.pool).is_some_and(|pool| pool.inputs == pod.inputs)
    })
}

/// Whether a restart was requested since the pod was created.
pub(super) fn is_restart_requested(intent: &Intent, observed: &ObservedCluster, pod: &Pod) -> bool {
    let is_new = |request: Option<&String>, last: Option<&String>| request.is_some() && request != last;
    let RestartRequests { cluster, kubectl } = &pod.restarts;
    let by_kubectl = observed.sets.get(&pod.seat).and_then(|set| set.restarted_at.as_ref());
    is_new(intent.restarted_at.as_ref(), cluster.as_ref()) || is_new(by_kubectl, kubectl.as_ref())
}

/// Whether the pool of a node has not selected its machine for `repair.delay`. A label may be missing only briefly.
pub(super) fn has_lost_its_labels(intent: &Intent, observed: &ObservedCluster, seat: &Seat) -> bool {
    observed.machine_of(seat).is_some_and(|machine| machine.unselected_by.contains(&seat.pool))
        && machine_closed_for(observed, seat).is_some_and(|seconds| seconds >= intent.repair.delay)
}

/// Whether a pod waits for its image or a machine, and the settings for its start have changed since.
pub(super) fn can_retry_start(intent: &Intent, pod: &Pod) -> bool {
    (pod.lacks_image || pod.is_unschedulable()) && pod.start != intent.start
}

/// Whether a pod is not waited for: it runs no node of the cluster, and is not about to.
pub(super) fn is_absent(intent: &Intent, observed: &ObservedCluster, view: &ClusterView, pod: &Pod) -> bool {
    let is_idle = pod.is_overdue(observed.now, intent.update.timeout)
        || pod.is_unschedulable()
        || observed.is_on_lost_machine(pod)
        || !observed.sets.contains_key(&pod.seat);
    is_idle && view.node_named(&pod.name).is_none() && !pod.responds()
}
