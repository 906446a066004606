//! Tests applications while the leader of their table is killed. Their clients use the two other nodes.
//!
//! A program of `e2e/clients/application.sh` prints [`READY_LINE`] during its load. The test kills the leader,
//! and closes the input of the program when there is a new one.

use std::fs::{self, File};
use std::net::SocketAddr;
use std::process::Stdio;

use anyhow::{Context as _, ensure};
use e2e::process::log_tail;
use e2e::redis::RedisServer;
use e2e::{Cluster, ClusterOptions, until};
use tokio::process::Command;

use crate::redis_clients::scripts::client_path;

const NODES: usize = 3;
const READY_LINE: &str = "ready for the failover";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-redis"]
async fn dramatiq_runs_each_job_once() -> anyhow::Result<()> {
    check_application("dramatiq", 1).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-redis"]
async fn rueidis_keeps_no_stale_value() -> anyhow::Result<()> {
    check_application("rueidis", 2).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-redis"]
async fn rueidislock_excludes_and_wakes_waiters() -> anyhow::Result<()> {
    check_application("rueidislock", 3).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-redis"]
async fn centrifuge_delivers_all_messages_in_order() -> anyhow::Result<()> {
    check_application("centrifuge", 0).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-redis"]
async fn redisson_updates_caches_and_calls_listeners() -> anyhow::Result<()> {
    check_application("redisson", 4).await
}

/// Runs an application with a real Redis, which is not killed, and then with a cluster.
async fn check_application(name: &str, database: u8) -> anyhow::Result<()> {
    let server = RedisServer::start(&[]).await?;
    let control = run_application(name, database, [server.address(); 2], async { Ok(()) });
    control.await.context("it fails with a real Redis")?;

    // The leader must not move to a node with clients.
    let arguments = vec!["--rebalance=off".to_owned()];
    let options = ClusterOptions { nodes: NODES, partitions: 0, arguments, ..ClusterOptions::default() };
    let mut cluster = Cluster::form(options).await?;
    let table = if database == 0 { "default".to_owned() } else { database.to_string() };
    cluster.create_table(&table, 1).await?;
    cluster.await_healthy().await?;
    let partition = cluster.partition_of(&table, b"key").await?;
    let leader = cluster.leader_of(partition).await?;
    let first = cluster.redis_address((leader + 1) % NODES)?;
    let second = cluster.redis_address((leader + 2) % NODES)?;
    let failover = async {
        ensure!(cluster.leader_of(partition).await? == leader, "the leader has changed without a fault");
        cluster.kill9(leader)?;
        cluster.leader_of(partition).await.map(drop)
    };
    run_application(name, database, [first, second], failover).await?;
    cluster.finish()
}

async fn run_application(
    name: &str,
    database: u8,
    addresses: [SocketAddr; 2],
    failover: impl Future<Output = anyhow::Result<()>>,
) -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let log = folder.path().join("log");
    let output = File::create(&log)?;
    let mut program = Command::new(client_path("application.sh"))
        .arg(name)
        .args(addresses.map(|address| format!("redis://{address}/{database}")))
        .stdin(Stdio::piped())
        .stdout(output.try_clone()?)
        .stderr(output)
        .spawn()?;
    let is_ready = until("the application is ready for the failover", async || {
        let is_ready = String::from_utf8_lossy(&fs::read(&log)?).contains(READY_LINE);
        ensure!(is_ready || program.try_wait()?.is_some(), "{}", log_tail(name, &log));
        Ok(is_ready)
    })
    .await?;
    ensure!(is_ready, "{name} has ended before the failover\n{}", log_tail(name, &log));
    let outcome = failover.await;
    drop(program.stdin.take());
    // The script has a timeout, and stops its workers when it ends.
    let status = program.wait().await?;
    outcome?;
    ensure!(status.success(), "{name} has ended with {status}\n{}", log_tail(name, &log));
    Ok(())
}
