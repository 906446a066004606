//! Handles pods that the API server rejects because of a quota, a limit range or a policy.
//!
//! ```text
//!   a replacement would be rejected ─▶ the pod stays, and so does the template
//!   a further node would be rejected ▶ the pool does not grow
//!   a pod is missing ────────────────▶ the declared template, the last good one, or a retry
//! ```
//!
//! A plan assumes that pods are admitted. [`new_pods`] lists those that it depends on. If a dry run
//! rejects one of them, the plan is made again with this result.

use crds::conditions::Reason;

use crate::cluster::intent::{Intent, PoolIntent};
use crate::cluster::observed::{MissingPod, NewPod, ObservedCluster, POD_CREATION_SECONDS, Pod, Seat};

use super::failed_change::was_rolled_back;
use super::{Gate, Plan, Problem, Step, Template};

/// The seconds between two retries of a missing pod that a dry run admits.
const RETRY_SECONDS: i64 = 30;

/// The pods whose admission a plan depends on.
pub fn new_pods(intent: &Intent, observed: &ObservedCluster, plan: &Plan) -> Vec<NewPod> {
    let mut pods = Vec::new();
    for pool in &intent.pools {
        let Some(missing) = observed.overdue_pod(&pool.name) else { continue };
        let good = observed.good_inputs(&pool.name).cloned();
        let templates = [missing.inputs, pool.inputs.clone()].into_iter().chain(good);
        pods.extend(templates.map(|inputs| NewPod { seat: missing.seat.clone(), inputs }));
    }
    // A stuck pod is rolled back if its correction would be rejected.
    for pod in observed.pods.iter().filter(|pod| observed.was_created() && pod.is_stuck(observed.now)) {
        let changed = intent.pool(&pod.seat.pool).filter(|pool| pool.inputs != pod.inputs);
        pods.extend(changed.map(|pool| NewPod { seat: pod.seat.clone(), inputs: pool.inputs.clone() }));
    }
    let seats = plan.steps.iter().filter_map(|step| match step {
        Step::CreateStatefulSet { seat, .. } => observed.data.known().map(|_| seat.clone()),
        step => replaced_seat(observed, step),
    });
    pods.extend(seats.filter_map(|seat| pod_after(intent, observed, &plan.steps, seat)));
    pods
}

/// Names a pod of a pool that its `StatefulSet` cannot create, with the message of the API server.
pub(super) fn rejected_pod(intent: &Intent, observed: &ObservedCluster, pool: &str) -> Option<Problem> {
    let missing = observed.overdue_pod(pool)?;
    let why = observed.why_missing(&missing)?;
    if observed.keeps_template(&missing.seat) {
        let why =
            format!("{why}; with the current spec, it is replaced on a free machine that suits the spec");
        return Some(cannot_be_created(intent, &missing.seat, &why));
    }
    // If the spec was changed in vain, its own rejection shows what is left to correct.
    let changed = intent.pool(pool).filter(|pool| may_switch(intent, observed, pool));
    let declared = changed.and_then(|pool| observed.rejection(&missing.seat, &pool.inputs));
    Some(cannot_be_created(intent, &missing.seat, declared.unwrap_or(why)))
}

/// The problem if one of the steps deletes a pod whose replacement would be rejected. They follow the
/// steps that are already planned.
pub(super) fn rejected_replacement(
    intent: &Intent,
    observed: &ObservedCluster,
    planned: &[Step],
    steps: &[Step],
) -> Option<Problem> {
    steps.iter().find_map(|step| {
        let seat = replaced_seat(observed, step)?;
        let pod = pod_after(intent, observed, &[planned, steps].concat(), seat)?;
        let why = observed.rejections.get(&pod)?;
        let name = intent.pod_name(&pod.seat);
        let message = format!("{name} is not restarted, because its replacement would be rejected: {why}");
        Some(Problem { reason: Reason::ObjectRejected, message })
    })
}

/// Whether a pool can get a node at this seat: with its template, or after this step with the declared one.
pub(super) fn admit_node(
    intent: &Intent,
    observed: &ObservedCluster,
    pool: &PoolIntent,
    seat: &Seat,
) -> Result<Option<Step>, Problem> {
    let pod = pod_after(intent, observed, &[], seat.clone());
    let Some(why) = pod.and_then(|pod| observed.rejections.get(&pod)) else { return Ok(None) };
    if !may_switch(intent, observed, pool) {
        return Err(cannot_be_created(intent, seat, why));
    }
    match observed.rejection(seat, &pool.inputs) {
        None => Ok(Some(switch(pool))),
        Some(why) => Err(cannot_be_created(intent, seat, why)),
    }
}

/// Gives missing pods the declared template, or else lets their `StatefulSet` retry. This does not wait for
/// other operations, because they may wait for these pods.
pub(super) fn recover_missing_pods(intent: &Intent, observed: &ObservedCluster) -> Vec<Step> {
    let steps = intent.pools.iter().filter_map(|pool| {
        let missing = observed.overdue_pod(&pool.name)?;
        if is_corrected(intent, observed, pool, &missing) {
            return Some(switch(pool));
        }
        let retried_at = observed.templates.get(&pool.name)?.update.retried_at;
        let is_due = retried_at.is_none_or(|at| observed.now - at >= RETRY_SECONDS);
        let is_admitted = observed.rejection(&missing.seat, &missing.inputs).is_none();
        (is_due && is_admitted).then(|| Step::RetryPods { pool: pool.name.clone() })
    });
    steps.collect()
}

/// The missing pod of a pool, if it shows that the template has failed: a node or its replacement cannot
/// start with it, but could with the last good one.
pub(super) fn failed_pod(intent: &Intent, observed: &ObservedCluster, pool: &str) -> Option<MissingPod> {
    let missing = observed.overdue_pod(pool)?;
    let template = observed.templates.get(pool)?;
    // An Event may be about a cause that is gone, until the `StatefulSet` has tried again.
    let retries = missing.since..=observed.now - POD_CREATION_SECONDS;
    let is_rejected = observed.rejection(&missing.seat, &missing.inputs).is_some()
        || (template.create_error.is_some()
            && template.update.retried_at.is_some_and(|at| retries.contains(&at)));
    let is_replacement = observed.placement(&missing.seat).is_some();
    // A further pod that a dry run rejects is withdrawn instead.
    let stays = observed.rejection(&missing.seat, &missing.inputs).is_none();
    let has_failed = is_rejected
        && (stays || is_replacement || lacks_pod_of_node(intent, observed, pool))
        && observed.rejection(&missing.seat, template.update.good_inputs()?).is_none()
        && !is_corrected(intent, observed, intent.pool(pool)?, &missing);
    has_failed.then_some(missing)
}

/// Whether a pod of the pool is missing that the cluster is expected to get soon, or that it needs for a node.
pub(super) fn awaits_pod(intent: &Intent, observed: &ObservedCluster, pool: &str) -> bool {
    observed.missing_pod(pool).is_some()
        && (observed.overdue_pod(pool).is_none() || lacks_pod_of_node(intent, observed, pool))
}

/// Whether a node of the pool has no pod. While the cluster does not respond, any pod may be that of a node.
fn lacks_pod_of_node(intent: &Intent, observed: &ObservedCluster, pool: &str) -> bool {
    let view = observed.data.known();
    observed
        .empty_seats(pool)
        .any(|seat| view.is_none_or(|view| view.node_named(&intent.pod_name(seat)).is_some()))
}

/// Whether the declared template should replace that of a missing pod. If it is rejected, it only replaces
/// a template that is rejected too and was never good.
fn is_corrected(
    intent: &Intent,
    observed: &ObservedCluster,
    pool: &PoolIntent,
    missing: &MissingPod,
) -> bool {
    let is_rejected = |inputs: &str| observed.rejection(&missing.seat, inputs).is_some();
    let good = observed.good_inputs(&pool.name);
    let is_useless = is_rejected(&missing.inputs) && good != Some(&missing.inputs);
    may_switch(intent, observed, pool) && (!is_rejected(&pool.inputs) || is_useless)
}

/// Whether a dry run has rejected this pod with the declared template.
pub(super) fn is_correction_rejected(intent: &Intent, observed: &ObservedCluster, pod: &Pod) -> bool {
    intent.pool(&pod.seat.pool).is_some_and(|pool| observed.rejection(&pod.seat, &pool.inputs).is_some())
}

/// Whether the spec has a change for the pool that may be tried.
pub(super) fn may_switch(intent: &Intent, observed: &ObservedCluster, pool: &PoolIntent) -> bool {
    observed.templates.get(&pool.name).is_some_and(|template| template.inputs != pool.inputs)
        && !intent.update.paused
        && !was_rolled_back(intent, observed, &pool.name)
}

pub(super) fn switch(pool: &PoolIntent) -> Step {
    Step::SwitchTemplate { pool: pool.name.clone(), to: pool.inputs.clone() }
}

fn cannot_be_created(intent: &Intent, seat: &Seat, why: &str) -> Problem {
    let message = format!("{} cannot be created: {why}", intent.pod_name(seat));
    Problem { reason: Reason::ObjectRejected, message }
}

/// The seat of the pod that a step deletes in order to get a new one. None also if the pod need not return:
/// the step is forced, or the cluster does not exist yet.
fn replaced_seat(observed: &ObservedCluster, step: &Step) -> Option<Seat> {
    let (Step::RestartPod { pod, gate, .. } | Step::FencePod { pod, gate, .. }) = step else {
        return None;
    };
    let pod = observed.pods.iter().find(|other| other.name == *pod)?;
    (*gate != Gate::Forced && observed.was_created()).then(|| pod.seat.clone())
}

/// The pod that is created at a seat after these steps. None: there is no template for it.
fn pod_after(intent: &Intent, observed: &ObservedCluster, steps: &[Step], seat: Seat) -> Option<NewPod> {
    let kept = steps.iter().rev().find_map(|step| match step {
        Step::KeepTemplate { seat: own, inputs, .. } if *own == seat => Some(inputs.as_ref()),
        _ => None,
    });
    if let Some(inputs) = kept.unwrap_or(observed.kept_inputs(&seat)) {
        return Some(NewPod { inputs: inputs.clone(), seat });
    }
    let changed = steps.iter().rev().find_map(|step| match step {
        Step::SwitchTemplate { pool, to } | Step::RollBackTemplate { pool, back_to: to, .. } => {
            (*pool == seat.pool).then_some(to)
        }
        _ => None,
    });
    let current = observed.templates.get(&seat.pool).map(|template| &template.inputs);
    let follows_spec = super::current_template(intent, observed, &seat.pool) == Template::Declared;
    let declared = intent.pool(&seat.pool).filter(|_| follows_spec).map(|pool| &pool.inputs);
    Some(NewPod { inputs: changed.or(declared).or(current)?.clone(), seat })
}
