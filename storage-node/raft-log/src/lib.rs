//! The Raft log of all groups of a node, written by one thread.
//!
//! ```text
//! log_store ─▶ replica (positions, cache) ─▶ writer ─▶ engine ─▶ segments ─▶ rocks │ memory
//!                    └──────── reads of older entries ────▲
//! ```
//!
//! Start reading in [`writer`]: it explains batches, and why every write is synced. Then read
//! [`segments`], where nearly all entries stay until they are purged. `keys` defines the layout of
//! the database, and `wal` checks the database's files before it is opened.
//!
//! A replica exists as long as it has a record. It is destroyed in three steps. First, the record
//! is marked and synced ([`Log::begin_destroy`]). Then the caller deletes the replica's data and
//! flushes. Last, its log and its record are deleted in one synced batch ([`Log::finish_destroy`]).
//! After a restart, the node continues with all marked replicas.

mod async_runtime;
mod cache;
pub mod engine;
pub mod entry;
pub mod error;
pub mod keys;
pub mod log_store;
pub mod memory;
mod replica;
pub mod rocks;
pub mod segments;
pub mod type_config;
pub mod wal;
mod watched;
mod writer;

#[cfg(test)]
mod crash_tests;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Weak};
use std::thread::JoinHandle;

use cache::CacheBudget;
use encryption::Cipher;
use engine::{LogEngine, Record, ReplicaRecord, ReplicaState};
use error::LogError;
use memory::MemoryEngine;
use parking_lot::Mutex;
use placement::{PartitionId, ReplicaId};
use replica::ReplicaLog;
use runtime::observability::metrics::Registry;
use runtime::seams::threads;
use segments::Segments;
use storage::damage::Damage;
use tokio::sync::oneshot;
use watched::WatchedEngine;
use writer::{LogMetrics, Pause, WriteQueue};

/// The memory limits and the encryption of the log.
#[derive(Debug, Clone)]
pub struct LogOptions {
    /// The size of one of up to four buffers. Entries that are purged before two buffers are full
    /// are written only once.
    pub buffer_bytes: usize,
    /// Limit on the Raft entry cache of one replica.
    pub cache_bytes_per_replica: usize,
    /// Limit on the Raft entry caches of all replicas together.
    pub cache_bytes: usize,
    /// Encrypts all files.
    pub cipher: Option<Cipher>,
    /// Records damage that is found after the log was opened.
    pub damage: Arc<Damage>,
    /// A missing log is damage, and is not created.
    pub must_exist: bool,
}

/// Enough for a replica's own Raft group, which reads recent entries back, and for followers that
/// are slightly behind. Followers that are further behind read from disk.
const CACHE_BYTES_PER_REPLICA: usize = 4 << 20;
/// Even a small total must be enough for this many busy replicas.
const BUSY_REPLICAS: usize = 8;

impl LogOptions {
    /// Options with this buffer size, and with this much cache for all replicas.
    pub fn of(buffer_bytes: usize, cache_bytes: usize) -> Self {
        let cache_bytes_per_replica = CACHE_BYTES_PER_REPLICA.min(cache_bytes / BUSY_REPLICAS);
        Self {
            buffer_bytes,
            cache_bytes_per_replica,
            cache_bytes,
            cipher: None,
            damage: Arc::default(),
            must_exist: false,
        }
    }
}

impl Default for LogOptions {
    fn default() -> Self {
        Self::of(64 << 20, 256 << 20)
    }
}

/// The log of all groups of a node.
pub struct Log {
    engine: Arc<dyn LogEngine>,
    queue: Arc<WriteQueue>,
    /// `None` in a simulation, where the writer is a task.
    writer: Mutex<Option<JoinHandle<()>>>,
    metrics: Arc<LogMetrics>,
    records: Mutex<BTreeMap<ReplicaId, ReplicaRecord>>,
    open: Arc<OpenReplicas>,
    cache_bytes_per_replica: usize,
}

impl Log {
    /// Opens the log in its own folder, or creates it. This reads and checks what the last run
    /// left, so it blocks for a while.
    pub fn open(path: &Path, options: &LogOptions) -> Result<Arc<Self>, LogError> {
        let open = if options.must_exist { Segments::reopen } else { Segments::open };
        let segments = open(path, options.buffer_bytes, options.cipher.as_ref())?;
        Self::with_engine(Arc::new(segments), options)
    }

    pub fn in_memory() -> Result<Arc<Self>, LogError> {
        Self::with_engine(Arc::new(MemoryEngine::default()), &LogOptions::default())
    }

    /// A log on an existing engine.
    pub fn with_engine(engine: Arc<dyn LogEngine>, options: &LogOptions) -> Result<Arc<Self>, LogError> {
        Self::start(engine, options, None)
    }

    /// A log for a simulation: the writer is a task, and the disk has a simulated latency.
    pub fn simulated(
        engine: Arc<dyn LogEngine>,
        options: &LogOptions,
        pause: Pause,
    ) -> Result<Arc<Self>, LogError> {
        Self::start(engine, options, Some(pause))
    }

    fn start(
        engine: Arc<dyn LogEngine>,
        options: &LogOptions,
        simulated: Option<Pause>,
    ) -> Result<Arc<Self>, LogError> {
        let records = engine.replica_records()?.into_iter().map(|record| (record.replica, record)).collect();
        let engine: Arc<dyn LogEngine> =
            Arc::new(WatchedEngine { engine, damage: Arc::clone(&options.damage) });
        let budget = Arc::new(CacheBudget::new(options.cache_bytes));
        let open = Arc::new(OpenReplicas { replicas: Mutex::default(), budget });
        let queue = Arc::new(WriteQueue::default());
        let metrics = Arc::new(LogMetrics::default());
        let after_batch = {
            let open = open.clone();
            move || open.keep_within_budget()
        };
        let writer_queue = queue.clone();
        let writer_engine = engine.clone();
        let writer_metrics = metrics.clone();
        let writer = match simulated {
            None => Some(
                writer::start(writer_queue, writer_engine, writer_metrics, after_batch)
                    .map_err(LogError::Thread)?,
            ),
            Some(pause) => {
                writer::start_task(writer_queue, writer_engine, writer_metrics, after_batch, pause);
                None
            }
        };
        Ok(Arc::new(Self {
            engine,
            queue,
            writer: Mutex::new(writer),
            metrics,
            records: Mutex::new(records),
            open,
            cache_bytes_per_replica: options.cache_bytes_per_replica,
        }))
    }

    /// The log of a replica, which must be alive and belong to this group. Repeated calls return
    /// the same log. This reads a few records, so it may block briefly.
    pub fn replica(&self, group: PartitionId, replica: ReplicaId) -> Result<Arc<ReplicaLog>, LogError> {
        // Locked to the end, so that the replica is not destroyed meanwhile.
        let records = self.records.lock();
        let record = records.get(&replica).ok_or(LogError::UnknownReplica { replica })?;
        if record.group != group {
            return Err(LogError::WrongGroup { replica, recorded: record.group, asked: group });
        }
        if record.state == ReplicaState::Destroying {
            return Err(LogError::WrongState { replica, state: "being destroyed" });
        }
        let mut open = self.open.replicas.lock();
        if let Some(log) = open.get(&replica).and_then(Weak::upgrade) {
            return Ok(log);
        }
        let engine = self.engine.clone();
        let queue = self.queue.clone();
        let budget = self.open.budget.clone();
        let log = ReplicaLog::open(replica, engine, queue, self.cache_bytes_per_replica, budget)?;
        let log = Arc::new(log);
        open.insert(replica, Arc::downgrade(&log));
        Ok(log)
    }

    /// The records of all replicas on this node, ordered by id. This includes replicas that are
    /// being destroyed.
    pub fn replica_records(&self) -> Vec<ReplicaRecord> {
        self.records.lock().values().cloned().collect()
    }

    pub fn replica_record(&self, replica: ReplicaId) -> Result<ReplicaRecord, LogError> {
        self.records.lock().get(&replica).cloned().ok_or(LogError::UnknownReplica { replica })
    }

    /// Stores the record of a new replica, or changes its bootstrap data. Returns when that is
    /// durable. A replica that is being destroyed stays in that state.
    pub async fn put_replica_record(&self, record: ReplicaRecord) -> Result<(), LogError> {
        self.change_record(record.replica, |old| match old {
            Some(ReplicaRecord { replica, group, .. }) if *group != record.group => {
                Err(LogError::WrongGroup { replica: *replica, recorded: *group, asked: record.group })
            }
            Some(ReplicaRecord { replica, state: ReplicaState::Destroying, .. })
                if record.state != ReplicaState::Destroying =>
            {
                Err(LogError::WrongState { replica: *replica, state: "being destroyed" })
            }
            _ => Ok(Some(record)),
        })
        .await
    }

    /// Marks a replica as being destroyed. Returns when that is durable. The replica's group must
    /// have been stopped.
    pub async fn begin_destroy(&self, replica: ReplicaId) -> Result<(), LogError> {
        self.change_record(replica, |old| {
            let record = old.ok_or(LogError::UnknownReplica { replica })?;
            Ok(Some(ReplicaRecord { state: ReplicaState::Destroying, ..record.clone() }))
        })
        .await
    }

    /// Deletes the log and the record of a marked replica. Returns when that is durable. The
    /// replica's data must have been deleted and flushed before.
    pub async fn finish_destroy(&self, replica: ReplicaId) -> Result<(), LogError> {
        self.change_record(replica, |old| match old {
            None => Err(LogError::UnknownReplica { replica }),
            Some(record) if record.state != ReplicaState::Destroying => {
                Err(LogError::WrongState { replica, state: "alive: mark it as being destroyed first" })
            }
            Some(_) => Ok(None),
        })
        .await
    }

    /// Frees the disk space of purged entries, if that may be much.
    pub async fn free_space(&self) -> Result<(), LogError> {
        if !self.engine.may_free_space() {
            return Ok(());
        }
        // A purge is written with the next record that must be synced. It may take long until there
        // is one, so this stores any record again.
        let any = self.records.lock().keys().next().copied();
        if let Some(replica) = any {
            let same = |record: Option<&ReplicaRecord>| match record {
                Some(record) => Ok(Some(record.clone())),
                None => Err(LogError::UnknownReplica { replica }),
            };
            match self.change_record(replica, same).await {
                // The replica was destroyed just now, or the log is closed. Both write the purges
                // too.
                Ok(()) | Err(LogError::UnknownReplica { .. } | LogError::Closed) => {}
                Err(error) => return Err(error),
            }
        }
        let engine = Arc::clone(&self.engine);
        threads::blocking(move || engine.free_space()).await
    }

    /// The memory used by the Raft entry caches of all replicas.
    pub fn cache_bytes(&self) -> usize {
        self.open.budget.used()
    }

    /// The metrics of the writer.
    pub fn metrics(&self) -> &LogMetrics {
        &self.metrics
    }

    /// Exports the metrics that the log keeps itself. The log stays open as long as these metrics
    /// exist.
    pub fn export_metrics(self: &Arc<Self>, registry: &Registry) {
        let counter = |name, help, count: fn(&LogMetrics) -> u64| {
            let log = Arc::clone(self);
            registry.counter_fn(name, help, &[], move || count(log.metrics()));
        };
        counter("trilith_log_fsyncs_total", "Calls of fsync for the log.", LogMetrics::fsyncs);
        counter("trilith_log_batches_total", "Batches written to the log.", LogMetrics::batches);
        counter(
            "trilith_log_records_total",
            "Records written to the log by all groups.",
            LogMetrics::records,
        );
        counter(
            "trilith_log_bytes_total",
            "Approximate size of the records written to the log.",
            LogMetrics::bytes,
        );
        registry.register(
            "trilith_log_fsync_seconds",
            "Duration of writing a batch to the log and syncing it.",
            &[],
            self.metrics().fsync_seconds().clone(),
        );
    }

    /// Writes all queued records and stops. Later writes are rejected. Blocks until that is done.
    pub fn shutdown(&self) {
        self.queue.close();
        if let Some(writer) = self.writer.lock().take() {
            // A panic there is a bug that has been reported; there is nothing left to do.
            let _ = writer.join();
        }
    }

    /// Replaces the record of a replica. `None` deletes it, together with the log.
    async fn change_record(
        &self,
        replica: ReplicaId,
        change: impl FnOnce(Option<&ReplicaRecord>) -> Result<Option<ReplicaRecord>, LogError>,
    ) -> Result<(), LogError> {
        let (notify, durable) = oneshot::channel();
        let done = Box::new(move || {
            // The caller may have been cancelled.
            let _ = notify.send(());
        });
        {
            let mut records = self.records.lock();
            match change(records.get(&replica))? {
                Some(record) => {
                    self.queue.push(Record::Replica(record.clone()), Some(done))?;
                    records.insert(replica, record);
                }
                None => {
                    // First, so that no further record of the replica is queued after its deletion.
                    if let Some(log) =
                        self.open.replicas.lock().remove(&replica).and_then(|log| log.upgrade())
                    {
                        log.destroy();
                    }
                    self.queue.push(Record::Destroy { replica }, Some(done))?;
                    records.remove(&replica);
                }
            }
        }
        durable.await.map_err(|_| LogError::Closed)
    }
}

impl Drop for Log {
    fn drop(&mut self) {
        self.shutdown();
    }
}

/// The replicas whose logs are open.
struct OpenReplicas {
    replicas: Mutex<BTreeMap<ReplicaId, Weak<ReplicaLog>>>,
    budget: Arc<CacheBudget>,
}

impl OpenReplicas {
    /// If all caches together exceed their budget, each one drops the entries that are also on
    /// disk. Caches that are in use fill again, and those of idle groups stay empty.
    fn keep_within_budget(&self) {
        if !self.budget.is_exceeded() {
            return;
        }
        let mut open = self.replicas.lock();
        open.retain(|_, log| log.strong_count() > 0);
        let logs: Vec<_> = open.values().filter_map(Weak::upgrade).collect();
        drop(open);
        logs.iter().for_each(|log| log.evict_cache());
    }
}
