//! A second process that kills the command if `trilith lock` is killed, before the lock can expire.
//!
//! It reads process ids from a pipe, which the kernel closes when `trilith lock` ends. The parent death
//! signal of Linux would reach only the command itself, and not the programs that a script has started.

use std::io;
use std::process::Stdio;

use tokio::io::AsyncWriteExt as _;
use tokio::process::{Child, Command};

use super::process_tree::{ProcessTree, parse_pid};

/// The only argument of the watchdog process.
const ARGUMENT: &str = "lock-watchdog";

/// A running watchdog. Dropping it kills the processes that it guards.
#[derive(Debug)]
pub(super) struct Watchdog {
    /// Only Linux has the /proc that it needs.
    process: Option<Child>,
}

impl Watchdog {
    pub(super) fn start() -> io::Result<Self> {
        // This path works after the program has been replaced. The process also gets another name, so it
        // survives `killall trilith`. Its own process group protects it from signals to that of the command.
        let mut command = Command::new("/proc/self/exe");
        command.arg(ARGUMENT).process_group(0);
        command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        Ok(Self { process: cfg!(target_os = "linux").then(|| command.spawn()).transpose()? })
    }

    /// Adds these processes and their descendants.
    pub(super) async fn guard(&mut self, tree: &ProcessTree) {
        let Some(pipe) = self.process.as_mut().and_then(|process| process.stdin.as_mut()) else { return };
        let pids: Vec<String> = tree.pids().map(|pid| pid.as_raw_pid().to_string()).collect();
        let line = pids.join(" ") + "\n";
        // The lock is still valid without a watchdog, so the command continues.
        let _ = pipe.write_all(line.as_bytes()).await;
    }

    /// Ends the watchdog. It kills no process.
    pub(super) async fn stop(self) {
        if let Some(mut process) = self.process {
            let _ = process.kill().await;
        }
    }
}

/// Whether this process is a watchdog.
pub(crate) fn is_this_process() -> bool {
    std::env::args_os().nth(1).is_some_and(|argument| argument == ARGUMENT)
}

/// Runs the watchdog process.
pub(crate) fn run() {
    let mut tree = ProcessTree::default();
    for line in io::stdin().lines().map_while(Result::ok) {
        line.split(' ').filter_map(parse_pid).for_each(|pid| tree.add(pid));
    }
    tree.kill();
}
