//! Opens many hostile connections, while a user works.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use e2e::cluster::security::Certificates;
use e2e::{Cluster, ClusterOptions, Scenario, limit};
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use tokio::io::{AsyncWriteExt as _, copy, sink};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::{Instant, interval, sleep, timeout};
use tokio_util::sync::CancellationToken;
use trilith_client::{Options, PutOptions, Table};

use crate::redis_bad_input::crowds;

const MAX_CONNECTIONS: usize = 10_000;
const SILENT_CONNECTIONS: usize = 4_000;
/// The number of connections that send the same. With the silent ones, they reach the limit.
const CONNECTIONS_PER_INPUT: usize = 1_500;
/// The number of connections that are opened at once.
const CONCURRENT_OPENS: usize = 64;
/// A node may stop reading. Then the rest is not sent.
const SEND_TIMEOUT: Duration = Duration::from_secs(1);
const MEASUREMENT_TIME: Duration = Duration::from_secs(4);

const FLOOD_CONNECTIONS: usize = 400;
/// The preface and empty settings, and an empty frame that servers must ignore.
const HTTP2_GREETING: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
const UNKNOWN_FRAME: &[u8] = b"\0\0\0\x20\0\0\0\0\0";
const MAX_LATENCY_IN_FLOOD: Duration = Duration::from_millis(500);

const MAX_GROWTH_BYTES: u64 = 256 << 20;
/// The attackers share the processors of this machine with the node.
const MAX_DELAY: Duration = Duration::from_millis(30);

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-load"]
async fn connections_before_login_disturb_no_user() -> anyhow::Result<()> {
    let scenario = Scenario::start("hostile connections")?;
    crowds::raise_limit(&scenario)?;
    let certificates = Certificates::create().await?;
    let limit = vec!["--max-connections".to_owned(), MAX_CONNECTIONS.to_string()];
    let arguments = [certificates.arguments(), limit].concat();
    let options = ClusterOptions { nodes: 1, partitions: 1, arguments, ..ClusterOptions::default() };
    let mut cluster = Cluster::form(options).await?;
    let user = cluster.create_user("ann", &["--role", "writer"]).await?;
    cluster.set_security("required").await?;
    let options = user.options(&certificates.client_ca());
    let client = cluster.client_with(options.clone())?;
    let table = client.table("default");
    table.put("k", "1", PutOptions::default()).await?;

    let undisturbed = async {
        sleep(MEASUREMENT_TIME).await;
        anyhow::Ok(())
    };
    let (before, ()) = p99_during(&table, undisturbed).await?;
    let memory = cluster.memory_of(0)?;
    let (during, max_memory) = p99_during(&table, attack(&cluster, options)).await?;
    let growth = max_memory.saturating_sub(memory);
    scenario.log(format_args!("p99 {before:?}, then {during:?}; the node grew by {} MiB", growth >> 20));
    ensure!(growth <= MAX_GROWTH_BYTES, "the node grew by {} MiB", growth >> 20);
    limit::check("the p99 of the user", during, 3 * before + MAX_DELAY)?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-load"]
async fn floods_of_cheap_input_with_much_work_stop_no_user() -> anyhow::Result<()> {
    let scenario = Scenario::start("hostile floods")?;
    crowds::raise_limit(&scenario)?;
    let certificates = Certificates::create().await?;
    let arguments = [certificates.arguments(), vec!["--worker-threads=1".to_owned()]].concat();
    let options = ClusterOptions { nodes: 1, partitions: 1, arguments, ..ClusterOptions::default() };
    let mut cluster = Cluster::form(options).await?;
    let user = cluster.create_user("ann", &["--role", "writer"]).await?;
    let table = cluster.client_with(user.options(&certificates.client_ca()))?.table("default");
    let grpc = cluster.endpoint(0)?.parse()?;
    for (name, address, greeting, input) in [
        (
            "metrics",
            cluster.http_address(0)?,
            &b""[..],
            &b"GET /metrics HTTP/1.1\r\nhost: localhost\r\n\r\n"[..],
        ),
        ("COMMAND", cluster.redis_address(0)?, b"", b"COMMAND\r\n"),
        ("frames without a login", grpc, HTTP2_GREETING, UNKNOWN_FRAME),
    ] {
        if address == grpc {
            cluster.set_security("required").await?;
        }
        let connections = open(address, FLOOD_CONNECTIONS, greeting).await?;
        let (p99, ()) = p99_during(&table, flood(connections, input)).await?;
        scenario.log(format_args!("the p99 beside {name} is {p99:.1?}"));
        limit::check("the p99 of the user", p99, MAX_LATENCY_IN_FLOOD)?;
    }
    cluster.finish()
}

/// Repeats an input on all connections, and reads the responses.
async fn flood(connections: Vec<TcpStream>, input: &[u8]) -> anyhow::Result<()> {
    let mut tasks = JoinSet::new();
    for connection in connections {
        let (mut reader, mut writer) = connection.into_split();
        let inputs = input.repeat(1_000);
        tasks.spawn(async move { drop(copy(&mut reader, &mut sink()).await) });
        tasks.spawn(async move { while writer.write_all(&inputs).await.is_ok() {} });
    }
    ensure!(timeout(MEASUREMENT_TIME, tasks.join_next()).await.is_err(), "the node has closed a connection");
    Ok(())
}

/// Opens all connections, and keeps most of them busy. Meanwhile, another user logs in. Returns the
/// maximum memory of the node.
async fn attack(cluster: &Cluster, newcomer: Options) -> anyhow::Result<u64> {
    let http = cluster.http_address(0)?;
    let redis = cluster.redis_address(0)?;
    let text = cluster.text_address(0)?;
    // The first part of a ClientHello of 512 bytes.
    let handshake = [&[0x16, 3, 1, 2, 0, 1, 0, 1, 0xfc, 3, 3][..], &[0; 200]].concat();
    let headers = format!("GET /api/v1/kv/k HTTP/1.1\r\nHost: localhost\r\nX-Long: {}", "x".repeat(30 << 10));
    let token = format!("AUTH|ann|{}", "x".repeat(1 << 20));
    let slow = b"*3\r\n$4\r\nAUTH\r\n$3\r\nann\r\n$1000\r\n".to_vec();
    let silent = open(cluster.endpoint(0)?.parse()?, SILENT_CONNECTIONS, b"").await?;
    let mut busy = Vec::new();
    for (address, input) in
        [(http, handshake), (http, headers.into_bytes()), (text, token.into_bytes()), (redis, slow)]
    {
        busy.extend(open(address, CONNECTIONS_PER_INPUT, &input).await?);
    }
    ensure!(silent.len() + busy.len() == MAX_CONNECTIONS, "there are too few connections");

    let client = cluster.client_with(newcomer)?;
    let item = client.table("default").with_deadline(limit::timeout(Duration::from_secs(2))).get("k").await;
    ensure!(item.context("a new client has no access")?.is_some(), "a new client does not find the item");

    let end = Instant::now() + MEASUREMENT_TIME;
    let mut ticks = interval(Duration::from_millis(10));
    let mut max_memory = cluster.memory_of(0)?;
    // Each connection sends a byte about once a second.
    for connections in busy.chunks(60).cycle() {
        if ticks.tick().await >= end {
            break;
        }
        for connection in connections {
            // The node has closed some of them.
            let _ = connection.try_write(b"x");
        }
        max_memory = max_memory.max(cluster.memory_of(0)?);
    }
    Ok(max_memory)
}

/// Opens connections that send this input.
async fn open(address: SocketAddr, count: usize, input: &[u8]) -> anyhow::Result<Vec<TcpStream>> {
    let connections = stream::iter(0..count).map(|_| async move {
        let mut connection = TcpStream::connect(address).await?;
        // Fails if the node closes the connection first.
        let _ = timeout(SEND_TIMEOUT, connection.write_all(input)).await;
        anyhow::Ok(connection)
    });
    connections.buffer_unordered(CONCURRENT_OPENS).try_collect().await
}

/// Writes and reads an item again and again while `work` runs. Returns the p99, and the result of the
/// work.
async fn p99_during<T>(
    table: &Table,
    work: impl Future<Output = anyhow::Result<T>>,
) -> anyhow::Result<(Duration, T)> {
    let table = table.clone();
    let stop = CancellationToken::new();
    let stopped = stop.clone();
    let requests = tokio::spawn(async move {
        let mut latencies = Vec::new();
        while !stopped.is_cancelled() {
            let start = Instant::now();
            table.put("k", "1", PutOptions::default()).await?;
            table.get("k").await?;
            latencies.push(start.elapsed());
        }
        latencies.sort_unstable();
        anyhow::Ok(latencies)
    });
    let result = work.await;
    stop.cancel();
    let latencies = requests.await??;
    let p99 = latencies.get(latencies.len() * 99 / 100).context("there was no request")?;
    Ok((*p99, result?))
}
