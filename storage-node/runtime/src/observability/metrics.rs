//! The metrics that a node publishes at `/metrics`.
//!
//! ```text
//!     Metrics (this file): all metrics of the node, as plain fields
//!        │ created by
//!     registry.rs: names, labels, the text format of Prometheus
//!        │ from
//!     Counter, Gauge, Histogram: atomics, no locks
//! ```
//!
//! Other modules add their own metrics with [`Registry::gauge_fn`] and [`Registry::counter_fn`].
//! These are evaluated for each scrape.

use std::sync::atomic::AtomicU64;

use prometheus_client::metrics::{counter, gauge};
use proto::v1::Problem;
use proto::v1::status_response::Health;

pub use histogram::Histogram;
pub use lag::Lag;
pub(crate) use lag::LagMetrics;
pub(crate) use operations::TableTotals;
pub use operations::{InFlight, Operation, Operations, Outcome, TableMetrics};
pub use prometheus_client::encoding::prometheus_text::CONTENT_TYPE;
pub use registry::Registry;

use super::request_sample::RequestSample;
use super::waits::Waits;

pub mod commands;
mod histogram;
mod lag;
mod operations;
pub mod process;
mod registry;

/// A counter. It only grows. Clones share the value.
pub type Counter = counter::Counter;
/// A gauge. It goes up and down. Clones share the value.
pub type Gauge = gauge::Gauge<u64, AtomicU64>;

/// The metrics of one node.
#[derive(Debug)]
pub struct Metrics {
    /// Operations by protocol, table, type and outcome, and their latencies.
    pub operations: Operations,
    /// Operations that were forwarded to the leader's node.
    pub forwarded: Counter,
    /// Operations that other nodes forwarded to this node.
    pub forwarded_here: Counter,
    /// Raft entries that this node proposed.
    pub entries_proposed: Counter,
    /// Those of them that did not wait for the entry before.
    pub entries_pipelined: Counter,
    /// Commands in all these entries. An entry holds several commands when they are batched.
    pub commands_proposed: Counter,
    /// Raft entries that were applied.
    pub entries_applied: Counter,
    /// Elections that a replica of this node won.
    pub leaderships_won: Counter,
    /// The waits and rejections of requests.
    pub waits: Waits,
    /// It has names of keys, and so is not published.
    pub requests: RequestSample,
    /// Replicas on this node, including that of the meta group.
    pub replicas: Gauge,
    /// Replicas on this node that are leaders.
    pub leaders: Gauge,
    /// Items that have expired but are not deleted yet.
    pub expired_keys: Gauge,
    /// Replicas whose group hibernates because it is idle.
    pub replicas_hibernating: Gauge,
    /// Replicas that wait for their repair.
    pub replicas_damaged: Gauge,
    /// Replicas that are far behind their leaders.
    pub replicas_behind: Gauge,
    /// Replicas whose damaged state was replaced.
    pub replicas_repaired: Counter,
    /// The size of the data directory.
    pub disk_usage_bytes: Gauge,
    /// The free space of the disk.
    pub disk_free_bytes: Gauge,
    pub disk_size_bytes: Gauge,
    /// 1 while writes are rejected because the disk is nearly full.
    pub disk_nearly_full: Gauge,
    /// The duration of state flushes that the node requested.
    pub state_flush_seconds: Histogram,
    /// Open watches, of all protocols.
    pub watches: Gauge,
    /// Events sent to watches.
    pub watch_events: Counter,
    /// How often a watch read history from disk, because it started at an earlier revision or was
    /// too slow for the events in memory.
    pub watch_history_reads: Counter,
    /// The replication lag and the apply lag.
    pub lag: LagMetrics,
    registry: Registry,
}

impl Metrics {
    /// Creates the metrics of a node.
    pub fn new() -> Self {
        let registry = Registry::default();
        let counter = |name, help| registry.register(name, help, &[], Counter::default());
        let gauge = |name, help| registry.register(name, help, &[], Gauge::default());
        let metrics = Self {
            operations: Operations::new(&registry),
            forwarded: counter("trilith_forwarded_total", "Operations forwarded to the leader's node."),
            forwarded_here: counter(
                "trilith_forwarded_here_total",
                "Operations that other nodes forwarded to this node.",
            ),
            entries_proposed: counter(
                "trilith_entries_proposed_total",
                "Raft entries proposed by this node.",
            ),
            entries_pipelined: counter(
                "trilith_entries_pipelined_total",
                "Raft entries proposed while an earlier one of their group was in flight.",
            ),
            commands_proposed: counter(
                "trilith_commands_proposed_total",
                "Commands in the Raft entries proposed by this node.",
            ),
            entries_applied: counter("trilith_entries_applied_total", "Raft entries applied by this node."),
            leaderships_won: counter(
                "trilith_leaderships_won_total",
                "Elections won by replicas of this node.",
            ),
            waits: Waits::new(&registry),
            requests: RequestSample::default(),
            replicas: gauge("trilith_replicas", "Replicas on this node."),
            leaders: gauge("trilith_leaders", "Replicas on this node that are leaders."),
            expired_keys: gauge(
                "trilith_expired_keys",
                "Expired keys that are not deleted yet, in partitions that this node leads. Reads do not return them.",
            ),
            replicas_hibernating: gauge(
                "trilith_replicas_hibernating",
                "Replicas on this node whose idle group hibernates.",
            ),
            replicas_damaged: gauge(
                "trilith_replicas_damaged",
                "Replicas on this node that wait for their repair.",
            ),
            replicas_behind: gauge(
                "trilith_replicas_behind",
                "Replicas on this node that are far behind their leaders.",
            ),
            replicas_repaired: counter(
                "trilith_replicas_repaired_total",
                "Replicas whose damaged state was replaced.",
            ),
            disk_usage_bytes: gauge("trilith_disk_usage_bytes", "Size of the data directory."),
            disk_free_bytes: gauge("trilith_disk_free_bytes", "Free space of the disk."),
            disk_size_bytes: gauge("trilith_disk_size_bytes", "Size of the disk."),
            disk_nearly_full: gauge(
                "trilith_disk_nearly_full",
                "1 while writes are rejected because the disk is nearly full.",
            ),
            state_flush_seconds: registry.register(
                "trilith_state_flush_seconds",
                "Duration of the flushes of the state that shorten a replay of the Raft log.",
                &[],
                Histogram::default(),
            ),
            watches: gauge("trilith_watches", "Open watches."),
            watch_events: counter("trilith_watch_events_total", "Events sent to watches."),
            watch_history_reads: counter(
                "trilith_watch_history_reads_total",
                "Reads of history from disk by watches that started at an earlier revision or were slow.",
            ),
            lag: LagMetrics::register(&registry),
            registry: registry.clone(),
        };
        let version = env!("CARGO_PKG_VERSION");
        registry
            .register(
                "trilith_build_info",
                "Always 1. The label has the version of the program.",
                &[("version", version)],
                Gauge::default(),
            )
            .set(1);
        process::register(&registry);
        metrics.publish_problems(&[]);
        metrics.publish_health(None);
        metrics.publish_newest_backup(None);
        metrics.publish_restore_test(None);
        metrics
    }

    /// Publishes the problems of the cluster. The advice is the same for all problems of a kind, so
    /// its label adds no series.
    pub fn publish_problems(&self, problems: &[Problem]) {
        let series = problems.iter().map(|problem| {
            let kind = problem.kind().name();
            let severity = problem.severity().name();
            (
                vec![("advice", problem.advice.clone()), ("kind", kind), ("severity", severity)],
                problem.affected,
            )
        });
        self.registry.set_gauges(
            "trilith_problems",
            "Nodes or partitions with a problem, according to the metadata leader.",
            series,
        );
    }

    /// Publishes the health of the cluster. None: another node does.
    pub fn publish_health(&self, health: Option<Health>) {
        let series = health.into_iter().flat_map(|health| {
            [Health::Healthy, Health::Degraded, Health::Critical]
                .map(|state| (vec![("state", state.name())], u64::from(state == health)))
        });
        self.registry.set_gauges(
            "trilith_health",
            "1 for the current health of the cluster, according to the metadata leader.",
            series,
        );
    }

    /// Publishes when the newest backup was started. While this is not known, there is no series.
    pub fn publish_newest_backup(&self, started_ms: Option<u64>) {
        self.registry.set_gauges(
            "trilith_newest_backup_seconds",
            "Unix time at which the newest complete backup was started, according to the metadata leader.",
            started_ms.map(|started_ms| (Vec::new(), started_ms / 1_000)),
        );
    }

    /// Publishes when the last successful restore test was started. Without one, there is no series.
    pub fn publish_restore_test(&self, started_ms: Option<u64>) {
        self.registry.set_gauges(
            "trilith_restore_test_seconds",
            "Unix time at which the last successful restore test started, according to the metadata leader.",
            started_ms.map(|started_ms| (Vec::new(), started_ms / 1_000)),
        );
    }

    /// The registry, where other modules add their own metrics.
    pub fn registry(&self) -> &Registry {
        &self.registry
    }

    /// All metrics in the text format of Prometheus.
    pub fn text(&self) -> String {
        self.registry.text()
    }
}

impl Default for Metrics {
    fn default() -> Self {
        Self::new()
    }
}

#[cfg(test)]
mod tests {
    use proto::v1::problem::{Kind, Severity};

    use super::*;

    #[test]
    fn a_problem_is_exported_until_it_ends() {
        let metrics = Metrics::new();
        let problem = Problem {
            kind: Kind::NodeUnreachable.into(),
            severity: Severity::Warning.into(),
            affected: 2,
            advice: "Check them.".to_owned(),
            ..Problem::default()
        };
        metrics.publish_problems(&[problem]);
        let line = r#"trilith_problems{advice="Check them.",kind="node_unreachable",severity="warning"} 2"#;
        assert!(metrics.text().contains(line), "{}", metrics.text());
        metrics.publish_problems(&[]);
        assert!(!metrics.text().contains("trilith_problems{"), "{}", metrics.text());
    }

    #[test]
    fn the_time_of_the_newest_backup_is_exported_once_it_is_known() {
        let metrics = Metrics::new();
        assert!(!metrics.text().contains("\ntrilith_newest_backup_seconds"), "{}", metrics.text());
        metrics.publish_newest_backup(Some(1_798_081_200_999));
        assert!(
            metrics.text().contains("\ntrilith_newest_backup_seconds 1798081200\n"),
            "{}",
            metrics.text()
        );
    }

    #[test]
    fn the_memory_usage_of_the_process_is_exported() {
        let text = Metrics::new().text();
        let line = text.lines().find(|line| line.starts_with("trilith_memory_usage_bytes ")).unwrap();
        let bytes: f64 = line.rsplit(' ').next().unwrap().parse().unwrap();
        assert!(bytes > 1e6, "{line}");
    }
}
