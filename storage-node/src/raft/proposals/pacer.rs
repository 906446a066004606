//! Decides when a group proposes an entry while others are in flight.
//!
//! The latency of an entry is the round trip to a majority, and the service time of processors and disks.
//! Further entries can use the round trip. In the service time they would only queue, and each has a fixed cost.
//! So entries follow each other at half the service time: each node needs at most about that much. If the nodes
//! get busy, the service time grows, and so do the entries.

use std::time::Duration;

use tokio::time::Instant;

/// The most entries of a group in flight.
pub const MAX_ENTRIES_IN_FLIGHT: u32 = 32;
/// This many entries may follow each other at once. Commands arrive at random, and timers are only accurate to a
/// millisecond.
const BURST: u32 = 4;
/// With a round trip below this part of the service time, waiting for an entry costs too little to avoid it.
const MIN_ROUND_TRIP_DIVISOR: u32 = 2;
/// A shorter round trip is that of loopback, or within a rack.
const MIN_ROUND_TRIP: Duration = Duration::from_micros(400);

/// A token bucket for the entries of one group.
#[derive(Debug)]
pub struct Pacer {
    /// The round trip to the nearest majority.
    pub round_trip: Duration,
    /// The moving average of the rest of the latency.
    service_time: Duration,
    /// When the bucket is full again.
    full_at: Instant,
}

impl Pacer {
    pub fn new(now: Instant) -> Self {
        Self { round_trip: Duration::ZERO, service_time: Duration::from_millis(1), full_at: now }
    }

    /// When the next entry may follow those in flight. None: when they have completed.
    pub fn next_entry_at(&self) -> Option<Instant> {
        let is_network_slow =
            self.round_trip >= MIN_ROUND_TRIP.max(self.service_time / MIN_ROUND_TRIP_DIVISOR);
        is_network_slow
            .then(|| self.full_at.checked_sub(self.interval() * (BURST - 1)).unwrap_or(self.full_at))
    }

    pub fn record_proposal(&mut self, now: Instant) {
        self.full_at = (self.full_at.max(now) + self.interval()).min(now + self.interval() * BURST);
    }

    /// Records the time from the proposal of an entry to its result. A single stall changes little.
    pub fn record_latency(&mut self, latency: Duration) {
        let sample = latency.saturating_sub(self.round_trip).min(self.service_time * 3 + MIN_ROUND_TRIP);
        self.service_time = (self.service_time * 7 + sample) / 8;
    }

    /// The limit of entries in flight is not reached at this rate, so no command waits for a whole round trip.
    fn interval(&self) -> Duration {
        (self.service_time / 2)
            .max((self.round_trip + self.service_time) / (MAX_ENTRIES_IN_FLIGHT - 2 * BURST))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::seams::clock;

    /// The entries that are proposed during the latency of the first one, if commands never stop arriving.
    fn entries_in_flight(round_trip_us: u64, service_us: u64) -> u32 {
        let began = clock::now();
        let mut pacer = Pacer { round_trip: Duration::from_micros(round_trip_us), ..Pacer::new(began) };
        let latency = Duration::from_micros(round_trip_us + service_us);
        (0..100).for_each(|_| pacer.record_latency(latency));
        let mut next = Some(began);
        let mut count = 0;
        while let Some(now) = next.filter(|at| *at < began + latency) {
            pacer.record_proposal(now);
            (next, count) = (pacer.next_entry_at().map(|at| at.max(now)), count + 1);
        }
        count
    }

    #[test]
    fn entries_are_pipelined_only_as_far_as_the_network_is_the_limit() {
        assert_eq!(entries_in_flight(100, 100), 1, "loopback");
        assert_eq!(entries_in_flight(1_000, 5_000), 1, "busy nodes");
        assert_eq!(entries_in_flight(2_200, 1_000), 10);
        assert_eq!(entries_in_flight(11_000, 10_000), 8);
        assert!((24..MAX_ENTRIES_IN_FLIGHT).contains(&entries_in_flight(100_000, 1_000)));
    }
}
