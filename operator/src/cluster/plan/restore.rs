//! Decides which saved data a cluster gets, before it writes backups under its own name. The predecessor is
//! the last cluster that has saved backups under the same namespace and name.
//!
//! ```text
//!   spec.restore                  no predecessor     predecessor
//!   none                          nothing            its newest state
//!   not confirmed                 spec.restore       blocked
//!   confirmed for this cluster    spec.restore       spec.restore
//!   confirmed for another one     spec.restore       its newest state
//! ```
//!
//! The nodes do the work, and continue after any crash. Their last job shows how far they are, so a
//! restarted operator continues too.

use internal::restore::job_summary;
use placement::ClusterId;
use proto::v1::{BackupJob, BackupSource, JobStatus, RestoreClusterRequest, backup_job};

use super::{OPERATION_REQUEUE_SECONDS, PROBLEM_REQUEUE_SECONDS, Step};
use crate::cluster::intent::Intent;
use crate::cluster::observed::{ObservedCluster, Predecessor};
use crate::cluster::validate::{BACKUP_NAME, BACKUP_STORE, RestoreSources};
use crate::dataplane::ClusterView;

/// The seconds before a restore is tried again that the nodes have given up.
pub const RESTORE_RETRY_SECONDS: i64 = 60;

/// The state of a cluster's restore.
#[derive(Debug, Clone, PartialEq)]
pub enum Restore<'a> {
    /// The restore starts when all declared nodes have joined. Otherwise tables would get fewer replicas.
    WaitsForNodes,
    /// The decision needs the predecessor among these backups.
    Searching(BackupSource),
    /// The restore can start.
    Due(RestoreClusterRequest),
    /// The nodes restore the data.
    Running(&'a JobStatus),
    /// The restore has failed or cannot start, for this reason.
    Blocked(String),
    /// Nothing is left to restore. The text is the result. None: the cluster had its data before.
    Complete(Option<String>),
    /// The status has recorded the result.
    Recorded,
}

/// The state of the restore. None: the spec has no store.
pub fn restore_state<'a>(declared: &Intent, observed: &'a ObservedCluster) -> Option<Restore<'a>> {
    let sources = declared.restore.as_ref()?;
    if observed.recorded.restore_hash.as_ref() == Some(&sources.hash) {
        return Some(Restore::Recorded);
    }
    let Some(view) = observed.data.known() else { return Some(Restore::WaitsForNodes) };
    if last_restore(view).is_some_and(|job| job.ended_ms == 0) {
        return view.job.as_ref().map(Restore::Running);
    }
    let has_tables = !view.tables.is_empty();
    // The claims of an earlier `KVCluster` were kept, or only `spec.restore` has changed.
    if writes_own_backups(sources, view) && (has_tables || !selects_data(sources)) {
        return Some(keep_data(sources));
    }
    if !has_tables && (view.serving_alive().count() as u32) < declared.nodes() {
        return Some(Restore::WaitsForNodes);
    }
    Some(decide(sources, view, observed))
}

/// Whether a restore may still start. A client must not create a table then, as Redis's SELECT does, because
/// a cluster with tables restores nothing.
pub fn awaits_restore(declared: &Intent, observed: &ObservedCluster) -> bool {
    let is_pending = matches!(
        restore_state(declared, observed),
        Some(Restore::WaitsForNodes | Restore::Searching(_) | Restore::Due(_) | Restore::Blocked(_))
    );
    is_pending && observed.data.known().is_none_or(|view| view.tables.is_empty())
}

/// Starts the restore, once no backup can save a part of it.
pub(super) fn start(declared: &Intent, observed: &ObservedCluster) -> Option<Step> {
    let Restore::Due(request) = restore_state(declared, observed)? else { return None };
    let name = observed.data.known()?.settings.get(BACKUP_NAME);
    name.is_none_or(|name| name.declared_in.is_empty()).then(|| Step::Restore(Box::new(request)))
}

/// The seconds until the progress is read again. No object changes with it.
pub(super) fn next_step_in(declared: &Intent, observed: &ObservedCluster) -> Option<u64> {
    match restore_state(declared, observed)? {
        Restore::Recorded => None,
        Restore::Blocked(_) => Some(PROBLEM_REQUEUE_SECONDS),
        _ => Some(OPERATION_REQUEUE_SECONDS),
    }
}

/// Implements the table at the head of this module.
fn decide(sources: &RestoreSources, view: &ClusterView, observed: &ObservedCluster) -> Restore<'static> {
    let has_own_tables = !view.tables.is_empty() && last_restore(view).is_none();
    let choice = sources.choice.as_ref().filter(|choice| choice.request.is_none() || !has_own_tables);
    let is_confirmed = choice.is_some_and(|choice| choice.cluster == Some(view.cluster));
    let predecessor = match (sources.own.as_ref().filter(|_| !is_confirmed), &observed.predecessor) {
        (None, _) | (_, Predecessor::Absent) => None,
        (Some(own), Predecessor::Unknown) => return Restore::Searching(own.clone()),
        (Some(own), Predecessor::Error(why)) => {
            return blocked(
                view,
                &format!("the search for backups of {} has failed: {why}", own.cluster_name),
            );
        }
        (Some(own), Predecessor::Found(id)) => Some((own, *id)),
    };
    match (choice, predecessor) {
        (Some(choice), None) => match &choice.request {
            Some(request) => progress(request.clone(), view, observed.now, ""),
            None => {
                Restore::Complete(Some("the restore was skipped: spec.restore.mode is Disabled".to_owned()))
            }
        },
        (Some(choice), Some((own, id))) if choice.cluster.is_none() => Restore::Blocked(format!(
            "cluster {id} has saved data of {}, but spec.restore does not select its newest state: remove \
             spec.restore, or confirm it with `clusterId: {}`",
            own.cluster_name, view.cluster
        )),
        (_, Some((_, id))) if id == view.cluster => Restore::Complete(None),
        (_, Some((own, id))) => {
            let cluster = id.to_bytes().to_vec().into();
            let source = BackupSource { store: own.store.clone(), cluster, ..BackupSource::default() };
            let remark =
                choice.map_or("", |_| "; spec.restore was ignored, because it has another clusterId");
            progress(
                RestoreClusterRequest { source: Some(source), ..RestoreClusterRequest::default() },
                view,
                observed.now,
                remark,
            )
        }
        (None, None) if view.tables.is_empty() => {
            let result = "the cluster has started empty: the store had no backup of its namespace and name";
            Restore::Complete(Some(result.to_owned()))
        }
        (None, None) => keep_data(sources),
    }
}

/// How far the nodes are with a request. The remark is added to the result.
fn progress(request: RestoreClusterRequest, view: &ClusterView, now: i64, remark: &str) -> Restore<'static> {
    let has_tables = !view.tables.is_empty();
    match last_restore(view) {
        // A repeated request continues with the missing tables.
        Some(job) if !job.failure.is_empty() => {
            let is_due = now - (job.ended_ms / 1000).cast_signed() >= RESTORE_RETRY_SECONDS;
            if is_due { Restore::Due(request) } else { blocked(view, &job.failure) }
        }
        Some(job) if fulfils(job, &request) && (has_tables || job.tables.is_empty()) => {
            let cluster = job.source.as_ref().and_then(|source| ClusterId::from_bytes(&source.cluster));
            let cluster = cluster.unwrap_or_default();
            Restore::Complete(Some(format!("restored from cluster {cluster}: {}{remark}", job_summary(job))))
        }
        _ if has_tables => blocked(
            view,
            "the store has data of an earlier cluster, but this one has other tables: drop them to restore it",
        ),
        _ => Restore::Due(request),
    }
}

/// Whether a job has everything that a request names.
fn fulfils(job: &BackupJob, request: &RestoreClusterRequest) -> bool {
    job.source.as_ref().zip(request.source.as_ref()).is_some_and(|(done, wanted)| {
        (wanted.cluster.is_empty() || wanted.cluster == done.cluster)
            && (wanted.backup.is_empty() || wanted.backup == done.backup)
            && (request.to.is_empty() || request.to == job.to)
    })
}

fn blocked(view: &ClusterView, why: &str) -> Restore<'static> {
    Restore::Blocked(format!(
        "{why}; to continue without the saved data, set spec.restore to `{{mode: Disabled, clusterId: {}}}`",
        view.cluster
    ))
}

fn keep_data(sources: &RestoreSources) -> Restore<'static> {
    let result = "spec.restore changes nothing, because the cluster has tables";
    Restore::Complete(selects_data(sources).then(|| result.to_owned()))
}

fn selects_data(sources: &RestoreSources) -> bool {
    sources.choice.as_ref().is_some_and(|choice| choice.request.is_some())
}

fn writes_own_backups(sources: &RestoreSources, view: &ClusterView) -> bool {
    let has = |name: &str, value: &str| view.settings.get(name).is_some_and(|set| set.value == value);
    sources
        .own
        .as_ref()
        .is_some_and(|own| has(BACKUP_STORE, &own.store) && has(BACKUP_NAME, &own.cluster_name))
}

fn last_restore(view: &ClusterView) -> Option<&BackupJob> {
    view.job.as_ref()?.job.as_ref().filter(|job| job.kind() == backup_job::Kind::ClusterRestore)
}
