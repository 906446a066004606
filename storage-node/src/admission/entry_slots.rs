//! Limits the entries in flight of all groups that this node leads.
//!
//! Each entry in flight is work for several tasks. With hundreds of them on a busy processor, heartbeats wait for
//! so long that leaders lose their quorum. Groups take turns instead, and their entries grow meanwhile.
//!
//! Groups that had to wait go on together, as a round, once the earlier entries have completed. They then share their
//! frames, syncs and wake-ups on all nodes. One by one, each would pay for its own.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::FutureExt as _;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout_at};

use super::fair_share::{FairShare, Turn};
use crate::seams::clock;

/// This many entries keep a thread busy, although each waits for disks.
const SLOTS_PER_THREAD: usize = 8;
/// There is a further slot for each such part of the round trip.
const ROUND_TRIP_PER_SLOT: Duration = Duration::from_millis(1);
/// A round has up to this many times the slots.
const ROUND_FACTOR: usize = 2;
/// After this time, a round begins with the first free slot. So slow entries delay others only briefly.
const MAX_ROUND_WAIT: Duration = Duration::from_millis(20);
/// The node is overloaded if a group waits this long for a slot.
const OVERLOAD_WAIT: Duration = Duration::from_millis(200);
/// It then counts as overloaded for this long.
const OVERLOAD_TIME: Duration = Duration::from_secs(1);

/// The slots of a node.
#[derive(Debug, Default)]
pub struct EntrySlots {
    slots: Arc<FairShare<()>>,
    /// The number of calls so far.
    calls: AtomicU64,
    /// That number when the last round began. The first waiting group holds the lock.
    round_end: tokio::sync::Mutex<u64>,
    overloaded_until: Mutex<Option<Instant>>,
}

impl EntrySlots {
    /// Waits for a slot, behind the groups that came earlier. It is taken for at most `lifetime`.
    pub async fn acquire(&self, threads: usize, round_trip: Duration, lifetime: Duration) -> Turn<()> {
        let began = clock::now();
        let for_network = (round_trip.as_micros() / ROUND_TRIP_PER_SLOT.as_micros()) as usize;
        let capacity = threads * SLOTS_PER_THREAD + for_network;
        let slot_among = |slots| self.slots.acquire((), slots, lifetime, || 1);
        let call = self.calls.fetch_add(1, Ordering::Relaxed);
        let mut round_end = self.round_end.lock().await;
        let free =
            slot_among(if call < *round_end { capacity * ROUND_FACTOR } else { capacity }).now_or_never();
        let slot = if let Some(slot) = free {
            slot
        } else {
            let slot = match timeout_at(began + MAX_ROUND_WAIT, slot_among(threads + for_network)).await {
                Ok(slot) => slot,
                Err(_) => slot_among(capacity).await,
            };
            *round_end = self.calls.load(Ordering::Relaxed);
            slot
        };
        let now = clock::now();
        if now - began >= OVERLOAD_WAIT {
            *self.overloaded_until.lock() = Some(now + OVERLOAD_TIME);
        }
        slot
    }

    /// Whether groups have recently waited long for their turn.
    pub fn is_overloaded(&self) -> bool {
        self.overloaded_until.lock().is_some_and(|until| clock::now() < until)
    }
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn groups_that_had_to_wait_begin_together_also_beside_a_slow_entry() {
        for (slowest_ms, wait) in [(9, Duration::from_millis(9)), (400, MAX_ROUND_WAIT)] {
            let slots = EntrySlots::default();
            let began = clock::now();
            let entries = (0..2 * SLOTS_PER_THREAD as u64).map(async |group| {
                let _slot = slots.acquire(1, Duration::ZERO, OVERLOAD_TIME).await;
                let waited = began.elapsed();
                tokio::time::sleep(Duration::from_millis(if group == 0 { slowest_ms } else { group })).await;
                waited
            });
            assert_eq!(
                join_all(entries).await,
                [[Duration::ZERO; SLOTS_PER_THREAD], [wait; SLOTS_PER_THREAD]].concat()
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_long_queue_of_groups_is_an_overload() {
        let slots = EntrySlots::default();
        let time_of = async |groups, round_trip| {
            let began = clock::now();
            let entries = (0..groups).map(async |_| {
                let _slot = slots.acquire(1, round_trip, OVERLOAD_TIME).await;
                tokio::time::sleep(OVERLOAD_WAIT / 2).await;
            });
            join_all(entries).await;
            (began.elapsed(), slots.is_overloaded())
        };
        assert_eq!(time_of(2 * SLOTS_PER_THREAD, Duration::ZERO).await, (OVERLOAD_WAIT, false));
        assert_eq!(time_of(4 * SLOTS_PER_THREAD, OVERLOAD_WAIT / 2).await, (OVERLOAD_WAIT / 2, false));
        assert_eq!(
            time_of((1 + 3 * ROUND_FACTOR) * SLOTS_PER_THREAD, Duration::ZERO).await,
            (2 * OVERLOAD_WAIT, true)
        );
        tokio::time::sleep(OVERLOAD_TIME).await;
        assert!(!slots.is_overloaded());
    }
}
