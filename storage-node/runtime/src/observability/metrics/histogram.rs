//! Histograms of durations. Those of `prometheus-client` lock a mutex for each value, and their
//! counts cannot be read.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use internal::latencies::{self, BUCKETS};
use prometheus_client::encoding::{EncodeMetric, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::{MetricType, TypedMetric};

/// A histogram of durations, with the buckets of [`latencies`]. Prometheus gets one for each doubling:
/// their upper bounds are 50 µs, 100 µs, … 13.1 s and infinity.
#[derive(Debug, Clone, Default)]
pub struct Histogram(Arc<Buckets>);

#[derive(Debug)]
struct Buckets {
    counts: [AtomicU64; BUCKETS],
    sum_nanos: AtomicU64,
}

impl Default for Buckets {
    fn default() -> Self {
        Self { counts: [const { AtomicU64::new(0) }; BUCKETS], sum_nanos: AtomicU64::new(0) }
    }
}

impl Histogram {
    /// The number of buckets that are one for Prometheus.
    const BUCKETS_PER_DOUBLING: usize = 4;

    /// Records a duration.
    pub fn record(&self, took: Duration) {
        self.record_several(1, took);
    }

    /// Records the same duration several times.
    pub fn record_several(&self, times: u64, took: Duration) {
        let nanos = u64::try_from(took.as_nanos()).unwrap_or(u64::MAX);
        self.0.counts[latencies::bucket(took)].fetch_add(times, Ordering::Relaxed);
        self.0.sum_nanos.fetch_add(nanos.wrapping_mul(times), Ordering::Relaxed);
    }

    /// The total count.
    pub fn count(&self) -> u64 {
        self.0.counts.iter().map(|count| count.load(Ordering::Relaxed)).sum()
    }

    /// The sum of all durations.
    pub fn sum(&self) -> Duration {
        Duration::from_nanos(self.0.sum_nanos.load(Ordering::Relaxed))
    }

    /// The number of durations over a limit, which is rounded up to the bound of its bucket.
    pub(crate) fn count_above(&self, limit: Duration) -> u64 {
        let above = self.0.counts.iter().skip(latencies::bucket(limit) + 1);
        above.map(|count| count.load(Ordering::Relaxed)).sum()
    }

    /// The current counts by bucket.
    pub fn counts(&self) -> Vec<u64> {
        self.0.counts.iter().map(|count| count.load(Ordering::Relaxed)).collect()
    }

    /// The upper bound of each bucket for Prometheus in seconds, and its count. The last bound is
    /// infinite.
    fn buckets(&self) -> Vec<(f64, u64)> {
        let doublings = self.0.counts.chunks(Self::BUCKETS_PER_DOUBLING).enumerate();
        let buckets = doublings.map(|(doubling, counts)| {
            let next = (doubling + 1) * Self::BUCKETS_PER_DOUBLING;
            let bound = latencies::lower_bound_nanos(next) as f64 / 1e9;
            let count = counts.iter().map(|count| count.load(Ordering::Relaxed)).sum();
            (if next < BUCKETS { bound } else { f64::INFINITY }, count)
        });
        buckets.collect()
    }
}

impl TypedMetric for Histogram {
    const TYPE: MetricType = MetricType::Histogram;
}

impl EncodeMetric for Histogram {
    /// Concurrent recordings may be missing, but the counts agree with each other.
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> fmt::Result {
        let buckets = self.buckets();
        let count = buckets.iter().map(|(_, count)| count).sum();
        let sum = self.0.sum_nanos.load(Ordering::Relaxed) as f64 / 1e9;
        encoder.encode_histogram::<NoLabelSet>(sum, count, &buckets, None)
    }

    fn metric_type(&self) -> MetricType {
        Self::TYPE
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bound_belongs_to_its_own_bucket() {
        let cases = [
            (0, 0.000_05),
            (50_000, 0.000_05),
            (50_001, 0.000_1),
            (100_000, 0.000_1),
            (100_001, 0.000_2),
            (1_000_000_000, 1.638_4),
            (13_107_200_000, 13.107_2),
            (13_107_200_001, f64::INFINITY),
            (u64::MAX, f64::INFINITY),
        ];
        for (nanos, bound) in cases {
            let histogram = Histogram::default();
            histogram.record(Duration::from_nanos(nanos));
            let first = histogram.buckets().into_iter().find(|&(_, count)| count == 1).unwrap();
            let same =
                if bound.is_infinite() { first.0.is_infinite() } else { (first.0 - bound).abs() < 1e-12 };
            assert!(same, "{nanos}: {first:?}");
        }
    }

    #[test]
    fn durations_are_counted_by_bucket() {
        let histogram = Histogram::default();
        histogram.record(Duration::from_micros(20));
        histogram.record_several(3, Duration::from_secs(2));
        let counts = histogram.counts();
        assert_eq!((counts[1], counts[latencies::bucket(Duration::from_secs(2))]), (1, 3));
        assert_eq!(histogram.count(), 4);
        assert_eq!(histogram.count_above(Duration::from_secs(1)), 3);
        assert_eq!(histogram.count_above(Duration::from_secs(2)), 0);
    }

    #[test]
    fn concurrent_updates_are_not_lost() {
        let histogram = Histogram::default();
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| {
                    for _ in 0..10_000 {
                        histogram.record(Duration::from_millis(1));
                    }
                });
            }
        });
        assert_eq!(histogram.count(), 40_000);
        assert_eq!(histogram.0.sum_nanos.load(Ordering::Relaxed), 40_000_000_000);
    }
}
