//! One user cannot take all memory for requests, all read snapshots or all connections.

use std::convert::Infallible;
use std::future::{pending, poll_fn};
use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use e2e::cluster::security::User;
use e2e::http_connection::HttpConnection;
use e2e::metrics::Metrics;
use e2e::{TIMEOUT, until};
use futures::future::{join_all, try_join_all};
use futures::{StreamExt as _, stream};
use prost::Message as _;
use proto::v1::{Failure, GetRequest, PutRequest, Reason, ScanRequest};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tonic::codegen::Service as _;
use tonic::transport::Channel;

use super::{MIB, Node, Protocol};

const PROTOCOLS: [Protocol; 4] = [Protocol::Grpc, Protocol::Rest, Protocol::Redis, Protocol::Text];
/// A node must reject a user before it has this many read snapshots.
const MAX_SNAPSHOTS: usize = 2000;
const PASSWORD: &str = "a-password-that-is-slow-to-check";

#[tokio::test(flavor = "multi_thread")]
async fn an_upload_without_the_right_is_rejected_before_its_body() -> anyhow::Result<()> {
    let mut node = Node::start(&[]).await?;
    for (name, rights) in [
        ("monitor", "--role=metrics"),
        ("reader", "--role=reader"),
        ("neighbour", "--grant=other=read,write"),
    ] {
        let user = node.cluster.create_user(name, &[rights]).await?;
        let mut connection = HttpConnection::open(node.cluster.http_address(0)?).await?;
        let request = user.http_head("PUT /api/v1/tables/default/kv/k", 8 * MIB);
        let (head, body) = timeout(TIMEOUT, connection.exchange(&request)).await??;
        node.record(name, head.starts_with("HTTP/1.1 403").then_some(()).context(body));
    }
    node.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn stalled_uploads_leave_memory_for_another_user() -> anyhow::Result<()> {
    let mut node = Node::start(&[]).await?;
    let attacker = node.writer("eve").await?;
    let bystander = node.writer("ann").await?;
    let mut uploads = JoinSet::new();
    // The smaller uploads take what the large ones leave.
    for (count, bytes) in [(8, 8 * MIB), (16, MIB)] {
        let progress = Arc::new(Notify::new());
        for protocol in PROTOCOLS {
            let (address, data) = incomplete_put(&node, &attacker, protocol, bytes)?;
            for _ in 0..count {
                match protocol {
                    Protocol::Grpc => uploads.spawn(stall_call(address, attacker.clone(), data.clone())),
                    _ => uploads.spawn(stall(address, data.clone(), Arc::clone(&progress))),
                };
            }
        }
        timeout(TIMEOUT, progress.notified()).await.context("the node reads no upload")?;
    }
    // The first puts may overtake some uploads.
    for round in 0..3 {
        let results = join_all(PROTOCOLS.map(|protocol| put(&node, &bystander, protocol))).await;
        for (protocol, result) in PROTOCOLS.into_iter().zip(results) {
            node.record((round, protocol), result);
        }
    }
    while let Some(upload) = uploads.try_join_next() {
        upload?.context("an upload did not reach the node")?;
    }
    node.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_that_arrive_with_their_login_get_the_share_of_their_user() -> anyhow::Result<()> {
    let mut node = Node::start(&[]).await?;
    let attacker = node.writer("eve").await?;
    let monitor = node.cluster.create_user("monitor", &["--role=metrics"]).await?;
    let mut transactions = Vec::new();
    while has_memory_for_anonymous_clients(&node, &monitor).await? {
        let mut connection = node.redis(&attacker, "default").await?;
        connection.run(&["MULTI"]).await?;
        connection.run(&["SET", "k", &"v".repeat(3 * MIB)]).await?;
        transactions.push(connection);
        ensure!(transactions.len() < 100, "open transactions take no memory");
    }
    for (protocol, name) in PROTOCOLS.into_iter().zip(["ann", "bob", "cat", "dan"]) {
        let user = node.cluster.create_user_with_password(name, "writer", PASSWORD).await?;
        let result = put_with_login(&node, &user, protocol).await;
        node.record(protocol, result);
    }
    let user = node.cluster.create_user_with_password("fay", "reader", PASSWORD).await?;
    let client = node.cluster.kv_at(0)?;
    let get = async |_| {
        let request = user.request(GetRequest { key: "missing".into(), ..Default::default() })?;
        anyhow::Ok(client.clone().get(request).await?)
    };
    node.record("many calls", try_join_all((0..50).map(get)).await.map(drop));
    node.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_leaves_read_snapshots_for_another() -> anyhow::Result<()> {
    const TABLES: [&str; 4] = ["first", "second", "third", "fourth"];
    for protocol in [Protocol::Grpc, Protocol::Rest] {
        let mut node = Node::start(&[]).await?;
        let attacker = node.writer("eve").await?;
        let bystander = node.writer("ann").await?;
        for table in TABLES.into_iter().chain(["default"]) {
            node.trilith(&["table", "create", table, "--if-missing"]).await?;
            node.redis(&attacker, table).await?.run(&["MSET", "{k}a", "1", "{k}b", "1", "{k}c", "1"]).await?;
        }
        let mut count = 0;
        for table in TABLES {
            while open_snapshot(&node, &attacker, table, protocol).await? {
                count += 1;
                ensure!(count < MAX_SNAPSHOTS, "read snapshots are not limited");
            }
        }
        let is_open = open_snapshot(&node, &bystander, "default", protocol).await?;
        node.record(protocol, is_open.then_some(()).context(format!("one user took all {count} snapshots")));
        node.finish()?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_leaves_connections_for_another() -> anyhow::Result<()> {
    let node = Node::start(&["--max-connections=16"]).await?;
    let attacker = node.writer("eve").await?;
    let bystander = node.writer("ann").await?;
    let mut connections = Vec::new();
    // The connections that created the users reduce the share, until the node has closed them.
    for _ in 0..12 {
        connections.push(until("the user connects", async || node.redis(&attacker, "default").await).await?);
    }
    // All protocols share the limit, and leave one more connection to this user.
    let _last = until("the user connects with another protocol", async || {
        let mut stream = BufReader::new(TcpStream::connect(node.cluster.text_address(0)?).await?);
        stream.write_all(format!("AUTH|eve|{}\n", attacker.secret).as_bytes()).await?;
        let mut response = String::new();
        stream.read_line(&mut response).await?;
        ensure!(response == "OK\n", "AUTH returned {response}");
        Ok(stream)
    })
    .await?;

    let redis = node.redis(&attacker, "default").await.err().context("Redis serves a further connection")?;
    ensure!(format!("{redis:#}").contains("max number of clients reached"), "{redis:#}");
    let text = node.text(&attacker, "PING\n").await.err().context("text serves a further connection")?;
    ensure!(text.to_string().contains("max_connections"), "{text}");
    ensure!(
        node.rest(&attacker, "PUT", "kv/k", "1").await?.status == 503,
        "REST serves a further connection"
    );
    ensure!(node.rest(&bystander, "GET", "kv/k", "").await?.status == 404, "the rejected put has run");
    // The client keeps its end open, so the node must close the connection.
    let mut rejected = Vec::new();
    for (address, login) in [
        (node.cluster.redis_address(0)?, format!("AUTH eve {}\r\nPING\r\n", attacker.secret)),
        (node.cluster.redis_address(0)?, format!("HELLO 2 AUTH eve {}\r\nPING\r\n", attacker.secret)),
        (node.cluster.text_address(0)?, format!("AUTH|eve|{}\nPING\n", attacker.secret)),
    ] {
        let mut stream = BufReader::new(TcpStream::connect(address).await?);
        stream.write_all(login.as_bytes()).await?;
        let mut responses = String::new();
        while timeout(TIMEOUT, stream.read_line(&mut responses)).await?.is_ok_and(|bytes| bytes > 0) {
            ensure!(!responses.contains("PONG"), "a further connection is served: {responses:?}");
        }
        rejected.push(stream);
    }
    until("another user connects", async || node.redis(&bystander, "default").await).await?;
    for connection in &mut connections {
        connection.run(&["PING"]).await?;
    }
    node.finish()
}

/// A put without its last bytes, and the address for it.
fn incomplete_put(
    node: &Node,
    user: &User,
    protocol: Protocol,
    bytes: usize,
) -> anyhow::Result<(SocketAddr, Bytes)> {
    let User { name, secret } = user;
    let value = "v".repeat(bytes);
    let cluster = &node.cluster;
    let (address, mut data): (_, Vec<u8>) = match protocol {
        Protocol::Grpc => {
            let put =
                PutRequest { key: "k".into(), value: value.into(), ..Default::default() }.encode_to_vec();
            (cluster.endpoint(0)?.parse()?, [&[0], &(put.len() as u32).to_be_bytes()[..], &put].concat())
        }
        Protocol::Rest => {
            (cluster.http_address(0)?, (user.http_head("PUT /api/v1/kv/k", bytes) + &value).into())
        }
        Protocol::Redis => {
            let set = format!("AUTH {name} {secret}\r\n*3\r\n$3\r\nSET\r\n$1\r\nk\r\n${bytes}\r\n{value}");
            (cluster.redis_address(0)?, set.into())
        }
        Protocol::Text => (cluster.text_address(0)?, format!("AUTH|{name}|{secret}\nPUT|k|{value}").into()),
    };
    data.pop();
    Ok((address, data.into()))
}

async fn stall(address: SocketAddr, data: Bytes, progress: Arc<Notify>) -> anyhow::Result<()> {
    let mut stream = TcpStream::connect(address).await?;
    // The node may close the connection.
    let _ = stream.write_all(&data).await;
    progress.notify_one();
    pending().await
}

async fn stall_call(address: SocketAddr, user: User, data: Bytes) -> anyhow::Result<()> {
    let mut channel = Channel::from_shared(format!("http://{address}"))?.connect().await?;
    let body =
        axum::body::Body::from_stream(stream::iter([Ok::<_, Infallible>(data)]).chain(stream::pending()));
    let request = http::Request::post("/trilith.v1.KV/Put").header("authorization", user.authorization());
    poll_fn(|context| channel.poll_ready(context)).await?;
    let _response = channel.call(request.body(tonic::body::Body::new(body))?).await;
    pending().await
}

async fn put(node: &Node, user: &User, protocol: Protocol) -> anyhow::Result<()> {
    let value = "v".repeat(MIB);
    match protocol {
        Protocol::Grpc => {
            let put = PutRequest { key: "k".into(), value: value.into(), ..Default::default() };
            node.cluster.kv_at(0)?.put(user.request(put)?).await?;
        }
        Protocol::Rest => {
            node.rest(user, "PUT", "kv/k", &format!(r#"{{"value":"{value}"}}"#)).await?.with_status(200)?;
        }
        Protocol::Redis => {
            node.redis(user, "default").await?.run(&["SET", "k", &value]).await?;
        }
        Protocol::Text => {
            let response = node.text(user, &format!("PUT|k|{value}\n")).await?;
            ensure!(response == "OK\n", "PUT returned {response}");
        }
    }
    Ok(())
}

/// A large put that does not wait for the response to its login.
async fn put_with_login(node: &Node, user: &User, protocol: Protocol) -> anyhow::Result<()> {
    let (end, expected) = match protocol {
        Protocol::Grpc | Protocol::Rest => return put(node, user, protocol).await,
        Protocol::Redis => ("v\r\n", "+OK\r\n+OK\r\n"),
        Protocol::Text => ("v\n", "OK\nOK\n"),
    };
    let (address, start) = incomplete_put(node, user, protocol, MIB)?;
    let mut stream = BufReader::new(TcpStream::connect(address).await?);
    timeout(TIMEOUT, stream.write_all(&[&start, end.as_bytes()].concat())).await??;
    let mut responses = String::new();
    for _ in expected.lines() {
        timeout(TIMEOUT, stream.read_line(&mut responses)).await??;
    }
    ensure!(responses == expected, "the responses are {responses:?}");
    Ok(())
}

async fn has_memory_for_anonymous_clients(node: &Node, monitor: &User) -> anyhow::Result<bool> {
    let metrics = Metrics::scrape(node.cluster.http_address(0)?, monitor).await?;
    let bytes = |metric| metrics.sum_by(metric, "part")?.remove("requests").context("the pool has no gauge");
    Ok(bytes("trilith_memory_used_bytes")? <= bytes("trilith_memory_budget_bytes")? / 2)
}

/// Reads the first page of a scan. Returns false if the node has no read snapshot for it.
async fn open_snapshot(node: &Node, user: &User, table: &str, protocol: Protocol) -> anyhow::Result<bool> {
    if protocol == Protocol::Rest {
        let request = user.http_head(&format!("GET /api/v1/tables/{table}/kv/range?limit=1&snapshot=300"), 0);
        let mut connection = HttpConnection::open(node.cluster.http_address(0)?).await?;
        let (head, body) = timeout(TIMEOUT, connection.exchange(&request)).await??;
        let is_open = head.starts_with("HTTP/1.1 200");
        ensure!(is_open || body.contains("too-many-snapshots"), "the scan returned {body}");
        return Ok(is_open);
    }
    let scan = ScanRequest { table: table.to_owned(), limit: 1, snapshot_ms: 300_000, ..Default::default() };
    let mut client = node.cluster.kv_at(0)?;
    let request = user.request(scan)?;
    match async { client.scan(request).await?.into_inner().message().await }.await {
        Ok(_) => Ok(true),
        Err(status) if Failure::from_status(&status).reason() == Reason::TooManySnapshots => Ok(false),
        Err(status) => Err(status.into()),
    }
}
