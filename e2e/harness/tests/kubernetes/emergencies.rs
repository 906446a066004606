//! Scenario 26. The emergency commands of `docs/operating/backup.md` work on Kubernetes. A dropped table does
//! not return empty. A deleted `KVCluster` keeps its CA. A lost one does not start empty because of its store
//! or key, and can be restored to a mark. That choice can be corrected, and does not apply after the next
//! loss.

use anyhow::{Context as _, ensure};
use crds::{KVCluster, KVTable};
use e2e::kubernetes::Stage;
use k8s_openapi::api::core::v1::{Pod, Service};
use k8s_openapi::jiff::Timestamp;
use serde_json::json;

use crate::runbook::{DOCUMENT, KEY, LOST_CLUSTER, Runbook, block};

const WRONG_KEY: &str = "ZmVkY2JhOTg3NjU0MzIxMGZlZGNiYTk4NzY1NDMyMTA=";

pub async fn run(stage: &mut Stage) -> anyhow::Result<()> {
    let mut runbook = Runbook::start(stage).await?;
    runbook.restore(&runbook.manifest()?).await?;
    stage.await_ready("shop", "orders").await?;
    restore_tables(stage, &runbook).await?;
    delete_only_the_resource(stage, &runbook).await?;

    trilith(
        &runbook,
        &["backup now", "backup mark before-migration", "put -t orders d 1", "backup mark end"],
    )
    .await?;
    let lost = runbook.run("kubectl get kvc shop --output jsonpath='{.status.clusterId}'").await?;
    stage.recreate_namespace().await?;
    fail_to_restore(stage, &mut runbook).await?;
    let manifest = restore_a_mark(stage, &runbook).await?;
    stage.api::<Service>().get("shop").await.context("the restored cluster has no Service")?;
    expect_keys(&runbook, "orders", "a b c").await?;
    correct_the_mark(stage, &runbook, &lost).await?;

    trilith(
        &runbook,
        &["backup now", "backup mark before-migration", "put -t orders e 1", "backup mark end"],
    )
    .await?;
    stage.recreate_namespace().await?;
    let result = runbook.restore(&manifest).await?;
    stage.log(&result);
    ensure!(result.contains("spec.restore was ignored"), "{result}");
    expect_keys(&runbook, "orders", "a b c d e").await
}

async fn restore_tables(stage: &Stage, runbook: &Runbook) -> anyhow::Result<()> {
    let missing = ("Ready", "False", "TableMissing", "");
    trilith(runbook, &["put -t orders a 1"]).await?;
    runbook.run(&block("On Kubernetes", 1)?).await?;
    let backup = runbook.run("kubectl get kvb before-the-release --output jsonpath='{.status.id}'").await?;
    let time = Timestamp::now().to_string();
    trilith(runbook, &["put -t orders b 1", "backup mark saved"]).await?;
    for case in ["A table has wrong data", "The same, with"] {
        runbook
            .run(&command_for(case)?.replace("ID", &backup).replace("2026-12-21T11:59:00Z", &time))
            .await?;
        expect_keys(runbook, "orders-before", "a").await?;
        trilith(runbook, &["table drop orders-before --yes"]).await?;
    }

    trilith(runbook, &["table drop orders --yes"]).await?;
    stage.await_reason::<KVTable>("orders", missing).await?;
    runbook.run(&command_for("A table was dropped")?).await?;
    stage.await_condition::<KVTable>("orders", "Ready", "True").await?;
    expect_keys(runbook, "orders", "a b").await?;

    trilith(runbook, &["backup now", "put -t orders c 1", "table drop orders --yes"]).await?;
    stage.await_reason::<KVTable>("orders", missing).await?;
    let result = runbook.run(&block("A table of a KVTable", 0)?).await?;
    ensure!(result.contains("3 items as of"), "{result}");
    stage.log("a dropped table returns with its last write");
    expect_keys(runbook, "orders", "a b c").await
}

async fn delete_only_the_resource(stage: &Stage, runbook: &Runbook) -> anyhow::Result<()> {
    let authority = r"kubectl get secret shop-clients-tls --output jsonpath='{.data.ca\.crt}'";
    let before = runbook.run(authority).await?;
    stage.delete::<KVCluster>("shop").await?;
    for ordinal in 0..3 {
        stage.await_gone::<Pod>(&format!("shop-main-{ordinal}-0")).await?;
    }
    let result = runbook.restore(&runbook.manifest()?).await?;
    ensure!(result.contains("the data on its volumes"), "{result}");
    ensure!(!before.is_empty() && runbook.run(authority).await? == before, "the cluster has another CA");
    stage.log("a deleted KVCluster keeps its data and its CA");
    Ok(())
}

async fn fail_to_restore(stage: &Stage, runbook: &mut Runbook) -> anyhow::Result<()> {
    runbook.store.kill();
    expect_failure(stage, runbook, &runbook.manifest()?.replace(KEY, WRONG_KEY), "the search for backups")
        .await?;
    runbook.store.restart().await?;
    let manifest = runbook.manifest()?.replace(KEY, WRONG_KEY);
    expect_failure(stage, runbook, &manifest, "encrypted").await?;
    expect_failure(stage, runbook, &manifest.replace("s3://backups", "s3://typo"), "the search for backups")
        .await
}

/// Returns the manifest with the confirmed choice.
async fn restore_a_mark(stage: &Stage, runbook: &Runbook) -> anyhow::Result<String> {
    let manifest = runbook.manifest()?.replacen("spec:\n", &block(LOST_CLUSTER, 1)?, 1);
    expect_failure(stage, runbook, &manifest, "confirm it with").await?;
    runbook.run(&block(LOST_CLUSTER, 2)?).await?;
    stage.await_ready("shop", "orders").await?;
    let confirmed = stage.api::<KVCluster>().get("shop").await?.spec.restore;
    let spec = format!("spec:\n  restore: {}\n", serde_json::to_string(&confirmed)?);
    Ok(runbook.manifest()?.replacen("spec:\n", &spec, 1))
}

async fn correct_the_mark(stage: &Stage, runbook: &Runbook, lost: &str) -> anyhow::Result<()> {
    trilith(runbook, &["table drop orders --yes"]).await?;
    let restore = json!({ "store": format!("{}#{lost}", runbook.store.url()), "to": "end" });
    stage.patch::<KVCluster>("shop", &json!({ "spec": { "restore": restore } })).await?;
    stage.await_reason::<KVCluster>("shop", ("Restored", "True", "AsDeclared", "4 items")).await?;
    stage.await_condition::<KVCluster>("shop", "BackedUp", "True").await?;
    stage.await_ready("shop", "orders").await?;
    stage.log("another mark was restored on the same claims");
    expect_keys(runbook, "orders", "a b c d").await
}

async fn expect_failure(
    stage: &Stage,
    runbook: &Runbook,
    manifest: &str,
    phrase: &str,
) -> anyhow::Result<()> {
    stage.apply(manifest).await?;
    // A changed pod gets the changed Secret at once.
    runbook.run(&format!("kubectl annotate pods --all --overwrite applied={}", Timestamp::now())).await?;
    stage.await_reason::<KVCluster>("shop", ("Ready", "False", "RestoreFailed", phrase)).await?;
    let message =
        r#"kubectl get kvc shop --output jsonpath='{.status.conditions[?(@.type=="Ready")].message}'"#;
    let message = runbook.run(message).await?;
    ensure!(!message.contains("RequestId"), "the status changes with each attempt: {message}");
    stage.log(message);
    let tables = runbook.run("kubectl trilith tables").await?;
    ensure!(!tables.contains("orders"), "an empty table was created: {tables}");
    let service = stage.api::<Service>().get_opt("shop").await?;
    ensure!(service.is_none(), "clients can create tables before the restore");
    Ok(())
}

async fn expect_keys(runbook: &Runbook, table: &str, expected: &str) -> anyhow::Result<()> {
    let keys = runbook.keys(table).await?.join(" ");
    ensure!(keys == expected, "table {table} has the keys {keys:?} instead of {expected:?}");
    Ok(())
}

async fn trilith(runbook: &Runbook, commands: &[&str]) -> anyhow::Result<()> {
    for command in commands {
        runbook.run(&format!("kubectl trilith {command}")).await?;
    }
    Ok(())
}

/// The command in a row of the table of emergencies.
fn command_for(case: &str) -> anyhow::Result<String> {
    let row = DOCUMENT.lines().find(|line| line.starts_with(&format!("| {case}")));
    let command =
        row.and_then(|row| row.split('`').nth(1)).with_context(|| format!("no command for {case:?}"))?;
    Ok(format!("kubectl {command}"))
}
