//! MULTI, EXEC and WATCH: the queued commands become one transaction on keys of one slot.

use bytes::Bytes;
use proto::TypedOperation;
use proto::v1::compare::That;
use proto::v1::{Compare, GetRequest, Operation, TxnRequest};

use super::command_batch::{OPERATION_TIMEOUT, run_operations};
use super::commands::{ConnectionCommand, Plan};
use super::errors;
use super::parse::Request;
use super::reply::Reply;
use super::shape::Shape;
use crate::Operations;

/// The most queued commands per transaction.
const MAX_QUEUED_COMMANDS: usize = 1000;
/// The most bytes of queued commands per transaction.
const MAX_QUEUED_BYTES: usize = 16 << 20;

/// The commands queued since MULTI.
#[derive(Debug, Default)]
pub struct Queue {
    pub queued: Vec<QueuedCommand>,
    /// Whether a command was rejected when it was queued. EXEC then executes nothing.
    pub failed: bool,
    bytes: usize,
}

/// A command that waits for EXEC.
#[derive(Debug)]
pub enum QueuedCommand {
    /// A command on keys.
    Keys(Plan),
    /// A command that the connection executes itself.
    Connection(ConnectionCommand, Request),
}

impl Queue {
    /// Queues a command whose request takes `bytes`.
    pub fn push(&mut self, queued: QueuedCommand, bytes: usize) -> Reply {
        self.bytes += bytes;
        if self.queued.len() >= MAX_QUEUED_COMMANDS || self.bytes > MAX_QUEUED_BYTES {
            self.failed = true;
            self.queued.clear();
            return Reply::err(format!(
                "a transaction holds at most {MAX_QUEUED_COMMANDS} commands and {MAX_QUEUED_BYTES} bytes"
            ));
        }
        // A failed transaction keeps no commands, because EXEC will not execute them.
        if self.failed {
            self.queued.clear();
            self.bytes = 0;
            return Reply::Status("QUEUED");
        }
        self.queued.push(queued);
        Reply::Status("QUEUED")
    }

    /// The bytes of the queued commands.
    pub fn queued_bytes(&self) -> usize {
        self.bytes
    }
}

/// A watched key and its version at WATCH; 0 if the key was absent.
pub type WatchedKey = (Bytes, u64);

/// Reads the current versions of keys.
pub async fn versions(
    operations: &Operations,
    table: &str,
    keys: Vec<Bytes>,
) -> Result<Vec<WatchedKey>, Reply> {
    let read =
        |key: &Bytes| GetRequest { key: key.clone(), without_value: true, ..GetRequest::default() }.into();
    let results = run_operations(operations, table, keys.iter().map(read).collect(), |_| true).await;
    let watched = keys.into_iter().zip(results).map(|(key, result)| {
        let got = GetRequest::response(result).map_err(|failure| errors::from_failure(&failure))?;
        Ok((key, got.item.map_or(0, |item| item.version)))
    });
    watched.collect()
}

/// Executes the commands on keys as one transaction. Returns their replies in order, or `None` if a
/// watched key has changed.
pub async fn execute(
    operations: &Operations,
    table: &str,
    watched: Vec<WatchedKey>,
    plans: Vec<Plan>,
) -> Result<Option<Vec<Reply>>, Reply> {
    let compares: Vec<Compare> = watched
        .into_iter()
        .map(|(key, version)| {
            let that = if version == 0 { That::Absent(true) } else { That::VersionEquals(version) };
            Compare { key, that: Some(that) }
        })
        .collect();
    let mut shapes: Vec<(Shape, usize)> = Vec::with_capacity(plans.len());
    let mut then = Vec::new();
    for plan in plans {
        shapes.push((plan.shape, plan.operations.len()));
        then.extend(plan.operations.into_iter().map(Operation::from));
    }
    if compares.is_empty() && then.is_empty() {
        return Ok(Some(Vec::new()));
    }
    let txn = TxnRequest {
        table: table.to_owned(),
        compares,
        then,
        continue_on_failure: true,
        ..TxnRequest::default()
    };
    let txn = operations.run(&operations.context(OPERATION_TIMEOUT), txn).await;
    let txn = txn.map_err(|failure| errors::from_failure(&failure))?;
    if !txn.succeeded {
        return Ok(None);
    }
    let mut results = txn.results.into_iter();
    let replies =
        shapes.into_iter().map(|(shape, count)| shape.reply(results.by_ref().take(count).collect()));
    Ok(Some(replies.collect()))
}
