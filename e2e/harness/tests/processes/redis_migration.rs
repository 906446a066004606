//! Follows docs/developing/migration.md: jobs in database 0 and sessions in database 1 move to Trilith, and back.
//!
//! `TRILITH_MIGRATION_KEYS` is the number of further sessions (5,000). The way in is `trilith import`, unless
//! `TRILITH_REDIS_SHAKE` is the path of `redis-shake`, which the tests cannot install.

use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::ensure;
use e2e::redis::{Connection, RedisServer};
use e2e::scenario::size_or;
use e2e::{Cluster, ClusterOptions, Scenario, until};
use tokio::process::{Child, Command};

use crate::redis_clients::scripts::client_path;
use crate::redis_transcript::{expect, run};

/// Each period of the application runs at least this many jobs.
const MIN_JOBS: usize = 30;
const COPY_TIMEOUT: Duration = Duration::from_secs(1_800);
/// The application runs until the replication lag is below this.
const MAX_LAG: Duration = Duration::from_secs(1);
const REDIS_OPTIONS: [&str; 4] = ["--enable-debug-command", "local", "--repl-diskless-sync-delay", "0"];

/// `bullmq_migration.js`, with its journal of added and finished jobs.
struct Application {
    process: Child,
    journal: PathBuf,
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-redis"]
async fn an_application_moves_to_trilith_and_back() -> anyhow::Result<()> {
    let scenario = Scenario::start("migration")?;
    let folder = tempfile::tempdir()?;
    let folder = folder.path();
    let redis = RedisServer::start(&REDIS_OPTIONS).await?;
    let cluster = Cluster::form(ClusterOptions { partitions: 0, ..ClusterOptions::default() }).await?;
    cluster
        .trilith_as_owner(&["table", "create", "default", "--transactions", "any-keys"])
        .await?
        .exited_with(0)?;
    let servers = [redis.address(), cluster.redis_address(0)?];
    let keys: u64 = size_or("TRILITH_MIGRATION_KEYS", 5_000)?;
    let sessions = &mut Connection::open_database(redis.address(), 1).await?;
    expect(sessions, &format!("DEBUG POPULATE {keys} earlier 100"), "OK").await?;

    let application = Application::start(redis.address(), folder, "serve").await?;
    let shake = match std::env::var("TRILITH_REDIS_SHAKE") {
        Ok(program) => Some(start_shake(&scenario, &program, servers, folder).await?),
        Err(_) => None,
    };
    application.await_jobs(MIN_JOBS).await?;
    scenario.log("the application stops");
    let stopped_at = Instant::now();
    application.stop().await?;
    if let Some(mut shake) = shake {
        await_marker(servers, "stopped").await?;
        shake.kill().await?;
    } else {
        cluster
            .trilith_as_owner(&["import", &format!("redis://{}", redis.address())])
            .await?
            .exited_with(0)?;
        ensure_same_sessions(servers).await?;
    }
    let mut pause = stopped_at.elapsed();
    scenario.log("Trilith has all writes");
    let copy = export(&cluster, folder).await?;
    let digest = run(sessions, "DEBUG DIGEST").await?;
    expect(&mut Connection::open(copy.address()).await?, "DEBUG DIGEST", &digest).await?;
    drop((redis, copy));

    let started_at = Instant::now();
    let application = Application::start(servers[1], folder, "serve").await?;
    pause += started_at.elapsed();
    scenario.log(format!(
        "{keys} keys are equal. Without the comparison, the application stopped for {pause:.1?}"
    ));
    application.await_jobs(MIN_JOBS).await?;
    application.stop().await?;
    let redis = export(&cluster, folder).await?;
    let servers = [redis.address(), servers[1]];
    e2e::redis::inspection::check_same_contents(servers[0], servers[1], 0).await?;
    ensure_same_sessions(servers).await?;
    scenario.log("the data is equal after the way back");
    Application::start(redis.address(), folder, "drain").await?.stop().await?;

    let journal = fs::read_to_string(folder.join("journal"))?;
    let mut by_job = BTreeMap::<&str, Vec<&str>>::new();
    for (step, job) in journal.lines().filter_map(|line| line.split_once(' ')) {
        by_job.entry(job).or_default().push(step);
    }
    scenario.log(format!("{} jobs were added", by_job.len()));
    by_job.retain(|_, steps| *steps != ["added", "finished"]);
    ensure!(by_job.is_empty(), "jobs were lost or repeated: {by_job:?}");
    cluster.finish()
}

/// Returns when the existing keys are copied, and also the writes that have queued up meanwhile.
async fn start_shake(
    scenario: &Scenario,
    program: &str,
    servers @ [source, target]: [SocketAddr; 2],
    folder: &Path,
) -> anyhow::Result<Child> {
    let settings = format!("[sync_reader]\naddress = \"{source}\"\n[redis_writer]\naddress = \"{target}\"\n");
    fs::write(folder.join("shake.toml"), settings)?;
    let shake = Command::new(program).arg("shake.toml").current_dir(folder).kill_on_drop(true).spawn()?;
    // The first marker may be part of the snapshot.
    await_marker(servers, "begun").await?;
    let mut markers = 0;
    until::poll("RedisShake has caught up", COPY_TIMEOUT, Duration::from_millis(50), async || {
        markers += 1;
        let sent_at = Instant::now();
        await_marker(servers, &markers.to_string()).await?;
        let lag = sent_at.elapsed();
        scenario.log(format!("the replication lag is {lag:.1?}"));
        ensure!(lag < MAX_LAG);
        Ok(())
    })
    .await?;
    Ok(shake)
}

/// Waits until Trilith has all earlier writes of the Redis.
async fn await_marker([source, target]: [SocketAddr; 2], marker: &str) -> anyhow::Result<()> {
    run(&mut Connection::open(source).await?, &format!("SET migration {marker}")).await?;
    let target = &mut Connection::open(target).await?;
    until::poll("the marker arrives", COPY_TIMEOUT, Duration::from_millis(50), async || {
        expect(target, "GET migration", marker).await
    })
    .await
}

/// Exports all databases, and starts a Redis with the file.
async fn export(cluster: &Cluster, folder: &Path) -> anyhow::Result<RedisServer> {
    let file = folder.join("dump.rdb").display().to_string();
    cluster.trilith_as_owner(&["export", &file]).await?.exited_with(0)?;
    RedisServer::start(&[&REDIS_OPTIONS[..], &["--dir", &folder.display().to_string()]].concat()).await
}

/// Compares the sessions of the application, with their exact deadlines.
async fn ensure_same_sessions([redis, ours]: [SocketAddr; 2]) -> anyhow::Result<()> {
    let redis = &mut Connection::open_database(redis, 1).await?;
    let ours = &mut Connection::open_database(ours, 1).await?;
    expect(ours, "DBSIZE", &run(redis, "DBSIZE").await?).await?;
    for (pattern, read) in [("session:*", "GET"), ("cart:*", "HGETALL")] {
        for key in run(redis, &format!("KEYS {pattern}")).await?.split(' ') {
            ensure!(!key.is_empty(), "no key matches {pattern}");
            for command in [read, "PEXPIRETIME"].map(|command| format!("{command} {key}")) {
                expect(ours, &command, &run(redis, &command).await?).await?;
            }
        }
    }
    Ok(())
}

impl Application {
    /// Returns when it has run a job.
    async fn start(server: SocketAddr, folder: &Path, role: &str) -> anyhow::Result<Self> {
        let journal = folder.join("journal");
        let process = Command::new(client_path("application.sh"))
            .args(["bullmq-migration", &format!("redis://{server}"), role])
            .arg(&journal)
            .stdin(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;
        let application = Self { process, journal };
        application.await_jobs(1).await?;
        Ok(application)
    }

    async fn await_jobs(&self, count: usize) -> anyhow::Result<()> {
        let finished = || fs::read_to_string(&self.journal).unwrap_or_default().matches("finished").count();
        let wanted = finished() + count;
        until("jobs are finished", async || {
            ensure!(finished() >= wanted);
            Ok(())
        })
        .await
    }

    /// The end of its input stops it.
    async fn stop(mut self) -> anyhow::Result<()> {
        let status = tokio::time::timeout(e2e::TIMEOUT, self.process.wait()).await??;
        ensure!(status.success(), "the application has ended with {status}");
        Ok(())
    }
}
