//! The settings as the user gives them. Every setting is optional in each source.

use std::path::PathBuf;
use std::time::Duration;

use backup_store::{Retention, Schedule, StoreUrl};
use clap::{Args, ValueEnum};
use serde::{Deserialize, Deserializer, Serialize};
use state_machine::access::SecurityMode;

use super::address::Address;
use super::byte_size::ByteSize;
use super::listen_address::ListenAddress;
use super::or_off::OrOff;
use super::otlp_endpoint::OtlpEndpoint;
use super::ratio::Ratio;
use super::switch::Switch;
use super::time_span::TimeSpan;

/// Reads a list, or a text with commas as on the command line. A `KVCluster` manifest has only
/// texts.
fn listed<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Vec<String>>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged, expecting = "expected a list, or a comma-separated text")]
    enum Given {
        List(Vec<String>),
        Text(String),
    }
    Ok(Option::deserialize(from)?.map(|given| match given {
        Given::List(list) => list,
        Given::Text(text) => {
            text.split(',').map(str::trim).filter(|part| !part.is_empty()).map(str::to_owned).collect()
        }
    }))
}

/// All settings. The flag, the `TRILITH_*` variable and the name in a file are derived from the
/// field name, and `--help` shows the doc comment.
#[derive(Debug, Clone, Default, PartialEq, Args, Serialize, Deserialize)]
#[serde(default)]
pub struct Settings {
    /// The data folder. It is created if it does not exist, and always belongs to the same node.
    #[arg(long, env = "TRILITH_DATA", value_name = "DIR", help_heading = "Identity")]
    pub data: Option<PathBuf>,
    /// The name of this node, unique in its cluster. Default: the host name.
    #[arg(long, env = "TRILITH_NAME", value_name = "NAME", help_heading = "Identity")]
    pub name: Option<String>,
    /// The availability zone of this node. Replicas of a partition are spread over zones.
    #[arg(long, env = "TRILITH_ZONE", value_name = "ZONE", help_heading = "Identity")]
    pub zone: Option<String>,
    /// The physical machine of this node, if several nodes share one. Replicas of a partition are
    /// spread over machines. Empty: no other node shares it.
    #[arg(long, env = "TRILITH_HOST", value_name = "HOST", help_heading = "Identity")]
    pub host: Option<String>,

    /// The listen address for applications and `trilith`. Clients are not authenticated, so the
    /// default is reachable only from this machine. 0.0.0.0:7400 listens on all addresses.
    #[arg(long, env = "TRILITH_LISTEN_GRPC", value_name = "IP:PORT", help_heading = "Network")]
    pub listen_grpc: Option<ListenAddress>,
    /// The listen address for other nodes. They must be able to reach it.
    #[arg(long, env = "TRILITH_LISTEN_PEER", value_name = "IP:PORT", help_heading = "Network")]
    pub listen_peer: Option<ListenAddress>,
    /// The listen address for REST, /livez, /readyz and /metrics.
    #[arg(long, env = "TRILITH_LISTEN_HTTP", value_name = "IP:PORT", help_heading = "Network")]
    pub listen_http: Option<ListenAddress>,
    /// The listen address for Redis clients without cluster mode. It serves all keys.
    #[arg(long, env = "TRILITH_LISTEN_REDIS", value_name = "IP:PORT|off", help_heading = "Network")]
    pub listen_redis: Option<OrOff<ListenAddress>>,
    /// The listen address for Redis clients in cluster mode. It redirects them to the leader of a
    /// key's partition, and serves only the table `default`.
    #[arg(long, env = "TRILITH_LISTEN_REDIS_CLUSTER", value_name = "IP:PORT|off", help_heading = "Network")]
    pub listen_redis_cluster: Option<OrOff<ListenAddress>>,
    /// The listen address for the text protocol (`PUT|key|value`).
    #[arg(long, env = "TRILITH_LISTEN_TEXT", value_name = "IP:PORT|off", help_heading = "Network")]
    pub listen_text: Option<OrOff<ListenAddress>>,
    /// Whether clients need TLS and a user: `open`, `offered` or `required`. Once the cluster has this
    /// setting, its value applies to all nodes.
    #[arg(long, env = "TRILITH_SECURITY", value_name = "MODE", help_heading = "Network")]
    pub security: Option<SecurityMode>,
    /// The folder with the certificates, as `trilith cert` creates it. Changed files are loaded
    /// without a restart. Default: `certificates` in the data folder.
    #[arg(long, env = "TRILITH_CERTIFICATES", value_name = "DIR", help_heading = "Network")]
    pub certificates: Option<PathBuf>,
    /// The Unix socket for Redis clients on this machine. Only the user who runs the node can access
    /// it. Default: `redis.sock` in the data folder.
    #[arg(long, env = "TRILITH_REDIS_SOCKET", value_name = "PATH", help_heading = "Network")]
    pub redis_socket: Option<PathBuf>,
    /// The gRPC address that clients and other nodes connect to. Default: the listen address, or
    /// the host name if the node listens on all addresses.
    #[arg(long, env = "TRILITH_ADVERTISE_GRPC", value_name = "HOST:PORT", help_heading = "Network")]
    pub advertise_grpc: Option<Address>,
    /// The address that other nodes use to reach this one. Default: as for gRPC.
    #[arg(long, env = "TRILITH_ADVERTISE_PEER", value_name = "HOST:PORT", help_heading = "Network")]
    pub advertise_peer: Option<Address>,
    /// The HTTP address that clients connect to. Default: as for gRPC.
    #[arg(long, env = "TRILITH_ADVERTISE_HTTP", value_name = "HOST:PORT", help_heading = "Network")]
    pub advertise_http: Option<Address>,
    /// The address in redirects to this node for Redis clients in cluster mode. Default: as for
    /// gRPC.
    #[arg(long, env = "TRILITH_ADVERTISE_REDIS_CLUSTER", value_name = "HOST:PORT", help_heading = "Network")]
    pub advertise_redis_cluster: Option<Address>,
    /// This number is added to every listen port, so that several nodes can share a machine.
    #[arg(long, env = "TRILITH_PORT_OFFSET", value_name = "N", help_heading = "Network")]
    pub port_offset: Option<u16>,
    /// gRPC addresses of nodes of the cluster to join at startup, tried in turn. If the cluster
    /// requires TLS, use peer addresses. A node that already belongs to a cluster ignores them.
    #[arg(
        long,
        env = "TRILITH_JOIN",
        value_name = "HOST:PORT,…",
        value_delimiter = ',',
        help_heading = "Network"
    )]
    pub join: Option<Vec<Address>>,
    /// Origins of web pages that may use the REST API, such as `https://shop.example`; `*`: any.
    /// Default: only the node's own origin.
    #[arg(
        long,
        env = "TRILITH_CORS_ORIGINS",
        value_name = "ORIGIN,…",
        value_delimiter = ',',
        help_heading = "Network"
    )]
    #[serde(deserialize_with = "listed")]
    pub cors_origins: Option<Vec<String>>,
    /// Allowed host names for the HTTP port, such as `kv.example.com`, or `.example.com` for a
    /// whole domain. `*` allows any name, which makes DNS rebinding attacks possible. IP addresses,
    /// names without a dot, `.localhost`, `.svc` and the node's own names are always allowed.
    #[arg(
        long,
        env = "TRILITH_ALLOWED_HOSTS",
        value_name = "HOST,…",
        value_delimiter = ',',
        help_heading = "Network"
    )]
    #[serde(deserialize_with = "listed")]
    pub allowed_hosts: Option<Vec<String>>,

    /// The interval between heartbeats of a leader.
    #[arg(long, env = "TRILITH_HEARTBEAT_INTERVAL", value_name = "TIME", help_heading = "Timing")]
    pub heartbeat_interval: Option<TimeSpan>,
    /// The minimum election delay. A follower starts an election when the leader lease
    /// (`election_timeout_max`) has expired and a random delay between this and
    /// `election_timeout_max` has passed. Must be at least twice the heartbeat interval, so that a
    /// single lost heartbeat does not cause an election.
    #[arg(long, env = "TRILITH_ELECTION_TIMEOUT_MIN", value_name = "TIME", help_heading = "Timing")]
    pub election_timeout_min: Option<TimeSpan>,
    /// The maximum election delay, and the duration of the leader lease. A restarted node does not
    /// vote for this long.
    #[arg(long, env = "TRILITH_ELECTION_TIMEOUT_MAX", value_name = "TIME", help_heading = "Timing")]
    pub election_timeout_max: Option<TimeSpan>,
    /// A partition hibernates after it was unused for this long. It then sends no heartbeats until
    /// it is used again or the node of its leader fails.
    #[arg(long, env = "TRILITH_HIBERNATE_AFTER", value_name = "TIME", help_heading = "Timing")]
    pub hibernate_after: Option<TimeSpan>,

    /// The maximum length of a key.
    #[arg(long, env = "TRILITH_MAX_KEY_BYTES", value_name = "SIZE", help_heading = "Limits")]
    pub max_key_bytes: Option<ByteSize>,
    /// The maximum length of a value.
    #[arg(long, env = "TRILITH_MAX_VALUE_BYTES", value_name = "SIZE", help_heading = "Limits")]
    pub max_value_bytes: Option<ByteSize>,
    /// The maximum number of operations in a batch or transaction.
    #[arg(long, env = "TRILITH_MAX_BATCH_OPERATIONS", value_name = "N", help_heading = "Limits")]
    pub max_batch_operations: Option<u32>,
    /// The maximum size of a batch or transaction.
    #[arg(long, env = "TRILITH_MAX_BATCH_BYTES", value_name = "SIZE", help_heading = "Limits")]
    pub max_batch_bytes: Option<ByteSize>,
    /// The maximum total size of pending writes on this node. Further writes are rejected at
    /// once with a retry hint. Default: a part of `memory`, or 64MiB.
    #[arg(long, env = "TRILITH_MAX_PENDING_WRITE_BYTES", value_name = "SIZE", help_heading = "Limits")]
    pub max_pending_write_bytes: Option<ByteSize>,
    /// The maximum number of items on a page of a scan.
    #[arg(long, env = "TRILITH_SCAN_PAGE_ITEMS", value_name = "N", help_heading = "Limits")]
    pub scan_page_items: Option<u32>,
    /// A page of a scan ends with the first item that makes it exceed this size.
    #[arg(long, env = "TRILITH_SCAN_PAGE_BYTES", value_name = "SIZE", help_heading = "Limits")]
    pub scan_page_bytes: Option<ByteSize>,

    /// The maximum number of open connections. Redis and text clients share one limit; gRPC and
    /// HTTP have one each, so that health probes are always served. Further connections are closed
    /// with an error. The default is at most two for each MiB of `memory`.
    #[arg(long, env = "TRILITH_MAX_CONNECTIONS", value_name = "N", help_heading = "Limits")]
    pub max_connections: Option<u32>,
    /// The maximum memory for requests and unread responses. Redis and text clients
    /// share one limit, and a connection that exceeds it is closed. HTTP and gRPC each have a limit
    /// of the same size; a request that exceeds it is rejected. Default: a
    /// part of `memory`, or 256MiB.
    #[arg(long, env = "TRILITH_MAX_CONNECTION_BYTES", value_name = "SIZE", help_heading = "Limits")]
    pub max_connection_bytes: Option<ByteSize>,
    /// An idle Redis or text connection is closed after this time. 0s: never.
    #[arg(long, env = "TRILITH_CONNECTION_IDLE_TIMEOUT", value_name = "TIME", help_heading = "Limits")]
    pub connection_idle_timeout: Option<TimeSpan>,

    /// The memory limit of this node. All caches and buffers whose size is not set individually get
    /// a part of it, and it determines the number of replicas that the node can hold. Default: the
    /// memory limit of the container or control group, or else its memory request, or else a quarter
    /// of the machine's memory. off: each has a fixed default size, and replicas are not limited.
    #[arg(long, env = "TRILITH_MEMORY", value_name = "SIZE|off", help_heading = "Storage")]
    pub memory: Option<OrOff<ByteSize>>,
    /// Writes to partitions with a replica on this node are rejected while less than this
    /// percentage of its disk is free. Reads and deletes continue. Small disks need more free space
    /// for compactions: 20 % of 1 GiB, 9 % of 10 GiB. 0: never.
    #[arg(long, env = "TRILITH_MIN_FREE_DISK_PERCENT", value_name = "PERCENT", help_heading = "Storage")]
    pub min_free_disk_percent: Option<u8>,
    /// The size of the read caches: the block cache and, with one eighth of it, a cache of single
    /// items. Default: the rest of `memory`, or 256MiB.
    #[arg(long, env = "TRILITH_BLOCK_CACHE_BYTES", value_name = "SIZE", help_heading = "Storage")]
    pub block_cache_bytes: Option<ByteSize>,
    /// The size of one RocksDB memtable, shared by all partitions. There are up to four: one
    /// active, and three that wait to be flushed. Default: a part of `memory`, or 128MiB. On disks
    /// smaller than 32 GiB, at most 1/512 of the disk.
    #[arg(long, env = "TRILITH_WRITE_BUFFER_BYTES", value_name = "SIZE", help_heading = "Storage")]
    pub write_buffer_bytes: Option<ByteSize>,
    /// One quarter of the memory for Raft log entries that are not purged yet. Entries that do not
    /// fit are kept only in files. Default: a part of `memory`, or 64MiB. At most 1/64 of the disk.
    #[arg(long, env = "TRILITH_RAFT_LOG_BUFFER_BYTES", value_name = "SIZE", help_heading = "Storage")]
    pub raft_log_buffer_bytes: Option<ByteSize>,
    /// The size of the Raft entry cache, shared by all partitions. Default: a part of `memory`, or
    /// 256MiB.
    #[arg(long, env = "TRILITH_RAFT_ENTRY_CACHE_BYTES", value_name = "SIZE", help_heading = "Storage")]
    pub raft_entry_cache_bytes: Option<ByteSize>,
    /// The compression of SST files below the two uppermost levels. Applies to new files.
    #[arg(long, env = "TRILITH_COMPRESSION", value_enum, value_name = "HOW", help_heading = "Storage")]
    pub compression: Option<Compression>,
    /// Bits per key in the Bloom filters of SST files. 0: no filters. Applies to new files.
    #[arg(long, env = "TRILITH_BLOOM_BITS", value_name = "N", help_heading = "Storage")]
    pub bloom_bits: Option<u8>,
    /// A file with a key that encrypts the data folder: one line, as `openssl rand -base64 32` prints
    /// it. Only new nodes can be encrypted. To replace the key, write the new one above it and restart.
    #[arg(long, env = "TRILITH_ENCRYPTION_KEY", value_name = "FILE", help_heading = "Storage")]
    pub encryption_key: Option<PathBuf>,
    /// Whether SST files are memory-mapped, instead of being read with system calls. Encrypted files
    /// never are.
    #[arg(long, env = "TRILITH_MEMORY_MAPPED_READS", value_name = "on|off", help_heading = "Storage")]
    pub memory_mapped_reads: Option<Switch>,
    /// The rate limit of flushes and compactions, per second. 0: none.
    #[arg(long, env = "TRILITH_BACKGROUND_BYTES_PER_SECOND", value_name = "SIZE", help_heading = "Storage")]
    pub background_bytes_per_second: Option<ByteSize>,
    /// The rate limit of Raft snapshots that this node sends, per second. 0: none.
    #[arg(long, env = "TRILITH_SNAPSHOT_BYTES_PER_SECOND", value_name = "SIZE", help_heading = "Storage")]
    pub snapshot_bytes_per_second: Option<ByteSize>,
    /// The time between two scrubs. A scrub verifies the files of all nodes, and compares all replicas.
    #[arg(long, env = "TRILITH_SCRUB_INTERVAL", value_name = "TIME|off", help_heading = "Storage")]
    pub scrub_interval: Option<OrOff<TimeSpan>>,

    /// The store of backups: a folder that all nodes share (`file:///folder`), or an object store
    /// (`s3://bucket/folder`, `gs://…`, `az://…`). `trilith backup store` sets it, and checks that all
    /// nodes can use it.
    #[arg(long, env = "TRILITH_BACKUP_STORE", value_name = "URL|off", help_heading = "Storage")]
    pub backup_store: Option<OrOff<StoreUrl>>,
    /// When backups start: the five fields of cron, and optionally a time zone, such as
    /// `0 3 * * * Europe/Berlin`. The default time zone is UTC.
    #[arg(long, env = "TRILITH_BACKUP_SCHEDULE", value_name = "CRON|off", help_heading = "Storage")]
    pub backup_schedule: Option<OrOff<Schedule>>,
    /// When restore tests start, in the same format. Each restores the newest backup into hidden tables, and
    /// compares them with it.
    #[arg(long, env = "TRILITH_BACKUP_TEST_SCHEDULE", value_name = "CRON|off", help_heading = "Storage")]
    pub backup_test_schedule: Option<OrOff<Schedule>>,
    /// Which backups are kept, such as `last=7,weekly=4,monthly=12`. Each rule keeps the newest backups,
    /// or the newest one of each of the last days, weeks or months that have one. The others are deleted
    /// after the next successful backup. Off: all are kept.
    #[arg(long, env = "TRILITH_BACKUP_KEEP", value_name = "RULES|off", help_heading = "Storage")]
    pub backup_keep: Option<OrOff<Retention>>,
    /// The name of the cluster in its backups. Give a cluster the name of the one that it replaces: a
    /// restore then takes the last of them. The operator sets it to `NAMESPACE/NAME`.
    #[arg(long, env = "TRILITH_BACKUP_NAME", value_name = "NAME|off", help_heading = "Storage")]
    pub backup_name: Option<OrOff<String>>,
    /// A folder with the credentials of object stores, and optionally with the key that encrypts
    /// backups: one file for each value, such as `aws_access_key_id`. Changed files apply without a
    /// restart. Default: the environment, or the identity of the machine.
    #[arg(long, env = "TRILITH_BACKUP_CREDENTIALS", value_name = "DIR", help_heading = "Storage")]
    pub backup_credentials: Option<PathBuf>,

    /// The format of log lines on standard error. `auto` is human-readable on a terminal and JSON
    /// otherwise.
    #[arg(long, env = "TRILITH_LOG_FORMAT", value_enum, value_name = "FORMAT", help_heading = "Process")]
    pub log_format: Option<LogFormat>,
    /// The log level: error, warn, info, debug or trace. It can be set by module, such as
    /// `info,crate::raft=debug`.
    #[arg(long, env = "TRILITH_LOG_LEVEL", value_name = "FILTER", help_heading = "Process")]
    pub log_level: Option<String>,
    /// Operations that take at least this long are logged, with the time spent in each step.
    #[arg(long, env = "TRILITH_SLOW_OPERATION", value_name = "TIME|off", help_heading = "Process")]
    pub slow_operation: Option<OrOff<TimeSpan>>,
    /// The OpenTelemetry collector that receives traces, with OTLP over gRPC.
    #[arg(
        long,
        env = "TRILITH_OTLP_ENDPOINT",
        value_name = "http://HOST:PORT|off",
        help_heading = "Process"
    )]
    pub otlp_endpoint: Option<OrOff<OtlpEndpoint>>,
    /// The sampling ratio from 0 to 1, for operations whose caller sends no trace context. For the
    /// others, the caller decides.
    #[arg(long, env = "TRILITH_OTLP_SAMPLING_RATIO", value_name = "RATIO", help_heading = "Process")]
    pub otlp_sampling_ratio: Option<Ratio>,
    /// The number of worker threads. 0: one for each core.
    #[arg(long, env = "TRILITH_WORKER_THREADS", value_name = "N", help_heading = "Process")]
    pub worker_threads: Option<u16>,
    /// How long the node serves clients after SIGTERM while `/readyz` already fails, so that load
    /// balancers stop sending connections to it. Set it if a load balancer checks `/readyz`, to at
    /// most 30s. 0s: the node closes its connections as soon as its leaders are transferred.
    #[arg(long, env = "TRILITH_SHUTDOWN_DELAY", value_name = "TIME", help_heading = "Process")]
    pub shutdown_delay: Option<TimeSpan>,
    /// Exit when standard input is closed, so that the node does not outlive the process that
    /// started it.
    #[arg(
        long,
        env = "TRILITH_EXIT_WITH_PARENT",
        value_name = "BOOL",
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "true",
        help_heading = "Process"
    )]
    pub exit_with_parent: Option<bool>,
}

/// The format of log lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// Human-readable on a terminal, otherwise JSON.
    Auto,
    /// Human-readable.
    Human,
    /// One JSON object per line.
    Json,
}

/// The compression of SST files.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Compression {
    /// No compression.
    None,
    /// Fast compression.
    Lz4,
    /// Strong compression of the last level, which holds most of the data. Other levels use LZ4.
    Zstd,
}

impl Compression {
    /// The name in settings.
    pub fn name(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Lz4 => "lz4",
            Self::Zstd => "zstd",
        }
    }
}

impl Settings {
    /// The default values. A setting without a default is required, or derived from the machine or
    /// from other settings.
    pub fn defaults() -> Self {
        let loopback = |port: u16| Some(ListenAddress::loopback(port));
        let optional_listener = |port: u16| Some(OrOff::On(ListenAddress::loopback(port)));
        Self {
            zone: Some(String::new()),
            host: Some(String::new()),
            listen_grpc: loopback(7400),
            listen_peer: loopback(7401),
            listen_http: loopback(7402),
            listen_redis: optional_listener(6379),
            listen_redis_cluster: optional_listener(6380),
            listen_text: optional_listener(7403),
            security: Some(SecurityMode::Open),
            port_offset: Some(0),
            join: Some(Vec::new()),
            cors_origins: Some(Vec::new()),
            allowed_hosts: Some(Vec::new()),
            heartbeat_interval: Some(TimeSpan::from_millis(100)),
            election_timeout_min: Some(TimeSpan::from_millis(250)),
            election_timeout_max: Some(TimeSpan::from_millis(400)),
            hibernate_after: Some(TimeSpan::from_millis(5_000)),
            max_key_bytes: Some(ByteSize::kib(4)),
            max_value_bytes: Some(ByteSize::mib(8)),
            max_batch_operations: Some(1_000),
            max_batch_bytes: Some(ByteSize::mib(16)),
            scan_page_items: Some(10_000),
            scan_page_bytes: Some(ByteSize::mib(4)),
            max_connections: Some(10_000),
            connection_idle_timeout: Some(TimeSpan::from_millis(0)),
            min_free_disk_percent: Some(5),
            compression: Some(Compression::Lz4),
            bloom_bits: Some(10),
            memory_mapped_reads: Some(Switch::Off),
            background_bytes_per_second: Some(ByteSize(0)),
            snapshot_bytes_per_second: Some(ByteSize::mib(200)),
            scrub_interval: Some(OrOff::On(Duration::from_hours(14 * 24).into())),
            backup_store: Some(OrOff::Off),
            backup_schedule: Some(OrOff::Off),
            backup_test_schedule: Some(OrOff::Off),
            backup_keep: Some(OrOff::Off),
            backup_name: Some(OrOff::Off),
            log_format: Some(LogFormat::Auto),
            // openraft logs every step, and a warning for every request that a peer does not
            // answer, even if the peer has only not created its replica yet.
            log_level: Some("info,openraft=error".to_owned()),
            slow_operation: Some(OrOff::On(TimeSpan::from_millis(500))),
            otlp_endpoint: Some(OrOff::Off),
            otlp_sampling_ratio: Some(Ratio::percent(1)),
            worker_threads: Some(0),
            shutdown_delay: Some(TimeSpan::from_millis(0)),
            exit_with_parent: Some(false),
            data: None,
            name: None,
            advertise_grpc: None,
            advertise_peer: None,
            advertise_http: None,
            advertise_redis_cluster: None,
            redis_socket: None,
            certificates: None,
            backup_credentials: None,
            encryption_key: None,
            // Derived from the memory limit.
            memory: None,
            max_pending_write_bytes: None,
            max_connection_bytes: None,
            block_cache_bytes: None,
            write_buffer_bytes: None,
            raft_log_buffer_bytes: None,
            raft_entry_cache_bytes: None,
        }
    }

    /// These settings, with missing values taken from `others`.
    #[must_use]
    pub fn or(self, others: Self) -> Self {
        Self {
            data: self.data.or(others.data),
            name: self.name.or(others.name),
            zone: self.zone.or(others.zone),
            host: self.host.or(others.host),
            listen_grpc: self.listen_grpc.or(others.listen_grpc),
            listen_peer: self.listen_peer.or(others.listen_peer),
            listen_http: self.listen_http.or(others.listen_http),
            listen_redis: self.listen_redis.or(others.listen_redis),
            listen_redis_cluster: self.listen_redis_cluster.or(others.listen_redis_cluster),
            listen_text: self.listen_text.or(others.listen_text),
            security: self.security.or(others.security),
            certificates: self.certificates.or(others.certificates),
            encryption_key: self.encryption_key.or(others.encryption_key),
            redis_socket: self.redis_socket.or(others.redis_socket),
            advertise_grpc: self.advertise_grpc.or(others.advertise_grpc),
            advertise_peer: self.advertise_peer.or(others.advertise_peer),
            advertise_http: self.advertise_http.or(others.advertise_http),
            advertise_redis_cluster: self.advertise_redis_cluster.or(others.advertise_redis_cluster),
            port_offset: self.port_offset.or(others.port_offset),
            join: self.join.or(others.join),
            cors_origins: self.cors_origins.or(others.cors_origins),
            allowed_hosts: self.allowed_hosts.or(others.allowed_hosts),
            heartbeat_interval: self.heartbeat_interval.or(others.heartbeat_interval),
            election_timeout_min: self.election_timeout_min.or(others.election_timeout_min),
            election_timeout_max: self.election_timeout_max.or(others.election_timeout_max),
            hibernate_after: self.hibernate_after.or(others.hibernate_after),
            max_key_bytes: self.max_key_bytes.or(others.max_key_bytes),
            max_value_bytes: self.max_value_bytes.or(others.max_value_bytes),
            max_batch_operations: self.max_batch_operations.or(others.max_batch_operations),
            max_batch_bytes: self.max_batch_bytes.or(others.max_batch_bytes),
            max_pending_write_bytes: self.max_pending_write_bytes.or(others.max_pending_write_bytes),
            scan_page_items: self.scan_page_items.or(others.scan_page_items),
            scan_page_bytes: self.scan_page_bytes.or(others.scan_page_bytes),
            max_connections: self.max_connections.or(others.max_connections),
            max_connection_bytes: self.max_connection_bytes.or(others.max_connection_bytes),
            connection_idle_timeout: self.connection_idle_timeout.or(others.connection_idle_timeout),
            memory: self.memory.or(others.memory),
            min_free_disk_percent: self.min_free_disk_percent.or(others.min_free_disk_percent),
            block_cache_bytes: self.block_cache_bytes.or(others.block_cache_bytes),
            write_buffer_bytes: self.write_buffer_bytes.or(others.write_buffer_bytes),
            raft_log_buffer_bytes: self.raft_log_buffer_bytes.or(others.raft_log_buffer_bytes),
            raft_entry_cache_bytes: self.raft_entry_cache_bytes.or(others.raft_entry_cache_bytes),
            compression: self.compression.or(others.compression),
            bloom_bits: self.bloom_bits.or(others.bloom_bits),
            memory_mapped_reads: self.memory_mapped_reads.or(others.memory_mapped_reads),
            background_bytes_per_second: self
                .background_bytes_per_second
                .or(others.background_bytes_per_second),
            snapshot_bytes_per_second: self.snapshot_bytes_per_second.or(others.snapshot_bytes_per_second),
            scrub_interval: self.scrub_interval.or(others.scrub_interval),
            backup_store: self.backup_store.or(others.backup_store),
            backup_schedule: self.backup_schedule.or(others.backup_schedule),
            backup_test_schedule: self.backup_test_schedule.or(others.backup_test_schedule),
            backup_keep: self.backup_keep.or(others.backup_keep),
            backup_name: self.backup_name.or(others.backup_name),
            backup_credentials: self.backup_credentials.or(others.backup_credentials),
            log_format: self.log_format.or(others.log_format),
            log_level: self.log_level.or(others.log_level),
            slow_operation: self.slow_operation.or(others.slow_operation),
            otlp_endpoint: self.otlp_endpoint.or(others.otlp_endpoint),
            otlp_sampling_ratio: self.otlp_sampling_ratio.or(others.otlp_sampling_ratio),
            worker_threads: self.worker_threads.or(others.worker_threads),
            shutdown_delay: self.shutdown_delay.or(others.shutdown_delay),
            exit_with_parent: self.exit_with_parent.or(others.exit_with_parent),
        }
    }
}
