//! Tests that invalid command lines are rejected.

use e2e::commands::{CommandResult, run, trilith};
use e2e::{Cluster, ClusterOptions, Scenario};

#[tokio::test(flavor = "multi_thread")]
async fn invalid_command_lines_are_rejected() -> anyhow::Result<()> {
    let scenario = Scenario::start("bad command lines")?;
    let cluster = Cluster::form(ClusterOptions { nodes: 1, ..ClusterOptions::default() }).await?;
    let endpoints = cluster.endpoints();
    let expect_error = async |arguments: &[&str], status: i32, phrase: &str| {
        trilith(&endpoints, arguments).await?.failed_with(status, phrase)
    };
    expect_error(&["get"], 2, "Usage: trilith get <KEY>").await?;
    expect_error(&["scna"], 2, "scan").await?;
    expect_error(&["put", "k", "v", "--ttl", "soon"], 2, "--ttl").await?;
    expect_error(&["put", "k", "v", "--if-absent", "--if-exists"], 2, "cannot be used with").await?;
    expect_error(&["put", "", "v"], 1, "must not be empty").await?;
    expect_error(&["get", &"k".repeat(4097)], 1, "4097; the limit is 4096").await?;
    expect_error(&["get", "k", "-t", "nowhere"], 1, "trilith table create").await?;
    expect_error(&["scan", "--cursor", "bm9uc2Vuc2U="], 2, "cursor").await?;
    expect_error(&["get", "k", "-e", "nonsense"], 2, "HOST:PORT").await?;
    expect_error(&["get", "k", "-e", "127.0.0.1:1"], 1, "trilith dev").await?;
    for other in [cluster.http_address(0)?, cluster.redis_address(0)?, cluster.text_address(0)?] {
        let message = format!("{other} does not speak gRPC; the gRPC port is 7400 by default");
        expect_error(&["get", "k", "-e", &other.to_string()], 2, &message).await?;
    }
    expect_error(&["table", "create", "default"], 1, "default").await?;
    expect_error(&["node", "drain", "unknown"], 3, "there is no node").await?;
    scenario.log("`trilith` rejects invalid command lines with a reason");

    let node = async |arguments: &[&str]| run("trilith-node", arguments, &[]).await;
    let folder = tempfile::tempdir()?;
    let data = folder.path().display().to_string();
    let expect_node_error = |done: CommandResult, status: i32, phrase: &str| done.failed_with(status, phrase);
    expect_node_error(node(&[]).await?, 1, "no data folder is configured")?;
    expect_node_error(node(&["--data", &data, "--listen-grpc", "everywhere"]).await?, 2, "IP:PORT")?;
    expect_node_error(
        node(&["--data", &data, "--heartbeat-interval", "5s"]).await?,
        1,
        "election_timeout_min",
    )?;
    let taken = ["--data", &data, "--listen-grpc", &cluster.endpoint(0)?];
    expect_node_error(node(&taken).await?, 1, "cannot listen on")?;
    let held = cluster.data(0)?.display().to_string();
    let free = [
        "--data",
        &held,
        "--listen-grpc=127.0.0.1:0",
        "--listen-peer=127.0.0.1:0",
        "--listen-http=127.0.0.1:0",
    ];
    expect_node_error(node(&free).await?, 1, "in use by another node process")?;
    scenario.log("`trilith-node` rejects invalid command lines with a reason");
    cluster.finish()
}
