//! Finds the programs under test, and runs programs.

use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};

use anyhow::Context as _;
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;

use crate::TIMEOUT;

/// The path of a program under test: in `TRILITH_BIN_DIR`, or in Cargo's output folder.
pub fn find(name: &str) -> anyhow::Result<PathBuf> {
    let folder = |variable| std::env::var_os(variable).map(PathBuf::from);
    let target = folder("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into());
    let built = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(target).join("debug");
    let folder = folder("TRILITH_BIN_DIR").unwrap_or(built);
    let program = folder.join(name);
    anyhow::ensure!(
        program.is_file(),
        "there is no {}: build it with `make binaries`, or set TRILITH_BIN_DIR to its folder",
        program.display()
    );
    Ok(program)
}

/// Runs a short program of this machine, and returns its standard output. Fails with its standard
/// error if it does not exit successfully.
pub fn run_blocking(program: &str, arguments: &[&str]) -> anyhow::Result<String> {
    let line = || format!("{program} {}", arguments.join(" "));
    let output = std::process::Command::new(program).args(arguments).output().with_context(line)?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    anyhow::ensure!(output.status.success(), "{}: {}", line(), stderr.trim());
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Runs a program with this standard input, and returns its output and exit status. `line` is its
/// name in error messages. The program is killed at the timeout.
pub async fn run_to_end(line: &str, command: &mut Command, input: &[u8]) -> anyhow::Result<Output> {
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .with_context(|| format!("cannot run `{line}`"))?;
    let mut stdin = child.stdin.take().context("it has no standard input")?;
    // Input and output are handled concurrently, because the program may block until its output is
    // read.
    let write = async {
        // If the program exits without reading its input, its exit status explains why.
        let _ = stdin.write_all(input).await;
        drop(stdin);
    };
    let output = async { tokio::join!(write, child.wait_with_output()).1 };
    let output = tokio::time::timeout(TIMEOUT, output)
        .await
        .with_context(|| format!("`{line}` did not finish in time"))?;
    Ok(output?)
}
