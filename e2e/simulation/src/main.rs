//! `trilith-simulation`: runs seeds until one finds an error.

use std::io::Write as _;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Instant;

use clap::{Parser, ValueEnum};
use simulation::{Bug, Outcome};

mod seeds;

/// A run performs the allocations of all its nodes, so a fast allocator matters.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Simulate a whole cluster, once for each seed, until a seed finds an error.
#[derive(Debug, Parser)]
struct Arguments {
    /// The first seed.
    #[arg(long, env = "SEED", default_value_t = 1)]
    seed: u64,
    /// The number of seeds.
    #[arg(long, env = "RUNS", default_value_t = 1)]
    runs: u64,
    /// The number of parallel runs. Each uses one core [default: the number of cores]
    #[arg(long, value_name = "RUNS")]
    at_once: Option<usize>,
    /// A file to save the progress to, and to resume from.
    #[arg(long, value_name = "FILE")]
    progress: Option<PathBuf>,
    /// What to simulate [default: faults, or what the bug needs]
    #[arg(long)]
    scenario: Option<Scenario>,
    /// Inject a known bug.
    #[arg(long)]
    bug: Option<Bug>,
    /// Print the trace even if there is no error.
    #[arg(long)]
    trace: bool,
    /// Print the logs of the nodes, filtered by for example `info` or `raft=debug`.
    #[arg(long, value_name = "FILTER")]
    log: Option<String>,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Scenario {
    /// Faults of nodes and of the network.
    Faults,
    /// Backups, damage in their store, and lost clusters.
    Restores,
    /// Set-backs of the metadata, and gaps in continuous backup.
    SetBacks,
    /// A follower that catches up on a disk without room for a second copy.
    SmallDisks,
}

fn main() -> anyhow::Result<ExitCode> {
    let arguments = Arguments::parse();
    if arguments.runs == 1 { run(&arguments) } else { seeds::run_each(&arguments) }
}

fn run(arguments: &Arguments) -> anyhow::Result<ExitCode> {
    if let Some(filter) = &arguments.log {
        tracing_subscriber::fmt().with_env_filter(filter).without_time().with_writer(std::io::stderr).init();
    }
    let seed = arguments.seed;
    let started = Instant::now();
    let simulate = match arguments.scenario() {
        Scenario::Faults => simulation::run,
        Scenario::Restores => simulation::run_restores,
        Scenario::SetBacks => simulation::run_set_backs,
        Scenario::SmallDisks => simulation::run_small_disks,
    };
    let Outcome { error: wrong, lines, checksum: sum } = simulate(seed, arguments.bug)?;
    let took = started.elapsed().as_secs_f64();
    let mut out = std::io::stdout().lock();
    if arguments.trace || wrong.is_some() {
        lines.iter().try_for_each(|line| writeln!(out, "{line}"))?;
    }
    if let Some(wrong) = wrong {
        writeln!(out, "seed {seed}: {wrong}\n{}", arguments.reproduce_command(seed))?;
        return Ok(ExitCode::FAILURE);
    }
    writeln!(out, "seed {seed}: no errors, checksum {sum:016x}, {took:.2} s")?;
    Ok(ExitCode::SUCCESS)
}

impl Arguments {
    fn scenario(&self) -> Scenario {
        self.scenario.unwrap_or(match self.bug {
            Some(bug) if bug.needs_restores() => Scenario::Restores,
            Some(bug) if bug.needs_set_backs() => Scenario::SetBacks,
            Some(bug) if bug.needs_small_disks() => Scenario::SmallDisks,
            _ => Scenario::Faults,
        })
    }

    fn reproduce_command(&self, seed: u64) -> String {
        format!("to reproduce: make simulate SEED={seed} RUNS=1 ARGS=\"{}\"", self.kind_of_run().join(" "))
    }

    /// The arguments that change a run.
    fn kind_of_run(&self) -> Vec<String> {
        let scenario = self.scenario.map(|scenario| format!("--scenario={}", name_of(&scenario)));
        let bug = self.bug.map(|bug| format!("--bug={}", name_of(&bug)));
        scenario.into_iter().chain(bug).collect()
    }
}

fn name_of(value: &impl ValueEnum) -> String {
    value.to_possible_value().map_or_default(|value| value.get_name().to_owned())
}
