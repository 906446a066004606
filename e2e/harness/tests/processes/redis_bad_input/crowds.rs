//! Many connections with little activity.

use anyhow::{Context as _, ensure};
use e2e::redis::{Connection, Reply, encode};
use e2e::{Scenario, until};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::redis_bad_input::Target;
use crate::redis_bad_input::bystander::Bystander;

const IDLE_CONNECTIONS: u64 = 10_000;
/// Open files of the test and the server besides these connections.
const OTHER_FILES: u64 = 600;
/// The memory that an idle connection may use.
const BYTES_PER_CONNECTION: u64 = 64 << 10;

/// Raises the limit of open files for this process and its children.
pub fn raise_limit(scenario: &Scenario) -> anyhow::Result<()> {
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, maximum: limit.maximum })?;
    let max_files = limit.maximum.unwrap_or(u64::MAX);
    if max_files < IDLE_CONNECTIONS + OTHER_FILES {
        scenario.log(format_args!(
            "only {max_files} open files are permitted: fewer connections than {IDLE_CONNECTIONS}"
        ));
    }
    Ok(())
}

/// Commands that are announced, but never completed.
pub async fn incomplete_commands(target: Target) -> anyhow::Result<String> {
    const CLIENTS: usize = 200;
    let bystander = Bystander::begin(target).await?;
    let mut clients = Vec::new();
    for _ in 0..CLIENTS {
        let mut client = Connection::open(target.address).await?;
        client.send(b"*3\r\n$3\r\nSET\r\n$4\r\nhalf\r\n$8000000\r\nthe first of eight million").await?;
        clients.push(client);
    }
    // The server must not allocate the announced length in advance.
    let summary = bystander.end(64 << 20).await?;
    drop(clients);
    let mut connection = Connection::open(target.address).await?;
    let count = connection.command(&["EXISTS", "half"]).await?.integer()?;
    ensure!(count == 0, "an incomplete command was executed");
    Ok(format!("{CLIENTS} incomplete commands: {summary}"))
}

/// Commands that arrive byte by byte must be executed.
pub async fn byte_by_byte(target: Target) -> anyhow::Result<String> {
    const CLIENTS: usize = 50;
    let bystander = Bystander::begin(target).await?;
    let mut clients = Vec::new();
    for number in 0..CLIENTS {
        let words = ["SET", &format!("slow-{number:02}"), "and steady"].map(|word| word.as_bytes().to_vec());
        clients.push((Connection::open(target.address).await?, encode(&words)));
    }
    let length = clients.iter().map(|(_, bytes)| bytes.len()).max().unwrap_or_default();
    for index in 0..length {
        for (client, bytes) in &mut clients {
            if let Some(byte) = bytes.get(index..=index) {
                client.send(byte).await?;
            }
        }
    }
    for (client, _) in &mut clients {
        let (reply, _) = client.reply().await.context("a slow client")?;
        ensure!(reply == Reply::Simple("OK".to_owned()), "a slow client got {reply}");
    }
    let summary = bystander.end(32 << 20).await?;
    Ok(format!("{CLIENTS} clients sent byte by byte: {summary}"))
}

/// Connections that send one command and are then idle.
pub async fn idle(target: Target) -> anyhow::Result<String> {
    let permitted = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    let count = IDLE_CONNECTIONS.min(permitted.saturating_sub(OTHER_FILES));
    let bystander = Bystander::begin(target).await?;
    let mut clients = Vec::new();
    for number in 0..count {
        let client = Connection::open(target.address).await;
        clients.push(client.with_context(|| format!("the connection after {number} others"))?);
    }
    let mut served = 0;
    for client in &mut clients {
        let pong = client.command(&["PING"]).await.with_context(|| format!("after {served} were served"))?;
        ensure!(pong == Reply::Simple("PONG".to_owned()), "after {served} were served: {pong}");
        served += 1;
    }
    let summary = bystander.end(count * BYTES_PER_CONNECTION).await?;
    drop(clients);
    until("closed connections are removed", async || {
        let mut connection = Connection::open(target.address).await?;
        let info = connection.command(&["INFO", "clients"]).await?;
        let info = String::from_utf8_lossy(info.bytes()?).into_owned();
        let number = info.lines().find_map(|line| line.strip_prefix("connected_clients:"));
        let number: u64 = number.context("INFO does not contain connected_clients")?.trim().parse()?;
        ensure!(number < 100, "{number} clients are connected");
        Ok(())
    })
    .await?;
    Ok(format!("{served} idle connections: {summary}"))
}
