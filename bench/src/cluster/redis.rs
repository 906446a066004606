//! One Redis server that syncs its log before it responds, as Trilith does.

use std::{path::Path, time::Duration};

use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

use super::{
    ClusterError, find_program, free_ports,
    process::{Process, kill_and_restart},
    wait_until,
};

const START_TIMEOUT: Duration = Duration::from_secs(20);

/// A running redis-server without replicas.
#[derive(Debug)]
pub struct RedisServer {
    process: Process,
    port: u16,
}

impl RedisServer {
    /// Starts it on a free loopback port, with its data and its log under `folder`.
    pub async fn start(folder: &Path) -> Result<Self, ClusterError> {
        let advice = "`scripts/prerequisites.sh redis` installs it";
        let program = find_program("redis-server", None, None, advice)?;
        let port = free_ports(1)?.into_iter().next().unwrap_or_default();
        let (data, listen_port) = (folder.display().to_string(), port.to_string());
        // Every write is synced before the response. Snapshots are disabled.
        let arguments = [
            ["--bind", "127.0.0.1"],
            ["--port", &listen_port],
            ["--dir", &data],
            ["--appendonly", "yes"],
            ["--appendfsync", "always"],
            ["--save", ""],
        ];
        let log = folder.join("redis.log");
        let process = Process::start("redis-server", &program, arguments.concat(), log, false)?;
        let mut server = Self { process, port };
        let ping = || server.send_command("PING");
        let waited = wait_until("redis-server to respond", START_TIMEOUT, async || ping().await.ok()).await;
        server.process.check()?;
        waited.map(|_| server)
    }

    /// The listen address.
    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    /// The process id, while it runs.
    pub fn process_id(&self) -> Option<u32> {
        self.process.id()
    }

    /// The version that it reports.
    pub async fn version(&self) -> Result<String, ClusterError> {
        let info = self.send_command("INFO server").await?;
        let version = info.lines().find_map(|line| line.strip_prefix("redis_version:"));
        let unreadable = || ClusterError::Unexpected(format!("redis-server reports no version: {info}"));
        Ok(version.ok_or_else(unreadable)?.trim().to_owned())
    }

    /// Kills it without a restart.
    pub async fn kill(&mut self) -> Result<(), ClusterError> {
        self.process.kill().await
    }

    /// Kills it and starts it again.
    pub async fn kill_and_restart(&mut self) -> Result<(), ClusterError> {
        kill_and_restart(std::slice::from_mut(&mut self.process)).await
    }

    pub async fn stop(mut self) -> Result<(), ClusterError> {
        self.process.stop().await
    }

    /// Sends a command and returns the whole response.
    async fn send_command(&self, line: &str) -> Result<String, ClusterError> {
        let exchange = async {
            let mut connection = TcpStream::connect(self.address()).await?;
            connection.write_all(format!("{line}\r\nQUIT\r\n").as_bytes()).await?;
            let mut response = String::new();
            connection.read_to_string(&mut response).await.map(|_| response)
        };
        exchange.await.map_err(ClusterError::io(format!("cannot send {line} to redis-server")))
    }
}
