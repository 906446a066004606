//! Tests that a hot table is spread over all nodes, without any request for it.

use anyhow::ensure;

fn is_spread(seed: u64) -> anyhow::Result<()> {
    let outcome = simulation::run_hot_table(seed)?;
    let trace = || outcome.lines.join("\n");
    ensure!(outcome.error.is_none(), "{}\n{}", outcome.error.as_deref().unwrap_or_default(), trace());
    Ok(())
}

#[test]
#[ignore = "make test-simulation"]
fn a_table_that_is_read_much_is_spread_within_a_minute() -> anyhow::Result<()> {
    is_spread(2)
}

#[test]
#[ignore = "make test-simulation"]
fn a_table_that_is_written_much_is_spread_within_a_minute() -> anyhow::Result<()> {
    is_spread(1)
}
