//! One run: starts a system, applies the loads of a section, and stops the system.
//!
//! The system has the machine to itself. Systems could alternate more often if all were running, but thirteen
//! idle processes would take a tenth of two cores.

use std::{collections::BTreeMap, time::Duration};

use anyhow::{Context as _, ensure};
use bench::{
    cluster::{
        UnderTest, Usage,
        process::{machine_cpu_seconds, wait_until_idle},
    },
    load::{Load, LoadResult, Write},
    target::Routing,
};
use futures::future::try_join_all;
use tokio::time::Instant;

use super::{
    outages,
    results::{Figure, Record},
    sections::{ALL_KILLED, Case, KEY_BYTES, LEADER_KILLED, Section, Step},
};
use crate::commands::{
    Launcher, RunningCluster, progress,
    system::{DEFAULT_CONNECTIONS, LoadTarget, System},
};

/// The number of connections to systems that pipeline. The operations in flight are spread over them.
const PIPELINED_CONNECTIONS: usize = 4;
/// How long to wait for background work such as compactions.
const IDLE_TIMEOUT: Duration = Duration::from_mins(1);
/// How often a load is measured at most, if the machine is busy.
const MAX_ATTEMPTS: usize = 5;

pub struct Run<'a> {
    pub section: &'a Section,
    pub system: System,
    /// The round, from 1.
    pub round: usize,
    /// The rounds up to this one follow on the same cluster.
    pub last_round: usize,
}

impl Run<'_> {
    /// Returns the version of the system, and a record for each load.
    pub async fn measure(&self, launcher: &Launcher) -> anyhow::Result<(String, Vec<Record>)> {
        let launcher =
            Launcher { round_trip: self.section.round_trip, memory: self.section.memory, ..launcher.clone() };
        match self.system {
            System::Trilith | System::TrilithStream => {
                self.run_on(launcher.start_trilith(1, false).await?).await
            }
            System::Noop => self.run_on(launcher.start_noop(256).await?).await,
            System::Etcd => self.run_on(launcher.start_etcd(None).await?).await,
            System::Redis => self.run_on(launcher.start_redis().await?).await,
            System::Nats => self.run_on(launcher.start_nats().await?).await,
            System::ZooKeeper => self.run_on(launcher.start_zookeeper().await?).await,
        }
    }

    async fn run_on<C: UnderTest>(
        &self,
        mut started: RunningCluster<C>,
    ) -> anyhow::Result<(String, Vec<Record>)> {
        let cluster = &mut started.cluster;
        // The stream belongs to the same program.
        let program = if self.system == System::TrilithStream { System::Trilith } else { self.system };
        let version = format!("{program} {}", cluster.reported_version().await?);
        let mut records = Vec::new();
        for round in self.round..=self.last_round {
            records.extend(Self { round, ..*self }.steps(cluster, program, round > self.round).await?);
        }
        started.cluster.shut_down().await?;
        Ok((version, records))
    }

    async fn steps<C: UnderTest>(
        &self,
        cluster: &mut C,
        program: System,
        is_prepared: bool,
    ) -> anyhow::Result<Vec<Record>> {
        let mut records = Vec::new();
        for step in &self.section.steps {
            let first = records.len();
            match step {
                Step::Table(..) | Step::Prepare(_) if is_prepared => {}
                Step::Prepare(case) | Step::Measure(case)
                    if case.only.is_some_and(|only| only != program) => {}
                Step::Table(name, partitions) => cluster.add_table(name, *partitions).await?,
                Step::Prepare(case) => {
                    let is_stream =
                        self.system == System::Trilith && case.load.workload.write == Write::Update;
                    let system = if is_stream { System::TrilithStream } else { self.system };
                    let done = apply(system, endpoints(cluster, case).await?, case.clone()).await?;
                    ensure!(
                        done.failed == 0,
                        "cannot write the keys: {}",
                        done.last_failure.unwrap_or_default()
                    );
                }
                Step::Measure(case) => {
                    records.extend(until_undisturbed(async || self.loads(cluster, &[case]).await).await?);
                }
                Step::Together(one, other) => {
                    records
                        .extend(until_undisturbed(async || self.loads(cluster, &[one, other]).await).await?);
                }
                Step::Outages => {
                    let all = outages::kill_all(self.system, cluster).await?;
                    let leader = outages::kill_leader(self.system, cluster).await?;
                    let outages = [(ALL_KILLED, all)].into_iter().chain(leader.map(|ms| (LEADER_KILLED, ms)));
                    records
                        .extend(outages.map(|(load, ms)| self.record(load, [(Figure::Outage, ms)].into())));
                }
            }
            records.iter().skip(first).for_each(|record| self.report(record));
        }
        Ok(records)
    }

    /// Measures loads at the same time. Resource usage is read after the servers are idle again, so that it
    /// includes background work.
    async fn loads<C: UnderTest>(&self, cluster: &C, cases: &[&Case]) -> anyhow::Result<Vec<Record>> {
        let processes = cluster.processes()?;
        let mut loads = Vec::new();
        for case in cases {
            let mut case = (*case).clone();
            case.load.workload.seed = self.round as u64;
            loads.push(apply(self.system, endpoints(cluster, &case).await?, case));
        }
        wait_until_idle(&processes, IDLE_TIMEOUT).await?;
        let (before, synced_before) = (Usage::of(&processes)?, cluster.total_log_syncs().await?);
        let (began, others_before) = (Instant::now(), other_cpu_seconds(&processes)?);
        let results = try_join_all(loads).await?;
        let cores = std::thread::available_parallelism().map_or(1, usize::from) as f64;
        let others = (other_cpu_seconds(&processes)? - others_before) / began.elapsed().as_secs_f64() / cores;
        let resident_bytes = Usage::of(&processes)?.resident_bytes;
        wait_until_idle(&processes, IDLE_TIMEOUT).await?;
        let (after, synced) = (Usage::of(&processes)?, cluster.total_log_syncs().await?);

        let records = cases.iter().zip(results).map(|(case, measured)| {
            let operations = measured.succeeded as f64;
            let mut figures = BTreeMap::from([
                (Figure::Throughput, measured.per_second),
                (Figure::P50, measured.latency.p50_us as f64 / 1e3),
                (Figure::P99, measured.corrected.p99_us as f64 / 1e3),
                (Figure::CpuTime, (after.cpu_seconds - before.cpu_seconds) * 1e6 / operations),
                (Figure::Memory, resident_bytes as f64 / f64::from(1 << 20)),
            ]);
            if case.load.workload.read_share == 0.0 {
                let copies = operations * processes.len() as f64;
                let written = after.written_bytes.saturating_sub(before.written_bytes) as f64;
                let bytes = (KEY_BYTES + case.load.workload.value_size.1) as f64;
                figures.insert(Figure::WriteAmplification, written / copies / bytes);
                let syncs = synced.zip(synced_before).map(|(after, before)| (after - before) / copies);
                figures.extend(syncs.map(|syncs| (Figure::SyncsPerPut, syncs)));
            }
            if let Some(why) = measured.last_failure {
                progress(&format!(
                    "{}: {} operations failed, the last one with: {why}",
                    case.name, measured.failed
                ));
            }
            let other_cpu_percent = (others * 100.0).max(0.0).round();
            Record { failed: measured.failed, other_cpu_percent, ..self.record(case.name, figures) }
        });
        Ok(records.collect())
    }

    fn record(&self, load: &str, mut figures: BTreeMap<Figure, f64>) -> Record {
        figures.values_mut().for_each(|value| *value = (*value * 1e3).round() / 1e3);
        let (section, load) = (self.section.name.to_owned(), load.to_owned());
        Record {
            section,
            load,
            system: self.system,
            round: self.round,
            figures,
            failed: 0,
            other_cpu_percent: 0.0,
        }
    }

    fn report(&self, record: &Record) {
        let shown =
            self.section.figures.iter().filter_map(|figure| Some(figure.show(*record.figures.get(figure)?)));
        let shown = shown.collect::<Vec<_>>().join(", ");
        progress(&format!(
            "{}, round {}: {}, {}: {shown}",
            record.section, self.round, self.system, record.load
        ));
    }
}

async fn endpoints<C: UnderTest>(cluster: &C, case: &Case) -> anyhow::Result<Vec<String>> {
    Ok(if case.routing == Routing::Any { cluster.node_endpoints() } else { cluster.load_endpoints().await? })
}

/// Runs a load on a thread of its own, so that no other load delays it. With several tables, the result has the
/// latencies of the slowest one.
async fn apply(system: System, endpoints: Vec<String>, case: Case) -> anyhow::Result<LoadResult> {
    let Case { tables, routing, load, .. } = case;
    let clients = load.clients / tables.len();
    // If the system pipelines, a few connections carry the operations of all clients, as in its libraries.
    let connections = if system.pipelines() { clients.min(PIPELINED_CONNECTIONS) } else { clients };
    let load = Load { clients: connections, ..load }.with_window(clients / connections);
    let all = async move {
        let parts = tables.iter().map(async |table| {
            let target =
                LoadTarget { endpoints: &endpoints, connections: DEFAULT_CONNECTIONS, table, routing };
            system.load(&target, &load).await
        });
        let parts = try_join_all(parts).await?;
        let per_second = parts.iter().map(|part| part.per_second).sum();
        let succeeded = parts.iter().map(|part| part.succeeded).sum();
        let failed = parts.iter().map(|part| part.failed).sum();
        let slowest =
            parts.into_iter().max_by_key(|part| part.corrected.p99_us).context("there is no table")?;
        anyhow::Ok(LoadResult { per_second, succeeded, failed, ..slowest })
    };
    let (sender, result) = tokio::sync::oneshot::channel();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    std::thread::spawn(move || sender.send(runtime.block_on(all)).is_ok());
    result.await?
}

/// Repeats a measurement while the machine is busy. The last result counts, whatever its throughput.
async fn until_undisturbed(
    measure: impl AsyncFn() -> anyhow::Result<Vec<Record>>,
) -> anyhow::Result<Vec<Record>> {
    for _ in 1..MAX_ATTEMPTS {
        let records = measure().await?;
        let Some(record) = records.iter().find(|record| record.is_disturbed()) else { return Ok(records) };
        progress(&format!("others used {:.0} % of the CPU: the load is repeated", record.other_cpu_percent));
    }
    measure().await
}

/// The CPU time of the machine without that of the servers and of the load generator.
fn other_cpu_seconds(servers: &[u32]) -> anyhow::Result<f64> {
    Ok(machine_cpu_seconds()?
        - Usage::of(servers)?.cpu_seconds
        - Usage::of(&[std::process::id()])?.cpu_seconds)
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;
    use crate::commands::compare::sections;

    #[tokio::test]
    async fn only_a_disturbed_load_is_repeated() {
        let run = Run {
            section: &sections::all(Duration::ZERO, 1_000)[0],
            system: System::Etcd,
            round: 1,
            last_round: 1,
        };
        let record =
            |percent: u8| Record { other_cpu_percent: percent.into(), ..run.record("", BTreeMap::new()) };
        for (percents, counted) in [(vec![5, 1], 5), (vec![40, 5, 1], 5), (vec![60, 50, 40, 30, 20, 1], 20)] {
            let records = RefCell::new(percents.into_iter().map(record));
            let last =
                until_undisturbed(async || Ok(records.borrow_mut().next().into_iter().collect())).await;
            assert_eq!(last.unwrap(), [record(counted)]);
        }
    }
}
