//! Limits the entries in flight of all groups that this node leads.
//!
//! Each entry in flight is work for several tasks. With hundreds of them on a busy processor, heartbeats wait for
//! so long that leaders lose their quorum. Groups take turns instead, and their entries grow meanwhile.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::fair_share::{FairShare, Lease};
use crate::seams::clock;

/// This many entries keep a thread busy, although each waits for disks.
const SLOTS_PER_THREAD: usize = 8;
/// There is a further slot for each such part of the round trip.
const ROUND_TRIP_PER_SLOT: Duration = Duration::from_millis(1);
/// The node is overloaded if a group waits this long for a slot.
const OVERLOAD_WAIT: Duration = Duration::from_millis(200);
/// It then counts as overloaded for this long.
const OVERLOAD_TIME: Duration = Duration::from_secs(1);

/// The slots of a node.
#[derive(Debug, Default)]
pub struct EntrySlots {
    slots: Arc<FairShare<()>>,
    overloaded_until: Mutex<Option<Instant>>,
}

impl EntrySlots {
    /// Waits for a slot, behind the groups that came earlier. It is taken for at most `lifetime`.
    pub async fn acquire(&self, threads: usize, round_trip: Duration, lifetime: Duration) -> Lease<()> {
        let began = clock::now();
        let for_network = (round_trip.as_micros() / ROUND_TRIP_PER_SLOT.as_micros()) as usize;
        let slot = self.slots.acquire((), threads * SLOTS_PER_THREAD + for_network, lifetime, || 1).await;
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
        assert_eq!(time_of(4 * SLOTS_PER_THREAD, Duration::ZERO).await, (2 * OVERLOAD_WAIT, true));
        tokio::time::sleep(OVERLOAD_TIME).await;
        assert!(!slots.is_overloaded());
    }
}
