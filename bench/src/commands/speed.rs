//! Throughput and latency of Trilith and etcd, in rounds.
//!
//! Both clusters run all the time, and one of them is under load. The other is left idle and not
//! suspended with a signal: after a suspended Raft cluster resumes, all its timers have expired. It
//! holds elections and moves its leaders, and would be measured in an unusual state. The CPU usage
//! of the idle clusters is measured and reported; it is less than the difference between rounds.
//! Before each measurement both clusters must be idle, so that no system pays for background work
//! after the previous load. The system that is measured first alternates by round.
//!
//! Requests to both systems go directly to the leader. If only one system could choose its node,
//! the comparison would measure that choice. Separate rows measure requests to any node, as sent by
//! clients behind a load balancer.

mod steps;

use std::{sync::Arc, time::Duration};

use anyhow::Context as _;
use bench::{
    cluster::{
        EtcdCluster, SingleLeaderCluster, TrilithCluster, UnderTest,
        process::{Usage, cpu_share, wait_until_idle},
    },
    load::{self, Distribution, Keys, Load, LoadModel, LoadResult, Workload},
    report::{Metric, Unit, metric::Sample},
    target::{Etcd, Routing, Trilith, TrilithStream},
};

use futures::future::try_join_all;

use super::{Launcher, progress};
pub use steps::ratio;
use steps::{BUSY_TABLES, Figure, MANY_PARTITIONS, PUT_64, Shape, Step, steps};

/// All keys are written before the first measurement, so that every read finds a value.
const KEYS: u64 = 10_000;
const KEY_SIZE: usize = 16;
const VALUE_SIZE: usize = 256;
/// How long to wait for background work such as compaction.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);

/// Options of the comparison.
#[derive(Debug, Clone, Copy)]
pub struct SpeedOptions {
    /// The number of rounds.
    pub rounds: usize,
    /// The measured time of each load.
    pub duration: Duration,
    /// The warm-up before the measured time.
    pub warm_up: Duration,
    /// TCP connections in total, the same number for both systems.
    pub connections: usize,
}

/// The result of the comparison.
#[derive(Debug, Default)]
pub struct Speed {
    pub metrics: Vec<Metric>,
    /// How the metrics were measured.
    pub notes: Vec<String>,
    /// The measured versions.
    pub versions: Vec<String>,
}

/// Both clusters, and the options of the comparison.
struct Rig<'a> {
    trilith: &'a TrilithCluster,
    etcd: &'a EtcdCluster,
    options: SpeedOptions,
    processes: Vec<u32>,
    notes: Vec<String>,
}

/// Starts both systems, runs all rounds, and stops the systems.
pub async fn measure(launcher: &Launcher, options: SpeedOptions) -> anyhow::Result<Speed> {
    progress("starting three Trilith nodes and three etcd nodes");
    let trilith = launcher.start_trilith(1, false).await?;
    let etcd = launcher.start_etcd(None).await?;
    trilith.cluster.create_table(MANY_PARTITIONS, 64).await?;
    for number in 0..BUSY_TABLES {
        trilith.cluster.create_table(&busy_table(number), 1).await?;
    }
    trilith.cluster.wait_for_leaders("default").await?;
    let processes = [trilith.cluster.process_ids()?, etcd.cluster.processes()?].concat();
    let mut rig =
        Rig { trilith: &trilith.cluster, etcd: &etcd.cluster, options, processes, notes: Vec::new() };
    rig.preload().await?;
    rig.note_idle_cpu().await?;
    let mut metrics = rig.rounds().await?;
    metrics.extend(steps::partition_ratios(&metrics));
    let versions = vec![
        format!("trilith {}", trilith.cluster.version().await?),
        format!("etcd {}", etcd.cluster.version().await?),
    ];
    let notes = rig.notes;
    trilith.cluster.stop().await?;
    etcd.cluster.shut_down().await?;
    Ok(Speed { metrics, notes, versions })
}

impl Rig<'_> {
    async fn rounds(&mut self) -> anyhow::Result<Vec<Metric>> {
        let steps = steps();
        let mut metrics: Vec<Metric> = steps
            .iter()
            .map(|step| Metric { goal: step.goal, ..Metric::new(step.name, step.figure.unit()) })
            .collect();
        let mut fsyncs = Metric::new("log fsyncs per put and node, 64 clients", Unit::FsyncsPerWrite);
        for round in 0..self.options.rounds {
            for (step, metric) in steps.iter().zip(&mut metrics) {
                progress(&format!("round {} of {}: {}", round + 1, self.options.rounds, step.name));
                let count_fsyncs = step.name == PUT_64;
                for turn in 0..2 {
                    let trilith_turn = (turn + round) % 2 == 0;
                    let before = if count_fsyncs { self.fsyncs(trilith_turn).await? } else { 0.0 };
                    let Some((sample, measured)) = self.measure_step(step, trilith_turn).await? else {
                        continue;
                    };
                    let (samples, syncs) = if trilith_turn {
                        (&mut metric.trilith, &mut fsyncs.trilith)
                    } else {
                        (&mut metric.baseline, &mut fsyncs.baseline)
                    };
                    samples.push(sample);
                    if count_fsyncs {
                        let synced = self.fsyncs(trilith_turn).await? - before;
                        let writes = measured.succeeded as f64 * bench::cluster::NODES as f64;
                        syncs.push(Sample::from(synced / writes));
                    }
                }
            }
        }
        metrics.push(fsyncs);
        Ok(metrics)
    }

    /// Measures one system in a step. Returns `None` if the step does not apply to the system.
    async fn measure_step(
        &mut self,
        step: &Step,
        trilith: bool,
    ) -> anyhow::Result<Option<(Sample, LoadResult)>> {
        let shape = if trilith { Some(step.trilith) } else { step.etcd };
        let Some(shape) = shape else { return Ok(None) };
        wait_until_idle(&self.processes, IDLE_TIMEOUT).await?;
        let workload = workload(Distribution::Uniform).with_read_share(shape.read_share);
        let mut load = Load::closed(shape.clients, self.options.duration, workload)
            .with_window(shape.window)
            .with_warm_up(self.options.warm_up);
        load.model = shape.rate.map_or(LoadModel::Closed, |per_second| LoadModel::Open { per_second });
        let nodes = if trilith { self.trilith.process_ids()? } else { self.etcd.processes()? };
        let before = Usage::of(&nodes)?.cpu_seconds;
        let measured = if trilith {
            self.load_trilith(shape, &load).await?
        } else {
            self.load_etcd(shape, &load).await?
        };
        let cpu_seconds = Usage::of(&nodes)?.cpu_seconds - before;
        let system = if trilith { "Trilith" } else { "etcd" };
        if measured.failed > 0 {
            let why = measured.last_failure.clone().unwrap_or_default();
            self.notes
                .push(format!("{}: {} operations of {system} failed: {why}", step.name, measured.failed));
        }
        if measured.missing > 0 {
            self.notes.push(format!("{}: {} reads of {system} found no value", step.name, measured.missing));
        }
        let value = match step.figure {
            Figure::Throughput => measured.per_second,
            Figure::Latency => measured.latency.p50_us as f64 / 1e3,
            Figure::CpuTime => cpu_seconds * 1e6 / measured.succeeded as f64,
        };
        Ok(Some((Sample { value, latency: Some(measured.corrected) }, measured)))
    }

    /// Runs a load in equal parts on several tables. The result has the latencies of the slowest part.
    async fn load_tables(&self, tables: usize, load: &Load) -> anyhow::Result<LoadResult> {
        let (endpoints, connections) = (self.trilith.endpoints(), self.options.connections);
        let part = Load { clients: load.clients / BUSY_TABLES, ..load.clone() };
        let mut targets = Vec::new();
        for number in 0..BUSY_TABLES {
            let table = busy_table(number % tables);
            targets.push(Arc::new(Trilith::open(&endpoints, connections, &table, Routing::Leader).await?));
        }
        let parts = try_join_all(targets.iter().map(|target| load::run(target, &part))).await?;
        let per_second = parts.iter().map(|part| part.per_second).sum();
        let failed = parts.iter().map(|part| part.failed).sum();
        let slowest =
            parts.into_iter().max_by_key(|part| part.corrected.p99_us).context("there is no load")?;
        Ok(LoadResult { per_second, failed, ..slowest })
    }

    async fn load_trilith(&self, shape: Shape, load: &Load) -> anyhow::Result<LoadResult> {
        let Shape { table, routing, busy_tables, .. } = shape;
        if let Some(tables) = busy_tables {
            return self.load_tables(tables, load).await;
        }
        let (endpoints, connections) = (self.trilith.endpoints(), self.options.connections);
        if shape.window > 1 {
            let target = TrilithStream::open(&endpoints, connections, table, routing).await?;
            return Ok(load::run(&Arc::new(target), load).await?);
        }
        let target = Trilith::open(&endpoints, connections, table, routing).await?;
        Ok(load::run(&Arc::new(target), load).await?)
    }

    async fn load_etcd(&self, shape: Shape, load: &Load) -> anyhow::Result<LoadResult> {
        let mut endpoints = self.etcd.node_endpoints();
        if shape.routing == Routing::Leader {
            endpoints = vec![endpoints.swap_remove(self.etcd.leader().await?)];
        }
        let target = Etcd::open(&endpoints, self.options.connections, &self.etcd.access).await?;
        Ok(load::run(&Arc::new(target), load).await?)
    }

    /// Writes every key once, so that reads find them, and the first round does not run on an
    /// emptier store than the last.
    async fn preload(&self) -> anyhow::Result<()> {
        progress("writing every key once");
        let mut load = Load::closed(64, Duration::from_mins(2), workload(Distribution::Sequential));
        load.operations = Some(KEYS);
        self.load_etcd(Shape::unary(64, 0.0), &load).await?;
        for table in ["", MANY_PARTITIONS] {
            self.load_trilith(Shape { table, ..Shape::unary(64, 0.0) }, &load).await?;
        }
        Ok(())
    }

    async fn note_idle_cpu(&mut self) -> anyhow::Result<()> {
        wait_until_idle(&self.processes, IDLE_TIMEOUT).await?;
        let over = Duration::from_secs(3);
        let trilith = self.trilith.process_ids()?;
        let etcd = self.etcd.processes()?;
        let (trilith, etcd) = tokio::join!(cpu_share(&trilith, over), cpu_share(&etcd, over));
        self.notes.push(format!(
            "One system is under load while the other is idle. Their idle CPU usage is {:.1} % (Trilith) and \
             {:.1} % (etcd) of one core.",
            trilith? * 100.0,
            etcd? * 100.0
        ));
        self.notes.push(format!(
            "{KEYS} keys of {KEY_SIZE} bytes, uniformly distributed, and random values of {VALUE_SIZE} \
             bytes. Closed loop, with latencies corrected for coordinated omission. Both systems use the \
             same single-threaded tonic client with {} connections in total. Requests go to the leader, \
             except in rows with \"any node\".",
            self.options.connections
        ));
        Ok(())
    }

    async fn fsyncs(&self, trilith: bool) -> anyhow::Result<f64> {
        Ok(if trilith {
            self.trilith.counter("trilith_log_fsyncs_total", &[]).await?
        } else {
            self.etcd.log_syncs().await?.context("etcd did not report a sync count")?
        })
    }
}

fn workload(distribution: Distribution) -> Workload {
    Workload::new(Keys::new(KEYS, KEY_SIZE, distribution), (VALUE_SIZE, VALUE_SIZE), 0.0, 1)
}

fn busy_table(number: usize) -> String {
    format!("busy-{number}")
}
