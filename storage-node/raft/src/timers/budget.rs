//! How many ticks a node grants at one check, and to which replicas.
//!
//! A node does not know how much of the processor other programs leave to it. So the budget shrinks while its checks
//! run late, and grows while they are punctual, like the congestion window of TCP.

use std::collections::BTreeMap;
use std::time::Duration;

use placement::ReplicaId;
use tokio::time::Instant;

const MAX_HEARTBEATS_PER_PROCESSOR: f64 = 32.0;
/// An election counts as this many heartbeats.
const ELECTION_COST: usize = 2;
const SHRINK_FACTOR: f64 = 0.25;
/// 23 punctual checks make up for a late one.
const GROWTH_FACTOR: f64 = 1.0625;
/// A longer delay of a check is a pause of the process, which says little about the next ones.
const MAX_LATENESS: Duration = Duration::from_secs(1);
/// The average lateness is over about this many checks.
const AVERAGED_CHECKS: u32 = 8;
/// The messages of an election wait for a processor about this many times.
const WAITS_PER_ELECTION: u32 = 16;
/// Spreads consecutive numbers evenly: 2⁶⁴ divided by the golden ratio.
const SPREAD_FACTOR: u64 = 0x9E37_79B9_7F4A_7C15;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Tick {
    Heartbeat,
    /// The election timer runs until the replica has asked for votes once.
    Election,
}

/// The need of a replica for a tick.
#[derive(Debug, Clone, Copy)]
pub(super) struct Claim {
    pub tick: Tick,
    /// Whether clients probably wait for it.
    pub is_urgent: bool,
    /// Whether it is granted regardless of the budget.
    pub is_exempt: bool,
    pub since: Instant,
    pub replica: ReplicaId,
}

#[derive(Debug)]
pub(super) struct Budget {
    heartbeats: f64,
    max_heartbeats: f64,
    average_lateness: Duration,
}

impl Budget {
    pub(crate) fn new(processors: f64) -> Self {
        let max_heartbeats = (processors * MAX_HEARTBEATS_PER_PROCESSOR).max(1.0);
        Self { heartbeats: max_heartbeats, max_heartbeats, average_lateness: Duration::ZERO }
    }

    /// Records how late a check has begun, and whether the node lacks processor time.
    pub(crate) fn adapt(&mut self, lateness: Duration, is_busy: bool) {
        let factor = if is_busy { SHRINK_FACTOR } else { GROWTH_FACTOR };
        self.heartbeats = (self.heartbeats * factor).clamp(1.0, self.max_heartbeats);
        let sum = self.average_lateness * (AVERAGED_CHECKS - 1) + lateness.min(MAX_LATENESS);
        self.average_lateness = sum / AVERAGED_CHECKS;
    }

    /// How long an election may take on this node, beyond its normal timeout. An earlier attempt would cancel it.
    pub(crate) fn election_time(&self) -> Duration {
        self.average_lateness * WAITS_PER_ELECTION
    }

    /// Says for each claim whether it is granted. Each kind of tick has a queue for urgent claims and one for the
    /// others. Each queue has the whole budget and serves its oldest claims, so none waits forever.
    pub(crate) fn grant<T>(&self, mut claims: Vec<(T, Claim)>) -> impl Iterator<Item = (T, Claim, bool)> {
        // The followers of a lost node begin with different groups, which avoids split votes.
        claims.sort_unstable_by_key(|(_, claim)| (claim.since, claim.replica.0.wrapping_mul(SPREAD_FACTOR)));
        let mut queue_lengths = BTreeMap::new();
        claims.into_iter().map(move |(owner, claim)| {
            let position = queue_lengths.entry((claim.tick, claim.is_urgent)).or_insert(0);
            *position += usize::from(!claim.is_exempt);
            (owner, claim, claim.is_exempt || *position <= self.ticks(claim.tick))
        })
    }

    #[expect(clippy::cast_sign_loss, reason = "the budget is at least 1")]
    pub(crate) fn ticks(&self, tick: Tick) -> usize {
        match tick {
            Tick::Heartbeat => self.heartbeats as usize,
            Tick::Election => (self.heartbeats as usize).div_ceil(ELECTION_COST),
        }
    }
}

#[cfg(test)]
mod tests {
    use runtime::seams::clock;

    use super::*;

    #[test]
    fn the_budget_shrinks_to_one_tick_and_recovers() {
        let mut budget = Budget::new(2.0);
        let mut after = |checks, lateness_ms| {
            (0..checks).for_each(|_| budget.adapt(Duration::from_millis(lateness_ms), lateness_ms > 0));
            (budget.ticks(Tick::Heartbeat), budget.ticks(Tick::Election), budget.election_time().as_secs())
        };
        assert_eq!(after(10, 0), (64, 32, 0));
        assert_eq!(after(1, 60_000), (16, 8, 2));
        assert_eq!(after(100, 300), (1, 1, 4));
        assert_eq!(after(70, 0), (64, 32, 0));
    }

    #[test]
    fn the_smallest_budget_serves_exempt_claims_and_the_oldest_of_each_queue() {
        let start = clock::now();
        let claims = (0..100).rev().map(|number| {
            let claim = Claim {
                tick: if number < 50 { Tick::Heartbeat } else { Tick::Election },
                is_urgent: number % 10 == 9,
                is_exempt: [0, 77].contains(&number),
                since: start + Duration::from_secs(number),
                replica: ReplicaId(number),
            };
            (number, claim)
        });
        let budget = Budget::new(0.0);
        let granted = budget.grant(claims.collect()).filter(|(_, _, is_granted)| *is_granted);
        assert_eq!(granted.map(|(number, ..)| number).collect::<Vec<_>>(), [0, 1, 9, 50, 59, 77]);
    }
}
