//! Records the commands of a session for CLIENT LIST, the metrics and the slow log.

use std::time::Duration;

use bytes::Bytes;
use proto::v1::{TopRow, TopUsage};
use redis_commands::Reply;
use runtime::observability::metrics::{Operation, Outcome};
use runtime::observability::slow::SlowOperation;
use runtime::seams::clock;

use super::Session;
use crate::redis_calls::size_of_words;
use crate::resp::command_recorder::{CommandRecorder, is_error};
use crate::resp::command_table::{CommandEntry, ConnectionCommand};

impl Session {
    /// Records the arrival of a command.
    pub(super) fn record_command(&self, found: Option<CommandEntry>) {
        let mut state = self.registration.client.state.lock();
        state.last_command_at = clock::now();
        state.command = found.map(CommandEntry::name);
    }

    /// The name of the command that has arrived last, if it exists.
    pub(super) fn current_command(&self) -> Option<&'static str> {
        self.registration.client.state.lock().command
    }

    /// Records the end of a command that the connection has executed.
    pub(super) fn record_reply(
        &mut self,
        command: &'static str,
        connection_command: ConnectionCommand,
        words: &[Bytes],
        took: Duration,
        reply: &Reply,
    ) {
        use ConnectionCommand as C;
        self.recorder.record(command, took, reply);
        // The router adds the commands on keys to the slow log. The others do not read or write.
        let operation = match connection_command {
            C::DbSize | C::Keys | C::RandomKey | C::Scan => Operation::Scan,
            C::FlushAll | C::FlushDb => Operation::Clear,
            C::Publish(_) => Operation::Put,
            _ => return,
        };
        let operations = &self.server.operations;
        let client = &self.registration.client.presence;
        // The others reach the sample through the router.
        if matches!(connection_command, C::DbSize | C::Publish(_)) {
            let bytes = size_of_words(words) as f64;
            let usage = TopUsage { calls: 1.0, bytes, seconds: took.as_secs_f64(), execution_seconds: 0.0 };
            operations.node().metrics.requests.record(usage, || TopRow {
                table: self.table.to_string(),
                operation: command.to_uppercase(),
                ..client.describe(operations.protocol(), operations.caller())
            });
        }
        operations.node().slow.record(operations.protocol(), took, || SlowOperation {
            protocol: operations.protocol(),
            operation,
            table: &self.table,
            key: words
                .get(1)
                .filter(|_| matches!(connection_command, C::Keys | C::Publish(_)))
                .map_or(&[], |word| word),
            bytes: size_of_words(words),
            outcome: if is_error(reply) { Outcome::Rejected } else { Outcome::Done },
            took,
            waited: Duration::ZERO,
            attempts: 0,
            forwarded_to: None,
            command,
            script: "",
            user: operations.caller().user_name(),
            client_address: client.address(),
            client_name: client.name(),
        });
    }

    /// Follows a change of the table, or of the client's name. Without a name, its library counts.
    pub(super) fn update_recorder(&mut self) {
        let client = &self.registration.client;
        let name = Some(client.presence.name()).filter(|name| !name.is_empty());
        let name = name.unwrap_or_else(|| client.state.lock().library.clone());
        self.recorder = CommandRecorder::new(self.server.operations.node(), &self.table, &name);
    }
}
