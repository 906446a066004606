//! Workers that write the items. Each has its own slot range, so that the writes of one key stay in
//! the order of the file, and partitions are written in parallel.

use std::sync::Arc;

use placement::Slot;
use tokio::sync::{OwnedSemaphorePermit, mpsc, watch};
use trilith_client::{Error, Operation, OperationResult, Table};

use super::tracker::{Counts, ImportError, Tracker};
use crate::item_file::Position;
use crate::output::note;

/// A chunk is sent when it exceeds this or [`CHUNK_BYTES`]. This is what a node puts into one Raft
/// log entry.
pub const CHUNK_ITEMS: usize = 1000;
/// See [`CHUNK_ITEMS`].
pub const CHUNK_BYTES: usize = 512 << 10;

/// Items that are sent together.
#[derive(Debug)]
pub struct Chunk {
    /// The number of the chunk in the tracker.
    pub number: u64,
    /// The position of each operation in the file.
    pub places: Vec<Position>,
    pub operations: Vec<Operation>,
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

/// The index of the worker for a key.
pub fn worker_of(key: &[u8], workers: usize) -> usize {
    usize::from(Slot::of_key(key).number()) * workers / usize::from(Slot::COUNT)
}

impl Worker {
    /// Writes chunks until the queue is closed or the import is stopped.
    pub async fn run(self, mut chunks: mpsc::Receiver<Chunk>) {
        let mut stopped = self.stop.subscribe();
        loop {
            let chunk = tokio::select! {
                biased;
                () = async { drop(stopped.wait_for(|stop| *stop).await) } => return,
                chunk = chunks.recv() => chunk,
            };
            let Some(chunk) = chunk else { return };
            self.send(chunk).await;
        }
    }

    /// Writes operations. Those that found the cluster busy wait further, as long as other chunks are written.
    async fn write(&self, operations: &[Operation]) -> Vec<Result<OperationResult, Error>> {
        let is_busy = |result: &Result<_, _>| matches!(result, Err(Error::Unavailable(_)));
        let mut written = self.tracker.counts().acknowledged();
        let mut results = self.table.batch(operations.to_vec()).await.results;
        while results.iter().any(is_busy)
            && !*self.stop.borrow()
            && std::mem::replace(&mut written, self.tracker.counts().acknowledged()) < written
        {
            let busy = operations.iter().zip(&results).filter(|(_, result)| is_busy(result));
            let retried = self
                .table
                .batch(busy.map(|(operation, _)| operation.clone()).collect::<Vec<_>>())
                .await
                .results;
            results
                .iter_mut()
                .filter(|result| is_busy(result))
                .zip(retried)
                .for_each(|(old, new)| *old = new);
        }
        results
    }

    async fn send(&self, chunk: Chunk) {
        let Chunk { number, places, operations, permits: room } = chunk;
        let mut results = self.write(&operations).await;
        // If the batch as a whole exceeds a limit, every operation in it is rejected. Retry only
        // these one by one. Other errors concern a single item, and a retry would reorder the
        // writes of a key.
        if operations.len() > 1 {
            for (operation, result) in operations.iter().zip(&mut results) {
                if exceeds_batch_limit(result) {
                    let alone = self.table.batch(vec![operation.clone()]).await.results.pop();
                    *result = alone.unwrap_or_else(|| Err(Error::Internal("no result".to_owned())));
                }
            }
        }
        let (mut counts, mut left) = (Counts::default(), None);
        for ((place, operation), result) in places.iter().zip(&operations).zip(results) {
            match result {
                Ok(OperationResult::Put(put)) if !put.applied => counts.present += 1,
                Ok(_) => {
                    counts.imported += 1;
                    counts.bytes += bytes_of(operation);
                }
                Err(error) => {
                    let name = || self.tracker.item_name(*place, operation.key());
                    let failure = match is_rejection(&error) {
                        true if self.skip_bad => {
                            note(format_args!("skipped {}: {error}", name()));
                            counts.skipped += 1;
                            continue;
                        }
                        true => ImportError::Item(name(), error),
                        false => ImportError::Cluster(error),
                    };
                    counts.unknown += u64::from(failure.is_unknown());
                    left.get_or_insert(*place);
                    self.tracker.fail(*place, failure);
                }
            }
        }
        let failed = left.is_some();
        self.tracker.close_chunk(number, counts, left);
        if failed {
            self.stop.send_replace(true);
        }
        drop(room);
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
    let limits = ["size of the batch in bytes", "number of operations"];
    matches!(result, Err(Error::OverLimit { what, .. }) if limits.contains(&what.as_str()))
}

/// Whether the item itself is invalid, so that a retry cannot succeed.
fn is_rejection(error: &Error) -> bool {
    matches!(
        error,
        Error::OverLimit { .. }
            | Error::InvalidArgument(_)
            | Error::Unsuitable(_)
            | Error::UniqueViolation { .. }
    )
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
