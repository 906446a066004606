//! A cluster of `trilith-node` processes, and operations on it.
//!
//! Nodes are numbered from 0; their names are `node-1`, `node-2`, and so on. Queries are in
//! [`ask`].

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;

use anyhow::Context as _;
use pod::{ControlGroup, DiskModel, ModelledDisk, Volume};
use proto::v1::{CreateTableRequest, InitRequest, JoinRequest};
use rustix::process::Signal;
use tempfile::TempDir;

pub use self::tampering::DiskFault;
use self::tampering::FaultInjection;
use crate::network::loss::Loss;
use crate::network::{Network, NodeAddresses};
use crate::process::{Process, log_tail};
use crate::until;
use crate::{TIMEOUT, programs};

pub mod ask;
pub mod security;
mod tampering;

/// How often a node gets new ports when another process has taken one of them.
const MAX_PORT_CONFLICTS: usize = 5;

/// The parameters of a cluster.
#[derive(Debug)]
pub struct ClusterOptions {
    /// The number of nodes.
    pub nodes: usize,
    /// The number of partitions of the table `default`; 0: the table is not created.
    pub partitions: u32,
    /// Additional arguments for each node.
    pub arguments: Vec<String>,
    /// The network between the nodes.
    pub network: Network,
    /// Whether faults can be injected into the clocks and disks of the nodes. This needs a C
    /// compiler.
    pub fault_injection: bool,
    /// The time that proxies add to each round trip between nodes. This needs network namespaces.
    pub round_trip_ms: Option<u64>,
    /// The memory above which the kernel kills a node. This needs root.
    pub memory_limit_bytes: Option<u64>,
    /// The size of a volume on a network disk for each node. This needs a memory limit and a C compiler.
    pub volume_bytes: Option<u64>,
}

/// A cluster. Dropping it kills its processes and deletes its data folders.
#[derive(Debug)]
pub struct Cluster {
    program: PathBuf,
    arguments: Vec<String>,
    network: Network,
    /// The library that injects faults, if the cluster uses it.
    fault_library: Option<PathBuf>,
    round_trip_ms: Option<u64>,
    memory_limit_bytes: Option<u64>,
    volumes: Option<(u64, ModelledDisk)>,
    nodes: Vec<Node>,
    /// It must be dropped after the volumes in it.
    folder: TempDir,
    /// Whether anonymous clients have no rights, so that queries use the admin sockets.
    requires_security: bool,
    finished: bool,
}

#[derive(Debug)]
struct Node {
    name: String,
    addresses: NodeAddresses,
    data: PathBuf,
    log: PathBuf,
    faults: Option<FaultInjection>,
    /// The address at which other nodes reach this one, if that is a proxy.
    proxy: Option<(SocketAddr, Process)>,
    process: Option<Process>,
    /// It must be dropped after the process.
    control_group: Option<ControlGroup>,
    /// With the words before the command that make it slow.
    volume: Option<(Volume, Vec<String>)>,
    paused: bool,
}

impl Default for ClusterOptions {
    fn default() -> Self {
        Self {
            nodes: 3,
            partitions: 8,
            arguments: Vec::new(),
            network: Network::Loopback,
            fault_injection: false,
            round_trip_ms: None,
            memory_limit_bytes: None,
            volume_bytes: None,
        }
    }
}

/// Starts a proxy for the peer port of a node. It is in the node's namespace, so network faults affect it too.
fn start_proxy(
    node: &NodeAddresses,
    round_trip_ms: u64,
    log: &Path,
) -> anyhow::Result<(SocketAddr, Process)> {
    let address = SocketAddr::new(node.peer.ip(), node.peer.port() + 10);
    let mut command = node.command_prefix.clone();
    command.extend([
        programs::find("trilith-bench")?.display().to_string(),
        "delay".to_owned(),
        format!("--listen={address}"),
        format!("--target={}", node.peer),
        format!("--round-trip-ms={round_trip_ms}"),
    ]);
    Ok((address, Process::start("proxy", &command, &log.with_extension("proxy"))?))
}

impl Cluster {
    /// Starts the nodes, joins them to one cluster, and creates the table `default`.
    pub async fn form(shape: ClusterOptions) -> anyhow::Result<Self> {
        let partitions = shape.partitions;
        let mut cluster = Self::start_nodes(shape).await?;
        cluster.create_cluster().await?;
        if partitions > 0 {
            cluster.create_table("default", partitions).await?;
        }
        cluster.await_healthy().await?;
        Ok(cluster)
    }

    /// Creates a cluster from running nodes that belong to none.
    pub async fn create_cluster(&mut self) -> anyhow::Result<()> {
        self.init(0).await?;
        for node in 1..self.nodes.len() {
            self.join(node, 0).await?;
        }
        Ok(())
    }

    /// Starts nodes that belong to no cluster.
    pub async fn start_nodes(shape: ClusterOptions) -> anyhow::Result<Self> {
        let folder = tempfile::Builder::new().prefix("trilith-e2e-").tempdir()?;
        let prepare = |bytes| anyhow::Ok((bytes, ModelledDisk::prepare(DiskModel::Network, folder.path())?));
        let mut cluster = Self {
            volumes: shape.volume_bytes.map(prepare).transpose()?,
            program: programs::find("trilith-node")?,
            fault_library: shape.fault_injection.then(|| tampering::library(folder.path())).transpose()?,
            folder,
            arguments: shape.arguments,
            network: shape.network,
            round_trip_ms: shape.round_trip_ms,
            memory_limit_bytes: shape.memory_limit_bytes,
            nodes: Vec::new(),
            requires_security: false,
            finished: false,
        };
        for _ in 0..shape.nodes {
            let node = cluster.add_stopped_node(None)?;
            cluster.spawn(node, &[])?;
        }
        for node in 0..shape.nodes {
            cluster.await_start(node, &[]).await?;
        }
        Ok(cluster)
    }

    /// Starts one more node that belongs to no cluster, and returns its number. Without `data`, the
    /// node gets a new folder.
    pub async fn start_node(&mut self, data: Option<PathBuf>, more: &[&str]) -> anyhow::Result<usize> {
        let node = self.add_stopped_node(data)?;
        self.spawn(node, more)?;
        self.await_start(node, more).await?;
        Ok(node)
    }

    /// Waits until a new node responds. If another process has taken one of its ports, it gets new ones.
    async fn await_start(&mut self, node: usize, more: &[&str]) -> anyhow::Result<()> {
        for _ in 0..MAX_PORT_CONFLICTS {
            let Err(error) = self.await_response(node).await else { return Ok(()) };
            anyhow::ensure!(self.log_of(node)?.contains("cannot listen on"), error);
            let addresses = self.network.allocate_addresses()?;
            self.node_mut(node)?.addresses = addresses;
            self.spawn(node, more)?;
        }
        self.await_response(node).await
    }

    /// Adds a node without starting it.
    pub fn add_stopped_node(&mut self, data: Option<PathBuf>) -> anyhow::Result<usize> {
        let name = format!("node-{}", self.nodes.len() + 1);
        let addresses = self.network.allocate_addresses()?;
        let data = data.unwrap_or_else(|| self.folder.path().join(&name));
        let log = self.folder.path().join(format!("{name}.log"));
        let file = self.folder.path().join(format!("{name}.tampering"));
        let faults =
            self.fault_library.clone().map(|library| FaultInjection::new(library, file)).transpose()?;
        let proxy = self.round_trip_ms.map(|ms| start_proxy(&addresses, ms, &log)).transpose()?;
        let control_group = self.memory_limit_bytes.map(ControlGroup::with_memory_limit).transpose()?;
        let mount = |((bytes, disk), group): (&(u64, ModelledDisk), _)| {
            let volume = Volume::mount(&data.with_extension("image"), *bytes)?;
            disk.attach(&volume, group).map(|prefix| (volume, prefix))
        };
        let volume = self.volumes.as_ref().zip(control_group.as_ref()).map(mount).transpose()?;
        self.nodes.push(Node {
            name,
            addresses,
            data,
            log,
            faults,
            proxy,
            process: None,
            control_group,
            volume,
            paused: false,
        });
        Ok(self.nodes.len() - 1)
    }

    /// Gives a stopped node the addresses of another cluster's node. That node must be stopped when
    /// this one starts.
    pub fn take_addresses_of(&mut self, node: usize, other: &Self, place: usize) -> anyhow::Result<()> {
        let place = other.node(place)?.addresses.clone();
        let node = self.node_mut(node)?;
        anyhow::ensure!(node.process.is_none(), "{} is running", node.name);
        node.addresses = place;
        Ok(())
    }

    /// Creates a cluster whose first node is this one.
    pub async fn init(&mut self, node: usize) -> anyhow::Result<()> {
        let admin = self.client()?.admin_at(&self.endpoint(node)?).with_deadline(TIMEOUT);
        let done = admin.init(InitRequest::default()).await;
        done.map(|_| ())
            .with_context(|| format!("cannot create a cluster with node {node}\n{}", self.tail(node)))
    }

    /// Makes a node join the cluster of another node.
    pub async fn join(&mut self, node: usize, member: usize) -> anyhow::Result<()> {
        let admin = self.client()?.admin_at(&self.endpoint(node)?).with_deadline(TIMEOUT);
        let done = admin.join(JoinRequest { address: self.endpoint(member)? }).await;
        done.map(|_| ()).with_context(|| {
            format!("node {node} cannot join the cluster of node {member}\n{}", self.tail(node))
        })
    }

    /// Starts one more node and joins it to the cluster.
    pub async fn add_node(&mut self) -> anyhow::Result<usize> {
        let node = self.start_node(None, &[]).await?;
        self.join(node, 0).await?;
        Ok(node)
    }

    /// Creates a table with one replica per node, at most three. Returns when all running nodes know it.
    pub async fn create_table(&self, name: &str, partitions: u32) -> anyhow::Result<()> {
        let admin = self.client()?.admin().with_deadline(TIMEOUT);
        let request =
            CreateTableRequest { name: name.to_owned(), partitions, wait: true, ..Default::default() };
        admin.create_table(request).await.with_context(|| format!("cannot create the table {name}"))?;
        self.await_table(name).await
    }

    /// Starts a stopped node, and returns when it responds.
    pub async fn start(&mut self, node: usize) -> anyhow::Result<()> {
        self.start_with(node, &[]).await
    }

    /// Like [`Cluster::start`], with additional arguments.
    pub async fn start_with(&mut self, node: usize, extra_arguments: &[&str]) -> anyhow::Result<()> {
        self.spawn(node, extra_arguments)?;
        self.await_response(node).await
    }

    /// Starts a stopped node, and returns at once.
    pub fn spawn(&mut self, node: usize, extra_arguments: &[&str]) -> anyhow::Result<()> {
        let program = self.program.display().to_string();
        let common = self.arguments.clone();
        let node = self.node_mut(node)?;
        let mut command: Vec<_> = node.control_group.iter().flat_map(ControlGroup::prefix).collect();
        command.extend(node.volume.iter().flat_map(|(_, prefix)| prefix.clone()));
        command.extend(node.addresses.command_prefix.clone());
        command.extend(node.faults.iter().flat_map(FaultInjection::prefix));
        command.push(program);
        let pairs = [
            ("--data", node.data.display().to_string()),
            ("--name", node.name.clone()),
            ("--listen-grpc", node.addresses.grpc.to_string()),
            ("--listen-peer", node.addresses.peer.to_string()),
            ("--listen-http", node.addresses.http.to_string()),
            ("--listen-redis", node.addresses.redis.to_string()),
            ("--listen-redis-cluster", node.addresses.redis_cluster.to_string()),
            ("--listen-text", node.addresses.text.to_string()),
            ("--log-format", "human".to_owned()),
        ];
        command.extend(pairs.into_iter().flat_map(|(flag, value)| [flag.to_owned(), value]));
        command.extend(node.proxy.iter().map(|(address, _)| format!("--advertise-peer={address}")));
        command.push("--exit-with-parent".to_owned());
        command.extend(common);
        command.extend(extra_arguments.iter().map(|argument| (*argument).to_owned()));
        node.process = Some(Process::start(&node.name, &command, &node.log)?);
        node.paused = false;
        Ok(())
    }

    /// Kills a node with SIGKILL.
    pub fn kill9(&mut self, node: usize) -> anyhow::Result<()> {
        let mut process = self.node_mut(node)?.process.take().context("the node is not running")?;
        process.kill9()
    }

    /// Kills all running nodes with SIGKILL, and then waits for them.
    pub fn kill9_all(&mut self) -> anyhow::Result<()> {
        for node in &self.nodes {
            if let Some(process) = &node.process {
                process.signal(Signal::KILL)?;
            }
        }
        self.nodes.iter_mut().for_each(|node| node.process = None);
        Ok(())
    }

    /// The exit status of a node that exited by itself; `None` while it runs, and after the status
    /// was returned once.
    pub fn exit_status(&mut self, node: usize) -> anyhow::Result<Option<ExitStatus>> {
        let entry = self.node_mut(node)?;
        let status = entry.process.as_mut().map(Process::exit_status).transpose()?.flatten();
        if status.is_some() {
            entry.process = None;
        }
        Ok(status)
    }

    /// Whether a node has been started and not stopped since.
    pub fn is_running(&self, node: usize) -> anyhow::Result<bool> {
        Ok(self.node(node)?.process.is_some())
    }

    /// Stops a node with SIGTERM, as Kubernetes does, and returns when it has exited.
    pub async fn stop(&mut self, node: usize) -> anyhow::Result<ExitStatus> {
        let entry = self.node_mut(node)?;
        let mut process = entry.process.take().context("the node is not running")?;
        process.signal(Signal::TERM)?;
        process.await_end().await
    }

    /// Waits until a node exits by itself.
    pub async fn await_end(&mut self, node: usize) -> anyhow::Result<ExitStatus> {
        let mut process = self.node_mut(node)?.process.take().context("the node is not running")?;
        process.await_end().await
    }

    /// Stops a node with SIGSTOP. Its connections stay open.
    pub fn pause(&mut self, node: usize) -> anyhow::Result<()> {
        self.set_paused(node, true)
    }

    /// Continues a paused node.
    pub fn resume(&mut self, node: usize) -> anyhow::Result<()> {
        self.set_paused(node, false)
    }

    /// Disconnects a node from the other nodes. Clients still reach it. Needs network namespaces.
    pub fn cut(&self, node: usize) -> anyhow::Result<()> {
        self.network.cut(node)
    }

    /// Undoes [`Cluster::cut`].
    pub fn heal(&self, node: usize) -> anyhow::Result<()> {
        self.network.heal(node)
    }

    /// Drops packets between nodes, or from clients to nodes: see [`Network::lose`].
    pub fn drop_packets(&self, paths: &[(usize, usize)], percent: u32) -> anyhow::Result<Loss> {
        self.network.drop_packets(paths, percent)
    }

    /// Adds a rule of a firewall: see [`Network::block`].
    pub fn block(&self, paths: &[(usize, usize)], filter: &str) -> anyhow::Result<Loss> {
        self.network.block(paths, filter)
    }

    /// Limits the bandwidth towards a node, or removes the limit: see [`Network::narrow`].
    pub fn limit_bandwidth(&self, node: usize, limited: bool) -> anyhow::Result<()> {
        self.network.limit_bandwidth(node, limited)
    }

    /// Sets the offset of a node's wall clock from this machine's clock.
    pub fn set_clock(&self, node: usize, offset_ms: i64) -> anyhow::Result<()> {
        self.fault_injection(node)?.set_clock(offset_ms)
    }

    /// Makes the disk of a node fail after the given number of further calls, or repairs it
    /// (`None`).
    pub fn set_disk(&self, node: usize, fault: Option<(DiskFault, i32)>) -> anyhow::Result<()> {
        self.fault_injection(node)?.set_disk(fault)
    }

    /// Makes a node forget its damaged files and disk errors, so that the next one is not the second.
    pub fn forget_damage(&self, node: usize) -> anyhow::Result<()> {
        match std::fs::remove_file(self.data(node)?.join("damage.yaml")) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error.into()),
            _ => Ok(()),
        }
    }

    fn fault_injection(&self, node: usize) -> anyhow::Result<&FaultInjection> {
        self.node(node)?.faults.as_ref().context("the cluster was created without fault injection")
    }

    /// The data folder of a node.
    pub fn data(&self, node: usize) -> anyhow::Result<&Path> {
        Ok(&self.node(node)?.data)
    }

    /// The whole log of a node.
    pub fn log_of(&self, node: usize) -> anyhow::Result<String> {
        let log = std::fs::read(&self.node(node)?.log)?;
        Ok(String::from_utf8_lossy(&log).into_owned())
    }

    /// Copies all logs to a folder that the cluster does not delete.
    pub fn copy_logs(&self, folder: &Path) -> anyhow::Result<()> {
        std::fs::create_dir_all(folder)?;
        for node in &self.nodes {
            std::fs::copy(&node.log, folder.join(format!("{}.log", node.name)))?;
        }
        Ok(())
    }

    /// Checks that no node has panicked, and stops them all. Call this when a scenario has
    /// succeeded: a cluster that is dropped without it prints the end of its logs.
    pub fn finish(mut self) -> anyhow::Result<()> {
        for node in 0..self.nodes.len() {
            let log = self.log_of(node)?;
            anyhow::ensure!(!log.contains("panicked"), "node {node} panicked\n{}", self.tail(node));
        }
        self.finished = true;
        Ok(())
    }

    fn set_paused(&mut self, node: usize, paused: bool) -> anyhow::Result<()> {
        let node = self.node_mut(node)?;
        let process = node.process.as_ref().context("the node is not running")?;
        let signal = if paused { Process::pause } else { Process::resume };
        signal(process)?;
        node.paused = paused;
        Ok(())
    }

    async fn await_response(&mut self, node: usize) -> anyhow::Result<()> {
        let response = until("the node responds", async || {
            let process = self.node_mut(node)?.process.as_mut().context("the node is not running")?;
            if let Some(status) = process.exit_status()? {
                // The node has exited: stop waiting and report that.
                return Ok(Err(anyhow::anyhow!("it exited with {status}")));
            }
            self.responds(node).await.map(Ok)
        });
        let response = response.await.and_then(|result| result);
        response.with_context(|| format!("cannot start node {node}\n{}", self.tail(node)))
    }

    fn tail(&self, node: usize) -> String {
        self.node(node).map_or_default(|node| log_tail(&node.name, &node.log))
    }

    fn node(&self, node: usize) -> anyhow::Result<&Node> {
        self.nodes.get(node).with_context(|| format!("there is no node {node}"))
    }

    fn node_mut(&mut self, node: usize) -> anyhow::Result<&mut Node> {
        self.nodes.get_mut(node).with_context(|| format!("there is no node {node}"))
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if !self.finished {
            for node in &self.nodes {
                eprintln!("{}", log_tail(&node.name, &node.log));
            }
        }
    }
}
