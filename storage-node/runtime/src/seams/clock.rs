//! The clocks of a node: for time spans, for processor time, and for the date.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rustix::time::{ClockId, clock_gettime};
use tokio::time::Instant;

/// The current instant for timers and leases. It is tokio's clock, so that simulated time advances
/// it.
#[expect(clippy::disallowed_methods, reason = "this is the seam")]
pub fn now() -> Instant {
    Instant::now()
}

/// The processor time that this thread has used.
pub(super) fn real_processor_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap_or_default()
}

/// The node's wall clock, in milliseconds since 1970. Leaders use it to advance the clock of their
/// group, which never goes back. Only they decide by it about data.
#[derive(Debug, Clone, Default)]
pub struct WallClock {
    /// The start of a simulated clock: its date, and the instant at which it had that date.
    simulated: Option<(u64, Instant)>,
    /// Tests shift the clock, to check that clock skew does not make items expire.
    shift_ms: Arc<AtomicI64>,
}

impl WallClock {
    /// A simulated clock that starts with this date.
    pub fn simulated(now_ms: u64) -> Self {
        Self { simulated: Some((now_ms, now())), shift_ms: Arc::default() }
    }

    /// The current date.
    #[expect(clippy::disallowed_methods, reason = "this is the seam")]
    pub fn now_ms(&self) -> u64 {
        let now = match self.simulated {
            Some((said, at)) => Duration::from_millis(said) + at.elapsed(),
            None => SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default(),
        };
        let now = u64::try_from(now.as_millis()).unwrap_or(u64::MAX);
        now.saturating_add_signed(self.shift_ms.load(Ordering::Relaxed))
    }

    /// Shifts the clock by this much from the machine's clock.
    pub fn shift(&self, by_ms: i64) {
        self.shift_ms.store(by_ms, Ordering::Relaxed);
    }
}
