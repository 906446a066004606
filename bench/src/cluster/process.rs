//! A process under test, and the resource usage of any process.

use std::{
    ffi::{OsStr, OsString},
    fs::{self, File},
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use rustix::process::{Pid, Signal, kill_process};
use tokio::{
    process::{Child, ChildStdout, Command},
    time::{Instant, sleep, timeout},
};

use super::ClusterError;

/// Clock ticks per second in `/proc`. It is 100 on every architecture that Rust's standard library
/// supports.
const TICKS_PER_SECOND: f64 = 100.0;

/// How long a process may take to exit after `SIGTERM`.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);

/// A child process with a log file. It is killed on drop.
#[derive(Debug)]
pub struct Process {
    name: String,
    program: PathBuf,
    arguments: Vec<OsString>,
    log: PathBuf,
    child: Child,
}

impl Process {
    /// Starts a program. Its standard error goes to `log`, and so does its standard output unless
    /// `piped` is set.
    pub fn start<A: AsRef<OsStr>>(
        name: &str,
        program: &Path,
        arguments: impl IntoIterator<Item = A>,
        log: PathBuf,
        piped: bool,
    ) -> Result<Self, ClusterError> {
        let arguments: Vec<OsString> =
            arguments.into_iter().map(|argument| argument.as_ref().to_owned()).collect();
        let child = spawn(program, &arguments, &log, piped)?;
        Ok(Self { name: name.to_owned(), program: program.to_owned(), arguments, log, child })
    }

    /// Starts the process again with the same arguments, after it has exited. Truncates its log.
    pub fn restart(&mut self) -> Result<(), ClusterError> {
        self.child = spawn(&self.program, &self.arguments, &self.log, false)?;
        Ok(())
    }

    /// Takes the standard output of a process that was started with `piped`.
    pub fn take_output(&mut self) -> Option<ChildStdout> {
        self.child.stdout.take()
    }

    /// Its process id, while it runs.
    pub fn id(&self) -> Option<u32> {
        self.child.id()
    }

    /// Returns an error with the end of the log if the process has exited.
    pub fn check(&mut self) -> Result<(), ClusterError> {
        match self.child.try_wait() {
            Ok(None) => Ok(()),
            Ok(Some(status)) => Err(self.ended(&status.to_string())),
            Err(error) => Err(self.ended(&error.to_string())),
        }
    }

    /// Kills the process with `SIGKILL`, and waits until it has exited.
    pub async fn kill(&mut self) -> Result<(), ClusterError> {
        self.child.kill().await.map_err(ClusterError::io(format!("cannot kill {}", self.name)))
    }

    /// Sends `SIGTERM`, and kills the process if it does not exit in time.
    pub async fn stop(&mut self) -> Result<(), ClusterError> {
        if let Some(id) = self.id() {
            send_signal(id, Signal::TERM)?;
            if timeout(STOP_TIMEOUT, self.child.wait()).await.is_err() {
                self.kill().await?;
            }
        }
        Ok(())
    }

    fn ended(&self, status: &str) -> ClusterError {
        let log = fs::read_to_string(&self.log).unwrap_or_default();
        let lines: Vec<&str> = log.lines().collect();
        let tail = lines.get(lines.len().saturating_sub(15)..).unwrap_or_default().join("\n");
        ClusterError::Exited { name: self.name.clone(), status: status.to_owned(), log: tail }
    }
}

fn spawn(program: &Path, arguments: &[OsString], log: &Path, piped: bool) -> Result<Child, ClusterError> {
    let cannot_log = || ClusterError::io(format!("cannot write {}", log.display()));
    let file = File::create(log).map_err(cannot_log())?;
    let out = if piped { Stdio::piped() } else { file.try_clone().map_err(cannot_log())?.into() };
    Command::new(program)
        .args(arguments)
        .stdin(Stdio::null())
        .stdout(out)
        .stderr(file)
        .kill_on_drop(true)
        .spawn()
        .map_err(|source| ClusterError::Spawn { program: program.to_owned(), source })
}

/// Kills all processes at once with `SIGKILL`, and starts them again.
pub async fn kill_and_restart(processes: &mut [Process]) -> Result<(), ClusterError> {
    for id in processes.iter().filter_map(Process::id) {
        send_signal(id, Signal::KILL)?;
    }
    for process in processes.iter_mut() {
        process.kill().await?;
    }
    processes.iter_mut().try_for_each(Process::restart)
}

/// Sends a signal to any process.
pub fn send_signal(id: u32, signal: Signal) -> Result<(), ClusterError> {
    let pid = i32::try_from(id).ok().and_then(Pid::from_raw);
    let pid = pid.ok_or_else(|| ClusterError::Unexpected(format!("{id} is not a process id")))?;
    kill_process(pid, signal)
        .map_err(|error| ClusterError::io(format!("cannot send a signal to process {id}"))(error.into()))
}

/// The resource usage of a set of processes.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Usage {
    /// CPU time since their start.
    pub cpu_seconds: f64,
    /// Resident memory.
    pub resident_bytes: u64,
    /// Bytes written to disk since their start. The kernel counts whole pages, and counts a page
    /// again each time it is changed after a write.
    pub written_bytes: u64,
}

impl Usage {
    /// Reads the total usage of these processes.
    pub fn of(ids: &[u32]) -> Result<Self, ClusterError> {
        let mut sum = Self::default();
        for id in ids {
            let read = |file: &str| {
                let path = format!("/proc/{id}/{file}");
                fs::read_to_string(&path).map_err(ClusterError::io(format!("cannot read {path}")))
            };
            let unreadable = || ClusterError::Unexpected(format!("cannot parse /proc/{id}"));
            sum.cpu_seconds += cpu_ticks(&read("stat")?).ok_or_else(unreadable)? / TICKS_PER_SECOND;
            sum.resident_bytes += resident_bytes(&read("status")?).ok_or_else(unreadable)?;
            sum.written_bytes += written_bytes(&read("io")?).ok_or_else(unreadable)?;
        }
        Ok(sum)
    }
}

/// CPU time used on this machine since its start, including time used by other virtual machines on
/// the same processors. Threads of the kernel do not count: they mostly write the data of the load.
pub fn machine_cpu_seconds() -> Result<f64, ClusterError> {
    let stat = fs::read_to_string("/proc/stat").map_err(ClusterError::io("cannot read /proc/stat"))?;
    let busy = busy_ticks(&stat);
    busy.map(|ticks| (ticks - kernel_thread_ticks()) / TICKS_PER_SECOND)
        .ok_or_else(|| ClusterError::Unexpected("cannot parse /proc/stat".to_owned()))
}

/// The time of the children of `kthreadd`. A container does not see them.
fn kernel_thread_ticks() -> f64 {
    let read = |file: &str| fs::read_to_string(format!("/proc/{file}")).unwrap_or_default();
    let threads = if read("2/comm") == "kthreadd\n" { read("2/task/2/children") } else { String::new() };
    threads.split_whitespace().filter_map(|id| cpu_ticks(&read(&format!("{id}/stat")))).sum()
}

/// The average CPU usage of these processes over a time, in cores: 0.5 is half of one core.
pub async fn cpu_share(ids: &[u32], over: Duration) -> Result<f64, ClusterError> {
    let begin = Instant::now();
    let before = Usage::of(ids)?;
    sleep(over).await;
    let after = Usage::of(ids)?;
    Ok((after.cpu_seconds - before.cpu_seconds) / begin.elapsed().as_secs_f64())
}

/// Waits until these processes are idle, so that background work such as compaction has finished.
/// Gives up after `timeout`, since a system may never be idle. Returns the last CPU usage.
pub async fn wait_until_idle(ids: &[u32], timeout: Duration) -> Result<f64, ClusterError> {
    const IDLE_CORES: f64 = 0.15;
    let deadline = Instant::now() + timeout;
    loop {
        let share = cpu_share(ids, Duration::from_millis(300)).await?;
        if share < IDLE_CORES || Instant::now() >= deadline {
            return Ok(share);
        }
    }
}

/// User and system time from `/proc/PID/stat`, with that of children that have exited: Redis rewrites its log
/// in one. The second field is the program's name in parentheses. It may contain parentheses and blanks, so
/// fields are counted after the last one.
fn cpu_ticks(stat: &str) -> Option<f64> {
    let fields: Vec<&str> = stat.rsplit_once(')')?.1.split_whitespace().collect();
    fields.get(11..15)?.iter().map(|field| field.parse::<f64>().ok()).sum()
}

/// Busy time from the first line of `/proc/stat`: all fields except idle, I/O wait and interrupts.
/// Interrupts belong to no process, and are mostly network traffic of the load itself. Guest time
/// is already part of user time.
fn busy_ticks(stat: &str) -> Option<f64> {
    let fields = stat.lines().next()?.strip_prefix("cpu ")?.split_whitespace();
    let ticks: Vec<f64> = fields.take(8).map(|field| field.parse().ok()).collect::<Option<_>>()?;
    let idle_and_interrupts: f64 = ticks.get(3..7)?.iter().sum();
    Some(ticks.iter().sum::<f64>() - idle_and_interrupts)
}

fn resident_bytes(status: &str) -> Option<u64> {
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    let kibibytes: u64 = line.split_whitespace().next()?.parse().ok()?;
    Some(kibibytes * 1024)
}

fn written_bytes(io: &str) -> Option<u64> {
    io.lines().find_map(|line| line.strip_prefix("write_bytes:"))?.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_time_is_parsed_after_a_name_with_parentheses() {
        let stat = "42 (a) b (c)) S 1 42 42 0 -1 4194560 1 2 3 4 150 50 7 3 20 0 9 0 77 1 2";
        assert_eq!(cpu_ticks(stat), Some(210.0));
        assert_eq!(cpu_ticks("42 (cut off"), None);
    }

    #[test]
    fn idle_time_and_interrupts_are_not_counted() {
        let stat = "cpu  100 1 20 5000 300 2 3 4 50 0\ncpu0 1 1 1 1 1 1 1 1 1 1\n";
        assert_eq!(busy_ticks(stat), Some(125.0));
        assert_eq!(busy_ticks("cpu  1 2\n"), None);
    }

    #[test]
    fn resident_memory_is_read() {
        assert_eq!(resident_bytes("Name:\tx\nVmRSS:\t    2048 kB\n"), Some(2 << 20));
        assert_eq!(resident_bytes("Name:\tx\n"), None);
    }

    #[test]
    fn bytes_written_to_disk_are_read_and_not_bytes_written_to_files() {
        let io = "wchar: 5\nwrite_bytes: 4096\ncancelled_write_bytes: 7\n";
        assert_eq!(written_bytes(io), Some(4_096));
        assert_eq!(written_bytes("wchar: 5\n"), None);
    }

    #[test]
    fn this_process_uses_memory() {
        let usage = Usage::of(&[std::process::id()]).unwrap();
        assert!(usage.resident_bytes > 0);
    }

    #[tokio::test]
    async fn the_error_of_an_exited_process_has_the_end_of_its_log() {
        let folder = tempfile::tempdir().unwrap();
        let mut process = Process::start(
            "sh",
            Path::new("/bin/sh"),
            ["-c", "echo no room left >&2; exit 3"],
            folder.path().join("log"),
            false,
        )
        .unwrap();
        process.child.wait().await.unwrap();
        let error = process.check().unwrap_err().to_string();
        assert!(error.contains("no room left") && error.contains('3'), "{error}");
    }

    #[tokio::test]
    async fn killed_processes_are_restarted_with_the_same_arguments() {
        let folder = tempfile::tempdir().unwrap();
        let log = folder.path().join("log");
        let mut processes = [Process::start("sleep", Path::new("/bin/sleep"), ["600"], log, false).unwrap()];
        let before = processes[0].id();
        kill_and_restart(&mut processes).await.unwrap();
        processes[0].check().unwrap();
        assert_ne!(processes[0].id(), before);
        assert_eq!(processes[0].arguments, ["600"]);
    }

    #[tokio::test]
    async fn a_process_is_stopped() {
        let folder = tempfile::tempdir().unwrap();
        let log = folder.path().join("log");
        let mut process = Process::start("sleep", Path::new("/bin/sleep"), ["600"], log, false).unwrap();
        process.check().unwrap();
        process.stop().await.unwrap();
        assert_eq!(process.id(), None);
    }
}
