//! A fenced node runs, but does not use its data. On Kubernetes, the operator fences nodes.

use std::fs;

use anyhow::ensure;
use e2e::process::Process;
use e2e::{Scenario, programs, until};
use rustix::process::Signal;

#[tokio::test]
async fn a_fenced_node_does_not_use_its_data() -> anyhow::Result<()> {
    let scenario = Scenario::start("fence")?;
    let folder = tempfile::tempdir()?;
    let data = folder.path().join("data");
    let log = folder.path().join("log");
    let program = programs::find("trilith-node")?;
    let folder = data.display().to_string();
    let program = program.display().to_string();
    // The unknown flag would stop it otherwise.
    let command =
        ["env", "TRILITH_NAME=a-1", "TRILITH_FENCED=a-0,a-1", &program, "--data", &folder, "--unknown"];
    let mut node = Process::start("trilith-node", &command.map(str::to_owned), &log)?;
    until("it says that it is fenced", async || {
        ensure!(fs::read_to_string(&log)?.contains("this node is fenced"), "the log does not say so");
        Ok(())
    })
    .await?;
    ensure!(!data.exists(), "it has used its data folder");
    node.signal(Signal::TERM)?;
    let status = node.await_end().await?;
    ensure!(status.success(), "it ended with {status}");
    scenario.log("a fenced node did nothing until it was stopped");
    Ok(())
}
