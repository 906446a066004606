//! The measured load of a cluster: the operations on each bucket, and the processor time of each node.
//!
//! The operations on a bucket depend on the clients only. So they stay valid while partitions are split,
//! merged and moved, and they predict the load of any other layout.

use std::collections::BTreeMap;

use placement::{BucketRange, NodeId, TableId};

/// Loads are averages over this time.
pub const LOAD_WINDOW_MS: u64 = 10_000;

/// The average load within the last [`LOAD_WINDOW_MS`].
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Loads {
    /// The nodes that can measure their processor time.
    pub nodes: BTreeMap<NodeId, ProcessorTime>,
    /// The operations on each bucket. Tables without operations are not listed, and a list may end early.
    pub tables: BTreeMap<TableId, Vec<Rate>>,
}

/// The processor time of a node, in cores.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct ProcessorTime {
    pub used: f64,
    /// What its threads and its control group allow.
    pub limit: f64,
    /// Nodes with the same number share their processors. 0: the node shares them with no other node.
    pub machine: u64,
    /// The idle time of the machine.
    pub machine_idle: f64,
}

/// Operations per second. An operation with a large value counts several times.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Rate {
    pub reads: f64,
    pub writes: f64,
}

impl Loads {
    /// The operations on each bucket of a range.
    pub(crate) fn of_buckets(&self, table: TableId, range: BucketRange) -> &[Rate] {
        let buckets = self.tables.get(&table).map_or(&[][..], Vec::as_slice);
        let end = buckets.len().min(usize::from(range.last.0) + 1);
        buckets.get(usize::from(range.first.0)..end).unwrap_or_default()
    }

    /// The operations on a range.
    pub(crate) fn of_range(&self, table: TableId, range: BucketRange) -> Rate {
        self.of_buckets(table, range).iter().fold(Rate::default(), |sum, rate| Rate {
            reads: sum.reads + rate.reads,
            writes: sum.writes + rate.writes,
        })
    }
}

impl Rate {
    pub(crate) fn operations(self) -> f64 {
        self.reads + self.writes
    }
}
