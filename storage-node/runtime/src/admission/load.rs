//! The one owner of a node's load. It takes all signals, and has the limits that the groups share.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use parking_lot::Mutex;
use placement::TableId;
use state_machine::partition::value_constraint::Schemas;

use super::apply_queues::ApplyQueues;
use super::calls::Calls;
use super::entry_slots::EntrySlots;
use super::fair_share::{FairShare, Turn};
use super::recent_writes::RecentWrites;
use super::state::{Signal, Signals, State};
use crate::config::MemoryBudget;
use crate::memory::Pools;
use crate::observability::metrics::{Gauge, Metrics};
use crate::observability::waits::{WaitCause, Waits};
use crate::seams::clock;

/// Under ordinary load, a group does not wait this long for an entry slot.
pub(super) const LONG_WAIT: Duration = Duration::from_millis(200);
/// A shorter wait continues an overload. Otherwise the node would accept all calls as soon as rejections help.
const LONG_WAIT_IN_OVERLOAD: Duration = Duration::from_millis(50);

#[derive(Debug, Default)]
pub struct Load {
    pub pools: Pools,
    pub waits: Waits,
    /// The bytes of the large entries that the leaders on this node have in flight.
    pub entry_bytes: Arc<FairShare<TableId>>,
    /// The tables that compete with them.
    pub recent_writes: RecentWrites,
    /// The heartbeats that the node grants at one check of its timers.
    pub timer_budget: Gauge,
    /// The memory that the new client sessions of a user may take in a partition in a second. 0: it is not known yet.
    pub new_session_bytes: AtomicU64,
    /// The compiled schemas with which the leaders check their entries. Like sessions, they are a part of `replicas`.
    pub schemas: Arc<Schemas>,
    pub(super) calls: Calls,
    pub(super) apply_queues: ApplyQueues,
    entry_slots: EntrySlots,
    signals: Mutex<Signals>,
}

impl Load {
    pub fn new(budget: &MemoryBudget, metrics: &Metrics) -> Arc<Self> {
        let waits = metrics.waits.clone();
        let load = Arc::new(Self { pools: Pools::new(budget, &waits), waits, ..Self::default() });
        let registry = metrics.registry();
        for state in State::ALL {
            let load = Arc::clone(&load);
            let help = "1 while the load of the node has this state.";
            registry.gauge_fn("trilith_load_state", help, &[("state", state.name())], move || {
                u64::from(load.is(state))
            });
        }
        let help = "Heartbeats that the node may start at one check of its timers.";
        registry.register("trilith_timer_budget", help, &[], load.timer_budget.clone());
        load
    }

    pub fn report(&self, signal: Signal) {
        self.signals.lock().record(signal, clock::now());
    }

    /// Reports how late a timer with the heartbeat interval has run.
    pub fn report_timer(&self, lateness: Duration, interval: Duration) {
        if lateness > interval / 2 {
            self.report(Signal::LateTimer);
        }
        if lateness > interval {
            self.report(Signal::MissedHeartbeat);
        }
        self.calls.measure_rate(interval + lateness);
    }

    pub fn is(&self, state: State) -> bool {
        self.signals.lock().cause(state, clock::now())
    }

    /// Waits until a group may have a further entry in flight. The slot is taken for at most `lifetime`.
    pub async fn entry_slot(&self, threads: usize, round_trip: Duration, lifetime: Duration) -> Turn<()> {
        let began = clock::now();
        let slot = self.entry_slots.acquire(threads, round_trip, lifetime);
        let slot = self.waits[WaitCause::EntrySlots].wait(slot).await;
        let waited = began.elapsed();
        if waited >= LONG_WAIT || waited >= LONG_WAIT_IN_OVERLOAD && self.is(State::Overloaded) {
            self.report(Signal::LongSlotWait);
        }
        slot
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_long_queue_of_groups_is_an_overload() {
        let load = Load::default();
        let time_of = async |groups, round_trip| {
            let began = clock::now();
            let entries = (0..groups).map(async |_| {
                let _slot = load.entry_slot(1, round_trip, Duration::from_secs(1)).await;
                tokio::time::sleep(LONG_WAIT / 2).await;
            });
            futures::future::join_all(entries).await;
            (began.elapsed(), load.is(State::Overloaded))
        };
        assert_eq!(time_of(16, Duration::ZERO).await, (LONG_WAIT, false));
        assert_eq!(time_of(32, LONG_WAIT / 2).await, (LONG_WAIT / 2, false));
        assert_eq!(time_of(56, Duration::ZERO).await, (2 * LONG_WAIT, true));
        for _ in 0..10 {
            assert_eq!(time_of(16, Duration::ZERO).await, (LONG_WAIT, true));
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert_eq!(time_of(16, Duration::ZERO).await, (LONG_WAIT, false));
    }
}
