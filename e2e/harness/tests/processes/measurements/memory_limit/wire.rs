//! Clients that send an attack, read no response, and keep their connections open.

use std::convert::Infallible;
use std::future::{pending, poll_fn};

use bytes::Bytes;
use e2e::Cluster;
use e2e::cluster::ask::channel;
use e2e::cluster::security::User;
use futures::{FutureExt as _, StreamExt as _, stream};
use tokio::io::{AsyncWriteExt as _, Interest};
use tokio::net::{TcpSocket, TcpStream, UnixStream};
use tokio::task::JoinSet;
use tokio_util::either::Either;
use tonic::body::Body;
use tonic::codegen::Service as _;
use tonic::transport::{Channel, Endpoint};

use super::attacks::{Attack, Input, Port};

pub type Socket = Either<TcpStream, UnixStream>;

/// Starts a task for each connection to the first node. A task ends only if it cannot connect.
pub fn start(attack: &Attack, cluster: &Cluster, user: &User) -> anyhow::Result<JoinSet<anyhow::Result<()>>> {
    let address = address(cluster, 0, &attack.port)?;
    let input = (attack.input)(user);
    Ok((0..attack.connections).map(|_| send(address.clone(), input.clone())).collect())
}

pub fn address(cluster: &Cluster, node: usize, port: &Port) -> anyhow::Result<String> {
    Ok(match port {
        Port::Grpc => cluster.endpoint(node)?,
        Port::Peer => cluster.peer_endpoint(node)?,
        Port::Http => cluster.http_address(node)?.to_string(),
        Port::Redis => cluster.redis_address(node)?.to_string(),
        Port::RedisCluster => cluster.redis_cluster_address(node)?.to_string(),
        Port::Text => cluster.text_address(node)?.to_string(),
        Port::AdminSocket => cluster.admin_socket(node)?,
        Port::RedisSocket => format!("unix:{}", cluster.data(node)?.join("redis.sock").display()),
    })
}

async fn send(address: String, input: Input) -> anyhow::Result<()> {
    match input {
        Input::Raw(bytes) => {
            let mut socket = open_socket(&address).await?;
            // Fails if the node closes the connection.
            let _ = socket.write_all(&bytes).await;
            pending().await
        }
        Input::Call { method, authorization, data } => {
            let mut channel = open_channel(&address).await?;
            let _response = call(&mut channel, method, &authorization, data).await;
            pending().await
        }
    }
}

pub async fn open_socket(address: &str) -> anyhow::Result<Socket> {
    if let Some(path) = address.strip_prefix("unix:") {
        return Ok(Either::Right(UnixStream::connect(path).await?));
    }
    let socket = TcpSocket::new_v4()?;
    socket.set_recv_buffer_size(4 << 10)?;
    Ok(Either::Left(socket.connect(address.parse()?).await?))
}

/// Whether the node has closed the connection. It reads nothing.
pub fn is_closed(socket: &Socket) -> bool {
    let readiness = match socket {
        Either::Left(stream) => stream.ready(Interest::READABLE).now_or_never(),
        Either::Right(stream) => stream.ready(Interest::READABLE).now_or_never(),
    };
    readiness.is_some_and(|result| result.map_or(true, |ready| ready.is_read_closed()))
}

pub async fn open_channel(address: &str) -> anyhow::Result<Channel> {
    if address.starts_with("unix:") {
        return channel(address);
    }
    Ok(Endpoint::from_shared(format!("http://{address}"))?
        .initial_stream_window_size(1 << 10)
        .connect()
        .await?)
}

/// Makes a call with an HTTP/2 library, because large requests must obey flow control.
pub async fn call(
    channel: &mut Channel,
    method: &str,
    authorization: &str,
    data: Bytes,
) -> anyhow::Result<http::Response<Body>> {
    let stays_open = matches!(method, "KV/Stream" | "KV/Watch");
    let data = stream::iter([Ok::<_, Infallible>(data)]).chain(stream::pending().take(stays_open.into()));
    let request = http::Request::post(format!("/trilith.v1.{method}")).header("authorization", authorization);
    let request = request.body(Body::new(axum::body::Body::from_stream(data)))?;
    poll_fn(|context| channel.poll_ready(context)).await?;
    Ok(channel.call(request).await?)
}

/// A gRPC message with its prefix.
pub fn message(bytes: &[u8]) -> Vec<u8> {
    [&[0], &(bytes.len() as u32).to_be_bytes()[..], bytes].concat()
}

/// An HTTP/2 connection that opens streams without a body, whatever limit the node announces.
pub fn open_streams(path: &str, authorization: &str, count: u32) -> Input {
    let frame = |kind: u8, flags: u8, stream: u32, payload: &[u8]| {
        [&(payload.len() as u32).to_be_bytes()[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
    };
    // HPACK: POST, http, and two headers that the later streams refer to.
    let literal = |name: u8, value: &str| [&[0x40 | name, value.len() as u8], value.as_bytes()].concat();
    let first = [vec![0x83, 0x86], literal(4, path), literal(23, authorization)].concat();
    let mut bytes =
        [b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(), frame(4, 0, 0, &[]), frame(1, 4, 1, &first)].concat();
    bytes.extend((1..count).flat_map(|stream| frame(1, 4, 2 * stream + 1, &[0x83, 0x86, 0xbf, 0xbe])));
    Input::Raw(bytes.into())
}
