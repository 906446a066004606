//! Divides a capacity of bytes evenly among the tables that use it now.
//!
//! A table waits while it holds its share, and no other table waits for it. So the queues behind this one stay
//! short, and a busy table delays others only by its share.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::seams::clock;

/// Smaller work need not wait for a share: it hardly delays other work.
pub const MIN_SHARED_BYTES: usize = 16 << 10;

/// The bytes that each table holds. `K` identifies a table.
#[derive(Debug)]
pub struct FairShare<K> {
    state: Mutex<State<K>>,
}

#[derive(Debug)]
struct State<K> {
    tables: BTreeMap<K, Table>,
    last_turn: u64,
}

#[derive(Debug, Default)]
struct Table {
    /// The expiry and the size of each turn, the oldest first.
    turns: BTreeMap<u64, (Instant, usize)>,
    bytes: usize,
    /// The turns and the waiting callers. Without any, the table is removed.
    users: usize,
    queue: Arc<Queue>,
}

#[derive(Debug, Default)]
struct Queue {
    /// Held by the first of the waiting callers.
    head: tokio::sync::Mutex<()>,
    released: Notify,
}

/// Bytes of a table's share. Dropping it releases them.
#[derive(Debug)]
pub struct Turn<K: Ord> {
    share: Arc<FairShare<K>>,
    table: K,
    id: u64,
}

impl<K> Default for FairShare<K> {
    fn default() -> Self {
        Self { state: Mutex::new(State { tables: BTreeMap::new(), last_turn: 0 }) }
    }
}

impl<K: Ord + Clone> FairShare<K> {
    /// Waits until the table holds less than its share of `capacity`, behind its earlier callers. Then it takes
    /// `bytes()`, also beyond the share.
    ///
    /// The turn counts for at most `lifetime`. Work that is stuck, such as an entry without a majority, must not
    /// block the other work of its table.
    pub async fn acquire(
        self: &Arc<Self>,
        table: K,
        capacity: usize,
        lifetime: Duration,
        bytes: impl Fn() -> usize,
    ) -> Turn<K> {
        let queue = {
            let mut state = self.state.lock();
            let own = state.tables.entry(table.clone()).or_default();
            own.users += 1;
            Arc::clone(&own.queue)
        };
        let mut turn = Turn { share: Arc::clone(self), table, id: 0 };
        let _head = queue.head.lock().await;
        while let Err(expiry) = self.try_acquire(&mut turn, capacity, lifetime, bytes()) {
            // After the timeout, the oldest turn no longer counts.
            let _ = tokio::time::timeout_at(expiry, queue.released.notified()).await;
        }
        turn
    }

    /// The error is the time at which the oldest turn of the table expires.
    fn try_acquire(
        &self,
        turn: &mut Turn<K>,
        capacity: usize,
        lifetime: Duration,
        bytes: usize,
    ) -> Result<(), Instant> {
        let State { tables, last_turn } = &mut *self.state.lock();
        let now = clock::now();
        let share = capacity / tables.len().max(1);
        let Some(own) = tables.get_mut(&turn.table) else { return Ok(()) };
        while let Some(oldest) = own.turns.first_entry() {
            match *oldest.get() {
                (expiry, _) if expiry <= now => own.bytes -= oldest.remove().1,
                (expiry, _) if own.bytes >= share => return Err(expiry),
                _ => break,
            }
        }
        *last_turn += 1;
        turn.id = *last_turn;
        own.turns.insert(turn.id, (now + lifetime, bytes));
        own.bytes += bytes;
        Ok(())
    }
}

impl<K: Ord> Drop for Turn<K> {
    fn drop(&mut self) {
        let tables = &mut self.share.state.lock().tables;
        let Some(own) = tables.get_mut(&self.table) else { return };
        own.bytes -= own.turns.remove(&self.id).map_or(0, |(_, bytes)| bytes);
        own.users -= 1;
        own.queue.released.notify_one();
        if own.users == 0 {
            tables.remove(&self.table);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::{FutureExt as _, poll};

    use super::*;

    const LIFETIME: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn a_table_waits_for_its_own_share_in_order_and_not_for_other_tables() {
        let share = Arc::new(FairShare::default());
        let acquire = |table| share.acquire(table, 100, LIFETIME, || 50);
        let first = acquire("busy").await;
        let second = acquire("busy").await;
        let mut third = pin!(acquire("busy"));
        let mut fourth = pin!(acquire("busy"));
        assert!(poll!(&mut third).is_pending() && poll!(&mut fourth).is_pending());

        let quiet = acquire("quiet").now_or_never().unwrap();
        drop(first);
        assert!(poll!(&mut third).is_pending(), "its share is now a half");
        drop(second);
        assert!(poll!(&mut fourth).is_pending());
        let third = third.now_or_never().unwrap();
        drop((third, quiet, fourth.await));
        assert!(share.state.lock().tables.is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn a_turn_that_is_never_released_expires() {
        let share = Arc::new(FairShare::default());
        let began = clock::now();
        let _stuck = share.acquire(1, 100, LIFETIME, || 500).await;
        assert!(share.acquire(1, 100, LIFETIME, || 1).now_or_never().is_none());
        share.acquire(1, 100, LIFETIME, || 1).await;
        assert_eq!(began.elapsed(), LIFETIME);
        assert_eq!(share.state.lock().tables[&1].users, 1);
    }
}
