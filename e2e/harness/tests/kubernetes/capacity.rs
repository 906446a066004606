//! Scenario 14. More tables are applied at once than the nodes have memory for. As many are created
//! as fit, the others report why not, and no node is killed. Then a machine is away, and the other nodes
//! survive that too: for 20 seconds, or for `E2E_SECONDS`.

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use crds::cluster::Retention;
use crds::{KVCluster, KVTable};
use e2e::kubernetes::conditions::HasConditions as _;
use e2e::kubernetes::machines;
use e2e::kubernetes::pods::Uids;
use e2e::kubernetes::workload_checker::WorkloadChecker;
use e2e::kubernetes::{Stage, pods, samples};
use e2e::until::until_every;
use e2e::{limit, scenario};
use kube::ResourceExt as _;
use kube::api::ListParams;

use crate::lost_machine::choose_node;

const TABLES: usize = 300;
const PARTITIONS: i32 = 8;
/// Nodes and clients share two cores.
const MAX_TABLES_TIME: Duration = Duration::from_secs(240);
const POLL_INTERVAL: Duration = Duration::from_secs(1);

pub async fn run(stage: &mut Stage) -> anyhow::Result<()> {
    let orders = samples::with_memory(samples::cluster("orders", 3), "768Mi");
    let checker = stage.start_cluster(&orders, &samples::table("default", "orders")).await?;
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
    stage.await_event(name, "Blocked").await?;

    // A dropped table leaves room for another one.
    let dropped = ready.first().context("no large table was created")?;
    stage.delete::<KVTable>(dropped).await?;
    stage.await_gone::<KVTable>(dropped).await?;
    until_every("another table is created", POLL_INTERVAL, async || {
        let (ready, _) = states(stage, "large").await?;
        ensure!(ready.len() == room, "{} tables are ready", ready.len());
        Ok(())
    })
    .await?;

    ensure_never_restarted(stage, &pods).await?;
    let report = checker.reset_gaps().await?;
    ensure!(report.failed_requests == 0, "requests failed: {:?}", report.errors);
    stage.record("longest gap", format!("{} ms", report.longest_gap_ms));

    lose_machine(stage, &checker, pods).await?;
    checker.finish().await?;
    Ok(())
}

async fn lose_machine(stage: &mut Stage, checker: &WorkloadChecker, mut pods: Uids) -> anyhow::Result<()> {
    let (lost, machine) = choose_node(stage, checker).await?;
    machines::kill(&machine).await?;
    let lost_uid = pods.remove(&lost.name);
    let killed = Instant::now();
    let outage = scenario::duration_or(20);
    while killed.elapsed() < outage {
        checker.await_more_writes(300).await?;
        ensure_never_restarted(stage, &pods).await?;
    }
    let gap = checker.reset_gaps().await?.longest_gap_ms;
    stage.record(&format!("longest gap in {} s without a machine", outage.as_secs()), format!("{gap} ms"));

    machines::start(&machine).await?;
    let started = Instant::now();
    stage.kube.await_machine(&machine, true).await?;
    let machine_ready = Instant::now();
    // After a short outage, the pod and the cluster may still have their status from before it. After a
    // long one, the node has been replaced.
    limit::until_every("the node has restarted and caught up", MAX_TABLES_TIME, POLL_INTERVAL, async || {
        let mut others = stage.pods("orders").await?;
        others.retain(|pod| !pods.contains_key(&pod.name_any()));
        let [pod] = <[_; 1]>::try_from(others).ok().context("the cluster does not have three pods")?;
        ensure!(pod.uid() != lost_uid || pods::restarts(&pod) > 0, "it has not restarted");
        ensure!(pods::is_ready(&pod), "it is not ready");
        Ok(())
    })
    .await?;
    stage.await_condition::<KVCluster>("orders", "Ready", "True").await?;
    limit::check("the return of the node", machine_ready.elapsed(), MAX_TABLES_TIME)?;
    stage.record_since("ready after its return", started);
    checker.await_more_writes(300).await?;
    stage.record(
        "longest gap during its return",
        format!("{} ms", checker.reset_gaps().await?.longest_gap_ms),
    );
    ensure_never_restarted(stage, &pods).await
}

async fn ensure_never_restarted(stage: &Stage, pods: &Uids) -> anyhow::Result<()> {
    for (name, uid) in pods {
        let pod = stage.pod(name).await?;
        ensure!(pod.uid().as_ref() == Some(uid), "{name} was replaced");
        ensure!(pods::restarts(&pod) == 0, "{name} was restarted {} times", pods::restarts(&pod));
    }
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
    limit::until_every(
        &format!("all {size} tables are ready or blocked"),
        MAX_TABLES_TIME,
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
    let mut ready = Vec::new();
    let mut blocked = Vec::new();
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
