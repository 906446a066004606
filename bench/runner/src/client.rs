//! Minimal clients for each protocol. They do not retry, and a read that finds nothing is an error.

mod etcd;
pub mod grpc;
pub mod redis;
mod rest;
mod trilith;

use anyhow::{Context as _, bail, ensure};
use tokio::io::{AsyncBufRead, AsyncBufReadExt as _, BufReader};
use tokio::net::TcpStream;

use crate::row::Protocol;
use crate::workload::Operation;

/// The clients of gRPC share this number of connections. All others have one each.
const GRPC_CONNECTIONS: usize = 3;

/// What clients connect to.
#[derive(Debug, Clone)]
pub struct Target {
    pub api: Api,
    /// The clients are spread over these addresses.
    pub endpoints: Vec<String>,
    pub security: grpc::Security,
}

#[derive(Debug, Clone, Copy)]
pub enum Api {
    Trilith { protocol: Protocol, table: &'static str },
    Etcd,
    Redis { waits_for_replica: bool },
}

pub enum Client {
    Grpc(trilith::Calls),
    Stream(Box<trilith::Stream>),
    Rest(rest::Client),
    Redis(redis::Client),
    Etcd(etcd::Client),
}

impl Target {
    pub async fn connect(&self, count: usize) -> anyhow::Result<Vec<Client>> {
        // A channel connects with its first call, so the other protocols leave these unused.
        let mut channels = Vec::new();
        for endpoint in self.endpoints.iter().cycle().take(GRPC_CONNECTIONS.max(self.endpoints.len())) {
            channels.push((endpoint, grpc::channel(endpoint, &self.security)?));
        }
        let mut clients = Vec::new();
        for (endpoint, channel) in channels.into_iter().cycle().take(count) {
            let client = Client::connect(self.api, endpoint, channel).await;
            clients.push(client.with_context(|| format!("cannot connect to {endpoint}"))?);
        }
        Ok(clients)
    }
}

impl Client {
    /// Sends the operations together, and waits for all responses.
    pub async fn execute(&mut self, operations: &[Operation]) -> anyhow::Result<()> {
        match (self, operations) {
            (Self::Stream(client), _) => client.execute(operations).await,
            (Self::Redis(client), _) => client.execute(operations).await,
            (Self::Grpc(client), [operation]) => client.execute(operation).await,
            (Self::Rest(client), [operation]) => client.execute(operation).await,
            (Self::Etcd(client), [operation]) => client.execute(operation).await,
            _ => bail!("this protocol has no pipelines"),
        }
    }

    async fn connect(api: Api, endpoint: &str, channel: grpc::Channel) -> anyhow::Result<Self> {
        Ok(match api {
            Api::Trilith { protocol, table } => match protocol {
                Protocol::Grpc => Self::Grpc(trilith::Calls::new(channel, table)),
                Protocol::Stream => Self::Stream(Box::new(trilith::Stream::open(channel, table).await?)),
                Protocol::Rest => Self::Rest(rest::Client::connect(endpoint, table).await?),
                Protocol::Redis => {
                    let mut client = redis::Client::connect(endpoint, false).await?;
                    client.call(&["SELECT", table]).await?;
                    Self::Redis(client)
                }
            },
            Api::Etcd => Self::Etcd(etcd::Client::new(channel)),
            Api::Redis { waits_for_replica } => {
                Self::Redis(redis::Client::connect(endpoint, waits_for_replica).await?)
            }
        })
    }
}

async fn open_socket(endpoint: &str) -> anyhow::Result<BufReader<TcpStream>> {
    let socket = TcpStream::connect(endpoint).await?;
    socket.set_nodelay(true)?;
    Ok(BufReader::new(socket))
}

/// Reads a line into the buffer, and returns it without its end.
async fn read_line<'a>(
    socket: &mut (impl AsyncBufRead + Unpin),
    buffer: &'a mut Vec<u8>,
) -> anyhow::Result<&'a str> {
    buffer.clear();
    socket.read_until(b'\n', buffer).await?;
    let line = buffer.strip_suffix(b"\r\n").context("the server closed the connection")?;
    Ok(std::str::from_utf8(line)?)
}

fn check_items(found: usize, expected: u64) -> anyhow::Result<()> {
    ensure!(found as u64 == expected, "a read returned {found} items instead of {expected}");
    Ok(())
}
