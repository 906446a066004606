//! Measures what the replicas of this node use of the storage quotas.
//!
//! The size of a replica is that of its files. But these have neither the newest writes nor the effect of deletes.
//! They also have what only readers need: old versions for read snapshots, and the history for a watch. So near its
//! quota, the current data of a table is measured.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use placement::{ReplicaId, TableId};
use raft::Group;
use router::Router;
use runtime::config::Compression;
use runtime::seams::{clock, threads};
use state_machine::engine::{PinnedState, StateResult};
use state_machine::keys::{self, KeyRange};
use state_machine::partition::history::has_implicit_history;
use storage::MIN_BLOB_BYTES;

/// The least time between two measurements, and the same as a multiple of the duration of the last one.
const MIN_PAUSE: Duration = Duration::from_secs(1);
const PAUSE_FACTOR: u32 = 4;
/// The files of a table may grow by this much before that counts. The next measurement tells whether the writes have
/// added data, or only replaced some.
const MAX_UNMEASURED_BYTES: u64 = 256 << 20;
/// RocksDB compresses blocks of this size.
const BLOCK_BYTES: usize = 8 << 10;
/// What a record needs beyond its key and value: its lengths, its sequence number, and its part of the filter.
const RECORD_OVERHEAD_BYTES: u64 = 10;

/// The sizes of the replicas whose tables have a quota.
#[derive(Debug, Default)]
pub(crate) struct QuotaSizes {
    measured: Mutex<HashMap<ReplicaId, Measurement>>,
}

/// The result of a measurement of a replica.
#[derive(Debug, Clone, Copy)]
struct Measurement {
    current_bytes: u64,
    /// Only files beyond this size add to `current_bytes`.
    max_file_bytes: u64,
}

/// Keeps the sizes up to date.
pub(crate) struct QuotaMeter {
    pub router: Arc<Router>,
    pub sizes: Arc<QuotaSizes>,
    /// The most that can be written without a flush.
    pub buffer_bytes: u64,
    pub compression: Compression,
}

impl QuotaSizes {
    /// What counts of a replica whose files have this size.
    pub(crate) fn counted_bytes(&self, replica: ReplicaId, file_bytes: u64) -> u64 {
        let last = self.measured.lock().get(&replica).copied();
        last.map_or(file_bytes, |last| last.current_bytes + file_bytes.saturating_sub(last.max_file_bytes))
    }
}

impl QuotaMeter {
    /// Runs until it is dropped.
    pub(crate) async fn run(self) {
        // For each table, the sum of the applied indexes at its last measurement.
        let mut measured: BTreeMap<TableId, u64> = BTreeMap::new();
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
                if !self.is_near_quota(*table, *max_bytes, groups) {
                    measured.remove(table);
                    groups
                        .iter()
                        .for_each(|group| self.record(group, self.file_bytes(group), None, groups.len()));
                } else if measured.insert(*table, index) != Some(index) {
                    for group in groups {
                        let file_bytes = self.file_bytes(group);
                        self.record(group, file_bytes, self.estimate(group).await, groups.len());
                    }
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

    /// Whether the files and the memtable together can reach the quota.
    fn is_near_quota(&self, table: TableId, max_bytes: u64, groups: &[Arc<Group>]) -> bool {
        let uncounted = |group: &Arc<Group>| {
            let file_bytes = self.file_bytes(group);
            file_bytes.saturating_sub(self.sizes.counted_bytes(group.replica, file_bytes))
        };
        let uncounted_bytes: u64 = groups.iter().map(uncounted).sum();
        self.router.admission().quotas.bytes(table) + uncounted_bytes + self.buffer_bytes >= max_bytes
    }

    /// The size of the current data of a replica. None: it is damaged, and is repaired elsewhere.
    async fn estimate(&self, group: &Group) -> Option<u64> {
        let state = self.router.groups().engine().pin();
        let ranges = group.applied().ranges();
        let with_history = group.applied().settings().is_none_or(|known| !has_implicit_history(&known));
        let compression = self.compression;
        threads::blocking(move || stored_bytes(&*state, &ranges, with_history, compression)).await.ok()
    }

    /// Without an estimate, the files count. The table has this many replicas on this node.
    fn record(&self, group: &Group, file_bytes: u64, estimate: Option<u64>, replicas: usize) {
        let measurement = Measurement {
            current_bytes: estimate
                .map_or(file_bytes, |estimate| estimate.min(file_bytes + self.buffer_bytes)),
            max_file_bytes: file_bytes + MAX_UNMEASURED_BYTES / replicas as u64,
        };
        self.sizes.measured.lock().insert(group.replica, measurement);
    }

    fn file_bytes(&self, group: &Group) -> u64 {
        self.router.groups().engine().approximate_bytes(&group.applied().ranges())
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
    fn only_much_growth_counts_before_the_next_measurement() {
        let sizes = QuotaSizes::default();
        let replica = ReplicaId(1);
        assert_eq!(sizes.counted_bytes(replica, 900), 900);
        sizes.measured.lock().insert(replica, Measurement { max_file_bytes: 900, current_bytes: 100 });
        assert_eq!(
            [50, 500, 900, 950].map(|files| sizes.counted_bytes(replica, files)),
            [100, 100, 100, 150]
        );
    }
}
