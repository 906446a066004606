//! The cluster settings, which apply to all nodes.

use std::collections::BTreeMap;

use axum::extract::Request;
use axum::http::StatusCode;
use proto::v1::{
    ChangeSettingsRequest, ListSettingsRequest, SettingChange, SettingStatus, SettingUpdate,
    SettingsHistoryRequest,
};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use crate::http::rest::api_docs::{ClusterChangeProblems, ClusterReadProblems};
use crate::http::rest::body::{self, Media};
use crate::http::rest::problem::Problem;
use crate::http::rest::tables::MAX_ADMIN_BODY_BYTES;
use crate::http::rest::url::Query;
use crate::http::rest::{Api, ApiResult, json, values};

/// All cluster settings.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Settings)]
pub struct SettingsView {
    /// The version of the settings, which grows by one with each change; 0 before the first change.
    pub version: u64,
    /// The settings, sorted by name.
    pub settings: Vec<SettingView>,
}

/// A cluster setting.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Setting)]
#[serde(rename_all = "camelCase")]
pub struct SettingView {
    /// The name of the setting.
    pub name: String,
    /// The purpose of the setting.
    pub description: String,
    /// The format of values, such as `SIZE` or `on|off`.
    pub value_format: String,
    /// The default; null if it depends on the machine or on other settings.
    pub default: Option<String>,
    /// The configured value; null if the default applies.
    pub value: Option<String>,
    /// The name that the last change was made under. It is not verified.
    pub set_by: Option<String>,
    /// The time of the last change, in milliseconds since 1970.
    pub set_at: Option<u64>,
    /// The resource that manages the setting, if any. The setting can be changed only there.
    pub declared_in: Option<String>,
    /// Whether a change applies immediately. Otherwise it requires a restart.
    pub applies_immediately: bool,
    /// The nodes whose own flags override the setting.
    pub overridden_on: Vec<String>,
    /// The nodes that must restart to apply the value.
    pub pending_restart_on: Vec<String>,
}

/// A change of one or more settings. Either all of them change or none.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = SettingsChange)]
pub struct SettingsInput {
    /// The new values by setting name, as strings such as `"200ms"` or `"5000"`; null restores the
    /// default.
    settings: BTreeMap<String, Option<String>>,
    /// The name to record in the history. It is not verified.
    #[schema(max_length = 256)]
    by: Option<String>,
    /// Apply the change only if the settings still have this version.
    version: Option<u64>,
}

/// The recent changes of settings.
#[derive(Debug, Serialize, ToSchema)]
pub struct SettingsHistory {
    /// The changes, newest first.
    pub changes: Vec<SettingChangeView>,
}

/// A past change of a setting.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = SettingChange)]
#[serde(rename_all = "camelCase")]
pub struct SettingChangeView {
    /// The version of the settings after the change.
    pub version: u64,
    /// The name of the setting.
    pub name: String,
    /// The old value; null for the default.
    pub before: Option<String>,
    /// The new value; null for the default.
    pub after: Option<String>,
    /// The name that the change was made under. It is not verified.
    pub by: Option<String>,
    /// The time of the change, in milliseconds since 1970.
    pub at: u64,
    /// The resource that managed the setting, if any.
    pub declared_in: Option<String>,
}

fn non_empty(text: String) -> Option<String> {
    Some(text).filter(|text| !text.is_empty())
}

impl From<SettingStatus> for SettingView {
    fn from(status: SettingStatus) -> Self {
        let at = status.set.as_ref().map(|set| set.at_ms);
        let (value, by, declared_in) =
            status.set.map(|set| (set.value, set.by, set.declared_in)).unwrap_or_default();
        Self {
            name: status.name,
            description: status.description,
            value_format: status.value_format,
            default: non_empty(status.default_value),
            value: non_empty(value),
            set_by: non_empty(by),
            set_at: at,
            declared_in: non_empty(declared_in),
            applies_immediately: status.applies_immediately,
            overridden_on: status.overridden_on,
            pending_restart_on: status.pending_restart_on,
        }
    }
}

impl From<SettingChange> for SettingChangeView {
    fn from(change: SettingChange) -> Self {
        let SettingChange { version, name, before, after, by, at_ms: at, declared_in } = change;
        Self { version, name, before, after, by: non_empty(by), at, declared_in: non_empty(declared_in) }
    }
}

/// The routes.
pub fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::new().routes(routes!(list, change)).routes(routes!(history))
}

async fn fetch_settings(api: &Api) -> Result<SettingsView, Problem> {
    let listed = api.admin(ListSettingsRequest {}).await?;
    let settings = listed.settings.into_iter().map(SettingView::from).collect();
    Ok(SettingsView { version: listed.version, settings })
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
    json(StatusCode::OK, &SettingsHistory { changes: found.changes.into_iter().map(Into::into).collect() })
}
