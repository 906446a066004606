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
use tokio::time::timeout_at;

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

/// The slots of a node.
#[derive(Debug, Default)]
pub(crate) struct EntrySlots {
    slots: Arc<FairShare<()>>,
    /// The number of calls so far.
    calls: AtomicU64,
    /// That number when the last round began. The first waiting group holds the lock.
    round_end: tokio::sync::Mutex<u64>,
}

impl EntrySlots {
    /// Waits for a slot, behind the groups that came earlier. It is taken for at most `lifetime`.
    pub(crate) async fn acquire(&self, threads: usize, round_trip: Duration, lifetime: Duration) -> Turn<()> {
        let began = clock::now();
        let for_network = (round_trip.as_micros() / ROUND_TRIP_PER_SLOT.as_micros()) as usize;
        let capacity = threads * SLOTS_PER_THREAD + for_network;
        let slot_among = |slots| self.slots.acquire((), slots, lifetime, || 1);
        let call = self.calls.fetch_add(1, Ordering::Relaxed);
        let mut round_end = self.round_end.lock().await;
        let free =
            slot_among(if call < *round_end { capacity * ROUND_FACTOR } else { capacity }).now_or_never();
        if let Some(slot) = free {
            return slot;
        }
        let slot = match timeout_at(began + MAX_ROUND_WAIT, slot_among(threads + for_network)).await {
            Ok(slot) => slot,
            Err(_) => slot_among(capacity).await,
        };
        *round_end = self.calls.load(Ordering::Relaxed);
        slot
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
                let _slot = slots.acquire(1, Duration::ZERO, Duration::from_secs(1)).await;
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
}
