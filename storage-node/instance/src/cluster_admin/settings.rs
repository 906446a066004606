//! The settings part of the Admin API: listing, validating and changing cluster settings.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use control::meta_leader::MetaLeader;
use control::node_clock::NodeClock;
use internal::meta_command::Command;
use internal::meta_result::Outcome;
use internal::settings::Scope;
use internal::{ChangeSettings, SettingsReport};
use meta::{MetaState, status};
use placement::{NodeId, NodeState};
use proto::failure;
use proto::v1::{
    ChangeSettingsRequest, ChangeSettingsResponse, ClusterSetting, Failure, ListSettingsRequest,
    ListSettingsResponse, Reason, SettingStatus, SettingUpdate, SettingsHistoryRequest,
    SettingsHistoryResponse,
};
use runtime::config::DECLARATIONS;
use runtime::config::cluster_settings::{self, ClusterSettingError, SECURITY, SettingValues};
use state_machine::access::SecurityMode;

pub(crate) struct Settings {
    pub meta: Arc<MetaLeader>,
    pub clocks: NodeClock,
}

impl Settings {
    pub(crate) async fn list_settings(
        &self,
        _: ListSettingsRequest,
    ) -> Result<ListSettingsResponse, Failure> {
        let state = self.meta.state().await?;
        let reports = self.settings_reports(&state);
        let named = |of: fn(&SettingsReport) -> &Vec<String>, name: &str| {
            let nodes = reports.iter().filter(|(_, report)| of(report).iter().any(|other| other == name));
            let mut names: Vec<_> = nodes.map(|(node, _)| state.name_of(*node)).collect();
            names.sort();
            names
        };
        let current: BTreeMap<&str, &ClusterSetting> =
            state.settings().settings.iter().map(|set| (set.name.as_str(), set)).collect();
        let mut declared: Vec<_> =
            DECLARATIONS.iter().filter(|setting| setting.scope != Scope::Node).collect();
        declared.sort_by_key(|setting| setting.name);
        let settings = declared.into_iter().map(|setting| SettingStatus {
            set: current.get(setting.name).map(|set| (*set).clone()),
            overridden_on: named(|report| &report.overridden, setting.name),
            pending_restart_on: named(|report| &report.pending_restart, setting.name),
            name: setting.name.to_owned(),
            description: setting.description().to_owned(),
            value_format: (setting.format)(),
            default_value: setting.default.unwrap_or_default().to_owned(),
            applies_immediately: setting.scope == Scope::Live,
        });
        Ok(ListSettingsResponse { version: state.settings().version, settings: settings.collect() })
    }

    pub(crate) async fn settings_history(
        &self,
        _: SettingsHistoryRequest,
    ) -> Result<SettingsHistoryResponse, Failure> {
        let state = self.meta.state().await?;
        Ok(SettingsHistoryResponse { changes: state.settings_history().cloned().collect() })
    }

    pub(crate) async fn change_settings(
        &self,
        request: ChangeSettingsRequest,
    ) -> Result<ChangeSettingsResponse, Failure> {
        let state = self.meta.state().await?;
        let settings: Vec<SettingUpdate> = request.settings.into_iter().map(normalized).collect();
        let errors = cluster_settings::errors(merged(&state, &settings));
        if !errors.is_empty() {
            return Err(to_failure(&errors));
        }
        if request.declared_in.is_empty() {
            self.check_effective(&state, &settings)?;
        }
        check_security_stays_set(&state, &settings, &request.declared_in)?;
        self.check_certificates(&state, &settings)?;
        let result = self
            .meta
            .propose(Command::ChangeSettings(ChangeSettings {
                settings,
                by: request.by,
                declared_in: request.declared_in,
                expected_version: request.expected_version,
                at_ms: self.clocks.now_ms(),
            }))
            .await?;
        match result.outcome {
            Some(Outcome::Settings(settings)) => {
                Ok(ChangeSettingsResponse { settings: Some(settings), already: result.already })
            }
            _ => Err(failure::internal("the response to the change of settings has no settings")),
        }
    }

    /// Rejects a value that would have no effect, because every node overrides the setting.
    /// Declared settings are exempt: nodes that were started with an earlier declared value would
    /// otherwise block every change. If such a setting is changed elsewhere, the meta group reports
    /// where it is declared.
    fn check_effective(&self, state: &MetaState, wanted: &[SettingUpdate]) -> Result<(), Failure> {
        let reports = self.settings_reports(state);
        let known = &state.settings().settings;
        let declared = |name: &str| known.iter().any(|set| set.name == name && !set.declared_in.is_empty());
        for setting in wanted.iter().filter(|setting| setting.value.is_some() && !declared(&setting.name)) {
            let overrides = |report: &SettingsReport| report.overridden.contains(&setting.name);
            if !reports.is_empty() && reports.iter().all(|(_, report)| overrides(report)) {
                let message = format!(
                    "{} is set on every node (by a flag, a variable, a file or the KVCluster), which takes \
                     precedence: change it there",
                    setting.name
                );
                return Err(failure::rejected(message));
            }
        }
        Ok(())
    }

    /// Rejects `security=required` while a node has no valid certificate: no other node would accept
    /// its connections.
    fn check_certificates(&self, state: &MetaState, wanted: &[SettingUpdate]) -> Result<(), Failure> {
        let requires_tls =
            |name: &str, value: &str| name == SECURITY && value.parse() == Ok(SecurityMode::Required);
        let is_wanted =
            wanted.iter().any(|set| requires_tls(&set.name, set.value.as_deref().unwrap_or_default()));
        // Otherwise an expired certificate would block all changes of declared settings.
        let is_active = state.settings().settings.iter().any(|set| requires_tls(&set.name, &set.value));
        if !is_wanted || is_active {
            return Ok(());
        }
        let now_ms = self.clocks.now_ms();
        let nodes = status::nodes(state, &self.meta.view().observed()).into_iter().filter(|node| node.alive);
        let without = nodes.filter(|node| {
            node.security.as_ref().is_none_or(|security| security.certificate_expires_ms <= now_ms)
        });
        let names: Vec<String> = without.filter_map(|node| Some(node.entry?.name)).collect();
        if names.is_empty() {
            return Ok(());
        }
        let message = format!(
            "these nodes have no valid certificates: {}. Create certificates with `trilith cert`, and then require \
             security",
            names.join(", ")
        );
        Err(failure::rejected(message))
    }

    /// The settings reports of all nodes that are alive.
    fn settings_reports(&self, state: &MetaState) -> Vec<(NodeId, SettingsReport)> {
        let view = self.meta.view();
        let alive: BTreeSet<NodeId> = view.alive();
        let nodes = state.map().nodes.values().filter(|node| node.state != NodeState::Removed);
        let nodes = nodes.filter(|node| alive.contains(&node.id));
        nodes.map(|node| (node.id, status::settings_report(&view.observed(), node.id))).collect()
    }
}

/// Rejects a reset of the security mode, also by a file that no longer declares it. Each node would
/// return to the mode with which it was started.
fn check_security_stays_set(
    state: &MetaState,
    wanted: &[SettingUpdate],
    declared_in: &str,
) -> Result<(), Failure> {
    let Some(set) = state.settings().settings.iter().find(|set| set.name == SECURITY) else { return Ok(()) };
    let is_reset = match wanted.iter().rfind(|update| update.name == SECURITY) {
        Some(update) => update.value.is_none(),
        None => !declared_in.is_empty() && set.declared_in == declared_in,
    };
    if is_reset && set.value.parse() != Ok(SecurityMode::Open) {
        let mode = &set.value;
        return Err(failure::rejected(format!(
            "security is {mode} and cannot be reset: keep it declared, or choose another mode explicitly"
        )));
    }
    Ok(())
}

/// Trims the text. An empty value resets the setting to its default.
fn normalized(wanted: SettingUpdate) -> SettingUpdate {
    let value = wanted.value.map(|value| value.trim().to_owned()).filter(|value| !value.is_empty());
    SettingUpdate { name: wanted.name.trim().to_owned(), value }
}

/// The settings after the change.
fn merged(state: &MetaState, wanted: &[SettingUpdate]) -> SettingValues {
    let now = state.settings().settings.iter().map(|set| (set.name.clone(), set.value.clone()));
    let mut next: SettingValues = now.collect();
    for setting in wanted {
        // Keep unknown names in the result, so that the validation finds them even if the value is
        // reset.
        next.insert(setting.name.clone(), setting.value.clone().unwrap_or_default());
    }
    next.retain(|name, value| !value.is_empty() || !cluster_settings::is_cluster_setting(name));
    next
}

fn to_failure(errors: &[ClusterSettingError]) -> Failure {
    let message = errors.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ");
    if errors.iter().all(|error| matches!(error, ClusterSettingError::Unknown(_))) {
        let message = format!("{message}: `trilith config list` lists all settings");
        return Failure::new(Reason::NotFound, message);
    }
    failure::invalid(message)
}
