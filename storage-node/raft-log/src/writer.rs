//! One thread writes the log of all groups, so that one sync serves all waiting writes.
//!
//! ```text
//! group ─┐
//! group ─┼─▶ queue ─▶ drain it ─▶ one batch ─▶ one sync ─▶ notify all waiting callers
//! group ─┘                    ▲                                               │
//!                             └───────────────────────────────────────────────┘
//! ```
//!
//! There are no timers: while one batch is synced, the next one fills.
//!
//! In a simulation, the writer is a task, and its disk has a simulated latency.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;
use std::{io, mem};

use parking_lot::{Condvar, Mutex};
use placement::ReplicaId;
use runtime::observability::causes::with_causes;
use runtime::observability::metrics::Histogram;
use runtime::seams::{clock, fatal, threads};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::engine::{LogEngine, Record};
use super::error::LogError;
use crate::type_config::LogId;

/// A batch takes no more records once it has this size, so that no sync takes too long.
const BATCH_BYTES: usize = 8 << 20;

/// Records that nothing waits for are written with the next record that must be synced, or when
/// there are this many.
const MAX_UNAWAITED_RECORDS: usize = 1024;

/// Called when a record is durable.
pub(crate) type SyncCallback = Box<dyn FnOnce() + Send>;
type PendingRecords = Vec<(Record, Option<SyncCallback>)>;

/// The queue of the writer.
///
/// Its size is limited where client writes are admitted, not here: a Raft record that is rejected
/// for lack of space would stop its group.
#[derive(Default)]
pub(crate) struct WriteQueue {
    state: Mutex<QueueState>,
    filled: Condvar,
    /// The same as `filled`, for a writer that is a task.
    filled_async: Notify,
}

#[derive(Default)]
struct QueueState {
    waiting: PendingRecords,
    /// One of the records must be synced soon, and the writer was notified.
    awaited: bool,
    closed: bool,
}

impl WriteQueue {
    /// Adds a record to the queue. `done` is called on the writer's thread and must not block.
    pub(crate) fn push(&self, record: Record, done: Option<SyncCallback>) -> Result<(), LogError> {
        let mut state = self.state.lock();
        if state.closed {
            return Err(LogError::Closed);
        }
        let is_awaited =
            done.is_some() || record.needs_sync() || state.waiting.len() >= MAX_UNAWAITED_RECORDS;
        state.waiting.push((record, done));
        let wake = is_awaited && !mem::replace(&mut state.awaited, true);
        drop(state);
        if wake {
            self.filled.notify_one();
            self.filled_async.notify_one();
        }
        Ok(())
    }

    /// Accepts no more records. Queued ones are still written.
    pub(crate) fn close(&self) {
        self.state.lock().closed = true;
        self.filled.notify_one();
        self.filled_async.notify_one();
    }

    /// Waits until a record must be synced, and takes the whole queue. `None`: the queue is closed
    /// and empty.
    fn take(&self, empty: PendingRecords) -> Option<PendingRecords> {
        let mut state = self.state.lock();
        while !state.awaited && !state.closed {
            self.filled.wait(&mut state);
        }
        state.awaited = false;
        let taken = mem::replace(&mut state.waiting, empty);
        (!taken.is_empty()).then_some(taken)
    }

    /// The same for a writer that is a task.
    async fn take_async(&self) -> Option<PendingRecords> {
        loop {
            {
                let mut state = self.state.lock();
                if mem::take(&mut state.awaited) || state.closed {
                    let taken = mem::take(&mut state.waiting);
                    return (!taken.is_empty()).then_some(taken);
                }
            }
            self.filled_async.notified().await;
        }
    }
}

/// The metrics of the writer since its start.
#[derive(Debug, Default)]
pub struct LogMetrics {
    fsync_seconds: Histogram,
    /// When the current write began.
    write_began: Mutex<Option<Instant>>,
    batches: AtomicU64,
    records: AtomicU64,
    bytes: AtomicU64,
}

impl LogMetrics {
    /// The number of syncs.
    pub(crate) fn fsyncs(&self) -> u64 {
        self.fsync_seconds.count()
    }

    /// The time to write and sync a batch. It is the minimum latency of each write.
    pub fn fsync_seconds(&self) -> &Histogram {
        &self.fsync_seconds
    }

    /// For how long the current batch is being written and synced. Zero: there is none.
    pub fn waiting_for_disk(&self) -> Duration {
        self.write_began.lock().map_or(Duration::ZERO, |began| began.elapsed())
    }

    /// The number of batches taken from the queue. A batch that need not be synced is written with
    /// a later one, so there are at least as many batches as syncs.
    pub(crate) fn batches(&self) -> u64 {
        self.batches.load(Ordering::Relaxed)
    }

    /// The number of records taken from the queue.
    pub(crate) fn records(&self) -> u64 {
        self.records.load(Ordering::Relaxed)
    }

    /// The approximate size of these records.
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }
}

/// Starts the writer. It ends when the queue is closed and all records are written. `after_batch`
/// runs on its thread after each batch.
pub(crate) fn start(
    queue: Arc<WriteQueue>,
    engine: Arc<dyn LogEngine>,
    metrics: Arc<LogMetrics>,
    after_batch: impl Fn() + Send + 'static,
) -> io::Result<JoinHandle<()>> {
    threads::spawn("log-writer", move || {
        let mut writer = Writer { engine, metrics, deferred: DeferredRecords::default() };
        let mut spare = Vec::new();
        while let Some(mut taken) = queue.take(mem::take(&mut spare)) {
            let mut operations = taken.drain(..);
            while writer.write_some(&mut operations) {
                after_batch();
            }
            drop(operations);
            spare = taken;
        }
        writer.finish();
    })
}

/// The latency of a simulated disk. It is called twice for each batch: before the data is written,
/// and before the callers are notified. A crash may happen during either delay.
pub(crate) type Pause = Box<dyn FnMut() -> Duration + Send>;

/// Starts the writer as a task, for simulations.
pub(crate) fn start_task(
    queue: Arc<WriteQueue>,
    engine: Arc<dyn LogEngine>,
    metrics: Arc<LogMetrics>,
    after_batch: impl Fn() + Send + 'static,
    mut pause: Pause,
) {
    tokio::spawn(fatal::stop_on_panic(async move {
        let mut writer = Writer { engine, metrics, deferred: DeferredRecords::default() };
        while let Some(taken) = queue.take_async().await {
            let mut operations = taken.into_iter();
            while let Some(batch) = writer.gather(&mut operations) {
                if let Some(records) = &batch.records {
                    tokio::time::sleep(pause()).await;
                    writer.write(records);
                    tokio::time::sleep(pause()).await;
                }
                batch.notify_waiters();
                after_batch();
            }
        }
        writer.finish();
    }));
}

/// The records that are written together.
struct Batch {
    /// `None` if nothing in the batch must be synced.
    records: Option<Vec<Record>>,
    waiters: Vec<SyncCallback>,
}

impl Batch {
    fn notify_waiters(self) {
        self.waiters.into_iter().for_each(|done| done());
    }
}

struct Writer {
    engine: Arc<dyn LogEngine>,
    metrics: Arc<LogMetrics>,
    deferred: DeferredRecords,
}

impl Writer {
    /// Writes the next batch of operations. Returns false if there are none.
    fn write_some(&mut self, operations: &mut impl Iterator<Item = (Record, Option<SyncCallback>)>) -> bool {
        let Some(batch) = self.gather(operations) else { return false };
        if let Some(records) = &batch.records {
            self.write(records);
        }
        batch.notify_waiters();
        true
    }

    /// The next batch of operations; `None` if there are none.
    fn gather(
        &mut self,
        operations: &mut impl Iterator<Item = (Record, Option<SyncCallback>)>,
    ) -> Option<Batch> {
        let mut records = Vec::new();
        let mut waiters = Vec::new();
        let mut bytes = 0;
        let mut taken = 0;
        let mut needs_sync = false;
        for (record, done) in operations {
            bytes += record.size();
            taken += 1;
            needs_sync |= record.needs_sync();
            waiters.extend(done);
            match record {
                // Only the last commit position counts, and its order among other records does not
                // matter.
                Record::Committed { replica, log_id } => {
                    self.deferred.committed.insert(replica, log_id);
                }
                record => records.push(record),
            }
            if bytes >= BATCH_BYTES {
                break;
            }
        }
        if taken == 0 {
            return None;
        }
        self.metrics.batches.fetch_add(1, Ordering::Relaxed);
        self.metrics.records.fetch_add(taken, Ordering::Relaxed);
        self.metrics.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        let records = if needs_sync {
            let mut batch = self.deferred.take();
            batch.append(&mut records);
            Some(batch)
        } else {
            self.deferred.keep_purges(records);
            None
        };
        Some(Batch { records, waiters })
    }

    /// Writes the deferred records.
    fn finish(&mut self) {
        let batch = self.deferred.take();
        if !batch.is_empty() {
            self.write(&batch);
        }
    }

    fn write(&self, batch: &[Record]) {
        // After a failed sync, the system may have dropped the data that it could not write, and a
        // second sync would succeed without them. So nothing is retried: the next start reads what
        // is really on disk.
        let began = clock::now();
        *self.metrics.write_began.lock() = Some(began);
        if let Err(error) = self.engine.write(batch) {
            fatal::stop("the log could not be written", &with_causes(&error));
        }
        *self.metrics.write_began.lock() = None;
        self.metrics.fsync_seconds.record(began.elapsed());
    }
}

/// Records that need no sync, deferred until the next batch that is synced.
///
/// They are not written on their own, because recovery relies on each batch being synced before the
/// next one begins (see `wal`). Their number is limited by the number of replicas.
#[derive(Default)]
struct DeferredRecords {
    committed: BTreeMap<ReplicaId, Option<LogId>>,
    purged: BTreeMap<ReplicaId, LogId>,
}

impl DeferredRecords {
    /// Keeps the purges of a batch without a sync. It has no other records to write.
    fn keep_purges(&mut self, records: Vec<Record>) {
        for record in records {
            if let Record::Purge { replica, log_id } = record {
                self.purged.insert(replica, log_id);
            }
        }
    }

    /// The deferred records. They are older than the records of the batch, so they go first.
    fn take(&mut self) -> Vec<Record> {
        let purged = mem::take(&mut self.purged).into_iter();
        let committed = mem::take(&mut self.committed).into_iter();
        purged
            .map(|(replica, log_id)| Record::Purge { replica, log_id })
            .chain(committed.map(|(replica, log_id)| Record::Committed { replica, log_id }))
            .collect()
    }
}
