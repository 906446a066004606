//! Validation: turns settings into a [`NodeConfig`] that is always valid.

use std::net::{SocketAddr, ToSocketAddrs};
use std::time::Duration;

use storage::{divide_memory, storage};
use tracing_subscriber::EnvFilter;

use super::memory::MIN_CONNECTION_MEMORY;
use super::memory_limit;
use super::{
    Address, Advertised, AllowedHosts, Backup, ByteSize, ConfigError, ConnectionLimits, CorsOrigins, Limits,
    Listen, ListenAddress, Logging, NodeConfig, Observability, OrOff, OtlpEndpoint, REDIS_SOCKET, Ratio,
    Settings, TimeSpan, Timing, Tracing,
};

mod storage;

/// The maximum size of a command, including keys and values. A message between nodes has at most 20
/// MiB, and the rest of the message needs space too.
const MAX_COMMAND_SIZE: ByteSize = ByteSize::mib(18);
/// Several copies of a key are in memory while an operation on it runs.
const MAX_KEY_SIZE: ByteSize = ByteSize::kib(64);
/// Kubernetes and systemd kill the process a minute after SIGTERM. It needs the rest of the time to
/// transfer leaders, finish requests and flush its data.
const MAX_SHUTDOWN_DELAY: TimeSpan = TimeSpan::from_millis(30_000);
/// The maximum length of a DNS name.
const MAX_NAME_LEN: usize = 253;
/// By default, each connection limit allows one connection for this much memory. A connection has buffers
/// that `max_connection_bytes` does not count.
const MEMORY_PER_CONNECTION: ByteSize = ByteSize::kib(512);

/// Properties of the machine that affect the configuration.
pub trait Machine {
    /// The host name, if there is one.
    fn host_name(&self) -> Option<String>;
    /// Whether the name resolves to an address that other machines can reach.
    fn is_reachable(&self, host: &str) -> bool;
    /// The memory limit of this process in bytes, if there is one.
    fn memory_limit(&self) -> Option<u64>;
    /// The memory in bytes that this process should use without a limit, if that is known.
    fn default_memory(&self) -> Option<u64>;
}

/// The machine that this process runs on.
#[derive(Debug, Clone, Copy, Default)]
pub struct ThisMachine;

impl Machine for ThisMachine {
    fn host_name(&self) -> Option<String> {
        let name = std::fs::read_to_string("/proc/sys/kernel/hostname").ok()?;
        let name = name.trim();
        (!name.is_empty()).then(|| name.to_owned())
    }

    fn is_reachable(&self, host: &str) -> bool {
        (host, 0).to_socket_addrs().is_ok_and(|mut found| found.any(|address| !address.ip().is_loopback()))
    }

    fn memory_limit(&self) -> Option<u64> {
        memory_limit::of_this_process()
    }

    fn default_memory(&self) -> Option<u64> {
        memory_limit::default_memory()
    }
}

/// Checks the settings, and derives missing ones from the others and from the machine.
pub fn validate(given: Settings, machine: &dyn Machine) -> Result<NodeConfig, ConfigError> {
    let has_connection_limit = given.max_connections.is_some();
    let (mut given, memory) = divide_memory(given.or(Settings::defaults()), machine)?;
    if let Some(memory) = memory.filter(|_| !has_connection_limit) {
        let fitting = u32::try_from(memory.0 / MEMORY_PER_CONNECTION.0).unwrap_or(u32::MAX);
        given.max_connections = given.max_connections.map(|default| default.min(fitting));
    }
    let limits = limits(&given)?;
    let storage = storage(&given, memory)?;
    let data = given.data.filter(|folder| !folder.as_os_str().is_empty()).ok_or(ConfigError::NoDataFolder)?;
    let encryption_key = given.encryption_key.filter(|file| !file.as_os_str().is_empty());
    let redis_socket = given.redis_socket.filter(|path| !path.as_os_str().is_empty());
    let listen = Listen {
        grpc: with_port_offset("listen_grpc", given.listen_grpc, given.port_offset)?,
        peer: with_port_offset("listen_peer", given.listen_peer, given.port_offset)?,
        http: with_port_offset("listen_http", given.listen_http, given.port_offset)?,
        redis: optional_with_port_offset("listen_redis", given.listen_redis, given.port_offset)?,
        redis_cluster: optional_with_port_offset(
            "listen_redis_cluster",
            given.listen_redis_cluster,
            given.port_offset,
        )?,
        text: optional_with_port_offset("listen_text", given.listen_text, given.port_offset)?,
        redis_socket: redis_socket.unwrap_or_else(|| data.join(REDIS_SOCKET)),
    };
    check_distinct(&listen)?;
    let advertise = Advertised {
        grpc: advertised_address("advertise_grpc", given.advertise_grpc, listen.grpc, machine)?,
        peer: advertised_address("advertise_peer", given.advertise_peer, listen.peer, machine)?,
        http: advertised_address("advertise_http", given.advertise_http, listen.http, machine)?,
        redis_cluster: match listen.redis_cluster {
            None => None,
            Some(at) => Some(advertised_address(
                "advertise_redis_cluster",
                given.advertise_redis_cluster,
                at,
                machine,
            )?),
        },
    };
    Ok(NodeConfig {
        security: required("security", given.security)?,
        certificates: given.certificates.unwrap_or_else(|| data.join("certificates")),
        encryption_key: encryption_key.clone(),
        data,
        name: name(given.name, machine)?,
        zone: required("zone", given.zone)?,
        host: required("host", given.host)?,
        listen,
        advertise,
        join: required("join", given.join)?,
        cors_origins: CorsOrigins::parse(&required("cors_origins", given.cors_origins)?)
            .map_err(|error| invalid("cors_origins", error.to_string()))?,
        allowed_hosts: AllowedHosts::parse(&required("allowed_hosts", given.allowed_hosts)?)
            .map_err(|error| invalid("allowed_hosts", error.to_string()))?,
        timing: timing(
            given.heartbeat_interval,
            given.election_timeout_min,
            given.election_timeout_max,
            given.hibernate_after,
        )?,
        limits,
        connections: ConnectionLimits {
            max_connections: count("max_connections", given.max_connections)?,
            max_connection_bytes: at_least(
                "max_connection_bytes",
                given.max_connection_bytes,
                MIN_CONNECTION_MEMORY,
                "one request of the largest size must fit",
            )?
            .as_usize(),
            connection_idle_timeout: required("connection_idle_timeout", given.connection_idle_timeout)?
                .duration(),
        },
        storage,
        backup: Backup {
            store: required("backup_store", given.backup_store)?.on(),
            schedule: required("backup_schedule", given.backup_schedule)?.on(),
            test_schedule: required("backup_test_schedule", given.backup_test_schedule)?.on(),
            keep: required("backup_keep", given.backup_keep)?.on(),
            name: required("backup_name", given.backup_name)?.on(),
            credentials: given.backup_credentials,
            is_data_encrypted: encryption_key.is_some(),
        },
        logging: Logging {
            format: required("log_format", given.log_format)?,
            filter: filter(required("log_level", given.log_level)?)?,
        },
        observability: Observability {
            slow_operation: slow_operation(given.slow_operation)?,
            tracing: tracing(given.otlp_endpoint, given.otlp_sampling_ratio)?,
        },
        worker_threads: required("worker_threads", given.worker_threads)?,
        shutdown_delay: shutdown_delay(given.shutdown_delay)?,
        exit_with_parent: required("exit_with_parent", given.exit_with_parent)?,
    })
}

fn limits(given: &Settings) -> Result<Limits, ConfigError> {
    let key = at_least("max_key_bytes", given.max_key_bytes, ByteSize(1), "a key has at least one byte")?;
    if key > MAX_KEY_SIZE {
        return Err(invalid("max_key_bytes", format!("{key} is more than the maximum of {MAX_KEY_SIZE}")));
    }
    let value = required("max_value_bytes", given.max_value_bytes)?;
    let item = ByteSize(key.0.saturating_add(value.0));
    let batch = at_least(
        "max_batch_bytes",
        given.max_batch_bytes,
        item,
        "the longest key and value must fit into a batch",
    )?;
    if batch > MAX_COMMAND_SIZE {
        let reason =
            format!("{batch} is more than {MAX_COMMAND_SIZE}, the maximum size of a message between nodes");
        return Err(invalid("max_batch_bytes", reason));
    }
    let page =
        at_least("scan_page_bytes", given.scan_page_bytes, ByteSize(1), "a page has at least one item")?;
    if page.0.saturating_add(item.0) > MAX_COMMAND_SIZE.0 {
        let reason =
            format!("{page} and an item of {item} exceed {MAX_COMMAND_SIZE}, the maximum size of a response");
        return Err(invalid("scan_page_bytes", reason));
    }
    Ok(Limits {
        max_key_bytes: key.as_usize(),
        max_value_bytes: value.as_usize(),
        max_batch_operations: count("max_batch_operations", given.max_batch_operations)?,
        max_batch_bytes: batch.as_usize(),
        max_pending_write_bytes: at_least(
            "max_pending_write_bytes",
            given.max_pending_write_bytes,
            batch,
            "the largest batch must fit",
        )?
        .as_usize(),
        scan_page_items: count("scan_page_items", given.scan_page_items)?,
        scan_page_bytes: page.as_usize(),
    })
}

fn timing(
    heartbeat: Option<TimeSpan>,
    shortest: Option<TimeSpan>,
    longest: Option<TimeSpan>,
    hibernate_after: Option<TimeSpan>,
) -> Result<Timing, ConfigError> {
    let heartbeat = required("heartbeat_interval", heartbeat)?;
    let shortest = required("election_timeout_min", shortest)?;
    let longest = required("election_timeout_max", longest)?;
    let least = TimeSpan::from_millis(10);
    if heartbeat < least {
        return Err(invalid("heartbeat_interval", format!("{heartbeat} is less than {least}")));
    }
    if shortest.duration() < heartbeat.duration().saturating_mul(2) {
        let reason = format!("{shortest} is less than twice the heartbeat interval of {heartbeat}");
        return Err(invalid("election_timeout_min", reason));
    }
    if longest <= shortest {
        let reason = format!(
            "{longest} is not more than election_timeout_min, {shortest}: split votes would be likely"
        );
        return Err(invalid("election_timeout_max", reason));
    }
    let hibernate_after = required("hibernate_after", hibernate_after)?;
    if hibernate_after <= longest {
        let reason = format!("{hibernate_after} is not more than election_timeout_max, {longest}");
        return Err(invalid("hibernate_after", reason));
    }
    Ok(Timing {
        hibernate_after: hibernate_after.duration(),
        heartbeat_interval: heartbeat.duration(),
        election_timeout_min: shortest.duration(),
        election_timeout_max: longest.duration(),
    })
}

fn with_port_offset(
    name: &'static str,
    listen: Option<ListenAddress>,
    offset: Option<u16>,
) -> Result<SocketAddr, ConfigError> {
    let ListenAddress(mut listen) = required(name, listen)?;
    let offset = required("port_offset", offset)?;
    // Port 0 selects any free port, so the offset does not apply.
    if listen.port() != 0 {
        let port = listen.port().checked_add(offset).ok_or_else(|| {
            invalid(
                "port_offset",
                format!("port {} of {name} plus {offset} is more than 65535", listen.port()),
            )
        })?;
        listen.set_port(port);
    }
    Ok(listen)
}

fn optional_with_port_offset(
    name: &'static str,
    listen: Option<OrOff<ListenAddress>>,
    offset: Option<u16>,
) -> Result<Option<SocketAddr>, ConfigError> {
    required(name, listen)?.on().map(|at| with_port_offset(name, Some(at), offset)).transpose()
}

/// Checks that no two listeners have the same address.
fn check_distinct(listen: &Listen) -> Result<(), ConfigError> {
    let all = [
        ("listen_grpc", Some(listen.grpc)),
        ("listen_peer", Some(listen.peer)),
        ("listen_http", Some(listen.http)),
        ("listen_redis", listen.redis),
        ("listen_redis_cluster", listen.redis_cluster),
        ("listen_text", listen.text),
    ];
    for (at, (name, address)) in all.iter().enumerate() {
        let same = |other: &&(&'static str, Option<SocketAddr>)| other.1.is_some() && other.1 == *address;
        if let Some((other, Some(address))) = all.iter().take(at).find(same)
            && address.port() != 0
        {
            return Err(invalid(name, format!("{address} is already the address of {other}")));
        }
    }
    Ok(())
}

fn advertised_address(
    name: &'static str,
    given: Option<Address>,
    listen: SocketAddr,
    machine: &dyn Machine,
) -> Result<Address, ConfigError> {
    if let Some(address) = given {
        return Ok(address);
    }
    let host = if listen.ip().is_unspecified() {
        machine.host_name().filter(|host| machine.is_reachable(host)).ok_or_else(|| {
            let reason = format!(
                "the node listens on all addresses ({listen}) and this machine's host name does not resolve to a \
                 reachable address: set the address that others connect to"
            );
            invalid(name, reason)
        })?
    } else {
        listen.ip().to_string()
    };
    Address::new(&host, listen.port()).map_err(|error| invalid(name, error.to_string()))
}

fn name(given: Option<String>, machine: &dyn Machine) -> Result<String, ConfigError> {
    let Some(name) = given.or_else(|| machine.host_name()) else {
        return Err(invalid("name", "this machine has no host name: set a name".to_owned()));
    };
    let plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_');
    if name.is_empty() || name.len() > MAX_NAME_LEN || !name.chars().all(plain) {
        let reason =
            format!("{name:?} is not 1 to {MAX_NAME_LEN} characters of a-z, A-Z, 0-9, '.', '-' and '_'");
        return Err(invalid("name", reason));
    }
    // Commands accept a name or a UUID, so a name must not be a UUID.
    if uuid::Uuid::parse_str(&name).is_ok() {
        return Err(invalid(
            "name",
            format!("{name} is a UUID and could be confused with a node id: choose another name"),
        ));
    }
    Ok(name)
}

fn shutdown_delay(given: Option<TimeSpan>) -> Result<Duration, ConfigError> {
    let delay = required("shutdown_delay", given)?;
    if delay > MAX_SHUTDOWN_DELAY {
        let reason = format!("{delay} is more than the maximum of {MAX_SHUTDOWN_DELAY}");
        return Err(invalid("shutdown_delay", reason));
    }
    Ok(delay.duration())
}

fn slow_operation(given: Option<OrOff<TimeSpan>>) -> Result<Option<Duration>, ConfigError> {
    let after = required("slow_operation", given)?.on().map(TimeSpan::duration);
    if after == Some(Duration::ZERO) {
        let reason = "0ms would log every operation; write off to log none".to_owned();
        return Err(invalid("slow_operation", reason));
    }
    Ok(after)
}

fn tracing(
    endpoint: Option<OrOff<OtlpEndpoint>>,
    sampling: Option<Ratio>,
) -> Result<Option<Tracing>, ConfigError> {
    let sampling = required("otlp_sampling_ratio", sampling)?;
    let endpoint = required("otlp_endpoint", endpoint)?.on();
    Ok(endpoint.map(|endpoint| Tracing { endpoint, sampling }))
}

fn filter(text: String) -> Result<String, ConfigError> {
    match EnvFilter::builder().parse(&text) {
        Ok(_) if !text.trim().is_empty() => Ok(text),
        Ok(_) => Err(invalid("log_level", "it is empty: write a level, such as info".to_owned())),
        Err(error) => Err(invalid("log_level", format!("{text:?} is not a valid filter: {error}"))),
    }
}

fn at_least(
    name: &'static str,
    given: Option<ByteSize>,
    least: ByteSize,
    why: &str,
) -> Result<ByteSize, ConfigError> {
    let size = required(name, given)?;
    if size < least {
        return Err(invalid(name, format!("{size} is less than {least}: {why}")));
    }
    Ok(size)
}

fn count(name: &'static str, given: Option<u32>) -> Result<usize, ConfigError> {
    match required(name, given)? {
        0 => Err(invalid(name, "it must be at least 1".to_owned())),
        count => Ok(usize::try_from(count).unwrap_or(usize::MAX)),
    }
}

/// Unwraps a setting that has a default. The error occurs only if a new setting has no default in
/// [`Settings::defaults`].
fn required<T>(name: &'static str, given: Option<T>) -> Result<T, ConfigError> {
    given.ok_or_else(|| invalid(name, "it is not set and has no default".to_owned()))
}

fn invalid(name: &'static str, reason: String) -> ConfigError {
    ConfigError::Invalid { name, reason }
}
