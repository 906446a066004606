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

use clap::{Args as _, builder::PossibleValue};
use serde::{Deserialize, Serialize};
use serde_yaml::{Mapping, Value};
use state_machine::access::SecurityMode;

use super::{ConfigError, Machine, NodeConfig, Settings, display_value, file, known_names, validate};

/// The name of the copy in the data folder.
pub const FILE_NAME: &str = "settings.yaml";

/// The security mode.
pub const SECURITY: &str = "security";
/// Settings that running nodes apply immediately.
const LIVE: [&str; 11] = [
    "backup_keep",
    "backup_name",
    "backup_schedule",
    "backup_store",
    "backup_test_schedule",
    "min_free_disk_percent",
    "log_level",
    "scrub_interval",
    SECURITY,
    "slow_operation",
    "snapshot_bytes_per_second",
];

/// Settings that nodes apply at the next restart. All others can only be set on each node: its
/// identity, its addresses, and the election timing, which must be the same on all nodes at any
/// time.
const NEEDS_RESTART: [&str; 25] = [
    "allowed_hosts",
    "background_bytes_per_second",
    "block_cache_bytes",
    "bloom_bits",
    "compression",
    "connection_idle_timeout",
    "cors_origins",
    "raft_log_buffer_bytes",
    "max_batch_bytes",
    "max_batch_operations",
    "max_connection_bytes",
    "max_connections",
    "max_key_bytes",
    "max_value_bytes",
    "max_pending_write_bytes",
    "memory",
    "memory_mapped_reads",
    "otlp_endpoint",
    "otlp_sampling_ratio",
    "raft_entry_cache_bytes",
    "scan_page_bytes",
    "scan_page_items",
    "hibernate_after",
    "worker_threads",
    "write_buffer_bytes",
];

/// Values of settings as texts, by name.
pub type SettingValues = BTreeMap<String, String>;

/// The documentation of a setting.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SettingDescription {
    /// Its name.
    pub name: String,
    /// The description from `--help`.
    pub description: String,
    /// The format of its values.
    pub value_format: String,
    /// The default value; empty: none, or derived from other settings.
    pub default: String,
    /// Running nodes apply it immediately.
    pub applies_immediately: bool,
}

/// An invalid cluster setting.
#[derive(Debug, thiserror::Error)]
pub enum ClusterSettingError {
    /// There is no such setting.
    #[error("there is no setting {name:?}{}", super::did_you_mean(nearest.as_deref()))]
    Unknown {
        /// The unknown name.
        name: String,
        /// The most similar known name.
        nearest: Option<String>,
    },
    /// The setting can only be set on each node.
    #[error("{0} is a setting of a single node: set it where the node is started")]
    NodeSetting(String),
    /// The value is invalid.
    #[error("{name}: {source}")]
    Value {
        /// The setting.
        name: String,
        /// What is wrong.
        source: serde_yaml::Error,
    },
    /// The value is invalid in combination with the other settings.
    #[error(transparent)]
    Conflict(#[from] ConfigError),
}

impl ClusterSettingError {
    /// The name of the invalid setting, if it is only one.
    fn setting(&self) -> Option<&str> {
        match self {
            Self::Unknown { name, .. } | Self::NodeSetting(name) | Self::Value { name, .. } => {
                Some(name.as_str())
            }
            Self::Conflict(ConfigError::Invalid { name, .. }) => Some(*name),
            Self::Conflict(_) => None,
        }
    }
}

/// The copy of the cluster settings that the node last received.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CachedSettings {
    /// The version of the settings.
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
    pub fn read(data: &Path) -> Self {
        let text = std::fs::read_to_string(data.join(FILE_NAME)).unwrap_or_default();
        serde_yaml::from_str::<Option<Self>>(&text).ok().flatten().unwrap_or_default()
    }

    /// The contents of the file.
    pub fn to_text(&self) -> Result<String, serde_yaml::Error> {
        let yaml = serde_yaml::to_string(self)?;
        Ok(format!("# A copy of the cluster settings. Do not edit it: use `trilith config`.\n{yaml}"))
    }
}

/// All cluster settings, sorted by name.
pub fn descriptions() -> Vec<SettingDescription> {
    let defaults = serde_yaml::to_value(Settings::defaults()).unwrap_or_default();
    let command = Settings::augment_args(clap::Command::new("settings"));
    let mut all: Vec<SettingDescription> = command
        .get_arguments()
        .filter(|arg| is_cluster_setting(arg.get_id().as_str()))
        .map(|arg| {
            let name = arg.get_id().to_string();
            let help = arg.get_long_help().or_else(|| arg.get_help());
            let choices: Vec<_> =
                arg.get_possible_values().iter().map(PossibleValue::get_name).map(str::to_owned).collect();
            let values = arg.get_value_names().unwrap_or_default().iter().map(ToString::to_string);
            SettingDescription {
                description: help.map(ToString::to_string).unwrap_or_default(),
                value_format: if choices.is_empty() { values.collect() } else { choices.join("|") },
                default: defaults.get(&name).and_then(display_value).unwrap_or_default(),
                applies_immediately: LIVE.contains(&name.as_str()),
                name,
            }
        })
        .collect();
    all.sort_by(|one, other| one.name.cmp(&other.name));
    all
}

/// Whether it is a cluster setting.
pub fn is_cluster_setting(name: &str) -> bool {
    LIVE.contains(&name) || NEEDS_RESTART.contains(&name)
}

/// Parses the texts. Each value is parsed separately, so that an error can name its setting.
pub fn parse(texts: &SettingValues) -> Result<Settings, ClusterSettingError> {
    let mut settings = Settings::default();
    for (name, text) in texts {
        if !is_cluster_setting(name) {
            let known = known_names();
            if known.contains(name) {
                return Err(ClusterSettingError::NodeSetting(name.clone()));
            }
            return Err(ClusterSettingError::Unknown {
                name: name.clone(),
                nearest: file::nearest(name, &known),
            });
        }
        let value = match text.parse::<u64>() {
            Ok(number) => Value::from(number),
            Err(_) => Value::from(text.as_str()),
        };
        let alone = Mapping::from_iter([(Value::from(name.as_str()), value)]);
        let one = serde_yaml::from_value::<Settings>(Value::Mapping(alone));
        settings =
            settings.or(one.map_err(|source| ClusterSettingError::Value { name: name.clone(), source })?);
    }
    Ok(settings)
}

/// Checks that the settings are valid together, on a node without settings of its own.
pub fn check(texts: &SettingValues) -> Result<(), ClusterSettingError> {
    let node = Settings { data: Some("/".into()), name: Some("any".to_owned()), ..Settings::default() };
    validate(node.or(parse(texts)?), &AnyMachine)?;
    Ok(())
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
    let own_settings = to_values(own).into_keys();
    own_settings.filter(|name| is_cluster_setting(name) && name != SECURITY).collect()
}

/// The node's own settings, completed by those of the cluster.
pub fn merge(own: Settings, cluster: Settings) -> Settings {
    Settings { security: cluster.security.or(own.security), ..own }.or(cluster)
}

/// The configuration that the node would have after a restart with the current cluster settings.
pub fn config_after_restart(
    running: &NodeConfig,
    own: &Settings,
    cluster: &SettingValues,
    machine: &dyn Machine,
) -> Result<NodeConfig, ClusterSettingError> {
    let node = filter_settings(&Settings::from(running), |name| !is_cluster_setting(name))?;
    let own_settings = filter_settings(own, is_cluster_setting)?;
    Ok(validate(node.or(merge(own_settings, parse(cluster)?)), machine)?)
}

/// The cluster settings, present or past, whose change requires a restart of the node.
pub fn pending_restart(running: &NodeConfig, next: &NodeConfig, named: &BTreeSet<&String>) -> Vec<String> {
    let (running, next) = (to_values(&Settings::from(running)), to_values(&Settings::from(next)));
    let at_start = named.iter().filter(|name| NEEDS_RESTART.contains(&name.as_str()));
    at_start.filter(|name| running.get(**name) != next.get(**name)).map(|name| (*name).clone()).collect()
}

/// The settings whose names pass the filter.
fn filter_settings(settings: &Settings, wanted: impl Fn(&str) -> bool) -> Result<Settings, ConfigError> {
    let mut all = serde_yaml::to_value(settings).map_err(ConfigError::Unprintable)?;
    if let Value::Mapping(all) = &mut all {
        all.retain(|name, _| name.as_str().is_some_and(&wanted));
    }
    serde_yaml::from_value(all).map_err(ConfigError::Unprintable)
}

/// All settings that have a value, as texts.
fn to_values(settings: &Settings) -> SettingValues {
    let Ok(Value::Mapping(all)) = serde_yaml::to_value(settings) else { return SettingValues::new() };
    let said = all.into_iter().filter(|(_, value)| !value.is_null());
    said.filter_map(|(name, value)| {
        Some((name.as_str()?.to_owned(), serde_yaml::to_string(&value).ok()?.trim_end().to_owned()))
    })
    .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn given(settings: &[(&str, &str)]) -> SettingValues {
        settings.iter().map(|(name, text)| ((*name).to_owned(), (*text).to_owned())).collect()
    }

    #[test]
    fn each_setting_belongs_to_the_cluster_or_to_a_node() {
        let own = "advertise_grpc advertise_http advertise_peer advertise_redis_cluster backup_credentials certificates data \
                   election_timeout_max election_timeout_min encryption_key exit_with_parent heartbeat_interval host join listen_grpc listen_http \
                   listen_peer listen_redis listen_redis_cluster listen_text log_format name port_offset redis_socket \
                   shutdown_delay zone";
        let mut all: Vec<_> = own.split(' ').chain(LIVE).chain(NEEDS_RESTART).map(str::to_owned).collect();
        all.sort();
        let mut known = known_names();
        known.sort();
        assert_eq!(all, known);
        let described = descriptions();
        assert_eq!(described.len(), LIVE.len() + NEEDS_RESTART.len());
        assert!(
            described
                .iter()
                .all(|setting| !setting.description.is_empty() && !setting.value_format.is_empty())
        );
        let compression = described.iter().find(|setting| setting.name == "compression").unwrap();
        assert_eq!(
            (compression.value_format.as_str(), compression.default.as_str()),
            ("none|lz4|zstd", "lz4")
        );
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
    fn every_default_is_a_valid_value() {
        let defaults = descriptions().into_iter().filter(|setting| !setting.default.is_empty());
        check(&defaults.map(|setting| (setting.name, setting.default)).collect()).unwrap();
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
        assert_eq!((next.limits.scan_page_items, next.connections.max_connections), (5, 9));
        assert_eq!((next.observability.slow_operation, next.security), (None, SecurityMode::Required));
        assert_eq!(next.listen, running.listen, "the port offset is added only once");
        let named = cluster.keys().collect();
        assert_eq!(pending_restart(&running, &next, &named), ["max_connections"]);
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
