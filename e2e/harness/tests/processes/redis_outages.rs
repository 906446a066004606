//! Tests Celery, Sidekiq and BullMQ behind a load balancer, while nodes and links fail.
//!
//! Each application has a producer and a worker, and a database of its own. They print `acknowledged job-N;` and
//! `ran job-N;`.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{bail, ensure};
use e2e::network::Network;
use e2e::process::Process;
use e2e::redis::load_balancer::LoadBalancer;
use e2e::redis::{Connection, Reply};
use e2e::until::until_every;
use e2e::{Cluster, ClusterOptions, Scenario, until};
use rand::seq::SliceRandom as _;
use tempfile::TempDir;
use tokio::time::sleep;

use crate::redis_clients::scripts::client_path;

const NODES: usize = 3;
const DATABASES: [(&str, u8); 3] = [("celery", 1), ("sidekiq", 2), ("bullmq", 3)];
/// These are longer than the timeouts of a node.
const FAULT_DURATION: Duration = Duration::from_secs(12);
const OUTAGE_DURATION: Duration = Duration::from_secs(30);
/// An application works if this many new jobs run.
const PROGRESS_JOBS: usize = 20;
const LOG_INTERVAL: Duration = Duration::from_millis(500);

struct Application {
    name: &'static str,
    balancer: LoadBalancer,
    processes: Vec<Process>,
    /// It has a log for each role.
    folder: TempDir,
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-redis"]
async fn job_queues_behind_a_load_balancer_survive_outages() -> anyhow::Result<()> {
    let scenario = Scenario::start("outages")?;
    let network = Network::with_namespaces()?;
    let options = ClusterOptions { nodes: NODES, partitions: 1, network, ..ClusterOptions::default() };
    let mut cluster = Cluster::form(options).await?;
    let mut applications = Vec::new();
    for (name, database) in DATABASES {
        applications.push(Application::start(name, database, &cluster).await?);
    }
    await_progress(&mut applications, NODES).await?;

    // Each node and each link fails once, so the faults hit all leaders and all connections.
    for node in 0..NODES {
        let others = (0..NODES).filter(|other| *other != node);
        let paths: Vec<_> = others.flat_map(|other| [(node, other), (other, node)]).collect();
        let next = (node + 1) % NODES;
        for (paths, ready_nodes) in [(paths, NODES - 1), (vec![(node, next), (next, node)], NODES)] {
            let loss = cluster.drop_packets(&paths, 100)?;
            sleep(FAULT_DURATION).await;
            await_progress(&mut applications, ready_nodes).await?;
            scenario.log(format_args!("jobs run without the paths {paths:?}"));
            loss.end()?;
            await_progress(&mut applications, NODES).await?;
        }
    }

    let mut order: Vec<_> = (0..NODES).collect();
    order.shuffle(&mut scenario.random(0));
    order[1..].iter().try_for_each(|node| cluster.pause(*node))?;
    sleep(OUTAGE_DURATION).await;
    order[1..].iter().try_for_each(|node| cluster.resume(*node))?;
    await_progress(&mut applications, NODES).await?;
    scenario.log("jobs run after the return of the majority");

    for _ in 0..NODES {
        order.rotate_left(1);
        cluster.kill9_all()?;
        cluster.start(order[0]).await?;
        sleep(FAULT_DURATION).await;
        for node in &order[1..] {
            cluster.start(*node).await?;
        }
        await_progress(&mut applications, NODES).await?;
        scenario.log(format_args!("jobs run after a restart in the order {order:?}"));
    }

    for application in &mut applications {
        scenario.log(application.check_jobs().await?);
    }
    let keys = Connection::open(cluster.redis_address(0)?).await?.command(&["KEYS", "*"]).await?;
    ensure!(keys == Reply::Array(Some(Vec::new())), "database 0 has keys: {keys}");
    cluster.finish()
}

async fn await_progress(applications: &mut [Application], ready_nodes: usize) -> anyhow::Result<()> {
    let all = applications.iter_mut().map(async |application| {
        await_ready_nodes(&application.balancer, ready_nodes).await?;
        application.await_new_jobs().await
    });
    futures::future::try_join_all(all).await.map(drop)
}

async fn await_ready_nodes(balancer: &LoadBalancer, count: usize) -> anyhow::Result<()> {
    until("the load balancer uses the nodes that can serve", async || {
        ensure!(balancer.ready_nodes() == count);
        Ok(())
    })
    .await
}

impl Application {
    async fn start(name: &'static str, database: u8, cluster: &Cluster) -> anyhow::Result<Self> {
        let balancer = LoadBalancer::start(cluster).await?;
        await_ready_nodes(&balancer, NODES).await?;
        let folder = tempfile::tempdir()?;
        let url = format!("redis://{}/{database}", balancer.address);
        let mut processes = Vec::new();
        for role in ["worker", "producer"] {
            let command =
                [client_path("application.sh"), format!("{name}-outages"), url.clone(), role.to_owned()];
            processes.push(Process::start(&format!("{name} {role}"), &command, &folder.path().join(role))?);
        }
        Ok(Self { name, balancer, processes, folder })
    }

    /// Fails at once if a process has exited.
    async fn await_new_jobs(&mut self) -> anyhow::Result<()> {
        let first = self.jobs("producer", "acknowledged")?.last().map_or(0, |last| last + 1);
        until_every("new jobs run", LOG_INTERVAL, async || {
            let running = self.check_running();
            let has_progress = self.jobs("worker", "ran")?.range(first..).count() >= PROGRESS_JOBS;
            ensure!(has_progress || running.is_err(), "{}", self.processes[0].log_tail());
            Ok(running)
        })
        .await?
    }

    fn check_running(&mut self) -> anyhow::Result<()> {
        for process in &mut self.processes {
            if let Some(status) = process.exit_status()? {
                bail!("a process has ended with {status}\n{}", process.log_tail());
            }
        }
        Ok(())
    }

    /// Each acknowledged job must reach a worker, except one for each broken BRPOP. BullMQ does not use that command.
    /// Celery can keep a job that it has received for an hour, if its connection breaks before the job runs.
    async fn check_jobs(&mut self) -> anyhow::Result<String> {
        let acknowledged = self.jobs("producer", "acknowledged")?;
        self.await_new_jobs().await?;
        let summary = until_every("the acknowledged jobs have reached a worker", LOG_INTERVAL, async || {
            let pops = self.balancer.pops();
            let not_run = &acknowledged - &self.jobs("worker", "ran")?;
            let lost = &not_run - &numbers_after("job-", &pops.delivered.concat());
            let summary = format!(
                "{}: {} acknowledged jobs, {} not run, lost {lost:?}, {} broken pops",
                self.name,
                acknowledged.len(),
                not_run.len(),
                pops.broken
            );
            ensure!(lost.len() <= pops.broken, summary);
            Ok(summary)
        })
        .await?;
        self.check_running().map(|()| summary)
    }

    fn jobs(&self, role: &str, event: &str) -> anyhow::Result<BTreeSet<u64>> {
        let log = std::fs::read(self.folder.path().join(role))?;
        Ok(numbers_after(&format!("{event} job-"), &String::from_utf8_lossy(&log)))
    }
}

fn numbers_after(prefix: &str, text: &str) -> BTreeSet<u64> {
    text.split(prefix).skip(1).filter_map(|rest| rest.split_once(';')?.0.parse().ok()).collect()
}
