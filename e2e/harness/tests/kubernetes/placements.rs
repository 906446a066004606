//! Tries each pair of a [`Placement`] and an [`Event`] with the real scheduler. Each case must end fully
//! replicated: by itself if one more pod fits, and otherwise after the advice of its status was followed.
//!
//! ```text
//!            zone-1   zone-2   zone-3
//!   old      node1    node2    node3     each case begins here; faults hit node2
//!   new      node4    node5    node6     a changed placement needs these
//! ```
//!
//! The cases of an event share the faults of machines, so several run at once: `JOBS` says how many. Local
//! and zonal volumes alternate, and `E2E_SEED=2` swaps them. `E2E_CASES="drain zonal"` selects the cases
//! with these words in their names.

mod case;
mod event;
mod machines;
mod placement;

use std::time::Instant;

use anyhow::ensure;
use e2e::kubernetes::Stage;
use futures::future::{join_all, try_join_all};

use self::case::{Case, Volumes};
use self::event::Event;
use self::machines::Machines;
use self::placement::Placement;

pub async fn run(stage: &mut Stage) -> anyhow::Result<()> {
    stage.ensure_operator().await?;
    let machines = Machines::prepare(stage).await?;
    let result = run_cases(stage, &machines).await;
    result.and(machines.reset(stage).await)
}

async fn run_cases(stage: &mut Stage, machines: &Machines) -> anyhow::Result<()> {
    let jobs = number_in("JOBS", 4)?;
    let cases = selected_cases()?;
    let mut failures = Vec::new();
    for of_event in cases.chunk_by(|one, other| one.event == other.event) {
        for together in of_event.chunks(jobs) {
            failures.extend(run_together(stage, machines, together).await?);
        }
    }
    stage.record("cases", cases.len());
    ensure!(!cases.is_empty(), "E2E_CASES selects no case");
    ensure!(failures.is_empty(), "{} cases have failed:\n{}", failures.len(), failures.join("\n"));
    Ok(())
}

fn selected_cases() -> anyhow::Result<Vec<Case>> {
    let words = std::env::var("E2E_CASES").unwrap_or_default();
    let seed = number_in("E2E_SEED", 1)?;
    let mut cases = Vec::new();
    for (row, event) in Event::ALL.into_iter().enumerate() {
        for (column, placement) in Placement::ALL.into_iter().enumerate() {
            let volumes = if (seed + row + column) % 2 == 0 { Volumes::Local } else { Volumes::Zonal };
            cases.push(Case { event, placement, volumes });
        }
    }
    cases.retain(|case| words.split_whitespace().all(|word| case.to_string().contains(word)));
    Ok(cases)
}

fn number_in(variable: &str, default: usize) -> anyhow::Result<usize> {
    Ok(std::env::var(variable).map_or(Ok(default), |text| text.parse())?)
}

/// Runs cases of one event, and returns their failures.
async fn run_together(stage: &Stage, machines: &Machines, cases: &[Case]) -> anyhow::Result<Vec<String>> {
    let event = cases[0].event;
    let began = Instant::now();
    event.prepare(stage).await?;
    stage.kube.schedule_only_on(&machines.old).await?;
    try_join_all(cases.iter().map(|case| case.start(stage))).await?;

    stage.log(format_args!("{} clusters are ready for {event}", cases.len()));
    event.begin(stage, machines).await?;
    let advised = join_all(cases.iter().map(|case| event.affect(stage, case))).await;
    let recoveries = cases.iter().zip(advised).map(async |(case, advised)| {
        let result = match advised {
            Ok(()) => case.await_recovery(stage).await,
            error => error,
        };
        let outcome =
            result.as_ref().map_or_else(|error| format!("FAILED: {error:#}"), |()| "passed".to_owned());
        stage.log(format_args!("{case}: {outcome}"));
        result.err().map(|error| format!("{case}: {error:#}"))
    });
    let (failures, ended) = tokio::join!(join_all(recoveries), event.end(stage, machines));
    ended?;

    machines.restore(stage).await?;
    try_join_all(cases.iter().map(|case| case.delete(stage))).await?;
    stage.log(format_args!("{} cases took {} s", cases.len(), began.elapsed().as_secs()));
    Ok(failures.into_iter().flatten().collect())
}
