//! Histograms of latencies, and the sums of metrics that contain them.
//!
//! A histogram is a list of numbers, one for each bucket, without the zeros at its end. The buckets
//! are the same everywhere, so the histograms of all nodes and of all times can be added up. Four
//! buckets of equal width double the latency, so a quantile is off by less than a quarter.

use std::time::Duration;

use crate::{MetricsStep, NodeUsage, TableOperations};

/// The number of buckets. The last one has all latencies over 13.1 s.
pub const BUCKETS: usize = 77;
/// The width of the first buckets. The fastest call over a network takes about eight times as long.
const FIRST_WIDTH_NANOS: u64 = 12_500;

/// The bucket of a latency.
pub fn bucket(latency: Duration) -> usize {
    let nanos = u64::try_from(latency.as_nanos()).unwrap_or(u64::MAX);
    let widths = nanos.saturating_sub(1) / FIRST_WIDTH_NANOS;
    let doublings = (widths / 4).checked_ilog2().unwrap_or(0);
    let bucket = 4 * u64::from(doublings) + (widths >> doublings);
    usize::try_from(bucket).unwrap_or(BUCKETS).min(BUCKETS - 1)
}

/// All latencies in a bucket are higher than this, in nanoseconds. The bound of the next bucket is the
/// highest one in it.
pub const fn lower_bound_nanos(bucket: usize) -> u64 {
    let doublings = (bucket / 4).saturating_sub(1);
    ((bucket - 4 * doublings) as u64 * FIRST_WIDTH_NANOS) << doublings
}

/// Adds a histogram to another one.
pub fn add(sum: &mut Vec<u64>, counts: &[u64]) {
    let counts = &counts[..counts.len().min(BUCKETS)];
    if sum.len() < counts.len() {
        sum.resize(counts.len(), 0);
    }
    sum.iter_mut().zip(counts).for_each(|(sum, count)| *sum += count);
}

/// What was counted since an earlier reading of the same histogram.
pub fn since(counts: &[u64], before: &[u64]) -> Vec<u64> {
    let before = before.iter().copied().chain(std::iter::repeat(0));
    let new = counts.iter().zip(before).map(|(count, before)| count.saturating_sub(before));
    let mut new: Vec<u64> = new.collect();
    new.truncate(new.iter().rposition(|count| *count > 0).map_or(0, |last| last + 1));
    new
}

/// Estimates a quantile, as if the latencies were spread evenly within a bucket. None: the histogram
/// is empty.
pub fn quantile(counts: &[u64], quantile: f64) -> Option<Duration> {
    let counts = &counts[..counts.len().min(BUCKETS)];
    let mut remaining = counts.iter().sum::<u64>() as f64 * quantile;
    for (bucket, count) in counts.iter().enumerate().filter(|(_, count)| **count > 0) {
        let lower = lower_bound_nanos(bucket) as f64;
        let upper = lower_bound_nanos(bucket + 1) as f64;
        let count = *count as f64;
        if count >= remaining {
            return Some(Duration::from_nanos((lower + (upper - lower) * remaining / count) as u64));
        }
        remaining -= count;
    }
    None
}

impl TableOperations {
    /// The number of operations.
    pub fn count(&self) -> u64 {
        self.reads.iter().chain(&self.writes).sum()
    }

    /// Adds the operations of another node, step or table.
    pub fn add(&mut self, other: &Self) {
        add(&mut self.reads, &other.reads);
        add(&mut self.writes, &other.writes);
        self.failed += other.failed;
    }
}

impl NodeUsage {
    /// Adds the usage in another step.
    fn add(&mut self, other: &Self) {
        self.processor_used_ms += other.processor_used_ms;
        self.processor_free_ms += other.processor_free_ms;
        self.memory_bytes = self.memory_bytes.max(other.memory_bytes);
        self.disk_used_bytes = self.disk_used_bytes.max(other.disk_used_bytes);
        self.disk_free_bytes = self.disk_free_bytes.min(other.disk_free_bytes);
        add(&mut self.syncs, &other.syncs);
        self.entries_behind = self.entries_behind.max(other.entries_behind);
    }
}

impl MetricsStep {
    /// Adds another step. The tables and partitions of a sum are sorted, so it must begin as an empty
    /// step.
    pub fn add(&mut self, other: Self) {
        if let Some(other) = other.usage {
            match &mut self.usage {
                Some(usage) => usage.add(&other),
                None => self.usage = Some(other),
            }
        }
        for table in other.tables {
            match self.tables.binary_search_by(|known| known.table.cmp(&table.table)) {
                Ok(at) => self.tables[at].add(&table),
                Err(at) => self.tables.insert(at, table),
            }
        }
        for partition in other.partitions {
            match self.partitions.binary_search_by_key(&partition.partition, |known| known.partition) {
                Ok(at) => {
                    self.partitions[at].reads += partition.reads;
                    self.partitions[at].writes += partition.writes;
                }
                Err(at) => self.partitions.insert(at, partition),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::PartitionOperations;

    #[test]
    fn a_bound_belongs_to_the_bucket_below_it() {
        for at in 1..BUCKETS {
            let bound = lower_bound_nanos(at);
            assert_eq!(bucket(Duration::from_nanos(bound)), at - 1, "{bound}");
            assert_eq!(bucket(Duration::from_nanos(bound + 1)), at, "{bound}");
        }
        assert_eq!(bucket(Duration::ZERO), 0);
        assert_eq!(bucket(Duration::MAX), BUCKETS - 1);
        assert_eq!(lower_bound_nanos(BUCKETS - 1), 13_107_200_000);
    }

    #[test]
    fn the_quantiles_of_a_sum_are_those_of_all_latencies() {
        let histogram = |latencies: &[(u64, u64)]| {
            let mut counts = vec![0; BUCKETS];
            latencies
                .iter()
                .for_each(|(micros, count)| counts[bucket(Duration::from_micros(*micros))] += count);
            counts
        };
        let mut sum = Vec::new();
        assert_eq!(quantile(&sum, 0.99), None);
        add(&mut sum, &histogram(&[(1_000, 980)]));
        add(&mut sum, &histogram(&[(3_000_000, 20)]));
        for (wanted, micros) in [(0.5, 1_000.0), (0.95, 1_000.0), (0.99, 3_000_000.0)] {
            let found = quantile(&sum, wanted).unwrap().as_micros() as f64;
            assert!((found / micros - 1.0).abs() < 0.25, "{wanted}: {found} µs");
        }
        assert_eq!(since(&sum, &histogram(&[(3_000_000, 20)])).iter().sum::<u64>(), 980);
        assert!(since(&sum, &sum).is_empty(), "there are no zeros at the end");
        // A later version may have more buckets.
        add(&mut sum, &[1; 500]);
        assert!(sum.len() == BUCKETS && quantile(&[1; 500], 1.0).is_some());
    }

    #[test]
    fn steps_are_added_by_table_and_partition() {
        let table = |table: &str, reads: u64| TableOperations {
            table: table.to_owned(),
            reads: vec![reads],
            ..TableOperations::default()
        };
        let partition = |partition, writes| PartitionOperations { partition, writes, reads: 1 };
        let step = |free, tables, partitions| MetricsStep {
            usage: Some(NodeUsage { disk_free_bytes: free, processor_used_ms: 5, ..NodeUsage::default() }),
            tables,
            partitions,
            ..MetricsStep::default()
        };
        let mut sum = MetricsStep::default();
        sum.add(step(9, vec![table("b", 1), table("a", 2)], vec![partition(7, 1)]));
        sum.add(step(3, vec![table("a", 5)], vec![partition(2, 1), partition(7, 10)]));
        let usage = sum.usage.unwrap();
        assert_eq!((usage.disk_free_bytes, usage.processor_used_ms), (3, 10));
        assert_eq!(sum.tables, [table("a", 7), table("b", 1)]);
        let partitions = sum.partitions.iter().map(|known| (known.partition, known.reads, known.writes));
        assert_eq!(partitions.collect::<Vec<_>>(), [(2, 1, 1), (7, 2, 11)]);
    }
}
