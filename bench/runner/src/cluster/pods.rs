//! Servers that each have the limits of a pod, as if each had a small machine of its own.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::Context as _;
use pod::{ControlGroup, DiskUsage, ModelledDisk, Volume};
use rustix::process::Signal;

use super::Usage;
use super::process::{Process, output, retry};
use super::trilith::{GRPC_PORT, PORT_DISTANCE, REDIS_PORT, port_offset};
use crate::client::redis::Client;

/// No cluster grows beyond this.
const MAX_NODES: u16 = 9;
/// The default of 100 ms would hide all other latencies.
const QUOTA_PERIOD: Duration = Duration::from_millis(20);
/// The caches and memtables of Kvrocks fit into a pod of 512 MiB. It writes its WAL, but does not sync it.
const KVROCKS_SETTINGS: [[&str; 2]; 4] = [
    ["--rocksdb.block_cache_size", "160"],
    ["--rocksdb.write_buffer_size", "32"],
    ["--rocksdb.max_write_buffer_number", "3"],
    ["--log-dir", "stdout"],
];

#[derive(Debug, Clone)]
pub enum Server {
    /// The folder with `trilith` and `trilith-node`, and further arguments of each node.
    Trilith(PathBuf, Vec<String>),
    Kvrocks(PathBuf),
}

#[derive(Debug, Clone)]
pub enum PodLimits {
    Storage { memory_bytes: u64, volume_bytes: u64, disk: ModelledDisk },
    Processor { cores: f64 },
}

/// A cluster that can grow. Its servers are killed on drop, and their data stays.
pub struct PodCluster {
    server: Server,
    limits: PodLimits,
    folder: PathBuf,
    port_offset: u16,
    pods: Vec<Pod>,
}

/// The fields are dropped in this order.
struct Pod {
    process: Option<Process>,
    _control_group: ControlGroup,
    volume: Option<Volume>,
    /// The words before the command of the server.
    prefix: Vec<String>,
    data: PathBuf,
}

impl Server {
    /// The folder of this program.
    pub fn own_folder() -> anyhow::Result<PathBuf> {
        Ok(std::env::current_exe()?.parent().context("this program has no folder")?.to_owned())
    }
}

impl PodCluster {
    /// Starts servers on the data in a folder, or on none, and waits until they serve.
    pub async fn start(
        server: Server,
        limits: PodLimits,
        folder: &Path,
        nodes: usize,
    ) -> anyhow::Result<Self> {
        fs::create_dir_all(folder).with_context(|| format!("cannot create {}", folder.display()))?;
        let folder = std::path::absolute(folder)?;
        let mut cluster =
            Self { server, limits, folder, port_offset: port_offset(MAX_NODES)?, pods: Vec::new() };
        cluster.grow_to(nodes).await?;
        Ok(cluster)
    }

    pub async fn grow_to(&mut self, nodes: usize) -> anyhow::Result<()> {
        let added = self.pods.len()..nodes;
        for node in added.clone() {
            self.pods.push(self.create_pod(node)?);
            self.spawn(node)?;
        }
        for node in added {
            self.await_service(node).await?;
        }
        Ok(())
    }

    /// Kills the first server, starts it again, and waits until it serves.
    pub async fn restart_first(&mut self) -> anyhow::Result<()> {
        self.pods[0].process = None;
        self.spawn(0)?;
        self.await_service(0).await
    }

    pub fn grpc_endpoints(&self) -> Vec<String> {
        (0..self.pods.len()).map(|node| self.address(GRPC_PORT, node)).collect()
    }

    pub fn redis_endpoints(&self) -> Vec<String> {
        (0..self.pods.len()).map(|node| self.address(REDIS_PORT, node)).collect()
    }

    /// The folder with the data and the logs of all servers.
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// Runs `trilith` with these arguments, and returns its result.
    pub async fn administer(&self, arguments: &str) -> anyhow::Result<serde_json::Value> {
        let Server::Trilith(programs, _) = &self.server else { anyhow::bail!("only Trilith has this") };
        let mut command = Command::new(programs.join("trilith"));
        command.args(["--output=json", "--endpoint", &self.address(GRPC_PORT, 0)]).args(arguments.split(' '));
        Ok(serde_json::from_str(&tokio::task::spawn_blocking(move || output(&mut command)).await??)?)
    }

    /// The sum of all servers.
    pub fn usage(&self) -> anyhow::Result<Usage> {
        Usage::of(&self.pods.iter().flat_map(|pod| &pod.process).map(Process::id).collect::<Vec<_>>())
    }

    /// The sum of all volumes, and the bytes that are in use on them.
    pub fn disk_usage(&self) -> anyhow::Result<(DiskUsage, u64)> {
        let mut sum = DiskUsage::default();
        let mut used_bytes = 0;
        for volume in self.pods.iter().flat_map(|pod| &pod.volume) {
            let usage = volume.usage()?;
            sum.reads += usage.reads;
            sum.read_bytes += usage.read_bytes;
            sum.written_bytes += usage.written_bytes;
            used_bytes += volume.used_bytes()?;
        }
        Ok((sum, used_bytes))
    }

    fn create_pod(&self, node: usize) -> anyhow::Result<Pod> {
        let path = self.folder.join(name_of(node));
        let (group, volume, prefix) = match &self.limits {
            PodLimits::Storage { memory_bytes, volume_bytes, disk } => {
                let group = ControlGroup::with_memory_limit(*memory_bytes)?;
                let volume = Volume::mount(&path.with_extension("image"), *volume_bytes)?;
                let prefix = disk.attach(&volume, &group)?;
                (group, Some(volume), prefix)
            }
            PodLimits::Processor { cores } => {
                let group = ControlGroup::for_processor_quota()?;
                group.set_processor_quota_per(QUOTA_PERIOD, *cores)?;
                (group, None, Vec::new())
            }
        };
        let data = path.join("data");
        fs::create_dir_all(&data)?;
        let prefix = group.prefix().into_iter().chain(prefix).collect();
        Ok(Pod { process: None, _control_group: group, volume, prefix, data })
    }

    fn spawn(&mut self, node: usize) -> anyhow::Result<()> {
        let Pod { prefix, data, .. } = &self.pods[node];
        let mut command = Command::new(&prefix[0]);
        command.args(&prefix[1..]);
        match &self.server {
            Server::Trilith(programs, arguments) => {
                command.arg(programs.join("trilith-node")).arg("--data").arg(data).args(arguments);
                command.args(["--name", &name_of(node), "--port-offset", &self.port(0, node).to_string()]);
                command.arg(match node {
                    0 => "--create".to_owned(),
                    _ => format!("--join={}", self.address(GRPC_PORT, 0)),
                });
            }
            Server::Kvrocks(program) => {
                command.arg(program).arg("--dir").arg(data).args(KVROCKS_SETTINGS.as_flattened());
                command.args(["--bind", "127.0.0.1", "--port", &self.port(REDIS_PORT, node).to_string()]);
            }
        }
        let log = self.folder.join(name_of(node)).with_extension("log");
        self.pods[node].process = Some(Process::start(&mut command, &log, Signal::KILL)?);
        Ok(())
    }

    async fn await_service(&mut self, node: usize) -> anyhow::Result<()> {
        let address = self.address(REDIS_PORT, node);
        retry(self.pods[node].process.as_mut_slice(), async || {
            Client::connect(&address, false).await?.call(&["EXISTS", "ready"]).await.map(drop)
        })
        .await
    }

    fn port(&self, first: u16, node: usize) -> u16 {
        first + self.port_offset + node as u16 * PORT_DISTANCE
    }

    fn address(&self, first_port: u16, node: usize) -> String {
        format!("127.0.0.1:{}", self.port(first_port, node))
    }
}

fn name_of(node: usize) -> String {
    format!("node-{}", node + 1)
}
