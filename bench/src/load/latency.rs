//! Latency histograms, with correction for coordinated omission.

use std::time::Duration;

use hdrhistogram::Histogram;
use serde::{Deserialize, Serialize};
use thiserror::Error;

/// Longer latencies are recorded as this value.
const MAX_LATENCY: Duration = Duration::from_mins(10);

/// Precision of the histogram. Latencies are recorded in microseconds.
const SIGNIFICANT_DIGITS: u8 = 3;

/// The histogram could not be created or merged.
#[derive(Debug, Error)]
#[error("cannot record latencies: {0}")]
pub struct HistogramError(String);

/// The latencies of many operations.
#[derive(Debug, Clone)]
pub struct Latencies {
    histogram: Histogram<u64>,
}

impl Latencies {
    /// An empty histogram.
    pub fn new() -> Result<Self, HistogramError> {
        let histogram = Histogram::new_with_bounds(1, MAX_LATENCY.as_micros() as u64, SIGNIFICANT_DIGITS)
            .map_err(|error| HistogramError(error.to_string()))?;
        Ok(Self { histogram })
    }

    /// Records a latency, capped at `MAX_LATENCY`.
    pub fn record(&mut self, latency: Duration) {
        self.histogram.saturating_record(latency.as_micros().try_into().unwrap_or(u64::MAX));
    }

    /// Adds all of `other`.
    pub fn merge(&mut self, other: &Self) -> Result<(), HistogramError> {
        self.histogram.add(&other.histogram).map_err(|error| HistogramError(error.to_string()))
    }

    /// The number of recorded latencies.
    pub fn count(&self) -> u64 {
        self.histogram.len()
    }

    /// Corrects the latencies of a closed loop for coordinated omission.
    ///
    /// A client that waits one second for a response sends nothing meanwhile, so a stall shows as
    /// one slow operation. At a steady rate, many operations would have been slow. The steady rate
    /// is assumed to be one operation per median latency. For each longer latency, the operations
    /// that would have been sent during it are added.
    #[must_use]
    pub fn corrected(&self) -> Self {
        let interval = self.histogram.value_at_quantile(0.5).max(1);
        Self { histogram: self.histogram.clone_correct(interval) }
    }

    /// The mean, the percentiles and the maximum.
    pub fn summary(&self) -> LatencySummary {
        let at = |quantile| self.histogram.value_at_quantile(quantile);
        LatencySummary {
            mean_us: self.histogram.mean(),
            p50_us: at(0.5),
            p90_us: at(0.9),
            p99_us: at(0.99),
            p999_us: at(0.999),
            max_us: self.histogram.max(),
        }
    }
}

/// A summary of latencies, in microseconds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub struct LatencySummary {
    pub mean_us: f64,
    /// The median.
    pub p50_us: u64,
    /// The 90th percentile.
    pub p90_us: u64,
    /// The 99th percentile.
    pub p99_us: u64,
    /// The 99.9th percentile.
    pub p999_us: u64,
    /// The maximum.
    pub max_us: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    const MILLISECOND: Duration = Duration::from_millis(1);

    #[test]
    fn correction_adds_the_operations_omitted_during_a_stall() {
        let mut latencies = Latencies::new().unwrap();
        for _ in 0..999 {
            latencies.record(MILLISECOND);
        }
        latencies.record(1_000 * MILLISECOND);
        let raw = latencies.summary();
        let corrected = latencies.corrected();
        // Without the correction, even the 99.9th percentile does not show the stall. A caller with
        // a steady rate would have spent half of the two seconds in it.
        assert_eq!(raw.p999_us, 1_000);
        assert!(corrected.count() > 1_990, "{}", corrected.count());
        assert!(corrected.summary().p90_us > 750_000, "{:?}", corrected.summary());
        assert_eq!(corrected.summary().max_us, raw.max_us);
    }

    #[test]
    fn steady_latencies_need_no_correction() {
        let mut latencies = Latencies::new().unwrap();
        for _ in 0..1_000 {
            latencies.record(MILLISECOND);
        }
        assert_eq!(latencies.corrected().summary(), latencies.summary());
    }

    #[test]
    fn merged_latencies_count_together() {
        let mut one = Latencies::new().unwrap();
        one.record(MILLISECOND);
        let mut other = Latencies::new().unwrap();
        other.record(3 * MILLISECOND);
        one.merge(&other).unwrap();
        assert_eq!(one.count(), 2);
        assert!((one.summary().mean_us - 2_000.0).abs() < 5.0);
    }

    #[test]
    fn out_of_range_latencies_are_counted() {
        let mut latencies = Latencies::new().unwrap();
        latencies.record(Duration::ZERO);
        latencies.record(Duration::from_hours(1));
        assert_eq!(latencies.count(), 2);
    }
}
