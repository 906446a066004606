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
//! checks run late, and then throttles the remaining timers: they run from one check to the next, and pause again.
//! Otherwise late heartbeats cause vote requests, which use the rest of the processor and time out too.
//!
//! Safety does not depend on this module: such a replica behaves like one with a slow clock.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::Groups;
use super::network::peers::Peers;
use crate::memory::Pool;
use crate::seams::{clock, runtime, simulation};

/// The timers and heartbeats of this many awake replicas use a fifth of a processor, by an estimate from a profile.
const AWAKE_REPLICAS_PER_PROCESSOR: f64 = 256.0;
/// A node counts as busy for this long. Coalescing itself may end an overload.
const MIN_BUSY_TIME: Duration = Duration::from_secs(10);
/// A simulated node becomes busy at one of this many checks.
const SIMULATED_CHECKS_PER_OVERLOAD: u64 = 200;
/// The timers of this many awake replicas are too few to make a check late.
const MAX_UNTHROTTLED_REPLICAS: usize = 32;
/// The longest pause of throttled timers, in heartbeat intervals.
const MAX_PAUSE_INTERVALS: u32 = 32;
/// A punctual check shortens the pause by one part in this many. So 22 checks halve it.
const PAUSE_DECAY_DIVISOR: u32 = 32;
/// More than this part of the memory for requests is a backlog that can delay heartbeats.
const BACKLOG_DIVISOR: usize = 4;

/// The first late check may already exceed the election timeout. Requests take their memory before they take
/// processor time, so a backlog warns the other nodes earlier.
fn expects_late_heartbeats(lateness: Duration, interval: Duration, requests: &Pool) -> bool {
    lateness > interval || requests.used() > requests.capacity() / BACKLOG_DIVISOR
}

/// The pause of the timers after a check that ran this much too late. None: they are not throttled.
fn next_pause(
    pause: Option<Duration>,
    awake: usize,
    lateness: Duration,
    interval: Duration,
) -> Option<Duration> {
    if awake <= MAX_UNTHROTTLED_REPLICAS {
        return None;
    }
    if lateness > interval {
        return Some(pause.map_or(interval, |pause| pause * 2).min(interval * MAX_PAUSE_INTERVALS));
    }
    pause.map(|pause| pause.saturating_sub(pause / PAUSE_DECAY_DIVISOR)).filter(|pause| *pause > interval / 2)
}

/// The end of a pause. It is random, so that the replicas do not start their timers together.
fn end_of(pause: Duration) -> Instant {
    let longest_ms = pause.as_millis() as u64;
    clock::now() + Duration::from_millis(runtime::random_between(longest_ms / 2, longest_ms))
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
pub async fn run(groups: Arc<Groups>, peers: Arc<Peers>, requests: Arc<Pool>, processors: f64) {
    let timing = groups.timing();
    let interval = timing.heartbeat_interval;
    let mut period = BusyPeriod::default();
    let mut pause = None;
    loop {
        let due = clock::now() + interval;
        tokio::time::sleep_until(due).await;
        let lateness = due.elapsed();
        if expects_late_heartbeats(lateness, interval, &requests) {
            peers.liveness().record_starvation();
        }
        let awake = groups.matching(|group| !group.hibernation().is_hibernating());
        pause = next_pause(pause, awake.len(), lateness, interval);
        let is_busy = awake.len() as f64 > processors * AWAKE_REPLICAS_PER_PROCESSOR
            || pause.is_some()
            || groups.is_overloaded()
            || simulation::happens_once_in(SIMULATED_CHECKS_PER_OVERLOAD);
        let (is_announced, may_coalesce) = period.update(is_busy, clock::now(), timing.node_timeout());
        peers.liveness().announce_coalescing(is_announced);
        for group in awake {
            group.coalesce_heartbeats(may_coalesce, pause.map(end_of), timing).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::{Purpose, UserId};

    #[test]
    fn timers_pause_for_longer_while_checks_are_late_and_recover_afterwards() {
        let interval = Duration::from_millis(100);
        let late = Duration::from_secs(1);
        let after = |checks, pause, awake, lateness| {
            (0..checks).fold(pause, |pause, _| next_pause(pause, awake, lateness, interval))
        };
        assert_eq!(after(100, None, 400, interval), None);
        assert_eq!(after(3, None, 400, late), Some(interval * 4));
        let longest = interval * MAX_PAUSE_INTERVALS;
        assert_eq!(after(100, None, 400, late), Some(longest));
        assert!(after(10, Some(longest), 400, Duration::ZERO) > Some(longest / 2));
        assert_eq!(after(140, Some(longest), 400, Duration::ZERO), None);
        assert_eq!(after(1, Some(longest), MAX_UNTHROTTLED_REPLICAS, late), None);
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

    #[test]
    fn a_backlog_of_requests_warns_before_a_check_is_late() {
        let interval = Duration::from_millis(100);
        let requests = Pool::new(100);
        let mut backlog = requests.try_reserve(UserId::ANONYMOUS.holder(Purpose::Logins), 25).unwrap();
        assert!(!expects_late_heartbeats(interval, interval, &requests));
        assert!(expects_late_heartbeats(interval * 2, interval, &requests));
        backlog.resize(26).unwrap();
        assert!(expects_late_heartbeats(Duration::ZERO, interval, &requests));
    }
}
