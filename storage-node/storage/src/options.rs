//! The RocksDB options of the state database.

use std::sync::Arc;

use blob_files::DeletionLimits;
use encryption::Cipher;
use rocksdb::{
    BlockBasedIndexType, BlockBasedOptions, BlockBasedTablePinningTier, Cache, DBCompressionType, Options,
    WriteBufferManager,
};
use runtime::config::{Compression, MEMTABLE_COUNT};
use state_machine::keys;

use super::damage::Damage;
use super::level0::{Level0Limits, StallLimits};

/// The interval in which the rate limiter refills. A shorter one would wake writers too often.
const RATE_PERIOD_MICROS: i64 = 100_000;
/// One turn in this many goes to a compaction, although flushes are waiting.
const RATE_FAIRNESS: i32 = 10;

/// RocksDB's default file size.
const FILE_BYTES: u64 = 64 << 20;
const MIN_FILE_BYTES: u64 = 2 << 20;
/// A compaction writes its new files before it deletes the old ones, which can fill a small disk.
/// So on a small disk, a file takes at most one part in this many.
const FILES_ON_DISK: u64 = 512;
/// The compactions that run at the same time on a small disk take about this many files together.
const MAX_COMPACTION_FILES: u64 = 40;
/// A compaction often waits for the disk, so two of them pay off even on one core.
const MIN_COMPACTIONS: usize = 2;
const MAX_COMPACTIONS: usize = 8;
/// The reserve of a smaller disk has room for only one compaction.
const MIN_DISK_BYTES_FOR_TWO_COMPACTIONS: u64 = 4 << 30;
/// The reserve of a disk has room for a further compaction with each such size.
const DISK_BYTES_PER_COMPACTION: u64 = 64 << 30;
/// A node has the memory for a compaction with each such part of a memtable.
const MEMTABLE_BYTES_PER_COMPACTION: usize = 7 << 20;
/// The least number of files that RocksDB keeps open.
const MIN_OPEN_FILES: u64 = 4096;
const MAX_OPEN_FILES: u64 = 1 << 16;
/// How many files in level 0 slow down and stop writes with a small disk or little memory. This keeps the
/// first compaction small: it reads a block of each file at once.
const LOW_LEVEL0_TRIGGERS: (u64, u64) = (8, 12);
/// RocksDB's defaults for these numbers.
const LEVEL0_TRIGGERS: (u64, u64) = (20, 36);
/// Smaller memtables mean that the node has little memory.
const SMALL_MEMTABLE_BYTES: usize = 24 << 20;
/// A compaction keeps the index of its new file in memory. With long keys, that can be most of the file.
const SMALL_MEMORY_FILE_BYTES: u64 = 16 << 20;
/// One key in this many of an index is complete. The others omit the prefix that they share.
const INDEX_RESTART_INTERVAL: i32 = 16;
/// The size of a partition of the index or the filter of a file. It holds 16 of the longest keys.
const METADATA_PARTITION_BYTES: usize = 64 << 10;
/// Writes slow down when pending compactions must rewrite this fraction of the disk. Otherwise
/// overwritten items could fill the disk, and writes would be rejected.
const PENDING_COMPACTION_DIVISOR: u64 = 4;
/// RocksDB's default for that limit.
const MAX_PENDING_COMPACTION_BYTES: u64 = 64 << 30;

/// A value of this size is stored in a blob file, so compactions move only its key.
pub const MIN_BLOB_BYTES: u64 = 4 << 10;
/// A file is compacted soon if many of its keys in a row are tombstones, and these delete a tenth of their range.
/// Scans step over each of them. Sparser ones slow no scan, and keep little space.
pub(super) const DELETION_LIMITS: DeletionLimits = DeletionLimits {
    window_keys: 1_024,
    max_live_keys: 128,
    max_range_keys: 10_240,
    small_range_bytes: 8 << 20,
};
/// A memtable is flushed if one move of an iterator steps over this many deleted keys in it.
const MAX_SKIPPED_MEMTABLE_KEYS: usize = 1_000;
/// A memtable with this many range deletions is flushed. After each new one, a read sorts all of them again.
const MAX_MEMTABLE_RANGE_DELETIONS: usize = 2048;
/// Flushes and compactions have about this much on its way to the disk. A sync of the Raft log waits behind it.
const WRITE_STEP_BYTES: u64 = 256 << 10;
/// The part of a memtable for its bloom filter: about ten bits for each small item. A read of an older item then
/// skips the memtable.
const MEMTABLE_FILTER_RATIO: f64 = 0.01;

/// The file size on a disk of this size.
pub(super) fn file_bytes(disk_bytes: u64) -> u64 {
    (disk_bytes / FILES_ON_DISK).clamp(MIN_FILE_BYTES, FILE_BYTES)
}

/// The space that compactions may need temporarily on a disk of this size.
pub(crate) fn compaction_headroom(disk_bytes: u64) -> u64 {
    file_bytes(disk_bytes) * MAX_COMPACTION_FILES
}

/// The options that a node can choose. Compression and filters are properties of a file: existing
/// files stay readable, and compactions rewrite them with the new options.
#[derive(Debug, Clone)]
pub struct RocksStateOptions {
    /// The size of the block cache.
    pub block_cache_bytes: usize,
    /// One memtable; up to four may wait to be flushed.
    pub write_buffer_bytes: usize,
    /// Whether the block cache may use memory that the memtables leave free. It shrinks as they
    /// grow.
    pub shares_write_buffers: bool,
    /// The size of one snapshot file. A single larger item may exceed it.
    pub export_file_bytes: u64,
    /// How files are compressed.
    pub compression: Compression,
    /// The bits of the bloom filter per key; 0: no filters.
    pub bloom_bits: u8,
    /// Whether files are read through memory mapping.
    pub memory_mapped_reads: bool,
    /// The rate limit on flushes and compactions; 0: none.
    pub background_bytes_per_second: u64,
    /// The size of the disk, if it may be small.
    pub disk_bytes: Option<u64>,
    /// The number of cores that the node may use.
    pub cores: usize,
    /// Encrypts all files. They cannot be memory-mapped.
    pub cipher: Option<Cipher>,
    /// Records damaged files.
    pub damage: Arc<Damage>,
}

impl Default for RocksStateOptions {
    fn default() -> Self {
        Self {
            block_cache_bytes: 256 << 20,
            write_buffer_bytes: 64 << 20,
            shares_write_buffers: false,
            export_file_bytes: 64 << 20,
            compression: Compression::Lz4,
            bloom_bits: 10,
            memory_mapped_reads: false,
            background_bytes_per_second: 0,
            disk_bytes: None,
            cores: 1,
            cipher: None,
            damage: Arc::default(),
        }
    }
}

impl RocksStateOptions {
    /// The same options for RocksDB.
    pub(super) fn database(&self) -> Options {
        let memtables = self.write_buffer_bytes.saturating_mul(MEMTABLE_COUNT as usize);
        let without_setter = format!(
            "memtable_op_scan_flush_trigger={MAX_SKIPPED_MEMTABLE_KEYS};strict_bytes_per_sync=true;\
             memtable_max_range_deletions={MAX_MEMTABLE_RANGE_DELETIONS};target_file_size_is_upper_bound=true"
        );
        let mut options =
            Options::default().get_options_from_string(without_setter).expect("RocksDB has these options");
        let cache = if self.shares_write_buffers {
            let cache = Cache::new_lru_cache(self.block_cache_bytes.saturating_add(memtables));
            // This charges the memtables to the cache. It never flushes one before it is full,
            // because together they cannot exceed this size.
            let counted =
                WriteBufferManager::new_write_buffer_manager_with_cache(memtables, false, cache.clone());
            options.set_write_buffer_manager(&counted);
            cache
        } else {
            Cache::new_lru_cache(self.block_cache_bytes)
        };
        options.create_if_missing(true);
        options.set_merge_operator(
            "delta",
            |_, record, deltas| Some(state_machine::delta::merge(record, &Vec::from_iter(deltas))),
            |_, _, deltas| Some(Vec::from_iter(deltas).concat()),
        );
        if let Some(cipher) = &self.cipher {
            options.set_env(&cipher.env());
        }
        options.set_block_based_table_factory(&self.tables(&cache));
        options.set_write_buffer_size(self.memtable_bytes());
        options.set_max_write_buffer_number(MEMTABLE_COUNT as i32);
        options.set_level_compaction_dynamic_level_bytes(true);
        self.compress(&mut options);
        options.set_allow_mmap_reads(self.memory_mapped_reads);
        if self.background_bytes_per_second > 0 {
            let rate = i64::try_from(self.background_bytes_per_second).unwrap_or(i64::MAX);
            options.set_ratelimiter(rate, RATE_PERIOD_MICROS, RATE_FAIRNESS);
        }
        let compactions = self.compactions();
        // RocksDB gives a quarter of the jobs to flushes, and at least one.
        options.set_max_background_jobs((compactions + (compactions / 3).max(1)) as i32);
        if compactions > 1 {
            options.set_max_compaction_bytes(self.table_file_bytes() * MAX_COMPACTION_FILES / 2);
        }
        options.set_disable_auto_compactions(self.damage.has_state_damage());
        options.set_target_file_size_base(self.table_file_bytes());
        let level0 = self.level0_limits();
        options.set_max_bytes_for_level_base(level0.narrowest_bytes());
        options.set_soft_pending_compaction_bytes_limit(level0.stalls.pending_compaction_bytes as usize);
        options.set_level_zero_slowdown_writes_trigger(level0.stalls.level0_files as i32);
        options.set_level_zero_stop_writes_trigger(level0.stalls.level0_stop_files as i32);
        self.separate_large_values(&mut options, &cache);
        options.set_bytes_per_sync(WRITE_STEP_BYTES);
        options.set_writable_file_max_buffer_size(WRITE_STEP_BYTES);
        options.set_memtable_whole_key_filtering(true);
        options.set_memtable_prefix_bloom_ratio(MEMTABLE_FILTER_RATIO);
        let files = self.disk_bytes.unwrap_or(0) / self.table_file_bytes();
        options.set_max_open_files((2 * files).clamp(MIN_OPEN_FILES, MAX_OPEN_FILES) as i32);
        options.set_paranoid_checks(true);
        options.set_keep_log_file_num(4);
        options.set_max_log_file_size(8 << 20);
        options
    }

    /// The options for files that are exported or imported. With those of the database, they would be compressed
    /// like the last level of a very large one, which is slow.
    pub(super) fn external_files(&self, mut options: Options) -> Options {
        if self.compression == Compression::Lz4 {
            options.set_compression_per_level(&[DBCompressionType::Lz4]);
        }
        options
    }

    pub(super) fn level0_limits(&self) -> Level0Limits {
        let (level0_files, level0_stop_files) = self.level0_triggers();
        let pending = self.disk_bytes.map_or(u64::MAX, |disk| disk / PENDING_COMPACTION_DIVISOR);
        let pending_compaction_bytes = pending.min(MAX_PENDING_COMPACTION_BYTES);
        Level0Limits {
            file_bytes: (self.memtable_bytes() as u64).min(FILE_BYTES),
            stalls: StallLimits { level0_files, level0_stop_files, pending_compaction_bytes },
        }
    }

    /// The number of compactions that may run at the same time.
    fn compactions(&self) -> usize {
        let for_disk = match self.disk_bytes {
            Some(..MIN_DISK_BYTES_FOR_TWO_COMPACTIONS) => 1,
            disk => MIN_COMPACTIONS + (disk.unwrap_or(0) / DISK_BYTES_PER_COMPACTION) as usize,
        };
        let for_memory = (self.write_buffer_bytes / MEMTABLE_BYTES_PER_COMPACTION).max(1);
        (self.cores / 2).clamp(MIN_COMPACTIONS, MAX_COMPACTIONS).min(for_disk).min(for_memory)
    }

    fn level0_triggers(&self) -> (u64, u64) {
        let has_small_disk = self.disk_bytes.is_some_and(|disk| file_bytes(disk) < FILE_BYTES);
        if has_small_disk || self.has_little_memory() { LOW_LEVEL0_TRIGGERS } else { LEVEL0_TRIGGERS }
    }

    /// No blob file is rewritten until [`tune`](super::StateFiles::tune) asks for it.
    fn separate_large_values(&self, options: &mut Options, cache: &Cache) {
        options.set_enable_blob_files(true);
        options.set_min_blob_size(MIN_BLOB_BYTES);
        options.set_blob_file_size(self.disk_bytes.map_or(FILE_BYTES, file_bytes));
        options.set_blob_cache(cache);
        options.set_blob_compression_type(match self.compression {
            Compression::None => DBCompressionType::None,
            Compression::Lz4 => DBCompressionType::Lz4,
            Compression::Zstd => DBCompressionType::Zstd,
        });
        options.set_enable_blob_gc(true);
        options.set_blob_gc_age_cutoff(0.0);
        options.set_blob_gc_force_threshold(0.0);
        blob_files::record_sizes(options, keys::PREFIX_BYTES);
    }

    fn has_little_memory(&self) -> bool {
        self.shares_write_buffers && self.write_buffer_bytes < SMALL_MEMTABLE_BYTES
    }

    fn table_file_bytes(&self) -> u64 {
        let bytes = self.disk_bytes.map_or(FILE_BYTES, file_bytes);
        if self.has_little_memory() { bytes.min(SMALL_MEMORY_FILE_BYTES) } else { bytes }
    }

    /// On a small disk, a memtable is no larger than a file.
    fn memtable_bytes(&self) -> usize {
        let small_file = self.disk_bytes.map(file_bytes).filter(|bytes| *bytes < FILE_BYTES);
        self.write_buffer_bytes.min(small_file.map_or(usize::MAX, |bytes| bytes as usize))
    }

    fn tables(&self, cache: &Cache) -> BlockBasedOptions {
        let mut tables = BlockBasedOptions::default();
        tables.set_block_cache(cache);
        tables.set_block_size(8 << 10);
        tables.set_index_block_restart_interval(INDEX_RESTART_INTERVAL);
        if self.bloom_bits > 0 {
            tables.set_bloom_filter(f64::from(self.bloom_bits), false);
        }
        tables.set_cache_index_and_filter_blocks(true);
        tables.set_cache_index_and_filter_blocks_with_high_priority(true);
        tables.set_pin_l0_filter_and_index_blocks_in_cache(true);
        if self.memory_mapped_reads {
            // Blocks of mapped files are not cached, so the filter of a whole file would be checked
            // for damage with each read of a key. Pinned to the open file, it is checked once.
            tables.set_unpartitioned_pinning_tier(BlockBasedTablePinningTier::All);
            return tables;
        }
        // A block that does not fit into its shard of the cache is read again for each key. A shard is 1/64 of
        // the cache. The filter of a file with small items has megabytes, and so has the index with long keys.
        tables.set_index_type(BlockBasedIndexType::TwoLevelIndexSearch);
        tables.set_partition_filters(true);
        tables.set_metadata_block_size(METADATA_PARTITION_BYTES);
        if self.has_little_memory() {
            tables.set_partition_pinning_tier(BlockBasedTablePinningTier::None);
        }
        tables
    }

    /// The first two levels are rewritten so often that compressing them costs more than it saves.
    /// These are level 0 and the level that it is compacted into, which is the last one until it
    /// is as large as level 0.
    fn compress(&self, options: &mut Options) {
        use DBCompressionType::{Lz4, None, Zstd};
        if self.compression == Compression::None {
            options.set_compression_per_level(&[None]);
            return;
        }
        options.set_compression_per_level(&[None, None, Lz4, Lz4, Lz4, Lz4, Zstd]);
        if self.compression == Compression::Zstd {
            // For the last level, whichever it is.
            options.set_bottommost_compression_type(Zstd);
        }
    }
}

#[cfg(test)]
mod tests {
    use rocksdb::perf::{PerfContext, PerfMetric, PerfStatsLevel, set_perf_stats};
    use rocksdb::{BottommostLevelCompaction, CompactOptions, DB, WriteBatch};

    use super::*;

    /// Stores keys of this length in one file. Returns the bytes that the second read of a key gets from it.
    fn bytes_of_second_read(keys: u32, length: usize) -> u64 {
        let key = |number: u32| [&vec![0; length - 4][..], &number.to_be_bytes()].concat();
        // A cache of this size has one shard.
        let options =
            RocksStateOptions { block_cache_bytes: 512 << 10, bloom_bits: 24, ..Default::default() };
        let folder = tempfile::tempdir().unwrap();
        let db = DB::open(&options.database(), folder.path()).unwrap();
        let mut batch = WriteBatch::default();
        (0..keys).for_each(|number| batch.put(key(number), b""));
        db.write(batch).unwrap();
        // A file that only moves from level 0 keeps its index and filter pinned.
        let mut rewrite = CompactOptions::default();
        rewrite.set_bottommost_level_compaction(BottommostLevelCompaction::Force);
        db.compact_range_opt(None::<&[u8]>, None::<&[u8]>, &rewrite);

        let read = || assert_eq!(db.get(key(2)).unwrap(), Some(Vec::new()));
        read();
        set_perf_stats(PerfStatsLevel::EnableCount);
        let mut context = PerfContext::default();
        context.reset();
        read();
        context.metric(PerfMetric::BlockReadByte)
    }

    /// Such are the tree nodes of a collection with a long key.
    #[test]
    fn keys_with_a_long_common_prefix_have_a_small_index() {
        let folder = tempfile::tempdir().unwrap();
        let db = DB::open(&RocksStateOptions::default().database(), folder.path()).unwrap();
        for number in 0..1_000_u32 {
            db.put([&[0; 4_000][..], &number.to_be_bytes()].concat(), [0; 2_000]).unwrap();
        }
        db.flush().unwrap();
        let properties = db.property_value("rocksdb.aggregated-table-properties").unwrap().unwrap();
        let index = properties.split(';').find(|property| property.contains("index block size")).unwrap();
        let bytes: usize = index.rsplit('=').next().unwrap().trim().parse().unwrap();
        assert!(bytes < 400_000, "{index}");
    }

    #[test]
    fn range_deletions_do_not_pile_up_in_a_memtable() {
        let folder = tempfile::tempdir().unwrap();
        let db = DB::open(&RocksStateOptions::default().database(), folder.path()).unwrap();
        for _ in 0..MAX_MEMTABLE_RANGE_DELETIONS + 10 {
            let mut batch = WriteBatch::default();
            batch.delete_range(b"a", b"b");
            db.write_without_wal(batch).unwrap();
        }
        let entries = db.property_int_value("rocksdb.num-entries-active-mem-table").unwrap().unwrap();
        assert!(entries <= 10, "the memtable has {entries} entries");
    }

    #[test]
    fn a_filter_or_an_index_that_exceeds_the_cache_is_not_read_for_each_key() {
        // The first file has a filter of 750 KB, and the second one an index of about 2 MB.
        for (keys, length) in [(250_000, 8), (24_000, 4_000)] {
            assert_eq!(bytes_of_second_read(keys, length), 0, "{keys} keys");
        }
    }
}
