//! Tests that problems are named soon after they begin, and that events tell of them later.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use e2e::cluster::DiskFault;
use e2e::commands::trilith;
use e2e::{Cluster, ClusterOptions, Scenario, limit, until};
use proto::v1::PutRequest;
use serde_json::Value;
use tokio::time::timeout;

/// The status must name a problem within this time.
const MAX_DETECTION_TIME: Duration = Duration::from_secs(10);
const PUT_TIMEOUT: Duration = Duration::from_millis(500);

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-faults"]
async fn problems_are_named_while_they_last_and_are_events_afterwards() -> anyhow::Result<()> {
    let scenario = Scenario::start("events")?;
    let options = ClusterOptions { fault_injection: true, ..ClusterOptions::default() };
    let mut cluster = Cluster::form(options).await?;

    cluster.kill9(2)?;
    await_status(&cluster, "node-3 is unreachable").await?;
    // The status may name a problem a moment before the next check of the nodes records it.
    await_event(&cluster, "node", "node-3", "node_unreachable", false).await?;
    cluster.start(2).await?;
    await_event(&cluster, "node", "node-3", "node_unreachable", true).await?;
    cluster.await_healthy().await?;
    scenario.log("the event of a killed node ends with its return");

    let leader = cluster.leader_of(0).await?;
    let stalled = (leader + 1) % cluster.node_count();
    let name = format!("node-{}", stalled + 1);
    cluster.set_disk(stalled, Some((DiskFault::SyncHangs, 0)))?;
    await_status(&cluster, &format!("the disk of {name} does not complete a write")).await?;
    await_event(&cluster, "disk", &name, "disk_stalled", false).await?;
    cluster.set_disk(stalled, None)?;
    await_event(&cluster, "disk", &name, "disk_stalled", true).await?;
    cluster.await_healthy().await?;
    scenario.log("so does the event of a disk that has not responded");

    cluster.kill9(0)?;
    cluster.kill9(1)?;
    await_status(&cluster, "there is no metadata leader").await?;
    await_recorded(&cluster, "no_metadata_leader").await?;
    cluster.start(0).await?;
    cluster.start(1).await?;
    let lost = await_event(&cluster, "election", "", "no_metadata_leader", true).await?;
    ensure!(lost.get("observedBy").is_some_and(Value::is_string), "{lost}");
    scenario.log("the last node has remembered that there was no metadata leader");
    cluster.finish()
}

/// Waits until the status has a problem, under a small load.
async fn await_status(cluster: &Cluster, problem: &str) -> anyhow::Result<()> {
    limit::until(problem, MAX_DETECTION_TIME, async || {
        for node in cluster.running() {
            let put = PutRequest { key: "a".into(), value: "1".into(), ..PutRequest::default() };
            // Without a majority, or with a disk that does not respond, it can fail.
            let _ = timeout(PUT_TIMEOUT, cluster.kv_at(node)?.put(put)).await;
        }
        let status = trilith(&cluster.endpoints(), &["cluster", "status"]).await?;
        ensure!(status.stdout.contains(problem), "{}\n{}", status.stdout, status.stderr);
        Ok(())
    })
    .await
}

/// Waits until a named problem is older than a few checks of the nodes. They record its event at
/// such a check, and only if the problem still exists.
async fn await_recorded(cluster: &Cluster, kind: &str) -> anyhow::Result<()> {
    const MIN_AGE_MS: u64 = 8_000;
    let timeout = Duration::from_millis(MIN_AGE_MS) + MAX_DETECTION_TIME;
    limit::until(&format!("{kind} lasts for {MIN_AGE_MS} ms"), timeout, async || {
        let status = trilith(&cluster.endpoints(), &["cluster", "status", "-o", "json"]).await?.stdout;
        let status: Value = serde_json::from_str(&status)?;
        let problems = status.get("problems").and_then(Value::as_array).context("no problems")?;
        let lasts = |problem: &&Value| {
            let age_ms = problem.get("sinceSecondsAgo").and_then(Value::as_f64).map(|age| (age * 1e3) as u64);
            problem.get("kind") == Some(&kind.into()) && age_ms >= Some(MIN_AGE_MS)
        };
        problems.iter().find(lasts).map(drop).with_context(|| status.to_string())
    })
    .await
}

/// Waits until there is an event about a problem that has ended, or that continues.
async fn await_event(
    cluster: &Cluster,
    kind: &str,
    subject: &str,
    problem: &str,
    has_ended: bool,
) -> anyhow::Result<Value> {
    until(&format!("there is an event about {problem}"), async || {
        let arguments = ["cluster", "events", "--kind", kind, "-o", "json"];
        let listed = trilith(&cluster.endpoints(), &arguments).await?.success()?;
        let listed = serde_json::from_str::<Value>(&listed)?["events"].take();
        let is_wanted = |event: &&Value| {
            let text = |name: &str| event.get(name).and_then(Value::as_str).unwrap_or_default();
            text("subject") == subject
                && text("problem") == problem
                && event.get("ended").is_some_and(Value::is_u64) == has_ended
        };
        let found = listed.as_array().context("no list")?.iter().find(is_wanted).cloned();
        found.with_context(|| format!("there is no such event: {listed}"))
    })
    .await
}
