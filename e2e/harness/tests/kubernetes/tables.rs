//! Scenario 12. A table with an index receives a million items. Then its partitions are split,
//! another index is built, and partitions are merged. A second table is split and merged under
//! load. `E2E_ITEMS` sets another number of items.

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use crds::KVTable;
use crds::table::status::IndexState;
use e2e::kubernetes::workload_checker::WorkloadChecker;
use e2e::kubernetes::{Stage, samples};
use e2e::workload_checker::bulk::{IndexQuery, Load};
use serde_json::json;

const PEOPLE: &str = "people";

pub async fn run(stage: &mut Stage) -> anyhow::Result<()> {
    let items = e2e::scenario::size_or("E2E_ITEMS", 1_000_000)?;
    let orders = samples::deleting_claims(samples::cluster("orders", 3));
    let checker = stage.start_cluster(&orders, &samples::table("default", "orders")).await?;

    let people: KVTable = serde_json::from_value(json!({
        "apiVersion": "kv.trilith.dev/v1beta1",
        "kind": "KVTable",
        "metadata": { "name": PEOPLE },
        "spec": {
            "cluster": "orders",
            "partitions": 4,
            "history": { "keep": "None" },
            "values": { "constraint": "Json" },
            "indexes": [{ "name": "city", "path": "$.city", "type": "String" }],
        },
    }))?;
    stage.declare(&people).await?;
    stage.await_condition::<KVTable>(PEOPLE, "Ready", "True").await?;
    check_invalid_changes(stage).await?;

    let began = Instant::now();
    checker.load(&Load { table: PEOPLE.to_owned(), items }).await?;
    let seconds = began.elapsed().as_secs_f64();
    stage.record("load", format!("{items} items in {seconds:.0} s, {:.0}/s", items as f64 / seconds));
    check_index(&checker, items, "city", 7).await?;

    // Splits the partitions of both tables under load.
    let took = set_partitions(stage, [("default", 16), (PEOPLE, 8)]).await?;
    stage.record("4 to 8 and 8 to 16 partitions", format!("{:.1} s", took.as_secs_f64()));
    check_index(&checker, items, "city", 7).await?;

    // Builds another index on the existing items.
    let began = Instant::now();
    let indexes = json!({ "spec": { "indexes": [
        { "name": "city", "path": "$.city", "type": "String" },
        { "name": "age", "path": "$.age", "type": "Number" },
    ] } });
    stage.patch::<KVTable>(PEOPLE, &indexes).await?;
    let built = |table: &KVTable| {
        let status = table.status.as_ref().context("the table has no status")?;
        let age = status
            .indexes
            .iter()
            .find(|index| index.name == "age")
            .context("the index is not in the status")?;
        ensure!(age.state == IndexState::Ready, "{:?}, {} %", age.state, age.percent);
        Ok(())
    };
    stage.await_check("the index is built", PEOPLE, built).await?;
    stage.record("index on existing items", format!("{:.1} s", began.elapsed().as_secs_f64()));
    check_index(&checker, items, "age", 42).await?;

    // Merges partitions, to fewer than there were at first.
    let took = set_partitions(stage, [("default", 5), (PEOPLE, 3)]).await?;
    stage.record("8 to 3 and 16 to 5 partitions", format!("{:.1} s", took.as_secs_f64()));
    check_index(&checker, items, "city", 7).await?;
    check_index(&checker, items, "age", 42).await?;
    stage.await_condition::<KVTable>(PEOPLE, "Ready", "True").await?;

    check_quota(stage).await?;

    let verdict = checker.finish_without_failures().await?;
    stage.record("writes", verdict.report.acknowledged);
    stage.record("longest gap", format!("{} ms", verdict.report.longest_gap_ms));
    Ok(())
}

/// Sets the numbers of partitions, and waits until the tables have them.
async fn set_partitions(stage: &Stage, tables: [(&str, i64); 2]) -> anyhow::Result<Duration> {
    let began = Instant::now();
    for (name, partitions) in tables {
        let limits = json!({ "partitions": partitions, "split": { "upTo": partitions } });
        stage.patch::<KVTable>(name, &json!({ "spec": limits })).await?;
    }
    for (name, expected) in tables {
        let divided = |table: &KVTable| {
            let partitions = table.status.as_ref().and_then(|status| status.partitions);
            ensure!(partitions == Some(expected), "the table has {partitions:?} partitions");
            Ok(())
        };
        stage.await_check("the table has the declared partitions", name, divided).await?;
    }
    Ok(began.elapsed())
}

/// Checks that the table is degraded while it exceeds its quota.
async fn check_quota(stage: &Stage) -> anyhow::Result<()> {
    let quota = json!({ "spec": { "quota": { "bytes": "1Mi", "operationsPerSecond": 1000 } } });
    stage.patch::<KVTable>(PEOPLE, &quota).await?;
    stage.await_condition::<KVTable>(PEOPLE, "Degraded", "True").await?;
    stage.patch::<KVTable>(PEOPLE, &json!({ "spec": { "quota": null } })).await?;
    stage.await_condition::<KVTable>(PEOPLE, "Degraded", "False").await.map(drop)
}

/// Checks that invalid changes are rejected, and change nothing.
async fn check_invalid_changes(stage: &Stage) -> anyhow::Result<()> {
    let twice = json!({ "spec": { "indexes": [
        { "name": "city", "path": "$.town", "type": "String" },
    ] } });
    let refused = stage.patch::<KVTable>(PEOPLE, &twice).await.err();
    let refused = refused.context("an index with the same name and another path is accepted")?;
    ensure!(format!("{refused:#}").contains("cannot change"), "{refused:#}");
    let many = json!({ "spec": { "partitions": 2000 } });
    ensure!(
        stage.patch::<KVTable>(PEOPLE, &many).await.is_err(),
        "more partitions than buckets are accepted"
    );
    stage.log("invalid changes are rejected");
    Ok(())
}

async fn check_index(checker: &WorkloadChecker, loaded: u64, index: &str, value: u64) -> anyhow::Result<()> {
    let query = IndexQuery { table: PEOPLE.to_owned(), index: index.to_owned(), value, loaded };
    let found = checker.count_by_index(&query).await?;
    ensure!(
        found.counted == found.loaded,
        "the index {index} finds {} of {} items",
        found.counted,
        found.loaded
    );
    Ok(())
}
