//! `trilith lock`: runs a command while it holds a lock.
//!
//! ```text
//!   trilith lock ──signals──▶ command ──▶ its descendants (process_tree.rs)
//!        │                       ▲
//!        └──pipe──▶ watchdog ────┘ SIGKILL if the pipe closes
//! ```
//!
//! The command stays in the process group of `trilith`, so it can use the terminal, and Ctrl-C and Ctrl-Z
//! work as usual.

use std::ffi::{OsStr, OsString};
use std::io;
use std::os::unix::process::ExitStatusExt as _;
use std::pin::pin;
use std::process::ExitStatus;
use std::time::Duration;

use anyhow::Context as _;
use clap::Args;
use futures::StreamExt as _;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;
use tokio::process::{Child, Command};
use tokio::time::Instant;
use trilith_client::{Error, LockOptions, Table};

use self::process_tree::ProcessTree;
use self::watchdog::Watchdog;
use super::bytes;
use crate::arguments::Global;
use crate::duration::parse_duration;
use crate::exit::{Exit, UsageError};
use crate::output::{note, note_waiting};

mod process_tree;
mod signals;
pub(crate) mod watchdog;

/// The exit statuses are those of `timeout` and of shells.
const LOCK_LOST: Exit = Exit::Other(124);
const CANNOT_RUN: Exit = Exit::Other(126);
const NOT_FOUND: Exit = Exit::Other(127);
/// The exit status after a signal is its number plus this.
const SIGNAL_STATUS: i32 = 128;
/// The delay between two attempts to connect.
const CONNECT_DELAY: Duration = Duration::from_millis(250);
/// A longer wait for the lock is announced.
const SILENT_WAIT: Duration = Duration::from_millis(500);

const EXAMPLES: &str = "\
Examples:
  trilith lock migration -- ./migrate.sh
  trilith lock report --no-wait -- make report       # exit status 3 if the lock is held
  trilith lock deploy --wait 5m --ttl 30s -- ./deploy.sh
  trilith get deploy                                 # shows the host and process of the holder

The command gets TRILITH_LOCK_NAME, and the fencing token in TRILITH_LOCK_TOKEN.
If the lock is lost, the command and its descendants get SIGTERM, and later SIGKILL.

Exit status: that of the command, or 128 plus the signal that ended it, or
  3 the lock is held   124 the lock was lost   126 cannot run the command   127 no such command";

/// Run a command while holding a lock.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Lock {
    /// The key of the lock.
    name: OsString,
    /// How long the lock outlasts a crash of this process. It is renewed while the command runs.
    #[arg(long, value_name = "TIME", value_parser = parse_duration, default_value = "10s")]
    ttl: Duration,
    /// Wait at most this long for the lock [default: no limit]
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    wait: Option<Duration>,
    /// Do not wait if the lock is held, or if no node is reachable.
    #[arg(long, conflicts_with = "wait")]
    no_wait: bool,
    /// The exit status if the lock is still held by another client.
    #[arg(short = 'E', long, value_name = "N", default_value_t = Exit::NotMet.status())]
    conflict_exit_code: u8,
    /// The time between SIGTERM and SIGKILL.
    #[arg(long, value_name = "TIME", value_parser = parse_duration, default_value = "5s")]
    kill_after: Duration,
    /// The command and its arguments.
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

impl Lock {
    /// Acquires the lock, runs the command, and releases the lock.
    pub async fn run(self, global: &Global) -> anyhow::Result<Exit> {
        if self.ttl < LockOptions::MIN_TTL {
            return Err(UsageError("--ttl must be at least 1s".to_owned()).into());
        }
        let key = bytes(self.name.clone());
        let options = LockOptions { ttl: self.ttl, value: holder().into() };
        let wait = if self.no_wait { Duration::ZERO } else { self.wait.unwrap_or(Duration::MAX) };
        let started = Instant::now();
        let table = open_table(global, wait).await?;
        let wait = wait.saturating_sub(started.elapsed());
        let mut acquiring = pin!(table.try_lock_for(key.clone(), options, wait));
        let acquired = match tokio::time::timeout(SILENT_WAIT, &mut acquiring).await {
            Ok(acquired) => acquired,
            Err(_) => {
                note_waiting("waiting for the lock");
                acquiring.await
            }
        };
        let Some(lock) = acquired? else {
            let is_named = |value: &[u8]| !value.is_empty() && value != LockOptions::default().value;
            let holder = table.get(key).await.ok().flatten().filter(|item| is_named(&item.value));
            let by = holder.map(|item| format!(" by {}", String::from_utf8_lossy(&item.value)));
            note(format_args!("the lock is held{}", by.unwrap_or_default()));
            return Ok(Exit::Other(self.conflict_exit_code));
        };
        let exit = self.run_command(&lock).await;
        // After a loss, a release could only wait for a cluster that is unavailable.
        let was_held = lock.is_held()
            && lock.release().await.unwrap_or_else(|error| {
                note(format_args!(
                    "warning: the lock was not released, so it stays until it expires: {error}"
                ));
                true
            });
        if was_held {
            return exit;
        }
        note("error: the lock was lost while the command was running");
        exit.map(|_| LOCK_LOST)
    }

    /// Runs the command until it exits, and stops it if the lock is lost.
    async fn run_command(&self, lock: &trilith_client::Lock) -> anyhow::Result<Exit> {
        let (program, arguments) = self.command.split_first().context("the command is missing")?;
        let mut signals = signals::listen()?;
        let mut watchdog = Watchdog::start().context("cannot start the watchdog of the command")?;
        let mut command = Command::new(program);
        command.args(arguments).env("TRILITH_LOCK_NAME", &self.name);
        let mut child = match command.env("TRILITH_LOCK_TOKEN", lock.token().to_string()).spawn() {
            Ok(child) => child,
            Err(error) => return Ok(report_spawn_error(program, &error)),
        };
        let pid =
            child.id().and_then(|id| Pid::from_raw(id.cast_signed())).context("the command has no id")?;
        let mut tree = ProcessTree::default();
        tree.add(pid);
        watchdog.guard(&tree).await;
        loop {
            tokio::select! {
                _ = child.wait() => break,
                () = lock.lost() => break,
                Some(signal) = signals.next() => {
                    // A shell may exit on the signal without its children. They must not outlast the lock.
                    if signals::ends_command(signal) {
                        tree.refresh();
                        watchdog.guard(&tree).await;
                    }
                    if !signals::may_be_from_terminal(signal) {
                        let _ = kill_process(pid, signal);
                    }
                }
            }
        }
        let status = self.stop(&mut child, tree, &mut watchdog).await?;
        watchdog.stop().await;
        let status = status.code().unwrap_or_else(|| SIGNAL_STATUS + status.signal().unwrap_or(0));
        Ok(Exit::Other(status as u8))
    }

    /// Ends the processes of the tree that still run, and returns the status of the command.
    async fn stop(
        &self,
        child: &mut Child,
        mut tree: ProcessTree,
        watchdog: &mut Watchdog,
    ) -> io::Result<ExitStatus> {
        tree.refresh();
        watchdog.guard(&tree).await;
        tree.signal(Signal::TERM);
        let _ = tokio::time::timeout(self.kill_after, tree.exited()).await;
        tree.kill();
        // Without /proc, the tree is empty.
        let _ = child.start_kill();
        child.wait().await
    }
}

/// Opens the table, and waits at most this long for a reachable node.
async fn open_table(global: &Global, wait: Duration) -> Result<Table, Error> {
    let started = Instant::now();
    let mut has_warned = false;
    loop {
        match global.open_table().await {
            Err(error @ Error::Unreachable { .. }) if started.elapsed() < wait => {
                // The address may be wrong.
                if !has_warned {
                    note(format_args!("warning: {error}; still trying"));
                    has_warned = true;
                }
            }
            result => return result,
        }
        tokio::time::sleep(CONNECT_DELAY.min(wait.saturating_sub(started.elapsed()))).await;
    }
}

/// The value of the lock. It is JSON, so that every table accepts it.
fn holder() -> String {
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    json!({"host": host.trim_end(), "pid": std::process::id()}).to_string()
}

fn report_spawn_error(program: &OsStr, error: &io::Error) -> Exit {
    note(format_args!("error: cannot run {}: {error}", program.display()));
    if error.kind() == io::ErrorKind::NotFound { NOT_FOUND } else { CANNOT_RUN }
}
