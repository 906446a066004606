//! Three nodes in control groups get all attacks at once. None is killed, no leader changes, and
//! another table is served throughout.
//!
//! ```text
//!   costly_attacks   small requests that cause much work, and their tables
//!   read_caches      fills the read caches before the attacks
//!   attacker         repeats one attack at all nodes
//!   bystander        writes and reads another table
//!   monitor          samples memory and disk use
//!   leaders          the terms and leaders of all Raft groups
//! ```

use std::collections::BTreeMap;

use anyhow::ensure;
use e2e::scenario::duration_or;
use e2e::{ClusterOptions, Scenario};

use self::attacker::Attacker;
use self::bystander::Bystander;
use self::leaders::Leaders;
use self::monitor::Monitor;
use super::Target;
use super::attacks::{self, Attack};
use crate::measurements::default_pods;
use crate::redis_bad_input::crowds;

mod attacker;
mod bystander;
mod costly_attacks;
mod leaders;
mod monitor;
mod read_caches;

const NODES: usize = 3;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-attacks"]
async fn all_attacks_at_once_hurt_no_node_and_no_other_table() -> anyhow::Result<()> {
    let scenario = Scenario::start("attacks")?;
    crowds::raise_limit(&scenario)?;
    let mut target = start_target().await?;
    read_caches::fill(&target).await?;
    scenario.log("the caches are full");
    let monitor = Monitor::new(&target).await?;
    let leaders = Leaders::await_stable(&target).await?;
    let operations = monitor.operations_by_table(&target).await?;

    let bystander = Bystander::start(&target)?;
    let attackers = start_attackers(&scenario, &target).await?;
    let outcome = monitor.run(&scenario, &target, duration_or(600)).await;

    let mut violations = Vec::new();
    let mut record = |result: anyhow::Result<Vec<String>>| {
        violations.extend(result.unwrap_or_else(|error| vec![format!("{error:#}")]));
    };
    record(outcome.map(|()| Vec::new()));
    for attacker in attackers {
        record(Ok(attacker.finish(&scenario)));
    }
    monitor.log_peaks(&scenario);
    record(bystander.finish(&scenario).await);
    record(exits(&mut target));
    record(leaders.changes(&target).await);
    record(log_failed_pings(&scenario, &target).map(|()| Vec::new()));
    record(monitor.log_rejected_connections(&scenario, &target).await.map(|()| Vec::new()));
    if target.cluster.running().count() == NODES && costly_attacks::all().iter().all(Attack::is_selected) {
        record(monitor.operations_by_table(&target).await.map(|after| idle_tables(&operations, &after)));
    }
    ensure!(violations.is_empty(), "{}", violations.join("\n"));
    target.cluster.finish()
}

async fn start_target() -> anyhow::Result<Target> {
    // The cluster would split busy partitions, and then transfer leaders deliberately.
    let options = ClusterOptions { nodes: NODES, ..default_pods(&["--rebalance=off"])? };
    Target::start_with(options, async |cluster| {
        cluster.create_table(bystander::TABLE, NODES as u32).await?;
        read_caches::create_table(cluster).await?;
        costly_attacks::create_tables(cluster).await
    })
    .await
}

async fn start_attackers(scenario: &Scenario, target: &Target) -> anyhow::Result<Vec<Attacker>> {
    // The first user exhausts its share of memory, so its costly requests would be rejected early.
    let second_user = target.cluster.create_user("mallory", &["--grant", "*=read,write,alter"]).await?;
    let mut random = scenario.random(0);
    let mut attackers = Vec::new();
    for (user, attacks) in [(&target.attacker, attacks::all()), (&second_user, costly_attacks::all())] {
        for attack in attacks.iter().filter(|attack| attack.is_selected()) {
            attackers.push(Attacker::start(attack, &target.cluster, user, &mut random)?);
        }
    }
    ensure!(!attackers.is_empty(), "ATTACKS selects no attack");
    scenario.log(format_args!("{} attacks have started", attackers.len()));
    Ok(attackers)
}

fn exits(target: &mut Target) -> anyhow::Result<Vec<String>> {
    let mut violations = Vec::new();
    for node in 0..NODES {
        let status = target.cluster.exit_status(node)?;
        violations.extend(status.map(|status| format!("node {node} exited with {status}")));
    }
    Ok(violations)
}

/// They explain a change of leaders, but the end of a node's log has only the attacks.
fn log_failed_pings(scenario: &Scenario, target: &Target) -> anyhow::Result<()> {
    for node in 0..NODES {
        for line in target.cluster.log_of(node)?.lines().filter(|line| line.contains("respond to a ping")) {
            scenario.log(format_args!("node {node}: {line}"));
        }
    }
    Ok(())
}

fn idle_tables(before: &BTreeMap<String, u64>, after: &BTreeMap<String, u64>) -> Vec<String> {
    let idle = costly_attacks::TABLES.iter().filter(|(table, _)| after.get(*table) <= before.get(*table));
    idle.map(|(table, _)| format!("no attack reached the table {table}")).collect()
}
