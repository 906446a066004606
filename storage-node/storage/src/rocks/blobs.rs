//! Large values in blob files: their sizes, and the collection of their garbage.
//!
//! RocksDB rewrites the oldest blob files in each compaction, however little garbage they have. With small keys,
//! that writes far more than it frees. So this module enables it only while there is much garbage.
//! `docs/internals/storage.md#blob-files` has the gain and the costs.

use std::sync::atomic::Ordering;

use parking_lot::RwLock;
use rocksdb::DB;
use state_machine::engine::{StateEngine as _, StateResult};
use state_machine::keys::{self, KeyRange};

use super::RocksState;

/// Garbage is collected above this part of the blob files. With overwrites at random, each value is then written
/// 1.7 times.
const MAX_GARBAGE_DIVISOR: u64 = 3;
/// On a full disk, and after the removal of a replica, it is collected down to this part.
const MIN_GARBAGE_DIVISOR: u64 = 20;
/// One in this many blob files is rewritten together. The old files stay until all keys point to new ones.
const COLLECTED_FILES_DIVISOR: u64 = 16;
/// The keys of a table are compacted for its garbage only if its blobs take this many times their space.
const MIN_BLOBS_PER_KEY_BYTE: u64 = 4;

#[derive(Debug, Default)]
pub(super) struct GarbageCollection {
    /// The fraction of the blob files that compactions rewrite.
    cutoff: f64,
    /// The lower limit on garbage applies until the files up to this number are gone.
    pub strict_up_to: Option<u64>,
}

/// The bytes in blob files by key, as the SST files have recorded them.
#[derive(Debug, Default)]
pub(super) struct BlobSizes(RwLock<Samples>);

#[derive(Debug, Default)]
struct Samples {
    /// The version of the list of files.
    version: Option<u64>,
    /// Sorted keys, each with the bytes up to it.
    sums: Vec<(Vec<u8>, u64)>,
}

impl BlobSizes {
    /// Reads the sizes again if the files have changed. This may block.
    pub(crate) fn update(&self, db: &DB) {
        let property = |name: &str| db.property_int_value(name).ok().flatten();
        let version = property("rocksdb.current-super-version-number");
        if self.0.read().version == version {
            return;
        }
        let samples = if property("rocksdb.num-blob-files") == Some(0) {
            Some(Vec::new())
        } else {
            blob_files::sizes(db)
        };
        // A damaged file is found by the next read or scrub. The old sizes stay until it is repaired.
        let Some(mut sums) = samples else { return };
        sums.sort_unstable();
        sums.iter_mut().fold(0, |before, (_, bytes)| {
            *bytes += before;
            *bytes
        });
        *self.0.write() = Samples { version, sums };
    }

    pub(crate) fn of(&self, range: &KeyRange) -> u64 {
        let sums = &self.0.read().sums;
        let before = |bound: &[u8]| {
            let count = sums.partition_point(|(key, _)| key[..] < *bound);
            count.checked_sub(1).and_then(|last| sums.get(last)).map_or(0, |(_, sum)| *sum)
        };
        before(&range.end).saturating_sub(before(&range.start))
    }

    /// The key ranges of the tables that have blobs.
    fn tables(&self) -> Vec<KeyRange> {
        let mut tables: Vec<_> =
            self.0.read().sums.iter().filter_map(|(key, _)| keys::table_of(key)).collect();
        tables.dedup();
        tables.into_iter().map(keys::all_of_table).collect()
    }
}

impl RocksState {
    pub(super) fn update_blob_sizes(&self) {
        self.errors.has_blob_files.store(self.property("rocksdb.num-blob-files") > 0, Ordering::Relaxed);
        self.shared.blob_sizes.update(&self.db);
    }

    /// Starts or stops the rewriting of the oldest blob files.
    pub(super) fn adjust_garbage_collection(&self, spare_bytes: u64) -> StateResult<()> {
        self.update_blob_sizes();
        let [files, bytes, garbage] =
            ["rocksdb.num-blob-files", "rocksdb.live-blob-file-size", "rocksdb.live-blob-file-garbage-size"]
                .map(|name| self.property(name));
        let least = bytes / MIN_GARBAGE_DIVISOR;
        let mut collection = self.blob_collection.lock();
        if garbage > least {
            let is_live = |last| blob_files::list(&self.db).iter().any(|(number, _)| *number <= last);
            collection.strict_up_to.take_if(|last| !is_live(*last));
        }
        let allowed = match collection.strict_up_to {
            Some(_) => least,
            None => (spare_bytes / 2).clamp(least, bytes / MAX_GARBAGE_DIVISOR),
        };
        // RocksDB rounds the number of files down, and at least one is needed.
        let divisor = (1_u64 << files.max(1).ilog2()).min(COLLECTED_FILES_DIVISOR);
        let cutoff = if garbage > allowed { 1.0 / divisor as f64 } else { 0.0 };
        if cutoff.total_cmp(&collection.cutoff).is_ne() {
            let option = [("blob_garbage_collection_age_cutoff", &*cutoff.to_string())];
            self.db.set_options(&option).map_err(self.failed("rejects an option"))?;
            collection.cutoff = cutoff;
        }
        Ok(())
    }

    /// Compacts the keys of tables that consist mostly of blobs. A blob is garbage only once a compaction has met
    /// its deletion, and small keys rarely cause one.
    pub(super) fn compact_keys_of_blobs(&self) {
        for table in self.shared.blob_sizes.tables() {
            let blobs = self.shared.blob_sizes.of(&table);
            let keys = self.approximate_bytes(std::slice::from_ref(&table)).saturating_sub(blobs);
            if blobs >= keys * MIN_BLOBS_PER_KEY_BYTE {
                self.compact_range(&table);
            }
        }
        self.update_blob_sizes();
    }
}

#[cfg(test)]
mod tests;
