//! The steps of a run.

use std::cell::{Cell, RefCell};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Context as _, anyhow, bail, ensure};
use futures::future::try_join_all;
use internal::TypedOperation as _;
use proto::v1::kv_client::KvClient;
use proto::v1::{BatchRequest, GetRequest, ScanRequest};
use tokio::time::{sleep, timeout};

use super::data::{Data, key, neighbour};
use crate::client::grpc::{self, Security};
use crate::client::redis::Client;
use crate::cluster::PodCluster;
use crate::load::{Measurement, measure, run_clients};
use crate::workload::zipf::Zipf;

const TABLE: &str = "default";
/// The keys of a pipeline, an MGET, a batch or a scan.
const GROUP_KEYS: usize = 100;
/// The clients that write all keys, and the size of the values in each of their pipelines.
const LOADERS: usize = 8;
const LOADED_PIPELINE_BYTES: usize = 64 << 10;
const SPLIT_PARTITIONS: usize = 4;
/// No key expires during a run, or before the next one.
const TTL_SECONDS: &str = "10000000";
/// A step fails if the volumes do not reach their state in this time.
const WAIT_TIMEOUT: Duration = Duration::from_hours(2);
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A server is idle if it has written less than this for each of these polls.
const IDLE_BYTES: u64 = 1 << 20;
const IDLE_POLLS: usize = 3;

type Command = Vec<Vec<u8>>;

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Step {
    /// Write each key once, and wait for the compactions.
    Load,
    /// The same with a TTL, and with a counter and a hash beside each key.
    LoadTypes,
    /// GET of a random key.
    Get,
    /// SET without a TTL. After `index`, it also changes an index.
    Set,
    SetTtl,
    /// It needs `load-types`.
    Incr,
    /// It needs `load-types`.
    Hset,
    /// 100 GETs in a pipeline.
    Pipeline,
    Mget,
    /// 100 gets in a gRPC batch.
    Batch,
    /// A gRPC scan of 100 items. It needs `load`.
    Scan,
    /// The same, but a few start keys get most requests, as in YCSB.
    ScanHot,
    /// Split the table into four partitions. Its items are then sorted by bucket first.
    Split,
    Dbsize,
    /// INFO keyspace.
    Info,
    /// Build an index.
    Index,
    /// Only begin to build an index that no item belongs to. That reads much and writes nothing, which is the
    /// worst case for a `kill`.
    EmptyIndex,
    /// A backup to a folder outside of the volumes.
    Backup,
    /// Restore that backup as another table, and drop it.
    Restore,
    /// Add two nodes, and wait until they have replicas.
    AddNodes,
    /// Kill a server, and wait until it serves again.
    Kill,
    /// Delete nine of ten keys. Reads fail afterwards.
    Delete,
    /// Write each key once. Nine of ten expire together at the end of the measured time, which ends this step.
    Expire,
    /// Wait until the volumes use less than a fifth of the size of all values.
    Shrink,
    /// Do nothing for the measured time.
    Pause,
}

/// A system with its data.
pub struct Subject {
    pub cluster: PodCluster,
    pub data: Data,
    pub clients: usize,
    pub duration: Duration,
}

impl Step {
    pub fn needs_trilith(self) -> bool {
        matches!(
            self,
            Self::Batch
                | Self::Scan
                | Self::ScanHot
                | Self::Split
                | Self::Dbsize
                | Self::Info
                | Self::Index
                | Self::EmptyIndex
                | Self::Backup
                | Self::Restore
                | Self::AddNodes
        )
    }

    /// Returns what the clients saw, if the step has any.
    pub async fn run(self, subject: &mut Subject) -> anyhow::Result<Option<Measurement>> {
        let data = subject.data;
        let set =
            |key: &[u8], options: &[&str]| anyhow::Ok(command("SET", &[key, &data.value(key)?], options));
        let set_with_ttl = |key: &[u8]| set(key, &["EX", TTL_SECONDS]);
        let hset = |key: &[u8]| {
            command("HSET", &[&neighbour(key, "hash")], &["field", &rand::random::<u32>().to_string()])
        };
        let load = match self {
            Self::Load => subject.for_all_keys(|_, key| Ok(vec![set(key, &[])?])).await?,
            Self::LoadTypes => {
                let counter = |key: &[u8]| command("SET", &[&neighbour(key, "counter")], &["1"]);
                subject.for_all_keys(|_, key| Ok(vec![set_with_ttl(key)?, counter(key), hset(key)])).await?
            }
            Self::Delete => {
                let delete = |number, key: &[u8]| is_removed(number).then(|| command("DEL", &[key], &[]));
                subject.for_all_keys(|number, key| Ok(Vec::from_iter(delete(number, key)))).await?
            }
            Self::Expire => {
                let deadline = SystemTime::now() + subject.duration;
                let deadline_ms = deadline.duration_since(UNIX_EPOCH)?.as_millis().to_string();
                let options = ["PXAT", &deadline_ms];
                let options = |number| if is_removed(number) { &options[..] } else { &[] };
                let load = subject.for_all_keys(|number, key| Ok(vec![set(key, options(number))?])).await?;
                sleep(deadline.duration_since(SystemTime::now()).context("the load needs more --seconds")?)
                    .await;
                load
            }
            Self::Get => subject.read(subject.clients, 1, gets).await?,
            Self::Pipeline => subject.read(1, GROUP_KEYS, gets).await?,
            Self::Mget => {
                let mget = |keys: &[Vec<u8>]| vec![[&[b"MGET".to_vec()], keys].concat()];
                subject.read(1, GROUP_KEYS, mget).await?
            }
            Self::Set => subject.write(|key| set(key, &[]), |reply| reply == b"OK").await?,
            Self::SetTtl => subject.write(set_with_ttl, |reply| reply == b"OK").await?,
            Self::Incr => {
                let incr = |key: &[u8]| Ok(command("INCR", &[&neighbour(key, "counter")], &[]));
                subject.write(incr, |reply| reply != b"1").await?
            }
            Self::Hset => subject.write(|key| Ok(hset(key)), |new_fields| new_fields == b"0").await?,
            Self::Batch => subject.batches().await?,
            Self::Scan => subject.scans(|| data.random_key()).await?,
            Self::ScanHot => {
                let zipf = Zipf::new(data.keys);
                subject.scans(|| key(zipf.rank(rand::random()))).await?
            }
            _ => return self.run_once(subject).await.map(|()| None),
        };
        Ok(Some(load))
    }

    async fn run_once(self, subject: &mut Subject) -> anyhow::Result<()> {
        let cluster = &subject.cluster;
        let store = format!("file://{}/backups", cluster.folder().display());
        match self {
            Self::Dbsize => subject.print_reply(&["DBSIZE"]).await,
            Self::Info => subject.print_reply(&["INFO", "keyspace"]).await,
            Self::Index => {
                cluster.administer("table alter default --index=rank=$.rank:number").await?;
                poll(async || {
                    let table = cluster.administer("table describe default").await?;
                    ensure!(table["indexes"][0]["state"] != "failed", "the build of the index has failed");
                    Ok(table["indexes"][0]["state"] == "ready")
                })
                .await
            }
            Self::EmptyIndex => {
                cluster.administer("table alter default --index=empty=$.absent:number,sparse").await.map(drop)
            }
            Self::Split => {
                let limits = format!("--partitions={SPLIT_PARTITIONS} --max-partitions={SPLIT_PARTITIONS}");
                cluster.administer(&format!("table alter default --transactions=one-slot {limits}")).await?;
                poll(async || {
                    let table = cluster.administer("table describe default").await?;
                    Ok(table["partitions"].as_array().map(Vec::len) == Some(SPLIT_PARTITIONS))
                })
                .await
            }
            Self::Backup => {
                cluster.administer(&format!("backup store {store}")).await?;
                cluster.administer("backup now").await.map(drop)
            }
            Self::Restore => {
                cluster.administer("restore default --as=restored").await?;
                cluster.administer("table drop restored --yes").await.map(drop)
            }
            Self::AddNodes => subject.add_nodes().await,
            Self::Kill => subject.cluster.restart_first().await,
            Self::Shrink => {
                let nodes = cluster.grpc_endpoints().len() as u64;
                let max_bytes = nodes * subject.data.keys * subject.data.value_bytes as u64 / 5;
                poll(async || Ok(cluster.disk_usage()?.1 < max_bytes)).await
            }
            Self::Pause => {
                sleep(subject.duration).await;
                Ok(())
            }
            _ => bail!("{self:?} has clients"),
        }
    }
}

impl Subject {
    async fn connect(&self, clients: usize) -> anyhow::Result<Vec<Client>> {
        let endpoints = self.cluster.redis_endpoints();
        try_join_all(endpoints.iter().cycle().take(clients).map(|at| Client::connect(at, false))).await
    }

    /// Sends the commands for each key and its number, and waits until the servers are idle.
    async fn for_all_keys(
        &self,
        commands: impl Fn(u64, &[u8]) -> anyhow::Result<Vec<Command>>,
    ) -> anyhow::Result<Measurement> {
        let operations = Cell::new(0);
        let numbers = RefCell::new(self.data.numbers());
        let pipeline_keys = LOADED_PIPELINE_BYTES.div_ceil(self.data.value_bytes).min(2 * GROUP_KEYS);
        let began = Instant::now();
        run_clients(self.connect(LOADERS).await?, async |mut client| {
            loop {
                let mut pipeline = Vec::new();
                for number in numbers.borrow_mut().by_ref().take(pipeline_keys) {
                    let commands = commands(number, &key(number))?;
                    operations.update(|count| count + usize::from(!commands.is_empty()));
                    pipeline.extend(commands);
                }
                if pipeline.is_empty() {
                    return Ok(());
                }
                client.pipeline(&pipeline).await?;
            }
        })
        .await?;
        let operations = operations.get();
        let per_second = operations as f64 / began.elapsed().as_secs_f64();
        self.wait_until_idle().await?;
        Ok(Measurement { per_second, operations, ..Measurement::default() })
    }

    async fn wait_until_idle(&self) -> anyhow::Result<()> {
        let mut written = Vec::new();
        poll(async || {
            written.push(self.cluster.disk_usage()?.0.written_bytes);
            let earlier = written.iter().rev().nth(IDLE_POLLS);
            Ok(earlier.zip(written.last()).is_some_and(|(earlier, last)| last - earlier < IDLE_BYTES))
        })
        .await
    }

    /// Reads random keys, and checks their values.
    async fn read(
        &self,
        clients: usize,
        count: usize,
        commands: impl Fn(&[Vec<u8>]) -> Vec<Command>,
    ) -> anyhow::Result<Measurement> {
        measure(self.connect(clients).await?, self.duration, count, async |client| {
            let keys: Vec<_> = (0..count).map(|_| self.data.random_key()).collect();
            let values = client.pipeline(&commands(&keys)).await?;
            ensure!(values.len() == count, "{} of {count} values have arrived", values.len());
            keys.iter().zip(values).try_for_each(|(key, value)| self.data.check(key, &value))
        })
        .await
    }

    async fn write(
        &self,
        command: impl Fn(&[u8]) -> anyhow::Result<Command>,
        is_expected: impl Fn(&[u8]) -> bool,
    ) -> anyhow::Result<Measurement> {
        measure(self.connect(self.clients).await?, self.duration, 1, async |client| {
            let reply = client.pipeline(&[command(&self.data.random_key())?]).await?.concat();
            ensure!(is_expected(&reply), "a write has replied {}", String::from_utf8_lossy(&reply));
            Ok(())
        })
        .await
    }

    fn grpc_client(&self) -> anyhow::Result<Vec<KvClient<grpc::Channel>>> {
        Ok(vec![KvClient::new(grpc::channel(&self.cluster.grpc_endpoints()[0], &Security::default())?)])
    }

    async fn batches(&self) -> anyhow::Result<Measurement> {
        measure(self.grpc_client()?, self.duration, GROUP_KEYS, async |client| {
            let keys: Vec<_> = (0..GROUP_KEYS).map(|_| self.data.random_key()).collect();
            let get = |key: &Vec<u8>| GetRequest { key: key.clone().into(), ..GetRequest::default() }.into();
            let operations = keys.iter().map(get).collect();
            let request = BatchRequest { table: TABLE.to_owned(), operations, ..BatchRequest::default() };
            let results = client.batch(request).await?.into_inner().results;
            ensure!(results.len() == keys.len(), "a batch has {} results", results.len());
            keys.iter().zip(results).try_for_each(|(key, result)| {
                let item = GetRequest::response(result).map_err(|failure| anyhow!(failure.message))?.item;
                self.data.check(key, &item.context("a key is missing")?.value)
            })
        })
        .await
    }

    async fn scans(&self, start_key: impl Fn() -> Vec<u8>) -> anyhow::Result<Measurement> {
        measure(self.grpc_client()?, self.duration, GROUP_KEYS, async |client| {
            let start = start_key();
            let request = ScanRequest {
                table: TABLE.to_owned(),
                start: start.clone().into(),
                limit: GROUP_KEYS as u64,
                ..ScanRequest::default()
            };
            let mut pages = client.scan(request).await?.into_inner();
            let mut items = Vec::new();
            while let Some(page) = pages.message().await? {
                items.extend(page.items);
            }
            ensure!(items.first().is_some_and(|first| first.key == start), "a scan lacks its first key");
            items.iter().try_for_each(|item| self.data.check(&item.key, &item.value))
        })
        .await
    }

    async fn print_reply(&self, words: &[&str]) -> anyhow::Result<()> {
        let mut client = Client::connect(&self.cluster.redis_endpoints()[0], false).await?;
        // A timeout of the server is a result too.
        let reply = client.call(words).await.unwrap_or_else(|error| error.to_string());
        eprintln!("{}: {}", words.join(" "), reply.trim().replace("\r\n", " "));
        Ok(())
    }

    async fn add_nodes(&mut self) -> anyhow::Result<()> {
        let nodes = self.cluster.grpc_endpoints().len() + 2;
        self.cluster.grow_to(nodes).await?;
        self.cluster.administer(&format!("table alter default --replicas={nodes}")).await?;
        poll(async || {
            let table = self.cluster.administer("table describe default").await?;
            let replicas =
                table["partitions"][0]["replicas"].as_array().context("the table has no replicas")?;
            Ok(replicas.iter().filter(|replica| replica["voter"] == true).count() == nodes)
        })
        .await
    }
}

fn command(name: &str, keys_and_values: &[&[u8]], options: &[&str]) -> Command {
    let options = options.iter().map(|option| option.as_bytes());
    [name.as_bytes()]
        .into_iter()
        .chain(keys_and_values.iter().copied())
        .chain(options)
        .map(Vec::from)
        .collect()
}

/// Nine of ten keys are deleted or expire.
fn is_removed(number: u64) -> bool {
    !number.is_multiple_of(10)
}

fn gets(keys: &[Vec<u8>]) -> Vec<Command> {
    keys.iter().map(|key| command("GET", &[key], &[])).collect()
}

async fn poll(mut is_done: impl AsyncFnMut() -> anyhow::Result<bool>) -> anyhow::Result<()> {
    let wait = async {
        while !is_done().await? {
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    };
    timeout(WAIT_TIMEOUT, wait).await.context("the step has not ended")?
}
