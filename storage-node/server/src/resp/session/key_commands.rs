//! Commands on keys: their checks, their batch, and the wait of blocking commands.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use commands::reply::Reply;
use commands::spec::{Access, Keys};
use commands::{Command, Spec};
use placement::Slot;
use proto::failure;
use proto::v1::{CommandLine, ExecuteRequest, Failure};
use storage_node::seams::clock;
use storage_node::security::access::Caller;

use super::{ReplyMode, Session};
use crate::resp::command_batch::{OPERATION_TIMEOUT, Target, size_of_words};
use crate::resp::parse::Request;
use crate::resp::reply_writer::{ReplyWriter, SendError};
use crate::resp::subscriptions::SubscriptionKind;
use crate::resp::{RespServer, cluster, errors};

/// The most keys of a command. Each takes a few hundred bytes until the command is executed.
const MAX_COMMAND_KEYS: usize = 100_000;
/// The most bytes in a command or transaction that runs as one. It must fit into a message between nodes.
pub(super) const MAX_REQUEST_BYTES: usize = 17 << 20;
/// A blocked command is sent again after this time. So it follows its partition, and notices a shutdown.
const MAX_WAIT: Duration = Duration::from_millis(500);

impl Session {
    /// Adds a command to the current batch, or executes it if it must not wait for others.
    pub(super) async fn run_on_keys(
        &mut self,
        command: &Command,
        words: Request,
        out: &mut ReplyWriter<'_>,
    ) -> Result<(), SendError> {
        let spec = command.declaration();
        let checked = match self.check(&spec, &words) {
            Ok(()) => must_split(&self.server, &self.table, &spec, &words).await,
            Err(error) => Err(error),
        };
        // The command reports an invalid timeout itself, because Redis checks some arguments before it.
        let timeout = command.timeout.and_then(|parse| parse(&words).ok().flatten());
        match (checked, command.merge, timeout) {
            (Err(error), ..) => {
                self.write_reply(error, out.bytes);
                return Ok(());
            }
            (Ok(true), Some(merge), _) => self.batch.push_split(&spec, merge, &words),
            (Ok(_), _, Some(timeout)) => return self.run_blocking(words, timeout, out).await,
            (Ok(_), ..) => self.batch.push(command, words),
        }
        if self.reply_mode != ReplyMode::On {
            // The client does not want the reply, but the command must be executed.
            self.execute_batch(&mut ReplyWriter::discarding(&mut BytesMut::new())).await?;
            self.write_reply(Reply::OK, out.bytes);
        } else if self.batch.is_full() {
            self.execute_batch(out).await?;
        }
        Ok(())
    }

    /// Executes the current batch.
    pub async fn execute_batch(&mut self, out: &mut ReplyWriter<'_>) -> Result<(), SendError> {
        while !self.batch.is_empty() {
            let target =
                Target { operations: &self.server.operations, table: &self.table, version: self.version };
            let published = self.batch.run_round(target).await;
            self.publish_all(published).await;
            self.batch.write_replies(self.version, out).await?;
        }
        Ok(())
    }

    /// Delivers the messages of scripts, whose effects are committed: a channel and a message in turn.
    pub(super) async fn publish_all(&mut self, published: Vec<Bytes>) {
        for [channel, message] in published.as_chunks().0 {
            if let Err(error) = self.publish(channel, message, SubscriptionKind::Channel).await {
                tracing::debug!(?error, "the message of a script was not published");
            }
        }
    }

    pub(super) fn target(&self) -> Target<'_> {
        Target { operations: &self.server.operations, table: &self.table, version: self.version }
    }

    /// Checks a command before any part of it is executed. In cluster mode its keys must be in one slot that this
    /// node serves.
    pub(super) fn check(&self, spec: &Spec, words: &[Bytes]) -> Result<(), Reply> {
        let (operations, keys) = (&self.server.operations, spec.keys.of(words));
        let to_reply = |failure: Failure| errors::from_failure(&failure);
        if matches!(operations.caller(), Caller::User(_)) {
            let access = &operations.node().access;
            access
                .check_command(operations.protocol(), operations.caller(), &self.table, words)
                .map_err(to_reply)?;
        }
        if matches!(spec.keys, Keys::Range(_, _, 2)) && words.len().is_multiple_of(2) {
            return Err(commands::Error::arity(spec.name).into());
        }
        if words.len() > MAX_COMMAND_KEYS && keys.clone().count() > MAX_COMMAND_KEYS {
            return Err(Reply::err(format!("a command has at most {MAX_COMMAND_KEYS} keys")));
        }
        let member = operations.member().map_err(to_reply)?;
        // Some libraries pass empty keys to scripts that do not use them.
        for key in keys.clone().filter(|key| spec.access != Access::Script || !key.is_empty()) {
            member.router.limits().check_key(key).map_err(to_reply)?;
        }
        let Some(first) = keys.clone().next().filter(|_| self.server.redirects()) else { return Ok(()) };
        if crosses_slots(keys) {
            return Err(errors::cross_slot());
        }
        cluster::redirect(&self.server, Slot::of_key(first)).map_or(Ok(()), Err)
    }

    /// Sends a blocking command until it has a reply. It is not sent again once its client has left.
    async fn run_blocking(
        &mut self,
        mut words: Request,
        timeout: Duration,
        out: &mut ReplyWriter<'_>,
    ) -> Result<(), SendError> {
        self.execute_batch(out).await?;
        out.flush(0).await?;
        let deadline = clock::now().checked_add(timeout).filter(|_| !timeout.is_zero());
        let blocked_since_ms = self.server.operations.node().clocks.wall_ms();
        self.registration.client.state.lock().is_blocked = true;
        let reply = loop {
            let left = deadline.map_or(MAX_WAIT, |deadline| deadline.saturating_duration_since(clock::now()));
            let block_ms = left.min(MAX_WAIT).as_micros().div_ceil(1000) as u64;
            let commands = vec![CommandLine { words }];
            let request = ExecuteRequest {
                commands,
                must_advance: true,
                block_ms,
                blocked_since_ms,
                ..Default::default()
            };
            let (response, has_left) = {
                let mut response = std::pin::pin!(self.target().execute(request));
                tokio::select! {
                    biased;
                    // A client that has only closed its side still gets an element that is there.
                    () = out.disconnected() => (response.await, true),
                    response = &mut response => (response, false),
                }
            };
            match response.map(|mut response| (response.replies.pop(), response.blocked)) {
                Err(failure) => break errors::from_failure(&failure),
                Ok((Some(reply), _)) => break Reply::Encoded(reply),
                Ok((None, None)) => break errors::from_failure(&failure::mismatched_result()),
                Ok((None, Some(next))) => words = next.words,
            }
            if has_left || self.stop.is_cancelled() {
                self.closing = true;
                return Ok(());
            }
        };
        self.registration.client.state.lock().is_blocked = false;
        self.write_reply(reply, out.bytes);
        Ok(())
    }
}

/// Whether a command must be split by key. Fails if that would be necessary, but is not possible.
async fn must_split(server: &RespServer, table: &str, spec: &Spec, words: &[Bytes]) -> Result<bool, Reply> {
    if let Err(error) = check_slots(server, table, crosses_slots(spec.keys.of(words))).await {
        // After a failed lookup, the table may allow any keys. The command must then stay atomic.
        let is_cross_slot = error == errors::from_failure(&failure::cross_slot());
        return if is_cross_slot && spec.merge.is_some() { Ok(true) } else { Err(error) };
    }
    if size_of_words(words) > MAX_REQUEST_BYTES {
        return Err(Reply::err(format!("a command has at most {MAX_REQUEST_BYTES} bytes")));
    }
    Ok(false)
}

/// Whether keys are in several slots.
pub(super) fn crosses_slots<'a>(mut keys: impl Iterator<Item = &'a Bytes>) -> bool {
    let Some(first) = keys.next() else { return false };
    let mut slot = None;
    keys.any(|key| Slot::of_key(key) != *slot.get_or_insert_with(|| Slot::of_key(first)))
}

/// Rejects keys in several slots, unless the table allows transactions over any keys.
pub(super) async fn check_slots(server: &RespServer, table: &str, crosses_slots: bool) -> Result<(), Reply> {
    if !crosses_slots {
        return Ok(());
    }
    if server.redirects() {
        return Err(errors::cross_slot());
    }
    let check = async {
        let (member, context) = (server.operations.member()?, server.operations.context(OPERATION_TIMEOUT));
        let table = member.router.find_table_or_refresh(&context, table).await?;
        if table.allows_any_keys() { Ok(()) } else { Err(failure::cross_slot()) }
    };
    check.await.map_err(|failure| errors::from_failure(&failure))
}
