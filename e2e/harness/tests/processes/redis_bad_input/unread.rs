//! Clients that send many commands and do not read the replies.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use e2e::TIMEOUT;
use e2e::redis::{Connection, Reply, encode};
use tokio::io::AsyncWriteExt as _;
use tokio::time::{sleep, timeout};

use crate::redis_bad_input::Target;
use crate::redis_bad_input::bystander::Bystander;

const VALUE_BYTES: usize = 1 << 20;
/// Two gigabytes of replies in total.
const MAX_COMMANDS: usize = 2_000;
/// The buffers for unread replies, and the values in transit.
const GROWTH: u64 = 300 << 20;
/// A server that accepts no data for this long has stopped reading.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the server's memory is observed after that.
const OBSERVATION_TIME: Duration = Duration::from_secs(3);

/// Many clients send a whole pipeline before they read the first reply. They must get all replies.
pub async fn late_reads_get_all_replies(target: Target) -> anyhow::Result<String> {
    const COMMANDS: usize = 40_000;
    let mut connection = Connection::open(target.address).await?;
    let set = [b"SET".to_vec(), b"small".to_vec(), vec![b'v'; 1_024]];
    connection.command_bytes(&set).await?;
    let pipeline = encode(&[b"GET".to_vec(), b"small".to_vec()]).repeat(COMMANDS);
    let sent = timeout(TIMEOUT, connection.send(&pipeline)).await;
    sent.context("the server does not accept the whole pipeline")??;
    for number in 0..COMMANDS {
        let (reply, _) = connection.reply().await.with_context(|| format!("reply {number} of {COMMANDS}"))?;
        ensure!(reply.bytes()?.len() == 1_024, "{reply}");
    }
    connection.command(&["DEL", "small"]).await?;
    Ok(format!("{COMMANDS} replies arrived, although the first was read after the last command was sent"))
}

/// GETDEL deletes the values, so every reply must arrive, whatever their total size.
pub async fn large_values_all_arrive(target: Target) -> anyhow::Result<String> {
    const LARGE_VALUE_BYTES: usize = 6 << 20;
    const KEYS: [&str; 4] = ["{l}a", "{l}b", "{l}c", "{l}d"];
    let mut connection = Connection::open(target.address).await?;
    for key in KEYS {
        connection.command_bytes(&[b"SET".to_vec(), key.into(), vec![b'v'; LARGE_VALUE_BYTES]]).await?;
    }
    let take = |key: &str| encode(&[b"GETDEL".to_vec(), key.into()]);
    connection.send(&KEYS.map(take).concat()).await?;
    for key in KEYS {
        let (reply, _) = connection.reply().await?;
        ensure!(
            reply.bytes().is_ok_and(|value| value.len() == LARGE_VALUE_BYTES),
            "GETDEL {key} returned another value"
        );
    }
    let left = connection.command(&[&["EXISTS"], &KEYS[..]].concat()).await?;
    ensure!(left == Reply::Integer(0), "{left} keys are left");
    Ok(format!(
        "{} values of {} MiB were read and deleted in one pipeline",
        KEYS.len(),
        LARGE_VALUE_BYTES >> 20
    ))
}

/// The server must either stop reading commands or close the connection. It must not buffer all
/// replies.
pub async fn unread_replies_are_bounded(target: Target) -> anyhow::Result<String> {
    let mut connection = Connection::open(target.address).await?;
    let set = [b"SET".to_vec(), b"large".to_vec(), vec![b'v'; VALUE_BYTES]];
    // After one write and one read the server's caches contain the value.
    for _ in 0..3 {
        let done = connection.command_bytes(&set).await?;
        ensure!(done == Reply::Simple("OK".to_owned()), "{done}");
        let got = connection.command(&["GET", "large"]).await?;
        ensure!(got.bytes()?.len() == VALUE_BYTES, "GET returned another value");
    }
    let bystander = Bystander::begin(target).await?;
    let get = encode(&[b"GET".to_vec(), b"large".to_vec()]);
    let mut unread = Connection::open(target.address).await?;
    let mut sent = 0;
    while sent < MAX_COMMANDS {
        match timeout(STOP_TIMEOUT, unread.stream().write_all(&get)).await {
            Ok(Ok(())) => sent += 1,
            // The connection was closed, or the server has stopped reading.
            Ok(Err(_)) | Err(_) => break,
        }
    }
    // There is no condition to wait for, because nothing should happen. The other client measures
    // memory and latency in the meantime.
    sleep(OBSERVATION_TIME).await;
    let summary = bystander.end(GROWTH).await?;
    drop(unread);
    connection.command(&["DEL", "large"]).await?;
    Ok(format!("{sent} replies of {} KiB were requested and not read: {summary}", VALUE_BYTES >> 10))
}
