//! Cluster settings and the history of their changes.
//!
//! Here a setting is only a name and a text. Names and values are validated before a command is
//! proposed, because all releases in the cluster must apply the same commands in the same way.

use std::collections::{BTreeMap, VecDeque};

use internal::meta_result::Outcome;
use internal::{ChangeSettings, StoredSettings};
use proto::v1::cluster_event::Kind;
use proto::v1::{ClusterSetting, ClusterSettings, Limit, SettingChange, SettingUpdate};

use super::records::RecordKey;
use super::rejection::Rejection;
use super::state::{CommandOutcome, MetaState};

/// All settings are in one record, so their number and sizes are limited.
const MAX_HISTORY_ENTRIES: usize = 100;
const MAX_SETTINGS: usize = 100;
const MAX_NAME_BYTES: usize = 64;
const MAX_VALUE_BYTES: usize = 1024;
const MAX_AUTHOR_BYTES: usize = 256;

/// The cluster settings and their history.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Settings {
    current: ClusterSettings,
    /// The last changes, oldest first.
    history: VecDeque<SettingChange>,
}

impl Settings {
    /// The stored form; none: no setting was ever changed.
    pub(super) fn stored(&self) -> Option<StoredSettings> {
        let stored = || StoredSettings {
            settings: Some(self.current.clone()),
            history: self.history.iter().cloned().collect(),
        };
        (self.current.version > 0).then(stored)
    }
}

impl From<StoredSettings> for Settings {
    fn from(stored: StoredSettings) -> Self {
        Self { current: stored.settings.unwrap_or_default(), history: stored.history.into() }
    }
}

impl MetaState {
    /// The current cluster settings.
    pub fn settings(&self) -> &ClusterSettings {
        &self.settings.current
    }

    /// The last changes, newest first.
    pub fn settings_history(&self) -> impl Iterator<Item = &SettingChange> {
        self.settings.history.iter().rev()
    }

    pub(super) fn change_settings(&mut self, request: ChangeSettings) -> Result<CommandOutcome, Rejection> {
        check_limits(&request)?;
        let version = self.settings.current.version;
        if let Some(expected) = request.expected_version.filter(|expected| *expected != version) {
            return Err(Rejection::SettingsChanged { expected, actual: version });
        }
        let mut next: BTreeMap<String, ClusterSetting> =
            self.settings.current.settings.iter().map(|set| (set.name.clone(), set.clone())).collect();
        let mut changes = Vec::new();
        for wanted in with_removed_declarations(&request, &next) {
            changes.extend(change(&mut next, &request, wanted, version + 1)?);
        }
        if changes.is_empty() {
            return Ok(CommandOutcome::already(Outcome::Settings(self.settings.current.clone())));
        }
        if next.len() > MAX_SETTINGS {
            return Err(limit_exceeded(Limit::Settings, MAX_SETTINGS, next.len()));
        }
        self.settings.current =
            ClusterSettings { version: version + 1, settings: next.into_values().collect() };
        self.add_settings_event(&changes, &request.by);
        self.settings.history.extend(changes);
        let old = self.settings.history.len().saturating_sub(MAX_HISTORY_ENTRIES);
        self.settings.history.drain(..old);
        self.mark_changed(RecordKey::Settings);
        Ok(CommandOutcome::new(Outcome::Settings(self.settings.current.clone())))
    }

    fn add_settings_event(&mut self, changes: &[SettingChange], by: &str) {
        let names: Vec<&str> = changes.iter().map(|change| change.name.as_str()).collect();
        let subject = if let [name] = names[..] { name } else { "" };
        let by = if by.is_empty() { String::new() } else { format!(" by {by}") };
        let message = format!("settings were changed{by}: {}", names.join(", "));
        self.count_event(Kind::Setting, subject, message);
    }
}

/// The requested changes, and a reset of all settings that were declared in the same place before
/// but are missing in the request.
fn with_removed_declarations(
    request: &ChangeSettings,
    known: &BTreeMap<String, ClusterSetting>,
) -> Vec<SettingUpdate> {
    let named = |name: &str| request.settings.iter().any(|wanted| wanted.name == name);
    let left_out = known.values().filter(|set| {
        !request.declared_in.is_empty() && set.declared_in == request.declared_in && !named(&set.name)
    });
    let left_out = left_out.map(|set| SettingUpdate { name: set.name.clone(), value: None });
    request.settings.iter().cloned().chain(left_out).collect()
}

/// Changes one setting; none: it already has the value.
fn change(
    next: &mut BTreeMap<String, ClusterSetting>,
    request: &ChangeSettings,
    wanted: SettingUpdate,
    version: u64,
) -> Result<Option<SettingChange>, Rejection> {
    let SettingUpdate { name, value } = wanted;
    let known = next.get(&name).cloned();
    if let Some(known) = &known
        && !known.declared_in.is_empty()
        && known.declared_in != request.declared_in
    {
        return Err(Rejection::SettingDeclared { name, declared_in: known.declared_in.clone() });
    }
    let same_place = known.as_ref().is_none_or(|known| known.declared_in == request.declared_in);
    let before = known.map(|known| known.value);
    if before == value && same_place {
        return Ok(None);
    }
    match &value {
        Some(value) => {
            let set = ClusterSetting {
                name: name.clone(),
                value: value.clone(),
                by: request.by.clone(),
                at_ms: request.at_ms,
                declared_in: request.declared_in.clone(),
            };
            next.insert(name.clone(), set);
        }
        None => {
            next.remove(&name);
        }
    }
    Ok(Some(SettingChange {
        version,
        name,
        before,
        after: value,
        by: request.by.clone(),
        at_ms: request.at_ms,
        declared_in: request.declared_in.clone(),
    }))
}

fn check_limits(request: &ChangeSettings) -> Result<(), Rejection> {
    let longest = |lengths: &mut dyn Iterator<Item = usize>| lengths.max().unwrap_or(0);
    let names = longest(&mut request.settings.iter().map(|wanted| wanted.name.len()));
    let values =
        longest(&mut request.settings.iter().map(|wanted| wanted.value.as_ref().map_or(0, String::len)));
    for (what, limit, actual) in [
        (Limit::Settings, MAX_SETTINGS, request.settings.len()),
        (Limit::SettingNameBytes, MAX_NAME_BYTES, names),
        (Limit::SettingValueBytes, MAX_VALUE_BYTES, values),
        (Limit::AuthorBytes, MAX_AUTHOR_BYTES, request.by.len().max(request.declared_in.len())),
    ] {
        if actual > limit {
            return Err(limit_exceeded(what, limit, actual));
        }
    }
    Ok(())
}

fn limit_exceeded(what: Limit, limit: usize, actual: usize) -> Rejection {
    Rejection::LimitExceeded { what, limit: limit as u64, actual: actual as u64 }
}

#[cfg(test)]
mod tests {
    use internal::RejectionKind;
    use internal::meta_command::Command;
    use placement::Revision;

    use super::*;
    use crate::MapCache;
    use crate::map_cache::apply_changes;
    use crate::testing::{apply, cluster, must, rejected};

    fn set(settings: &[(&str, Option<&str>)], declared_in: &str) -> Command {
        let wanted = |(name, value): &(&str, Option<&str>)| SettingUpdate {
            name: (*name).to_owned(),
            value: value.map(str::to_owned),
        };
        Command::ChangeSettings(ChangeSettings {
            settings: settings.iter().map(wanted).collect(),
            by: "anna".to_owned(),
            declared_in: declared_in.to_owned(),
            ..ChangeSettings::default()
        })
    }

    fn values(settings: &ClusterSettings) -> Vec<(&str, &str)> {
        settings.settings.iter().map(|set| (set.name.as_str(), set.value.as_str())).collect()
    }

    #[test]
    fn changes_reach_watchers_and_the_history() {
        let mut state = cluster(1);
        let mut followed = MapCache::default();
        apply_changes(&mut followed, &state.changes_since(Revision(0))).unwrap();
        assert_eq!(followed.cluster_settings().version, 0);

        must(&mut state, set(&[("b", Some("1")), ("a", Some("2"))], ""));
        must(&mut state, set(&[("b", None)], ""));
        assert!(apply(&mut state, set(&[("b", None), ("a", Some("2"))], "")).already);
        assert_eq!((state.settings().version, values(state.settings())), (2, vec![("a", "2")]));
        let history: Vec<_> =
            state.settings_history().map(|change| (change.version, change.name.as_str())).collect();
        assert_eq!(history, [(2, "b"), (1, "a"), (1, "b")]);

        let response = state.changes_since(followed.revision());
        apply_changes(&mut followed, &response).unwrap();
        assert_eq!(&**followed.cluster_settings(), state.settings());
        assert!(state.changes_since(followed.revision()).settings.is_none(), "nothing has changed");

        let records = state.records().into_iter();
        let loaded = MetaState::load(records.filter_map(|change| Some((change.key, change.value?)))).unwrap();
        assert_eq!(loaded, state);
    }

    #[test]
    fn a_declared_setting_can_only_be_changed_where_it_is_declared() {
        let mut state = cluster(1);
        must(&mut state, set(&[("a", Some("1")), ("b", Some("1"))], ""));
        must(&mut state, set(&[("a", Some("1")), ("c", Some("3"))], "KVCluster shop/main"));
        assert_eq!(rejected(&mut state, set(&[("a", None)], "")), RejectionKind::SettingDeclared);
        assert_eq!(
            rejected(&mut state, set(&[("c", Some("4"))], "elsewhere")),
            RejectionKind::SettingDeclared
        );
        must(&mut state, set(&[("c", Some("4"))], "KVCluster shop/main"));
        assert_eq!(values(state.settings()), [("b", "1"), ("c", "4")], "a is no longer declared");
        must(&mut state, set(&[("a", Some("5"))], ""));
    }

    #[test]
    fn conflicting_and_oversized_changes_are_rejected() {
        let mut state = cluster(1);
        must(&mut state, set(&[("a", Some("1"))], ""));
        let late = |expected| {
            let Command::ChangeSettings(change) = set(&[("a", Some("2"))], "") else { unreachable!() };
            Command::ChangeSettings(ChangeSettings { expected_version: Some(expected), ..change })
        };
        assert_eq!(rejected(&mut state, late(0)), RejectionKind::SettingsChanged);
        must(&mut state, late(1));
        let long = "x".repeat(MAX_VALUE_BYTES + 1);
        assert_eq!(rejected(&mut state, set(&[("a", Some(&long))], "")), RejectionKind::LimitExceeded);
        for turn in 0..MAX_HISTORY_ENTRIES {
            must(&mut state, set(&[("a", Some(&format!("turn {turn}")))], ""));
        }
        assert_eq!(state.settings_history().count(), MAX_HISTORY_ENTRIES);
    }
}
