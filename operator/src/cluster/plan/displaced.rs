//! Finds the nodes whose declared pod cannot run where their volume is.
//!
//! Such a node does not restart. It is replaced by one with the declared template. Until then its `StatefulSet`
//! keeps its earlier template, so that its pod returns if it is deleted. So do those of the other nodes of its
//! pool until they restart, because the declared template may run nowhere.

use super::due::has_lost_its_labels;
use super::{Step, admission, preflight};
use crate::cluster::intent::Intent;
use crate::cluster::observed::{ObservedCluster, Seat};

pub(super) fn is_displaced(intent: &Intent, observed: &ObservedCluster, seat: &Seat) -> bool {
    let Some(pool) =
        intent.pool(&seat.pool).filter(|_| observed.has_member_data(seat) && !observed.is_removed(seat))
    else {
        return false;
    };
    let is_unselected =
        observed.machine_of_disk(seat).is_some_and(|machine| machine.unselected_by.contains(&pool.name));
    let has_changed = earlier_inputs(intent, observed, seat).next().is_some();
    (is_unselected && (has_changed || has_lost_its_labels(intent, observed, seat)))
        || preflight::finds_no_machine(intent, observed, seat)
}

/// Records which `StatefulSets` keep an earlier template.
pub(super) fn keep_templates(intent: &Intent, observed: &ObservedCluster) -> Vec<Step> {
    let seats =
        observed.sets.keys().filter(|seat| intent.pool(&seat.pool).is_some() && !observed.is_removed(seat));
    let steps = seats.filter_map(|seat| {
        let inputs = inputs_to_keep(intent, observed, seat);
        (inputs != observed.kept_inputs(seat)).then(|| keep_template(intent, seat, inputs))
    });
    steps.collect()
}

/// The step that lets the next pod of a seat get the template of its pool. None: it would anyway.
pub(super) fn release_template(intent: &Intent, observed: &ObservedCluster, seat: &Seat) -> Option<Step> {
    inputs_to_keep(intent, observed, seat).map(|_| keep_template(intent, seat, None))
}

/// Gives pools with displaced nodes the declared template, for their replacements.
pub(super) fn switch_templates(intent: &Intent, observed: &ObservedCluster) -> impl Iterator<Item = Step> {
    let pools = intent.pools.iter().filter(|pool| {
        intent.repair.enabled
            && admission::may_switch(intent, observed, pool)
            && has_displaced_node(intent, observed, &pool.name)
            && observed.rejections.keys().all(|new| new.inputs != pool.inputs)
    });
    pools.map(admission::switch)
}

/// Whether nodes of a pool have joined with a change that others could not get. They could not run without it.
pub(super) fn has_moved_nodes(observed: &ObservedCluster, pool: &str, inputs: &str) -> bool {
    let mut pods = observed.pods.iter().filter(|pod| pod.seat.pool == pool && pod.inputs == inputs);
    observed.started_seats(pool).any(|seat| observed.keeps_template(seat))
        && pods.any(|pod| observed.has_member_data(&pod.seat) && observed.placement(&pod.seat).is_some())
}

fn inputs_to_keep<'a>(intent: &Intent, observed: &'a ObservedCluster, seat: &Seat) -> Option<&'a String> {
    let template = observed.templates.get(&seat.pool)?;
    let kept = observed.kept_inputs(seat);
    // The last good template can read the data only if the cluster version was not raised since.
    let good =
        template.update.good.as_ref().filter(|good| Some(good.cluster_version) == observed.cluster_version());
    let stored = [kept, Some(&template.inputs), good.map(|good| &good.inputs)];
    let inputs = earlier_inputs(intent, observed, seat).find(|inputs| stored.contains(&Some(inputs)))?;
    let has_not_restarted = kept.is_some()
        || observed.pod(seat).is_some_and(|pod| pod.ready && !pod.deleting && pod.inputs == *inputs);
    let keeps = is_displaced(intent, observed, seat)
        || (has_not_restarted && has_displaced_node(intent, observed, &seat.pool));
    keeps.then_some(inputs)
}

/// The templates other than the declared one with which the node at a seat has run, the newest first.
fn earlier_inputs<'a>(
    intent: &Intent,
    observed: &'a ObservedCluster,
    seat: &Seat,
) -> impl Iterator<Item = &'a String> {
    let declared = intent.pool(&seat.pool).map(|pool| &pool.inputs);
    let running = observed.pod(seat).filter(|pod| !pod.never_ran).map(|pod| &pod.inputs);
    let all = [observed.kept_inputs(seat), running, observed.good_inputs(&seat.pool)];
    all.into_iter().flatten().filter(move |inputs| Some(*inputs) != declared)
}

fn has_displaced_node(intent: &Intent, observed: &ObservedCluster, pool: &str) -> bool {
    observed.sets.keys().any(|seat| seat.pool == pool && is_displaced(intent, observed, seat))
}

fn keep_template(intent: &Intent, seat: &Seat, inputs: Option<&String>) -> Step {
    Step::KeepTemplate { seat: seat.clone(), name: intent.set_name(seat), inputs: inputs.cloned() }
}
