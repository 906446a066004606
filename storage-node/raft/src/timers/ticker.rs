//! The one loop of a node that drives the timers of all its replicas.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use peer_network::liveness::Liveness;
use runtime::admission::{Load, State};
use runtime::seams::{clock, random, simulation};
use tokio::time::{sleep_until, timeout_at};

use super::budget::{Budget, Tick};
use crate::{Group, Timing};

/// The announced delay falls by this part with each check, and at least by the interval.
const DELAY_DECAY_DIVISOR: u32 = 8;
/// A simulated node is busy at one of this many checks. Its budget then wanders through its whole range.
const SIMULATED_CHECKS_PER_OVERLOAD: u64 = 40;

/// The dependencies of the loop.
pub(crate) struct Ticker {
    pub timing: Timing,
    pub processors: f64,
    pub liveness: Arc<Liveness>,
    pub load: Arc<Load>,
}

impl Ticker {
    /// Checks the replicas once per heartbeat interval. `matching` returns those that pass a test, or None to end the
    /// loop.
    pub(crate) async fn run(self, matching: impl Fn(&dyn Fn(&Group) -> bool) -> Option<Vec<Arc<Group>>>) {
        let interval = self.timing.heartbeat_interval;
        let mut budget = Budget::new(self.processors);
        let mut known_processes = Vec::new();
        let mut due = clock::now();
        loop {
            sleep_until(due).await;
            let now = clock::now();
            self.load.report_timer(now - due, interval);
            let is_busy =
                self.load.is(State::Busy) || simulation::happens_once_in(SIMULATED_CHECKS_PER_OVERLOAD);
            budget.adapt(now - due, is_busy);
            self.load.timer_budget.set(budget.ticks(Tick::Heartbeat) as u64);
            due = now + interval;

            let processes = self.liveness.processes(self.timing.node_timeout());
            let have_nodes_changed = processes != known_processes;
            known_processes = processes;
            let needs_check = |group: &Group| have_nodes_changed || group.timers().needs_check(now);
            let Some(groups) = matching(&needs_check) else { return };
            let election_ms = budget.election_time().as_millis() as u64;
            let backoff = || Duration::from_millis(random::between(election_ms / 2, election_ms));
            let all_timers = groups.iter().map(|group| group.timers());
            let claims =
                all_timers.filter_map(|timers| Some((timers, timers.check(now, backoff)?))).collect();

            // The heartbeats of the last check may still be on their way, so the delay falls gradually.
            let mut delay = self.liveness.heartbeat_delay();
            delay = delay.saturating_sub(interval.max(delay / DELAY_DECAY_DIVISOR));
            let mut heartbeats = Vec::new();
            for (timers, claim, is_granted) in budget.grant(claims) {
                if is_granted {
                    heartbeats.extend(timers.grant().then(|| timers.send_heartbeat()));
                } else if claim.tick == Tick::Heartbeat {
                    delay = delay.max(due - claim.since);
                }
            }
            self.liveness.announce_heartbeat_delay(delay);
            // A replica that hangs must not delay the others.
            let _ = timeout_at(due, join_all(heartbeats)).await;
        }
    }
}
