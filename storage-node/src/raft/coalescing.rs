//! Coalesced heartbeats: a busy node lets its pings stand in for most heartbeats of its leaders.
//!
//! The timers and heartbeats of many awake replicas can use a whole processor. Without processor time, heartbeats
//! are late, followers elect other leaders, and those are balanced again later. So a node with too many awake
//! replicas, or in an overload, announces in its responses to pings that it coalesces heartbeats.
//!
//! - Its leaders stop their timers, and send a heartbeat once per second. Those that serve reads keep their lease.
//!   The others renew it before the next write.
//! - Their followers stop their timers too, as long as that node responds and messages of the leader arrive.
//! - Both reject vote requests meanwhile.
//!
//! A node does not know how much of the processor other programs leave to it. So it also counts as busy while its own
//! checks run late, and then delays the ticks of all replicas until they are punctual. Otherwise late heartbeats cause
//! vote requests, which use the rest of the processor and time out too.
//!
//! Safety does not depend on this module: such a replica behaves like one with a slow clock.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::Groups;
use super::network::peers::Peers;
use crate::seams::{clock, runtime, simulation};

/// The timers and heartbeats of this many awake replicas use a fifth of a processor, by an estimate from a profile.
const AWAKE_REPLICAS_PER_PROCESSOR: f64 = 256.0;
/// A node counts as busy for this long. Coalescing itself may end an overload.
const MIN_BUSY_TIME: Duration = Duration::from_secs(10);
/// A simulated node becomes busy at one of this many checks.
const SIMULATED_CHECKS_PER_OVERLOAD: u64 = 200;
/// With more awake replicas, each one ticks about once per heartbeat interval instead of five times. Ticks
/// are most of the cost of an idle replica, and without processor time all heartbeats are late.
const MAX_REPLICAS_WITH_FAST_TICKS: usize = 32;
/// The longest delay between ticks, in heartbeat intervals.
const MAX_TICK_DELAY_INTERVALS: u32 = 32;
/// A punctual check shortens the delay between ticks by one part in this many. So 22 checks halve it.
const TICK_DELAY_DECAY_DIVISOR: u32 = 32;

/// The delay between ticks after a check that ran this much too late.
fn next_tick_delay(delay: Duration, awake: usize, lateness: Duration, interval: Duration) -> Duration {
    if awake <= MAX_REPLICAS_WITH_FAST_TICKS {
        return Duration::ZERO;
    }
    let shorter = delay.saturating_sub(delay / TICK_DELAY_DECAY_DIVISOR);
    let next = if lateness > interval { delay * 2 } else { shorter };
    next.clamp(interval, interval * MAX_TICK_DELAY_INTERVALS)
}

/// The time in which the leaders of a node coalesce heartbeats. The node announces it earlier and for longer, so
/// that no follower expects heartbeats which are not sent.
#[derive(Debug, Default)]
struct BusyPeriod(Option<(Instant, Instant)>);

impl BusyPeriod {
    /// Returns whether coalescing is announced, and whether leaders may rely on that.
    fn update(&mut self, is_busy: bool, now: Instant, margin: Duration) -> (bool, bool) {
        self.0.take_if(|(_, end)| now >= *end + margin);
        if is_busy {
            self.0.get_or_insert((now + margin, now)).1 = now + margin + MIN_BUSY_TIME;
        }
        (self.0.is_some(), self.0.is_some_and(|(start, end)| (start..end).contains(&now)))
    }
}

/// Checks all awake replicas once per heartbeat interval. Runs until it is dropped.
pub async fn run(groups: Arc<Groups>, peers: Arc<Peers>, processors: f64) {
    let (timing, mut period) = (groups.timing(), BusyPeriod::default());
    let (interval, mut tick_delay) = (timing.heartbeat_interval, Duration::ZERO);
    loop {
        let due = clock::now() + interval;
        tokio::time::sleep_until(due).await;
        let lateness = due.elapsed();
        let awake = groups.matching(|group| !group.hibernation().is_hibernating());
        tick_delay = next_tick_delay(tick_delay, awake.len(), lateness, interval);
        runtime::delay_ticks(tick_delay);
        let is_busy = awake.len() as f64 > processors * AWAKE_REPLICAS_PER_PROCESSOR
            || tick_delay > interval
            || peers.entry_slots.is_overloaded()
            || simulation::happens_once_in(SIMULATED_CHECKS_PER_OVERLOAD);
        let (is_announced, may_coalesce) = period.update(is_busy, clock::now(), timing.node_timeout());
        peers.liveness().announce_coalescing(is_announced);
        for group in awake {
            group.coalesce_heartbeats(may_coalesce, timing).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ticks_slow_down_while_checks_are_late_and_recover_afterwards() {
        let (interval, late) = (Duration::from_millis(100), Duration::from_secs(1));
        let after = |checks, delay, awake, lateness| {
            (0..checks).fold(delay, |delay, _| next_tick_delay(delay, awake, lateness, interval))
        };
        assert_eq!(after(100, Duration::ZERO, 400, interval), interval);
        assert_eq!(after(2, interval, 400, late), interval * 4);
        let longest = after(100, interval, 400, late);
        assert_eq!(longest, interval * MAX_TICK_DELAY_INTERVALS);
        assert!(after(10, longest, 400, Duration::ZERO) > longest / 2);
        assert_eq!(after(120, longest, 400, Duration::ZERO), interval);
        assert_eq!(after(1, longest, MAX_REPLICAS_WITH_FAST_TICKS, late), Duration::ZERO);
    }

    #[test]
    fn coalescing_is_announced_before_it_starts_and_until_after_it_ends() {
        let (mut period, start, second) = (BusyPeriod::default(), clock::now(), Duration::from_secs(1));
        let checks =
            [(0, false), (1, true), (2, false), (3, true), (13, false), (14, false), (15, false), (16, true)];
        let states = checks.map(|(time, is_busy)| period.update(is_busy, start + second * time, second));
        let (off, announced, on) = ((false, false), (true, false), (true, true));
        assert_eq!(states, [off, announced, on, on, on, announced, off, announced]);
    }
}
