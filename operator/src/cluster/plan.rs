//! Plans the next steps from the desired and the observed state. Pure: no I/O and no clock.
//!
//! ```text
//!   paused? ──▶ no steps
//!   deleted? ─▶ deletion
//!   always:     claims (labels, sizes), joins, runtime settings, the restore of a new cluster, good
//!               templates, rollbacks, missing pods; while a temporary node is needed, it counts as
//!               declared
//!   then the first operation that has something to do. Only one operation changes the topology at
//!   a time, but nodes can be added while others are drained:
//!      fence ─▶ create ─▶ heal ─▶ drain (finish one) ─▶ scale ─▶ roll ─▶ rebalance
//!   and if there is no operation: raise the cluster version
//! ```
//!
//! An operation uses only parts of simpler ones: heal ▶ temporary ▶ create, spread ▶ roll ▶ moves.
//!
//! No state is kept between plans. If a plan was executed only partly, the next plan continues from
//! there. If the observed state matches the desired state, the plan is empty.

mod admission;
mod claims;
mod create;
mod declare;
mod deletion;
mod drain;
mod failing_disk;
mod fence;
mod heal;
mod moves;
mod raise;
mod rebalance;
mod restore;
mod roll;
mod rolled_back;
mod scale;
mod security;
mod spread;
mod step;
mod temporary;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt;

use crds::conditions::Reason;
use units::counted;

pub use admission::{new_pods, rejected_pod};
pub use rebalance::plan_id;
pub use restore::{RESTORE_RETRY_SECONDS, Restore, restore_state};
pub use security::{current_mode, obstacle as security_obstacle};
pub use spread::shared_machine;
pub use step::{DrainReason, Gate, Step};

use super::intent::Intent;
use super::observed::{Observed, Set};
use crate::dataplane::DataPlane;

/// The seconds until the next reconcile while an operation is in progress. Watches trigger most
/// reconciles earlier, but do not show which nodes are reachable.
const OPERATION_REQUEUE_SECONDS: u64 = 2;
/// The seconds until the next reconcile while the data plane is unhealthy. It recovers by itself
/// without a change of the partition map or of any object, so no watch triggers a reconcile.
const UNHEALTHY_REQUEUE_SECONDS: u64 = 3;
/// The seconds until the next reconcile while there is a problem.
const PROBLEM_REQUEUE_SECONDS: u64 = 30;

/// The next steps for a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Plan {
    /// The steps, in order. The first blocked step ends the plan, unless no other step depends on
    /// it.
    pub steps: Vec<Step>,
    /// The desired `StatefulSet` of each pool after these steps.
    pub sets: BTreeMap<String, SetPlan>,
    /// The operation in progress.
    pub operation: Option<Operation>,
    /// What the operation waits for.
    pub waiting_for: Option<String>,
    /// Parts of the spec that cannot be applied.
    pub problems: Vec<Problem>,
    /// The restarts that wait for a maintenance window, and when it opens.
    pub postponed: Option<String>,
    /// The seconds until the next reconcile. None: when something changes.
    pub requeue: Option<u64>,
}

/// The desired `StatefulSet` of a pool.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SetPlan {
    /// The number of pods.
    pub replicas: u32,
    /// The pod template.
    pub template: Template,
}

/// The pod template of a `StatefulSet`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Template {
    /// The template of the current spec.
    Declared,
    /// The existing template, even if the spec has changed.
    Current,
    /// The last template with which all pods were ready.
    LastGood,
}

/// A change of the topology. Only one is in progress at a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    /// The processes of nodes are stopped or started again on request.
    Fence,
    /// The cluster is created, or restarted from its claims.
    Create,
    /// A lost node is replaced.
    Heal,
    /// A node is removed.
    Drain,
    /// The number of nodes changes.
    Scale,
    /// Pods are restarted for an update.
    Roll,
    /// Replicas and leaders are moved for a better balance.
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

/// The planning function of an operation.
type DecideFn = fn(&Intent, &Observed) -> Decision;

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
pub fn plan(declared: &Intent, observed: &Observed) -> Plan {
    let mut intent = temporary::with_temporary_node(declared, observed);
    claims::enlarge_full_volumes(&mut intent, observed);
    let intent = &intent;
    let mut plan = Plan { sets: current_sets(intent, observed), ..Plan::default() };
    if intent.paused {
        plan.requeue = is_unhealthy(observed).then_some(UNHEALTHY_REQUEUE_SECONDS);
        return plan;
    }
    plan.steps = claims::update_claims(intent, observed, &mut plan.problems);
    if intent.hibernate {
        hibernate(&mut plan, observed);
        return plan;
    }
    plan.steps.extend(declare::declare(intent, observed));
    plan.steps.extend(restore::start(declared, observed));
    plan.steps.extend(temporary::mark_declared(declared, observed));
    plan.steps.extend(spread::clear_tried_machines(intent, observed));
    plan.steps.extend(roll::update_good_templates(intent, observed));
    let rollbacks = roll::roll_back(intent, observed);
    let rolls_back = !rollbacks.is_empty();
    plan.steps.extend(rollbacks);
    if !rolls_back {
        plan.steps.extend(admission::recover_missing_pods(intent, observed));
    }
    if let Some(message) = rejected_pod(intent, observed) {
        plan.add_problem(Problem { reason: Reason::ObjectRejected, message });
    }

    let operations: [(Operation, DecideFn); 7] = [
        (Operation::Fence, fence::decide),
        (Operation::Create, create::decide),
        (Operation::Heal, heal::decide),
        (Operation::Drain, drain::decide),
        (Operation::Scale, scale::decide),
        (Operation::Roll, roll::decide),
        (Operation::Rebalance, rebalance::decide),
    ];
    let mut blocked = false;
    for (operation, turn) in operations {
        // Pods that never ran or only crash are always replaced by corrected ones. Otherwise a
        // mistake in the spec could not be corrected.
        let turn = match blocked {
            false => turn(intent, observed),
            true if operation == Operation::Roll => roll::restart_stuck_pods(intent, observed),
            true => continue,
        };
        match plan.if_admitted(intent, observed, operation, turn) {
            Decision::Nothing => {}
            Decision::Act(steps) => {
                plan.steps.extend(steps);
                plan.set_operation(operation, None);
                break;
            }
            Decision::Wait(why) => {
                plan.set_operation(operation, Some(why));
                // Rebuilding replicas may need a node that does not exist yet, or one that never
                // ran because of a mistake that is now corrected.
                if matches!(operation, Operation::Heal | Operation::Drain) {
                    plan.steps.extend(scale::scale_up(intent, observed));
                    let corrected = roll::restart_stuck_pods(intent, observed);
                    match plan.if_admitted(intent, observed, Operation::Roll, corrected) {
                        Decision::Act(steps) => plan.steps.extend(steps),
                        Decision::CannotAct(problem) => plan.problems.push(problem),
                        _ => {}
                    }
                }
                break;
            }
            Decision::CannotAct(problem) => plan.add_problem(problem),
            Decision::Block(problem) => {
                plan.add_problem(problem);
                blocked = true;
            }
        }
    }
    if rolls_back && plan.operation.is_none() {
        plan.set_operation(Operation::Roll, None);
    }
    if plan.operation.is_none() && plan.problems.is_empty() {
        plan.steps.extend(raise::raise(intent, observed));
    }
    // Joins come last, so that a rejected one does not block other steps. A pod that is about to
    // restart joins later.
    let is_restarted = |name: &str| {
        plan.steps.iter().any(|step| matches!(step, Step::RestartPod { pod, .. } if pod == name))
    };
    let mut joining = create::join(intent, observed);
    joining.retain(|step| !matches!(step, Step::Join { pod } if is_restarted(pod)));
    plan.steps.extend(joining);
    if plan.operation.is_none() {
        let soon = plan.requeue.into_iter().chain(heal::next_repair_in(intent, observed));
        let soon = soon.chain(temporary::removal_in(declared, observed));
        let soon = soon.chain(claims::next_check(intent));
        let soon = soon.chain(security::next_step_in(intent, observed));
        let soon = soon.chain(restore::next_step_in(declared, observed));
        let soon = soon.chain(intent.update.windows.next_opening(observed.now).map(|next| next.seconds));
        plan.requeue = soon.chain(is_unhealthy(observed).then_some(UNHEALTHY_REQUEUE_SECONDS)).min();
    }
    plan.postponed = roll::postponed(intent, observed);
    plan.update_sets();
    plan
}

/// Whether the data plane is unhealthy or its state is unknown.
fn is_unhealthy(observed: &Observed) -> bool {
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
pub fn plan_deletion(observed: &Observed, delete_claims: bool) -> Plan {
    let steps = deletion::steps(observed, delete_claims);
    let operation = Some(Operation::Delete);
    Plan { steps, operation, requeue: Some(OPERATION_REQUEUE_SECONDS), ..Plan::default() }
}

impl Plan {
    /// Whether there are no steps.
    pub fn is_empty(&self) -> bool {
        self.steps.is_empty()
    }

    fn set_operation(&mut self, operation: Operation, waits: Option<String>) {
        self.operation = Some(operation);
        self.waiting_for = waits;
        self.requeue = Some(OPERATION_REQUEUE_SECONDS);
    }

    fn add_problem(&mut self, problem: Problem) {
        self.problems.push(problem);
        self.requeue = Some(PROBLEM_REQUEUE_SECONDS);
    }

    /// The decision of an operation, unless it deletes a pod whose replacement would be rejected.
    fn if_admitted(
        &self,
        intent: &Intent,
        observed: &Observed,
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

    /// Applies the effects of the steps to `sets`.
    fn update_sets(&mut self) {
        for step in &self.steps {
            let (pool, replicas, template) = match step {
                Step::ScaleStatefulSet { pool, from: None, to } => {
                    (pool, Some(*to), Some(Template::Declared))
                }
                Step::ScaleStatefulSet { pool, to, .. } | Step::AddTemporaryPod { pool, to, .. } => {
                    (pool, Some(*to), None)
                }
                Step::SwitchTemplate { pool, .. } => (pool, None, Some(Template::Declared)),
                Step::RollBackTemplate { pool, .. } => (pool, None, Some(Template::LastGood)),
                _ => continue,
            };
            let set = self
                .sets
                .entry(pool.clone())
                .or_insert(SetPlan { replicas: 0, template: Template::Declared });
            set.replicas = replicas.unwrap_or(set.replicas);
            if let Some(template) = template {
                set.template = template;
            }
        }
    }
}

/// The existing `StatefulSets`.
fn current_sets(intent: &Intent, observed: &Observed) -> BTreeMap<String, SetPlan> {
    let present = observed.sets.iter().map(|(pool, set)| {
        (pool.clone(), SetPlan { replicas: set.replicas, template: current_template(intent, pool, set) })
    });
    present.collect()
}

/// The template of an existing `StatefulSet`. Fields that need no restart follow the spec; the pod
/// template stays. A pool without pods follows the spec, so that pods start with it after hibernation,
/// unless a pod has failed with it.
fn current_template(intent: &Intent, pool: &str, set: &Set) -> Template {
    let declared = intent.pool(pool).is_some_and(|pool| {
        let is_untried = set.replicas == 0 && set.failed_inputs.as_ref() != Some(&pool.inputs);
        pool.inputs == set.inputs || is_untried
    });
    if declared { Template::Declared } else { Template::Current }
}

/// Stops all pods. The claims are kept for the restart.
fn hibernate(plan: &mut Plan, observed: &Observed) {
    let running = observed.sets.iter().filter(|(_, set)| set.replicas > 0);
    let steps = running.map(|(pool, set)| Step::ScaleStatefulSet {
        pool: pool.clone(),
        from: Some(set.replicas),
        to: 0,
    });
    plan.steps.extend(steps);
    let left = observed.pods.len();
    if left > 0 || !plan.steps.is_empty() {
        plan.set_operation(
            Operation::Hibernate,
            Some(format!("{} must still terminate", counted(left, "pod"))),
        );
    }
    plan.update_sets();
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Fence => "fence",
            Self::Create => "create",
            Self::Heal => "heal",
            Self::Drain => "drain",
            Self::Scale => "scale",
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
        if let Some(postponed) = &self.postponed {
            writeln!(f, "  ~ {postponed}")?;
        }
        Ok(())
    }
}
