//! A client on this machine, which reaches the cluster `orders` through a `NodePort`.

use anyhow::Context as _;
use e2e::commands::{self, CommandResult};
use e2e::kubernetes::Stage;
use k8s_openapi::api::core::v1::{Node, Secret, Service};
use kube::Api;
use tempfile::TempDir;

pub struct ExternalClient {
    /// The files of a user's Secret.
    pub folder: TempDir,
    /// The address of a machine.
    pub address: String,
    pub http_port: i32,
    grpc_port: i32,
}

impl ExternalClient {
    pub async fn find(stage: &Stage, user: &Secret) -> anyhow::Result<Self> {
        let folder = tempfile::tempdir()?;
        for (name, content) in user.data.iter().flatten() {
            std::fs::write(folder.path().join(name), &content.0)?;
        }
        let service = stage.api::<Service>().get("orders").await?;
        let ports = service.spec.and_then(|spec| spec.ports).unwrap_or_default();
        let port = |name: &str| {
            let port = ports.iter().find(|port| port.name.as_deref() == Some(name));
            port.and_then(|port| port.node_port).with_context(|| format!("{name} has no NodePort"))
        };
        let address = machine_address(stage).await?;
        Ok(Self { folder, address, http_port: port("http")?, grpc_port: port("grpc")? })
    }

    /// Runs `trilith`, and so opens a new connection.
    pub async fn run(&self, arguments: &[&str]) -> anyhow::Result<CommandResult> {
        let endpoint =
            std::net::SocketAddr::new(self.address.parse()?, self.grpc_port.try_into()?).to_string();
        let user = [("TRILITH_USER_FOLDER", &*self.folder.path().to_string_lossy())];
        commands::run("trilith", &[&["--endpoint", &endpoint], arguments].concat(), &user).await
    }
}

/// The address of the machine that scenarios never disturb.
pub async fn machine_address(stage: &Stage) -> anyhow::Result<String> {
    let machine = Api::<Node>::all(stage.kube.client.clone()).get(stage.kube.stable_machine()?).await?;
    let addresses = machine.status.and_then(|status| status.addresses).unwrap_or_default();
    let address = addresses.into_iter().find(|address| address.type_ == "InternalIP");
    Ok(address.context("the machine has no address")?.address)
}
