//! The conditions and the summary of a cluster.

use std::collections::BTreeMap;

use crds::cluster::{RebalanceMode, SecurityMode};
use crds::conditions::{ConditionStatus, ConditionType, Finding, Progress, Reason};
use placement::NodeState;
use proto::v1::Problem;
use proto::v1::problem::{Kind, Severity};

use self::backups::{backed_up, is_about_backups, restored};
use super::Facts;
use super::fault_tolerance::fault_tolerant;
use super::progress::{blocked_step, progress};
use crate::cluster::apply::Outcome;
use crate::cluster::observed::{Pod, SCHEDULING_SECONDS};
use crate::cluster::plan::{Plan, Problem as PlanProblem, current_mode, security_obstacle};
use crate::cluster::validate::{InvalidSpec, PLAINTEXT_CLIENTS};
use crate::dataplane::{ClusterView, NodeView};

mod backups;

/// The maximum number of lost machines in a message.
const MAX_LISTED_MACHINES: usize = 5;

/// Conditions and summary.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Report {
    /// The conditions.
    pub findings: Vec<Finding>,
    /// The most important condition, in a few words.
    pub summary: String,
}

/// The report about a cluster.
pub fn findings(facts: Facts<'_>) -> Report {
    let mut findings = vec![available(facts), degraded(facts), balanced(facts), fault_tolerant(facts)];
    findings.extend(restored(facts));
    findings.extend(backed_up(facts));
    findings.extend(secure(facts));
    let progress = progress(facts, &findings);
    let health = health(facts, &findings, &progress);
    let summary = summary(facts, &findings, &progress, &health);
    findings.extend(progress.conditions(health));
    Report { findings, summary }
}

/// The report about a cluster that is being deleted, while its data is deleted first.
pub fn deletion_report(plan: &Plan, outcome: &Outcome, paused: bool) -> Report {
    let progress = if paused {
        let message = "the cluster is being deleted, but the annotation kv.trilith.dev/paused keeps its data";
        Progress::Suspended(Reason::Paused, message.to_owned())
    } else {
        let step = plan.steps.first().map(ToString::to_string);
        let waits = || "waiting for the deletion of pods and claims".to_owned();
        blocked_step(outcome)
            .unwrap_or_else(|| Progress::Reconciling(Reason::Deleting, step.unwrap_or_else(waits)))
    };
    let findings =
        progress.conditions(Finding::ready(false, Reason::Deleting, "the cluster is being deleted"));
    Report { findings: findings.into(), summary: progress.cause().map_or_default(summarize) }
}

/// The report about a cluster that never had a valid spec. Its state is not evaluated, so the conditions
/// are unknown.
pub fn invalid_report(invalid: &InvalidSpec) -> Report {
    let message = invalid.to_string();
    let unknown = |type_| {
        finding(type_, ConditionStatus::Unknown, Reason::Invalid, "not evaluated: the spec is invalid")
    };
    let states = [
        ConditionType::Available,
        ConditionType::Degraded,
        ConditionType::Balanced,
        ConditionType::FaultTolerant,
    ];
    let progress = Progress::Stalled(Reason::Invalid, message.clone());
    let mut findings: Vec<Finding> = states.map(unknown).into();
    findings.extend(progress.conditions(Finding::ready(false, Reason::Invalid, message)));
    Report { findings, summary: "the spec is invalid".to_owned() }
}

fn finding(
    type_: ConditionType,
    holds: ConditionStatus,
    reason: Reason,
    message: impl Into<String>,
) -> Finding {
    Finding { type_, status: holds, reason, message: message.into() }
}

fn hibernated(type_: ConditionType) -> Finding {
    let message = "spec.hibernate is Enabled: all pods are stopped";
    finding(type_, ConditionStatus::False, Reason::Hibernated, message)
}

fn view<'a>(facts: &Facts<'a>) -> Option<&'a ClusterView> {
    facts.found.observed.data.known()
}

fn available(facts: Facts<'_>) -> Finding {
    let say = |holds, reason, message: String| finding(ConditionType::Available, holds, reason, message);
    if facts.intent.hibernate {
        return hibernated(ConditionType::Available);
    }
    if let Some(problem) = planned(facts, &[Reason::VolumesMissing]) {
        return say(ConditionStatus::False, problem.reason, problem.message.clone());
    }
    let Some(view) = view(&facts) else {
        return match facts.found.observed.was_created() {
            false => say(
                ConditionStatus::False,
                Reason::Bootstrapping,
                "the cluster is not created yet".to_owned(),
            ),
            true => {
                let silence = &facts.found.unreachable_reason;
                say(
                    ConditionStatus::Unknown,
                    Reason::Unreachable,
                    format!("the cluster does not respond: {silence}"),
                )
            }
        };
    };
    if let Some(problem) = reported(view, Severity::Critical) {
        return say(ConditionStatus::False, reason_of(problem), problem.message.clone());
    }
    if facts.found.observed.pods.iter().all(|pod| !pod.ready) {
        // The first node is ready a moment after the cluster was created.
        let reason = if view.has_all_meta_voters() { Reason::NodesNotReady } else { Reason::Bootstrapping };
        return say(
            ConditionStatus::False,
            reason,
            "no pod is ready, so the Service has no endpoints".to_owned(),
        );
    }
    say(ConditionStatus::True, Reason::AsDeclared, "all partitions have a leader".to_owned())
}

fn degraded(facts: Facts<'_>) -> Finding {
    let say = |holds, reason, message: String| finding(ConditionType::Degraded, holds, reason, message);
    if facts.intent.hibernate && planned(facts, &[Reason::VolumesMissing]).is_none() {
        return hibernated(ConditionType::Degraded);
    }
    if let Some((reason, message)) = cause(facts) {
        return say(ConditionStatus::True, reason, message);
    }
    match view(&facts) {
        Some(_) => say(ConditionStatus::False, Reason::AsDeclared, "nothing is broken or missing".to_owned()),
        None if facts.found.observed.was_created() => {
            say(ConditionStatus::Unknown, Reason::Unreachable, facts.found.unreachable_reason.clone())
        }
        None => {
            say(ConditionStatus::False, Reason::Bootstrapping, "the cluster is not created yet".to_owned())
        }
    }
}

/// What is broken or missing. A cause comes before its consequences: a lost machine also stops an
/// update, and a bad change also makes a pod fail.
fn cause(facts: Facts<'_>) -> Option<(Reason, String)> {
    let planned =
        |reasons: &[Reason]| planned(facts, reasons).map(|problem| (problem.reason, problem.message.clone()));
    // A rejected update leaves all nodes running.
    let lacks_pod = facts.intent.pools.iter().any(|pool| {
        let pods = facts.found.observed.pods.iter().filter(|pod| pod.seat.pool == pool.name);
        pods.count() < pool.replicas as usize
    });
    planned(&[Reason::VolumesMissing])
        .or_else(|| deleted_claim(facts).map(|message| (Reason::ClaimDeleted, message)))
        .or_else(|| lost_machines(facts).map(|message| (Reason::NodesNotReady, message)))
        .or_else(|| planned(&[Reason::ObjectRejected]).filter(|_| lacks_pod))
        .or_else(|| planned(&[Reason::Fenced, Reason::RolledBack]))
        .or_else(|| failing(facts).map(|pod| (Reason::PodFailing, format!("{}: {}", pod.name, pod.problem))))
        .or_else(|| {
            let problem = reported(view(&facts)?, Severity::Warning)?;
            Some((reason_of(problem), problem.message.clone()))
        })
        .or_else(|| {
            let failed = restored(facts).filter(|restored| restored.reason == Reason::RestoreFailed)?;
            Some((failed.reason, failed.message))
        })
        .or_else(|| missing_class(facts).map(|message| (Reason::StorageClassMissing, message)))
        .or_else(|| planned(&[Reason::VolumeCannotGrow, Reason::VolumeCannotChange]))
}

fn deleted_claim(facts: Facts<'_>) -> Option<String> {
    let claim = facts.found.observed.deleted_claims_in_use().next()?;
    Some(format!(
        "claim {} is being deleted, so its data is lost if {} stops: until that node is replaced, it does not \
         restart and the cluster does not hibernate; to keep the data in any case, set the reclaim policy of its \
         volume to Retain",
        claim.name,
        facts.intent.pod_name(&claim.seat)
    ))
}

fn missing_class(facts: Facts<'_>) -> Option<String> {
    facts.found.observed.claims.iter().find_map(|claim| {
        let pool = facts.intent.pool(&claim.seat.pool)?;
        let class =
            claim.missing_class.as_ref().filter(|class| pool.storage_class.as_ref() == Some(class))?;
        Some(format!(
            "there is no storage class {class:?}, so no node of pool {} can be added or replaced: create the \
             class, or change storage.storageClassName",
            pool.name
        ))
    })
}

/// The first planning problem with one of these reasons.
pub(super) fn planned<'a>(facts: Facts<'a>, reasons: &[Reason]) -> Option<&'a PlanProblem> {
    facts.plan.problems.iter().find(|problem| reasons.contains(&problem.reason))
}

/// The most severe problem that the storage nodes report, if it is at least this severe. A cluster without
/// a recent backup works: [`backed_up`] reports that. A quota concerns only its table.
fn reported(view: &ClusterView, at_least: Severity) -> Option<&Problem> {
    let is_other =
        |problem: &&Problem| !is_about_backups(problem) && reason_of(problem) != Reason::QuotaExceeded;
    view.problems.iter().find(is_other).filter(|problem| problem.severity() >= at_least)
}

/// The reason for a problem that the storage nodes report.
fn reason_of(problem: &Problem) -> Reason {
    match problem.kind() {
        Kind::NoMetadataLeader | Kind::NoLeader | Kind::PartitionsStarting => Reason::NoLeader,
        Kind::DiskNearlyFull => Reason::DiskNearlyFull,
        Kind::NodeUnreachable => Reason::NodesNotReady,
        Kind::UnderReplicated => Reason::UnderReplicated,
        Kind::SlowOperations | Kind::WriteQueueFull => Reason::Overloaded,
        Kind::StorageQuotaExceeded | Kind::RateQuotaExceeded => Reason::QuotaExceeded,
        Kind::FrequentRestarts
        | Kind::NoSpaceToCatchUp
        | Kind::DiskStalled
        | Kind::DiskFailing
        | Kind::DamagedData
        | Kind::DataRepaired
        | Kind::NoHealthyReplica
        | Kind::ReplicasDiffer
        | Kind::FailedOperations
        | Kind::ClockSkew
        | Kind::BrokenLink
        | Kind::MissingMetaVoters
        | Kind::TableTooLarge
        | Kind::HotKey
        | Kind::SettingsPendingRestart
        | Kind::Unknown => Reason::Unhealthy,
        Kind::BackupFailed => Reason::BackupFailed,
        Kind::BackupDamaged | Kind::OldBackupDamaged => Reason::BackupDamaged,
        Kind::BackupOverdue => Reason::BackupOverdue,
        Kind::ContinuousBackupLate => Reason::ContinuousBackupLate,
        Kind::RestoreTestFailed => Reason::RestoreTestFailed,
        Kind::RestoreTestOverdue => Reason::RestoreTestOverdue,
    }
}

/// The machines that are not ready, with the needed pods on them. If their nodes respond, only the kubelet has
/// failed.
fn lost_machines(facts: Facts<'_>) -> Option<String> {
    let observed = &facts.found.observed;
    let responds = |pod: &&Pod| {
        observed.data.known().and_then(|view| view.node_named(&pod.name)).is_some_and(|node| node.alive)
    };
    let mut lost: BTreeMap<&String, Vec<&Pod>> = BTreeMap::new();
    for pod in observed.pods.iter().filter(|pod| is_needed(facts, pod) && observed.is_on_lost_machine(pod)) {
        pod.machine.iter().for_each(|machine| lost.entry(machine).or_default().push(pod));
    }
    let lost = lost.iter().take(MAX_LISTED_MACHINES).map(|(machine, pods)| {
        let names = pods.iter().map(|pod| pod.name.as_str()).collect::<Vec<_>>().join(" and ");
        let runs = if pods.len() == 1 { "runs" } else { "run" };
        match pods.iter().any(responds) {
            true => format!("Kubernetes reports {machine} as not ready; {names} still {runs} on it"),
            false => format!("{machine} is unreachable; {names} {runs} on it"),
        }
    });
    let message = lost.collect::<Vec<_>>().join("; ");
    (!message.is_empty()).then_some(message)
}

/// Whether a pod has a node, or its pool lacks one. A pod that only waits for a better place is not needed.
fn is_needed(facts: Facts<'_>, pod: &Pod) -> bool {
    let has_node = view(&facts).is_none_or(|view| view.node_named(&pod.name).is_some());
    let pool = &pod.seat.pool;
    facts.found.observed.sets.contains_key(&pod.seat)
        && (has_node || ready_in(facts, pool) < facts.intent.replicas(pool))
}

/// The number of ready pods of a pool.
fn ready_in(facts: Facts<'_>, pool: &str) -> u32 {
    let observed = &facts.found.observed;
    observed.started_seats(pool).filter(|seat| observed.pod(seat).is_some_and(|pod| pod.ready)).count() as u32
}

/// The first needed pod with a problem.
pub(super) fn failing(facts: Facts<'_>) -> Option<&Pod> {
    let observed = &facts.found.observed;
    observed.pods.iter().find(|pod| {
        let awaits_volume = pod.machine.is_none() && observed.now - pod.created < SCHEDULING_SECONDS;
        is_needed(facts, pod) && !pod.problem.is_empty() && !awaits_volume
    })
}

fn balanced(facts: Facts<'_>) -> Finding {
    let say = |holds, reason, message: String| finding(ConditionType::Balanced, holds, reason, message);
    let Some(view) = view(&facts) else {
        return say(ConditionStatus::Unknown, Reason::Unknown, "the cluster does not respond".to_owned());
    };
    if !view.moves.is_empty() {
        let message = format!("waiting for {}", units::counted(view.moves.len(), "move"));
        return say(ConditionStatus::False, Reason::Rebalancing, message);
    }
    // The planner gives a new node replicas only after its first report.
    let is_new = |node: &&NodeView| node.state == NodeState::Serving && !node.alive && node.replicas == 0;
    if let Some(node) = view.nodes.values().find(is_new) {
        return say(ConditionStatus::Unknown, Reason::Unknown, format!("{} has not reported yet", node.name));
    }
    if !view.idle_nodes.is_empty() {
        return say(ConditionStatus::True, Reason::IdleNodes, view.idle_nodes.clone());
    }
    if view.balanced {
        return say(
            ConditionStatus::True,
            Reason::AsDeclared,
            "load, data and leaders are balanced".to_owned(),
        );
    }
    if view.proposal.is_empty() {
        return say(
            ConditionStatus::False,
            Reason::Rebalancing,
            "partitions are being split or merged".to_owned(),
        );
    }
    let message = format!("{} would improve the balance", units::counted(view.proposal.len(), "move"));
    match facts.intent.rebalance.mode {
        RebalanceMode::Manual => say(ConditionStatus::False, Reason::ApprovalNeeded, message),
        RebalanceMode::Auto | RebalanceMode::Disabled => say(ConditionStatus::False, Reason::Idle, message),
    }
}

/// None while the cluster does not respond: then the previous condition stays, because the operator must
/// not connect to a secure cluster without TLS.
fn secure(facts: Facts<'_>) -> Option<Finding> {
    let view = view(&facts)?;
    let mode = current_mode(view);
    let declared = facts.intent.security;
    let allows_plaintext = view.settings.get(PLAINTEXT_CLIENTS).is_some_and(|set| set.value == "on");
    let (reason, message) = match security_obstacle(view) {
        _ if mode == declared && mode == SecurityMode::Required && allows_plaintext => {
            let message = "clients must authenticate, but may send passwords and data without TLS; the nodes \
                           use TLS with each other";
            (Reason::PlaintextClients, message.to_owned())
        }
        _ if mode == declared && mode == SecurityMode::Required => {
            (Reason::AsDeclared, "clients must use TLS and authenticate".to_owned())
        }
        _ if mode == declared => {
            let advice = "everyone who reaches a node can read and change all data; to require users and TLS, \
                          set spec.security.mode to Required";
            (Reason::Open, advice.to_owned())
        }
        Some(why) if declared != SecurityMode::Open => (Reason::CertificatesMissing, why),
        _ => (Reason::Altering, format!("the nodes change from {mode:?} to {declared:?}")),
    };
    let holds = ConditionStatus::from(mode == SecurityMode::Required);
    Some(finding(ConditionType::Secure, holds, reason, message))
}

/// The condition `Ready`, if nothing is left to do. A hibernated cluster is as declared.
fn health(facts: Facts<'_>, others: &[Finding], progress: &Progress) -> Finding {
    let say = |holds, reason, message: String| finding(ConditionType::Ready, holds, reason, message);
    let intent = facts.intent;
    if let Some(invalid) = facts.invalid {
        return say(ConditionStatus::False, Reason::Invalid, invalid.to_string());
    }
    if intent.hibernate {
        let is_local = facts.found.observed.claims.iter().any(|claim| claim.is_local);
        let advice = if is_local { "; their volumes are local, so keep their machines too" } else { "" };
        return Finding::ready(
            true,
            Reason::Hibernated,
            format!("all pods are stopped; the claims are kept{advice}"),
        );
    }
    let of = |type_| others.iter().find(|finding| finding.type_ == type_);
    if let Some(unavailable) =
        of(ConditionType::Available).filter(|finding| finding.status != ConditionStatus::True)
    {
        return match progress {
            Progress::Stalled(reason, message) if unavailable.reason == Reason::Bootstrapping => {
                say(ConditionStatus::False, *reason, message.clone())
            }
            _ => say(ConditionStatus::False, unavailable.reason, unavailable.message.clone()),
        };
    }
    let Some(view) = view(&facts) else {
        return say(ConditionStatus::False, Reason::Unreachable, facts.found.unreachable_reason.clone());
    };
    if !view.has_all_meta_voters() {
        return say(
            ConditionStatus::False,
            Reason::Bootstrapping,
            "the meta group does not have all its voters yet".to_owned(),
        );
    }
    let is_missing = |restored: &&Finding| restored.status != ConditionStatus::True;
    if let Some(restored) = of(ConditionType::Restored).filter(is_missing) {
        return say(ConditionStatus::False, restored.reason, restored.message.clone());
    }
    if let Some(broken) = broken(others) {
        return say(ConditionStatus::False, broken.reason, broken.message.clone());
    }
    let ready: u32 = intent.pools.iter().map(|pool| ready_in(facts, &pool.name).min(pool.replicas)).sum();
    if ready < intent.nodes() {
        let unready = facts.found.observed.pods.iter().find(|pod| !pod.ready && is_needed(facts, pod));
        let named = unready.map_or_else(String::new, |pod| format!("; {} is not", pod.name));
        let message = format!("{ready} of {} nodes are ready{named}", intent.nodes());
        return say(ConditionStatus::False, Reason::NodesNotReady, message);
    }
    let message = match intent.nodes() {
        1 => "the node is ready".to_owned(),
        nodes => format!("all {nodes} nodes are ready"),
    };
    say(ConditionStatus::True, Reason::AsDeclared, message)
}

/// The condition `Degraded`, if the cluster is not ready because of it. A volume that cannot change
/// still works, and so does an overloaded cluster.
fn broken(findings: &[Finding]) -> Option<&Finding> {
    findings.iter().find(|finding| {
        finding.type_ == ConditionType::Degraded
            && finding.status == ConditionStatus::True
            && !matches!(
                finding.reason,
                Reason::VolumeCannotGrow
                    | Reason::VolumeCannotChange
                    | Reason::StorageClassMissing
                    | Reason::Overloaded
            )
    })
}

/// The most important condition: what is broken, then what the operator does or why it cannot, then a
/// problem of backups.
fn summary(facts: Facts<'_>, others: &[Finding], progress: &Progress, health: &Finding) -> String {
    if facts.intent.paused {
        return "paused".to_owned();
    }
    let failing = |type_, is_shown: fn(Reason) -> bool| {
        let mut unmet = others.iter().filter(|finding| finding.status == ConditionStatus::False);
        unmet.find(|finding| finding.type_ == type_ && is_shown(finding.reason))
    };
    let rest = Some(health)
        .filter(|health| health.status != ConditionStatus::True)
        .or_else(|| others.iter().find(|finding| finding.reason == Reason::StorageClassMissing))
        .or_else(|| failing(ConditionType::Balanced, |reason| reason == Reason::Rebalancing))
        .or_else(|| failing(ConditionType::BackedUp, |reason| reason != Reason::NoBackups));
    match broken(others).map(cause_of).or_else(|| progress.cause()).or_else(|| rest.map(cause_of)) {
        Some(cause) => summarize(cause),
        None if facts.intent.hibernate => "hibernated".to_owned(),
        None => "ready".to_owned(),
    }
}

fn cause_of(finding: &Finding) -> (Reason, &str) {
    (finding.reason, &finding.message)
}

fn summarize((reason, message): (Reason, &str)) -> String {
    const MAX_CHARS: usize = 80;
    if message.chars().count() <= MAX_CHARS {
        return format!("{reason}: {message}");
    }
    format!("{reason}: {}…", message.chars().take(MAX_CHARS - 1).collect::<String>())
}

#[cfg(test)]
mod tests;
