//! Metrics of Redis commands, by command, script and client. INFO reads the same records as Prometheus.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLock;
use prometheus_client::metrics::counter::Counter;
use tokio::time::Instant;

use super::{Histogram, Registry};
use crate::seams::clock;

/// The number of scripts, and of clients, that have their own series. All later ones share one.
const MAX_NAMES: usize = 200;
const OTHER_NAMES: &str = "(other)";
/// At that limit, a name without calls for this long loses its series. Each worker of RQ has a new name.
const MAX_IDLE_TIME: Duration = Duration::from_secs(3_600);

/// The Redis commands on a table. A command has series from its first call on.
#[derive(Debug)]
pub struct TableCommands {
    /// The label, which tables without series of their own share.
    pub table: String,
    registry: Registry,
    by_name: RwLock<BTreeMap<&'static str, Arc<CommandMetrics>>>,
    pub hits: Counter,
    pub misses: Counter,
}

#[derive(Debug)]
pub struct CommandMetrics {
    /// Of the calls that were executed.
    pub latencies: Histogram,
    /// Those of them that have returned an error.
    pub failed: Counter,
    /// The calls that were not executed.
    pub rejected: Counter,
}

/// The calls of each script, or of each client.
#[derive(Debug)]
pub struct CallsByName {
    registry: Registry,
    label: &'static str,
    /// The names and descriptions of the number of calls, and of their time.
    metrics: [(&'static str, &'static str); 2],
    names: RwLock<Names>,
}

#[derive(Debug, Default)]
struct Names {
    /// With the number of calls at the last eviction.
    calls: BTreeMap<String, (Arc<Calls>, u64)>,
    evicted_at: Option<Instant>,
}

#[derive(Debug)]
pub struct Calls {
    count: Counter,
    nanos: Counter,
}

impl TableCommands {
    pub(crate) fn new(registry: &Registry, table: &str) -> Self {
        let [hits, misses] = ["hit", "miss"].map(|result| {
            let help = "Keys that reading Redis commands have found, and not found.";
            let labels = [("table", table), ("result", result)];
            registry.register("trilith_redis_lookups_total", help, &labels, Counter::default())
        });
        Self { table: table.to_owned(), registry: registry.clone(), by_name: RwLock::default(), hits, misses }
    }

    pub fn count_lookups(&self, hits: u32, misses: u32) {
        for (counter, count) in [(&self.hits, hits), (&self.misses, misses)] {
            if count > 0 {
                counter.inc_by(count.into());
            }
        }
    }

    pub fn of(&self, command: &'static str) -> Arc<CommandMetrics> {
        if let Some(known) = self.by_name.read().get(command) {
            return Arc::clone(known);
        }
        Arc::clone(self.by_name.write().entry(command).or_insert_with(|| Arc::new(self.register(command))))
    }

    /// The commands that were called.
    pub fn all(&self) -> BTreeMap<&'static str, Arc<CommandMetrics>> {
        self.by_name.read().clone()
    }

    fn register(&self, command: &str) -> CommandMetrics {
        let labels = [("table", self.table.as_str()), ("command", command)];
        let latencies = Histogram::default();
        let counted = latencies.clone();
        let help = "Executed Redis commands.";
        self.registry.counter_fn("trilith_redis_commands_total", help, &labels, move || counted.count());
        let timed = latencies.clone();
        let help = "Sum of the latencies of Redis commands.";
        self.registry.seconds_fn("trilith_redis_command_seconds_total", help, &labels, move || timed.sum());
        let [failed, rejected] = ["failed", "rejected"].map(|outcome| {
            let help = "Redis commands that have returned an error, or were rejected before their execution.";
            let labels = [&labels[..], &[("outcome", outcome)]].concat();
            self.registry.register("trilith_redis_command_errors_total", help, &labels, Counter::default())
        });
        CommandMetrics { latencies, failed, rejected }
    }
}

impl CallsByName {
    pub(crate) fn of_scripts(registry: &Registry) -> Self {
        let metrics = [
            ("trilith_redis_script_calls_total", "Calls of scripts, by their SHA-1 digest."),
            ("trilith_redis_script_seconds_total", "Sum of the latencies of scripts."),
        ];
        Self { registry: registry.clone(), label: "script", metrics, names: RwLock::default() }
    }

    pub(crate) fn of_clients(registry: &Registry) -> Self {
        let metrics = [
            (
                "trilith_redis_client_commands_total",
                "Redis commands, by the name or library of the connection.",
            ),
            ("trilith_redis_client_seconds_total", "Sum of the latencies of the commands of clients."),
        ];
        Self { registry: registry.clone(), label: "client", metrics, names: RwLock::default() }
    }

    pub fn of(&self, name: &str) -> Arc<Calls> {
        if let Some((known, _)) = self.names.read().calls.get(name) {
            return Arc::clone(known);
        }
        let mut names = self.names.write();
        if names.calls.len() >= MAX_NAMES && names.evicted_at.is_none_or(|at| at.elapsed() >= MAX_IDLE_TIME) {
            self.evict_idle(&mut names);
        }
        let has_own = names.calls.len() < MAX_NAMES || names.calls.contains_key(name);
        let name = if has_own { name } else { OTHER_NAMES };
        let (calls, _) =
            names.calls.entry(name.to_owned()).or_insert_with(|| (Arc::new(self.register(name)), 0));
        Arc::clone(calls)
    }

    /// Removes the names that have no connection, and no calls since the last eviction.
    fn evict_idle(&self, names: &mut Names) {
        names.evicted_at = Some(clock::now());
        names.calls.retain(|name, (calls, earlier)| {
            let count = calls.count.get();
            let is_idle = std::mem::replace(earlier, count) == count && Arc::strong_count(calls) == 1;
            if is_idle {
                for (metric, _) in self.metrics {
                    self.registry.remove(metric, &vec![(self.label, name.clone())]);
                }
            }
            !is_idle
        });
    }

    fn register(&self, name: &str) -> Calls {
        let [(count_name, count_help), (time_name, time_help)] = self.metrics;
        let labels = [(self.label, name)];
        let count = self.registry.register(count_name, count_help, &labels, Counter::default());
        let calls = Calls { count, nanos: Counter::default() };
        let nanos = calls.nanos.clone();
        self.registry.seconds_fn(time_name, time_help, &labels, move || Duration::from_nanos(nanos.get()));
        calls
    }
}

impl Calls {
    /// Adds calls with the same latency.
    pub fn add(&self, count: u64, took: Duration) {
        self.count.inc_by(count);
        self.nanos.inc_by(count.wrapping_mul(took.as_nanos() as u64));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn idle_names_make_room_for_new_ones() {
        let registry = Registry::default();
        let clients = CallsByName::of_clients(&registry);
        let call = |name: &str| clients.of(name).add(1, Duration::ZERO);
        let _connection = clients.of("connected");
        (0..MAX_NAMES).for_each(|number| call(&number.to_string()));
        call("early");
        call("1");
        tokio::time::advance(MAX_IDLE_TIME).await;
        call("late");
        let has_series = |name| registry.text().contains(&format!("client=\"{name}\""));
        assert_eq!(["connected", "1", "late"].map(has_series), [true; 3]);
        assert_eq!(["0", "early"].map(has_series), [false; 2]);
    }

    #[test]
    fn clients_cannot_add_any_number_of_series_or_break_their_format() {
        let registry = Registry::default();
        let clients = CallsByName::of_clients(&registry);
        for number in 0..MAX_NAMES + 3 {
            clients.of(&format!("\"{number}")).add(2, Duration::from_millis(250));
        }
        let text = registry.text();
        assert!(text.contains("trilith_redis_client_commands_total{client=\"\\\"0\"} 2\n"), "{text}");
        assert!(text.contains("trilith_redis_client_seconds_total{client=\"(other)\"} 1.5\n"), "{text}");
    }
}
