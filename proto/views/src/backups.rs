//! Backups, jobs and restores.

use proto::v1::{
    BackupJob, BackupSummary, BackupTableSummary, JobStatus, ListBackupsResponse, RestoreProgress,
    TableRestore, backup_job,
};
use serde::Serialize;
use utoipa::ToSchema;

use crate::{all, id, non_empty, seconds};

/// The backups of the cluster.
#[derive(Debug, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Backups {
    /// The URL of the store.
    pub store: String,
    /// When backups start, in the format of cron; null if they are not scheduled.
    pub schedule: Option<String>,
    /// When restore tests start; null if they are not scheduled.
    pub test_schedule: Option<String>,
    /// The newest time that can be restored, in milliseconds since 1970; null if there is no usable backup.
    /// Tables without continuous backup have only the state in a backup.
    pub restorable_until: Option<u64>,
    /// The complete backups, newest first.
    pub backups: Vec<BackupView>,
    /// The running or last backup or restore of the cluster; null if there was none.
    pub job: Option<JobView>,
    /// The running or last restore test; null if there was none.
    pub test: Option<JobView>,
}

/// A complete backup.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Backup)]
#[serde(rename_all = "camelCase")]
pub struct BackupView {
    /// The ID of the backup. It begins with the UTC time of its start.
    pub id: String,
    /// The time of the data, in milliseconds since 1970; null if the backup cannot be read.
    pub moment: Option<u64>,
    /// Whether all partitions were saved as they were at one moment.
    pub one_moment: bool,
    /// The number of items.
    pub items: u64,
    /// The size of all files that the backup needs.
    pub bytes: u64,
    /// The running or last restore test of the backup; null if there was none recently.
    pub last_test: Option<JobView>,
    /// The latest time to which tables with continuous backup can be restored, in milliseconds since 1970.
    pub restorable_until: Option<u64>,
    /// A damaged or missing file of the backup, or of the changes since; null if none is known.
    pub damage: Option<String>,
    /// The ID of the cluster that made the backup.
    pub cluster: String,
    /// The URL of the store.
    pub store: String,
}

/// A complete backup with its tables.
#[derive(Debug, Serialize, ToSchema)]
pub struct BackupDetails {
    /// The backup.
    pub backup: BackupView,
    /// The tables in the backup.
    pub tables: Vec<BackupTableView>,
}

/// A table in a backup.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = BackupTable)]
#[serde(rename_all = "camelCase")]
pub struct BackupTableView {
    /// The name of the table.
    pub name: String,
    /// The number of items.
    pub items: u64,
    /// The size of its files.
    pub bytes: u64,
    /// The newest time to which it can be restored, in milliseconds since 1970; null without continuous backup.
    pub restorable_until: Option<u64>,
}

/// A backup, the restore of a cluster, or a restore test.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Job)]
#[serde(rename_all = "camelCase")]
pub struct JobView {
    /// The ID of the job. A backup has the same ID.
    pub id: String,
    /// What the job does.
    pub kind: JobKind,
    /// The ID of the backup that it creates, restores or tests.
    pub backup: String,
    /// When the job started, in milliseconds since 1970.
    pub started: u64,
    /// When the job ended, in milliseconds since 1970; null while it is running.
    pub ended: Option<u64>,
    /// Why the job failed; null if it is running or has succeeded.
    pub failure: Option<String>,
    /// The number of bytes that are done; 0 if it is not known.
    pub bytes: u64,
    /// The estimated number of bytes in total; 0 if it is not known.
    pub total_bytes: u64,
    /// Why the job makes no progress now; null if it does.
    pub problem: Option<String>,
}

/// The kind of a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum JobKind {
    /// It saves the cluster.
    Backup,
    /// It restores a whole cluster.
    Restore,
    /// It restores a backup into hidden tables, and compares them.
    Test,
}

/// A restore that has started.
#[derive(Debug, Serialize, ToSchema)]
pub struct StartedRestore {
    /// The name of the new table. `GET /api/v1/tables/{table}` shows its progress.
    pub table: String,
    /// The state that is being restored.
    pub state: RestoredState,
}

/// The state to which a table is restored.
#[derive(Debug, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct RestoredState {
    /// The ID of the backup.
    pub backup: String,
    /// The table has all changes up to this time, in milliseconds since 1970.
    pub time: u64,
    /// The number of restored items; null until the restore is complete.
    pub items: Option<u64>,
    /// Why later changes are missing; null if none are known.
    pub left_out: Option<String>,
    /// The ID of the cluster that made the backup.
    pub cluster: String,
}

/// The progress of a restore.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = RestoreProgress)]
#[serde(rename_all = "camelCase")]
pub struct RestoreView {
    /// The number of bytes that are restored.
    pub bytes: u64,
    /// The number of bytes in the backup; 0 if it is not known yet.
    pub total_bytes: u64,
    /// The estimated remaining time in seconds; null if it is not known.
    pub seconds_left: Option<f64>,
    /// Why the restore makes no progress now, such as a damaged file; null if it does.
    pub problem: Option<String>,
}

impl From<BackupSummary> for BackupView {
    fn from(backup: BackupSummary) -> Self {
        let source = backup.source.unwrap_or_default();
        Self {
            id: source.backup,
            cluster: id(&source.cluster),
            store: source.store,
            moment: Some(backup.moment_ms).filter(|moment_ms| *moment_ms > 0),
            one_moment: backup.has_one_moment,
            items: backup.items,
            bytes: backup.bytes,
            last_test: backup.last_test.map(Into::into),
            restorable_until: Some(backup.restorable_until_ms).filter(|until_ms| *until_ms > 0),
            damage: non_empty(backup.damage),
        }
    }
}

impl From<BackupTableSummary> for BackupTableView {
    fn from(table: BackupTableSummary) -> Self {
        let restorable_until = Some(table.restorable_until_ms).filter(|until_ms| *until_ms > 0);
        Self { name: table.name, items: table.items, bytes: table.bytes, restorable_until }
    }
}

impl From<JobStatus> for JobView {
    fn from(progress: JobStatus) -> Self {
        let job = progress.job.unwrap_or_default();
        Self {
            id: job.id.clone(),
            kind: match job.kind() {
                backup_job::Kind::RestoreTest => JobKind::Test,
                backup_job::Kind::ClusterRestore => JobKind::Restore,
                backup_job::Kind::Backup => JobKind::Backup,
            },
            backup: job.source.unwrap_or_default().backup,
            started: job.started_ms,
            ended: Some(job.ended_ms).filter(|ended_ms| *ended_ms > 0),
            failure: non_empty(job.failure),
            bytes: progress.bytes,
            total_bytes: progress.total_bytes,
            problem: non_empty(progress.problem),
        }
    }
}

impl From<BackupJob> for JobView {
    fn from(job: BackupJob) -> Self {
        JobStatus { job: Some(job), ..JobStatus::default() }.into()
    }
}

impl From<TableRestore> for RestoredState {
    fn from(table: TableRestore) -> Self {
        let source = table.source.unwrap_or_default();
        let left_out = non_empty(table.left_out);
        Self {
            cluster: id(&source.cluster),
            backup: source.backup,
            time: table.time_ms,
            items: table.items,
            left_out,
        }
    }
}

impl From<RestoreProgress> for RestoreView {
    fn from(progress: RestoreProgress) -> Self {
        Self {
            bytes: progress.bytes,
            total_bytes: progress.total_bytes,
            seconds_left: (progress.left_ms > 0).then(|| seconds(progress.left_ms)),
            problem: Some(progress.problem).filter(|problem| !problem.is_empty()),
        }
    }
}

impl From<ListBackupsResponse> for Backups {
    fn from(listed: ListBackupsResponse) -> Self {
        // After damage, only the time until which the changes are intact is known to be restorable.
        let times = listed.backups.iter().map(|backup| match backup.damage.is_empty() {
            true => backup.moment_ms.max(backup.restorable_until_ms),
            false => backup.restorable_until_ms,
        });
        Self {
            restorable_until: times.max().filter(|until_ms| *until_ms > 0),
            store: listed.store,
            schedule: non_empty(listed.schedule),
            test_schedule: non_empty(listed.test_schedule),
            job: listed.job.map(Into::into),
            test: listed.test.map(Into::into),
            backups: all(listed.backups),
        }
    }
}

impl From<BackupSummary> for BackupDetails {
    fn from(mut backup: BackupSummary) -> Self {
        Self { tables: all(std::mem::take(&mut backup.tables)), backup: backup.into() }
    }
}
