//! Searches all data folders for keys and values, with and without encryption.

use std::path::Path;

use anyhow::{Context as _, ensure};
use e2e::index_model::index;
use e2e::{Cluster, ClusterOptions, Scenario, TIMEOUT};
use proto::v1::{CreateTableRequest, IndexType};
use trilith_client::{Client, PutOptions};

const TABLE: &str = "marked";
const ITEMS: usize = 500;
const KEY: &str = "marked-key-4b1c";
const VALUE: &str = "marked-value-9e07";
const FIRST: &str = "rT0sVQ8nq1u5b1xJmY3cQK7hD2eWf6oZ";
const SECOND: &str = "Zk4LwB9aXe2GvN8yPq6HsU1dJt7RmC3f";

#[tokio::test(flavor = "multi_thread")]
async fn encrypted_data_folders_have_no_readable_data() -> anyhow::Result<()> {
    let scenario = Scenario::start("encryption")?;
    let folder = tempfile::tempdir()?;
    let key = folder.path().join("key");
    std::fs::write(&key, FIRST)?;
    // Otherwise the search would prove nothing.
    let mut readable = cluster_with_items(Vec::new()).await?;
    // A node flushes its state when it stops.
    readable.stop(0).await?;
    readable.kill9_all()?;
    let found = search(&readable).await?;
    ensure!(found.contains("/raft/") && found.contains("/state/"), "without encryption, only: {found}");
    readable.finish()?;
    scenario.log("without encryption, keys and values are readable");

    let arguments = vec!["--encryption-key".to_owned(), key.display().to_string()];
    let mut cluster = cluster_with_items(arguments).await?;
    write_all_kinds_of_files(&mut cluster, &key).await?;
    check_items(&cluster.client()?).await?;
    cluster.kill9_all()?;
    let found = search(&cluster).await?;
    ensure!(found.is_empty(), "these files have readable data: {found}");
    scenario.log("with encryption, no file has a readable key or value");
    cluster.finish()
}

async fn cluster_with_items(mut arguments: Vec<String>) -> anyhow::Result<Cluster> {
    arguments.extend(["--compression", "none"].map(str::to_owned));
    let options = ClusterOptions { partitions: 0, arguments, ..ClusterOptions::default() };
    let cluster = Cluster::form(options).await?;
    create_items(&cluster.client()?).await?;
    Ok(cluster)
}

/// Replaces the key, restarts and kills nodes, and moves replicas to a new one.
async fn write_all_kinds_of_files(cluster: &mut Cluster, key: &Path) -> anyhow::Result<()> {
    for keys in [format!("{SECOND}\n{FIRST}"), SECOND.to_owned()] {
        cluster.stop(0).await?;
        std::fs::write(key, keys)?;
        cluster.start(0).await?;
        cluster.await_healthy().await?;
    }
    // The other nodes still have the data keys that the first key protects.
    std::fs::write(key, format!("{SECOND}\n{FIRST}"))?;
    cluster.kill9(1)?;
    cluster.start(1).await?;
    cluster.await_healthy().await?;
    cluster.add_node().await?;
    cluster.drain("node-1").await
}

/// The files with readable keys or values.
async fn search(cluster: &Cluster) -> anyhow::Result<String> {
    let mut search = ["-rlF", "--devices=skip", "-e", KEY, "-e", VALUE].map(str::to_owned).to_vec();
    for node in 0..cluster.node_count() {
        search.push(cluster.data(node)?.display().to_string());
    }
    let output = tokio::process::Command::new("grep").args(&search).output().await?;
    // Status 1: there is no match.
    ensure!(output.status.code().is_some_and(|code| code < 2), "grep: {output:?}");
    Ok(String::from_utf8(output.stdout)?)
}

async fn create_items(client: &Client) -> anyhow::Result<()> {
    let request = CreateTableRequest {
        name: TABLE.to_owned(),
        partitions: 2,
        replicas: 3,
        wait: true,
        indexes: vec![index("name", "$.name", IndexType::String)],
        ..CreateTableRequest::default()
    };
    client.admin().with_deadline(TIMEOUT).create_table(request).await?;
    let table = client.table(TABLE).with_deadline(TIMEOUT);
    for item in 0..ITEMS {
        table.put(format!("{KEY}-{item}"), value(item), PutOptions::default()).await?;
    }
    Ok(())
}

async fn check_items(client: &Client) -> anyhow::Result<()> {
    let table = client.table(TABLE).with_deadline(TIMEOUT);
    for item in 0..ITEMS {
        let found =
            table.get(format!("{KEY}-{item}")).await?.with_context(|| format!("item {item} is lost"))?;
        ensure!(found.value == value(item), "item {item} is {:?}", found.value);
    }
    Ok(())
}

fn value(item: usize) -> String {
    format!(r#"{{"name":"{VALUE}-{item}"}}"#)
}
