//! Runs the program in `e2e/clients/load`. Clients without optimisation could not overload a cluster.

use std::time::Duration;

use anyhow::Context as _;
use e2e::Cluster;
use e2e::commands::CommandResult;
use serde::Deserialize;
use tokio::process::Command;

use crate::redis_clients::scripts::client_path;

/// Only the library knows anything about Trilith.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Client {
    Library,
    Grpc,
    Redis,
    Rest,
}

pub struct Load {
    program: String,
    arguments: Vec<String>,
}

#[derive(Debug, Deserialize)]
pub struct Report {
    pub started_per_second: f64,
    pub successful_per_second: f64,
    pub failures: u64,
    pub first_failure: String,
    pub p50_ms: f64,
    pub p99_ms: f64,
}

impl Load {
    /// A load on all nodes, with these flags of the program.
    pub async fn new(cluster: &Cluster, client: Client, flags: &[&str]) -> anyhow::Result<Self> {
        let prepared = output_of(Command::new(client_path("prepare.sh")).arg("load")).await?;
        let folder = prepared.trim().strip_prefix("load ").context("prepare.sh printed no folder")?;
        let address = |node| match client {
            Client::Library | Client::Grpc => cluster.endpoint(node),
            Client::Redis => Ok(cluster.redis_address(node)?.to_string()),
            Client::Rest => Ok(cluster.http_address(node)?.to_string()),
        };
        let addresses = cluster.running().map(address).collect::<anyhow::Result<Vec<_>>>()?.join(",");
        let mut arguments =
            vec![format!("-client={client:?}").to_lowercase(), format!("-addresses={addresses}")];
        arguments.extend(flags.iter().map(ToString::to_string));
        Ok(Self { program: format!("{folder}/load"), arguments })
    }

    /// Measures for this long, with further flags.
    pub async fn run(&self, duration: Duration, flags: &[&str]) -> anyhow::Result<Report> {
        let mut command = Command::new(&self.program);
        command.args(&self.arguments).arg(format!("-duration={duration:?}")).args(flags);
        Ok(serde_json::from_str(&output_of(&mut command).await?)?)
    }
}

/// A load may take longer than the timeout of other programs. It ends by itself.
async fn output_of(command: &mut Command) -> anyhow::Result<String> {
    let output = command.kill_on_drop(true).output().await?;
    CommandResult::from_output(format!("{:?}", command.as_std()), &output).success()
}
