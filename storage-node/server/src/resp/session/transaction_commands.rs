//! Transactions: WATCH, and the commands that are queued between MULTI and EXEC.

use bytes::Bytes;
use commands::reply::Reply;
use commands::spec::Merge;
use placement::Slot;
use proto::failure;
use proto::v1::{CommandLine, ExecuteRequest, ExecuteResponse, WatchedKey};
use state_machine::partition::execution::{WATCH, keys_of};

use super::Session;
use super::key_commands::allows_any_keys;
use crate::channels::publish_for_scripts;
use crate::redis_commands::MAX_REQUEST_BYTES;
use crate::resp::command_batch::CommandBatch;
use crate::resp::command_table::{ConnectionCommand, Found};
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
enum QueuedCommand {
    Keys(Request),
    Connection(ConnectionCommand, Request),
}

impl Session {
    /// Queues a command. After an error, the caller must fail the transaction.
    pub(super) fn enqueue(&mut self, found: Found, words: &[Bytes]) -> Result<Reply, CommandError> {
        let bytes = words.iter().map(|word| word.len() + size_of::<Bytes>()).sum::<usize>()
            + size_of::<QueuedCommand>();
        // Copied, so that queued commands do not keep the read buffer.
        let copy = || words.iter().map(|word| Bytes::copy_from_slice(word)).collect();
        let queued = match found.on_connection() {
            Some(command) if command.may_be_queued() => QueuedCommand::Connection(command, copy()),
            Some(_) => {
                let name = found.spec().name.to_uppercase();
                return Err(CommandError::new(format!("{name} is not allowed in a transaction")));
            }
            None => {
                self.check(&found.spec(), words)?;
                QueuedCommand::Keys(copy())
            }
        };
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
        let is_new = |word: &&Bytes| !self.watched.iter().any(|watched| watched.key == **word);
        let new = words.iter().take(1).chain(words.iter().skip(1).filter(is_new));
        let new: Request = new.take(MAX_WATCHED_KEYS + 2).map(|word| Bytes::copy_from_slice(word)).collect();
        if self.watched.len() + new.len() > MAX_WATCHED_KEYS + 1 {
            return Err(CommandError::new(format!("a connection can watch at most {MAX_WATCHED_KEYS} keys")));
        }
        self.check(&WATCH.declaration(), words)?;
        let mut batch = CommandBatch::default();
        batch.push_split(&WATCH.declaration(), Merge::AllOk, &new);
        let reply = loop {
            match batch.next_reply() {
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
        let commands = queued.iter_mut().filter_map(|queued| match queued {
            QueuedCommand::Keys(words) => Some(CommandLine { words: std::mem::take(words) }),
            QueuedCommand::Connection(..) => None,
        });
        let commands = commands.collect();
        let response = self.run_transaction(commands, watched).await?;
        if !response.aborted.is_empty() {
            return Ok(Reply::Encoded(response.aborted));
        }
        publish_for_scripts(&self.server.operations, &self.table, &response.published).await;
        let mut key_replies = response.replies.into_iter();
        let mut replies = Vec::with_capacity(queued.len());
        let mut memory = self.memory.empty_reservation();
        for next in queued {
            replies.push(match next {
                QueuedCommand::Keys(_) => key_replies.next().map_or(Reply::Null, Reply::Encoded),
                QueuedCommand::Connection(command, words) => {
                    let reply = match Box::pin(self.retry_connection_command(command, &words)).await {
                        Ok(reply) => reply.unwrap_or(Reply::OK),
                        Err(CommandError::Reply(reply)) => reply,
                        Err(error) => return Err(error),
                    };
                    memory.grow(reply.held_bytes()).map_err(|_| failure::response_dropped())?;
                    reply
                }
            });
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
