//! The reasons for which a pod restarts although it has the declared template.

use super::timers::machine_closed_for;
use crate::cluster::intent::Intent;
use crate::cluster::observed::{ObservedCluster, Pod, RestartRequests, Seat};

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
