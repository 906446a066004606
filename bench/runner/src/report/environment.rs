//! The commit, the machine and the command of a run. Figures mean little without them.

use std::fs;
use std::io::Write as _;
use std::path::Path;
use std::process::Command;
use std::time::Instant;

use anyhow::Context as _;

use crate::cluster::output;
use crate::options::Options;
use crate::results::Spread;

const SYNC_SAMPLES: usize = 101;

/// A list in Markdown.
pub fn describe(options: &Options, versions: &[String]) -> anyhow::Result<String> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let lines = [
        format!("- Date: {}", jiff::Timestamp::now().strftime("%F")),
        format!("- Commit: {}", commit(options).as_deref().unwrap_or("unknown")),
        format!("- Versions: {}", versions.join(", ")),
        format!("- Machine: {}", machine().as_deref().unwrap_or("unknown")),
        format!("- Disk: {:.0} µs to append and sync 512 bytes (median)", sync_us(&options.folder)?),
        format!("- Command: `trilith-bench {}`", arguments.join(" ")),
        format!("- Rounds: {} of {} s", options.rounds, options.duration.as_secs_f64()),
    ];
    Ok(lines.join("\n"))
}

pub fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// Only the nodes beside this program were built with it, from the current folder.
fn commit(options: &Options) -> Option<String> {
    if options.programs.is_some() || !options.endpoints.is_empty() {
        return None;
    }
    let commit = output(Command::new("git").args(["describe", "--always", "--dirty", "--exclude=*"])).ok()?;
    let build = if cfg!(debug_assertions) { "not optimised" } else { "optimised" };
    Some(format!("{commit}, {build}"))
}

fn machine() -> Option<String> {
    let field = |file: &str, name: &str| {
        let text = fs::read_to_string(file).ok()?;
        let value = text.lines().find_map(|line| line.strip_prefix(name))?;
        Some(value.trim_start_matches([':', ' ', '\t']).to_owned())
    };
    let processor = field("/proc/cpuinfo", "model name").unwrap_or_else(|| std::env::consts::ARCH.to_owned());
    let memory_kib: f64 = field("/proc/meminfo", "MemTotal")?.strip_suffix(" kB")?.parse().ok()?;
    let memory_gib = memory_kib / f64::from(1 << 20);
    let kernel = fs::read_to_string("/proc/sys/kernel/osrelease").ok()?;
    Some(format!("{} cores ({processor}), {memory_gib:.0} GiB, Linux {}", cores(), kernel.trim()))
}

fn sync_us(folder: &Path) -> anyhow::Result<f64> {
    let mut file = tempfile::tempfile_in(folder)?;
    let mut times = Vec::new();
    for _ in 0..SYNC_SAMPLES {
        let start = Instant::now();
        file.write_all(&[7; 512])?;
        file.sync_data()?;
        times.push(start.elapsed().as_secs_f64() * 1e6);
    }
    Ok(Spread::of(times).context("no sync was measured")?.median)
}
