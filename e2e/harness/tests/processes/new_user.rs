//! Runs the commands of the README's introduction.

use std::path::Path;
use std::process::Stdio;

use anyhow::{Context as _, ensure};
use e2e::commands::trilith;
use e2e::{Scenario, TIMEOUT, network, programs, until};
use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, Command};

pub const NODES: u16 = 3;

#[tokio::test(flavor = "multi_thread")]
async fn the_commands_of_the_readme_work() -> anyhow::Result<()> {
    let scenario = Scenario::start("new user")?;
    let folder = tempfile::tempdir()?;
    let offset = network::free_port_offset(NODES)?;
    let endpoints: Vec<_> =
        (0..NODES).map(|node| format!("127.0.0.1:{}", 7400 + offset + 10 * node)).collect();
    let endpoints = endpoints.join(",");

    let (dev, printed) = start_dev(folder.path(), offset, &[]).await?;
    scenario.log(format_args!("`trilith dev` is ready:\n{printed}"));
    ensure!(printed.contains("node-3"), "the nodes are not listed:\n{printed}");
    ensure!(printed.contains("node-3/redis.sock"), "the sockets are not listed:\n{printed}");
    use_cluster(&endpoints).await?;
    scenario.log("put, get, scan, batch, conditions, TTL, tables and status work");

    recover_from_a_kill(&scenario, folder.path(), &endpoints).await?;
    let second = std::process::Command::new(programs::find("trilith")?)
        .args(["dev", "--port-offset", &offset.to_string(), "--data"])
        .arg(folder.path())
        .output()?;
    let stderr = String::from_utf8_lossy(&second.stderr).into_owned();
    ensure!(
        !second.status.success() && stderr.contains("another `trilith dev`"),
        "a second `trilith dev`: {stderr}"
    );

    interrupt(dev).await?;
    ensure!(
        (1..=NODES).all(|node| !folder.path().join(format!("node-{node}/pid")).exists()),
        "nodes are still running after Ctrl-C"
    );
    let gone = trilith(&endpoints, &["get", "a", "--timeout", "2s"]).await?;
    gone.failed_with(1, "is a cluster running?")?;
    scenario.log("Ctrl-C stopped it");

    let (dev, _) = start_dev(folder.path(), offset, &[]).await?;
    let found = trilith(&endpoints, &["get", "a"]).await?.success()?;
    ensure!(found == "2\n", "after a restart, a is {found:?}");
    let tables = trilith(&endpoints, &["table", "list"]).await?.success()?;
    ensure!(tables.contains("orders"), "the table is missing: {tables}");
    scenario.log("after a restart, the data is there");
    interrupt(dev).await
}

/// Runs the commands of the README in order, and some more.
async fn use_cluster(endpoints: &str) -> anyhow::Result<()> {
    let run = async |line: &str| trilith(endpoints, &line.split(' ').collect::<Vec<_>>()).await;
    let prints = async |line: &str, expected: &str| {
        let out = run(line).await?.success()?;
        ensure!(out == expected, "`trilith {line}` prints {out:?}, expected {expected:?}");
        anyhow::Ok(())
    };
    run("put a 1").await?.success()?;
    prints("get a", "1\n").await?;
    run("put greeting hello --ttl 1h").await?.success()?;
    prints("get greeting", "hello\n").await?;
    run("put greeting hello --ttl 1s").await?.success()?;

    let item = run("get a -o json").await?.success()?;
    let item: serde_json::Value = serde_json::from_str(&item)?;
    let version = item.get("version").and_then(serde_json::Value::as_u64).context("no version")?;
    run(&format!("put a 2 --if-version {version}")).await?.exited_with(0)?;
    run(&format!("put a 3 --if-version {version}")).await?.exited_with(3)?;
    run("put a 3 --if-absent").await?.exited_with(3)?;
    prints("get a", "2\n").await?;
    run("get missing").await?.exited_with(3)?;

    for key in ["b", "apple", "avocado"] {
        run(&format!("put {key} x")).await?.success()?;
    }
    prints("scan --prefix a --keys-only", "a\napple\navocado\n").await?;
    run("delete b").await?.exited_with(0)?;
    run("exists b").await?.exited_with(3)?;

    run("table create orders --partitions 4").await?.success()?;
    run("-t orders put o1 paid").await?.success()?;
    prints("get o1 -t orders", "paid\n").await?;
    run("get o1").await?.exited_with(3)?;

    // The status includes followers of a new table after about a second.
    until("the status is healthy", async || {
        let status = run("cluster status").await?.success()?;
        ensure!(status.contains("health      healthy") && status.contains("node-3"), "{status}");
        Ok(())
    })
    .await?;
    run("--help").await?.exited_with(0)?;
    until("the greeting has expired", async || run("get greeting").await?.exited_with(3)).await
}

/// Kills a node with SIGKILL. Writes must continue, and `trilith dev` must restart the node.
async fn recover_from_a_kill(scenario: &Scenario, folder: &Path, endpoints: &str) -> anyhow::Result<()> {
    let pid = || {
        let text = std::fs::read_to_string(folder.join("node-2/pid"))?;
        text.trim().parse::<i32>().ok().and_then(Pid::from_raw).context("node-2/pid has no process id")
    };
    let killed = pid()?;
    kill_process(killed, Signal::KILL)?;
    trilith(endpoints, &["put", "while-away", "1"]).await?.success()?;
    until("node-2 has been restarted", async || {
        ensure!(pid()? != killed, "the process id has not changed");
        Ok(())
    })
    .await?;
    until("node-2 is alive", async || {
        let status = trilith(endpoints, &["cluster", "status", "-o", "json"]).await?.success()?;
        let status: serde_json::Value = serde_json::from_str(&status)?;
        let nodes = status.get("nodes").and_then(serde_json::Value::as_array).context("no nodes")?;
        let alive = nodes.iter().filter(|node| node.get("alive") == Some(&true.into())).count();
        ensure!(alive == usize::from(NODES), "{alive} nodes are alive");
        Ok(())
    })
    .await?;
    scenario.log("a node was killed: writes continued, and `trilith dev` restarted it");
    Ok(())
}

/// Starts `trilith dev`, waits until it prints `ready`, and returns the process and its earlier
/// output.
pub async fn start_dev(folder: &Path, offset: u16, more: &[&str]) -> anyhow::Result<(Child, String)> {
    let mut dev = Command::new(programs::find("trilith")?)
        .args(["dev", "--nodes", &NODES.to_string(), "--port-offset", &offset.to_string(), "--data"])
        .arg(folder)
        .args(more)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()?;
    let mut lines = BufReader::new(dev.stdout.take().context("no output")?).lines();
    let mut printed = String::new();
    let ready = async {
        while let Some(line) = lines.next_line().await? {
            if line == "ready" {
                return Ok(());
            }
            printed += &line;
            printed.push('\n');
        }
        anyhow::bail!("`trilith dev` exited before it was ready")
    };
    tokio::time::timeout(TIMEOUT, ready).await.context("`trilith dev` was not ready in time")??;
    Ok((dev, printed))
}

/// Sends SIGINT, as Ctrl-C does, and waits until the process has exited.
pub async fn interrupt(mut dev: Child) -> anyhow::Result<()> {
    let pid = dev.id().and_then(|id| i32::try_from(id).ok()).and_then(Pid::from_raw);
    kill_process(pid.context("`trilith dev` has exited by itself")?, Signal::INT)?;
    let status =
        tokio::time::timeout(TIMEOUT, dev.wait()).await.context("it did not exit after Ctrl-C")??;
    ensure!(status.success(), "after Ctrl-C it exited with {status}");
    Ok(())
}
