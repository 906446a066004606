//! Batches: many operations in few requests.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use proto::MAX_READ_BYTES;
use proto::failure::mismatched_result;
use proto::v1::{self, BatchRequest, Limit};

use self::progress::Progress;
use crate::attempts::{Attempts, Target, attempt_once, unary};
use crate::client::Client;
use crate::core::kv_client;
use crate::error::Error;
use crate::operation::{Operation, OperationResult};
use crate::retry::{AttemptFailure, Effect};

mod progress;

/// The maximum number of operations in one request: the server's limit for a batch.
const MAX_OPERATIONS: usize = 1000;
/// The maximum size of one request. It is well below the server's limit for a batch, so that one
/// request does not delay the others on its connection for long.
const MAX_BYTES: usize = 4 * 1024 * 1024;
/// The number of requests of one batch that are in flight at the same time.
const MAX_CONCURRENT_REQUESTS: usize = 16;

/// One request of a batch: operations for one partition, with their indexes in the batch.
#[derive(Debug, Default)]
struct RequestPart {
    indexes: Vec<usize>,
    operations: Vec<Operation>,
    bytes: usize,
}

/// Runs a non-atomic batch. See [`crate::Table::batch`].
pub(crate) async fn independent(
    client: &Client,
    table: &Arc<str>,
    operations: Vec<Operation>,
    deadline: Duration,
) -> Vec<Result<OperationResult, Error>> {
    let total = operations.len();
    if let Err(error) = operations.iter().try_for_each(Operation::check) {
        return vec![Err(error); total];
    }
    let map = client.shared().map();
    // Requests for one partition run in sequence, so that operations on one key keep their order.
    // Partitions run in parallel.
    let queues = split(operations, |key| map.partition_of(table, key));
    let work = futures::stream::iter(queues).map(|parts| async move {
        let mut done = Vec::new();
        for part in parts {
            let results = run_request_and_missing_reads(client, table, &part.operations, deadline).await;
            done.extend(part.indexes.into_iter().zip(results));
        }
        done
    });
    let mut results: Vec<Option<Result<OperationResult, Error>>> = vec![None; total];
    let mut finished = work.buffer_unordered(MAX_CONCURRENT_REQUESTS);
    while let Some(done) = finished.next().await {
        for (index, result) in done {
            if let Some(slot) = results.get_mut(index) {
                *slot = Some(result);
            }
        }
    }
    let missing = || Err(Error::from_failure(&mismatched_result()));
    results.into_iter().map(|result| result.unwrap_or_else(missing)).collect()
}

/// Runs an atomic batch. See [`crate::Table::batch_atomic`].
pub(crate) async fn atomic(
    client: &Client,
    table: &Arc<str>,
    operations: Vec<Operation>,
    deadline: Duration,
) -> Result<Vec<OperationResult>, Error> {
    operations.iter().try_for_each(Operation::check)?;
    if operations.iter().any(Operation::is_transaction) {
        let why = "an atomic batch cannot contain an add with a TTL: use a transaction";
        return Err(Error::InvalidArgument(why.into()));
    }
    let attempts = Attempts::new(client, target(table, &operations), effect(&operations), deadline);
    let answer = unary(attempts, |attempt| {
        let operations = operations.iter().map(|operation| operation.to_wire("", None)).collect();
        let message = request(table, operations, true, attempt.sequence.clone());
        async move { kv_client(attempt.channel.clone()).batch(attempt.request(message)).await }
    })
    .await?;
    let results = operations
        .iter()
        .zip(answer.results)
        .map(|(operation, result)| operation.result(result).map_err(|failure| Error::from_failure(&failure)));
    results.collect()
}

/// Runs one request until each operation has a result. Values that did not fit into a response are
/// read with further requests.
async fn run_request_and_missing_reads(
    client: &Client,
    table: &Arc<str>,
    operations: &[Operation],
    deadline: Duration,
) -> Vec<Result<OperationResult, Error>> {
    let mut results = run_request(client, table, operations, deadline).await;
    // A key that this batch also writes cannot be read again: the read would see the later write.
    let written: HashSet<&Bytes> =
        operations.iter().filter(|operation| operation.is_write()).map(Operation::key).collect();
    loop {
        let missing: Vec<(usize, Operation)> = operations
            .iter()
            .zip(&results)
            .enumerate()
            .filter(|(_, (operation, result))| {
                did_not_fit(result) && !operation.is_write() && !written.contains(operation.key())
            })
            .map(|(index, (operation, _))| (index, operation.clone()))
            .collect();
        let (positions, operations_left): (Vec<usize>, Vec<Operation>) = missing.into_iter().unzip();
        if operations_left.is_empty() {
            return results;
        }
        let new_results = run_request(client, table, &operations_left, deadline).await;
        let some_arrived = new_results.iter().any(|new_result| !did_not_fit(new_result));
        for (index, new_result) in positions.into_iter().zip(new_results) {
            if let Some(result) = results.get_mut(index) {
                *result = new_result;
            }
        }
        if !some_arrived {
            return results;
        }
    }
}

/// Whether a value is missing only because the other values of its request filled the response.
fn did_not_fit(result: &Result<OperationResult, Error>) -> bool {
    matches!(result, Err(Error::OverLimit { what: Limit::ReadBytes, .. }))
}

/// Runs one request until each operation has a result.
async fn run_request(
    client: &Client,
    table: &Arc<str>,
    operations: &[Operation],
    deadline: Duration,
) -> Vec<Result<OperationResult, Error>> {
    let mut attempts =
        Attempts::of_batch(client, target(table, operations), effect(operations), deadline, operations.len());
    let mut progress = Progress::new(operations);
    loop {
        let attempt = match attempts.next() {
            Ok(attempt) => attempt,
            Err(error) => return progress.finish_with(&error),
        };
        let send = |attempt: crate::attempts::Attempt| {
            let message = request(table, progress.to_wire(), false, attempt.sequence.clone());
            async move { kv_client(attempt.channel.clone()).batch(attempt.request(message)).await }
        };
        let failure = match attempt_once(attempt, &send).await {
            Ok(response) if response.results.len() != operations.len() => {
                AttemptFailure::Rejected(mismatched_result())
            }
            Ok(response) => match progress.record(response.results) {
                None => {
                    attempts.succeeded();
                    return progress.finish();
                }
                Some(failure) => AttemptFailure::Rejected(failure),
            },
            Err(failure) => {
                if failure.is_ambiguous() {
                    progress.mark_ambiguous();
                }
                failure
            }
        };
        if let Err(error) = attempts.after_failure(&failure).await {
            return progress.finish_with(&error);
        }
    }
}

fn effect(operations: &[Operation]) -> Effect {
    if operations.iter().any(Operation::is_write) { Effect::Sequenced } else { Effect::ReadOnly }
}

fn target(table: &Arc<str>, operations: &[Operation]) -> Target {
    match operations.first() {
        Some(first) => Target::Key { table: Arc::clone(table), key: first.key().clone() },
        None => Target::Any,
    }
}

fn request(
    table: &str,
    operations: Vec<v1::Operation>,
    atomic: bool,
    sequence: Option<v1::Sequence>,
) -> BatchRequest {
    BatchRequest {
        table: table.to_owned(),
        operations,
        atomic,
        max_read_bytes: MAX_READ_BYTES,
        sequence,
        request_id: String::new(),
    }
}

/// Splits a list into requests, grouped by partition. Without a partition map everything is one
/// group, and the node that receives it distributes the operations.
fn split(operations: Vec<Operation>, partition_of: impl Fn(&Bytes) -> Option<u64>) -> Vec<Vec<RequestPart>> {
    let mut groups: HashMap<Option<u64>, Vec<RequestPart>> = HashMap::new();
    for (index, operation) in operations.into_iter().enumerate() {
        let parts = groups.entry(partition_of(operation.key())).or_default();
        let size = operation.size();
        let has_room = parts
            .last()
            .is_some_and(|part| part.operations.len() < MAX_OPERATIONS && part.bytes + size <= MAX_BYTES);
        if !has_room {
            parts.push(RequestPart::default());
        }
        if let Some(part) = parts.last_mut() {
            part.indexes.push(index);
            part.operations.push(operation);
            part.bytes += size;
        }
    }
    groups.into_values().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_of_any_length_is_split_into_requests_within_the_limits() {
        let large = vec![b'v'; MAX_BYTES / 2];
        let mut operations: Vec<_> = (0..2500).map(|n| Operation::get(format!("k{n}"))).collect();
        operations
            .extend((0..3).map(|_| Operation::put("large", large.clone(), crate::PutOptions::default())));
        let groups = split(operations, |key| Some(u64::from(key.len() % 2 == 0)));
        assert_eq!(groups.len(), 2);
        let parts: Vec<_> = groups.into_iter().flatten().collect();
        assert!(parts.iter().all(|part| part.operations.len() <= MAX_OPERATIONS && part.bytes <= MAX_BYTES));
        let mut positions: Vec<_> = parts.iter().flat_map(|part| part.indexes.clone()).collect();
        positions.sort_unstable();
        assert_eq!(positions, (0..2503).collect::<Vec<_>>());
    }

    #[test]
    fn a_value_larger_than_the_request_limit_gets_its_own_request() {
        let value = vec![0; 2 * MAX_BYTES];
        let groups = split(vec![Operation::put("k", value, crate::PutOptions::default())], |_| None);
        assert_eq!(groups.into_iter().flatten().count(), 1);
    }
}
