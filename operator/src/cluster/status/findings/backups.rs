//! The conditions `Restored` and `BackedUp`.

use crds::conditions::{ConditionStatus, ConditionType, Finding, Reason};
use proto::v1::Problem;
use proto::v1::problem::Kind;

use super::{Facts, finding, reason_of, view};
use crate::cluster::apply::BlockCause;
use crate::cluster::plan::{Restore, Step, restore_state};
use crate::dataplane::percent;

/// None: the spec has no store, or the status has recorded the result. While the cluster does not
/// respond, the previous condition stays.
pub fn restored(facts: Facts<'_>) -> Option<Finding> {
    view(&facts)?;
    let say = |holds, reason, message: String| finding(ConditionType::Restored, holds, reason, message);
    let observed = &facts.found.observed;
    let state = restore_state(facts.intent, observed)?;
    let blocked = facts.outcome.blocked.as_ref();
    if let Some(blocked) = blocked.filter(|blocked| matches!(blocked.step, Step::Restore { .. })) {
        // Without a response, the restore may have started.
        let is_unknown = blocked.by == BlockCause::Unreachable;
        let reason = if is_unknown { Reason::Restoring } else { Reason::RestoreFailed };
        return Some(say(ConditionStatus::False, reason, format!("{}: {}", blocked.step, blocked.why)));
    }
    let (reason, message) = match state {
        Restore::Recorded => return None,
        // The status keeps the result of an earlier restore.
        Restore::Complete(None) if observed.recorded.restore_hash.is_some() => return None,
        Restore::Complete(result) => {
            let message =
                result.unwrap_or_else(|| "the cluster continues with the data on its volumes".to_owned());
            return Some(say(ConditionStatus::True, Reason::AsDeclared, message));
        }
        Restore::WaitsForNodes => {
            let nodes = facts.intent.nodes();
            (Reason::Restoring, format!("the restore starts when all {nodes} declared nodes have joined"))
        }
        Restore::Searching(own) => {
            (Reason::Restoring, format!("searching for backups of {}", own.cluster_name))
        }
        Restore::Due(_) => (Reason::Restoring, "the restore starts".to_owned()),
        Restore::Running(job) => {
            let source = job.job.as_ref().and_then(|job| job.source.as_ref());
            let backup = source.map_or_default(|source| source.backup.as_str());
            let problem = match job.problem.as_str() {
                "" => String::new(),
                problem => format!("; {problem}"),
            };
            (
                Reason::Restoring,
                format!("restoring backup {backup}: {} %{problem}", percent(job.bytes, job.total_bytes)),
            )
        }
        Restore::Blocked(why) => (Reason::RestoreFailed, why),
    };
    Some(say(ConditionStatus::False, reason, message))
}

/// None while the cluster does not respond: then the previous condition stays.
pub fn backed_up(facts: Facts<'_>) -> Option<Finding> {
    let view = view(&facts)?;
    let is_set = |name: &str| view.settings.get(name).is_some_and(|setting| setting.value != "off");
    let (reason, message) = match view.problems.iter().find(|problem| is_about_backups(problem)) {
        Some(problem) => (reason_of(problem), problem.message.clone()),
        None if is_set("backup_store") && is_set("backup_schedule") => {
            (Reason::AsDeclared, "no backup has failed or is overdue".to_owned())
        }
        None if restored(facts).is_some_and(|restored| restored.status != ConditionStatus::True) => {
            (Reason::NoBackups, "no backups are created before the cluster is restored".to_owned())
        }
        None => {
            let advice = "no backups are scheduled: set spec.backup.store and spec.backup.schedule";
            (Reason::NoBackups, advice.to_owned())
        }
    };
    let holds = ConditionStatus::from(reason == Reason::AsDeclared);
    Some(finding(ConditionType::BackedUp, holds, reason, message))
}

pub fn is_about_backups(problem: &Problem) -> bool {
    matches!(
        problem.kind(),
        Kind::BackupFailed
            | Kind::BackupOverdue
            | Kind::ContinuousBackupLate
            | Kind::BackupDamaged
            | Kind::RestoreTestFailed
            | Kind::RestoreTestOverdue
    )
}
