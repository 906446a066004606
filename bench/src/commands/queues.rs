//! Collections and job queues, compared with Valkey. `.trilith/queues.md` has the method.
//!
//! Each section starts its own servers, and returns the rows of a table. The scripts in `bench/` are found
//! from the current folder, which must be the root of the repository.

mod endurance;
mod failover;
mod job_queue;
mod network;
mod server;
mod speed;
mod valkey;

use std::{fs, path::PathBuf, process::Stdio, time::Duration};

use anyhow::{Context as _, ensure};
use bench::report::{Machine, table};
use tokio::{process::Command, time::timeout};

use super::{Launcher, print, write};

/// The first run of a script downloads packages.
const SCRIPT_TIMEOUT: Duration = Duration::from_mins(10);

/// Flags of `queues`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  trilith-bench queues speed --rounds 1 --members 10000
  trilith-bench queues endurance --pushes 100000 --intervals 2 --interval-seconds 5
  trilith-bench queues failover --page .trilith/queues.md")]
pub struct QueuesArguments {
    /// The sections to run.
    #[arg(required = true, value_enum)]
    sections: Vec<Section>,
    #[command(flatten)]
    launcher: Launcher,
    /// Replace the results of the sections in this Markdown page.
    #[arg(long, value_name = "FILE")]
    page: Option<PathBuf>,
    /// Speed and failover: the number of rounds.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u64).range(1..))]
    rounds: u64,
    /// Speed: measured seconds per load. Failover: the same before the fault, and twice that after it.
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
    /// Speed and endurance: the members of the large sorted set.
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u64).range(1..))]
    members: u64,
    /// Endurance: the minimum number of pushes, and of pops.
    #[arg(long, default_value_t = 10_000_000)]
    pushes: u64,
    /// Endurance: the intervals of the load on the hot sorted set.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(2..))]
    intervals: u64,
    /// Endurance: the length of an interval. The last one is compared with the first.
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..))]
    interval_seconds: u64,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum Section {
    /// Commands and frameworks, beside Valkey with two replicas that sync every write.
    Speed,
    /// Whether Trilith slows down after many deletions.
    Endurance,
    /// A job queue while the leader is killed or cut off, beside Valkey with Sentinel; needs root.
    Failover,
}

/// The cells of a table. The first row is the header.
type Rows = Vec<Vec<String>>;

/// Runs `queues`.
pub async fn run(arguments: QueuesArguments) -> anyhow::Result<()> {
    for section in &arguments.sections {
        let mut machine = Machine::detect(&arguments.launcher.work_dir);
        let versions = &mut machine.versions;
        let (name, rows) = match section {
            Section::Speed => ("speed", Box::pin(speed::run(&arguments, versions)).await?),
            Section::Endurance => ("endurance", Box::pin(endurance::run(&arguments, versions)).await?),
            Section::Failover => ("failover", Box::pin(failover::run(&arguments, versions)).await?),
        };
        let head = machine.to_string().replace('\n', "\n- ");
        let results = format!("- {head}\n\n{}\n", table::markdown(&rows).join("\n"));
        print(&format!("\n{results}\n"))?;
        if let Some(file) = &arguments.page {
            let page = fs::read_to_string(file).with_context(|| format!("cannot read {}", file.display()))?;
            write(file, &with_results(&page, name, &results)?)?;
        }
    }
    Ok(())
}

/// Replaces the text between the two markers of a section.
fn with_results(page: &str, section: &str, results: &str) -> anyhow::Result<String> {
    let (begin, end) = (format!("<!-- {section} -->"), format!("<!-- end of {section} -->"));
    let (before, rest) = page.split_once(&begin).with_context(|| format!("the page has no line {begin}"))?;
    let (_, after) = rest.split_once(&end).with_context(|| format!("the page has no line {end}"))?;
    Ok(format!("{before}{begin}\n\n{results}\n{end}{after}"))
}

/// Runs a program and returns its output. Fails with its standard error.
async fn output_of(program: &str, arguments: &[&str]) -> anyhow::Result<String> {
    let line = format!("{program} {}", arguments.join(" "));
    let output = Command::new(program).args(arguments).stdin(Stdio::null()).output();
    let output = timeout(SCRIPT_TIMEOUT, output).await.with_context(|| format!("`{line}` timed out"))?;
    let output = output.with_context(|| format!("cannot run `{line}` from the current folder"))?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "`{line}` failed ({}): {}", output.status, errors.trim());
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_results_of_one_section_are_replaced() {
        let page = "a\n<!-- x -->\nold\n<!-- end of x -->\n<!-- y -->\nold\n<!-- end of y -->\n";
        assert_eq!(
            with_results(page, "x", "new\n").unwrap(),
            "a\n<!-- x -->\n\nnew\n\n<!-- end of x -->\n<!-- y -->\nold\n<!-- end of y -->\n"
        );
        assert!(with_results(page, "z", "new\n").is_err());
    }
}
