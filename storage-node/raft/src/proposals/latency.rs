//! Decides whether a group proposes an entry while others are in flight.
//!
//! The latency of an entry is the round trip to a majority, and the service time of processors and disks.
//! Further entries can use the round trip. In the service time they would only queue, and each has a fixed cost.

use std::time::Duration;

/// With a round trip below this part of the service time, waiting for an entry costs too little to avoid it.
const MIN_ROUND_TRIP_DIVISOR: u32 = 2;
/// A shorter round trip is that of loopback, or within a rack.
const MIN_ROUND_TRIP: Duration = Duration::from_micros(400);

/// The latency of the entries of one group.
#[derive(Debug)]
pub(crate) struct Latency {
    /// The round trip to the nearest majority.
    pub round_trip: Duration,
    /// The moving average of the rest.
    service_time: Duration,
}

impl Latency {
    pub(crate) fn new(round_trip: Duration) -> Self {
        Self { round_trip, service_time: Duration::from_millis(1) }
    }

    pub(crate) fn is_network_slow(&self) -> bool {
        self.round_trip >= MIN_ROUND_TRIP.max(self.service_time / MIN_ROUND_TRIP_DIVISOR)
    }

    /// Records the time from the proposal of an entry to its result. A single stall changes little.
    pub(crate) fn record(&mut self, latency: Duration) {
        let sample = latency.saturating_sub(self.round_trip).min(self.service_time * 3 + MIN_ROUND_TRIP);
        self.service_time = (self.service_time * 7 + sample) / 8;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_are_pipelined_only_if_the_network_is_the_limit() {
        let is_network_slow = |round_trip_us, service_us| {
            let mut latency = Latency::new(Duration::from_micros(round_trip_us));
            (0..100).for_each(|_| latency.record(Duration::from_micros(round_trip_us + service_us)));
            latency.is_network_slow()
        };
        assert!(!is_network_slow(100, 100), "loopback");
        assert!(!is_network_slow(1_000, 5_000), "busy nodes");
        assert!(is_network_slow(2_200, 1_000));
    }
}
