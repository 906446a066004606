//! Replication lag and apply lag.
//!
//! A node may hold ten thousand partitions. Metrics for each of them would be more than people can
//! read and more than Prometheus should store. So there are the maximum and the sum over all
//! partitions, and values by partition only for the [`MAX_SHOWN_PARTITIONS`] with the largest lag.

use std::collections::BTreeSet;

use placement::{NodeId, PartitionId};

use super::registry::{Labels, Registry};

/// How many partitions have values of their own.
pub(crate) const MAX_SHOWN_PARTITIONS: usize = 20;

/// Lags in Raft entries: the largest ones by key, and the sum of all.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Lags<K> {
    largest: BTreeSet<(u64, K)>,
    sum: u64,
}

/// The lags of a node's replicas at the last measurement.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Lag {
    /// Entries that followers do not have yet, in groups that this node leads.
    pub followers: Lags<(PartitionId, NodeId)>,
    /// Entries that are committed but not yet applied on this node.
    pub apply: Lags<PartitionId>,
}

/// Publishes the lags.
#[derive(Debug)]
pub struct LagMetrics {
    registry: Registry,
}

impl<K> Default for Lags<K> {
    fn default() -> Self {
        Self { largest: BTreeSet::new(), sum: 0 }
    }
}

impl<K: Ord + Copy> Lags<K> {
    /// Adds the lag of one replica.
    pub fn add(&mut self, what: K, entries: u64) {
        self.sum = self.sum.saturating_add(entries);
        if entries == 0 {
            return;
        }
        self.largest.insert((entries, what));
        if self.largest.len() > MAX_SHOWN_PARTITIONS {
            self.largest.pop_first();
        }
    }

    fn max(&self) -> u64 {
        self.largest.last().map_or(0, |&(entries, _)| entries)
    }
}

impl LagMetrics {
    /// Registers the metrics.
    pub(super) fn register(registry: &Registry) -> Self {
        let metrics = Self { registry: registry.clone() };
        metrics.publish(&Lag::default(), |_| String::new());
        metrics
    }

    /// Publishes new lags. `name` returns the display name of a node.
    pub fn publish(&self, lag: &Lag, name: impl Fn(NodeId) -> String) {
        let Lag { followers, apply } = lag;
        self.registry.set_gauges(
            "trilith_follower_lag_entries",
            "Replication lag of a follower in entries, for the partitions with the largest lag that this node leads.",
            followers.largest.iter().map(|&(entries, (partition, node))| {
                (vec![("node", name(node)), ("partition", partition.to_string())], entries)
            }),
        );
        self.registry.set_gauges(
            "trilith_apply_lag_entries",
            "Committed entries that this node has not applied yet, for the partitions with the largest lag.",
            apply
                .largest
                .iter()
                .map(|&(entries, partition)| (vec![("partition", partition.to_string())], entries)),
        );
        let gauge = |name, help, value| self.registry.set_gauges(name, help, [(Labels::new(), value)]);
        gauge(
            "trilith_follower_lag_max_entries",
            "Largest replication lag of a follower in entries, over all partitions that this node leads.",
            followers.max(),
        );
        gauge(
            "trilith_follower_lag_sum_entries",
            "Sum of the replication lags of all followers in entries.",
            followers.sum,
        );
        gauge(
            "trilith_apply_lag_max_entries",
            "Largest number of committed entries that a replica on this node has not applied yet.",
            apply.max(),
        );
        gauge(
            "trilith_apply_lag_sum_entries",
            "Sum of the committed entries that replicas on this node have not applied yet.",
            apply.sum,
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_lags_are_shown_and_all_are_summed() {
        let registry = Registry::default();
        let shown = LagMetrics::register(&registry);
        assert!(
            registry.text().contains("# TYPE trilith_apply_lag_entries gauge\n"),
            "the metric is declared before it has values"
        );
        let mut lag = Lag::default();
        let node = NodeId::default();
        for partition in 0..10_000 {
            lag.followers.add((PartitionId(partition), node), partition);
        }
        shown.publish(&lag, |_| "node-2".to_owned());
        let text = registry.text();
        let by_name = text.lines().filter(|line| line.starts_with("trilith_follower_lag_entries{"));
        assert_eq!(by_name.count(), MAX_SHOWN_PARTITIONS);
        for line in [
            "trilith_follower_lag_entries{node=\"node-2\",partition=\"9999\"} 9999",
            "trilith_follower_lag_entries{node=\"node-2\",partition=\"9980\"} 9980",
            "trilith_follower_lag_max_entries 9999",
            "trilith_follower_lag_sum_entries 49995000",
            "trilith_apply_lag_max_entries 0",
        ] {
            assert!(text.lines().any(|found| found == line), "{line}\n{text}");
        }
    }

    #[test]
    fn replicas_without_lag_are_not_shown() {
        let mut apply = Lags::default();
        apply.add(PartitionId(1), 0);
        assert_eq!(apply, Lags::default());
    }
}
