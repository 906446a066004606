//! Decides when the groups of a node apply entries one after another.
//!
//! Otherwise each group would block a thread of its own, with all its changes in memory.

use std::time::Duration;

use state_machine::engine::StateEngine;
use tokio::sync::{Mutex, MutexGuard};

use crate::seams::clock;

/// For large entries. It is taken first, so that a small entry waits for at most one of them.
static LARGE_WRITER: Mutex<()> = Mutex::const_new(());
/// For all entries while a write to the database blocks.
static STALLED_WRITER: Mutex<()> = Mutex::const_new(());
/// For entries that are slowed down, so that their rate is that of the whole node.
static PACED_WRITER: Mutex<()> = Mutex::const_new(());
/// How often a slowed entry checks whether the database has caught up.
const PACING_INTERVAL: Duration = Duration::from_millis(5);

/// The locks that a group holds until it has written its changes.
#[derive(Default)]
pub struct ApplyTurn {
    large: Option<MutexGuard<'static, ()>>,
    stalled: Option<MutexGuard<'static, ()>>,
}

impl ApplyTurn {
    /// Waits until the next entry may be applied.
    pub async fn acquire(&mut self, is_large: bool, is_stalled: bool) {
        if is_large && self.large.is_none() {
            self.release();
            self.large = Some(LARGE_WRITER.lock().await);
        }
        if is_stalled && self.stalled.is_none() {
            self.stalled = Some(STALLED_WRITER.lock().await);
        }
    }

    pub fn release(&mut self) {
        *self = Self::default();
    }

    /// Waits for as long as the database needs for these bytes. Its own write stall would also stop small writes.
    pub async fn pace(&mut self, engine: &dyn StateEngine, bytes: usize) {
        self.release();
        let _turn = PACED_WRITER.lock().await;
        let began = clock::now();
        while let Some(rate) = engine.max_write_rate()
            && let Some(left) =
                Duration::from_secs_f64(bytes as f64 / rate as f64).checked_sub(began.elapsed())
        {
            tokio::time::sleep(left.min(PACING_INTERVAL)).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::poll;

    use super::*;

    #[tokio::test]
    async fn a_small_entry_does_not_wait_for_the_queue_of_large_ones() {
        let [mut first, mut second, mut small] = std::array::from_fn(|_| ApplyTurn::default());
        first.acquire(true, false).await;
        second.acquire(false, true).await;
        let mut large = pin!(second.acquire(true, true));
        assert!(poll!(&mut large).is_pending());
        tokio::time::timeout(Duration::from_secs(60), small.acquire(false, true)).await.unwrap();
        drop((first, small));
        large.await;
    }
}
