//! Runs `examples/kafka` with a real broker. The program and the broker are killed under load.

use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use e2e::commands::trilith;
use e2e::process::Process;
use e2e::{Cluster, ClusterOptions, Scenario, network, until};
use tempfile::TempDir;
use tokio::net::TcpStream;
use trilith_client::{Error, PutOptions, Table, WatchOptions};

use crate::clients::languages;
use crate::redis_clients::scripts::prepare_clients;

const TOPIC: &str = "orders";
/// The id of a Kafka cluster is a UUID in base64url.
const CLUSTER_ID: &str = "dHJpbGl0aC1rYWZrYS0wMQ";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-programs"]
async fn each_change_is_in_the_topic_once() -> anyhow::Result<()> {
    let scenario = Scenario::start("kafka")?;
    let java = languages::find("java")?;
    let client = java.tour.with_file_name("lib").display().to_string();
    let kafka = prepare_clients().await?.remove("kafka").context("Kafka was not downloaded")?;
    let mut broker = Broker::start(&kafka).await?;
    scenario.log("the broker accepts connections");

    let cluster = Cluster::form(ClusterOptions { nodes: 1, ..ClusterOptions::default() }).await?;
    let table = cluster.client()?.table("default");
    table.put("first", "1", PutOptions::default()).await?;
    let log = broker.folder.path().join("example");
    let start_example = || {
        let endpoint = format!("TRILITH_ENDPOINT={}", cluster.endpoints());
        let mut command = vec!["env".to_owned(), endpoint];
        let program = repository().join("examples/kafka/TableToKafka.java").display().to_string();
        let libraries = format!("{client}/*:{kafka}/*");
        command.extend(java_command(&libraries, &[&program, &broker.address, "default", TOPIC]));
        Process::start("TableToKafka", &command, &log)
    };
    let mut example = start_example()?;
    let records = Records::start(&broker)?;
    let mut expected = vec!["ITEM first 1".to_owned()];
    records.wait_for(expected.len()).await?;
    scenario.log("the topic has the existing item");

    expected.extend(write(&table, 0..100).await?);
    example.kill9()?;
    expected.extend(write(&table, 100..200).await?);
    example = start_example()?;
    records.wait_for(expected.len()).await?;
    scenario.log("the program was killed, and continued where it had stopped");

    expected.extend(write(&table, 200..300).await?);
    broker.process.kill9()?;
    expected.extend(write(&table, 300..400).await?);
    broker.process = broker.run()?;
    records.wait_for(expected.len()).await?;
    scenario.log("the broker was killed, and got all changes when it had returned");

    // The topic has one partition, so everything else is in front of this record.
    table.delete("first", None).await?;
    expected.push("DELETE first null".to_owned());
    records.wait_for(expected.len()).await?;
    let mut found = records.read()?;
    ensure!(found.last() == expected.last(), "the last record is {:?}", found.last());
    found.sort_unstable();
    expected.sort_unstable();
    ensure!(found == expected, "the topic has\n{}", found.join("\n"));
    ensure!(example.exit_status()?.is_none(), "{}", example.log_tail());

    // A broker that is away for longer than the table keeps its history has the same effect.
    example.kill9()?;
    expire_history(&cluster, &table).await?;
    example = start_example()?;
    let status = example.await_end().await?;
    let log = example.log_tail();
    ensure!(status.code() == Some(1) && log.contains("keep a longer history"), "{status}: {log}");
    ensure!(records.read()?.len() == expected.len(), "the program has skipped changes");
    scenario.log("the program stops if the table no longer has the next change");
    cluster.finish()
}

/// Writes until the table no longer has the changes that follow the current position.
async fn expire_history(cluster: &Cluster, table: &Table) -> anyhow::Result<()> {
    let token = table.watch(WatchOptions::default()).next().await?.token;
    trilith(&cluster.endpoints(), &["table", "alter", "default", "--history", "1s"]).await?.success()?;
    until("the history has expired", async || {
        table.put("late", "1", PutOptions::default()).await?;
        let mut resumed = table.watch(WatchOptions { token: token.clone(), ..WatchOptions::default() });
        loop {
            match resumed.next().await {
                Err(Error::Compacted { .. }) => return Ok(()),
                changes => ensure!(changes?.events.is_empty(), "the watch can still be resumed"),
            }
        }
    })
    .await
}

/// Writes an item for each number, and returns the expected records.
async fn write(table: &Table, numbers: Range<u32>) -> anyhow::Result<Vec<String>> {
    let mut records = Vec::new();
    for number in numbers {
        table.put(format!("key-{number}"), number.to_string(), PutOptions::default()).await?;
        records.push(format!("PUT key-{number} {number}"));
    }
    Ok(records)
}

/// A Kafka broker on free loopback ports. Dropping it kills the process.
struct Broker {
    process: Process,
    address: String,
    libraries: String,
    folder: TempDir,
}

impl Broker {
    async fn start(kafka: &str) -> anyhow::Result<Self> {
        let folder = tempfile::Builder::new().prefix("trilith-kafka-").tempdir()?;
        let [address, controller] =
            [network::free_port()?, network::free_port()?].map(|port| format!("127.0.0.1:{port}"));
        let settings = format!(
            "process.roles=broker,controller\n\
             node.id=1\n\
             controller.quorum.voters=1@{controller}\n\
             controller.listener.names=CONTROLLER\n\
             listeners=PLAINTEXT://{address},CONTROLLER://{controller}\n\
             listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT\n\
             log.dirs={}\n\
             offsets.topic.replication.factor=1\n\
             transaction.state.log.replication.factor=1\n\
             transaction.state.log.min.isr=1\n\
             transaction.state.log.num.partitions=1\n",
            folder.path().join("data").display()
        );
        let file = folder.path().join("settings");
        fs::write(&file, settings)?;
        let libraries = format!("{kafka}/*");
        let file = file.display().to_string();
        let format = ["kafka.tools.StorageTool", "format", "--cluster-id", CLUSTER_ID, "--config", &file];
        let log = folder.path().join("format");
        let mut format = Process::start("StorageTool", &java_command(&libraries, &format), &log)?;
        ensure!(format.await_end().await?.success(), "{}", format.log_tail());

        let process = run_broker(&libraries, folder.path())?;
        let broker = Self { process, address, libraries, folder };
        until("Kafka accepts connections", async || {
            let connection = TcpStream::connect(&broker.address).await;
            connection.with_context(|| broker.process.log_tail())
        })
        .await?;
        Ok(broker)
    }

    /// Starts the process again.
    fn run(&self) -> anyhow::Result<Process> {
        run_broker(&self.libraries, self.folder.path())
    }
}

fn run_broker(libraries: &str, folder: &Path) -> anyhow::Result<Process> {
    let settings = folder.join("settings").display().to_string();
    Process::start("Kafka", &java_command(libraries, &["kafka.Kafka", &settings]), &folder.join("log"))
}

/// A program that prints the records of the topic.
struct Records {
    process: Process,
    output: PathBuf,
}

impl Records {
    fn start(broker: &Broker) -> anyhow::Result<Self> {
        let program = repository().join("e2e/clients/kafka/Records.java").display().to_string();
        let command = java_command(&broker.libraries, &[&program, &broker.address, TOPIC]);
        let output = broker.folder.path().join("records");
        Ok(Self { process: Process::start("Records", &command, &output)?, output })
    }

    fn read(&self) -> anyhow::Result<Vec<String>> {
        let output = fs::read_to_string(&self.output)?;
        let is_record = |line: &&str| ["ITEM ", "PUT ", "DELETE "].iter().any(|kind| line.starts_with(kind));
        Ok(output.lines().filter(is_record).map(str::to_owned).collect())
    }

    async fn wait_for(&self, count: usize) -> anyhow::Result<()> {
        until("the topic has all changes", async || {
            let found = self.read()?.len();
            ensure!(found >= count, "{found} of {count} records\n{}", self.process.log_tail());
            Ok(())
        })
        .await
    }
}

/// The command line of a Java program. A short time to start matters more than the speed of long runs.
fn java_command(libraries: &str, words: &[&str]) -> Vec<String> {
    let options = ["java", "-Xmx512m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-cp", libraries];
    options.iter().chain(words).map(|word| (*word).to_owned()).collect()
}

fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}
