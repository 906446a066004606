//! Division of the memory limit into caches and buffers.
//!
//! ```text
//!     memory ─┬─ 10 %  everything without a limit of its own: code, threads, idle connections
//!             ├─ 11 %  replicas, with their compiled schemas and client sessions
//!             ├─ 12 %  memtables of the state, four
//!             ├─ 12 %  buffers of the log, four: a flush of the state has the size of nearly one
//!             ├─  3 %  Raft entry cache
//!             ├─  5 %  pending writes
//!             ├─ 10 %  requests and responses
//!             ├─ 92 MiB for each GiB: reads, evaluations, peer frames, watch queues, cached scripts
//!             ├─ 80 MiB for each GiB: large evaluations
//!             └─ rest  block cache
//! ```
//!
//! A part whose size is set individually keeps that size. Each part has a minimum and a maximum.
//! The block cache gets the rest, so the parts never exceed the memory limit. The result
//! depends only on the settings, so `--print-config` shows it.
//!
//! The part for replicas determines how many of them the node can hold.

use state_machine::sizes::MIN_REQUEST_MEMORY_BYTES;
use units::ByteSize;

/// The memtables of each database: one is active, three may wait to be flushed.
pub const MEMTABLE_COUNT: u64 = 4;
/// The memory of a replica without client sessions: the tasks, channels and buffers of its Raft
/// group.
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
    pub requests: ByteSize,
    pub reads: ByteSize,
    pub evaluations: ByteSize,
    pub large_evaluations: ByteSize,
    pub peer_frames: ByteSize,
    pub watch_queues: ByteSize,
    /// Cached scripts and idle interpreters.
    pub scripts: ByteSize,
    /// Replicas, compiled schemas and client sessions.
    pub replicas: ByteSize,
}

/// Parts whose size is set individually.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct MemoryOverrides {
    pub block_cache: Option<ByteSize>,
    /// One memtable of the state.
    pub write_buffer: Option<ByteSize>,
    /// One memtable of the log.
    pub log_buffer: Option<ByteSize>,
    pub raft_entry_cache: Option<ByteSize>,
    pub pending_writes: Option<ByteSize>,
    pub requests: Option<ByteSize>,
}

/// With a smaller block cache, index blocks would be read from disk for every request.
const MIN_BLOCK_CACHE: ByteSize = ByteSize::mib(8);
/// With less memory, the pools are too small for the largest requests. Those then run alone, and exceed them.
const MEMORY_FOR_LARGEST_REQUESTS: ByteSize = ByteSize::mib(512);
/// The pools have their maximum size with this much memory.
const MEMORY_FOR_MAX_POOLS: ByteSize = ByteSize::mib(4096);
/// The pool of a node with enough memory for the largest requests, and that of a smaller one.
const REQUEST_MEMORY: ByteSize = ByteSize::mib(64);
const SMALL_REQUEST_MEMORY: ByteSize = ByteSize::mib(40);
/// A smaller memtable would produce too many small files.
pub(crate) const MIN_MEMTABLE: ByteSize = ByteSize::mib(1);
/// The largest request must fit.
pub(crate) const MIN_CONNECTION_MEMORY: ByteSize = ByteSize(MIN_REQUEST_MEMORY_BYTES as u64);
/// The memory usage of a node without data.
const MIN_OTHER_MEMORY: ByteSize = ByteSize::mib(48);

impl MemoryBudget {
    /// The sizes without a memory limit. With one, these are the maximum sizes of all parts except the
    /// block cache and the replicas.
    pub const DEFAULT: Self = Self {
        block_cache: ByteSize::mib(256),
        write_buffer: ByteSize::mib(128),
        log_buffer: ByteSize::mib(64),
        raft_entry_cache: ByteSize::mib(256),
        pending_writes: ByteSize::mib(64),
        requests: ByteSize::mib(512),
        reads: ByteSize::mib(128),
        evaluations: ByteSize::mib(96),
        large_evaluations: ByteSize::mib(320),
        peer_frames: ByteSize::mib(80),
        watch_queues: ByteSize::mib(32),
        scripts: ByteSize::mib(32),
        replicas: ByteSize::mib(256),
    };

    /// The parts without a memory limit.
    pub(crate) fn without_limit(overrides: &MemoryOverrides) -> Self {
        Self::DEFAULT.with_overrides(overrides)
    }

    /// Divides a memory limit. Pending writes get at least the size of the largest batch.
    ///
    /// If the limit is smaller than [`min_memory`], the parts exceed it.
    pub(crate) fn divide(memory: ByteSize, chosen: &MemoryOverrides, largest_batch: ByteSize) -> Self {
        let percentage = |percent, least, most| percentage(memory, percent, least).min(most).max(least);
        let least_requests = ByteSize::mib((memory.0 >> 20) / 8).clamp(SMALL_REQUEST_MEMORY, REQUEST_MEMORY);
        let mut parts = Self {
            block_cache: ByteSize(0),
            write_buffer: percentage(3, MIN_MEMTABLE, Self::DEFAULT.write_buffer),
            log_buffer: percentage(3, MIN_MEMTABLE, Self::DEFAULT.log_buffer),
            raft_entry_cache: percentage(3, ByteSize(0), Self::DEFAULT.raft_entry_cache),
            pending_writes: percentage(5, largest_batch, Self::DEFAULT.pending_writes),
            requests: percentage(10, least_requests, Self::DEFAULT.requests),
            reads: pool(memory, Self::DEFAULT.reads),
            evaluations: pool(memory, Self::DEFAULT.evaluations),
            large_evaluations: large_pool(memory),
            peer_frames: pool(memory, Self::DEFAULT.peer_frames),
            watch_queues: pool(memory, Self::DEFAULT.watch_queues),
            scripts: pool(memory, Self::DEFAULT.scripts),
            // It has no maximum, because the number of replicas must be able to grow with the memory.
            replicas: percentage(11, ByteSize(0), memory),
        }
        .with_overrides(chosen);
        if chosen.block_cache.is_none() {
            let rest = ByteSize(memory.0.saturating_sub(parts.total_with_other(memory).0));
            parts.block_cache = rest.max(MIN_BLOCK_CACHE);
        }
        parts
    }

    /// The number of replicas that the node can hold.
    pub(crate) fn max_replicas(&self) -> u32 {
        u32::try_from(self.replicas.0 / REPLICA_MEMORY.0).unwrap_or(u32::MAX)
    }

    /// The memory for client sessions on a node with this number of replicas, and compiled schemas of this size.
    pub fn session_bytes(&self, replicas: usize, schema_bytes: usize) -> u64 {
        let used = IDLE_REPLICA_MEMORY.0.saturating_mul(replicas as u64).saturating_add(schema_bytes as u64);
        self.replicas.0.saturating_sub(used).max(self.replicas.0 / MIN_SESSION_DIVISOR)
    }

    /// The sum of all parts.
    pub fn total(&self) -> ByteSize {
        ByteSize(self.max_sizes().iter().fold(0, |sum, (_, bytes)| sum.saturating_add(bytes.0)))
    }

    /// The sum of all parts and of the memory without a limit of its own.
    pub(crate) fn total_with_other(&self, memory: ByteSize) -> ByteSize {
        ByteSize(self.total().0.saturating_add(percentage(memory, 10, MIN_OTHER_MEMORY).0))
    }

    /// The maximum size of each part, with its name in metrics.
    pub fn max_sizes(&self) -> [(&'static str, ByteSize); 13] {
        let times = |count: u64, size: ByteSize| ByteSize(size.0.saturating_mul(count));
        [
            ("block_cache", self.block_cache),
            ("write_buffers", times(MEMTABLE_COUNT, self.write_buffer)),
            ("raft_log_buffers", times(MEMTABLE_COUNT, self.log_buffer)),
            ("raft_entry_cache", self.raft_entry_cache),
            ("pending_writes", self.pending_writes),
            ("requests", self.requests),
            ("reads", self.reads),
            ("evaluations", self.evaluations),
            ("large_evaluations", self.large_evaluations),
            ("peer_frames", self.peer_frames),
            ("watch_queues", self.watch_queues),
            ("scripts", self.scripts),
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
            requests: chosen.requests.unwrap_or(self.requests),
            ..self
        }
    }
}

/// The smallest memory limit, in steps of 8 MiB, that holds all parts. None if it would be larger
/// than 1 TiB, because an individually set size is too large.
pub(crate) fn min_memory(chosen: &MemoryOverrides, largest_batch: ByteSize) -> Option<ByteSize> {
    const STEP_MIB: u64 = 8;
    let fits = |mib| {
        let memory = ByteSize::mib(mib);
        MemoryBudget::divide(memory, chosen, largest_batch).total_with_other(memory) <= memory
    };
    // All memtables grow at the same limits, so a slightly higher one may not hold the parts.
    let mut candidates = (STEP_MIB..=1 << 20).step_by(STEP_MIB as usize);
    candidates.find(|mib| (*mib..mib + STEP_MIB).all(fits)).map(ByteSize::mib)
}

/// The size of a pool. It is the same from 512 MiB to 1 GiB, where the block cache needs the memory more.
fn pool(memory: ByteSize, max_size: ByteSize) -> ByteSize {
    let scaled = memory.0.max(2 * memory.min(MEMORY_FOR_LARGEST_REQUESTS).0).min(MEMORY_FOR_MAX_POOLS.0);
    ByteSize::mib((max_size.0 >> 20) * scaled / MEMORY_FOR_MAX_POOLS.0).max(ByteSize::mib(1))
}

/// The pool for large evaluations. The smallest nodes have almost no room for it.
fn large_pool(memory: ByteSize) -> ByteSize {
    let missing = MEMORY_FOR_LARGEST_REQUESTS.0.saturating_sub(memory.0);
    pool(ByteSize(memory.0.saturating_sub(missing)), MemoryBudget::DEFAULT.large_evaluations)
}

/// A percentage of the memory in whole MiB, but at least `least`.
fn percentage(memory: ByteSize, percent: u64, least: ByteSize) -> ByteSize {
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

    fn in_mib(parts: MemoryBudget) -> [u64; 13] {
        parts.max_sizes().map(|(_, bytes)| bytes.0 >> 20)
    }

    #[test]
    fn parts_of_common_memory_limits() {
        let none = MemoryOverrides::default();
        // In the order of `max_sizes`.
        assert_eq!(in_mib(of(256, &none)), [14, 28, 28, 7, 16, 40, 16, 12, 1, 10, 4, 4, 28]);
        assert_eq!(in_mib(of(512, &none)), [9, 60, 60, 15, 25, 64, 32, 24, 80, 20, 8, 8, 56]);
        assert_eq!(in_mib(of(1024, &none)), [215, 120, 120, 30, 51, 102, 32, 24, 80, 20, 8, 8, 112]);
        assert_eq!(in_mib(of(4096, &none)), [1_210, 488, 256, 122, 64, 409, 128, 96, 320, 80, 32, 32, 450]);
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
        let mib = |replicas| parts.session_bytes(replicas, 0) >> 20;
        assert_eq!(parts.session_bytes(24, 30 << 20) >> 20, 50);
        assert_eq!([0, 24, 430, 100_000].map(mib), [84, 80, 12, 10]);
        let replicas = parts.max_replicas() as usize;
        let used = parts.session_bytes(replicas, 0) + IDLE_REPLICA_MEMORY.0 * replicas as u64;
        assert!(used <= parts.replicas.0);
    }

    #[test]
    fn the_parts_add_up_to_the_memory_limit() {
        let none = MemoryOverrides::default();
        for mib in (min_memory(&none, BATCH).unwrap().0 >> 20)..3_000 {
            let memory = ByteSize::mib(mib);
            let parts = of(mib, &none);
            assert_eq!(parts.total_with_other(memory), memory, "{parts:?}");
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
        assert_eq!(in_mib(of(1024, &chosen))[..2], [207, 128]);
        let chosen = MemoryOverrides { block_cache: Some(ByteSize::mib(64)), ..MemoryOverrides::default() };
        assert_eq!(in_mib(of(1024, &chosen))[..2], [64, 120]);
    }

    #[test]
    fn the_minimum_memory_limit_is_known() {
        assert_eq!(min_memory(&MemoryOverrides::default(), BATCH), Some(ByteSize::mib(248)));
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
            [256, 512, 256, 256, 64, 512, 128, 96, 320, 80, 32, 32, 256]
        );
        let chosen = MemoryOverrides { log_buffer: Some(ByteSize::mib(8)), ..MemoryOverrides::default() };
        assert_eq!(in_mib(MemoryBudget::without_limit(&chosen))[..3], [256, 512, 32]);
    }
}
