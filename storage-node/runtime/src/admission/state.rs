//! Derives the states of a node from the signals of its load.
//!
//! ```text
//!   late timer ───────────▶ busy ───────▶ fewer heartbeats and elections
//!   long wait for a slot ─▶ overloaded ─▶ gRPC calls that would miss their deadline are rejected
//!   missed heartbeat ─────▶ starved ────▶ other nodes wait longer before an election
//! ```

use std::time::Duration;

use tokio::time::Instant;

/// What a part of the node has observed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Signal {
    /// A timer was late by half of the heartbeat interval.
    LateTimer,
    /// It was late by the whole interval.
    MissedHeartbeat,
    /// A group has waited long for an entry slot.
    LongSlotWait,
    /// The compactions of RocksDB do not keep up.
    CompactionsBehind,
    /// Reads that miss the block cache wait for the disk.
    SlowReads,
}

/// A node can have several states at once, and usually has none.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum State {
    Busy,
    Overloaded,
    Starved,
    /// Large entries, restores and moves of items slow down.
    CompactionsBehind,
    /// Reads leave the worker threads, and keys are prefetched.
    SlowReads,
}

/// A signal causes a state for this long.
const RULES: [(Signal, State, Duration); 5] = [
    (Signal::LateTimer, State::Busy, Duration::from_millis(100)),
    (Signal::LongSlotWait, State::Overloaded, Duration::from_secs(1)),
    (Signal::MissedHeartbeat, State::Starved, Duration::from_secs(20)),
    (Signal::CompactionsBehind, State::CompactionsBehind, Duration::from_secs(2)),
    (Signal::SlowReads, State::SlowReads, Duration::from_secs(2)),
];

/// When each signal was last reported.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Signals([Option<Instant>; Signal::SlowReads as usize + 1]);

impl State {
    pub const ALL: [Self; 5] =
        [Self::Busy, Self::Overloaded, Self::Starved, Self::CompactionsBehind, Self::SlowReads];

    /// The name in metrics and in the API.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Busy => "busy",
            Self::Overloaded => "overloaded",
            Self::Starved => "starved",
            Self::CompactionsBehind => "compactions_behind",
            Self::SlowReads => "slow_reads",
        }
    }
}

impl Signals {
    pub(crate) fn record(&mut self, signal: Signal, now: Instant) {
        self.0[signal as usize] = Some(now);
    }

    /// Whether they cause a state at this time.
    pub(crate) fn cause(&self, state: State, now: Instant) -> bool {
        let mut rules = RULES.iter().filter(|(_, caused, _)| *caused == state);
        rules.any(|(signal, _, time)| self.0[*signal as usize].is_some_and(|at| now < at + *time))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::seams::clock;

    #[test]
    fn each_state_ends_by_itself_and_a_late_timer_rejects_no_call() {
        let began = clock::now();
        let states = |signal, after_ms| {
            let mut signals = Signals::default();
            signals.record(signal, began);
            let now = began + Duration::from_millis(after_ms);
            State::ALL.into_iter().filter(|state| signals.cause(*state, now)).collect::<Vec<_>>()
        };
        assert_eq!(states(Signal::LateTimer, 0), [State::Busy]);
        assert_eq!(states(Signal::LateTimer, 100), []);
        assert_eq!(states(Signal::MissedHeartbeat, 19_000), [State::Starved]);
        assert_eq!(states(Signal::LongSlotWait, 900), [State::Overloaded]);
        assert!(RULES.iter().all(|(signal, ..)| states(*signal, 20_000).is_empty()));
    }
}
