//! Tests that reads are linearizable: a read that begins after a write was acknowledged returns it.
//! The leader is restarted within its lease, paused for longer than the lease, or disconnected.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use e2e::network::Network;
use e2e::workload::PAUSE;
use e2e::{Cluster, ClusterOptions, Scenario, limit, until};
use proto::v1::GetRequest;
use proto::v1::kv_client::KvClient;
use tokio::task::JoinSet;
use tonic::transport::Channel;
use trilith_client::{PutOptions, Table};

const TABLE: &str = "one";
const KEY: &str = "counter";
/// How long writes may fail while a new leader is elected.
const MAX_WRITE_GAP: Duration = Duration::from_secs(15);
/// The timeout of a read. A failed read is not stale.
const READ_TIMEOUT: Duration = Duration::from_secs(3);

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-faults"]
async fn a_leader_that_restarts_or_pauses_within_its_lease_serves_no_stale_reads() -> anyhow::Result<()> {
    let scenario = Scenario::start("restarted and paused leader")?;
    let (mut cluster, partition) = cluster_of(Network::Loopback).await?;
    let counter = Counter::begin(&cluster).await?;
    for round in 0..4 {
        let leader = cluster.leader_of(partition).await?;
        cluster.kill9(leader)?;
        cluster.start(leader).await?;
        let next = counter.await_writes(10).await?;
        scenario.log(format_args!("round {round}: leader {leader} was killed and restarted; at {next}"));
    }
    // After a restart the followers have forgotten the lease of the running leader.
    let leader = cluster.leader_of(partition).await?;
    for follower in (0..cluster.node_count()).filter(|node| *node != leader) {
        cluster.kill9(follower)?;
    }
    for follower in (0..cluster.node_count()).filter(|node| *node != leader) {
        cluster.start(follower).await?;
    }
    let next = counter.await_writes(10).await?;
    scenario.log(format_args!("both followers of {leader} were killed and restarted; at {next}"));
    cluster.await_healthy().await?;

    for round in 0..3 {
        let leader = cluster.leader_of(partition).await?;
        let client = OpenConnection::open(&cluster, leader).await?;
        counter.await_writes(10).await?;
        cluster.pause(leader)?;
        let others = cluster.leader_of(partition).await?;
        counter.await_writes(20).await?;
        // These requests are in the leader's sockets when it resumes. It may read them before it
        // learns that it has been replaced.
        let reads = client.read_many(&counter.value, 200);
        // After a round trip on another connection the requests have been written.
        until("another node responds", async || cluster.responds(others).await).await?;
        cluster.resume(leader)?;
        let (successes, failures) = count_results(reads).await?;
        scenario.log(format_args!(
            "round {round}: leader {leader} was paused while {others} took over; {successes} correct reads, \
             {failures} rejected"
        ));
        cluster.await_healthy().await?;
    }
    counter.end(&scenario).await?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-faults"]
async fn a_disconnected_leader_serves_no_stale_reads() -> anyhow::Result<()> {
    let scenario = Scenario::start("cut-off leader")?;
    let (cluster, partition) = cluster_of(Network::with_namespaces()?).await?;
    let counter = Counter::begin(&cluster).await?;
    for round in 0..2 {
        let leader = cluster.leader_of(partition).await?;
        let client = OpenConnection::open(&cluster, leader).await?;
        counter.await_writes(10).await?;
        cluster.cut(leader)?;
        // Read from the old leader during its lease, after it, and after the election of a new
        // leader.
        let reading = AtomicBool::new(true);
        let reads = async {
            let mut sums = (0, 0);
            while reading.load(Ordering::Acquire) {
                let (successes, failures) = count_results(client.read_many(&counter.value, 20)).await?;
                sums = (sums.0 + successes, sums.1 + failures);
            }
            anyhow::Ok(sums)
        };
        let writes = async {
            let moved = limit::until("another node is the leader", MAX_WRITE_GAP, async || {
                let next = cluster.leader_of(partition).await?;
                ensure!(next != leader, "{leader} is still the leader");
                Ok(next)
            });
            let moved = moved.await;
            let written = counter.await_writes(20).await;
            reading.store(false, Ordering::Release);
            written.and(moved)
        };
        let (sums, next) = tokio::join!(reads, writes);
        let (successes, failures) = sums?;
        let next = next?;
        cluster.heal(leader)?;
        scenario.log(format_args!(
            "round {round}: leader {leader} was disconnected and {next} took over; {successes} correct reads, \
             {failures} rejected"
        ));
        cluster.await_healthy().await?;
    }
    counter.end(&scenario).await?;
    cluster.finish()
}

async fn cluster_of(network: Network) -> anyhow::Result<(Cluster, u64)> {
    let cluster =
        Cluster::form(ClusterOptions { partitions: 0, network, ..ClusterOptions::default() }).await?;
    cluster.create_table(TABLE, 1).await?;
    let partition = *cluster.partitions(TABLE).await?.first().context("the table has no partition")?;
    Ok((cluster, partition))
}

/// A writer that increments a counter, and readers on every node. A read must not return less than
/// the last value that was acknowledged before it began.
struct Counter {
    /// The last acknowledged value.
    value: Arc<AtomicU64>,
    /// The last write error.
    last_error: Arc<Mutex<Option<String>>>,
    stop: Arc<AtomicBool>,
    tasks: JoinSet<anyhow::Result<u64>>,
}

impl Counter {
    async fn begin(cluster: &Cluster) -> anyhow::Result<Self> {
        let value = Arc::new(AtomicU64::new(0));
        let stop = Arc::new(AtomicBool::new(false));
        let last_error = Arc::default();
        let mut tasks = JoinSet::new();
        let table = cluster.client()?.table(TABLE).with_deadline(Duration::from_secs(4));
        tasks.spawn(count(table, Arc::clone(&value), Arc::clone(&last_error), Arc::clone(&stop)));
        for node in 0..cluster.node_count() {
            for _ in 0..2 {
                let client = cluster.kv_at(node)?;
                let value = Arc::clone(&value);
                let stop = Arc::clone(&stop);
                tasks.spawn(async move {
                    let mut successes = 0;
                    while !stop.load(Ordering::Acquire) {
                        let floor = value.load(Ordering::Acquire);
                        successes += u64::from(read(client.clone(), floor).await?);
                        tokio::time::sleep(PAUSE).await;
                    }
                    Ok(successes)
                });
            }
        }
        let counter = Self { value, last_error, stop, tasks };
        counter.await_writes(1).await?;
        Ok(counter)
    }

    /// Waits until this many more writes are acknowledged, and returns the last value.
    async fn await_writes(&self, more: u64) -> anyhow::Result<u64> {
        let goal = self.value.load(Ordering::Acquire) + more;
        limit::until("writes are acknowledged", MAX_WRITE_GAP, async || {
            let value = self.value.load(Ordering::Acquire);
            let last_error =
                || self.last_error.lock().ok().and_then(|error| error.clone()).unwrap_or_default();
            ensure!(value >= goal, "{value} of {goal}; the last error: {}", last_error());
            Ok(value)
        })
        .await
    }

    async fn end(mut self, scenario: &Scenario) -> anyhow::Result<()> {
        self.stop.store(true, Ordering::Release);
        let mut done = 0;
        while let Some(task) = self.tasks.join_next().await {
            done += task.context("a task failed")??;
        }
        let value = self.value.load(Ordering::Acquire);
        scenario.log(format_args!("counted to {value}; {done} writes and reads, no read was stale"));
        ensure!(done > value, "there were no reads");
        Ok(())
    }
}

async fn count(
    table: Table,
    value: Arc<AtomicU64>,
    last_error: Arc<Mutex<Option<String>>>,
    stop: Arc<AtomicBool>,
) -> anyhow::Result<u64> {
    let mut next = 1_u64;
    while !stop.load(Ordering::Acquire) {
        // After a write with an unknown outcome the next value is written. The values only grow.
        match table.put(KEY, next.to_string(), PutOptions::default()).await {
            Ok(_) => value.store(next, Ordering::Release),
            Err(error) => {
                if let Ok(mut last_error) = last_error.lock() {
                    *last_error = Some(format!("put {next}: {error}"));
                }
            }
        }
        next += 1;
        tokio::time::sleep(PAUSE).await;
    }
    Ok(next - 1)
}

/// Reads the counter, and returns whether the read succeeded. A result below `floor` is stale, and
/// an error.
async fn read(mut client: KvClient<Channel>, floor: u64) -> anyhow::Result<bool> {
    let mut request =
        tonic::Request::new(GetRequest { table: TABLE.to_owned(), key: KEY.into(), ..GetRequest::default() });
    request.set_timeout(READ_TIMEOUT);
    let Ok(Ok(response)) = tokio::time::timeout(READ_TIMEOUT * 2, client.get(request)).await else {
        return Ok(false);
    };
    let item = response.into_inner().item;
    let value = match &item {
        Some(item) => std::str::from_utf8(&item.value)?.parse()?,
        None => 0,
    };
    if value < floor {
        bail!("a read that began after {floor} was acknowledged returned {value}");
    }
    Ok(true)
}

/// A connection to a node that is opened before a fault.
struct OpenConnection(KvClient<Channel>);

impl OpenConnection {
    async fn open(cluster: &Cluster, node: usize) -> anyhow::Result<Self> {
        let client = cluster.kv_at(node)?;
        until("the leader responds", async || {
            ensure!(read(client.clone(), 0).await?, "node {node} does not respond");
            Ok(())
        })
        .await?;
        Ok(Self(client))
    }

    /// Starts this many reads. None may return less than the value that is acknowledged now.
    fn read_many(&self, value: &AtomicU64, reads: usize) -> JoinSet<anyhow::Result<bool>> {
        let floor = value.load(Ordering::Acquire);
        (0..reads).map(|_| read(self.0.clone(), floor)).collect()
    }
}

/// The numbers of successful and failed reads.
async fn count_results(mut reads: JoinSet<anyhow::Result<bool>>) -> anyhow::Result<(usize, usize)> {
    let mut successes = 0;
    let mut failures = 0;
    while let Some(read) = reads.join_next().await {
        if read.context("a read failed")?? { successes += 1 } else { failures += 1 }
    }
    Ok((successes, failures))
}
