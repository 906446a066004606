//! Tests that job queues lose no acknowledged job, and that no worker exits, while nodes are killed.
//!
//! A program adds jobs through one node, and runs them through another. It prints `started`, and adds jobs
//! until it has got SIGUSR2 and `TRILITH_JOBS` of them are acknowledged. It succeeds when those have all run.
//! A job may run twice, because the clients repeat their commands after their own node was killed.

use std::time::Duration;

use anyhow::ensure;
use e2e::process::Process;
use e2e::scenario::size_or;
use e2e::{Cluster, ClusterOptions, Scenario, until};
use rustix::process::Signal;
use tokio::time::{MissedTickBehavior, interval};

use crate::redis_clients::scripts::client_path;

const JOBS: u64 = 5_000;
const KILL_INTERVAL: Duration = Duration::from_secs(10);
const NODES: usize = 3;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-redis"]
async fn bullmq_loses_no_job_while_nodes_are_killed() -> anyhow::Result<()> {
    run_jobs("bullmq-kills").await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-redis"]
async fn asynq_loses_no_job_while_nodes_are_killed() -> anyhow::Result<()> {
    run_jobs("asynq-kills").await
}

async fn run_jobs(application: &'static str) -> anyhow::Result<()> {
    let scenario = Scenario::start(application)?;
    let options = ClusterOptions { nodes: NODES, partitions: 1, ..ClusterOptions::default() };
    let mut cluster = Cluster::form(options).await?;
    let partition = cluster.partition_of("default", b"jobs").await?;
    let command = [
        client_path("application.sh"),
        application.to_owned(),
        format!("redis://{}", cluster.redis_address(0)?),
        format!("redis://{}", cluster.redis_address(1)?),
        size_or("TRILITH_JOBS", JOBS)?.to_string(),
    ];
    let folder = tempfile::tempdir()?;
    let mut program = Process::start(application, &command, &folder.path().join("log"))?;
    until("the workers have started", async || {
        let has_exited = program.exit_status()?.is_some();
        ensure!(has_exited || program.log_tail().contains("started"), "{}", program.log_tail());
        Ok(())
    })
    .await?;

    let mut ticks = interval(KILL_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    // The first tick is immediate.
    ticks.tick().await;
    let mut kills = 0;
    let mut leader_kills = 0;
    let mut node = 0;
    let status = loop {
        ticks.tick().await;
        if let Some(status) = program.exit_status()? {
            break status;
        }
        let leader = cluster.leader_of(partition).await?;
        node = if kills == 0 { leader } else { (node + 1) % NODES };
        cluster.kill9(node)?;
        kills += 1;
        leader_kills += usize::from(node == leader);
        // Otherwise the node could return before the others have held an election.
        cluster.leader_of(partition).await?;
        cluster.start(node).await?;
        cluster.await_healthy().await?;
        if kills == NODES && program.exit_status()?.is_none() {
            program.signal(Signal::USR2)?;
        }
    };
    ensure!(status.success(), "{application} has ended with {status}\n{}", program.log_tail());
    scenario.log(format_args!("{kills} kills, {leader_kills} of them of the leader\n{}", program.log_tail()));
    cluster.finish()
}
