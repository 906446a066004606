//! Scenario 3. All nodes restart, for a changed resource request and for a changed image. No
//! request of an application may fail, also without retries.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use crds::KVCluster;
use e2e::kubernetes::workload_checker::WorkloadChecker;
use e2e::kubernetes::{Stage, pods, samples};
use e2e::limit;
use kube::ResourceExt as _;

/// Writes start every 10 ms.
const MAX_GAP: Duration = Duration::from_millis(500);

pub async fn run(stage: &mut Stage) -> anyhow::Result<()> {
    let mut orders = samples::cluster("orders", 3);
    let checker = stage.start_cluster(&orders, &samples::table("default", "orders")).await?;
    checker.await_more_writes(300).await?;
    let auditor = stage.start_auditor("orders", &checker);

    let pool = orders.spec.pools.first_mut().context("the cluster has no pool")?;
    pool.resources = samples::requests("60m", "528Mi");
    let resources = roll(stage, &orders, &checker, "a changed request").await?;

    orders.spec.image = Some(stage.kube.image("trilith-node", "next"));
    let image = roll(stage, &orders, &checker, "a changed image").await?;
    let declared = orders.spec.image.as_deref();
    for pod in stage.pods("orders").await? {
        ensure!(pods::image(&pod) == declared, "{} runs {:?}", pod.name_any(), pods::image(&pod));
    }

    auditor.check()?;
    let verdict = checker.finish_without_failures().await?;
    stage.record("writes", verdict.report.acknowledged);
    limit::check("the longest gap between writes", Duration::from_millis(resources.max(image)), MAX_GAP)
}

/// Applies a change, waits until every pod has been replaced, and returns the longest gap.
async fn roll(
    stage: &mut Stage,
    orders: &KVCluster,
    checker: &WorkloadChecker,
    change: &str,
) -> anyhow::Result<u64> {
    let before = stage.pod_uids("orders").await?;
    checker.reset_gaps().await?;
    stage.declare(orders).await?;
    stage.await_restarted("orders", &before).await?;
    stage.await_settled("orders").await?;
    let report = checker.reset_gaps().await?;
    stage.record(&format!("longest gap of {change}"), format!("{} ms", report.longest_gap_ms));
    // The slowest write also shows a single unavailable partition.
    stage.record(&format!("slowest write of {change}"), format!("{} ms", report.slowest_write_ms));
    let errors = report.http_errors;
    ensure!(errors.is_empty(), "HTTP requests without retries failed:\n  {}", errors.join("\n  "));
    ensure!(report.http_writes > 0, "there were no HTTP requests");
    Ok(report.longest_gap_ms)
}
