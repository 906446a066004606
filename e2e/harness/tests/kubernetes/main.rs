//! Runs the scenarios on a real Kubernetes cluster, in order, and prints a table of results.
//!
//! `scripts/e2e.sh` runs them after it has started a cluster. Arguments select scenarios by number, or
//! `placements`, `torture` or `upgrade`.

mod application;
mod backup;
mod bad_spec;
mod capacity;
mod celery;
mod cost;
mod create;
mod damaged_volume;
mod delete;
mod drained_machines;
mod emergencies;
mod faults;
mod fence;
mod full_volume;
mod growth;
mod grpc_stubs;
mod held_evictions;
mod helm_wait;
mod lost_claim;
mod lost_machine;
mod lost_namespace;
mod lost_volumes;
mod lost_zone;
mod migration;
mod network_cut;
mod operator_upgrade;
mod out_of_memory;
mod outside;
mod placements;
mod rejected_pods;
mod replaced_machine;
mod restart;
mod roll;
mod rotation;
mod runbook;
mod scale;
mod scale_subresource;
mod security;
mod shared_machine;
mod shop;
mod tables;
mod tenants;
mod torture;
mod upgrade;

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

use self::Access::{Api, Machines, Volumes};

/// The timeout of a whole scenario. It only ends hangs.
const SCENARIO_TIMEOUT: Duration = Duration::from_mins(90);

type Run = for<'a> fn(&'a mut Stage) -> Pin<Box<dyn Future<Output = anyhow::Result<()>> + 'a>>;

/// What a scenario needs from the cluster. Each level includes those before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Access {
    Api,
    /// It stops machines, so the tests must have started the cluster.
    Machines,
    /// It changes the files of volumes, so they must be folders of this machine.
    Volumes,
}

struct Scenario {
    number: u32,
    name: &'static str,
    needs: Access,
    run: Run,
}

const fn scenario(number: u32, name: &'static str, needs: Access, run: Run) -> Scenario {
    Scenario { number, name, needs, run }
}

static SCENARIOS: [Scenario; 38] = [
    scenario(1, "create", Api, |stage| Box::pin(create::run(stage))),
    scenario(2, "scale", Api, |stage| Box::pin(scale::run(stage))),
    scenario(3, "roll", Api, |stage| Box::pin(roll::run(stage))),
    scenario(4, "lost-machine", Machines, |stage| Box::pin(lost_machine::run(stage))),
    scenario(5, "lost-claim", Api, |stage| Box::pin(lost_claim::run(stage))),
    scenario(6, "network-cut", Machines, |stage| Box::pin(network_cut::run(stage))),
    scenario(7, "faults", Api, |stage| Box::pin(faults::run(stage))),
    scenario(8, "bad-spec", Api, |stage| Box::pin(bad_spec::run(stage))),
    scenario(9, "operator-upgrade", Api, |stage| Box::pin(operator_upgrade::run(stage))),
    scenario(10, "delete", Api, |stage| Box::pin(delete::run(stage))),
    scenario(11, "cost", Api, |stage| Box::pin(cost::run(stage))),
    scenario(12, "tables", Api, |stage| Box::pin(tables::run(stage))),
    scenario(13, "shop", Api, |stage| Box::pin(shop::run(stage))),
    scenario(14, "capacity", Machines, |stage| Box::pin(capacity::run(stage))),
    scenario(15, "out-of-memory", Api, |stage| Box::pin(out_of_memory::run(stage))),
    scenario(16, "lost-volumes", Api, |stage| Box::pin(lost_volumes::run(stage))),
    scenario(17, "shared-machine", Machines, |stage| Box::pin(shared_machine::run(stage))),
    scenario(18, "replaced-machine", Machines, |stage| Box::pin(replaced_machine::run(stage))),
    scenario(19, "restart", Api, |stage| Box::pin(restart::run(stage))),
    scenario(20, "fence", Api, |stage| Box::pin(fence::run(stage))),
    scenario(21, "security", Api, |stage| Box::pin(security::run(stage))),
    scenario(22, "backup", Api, |stage| Box::pin(backup::run(stage))),
    scenario(23, "damaged-volume", Volumes, |stage| Box::pin(damaged_volume::run(stage))),
    scenario(24, "full-volume", Volumes, |stage| Box::pin(full_volume::run(stage))),
    scenario(25, "lost-namespace", Api, |stage| Box::pin(lost_namespace::run(stage))),
    scenario(26, "emergencies", Api, |stage| Box::pin(emergencies::run(stage))),
    scenario(27, "kubectl-scale", Api, |stage| Box::pin(scale_subresource::run(stage))),
    scenario(28, "rejected-pods", Api, |stage| Box::pin(rejected_pods::run(stage))),
    scenario(29, "tenants", Machines, |stage| Box::pin(tenants::run(stage))),
    scenario(30, "drained-machines", Machines, |stage| Box::pin(drained_machines::run(stage))),
    scenario(31, "lost-zone", Machines, |stage| Box::pin(lost_zone::run(stage))),
    scenario(32, "rotation", Machines, |stage| Box::pin(rotation::run(stage))),
    scenario(33, "celery", Api, |stage| Box::pin(celery::run(stage))),
    scenario(34, "grpc-stubs", Machines, |stage| Box::pin(grpc_stubs::run(stage))),
    scenario(35, "helm-wait", Api, |stage| Box::pin(helm_wait::run(stage))),
    scenario(36, "migration", Machines, |stage| Box::pin(migration::run(stage))),
    scenario(37, "held-evictions", Machines, |stage| Box::pin(held_evictions::run(stage))),
    scenario(38, "growth", Volumes, |stage| Box::pin(growth::run(stage))),
];

/// These run only on request, by their names.
static ON_REQUEST: [Scenario; 3] = [
    scenario(0, "placements", Volumes, |stage| Box::pin(placements::run(stage))),
    scenario(0, "torture", Machines, |stage| Box::pin(torture::run(stage))),
    scenario(0, "upgrade", Api, |stage| Box::pin(upgrade::run(stage))),
];

#[tokio::main]
async fn main() -> anyhow::Result<ExitCode> {
    let selected = selected(std::env::args().skip(1))?;
    let kube = Kubernetes::connect().await?;
    let access = match std::env::var("TRILITH_CLUSTER").as_deref() {
        Ok("native") => Volumes,
        Ok("kind") => Machines,
        _ => Api,
    };
    let mut table = ResultTable::default();
    for scenario in selected {
        let row = if scenario.needs > access {
            scenario.row(Duration::ZERO, Outcome::Skipped("it needs access to the machines or the volumes"))
        } else {
            run_scenario(&kube, scenario).await
        };
        table.rows.push(row);
    }
    let total: Duration = table.rows.iter().map(|row| row.duration).sum();
    eprintln!("\n{table}\nTotal: {:.0} s\ntest result: {}", total.as_secs_f64(), table.counts());
    evidence::write(&evidence::results_folder(), "table.md", &table.to_string());
    Ok(if table.all_passed() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// The scenarios that the arguments select; all without arguments.
fn selected(arguments: impl Iterator<Item = String>) -> anyhow::Result<Vec<&'static Scenario>> {
    let mut numbers = BTreeSet::new();
    for argument in arguments {
        if let Some(scenario) = ON_REQUEST.iter().find(|scenario| argument == scenario.name) {
            return Ok(vec![scenario]);
        }
        let known = SCENARIOS.iter().find(|scenario| argument == scenario.number.to_string());
        let all = SCENARIOS.len();
        numbers.insert(
            known
                .with_context(|| {
                    format!("{argument:?} is not placements, torture, upgrade or one of 1 to {all}")
                })?
                .number,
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
    let timeout = SCENARIO_TIMEOUT + e2e::scenario::duration_or(0);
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
    if scenario.needs == Machines && failed {
        for machine in &kube.machines {
            kube.restore_machine(machine).await?;
        }
    }
    if scenario.needs == Machines {
        kube.uncordon_all().await?;
        for machine in &kube.machines {
            kube.await_machine(machine, true).await?;
        }
    }
    if std::env::var_os("TRILITH_E2E_KEEP_NAMESPACES").is_some() {
        return Ok(());
    }
    stage.delete_namespace().await?;
    if failed { Ok(()) } else { stage.await_empty().await }
}
