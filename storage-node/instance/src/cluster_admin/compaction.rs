//! Compaction of a node on request, range by range.
//!
//! ```text
//!   client ─ CompactNode ─▶ metadata leader ─ CompactRange ─▶ node
//!          ◀─ position ────  one node at a time  ◀─ position ─  one range at a time
//! ```
//!
//! The client repeats its request until there is no position left. So it shows the progress, and the
//! compaction ends after the current range if the client is stopped.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use control::meta_leader::MetaLeader;
use control::node_calls::NodeCalls;
use internal::CompactRangeRequest;
use placement::{NodeId, TableId};
use proto::failure;
use proto::v1::{CompactNodeRequest, CompactNodeResponse, Failure};
use runtime::seams::{clock, threads};
use state_machine::engine::{StateEngine, StateResult};
use state_machine::keys::{self, KeyRange};
use storage::disk::DiskMonitor;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::nodes::find_node;
use super::tables::find_table;

/// A node responds after this time, also if the range is not compacted yet.
const MAX_WAIT: Duration = Duration::from_secs(1);
/// The timeout of a request to a node. Calls to the metadata leader are repeated after 3 s.
const CALL_TIMEOUT: Duration = Duration::from_millis(2_500);
/// Without a request for this long, the metadata leader lets another node compact.
const LOCK_TIMEOUT: Duration = Duration::from_secs(10);

/// The node that is being compacted, and until when no other node can be. Compactions make a node
/// slower, so a majority of each partition's replicas must not compact together.
///
/// It exists only on the metadata leader. A new leader lets the first node compact that asks.
#[derive(Debug, Default)]
pub(crate) struct CompactionLock(parking_lot::Mutex<Option<(NodeId, Instant)>>);

impl CompactionLock {
    /// Takes or extends the lock for a node. The error is the node that holds it.
    fn take(&self, node: NodeId, now: Instant) -> Result<(), NodeId> {
        let mut lock = self.0.lock();
        match *lock {
            Some((other, until)) if other != node && now < until => Err(other),
            _ => {
                *lock = Some((node, now + LOCK_TIMEOUT));
                Ok(())
            }
        }
    }

    fn end(&self) {
        *self.0.lock() = None;
    }
}

pub(crate) struct Compactions {
    pub meta: Arc<MetaLeader>,
    pub node_calls: Arc<NodeCalls>,
    pub lock: CompactionLock,
}

impl Compactions {
    pub(crate) async fn compact_node(
        &self,
        request: CompactNodeRequest,
    ) -> Result<CompactNodeResponse, Failure> {
        let state = self.meta.state().await?;
        let node = find_node(&state, &request.node)?;
        let table = match request.table.as_str() {
            "" => 0,
            name => find_table(&state, name)?.1.table,
        };
        self.lock.take(node, clock::now()).map_err(|other| {
            let name = state.name_of(other);
            failure::rejected(format!("{name} is being compacted: compact one node at a time"))
        })?;
        let range = CompactRangeRequest { table, position: request.position };
        let response = self.node_calls.call(node, &range, CALL_TIMEOUT).await;
        if response.as_ref().is_ok_and(|response| response.position.is_empty()) {
            self.lock.end();
        }
        response
    }
}

/// Compacts the data of this node.
pub(crate) struct Compactor {
    engine: Arc<dyn StateEngine>,
    disk: Arc<DiskMonitor>,
    /// The range that was started last, until a request has received the result.
    running: tokio::sync::Mutex<Option<RunningCompaction>>,
}

struct RunningCompaction {
    range: KeyRange,
    task: JoinHandle<StateResult<()>>,
}

impl Compactor {
    /// A compactor of this database, which is on this disk.
    pub(crate) fn new(engine: Arc<dyn StateEngine>, disk: Arc<DiskMonitor>) -> Self {
        Self { engine, disk, running: tokio::sync::Mutex::default() }
    }

    /// Compacts the next range, or continues to wait for it.
    pub(crate) async fn compact(&self, request: CompactRangeRequest) -> Result<CompactNodeResponse, Failure> {
        let whole = data_of(request.table);
        let is_first = request.position.is_empty();
        let position = if is_first { whole.start.clone() } else { request.position };
        if position < whole.start || position >= whole.end {
            return Err(failure::invalid("`position` is not from a response for this table"));
        }
        let mut running = self.running.lock().await;
        // An earlier client was stopped. Its result says nothing about files that were written since.
        if running.as_ref().is_some_and(|last| is_first && last.task.is_finished()) {
            *running = None;
        }
        let last = match running.as_mut() {
            Some(last) => last,
            None => {
                let rest = KeyRange { start: position.clone(), end: whole.end.clone() };
                let started = self.start(rest).await?;
                running.insert(started)
            }
        };
        let Ok(result) = tokio::time::timeout(MAX_WAIT, &mut last.task).await else {
            return Ok(self.progress(&whole, position));
        };
        let range = last.range.clone();
        *running = None;
        result
            .map_err(|error| failure::internal(error.to_string()))?
            .map_err(|error| failure::internal(error.to_string()))?;
        // The range of an earlier client can begin elsewhere. The next request then starts this one.
        let position = if range.start == position { range.end } else { position };
        Ok(self.progress(&whole, position))
    }

    /// Starts to compact the first part of a range.
    async fn start(&self, range: KeyRange) -> Result<RunningCompaction, Failure> {
        if self.disk.is_nearly_full() || !self.disk.has_room_for_file() {
            return Err(failure::rejected(
                "the disk of the node is nearly full, and a compaction needs space for new files: free some \
                 space first",
            ));
        }
        // Old files are deleted only after the new ones are complete.
        let engine = Arc::clone(&self.engine);
        let max_bytes = self.disk.free_bytes() / 4;
        let range = threads::blocking(move || engine.first_part(&range, max_bytes)).await;
        let range = range.map_err(|error| failure::internal(error.to_string()))?;
        let engine = Arc::clone(&self.engine);
        let part = range.clone();
        let task = tokio::spawn(threads::blocking(move || engine.rewrite_range(&part)));
        Ok(RunningCompaction { range, task })
    }

    fn progress(&self, whole: &KeyRange, position: Bytes) -> CompactNodeResponse {
        let is_done = position >= whole.end;
        let compacted = KeyRange { start: whole.start.clone(), end: position.clone() };
        let total_bytes = self.engine.approximate_bytes(std::slice::from_ref(whole));
        CompactNodeResponse {
            compacted_bytes: if is_done { total_bytes } else { self.engine.approximate_bytes(&[compacted]) },
            total_bytes,
            position: if is_done { Bytes::new() } else { position },
        }
    }
}

/// All data of a table; 0: all data of the node. The start is never empty, because an empty position
/// has another meaning.
fn data_of(table: u32) -> KeyRange {
    match table {
        0 => keys::all(),
        table => keys::all_of_table(TableId(table)),
    }
}

#[cfg(test)]
mod tests {
    use placement::Bucket;
    use runtime::config::Compression;
    use state_machine::engine::{Changes, StateView};
    use state_machine::memory::MemoryState;
    use storage::{RocksState, RocksStateOptions};

    use super::*;

    #[test]
    fn one_node_compacts_at_a_time() {
        let lock = CompactionLock::default();
        let now = clock::now();
        let [first, second] = [1, 2].map(|number| NodeId::from_bytes(&[number; 16]).unwrap());
        assert_eq!(lock.take(first, now), Ok(()));
        assert_eq!(lock.take(second, now + LOCK_TIMEOUT / 2), Err(first));
        assert_eq!(lock.take(first, now + LOCK_TIMEOUT / 2), Ok(()));
        assert_eq!(lock.take(second, now + LOCK_TIMEOUT), Err(first), "the lock was extended");
        assert_eq!(lock.take(second, now + LOCK_TIMEOUT * 2), Ok(()), "the client of the first was stopped");
        lock.end();
        assert_eq!(lock.take(first, now + LOCK_TIMEOUT * 2), Ok(()));
    }

    #[tokio::test]
    async fn a_full_disk_is_not_compacted() {
        let folder = tempfile::tempdir().unwrap();
        for (percent, is_compacted) in [(0, true), (100, false)] {
            let disk = Arc::new(DiskMonitor::new(folder.path(), percent).unwrap());
            let compactor = Compactor::new(MemoryState::new(), disk);
            let response = compactor.compact(CompactRangeRequest::default()).await;
            assert_eq!(response.is_ok_and(|response| response.position.is_empty()), is_compacted);
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn old_files_get_a_new_compression_although_an_earlier_client_was_stopped() {
        const ITEMS: u32 = 10_000;
        const ITEM_BYTES: usize = 2 << 10;
        const TABLE: u32 = 1;
        let folder = tempfile::tempdir().unwrap();
        let open = |compression| {
            // Files on a small disk have 2 MiB, so there are several ranges.
            let disk_bytes = Some(1 << 30);
            let options = RocksStateOptions { compression, disk_bytes, ..RocksStateOptions::default() };
            RocksState::open(&folder.path().join("state"), options).unwrap()
        };
        let item = |number: u32| keys::item(TableId(TABLE), Bucket(1), &number.to_be_bytes());
        let state = open(Compression::None);
        for number in 0..ITEMS {
            let mut changes = Changes::default();
            changes.put(item(number), vec![7; ITEM_BYTES].into());
            state.write(changes).unwrap();
        }
        state.flush().unwrap();
        state.compact();
        let before = state.file_bytes();
        drop(state);

        let state = open(Compression::Zstd);
        let disk = Arc::new(DiskMonitor::new(folder.path(), 0).unwrap());
        let compactor = Compactor::new(Arc::<RocksState>::clone(&state), disk);
        let request = |position| CompactRangeRequest { table: TABLE, position };
        let stopped = compactor.compact(request(Bytes::new())).await.unwrap();
        assert!(!stopped.position.is_empty(), "there is only one range");

        let mut position = Bytes::new();
        loop {
            let response = compactor.compact(request(position.clone())).await.unwrap();
            if response.position.is_empty() {
                break;
            }
            assert!(response.position >= position && response.compacted_bytes <= response.total_bytes);
            position = response.position;
        }
        assert!(state.file_bytes() < before / 5, "{} of {before} bytes are left", state.file_bytes());
        for number in 0..ITEMS {
            assert_eq!(state.get(&item(number)).unwrap().unwrap().len(), ITEM_BYTES);
        }
    }
}
