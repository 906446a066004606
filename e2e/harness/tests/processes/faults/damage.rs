//! Tests damaged and missing files, mostly those that no other node can repair.

use std::fs;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use e2e::commands::trilith;
use e2e::{Cluster, ClusterOptions, Scenario, TIMEOUT, files, replicas, until};
use futures::future::join_all;
use trilith_client::{Interest, Keys, PutOptions, Table, WatchOptions};

#[tokio::test(flavor = "multi_thread")]
async fn a_data_folder_without_a_valid_identity_is_rejected() -> anyhow::Result<()> {
    let scenario = Scenario::start("untrusted folder")?;
    let mut cluster = Cluster::form(ClusterOptions { nodes: 1, ..ClusterOptions::default() }).await?;
    cluster.stop(0).await?;
    let identity = cluster.data(0)?.join("identity.yaml");
    let text = fs::read_to_string(&identity)?;

    files::replace_text(&identity, "format: 1", "format: 3")?;
    expect_start_failure(
        &mut cluster,
        &["has format 3, but this release supports only format 1", "run the release that wrote it"],
    )
    .await?;
    scenario.log("another format is rejected");
    fs::write(&identity, "format: 1\nnode: [")?;
    expect_start_failure(&mut cluster, &["identity.yaml is damaged"]).await?;
    fs::remove_file(&identity)?;
    expect_start_failure(&mut cluster, &["has data but no identity.yaml"]).await?;
    scenario.log("a damaged or missing identity file is rejected");

    fs::write(&identity, text)?;
    cluster.start(0).await?;
    cluster.await_healthy().await?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_node_with_a_damaged_log_stays_up_and_changes_nothing() -> anyhow::Result<()> {
    let scenario = Scenario::start("damaged log")?;
    let mut cluster = Cluster::form(ClusterOptions { nodes: 1, ..ClusterOptions::default() }).await?;
    write(&cluster.client()?.table("default"), 400).await?;
    cluster.kill9(0)?;
    let segments = files::with_extension(&cluster.data(0)?.join("raft/segments"), "segment")?;
    // The damage must hit an entry, because bytes between batches have no meaning.
    let (log, at) = files::flip_text(&segments, "key-0200")?;
    let name = files::name_of(&log);
    cluster.spawn(0, &[])?;
    until("requests fail with the name of the file", async || {
        let error = replicas::scan_node(&cluster, 0, "default").await.err().context("it serves")?;
        ensure!(format!("{error:#}").contains(&name), "{error:#}");
        Ok(())
    })
    .await?;
    ensure!(cluster.check_ready(0).await.is_err(), "the node is ready");
    scenario.log(format_args!("byte {at} of {name} was inverted, and the node serves nothing"));
    files::flip(&log, at)?;
    cluster.await_healthy().await?;
    let items = replicas::scan_node(&cluster, 0, "default").await?.len();
    ensure!(items == 400, "after restoring the byte there are {items} items");
    scenario.log("with the byte restored, all items exist, without a restart");
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_its_log_continues_only_with_a_new_id() -> anyhow::Result<()> {
    let mut cluster = Cluster::form(ClusterOptions::default()).await?;
    write(&cluster.client()?.table("default"), 10).await?;
    let id = cluster.id_of(1).await?;
    cluster.kill9(1)?;
    for folder in ["raft", "state"] {
        fs::remove_dir_all(cluster.data(1)?.join(folder))?;
    }
    cluster.spawn(1, &[])?;
    until("the node has a new id, and all items", async || {
        ensure!(cluster.id_of(1).await? != id, "it has its old id");
        ensure!(replicas::scan_node(&cluster, 1, "default").await?.len() == 10, "items are missing");
        Ok(())
    })
    .await?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_state_that_was_set_aside_can_be_put_back() -> anyhow::Result<()> {
    let arguments = ["--raft-log-buffer-bytes", "1MiB"].map(String::from).into();
    let mut cluster =
        Cluster::form(ClusterOptions { nodes: 1, arguments, ..ClusterOptions::default() }).await?;
    let table = cluster.client()?.table("default");
    until("the log is purged, so that the state is the only source", async || {
        write(&table, 100).await?;
        ensure!(cluster.metric(0, "trilith_state_flush_seconds_count").await? >= 3, "too few flushes");
        Ok(())
    })
    .await?;
    cluster.stop(0).await?;
    let state = cluster.data(0)?.join("state");
    let set_aside = cluster.data(0)?.join("damaged/state-1");
    let file = files::with_extension(&state, "sst")?.into_iter().next().context("there is no SST file")?;
    let content = fs::read(&file)?;
    fs::remove_file(&file)?;
    cluster.spawn(0, &[])?;
    until("the node gives up", async || {
        ensure!(cluster.log_of(0)?.contains("has no source for its repair"), "it has not decided yet");
        Ok(())
    })
    .await?;
    cluster.kill9(0)?;

    fs::remove_dir_all(&state)?;
    fs::rename(&set_aside, &state)?;
    fs::write(&file, content)?;
    cluster.start(0).await?;
    cluster.await_healthy().await?;
    let items = replicas::scan_node(&cluster, 0, "default").await?.len();
    ensure!(items == 100, "there are {items} items");
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_node_with_a_damaged_state_file_serves_the_rest_and_deletes_nothing() -> anyhow::Result<()> {
    let scenario = Scenario::start("damaged state")?;
    let mut cluster = Cluster::form(ClusterOptions { nodes: 1, ..ClusterOptions::default() }).await?;
    cluster.create_table("other", 1).await?;
    let client = cluster.client()?;
    write(&client.table("default"), 400).await?;
    trilith(&cluster.endpoints(), &["node", "compact", "node-1"]).await?.success()?;
    cluster.stop(0).await?;
    let tables = files::with_extension(&cluster.data(0)?.join("state"), "sst")?;
    let file = tables.first().context("there is no SST file")?;
    let name = files::name_of(file);
    let at = files::flip_in_the_middle(file)?;
    cluster.start(0).await?;
    cluster.await_healthy().await?;

    ensure!(replicas::scan_node(&cluster, 0, "default").await.is_err(), "damaged data was returned");
    // Each watch could block a thread of the node.
    let threads = std::thread::available_parallelism()?.get();
    let watches: Vec<_> =
        (0..threads).map(|_| tokio::spawn(watch_from(client.table("default"), 170))).collect();
    until("the watches are open", async || {
        ensure!(cluster.metric(0, "trilith_watches").await? >= threads as u64, "some are missing");
        Ok(())
    })
    .await?;
    until("the status names the file", async || {
        let status = trilith(&cluster.endpoints(), &["cluster", "status"]).await?.stdout;
        ensure!(status.contains("node-1 has damaged data") && status.contains(&name), "{status}");
        ensure!(cluster.log_of(0)?.contains("no other one can repair it"), "the node has not decided yet");
        Ok(())
    })
    .await?;
    write(&client.table("other"), 10).await?;
    ensure!(replicas::scan_node(&cluster, 0, "other").await?.len() == 10, "the other table is not served");
    scenario.log(format_args!("byte {at} of {name} was inverted, and the other table is served"));

    files::flip(file, at)?;
    until("the damage is gone", async || {
        ensure!(cluster.metric(0, "trilith_replicas_damaged").await? == 0, "replicas are damaged");
        Ok(())
    })
    .await?;
    let items = replicas::scan_node(&cluster, 0, "default").await?.len();
    ensure!(items == 400, "after restoring the byte there are {items} items");
    for watch in watches {
        let items = tokio::time::timeout(TIMEOUT, watch).await???;
        ensure!(items == 230, "a watch has got {items} items");
    }
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-faults"]
async fn two_damaged_replicas_do_not_pass_the_leadership_back_and_forth() -> anyhow::Result<()> {
    /// A damaged leader looks for a successor four times a second.
    const OBSERVED_TIME: Duration = Duration::from_secs(5);

    let scenario = Scenario::start("two damaged replicas")?;
    let mut cluster = Cluster::form(ClusterOptions { partitions: 1, ..ClusterOptions::default() }).await?;
    write(&cluster.client()?.table("default"), 400).await?;
    let partition = cluster.partitions("default").await?[0];
    for name in ["node-1", "node-2"] {
        trilith(&cluster.endpoints(), &["node", "compact", name]).await?.success()?;
    }
    for node in 0..3 {
        cluster.stop(node).await?;
    }
    for node in 0..2 {
        let tables = files::with_extension(&cluster.data(node)?.join("state"), "sst")?;
        files::flip_in_the_middle(tables.first().context("there is no SST file")?)?;
        cluster.spawn(node, &[])?;
    }
    until("both nodes have found their damage", async || {
        let scans = [0, 1].map(|node| replicas::scan_node(&cluster, node, "default"));
        ensure!(join_all(scans).await.iter().all(Result::is_err), "a scan has succeeded");
        for node in 0..2 {
            ensure!(cluster.log_of(node)?.contains("no other one can repair it"), "it has not decided yet");
        }
        Ok(())
    })
    .await?;

    let term = async || anyhow::Ok(cluster.group_at(0, partition).await?.context("no replica")?.term);
    let before = term().await?;
    tokio::time::sleep(OBSERVED_TIME).await;
    let elections = term().await? - before;
    scenario.log(format_args!("{elections} elections in {OBSERVED_TIME:?}"));
    ensure!(elections <= 2, "there were {elections} elections");
    cluster.finish()
}

/// Watches the keys from this item on, and counts the existing items.
async fn watch_from(table: Table, first: usize) -> anyhow::Result<usize> {
    let keys = Keys::Range(format!("{{tag}}key-{first:04}").into(), "{tag}kez".into());
    let options =
        WatchOptions { interests: vec![Interest::new(0, keys)], with_items: true, ..WatchOptions::default() };
    let mut watch = table.with_deadline(TIMEOUT).watch(options);
    let mut items = 0;
    loop {
        let changes = watch.next().await?;
        items = changes.events.len() + if changes.restarted { 0 } else { items };
        if changes.items_sent {
            return Ok(items);
        }
    }
}

/// All items are in one bucket, so that a node does not read its middle at the start.
async fn write(table: &Table, items: usize) -> anyhow::Result<()> {
    for item in 0..items {
        // A larger value would be in a blob file.
        let mut value = vec![0_u8; 4000];
        rand::fill(&mut value[..]);
        table.put(format!("{{tag}}key-{item:04}"), value, PutOptions::default()).await?;
    }
    Ok(())
}

/// Checks that node 0 does not start, and that its log has these phrases.
async fn expect_start_failure(cluster: &mut Cluster, phrases: &[&str]) -> anyhow::Result<()> {
    cluster.spawn(0, &[])?;
    let status = cluster.await_end(0).await?;
    ensure!(!status.success(), "the node exited successfully");
    let log = cluster.log_of(0)?;
    let end: Vec<&str> = log.lines().rev().take(12).collect();
    let end = end.join("\n");
    for phrase in phrases {
        ensure!(end.contains(phrase), "the log does not contain {phrase:?}:\n{end}");
    }
    Ok(())
}
