//! Cluster settings: settings that the cluster gives to all its nodes.
//!
//! ```text
//!     flags, variables, file ──▶ cluster settings ──▶ defaults       the first source that has a value wins
//! ```
//!
//! `security` is the exception: all nodes must have the same mode, so that of the cluster wins. The
//! node's own value applies as long as the cluster has none, for example before the node has joined. A
//! new cluster gets the mode of its first node.
//!
//! A node cannot fetch them before it has started, so it keeps a copy of the last ones it received.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use internal::settings::{Scope, scope_of};
use serde::{Deserialize, Serialize};
use state_machine::access::SecurityMode;

use super::settings::UnknownSetting;
use super::{ConfigError, DECLARATIONS, Declaration, Machine, NodeConfig, Settings, validate};

/// The name of the copy in the data folder.
pub const FILE_NAME: &str = "settings.yaml";

/// The security mode.
pub const SECURITY: &str = "security";

/// Values of settings as texts, by name.
pub type SettingValues = BTreeMap<String, String>;

/// An invalid cluster setting.
#[derive(Debug, thiserror::Error)]
pub enum ClusterSettingError {
    #[error(transparent)]
    Unknown(#[from] UnknownSetting),
    /// The setting can only be set on each node.
    #[error("{0} is a setting of a single node: set it where the node is started")]
    NodeSetting(String),
    /// The value is invalid, alone or in combination with the other settings.
    #[error(transparent)]
    Invalid(#[from] ConfigError),
}

impl ClusterSettingError {
    /// The name of the invalid setting, if it is only one.
    fn setting(&self) -> Option<&str> {
        match self {
            Self::Unknown(UnknownSetting { name, .. }) | Self::NodeSetting(name) => Some(name.as_str()),
            Self::Invalid(ConfigError::Invalid { name, .. }) => Some(*name),
            Self::Invalid(_) => None,
        }
    }
}

/// The copy of the cluster settings that the node last received.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CachedSettings {
    pub version: u64,
    /// The values that are set.
    pub settings: SettingValues,
}

impl CachedSettings {
    /// The security mode of the cluster, if it is set. It also applies to a node that ignores the other
    /// settings because they conflict with its own: the cluster relies on it.
    pub fn security(&self) -> Option<SecurityMode> {
        self.settings.get(SECURITY)?.parse().ok()
    }
}

/// A machine without any properties, to check settings that must be valid on every machine.
struct AnyMachine;

impl Machine for AnyMachine {
    fn host_name(&self) -> Option<String> {
        None
    }

    fn is_reachable(&self, _: &str) -> bool {
        false
    }

    fn memory_limit(&self) -> Option<u64> {
        None
    }

    fn default_memory(&self) -> Option<u64> {
        None
    }
}

impl CachedSettings {
    /// Reads the copy in a data folder. An unreadable copy counts as empty, because the node
    /// receives the settings again.
    pub(crate) fn read(data: &Path) -> Self {
        let text = std::fs::read_to_string(data.join(FILE_NAME)).unwrap_or_default();
        serde_yaml::from_str::<Option<Self>>(&text).ok().flatten().unwrap_or_default()
    }

    /// The contents of the file.
    pub fn to_text(&self) -> Result<String, serde_yaml::Error> {
        let yaml = serde_yaml::to_string(self)?;
        Ok(format!("# A copy of the cluster settings. Do not edit it: use `trilith config`.\n{yaml}"))
    }
}

pub fn is_cluster_setting(name: &str) -> bool {
    scope_of(name).is_some_and(|scope| scope != Scope::Node)
}

pub(crate) fn parse(texts: &SettingValues) -> Result<Settings, ClusterSettingError> {
    let mut settings = Settings::default();
    for (name, text) in texts {
        let setting = Declaration::find(name)?;
        if setting.scope == Scope::Node {
            return Err(ClusterSettingError::NodeSetting(name.clone()));
        }
        (setting.set)(&mut settings, text)
            .map_err(|reason| ConfigError::Invalid { name: setting.name, reason })?;
    }
    Ok(settings)
}

/// Checks that the settings are valid together, on a node without settings of its own.
pub fn check(texts: &SettingValues) -> Result<NodeConfig, ClusterSettingError> {
    let node = Settings { data: Some("/".into()), name: Some("any".to_owned()), ..Settings::default() };
    Ok(validate(node.or(parse(texts)?), &AnyMachine)?)
}

/// The errors of all invalid settings. After each error, the others are checked without that setting.
pub fn errors(mut texts: SettingValues) -> Vec<ClusterSettingError> {
    let mut errors = Vec::new();
    while let Err(error) = check(&texts) {
        let removed = error.setting().and_then(|name| texts.remove(name));
        errors.push(error);
        if removed.is_none() {
            break;
        }
    }
    errors
}

/// The names of the cluster settings that the node's own settings override.
pub fn overridden(own: &Settings) -> BTreeSet<String> {
    let own_settings =
        DECLARATIONS.iter().filter(|setting| (setting.get)(own).is_some()).map(|setting| setting.name);
    own_settings.filter(|name| is_cluster_setting(name) && *name != SECURITY).map(str::to_owned).collect()
}

/// The node's own settings, completed by those of the cluster.
pub(crate) fn merge(own: Settings, cluster: Settings) -> Settings {
    Settings { security: cluster.security.or(own.security), ..own }.or(cluster)
}

/// The configuration that the node would have after a restart with the current cluster settings.
pub fn config_after_restart(
    running: &NodeConfig,
    own: &Settings,
    cluster: &SettingValues,
    machine: &dyn Machine,
) -> Result<NodeConfig, ClusterSettingError> {
    let node = Settings::from(running).only(Scope::Node);
    Ok(validate(node.or(merge(own.clone(), parse(cluster)?)), machine)?)
}

/// The cluster settings, present or past, whose change requires a restart of the node.
pub fn pending_restart(running: &NodeConfig, next: &NodeConfig, named: &BTreeSet<&String>) -> Vec<String> {
    let running = Settings::from(running);
    let next = Settings::from(next);
    let settings = named.iter().flat_map(|name| Declaration::find(name));
    let changed = settings.filter(|setting| (setting.get)(&running) != (setting.get)(&next));
    changed.filter(|setting| setting.scope == Scope::Restart).map(|setting| setting.name.to_owned()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn given(settings: &[(&str, &str)]) -> SettingValues {
        settings.iter().map(|(name, text)| ((*name).to_owned(), (*text).to_owned())).collect()
    }

    #[test]
    fn all_invalid_settings_are_reported_at_once() {
        let settings = [("bloom_bits", "25"), ("max_connections", "5"), ("name", "x"), ("slow", "1s")];
        let errors: Vec<_> = errors(given(&settings)).iter().map(ToString::to_string).collect();
        assert_eq!(errors.len(), 3, "{errors:?}");
        for part in ["bloom_bits: ", "name is a setting of a single node", "\"slow\""] {
            assert!(errors.iter().any(|error| error.contains(part)), "{part}: {errors:?}");
        }
    }

    #[test]
    fn an_invalid_setting_is_rejected_with_its_name() {
        let error_of = |name: &str, text: &str| check(&given(&[(name, text)])).unwrap_err().to_string();
        assert!(error_of("slow_operations", "1s").contains("did you mean \"slow_operation\"?"));
        assert!(error_of("listen_grpc", "1.2.3.4:5").contains("where the node is started"));
        assert!(error_of("slow_operation", "soon").starts_with("slow_operation: "));
        assert!(error_of("backup_schedule", "daily").contains("optionally a time zone"));
        assert!(error_of("max_connections", "many").starts_with("max_connections: "));
        assert!(
            error_of("max_batch_bytes", "1KiB").contains("must fit"),
            "in combination with the other defaults"
        );
        check(&given(&[
            ("cors_origins", "https://a.example, https://b.example"),
            ("memory_mapped_reads", "on"),
        ]))
        .unwrap();
    }

    #[test]
    fn a_nodes_own_settings_take_precedence() {
        let own = Settings {
            data: Some("/data".into()),
            name: Some("n".to_owned()),
            port_offset: Some(10),
            ..Settings::default()
        };
        let own = Settings { scan_page_items: Some(5), ..own };
        let secure = Settings { security: Some(SecurityMode::Required), ..own.clone() };
        let running = validate(own.clone(), &AnyMachine).unwrap();
        assert_eq!(overridden(&own), ["scan_page_items".to_owned()].into());
        let cluster = given(&[
            ("scan_page_items", "7"),
            ("max_connections", "9"),
            ("security", "required"),
            ("slow_operation", "off"),
        ]);
        let next = config_after_restart(&running, &own, &cluster, &AnyMachine).unwrap();
        assert_eq!((next.scan_page_items, next.max_connections), (5, 9));
        assert_eq!((next.slow_operation, next.security), (None, SecurityMode::Required));
        assert_eq!(next.listen_grpc, running.listen_grpc, "the port offset is added only once");
        let named = cluster.keys().collect();
        assert_eq!(pending_restart(&running, &next, &named), ["max_connections"]);
        let live = crate::config::LiveConfig::new(running.clone());
        live.update(next);
        assert_eq!((live.get().slow_operation, live.get().max_connections), (None, running.max_connections));
        let back = config_after_restart(&running, &own, &SettingValues::new(), &AnyMachine).unwrap();
        assert_eq!(back, running);
        let mode = |cluster: &[(&str, &str)]| {
            config_after_restart(&running, &secure, &given(cluster), &AnyMachine).unwrap().security
        };
        assert_eq!((mode(&[]), mode(&[("security", "open")])), (SecurityMode::Required, SecurityMode::Open));
        assert!(!overridden(&secure).contains(SECURITY));
    }

    #[test]
    fn the_copy_is_written_and_read() {
        let folder = tempfile::tempdir().unwrap();
        assert_eq!(CachedSettings::read(folder.path()), CachedSettings::default());
        let kept = CachedSettings {
            version: 3,
            settings: given(&[("slow_operation", "off"), ("max_connections", "5")]),
        };
        std::fs::write(folder.path().join(FILE_NAME), kept.to_text().unwrap()).unwrap();
        assert_eq!(CachedSettings::read(folder.path()), kept);
        std::fs::write(folder.path().join(FILE_NAME), "version: [").unwrap();
        assert_eq!(CachedSettings::read(folder.path()), CachedSettings::default());
    }
}
