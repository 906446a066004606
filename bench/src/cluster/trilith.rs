//! One or more Trilith nodes, started by `trilith dev`.

use std::{
    fs,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    time::Duration,
};

use proto::v1::{
    CreateTableRequest, CurrentUserRequest, DescribeTableRequest, DescribeTableResponse, Grant, Grants,
    ListNodesRequest, PutUserRequest, StatusRequest, admin_client::AdminClient, grant::Right,
};
use rustix::process::Signal;
use tokio::{
    io::{AsyncBufReadExt as _, BufReader},
    time::timeout,
};
use tonic::transport::Channel;
use trilith_client::{Client, Credentials, Options, Tls};

use super::{
    ClusterError,
    delay::DelayProxy,
    find_program,
    http::{self, metric},
    process::{Process, send_signal},
    wait_until,
};
use crate::target::channel;

const START_TIMEOUT: Duration = Duration::from_mins(2);
const LEADER_TIMEOUT: Duration = Duration::from_mins(1);

/// Options of a cluster.
#[derive(Debug, Clone)]
pub struct TrilithOptions {
    /// The `trilith` program.
    pub program: PathBuf,
    /// The data folder.
    pub folder: PathBuf,
    /// Partitions of the table `default`.
    pub partitions: u32,
    /// Added to every port.
    pub port_offset: u16,
    /// Whether `trilith dev` restarts nodes that exit.
    pub restart: bool,
    /// Whether clients need TLS and a user. See [`TrilithCluster::create_user`].
    pub requires_security: bool,
    /// The number of nodes.
    pub nodes: usize,
    /// The time that is added to each round trip between nodes.
    pub round_trip: Option<Duration>,
    /// The memory limit of each node.
    pub memory: Option<&'static str>,
}

/// A running Trilith cluster.
#[derive(Debug)]
pub struct TrilithCluster {
    dev: Process,
    options: TrilithOptions,
    _proxies: Vec<DelayProxy>,
}

impl TrilithOptions {
    fn port(&self, base: u16, node: usize) -> u16 {
        base + self.port_offset + 10 * node as u16
    }

    /// The program to start. `trilith dev` passes no settings to single nodes, but starts the `trilith-node`
    /// beside it. So for such settings it is copied beside a script that adds them.
    fn program_with_settings(&self, proxies: &[DelayProxy]) -> std::io::Result<PathBuf> {
        if proxies.is_empty() && self.memory.is_none() {
            return Ok(self.program.clone());
        }
        let node = std::path::absolute(self.program.with_file_name("trilith-node"))?;
        let mut script = vec!["#!/bin/sh".to_owned()];
        script.extend(self.memory.map(|memory| format!("export TRILITH_MEMORY={memory}")));
        script.extend(proxies.iter().zip(1..).map(|(DelayProxy { address, .. }, number)| {
            format!("case $* in *'--name node-{number} '*) export TRILITH_ADVERTISE_PEER={address} ;; esac")
        }));
        script.push(format!("exec '{}' \"$@\"\n", node.display()));
        let (program, wrapper) = (self.folder.join("trilith"), self.folder.join("trilith-node"));
        fs::write(&wrapper, script.join("\n"))?;
        fs::set_permissions(&wrapper, fs::Permissions::from_mode(0o755))?;
        fs::copy(&self.program, &program)?;
        Ok(program)
    }
}

impl TrilithCluster {
    /// Finds the program: `given`, the one beside this program, or the one on the `PATH`.
    pub fn program(given: Option<PathBuf>) -> Result<PathBuf, ClusterError> {
        let advice =
            "build it with `cargo build -p trilith-cli -p trilith-node`, or pass its path with --trilith";
        find_program("trilith", given, None, advice)
    }

    /// Starts the cluster and waits for the line `ready`.
    pub async fn start(options: TrilithOptions) -> Result<Self, ClusterError> {
        let folder = &options.folder;
        fs::create_dir_all(folder)
            .map_err(ClusterError::io(format!("cannot create {}", folder.display())))?;
        let mut arguments = vec![
            "dev".to_owned(),
            format!("--nodes={}", options.nodes),
            format!("--data={}", folder.display()),
            format!("--partitions={}", options.partitions),
            format!("--port-offset={}", options.port_offset),
        ];
        if !options.restart {
            arguments.push("--no-restart".to_owned());
        }
        if options.requires_security {
            arguments.push("--security=required".to_owned());
        }
        let log = folder.join("dev.log");
        let proxies = (0..options.nodes)
            .filter_map(|node| Some(DelayProxy::start(options.port(7401, node), options.round_trip?)));
        let proxies: Vec<DelayProxy> = proxies.collect::<Result<_, _>>()?;
        let program =
            options.program_with_settings(&proxies).map_err(ClusterError::io("cannot copy trilith"))?;
        let mut dev = Process::start("trilith dev", &program, arguments, log, true)?;
        let output = dev
            .take_output()
            .ok_or_else(|| ClusterError::Unexpected("trilith dev has no output".to_owned()))?;
        let mut lines = BufReader::new(output).lines();
        let ready = async {
            while let Ok(Some(line)) = lines.next_line().await {
                if line.trim() == "ready" {
                    return true;
                }
            }
            false
        };
        match timeout(START_TIMEOUT, ready).await {
            Ok(true) => {}
            Ok(false) => {
                // Its output is closed, so the process has exited or is about to.
                let exited = || std::future::ready(dev.check().err());
                return Err(wait_until("trilith dev to exit", Duration::from_secs(5), exited).await?);
            }
            Err(_) => {
                let what = "trilith dev to print \"ready\"".to_owned();
                return Err(ClusterError::Timeout { what, waited: START_TIMEOUT });
            }
        }
        // Keep reading the output. Otherwise `trilith dev` blocks once the pipe is full.
        tokio::spawn(async move { while let Ok(Some(_)) = lines.next_line().await {} });
        Ok(Self { dev, options, _proxies: proxies })
    }

    /// The gRPC address of each node.
    pub fn endpoints(&self) -> Vec<String> {
        (0..self.options.nodes).map(|node| self.address(7400, node)).collect()
    }

    /// Creates a user with all rights in a cluster that requires security, and waits until all nodes
    /// know it. Returns the options of its clients.
    pub async fn create_user(&self) -> Result<Options, ClusterError> {
        let unexpected = |error: trilith_client::Error| ClusterError::Unexpected(error.to_string());
        let (name, secret) = ("bench".to_owned(), trilith_client::secret::generate());
        let folder = &self.options.folder;
        let tls = Some(Tls::Ca(folder.join("authorities/clients/ca.crt")));
        let options =
            Options { credentials: Some(Credentials::new(&name, &secret)), tls, ..Options::default() };

        let socket = format!("unix:{}", folder.join("node-1/admin.sock").display());
        let owner = Client::connect(vec![socket], Options::default()).await.map_err(unexpected)?;
        let grants = vec![Grant { rights: vec![Right::Admin.into()], ..Grant::default() }];
        let request = PutUserRequest {
            name,
            grants: Some(Grants { grants }),
            credential: Some(trilith_client::secret::token_credential(&secret)),
            ..PutUserRequest::default()
        };
        owner.admin().put_user(request).await.map_err(unexpected)?;
        for endpoint in self.endpoints() {
            let user = Client::connect_lazy(vec![endpoint.clone()], options.clone()).map_err(unexpected)?;
            let node = user.admin_at(&endpoint);
            let knows_user = || async { node.current_user(CurrentUserRequest {}).await.ok() };
            wait_until("all nodes to know the user", LEADER_TIMEOUT, knows_user).await?;
        }
        Ok(options)
    }

    /// The folder with the certificate of a node, in a cluster that requires security.
    pub fn certificates(&self) -> PathBuf {
        self.options.folder.join("node-1/certificates/clients")
    }

    /// The HTTP address of a node.
    pub fn http_address(&self, node: usize) -> String {
        self.address(7402, node)
    }

    /// The address of a node for Redis clients. The node forwards their commands to the leaders.
    pub fn redis_address(&self, node: usize) -> String {
        self.address(6379, node)
    }

    /// The process id of a node, from 0, read from its `pid` file.
    pub fn process_id(&self, node: usize) -> Result<u32, ClusterError> {
        let file = self.options.folder.join(format!("node-{}", node + 1)).join("pid");
        let text =
            fs::read_to_string(&file).map_err(ClusterError::io(format!("cannot read {}", file.display())))?;
        let invalid =
            |_| ClusterError::Unexpected(format!("{} does not contain a process id", file.display()));
        text.trim().parse().map_err(invalid)
    }

    /// The process ids of all nodes, without `trilith dev` itself.
    pub fn process_ids(&self) -> Result<Vec<u32>, ClusterError> {
        (0..self.options.nodes).map(|node| self.process_id(node)).collect()
    }

    /// Sends `SIGKILL` or `SIGTERM` to a node.
    pub fn signal_node(&self, node: usize, kill: bool) -> Result<(), ClusterError> {
        send_signal(self.process_id(node)?, if kill { Signal::KILL } else { Signal::TERM })
    }

    /// Kills all nodes at once, and `trilith dev`, and starts the cluster again. As with the other systems, it does
    /// not wait until that is ready.
    pub async fn kill_and_restart(&mut self) -> Result<(), ClusterError> {
        let nodes = self.process_ids()?;
        // `trilith dev` reaps them at once. The init process can take seconds for orphans.
        nodes.iter().try_for_each(|node| send_signal(*node, Signal::KILL))?;
        let gone = |node: &u32| !Path::new(&format!("/proc/{node}")).exists();
        let all_gone = async || nodes.iter().all(gone).then_some(());
        wait_until("killed nodes to exit", START_TIMEOUT, all_gone).await?;
        self.dev.kill().await?;
        self.dev.restart()
    }

    /// The version that the first node reports.
    pub async fn version(&self) -> Result<String, ClusterError> {
        Ok(self.admin().await?.status(StatusRequest::default()).await?.into_inner().version)
    }

    /// Creates a table and waits until every partition of it has a leader.
    pub async fn create_table(&self, name: &str, partitions: u32) -> Result<(), ClusterError> {
        let request = CreateTableRequest {
            name: name.to_owned(),
            partitions,
            // A partition needs at least one bucket, and the default is 64 buckets.
            buckets: partitions.next_power_of_two().max(64),
            replicas: self.options.nodes as u32,
            wait: true,
            ..CreateTableRequest::default()
        };
        self.create(request).await
    }

    /// Creates a table with any settings, and waits until every partition has a leader.
    pub async fn create(&self, request: CreateTableRequest) -> Result<(), ClusterError> {
        let name = request.name.clone();
        self.admin().await?.create_table(request).await?;
        self.wait_for_leaders(&name).await.map(|_| ())
    }

    /// Waits until every partition of a table has a leader, and describes the table.
    pub async fn wait_for_leaders(&self, table: &str) -> Result<DescribeTableResponse, ClusterError> {
        let admin = self.admin().await?;
        let ready = || {
            let mut admin = admin.clone();
            let request = DescribeTableRequest { name: table.to_owned(), ..DescribeTableRequest::default() };
            async move {
                let table = admin.describe_table(request).await.ok()?.into_inner();
                let all_led = table
                    .partitions
                    .iter()
                    .all(|partition| partition.entry.as_ref().is_some_and(|entry| !entry.leader.is_empty()));
                (all_led && !table.partitions.is_empty()).then_some(table)
            }
        };
        wait_until(&format!("all partitions of {table} to have a leader"), LEADER_TIMEOUT, ready).await
    }

    /// The leader of the first partition of a table, as the number of a node, from 0.
    pub async fn leader_of(&self, table: &str) -> Result<usize, ClusterError> {
        let described = self.wait_for_leaders(table).await?;
        let leader = described
            .partitions
            .first()
            .and_then(|partition| partition.entry.as_ref())
            .map(|entry| entry.leader.clone())
            .unwrap_or_default();
        let nodes = self.admin().await?.list_nodes(ListNodesRequest {}).await?.into_inner().nodes;
        nodes
            .iter()
            .filter_map(|status| status.entry.as_ref())
            .find(|node| node.node == leader)
            .and_then(|node| node.name.strip_prefix("node-")?.parse::<usize>().ok()?.checked_sub(1))
            .ok_or_else(|| {
                ClusterError::Unexpected(format!("the leader of {table} is not a node of this cluster"))
            })
    }

    /// Sums a counter over all nodes.
    pub async fn counter(&self, name: &str, labels: &[&str]) -> Result<f64, ClusterError> {
        let mut sum = 0.0;
        for node in 0..self.options.nodes {
            let address = self.http_address(node);
            let page = http::get(&address, "/metrics").await?.body;
            sum += metric(&page, name, labels)
                .ok_or_else(|| ClusterError::Unexpected(format!("{address} has no metric {name}")))?;
        }
        Ok(sum)
    }

    /// Returns an error if the cluster has exited.
    pub fn check(&mut self) -> Result<(), ClusterError> {
        self.dev.check()
    }

    /// Stops `trilith dev` and its nodes.
    pub async fn stop(mut self) -> Result<(), ClusterError> {
        self.dev.stop().await
    }

    async fn admin(&self) -> Result<AdminClient<Channel>, ClusterError> {
        let channel = channel::connect(&self.address(7400, 0)).await?;
        Ok(AdminClient::new(channel).max_decoding_message_size(64 << 20))
    }

    fn address(&self, port: u16, node: usize) -> String {
        format!("127.0.0.1:{}", self.options.port(port, node))
    }
}

/// Whether a node reports that it is ready.
pub async fn is_ready(http_address: &str) -> bool {
    http::get(http_address, "/readyz").await.is_ok_and(|response| response.status == 200)
}
