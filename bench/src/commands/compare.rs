//! `trilith-bench compare`: compares Trilith with other systems on one machine, and writes a page.
//!
//! ```text
//!   sections ──▶ run: one system at a time, in rounds ──▶ results ──▶ page
//! ```
//!
//! The results are written after every run, so an interruption loses at most one. The page is generated from
//! them alone.

mod outages;
mod page;
mod results;
mod run;
mod sections;

use std::{path::PathBuf, time::Duration};

use anyhow::{bail, ensure};
use bench::report::Machine;

use self::{results::Results, run::Run, sections::Section};
use super::{Launcher, print, progress, system::System, write};

/// Flags of `compare`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  trilith-bench compare --quick
  trilith-bench compare --only zones-10,ranges --systems trilith,etcd --page /tmp/compare.md
  trilith-bench compare --only flood --add               # measure one section of the page again
  trilith-bench compare --rounds 0 --add                 # generate the page from the raw results")]
pub struct CompareArguments {
    #[command(flatten)]
    launcher: Launcher,
    /// Run one short round with less data. This shows whether everything works, and is not precise.
    #[arg(long)]
    quick: bool,
    /// Number of rounds. The page shows medians over them. Default: 3, or 1 with --quick.
    #[arg(long)]
    rounds: Option<usize>,
    /// Measure only these systems, separated by commas.
    #[arg(long, value_delimiter = ',')]
    systems: Vec<System>,
    /// Run only these sections, separated by commas.
    #[arg(long, value_delimiter = ',', value_name = "SECTIONS")]
    only: Vec<String>,
    /// Output file for the page. Plots and raw results go into a folder with the same name.
    /// Default: .trilith/compare.md, or .trilith/compare.md with --quick.
    #[arg(long, value_name = "FILE")]
    page: Option<PathBuf>,
    /// Keep the existing results of the sections that are not measured again.
    #[arg(long)]
    add: bool,
    /// Git commit of the Trilith build, shown on the page.
    #[arg(long)]
    commit: Option<String>,
}

/// Runs `compare`.
pub async fn run(arguments: CompareArguments) -> anyhow::Result<()> {
    let (default_rounds, default_page, sections) = match arguments.quick {
        true => (1, ".trilith/compare.md", sections::all(Duration::from_secs(1), 10)),
        false => (3, ".trilith/compare.md", sections::all(Duration::from_secs(4), 1)),
    };
    let names: Vec<&str> = sections.iter().map(|section| section.name).collect();
    if let Some(unknown) = arguments.only.iter().find(|name| !names.contains(&name.as_str())) {
        bail!("there is no section {unknown:?}; the sections are {}", names.join(", "));
    }
    let page = arguments.page.clone().unwrap_or_else(|| default_page.into());
    let folder = page.with_extension("");
    let machine = Machine::detect(&arguments.launcher.work_dir);
    let mut results = if arguments.add { Results::read(&folder, &machine)? } else { Results::new(machine) };
    if let Some(commit) = &arguments.commit {
        results.add_version(format!("Trilith of commit {commit}"));
    }
    let save = |results: &Results| {
        results.write(&folder)?;
        for (file, plot) in page::plots(&sections, results) {
            write(&folder.join(file), &plot)?;
        }
        write(
            &page,
            &page::markdown(&sections, results, &folder.file_name().unwrap_or_default().to_string_lossy()),
        )
    };

    let mut failures = Vec::new();
    let is_selected = |section: &&Section| {
        arguments.only.is_empty() || arguments.only.iter().any(|name| name == section.name)
    };
    for section in sections.iter().filter(is_selected) {
        let mut systems = section.systems.to_vec();
        systems.retain(|system| arguments.systems.is_empty() || arguments.systems.contains(system));
        let rounds = arguments.rounds.unwrap_or(default_rounds);
        for round in (1..=rounds).take(if section.has_one_cluster { 1 } else { rounds }) {
            let last_round = if section.has_one_cluster { rounds } else { round };
            if round == 1 {
                results.records.retain(|record| record.section != section.name);
            }
            for &system in &systems {
                match (Run { section, system, round, last_round }).measure(&arguments.launcher).await {
                    Ok((version, records)) => {
                        results.add_version(version);
                        results.records.extend(records);
                        save(&results)?;
                    }
                    Err(error) => {
                        let failure = format!("{}, {system}: {error:#}", section.name);
                        progress(&failure);
                        failures.push(failure);
                    }
                }
            }
            let first = systems.len().min(1);
            systems.rotate_left(first);
        }
    }
    save(&results)?;
    print(&format!("{}\n\n{}\n", page::goals(&sections, &results).join("\n"), page.display()))?;
    ensure!(failures.is_empty(), "{} runs failed:\n{}", failures.len(), failures.join("\n"));
    Ok(())
}
