//! The record of the running or last job: a backup, or the restore of a whole cluster. Restore tests have
//! their own record, so that a long one does not delay backups.

use internal::meta_result::Outcome;
use internal::restore::job_summary;
use internal::{EndJob, MetaDone, StartJob};
use proto::v1::cluster_event::Kind;
use proto::v1::{BackupJob, TableRestore, backup_job};

use super::records::RecordKey;
use super::rejection::Rejection;
use super::restores::is_same_request;
use super::state::{CommandOutcome, MetaState};

impl MetaState {
    /// The URL of the last `file://` store in which the cluster has created its folder.
    pub fn backup_folder(&self) -> &str {
        &self.backup_folder
    }

    pub(super) fn record_backup_folder(&mut self, url: String) -> CommandOutcome {
        self.backup_folder = url;
        self.mark_changed(RecordKey::Head);
        CommandOutcome::done()
    }

    /// The running or last job.
    pub fn job(&self) -> Option<&BackupJob> {
        self.job.as_ref()
    }

    pub fn running_job(&self) -> Option<&BackupJob> {
        self.job.as_ref().filter(|job| job.ended_ms == 0)
    }

    /// The last job, if it was a backup that has failed.
    pub(crate) fn failed_backup(&self) -> Option<&BackupJob> {
        self.job.as_ref().filter(|job| {
            job.kind() == backup_job::Kind::Backup && job.ended_ms != 0 && !job.failure.is_empty()
        })
    }

    /// Starts a job, unless one is running. A repeated command has no effect. The restore of a cluster can
    /// begin with a failure: the tables that it leaves out.
    pub(super) fn start_job(&mut self, start: StartJob) -> Result<CommandOutcome, Rejection> {
        let job = start.job.filter(|job| !job.id.is_empty());
        let job = job.ok_or_else(|| Rejection::Invalid("the job has no id".to_owned()))?;
        if job.kind() == backup_job::Kind::RestoreTest {
            return self.start_test(job);
        }
        if self.job.as_ref().is_some_and(|known| known.id == job.id) {
            return Ok(CommandOutcome::already(Outcome::Done(MetaDone {})));
        }
        if let Some(running) = self.running_job() {
            return Err(Rejection::JobRunning(running.id.clone()));
        }
        self.begin_event(Kind::Backup, &job.id, format!("{} has started", description(&job)));
        self.job = Some(BackupJob { ended_ms: 0, ..job });
        self.mark_changed(RecordKey::Job);
        Ok(CommandOutcome::done())
    }

    /// Records that the restore of the cluster has started or completed a table. Otherwise, it would restore
    /// the table again after it was dropped.
    pub(super) fn record_restored_table(&mut self, name: &str, restore: &TableRestore) {
        let running = self.job.as_mut().filter(|job| job.ended_ms == 0);
        let mut tables = running.into_iter().flat_map(|job| &mut job.tables);
        if let Some(table) = tables.find(|table| table.name == name && is_same_request(table, restore)) {
            table.clone_from(restore);
            self.mark_changed(RecordKey::Job);
        }
    }

    /// Ends the running job or restore test with this id.
    pub(super) fn end_job(&mut self, end: EndJob) -> CommandOutcome {
        let job = self.job.as_mut().map(|job| (job, RecordKey::Job));
        let test = self.restore_tests.first_mut().map(|test| (test, RecordKey::RestoreTests));
        let mut jobs = job.into_iter().chain(test);
        let Some((job, record)) = jobs.find(|(job, _)| job.ended_ms == 0 && job.id == end.id) else {
            return CommandOutcome::already(Outcome::Done(MetaDone {}));
        };
        // 0 means that the job is running.
        job.ended_ms = end.ended_ms.max(1);
        job.failure = end.failure;
        let message = match job.failure.as_str() {
            "" if job.kind() == backup_job::Kind::ClusterRestore => {
                format!("the cluster was restored: {}", job_summary(job))
            }
            "" => format!("{} was completed", description(job)),
            why => format!("{} has failed: {why}", description(job)),
        };
        self.mark_changed(record);
        self.end_event(Kind::Backup, &end.id, message);
        CommandOutcome::done()
    }
}

/// What a job does, for its event.
pub(super) fn description(job: &BackupJob) -> &'static str {
    match job.kind() {
        backup_job::Kind::RestoreTest => "a restore test",
        backup_job::Kind::ClusterRestore => "a restore of the cluster",
        backup_job::Kind::Backup => "a backup",
    }
}

#[cfg(test)]
mod tests {
    use internal::RejectionKind;
    use internal::meta_command::Command;

    use super::*;
    use crate::testing::{apply, cluster, must, rejected};

    fn start(id: &str) -> Command {
        let job = BackupJob { id: id.to_owned(), started_ms: 5, ..BackupJob::default() };
        Command::StartJob(StartJob { job: Some(job) })
    }

    fn end(id: &str, failure: &str) -> Command {
        Command::EndJob(EndJob { id: id.to_owned(), ended_ms: 9, failure: failure.to_owned() })
    }

    #[test]
    fn a_cluster_runs_one_job_at_a_time() {
        let mut state = cluster(1);
        assert_eq!(rejected(&mut state, start("")), RejectionKind::Invalid);
        must(&mut state, start("a"));
        assert!(apply(&mut state, start("a")).already);
        assert_eq!(rejected(&mut state, start("b")), RejectionKind::JobRunning);
        assert!(apply(&mut state, end("b", "")).already, "a delayed command must not end another job");
        assert_eq!(state.running_job().unwrap().id, "a");

        assert!(!apply(&mut state, end("a", "the disk is full")).already);
        assert!(state.running_job().is_none());
        assert!(apply(&mut state, end("a", "")).already);
        assert!(apply(&mut state, start("a")).already, "a repeated command must not run the job again");
        let job = state.failed_backup().unwrap();
        assert_eq!((job.ended_ms, job.failure.as_str()), (9, "the disk is full"));

        let job =
            BackupJob { id: "b".to_owned(), failure: "a table exists".to_owned(), ..BackupJob::default() };
        must(&mut state, Command::StartJob(StartJob { job: Some(job) }));
        assert_eq!(state.running_job().unwrap().failure, "a table exists");
        let records = state.records().into_iter();
        let loaded = MetaState::load(records.filter_map(|change| Some((change.key, change.value?)))).unwrap();
        assert_eq!(loaded, state);
    }
}
