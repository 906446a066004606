//! Child processes, and their ports.

use std::fs::{self, File};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use rustix::process::{Pid, Signal, kill_process};
use tokio::time::{sleep, timeout};

const RETRY_TIMEOUT: Duration = Duration::from_mins(1);
/// A process that has not exited after this time is killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const ERROR_LOG_LINES: usize = 10;

/// A server. On drop, it gets its stop signal, and the thread waits until it has exited.
pub struct Process {
    child: Child,
    log: PathBuf,
    stop_signal: Signal,
}

impl Process {
    pub fn start(command: &mut Command, log: &Path, stop_signal: Signal) -> anyhow::Result<Self> {
        let file = File::create(log)?;
        let child = command.stdin(Stdio::null()).stdout(file.try_clone()?).stderr(file).spawn();
        let child = child.with_context(|| format!("cannot start {}", command.get_program().display()))?;
        Ok(Self { child, log: log.to_owned(), stop_signal })
    }

    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Fails with the end of the log if the process has exited.
    fn check(&mut self) -> anyhow::Result<()> {
        let Some(status) = self.child.try_wait()? else { return Ok(()) };
        let log = fs::read_to_string(&self.log)?;
        let lines: Vec<&str> = log.lines().collect();
        let tail = &lines[lines.len().saturating_sub(ERROR_LOG_LINES)..];
        bail!("a server exited ({status})\n{}", tail.join("\n"))
    }

    fn is_running(&mut self) -> bool {
        matches!(self.child.try_wait(), Ok(None))
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // Signals fail only if the process has exited.
        if self.is_running() {
            let _ = send_signal(self.id(), self.stop_signal);
        }
        let deadline = Instant::now() + STOP_TIMEOUT;
        while self.is_running() {
            if Instant::now() > deadline {
                let _ = self.child.kill();
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}

pub fn send_signal(process_id: u32, signal: Signal) -> anyhow::Result<()> {
    let id = Pid::from_raw(process_id.try_into()?).context("0 is not a process id")?;
    Ok(kill_process(id, signal)?)
}

/// Runs a program, and returns its standard output.
pub fn output(command: &mut Command) -> anyhow::Result<String> {
    let name = command.get_program().display().to_string();
    let output = command.output().with_context(|| format!("cannot run {name}"))?;
    ensure!(
        output.status.success(),
        "{name} failed ({})\n{}",
        output.status,
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(String::from_utf8(output.stdout)?.trim().to_owned())
}

/// Repeats an attempt until it succeeds, one of the processes exits, or the time is over.
pub async fn retry<T>(
    processes: &mut [Process],
    attempt: impl AsyncFn() -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let deadline = Instant::now() + RETRY_TIMEOUT;
    loop {
        let outcome = timeout(RETRY_TIMEOUT, attempt()).await;
        processes.iter_mut().try_for_each(Process::check)?;
        let outcome = outcome.context("a server does not respond")?;
        if outcome.is_ok() || Instant::now() > deadline {
            return outcome;
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Finds a number that, added to each of these small ports, gives a free one. The sums stay below the
/// ephemeral ports of Linux, so no outgoing connection takes them meanwhile.
pub fn free_port_offset(ports: &[u16]) -> anyhow::Result<u16> {
    let is_free =
        |offset: &u16| ports.iter().all(|port| TcpListener::bind(("127.0.0.1", port + offset)).is_ok());
    (10_000..20_000).step_by(100).find(is_free).context("there are no free ports")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_exit_of_a_server_ends_the_wait_with_its_log() {
        let log = tempfile::NamedTempFile::new().unwrap();
        let mut command = Command::new("sh");
        command.args(["-c", "echo disk full >&2; exit 3"]);
        let process = Process::start(&mut command, log.path(), Signal::KILL).unwrap();
        let error = retry::<()>(&mut [process], async || bail!("not ready")).await.unwrap_err();
        assert_eq!(error.to_string(), "a server exited (exit status: 3)\ndisk full");
    }
}
