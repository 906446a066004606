//! Transactions: WATCH, and the commands that are queued between MULTI and EXEC.

use bytes::Bytes;
use placement::Slot;

use super::Session;
use crate::resp::commands::{ConnectionCommand, Handler, Plan, Spec};
use crate::resp::parse::Request;
use crate::resp::reply::Reply;
use crate::resp::transaction::{self, Queue, QueuedCommand};
use crate::resp::{cluster, errors};

/// The most keys that a connection watches at once.
const MAX_WATCHED_KEYS: usize = 1000;

impl Session {
    pub(super) fn enqueue(&mut self, spec: &Spec, words: Request) -> Reply {
        let bytes = words.iter().map(|word| word.len() + size_of::<proto::OperationKind>()).sum();
        // Copied, so that queued commands do not keep the read buffer.
        let words: Request = words.iter().map(|word| Bytes::copy_from_slice(word)).collect();
        let queued = match spec.handler {
            Handler::Keys(parse) => parse(&words).and_then(|plan| self.check(plan)).map(QueuedCommand::Keys),
            Handler::Connection(verb) if may_be_queued(verb) => Ok(QueuedCommand::Connection(verb, words)),
            Handler::Connection(_) => {
                let name = spec.name.to_uppercase();
                return self.reject(Reply::err(format!("{name} is not allowed in a transaction")));
            }
        };
        let reply = match (queued, &mut self.queue) {
            (Ok(queued), Some(queue)) => queue.push(queued, bytes),
            (Ok(_), None) => Reply::err("there is no transaction"),
            (Err(error), _) => return self.reject_queued(error),
        };
        let count = self.queue.as_ref().map(|queue| queue.queued.len());
        self.registration.client.state.lock().queued = count;
        reply
    }

    /// Handles a command with invalid arguments inside MULTI. As in Redis, the command is queued
    /// and its error becomes part of the reply to EXEC. Errors with another code, such as `MOVED`,
    /// fail the transaction at once.
    fn reject_queued(&mut self, error: Reply) -> Reply {
        let fails_transaction = matches!(&error, Reply::Error(text) if !text.starts_with("ERR "));
        match &mut self.queue {
            Some(queue) if !fails_transaction => {
                let bytes = error.held_bytes();
                queue.push(QueuedCommand::Keys(Plan::invalid(error)), bytes)
            }
            _ => self.reject(error),
        }
    }

    pub(super) async fn watch(&mut self, words: &[Bytes]) -> Result<Reply, Reply> {
        if self.queue.is_some() {
            return Err(Reply::err("WATCH inside MULTI is not allowed"));
        }
        let new: Vec<Bytes> = words
            .iter()
            .skip(1)
            .filter(|key| !self.watched.iter().any(|watched| watched.0 == **key))
            .map(|key| Bytes::copy_from_slice(key))
            .collect();
        if self.watched.len() + new.len() > MAX_WATCHED_KEYS {
            return Err(Reply::err(format!("a connection can watch at most {MAX_WATCHED_KEYS} keys")));
        }
        if self.server.redirects() {
            let slots: Vec<Slot> = words.iter().skip(1).map(|key| Slot::of_key(key)).collect();
            if slots.windows(2).any(|pair| pair.first() != pair.last()) {
                return Err(errors::cross_slot());
            }
            if let Some(redirect) = slots.first().and_then(|slot| cluster::redirect(&self.server, *slot)) {
                return Err(redirect);
            }
        }
        let versions = transaction::versions(&self.server.operations, &self.table, new).await?;
        self.watched.extend(versions);
        self.registration.client.state.lock().watched = self.watched.len();
        Ok(Reply::OK)
    }

    pub(super) fn forget_watched(&mut self) {
        self.watched.clear();
        self.registration.client.state.lock().watched = 0;
    }

    pub(super) fn multi(&mut self) -> Result<Reply, Reply> {
        if self.queue.is_some() {
            return Err(Reply::err("MULTI calls can not be nested"));
        }
        self.queue = Some(Queue::default());
        self.registration.client.state.lock().queued = Some(0);
        Ok(Reply::OK)
    }

    pub(super) fn discard(&mut self) -> Result<Reply, Reply> {
        self.queue.take().ok_or_else(|| Reply::err("DISCARD without MULTI"))?;
        self.forget_watched();
        self.registration.client.state.lock().queued = None;
        Ok(Reply::OK)
    }

    pub(super) async fn exec(&mut self) -> Result<Reply, Reply> {
        let queue = self.queue.take().ok_or_else(|| Reply::err("EXEC without MULTI"))?;
        let watched = std::mem::take(&mut self.watched);
        {
            let mut state = self.registration.client.state.lock();
            state.queued = None;
            state.watched = 0;
        }
        if queue.failed {
            let message = "EXECABORT Transaction discarded because of previous errors.";
            return Err(Reply::Error(message.to_owned()));
        }
        let mut plans = Vec::new();
        let mut pending = Vec::with_capacity(queue.queued.len());
        for queued in queue.queued {
            match queued {
                QueuedCommand::Keys(Plan { error: Some(error), .. }) => pending.push(ExecReply::Known(error)),
                QueuedCommand::Keys(plan) => {
                    plans.push(plan);
                    pending.push(ExecReply::Next);
                }
                QueuedCommand::Connection(verb, words) => pending.push(ExecReply::Connection(verb, words)),
            }
        }
        let key_replies = transaction::execute(&self.server.operations, &self.table, watched, plans).await?;
        let Some(key_replies) = key_replies else { return Ok(Reply::NullArray) };
        let mut key_replies = key_replies.into_iter();
        let mut replies = Vec::with_capacity(pending.len());
        let mut memory = self.memory.empty_reservation();
        for next in pending {
            replies.push(match next {
                ExecReply::Known(reply) => reply,
                ExecReply::Next => key_replies.next().unwrap_or(Reply::Null),
                ExecReply::Connection(verb, words) => {
                    let reply = match Box::pin(self.execute_connection_command(verb, &words)).await {
                        Ok(reply) => reply.unwrap_or(Reply::OK),
                        Err(reply) => reply,
                    };
                    match memory.grow(reply.held_bytes()) {
                        Ok(()) => reply,
                        Err(error) => Reply::Error(format!("UNKNOWN the reply was dropped: {error}")),
                    }
                }
            });
        }
        Ok(Reply::Array(replies))
    }
}

/// A part of the reply to EXEC that is still to be produced.
enum ExecReply {
    /// The error of a command with invalid arguments.
    Known(Reply),
    /// The reply of the next command on keys.
    Next,
    /// The reply of a command that the connection executes itself.
    Connection(ConnectionCommand, Request),
}

/// Whether a command is executed at once inside MULTI instead of being queued.
pub(super) fn is_never_queued(spec: &Spec) -> bool {
    matches!(
        spec.handler,
        Handler::Connection(
            ConnectionCommand::Exec
                | ConnectionCommand::Discard
                | ConnectionCommand::Multi
                | ConnectionCommand::Watch
                | ConnectionCommand::Quit
                | ConnectionCommand::Reset
        )
    )
}

fn may_be_queued(verb: ConnectionCommand) -> bool {
    matches!(
        verb,
        ConnectionCommand::Ping
            | ConnectionCommand::Echo
            | ConnectionCommand::Time
            | ConnectionCommand::Role
            | ConnectionCommand::Client
            | ConnectionCommand::Command
            | ConnectionCommand::Config
            | ConnectionCommand::Info
            | ConnectionCommand::Cluster
            | ConnectionCommand::Wait
            | ConnectionCommand::Unwatch
            | ConnectionCommand::ReadOnly
            | ConnectionCommand::ReadWrite
            | ConnectionCommand::Asking
            | ConnectionCommand::Debug
            | ConnectionCommand::FlushAll
            | ConnectionCommand::Acl
    )
}
