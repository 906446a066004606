//! Backups: list, start, restore a table, and test.

use axum::extract::Request;
use axum::http::StatusCode;
use proto::v1::{
    BackupSource, ListBackupsRequest, Reason, RestoreTableRequest, StartBackupRequest, TestBackupRequest,
};
use serde::Deserialize;
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;
use views::{BackupDetails, Backups, JobView, StartedRestore};

use crate::http::rest::api_docs::ClusterChangeProblems;
use crate::http::rest::body::{self, Media};
use crate::http::rest::problem::Problem;
use crate::http::rest::tables::MAX_ADMIN_BODY_BYTES;
use crate::http::rest::url::{self, Query};
use crate::http::rest::{Api, ApiResult, json, values};

/// The table to restore.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = TableRestore)]
pub(crate) struct RestoreInput {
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

/// The backup in the path.
#[derive(Debug, IntoParams)]
#[into_params(parameter_in = Path)]
#[expect(dead_code, reason = "it only describes the API")]
pub(crate) struct BackupInPath {
    /// The ID of the backup.
    pub id: String,
}

pub(crate) fn routes() -> OpenApiRouter<Api> {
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
    json(StatusCode::OK, &Backups::from(listed))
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
    let missing = || Problem::new(Reason::NotFound, "there is no such backup");
    let backup = listed.backups.into_iter().next().ok_or_else(missing)?;
    json(StatusCode::OK, &BackupDetails::from(backup))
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
    let started = api.admin(request).await?.restore.unwrap_or_default();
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
    let started = api.admin(request).await?.job.unwrap_or_default();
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
    use proto::v1::{BackupSummary, ListBackupsResponse};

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

    #[test]
    fn the_newest_restorable_time_ignores_damaged_backups() {
        let backup = |moment_ms, restorable_until_ms, damage: &str| BackupSummary {
            moment_ms,
            restorable_until_ms,
            damage: damage.to_owned(),
            ..BackupSummary::default()
        };
        let newest = |backups| {
            Backups::from(ListBackupsResponse { backups, ..ListBackupsResponse::default() }).restorable_until
        };
        assert_eq!(newest(Vec::new()), None);
        assert_eq!(newest(vec![backup(20, 0, "a file is missing")]), None);
        assert_eq!(newest(vec![backup(20, 0, "a file is missing"), backup(10, 0, "")]), Some(10));
        assert_eq!(newest(vec![backup(20, 25, ""), backup(10, 20, "")]), Some(25));
    }
}
