//! Restarts pods for an update or on request, one at a time.
//!
//! The order: pods that are not ready first, then one zone after the other, in each zone the pods
//! with the fewest leaders first, and the pod of the metadata leader last. The `StatefulSets` only
//! change pods that are deleted, and every pod that is recreated for any reason gets the current
//! template. So a new template is applied only when the first pod is about to restart with it, after
//! its [`preflight`]. After a [rollback](super::rollback), that pod restarts with the last good one.
//!
//! Pods that never ran or crash again and again get another template without a majority of the
//! nodes: Kubernetes shows that they do not work, and no node can respond if all of them crash.

use crds::cluster::RebalanceMode;
use crds::conditions::Reason;

use crate::cluster::intent::Intent;
use crate::cluster::observed::{Identity, ObservedCluster, Pod, RestartRequests};
use crate::dataplane::{ClusterView, NodeView};

use super::admission::is_correction_rejected;
use super::displaced::{is_displaced, release_template};
use super::due::{can_retry_start, due_pods, is_absent, is_restart_requested, outdated, updated};
use super::failed_change::{rolled_back_problem, was_rolled_back};
use super::rollback::{roll_back, rolled_back_pods};
use super::{Decision, Gate, Problem, Step, add_new_steps, admission, preflight};

/// A changed template must keep a container running for at least this long, in seconds, before the
/// next stuck pod gets it.
const MIN_TRIAL_SECONDS: i64 = 10;

/// Restarts the next pod.
pub(super) fn decide(intent: &Intent, observed: &ObservedCluster) -> Decision {
    let Some(view) = observed.data.known() else { return Decision::Nothing };
    if !roll_back(intent, observed).is_empty() {
        return Decision::Act(Vec::new());
    }
    match restart_stuck_pods(intent, observed) {
        Decision::Nothing => {}
        turn => return turn,
    }
    let restart_with = |switch: Vec<Step>, pod: &Pod| match restart(intent, observed, view, pod) {
        Some(steps) => Decision::Act(switch.into_iter().chain(steps).collect()),
        None => Decision::Wait(format!("the identity of {} is unknown", pod.name)),
    };
    let failed = rolled_back_pods(intent, observed).find(|pod| !pod.is_starting());
    if let Some(pod) = failed.filter(|_| !intent.update.paused) {
        return restart_with(Vec::new(), pod);
    }
    // A pod without a node that does not respond cannot be checked. It is withdrawn instead.
    let is_silent = |pod: &Pod| {
        is_absent(intent, observed, view, pod)
            && (observed.is_on_lost_machine(pod) || restart_gate(intent, observed, view, pod).is_none())
    };
    let mut due: Vec<&Pod> = due_pods(intent, observed).filter(|pod| !is_silent(pod)).collect();
    if due.is_empty() {
        return wait_for_last_pod(intent, observed, view)
            .map_or_else(|| apply_declared_templates(intent, observed), Decision::Wait);
    }
    if let Some(problem) = rolled_back_problem(intent, observed) {
        return Decision::CannotAct(problem);
    }
    if intent.update.windows.next_opening(observed.now).is_some() {
        // Only pods that do not work are restarted outside of a maintenance window. A pod that was just
        // recreated is only starting.
        due.retain(|pod| pod.is_overdue(observed.now, intent.update.timeout) && !pod.is_starting());
    }
    if intent.update.paused || due.is_empty() {
        return Decision::Nothing;
    }
    // These nodes are replaced instead.
    due.retain(|pod| !is_displaced(intent, observed, &pod.seat) && !observed.must_keep_pod(&pod.seat));
    let bound: Vec<&Pod> =
        due.extract_if(.., |pod| observed.is_bound_to_cordoned_machine(&pod.seat)).collect();
    if due.is_empty() {
        return bound.first().map_or(Decision::Nothing, |pod| Decision::CannotAct(cordoned(intent, pod)));
    }
    if let Some(why) = wait_for_changed_pods(intent, observed, view) {
        return Decision::Wait(why);
    }
    if let Some(steps) = restore_leaders(intent, observed, view) {
        return Decision::Act(steps);
    }
    if !view.moves.is_empty() {
        return Decision::Wait(format!("{} must finish first", units::counted(view.moves.len(), "move")));
    }
    // The update of another pool may make room in a quota.
    let is_rejected = |pod: &Pod| {
        let mut rejected = observed.rejections.keys().map(|new| &new.seat);
        rejected.any(|seat| seat.pool == pod.seat.pool && observed.pod(seat).is_some())
    };
    let is_tried = |pod: &Pod| !pod.ready || preflight::has_begun(intent, observed, &pod.seat);
    let order = |pod| (is_rejected(pod), !is_tried(pod), restart_order(intent, observed, view, pod));
    let Some(pod) = due.into_iter().min_by_key(|pod| order(pod)) else {
        return Decision::Nothing;
    };
    if let Some(why) = unhealthy_peer(intent, observed, view, pod) {
        return Decision::Wait(why);
    }
    if let Some(decision) = preflight::check(intent, observed, pod) {
        return decision;
    }
    match restart_with(switch(intent, observed, pod), pod) {
        // A pod with the only replica of a partition cannot restart until others are added. If it
        // restarts, the executor skips the moves.
        Decision::Act(steps) => {
            Decision::Act(steps.into_iter().chain(super::moves::required_moves(intent, view)).collect())
        }
        turn => turn,
    }
}

/// The problem of a pod that could not return to the machine of its volume. With repairs, its node is replaced.
fn cordoned(intent: &Intent, pod: &Pod) -> Problem {
    let message = format!(
        "{} is not restarted, because its volume is on a cordoned or tainted machine: uncordon the machine, or \
         remove its taint",
        pod.name
    );
    Problem { reason: if intent.repair.enabled { Reason::NodesNotReady } else { Reason::Blocked }, message }
}

/// The restarts that wait for a maintenance window, or for the end of a pause.
pub(super) fn postponed(intent: &Intent, observed: &ObservedCluster) -> Option<Problem> {
    let count = due_pods(intent, observed).filter(|pod| pod.ready).count();
    if count == 0 || rolled_back_problem(intent, observed).is_some() {
        return None;
    }
    let are = if count == 1 { "node is" } else { "nodes are" };
    if intent.update.paused {
        let message = format!("{count} {are} not updated, because updates.rollout is Paused");
        return Some(Problem { reason: Reason::Paused, message });
    }
    let next = intent.update.windows.next_opening(observed.now)?;
    let message = format!("{count} {are} restarted in the next maintenance window, from {next} on");
    Some(Problem { reason: Reason::OutsideMaintenanceWindow, message })
}

/// All pods match the spec. If a template still differs, the next new pod would not match. This
/// happens if the last pod of a rolled back change became ready after all, or if the change was
/// reverted in the spec. A revert also ends the record of the failure, so the change can be applied again.
fn apply_declared_templates(intent: &Intent, observed: &ObservedCluster) -> Decision {
    let mut steps = Vec::new();
    for pool in &intent.pools {
        let Some(template) = observed.templates.get(&pool.name) else { continue };
        let is_reverted = template.update.failed.as_ref().is_some_and(|failed| failed.inputs != pool.inputs);
        if template.inputs == pool.inputs && !is_reverted {
            continue;
        }
        let waits = observed.pods.iter().any(|pod| pod.seat.pool == pool.name && !pod.ready);
        if waits && template.update.failure_of(&pool.inputs).is_some() {
            return rolled_back_problem(intent, observed).map_or(Decision::Nothing, Decision::CannotAct);
        }
        steps.push(Step::SwitchTemplate { pool: pool.name.clone(), to: pool.inputs.clone() });
    }
    if steps.is_empty() { Decision::Nothing } else { Decision::Act(steps) }
}

/// Restarts pods that never ran or crash again and again, if another template may help: that of a
/// changed spec, or the last good one after a rollback. This needs no majority, and it is the only
/// way out if a mistake or too little memory stops all nodes.
pub(super) fn restart_stuck_pods(intent: &Intent, observed: &ObservedCluster) -> Decision {
    if intent.update.paused {
        return Decision::Nothing;
    }
    let failed = rolled_back_pods(intent, observed).find(|pod| pod.is_stuck(observed.now));
    let is_retried = |pod: &Pod| can_retry_start(intent, pod) && !is_displaced(intent, observed, &pod.seat);
    if let Some(pod) = failed.filter(|pod| !is_retried(pod)) {
        return Decision::Act(vec![restart_stuck(pod)]);
    }
    // A pod that is only starting, with a template that is known to be good, may be needed for a
    // quorum.
    let starts = |pod: &Pod| {
        let good = observed.good_inputs(&pod.seat.pool);
        let is_late = pod.is_overdue(observed.now, intent.update.timeout);
        pod.problem.is_empty() && good == Some(&pod.inputs) && !is_late
    };
    let corrected = outdated(intent, observed).filter(|pod| {
        pod.is_stuck(observed.now) && !starts(pod) && !was_rolled_back(intent, observed, &pod.seat.pool)
    });
    let retried = updated(intent, observed).filter(|pod| can_retry_start(intent, pod));
    let may_restart = |pod: &&Pod| {
        !pod.deleting && !observed.must_keep_pod(&pod.seat) && !is_displaced(intent, observed, &pod.seat)
    };
    let mut stuck: Vec<&Pod> = corrected.chain(retried).filter(may_restart).collect();
    // A quota may reject one pod, and admit another.
    stuck.sort_by_key(|pod| is_correction_rejected(intent, observed, pod));
    let mut steps = Vec::new();
    for pod in stuck {
        // In an existing cluster, the correction is tested on one pod after the other.
        if observed.was_created()
            && let Some(why) = unproven_change(intent, observed, pod)
        {
            return Decision::Wait(why);
        }
        add_new_steps(&mut steps, switch(intent, observed, pod));
        steps.push(restart_stuck(pod));
        if observed.was_created() {
            break;
        }
    }
    if steps.is_empty() { Decision::Nothing } else { Decision::Act(steps) }
}

/// Restarts the outdated pods of a cluster that does not exist yet. They may take the room of a missing one
/// in a quota.
pub(super) fn restart_unused_pods(intent: &Intent, observed: &ObservedCluster) -> Vec<Step> {
    let unused = |pod: &&Pod| pod.can_join() && !intent.update.paused;
    let mut steps = Vec::new();
    for pod in outdated(intent, observed).filter(unused) {
        add_new_steps(&mut steps, switch(intent, observed, pod));
        steps.push(restart_step(pod, Gate::NotInCluster));
    }
    steps
}

fn restart_stuck(pod: &Pod) -> Step {
    restart_step(pod, stuck_gate(pod))
}

fn restart_step(pod: &Pod, gate: Gate) -> Step {
    Step::RestartPod { pod: pod.name.clone(), uid: pod.uid.clone(), gate, pool: pod.seat.pool.clone() }
}

pub(super) fn stuck_gate(pod: &Pod) -> Gate {
    if pod.never_ran { Gate::NeverRan } else { Gate::Crashing }
}

/// Why a stuck pod does not get the changed template yet: another pod of its pool is being replaced,
/// or has the template, but neither works nor has run longer than this one before its last crash.
fn unproven_change(intent: &Intent, observed: &ObservedCluster, stuck: &Pod) -> Option<String> {
    let pool = &stuck.seat.pool;
    // A pod without a machine says nothing about its template.
    let can_run =
        |pod: &&Pod| pod.seat.pool == *pool && pod.machine.is_some() && !observed.is_on_lost_machine(pod);
    // An overdue pod may need the room of this one in a quota.
    if observed.missing_pod(pool).is_some() && observed.overdue_pod(pool).is_none() {
        return Some(format!("a pod of pool {pool} does not exist yet"));
    }
    if let Some(pod) = observed.pods.iter().filter(can_run).find(|pod| pod.deleting) {
        return Some(format!("{} is terminating", pod.name));
    }
    let trial = stuck.crashed_after.unwrap_or(0).max(MIN_TRIAL_SECONDS);
    let tested = updated(intent, observed).filter(can_run).find(|pod| {
        pod.uid != stuck.uid
            && !pod.works(observed.now)
            && !pod.has_run_for(trial, observed.now)
            && !can_retry_start(intent, pod)
    })?;
    let problem = if tested.problem.is_empty() { String::new() } else { format!(" ({})", tested.problem) };
    Some(format!("{} tests the changed template before {} gets it{problem}", tested.name, stuck.name))
}

/// Waits for the last restarted pod to become ready, until its timeout. A pod that has failed or was evicted
/// is no part of an update.
fn wait_for_last_pod(intent: &Intent, observed: &ObservedCluster, view: &ClusterView) -> Option<String> {
    let pending = updated(intent, observed).find(|pod| {
        let good = observed.good_inputs(&pod.seat.pool);
        let was_restarted = good != Some(&pod.inputs) || pod.restarts != RestartRequests::default();
        was_restarted
            && !pod.ready
            && observed.now - pod.created < intent.update.timeout
            && !is_absent(intent, observed, view, pod)
            && !observed.is_on_lost_machine(pod)
            && !observed.is_stranded(pod)
    })?;
    Some(format!("{} is not ready yet", pending.name))
}

/// Why the update has to wait for changed pods. None: all are ready.
fn wait_for_changed_pods(intent: &Intent, observed: &ObservedCluster, view: &ClusterView) -> Option<String> {
    let awaited =
        |pod: &&Pod| observed.sets.contains_key(&pod.seat) && !is_absent(intent, observed, view, pod);
    let terminating = observed.pods.iter().filter(awaited).find(|pod| pod.deleting);
    if let Some(pod) = terminating {
        return Some(format!("{} is terminating", pod.name));
    }
    if let Some(pool) = observed.templates.keys().find(|pool| admission::awaits_pod(intent, observed, pool)) {
        return Some(format!("a pod of pool {pool} does not exist yet"));
    }
    let is_current = |pod: &&Pod| !is_restart_requested(intent, observed, pod);
    let pod = updated(intent, observed).filter(is_current).filter(awaited).find(|pod| !pod.ready)?;
    let problem = if pod.problem.is_empty() { String::new() } else { format!(" ({})", pod.problem) };
    Some(format!("{} is not ready yet{problem}", pod.name))
}

/// A restarted node has no leaders. It gets some back before the next pod restarts. Otherwise the
/// last nodes would end up with all leaders.
fn restore_leaders(intent: &Intent, observed: &ObservedCluster, view: &ClusterView) -> Option<Vec<Step>> {
    if intent.rebalance.mode == RebalanceMode::Disabled || !view.moves.is_empty() {
        return None;
    }
    // Leaders that do not return block the update only until the timeout.
    let newest = updated(intent, observed)
        .max_by_key(|pod| pod.created)
        .filter(|pod| observed.now - pod.created < intent.update.timeout)?;
    let node = node_in(view, newest).filter(|node| node.leaders == 0)?;
    let moves: Vec<_> = view
        .proposal
        .iter()
        .filter(|proposed| !proposed.order.moves_replica() && proposed.order.to() == Some(node.id))
        .collect();
    (!moves.is_empty()).then(|| vec![super::moves::start_moves(view, moves.into_iter())])
}

/// The sort key of the restart order.
fn restart_order<'a>(
    intent: &Intent,
    observed: &'a ObservedCluster,
    view: &ClusterView,
    pod: &'a Pod,
) -> (bool, bool, bool, &'a str, u64, &'a crate::cluster::observed::Seat) {
    let node = node_in(view, pod);
    let zone = observed.zone(pod);
    let begun = updated(intent, observed)
        .any(|other| observed.zone(other) == zone && !is_restart_requested(intent, observed, other));
    let leads_meta = node.is_some_and(|node| view.meta_leader == Some(node.id));
    (pod.ready, leads_meta, !begun, zone, node.map_or(0, |node| node.leaders), &pod.seat)
}

/// Why no other pod may restart now.
fn unhealthy_peer(
    intent: &Intent,
    observed: &ObservedCluster,
    view: &ClusterView,
    pod: &Pod,
) -> Option<String> {
    let unreachable = view.nodes.values().find(|node| !node.alive && node.name != pod.name);
    if let Some(node) = unreachable {
        return Some(format!("{} is unreachable", node.name));
    }
    let unready = observed.pods.iter().find(|other| {
        !other.ready && other.name != pod.name && pod.ready && !is_absent(intent, observed, view, other)
    })?;
    Some(format!("{} is not ready", unready.name))
}

/// The steps to restart a pod. None if the identity of the pod is unknown.
fn restart(intent: &Intent, observed: &ObservedCluster, view: &ClusterView, pod: &Pod) -> Option<Vec<Step>> {
    let gate = restart_gate(intent, observed, view, pod)?;
    Some(transfer_leaders(view, pod).into_iter().chain([restart_step(pod, gate)]).collect())
}

/// The check before a pod is restarted. None if the identity of the pod is unknown.
pub(super) fn restart_gate(
    intent: &Intent,
    observed: &ObservedCluster,
    view: &ClusterView,
    pod: &Pod,
) -> Option<Gate> {
    match node_in(view, pod) {
        _ if pod.is_stuck(observed.now) => Some(stuck_gate(pod)),
        Some(node) => Some(Gate::CanRestart {
            node: node.id,
            with_leaders: intent.update.proceed_with_leaders,
            single_replica: intent.update.allow_single_replica,
        }),
        // The pod runs no node of the cluster, so it has no data that the cluster needs.
        None => (pod.identity == Identity::NoCluster).then_some(Gate::NotInCluster),
    }
}

/// Transfers the leaders of the node in a pod, if it has any.
pub(super) fn transfer_leaders(view: &ClusterView, pod: &Pod) -> Option<Step> {
    let node = node_in(view, pod).filter(|node| node.leaders > 0 && node.alive)?;
    Some(Step::TransferLeaders { node: node.id, name: node.name.clone() })
}

/// The steps after which the next pod at a seat gets the declared template.
fn switch(intent: &Intent, observed: &ObservedCluster, pod: &Pod) -> Vec<Step> {
    let pool = intent.pool(&pod.seat.pool).filter(|pool| {
        observed.templates.get(&pool.name).is_some_and(|template| {
            template.inputs != pool.inputs
                || template.start != intent.start
                || template.restarted_at != intent.restarted_at
        })
    });
    release_template(intent, observed, &pod.seat).into_iter().chain(pool.map(admission::switch)).collect()
}

fn node_in<'a>(view: &'a ClusterView, pod: &Pod) -> Option<&'a NodeView> {
    match pod.identity {
        Identity::Node(node) => view.nodes.get(&node),
        Identity::Unknown => view.node_named(&pod.name),
        Identity::NoCluster | Identity::OtherCluster(_) => None,
    }
}
