//! New jobs, and the progress of running ones.

use backup_store::{BackupError, BadStoreUrl, StoreUrl, id};
use parking_lot::Mutex;
use placement::ClusterId;
use proto::v1::{BackupJob, BackupSource, Failure, JobStatus, backup_job};
use runtime::seams::random;

/// The progress of the running or last job, as the metadata leader knows it.
#[derive(Debug, Default)]
pub struct JobProgress {
    job: Mutex<JobStatus>,
    test: Mutex<JobStatus>,
}

/// Why a job makes no progress now.
pub(crate) struct Problem(pub String);

impl JobProgress {
    /// A job with its progress.
    pub fn of(&self, job: BackupJob) -> JobStatus {
        let job = without_early_failure(job);
        let known = self.last_of_kind(&job).lock().clone();
        let is_known = known.job.as_ref().is_some_and(|other| other.id == job.id);
        let known = if is_known { known } else { JobStatus::default() };
        let problem = if job.ended_ms == 0 { known.problem } else { String::new() };
        JobStatus { job: Some(job), problem, ..known }
    }

    /// How much of a job is done.
    pub(crate) fn bytes_of(&self, job: &BackupJob) -> u64 {
        let known = self.last_of_kind(job).lock();
        if known.job.as_ref().is_some_and(|other| other.id == job.id) { known.bytes } else { 0 }
    }

    /// A restore test can run beside another job.
    fn last_of_kind(&self, job: &BackupJob) -> &Mutex<JobStatus> {
        if job.kind() == backup_job::Kind::RestoreTest { &self.test } else { &self.job }
    }

    pub(crate) fn update(&self, job: &BackupJob, change: impl FnOnce(&mut JobStatus)) {
        let mut known = self.last_of_kind(job).lock();
        if known.job.as_ref().is_none_or(|other| other.id != job.id) {
            *known = JobStatus { job: Some(job.clone()), ..JobStatus::default() };
        }
        change(&mut known);
    }
}

impl From<BackupError> for Problem {
    fn from(error: BackupError) -> Self {
        Self(error.to_string())
    }
}

impl From<Failure> for Problem {
    fn from(failure: Failure) -> Self {
        Self(failure.message)
    }
}

impl From<BadStoreUrl> for Problem {
    fn from(error: BadStoreUrl) -> Self {
        Self(error.to_string())
    }
}

pub(crate) fn new_job(started_ms: u64) -> BackupJob {
    BackupJob { id: id::create(started_ms, random::next_u64()), started_ms, ..BackupJob::default() }
}

/// A job that backs up the cluster.
pub(crate) fn new_backup(cluster: ClusterId, store: &StoreUrl, started_ms: u64) -> BackupJob {
    let job = new_job(started_ms);
    BackupJob { source: Some(source(cluster, store, &job.id)), ..job }
}

/// A backup that the monitor starts. Retention recognises it by its id.
pub(crate) fn new_automatic_backup(cluster: ClusterId, store: &StoreUrl, started_ms: u64) -> BackupJob {
    let id = id::create_automatic(started_ms, random::next_u64());
    BackupJob { source: Some(source(cluster, store, &id)), id, started_ms, ..BackupJob::default() }
}

/// A restore test of a backup.
pub(crate) fn new_test(source: BackupSource, started_ms: u64) -> BackupJob {
    BackupJob { source: Some(source), kind: backup_job::Kind::RestoreTest.into(), ..new_job(started_ms) }
}

pub(crate) fn source(cluster: ClusterId, store: &StoreUrl, backup: &str) -> BackupSource {
    let cluster = cluster.to_bytes().to_vec().into();
    BackupSource { store: store.to_string(), cluster, backup: backup.to_owned(), ..BackupSource::default() }
}

/// The restore of a cluster can begin with a failure. Callers see it only at the end.
pub(crate) fn without_early_failure(mut job: BackupJob) -> BackupJob {
    if job.ended_ms == 0 {
        job.failure.clear();
    }
    job
}
