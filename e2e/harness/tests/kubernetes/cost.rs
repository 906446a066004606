//! Scenario 11. Measures the resource usage of the operator: idle, and with two hundred tables.

use std::time::Duration;

use anyhow::ensure;
use crds::KVCluster;
use e2e::kubernetes::conditions::is_settled;
use e2e::kubernetes::operator::requests_since;
use e2e::kubernetes::{Stage, samples};
use k8s_openapi::api::apps::v1::StatefulSet;
use kube::ResourceExt as _;

const IDLE_TIME: Duration = Duration::from_secs(60);
/// The status of the cluster and of its table contains changing metrics, which are updated once a
/// minute.
const MAX_IDLE_WRITES: u64 = 2;
/// The hold on evictions is renewed once a minute, so twice within a measured one at most.
const MAX_RENEWALS: u64 = 2;
const TABLES: usize = 200;
/// Half of the chart's limit of 256 MiB.
const MAX_MEMORY_BYTES: u64 = 128 << 20;

pub async fn run(stage: &mut Stage) -> anyhow::Result<()> {
    stage.ensure_operator().await?;
    stage.declare(&samples::cluster("orders", 3)).await?;
    let table = samples::table("default", "orders");
    stage.declare(&table).await?;
    stage.await_ready("orders", "default").await?;
    // The last writes after a new table and a new cluster.
    stage.await_min_available("orders", 2).await?;
    let is_recorded = |set: &StatefulSet| {
        let update = set.annotations().get("kv.trilith.dev/update");
        ensure!(update.is_some_and(|update| update.contains("goodTemplate")), "it is not recorded yet");
        Ok(())
    };
    for set in stage.stateful_sets("orders").await? {
        stage.await_check("the template is recorded as good", &set, is_recorded).await?;
    }
    // A status from before the first elections does not show whether leaders still have to move.
    stage
        .await_check("the leaders of the table are balanced", "orders", |cluster: &KVCluster| {
            let nodes = cluster.status.iter().flat_map(|status| &status.nodes);
            let leaders: i64 = nodes.filter_map(|node| node.leaders).sum();
            ensure!(leaders == i64::from(table.spec.partitions), "the status has {leaders} leaders");
            is_settled(cluster)
        })
        .await?;
    idle(stage).await?;
    two_hundred_tables(stage).await
}

/// An idle operator writes only its Lease, metrics in the status, and the hold on evictions.
async fn idle(stage: &mut Stage) -> anyhow::Result<()> {
    let kube = stage.kube.clone();
    let before = kube.operator_requests().await?;
    let written_before = kube.custom_resource_writes().await?;
    // The measurement is a minute in which nothing happens, so there is no condition to wait for.
    tokio::time::sleep(IDLE_TIME).await;
    let after = kube.operator_requests().await?;
    let written_after = kube.custom_resource_writes().await?;
    let since = requests_since(&before, &after)?;
    let verbs: Vec<String> = since.iter().map(|(verb, count)| format!("{verb} {count}")).collect();
    stage.record(
        "idle requests per minute",
        format!("{} ({})", since.values().sum::<u64>(), verbs.join(", ")),
    );
    // The Lease is renewed with PUT. The operator makes all other writes with these verbs.
    let writes: u64 = ["POST", "PATCH", "DELETE"].iter().filter_map(|verb| since.get(*verb)).sum();
    ensure!(writes <= MAX_IDLE_WRITES + MAX_RENEWALS, "the operator wrote {writes} times in an idle minute");
    let resources = written_after.saturating_sub(written_before);
    ensure!(
        resources <= MAX_IDLE_WRITES,
        "custom resources were written {resources} times in an idle minute"
    );
    Ok(())
}

async fn two_hundred_tables(stage: &mut Stage) -> anyhow::Result<()> {
    let began = stage.elapsed();
    for number in 0..TABLES {
        let mut table = samples::table(&format!("table-{number:03}"), "orders");
        table.spec.partitions = 1;
        table.spec.buckets = 1;
        table.spec.replicas = 1;
        stage.declare(&table).await?;
    }
    stage.await_tables().await?;
    stage.record(
        "until 200 tables are ready",
        format!("{:.0} s", stage.elapsed().saturating_sub(began).as_secs_f64()),
    );
    let memory = stage.kube.operator_memory().await?;
    stage.record("operator memory with 200 tables", format!("{} MiB", memory >> 20));
    ensure!(memory <= MAX_MEMORY_BYTES, "the operator uses {} MiB", memory >> 20);
    Ok(())
}
