//! Decides from samples whether the memory of the nodes grows.
//!
//! The memory of a healthy node is not constant, so only like is compared with like:
//!
//! - Caches and memtables fill up to their sizes. They are subtracted.
//! - Replicas need memory, and a process may keep it after they are gone. So the samples are grouped by the
//!   highest number of replicas that their process has had.
//! - Buffers come and go, but a leak raises the minimum. So the minimum of the last third of a series is
//!   compared with that of its first third.
//!
//! Each process has its own series, for leaks that a restart ends. All nodes together have another one, for
//! state that grows and survives restarts.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::ensure;

use crate::workload_checker::data_types::memory::NodeMemory;

/// The memory limit of the nodes.
pub const MEMORY_LIMIT_MIB: u64 = 768;
/// The time between two samples of a node.
pub const SAMPLE_INTERVAL: Duration = Duration::from_secs(10);
const MIB: u64 = 1 << 20;
/// The samples of a younger process are not compared.
const WARM_UP_SECONDS: u64 = 60;
/// The start of one process, as computed from two samples, differs by less.
const START_TOLERANCE_SECONDS: u64 = 20;
/// The width of a group, in replicas.
const GROUP_REPLICAS: u64 = 50;
/// The minimum number of samples in a third.
const MIN_SAMPLES: usize = 4;
/// A run of this length must have enough samples for a comparison.
const LONG_RUN_SECONDS: u64 = 900;
/// The buffers of the Raft log may fill 8 % of the limit, and are not in the metrics. The rest is for client
/// sessions and fragmentation.
const MAX_GROWTH_PERCENT: u64 = 12;
const MAX_STEADY_GROWTH_PERCENT: u64 = 2;
const MAX_RESIDENT_PERCENT: u64 = 90;

/// The samples of a run.
#[derive(Debug, Default)]
pub struct MemoryCheck {
    samples: Vec<Sample>,
}

#[derive(Debug)]
struct Sample {
    /// The time in the run.
    seconds: u64,
    /// When the process started, by the same clock.
    started: i64,
    max_replicas: u64,
    node: NodeMemory,
}

/// The minimum of the memory outside of caches, in the first and the last third of a series.
struct Trend {
    series: String,
    samples: usize,
    first_bytes: u64,
    last_bytes: u64,
}

impl MemoryCheck {
    /// Adds a sample. Times must not decrease.
    pub fn add(&mut self, seconds: u64, node: NodeMemory) {
        let started = seconds as i64 - node.uptime_seconds as i64;
        let previous = self.samples.iter().rfind(|sample| sample.node.name == node.name);
        let (started, max_replicas) = previous
            .filter(|previous| previous.started.abs_diff(started) < START_TOLERANCE_SECONDS)
            .map_or((started, 0), |previous| (previous.started, previous.max_replicas));
        self.samples.push(Sample { seconds, started, max_replicas: max_replicas.max(node.replicas), node });
    }

    /// Checks the samples. Returns the peak and the largest growth.
    pub fn verdict(&self) -> anyhow::Result<String> {
        self.check(MAX_GROWTH_PERCENT)
    }

    /// The same for nodes whose buffers have had enough time to fill.
    pub fn steady_state_verdict(&self) -> anyhow::Result<String> {
        self.check(MAX_STEADY_GROWTH_PERCENT)
    }

    fn check(&self, max_growth_percent: u64) -> anyhow::Result<String> {
        let peak = self.peak_bytes();
        let trends = self.trends();
        let limit_bytes = MEMORY_LIMIT_MIB * MIB;
        ensure!(peak > 0, "there are no samples");
        let usage = format!("{} of {MEMORY_LIMIT_MIB} MiB", peak / MIB);
        ensure!(peak * 100 <= limit_bytes * MAX_RESIDENT_PERCENT, "a node used {usage}");
        let peak = format!("at most {usage}");
        let Some(trend) = trends.iter().max_by_key(|trend| trend.growth_bytes()) else {
            let is_short = self.samples.last().is_some_and(|last| last.seconds < LONG_RUN_SECONDS);
            ensure!(is_short, "no series has enough samples");
            return Ok(format!("{peak}, too short for a trend"));
        };
        let growth = trend.growth_bytes();
        let is_steady = growth * 100 <= limit_bytes * max_growth_percent;
        ensure!(is_steady, "the memory of {} grew by {} MiB", trend.series, growth / MIB);
        Ok(format!("{peak}, grew by at most {} MiB", growth / MIB))
    }

    /// The peak, and a line for each series.
    pub fn summary(&self) -> String {
        let mut lines = vec![format!(
            "{} samples of memory with a peak of {} MiB. The minimum without caches, by thirds:",
            self.samples.len(),
            self.peak_bytes() / MIB
        )];
        for Trend { series, samples, first_bytes, last_bytes } in self.trends() {
            let first = first_bytes / MIB;
            let last = last_bytes / MIB;
            lines.push(format!("  {first:4} MiB first, {last:4} MiB last, {samples:4} samples: {series}"));
        }
        lines.join("\n")
    }

    /// All samples.
    pub fn csv(&self) -> String {
        let mut lines = vec!["seconds,node,uptime_seconds,replicas,resident_bytes,cache_bytes".to_owned()];
        for Sample { seconds, node, .. } in &self.samples {
            let NodeMemory { name, uptime_seconds, replicas, resident_bytes, cache_bytes } = node;
            lines
                .push(format!("{seconds},{name},{uptime_seconds},{replicas},{resident_bytes},{cache_bytes}"));
        }
        lines.join("\n") + "\n"
    }

    fn peak_bytes(&self) -> u64 {
        self.samples.iter().map(|sample| sample.node.resident_bytes).max().unwrap_or(0)
    }

    fn trends(&self) -> Vec<Trend> {
        let mut all = BTreeMap::<String, Vec<u64>>::new();
        for Sample { started, max_replicas, node, .. } in &self.samples {
            if node.uptime_seconds < WARM_UP_SECONDS {
                continue;
            }
            let replicas = max_replicas.next_multiple_of(GROUP_REPLICAS);
            for subject in ["all nodes".to_owned(), format!("{} (started at {started} s)", node.name)] {
                let series = all.entry(format!("{subject} with up to {replicas} replicas")).or_default();
                series.push(node.resident_bytes.saturating_sub(node.cache_bytes));
            }
        }
        let trend = |(series, bytes): (String, Vec<u64>)| {
            let third = Some(bytes.len() / 3).filter(|third| *third >= MIN_SAMPLES)?;
            let first = bytes.iter().take(third).min()?;
            let last = bytes.iter().rev().take(third).min()?;
            Some(Trend { series, samples: bytes.len(), first_bytes: *first, last_bytes: *last })
        };
        all.into_iter().filter_map(trend).collect()
    }
}

impl Trend {
    fn growth_bytes(&self) -> u64 {
        self.last_bytes.saturating_sub(self.first_bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The verdict about an hour in which a node restarts every ten minutes, and its caches fill up. The
    /// function gets the time and the uptime, and returns the replicas and the MiB outside of caches.
    fn verdict(node: impl Fn(u64, u64) -> (u64, u64)) -> Result<String, String> {
        let mut check = MemoryCheck::default();
        for seconds in (0..3_600).step_by(10) {
            let uptime_seconds = seconds % 600;
            let (replicas, other) = node(seconds, uptime_seconds);
            let cache_bytes = uptime_seconds / 3 * MIB;
            let name = "node".to_owned();
            let resident_bytes = other * MIB + cache_bytes;
            check.add(seconds, NodeMemory { name, uptime_seconds, replicas, resident_bytes, cache_bytes });
        }
        check.verdict().map_err(|error| error.to_string())
    }

    #[test]
    fn caches_buffers_and_more_replicas_are_no_leak() {
        verdict(|_, uptime| (14, 100 + uptime % 120)).unwrap();
        verdict(|seconds, _| if seconds < 2_100 { (14, 100) } else { (214, 300) }).unwrap();
    }

    #[test]
    fn a_leak_is_found_although_the_node_restarts() {
        let in_process = verdict(|_, uptime| (14, 100 + uptime / 3)).unwrap_err();
        assert!(in_process.contains("node (started at"), "{in_process}");
        let in_state = verdict(|seconds, _| (14, 100 + seconds / 20)).unwrap_err();
        assert!(in_state.contains("all nodes"), "{in_state}");
    }

    #[test]
    fn a_node_must_stay_below_its_limit() {
        assert!(verdict(|_, _| (14, 550)).unwrap_err().contains("a node used"));
    }
}
