//! Kills a node while Redis clients write. The clients must recover, and no acknowledged write may
//! be lost.

use std::net::SocketAddr;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use e2e::redis::{Connection, Reply};
use e2e::workload::PAUSE;
use e2e::{Cluster, ClusterOptions, Scenario, limit};
use futures::future::try_join_all;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, BufReader};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use crate::clients::languages;
use crate::redis_clients::listeners::Listeners;
use crate::redis_clients::scripts::Language;

/// How long a client may take to recover. It may have to discover the cluster again.
const MAX_RECOVERY_TIME: Duration = Duration::from_secs(60);
/// The number of writes after the kill that show that a client has recovered.
const WRITES_AFTER_THE_KILL: u64 = 100;
/// The number of keys before the kill. They are in many slots, so that each node is the leader of
/// some.
const WRITES_BEFORE_THE_KILL: u64 = 100;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-redis"]
async fn clients_survive_the_loss_of_a_node() -> anyhow::Result<()> {
    let scenario = Scenario::start("clients lose a node")?;
    let mut cluster = Cluster::form(ClusterOptions::default()).await?;
    let listeners = Listeners::of_cluster(&cluster, "none".into())?;
    // Clients without cluster support know only the first node, which is not killed.
    let server = &listeners.forwarding[..1];
    let nodes = &listeners.redirecting[..];
    let python = Language::python().await?.with("--survive");
    let java = Language::jedis("Rounds.java").await?.with("--survive");
    let mut writers = vec![
        Writer::start("redis-py", &python.with("plain"), server)?,
        Writer::start("redis-py, RedisCluster", &python.with("cluster"), nodes)?,
        Writer::start("Jedis", &java.with("plain"), server)?,
        Writer::start("JedisCluster", &java.with("cluster"), nodes)?,
    ];
    for (name, language) in Language::server_and_cluster().await? {
        writers.push(Writer::start(name, &language, &listeners.server_and_nodes()?)?);
    }
    let client = languages::find("python")?;
    cluster.create_table("cache", 4).await?;
    let python = client.tour.with_file_name("environment/bin/python").display().to_string();
    let django = Language::frameworks(&python).with("trilith").with(&cluster.endpoints());
    writers.push(Writer::start("Django with the Python client", &django, &[])?);
    let stop = CancellationToken::new();
    let address = listeners.cluster()?;
    let crate_client = tokio::spawn(crate_survives(listeners, "survive-crate".to_owned(), stop.clone()));
    for writer in &mut writers {
        writer.await_writes(WRITES_BEFORE_THE_KILL).await?;
    }
    let partition = *cluster.partitions("default").await?.first().context("there is no partition")?;
    let leader = cluster.leader_of(partition).await?;
    // The clients without cluster support need the first node.
    let killed = if leader == 0 { 1 } else { leader };
    let slot_check = tokio::spawn(every_slot_has_a_node(address, stop.clone()));
    cluster.kill9(killed)?;
    let since = Instant::now();
    scenario.log(format_args!("node {killed} is killed"));
    let recoveries = writers.iter_mut().map(|writer| async {
        let expected = writer.writes() + WRITES_AFTER_THE_KILL;
        writer.await_writes(expected).await?;
        scenario.log(format_args!("{} has recovered after {:.1?}", writer.name, since.elapsed()));
        anyhow::Ok(())
    });
    try_join_all(recoveries).await?;
    stop.cancel();
    let ends = writers.into_iter().map(|writer| async {
        let name = writer.name;
        let output = writer.end().await?;
        scenario.log(format_args!("{name}: {}", output.trim_end()));
        // Its node lives and retries the writes. The other clients lose connections, or have short timeouts.
        ensure!(name != "redis-py" || output.ends_with(", 0 errors"), "{name} has seen errors: {output}");
        anyhow::Ok(())
    });
    try_join_all(ends).await?;
    let output = crate_client.await.context("the crate's client failed")??;
    ensure!(!output.starts_with("0 "), "the crate redis has written nothing");
    scenario.log(format_args!("the crate redis: {output}"));
    let checks = slot_check.await.context("the slot check failed")??;
    scenario.log(format_args!("every slot had a node in all {checks} checks"));
    cluster.start(killed).await?;
    cluster.await_healthy().await?;
    let mut connection = Connection::open(cluster.redis_address(killed)?).await?;
    let first = connection.command(&["GET", "survive-plain-0"]).await?;
    ensure!(first == Reply::Bulk(Some(b"1".to_vec())), "after its restart the killed node returned {first}");
    cluster.finish()
}

/// Checks until it is cancelled that every slot has a node, and returns the number of checks. Some
/// clients stop working after a single response with a gap.
async fn every_slot_has_a_node(address: SocketAddr, stop: CancellationToken) -> anyhow::Result<u64> {
    let mut connection = Connection::open(address).await?;
    let mut ticks = tokio::time::interval(Duration::from_millis(1));
    let mut checks = 0;
    while stop.run_until_cancelled(ticks.tick()).await.is_some() {
        let mut next = 0;
        for range in connection.command(&["CLUSTER", "SLOTS"]).await?.array_items()? {
            let range = range.array_items()?;
            let first = range.first().context("no first slot")?;
            let last = range.get(1).context("no last slot")?;
            ensure!(first.integer()? == next, "slot {next} has no node in check {checks}");
            next = last.integer()? + 1;
        }
        ensure!(next == 16_384, "slot {next} has no node in check {checks}");
        checks += 1;
    }
    Ok(checks)
}

/// The crate redis with a cluster. Writes until it is cancelled, and then reads everything.
async fn crate_survives(
    listeners: Listeners,
    name: String,
    stop: CancellationToken,
) -> anyhow::Result<String> {
    use redis::AsyncCommands as _;
    let nodes = listeners.redirecting.iter().map(|node| format!("redis://{node}/"));
    let client = redis::cluster::ClusterClient::new(nodes.collect::<Vec<_>>())?;
    let mut connection = client.get_async_connection().await?;
    let mut acknowledged = Vec::new();
    let mut errors = 0;
    let mut since = None;
    let mut number = 0_u64;
    while !stop.is_cancelled() {
        number += 1;
        let key = format!("{name}-{number}");
        match connection.set::<_, _, ()>(&key, number).await {
            Ok(()) => {
                acknowledged.push((key, number));
                since = None;
                tokio::time::sleep(PAUSE).await;
            }
            Err(error) => {
                errors += 1;
                let began = *since.get_or_insert_with(Instant::now);
                ensure!(
                    began.elapsed() < limit::timeout(MAX_RECOVERY_TIME),
                    "no write since the node was killed: {error}"
                );
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        }
    }
    let (keys, numbers): (Vec<_>, Vec<_>) = acknowledged.into_iter().unzip();
    let found: Vec<Option<u64>> = connection.mget(&keys).await?;
    ensure!(found.len() == keys.len(), "{} of {} keys were read", found.len(), keys.len());
    for ((key, number), found) in keys.iter().zip(numbers).zip(found) {
        ensure!(found == Some(number), "{key} was acknowledged with {number}, but is {found:?}");
    }
    Ok(format!("{} acknowledged and found, {errors} errors", keys.len()))
}

/// A client program that writes until its standard input is closed.
struct Writer {
    name: &'static str,
    child: Child,
    input: ChildStdin,
    /// The number of acknowledged writes that it has printed.
    writes: watch::Receiver<u64>,
    /// The last other line that it has printed.
    last_line: JoinHandle<String>,
    stderr: JoinHandle<String>,
}

impl Writer {
    fn start(name: &'static str, language: &Language, addresses: &[SocketAddr]) -> anyhow::Result<Self> {
        let mut child = Command::new(&language.program)
            .args(&language.arguments)
            .args(addresses.iter().map(SocketAddr::to_string))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .with_context(|| format!("cannot run {}", language.program))?;
        let input = child.stdin.take().context("no input")?;
        let output = child.stdout.take().context("no output")?;
        let mut errors = child.stderr.take().context("no standard error")?;
        let (writes_sender, writes) = watch::channel(0);
        let last_line = tokio::spawn(follow_output(output, writes_sender));
        let complaints = tokio::spawn(async move {
            let mut text = String::new();
            // Errors while reading the output are ignored.
            let _ = errors.read_to_string(&mut text).await;
            text
        });
        Ok(Self { name, child, input, writes, last_line, stderr: complaints })
    }

    fn writes(&self) -> u64 {
        *self.writes.borrow()
    }

    /// Waits until this many writes are acknowledged.
    async fn await_writes(&mut self, wanted: u64) -> anyhow::Result<()> {
        let reached = self.writes.wait_for(|writes| *writes >= wanted);
        let failed = match timeout(limit::timeout(MAX_RECOVERY_TIME), reached).await {
            Ok(Ok(_)) => return Ok(()),
            Ok(Err(_)) => "exited by itself",
            Err(_) => "stopped writing",
        };
        self.child.kill().await?;
        let stderr = (&mut self.stderr).await.unwrap_or_default();
        bail!("{} {failed} after {} writes: {stderr}", self.name, self.writes())
    }

    /// Stops writing, and returns the result of reading all acknowledged keys again.
    async fn end(mut self) -> anyhow::Result<String> {
        drop(self.input);
        let status = timeout(limit::timeout(MAX_RECOVERY_TIME), self.child.wait()).await;
        let status = status.with_context(|| format!("{} did not finish in time", self.name))??;
        let stderr = self.stderr.await.unwrap_or_default();
        ensure!(status.success(), "{} exited with {status}: {stderr}", self.name);
        Ok(self.last_line.await?)
    }
}

/// Publishes the number of acknowledged writes from the output of a program. Returns the last other
/// line.
async fn follow_output(output: ChildStdout, writes_sender: watch::Sender<u64>) -> String {
    let mut lines = BufReader::new(output).lines();
    let mut last = String::new();
    while let Ok(Some(line)) = lines.next_line().await {
        match line.strip_prefix("acknowledged ").and_then(|number| number.parse().ok()) {
            Some(writes) => drop(writes_sender.send_replace(writes)),
            None if line == "done" => {}
            None => last = line,
        }
    }
    last
}
