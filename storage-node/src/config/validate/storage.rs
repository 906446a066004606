//! Validation of memory and disk settings.

use super::super::memory::{self, MIN_MEMTABLE, MemoryBudget, MemoryOverrides};
use super::super::{ByteSize, ConfigError, OrOff, Settings, Storage, TimeSpan};
use super::{Machine, at_least, invalid, required};

/// With this many bits per key, about one in 100,000 lookups is a false positive. More bits only
/// use memory.
const MAX_BLOOM_BITS: u8 = 24;
/// With a lower limit, compaction cannot keep up with almost any write load.
const MIN_BACKGROUND_RATE: ByteSize = ByteSize::mib(1);
/// A Raft snapshot is sent in chunks of this size, and the receiver expects a chunk within a
/// timeout.
const MIN_SNAPSHOT_RATE: ByteSize = ByteSize::mib(1);

/// Derives missing sizes from the memory limit. Also returns the limit that all sizes are parts of.
///
/// A `memory` setting must hold all parts. The limit of a container need not: a node with
/// individual sizes starts anyway, and the other parts get their minimum sizes. Without any limit,
/// the node uses at least the memory that all parts need.
pub fn divide_memory(
    given: Settings,
    machine: &dyn Machine,
) -> Result<(Settings, Option<ByteSize>), ConfigError> {
    let chosen = MemoryOverrides {
        block_cache: given.block_cache_bytes,
        write_buffer: given.write_buffer_bytes,
        log_buffer: given.raft_log_buffer_bytes,
        raft_entry_cache: given.raft_entry_cache_bytes,
        pending_writes: given.max_pending_write_bytes,
        connections: given.max_connection_bytes,
    };
    let batch = required("max_batch_bytes", given.max_batch_bytes)?;
    let memory = match given.memory {
        Some(OrOff::Off) => None,
        Some(OrOff::On(memory)) => Some(memory),
        None => machine.memory_limit().map(ByteSize).or_else(|| {
            let least = memory::min_memory(&chosen, batch).unwrap_or(ByteSize(0));
            machine.default_memory().map(|bytes| ByteSize(bytes).max(least))
        }),
    };
    let parts = memory.map_or_else(
        || MemoryBudget::without_limit(&chosen),
        |memory| MemoryBudget::divide(memory, &chosen, batch),
    );
    let whole = memory.filter(|memory| parts.total_with_other(*memory) <= *memory);
    if let (Some(OrOff::On(memory)), None) = (given.memory, whole) {
        return Err(invalid("memory", memory_error(memory, &chosen, batch)));
    }
    let settings = Settings {
        block_cache_bytes: Some(parts.block_cache),
        write_buffer_bytes: Some(parts.write_buffer),
        raft_log_buffer_bytes: Some(parts.log_buffer),
        raft_entry_cache_bytes: Some(parts.raft_entry_cache),
        max_pending_write_bytes: Some(parts.pending_writes),
        max_connection_bytes: Some(parts.connections),
        ..given
    };
    Ok((settings, whole))
}

fn memory_error(memory: ByteSize, chosen: &MemoryOverrides, batch: ByteSize) -> String {
    let least = match memory::min_memory(chosen, batch) {
        Some(least) => format!("{memory} is less than {least}, the minimum for all parts"),
        None => format!("{memory} is less than the sum of the sizes that are set individually"),
    };
    format!(
        "{least}: increase it, lower the sizes that are set individually, or write off to use fixed sizes"
    )
}

/// Validates memory and disk settings after missing sizes were derived.
pub fn storage(given: &Settings, memory: Option<ByteSize>) -> Result<Storage, ConfigError> {
    let buffer = |name, size| at_least(name, size, MIN_MEMTABLE, "every write is buffered there");
    Ok(Storage {
        memory: memory.map(ByteSize::as_usize),
        min_free_disk_percent: disk_nearly_full(given.min_free_disk_percent)?,
        block_cache_bytes: required("block_cache_bytes", given.block_cache_bytes)?.as_usize(),
        write_buffer_bytes: buffer("write_buffer_bytes", given.write_buffer_bytes)?.as_usize(),
        raft_log_buffer_bytes: buffer("raft_log_buffer_bytes", given.raft_log_buffer_bytes)?.as_usize(),
        raft_entry_cache_bytes: required("raft_entry_cache_bytes", given.raft_entry_cache_bytes)?.as_usize(),
        compression: required("compression", given.compression)?,
        bloom_bits: bloom_bits(given.bloom_bits)?,
        memory_mapped_reads: required("memory_mapped_reads", given.memory_mapped_reads)?.is_on(),
        background_bytes_per_second: background_rate(given.background_bytes_per_second)?,
        snapshot_bytes_per_second: match required(
            "snapshot_bytes_per_second",
            given.snapshot_bytes_per_second,
        )? {
            ByteSize(0) => 0,
            // The receiver aborts a snapshot that arrives more slowly.
            rate => rate.max(MIN_SNAPSHOT_RATE).0,
        },
        scrub_interval: required("scrub_interval", given.scrub_interval)?.on().map(TimeSpan::duration),
    })
}

fn disk_nearly_full(given: Option<u8>) -> Result<u8, ConfigError> {
    let percent = required("min_free_disk_percent", given)?;
    if percent > 50 {
        return Err(invalid("min_free_disk_percent", format!("{percent} is more than 50")));
    }
    Ok(percent)
}

fn bloom_bits(given: Option<u8>) -> Result<u8, ConfigError> {
    let bits = required("bloom_bits", given)?;
    if bits > MAX_BLOOM_BITS {
        let reason = format!("{bits} is more than the maximum of {MAX_BLOOM_BITS}; 10 is usual");
        return Err(invalid("bloom_bits", reason));
    }
    Ok(bits)
}

fn background_rate(given: Option<ByteSize>) -> Result<u64, ConfigError> {
    let rate = required("background_bytes_per_second", given)?;
    if rate.0 != 0 && rate < MIN_BACKGROUND_RATE {
        let reason = format!(
            "{rate} per second is less than {MIN_BACKGROUND_RATE}, so writes would wait for compactions; 0 means \
             no limit"
        );
        return Err(invalid("background_bytes_per_second", reason));
    }
    Ok(rate.0)
}
