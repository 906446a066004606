//! Records the commands of a connection in the metrics of their table and their client.

use std::sync::Arc;
use std::time::Duration;

use instance::Node;
use redis_commands::Reply;
use runtime::observability::metrics::commands::{Calls, CommandMetrics, TableCommands};

/// A connection keeps the metrics of this many commands at hand.
const MAX_RECENT_COMMANDS: usize = 8;

pub(crate) struct CommandRecorder {
    table: Arc<TableCommands>,
    client: Arc<Calls>,
    recent: Vec<EqualCalls>,
}

/// Calls of a command with the same latency. A pipeline so updates the shared counters only once.
struct EqualCalls {
    command: &'static str,
    metrics: Arc<CommandMetrics>,
    took: Duration,
    unrecorded: u64,
}

impl CommandRecorder {
    /// The table must exist.
    pub(crate) fn new(node: &Node, table: &str, client: &str) -> Self {
        let operations = &node.metrics.operations;
        let table = Arc::clone(&operations.table(table, || true).commands);
        Self { table, client: operations.clients.of(client), recent: Vec::new() }
    }

    /// Records an executed command. It may be missing until [`Self::flush`].
    pub(crate) fn record(&mut self, command: &'static str, took: Duration, reply: &Reply) {
        if let Some(calls) = self.recent.iter_mut().find(|calls| calls.command == command) {
            return calls.add(took, reply, &self.client);
        }
        if self.recent.len() == MAX_RECENT_COMMANDS {
            self.recent.remove(0).flush(&self.client);
        }
        let mut calls = EqualCalls { command, metrics: self.table.of(command), took, unrecorded: 0 };
        calls.add(took, reply, &self.client);
        self.recent.push(calls);
    }

    /// Records a command that was not executed.
    pub(crate) fn record_rejected(&self, command: &'static str) {
        self.table.of(command).rejected.inc();
    }

    pub(crate) fn flush(&mut self) {
        self.recent.iter_mut().for_each(|calls| calls.flush(&self.client));
    }
}

impl EqualCalls {
    fn add(&mut self, took: Duration, reply: &Reply, client: &Calls) {
        if self.took != took {
            self.flush(client);
            self.took = took;
        }
        self.unrecorded += 1;
        if is_error(reply) {
            self.metrics.failed.inc();
        }
    }

    fn flush(&mut self, client: &Calls) {
        let calls = std::mem::take(&mut self.unrecorded);
        if calls > 0 {
            self.metrics.latencies.record_several(calls, self.took);
            client.add(calls, self.took);
        }
    }
}

impl Drop for CommandRecorder {
    fn drop(&mut self) {
        self.flush();
    }
}

pub(crate) fn is_error(reply: &Reply) -> bool {
    match reply {
        Reply::Encoded(bytes) => bytes.first() == Some(&b'-'),
        reply => matches!(reply, Reply::Error(_) | Reply::RawError(_)),
    }
}
