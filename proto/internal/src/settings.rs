//! The table of the settings of a node. Flags, `TRILITH_*` variables, the settings file, `--help`, cluster
//! settings and the fields of the node's configuration are all derived from it. The operator reads from it
//! which changes need no restart.

/// Where a setting can be set, and when a change applies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    /// Only on each node: its identity and addresses, and the election timing, which must be the same on all
    /// nodes at any time.
    Node,
    /// Also for the cluster. Nodes apply it at their next start.
    Restart,
    /// Also for the cluster. Running nodes apply it at once.
    Live,
}

/// Passes all settings to a macro, in the groups of `--help`. A row has the help text, the scope, the name, the
/// format and the default. A setting without a default is required, or derived from the machine or from other
/// settings. The formats are in `storage-node/runtime/src/config/formats.rs`.
#[macro_export]
macro_rules! settings {
    ($consumer:ident) => {
        $consumer! {
            Identity {
                /// The data folder. It is created if it does not exist, and always belongs to the same node.
                Node data: Folder;
                /// The name of this node, unique in its cluster. Default: the host name.
                Node name: Name;
                /// The availability zone of this node. Replicas of a partition are spread over zones.
                Node zone: Name = "";
                /// The physical machine of this node, if several nodes share one. Replicas of a partition are
                /// spread over machines. Empty: no other node shares it.
                Node host: Name = "";
            }
            Network {
                /// The listen address for applications and `trilith`. Clients are not authenticated, so the
                /// default is reachable only from this machine. 0.0.0.0:7400 listens on all addresses.
                Node listen_grpc: ListenAddress = "127.0.0.1:7400";
                /// The listen address for other nodes. They must be able to reach it.
                Node listen_peer: ListenAddress = "127.0.0.1:7401";
                /// The listen address for REST, /livez, /readyz and /metrics.
                Node listen_http: ListenAddress = "127.0.0.1:7402";
                /// The listen address for Redis clients without cluster mode. It serves all keys.
                Node listen_redis: OrOff<ListenAddress> = "127.0.0.1:6379";
                /// The listen address for Redis clients in cluster mode. It redirects them to the leader of a
                /// key's partition, and serves only the table `default`.
                Node listen_redis_cluster: OrOff<ListenAddress> = "127.0.0.1:6380";
                /// The listen address for the text protocol (`PUT|key|value`).
                Node listen_text: OrOff<ListenAddress> = "127.0.0.1:7403";
                /// Whether clients need TLS and a user: `open`, `offered` or `required`. Once the cluster has
                /// this setting, its value applies to all nodes.
                Live security: SecurityMode = "open";
                /// Whether clients may authenticate without TLS although `security` is `required`. Their
                /// secrets and data are then readable on the network. Nodes still use TLS with each other.
                Live plaintext_clients: Switch = "off";
                /// The folder with the certificates, as `trilith cert` creates it. Changed files are loaded
                /// without a restart. Default: `certificates` in the data folder.
                Node certificates: Folder;
                /// The Unix socket for Redis clients on this machine. Only the user who runs the node can
                /// access it. Default: `redis.sock` in the data folder.
                Node redis_socket: File;
                /// The gRPC address that clients and other nodes connect to. Default: the listen address, or
                /// the host name if the node listens on all addresses.
                Node advertise_grpc: Address;
                /// The address that other nodes use to reach this one. Default: as for gRPC.
                Node advertise_peer: Address;
                /// The HTTP address that clients connect to. Default: as for gRPC.
                Node advertise_http: Address;
                /// The address in redirects to this node for Redis clients in cluster mode. Default: as for
                /// gRPC.
                Node advertise_redis_cluster: OrOff<Address>;
                /// This number is added to every listen port, so that several nodes can share a machine.
                Node port_offset: u16 = "0";
                /// gRPC addresses of nodes of the cluster to join at startup, tried in turn. If the cluster
                /// requires TLS, use peer addresses. A node that already belongs to a cluster ignores them.
                Node join: Addresses = "";
                /// Origins of web pages that may use the REST API, such as `https://shop.example`; `*`: any.
                /// Default: only the node's own origin.
                Restart cors_origins: CorsOrigins = "";
                /// Allowed host names for the HTTP port, such as `kv.example.com`, or `.example.com` for a
                /// whole domain. `*` allows any name, which makes DNS rebinding attacks possible. IP
                /// addresses, names without a dot, `.localhost`, `.svc` and the node's own names are always
                /// allowed.
                Restart allowed_hosts: AllowedHosts = "";
            }
            Timing {
                /// The interval between heartbeats of a leader.
                Node heartbeat_interval: Time = "100ms";
                /// The minimum election delay. A follower starts an election when the leader lease
                /// (`election_timeout_max`) has expired and a random delay between this and
                /// `election_timeout_max` has passed. Must be at least twice the heartbeat interval, so that a
                /// single lost heartbeat does not cause an election.
                Node election_timeout_min: Time = "250ms";
                /// The maximum election delay, and the duration of the leader lease. A restarted node does not
                /// vote for this long.
                Node election_timeout_max: Time = "400ms";
                /// A partition hibernates after it was unused for this long. It then sends almost no
                /// heartbeats until it is used again or the node of its leader fails.
                Restart hibernate_after: Time = "5s";
            }
            Limits {
                /// The maximum length of a key.
                Restart max_key_bytes: Size = "4KiB";
                /// The maximum length of a value.
                Restart max_value_bytes: Size = "8MiB";
                /// The maximum number of operations in a batch or transaction.
                Restart max_batch_operations: usize = "1000";
                /// The maximum size of a batch or transaction.
                Restart max_batch_bytes: Size = "16MiB";
                /// The maximum total size of pending writes on this node. Further writes are rejected at once
                /// with a retry hint. Default: a part of `memory`, or 64MiB.
                Restart max_pending_write_bytes: Size;
                /// The maximum number of items on a page of a scan.
                Restart scan_page_items: usize = "10000";
                /// The maximum size of a page of a scan, unless it has a single item. gRPC has at most 3MiB.
                Restart scan_page_bytes: Size = "4MiB";
                /// The maximum number of open connections of all clients. One user gets three quarters of
                /// them for one protocol. Further connections get an error. The default is at most four
                /// for each 3 MiB of `memory`.
                Restart max_connections: usize = "10000";
                /// The maximum memory for the requests and unread responses of all ports. One user gets at
                /// most three quarters of it on one port. Default: a part of `memory`, or 512MiB.
                Restart max_connection_bytes: Size;
                /// An idle Redis or text connection is closed after this time. 0s: never.
                Restart connection_idle_timeout: Time = "0s";
                /// Whether Redis clients may run Lua scripts.
                Live scripts: Switch = "on";
                /// The keyspace notifications that subscribers get, with the flags of Redis. `CONFIG SET
                /// notify-keyspace-events` changes it too.
                Live notify_keyspace_events: OrOff<EventFlags> = "AKE";
            }
            Storage {
                /// The memory limit of this node. All caches and buffers whose size is not set individually
                /// get a part of it, and it determines the number of replicas that the node can hold.
                /// Default: the memory limit of the container or control group, or else its memory request,
                /// or else a quarter of the machine's memory. off: each has a fixed default size, and
                /// replicas are not limited.
                Restart memory: OrOff<Size>;
                /// Writes to partitions with a replica on this node are rejected while less than this
                /// percentage of its disk is free. Reads and deletes continue. Small disks need more free
                /// space for compactions: 20 % of 1 GiB, 9 % of 10 GiB. 0: never.
                Live min_free_disk_percent: Percent = "5";
                /// The size of the read caches: the block cache, a cache of single items, and the order cache
                /// for short ranges. Default: the rest of `memory`, or 256MiB.
                Restart block_cache_bytes: Size;
                /// The size of one RocksDB memtable, shared by all partitions. There are up to four: one
                /// active, and three that wait to be flushed. Default: a part of `memory`, or 128MiB. On
                /// disks smaller than 32 GiB, at most 1/512 of the disk.
                Restart write_buffer_bytes: Size;
                /// One quarter of the memory for Raft log entries that are not purged yet. Entries that do not
                /// fit are kept only in files. Default: a part of `memory`, or 64MiB. At most 1/64 of the disk.
                Restart raft_log_buffer_bytes: Size;
                /// The size of the Raft entry cache, shared by all partitions. Default: a part of `memory`, or
                /// 256MiB.
                Restart raft_entry_cache_bytes: Size;
                /// The compression of SST files below the two uppermost levels. Applies to new files.
                Restart compression: Compression = "lz4";
                /// Bits per key in the Bloom filters of SST files. 0: no filters. Applies to new files.
                Restart bloom_bits: u8 = "10";
                /// A file with a key that encrypts the data folder: one line, as `openssl rand -base64 32`
                /// prints it. Only new nodes can be encrypted. To replace the key, write the new one above it
                /// and restart.
                Node encryption_key: OrOff<File> = "off";
                /// Whether SST files are memory-mapped, instead of being read with system calls. Encrypted
                /// files never are.
                Restart memory_mapped_reads: Switch = "off";
                /// The rate limit of flushes and compactions, per second. 0: none.
                Restart background_bytes_per_second: Rate = "0";
                /// The rate limit of Raft snapshots that this node sends, per second. 0: none.
                Live snapshot_bytes_per_second: Rate = "200MiB";
                /// Who balances the cluster. auto: it splits, merges and moves partitions by itself. manual: it
                /// splits and merges them, and `trilith rebalance --apply` or the operator starts the moves.
                /// off: it splits only partitions that are too large, and merges only quiet ones.
                Live rebalance: RebalanceMode = "auto";
                /// The time between two scrubs. A scrub verifies the files of all nodes, and compares all
                /// replicas.
                Live scrub_interval: OrOff<Time> = "14d";
            }
            Backups {
                /// The store of backups: a folder that all nodes share (`file:///folder`), or an object store
                /// (`s3://bucket/folder`, `gs://…`, `az://…`). `trilith backup store` sets it, and checks that
                /// all nodes can use it.
                Live backup_store: OrOff<StoreUrl> = "off";
                /// When backups start: the five fields of cron, and optionally a time zone, such as `0 3 * * *
                /// Europe/Berlin`. The default time zone is UTC.
                Live backup_schedule: OrOff<Schedule> = "off";
                /// When restore tests start, in the same format. Each restores the newest backup into hidden
                /// tables, and compares them with it.
                Live backup_test_schedule: OrOff<Schedule> = "off";
                /// Which backups are kept, such as `last=7,weekly=4,monthly=12`. Each rule keeps the newest
                /// backups, or the newest one of each of the last days, weeks or months that have one. The
                /// others are deleted after the next successful backup. Off: all are kept.
                Live backup_keep: OrOff<Retention> = "off";
                /// The name of the cluster in its backups. Give a cluster the name of the one that it
                /// replaces: a restore then takes the last of them. The operator sets it to `NAMESPACE/NAME`.
                Live backup_name: OrOff<Name> = "off";
                /// A folder with the credentials of object stores, and optionally with the key that encrypts
                /// backups: one file for each value, such as `aws_access_key_id`. Changed files apply without a
                /// restart. Off: the environment, or the identity of the machine.
                Node backup_credentials: OrOff<Folder> = "off";
            }
            Process {
                /// The format of log lines on standard error. `auto` is human-readable on a terminal and JSON
                /// otherwise.
                Node log_format: LogFormat = "auto";
                /// The log level: error, warn, info, debug or trace. It can be set by module, such as
                /// `info,raft=debug`.
                // openraft logs every step, and a warning for every request that a peer does not answer. Its
                // module `raft` logs the errors that it returns, also those of a replica that was stopped on purpose.
                Live log_level: Filter = "info,openraft=error,openraft::raft=off";
                /// Operations that take at least this long are logged, with the time spent in each step.
                Live slow_operation: OrOff<Time> = "500ms";
                /// The OpenTelemetry collector that receives traces, with OTLP over gRPC.
                Restart otlp_endpoint: OrOff<OtlpEndpoint> = "off";
                /// The sampling ratio from 0 to 1, for operations whose caller sends no trace context. For the
                /// others, the caller decides.
                Restart otlp_sampling_ratio: Ratio = "0.01";
                /// The number of worker threads. 0: one for each core, up to one for each 64 MiB of memory.
                Restart worker_threads: u16 = "0";
                /// How long the node serves clients after SIGTERM while `/readyz` already fails, so that load
                /// balancers stop sending connections to it. Set it if a load balancer checks `/readyz`, to at
                /// most 30s. 0s: the node closes its connections as soon as its leaders are transferred.
                Node shutdown_delay: Time = "0s";
                /// Exit when standard input is closed, so that the node does not outlive the process that
                /// started it.
                Node exit_with_parent: Flag = "false";
            }
        }
    };
}

macro_rules! scopes {
    ($($group:ident { $($(#[$doc:meta])* $scope:ident $name:ident: $format:ty $(= $default:literal)?;)* })*) => {
        /// None: there is no such setting.
        pub fn scope_of(name: &str) -> Option<Scope> {
            match name {
                $($(stringify!($name) => Some(Scope::$scope),)*)*
                _ => None,
            }
        }
    };
}

settings!(scopes);
