//! The schedule of a load: the next operation and its intended start time.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use tokio::time::Instant;

use super::LoadModel;

/// Timer inaccuracy that does not count as latency: tokio's timers are accurate to a millisecond. A
/// longer delay is caused by the load itself.
pub const TIMER_SLACK: Duration = Duration::from_millis(2);

/// An operation of the load, with its intended start time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ScheduledOperation {
    /// Its number, from 0, over all clients.
    pub number: u64,
    /// The intended start time. `None` in a closed loop: start as soon as possible.
    pub due: Option<Instant>,
}

impl ScheduledOperation {
    /// Returns the time from which latency counts, for an operation that is sent at `now`.
    ///
    /// In an open loop a busy client sends late, and the delay is part of the latency. A delay
    /// within `TIMER_SLACK` is not.
    pub fn start(self, now: Instant) -> Instant {
        match self.due {
            Some(due) if now.saturating_duration_since(due) > TIMER_SLACK => due,
            _ => now,
        }
    }
}

/// Distributes the operations of a load to concurrent clients.
///
/// A client takes an operation only when its window has room. In an open loop, an operation that no
/// client can take on time keeps its intended start time.
#[derive(Debug)]
pub struct Schedule {
    begin: Instant,
    interval: Option<Duration>,
    end: Instant,
    limit: u64,
    next: AtomicU64,
}

impl Schedule {
    /// Schedules operations from `begin` to `end`, at most `limit` of them.
    pub fn new(model: LoadModel, begin: Instant, end: Instant, limit: Option<u64>) -> Self {
        let interval = match model {
            LoadModel::Closed | LoadModel::Pausing(_) => None,
            LoadModel::Open { per_second } => Some(Duration::from_secs_f64(1.0 / per_second.max(1e-3))),
        };
        Self { begin, interval, end, limit: limit.unwrap_or(u64::MAX), next: AtomicU64::new(0) }
    }

    /// Returns the next operation, or `None` when the load is over. In an open loop every operation
    /// that was due before the end is returned, however late.
    pub fn take(&self, now: Instant) -> Option<ScheduledOperation> {
        if self.interval.is_none() && now >= self.end {
            return None;
        }
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        if number >= self.limit {
            return None;
        }
        let due = self.interval.map(|interval| self.begin + interval.mul_f64(number as f64));
        match due {
            Some(due) if due >= self.end => None,
            due => Some(ScheduledOperation { number, due }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn open_loop_operations_are_evenly_spaced_and_end_with_the_load() {
        let begin = Instant::now();
        let schedule = Schedule::new(LoadModel::Open { per_second: 4.0 }, begin, begin + SECOND, None);
        let dues: Vec<_> = std::iter::from_fn(|| schedule.take(begin))
            .filter_map(|operation| operation.due)
            .map(|due| due.duration_since(begin).as_millis())
            .collect();
        assert_eq!(dues, [0, 250, 500, 750]);
    }

    #[test]
    fn overdue_operations_of_an_open_loop_are_still_returned() {
        let begin = Instant::now();
        let schedule = Schedule::new(LoadModel::Open { per_second: 2.0 }, begin, begin + SECOND, None);
        let late = begin + 5 * SECOND;
        assert_eq!(schedule.take(late), Some(ScheduledOperation { number: 0, due: Some(begin) }));
        assert_eq!(
            schedule.take(late),
            Some(ScheduledOperation { number: 1, due: Some(begin + SECOND / 2) })
        );
        assert_eq!(schedule.take(late), None);
    }

    #[test]
    fn a_closed_loop_ends_with_the_time_or_the_limit() {
        let begin = Instant::now();
        let schedule = Schedule::new(LoadModel::Closed, begin, begin + SECOND, Some(2));
        assert_eq!(schedule.take(begin).map(|operation| operation.number), Some(0));
        assert_eq!(schedule.take(begin + SECOND), None);
        assert_eq!(schedule.take(begin).map(|operation| operation.number), Some(1));
        assert_eq!(schedule.take(begin), None);
    }

    #[test]
    fn latency_of_a_busy_client_counts_from_the_intended_start() {
        let due = Instant::now();
        let open = ScheduledOperation { number: 0, due: Some(due) };
        let stalled = due + SECOND;
        assert_eq!(open.start(stalled), due);
        let timer_fired = due + Duration::from_millis(1);
        assert_eq!(open.start(timer_fired), timer_fired);
        let closed = ScheduledOperation { number: 0, due: None };
        assert_eq!(closed.start(stalled), stalled);
    }
}
