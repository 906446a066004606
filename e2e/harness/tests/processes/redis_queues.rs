//! Tests queues on the Redis protocol: blocking commands, scripts, and failovers without errors.
//!
//! `TRILITH_JOBS` is the minimum number of jobs. More jobs also have more faults.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use e2e::redis::{Connection, Reply};
use e2e::scenario::size_or;
use e2e::{Cluster, ClusterOptions, Scenario, TIMEOUT, limit, until};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::timeout;

/// Jobs have this size, so that the list has tree nodes, and the responses are larger than those of other writes.
const JOB_BYTES: usize = 1_500;
const JOBS: u64 = 300;
const FAULTS: [&str; 3] = ["kill", "pause", "stop"];
/// Each round has all faults.
const JOBS_PER_ROUND: u64 = 10_000;
const PUSH: &str = "redis.call('LPUSH', 'jobs', ARGV[1]) return redis.call('HINCRBY', 'counts', 'pushed', 1)";

#[tokio::test(flavor = "multi_thread")]
async fn a_queue_loses_and_repeats_nothing_while_the_node_of_its_clients_lives() -> anyhow::Result<()> {
    let scenario = Scenario::start("queues")?;
    let mut cluster = Cluster::form(ClusterOptions { partitions: 1, ..ClusterOptions::default() }).await?;
    let partition = cluster.partition_of("default", b"jobs").await?;
    a_client_that_has_left_pops_nothing(&cluster).await?;
    let leader = cluster.leader_of(partition).await?;
    let term = async || anyhow::Ok(cluster.group_at(leader, partition).await?.context("no replica")?.term);
    let before = term().await?;
    scripts_stay_within_their_limits(&cluster).await?;
    // An overloaded machine can cause an election too.
    ensure!(term().await? == before || !limit::is_enforced(), "the scripts have caused an election");
    scenario.log("a client that has left pops nothing, and scripts stay within their limits");

    let jobs = size_or("TRILITH_JOBS", JOBS)?.max(JOBS);
    let faults = FAULTS.repeat(jobs.div_ceil(JOBS_PER_ROUND) as usize);
    // Half of the jobs come before their fault.
    let jobs_between_faults = jobs.div_ceil(2 * faults.len() as u64);
    for fault in faults {
        let leader = cluster.leader_of(partition).await?;
        let address = cluster.redis_address((leader + 1) % 3)?;
        let popped = Arc::new(AtomicU64::new(0));
        let is_done = Arc::new(AtomicBool::new(false));
        let producer = tokio::spawn(produce(address, Arc::clone(&is_done)));
        let consumer = tokio::spawn(consume(address, Arc::clone(&popped)));
        let progress = async |from: u64| {
            let has_progress = || popped.load(Ordering::Relaxed) >= from + jobs_between_faults;
            until("jobs are done", async || {
                ensure!(has_progress() || producer.is_finished() || consumer.is_finished());
                Ok(())
            })
            .await
        };
        progress(0).await?;
        match fault {
            "kill" => cluster.kill9(leader)?,
            "pause" => cluster.pause(leader)?,
            _ => drop(cluster.stop(leader).await?),
        }
        progress(popped.load(Ordering::Relaxed)).await?;
        if fault == "pause" {
            cluster.resume(leader)?;
        } else {
            cluster.start(leader).await?;
        }
        is_done.store(true, Ordering::Relaxed);
        let pushed = producer.await?.context(fault)?;
        consumer.await?.context(fault)?;
        ensure!(popped.load(Ordering::Relaxed) == pushed);
        scenario.log(format_args!("{fault} of the leader: {pushed} jobs, each once and in order"));
        cluster.await_healthy().await?;
    }
    cluster.finish()
}

/// Pushes numbered jobs with a script, and then an empty one. Returns their number.
async fn produce(address: SocketAddr, is_done: Arc<AtomicBool>) -> anyhow::Result<u64> {
    let mut connection = Connection::open(address).await?;
    connection.command(&["DEL", "counts"]).await?.integer()?;
    let digest = String::from_utf8(connection.command(&["SCRIPT", "LOAD", PUSH]).await?.bytes()?.to_vec())?;
    let mut pushed = 0;
    while !is_done.load(Ordering::Relaxed) {
        pushed += 1;
        let count = connection.command(&["EVALSHA", &digest, "0", &format!("{pushed:0JOB_BYTES$}")]).await?;
        ensure!(count == Reply::Integer(pushed), "job {pushed}: {count}");
    }
    connection.command(&["LPUSH", "jobs", ""]).await?.integer()?;
    Ok(pushed as u64)
}

async fn consume(address: SocketAddr, popped: Arc<AtomicU64>) -> anyhow::Result<()> {
    let mut connection = Connection::open(address).await?;
    loop {
        let reply = connection.command(&["BRPOP", "other", "jobs", "0"]).await?.array_items()?;
        let job = str::from_utf8(reply.last().context("an empty reply")?.bytes()?)?;
        if job.is_empty() {
            return Ok(());
        }
        let job = job.parse::<u64>()?;
        let expected = popped.fetch_add(1, Ordering::Relaxed) + 1;
        ensure!(job == expected, "job {job} came in place of job {expected}");
    }
}

async fn a_client_that_has_left_pops_nothing(cluster: &Cluster) -> anyhow::Result<()> {
    for node in 0..3 {
        let mut leaving = Connection::open(cluster.redis_address(node)?).await?;
        // The reply before a blocking command is sent at once.
        leaving.send(b"PING\r\nBRPOP waiting 0\r\n").await?;
        leaving.reply().await?;
        leaving.stream().shutdown().await?;
        let mut rest = Vec::new();
        timeout(TIMEOUT, leaving.stream().read_to_end(&mut rest)).await.context("it is still blocked")??;
        ensure!(rest.is_empty(), "{}", rest.escape_ascii());
    }
    let mut connection = Connection::open(cluster.redis_address(0)?).await?;
    ensure!(connection.command(&["BRPOP", "waiting", "0.01"]).await? == Reply::Array(None));
    connection.command(&["RPUSH", "waiting", "job"]).await?;
    ensure!(connection.command(&["LLEN", "waiting"]).await? == Reply::Integer(1));
    Ok(())
}

async fn scripts_stay_within_their_limits(cluster: &Cluster) -> anyhow::Result<()> {
    let user = cluster.create_user("worker", &["--grant", "default:own:=read,write"]).await?;
    let mut connection = Connection::open(cluster.redis_address(1)?).await?;
    connection.command(&["AUTH", &user.name, &user.secret]).await?;
    let additions = format!("local s, x = string.rep('1', 3e7) {}", "x = s + 0 ".repeat(10_000));
    for script in [
        "while true do pcall(function() while true do end end) end",
        &additions,
        "local s, all = string.rep('1', 3e7), {} for i = 1, 5e3 do all[i] = s end math.max(unpack(all))",
        "string.find(string.rep('a', 200), string.rep('a*', 20) .. 'b')",
        "local all = {} for i = 1, 1e9 do all[i] = string.rep('x', 1e6) .. i end",
        "for i = 1, 1e3 do pcall(redis.call, 'RPUSH', 'own:list', string.rep('x', 1e6)) end",
    ] {
        let script = format!("redis.call('SET', 'own:mark', 1) {script}");
        let began = Instant::now();
        let reply = connection.command(&["EVAL", &script, "0"]).await?;
        limit::check(format_args!("{script:.200}"), began.elapsed(), Duration::from_secs(2))?;
        ensure!(matches!(reply, Reply::Error(_)), "{script:.200}: {reply}");
        ensure!(
            connection.command(&["EXISTS", "own:mark", "own:list"]).await? == Reply::Integer(0),
            "{script:.200}"
        );
    }
    for call in ["'LLEN', 'waiting'", "'SET', 'other', 1", "'PUBLISH', 'other', 1"] {
        let reply = connection.command(&["EVAL", &format!("return redis.call({call})"), "0"]).await?;
        ensure!(matches!(&reply, Reply::Error(error) if error.contains("NOPERM")), "{call}: {reply}");
    }
    let keys = connection
        .command(&["EVAL", "redis.call('SET', 'own:a', 1) return redis.call('KEYS', '*')", "0"])
        .await?;
    ensure!(keys == Reply::Array(Some(vec![Reply::Bulk(Some(b"own:a".to_vec()))])), "{keys}");
    Ok(())
}
