//! The commands, metrics and errors in `docs/operating/troubleshooting.md`.

use anyhow::{Context as _, ensure};
use e2e::commands::{CommandResult, trilith};
use e2e::curl::curl;
use e2e::{Cluster, ClusterOptions, Scenario, programs};
use tokio::process::Command;

const PAGE: &str = include_str!("../../../../docs/operating/troubleshooting.md");

#[tokio::test(flavor = "multi_thread")]
async fn the_page_has_valid_commands_and_explains_errors() -> anyhow::Result<()> {
    let scenario = Scenario::start("troubleshooting")?;
    let mut cluster = Cluster::form(ClusterOptions::default()).await?;
    let new = cluster.start_node(None, &[]).await?;
    let new = cluster.endpoint(new)?;
    let join_nothing = ["cluster", "join", "127.0.0.1:9", "--timeout", "3s"];
    check_explained(&trilith(&new, &join_nothing).await?, "no node responds at")?;

    let mut commands = 0;
    for line in PAGE.lines().filter_map(|line| line.strip_prefix("    ")) {
        // The others need systemd, or the data folder of the example.
        if line.starts_with("trilith ") || line.starts_with("curl ") {
            run(&cluster, line).await?.success()?;
            commands += 1;
        }
    }
    ensure!(commands >= 10, "the page has only {commands} commands");
    scenario.log(format_args!("{commands} commands work"));
    // One of the commands has let it join.
    check_explained(&trilith(&new, &join_nothing).await?, "this node already belongs to cluster")?;

    let metrics = curl(&[&format!("http://{}/metrics", cluster.http_address(0)?)]).await?.text();
    let words = PAGE.split(|character: char| !character.is_ascii_alphanumeric() && character != '_');
    for name in words.filter(|word| word.starts_with("trilith_")) {
        ensure!(metrics.contains(name), "the metric {name} does not exist");
    }
    cluster.finish()
}

fn check_explained(result: &CommandResult, error: &str) -> anyhow::Result<()> {
    ensure!(result.status != Some(0) && result.stderr.contains(error), "no {error:?} in {result:?}");
    ensure!(PAGE.contains(error), "the page does not explain {error:?}");
    Ok(())
}

/// Runs a command of the page, with the addresses of the nodes in place of those in the example.
async fn run(cluster: &Cluster, line: &str) -> anyhow::Result<CommandResult> {
    let mut line = line.to_owned();
    for node in 0..cluster.node_count() {
        let host = format!("10.0.0.{}", node + 1);
        line = line.replace(&format!("{host}:7400"), &cluster.endpoint(node)?);
        line = line.replace(&format!("{host}:7402"), &cluster.http_address(node)?.to_string());
    }
    let program = programs::find("trilith")?;
    let folder = program.parent().context("no folder")?.display().to_string();
    let path = format!("{folder}:{}", std::env::var("PATH").unwrap_or_default());
    let mut shell = Command::new("sh");
    shell.args(["-c", &line]).env("PATH", path).env("TRILITH_ENDPOINT", cluster.endpoints());
    let output = programs::run_to_end(&line, shell.env("no_proxy", "*"), b"").await?;
    Ok(CommandResult::from_output(line, &output))
}
