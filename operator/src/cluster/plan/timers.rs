//! Measures how long nodes have been in states that only count if they last.
//!
//! The timers are in the notes. So they outlast a new pod, a new metadata leader and a restart of the operator.

use std::collections::BTreeMap;

use uuid::Uuid;

use crate::cluster::intent::Intent;
use crate::cluster::observed::{ObservedCluster, Pod, Seat, Timers};
use crate::dataplane::NodeView;

/// The timers to record after this reconcile. While the cluster does not respond, none starts or ends.
pub fn timers(intent: &Intent, observed: &ObservedCluster) -> Timers {
    let recorded = &observed.recorded.timers;
    let Some(view) = observed.data.known() else {
        return if intent.hibernate { Timers::default() } else { recorded.clone() };
    };
    let mut timers = Timers::default();
    for node in view.nodes.values() {
        let Some(seat) = intent.seat_of(&node.name) else { continue };
        let since =
            |recorded: &BTreeMap<Uuid, i64>| (node.id.0, *recorded.get(&node.id.0).unwrap_or(&observed.now));
        if let Some(seconds) = out_of_service_for(observed, &seat, node) {
            let (id, seen) = since(&recorded.not_serving);
            // The cluster may have seen it earlier than the operator, but a fence ends with a new pod.
            let began = observed
                .now
                .saturating_sub_unsigned(seconds)
                .max(observed.pod(&seat).map_or(seen, |pod| pod.created));
            timers.not_serving.insert(id, seen.min(began));
        }
        timers
            .machine_closed
            .extend(is_machine_closed(observed, &seat).then(|| since(&recorded.machine_closed)));
    }
    timers
}

/// For how many seconds a node has neither served clients nor caught up. None: it does.
pub(super) fn out_of_service_for(observed: &ObservedCluster, seat: &Seat, node: &NodeView) -> Option<u64> {
    let seen = seen_out_of_service_for(observed, node);
    // The operator may have been down itself.
    is_out_of_service(observed, seat, node).then_some(seen.max(node.unreachable_seconds))
}

/// The part of that time which the operator has seen. It does not include a fence.
pub(super) fn seen_out_of_service_for(observed: &ObservedCluster, node: &NodeView) -> u64 {
    elapsed(observed, observed.recorded.timers.not_serving.get(&node.id.0))
}

/// For how many seconds the machine of a node would not have accepted its pod again. None: it would.
pub(super) fn machine_closed_for(observed: &ObservedCluster, seat: &Seat) -> Option<u64> {
    let node = observed.claim(seat).and_then(|claim| claim.node);
    let since = node.and_then(|node| observed.recorded.timers.machine_closed.get(&node.0));
    is_machine_closed(observed, seat).then(|| elapsed(observed, since))
}

fn elapsed(observed: &ObservedCluster, since: Option<&i64>) -> u64 {
    since.map_or(0, |since| u64::try_from(observed.now - since).unwrap_or(0))
}

fn is_out_of_service(observed: &ObservedCluster, seat: &Seat, node: &NodeView) -> bool {
    let catches_up =
        |pod: &Pod| node.entries_behind > 0 && pod.problem.is_empty() && !pod.has_lost_readiness();
    let is_in_service = observed.pod(seat).is_some_and(|pod| {
        node.alive && !pod.deleting && !observed.is_on_lost_machine(pod) && (pod.ready || catches_up(pod))
    });
    // A fence only excuses a pod that could start its process again.
    let is_fenced = |pod: &Pod| pod.fenced && !pod.deleting && !observed.is_on_lost_machine(pod);
    !is_in_service && !observed.pod(seat).is_some_and(is_fenced)
}

/// Whether the machine of a seat would not accept its pod again.
pub(super) fn is_machine_closed(observed: &ObservedCluster, seat: &Seat) -> bool {
    observed
        .machine_of(seat)
        .is_some_and(|machine| machine.cordoned || machine.unselected_by.contains(&seat.pool))
}
