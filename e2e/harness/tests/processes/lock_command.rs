//! Tests `trilith lock`.

use std::process::Stdio;

use anyhow::{Context as _, ensure};
use e2e::commands::{CommandResult, shell, trilith};
use e2e::{Cluster, ClusterOptions, Scenario, TIMEOUT, programs};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::{Child, ChildStdout, Command};
use tokio::time::timeout;

/// A script whose child prints the token, and runs for longer than any test. The child keeps standard output
/// open, so the end of the output shows that it has exited.
const WITH_CHILD: &str = "sh -c 'echo $TRILITH_LOCK_TOKEN; exec sleep 3600'; echo continued";

/// A `trilith lock` whose script has printed its token.
struct Holder {
    process: Child,
    pid: Pid,
    token: u64,
    output: BufReader<ChildStdout>,
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_runs_only_while_its_lock_is_held() -> anyhow::Result<()> {
    let scenario = Scenario::start("lock command")?;
    let cluster = Cluster::form(ClusterOptions { nodes: 1, ..ClusterOptions::default() }).await?;
    let endpoints = cluster.endpoints();

    input_output_and_status_are_passed_on(&endpoints).await?;
    scenario.log("input, output and exit status are those of the command");
    holders_take_turns(&endpoints).await?;
    scenario.log("a second holder waits or gives up, and gets a greater token");
    signals_are_forwarded(&endpoints).await?;
    scenario.log("signals are forwarded, and no child of the command outlasts the lock");
    a_loss_ends_the_command(&endpoints).await?;
    scenario.log("a lost lock ends the command and its children, also if they ignore SIGTERM");
    a_kill_ends_the_command(&endpoints).await?;
    scenario.log("the command and its children end if `trilith` is killed");
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_wait_for_a_lock_includes_the_wait_for_a_node() -> anyhow::Result<()> {
    let _scenario = Scenario::start("lock command in an outage")?;
    let mut cluster = Cluster::form(ClusterOptions { nodes: 1, ..ClusterOptions::default() }).await?;
    let endpoints = cluster.endpoints();
    cluster.kill9(0)?;
    for (flags, warnings) in [("--no-wait", 0), ("--wait 2s", 1)] {
        let result = shell(&endpoints, &format!("trilith lock job {flags} -- echo ran")).await?;
        result.failed_with(1, "cannot connect")?;
        ensure!(result.stderr.matches("still trying").count() == warnings, "{result:?}");
    }

    let mut command = Command::new(programs::find("trilith")?);
    command.args(["lock", "job", "--", "echo", "ran"]).env("TRILITH_ENDPOINT", &endpoints);
    let mut process = command.stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true).spawn()?;
    let mut errors = BufReader::new(process.stderr.take().context("no error output")?);
    let mut warning = String::new();
    timeout(TIMEOUT, errors.read_line(&mut warning)).await.context("there is no warning")??;
    ensure!(warning.contains("still trying"), "{warning}");
    cluster.start(0).await?;
    let output = timeout(TIMEOUT, process.wait_with_output()).await.context("the command did not run")??;
    ensure!(output.status.success() && output.stdout == b"ran\n", "{output:?}");
    cluster.finish()
}

async fn input_output_and_status_are_passed_on(endpoints: &str) -> anyhow::Result<()> {
    let line = "echo in | trilith lock job -- sh -c 'cat; echo $TRILITH_LOCK_NAME >&2; exit 42'";
    let result = shell(endpoints, line).await?;
    result.failed_with(42, "job")?;
    ensure!(result.stdout == "in\n", "{result:?}");
    for (command, status) in [("no-such-program", 127), ("/", 126)] {
        trilith(endpoints, &["lock", "job", "--no-wait", "--", command])
            .await?
            .failed_with(status, "cannot run")?;
    }
    trilith(endpoints, &["lock", "job", "--ttl", "10ms", "--", "true"])
        .await?
        .failed_with(2, "at least 1s")?;
    trilith(endpoints, &["get", "job"]).await?.exited_with(3)
}

async fn holders_take_turns(endpoints: &str) -> anyhow::Result<()> {
    let mut first = Holder::start(endpoints, "turns", "echo $TRILITH_LOCK_TOKEN; read line").await?;
    let shown: Value = serde_json::from_str(&trilith(endpoints, &["get", "turns"]).await?.success()?)?;
    ensure!(shown["pid"] == first.pid.as_raw_pid() && shown["host"] != "", "{shown}");
    let first_token = first.token;
    let refuse_and_release = async {
        for (flags, status) in [("--no-wait", 3), ("--wait 100ms", 3), ("--no-wait -E 0", 0)] {
            let result = shell(endpoints, &format!("trilith lock turns {flags} -- echo ran")).await?;
            result.failed_with(status, &format!("held by {shown}"))?;
            ensure!(result.stdout.is_empty(), "{result:?}");
        }
        first.process.stdin.as_mut().context("no input")?.write_all(b"done\n").await?;
        first.finish().await?.exited_with(0)
    };
    let second = Holder::start(endpoints, "turns", "echo $TRILITH_LOCK_TOKEN");
    let ((), second) = tokio::try_join!(refuse_and_release, second)?;
    ensure!(second.token > first_token, "the token {} follows {first_token}", second.token);
    second.finish().await?.exited_with(0)
}

async fn signals_are_forwarded(endpoints: &str) -> anyhow::Result<()> {
    let with_trap = "trap 'exit 7' USR1; echo $TRILITH_LOCK_TOKEN; while :; do sleep 0.1; done";
    for (script, signal, status) in [(with_trap, Signal::USR1, 7), (WITH_CHILD, Signal::TERM, 143)] {
        let holder = Holder::start(endpoints, "signals", script).await?;
        kill_process(holder.pid, signal)?;
        holder.finish().await?.exited_with(status)?;
        trilith(endpoints, &["get", "signals"]).await?.exited_with(3)?;
    }
    Ok(())
}

async fn a_loss_ends_the_command(endpoints: &str) -> anyhow::Result<()> {
    // The next renewal detects the loss.
    let script = format!("trap '' TERM; {WITH_CHILD}");
    let holder = Holder::start_with(endpoints, &["lost", "--kill-after", "100ms"], &script).await?;
    trilith(endpoints, &["put", "lost", "another holder"]).await?.exited_with(0)?;
    holder.finish().await?.failed_with(124, "the lock was lost")?;
    trilith(endpoints, &["get", "lost"]).await?.exited_with(0)?;

    let script = format!("trap 'echo stopping; exit' TERM; {WITH_CHILD}");
    let holder = Holder::start_with(endpoints, &["deleted", "--kill-after", "1h"], &script).await?;
    trilith(endpoints, &["delete", "deleted"]).await?.exited_with(0)?;
    let ended = holder.finish().await?;
    ended.failed_with(124, "the lock was lost")?;
    ensure!(ended.stdout.contains("stopping"), "{ended:?}");

    // The command exits before a renewal, so the release detects the loss.
    let line = "trilith lock short --ttl 1h -- trilith delete short";
    shell(endpoints, line).await?.failed_with(124, "the lock was lost")
}

async fn a_kill_ends_the_command(endpoints: &str) -> anyhow::Result<()> {
    let script =
        "trap 'echo forwarded' USR1; sleep 3600 & echo $TRILITH_LOCK_TOKEN; wait; wait; echo continued";
    let mut holder = Holder::start(endpoints, "killed", script).await?;
    // Signals are forwarded only after the watchdog has been told about the command.
    kill_process(holder.pid, Signal::USR1)?;
    timeout(TIMEOUT, holder.output.read_line(&mut String::new())).await.context("no signal arrived")??;
    kill_process(holder.pid, Signal::KILL)?;
    let ended = holder.finish().await?;
    ensure!(ended.status.is_none() && ended.stdout.is_empty(), "{ended:?}");
    Ok(())
}

impl Holder {
    /// The lock does not expire during the test.
    async fn start(endpoints: &str, name: &str, script: &str) -> anyhow::Result<Self> {
        Self::start_with(endpoints, &[name, "--ttl", "1h"], script).await
    }

    async fn start_with(endpoints: &str, arguments: &[&str], script: &str) -> anyhow::Result<Self> {
        let mut command = Command::new(programs::find("trilith")?);
        command
            .arg("lock")
            .args(arguments)
            .args(["--", "sh", "-c", script])
            .env("TRILITH_ENDPOINT", endpoints);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
        let mut process = command.spawn()?;
        let pid = process.id().and_then(|id| Pid::from_raw(id.cast_signed())).context("no process id")?;
        let mut output = BufReader::new(process.stdout.take().context("no output")?);
        let mut line = String::new();
        timeout(TIMEOUT, output.read_line(&mut line)).await.context("the lock was not acquired")??;
        let token = line.trim_end().parse().with_context(|| format!("{line:?} is not a token"))?;
        Ok(Self { process, pid, token, output })
    }

    /// Waits until `trilith`, the script and its children have exited.
    async fn finish(mut self) -> anyhow::Result<CommandResult> {
        let mut stdout = Vec::new();
        timeout(TIMEOUT, self.output.read_to_end(&mut stdout)).await.context("a process still runs")??;
        let output = std::process::Output { stdout, ..self.process.wait_with_output().await? };
        Ok(CommandResult::from_output("trilith lock".to_owned(), &output))
    }
}
