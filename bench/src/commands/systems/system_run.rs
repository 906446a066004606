//! One run of a system: start it, write all keys, warm it up, run all loads, and stop it.
//!
//! The system has the machine to itself. Systems could alternate more often if all were running,
//! but thirteen idle processes would take a tenth of two cores, and not the same share from each
//! system.

use std::time::Duration;

use bench::{
    cluster::{
        UnderTest, Usage,
        process::{machine_cpu_seconds, wait_until_idle},
    },
    load::{Distribution, Keys, Load, Workload},
    report::systems::{OperationMix, Record, Scenario},
    target::Routing,
};
use tokio::time::Instant;

use super::RunSettings;
use crate::commands::{
    Launcher, RunningCluster, progress,
    system::{DEFAULT_CONNECTIONS, LoadTarget, System},
};

const KEY_SIZE: usize = 16;
const MAX_KEYS: usize = 10_000;
/// The maximum size of all values. With more data, most of the time would be spent on writing the
/// initial keys.
const MAX_DATA_BYTES: usize = 64 << 20;
/// The number of connections to systems that pipeline. The operations in flight are spread over
/// them.
const PIPELINED_CONNECTIONS: usize = 4;
/// How long to wait for background work such as compaction.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
const FILL_TIMEOUT: Duration = Duration::from_mins(2);
/// How often a load is measured at most, if the machine is busy.
const MAX_ATTEMPTS: usize = 3;

/// One run of a system in a round.
pub struct SystemRun<'a> {
    /// Starts the system.
    pub launcher: &'a Launcher,
    /// The length of the measurements.
    pub settings: &'a RunSettings,
    /// The round, from 1.
    pub round: usize,
    pub system: System,
    /// Value size in bytes.
    pub value_size: usize,
}

impl SystemRun<'_> {
    /// Measures all loads. Returns the version of the system, and a record for each load.
    pub async fn run(&self) -> anyhow::Result<(String, Vec<Record>)> {
        match self.system {
            System::Trilith | System::TrilithStream => {
                self.run_on(self.launcher.start_trilith(1, false).await?).await
            }
            System::Noop => self.run_on(self.launcher.start_noop(self.value_size).await?).await,
            System::Etcd => self.run_on(self.launcher.start_etcd(None).await?).await,
            System::Redis => self.run_on(self.launcher.start_redis().await?).await,
            System::Nats => self.run_on(self.launcher.start_nats().await?).await,
            System::ZooKeeper => self.run_on(self.launcher.start_zookeeper().await?).await,
        }
    }

    async fn run_on<C: UnderTest>(
        &self,
        started: RunningCluster<C>,
    ) -> anyhow::Result<(String, Vec<Record>)> {
        let cluster = &started.cluster;
        // The stream belongs to the same program.
        let program = if self.system == System::TrilithStream { System::Trilith } else { self.system };
        let version = format!("{program} {}", cluster.reported_version().await?);
        let endpoints = cluster.load_endpoints().await?;
        let target = LoadTarget {
            endpoints: &endpoints,
            connections: DEFAULT_CONNECTIONS,
            table: "",
            routing: Routing::Leader,
        };

        let initial_keys = Load {
            operations: Some(self.keys()),
            ..self.load(64, FILL_TIMEOUT, self.workload(Distribution::Sequential, 0.0))
        };
        self.system.load(&target, &initial_keys).await?;
        // Warm up just-in-time compilers and caches before the first measurement.
        let mixed = self.load(64, self.settings.first_warm_up, self.workload(Distribution::Uniform, 0.5));
        self.system.load(&target, &mixed).await?;

        let mut records = Vec::new();
        for mix in OperationMix::ALL {
            for clients in self.settings.clients.iter().copied() {
                let scenario = Scenario { mix, value_size: self.value_size, clients };
                let record =
                    until_undisturbed(async || self.measure(cluster, &target, scenario).await).await?;
                progress(&format!(
                    "round {}: {}, values of {} bytes, {mix}, {clients} clients: {:.0}/s, {:.2} ms",
                    self.round,
                    self.system,
                    self.value_size,
                    record.per_second,
                    record.latency.p50 as f64 / 1_000.0
                ));
                records.push(record);
            }
        }
        started.cluster.shut_down().await?;
        Ok((version, records))
    }

    /// Measures one load. Resource usage is read after the servers are idle again, so that it
    /// includes background work.
    async fn measure<C: UnderTest>(
        &self,
        cluster: &C,
        target: &LoadTarget<'_>,
        scenario: Scenario,
    ) -> anyhow::Result<Record> {
        let workload = self.workload(Distribution::Uniform, scenario.mix.read_share());
        let load =
            self.load(scenario.clients, self.settings.measured, workload).with_warm_up(self.settings.warm_up);
        let processes = cluster.processes()?;
        wait_until_idle(&processes, IDLE_TIMEOUT).await?;
        let (before, synced_before) = (Usage::of(&processes)?, cluster.total_log_syncs().await?);
        let begin = CpuTime::now(&processes)?;
        let measured = self.system.load(target, &load).await?;
        let others_percent = CpuTime::now(&processes)?.others_percent_since(&begin);
        let resident_bytes = Usage::of(&processes)?.resident_bytes;
        wait_until_idle(&processes, IDLE_TIMEOUT).await?;
        let (after, synced) = (Usage::of(&processes)?, cluster.total_log_syncs().await?);

        let operations = measured.succeeded as f64;
        let only_puts = scenario.mix == OperationMix::Puts;
        let put_bytes = operations * (KEY_SIZE + scenario.value_size) as f64;
        Ok(Record {
            round: self.round,
            system: self.system.to_string(),
            scenario,
            per_second: measured.per_second,
            latency: measured.latency.into(),
            corrected: measured.corrected.into(),
            cpu_us: (after.cpu_seconds - before.cpu_seconds) * 1e6 / operations,
            resident_mib: resident_bytes as f64 / f64::from(1 << 20),
            written_per_byte: only_puts
                .then(|| after.written_bytes.saturating_sub(before.written_bytes) as f64 / put_bytes),
            syncs_per_put: synced
                .zip(synced_before)
                .filter(|_| only_puts)
                .map(|(after, before)| (after - before) / operations),
            other_cpu_percent: others_percent,
            failed: measured.failed,
        })
    }

    fn keys(&self) -> u64 {
        (MAX_DATA_BYTES / self.value_size.max(1)).clamp(1, MAX_KEYS) as u64
    }

    fn workload(&self, distribution: Distribution, read_share: f64) -> Workload {
        let keys = Keys::new(self.keys(), KEY_SIZE, distribution);
        Workload::new(keys, (self.value_size, self.value_size), read_share, self.round as u64)
    }

    /// A load with one operation in flight per client. If the system pipelines, a few connections
    /// carry the operations of all clients, as client libraries of these systems do.
    fn load(&self, clients: usize, duration: Duration, workload: Workload) -> Load {
        if !self.system.pipelines() {
            return Load::closed(clients, duration, workload);
        }
        let connections = clients.min(PIPELINED_CONNECTIONS);
        Load::closed(connections, duration, workload).with_window(clients / connections)
    }
}

/// Repeats a measurement while the machine is busy. The last result counts, whatever its throughput.
async fn until_undisturbed(measure: impl AsyncFn() -> anyhow::Result<Record>) -> anyhow::Result<Record> {
    for _ in 1..MAX_ATTEMPTS {
        let record = measure().await?;
        if !record.is_disturbed() {
            return Ok(record);
        }
        progress(&format!("others used {:.0} % of the CPU: the load is repeated", record.other_cpu_percent));
    }
    measure().await
}

/// The CPU time used up to a point in time.
struct CpuTime {
    at: Instant,
    machine: f64,
    measured: f64,
}

impl CpuTime {
    fn now(servers: &[u32]) -> anyhow::Result<Self> {
        let generator = std::process::id();
        let measured = Usage::of(servers)?.cpu_seconds + Usage::of(&[generator])?.cpu_seconds;
        Ok(Self { at: Instant::now(), machine: machine_cpu_seconds()?, measured })
    }

    /// CPU usage since `begin`, in percent of all cores, without the servers and the load
    /// generator. Some of it is kernel work on their behalf.
    fn others_percent_since(&self, begin: &Self) -> f64 {
        let cores = std::thread::available_parallelism().map_or(1, usize::from) as f64;
        let others = (self.machine - begin.machine) - (self.measured - begin.measured);
        let all = self.at.duration_since(begin.at).as_secs_f64() * cores;
        (others / all * 100.0).max(0.0)
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use bench::report::systems::record::Percentiles;

    use super::*;

    fn record_with(other_cpu_percent: f64) -> Record {
        let latency = Percentiles { p50: 1, p99: 1, p999: 1 };
        Record {
            round: 1,
            system: String::new(),
            scenario: Scenario { mix: OperationMix::Puts, value_size: 1, clients: 1 },
            per_second: 1.0,
            latency,
            corrected: latency,
            cpu_us: 1.0,
            resident_mib: 1.0,
            written_per_byte: None,
            syncs_per_put: None,
            other_cpu_percent,
            failed: 0,
        }
    }

    #[tokio::test]
    async fn only_a_disturbed_load_is_repeated() {
        for (percents, counted) in [([5, 1, 2, 3], 5), ([40, 5, 1, 2], 5), ([40, 30, 20, 1], 20)] {
            let records = RefCell::new(percents.into_iter().map(|percent| record_with(percent.into())));
            let record = until_undisturbed(async || Ok(records.borrow_mut().next().unwrap())).await.unwrap();
            assert_eq!(record, record_with(counted.into()));
        }
    }
}
