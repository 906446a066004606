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
//! Each setting is one field of [`Settings`]. Its flag, variable, name in the file and help text
//! are derived from that field. The rest of the node uses only [`NodeConfig`].

use std::borrow::Cow;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use backup_store::{Retention, Schedule, StoreUrl};
use clap::{Args as _, CommandFactory, FromArgMatches, Parser};
use state_machine::access::SecurityMode;

pub use address::{Address, BadAddress};
pub use allowed_hosts::{AllowedHosts, BadHost};
pub use byte_size::{BadByteSize, ByteSize};
use cluster_settings::{CachedSettings, ClusterSettingError};
pub use cors_origins::{BadOrigin, CorsOrigins};
pub use listen_address::{BadListenAddress, ListenAddress};
pub use memory::{MEMTABLE_COUNT, MemoryBudget};
pub use or_off::{BadOrOff, OrOff};
pub use otlp_endpoint::{BadOtlpEndpoint, OtlpEndpoint};
pub use ratio::{BadRatio, Ratio};
pub use settings::{Compression, LogFormat, Settings};
pub use switch::{BadSwitch, Switch};
pub use time_span::{BadTimeSpan, TimeSpan};
pub use validate::{Machine, ThisMachine, validate};

mod address;
mod allowed_hosts;
mod byte_size;
pub mod cluster_settings;
mod control_groups;
mod cors_origins;
mod file;
mod listen_address;
mod memory;
mod memory_limit;
mod or_off;
mod otlp_endpoint;
pub mod processor_limit;
mod ratio;
mod settings;
mod switch;
mod time_span;
mod validate;
mod yaml_scalar;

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
Sizes are whole bytes or have a unit (64KiB, 8MiB, 1GB). Times always have a unit (250ms, 10s, 5m).";

/// The action that a command line requests.
#[derive(Debug)]
pub enum Action {
    /// Run the node.
    Serve(Box<Configured>),
    /// Print this text and exit.
    Print(String),
}

/// A node's configuration and its sources.
#[derive(Debug)]
pub struct Configured {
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

/// The complete, validated configuration of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeConfig {
    /// The data folder.
    pub data: PathBuf,
    /// The name of the node.
    pub name: String,
    /// The availability zone; empty: unknown.
    pub zone: String,
    /// The physical machine; empty: no other node shares it.
    pub host: String,
    /// Listen addresses.
    pub listen: Listen,
    /// Advertised addresses.
    pub advertise: Advertised,
    /// gRPC addresses of nodes of the cluster to join.
    pub join: Vec<Address>,
    /// Whether clients need TLS and a user. It changes while the node runs.
    pub security: SecurityMode,
    /// The folder with the certificates.
    pub certificates: PathBuf,
    /// The file with the key of the data folder. None: the folder is not encrypted.
    pub encryption_key: Option<PathBuf>,
    /// Origins that CORS allows to use the REST API.
    pub cors_origins: CorsOrigins,
    /// Allowed `Host` names of HTTP requests, in addition to the node's own names.
    pub allowed_hosts: AllowedHosts,
    /// Heartbeat and election timing.
    pub timing: Timing,
    /// Size limits of requests.
    pub limits: Limits,
    /// Limits of client connections.
    pub connections: ConnectionLimits,
    /// Disk and memory.
    pub storage: Storage,
    /// Backups.
    pub backup: Backup,
    /// Logging.
    pub logging: Logging,
    /// The slow operation log and tracing.
    pub observability: Observability,
    /// Worker threads; 0: one for each core.
    pub worker_threads: u16,
    /// How long clients are served after the node has begun to shut down.
    pub shutdown_delay: Duration,
    /// Whether the node exits when its standard input is closed.
    pub exit_with_parent: bool,
}

/// Listen addresses. Port 0 selects any free port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listen {
    /// For applications.
    pub grpc: SocketAddr,
    /// For the other nodes.
    pub peer: SocketAddr,
    /// For REST, probes and metrics.
    pub http: SocketAddr,
    /// For Redis clients without cluster mode; none: off.
    pub redis: Option<SocketAddr>,
    /// For Redis clients in cluster mode; none: off.
    pub redis_cluster: Option<SocketAddr>,
    /// For the text protocol; none: off.
    pub text: Option<SocketAddr>,
    /// A Unix socket for Redis clients on this machine.
    pub redis_socket: PathBuf,
}

/// Advertised addresses. [`Address::bound_to`] replaces port 0 once the listener is bound.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Advertised {
    /// For applications.
    pub grpc: Address,
    /// For the other nodes.
    pub peer: Address,
    /// For REST, probes and metrics.
    pub http: Address,
    /// For Redis clients in cluster mode; none: that listener is off.
    pub redis_cluster: Option<Address>,
}

/// Heartbeat and election timing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timing {
    /// The interval between heartbeats.
    pub heartbeat_interval: Duration,
    /// The shortest election delay after the leader lease has expired; at least two heartbeats.
    pub election_timeout_min: Duration,
    /// The longest election delay, and the duration of the leader lease.
    pub election_timeout_max: Duration,
    /// An unused partition hibernates after this time.
    pub hibernate_after: Duration,
}

/// Size limits of requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// The maximum key length.
    pub max_key_bytes: usize,
    /// The maximum value length.
    pub max_value_bytes: usize,
    /// The maximum number of operations in a batch or transaction.
    pub max_batch_operations: usize,
    /// The maximum size of a batch or transaction. It is large enough for any single write.
    pub max_batch_bytes: usize,
    /// The maximum total size of pending writes on the node. It is large enough for any batch.
    pub max_pending_write_bytes: usize,
    /// The maximum number of items on a page of a scan.
    pub scan_page_items: usize,
    /// A page of a scan ends with the first item that makes it exceed this size.
    pub scan_page_bytes: usize,
}

/// Limits of client connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ConnectionLimits {
    /// The maximum number of open connections. Redis and text connections share one limit.
    pub max_connections: usize,
    /// The maximum memory for the buffered requests and responses of all connections.
    pub max_connection_bytes: usize,
    /// An idle Redis or text connection is closed after this time; 0: never.
    pub connection_idle_timeout: Duration,
}

/// Disk and memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Storage {
    /// The memory that the sizes here and in [`Limits`] are parts of. None: they were set
    /// individually, or exceed the memory limit.
    pub memory: Option<usize>,
    /// Writes are rejected while less than this percentage of the disk is free; 0: never.
    pub min_free_disk_percent: u8,
    /// The read caches: the block cache and, with one eighth of it, the cache of single items.
    pub block_cache_bytes: usize,
    /// The size of one memtable. There are up to four.
    pub write_buffer_bytes: usize,
    /// The same for the log.
    pub raft_log_buffer_bytes: usize,
    /// The size of the Raft entry cache.
    pub raft_entry_cache_bytes: usize,
    /// The compression of SST files.
    pub compression: Compression,
    /// Bits per key in Bloom filters; 0: no filters.
    pub bloom_bits: u8,
    /// Whether SST files are memory-mapped.
    pub memory_mapped_reads: bool,
    /// The rate limit of flushes and compactions; 0: none.
    pub background_bytes_per_second: u64,
    /// The rate limit of sent Raft snapshots; 0: none.
    pub snapshot_bytes_per_second: u64,
    /// The time between two scrubs; none: they only run on request.
    pub scrub_interval: Option<Duration>,
}

/// Backups.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Backup {
    /// The store of the cluster's backups; none: off.
    pub store: Option<StoreUrl>,
    /// The name of the cluster in the store; none: it has only its id.
    pub name: Option<String>,
    /// When backups start; none: only on request.
    pub schedule: Option<Schedule>,
    /// When restore tests start; none: only on request.
    pub test_schedule: Option<Schedule>,
    /// Which backups are kept; none: all.
    pub keep: Option<Retention>,
    /// The folder with the credentials of stores; none: they come from the environment.
    pub credentials: Option<PathBuf>,
    /// Whether the data folder is encrypted. Backups have their own key.
    pub is_data_encrypted: bool,
}

/// Logging.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Logging {
    /// The format of a log line.
    pub format: LogFormat,
    /// Levels by module, in the syntax of tracing's `EnvFilter`.
    pub filter: String,
}

/// The slow operation log and tracing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Observability {
    /// Operations that take at least this long are logged; none: off.
    pub slow_operation: Option<Duration>,
    /// The export of traces; none: off.
    pub tracing: Option<Tracing>,
}

/// The export of traces.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tracing {
    /// The collector.
    pub endpoint: OtlpEndpoint,
    /// The sampling ratio of operations that do not belong to a trace yet.
    pub sampling: Ratio,
}

/// An invalid configuration.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The file cannot be read.
    #[error("cannot read the configuration file {path}: {source}", path = path.display())]
    Unreadable {
        /// Which file.
        path: PathBuf,
        /// Why not.
        source: io::Error,
    },
    /// The file is not YAML.
    #[error("{path}: {source}", path = path.display())]
    Malformed {
        /// Which file.
        path: PathBuf,
        /// What is wrong, and where in the file.
        source: serde_yaml::Error,
    },
    /// The value of a setting in the file is invalid.
    #[error("{path}: {name}: {source}", path = path.display())]
    BadValue {
        /// Which file.
        path: PathBuf,
        /// The setting.
        name: String,
        /// What is wrong with its value.
        source: serde_yaml::Error,
    },
    /// The file is YAML but not a list of settings.
    #[error("{path} is not a list of settings: write one `name: value` per line, such as `name: node-1`", path = path.display())]
    NotSettings {
        /// Which file.
        path: PathBuf,
    },
    /// The file contains an unknown setting.
    #[error("{path}: there is no setting {name:?}{hint}", path = path.display(), hint = did_you_mean(nearest.as_deref()))]
    UnknownName {
        /// Which file.
        path: PathBuf,
        /// The unknown name.
        name: String,
        /// The most similar known name.
        nearest: Option<String>,
    },
    /// No data folder is configured.
    #[error(
        "no data folder is configured: use --data DIR, TRILITH_DATA, or `data:` in the configuration file"
    )]
    NoDataFolder,
    /// The value of a setting is invalid, alone or in combination with others.
    #[error("{name}: {reason}")]
    Invalid {
        /// The setting.
        name: &'static str,
        /// The reason.
        reason: String,
    },
    /// The configuration cannot be written as YAML, because it contains a path that is not UTF-8.
    #[error("cannot print the configuration: {0}")]
    Unprintable(serde_yaml::Error),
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
        let matches = command().try_get_matches().unwrap_or_else(|error| without_secrets(error).exit());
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
        let kept = own.data.as_deref().map(CachedSettings::read).unwrap_or_default();
        let configured = Configured { create: self.create, ..Configured::new(own, kept, machine)? };
        if self.create && !configured.config.join.is_empty() {
            let reason = "the node cannot create a cluster and join another one: remove --create or join";
            return Err(ConfigError::Invalid { name: "create", reason: reason.to_owned() });
        }
        if self.print_config {
            let settings = Settings::from(&configured.config);
            return Ok(Action::Print(serde_yaml::to_string(&settings).map_err(ConfigError::Unprintable)?));
        }
        Ok(Action::Serve(Box::new(configured)))
    }
}

impl Configured {
    /// Cluster settings that conflict with the node's own are ignored, so a change of the cluster
    /// settings never keeps a node from starting.
    fn new(own: Settings, kept: CachedSettings, machine: &dyn Machine) -> Result<Self, ConfigError> {
        let with_cluster = |cluster| Ok(validate(cluster_settings::merge(own.clone(), cluster), machine)?);
        let (config, left_out) = match cluster_settings::parse(&kept.settings).and_then(with_cluster) {
            Ok(config) => (config, None),
            Err(error) => {
                let mut config = validate(own.clone(), machine)?;
                config.security = kept.security().unwrap_or(config.security);
                (config, Some(error))
            }
        };
        Ok(Self { config, node_settings: own, cached: kept, cluster_settings_error: left_out, create: false })
    }
}

impl NodeConfig {
    /// The number of replicas that this node can hold; none: its memory has no limit.
    pub fn max_replicas(&self) -> Option<u32> {
        self.storage.memory.map(|_| MemoryBudget::from(self).max_replicas())
    }
}

impl From<&NodeConfig> for MemoryBudget {
    /// The memory budget of this configuration.
    fn from(config: &NodeConfig) -> Self {
        let size = |bytes: usize| ByteSize(bytes as u64);
        Self {
            block_cache: size(config.storage.block_cache_bytes),
            write_buffer: size(config.storage.write_buffer_bytes),
            log_buffer: size(config.storage.raft_log_buffer_bytes),
            raft_entry_cache: size(config.storage.raft_entry_cache_bytes),
            pending_writes: size(config.limits.max_pending_write_bytes),
            connections: size(config.connections.max_connection_bytes),
            replicas: Self::replicas_of(config.storage.memory.map(size)),
        }
    }
}

impl From<&NodeConfig> for Settings {
    /// The settings that produce exactly this configuration on any machine.
    fn from(config: &NodeConfig) -> Self {
        let size = |bytes: usize| Some(ByteSize(bytes as u64));
        let count = |count: usize| Some(u32::try_from(count).unwrap_or(u32::MAX));
        let optional_listener = |listen: Option<SocketAddr>| Some(listen.map(ListenAddress).into());
        let tracing = config.observability.tracing.as_ref();
        Self {
            data: Some(config.data.clone()),
            name: Some(config.name.clone()),
            zone: Some(config.zone.clone()),
            host: Some(config.host.clone()),
            listen_grpc: Some(ListenAddress(config.listen.grpc)),
            listen_peer: Some(ListenAddress(config.listen.peer)),
            listen_http: Some(ListenAddress(config.listen.http)),
            listen_redis: optional_listener(config.listen.redis),
            listen_redis_cluster: optional_listener(config.listen.redis_cluster),
            listen_text: optional_listener(config.listen.text),
            security: Some(config.security),
            certificates: Some(config.certificates.clone()),
            encryption_key: config.encryption_key.clone(),
            redis_socket: Some(config.listen.redis_socket.clone()),
            advertise_grpc: Some(config.advertise.grpc.clone()),
            advertise_peer: Some(config.advertise.peer.clone()),
            advertise_http: Some(config.advertise.http.clone()),
            advertise_redis_cluster: config.advertise.redis_cluster.clone(),
            // The ports above include the offset already.
            port_offset: Some(0),
            join: Some(config.join.clone()),
            cors_origins: Some(config.cors_origins.names()),
            allowed_hosts: Some(config.allowed_hosts.names().to_vec()),
            heartbeat_interval: Some(config.timing.heartbeat_interval.into()),
            election_timeout_min: Some(config.timing.election_timeout_min.into()),
            election_timeout_max: Some(config.timing.election_timeout_max.into()),
            hibernate_after: Some(config.timing.hibernate_after.into()),
            max_key_bytes: size(config.limits.max_key_bytes),
            max_value_bytes: size(config.limits.max_value_bytes),
            max_batch_operations: count(config.limits.max_batch_operations),
            max_batch_bytes: size(config.limits.max_batch_bytes),
            max_pending_write_bytes: size(config.limits.max_pending_write_bytes),
            scan_page_items: count(config.limits.scan_page_items),
            scan_page_bytes: size(config.limits.scan_page_bytes),
            max_connections: count(config.connections.max_connections),
            max_connection_bytes: size(config.connections.max_connection_bytes),
            connection_idle_timeout: Some(config.connections.connection_idle_timeout.into()),
            memory: Some(config.storage.memory.map(|memory| ByteSize(memory as u64)).into()),
            min_free_disk_percent: Some(config.storage.min_free_disk_percent),
            block_cache_bytes: size(config.storage.block_cache_bytes),
            write_buffer_bytes: size(config.storage.write_buffer_bytes),
            raft_log_buffer_bytes: size(config.storage.raft_log_buffer_bytes),
            raft_entry_cache_bytes: size(config.storage.raft_entry_cache_bytes),
            compression: Some(config.storage.compression),
            bloom_bits: Some(config.storage.bloom_bits),
            memory_mapped_reads: Some(config.storage.memory_mapped_reads.into()),
            background_bytes_per_second: Some(ByteSize(config.storage.background_bytes_per_second)),
            snapshot_bytes_per_second: Some(ByteSize(config.storage.snapshot_bytes_per_second)),
            scrub_interval: Some(config.storage.scrub_interval.map(TimeSpan::from).into()),
            backup_store: Some(config.backup.store.clone().into()),
            backup_schedule: Some(config.backup.schedule.clone().into()),
            backup_test_schedule: Some(config.backup.test_schedule.clone().into()),
            backup_name: Some(config.backup.name.clone().into()),
            backup_keep: Some(config.backup.keep.into()),
            backup_credentials: config.backup.credentials.clone(),
            log_format: Some(config.logging.format),
            log_level: Some(config.logging.filter.clone()),
            slow_operation: Some(config.observability.slow_operation.map(TimeSpan::from).into()),
            otlp_endpoint: Some(tracing.map(|tracing| tracing.endpoint.clone()).into()),
            otlp_sampling_ratio: tracing
                .map(|tracing| tracing.sampling)
                .or(Self::defaults().otlp_sampling_ratio),
            worker_threads: Some(config.worker_threads),
            shutdown_delay: Some(config.shutdown_delay.into()),
            exit_with_parent: Some(config.exit_with_parent),
        }
    }
}

/// The clap command with the defaults in its help texts. The defaults are defined only in
/// [`Settings::defaults`]: clap would treat its own defaults as values that the user gave.
fn command() -> clap::Command {
    let defaults = serde_yaml::to_value(Settings::defaults()).unwrap_or_default();
    CommandLine::command().mut_args(|arg| {
        let default = defaults.get(arg.get_id().as_str()).and_then(display_value);
        match (default, arg.get_help().map(ToString::to_string)) {
            (Some(default), Some(help)) => arg.help(format!("{help} [default: {default}]")),
            _ => arg,
        }
    })
}

fn display_value(default: &serde_yaml::Value) -> Option<String> {
    use serde_yaml::Value;
    match default {
        Value::String(text) if !text.is_empty() => Some(text.clone()),
        Value::Number(number) => Some(number.to_string()),
        _ => None,
    }
}

/// The names of all settings.
fn known_names() -> Vec<String> {
    let command = Settings::augment_args(clap::Command::new("settings"));
    command.get_arguments().map(|arg| arg.get_id().to_string()).collect()
}

fn did_you_mean(nearest: Option<&str>) -> String {
    nearest.map(|name| format!("; did you mean {name:?}?")).unwrap_or_default()
}
