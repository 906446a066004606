//! Starts, restarts and stops the processes of the nodes.

use std::env;
use std::fs;
use std::io;
use std::num::NonZero;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use anyhow::Context as _;
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::{Child, Command};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

use super::layout::{Layout, NodeLayout};
use super::{folder, node_log};
use crate::output::note;

/// The delay before a node that exited is restarted.
const RESTART_DELAY: Duration = Duration::from_secs(2);
/// How long a node may take to stop before it is killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// How often the length of a node's log is checked.
const LOG_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The environment variable with the memory limit of a node.
const MEMORY_VARIABLE: &str = "TRILITH_MEMORY";
/// The environment variable with the number of worker threads of a node.
const THREADS_VARIABLE: &str = "TRILITH_WORKER_THREADS";

/// The processes of all nodes.
#[derive(Debug)]
pub struct Supervisor {
    tasks: JoinSet<()>,
    stop: watch::Sender<bool>,
    exits: mpsc::Receiver<NodeExit>,
    restart: bool,
}

/// The exit of a node, or its failure to start.
#[derive(Debug)]
struct NodeExit {
    node: NodeLayout,
    reason: String,
}

impl Supervisor {
    /// Starts every node.
    pub fn start(program: &Path, layout: &Layout, restart: bool) -> Self {
        let (stop, stopped) = watch::channel(false);
        let (report, exits) = mpsc::channel(layout.nodes().len().max(1));
        let mut tasks = JoinSet::new();
        let processors = std::thread::available_parallelism().map_or(1, NonZero::get);
        let threads = processors.div_ceil(layout.nodes().len().max(1));
        for node in layout.nodes() {
            let keeper = NodeTask {
                program: program.to_owned(),
                node: node.clone(),
                threads,
                restart,
                stopped: stopped.clone(),
                exits: report.clone(),
            };
            tasks.spawn(keeper.run());
        }
        Self { tasks, stop, exits, restart }
    }

    /// Waits until a node exits, and returns an error with the end of its log. While the cluster is
    /// being formed, an exit is an error, and a restart would only hide it.
    pub async fn first_exit(&mut self) -> anyhow::Error {
        match self.exits.recv().await {
            Some(end) => {
                let log = node_log::path(&end.node.folder);
                let tail = node_log::tail(&end.node.folder);
                anyhow::anyhow!("{} {}; end of {}:\n{tail}", end.node.name, end.reason, log.display())
            }
            None => anyhow::anyhow!("no node is running"),
        }
    }

    /// Prints a message for each node that exits. Never returns.
    pub async fn report(&mut self) {
        while let Some(end) = self.exits.recv().await {
            let next = if self.restart { "; restarting in 2 s" } else { "" };
            note(format_args!("{} {}{next}", end.node.name, end.reason));
        }
        // Without restarts, all nodes may have exited. `trilith dev` then waits for a signal.
        std::future::pending::<()>().await;
    }

    /// Stops all nodes. A node that does not stop in time is killed.
    pub async fn stop(mut self) {
        // Sending fails only if all tasks have ended.
        let _ = self.stop.send(true);
        self.exits.close();
        while self.tasks.join_next().await.is_some() {}
    }
}

/// The task that runs the process of one node.
struct NodeTask {
    program: PathBuf,
    node: NodeLayout,
    threads: usize,
    restart: bool,
    stopped: watch::Receiver<bool>,
    exits: mpsc::Sender<NodeExit>,
}

impl NodeTask {
    async fn run(mut self) {
        loop {
            let how = match self.spawn() {
                Err(error) => format!("failed to start: {error:#}"),
                Ok(mut child) => {
                    // `wait` would close this pipe, which stops the node.
                    let pipe = child.stdin.take();
                    let ended = tokio::select! {
                        ended = wait_for_exit(&mut child, &self.node.folder) => Some(ended),
                        _ = self.stopped.wait_for(|stopped| *stopped) => None,
                    };
                    let Some(ended) = ended else {
                        stop_process(&self.node.name, child).await;
                        self.remove_pid();
                        return;
                    };
                    drop(pipe);
                    self.remove_pid();
                    ended.map_or_else(|error| format!("cannot be monitored: {error}"), describe)
                }
            };
            // The receiver is closed only while all nodes are being stopped.
            let _ = self.exits.send(NodeExit { node: self.node.clone(), reason: how }).await;
            if !self.restart {
                return;
            }
            tokio::select! {
                () = tokio::time::sleep(RESTART_DELAY) => {}
                _ = self.stopped.wait_for(|stopped| *stopped) => return,
            }
        }
    }

    fn spawn(&self) -> anyhow::Result<Child> {
        let node = &self.node;
        folder::create(&node.folder)?;
        let log = node_log::open(&node.folder)?;
        let child = Command::new(&self.program)
            .args(arguments(node))
            // All nodes share the memory limit of this machine, so none may use it as its own
            // limit.
            .env(MEMORY_VARIABLE, env::var_os(MEMORY_VARIABLE).unwrap_or_else(|| "off".into()))
            // Divide the processors among the nodes. More threads would only add context switches.
            .env(
                THREADS_VARIABLE,
                env::var_os(THREADS_VARIABLE).unwrap_or_else(|| self.threads.to_string().into()),
            )
            // The node stops when this pipe closes. The pipe closes even if this process is killed.
            .stdin(Stdio::piped())
            .stdout(log.try_clone()?)
            .stderr(log)
            // Ctrl-C must reach only this process, which then stops the nodes.
            .process_group(0)
            .spawn()
            .with_context(|| format!("cannot run {}", self.program.display()))?;
        if let Some(pid) = child.id() {
            fs::write(node.folder.join("pid"), format!("{pid}\n"))?;
        }
        Ok(child)
    }

    fn remove_pid(&self) {
        // If this fails, the next start recognises the PID as stale.
        let _ = fs::remove_file(self.node.folder.join("pid"));
    }
}

/// Waits until a process exits, and limits the length of its log meanwhile.
async fn wait_for_exit(child: &mut Child, folder: &Path) -> io::Result<ExitStatus> {
    loop {
        tokio::select! {
            ended = child.wait() => return ended,
            () = tokio::time::sleep(LOG_CHECK_INTERVAL) => node_log::limit_length(folder),
        }
    }
}

/// The arguments of a node.
fn arguments(node: &NodeLayout) -> Vec<String> {
    let pairs = [
        ("--data", node.folder.display().to_string()),
        ("--name", node.name.clone()),
        ("--listen-grpc", node.grpc.to_string()),
        ("--listen-peer", node.peer.to_string()),
        ("--listen-http", node.http.to_string()),
        ("--listen-redis", node.redis.to_string()),
        ("--listen-redis-cluster", node.redis_cluster.to_string()),
        ("--listen-text", node.text.to_string()),
        ("--redis-socket", node.redis_socket.display().to_string()),
    ];
    let pairs = pairs.into_iter().flat_map(|(flag, value)| [flag.to_owned(), value]);
    let security = node.security.iter().flat_map(|mode| ["--security".to_owned(), mode.clone()]);
    pairs.chain(security).chain(["--exit-with-parent".to_owned()]).collect()
}

/// Stops a process with SIGTERM, and kills it after a timeout.
async fn stop_process(name: &str, mut child: Child) {
    let pid = child.id().and_then(|id| i32::try_from(id).ok()).and_then(Pid::from_raw);
    if let Some(pid) = pid {
        // This fails if the process has just exited.
        let _ = kill_process(pid, Signal::TERM);
    }
    if tokio::time::timeout(STOP_TIMEOUT, child.wait()).await.is_err() {
        note(format_args!("{name} does not stop: killing it"));
        let _ = child.kill().await;
    }
}

fn describe(status: ExitStatus) -> String {
    use std::os::unix::process::ExitStatusExt as _;
    match (status.code(), status.signal()) {
        (Some(code), _) => format!("exited with status {code}"),
        (None, Some(signal)) => format!("was terminated by signal {signal}"),
        (None, None) => "exited".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    /// Creates a shell script that replaces `trilith-node`.
    fn script(folder: &Path, text: &str) -> PathBuf {
        let program = folder.join("program");
        fs::write(&program, format!("#!/bin/sh\n{text}\n")).unwrap();
        fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).unwrap();
        program
    }

    async fn until(what: &str, condition: impl Fn() -> bool) {
        let polling = async {
            while !condition() {
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(Duration::from_mins(4), polling)
            .await
            .unwrap_or_else(|_| panic!("timed out waiting until {what}"));
    }

    #[tokio::test]
    async fn the_exit_of_a_node_is_reported_with_its_log() {
        let folder = tempfile::tempdir().unwrap();
        let program = script(folder.path(), "echo \"$@\"; echo no such luck >&2; exit 3");
        let layout = Layout::new(folder.path(), 1, 0).unwrap();
        let mut supervisor = Supervisor::start(&program, &layout, false);
        let error = supervisor.first_exit().await.to_string();
        assert!(error.contains("node-1 exited with status 3") && error.contains("no such luck"), "{error}");
        assert!(error.contains("--name node-1 --listen-grpc 127.0.0.1:7400"), "{error}");
        supervisor.stop().await;
    }

    #[tokio::test]
    async fn nodes_are_stopped_by_sigterm() {
        let folder = tempfile::tempdir().unwrap();
        let program = script(folder.path(), "trap 'echo bye; exit 0' TERM; echo up; read line; echo eof");
        let layout = Layout::new(folder.path(), 2, 0).unwrap();
        let supervisor = Supervisor::start(&program, &layout, true);
        let log = |node: &str| fs::read_to_string(folder.path().join(node).join("log")).unwrap_or_default();
        until("both run", || log("node-1").contains("up") && log("node-2").contains("up")).await;
        assert!(folder.path().join("node-1/pid").exists());
        supervisor.stop().await;
        // The nodes were stopped by the signal, and not by the end of their standard input.
        assert_eq!((log("node-1").as_str(), log("node-2").as_str()), ("up\nbye\n", "up\nbye\n"));
        assert!(!folder.path().join("node-1/pid").exists());
    }

    #[tokio::test]
    async fn a_node_that_exited_is_restarted() {
        let folder = tempfile::tempdir().unwrap();
        let program = script(folder.path(), "echo up; exit 1");
        let layout = Layout::new(folder.path(), 1, 0).unwrap();
        let mut supervisor = Supervisor::start(&program, &layout, true);
        supervisor.first_exit().await;
        supervisor.first_exit().await;
        let log = fs::read_to_string(folder.path().join("node-1/log")).unwrap();
        assert_eq!(log.matches("up").count(), 2);
        supervisor.stop().await;
    }
}
