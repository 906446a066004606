//! A simulated disk: only synced data survives a crash.
//!
//! The storage engines are those of the node, in memory. This module adds the behaviour of a disk:
//! latency, loss of data that was not synced, failed syncs, and damaged files.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use instance::Node;
use instance::databases::{Databases, Storage};
use parking_lot::Mutex;
use placement::{PartitionId, ReplicaId};
use raft_log::engine::{LogEngine, Positions, Record, ReplicaRecord, ReplicaState};
use raft_log::error::LogError;
use raft_log::memory::MemoryEngine;
use raft_log::type_config::{Entry, Vote};
use raft_log::{Log, LogOptions};
use runtime::seams::random;
use state_machine::engine::{Changes, PinnedState, StateEngine as _, StateResult, StateView as _};
use state_machine::keys::{self, GroupRecord};

use crate::bugs::{Bug, FalseSync};
use crate::state_disk::{QuarantinedStates, StateDisk, all_keys};

mod snapshot;

/// An upper bound of the number of groups in a run.
const MAX_GROUPS: u64 = 64;

/// The disk of a node, which survives crashes.
pub struct Disk {
    log: Mutex<Arc<LogDisk>>,
    has_damaged_log: AtomicBool,
    state: Mutex<Arc<StateDisk>>,
    quarantined: QuarantinedStates,
    /// The maximum latency of each step of a write.
    latency_ms: Arc<AtomicU64>,
    bug: Option<Bug>,
}

impl Disk {
    /// Creates an empty disk.
    pub fn new(bug: Option<Bug>) -> Self {
        let quarantined = QuarantinedStates::default();
        Self {
            log: Mutex::new(Arc::new(LogDisk::new(MemoryEngine::default(), bug))),
            has_damaged_log: AtomicBool::new(false),
            state: Mutex::new(StateDisk::new(&quarantined, bug)),
            quarantined,
            latency_ms: Arc::new(AtomicU64::new(1)),
            bug,
        }
    }

    /// Drops all data that was not synced.
    pub fn crash(&self) {
        let mut log = self.log.lock();
        *log = Arc::new(LogDisk::new(log.after_crash(), self.bug));
        let changed = match self.bug {
            Some(Bug::AppliedIndexBeforeData) => self.progress(),
            Some(Bug::PurgedBeforeFlush) => delete_all(),
            _ => Changes::default(),
        };
        let state = self.state();
        state.memory.crash();
        if let Err(error) = state.memory.write(changed) {
            panic!("cannot write to the engine in memory: {error}");
        }
    }

    /// The progress records of all groups, with their applied indexes.
    fn progress(&self) -> Changes {
        let mut changes = Changes::default();
        for key in (0..MAX_GROUPS).map(|group| keys::group_record(PartitionId(group), GroupRecord::Progress))
        {
            if let Ok(Some(value)) = self.state().memory.get(&key) {
                changes.put(key, value);
            }
        }
        changes
    }

    /// Sets the maximum latency of each step of a write.
    pub fn set_latency(&self, slowness: Duration) {
        self.latency_ms.store(slowness.as_millis() as u64, Ordering::Relaxed);
    }

    /// Makes all syncs fail until the next crash.
    pub fn fail(&self) {
        self.log.lock().fails.store(true, Ordering::Relaxed);
    }

    /// Whether a sync has failed.
    pub fn has_failed(&self) -> bool {
        self.log.lock().has_failed.load(Ordering::Relaxed)
    }

    /// Flushes the state from memory, as a database does in the background.
    pub fn flush_state(&self) -> StateResult<()> {
        self.state().memory.flush()
    }

    pub fn state(&self) -> Arc<StateDisk> {
        Arc::clone(&self.state.lock())
    }

    /// The positions in the log of each replica.
    pub fn positions(&self) -> Result<Vec<(ReplicaId, Positions)>, LogError> {
        let log = self.log.lock();
        log.replica_records()?
            .iter()
            .map(|record| Ok((record.replica, log.positions(record.replica)?)))
            .collect()
    }

    /// Damages the log, so that it does not open again.
    pub fn damage_log(&self) {
        self.has_damaged_log.store(true, Ordering::Relaxed);
    }

    /// Whether the log or the state is damaged.
    pub fn is_damaged(&self) -> bool {
        self.has_damaged_log.load(Ordering::Relaxed) || self.state().is_damaged()
    }
}

impl Storage for Disk {
    fn open_log(&self, node: &Node, _must_exist: bool) -> Result<Arc<Log>, LogError> {
        if self.has_damaged_log.load(Ordering::Relaxed) {
            return Err(LogError::Damaged {
                file: PathBuf::from("raft"),
                offset: 0,
                what: "a wrong checksum",
            });
        }
        let engine: Arc<dyn LogEngine> = self.log.lock().clone();
        let slowness_ms = Arc::clone(&self.latency_ms);
        let pause = move || Duration::from_millis(random::between(0, slowness_ms.load(Ordering::Relaxed)));
        let options = LogOptions { damage: Arc::clone(&node.damage), ..LogOptions::default() };
        Log::simulated(engine, &options, Box::new(pause))
    }

    fn open_state(&self, node: &Node, log: Arc<Log>) -> StateResult<Databases> {
        let state = self.state();
        state.open(Arc::clone(&node.damage))?;
        Ok(Databases { log, files: Arc::clone(&state) as _, state })
    }

    fn set_log_aside(&self, _node: &Node, to: &Path) -> io::Result<()> {
        if self.has_damaged_log.swap(false, Ordering::Relaxed) {
            *self.log.lock() = Arc::new(LogDisk::new(MemoryEngine::default(), self.bug));
        }
        std::fs::create_dir_all(to)
    }

    fn set_state_aside(&self, _node: &Node, to: &Path) -> io::Result<()> {
        let state = std::mem::replace(&mut *self.state.lock(), StateDisk::new(&self.quarantined, self.bug));
        self.quarantined.lock().insert(to.to_owned(), state);
        std::fs::create_dir_all(to)
    }

    fn open_quarantined_state(&self, _node: &Node, folder: &Path) -> StateResult<Arc<dyn PinnedState>> {
        let state = self.quarantined.lock().get(folder).cloned().unwrap_or_default();
        state.open(Arc::default())?;
        Ok(state.pin())
    }
}

/// Deletes the whole state, as if it had never been flushed.
fn delete_all() -> Changes {
    let mut changes = Changes::default();
    changes.delete_range(all_keys());
    changes
}

/// The log on a disk, from one crash to the next.
struct LogDisk {
    engine: MemoryEngine,
    fails: AtomicBool,
    has_failed: AtomicBool,
    false_sync: Option<FalseSyncLog>,
    bug: Option<Bug>,
}

/// A disk that reports records as synced although they are not.
struct FalseSyncLog {
    lie: FalseSync,
    synced: MemoryEngine,
    unsynced: Mutex<Vec<Record>>,
}

impl LogDisk {
    fn new(engine: MemoryEngine, bug: Option<Bug>) -> Self {
        let false_sync = bug.and_then(Bug::false_sync).map(|lie| FalseSyncLog {
            lie,
            synced: engine.crash(),
            unsynced: Mutex::default(),
        });
        Self { engine, fails: AtomicBool::new(false), has_failed: AtomicBool::new(false), false_sync, bug }
    }

    /// What the injected bug deletes together with the damaged state of a replica.
    fn forgotten(&self, record: &Record) -> Option<Record> {
        let Record::Replica(ReplicaRecord { replica, state: ReplicaState::Damaged, .. }) = *record else {
            return None;
        };
        match self.bug? {
            Bug::RepairForgetsLog => Some(Record::Truncate { replica, from: 0 }),
            Bug::RepairForgetsVote => Some(Record::Vote { replica, vote: Vote::new(0, replica.0) }),
            _ => None,
        }
    }

    fn after_crash(&self) -> MemoryEngine {
        self.false_sync.as_ref().map_or(&self.engine, |liar| &liar.synced).crash()
    }
}

impl FalseSyncLog {
    fn write(&self, records: &[Record]) -> Result<(), LogError> {
        let mut withheld = self.unsynced.lock();
        let (lies, truths): (Vec<_>, Vec<_>) =
            records.iter().cloned().partition(|record| (self.lie.affects)(record));
        let mut synced = std::mem::take(&mut *withheld);
        if self.lie.is_delayed {
            *withheld = lies;
        }
        synced.extend(truths);
        self.synced.write(&synced)
    }
}

impl LogEngine for LogDisk {
    fn write(&self, records: &[Record]) -> Result<(), LogError> {
        if self.fails.load(Ordering::Relaxed) {
            self.has_failed.store(true, Ordering::Relaxed);
            let source = io::Error::other("the simulated disk failed to sync");
            return Err(LogError::File { path: PathBuf::from("raft"), source });
        }
        self.engine.write(records)?;
        records
            .iter()
            .filter_map(|record| self.forgotten(record))
            .try_for_each(|record| self.engine.write(&[record]))?;
        self.false_sync.as_ref().map_or(Ok(()), |liar| liar.write(records))
    }

    fn read_entries(
        &self,
        replica: ReplicaId,
        range: Range<u64>,
        max_bytes: usize,
    ) -> Result<Vec<Entry>, LogError> {
        self.engine.read_entries(replica, range, max_bytes)
    }

    fn positions(&self, replica: ReplicaId) -> Result<Positions, LogError> {
        self.engine.positions(replica)
    }

    fn replica_records(&self) -> Result<Vec<ReplicaRecord>, LogError> {
        self.engine.replica_records()
    }

    fn replicas(&self) -> Result<Vec<ReplicaId>, LogError> {
        self.engine.replicas()
    }

    fn reads_block(&self) -> bool {
        false
    }
}
