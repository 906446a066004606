//! INFO: metrics of this node, under the names that Redis tools expect. An unknown figure is left out.

use std::fmt::Write;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use proto::Right;
use redis_commands::arguments::{is, rest};
use redis_commands::reply::Reply;
use runtime::observability::Protocol;
use runtime::observability::metrics::process;
use runtime::seams::clock;
use runtime::security::access::Action;

use super::command_statistics::{self, CommandTotals};
use super::{REDIS_VERSION, RespServer, databases};

/// The longest wait for the numbers of keys.
const COUNT_TIMEOUT: Duration = Duration::from_secs(2);
/// The same for INFO without arguments, which many clients send when they connect.
const IMPLICIT_COUNT_TIMEOUT: Duration = Duration::from_millis(100);

const SECTIONS: [&str; 10] = [
    "server",
    "clients",
    "memory",
    "persistence",
    "stats",
    "replication",
    "commandstats",
    "latencystats",
    "cluster",
    "keyspace",
];

/// INFO [section …]
pub(crate) async fn info(server: &RespServer, words: &[Bytes]) -> Reply {
    let names = rest(words, 1);
    let has = |wanted| names.iter().any(|name| is(name, wanted));
    let has_all = has("all") || has("everything");
    let has_default = names.is_empty() || has("default");
    let count_timeout = if names.is_empty() { IMPLICIT_COUNT_TIMEOUT } else { COUNT_TIMEOUT };
    let mut text = String::new();
    for section in SECTIONS {
        if !(has_all || has(section) || has_default && !matches!(section, "commandstats" | "latencystats")) {
            continue;
        }
        if !text.is_empty() {
            text.push_str("\r\n");
        }
        let mut title = section.to_owned();
        title.get_mut(..1).into_iter().for_each(str::make_ascii_uppercase);
        let _ = write!(text, "# {title}\r\n");
        let lines = match section {
            "commandstats" => commands(server, "cmdstat", |totals| Some(totals.summary())),
            "latencystats" => commands(server, "latency_percentiles_usec", CommandTotals::percentiles),
            "keyspace" => keyspace(server, count_timeout).await,
            _ => {
                metrics(server, section).into_iter().map(|(name, value)| format!("{name}:{value}")).collect()
            }
        };
        text.extend(lines.iter().flat_map(|line| [line, "\r\n"]));
    }
    Reply::Text(text)
}

fn commands(server: &RespServer, prefix: &str, show: fn(&CommandTotals) -> Option<String>) -> Vec<String> {
    let all = command_statistics::by_command(server).into_iter();
    all.filter_map(|(command, totals)| Some(format!("{prefix}_{command}:{}", show(&totals)?))).collect()
}

fn metrics(server: &RespServer, section: &str) -> Vec<(&'static str, String)> {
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
            let used = process::resident_bytes().zip(process::peak_resident_bytes());
            let mut fields = used.map_or_else(Vec::new, |(resident, peak)| memory(resident, peak));
            fields.extend([("maxmemory", "0".to_owned()), ("maxmemory_policy", "noeviction".to_owned())]);
            fields
        }
        "persistence" => vec![
            ("loading", "0".to_owned()),
            ("aof_enabled", "1".to_owned()),
            ("aof_last_write_status", "ok".to_owned()),
            ("rdb_bgsave_in_progress", "0".to_owned()),
            ("rdb_last_bgsave_status", "ok".to_owned()),
        ],
        "stats" => {
            let [hits, misses] = command_statistics::lookups(server);
            let calls: u64 = command_statistics::by_command(server).values().map(CommandTotals::calls).sum();
            vec![
                ("total_connections_received", connections.accepted().to_string()),
                ("total_commands_processed", calls.to_string()),
                ("rejected_connections", connections.rejected().to_string()),
                ("evicted_keys", "0".to_owned()),
                ("keyspace_hits", hits.to_string()),
                ("keyspace_misses", misses.to_string()),
                ("forwarded_operations", node.metrics.forwarded.get().to_string()),
            ]
        }
        "replication" => vec![("role", "master".to_owned())],
        _ => vec![("cluster_enabled", yes(server.redirects()))],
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
    ]
}

/// The databases that have keys, and that the caller may read as a whole.
async fn keyspace(server: &RespServer, timeout: Duration) -> Vec<String> {
    let mut tables = databases::existing(server);
    tables.retain(|table| {
        server.permits(Action::Keys { table: table.name.as_str(), prefix: &[], right: Right::Read })
    });
    if server.operations.admit(Action::Inspect).is_err() {
        return Vec::new();
    }
    let deadline = clock::now() + timeout;
    let counts: Vec<_> =
        tables.iter().map(|table| server.shared.key_counts.of(server, table, deadline)).collect();
    let counts = join_all(counts).await;
    let now_ms = server.operations.node().clocks.wall_ms();
    let lines = tables.iter().zip(counts).filter_map(|(table, count)| {
        let count = count.filter(|count| count.keys > 0)?;
        let ttl_ms = ((count.deadline_sum_ms / count.expiring.max(1) as f64) as u64).saturating_sub(now_ms);
        let number = databases::name_of(table.name.as_str());
        Some(format!("db{number}:keys={},expires={},avg_ttl={ttl_ms}", count.keys, count.expiring))
    });
    lines.collect()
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
