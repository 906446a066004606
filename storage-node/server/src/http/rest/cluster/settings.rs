//! The cluster settings, which apply to all nodes.

use std::collections::BTreeMap;

use axum::extract::Request;
use axum::http::StatusCode;
use proto::v1::{ChangeSettingsRequest, ListSettingsRequest, SettingUpdate, SettingsHistoryRequest};
use serde::Deserialize;
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;
use views::{SettingsHistory, SettingsView};

use crate::http::rest::api_docs::{ClusterChangeProblems, ClusterReadProblems};
use crate::http::rest::body::{self, Media};
use crate::http::rest::problem::Problem;
use crate::http::rest::tables::MAX_ADMIN_BODY_BYTES;
use crate::http::rest::url::Query;
use crate::http::rest::{Api, ApiResult, json, values};

/// A change of one or more settings. Either all of them change or none.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = SettingsChange)]
pub(crate) struct SettingsInput {
    /// The new values by setting name, as strings such as `"200ms"` or `"5000"`; null restores the
    /// default.
    settings: BTreeMap<String, Option<String>>,
    /// The name to record in the history. It is not verified.
    #[schema(max_length = 256)]
    by: Option<String>,
    /// Apply the change only if the settings still have this version.
    version: Option<u64>,
}

pub(crate) fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::new().routes(routes!(list, change)).routes(routes!(history))
}

async fn fetch_settings(api: &Api) -> Result<SettingsView, Problem> {
    Ok(api.admin(ListSettingsRequest {}).await?.into())
}

/// List the cluster settings
#[utoipa::path(
    get, path = "/cluster/settings", tag = "cluster", operation_id = "listSettings",
    responses((status = 200, body = SettingsView, description = "All settings"), ClusterReadProblems)
)]
async fn list(api: Api, request: Request) -> ApiResult {
    Query::parse(&request.into_parts().0, &[])?;
    json(StatusCode::OK, &fetch_settings(&api).await?)
}

/// Change cluster settings
///
/// Nodes apply changes automatically. Settings whose `appliesImmediately` is false require a restart.
#[utoipa::path(
    patch, path = "/cluster/settings", tag = "cluster", operation_id = "changeSettings",
    request_body(content = SettingsInput, content_type = "application/json"),
    responses((status = 200, body = SettingsView, description = "All settings after the change"), ClusterChangeProblems)
)]
async fn change(api: Api, request: Request) -> ApiResult {
    let (parts, body) = request.into_parts();
    Query::parse(&parts, &[])?;
    Media::require_json(&parts.headers)?;
    let body = body::read(&parts, body, MAX_ADMIN_BODY_BYTES).await?;
    let given: SettingsInput = values::read_json(&body)?;
    let wanted = given.settings.into_iter().map(|(name, value)| SettingUpdate { name, value });
    let request = ChangeSettingsRequest {
        settings: wanted.collect(),
        by: given.by.unwrap_or_default(),
        declared_in: String::new(),
        expected_version: given.version,
    };
    api.admin(request).await?;
    json(StatusCode::OK, &fetch_settings(&api).await.map_err(Problem::after_change)?)
}

/// List recent changes of settings
#[utoipa::path(
    get, path = "/cluster/settings/history", tag = "cluster", operation_id = "settingsHistory",
    responses((status = 200, body = SettingsHistory, description = "The recent changes"), ClusterReadProblems)
)]
async fn history(api: Api, request: Request) -> ApiResult {
    Query::parse(&request.into_parts().0, &[])?;
    let found = api.admin(SettingsHistoryRequest {}).await?;
    json(StatusCode::OK, &SettingsHistory { changes: views::all(found.changes) })
}
