//! Asks Kubernetes whether the next pod of a node would start, before the present one stops.
//!
//! ```text
//!   a preflight pod on the same machine ── passes ─────────────────────────────────▶ restart
//!     │ is not scheduled                      ▲
//!     ├─ a network volume ─▶ one on any machine that can mount it
//!     │                        │ is not scheduled
//!     └─ a local volume ───────┴─▶ the node is displaced, and is replaced
//! ```
//!
//! If a preflight pod fails in another way, the update waits and names the cause. It goes on once the pod passes.
//!
//! A `LimitRange` or a policy may reject the small requests of the first pod. The second one, with all requests,
//! takes its place then. If that is rejected too or finds no room beside the present pod, the node restarts without
//! a result, as long as a machine suits it. A rollback is then the safety net, as it is for a node that fails only
//! with its data.

use crds::conditions::Reason;

use super::due::is_due;
use super::timers::is_machine_closed;
use super::{Decision, Problem, Step};
use crate::cluster::intent::Intent;
use crate::cluster::objects::names;
use crate::cluster::observed::PreflightScope::{AnyMachine, SameMachine};
use crate::cluster::observed::{ObservedCluster, Pod, Preflight, PreflightScope, SCHEDULING_SECONDS, Seat};

/// The scheduler has refused a preflight pod if that is still pending after this many seconds.
const REFUSAL_SECONDS: i64 = 10;
/// A preflight pod has failed if it has a problem after this many seconds. A registry may fail for a moment.
const FAILURE_SECONDS: i64 = 60;

/// What has to happen before a pod restarts. None: nothing. Even with the same template, its machine or its
/// registry may have changed.
pub(super) fn check(intent: &Intent, observed: &ObservedCluster, pod: &Pod) -> Option<Decision> {
    let seat = &pod.seat;
    let has_passed = current(intent, observed, seat).any(|preflight| preflight.has_passed);
    if !pod.ready || !is_due(intent, observed, pod) || has_passed {
        return None;
    }
    let rejection = |scope| observed.rejected_preflights.get(&scope);
    let [same, any] = [SameMachine, AnyMachine].map(|scope| find(intent, observed, seat, scope));
    let can_move = observed.machine_of_disk(seat).is_none();
    let may_stay = may_stay(intent, observed, seat);
    let scope = match any.or(same) {
        None if can_move && is_machine_closed(observed, seat) => AnyMachine,
        None if rejection(SameMachine).is_some() => AnyMachine,
        None => SameMachine,
        Some(last) if any.is_none() && can_move && is_refused(observed, last) => AnyMachine,
        Some(last) if may_stay && is_refused(observed, last) => SameMachine,
        Some(last) => return Some(await_result(intent, observed, pod, last)),
    };
    let Some(why) = rejection(scope) else {
        let pod = names::preflight(&intent.name, seat, scope);
        return Some(Decision::Act(vec![Step::CreatePreflight { seat: seat.clone(), pod, scope }]));
    };
    if may_stay || has_other_machine(observed, pod) {
        return None;
    }
    let message = format!(
        "{} is not restarted, because it cannot stay on its machine, and the pod that would find another one is \
         rejected: {why}",
        pod.name
    );
    Some(Decision::CannotAct(Problem { reason: Reason::ObjectRejected, message }))
}

/// Whether the scheduler has found no machine that can mount the volume of a node, but another volume may help.
pub(super) fn finds_no_machine(intent: &Intent, observed: &ObservedCluster, seat: &Seat) -> bool {
    let refused = |scope| find(intent, observed, seat, scope).filter(|pod| is_refused(observed, pod));
    if may_stay(intent, observed, seat) {
        return false;
    }
    if observed.machine_of_disk(seat).is_some() {
        return refused(SameMachine).or(refused(AnyMachine)).is_some();
    }
    let reachable = observed.claim(seat).and_then(|claim| claim.machines.as_ref());
    let Some((preflight, reachable)) = refused(AnyMachine).zip(reachable) else { return false };
    // An autoscaler gets time to add a machine in the zone of the volume, unless another zone has one. That one
    // still counts when the replacement runs on it.
    let has_node = |name: &String| {
        observed.pods.iter().any(|pod| {
            pod.machine.as_ref() == Some(name)
                && observed.has_member_data(&pod.seat)
                && pod.created < preflight.created
        })
    };
    let mut others =
        observed.machines.iter().filter(|(name, _)| !reachable.contains(*name) && !has_node(name));
    let has_alternative = others.any(|(_, machine)| machine.can_run(&seat.pool));
    let timeout = if has_alternative { SCHEDULING_SECONDS } else { intent.update.timeout };
    !current(intent, observed, seat).any(|preflight| preflight.has_passed)
        && preflight.is_overdue(observed.now, timeout)
}

/// Whether a node has a preflight pod. The update stays with it.
pub(super) fn has_begun(intent: &Intent, observed: &ObservedCluster, seat: &Seat) -> bool {
    current(intent, observed, seat).next().is_some()
}

/// Deletes the preflight pods whose results are no longer needed, or would mislead.
pub(super) fn clean_up(intent: &Intent, observed: &ObservedCluster) -> Vec<Step> {
    let outdated = observed.preflights.iter().filter(|preflight| !is_current(intent, observed, preflight));
    outdated
        .map(|Preflight { pod, .. }| Step::DeletePreflight { pod: pod.name.clone(), uid: pod.uid.clone() })
        .collect()
}

/// Whether the machine of a node suits the spec, and no preflight pod asks the scheduler about it.
fn may_stay(intent: &Intent, observed: &ObservedCluster, seat: &Seat) -> bool {
    find(intent, observed, seat, SameMachine).is_none()
        && observed.machine_of(seat).is_none_or(|machine| machine.suits.contains(&seat.pool))
}

/// Whether another machine suits the spec and can mount the volume of a pod. It may still be full.
fn has_other_machine(observed: &ObservedCluster, pod: &Pod) -> bool {
    let reachable = observed.claim(&pod.seat).and_then(|claim| claim.machines.as_ref());
    observed.machines.iter().any(|(name, machine)| {
        Some(name) != pod.machine.as_ref()
            && machine.can_run(&pod.seat.pool)
            && reachable.is_none_or(|reachable| reachable.contains(name))
    })
}

fn is_current(intent: &Intent, observed: &ObservedCluster, preflight: &Preflight) -> bool {
    let Preflight { pod, scope, .. } = preflight;
    let seat = &pod.seat;
    // A taint that ends soon must not make a node count as displaced.
    let is_scope_usable = match scope {
        SameMachine => observed.machine_of(seat).is_none_or(|machine| machine.ready && !machine.cordoned),
        AnyMachine => !observed.is_on_lost_machine(pod),
    };
    intent.pool(&seat.pool).is_some_and(|pool| pool.inputs == pod.inputs)
        && pod.start == intent.start
        && is_scope_usable
        && !(preflight.was_given_up
            && pod.is_overdue(observed.now, intent.update.timeout.saturating_add(FAILURE_SECONDS)))
        && observed.sets.get(seat).is_some_and(|set| set.replicas > 0)
        && observed.pod(seat).is_none_or(|present| is_due(intent, observed, present))
        && !observed.is_removed(seat)
}

fn current<'a>(
    intent: &'a Intent,
    observed: &'a ObservedCluster,
    seat: &'a Seat,
) -> impl Iterator<Item = &'a Preflight> {
    let all = observed.preflights.iter();
    all.filter(move |preflight| preflight.pod.seat == *seat && is_current(intent, observed, preflight))
}

fn find<'a>(
    intent: &'a Intent,
    observed: &'a ObservedCluster,
    seat: &'a Seat,
    scope: PreflightScope,
) -> Option<&'a Pod> {
    Some(&current(intent, observed, seat).find(|preflight| preflight.scope == scope)?.pod)
}

fn is_refused(observed: &ObservedCluster, preflight: &Pod) -> bool {
    preflight.is_unschedulable() && preflight.is_overdue(observed.now, REFUSAL_SECONDS)
}

fn await_result(intent: &Intent, observed: &ObservedCluster, pod: &Pod, preflight: &Pod) -> Decision {
    let timeout = intent.update.timeout;
    let message = format!(
        "{} is not restarted, because its new pod would not start: {}",
        pod.name,
        preflight.failure()
    );
    if preflight.is_unschedulable() && preflight.is_overdue(observed.now, SCHEDULING_SECONDS) {
        return Decision::CannotAct(Problem::pending(intent, observed, preflight, message));
    }
    let has_problem = preflight.machine.is_some() && !preflight.problem.is_empty();
    if preflight.is_overdue(observed.now, if has_problem { timeout.min(FAILURE_SECONDS) } else { timeout }) {
        return Decision::CannotAct(Problem { reason: Reason::PodFailing, message });
    }
    let problem =
        Some(&preflight.problem).filter(|problem| !problem.is_empty()).or(preflight.warning.as_ref());
    let problem = problem.map_or_default(|problem| format!(" ({problem})"));
    Decision::Wait(format!("{} tries the change before {} restarts{problem}", preflight.name, pod.name))
}
