//! Counts the CPU instructions of a node's hot paths, and compares them with recorded counts.
//!
//! ```text
//!   counts           run each path under valgrind, and compare the counts with counts.txt
//!   counts record    run each path under valgrind, and write the counts to counts.txt
//! ```
//!
//! Instruction counts are reproducible, unlike run times, so small changes are visible. They do not
//! include time spent waiting for memory or disks: `make bench` measures that.

#![expect(clippy::print_stdout, reason = "the comparison is the output")]

use std::env;
use std::path::Path;
use std::process::{Command, ExitCode};

use anyhow::{Context as _, ensure};

use self::recorded::RecordedCounts;

mod paths;
mod recorded;

/// The same allocator as in the released programs. Allocations are a large part of most paths.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// In the source folder: the program runs on the machine where it was built.
const FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/counts.txt");

fn main() -> anyhow::Result<ExitCode> {
    let argument = env::args().nth(1);
    let record = argument.as_deref() == Some("record");
    if let (Some(name), false) = (&argument, record) {
        let path = paths::ALL.iter().find(|path| path.name == name);
        let path = path.with_context(|| format!("unknown path {name:?}; omit it to count all paths"))?;
        (path.run)();
        return Ok(ExitCode::SUCCESS);
    }

    let made_with = made_with()?;
    let before = if record { None } else { Some(RecordedCounts::read(Path::new(FILE))?) };
    if let Some(before) = &before
        && before.made_with != made_with
    {
        println!("skipped: the counts were recorded with other tools, and are not comparable");
        println!("    recorded  {}\n    here      {made_with}", before.made_with);
        println!("To record counts for these tools, run `make counts ARGS=record` at a known good commit.");
        println!("test result: 0 passed; 0 failed; 1 ignored");
        return Ok(ExitCode::SUCCESS);
    }
    let counts = paths::ALL.iter().map(|path| Ok((path.name.to_owned(), count(path)?)));
    let now = RecordedCounts { made_with, counts: counts.collect::<anyhow::Result<_>>()? };
    let Some(before) = before else {
        now.write(Path::new(FILE))?;
        println!("wrote {FILE}");
        return Ok(ExitCode::SUCCESS);
    };
    let comparison = now.beside(&before);
    print!("{}", comparison.text);
    Ok(if comparison.has_failed { ExitCode::FAILURE } else { ExitCode::SUCCESS })
}

/// Counts the instructions per operation.
fn count(path: &paths::HotPath) -> anyhow::Result<u64> {
    let out = Command::new("valgrind")
        .args([
            "--tool=callgrind",
            "--callgrind-out-file=/dev/null",
            "--toggle-collect=*counts::paths::measured*",
        ])
        .arg(env::current_exe()?)
        .arg(path.name)
        .output()
        .context("cannot start valgrind: `make counts` installs it")?;
    let output = String::from_utf8_lossy(&out.stderr);
    ensure!(out.status.success(), "{} failed under valgrind:\n{output}", path.name);
    let collected =
        output.lines().find_map(|line| line.split_once("Collected :")?.1.trim().parse::<u64>().ok());
    let collected = collected.filter(|collected| *collected > 0);
    Ok(collected.with_context(|| format!("valgrind counted no instructions:\n{output}"))? / paths::OPERATIONS)
}

/// Describes the tools and the processor features that affect the counts of an unchanged program.
fn made_with() -> anyhow::Result<String> {
    let first_line = |program: &str, argument: &str| -> anyhow::Result<String> {
        let out = Command::new(program)
            .arg(argument)
            .output()
            .with_context(|| format!("cannot start {program}"))?;
        Ok(String::from_utf8_lossy(&out.stdout).lines().next().unwrap_or_default().to_owned())
    };
    // The C library and some crates select code by processor features.
    #[cfg(not(target_arch = "x86_64"))]
    let features = env::consts::ARCH;
    #[cfg(target_arch = "x86_64")]
    let features = if std::arch::is_x86_feature_detected!("avx2") { "avx2" } else { "no avx2" };
    let libc = first_line("getconf", "GNU_LIBC_VERSION")?;
    Ok(format!(
        "{}, {}, {libc}, {features}",
        first_line("rustc", "--version")?,
        first_line("valgrind", "--version")?
    ))
}
