//! Scenario 1. From `helm install` and two resources to the first write, with default values. Then the
//! commands of the README scale the cluster out.

use anyhow::{Context as _, ensure};
use crds::{KVCluster, KVTable};
use e2e::kubernetes::conditions::HasConditions as _;
use e2e::kubernetes::{Stage, chart};
use e2e::until;
use e2e::workload_checker::checker::unix_millis;
use serde_json::json;

const SAMPLE: &str = include_str!("../../../../examples/smallest.yaml");
const README: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../README.md");

pub async fn run(stage: &mut Stage) -> anyhow::Result<()> {
    chart::uninstall(&stage.kube).await?;
    let began = unix_millis();
    chart::install(&stage.kube, &chart::InstallOptions::default()).await?;
    stage.record("helm install", seconds(unix_millis() - began));

    let applied = unix_millis();
    // The workload checker has no user.
    stage.apply(&SAMPLE.replace("  pools:\n", "  security: { mode: Open }\n  pools:\n")).await?;
    let checker = stage.start_checker("orders", "default").await?;
    let report = checker.await_first_write().await?;
    let first = report.first_write_at.context("there is no first write")?;
    stage.record("apply to first write", format!("{} (goal 15 s)", seconds(first.saturating_sub(applied))));
    stage.await_ready("orders", "default").await?;
    stage.await_settled("orders").await?;
    checker.await_more_writes(500).await?;

    let check = |cluster: &KVCluster| {
        let status = cluster.status.clone().context("the cluster has no status")?;
        ensure!(status.ready_nodes.as_deref() == Some("3/3"), "{:?} nodes are ready", status.ready_nodes);
        ensure!(status.nodes.len() == 3 && status.meta_leader.is_some(), "{:?}", status.nodes);
        ensure!(status.cluster_version == Some(1), "cluster version {:?}", status.cluster_version);
        cluster.check_condition("Available", "True")
    };
    stage.await_check("three nodes are in the status", "orders", check).await?;
    history(stage).await?;
    settings(stage).await?;
    inherited_labels(stage).await?;
    scale_out(stage).await?;
    let verdict = checker.finish_without_failures().await?;
    ensure!(verdict.report.reads > 0, "there were no reads");
    stage.record("writes", verdict.report.acknowledged);
    stage.record("reads", verdict.report.reads);
    stage.record("longest gap", format!("{} ms", verdict.report.longest_gap_ms));
    Ok(())
}

/// The history settings of a table can be changed. Contradictory ones are rejected.
async fn history(stage: &Stage) -> anyhow::Result<()> {
    let wrong = json!({ "spec": { "history": { "keep": "None", "time": "1h" } } });
    let refused =
        stage.patch::<KVTable>("default", &wrong).await.err().context("a wrong history is taken")?;
    ensure!(format!("{refused:#}").contains("require keep: Bounded"), "{refused:#}");
    let longer = json!({ "spec": { "history": { "keep": "Bounded", "time": "1h", "bytes": "8Mi" } } });
    stage.patch::<KVTable>("default", &longer).await?;
    let has_history = |table: &KVTable| {
        let history = table.status.as_ref().and_then(|status| status.history.clone());
        ensure!(history.as_deref() == Some("1h, 8.0 MiB"), "its history is {history:?}");
        Ok(())
    };
    stage.await_check("the history has the new limits", "default", has_history).await?;
    stage.log("the history of a table was extended");
    Ok(())
}

/// A setting that applies at runtime does not restart the nodes. It can be changed only in the
/// `KVCluster` that declares it. This is checked from outside the cluster, as users do.
async fn settings(stage: &Stage) -> anyhow::Result<()> {
    let before = stage.pod_uids("orders").await?;
    stage
        .patch::<KVCluster>("orders", &json!({ "spec": { "config": { "slow_operation": "200ms" } } }))
        .await?;
    until("the nodes have the new setting", async || {
        let value = stage.kubectl_trilith(&["config", "get", "slow_operation"]).await?.success()?;
        ensure!(value.trim() == "200ms", "the value is {value:?}");
        Ok(())
    })
    .await?;
    let refused = stage.kubectl_trilith(&["config", "set", "slow_operation", "1s"]).await?;
    let expected = format!("declared in KVCluster {}/orders", stage.namespace);
    ensure!(refused.status != Some(0) && refused.stderr.contains(&expected), "not rejected: {refused:?}");
    ensure!(
        stage.pod_uids("orders").await? == before,
        "a node was restarted for a setting that applies at runtime"
    );
    stage.log("a setting is applied at runtime, and can be changed only where it is declared");
    Ok(())
}

/// A label reaches all existing objects and leaves them again, without a restart.
async fn inherited_labels(stage: &Stage) -> anyhow::Result<()> {
    let before = stage.pod_uids("orders").await?;
    let kinds = "statefulsets,pods,pvc,services,configmaps,secrets,serviceaccounts,pdb";
    for (team, outdated) in [(Some("shop"), "team!=shop"), (None, "team")] {
        let patch = json!({ "spec": { "inheritedMetadata": { "labels": { "team": team } } } });
        stage.patch::<KVCluster>("orders", &patch).await?;
        let command = format!("get {kinds} --selector=app.kubernetes.io/instance=orders,{outdated} -o name");
        until("all objects have the declared labels", async || {
            let names = stage.kubectl(&command).await?;
            ensure!(names.is_empty(), "these do not: {names}");
            Ok(())
        })
        .await?;
    }
    stage.await_settled("orders").await?;
    ensure!(stage.pod_uids("orders").await? == before, "a node was restarted for a label");
    stage.log("a label was added to all objects, and removed again");
    Ok(())
}

/// Runs the commands of the README. The last one shows partitions on the new nodes.
async fn scale_out(stage: &Stage) -> anyhow::Result<()> {
    let readme = std::fs::read_to_string(README)?;
    let section = readme.lines().skip_while(|line| *line != "### Scale out").skip(1);
    let section = section.take_while(|line| !line.starts_with('#'));
    let mut output = String::new();
    for arguments in section.filter_map(|line| line.strip_prefix("    kubectl ")) {
        output = stage.kubectl(&arguments.replace('\'', "")).await?;
        stage.log(format_args!("kubectl {arguments}\n{output}"));
    }
    for node in ["orders-main-3-0", "orders-main-4-0"] {
        ensure!(output.contains(node), "no partition has moved to {node}:\n{output}");
    }
    stage.await_settled("orders").await
}

fn seconds(millis: u64) -> String {
    format!("{:.1} s", millis as f64 / 1000.0)
}
