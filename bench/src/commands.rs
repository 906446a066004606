//! The subcommands, one file for each, and their common flags.

mod backups;
mod clients;
mod compare;
mod delay;
mod idle;
mod indexes;
mod load;
mod node;
mod noop;
mod overload;
mod protocols;
mod queues;
mod quota_nodes;
mod restart;
mod scaling;
mod scans;
mod security;
mod system;
mod tables;

use std::{
    fs,
    io::Write as _,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::Context as _;

use bench::{
    cluster::{
        ClusterError, EtcdCluster, NODES, NatsCluster, NoopServers, RedisServer, TrilithCluster,
        ZooKeeperCluster, fresh_folder, trilith::TrilithOptions,
    },
    report::{Metric, Report, table},
};
use tempfile::TempDir;

/// The subcommands.
#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Put load on a running cluster and print throughput and latency.
    Load(load::LoadArguments),
    /// Compare Trilith with etcd, Redis, NATS and ZooKeeper, and write a page with plots.
    Compare(compare::CompareArguments),
    /// Compare the Redis protocol and REST with Redis, using redis-benchmark and wrk.
    Protocols(protocols::ProtocolsArguments),
    /// Compare collections and job queues with Valkey: speed, endurance and failover.
    Queues(queues::QueuesArguments),
    /// Compare the clients in all languages with bare gRPC stubs and with Redis clients.
    Clients(clients::ClientsArguments),
    /// Measure one node with one copy of the data, by gRPC, the Redis protocol and REST.
    Node(node::NodeArguments),
    /// Measure the CPU time and memory of idle tables.
    Idle(idle::IdleArguments),
    /// Measure how long a node with many keys takes to restart.
    Restart(restart::RestartArguments),
    /// Measure how much watches slow down writes, and how late events arrive.
    Tables(tables::TablesArguments),
    /// Measure how much indexes slow down puts, and compare a query with a scan.
    Indexes(indexes::IndexesArguments),
    /// Measure the throughput of table scans.
    Scans(scans::ScansArguments),
    /// Measure how much TLS and users slow down puts and gets.
    Security(security::SecurityArguments),
    /// Measure backups and restores beside `cp`, and how much they slow down puts.
    Backups(backups::BackupsArguments),
    /// Grow a cluster with processor quotas from 3 to 9 nodes under load; needs root.
    Scaling(scaling::ScalingArguments),
    /// Overload a cluster with a processor quota for five minutes, and check that it recovers; needs root.
    Overload(overload::OverloadArguments),
    /// Run a TCP proxy that adds a delay, as between zones.
    Delay(delay::DelayArguments),
    /// Run a no-op server, to measure the overhead of tonic itself.
    Noop(noop::NoopArguments),
}

impl Command {
    /// Runs the subcommand.
    pub async fn run(self) -> anyhow::Result<()> {
        match self {
            Self::Load(arguments) => load::run(arguments).await,
            Self::Compare(arguments) => compare::run(arguments).await,
            Self::Protocols(arguments) => protocols::run(arguments).await,
            Self::Queues(arguments) => queues::run(arguments).await,
            Self::Clients(arguments) => clients::run(arguments).await,
            Self::Node(arguments) => node::run(arguments).await,
            Self::Idle(arguments) => idle::run(arguments).await,
            Self::Restart(arguments) => restart::run(arguments).await,
            Self::Tables(arguments) => tables::run(arguments).await,
            Self::Indexes(arguments) => indexes::run(arguments).await,
            Self::Scans(arguments) => scans::run(arguments).await,
            Self::Security(arguments) => security::run(arguments).await,
            Self::Backups(arguments) => backups::run(arguments).await,
            Self::Scaling(arguments) => scaling::run(arguments).await,
            Self::Overload(arguments) => overload::run(arguments).await,
            Self::Delay(arguments) => delay::run(arguments).await,
            Self::Noop(arguments) => noop::run(arguments).await,
        }
    }
}

/// Starts the clusters under test, as the common flags say.
#[derive(Debug, Clone, clap::Args)]
pub struct Launcher {
    /// Path of the `trilith` program. Default: the one beside this program, or the one on the PATH.
    #[arg(long, value_name = "FILE")]
    pub trilith: Option<PathBuf>,
    /// Path of the etcd program. Default: the one that bench/etcd.sh built, or the one on the PATH.
    #[arg(long, value_name = "FILE")]
    pub etcd: Option<PathBuf>,
    /// Folder for the data of the clusters under test. It should be on a real disk.
    #[arg(long, value_name = "DIR", default_value = ".trilith/bench")]
    pub work_dir: PathBuf,
    /// Offset added to all ports of Trilith, to avoid conflicts with another local cluster.
    #[arg(long, default_value_t = 20_000)]
    pub port_offset: u16,
    /// Whether clients of Trilith need TLS and a user.
    #[arg(skip)]
    pub requires_security: bool,
    /// The number of nodes of Trilith.
    #[arg(skip = NODES)]
    pub nodes: usize,
    /// The time that is added to each round trip between the nodes of Trilith and of etcd.
    #[arg(skip)]
    pub round_trip: Option<Duration>,
    /// The memory limit of each node of Trilith.
    #[arg(skip)]
    pub memory: Option<&'static str>,
}

impl Launcher {
    /// Starts Trilith with a new data folder.
    pub async fn start_trilith(
        &self,
        partitions: u32,
        restart: bool,
    ) -> Result<RunningCluster<TrilithCluster>, ClusterError> {
        let program = TrilithCluster::program(self.trilith.clone())?;
        let folder = fresh_folder(&self.work_dir, "trilith-")?;
        let options = TrilithOptions {
            program,
            folder: folder.path().to_owned(),
            partitions,
            port_offset: self.port_offset,
            restart,
            requires_security: self.requires_security,
            nodes: self.nodes,
            round_trip: self.round_trip,
            memory: self.memory,
        };
        Ok(RunningCluster { cluster: TrilithCluster::start(options).await?, folder })
    }

    /// Starts no-op servers. Every get returns a value of `value_size` bytes.
    pub async fn start_noop(&self, value_size: usize) -> Result<RunningCluster<NoopServers>, ClusterError> {
        let folder = fresh_folder(&self.work_dir, "noop-")?;
        Ok(RunningCluster { cluster: NoopServers::start(folder.path(), value_size).await?, folder })
    }

    /// Starts etcd with a new data folder. With certificates, it requires TLS and a user.
    pub async fn start_etcd(
        &self,
        certificates: Option<&Path>,
    ) -> Result<RunningCluster<EtcdCluster>, ClusterError> {
        let program = EtcdCluster::program(self.etcd.clone())?;
        let folder = fresh_folder(&self.work_dir, "etcd-")?;
        let cluster = EtcdCluster::start(&program, folder.path(), certificates, self.round_trip).await?;
        Ok(RunningCluster { cluster, folder })
    }

    /// Starts one Redis server with a new data folder.
    pub async fn start_redis(&self) -> Result<RunningCluster<RedisServer>, ClusterError> {
        let folder = fresh_folder(&self.work_dir, "redis-")?;
        Ok(RunningCluster { cluster: RedisServer::start(folder.path()).await?, folder })
    }

    /// Starts NATS with a new data folder.
    pub async fn start_nats(&self) -> Result<RunningCluster<NatsCluster>, ClusterError> {
        let program = NatsCluster::program()?;
        let folder = fresh_folder(&self.work_dir, "nats-")?;
        Ok(RunningCluster { cluster: NatsCluster::start(&program, folder.path()).await?, folder })
    }

    /// Starts ZooKeeper with a new data folder.
    pub async fn start_zookeeper(&self) -> Result<RunningCluster<ZooKeeperCluster>, ClusterError> {
        let jars = ZooKeeperCluster::jars()?;
        let folder = fresh_folder(&self.work_dir, "zookeeper-")?;
        Ok(RunningCluster { cluster: ZooKeeperCluster::start(&jars, folder.path()).await?, folder })
    }
}

/// A running cluster and its data folder. The cluster is the first field: it must stop before the
/// folder is removed.
pub struct RunningCluster<C> {
    pub cluster: C,
    /// The data folder, removed on drop.
    #[expect(dead_code, reason = "removes the data folder on drop")]
    folder: TempDir,
}

/// Files to which a report is written, in addition to standard output.
#[derive(Debug, clap::Args)]
pub struct ReportFiles {
    /// Write the report to this file as JSON.
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Write the report to this file as Markdown.
    #[arg(long, value_name = "FILE")]
    markdown: Option<PathBuf>,
}

impl ReportFiles {
    /// Writes a report to the requested files, and prints it.
    pub fn write(&self, report: &Report) -> anyhow::Result<()> {
        if let Some(file) = &self.json {
            write(file, &(serde_json::to_string_pretty(report)? + "\n"))?;
        }
        if let Some(file) = &self.markdown {
            write(file, &report.markdown())?;
        }
        print(&report.text())
    }
}

/// Writes to standard output. Ignores a closed pipe, such as after `head`.
pub fn print(text: &str) -> anyhow::Result<()> {
    let mut out = std::io::stdout().lock();
    match out.write_all(text.as_bytes()).and_then(|()| out.flush()) {
        Err(error) if error.kind() != std::io::ErrorKind::BrokenPipe => Err(error.into()),
        _ => Ok(()),
    }
}

/// Prints a table of metrics, each with two values, their ratio and its goal.
fn print_comparison(columns: [&str; 2], metrics: &[Metric]) -> anyhow::Result<()> {
    let [first, second] = columns;
    let header = ["measurement", first, second, "ratio", "goal"].map(str::to_owned).to_vec();
    let row = |metric: &Metric| {
        let mut cells: Vec<_> = metric.cells().into_iter().take(4).collect();
        cells.push(metric.goal_result());
        cells
    };
    let rows: Vec<Vec<String>> = std::iter::once(header).chain(metrics.iter().map(row)).collect();
    print(&(table::aligned(&rows).join("\n") + "\n"))
}

/// Writes a file, and creates its folder.
fn write(file: &Path, text: &str) -> anyhow::Result<()> {
    if let Some(folder) = file.parent() {
        fs::create_dir_all(folder).with_context(|| format!("cannot create {}", folder.display()))?;
    }
    fs::write(file, text).with_context(|| format!("cannot write {}", file.display()))
}

/// Prints a progress message to standard error.
pub fn progress(text: &str) {
    eprintln!("· {text}");
}
