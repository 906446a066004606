//! Scenario 35. A chart has a cluster, a table and a user. Helm 4 with `--wait`, and the kstatus library, must agree
//! with the pods: for an install, a good update, a broken one, and its revert.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use crds::{KVCluster, KVTable, KVUser};
use e2e::kubernetes::{Stage, evidence, pods, samples};
use e2e::programs;
use serde_json::json;
use tokio::process::Command;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
const CLUSTER: &str = "orders";

pub async fn run(stage: &mut Stage) -> anyhow::Result<()> {
    stage.ensure_operator().await?;
    for (step, tag) in [("install", "dev"), ("good update", "next")] {
        let began = Instant::now();
        let (result, seen) = release(stage, tag, "220s").await?;
        result?;
        check_running(stage, tag).await.with_context(|| format!("Helm has ended the {step} too early"))?;
        ensure!(seen.contains("InProgress") && !seen.contains("Failed"), "kstatus has said {seen:?}");
        check_all_current(stage).await?;
        stage.record_since(step, began);
    }

    let before = stage.pod_uids(CLUSTER).await?;
    let (result, _) = release(stage, "there-is-none", "45s").await?;
    ensure!(result.is_err(), "Helm has accepted an image that does not exist");
    stage.await_reason::<KVCluster>(CLUSTER, ("Stalled", "True", "PodFailing", "there-is-none")).await?;
    let broken = kstatus(&stage.api::<KVCluster>().get(CLUSTER).await?).await?;
    ensure!(broken == "Failed", "kstatus calls the broken update {broken}");
    stage.log("the broken update has failed");

    helm(stage, &["rollback", CLUSTER, "2", "--wait", "--timeout=220s"]).await?;
    check_running(stage, "next").await?;
    check_all_current(stage).await?;
    ensure!(stage.pod_uids(CLUSTER).await? == before, "the broken update or its revert has restarted a pod");
    helm(stage, &["uninstall", CLUSTER, "--wait", "--timeout=220s"]).await
}

/// Installs or upgrades the chart with an image. Returns the result of Helm, and what kstatus has said meanwhile.
async fn release(
    stage: &Stage,
    tag: &str,
    timeout: &str,
) -> anyhow::Result<(anyhow::Result<()>, BTreeSet<String>)> {
    let chart = write_chart(stage, tag)?.display().to_string();
    let arguments = ["upgrade", "--install", CLUSTER, &chart, "--wait", "--timeout", timeout];
    let mut seen = BTreeSet::new();
    let result = tokio::select! {
        result = helm(stage, &arguments) => result,
        Err(error) = watch_kstatus(stage, tag, &mut seen) => return Err(error),
    };
    Ok((result, seen))
}

/// Ends only if kstatus calls the cluster current before its pods run with an image.
async fn watch_kstatus(stage: &Stage, tag: &str, seen: &mut BTreeSet<String>) -> anyhow::Result<()> {
    let image = Some(stage.kube.image("trilith-node", tag));
    let mut ticks = tokio::time::interval(POLL_INTERVAL);
    loop {
        ticks.tick().await;
        let cluster = stage.api::<KVCluster>().get_opt(CLUSTER).await?;
        let Some(cluster) = cluster.filter(|cluster| cluster.spec.image == image) else { continue };
        let status = kstatus(&cluster).await?;
        if status == "Current" {
            check_running(stage, tag).await.context("kstatus calls the cluster current")?;
        }
        seen.insert(status);
    }
}

async fn check_running(stage: &Stage, tag: &str) -> anyhow::Result<()> {
    let image = stage.kube.image("trilith-node", tag);
    let all = stage.pods(CLUSTER).await?;
    let running = all.iter().filter(|pod| pods::is_ready(pod) && pods::image(pod) == Some(&image)).count();
    ensure!(running == 3, "{running} pods are ready with {image}");
    Ok(())
}

async fn check_all_current(stage: &Stage) -> anyhow::Result<()> {
    let all = [
        kstatus(&stage.api::<KVCluster>().get(CLUSTER).await?).await?,
        kstatus(&stage.api::<KVTable>().get("default").await?).await?,
        kstatus(&stage.api::<KVUser>().get("shop").await?).await?,
    ];
    ensure!(all == ["Current"; 3], "kstatus calls the cluster, the table and the user {all:?}");
    Ok(())
}

fn write_chart(stage: &Stage, tag: &str) -> anyhow::Result<PathBuf> {
    let mut cluster = samples::cluster(CLUSTER, 3);
    cluster.spec.image = Some(stage.kube.image("trilith-node", tag));
    let user = json!({
        "apiVersion": "kv.trilith.dev/v1beta1",
        "kind": "KVUser",
        "metadata": { "name": "shop" },
        "spec": { "cluster": CLUSTER, "grants": [{ "table": "default", "rights": ["Read"] }] },
    });
    let folder = evidence::scenario_folder("helm-wait").join("chart");
    std::fs::create_dir_all(folder.join("templates"))?;
    std::fs::write(folder.join("Chart.yaml"), "{apiVersion: v2, name: orders, version: 1.0.0}")?;
    let resources =
        [("cluster", json!(cluster)), ("table", json!(samples::table("default", CLUSTER))), ("user", user)];
    for (name, resource) in resources {
        std::fs::write(folder.join(format!("templates/{name}.yaml")), serde_yaml::to_string(&resource)?)?;
    }
    Ok(folder)
}

async fn helm(stage: &Stage, arguments: &[&str]) -> anyhow::Result<()> {
    let mut command = Command::new("helm4");
    command.args(["--namespace", &stage.namespace]).args(arguments);
    output_of("helm", &mut command, b"").await.map(drop)
}

async fn kstatus(resource: &impl serde::Serialize) -> anyhow::Result<String> {
    output_of("kstatus", &mut Command::new("kstatus"), &serde_json::to_vec(resource)?).await
}

async fn output_of(name: &str, command: &mut Command, input: &[u8]) -> anyhow::Result<String> {
    let output = programs::run_to_end(name, command, input).await?;
    ensure!(output.status.success(), "{name}: {}", String::from_utf8_lossy(&output.stderr).trim());
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
