//! Tests that the health and the events are right during and after outages.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use e2e::commands::trilith;
use e2e::curl::curl;
use e2e::{Cluster, ClusterOptions, Scenario, until};
use proto::v1::cluster_event::Kind;
use proto::v1::status_response::Health;
use proto::v1::{ClusterEvent, ListEventsRequest, StatusRequest, StatusSource, problem};

const META_GROUP: u64 = 0;
/// An outage that must have an event.
const LONG_OUTAGE: Duration = Duration::from_secs(7);

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-faults"]
async fn each_kill_is_an_outage_and_a_restart_of_its_own() -> anyhow::Result<()> {
    let _scenario = Scenario::start("two kills")?;
    let mut cluster = form().await?;
    let victim = cluster.leader_of(META_GROUP).await?;
    let survivor = (victim + 1) % 3;
    for kills in 1..=2 {
        cluster.kill9(victim)?;
        await_health(&cluster, survivor, Health::Degraded, &[victim]).await?;
        await_outage(&cluster, survivor, victim, false).await?;
        cluster.start(victim).await?;
        await_health(&cluster, survivor, Health::Healthy, &[]).await?;
        await_outage(&cluster, survivor, victim, true).await?;
        until("each restart is listed", async || {
            let events = node_events(&cluster, survivor).await?;
            let restarts = events.iter().filter(|event| event.message.ends_with("has restarted"));
            ensure!(restarts.map(|event| &event.subject).eq(&vec![name(victim); kills]), "{events:?}");
            Ok(())
        })
        .await?;
    }
    let outages = outages(&cluster, survivor, victim).await?;
    let [second, .., first] = outages.as_slice() else { anyhow::bail!("they were merged: {outages:?}") };
    ensure!(first.began_ms < first.ended_ms && first.ended_ms <= second.began_ms, "{outages:?}");
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-faults"]
async fn a_paused_metadata_leader_degrades_the_cluster_until_it_returns() -> anyhow::Result<()> {
    let _scenario = Scenario::start("paused metadata leader")?;
    let mut cluster = form().await?;
    let paused = cluster.leader_of(META_GROUP).await?;
    let survivor = (paused + 1) % 3;
    cluster.pause(paused)?;
    await_health(&cluster, survivor, Health::Degraded, &[paused]).await?;
    await_outage(&cluster, survivor, paused, false).await?;
    until("the metric has the same health", async || {
        let leader = cluster.leader_of(META_GROUP).await?;
        ensure!(cluster.metric(leader, "trilith_health{state=\"degraded\"}").await? == 1);
        Ok(())
    })
    .await?;
    cluster.resume(paused)?;
    await_health(&cluster, survivor, Health::Healthy, &[]).await?;
    await_outage(&cluster, survivor, paused, true).await?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-faults"]
async fn the_last_node_lists_events_and_is_not_blamed_afterwards() -> anyhow::Result<()> {
    let scenario = Scenario::start("two paused nodes")?;
    let mut cluster = form().await?;
    let leader = cluster.leader_of(META_GROUP).await?;
    let paused = [leader, (leader + 1) % 3];
    let survivor = (leader + 2) % 3;
    let earlier = outages(&cluster, survivor, survivor).await?;
    for node in paused {
        cluster.pause(node)?;
    }
    await_health(&cluster, survivor, Health::Critical, &paused).await?;
    until("the command line shows the history and the outage", async || {
        let shown = trilith(&cluster.endpoints(), &["cluster", "events"]).await?;
        let lost = paused.map(|node| format!("{} is unreachable", name(node)));
        let others = ["table default was created", "there is no metadata leader"];
        let mut expected = lost.iter().map(String::as_str).chain(others);
        ensure!(expected.all(|event| shown.stdout.contains(event)), "{}\n{}", shown.stdout, shown.stderr);
        shown.failed_with(1, &format!("this is the view of {}", name(survivor)))
    })
    .await?;
    let url = format!("http://{}/api/v1/cluster/events", cluster.http_address(survivor)?);
    let listed = curl(&[&url]).await?.json(200)?;
    ensure!(listed.get("local") == Some(&true.into()), "{listed}");
    scenario.log("events are readable without a majority");

    for node in paused {
        cluster.resume(node)?;
    }
    await_health(&cluster, survivor, Health::Healthy, &[]).await?;
    for node in paused {
        await_outage(&cluster, survivor, node, true).await?;
    }
    let blamed = outages(&cluster, survivor, survivor).await?;
    ensure!(blamed.len() == earlier.len(), "{blamed:?}");
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-faults"]
async fn an_outage_of_all_nodes_has_an_event_for_each() -> anyhow::Result<()> {
    let _scenario = Scenario::start("outage of all nodes")?;
    let mut cluster = form().await?;
    cluster.kill9(0)?;
    cluster.kill9(1)?;
    cluster.pause(2)?;
    // The duration is the fault itself.
    tokio::time::sleep(LONG_OUTAGE).await;
    cluster.resume(2)?;
    cluster.start(0).await?;
    cluster.start(1).await?;
    until("each node has one event for the whole outage", async || {
        for node in 0..3 {
            let mut outages = outages(&cluster, 0, node).await?;
            let duration =
                |event: &ClusterEvent| Duration::from_millis(event.ended_ms.saturating_sub(event.began_ms));
            outages.retain(|event| duration(event) + Duration::from_secs(1) >= LONG_OUTAGE);
            ensure!(outages.len() == 1, "{}: {outages:?}", name(node));
        }
        Ok(())
    })
    .await?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-faults"]
async fn the_duration_of_an_outage_outlasts_a_restart_of_the_other_nodes() -> anyhow::Result<()> {
    let _scenario = Scenario::start("duration of an outage")?;
    let mut cluster = form().await?;
    cluster.kill9(2)?;
    await_outage(&cluster, 0, 2, false).await?;
    cluster.kill9(0)?;
    cluster.kill9(1)?;
    cluster.start(0).await?;
    cluster.start(1).await?;
    until("the outage is longer than the silence that the new leader has seen", async || {
        let status = cluster.admin_at(0)?.status(StatusRequest::default()).await?.into_inner();
        let lost = status.nodes.last().context("there are no nodes")?;
        // The event began three seconds before it was recorded.
        ensure!(!lost.alive && lost.last_heartbeat_ms_ago >= lost.silence_ms + 3_000, "{lost:?}");
        let problem = status.problems.iter().find(|problem| problem.kind() == problem::Kind::NodeUnreachable);
        ensure!(
            problem.is_some_and(|problem| problem.since_ms_ago == lost.last_heartbeat_ms_ago),
            "{status:?}"
        );
        Ok(())
    })
    .await?;
    cluster.finish()
}

/// A cluster of three nodes in which any two can elect a metadata leader.
async fn form() -> anyhow::Result<Cluster> {
    let cluster = Cluster::form(ClusterOptions::default()).await?;
    cluster.await_meta_voters().await?;
    Ok(cluster)
}

fn name(node: usize) -> String {
    format!("node-{}", node + 1)
}

/// Waits until a node shows this health, and these nodes as unreachable. No status until then may
/// contradict itself.
async fn await_health(cluster: &Cluster, node: usize, health: Health, lost: &[usize]) -> anyhow::Result<()> {
    let mut lost: Vec<String> = lost.iter().copied().map(name).collect();
    lost.sort_unstable();
    let contradiction = until(&format!("the cluster is {health:?}"), async || {
        let request = StatusRequest { source: StatusSource::AnyNode.into() };
        let status = cluster.admin_at(node)?.status(request).await?.into_inner();
        let unreachable = status.nodes.iter().filter(|node| !node.alive);
        let unreachable: Vec<&String> =
            unreachable.flat_map(|node| &node.entry).map(|entry| &entry.name).collect();
        let seems_healthy = status.health() == Health::Healthy || status.summary.starts_with("Healthy");
        let is_too_mild = status.summary.contains("are blocked") && status.health() != Health::Critical;
        if is_too_mild || (seems_healthy && !unreachable.is_empty()) {
            return Ok(Some(format!("{status:?}")));
        }
        ensure!(status.health() == health && unreachable.into_iter().eq(&lost), "{}", status.summary);
        Ok(None)
    })
    .await?;
    ensure!(contradiction.is_none(), "the status contradicts itself: {contradiction:?}");
    Ok(())
}

/// Waits until the last outage of `subject` has ended, or continues.
async fn await_outage(cluster: &Cluster, node: usize, subject: usize, has_ended: bool) -> anyhow::Result<()> {
    until("the outage is an event", async || {
        let outages = outages(cluster, node, subject).await?;
        ensure!(outages.first().is_some_and(|last| (last.ended_ms > 0) == has_ended), "{outages:?}");
        Ok(())
    })
    .await
}

/// The outages of `subject`, newest first.
async fn outages(cluster: &Cluster, node: usize, subject: usize) -> anyhow::Result<Vec<ClusterEvent>> {
    let mut events = node_events(cluster, node).await?;
    events
        .retain(|event| event.problem() == problem::Kind::NodeUnreachable && event.subject == name(subject));
    Ok(events)
}

/// The events about nodes, which this node gets from the metadata leader.
async fn node_events(cluster: &Cluster, node: usize) -> anyhow::Result<Vec<ClusterEvent>> {
    let request = ListEventsRequest { kinds: vec![Kind::Node.into()], ..ListEventsRequest::default() };
    Ok(cluster.admin_at(node)?.list_events(request).await?.into_inner().events)
}
