//! The load of the cluster, as an average over the recent samples of its nodes.

use std::collections::VecDeque;
use std::sync::Arc;

use internal::LoadSample;
use placement::{BucketCount, NodeId, TableId};
use planner::{LOAD_WINDOW_MS, Loads, ProcessorTime, Rate};

/// The samples of a node within the last [`LOAD_WINDOW_MS`], the oldest first.
#[derive(Debug, Clone, Default)]
pub(super) struct Samples(VecDeque<(u64, Arc<LoadSample>)>);

impl Samples {
    pub(super) fn record(&mut self, sample: LoadSample, now_ms: u64) {
        while self.0.pop_front_if(|(at_ms, _)| *at_ms + LOAD_WINDOW_MS <= now_ms).is_some() {}
        self.0.push_back((now_ms, Arc::new(sample)));
    }

    /// Adds the processor time of the node, and the operations that it has served.
    pub(super) fn add_to(&self, loads: &mut Loads, node: NodeId) {
        let Some((_, last)) = self.0.back() else { return };
        let samples = || self.0.iter().map(|(_, sample)| sample);
        let interval_ms = samples().map(|sample| sample.interval_ms as f64).sum::<f64>().max(1.0);
        let cores =
            |of: fn(&LoadSample) -> u64| samples().map(|sample| of(sample) as f64).sum::<f64>() / interval_ms;
        let time = ProcessorTime {
            used: cores(|sample| sample.processor_used_ms),
            limit: last.processor_limit_millicores as f64 / 1_000.0,
            machine: last.machine,
            machine_idle: cores(|sample| sample.machine_idle_ms),
        };
        loads.nodes.insert(node, time);
        for counted in samples().flat_map(|sample| &sample.operations) {
            let rates = loads.tables.entry(TableId(counted.table)).or_default();
            let buckets = (counted.first_bucket..BucketCount::MAX).map(|bucket| bucket as usize);
            for (bucket, (reads, writes)) in buckets.zip(counted.reads.iter().zip(&counted.writes)) {
                rates.resize(rates.len().max(bucket + 1), Rate::default());
                if let Some(rate) = rates.get_mut(bucket) {
                    rate.reads += f64::from(*reads) * 1_000.0 / interval_ms;
                    rate.writes += f64::from(*writes) * 1_000.0 / interval_ms;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use internal::BucketOperations;

    use super::*;
    use crate::testing::node;

    /// Half a second in which a node has served reads of bucket 2.
    fn sample(reads: u32) -> LoadSample {
        let operations =
            BucketOperations { table: 7, first_bucket: 1, reads: vec![0, reads], writes: vec![5, 0] };
        LoadSample {
            interval_ms: 500,
            processor_used_ms: 100,
            processor_limit_millicores: 1_500,
            machine: 9,
            machine_idle_ms: 250,
            operations: vec![operations],
        }
    }

    #[test]
    fn the_load_is_the_average_of_the_window_summed_over_the_nodes() {
        let mut samples = Samples::default();
        for half_second in 0..60 {
            samples.record(sample(if half_second < 50 { 1_000 } else { 0 }), half_second * 500);
        }
        let mut loads = Loads::default();
        samples.add_to(&mut loads, node(1));
        samples.add_to(&mut loads, node(2));
        assert_eq!(
            loads.nodes[&node(1)],
            ProcessorTime { used: 0.2, limit: 1.5, machine: 9, machine_idle: 0.5 }
        );
        let rates: Vec<_> = loads.tables[&TableId(7)].iter().map(|rate| (rate.reads, rate.writes)).collect();
        assert_eq!(rates, [(0.0, 0.0), (0.0, 20.0), (2_000.0, 0.0)]);
    }
}
