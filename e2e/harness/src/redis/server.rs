//! A real redis-server. Trilith is compared with it, and client tests run against it first.

use std::iter;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;

use anyhow::{Context as _, ensure};
use rustix::process::Pid;
use tempfile::TempDir;

use super::{Connection, Reply};
use crate::process::Process;
use crate::{network, until};

/// The minimum size of a Redis Cluster.
const CLUSTER_NODES: usize = 3;

/// A redis-server without persistence on a free loopback port. Dropping it stops the process.
#[derive(Debug)]
pub struct RedisServer {
    process: Process,
    address: SocketAddr,
    cluster_port: u16,
    _folder: TempDir,
}

/// Three servers as a Redis Cluster.
#[derive(Debug)]
pub struct RedisCluster {
    servers: Vec<RedisServer>,
}

impl RedisServer {
    /// Starts a server with the same value size limit as Trilith, and additional arguments.
    pub async fn start(extra_arguments: &[&str]) -> anyhow::Result<Self> {
        let folder = tempfile::Builder::new().prefix("trilith-redis-").tempdir()?;
        let port = network::free_port()?;
        // Redis would use its port plus 10,000, which may be an ephemeral port in use.
        let cluster_port = network::free_port()?;
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        let folder_path = folder.path().display().to_string();
        let [port_text, cluster_port_text] = [port, cluster_port].map(|port| port.to_string());
        let listening = ["--bind", "127.0.0.1", "--port", &port_text, "--cluster-port", &cluster_port_text];
        let settings =
            ["--save", "", "--appendonly", "no", "--proto-max-bulk-len", "8mb", "--dir", &folder_path];
        let words = listening.iter().chain(&settings).chain(extra_arguments).copied();
        let command: Vec<_> = iter::once("redis-server").chain(words).map(str::to_owned).collect();
        let log = folder.path().join("log");
        let process =
            Process::start("redis-server", &command, &log).context("this test needs redis-server")?;
        let mut server = Self { process, address, cluster_port, _folder: folder };
        until("redis-server responds", async || {
            // If the server has exited, its log explains why.
            let log_tail = || server.process.log_tail();
            let mut connection = Connection::open(address).await.with_context(log_tail)?;
            let pong = connection.command(&["PING"]).await?;
            ensure!(pong == Reply::Simple("PONG".to_owned()), "the reply is {pong}");
            Ok(())
        })
        .await?;
        ensure!(server.process.exit_status()?.is_none(), "{}", server.process.log_tail());
        Ok(server)
    }

    /// The listen address.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    pub fn process_id(&self) -> anyhow::Result<Pid> {
        self.process.id()
    }

    /// Saves all databases as an RDB file in a folder. Returns the path of the file.
    pub async fn save_rdb(&self, folder: &Path) -> anyhow::Result<String> {
        let file = folder.join("dump.rdb").display().to_string();
        let port = self.address.port().to_string();
        super::programs::run("redis-cli", &["-p", &port, "--rdb", &file], b"").await?.success()?;
        Ok(file)
    }
}

impl RedisCluster {
    /// Starts three servers, and creates a cluster of them.
    pub async fn form() -> anyhow::Result<Self> {
        let mut servers = Vec::new();
        for _ in 0..CLUSTER_NODES {
            servers.push(RedisServer::start(&["--cluster-enabled", "yes"]).await?);
        }
        let mut line = ["--cluster", "create"].map(str::to_owned).to_vec();
        line.extend(servers.iter().map(|server| format!("{}@{}", server.address, server.cluster_port)));
        line.extend(["--cluster-replicas", "0", "--cluster-yes"].map(str::to_owned));
        let line: Vec<_> = line.iter().map(String::as_str).collect();
        super::programs::run("redis-cli", &line, b"").await?.success()?;
        for server in &servers {
            until("all nodes know the cluster", async || {
                let mut connection = Connection::open(server.address()).await?;
                let info = connection.command(&["CLUSTER", "INFO"]).await?;
                let info = String::from_utf8_lossy(info.bytes()?).into_owned();
                ensure!(info.contains("cluster_state:ok"), "{info}");
                Ok(())
            })
            .await?;
        }
        Ok(Self { servers })
    }

    /// The listen addresses of all nodes.
    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.servers.iter().map(RedisServer::address).collect()
    }
}
