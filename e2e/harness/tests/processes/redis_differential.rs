//! Runs the same commands on a real Redis and on Trilith, and compares the replies byte by byte.
//!
//! `TRILITH_DIFFERENTIAL_STEPS` is the total number of commands (100,000). A script counts as one.
//! `TRILITH_DIFFERENTIAL_SEEDS` is a comma-separated list of seeds (by default four that depend on the
//! scenario's seed). Each seed has one sequence for each of the [`SPREADS`]. Sequences run in parallel,
//! each in its own database. All intended differences are in [`INTENDED_DIFFERENCES`].

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use anyhow::{Context as _, ensure};
use e2e::redis::generator::SCRIPT;
use e2e::redis::{Comparison, Connection, Generator, RedisServer, Spread, inspection};
use e2e::scenario::size_or;
use e2e::{Cluster, ClusterOptions, Scenario};
use futures::future::{join_all, try_join_all};
use rand::RngExt as _;

const STEPS: u64 = 100_000;
/// The default number of seeds, and the number of those that run at a time.
const SEEDS: u8 = 4;
/// The kinds of sequence, the first of their databases, and their percentage of the commands.
const SPREADS: [(Spread, u8, u64); 3] =
    [(Spread::OneSlot, 0, 40), (Spread::ManySlots, SEEDS, 15), (Spread::AnyKeys, 2 * SEEDS, 45)];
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
        why: "the empty key is stored under this name",
        commands: || vec![words(&["SET", "{06S}(empty key)", "v"])],
        redis: "OK",
        ours: "ERR",
    },
    IntendedDifference {
        why: "a string over the limit aborts its transaction or script",
        commands: || {
            vec![words(&["EVAL", "redis.pcall('SETRANGE', KEYS[1], 8388608, 'v') return 1", "1", "long"])]
        },
        redis: "1",
        ours: "ERR string exceeds maximum allowed size",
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
    IntendedDifference {
        why: "a blocking command in a script returns at once, as in a transaction",
        commands: || vec![words(&["EVAL", "return redis.call('BLPOP', KEYS[1], 0)", "1", "a"])],
        redis: "ERR This Redis command is not allowed from script",
        ours: "(nil)",
    },
    IntendedDifference {
        why: "scripts do not know the commands on a connection",
        commands: || vec![words(&["EVAL", "return redis.call('UNWATCH')", "0"])],
        redis: "ERR This Redis command is not allowed from script",
        ours: "ERR Unknown Redis command called from script",
    },
];

/// The commands of the server that no sequence has, after the reason.
const NOT_GENERATED: &[(&str, &str)] = &[
    ("the replies depend on the server, so `inspection` checks them", "dbsize keys randomkey scan"),
    (
        "the replies describe the server, its clock or its storage",
        "command config info latency memory object role slowlog time wait",
    ),
    ("they concern the cluster or its users", "acl asking auth cluster readonly readwrite"),
    ("it clears the databases of all sequences", "flushall"),
    (
        "their values have other bytes, so `redis_equivalence` tests them",
        "dump pfadd pfcount pfmerge restore",
    ),
    ("the suite of redis-py tests them", "lcs sort sort_ro"),
    ("Redis does not have them", "exportpart importpart update"),
    ("it ends the connection", "quit"),
    ("all sequences share the cache of scripts", "script"),
    (
        "messages are no replies, so `redis_pub_sub` tests them",
        "psubscribe publish pubsub punsubscribe spublish ssubscribe subscribe sunsubscribe unsubscribe",
    ),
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
    let theirs = redis.address();
    let ours = cluster.redis_address(0)?;
    // These get the rule of one slot, like `default`. SELECT creates the others, which allow any keys.
    let tables: Vec<_> = (1..2 * SEEDS).map(|database| database.to_string()).collect();
    try_join_all(tables.iter().map(|table| cluster.create_table(table, 8))).await?;

    let seeds = seeds(&scenario)?;
    let steps = steps()?.div_ceil(seeds.len() as u64);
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
    for seeds in seeds.chunks(SEEDS.into()) {
        let mut sequences = Vec::new();
        for (spread, first_database, percent) in SPREADS {
            for (&seed, database) in seeds.iter().zip(first_database..) {
                let steps = (steps * percent).div_ceil(100);
                sequences.push(async move {
                    let outcome = run_sequence(theirs, ours, database, seed, spread, steps).await;
                    (format!("seed {seed}, {steps} commands, {spread:?}"), outcome.map(|_| ()))
                });
            }
        }
        for (description, outcome) in join_all(sequences).await {
            record(description, outcome);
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

#[tokio::test(flavor = "multi_thread")]
async fn every_command_is_generated_or_has_a_reason() -> anyhow::Result<()> {
    let cluster =
        Cluster::form(ClusterOptions { nodes: 1, partitions: 1, ..ClusterOptions::default() }).await?;
    let mut connection = Connection::open(cluster.redis_address(0)?).await?;
    let name = |word: &[u8]| String::from_utf8_lossy(word).to_lowercase();
    let mut missing = BTreeSet::new();
    for command in connection.command(&["COMMAND", "LIST"]).await?.array_items()? {
        missing.insert(name(command.bytes()?));
    }
    let mut generator = Generator::new(1, Spread::AnyKeys, 0, Vec::new())?;
    for command in (0..3_000).flat_map(|_| generator.scene()).flat_map(|pipeline| pipeline.commands) {
        missing.remove(&name(command.words.first().context("an empty command")?));
    }
    for command in NOT_GENERATED.iter().flat_map(|(_, commands)| commands.split(' ')) {
        ensure!(missing.remove(command), "{command} is generated or unknown: remove it from NOT_GENERATED");
    }
    ensure!(missing.is_empty(), "generate {missing:?}, or add them to NOT_GENERATED");
    cluster.finish()
}

/// Verifies the generator: the replies of two Redis servers must be equal, so they do not depend on
/// timing or on the server.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-redis"]
async fn two_redis_servers_reply_alike() -> anyhow::Result<()> {
    let scenario = Scenario::start("redis beside redis")?;
    let one = RedisServer::start(&[]).await?;
    let other = RedisServer::start(&[]).await?;
    let steps = steps()? / 5;
    for seed in seeds(&scenario)? {
        let run = |(spread, database, _)| {
            run_sequence(one.address(), other.address(), database, seed, spread, steps)
        };
        let keys = try_join_all(SPREADS.map(run)).await?;
        scenario.log(format_args!("seed {seed}: {steps} commands of each kind, {keys:?} keys at the end"));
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
        let outcome = run_sequence(right.address(), wrong.address(), 0, 1, Spread::OneSlot, 20_000).await;
        let message = outcome.err().with_context(|| format!("not found: {description}"))?.to_string();
        for part in ["seed 1", "step ", "Redis: ", "ours: "] {
            ensure!(message.contains(part), "{part:?} is missing: {message}");
        }
        scenario.log(format_args!("{description}:\n{message}"));
    }
    let wrong = RedisServer::start(&[]).await?;
    Connection::open(wrong.address()).await?.command(&["SET", "more", "1"]).await?;
    let message = inspection::check_same_contents(right.address(), wrong.address(), 0).await;
    let message = message.err().context("an additional key is not found")?.to_string();
    ensure!(message.contains("unexpected [\"more\"]"), "{message}");
    Ok(())
}

/// Runs a sequence, and compares the complete contents regularly and at the end. Returns the number
/// of keys at the end. All kinds of difference are collected, so that one run reports them all.
async fn run_sequence(
    redis: SocketAddr,
    ours: SocketAddr,
    database: u8,
    seed: u64,
    spread: Spread,
    steps: u64,
) -> anyhow::Result<usize> {
    let digest = load_script(redis).await?;
    ensure!(load_script(ours).await? == digest, "the digests of the script differ");
    let mut generator = Generator::new(seed, spread, database, digest)?;
    let mut comparison = Comparison::start(redis, ours, database, seed).await?;
    let mut differences = BTreeMap::new();
    let mut inspected = 0;
    let mut keys = 0;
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
            match inspection::check_same_contents(redis, ours, database).await {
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

async fn load_script(server: SocketAddr) -> anyhow::Result<Vec<u8>> {
    let digest = Connection::open(server).await?.command(&["SCRIPT", "LOAD", SCRIPT]).await?;
    Ok(digest.bytes()?.to_vec())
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
    size_or("TRILITH_DIFFERENTIAL_STEPS", STEPS)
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
