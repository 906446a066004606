//! Scenario 23. Files on the volumes of a cluster of three nodes are damaged, and no request fails.
//!
//! 1. A state file is repaired from the other replicas, without a restart.
//! 2. A node with a damaged log continues with a new id, on the same volume.
//! 3. A node whose volume damages a second file is replaced, and that volume is deleted.

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use crds::annotations::FENCED;
use e2e::files;
use e2e::kubernetes::workload_checker::WorkloadChecker;
use e2e::kubernetes::{Stage, pods, samples};
use e2e::until::until_every;
use e2e::workload_checker::bulk::Load;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use serde_json::{Value, json};

use crate::fence::fence;
use crate::lost_claim::{await_claim_of, await_successor};

const POLL_INTERVAL: Duration = Duration::from_millis(300);
const FAILING_POD: &str = "orders-main-1-0";
const OTHER_POD: &str = "orders-main-2-0";
const NEW_POD: &str = "orders-main-3-0";

pub async fn run(stage: &mut Stage) -> anyhow::Result<()> {
    let orders = samples::with_repair_delay(samples::cluster("orders", 3), "10s");
    let checker = stage.start_cluster(&orders, &samples::table("default", "orders")).await?;
    stage.declare(&samples::table("people", "orders")).await?;
    stage.await_ready("orders", "people").await?;
    checker.load(&Load { table: "people".to_owned(), items: 50_000 }).await?;

    repair_state(stage, &checker).await?;
    repair_log(stage, &checker).await?;
    replace_volume(stage, &checker).await?;

    let scrub = stage.kubectl_trilith(&["cluster", "scrub"]).await?.success()?;
    ensure!(scrub.contains("17 equal") && !scrub.contains("damaged"), "{scrub}");
    let verdict = checker.finish_without_failures().await?;
    stage.record("longest gap", format!("{} ms", verdict.report.longest_gap_ms));
    Ok(())
}

async fn repair_state(stage: &mut Stage, checker: &WorkloadChecker) -> anyhow::Result<()> {
    let pods = stage.pod_uids("orders").await?;
    let id = id_of(checker, FAILING_POD).await?;
    let file = damage_state(stage).await?;
    until_every("the file is repaired", POLL_INTERVAL, async || {
        let status = stage.kubectl_trilith(&["cluster", "status"]).await?.stdout;
        ensure!(status.contains("has recovered") && status.contains(&file), "{status}");
        Ok(())
    })
    .await?;
    stage.await_settled("orders").await?;
    ensure!(id_of(checker, FAILING_POD).await? == id, "the node has a new id");
    ensure!(stage.pod_uids("orders").await? == pods, "a pod was replaced");
    ensure!(pods::restarts(&stage.pod(FAILING_POD).await?) == 0, "the container was restarted");
    stage.log(format_args!("{file} of {FAILING_POD} is repaired"));
    Ok(())
}

async fn repair_log(stage: &mut Stage, checker: &WorkloadChecker) -> anyhow::Result<()> {
    let old = id_of(checker, OTHER_POD).await?;
    let volume = stage.volume_of(OTHER_POD).await?;
    // This record keeps a copy of the volume from starting in another namespace.
    let recorded = std::fs::read_to_string(volume.join("pod"))?;
    ensure!(recorded == format!("{}/{OTHER_POD}", stage.namespace), "the volume belongs to {recorded}");
    fence(stage, &json!(OTHER_POD)).await?;
    let is_fenced = |pod: &Pod| pod.annotations().get(FENCED).map(drop).context("it is the old pod");
    stage.await_check("the node is stopped", OTHER_POD, is_fenced).await?;
    files::flip_text_in_log(&volume, "key-")?;
    fence(stage, &Value::Null).await?;
    let began = Instant::now();
    await_replaced(stage, checker, OTHER_POD, &old).await?;
    stage.record_since("log repaired after", began);
    ensure!(stage.volume_of(OTHER_POD).await? == volume, "the volume was replaced");
    Ok(())
}

async fn replace_volume(stage: &mut Stage, checker: &WorkloadChecker) -> anyhow::Result<()> {
    let old = id_of(checker, FAILING_POD).await?;
    damage_state(stage).await?;
    let began = Instant::now();
    stage.await_event("orders", &format!("to replace {FAILING_POD}")).await?;
    await_replaced(stage, checker, NEW_POD, &old).await?;
    stage.record_since("volume replaced after", began);
    stage.await_node_deleted(FAILING_POD).await
}

/// Inverts a byte of the largest state file, and has a scrub find it. Returns the name of the file.
async fn damage_state(stage: &Stage) -> anyhow::Result<String> {
    stage.kubectl_trilith(&["node", "compact", FAILING_POD]).await?.success()?;
    let by_size = files::with_extension(&stage.volume_of(FAILING_POD).await?.join("state"), "sst")?;
    let file = by_size.first().context("there is no SST file")?;
    files::flip_in_the_middle(file)?;
    let scrub = stage.kubectl_trilith(&["cluster", "scrub"]).await?;
    ensure!(scrub.stdout.contains("1 damaged"), "{scrub:?}");
    Ok(files::name_of(file))
}

/// Waits until a pod has a new node with all replicas, and the cluster has three nodes again.
async fn await_replaced(
    stage: &Stage,
    checker: &WorkloadChecker,
    pod: &str,
    old: &str,
) -> anyhow::Result<()> {
    let (new, _) = await_successor(checker, pod, old).await?;
    await_claim_of(stage, pod, &new).await?;
    stage.await_settled("orders").await
}

async fn id_of(checker: &WorkloadChecker, pod: &str) -> anyhow::Result<String> {
    Ok(checker.cluster().await?.node(pod).context("the pod has no node")?.id.clone())
}
