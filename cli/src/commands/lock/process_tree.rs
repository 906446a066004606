//! Processes and their descendants, as /proc shows them.

use std::collections::{HashMap, HashSet};
use std::fs;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

/// Only its parent can wait for a process, so the others are polled.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// A process that this user cannot stop could create new ones forever. After this many rounds, those that
/// are known are killed.
const MAX_STOP_ROUNDS: usize = 100;

/// A set of running processes. One that was found stays in it when its parent exits.
#[derive(Debug, Default)]
pub struct ProcessTree {
    members: HashSet<Process>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Process {
    pid: Pid,
    /// Distinguishes it from a later process with the same id.
    start_time: u64,
}

impl ProcessTree {
    /// Adds a process, if it is running.
    pub fn add(&mut self, pid: Pid) {
        self.members.extend(read(pid).map(|(process, _)| process));
    }

    /// Removes the processes that have exited, and adds the descendants of the others.
    pub fn refresh(&mut self) {
        self.remove_exited();
        if self.members.is_empty() {
            return;
        }
        let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
        let pids = entries.filter_map(|entry| parse_pid(entry.file_name().to_str()?));
        let mut children: HashMap<Option<Pid>, Vec<Process>> = HashMap::new();
        for (process, parent) in pids.filter_map(read) {
            children.entry(parent).or_default().push(process);
        }
        let mut parents: Vec<Pid> = self.pids().collect();
        while let Some(parent) = parents.pop() {
            for child in children.remove(&Some(parent)).unwrap_or_default() {
                self.members.insert(child);
                parents.push(child.pid);
            }
        }
    }

    pub fn pids(&self) -> impl Iterator<Item = Pid> {
        self.members.iter().map(|process| process.pid)
    }

    /// Sends a signal to the known processes. Parents get it first: otherwise a script could see its child
    /// exit, and start the next one.
    pub fn signal(&self, signal: Signal) {
        let mut members: Vec<&Process> = self.members.iter().collect();
        members.sort_by_key(|process| (process.start_time, process.pid.as_raw_pid()));
        for process in members {
            let _ = kill_process(process.pid, signal);
        }
    }

    /// Waits until all processes have exited.
    pub async fn exited(&mut self) {
        while !self.members.is_empty() {
            tokio::time::sleep(POLL_INTERVAL).await;
            self.refresh();
        }
    }

    /// Kills all processes. They are stopped first, because a child that starts meanwhile would escape.
    pub fn kill(mut self) {
        self.remove_exited();
        for _ in 0..MAX_STOP_ROUNDS {
            self.signal(Signal::STOP);
            let stopped = self.members.clone();
            self.refresh();
            if self.members.is_subset(&stopped) {
                break;
            }
        }
        self.signal(Signal::KILL);
    }

    fn remove_exited(&mut self) {
        self.members.retain(|known| read(known.pid).is_some_and(|(process, _)| process == *known));
    }
}

pub fn parse_pid(text: &str) -> Option<Pid> {
    Pid::from_raw(text.parse().ok().filter(|raw: &i32| *raw > 0)?)
}

/// A process and its parent. None: it has exited.
fn read(pid: Pid) -> Option<(Process, Option<Pid>)> {
    let stat = fs::read(format!("/proc/{}/stat", pid.as_raw_pid())).ok()?;
    let stat = String::from_utf8_lossy(&stat);
    // The name of the program is in parentheses, and may contain any character. See proc_pid_stat(5).
    let mut fields = stat.rsplit_once(')')?.1.split_whitespace();
    let state = fields.next()?;
    let parent = fields.next()?;
    let start_time = fields.nth(17)?.parse().ok()?;
    (state != "Z").then(|| (Process { pid, start_time }, parse_pid(parent)))
}
