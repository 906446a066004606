//! The state of the cluster settings on this node.

use std::collections::BTreeSet;

use internal::SettingsReport;
use parking_lot::Mutex;
use runtime::config::cluster_settings::{self, CachedSettings};
use runtime::config::{LiveConfig, NodeConfig, Settings, ThisMachine};
use runtime::observability::logging::Levels;
use state_machine::access::SecurityMode;

/// The settings at the start of the node, for comparison with the cluster settings.
#[derive(Debug, Default)]
pub struct StartupSettings {
    /// The node's own settings, which take precedence.
    pub node_settings: Settings,
    /// The cluster settings at the start.
    pub cached: CachedSettings,
    /// Changes the log level.
    pub levels: Levels,
}

/// The state of the cluster settings on this node.
#[derive(Debug)]
pub struct SharedSettings {
    at_start: StartupSettings,
    report: Mutex<SettingsReport>,
    pub live: LiveConfig,
}

impl SharedSettings {
    /// Creates the state at the start of a node.
    pub fn new(at_start: StartupSettings, config: &NodeConfig) -> Self {
        let overridden = cluster_settings::overridden(&at_start.node_settings).into_iter().collect();
        let report = SettingsReport { overridden, pending_restart: Vec::new() };
        Self { at_start, report: Mutex::new(report), live: LiveConfig::new(config.clone()) }
    }

    /// Which cluster settings the node overrides, and which need a restart.
    pub fn report(&self) -> SettingsReport {
        self.report.lock().clone()
    }

    /// The cluster settings at the start.
    pub fn cached_at_start(&self) -> &CachedSettings {
        &self.at_start.cached
    }

    /// Changes the log level.
    pub fn set_log_filter(&self, filter: &str) {
        self.at_start.levels.set(filter);
    }

    /// The security mode in the node's own settings.
    pub fn own_security(&self) -> Option<SecurityMode> {
        self.at_start.node_settings.security
    }

    /// The configuration with new cluster settings. Also records which of them need a restart.
    pub fn update(
        &self,
        running: &NodeConfig,
        cached: &CachedSettings,
    ) -> Result<NodeConfig, cluster_settings::ClusterSettingError> {
        let next = cluster_settings::config_after_restart(
            running,
            &self.at_start.node_settings,
            &cached.settings,
            &ThisMachine,
        )?;
        let named: BTreeSet<_> = cached.settings.keys().chain(self.at_start.cached.settings.keys()).collect();
        self.report.lock().pending_restart = cluster_settings::pending_restart(running, &next, &named);
        Ok(next)
    }
}
