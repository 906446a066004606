//! Restores a new cluster from a backup. The nodes do the work, and continue after any crash. Their
//! last job shows how far they are, so a restarted operator continues too.

use proto::v1::{BackupJob, StartBackupResponse};

use super::{OPERATION_REQUEUE_SECONDS, PROBLEM_REQUEUE_SECONDS, Step};
use crate::cluster::intent::Intent;
use crate::cluster::observed::Observed;

/// The seconds before a restore is tried again that the nodes have given up.
const RETRY_SECONDS: i64 = 60;
/// The nodes give up after a day.
const MAX_JOB_MS: u64 = 24 * 3_600_000;

/// The state of the declared restore.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Restore<'a> {
    /// The restore starts when all declared nodes have joined. Otherwise tables would get fewer replicas.
    WaitsForNodes,
    /// The restore can start.
    Due,
    /// The nodes restore the data.
    Running(&'a StartBackupResponse),
    /// The restore has failed.
    Failed(&'a BackupJob),
    /// The cluster has its data.
    Complete,
}

/// The state of the declared restore. None: there is none.
pub fn restore_state<'a>(declared: &Intent, observed: &'a Observed) -> Option<Restore<'a>> {
    declared.restore.as_ref()?;
    if observed.recorded.is_restored {
        return Some(Restore::Complete);
    }
    let Some(view) = observed.data.known() else { return Some(Restore::WaitsForNodes) };
    let last = view.job.as_ref().and_then(|last| Some((last, last.job.as_ref()?)));
    Some(match last.filter(|(_, job)| job.is_restore) {
        Some((last, job)) if job.ended_ms == 0 => Restore::Running(last),
        Some((_, job)) if job.failure.is_empty() => Restore::Complete,
        Some((_, job)) => Restore::Failed(job),
        // The claims of an earlier `KVCluster` were kept.
        None if view.cluster != declared.uid && !view.tables.is_empty() => Restore::Complete,
        None if (view.serving_alive().count() as u32) < declared.nodes() => Restore::WaitsForNodes,
        None => Restore::Due,
    })
}

/// Whether the cluster does not have the data of the declared backup yet.
pub(super) fn is_pending(declared: &Intent, observed: &Observed) -> bool {
    restore_state(declared, observed).is_some_and(|state| state != Restore::Complete)
}

/// Whether the cluster has its data, but the status does not say so yet.
pub(super) fn is_unrecorded(declared: &Intent, observed: &Observed) -> bool {
    restore_state(declared, observed) == Some(Restore::Complete) && !observed.recorded.is_restored
}

/// Starts the restore.
pub(super) fn start(declared: &Intent, observed: &Observed) -> Option<Step> {
    let is_due = match restore_state(declared, observed)? {
        Restore::Due => true,
        Restore::Failed(job) => can_retry(job, observed) && observed.now - ended_at(job) >= RETRY_SECONDS,
        Restore::WaitsForNodes | Restore::Running(_) | Restore::Complete => false,
    };
    let source = declared.restore.clone().filter(|_| is_due)?;
    Some(Step::Restore { source })
}

/// The seconds until the progress is read again. No object changes with it.
pub(super) fn next_step_in(declared: &Intent, observed: &Observed) -> Option<u64> {
    match restore_state(declared, observed)? {
        Restore::Complete if observed.recorded.is_restored => None,
        Restore::Failed(_) => Some(PROBLEM_REQUEUE_SECONDS),
        Restore::WaitsForNodes | Restore::Due | Restore::Running(_) | Restore::Complete => {
            Some(OPERATION_REQUEUE_SECONDS)
        }
    }
}

/// A restore that ended earlier has left out tables that existed. Another one would too, and would bring
/// back what was dropped meanwhile.
fn can_retry(job: &BackupJob, observed: &Observed) -> bool {
    let has_tables = observed.data.known().is_none_or(|view| !view.tables.is_empty());
    !has_tables || job.ended_ms.saturating_sub(job.started_ms) >= MAX_JOB_MS
}

fn ended_at(job: &BackupJob) -> i64 {
    i64::try_from(job.ended_ms / 1000).unwrap_or(i64::MAX)
}
