//! Invalid and oversized frames.

use anyhow::{Context as _, ensure};
use e2e::TIMEOUT;
use e2e::redis::{Connection, reply::format_bytes};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use crate::redis_bad_input::Target;
use crate::redis_bad_input::bystander::Bystander;

/// The memory that a bad client may cost.
const GROWTH: u64 = 64 << 20;
const MEGABYTE: usize = 1 << 20;

/// Invalid frames must get a protocol error, and close the connection.
pub async fn invalid_frames_are_rejected(target: Target) -> anyhow::Result<String> {
    let bad: Vec<(&str, Vec<u8>, &str)> = vec![
        ("a bulk of 2 GB", b"*2\r\n$3\r\nGET\r\n$2147483648\r\n".into(), "invalid bulk length"),
        ("a bulk of 2^63", b"*1\r\n$9223372036854775808\r\n".into(), "invalid bulk length"),
        ("a bulk of less than nothing", b"*2\r\n$3\r\nGET\r\n$-1\r\n".into(), "invalid bulk length"),
        ("a bulk without a number", b"*1\r\n$\r\n".into(), "invalid bulk length"),
        ("a bulk of letters", b"*1\r\n$four\r\nPING\r\n".into(), "invalid bulk length"),
        ("an array of 2^31", b"*2147483648\r\n".into(), "invalid multibulk length"),
        ("an array of letters", b"*four\r\n".into(), "invalid multibulk length"),
        ("a million nested arrays", b"*1\r\n".repeat(1_000_000), "expected '$', got '*'"),
        ("an array of numbers", b"*1\r\n:4\r\n".into(), "expected '$', got ':'"),
        ("a line of a megabyte", vec![b'a'; MEGABYTE], "too big inline request"),
        ("a count of a megabyte", [b"*", &*vec![b'1'; MEGABYTE]].concat(), "too big mbulk count string"),
        (
            "a length of a megabyte",
            [b"*1\r\n$", &*vec![b'1'; MEGABYTE]].concat(),
            "too big bulk count string",
        ),
        ("quotes that do not end", b"SET \"a\r\n".into(), "unbalanced quotes in request"),
        ("quotes in the middle", b"SET \"a\"b c\r\n".into(), "unbalanced quotes in request"),
    ];
    let many = bad.len();
    let mut wrong = Vec::new();
    let bystander = Bystander::begin(target).await?;
    for (description, bytes, phrase) in bad {
        let expected = format!("-ERR Protocol error: {phrase}\r\n");
        match send_until_closed(target, &bytes).await {
            Ok(reply) if reply == expected.as_bytes() => {}
            Ok(reply) => {
                wrong.push(format!("{description} returned {}, expected {expected:?}", format_bytes(&reply)));
            }
            Err(error) => wrong.push(format!("{description}: {error:#}")),
        }
    }
    ensure!(wrong.is_empty(), "{}", wrong.join("\n"));
    let mut connection = Connection::open(target.address).await?;
    // These are empty commands, which the server must ignore.
    connection.send(b"\r\n*0\r\n*-5\r\n\r\n").await?;
    let pong = connection.command(&["PING"]).await?.to_string();
    ensure!(pong == "PONG", "after empty commands PING returned {pong}");
    // The server may either wait for the announced number of words, or reject it.
    let mut announcing = Connection::open(target.address).await?;
    announcing.send(b"*1000000000\r\n$3\r\nSET\r\n").await?;
    let summary = bystander.end(GROWTH).await?;
    drop(announcing);
    Ok(format!("{many} invalid frames are rejected: {summary}"))
}

/// A web page may make a browser send commands in the body of an HTTP request. So an HTTP request
/// must close the connection.
pub async fn http_requests_close_the_connection(target: Target) -> anyhow::Result<String> {
    for first in ["POST / HTTP/1.1", "GET / HTTP/1.1"] {
        let smuggled = format!("{first}\r\nHost: localhost\r\n\r\nSET smuggled 1\r\n");
        send_until_closed(target, smuggled.as_bytes())
            .await
            .with_context(|| format!("an HTTP request: {first}"))?;
        let mut connection = Connection::open(target.address).await?;
        let count = connection.command(&["EXISTS", "smuggled"]).await?.integer()?;
        ensure!(count == 0, "a command after an HTTP request was executed");
    }
    Ok("HTTP requests close their connection".to_owned())
}

/// Random bytes must not affect other clients.
pub async fn random_bytes_are_harmless(target: Target, seed: u64) -> anyhow::Result<String> {
    const CLIENTS: usize = 300;
    let bystander = Bystander::begin(target).await?;
    let mut random = StdRng::seed_from_u64(seed);
    for _ in 0..CLIENTS {
        let alphabet: &[u8] = if random.random() { b"*$:+-\r\n\r\n0123459 \"'\\xGETSN" } else { b"" };
        let length = random.random_range(1..2_000);
        let noise: Vec<u8> = (0..length)
            .map(|_| match alphabet.len() {
                0 => random.random(),
                many => alphabet.get(random.random_range(0..many)).copied().unwrap_or_default(),
            })
            .collect();
        let mut connection = Connection::open(target.address).await?;
        // The server may close the connection before everything is sent.
        let _ = connection.send(&noise).await;
    }
    let summary = bystander.end(GROWTH).await.with_context(|| format!("random bytes of seed {seed}"))?;
    Ok(format!("{CLIENTS} clients sent random bytes: {summary}"))
}

/// Sends bytes, and returns everything that the server sends until it closes the connection.
async fn send_until_closed(target: Target, bytes: &[u8]) -> anyhow::Result<Vec<u8>> {
    let mut connection = Connection::open(target.address).await?;
    let (mut from, mut to) = connection.stream().split();
    let mut reply = Vec::new();
    let talk = async {
        let read = tokio::io::AsyncReadExt::read_to_end(&mut from, &mut reply);
        // Writing may fail if the server closes the connection early.
        let write = tokio::io::AsyncWriteExt::write_all(&mut to, bytes);
        let _ = tokio::join!(read, write);
    };
    tokio::time::timeout(TIMEOUT, talk).await.context("the connection is still open")?;
    Ok(reply)
}
