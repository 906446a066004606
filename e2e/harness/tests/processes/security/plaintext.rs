//! Passwords without TLS. The node has its own network namespace, because clients on loopback never need
//! TLS.

use std::net::SocketAddr;

use anyhow::ensure;
use e2e::cluster::security::{Certificates, User};
use e2e::curl::curl;
use e2e::network::Network;
use e2e::redis::Connection;
use e2e::{Cluster, ClusterOptions, TIMEOUT, until};
use proto::v1::GetRequest;
use proto::v1::kv_client::KvClient;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tonic::transport::Endpoint;

const VALUE: &str = "the-value";
const TLS_REQUIRED: &str = "only over TLS";
const PLAIN_PEER_CONNECTIONS: usize = 100;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-faults"]
async fn passwords_without_tls_are_accepted_only_while_the_setting_is_on() -> anyhow::Result<()> {
    let certificates = Certificates::create().await?;
    let arguments = certificates.arguments();
    let network = Network::with_namespaces()?;
    let options = ClusterOptions { nodes: 1, partitions: 1, arguments, network, ..ClusterOptions::default() };
    let mut cluster = Cluster::form(options).await?;
    let user = cluster.create_user("default", &["--role", "reader"]).await?;
    cluster.trilith_as_owner(&["put", "k", VALUE]).await?.exited_with(0)?;
    cluster.set_security("required").await?;
    all_protocols_respond(&cluster, Some(&user), TLS_REQUIRED).await?;

    cluster.trilith_as_owner(&["config", "set", "plaintext_clients", "on"]).await?.exited_with(0)?;
    until("the user can read", async || all_protocols_respond(&cluster, Some(&user), VALUE).await).await?;
    all_protocols_respond(&cluster, None, "authentication is required").await?;
    let guesser = User { secret: "guessed".to_owned(), ..user.clone() };
    all_protocols_respond(&cluster, Some(&guesser), "is wrong").await?;
    for _ in 0..PLAIN_PEER_CONNECTIONS {
        let mut peer = TcpStream::connect(cluster.peer_endpoint(0)?).await?;
        peer.write_all(b"PRI * HTTP/2.0").await?;
        ensure!(!matches!(peer.read(&mut [0]).await, Ok(1..)), "the peer port has responded");
    }
    let lines = cluster.log_of(0)?.matches("connections to the peer port must use TLS").count();
    ensure!((1..PLAIN_PEER_CONNECTIONS / 10).contains(&lines), "the log has {lines} refusals");

    cluster.kill9_all()?;
    cluster.spawn(0, &[])?;
    until("the setting survives a restart", async || {
        all_protocols_respond(&cluster, Some(&user), VALUE).await
    })
    .await?;

    let mut open = Connection::open(cluster.redis_address(0)?).await?;
    open.command(&["AUTH", &user.secret]).await?;
    ensure!(open.command(&["GET", "k"]).await?.bytes()? == VALUE.as_bytes());
    cluster.trilith_as_owner(&["config", "unset", "plaintext_clients"]).await?.exited_with(0)?;
    until("TLS is required", async || all_protocols_respond(&cluster, Some(&user), TLS_REQUIRED).await)
        .await?;
    let reply = open.command(&["GET", "k"]).await?;
    ensure!(reply.to_string().contains("NOAUTH"), "an open connection gets {reply}");
    cluster.finish()
}

/// Reads the key `k` without TLS on each client port. All responses must contain the phrase.
async fn all_protocols_respond(cluster: &Cluster, user: Option<&User>, phrase: &str) -> anyhow::Result<()> {
    for (protocol, response) in [
        ("gRPC", grpc(&cluster.endpoint(0)?, user).await?),
        ("REST", rest(cluster.http_address(0)?, user).await?),
        ("Redis", redis(cluster.redis_address(0)?, user).await?),
        ("Redis Cluster", redis(cluster.redis_cluster_address(0)?, user).await?),
        ("text", text(cluster.text_address(0)?, user).await?),
    ] {
        ensure!(response.contains(phrase), "{protocol} responds without {phrase:?}: {response}");
        ensure!(phrase == VALUE || !response.contains(VALUE), "{protocol} reveals the value: {response}");
    }
    Ok(())
}

async fn grpc(endpoint: &str, user: Option<&User>) -> anyhow::Result<String> {
    let channel = Endpoint::from_shared(format!("http://{endpoint}"))?.timeout(TIMEOUT).connect_lazy();
    let mut request = tonic::Request::new(GetRequest { key: "k".into(), ..GetRequest::default() });
    if let Some(user) = user {
        request.metadata_mut().insert("authorization", user.authorization().parse()?);
    }
    Ok(format!("{:?}", KvClient::new(channel).get(request).await))
}

async fn rest(address: SocketAddr, user: Option<&User>) -> anyhow::Result<String> {
    // curl omits a header without a value.
    let header = format!("authorization:{}", user.map_or_default(User::authorization));
    Ok(curl(&["--header", &header, &format!("http://{address}/api/v1/kv/k")]).await?.text())
}

/// Authenticates without a name, as programs for `requirepass` do.
async fn redis(address: SocketAddr, user: Option<&User>) -> anyhow::Result<String> {
    let mut connection = Connection::open(address).await?;
    let mut replies = Vec::new();
    if let Some(user) = user {
        replies.push(connection.command(&["AUTH", &user.secret]).await?.to_string());
    }
    replies.push(connection.command(&["GET", "k"]).await?.to_string());
    Ok(replies.join("\n"))
}

async fn text(address: SocketAddr, user: Option<&User>) -> anyhow::Result<String> {
    let mut connection = BufReader::new(TcpStream::connect(address).await?);
    let login = user.map(|user| format!("AUTH|{}|{}\n", user.name, user.secret));
    let mut responses = String::new();
    for line in login.as_deref().into_iter().chain(["GET|k\n"]) {
        connection.write_all(line.as_bytes()).await?;
        tokio::time::timeout(TIMEOUT, connection.read_line(&mut responses)).await??;
    }
    Ok(responses)
}
