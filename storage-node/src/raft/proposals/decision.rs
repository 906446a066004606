//! Decides when the proposer creates its next entry.

use std::time::Duration;

use tokio::time::Instant;

use super::Backlog;
use super::pacer::{MAX_ENTRIES_IN_FLIGHT, Pacer};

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
    pub pacer: &'a Pacer,
}

/// What the proposer does, unless an entry completes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Decision {
    Propose,
    AwaitProposal,
    /// Decide again at this time, or after a further proposal.
    AwaitTime(Instant),
    AwaitFullEntry,
    AwaitCompletion,
}

pub(super) fn decide(inputs: Inputs<'_>) -> Decision {
    let Inputs { now, backlog, pacer, .. } = inputs;
    let Some(oldest) = inputs.oldest else {
        return if backlog.is_some() { Decision::Propose } else { Decision::AwaitProposal };
    };
    if inputs.entries_in_flight >= MAX_ENTRIES_IN_FLIGHT as usize
        || now > oldest + pacer.round_trip + OVERDUE_THRESHOLD
        || !inputs.knows_effects && backlog.is_some_and(|backlog| backlog.begins_with_write)
    {
        return Decision::AwaitCompletion;
    }
    match (backlog, pacer.next_entry_at()) {
        // A full entry gains nothing by waiting.
        (Some(backlog), _) if backlog.bytes >= inputs.max_entry_bytes => Decision::Propose,
        (_, None) => Decision::AwaitFullEntry,
        (None, Some(_)) => Decision::AwaitProposal,
        (Some(_), Some(at)) if at <= now => Decision::Propose,
        (Some(_), Some(at)) => Decision::AwaitTime(at),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::seams::clock;

    #[test]
    fn a_write_follows_entries_in_flight_if_their_effects_are_known_and_waiting_gains_nothing() {
        let now = clock::now();
        let loopback = Pacer::new(now);
        let mut slow = Pacer::new(now);
        slow.round_trip = Duration::from_millis(10);
        let backlog = |bytes, begins_with_write| Some(Backlog { bytes, begins_with_write });
        let busy = Inputs {
            now,
            backlog: backlog(1, true),
            entries_in_flight: 1,
            oldest: Some(now),
            knows_effects: true,
            max_entry_bytes: 100,
            pacer: &slow,
        };
        for (inputs, expected) in [
            (busy, Decision::Propose),
            (Inputs { backlog: None, ..busy }, Decision::AwaitProposal),
            (Inputs { knows_effects: false, ..busy }, Decision::AwaitCompletion),
            (Inputs { knows_effects: false, backlog: backlog(1, false), ..busy }, Decision::Propose),
            (Inputs { now: now + 2 * OVERDUE_THRESHOLD, ..busy }, Decision::AwaitCompletion),
            (Inputs { entries_in_flight: 32, ..busy }, Decision::AwaitCompletion),
            (Inputs { pacer: &loopback, ..busy }, Decision::AwaitFullEntry),
            (Inputs { pacer: &loopback, backlog: backlog(100, true), ..busy }, Decision::Propose),
            (Inputs { pacer: &loopback, entries_in_flight: 0, oldest: None, ..busy }, Decision::Propose),
        ] {
            assert_eq!(decide(inputs), expected, "{inputs:?}");
        }
    }
}
