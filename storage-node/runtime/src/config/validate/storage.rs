//! Validation of memory and disk settings.

use units::ByteSize;

use super::super::memory::{self, MIN_MEMTABLE, MemoryBudget, MemoryOverrides};
use super::super::{ConfigError, NodeConfig, Settings};
use super::{Machine, at_least, at_most, invalid};

/// With this many bits per key, about one in 100,000 lookups is a false positive. More bits only
/// use memory.
const MAX_BLOOM_BITS: u8 = 24;
/// With a lower limit, compaction cannot keep up with almost any write load.
const MIN_BACKGROUND_RATE: ByteSize = ByteSize::mib(1);
/// A Raft snapshot is sent in chunks of this size, and the receiver expects a chunk within a
/// timeout.
const MIN_SNAPSHOT_RATE: ByteSize = ByteSize::mib(1);

/// Derives missing sizes from the memory limit. `memory` is then the limit that all sizes are parts of.
///
/// A `memory` setting must hold all parts. The limit of a container need not: a node with
/// individual sizes starts anyway, and the other parts get their minimum sizes. Without any limit,
/// the node uses at least the memory that all parts need.
pub(crate) fn divide_memory(given: Settings, machine: &dyn Machine) -> Result<Settings, ConfigError> {
    let size = |bytes: usize| ByteSize(bytes as u64);
    let chosen = MemoryOverrides {
        block_cache: given.block_cache_bytes.map(size),
        write_buffer: given.write_buffer_bytes.map(size),
        log_buffer: given.raft_log_buffer_bytes.map(size),
        raft_entry_cache: given.raft_entry_cache_bytes.map(size),
        pending_writes: given.max_pending_write_bytes.map(size),
        requests: given.max_connection_bytes.map(size),
    };
    let batch = size(given.max_batch_bytes.unwrap_or(0));
    let memory = match given.memory {
        Some(memory) => memory.map(size),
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
    if let (Some(memory), None) = (given.memory.flatten().map(size), whole) {
        return Err(invalid("memory", memory_error(memory, &chosen, batch)));
    }
    Ok(Settings {
        memory: Some(whole.map(ByteSize::as_usize)),
        block_cache_bytes: Some(parts.block_cache.as_usize()),
        write_buffer_bytes: Some(parts.write_buffer.as_usize()),
        raft_log_buffer_bytes: Some(parts.log_buffer.as_usize()),
        raft_entry_cache_bytes: Some(parts.raft_entry_cache.as_usize()),
        max_pending_write_bytes: Some(parts.pending_writes.as_usize()),
        max_connection_bytes: Some(parts.requests.as_usize()),
        ..given
    })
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
pub(crate) fn check_storage(config: &mut NodeConfig) -> Result<(), ConfigError> {
    at_most("min_free_disk_percent", config.min_free_disk_percent, 50)?;
    at_most("bloom_bits", config.bloom_bits, MAX_BLOOM_BITS)?;
    let why = "every write is buffered there";
    at_least("write_buffer_bytes", config.write_buffer_bytes, MIN_MEMTABLE, why)?;
    at_least("raft_log_buffer_bytes", config.raft_log_buffer_bytes, MIN_MEMTABLE, why)?;
    if let rate @ 1.. = config.background_bytes_per_second as usize {
        let why = "writes would wait for compactions; 0 means no limit";
        at_least("background_bytes_per_second", rate, MIN_BACKGROUND_RATE, why)?;
    }
    if let rate @ 1.. = config.snapshot_bytes_per_second {
        config.snapshot_bytes_per_second = rate.max(MIN_SNAPSHOT_RATE.0);
    }
    Ok(())
}
