//! Runs the scenarios on a real Kubernetes cluster, in order, and prints a table of results.
//!
//! They run only if `TRILITH_E2E` is set. `scripts/e2e.sh` sets it after it has started a cluster;
//! `cargo test` skips them. Arguments select scenarios by number, those of `smoke`, or `torture`.

mod backup;
mod bad_spec;
mod capacity;
mod cost;
mod create;
mod delete;
mod faults;
mod fence;
mod lost_claim;
mod lost_machine;
mod lost_volumes;
mod network_cut;
mod operator_upgrade;
mod out_of_memory;
mod replaced_machine;
mod restart;
mod roll;
mod scale;
mod security;
mod shared_machine;
mod shop;
mod tables;
mod torture;

use std::collections::BTreeSet;
use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow};
use e2e::kubernetes::logs::LogCollector;
use e2e::kubernetes::table::{Outcome, ResultTable, ScenarioResult};
use e2e::kubernetes::{Kubernetes, Stage, chart, evidence};
use futures::FutureExt as _;

/// How long machines may take to become ready again.
const MACHINE_TIMEOUT: Duration = Duration::from_secs(60);
/// How long the resources of a scenario may take to be deleted.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(60);
/// The most important scenarios. They take eight minutes.
const SMOKE: [u32; 5] = [1, 2, 3, 4, 8];

type Run = for<'a> fn(&'a mut Stage) -> Pin<Box<dyn Future<Output = anyhow::Result<()>> + 'a>>;

struct Scenario {
    number: u32,
    name: &'static str,
    /// The scenario stops machines, which is not allowed on a cluster that the tests did not start.
    takes_machines: bool,
    /// The timeout in seconds, about twice the usual duration.
    seconds: u64,
    run: Run,
}

static SCENARIOS: [Scenario; 22] = [
    Scenario {
        number: 1,
        name: "create",
        takes_machines: false,
        seconds: 120,
        run: |stage| Box::pin(create::run(stage)),
    },
    Scenario {
        number: 2,
        name: "scale",
        takes_machines: false,
        seconds: 240,
        run: |stage| Box::pin(scale::run(stage)),
    },
    Scenario {
        number: 3,
        name: "roll",
        takes_machines: false,
        seconds: 180,
        run: |stage| Box::pin(roll::run(stage)),
    },
    Scenario {
        number: 4,
        name: "lost-machine",
        takes_machines: true,
        seconds: 240,
        run: |stage| Box::pin(lost_machine::run(stage)),
    },
    Scenario {
        number: 5,
        name: "lost-claim",
        takes_machines: false,
        seconds: 120,
        run: |stage| Box::pin(lost_claim::run(stage)),
    },
    Scenario {
        number: 6,
        name: "network-cut",
        takes_machines: true,
        seconds: 180,
        run: |stage| Box::pin(network_cut::run(stage)),
    },
    Scenario {
        number: 7,
        name: "faults",
        takes_machines: false,
        seconds: 420,
        run: |stage| Box::pin(faults::run(stage)),
    },
    Scenario {
        number: 8,
        name: "bad-spec",
        takes_machines: false,
        seconds: 300,
        run: |stage| Box::pin(bad_spec::run(stage)),
    },
    Scenario {
        number: 9,
        name: "operator-upgrade",
        takes_machines: false,
        seconds: 180,
        run: |stage| Box::pin(operator_upgrade::run(stage)),
    },
    Scenario {
        number: 10,
        name: "delete",
        takes_machines: false,
        seconds: 180,
        run: |stage| Box::pin(delete::run(stage)),
    },
    Scenario {
        number: 11,
        name: "cost",
        takes_machines: false,
        seconds: 360,
        run: |stage| Box::pin(cost::run(stage)),
    },
    Scenario {
        number: 12,
        name: "tables",
        takes_machines: false,
        seconds: 420,
        run: |stage| Box::pin(tables::run(stage)),
    },
    Scenario {
        number: 13,
        name: "shop",
        takes_machines: false,
        seconds: 240,
        run: |stage| Box::pin(shop::run(stage)),
    },
    Scenario {
        number: 14,
        name: "capacity",
        takes_machines: true,
        seconds: 720,
        run: |stage| Box::pin(capacity::run(stage)),
    },
    Scenario {
        number: 15,
        name: "out-of-memory",
        takes_machines: false,
        seconds: 360,
        run: |stage| Box::pin(out_of_memory::run(stage)),
    },
    Scenario {
        number: 16,
        name: "lost-volumes",
        takes_machines: false,
        seconds: 240,
        run: |stage| Box::pin(lost_volumes::run(stage)),
    },
    Scenario {
        number: 17,
        name: "shared-machine",
        takes_machines: true,
        seconds: 240,
        run: |stage| Box::pin(shared_machine::run(stage)),
    },
    Scenario {
        number: 18,
        name: "replaced-machine",
        takes_machines: true,
        seconds: 240,
        run: |stage| Box::pin(replaced_machine::run(stage)),
    },
    Scenario {
        number: 19,
        name: "restart",
        takes_machines: false,
        seconds: 240,
        run: |stage| Box::pin(restart::run(stage)),
    },
    Scenario {
        number: 20,
        name: "fence",
        takes_machines: false,
        seconds: 240,
        run: |stage| Box::pin(fence::run(stage)),
    },
    Scenario {
        number: 21,
        name: "security",
        takes_machines: false,
        seconds: 600,
        run: |stage| Box::pin(security::run(stage)),
    },
    Scenario {
        number: 22,
        name: "backup",
        takes_machines: false,
        seconds: 600,
        run: |stage| Box::pin(backup::run(stage)),
    },
];

/// Runs only on request, for as long as requested. Each of its steps has a timeout of its own.
static TORTURE: Scenario = Scenario {
    number: 0,
    name: "torture",
    takes_machines: true,
    seconds: 24 * 60 * 60,
    run: |stage| Box::pin(torture::run(stage)),
};

#[tokio::main]
async fn main() -> anyhow::Result<ExitCode> {
    if std::env::var_os("TRILITH_E2E").is_none() {
        eprintln!("skipped: the scenarios on Kubernetes run with `make e2e`");
        return Ok(ExitCode::SUCCESS);
    }
    let selected = selected(std::env::args().skip(1))?;
    let kube = Kubernetes::connect().await?;
    let machines_are_ours = std::env::var("TRILITH_CLUSTER").is_ok_and(|which| which != "existing");
    let mut table = ResultTable::default();
    for scenario in selected {
        let row = if scenario.takes_machines && !machines_are_ours {
            scenario
                .row(Duration::ZERO, Outcome::Skipped("this cluster does not allow tests to stop machines"))
        } else {
            run_scenario(&kube, scenario).await
        };
        table.rows.push(row);
    }
    let total: Duration = table.rows.iter().map(|row| row.duration).sum();
    eprintln!("\n{table}\nTotal: {:.0} s", total.as_secs_f64());
    evidence::write(&evidence::results_folder(), "table.md", &table.to_string());
    Ok(if table.all_passed() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// The scenarios that the arguments select; all without arguments.
fn selected(arguments: impl Iterator<Item = String>) -> anyhow::Result<Vec<&'static Scenario>> {
    let mut numbers = BTreeSet::new();
    for argument in arguments {
        if argument == "torture" {
            return Ok(vec![&TORTURE]);
        }
        if argument == "smoke" {
            numbers.extend(SMOKE);
            continue;
        }
        let known = SCENARIOS.iter().find(|scenario| argument == scenario.number.to_string());
        let all = SCENARIOS.len();
        numbers.insert(
            known.with_context(|| format!("{argument:?} is not smoke, torture or one of 1 to {all}"))?.number,
        );
    }
    Ok(SCENARIOS.iter().filter(|scenario| numbers.is_empty() || numbers.contains(&scenario.number)).collect())
}

impl Scenario {
    fn row(&self, took: Duration, outcome: Outcome) -> ScenarioResult {
        let scenario = format!("{:2} {}", self.number, self.name);
        ScenarioResult { scenario, duration: took, outcome, measurements: Vec::new() }
    }
}

async fn run_scenario(kube: &Kubernetes, scenario: &Scenario) -> ScenarioResult {
    let began = Instant::now();
    let mut measurements = Vec::new();
    let outcome = match Stage::start(kube.clone(), scenario.name).await {
        Ok(mut stage) => {
            let outcome = run_in_stage(kube, scenario, &mut stage).await;
            measurements.append(&mut stage.measurements);
            outcome
        }
        Err(error) => Err(error),
    };
    let outcome = outcome.map_or_else(|why| Outcome::Failed(format!("{why:#}")), |()| Outcome::Passed);
    let row = ScenarioResult { measurements, ..scenario.row(began.elapsed(), outcome) };
    eprintln!("{} {:.1} s: {}\n", row.scenario, row.duration.as_secs_f64(), row.outcome);
    row
}

/// Runs a scenario, saves its resources if it failed, and cleans up.
async fn run_in_stage(kube: &Kubernetes, scenario: &Scenario, stage: &mut Stage) -> anyhow::Result<()> {
    let folder = evidence::scenario_folder(scenario.name);
    // Results of an earlier run.
    evidence::delete_folder(&folder);
    let logs = LogCollector::start(
        &kube.client,
        &[stage.namespace.as_str(), chart::NAMESPACE],
        &folder.join("logs"),
    )?;
    let timeout = Duration::from_secs(scenario.seconds) + e2e::scenario::duration_or(0);
    let playing = tokio::time::timeout(timeout, (scenario.run)(stage));
    let outcome = match AssertUnwindSafe(playing).catch_unwind().await {
        Ok(Ok(outcome)) => outcome,
        Ok(Err(_)) => Err(anyhow!("timeout after {} s", timeout.as_secs())),
        Err(_) => Err(anyhow!("the scenario panicked; its message is above")),
    };
    if let Err(why) = &outcome {
        stage.log(format_args!("FAILED: {why:#}\nEvidence is in {}", folder.display()));
        evidence::save(&kube.client, &stage.namespace, &folder).await;
    }
    drop(logs);
    let left = clean_up(kube, scenario, stage, outcome.is_err()).await;
    if outcome.is_ok() && left.is_ok() {
        evidence::delete_folder(&folder);
    }
    // The failure of the scenario is more important than an error during cleanup.
    outcome.and(left.context("cannot clean up"))
}

/// Restores the machines that a scenario has stopped or cordoned, and deletes its namespace.
async fn clean_up(kube: &Kubernetes, scenario: &Scenario, stage: &Stage, failed: bool) -> anyhow::Result<()> {
    if scenario.takes_machines && failed {
        for machine in &kube.machines {
            kube.restore_machine(machine).await?;
        }
    }
    if scenario.takes_machines {
        for machine in &kube.machines {
            kube.await_machine(machine, true, MACHINE_TIMEOUT).await?;
        }
    }
    if std::env::var_os("TRILITH_E2E_KEEP_NAMESPACES").is_some() {
        return Ok(());
    }
    stage.delete_namespace().await?;
    if failed { Ok(()) } else { stage.await_empty(CLEANUP_TIMEOUT).await }
}
