//! Stops, starts and disconnects machines, with the commands of `e2e/cluster/cluster`.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, bail};
use k8s_openapi::api::core::v1::Node;
use kube::Api;
use tokio::process::Command;

use super::{Kubernetes, repository};
use crate::TIMEOUT;
use crate::until::until_every;

/// How often the state of a machine is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// The exit status of a command that this kind of cluster does not allow.
const NOT_ALLOWED_STATUS: i32 = 3;

/// The result of a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MachineResult {
    /// The command succeeded.
    Done,
    /// The cluster was not started by the tests, so its machines must not be changed.
    NotAllowed,
}

/// The machines that can run pods.
pub async fn list() -> anyhow::Result<Vec<String>> {
    let (_, out) = run_cluster_command(&["machines"]).await?;
    Ok(out.lines().map(str::to_owned).collect())
}

/// Powers a machine off without a shutdown.
pub async fn kill(machine: &str) -> anyhow::Result<MachineResult> {
    Ok(run_cluster_command(&["kill", machine]).await?.0)
}

/// Powers a machine on.
pub async fn start(machine: &str) -> anyhow::Result<MachineResult> {
    Ok(run_cluster_command(&["start", machine]).await?.0)
}

/// Disconnects a machine from the network.
pub async fn disconnect(machine: &str) -> anyhow::Result<MachineResult> {
    Ok(run_cluster_command(&["cut", machine]).await?.0)
}

/// Reconnects a machine to the network.
pub async fn reconnect(machine: &str) -> anyhow::Result<MachineResult> {
    Ok(run_cluster_command(&["join", machine]).await?.0)
}

/// Suspends the kubelet of a machine. Its containers keep running.
pub async fn hang_kubelet(machine: &str) -> anyhow::Result<MachineResult> {
    Ok(run_cluster_command(&["hang", machine]).await?.0)
}

impl Kubernetes {
    /// The address at which pods reach servers that the tests start beside the cluster.
    pub async fn test_address(&self) -> anyhow::Result<IpAddr> {
        let machine = Api::<Node>::all(self.client.clone()).get(self.stable_machine()?).await?;
        let addresses = machine.status.and_then(|status| status.addresses).unwrap_or_default();
        let internal = addresses.iter().find(|address| address.type_ == "InternalIP");
        let internal: IpAddr = internal.context("the machine has no internal address")?.address.parse()?;
        let any: IpAddr =
            if internal.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
        // This sends nothing. The socket gets the local address of the route to the machine.
        let socket = UdpSocket::bind((any, 0))?;
        socket.connect((internal, 9))?;
        Ok(socket.local_addr()?.ip())
    }

    /// Uncordons, starts and reconnects a machine.
    pub async fn restore_machine(&self, machine: &str) -> anyhow::Result<()> {
        Api::<Node>::all(self.client.clone()).uncordon(machine).await?;
        // This fails if the machine is running. If it is not, it will not become ready.
        let _ = start(machine).await;
        reconnect(machine).await?;
        run_cluster_command(&["resume", machine]).await?;
        Ok(())
    }

    /// Makes only these machines schedulable: all others are cordoned.
    pub async fn schedule_only_on(&self, schedulable: &[String]) -> anyhow::Result<()> {
        let api: Api<Node> = Api::all(self.client.clone());
        for machine in &self.machines {
            if schedulable.contains(machine) {
                api.uncordon(machine).await?;
            } else {
                api.cordon(machine).await?;
            }
        }
        Ok(())
    }

    /// Uncordons all machines, in their order.
    pub async fn uncordon_all(&self) -> anyhow::Result<()> {
        self.schedule_only_on(&self.machines).await
    }

    /// Whether Kubernetes reports a machine as ready.
    pub async fn is_machine_ready(&self, machine: &str) -> anyhow::Result<bool> {
        let node = Api::<Node>::all(self.client.clone()).get(machine).await?;
        let conditions = node.status.and_then(|status| status.conditions).unwrap_or_default();
        Ok(conditions.iter().any(|condition| condition.type_ == "Ready" && condition.status == "True"))
    }

    /// Waits until Kubernetes reports a machine as ready or not ready.
    pub async fn await_machine(&self, machine: &str, ready: bool) -> anyhow::Result<()> {
        let state = if ready { "ready" } else { "not ready" };
        until_every(&format!("{machine} is {state}"), POLL_INTERVAL, async || {
            anyhow::ensure!(self.is_machine_ready(machine).await? == ready, "its condition has not changed");
            Ok(())
        })
        .await
    }
}

async fn run_cluster_command(arguments: &[&str]) -> anyhow::Result<(MachineResult, String)> {
    let program: PathBuf = repository().join("e2e/cluster/cluster");
    let line = format!("cluster {}", arguments.join(" "));
    let running = Command::new(&program).args(arguments).kill_on_drop(true).output();
    let output = tokio::time::timeout(TIMEOUT, running).await;
    let output = output.with_context(|| format!("`{line}` did not finish in time"))?;
    let output = output.with_context(|| format!("cannot run {}", program.display()))?;
    match output.status.code() {
        Some(0) => Ok((MachineResult::Done, String::from_utf8_lossy(&output.stdout).into_owned())),
        Some(NOT_ALLOWED_STATUS) => Ok((MachineResult::NotAllowed, String::new())),
        _ => bail!("`{line}` exited with {}: {}", output.status, String::from_utf8_lossy(&output.stderr)),
    }
}
