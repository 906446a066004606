//! How far the operator is with the spec of a cluster.
//!
//! Tools give up on a stalled resource at once. So whatever may end by itself counts as reconciling: a missing
//! response, a pod that an autoscaler may make room for, or a Secret that cert-manager is about to issue.

use crds::conditions::{ConditionType, Finding, Progress, Reason};

use super::Facts;
use super::findings::{failing, planned};
use crate::cluster::apply::{BlockCause, Outcome};
use crate::cluster::plan::{Operation, Problem, Step};

/// `others` are the conditions that describe the state of the cluster.
pub fn progress(facts: Facts<'_>, others: &[Finding]) -> Progress {
    if facts.intent.paused {
        let message = "the operator is paused by the annotation kv.trilith.dev/paused: remove it to continue";
        return Progress::Suspended(Reason::Paused, message.to_owned());
    }
    let api_error = facts.api_error.map(|(reason, why)| of_reason(reason, why.to_owned()));
    // Moves for the balance happen at any time, also without a change of the spec.
    let operation = facts.plan.operation.filter(|operation| *operation != Operation::Rebalance);
    let blocked = blocked_step(facts.outcome);
    let progress = api_error
        .or(blocked)
        .or_else(|| obstacle_of_operation(facts))
        .or_else(|| operation.map(|operation| of_operation(facts, operation)))
        .or_else(|| of_problems(&facts.plan.problems))
        .or_else(|| of_conditions(others))
        .or_else(|| of_steps(facts).filter(|_| facts.plan.operation.is_none()))
        .or_else(|| facts.plan.postponed.as_ref().map(of_problem))
        .unwrap_or(Progress::Done);
    // `Ready` names the mistakes in any case, so they hide no other obstacle.
    match facts.invalid.filter(|_| !matches!(progress, Progress::Stalled(..))) {
        Some(invalid) => Progress::Stalled(Reason::Invalid, invalid.to_string()),
        None => progress,
    }
}

/// None if no step was blocked, or only because of outdated state.
pub fn blocked_step(outcome: &Outcome) -> Option<Progress> {
    let held = outcome.blocked.as_ref()?;
    let message = format!("blocked: {}: {}", held.step, held.why);
    // The nodes reject other steps for a moment, for example while a leader changes.
    let is_about_spec = matches!(held.step, Step::DeclareSettings { .. } | Step::Restore(_));
    Some(match held.by {
        BlockCause::ApiServer => Progress::Stalled(Reason::ObjectRejected, message),
        BlockCause::DataPlane if is_about_spec => Progress::Stalled(Reason::Rejected, message),
        BlockCause::DataPlane => Progress::Reconciling(Reason::Rejected, message),
        BlockCause::Unreachable => Progress::Reconciling(Reason::Unreachable, message),
        BlockCause::SafetyCheck => Progress::Reconciling(Reason::Blocked, message),
        BlockCause::Conflict => return None,
    })
}

/// The problem that an operation waits for.
fn obstacle_of_operation(facts: Facts<'_>) -> Option<Progress> {
    let plan = facts.plan;
    let observed = &facts.found.observed;
    if plan.operation.is_some() && plan.waiting_for.is_none() {
        return None;
    }
    if let Some(problem) = planned(facts, &[Reason::ObjectRejected]) {
        // The rejected template may only be in use because its correction was rolled back.
        let causes = [problem].into_iter().chain(planned(facts, &[Reason::RolledBack]));
        let messages: Vec<&str> = causes.map(|cause| cause.message.as_str()).collect();
        return Some(Progress::Stalled(problem.reason, messages.join("; ")));
    }
    if let Some(problem) = planned(facts, &[Reason::Unreachable]) {
        return Some(of_problem(problem));
    }
    match plan.operation? {
        // An update also waits for a lost node.
        Operation::Roll => {
            let reasons = [Reason::Blocked, Reason::PodPending, Reason::PodFailing, Reason::NodesNotReady];
            planned(facts, &reasons).map(of_problem)
        }
        Operation::Create => {
            let pod =
                failing(facts).filter(|pod| pod.is_overdue(observed.now, facts.intent.update.timeout))?;
            Some(of_problem(&Problem::failing(pod)))
        }
        _ => None,
    }
}

fn of_operation(facts: Facts<'_>, operation: Operation) -> Progress {
    let observed = &facts.found.observed;
    let reason = match operation {
        Operation::Fence => Reason::Fenced,
        Operation::Create if observed.data.known().is_none() && observed.was_created() => {
            Reason::AwaitingQuorum
        }
        Operation::Create => Reason::Bootstrapping,
        Operation::Repair => Reason::Repairing,
        Operation::ScaleUp => Reason::ScalingUp,
        Operation::ScaleDown => Reason::ScalingDown,
        Operation::CleanUp => Reason::CleaningUp,
        Operation::Roll => Reason::Rolling,
        Operation::Rebalance => Reason::Rebalancing,
        Operation::Hibernate => Reason::Hibernated,
        Operation::Delete => Reason::Deleting,
    };
    let step = facts.plan.steps.last().map(ToString::to_string);
    Progress::Reconciling(
        reason,
        facts.plan.waiting_for.clone().or(step).unwrap_or_else(|| operation.to_string()),
    )
}

/// The first problem that needs a person, or else the first one.
fn of_problems(problems: &[Problem]) -> Option<Progress> {
    problems.iter().map(of_problem).min_by_key(|progress| !matches!(progress, Progress::Stalled(..)))
}

fn of_problem(problem: &Problem) -> Progress {
    of_reason(problem.reason, problem.message.clone())
}

fn of_reason(reason: Reason, message: String) -> Progress {
    match reason {
        Reason::Paused | Reason::Fenced | Reason::OutsideMaintenanceWindow => {
            Progress::Suspended(reason, message)
        }
        Reason::NodesNotReady
        | Reason::PodPending
        | Reason::Unreachable
        | Reason::CertificatesMissing
        | Reason::Restoring
        | Reason::Altering => Progress::Reconciling(reason, message),
        _ => Progress::Stalled(reason, message),
    }
}

/// The nodes themselves restore data, and change their security mode.
fn of_conditions(conditions: &[Finding]) -> Option<Progress> {
    let unfinished = conditions.iter().find(|found| match found.type_ {
        ConditionType::Restored => matches!(found.reason, Reason::Restoring | Reason::RestoreFailed),
        ConditionType::Secure => matches!(found.reason, Reason::Altering | Reason::CertificatesMissing),
        _ => false,
    })?;
    Some(of_reason(unfinished.reason, unfinished.message.clone()))
}

/// The steps that belong to no operation.
fn of_steps(facts: Facts<'_>) -> Option<Progress> {
    let steps = &facts.plan.steps;
    let grows = steps.iter().any(|step| matches!(step, Step::GrowClaim { .. }));
    let reason = if grows { Reason::GrowingVolumes } else { Reason::Altering };
    Some(Progress::Reconciling(reason, steps.first()?.to_string()))
}
