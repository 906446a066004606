//! Validation: turns settings into a [`NodeConfig`] that is always valid.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::net::{SocketAddr, ToSocketAddrs};
use std::time::Duration;

use state_machine::sizes::MAX_WRITTEN_BYTES;
use storage::{check_storage, divide_memory};
use tracing_subscriber::EnvFilter;
use units::{ByteSize, TimeSpan};

use super::memory::MIN_CONNECTION_MEMORY;
use super::memory_limit;
use super::{Address, ConfigError, NodeConfig, REDIS_SOCKET, Settings};

mod storage;

/// The effects of an atomic batch must stay within their limit, with an overhead for each operation.
const MAX_BATCH_SIZE: ByteSize = ByteSize((MAX_WRITTEN_BYTES - (128 << 10)) as u64);
/// The maximum size of a response, including keys and values. A message between nodes has at most 20
/// MiB, and the rest of the message needs space too.
const MAX_RESPONSE_SIZE: ByteSize = ByteSize::mib(18);
/// Several copies of a key are in memory while an operation on it runs.
pub const MAX_KEY_SIZE: ByteSize = ByteSize::kib(64);
/// Kubernetes and systemd kill the process a minute after SIGTERM. It needs the rest of the time to
/// transfer leaders, finish requests and flush its data.
const MAX_SHUTDOWN_DELAY: TimeSpan = TimeSpan::from_millis(30_000);
/// The maximum length of a DNS name.
const MAX_NAME_LEN: usize = 253;
/// By default, a node allows one connection for this much memory, so a user gets one for each MiB. A connection has
/// buffers that `max_connection_bytes` does not count.
const MEMORY_PER_CONNECTION: ByteSize = ByteSize::kib(768);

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
    let mut given = divide_memory(given.or(Settings::defaults()), machine)?;
    if let Some(memory) = given.memory.flatten().filter(|_| !has_connection_limit) {
        let fitting = memory / MEMORY_PER_CONNECTION.as_usize();
        given.max_connections = given.max_connections.map(|default| default.min(fitting));
    }
    let data = given.data.clone().ok_or(ConfigError::NoDataFolder)?;
    given.redis_socket.get_or_insert_with(|| data.join(REDIS_SOCKET));
    given.certificates.get_or_insert_with(|| data.join("certificates"));
    given.name = Some(name(given.name, machine)?);
    add_port_offset(&mut given)?;
    let advertised = |name, address, listen: Option<SocketAddr>| {
        listen.map(|listen| advertised_address(name, address, listen, machine)).transpose()
    };
    given.advertise_grpc = advertised("advertise_grpc", given.advertise_grpc, given.listen_grpc)?;
    given.advertise_peer = advertised("advertise_peer", given.advertise_peer, given.listen_peer)?;
    given.advertise_http = advertised("advertise_http", given.advertise_http, given.listen_http)?;
    let address = given.advertise_redis_cluster.flatten();
    let listen = given.listen_redis_cluster.flatten();
    given.advertise_redis_cluster = Some(advertised("advertise_redis_cluster", address, listen)?);
    let mut config = given.complete()?;
    check_limits(&config)?;
    check_storage(&mut config)?;
    check_timing(&config)?;
    check_process(&config)?;
    Ok(config)
}

fn check_limits(config: &NodeConfig) -> Result<(), ConfigError> {
    let key = at_least("max_key_bytes", config.max_key_bytes, ByteSize(1), "a key has at least one byte")?;
    at_most("max_key_bytes", key, MAX_KEY_SIZE)?;
    let item = ByteSize(key.0.saturating_add(config.max_value_bytes as u64));
    let why = "the longest key and value must fit into a batch";
    let batch = at_least("max_batch_bytes", config.max_batch_bytes, item, why)?;
    at_most("max_batch_bytes", batch, MAX_BATCH_SIZE)?;
    let page =
        at_least("scan_page_bytes", config.scan_page_bytes, ByteSize(1), "a page has at least one item")?;
    if page.0.saturating_add(item.0) > MAX_RESPONSE_SIZE.0 {
        let reason = format!(
            "{page} and an item of {item} exceed {MAX_RESPONSE_SIZE}, the maximum size of a response"
        );
        return Err(invalid("scan_page_bytes", reason));
    }
    at_least("max_pending_write_bytes", config.max_pending_write_bytes, batch, "the largest batch must fit")?;
    let why = "one request of the largest size must fit";
    at_least("max_connection_bytes", config.max_connection_bytes, MIN_CONNECTION_MEMORY, why)?;
    let counts = [
        ("max_batch_operations", config.max_batch_operations),
        ("scan_page_items", config.scan_page_items),
        ("max_connections", config.max_connections),
    ];
    let zero = counts.into_iter().find(|(_, count)| *count == 0);
    zero.map_or(Ok(()), |(name, _)| Err(invalid(name, "it must be at least 1".to_owned())))
}

fn check_timing(config: &NodeConfig) -> Result<(), ConfigError> {
    let [heartbeat, shortest, longest, hibernate_after] = [
        config.heartbeat_interval,
        config.election_timeout_min,
        config.election_timeout_max,
        config.hibernate_after,
    ]
    .map(TimeSpan::from);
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
    if hibernate_after <= longest {
        let reason = format!("{hibernate_after} is not more than election_timeout_max, {longest}");
        return Err(invalid("hibernate_after", reason));
    }
    Ok(())
}

fn check_process(config: &NodeConfig) -> Result<(), ConfigError> {
    at_most("shutdown_delay", config.shutdown_delay.into(), MAX_SHUTDOWN_DELAY)?;
    if config.slow_operation == Some(Duration::ZERO) {
        return Err(invalid(
            "slow_operation",
            "0s would log every operation; write off to log none".to_owned(),
        ));
    }
    let text = &config.log_level;
    match EnvFilter::builder().parse(text) {
        Ok(_) if !text.trim().is_empty() => Ok(()),
        Ok(_) => Err(invalid("log_level", "it is empty: write a level, such as info".to_owned())),
        Err(error) => Err(invalid("log_level", format!("{text:?} is not a valid filter: {error}"))),
    }
}

/// Moves the offset into the ports, and checks that no two listeners have the same address.
fn add_port_offset(given: &mut Settings) -> Result<(), ConfigError> {
    let offset = given.port_offset.replace(0).unwrap_or(0);
    let listeners = [
        ("listen_grpc", &mut given.listen_grpc),
        ("listen_peer", &mut given.listen_peer),
        ("listen_http", &mut given.listen_http),
        ("listen_redis", given.listen_redis.get_or_insert_default()),
        ("listen_redis_cluster", given.listen_redis_cluster.get_or_insert_default()),
        ("listen_text", given.listen_text.get_or_insert_default()),
    ];
    let mut used = BTreeMap::new();
    for (name, address) in listeners {
        // Port 0 selects any free port.
        let Some(address) = address.as_mut().filter(|address| address.port() != 0) else { continue };
        let port = address.port();
        let too_high =
            || invalid("port_offset", format!("port {port} of {name} plus {offset} is more than 65535"));
        address.set_port(port.checked_add(offset).ok_or_else(too_high)?);
        if let Some(other) = used.insert(*address, name) {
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

fn invalid(name: &'static str, reason: String) -> ConfigError {
    ConfigError::Invalid { name, reason }
}

fn at_least(name: &'static str, bytes: usize, least: ByteSize, why: &str) -> Result<ByteSize, ConfigError> {
    let size = ByteSize(bytes as u64);
    if size < least { Err(invalid(name, format!("{size} is less than {least}: {why}"))) } else { Ok(size) }
}

fn at_most<T: Ord + Display>(name: &'static str, value: T, most: T) -> Result<(), ConfigError> {
    if value > most {
        Err(invalid(name, format!("{value} is more than the maximum of {most}")))
    } else {
        Ok(())
    }
}
