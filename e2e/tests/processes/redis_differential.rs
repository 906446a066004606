//! Runs the same commands on a real Redis and on Trilith, and compares the replies byte by byte.
//!
//! `TRILITH_DIFFERENTIAL_STEPS` is the total number of commands (100,000).
//! `TRILITH_DIFFERENTIAL_SEEDS` is a comma-separated list of seeds, one per sequence (by default
//! four that depend on the scenario's seed). All intended differences are in
//! [`INTENDED_DIFFERENCES`].

use std::collections::BTreeMap;
use std::net::SocketAddr;

use anyhow::{Context as _, ensure};
use e2e::redis::{Comparison, Connection, Generator, RedisServer, Spread, inspection};
use e2e::{Cluster, ClusterOptions, Scenario};
use rand::RngExt as _;

const STEPS: u64 = 100_000;
const SEEDS: usize = 4;
/// The number of commands between two comparisons of the complete contents.
const INSPECTION_INTERVAL: u64 = 5_000;

/// The number of different kinds of difference after which a sequence is aborted.
const MAX_DIFFERENCES: usize = 60;

/// An intended difference from Redis.
struct IntendedDifference {
    why: &'static str,
    /// Commands for one connection. The reply to the last one differs.
    commands: fn() -> Vec<Vec<Vec<u8>>>,
    /// The reply of Redis to the last command.
    redis: &'static str,
    /// The beginning of Trilith's reply.
    ours: &'static str,
}

/// All intended differences. The generated sequences avoid them, and each one is verified
/// separately.
const INTENDED_DIFFERENCES: &[IntendedDifference] = &[
    IntendedDifference {
        why: "keys have at most 4 KiB",
        commands: || vec![words(&["SET", &"k".repeat(4_097), "v"])],
        redis: "OK",
        ours: "ERR",
    },
    IntendedDifference {
        why: "keys must not be empty",
        commands: || vec![words(&["SET", "", "v"])],
        redis: "OK",
        ours: "ERR",
    },
    IntendedDifference {
        why: "COPY stays within one table",
        commands: || vec![words(&["SET", "{tag}a", "v"]), words(&["COPY", "{tag}a", "{tag}b", "DB", "1"])],
        redis: "1",
        ours: "ERR",
    },
    IntendedDifference {
        why: "all keys of a transaction must be in one slot, so that it still works after a split",
        commands: || {
            let mut commands = vec![words(&["MULTI"]), words(&["SET", "a", "1"]), words(&["SET", "b", "1"])];
            commands.push(words(&["EXEC"]));
            commands
        },
        redis: "[Simple(\"OK\"), Simple(\"OK\")]",
        ours: "CROSSSLOT",
    },
    IntendedDifference {
        why: "RENAME needs both keys in one slot, like every atomic command with several keys",
        commands: || vec![words(&["SET", "a", "v"]), words(&["RENAME", "a", "b"])],
        redis: "OK",
        ours: "CROSSSLOT",
    },
];

fn words(words: &[&str]) -> Vec<Vec<u8>> {
    words.iter().map(|word| word.as_bytes().to_vec()).collect()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-redis"]
async fn trilith_replies_like_redis() -> anyhow::Result<()> {
    let scenario = Scenario::start("redis differential")?;
    let redis = RedisServer::start(&[]).await?;
    let cluster = Cluster::form(ClusterOptions::default()).await?;
    let (theirs, ours) = (redis.address(), cluster.redis_address(0)?);

    let seeds = seeds(&scenario)?;
    let steps = steps()? / seeds.len() as u64;
    // Run all sequences, even if one fails.
    let mut failed = Vec::new();
    let mut record = |description: String, outcome: anyhow::Result<()>| {
        scenario.log(
            outcome
                .as_ref()
                .map_or_else(|error| format!("{description}: {error:#}"), |()| description.clone()),
        );
        failed.extend(outcome.err().map(|_| description));
    };
    for seed in seeds {
        for (spread, steps) in [(Spread::OneSlot, steps * 4 / 5), (Spread::ManySlots, steps / 5)] {
            let outcome = run_sequence(theirs, ours, seed, spread, steps).await;
            record(format!("seed {seed}, {steps} commands, {spread:?}"), outcome.map(|_| ()));
        }
    }
    record("keys expire".to_owned(), inspection::check_expiry(ours).await);
    record(
        "SCAN returns all keys that are not deleted".to_owned(),
        inspection::check_scan_guarantee(ours).await,
    );
    record(
        "replies with large values keep their order".to_owned(),
        inspection::check_large_pipeline(ours).await,
    );
    for intended in INTENDED_DIFFERENCES {
        record(format!("intended: {}", intended.why), check(intended, theirs, ours).await);
    }
    ensure!(failed.is_empty(), "see above: {failed:#?}");
    cluster.finish()
}

/// Verifies the generator: the replies of two Redis servers must be equal, so they do not depend on
/// timing or on the server.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-redis"]
async fn two_redis_servers_reply_alike() -> anyhow::Result<()> {
    let scenario = Scenario::start("redis beside redis")?;
    let (one, other) = (RedisServer::start(&[]).await?, RedisServer::start(&[]).await?);
    let steps = steps()? / 5;
    for seed in seeds(&scenario)? {
        for spread in [Spread::OneSlot, Spread::ManySlots] {
            let keys = run_sequence(one.address(), other.address(), seed, spread, steps).await?;
            scenario.log(format_args!("seed {seed}: {steps} commands, {spread:?}, {keys} keys at the end"));
        }
    }
    inspection::check_expiry(one.address()).await?;
    inspection::check_scan_guarantee(one.address()).await?;
    inspection::check_large_pipeline(one.address()).await
}

/// Verifies the comparison: a wrong reply must be found, and reported with everything needed to
/// reproduce it.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-redis"]
async fn wrong_replies_are_found() -> anyhow::Result<()> {
    let scenario = Scenario::start("redis beside a wrong redis")?;
    let right = RedisServer::start(&[]).await?;
    // Each --rename-command needs two further arguments.
    let wrong: [(&str, &[&str]); 4] = [
        ("a command is missing", &["--rename-command", "SUBSTR", "ELSEWHERE"]),
        (
            "INCR and DECR are exchanged",
            &[
                "--rename-command",
                "INCR",
                "THIRD",
                "--rename-command",
                "DECR",
                "INCR",
                "--rename-command",
                "THIRD",
                "DECR",
            ],
        ),
        (
            "PERSIST deletes the key",
            &["--rename-command", "PERSIST", "THIRD", "--rename-command", "GETDEL", "PERSIST"],
        ),
        ("values have a limit", &["--proto-max-bulk-len", "32mb"]),
    ];
    for (description, arguments) in wrong {
        let wrong = RedisServer::start(arguments).await?;
        let outcome = run_sequence(right.address(), wrong.address(), 1, Spread::OneSlot, 20_000).await;
        let message = outcome.err().with_context(|| format!("not found: {description}"))?.to_string();
        for part in ["seed 1", "step ", "Redis: ", "ours: "] {
            ensure!(message.contains(part), "{part:?} is missing: {message}");
        }
        scenario.log(format_args!("{description}:\n{message}"));
    }
    let wrong = RedisServer::start(&[]).await?;
    Connection::open(wrong.address()).await?.command(&["SET", "more", "1"]).await?;
    let message = inspection::check_same_contents(right.address(), wrong.address()).await;
    let message = message.err().context("an additional key is not found")?.to_string();
    ensure!(message.contains("unexpected [\"more\"]"), "{message}");
    Ok(())
}

/// Runs a sequence, and compares the complete contents regularly and at the end. Returns the number
/// of keys at the end. All kinds of difference are collected, so that one run reports them all.
async fn run_sequence(
    redis: SocketAddr,
    ours: SocketAddr,
    seed: u64,
    spread: Spread,
    steps: u64,
) -> anyhow::Result<usize> {
    let mut generator = Generator::new(seed, spread)?;
    let mut comparison = Comparison::start(redis, ours, seed).await?;
    let mut differences = BTreeMap::new();
    let (mut inspected, mut keys) = (0, 0);
    while comparison.command_count() < steps && differences.len() < MAX_DIFFERENCES {
        for pipeline in generator.scene() {
            if let Some(difference) = comparison.run(&pipeline).await? {
                differences.entry(difference.kind).or_insert(difference.description);
                comparison.restart().await?;
                break;
            }
        }
        if comparison.command_count() - inspected >= INSPECTION_INTERVAL
            || comparison.command_count() >= steps
        {
            inspected = comparison.command_count();
            match inspection::check_same_contents(redis, ours).await {
                Ok(found) => keys = found,
                Err(error) => {
                    let message = format!("seed {seed}, after step {inspected}: {error:#}");
                    differences.insert(format!("{error:.40}"), message);
                    comparison.restart().await?;
                }
            }
        }
    }
    let messages: Vec<_> = differences.values().map(String::as_str).collect();
    ensure!(messages.is_empty(), "{} kinds of difference\n\n{}", messages.len(), messages.join("\n\n"));
    Ok(keys)
}

async fn check(intended: &IntendedDifference, redis: SocketAddr, ours: SocketAddr) -> anyhow::Result<()> {
    for (name, server, expected) in [("Redis", redis, intended.redis), ("ours", ours, intended.ours)] {
        let mut connection = Connection::open(server).await?;
        connection.command(&["FLUSHDB"]).await?;
        let mut last = None;
        for command in (intended.commands)() {
            last = Some(connection.command_bytes(&command).await?);
        }
        let last = last.context("no command")?;
        let reply = last.to_string();
        ensure!(reply.starts_with(expected), "{name} returned {reply:?}, expected {expected:?}");
    }
    Ok(())
}

fn steps() -> anyhow::Result<u64> {
    match std::env::var("TRILITH_DIFFERENTIAL_STEPS") {
        Ok(text) => text.parse().with_context(|| format!("TRILITH_DIFFERENTIAL_STEPS is {text:?}")),
        Err(_) => Ok(STEPS),
    }
}

fn seeds(scenario: &Scenario) -> anyhow::Result<Vec<u64>> {
    match std::env::var("TRILITH_DIFFERENTIAL_SEEDS") {
        Ok(text) => {
            let seeds = text.split(',').map(|seed| seed.trim().parse());
            seeds.collect::<Result<_, _>>().with_context(|| format!("TRILITH_DIFFERENTIAL_SEEDS is {text:?}"))
        }
        Err(_) => {
            let mut random = scenario.random(1);
            Ok((0..SEEDS).map(|_| random.random_range(0..1_000_000)).collect())
        }
    }
}
