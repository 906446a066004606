//! Scenario 14. More tables are applied at once than the nodes have memory for. As many are created
//! as fit, the others report why not, and no node is killed.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use crds::KVTable;
use crds::cluster::Retention;
use e2e::kubernetes::conditions::HasConditions as _;
use e2e::kubernetes::{Stage, samples};
use e2e::until::until_every;
use kube::ResourceExt as _;
use kube::api::ListParams;

const TABLES: usize = 300;
const PARTITIONS: i32 = 8;
const TIMEOUT: Duration = Duration::from_secs(90);
/// Nodes and clients share two cores.
const TABLES_TIMEOUT: Duration = Duration::from_secs(240);
const POLL_INTERVAL: Duration = Duration::from_secs(1);

pub async fn run(stage: &mut Stage) -> anyhow::Result<()> {
    let orders = samples::with_memory(samples::cluster("orders", 3), "768Mi");
    let checker = stage.start_cluster(&orders, &samples::table("default", "orders"), TIMEOUT).await?;
    let pods = stage.pod_uids("orders").await?;

    // Each table has one replica on each node, so all of them fit.
    let began = stage.elapsed();
    apply(stage, "small", 1).await?;
    let (ready, blocked) = await_all(stage, "small").await?;
    ensure!(blocked.is_empty(), "small tables are blocked: {blocked:?}");
    let took = stage.elapsed().saturating_sub(began).as_secs_f64();
    stage.record("tables with 1 partition", format!("{} ready after {took:.0} s", ready.len()));

    apply(stage, "large", PARTITIONS).await?;
    let (ready, blocked) = await_all(stage, "large").await?;
    let (name, message) = blocked.first().context("all large tables were created")?;
    let limit = message.split("holds at most ").nth(1).and_then(|rest| rest.split(',').next());
    let limit: usize = limit.with_context(|| format!("no limit in {message:?}"))?.parse()?;
    // The workload checker's table has eight partitions too.
    let room = (limit - TABLES) / PARTITIONS as usize - 1;
    ensure!(ready.len() == room, "{} large tables are ready, and {room} fit: {message}", ready.len());
    stage.record("tables with 8 partitions", format!("{} ready, {} blocked", ready.len(), blocked.len()));
    stage.await_event(name, "Blocked", TIMEOUT).await?;

    // A dropped table leaves room for another one.
    let dropped = ready.first().context("no large table was created")?;
    stage.delete::<KVTable>(dropped).await?;
    stage.await_gone::<KVTable>(dropped, TIMEOUT).await?;
    until_every("another table is created", TIMEOUT, POLL_INTERVAL, async || {
        let (ready, _) = states(stage, "large").await?;
        ensure!(ready.len() == room, "{} tables are ready", ready.len());
        Ok(())
    })
    .await?;

    for pod in stage.pods("orders").await? {
        let containers = pod.status.as_ref().and_then(|status| status.container_statuses.as_ref());
        let restarts: i32 = containers.into_iter().flatten().map(|container| container.restart_count).sum();
        ensure!(restarts == 0, "{} was restarted {restarts} times", pod.name_any());
    }
    ensure!(stage.pod_uids("orders").await? == pods, "pods were replaced");
    let verdict = checker.finish_without_failures().await?;
    stage.record("longest gap", format!("{} ms", verdict.report.longest_gap_ms));
    Ok(())
}

async fn apply(stage: &Stage, size: &str, partitions: i32) -> anyhow::Result<()> {
    for number in 0..TABLES {
        let mut table = samples::table(&format!("{size}-{number:03}"), "orders");
        table.spec.partitions = partitions;
        table.spec.deletion_policy = Retention::Delete;
        stage.declare(&table).await?;
    }
    Ok(())
}

/// Waits until each table is created or blocked.
async fn await_all(stage: &Stage, size: &str) -> anyhow::Result<(Vec<String>, Vec<(String, String)>)> {
    until_every(
        &format!("all {size} tables are ready or blocked"),
        TABLES_TIMEOUT,
        POLL_INTERVAL,
        async || {
            let (ready, blocked) = states(stage, size).await?;
            ensure!(
                ready.len() + blocked.len() == TABLES,
                "{} are ready and {} are blocked",
                ready.len(),
                blocked.len()
            );
            Ok((ready, blocked))
        },
    )
    .await
}

/// The names of the tables that are ready, and those that are blocked with the messages.
async fn states(stage: &Stage, size: &str) -> anyhow::Result<(Vec<String>, Vec<(String, String)>)> {
    let (mut ready, mut blocked) = (Vec::new(), Vec::new());
    for table in stage.api::<KVTable>().list(&ListParams::default()).await?.items {
        let name = table.name_any();
        let Some(condition) = table.condition("Ready").ok().filter(|_| name.starts_with(size)) else {
            continue;
        };
        match (condition.status.as_str(), condition.reason.as_str()) {
            ("True", _) => ready.push(name),
            ("False", "Blocked") => blocked.push((name, condition.message.clone())),
            _ => {}
        }
    }
    Ok((ready, blocked))
}
