//! Plans the next steps from the desired and the observed state. Pure: no I/O and no clock.
//!
//! ```text
//!   paused? ──▶ no steps
//!   deleted? ─▶ deletion
//!   always:     claims (labels, sizes), dead pods, runtime settings, the restore of a new cluster, good
//!               and kept templates, rollbacks, missing pods, joins, the hold on evictions
//!   then the operations, until one is in progress. One that meets an obstacle lets the next one go on:
//!      fence ─▶ create ─▶ nodes (add, drain, remove) ─▶ roll ─▶ rebalance
//!   and if there is no operation: raise the cluster version
//! ```
//!
//! If each partition has a majority and the machines have room, the plans lead to full replication and
//! spread. Otherwise a problem names the obstacle. `tests/recovery.rs` searches for exceptions.
//!
//! No state is kept between plans. If a plan was executed only partly, the next plan continues from
//! there. If the observed state matches the desired state, the plan is empty.

mod admission;
mod claims;
mod create;
mod declare;
mod deletion;
mod displaced;
mod due;
mod evictions;
mod failed_change;
mod fence;
mod moves;
mod nodes;
mod preflight;
mod raise;
mod rebalance;
mod restore;
mod roll;
mod rollback;
mod security;
mod step;
#[cfg(test)]
mod tests;
mod timers;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use crds::conditions::Reason;
use units::counted;

pub use admission::new_pods;
pub use claims::{claim_size, declared_volume};
pub use rebalance::plan_id;
pub use restore::{RESTORE_RETRY_SECONDS, Restore, awaits_restore, restore_state};
pub use security::{current_mode, obstacle as security_obstacle};
pub use step::{DrainReason, Gate, Step};
pub use timers::timers;

use super::intent::Intent;
use super::observed::{ObservedCluster, Pod};
use crate::dataplane::DataPlane;

/// The seconds until the next reconcile while an operation is in progress. Watches trigger most
/// reconciles earlier, but do not show which nodes are reachable.
const OPERATION_REQUEUE_SECONDS: u64 = 2;
/// The seconds until the next reconcile while the data plane is unhealthy. It recovers by itself
/// without a change of the partition map or of any object, so no watch triggers a reconcile.
const UNHEALTHY_REQUEUE_SECONDS: u64 = 3;
/// The seconds until the next reconcile while there is a problem.
const PROBLEM_REQUEUE_SECONDS: u64 = 30;
/// The maximum number of nodes in a message.
const MAX_LISTED_NODES: usize = 5;

/// The next steps for a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Plan {
    /// The steps, in order. A blocked step stops only those that depend on it.
    pub steps: Vec<Step>,
    /// The template of each pool that has a `StatefulSet`, after these steps.
    pub templates: BTreeMap<String, Template>,
    /// The operation in progress.
    pub operation: Option<Operation>,
    /// What the operation waits for.
    pub waiting_for: Option<String>,
    /// Parts of the spec that cannot be applied.
    pub problems: Vec<Problem>,
    /// Why the nodes are not spread better.
    pub spread_obstacle: Option<String>,
    /// Whether an eviction should wait, so that replicas can leave their machine first.
    pub holds_evictions: bool,
    /// The restarts that wait for a maintenance window, or for the end of a pause.
    pub postponed: Option<Problem>,
    /// The seconds until the next reconcile. None: when something changes.
    pub requeue: Option<u64>,
}

/// The pod template of a pool.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Template {
    /// The template of the current spec.
    Declared,
    /// The existing template, even if the spec has changed.
    Current,
    /// The last template with which all pods were ready.
    LastGood,
}

/// A change of the topology. If several are in progress, a plan names the first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    /// The processes of nodes are stopped or started again on request.
    Fence,
    /// The cluster is created, or restarted from its claims.
    Create,
    /// Nodes with a defect are replaced.
    Repair,
    /// Nodes are added.
    ScaleUp,
    /// Nodes are drained and removed.
    ScaleDown,
    /// The objects of removed nodes are deleted.
    CleanUp,
    /// Pods are restarted for an update.
    Roll,
    /// Nodes, replicas and leaders are moved for a better balance.
    Rebalance,
    /// All pods are stopped.
    Hibernate,
    /// The cluster is deleted.
    Delete,
}

/// A part of the spec that cannot be applied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// The machine-readable reason.
    pub reason: Reason,
    /// The explanation for humans. It names the node or claim.
    pub message: String,
}

/// What an operation leaves to the later ones.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Flow {
    Continue,
    /// Only pods that never ran or only crash are replaced by corrected ones. Otherwise a mistake in the spec
    /// could not be corrected.
    OnlyCorrections,
    Stop,
}

/// The decision of an operation.
enum Decision {
    /// There is nothing to do.
    Nothing,
    /// Execute these steps.
    Act(Vec<Step>),
    /// The operation is in progress and waits.
    Wait(String),
    /// The operation is needed but impossible. Other operations continue.
    CannotAct(Problem),
    /// The operation is needed but impossible, and no other operation may change the topology.
    Block(Problem),
}

/// Plans the next steps for a cluster.
pub fn plan(intent: &Intent, observed: &ObservedCluster) -> Plan {
    let templates =
        observed.templates.keys().map(|pool| (pool.clone(), current_template(intent, observed, pool)));
    let mut plan = Plan { templates: templates.collect(), ..Plan::default() };
    if intent.paused {
        plan.requeue = is_unhealthy(observed).then_some(UNHEALTHY_REQUEUE_SECONDS);
        return plan;
    }
    let mut claim_problems = Vec::new();
    plan.steps = claims::update_claims(intent, observed, &mut claim_problems);
    plan.steps.extend(preflight::clean_up(intent, observed));
    if intent.hibernate && observed.deleted_claims_in_use().next().is_none() {
        plan.problems = claim_problems;
        hibernate(&mut plan, intent, observed);
        return plan;
    }
    plan.steps.extend(nodes::mark_dead_pods(observed));
    plan.steps.extend(declare::declare(intent, observed));
    plan.steps.extend(restore::start(intent, observed));
    plan.steps.extend(displaced::keep_templates(intent, observed));
    plan.steps.extend(rollback::update_good_templates(intent, observed));
    let rollbacks = rollback::roll_back(intent, observed);
    let rolls_back = !rollbacks.is_empty();
    plan.steps.extend(rollbacks);
    if !rolls_back {
        plan.steps.extend(admission::recover_missing_pods(intent, observed));
        add_new_steps(&mut plan.steps, displaced::switch_templates(intent, observed));
    }
    plan.problems
        .extend(intent.pools.iter().filter_map(|pool| admission::rejected_pod(intent, observed, &pool.name)));
    plan.add_operations(intent, observed);
    let has_problem = |reason| plan.problems.iter().any(|problem| problem.reason == reason);
    // The rejected template may only be in use because of the rollback.
    if has_problem(Reason::ObjectRejected) && !has_problem(Reason::RolledBack) {
        plan.problems.extend(failed_change::rolled_back_problem(intent, observed));
    }
    plan.problems.extend(claim_problems);
    if rolls_back {
        plan.set_operation(Operation::Roll, None);
    }
    if plan.operation.is_none() && plan.problems.is_empty() {
        plan.steps.extend(raise::raise(intent, observed));
    }
    plan.requeue = requeue(&plan, intent, observed);
    plan.postponed = roll::postponed(intent, observed);
    plan.update_templates();
    plan
}

/// Adds those steps that are not planned yet.
fn add_new_steps(planned: &mut Vec<Step>, steps: impl IntoIterator<Item = Step>) {
    for step in steps {
        if !planned.contains(&step) {
            planned.push(step);
        }
    }
}

/// The seconds until the next reconcile.
fn requeue(plan: &Plan, intent: &Intent, observed: &ObservedCluster) -> Option<u64> {
    let has_obstacle = !plan.problems.is_empty() || plan.spread_obstacle.is_some();
    let timers = [
        (plan.operation.is_some() || !plan.is_empty()).then_some(OPERATION_REQUEUE_SECONDS),
        has_obstacle.then_some(PROBLEM_REQUEUE_SECONDS),
        is_unhealthy(observed).then_some(UNHEALTHY_REQUEUE_SECONDS),
        claims::next_check(intent, observed),
        security::next_step_in(intent, observed),
        restore::next_step_in(intent, observed),
        intent.update.windows.next_opening(observed.now).map(|next| next.seconds),
    ];
    timers.into_iter().flatten().min()
}

/// Whether the data plane is unhealthy or its state is unknown.
fn is_unhealthy(observed: &ObservedCluster) -> bool {
    match &observed.data {
        DataPlane::Unknown => !observed.pods.is_empty(),
        DataPlane::Uninitialised => false,
        DataPlane::Known(view) => {
            let silent = view.nodes.values().any(|node| !node.alive);
            let affected = view.under_replicated + view.without_leader + view.not_fault_tolerant;
            silent || affected > 0 || !view.moves.is_empty()
        }
    }
}

/// Plans the deletion of a cluster. With `delete_claims` the data is deleted too, and the finalizer
/// keeps the resource until then.
pub fn plan_deletion(cluster: &str, observed: &ObservedCluster, delete_claims: bool) -> Plan {
    let steps = deletion::steps(cluster, observed, delete_claims);
    let operation = Some(Operation::Delete);
    Plan { steps, operation, requeue: Some(OPERATION_REQUEUE_SECONDS), ..Plan::default() }
}

impl Plan {
    /// Whether there are no steps.
    pub fn is_empty(&self) -> bool {
        self.steps.is_empty()
    }

    fn add_operations(&mut self, intent: &Intent, observed: &ObservedCluster) {
        let decide = |plan: &mut Self, operation, decide: fn(&Intent, &ObservedCluster) -> Decision| {
            let decision = plan.if_admitted(intent, observed, operation, decide(intent, observed));
            plan.add_decision(operation, decision)
        };
        let nodes = nodes::plan(intent, observed);
        let mut flow = decide(self, Operation::Fence, fence::decide);
        if flow == Flow::Continue {
            flow = decide(self, Operation::Create, create::decide);
        }
        let changes_nodes = flow == Flow::Continue || self.operation == Some(Operation::Create);
        self.holds_evictions = evictions::are_held(intent, observed, changes_nodes && nodes.empties_machine);
        if changes_nodes {
            self.steps.extend(nodes.steps);
            self.problems.extend(nodes.problems);
            self.spread_obstacle = nodes.spread_obstacle;
            if let Some((operation, waits)) = nodes.operation {
                self.set_operation(operation, waits);
                flow = Flow::OnlyCorrections;
            }
        }
        if flow == Flow::OnlyCorrections {
            decide(self, Operation::Roll, roll::restart_stuck_pods);
        }
        if flow == Flow::Continue {
            flow = decide(self, Operation::Roll, roll::decide);
        }
        if flow == Flow::Continue {
            decide(self, Operation::Rebalance, rebalance::decide);
        }
        if nodes.leftover.is_some() && self.problems.is_empty() {
            self.set_operation(Operation::CleanUp, nodes.leftover);
        }
        for name in nodes.joins {
            // A pod that is about to restart joins later.
            if !self.steps.iter().any(|step| matches!(step, Step::RestartPod { pod, .. } if *pod == name)) {
                self.steps.push(Step::Join { pod: name });
            }
        }
    }

    fn add_decision(&mut self, operation: Operation, decision: Decision) -> Flow {
        match decision {
            Decision::Nothing => Flow::Continue,
            Decision::Act(steps) => {
                self.steps.extend(steps);
                self.set_operation(operation, None);
                Flow::Stop
            }
            Decision::Wait(why) => {
                self.set_operation(operation, Some(why));
                Flow::Stop
            }
            Decision::CannotAct(problem) => {
                self.problems.push(problem);
                Flow::Continue
            }
            Decision::Block(problem) => {
                self.problems.push(problem);
                Flow::OnlyCorrections
            }
        }
    }

    /// Names the operation, unless an earlier one is in progress.
    fn set_operation(&mut self, operation: Operation, waits: Option<String>) {
        if self.operation.is_none() {
            self.operation = Some(operation);
            self.waiting_for = waits;
        }
    }

    /// The decision of an operation, unless it deletes a pod whose replacement would be rejected.
    fn if_admitted(
        &self,
        intent: &Intent,
        observed: &ObservedCluster,
        operation: Operation,
        turn: Decision,
    ) -> Decision {
        let Decision::Act(steps) = &turn else { return turn };
        match admission::rejected_replacement(intent, observed, &self.steps, steps) {
            None => turn,
            // Other nodes may be fenced already.
            Some(problem) if operation == Operation::Fence => Decision::Block(problem),
            Some(problem) => Decision::CannotAct(problem),
        }
    }

    /// Applies the effects of the steps to `templates`.
    fn update_templates(&mut self) {
        for step in &self.steps {
            match step {
                Step::SwitchTemplate { pool, .. } => self.templates.insert(pool.clone(), Template::Declared),
                Step::RollBackTemplate { pool, .. } => {
                    self.templates.insert(pool.clone(), Template::LastGood)
                }
                _ => None,
            };
        }
    }
}

impl Problem {
    fn blocked(message: String) -> Self {
        Self { reason: Reason::Blocked, message }
    }

    /// The problem of a pod that waits for a machine or a volume. An autoscaler may end it until the timeout.
    fn pending(intent: &Intent, observed: &ObservedCluster, pod: &Pod, message: String) -> Self {
        let is_late = pod.is_overdue(observed.now, intent.update.timeout);
        Self { reason: if is_late { Reason::Blocked } else { Reason::PodPending }, message }
    }

    pub fn failing(pod: &Pod) -> Self {
        Self {
            reason: Reason::PodFailing,
            message: format!("{} does not start: {}", pod.name, pod.failure()),
        }
    }

    /// The problem of a node whose container fails. A corrected spec may restore a majority without any lost machine.
    fn failing_member(observed: &ObservedCluster) -> Option<Self> {
        let failing = || {
            observed.pods.iter().filter(|pod| !pod.problem.is_empty() && observed.has_member_data(&pod.seat))
        };
        let is_unselected = |pod: &&Pod| {
            let machine = observed.machine_of_disk(&pod.seat);
            machine.is_some_and(|machine| machine.ready && machine.unselected_by.contains(&pod.seat.pool))
        };
        if let Some(pod) = failing().find(is_unselected) {
            let Self { reason, message } = Self::failing(pod);
            let advice =
                "its pool does not select the machine of its volume: select it again until the node runs";
            return Some(Self { reason, message: format!("{message}; {advice}") });
        }
        failing().find(|pod| pod.machine.is_some() && !observed.is_on_lost_machine(pod)).map(Self::failing)
    }

    /// The problem of nodes without which groups have no majority. None: there are no such nodes.
    fn lost_majority<'a>(observed: &ObservedCluster, nodes: impl Iterator<Item = &'a str>) -> Option<Self> {
        let names: Vec<&str> = nodes.collect::<BTreeSet<_>>().into_iter().take(MAX_LISTED_NODES).collect();
        // Kubernetes moves no pod off a lost machine, because it may still write to its volume.
        let held = observed.pods.iter().filter(|pod| {
            names.contains(&pod.name.as_str())
                && observed.is_on_lost_machine(pod)
                && observed.machine_of_disk(&pod.seat).is_none()
        });
        let machines: Vec<&str> =
            held.filter_map(|pod| pod.machine.as_deref()).collect::<BTreeSet<_>>().into_iter().collect();
        let release = match machines.is_empty() {
            true => String::new(),
            false => format!(
                "; a machine that is powered off releases its volumes after `kubectl taint node {} \
                 node.kubernetes.io/out-of-service=nodeshutdown:NoExecute`",
                machines.join(" ")
            ),
        };
        (!names.is_empty()).then(|| {
            Self::blocked(format!(
                "partitions have no majority without {}: recover or uncordon their machines, or add one that can \
                 mount their volumes{release}; if their data is lost, see `trilith cluster recover`",
                names.join(", ")
            ))
        })
    }
}

/// The template of a pool. Fields that need no restart follow the spec; the pod template stays. A pool without
/// pods follows the spec, so that pods start with it after hibernation, unless a pod has failed with it.
fn current_template(intent: &Intent, observed: &ObservedCluster, pool: &str) -> Template {
    let Some(template) = observed.templates.get(pool) else { return Template::Declared };
    let is_stopped = observed.started_seats(pool).next().is_none();
    let declared = intent.pool(pool).is_some_and(|pool| {
        pool.inputs == template.inputs || (is_stopped && template.update.failure_of(&pool.inputs).is_none())
    });
    if declared { Template::Declared } else { Template::Current }
}

/// Stops all pods. The claims are kept for the restart.
fn hibernate(plan: &mut Plan, intent: &Intent, observed: &ObservedCluster) {
    let running = observed.sets.iter().filter(|(_, set)| set.replicas > 0);
    let steps = running.map(|(seat, _)| Step::ScaleStatefulSet {
        seat: seat.clone(),
        name: intent.set_name(seat),
        to: 0,
    });
    plan.steps.extend(steps);
    plan.problems.extend(create::lost_while_hibernating(observed));
    let left = observed.pods.len();
    if left > 0 || !plan.steps.is_empty() {
        let lost = observed.pods.iter().find(|pod| observed.is_on_lost_machine(pod));
        let cause = lost.map_or_default(|pod| format!("; the machine of {} is not ready", pod.name));
        plan.set_operation(
            Operation::Hibernate,
            Some(format!("{} must still terminate{cause}", counted(left, "pod"))),
        );
        plan.requeue = Some(OPERATION_REQUEUE_SECONDS);
    }
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Fence => "fence",
            Self::Create => "create",
            Self::Repair => "repair",
            Self::ScaleUp => "scale up",
            Self::ScaleDown => "scale down",
            Self::CleanUp => "clean up",
            Self::Roll => "roll",
            Self::Rebalance => "rebalance",
            Self::Hibernate => "hibernate",
            Self::Delete => "delete",
        })
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.operation, &self.waiting_for) {
            (Some(operation), Some(why)) => writeln!(f, "{operation}: waiting: {why}")?,
            (Some(operation), None) => writeln!(f, "{operation}:")?,
            (None, _) => writeln!(f, "no operation")?,
        }
        for step in &self.steps {
            writeln!(f, "  - {step}")?;
        }
        for problem in &self.problems {
            writeln!(f, "  ! {}: {}", problem.reason, problem.message)?;
        }
        for note in self.spread_obstacle.iter().chain(self.postponed.iter().map(|problem| &problem.message)) {
            writeln!(f, "  ~ {note}")?;
        }
        Ok(())
    }
}
