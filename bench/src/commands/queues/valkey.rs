//! Valkey with a primary on the first host, two replicas, and optionally a Sentinel on each host.

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, ensure};
use bench::cluster::{Process, free_ports, fresh_folder, wait_until};
use tempfile::TempDir;

use super::{network::Host, output_of, server::query};

/// Waits until the previous writes of the connection are synced on the primary and on one replica.
pub const WAIT_FOR_MAJORITY: &str = "WAITAOF 1 1 0";

const SENTINEL_PORT: u16 = 26_379;
/// The default is 30 s.
const DOWN_AFTER_MS: u32 = 1_000;
/// After a split vote, Sentinels wait for twice this time. The default is 3 minutes.
const FAILOVER_TIMEOUT_MS: u32 = 3_000;
const WAIT_TIMEOUT: Duration = Duration::from_mins(1);

/// Running servers. They are killed on drop.
#[derive(Debug)]
pub struct Valkey {
    /// The address of the primary at the start.
    pub primary: String,
    servers: Vec<Process>,
    /// The processes with their addresses.
    sentinels: Vec<(Process, String)>,
    programs: PathBuf,
    folder: TempDir,
}

impl Valkey {
    /// Starts the servers, and waits for the replicas. With `syncs`, all of them sync every write.
    /// Otherwise they have the default persistence, which is periodic snapshots.
    pub async fn start(hosts: &[Host], work: &Path, syncs: bool) -> anyhow::Result<Self> {
        let programs = PathBuf::from(output_of("bench/valkey.sh", &[]).await?);
        let folder = fresh_folder(work, "valkey-")?;
        let (mut servers, mut primary) = (Vec::new(), None::<String>);
        for (host, port) in hosts.iter().zip(free_ports(hosts.len())?) {
            let data = std::path::absolute(folder.path().join(port.to_string()))?;
            fs::create_dir(&data)?;
            let mut settings = vec![
                format!("bind {}\nport {port}\ndir \"{}\"", host.ip, data.display()),
                "protected-mode no\nrepl-diskless-sync-delay 0".to_owned(),
            ];
            if syncs {
                settings.push("appendonly yes\nappendfsync always\nsave \"\"".to_owned());
            }
            match &primary {
                Some(address) => settings.push(format!("replicaof {}", address.replace(':', " "))),
                None => primary = Some(format!("{}:{port}", host.ip)),
            }
            servers.push(start_with(host, &programs.join("valkey-server"), &data, &settings)?);
        }
        let primary = primary.context("Valkey needs a host")?;
        let waited = wait_for_info(&primary, "replication", "state=online", 2).await;
        servers.iter_mut().try_for_each(Process::check)?;
        waited?;
        Ok(Self { primary, servers, sentinels: Vec::new(), programs, folder })
    }

    /// Starts the Sentinels, and waits until they know each other and the replicas.
    pub async fn start_sentinels(&mut self, hosts: &[Host]) -> anyhow::Result<()> {
        for host in hosts {
            let data = std::path::absolute(self.folder.path().join(host.ip.to_string()))?;
            fs::create_dir(&data)?;
            let settings = [
                format!("bind {}\nport {SENTINEL_PORT}\nprotected-mode no", host.ip),
                format!("sentinel monitor queue {} 2", self.primary.replace(':', " ")),
                format!("sentinel down-after-milliseconds queue {DOWN_AFTER_MS}"),
                format!("sentinel failover-timeout queue {FAILOVER_TIMEOUT_MS}"),
            ];
            let process = start_with(host, &self.programs.join("valkey-sentinel"), &data, &settings)?;
            self.sentinels.push((process, format!("{}:{SENTINEL_PORT}", host.ip)));
        }
        for (process, address) in &mut self.sentinels {
            let waited = wait_for_info(address, "sentinel", "slaves=2,sentinels=3", 1).await;
            process.check()?;
            waited?;
        }
        Ok(())
    }

    /// The name and the version, for a report.
    pub async fn version(&self) -> anyhow::Result<String> {
        let info: String = query(&self.primary, "INFO server").await?;
        let version = info.lines().find_map(|line| line.strip_prefix("valkey_version:"));
        Ok(format!("Valkey {}", version.context("the server reports no version of Valkey")?))
    }

    /// The process ids of the servers, without the Sentinels.
    pub fn process_ids(&self) -> Vec<u32> {
        self.servers.iter().filter_map(Process::id).collect()
    }

    /// The process ids of the first host, which must still have the primary.
    pub async fn primary_process_ids(&self) -> anyhow::Result<Vec<u32>> {
        ensure!(
            self.new_primary().await.is_none(),
            "Valkey failed over without a fault: the machine is busy"
        );
        let sentinel = self.sentinels.first().map(|(process, _)| process);
        Ok(self.servers.first().into_iter().chain(sentinel).filter_map(Process::id).collect())
    }

    /// Waits until a Sentinel names another primary, and returns its address.
    pub async fn wait_for_failover(&self) -> anyhow::Result<String> {
        Ok(wait_until("Sentinel to promote a replica", WAIT_TIMEOUT, || self.new_primary()).await?)
    }

    /// Kills all processes, and waits until they have exited.
    pub async fn stop(mut self) -> anyhow::Result<()> {
        for process in self.sentinels.iter_mut().map(|(process, _)| process).chain(&mut self.servers) {
            process.kill().await?;
        }
        Ok(())
    }

    /// The first Sentinel is not asked: it fails with the primary.
    async fn new_primary(&self) -> Option<String> {
        for (_, sentinel) in self.sentinels.iter().skip(1) {
            let named = query::<Vec<String>>(sentinel, "SENTINEL get-master-addr-by-name queue").await;
            let address = named.ok().map(|parts| parts.join(":")).filter(|address| *address != self.primary);
            if address.is_some() {
                return address;
            }
        }
        None
    }
}

/// Starts a program with a configuration file in its folder.
fn start_with(host: &Host, program: &Path, folder: &Path, settings: &[String]) -> anyhow::Result<Process> {
    let file = folder.join("valkey.conf");
    fs::write(&file, settings.join("\n") + "\n")
        .with_context(|| format!("cannot write {}", file.display()))?;
    Ok(host.start(program, vec![file.display().to_string()], folder.join("log"))?)
}

/// Waits until a section of INFO contains a text `count` times.
async fn wait_for_info(address: &str, section: &str, text: &str, count: usize) -> anyhow::Result<()> {
    let line = format!("INFO {section}");
    let reached = || async {
        let info = query::<String>(address, &line).await.ok()?;
        (info.matches(text).count() == count).then_some(())
    };
    Ok(wait_until(&format!("{count} × `{text}` in `{line}` of {address}"), WAIT_TIMEOUT, reached).await?)
}
