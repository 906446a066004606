//! All commands that the error for an unknown one lists.

use std::net::SocketAddr;

use anyhow::{Context as _, ensure};
use e2e::TIMEOUT;
use e2e::cluster::security::User;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::{Answer, Expectation, Level, covering};

const RIGHTS: &[(Level, &str)] = &[
    (Level::Inspect, "PING"),
    (Level::Inspect, "CLUSTER_STATUS"),
    (Level::Inspect, "CLUSTER_NODES"),
    (Level::Inspect, "CLUSTER_LEADER"),
    (Level::Read, "GET|k"),
    (Level::Read, "RANGE||"),
    (Level::Write, "PUT|k|1"),
    (Level::Write, "BATCH|k|1"),
    (Level::Write, "DELETE|k"),
];

/// The commands that a node serves. All callers use `AUTH`.
pub(super) async fn expectations(
    address: SocketAddr,
    admin: &User,
) -> anyhow::Result<Vec<Expectation<&'static str>>> {
    let error = Connection::open(address, Some(admin)).await?.send("FLY").await?;
    let (_, list) = error.split_once("unknown command: use ").with_context(|| error.clone())?;
    let names = list.split(|character: char| !(character.is_ascii_uppercase() || character == '_'));
    let served = names.filter(|name| !name.is_empty() && *name != "AUTH").map(str::to_owned);
    covering(served, |name| {
        let (needs, line) = RIGHTS.iter().find(|(_, line)| line.split('|').next() == Some(name))?;
        Some((*needs, *line))
    })
}

/// Sends a line on a new connection.
pub(super) async fn send(
    address: SocketAddr,
    caller: Option<&User>,
    line: &&'static str,
) -> anyhow::Result<Answer> {
    let response = Connection::open(address, caller).await?.send(line).await?;
    Ok(if response.starts_with("ERROR|UNAUTHENTICATED|") {
        Answer::Unauthenticated
    } else if response.starts_with("ERROR|PERMISSION_DENIED|") {
        Answer::PermissionDenied
    } else {
        Answer::Served
    })
}

/// An open connection.
pub struct Connection(BufReader<TcpStream>);

impl Connection {
    /// Connects, and authenticates.
    pub async fn open(address: SocketAddr, caller: Option<&User>) -> anyhow::Result<Self> {
        let mut connection = Self(BufReader::new(TcpStream::connect(address).await?));
        if let Some(User { name, secret }) = caller {
            let response = connection.send(&format!("AUTH|{name}|{secret}")).await?;
            ensure!(response == "OK", "AUTH returned {response}");
        }
        Ok(connection)
    }

    /// Sends a line, and returns the first line of the response.
    pub async fn send(&mut self, line: &str) -> anyhow::Result<String> {
        self.0.write_all(format!("{line}\n").as_bytes()).await?;
        let mut response = String::new();
        let read = timeout(TIMEOUT, self.0.read_line(&mut response)).await;
        ensure!(read.context("there is no response")?? > 0, "the connection was closed");
        Ok(response.trim_end().to_owned())
    }
}
