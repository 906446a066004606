//! Installs the Helm chart as a user would.

use std::path::PathBuf;

use anyhow::{Context as _, ensure};
use tokio::process::Command;

use super::{Kubernetes, repository};
use crate::TIMEOUT;

/// The name of the release and of the operator's Deployment.
pub const RELEASE: &str = "trilith";
/// The namespace of the release.
pub const NAMESPACE: &str = "trilith-system";
/// The tag of the images under test.
pub const TAG: &str = "dev";

/// Options of an installation.
#[derive(Debug, Clone, Default)]
pub struct InstallOptions {
    /// The folder of another chart than that of the repository.
    pub folder: Option<PathBuf>,
    /// Chart values, as `--set` takes them.
    pub values: Vec<String>,
    /// Returns before the operator is ready. Needed if the operator is to exit at a fault point.
    pub no_wait: bool,
    /// Skips the CRDs, which is faster.
    pub no_hooks: bool,
}

/// Installs the chart, or upgrades it to these values.
pub async fn install(kube: &Kubernetes, options: &InstallOptions) -> anyhow::Result<()> {
    let chart = options.folder.clone().unwrap_or_else(|| repository().join("charts/trilith"));
    let machine = kube.stable_machine()?;
    let mut values = vec![
        format!("image.registry={}", kube.registry),
        format!("image.tag={TAG}"),
        // Scenarios that stop machines must not stop the operator. Failover between operators is
        // tested separately.
        format!(r"operator.nodeSelector.kubernetes\.io/hostname={machine}"),
    ];
    values.extend(options.values.iter().cloned());
    *kube.installed_values.lock() = None;
    let mut helm = Command::new("helm");
    helm.args(["upgrade", RELEASE, "--install", "--create-namespace", "--namespace", NAMESPACE]);
    helm.arg(chart).args(["--timeout", &helm_timeout()]);
    values.iter().for_each(|value| {
        helm.args(["--set", value]);
    });
    if !options.no_wait {
        helm.arg("--wait");
    }
    if options.no_hooks {
        helm.arg("--no-hooks");
    }
    run(helm).await?;
    *kube.installed_values.lock() = Some(options.values.clone());
    Ok(())
}

/// Installs the chart with default values unless it is installed so.
pub async fn ensure_installed(kube: &Kubernetes) -> anyhow::Result<()> {
    let is_default = kube.installed_values.lock().as_ref().is_some_and(Vec::is_empty);
    if is_default { Ok(()) } else { install(kube, &InstallOptions::default()).await }
}

/// Runs the chart's test, as `helm test` does.
pub async fn test() -> anyhow::Result<()> {
    let mut helm = Command::new("helm");
    helm.args(["test", RELEASE, "--namespace", NAMESPACE, "--timeout", &helm_timeout()]);
    run(helm).await
}

/// Removes the release. Helm leaves the CRDs.
pub async fn uninstall(kube: &Kubernetes) -> anyhow::Result<()> {
    *kube.installed_values.lock() = None;
    let mut helm = Command::new("helm");
    helm.args(["uninstall", RELEASE, "--namespace", NAMESPACE, "--ignore-not-found", "--wait"]);
    run(helm).await
}

async fn run(mut helm: Command) -> anyhow::Result<()> {
    let running = helm.kill_on_drop(true).output();
    let result = tokio::time::timeout(TIMEOUT, running)
        .await
        .context("helm did not finish in time")?
        .context("cannot run helm")?;
    let output = [&result.stdout, &result.stderr].map(|output| String::from_utf8_lossy(output));
    ensure!(result.status.success(), "helm failed: {}", output.join("\n"));
    Ok(())
}

/// Helm must give up before it is killed, so that it prints the reason.
fn helm_timeout() -> String {
    format!("{}s", TIMEOUT.as_secs() - 20)
}
