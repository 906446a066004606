//! `trilith-bench systems`: compares Trilith with other systems on one machine, and writes a page.
//!
//! Systems take turns within a round, and each [`system_run`] has the machine to itself. The raw
//! results are written after every run. So an interrupted benchmark loses at most one run, and
//! continues with `--add`. The page and its plots are generated from the raw results only.

mod methodology;
mod outage;
mod system_run;

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, ensure};
use bench::report::{
    Machine,
    systems::{Results, outage as killed, record},
};

use super::{Launcher, print, progress, system::System, write};
use system_run::SystemRun;

/// Flags of `systems`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  trilith-bench systems --quick
  trilith-bench systems --rounds 1 --only loads --sizes 1024
  trilith-bench systems --rounds 1 --only outages --add
  trilith-bench systems --rounds 0 --add                 # regenerate the page from the raw results")]
pub struct SystemsArguments {
    #[command(flatten)]
    launcher: Launcher,
    /// Run one short round, in less than ten minutes. This shows whether everything works. The
    /// results are not precise enough to quote.
    #[arg(long)]
    quick: bool,
    /// Number of rounds. The page shows medians over them.
    #[arg(long)]
    rounds: Option<usize>,
    /// Measure only these systems, separated by commas.
    #[arg(long, value_delimiter = ',')]
    systems: Vec<System>,
    /// Run only these parts, separated by commas.
    #[arg(long, value_delimiter = ',')]
    only: Vec<Part>,
    /// Value sizes in bytes, separated by commas. Default: 64, 1024 and 65536, or only 1024 with
    /// --quick.
    #[arg(long, value_delimiter = ',')]
    sizes: Vec<usize>,
    /// Numbers of concurrent clients, separated by commas.
    #[arg(long, value_delimiter = ',', default_value = "1,64,512")]
    clients: Vec<usize>,
    /// Output file for the page. Plots and raw results go into a folder with the same name.
    /// Default: docs/internals/benchmarks/compare.md, or .trilith/compare.md with --quick.
    #[arg(long, value_name = "FILE")]
    page: Option<PathBuf>,
    /// Keep the existing raw results and add rounds to them.
    #[arg(long)]
    add: bool,
    /// Git commit of the Trilith build, shown on the page.
    #[arg(long)]
    commit: Option<String>,
}

/// A part of each round.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Part {
    /// All loads on all systems.
    Loads,
    /// Outages after the leader or all nodes are killed.
    Outages,
}

/// The number and the length of the measurements.
#[derive(Debug, Clone)]
struct RunSettings {
    rounds: usize,
    sizes: Vec<usize>,
    clients: Vec<usize>,
    /// The measured time of each load.
    measured: Duration,
    /// The warm-up before each load.
    warm_up: Duration,
    /// The longer warm-up before the first load of a run, for just-in-time compilation and caches.
    first_warm_up: Duration,
}

impl RunSettings {
    fn of(arguments: &SystemsArguments) -> Self {
        let milliseconds = Duration::from_millis;
        let (rounds, measured, warm_up, first_warm_up) = if arguments.quick {
            (1, milliseconds(1_000), milliseconds(200), milliseconds(2_000))
        } else {
            (3, milliseconds(4_000), milliseconds(1_000), milliseconds(6_000))
        };
        let clients = arguments.clients.iter().map(|&clients| clients.max(1)).collect();
        let sizes = match (arguments.sizes.as_slice(), arguments.quick) {
            ([], true) => vec![1_024],
            ([], false) => vec![64, 1_024, 65_536],
            (sizes, _) => sizes.to_vec(),
        };
        let rounds = arguments.rounds.unwrap_or(rounds);
        Self { rounds, sizes, clients, measured, warm_up, first_warm_up }
    }
}

/// Runs `systems`.
pub async fn run(arguments: SystemsArguments) -> anyhow::Result<()> {
    let settings = RunSettings::of(&arguments);
    let default_page =
        if arguments.quick { ".trilith/compare.md" } else { "docs/internals/benchmarks/compare.md" };
    let files = Files { page: arguments.page.clone().unwrap_or_else(|| default_page.into()) };
    let machine = Machine::detect(&arguments.launcher.work_dir);
    let mut results = if arguments.add {
        files.read(machine)?
    } else {
        Results { machine, records: Vec::new(), outages: Vec::new(), methodology: methodology::all() }
    };
    if let Some(commit) = &arguments.commit {
        results.add_version(format!("Trilith of commit {commit}"));
    }

    let launcher = &arguments.launcher;
    let selected = |part| arguments.only.is_empty() || arguments.only.contains(&part);
    let mut failures = Failures::default();
    for _ in 0..settings.rounds {
        for &value_size in settings.sizes.iter().filter(|_| selected(Part::Loads)) {
            let round = results.rounds_of_loads(value_size) + 1;
            for system in system_order(&arguments.systems, round) {
                match (SystemRun { launcher, settings: &settings, round, system, value_size }).run().await {
                    Ok((version, records)) => {
                        results.add_version(version);
                        results.records.extend(records);
                        files.write(&results)?;
                    }
                    Err(error) => failures.note(format!("{system}, values of {value_size} bytes: {error:#}")),
                }
            }
        }
        let round = results.rounds_of_outages() + 1;
        for system in system_order(&arguments.systems, round).into_iter().filter(|_| selected(Part::Outages))
        {
            match outage::measure(launcher, system, round).await {
                Ok(outage) => results.outages.extend(outage),
                Err(error) => failures.note(format!("outages of {system}: {error:#}")),
            }
        }
    }
    ensure!(!results.records.is_empty(), "no results: the page needs at least one measured load");
    files.write(&results)?;
    print(&format!("{}\n", files.page.display()))?;
    ensure!(failures.0.is_empty(), "{} runs failed:\n{}", failures.0.len(), failures.0.join("\n"));
    Ok(())
}

/// Collects errors, so that a failed run does not discard the results of the others.
#[derive(Default)]
struct Failures(Vec<String>);

impl Failures {
    fn note(&mut self, failure: String) {
        progress(&failure);
        self.0.push(failure);
    }
}

/// Returns the selected systems in the order of a round. The first system rotates from round to
/// round.
fn system_order(wanted: &[System], round: usize) -> Vec<System> {
    use clap::ValueEnum as _;
    let all = System::value_variants().iter().copied();
    let mut systems: Vec<System> =
        all.filter(|system| wanted.is_empty() || wanted.contains(system)).collect();
    let shift = (round - 1) % systems.len().max(1);
    systems.rotate_left(shift);
    systems
}

/// The page, and the folder with its plots and raw results.
struct Files {
    page: PathBuf,
}

impl Files {
    fn folder(&self) -> PathBuf {
        self.page.with_extension("")
    }

    fn read(&self, here: Machine) -> anyhow::Result<Results> {
        let read = |name: &str| {
            let file = self.folder().join(name);
            fs::read_to_string(&file)
                .with_context(|| format!("cannot read {}: run without --add to start over", file.display()))
        };
        let machine: Machine = serde_json::from_str(&read("machine.json")?)?;
        let records = record::from_csv(&read("loads.csv")?)?;
        let outages = killed::from_csv(&read("outages.csv")?)?;
        let same = machine.processor == here.processor && machine.cores == here.cores;
        ensure!(same, "the existing results are from another machine: run without --add to start over");
        Ok(Results { machine, records, outages, methodology: methodology::all() })
    }

    fn write(&self, results: &Results) -> anyhow::Result<()> {
        let folder = self.folder();
        write(&folder.join("machine.json"), &(serde_json::to_string_pretty(&results.machine)? + "\n"))?;
        write(&folder.join("loads.csv"), &record::to_csv(&results.records))?;
        write(&folder.join("outages.csv"), &killed::to_csv(&results.outages))?;
        let name = folder.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
        for (file, plot) in results.plots() {
            write(&folder.join(file), &plot)?;
        }
        write(Path::new(&self.page), &results.page(&name))
    }
}
