//! What the proposals of a group wait for.

use std::sync::Arc;

use runtime::observability::waits::WaitCause;

use super::Proposals;

/// The activity of the proposer lasts until this is dropped.
pub(super) struct Activity<'a>(&'a Proposals);

impl Proposals {
    pub(super) fn begin(&self, activity: WaitCause) -> Activity<'_> {
        *self.activity.lock() = Some(activity);
        Activity(self)
    }

    /// Adds the proposals that have no result. `commit` is what the entries in flight wait for. The waits of
    /// prefetches, and of the proposer itself at a limit, are counted where they happen.
    pub(crate) fn count_waits(
        &self,
        commit: impl FnOnce() -> WaitCause,
        add: &mut impl FnMut(WaitCause, usize),
    ) {
        let pending = Arc::strong_count(&self.pending) - 1;
        if pending == 0 {
            return;
        }
        let queue = self.queue.lock();
        let taken = pending.saturating_sub(queue.commands.len());
        let queued = queue.commands.len().saturating_sub(queue.fair_order.prefetching.len());
        let memory = (!queue.fair_order.awaiting_memory.is_empty()).then_some(WaitCause::Evaluations);
        drop(queue);
        let activity = *self.activity.lock();
        match activity.or(memory) {
            Some(WaitCause::Execution) => add(WaitCause::Execution, taken + queued),
            Some(limit) => {
                add(limit, queued.saturating_sub(1));
                add(commit(), taken);
            }
            None => add(commit(), taken + queued),
        }
    }
}

impl Drop for Activity<'_> {
    fn drop(&mut self) {
        *self.0.activity.lock() = None;
    }
}
