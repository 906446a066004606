//! Measures what the replicas of this node use of the storage quotas.
//!
//! The size of a replica is that of its files. But these have neither the newest writes nor the effect of deletes.
//! They also have what only readers need: old versions for read snapshots, and the history for a watch. So near its
//! quota, a table is flushed, and its current data is measured.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use placement::{ReplicaId, TableId};
use state_machine::engine::{PinnedState, StateResult};
use state_machine::keys::{self, KeyRange};
use state_machine::partition::history::has_implicit_history;

use crate::config::Compression;
use crate::raft::Group;
use crate::raft::log::Log;
use crate::router::Router;
use crate::seams::{clock, threads};
use crate::storage::MIN_BLOB_BYTES;
use crate::storage::disk::DiskMonitor;

/// The least time between two measurements, and the same as a multiple of the duration of the last one.
const MIN_PAUSE: Duration = Duration::from_secs(1);
const PAUSE_FACTOR: u32 = 4;
/// RocksDB compresses blocks of this size.
const BLOCK_BYTES: usize = 8 << 10;
/// What a record needs beyond its key and value: its lengths, its sequence number, and its part of the filter.
const RECORD_OVERHEAD_BYTES: u64 = 10;

/// The sizes of the replicas whose tables are near their quota.
#[derive(Debug, Default)]
pub struct QuotaSizes {
    measured: Mutex<HashMap<ReplicaId, Measurement>>,
}

/// The sizes of a replica at one time.
#[derive(Debug, Clone, Copy)]
struct Measurement {
    file_bytes: u64,
    current_bytes: u64,
}

/// Keeps the sizes up to date.
pub struct QuotaMeter {
    pub router: Arc<Router>,
    pub log: Arc<Log>,
    pub disk: Arc<DiskMonitor>,
    pub sizes: Arc<QuotaSizes>,
    /// The most that can be written without a flush.
    pub buffer_bytes: u64,
    pub compression: Compression,
}

impl QuotaSizes {
    /// The part of a replica's files that counts. All that they have grown since the last measurement does.
    pub fn counted_bytes(&self, replica: ReplicaId, file_bytes: u64) -> u64 {
        self.measured.lock().get(&replica).map_or(file_bytes, |last| {
            file_bytes.min(last.current_bytes + file_bytes.saturating_sub(last.file_bytes))
        })
    }

    fn record(&self, replica: ReplicaId, measurement: Measurement) {
        self.measured.lock().insert(replica, measurement);
    }
}

impl QuotaMeter {
    /// Runs until it is dropped.
    pub async fn run(self) {
        // For each table at its last measurement: the sum of the applied indexes, and the bytes written to the log.
        let mut measured: BTreeMap<TableId, (u64, u64)> = BTreeMap::new();
        let mut pause = MIN_PAUSE;
        loop {
            tokio::time::sleep(pause).await;
            let began = clock::now();
            let tables = self.tables_with_quota();
            measured.retain(|table, _| tables.contains_key(table));
            let replicas = || tables.values().flat_map(|(_, groups)| groups);
            self.sizes.measured.lock().retain(|replica, _| replicas().any(|group| group.replica == *replica));
            for (table, (max_bytes, groups)) in &tables {
                let applied = groups.iter().filter_map(|group| group.applied().progress().applied);
                let index: u64 = applied.map(|position| position.index).sum();
                let (last_index, last_written) = measured.get(table).copied().unwrap_or_default();
                let written = self.log.metrics().bytes();
                // All writes since then may belong to this table, and be in a memtable.
                let unflushed = (written - last_written).min(self.buffer_bytes);
                let uncounted = groups
                    .iter()
                    .map(|group| self.file_bytes(group).saturating_sub(self.counted_bytes(group)));
                let bytes = self.router.admission().quotas.bytes(*table) + uncounted.sum::<u64>();
                if bytes + unflushed < *max_bytes {
                    self.sizes
                        .measured
                        .lock()
                        .retain(|id, _| groups.iter().all(|group| group.replica != *id));
                } else if index != last_index {
                    self.measure(groups, unflushed).await;
                    measured.insert(*table, (index, written));
                }
            }
            pause = MIN_PAUSE.max(began.elapsed() * PAUSE_FACTOR);
        }
    }

    /// The quota and the replicas of each table that has both.
    fn tables_with_quota(&self) -> BTreeMap<TableId, (u64, Vec<Arc<Group>>)> {
        let map = self.router.map();
        let mut tables = BTreeMap::new();
        for group in self.router.groups().all() {
            let Some(table) = group.applied().descriptor().map(|owned| owned.table) else { continue };
            let max_bytes = map.stored_settings(table).map_or(0, |settings| settings.max_bytes);
            if max_bytes > 0 {
                tables.entry(table).or_insert_with(|| (max_bytes, Vec::new())).1.push(group);
            }
        }
        tables
    }

    async fn measure(&self, groups: &[Arc<Group>], unflushed_bytes: u64) {
        // What the flush adds must not count before it is measured.
        for group in groups {
            let file_bytes = self.file_bytes(group) + unflushed_bytes;
            self.sizes
                .record(group.replica, Measurement { file_bytes, current_bytes: self.counted_bytes(group) });
        }
        let engine = Arc::clone(self.router.groups().engine());
        // Errors of the database are handled elsewhere.
        if self.disk.has_room_for_file() && threads::blocking(move || engine.flush()).await.is_err() {
            return;
        }
        for group in groups {
            let file_bytes = self.file_bytes(group);
            let state = self.router.groups().engine().pin();
            let ranges = group.applied().ranges();
            let has_own_history =
                group.applied().settings().is_none_or(|known| !has_implicit_history(&known));
            let compression = self.compression;
            let measure = move || stored_bytes(&*state, &ranges, has_own_history, compression);
            let current_bytes = threads::blocking(measure).await.unwrap_or(file_bytes);
            self.sizes.record(group.replica, Measurement { file_bytes, current_bytes });
        }
    }

    fn file_bytes(&self, group: &Group) -> u64 {
        self.router.groups().engine().approximate_bytes(&group.applied().ranges())
    }

    fn counted_bytes(&self, group: &Group) -> u64 {
        self.sizes.counted_bytes(group.replica, self.file_bytes(group))
    }
}

/// Estimates the size of files with only the current records of these ranges. It assumes LZ4 in place of zstd, and
/// is rather too high.
fn stored_bytes(
    state: &dyn PinnedState,
    ranges: &[KeyRange],
    with_history: bool,
    compression: Compression,
) -> StateResult<u64> {
    let compressed = |plain: &[u8]| match compression {
        Compression::None => plain.len() as u64,
        Compression::Lz4 | Compression::Zstd => lz4_flex::block::compress(plain).len() as u64,
    };
    let mut bytes = 0;
    let mut block = Vec::new();
    for range in ranges {
        let mut records = state.iterate_uncached(range)?;
        while let Some((key, value)) = records.current() {
            if with_history || !keys::is_change_record(key) {
                bytes += RECORD_OVERHEAD_BYTES;
                block.extend_from_slice(key);
                // A value in a blob file is compressed alone.
                if value.len() as u64 >= MIN_BLOB_BYTES {
                    bytes += compressed(value);
                } else {
                    block.extend_from_slice(value);
                }
            }
            if block.len() >= BLOCK_BYTES {
                bytes += compressed(&block);
                block.clear();
            }
            records.advance()?;
        }
    }
    Ok(bytes + compressed(&block))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn growth_since_the_last_measurement_counts() {
        let sizes = QuotaSizes::default();
        let replica = ReplicaId(1);
        assert_eq!(sizes.counted_bytes(replica, 900), 900);
        sizes.record(replica, Measurement { file_bytes: 900, current_bytes: 100 });
        assert_eq!([50, 500, 900, 950].map(|files| sizes.counted_bytes(replica, files)), [50, 100, 100, 150]);
    }
}
