//! The flags of the commands that start nodes with processor quotas.

use std::path::PathBuf;

use bench::cluster::{
    find_program, fresh_folder,
    quotas::{QuotaCluster, QuotaOptions},
};

use super::RunningCluster;

/// Which program runs, and where.
#[derive(Debug, clap::Args)]
pub struct QuotaNodes {
    /// Path of the `trilith-node` program. Default: the one beside this program, or the one on the PATH.
    #[arg(long, value_name = "FILE")]
    node: Option<PathBuf>,
    /// Folder for the data of the clusters under test. It should be on a real disk.
    #[arg(long, value_name = "DIR", default_value = ".trilith/bench")]
    work_dir: PathBuf,
    /// Offset added to all ports, to avoid conflicts with another local cluster.
    #[arg(long, default_value_t = 20_000)]
    port_offset: u16,
}

impl QuotaNodes {
    /// Starts a cluster at a further port offset. Each node gets this quota and these arguments.
    pub async fn start(
        &self,
        port_offset: u16,
        nodes: usize,
        cores: f64,
        arguments: &'static [&'static str],
    ) -> anyhow::Result<RunningCluster<QuotaCluster>> {
        let advice = "build it with `make optimised`, or pass its path with --node";
        let folder = fresh_folder(&self.work_dir, "quotas-")?;
        let options = QuotaOptions {
            program: find_program("trilith-node", self.node.clone(), None, advice)?,
            folder: folder.path().to_owned(),
            port_offset: self.port_offset + port_offset,
            cores,
            arguments,
        };
        Ok(RunningCluster { cluster: QuotaCluster::start(options, nodes).await?, folder })
    }
}
