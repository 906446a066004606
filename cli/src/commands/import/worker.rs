//! Workers that write the items. Each has its own slot range, so that the writes of one key stay in
//! the order of the file, and partitions are written in parallel.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use placement::Slot;
use proto::v1::Limit;
use tokio::sync::{OwnedSemaphorePermit, mpsc, watch};
use trilith_client::{Error, Operation, OperationResult, Table};

use super::collection::{PartWrite, remove_incomplete};
use super::tracker::{Counts, ImportError, Tracker};
use crate::item_file::{Position, show_key};
use crate::output::note;

/// A chunk is sent when it exceeds this or [`CHUNK_BYTES`]. This is what a node puts into one Raft
/// log entry.
pub const CHUNK_ITEMS: usize = 1000;
/// See [`CHUNK_ITEMS`].
pub const CHUNK_BYTES: usize = 512 << 10;
/// A worker writes this many collections at once.
const CONCURRENT_PARTS: usize = 16;
/// How long an import that stops tries to remove an incomplete collection.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(5);

/// Items that are sent together.
#[derive(Debug)]
pub struct Chunk {
    /// The number of the chunk in the tracker.
    pub number: u64,
    /// The position of each operation in the file.
    pub positions: Vec<Position>,
    pub operations: Vec<Operation>,
    /// Parts of different collections. They are written after the operations.
    pub parts: Vec<PartWrite>,
    /// The permits for its size, released when the chunk is dropped.
    pub permits: Option<OwnedSemaphorePermit>,
}

/// Writes the chunks of a slot range one after the other.
#[derive(Debug)]
pub struct Worker {
    /// The table to write to.
    pub table: Table,
    /// Receives the results.
    pub tracker: Arc<Tracker>,
    /// Set to true to stop all workers.
    pub stop: watch::Sender<bool>,
    /// Whether items that the table rejects are skipped.
    pub skip_bad: bool,
}

/// The collections of a worker whose last part has not been handled.
#[derive(Debug, Default)]
struct OpenKeys {
    /// Some of their parts may be in the table.
    incomplete: HashSet<Bytes>,
    /// Their further parts are not written.
    skipped: HashSet<Bytes>,
}

/// The results of a chunk.
#[derive(Debug, Default)]
struct ChunkResult {
    counts: Counts,
    /// The position of the first item that is not acknowledged.
    left: Option<Position>,
}

impl ChunkResult {
    fn leave(&mut self, position: Position) {
        self.left = Some(self.left.map_or(position, |left| left.min(position)));
    }
}

/// The index of the worker for a key.
pub fn worker_of(key: &[u8], workers: usize) -> usize {
    usize::from(Slot::of_key(key).number()) * workers / usize::from(Slot::COUNT)
}

impl Worker {
    /// Writes chunks until the queue is closed or the import is stopped.
    pub async fn run(self, mut chunks: mpsc::Receiver<Chunk>) {
        let mut stopped = self.stop.subscribe();
        let mut open = OpenKeys::default();
        loop {
            let chunk = tokio::select! {
                biased;
                () = async { drop(stopped.wait_for(|stop| *stop).await) } => break,
                chunk = chunks.recv() => chunk,
            };
            let Some(chunk) = chunk else { break };
            self.send(chunk, &mut open).await;
        }
        let table = self.table.clone().with_deadline(REMOVAL_TIMEOUT);
        for key in open.incomplete {
            if let Err(error) = remove_incomplete(&table, key.clone()).await {
                note(format_args!(
                    "the key {} may be incomplete until it is imported: {error}",
                    show_key(&key)
                ));
            }
        }
    }

    /// Writes operations. Those that found the cluster busy wait further, as long as other chunks are written.
    async fn write(&self, operations: &[Operation]) -> Vec<Result<OperationResult, Error>> {
        let is_busy = |result: &Result<_, _>| matches!(result, Err(Error::Unavailable(_)));
        let mut written = self.tracker.counts().acknowledged();
        let mut results = self.table.batch(operations.to_vec()).await;
        while results.iter().any(is_busy)
            && !*self.stop.borrow()
            && std::mem::replace(&mut written, self.tracker.counts().acknowledged()) < written
        {
            let busy = operations.iter().zip(&results).filter(|(_, result)| is_busy(result));
            let retried =
                self.table.batch(busy.map(|(operation, _)| operation.clone()).collect::<Vec<_>>()).await;
            results
                .iter_mut()
                .filter(|result| is_busy(result))
                .zip(retried)
                .for_each(|(old, new)| *old = new);
        }
        results
    }

    async fn send(&self, chunk: Chunk, open: &mut OpenKeys) {
        let Chunk { number, positions, operations, parts, permits: room } = chunk;
        let mut total = ChunkResult::default();
        if !operations.is_empty() {
            self.send_operations(&positions, &operations, &mut total).await;
        }
        self.send_parts(parts, open, &mut total).await;
        self.tracker.close_chunk(number, total.counts, total.left);
        drop(room);
    }

    async fn send_operations(
        &self,
        positions: &[Position],
        operations: &[Operation],
        total: &mut ChunkResult,
    ) {
        let mut results = self.write(operations).await;
        // If the batch as a whole exceeds a limit, every operation in it is rejected. Retry only
        // these one by one. Other errors concern a single item, and a retry would reorder the
        // writes of a key.
        if operations.len() > 1 {
            for (operation, result) in operations.iter().zip(&mut results) {
                if exceeds_batch_limit(result) {
                    let alone = self.table.batch(vec![operation.clone()]).await.pop();
                    *result = alone.unwrap_or_else(|| Err(Error::Internal("no result".into())));
                }
            }
        }
        for ((position, operation), result) in positions.iter().zip(operations).zip(results) {
            match result {
                Ok(OperationResult::Put(put)) if !put.applied => total.counts.present += 1,
                Ok(_) => {
                    total.counts.imported += 1;
                    total.counts.bytes += bytes_of(operation);
                }
                Err(error) => self.record_error(*position, operation.key(), error, total),
            }
        }
    }

    async fn send_parts(&self, mut parts: Vec<PartWrite>, open: &mut OpenKeys, total: &mut ChunkResult) {
        parts.retain(|part| match part.has_more {
            true => !open.skipped.contains(&part.key),
            false => !open.skipped.remove(&part.key),
        });
        let writes: Vec<_> = parts.into_iter().map(|part| self.write_part(part)).collect();
        let mut writes = futures::stream::iter(writes).buffer_unordered(CONCURRENT_PARTS);
        while let Some((part, result)) = writes.next().await {
            let PartWrite { position, key, is_first, has_more, bytes, .. } = part;
            match result {
                None => total.leave(position),
                Some(Ok(true)) if has_more => {
                    total.counts.bytes += bytes;
                    open.incomplete.insert(key);
                }
                Some(Ok(true)) => {
                    total.counts.imported += 1;
                    total.counts.bytes += bytes;
                    open.incomplete.remove(&key);
                }
                Some(Ok(false)) => {
                    total.counts.present += 1;
                    open.skipped.extend(has_more.then_some(key));
                }
                Some(Err(error)) => {
                    if is_first && has_more && matches!(error, Error::OutcomeUnknown(_)) {
                        open.incomplete.insert(key.clone());
                    }
                    self.record_error(position, &key, error, total);
                    open.skipped.extend(has_more.then_some(key));
                }
            }
        }
    }

    /// Writes a part, with the same retries as [`Self::write`]. It has no result if the import has been stopped.
    async fn write_part(&self, part: PartWrite) -> (PartWrite, Option<Result<bool, Error>>) {
        let mut result = None;
        while !*self.stop.borrow() {
            let before = self.tracker.counts();
            result = Some(part.send(&self.table).await);
            if !matches!(result, Some(Err(Error::Unavailable(_)))) || self.tracker.counts() == before {
                break;
            }
        }
        // The parts of a skipped collection must be gone before the checkpoint passes it.
        if matches!(&result, Some(Err(error)) if is_rejection(error))
            && let Err(error) = remove_incomplete(&self.table, part.key.clone()).await
            && !is_rejection(&error)
        {
            result = Some(Err(error));
        }
        (part, result)
    }

    /// Skips an item that could not be written, or stops the import.
    fn record_error(&self, position: Position, key: &[u8], error: Error, total: &mut ChunkResult) {
        let name = || self.tracker.item_name(position, key);
        let failure = match is_rejection(&error) {
            true if self.skip_bad => {
                note(format_args!("skipped {}: {error}", name()));
                total.counts.skipped += 1;
                return;
            }
            false if !matches!(error, Error::Command { .. }) => ImportError::Cluster(error),
            _ => ImportError::Item(name(), error),
        };
        total.counts.unknown += u64::from(failure.is_unknown());
        total.leave(position);
        self.tracker.fail(position, failure);
        self.stop.send_replace(true);
    }
}

/// The size of key and value.
fn bytes_of(operation: &Operation) -> u64 {
    match operation {
        Operation::Put { key, value, .. } => (key.len() + value.len()) as u64,
        _ => 0,
    }
}

fn exceeds_batch_limit(result: &Result<OperationResult, Error>) -> bool {
    matches!(
        result,
        Err(Error::OverLimit { what: Limit::BatchBytes | Limit::BatchOperations | Limit::RequestBytes, .. })
    )
}

/// Whether the item itself is invalid, so that a retry cannot succeed.
fn is_rejection(error: &Error) -> bool {
    matches!(
        error,
        Error::OverLimit { .. }
            | Error::InvalidArgument(_)
            | Error::Unsuitable(_)
            | Error::WrongType(_)
            | Error::UniqueViolation { .. }
    ) || matches!(error, Error::Command { code, .. } if code == "ERR")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_spread_over_all_workers_by_tag() {
        let mut used = [0; 16];
        for n in 0..10_000 {
            used[worker_of(format!("key-{n}").as_bytes(), 16)] += 1;
        }
        assert!(used.iter().all(|count| *count > 400), "{used:?}");
        assert_eq!(worker_of(b"{tag}a", 16), worker_of(b"{tag}b", 16));
    }
}
