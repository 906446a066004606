//! Clients that send an attack, read no response, and keep their connections open.

use std::convert::Infallible;
use std::future::{pending, poll_fn};

use bytes::Bytes;
use e2e::Cluster;
use e2e::cluster::ask::channel;
use e2e::cluster::security::User;
use futures::{StreamExt as _, stream};
use tokio::io::{AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpSocket, UnixStream};
use tokio::task::JoinSet;
use tonic::codegen::Service as _;
use tonic::transport::Endpoint;

use super::attacks::{Attack, Input, Port};

/// Starts a task for each connection. A task ends only if it cannot connect.
pub fn start(attack: &Attack, cluster: &Cluster, user: &User) -> anyhow::Result<JoinSet<anyhow::Result<()>>> {
    let address = match attack.port {
        Port::Grpc => cluster.endpoint(0)?,
        Port::Peer => cluster.peer_endpoint(0)?,
        Port::Http => cluster.http_address(0)?.to_string(),
        Port::Redis => cluster.redis_address(0)?.to_string(),
        Port::RedisCluster => cluster.redis_cluster_address(0)?.to_string(),
        Port::Text => cluster.text_address(0)?.to_string(),
        Port::AdminSocket => cluster.admin_socket(0)?,
        Port::RedisSocket => format!("unix:{}", cluster.data(0)?.join("redis.sock").display()),
    };
    let (input, mut tasks) = ((attack.input)(user), JoinSet::new());
    for _ in 0..attack.connections {
        match input.clone() {
            Input::Raw(bytes) => tasks.spawn(send(address.clone(), bytes)),
            Input::Call { method, authorization, data } => {
                tasks.spawn(call(address.clone(), method, authorization, data))
            }
        };
    }
    Ok(tasks)
}

async fn send(address: String, bytes: Bytes) -> anyhow::Result<()> {
    let mut stream: Box<dyn AsyncWrite + Send + Unpin> = if let Some(path) = address.strip_prefix("unix:") {
        Box::new(UnixStream::connect(path).await?)
    } else {
        let socket = TcpSocket::new_v4()?;
        socket.set_recv_buffer_size(4 << 10)?;
        Box::new(socket.connect(address.parse()?).await?)
    };
    // Fails if the node closes the connection.
    let _ = stream.write_all(&bytes).await;
    pending().await
}

/// Makes a call with an HTTP/2 library, because large requests must obey flow control.
async fn call(address: String, method: &str, authorization: String, data: Bytes) -> anyhow::Result<()> {
    let mut channel = match address.starts_with("unix:") {
        true => channel(&address)?,
        false => Endpoint::from_shared(format!("http://{address}"))?
            .initial_stream_window_size(1 << 10)
            .connect_lazy(),
    };
    let stays_open = matches!(method, "KV/Stream" | "KV/Watch");
    let data = stream::iter([Ok::<_, Infallible>(data)]).chain(stream::pending().take(stays_open.into()));
    let request = http::Request::post(format!("/trilith.v1.{method}")).header("authorization", authorization);
    let request = request.body(tonic::body::Body::new(axum::body::Body::from_stream(data)))?;
    poll_fn(|context| channel.poll_ready(context)).await?;
    let _response = channel.call(request).await;
    pending().await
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
