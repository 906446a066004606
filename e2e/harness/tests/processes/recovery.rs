//! Tests `trilith cluster recover`, after most nodes and their disks are lost.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use e2e::commands::{CommandResult, trilith};
use e2e::until::until_every;
use e2e::{Cluster, ClusterOptions, Scenario, TIMEOUT, replicas, reshape, until};
use placement::{Move, PartitionId, Replica};
use proto::v1::{CreateTableRequest, ListTablesRequest, StartMovesRequest, StatusRequest, StatusSource};
use serde_json::Value;
use trilith_client::{Condition, PutOptions, Table};

const KEYS: u32 = 200;
const DOCUMENT: &str = include_str!("../../../../docs/operating/recovery.md");

/// A cluster with some items, which all replicas have.
async fn cluster_with_items(nodes: usize, partitions: u32) -> anyhow::Result<Cluster> {
    let cluster = Cluster::form(ClusterOptions { nodes, partitions, ..ClusterOptions::default() }).await?;
    put_items(&cluster).await?;
    Ok(cluster)
}

async fn put_items(cluster: &Cluster) -> anyhow::Result<()> {
    let table = cluster.client()?.table("default");
    for key in 0..KEYS {
        table.put(format!("key-{key}"), format!("value-{key}"), PutOptions::default()).await?;
    }
    replicas::check_equal(cluster, "default").await?;
    Ok(())
}

async fn check_items(cluster: &Cluster) -> anyhow::Result<()> {
    let table = cluster.client()?.table("default");
    for key in 0..KEYS {
        let item = table.get(format!("key-{key}")).await?;
        let item = item.with_context(|| format!("key-{key} is lost"))?;
        ensure!(item.value == format!("value-{key}").as_bytes(), "key-{key} has another value");
    }
    table.put("after", "the recovery", PutOptions::default()).await?;
    Ok(())
}

/// Runs `trilith cluster recover` on a surviving node.
async fn recover(cluster: &Cluster, node: usize, arguments: &[&str]) -> anyhow::Result<CommandResult> {
    trilith(&cluster.endpoint(node)?, &[&["cluster", "recover"], arguments].concat()).await
}

/// Waits until the lost nodes count as lost, and returns the plan.
async fn plan(cluster: &Cluster, node: usize, lost: &str) -> anyhow::Result<String> {
    until("the recovery can be planned", async || {
        let planned = recover(cluster, node, &["--lost", lost, "-o", "json"]).await?.success()?;
        let planned: Value = serde_json::from_str(&planned)?;
        let plan = planned.get("plan").and_then(Value::as_str).context("there is no plan")?;
        ensure!(plan != "00000000", "the recovery has started already");
        Ok(plan.to_owned())
    })
    .await
}

/// Repeats a command until it succeeds.
async fn recover_at_last(cluster: &Cluster, node: usize, arguments: &[&str]) -> anyhow::Result<String> {
    until("the recovery is complete", async || recover(cluster, node, arguments).await?.success()).await
}

async fn await_metadata(cluster: &Cluster, node: usize) -> anyhow::Result<()> {
    until("three nodes vote on the metadata", async || {
        let meta = cluster.group_at(node, 0).await?.context("the node has no metadata")?;
        let nodes = cluster.status_of(node).await?.nodes;
        let holders = nodes.iter().filter(|node| node.has_meta_replica).count();
        ensure!(meta.voters.len() == 3 && !meta.joint && holders == 3, "{meta:?} {nodes:?}");
        Ok(())
    })
    .await
}

async fn await_full_replication(cluster: &Cluster, survivor: usize) -> anyhow::Result<()> {
    // A plan changes a partition at most once.
    until_every("all partitions have three replicas", Duration::from_secs(1), async || {
        trilith(&cluster.endpoint(survivor)?, &["rebalance", "--apply"]).await?.success()?;
        let status = cluster.status_of(survivor).await?;
        ensure!(status.partitions_under_replicated == 0, "{}", status.summary);
        Ok(())
    })
    .await
}

/// Of five nodes, those that have a replica of the meta group, and the others.
async fn metadata_holders(cluster: &Cluster) -> anyhow::Result<(Vec<usize>, Vec<usize>)> {
    until("three nodes have the metadata", async || {
        let status = cluster.status_of(0).await?;
        let has_metadata = |number: &usize| {
            let name = format!("node-{}", number + 1);
            let is_it = |entry: &proto::v1::NodeEntry| entry.name == name;
            let mut nodes = status.nodes.iter();
            nodes.any(|node| node.has_meta_replica && node.entry.as_ref().is_some_and(is_it))
        };
        let (with, without): (Vec<usize>, Vec<usize>) = (0..5).partition(has_metadata);
        ensure!(with.len() == 3, "{with:?}");
        Ok((with, without))
    })
    .await
}

async fn create_single_replica(cluster: &Cluster, name: &str) -> anyhow::Result<Table> {
    let request = CreateTableRequest {
        name: name.to_owned(),
        replicas: 1,
        partitions: 1,
        max_partitions: 1,
        wait: true,
        ..CreateTableRequest::default()
    };
    let client = cluster.client()?;
    client.admin().with_deadline(TIMEOUT).create_table(request).await?;
    Ok(client.table(name).with_deadline(TIMEOUT))
}

/// Moves the replicas of a table with one partition to these nodes.
async fn move_table(cluster: &Cluster, table: &str, nodes: &[usize]) -> anyhow::Result<()> {
    let admin = cluster.client()?.admin();
    let mut wanted = Vec::new();
    for node in nodes {
        wanted.push(cluster.id_of(*node).await?.context("the node has no id")?);
    }
    until("the replicas have moved", async || {
        let partition = PartitionId(cluster.partition_of(table, b"k").await?);
        let partitions = admin.map().await?.partitions;
        let listed = partitions.iter().find(|listed| listed.partition == partition.0);
        let replicas = listed.context("the partition is unknown")?.replicas.iter().map(Replica::try_from);
        let replicas = replicas.collect::<Result<Vec<_>, _>>()?;
        ensure!(replicas.len() == wanted.len(), "a replica is moving");
        let source = replicas.iter().find(|replica| !wanted.contains(&replica.node));
        let target = wanted.iter().find(|node| replicas.iter().all(|replica| replica.node != **node));
        let Some((source, to)) = source.zip(target) else { return Ok(()) };
        let order = Move::Replace { partition, replica: source.id, from: source.node, to: *to };
        admin.start_moves(StartMovesRequest { moves: vec![(&order).into()], map_revision: 0 }).await?;
        bail!("a move has started")
    })
    .await
}

/// The commands in a part of the document.
fn commands_in(text: &str) -> impl Iterator<Item = &str> {
    text.lines().filter_map(|line| line.strip_prefix("    trilith "))
}

/// Only the data folder and the plan differ from the document.
#[tokio::test(flavor = "multi_thread")]
async fn the_documented_commands_recover_a_cluster_and_reuse_no_version() -> anyhow::Result<()> {
    let scenario = Scenario::start("documented recovery")?;
    let mut cluster = cluster_with_items(3, 1).await?;
    await_metadata(&cluster, 2).await?;
    cluster.kill9(2)?;
    let table = cluster.client()?.table("default").with_deadline(TIMEOUT);
    let lost = table.put("k", "lost", PutOptions::default()).await?.version;
    cluster.kill9_all()?;
    cluster.start(2).await?;

    let (partitions, metadata) =
        DOCUMENT.split_once("## Recover the metadata first").context("a section is missing")?;
    let endpoint = metadata.lines().find_map(|line| line.strip_prefix("    export TRILITH_ENDPOINT="));
    let endpoint = endpoint.context("the endpoint is missing")?;
    let endpoint = endpoint.replace("/var/lib/trilith", &cluster.data(2)?.to_string_lossy());
    let too_early = ["cluster", "recover", "--lost", "node-1,node-2", "--timeout", "1s"];
    trilith(&endpoint, &too_early).await?.failed_with(1, "recover --metadata --lost node-1,node-2")?;
    let mut plan = String::new();
    for command in commands_in(metadata).chain(commands_in(partitions)) {
        if command.starts_with("rebalance") {
            for _ in 0..2 {
                let node = cluster.start_node(None, &[]).await?;
                cluster.join(node, 2).await?;
            }
            until("the new nodes are alive", async || {
                let nodes = cluster.status_of(2).await?.nodes;
                ensure!(nodes.iter().filter(|node| node.alive).count() == 3, "{nodes:?}");
                Ok(())
            })
            .await?;
        }
        let command = command.replace("7d1e90a2", &plan);
        let words: Vec<&str> = command.split(' ').collect();
        // A recovery is refused for some seconds after the loss.
        let output = until(&command, async || trilith(&endpoint, &words).await?.success()).await?;
        if let Some(shown) = output.split_whitespace().skip_while(|word| *word != "--plan").nth(1) {
            shown.clone_into(&mut plan);
        }
        scenario.log(format_args!("trilith {command}\n{output}"));
    }
    cluster.await_health(3).await?;

    let table = cluster.client()?.table("default").with_deadline(TIMEOUT);
    ensure!(table.get("k").await?.is_none(), "the survivor had the write");
    let other = table.put("k", "other", PutOptions::default()).await?.version;
    let stale = PutOptions { condition: Some(Condition::Version(lost)), ..PutOptions::default() };
    ensure!(other > lost && !table.put("k", "stale", stale).await?.applied, "version {other} follows {lost}");
    check_items(&cluster).await?;
    replicas::check_equal(&cluster, "default").await?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-faults"]
async fn a_partition_that_begins_empty_twice_reuses_no_version() -> anyhow::Result<()> {
    let scenario = Scenario::start("recovery of an empty partition")?;
    let mut cluster =
        Cluster::form(ClusterOptions { nodes: 5, partitions: 1, ..ClusterOptions::default() }).await?;
    let table = create_single_replica(&cluster, "single").await?;
    let partition = cluster.partition_of("single", b"k").await?;
    let mut version = table.put("k", "v", PutOptions::default()).await?.version;
    for alive in [5, 4] {
        cluster.await_health(alive).await?;
        let holder = cluster.leader_of(partition).await?;
        cluster.kill9(holder)?;
        let lost = format!("node-{}", holder + 1);
        let survivor = cluster.running().next().context("no node is left")?;
        let plan = plan(&cluster, survivor, &lost).await?;
        let command = ["--lost", &lost, "--plan", &plan, "--accept-data-loss", "--accept-empty"];
        recover_at_last(&cluster, survivor, &command).await?;
        let absent = PutOptions { condition: Some(Condition::Absent), ..PutOptions::default() };
        let put = table.put("k", "v", absent).await?;
        ensure!(put.applied && put.version > version, "{put:?} follows version {version}");
        version = put.version;
        scenario.log(format_args!("without {lost}, versions continue at {version}"));
    }
    cluster.finish()
}

/// The metadata and all partitions lose their majority. So this covers both commands.
#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_continues_from_its_last_node() -> anyhow::Result<()> {
    let scenario = Scenario::start("recovery from one node")?;
    let mut cluster = cluster_with_items(3, 8).await?;
    await_metadata(&cluster, 2).await?;
    let metadata = ["--metadata", "--lost", "node-1,node-2", "--accept-data-loss"];
    recover(&cluster, 2, &metadata).await?.exited_with(1)?;
    cluster.kill9(0)?;
    recover(&cluster, 2, &metadata).await?.exited_with(1)?;
    scenario.log("a recovery is refused while a lost node responds");
    cluster.kill9(1)?;
    std::fs::remove_dir_all(cluster.data(0)?)?;

    let shown = recover(&cluster, 2, &metadata[..3]).await?.success()?;
    ensure!(shown.contains("Nothing was changed"), "{shown}");
    recover_at_last(&cluster, 2, &metadata).await?;
    scenario.log("the metadata is available again");
    cluster.kill9(2)?;
    cluster.start(2).await?;

    let plan = plan(&cluster, 2, "node-1,node-2").await?;
    let shown = recover(&cluster, 2, &["--lost", "node-1,node-2"]).await?.success()?;
    ensure!(shown.contains("8 with one surviving replica") && shown.contains(&plan), "{shown}");
    let command = ["--lost", "node-1,node-2", "--plan", &plan, "--accept-data-loss"];
    let endpoint = cluster.endpoint(2)?;
    let words: Vec<String> =
        ["cluster", "recover"].iter().chain(&command).map(|word| (*word).to_owned()).collect();
    let interrupted = tokio::spawn(async move {
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        trilith(&endpoint, &words).await
    });
    until("the lost nodes are removed", async || {
        let nodes = cluster.client()?.admin().map().await?.nodes.len();
        ensure!(nodes == 1, "the map has {nodes} nodes");
        Ok(())
    })
    .await?;
    cluster.kill9(2)?;
    interrupted.abort();
    cluster.start(2).await?;
    recover_at_last(&cluster, 2, &command).await?;
    check_items(&cluster).await?;
    scenario.log("the command was repeated after a crash: all items of the survivor are there");

    cluster.spawn(1, &[])?;
    let status = cluster.await_end(1).await?;
    ensure!(status.success(), "a removed node must exit successfully, not with {status}");
    ensure!(
        cluster.log_of(1)?.contains("was removed from its cluster"),
        "the node does not say why it exits"
    );
    check_items(&cluster).await?;
    scenario.log("a lost node returned, and was told that it is removed");
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_only_voter_of_the_metadata_does_not_reject_a_running_node() -> anyhow::Result<()> {
    let _scenario = Scenario::start("recovery without a loss")?;
    let cluster =
        Cluster::form(ClusterOptions { nodes: 2, partitions: 0, ..ClusterOptions::default() }).await?;
    let refused = recover(&cluster, 0, &["--metadata", "--lost", "node-2", "--accept-data-loss"]).await?;
    ensure!(refused.stderr.contains("node-2 responds, so it is not lost"), "{refused:?}");
    cluster.finish()
}

/// Some partitions keep their majority. Their replicas on the lost nodes are replaced.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-faults"]
async fn only_partitions_without_a_majority_are_recovered() -> anyhow::Result<()> {
    let scenario = Scenario::start("recovery of some partitions")?;
    let mut cluster = cluster_with_items(5, 16).await?;
    let (with_metadata, without) = metadata_holders(&cluster).await?;
    for node in &without {
        cluster.kill9(*node)?;
        std::fs::remove_dir_all(cluster.data(*node)?)?;
    }
    let lost: Vec<String> = without.iter().map(|node| format!("node-{}", node + 1)).collect();
    let lost = lost.join(",");
    let survivor = *with_metadata.first().context("no node is left")?;
    let plan = plan(&cluster, survivor, &lost).await?;
    let command = ["--lost", &lost, "--plan", &plan, "--accept-data-loss"];
    recover_at_last(&cluster, survivor, &command).await?;
    check_items(&cluster).await?;
    scenario.log("all items are there");
    await_full_replication(&cluster, survivor).await?;
    check_items(&cluster).await?;
    cluster.finish()
}

/// The only copies of two tables are where the surviving metadata does not expect them.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-faults"]
async fn metadata_that_is_behind_destroys_no_table_without_consent() -> anyhow::Result<()> {
    let scenario = Scenario::start("recovery from metadata that is behind")?;
    let mut cluster =
        Cluster::form(ClusterOptions { nodes: 5, partitions: 0, ..ClusterOptions::default() }).await?;
    let (holders, others) = metadata_holders(&cluster).await?;
    let (&[behind, first_lost, second_lost], &[source, other]) = (&holders[..], &others[..]) else {
        bail!("{holders:?} have the metadata")
    };
    for name in ["kept", "moved"] {
        create_single_replica(&cluster, name).await?.put("k", name, PutOptions::default()).await?;
        move_table(&cluster, name, &[source]).await?;
    }
    until("all replicas of the metadata have the moves", async || {
        let mut logs = BTreeSet::new();
        for node in &holders {
            logs.insert(cluster.group_at(*node, 0).await?.context("it has no metadata")?.applied_index);
        }
        ensure!(logs.len() == 1, "{logs:?}");
        Ok(())
    })
    .await?;
    cluster.kill9(behind)?;
    let newcomer = cluster.start_node(None, &[]).await?;
    cluster.join(newcomer, source).await?;
    move_table(&cluster, "moved", &[newcomer]).await?;
    create_single_replica(&cluster, "newer").await?;
    move_table(&cluster, "newer", &[other]).await?;
    let mut lost = Vec::new();
    for node in [first_lost, second_lost] {
        lost.push(cluster.id_of(node).await?.context("the node has no id")?.to_string());
    }
    let lost = lost.join(",");
    cluster.kill9(first_lost)?;
    cluster.kill9(second_lost)?;
    cluster.start(behind).await?;

    let socket = cluster.admin_socket(behind)?;
    let command = ["cluster", "recover", "--metadata", "--lost", &lost, "--accept-data-loss"];
    let refusal = async |expected: &str| {
        until("the recovery is refused", async || {
            let refused = trilith(&socket, &command).await?;
            ensure!(refused.status == Some(1) && refused.stderr.contains(expected), "{refused:?}");
            Ok(())
        })
        .await
    };
    refusal("replicas of table moved, 1 newer table:").await?;
    let exported = trilith(&cluster.endpoint(newcomer)?, &["export", "-", "-t", "moved"]).await?.success()?;
    ensure!(exported.contains("moved"), "{exported}");
    cluster.kill9(other)?;
    refusal("does not respond either").await?;
    cluster.start(other).await?;
    refusal("replicas of table moved, 1 newer table:").await?;
    scenario.log("the recovery names the tables, and they can be exported");

    let command = [&command[..], &["--drop-changed-tables"]].concat();
    until("the metadata is recovered", async || trilith(&socket, &command).await?.success()).await?;
    ensure!(cluster.await_end(newcomer).await?.success(), "a node that the metadata has forgotten must exit");
    ensure!(cluster.data(newcomer)?.join("retired").exists(), "it has not kept its data");
    let client = cluster.client()?;
    let tables = client.admin().with_deadline(TIMEOUT).list_tables(ListTablesRequest {}).await?.tables;
    ensure!(tables.iter().map(|table| table.name.as_str()).eq(["kept"]), "{tables:?}");
    let item = client.table("kept").with_deadline(TIMEOUT).get("k").await?;
    ensure!(item.is_some_and(|item| item.value == "kept"), "the other table has lost its item");
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-faults"]
async fn a_running_node_that_no_survivor_knows_is_not_dropped_without_consent() -> anyhow::Result<()> {
    let mut cluster = cluster_with_items(3, 1).await?;
    await_metadata(&cluster, 2).await?;
    cluster.kill9(2)?;
    let newcomer = cluster.start_node(None, &[]).await?;
    until("the node joins", async || cluster.join(newcomer, 0).await).await?;
    let id = cluster.id_of(newcomer).await?.context("the node has no id")?.to_string();
    let admin = cluster.client()?.admin_at(&cluster.endpoint(newcomer)?);
    let await_contact = async |expected: bool| {
        until("the new node knows whether it reaches node-3", async || {
            let nodes = admin.status(StatusRequest { source: StatusSource::AskedNode.into() }).await?.nodes;
            let node =
                nodes.iter().find(|node| node.entry.as_ref().is_some_and(|entry| entry.name == "node-3"));
            ensure!(node.is_some_and(|node| node.alive == expected), "{node:?}");
            Ok(())
        })
        .await
    };
    await_contact(false).await?;
    cluster.kill9(0)?;
    cluster.kill9(1)?;
    cluster.start(2).await?;
    await_contact(true).await?;

    let socket = cluster.admin_socket(2)?;
    let command = ["cluster", "recover", "--metadata", "--lost", "node-1,node-2", "--accept-data-loss"];
    trilith(&socket, &command).await?.failed_with(1, &id)?;
    let command = [&command[..], &["--drop-changed-tables"]].concat();
    until("the metadata is recovered", async || trilith(&socket, &command).await?.success()).await?;
    cluster.finish()
}

/// The survivor has all items in one partition, and in the order of a table that was never split.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-faults"]
async fn a_survivor_that_has_missed_splits_continues_all_their_partitions() -> anyhow::Result<()> {
    let _scenario = Scenario::start("recovery after missed splits")?;
    let arguments = ["--rebalance", "manual"].map(str::to_owned).to_vec();
    let options = ClusterOptions { nodes: 5, partitions: 0, arguments, ..ClusterOptions::default() };
    let mut cluster = Cluster::form(options).await?;
    let (holders, lost) = metadata_holders(&cluster).await?;
    let survivor = *holders.first().context("no node has the metadata")?;
    let admin = cluster.client()?.admin().with_deadline(TIMEOUT);
    admin
        .create_table(CreateTableRequest { name: "default".into(), wait: true, ..Default::default() })
        .await?;
    move_table(&cluster, "default", &[&lost[..], &[survivor]].concat()).await?;
    put_items(&cluster).await?;
    cluster.kill9(survivor)?;
    reshape::set_partition_count(&admin, "default", 4).await?;
    reshape::await_partition_count(&cluster, "default", 4).await?;
    lost.iter().try_for_each(|node| cluster.kill9(*node))?;
    cluster.start(survivor).await?;

    let lost: Vec<String> = lost.iter().map(|node| format!("node-{}", node + 1)).collect();
    let lost = lost.join(",");
    let plan = plan(&cluster, survivor, &lost).await?;
    recover_at_last(&cluster, survivor, &["--lost", &lost, "--plan", &plan, "--accept-data-loss"]).await?;
    check_items(&cluster).await?;
    await_full_replication(&cluster, survivor).await?;
    replicas::check_equal(&cluster, "default").await?;
    check_items(&cluster).await?;
    cluster.finish()
}
