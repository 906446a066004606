//! A metric, measured in several rounds.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::median;
use crate::load::latency::LatencySummary;

/// The unit of a metric.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Unit {
    /// Operations per second: higher is better.
    PerSecond,
    /// Megabytes per second: higher is better.
    MegabytesPerSecond,
    /// Microseconds: lower is better.
    Microseconds,
    /// Milliseconds: lower is better.
    Milliseconds,
    /// Seconds: lower is better.
    Seconds,
    /// Percent of one CPU core: lower is better.
    PercentOfCore,
    /// Mebibytes: lower is better.
    Mebibytes,
    /// A ratio of two other metrics.
    Times,
}

impl Unit {
    /// Formats a value with this unit.
    pub fn show(self, value: f64) -> String {
        match self {
            Self::PerSecond => format!("{}/s", thousands(value)),
            Self::MegabytesPerSecond => format!("{} MB/s", thousands(value)),
            Self::Microseconds => format!("{} µs", thousands(value)),
            Self::Milliseconds if value >= 100.0 => format!("{} ms", thousands(value)),
            Self::Milliseconds => format!("{value:.2} ms"),
            Self::Seconds => format!("{value:.2} s"),
            Self::PercentOfCore => format!("{value:.1} %"),
            Self::Mebibytes => format!("{value:.2} MiB"),
            Self::Times => format!("{value:.2}×"),
        }
    }
}

/// The value of a metric for one system in one round.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct Sample {
    pub value: f64,
    /// The latencies under the same load, corrected for coordinated omission.
    pub latency: Option<LatencySummary>,
}

impl From<f64> for Sample {
    fn from(value: f64) -> Self {
        Self { value, latency: None }
    }
}

/// The required ratio.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Goal {
    /// At least this ratio, for rates.
    AtLeast(f64),
    /// At most this ratio, for times.
    AtMost(f64),
}

impl Goal {
    pub fn is_met(self, ratio: f64) -> bool {
        match self {
            Self::AtLeast(least) => ratio >= least,
            Self::AtMost(most) => ratio <= most,
        }
    }
}

impl fmt::Display for Goal {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::AtLeast(least) => write!(out, "≥ {least:.2}×"),
            Self::AtMost(most) => write!(out, "≤ {most:.2}×"),
        }
    }
}

/// A metric: one row of a report. It is measured for Trilith, and for a baseline if there is one.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Metric {
    pub name: String,
    pub unit: Unit,
    /// The values of Trilith, by round.
    pub trilith: Vec<Sample>,
    /// The values of the baseline in the same rounds. Empty without a baseline.
    pub baseline: Vec<Sample>,
    /// The required ratio, if there is one.
    pub goal: Option<Goal>,
}

impl Metric {
    /// A metric without values.
    pub fn new(name: impl Into<String>, unit: Unit) -> Self {
        Self { name: name.into(), unit, trilith: Vec::new(), baseline: Vec::new(), goal: None }
    }

    /// The same metric with a required ratio.
    #[must_use]
    pub fn with_goal(self, goal: Goal) -> Self {
        Self { goal: Some(goal), ..self }
    }

    /// Trilith divided by the baseline: the median of the ratios within each round. The speed of
    /// the machine varies more between rounds than within one.
    pub fn ratio(&self) -> Option<f64> {
        let ratios: Vec<f64> = self
            .trilith
            .iter()
            .zip(&self.baseline)
            .filter(|(_, baseline)| baseline.value > 0.0)
            .map(|(trilith, baseline)| trilith.value / baseline.value)
            .collect();
        median(&ratios)
    }

    /// Formats the values of the last round, for progress messages.
    pub fn last_round(&self, baseline_name: &str) -> String {
        let (trilith, baseline) = (self.trilith.last(), self.baseline.last());
        let describe = |name: &str, sample: &Sample| format!("{name} {}", self.unit.show(sample.value));
        let ratio = trilith.zip(baseline).filter(|(_, baseline)| baseline.value > 0.0);
        let parts = [
            baseline.map(|baseline| describe(baseline_name, baseline)),
            trilith.map(|trilith| describe("Trilith", trilith)),
            ratio.map(|(trilith, baseline)| format!("{:.2}×", trilith.value / baseline.value)),
        ];
        parts.into_iter().flatten().collect::<Vec<_>>().join(", ")
    }

    /// The goal and whether it is met. Empty without a goal.
    pub fn goal_result(&self) -> String {
        match (self.goal, self.ratio()) {
            (Some(goal), Some(ratio)) => {
                format!("{goal}: {}", if goal.is_met(ratio) { "met" } else { "MISSED" })
            }
            (Some(goal), None) => format!("{goal}: not measured"),
            (None, _) => String::new(),
        }
    }

    /// The cells of the row: name, Trilith, baseline, ratio, and the latencies of both.
    pub fn cells(&self) -> Vec<String> {
        let median_of = |samples: &[Sample]| {
            let values: Vec<f64> = samples.iter().map(|sample| sample.value).collect();
            median(&values).map(|value| self.unit.show(value)).unwrap_or_default()
        };
        vec![
            self.name.clone(),
            median_of(&self.trilith),
            median_of(&self.baseline),
            self.ratio().map(|ratio| format!("{ratio:.2}×")).unwrap_or_default(),
            latencies(&self.trilith),
            latencies(&self.baseline),
        ]
    }
}

/// The p50 and p99 latencies in milliseconds, as medians over the rounds.
fn latencies(samples: &[Sample]) -> String {
    let over_rounds = |take: fn(&LatencySummary) -> u64| {
        let values: Vec<f64> = samples
            .iter()
            .filter_map(|sample| sample.latency.as_ref())
            .map(|latency| take(latency) as f64 / 1_000.0)
            .collect();
        median(&values)
    };
    match (over_rounds(|latency| latency.p50_us), over_rounds(|latency| latency.p99_us)) {
        (Some(p50), Some(p99)) => format!("{p50:.2}/{p99:.2} ms"),
        _ => String::new(),
    }
}

/// Formats a whole number with commas between thousands.
pub fn thousands(value: f64) -> String {
    let digits = format!("{value:.0}");
    let mut shown = String::with_capacity(digits.len() + digits.len() / 3);
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            shown.push(',');
        }
        shown.push(digit);
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::*;

    fn metric(trilith: &[f64], other: &[f64]) -> Metric {
        let samples = |values: &[f64]| values.iter().copied().map(Sample::from).collect();
        Metric { trilith: samples(trilith), baseline: samples(other), ..Metric::new("puts", Unit::PerSecond) }
    }

    #[test]
    fn ratios_are_taken_within_a_round() {
        // The ratios are 3, 1 and 6. The ratio of the medians would be 2.
        let metric = metric(&[6_000.0, 1_500.0, 3_000.0], &[2_000.0, 1_500.0, 500.0]);
        assert_eq!(metric.ratio(), Some(3.0));
        assert_eq!(metric.cells()[1..4], ["3,000/s", "1,500/s", "3.00×"]);
    }

    #[test]
    fn the_last_round_is_formatted() {
        let round = metric(&[1.0, 11_015.0], &[1.0, 46_260.0]);
        assert_eq!(round.last_round("Redis"), "Redis 46,260/s, Trilith 11,015/s, 0.24×");
        assert_eq!(metric(&[], &[46_260.0]).last_round("Redis"), "Redis 46,260/s");
    }

    #[test]
    fn without_a_baseline_there_is_no_ratio() {
        let metric = metric(&[1.0], &[]);
        assert_eq!(metric.ratio(), None);
        assert_eq!(metric.cells()[2..], ["", "", "", ""]);
    }

    #[test]
    fn latencies_are_medians_over_the_rounds() {
        let latency = |p50_us, p99_us| Sample {
            value: 1.0,
            latency: Some(LatencySummary { p50_us, p99_us, ..LatencySummary::default() }),
        };
        let shown = latencies(&[latency(900, 9_000), latency(1_000, 3_000), latency(5_000, 4_000)]);
        assert_eq!(shown, "1.00/4.00 ms");
    }

    #[test]
    fn a_goal_is_met_or_missed() {
        let rates = metric(&[40.0], &[100.0]);
        assert_eq!(rates.clone().with_goal(Goal::AtLeast(0.4)).goal_result(), "≥ 0.40×: met");
        assert_eq!(rates.clone().with_goal(Goal::AtLeast(0.41)).goal_result(), "≥ 0.41×: MISSED");
        assert_eq!(rates.clone().with_goal(Goal::AtMost(0.39)).goal_result(), "≤ 0.39×: MISSED");
        assert_eq!(rates.goal_result(), "");
        assert_eq!(metric(&[1.0], &[]).with_goal(Goal::AtMost(2.5)).goal_result(), "≤ 2.50×: not measured");
    }

    #[test]
    fn thousands_have_commas() {
        assert_eq!(thousands(0.0), "0");
        assert_eq!(thousands(999.4), "999");
        assert_eq!(thousands(1_234_567.0), "1,234,567");
    }
}
