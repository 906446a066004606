//! Requests find a way around a broken link. A node that is cut off is not ready, and closes its connections.

use std::net::SocketAddr;

use anyhow::{Context as _, ensure};
use e2e::cluster::security::Certificates;
use e2e::commands::trilith;
use e2e::curl::{curl, curl_with};
use e2e::network::Network;
use e2e::redis::{Connection, Reply};
use e2e::{Cluster, ClusterOptions, TIMEOUT, until};
use proto::v1::MapRequest;
use proto::v1::problem::Kind;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// Conditions of nftables.
const ALL_PACKETS: &str = "";
const FULL_PACKETS: &str = "meta length gt 1400";
const PEER_PORT: &str = "tcp dport 7401";
const NEW_CONNECTIONS: &str = "tcp dport 7401 tcp flags == syn";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-faults"]
async fn a_third_node_relays_around_a_broken_link() -> anyhow::Result<()> {
    let certificates = Certificates::create().await?;
    let cluster = form(certificates.arguments()).await?;
    refuse_plain_caller(&cluster).await?;
    // New connections come first: there are none yet for forwarded operations and published messages.
    for (filter, directions) in [(NEW_CONNECTIONS, 1), (ALL_PACKETS, 1), (ALL_PACKETS, 2), (FULL_PACKETS, 2)]
    {
        let leader = leader(&cluster).await?;
        let follower = (leader + 1) % 3;
        let paths = [(follower, leader), (leader, follower)];
        let block = cluster.block(&paths[..directions], filter)?;
        for (from, to) in paths {
            until("the node writes", async || write(&cluster, from).await).await?;
            until("a message arrives", async || publish(&cluster, from, to).await).await?;
        }
        let link = format!("node-{} to node-{}", follower + 1, leader + 1);
        until("the link is reported", async || {
            let status = trilith(&cluster.endpoint(follower)?, &["cluster", "status"]).await?.stdout;
            ensure!(status.contains(&link), "{status}");
            Ok(())
        })
        .await?;
        // This needs the map and Raft messages on all nodes.
        cluster.create_table(&format!("table-{}-{directions}", filter.len()), 1).await?;
        cluster.await_healthy().await?;
        block.end()?;
        until("the direct path is used again", async || {
            let problems = cluster.status_of(follower).await?.problems;
            ensure!(problems.iter().all(|problem| problem.kind() != Kind::BrokenLink), "{problems:?}");
            Ok(())
        })
        .await?;
    }
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-faults"]
async fn a_leader_whose_peer_port_is_blocked_gives_way() -> anyhow::Result<()> {
    let cluster = form(Vec::new()).await?;
    for filter in [NEW_CONNECTIONS, PEER_PORT] {
        let leader = leader(&cluster).await?;
        let others = [(leader + 1) % 3, (leader + 2) % 3];
        let block = cluster.block(&others.map(|other| (other, leader)), filter)?;
        // Only one of them has clients at first.
        for other in others {
            until("the other node writes", async || write(&cluster, other).await).await?;
            cluster.check_ready(other).await?;
        }
        await_not_ready(&cluster, leader, "peer port").await?;
        block.end()?;
        cluster.await_healthy().await?;
    }
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-faults"]
async fn a_node_that_is_cut_off_is_not_ready_and_closes_its_connections() -> anyhow::Result<()> {
    let cluster = form(Vec::new()).await?;
    until("the node writes", async || write(&cluster, 0).await).await?;
    until("its replica has the key", async || read_stale(&cluster).await).await?;
    await_grpc_health(&cluster, true).await?;
    let redis = cluster.redis_address(0)?;
    let clients = [
        send(redis, "SUBSCRIBE news\r\n").await?,
        send(redis, "BRPOP jobs 0\r\n").await?,
        send(cluster.text_address(0)?, "GET|key\n").await?,
        send(cluster.http_address(0)?, "GET /api/v1/watch HTTP/1.1\r\nHost: localhost\r\n\r\n").await?,
    ];
    let mut maps = cluster.admin_at(0)?.map(MapRequest { watch: true }).await?.into_inner();
    let mut elsewhere = Connection::open(cluster.redis_address(1)?).await?;

    let block = cluster.block(&[(0, 1), (0, 2), (1, 0), (2, 0)], ALL_PACKETS)?;
    await_not_ready(&cluster, 0, "no majority").await?;
    await_grpc_health(&cluster, false).await?;
    for (client, expected) in clients.into_iter().zip(["subscribe", "", "value", "200 OK"]) {
        let received = read_until_closed(client).await?;
        ensure!(received.contains(expected) && !received.starts_with('-'), "{received}");
    }
    timeout(TIMEOUT, async { while let Ok(Some(_)) = maps.message().await {} }).await?;
    read_until_closed(send(redis, "SUBSCRIBE news\r\n").await?).await?;

    read_stale(&cluster).await?;
    let nodes = trilith(&cluster.endpoint(0)?, &["cluster", "nodes"]).await?.stdout;
    ensure!(nodes.contains("node-3"), "{nodes}");
    curl(&[&format!("http://{}/api/v1/cluster/status", cluster.http_address(0)?)]).await?.with_status(200)?;
    cluster.check_ready(1).await?;
    elsewhere.command(&["PING"]).await?;

    block.end()?;
    cluster.await_healthy().await?;
    await_grpc_health(&cluster, true).await?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-faults"]
async fn a_node_that_starts_alone_is_not_ready() -> anyhow::Result<()> {
    let mut cluster = form(Vec::new()).await?;
    cluster.kill9_all()?;
    cluster.start(0).await?;
    ensure!(cluster.check_ready(0).await.is_err(), "the node is ready");
    read_until_closed(send(cluster.redis_address(0)?, "SUBSCRIBE news\r\n").await?).await?;
    await_not_ready(&cluster, 0, "metadata leader").await?;
    cluster.start(1).await?;
    cluster.await_health(2).await?;
    cluster.finish()
}

/// Three nodes with one partition, whose leader changes only after a fault.
async fn form(mut arguments: Vec<String>) -> anyhow::Result<Cluster> {
    arguments.extend(["--rebalance=manual", "--hibernate-after=1h"].map(str::to_owned));
    let network = Network::with_namespaces()?;
    let cluster =
        Cluster::form(ClusterOptions { partitions: 1, arguments, network, ..ClusterOptions::default() })
            .await?;
    cluster.await_meta_voters().await?;
    Ok(cluster)
}

/// A node with a certificate relays nothing for a caller without one.
async fn refuse_plain_caller(cluster: &Cluster) -> anyhow::Result<()> {
    let id = cluster.status_of(0).await?.cluster;
    let target = cluster.peer_endpoint(1)?;
    let length = u16::try_from(target.len())?.to_be_bytes();
    let mut stream = TcpStream::connect(cluster.peer_endpoint(0)?).await?;
    stream.write_all(&[&b"trrelay\x01"[..], &id, &length, target.as_bytes()].concat()).await?;
    ensure!(read_until_closed(stream).await?.is_empty(), "the connection was relayed");
    Ok(())
}

async fn leader(cluster: &Cluster) -> anyhow::Result<usize> {
    cluster.leader_of(cluster.partition_of("default", b"key").await?).await
}

async fn write(cluster: &Cluster, node: usize) -> anyhow::Result<()> {
    let reply = Connection::open(cluster.redis_address(node)?)
        .await?
        .command(&["SET", "key", &"value".repeat(1_000)])
        .await?;
    ensure!(reply == Reply::Simple("OK".to_owned()), "{reply}");
    Ok(())
}

async fn publish(cluster: &Cluster, from: usize, to: usize) -> anyhow::Result<()> {
    let channel = format!("channel-{to}");
    let mut subscriber = Connection::open(cluster.redis_address(to)?).await?;
    subscriber.command(&["SUBSCRIBE", &channel]).await?;
    let reply =
        Connection::open(cluster.redis_address(from)?).await?.command(&["PUBLISH", &channel, "a"]).await?;
    ensure!(reply.integer()? > 0, "the message had no receiver");
    subscriber.reply().await.map(drop)
}

async fn read_stale(cluster: &Cluster) -> anyhow::Result<()> {
    let value = trilith(&cluster.endpoint(0)?, &["get", "--stale", "key"]).await?.success()?;
    ensure!(value.starts_with("value"), "{value}");
    let url = format!("http://{}/api/v1/kv/key?stale=true", cluster.http_address(0)?);
    curl(&[&url]).await?.with_status(200).map(drop)
}

async fn send(address: SocketAddr, request: &str) -> anyhow::Result<TcpStream> {
    let mut stream = TcpStream::connect(address).await?;
    stream.write_all(request.as_bytes()).await?;
    Ok(stream)
}

async fn read_until_closed(mut stream: TcpStream) -> anyhow::Result<String> {
    let mut received = Vec::new();
    // A reset closes it too.
    let _ = timeout(TIMEOUT, stream.read_to_end(&mut received)).await.context("the connection stays open")?;
    Ok(String::from_utf8_lossy(&received).into_owned())
}

async fn await_not_ready(cluster: &Cluster, node: usize, reason: &str) -> anyhow::Result<()> {
    until("the node is not ready", async || {
        let why = format!("{:#}", cluster.check_ready(node).await.err().context("it is ready")?);
        ensure!(why.contains(reason), "{why}");
        Ok(())
    })
    .await
}

async fn await_grpc_health(cluster: &Cluster, is_serving: bool) -> anyhow::Result<()> {
    let url = format!("http://{}/grpc.health.v1.Health/Check", cluster.endpoint(0)?);
    let arguments = [
        "--http2-prior-knowledge",
        "--header",
        "content-type: application/grpc",
        "--data-binary",
        "@-",
        &url,
    ];
    // The prefix of a message, and its field `status`.
    let expected = [0, 0, 0, 0, 2, 8, if is_serving { 1 } else { 2 }];
    until("the gRPC health follows", async || {
        let body = curl_with(&arguments, &[0; 5]).await?.body;
        ensure!(body.starts_with(&expected), "{body:?}");
        Ok(())
    })
    .await
}
