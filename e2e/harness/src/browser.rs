//! A headless browser.

use anyhow::ensure;
use tokio::process::Command;

use crate::programs::run_to_end;

/// Opens a page, runs its scripts, and returns the resulting document as HTML.
pub async fn document_of(address: &str) -> anyhow::Result<String> {
    let profile = tempfile::Builder::new().prefix("trilith-browser-").tempdir()?;
    let mut command = Command::new("chromium");
    command
        .args(["--headless", "--no-sandbox", "--disable-gpu", "--disable-dev-shm-usage"])
        // Network access is limited to the node.
        .args([
            "--disable-background-networking",
            "--disable-component-update",
            "--disable-sync",
            "--no-first-run",
        ])
        .args(["--no-proxy-server", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"])
        .arg(format!("--user-data-dir={}", profile.path().display()))
        .args(["--virtual-time-budget=20000", "--dump-dom", address]);
    let output = run_to_end(&format!("chromium {address}"), &mut command, b"").await?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "chromium ended with {}: {stderr}", output.status);
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
