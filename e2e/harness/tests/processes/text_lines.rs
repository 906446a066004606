//! Tests the text protocol.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use e2e::redis::programs;
use e2e::{Cluster, ClusterOptions, Scenario, TIMEOUT, until};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;

const IDLE_CONNECTIONS: usize = 1000;
/// The writes of a client that continues while a node is killed.
const WRITES: usize = 600;
/// The memory that a node may use for its clients. The limit for connections is 64 MiB in this
/// test, and values are also in memory while they are read from disk or written to a socket.
const MAX_GROWTH_BYTES: u64 = 192 << 20;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-programs"]
async fn netcat_is_a_client() -> anyhow::Result<()> {
    let cluster = Cluster::form(ClusterOptions { nodes: 1, ..ClusterOptions::default() }).await?;
    let port = cluster.text_address(0)?.port().to_string();
    let reply = programs::run("nc", &["-N", "127.0.0.1", &port], b"PUT|a|1\nGET|a\n").await?.success()?;
    ensure!(reply == "OK\nOK|1\n", "{reply}");
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_line_gets_its_reply() -> anyhow::Result<()> {
    let scenario = Scenario::start("text lines")?;
    // The share of one user and protocol is then 64 MiB.
    let arguments = ["--max-connection-bytes", "86MiB"].map(str::to_owned).to_vec();
    let mut cluster = Cluster::form(ClusterOptions { arguments, ..ClusterOptions::default() }).await?;

    all_commands_work(cluster.text_address(0)?, cluster.text_address(1)?).await?;
    scenario.log("all commands work, pipelined and with escapes, on two nodes");
    invalid_lines_are_rejected(cluster.text_address(1)?).await?;
    scenario.log("invalid and oversized lines are rejected, and incomplete lines are not executed");
    an_oversized_range_names_a_split_key(cluster.text_address(2)?).await?;
    scenario.log("the error for an oversized range names the key at which to split it");
    unread_replies_are_bounded(&scenario, &cluster).await?;
    idle_connections_are_cheap(&scenario, &cluster).await?;
    writes_survive_a_killed_node(&scenario, &mut cluster).await?;
    a_shutdown_completes_pending_requests(&mut cluster).await?;
    scenario.log("a node that shuts down completes pending requests");
    cluster.finish()
}

/// All commands of the protocol. Items that one node has written are read from another.
async fn all_commands_work(one: SocketAddr, other: SocketAddr) -> anyhow::Result<()> {
    let commands = "PING\nPUT|greeting|hello\nget|greeting\r\nGET|missing\n\
                PUT|a\\|b|two\\nlines and a \\\\\nBATCH|x1|1|x2|2|x3|3\nRANGE|x1|x3\nDELETE|x1\nDELETE|x1\n";
    let reply = send_lines(one, commands.as_bytes()).await?;
    let expected = "PONG\nOK\nOK|hello\nNOT_FOUND\nOK\nOK\nOK|2\nx1|1\nx2|2\nOK\nNOT_FOUND\n";
    ensure!(reply == expected, "{reply}");
    let reply = send_lines(other, b"GET|a\\|b\nRANGE||b\nPUT|\\x00\\xff|\xff\\r\nGET|\\x00\\xff\n").await?;
    ensure!(reply.starts_with("OK|two\\nlines and a \\\\\nOK|1\na\\|b|two\\nlines"), "{reply}");
    ensure!(reply.ends_with("\nOK\nOK|\u{fffd}\\r\n"), "{reply}");

    let json = br#"PUT|j|{"a":"\"x\""}
PUT|j|{"a":"x\ny"}
PUT|j2|{"a":"x\\ny"}
GET|j
GET|j2
"#;
    let reply = send_lines(one, json).await?;
    let lines: Vec<_> = reply.lines().collect();
    ensure!(lines.get(1).is_some_and(|line| line.starts_with("ERROR|BAD_REQUEST|")), "{reply}");
    let stored = lines.get(3..).unwrap_or_default();
    ensure!(stored == [r#"OK|{"a":"\\"x\\""}"#, r#"OK|{"a":"x\\ny"}"#], "{reply}");

    let flood: Vec<_> = (0..5000).map(|key| format!("PUT|flood{key}|{key}\n")).collect();
    let reply = send_lines(other, flood.concat().as_bytes()).await?;
    ensure!(reply == "OK\n".repeat(5000), "5000 lines: {} replies", reply.lines().count());
    let reply = send_lines(one, b"RANGE|flood|flooe\n").await?;
    ensure!(reply.starts_with("OK|5000\n") && reply.lines().count() == 5001, "items are missing");

    let reply = send_lines(other, b"CLUSTER_STATUS\nCLUSTER_NODES\nCLUSTER_LEADER\n").await?;
    let lines: Vec<_> = reply.lines().collect();
    ensure!(lines.contains(&"nodes_alive|3") && lines.contains(&"OK|3"), "{reply}");
    let nodes = lines.iter().filter(|line| line.contains("|alive|serving|"));
    ensure!(nodes.count() == 3 && reply.contains(&one.to_string()), "{reply}");
    ensure!(lines.last().is_some_and(|leader| leader.starts_with("OK|node-")), "{reply}");
    Ok(())
}

async fn invalid_lines_are_rejected(address: SocketAddr) -> anyhow::Result<()> {
    let reply = send_lines(address, b"FLY|a\nPUT|a\nGET|\\q\nGET|\n\nPING\n").await?;
    let lines: Vec<_> = reply.lines().collect();
    ensure!(lines.iter().filter(|line| line.starts_with("ERROR|BAD_REQUEST|")).count() == 5, "{reply}");
    ensure!(lines.last() == Some(&"PONG"), "{reply}");

    let long = [b"PUT|long|", vec![b'x'; 40 << 20].as_slice(), b"\nPUT|long|short\nGET|long\n"].concat();
    let reply = send_lines(address, &long).await?;
    ensure!(reply.starts_with("ERROR|TOO_LARGE|") && reply.ends_with("\nOK\nOK|short\n"), "{reply}");
    let value = [b"PUT|long|", vec![b'x'; 9 << 20].as_slice(), b"\nPING\n"].concat();
    let reply = send_lines(address, &value).await?;
    ensure!(reply.starts_with("ERROR|TOO_LARGE|the length of the value"), "{reply}");
    ensure!(reply.ends_with("PONG\n"), "{reply}");

    let reply = send_lines(address, b"PUT|before|1\nPUT|junk|\0\x01\x02\nPUT|after|1\n").await?;
    ensure!(reply.starts_with("OK\nERROR|BAD_BYTES|") && reply.lines().count() == 2, "{reply}");
    let reply = send_lines(address, b"\x16\x03\x01\x02\0\x01\0\x01\xfc\x03\x03").await?;
    ensure!(reply.starts_with("ERROR|BAD_BYTES|"), "a TLS handshake got {reply}");
    let reply = send_lines(address, b"GET|after\nPUT|half|of it").await?;
    ensure!(reply.starts_with("NOT_FOUND\nERROR|BAD_REQUEST|"), "{reply}");
    ensure!(send_lines(address, b"GET|half\n").await? == "NOT_FOUND\n", "an incomplete line was executed");
    Ok(())
}

async fn an_oversized_range_names_a_split_key(address: SocketAddr) -> anyhow::Result<()> {
    let value = "v".repeat(3 << 20);
    let commands: Vec<_> = (0..8).map(|key| format!("PUT|large{key}|{value}\n")).collect();
    ensure!(
        send_lines(address, commands.concat().as_bytes()).await? == "OK\n".repeat(8),
        "large values are not accepted"
    );
    let reply = send_lines(address, b"RANGE|large|largf\n").await?;
    let cut = reply.trim_end().rsplit_once(' ').context("no key")?.1;
    ensure!(reply.starts_with("ERROR|RANGE_TOO_LARGE|") && cut == "large5", "{reply}");
    let reply = send_lines(address, format!("RANGE|large|{cut}\nRANGE|{cut}|largf\n").as_bytes()).await?;
    let counts: Vec<_> = reply.lines().filter(|line| line.starts_with("OK")).collect();
    ensure!(counts == ["OK|5", "OK|3"] && reply.lines().count() == 10, "{counts:?}");
    Ok(())
}

/// Clients that request much data and do not read it must not fill the node's memory, or affect
/// other clients.
async fn unread_replies_are_bounded(scenario: &Scenario, cluster: &Cluster) -> anyhow::Result<()> {
    let address = cluster.text_address(0)?;
    let before = cluster.memory_of(0)?;
    let began = std::time::Instant::now();
    let mut clients = Vec::new();
    for _ in 0..20 {
        let mut input = TcpStream::connect(address).await?;
        let asking = tokio::spawn(async move {
            loop {
                if input.write_all(&b"GET|large1\n".repeat(1000)).await.is_err() {
                    return;
                }
            }
        });
        clients.push(asking);
    }
    let mut max_bytes = 0;
    // While all clients start at once, requests may be rejected temporarily.
    until("other clients are served", async || {
        for _ in 0..50 {
            max_bytes = max_bytes.max(cluster.memory_of(0)?);
            let reply = send_lines(address, b"PING\nPUT|meanwhile|1\nGET|meanwhile\n").await?;
            ensure!(reply == "PONG\nOK\nOK|1\n", "another client got {reply}");
        }
        Ok(())
    })
    .await?;
    let is_closed = clients.iter().any(tokio::task::JoinHandle::is_finished);
    // At its memory limit, the node closes clients that have stalled for ten seconds.
    ensure!(!is_closed || began.elapsed().as_secs() >= 10, "a client was closed too early");
    let grown = max_bytes.saturating_sub(before);
    scenario.log(format_args!("20 clients that do not read replies: at most {} MiB more", grown >> 20));
    ensure!(grown < MAX_GROWTH_BYTES, "the node has grown by {} MiB", grown >> 20);
    for asking in clients {
        asking.abort();
    }
    until("the memory of the clients is released", async || {
        ensure!(send_lines(address, b"GET|large1\n").await?.len() > 3 << 20, "the request was rejected");
        Ok(())
    })
    .await
}

async fn idle_connections_are_cheap(scenario: &Scenario, cluster: &Cluster) -> anyhow::Result<()> {
    let address = cluster.text_address(0)?;
    let before = cluster.memory_of(0)?;
    let mut idle = Vec::with_capacity(IDLE_CONNECTIONS);
    for _ in 0..IDLE_CONNECTIONS {
        let mut stream = TcpStream::connect(address).await?;
        stream.write_all(b"PING\n").await?;
        idle.push(stream);
    }
    for stream in &mut idle {
        let mut reply = [0; 5];
        tokio::time::timeout(TIMEOUT, stream.read_exact(&mut reply)).await??;
        ensure!(&reply == b"PONG\n", "an idle connection got {reply:?}");
    }
    let reply = send_lines(address, b"GET|greeting\n").await?;
    ensure!(reply == "OK|hello\n", "another client got {reply}");
    let grown = cluster.memory_of(0)?.saturating_sub(before);
    scenario.log(format_args!(
        "{IDLE_CONNECTIONS} idle connections take {} KiB each",
        (grown >> 10) / IDLE_CONNECTIONS as u64
    ));
    ensure!(grown < 16 << 20, "{IDLE_CONNECTIONS} idle connections take {grown} bytes");
    Ok(())
}

/// Kills a node while a client writes to another one. That node retries the writes, so each must
/// succeed and exist.
async fn writes_survive_a_killed_node(scenario: &Scenario, cluster: &mut Cluster) -> anyhow::Result<()> {
    let address = cluster.text_address(0)?;
    let (output, mut input) = TcpStream::connect(address).await?.into_split();
    let mut output = BufReader::new(output).lines();
    let writing = tokio::spawn(async move {
        for key in 0..WRITES {
            input.write_all(format!("PUT|kill{key}|{key}\n").as_bytes()).await?;
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        anyhow::Ok(())
    });
    let mut replies = Vec::new();
    while let Some(line) = tokio::time::timeout(TIMEOUT, output.next_line()).await?? {
        replies.push(line);
        if replies.len() == WRITES / 4 {
            cluster.kill9(1)?;
        }
    }
    writing.await??;
    ensure!(replies.len() == WRITES, "{} of {WRITES} lines got a reply", replies.len());
    let failed: Vec<_> = replies.iter().filter(|line| *line != "OK").collect();
    ensure!(failed.is_empty(), "{failed:?}");
    let commands = (0..WRITES).map(|key| format!("GET|kill{key}\n")).collect::<Vec<_>>().concat();
    let expected = (0..WRITES).map(|key| format!("OK|{key}\n")).collect::<Vec<_>>().concat();
    until("all acknowledged writes exist", async || {
        let reply = send_lines(address, commands.as_bytes()).await?;
        let lost: Vec<_> = reply.lines().filter(|line| *line == "NOT_FOUND").collect();
        ensure!(reply == expected, "{} writes are lost", lost.len());
        Ok(())
    })
    .await?;
    scenario.log(format_args!("a node was killed: all {WRITES} writes were acknowledged and found"));
    cluster.start(1).await?;
    cluster.await_healthy().await
}

async fn a_shutdown_completes_pending_requests(cluster: &mut Cluster) -> anyhow::Result<()> {
    let mut stream = TcpStream::connect(cluster.text_address(2)?).await?;
    stream.write_all(b"PUT|last|1\n").await?;
    let mut first = [0; 3];
    tokio::time::timeout(TIMEOUT, stream.read_exact(&mut first)).await??;
    let status = cluster.stop(2).await?;
    ensure!(status.success(), "the node exited with {status}");
    let mut rest = Vec::new();
    tokio::time::timeout(TIMEOUT, stream.read_to_end(&mut rest)).await??;
    ensure!(&first == b"OK\n" && rest.is_empty(), "{:?}", rest.escape_ascii().to_string());
    let reply = send_lines(cluster.text_address(0)?, b"GET|last\n").await?;
    ensure!(reply == "OK|1\n", "{reply}");
    Ok(())
}

/// Sends the lines, closes the input, and returns the replies.
async fn send_lines(address: SocketAddr, lines: &[u8]) -> anyhow::Result<String> {
    let (mut output, mut input) = TcpStream::connect(address).await?.into_split();
    let mut replies = Vec::new();
    let exchange =
        async { tokio::join!(async move { input.write_all(lines).await }, output.read_to_end(&mut replies)) };
    // The node may reset the connection after an invalid line. The caller checks the replies before that.
    let _ = tokio::time::timeout(TIMEOUT, exchange).await.context("the connection is still open")?;
    Ok(String::from_utf8_lossy(&replies).into_owned())
}
