//! Three hosts on this machine, each a network namespace on one bridge.

use std::{
    ffi::OsString,
    net::Ipv4Addr,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, ensure};
use bench::cluster::{ClusterError, NODES, Process};

/// Where a server runs.
#[derive(Debug)]
pub struct Host {
    pub ip: Ipv4Addr,
    namespace: Option<String>,
}

/// The bridge and its hosts. They are removed on drop.
#[derive(Debug)]
pub struct Network {
    bridge: String,
    pub hosts: Vec<Host>,
}

impl Host {
    pub const LOOPBACK: Self = Self { ip: Ipv4Addr::LOCALHOST, namespace: None };

    /// Starts a program on this host.
    pub fn start(
        &self,
        program: &Path,
        arguments: Vec<String>,
        log: PathBuf,
    ) -> Result<Process, ClusterError> {
        let name = program.display().to_string();
        let Some(namespace) = &self.namespace else {
            return Process::start(&name, program, arguments, log, false);
        };
        let mut line: Vec<OsString> = vec!["netns".into(), "exec".into(), namespace.into(), program.into()];
        line.extend(arguments.into_iter().map(OsString::from));
        Process::start(&name, Path::new("ip"), line, log, false)
    }
}

impl Network {
    pub fn create() -> anyhow::Result<Self> {
        let id = std::process::id();
        let address = |host: usize| Ipv4Addr::new(10, 214, (id % 250) as u8, host as u8);
        let bridge = format!("tb{id:x}");
        ip(&format!("link add {bridge} type bridge")).context("network namespaces need root")?;
        let mut network = Self { bridge: bridge.clone(), hosts: Vec::new() };
        ip(&format!("addr add {}/24 dev {bridge}", address(254)))?;
        ip(&format!("link set {bridge} up"))?;
        for host in 1..=NODES {
            // The interface on the bridge has the name of the namespace.
            let name = format!("{bridge}-{host}");
            ip(&format!("netns add {name}"))?;
            network.hosts.push(Host { ip: address(host), namespace: Some(name.clone()) });
            ip(&format!("link add {name} type veth peer name eth0 netns {name}"))?;
            ip(&format!("link set {name} master {bridge} up"))?;
            ip(&format!("-n {name} addr add {}/24 dev eth0", address(host)))?;
            ip(&format!("-n {name} link set eth0 up"))?;
            ip(&format!("-n {name} link set lo up"))?;
        }
        Ok(network)
    }

    /// Disconnects a host from the others, in both directions. Clients still reach it.
    pub fn cut(&self, host: usize) -> anyhow::Result<()> {
        let isolated = self.hosts.get(host).context("there is no such host")?;
        for other in self.hosts.iter().filter(|other| other.ip != isolated.ip) {
            for (from, to) in [(isolated, other), (other, isolated)] {
                let namespace = from.namespace.as_deref().unwrap_or_default();
                ip(&format!("-n {namespace} route add blackhole {}/32", to.ip))?;
            }
        }
        Ok(())
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        // A namespace and its interface exist until its last connection is closed. So both are deleted.
        for name in self.hosts.iter().filter_map(|host| host.namespace.as_deref()) {
            ip(&format!("link del {name}")).ok();
            ip(&format!("netns del {name}")).ok();
        }
        ip(&format!("link del {}", self.bridge)).ok();
    }
}

fn ip(arguments: &str) -> anyhow::Result<()> {
    let output =
        Command::new("ip").args(arguments.split(' ')).output().context("cannot run `ip` of iproute2")?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "`ip {arguments}` failed: {}", errors.trim());
    Ok(())
}
