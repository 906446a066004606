//! Records the commands of a connection in the metrics of their table and their client.

use std::sync::Arc;
use std::time::Duration;

use commands::Reply;
use storage_node::node::Node;
use storage_node::observability::metrics::commands::{Calls, CommandMetrics, TableCommands};

pub struct CommandRecorder {
    table: Arc<TableCommands>,
    client: Calls,
    last: Option<EqualCalls>,
}

/// Consecutive calls of a command with the same latency. A pipeline so updates the shared counters only once.
struct EqualCalls {
    command: &'static str,
    metrics: Arc<CommandMetrics>,
    took: Duration,
    unrecorded: u64,
}

impl CommandRecorder {
    /// The table must exist.
    pub fn new(node: &Node, table: &str, client: &str) -> Self {
        let operations = &node.metrics.operations;
        let table = Arc::clone(&operations.table(table, || true).commands);
        Self { table, client: operations.clients.of(client), last: None }
    }

    /// Records an executed command. It may be missing until [`Self::flush`].
    pub fn record(&mut self, command: &'static str, took: Duration, reply: &Reply) {
        if self.last.as_ref().is_some_and(|last| last.took != took || last.command != command) {
            self.flush();
            self.last.take_if(|last| last.command != command);
        }
        let last = self.last.get_or_insert_with(|| EqualCalls {
            command,
            metrics: self.table.of(command),
            took,
            unrecorded: 0,
        });
        last.took = took;
        last.unrecorded += 1;
        if is_error(reply) {
            last.metrics.failed.inc();
        }
    }

    /// Records a command that was not executed.
    pub fn record_rejected(&self, command: &'static str) {
        self.table.of(command).rejected.inc();
    }

    pub fn flush(&mut self) {
        if let Some(last) = self.last.as_mut().filter(|last| last.unrecorded > 0) {
            let calls = std::mem::take(&mut last.unrecorded);
            last.metrics.latencies.record_several(calls, last.took);
            self.client.add(calls, last.took);
        }
    }
}

impl Drop for CommandRecorder {
    fn drop(&mut self) {
        self.flush();
    }
}

pub fn is_error(reply: &Reply) -> bool {
    match reply {
        Reply::Encoded(bytes) => bytes.first() == Some(&b'-'),
        reply => matches!(reply, Reply::Error(_) | Reply::RawError(_)),
    }
}
