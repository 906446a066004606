//! Backups: list, start, restore a table, and test.

use axum::extract::Request;
use axum::http::StatusCode;
use proto::v1::{
    BackupJob, BackupSource, BackupSummary, BackupTableSummary, JobStatus, ListBackupsRequest,
    RestoreTableRequest, StartBackupRequest, TestBackupRequest, backup_job,
};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use crate::http::rest::api_docs::ClusterChangeProblems;
use crate::http::rest::body::{self, Media};
use crate::http::rest::problem::{Kind, Problem};
use crate::http::rest::stats::RestoredState;
use crate::http::rest::tables::MAX_ADMIN_BODY_BYTES;
use crate::http::rest::url::{self, Query};
use crate::http::rest::{Api, ApiResult, json, values};

/// The backups of the cluster.
#[derive(Debug, Serialize, ToSchema)]
pub struct Backups {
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
pub struct BackupTableView {
    /// The name of the table.
    pub name: String,
    /// The number of items.
    pub items: u64,
    /// The size of its files.
    pub bytes: u64,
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

/// The table to restore.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = TableRestore)]
pub struct RestoreInput {
    /// The name of the table in the backup.
    #[schema(min_length = 1, max_length = 128)]
    table: String,
    /// The name of the new table. Default: the same name. An existing table is never replaced.
    #[schema(min_length = 1, max_length = 128, pattern = "^[A-Za-z0-9_][A-Za-z0-9._-]*$")]
    name: Option<String>,
    /// A time such as `2026-12-21T11:59:00Z`, the name of a mark, or `latest`. Default: the newest saved state.
    to: Option<String>,
    /// Restores the state in this backup. With `to`, it only selects the table that had the name then.
    backup: Option<String>,
}

/// A restore that has started.
#[derive(Debug, Serialize, ToSchema)]
pub struct StartedRestore {
    /// The name of the new table. `GET /api/v1/tables/{table}` shows its progress.
    pub table: String,
    /// The state that is being restored.
    pub state: RestoredState,
}

/// The backup in the path.
#[derive(Debug, IntoParams)]
#[into_params(parameter_in = Path)]
pub struct BackupInPath {
    /// The ID of the backup.
    pub id: String,
}

fn non_empty(text: String) -> Option<String> {
    Some(text).filter(|text| !text.is_empty())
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

impl From<BackupSummary> for BackupView {
    fn from(backup: BackupSummary) -> Self {
        Self {
            id: backup.source.unwrap_or_default().backup,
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
        Self { name: table.name, items: table.items, bytes: table.bytes }
    }
}

/// The routes.
pub fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::new()
        .routes(routes!(list, start))
        .routes(routes!(describe))
        .routes(routes!(restore))
        .routes(routes!(test))
}

/// List backups
///
/// Also returns the running job, with its progress.
#[utoipa::path(
    get, path = "/cluster/backups", tag = "cluster", operation_id = "listBackups",
    responses((status = 200, body = Backups, description = "The backups"), ClusterChangeProblems)
)]
async fn list(api: Api, request: Request) -> ApiResult {
    Query::parse(&request.into_parts().0, &[])?;
    let listed = api.admin(ListBackupsRequest::default()).await?;
    let backups = listed.backups.into_iter().map(Into::into).collect();
    let (job, test) = (listed.job.map(Into::into), listed.test.map(Into::into));
    json(StatusCode::OK, &Backups { backups, job, test })
}

/// Start a backup
///
/// It continues if the client disconnects. If a backup is already running, nothing changes.
#[utoipa::path(
    post, path = "/cluster/backups", tag = "cluster", operation_id = "startBackup",
    responses((status = 202, body = JobView, description = "The backup is running"), ClusterChangeProblems)
)]
async fn start(api: Api, request: Request) -> ApiResult {
    Query::parse(&request.into_parts().0, &[])?;
    let started = api.admin(StartBackupRequest {}).await?;
    json(StatusCode::ACCEPTED, &JobView::from(started.job.unwrap_or_default()))
}

/// Describe a backup
#[utoipa::path(
    get, path = "/cluster/backups/{id}", tag = "cluster", operation_id = "describeBackup",
    params(BackupInPath),
    responses((status = 200, body = BackupDetails, description = "The backup and its tables"), ClusterChangeProblems)
)]
async fn describe(api: Api, request: Request) -> ApiResult {
    let (parts, _) = request.into_parts();
    Query::parse(&parts, &[])?;
    let request = ListBackupsRequest { source: Some(source_in(url::full_path(&parts))?) };
    let listed = api.admin(request).await?;
    let missing = || Problem::new(Kind::NotFound, "there is no such backup");
    let mut backup = listed.backups.into_iter().next().ok_or_else(missing)?;
    let tables = std::mem::take(&mut backup.tables).into_iter().map(Into::into).collect();
    json(StatusCode::OK, &BackupDetails { backup: backup.into(), tables })
}

/// Restore a table
///
/// The table is invisible to clients until it is complete. Dropping it cancels the restore.
#[utoipa::path(
    post, path = "/cluster/restores", tag = "cluster", operation_id = "restoreTable",
    request_body(content = RestoreInput, content_type = "application/json"),
    responses((status = 202, body = StartedRestore, description = "The restore has started"), ClusterChangeProblems)
)]
async fn restore(api: Api, request: Request) -> ApiResult {
    let (parts, body) = request.into_parts();
    Query::parse(&parts, &[])?;
    Media::require_json(&parts.headers)?;
    let body = body::read(&parts, body, MAX_ADMIN_BODY_BYTES).await?;
    let RestoreInput { table, name, to, backup } = values::read_json(&body)?;
    let name = name.unwrap_or_else(|| table.clone());
    if table.is_empty() || name.is_empty() {
        return Err(Problem::invalid("a table needs a name"));
    }
    let source = Some(BackupSource { backup: backup.unwrap_or_default(), ..BackupSource::default() });
    let request = RestoreTableRequest {
        name: name.clone(),
        source,
        table,
        to: to.unwrap_or_default(),
        ..RestoreTableRequest::default()
    };
    let started = api.admin(request).await?;
    json(StatusCode::ACCEPTED, &StartedRestore { table: name, state: started.into() })
}

/// Test a backup
///
/// Restores the tables of the backup under hidden names, compares them with the backup, and drops them.
#[utoipa::path(
    post, path = "/cluster/backups/{id}/test", tag = "cluster", operation_id = "testBackup",
    params(BackupInPath),
    responses((status = 202, body = JobView, description = "The restore test is running"), ClusterChangeProblems)
)]
async fn test(api: Api, request: Request) -> ApiResult {
    let (parts, _) = request.into_parts();
    Query::parse(&parts, &[])?;
    let source = Some(source_in(url::full_path(&parts))?);
    let request = TestBackupRequest { source };
    let started = api.admin(request).await?;
    json(StatusCode::ACCEPTED, &JobView::from(started))
}

/// The backup in a path.
fn source_in(path: &str) -> Result<BackupSource, Problem> {
    let rest = path.strip_prefix("/api/v1/cluster/backups/").unwrap_or_default();
    let id = url::segment_text(rest.split('/').next().unwrap_or_default(), "backup")?;
    if id.is_empty() {
        return Err(Problem::invalid("the path has no ID of a backup"));
    }
    Ok(BackupSource { backup: id, ..BackupSource::default() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_backup_is_in_the_path() {
        let id = |path: &str| source_in(path).map(|source| source.backup);
        for path in ["/api/v1/cluster/backups/a-1", "/api/v1/cluster/backups/a-1/test"] {
            assert_eq!(id(path).as_deref(), Ok("a-1"), "{path}");
        }
        // Without an ID, the newest backup would be used.
        assert!(id("/api/v1/cluster/backups/").is_err());
    }
}
