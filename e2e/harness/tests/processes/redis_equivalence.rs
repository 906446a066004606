//! Compares with a real Redis what the replies in `redis_differential` do not show: keyspace events, the payloads of
//! DUMP, the values of `HyperLogLog`s, and the list of commands.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use anyhow::{Context as _, bail, ensure};
use e2e::redis::generator::SCRIPT;
use e2e::redis::{Comparison, Connection, Generator, RedisServer, Spread, inspection};
use e2e::{Cluster, ClusterOptions, Scenario};

use crate::redis_transcript::{expect, run, text};

const DATABASE: u8 = 1;
const COMMANDS: u64 = 30_000;
/// The keys are copied with DUMP and RESTORE after this many commands.
const COPY_INTERVAL: u64 = 1_000;
/// Redis has these events also for a write that changes nothing.
const WITHOUT_CHANGE: [&str; 9] = [
    "hset",
    "hincrby",
    "hincrbyfloat",
    "ltrim",
    "lset",
    "setbit",
    "xsetid",
    "xgroup-setid",
    "xgroup-createconsumer",
];

/// The events of each key.
type Events = BTreeMap<Vec<u8>, Vec<String>>;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-redis"]
async fn events_and_dumps_are_those_of_redis() -> anyhow::Result<()> {
    let scenario = Scenario::start("redis equivalence")?;
    let redis =
        RedisServer::start(&["--notify-keyspace-events", "AK", "--sanitize-dump-payload", "yes"]).await?;
    let cluster = Cluster::form(ClusterOptions { nodes: 1, ..ClusterOptions::default() }).await?;
    let servers = [redis.address(), cluster.redis_address(0)?];
    the_reference_lists_the_missing_commands(servers).await?;
    hyperloglogs_are_alike(servers).await?;
    scenario.log("both servers count the values of each other alike");
    generated_commands_have_the_same_effects(servers, scenario.seed()).await?;
    cluster.finish()
}

async fn open([redis, ours]: [SocketAddr; 2]) -> anyhow::Result<[Connection; 2]> {
    Ok([Connection::open_database(redis, DATABASE).await?, Connection::open_database(ours, DATABASE).await?])
}

async fn the_reference_lists_the_missing_commands(servers: [SocketAddr; 2]) -> anyhow::Result<()> {
    let [redis, ours] = &mut open(servers).await?;
    let theirs = run(redis, "COMMAND LIST").await?.to_uppercase();
    let ours = run(ours, "COMMAND LIST").await?.to_uppercase();
    let ours: BTreeSet<&str> = ours.split(' ').collect();
    let missing: BTreeSet<&str> =
        theirs.split(' ').filter(|name| !name.contains('|') && !ours.contains(name)).collect();
    let reference = std::fs::read_to_string("../../docs/reference/redis.md")?;
    let (_, section) = reference.split_once("## Missing commands").context("the section is missing")?;
    let rows =
        section.lines().take_while(|line| !line.starts_with('#')).filter_map(|row| row.split('|').nth(2));
    let listed: BTreeSet<&str> = rows.skip(2).flat_map(|cell| cell.trim().split(", ")).collect();
    ensure!(listed == missing, "the reference is wrong about {:?}", &listed ^ &missing);
    Ok(())
}

async fn hyperloglogs_are_alike(servers: [SocketAddr; 2]) -> anyhow::Result<()> {
    let [redis, ours] = &mut open(servers).await?;
    for count in [1, 10, 300, 1_500, 5_000, 100_000] {
        let elements: Vec<_> =
            (0..count).map(|number| format!("{count}{}{number}", "-".repeat(number % 17))).collect();
        let add = format!("PFADD {count} {}", elements.join(" "));
        for command in
            [&add, &add, &format!("PFCOUNT {count}"), &format!("PFMERGE all {count}"), "PFCOUNT all 1"]
        {
            expect(ours, command, &run(redis, command).await?).await?;
        }
        swap(redis, ours, b"all").await?;
        expect(ours, "PFCOUNT all", &run(redis, "PFCOUNT all").await?).await?;
    }
    Ok(())
}

/// Gives each server the dump of the other.
async fn swap(redis: &mut Connection, ours: &mut Connection, key: &[u8]) -> anyhow::Result<()> {
    let dump = [b"DUMP".to_vec(), key.to_vec()];
    let dumps = [ours.command_bytes(&dump).await?, redis.command_bytes(&dump).await?];
    for (server, dump) in [redis, ours].into_iter().zip(dumps) {
        let deadline = server
            .command_bytes(&[b"PEXPIRETIME".to_vec(), key.to_vec()])
            .await?
            .integer()?
            .max(0)
            .to_string();
        let restore =
            [b"RESTORE", key, deadline.as_bytes(), dump.bytes()?, b"REPLACE", b"ABSTTL"].map(<[u8]>::to_vec);
        let reply = text(&server.command_bytes(&restore).await?);
        ensure!(reply == "OK", "RESTORE {}: {reply}", key.escape_ascii());
    }
    Ok(())
}

async fn generated_commands_have_the_same_effects(servers: [SocketAddr; 2], seed: u64) -> anyhow::Result<()> {
    let mut comparison = Comparison::start(servers[0], servers[1], DATABASE, seed).await?;
    let [redis, ours] = &mut open(servers).await?;
    let [their_events, our_events] = &mut open(servers).await?;
    for subscriber in [&mut *their_events, &mut *our_events] {
        run(subscriber, "PSUBSCRIBE __keyspace@1__:*").await?;
    }
    redis.run(&["SCRIPT", "LOAD", SCRIPT]).await?;
    let digest = ours.run(&["SCRIPT", "LOAD", SCRIPT]).await?.bytes()?.to_vec();
    let mut generator = Generator::new(seed, Spread::AnyKeys, DATABASE, digest)?;
    let mut differences = BTreeSet::new();
    let mut seen = BTreeSet::new();
    for end in (1..=COMMANDS / COPY_INTERVAL).map(|round| round * COPY_INTERVAL) {
        while comparison.command_count() < end {
            for pipeline in generator.scene() {
                if let Some(difference) = comparison.run(&pipeline).await? {
                    bail!("{}", difference.description);
                }
            }
            let expected = events(redis, their_events).await?;
            let found = events(ours, our_events).await?;
            for key in expected.keys().chain(found.keys()) {
                let [expected, found] =
                    [&expected, &found].map(|all| all.get(key).cloned().unwrap_or_default());
                if !is_alike(&expected, &found) {
                    differences.insert(format!("{found:?} instead of {expected:?}"));
                }
                seen.extend(found);
            }
        }
        for key in redis.run(&["KEYS", "*"]).await?.array_items()? {
            swap(redis, ours, key.bytes()?).await?;
        }
        inspection::check_same_contents(servers[0], servers[1], DATABASE).await?;
    }
    ensure!(differences.is_empty(), "other events than in Redis: {differences:#?}");
    ensure!(WITHOUT_CHANGE.iter().all(|event| seen.contains(*event)), "only these events occur: {seen:?}");
    Ok(())
}

/// The events since the last call. A write marks their end.
async fn events(writer: &mut Connection, subscriber: &mut Connection) -> anyhow::Result<Events> {
    run(writer, "EVAL redis.call('set','marker',1);redis.call('del','marker') 0").await?;
    let mut events = Events::new();
    loop {
        let [.., channel, event] = &subscriber.reply().await?.0.array_items()?[..] else {
            bail!("no message")
        };
        if text(channel).ends_with(":marker") && text(event) == "del" {
            return Ok(events);
        }
        // Each server removes an expired key at a time of its own choice.
        if text(event) != "expired" {
            events.entry(channel.bytes()?.to_vec()).or_default().push(text(event));
        }
    }
}

fn is_alike(expected: &[String], found: &[String]) -> bool {
    let mut found = found.iter().peekable();
    expected
        .iter()
        .all(|event| found.next_if_eq(&event).is_some() || WITHOUT_CHANGE.contains(&event.as_str()))
        && found.next().is_none()
}
