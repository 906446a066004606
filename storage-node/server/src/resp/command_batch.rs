//! Batching of pipelined commands. Consecutive commands on keys that arrived together become one
//! batch, which the router distributes to their partitions. Replies are sent in request order.

use std::collections::HashSet;
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use proto::failure;
use proto::v1::{
    BatchRequest, GetRequest, GetResponse, ModifyResponse, Operation, Result as OperationResult,
};
use proto::{OperationKind, ResultKind, TypedOperation};
use state_machine::partition::operations::{
    MAX_OPERATION_READ_BYTES, is_read_limit_failure, read_limit_failure,
};

use super::commands::Plan;
use super::reply::{Reply, Version};
use super::reply_writer::{ReplyWriter, SendError};
use super::shape::Shape;
use crate::Operations;
use crate::connections::ALLOWANCE_BYTES;

/// Timeout of an operation. Redis clients do not send one.
pub const OPERATION_TIMEOUT: Duration = Duration::from_secs(5);
/// A batch is executed when it has this many operations or about this many bytes.
const MAX_BATCH_OPERATIONS: usize = 1000;
const MAX_BATCH_BYTES: usize = 1 << 20;
/// Encoding overhead per batch and per operation: tags, lengths, the table's name.
const BATCH_OVERHEAD_BYTES: usize = 256;
const OPERATION_OVERHEAD_BYTES: usize = 8;
/// The most bytes that one command, such as MGET, may read in separate operations, after its values
/// did not fit into the batch's response. They form one reply and are all held until it is written.
const MAX_SEPARATE_READ_BYTES: usize = 64 << 20;

/// Commands that wait to be executed as one batch.
#[derive(Debug, Default)]
pub struct CommandBatch {
    operations: Vec<Operation>,
    /// Keys whose values are read.
    read_keys: HashSet<Bytes>,
    /// Keys that are modified and whose previous values are returned.
    replaced_keys: HashSet<Bytes>,
    bytes: usize,
    pending: Vec<PendingReply>,
}

/// A reply that is still to be written.
#[derive(Debug)]
enum PendingReply {
    /// The reply of a command with this many operations.
    Of(Shape, usize),
    /// A reply that needs no operation.
    Known(Reply),
}

impl CommandBatch {
    /// Whether the batch must be executed before this command is added: the command writes a key
    /// that the batch reads, or uses a key whose previous value the batch returns. Such an
    /// operation of the batch is repeated alone if its value does not fit into the batch's
    /// response.
    pub fn must_run_before(&self, plan: &Plan) -> bool {
        let uses_any = |kind: &OperationKind, keys: &HashSet<Bytes>| {
            !keys.is_empty() && kind.keys().into_iter().any(|key| keys.contains(key))
        };
        let mut operations = plan.operations.iter();
        operations.any(|kind| {
            uses_any(kind, &self.replaced_keys) || (kind.is_write() && uses_any(kind, &self.read_keys))
        })
    }

    /// Adds a command.
    pub fn push(&mut self, plan: Plan) {
        self.pending.push(PendingReply::Of(plan.shape, plan.operations.len()));
        for kind in plan.operations {
            self.bytes += kind.encoded_len();
            match &kind {
                OperationKind::Modify(modify) if modify.return_before => {
                    self.replaced_keys.insert(modify.key.clone());
                }
                _ => self.read_keys.extend(read_key(&kind)),
            }
            self.operations.push(Operation::from(kind));
        }
    }

    /// Adds a reply that needs no operation.
    pub fn push_reply(&mut self, reply: Reply) {
        self.pending.push(PendingReply::Known(reply));
    }

    /// Whether no reply is pending.
    pub fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }

    /// Whether the batch has reached its size limit and must be executed.
    pub fn is_full(&self) -> bool {
        self.operations.len() >= MAX_BATCH_OPERATIONS
            || self.bytes >= MAX_BATCH_BYTES
            || self.pending.len() >= MAX_BATCH_OPERATIONS
    }

    /// Executes the batch and sends the replies.
    ///
    /// Values are read together while they fit into the response of a batch. The others are read
    /// one at a time, when their reply is due. So a client that requests a thousand large values
    /// and reads no reply makes the node hold only one of them.
    pub async fn execute(
        &mut self,
        operations: &Operations,
        table: &str,
        version: Version,
        out: &mut ReplyWriter<'_>,
    ) -> Result<(), SendError> {
        self.bytes = 0;
        self.read_keys.clear();
        self.replaced_keys.clear();
        let pending = std::mem::take(&mut self.pending);
        let all = std::mem::take(&mut self.operations);
        let retries: Vec<Option<OperationKind>> =
            all.iter().map(|operation| separate_retry(operation.operation.as_ref()?)).collect();
        let results = run_operations(operations, table, all, |bytes| out.hold(bytes).is_ok()).await;
        let mut waiting: usize = results.iter().map(returned_value_bytes).sum();
        let mut results = results.into_iter().zip(retries);
        for next in pending {
            let reply = match next {
                PendingReply::Known(reply) => reply,
                PendingReply::Of(shape, count) => {
                    let mut parts = Vec::with_capacity(count.min(MAX_BATCH_OPERATIONS));
                    let (mut held, mut in_reply) = (0, 0);
                    for (mut result, retry) in results.by_ref().take(count) {
                        waiting = waiting.saturating_sub(returned_value_bytes(&result));
                        in_reply += returned_value_bytes(&result);
                        let retry = retry.filter(|kind| kind.is_write() || !out.discards());
                        if let Some(kind) =
                            retry.filter(|_| is_over_read_limit(&result) && held < MAX_SEPARATE_READ_BYTES)
                        {
                            out.hold(waiting + in_reply + held)?;
                            let context = operations.context(OPERATION_TIMEOUT);
                            result = operations.begin(&context, in_table(kind, table)).await;
                            held += returned_value_bytes(&result);
                        }
                        parts.push(result);
                    }
                    // Before the values are copied into the reply.
                    if in_reply + held > ALLOWANCE_BYTES {
                        out.hold(waiting + in_reply + held)?;
                    }
                    shape.reply(parts)
                }
            };
            reply.write(version, out.bytes);
            drop(reply);
            out.flush_if_large(waiting).await?;
        }
        Ok(())
    }
}

/// Executes operations, not atomically. Returns their results in order. `hold` reserves memory for the
/// values that wait for further batches.
pub async fn run_operations(
    operations: &Operations,
    table: &str,
    mut all: Vec<Operation>,
    mut hold: impl FnMut(usize) -> bool,
) -> Vec<OperationResult> {
    let context = operations.context(OPERATION_TIMEOUT);
    match all.len() {
        0 => Vec::new(),
        1 => {
            let Some(kind) = all.pop().and_then(|operation| operation.operation) else { return Vec::new() };
            vec![operations.begin(&context, in_table(kind, table)).await]
        }
        count => {
            // A command may have more operations than fit into one batch.
            let config = &operations.node().config;
            let limits = (config.max_batch_operations, config.max_batch_bytes);
            let mut results = Vec::with_capacity(count);
            let mut read = 0;
            let mut all = all.into_iter();
            while !all.as_slice().is_empty() {
                let size = first_batch_len(all.as_slice(), limits);
                let mut batch_results = run_batch(operations, table, all.by_ref().take(size).collect()).await;
                let bytes: usize = batch_results.iter().map(read_value_bytes).sum();
                let fits = all.as_slice().is_empty() || hold((read + bytes).min(MAX_OPERATION_READ_BYTES));
                for result in &mut batch_results {
                    read += read_value_bytes(result);
                    if (!fits || read > MAX_OPERATION_READ_BYTES) && read_value_bytes(result) > 0 {
                        *result = read_limit_failure(read as u64).into();
                    }
                }
                results.extend(batch_results);
            }
            results
        }
    }
}

/// The number of operations that fit into the first batch. It is at least one.
fn first_batch_len(all: &[Operation], (max_operations, max_bytes): (usize, usize)) -> usize {
    let mut bytes = BATCH_OVERHEAD_BYTES;
    let fits = all.iter().take(max_operations).take_while(|operation| {
        bytes += operation.encoded_len() + OPERATION_OVERHEAD_BYTES;
        bytes <= max_bytes
    });
    fits.count().max(1)
}

async fn run_batch(operations: &Operations, table: &str, all: Vec<Operation>) -> Vec<OperationResult> {
    let context = operations.context(OPERATION_TIMEOUT);
    let count = all.len();
    let request = BatchRequest { table: table.to_owned(), operations: all, ..BatchRequest::default() };
    let failure = match BatchRequest::response(operations.begin(&context, request.into()).await) {
        Ok(batch) if batch.results.len() == count => return batch.results,
        Ok(_) => failure::mismatched_result(),
        Err(failure) => failure,
    };
    vec![failure.into(); count]
}

/// Whether an operation failed because its value did not fit into the batch's response.
fn is_over_read_limit(result: &OperationResult) -> bool {
    matches!(&result.result, Some(ResultKind::Failure(failure)) if is_read_limit_failure(failure))
}

/// The operation to repeat alone if its value did not fit into the batch's response. In that case
/// it had no effect.
fn separate_retry(kind: &OperationKind) -> Option<OperationKind> {
    match kind {
        OperationKind::Modify(modify) if modify.return_before => Some(kind.clone()),
        _ => read_key(kind).map(|key| GetRequest { key, ..GetRequest::default() }.into()),
    }
}

/// The length of the value in a result, read or returned by a write.
fn returned_value_bytes(result: &OperationResult) -> usize {
    match &result.result {
        Some(ResultKind::Modify(ModifyResponse { before: Some(item), .. })) => item.value.len(),
        _ => read_value_bytes(result),
    }
}

/// The length of the value that a read returned.
fn read_value_bytes(result: &OperationResult) -> usize {
    match &result.result {
        Some(ResultKind::Get(GetResponse { item: Some(item) })) => item.value.len(),
        _ => 0,
    }
}

/// The key, if the operation reads a whole value.
fn read_key(kind: &OperationKind) -> Option<Bytes> {
    match kind {
        OperationKind::Get(get) if !get.without_value => Some(get.key.clone()),
        _ => None,
    }
}

/// Sets the table of an operation.
pub fn in_table(mut kind: OperationKind, name: &str) -> OperationKind {
    name.clone_into(kind.table_mut());
    kind
}

#[cfg(test)]
mod tests {
    use proto::v1::PutRequest;

    use super::*;

    #[test]
    fn a_batch_respects_its_limits() {
        let put = |bytes: usize| {
            let value = vec![b'v'; bytes].into();
            Operation::from(PutRequest { value, ..PutRequest::default() })
        };
        let all = [put(400), put(400), put(400)];
        assert_eq!(first_batch_len(&all, (1_000, 2_000)), 3);
        assert_eq!(first_batch_len(&all, (2, 2_000)), 2);
        assert_eq!(first_batch_len(&all, (1_000, 1_200)), 2);
        assert_eq!(first_batch_len(&all, (1_000, 10)), 1, "a too large operation is sent alone and rejected");
    }
}
