//! Tests `trilith-node --create`: a cluster that begins with one node, and its Unix sockets.

use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use anyhow::{Context as _, ensure};
use e2e::commands::{run, trilith};
use e2e::{Cluster, ClusterOptions, Scenario, until};
use proto::v1::DescribeTableRequest;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpStream, UnixListener, UnixStream};

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_grows_from_one_node() -> anyhow::Result<()> {
    let scenario = Scenario::start("first node")?;
    let mut cluster = Cluster::start_nodes(ClusterOptions { nodes: 0, ..ClusterOptions::default() }).await?;
    cluster.start_node(None, &["--create"]).await?;
    let endpoint = cluster.endpoint(0)?;
    trilith(&endpoint, &["put", "a", "1"]).await?.success()?;
    let mut text = BufReader::new(TcpStream::connect(cluster.text_address(0)?).await?);
    text.write_all(b"GET|a\n").await?;
    let mut line = String::new();
    text.read_line(&mut line).await?;
    ensure!(line.trim_end() == "OK|1", "the text protocol returns {line:?}");
    until("the node says how others can join", async || {
        let log = cluster.log_of(0)?;
        ensure!(log.contains("--listen-grpc IP:") && log.contains("--listen-peer IP:"), "{log}");
        Ok(())
    })
    .await?;

    let data = cluster.data(0)?.to_owned();
    use_sockets(&data).await?;
    scenario.log("clients use the sockets in the data folder");

    for _ in 0..2 {
        cluster.start_node(None, &["--join", &endpoint]).await?;
    }
    until("the table has three replicas", async || {
        let request = DescribeTableRequest { name: "default".to_owned(), ..DescribeTableRequest::default() };
        let described = cluster.client()?.admin().describe_table(request).await?;
        let replicas = described.table.context("no table")?.replicas;
        let partitions = described.partitions.into_iter().filter_map(|partition| partition.entry);
        let complete = partitions.filter(|partition| partition.replicas.len() == 3).count();
        ensure!(replicas == 3 && complete == 1, "{replicas} replicas, {complete} complete partitions");
        Ok(())
    })
    .await?;
    cluster.await_healthy().await?;
    scenario.log("once three nodes serve, the table gets three replicas");
    use_sockets(cluster.data(1)?).await?;
    scenario.log("a node forwards the requests on its sockets");

    cluster.stop(0).await?;
    ensure!(!data.join("redis.sock").exists(), "a stopped node leaves its socket behind");
    let tables_before = trilith(&cluster.endpoint(1)?, &["table", "list"]).await?.success()?;
    cluster.start_with(0, &["--create"]).await?;
    cluster.await_healthy().await?;
    ensure!(trilith(&endpoint, &["get", "a"]).await?.success()? == "1\n", "the value is lost");
    let tables_after = trilith(&endpoint, &["table", "list"]).await?.success()?;
    ensure!(tables_before == tables_after, "a restart with --create changed the tables:\n{tables_after}");
    scenario.log("with existing data, --create has no effect");
    cluster.finish()
}

async fn use_sockets(data: &Path) -> anyhow::Result<()> {
    for name in ["admin.sock", "redis.sock"] {
        let mode = std::fs::metadata(data.join(name))?.permissions().mode() & 0o777;
        ensure!(mode == 0o600, "other users can access {name}: {mode:o}");
    }
    let admin = format!("unix:{}", data.join("admin.sock").display());
    let value = trilith("127.0.0.1:1", &["-e", &admin, "get", "a"]).await?.success()?;
    ensure!(value == "1\n", "the admin socket returns {value:?}");
    let mut redis = UnixStream::connect(data.join("redis.sock")).await?;
    redis.write_all(b"GET a\r\nQUIT\r\n").await?;
    let mut reply = String::new();
    redis.read_to_string(&mut reply).await?;
    ensure!(reply == "$1\r\n1\r\n+OK\r\n", "the Redis socket returns {reply:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_is_created_only_on_purpose() -> anyhow::Result<()> {
    let scenario = Scenario::start("refused creation")?;
    let folder = tempfile::tempdir()?;
    let data = folder.path().display().to_string();
    let create = async |more: &[&str]| {
        run("trilith-node", &[&["--data", data.as_str(), "--create"], more].concat(), &[]).await
    };
    create(&["--join", "127.0.0.1:1"]).await?.failed_with(1, "remove --create or join")?;
    std::fs::write(folder.path().join("photo.jpg"), "")?;
    create(&[]).await?.failed_with(1, "contains photo.jpg")?;
    ensure!(std::fs::read_dir(folder.path())?.count() == 1, "a refused start has changed the folder");
    scenario.log("--create is refused beside --join and in a folder with other files");

    let long = folder.path().join("x".repeat(120));
    let options = ClusterOptions { nodes: 0, ..ClusterOptions::default() };
    let mut cluster = Cluster::start_nodes(options).await?;
    let node = cluster.start_node(Some(long), &["--create"]).await?;
    trilith(&cluster.endpoint(node)?, &["put", "a", "1"]).await?.success()?;
    let log = cluster.log_of(node)?;
    ensure!(log.matches("the node starts without a socket").count() == 2, "{log}");
    scenario.log("a node whose folder has a long path starts without sockets, and says so");

    let busy = folder.path().join("busy.sock");
    let _other_program = UnixListener::bind(&busy)?;
    let busy = busy.display().to_string();
    let node = cluster.start_node(None, &["--create", "--redis-socket", &busy]).await?;
    trilith(&cluster.endpoint(node)?, &["put", "a", "1"]).await?.success()?;
    let log = cluster.log_of(node)?;
    ensure!(log.contains("another process listens on it"), "{log}");
    scenario.log("a node does not take the socket of another program, and says so");
    cluster.finish()
}
