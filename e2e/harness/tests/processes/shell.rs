//! Tests `trilith shell` in a terminal and with scripts.

use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use e2e::commands::trilith;
use e2e::{Cluster, ClusterOptions, Scenario, TIMEOUT, programs};
use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};

#[tokio::test(flavor = "multi_thread")]
async fn the_shell_works_in_a_terminal_and_with_scripts() -> anyhow::Result<()> {
    let scenario = Scenario::start("shell")?;
    let mut cluster = Cluster::form(ClusterOptions { nodes: 1, ..ClusterOptions::default() }).await?;
    cluster.create_table("orders", 1).await?;
    let endpoints = cluster.endpoints();

    run_scripts(&endpoints).await?;
    scenario.log("a script runs without a prompt, stops at an error, and returns the right exit status");
    interrupt_scripts(&endpoints).await?;
    scenario.log("Ctrl-C stops a script during a command and between lines");
    use_terminal(&endpoints).await?;
    scenario.log("prompt, history, TAB, tables, timing, multi-line input and Ctrl-C work in a terminal");
    survive_a_restart(&mut cluster, &endpoints).await?;
    scenario.log("a session survives a restart of the node");
    cluster.finish()
}

async fn run_scripts(endpoints: &str) -> anyhow::Result<()> {
    let script = "# a comment\nput a 'one two'\nget a\nput poem <<END\nroses | are\n  red\nEND\nget poem\n\
                  use orders\nput o1 paid\nget o1\nget -t default a\nscan --keys-only\nexists o1\n";
    let (status, out, err) = run_script(endpoints, &[], script).await?;
    let out: Vec<_> = out.lines().filter(|line| !line.starts_with("version ")).collect();
    ensure!(status == 0, "{status}: {err}");
    ensure!(out == ["one two", "roses | are", "  red", "paid", "one two", "o1", "true"], "{out:?}");
    ensure!(!err.contains('>') && !err.contains("ms"), "there is a prompt: {err}");

    let (status, out, err) = run_script(endpoints, &[], "get a\nget missing\nget a\n").await?;
    ensure!(status == 3 && out == "one two\n" && err.contains("line 2"), "{status} {out} {err}");
    let (status, out, _) = run_script(endpoints, &["--keep-going"], "get missing\nfly\nget a\n").await?;
    ensure!(status == 2 && out == "one two\n", "{status} {out}");
    let (status, _, err) = run_script(endpoints, &[], "use nowhere\nget a\n").await?;
    ensure!(status == 1 && err.contains("no table"), "{status} {err}");
    let (status, _, err) = run_script("127.0.0.1:1", &["--timeout", "1s"], "get a\n").await?;
    ensure!(status == 1 && err.contains("cannot connect to a node"), "{status} {err}");
    let (status, out, _) = run_script(endpoints, &["-o", "json"], "get a\ntable list\n").await?;
    let first: serde_json::Value = serde_json::from_str(out.lines().next().context("nothing")?)?;
    ensure!(status == 0 && first.get("value").is_some(), "{out}");
    Ok(())
}

async fn interrupt_scripts(endpoints: &str) -> anyhow::Result<()> {
    for (script, expected) in [("watch --items\ndelete a\n", "one two"), ("get a\n", "one two\n")] {
        let mut shell = shell(endpoints, &[]).spawn()?;
        let mut input = shell.stdin.take().context("no input")?;
        let mut output = shell.stdout.take().context("no output")?;
        input.write_all(script.as_bytes()).await?;
        read_until(&mut output, &mut Vec::new(), expected).await?;
        let process =
            shell.id().and_then(|id| Pid::from_raw(id.cast_signed())).context("the shell has exited")?;
        kill_process(process, Signal::INT)?;
        let status =
            tokio::time::timeout(TIMEOUT, shell.wait()).await.context("the shell did not exit")??;
        ensure!(status.code().is_some_and(|status| status != 0), "{script:?} exited with {status}");
        trilith(endpoints, &["get", "a"]).await?.exited_with(0)?;
    }
    Ok(())
}

async fn use_terminal(endpoints: &str) -> anyhow::Result<()> {
    let home = tempfile::tempdir()?;
    let mut terminal = Terminal::start(endpoints, home.path())?;
    terminal.awaits("default> ").await?;
    terminal.types("put user:alice 'likes tea'\r").await?;
    terminal.awaits("version ").await?;
    terminal.awaits(" ms)").await?;
    // TAB completes a command, a key and a table.
    terminal.types("ge\tuser:al\t\r").await?;
    terminal.awaits("likes tea").await?;
    terminal.types("use or\t\r").await?;
    terminal.awaits("orders> ").await?;
    terminal.types("put note <<END\rfirst\rsecond\rEND\r").await?;
    terminal.awaits("version ").await?;
    terminal.types("get note\r").await?;
    terminal.awaits("first\r\nsecond").await?;
    // Input that was typed ahead is kept, and pasted input works like typed input.
    terminal.pastes("put ahead <<END\rone\rtwo\rEND\rget ahead\r").await?;
    terminal.awaits("one\r\ntwo").await?;
    terminal.pastes("\u{1b}[200~put pasted <<END\rthree\rfour\rEND\rget pasted\u{1b}[201~\r").await?;
    terminal.awaits("three\r\nfour").await?;
    // Headings are coloured.
    terminal.types("table list\r").await?;
    terminal.awaits("\u{1b}[1;36mTABLE").await?;
    terminal.types("help put\r").await?;
    terminal.awaits("--if-absent").await?;
    terminal.types("get missing\r").await?;
    terminal.awaits("ms, status 3)").await?;
    // Ctrl-C discards a line, but does not stop the shell.
    terminal.awaits("orders> ").await?;
    terminal.types("nonsense\u{3}get note\r").await?;
    terminal.awaits("second").await?;
    terminal.awaits("orders> ").await?;
    terminal.types("\u{4}").await?;
    terminal.ends().await?;

    let mut terminal = Terminal::start(endpoints, home.path())?;
    terminal.awaits("default> ").await?;
    // Arrow up recalls the last line of the previous session.
    terminal.types("\u{1b}[A\r").await?;
    terminal.awaits("not found").await?;
    terminal.types("exit\r").await?;
    terminal.ends().await
}

/// The shell reconnects after a connection failure.
async fn survive_a_restart(cluster: &mut Cluster, endpoints: &str) -> anyhow::Result<()> {
    let mut shell = shell(endpoints, &[]).spawn()?;
    let mut input = shell.stdin.take().context("no input")?;
    let mut output = shell.stdout.take().context("no output")?;
    input.write_all(b"get a\n").await?;
    read_until(&mut output, &mut Vec::new(), "one two\n").await?;
    cluster.kill9(0)?;
    cluster.start(0).await?;
    cluster.await_healthy().await?;
    input.write_all(b"put a three\nget a\n").await?;
    read_until(&mut output, &mut Vec::new(), "three\n").await?;
    drop(input);
    let status = tokio::time::timeout(TIMEOUT, shell.wait()).await??;
    ensure!(status.success(), "the shell exited with {status}");
    trilith(endpoints, &["get", "a"]).await?.exited_with(0)
}

fn shell(endpoints: &str, arguments: &[&str]) -> Command {
    let program = programs::find("trilith").unwrap_or_default();
    let mut command = Command::new(program);
    command.arg("shell").args(arguments).env("TRILITH_ENDPOINT", endpoints).kill_on_drop(true);
    command.stdin(Stdio::piped()).stdout(Stdio::piped());
    command
}

async fn run_script(
    endpoints: &str,
    arguments: &[&str],
    script: &str,
) -> anyhow::Result<(i32, String, String)> {
    let mut shell = shell(endpoints, arguments);
    let output = programs::run_to_end("trilith shell", &mut shell, script.as_bytes()).await?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    Ok((
        output.status.code().context("the shell was killed by a signal")?,
        text(&output.stdout),
        text(&output.stderr),
    ))
}

/// A shell in a terminal, created by `script` of util-linux.
struct Terminal {
    child: Child,
    input: ChildStdin,
    output: ChildStdout,
    unread: Vec<u8>,
}

impl Terminal {
    fn start(endpoints: &str, home: &std::path::Path) -> anyhow::Result<Self> {
        let program = programs::find("trilith")?;
        let mut child = Command::new("script")
            .args(["--quiet", "--return", "--command", &format!("{} shell", program.display()), "/dev/null"])
            .env("TRILITH_ENDPOINT", endpoints)
            .env("XDG_STATE_HOME", home)
            .env("TERM", "xterm")
            .env_remove("NO_COLOR")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .context("`script` of util-linux is missing")?;
        let input = child.stdin.take().context("no input")?;
        let output = child.stdout.take().context("no output")?;
        Ok(Self { child, input, output, unread: Vec::new() })
    }

    async fn types(&mut self, keys: &str) -> anyhow::Result<()> {
        // Keys are sent one at a time, because pasted text is handled differently: TAB is not a
        // completion there.
        for key in keys.chars() {
            self.input.write_all(key.to_string().as_bytes()).await?;
            self.input.flush().await?;
            tokio::time::sleep(Duration::from_millis(if key == '\t' || key == '\r' { 150 } else { 5 })).await;
        }
        Ok(())
    }

    async fn pastes(&mut self, text: &str) -> anyhow::Result<()> {
        self.input.write_all(text.as_bytes()).await?;
        Ok(self.input.flush().await?)
    }

    async fn awaits(&mut self, text: &str) -> anyhow::Result<()> {
        read_until(&mut self.output, &mut self.unread, text).await
    }

    async fn ends(mut self) -> anyhow::Result<()> {
        let status =
            tokio::time::timeout(TIMEOUT, self.child.wait()).await.context("the shell did not exit")??;
        ensure!(status.success(), "the shell exited with {status}");
        Ok(())
    }
}

/// Reads until the output contains the text, and keeps the rest in `unread`.
async fn read_until(output: &mut ChildStdout, unread: &mut Vec<u8>, text: &str) -> anyhow::Result<()> {
    let reading = async {
        loop {
            let found = unread.windows(text.len()).position(|window| window == text.as_bytes());
            if let Some(at) = found {
                unread.drain(..at + text.len());
                return anyhow::Ok(());
            }
            let mut piece = [0; 4096];
            let count = output.read(&mut piece).await?;
            ensure!(count > 0, "the output ended before {text:?}");
            unread.extend_from_slice(piece.get(..count).unwrap_or_default());
        }
    };
    let found = tokio::time::timeout(TIMEOUT, reading).await;
    let found = found.unwrap_or_else(|_| Err(anyhow::anyhow!("{text:?} was not printed in time")));
    found.with_context(|| format!("the unread output is {}", String::from_utf8_lossy(unread)))
}
