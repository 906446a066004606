//! Decides by load and size which partitions are split and merged.
//!
//! ```text
//!   the leader's node is short of processor time ─┐
//!   the partition is a large part of its load     ├─▶ split, and another node leads the upper part
//!   another node has free processor time          ┘
//!   the partition is large ─────────────────────────▶ split in the middle
//!   two neighbours are small and quiet ─────────────▶ merge, once this was so for long
//! ```
//!
//! The thresholds are so far apart that a constant load never causes a split and a merge in turn.
//! `e2e/models/src/load.rs` checks this.

use crate::bucket::{Bucket, BucketRange};

/// The average processor time of a node, in milliseconds per second. So 1,000 is one processor.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct ProcessorTime {
    /// The time that the node uses.
    pub used: u64,
    /// The time that it could use in addition. Nodes that share processors share this time too.
    pub free: u64,
}

/// The average load of a partition on the node of its leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct PartitionLoad {
    /// The processor time that the partition needs there, in milliseconds per second.
    pub processor_ms: u64,
    /// The number of reads and writes per second.
    pub operations: u64,
}

/// When partitions are split and merged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Thresholds {
    /// A node with a lower percentage of free processor time is short of it.
    pub short_percent: u64,
    /// Another node can lead a part if it has at least this percentage of free processor time.
    pub room_percent: u64,
    /// Only a partition that causes at least this percentage of its node's load is split.
    pub large_percent: u64,
    /// Only a partition with at least this number of operations per second is split by load.
    pub busy_operations: u64,
    /// A partition with fewer operations per second is quiet.
    pub quiet_operations: u64,
    /// A partition that takes more disk space is split.
    pub max_bytes: u64,
    /// Two partitions are merged only if they take at most this disk space together.
    pub max_merged_bytes: u64,
}

impl Default for Thresholds {
    fn default() -> Self {
        Self {
            short_percent: 10,
            room_percent: 25,
            large_percent: 25,
            busy_operations: 20,
            quiet_operations: 4,
            // A replica is copied as a whole, which takes about a minute for this size.
            max_bytes: 8 << 30,
            max_merged_bytes: 1 << 30,
        }
    }
}

/// A split by load divides a partition into at most this number of parts, one after the other. The
/// smallest part of a busy partition is then not quiet.
const MAX_PARTS: u16 = 4;

impl Thresholds {
    /// Into how many equal parts a partition should be divided by load. One of them is split off now,
    /// for the node with the most free time. `others` are the other nodes with a replica. None: the
    /// partition is not split.
    pub fn parts(
        &self,
        partition: PartitionLoad,
        leader: ProcessorTime,
        others: &[ProcessorTime],
    ) -> Option<u16> {
        let is_short = leader.free * 100 < (leader.used + leader.free) * self.short_percent;
        let is_large = partition.processor_ms * 100 >= leader.used * self.large_percent;
        if !is_short || !is_large || partition.operations < self.busy_operations {
            return None;
        }
        let has_room = |node: &&ProcessorTime| {
            node.free > 0 && node.free * 100 >= (node.used + node.free) * self.room_percent
        };
        let with_room = others.iter().filter(has_room);
        let most_free = with_room.clone().map(|node| node.free).max()?;
        let parts = (with_room.count() + 1).min(usize::from(MAX_PARTS)) as u16;
        (parts..=MAX_PARTS).find(|parts| partition.processor_ms / u64::from(*parts) <= most_free)
    }

    /// Whether a partition is quiet.
    pub fn is_quiet(&self, partition: PartitionLoad) -> bool {
        partition.operations < self.quiet_operations
    }
}

/// The first bucket of the upper part, if a range is divided into this number of equal parts and the
/// last one is split off. None: a single bucket cannot be split.
pub fn split_off(range: BucketRange, parts: u16) -> Option<Bucket> {
    let length = range.last.0 - range.first.0 + 1;
    let upper = length.div_ceil(parts.max(2));
    (length > 1).then(|| Bucket(range.first.0 + length - upper))
}

#[cfg(test)]
mod tests {
    use super::*;

    const BUSY: PartitionLoad = PartitionLoad { processor_ms: 900, operations: 10_000 };
    const SHORT: ProcessorTime = ProcessorTime { used: 950, free: 50 };
    const IDLE: ProcessorTime = ProcessorTime { used: 50, free: 950 };

    fn parts(partition: PartitionLoad, leader: ProcessorTime, others: &[ProcessorTime]) -> Option<u16> {
        Thresholds::default().parts(partition, leader, others)
    }

    #[test]
    fn a_partition_gets_a_part_for_each_node_with_room() {
        assert_eq!(parts(BUSY, SHORT, &[IDLE, IDLE]), Some(3));
        assert_eq!(parts(BUSY, SHORT, &[IDLE, SHORT]), Some(2));
        assert_eq!(parts(BUSY, SHORT, &[IDLE; 6]), Some(4));
        let half_idle = ProcessorTime { used: 700, free: 300 };
        assert_eq!(parts(BUSY, SHORT, &[half_idle]), Some(3), "a smaller part fits");
    }

    #[test]
    fn a_split_must_help() {
        assert_eq!(parts(BUSY, ProcessorTime { used: 900, free: 200 }, &[IDLE]), None, "not short");
        assert_eq!(parts(BUSY, SHORT, &[SHORT, SHORT]), None, "the processors are shared");
        assert_eq!(parts(BUSY, SHORT, &[]), None, "there is no other replica");
        let small = PartitionLoad { processor_ms: 200, ..BUSY };
        assert_eq!(parts(small, SHORT, &[IDLE]), None, "others cause the load");
        assert_eq!(parts(PartitionLoad { operations: 9, ..BUSY }, SHORT, &[IDLE]), None);
        let little = ProcessorTime { used: 0, free: 200 };
        assert_eq!(parts(BUSY, SHORT, &[little]), None, "no part fits");
        assert_eq!(parts(BUSY, ProcessorTime::default(), &[IDLE]), None, "the processor time is unknown");
    }

    #[test]
    fn the_upper_part_is_split_off() {
        let range = |first, last| BucketRange { first: Bucket(first), last: Bucket(last) };
        assert_eq!(split_off(range(0, 63), 2), Some(Bucket(32)));
        assert_eq!(split_off(range(0, 63), 3), Some(Bucket(42)));
        assert_eq!(split_off(range(16, 18), 4), Some(Bucket(18)));
        assert_eq!(split_off(range(7, 7), 2), None);
    }
}
