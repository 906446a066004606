//! Deletes the objects of nodes that were removed, or never joined.
//!
//! Every step needs a confirmation from the data plane. A label or a missing response is not enough. If the
//! data plane neither lists a node nor has a tombstone for it, none of its data is deleted.

use crds::cluster::Retention;

use super::Changes;
use super::roster::Roster;
use crate::cluster::observed::Seat;
use crate::cluster::plan::{Problem, Step};

pub fn clean_up(roster: &Roster<'_>, changes: &mut Changes) {
    let Roster { intent, observed, .. } = *roster;
    for seat in &roster.retired {
        changes.steps.extend(delete_objects(roster, seat));
        if let Some(pod) = observed.pod(seat) {
            changes.leftover.get_or_insert_with(|| format!("{} is terminating", pod.name));
        }
    }
    for seat in roster.unknown.iter().filter(|seat| observed.sets.contains_key(seat)) {
        changes.problems.push(Problem::blocked(format!(
            "{} has data of a node that the cluster neither lists nor has removed: if you do not need it, delete \
             StatefulSet {} and its claim",
            intent.pod_name(seat),
            intent.set_name(seat)
        )));
    }
}

/// The steps that delete what is left on a seat without a member.
pub fn delete_objects(roster: &Roster<'_>, seat: &Seat) -> Vec<Step> {
    let Roster { intent, observed, .. } = *roster;
    let mut steps = Vec::new();
    if observed.sets.contains_key(seat) {
        steps.push(Step::DeleteStatefulSet {
            seat: seat.clone(),
            name: intent.set_name(seat),
            unchecked: false,
        });
    }
    // A pod on a lost machine never terminates.
    if let Some(pod) = observed.pod(seat).filter(|pod| pod.deleting && observed.is_on_lost_machine(pod)) {
        let node = roster.node_on(seat);
        steps.push(Step::ForceDeletePod {
            pod: pod.name.clone(),
            uid: pod.uid.clone(),
            node,
            unchecked: false,
        });
    }
    steps.extend(delete_or_keep_claim(roster, seat));
    steps
}

fn delete_or_keep_claim(roster: &Roster<'_>, seat: &Seat) -> Option<Step> {
    let Roster { intent, observed, view, .. } = *roster;
    let claim =
        observed.claim(seat).filter(|claim| !claim.deleting && claim.cluster == Some(view.cluster))?;
    // A recovery removes nodes without a drain. Their volumes may have the only copy of the lost writes.
    let is_kept = |node| intent.claims_when_scaled == Retention::Retain || claim.drained_node != Some(node);
    if claim.node.is_some_and(is_kept) {
        // A `KVCluster` that is applied again has no status. Only this mark tells it that the claim needs no pod.
        return claim.member().map(|node| Step::MarkRemoved { claim: claim.name.clone(), node });
    }
    Some(Step::delete_claim(claim, false))
}
