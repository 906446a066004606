//! Node configuration.
//!
//! ```text
//!     flags ──▶ TRILITH_* variables ──▶ YAML file ──▶ cluster settings ──▶ defaults
//!                (settings.rs, file.rs)                (cluster_settings.rs)
//!                        │ the first source that has a value wins
//!                        ▼
//!                    validate.rs ──▶ NodeConfig, always valid
//! ```
//!
//! Each setting is one row of the table in `internal::settings`. The rest of the node uses only [`NodeConfig`],
//! and reads live settings through [`LiveConfig`].

use std::borrow::Cow;
use std::path::PathBuf;
use std::sync::Arc;

use clap::{CommandFactory, FromArgMatches, Parser};
use parking_lot::RwLock;
use units::ByteSize;

pub use address::Address;
pub use allowed_hosts::AllowedHosts;
use cluster_settings::{CachedSettings, ClusterSettingError};
pub use cors_origins::CorsOrigins;
pub(crate) use formats::LogFormat;
pub use formats::{Compression, Format, RebalanceMode};
pub use memory::{MEMTABLE_COUNT, MemoryBudget};
pub(crate) use otlp_endpoint::OtlpEndpoint;
pub(crate) use ratio::Ratio;
pub(crate) use settings::Declaration;
pub use settings::{DECLARATIONS, NodeConfig, Settings};
pub use validate::{MAX_KEY_SIZE, Machine, ThisMachine, validate};

mod address;
mod allowed_hosts;
pub mod cluster_settings;
mod control_groups;
mod cors_origins;
mod file;
mod formats;
mod memory;
mod memory_limit;
mod otlp_endpoint;
pub mod processor_limit;
mod ratio;
mod settings;
mod validate;

#[cfg(test)]
mod tests;

/// The socket in the data folder over which the owner of the node may do everything. So no mistake
/// with users or certificates locks the owner out.
pub const ADMIN_SOCKET: &str = "admin.sock";
/// The socket in the data folder for Redis clients.
pub const REDIS_SOCKET: &str = "redis.sock";

/// A storage node of a Trilith cluster.
///
/// With an empty data folder, the node waits until it creates a cluster (`--create`, `trilith cluster
/// init`) or joins one (`--join`, `trilith cluster join`). With existing data, it rejoins its cluster.
/// `trilith dev` starts several nodes on one machine.
#[derive(Debug, Parser)]
#[command(name = "trilith-node", version, after_help = PRECEDENCE)]
pub struct CommandLine {
    /// A YAML file with settings. The names are those of the flags, with `_` instead of `-`.
    #[arg(long, env = "TRILITH_CONFIG", value_name = "FILE")]
    config: Option<PathBuf>,
    /// Prints the effective settings as such a file, and exits.
    #[arg(long)]
    print_config: bool,
    /// Creates a cluster with the table `default`, if the data folder is empty. Once three nodes have
    /// joined it, the table gets three replicas.
    #[arg(long)]
    create: bool,
    #[command(flatten)]
    settings: Settings,
}

const PRECEDENCE: &str = "Precedence: flag, environment variable, file, cluster setting (`trilith config`), default.\n\n\
Sizes are whole bytes or have a unit (64KiB, 8MiB, 1GB). Times always have a unit (250ms, 10s, 1h30m, 14d).";

/// The action that a command line requests.
#[derive(Debug)]
pub enum Action {
    /// Run the node.
    Serve(Box<LoadedConfig>),
    /// Print this text and exit.
    Print(String),
}

/// A node's configuration and its sources.
#[derive(Debug)]
pub struct LoadedConfig {
    /// The effective configuration.
    pub config: NodeConfig,
    /// The node's own settings: flags, variables and file.
    pub node_settings: Settings,
    /// The cluster settings that this node last received.
    pub cached: CachedSettings,
    /// Set if the cluster settings conflict with the node's own. They are then ignored.
    pub cluster_settings_error: Option<ClusterSettingError>,
    /// Whether the node creates a cluster if its data folder is empty.
    pub create: bool,
}

/// The configuration of a running node, with the current values of its live settings. Clones share it.
#[derive(Debug, Clone)]
pub struct LiveConfig(Arc<RwLock<Arc<NodeConfig>>>);

/// An invalid configuration.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The file cannot be read, or is invalid.
    #[error("{path}: {reason}", path = path.display())]
    File { path: PathBuf, reason: String },
    #[error(
        "no data folder is configured: use --data DIR, TRILITH_DATA, or `data:` in the configuration file"
    )]
    NoDataFolder,
    /// The value of a setting is invalid, alone or in combination with others.
    #[error("{name}: {reason}")]
    Invalid {
        /// The setting.
        name: &'static str,
        reason: String,
    },
}

/// Hides the secrets in the arguments that an error quotes.
fn without_secrets(error: clap::Error) -> clap::Error {
    match proto::redact::redact(&error.to_string()) {
        Cow::Owned(text) if error.use_stderr() => {
            clap::Error::raw(error.kind(), text.trim_start_matches("error: "))
        }
        _ => error,
    }
}

impl CommandLine {
    /// Parses the command line and the environment variables of this process. Exits the process for
    /// `--help`, `--version` and usage errors.
    pub fn from_process() -> Self {
        let matches = Self::command().try_get_matches().unwrap_or_else(|error| without_secrets(error).exit());
        let mut line = Self::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
        let socket = line.settings.redis_socket.take();
        line.settings.redis_socket =
            socket.or_else(|| std::env::var_os("TRILITH_RESP_SOCKET").map(PathBuf::from));
        line
    }

    /// Reads and validates all settings.
    pub fn resolve(self, machine: &dyn Machine) -> Result<Action, ConfigError> {
        let file = match &self.config {
            Some(path) => file::read(path)?,
            None => Settings::default(),
        };
        let own = self.settings.or(file);
        let cached = own.data.as_deref().map_or_default(CachedSettings::read);
        let configured = LoadedConfig { create: self.create, ..LoadedConfig::new(own, cached, machine)? };
        if self.create && !configured.config.join.is_empty() {
            let reason = "the node cannot create a cluster and join another one: remove --create or join";
            return Err(ConfigError::Invalid { name: "create", reason: reason.to_owned() });
        }
        if self.print_config {
            return Ok(Action::Print(file::print(&Settings::from(&configured.config))));
        }
        Ok(Action::Serve(Box::new(configured)))
    }
}

impl LoadedConfig {
    /// Cluster settings that conflict with the node's own are ignored, so a change of the cluster
    /// settings never keeps a node from starting.
    fn new(own: Settings, cached: CachedSettings, machine: &dyn Machine) -> Result<Self, ConfigError> {
        let with_cluster = |cluster| Ok(validate(cluster_settings::merge(own.clone(), cluster), machine)?);
        let (config, left_out) = match cluster_settings::parse(&cached.settings).and_then(with_cluster) {
            Ok(config) => (config, None),
            Err(error) => {
                let mut config = validate(own.clone(), machine)?;
                config.security = cached.security().unwrap_or(config.security);
                (config, Some(error))
            }
        };
        Ok(Self { config, node_settings: own, cached, cluster_settings_error: left_out, create: false })
    }
}

impl LiveConfig {
    pub fn new(config: NodeConfig) -> Self {
        Self(Arc::new(RwLock::new(Arc::new(config))))
    }

    pub fn get(&self) -> Arc<NodeConfig> {
        Arc::clone(&self.0.read())
    }

    /// Applies the live settings of a configuration. The others stay as they were at the start.
    pub fn update(&self, next: NodeConfig) {
        Arc::make_mut(&mut self.0.write()).adopt_live(next);
    }

    /// For tests.
    pub fn with_defaults() -> Self {
        Self::new(cluster_settings::check(&[].into()).expect("the defaults are valid"))
    }
}

impl NodeConfig {
    /// The number of replicas that this node can hold; none: its memory has no limit.
    pub fn max_replicas(&self) -> Option<u32> {
        self.memory.map(|_| MemoryBudget::from(self).max_replicas())
    }
}

impl From<&NodeConfig> for MemoryBudget {
    /// The memory budget of this configuration.
    fn from(config: &NodeConfig) -> Self {
        let size = |bytes: usize| ByteSize(bytes as u64);
        let sizes = memory::MemoryOverrides {
            block_cache: Some(size(config.block_cache_bytes)),
            write_buffer: Some(size(config.write_buffer_bytes)),
            log_buffer: Some(size(config.raft_log_buffer_bytes)),
            raft_entry_cache: Some(size(config.raft_entry_cache_bytes)),
            pending_writes: Some(size(config.max_pending_write_bytes)),
            requests: Some(size(config.max_connection_bytes)),
        };
        match config.memory {
            Some(memory) => Self::divide(size(memory), &sizes, size(config.max_batch_bytes)),
            None => Self::without_limit(&sizes),
        }
    }
}
