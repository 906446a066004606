//! The clients in all languages, each compared with a bare gRPC stub and with a Redis client of its
//! language.
//!
//! Each language has a load generator in `bench/clients`: `PROGRAM GRPC_ADDRESS REDIS_ADDRESS`. Each line
//! of its standard input is a load, `CLIENT CALL SECONDS`, such as `stub get 4`. It makes 16 calls at a
//! time, and prints the calls per second. It runs until all rounds are finished, so that compiled code
//! stays warm.
//!
//! The table has one partition, and all loads go to its leader. So the nodes do the same work for the
//! client and the stub, and the ratio shows what the client costs.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use anyhow::{Context as _, ensure};
use bench::{
    cluster::process::wait_until_idle,
    report::{Goal, Machine, Metric, Unit, metric::Sample, table},
};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines},
    process::{Child, ChildStdin, ChildStdout, Command},
    time::timeout,
};
use trilith_client::{Client, Operation, Options, PutOptions};

use super::{Launcher, print, progress};

/// The load generators use the same keys and size.
const KEYS: u32 = 10_000;
const VALUE_SIZE: usize = 256;
const CLIENTS: [&str; 3] = ["client", "stub", "redis"];
const CALLS: [&str; 2] = ["put", "get"];
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);
/// How much longer than its load a load generator may take.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

/// Flags of `clients`.
#[derive(Debug, clap::Args)]
pub struct ClientsArguments {
    #[command(flatten)]
    launcher: Launcher,
    /// Number of rounds. The table shows medians over them. A first round is not counted.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Measured seconds per load.
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u32).range(1..))]
    seconds: u32,
}

/// Runs `clients`.
pub async fn run(arguments: ClientsArguments) -> anyhow::Result<()> {
    let programs = load_generators()?;
    let mut machine = Machine::detect(&arguments.launcher.work_dir);
    let started = arguments.launcher.start_trilith(1, false).await?;
    let cluster = &started.cluster;
    machine.versions.push(format!("trilith {}", cluster.version().await?));
    let leader = cluster.leader_of("default").await?;
    let grpc_address = cluster.endpoints().into_iter().nth(leader).context("the leader has no address")?;
    let redis_address = cluster.redis_address(leader);
    write_all_keys(&grpc_address).await?;

    let processes = cluster.process_ids()?;
    let header = ["client", "Trilith", "gRPC stub", "ratio", "goal", "Redis client", "ratio"];
    let mut rows = vec![header.map(str::to_owned).to_vec()];
    for program in &programs {
        let language = program.file_name().unwrap_or_default().to_string_lossy();
        let mut generator = LoadGenerator::start(program, [&grpc_address, &redis_address])?;
        let mut samples = CALLS.map(|_| CLIENTS.map(|_| Vec::new()));
        for round in 0..=arguments.rounds as usize {
            progress(&format!("{language}: round {round} of {}", arguments.rounds));
            for (call, samples) in CALLS.iter().zip(&mut samples) {
                let mut turns: Vec<_> = CLIENTS.iter().zip(samples).collect();
                turns.rotate_left(round % CLIENTS.len());
                for (client, samples) in turns {
                    wait_until_idle(&processes, IDLE_TIMEOUT).await?;
                    let load = format!("{client} {call}");
                    let rate = generator.measure(&load, arguments.seconds).await;
                    let rate = rate.with_context(|| format!("{language}: {load}"))?;
                    // In the first round, compilers and caches are cold.
                    if round > 0 {
                        samples.push(Sample::from(rate));
                    }
                }
            }
        }
        ensure!(cluster.leader_of("default").await? == leader, "the leader has changed: repeat the command");
        rows.extend(
            CALLS.iter().zip(samples).map(|(call, samples)| row(&format!("{language}: {call}"), samples)),
        );
    }
    print(&format!("{machine}\n\n{}\n", table::markdown(&rows).join("\n")))?;
    started.cluster.stop().await?;
    Ok(())
}

/// The programs that `bench/clients/build.sh` has built, beside this program.
fn load_generators() -> anyhow::Result<Vec<PathBuf>> {
    let folder = std::env::current_exe()?.with_file_name("clients");
    let entries = fs::read_dir(&folder)
        .with_context(|| format!("cannot read {}: `make bench-clients` creates it", folder.display()))?;
    let mut programs = entries.map(|entry| Ok(entry?.path())).collect::<anyhow::Result<Vec<_>>>()?;
    programs.sort();
    Ok(programs)
}

/// Writes every key once, so that every read finds a value.
async fn write_all_keys(address: &str) -> anyhow::Result<()> {
    let table = Client::connect(vec![address.to_owned()], Options::default()).await?.table("default");
    let value = "v".repeat(VALUE_SIZE);
    let put = |key: u32| Operation::put(format!("{key:016}"), value.clone(), PutOptions::default());
    for result in table.batch((0..KEYS).map(put).collect()).await.results {
        result?;
    }
    Ok(())
}

/// The row of a call: the client compared with the stub, and with the Redis client.
fn row(name: &str, [client, stub, redis]: [Vec<Sample>; 3]) -> Vec<String> {
    let compare =
        |baseline| Metric { trilith: client.clone(), baseline, ..Metric::new(name, Unit::PerSecond) };
    let (stub, redis) = (compare(stub).with_goal(Goal::AtLeast(0.8)), compare(redis));
    let mut cells = stub.cells();
    cells.truncate(4);
    cells.push(stub.goal_result());
    cells.extend(redis.cells().into_iter().skip(2).take(2));
    cells
}

/// A running load generator. It is killed on drop.
struct LoadGenerator {
    #[expect(dead_code, reason = "kills the process on drop")]
    process: Child,
    input: ChildStdin,
    output: Lines<BufReader<ChildStdout>>,
}

impl LoadGenerator {
    fn start(program: &Path, addresses: [&str; 2]) -> anyhow::Result<Self> {
        let mut process = Command::new(program)
            .args(addresses)
            // The stubs have the default settings of their libraries, and some use the proxy for web sites.
            .env("no_proxy", "127.0.0.1")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .with_context(|| format!("cannot start {}", program.display()))?;
        let input = process.stdin.take().context("the process has no standard input")?;
        let output = process.stdout.take().context("the process has no standard output")?;
        Ok(Self { process, input, output: BufReader::new(output).lines() })
    }

    /// Runs a load. Returns the calls per second.
    async fn measure(&mut self, load: &str, seconds: u32) -> anyhow::Result<f64> {
        self.input.write_all(format!("{load} {seconds}\n").as_bytes()).await?;
        let limit = RESPONSE_TIMEOUT + Duration::from_secs(seconds.into());
        let line =
            timeout(limit, self.output.next_line()).await.context("the load generator timed out")??;
        let line = line.context("the load generator has exited")?;
        line.parse::<f64>().with_context(|| format!("the load generator printed {line:?}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_is_compared_with_both_others() {
        let samples = [800.0, 1_000.0, 1_600.0].map(|rate| vec![Sample::from(rate)]);
        let cells = ["go: get", "800/s", "1,000/s", "0.80×", "≥ 0.80×: met", "1,600/s", "0.50×"];
        assert_eq!(row("go: get", samples), cells);
    }
}
