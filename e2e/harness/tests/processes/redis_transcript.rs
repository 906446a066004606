//! Redis commands and their replies as lines of text.

use anyhow::{Context as _, ensure};
use e2e::redis::{Connection, Reply};
use e2e::{Cluster, TIMEOUT};
use tokio::io::AsyncReadExt as _;
use tokio::time::timeout;

pub async fn open(cluster: &Cluster, node: usize) -> anyhow::Result<Connection> {
    Connection::open(cluster.redis_address(node)?).await
}

/// Sends a command, and returns its reply with spaces between the parts.
pub async fn run(connection: &mut Connection, command: &str) -> anyhow::Result<String> {
    Ok(text(&connection.command(&command.split(' ').collect::<Vec<_>>()).await?))
}

pub async fn expect(connection: &mut Connection, command: &str, expected: &str) -> anyhow::Result<()> {
    let found = run(connection, command).await?;
    ensure!(found == expected, "{command:.50} returned {found:?}, expected {expected:?}");
    Ok(())
}

pub async fn expect_message(connection: &mut Connection, expected: &str) -> anyhow::Result<()> {
    let found = text(&connection.reply().await?.0);
    ensure!(found == expected, "received {found:?}, expected {expected:?}");
    Ok(())
}

/// Waits until the node closes the connection.
pub async fn expect_end(connection: &mut Connection) -> anyhow::Result<()> {
    timeout(TIMEOUT, connection.stream().read_to_end(&mut Vec::new()))
        .await
        .context("it is still open")??;
    Ok(())
}

/// Reads until the received bytes end with this text. The connection cannot parse RESP3.
pub async fn read_until(connection: &mut Connection, end: &str) -> anyhow::Result<()> {
    let mut received = Vec::new();
    while !received.ends_with(end.as_bytes()) {
        let byte = timeout(TIMEOUT, connection.stream().read_u8()).await;
        received.push(byte.with_context(|| format!("received only {}", received.escape_ascii()))??);
    }
    Ok(())
}

pub fn text(reply: &Reply) -> String {
    match reply {
        Reply::Array(Some(parts)) => parts.iter().map(text).collect::<Vec<_>>().join(" "),
        Reply::Bulk(Some(bytes)) => String::from_utf8_lossy(bytes).into_owned(),
        other => other.to_string(),
    }
}
