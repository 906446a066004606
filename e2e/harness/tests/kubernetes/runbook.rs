//! Runs the manifest and the commands of `docs/operating/backup.md`, as they are written there.

use std::fs;
use std::os::unix::fs::symlink;

use anyhow::Context as _;
use e2e::commands::CommandResult;
use e2e::kubernetes::Stage;
use e2e::programs;
use e2e::s3::S3Server;
use tempfile::TempDir;
use tokio::process::Command;

pub const DOCUMENT: &str = include_str!("../../../../docs/operating/backup.md");
pub const LOST_CLUSTER: &str = "A lost cluster on Kubernetes";
/// The key of the backups.
pub const KEY: &str = "MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=";

/// A backup store, and a shell whose kubectl has the plugin and uses the namespace of a scenario.
pub struct Runbook {
    pub store: S3Server,
    folder: TempDir,
}

impl Runbook {
    pub async fn start(stage: &Stage) -> anyhow::Result<Self> {
        stage.ensure_operator().await?;
        let store = S3Server::start(stage.kube.test_address().await?, &std::env::temp_dir()).await?;
        let folder = tempfile::tempdir()?;
        symlink(programs::find("trilith")?, folder.path().join("kubectl-trilith"))?;
        let config = programs::run_blocking("kubectl", &["config", "view", "--flatten", "--minify"])?;
        fs::write(folder.path().join("kubeconfig"), config)?;
        let runbook = Self { store, folder };
        runbook.run(&format!("kubectl config set-context --current --namespace {}", stage.namespace)).await?;
        Ok(runbook)
    }

    /// The manifest of the document, with the URL and the credentials of the store.
    pub fn manifest(&self) -> anyhow::Result<String> {
        let read = |name: &str| fs::read_to_string(self.store.credentials().join(name));
        Ok(block("On Kubernetes", 0)?
            .replace("s3://company/backups?region=eu-central-1", &self.store.url())
            .replace("AKIA…", &read("aws_access_key_id")?)
            .replacen('…', &read("aws_secret_access_key")?, 1)
            .replacen('…', KEY, 1))
    }

    /// Applies a manifest as after a loss. Returns the result of the restore.
    pub async fn restore(&self, manifest: &str) -> anyhow::Result<String> {
        fs::write(self.folder.path().join("shop.yaml"), manifest)?;
        let output = self.run(&block(LOST_CLUSTER, 0)?).await?;
        Ok(output.lines().last().unwrap_or_default().to_owned())
    }

    /// Runs commands that must all succeed, and returns their output.
    pub async fn run(&self, script: &str) -> anyhow::Result<String> {
        let folder = self.folder.path();
        let mut command = Command::new("bash");
        command.args(["-e", "-o", "pipefail", "-c", script]).current_dir(folder);
        command.env("PATH", format!("{}:{}", folder.display(), std::env::var("PATH")?));
        command.env("KUBECONFIG", folder.join("kubeconfig"));
        let output = programs::run_to_end(script, &mut command, b"").await?;
        CommandResult::from_output(script.to_owned(), &output).success()
    }

    /// The keys of a table, in order.
    pub async fn keys(&self, table: &str) -> anyhow::Result<Vec<String>> {
        let output = self.run(&format!("kubectl trilith scan -t {table} --keys-only | sort")).await?;
        Ok(output.lines().map(str::to_owned).collect())
    }
}

/// A code block of a section.
pub fn block(heading: &str, index: usize) -> anyhow::Result<String> {
    let section = DOCUMENT.split("\n### ").find(|section| section.lines().next() == Some(heading));
    let mut blocks = section.unwrap_or_default().split("\n\n").filter(|text| text.starts_with("    "));
    let block = blocks.nth(index).with_context(|| format!("section {heading:?} has no block {index}"))?;
    Ok(block.trim_start().replace("\n    ", "\n") + "\n")
}
