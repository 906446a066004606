//! Metrics of client operations, by protocol, table, type and outcome.
//!
//! The operations in a non-atomic batch are counted one by one. The batch's duration is recorded
//! once, as that of a batch.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::RwLock;

use super::commands::{CallsByName, TableCommands};
use super::registry::Registry;
use super::{Counter, Gauge, Histogram};
use crate::observability::Protocol;

/// The number of tables whose operations are recorded. All others count as one table.
const MAX_TABLES: usize = 1_000;
/// The number of tables with counters of their own for Prometheus, which has hundreds of them for each.
const MAX_EXPORTED_TABLES: usize = 100;
const OTHER_TABLES: &str = "(other)";
/// An operation that takes longer is slow, for the problems of the cluster.
const SLOW_THRESHOLD: Duration = Duration::from_secs(1);

/// The type of an operation, for the label `operation`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    /// Reads one key.
    Get,
    /// Writes one key.
    Put,
    /// Deletes one key.
    Delete,
    /// Checks whether a key exists.
    Exists,
    /// Runs many operations in one call.
    Batch,
    /// A transaction: compares, then runs operations.
    Txn,
    /// Reads one page of a scan.
    Scan,
    /// Changes one key based on its current value.
    Modify,
    /// Copies or renames a key.
    Copy,
    /// Deletes all items in a part of a table.
    Clear,
}

/// The outcome of an operation, for the label `outcome`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// It succeeded. This includes an operation whose condition did not hold.
    Done,
    /// The caller must retry at another node. Nothing was done.
    Redirected,
    /// It was rejected as invalid or because of a limit. Nothing was done.
    Rejected,
    /// It failed because of a fault on this node or another one. Nothing was done.
    Failed,
    /// It is unknown whether it was applied.
    Unknown,
}

impl Operation {
    /// All operation types, in declaration order.
    pub(crate) const ALL: [Self; 10] = [
        Self::Get,
        Self::Put,
        Self::Delete,
        Self::Exists,
        Self::Batch,
        Self::Txn,
        Self::Scan,
        Self::Modify,
        Self::Copy,
        Self::Clear,
    ];

    /// Its name as a label.
    pub const fn label(self) -> &'static str {
        match self {
            Self::Get => "get",
            Self::Put => "put",
            Self::Delete => "delete",
            Self::Exists => "exists",
            Self::Batch => "batch",
            Self::Txn => "txn",
            Self::Scan => "scan",
            Self::Modify => "modify",
            Self::Copy => "copy",
            Self::Clear => "clear",
        }
    }
}

impl Operation {
    /// Whether it only reads.
    const fn reads(self) -> bool {
        matches!(self, Self::Get | Self::Exists | Self::Scan)
    }
}

impl Outcome {
    /// All outcomes, in declaration order.
    pub(crate) const ALL: [Self; 5] =
        [Self::Done, Self::Redirected, Self::Rejected, Self::Failed, Self::Unknown];

    /// Its name as a label.
    pub(crate) const fn label(self) -> &'static str {
        match self {
            Self::Done => "done",
            Self::Redirected => "redirected",
            Self::Rejected => "rejected",
            Self::Failed => "failed",
            Self::Unknown => "unknown",
        }
    }
}

/// Counters and latencies of client operations.
#[derive(Debug)]
pub struct Operations {
    registry: Registry,
    tables: RwLock<HashMap<String, Arc<TableMetrics>>>,
    pub scripts: CallsByName,
    pub clients: CallsByName,
    in_flight: [Gauge; Protocol::ALL.len()],
    seconds: [[Histogram; Operation::ALL.len()]; Protocol::ALL.len()],
}

/// The operations on a table.
#[derive(Debug)]
pub struct TableMetrics {
    name: String,
    /// For Prometheus. Tables without counters of their own share them.
    counters: Arc<Counters>,
    /// They are shared in the same way.
    pub commands: Arc<TableCommands>,
    outcomes: [AtomicU64; Outcome::ALL.len()],
    /// The latencies of operations that only read.
    pub reads: Histogram,
    /// The latencies of all other operations.
    pub writes: Histogram,
}

/// The number of operations by protocol, type and outcome.
type Counters = [[[Counter; Outcome::ALL.len()]; Operation::ALL.len()]; Protocol::ALL.len()];

/// The operations on a table since the start of the node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TableTotals {
    /// All completed operations.
    pub(crate) completed: u64,
    /// Operations that failed or whose outcome is unknown.
    pub failed: u64,
    /// Operations that took over a second.
    pub(crate) slow: u64,
    /// Operations that succeeded.
    pub(crate) succeeded: u64,
}

/// An operation in flight. It ends when this is dropped.
#[derive(Debug)]
pub struct InFlight {
    gauge: Gauge,
}

impl Operations {
    /// Registers the metrics of operations.
    pub fn new(registry: &Registry) -> Self {
        let in_flight = Protocol::ALL.map(|protocol| {
            let help = "Client operations in flight.";
            let labels = [("protocol", protocol.label())];
            registry.register("trilith_operations_in_flight", help, &labels, Gauge::default())
        });
        let seconds = Protocol::ALL.map(|protocol| {
            Operation::ALL.map(|operation| {
                registry.register(
                    "trilith_operation_seconds",
                    "Duration of client operations, from the request to the response.",
                    &[("protocol", protocol.label()), ("operation", operation.label())],
                    Histogram::default(),
                )
            })
        });
        Self {
            registry: registry.clone(),
            tables: RwLock::default(),
            scripts: CallsByName::of_scripts(registry),
            clients: CallsByName::of_clients(registry),
            in_flight,
            seconds,
        }
    }

    /// Counts an operation as in flight.
    pub fn begin(&self, protocol: Protocol) -> InFlight {
        // Each array has one element per variant, in declaration order.
        let gauge = self.in_flight[protocol as usize].clone();
        gauge.inc();
        InFlight { gauge }
    }

    pub fn record_duration(&self, protocol: Protocol, operation: Operation, took: Duration) {
        self.seconds[protocol as usize][operation as usize].record(took);
    }

    /// All tables with operations since the start.
    pub fn tables(&self) -> Vec<Arc<TableMetrics>> {
        self.tables.read().values().cloned().collect()
    }

    /// The metrics of a table. Names of tables that do not exist share them, because clients can send any
    /// number of them.
    pub fn table(&self, name: &str, exists: impl FnOnce() -> bool) -> Arc<TableMetrics> {
        let name = if name.is_empty() { "default" } else { name };
        if let Some(known) = self.tables.read().get(name) {
            return Arc::clone(known);
        }
        let exists = exists();
        let mut tables = self.tables.write();
        let is_one_of_many = tables.len() >= MAX_TABLES && !tables.contains_key(name);
        self.add(&mut tables, if is_one_of_many || !exists { OTHER_TABLES } else { name })
    }

    fn add(&self, tables: &mut HashMap<String, Arc<TableMetrics>>, name: &str) -> Arc<TableMetrics> {
        if let Some(known) = tables.get(name) {
            return Arc::clone(known);
        }
        let (counters, commands) = if tables.len() < MAX_EXPORTED_TABLES || name == OTHER_TABLES {
            (Arc::new(self.register(name)), Arc::new(TableCommands::new(&self.registry, name)))
        } else {
            let others = self.add(tables, OTHER_TABLES);
            (Arc::clone(&others.counters), Arc::clone(&others.commands))
        };
        let table = Arc::new(TableMetrics {
            name: name.to_owned(),
            counters,
            commands,
            outcomes: Default::default(),
            reads: Histogram::default(),
            writes: Histogram::default(),
        });
        tables.insert(name.to_owned(), Arc::clone(&table));
        table
    }

    fn register(&self, table: &str) -> Counters {
        let counter = |protocol: Protocol, operation: Operation, outcome: Outcome| {
            self.registry.register(
                "trilith_operations_total",
                "Completed client operations, by protocol, table, type and outcome.",
                &[
                    ("protocol", protocol.label()),
                    ("operation", operation.label()),
                    ("outcome", outcome.label()),
                    ("table", table),
                ],
                Counter::default(),
            )
        };
        let of_operation =
            |protocol, operation| Outcome::ALL.map(|outcome| counter(protocol, operation, outcome));
        Protocol::ALL.map(|protocol| Operation::ALL.map(|operation| of_operation(protocol, operation)))
    }
}

impl TableMetrics {
    /// The name of the table, or the shared name of all others.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The name in reports and in the history. It is empty for all tables that share their metrics.
    pub fn reported_name(&self) -> &str {
        if self.name == OTHER_TABLES { "" } else { &self.name }
    }

    /// The operations since the start of the node.
    pub fn totals(&self) -> TableTotals {
        let outcomes = self.outcomes.each_ref().map(|count| count.load(Ordering::Relaxed));
        let of = |outcome: Outcome| outcomes[outcome as usize];
        TableTotals {
            completed: outcomes.iter().sum(),
            failed: of(Outcome::Failed) + of(Outcome::Unknown),
            slow: self.reads.count_above(SLOW_THRESHOLD) + self.writes.count_above(SLOW_THRESHOLD),
            succeeded: of(Outcome::Done),
        }
    }

    /// Records the duration of operations that were executed together.
    pub fn record_duration(&self, operations: &[Operation], took: Duration) {
        let reads = operations.iter().filter(|operation| operation.reads()).count();
        for (histogram, count) in [(&self.reads, reads), (&self.writes, operations.len() - reads)] {
            if count > 0 {
                histogram.record_several(count as u64, took);
            }
        }
    }

    /// Counts a completed operation.
    pub fn count(&self, protocol: Protocol, operation: Operation, outcome: Outcome) {
        self.counters[protocol as usize][operation as usize][outcome as usize].inc();
        self.outcomes[outcome as usize].fetch_add(1, Ordering::Relaxed);
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        self.gauge.dec();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operations_are_counted_by_protocol_table_type_and_outcome() {
        let registry = Registry::default();
        let operations = Operations::new(&registry);
        let table = operations.table("", || true);
        table.count(Protocol::Redis, Operation::Put, Outcome::Done);
        table.count(Protocol::Redis, Operation::Put, Outcome::Done);
        operations.table("default", || true).count(Protocol::Http, Operation::Scan, Outcome::Unknown);
        operations.record_duration(Protocol::Redis, Operation::Put, Duration::from_micros(700));
        let in_flight = operations.begin(Protocol::Text);
        let text = registry.text();
        for line in [
            "trilith_operations_total{protocol=\"redis\",operation=\"put\",outcome=\"done\",table=\"default\"} 2",
            "trilith_operations_total{protocol=\"redis\",operation=\"put\",outcome=\"failed\",table=\"default\"} 0",
            "trilith_operations_total{protocol=\"http\",operation=\"scan\",outcome=\"unknown\",table=\"default\"} 1",
            "trilith_operation_seconds_count{protocol=\"redis\",operation=\"put\"} 1",
            "trilith_operation_seconds_sum{protocol=\"redis\",operation=\"put\"} 0.0007",
            "trilith_operations_in_flight{protocol=\"text\"} 1",
        ] {
            assert!(text.lines().any(|found| found == line), "{line}\n{text}");
        }
        table.record_duration(&[Operation::Get, Operation::Put, Operation::Delete], Duration::from_secs(2));
        assert_eq!((table.reads.count(), table.writes.count()), (1, 2));
        let expected = TableTotals { completed: 3, failed: 1, slow: 3, succeeded: 2 };
        assert_eq!(table.totals(), expected);
        drop(in_flight);
        assert!(registry.text().contains("trilith_operations_in_flight{protocol=\"text\"} 0\n"));
    }

    #[test]
    fn tables_above_the_maximum_share_their_metrics() {
        let registry = Registry::default();
        let operations = Operations::new(&registry);
        let put = |name: &str, exists| {
            let table = operations.table(name, || exists);
            table.count(Protocol::Grpc, Operation::Put, Outcome::Done);
            (table.name().to_owned(), table.totals().completed)
        };
        for number in 0..MAX_TABLES - 1 {
            let name = format!("t{number}");
            assert_eq!(put(&name, true), (name, 1));
        }
        assert_eq!(put("one-more", true), (OTHER_TABLES.to_owned(), 1));
        assert_eq!(put("missing", false), (OTHER_TABLES.to_owned(), 2));
        assert_eq!(operations.tables().len(), MAX_TABLES);

        let text = registry.text();
        let series = text.lines().filter(|line| line.contains("operation=\"put\",outcome=\"done\""));
        let in_grpc: Vec<_> = series.filter(|line| line.contains("protocol=\"grpc\"")).collect();
        assert_eq!(in_grpc.len(), MAX_EXPORTED_TABLES + 1);
        let others = (MAX_TABLES - 1 - MAX_EXPORTED_TABLES + 2).to_string();
        assert!(
            in_grpc.iter().any(|line| line.contains(OTHER_TABLES) && line.ends_with(&others)),
            "{others}"
        );
    }

    #[test]
    fn every_variant_is_its_own_index() {
        for (index, operation) in Operation::ALL.into_iter().enumerate() {
            assert_eq!(operation as usize, index);
        }
        for (index, outcome) in Outcome::ALL.into_iter().enumerate() {
            assert_eq!(outcome as usize, index);
        }
        for (index, protocol) in Protocol::ALL.into_iter().enumerate() {
            assert_eq!(protocol as usize, index);
        }
    }
}
