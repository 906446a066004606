//! Commands and frameworks on three nodes of Trilith, and on Valkey with the same durability.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use bench::{
    cluster::{NODES, Usage, process::wait_until_idle},
    report::{Goal, Metric, Unit, median, metric::Sample},
};

use super::{
    QueuesArguments, Rows,
    network::Host,
    output_of,
    server::{CLIENTS, Server, closed_loop, query},
    valkey::{Valkey, WAIT_FOR_MAJORITY},
};
use crate::commands::progress;

/// The number of strings, and of the fields of all hashes.
const KEYS: u64 = 10_000;
const WARM_UP: Duration = Duration::from_millis(300);
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);
const SET: &str = "SET $key $value";
const HSET: &str = "HSET $hash $field $value";
const LPUSH: &str = "LPUSH list $value";

/// The rows of the table.
const CASES: [(&str, Work, Option<Goal>); 11] = [
    ("SET", Work::Write(SET), None),
    ("GET", Work::Read("GET $key"), None),
    ("LPUSH", Work::Write(LPUSH), Some(Goal::AtLeast(0.5))),
    ("RPOP", Work::Pop, Some(Goal::AtLeast(0.5))),
    ("XADD", Work::Write("XADD stream * field $value"), Some(Goal::AtLeast(0.5))),
    ("HSET", Work::Write(HSET), Some(Goal::AtLeast(0.5))),
    ("HGET", Work::Read("HGET $hash $field"), Some(Goal::AtLeast(0.6))),
    ("ZADD", Work::Rescore, Some(Goal::AtLeast(0.15))),
    ("LPUSH, one client, p50", Work::Latency, Some(Goal::AtMost(2.0))),
    ("BullMQ jobs", Work::Jobs("bullmq"), Some(Goal::AtLeast(0.35))),
    ("Celery jobs", Work::Jobs("celery"), Some(Goal::AtLeast(0.7))),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Work {
    Read(&'static str),
    Write(&'static str),
    Pop,
    /// Gives random members of the large sorted set random scores.
    Rescore,
    Latency,
    /// The name of a framework in `bench/queues/jobs.sh`.
    Jobs(&'static str),
}

/// A column of the table.
struct System {
    name: &'static str,
    server: Server,
    /// The command that follows each write.
    after_write: Option<&'static str>,
    processes: Vec<u32>,
}

/// The result of one round.
#[derive(Debug, Clone, Copy)]
struct Measurement {
    value: f64,
    /// The processor time of all three servers for one operation.
    cpu_us: Option<f64>,
}

pub async fn run(arguments: &QueuesArguments, versions: &mut Vec<String>) -> anyhow::Result<Rows> {
    progress("starting Valkey and Trilith");
    let valkey = Valkey::start(&[Host::LOOPBACK; NODES], &arguments.launcher.work_dir, true).await?;
    let started = arguments.launcher.start_trilith(1, false).await?;
    let trilith = &started.cluster;
    versions.extend([format!("trilith {}", trilith.version().await?), valkey.version().await?]);
    let leader = trilith.leader_of("default").await?;
    let nodes = trilith.process_ids()?;
    let system = |name: &'static str, address: String, after_write: Option<&'static str>, ids: &[u32]| {
        System { name, server: Server { address }, after_write, processes: ids.to_vec() }
    };
    let systems = [
        system("Trilith", trilith.redis_address(leader), None, &nodes),
        system("Valkey", valkey.primary.clone(), Some(WAIT_FOR_MAJORITY), &valkey.process_ids()),
        system("follower", trilith.redis_address((leader + 1) % NODES), None, &nodes),
    ];
    // The follower has the data of the leader.
    for System { server, .. } in systems.iter().take(2) {
        server.fill(SET, KEYS).await?;
        server.fill(HSET, KEYS).await?;
        server.fill_ranking(arguments.members).await?;
    }

    let processes = [nodes, valkey.process_ids()].concat();
    let mut results: [[Vec<Measurement>; 3]; CASES.len()] = Default::default();
    let mut seed = 0;
    for round in 0..arguments.rounds {
        let mut turns: Vec<usize> = (0..systems.len()).collect();
        turns.rotate_left(round as usize % systems.len());
        for ((name, work, _), results) in CASES.iter().zip(&mut results) {
            for &turn in &turns {
                let (system, results) = (&systems[turn], &mut results[turn]);
                wait_until_idle(&processes, IDLE_TIMEOUT).await?;
                seed += 1;
                let measured = system.measure(*work, arguments, seed).await;
                let measured = measured.with_context(|| format!("{name} on {}", system.name))?;
                let shown = work.unit().show(measured.value);
                progress(&format!(
                    "round {} of {}: {name}, {}: {shown}",
                    round + 1,
                    arguments.rounds,
                    system.name
                ));
                results.push(measured);
            }
        }
    }
    ensure!(trilith.leader_of("default").await? == leader, "the leader has changed: repeat the command");
    started.cluster.stop().await?;
    valkey.stop().await?;

    let header =
        ["load", "Trilith", "Valkey", "ratio", "goal", "through a follower", "CPU Trilith", "CPU Valkey"];
    let mut rows = vec![header.map(str::to_owned).to_vec()];
    for ((name, work, goal), results) in CASES.iter().zip(&results) {
        rows.push(row(&Metric { goal: *goal, ..Metric::new(*name, work.unit()) }, results));
    }
    Ok(rows)
}

fn row(empty: &Metric, [leader, valkey, follower]: &[Vec<Measurement>; 3]) -> Vec<String> {
    let samples = |results: &[Measurement]| -> Vec<Sample> {
        results.iter().map(|result| Sample::from(result.value)).collect()
    };
    let cpu = |results: &[Measurement]| {
        let times: Vec<f64> = results.iter().filter_map(|result| result.cpu_us).collect();
        median(&times).map(|time| Unit::Microseconds.show(time)).unwrap_or_default()
    };
    let direct = Metric { trilith: samples(leader), baseline: samples(valkey), ..empty.clone() };
    let forwarded = Metric { trilith: samples(follower), ..empty.clone() };
    let mut cells = direct.cells();
    cells.truncate(4);
    cells.push(direct.goal_result());
    cells.extend(forwarded.cells().into_iter().nth(1));
    cells.extend([cpu(leader), cpu(valkey)]);
    cells
}

impl Work {
    fn unit(self) -> Unit {
        if self == Self::Latency { Unit::Microseconds } else { Unit::PerSecond }
    }
}

impl System {
    async fn measure(
        &self,
        work: Work,
        arguments: &QueuesArguments,
        seed: u64,
    ) -> anyhow::Result<Measurement> {
        let address = &self.server.address;
        let (template, clients, keys) = match work {
            Work::Read(template) | Work::Write(template) => (template, CLIENTS, KEYS),
            Work::Pop => ("RPOP list", CLIENTS, KEYS),
            Work::Rescore => ("ZADD ranking $score $key", CLIENTS, arguments.members),
            Work::Latency => (LPUSH, 1, KEYS),
            Work::Jobs(framework) => {
                let (url, seconds) = (format!("redis://{address}"), arguments.seconds.to_string());
                let printed = output_of("bench/queues/jobs.sh", &[framework, &url, &seconds]).await?;
                let value = printed.parse::<f64>().with_context(|| format!("it printed {printed:?}"))?;
                return Ok(Measurement { value, cpu_us: None });
            }
        };
        let duration = Duration::from_secs(arguments.seconds);
        let mut load = closed_loop(clients, duration, keys, seed).with_warm_up(WARM_UP);
        if work == Work::Pop {
            // If the pops are faster than these pushes, they end early, and never find the list empty.
            self.server.run(&[LPUSH], &load).await?;
            wait_until_idle(&self.processes, IDLE_TIMEOUT).await?;
            load.operations = Some(query::<u64>(address, "LLEN list").await?);
        }
        let mut templates = vec![template];
        templates.extend(self.after_write.filter(|_| !matches!(work, Work::Read(_))));
        let before = Usage::of(&self.processes)?.cpu_seconds;
        let measured = self.server.run(&templates, &load).await?;
        let cpu_seconds = Usage::of(&self.processes)?.cpu_seconds - before;
        let value = if work == Work::Latency { measured.latency.p50_us as f64 } else { measured.per_second };
        Ok(Measurement { value, cpu_us: Some(cpu_seconds * 1e6 / measured.succeeded as f64) })
    }
}
