//! Simulates the first seeds. `make simulate` and `make soak` run more.

use std::process::Command;

use anyhow::ensure;

/// Runs seeds from 1 on, and returns the logs of the nodes.
fn simulate(arguments: &[&str]) -> anyhow::Result<String> {
    let mut simulation = Command::new(env!("CARGO_BIN_EXE_trilith-simulation"));
    let run = simulation.args(["--seed", "1"]).args(arguments).output()?;
    ensure!(run.status.success(), "{}", String::from_utf8_lossy(&run.stdout));
    Ok(String::from_utf8_lossy(&run.stderr).into_owned())
}

#[test]
fn five_seeds_have_no_errors() -> anyhow::Result<()> {
    simulate(&["--runs", "5", "--at-once", "1"]).map(drop)
}

#[test]
#[ignore = "make test-simulation"]
fn forty_seeds_have_no_errors_and_cover_pipelining_hibernation_and_all_protocols() -> anyhow::Result<()> {
    let log = simulate(&[
        "--runs",
        "40",
        "--log",
        "raft::timers=trace,simulation::world=debug,simulation::clients=debug",
    ])?;
    let pipelining =
        log.lines().filter(|line| line.contains("were pipelined") && !line.contains(" 0 entries"));
    ensure!(pipelining.count() >= 10, "too few seeds had several entries in flight");
    // The last field is the number of unresponsive nodes.
    let is_incomplete = |line: &str| line.contains("the group hibernates") && line.ends_with('1');
    ensure!(log.lines().any(is_incomplete), "no group hibernated while a node did not respond");
    let ways = ["alone", "in a transaction", "in a script", "by blocking"];
    let takes = ways.into_iter().flat_map(|way| [format!("popped {way}"), format!("moved {way}")]);
    let protocols = ["Redis", "text", "gRPC"].into_iter();
    let pipelines =
        protocols.flat_map(|name| ["complete", "cut"].map(|end| format!("a {name} pipeline is {end}")));
    let shared = ["Redis", "REST", "text"].map(|name| format!("a shared key over {name}"));
    let others = [
        "the queue has tree nodes",
        "a consumer has no reply",
        "a client has left",
        "WATCH has aborted a transaction",
        "XREAD has waited for an entry",
    ];
    for event in takes.chain(pipelines).chain(shared).chain(others.map(str::to_owned)) {
        ensure!(log.matches(&format!("event: {event}")).count() >= 10, "too few events: {event}");
    }
    for event in ["an isolated node is not ready", "all nodes serve with a broken link"] {
        ensure!(log.contains(event), "no long outage has checked that {event}");
    }
    Ok(())
}

#[test]
fn followers_catch_up_on_small_disks_in_two_seeds() -> anyhow::Result<()> {
    simulate(&["--scenario=small-disks", "--runs", "2", "--at-once", "1"]).map(drop)
}

#[test]
#[ignore = "make test-simulation"]
fn followers_catch_up_on_small_disks_in_forty_seeds() -> anyhow::Result<()> {
    simulate(&["--scenario=small-disks", "--runs", "40"]).map(drop)
}

#[test]
fn the_restores_of_five_seeds_equal_the_model() -> anyhow::Result<()> {
    simulate(&["--scenario=restores", "--runs", "5", "--at-once", "1"]).map(drop)
}

#[test]
#[ignore = "make test-simulation"]
fn the_restores_of_500_seeds_equal_the_model() -> anyhow::Result<()> {
    simulate(&["--scenario=restores", "--runs", "500"]).map(drop)
}

/// They have both procedures, a slow network, a slow store, and a merge without a store.
#[test]
fn the_restores_of_three_seeds_with_set_backs_equal_the_model() -> anyhow::Result<()> {
    simulate(&["--scenario=set-backs", "--runs", "3", "--at-once", "1"]).map(drop)
}

#[test]
#[ignore = "make test-simulation"]
fn the_restores_of_60_seeds_with_set_backs_equal_the_model() -> anyhow::Result<()> {
    simulate(&["--scenario=set-backs", "--runs", "60"]).map(drop)
}
