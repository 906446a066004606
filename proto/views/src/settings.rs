//! Cluster settings and their history.

use proto::v1::{ListSettingsResponse, SettingChange, SettingStatus};
use serde::Serialize;
use utoipa::ToSchema;

use crate::{all, non_empty};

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

impl From<SettingStatus> for SettingView {
    fn from(status: SettingStatus) -> Self {
        let at = status.set.as_ref().map(|set| set.at_ms);
        let (value, by, declared_in) = status.set.map_or_default(|set| (set.value, set.by, set.declared_in));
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

impl From<ListSettingsResponse> for SettingsView {
    fn from(listed: ListSettingsResponse) -> Self {
        Self { version: listed.version, settings: all(listed.settings) }
    }
}
