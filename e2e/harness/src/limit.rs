//! Limits on real time, such as "writes continue within two seconds".
//!
//! A test must pass on a slow or busy machine, so it does not enforce them: it has only [`TIMEOUT`].
//! `make bench-limits` runs the same scenarios one at a time, and enforces them.

use std::fmt::Display;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::ensure;

use crate::TIMEOUT;
use crate::until::{POLL_INTERVAL, poll};

/// A long operation may take this many times its limit before a test treats it as a hang.
const SLOWDOWN: u32 = 4;

static ENFORCED: AtomicBool = AtomicBool::new(false);

/// Enforces all limits in this process. Simulated time does not depend on the machine.
pub fn enforce() {
    ENFORCED.store(true, Ordering::Relaxed);
}

/// Whether limits are enforced: in a simulation, and with `E2E_LIMITS=yes`.
pub fn is_enforced() -> bool {
    ENFORCED.load(Ordering::Relaxed) || std::env::var_os("E2E_LIMITS").is_some_and(|value| value == "yes")
}

/// The timeout of an operation that has this limit.
pub fn timeout(limit: Duration) -> Duration {
    if is_enforced() { limit } else { TIMEOUT.max(SLOWDOWN * limit) }
}

/// Checks a measured duration.
pub fn check(operation: impl Display, duration: Duration, limit: Duration) -> anyhow::Result<()> {
    ensure!(duration <= timeout(limit), "{operation} took {duration:?}; the limit is {limit:?}");
    Ok(())
}

/// Like [`crate::until()`], with a limit.
pub fn until<T>(
    condition: &str,
    limit: Duration,
    attempt: impl AsyncFnMut() -> anyhow::Result<T>,
) -> impl Future<Output = anyhow::Result<T>> {
    until_every(condition, limit, POLL_INTERVAL, attempt)
}

/// Like [`crate::until::until_every`], with a limit.
pub fn until_every<T>(
    condition: &str,
    limit: Duration,
    interval: Duration,
    attempt: impl AsyncFnMut() -> anyhow::Result<T>,
) -> impl Future<Output = anyhow::Result<T>> {
    poll(condition, timeout(limit), interval, attempt)
}
