//! The memory pools of a node. Each is a part of the setting `memory`: see `docs/internals/admission.md`.
//!
//! ```text
//!   MemoryBudget ─▶ Pools ─▶ Pool ─▶ Reservation of a Holder
//! ```

use std::sync::Arc;

use state_machine::partition::execution::MAX_SMALL_MEMORY_BYTES;
use units::ByteSize;

pub use self::holder::{Holder, Purpose, UserId};
pub use self::partial_results::PartialResults;
pub use self::pool::{Pool, Reservation};
pub use self::shared::{Account, Claim, SharedAllocation};
pub use self::waiting_results::{SMALL_RESULT_BYTES, reserve_result};
use crate::config::MemoryBudget;
use crate::observability::waits::{WaitCause, Waits};

mod holder;
mod partial_results;
mod pool;
mod shared;
mod waiting_results;

/// All pools. Clones share them.
#[derive(Debug, Clone)]
pub struct Pools {
    /// The requests and responses of all ports, and the parts of responses that are not complete.
    pub requests: Arc<Pool>,
    /// Writes, from their admission to their result.
    pub(crate) pending_writes: Arc<Pool>,
    /// Pages, counts, large values and the history, which are read on threads of their own.
    pub reads: Arc<Pool>,
    /// Other work on threads of its own, with little memory.
    pub evaluations: Arc<Pool>,
    /// Work that needs too much memory for the two pools above, and must not delay their work.
    pub large_evaluations: Arc<Pool>,
    /// Frames from other nodes that have arrived in part.
    pub peer_frames: Arc<Pool>,
    /// Recent changes for watches.
    pub watch_queues: Arc<Pool>,
}

impl Pools {
    pub(crate) fn new(budget: &MemoryBudget, waits: &Waits) -> Self {
        let counted = |size: ByteSize, limit| Pool::with_counters(size.as_usize(), waits[limit].clone());
        Self {
            requests: counted(budget.requests, WaitCause::Requests),
            pending_writes: Pool::new(budget.pending_writes.as_usize()),
            reads: counted(budget.reads, WaitCause::Reads),
            evaluations: counted(budget.evaluations, WaitCause::Evaluations),
            large_evaluations: counted(budget.large_evaluations, WaitCause::Evaluations),
            peer_frames: Pool::new(budget.peer_frames.as_usize()),
            watch_queues: Pool::new(budget.watch_queues.as_usize()),
        }
    }

    /// The pool for work of this size that is not a read.
    pub fn for_evaluation(&self, bytes: usize) -> &Arc<Pool> {
        if bytes > MAX_SMALL_MEMORY_BYTES { &self.large_evaluations } else { &self.evaluations }
    }

    /// Each pool, with its name in metrics.
    pub fn named(&self) -> [(&'static str, &Arc<Pool>); 7] {
        let Self {
            requests,
            pending_writes,
            reads,
            evaluations,
            large_evaluations,
            peer_frames,
            watch_queues,
        } = self;
        [
            ("requests", requests),
            ("pending_writes", pending_writes),
            ("reads", reads),
            ("evaluations", evaluations),
            ("large_evaluations", large_evaluations),
            ("peer_frames", peer_frames),
            ("watch_queues", watch_queues),
        ]
    }
}

/// The pools of a node without a memory limit.
impl Default for Pools {
    fn default() -> Self {
        Self::new(&MemoryBudget::DEFAULT, &Waits::default())
    }
}

#[cfg(test)]
mod tests {
    use units::ByteSize;

    use super::*;

    #[test]
    fn each_pool_is_a_part_of_the_budget() {
        let parts = MemoryBudget::DEFAULT.max_sizes();
        for (name, pool) in Pools::default().named() {
            assert!(parts.contains(&(name, ByteSize(pool.capacity() as u64))), "{name}");
        }
    }
}
