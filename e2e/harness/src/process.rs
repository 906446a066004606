//! A child process of a scenario, with its log.

use std::fs::{self, OpenOptions};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, ExitStatus, Stdio};
use std::time::Duration;

use anyhow::Context as _;
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};

use crate::until;

/// The unit of times in `/proc`. It is the same on all architectures that are supported.
const CLOCK_TICK: Duration = Duration::from_millis(10);
/// The number of log lines that are shown after a failure.
const LOG_TAIL_LINES: usize = 25;

/// A child process. Dropping it kills the process.
#[derive(Debug)]
pub struct Process {
    name: String,
    log: PathBuf,
    child: Child,
    /// Kept open, because some programs exit when their standard input is closed.
    _input: Option<ChildStdin>,
}

/// Stops a child process with SIGSTOP, and waits until all its threads have stopped. The signal alone is
/// not enough: until one thread has been scheduled to receive it, the others still serve requests.
pub(crate) fn pause(child: Pid) -> anyhow::Result<()> {
    kill_process(child, Signal::STOP)?;
    waitid(WaitId::Pid(child), WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT)?;
    Ok(())
}

impl Process {
    /// Starts a program. Its output is appended to `log`.
    pub fn start(name: &str, command: &[String], log: &Path) -> anyhow::Result<Self> {
        let (program, arguments) = command.split_first().context("a command needs a program")?;
        let file = OpenOptions::new().create(true).append(true).open(log);
        let file = file.with_context(|| format!("cannot write {}", log.display()))?;
        let mut child = Command::new(program)
            .args(arguments)
            .stdin(Stdio::piped())
            .stdout(file.try_clone()?)
            .stderr(file)
            // Ctrl-C in the terminal stops the test, which then stops its processes.
            .process_group(0)
            .spawn()
            .with_context(|| format!("cannot run {program}"))?;
        let input = child.stdin.take();
        Ok(Self { name: name.to_owned(), log: log.to_owned(), child, _input: input })
    }

    /// Sends a signal.
    pub fn signal(&self, signal: Signal) -> anyhow::Result<()> {
        kill_process(self.id()?, signal).with_context(|| format!("cannot signal {}", self.name))
    }

    /// Stops the process with SIGSTOP, and waits until all its threads have stopped.
    pub fn pause(&self) -> anyhow::Result<()> {
        pause(self.id()?).with_context(|| format!("cannot pause {}", self.name))
    }

    /// Continues a paused process.
    pub fn resume(&self) -> anyhow::Result<()> {
        self.signal(Signal::CONT)
    }

    pub fn id(&self) -> anyhow::Result<Pid> {
        let pid = i32::try_from(self.child.id()).ok().and_then(Pid::from_raw);
        pid.with_context(|| format!("{} has no process id", self.name))
    }

    /// The resident memory in bytes.
    pub fn memory_bytes(&self) -> anyhow::Result<u64> {
        let status = fs::read_to_string(format!("/proc/{}/status", self.child.id()))?;
        let resident = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
        let kibibytes = resident.and_then(|text| text.trim().strip_suffix(" kB")?.parse::<u64>().ok());
        Ok(kibibytes.with_context(|| format!("{} has no VmRSS", self.name))? << 10)
    }

    /// The processor time since the start, in user mode and in the kernel.
    pub fn processor_time(&self) -> anyhow::Result<Duration> {
        let stat = fs::read_to_string(format!("/proc/{}/stat", self.child.id()))?;
        // The program's name in parentheses may contain blanks.
        let fields = stat.rsplit_once(')').map_or("", |(_, fields)| fields).split_whitespace();
        let ticks = fields.skip(11).take(2).map(str::parse::<u32>).collect::<Result<Vec<_>, _>>()?;
        anyhow::ensure!(ticks.len() == 2, "{} has no processor time: {stat}", self.name);
        Ok(CLOCK_TICK * ticks.iter().sum::<u32>())
    }

    /// The exit status, if the process has exited.
    pub fn exit_status(&mut self) -> anyhow::Result<Option<ExitStatus>> {
        self.child.try_wait().with_context(|| format!("{} cannot be waited for", self.name))
    }

    /// Waits until the process exits by itself.
    pub async fn await_end(&mut self) -> anyhow::Result<ExitStatus> {
        let what = format!("{} exits", self.name);
        let found = until(&what, async || self.exit_status()?.context("it is still running")).await;
        found.with_context(|| self.log_tail())
    }

    /// Kills the process with SIGKILL, and waits until it has exited.
    pub fn kill9(&mut self) -> anyhow::Result<()> {
        self.child.kill().with_context(|| format!("cannot kill {}", self.name))?;
        self.child.wait().with_context(|| format!("{} cannot be waited for", self.name))?;
        Ok(())
    }

    /// The last lines of the log.
    pub fn log_tail(&self) -> String {
        log_tail(&self.name, &self.log)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The last lines of a log, with a title.
pub fn log_tail(name: &str, log: &Path) -> String {
    let text = fs::read(log).map_or_default(|bytes| String::from_utf8_lossy(&bytes).into_owned());
    let lines: Vec<&str> = text.lines().collect();
    let tail = lines.get(lines.len().saturating_sub(LOG_TAIL_LINES)..).unwrap_or_default();
    format!("---- end of the log of {name} ----\n{}", tail.join("\n"))
}
