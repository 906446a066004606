//! Compares the contents of two servers with commands whose results depend on the server: KEYS,
//! SCAN, RANDOMKEY and DBSIZE are checked by their properties.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context as _, ensure};

use super::connection::{Connection, encode};
use super::equivalence::are_equivalent;
use super::generator::ReplyComparison;
use super::reply::{Reply, format_bytes};
use crate::limit;

/// How long expired keys may still be counted.
const MAX_COUNT_DELAY: Duration = Duration::from_secs(5);
/// How long a key may exist after its TTL.
const MAX_EXPIRY_DELAY: Duration = Duration::from_secs(3);
const TOLERANCE_MILLISECONDS: u64 = 5_000;
/// The maximum number of SCAN calls. More calls for so few keys mean an endless loop.
const MAX_SCAN_CALLS: usize = 20_000;
const PATTERNS: &[&str] = &[
    "*",
    "*key-?",
    "*key-1*",
    "*[0-3]",
    "*[^0-3]",
    "*[3-0]",
    "*\\[a\\]\\*\\?*",
    "*[*",
    "*{*",
    "",
    "?",
    "*ü*",
    "*\\",
    "*key-[24]",
    "*key-[",
    "**-*-**",
    "{tag}key-5",
];

/// The command that reads a whole value of each type, and its arguments after the key.
const READS: &[(&str, &[&str], ReplyComparison)] = &[
    ("GET", &[], ReplyComparison::Bytes),
    ("HGETALL", &[], ReplyComparison::UnorderedPairs),
    ("LRANGE", &["0", "-1"], ReplyComparison::Bytes),
    ("SMEMBERS", &[], ReplyComparison::Unordered),
    ("ZRANGE", &["0", "-1", "WITHSCORES"], ReplyComparison::Bytes),
    ("XRANGE", &["-", "+"], ReplyComparison::Bytes),
];

type Keys = BTreeSet<Vec<u8>>;

/// Checks that both servers hold the same keys with the same values and TTLs, and that Trilith
/// lists them correctly in every way. Returns the number of keys.
pub async fn check_same_contents(
    redis: SocketAddr,
    trilith: SocketAddr,
    database: u8,
) -> anyhow::Result<usize> {
    let mut redis = Connection::open_database(redis, database).await?;
    let mut ours = Connection::open_database(trilith, database).await?;
    let all = keys(&mut redis, "*").await?;
    for pattern in PATTERNS {
        let expected = keys(&mut redis, pattern).await?;
        let actual = keys(&mut ours, pattern).await?;
        ensure!(expected == actual, "KEYS {pattern:?}: {}", difference(&expected, &actual));
        for options in [&["COUNT", "3"][..], &["TYPE", "hash", "COUNT", "1000"], &["TYPE", "STRING"]] {
            let line = [&["MATCH", pattern], options].concat();
            let expected = scan(&mut redis, &line).await?;
            let actual = scan(&mut ours, &line).await?;
            ensure!(expected == actual, "SCAN 0 {line:?}: {}", difference(&expected, &actual));
        }
    }
    let actual = scan(&mut ours, &[]).await?;
    ensure!(all == actual, "SCAN 0: {}", difference(&all, &actual));
    limit::until("DBSIZE is the number of keys", MAX_COUNT_DELAY, async || {
        let size = ours.command(&["DBSIZE"]).await?.integer()?;
        ensure!(usize::try_from(size)? == all.len(), "DBSIZE is {size}, and there are {} keys", all.len());
        Ok(())
    })
    .await?;
    for _ in 0..5 {
        match ours.command(&["RANDOMKEY"]).await? {
            Reply::Bulk(Some(key)) => ensure!(all.contains(&key), "RANDOMKEY gives {}", format_bytes(&key)),
            reply => ensure!(reply == Reply::Bulk(None) && all.is_empty(), "RANDOMKEY gives {reply}"),
        }
    }
    for key in &all {
        for (name, arguments, comparison) in READS {
            let mut read = vec![name.as_bytes().to_vec(), key.clone()];
            read.extend(arguments.iter().map(|word| word.as_bytes().to_vec()));
            let (expected, actual) = tokio::join!(redis.command_bytes(&read), ours.command_bytes(&read));
            let is_same = are_equivalent(*comparison, &expected?, &actual?);
            ensure!(is_same, "the values of {} differ: {name}", format_bytes(key));
        }
        let time = [b"PEXPIRETIME".to_vec(), key.clone()];
        let (expected, actual) = tokio::join!(redis.command_bytes(&time), ours.command_bytes(&time));
        let expected = expected?.integer()?;
        let actual = actual?.integer()?;
        ensure!(
            expected == actual
                || (expected > 0 && actual > 0 && expected.abs_diff(actual) <= TOLERANCE_MILLISECONDS),
            "{} expires at {expected} and at {actual}",
            format_bytes(key)
        );
    }
    Ok(all.len())
}

/// Checks the guarantee of SCAN: keys that exist during the whole scan are returned, and no key
/// that never existed, whatever is written in between.
pub async fn check_scan_guarantee(server: SocketAddr) -> anyhow::Result<()> {
    const STABLE_KEYS: usize = 500;
    const DELETED_KEYS: usize = 500;
    let mut scans = Connection::open(server).await?;
    let mut writes = Connection::open(server).await?;
    writes.command(&["FLUSHDB"]).await?;
    let name = |kind: &str, number: usize| format!("{kind}-{number}");
    for number in 0..STABLE_KEYS {
        writes.command(&["SET", &name("stays", number), "1"]).await?;
        writes.command(&["SET", &name("goes", number % DELETED_KEYS), "1"]).await?;
    }
    let mut found = Keys::new();
    let mut cursor = "0".to_owned();
    let mut round = 0;
    loop {
        let page;
        (cursor, page) = next_page(&mut scans, &cursor, &["COUNT", "10"]).await?;
        found.extend(page);
        writes
            .command(&[
                "DEL",
                &name("goes", round * 7 % DELETED_KEYS),
                &name("goes", round * 11 % DELETED_KEYS),
            ])
            .await?;
        writes.command(&["SET", &name("comes", round), "1"]).await?;
        round += 1;
        if cursor == "0" {
            break;
        }
        ensure!(round < MAX_SCAN_CALLS, "SCAN does not finish: {} keys found in {round} rounds", found.len());
    }
    for number in 0..STABLE_KEYS {
        let key = name("stays", number);
        ensure!(found.contains(key.as_bytes()), "{key} existed during the whole scan, but was not returned");
    }
    let known = |key: &[u8]| [&b"stays-"[..], b"goes-", b"comes-"].iter().any(|kind| key.starts_with(kind));
    let unknown = found.iter().find(|key| !known(key));
    ensure!(unknown.is_none(), "SCAN returned a key that was never written: {unknown:?}");
    ensure!(round > STABLE_KEYS / 100, "{round} rounds for {STABLE_KEYS} keys: COUNT is ignored");
    writes.command(&["FLUSHDB"]).await?;
    Ok(())
}

/// Checks that replies to reads and deletes in one pipeline keep their order, even with large
/// values.
pub async fn check_large_pipeline(server: SocketAddr) -> anyhow::Result<()> {
    const BYTES: usize = 6 << 20;
    let mut connection = Connection::open(server).await?;
    let names = ["{l}a", "{l}b", "{l}c"];
    for name in names {
        let set = [b"SET".to_vec(), name.as_bytes().to_vec(), vec![b'v'; BYTES]];
        let reply = connection.command_bytes(&set).await?;
        ensure!(!matches!(reply, Reply::Error(_)), "SET {name}: {reply}");
    }
    let words = |command: &str, name: &str| encode(&[command.as_bytes().to_vec(), name.as_bytes().to_vec()]);
    let both = names.map(|name| [words("GET", name), words("DEL", name)].concat()).concat();
    let all = names.map(|name| words("GET", name)).concat();
    let replies = connection.pipeline(&[all, both].concat(), 9).await?;
    for (index, reply) in replies.iter().enumerate() {
        let is_right = if matches!(index, 4 | 6 | 8) { reply == b":1\r\n" } else { reply.len() > BYTES };
        ensure!(is_right, "reply {} of nine has {} bytes", index + 1, reply.len());
    }
    Ok(())
}

/// Checks that keys expire after their TTL, and not earlier.
pub async fn check_expiry(server: SocketAddr) -> anyhow::Result<()> {
    const MILLISECONDS: &str = "400";
    let mut connection = Connection::open(server).await?;
    let ways: &[&[&str]] = &[
        &["SET", "{e}set", "v", "PX", MILLISECONDS],
        &["PSETEX", "{e}psetex", MILLISECONDS, "v"],
        &["SETEX", "{e}setex", "1", "v"],
        &["MSET", "{e}pexpire", "v", "{e}getex", "v"],
        &["PEXPIRE", "{e}pexpire", MILLISECONDS],
        &["GETEX", "{e}getex", "PX", MILLISECONDS],
    ];
    let before = tokio::time::Instant::now();
    for way in ways {
        let reply = connection.command(way).await?;
        ensure!(!matches!(reply, Reply::Error(_)), "{way:?}: {reply}");
    }
    let names = ["{e}set", "{e}psetex", "{e}setex", "{e}pexpire", "{e}getex"];
    let exists = [&["EXISTS"][..], &names].concat();
    let count = connection.command(&exists).await?.integer()?;
    // If the machine stalled in between, this check proves nothing.
    if before.elapsed() < Duration::from_millis(350) {
        ensure!(count == 5, "{count} of five keys exist before their TTL is over");
    }
    limit::until("keys are gone after their TTL", MAX_EXPIRY_DELAY, async || {
        let count = connection.command(&exists).await?.integer()?;
        ensure!(count == 0, "{count} of five keys exist");
        Ok(())
    })
    .await?;
    ensure!(before.elapsed() >= Duration::from_millis(900), "SETEX 1 expired after {:?}", before.elapsed());
    for name in names {
        let reply = connection.command(&["PTTL", name]).await?;
        ensure!(reply == Reply::Integer(-2), "PTTL of an expired key: {reply}");
        let reply = connection.command(&["GET", name]).await?;
        ensure!(reply == Reply::Bulk(None), "GET of an expired key: {reply}");
    }
    Ok(())
}

async fn keys(connection: &mut Connection, pattern: &str) -> anyhow::Result<Keys> {
    let found = connection.command(&["KEYS", pattern]).await?.array_items()?;
    found.iter().map(|key| Ok(key.bytes()?.to_vec())).collect()
}

async fn scan(connection: &mut Connection, options: &[&str]) -> anyhow::Result<Keys> {
    let mut found = Keys::new();
    let mut cursor = "0".to_owned();
    for _ in 0..MAX_SCAN_CALLS {
        let page;
        (cursor, page) = next_page(connection, &cursor, options).await?;
        found.extend(page);
        if cursor == "0" {
            return Ok(found);
        }
    }
    anyhow::bail!("SCAN {options:?} does not finish")
}

async fn next_page(
    connection: &mut Connection,
    cursor: &str,
    options: &[&str],
) -> anyhow::Result<(String, Vec<Vec<u8>>)> {
    let line = [&["SCAN", cursor], options].concat();
    let reply = connection.command(&line).await?;
    let mut parts = reply.array_items().with_context(|| format!("{line:?}"))?.into_iter();
    let cursor = parts.next().context("no cursor")?;
    let cursor = String::from_utf8(cursor.bytes()?.to_vec()).context("the cursor is not text")?;
    ensure!(cursor.parse::<u64>().is_ok(), "the cursor must be a 64-bit number, not {cursor:?}");
    let page = parts.next().context("no page")?.array_items()?;
    let page = page.iter().map(|key| Ok(key.bytes()?.to_vec())).collect::<anyhow::Result<_>>()?;
    Ok((cursor, page))
}

fn difference(wanted: &Keys, found: &Keys) -> String {
    let list = |keys: Vec<&Vec<u8>>| keys.iter().map(|key| format_bytes(key)).collect::<Vec<_>>().join(" ");
    let missing = wanted.difference(found).collect();
    let more = found.difference(wanted).collect();
    format!("missing [{}], unexpected [{}]", list(missing), list(more))
}
