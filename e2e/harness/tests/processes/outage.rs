//! Tests what users see while most nodes are down.

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use e2e::commands::{CommandResult, trilith};
use e2e::curl::curl;
use e2e::{Cluster, ClusterOptions, Scenario, limit};
use serde_json::Value;

const MAX_DETECTION_TIME: Duration = Duration::from_secs(20);
/// Two seconds for the metadata leader, plus some for a busy machine. A call that waited for the
/// leader would take ten seconds.
const MAX_RESPONSE_TIME: Duration = Duration::from_secs(5);
const BLOCKED: &str = "2 of 3 nodes unreachable, no majority: reads and writes are blocked";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-faults"]
async fn the_last_node_shows_its_view_of_the_cluster() -> anyhow::Result<()> {
    let scenario = Scenario::start("outage")?;
    let mut cluster = Cluster::form(ClusterOptions::default()).await?;
    // A new learner may have no committed metadata on its disk yet.
    cluster.await_meta_voters().await?;
    // One node hangs: it still accepts connections, but never responds.
    cluster.pause(0)?;
    cluster.kill9(1)?;
    let endpoints = cluster.endpoints();
    let run = async |arguments: &[&str]| -> anyhow::Result<CommandResult> {
        // With this timeout, a command that waited for the metadata leader would hang.
        let timeout: &[&str] = if arguments.starts_with(&["cluster"]) { &["--timeout", "10m"] } else { &[] };
        let began = Instant::now();
        let done = trilith(&endpoints, &[arguments, timeout].concat()).await?;
        limit::check(&done.line, began.elapsed(), MAX_RESPONSE_TIME)?;
        Ok(done)
    };
    limit::until("the last node detects the outage", MAX_DETECTION_TIME, async || {
        let status = run(&["cluster", "status"]).await?;
        ensure!(status.stdout.contains(BLOCKED), "{}\n{}", status.stdout, status.stderr);
        status.failed_with(1, "the metadata leader does not respond; this is the view of node-3")
    })
    .await?;
    let nodes = run(&["cluster", "nodes"]).await?;
    nodes.exited_with(1)?;
    ensure!(nodes.stdout.matches("unreachable").count() == 2, "{}", nodes.stdout);
    let partitions = run(&["cluster", "partitions"]).await?;
    partitions.exited_with(1)?;
    ensure!(
        partitions.stdout.matches("1 of 3 replicas reachable: no majority").count() == 8,
        "{}",
        partitions.stdout
    );
    scenario.log("the command line shows the view of the last node");

    let responses: Value = serde_json::from_str(&run(&["ping", "-o", "json"]).await?.success()?)?;
    let ok = responses.as_array().context("no list")?.iter().map(|response| response.get("ok"));
    ensure!(ok.eq([false, false, true].map(Value::from).iter().map(Some)), "{responses}");
    scenario.log("`trilith ping` shows which node responds");

    let status =
        curl(&[&format!("http://{}/api/v1/cluster/status", cluster.http_address(2)?)]).await?.json(200)?;
    ensure!(status.get("local") == Some(&true.into()), "{status}");
    let default = cluster.status_of(2).await;
    ensure!(default.is_err(), "a request without a source returned the view of one node: {default:?}");
    scenario.log("REST shows it too; requests to the metadata leader fail");

    cluster.kill9(2)?;
    cluster.start(2).await?;
    limit::until("the restarted node reads the cluster from its disk", MAX_DETECTION_TIME, async || {
        let status = run(&["cluster", "status"]).await?;
        ensure!(status.stdout.contains(BLOCKED), "{}\n{}", status.stdout, status.stderr);
        Ok(())
    })
    .await?;
    scenario.log("the view is also available after a restart");
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_outage_does_not_lower_the_default_number_of_replicas() -> anyhow::Result<()> {
    let _scenario = Scenario::start("new table in an outage")?;
    let mut cluster = Cluster::form(ClusterOptions::default()).await?;
    cluster.kill9(2)?;
    cluster.await_health(2).await?;
    let created = trilith(&cluster.endpoints(), &["table", "create", "orders"]).await?;
    created.failed_with(1, "3 replicas need 3 serving nodes")?;
    cluster.finish()
}
