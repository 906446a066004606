//! Commands on keys: their checks, their batch, and the wait of blocking commands.

use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use internal::{CommandLine, ExecuteRequest};
use placement::Slot;
use proto::failure;
use redis_commands::reply::Reply;
use redis_commands::{Command, Spec};
use runtime::seams::clock;
use state_machine::partition::sessions::MAX_RETRY_AGE_MS;

use super::{ReplyMode, Session};
use crate::redis_calls::{self, MAX_REQUEST_BYTES, size_of_words};
use crate::resp::command_batch::{OPERATION_TIMEOUT, Target};
use crate::resp::errors::{self, CommandError};
use crate::resp::parse::Request;
use crate::resp::reply_writer::{ConnectionError, ReplyWriter};
use crate::resp::retry::{COMMAND_TIMEOUT, retry};
use crate::resp::{RespServer, cluster};

/// A blocked command is sent again after this time. So it follows its partition, and notices a shutdown.
const MAX_WAIT: Duration = Duration::from_millis(500);
/// A blocking command is retried for as long as its partition can recognise an earlier attempt.
const BLOCKING_TIMEOUT: Duration = Duration::from_millis(MAX_RETRY_AGE_MS);

impl Session {
    /// Adds a command to the current batch, or executes it if it must not wait for others.
    pub(super) async fn run_on_keys(
        &mut self,
        command: &Command,
        words: Request,
        out: &mut ReplyWriter<'_>,
    ) -> Result<(), ConnectionError> {
        let spec = command.declaration();
        let checked = match self.check(&spec, &words) {
            Ok(()) => out.run_command(pin!(must_split(&self.server, &self.table, &spec, &words))).await,
            Err(error) => Err(error),
        };
        // The command reports an invalid timeout itself, because Redis checks some arguments before it.
        let timeout = command.timeout.and_then(|parse| parse(&words).ok().flatten());
        match (checked, command.merge, timeout) {
            (Err(error), ..) => return self.refuse(error, out).await,
            (Ok(true), Some(merge), _) => self.batch.push_split(&spec, merge, &words),
            (Ok(_), _, Some(timeout)) => {
                return Box::pin(self.run_blocking(spec.name, words, timeout, out)).await;
            }
            (Ok(_), ..) => self.batch.push(command, words),
        }
        if self.reply_mode != ReplyMode::On {
            // The client does not want the reply, but the command must be executed.
            Box::pin(self.execute_batch(out)).await?;
            self.write_reply(Reply::OK, out.bytes);
        } else if self.batch.is_full() {
            Box::pin(self.execute_batch(out)).await?;
        }
        Ok(())
    }

    /// Executes the current batch.
    pub(crate) async fn execute_batch(&mut self, out: &mut ReplyWriter<'_>) -> Result<(), ConnectionError> {
        while !self.batch.is_empty() {
            let target = Target {
                operations: &self.server.operations,
                table: &self.table,
                version: self.version,
                tracking: self.tracking.as_deref(),
            };
            let round = out.run_command(pin!(self.batch.run_round(target, &self.memory))).await;
            if self.reply_mode == ReplyMode::On {
                self.batch.write_replies(self.version, &mut self.recorder, out).await?;
            } else {
                while self.batch.next_reply(Some(&mut self.recorder)).is_some() {}
            }
            round?;
        }
        self.recorder.flush();
        Ok(())
    }

    pub(super) fn target(&self) -> Target<'_> {
        Target {
            operations: &self.server.operations,
            table: &self.table,
            version: self.version,
            tracking: self.tracking.as_deref(),
        }
    }

    /// Checks a command before any part of it is executed.
    pub(super) fn check(&self, spec: &Spec, words: &[Bytes]) -> Result<(), CommandError> {
        redis_calls::check(&self.server.operations, &self.table, spec, words)?;
        self.check_slot(spec, words)
    }

    /// In cluster mode, the keys of a command must be in one slot that this node serves.
    pub(super) fn check_slot(&self, spec: &Spec, words: &[Bytes]) -> Result<(), CommandError> {
        let keys = spec.keys.of(words);
        let Some(first) = keys.clone().next().filter(|_| self.server.redirects()) else { return Ok(()) };
        if Slot::are_several(keys) {
            return Err(errors::cross_slot().into());
        }
        cluster::check_owner(&self.server, Slot::of_key(first))
    }

    /// Sends a blocking command until it has a reply. It is not sent again once its client has left.
    async fn run_blocking(
        &mut self,
        command: &'static str,
        mut words: Request,
        timeout: Duration,
        out: &mut ReplyWriter<'_>,
    ) -> Result<(), ConnectionError> {
        self.execute_batch(out).await?;
        out.flush(0).await?;
        let deadline = clock::now().checked_add(timeout).filter(|_| !timeout.is_zero());
        let blocked_since_ms = self.server.operations.node().clocks.wall_ms();
        self.registration.client.state.lock().is_blocked = true;
        let mut resent_commands = 0;
        // The wait for an element is no latency.
        let mut attempt_began;
        let reply = loop {
            attempt_began = clock::now();
            let left = deadline.map_or(MAX_WAIT, |deadline| deadline.saturating_duration_since(clock::now()));
            let block_ms = left.min(MAX_WAIT).as_micros().div_ceil(1000) as u64;
            let request = || ExecuteRequest {
                commands: vec![CommandLine { words: words.clone() }],
                must_advance: true,
                block_ms,
                blocked_since_ms,
                has_blocked: resent_commands > 0,
                ..Default::default()
            };
            let response = out
                .run_blocking_command(pin!(self.target().execute(BLOCKING_TIMEOUT, resent_commands, request)))
                .await;
            match response.map(|mut response| (response.replies.pop(), response.blocked)) {
                Err(error) => break error.into_reply()?,
                Ok((Some(reply), _)) => break Reply::Encoded(reply),
                Ok((None, None)) => break CommandError::from(failure::mismatched_result()).into_reply()?,
                Ok((None, Some(next))) => words = next.words,
            }
            resent_commands = 1;
            self.write_invalidations(out.bytes);
            out.flush(0).await?;
            if self.closing || out.has_client_left() || self.stop.is_cancelled() {
                self.closing = true;
                return Ok(());
            }
        };
        self.registration.client.state.lock().is_blocked = false;
        self.recorder.record(command, attempt_began.elapsed(), &reply);
        self.write_reply(reply, out.bytes);
        Ok(())
    }
}

/// Whether a command must be split by key. Fails if that would be necessary, but is not possible.
async fn must_split(
    server: &RespServer,
    table: &str,
    spec: &Spec,
    words: &[Bytes],
) -> Result<bool, CommandError> {
    redis_calls::check_pairs(spec, words)?;
    if Slot::are_several(spec.keys.of(words)) && !Box::pin(allows_any_keys(server, table)).await? {
        return if spec.merge.is_some() { Ok(true) } else { Err(failure::cross_slot().into()) };
    }
    if size_of_words(words) > MAX_REQUEST_BYTES {
        return Err(CommandError::new(format!("a command has at most {MAX_REQUEST_BYTES} bytes")));
    }
    Ok(false)
}

/// Whether the table allows transactions over any keys. Fails in cluster mode, where no table does.
pub(super) async fn allows_any_keys(server: &RespServer, table: &str) -> Result<bool, CommandError> {
    if server.redirects() {
        return Err(errors::cross_slot().into());
    }
    let operations = &server.operations;
    let lookup = |_| async move {
        let context = operations.context(OPERATION_TIMEOUT);
        operations.member()?.router.find_table_or_refresh(&context, table).await
    };
    Ok(retry(operations, COMMAND_TIMEOUT, lookup).await?.allows_any_keys())
}

#[cfg(test)]
mod tests {
    use runtime::observability::Protocol;
    use tempfile::TempDir;

    use super::*;
    use crate::connections::Connections;
    use crate::node_for_tests;
    use crate::resp::Shared;

    #[tokio::test]
    async fn a_command_is_not_split_after_a_failed_lookup_of_its_table() {
        let folder = TempDir::new().unwrap();
        // The node belongs to no cluster, so each lookup fails.
        let node = node_for_tests::start_node(&folder).await;
        let shared = Shared::new(Connections::new(1, 64 << 20));
        let server = RespServer::new(node, Protocol::Redis, shared, String::new());
        tokio::time::pause();
        for line in ["MSET a 1 b 2", "DEL a b", "MGET a b"] {
            let words: Vec<_> = line.split(' ').map(Bytes::from).collect();
            let spec = redis_commands::find(&words[0]).unwrap().declaration();
            let outcome = must_split(&server, "default", &spec, &words).await;
            assert!(outcome.is_err(), "{line}: {outcome:?}");
        }
    }
}
