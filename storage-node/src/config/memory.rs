//! Division of the memory limit into caches and buffers.
//!
//! ```text
//!     memory ─┬─ 10 %  everything without a limit of its own: code, threads, active requests
//!             ├─ 11 %  replicas, and the client sessions of their partitions
//!             ├─ 16 %  memtables of the state, four
//!             ├─  8 %  memtables of the log, four
//!             ├─ 10 %  Raft entry cache
//!             ├─  5 %  pending writes
//!             ├─ 10 %  connections: half for Redis and text clients, half for HTTP
//!             └─ rest  up to 128 MiB of headroom for large requests, and the block cache
//! ```
//!
//! A part whose size is set individually keeps that size. Each part has a minimum and a maximum.
//! The block cache gets the rest, so the parts never exceed the memory limit. The result
//! depends only on the settings, so `--print-config` shows it.
//!
//! The part for replicas determines how many of them the node can hold.

use units::ByteSize;

/// The memtables of each database: one is active, three may wait to be flushed.
pub const MEMTABLE_COUNT: u64 = 4;
/// Connection limits: one for Redis and text clients, one for HTTP.
const CONNECTION_LIMITS: u64 = 2;
/// The memory of a replica without client sessions: the tasks, channels and buffers of its Raft
/// group. `docs/internals/benchmarks/data-plane.md` has the measurement.
const IDLE_REPLICA_MEMORY: ByteSize = ByteSize::kib(170);
/// The memory that each replica needs on average, with its part of all client sessions.
const REPLICA_MEMORY: ByteSize = ByteSize::kib(200);
/// At least this fraction of the part for replicas is available to client sessions, even if a node
/// has more replicas than it can hold.
const MIN_SESSION_DIVISOR: u64 = 8;

/// The maximum size of each part.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemoryBudget {
    pub block_cache: ByteSize,
    /// One memtable of the state.
    pub write_buffer: ByteSize,
    /// One memtable of the log.
    pub log_buffer: ByteSize,
    pub raft_entry_cache: ByteSize,
    pub pending_writes: ByteSize,
    /// Buffers of connections, for each of the two limits.
    pub connections: ByteSize,
    /// Replicas and client sessions.
    pub replicas: ByteSize,
}

/// Parts whose size is set individually.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct MemoryOverrides {
    pub block_cache: Option<ByteSize>,
    /// One memtable of the state.
    pub write_buffer: Option<ByteSize>,
    /// One memtable of the log.
    pub log_buffer: Option<ByteSize>,
    pub raft_entry_cache: Option<ByteSize>,
    pub pending_writes: Option<ByteSize>,
    /// Buffers of connections, for each of the two limits.
    pub connections: Option<ByteSize>,
}

/// The sizes without a memory limit. With one, these are the maximum sizes of all parts except the
/// block cache.
const DEFAULT_BUDGET: MemoryBudget = MemoryBudget {
    block_cache: ByteSize::mib(256),
    write_buffer: ByteSize::mib(128),
    log_buffer: ByteSize::mib(64),
    raft_entry_cache: ByteSize::mib(256),
    pending_writes: ByteSize::mib(64),
    connections: ByteSize::mib(256),
    replicas: ByteSize::mib(256),
};

/// With a smaller block cache, index blocks would be read from disk for every request.
const MIN_BLOCK_CACHE: ByteSize = ByteSize::mib(8);
/// Four fifths of the rest stay free, up to this size. Large requests need it when the caches are full: for
/// gRPC, for reads that are not complete, and for copies that the allocator has not returned yet.
const MAX_HEADROOM: ByteSize = ByteSize::mib(128);
/// A smaller memtable would produce too many small files.
pub const MIN_MEMTABLE: ByteSize = ByteSize::mib(1);
/// The largest request must fit.
pub const MIN_CONNECTION_MEMORY: ByteSize = ByteSize::mib(32);
/// The memory usage of a node without data.
const MIN_OTHER_MEMORY: ByteSize = ByteSize::mib(48);

impl MemoryBudget {
    /// The parts without a memory limit.
    pub fn without_limit(overrides: &MemoryOverrides) -> Self {
        DEFAULT_BUDGET.with_overrides(overrides)
    }

    /// Divides a memory limit. Pending writes get at least the size of the largest batch.
    ///
    /// If the limit is smaller than [`min_memory`], the parts exceed it.
    pub fn divide(memory: ByteSize, chosen: &MemoryOverrides, largest_batch: ByteSize) -> Self {
        let share = |percent, least, most| share(memory, percent, least).min(most).max(least);
        let mut parts = Self {
            block_cache: ByteSize(0),
            write_buffer: share(4, MIN_MEMTABLE, DEFAULT_BUDGET.write_buffer),
            log_buffer: share(2, MIN_MEMTABLE, DEFAULT_BUDGET.log_buffer),
            raft_entry_cache: share(10, ByteSize(0), DEFAULT_BUDGET.raft_entry_cache),
            pending_writes: share(5, largest_batch, DEFAULT_BUDGET.pending_writes),
            connections: share(5, MIN_CONNECTION_MEMORY, DEFAULT_BUDGET.connections),
            replicas: Self::replicas_of(Some(memory)),
        }
        .with_overrides(chosen);
        if chosen.block_cache.is_none() {
            let rest = ByteSize(memory.0.saturating_sub(parts.total_with_other(memory).0));
            let headroom = self::share(rest, 80, ByteSize(0)).min(MAX_HEADROOM);
            parts.block_cache = ByteSize(rest.0 - headroom.0).max(MIN_BLOCK_CACHE);
        }
        parts
    }

    /// The part for replicas. It has no maximum, because the number of replicas must be able to grow
    /// with the memory.
    pub fn replicas_of(memory: Option<ByteSize>) -> ByteSize {
        memory.map_or(DEFAULT_BUDGET.replicas, |memory| share(memory, 11, ByteSize(0)))
    }

    /// The number of replicas that the node can hold.
    pub fn max_replicas(&self) -> u32 {
        u32::try_from(self.replicas.0 / REPLICA_MEMORY.0).unwrap_or(u32::MAX)
    }

    /// The memory for client sessions on a node with this number of replicas.
    pub fn session_bytes(&self, replicas: usize) -> u64 {
        let idle = IDLE_REPLICA_MEMORY.0.saturating_mul(replicas as u64);
        self.replicas.0.saturating_sub(idle).max(self.replicas.0 / MIN_SESSION_DIVISOR)
    }

    /// The sum of all parts.
    pub fn total(&self) -> ByteSize {
        ByteSize(self.max_sizes().iter().fold(0, |sum, (_, bytes)| sum.saturating_add(bytes.0)))
    }

    /// The sum of all parts and of the memory without a limit of its own.
    pub fn total_with_other(&self, memory: ByteSize) -> ByteSize {
        ByteSize(self.total().0.saturating_add(share(memory, 10, MIN_OTHER_MEMORY).0))
    }

    /// The maximum size of each part, with its name in metrics.
    pub fn max_sizes(&self) -> [(&'static str, ByteSize); 7] {
        let times = |count: u64, size: ByteSize| ByteSize(size.0.saturating_mul(count));
        [
            ("block_cache", self.block_cache),
            ("write_buffers", times(MEMTABLE_COUNT, self.write_buffer)),
            ("raft_log_buffers", times(MEMTABLE_COUNT, self.log_buffer)),
            ("raft_entry_cache", self.raft_entry_cache),
            ("pending_writes", self.pending_writes),
            ("connections", times(CONNECTION_LIMITS, self.connections)),
            ("replicas", self.replicas),
        ]
    }

    fn with_overrides(self, chosen: &MemoryOverrides) -> Self {
        Self {
            block_cache: chosen.block_cache.unwrap_or(self.block_cache),
            write_buffer: chosen.write_buffer.unwrap_or(self.write_buffer),
            log_buffer: chosen.log_buffer.unwrap_or(self.log_buffer),
            raft_entry_cache: chosen.raft_entry_cache.unwrap_or(self.raft_entry_cache),
            pending_writes: chosen.pending_writes.unwrap_or(self.pending_writes),
            connections: chosen.connections.unwrap_or(self.connections),
            replicas: self.replicas,
        }
    }
}

/// The smallest memory limit, in steps of 8 MiB, that holds all parts. None if it would be larger
/// than 1 TiB, because an individually set size is too large.
pub fn min_memory(chosen: &MemoryOverrides, largest_batch: ByteSize) -> Option<ByteSize> {
    let mut candidates = (1..=1 << 17).map(|steps| ByteSize::mib(8 * steps));
    candidates.find(|memory| {
        MemoryBudget::divide(*memory, chosen, largest_batch).total_with_other(*memory) <= *memory
    })
}

/// A percentage of the memory in whole MiB, but at least `least`.
fn share(memory: ByteSize, percent: u64, least: ByteSize) -> ByteSize {
    let exact = memory.0 / 100 * percent;
    ByteSize(exact >> 20 << 20).max(least)
}

#[cfg(test)]
mod tests {
    use super::*;

    const BATCH: ByteSize = ByteSize::mib(16);

    fn of(mib: u64, chosen: &MemoryOverrides) -> MemoryBudget {
        MemoryBudget::divide(ByteSize::mib(mib), chosen, BATCH)
    }

    fn in_mib(parts: MemoryBudget) -> [u64; 7] {
        parts.max_sizes().map(|(_, bytes)| bytes.0 >> 20)
    }

    #[test]
    fn parts_of_common_memory_limits() {
        let none = MemoryOverrides::default();
        // Block cache, state memtables, log memtables, Raft entry cache, pending writes,
        // connections, replicas.
        assert_eq!(in_mib(of(256, &none)), [8, 40, 20, 25, 16, 64, 28]);
        assert_eq!(in_mib(of(512, &none)), [30, 80, 40, 51, 25, 64, 56]);
        assert_eq!(in_mib(of(1024, &none)), [187, 160, 80, 102, 51, 102, 112]);
        assert_eq!(in_mib(of(4096, &none)), [1_613, 512, 256, 256, 64, 408, 450]);
        assert_eq!(in_mib(of(16_384, &none)), [11_216, 512, 256, 256, 64, 512, 1_802]);
    }

    #[test]
    fn the_number_of_replicas_grows_with_the_memory() {
        let none = MemoryOverrides::default();
        let replicas = [256, 512, 768, 1024, 4096].map(|mib| of(mib, &none).max_replicas());
        assert_eq!(replicas, [143, 286, 430, 573, 2_304]);
    }

    #[test]
    fn client_sessions_get_the_memory_that_replicas_leave_free() {
        let parts = of(768, &MemoryOverrides::default());
        let mib = |replicas| parts.session_bytes(replicas) >> 20;
        assert_eq!([0, 24, 430, 100_000].map(mib), [84, 80, 12, 10]);
        let replicas = parts.max_replicas() as usize;
        let used = parts.session_bytes(replicas) + IDLE_REPLICA_MEMORY.0 * replicas as u64;
        assert!(used <= parts.replicas.0);
    }

    #[test]
    fn the_parts_and_the_headroom_add_up_to_the_memory_limit() {
        let none = MemoryOverrides::default();
        for mib in (min_memory(&none, BATCH).unwrap().0 >> 20)..3_000 {
            let memory = ByteSize::mib(mib);
            let parts = of(mib, &none);
            let headroom = memory.0.checked_sub(parts.total_with_other(memory).0).unwrap();
            assert!(headroom == MAX_HEADROOM.0 || headroom <= 4 * parts.block_cache.0, "{parts:?}");
            assert!(parts.block_cache >= MIN_BLOCK_CACHE, "{parts:?}");
        }
    }

    #[test]
    fn a_higher_limit_makes_no_part_smaller() {
        let none = MemoryOverrides::default();
        for mib in 16..3_000 {
            let grown = in_mib(of(mib + 1, &none)).into_iter().skip(1);
            assert!(in_mib(of(mib, &none)).into_iter().skip(1).zip(grown).all(|(less, more)| less <= more));
        }
    }

    #[test]
    fn an_individual_size_is_kept_and_the_block_cache_gets_the_rest() {
        let chosen = MemoryOverrides { write_buffer: Some(ByteSize::mib(32)), ..MemoryOverrides::default() };
        assert_eq!(in_mib(of(512, &chosen)), [20, 128, 40, 51, 25, 64, 56]);
        let chosen = MemoryOverrides { block_cache: Some(ByteSize::mib(64)), ..MemoryOverrides::default() };
        assert_eq!(in_mib(of(512, &chosen)), [64, 80, 40, 51, 25, 64, 56]);
    }

    #[test]
    fn the_minimum_memory_limit_is_known() {
        assert_eq!(min_memory(&MemoryOverrides::default(), BATCH), Some(ByteSize::mib(240)));
        let chosen = MemoryOverrides { block_cache: Some(ByteSize::mib(1024)), ..MemoryOverrides::default() };
        let memory = min_memory(&chosen, BATCH).unwrap();
        assert!(MemoryBudget::divide(memory, &chosen, BATCH).total_with_other(memory) <= memory);
        let endless = MemoryOverrides { block_cache: Some(ByteSize(u64::MAX)), ..MemoryOverrides::default() };
        assert_eq!(min_memory(&endless, BATCH), None);
    }

    #[test]
    fn without_a_memory_limit_the_sizes_are_fixed() {
        assert_eq!(
            in_mib(MemoryBudget::without_limit(&MemoryOverrides::default())),
            [256, 512, 256, 256, 64, 512, 256]
        );
        let chosen = MemoryOverrides { log_buffer: Some(ByteSize::mib(8)), ..MemoryOverrides::default() };
        assert_eq!(in_mib(MemoryBudget::without_limit(&chosen)), [256, 512, 32, 256, 64, 512, 256]);
    }
}
