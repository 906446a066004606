//! Transactions: WATCH, and the commands that are queued between MULTI and EXEC.

use std::collections::HashSet;

use bytes::Bytes;
use internal::{CommandLine, ExecuteRequest, ExecuteResponse, WatchedKey};
use placement::Slot;
use proto::failure;
use redis_commands::reply::Reply;
use redis_commands::spec::Merge;
use runtime::admission::pacer::StepCount;
use runtime::seams::clock;
use state_machine::partition::execution::{WATCH, keys_of};

use super::Session;
use super::key_commands::allows_any_keys;
use crate::redis_calls::MAX_REQUEST_BYTES;
use crate::resp::command_batch::CommandBatch;
use crate::resp::command_table::{CommandEntry, ConnectionCommand};
use crate::resp::errors::CommandError;
use crate::resp::parse::Request;
use crate::resp::retry::COMMAND_TIMEOUT;

/// The most keys that a connection watches at once.
const MAX_WATCHED_KEYS: usize = 1000;
/// The most queued commands per transaction.
const MAX_QUEUED_COMMANDS: usize = 100_000;
/// Each word of a transaction counts this much more than its length. That also limits their number.
const WORD_OVERHEAD_BYTES: usize = 16;

/// The commands queued since MULTI.
#[derive(Debug, Default)]
pub(super) struct Queue {
    queued: Vec<QueuedCommand>,
    /// Whether a WATCH has failed, or a command was rejected when it was queued. EXEC then executes nothing.
    pub failed: bool,
    /// The memory of the commands and the watched keys.
    pub bytes: usize,
    /// Their size in a message between nodes.
    command_bytes: usize,
}

/// A command that waits for EXEC.
#[derive(Debug)]
struct QueuedCommand {
    found: CommandEntry,
    words: Request,
}

impl QueuedCommand {
    /// The command, if the connection runs it after the commit. Messages are part of the commit, if there is one.
    fn on_connection(&self, has_commit: bool) -> Option<ConnectionCommand> {
        self.found
            .on_connection()
            .filter(|command| !(has_commit && matches!(command, ConnectionCommand::Publish(_))))
    }
}

impl Session {
    /// Queues a command. After an error, the caller must fail the transaction.
    pub(super) fn enqueue(&mut self, found: CommandEntry, words: &[Bytes]) -> Result<Reply, CommandError> {
        let bytes = words.iter().map(|word| word.len() + size_of::<Bytes>()).sum::<usize>()
            + size_of::<QueuedCommand>();
        match found.on_connection() {
            Some(command) if command.may_be_queued() => {}
            Some(_) => {
                let name = found.name().to_uppercase();
                return Err(CommandError::new(format!("{name} is not allowed in a transaction")));
            }
            None => self.check(&found.spec(), words)?,
        }
        // Copied, so that queued commands do not keep the read buffer.
        let queued =
            QueuedCommand { found, words: words.iter().map(|word| Bytes::copy_from_slice(word)).collect() };
        let queue = self.queue.as_mut().ok_or_else(|| CommandError::new("there is no transaction"))?;
        queue.bytes += bytes;
        queue.command_bytes += words.iter().map(|word| word.len() + WORD_OVERHEAD_BYTES).sum::<usize>();
        queue.queued.push(queued);
        let is_too_large =
            queue.queued.len() > MAX_QUEUED_COMMANDS || queue.command_bytes > MAX_REQUEST_BYTES;
        // A failed transaction keeps no commands, because EXEC will not execute them.
        if is_too_large || queue.failed {
            *queue = Queue { failed: true, ..Queue::default() };
        }
        self.registration.client.state.lock().queued = Some(queue.queued.len());
        if is_too_large {
            return Err(CommandError::new(format!(
                "a transaction holds at most {MAX_QUEUED_COMMANDS} commands and {MAX_REQUEST_BYTES} bytes"
            )));
        }
        Ok(Reply::Status("QUEUED"))
    }

    pub(super) async fn watch(&mut self, words: &[Bytes]) -> Result<Reply, CommandError> {
        if self.queue.is_some() {
            return Err(CommandError::new("WATCH inside MULTI is not allowed"));
        }
        // Clients do handle a redirect, and then use this connection for other transactions.
        self.check_slot(&WATCH.declaration(), words)?;
        let reply = self.read_watched(words).await;
        self.has_failed_watch |= !matches!(reply, Ok(Reply::Status(_)) | Err(CommandError::Transient(_)));
        reply
    }

    async fn read_watched(&mut self, words: &[Bytes]) -> Result<Reply, CommandError> {
        StepCount(self.watched.iter().map(|watched| watched.key.len()).sum()).charge().await;
        let watched: HashSet<&Bytes> = self.watched.iter().map(|watched| &watched.key).collect();
        let is_new = |word: &&Bytes| !watched.contains(word);
        let new = words.iter().take(1).chain(words.iter().skip(1).filter(is_new));
        let new: Request = new.take(MAX_WATCHED_KEYS + 2).map(|word| Bytes::copy_from_slice(word)).collect();
        if self.watched.len() + new.len() > MAX_WATCHED_KEYS + 1 {
            return Err(CommandError::new(format!("a connection can watch at most {MAX_WATCHED_KEYS} keys")));
        }
        self.check(&WATCH.declaration(), words)?;
        let mut batch = CommandBatch::default();
        batch.push_split(&WATCH.declaration(), Merge::AllOk, &new);
        let reply = loop {
            match batch.next_reply(None) {
                Some(reply) => break reply,
                None => batch.run_round(self.target(), &self.memory).await.map_err(CommandError::Close)?,
            }
        };
        // Copied, so that a key does not keep a message of another node.
        let copy = |watched: WatchedKey| WatchedKey { key: Bytes::copy_from_slice(&watched.key), ..watched };
        self.watched.extend(batch.watched.into_iter().map(copy));
        self.registration.client.state.lock().watched = self.watched.len();
        Ok(reply)
    }

    pub(super) fn forget_watched(&mut self) {
        self.watched.clear();
        self.has_failed_watch = false;
        self.registration.client.state.lock().watched = 0;
    }

    pub(super) fn multi(&mut self) -> Result<Reply, CommandError> {
        if self.queue.is_some() {
            return Err(CommandError::new("MULTI calls can not be nested"));
        }
        let bytes = self.watched.iter().map(|watched| watched.key.len() + size_of::<WatchedKey>()).sum();
        self.queue =
            Some(Queue { bytes, command_bytes: bytes, failed: self.has_failed_watch, ..Queue::default() });
        self.registration.client.state.lock().queued = Some(0);
        Ok(Reply::OK)
    }

    pub(super) fn discard(&mut self) -> Result<Reply, CommandError> {
        self.queue.take().ok_or_else(|| Reply::err("DISCARD without MULTI"))?;
        self.forget_watched();
        self.registration.client.state.lock().queued = None;
        Ok(Reply::OK)
    }

    pub(super) async fn exec(&mut self) -> Result<Reply, CommandError> {
        let Queue { mut queued, failed, .. } =
            self.queue.take().ok_or_else(|| Reply::err("EXEC without MULTI"))?;
        let watched = std::mem::take(&mut self.watched);
        self.forget_watched();
        self.registration.client.state.lock().queued = None;
        if failed {
            return Err(CommandError::with_code(
                "EXECABORT Transaction discarded because of previous errors.".to_owned(),
            ));
        }
        let has_commit =
            !watched.is_empty() || queued.iter().any(|queued| queued.found.on_connection().is_none());
        let on_leader = queued.iter_mut().filter(|queued| queued.on_connection(has_commit).is_none());
        let commands =
            on_leader.map(|queued| CommandLine { words: std::mem::take(&mut queued.words) }).collect();
        let began = clock::now();
        let response = self.run_transaction(commands, watched).await?;
        let took = began.elapsed();
        if !response.aborted.is_empty() {
            return Ok(Reply::Encoded(response.aborted));
        }
        let mut key_replies = response.replies.into_iter();
        let mut replies = Vec::with_capacity(queued.len());
        let mut memory = self.memory.empty_reservation();
        for next in queued {
            let reply = if let Some(command) = next.on_connection(has_commit) {
                let reply = Box::pin(self.run_on_connection(next.found.name(), command, &next.words)).await;
                let reply = reply.map_err(CommandError::Close)?.unwrap_or(Reply::OK);
                memory.grow(reply.held_bytes()).map_err(|_| failure::response_dropped())?;
                reply
            } else {
                let reply = key_replies.next().map_or(Reply::Null, Reply::Encoded);
                self.recorder.record(next.found.name(), took, &reply);
                reply
            };
            replies.push(reply);
        }
        Ok(Reply::Array(replies))
    }

    async fn run_transaction(
        &mut self,
        commands: Vec<CommandLine>,
        watched: Vec<WatchedKey>,
    ) -> Result<ExecuteResponse, CommandError> {
        if commands.is_empty() && watched.is_empty() {
            return Ok(ExecuteResponse::default());
        }
        let keys = commands.iter().flat_map(|line| keys_of(&line.words));
        let crosses_slots = Slot::are_several(watched.iter().map(|watched| &watched.key).chain(keys));
        if crosses_slots && !allows_any_keys(&self.server, &self.table).await? {
            return Err(failure::cross_slot().into());
        }
        let request = ExecuteRequest {
            commands,
            watched,
            atomic: true,
            must_advance: true,
            ..ExecuteRequest::default()
        };
        self.target().execute(COMMAND_TIMEOUT, 0, || request.clone()).await
    }
}
