//! Decides when the proposer creates its next entry.

use std::time::Duration;

use tokio::time::Instant;

use super::Backlog;
use super::latency::Latency;

/// The most entries of a group in flight.
const MAX_ENTRIES_IN_FLIGHT: usize = 32;
/// No entry follows one that is this late, and it no longer counts towards the share of its table. Its group has
/// probably lost its majority, and each further entry would have an unknown outcome.
pub(super) const OVERDUE_THRESHOLD: Duration = Duration::from_millis(500);

#[derive(Debug, Clone, Copy)]
pub(super) struct Inputs<'a> {
    pub now: Instant,
    /// None if the queue is held, or has nothing that may leave it.
    pub backlog: Option<Backlog>,
    pub entries_in_flight: usize,
    /// When the oldest of them was proposed.
    pub oldest: Option<Instant>,
    /// Whether the leader knows the effects of all of them. Otherwise it cannot evaluate a write.
    pub knows_effects: bool,
    pub max_entry_bytes: usize,
    pub latency: &'a Latency,
}

/// What the proposer does, unless an entry completes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Decision {
    Propose,
    AwaitProposal,
    AwaitFullEntry,
    AwaitCompletion,
}

pub(super) fn decide(inputs: Inputs<'_>) -> Decision {
    let Inputs { now, backlog, latency, .. } = inputs;
    let Some(oldest) = inputs.oldest else {
        return if backlog.is_some() { Decision::Propose } else { Decision::AwaitProposal };
    };
    if inputs.entries_in_flight >= MAX_ENTRIES_IN_FLIGHT
        || now > oldest + latency.round_trip + OVERDUE_THRESHOLD
        || !inputs.knows_effects && backlog.is_some_and(|backlog| backlog.begins_with_write)
    {
        return Decision::AwaitCompletion;
    }
    match backlog {
        // A full entry gains nothing by waiting.
        Some(backlog) if backlog.bytes >= inputs.max_entry_bytes => Decision::Propose,
        _ if !latency.is_network_slow() => Decision::AwaitFullEntry,
        None => Decision::AwaitProposal,
        Some(_) => Decision::Propose,
    }
}

#[cfg(test)]
mod tests {
    use runtime::seams::clock;

    use super::*;

    #[test]
    fn a_write_follows_entries_in_flight_if_their_effects_are_known_and_waiting_gains_nothing() {
        let now = clock::now();
        let loopback = Latency::new(Duration::ZERO);
        let slow = Latency::new(Duration::from_millis(10));
        let backlog = |bytes, begins_with_write| Some(Backlog { bytes, begins_with_write });
        let busy = Inputs {
            now,
            backlog: backlog(1, true),
            entries_in_flight: 1,
            oldest: Some(now),
            knows_effects: true,
            max_entry_bytes: 100,
            latency: &slow,
        };
        for (inputs, expected) in [
            (busy, Decision::Propose),
            (Inputs { backlog: None, ..busy }, Decision::AwaitProposal),
            (Inputs { knows_effects: false, ..busy }, Decision::AwaitCompletion),
            (Inputs { knows_effects: false, backlog: backlog(1, false), ..busy }, Decision::Propose),
            (Inputs { now: now + 2 * OVERDUE_THRESHOLD, ..busy }, Decision::AwaitCompletion),
            (Inputs { entries_in_flight: 32, ..busy }, Decision::AwaitCompletion),
            (Inputs { latency: &loopback, ..busy }, Decision::AwaitFullEntry),
            (Inputs { latency: &loopback, backlog: backlog(100, true), ..busy }, Decision::Propose),
            (Inputs { latency: &loopback, entries_in_flight: 0, oldest: None, ..busy }, Decision::Propose),
        ] {
            assert_eq!(decide(inputs), expected, "{inputs:?}");
        }
    }
}
