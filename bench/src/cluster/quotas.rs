//! Trilith nodes that each have a processor quota, as if each had a small machine of its own.

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use super::{ClusterError, Process, trilith::is_ready, wait_until};

const START_TIMEOUT: Duration = Duration::from_mins(1);
/// A node that has used its quota waits for the next period. The default of 100 ms would hide all other
/// latencies.
const PERIOD_MICROSECONDS: u64 = 20_000;
const CONTROL_GROUPS: &str = "/sys/fs/cgroup";

/// Options of a cluster.
#[derive(Debug, Clone)]
pub struct QuotaOptions {
    /// The `trilith-node` program.
    pub program: PathBuf,
    /// The folder for the data and the logs of the nodes.
    pub folder: PathBuf,
    /// Added to every port of the first node.
    pub port_offset: u16,
    /// The quota of each node, in cores.
    pub cores: f64,
    /// Further arguments of each node.
    pub arguments: &'static [&'static str],
}

/// A cluster that can grow. Its nodes are killed on drop.
#[derive(Debug)]
pub struct QuotaCluster {
    /// The process comes first: it must end before its group is removed.
    nodes: Vec<(Process, ControlGroup)>,
    options: QuotaOptions,
}

/// A control group with a processor quota. It is removed on drop.
#[derive(Debug)]
struct ControlGroup(PathBuf);

impl QuotaCluster {
    /// Creates a cluster.
    pub async fn start(options: QuotaOptions, nodes: usize) -> Result<Self, ClusterError> {
        let mut cluster = Self { nodes: Vec::new(), options };
        cluster.grow_to(1).await?;
        cluster.grow_to(nodes).await?;
        Ok(cluster)
    }

    /// Starts further nodes, and waits until they have joined.
    pub async fn grow_to(&mut self, nodes: usize) -> Result<(), ClusterError> {
        let added = self.nodes.len()..nodes;
        for node in added.clone() {
            let started = self.start_node(node)?;
            self.nodes.push(started);
        }
        for node in added {
            let address = self.address(7402, node);
            let ready = async || is_ready(&address).await.then_some(());
            let waited = wait_until("a new node to be ready", START_TIMEOUT, ready).await;
            self.check()?;
            waited?;
        }
        Ok(())
    }

    /// The gRPC address of each node.
    pub fn endpoints(&self) -> Vec<String> {
        (0..self.nodes.len()).map(|node| self.address(7400, node)).collect()
    }

    /// The HTTP address of each node.
    pub fn http_addresses(&self) -> Vec<String> {
        (0..self.nodes.len()).map(|node| self.address(7402, node)).collect()
    }

    /// Fails if a node has exited.
    pub fn check(&mut self) -> Result<(), ClusterError> {
        self.nodes.iter_mut().try_for_each(|(process, _)| process.check())
    }

    pub fn process_ids(&self) -> Vec<u32> {
        self.nodes.iter().filter_map(|(process, _)| process.id()).collect()
    }

    fn start_node(&self, node: usize) -> Result<(Process, ControlGroup), ClusterError> {
        let QuotaOptions { program, folder, cores, .. } = &self.options;
        let (name, offset) = (format!("node-{}", node + 1), self.port_offset(node));
        let group = ControlGroup::create(&format!("trilith-bench-{}-{offset}", std::process::id()), *cores)?;
        // The node reads its limit at the start, so a shell enters the group first.
        let arguments = [
            "-c".to_owned(),
            "echo $$ >\"$0/cgroup.procs\" && exec \"$@\"".to_owned(),
            group.0.display().to_string(),
            program.display().to_string(),
            format!("--data={}", folder.join(&name).display()),
            format!("--name={name}"),
            format!("--port-offset={offset}"),
            if node == 0 { "--create".to_owned() } else { format!("--join={}", self.address(7400, 0)) },
        ];
        let arguments = arguments.iter().map(String::as_str).chain(self.options.arguments.iter().copied());
        let log = folder.join(format!("{name}.log"));
        Ok((Process::start(&name, Path::new("/bin/sh"), arguments, log, false)?, group))
    }

    fn port_offset(&self, node: usize) -> usize {
        usize::from(self.options.port_offset) + 10 * node
    }

    fn address(&self, port: usize, node: usize) -> String {
        format!("127.0.0.1:{}", port + self.port_offset(node))
    }
}

impl ControlGroup {
    fn create(name: &str, cores: f64) -> Result<Self, ClusterError> {
        let (period, quota) = (PERIOD_MICROSECONDS, (cores * PERIOD_MICROSECONDS as f64).round());
        let root = Path::new(CONTROL_GROUPS);
        let (folder, limits) = match root.join("cgroup.controllers").exists() {
            true => (root.join(name), vec![("cpu.max", format!("{quota} {period}"))]),
            false => (
                root.join("cpu").join(name),
                vec![("cpu.cfs_period_us", period.to_string()), ("cpu.cfs_quota_us", quota.to_string())],
            ),
        };
        let cannot = ClusterError::io(format!("cannot create {}, which needs root", folder.display()));
        fs::create_dir(&folder).map_err(cannot)?;
        let group = Self(folder);
        for (file, limit) in limits {
            let file = group.0.join(file);
            fs::write(&file, limit).map_err(ClusterError::io(format!("cannot write {}", file.display())))?;
        }
        Ok(group)
    }
}

impl Drop for ControlGroup {
    fn drop(&mut self) {
        // A killed process needs processor time to exit, and its group is in use until then.
        let _ = fs::write(self.0.join("cpu.max"), "max");
        let _ = fs::write(self.0.join("cpu.cfs_quota_us"), "-1");
        for _ in 0..500 {
            if fs::remove_dir(&self.0).is_ok() {
                return;
            }
            std::thread::sleep(Duration::from_millis(10));
        }
    }
}
