//! Tests the simulation itself: it must find each injected bug within a number of seeds.
//!
//! The search for a rare bug begins at the seed that found it last, which saves minutes. A change of
//! the nodes changes all runs, so another seed may then find the bug, and the test takes longer.
//! The logs of `make test-bugs` have the new seeds.

use std::process::Command;

use anyhow::Context as _;

fn is_found(bug: &str, first_seed: u32, seeds: u32) -> anyhow::Result<()> {
    let mut simulation = Command::new(env!("CARGO_BIN_EXE_trilith-simulation"));
    let first_seed = first_seed.to_string();
    let runs = seeds.to_string();
    let run =
        simulation.args(["--seed", &first_seed, "--runs", &runs, "--at-once", "1", "--bug", bug]).output()?;
    let output = String::from_utf8_lossy(&run.stdout);
    let command = output.lines().find(|line| line.contains("to reproduce")).filter(|_| !run.status.success());
    eprintln!("{}", command.with_context(|| format!("{seeds} seeds did not find the bug:\n{output}"))?);
    Ok(())
}

#[test]
#[ignore = "make test-bugs"]
fn finds_entries_acknowledged_before_sync() -> anyhow::Result<()> {
    is_found("acknowledged-before-sync", 1, 10)
}

#[test]
#[ignore = "make test-bugs"]
fn finds_votes_that_are_not_synced() -> anyhow::Result<()> {
    is_found("vote-not-synced", 1, 10)
}

#[test]
#[ignore = "make test-bugs"]
fn finds_an_applied_index_saved_before_its_changes() -> anyhow::Result<()> {
    is_found("applied-index-before-data", 1, 10)
}

#[test]
#[ignore = "make test-bugs"]
fn finds_a_log_purged_before_the_state_is_flushed() -> anyhow::Result<()> {
    is_found("purged-before-flush", 1, 10)
}

#[test]
#[ignore = "make test-bugs"]
fn finds_a_lease_longer_than_the_election_timeout() -> anyhow::Result<()> {
    // The leader must be isolated for longer than the election timeout, and still receive reads.
    is_found("lease-too-long", 39, 80)
}

#[test]
#[ignore = "make test-bugs"]
fn finds_a_missing_vote_guard_after_a_restart() -> anyhow::Result<()> {
    // In addition, one follower must have restarted and another one must just start an election.
    is_found("missing-vote-guard", 148, 200)
}

#[test]
#[ignore = "make test-bugs"]
fn finds_stale_reads_from_any_replica() -> anyhow::Result<()> {
    is_found("read-from-any-replica", 1, 10)
}

#[test]
#[ignore = "make test-bugs"]
fn finds_a_prefetch_that_returns_an_old_value() -> anyhow::Result<()> {
    is_found("prefetch-of-old-value", 1, 10)
}

#[test]
#[ignore = "make test-bugs"]
fn finds_retries_that_are_applied_twice() -> anyhow::Result<()> {
    is_found("retry-as-new-write", 41, 100)
}

#[test]
#[ignore = "make test-bugs"]
fn finds_a_moment_without_its_second_confirmation() -> anyhow::Result<()> {
    is_found("unconfirmed-moment", 16, 40)
}

#[test]
#[ignore = "make test-bugs"]
fn finds_lost_incremental_backups() -> anyhow::Result<()> {
    is_found("lost-increment", 1, 20)
}

#[test]
#[ignore = "make test-bugs"]
fn finds_later_changes_in_a_restore_to_a_time() -> anyhow::Result<()> {
    is_found("later-changes-restored", 1, 20)
}

#[test]
#[ignore = "make test-bugs"]
fn finds_expiry_by_a_clock_that_jumps() -> anyhow::Result<()> {
    is_found("unchecked-clock", 7, 30)
}

#[test]
#[ignore = "make test-bugs"]
fn finds_a_repair_that_forgets_the_log() -> anyhow::Result<()> {
    is_found("repair-forgets-log", 1, 40)
}

#[test]
#[ignore = "make test-bugs"]
fn finds_a_repair_that_forgets_the_vote() -> anyhow::Result<()> {
    is_found("repair-forgets-vote", 1, 40)
}

#[test]
#[ignore = "make test-bugs"]
fn finds_a_repair_from_an_old_copy() -> anyhow::Result<()> {
    is_found("repair-from-old-copy", 1, 40)
}

#[test]
#[ignore = "make test-bugs"]
fn finds_a_repair_from_a_damaged_replica() -> anyhow::Result<()> {
    is_found("repair-from-damaged-replica", 6, 40)
}

#[test]
#[ignore = "make test-bugs"]
fn finds_stale_reads_from_an_empty_replica() -> anyhow::Result<()> {
    is_found("stale-read-from-empty-replica", 1, 10)
}

#[test]
#[ignore = "make test-bugs"]
fn finds_a_follower_without_room_for_its_snapshot() -> anyhow::Result<()> {
    is_found("no-room-for-snapshot", 1, 10)
}

#[test]
#[ignore = "make test-bugs"]
fn finds_digests_of_different_entries() -> anyhow::Result<()> {
    is_found("digests-of-different-entries", 1, 40)
}

#[test]
#[ignore = "make test-bugs"]
fn finds_a_restore_without_the_saved_changes() -> anyhow::Result<()> {
    is_found("restore-without-changes", 1, 100)
}

#[test]
#[ignore = "make test-bugs"]
fn finds_a_backup_that_refers_to_a_damaged_file() -> anyhow::Result<()> {
    is_found("damaged-file-reused", 9, 100)
}

#[test]
#[ignore = "make test-bugs"]
fn finds_a_dropped_table_that_a_new_one_hides() -> anyhow::Result<()> {
    is_found("dropped-table-hidden", 17, 100)
}

#[test]
#[ignore = "make test-bugs"]
fn finds_backups_that_mix_timelines() -> anyhow::Result<()> {
    is_found("timelines-mixed", 1, 10)
}

#[test]
#[ignore = "make test-bugs"]
fn finds_a_mark_that_cannot_be_restored() -> anyhow::Result<()> {
    is_found("mark-after-gap", 1, 10)
}

#[test]
#[ignore = "make test-bugs"]
fn finds_effects_that_are_applied_to_another_state() -> anyhow::Result<()> {
    // The network must be so slow that several entries are in flight.
    is_found("effects-without-base", 1, 40)
}

#[test]
#[ignore = "make test-bugs"]
fn finds_redis_commands_that_a_node_applies_twice() -> anyhow::Result<()> {
    is_found("effects-without-responses", 1, 100)
}

#[test]
#[ignore = "make test-bugs"]
fn finds_writes_to_the_wrong_table_after_a_failed_select() -> anyhow::Result<()> {
    is_found("failed-select-ignored", 1, 60)
}

#[test]
#[ignore = "make test-bugs"]
fn finds_a_pipeline_that_continues_after_a_failure() -> anyhow::Result<()> {
    is_found("pipeline-with-hole", 1, 60)
}

#[test]
#[ignore = "make test-bugs"]
fn finds_pops_for_clients_that_have_left() -> anyhow::Result<()> {
    is_found("pop-without-client", 31, 60)
}

#[test]
#[ignore = "make test-bugs"]
fn finds_a_part_of_a_transaction_in_a_restore() -> anyhow::Result<()> {
    is_found("increment-within-entry", 5, 60)
}
