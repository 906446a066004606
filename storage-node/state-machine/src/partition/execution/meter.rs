//! Counts the work and the memory of one command, operation or transaction.
//!
//! An evaluation begins in a cheap tier. At the limits of that tier it is rolled back, and runs again in a higher
//! one. Only the limits of the highest tier reject it. They count bytes, so they do not depend on the load.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use bytes::Bytes;
use proto::failure;
use proto::v1::{Failure, Limit};

use super::Interruption;
use crate::engine::StateError;
use crate::sizes::MAX_WRITTEN_BYTES;

/// The most work, as bytes that are read. It delays all writes to the partition.
pub const MAX_WORK_BYTES: usize = 256 << 20;
/// The most memory of one command, without its effects and its encoded reply.
pub(crate) const MAX_MEMORY_BYTES: usize = 64 << 20;
/// No further write begins once replicas must derive this much: index entries, deletes of tree nodes, and
/// values that they copy. So a single item can always be deleted.
pub(crate) const MAX_DERIVED_BYTES: usize = 16 << 20;
/// More memory needs [`Tier::Medium`].
pub const MAX_SMALL_MEMORY_BYTES: usize = 4 << 20;
/// A value of the largest default size fits, together with its copy.
const MAX_MEDIUM_MEMORY_BYTES: usize = MAX_WRITTEN_BYTES;
const MAX_INLINE_WORK_BYTES: usize = 512 << 10;
/// The most work and memory of a command that runs only to prefetch its tree nodes.
pub const MAX_REHEARSAL_BYTES: usize = 128 << 10;
/// The first records count until the command ends. That saves an allocation for each.
const MAX_UNTRACKED_BYTES: usize = 256 << 10;

/// The rejections of all meters that the node has not taken for its metrics yet.
pub static METER_REJECTIONS: AtomicU64 = AtomicU64::new(0);

/// Where an evaluation runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Tier {
    /// On a thread that also serves heartbeats and other requests: little work, and little memory.
    Inline,
    /// On a thread of its own, with little memory.
    Thread,
    /// The same, with memory for a large value.
    Medium,
    /// The same, up to the limits that reject it.
    Large,
}

impl Tier {
    /// The lowest tier with a thread that has this much memory.
    pub fn with_memory(bytes: usize) -> Self {
        [Self::Thread, Self::Medium]
            .into_iter()
            .find(|tier| bytes <= tier.memory_bytes())
            .unwrap_or(Self::Large)
    }

    /// The most memory of an evaluation. The node reserves it before the evaluation gets a thread.
    pub fn memory_bytes(self) -> usize {
        match self {
            Self::Inline | Self::Thread => MAX_SMALL_MEMORY_BYTES,
            Self::Medium => MAX_MEDIUM_MEMORY_BYTES,
            Self::Large => MAX_MEMORY_BYTES + MAX_WRITTEN_BYTES,
        }
    }
}

/// What an evaluation was charged.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Cost {
    pub work_bytes: usize,
    /// The most memory at any time, with the effects and the replies.
    pub memory_bytes: usize,
}

/// Why an evaluation ends without its effects.
#[derive(Debug)]
pub(super) enum Stop {
    /// The client gets this failure.
    Rejected(Failure),
    Interrupted(Interruption),
}

pub(super) type MeteredResult<T> = Result<T, Stop>;

#[derive(Debug)]
pub(super) struct Meter {
    tier: Tier,
    cost: Cost,
    /// Memory that counts until [`Meter::release`].
    held_bytes: usize,
    /// The size of the records that are still in use.
    tracked_bytes: Option<Arc<AtomicUsize>>,
    /// The effects and the replies so far. They have their own limits.
    output_bytes: usize,
    /// The memory of the running script. It depends on the garbage collector, so it is not part of the cost.
    script_bytes: usize,
}

/// A record that counts as long as any slice of it exists.
struct TrackedRecord {
    record: Bytes,
    total: Arc<AtomicUsize>,
}

impl Cost {
    /// Adds an evaluation that has run after this one.
    pub(super) fn add(&mut self, later: Self) {
        self.work_bytes = self.work_bytes.saturating_add(later.work_bytes);
        self.memory_bytes = self.memory_bytes.max(later.memory_bytes);
    }
}

impl Meter {
    pub(crate) fn new(tier: Tier) -> Self {
        Self {
            tier,
            cost: Cost::default(),
            held_bytes: 0,
            tracked_bytes: None,
            output_bytes: 0,
            script_bytes: 0,
        }
    }

    /// A meter that interrupts its command after [`MAX_REHEARSAL_BYTES`].
    pub(crate) fn for_rehearsal() -> Self {
        Self {
            cost: Cost { work_bytes: MAX_INLINE_WORK_BYTES - MAX_REHEARSAL_BYTES, memory_bytes: 0 },
            script_bytes: MAX_SMALL_MEMORY_BYTES - MAX_REHEARSAL_BYTES,
            ..Self::new(Tier::Inline)
        }
    }

    pub(crate) fn cost(&self) -> Cost {
        self.cost
    }

    pub(crate) fn held_bytes(&self) -> usize {
        self.held_bytes
    }

    /// Interrupts an evaluation in a lower tier.
    pub(crate) fn require(&self, tier: Tier) -> MeteredResult<()> {
        if self.tier < tier { Err(Interruption::NeedsTier(tier).into()) } else { Ok(()) }
    }

    /// Counts work that takes about as long as reading this many bytes.
    pub(crate) fn charge(&mut self, bytes: usize) -> MeteredResult<()> {
        let total = self.cost.work_bytes.saturating_add(bytes);
        self.cost.work_bytes = total.min(MAX_WORK_BYTES);
        if total <= MAX_INLINE_WORK_BYTES {
            return Ok(());
        }
        check_limit(Limit::WorkBytes, MAX_WORK_BYTES, total)?;
        self.require(Tier::Thread)
    }

    /// Announces a step that has its own limits, and may cost this much.
    pub(crate) fn announce(&mut self, step: Cost) -> MeteredResult<()> {
        self.record_memory(self.used_bytes().saturating_add(step.memory_bytes))?;
        if step.work_bytes > MAX_INLINE_WORK_BYTES { self.require(Tier::Thread) } else { Ok(()) }
    }

    /// Counts memory until [`Meter::release`].
    pub(crate) fn hold(&mut self, bytes: usize) -> MeteredResult<()> {
        self.held_bytes = self.held_bytes.saturating_add(bytes);
        let used = self.used_bytes();
        self.record_memory(used.min(MAX_MEMORY_BYTES))?;
        check_limit(Limit::MemoryBytes, MAX_MEMORY_BYTES, used.saturating_add(self.script_bytes))
    }

    pub(crate) fn set_script_bytes(&mut self, bytes: usize) {
        self.script_bytes = bytes;
    }

    pub(crate) fn release(&mut self) {
        self.held_bytes = 0;
    }

    /// Counts a record from the database, until its last slice is dropped.
    pub(crate) fn track(&mut self, record: Bytes) -> MeteredResult<Bytes> {
        if self.held_bytes + record.len() <= MAX_UNTRACKED_BYTES {
            return self.hold(record.len()).map(|()| record);
        }
        let total = Arc::clone(self.tracked_bytes.get_or_insert_default());
        total.fetch_add(record.len(), Ordering::Relaxed);
        let tracked = Bytes::from_owner(TrackedRecord { record, total });
        self.hold(0).map(|()| tracked)
    }

    /// Records the size of the effects and the replies.
    pub(crate) fn set_output(&mut self, bytes: usize) -> MeteredResult<()> {
        self.output_bytes = bytes;
        self.record_memory(self.used_bytes())
    }

    fn used_bytes(&self) -> usize {
        let tracked = self.tracked_bytes.as_ref().map_or(0, |bytes| bytes.load(Ordering::Relaxed));
        self.held_bytes.saturating_add(tracked)
    }

    fn record_memory(&mut self, used_bytes: usize) -> MeteredResult<()> {
        let total = used_bytes.saturating_add(self.output_bytes);
        self.cost.memory_bytes = self.cost.memory_bytes.max(total);
        let total = total.saturating_add(self.script_bytes);
        if total <= MAX_SMALL_MEMORY_BYTES {
            return Ok(());
        }
        self.require(Tier::with_memory(total))
    }
}

pub(super) fn check_limit(what: Limit, limit: usize, actual: usize) -> MeteredResult<()> {
    if actual <= limit { Ok(()) } else { Err(over_limit(what, limit, actual).into()) }
}

#[cold]
fn over_limit(what: Limit, limit: usize, actual: usize) -> Failure {
    METER_REJECTIONS.fetch_add(1, Ordering::Relaxed);
    let mut failure = failure::over_limit(what, limit as u64, actual as u64);
    failure.message.push_str("; nothing was done: use fewer keys or elements at once");
    failure
}

impl AsRef<[u8]> for TrackedRecord {
    fn as_ref(&self) -> &[u8] {
        &self.record
    }
}

impl Drop for TrackedRecord {
    fn drop(&mut self) {
        self.total.fetch_sub(self.record.len(), Ordering::Relaxed);
    }
}

impl From<Failure> for Stop {
    fn from(failure: Failure) -> Self {
        Self::Rejected(failure)
    }
}

impl From<Interruption> for Stop {
    fn from(interruption: Interruption) -> Self {
        Self::Interrupted(interruption)
    }
}

impl From<StateError> for Stop {
    fn from(error: StateError) -> Self {
        Self::Interrupted(match error {
            StateError::WouldBlock => Interruption::NeedsTier(Tier::Thread),
            error => Interruption::State(error),
        })
    }
}
