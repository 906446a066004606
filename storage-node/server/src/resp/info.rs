//! INFO: metrics of this node, under the names that Redis tools expect.

use std::fmt::Write;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use storage_node::observability::Protocol;
use storage_node::observability::metrics::process;

use super::{DEFAULT_TABLE, REDIS_VERSION, RespServer};
use commands::arguments::is;
use commands::reply::Reply;

/// Timeout for counting keys. On a timeout the keyspace section is empty.
const COUNT_TIMEOUT: Duration = Duration::from_secs(2);
/// The same timeout if the client did not request the keyspace section by name. It is shorter,
/// because many clients request all sections when they connect.
const IMPLICIT_COUNT_TIMEOUT: Duration = Duration::from_millis(100);

const SECTIONS: [&str; 8] =
    ["server", "clients", "memory", "persistence", "stats", "replication", "cluster", "keyspace"];

/// INFO [section …]
pub async fn info(server: &RespServer, words: &[Bytes]) -> Reply {
    let is_requested = |section: &str| {
        let mut names = words.iter().skip(1).peekable();
        let all = |name: &Bytes| is(name, "all") || is(name, "everything") || is(name, "default");
        names.peek().is_none() || names.any(|name| all(name) || is(name, section))
    };
    let names_keyspace = words.iter().skip(1).any(|name| is(name, "keyspace"));
    let count_timeout = if names_keyspace { COUNT_TIMEOUT } else { IMPLICIT_COUNT_TIMEOUT };
    let mut text = String::new();
    for section in SECTIONS.into_iter().filter(|section| is_requested(section)) {
        if !text.is_empty() {
            text.push_str("\r\n");
        }
        let mut title = section.to_owned();
        title.get_mut(..1).into_iter().for_each(str::make_ascii_uppercase);
        let _ = write!(text, "# {title}\r\n");
        for (name, value) in metrics(server, section, count_timeout).await {
            let _ = write!(text, "{name}:{value}\r\n");
        }
    }
    Reply::Text(text)
}

async fn metrics(server: &RespServer, section: &str, count_timeout: Duration) -> Vec<(&'static str, String)> {
    let node = server.operations.node();
    let connections = &server.shared.connections;
    let yes = |yes: bool| u8::from(yes).to_string();
    match section {
        "server" => vec![
            ("redis_version", REDIS_VERSION.to_owned()),
            ("trilith_version", env!("CARGO_PKG_VERSION").to_owned()),
            ("redis_mode", if server.redirects() { "cluster" } else { "standalone" }.to_owned()),
            ("os", std::env::consts::OS.to_owned()),
            ("arch_bits", usize::BITS.to_string()),
            ("process_id", std::process::id().to_string()),
            (
                "run_id",
                server
                    .operations
                    .member()
                    .map_or_else(|_| String::new(), |member| member.node.0.simple().to_string()),
            ),
            ("tcp_port", server.listen_address.rsplit(':').next().unwrap_or_default().to_owned()),
            ("uptime_in_seconds", node.started_at.elapsed().as_secs().to_string()),
            ("uptime_in_days", (node.started_at.elapsed().as_secs() / 86_400).to_string()),
        ],
        "clients" => vec![
            ("connected_clients", server.shared.clients.count().to_string()),
            ("maxclients", connections.max_connections().to_string()),
            ("cluster_connections", connections.open_for(Protocol::RedisCluster).to_string()),
            (
                "blocked_clients",
                server
                    .shared
                    .clients
                    .all()
                    .iter()
                    .filter(|client| client.state.lock().is_blocked)
                    .count()
                    .to_string(),
            ),
            ("connection_bytes", connections.reserved_bytes().to_string()),
            ("max_connection_bytes", connections.max_bytes().to_string()),
            ("connection_memory_rejections", connections.rejected_reservations().to_string()),
        ],
        "memory" => {
            memory(process::resident_bytes().unwrap_or(0), process::peak_resident_bytes().unwrap_or(0))
        }
        "persistence" => vec![
            ("loading", "0".to_owned()),
            ("aof_enabled", "1".to_owned()),
            ("aof_last_write_status", "ok".to_owned()),
            ("rdb_bgsave_in_progress", "0".to_owned()),
            ("rdb_last_bgsave_status", "ok".to_owned()),
        ],
        "stats" => vec![
            ("total_connections_received", connections.accepted().to_string()),
            ("total_commands_processed", server.shared.clients.commands.load(Ordering::Relaxed).to_string()),
            ("rejected_connections", connections.rejected().to_string()),
            ("forwarded_operations", node.metrics.forwarded.get().to_string()),
        ],
        "replication" => vec![
            ("role", "master".to_owned()),
            ("connected_slaves", "0".to_owned()),
            ("master_repl_offset", "0".to_owned()),
        ],
        "cluster" => vec![("cluster_enabled", yes(server.redirects()))],
        _ => keyspace(server, count_timeout).await,
    }
}

fn memory(resident_bytes: u64, peak_bytes: u64) -> Vec<(&'static str, String)> {
    let hundredths = |number: u64| format!("{}.{:02}", number / 100, number % 100);
    let mebibytes = |bytes: u64| format!("{}M", hundredths((bytes * 100) >> 20));
    vec![
        ("used_memory", resident_bytes.to_string()),
        ("used_memory_human", mebibytes(resident_bytes)),
        ("used_memory_rss", resident_bytes.to_string()),
        ("used_memory_peak", peak_bytes.to_string()),
        ("used_memory_peak_human", mebibytes(peak_bytes)),
        ("used_memory_peak_perc", format!("{}%", hundredths(resident_bytes * 10_000 / peak_bytes.max(1)))),
        ("maxmemory", "0".to_owned()),
        ("maxmemory_policy", "noeviction".to_owned()),
        ("mem_fragmentation_ratio", "1.00".to_owned()),
    ]
}

async fn keyspace(server: &RespServer, count_timeout: Duration) -> Vec<(&'static str, String)> {
    let Ok(member) = server.operations.member() else { return Vec::new() };
    let context = server.operations.context(count_timeout);
    match member.router.count(&context, DEFAULT_TABLE, server.redirects()).await {
        Ok(count) if count > 0 => vec![("db0", format!("keys={count},expires=0,avg_ttl=0"))],
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_has_the_notation_of_redis() {
        let fields = memory(3 << 19, 6 << 20);
        assert!(fields.contains(&("used_memory_human", "1.50M".to_owned())));
        assert!(fields.contains(&("used_memory_peak_perc", "25.00%".to_owned())));
    }
}
