//! Adds a fourth node under load, then drains and removes the first. No request may fail, no
//! unnecessary move may happen, and a removed node must not return with its old identity.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use e2e::commands::trilith;
use e2e::until::until_every;
use e2e::workload::Load;
use e2e::{Cluster, ClusterOptions, Scenario, TIMEOUT, limit, replicas, until};
use proto::v1::{
    AlterTableRequest, ListMovesRequest, Move, MoveStage, PlanRebalanceRequest, PlanRebalanceResponse,
    Reason, RemoveNodeRequest, StartMovesRequest, StatusRequest,
};
use rand::RngExt as _;
use trilith_client::Admin;

const PARTITIONS: u32 = 8;
const REPLICAS: usize = 3;
const TABLE: &str = "default";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-faults"]
async fn nodes_can_be_added_and_removed_under_load() -> anyhow::Result<()> {
    let scenario = Scenario::start("rebalance")?;
    let mut cluster = Cluster::form(manual(PARTITIONS)).await?;
    let client = cluster.client()?;
    let admin = client.admin().with_deadline(TIMEOUT);
    let deadline = limit::timeout(Duration::from_secs(10));
    let seed = scenario.random(1).random();
    let load = Load { table: TABLE.to_owned(), keys: 500, writers: 4, readers: 4, deadline, seed, bug: None };
    let running = load.start(&client);

    let fourth = cluster.add_node().await?;
    cluster.await_healthy().await?;
    let moved = rebalance(&scenario, &admin).await?;
    // A quarter of all replicas belongs on the fourth node. Nothing else needs to move.
    let quarter = PARTITIONS as usize * REPLICAS / 4;
    ensure!(moved == quarter, "{moved} replicas were moved; a quarter is {quarter}");
    let held = replicas_on(&admin, "node-4").await?;
    ensure!(held == quarter as u64, "the fourth node holds {held} replicas of {quarter}");
    scenario.log(format_args!("the fourth node holds {held} replicas after {moved} moves"));

    let first = cluster.id_of(0).await?.context("node 0 is in no cluster")?;
    cluster.drain("node-1").await?;
    for partition in cluster.partitions(TABLE).await? {
        let group = cluster.group_at(0, partition).await?;
        ensure!(group.is_none(), "the drained node still has a replica of partition {partition}");
    }
    ensure!(cluster.group_at(0, 0).await?.is_none(), "the drained node still votes in the meta group");
    scenario.log("the first node is drained, and holds no replica");
    cluster.stop(0).await?;
    let removed =
        admin.remove_node(RemoveNodeRequest { node: "node-1".to_owned() }).await?.status.unwrap_or_default();
    ensure!(removed.replicas_left == 0 && removed.leaders_left == 0, "{removed:?}");
    // The drain does not plan the distribution of leaders. So leaders may still need to move, but
    // no replicas.
    let moved = rebalance(&scenario, &admin).await?;
    ensure!(moved == 0, "the replicas are balanced after a drain, but {moved} were moved");

    let (history, errors) = running.finish().await?;
    scenario.log(format_args!("the load has ended: {:?}", history.counts()));
    ensure!(errors.is_empty(), "{} requests failed, first {:?}", errors.len(), errors.first());
    history.check()?;

    rejoin_as_a_new_node(&scenario, &mut cluster, &admin, first.to_string(), fourth).await?;
    cluster.finish()
}

/// A new node gets its share with the default settings. With one small partition, the status says why not.
#[tokio::test(flavor = "multi_thread")]
async fn a_new_node_is_used_without_a_command() -> anyhow::Result<()> {
    let scenario = Scenario::start("automatic rebalance")?;
    let mut cluster = Cluster::form(ClusterOptions { partitions: 1, ..ClusterOptions::default() }).await?;
    let admin = cluster.client()?.admin().with_deadline(TIMEOUT);
    trilith(&cluster.endpoints(), &["table", "alter", TABLE, "--transactions", "one-slot"])
        .await?
        .success()?;
    cluster.add_node().await?;
    until("the status names the idle node", async || {
        let shown = trilith(&cluster.endpoints(), &["cluster", "status"]).await?.success()?;
        ensure!(
            shown.contains("node-4 has no replicas: the tables have too little data and load"),
            "{shown}"
        );
        Ok(())
    })
    .await?;
    scenario.log("the new node is idle");

    let request = AlterTableRequest { name: TABLE.to_owned(), partitions: Some(4), ..Default::default() };
    admin.alter_table(request).await?;
    until("each node has three replicas and one leader", async || {
        let status = admin.status(StatusRequest::default()).await?;
        let loads: Vec<_> = status
            .nodes
            .iter()
            .filter_map(|node| node.load)
            .map(|load| (load.replicas, load.leaders))
            .collect();
        ensure!(loads == [(3, 1); 4] && status.balanced && status.idle_nodes.is_empty(), "{loads:?}");
        Ok(())
    })
    .await?;
    cluster.finish()
}

/// Changes the number of replicas while the same partitions are split and merged.
#[tokio::test(flavor = "multi_thread")]
async fn replicas_and_partitions_change_under_load() -> anyhow::Result<()> {
    let scenario = Scenario::start("replicas")?;
    let cluster = Cluster::form(manual(4)).await?;
    let client = cluster.client()?;
    let admin = client.admin().with_deadline(TIMEOUT);
    let keys = 300;
    let deadline = limit::timeout(Duration::from_secs(10));
    let seed = scenario.random(1).random();
    let load = Load { table: TABLE.to_owned(), keys, writers: 3, readers: 3, deadline, seed, bug: None };
    let running = load.start(&client);
    for (replicas, partitions) in [(1, 8), (3, 12), (3, 3)] {
        let name = TABLE.to_owned();
        let request = AlterTableRequest {
            name,
            replicas: Some(replicas),
            partitions: Some(partitions),
            max_partitions: Some(partitions),
            ..Default::default()
        };
        admin.alter_table(request).await?;
        until("the table has the requested partitions and replicas", async || {
            // A plan leaves out busy partitions. They are in the next plan.
            rebalance(&scenario, &admin).await?;
            let map = admin.map().await?;
            let found = map.partitions.iter().filter(|partition| partition.partition != 0);
            let replica_counts: Vec<usize> = found.map(|partition| partition.replicas.len()).collect();
            let is_done = replica_counts.len() == partitions as usize
                && replica_counts.iter().all(|count| *count == replicas as usize);
            ensure!(is_done, "replicas per partition: {replica_counts:?}");
            Ok(())
        })
        .await?;
        scenario.log(format_args!("{partitions} partitions of {replicas} replicas"));
    }
    let (history, errors) = running.finish().await?;
    ensure!(errors.is_empty(), "{} requests failed, first {:?}", errors.len(), errors.first());
    history.check()?;
    replicas::check_equal(&cluster, TABLE).await?;
    cluster.finish()
}

/// A cluster in which the test starts the moves.
fn manual(partitions: u32) -> ClusterOptions {
    ClusterOptions {
        partitions,
        arguments: vec!["--rebalance=manual".to_owned()],
        ..ClusterOptions::default()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_moves_of_a_stale_plan_are_rejected_with_a_definite_error() -> anyhow::Result<()> {
    let _scenario = Scenario::start("stale plan")?;
    let mut cluster = Cluster::form(manual(4)).await?;
    cluster.add_node().await?;
    let admin = cluster.client()?.admin().with_deadline(TIMEOUT);
    let moves = until("moves to the new node are planned", async || {
        let plan = admin.plan_rebalance(PlanRebalanceRequest {}).await?;
        ensure!(!plan.moves.is_empty(), "there are none");
        Ok(plan.moves)
    })
    .await?;
    // The partitions were created after the first revision.
    let started = admin.start_moves(StartMovesRequest { moves, map_revision: 1 }).await;
    let error = started.err().context("the moves were started")?;
    ensure!(error.is_definite() && error.reason() == Some(Reason::Conflict), "{error:?}");
    cluster.finish()
}

/// Restarts a removed node: first with its old identity, then as a new node.
async fn rejoin_as_a_new_node(
    scenario: &Scenario,
    cluster: &mut Cluster,
    admin: &Admin,
    old: String,
    member: usize,
) -> anyhow::Result<()> {
    cluster.spawn(0, &[])?;
    let mut was_ready = false;
    let status = until_every("the removed node exits", Duration::from_millis(1), async || {
        was_ready |= cluster.check_ready(0).await.is_ok();
        cluster.exit_status(0)?.context("it is running")
    })
    .await?;
    ensure!(!was_ready, "a removed node must never be ready");
    ensure!(status.success(), "a removed node must exit successfully, not with {status}");
    let data = cluster.data(0)?.to_owned();
    let is_retired = |identity: &str| {
        data.join("retired").join(identity).join("identity.yaml").is_file()
            && !data.join("identity.yaml").exists()
    };
    ensure!(is_retired(&old), "its data folder is not retired: {}", listing(&data));
    scenario.log("the removed node was restarted: it moved its data aside and exited");

    cluster.start(0).await?;
    ensure!(cluster.status_of(0).await?.cluster.is_empty(), "it joined a cluster without a request");
    cluster.stop(0).await?;
    // This is left if the response to a join is lost, and the cluster then removes the silent node.
    let pending = format!(
        "{{format: 1, node: {old}, cluster: null, known_nodes: [], is_creating_cluster: false, \
         granted_lease_ms: 0, lost_nodes: []}}"
    );
    std::fs::write(data.join("identity.yaml"), pending)?;
    let join = ["--join", &cluster.endpoint(member)?];
    cluster.start_with(0, &join).await?;
    let new = until("the node has joined", async || {
        cluster.id_of(0).await?.context("the node is in no cluster yet")
    })
    .await?
    .to_string();
    ensure!(new != old, "it joined under its old identity");
    cluster.await_healthy().await?;
    scenario.log(format_args!("with --join it joined as the new node, {new}"));

    // A running node notices its removal without a restart.
    cluster.drain(&new).await?;
    admin.remove_node(RemoveNodeRequest { node: new.clone() }).await?;
    let status = cluster.await_end(0).await?;
    ensure!(status.success(), "a removed node must exit successfully, not with {status}");
    ensure!(is_retired(&new), "its data folder is not retired: {}", listing(&data));
    ensure!(!data.join("retired").join(&old).exists(), "only the last retired identity may be kept");
    scenario.log("a node that was removed at runtime moved its data aside and exited");
    Ok(())
}

/// Runs plans until one is empty. Returns the number of moved replicas.
async fn rebalance(scenario: &Scenario, admin: &Admin) -> anyhow::Result<usize> {
    let mut replicas = 0;
    // The moves of leaders are planned after those of replicas, so a few plans are needed.
    for _ in 0..6 {
        let plan = until("no move is active", async || {
            let status = admin.status(StatusRequest::default()).await?;
            ensure!(status.active_moves == 0, "{} moves are active", status.active_moves);
            plan(admin).await
        })
        .await?;
        if plan.moves.is_empty() {
            return Ok(replicas);
        }
        scenario.log(format_args!("plan:\n  {}", plan.lines.join("\n  ")));
        replicas += plan.moves.iter().filter(|order| moves_data(order)).count();
        let start = StartMovesRequest { moves: plan.moves, map_revision: plan.map_revision };
        let started = admin.start_moves(start).await?.moves;
        until("the moves are done", async || {
            let moves = admin.list_moves(ListMovesRequest {}).await?.moves;
            for id in &started {
                let status = moves.iter().find(|status| status.id == *id).context("a move is not listed")?;
                ensure!(
                    status.stage() == MoveStage::Done,
                    "{}: {:?} {}",
                    status.line,
                    status.stage(),
                    status.detail
                );
            }
            Ok(())
        })
        .await?;
    }
    anyhow::bail!("the planner does not reach an empty plan")
}

async fn plan(admin: &Admin) -> anyhow::Result<PlanRebalanceResponse> {
    Ok(admin.plan_rebalance(PlanRebalanceRequest {}).await?)
}

fn moves_data(order: &Move) -> bool {
    use proto::v1::r#move::Kind;
    matches!(order.kind, Some(Kind::Replace(_) | Kind::Add(_)))
}

async fn replicas_on(admin: &Admin, name: &str) -> anyhow::Result<u64> {
    let map = admin.map().await?;
    let node = map.nodes.iter().find(|node| node.name == name).context("there is no such node")?;
    let held = map.partitions.iter().filter(|partition| partition.partition != 0);
    let held = held.filter(|partition| partition.replicas.iter().any(|replica| replica.node == node.node));
    Ok(held.count() as u64)
}

fn listing(folder: &Path) -> String {
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect::<Vec<_>>().join(" ")
}
