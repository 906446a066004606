//! Compares the Redis protocol and REST with one Redis server, using redis-benchmark and wrk.
//!
//! These tools are used instead of the load generator of this crate, so that readers can repeat the
//! measurements. Redis has no replicas and syncs its log before it responds. Trilith has three
//! replicas, of which two sync. Both systems run all the time, and one of them is under load. The
//! system that is measured first alternates by round.

mod tools;

use std::{collections::HashMap, time::Duration};

use anyhow::{Context as _, bail};
use bench::{
    cluster::{NODES, RedisServer, TrilithCluster, process::wait_until_idle},
    report::{Goal, Machine, Metric, Report, Unit, metric::Sample},
};

use super::{Launcher, ReportFiles, progress};
use tools::{Load, Wrk};

/// How long to wait for background work such as compaction.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// All keys are written before the first measurement, so that every read finds a value.
const KEYS: u64 = 10_000;
/// Goal: 25,000 REST reads per second where Redis reaches 79,000 GETs per second.
const REST_GOAL: f64 = 25_000.0 / 79_000.0;

/// Flags of `protocols`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  trilith-bench protocols --markdown .trilith/protocols.md --json docs/internals/benchmarks/protocols.json
  trilith-bench protocols --quick
  trilith-bench protocols --redis-only")]
pub struct ProtocolsArguments {
    #[command(flatten)]
    launcher: Launcher,
    /// Run one short round. This shows whether everything works. The results are not precise enough
    /// to quote.
    #[arg(long)]
    quick: bool,
    /// Number of rounds. The table shows medians over them.
    #[arg(long)]
    rounds: Option<usize>,
    /// Measure only Redis, to see the performance of this machine.
    #[arg(long)]
    redis_only: bool,
    #[command(flatten)]
    files: ReportFiles,
}

/// The number and the length of the measurements.
#[derive(Debug, Clone, Copy)]
struct RunSettings {
    rounds: usize,
    /// The approximate length of a measurement.
    seconds: u64,
}

const FULL: RunSettings = RunSettings { rounds: 5, seconds: 4 };
const QUICK: RunSettings = RunSettings { rounds: 1, seconds: 1 };

/// One row of the report, measured by redis-benchmark.
struct Step {
    name: &'static str,
    load: Load,
    /// Report the median latency instead of the throughput.
    by_latency: bool,
    goal: Goal,
}

fn steps() -> Vec<Step> {
    let load = |test, clients, pipeline| Load { test, clients, pipeline, keys: KEYS };
    let many = Goal::AtLeast;
    let step = |name, load, goal| Step { name, load, by_latency: false, goal };
    vec![
        step("SET, 64 clients", load("SET", 64, 1), many(0.35)),
        step("GET, 64 clients", load("GET", 64, 1), many(0.8)),
        step("SET, 64 clients, 16 in a pipeline", load("SET", 64, 16), many(0.25)),
        step("GET, 64 clients, 16 in a pipeline", load("GET", 64, 16), many(0.3)),
        Step {
            by_latency: true,
            ..step("SET, 1 client: median latency", load("SET", 1, 1), Goal::AtMost(2.5))
        },
    ]
}

/// The systems under test. Trilith is missing if only Redis is measured.
struct Rig<'a> {
    trilith: Option<&'a TrilithCluster>,
    redis: &'a RedisServer,
    processes: Vec<u32>,
    /// The last throughput of each step at each address. It determines the number of requests of
    /// the next measurement, because redis-benchmark takes a number of requests and not a time.
    rates: HashMap<(&'static str, String), f64>,
    /// The approximate length of a measurement.
    seconds: u64,
}

/// Runs `protocols`.
pub async fn run(arguments: ProtocolsArguments) -> anyhow::Result<()> {
    let launcher = &arguments.launcher;
    let settings = if arguments.quick { QUICK } else { FULL };
    let settings = RunSettings { rounds: arguments.rounds.unwrap_or(settings.rounds).max(1), ..settings };
    let wrk = Wrk::find();
    let mut report = Report {
        baseline: "Redis".to_owned(),
        machine: Machine::detect(&launcher.work_dir),
        metrics: Vec::new(),
        notes: vec![
            format!(
                "Values are medians over {} rounds. A ratio is Trilith divided by Redis: the median of the \
                 ratios within each round. The system that is measured first alternates by round. Each \
                 measurement takes about {} s.",
                settings.rounds, settings.seconds
            ),
            "Redis: one process without replicas, `appendonly yes`, `appendfsync always`. Trilith: three \
             nodes on this machine with three replicas of one partition. Requests go to the leader, except in \
             rows with \"follower\"."
                .to_owned(),
            format!("redis-benchmark: values of 256 bytes, {KEYS} random keys. wrk: one thread."),
        ],
        failures: Vec::new(),
    };
    if wrk.is_none() {
        report.failures.push("REST: wrk is not installed; `make bench-protocols` installs it".to_owned());
    }

    progress("starting Redis and three Trilith nodes");
    let redis = launcher.start_redis().await?;
    let trilith = if arguments.redis_only { None } else { Some(launcher.start_trilith(1, false).await?) };
    let mut processes: Vec<u32> = redis.cluster.process_id().into_iter().collect();
    if let Some(trilith) = &trilith {
        trilith.cluster.wait_for_leaders("default").await?;
        processes.extend(trilith.cluster.process_ids()?);
        report.machine.versions.push(format!("trilith {}", trilith.cluster.version().await?));
    }
    report.machine.versions.push(format!("redis {}", redis.cluster.version().await?));
    let mut rig = Rig {
        trilith: trilith.as_ref().map(|started| &started.cluster),
        redis: &redis.cluster,
        processes,
        rates: HashMap::new(),
        seconds: settings.seconds,
    };
    match rig.rounds(settings, wrk.as_ref()).await {
        Ok((metrics, failures)) => {
            report.metrics = metrics;
            report.failures.extend(failures);
        }
        Err(error) => report.failures.push(format!("{error:#}")),
    }
    if let Some(trilith) = trilith {
        trilith.cluster.stop().await?;
    }
    redis.cluster.stop().await?;

    arguments.files.write(&report)?;
    if !report.failures.is_empty() {
        bail!("some measurements failed");
    }
    Ok(())
}

impl Rig<'_> {
    /// Runs all rounds. Returns the metrics, and the errors of REST measurements, which do not
    /// affect the others.
    async fn rounds(
        &mut self,
        settings: RunSettings,
        wrk: Option<&Wrk>,
    ) -> anyhow::Result<(Vec<Metric>, Vec<String>)> {
        self.preload().await?;
        let mut failures = Vec::new();
        let steps = steps();
        let mut metrics: Vec<Metric> = steps
            .iter()
            .map(|step| {
                let unit = if step.by_latency { Unit::Milliseconds } else { Unit::PerSecond };
                Metric::new(step.name, unit).with_goal(step.goal)
            })
            .collect();
        // These repeat the first steps.
        let mut forwarded = ["SET, 64 clients, sent to a follower", "GET, 64 clients, sent to a follower"]
            .map(|name| Metric::new(name, Unit::PerSecond));
        let mut rest = Metric::new("REST GET, 64 connections (baseline: Redis GET)", Unit::PerSecond)
            .with_goal(Goal::AtLeast(REST_GOAL));
        // Print results as they arrive, so that an interrupted run is not lost.
        let report = |round: usize, metric: &Metric| {
            let values = metric.last_round("Redis");
            progress(&format!("round {} of {}: {}: {values}", round + 1, settings.rounds, metric.name));
        };
        for round in 0..settings.rounds {
            for (step, metric) in steps.iter().zip(&mut metrics) {
                for turn in 0..2 {
                    if (turn + round) % 2 == 0 {
                        metric.baseline.push(self.measure_step(step, &self.redis.address()).await?);
                    } else if let Some(trilith) = self.trilith {
                        let address = trilith.redis_address(trilith.leader_of("default").await?);
                        metric.trilith.push(self.measure_step(step, &address).await?);
                    }
                }
                report(round, metric);
            }
            let Some(trilith) = self.trilith else { continue };
            // The baseline is the result of Redis in this round.
            let redis_result =
                |step: usize| metrics.get(step).and_then(|metric| metric.baseline.last()).copied();
            let leader = trilith.leader_of("default").await?;
            let follower = trilith.redis_address((leader + 1) % NODES);
            for (index, (step, metric)) in steps.iter().zip(&mut forwarded).enumerate() {
                metric.trilith.push(self.measure_step(step, &follower).await?);
                metric.baseline.extend(redis_result(index));
                report(round, metric);
            }
            if let Some(wrk) = wrk {
                wait_until_idle(&self.processes, IDLE_TIMEOUT).await?;
                match wrk.get(&trilith.http_address(leader), KEYS, self.seconds).await {
                    Ok(measured) => {
                        rest.trilith.push(measured);
                        rest.baseline.extend(redis_result(1));
                        report(round, &rest);
                    }
                    Err(error) => failures.push(format!("REST: {error:#}")),
                }
            }
        }
        metrics.extend(forwarded);
        metrics.extend(wrk.map(|_| rest));
        Ok((metrics, failures))
    }

    async fn measure_step(&mut self, step: &Step, address: &str) -> anyhow::Result<Sample> {
        let context = || format!("{} at {address}", step.name);
        let key = (step.name, address.to_owned());
        let rate = match self.rates.get(&key) {
            Some(rate) => *rate,
            None => step.load.run(address, step.load.short_run_requests()).await.with_context(context)?.value,
        };
        let requests = ((rate * self.seconds as f64) as u64).max(step.load.short_run_requests());
        wait_until_idle(&self.processes, IDLE_TIMEOUT).await?;
        let measured = step.load.run(address, requests).await.with_context(context)?;
        self.rates.insert(key, measured.value);
        let value = if step.by_latency {
            measured.latency.map_or(0.0, |latency| latency.p50_us as f64 / 1_000.0)
        } else {
            measured.value
        };
        Ok(Sample { value, ..measured })
    }

    /// Writes all keys, so that the first round does not run on an emptier store than the last. The
    /// keys are random: with this many writes, the chance that one is missing is below one in a
    /// million.
    async fn preload(&self) -> anyhow::Result<()> {
        progress("writing all keys");
        let load = Load { test: "SET", clients: 64, pipeline: 16, keys: KEYS };
        load.run(&self.redis.address(), 25 * KEYS).await?;
        if let Some(trilith) = self.trilith {
            load.run(&trilith.redis_address(0), 25 * KEYS).await?;
        }
        Ok(())
    }
}
