//! Decides when the groups of a node apply entries one after another.
//!
//! Otherwise each group would block a thread of its own, with all its changes in memory.

use std::time::Duration;

use state_machine::engine::StateEngine;
use tokio::sync::{Mutex, MutexGuard};

use super::load::Load;
use crate::observability::waits::WaitCause;
use crate::seams::clock;

/// How often a slowed entry checks whether the database has caught up.
const PACING_INTERVAL: Duration = Duration::from_millis(5);

/// An entry waits in at most one of them, so a small entry never waits for the queue of large ones.
#[derive(Debug, Default)]
pub(super) struct ApplyQueues([Mutex<()>; 2]);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Queue {
    /// Large entries, and those that are slowed down.
    Large,
    /// All others, while a write to the database blocks.
    Small,
}

/// What a group holds until it has written its changes.
pub struct ApplyGuard<'a> {
    load: &'a Load,
    held: Option<(Queue, MutexGuard<'a, ()>)>,
}

impl<'a> ApplyGuard<'a> {
    pub fn new(load: &'a Load) -> Self {
        Self { load, held: None }
    }

    /// Waits until the next entry may be applied.
    pub async fn acquire(&mut self, is_large: bool, is_stalled: bool) {
        if is_large {
            self.wait_in(Queue::Large).await;
        } else if is_stalled && self.held.is_none() {
            self.wait_in(Queue::Small).await;
        }
    }

    pub fn release(&mut self) {
        self.held = None;
    }

    /// Waits for as long as the database needs for these bytes. Its own write stall would also stop small writes.
    pub async fn pace(&mut self, engine: &dyn StateEngine, bytes: usize) {
        self.release();
        self.wait_in(Queue::Large).await;
        let _waiter = self.load.waits[WaitCause::Apply].begin_wait();
        let began = clock::now();
        while let Some(rate) = engine.max_write_rate()
            && let Some(left) =
                Duration::from_secs_f64(bytes as f64 / rate as f64).checked_sub(began.elapsed())
        {
            tokio::time::sleep(left.min(PACING_INTERVAL)).await;
        }
    }

    async fn wait_in(&mut self, queue: Queue) {
        if self.held.as_ref().is_none_or(|(held, _)| *held != queue) {
            self.release();
            let locked = self.load.apply_queues.0[queue as usize].lock();
            self.held = Some((queue, self.load.waits[WaitCause::Apply].wait(locked).await));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::{FutureExt as _, poll};

    use super::*;

    #[tokio::test]
    async fn a_small_entry_does_not_wait_for_the_queue_of_large_ones() {
        let load = Load::default();
        let [mut first, mut second, mut small] = std::array::from_fn(|_| ApplyGuard::new(&load));
        first.acquire(true, false).await;
        second.acquire(false, true).await;
        assert!(small.acquire(false, true).now_or_never().is_none());
        let mut large = pin!(second.acquire(true, true));
        assert!(poll!(&mut large).is_pending());
        assert!(small.acquire(false, true).now_or_never().is_some());
        drop(first);
        large.await;
    }
}
