//! Rejects the gRPC calls that an overloaded node cannot complete within their deadline.
//!
//! The clients of other protocols wait for their replies, so a node slows them by not reading. A gRPC client starts
//! any number of calls. If the node read them at its own pace, it would see each one only after its deadline.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use super::load::{LONG_WAIT, Load};
use super::state::State;
use crate::observability::waits::WaitCause;

/// The rate is the mean over about this time.
const RATE_WINDOW: Duration = Duration::from_secs(1);

/// The calls of all connections.
#[derive(Debug, Default)]
pub(super) struct Calls {
    in_flight: AtomicU64,
    /// Since the rate was last measured.
    ended: AtomicU64,
    ended_per_second: AtomicU64,
}

/// The calls of one connection. Each has a clone of the outer pointer.
#[derive(Debug)]
#[expect(clippy::redundant_allocation, reason = "the outer pointer counts the calls")]
pub struct ConnectionCalls(Arc<Arc<Load>>);

/// A call is in flight until this is dropped.
#[derive(Debug)]
pub struct Call(ConnectionCalls);

impl Calls {
    /// `elapsed` is the time since the last measurement.
    #[expect(clippy::cast_sign_loss, reason = "rates are not negative")]
    pub(crate) fn measure_rate(&self, elapsed: Duration) {
        let earlier = self.ended_per_second.load(Ordering::Relaxed) as f64 * RATE_WINDOW.as_secs_f64();
        let ended = earlier + self.ended.swap(0, Ordering::Relaxed) as f64;
        self.ended_per_second
            .store((ended / (RATE_WINDOW + elapsed).as_secs_f64()) as u64, Ordering::Relaxed);
    }
}

impl ConnectionCalls {
    pub fn new(load: Arc<Load>) -> Self {
        Self(Arc::new(load))
    }

    /// Begins a call, unless it is rejected. The node has this number of connections.
    pub fn begin(&self, connections: usize, timeout: impl FnOnce() -> Duration) -> Option<Call> {
        let load = &**self.0;
        let own = Arc::strong_count(&self.0) as u64 - 1;
        if own > 0 && load.is(State::Overloaded) {
            // By Little's law, this many calls need half of the timeout on average. Fewer would make smaller
            // entries, which cost more.
            let backlog = (timeout() / 2).max(LONG_WAIT).as_millis() as u64;
            let limit = load.calls.ended_per_second.load(Ordering::Relaxed).saturating_mul(backlog) / 1_000;
            if load.calls.in_flight.load(Ordering::Relaxed) > limit && own * connections as u64 >= limit {
                load.waits[WaitCause::Overload].count_rejections(1);
                return None;
            }
        }
        load.calls.in_flight.fetch_add(1, Ordering::Relaxed);
        Some(Call(Self(Arc::clone(&self.0))))
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        let Self(ConnectionCalls(load)) = self;
        load.calls.in_flight.fetch_sub(1, Ordering::Relaxed);
        load.calls.ended.fetch_add(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admission::Signal;

    #[tokio::test(start_paused = true)]
    async fn an_overloaded_node_accepts_what_it_can_complete_in_time() {
        let load = Arc::new(Load::default());
        let [busy, quiet] = [(); 2].map(|()| ConnectionCalls::new(Arc::clone(&load)));
        let begin = |connection: &ConnectionCalls, seconds| -> Vec<Call> {
            (0..5_000).map_while(|_| connection.begin(2, || Duration::from_secs(seconds))).collect()
        };
        assert_eq!(begin(&busy, 2).len(), 5_000);
        load.calls.measure_rate(Duration::from_secs(4));
        assert_eq!(load.calls.ended_per_second.load(Ordering::Relaxed), 1_000);

        load.report(Signal::LongSlotWait);
        assert_eq!(begin(&busy, 10).len(), 5_000);
        let calls = begin(&busy, 2);
        assert_eq!(calls.len(), 1_001);
        // Another connection still gets its share.
        assert_eq!(begin(&quiet, 2).len(), 500);
        // Rejections do not prolong the overload. A reader could cause them at will.
        tokio::time::advance(Duration::from_millis(500)).await;
        assert_eq!(begin(&busy, 2).len(), 0);
        tokio::time::advance(Duration::from_millis(500)).await;
        assert_eq!(begin(&busy, 2).len(), 5_000);
    }
}
