//! Records the metrics of this node in steps of ten seconds, for its history.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use internal::{MetricsStep, NodeUsage, PartitionOperations, TableOperations, latencies};
use placement::PartitionId;
use runtime::observability::history::STEP_MS;
use runtime::observability::metrics::TableMetrics;
use state_machine::partition::Descriptor;

use super::{Member, Node};

/// The counters of a node at the end of a step. All but those of partitions begin at 0 when it starts.
#[derive(Debug, Default)]
struct Counters {
    tables: HashMap<String, TableOperations>,
    partitions: HashMap<PartitionId, PartitionCounters>,
    syncs: Vec<u64>,
    processor_used_ms: u64,
    processor_free_ms: u64,
}

#[derive(Debug)]
struct PartitionCounters {
    /// The counters of a partition that was split or merged since then cannot be compared.
    descriptor: Option<Descriptor>,
    reads: u64,
    writes: u64,
}

impl Member {
    /// Records a step whenever one ends. The steps of all nodes end at the same times, so that they can be
    /// added up.
    pub(super) async fn record_metrics(self: Arc<Self>, node: Arc<Node>) {
        let mut counters = Counters::default();
        loop {
            let now_ms = node.clocks.wall_ms();
            let end_ms = (now_ms + 1).next_multiple_of(STEP_MS);
            tokio::time::sleep(Duration::from_millis(end_ms - now_ms)).await;
            let step = self.history.add(MetricsStep { end_ms, ..self.measure(&node, &mut counters) });
            self.copy_metrics(step).await;
        }
    }

    /// Measures what has happened since the last call.
    fn measure(&self, node: &Node, counters: &mut Counters) -> MetricsStep {
        let tables = node.metrics.operations.tables();
        let tables = tables.iter().filter_map(|table| counters.table(table)).collect();
        let groups = self.groups.all();
        let mut partitions = Vec::new();
        let before = std::mem::take(&mut counters.partitions);
        for group in groups.iter().filter(|group| group.group != PartitionId::META) {
            let now = PartitionCounters {
                descriptor: group.applied().descriptor(),
                reads: group.reads(),
                writes: group.applied().progress().counter,
            };
            let new = before.get(&group.group).and_then(|before| now.since(before, group.is_leader()));
            partitions.extend(new.map(|new| PartitionOperations { partition: group.group.0, ..new }));
            counters.partitions.insert(group.group, now);
        }

        let load = self.meta.own_load();
        let syncs = self.log.metrics().fsync_seconds().counts();
        let usage = NodeUsage {
            processor_used_ms: load.processor_used_ms.saturating_sub(counters.processor_used_ms),
            processor_free_ms: load.processor_free_ms.saturating_sub(counters.processor_free_ms),
            memory_bytes: load.memory_bytes,
            disk_used_bytes: load.disk_used_bytes,
            disk_free_bytes: load.disk_free_bytes,
            syncs: latencies::since(&syncs, &counters.syncs),
            entries_behind: groups.iter().map(|group| group.entries_behind()).sum(),
        };
        counters.syncs = syncs;
        counters.processor_used_ms = load.processor_used_ms;
        counters.processor_free_ms = load.processor_free_ms;
        MetricsStep { end_ms: 0, usage: Some(usage), tables, partitions }
    }
}

impl Counters {
    /// The new operations on a table, if there are any.
    fn table(&mut self, table: &TableMetrics) -> Option<TableOperations> {
        let now = TableOperations {
            table: table.reported_name().to_owned(),
            reads: table.reads.counts(),
            writes: table.writes.counts(),
            failed: table.totals().failed,
        };
        let before = self.tables.insert(now.table.clone(), now.clone()).unwrap_or_default();
        let new = TableOperations {
            table: now.table,
            reads: latencies::since(&now.reads, &before.reads),
            writes: latencies::since(&now.writes, &before.writes),
            failed: now.failed.saturating_sub(before.failed),
        };
        (new.count() > 0 || new.failed > 0).then_some(new)
    }
}

impl PartitionCounters {
    /// The new operations, if there are any. Only the leader counts the writes.
    fn since(&self, before: &Self, is_leader: bool) -> Option<PartitionOperations> {
        let new = PartitionOperations {
            partition: 0,
            reads: self.reads.saturating_sub(before.reads),
            writes: if is_leader { self.writes.saturating_sub(before.writes) } else { 0 },
        };
        (self.descriptor == before.descriptor && new.reads + new.writes > 0).then_some(new)
    }
}

#[cfg(test)]
mod tests {
    use runtime::observability::Protocol;
    use runtime::observability::metrics::{Operation, Operations, Outcome, Registry};

    use super::*;

    #[test]
    fn each_operation_is_in_one_step() {
        let operations = Operations::new(&Registry::default());
        let table = operations.table("orders", || true);
        let mut counters = Counters::default();
        let mut read = |outcome| {
            table.count(Protocol::Grpc, Operation::Get, outcome);
            table.record_duration(&[Operation::Get], Duration::from_millis(1));
            let new = counters.table(&table).unwrap();
            let count = new.count();
            (new.table, count, new.failed)
        };
        assert_eq!(read(Outcome::Failed), ("orders".to_owned(), 1, 1));
        assert_eq!(read(Outcome::Done), ("orders".to_owned(), 1, 0));
        assert_eq!(counters.table(&table), None);
    }

    #[test]
    fn writes_are_counted_by_the_leader_and_reads_by_each_replica() {
        let new = |is_leader, reads, writes| {
            let before = PartitionCounters { descriptor: None, reads: 100, writes: 1_000 };
            let now = PartitionCounters { descriptor: None, reads, writes };
            now.since(&before, is_leader).map(|new| (new.reads, new.writes))
        };
        assert_eq!(new(true, 101, 1_010), Some((1, 10)));
        assert_eq!(new(false, 102, 1_010), Some((2, 0)));
        assert_eq!(new(false, 100, 1_010), None);
        assert_eq!(new(true, 0, 1_001), Some((0, 1)), "a replica that was replaced counts from 0 again");
    }
}
