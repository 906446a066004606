//! Samples the memory and disk use of the nodes.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use e2e::Scenario;
use e2e::cluster::security::User;
use e2e::metrics::Metrics;
use futures::future::try_join_all;
use parking_lot::Mutex;
use tokio::time::{MissedTickBehavior, interval, sleep};

use super::super::SAMPLE_INTERVAL;
use super::{NODES, Target};

const LOG_INTERVAL: Duration = Duration::from_secs(10);
/// The test fails at this size of a data folder, before it fills the disk of the machine.
const MAX_DISK_MIB: u64 = 8 << 10;

/// Bytes by the name of a gauge.
type Sizes = BTreeMap<String, u64>;

pub struct Monitor {
    user: User,
    peaks: Mutex<[Sizes; NODES]>,
}

impl Monitor {
    pub async fn new(target: &Target) -> anyhow::Result<Self> {
        let user = target.cluster.create_user("monitor", &["--role", "metrics"]).await?;
        Ok(Self { user, peaks: Mutex::default() })
    }

    /// Fails early if a node has ended or uses too much of the disk.
    pub async fn run(&self, scenario: &Scenario, target: &Target, duration: Duration) -> anyhow::Result<()> {
        let logs = try_join_all((0..NODES).map(|node| self.log_sizes(scenario, target, node)));
        tokio::select! {
            () = sleep(duration) => Ok(()),
            result = self.sample_memory(target) => result,
            result = logs => result.map(drop),
        }
    }

    pub fn log_peaks(&self, scenario: &Scenario) {
        for (node, peaks) in self.peaks.lock().iter().enumerate() {
            scenario.log(format_args!("peaks of node {node} in MiB: {}", format_sizes(peaks)));
        }
    }

    pub async fn operations_by_table(&self, target: &Target) -> anyhow::Result<BTreeMap<String, u64>> {
        self.sum_by(target, "trilith_operations_total", "table").await
    }

    pub async fn log_rejected_connections(&self, scenario: &Scenario, target: &Target) -> anyhow::Result<()> {
        let counts = self.sum_by(target, "trilith_connections_rejected_total", "protocols").await?;
        scenario.log(format_args!("rejected connections: {counts:?}"));
        Ok(())
    }

    async fn sum_by(
        &self,
        target: &Target,
        metric: &str,
        label: &str,
    ) -> anyhow::Result<BTreeMap<String, u64>> {
        let mut sums = BTreeMap::new();
        for node in target.cluster.running() {
            let metrics = Metrics::scrape(target.cluster.http_address(node)?, &self.user).await?;
            for (value, count) in metrics.sum_by(metric, label)? {
                *sums.entry(value).or_default() += count;
            }
        }
        Ok(sums)
    }

    async fn sample_memory(&self, target: &Target) -> anyhow::Result<()> {
        loop {
            for node in 0..NODES {
                self.record(node, &process_sizes(target, node)?);
            }
            sleep(SAMPLE_INTERVAL).await;
        }
    }

    async fn log_sizes(&self, scenario: &Scenario, target: &Target, node: usize) -> anyhow::Result<()> {
        let mut ticks = interval(LOG_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        loop {
            ticks.tick().await;
            let metrics = Metrics::scrape(target.cluster.http_address(node)?, &self.user).await;
            let mut sizes = process_sizes(target, node)?;
            match metrics {
                Ok(metrics) => sizes.extend(metrics.sum_by("trilith_memory_used_bytes", "part")?),
                Err(error) => scenario.log(format_args!("node {node} has no metrics: {error:#}")),
            }
            self.record(node, &sizes);
            let disk = disk_bytes(target.cluster.data(node)?) >> 20;
            scenario.log(format_args!("node {node} in MiB: {}; disk {disk}", format_sizes(&sizes)));
            ensure!(disk <= MAX_DISK_MIB, "node {node} uses {disk} MiB of the disk");
        }
    }

    fn record(&self, node: usize, sizes: &Sizes) {
        let peaks = &mut self.peaks.lock()[node];
        for (name, bytes) in sizes {
            let peak = peaks.entry(name.clone()).or_default();
            *peak = (*peak).max(*bytes);
        }
    }
}

fn process_sizes(target: &Target, node: usize) -> anyhow::Result<Sizes> {
    let mib = target.status_mib(node, "RssAnon:").with_context(|| format!("node {node}"))?;
    Ok([("RssAnon".to_owned(), mib << 20)].into())
}

/// Files that the node deletes meanwhile count as empty.
fn disk_bytes(path: &Path) -> u64 {
    match path.read_dir() {
        Ok(entries) => entries.flatten().map(|entry| disk_bytes(&entry.path())).sum(),
        Err(_) => path.metadata().map_or(0, |file| file.len()),
    }
}

fn format_sizes(sizes: &Sizes) -> String {
    let sizes = sizes.iter().filter(|(_, bytes)| **bytes > 0);
    sizes.map(|(name, bytes)| format!("{name} {}", bytes.div_ceil(1 << 20))).collect::<Vec<_>>().join(", ")
}
