//! Tests that a seed always gives the same run.

use std::process::Command;
use std::thread;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::ensure;

/// The trace and the checksum of a run, without its duration.
fn trace(seed: &str) -> anyhow::Result<String> {
    let mut simulation = Command::new(env!("CARGO_BIN_EXE_trilith-simulation"));
    let run = simulation.args(["--seed", seed, "--runs", "1", "--trace"]).output()?;
    let output = String::from_utf8(run.stdout)?;
    ensure!(run.status.success(), "{output}");
    Ok(output.rsplit_once(", ").map_or_else(String::new, |(trace, _)| trace.to_owned()))
}

#[test]
#[ignore = "make test-simulation"]
fn the_same_seed_gives_the_same_run() -> anyhow::Result<()> {
    let first = trace("7")?;
    assert!(first.contains("checksum "), "{first}");
    assert_eq!(trace("7")?, first);
    // This cluster has backups.
    let other = trace("10")?;
    assert!(other.contains("has only whole transactions"), "{other}");
    assert_eq!(trace("10")?, other);
    // So far, all had the workload of the protocols.
    assert_eq!(trace("4")?, trace("4")?);
    assert_ne!(other, first);
    Ok(())
}

/// On a busy machine, a run takes longer. This must not change its events.
#[test]
fn the_clocks_of_the_system_stand_still_in_a_run() {
    let clocks = || (Instant::now().elapsed(), SystemTime::now());
    let run = thread::Builder::new().name("7".to_owned()).spawn(clocks).unwrap();
    assert_eq!(run.join().unwrap(), (Duration::ZERO, UNIX_EPOCH));
    assert!(SystemTime::now() > UNIX_EPOCH);
}
