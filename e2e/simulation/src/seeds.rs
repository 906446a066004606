//! Runs many seeds, each in its own process. Runs therefore share no memory, and the seed of a
//! crashed process is known.

use std::collections::BTreeSet;
use std::io::Write as _;
use std::path::Path;
use std::process::{Command, ExitCode, Output};
use std::sync::{Mutex, PoisonError};
use std::time::Instant;
use std::{env, fs, io, thread};

use anyhow::Context as _;

use super::Arguments;

/// The state of all runs.
struct Seeds {
    next: u64,
    end: u64,
    running: BTreeSet<u64>,
    has_error: bool,
}

impl Seeds {
    /// Takes the next seed. Returns `None` if there is none left, or if an error was found.
    fn take(&mut self) -> Option<u64> {
        let seed = Some(self.next).filter(|next| *next < self.end && !self.has_error)?;
        self.next += 1;
        self.running.insert(seed);
        Some(seed)
    }

    /// The first seed that is not finished.
    fn first_unfinished(&self) -> u64 {
        self.running.first().copied().unwrap_or(self.next)
    }
}

/// Runs all seeds, or until one finds an error.
pub fn run_each(arguments: &Arguments) -> anyhow::Result<ExitCode> {
    let started = Instant::now();
    let first = match &arguments.progress {
        Some(file) => load_progress(file)?.unwrap_or(arguments.seed),
        None => arguments.seed,
    };
    if let Some(file) = arguments.progress.as_ref().filter(|_| first != arguments.seed) {
        let file = file.display();
        writeln!(
            io::stderr(),
            "resuming at seed {first}; if the code has changed, delete {file} and restart"
        )?;
    }
    let seeds = Seeds {
        next: first,
        end: arguments.seed.saturating_add(arguments.runs),
        running: BTreeSet::new(),
        has_error: false,
    };
    let seeds = Mutex::new(seeds);
    let at_once = arguments.at_once.or_else(|| Some(thread::available_parallelism().ok()?.get()));
    thread::scope(|scope| {
        let workers: Vec<_> =
            (0..at_once.unwrap_or(1)).map(|_| scope.spawn(|| work(arguments, &seeds))).collect();
        workers
            .into_iter()
            .try_for_each(|worker| worker.join().map_err(|_| anyhow::anyhow!("a worker panicked"))?)
    })?;
    let seeds = seeds.into_inner().unwrap_or_else(PoisonError::into_inner);
    if seeds.has_error {
        return Ok(ExitCode::FAILURE);
    }
    // The next call starts with the first seed again.
    if let Some(file) = &arguments.progress {
        fs::remove_file(file).with_context(|| format!("cannot remove {}", file.display()))?;
    }
    let took = started.elapsed().as_secs_f64();
    writeln!(io::stdout(), "{} runs, {took:.1} s", seeds.next.saturating_sub(first))?;
    Ok(ExitCode::SUCCESS)
}

fn work(arguments: &Arguments, seeds: &Mutex<Seeds>) -> anyhow::Result<()> {
    let locked = || seeds.lock().unwrap_or_else(PoisonError::into_inner);
    loop {
        let Some(seed) = locked().take() else { return Ok(()) };
        let run = run_alone(arguments, seed)?;
        // Hold the lock while printing, so that the output of a run is not interleaved with others.
        let mut seeds = locked();
        io::stderr().write_all(&run.stderr)?;
        let mut out = io::stdout();
        out.write_all(&run.stdout)?;
        if run.status.success() {
            seeds.running.remove(&seed);
        } else {
            seeds.has_error = true;
            if run.status.code().is_none() {
                let repeat = arguments.reproduce_command(seed);
                writeln!(out, "seed {seed}: the simulation crashed ({})\n{repeat}", run.status)?;
            }
        }
        if let Some(file) = &arguments.progress {
            // Replace the file atomically, so that it is valid even after an interruption.
            let new = file.with_added_extension("new");
            fs::write(&new, seeds.first_unfinished().to_string())
                .and_then(|()| fs::rename(&new, file))
                .with_context(|| format!("cannot write {}", file.display()))?;
        }
    }
}

fn run_alone(arguments: &Arguments, seed: u64) -> anyhow::Result<Output> {
    let mut run = Command::new(env::current_exe()?);
    run.args(["--runs", "1", "--seed", &seed.to_string()]);
    run.args(arguments.kind_of_run());
    run.args(arguments.log.iter().flat_map(|log| ["--log", log]));
    run.args(arguments.trace.then_some("--trace"));
    run.output().context("cannot start the simulation")
}

/// Reads the seed to resume from. Returns `None` if the file does not exist.
fn load_progress(file: &Path) -> anyhow::Result<Option<u64>> {
    match fs::read_to_string(file) {
        Ok(text) => {
            let seed = text.trim().parse();
            Ok(Some(seed.with_context(|| format!("{} does not contain a seed", file.display()))?))
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error).context(format!("cannot read {}", file.display())),
    }
}
